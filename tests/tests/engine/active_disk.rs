//! The disk of the active segment freezes, dies with nothing cached, or is missing at the start.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::Durability;
use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Access, Disk, MemDisk};
use spanlog::repair::{StoreCopy, Verification};
use spanlog::{CursorOptions, ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::Delay;
use spanlog_tests::small_store::{
    QUEUES, ROOT, TOPIC, append, bare_options, check, files, fixed_clock, numbers, open, options,
    survivors,
};

/// The messages that are only on the dead disk. They fill more than one page.
const OLD: u32 = 30;
const ALL: u32 = 36;
const OLD_FILE: &str = "/d0/00000000000000000000";

fn one_segment() -> Options {
    options().segment_size(32 << 10)
}

fn both_durabilities() -> [Options; 2] {
    [one_segment(), one_segment().durability(Durability::Group)]
}

pub fn active_directory(store: &Store) -> PathBuf {
    store.segments().unwrap().last().unwrap().path.parent().unwrap().to_owned()
}

/// Returns the directory that has the first segment now.
pub fn first_directory(store: &Store) -> PathBuf {
    store.segments().unwrap()[0].path.parent().unwrap().to_owned()
}

fn running(options: Options) -> (Machine, Store) {
    let machine = Machine::default();
    let store = machine.open(options);
    append(&store, 0..OLD);
    store.flush().unwrap();
    (machine, store)
}

fn die_and_append(machine: &Machine, store: &Store) {
    machine.shut_down(Path::new("/d0"));
    append(store, OLD..ALL);
    store.flush().unwrap();
    store.wait_indexed().unwrap();
}

fn after_death(options: Options) -> (Machine, Store) {
    let (machine, store) = running(options);
    die_and_append(&machine, &store);
    (machine, store)
}

pub fn bring_back(machine: &Machine, store: &Store) {
    machine.end_faults();
    // The first probe finds that the disk works.
    machine.probe_after(store, 60_000);
    machine.probe_after(store, 1000);
}

fn check_old_are_offline(store: &Store) {
    assert_eq!(numbers(store, 0).unwrap_err().kind(), ErrorKind::Offline);
    let first_new = QueueOffset::new((OLD / QUEUES).into());
    assert_eq!(store.read(TOPIC, 0, first_new, ReadLimits::new()).unwrap().len(), 2);
    let [loss] = &store.losses().unwrap()[..] else { panic!("{:?}", store.losses()) };
    assert_eq!((loss.is_offline, loss.messages), (true, OLD.into()));
    assert_eq!(loss.directory.as_deref(), Some(Path::new("/d0")));
}

pub fn check_sound(disk: &Arc<MemDisk>) {
    let mut verification =
        Verification::on(disk.clone(), fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

pub fn check_whole(disk: &Arc<MemDisk>, store: &Store, count: u32) {
    check(store, 0..count);
    assert_eq!(store.losses().unwrap(), []);
    store.close().unwrap();
    check_sound(disk);
}

fn has_old_file(disk: &MemDisk) -> bool {
    disk.stat(Path::new(OLD_FILE)).unwrap().is_some()
}

#[test]
fn appends_leave_a_frozen_disk_and_its_late_write_does_no_harm() {
    for options in both_durabilities() {
        for is_sparse in [false, true] {
            let machine = Machine::default();
            machine.disk.set_sparse(is_sparse);
            let scheduler = machine.schedule();
            let store = machine.open(options.clone());
            append(&store, 0..OLD);
            let reader = open(&machine.mem, bare_options().read_only(true)).unwrap();
            scheduler.set_delay(Some(Delay::Frozen("/d0".into())));
            append(&store, OLD..ALL);
            store.flush().unwrap();
            assert!(scheduler.waited_ms() < 1000, "{} ms", scheduler.waited_ms());
            scheduler.set_delay(None);
            bring_back(&machine, &store);
            check_whole(&machine.mem, &store, ALL);
            assert!(!has_old_file(&machine.mem));
            reader.refresh().unwrap();
            check(&reader, 0..ALL);
        }
    }
}

#[test]
fn an_append_waits_for_a_frozen_disk_if_its_segment_cannot_move() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(one_segment());
    append(&store, 0..OLD);
    // The store has not noticed that yet.
    machine.mem.set_read_only(Path::new("/d1"), true);
    machine.mem.set_read_only(Path::new("/d2"), true);
    scheduler.set_delay(Some(Delay::Frozen("/d0".into())));
    append(&store, OLD..ALL);
    assert_eq!(active_directory(&store), Path::new("/d0"));
    check_whole(&machine.mem, &store, ALL);
}

#[test]
fn appends_continue_without_uncached_records_which_return_with_their_disk() {
    for options in both_durabilities() {
        let (machine, store) = after_death(options);
        check_old_are_offline(&store);
        machine.probe_after(&store, 1000);
        check_old_are_offline(&store);
        bring_back(&machine, &store);
        assert!(!has_old_file(&machine.mem));
        check_whole(&machine.mem, &store, ALL);
    }
}

/// They are not durable, so their disk could not bring them back.
#[test]
fn the_cached_end_of_the_segment_is_copied() {
    let (machine, store) = running(one_segment());
    append(&store, OLD..OLD + 3);
    machine.shut_down(Path::new("/d0"));
    machine.probe_after(&store, 1000);
    append(&store, OLD + 3..ALL);
    let readable = survivors(&store).numbers;
    assert!((1..OLD).contains(&readable[0]), "{readable:?}");
    assert_eq!(readable, Vec::from_iter(readable[0]..ALL));
}

#[test]
fn a_prefix_of_many_fillers_returns() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(16 << 20));
    append(&store, 0..OLD);
    for _ in 0..70 {
        store.append_durable(&Message::new("long", 0, &[7; 100_000])).unwrap();
    }
    die_and_append(&machine, &store);

    // This is what RocketMQ reads.
    let alone = Arc::new(MemDisk::new());
    for segment in store.segments().unwrap() {
        let path = Path::new("/d0").join(segment.path.file_name().unwrap());
        alone.write(&path, &machine.mem.read(&segment.path).unwrap().unwrap());
    }
    check(&open(&alone, options().segment_size(16 << 20)).unwrap(), OLD..ALL);

    bring_back(&machine, &store);
    check_whole(&machine.mem, &store, ALL);
}

