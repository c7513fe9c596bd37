//! Disks that vanish, become read-only or are slow while a store is open, and their way back into
//! use. Every directory and the root have their own disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog::config::{DirectoryOptions, Role};
use spanlog::embedding::Task;
use spanlog::internal::Pool;
use spanlog::internal::disk::Disk;
use spanlog::repair::Verification;
use spanlog::report::DirectoryReport;
use spanlog::{Durability, ErrorKind, Options, Position, Queue, QueueOptions, Store};
use spanlog_tests::fault_disk::{Failure, Fault, Operation};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::scheduler::{Delay, before_each_call};
use spanlog_tests::sleeping::spawn_sleeping;
use spanlog_tests::small_store::{self, ROOT, append, check, files, open, try_append};

fn segment_files(machine: &Machine) -> usize {
    DIRS.iter().map(|dir| files(machine.mem.as_ref(), Path::new(dir)).len()).sum()
}

fn active(store: &Store) -> PathBuf {
    store.segments().unwrap().last().unwrap().path.parent().unwrap().to_owned()
}

fn report_of(store: &Store, dir: &Path) -> DirectoryReport {
    store.disks().unwrap().into_iter().find(|row| row.path == dir).unwrap()
}

#[test]
fn the_active_segment_leaves_an_unmounted_disk_which_is_used_again_later() {
    for durability in [Durability::default(), Durability::Group] {
        // Either the probe or the next flush notices.
        for is_probed in [true, false] {
            let machine = Machine::default();
            let store = machine.open(small_store::options().durability(durability));
            append(&store, 0..50);
            store.flush().unwrap();
            let gone = active(&store);
            machine.set_unmounted(Some(&gone));
            if is_probed {
                machine.probe_after(&store, 0);
                assert_ne!(active(&store), gone);
            }
            append(&store, 50..51);
            store.flush().unwrap();
            assert_ne!(active(&store), gone);
            append(&store, 51..200);
            let report = report_of(&store, &gone);
            assert!(report.offline.is_some() && !report.is_readable && !report.takes_segments);
            assert_eq!(machine.disk.below_mount_point(), None);

            machine.set_unmounted(None);
            machine.probe_after(&store, 1000);
            assert!(report_of(&store, &gone).takes_segments);
            assert_eq!(segment_files(&machine), store.segments().unwrap().len());
            append(&store, 200..260);
            store.close().unwrap();
            check(&open(&machine.mem, small_store::options()).unwrap(), 0..260);
        }
    }
}

#[test]
fn the_active_segment_survives_the_deletion_of_its_file() {
    let machine = Machine::default();
    let store = machine.open(small_store::options());
    append(&store, 0..5);
    machine.mem.lose(&store.segments().unwrap()[0].path);
    store.flush().unwrap();
    let crashed = Arc::new(machine.mem.crash(&mut || false));
    check(&open(&crashed, small_store::options()).unwrap(), 0..5);
}

#[test]
fn a_disk_that_fails_again_and_again_never_stops_the_store() {
    let machine = Machine::default();
    let store = machine.open(small_store::options());
    // More failovers than the saved watermarks have room for.
    for number in 0..200 {
        append(&store, number..number + 1);
        let failing = active(&store);
        machine.mem.set_read_only(&failing, true);
        store.flush().unwrap();
        let report = report_of(&store, &failing);
        assert!(report.offline.is_some() && report.is_readable);
        machine.mem.set_read_only(&failing, false);
        machine.probe_after(&store, 32_000);
    }
    check(&store, 0..200);
    assert_eq!(segment_files(&machine), store.segments().unwrap().len());
}

#[test]
fn deleted_segments_are_removed_once_their_directory_is_back() {
    let machine = Machine::default();
    let store = machine.open(small_store::options());
    append(&store, 0..50);
    let first = store.segments().unwrap()[0].path.clone();
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    machine.set_unmounted(first.parent());
    assert_eq!(store.trim(Position::new(4096)).unwrap(), Position::new(4096));
    assert!(machine.mem.stat(&first).unwrap().is_some());
    machine.set_unmounted(None);
    store.run(Task::Clean).unwrap();
    assert!(machine.mem.stat(&first).unwrap().is_none());
}

