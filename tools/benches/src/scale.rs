//! Costs that must not depend on the number of queues, pending jobs or waiters, or on the order of
//! delays. They are the processor time of all threads, so the speed of the disk does not matter.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::{Message, QueueOffset, Store};

use crate::harness::{alternate, cost, publish, sample_time, size, warm_memory};
use crate::jobs::{BODY_BYTES, Jobs};
use crate::load::{ONE, Producer, QUEUES, TOPIC, options, wait_indexed};
use crate::protocol::{Outcome, Peer, STEP, repeat};

const BODY: &[u8] = &[7; BODY_BYTES];

/// Measures stores with a topic for each of many devices.
pub fn queues(dir: &Path) -> Outcome<()> {
    for count in size([8, 1000, 10_000, 100_000], [8, 16, 32, 64]) {
        let row = count.to_string();
        let root = dir.join(&row);
        let topics: Vec<String> = (0..count).map(|number| format!("device-{number}")).collect();
        let store = Store::open(&root, options())?;
        for topic in &topics {
            store.append(&Message::new(topic, 0, BODY))?;
        }
        store.close()?;
        let start = Instant::now();
        let store = Store::open(&root, options())?;
        let opening = start.elapsed();

        warm_memory()?;
        let append = |topic: &str| Ok(store.append(&Message::new(topic, 0, BODY)).map(drop)?);
        let read = |topic: &str| {
            let batch = store.read(topic, 0, QueueOffset::ZERO, ONE)?;
            batch.get(0).ok_or("the topic is empty")?.decode_verified()?;
            Ok(())
        };
        publish(&row, "append, us", cost_in_turn(&store, &topics, append)?);
        publish(&row, "read, us", cost_in_turn(&store, &topics, read)?);
        let new_topics = cost(|| {
            let count = size(300, 3);
            for topic in (0..count).map(|number| format!("new-{number}")) {
                append(&topic)?;
                read(&topic)?;
            }
            Ok(count)
        })?;
        publish(&row, "new topic, us", new_topics);
        publish(&row, "open, ms", opening.as_secs_f64() * 1e3);
        store.close()?;
        fs::remove_dir_all(root)?;
    }
    Ok(())
}

/// Returns the cost of `call` for all topics in turn, after it was called once for each.
fn cost_in_turn(
    store: &Store,
    topics: &[String],
    call: impl Fn(&str) -> Outcome<()>,
) -> Outcome<f64> {
    topics.iter().try_for_each(|topic| call(topic))?;
    wait_indexed(store)?;
    let mut turns = topics.iter().cycle();
    cost(|| {
        let count = repeat(sample_time(), u64::MAX, || {
            turns.by_ref().take(STEP as usize).try_for_each(|topic| call(topic))?;
            Ok(STEP)
        })?;
        wait_indexed(store)?;
        Ok(count)
    })
}

/// Measures jobs beside others that wait for a retry.
pub fn pending(dir: &Path) -> Outcome<()> {
    let counts = size([0, 1000, 1_000_000], [0, 10, 100]);
    let mut stores = Vec::new();
    for count in counts {
        let options = options().segment_size(size(256 << 20, 8 << 20));
        let jobs = Jobs::open(&dir.join(count.to_string()), options, 1)?;
        jobs.add_pending(count)?;
        stores.push(jobs);
    }
    let costs = alternate(&mut stores, |jobs| {
        warm_memory()?;
        let work = || {
            let count = repeat(sample_time(), u64::MAX, || jobs.write(BODY))?;
            jobs.wait_indexed()?;
            Ok(count)
        };
        Ok([cost(work)?])
    })?;
    counts
        .iter()
        .zip(costs)
        .for_each(|(count, [cost])| publish(&count.to_string(), "job, us", cost));
    Ok(())
}

/// Measures appends without and with a watch on another topic.
pub fn waiter(dir: &Path) -> Outcome<()> {
    let root = dir.join("store");
    let costs = alternate(&mut [false, true], |has_waiter| {
        warm_memory()?;
        let store = Store::open(&root, options())?;
        let watch = has_waiter.then(|| store.watch("another-topic", None)).transpose()?;
        let mut producer = Producer::new(QUEUES);
        let cost = cost(|| {
            let count =
                repeat(sample_time(), u64::MAX, || producer.append_each(&store, BODY, STEP))?;
            wait_indexed(&store)?;
            Ok(count)
        })?;
        drop(watch);
        store.close()?;
        fs::remove_dir_all(&root)?;
        Ok([cost])
    })?;
    publish_costs("an append, without and with a waiter on another topic", &costs);
    Ok(())
}

/// Measures the delivery of delayed messages whose times are ascending, and shuffled.
pub fn delays(dir: &Path) -> Outcome<()> {
    let root = dir.join("store");
    let count = size(500_000, 1000);
    let costs = alternate(&mut [1, 7919], |stride| {
        let clock = Arc::new(Clock::manual(1_700_000_000_000));
        let store = Store::open_on(Arc::new(OsDisk::new()), Arc::clone(&clock), &root, options())?;
        for number in 0..count {
            let delay = Duration::from_millis(1 + number * *stride % count);
            store.append(&Message::new(TOPIC, 0, BODY).delay(delay))?;
        }
        wait_indexed(&store)?;
        let cost = cost(|| {
            clock.advance(count as i64);
            let last = QueueOffset::new(count - 1);
            assert!(store.wait(TOPIC, 0, last, Duration::from_secs(3600))?, "no delivery");
            Ok(count)
        })?;
        store.close()?;
        fs::remove_dir_all(&root)?;
        Ok([cost])
    })?;
    publish_costs("a delivery, with ascending and with shuffled delays", &costs);
    Ok(())
}

fn publish_costs(row: &str, costs: &[[f64; 1]]) {
    publish(row, "first, us", costs[0][0]);
    publish(row, "second, us", costs[1][0]);
    publish(row, "ratio", costs[1][0] / costs[0][0]);
}
