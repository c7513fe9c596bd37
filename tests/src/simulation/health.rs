//! A store that runs for a while with its background tasks: does it flush, and tell its state?

use std::path::Path;

use spanlog::Error;
use spanlog::embedding::Task;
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
    let mut alarm = alarm(&world.owner().inspect()?);
    if alarm.is_none() && world.may_be_full() && world.owner().metrics()?.is_full {
        alarm = Some("no directory has space for a segment".into());
    }
    world.note(format!("  alarm: {alarm:?}"));
    // No check of a store could make the same call as the append, and find that only it fails.
    let has_sick_disk = !world.has(Fault::FailingCall) && !world.is_owner_ending();
    if !errors.is_empty() && has_sick_disk && alarm.is_none() {
        errors.iter().try_for_each(|error| excuse_silence(world, error))?;
    }
    let is_sound = !world.may_be_full() && !world.past_faults.contains(&Fault::FrozenDisk);
    ensure!(Health, !is_sound || alarm.is_none(), "a sound store reports {alarm:?}");
    Ok(())
}

/// Checks that a known fault explains why an append keeps failing without an alarm.
fn excuse_silence(world: &mut World, error: &Error) -> Checked {
    let path = error.path().unwrap_or(Path::new(""));
    if path.starts_with(&world.root) && world.conditions.is_failing(path) {
        world.excuse("failing-root-seems-healthy");
        return Ok(());
    }
    let has_bad_sector = world.conditions.bad_sector.as_ref().is_some_and(|(bad, _)| bad == path);
    ensure!(Health, has_bad_sector, "appends keep failing in a store that seems healthy: {error}");
    world.excuse("bad-sector-stops-appends");
    Ok(())
}

/// Returns a reason for which `spanlog disks` calls a store unhealthy.
#[must_use]
pub fn alarm(inspection: &Inspection) -> Option<String> {
    let mut reasons = vec![inspection.poisoned.clone(), inspection.refused.clone()];
    reasons.extend(inspection.directories.iter().map(|directory| directory.offline.clone()));
    reasons.extend(inspection.offline.iter().map(|range| Some(format!("{range:?} is offline"))));
    reasons.into_iter().flatten().next()
}
