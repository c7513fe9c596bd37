//! Record queues: pushing, popping, both at once, reopening, and memory usage.
//!
//! The options are the defaults: segments of 2 MiB, checksums, and a flush every second or 10,000
//! records. Each variant keeps its queue between runs. The measured runs therefore reuse segment
//! files, as a queue does after it has wrapped around once.

use std::fs::{self, OpenOptions};
use std::hint::black_box;
use std::io::Write;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use spanlog::record::FRAME_HEAD_BYTES;
use spanlog::record::checksum;
use spanlog::{Position, Queue, QueueBatch, QueueOptions, QueueReader};

use crate::child::{first_line, start_child};
use crate::harness::{Figure, Outcome, Setup, Variant, median, per_second};
use crate::load::body;
use crate::sizes::Sizes;

/// Records that a consumer pops at once.
const BATCH: usize = 1000;

const NO_WAIT: Duration = Duration::ZERO;

/// Size of the queue in the benchmark that reopens it: the default capacity of Satellite's queue.
const REOPEN_BYTES: u64 = 516 << 20;

fn options() -> QueueOptions {
    QueueOptions::new().capacity(1 << 30)
}

fn open(setup: &Setup, name: &str) -> Outcome<(Queue, QueueReader)> {
    let queue = Queue::open(setup.dir.join(name), options())?;
    let reader = queue.reader("bench")?;
    Ok((queue, reader))
}

/// Pops and commits all records. Returns their number.
fn drain(reader: &QueueReader, batch: &mut QueueBatch) -> Outcome<u64> {
    let mut count = 0;
    while reader.pop_into(batch, BATCH, u64::MAX, NO_WAIT)? > 0 {
        count += batch.len() as u64;
        reader.commit(batch.end().expect("the batch is empty"))?;
    }
    batch.clear();
    Ok(count)
}

/// Returns the pushes per second. Afterwards the records are drained, which is not measured.
fn pushes(queue: &Queue, reader: &QueueReader, count: u64, body: &[u8]) -> Outcome<f64> {
    let rate = per_second(count, || {
        for _ in 0..count {
            queue.push(body)?;
        }
        Ok(())
    })?;
    assert_eq!(drain(reader, &mut QueueBatch::new())?, count);
    Ok(rate)
}

/// Returns the `write` calls per second, one for each frame, including the computation of its
/// checksum.
fn writes(setup: &Setup, count: u64, body: &[u8]) -> Outcome<f64> {
    let path = setup.dir.join("plain");
    let mut file = OpenOptions::new().append(true).create_new(true).open(&path)?;
    let frame = [&vec![7; FRAME_HEAD_BYTES as usize][..], body].concat();
    let rate = per_second(count, || {
        for _ in 0..count {
            black_box(checksum(black_box(body)));
            file.write_all(&frame)?;
        }
        Ok(())
    })?;
    fs::remove_file(path)?;
    Ok(rate)
}

fn microseconds(rate: f64) -> f64 {
    1e6 / rate
}

/// Measures single pushes of 8 KiB. The baseline is `write`.
pub fn push_8k(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.large / 8;
    let body = body(8192);
    let (queue, reader) = open(setup, "queue")?;
    let mut variants: [Variant<'_>; 2] = [
        Box::new(|| Ok(microseconds(pushes(&queue, &reader, count, &body)?))),
        Box::new(|| Ok(microseconds(writes(setup, count, &body)?))),
    ];
    figure(setup, "queue_push_8k", count * 8216, &mut variants)
}

/// Measures single pushes of 128 bytes. The baseline is `write`.
pub fn push_128(setup: &Setup) -> Outcome<Vec<Figure>> {
    compare_with_write(setup, "queue_push_128", setup.sizes.small * 2, &body(128))
}

/// Measures single pushes of 1 KiB. The baseline is `write`.
pub fn push_1k(setup: &Setup) -> Outcome<Vec<Figure>> {
    compare_with_write(setup, "queue_push_1k", setup.sizes.large, &body(1024))
}

fn compare_with_write(
    setup: &Setup,
    name: &'static str,
    count: u64,
    body: &[u8],
) -> Outcome<Vec<Figure>> {
    let (queue, reader) = open(setup, "queue")?;
    let mut variants: [Variant<'_>; 2] = [
        Box::new(|| pushes(&queue, &reader, count, body)),
        Box::new(|| writes(setup, count, body)),
    ];
    figure(setup, name, count * (body.len() as u64 + FRAME_HEAD_BYTES), &mut variants)
}

