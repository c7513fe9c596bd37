//! Disks that fail while a store is open. As long as another disk works, no acknowledged message is
//! lost and appends succeed. Every directory and the root have their own disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::report::DirectoryReport;
use spanlog::{Durability, Error, ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, Failure, Fault, FaultDisk, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{
    self, QUEUES, ROOT, TOPIC, append, bare_options, check, open, try_append,
};

const DIRS: [&str; 3] = ["/d0", "/d1", "/d2"];

fn disks() -> (Arc<MemDisk>, Arc<FaultDisk>) {
    let mem = Arc::new(MemDisk::new());
    for mount in DIRS.into_iter().chain([ROOT]) {
        mem.set_capacity(Path::new(mount), 1 << 30);
    }
    let faults = Arc::new(FaultDisk::new(Arc::clone(&mem) as Arc<dyn Disk>));
    (mem, faults)
}

fn options_of_each_durability() -> [Options; 2] {
    let interval = Durability::Async { interval: Duration::from_millis(500), bytes: 1 << 30 };
    [interval, Durability::Group].map(|durability| small_store::options().durability(durability))
}

/// Returns the directory of the active segment.
fn active(store: &Store) -> PathBuf {
    store.segments().unwrap().last().unwrap().path.parent().unwrap().to_owned()
}

fn report_of(store: &Store, dir: &Path) -> DirectoryReport {
    store.disks().unwrap().into_iter().find(|row| row.path == dir).unwrap()
}

/// Returns the number of files in the segment directories, and the number of segments.
fn file_counts(disk: &MemDisk, store: &Store) -> (usize, usize) {
    let files = DIRS.iter().map(|dir| small_store::files(disk, Path::new(dir)).len());
    (files.sum(), store.segments().unwrap().len())
}

/// Returns the number of messages. They are the first ones that were appended.
fn count(store: &Store) -> u32 {
    store.wait_indexed().unwrap();
    let ends = (0..QUEUES).filter_map(|queue| store.bounds(TOPIC, queue).unwrap());
    ends.map(|bounds| bounds.max.get() as u32).sum()
}

#[test]
fn appends_continue_when_a_disk_fails() {
    for options in options_of_each_durability() {
        let (mem, _) = disks();
        let store = open(&mem, options.clone()).unwrap();
        append(&store, 0..50);
        store.flush().unwrap();
        let failing = active(&store);
        mem.set_read_only(&failing, true);
        append(&store, 50..53);
        store.flush().unwrap();
        assert_ne!(active(&store), failing);
        let report = report_of(&store, &failing);
        assert!(report.offline.is_some());
        assert!(!report.takes_segments && report.segments > 0);
        let report = store.inspect().unwrap();
        assert_eq!((report.poisoned, report.refused), (None, None));
        append(&store, 53..150);
        let new = store.segments().unwrap().into_iter().skip(6);
        assert_eq!(new.filter(|segment| segment.path.starts_with(&failing)).count(), 0);
        // The segments on the failed disk are still readable.
        check(&store, 0..150);
        store.flush().unwrap();
        for (power, is_back) in [(true, true), (true, false), (false, true), (false, false)] {
            let mem = Arc::new(if power { mem.crash(&mut || false) } else { mem.kill() });
            mem.set_read_only(&failing, !is_back);
            for round in 0..3 {
                let store = open(&mem, options.clone()).unwrap();
                check(&store, 0..150 + round);
                let (files, segments) = file_counts(&mem, &store);
                assert_eq!(
                    files - segments,
                    usize::from(!is_back),
                    "the abandoned file remains if the disk is read-only"
                );
                append(&store, 150 + round..151 + round);
                store.close().unwrap();
            }
        }
    }
}

#[test]
fn a_failed_disk_does_not_prevent_the_next_segment() {
    // Regression test: the append was refused if the name of the active segment could not be made
    // durable, or if the preallocated segment could not be given its name.
    for options in options_of_each_durability() {
        for failing in DIRS {
            let (mem, _) = disks();
            let store = open(&mem, options.clone()).unwrap();
            append(&store, 0..3);
            store.run(Task::Prepare).unwrap();
            mem.set_read_only(Path::new(failing), true);
            append(&store, 3..99);
            store.flush().unwrap();
            let crashed = Arc::new(mem.crash(&mut || false));
            check(&open(&crashed, options.clone()).unwrap(), 0..99);
        }
    }
}

/// Regression test: the disk fails while the next segment is created and has no name yet. The
/// append was refused.
#[test]
fn a_disk_may_fail_while_a_segment_is_created() {
    for options in options_of_each_durability() {
        for failing in DIRS {
            let (mem, faults) = disks();
            let store = open(&faults, options.clone()).unwrap();
            append(&store, 0..3);
            let link = faults.pause(Operation::Link);
            thread::scope(|scope| {
                scope.spawn(|| append(&store, 3..99));
                link.wait();
                mem.set_read_only(Path::new(failing), true);
                link.wait();
            });
            store.flush().unwrap();
            let crashed = Arc::new(mem.crash(&mut || false));
            check(&open(&crashed, options.clone()).unwrap(), 0..99);
        }
    }
}

/// Regression test: everything was durable, so no flush failed and no failover happened. All
/// appends were refused as long as the disk of the last segment was read-only.
#[test]
fn a_disk_may_fail_before_the_first_append() {
    for options in options_of_each_durability() {
        for is_open in [true, false] {
            let (mem, _) = disks();
            let store = open(&mem, options.clone()).unwrap();
            append(&store, 0..5);
            let failing = active(&store);
            store.close().unwrap();
            drop(store);
            mem.set_read_only(&failing, !is_open);
            let store = open(&mem, options.clone()).unwrap();
            mem.set_read_only(&failing, true);
            append(&store, 5..60);
            store.flush().unwrap();
            assert!(!report_of(&store, &failing).takes_segments);
            let crashed = Arc::new(mem.crash(&mut || false));
            check(&open(&crashed, options.clone()).unwrap(), 0..60);
        }
    }
}

/// Regression test: the last segment is moved because its name cannot be made durable, then an
/// earlier one because its flush fails. The saved watermarks contained only the last one, so the
/// store had two different files for the other one.
#[test]
fn failover_moves_segments_in_any_order() {
    let [options, _] = options_of_each_durability();
    let (mem, _) = disks();
    let store = open(&mem, options.clone()).unwrap();
    append(&store, 0..5);
    store.flush().unwrap();
    let failing = active(&store);
    let mut end = 5;
    while store.segments().unwrap().len() < 3 || active(&store) != failing {
        append(&store, end..end + 1);
        end += 1;
    }
    mem.set_read_only(&failing, true);
    append(&store, end..end + 40);
    store.flush().unwrap();
    let crashed = mem.crash(&mut || false);
    crashed.set_read_only(&failing, false);
    check(&open(&Arc::new(crashed), options).unwrap(), 0..end + 40);
}

/// Regression test: the disk with the copy is offline and the disk with the abandoned file is back.
/// Messages that were appended to that file were lost once both disks were available.
#[test]
fn appends_fail_while_the_moved_segment_is_offline() {
    let [options, _] = options_of_each_durability();
    let (mem, _) = disks();
    let store = open(&mem, options.clone()).unwrap();
    append(&store, 0..6);
    let failing = active(&store);
    mem.set_read_only(&failing, true);
    store.flush().unwrap();
    let copy = active(&store);
    assert_ne!(copy, failing);
    store.close().unwrap();
    drop(store);
    mem.set_read_only(&failing, false);
    let away = Arc::new(mem.kill());
    away.lose(&copy);
    let store = open(&away, options.clone().allow_offline(true)).unwrap();
    check(&store, 0..6);
    assert_eq!(try_append(&store, 6).unwrap_err().kind(), ErrorKind::Offline);
    drop(store);
    let store = open(&mem, options).unwrap();
    append(&store, 6..7);
    check(&store, 0..7);
}

/// Two of three disks fail one after the other while several threads append, and the background
/// threads flush and index.
#[test]
fn concurrent_appends_succeed_during_failover() {
    for options in options_of_each_durability() {
        let (mem, _) = disks();
        let store = open(&mem, options.clone().background(true)).unwrap();
        let end = 3000;
        thread::scope(|scope| {
            let appenders: Vec<_> = (0..QUEUES)
                .map(|queue| {
                    let in_queue = (0..end).filter(move |number| number % QUEUES == queue);
                    let store = &store;
                    scope.spawn(move || {
                        in_queue.for_each(|number| append(store, number..number + 1))
                    })
                })
                .collect();
            for part in [1, 2] {
                while store.watermarks().unwrap().appended.get() < part * 100_000 {
                    assert!(
                        !appenders.iter().all(|thread| thread.is_finished()),
                        "all appenders have ended"
                    );
                    thread::yield_now();
                }
                mem.set_read_only(&active(&store), true);
            }
        });
        store.flush().unwrap();
        check(&store, 0..end);
        assert_eq!(store.inspect().unwrap().poisoned, None);
        let crashed = Arc::new(mem.crash(&mut || false));
        check(&open(&crashed, options).unwrap(), 0..end);
    }
}

/// The process is killed or the power fails at each operation of a failover.
#[test]
fn a_crash_at_any_step_of_a_failover_loses_nothing() {
    for (number, options) in options_of_each_durability().into_iter().enumerate() {
        let mut steps = 0;
        for nth in 1.. {
            let (mem, faults) = disks();
            let store = open(&faults, options.clone()).unwrap();
            append(&store, 0..20);
            store.flush().unwrap();
            let failing = active(&store);
            mem.set_read_only(&failing, true);
            faults.fail_from(nth);
            let outcome = (20..23).try_for_each(|number| try_append(&store, number).map(drop));
            let outcome = outcome.and_then(|()| store.flush());
            let acknowledged = if outcome.is_ok() { 23 } else { 20 };
            for crash in 0..4 {
                let mut bits = crash;
                let mut choose = || {
                    bits = (bits * 5 + 3) % 16;
                    crash == 1 || (crash == 2 && bits > 7)
                };
                let crashed = if crash == 3 { mem.kill() } else { mem.crash(&mut choose) };
                crashed.set_read_only(&failing, false);
                let crashed = Arc::new(crashed);
                let found = reopen_twice(&crashed, &options, acknowledged);
                let total = if number == 0 { 23 } else { acknowledged };
                assert!(
                    crash != 3 || found >= total,
                    "{found} messages after a kill at step {nth}"
                );
            }
            if faults.fired().is_empty() {
                break;
            }
            steps = nth;
        }
        assert!(steps > 10, "{steps} steps");
    }
}

/// Opens the store twice, appends each time, and returns how many messages it contained at first.
fn reopen_twice(disk: &Arc<MemDisk>, options: &Options, acknowledged: u32) -> u32 {
    let store = open(disk, options.clone()).unwrap();
    let found = count(&store);
    assert!(
        (acknowledged..=23).contains(&found),
        "found {found} messages, expected at least {acknowledged}"
    );
    append(&store, found..40);
    store.flush().unwrap();
    let (files, segments) = file_counts(disk, &store);
    assert_eq!(files, segments, "failover left a file behind");
    let again = Arc::new(disk.crash(&mut || false));
    check(&open(&again, options.clone()).unwrap(), 0..40);
    found
}

#[test]
fn one_failed_flush_moves_one_segment_and_leaves_no_file() {
    for options in options_of_each_durability() {
        let (mem, faults) = disks();
        let store = open(&faults, options.clone()).unwrap();
        append(&store, 0..20);
        store.flush().unwrap();
        let failing = active(&store);
        faults.fail_nth(Operation::Sync, 1, Failure::Io);
        append(&store, 20..21);
        store.flush().unwrap();
        let (files, segments) = file_counts(&mem, &store);
        assert_eq!(files, segments);
        assert!(!report_of(&store, &failing).takes_segments);
        // An administrator decides when the disk is used again.
        store.set_role(&failing, Role::ReadWrite).unwrap();
        assert!(report_of(&store, &failing).takes_segments);
        append(&store, 21..99);
        check(&store, 0..99);
        store.close().unwrap();
        check(&open(&mem, options).unwrap(), 0..99);
    }
}

/// A read-only store in another process finds a moved segment, whether it had read it before or
/// not.
#[test]
fn a_read_only_store_follows_a_failover() {
    for is_removed in [true, false] {
        for has_read in [true, false] {
            let (mem, faults) = disks();
            let store = open(&faults, small_store::options()).unwrap();
            append(&store, 0..5);
            store.flush().unwrap();
            let reader = open(&mem, bare_options().read_only(true)).unwrap();
            if has_read {
                check(&reader, 0..5);
            }
            if is_removed {
                faults.fail_nth(Operation::Sync, 1, Failure::Io);
            } else {
                mem.set_read_only(&active(&store), true);
            }
            append(&store, 5..8);
            store.flush().unwrap();
            check(&reader, 0..5);
            append(&store, 8..60);
            store.flush().unwrap();
            store.run(Task::Index).unwrap();
            store.run(Task::Checkpoint).unwrap();
            reader.refresh().unwrap();
            check(&reader, 0..60);
            check(&open(&mem, bare_options().read_only(true)).unwrap(), 0..60);
        }
    }
}

/// The reader has released its mapping of the last segment, and cannot open that file again.
#[test]
fn an_idle_read_only_store_follows_a_failover_from_a_dead_disk() {
    let (_, faults) = disks();
    let store = open(&faults, small_store::options()).unwrap();
    append(&store, 0..5);
    store.flush().unwrap();
    let clock = small_store::fixed_clock();
    let options = bare_options().read_only(true);
    let reader = Store::open_on(faults.clone(), Arc::clone(&clock), ROOT, options).unwrap();
    reader.refresh().unwrap();
    for _ in 0..2 {
        clock.advance(10_000);
        reader.read("unknown", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    }
    assert_eq!(reader.inspect().unwrap().maps, 0);
    faults.set_conditions(Conditions { failing: vec![active(&store)], ..Conditions::default() });
    append(&store, 5..8);
    store.flush().unwrap();
    store.run(Task::Checkpoint).unwrap();
    reader.refresh().unwrap();
    check(&reader, 0..8);
}

#[test]
fn the_store_is_poisoned_if_no_disk_is_left() {
    let (mem, _) = disks();
    let options = bare_options().directory("/d0").directory("/d1");
    let store = open(&mem, options.clone()).unwrap();
    append(&store, 0..5);
    DIRS.iter().for_each(|dir| mem.set_read_only(Path::new(dir), true));
    let kind = |outcome: Result<(), Error>| outcome.unwrap_err().kind();
    assert_eq!(kind(store.flush()), ErrorKind::Io);
    assert_eq!(kind(store.flush()), ErrorKind::Poisoned);
    assert_eq!(kind(try_append(&store, 5).map(drop)), ErrorKind::Poisoned);
    let report = store.inspect().unwrap();
    assert!(report.poisoned.is_some() && report.refused.is_none());
    assert!(store.close().is_err());
    drop(store);
    DIRS.iter().for_each(|dir| mem.set_read_only(Path::new(dir), false));
    check(&open(&mem, options).unwrap(), 0..5);
}

#[test]
fn an_undeletable_segment_does_not_prevent_opening() {
    // Regression test: opening tried to delete the file again, and failed because of it.
    let (mem, _) = disks();
    let options = small_store::options().retention(Duration::ZERO);
    let store = open(&mem, options.clone()).unwrap();
    append(&store, 0..60);
    store.flush().unwrap();
    let first = store.segments().unwrap()[0].path.clone();
    mem.set_read_only(first.parent().unwrap(), true);
    store.clean_round(None, 1).unwrap();
    let start = store.watermarks().unwrap().start;
    assert!(start.get() > 0 && mem.stat(&first).unwrap().is_some());
    store.close().unwrap();
    drop(store);
    let store = open(&mem, options).unwrap();
    assert_eq!(store.watermarks().unwrap().start, start);
    append(&store, 60..70);
    store.flush().unwrap();
}

/// Regression test: the mapping of the last segment was evicted by reads, and there was no memory
/// to map it again. Its directory went offline although its disk worked.
#[test]
fn a_failed_mapping_takes_no_directory_offline() {
    let (mem, faults) = disks();
    let interval = Durability::Async { interval: Duration::from_millis(500), bytes: 1 << 30 };
    let options = small_store::options().durability(interval).max_maps(4);
    append(&open(&mem, options.clone()).unwrap(), 0..200);
    let store = open(&faults, options).unwrap();
    check(&store, 0..200);
    for offset in (0..20).map(QueueOffset::new) {
        store.read(TOPIC, 0, offset, ReadLimits::new().max_messages(1).max_bytes(1)).unwrap();
    }
    let persistent = Fault {
        operation: Some(Operation::Map),
        nth: 1,
        failure: Failure::Memory,
        persistent: true,
    };
    faults.fail(persistent);
    let error = try_append(&store, 200).unwrap_err();
    assert_eq!(error.raw_os_error(), Some(libc::ENOMEM), "{error}");
    faults.heal();
    assert!(store.disks().unwrap().iter().all(|row| row.offline.is_none()));
    append(&store, 200..300);
    check(&store, 0..300);
}

/// A resource shortage during a failover. The call fails and can be repeated, and no other
/// directory goes offline.
#[test]
fn a_shortage_during_failover_poisons_nothing() {
    let shortages = [(Operation::Create, Failure::Descriptor), (Operation::Map, Failure::Memory)];
    for (operation, failure) in shortages {
        for options in options_of_each_durability() {
            let (mem, faults) = disks();
            let store = open(&faults, options.clone()).unwrap();
            append(&store, 0..5);
            let failing = active(&store);
            faults.fail_nth(Operation::Sync, 1, Failure::Io);
            faults.fail(Fault { operation: Some(operation), nth: 1, failure, persistent: true });
            let body = small_store::body(5);
            let message = Message::new(TOPIC, 5 % QUEUES, body.as_bytes());
            let refused = [store.append_durable(&message).unwrap_err(), store.flush().unwrap_err()];
            assert!(refused.iter().all(|error| error.raw_os_error().is_some()), "{refused:?}");
            let killed = Arc::new(mem.kill());
            faults.heal();
            store.flush().unwrap();
            assert_ne!(active(&store), failing);
            let offline = store.disks().unwrap().into_iter().filter(|row| row.offline.is_some());
            assert_eq!(offline.map(|row| row.path).collect::<Vec<_>>(), [failing]);
            assert_eq!(faults.flushed_after_failure(), None);
            check(&store, 0..6);
            for disk in [killed, Arc::new(mem.crash(&mut || false))] {
                check(&open(&disk, options.clone()).unwrap(), 0..6);
            }
        }
    }
}

/// The removed disk is dead, but its segment is still cached.
#[test]
fn a_removal_gives_up_no_readable_segment_because_its_copy_has_failed() {
    for operation in [Operation::Create, Operation::Sync, Operation::Link] {
        let machine = Machine::default();
        let store = machine.open(small_store::options());
        append(&store, 0..35);
        store.flush().unwrap();
        check(&store, 0..35);
        let dead = vec![PathBuf::from("/d0")];
        let conditions =
            Conditions { failing: dead.clone(), shut_down: dead, ..Conditions::default() };
        machine.disk.set_conditions(conditions);
        machine.probe_after(&store, 1000);
        let operation = Some(operation);
        machine.disk.fail(Fault { operation, nth: 1, failure: Failure::Io, persistent: true });
        store.remove_directory("/d0").unwrap_err();
        machine.disk.heal();
        machine.probe_after(&store, 60_000);
        store.remove_directory("/d0").unwrap();
        check(&store, 0..35);
    }
}
