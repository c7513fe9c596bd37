//! Comparisons of stores, each of which runs in a worker.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::harness::{alternate, publish, run, sample_time, size, warm_memory};
use crate::jobs::BODY_BYTES;
use crate::load::QUEUES;
use crate::protocol::{Outcome, STEP};
use crate::worker::Program::{self, Java, Node, Peers, Python, Spanlog};
use crate::worker::Worker;

/// The size of a burst. It fits into one segment, and Linux does not delay its writes.
const BURST_BYTES: u64 = 768 << 20;

/// A sustained run ends after this size, if its time has not passed before.
const SUSTAINED_BYTES: u64 = 2 << 30;

/// The size of a store that is read. It is much larger than the caches of a processor.
const READ_BYTES: u64 = 256 << 20;

/// About what a record adds to its body.
const OVERHEAD_BYTES: u64 = 200;

/// A store of a worker, and the name of its row.
#[derive(Clone, Copy)]
struct Contender {
    program: Program,
    store: &'static str,
    label: &'static str,
    processes: usize,
}

const fn contender(program: Program, store: &'static str, label: &'static str) -> Contender {
    Contender { program, store, label, processes: 1 }
}

const STORE: Contender = contender(Spanlog, "store", "spanlog store");
const WITHOUT_KEYS: Contender =
    contender(Spanlog, "store-without-keys", "spanlog store, no key index");
const BATCHES: Contender = contender(
    Spanlog,
    "store-batches-without-keys",
    "spanlog store, no key index, 1,000 per batch",
);
const QUEUE: Contender = contender(Spanlog, "queue", "spanlog queue, growing");
const REUSED_QUEUE: Contender = contender(Spanlog, "queue-reused", "spanlog queue, reusing files");
const ROCKETMQ: Contender = contender(Java, "rocketmq", "RocketMQ store");
const CHRONICLE: Contender = contender(Java, "chronicle", "Chronicle Queue");
const LMDB: Contender = contender(Peers, "lmdb", "LMDB, 1,000 per transaction");
const LMDB_EACH: Contender = contender(Peers, "lmdb-each", "LMDB, one per transaction");
const ROCKSDB: Contender = contender(Peers, "rocksdb-threads-1", "RocksDB, one per call");
const SQLITE: Contender = contender(Peers, "sqlite", "SQLite, 1,000 per transaction");

/// Measures bursts of appends with bodies of `len` bytes.
pub fn appends(dir: &Path, len: u64) -> Outcome<()> {
    let mut contenders = vec![STORE, WITHOUT_KEYS];
    if len < 1024 {
        contenders.extend([BATCHES, QUEUE, REUSED_QUEUE]);
    } else {
        contenders.push(QUEUE);
    }
    contenders.extend([ROCKETMQ, CHRONICLE, LMDB, LMDB_EACH, ROCKSDB, SQLITE]);
    let mut runners = runners(dir, &contenders, len, QUEUES)?;
    let rates = bursts(&mut runners)?;
    publish_millions(&runners, &format!("append {}", bytes(len)), &rates);
    Ok(())
}

/// Measures appends with the default options until everything is on the disk, in one long sample.
pub fn sustained(dir: &Path, len: u64) -> Outcome<()> {
    let store = Contender { store: "store-default", ..STORE };
    let queue = Contender { store: "queue-default", ..QUEUE };
    let contenders = [store, queue, ROCKETMQ, CHRONICLE, LMDB, ROCKSDB];
    let mut runners = runners(dir, &contenders, len, QUEUES)?;
    let mut rates = Vec::new();
    for runner in &mut runners {
        warm_memory()?;
        runner.open(SUSTAINED_BYTES)?;
        let start = Instant::now();
        let count = runner.ask("write", 3 * sample_time())?;
        flush(dir)?;
        rates.push(count / start.elapsed().as_secs_f64());
        runner.remove()?;
    }
    publish_millions(&runners, &format!("append {}", bytes(len)), &rates);
    Ok(())
}

/// Measures reads of one queue with bodies of `len` bytes.
pub fn reads(dir: &Path, len: u64) -> Outcome<()> {
    let contenders = [STORE, QUEUE, ROCKETMQ, CHRONICLE, LMDB, ROCKSDB, SQLITE];
    let mut runners = runners(dir, &contenders, len, 1)?;
    let rates = repeated_reads(dir, &mut runners)?;
    publish_millions(&runners, &format!("read {}", bytes(len)), &rates);
    Ok(())
}

