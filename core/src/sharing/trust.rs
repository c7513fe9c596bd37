//! Keeps a client from gaining the rights of the owner. Any user who can connect controls the
//! messages, but a few requests make the owner use something outside the store.

use spanlog_engine::disk::{OsDisk, effective_user};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::DirectoryOptions;

/// The rights of the owner that a client has anyway, or that a request would lend to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// Access to the store.
    Store,
    /// Access to all directories that the store could use.
    Directories,
    /// All rights of the owner's process, such as those to its ports and keys.
    Process,
}

impl Trust {
    /// Returns what the client of `user` has, if the owner accesses the store through `disk`.
    pub fn of(user: u32, disk: &OsDisk) -> Self {
        if user == 0 || user == effective_user() {
            Self::Process
        } else if user == disk.user() {
            Self::Directories
        } else {
            Self::Store
        }
    }

    /// Returns what a change of options needs that names these directories.
    pub fn to_configure(directories: &[DirectoryOptions]) -> Self {
        if directories.is_empty() { Self::Store } else { Self::Directories }
    }

    /// Fails with `Invalid` if this is less than `needed`.
    pub fn require(self, needed: Self) -> Result<()> {
        if self >= needed {
            return Ok(());
        }
        let text = "the call would use the rights of another user, whose process has the store \
                    open: make it as that user or as root";
        Err(Error::new(ErrorKind::Invalid, text))
    }
}
