//! Known faults whose cost grows with the size of a store, or with the load of its disks.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{CursorOptions, Message, Options, QueueOffset, ReadLimits};
use spanlog_tests::fault_disk::{FaultDisk, Operation};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::sleeping::spawn_sleeping;
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, open, options};

/// The third value does not fit into the first half of the journal, so the whole state is written
/// into the second one.
#[test]
fn an_append_does_not_wait_for_a_rewrite_of_the_journal() {
    let mem = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let store = open(&disk, bare_options().segment_size(4 << 20)).unwrap();
    let set = |byte| store.set_state("large", Some(&vec![byte; 400_000])).unwrap();
    let second_half = || {
        let mut bytes = mem.read(&Path::new(ROOT).join(".spanlog/journal")).unwrap().unwrap();
        bytes.split_off(bytes.len() / 2)
    };
    store.set_state("small", Some(b"1")).unwrap();
    set(1);
    set(2);
    append(&store, 0..1);
    store.set_state("small", Some(b"2")).unwrap();
    let before = second_half();
    let barrier = disk.pause(Operation::WriteAt);
    let has_returned = thread::scope(|scope| {
        scope.spawn(|| set(3));
        barrier.wait();
        let has_returned = spawn_sleeping(scope, || append(&store, 1..2)).is_finished();
        barrier.wait();
        has_returned
    });
    assert!(second_half() != before, "the journal was not rewritten");
    known_fault("journal-rewrite-stops-appends", has_returned);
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
    known_fault("isolated-queue-slows-each-opening", store.recovery().scanned_from >= tenth_last);
}

/// As `cleaning_opens_only_the_queues_of_deleted_messages` of `many_queues.rs`, after reopening.
#[test]
fn the_first_deletion_opens_only_the_queues_of_deleted_messages() {
    const QUEUES: u32 = 300;
    let options = options().segment_size(128 << 10).key_index(false).max_maps(8);
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let store = open(&disk, options.clone()).unwrap();
    while store.segments().unwrap().len() < 2 {
        store.append(&Message::new("first", 0, &[0; 30_000])).unwrap();
    }
    for queue in 0..QUEUES {
        store.append(&Message::new("devices", queue, b"21.5")).unwrap();
    }
    store.close().unwrap();
    let store = open(&disk, options).unwrap();
    store.run(Task::Checkpoint).unwrap();
    let before = disk.count(Operation::Open);
    store.trim(store.segments().unwrap()[1].base).unwrap();
    let opened = disk.count(Operation::Open) - before;
    assert_eq!(store.bounds("first", 0).unwrap().unwrap().min.get(), 4);
    known_fault("first-deletion-opens-every-queue", opened < u64::from(QUEUES / 2));
}

#[test]
fn the_inspection_of_a_read_only_store_does_not_read_all_state() {
    const VALUE_BYTES: usize = 10_000;
    const COUNT: usize = 100;
    let machine = Machine::default();
    let store = machine.open(bare_options().segment_size(4 << 20));
    for key in 0..COUNT {
        store.set_state(&key.to_string(), Some(&[7; VALUE_BYTES])).unwrap();
    }
    let reader = machine.open(Options::new().read_only(true).background(false));
    reader.inspect().unwrap();
    let before = machine.disk.read_bytes();
    reader.inspect().unwrap();
    let bytes = (machine.disk.read_bytes() - before) as usize;
    known_fault("inspection-reads-the-journal", bytes < COUNT * VALUE_BYTES / 2);
}

/// Each file of the queue has 20 entries, and only a few stay mapped.
#[test]
fn the_report_of_a_cursor_does_not_visit_each_offline_job() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(512 << 10).max_maps(8).key_index(false));
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    while store.segments().unwrap().len() < 2 {
        store.append_many(&vec![Message::new(TOPIC, 0, b""); 50]).unwrap();
    }
    store.flush().unwrap();
    machine.shut_down(Path::new("/d0"));
    machine.probe_after(&store, 60_000);
    assert!(!cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().missed().is_empty());
    store.cursors().unwrap();
    let before = machine.disk.total();
    store.cursors().unwrap();
    known_fault("reports-visit-offline-jobs", machine.disk.total() - before < 100);
}
