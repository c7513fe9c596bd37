//! Replicated appends of 1 KiB, with a leader and a follower in one process.
//!
//! The baselines are RocketMQ's store and its slave in one JVM. They are measured if
//! `BENCH_CLASSPATH` has their libraries, which `cargo xtask bench` ensures.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use spanlog::Store;

use crate::harness::{Figure, Outcome, Row, Setup, Variant, median};
use crate::load::{QUEUES, body, message};

/// The benchmarks, in the order in which [`measure`] returns them.
pub const ROWS: [Row; 13] = [
    Row { name: "replicated_1", unit: "msgs/s" },
    Row { name: "replicated_1_p50", unit: "us" },
    Row { name: "replicated_1_p99", unit: "us" },
    Row { name: "replicated_1_async_flush", unit: "msgs/s" },
    Row { name: "replicated_1_async_flush_p50", unit: "us" },
    Row { name: "replicated_1_async_flush_p99", unit: "us" },
    Row { name: "replicated_32", unit: "msgs/s" },
    Row { name: "replicated_32_p50", unit: "us" },
    Row { name: "replicated_32_p99", unit: "us" },
    Row { name: "replicated_32_async_flush", unit: "msgs/s" },
    Row { name: "replicated_32_async_flush_p50", unit: "us" },
    Row { name: "replicated_32_async_flush_p99", unit: "us" },
    Row { name: "replicated_asynchronously", unit: "msgs/s" },
];

/// Time after which a writer stops, although it has more messages.
const LIMIT: Duration = Duration::from_secs(1);

/// Appends per second, and the 50th and 99th percentile of their duration in microseconds.
type Sample = [f64; 3];

/// A leader with one follower.
trait Pair {
    /// Appends `count` messages from each of `writers` threads, but only until [`LIMIT`]. The rate
    /// includes the time until the follower has all of them.
    fn sample(&mut self, writers: u64, count: u64) -> Outcome<Sample>;
}

struct Spanlog {
    follower: Store,
    leader: Store,
}

impl Spanlog {
    fn open(setup: &Setup, min_followers: u32) -> Outcome<Box<dyn Pair>> {
        let mut options = setup.sizes.options().min_followers(min_followers);
        options.set("peer_listen", "0")?;
        options.set("peer_timeout", "60s")?;
        options.set("replication_timeout", "10m")?;
        let leader = Store::open(setup.dir.join("leader"), options.clone())?;
        options.set("peers", &leader.replication()?.address.ok_or("the leader has no address")?)?;
        Ok(Box::new(Self { follower: Store::open(setup.dir.join("follower"), options)?, leader }))
    }

    /// Returns the duration of each append.
    fn write(&self, count: u64, start: Instant) -> spanlog::Result<Vec<Duration>> {
        let body = body(1024);
        let mut delays = Vec::with_capacity(count as usize);
        for queue in (0..QUEUES).cycle().take(count as usize) {
            let before = Instant::now();
            self.leader.append(&message(queue, &body))?;
            let after = Instant::now();
            delays.push(after - before);
            if after - start > LIMIT {
                break;
            }
        }
        Ok(delays)
    }
}

impl Pair for Spanlog {
    fn sample(&mut self, writers: u64, count: u64) -> Outcome<Sample> {
        let start = Instant::now();
        let delays: spanlog::Result<Vec<_>> = thread::scope(|scope| {
            let threads: Vec<_> =
                (0..writers).map(|_| scope.spawn(|| self.write(count, start))).collect();
            threads.into_iter().map(|thread| thread.join().expect("a writer panicked")).collect()
        });
        while self.follower.watermarks()?.flushed < self.leader.watermarks()?.appended {
            thread::sleep(Duration::from_millis(1));
        }
        let elapsed = start.elapsed();
        let mut delays = delays?.concat();
        delays.sort_unstable();
        let percentile = |percent: usize| delays[delays.len() * percent / 100].as_secs_f64() * 1e6;
        Ok([delays.len() as f64 / elapsed.as_secs_f64(), percentile(50), percentile(99)])
    }
}

