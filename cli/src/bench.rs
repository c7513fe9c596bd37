//! `spanlog bench`: measures the throughput of appending and reading.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anstyle::Style;
use clap::{Args, value_parser};
use indicatif::{HumanBytes, HumanCount, ProgressBar};
use serde_json::json;
use spanlog::read::ReadStatus;
use spanlog::{Message, QueueOffset, ReadLimits, Result, Store, quantity};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::options::AllFlags;
use spanlog_args::store::StoreArgs;

use crate::interrupt::Interrupt;
use crate::opening::Open;
use crate::output::Output;
use crate::progress::{self, Unit};

const AFTER_HELP: &str = "\
Examples:
  spanlog bench
  spanlog bench --size 128 --size 64KiB --batch 16 --threads 2
  spanlog bench --in /mnt/slow --durable --count 5000 --json

By default the benchmark uses a temporary store. With --root or --conf it appends to that store,
where the messages remain in the topic `spanlog_bench`. It ignores SPANLOG_ROOT.

In JSON each result is one object on a line: name (append, read_slices, read_verified), size_bytes,
batch, threads, durable, messages, elapsed_ms, messages_per_s, body_bytes_per_s.";

const TOPIC: &str = "spanlog_bench";

/// Default number of body bytes per message size.
const DEFAULT_BYTES: u64 = 128 << 20;

/// Default number of durable batches per thread. Each batch waits for a flush.
const DEFAULT_DURABLE: u64 = 2000;

/// The arguments of `spanlog bench`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, mut_arg("paths", |paths| paths.requires("root")))]
pub struct BenchArgs {
    /// Directory in which to create the temporary store [default: TMPDIR or /tmp]
    #[arg(long = "in", value_name = "DIR", conflicts_with_all = ["root", "conf"])]
    pub parent: Option<std::path::PathBuf>,
    /// Size of the message bodies; repeat the option for several sizes [default: 128B and 1KiB]
    #[arg(long = "size", value_name = "SIZE", value_parser = quantity::parse_size_bytes)]
    pub sizes: Vec<u64>,
    /// Number of messages of each size [default: 128 MiB of bodies; with --durable 2000 batches per
    /// thread]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Number of messages per batch
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = value_parser!(u32).range(1..=100_000))]
    pub batch: u32,
    /// Number of appending threads, each with its own queue
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = value_parser!(u32).range(1..=256))]
    pub threads: u32,
    /// Flush each batch to disk before continuing
    #[arg(long)]
    pub durable: bool,
    #[command(flatten)]
    pub store: StoreArgs<AllFlags>,
}

/// Runs `spanlog bench`.
pub fn run(args: &BenchArgs, output: &mut Output) -> Outcome<()> {
    if args.store.is_named() {
        let store = args.store.target()?.open_or_create(output)?;
        return measure(args, &store, output);
    }
    let parent = args.parent.clone().unwrap_or_else(std::env::temp_dir);
    let failed = |error| Failure::file("create a temporary store", &parent, &error);
    let dir =
        tempfile::Builder::new().prefix("spanlog-bench-").tempdir_in(&parent).map_err(failed)?;
    let store = open_temporary(args, dir.path(), output)?;
    let outcome = measure(args, &store, output);
    drop(store);
    outcome.and(dir.close().map_err(failed))
}

/// Opens the temporary store. Its segments are small enough for small disks.
fn open_temporary(args: &BenchArgs, dir: &Path, output: &Output) -> Outcome<Store> {
    let mut target = args.store.target_at(&dir.join("store"))?;
    if !args.store.options.has("segment_size") {
        target.options.segment_size = 256 << 20;
    }
    target.open(output)
}

fn measure(args: &BenchArgs, store: &Store, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let sizes = if args.sizes.is_empty() { &[128, 1024][..] } else { &args.sizes };
    for &size in sizes {
        let starts = end_offsets(args, store)?;
        append_all(args, store, size, &interrupt, output)?.print(output)?;
        store.wait_indexed()?;
        for verified in [false, true] {
            read_all(args, store, size, verified, &starts)?.print(output)?;
        }
        output.flush()?;
        if interrupt.is_set() {
            return Err(Failure::interrupted("stopped"));
        }
    }
    Ok(store.close()?)
}

impl BenchArgs {
    /// Returns the number of messages per thread.
    fn share(&self, size: u64) -> u64 {
        let threads = u64::from(self.threads);
        let all = match (self.count, self.durable) {
            (Some(count), _) => count,
            (None, true) => DEFAULT_DURABLE * threads * u64::from(self.batch),
            (None, false) => DEFAULT_BYTES / size.max(32),
        };
        all.div_ceil(threads)
    }
}

/// Returns the end offsets of the queues.
fn end_offsets(args: &BenchArgs, store: &Store) -> Outcome<Vec<QueueOffset>> {
    store.wait_indexed()?;
    let end =
        |queue| Ok(store.bounds(TOPIC, queue)?.map_or(QueueOffset::ZERO, |bounds| bounds.max));
    (0..args.threads).map(end).collect()
}

