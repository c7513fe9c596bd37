//! Jobs in a shared store. They are put and taken singly or in batches, and acknowledged singly.

use std::path::Path;
use std::time::Duration;

use spanlog::{CursorOptions, Message, Options, ReadLimits, Store};

use crate::child::start_child;
use crate::harness::{Figure, Outcome, Setup, median, per_second};
use crate::sizes::Sizes;

pub const NAMES: [&str; 3] =
    ["shared_job_alone", "shared_job_8_processes", "shared_job_batches_of_16"];

const PROCESSES: u64 = 8;
const ROUNDS: usize = 5;

/// Returns the number of jobs in one sample.
fn count() -> u64 {
    Sizes::from_environment().small.div_ceil(8).next_multiple_of(16 * PROCESSES)
}

fn work(store: &Store, count: u64, batch: usize) -> Outcome<()> {
    let cursor = store.cursor("workers", "jobs", CursorOptions::default())?;
    let jobs = vec![Message::new("jobs", 0, &[7; 128]); batch];
    let limits = ReadLimits { max_messages: batch, ..ReadLimits::default() };
    for _ in 0..count / batch as u64 {
        store.append_batch(&jobs)?;
        for job in cursor.poll(limits, Duration::MAX)?.iter() {
            job.decode_verified()?;
            cursor.ack(job.lease())?;
        }
    }
    Ok(())
}

/// Does the work of one client.
pub fn child(root: &Path, batch: usize) -> Outcome<()> {
    work(&Store::open(root, Options::new().shared(true))?, count() / PROCESSES, batch)
}

/// Does the work in the owner and in seven clients.
fn work_together(owner: &Store, batch: usize) -> Outcome<()> {
    let children = (1..PROCESSES).map(|_| start_child(&format!("shared-{batch}"), owner.root()));
    let children = children.collect::<Outcome<Vec<_>>>()?;
    work(owner, count() / PROCESSES, batch)?;
    for mut child in children {
        child.wait()?.success().then_some(()).ok_or("a client has failed")?;
    }
    Ok(())
}

/// Jobs per second of one process and of eight. The baseline is one process without sharing.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let plain = Store::open(setup.dir.join("plain"), Options::new())?;
    let shared = Store::open(setup.dir.join("shared"), Options::new().shared(true))?;
    let mut rates = [const { Vec::new() }; 4];
    for _ in 0..ROUNDS {
        rates[0].push(per_second(count(), || work(&plain, count(), 1))?);
        rates[1].push(per_second(count(), || work(&shared, count(), 1))?);
        rates[2].push(per_second(count(), || work_together(&shared, 1))?);
        rates[3].push(per_second(count(), || work_together(&shared, 16))?);
    }
    let [baseline, values @ ..] = rates.map(|mut rates| median(&mut rates));
    let figure = |(name, value)| Figure { name, value, baseline: Some(baseline) };
    Ok(NAMES.into_iter().zip(values).map(figure).collect())
}