#[test]
fn a_second_disk_may_die_and_either_one_may_return_first() {
    for last in [0, 1] {
        let (machine, store) = after_death(one_segment().directory("/d3"));
        machine.probe_after(&store, 1000);
        append(&store, ALL..2 * ALL);
        store.flush().unwrap();
        store.wait_indexed().unwrap();
        let dead = [PathBuf::from("/d0"), active_directory(&store)];
        machine.shut_down_all(&dead);
        append(&store, 2 * ALL..3 * ALL);
        machine.shut_down(&dead[last]);
        machine.probe_after(&store, 60_000);
        machine.probe_after(&store, 1000);
        assert!(store.losses().unwrap().iter().all(|loss| loss.is_offline));
        bring_back(&machine, &store);
        check_whole(&machine.mem, &store, 3 * ALL);
    }
}

/// No probe runs in between.
#[test]
fn appends_continue_although_each_active_disk_dies_in_turn() {
    for options in both_durabilities() {
        for is_durable in [false, true] {
            let (machine, store) = running(options.clone().directory("/d3"));
            let mut dead = Vec::new();
            for count in OLD..OLD + 3 {
                dead.push(active_directory(&store));
                machine.shut_down_all(&dead);
                append(&store, count..count + 1);
                if is_durable {
                    store.flush().unwrap();
                }
            }
            store.flush().unwrap();
            bring_back(&machine, &store);
            check_whole(&machine.mem, &store, OLD + 3);
        }
    }
}