/// Measures several threads that append to one store with default options.
pub fn threads(dir: &Path) -> Outcome<()> {
    let cases = [
        ("1 thread, 128 B", 128, "store-threads-1", "rocksdb-threads-1"),
        ("2 threads, 128 B", 128, "store-threads-2", "rocksdb-threads-2"),
        ("8 threads, 128 B", 128, "store-threads-8", "rocksdb-threads-8"),
        ("32 threads, 128 B", 128, "store-threads-32", "rocksdb-threads-32"),
        ("1 thread, durable, 1 KiB", 1024, "store-durable-1", "rocksdb-durable-1"),
        ("8 threads, durable, 1 KiB", 1024, "store-durable-8", "rocksdb-durable-8"),
        ("32 threads, durable, 1 KiB", 1024, "store-durable-32", "rocksdb-durable-32"),
    ];
    for &(row, len, store, peer) in &cases[..size(cases.len(), 2)] {
        let pair = [contender(Spanlog, store, "spanlog"), contender(Peers, peer, "RocksDB")];
        let mut runners = runners(dir, &pair, len, QUEUES)?;
        let rates = bursts(&mut runners)?;
        for (runner, rate) in runners.iter().zip(rates) {
            publish(row, runner.contender.label, rate);
        }
    }
    Ok(())
}

/// Measures reads of queues whose records alternate in the log.
pub fn interleaved_reads(dir: &Path) -> Outcome<()> {
    let mut runners = runners(dir, &[STORE, ROCKETMQ], 1024, QUEUES)?;
    let rates = repeated_reads(dir, &mut runners)?;
    publish_millions(&runners, "read 1 KiB, 8 queues", &rates);
    Ok(())
}

/// Measures what the option `zero_copy` saves in verified reads.
pub fn zero_copy(dir: &Path) -> Outcome<()> {
    let store = contender(Spanlog, "store-zero-copy", "spanlog store, `zero_copy`");
    let queue = contender(Spanlog, "queue-zero-copy", "spanlog queue, `zero_copy`");
    for len in [128, 1024] {
        let mut runners = runners(dir, &[STORE, store, QUEUE, queue], len, 1)?;
        let rates = repeated_reads(dir, &mut runners)?;
        publish_millions(&runners, &format!("read {}", bytes(len)), &rates);
        runners.iter_mut().try_for_each(Runner::remove)?;
    }
    Ok(())
}

/// Measures jobs in one process and in eight.
pub fn jobs(dir: &Path) -> Outcome<()> {
    let shared = |store, label| Contender { processes: 8, ..contender(Spanlog, store, label) };
    let contenders = [
        contender(Spanlog, "jobs-floor", "floor: copies, checksums and locks"),
        contender(Spanlog, "jobs", "one process"),
        shared("jobs-shared", "eight processes"),
        shared("jobs-shared-16", "eight processes that put and take 16 at a time"),
    ];
    let rates = bursts(&mut runners(dir, &contenders, BODY_BYTES as u64, 1)?)?;
    for (contender, rate) in contenders.iter().zip(&rates) {
        publish(contender.label, "jobs per second", *rate);
        publish(contender.label, "time relative to the floor", rates[0] / rate);
    }
    Ok(())
}

/// Compares the Python package with lmdb and litequeue.
pub fn python(dir: &Path) -> Outcome<()> {
    let pair = |label, stores: [_; 2]| stores.map(|store| contender(Python, store, label));
    let shared = pair("jobs in eight processes; litequeue", ["jobs-shared", "litequeue"]);
    let writers = [
        (pair("`append`, 1 KiB; lmdb", ["append", "lmdb"]), 1024),
        (pair("`append_many`, 128 B; lmdb", ["append-many", "lmdb-many"]), 128),
        (pair("`append_many`, 1 KiB; lmdb", ["append-many", "lmdb-many"]), 1024),
        (shared.map(|contender| Contender { processes: 8, ..contender }), 128),
    ];
    let readers = [
        contender(Python, "append", "read messages, 1 KiB; lmdb"),
        contender(Python, "append-many", "read `bodies`, 1 KiB; lmdb"),
        contender(Python, "lmdb", ""),
    ];
    binding(dir, &writers, &readers)
}

/// Compares the Node.js package with lmdb-js.
pub fn node(dir: &Path) -> Outcome<()> {
    let pair = |label, stores: [_; 2]| stores.map(|store| contender(Node, store, label));
    let writers = [
        (pair("`append`, 1 KiB", ["append", "lmdb"]), 1024),
        (pair("`appendMany`, 128 B", ["append-many", "lmdb-many"]), 128),
    ];
    binding(dir, &writers, &pair("read, 1 KiB", ["append-many", "lmdb-many"]))
}

/// Measures pairs of spanlog and a peer that write, and readers, of which the last is the peer.
fn binding(dir: &Path, writers: &[([Contender; 2], u64)], readers: &[Contender]) -> Outcome<()> {
    let publish_pair = |row, rate: f64, peer: f64| {
        publish(row, "spanlog", rate);
        publish(row, "peer", peer);
        publish(row, "ratio", rate / peer);
    };
    readers[0].program.command().ok_or("run this benchmark with `cargo xtask bench`")?;
    for (pair, len) in writers {
        let rates = bursts(&mut runners(dir, pair, *len, QUEUES)?)?;
        publish_pair(pair[0].label, rates[0], rates[1]);
    }
    let mut rates = repeated_reads(dir, &mut runners(dir, readers, 1024, 1)?)?;
    let peer = rates.pop().expect("the last reader is the peer");
    readers.iter().zip(rates).for_each(|(reader, rate)| publish_pair(reader.label, rate, peer));
    Ok(())
}

