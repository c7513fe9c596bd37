//! `spanlog queue bench`: measures the throughput of a record queue.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use indicatif::{HumanBytes, HumanCount};
use serde_json::json;
use spanlog::{Queue, QueueBatch, quantity};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::options::AllFlags;

use super::opening::QueueOptionArgs;
use crate::output::Output;

/// Default number of body bytes per record size.
const DEFAULT_BYTES: u64 = 128 << 20;

/// The arguments of `spanlog queue bench`.
#[derive(Args, Debug)]
pub struct BenchArgs {
    /// Directory in which to create the temporary queue [default: TMPDIR or /tmp]
    #[arg(long = "in", value_name = "DIR")]
    pub parent: Option<PathBuf>,
    /// Size of the records; repeat the option for several sizes [default: 128B, 1KiB and 8KiB]
    #[arg(long = "size", value_name = "SIZE", value_parser = quantity::parse_size_bytes)]
    pub sizes: Vec<u64>,
    /// Number of records of each size [default: 128 MiB of records]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    #[command(flatten)]
    pub options: QueueOptionArgs<AllFlags>,
}

/// Runs `spanlog queue bench` on a temporary queue.
pub fn run(args: &BenchArgs, output: &mut Output) -> Outcome<()> {
    let parent = args.parent.clone().unwrap_or_else(std::env::temp_dir);
    let failed = |error| Failure::file("create a temporary queue", &parent, &error);
    let dir =
        tempfile::Builder::new().prefix("spanlog-bench-").tempdir_in(&parent).map_err(failed)?;
    let outcome = measure(args, dir.path(), output);
    outcome.and(dir.close().map_err(failed))
}

fn measure(args: &BenchArgs, dir: &Path, output: &mut Output) -> Outcome<()> {
    let queue = Queue::open(dir.join("queue"), args.options.options()?)?;
    let sizes = if args.sizes.is_empty() { &[128, 1024, 8192][..] } else { &args.sizes };
    for &size in sizes {
        let records = args.count.unwrap_or(DEFAULT_BYTES / size.max(1));
        let body = vec![7; usize::try_from(size).unwrap_or(usize::MAX)];
        let start = Instant::now();
        for _ in 0..records {
            queue.push(&body)?;
        }
        print("push", size, records, start.elapsed(), output)?;
        let start = Instant::now();
        drain(&queue)?;
        print("pop", size, records, start.elapsed(), output)?;
        output.flush()?;
    }
    Ok(queue.close()?)
}

fn drain(queue: &Queue) -> Outcome<()> {
    let reader = queue.reader("bench")?;
    let mut batch = QueueBatch::new();
    while reader.pop_into(&mut batch, 1000, 1 << 20, Duration::ZERO)? > 0 {
        batch.end().map_or(Ok(()), |end| reader.ack_up_to(end))?;
    }
    Ok(())
}

fn print(
    name: &str,
    size: u64,
    records: u64,
    elapsed: Duration,
    output: &mut Output,
) -> Outcome<()> {
    let rate = (records as f64 / elapsed.as_secs_f64().max(1e-9)) as u64;
    if output.is_json() {
        return output.object(&json!({
            "name": name,
            "size_bytes": size,
            "records": records,
            "elapsed_ms": elapsed.as_secs_f64() * 1000.0,
            "records_per_s": rate,
        }));
    }
    let count = HumanCount(rate).to_string();
    let bytes = HumanBytes(rate.saturating_mul(size));
    let size = HumanBytes(size).to_string();
    output.line(format_args!("{name:<5} {size:>10} {count:>14}/s {bytes:>14}/s"))
}
