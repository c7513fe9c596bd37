//! Replicated appends of 1 KiB, with a leader and a follower in one process. The peers are
//! RocketMQ's store and its slave in one JVM.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use spanlog::Store;

use crate::harness::{alternate, microseconds, percentile, publish, sample_time};
use crate::load::{QUEUES, key, message, options};
use crate::protocol::{Outcome, random_body};
use crate::worker::{Program, Worker};

/// Appends per second, and the 50th and 99th percentile of their duration in microseconds.
type Sample = [f64; 3];

const COLUMNS: [&str; 3] = ["appends per second", "p50, us", "p99, us"];

/// A leader with one follower, and its name. The function appends from a number of threads for one
/// sample. The rate includes the time until the follower has all messages.
type Pair = (String, Box<dyn FnMut(u64) -> Outcome<Sample>>);

/// Measures appends that wait for the follower, and appends that do not.
pub fn measure(dir: &Path) -> Outcome<()> {
    let mut pairs = vec![spanlog(dir, 1)?];
    pairs.extend(rocketmq(dir, "SYNC_MASTER", "SYNC_FLUSH")?);
    pairs.extend(rocketmq(dir, "SYNC_MASTER", "ASYNC_FLUSH")?);
    compare(&mut pairs, "1 writer", 1)?;
    compare(&mut pairs, "32 writers", 32)?;
    pairs.clear();
    fs::remove_dir_all(dir)?;
    fs::create_dir(dir)?;
    pairs.push(spanlog(dir, 0)?);
    pairs.extend(rocketmq(dir, "ASYNC_MASTER", "ASYNC_FLUSH")?);
    compare(&mut pairs, "1 writer", 1)
}

fn compare(pairs: &mut [Pair], case: &str, writers: u64) -> Outcome<()> {
    let medians = alternate(pairs, |(_, sample)| sample(writers))?;
    for ((name, _), values) in pairs.iter().zip(medians) {
        let row = format!("{case}: {name}");
        COLUMNS.iter().zip(values).for_each(|(column, value)| publish(&row, column, value));
    }
    Ok(())
}

fn spanlog(dir: &Path, min_followers: u32) -> Outcome<Pair> {
    let dir = dir.join(format!("spanlog-{min_followers}"));
    let mut options = options().min_followers(min_followers);
    options.set("peer_listen", "0")?;
    options.set("peer_allow_plain", "127.0.0.1")?;
    options.set("peer_timeout", "60s")?;
    options.set("replication_timeout", "10m")?;
    let leader = Store::open(dir.join("leader"), options.clone())?;
    options.set("leader", &leader.replication()?.address.ok_or("the leader has no address")?)?;
    let follower = Store::open(dir.join("follower"), options)?;
    let numbers = AtomicU64::new(0);
    let sample = move |writers| {
        let start = Instant::now();
        let durations: spanlog::Result<Vec<_>> = thread::scope(|scope| {
            let spawn = |_| scope.spawn(|| write(&leader, &numbers, start + sample_time()));
            let threads: Vec<_> = (0..writers).map(spawn).collect();
            threads.into_iter().map(|thread| thread.join().expect("a writer panicked")).collect()
        });
        while follower.watermarks()?.flushed < leader.watermarks()?.appended {
            thread::sleep(Duration::from_millis(1));
        }
        let elapsed = start.elapsed();
        let mut durations = durations?.concat();
        let rate = durations.len() as f64 / elapsed.as_secs_f64();
        Ok([rate, percentile(&mut durations, 0.5), percentile(&mut durations, 0.99)])
    };
    Ok((format!("spanlog, `min_followers={min_followers}`"), Box::new(sample)))
}

/// Appends until `end`, and returns the duration of each append.
fn write(leader: &Store, numbers: &AtomicU64, end: Instant) -> spanlog::Result<Vec<f64>> {
    let body = random_body(1024);
    let mut durations = Vec::new();
    while durations.is_empty() || Instant::now() < end {
        let number = numbers.fetch_add(1, Ordering::Relaxed);
        let queue = (number % u64::from(QUEUES)) as u32;
        let before = Instant::now();
        leader.append(&message(queue, &body, &[&key(number)]))?;
        durations.push(microseconds(before.elapsed()));
    }
    Ok(durations)
}

/// Returns nothing if RocketMQ is not installed.
fn rocketmq(dir: &Path, role: &str, flush: &str) -> Outcome<Option<Pair>> {
    let Some(mut command) = Program::Java.command() else { return Ok(None) };
    command.args(["replicated", role, flush]).arg(dir.join(format!("{role}-{flush}")));
    let mut worker = Worker::start(&mut command)?;
    let mut sample = move |writers| {
        worker.send(&format!("{writers} {}", sample_time().as_millis()))?;
        worker.receive()
    };
    // The JVM compiles the code while it runs.
    sample(32)?;
    Ok(Some((format!("RocketMQ, `{role}`, `{flush}`"), Box::new(sample))))
}
