//! Workers that take jobs from one cursor.

use std::time::Duration;

use spanlog::{Cursor, ErrorKind, Lease};

use super::Guarantee::{Answers, Jobs};
use super::guarantees::{Checked, ensure};
use super::model::{Ack, CURSOR, JOBS, REDRIVEN};
use super::view::LIMITS;
use super::world::World;

/// A process's handle of the cursor.
#[derive(Debug)]
pub struct Worker {
    cursor: Cursor,
    /// The jobs that it has taken and not finished.
    taken: Vec<Job>,
}

#[derive(Clone, Copy, Debug)]
struct Job {
    /// The number of its message in the model.
    number: usize,
    lease: Lease,
    attempt: u32,
}

/// Takes jobs in a random process, finishes some of them, and may flush.
pub fn work(world: &mut World) -> Checked {
    let process = world.any_process();
    if world.rng.u32(..3) == 0 {
        // Longer than the visibility time.
        world.wait(40_000);
    }
    poll(world, process)?;
    for _ in 0..world.rng.usize(..6) {
        let count = worker(world, process).taken.len();
        let Some(at) = world.rng.choice(0..count) else { break };
        let job = worker(world, process).taken.swap_remove(at);
        match world.rng.u32(..8) {
            6 => release(world, process, job)?,
            7 => pass_foreign_lease(world, process, job)?,
            0 | 1 => reject(world, process, job)?,
            2 if world.cursor_options.max_attempts.is_some() => give_up(world, process, job)?,
            _ => finish(world, process, job, Cursor::ack)?,
        }
    }
    if world.rng.bool() {
        world.note("  flush");
        worker(world, process).cursor.flush()?;
        world.model.flush_acks();
    }
    Ok(())
}

/// Takes and acknowledges jobs in the owner until none is due.
pub fn drain(world: &mut World) -> Checked {
    while poll(world, 0)? {
        while let Some(job) = worker(world, 0).taken.pop() {
            finish(world, 0, job, Cursor::ack)?;
        }
    }
    Ok(())
}

/// Takes jobs in the owner, and moves them to the dead letters if the cursor has such.
pub fn fail(world: &mut World) -> Checked {
    poll(world, 0)?;
    while world.cursor_options.max_attempts.is_some()
        && let Some(job) = worker(world, 0).taken.pop()
    {
        give_up(world, 0, job)?;
    }
    Ok(())
}

fn give_up(world: &mut World, process: usize, job: Job) -> Checked {
    world.model.messages[job.number].attempts = u32::MAX;
    finish(world, process, job, |cursor, lease| cursor.dead_letter(lease, Some("bad")))
}

/// Returns the time until the owner's next job is due. Requires: it has polled.
pub fn time_until_due(world: &mut World) -> Checked<Option<i64>> {
    let due_ms = worker(world, 0).cursor.next_due_ms()?;
    Ok(due_ms.map(|due_ms| due_ms - world.clock.now_ms()))
}

/// Closes the cursor in all processes.
pub fn close_cursors(world: &mut World) -> Checked {
    let workers: Vec<_> =
        world.processes.iter_mut().filter_map(|process| process.worker.take()).collect();
    Ok(workers.into_iter().try_for_each(|worker| worker.cursor.close())?)
}

fn worker(world: &mut World, process: usize) -> &mut Worker {
    world.processes[process].worker.as_mut().expect("the process has polled")
}

/// Marks the jobs that a poll may pass, because their records or copies are in a bad page.
fn note_unreadable_jobs(world: &mut World) {
    let Some((path, at)) = &world.conditions.bad_sector else { return };
    let base = path.file_stem().and_then(|name| name.to_str()?.parse::<u64>().ok());
    let Some(base) = base.filter(|_| !path.starts_with(&world.root)) else { return };
    let page = base + at / 4096 * 4096;
    for job in world.model.of_topic(JOBS) {
        let Some(place) = job.place(0) else { continue };
        // The model does not know where the copy of an earlier job is.
        if place.position < page + 4096 && (page < place.end || place.position < base) {
            job.may_be_passed = true;
            // Like another delivery, that ends a lease which has timed out.
            job.lease = None;
        }
    }
}