/// It dies when the copy gets a durable name, or the next segment does. The copy has the cached
/// records, some of which are durable.
#[test]
fn the_prefix_grows_if_the_second_disk_dies_before_the_copy_has_ended() {
    for (passed_syncs, appends) in [(0, false), (0, true), (1, false), (1, true)] {
        let (machine, store) = running(one_segment());
        append(&store, OLD..OLD + 3);
        machine.shut_down(Path::new("/d0"));
        let mut sync = machine.disk.pause(Operation::SyncDir);
        let count = if appends { ALL } else { OLD + 3 };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                append(&store, OLD + 3..count);
                store.flush().unwrap();
            });
            sync.wait();
            for _ in 0..passed_syncs {
                let next = machine.disk.pause(Operation::SyncDir);
                sync.wait();
                sync = next;
                sync.wait();
            }
            machine.shut_down_all(&["/d0".into(), "/d1".into()]);
            sync.wait();
        });
        assert_eq!(first_directory(&store), Path::new("/d2"));
        assert_eq!(survivors(&store).numbers, Vec::from_iter(OLD..count));
        // The second disk is not needed.
        machine.shut_down(Path::new("/d1"));
        machine.probe_after(&store, 60_000);
        machine.probe_after(&store, 1000);
        check(&store, 0..count);
        bring_back(&machine, &store);
        check_whole(&machine.mem, &store, count);
    }
}

#[test]
fn a_corrupt_durable_record_does_not_keep_appends_on_a_failing_disk() {
    for options in both_durabilities() {
        let (machine, store) = running(options);
        machine.mem.flip(Path::new(OLD_FILE), 95, 1).unwrap();
        machine.disk.kill_disk(Path::new("/d0"));
        append(&store, OLD..ALL);
        store.flush().unwrap();
        assert_eq!(survivors(&store).numbers, Vec::from_iter(1..ALL));
        bring_back(&machine, &store);
        assert_eq!(survivors(&store).numbers, Vec::from_iter(1..ALL));
    }
}

#[test]
fn the_store_opens_after_a_crash_while_the_disk_is_still_dead() {
    let (machine, store) = after_death(one_segment().checkpoint_bytes(1 << 30));
    for task in [Task::Probe, Task::Index, Task::Flush, Task::Checkpoint] {
        store.run(task).unwrap();
    }
    let mem = Arc::new(machine.mem.crash(&mut || false));
    let machine = Machine { disk: Arc::new(FaultDisk::new(mem.clone())), mem, ..machine };
    machine.set_unmounted(Some(Path::new("/d0")));
    let store = machine.open(bare_options());
    check_old_are_offline(&store);
    append(&store, ALL..ALL + 3);
    bring_back(&machine, &store);
    check_whole(&machine.mem, &store, ALL + 3);
}

#[test]
fn a_crash_at_any_call_of_the_return_loses_nothing() {
    for nth in 1.. {
        let (machine, store) = after_death(one_segment());
        machine.end_faults();
        machine.disk.fail_from(nth);
        machine.probe_after(&store, 60_000);
        machine.probe_after(&store, 1000);
        for crashed in [machine.mem.kill(), machine.mem.crash(&mut || false)].map(Arc::new) {
            check(&open(&crashed, bare_options().read_only(true)).unwrap(), 0..ALL);
            let _reopened = open(&crashed, bare_options()).unwrap();
            // The old file is gone by now, so the copy has to be durable.
            let again = Arc::new(crashed.crash(&mut || false));
            check_whole(&again, &open(&again, bare_options()).unwrap(), ALL);
        }
        if !has_old_file(&machine.mem) {
            break;
        }
        assert!(nth < 1000, "the prefix never returns");
    }
}

