//! Jobs and dead letters that outlive their segments, because cleaning has moved them.

use std::collections::BTreeSet;
use std::sync::Arc;

use spanlog::jobs::JobState;
use spanlog::report::{CursorReport, JobReport};
use spanlog::{ReadLimits, Store};

use super::Guarantee::{Jobs, Space};
use super::guarantees::{Checked, ensure};
use super::model::{Ack, CURSOR, JOBS, Sent, State};
use super::world::World;

/// More than the bytes that a record and its copy add to a body.
const OVERHEAD_BYTES: u64 = 1024;

/// Returns the number of a job's message in the model.
pub fn number(job: &JobReport) -> usize {
    job.text[..6].parse().expect("a body starts with its number")
}

/// Opens the files. A reader with the option `shared` would ask the owner for the jobs.
fn open_reader(world: &World) -> Checked<Store> {
    let options = world.options.clone().read_only(true).shared(false).max_maps(1024);
    // After a takeover, a real thread of the former client reclaims its jobs. A job that changed
    // its state between two listings would be in neither, so the reader gets a copy of the disks.
    let disk = world.healthy_disk();
    disk.switch_to(Arc::new(world.mem.kill()));
    Ok(world.open_on(&disk, options)?)
}

/// Returns the jobs that are in a queue, or were moved out of it.
fn unfinished(store: &Store) -> Checked<Vec<JobReport>> {
    let mut jobs = Vec::new();
    for state in [JobState::Ready, JobState::Running, JobState::Delayed] {
        jobs.extend(store.jobs(JOBS, CURSOR, state, usize::MAX)?);
    }
    jobs.retain(|job| job.queue_offset.is_some());
    Ok(jobs)
}

/// Returns true if `job` is the message itself, not a dead letter that was sent back.
pub fn is_original(message: &Sent, job: &JobReport) -> bool {
    message.place(0).is_some_and(|place| Some(place.offset) == job.queue_offset.map(|at| at.get()))
}

/// Returns true if nothing can have finished a job.
fn is_open(world: &World, job: &Sent) -> bool {
    let most = world.cursor_options.max_attempts.unwrap_or(u32::MAX);
    job.ack == Ack::No && !job.is_abandoned && !job.may_be_passed && job.attempts < most
}

/// Checks that the saved cursor has each moved job once, until it is finished. Returns the number
/// of its jobs of which only copies are left.
pub fn check_moved(world: &mut World, cursor: &CursorReport) -> Checked<u64> {
    let has_gap = cursor.queues.iter().any(|queue| queue.acknowledged < queue.bounds.min);
    // `acknowledged` passes a job that is damaged.
    let has_passed = world.model.messages.iter().any(|sent| sent.is_moved && sent.may_be_passed);
    let mut moved = Vec::new();
    if has_gap || has_passed || world.model.is_copy || world.model.has_lost_records {
        let reader = open_reader(world)?;
        for job in unfinished(&reader)? {
            let offset = job.queue_offset.expect("these jobs were in a queue");
            let original =
                reader.read(JOBS, job.queue, offset, ReadLimits::new().max_messages(1))?;
            if original.get(0).is_none_or(|stored| stored.queue_offset() != offset) {
                moved.push(job);
            }
        }
    }
    let mut found = BTreeSet::new();
    for job in &moved {
        let number = number(job);
        let message = &mut world.model.messages[number];
        if is_original(message, job) {
            let is_due = message.ack < Ack::Saved || message.is_abandoned;
            ensure!(Jobs, is_due, "the moved job {number} is back after its acknowledgement");
            ensure!(Jobs, found.insert(number), "the moved job {number} exists twice");
            message.is_moved = true;
        }
    }
    for (number, message) in world.model.messages.iter().enumerate() {
        let is_needed = message.is_moved && is_open(world, message);
        let exists = found.contains(&number) || message.place(world.model.start).is_some();
        ensure!(Jobs, exists || !is_needed, "the moved job {number} was lost");
    }
    Ok(moved.len() as u64)
}

/// Returns true if the `cursors` of a reader show one that keeps all unfinished jobs.
pub fn holds_all_jobs(world: &World, cursors: &[CursorReport]) -> bool {
    let is_holding = |cursor: &CursorReport| cursor.name == CURSOR && cursor.hold_bytes.is_none();
    cursors.iter().any(is_holding) && !world.model.has_refused_cursor
}