fn bytes(len: u64) -> String {
    if len < 1024 { format!("{len} B") } else { format!("{} KiB", len / 1024) }
}

fn publish_millions(runners: &[Runner], column: &str, rates: &[f64]) {
    for (runner, rate) in runners.iter().zip(rates) {
        publish(runner.contender.label, column, rate / 1e6);
    }
}

/// Waits until the disk has all data of a file system.
fn flush(dir: &Path) -> Outcome<()> {
    // A quick run is a test, which must not wait for the data of other tests.
    run(Command::new("sync").arg(size("--file-system", "--data")).arg(dir))
}

/// Returns the messages per second of each runner. A sample is a series of bursts into new stores.
fn bursts(runners: &mut [Runner]) -> Outcome<Vec<f64>> {
    let medians = alternate(runners, |runner| {
        warm_memory()?;
        let mut count = 0.0;
        let mut elapsed = Duration::ZERO;
        // A burst for a small remainder would only measure its start.
        while elapsed < sample_time().mul_f64(0.9) {
            runner.open(BURST_BYTES)?;
            let start = Instant::now();
            count += runner.ask("write", sample_time() - elapsed)?;
            elapsed += start.elapsed();
            runner.remove()?;
        }
        Ok([count / elapsed.as_secs_f64()])
    })?;
    Ok(medians.concat())
}

/// Fills a store for each runner, and returns the messages per second that it reads from it.
fn repeated_reads(dir: &Path, runners: &mut [Runner]) -> Outcome<Vec<f64>> {
    for runner in &mut *runners {
        runner.open(READ_BYTES)?;
        let written = runner.ask("write", Duration::from_secs(60))?;
        let read = runner.ask("read", Duration::ZERO)?;
        assert_eq!(read, written, "{} lost messages", runner.contender.store);
    }
    flush(dir)?;
    let medians = alternate(runners, |runner| {
        let start = Instant::now();
        Ok([runner.ask("read", sample_time())? / start.elapsed().as_secs_f64()])
    })?;
    Ok(medians.concat())
}

/// Returns a runner for each contender that is installed.
fn runners(dir: &Path, contenders: &[Contender], len: u64, queues: u32) -> Outcome<Vec<Runner>> {
    let mut runners = Vec::new();
    for &contender in contenders {
        if contender.program.command().is_none() {
            eprintln!("not installed: {}", contender.label);
            continue;
        }
        let dir = dir.join(contender.store).display().to_string();
        let mut runner = Runner { contender, dir, len, queues, workers: Vec::new() };
        if contender.program == Java {
            // The JVM compiles the code while it runs.
            runner.open(BURST_BYTES)?;
            runner.ask("write", sample_time())?;
            runner.remove()?;
        }
        runners.push(runner);
    }
    flush(dir)?;
    Ok(runners)
}

/// The workers of a contender.
struct Runner {
    contender: Contender,
    dir: String,
    len: u64,
    queues: u32,
    workers: Vec<Worker>,
}

impl Runner {
    /// Creates a store that takes about `max_bytes`.
    fn open(&mut self, max_bytes: u64) -> Outcome<()> {
        let Self {
            contender: Contender { program, store, processes, .. }, dir, len, queues, ..
        } = self;
        let max = size(max_bytes / (*len + OVERHEAD_BYTES), 10 * STEP);
        let command = format!("open {store} {len} {queues} {max} {dir}");
        while self.workers.len() < *processes {
            self.workers.push(program.start()?);
        }
        for worker in &mut self.workers {
            worker.ask(&command).map_err(|error| format!("{command}: {error}"))?;
        }
        Ok(())
    }

    /// Lets all workers write or read at the same time. Returns the number of messages.
    fn ask(&mut self, verb: &str, time: Duration) -> Outcome<f64> {
        for worker in &mut self.workers {
            worker.send(&format!("{verb} {}", time.as_millis()))?;
        }
        let store = self.contender.store;
        let mut sum = 0.0;
        for worker in &mut self.workers {
            let [count] = worker.receive().map_err(|error| format!("{verb} {store}: {error}"))?;
            sum += count;
        }
        Ok(sum)
    }

    /// Deletes the store. Only a JVM continues to run, so that it keeps its compiled code.
    fn remove(&mut self) -> Outcome<()> {
        if self.contender.program == Java {
            self.workers[0].ask("close")?;
        } else {
            // The owner of a shared store is killed last, so that no client takes over.
            self.workers.reverse();
            self.workers.clear();
        }
        Ok(fs::remove_dir_all(&self.dir)?)
    }
}