#[test]
fn the_prefix_returns_although_the_marks_are_lost() {
    let (machine, store) = after_death(one_segment());
    store.close().unwrap();
    machine.mem.lose(&Path::new(ROOT).join(".spanlog/marks"));
    check_whole(&machine.mem, &open(&machine.mem, bare_options()).unwrap(), ALL);
}

#[test]
fn a_reader_in_another_process_follows_the_death_and_the_return() {
    let (machine, store) = running(one_segment());
    let reader = machine.open(bare_options().read_only(true));
    die_and_append(&machine, &store);
    store.run(Task::Checkpoint).unwrap();
    reader.refresh().unwrap();
    check_old_are_offline(&reader);
    bring_back(&machine, &store);
    check(&reader, 0..ALL);
}

#[test]
fn an_abandoned_prefix_is_reported_and_a_backup_restores_it() {
    for rebuilds_queues in [false, true] {
        let (machine, mut store) = running(one_segment());
        let options = bare_options().segment_size(one_segment().segment_size);
        let backup =
            Store::open_on(machine.mem.clone(), fixed_clock(), "/backup", options).unwrap();
        let mut copy = StoreCopy::new(&store, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
        backup.close().unwrap();
        die_and_append(&machine, &store);
        store.remove_directory("/d0").unwrap();
        if rebuilds_queues {
            store.close().unwrap();
            check_sound(&machine.mem);
            machine.mem.lose(&Path::new(ROOT).join("consumequeue"));
            store = machine.open(bare_options());
        }
        let [loss] = &store.losses().unwrap()[..] else { panic!("{:?}", store.losses()) };
        assert_eq!((loss.is_offline, loss.messages), (false, OLD.into()));
        let cursor = store.cursor(TOPIC, "audit", CursorOptions::new()).unwrap();
        let mut delivered = 0;
        for _ in 0..QUEUES {
            delivered += cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len() as u32;
        }
        assert_eq!(delivered, ALL - OLD);

        assert_eq!(store.restore("/backup").unwrap().messages, u64::from(OLD));
        check_whole(&machine.mem, &store, ALL);
    }
}

#[test]
fn the_removal_of_another_disk_does_not_abandon_the_prefix() {
    let (machine, store) = after_death(one_segment().directory("/d3"));
    let used = [first_directory(&store), active_directory(&store)];
    let other = ["/d1", "/d2", "/d3"].into_iter().find(|dir| !used.contains(&dir.into())).unwrap();
    machine.shut_down_all(&["/d0".into(), other.into()]);
    store.remove_directory(other).unwrap();
    check_old_are_offline(&store);
    bring_back(&machine, &store);
    check_whole(&machine.mem, &store, ALL);
}

#[test]
fn the_old_file_is_deleted_if_its_records_have_expired() {
    let (machine, store) = after_death(one_segment());
    machine.probe_after(&store, 1000);
    store.trim(store.watermarks().unwrap().appended).unwrap();
    assert_eq!(store.losses().unwrap(), []);
    bring_back(&machine, &store);
    store.run(Task::Clean).unwrap();
    assert!(!has_old_file(&machine.mem));
}

#[test]
fn a_closed_store_opens_without_the_disk_of_its_last_segment() {
    for options in both_durabilities() {
        let (machine, store) = running(options);
        store.close().unwrap();
        machine.set_unmounted(Some(Path::new("/d0")));
        let store = machine.open(bare_options());
        append(&store, OLD..ALL);
        check_old_are_offline(&store);
        store.close().unwrap();
        let store = machine.open(bare_options());
        bring_back(&machine, &store);
        check_whole(&machine.mem, &store, ALL);
    }
}

#[test]
fn such_an_opening_may_end_at_any_call() {
    for nth in 1.. {
        let (machine, store) = running(one_segment());
        store.close().unwrap();
        machine.set_unmounted(Some(Path::new("/d0")));
        machine.disk.fail_from(nth);
        let outcome = open(&machine.disk, bare_options());
        let crashed = Arc::new(machine.mem.crash(&mut || nth % 2 == 0));
        check_whole(&crashed, &open(&crashed, bare_options()).unwrap(), OLD);
        if outcome.is_ok() {
            break;
        }
        assert!(nth < 1000, "{outcome:?}");
    }
}

/// Nothing on the other disks shows that the root is an older copy.
#[test]
fn records_that_an_older_root_does_not_know_are_set_aside() {
    let (machine, store) = running(one_segment());
    store.close().unwrap();
    let later = Arc::new(machine.mem.kill());
    let store = open(&later, bare_options()).unwrap();
    store.append_durable(&Message::new(TOPIC, 0, b"unknown")).unwrap();
    let bytes = later.read(Path::new(OLD_FILE)).unwrap().unwrap();
    machine.mem.write(Path::new(OLD_FILE), &bytes);

    machine.set_unmounted(Some(Path::new("/d0")));
    let store = machine.open(bare_options());
    append(&store, OLD..ALL);
    bring_back(&machine, &store);
    check_whole(&machine.mem, &store, ALL);
    let mut paths = files(machine.mem.as_ref(), Path::new("/")).into_iter();
    assert!(paths.any(|(path, _)| machine.mem.read(&path).unwrap().as_ref() == Some(&bytes)));
}

/// Seed 24003979. Such a segment is written by system calls, but a dead disk can only be read
/// through a mapping.
#[test]
fn appends_continue_in_a_directory_that_is_added_after_the_only_one_has_died() {
    let machine = Machine::default();
    machine.disk.set_sparse(true);
    let store = machine.open(bare_options().directory("/d0"));
    append(&store, 0..3);
    machine.shut_down(Path::new("/d0"));
    store.add_directory(&"/d1".into()).unwrap();
    append(&store, 3..6);
    check(&store, 0..6);
}

#[test]
fn one_corrupt_record_does_not_keep_the_others_offline() {
    let (machine, store) = after_death(one_segment());
    machine.mem.flip(Path::new(OLD_FILE), 95, 1).unwrap();
    bring_back(&machine, &store);
    assert_eq!(survivors(&store).numbers, Vec::from_iter(1..ALL));
}

/// The new file would stand for a copy that lacks a prefix itself.
#[test]
fn an_opening_without_the_copy_keeps_the_old_file() {
    let (machine, store) = running(one_segment());
    append(&store, OLD..ALL);
    machine.shut_down(Path::new("/d0"));
    // A store that closes begins no further segment.
    store.close().unwrap();
    machine.set_unmounted(Some(Path::new("/d1")));
    assert_eq!(open(&machine.disk, bare_options()).unwrap_err().kind(), ErrorKind::Offline);
    check_whole(&machine.mem, &open(&machine.mem, bare_options()).unwrap(), ALL);
}

#[test]
fn a_broker_gets_no_log_whose_prefix_has_yet_to_be_copied() {
    let (machine, store) = after_death(one_segment());
    machine.end_faults();
    // This finds that the disk works, and copies nothing.
    store.set_role("/d0", Role::ReadWrite).unwrap();
    assert_eq!(store.hand_over().unwrap_err().kind(), ErrorKind::Offline);
    machine.probe_after(&store, 1000);
    store.hand_over().unwrap();
}

#[test]
fn a_broker_gets_valid_fillers_and_no_entry_that_points_into_them() {
    let (machine, store) = after_death(one_segment());
    store.remove_directory("/d0").unwrap();
    let segment = store.segments().unwrap().remove(0).path;
    let valid = machine.mem.read(&segment).unwrap().unwrap();
    // As after an interrupted restore.
    machine.mem.flip(&segment, 2000, 1).unwrap();
    let queue = Path::new("/store/consumequeue/orders/1/00000000000000000000");
    let first_entry = || machine.mem.read(queue).unwrap().unwrap()[..20].to_vec();
    let before = first_entry();
    store.hand_over().unwrap();
    assert_ne!(first_entry(), before);
    assert!(machine.mem.read(&segment).unwrap().unwrap()[..4096] == valid[..4096]);
    store.close().unwrap();
    check_sound(&machine.mem);
    assert_eq!(machine.open(bare_options()).losses().unwrap()[0].messages, u64::from(OLD));
}

/// It is unknown which of the two has had the last segment.
#[test]
fn the_prefix_is_lost_once_one_missing_disk_is_removed_and_the_other_is_back() {
    for is_removed_first in [false, true] {
        let (machine, store) = running(one_segment());
        store.close().unwrap();
        machine.shut_down_all(&["/d0".into(), "/d1".into()]);
        let store = machine.open(bare_options());
        append(&store, OLD..ALL);
        if is_removed_first {
            store.remove_directory("/d0").unwrap();
        }
        machine.shut_down(Path::new("/d0"));
        machine.probe_after(&store, 60_000);
        if !is_removed_first {
            store.remove_directory("/d0").unwrap();
        }
        store.close().unwrap();
        check(&machine.open(bare_options()), OLD..ALL);
    }
}

/// Seed 898586346955. The opening could not read the marker.
#[test]
fn a_copy_that_was_missing_at_the_opening_returns_without_its_prefix() {
    let (machine, store) = after_death(one_segment().directory("/d3"));
    let holder = first_directory(&store);
    assert_ne!(holder, active_directory(&store));
    store.close().unwrap();
    machine.shut_down_all(&["/d0".into(), holder]);
    let store = machine.open(bare_options());
    machine.shut_down(Path::new("/d0"));
    machine.probe_after(&store, 60_000);
    check_old_are_offline(&store);
    bring_back(&machine, &store);
    check_whole(&machine.mem, &store, ALL);
}

/// The system has written them back and evicted them, but the store has not flushed them.
#[test]
fn records_that_await_their_flush_outlive_a_disk_without_a_cache() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..3);
    store.flush().unwrap();
    append(&store, 3..6);
    let path = store.segments().unwrap().pop().unwrap().path;
    machine.mem.open(&path, Access::Write).unwrap().sync().unwrap();
    machine.shut_down(path.parent().unwrap());
    append(&store, 6..9);
    store.flush().unwrap();
    assert_eq!(survivors(&store).numbers, [3, 4, 5, 6, 7, 8]);
}