/// Measures two threads that push records of 1 KiB. The baseline is one thread that pushes as many
/// records.
pub fn two_producers(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.large;
    let body = body(1024);
    let (queue, reader) = open(setup, "queue")?;
    let half = || (0..count / 2).try_for_each(|_| queue.push(&body).map(drop_position));
    let doubles = || {
        let rate = per_second(count, || {
            thread::scope(|scope| {
                let other = scope.spawn(half);
                half()?;
                other.join().expect("the second producer panicked")?;
                Ok(())
            })
        })?;
        drain(&reader, &mut QueueBatch::new())?;
        Ok(rate)
    };
    let mut variants: [Variant<'_>; 2] =
        [Box::new(doubles), Box::new(|| pushes(&queue, &reader, count, &body))];
    figure(setup, "queue_push_1k_two_producers", count * 1048, &mut variants)
}

fn drop_position(_: Position) {}

fn figure(
    setup: &Setup,
    name: &'static str,
    bytes: u64,
    variants: &mut [Variant<'_>; 2],
) -> Outcome<Vec<Figure>> {
    let medians = setup.measure_alternately(bytes, variants)?;
    Ok(vec![Figure { name, value: medians[0], baseline: Some(medians[1]) }])
}

/// Measures pairs of a push and a pop of 8 KiB, with a commit after every 100. The baseline is only
/// the `write`.
pub fn pair_8k(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.large / 8;
    let body = body(8192);
    let (queue, reader) = open(setup, "queue")?;
    let mut batch = QueueBatch::new();
    let pairs = || {
        let rate = per_second(count, || {
            for number in 0..count {
                queue.push(&body)?;
                reader.pop_into(&mut batch, 1, u64::MAX, NO_WAIT)?;
                let end = batch.end().ok_or("no record to pop")?;
                if number % 100 == 99 {
                    reader.commit(end)?;
                }
            }
            Ok(())
        })?;
        drain(&reader, &mut batch)?;
        Ok(microseconds(rate))
    };
    let mut variants: [Variant<'_>; 2] =
        [Box::new(pairs), Box::new(|| Ok(microseconds(writes(setup, count, &body)?)))];
    figure(setup, "queue_pair_8k", count * 8216, &mut variants)
}

/// Measures records of 128 bytes popped in batches, including the verification of their checksums.
pub fn pop_128(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.small * 2;
    let body = body(128);
    let (queue, reader) = open(setup, "queue")?;
    let mut batch = QueueBatch::new();
    let pops = || {
        (0..count).try_for_each(|_| queue.push(&body).map(drop_position))?;
        per_second(count, || {
            assert_eq!(drain(&reader, &mut batch)?, count);
            Ok(())
        })
    };
    let mut variants: [Variant<'_>; 1] = [Box::new(pops)];
    let value = setup.measure_alternately(count * 152, &mut variants)?[0];
    Ok(vec![Figure { name: "queue_pop_128", value, baseline: None }])
}

/// Measures a producer and a concurrent consumer of 1 KiB records: records per second, processor
/// time of the process per record, and the 99.9th percentile of the push latency.
pub fn end_to_end(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.large * 2;
    let body = body(1024);
    let (queue, reader) = open(setup, "queue")?;
    let mut rates = Vec::new();
    let mut processor = Vec::new();
    let mut slow = Vec::new();
    for round in 0..=setup.sizes.rounds {
        setup.warm(count * 1048)?;
        let before = processor_seconds()?;
        let rate = per_second(count, || push_and_consume(&queue, &reader, count, &body))?;
        let used = processor_seconds()? - before;
        let slowest = push_latency_percentile(&queue, &reader, count, &body)?;
        // The first round only creates the files.
        if round > 0 {
            rates.push(rate);
            processor.push(used * 1e6 / count as f64);
            slow.push(slowest);
            eprintln!("  round {round}: {rate:.0} | {:.2} | {slowest:.1}", processor[round - 1]);
        }
    }
    let row = |name, samples: &mut [f64]| Figure { name, value: median(samples), baseline: None };
    Ok(vec![
        row("queue_end_to_end_1k", &mut rates),
        row("queue_end_to_end_1k_processor", &mut processor),
        row("queue_push_1k_slowest_in_1000", &mut slow),
    ])
}

fn push_and_consume(queue: &Queue, reader: &QueueReader, count: u64, body: &[u8]) -> Outcome<()> {
    thread::scope(|scope| {
        let consumer = scope.spawn(|| consume(reader, count).map_err(|error| error.to_string()));
        for _ in 0..count {
            queue.push(body)?;
        }
        Ok(consumer.join().expect("the consumer panicked")?)
    })
}

fn consume(reader: &QueueReader, count: u64) -> Outcome<()> {
    let mut batch = QueueBatch::new();
    let mut left = count;
    while left > 0 {
        left -= reader.pop_into(&mut batch, BATCH, 1 << 20, Duration::from_secs(10))? as u64;
        reader.commit(batch.end().ok_or("no record arrived within 10 seconds")?)?;
    }
    Ok(())
}

/// Returns the 99.9th percentile of the push latency in microseconds, while a consumer runs.
fn push_latency_percentile(
    queue: &Queue,
    reader: &QueueReader,
    count: u64,
    body: &[u8],
) -> Outcome<f64> {
    let mut times = Vec::with_capacity(count as usize);
    thread::scope(|scope| {
        let consumer = scope.spawn(|| consume(reader, count).map_err(|error| error.to_string()));
        for _ in 0..count {
            let start = Instant::now();
            queue.push(body)?;
            times.push(start.elapsed());
        }
        Outcome::Ok(consumer.join().expect("the consumer panicked")?)
    })?;
    times.sort();
    Ok(times[times.len() * 999 / 1000].as_secs_f64() * 1e6)
}

/// Returns the processor time that this process has used.
fn processor_seconds() -> Outcome<f64> {
    let text = fs::read_to_string("/proc/self/stat")?;
    // The name may contain spaces. It is followed by the state, 11 numbers, and the user and system
    // time.
    let rest = text.rsplit_once(')').ok_or("unexpected format of /proc/self/stat")?.1;
    let ticks = rest.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    Ok(ticks.sum::<Result<u64, _>>()? as f64 / 100.0)
}

/// Measures opening a queue with 516 MiB of records after its process was killed. The files are in
/// the page cache.
pub fn reopen(setup: &Setup) -> Outcome<Vec<Figure>> {
    let root = setup.dir.join("queue");
    let mut samples = Vec::new();
    for _ in 0..setup.sizes.rounds {
        if root.exists() {
            fs::remove_dir_all(&root)?;
        }
        let mut child = start_child("queue-fill", &root)?;
        let line = first_line(&mut child)?;
        child.kill()?;
        child.wait()?;
        assert_eq!(line, "filled", "cannot fill the queue");
        let start = Instant::now();
        let queue = Queue::open(&root, options())?;
        samples.push(start.elapsed().as_secs_f64());
        eprintln!("  {:.4}: {:?}", samples.last().expect("a sample was added"), queue.recovery());
    }
    let value = median(&mut samples);
    Ok(vec![Figure { name: "queue_reopen_516m", value, baseline: None }])
}

/// Measures the resident memory of a queue with 4 GiB of records, without its mappings.
pub fn resident(setup: &Setup) -> Outcome<Vec<Figure>> {
    let mut child = start_child("queue-resident", &setup.dir.join("queue"))?;
    let line = first_line(&mut child)?;
    child.wait()?;
    Ok(vec![Figure { name: "queue_resident_mib", value: line.parse()?, baseline: None }])
}

fn fill(queue: &Queue, bytes: u64) -> Outcome<()> {
    let body = body(1024);
    while queue.push(&body)?.get() < bytes {}
    Ok(())
}

/// Runs in the child process of [`reopen`]: fills a queue and waits to be killed.
pub fn fill_and_wait(root: &Path) -> Outcome<()> {
    let bytes = REOPEN_BYTES.min(Sizes::from_environment().store_bytes);
    let queue = Queue::open(root, options())?;
    fill(&queue, bytes)?;
    println!("filled");
    loop {
        thread::sleep(Duration::from_secs(1));
    }
}

/// Runs in the child process of [`resident`]: fills a queue and prints its memory usage in MiB.
pub fn fill_and_measure(root: &Path) -> Outcome<()> {
    let bytes = Sizes::from_environment().store_bytes;
    let before = resident_bytes()?;
    let options = options().capacity(5 << 30);
    let maps = options.max_maps as u64 * options.segment_size;
    let queue = Queue::open(root, options)?;
    fill(&queue, bytes)?;
    let growth = resident_bytes()?.saturating_sub(before);
    println!("{:.3}", growth.saturating_sub(maps) as f64 / f64::from(1 << 20));
    Ok(())
}

fn resident_bytes() -> Outcome<u64> {
    let text = fs::read_to_string("/proc/self/smaps_rollup")?;
    let line = text.lines().find_map(|line| line.strip_prefix("Rss:"));
    let kib = line.and_then(|rest| rest.trim().strip_suffix(" kB")).ok_or("no Rss line")?;
    Ok(kib.trim().parse::<u64>()? * 1024)
}
