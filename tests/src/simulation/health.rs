//! A store that runs for a while with its background tasks: does it flush, and tell its state?

use spanlog::Error;
use spanlog::embedding::Task;
use spanlog::internal::disk::Disk;
use spanlog::report::Inspection;

use super::Guarantee::{Flushing, Health};
use super::guarantees::{Checked, Stop, ensure};
use super::world::World;
use super::{Fault, operations};

/// Seconds after which a message must be durable, or a failure must be reported.
const GRACE_SECONDS: usize = 3;

/// Appends once a second, while the background tasks run.
pub fn keep_running(world: &mut World) -> Checked {
    let mut ends = Vec::new();
    let mut errors = Vec::new();
    for second in 0..=GRACE_SECONDS {
        world.wait(1000);
        for task in [Task::Probe, Task::Flush, Task::Index, Task::Clean] {
            if let Err(error) = world.owner().run(task) {
                world.check_error_has_cause(&error)?;
            }
        }
        let flushed = world.owner().watermarks()?.flushed;
        match operations::append(world, false) {
            Ok(()) => {
                let due = second.checked_sub(GRACE_SECONDS).map(|earlier| ends[earlier]);
                let is_durable = due.is_none_or(|due| due <= flushed);
                ensure!(Flushing, is_durable, "an append succeeds, but {due:?} is not flushed");
            }
            Err(Stop::Failed(error)) => {
                world.check_error_has_cause(&error)?;
                errors.push(error);
            }
            Err(stop) => return Err(stop),
        }
        ends.push(world.owner().watermarks()?.appended);
    }
    check_health(world, if errors.len() > GRACE_SECONDS { &errors } else { &[] })
}

/// Checks that the store raises an alarm if its appends keep failing, and none without a fault.
/// `errors` are those of the appends if all have failed.
pub fn check_health(world: &mut World, errors: &[Error]) -> Checked {
    let mut inspection = world.owner().inspect().map_err(Stop::Failed);
    if world.conditions.is_failing(&world.root) {
        inspection = Health.require("report that the root fails", inspection);
    }
    let inspection = inspection?;
    check_disks(world, &inspection)?;
    let mut alarm = alarm(&inspection);
    if alarm.is_none() && world.may_be_full() && world.owner().metrics()?.is_full {
        alarm = Some("no directory has space for a segment".into());
    }
    world.note(format!("  alarm: {alarm:?}"));
    // A random call can fail for lack of space on a disk that has some.
    let has_sick_disk = !world.has(Fault::FailingCall) && !world.is_owner_ending();
    let is_silent = !errors.is_empty() && has_sick_disk && alarm.is_none();
    ensure!(Health, !is_silent, "appends keep failing in a store that seems healthy: {errors:?}");
    let is_sound = !world.may_be_full() && !world.past_faults.contains(&Fault::FrozenDisk);
    ensure!(Health, !is_sound || alarm.is_none(), "a sound store reports {alarm:?}");
    Ok(())
}

/// Checks that a root that fails is reported, and that no sound disk is blamed.
fn check_disks(world: &World, inspection: &Inspection) -> Checked {
    let root = &inspection.root_disk;
    let is_failing = world.conditions.is_failing(&root.path) || world.mem.is_read_only(&root.path);
    ensure!(Health, !is_failing || root.offline.is_some(), "the root fails, but: {root:?}");
    for disk in inspection.directories.iter().chain([root]) {
        let is_true = disk.recent_error.is_none() || world.has_met_fault(&disk.path);
        ensure!(Health, is_true, "a sound disk has errors: {disk:?}");
        let is_true = disk.slow.is_none() || world.was_delayed(&disk.path);
        ensure!(Health, is_true, "a fast disk is called slow: {disk:?}");
    }
    let takers: Vec<_> = inspection.directories.iter().filter(|row| row.takes_segments).collect();
    let slow = takers.iter().filter(|row| row.slow.is_some()).count();
    ensure!(Health, slow == 0 || slow == takers.len(), "a slow disk takes segments: {takers:?}");
    Ok(())
}

/// Returns a reason for which `spanlog disks` calls a store unhealthy.
#[must_use]
pub fn alarm(inspection: &Inspection) -> Option<String> {
    let mut reasons = vec![inspection.poisoned.clone(), inspection.refused.clone()];
    reasons.push(inspection.journal_damage.clone());
    reasons.push(inspection.scrub.index_damage.clone());
    for disk in inspection.directories.iter().chain([&inspection.root_disk]) {
        reasons.extend([disk.offline.clone(), disk.recent_error.clone()]);
        reasons.extend(disk.damaged.iter().map(|damaged| Some(format!("{damaged:?}"))));
    }
    reasons.extend(inspection.offline.iter().map(|range| Some(format!("{range:?} is offline"))));
    reasons.into_iter().flatten().next()
}
