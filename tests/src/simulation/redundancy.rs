//! Whenever a store says that it is protected, any one disk may die together with the program.
//! That happens to a copy of the disks, so the run continues with all of them.

use std::path::Path;
use std::sync::Arc;

use fastrand::Rng;
use spanlog::config::{Redundancy, Role};
use spanlog::internal::disk::MemDisk;
use spanlog::report::{Inspection, Protection};
use spanlog::{Error, ErrorKind, Options};

use super::Fault;
use super::Guarantee::AnyDisk;
use super::guarantees::{Checked, ensure};
use super::missing::messages;
use super::world::World;
use crate::fault_disk::FaultDisk;

/// Returns the value of the option for a store on several disks.
pub fn random_redundancy(rng: &mut Rng) -> Redundancy {
    match rng.u32(..6) {
        0 => Redundancy::Mirror,
        1 => Redundancy::Parity,
        _ => Redundancy::None,
    }
}

/// Returns true if `path` is in a folder of mirrors.
pub fn is_redundant(path: &Path) -> bool {
    path.ancestors().any(|folder| folder.ends_with(".spanlog/mirror"))
}

/// Returns true if the store has redundancy, and `without` a directory no two that take files.
pub fn lacks_second_disk(world: &World, without: Option<&Path>) -> Checked<bool> {
    let mut disks = world.owner().disks()?;
    disks.retain(|disk| Some(disk.path.as_path()) != without);
    disks.retain(|disk| matches!(disk.role, Role::ReadWrite | Role::Cold));
    Ok(world.options.redundancy != Redundancy::None && disks.len() < 2)
}

/// Returns true if the store says that it is protected. Damage that is not healed yet is a first
/// failure.
fn may_lose_a_disk(inspection: &Inspection) -> bool {
    inspection.redundancy.protection == Protection::Protected
        && inspection.directories.iter().all(|row| row.damaged.is_empty())
}

/// Returns the position before which one failure must cost no record. Requires: no fault is in
/// effect.
pub fn protected_end(world: &World) -> Checked<u64> {
    if world.options.redundancy == Redundancy::None {
        return Ok(0);
    }
    let options = world.options.clone().read_only(true).shared(false).max_maps(1024);
    let inspection = world.open_on(&world.healthy_disk(), options)?.inspect()?;
    let flushed = inspection.watermarks.flushed.get();
    Ok(if may_lose_a_disk(&inspection) { flushed.min(world.model.durable) } else { 0 })
}

/// Checks that a store without one of its disks has every durable message.
pub fn check_any_disk_may_die(world: &mut World) -> Checked {
    // The store may not have noticed yet that one disk fails already.
    let is_sick = |fault: &Fault| (Fault::FailingDisk..=Fault::ReadOnlyDisk).contains(fault);
    if world.processes.is_empty()
        || world.faults.iter().any(|fault| is_sick(fault) && *fault != Fault::SlowDisk)
    {
        return Ok(());
    }
    let Ok(inspection) = world.owner().inspect() else { return Ok(()) };
    if !may_lose_a_disk(&inspection) {
        return Ok(());
    }
    let loses_power = world.rng.bool();
    let mut rng = world.rng.fork();
    let whole = if loses_power { world.mem.crash(&mut || rng.bool()) } else { world.mem.kill() };
    let rest = whole.kill();
    let dir = rng.choice(&inspection.directories).expect("a store has a directory").path.clone();
    rest.lose(&dir);

    let options = world.options.clone().shared(false).deliver(false).max_maps(1024);
    // A store that could not append has to be asked to open.
    let has_target =
        inspection.directories.iter().any(|row| row.path != dir && row.role == Role::ReadWrite);
    let options = options.allow_offline(!has_target);
    let open = |mem: &MemDisk, options: &Options| {
        world.open_on(&FaultDisk::new(Arc::new(mem.kill())), options.clone())
    };
    // Other checks judge a store that fails with all its disks.
    let Ok(whole) = open(&whole, &options) else { return Ok(()) };
    let Ok(mut expected) = messages(&whole) else { return Ok(()) };
    expected.retain(|_, position| *position < inspection.watermarks.flushed);
    let what = format!("without {}, power failure: {loses_power}", dir.display());
    let opened = open(&rest, &options);
    // Such a file system has no blocks for the reserve.
    let is_root_full = |error: &Error| {
        error.kind() == ErrorKind::Full
            && error.path().is_some_and(|path| path.starts_with(&world.root))
    };
    if world.is_sparse && opened.as_ref().is_err_and(is_root_full) {
        world.excuse("used-up-reserve-stops-an-opening");
        return Ok(());
    }
    let store = AnyDisk.require(&format!("open {what}"), opened)?;
    let found = AnyDisk.require(&format!("read {what}"), messages(&store))?;
    for (name, position) in &expected {
        ensure!(AnyDisk, found.get(name) == Some(position), "{name:?} is lost {what}");
    }
    world.note(format!("  all durable messages survive {what}"));
    Ok(())
}
