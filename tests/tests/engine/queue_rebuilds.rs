//! Queues whose entries could not be written or read, and long queues that are rebuilt.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::MemDisk;
use spanlog::{ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, Failure, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{
    QUEUES, ROOT, TOPIC, append, bare_options, check, files, open, options, survivors,
};

use crate::active_disk::{bring_back, check_sound, check_whole};

fn queue_dir(topic: &str) -> PathBuf {
    Path::new(ROOT).join("consumequeue").join(topic)
}

/// Returns the number of messages of a queue, which must have consecutive offsets.
fn count(store: &Store, topic: &str) -> u64 {
    let bounds = store.bounds(topic, 0).unwrap().unwrap();
    let mut next = bounds.min;
    while next < bounds.max {
        let batch = store.read(topic, 0, next, ReadLimits::new().max_messages(10_000)).unwrap();
        assert!(!batch.is_empty(), "no message at {next}");
        for stored in batch.iter() {
            assert_eq!(stored.decode_verified().unwrap().queue_offset(), next);
            next += 1;
        }
    }
    bounds.max - bounds.min
}

/// A file in place of its directory makes the queue inaccessible, like wrong permissions.
#[test]
fn an_inaccessible_queue_does_not_make_each_opening_read_the_log() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..600);
    store.append(&Message::new("small", 0, b"one")).unwrap();
    store.close().unwrap();
    let dir = Path::new(ROOT).join("consumequeue/small/0");
    disk.lose(&dir);
    disk.write(&dir, b"");
    open(&disk, options()).unwrap().close().unwrap();
    let store = open(&disk, options()).unwrap();
    assert_eq!(store.read("small", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap().len(), 1);
    let segments = store.segments().unwrap();
    let tenth_last = segments[segments.len() - 10].base;
    assert!(store.recovery().scanned_from >= tenth_last);
}

/// Returns an open store in which the entries of the last 100 messages cannot be written.
fn with_unwritten_entries(machine: &Machine) -> Store {
    let store = machine.open(options());
    append(&store, 0..600);
    store.close().unwrap();
    let store = machine.open(options());
    let over_quota = vec![queue_dir(TOPIC)];
    machine.disk.set_conditions(Conditions { over_quota, ..Conditions::default() });
    append(&store, 600..700);
    store.append(&Message::new("small", 0, b"one")).unwrap();
    store.wait_indexed().unwrap();
    store
}

#[test]
fn an_opening_reads_the_log_from_the_first_entry_that_could_not_be_written() {
    let machine = Machine::default();
    let store = with_unwritten_entries(&machine);
    let offset = QueueOffset::new((600 / QUEUES).into());
    let first = store.read(TOPIC, 0, offset, ReadLimits::new()).unwrap();
    store.close().unwrap();
    // The first two openings cannot write them either.
    for options in [options().read_only(true), options()] {
        let store = machine.open(options);
        assert_eq!(store.recovery().scanned_from, first.get(0).unwrap().position());
        check(&store, 0..700);
        store.close().unwrap();
    }
    let disk = Arc::new(machine.mem.crash(&mut || false));
    let store = open(&disk, options()).unwrap();
    assert!(!store.recovery().rebuilt_queues);
    append(&store, 700..701);
    check(&store, 0..701);
    assert_eq!(count(&store, "small"), 1);
    store.close().unwrap();
    check_sound(&disk);
}

/// Returns a closed store with `count` unwritten entries, and the directory of the segment that
/// is `places` before the last one. No opening can afford to index older messages.
fn closed_with_unwritten_entries(count: u32, places: usize) -> (Machine, PathBuf) {
    let machine = Machine::with_limits(Limits { replay_bytes: 4095, ..Limits::DEFAULT });
    let store = machine.open(options());
    append(&store, 0..600);
    store.close().unwrap();
    let store = machine.open(options());
    let over_quota = vec![queue_dir(TOPIC)];
    machine.disk.set_conditions(Conditions { over_quota, ..Conditions::default() });
    append(&store, 600..600 + count);
    let segments = store.segments().unwrap();
    store.close().unwrap();
    machine.end_faults();
    let directory = segments[segments.len() - 1 - places].path.parent().unwrap().to_owned();
    (machine, directory)
}

#[test]
fn unwritten_entries_cost_no_queue_its_files_if_only_earlier_records_are_offline() {
    let (machine, directory) = closed_with_unwritten_entries(6, 2);
    machine.set_unmounted(Some(&directory));
    let writer = machine.open(options());
    assert!(!writer.recovery().offline.is_empty());
    assert_eq!(writer.inspect().unwrap().backfill_bytes, 0);
    let reader = machine.open(options().read_only(true));
    let found = survivors(&reader);
    assert!(found.errors.iter().all(|error| error.kind() == ErrorKind::Offline));
    assert!(found.numbers.ends_with(&[600, 601, 602, 603, 604, 605]));
    assert_eq!(found.numbers, survivors(&writer).numbers);
    // This one has all directories.
    check(&open(&machine.mem, options().read_only(true)).unwrap(), 0..606);
    append(&writer, 606..609);
    bring_back(&machine, &writer);
    check_whole(&machine.mem, &writer, 609);
}

