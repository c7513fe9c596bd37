//! Known faults whose cost grows with the size of a store, or with the load of its disks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::Message;
use spanlog::internal::disk::MemDisk;
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, open, options};

use crate::journal_rewrites::returns_beside;

#[test]
fn an_append_does_not_wait_for_a_long_change_of_the_state() {
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let store = open(&disk, bare_options().segment_size(4 << 20)).unwrap();
    append(&store, 0..1);
    let set = |byte| store.set_state("large", Some(&vec![byte; 600_000])).unwrap();
    store.set_state("small", Some(b"1")).unwrap();
    set(1);
    let has_returned = returns_beside(&disk, || set(2), || append(&store, 1..2));
    known_fault("whole-state-stops-appends", has_returned);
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

/// A store that reads old records has to map their segments.
#[test]
fn the_first_append_under_a_quota_reads_no_parked_messages_of_other_topics() {
    let memory = Arc::new(MemDisk::new());
    let store = open(&memory, options()).unwrap();
    store.set_topic_limits(TOPIC, None, 1 << 30).unwrap();
    let delayed = Message::new("other", 0, &[0; 1000]).delay(Duration::from_secs(86_400));
    for _ in 0..150 {
        store.append(&delayed).unwrap();
    }
    store.close().unwrap();
    let disk = Arc::new(FaultDisk::new(memory));
    let store = open(&disk, options()).unwrap();
    let count_maps = || disk.maps_in(Path::new("/d0"));
    let before = count_maps();
    append(&store, 0..1);
    known_fault("quota-reads-all-parked-messages", count_maps() - before < 5);
}
