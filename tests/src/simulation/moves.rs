//! Moves of segments. The checks after each step show that no reader notices them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::report::SegmentReport;
use spanlog::{ErrorKind, Position};

use super::Fault;
use super::Guarantee::Survival;
use super::guarantees::{Checked, ensure};
use super::redundancy::lacks_second_disk;
use super::world::{World, describe};
use crate::small_store::files;

/// Runs some steps of the mover, drains a directory, or rebalances.
pub fn move_segments(world: &mut World) -> Checked {
    // An older root does not know where the segments are now.
    world.snapshot = None;
    let before = duplicate_names(world);
    let outcome = match world.rng.u32(..4) {
        0 => drain(world),
        1 => rebalance(world),
        _ => run_steps(world),
    };
    let after = duplicate_names(world);
    // After a failed flush, the segment is copied under its own name.
    let may_fail_over = |fault: &Fault| (Fault::FailingCall..Fault::ClockStep).contains(fault);
    let is_right = after.is_subset(&before) || world.past_faults.iter().any(may_fail_over);
    ensure!(Survival, is_right, "two files have one name: {after:?}");
    outcome
}

/// Runs an operation, and checks that no segment has entered or left a retiring directory.
pub fn keeping_retiring(world: &mut World, operation: fn(&mut World) -> Checked) -> Checked {
    // The active segment leaves a failing disk whatever its role is.
    if !world.past_faults.is_empty() {
        return operation(world);
    }
    let before = retiring_segments(world)?;
    operation(world)?;
    let start = world.owner().watermarks()?.start;
    for (dir, found) in retiring_segments(world)? {
        let Some(old) = before.get(&dir) else { continue };
        let expected: Vec<_> = old.iter().copied().filter(|&base| base >= start).collect();
        ensure!(Survival, found == expected, "retiring {dir:?} has {found:?} after {old:?}");
    }
    Ok(())
}

/// Returns the positions of the segments in each retiring directory.
fn retiring_segments(world: &World) -> Checked<BTreeMap<PathBuf, Vec<Position>>> {
    let segments = world.owner().segments()?;
    let mut found = BTreeMap::new();
    for disk in world.owner().disks()?.into_iter().filter(|disk| disk.role == Role::Retiring) {
        let is_inside =
            |segment: &&SegmentReport| !segment.deleted && segment.path.starts_with(&disk.path);
        let bases = segments.iter().filter(is_inside).map(|segment| segment.base).collect();
        found.insert(disk.path, bases);
    }
    Ok(found)
}

fn run_steps(world: &mut World) -> Checked {
    let dir = world.dirs[world.rng.usize(..world.dirs.len())].clone();
    let role = [Role::Draining, Role::Cold, Role::ReadWrite][world.rng.usize(..3)];
    world.note(format!("  {dir:?} becomes {role}"));
    world.any_store().set_role(dir, role)?;
    for _ in 0..world.rng.usize(1..5) {
        world.owner().run(Task::Move)?;
    }
    Ok(())
}

fn rebalance(world: &mut World) -> Checked {
    match world.any_store().rebalance() {
        Err(error) if error.kind() == ErrorKind::Full && lacks_second_disk(world, None)? => Ok(()),
        outcome => Ok(outcome?),
    }
}

fn drain(world: &mut World) -> Checked {
    let dir = world.dirs[world.rng.usize(..world.dirs.len())].clone();
    let outcome = world.any_store().drain(&dir);
    world.note(format!("  drain {dir:?}: {}", describe(&outcome)));
    let disks = world.owner().disks()?;
    let takes_segments = |role| matches!(role, Role::ReadWrite | Role::Cold);
    let has_target = disks.iter().any(|disk| disk.path != dir && takes_segments(disk.role));
    match outcome {
        Err(error) if error.kind() == ErrorKind::Full && !has_target => return Ok(()),
        Err(error)
            if matches!(error.kind(), ErrorKind::Invalid | ErrorKind::Full)
                && lacks_second_disk(world, Some(&dir))? =>
        {
            return Ok(());
        }
        outcome => outcome?,
    }
    let segments = world.owner().segments()?;
    let left = segments.iter().find(|segment| !segment.deleted && segment.path.starts_with(&dir));
    ensure!(Survival, left.is_none(), "a drained directory has {left:?}");
    Ok(())
}

/// Returns the names that files in several directories have.
pub fn duplicate_names(world: &World) -> BTreeSet<OsString> {
    let mut seen = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for dir in &world.dirs {
        for (path, _) in files(world.mem.as_ref(), dir) {
            let name = path.strip_prefix(dir).expect("the file is in the directory").as_os_str();
            let is_segment = path.extension().is_none() && path.parent() == Some(dir);
            if is_segment && !seen.insert(name.to_owned()) {
                duplicates.insert(name.to_owned());
            }
        }
    }
    duplicates
}