/// With little memory, the pages of the copy displace those of the dead disk.
#[test]
fn unflushed_records_leave_a_dead_disk_before_the_durable_ones() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(4 << 20));
    store.append_durable(&Message::new("long", 0, &vec![1; 2 << 20])).unwrap();
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    append(&store, 0..OLD);
    // The next process has no copies of these records, which the kernel then writes back.
    let mem = Arc::new(machine.mem.kill());
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let store = open(&disk, bare_options()).unwrap();
    mem.open(Path::new(OLD_FILE), Access::Write).unwrap().sync().unwrap();
    let failing = vec![PathBuf::from("/d0")];
    let dead = Conditions { shut_down: failing.clone(), failing, ..Conditions::default() };
    disk.set_conditions(dead.clone());
    let first_read = disk.pause(Operation::ReadAt);
    std::thread::scope(|scope| {
        scope.spawn(|| store.flush().unwrap());
        first_read.wait();
        let first_write = disk.pause(Operation::WriteAt);
        first_read.wait();
        first_write.wait();
        disk.set_conditions(Conditions { is_evicted: true, ..dead });
        first_write.wait();
    });
    append(&store, OLD..ALL);
    check(&store, 0..ALL);
    assert_eq!(store.losses().unwrap()[0].messages, 1);
}