#[test]
fn a_directory_that_was_offline_at_opening_is_used_when_it_returns() {
    let machine = Machine::default();
    append(&machine.open(small_store::options()), 0..5);
    let late = Path::new(DIRS[2]);
    machine.set_unmounted(Some(late));
    let store = machine.open(small_store::options().allow_offline(true));
    assert!(report_of(&store, late).offline.is_some());
    machine.set_unmounted(None);
    machine.probe_after(&store, 1000);
    append(&store, 5..99);
    assert!(report_of(&store, late).segments > 0);
}

/// Recovery has to erase what follows a torn write, but cannot change a read-only disk.
#[test]
fn a_store_opens_with_a_torn_tail_on_any_read_only_disk() {
    for read_only in DIRS.map(Path::new) {
        let machine = Machine::default();
        let store = machine.open(small_store::options());
        append(&store, 0..5);
        store.flush().unwrap();
        let end = store.watermarks().unwrap().appended.get();
        let first = store.segments().unwrap()[0].path.clone();
        append(&store, 5..40);
        let killed = Arc::new(machine.mem.kill());
        killed.corrupt(&first, end, &[0; 8]).unwrap();
        killed.set_read_only(read_only, true);
        let store = open(&killed, small_store::options()).unwrap();
        check(&store, 0..5);
        append(&store, 5..8);
        store.close().unwrap();
        // The old records after the end must not return, even if the disk does.
        for is_read_only in [true, false] {
            let disk = Arc::new(killed.kill());
            disk.set_read_only(read_only, is_read_only);
            let store = open(&disk, small_store::options()).unwrap();
            check(&store, 0..8);
            append(&store, 8..99);
            store.flush().unwrap();
            let crashed = Arc::new(disk.crash(&mut || false));
            check(&open(&crashed, small_store::options()).unwrap(), 0..99);
        }
    }
}

#[test]
fn full_segments_are_flushed_while_the_disk_of_an_earlier_one_is_busy() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(small_store::options());
    append(&store, 0..1);
    scheduler.set_delay(Some(Delay::Frozen(active(&store))));
    let mut end = 1;
    while store.segments().unwrap().len() < 3 {
        append(&store, end..end + 1);
        end += 1;
    }
    scheduler.run_ready();
    let second = &store.segments().unwrap()[1].path;
    let durable = machine.mem.crash(&mut || false).read(second).unwrap();
    assert_eq!(durable, machine.mem.read(second).unwrap());
    assert_eq!(store.watermarks().unwrap().flushed, Position::ZERO);
    scheduler.set_delay(None);
    store.flush().unwrap();
    check(
        &open(&Arc::new(machine.mem.crash(&mut || false)), small_store::options()).unwrap(),
        0..end,
    );
}

#[test]
fn a_record_queue_avoids_an_unmounted_directory() {
    let machine = Machine::default();
    let options = QueueOptions::new().segment_size(4096).background(false);
    let options = DIRS.iter().fold(options, |options, dir| options.directory(dir));
    let clock = Arc::clone(&machine.clock);
    let queue = Queue::open_on(machine.disk.clone(), clock, ROOT, options).unwrap();
    let pass = |count| {
        for _ in 0..count {
            let end = queue.push(&[7; 1000]).unwrap();
            queue.pop(Duration::ZERO).unwrap().unwrap();
            queue.ack_up_to(end).unwrap();
        }
        queue.flush().unwrap();
    };
    // The queue stays in the first directory until the second one is gone.
    pass(1);
    machine.set_unmounted(Some(Path::new(DIRS[1])));
    pass(60);
    assert_eq!(machine.disk.below_mount_point(), None);
    assert_eq!(files(machine.mem.as_ref(), Path::new(DIRS[1])), []);
}

