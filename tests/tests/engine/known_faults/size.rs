//! Known faults whose cost grows with the size of a store, or with the load of its disks.

use std::path::Path;

use spanlog::Message;
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{ROOT, append, options};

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
