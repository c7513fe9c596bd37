//! A store that runs out of space, and the jobs that it must keep.

use spanlog::config::Thresholds;
use spanlog::{ErrorKind, Options};

use super::Guarantee::{FullDisk, Jobs, Liveness};
use super::guarantees::{Checked, Stop, ensure};
use super::model::{Ack, CURSOR, JOBS};
use super::operations::append;
use super::world::World;

/// More than the metadata and the log of any run.
const CAPACITY: u64 = 64 << 20;

/// Appends after the capacity is set. They take several segments.
const APPENDS: usize = 12;

/// Runs an operation that may delete segments, and checks that it deletes no unfinished job.
pub fn keeping_jobs(world: &mut World, operation: fn(&mut World) -> Checked) -> Checked {
    let held = first_held_job(world)?;
    let outcome = operation(world);
    if let Some(position) = held {
        world.check_guarantees()?;
        let start = world.model.start;
        ensure!(Jobs, start <= position, "the job at {position} is deleted, up to {start}");
    }
    outcome
}

/// Returns the position of the first job that a cursor holds for certain.
fn first_held_job(world: &mut World) -> Checked<Option<u64>> {
    let cursors = world.owner().cursors()?;
    if !cursors.iter().any(|cursor| cursor.name == CURSOR && cursor.hold_bytes.is_none()) {
        return Ok(None);
    }
    let start = world.model.start;
    let most = world.cursor_options.max_attempts.unwrap_or(u32::MAX);
    let jobs = world.model.of_topic(JOBS);
    let open = jobs.filter(|job| job.ack == Ack::No && !job.is_abandoned && job.attempts < most);
    Ok(open.filter_map(|job| job.place(start)).map(|place| place.position).min())
}

/// Gives the store a capacity that it is about to reach, and appends while no time passes and no
/// task runs. Then removes the capacity, after which the next append must succeed.
pub fn overflow(world: &mut World) -> Checked {
    // A capacity that a failure leaves behind would refuse the appends of all later steps.
    if world.may_be_full() {
        return append(world, false);
    }
    world.snapshot = None;
    let free = CAPACITY - world.owner().metrics()?.store_bytes;
    let len = world.options.segment_size;
    let thresholds = Thresholds::new()
        .clean_free_bytes(free)
        .force_free_bytes(free - len)
        .refuse_free_bytes(free - 2 * len)
        .hysteresis(0.0);
    world.any_store().configure(&Options::new().capacity(CAPACITY).thresholds(thresholds))?;
    world.has_capacity = true;
    let outcome = (0..APPENDS).try_for_each(|_| append_or_be_refused(world));
    world.has_capacity = false;
    world.any_store().configure(&Options::new().capacity(0).thresholds(Thresholds::default()))?;
    outcome?;
    Liveness.require("append without the capacity", append(world, false))
}

fn append_or_be_refused(world: &mut World) -> Checked {
    world.update_deadlines();
    let began_ms = world.clock.now_ms();
    let error = match append(world, false) {
        Err(Stop::Failed(error)) => error,
        outcome => return outcome,
    };
    world.note(format!("  {error}"));
    ensure!(FullDisk, error.kind() == ErrorKind::Full, "a capacity caused {error}");
    let count = world.owner().plan_clean(false)?.delete_count;
    // A segment may expire while calls wait for a frozen disk.
    let has_waited = world.clock.now_ms() > began_ms;
    ensure!(Liveness, count == 0 || has_waited, "{count} segments may be deleted, but: {error}");
    Ok(())
}