/// Marks the jobs that a poll may have passed, because their records or copies are offline.
fn note_offline_jobs(world: &mut World) {
    let end = match world.owner().losses() {
        Ok(losses) => {
            let offline = losses.iter().filter(|loss| loss.is_offline);
            offline.map(|loss| loss.positions.end.get()).max().unwrap_or(0)
        }
        Err(_) => u64::MAX,
    };
    for job in world.model.of_topic(JOBS) {
        if job.place(0).is_some_and(|place| place.position < end) {
            job.may_be_passed = true;
            job.lease = None;
        }
    }
}

fn open_cursor(world: &mut World, process: usize) -> Checked<Cursor> {
    let opened = world.processes[process].store.cursor(JOBS, CURSOR, world.cursor_options.clone());
    if opened.is_ok() {
        world.model.has_refused_cursor = false;
    } else if world.scheduler.is_frozen(&world.root) {
        world.model.has_refused_cursor = world.owner().cursors().is_ok_and(|all| all.is_empty());
    }
    Ok(opened?)
}

/// Takes jobs. Returns false if the poll had nothing to report.
fn poll(world: &mut World, process: usize) -> Checked<bool> {
    if world.processes[process].worker.is_none() {
        let cursor = open_cursor(world, process)?;
        world.processes[process].worker = Some(Worker { cursor, taken: Vec::new() });
    }
    let now_ms = world.clock.now_ms();
    let flushed = world.owner().watermarks()?.flushed.get();
    world.model.has_unsaved_jobs = world.may_be_full();
    note_unreadable_jobs(world);
    let outcome = worker(world, process).cursor.poll(LIMITS, Duration::ZERO);
    // A frozen root refuses the changes of a poll, as a full one does.
    let is_frozen = world.scheduler.is_frozen(&world.root);
    world.model.has_unsaved_jobs |= outcome.is_err() && is_frozen;
    // A poll that has only moved dead letters does not fail for that.
    let is_empty = outcome.as_ref().is_ok_and(|delivery| delivery.is_empty());
    world.model.has_unsaved_deaths = is_empty && is_frozen;
    world.update_deadlines();
    if outcome.as_ref().map_or(true, |delivery| !delivery.failures().is_empty()) {
        // A poll that fails can use up an attempt.
        for sent in world.model.of_topic(JOBS) {
            sent.attempts = sent.attempts.saturating_add(1);
            sent.lease = None;
        }
    }
    let delivery = outcome?;
    if !delivery.missed().is_empty() {
        note_offline_jobs(world);
    }
    let has_nothing = delivery.is_empty() && delivery.missed().is_empty();
    if has_nothing {
        check_no_job_is_new(world, flushed)?;
    }
    let mut redriven = Vec::new();
    for stored in &delivery {
        let record = stored.decode_verified()?;
        let number = world.model.identify(&record)?;
        let has_time = record.expires_ms().is_none_or(|expires_ms| now_ms < expires_ms);
        let is_exempt = world.model.messages[number].may_outlive_ttl;
        ensure!(Jobs, has_time || is_exempt, "job {number} is delivered after its time to live");
        world.note(format!("  process {process} takes {number}, attempt {}", stored.attempt()));
        if stored.decode()?.property(REDRIVEN).is_some() {
            redriven.push(stored.lease());
            continue;
        }
        let message = &mut world.model.messages[number];
        let is_open = message.ack < Ack::Saved || message.is_abandoned;
        ensure!(Jobs, is_open, "job {number} is delivered after its acknowledgement");
        let most = world.cursor_options.max_attempts.unwrap_or(u32::MAX);
        // In a batch, the job may never run. Only a rejection then uses up its last attempt.
        if delivery.len() == 1 || message.attempts < most - 1 {
            message.attempts = message.attempts.saturating_add(1);
        }
        message.lease = Some(stored.lease());
        ensure!(Jobs, stored.attempt() <= most, "job {number} exceeds {most} attempts");
        let job = Job { number, lease: stored.lease(), attempt: stored.attempt() };
        worker(world, process).taken.push(job);
    }
    // The model only follows the originals. It must know all of them before a call can fail.
    for lease in redriven {
        worker(world, process).cursor.ack(lease)?;
    }
    Ok(!has_nothing)
}