/// What a cursor with a hold has saved.
#[derive(Default)]
struct Held {
    jobs: Vec<JobReport>,
    letters: Vec<JobReport>,
}

impl Held {
    fn of(world: &World) -> Checked<Self> {
        let reader = open_reader(world)?;
        if !holds_all_jobs(world, &reader.cursors()?) {
            return Ok(Self::default());
        }
        let letters = reader.jobs(JOBS, CURSOR, JobState::Dead, usize::MAX)?;
        Ok(Self { jobs: unfinished(&reader)?, letters })
    }
}

/// Runs an operation that may delete segments, and checks that it changes no unfinished job, and
/// deletes no dead letter before its retention ends.
pub fn keeping_jobs(world: &mut World, operation: fn(&mut World) -> Checked) -> Checked {
    let before = Jobs.require("list the jobs", Held::of(world))?;
    let was_unsaved = world.model.has_unsaved_jobs;
    let had_unsaved_deaths = world.model.has_unsaved_deaths;
    let outcome = operation(world);
    if before.jobs.is_empty() && before.letters.is_empty() {
        return outcome;
    }
    world.check_guarantees()?;
    let after = Jobs.require("list the jobs", Held::of(world))?;
    // After a failure, the owner may have changes that it has only now been able to save.
    let is_saved = !world.may_be_full() && !was_unsaved;
    for job in &before.jobs {
        let message = &world.model.messages[number(job)];
        let found = after.jobs.iter().find(|other| is_same(job, other));
        let mut letters = before.letters.iter().chain(&after.letters);
        let has_letter = letters.any(|letter| number(letter) == number(job));
        // A cursor without dead letters drops a job after its time to live.
        let has_died = had_unsaved_deaths && (has_letter || message.was_late);
        let is_needed =
            is_saved && !has_died || is_original(message, job) && is_open(world, message);
        ensure!(Jobs, found.is_some() || !is_needed, "the job is deleted: {job:?}");
        let has_attempts = found.is_none_or(|found| found.attempts == job.attempts);
        ensure!(Jobs, has_attempts || !is_saved, "{job:?} has become {found:?}");
    }
    let retention_ms = i64::try_from(world.options.retention.as_millis()).unwrap_or(i64::MAX);
    for letter in &before.letters {
        // The letter is younger than its job.
        let job = &world.model.messages[number(letter)];
        let age_ms = world.clock.now_ms() - world.skew_ms - job.stored_ms + world.drift_ms;
        let is_needed =
            is_saved && matches!(job.state(), State::Stored(_)) && age_ms < retention_ms;
        // A dead job that stands for its letter may have got one.
        let is_unwritten =
            job.place(0).is_some_and(|place| place.position == letter.position.get());
        let exists = after
            .letters
            .iter()
            .any(|other| is_same(letter, other) || is_unwritten && number(other) == number(letter));
        ensure!(Jobs, exists || !is_needed, "the dead letter is deleted: {letter:?}");
    }
    outcome
}

/// Compares what identifies a job. Its position is the first one, which a backup may change.
fn is_same(one: &JobReport, other: &JobReport) -> bool {
    (one.queue, one.queue_offset, one.position) == (other.queue, other.queue_offset, other.position)
        && (&one.id, &one.keys, one.store_ms) == (&other.id, &other.keys, other.store_ms)
}

/// Checks that a store that refuses appends is not full because of a few jobs.
pub fn check_few_jobs_keep_nothing(world: &World) -> Checked {
    let plan = world.owner().plan_clean(false)?;
    let is_held = plan.obstacle().is_some_and(|reason| reason.name() == "kept_for_cursor");
    // A lost job cannot be moved, and parked messages may leave nothing to gain.
    let has_parked = world.model.messages.iter().any(|sent| sent.state() == State::Parked);
    if !is_held || has_parked || world.may_fail() || world.model.has_lost_records {
        return Ok(());
    }
    // Nor is one that was passed, until the next poll finds it readable.
    if world.model.messages.iter().any(|sent| sent.may_be_passed && sent.ack < Ack::Saved) {
        return Ok(());
    }
    let held = Held::of(world)?;
    let mut bytes = 0;
    for job in held.jobs.iter().chain(&held.letters) {
        bytes += world.model.messages[number(job)].body.len() as u64 + OVERHEAD_BYTES;
    }
    let are_few = bytes <= world.options.segment_size / 2;
    ensure!(Space, !are_few, "{bytes} bytes of jobs keep the store full: {plan:?}");
    Ok(())
}
