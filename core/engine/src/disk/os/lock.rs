//! Locks on files and directories.
//!
//! Any user who can list a directory can lock it. A segment directory that cannot be made private
//! therefore gets a lock file, which then decides. Other directories have none, because RocketMQ
//! 4.9 refuses a log directory that contains anything but segments.

use std::fs::{File as SystemFile, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::calls;
use super::file_system::{OsDisk, is_foreign};
use super::fork::CloseOnFork;
use super::mode::Mode;
use super::opening::{PRIVATE_DIR, open_dir, open_file, parent_of};
use crate::disk::{Disk, Lock};
use crate::error::{Error, ErrorKind, Result};

/// The content of RocketMQ's lock file.
const LOCK_TEXT: &[u8] = b"lock";

/// Returns the path of the lock file that a directory may have.
pub fn lock_file_of(dir: &Path) -> PathBuf {
    dir.join(PRIVATE_DIR).join("lock")
}

impl OsDisk {
    pub(super) fn lock_file(&self, path: &Path) -> Result<Lock> {
        let mode = self.rights.mode();
        let file = self.access("open lock file", path, |path| open_lock_file(path, mode))?;
        match calls::lock(&file) {
            Ok(()) => {
                initialize_lock_file(&file);
                Ok(held_by(file, calls::unlock))
            }
            Err(error) if is_held(&error) => Err(locked_by(calls::lock_holder(&file), path)),
            Err(error) => Err(Error::io("lock file", path, error)),
        }
    }

    pub(super) fn lock_directory(&self, path: &Path) -> Result<Lock> {
        let dir = self.access("open directory", path, open_dir)?;
        let lock = match calls::lock_directory(&dir) {
            Ok(()) => Ok(held_by(dir, calls::unlock_directory)),
            Err(error) if is_held(&error) => Err(locked_by(None, path)),
            Err(error) => return Err(Error::io("lock directory", path, error)),
        };
        // The file is created only under the lock of the directory, so no other store relies on
        // that lock once the file exists.
        if lock.is_ok()
            && let Err(error) = self.create_lock_file_if_needed(path)
        {
            log::warn!("other users may be able to lock {}: {error}", path.display());
        }
        let file = lock_file_of(path);
        if self.stat(&file)?.is_some() { self.lock_file(&file) } else { lock }
    }

    fn create_lock_file_if_needed(&self, dir: &Path) -> Result<()> {
        let mode = self.rights.mode();
        if self.rights.is_in_root(dir) || !mode.is_exceeded_by(dir) || self.label(dir)?.is_some() {
            return Ok(());
        }
        let is_segment = |name: &str| name.bytes().all(|byte| byte.is_ascii_digit());
        let entries = self.list(dir)?;
        if entries.iter().any(|entry| is_foreign(&entry.name) && !is_segment(&entry.name)) {
            let file = lock_file_of(dir);
            self.make_dir(parent_of(&file))?;
            self.access("create lock file", &file, |path| open_lock_file(path, mode))?;
        }
        Ok(())
    }
}

fn is_held(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::PermissionDenied)
}

fn locked_by(pid: Option<u32>, path: &Path) -> Error {
    let message = match pid {
        Some(pid) => format!("the store is already open: its lock is held by process {pid}"),
        None => String::from(
            "the store is already open: another handle, of this or another process, holds its lock \
             (to share it, all must set the option shared)",
        ),
    };
    Error::new(ErrorKind::Locked, message).at(path)
}

fn open_lock_file(path: &Path, mode: Mode) -> io::Result<CloseOnFork<SystemFile>> {
    match mode.create_file(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            open_file(path, OpenOptions::new().read(true).write(true), 0)
        }
        created => created,
    }
}

/// Returns the lock that the descriptor `file` holds. `unlock` releases it: closing the descriptor
/// would do so only after all copies of it are closed, such as those of a child that starts.
fn held_by(file: CloseOnFork<SystemFile>, unlock: fn(&SystemFile) -> io::Result<()>) -> Lock {
    Lock::new(move || drop(unlock(&file)))
}

/// Writes the content of RocketMQ's lock file, if the file is empty. The lock works without it, so
/// errors such as a full disk are ignored.
fn initialize_lock_file(file: &SystemFile) {
    if file.metadata().is_ok_and(|found| found.len() == 0) {
        let allowed = calls::check_length(LOCK_TEXT.len() as u64);
        let _ = allowed.and_then(|()| file.write_all_at(LOCK_TEXT, 0));
    }
}