#[test]
fn a_segment_that_cannot_be_read_is_copied_from_its_mapping() {
    let machine = Machine::default();
    let store = machine.open(small_store::options());
    append(&store, 0..50);
    let dead = active(&store);
    machine.disk.kill_disk(&dead);
    // A new file is known by the path of its directory.
    machine.disk.fail_reads(&dead);
    store.flush().unwrap();
    assert_ne!(active(&store), dead);
    append(&store, 50..100);
    check(&store, 0..100);
}

/// Makes the disks other than `dead` read-only, or writable again.
fn set_others_read_only(machine: &Machine, dead: &Path, is_read_only: bool) {
    for dir in DIRS.map(Path::new).into_iter().filter(|dir| *dir != dead) {
        machine.mem.set_read_only(dir, is_read_only);
    }
}

/// No other disk takes the segment just then, so the store is poisoned. Giving the dead one up has
/// to work, also if the power fails before the store is reopened.
#[test]
fn a_poisoned_store_abandons_its_dead_disk() {
    for durability in [Durability::default(), Durability::Group] {
        // The segment may be the last one, or be followed by others that are not durable.
        for (count, is_power_cut) in [(1, false), (1, true), (25, false), (25, true)] {
            let machine = Machine::default();
            let store = machine.open(small_store::options().durability(durability));
            append(&store, 0..50);
            store.flush().unwrap();
            let segment = store.segments().unwrap().pop().unwrap();
            let dead = active(&store);
            machine.mem.corrupt(&segment.path, 0, &[0; 64]).unwrap();
            machine.disk.kill_disk(&dead);
            // These appends flush.
            set_others_read_only(&machine, &dead, durability == Durability::Group);
            let accepted = (50..50 + count).map_while(|n| small_store::try_append(&store, n).ok());
            let end = 50 + accepted.count() as u32;
            set_others_read_only(&machine, &dead, true);
            store.flush().unwrap_err();
            set_others_read_only(&machine, &dead, false);
            machine.probe_after(&store, 60_000);
            let error = small_store::try_append(&store, 0).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Poisoned);

            store.remove_directory(&dead).unwrap();
            let mem =
                if is_power_cut { machine.mem.crash(&mut || false) } else { machine.mem.kill() };
            let store = open(&Arc::new(mem), small_store::bare_options()).unwrap();
            let losses = store.losses().unwrap();
            assert!(losses.iter().all(|loss| !loss.is_offline));
            assert!(losses.iter().all(|loss| loss.positions.end.get() % segment.len_bytes == 0));
            assert!(losses.iter().any(|loss| loss.positions.contains(&segment.base)));
            let kept = (0..3).map(|queue| small_store::numbers(&store, queue).unwrap().len());
            let known = kept.sum::<usize>() as u64 + losses.iter().map(|l| l.messages).sum::<u64>();
            assert!(known >= u64::from(if is_power_cut { 50 } else { end }), "{known} of {end}");
            for number in end..end + 3 {
                let receipt = small_store::try_append(&store, number).unwrap();
                assert!(receipt.position >= segment.base + segment.len_bytes);
                assert!(receipt.queue_offset.get() >= u64::from(number / 3), "an offset is reused");
            }
            store.close().unwrap();
        }
    }
}

/// Seed 12005127. Only the memory of the store has the offsets of the lost messages.
#[test]
fn an_interrupted_removal_in_a_poisoned_store_reuses_no_offset() {
    for calls in 1.. {
        let machine = Machine::default();
        let store = machine.open(small_store::options());
        append(&store, 0..50);
        store.flush().unwrap();
        let segment = store.segments().unwrap().pop().unwrap();
        let dead = active(&store);
        machine.mem.corrupt(&segment.path, 0, &[0; 64]).unwrap();
        machine.disk.kill_disk(&dead);
        let last = try_append(&store, 50).unwrap().queue_offset;
        set_others_read_only(&machine, &dead, true);
        store.flush().unwrap_err();
        set_others_read_only(&machine, &dead, false);
        machine.probe_after(&store, 60_000);

        machine.disk.fail_from(calls);
        let outcome = store.remove_directory(&dead);
        if store.disks().unwrap().iter().all(|disk| disk.path != dead) {
            let store = open(&Arc::new(machine.mem.kill()), small_store::bare_options()).unwrap();
            assert!(try_append(&store, 50).unwrap().queue_offset > last, "after {calls} calls");
        }
        if outcome.is_ok() {
            break;
        }
    }
}

