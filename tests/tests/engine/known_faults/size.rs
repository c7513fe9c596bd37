//! Known faults whose cost grows with the size of a store, or with the load of its disks.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{CursorOptions, Message, QueueOffset, ReadLimits};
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

/// The queue has more files than can be mapped, so that each one takes calls of the disk.
#[test]
fn the_report_of_a_cursor_does_not_visit_each_pending_job_after_a_loss() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(2 << 20).max_maps(8).key_index(false));
    while store.segments().unwrap().len() < 4 {
        store.append_many(&vec![Message::new(TOPIC, 0, b""); 50]).unwrap();
    }
    store.flush().unwrap();
    machine.shut_down(Path::new("/d1"));
    machine.probe_after(&store, 60_000);
    store.remove_directory("/d1").unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new().max_pending(1 << 20)).unwrap();
    while store.cursors().unwrap()[0].counts.ready > 0 {
        cursor.poll(ReadLimits::new().max_messages(1000), Duration::ZERO).unwrap();
    }
    let before = machine.disk.total();
    let running = store.cursors().unwrap()[0].counts.running;
    assert!(running > 20_000, "{running} jobs");
    known_fault("reports-visit-pending-jobs", machine.disk.total() - before < running / 20);
}
