//! The latency of appends at a fixed rate, of segment rolls, and of waking a reader.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use spanlog::{Options, Queue, QueueOffset, QueueOptions, Store};

use crate::harness::{
    alternate, microseconds, percentile, publish, sample_time, size, warm_memory,
};
use crate::load::{Producer, QUEUES, TOPIC, key, message, options, prefaulted_mapping, record};
use crate::protocol::{Outcome, random_body};

/// The time between two calls: 100,000 per second.
const INTERVAL: Duration = Duration::from_micros(10);

const BODY_BYTES: usize = 1024;

const PERCENTILES: [(&str, f64); 3] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999)];

/// Returns the latencies of a sample of some time, with its files in a directory.
type Variant = fn(&Path, Duration) -> Outcome<Vec<f64>>;

/// Measures microseconds from the time when a call was due until it returned.
pub fn tail(dir: &Path) -> Outcome<()> {
    let variants: [(&str, Variant); 4] = [
        ("spanlog, no rolls", |dir, time| appends(dir, time, options())),
        ("spanlog, rolls and cleaning", |dir, time| appends(dir, time, rolling_options())),
        ("floor: a copy into a prefaulted mapping", copies),
        ("floor: one `write(2)` per record", writes),
    ];
    compare(dir, variants, sample_time())
}

/// Like [`tail`], beside a program that writes and flushes 256 MiB every two seconds.
pub fn beside_neighbor(dir: &Path) -> Outcome<()> {
    let variants: [(&str, Variant); 2] = [
        ("spanlog", |dir, time| appends(dir, time, options())),
        ("floor: one `write(2)` per record", writes),
    ];
    let (stop, stopped) = mpsc::channel::<()>();
    let path = dir.join("neighbor");
    let neighbor = thread::spawn(move || -> io::Result<()> {
        let bytes = vec![1; size(256 << 20, 1 << 20)];
        while stopped.recv_timeout(sample_time() * 4 / 3) == Err(RecvTimeoutError::Timeout) {
            let mut file = File::create(&path)?;
            file.write_all(&bytes)?;
            file.sync_all()?;
        }
        Ok(())
    });
    let outcome = compare(dir, variants, 4 * sample_time());
    drop(stop);
    neighbor.join().expect("the neighbor does not panic")?;
    outcome
}

/// Publishes the percentiles of samples that last for `time`.
fn compare<const N: usize>(
    dir: &Path,
    mut variants: [(&str, Variant); N],
    time: Duration,
) -> Outcome<()> {
    let dir = dir.join("sample");
    let medians = alternate(&mut variants, |(_, variant)| {
        warm_memory()?;
        fs::create_dir(&dir)?;
        let mut latencies = variant(&dir, time)?;
        fs::remove_dir_all(&dir)?;
        Ok(PERCENTILES.map(|(_, share)| percentile(&mut latencies, share)))
    })?;
    for ((row, _), values) in variants.iter().zip(medians) {
        PERCENTILES.iter().zip(values).for_each(|((name, _), value)| publish(row, name, value));
    }
    Ok(())
}

/// The store is full after the warm-up, so that each roll of the sample deletes a segment.
fn rolling_options() -> Options {
    Options::new().segment_size(16 << 20).capacity(160 << 20)
}

/// Calls `call` at the fixed rate, first to warm up and then for `time`. Returns the latencies.
///
/// A late call does not postpone the next ones, so a stall counts for every call that it delays.
fn pace(time: Duration, mut call: impl FnMut() -> Outcome<()>) -> Outcome<Vec<f64>> {
    let mut latencies = Vec::new();
    for phase in [sample_time() * 2 / 3, time] {
        latencies = vec![f64::NAN; phase.div_duration_f64(INTERVAL) as usize];
        let mut due = Instant::now();
        for latency in &mut latencies {
            due += INTERVAL;
            while Instant::now() < due {}
            call()?;
            *latency = microseconds(due.elapsed());
        }
    }
    Ok(latencies)
}