/// The old file lacks later records, so the prefix could not take them if the next disk died.
#[test]
fn a_copy_without_its_prefix_takes_only_the_write_that_hung() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(one_segment());
    append(&store, 0..OLD);
    store.flush().unwrap();
    machine.shut_down(Path::new("/d0"));
    scheduler.set_delay(Some(Delay::Frozen("/d0".into())));
    append(&store, OLD..OLD + 1);
    assert_eq!(store.segments().unwrap().len(), 1);
    append(&store, OLD + 1..ALL);
    assert_eq!(store.segments().unwrap().len(), 2);
    scheduler.set_delay(None);
    bring_back(&machine, &store);
    check_whole(&machine.mem, &store, ALL);
}

/// Unlike a frozen file system, such a disk passes each check, and does not answer reads.
#[test]
fn durable_appends_leave_a_device_that_has_stopped() {
    for options in both_durabilities() {
        let machine = Machine::default();
        let scheduler = machine.schedule();
        let store = machine.open(options);
        append(&store, 0..OLD);
        store.flush().unwrap();
        scheduler.set_delay(Some(Delay::Stopped("/d0".into())));
        append(&store, OLD..ALL);
        store.flush().unwrap();
        assert!(scheduler.waited_ms() < 5000, "{} ms", scheduler.waited_ms());
        assert_ne!(active_directory(&store), Path::new("/d0"));
        scheduler.set_delay(None);
        bring_back(&machine, &store);
        check_whole(&machine.mem, &store, ALL);
    }
}

