//! An idle store, cold reads, and the rates of further operations.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise};
use spanlog::read::{Boundary, KeyQuery};
use spanlog::state::StateUpdate;
use spanlog::{Message, Store};

use crate::harness::{microseconds, proc_number, publish, rate, sample_time, size};
use crate::load::{
    ONE, Producer, QUEUES, TOPIC, key, message, options, read_all, record, wait_indexed,
};
use crate::protocol::{Outcome, random_body};

const PAGE_BYTES: u64 = 4096;

/// Counts the threads and wake-ups of a store whose only message is delayed by a day.
pub fn idle(dir: &Path) -> Outcome<()> {
    let store = Store::open(dir, options())?;
    store.append(&Message::new(TOPIC, 0, b"later").delay(Duration::from_secs(86_400)))?;
    thread::sleep(8 * sample_time());
    let time = 6 * sample_time();
    let before = sleeps_of_other_threads()?;
    thread::sleep(time);
    let after = sleeps_of_other_threads()?;
    let wake_ups = after.iter().map(|(id, sleeps)| {
        sleeps - before.iter().find(|(other, _)| other == id).map_or(0.0, |(_, sleeps)| *sleeps)
    });
    publish("wake-ups per second", "result", wake_ups.sum::<f64>() / time.as_secs_f64());
    publish("threads", "result", after.len() as f64);
    Ok(())
}

/// Returns the id of each thread except the main one, and how often it began to sleep.
fn sleeps_of_other_threads() -> Outcome<Vec<(u32, f64)>> {
    let mut threads = Vec::new();
    for task in fs::read_dir("/proc/self/task")? {
        let task = task?;
        let id = task.file_name().to_string_lossy().parse()?;
        // A thread may have ended meanwhile.
        if id != std::process::id()
            && let Ok(sleeps) = proc_number(task.path().join("status"), "voluntary_ctxt_switches:")
        {
            threads.push((id, sleeps));
        }
    }
    Ok(threads)
}

/// Reads messages of 1 KiB that are 5 MiB apart in a log that is not in the page cache.
pub fn cold_read(dir: &Path) -> Outcome<()> {
    let count = size(100, 2);
    let body = random_body(1024);
    let filler = random_body(1 << 20);
    let store = Store::open(dir, options())?;
    let mut pages = 0;
    for _ in 0..count {
        let receipt = store.append(&message(0, &body, &[]))?;
        pages += receipt.end.get().div_ceil(PAGE_BYTES) - receipt.position.get() / PAGE_BYTES;
        for _ in 0..5 {
            store.append(&Message::new("busy", 0, &filler))?;
        }
    }
    store.close()?;
    drop(store);
    for segment in fs::read_dir(dir.join("commitlog"))? {
        fadvise(File::open(segment?.path())?, 0, None, Advice::DontNeed)?;
    }
    let store = Store::open(dir, options())?;
    let loaded = || proc_number("/proc/self/io", "read_bytes:");
    let before = loaded()?;
    let start = Instant::now();
    assert_eq!(read_all(&store, 1, |stored| Ok(stored.decode_verified().map(drop)?))?, count);
    let elapsed = start.elapsed();
    let publish_each = |row, total: f64| publish(row, "result", total / count as f64);
    publish_each("time, us", microseconds(elapsed));
    publish_each("loaded from the disk, KiB", (loaded()? - before) / 1024.0);
    publish_each("pages that the record occupies, KiB", (pages * PAGE_BYTES) as f64 / 1024.0);
    Ok(())
}

/// Measures calls per second of one thread.
pub fn rates(dir: &Path) -> Outcome<()> {
    durable_appends(dir)?;
    lookups(&dir.join("lookups"))?;
    let store = Store::open(dir.join("features"), options())?;
    let body = random_body(128);
    let message = Message::new(TOPIC, 0, &body);
    publish_rate("prepare and commit a transaction", |_| {
        Ok(store.commit(&store.prepare(&message)?)?)
    })?;
    publish_rate("`set_state`, 128 B", |number| {
        let update = StateUpdate::new();
        Ok(store.update_state(&update.set(&key(number % 100_000), Some(&body))).map(drop)?)
    })
}

/// Repeats `call` with the numbers from 0 for one sample.
fn publish_rate(row: &str, mut call: impl FnMut(u64) -> Outcome<()>) -> Outcome<()> {
    let mut numbers = 0..;
    let calls = size(100, 2);
    let step = || numbers.by_ref().take(calls).try_for_each(&mut call).map(|()| calls as u64);
    publish(row, "per second", rate(step)?);
    Ok(())
}

fn durable_appends(dir: &Path) -> Outcome<()> {
    let body = random_body(1024);
    let store = Store::open(dir.join("durable"), options())?;
    publish_rate("durable append, 1 KiB", |number| {
        Ok(store.append_durable(&message(0, &body, &[&key(number)])).map(drop)?)
    })?;
    let record = record(&message(0, &body, &[&key(0)]))?;
    let mut file = File::create_new(dir.join("plain"))?;
    publish_rate("`write(2)` and `fdatasync` of the same record", |_| {
        file.write_all(&record)?;
        Ok(file.sync_data()?)
    })
}

fn lookups(dir: &Path) -> Outcome<()> {
    let count = size(1_000_000, 1000);
    let store = Store::open(dir, options())?;
    let mut producer = Producer::new(QUEUES);
    let first_ms = producer.append(&store, b"x")?.store_ms;
    producer.append_each(&store, b"x", count)?;
    let span_ms = producer.append(&store, b"x")?.store_ms.abs_diff(first_ms) + 1;
    wait_indexed(&store)?;
    let scattered = |number: u64| number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 16;
    let query = KeyQuery::new().max_messages(1);
    publish_rate("find one of a million messages by key", |number| {
        assert_eq!(store.query(TOPIC, &key(1 + scattered(number) % count), &query)?.len(), 1);
        Ok(())
    })?;
    publish_rate("find one of a million messages by time", |number| {
        let time_ms = first_ms + (scattered(number) % span_ms) as i64;
        let offset = store.offset_at(TOPIC, 0, time_ms, Boundary::Lower)?;
        Ok(store.read(TOPIC, 0, offset, ONE).map(drop)?)
    })
}
