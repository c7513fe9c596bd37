//! Calls that only look change nothing, even in a store that is open for writing.

use std::sync::Arc;
use std::time::Duration;

use spanlog::internal::disk::MemDisk;
use spanlog::read::{Boundary, KeyQuery};
use spanlog::repair::Verification;
use spanlog::{QueueOffset, ReadLimits, Result, Store};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::small_store::{TOPIC, append, open, options};

fn look(store: &Store, topic: &str, queue: u32) -> Result<()> {
    store.read(topic, queue, QueueOffset::ZERO, ReadLimits::new())?;
    store.bounds(topic, queue)?;
    store.query(topic, "key", &KeyQuery::new())?;
    store.offset_at(topic, queue, 0, Boundary::Lower)?;
    store.wait(topic, queue, QueueOffset::ZERO, Duration::ZERO)?;
    store.watch(topic, Some(queue))?;
    store.delayed(Some(topic), 10)?;
    store.state(topic)?;
    store.plan_clean(true)?;
    store.inspect()?;
    store.metrics()?;
    store.replication()?;
    Verification::of(store)?.run()
}

#[test]
fn looking_creates_no_topic_no_cursor_and_no_file() {
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let store = open(&disk, options()).unwrap();
    append(&store, 0..45);
    store.wait_indexed().and_then(|()| store.wait_keys_indexed()).unwrap();
    let state = || (disk.changes(), store.queues().unwrap().len(), store.cursors().unwrap().len());
    let before = state();
    for (topic, queue) in [(TOPIC, 0), (TOPIC, 7), ("unknown", 0)] {
        look(&store, topic, queue).unwrap();
        assert_eq!(state(), before, "{topic}/{queue}");
    }
}
