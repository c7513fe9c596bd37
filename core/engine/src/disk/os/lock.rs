//! Locks on files and directories.
//!
//! Any user who has ever been able to open a directory can lock it, but only those who can write to
//! it can set an extended attribute. A store that locks a segment directory therefore names itself
//! in one. If the lock is held and the attribute names no other store, the directory gets a lock
//! file, which decides from then on. It has none otherwise, because RocketMQ 4.9 refuses a log
//! directory that contains anything but segments.

use std::ffi::CStr;
use std::fs::{File as SystemFile, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::calls;
use super::fork::CloseOnFork;
use super::mode::Mode;
use super::opening::{PRIVATE_DIR, open_file};
use crate::disk::Lock;
use crate::error::{Error, ErrorKind};

/// The content of RocketMQ's lock file.
const LOCK_TEXT: &[u8] = b"lock";

/// The extended attribute that names the store which last locked a segment directory.
pub const HOLDER: &CStr = c"user.spanlog.holder";

/// The value of [`HOLDER`] for a store whose root is not known.
const UNKNOWN_HOLDER: &str = "unknown";

/// The name of a store in [`HOLDER`]: the device and the inode of the lock file in its root. No two
/// open stores have the same one, not even copies that containers see at the same path.
#[derive(Debug)]
pub struct Holder(Option<String>);

impl Holder {
    /// Requires: the caller has the lock of `root`.
    pub fn of_store(root: Option<&Path>) -> Self {
        let file = root.and_then(|root| root.join("lock").metadata().ok());
        Self(file.map(|file| format!("{} {}", file.dev(), file.ino())))
    }

    /// Names this store in a directory that it has locked. Usually that needs no write, which would
    /// wait for a frozen disk.
    pub fn claim(&self, dir: &SystemFile) -> io::Result<()> {
        let name = self.0.as_deref().unwrap_or(UNKNOWN_HOLDER).as_bytes();
        if calls::attribute(dir, HOLDER)?.as_deref() == Some(name) {
            return Ok(());
        }
        calls::set_attribute(dir, HOLDER, name)
    }

    /// Returns true if whoever has the lock of a directory may be another store.
    pub fn has_rival(&self, dir: &SystemFile) -> io::Result<bool> {
        let Some(name) = &self.0 else { return Ok(true) };
        Ok(calls::attribute(dir, HOLDER)?.is_some_and(|found| found != name.as_bytes()))
    }
}

/// Returns the path of the lock file that a directory may have.
pub fn lock_file_of(dir: &Path) -> PathBuf {
    dir.join(PRIVATE_DIR).join("lock")
}

pub fn is_held(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::PermissionDenied)
}

pub fn locked_by(pid: Option<u32>, path: &Path) -> Error {
    let message = match pid {
        Some(pid) => format!("the store is already open: its lock is held by process {pid}"),
        None => String::from(
            "the store is already open: another handle, of this or another process, holds its lock \
             (to share it, all must set the option shared)",
        ),
    };
    Error::new(ErrorKind::Locked, message).at(path)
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
    if file.metadata().is_ok_and(|found| found.len() == 0) {
        let allowed = calls::check_length(LOCK_TEXT.len() as u64);
        let _ = allowed.and_then(|()| file.write_all_at(LOCK_TEXT, 0));
    }
}
