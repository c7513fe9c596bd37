//! `spanlog queue pop` and `spanlog queue peek`: print records.

use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use serde_json::{Value, json};
use spanlog::{Error, ErrorKind, Queue, QueueBatch, QueueReader, QueueRecord, quantity};
use spanlog_args::failure::Outcome;

use super::opening::{QueueArgs, close_after};
use crate::interrupt::Interrupt;
use crate::output::Output;

/// Maximum number of records per batch. A batch is popped, printed and acknowledged together.
const BATCH_RECORDS: usize = 1000;

/// Maximum number of bytes per batch. Limits the number of mapped segments.
const BATCH_BYTES: u64 = 1 << 20;

/// How often to make acknowledgements durable.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check for signals while waiting for records.
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The arguments of `spanlog queue pop` and `spanlog queue peek`.
#[derive(Args, Debug)]
pub struct PopArgs {
    /// Maximum number of records [default: all for pop, 1 for peek]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Name of the reader. Each reader gets all records; space is reused once all readers have
    /// acknowledged them
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub reader: String,
    /// How long to wait for the next record if the queue is empty [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = quantity::parse_duration)]
    pub wait: Option<Duration>,
    /// Skip corrupt records with a warning instead of failing
    #[arg(long)]
    pub skip_damaged: bool,
    /// Skip the records of missing or dead disks with a warning instead of failing. pop gives them
    /// up for good: they do not return with their disk
    #[arg(long)]
    pub skip_offline: bool,
    #[command(flatten)]
    pub queue: QueueArgs,
}

/// Runs `spanlog queue pop`, or `peek`, which acknowledges nothing.
pub fn run(args: &PopArgs, is_peek: bool, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let queue = if is_peek && args.wait.is_none() {
        args.queue.open_read_only()?
    } else {
        args.queue.open_existing()?
    };
    let outcome = pop_all(args, is_peek, &queue, &interrupt, output);
    close_after(&queue, outcome)
}

fn pop_all(
    args: &PopArgs,
    is_peek: bool,
    queue: &Queue,
    interrupt: &Interrupt,
    output: &mut Output,
) -> Outcome<()> {
    let readers = queue.stat()?.readers;
    let is_new = readers.iter().all(|reader| reader.name != args.reader);
    if is_new && is_peek && args.wait.is_some() {
        // A new reader that never acknowledges would keep all records for good.
        let text = format!("peek with --wait needs an existing reader: {}", args.reader);
        return Err(Error::new(ErrorKind::Invalid, text).at(&args.queue.root).into());
    }
    let reader = queue.reader(&args.reader)?;
    if is_new && !is_peek && !readers.is_empty() {
        log::warn!(
            "created a new reader {}: the queue keeps all records for it until \
             `spanlog queue remove-reader`",
            args.reader
        );
    }
    let mut left = args.count.unwrap_or(if is_peek { 1 } else { u64::MAX });
    let mut batch = QueueBatch::new();
    let mut flushed = Instant::now();
    while left > 0 && !interrupt.is_set() {
        let max = usize::try_from(left).unwrap_or(usize::MAX).min(BATCH_RECORDS);
        if !pop_batch(args, is_peek, &reader, interrupt, &mut batch, max)? {
            break;
        }
        (0..batch.len())
            .filter_map(|at| batch.get(at))
            .try_for_each(|record| print(&record, output))?;
        // Acknowledge only records that were written to the output.
        output.flush()?;
        left -= batch.len() as u64;
        if let Some(end) = batch.end().filter(|_| !is_peek) {
            reader.ack_up_to(end)?;
            if flushed.elapsed() >= FLUSH_INTERVAL {
                queue.flush()?;
                flushed = Instant::now();
            }
        }
    }
    Ok(())
}

/// Pops the next batch, waiting up to the time given with `--wait`. Returns false if there is none.
fn pop_batch(
    args: &PopArgs,
    is_peek: bool,
    reader: &QueueReader,
    interrupt: &Interrupt,
    batch: &mut QueueBatch,
    max: usize,
) -> Outcome<bool> {
    let start = Instant::now();
    let timeout = args.wait.unwrap_or_default();
    loop {
        let left = timeout.saturating_sub(start.elapsed());
        match retry_after_drop(|| {
            reader.pop_into(batch, max, BATCH_BYTES, left.min(SIGNAL_CHECK_INTERVAL))
        }) {
            Ok(1..) => return Ok(true),
            Ok(0) => {}
            Err(error)
                if args.skip_damaged && error.kind() == ErrorKind::Corrupt
                    || args.skip_offline && error.kind() == ErrorKind::Offline =>
            {
                if let Some(range) = reader.skip_damaged()? {
                    let kind = error.kind();
                    log::warn!("skipped {kind} bytes {}..{}: {error}", range.start, range.end);
                    // No record may follow whose acknowledgement would free their space.
                    if !is_peek {
                        reader.ack_up_to(range.end)?;
                    }
                }
                continue;
            }
            Err(error) => return Err(error.into()),
        }
        if left.is_zero() || interrupt.is_set() {
            return Ok(false);
        }
    }
}

/// Calls `read` and prints a warning if records were dropped because the queue was full. The second
/// call then returns the following records.
fn retry_after_drop<T>(mut read: impl FnMut() -> spanlog::Result<T>) -> spanlog::Result<T> {
    read().or_else(|error| match error.kind() {
        ErrorKind::Gone => {
            log::warn!("{error}");
            read()
        }
        _ => Err(error),
    })
}

fn print(record: &QueueRecord, output: &mut Output) -> Outcome<()> {
    if output.is_json() {
        return output.object(&record_object(record));
    }
    output.bytes(&record.body)?;
    output.bytes(b"\n")
}

/// Returns a record in JSON: as text if it is valid UTF-8, otherwise in base64.
fn record_object(record: &QueueRecord) -> Value {
    let (text, base64) = crate::message::text_or_base64(&record.body);
    json!({
        "number": record.number,
        "position": record.position.get(),
        "end": record.end.get(),
        "body": text,
        "body_base64": base64,
    })
}
