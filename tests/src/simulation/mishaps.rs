//! Mistakes of an operator, which a store has to notice and to correct by itself.

use std::path::Path;

use spanlog::config::Role;
use spanlog::internal::disk::Disk;

use super::Guarantee::{FailingDisk, Survival};
use super::guarantees::{Checked, ensure};
use super::world::World;
use super::{liveness, operations};
use crate::small_store::files;

/// Lets one of them happen, on disks without other faults.
pub fn happen(world: &mut World) -> Checked {
    world.shut_down(false)?;
    // Its files would be in the wrong directories.
    world.snapshot = None;
    if world.dirs.len() > 1 && world.rng.bool() {
        return swap_mounts(world);
    }
    world.open()?;
    Survival.require("write to a deleted file", delete_open_file(world))
}

/// Exchanges two disks of the closed store, and checks that each keeps its role.
fn swap_mounts(world: &mut World) -> Checked {
    let mut dirs = world.dirs.clone();
    world.rng.shuffle(&mut dirs);
    let first = &dirs[0];
    let second = &dirs[1];
    let roles = [role_of(world, first)?, role_of(world, second)?];
    world.note(format!("{} and {} are swapped", first.display(), second.display()));
    let before = world.mem.kill();
    for (from, to) in [(first, second), (second, first)] {
        world.erase(to);
        world.mem.set_label(to, before.label(from)?.as_deref())?;
        for (path, _) in files(&before, from) {
            let target = to.join(path.strip_prefix(from).expect("it was found there"));
            world.mem.write(&target, &before.read(&path)?.expect("the file was listed"));
        }
    }
    let found = [role_of(world, second)?, role_of(world, first)?];
    ensure!(FailingDisk, found == roles, "the disks have the roles {found:?}, expected {roles:?}");
    world.open()
}

fn role_of(world: &World, dir: &Path) -> Checked<Option<Role>> {
    let reader = world.open_on(&world.healthy_disk(), world.options.clone().read_only(true))?;
    Ok(reader.disks()?.iter().find(|disk| disk.path == dir).map(|disk| disk.role))
}

/// Deletes the journal or the active segment. The next flush has to write it again.
fn delete_open_file(world: &mut World) -> Checked {
    liveness::append_if_writable(world)?;
    let mut path = world.root.join(".spanlog/journal");
    let writers = world.owner().disks()?.iter().filter(|disk| disk.takes_segments).count();
    if writers > 1 && world.rng.bool() {
        operations::append(world, false)?;
        let watermarks = world.owner().watermarks()?;
        if watermarks.flushed < watermarks.appended {
            path = world.owner().segments()?.pop().expect("a message was appended").path;
        }
    }
    world.note(format!("{} is deleted", path.display()));
    world.mem.lose(&path);
    world.owner().flush()?;
    world.crash(true);
    world.open()
}