fn two_directories() -> Options {
    small_store::bare_options().directory(DIRS[0]).directory(DIRS[1])
}

#[test]
fn a_failover_uses_a_disk_that_has_recovered_since_the_last_probe() {
    let machine = Machine::default();
    let store = machine.open(two_directories());
    for number in 0..2 {
        append(&store, number..number + 1);
        let failing = active(&store);
        machine.mem.set_read_only(&failing, true);
        store.flush().unwrap();
        assert_ne!(active(&store), failing);
        machine.mem.set_read_only(&failing, false);
    }
    check(&open(&Arc::new(machine.mem.crash(&mut || false)), two_directories()).unwrap(), 0..2);
}

/// The mark of the first failure outlives the process, and even the file.
#[test]
fn a_failover_returns_to_a_disk_on_which_the_segment_has_failed_before() {
    let machine = Machine::default();
    let store = machine.open(two_directories());
    append(&store, 0..1);
    let first = active(&store);
    machine.mem.set_read_only(&first, true);
    store.flush().unwrap();
    let second = active(&store);
    store.close().unwrap();
    machine.mem.set_read_only(&first, false);

    let store = machine.open(two_directories());
    append(&store, 1..2);
    store.flush().unwrap();
    append(&store, 2..3);
    machine.mem.set_read_only(&second, true);
    store.flush().unwrap();
    assert_eq!(active(&store), first);
    check(&open(&Arc::new(machine.mem.crash(&mut || false)), two_directories()).unwrap(), 0..3);
}

/// The segment ends up at its first path, whose old file the first failover wants to delete.
#[test]
fn a_segment_that_fails_over_twice_in_one_flush_is_kept() {
    for nth in 1..6 {
        let machine = Machine::default();
        let store = machine.open(two_directories());
        append(&store, 0..1);
        store.flush().unwrap();
        append(&store, 1..2);
        machine.mem.remove(&store.segments().unwrap()[0].path).unwrap();
        let operation = Some(Operation::SyncDir);
        machine.disk.fail(Fault { operation, nth, failure: Failure::Io, persistent: false });
        store.flush().unwrap();
        let crashed = Arc::new(machine.mem.crash(&mut || false));
        check(&open(&crashed, two_directories()).unwrap(), 0..2);
    }
}

/// Each disk then has a copy of the segment, and only the last one gets the later messages.
#[test]
fn a_failover_that_fails_on_every_disk_keeps_its_last_copy() {
    let machine = Machine::default();
    let store = machine.open(small_store::options());
    append(&store, 0..1);
    let operation = Some(Operation::SyncDir);
    machine.disk.fail(Fault { operation, nth: 1, failure: Failure::Io, persistent: true });
    let refused = (1..100).find(|&number| try_append(&store, number).is_err()).unwrap();
    machine.disk.heal();
    store.close().unwrap();
    // This opening chooses among the copies, and trusts that its choice was flushed.
    let _store = machine.open(small_store::options());
    let crashed = Arc::new(machine.mem.crash(&mut || false));
    check(&open(&crashed, small_store::options()).unwrap(), 0..refused);
}

/// The disk may thaw at any moment of the checks that a waiting append makes.
#[test]
fn an_append_waits_for_the_only_disk_however_long_it_is_frozen() {
    for waited_ms in (0..1000).step_by(20) {
        let machine = Machine::default();
        let scheduler = machine.schedule();
        let store = machine.open(small_store::bare_options().directory(DIRS[0]));
        scheduler.set_delay(Some(Delay::Frozen(DIRS[0].into())));
        machine.probe_after(&store, 1000);
        scheduler.wait(Duration::from_millis(waited_ms), &mut |_| false);
        append(&store, 0..1);
        check(&store, 0..1);
    }
}

