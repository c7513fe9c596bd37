//! Tests that show entries of `tests/known-faults.md`, by its sections. Each is named after the
//! correct behavior, and moves to the tests of its subject when its fault is fixed.

mod damage;
mod disks;
mod size;

use std::path::Path;
use std::sync::Arc;

use spanlog::internal::disk::{Clock, MemDisk};
use spanlog::repair::StoreCopy;
use spanlog::{Message, Result, Store};
use spanlog_tests::small_store::{NOW_MS, TOPIC, bare_options, open};

use crate::active_disk::active_directory;

pub fn open_backup(disk: &Arc<MemDisk>, root: &str) -> Store {
    let options = bare_options().deliver(false);
    Store::open_on(disk.clone(), Arc::new(Clock::manual(NOW_MS)), root, options).unwrap()
}

pub fn copy(source: &Store, target: &Store) -> Result<()> {
    let mut copy = StoreCopy::new(source, target)?;
    while copy.step()?.is_some() {}
    Ok(())
}

pub fn trim_all(store: &Store) {
    store.trim(store.watermarks().unwrap().appended).unwrap();
}

/// Loses a directory of the closed store, and returns the store that has abandoned it.
pub fn abandon(disk: &Arc<MemDisk>, dir: &Path) -> Store {
    disk.lose(dir);
    let store = open(disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory(dir).unwrap();
    store
}

fn with_id(id: &str) -> Message<'_> {
    Message::new(TOPIC, 0, b"pay").id(id)
}
