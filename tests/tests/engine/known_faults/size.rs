//! Known faults whose cost grows with the size of a store.

use std::path::Path;
use std::sync::Arc;

use spanlog::internal::disk::MemDisk;
use spanlog::{Message, QueueOffset, ReadLimits};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::small_store::{ROOT, append, open, options};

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
