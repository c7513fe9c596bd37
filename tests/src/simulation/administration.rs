//! An operator who counts, lists and purges jobs, and sends dead letters back.

use spanlog::jobs::JobState;
use spanlog::report::JobReport;

use super::Guarantee::Jobs;
use super::guarantees::{Checked, ensure};
use super::jobs;
use super::model::{Ack, CURSOR, JOBS, State};
use super::moved::{is_original, number};
use super::world::World;

/// The jobs in each state.
struct Listing {
    jobs: [Vec<JobReport>; 4],
    /// When the listing began. Jobs change their states with time, which passes while a disk hangs.
    time_ms: i64,
}

impl Listing {
    /// Lists the jobs in a random process, and compares them with the counts.
    fn of(world: &mut World) -> Checked<Self> {
        let is_exact = is_exact(world);
        let time_ms = world.clock.now_ms();
        let store = world.any_store().clone();
        let counts = store.job_counts(JOBS, CURSOR)?;
        let mut listing = Self { jobs: Default::default(), time_ms };
        for state in JobState::ALL {
            let jobs = store.jobs(JOBS, CURSOR, state, usize::MAX)?;
            let agrees = counts.of(state) == jobs.len() as u64;
            ensure!(Jobs, agrees || !is_exact, "{counts:?}, but {} are {state}", jobs.len());
            listing.jobs[state as usize] = jobs;
        }
        Ok(listing)
    }

    /// Returns true if a job has become due since the listing began.
    fn is_outdated(&self, now_ms: i64) -> bool {
        let mut times = self.jobs.iter().flatten().filter_map(|job| job.due_ms);
        times.any(|due_ms| self.time_ms < due_ms && due_ms <= now_ms)
    }

    /// Returns the numbers of the messages in a state.
    fn numbers(&self, state: JobState) -> Vec<usize> {
        self.jobs[state as usize].iter().map(number).collect()
    }
}

/// Returns true if all jobs can be read, and none is deleted to make room for a record.
fn is_exact(world: &World) -> bool {
    !world.may_fail() && !world.may_be_full() && !world.model.has_lost_records
}

/// Purges the jobs in a random state, or sends dead letters back.
pub fn administer(world: &mut World) -> Checked {
    if world.rng.bool() {
        jobs::work(world)?;
    } else {
        jobs::fail(world)?;
    }
    let before = Listing::of(world)?;
    match world.rng.u32(..6) {
        0 => purge(world, &before, JobState::Ready),
        1 => purge(world, &before, JobState::Delayed),
        2 => purge(world, &before, JobState::Dead),
        _ => redrive(world, &before),
    }
}

fn purge(world: &mut World, before: &Listing, purged: JobState) -> Checked {
    let jobs = &before.jobs[purged as usize];
    world.note(format!("  purge {purged}: {:?}", before.numbers(purged)));
    if !is_exact(world) && purged != JobState::Dead {
        // The listing may lack some.
        allow_any_purge(world);
    }
    if purged == JobState::Dead {
        // This finishes the jobs that stand for their letters, even if the call then fails.
        for job in jobs {
            let message = &mut world.model.messages[number(job)];
            if message.place(0).is_some_and(|place| place.position == job.position.get()) {
                message.ack = message.ack.max(Ack::Maybe);
            }
        }
    }
    let count = world.any_store().purge(JOBS, CURSOR, purged)?;
    if !is_exact(world) {
        return Ok(());
    }
    if purged != JobState::Dead && before.is_outdated(world.clock.now_ms()) {
        allow_any_purge(world);
        return Ok(());
    }
    ensure!(Jobs, count == jobs.len() as u64, "purged {count} of {} jobs", jobs.len());
    for job in jobs {
        let message = &mut world.model.messages[number(job)];
        let is_itself = if purged == JobState::Dead {
            message.place(0).is_some_and(|place| place.position == job.position.get())
        } else {
            // A moved job keeps its first position, although a backup gives its original another.
            is_original(message, job)
        };
        if purged == JobState::Delayed && job.queue_offset.is_none() {
            message.allowed = vec![State::Absent];
        } else if is_itself {
            message.ack = Ack::Flushed;
        }
    }
    let after = Listing::of(world)?;
    let is_same_time = after.time_ms == before.time_ms;
    for state in JobState::ALL.into_iter().filter(|&state| is_same_time || state == JobState::Dead)
    {
        let expected = if state == purged { Vec::new() } else { before.numbers(state) };
        let found = after.numbers(state);
        ensure!(Jobs, found == expected, "{found:?} are {state}, expected {expected:?}");
    }
    Ok(())
}

fn allow_any_purge(world: &mut World) {
    for job in world.model.of_topic(JOBS) {
        job.ack = job.ack.max(Ack::Maybe);
        if job.allowed.contains(&State::Parked) {
            job.allow(State::Absent);
        }
    }
}

fn redrive(world: &mut World, before: &Listing) -> Checked {
    let max = world.rng.bool().then(|| world.rng.u32(..3));
    let dead = before.numbers(JobState::Dead);
    world.note(format!("  send back {max:?} of {dead:?}"));
    let may_be_unwritten = world.may_fail() || world.may_be_full();
    let start = world.model.start;
    for job in &before.jobs[JobState::Dead as usize] {
        let message = &mut world.model.messages[number(job)];
        // A job whose letter was not written is delivered again itself. Once it has moved, the
        // model cannot tell it from its letter.
        let is_itself = match message.place(start) {
            Some(place) => place.position == job.position.get(),
            None => may_be_unwritten,
        };
        if is_itself {
            message.may_outlive_ttl = true;
            message.ack = Ack::Maybe;
        }
    }
    let count = world.any_store().redrive(JOBS, CURSOR, max)?;
    if !is_exact(world) {
        return Ok(());
    }
    let (sent, left) = dead.split_at(dead.len().min(max.unwrap_or(u32::MAX) as usize));
    ensure!(Jobs, count == sent.len() as u64, "sent back {count} jobs, expected {sent:?}");
    let after = Listing::of(world)?;
    let found = after.numbers(JobState::Dead);
    ensure!(Jobs, found == left, "{found:?} are dead, expected {left:?}");
    if after.time_ms != before.time_ms {
        return Ok(());
    }
    let mut expected = [&before.numbers(JobState::Ready), sent].concat();
    let mut found = after.numbers(JobState::Ready);
    expected.sort_unstable();
    found.sort_unstable();
    ensure!(Jobs, found == expected, "{found:?} are ready, expected {expected:?}");
    Ok(())
}
