//! A store that runs for a while with its background tasks: does it flush, and tell its state?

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
    let mut failures = 0;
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
                failures += 1;
            }
            Err(stop) => return Err(stop),
        }
        ends.push(world.owner().watermarks()?.appended);
    }
    check_health(world, failures > GRACE_SECONDS)
}

/// Checks that the store raises an alarm if its appends keep failing, and none without a fault.
pub fn check_health(world: &mut World, do_appends_fail: bool) -> Checked {
    let mut alarm = alarm(&world.owner().inspect()?);
    if alarm.is_none() && world.may_be_full() && world.owner().metrics()?.is_full {
        alarm = Some("no directory has space for a segment".into());
    }
    world.note(format!("  alarm: {alarm:?}"));
    // No check of a store could make the same call as the append, and find that only it fails.
    let has_sick_disk = !world.has(Fault::FailingCall) && !world.is_owner_ending();
    if do_appends_fail && has_sick_disk && alarm.is_none() {
        if world.conditions.is_failing(&world.root) {
            world.excuse("failing-root-seems-healthy");
        } else {
            let has_bad_sector = world.conditions.bad_sector.is_some();
            ensure!(Health, has_bad_sector, "appends keep failing in a store that seems healthy");
            world.excuse("bad-sector-stops-appends");
        }
    }
    let is_sound = !world.may_be_full() && !world.past_faults.contains(&Fault::FrozenDisk);
    ensure!(Health, !is_sound || alarm.is_none(), "a sound store reports {alarm:?}");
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