fn appends(dir: &Path, time: Duration, options: Options) -> Outcome<Vec<f64>> {
    let store = Store::open(dir, options)?;
    let body = random_body(BODY_BYTES);
    let mut producer = Producer::new(QUEUES);
    pace(time, || Ok(producer.append(&store, &body).map(drop)?))
}

fn floor_record() -> Outcome<Vec<u8>> {
    record(&message(0, &random_body(BODY_BYTES), &[&key(0)]))
}

fn copies(dir: &Path, time: Duration) -> Outcome<Vec<f64>> {
    let record = floor_record()?;
    let mut mapping = prefaulted_mapping(&dir.join("log"), size(400 << 20, 4 << 20))?;
    let mut slots = mapping.chunks_exact_mut(record.len());
    pace(time, || {
        slots.next().ok_or("the mapping is full")?.copy_from_slice(&record);
        Ok(())
    })
}

fn writes(dir: &Path, time: Duration) -> Outcome<Vec<f64>> {
    let record = floor_record()?;
    let mut file = File::create_new(dir.join("log"))?;
    pace(time, || Ok(file.write_all(&record)?))
}

/// Measures the microseconds of those appends at the fixed rate that begin a segment.
pub fn roll(dir: &Path) -> Outcome<()> {
    let segment_bytes = size(16 << 20, 256 << 10);
    let store = Store::open(dir, rolling_options().segment_size(segment_bytes))?;
    let body = random_body(BODY_BYTES);
    let mut producer = Producer::new(QUEUES);
    let mut rolls = Vec::new();
    warm_memory()?;
    pace(3 * sample_time(), || {
        let start = Instant::now();
        let position = producer.append(&store, &body)?.position.get();
        if position > 0 && position.is_multiple_of(segment_bytes) {
            rolls.push(microseconds(start.elapsed()));
        }
        Ok(())
    })?;
    publish_durations("an append that begins a segment", &mut rolls);
    Ok(())
}

fn publish_durations(row: &str, durations: &mut [f64]) {
    publish(row, "median", percentile(durations, 0.5));
    publish(row, "longest", percentile(durations, 1.0));
}

/// Measures microseconds from the call of an append or a push until a waiting thread continues.
pub fn wake(dir: &Path) -> Outcome<()> {
    let timeout = Duration::from_secs(60);
    let body = random_body(BODY_BYTES);
    let store = Store::open(dir.join("store"), options())?;
    let wait = |number| store.wait(TOPIC, 0, QueueOffset::new(number), timeout);
    let mut latencies = wake_ups(wait, || store.append(&message(0, &body, &[])).map(drop))?;
    publish_durations("from an append until a waiting thread continues", &mut latencies);

    let queue = Queue::open(dir.join("queue"), QueueOptions::new())?;
    let wait = |_| Ok(queue.pop(timeout)?.is_some());
    let mut latencies = wake_ups(wait, || queue.push(&body).map(drop))?;
    publish_durations("from a push until a waiting thread has the record", &mut latencies);
    Ok(())
}

/// Returns the latencies between a call of `act` and the return of `wait` in another thread. `wait`
/// gets the number of the act, and returns false after a timeout.
fn wake_ups(
    wait: impl Fn(u64) -> spanlog::Result<bool> + Sync,
    act: impl Fn() -> spanlog::Result<()>,
) -> Outcome<Vec<f64>> {
    // Long enough for the waiting thread and the threads of the store to sleep.
    let pause = Duration::from_millis(2);
    let count = sample_time().div_duration_f64(pause) as u64;
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        let wait = &wait;
        scope.spawn(move || {
            for number in 0..count {
                assert!(wait(number).expect("the wait failed"), "the wait timed out");
                sender.send(Instant::now()).expect("the receiver is alive");
            }
        });
        let mut latencies = Vec::new();
        for _ in 0..count {
            thread::sleep(pause);
            let before = Instant::now();
            act()?;
            latencies.push(microseconds(receiver.recv()? - before));
        }
        Ok(latencies)
    })
}