/// The process of `Peers.java`.
struct RocketMq {
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl RocketMq {
    fn start(setup: &Setup, classpath: &str, role: &str, flush: &str) -> Outcome<Box<dyn Pair>> {
        let mut command = Command::new("java");
        command.args(["@benches/peers/java.args", "-cp", classpath, "benches/peers/Peers.java"]);
        command.args(["replicated", role, flush]).arg(setup.dir.join(flush));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = BufReader::new(child.stdout.take().expect("standard output is a pipe"));
        let mut pair = Self { child, answers };
        // The JVM must have started and compiled its code before anything is measured.
        for _ in 0..setup.sizes.rounds {
            pair.sample(32, setup.sizes.large.div_ceil(512))?;
        }
        Ok(Box::new(pair))
    }
}

impl Pair for RocketMq {
    fn sample(&mut self, writers: u64, count: u64) -> Outcome<Sample> {
        let commands = self.child.stdin.as_mut();
        let mut line = String::new();
        let limit_ns = LIMIT.as_nanos();
        writeln!(commands.expect("standard input is a pipe"), "{writers} {count} {limit_ns}")?;
        self.answers.read_line(&mut line)?;
        let numbers: Vec<f64> = line.split_whitespace().flat_map(str::parse).collect();
        numbers.try_into().map_err(|_| "RocketMQ's store has failed".into())
    }
}

impl Drop for RocketMq {
    fn drop(&mut self) {
        // This closes standard input, which ends the process.
        drop(self.child.wait());
    }
}

/// Measures all rows.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let mut values = Vec::new();
    let mut pairs = open(setup, 1, "SYNC_MASTER", &["SYNC_FLUSH", "ASYNC_FLUSH"])?;
    for writers in [1, 32] {
        let medians = alternate(setup, &mut pairs, writers)?;
        for peer in [medians.get(1), medians.get(2)] {
            values.extend((0..3).map(|at| (medians[0][at], peer.map(|peer| peer[at]))));
        }
    }
    drop(pairs);
    setup.clear()?;
    let medians = alternate(setup, &mut open(setup, 0, "ASYNC_MASTER", &["ASYNC_FLUSH"])?, 1)?;
    values.push((medians[0][0], medians.get(1).map(|peer| peer[0])));
    let figure = |(row, (value, baseline)): (&Row, _)| Figure { name: row.name, value, baseline };
    Ok(ROWS.iter().zip(values).map(figure).collect())
}

/// Returns a pair of spanlog, followed by one of RocketMQ for each of `flushes` if it is installed.
fn open(
    setup: &Setup,
    min_followers: u32,
    role: &str,
    flushes: &[&str],
) -> Outcome<Vec<Box<dyn Pair>>> {
    let mut pairs = vec![Spanlog::open(setup, min_followers)?];
    if let Ok(classpath) = std::env::var("BENCH_CLASSPATH") {
        for flush in flushes {
            pairs.push(RocketMq::start(setup, &classpath, role, flush)?);
        }
    }
    Ok(pairs)
}

/// Returns the medians of each pair.
fn alternate(setup: &Setup, pairs: &mut [Box<dyn Pair>], writers: u64) -> Outcome<Vec<Sample>> {
    let total = setup.sizes.large / 4;
    let mut samples = vec![Vec::new(); pairs.len()];
    let mut variants: Vec<Variant<'_>> = Vec::new();
    for (pair, pair_samples) in pairs.iter_mut().zip(&mut samples) {
        variants.push(Box::new(move || {
            let sample = pair.sample(writers, total / writers)?;
            pair_samples.push(sample);
            Ok(sample[0])
        }));
    }
    setup.measure_alternately(2 * total * 1024, &mut variants)?;
    drop(variants);
    // Every second run only warms up.
    let column = |rounds: &[Sample], at: usize| {
        median(&mut rounds.iter().skip(1).step_by(2).map(|sample| sample[at]).collect::<Vec<_>>())
    };
    Ok(samples.iter().map(|rounds| std::array::from_fn(|at| column(rounds, at))).collect())
}