fn append_all<'a>(
    args: &'a BenchArgs,
    store: &Store,
    size: u64,
    interrupt: &Interrupt,
    output: &Output,
) -> Outcome<Figure<'a>> {
    let share = args.share(size);
    let total = share * u64::from(args.threads);
    let bar = progress::bar(output.shows_progress(), Unit::Count, Some(total), "appending");
    let failed = AtomicBool::new(false);
    let stop = || interrupt.is_set() || failed.load(Ordering::Acquire);
    let work = |queue| {
        let outcome = append_share(args, store, size, queue, &stop, &bar);
        failed.fetch_or(outcome.is_err(), Ordering::AcqRel);
        outcome
    };
    let began = Instant::now();
    let outcomes: Vec<Result<u64>> = thread::scope(|scope| {
        let work = &work;
        let queues = 0..args.threads;
        let threads: Vec<_> = queues.map(|queue| scope.spawn(move || work(queue))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("benchmark threads do not panic"))
            .collect()
    });
    let elapsed = began.elapsed();
    bar.finish_and_clear();
    let messages = outcomes.into_iter().sum::<Result<u64>>()?;
    Ok(Figure::new("append", args, size, messages, elapsed))
}

/// Appends the messages of one thread. Returns their number.
fn append_share(
    args: &BenchArgs,
    store: &Store,
    size: u64,
    queue: u32,
    stop: &dyn Fn() -> bool,
    bar: &ProgressBar,
) -> Result<u64> {
    let body = vec![b'x'; usize::try_from(size).expect("the body fits into memory")];
    let share = args.share(size);
    let batch = vec![Message::new(TOPIC, queue, &body); args.batch as usize];
    let mut done = 0;
    let mut shown = 0;
    while done < share && !stop() {
        let left = usize::try_from(share - done).unwrap_or(usize::MAX);
        let messages = &batch[..batch.len().min(left)];
        if args.durable {
            store.append_many_durable(messages)?;
        } else {
            store.append_many(messages)?;
        };
        done += messages.len() as u64;
        // The threads share the progress bar. Updating it for each message would distort the
        // result.
        if done - shown >= 1024 {
            bar.inc(done - shown);
            shown = done;
        }
    }
    Ok(done)
}

fn read_all<'a>(
    args: &'a BenchArgs,
    store: &Store,
    size: u64,
    verified: bool,
    starts: &[QueueOffset],
) -> Outcome<Figure<'a>> {
    let began = Instant::now();
    let mut messages = 0;
    let mut bytes = 0;
    for (queue, &from) in (0..args.threads).zip(starts) {
        let (count, sum) = read_queue(store, queue, from, verified)?;
        messages += count;
        bytes += sum;
    }
    let elapsed = began.elapsed();
    assert!(bytes >= messages * size, "fewer bytes read than appended");
    let name = if verified { "read_verified" } else { "read_slices" };
    Ok(Figure::new(name, args, size, messages, elapsed))
}

/// Reads a queue from offset `from`. Returns the number of messages and of record bytes.
fn read_queue(
    store: &Store,
    queue: u32,
    mut from: QueueOffset,
    verified: bool,
) -> Result<(u64, u64)> {
    let mut messages = 0;
    let mut bytes = 0;
    loop {
        let batch = store.read(TOPIC, queue, from, ReadLimits::new())?;
        if batch.status() != ReadStatus::Found {
            return Ok((messages, bytes));
        }
        for stored in &batch {
            bytes += if verified {
                u64::from(stored.decode_verified()?.size())
            } else {
                stored.bytes().len() as u64
            };
            messages += 1;
        }
        from = batch.next();
    }
}

/// The number of messages processed in a period of time.
#[derive(Debug)]
struct Figure<'a> {
    name: &'static str,
    args: &'a BenchArgs,
    size_bytes: u64,
    messages: u64,
    elapsed: Duration,
}

impl<'a> Figure<'a> {
    /// Creates a result.
    fn new(
        name: &'static str,
        args: &'a BenchArgs,
        size_bytes: u64,
        messages: u64,
        elapsed: Duration,
    ) -> Self {
        Self { name, args, size_bytes, messages, elapsed }
    }

    fn per_second(&self, count: u64) -> u64 {
        (count as f64 / self.elapsed.as_secs_f64().max(1e-9)) as u64
    }

    /// Prints the throughput.
    fn print(&self, output: &mut Output) -> Outcome<()> {
        let args = self.args;
        let messages = self.messages;
        let rate = self.per_second(messages);
        let byte_rate = self.per_second(messages * self.size_bytes);
        if output.is_json() {
            return output.object(&json!({
                "name": self.name,
                "size_bytes": self.size_bytes,
                "batch": args.batch,
                "threads": args.threads,
                "durable": args.durable,
                "messages": messages,
                "elapsed_ms": self.elapsed.as_secs_f64() * 1000.0,
                "messages_per_s": rate,
                "body_bytes_per_s": byte_rate,
            }));
        }
        let size = HumanBytes(self.size_bytes).to_string();
        let rate = output
            .paint(Style::new().bold(), format_args!("{:>12}/s", HumanCount(rate).to_string()));
        let name = self.name;
        let bytes = HumanBytes(byte_rate).to_string();
        let settings = self.settings();
        output.styled_line(format_args!("{name:<14} {size:>10} {rate} {bytes:>12}/s{settings}"))
    }

    fn settings(&self) -> String {
        let args = self.args;
        if self.name != "append" {
            return String::new();
        }
        let mut settings = String::new();
        if args.batch > 1 {
            settings += &format!("  batches of {}", args.batch);
        }
        if args.threads > 1 {
            settings += &format!("  {} threads", args.threads);
        }
        settings + if args.durable { "  durable" } else { "" }
    }
}