#[test]
fn a_segment_returns_to_the_disk_on_which_its_flush_has_failed() {
    let machine = Machine::default();
    let store = machine.open(two_directories());
    append(&store, 0..5);
    let failed = active(&store);
    machine.mem.set_read_only(&failed, true);
    store.flush().unwrap();
    let other = active(&store);
    store.close().unwrap();
    machine.mem.set_read_only(&failed, false);

    let store = machine.open(two_directories().move_rate(0));
    append(&store, 5..100);
    store.drain(&other).unwrap();
    assert_eq!(files(machine.mem.as_ref(), &other), []);
    let crashed = Arc::new(machine.mem.crash(&mut || true));
    check(&open(&crashed, small_store::bare_options()).unwrap(), 0..100);
}

/// The store forgets the failed file when it can delete it, and saves that only later.
#[test]
fn a_reader_finds_a_segment_that_has_returned_to_a_recovered_disk() {
    let machine = Machine::default();
    let store = machine.open(two_directories().move_rate(0));
    append(&store, 0..5);
    let failed = active(&store);
    machine.set_unmounted(Some(&failed));
    store.flush().unwrap();
    let other = active(&store);
    append(&store, 5..100);
    store.flush().unwrap();
    machine.end_faults();
    machine.probe_after(&store, 60_000);
    store.set_role(&other, Role::Retiring).unwrap();
    let reader =
        open(&machine.mem, small_store::bare_options().read_only(true).max_maps(6)).unwrap();
    let mut verification = Verification::of(&reader).unwrap();
    store.drain(&other).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
    check(&reader, 0..100);
}

#[test]
fn a_drain_names_the_offline_directory_that_could_take_the_segments() {
    let machine = Machine::default();
    let store = machine.open(two_directories());
    append(&store, 0..5);
    let source = active(&store);
    let target = Path::new(DIRS.into_iter().find(|dir| Path::new(dir) != source).unwrap());
    machine.mem.set_read_only(target, true);
    let error = store.drain(&source).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Offline, Some(target)), "{error}");
}

#[test]
fn a_drain_waits_for_a_segment_that_is_being_created() {
    let machine = Machine::default();
    let store = machine.open(two_directories().move_rate(0));
    store.set_role(DIRS[1], Role::Retiring).unwrap();
    let link = machine.disk.pause(Operation::Link);
    thread::scope(|scope| {
        scope.spawn(|| append(&store, 0..1));
        link.wait();
        store.set_role(DIRS[1], Role::ReadWrite).unwrap();
        let drain = spawn_sleeping(scope, || store.drain(DIRS[0]));
        link.wait();
        drain.join().unwrap().unwrap();
    });
    store.remove_directory(DIRS[0]).unwrap();
    check(&store, 0..1);
}

/// A step may find that segment only after its plan, which has no move for it then.
#[test]
fn a_segment_that_is_being_created_does_not_block_a_drain() {
    for _ in 0..200 {
        let machine = Machine::default();
        let store = machine.open(two_directories().move_rate(0));
        store.set_role(DIRS[1], Role::Retiring).unwrap();
        let link = machine.disk.pause(Operation::Link);
        thread::scope(|scope| {
            let appending = scope.spawn(|| append(&store, 0..1));
            link.wait();
            store.set_role(DIRS[1], Role::ReadWrite).unwrap();
            store.set_role(DIRS[0], Role::Draining).unwrap();
            link.wait();
            while !appending.is_finished() {
                store.run(Task::Move).unwrap();
                assert_eq!(store.moves().unwrap().blocked, None);
            }
        });
    }
}

