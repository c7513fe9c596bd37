//! Locks on files and directories.
//!
//! Any user who can list a directory can lock it. A new segment directory is therefore made private
//! as soon as it is locked. If that is impossible, or if it is already locked, it gets a lock file,
//! which then decides. No store relies on the lock of a new directory that others can list, so one
//! that finds it held need not know by whom. Other directories have no lock file, because RocketMQ
//! 4.9 refuses a log directory that contains anything but segments. They name their
//! [holder](super::holder) instead.

use std::fs::{File as SystemFile, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::calls;
use super::fork::CloseOnFork;
use super::mode::Mode;
use super::opening::{LOCK, PRIVATE_DIR, open_file};
use crate::disk::Lock;
use crate::error::{Error, ErrorKind};

/// The content of RocketMQ's lock file.
const LOCK_TEXT: &[u8] = b"lock";

/// Returns the path of the lock file that a directory may have.
pub fn lock_file_of(dir: &Path) -> PathBuf {
    dir.join(PRIVATE_DIR).join(LOCK)
}

pub fn is_held(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::PermissionDenied)
}

pub fn locked_by(pid: Option<u32>, path: &Path) -> Error {
    let message = match pid {
        Some(pid) => format!("the store is already open: its lock is held by process {pid}"),
        None => String::from(
            "the store is already open: another handle, of this or another process, holds its lock \
             (to share a store, all must set the option shared)",
        ),
    };
    Error::new(ErrorKind::Locked, message).at(path)
}

/// Returns the error for a directory whose lock is held. The holder need not be a store.
pub fn directory_locked(dir: &Path) -> Error {
    let text = "the directory is locked, by another store or program (`fuser` names the process)";
    Error::new(ErrorKind::Locked, text).at(dir)
}

pub fn open_lock_file(path: &Path, mode: Mode) -> io::Result<CloseOnFork<SystemFile>> {
    match mode.create_file(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            open_file(path, OpenOptions::new().read(true).write(true), 0)
        }
        created => created,
    }
}

/// Returns the lock that the descriptor `file` holds. `unlock` releases it: closing the descriptor
/// would do so only after all copies of it are closed, such as those of a child that starts.
pub fn held_by(file: CloseOnFork<SystemFile>, unlock: fn(&SystemFile) -> io::Result<()>) -> Lock {
    Lock::new(move || drop(unlock(&file)))
}

/// Writes the content of RocketMQ's lock file, if the file is empty. The lock works without it, so
/// errors such as a full disk are ignored.
pub fn initialize_lock_file(file: &SystemFile) {
    if let Ok(found) = file.metadata()
        && found.len() == 0
        && calls::check_length(LOCK_TEXT.len() as u64).is_ok()
    {
        let _ = file.write_all_at(LOCK_TEXT, 0);
    }
}
