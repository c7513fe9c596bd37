//! The *holder* of a segment directory: the one root whose store may write to it
//! (`docs/design/directories.md`).
//!
//! A process that has opened a directory can lock it, even after it has lost the permission. So the
//! directory names its holder in an attribute, which that process cannot change. The holder may
//! ignore the lock of the directory, because the lock of its root admits only one store. It then
//! *enters* with a second shared lock. Another root removes the name before its first write, which
//! even a full disk allows, and only writes if nobody has entered by then.

use std::ffi::CStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;

use super::calls;

const ATTRIBUTE: &CStr = c"user.spanlog.holder";

/// The byte that the holder locks when it enters.
const ENTERED: u8 = 1;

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

    fn encode(self) -> Vec<u8> {
        format!("{:016x} {:016x}", self.device, self.inode).into_bytes()
    }

    /// Becomes the holder of `dir`, unless that has one.
    /// Requires: the caller has the lock of the directory, and nobody has entered.
    pub fn initialize(self, dir: &File) -> io::Result<()> {
        if self == Self::NOBODY || read(dir)?.is_some() {
            return Ok(());
        }
        calls::set_attribute(dir, ATTRIBUTE, &self.encode())
    }

    /// Keeps any other root from entering `dir`. Returns false if one has entered.
    /// Requires: the caller has the lock of the directory, or is its holder.
    pub fn exclude_others(self, dir: &File) -> io::Result<bool> {
        let old = read(dir)?;
        if old == Some(self.encode()) {
            return Ok(true);
        }
        if calls::is_locked(dir, ENTERED)? {
            return Ok(false);
        }
        if old.is_none() {
            return Ok(true);
        }
        // A store that enters meanwhile either finds no holder, or is found by the next query.
        calls::remove_attribute(dir, ATTRIBUTE)?;
        Ok(!calls::is_locked(dir, ENTERED)?)
    }

    /// Returns true if this is the holder of `dir`. No other root can then change it until `dir` is
    /// unlocked. Requires: the caller has the lock of the root.
    pub fn enter(self, dir: &File) -> io::Result<bool> {
        if self == Self::NOBODY || read(dir)? != Some(self.encode()) {
            return Ok(false);
        }
        calls::lock_shared(dir, ENTERED)?;
        Ok(read(dir)? == Some(self.encode()))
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
