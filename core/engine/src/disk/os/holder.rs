//! The *holder* of a segment directory: the one root whose store may write to it (decision 4).
//!
//! A process that has opened a directory can lock it, even after it has lost the permission. So the
//! directory names its holder in an attribute, which that process cannot change. The holder may
//! ignore the lock of the directory, because the lock of its root admits only one store. It then
//! *enters* with a shared record lock, which nobody can prevent: an exclusive one needs a
//! descriptor for writing. Another root replaces the holder before its first write, under the lock
//! of the directory, and only while there is no such record lock.

use std::ffi::CStr;
use std::fs::{File, Metadata};
use std::io;
use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::os::unix::fs::MetadataExt;

use super::calls;

const ATTRIBUTE: &CStr = c"user.spanlog.holder";

/// A root, identified by its lock file. A path would not do: two containers can each have a copy of
/// the root at the same path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    device: u64,
    inode: u64,
}

impl Holder {
    /// Allows no store to ignore the lock.
    pub const NOBODY: Self = Self { device: 0, inode: 0 };

    pub fn of(lock_file: &Metadata) -> Self {
        Self { device: lock_file.dev(), inode: lock_file.ino() }
    }

    /// All values have the same length, so that replacing one takes no more space.
    fn encode(self) -> Vec<u8> {
        format!("{:016x} {:016x}", self.device, self.inode).into_bytes()
    }

    /// Becomes the first holder of `dir`, unless that has one.
    /// Requires: the caller has the lock of the directory.
    pub fn initialize(self, dir: &File) -> io::Result<()> {
        // Elsewhere, record locks conflict with the lock of the directory.
        if !cfg!(target_os = "linux") || read(dir)?.is_some() {
            return Ok(());
        }
        write(dir, &self.encode())
    }

    /// Returns true if another holder may have entered `dir`.
    pub fn is_excluded(self, dir: &File) -> io::Result<bool> {
        Ok(self.other(dir)?.is_some() && calls::is_locked(dir)?)
    }

    /// Replaces the holder of `dir`, if that has another one. Returns false if it has entered.
    /// Requires: the caller has the lock of the directory, or is its holder.
    pub fn take_over(self, dir: &File) -> io::Result<bool> {
        let Some(old) = self.other(dir)? else { return Ok(true) };
        if calls::is_locked(dir)? {
            return Ok(false);
        }
        // A store that enters meanwhile either finds no holder, or is found by the next query.
        write(dir, &Self::NOBODY.encode())?;
        if calls::is_locked(dir)? {
            write(dir, &old)?;
            return Ok(false);
        }
        write(dir, &self.encode())?;
        Ok(true)
    }

    /// Returns true if this is the holder of `dir`. It then remains so until `dir` is unlocked.
    /// Requires: the caller has the lock of the root.
    pub fn enter(self, dir: &File) -> io::Result<bool> {
        if self == Self::NOBODY || read(dir)? != Some(self.encode()) {
            return Ok(false);
        }
        calls::lock_shared(dir)?;
        if read(dir)? != Some(self.encode()) {
            return Ok(false);
        }
        // If the disk is too full for this, another root may write without having taken over.
        match write(dir, &self.encode()) {
            Err(error) => Ok(!matches!(error.kind(), StorageFull | QuotaExceeded)),
            Ok(()) => Ok(true),
        }
    }

    /// Returns the attribute, if it names another holder.
    fn other(self, dir: &File) -> io::Result<Option<Vec<u8>>> {
        Ok(read(dir)?.filter(|found| *found != self.encode()))
    }
}

/// Returns false if the file system of `dir` has no attributes.
pub fn is_supported(dir: &File) -> bool {
    !calls::attribute(dir, ATTRIBUTE).is_err_and(|error| calls::is_unsupported(&error))
}

fn read(dir: &File) -> io::Result<Option<Vec<u8>>> {
    match calls::attribute(dir, ATTRIBUTE) {
        Err(error) if calls::is_unsupported(&error) => Ok(None),
        outcome => outcome,
    }
}

fn write(dir: &File, value: &[u8]) -> io::Result<()> {
    calls::set_attribute(dir, ATTRIBUTE, value)
}
