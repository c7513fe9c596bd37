//! Known faults whose cost grows with the size of a store, or with the load of its disks.

use std::path::Path;
use std::sync::Arc;
use std::thread;

use spanlog::Message;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog_tests::fault_disk::{FaultDisk, Operation};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::sleeping::spawn_sleeping;
use spanlog_tests::small_store::{ROOT, append, bare_options, open, options};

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

#[test]
fn a_bad_queue_does_not_make_a_store_without_one_disk_read_its_log() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..1200);
    store.append(&Message::new("small", 0, b"one")).unwrap();
    let segments = store.segments().unwrap();
    store.close().unwrap();
    machine.set_unmounted(segments[segments.len() - 2].path.parent());
    machine.mem.lose(&Path::new(ROOT).join("consumequeue/small"));
    let store = machine.open(options().allow_offline(true));
    known_fault("bad-queue-slows-an-opening", !store.recovery().rebuilt_queues);
}
