//! `spanlog queue import`: imports a SkyWalking Satellite queue.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::Queue;
use spanlog::internal::disk::OsDisk;
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::options::Creating;

use super::opening::{QueueArgs, close_after};
use super::satellite::SatelliteQueue;
use crate::interrupt::Interrupt;
use crate::output::{Output, counted};

/// Number of records per push.
const BATCH_RECORDS: usize = 64;

/// The arguments of `spanlog queue import`.
#[derive(Args, Debug)]
pub struct ImportArgs {
    /// Satellite queue directory, with `meta.dat` and `N_segment.dat`. Satellite must not be
    /// running
    pub directory: PathBuf,
    #[command(flatten)]
    pub queue: QueueArgs<Creating>,
}

/// Runs `spanlog queue import`. Records pushed before a failure stay in the queue.
pub fn run(args: &ImportArgs, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let mut source =
        SatelliteQueue::open(Arc::new(OsDisk::for_store(&args.directory)?), &args.directory)?;
    let queue = args.queue.open()?;
    let outcome = import(&mut source, &queue, &interrupt).and_then(|(records, bytes)| {
        let imported = source.taken_beyond_watermark_bytes();
        let skipped = source.left_beyond_watermark_bytes();
        if output.is_json() {
            return output.object(&json!({
                "imported": records,
                "body_bytes": bytes,
                "taken_beyond_watermark_bytes": imported,
                "left_beyond_watermark_bytes": skipped,
            }));
        }
        let bytes = HumanBytes(bytes);
        output.line(format_args!("imported {}, {bytes} of body", counted(records, "record")))?;
        output.line(format_args!(
            "after the watermark: imported {imported} bytes, skipped {skipped} invalid bytes"
        ))
    });
    close_after(&queue, outcome)
}

fn import(
    source: &mut SatelliteQueue,
    queue: &Queue,
    interrupt: &Interrupt,
) -> Outcome<(u64, u64)> {
    let mut records = 0;
    let mut bytes = 0;
    let mut batch = Vec::with_capacity(BATCH_RECORDS);
    loop {
        let record = source.next_record()?;
        let is_end = record.is_none();
        batch.extend(record);
        if batch.len() == BATCH_RECORDS || is_end {
            queue.push_many(&batch).map_err(|error| {
                Failure::from(error).during(format!("after {}", counted(records, "record")))
            })?;
            records += batch.len() as u64;
            bytes += batch.iter().map(|body| body.len() as u64).sum::<u64>();
            batch.clear();
        }
        if is_end {
            queue.flush()?;
            return Ok((records, bytes));
        }
        if interrupt.is_set() {
            return Err(Failure::interrupted(format!(
                "stopped after importing {}",
                counted(records, "record")
            )));
        }
    }
}
