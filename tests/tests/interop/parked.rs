//! RocketMQ's timer and spanlog take turns in delivering the delayed messages of a store.

use std::sync::Arc;
use std::time::Duration;

use spanlog::config::Placement;
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::{Message, QueueOffset, ReadLimits, Store};
use spanlog_tests::oracle::Oracle;

use crate::world::World;

fn deliver(store: &Store) -> Vec<String> {
    while store.run(Task::Deliver).unwrap() == Next::Again {}
    let batch = store.read("Later", 1, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    batch
        .iter()
        .flat_map(|stored| stored.decode_verified().unwrap().keys())
        .map(str::to_owned)
        .collect()
}

#[test]
fn rocketmq_delivers_only_parked_messages() {
    let Some(oracle) = Oracle::find() else { return };
    let world = World::new();
    let start_ms = Clock::system().now_ms() - 60_000;
    let clock = Arc::new(Clock::manual(start_ms));
    let open = || {
        clock.set(start_ms);
        let options = world.options(Placement::Rocketmq);
        Store::open_on(Arc::new(OsDisk::new()), Arc::clone(&clock), &world.root, options).unwrap()
    };
    let mut store = open();
    let mut expected = Vec::new();
    let rows = [("far", 86_400_000), ("java", 5000), ("rust", 1000), ("canceled", 6000)];
    for round in 1..=2 {
        for (key, delay_ms) in rows {
            let message = Message::new("Later", 1, b"tea").delay(Duration::from_millis(delay_ms));
            store.append(&message.keys(&[key])).unwrap();
        }
        clock.advance(1000);
        deliver(&store);
        assert_eq!(store.cancel("Later", "canceled").unwrap(), 1);
        // A message is overdue at the hand-over.
        clock.advance(20_000);
        store.hand_over().unwrap();
        store.close().unwrap();
        oracle.deliver(&world.layout());
        store = open();
        expected.extend(["rust", "java"]);
        assert_eq!(deliver(&store), expected);
        assert_eq!(store.delayed(None, 10).unwrap().len(), round);
    }
}
