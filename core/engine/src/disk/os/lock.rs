//! Locks on files and directories.
//!
//! An exclusive record lock needs a descriptor for writing, which no directory and no read-only
//! disk allows. There, a store *announces* itself with a shared one, which nobody can prevent, and
//! has the lock if it then finds no other. That writes nothing.
//!
//! Any user who can list a directory can lock it. A new segment directory is therefore made private
//! as soon as it is locked. If that is impossible, or if it is already locked, it gets a lock file,
//! which then decides. No store relies on the lock of a new directory that others can list, so one
//! that finds it held need not know by whom. Other directories have no lock file, because RocketMQ
//! 4.9 refuses a log directory that contains anything but segments. They name their
//! [holder](super::holder) instead.

use std::fs::{File as SystemFile, OpenOptions};
use std::io;
use std::io::ErrorKind::{PermissionDenied, WouldBlock};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::calls;
use super::fork::CloseOnFork;
use super::mode::Mode;
use super::opening::{LOCK, PRIVATE_DIR, open_file, presence};
use crate::base::sync::Mutex;
use crate::disk::{Lock, Presence};
use crate::error::{Error, ErrorKind};

/// The content of RocketMQ's lock file.
const LOCK_TEXT: &[u8] = b"lock";

/// Elsewhere than on Linux, segment directories are only locked with `flock`.
pub const HAS_RECORD_LOCKS_ON_DIRECTORIES: bool = cfg!(target_os = "linux");

/// The byte on which a store announces itself. It is also that of an exclusive lock.
pub const ANNOUNCED: u8 = 0;

/// An open file or directory. Dropping it releases its locks: closing the descriptor would do so
/// only after all copies of it are closed, such as those of a child that starts.
pub struct Claim {
    pub file: CloseOnFork<SystemFile>,
}

impl Claim {
    /// Returns false if there is another lock. Of two concurrent calls, at most one returns true.
    pub fn announce(&self) -> io::Result<bool> {
        Ok(is_granted(calls::lock_shared(&self.file, ANNOUNCED))?
            && !calls::is_locked(&self.file, ANNOUNCED)?)
    }

    /// Returns false if another process has the lock of this directory, which is at `path`.
    pub fn lock_directory(&self, path: &Path) -> io::Result<bool> {
        // The clients of a shared store all compete for that one at once, and one has to win.
        if HAS_RECORD_LOCKS_ON_DIRECTORIES && !path.ends_with(PRIVATE_DIR) {
            return self.announce();
        }
        is_granted(calls::lock_directory(&self.file))
    }

    /// Returns false if the previous owner of the lock has removed the file from `path`. Its lock
    /// then excludes nobody.
    pub fn is_at(&self, path: &Path) -> bool {
        presence(&self.file, path) == Presence::Present
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        drop(calls::unlock(&self.file));
        drop(calls::unlock_directory(&self.file));
    }
}

/// Returns the path of the lock file that a directory may have.
pub fn lock_file_of(dir: &Path) -> PathBuf {
    dir.join(PRIVATE_DIR).join(LOCK)
}

/// Returns false if a request for a lock has failed because that is held.
pub fn is_granted(outcome: io::Result<()>) -> io::Result<bool> {
    match outcome {
        Err(error) if matches!(error.kind(), WouldBlock | PermissionDenied) => Ok(false),
        outcome => outcome.map(|()| true),
    }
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

/// Returns a lock that lasts as long as it keeps `claims`.
pub fn held_by(claims: Vec<Claim>) -> Lock {
    let claims = Mutex::new(claims);
    Lock::new(move || claims.lock().clear())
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
