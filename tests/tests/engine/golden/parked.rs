//! Continues the delayed messages and transactions of stores that RocketMQ wrote.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::{QueueOffset, ReadLimits, Store};
use spanlog_tests::golden::Golden;

/// A time at which all messages of the stores are due.
const LATER_MS: i64 = 1_800_000_000_000;

/// Returns the keys of the messages that are delivered at `now_ms`.
fn deliver(golden: &Golden, now_ms: i64) -> Vec<String> {
    let disk = Arc::new(OsDisk::new());
    let clock = Arc::new(Clock::manual(now_ms));
    let store = Store::open_on(disk, clock, &golden.root, golden.options()).unwrap();
    let end = store.watermarks().unwrap().appended;
    assert_eq!(store.transactions(Duration::ZERO, 10).unwrap(), []);
    while store.run(Task::Deliver).unwrap() == Next::Again {}
    let mut keys = Vec::new();
    for queue in store.queues().unwrap().iter().filter(|queue| !queue.topic.starts_with("RMQ_SYS"))
    {
        let batch = store.read(&queue.topic, queue.queue, QueueOffset::ZERO, ReadLimits::new());
        for stored in batch.unwrap().iter().filter(|stored| stored.position() >= end) {
            assert_eq!(queue.topic, "Later");
            keys.extend(stored.decode_verified().unwrap().keys().map(str::to_owned));
        }
    }
    store.close().unwrap();
    keys
}

#[test]
fn undelivered_messages_are_delivered_once() {
    let rows: [(_, &[_]); 3] = [
        ("../brokers/v5", &["timer-3", "later-2h"]),
        ("../brokers/v49", &["later-2h"]),
        ("v5-transactions-and-delay", &["d3", "d18"]),
    ];
    for (name, expected) in rows {
        let golden = Golden::unpack(name);
        assert_eq!(deliver(&golden, LATER_MS), expected, "{name}");
        assert_eq!(deliver(&golden, LATER_MS), [""; 0], "{name}");
        fs::remove_file(golden.root.join(".spanlog/parked")).unwrap();
        assert_eq!(deliver(&golden, LATER_MS), [""; 0], "{name}");
    }
}

#[test]
fn files_of_the_broker_follow_deliveries() {
    let golden = Golden::unpack("../brokers/v5");
    let read = |name: &str| fs::read(golden.root.join("config").join(name)).unwrap();
    let due_ms = 1_797_562_353_169;
    for (now_ms, count, timer, level) in
        [(due_ms - 1, 0, 3, 0), (due_ms, 1, 4, 0), (LATER_MS, 1, 4, 1)]
    {
        assert_eq!(deliver(&golden, now_ms).len(), count);
        assert_eq!(read("timercheck")[16..24], u64::to_be_bytes(timer));
        let levels = format!(r#"{{"offsetTable":{{1:1,2:1,3:1,4:1,18:{level}}}}}"#);
        assert_eq!(read("delayOffset.json"), levels.as_bytes());
        assert!(!golden.root.join("timerwheel").exists());
    }
}
