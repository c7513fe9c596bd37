//! Jobs in a shared store. Each one is put, taken and acknowledged with a call of its own.

use std::path::Path;
use std::time::Duration;

use spanlog::{CursorOptions, Message, Options, ReadLimits, Store};

use crate::harness::{Figure, Outcome, Setup, median, per_second};
use crate::load::Sizes;
use crate::reopen::start_child;

const PROCESSES: u64 = 8;
const ROUNDS: usize = 5;

/// Returns the number of jobs in one sample.
fn count() -> u64 {
    Sizes::from_environment().small / 4 / PROCESSES * PROCESSES
}

fn work(store: &Store, count: u64) -> Outcome<()> {
    let cursor = store.cursor("workers", "jobs", CursorOptions::default())?;
    let one = ReadLimits { max_messages: 1, ..ReadLimits::default() };
    for _ in 0..count {
        store.append(&Message::new("jobs", 0, &[7; 128]))?;
        for job in cursor.poll(one, Duration::MAX)?.iter() {
            job.decode_verified()?;
            cursor.ack(job.queue(), job.queue_offset())?;
        }
    }
    Ok(())
}

/// Does the work of one client.
pub fn child(root: &Path) -> Outcome<()> {
    work(&Store::open(root, Options::new().shared(true))?, count() / PROCESSES)
}

/// Does the work in the owner and in seven clients.
fn work_together(owner: &Store) -> Outcome<()> {
    let children = (1..PROCESSES).map(|_| start_child("shared-jobs", owner.root()));
    let children = children.collect::<Outcome<Vec<_>>>()?;
    work(owner, count() / PROCESSES)?;
    for mut child in children {
        child.wait()?.success().then_some(()).ok_or("a client has failed")?;
    }
    Ok(())
}

/// Jobs per second of one process and of eight. The baseline is a store that is not shared.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let plain = Store::open(setup.dir.join("plain"), Options::new())?;
    let shared = Store::open(setup.dir.join("shared"), Options::new().shared(true))?;
    let mut rates = [const { Vec::new() }; 3];
    for _ in 0..ROUNDS {
        rates[0].push(per_second(count(), || work(&plain, count()))?);
        rates[1].push(per_second(count(), || work(&shared, count()))?);
        rates[2].push(per_second(count(), || work_together(&shared))?);
    }
    let [baseline, alone, together] = rates.map(|mut rates| median(&mut rates));
    let figure = |name, value| Figure { name, value, baseline: Some(baseline) };
    Ok(vec![figure("shared_job_alone", alone), figure("shared_job_8_processes", together)])
}