/// Seed 536. The marker of the prefix had the time of that clock, and dated the previous segment.
#[test]
fn a_prefix_does_not_age_earlier_segments_if_the_clock_was_set_back() {
    for (dies_while_open, is_indexed) in [(false, true), (true, true), (true, false)] {
        let (machine, store) = running(options());
        machine.clock.advance(3_600_000);
        let first = Message::new("ids", 0, b"").id("first");
        store.append(&first).unwrap();
        append(&store, OLD..OLD + 20);
        if is_indexed {
            store.wait_indexed().unwrap();
        }
        let now_ms = machine.clock.now_ms();
        machine.clock.set(1000);
        store.append_durable(&Message::new("early", 0, b"")).unwrap();
        let dead = active_directory(&store);
        if dies_while_open {
            machine.shut_down(&dead);
            store.append_durable(&Message::new("early", 0, b"")).unwrap();
        }
        machine.clock.set(now_ms);
        store.close().unwrap();
        machine.set_unmounted(Some(&dead));
        assert!(machine.open(bare_options()).append(&first).unwrap().is_duplicate);
    }
}

#[test]
fn a_prefix_does_not_age_earlier_segments_if_the_store_was_opened_with_an_early_clock() {
    let (machine, store) = running(options());
    let first = Message::new("ids", 0, b"").id("first");
    store.append(&first).unwrap();
    append(&store, OLD..OLD + 20);
    store.close().unwrap();
    let now_ms = machine.clock.now_ms();
    machine.clock.set(now_ms - 30 * 86_400_000);
    let store = machine.open(bare_options());
    store.append_durable(&Message::new("early", 0, b"")).unwrap();
    store.wait_indexed().unwrap();
    let dead = active_directory(&store);
    machine.shut_down(&dead);
    store.append_durable(&Message::new("early", 0, b"")).unwrap();
    store.close().unwrap();
    machine.clock.set(now_ms);
    machine.set_unmounted(Some(&dead));
    assert!(machine.open(bare_options()).append(&first).unwrap().is_duplicate);
}

#[test]
fn an_idle_disk_gets_the_time_to_spin_up() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(one_segment());
    append(&store, 0..OLD);
    store.flush().unwrap();
    machine.clock.advance(3_600_000);
    scheduler.set_delay(Some(Delay::Stopped("/d0".into())));
    append(&store, OLD..ALL);
    store.flush().unwrap();
    assert!(scheduler.waited_ms() > 15_000, "{} ms", scheduler.waited_ms());
    scheduler.set_delay(None);
}