/// The system shows the pages of a failed flush as written, and the failure may not be on record.
#[test]
fn a_failed_flush_before_a_kill_loses_no_later_message() {
    let machine = Machine::default();
    let options = small_store::bare_options().directory(DIRS[0]);
    let store = machine.open(options.clone());
    append(&store, 0..5);
    machine.disk.kill_disk(Path::new("/"));
    store.flush().unwrap_err();
    let killed = Arc::new(machine.mem.kill());
    let store = open(&killed, options.clone()).unwrap();
    append(&store, 5..6);
    store.flush().unwrap();
    check(&open(&Arc::new(killed.crash(&mut || false)), options).unwrap(), 0..6);
}

#[test]
fn a_directory_can_be_added_after_a_failed_attempt_and_another_one() {
    for nth in 1..100 {
        let machine = Machine::default();
        let options = small_store::bare_options().directory(DIRS[0]);
        let store = machine.open(options.clone());
        machine.disk.fail_from(nth);
        let is_added = store.add_directory(&DirectoryOptions::new(DIRS[1])).is_ok();
        let killed = Arc::new(machine.mem.kill());
        let store = open(&killed, options).unwrap();
        store.add_directory(&DirectoryOptions::new(DIRS[2])).unwrap();
        let before = store.disks().unwrap().len();
        store.close().unwrap();
        // The label of the failed attempt does not let an opening add the directory.
        let store = open(&killed, small_store::options()).unwrap();
        assert_eq!(store.disks().unwrap().len(), before);
        if before < DIRS.len() {
            store.add_directory(&DirectoryOptions::new(DIRS[1])).unwrap();
        }
        assert_eq!(store.disks().unwrap().len(), DIRS.len());
        if is_added {
            return;
        }
    }
    panic!("the addition never succeeds");
}

/// The last probe has chosen the other directory, whose preallocation has been given up since.
#[test]
fn a_cold_directory_takes_a_segment_while_the_only_other_one_is_busy() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let cold = DirectoryOptions::new(DIRS[1]).role(Role::Cold);
    let store = machine.open(small_store::bare_options().directory(DIRS[0]).directory(cold));
    append(&store, 0..20);
    scheduler.set_delay(Some(Delay::Slow(DIRS[0].into(), 5000)));
    for number in 20..200 {
        store.run(Task::Prepare).ok();
        try_append(&store, number).unwrap();
    }
    assert!(!files(machine.mem.as_ref(), Path::new(DIRS[1])).is_empty());
    scheduler.set_delay(None);
    check(&store, 0..200);
}

#[test]
fn a_removed_directory_with_old_segments_is_ignored_by_a_restart() {
    let machine = Machine::default();
    let store = machine.open(two_directories());
    append(&store, 0..20);
    store.flush().unwrap();
    append(&store, 20..25);
    let failed = active(&store);
    assert_eq!(failed, Path::new(DIRS[1]));
    machine.mem.set_read_only(&failed, true);
    store.flush().unwrap();
    append(&store, 25..30);
    machine.mem.set_read_only(&failed, false);
    store.remove_directory(&failed).unwrap();
    // It must not get the id in the label of the removed one.
    store.add_directory(&DirectoryOptions::new(DIRS[2])).unwrap();
    store.close().unwrap();
    assert_eq!(files(machine.mem.as_ref(), &failed).len(), 1);
    for options in [two_directories(), small_store::options()] {
        let store = machine.open(options);
        assert_eq!(store.disks().unwrap().len(), 2);
        check(&store, 0..30);
        store.close().unwrap();
    }
}

/// Retention cannot continue until the store is reopened.
#[test]
fn a_failed_flush_of_the_watermarks_is_reported() {
    let mut failures = 0;
    for nth in 1..20 {
        let machine = Machine::default();
        let store = machine.open(small_store::options());
        append(&store, 0..60);
        store.flush().unwrap();
        machine.disk.fail_nth(Operation::Sync, nth, Failure::Io);
        let end = store.watermarks().unwrap().appended;
        let Err(error) = store.trim(end) else { continue };
        if error.path().is_some_and(|path| path.ends_with("marks")) {
            failures += 1;
            assert!(store.inspect().unwrap().poisoned.is_some());
        }
    }
    assert!(failures > 0);
}

