//! Checks that a store resumes its work when the faults stop.
//!
//! Nobody helps it, with two exceptions that its errors name: a poisoned store is reopened, and a
//! store without a writable directory gets one.

use std::path::Path;

use spanlog::config::Redundancy;
use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::{Error, ErrorKind};

use super::Guarantee::{Health, Liveness, Space};
use super::guarantees::{Checked, Stop, ensure};
use super::model::{Ack, JOBS, Kind, Sent, State};
use super::view::read_state;
use super::world::{HOUR_MS, World};
use super::{health, jobs, maintenance, operations, space};

/// Ends the faults, and checks that a durable append succeeds.
pub fn check_appends_resume(world: &mut World) -> Checked {
    world.end_faults();
    Liveness.require("probe the disks", world.owner().run(Task::Probe))?;
    match append_if_writable(world) {
        Err(Stop::Failed(error)) if is_poisoned_by_faults(world, &error)? => {
            world.check_error_has_cause(&error)?;
            world.check_guarantees()?;
            world.close()?;
            world.open()?;
            Liveness.require("append after reopening", append_if_writable(world))
        }
        outcome => Liveness.require("append", outcome),
    }
}

/// Returns true if a flush has failed for good before the faults ended. The append that learns of
/// that returns the error of the flush, if its segment cannot move to another directory.
fn is_poisoned_by_faults(world: &World, error: &Error) -> Checked<bool> {
    if error.kind() != ErrorKind::Io {
        return Ok(error.kind() == ErrorKind::Poisoned);
    }
    let inspection = world.owner().inspect()?;
    let is_other = |dir: &Path| error.path().is_some_and(|path| !path.starts_with(dir));
    let mut disks = world.owner().disks()?.into_iter();
    let has_other = disks.any(|disk| disk.role == Role::ReadWrite && is_other(&disk.path));
    // A move has to be recorded there. The store has asked for a reopening since that failure.
    let lacks_marks = world.processes[0].disk.has_failed_flush(&world.root.join(".spanlog/marks"));
    Ok(inspection.poisoned.is_some() && (lacks_marks || !has_other))
}

/// Appends durably. First gives the store a writable directory if the operator has left it none.
pub fn append_if_writable(world: &mut World) -> Checked {
    if !world.has_writable_role() {
        make_writable(world)?;
    }
    operations::append(world, true)
}

fn make_writable(world: &mut World) -> Checked {
    world.note("  the directories become writable");
    for disk in world.owner().disks()?.iter().filter(|disk| disk.role != Role::ReadWrite) {
        world.snapshot = None;
        world.owner().set_role(&disk.path, Role::ReadWrite)?;
    }
    Ok(())
}

/// Ends the faults, and checks that appends, deliveries, jobs and cleaning complete their work.
pub fn check_everything_resumes(world: &mut World) -> Checked {
    check_appends_resume(world)?;
    world.held.clear();
    check_recovery(world)?;
    Liveness.require("deliver", check_deliveries(world))?;
    Liveness.require("finish the jobs", check_jobs(world))?;
    Liveness.require("clean", check_cleaning(world))?;
    Liveness.require("verify", maintenance::verify_while_open(world))?;
    world.crash(true);
    world.open()?;
    Space.require("delete everything", space::check_space_comes_back(world))
}

/// Checks that the store is healthy a minute after the faults. From then on they excuse no error.
pub fn check_recovery(world: &mut World) -> Checked {
    Liveness.require("use all disks again", check_disks_recover(world))?;
    // Appends continue after a failed flush of a consume queue, but cleaning does not.
    if world.owner().inspect()?.poisoned.is_some() {
        ensure!(Liveness, world.may_fail(), "no fault explains why the store is poisoned");
        world.close()?;
        world.open()?;
    }
    if let Err(error) = read_state(world.owner()) {
        let journal = world.root.join(".spanlog/journal");
        ensure!(Liveness, world.had_bad_sector(&journal), "no state: {error:?}");
        ensure!(Health, world.owner().inspect()?.journal_damage.is_some(), "no alarm: {error:?}");
        Liveness.require("clean", world.owner().run(Task::Clean))?;
        Liveness.require("read the state", read_state(world.owner()))?;
    }
    if world.options.redundancy != Redundancy::None {
        // The mover lists the mirrors and parities of a directory that is back.
        Liveness.require("review the mirrors", world.owner().run(Task::Move))?;
    }
    world.past_faults.retain(|fault| fault.is_of_clock());
    Health.require("inspect", health::check_health(world, &[]))
}

