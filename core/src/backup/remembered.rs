//! Reads and changes what the source of a backup has [`Remembered`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::directory::{BoundedRoot, registry_path};
use spanlog_engine::disk::{Deadline, Disk, Lock};
use spanlog_engine::engine::background::sleep;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::files::{BACKUP_LOCK, LAST_BACKUP, is_unreadable, private_dir};
use spanlog_engine::log::Remembered;

use crate::store::LocalStore;

/// How long a backup waits for another one, which only has to replace a small file.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub fn read_remembered(source: &LocalStore) -> Result<Remembered> {
    match source.disk.read(&path_of(source))? {
        Some(bytes) => Remembered::decode(&bytes),
        None => Ok(Remembered::default()),
    }
}

/// Changes the file durably, also that of a store that was opened read-only. Returns false if the
/// store must not or cannot be changed.
pub fn remember(source: &LocalStore, change: impl FnOnce(&mut Remembered)) -> bool {
    try_remember(source, change).unwrap_or_else(|error| {
        log::warn!("the store cannot remember this backup: {error}");
        false
    })
}

fn try_remember(source: &LocalStore, change: impl FnOnce(&mut Remembered)) -> Result<bool> {
    let disk = source.disk.as_ref();
    let root = source.engine.root();
    // A store of RocketMQ gets no file of spanlog.
    if disk.is_read_only(root) || disk.stat(&registry_path(root))?.is_none() {
        return Ok(false);
    }
    let directories = source.engine.directories();
    if source.options.read_only {
        BoundedRoot::check_through(directories, Arc::clone(&source.disk))?;
    } else {
        BoundedRoot::check(directories)?;
    }
    let _lock = lock(disk, root)?;
    let path = path_of(source);
    let old = match read_remembered(source) {
        Err(error) if error.kind() == ErrorKind::Corrupt || is_unreadable(disk, &path) => {
            Remembered::partial()
        }
        read => read?,
    };
    let mut new = old.clone();
    change(&mut new);
    if new != old {
        disk.replace(&path, &new.encode())?;
    }
    Ok(true)
}

/// Excludes other backups, which may run in other processes.
fn lock(disk: &dyn Disk, root: &Path) -> Result<Lock> {
    let deadline = Deadline::after(LOCK_TIMEOUT);
    loop {
        match disk.lock(&private_dir(root).join(BACKUP_LOCK)) {
            Err(error) if error.kind() == ErrorKind::Locked && !deadline.remaining().is_zero() => {
                sleep(POLL_INTERVAL);
            }
            outcome => return outcome,
        }
    }
}

fn path_of(source: &LocalStore) -> PathBuf {
    private_dir(source.engine.root()).join(LAST_BACKUP)
}

/// Returns the id by which a source remembers this backup.
pub fn id_of(backup: &LocalStore) -> u64 {
    backup.engine.directories().registry().store
}