#[test]
fn unwritten_entries_whose_records_are_offline_return_with_their_disk() {
    let (machine, directory) = closed_with_unwritten_entries(100, 1);
    machine.set_unmounted(Some(&directory));
    let store = machine.open(options());
    assert!(store.inspect().unwrap().backfill_bytes > 0);
    append(&store, 700..703);
    bring_back(&machine, &store);
    check_whole(&machine.mem, &store, 703);
}

#[test]
fn retention_may_pass_entries_that_could_not_be_written() {
    for kept in [1, 2] {
        let machine = Machine::default();
        let store = with_unwritten_entries(&machine);
        let segments = store.segments().unwrap();
        store.trim(segments[segments.len() - kept].base).unwrap();
        let bounds = store.bounds(TOPIC, 0).unwrap().unwrap();
        assert!(bounds.min.get() > (600 / QUEUES).into());
        store.close().unwrap();
        let store = open(&machine.mem, options()).unwrap();
        assert_eq!(store.bounds(TOPIC, 0).unwrap(), Some(bounds));
        assert_eq!(count(&store, TOPIC), bounds.max - bounds.min);
        store.close().unwrap();
        check_sound(&machine.mem);
    }
}

#[test]
fn a_queue_in_which_retention_has_met_a_bad_sector_is_rebuilt_alone() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..600);
    store.append(&Message::new("small", 0, b"one")).unwrap();
    store.close().unwrap();
    let store = machine.open(options());
    let bad_sector = Some((files(machine.mem.as_ref(), &queue_dir(TOPIC)).remove(0).0, 0));
    let conditions = Conditions { bad_sector, bad_sector_moves: true, ..Conditions::default() };
    machine.disk.set_conditions(conditions);
    store.trim(store.segments().unwrap()[1].base).unwrap();
    store.close().unwrap();
    let store = machine.open(options());
    assert!(!store.recovery().rebuilt_queues);
    assert!(count(&store, TOPIC) > (500 / QUEUES).into());
    // The opening has saved the new entries.
    assert_eq!(count(&machine.open(options().read_only(true)), TOPIC), count(&store, TOPIC));
    store.close().unwrap();
    check_sound(&machine.mem);
}

#[test]
fn a_bad_queue_is_rebuilt_alone_although_segments_were_lost() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..1200);
    store.append(&Message::new("small", 0, b"one")).unwrap();
    store.flush().unwrap();
    let segments = store.segments().unwrap();
    let dead = segments[segments.len() - 2].path.parent().unwrap();
    machine.shut_down(dead);
    machine.probe_after(&store, 60_000);
    store.remove_directory(dead).unwrap();
    let state =
        |store: &Store| (survivors(store), store.queues().unwrap(), store.losses().unwrap());
    let before = state(&store);
    store.close().unwrap();
    machine.mem.lose(&queue_dir(TOPIC).join("1"));
    for options in [bare_options().read_only(true), bare_options()] {
        let store = machine.open(options);
        assert!(!store.recovery().rebuilt_queues);
        assert_eq!(format!("{:?}", state(&store)), format!("{before:?}"));
        store.close().unwrap();
    }
    check_sound(&machine.mem);
}

/// Enough for three parts that are written separately.
const LONG: u64 = 24_000;

fn long_options() -> Options {
    options().segment_size(1 << 19).queue_file_size(100_000).key_index(false)
}

/// Returns a store that has yet to notice that its long queue has no files.
fn without_long_queue(machine: &Machine) -> Store {
    let store = machine.open(long_options());
    // An opening checks the first of its queues, and every second one of these.
    for topic in ["a", "z"] {
        for queue in 0..9 {
            store.append(&Message::new(topic, queue, b"")).unwrap();
        }
    }
    for _ in 0..LONG / 100 {
        store.append_many(&vec![Message::new("long", 0, b""); 100]).unwrap();
    }
    store.close().unwrap();
    machine.mem.lose(&queue_dir("long"));
    let store = machine.open(long_options());
    assert_eq!(files(machine.mem.as_ref(), &queue_dir("long")), []);
    store
}

fn with_deferred_queues() -> Machine {
    Machine::with_limits(Limits { few_queues: 0, ..Limits::DEFAULT })
}

#[test]
fn a_long_queue_is_rebuilt_in_its_files() {
    let machine = with_deferred_queues();
    let store = without_long_queue(&machine);
    assert_eq!(count(&machine.open(long_options().read_only(true)), "long"), LONG);
    assert_eq!(count(&store, "long"), LONG);
    assert_eq!(files(machine.mem.as_ref(), &queue_dir("long")).len(), 5);
    // Its last entry is not durable yet, so it is rebuilt again.
    let crashed = Arc::new(machine.mem.crash(&mut || false));
    assert_eq!(count(&open(&crashed, long_options()).unwrap(), "long"), LONG);
    store.run(Task::Checkpoint).unwrap();
    store.close().unwrap();
    check_sound(&machine.mem);
}

#[test]
fn a_long_queue_is_rebuilt_although_any_write_of_it_fails() {
    for operation in [Operation::Create, Operation::WriteAt, Operation::Sync] {
        for nth in [1, 2, 4] {
            let machine = with_deferred_queues();
            let store = without_long_queue(&machine);
            machine.disk.fail_nth(operation, nth, Failure::Full);
            assert_eq!(count(&store, "long"), LONG, "{operation:?} {nth}");
            store.close().unwrap();
            check_sound(&machine.mem);
        }
    }
}