#[test]
fn a_copy_returns_to_an_open_store_that_still_has_its_old_file() {
    let (machine, store) = running(options());
    let old = store.segments().unwrap().pop().unwrap();
    machine.mem.set_read_only(&active_directory(&store), true);
    store.run(Task::Probe).unwrap();
    let copy = active_directory(&store);
    append(&store, OLD..3 * OLD);
    store.close().unwrap();
    machine.mem.set_read_only(old.path.parent().unwrap(), false);
    machine.set_unmounted(Some(&copy));
    let store = machine.open(bare_options());
    assert!(machine.mem.stat(&old.path).unwrap().is_some());
    bring_back(&machine, &store);
    machine.probe_after(&store, 1000);
    assert!(machine.mem.stat(&old.path).unwrap().is_none());
    check_whole(&machine.mem, &store, 3 * OLD);
}

/// A disk that dies while a segment is created may keep such a file.
#[test]
fn an_unwritten_file_does_not_pass_for_the_copy_of_an_old_one() {
    let (machine, store) = running(options());
    let old = store.segments().unwrap().pop().unwrap().path;
    machine.mem.set_read_only(&active_directory(&store), true);
    store.run(Task::Probe).unwrap();
    let copy = store.segments().unwrap().pop().unwrap().path;
    append(&store, OLD..3 * OLD);
    store.close().unwrap();
    machine.mem.set_read_only(old.parent().unwrap(), false);
    machine.mem.write(&copy, &vec![0; machine.mem.read(&old).unwrap().unwrap().len()]);
    machine.set_unmounted(copy.parent());
    let store = machine.open(bare_options());
    bring_back(&machine, &store);
    machine.probe_after(&store, 1000);
    assert!(machine.mem.stat(&old).unwrap().is_some());
}

/// The write that hung was that of the padding, so the old file is whole after the thaw.
#[test]
fn a_copy_returns_to_an_open_store_that_uses_its_old_file() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(one_segment());
    append(&store, 0..OLD);
    store.flush().unwrap();
    scheduler.set_delay(Some(Delay::Frozen("/d0".into())));
    store.append_durable(&Message::new("long", 0, &[1; 30 << 10])).unwrap();
    let copy = store.segments().unwrap().remove(0).path;
    store.close().unwrap();
    scheduler.set_delay(None);
    machine.set_unmounted(copy.parent());
    let store = machine.open(bare_options());
    check(&store, 0..OLD);
    bring_back(&machine, &store);
    machine.probe_after(&store, 1000);
    assert!(store.disks().unwrap().iter().all(|disk| disk.offline.is_none()));
    assert!(!has_old_file(&machine.mem));
    check_whole(&machine.mem, &store, OLD);
}

/// Its flush has failed, so only the page cache has its records.
#[test]
fn a_read_only_file_that_replaces_its_lost_copy_survives_a_power_failure() {
    for has_writable_directory in [false, true] {
        let machine = Machine::default();
        let store = machine.open(bare_options().directory("/d0").directory("/d1"));
        append(&store, 0..1);
        store.flush().unwrap();
        machine.disk.kill_disk(Path::new("/d0"));
        append(&store, 1..25);
        store.flush().unwrap();
        store.set_role("/d0", Role::ReadOnly).unwrap();
        if has_writable_directory {
            store.add_directory(&"/d2".into()).unwrap();
        }
        store.close().unwrap();
        let bytes = machine.mem.read(Path::new(OLD_FILE)).unwrap();
        machine.mem.lose(Path::new("/d1"));
        let store = open(&machine.mem, bare_options().allow_offline(true)).unwrap();
        store.remove_directory("/d1").unwrap();
        assert!(numbers(&store, 1).unwrap().contains(&1));
        store.close().unwrap();
        let disk = Arc::new(machine.mem.crash(&mut || false));
        assert!(disk.read(Path::new(OLD_FILE)).unwrap() == bytes);
        assert!(numbers(&open(&disk, bare_options()).unwrap(), 1).unwrap().contains(&1));
    }
}