#[test]
fn a_drain_waits_for_a_target_that_is_only_slow() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(two_directories().move_rate(0));
    // The second segment becomes nearly full.
    let count = (0..).find(|&number| try_append(&store, number).unwrap().end.get() > 7500).unwrap();
    store.flush().unwrap();
    store.set_role(DIRS[0], Role::Retiring).unwrap();
    scheduler.set_delay(Some(Delay::Slow(DIRS[1].into(), 5000)));
    // The preallocation is given up, and keeps the disk busy.
    store.run(Task::Prepare).ok();
    assert!(scheduler.waited_ms() > 0);
    store.drain(DIRS[0]).unwrap();
    scheduler.set_delay(None);
    check(&store, 0..count + 1);
}

/// Regression test: the call that clears the label of the removed directory ran after the thaw, and
/// cleared that of the new one.
#[test]
fn a_removed_directory_returns_only_after_its_last_call() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(two_directories());
    scheduler.set_delay(Some(Delay::Frozen(DIRS[1].into())));
    store.remove_directory(DIRS[1]).unwrap();
    let directory = DirectoryOptions::new(DIRS[1]);
    assert_eq!(store.add_directory(&directory).unwrap_err().kind(), ErrorKind::Offline);
    scheduler.set_delay(None);
    scheduler.run_ready();
    store.add_directory(&directory).unwrap();
    store.close().unwrap();
    assert_eq!(machine.open(small_store::bare_options()).disks().unwrap().len(), 2);
}

/// Seed 18004700. Its name kept the only directory from taking the next segment.
#[test]
fn a_new_segment_file_that_could_not_be_used_or_removed_is_removed_later() {
    let machine = Machine::default();
    let options = small_store::bare_options();
    let store = Store::open_on(machine.disk.clone(), machine.clock.clone(), ROOT, options).unwrap();
    append(&store, 0..1);
    machine.disk.fail_nth(Operation::Map, 1, Failure::Io);
    machine.disk.fail_nth(Operation::Remove, 1, Failure::Io);
    let failed = (1..100).find(|&number| try_append(&store, number).is_err()).unwrap();
    assert_eq!(machine.disk.fired(), [Operation::Map, Operation::Remove]);
    append(&store, failed..100);
    check(&store, 0..100);
}

/// `rm -r` fails if a file appears in a directory that it has listed.
#[test]
fn a_journal_is_not_written_again_into_a_root_that_is_being_deleted() {
    let machine = Machine::default();
    let _scheduler = machine.schedule();
    let store = machine.open(small_store::options());
    store.set_state("vote", Some(b"1")).unwrap();
    let journal = Path::new(ROOT).join(".spanlog/journal");
    machine.mem.remove(&journal).unwrap();

    let mem = Arc::clone(&machine.mem);
    let clock = Arc::clone(&machine.clock);
    let due_ms = clock.now_ms() + 100;
    let mut registry = Some(journal.with_file_name("store"));
    let delete_registry = move |_: &Path| {
        if let Some(path) = registry.take_if(|_| clock.now_ms() >= due_ms) {
            mem.remove(&path).unwrap();
        }
    };
    let error = before_each_call(delete_registry, || store.flush()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Offline);
    assert!(machine.mem.stat(&journal).unwrap().is_none());
}

/// Seed 22015930. Recovery could not mend a segment there.
#[test]
fn a_directory_becomes_read_only_when_its_segments_are_durable() {
    for is_failing in [false, true] {
        let machine = Machine::default();
        let store = machine.open(small_store::options());
        append(&store, 0..1);
        store.flush().unwrap();
        let first = active(&store);
        if is_failing {
            machine.disk.fail_nth(Operation::Sync, 1, Failure::Io);
        }
        append(&store, 1..20);
        store.set_role(&first, Role::ReadOnly).unwrap();
        assert!(store.watermarks().unwrap().flushed.get() >= 4096);
        let disk = Arc::new(machine.mem.crash(&mut || false));
        let store = open(&disk, small_store::bare_options()).unwrap();
        assert!(store.watermarks().unwrap().appended.get() >= 4096);
    }
}
