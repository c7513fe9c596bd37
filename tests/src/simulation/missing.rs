//! A disk that does not come back after a crash. The store runs on copies of the disks here, and
//! one that has all of them says what is right.

use std::path::Path;
use std::sync::Arc;

use spanlog::embedding::Task;
use spanlog::{ErrorKind, Message, Options, Store};

use super::Guarantee::{FailingDisk, Offsets, State, Survival};
use super::guarantees::{Checked, ensure};
use super::maintenance::verify;
use super::view::read_state;
use super::world::World;
use crate::fault_disk::{Conditions, FaultDisk};

/// Checks that an opening without a directory is refused, or continues the same history.
/// Requires: the store has crashed.
pub fn check_missing_disk(world: &World) -> Checked {
    // A clone, so that the rest of the run does not depend on this check.
    let mut rng = world.rng.clone();
    if world.dirs.len() < 2 || !world.faults.is_empty() {
        return Ok(());
    }
    let dir = &world.dirs[rng.usize(..world.dirs.len())];
    let options = world.options.clone().shared(false).deliver(false);
    let disk = FaultDisk::new(Arc::new(world.mem.kill()));
    disk.set_conditions(Conditions { unmounted: Some(dir.clone()), ..Conditions::default() });
    let opened = world.open_on(&disk, options.clone());
    if opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::Offline) {
        return Ok(());
    }
    let whole_disk = FaultDisk::new(Arc::new(world.mem.kill()));
    // The caller opens the store next, and judges such a failure.
    let Ok(whole) = world.open_on(&whole_disk, options.clone()) else { return Ok(()) };
    let store = FailingDisk.require("open without a disk", opened)?;
    check_same_history(&store, &whole, dir)?;
    whole.close()?;
    append_segments(&store, &options)?;
    disk.set_conditions(Conditions::default());
    if rng.bool() {
        store.run(Task::Probe)?;
        append_segments(&store, &options)?;
    }
    let end = store.watermarks()?.appended;
    store.close()?;
    let store = FailingDisk.require("open with the disk again", world.open_on(&disk, options))?;
    ensure!(Survival, store.watermarks()?.appended == end, "the returned disk has moved the end");
    store.close()?;
    let [found, expected] =
        [disk, whole_disk].map(|disk| verify(&disk, &world.clock, &world.root, None));
    let found = found?;
    ensure!(Survival, found.is_sound() || !expected?.is_sound(), "{:?}", found.findings());
    Ok(())
}

fn check_same_history(store: &Store, whole: &Store, missing: &Path) -> Checked {
    let dir = missing.display();
    let end = store.recovery().end;
    ensure!(Survival, end == whole.recovery().end, "without {dir}, the log ends at {end}");
    ensure!(State, read_state(store)? == read_state(whole)?, "without {dir}, the state differs");
    for queue in whole.queues()? {
        let end = store.bounds(&queue.topic, queue.queue)?.unwrap_or_default().max;
        let expected = whole.bounds(&queue.topic, queue.queue)?.unwrap_or_default().max;
        ensure!(Offsets, end == expected, "without {dir}, {queue:?} ends at {end}");
    }
    Ok(())
}

/// Uses the positions of the files that the crash may have left after the end of the log.
fn append_segments(store: &Store, options: &Options) -> Checked {
    let body = vec![1; options.max_body.min(1000) as usize];
    for _ in 0..12 {
        match store.append(&Message::new("without-a-disk", 0, &body)) {
            Err(error) if error.kind() == ErrorKind::Full => break,
            outcome => _ = FailingDisk.require("append without a disk", outcome)?,
        }
    }
    Ok(())
}