fn check_disks_recover(world: &mut World) -> Checked {
    world.wait(60_000);
    world.owner().run(Task::Probe)?;
    // It repairs the indexes.
    world.owner().run(Task::Scrub)?;
    // No probe waits for the trial of a slow disk.
    world.scheduler.run_ready();
    let offline = world.owner().disks()?.into_iter().find(|disk| disk.offline.is_some());
    ensure!(Liveness, offline.is_none(), "a healthy directory stays offline: {offline:?}");
    Ok(())
}

fn check_deliveries(world: &mut World) -> Checked {
    world.wait(101 * HOUR_MS);
    operations::deliver(world)?;
    world.check_guarantees()?;
    let now_ms = world.clock.now_ms();
    for (number, message) in world.model.messages.iter().enumerate() {
        let is_due = matches!(message.kind, Kind::Delayed(due_ms) if due_ms <= now_ms);
        let is_late = is_due && message.state() == State::Parked;
        ensure!(Liveness, !is_late, "message {number} is due, but is not delivered");
    }
    Ok(())
}

fn check_jobs(world: &mut World) -> Checked {
    // A poll that only moves dead letters reports nothing, so count the lag instead.
    for _ in 0..=world.model.messages.len() {
        jobs::drain(world)?;
        if world.owner().cursors()?.iter().all(|cursor| cursor.lag.messages == 0) {
            break;
        }
        let time_ms = jobs::time_until_due(world)?.unwrap_or(0);
        ensure!(Liveness, time_ms < HOUR_MS, "a job waits {time_ms} ms, longer than any delay");
        world.wait(HOUR_MS);
    }
    world.check_guarantees()?;
    let cursors = world.owner().cursors()?;
    let lag: u64 = cursors.iter().map(|cursor| cursor.lag.messages).sum();
    ensure!(Liveness, lag == 0, "{lag} jobs are never delivered: {cursors:?}");
    let start = world.model.start;
    let mut jobs = world.model.of_topic(JOBS).filter(|job| job.place(start).is_some());
    let is_skipped = |job: &&mut Sent| job.ack == Ack::No && !job.is_abandoned;
    let skipped = jobs.find(is_skipped).map(|job| job.state());
    ensure!(super::Guarantee::Jobs, skipped.is_none(), "the job {skipped:?} was skipped");
    Ok(())
}

/// Checks that all segments but the last one are deleted once they have expired.
fn check_cleaning(world: &mut World) -> Checked {
    make_writable(world)?;
    world.limit_retention()?;
    let segments = world.owner().segments()?;
    let last = segments.last().map_or(0, |segment| segment.base.get());
    // Each round deletes at most one segment, and moved messages may fill new ones.
    for _ in 0..6 * segments.len() {
        if world.owner().watermarks()?.start.get() < last {
            // Longer than any retention.
            world.wait(80 * HOUR_MS);
            world.owner().clean_round(None, 1)?;
        }
    }
    world.check_guarantees()?;
    let plan = world.owner().plan_clean(true)?;
    // A lost range before the last segment stays in the log, so that it can be restored.
    let start = plan.decisions.first().map_or(world.model.start, |decision| decision.base.get());
    let first = plan.decisions.first().map(|decision| &decision.text);
    ensure!(Liveness, start >= last, "the log starts at {start}, expected {last}: {first:?}");
    Ok(())
}