/// Checks that a poll without a result has not overlooked a job that is before `flushed`.
fn check_no_job_is_new(world: &mut World, flushed: u64) -> Checked {
    let start = world.owner().watermarks()?.start.get();
    for job in world.model.of_topic(JOBS) {
        let Some(place) = job.place(start) else { continue };
        let is_certain = job.allowed.len() == 1 && !job.is_abandoned && place.end <= flushed;
        let is_new = is_certain && job.attempts == 0 && job.lease.is_none() && job.ack == Ack::No;
        let is_hidden = is_new && !job.may_be_passed;
        ensure!(Answers, !is_hidden, "a poll finds nothing, although {place:?} is a new job");
    }
    Ok(())
}

fn finish(
    world: &mut World,
    process: usize,
    job: Job,
    call: fn(&Cursor, Lease) -> spanlog::Result<()>,
) -> Checked {
    world.note(format!("  finish {}", job.number));
    let ack = world.model.messages[job.number].ack;
    world.model.messages[job.number].ack = ack.max(Ack::Maybe);
    let outcome = call(&worker(world, process).cursor, job.lease);
    let has_taken_effect = check_lease(world, job, outcome, ack)?;
    world.model.messages[job.number].ack = if has_taken_effect { ack.max(Ack::Saved) } else { ack };
    Ok(())
}

fn reject(world: &mut World, process: usize, job: Job) -> Checked {
    world.note(format!("  reject {}", job.number));
    let message = &mut world.model.messages[job.number];
    message.attempts = message.attempts.max(job.attempt);
    let delay = Duration::from_secs([0, 20, 1000][world.rng.usize(..3)]);
    let outcome = worker(world, process).cursor.nack(job.lease, delay, Some("failed"));
    check_lease(world, job, outcome, world.model.messages[job.number].ack).map(drop)
}

fn release(world: &mut World, process: usize, job: Job) -> Checked {
    world.note(format!("  release {}", job.number));
    let outcome = worker(world, process).cursor.release(job.lease);
    check_lease(world, job, outcome, world.model.messages[job.number].ack).map(drop)
}

/// Acknowledges a job of another cursor with the same offset. This job stays with its worker.
fn pass_foreign_lease(world: &mut World, process: usize, job: Job) -> Checked {
    world.note(format!("  finish {} of another cursor", job.number));
    worker(world, process).taken.push(job);
    match worker(world, process).cursor.ack(Lease { cursor: !job.lease.cursor, ..job.lease }) {
        Err(error) if error.kind() == ErrorKind::Invalid => Ok(()),
        outcome => {
            ensure!(Jobs, outcome.is_err(), "the lease of another cursor was accepted");
            Ok(outcome?)
        }
    }
}

/// Checks that a call succeeded if, and only if, it named the last delivery of an unfinished job.
/// `ack` is the state before the call. Returns false if the lease was lost.
fn check_lease(world: &World, job: Job, outcome: spanlog::Result<()>, ack: Ack) -> Checked<bool> {
    let number = job.number;
    let message = &world.model.messages[number];
    // Another delivery may have finished it, or retention may have deleted it.
    let is_spent = world.cursor_options.max_attempts.is_some_and(|most| message.attempts >= most);
    let may_be_deleted = message.may_expire && !message.is_moved;
    let is_over = ack > Ack::No || is_spent || may_be_deleted || message.is_abandoned;
    if outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::LeaseLost) {
        ensure!(Jobs, is_over || message.lease != Some(job.lease), "job {number} lost its lease");
        return Ok(false);
    }
    outcome?;
    let is_stale = message.lease.is_some_and(|last| last != job.lease);
    ensure!(Jobs, is_over || !is_stale, "a stale lease of job {number} was accepted");
    Ok(true)
}
