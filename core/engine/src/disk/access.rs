//! Files that the process cannot access: another user owns them, or they have the wrong type.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{Access, Disk, File};
use crate::error::{Error, Result};

/// The remedy for a denied access.
pub(super) const GRANT_ACCESS: &str =
    "give this user access to it and its directory, for example with chown -R";

/// Returns true if the permissions of a file or directory forbid the operation.
pub fn is_denied(error: &Error) -> bool {
    error.io_error().is_some_and(|source| source.kind() == io::ErrorKind::PermissionDenied)
}

/// Returns true if access was denied, or if a file or directory has the wrong type. Unlike an error
/// of the device, this lasts until an operator changes it.
pub(crate) fn is_inaccessible(error: &Error) -> bool {
    error.io_error().is_some_and(|source| match source.kind() {
        io::ErrorKind::PermissionDenied
        | io::ErrorKind::IsADirectory
        | io::ErrorKind::NotADirectory => true,
        // Not a regular file.
        io::ErrorKind::InvalidInput => source.raw_os_error().is_none(),
        _ => false,
    })
}

/// Fails if the file is [inaccessible](is_inaccessible). Leaves other errors to its first use.
pub(crate) fn check_access(disk: &dyn Disk, path: &Path, access: Access) -> Result<()> {
    disk.open(path, access).err().filter(is_inaccessible).map_or(Ok(()), Err)
}

/// Opens a small file for writing. If the process may only read it, replaces it with a copy of its
/// own. Requires: no other process writes the file.
pub fn open_or_take_over(disk: &dyn Disk, path: &Path) -> Result<Arc<dyn File>> {
    disk.open(path, Access::Write).or_else(|error| {
        let bytes = if is_denied(&error) { disk.read(path)? } else { None };
        disk.replace(path, &bytes.ok_or(error)?)?;
        log::warn!("replaced a file that is not writable with a copy: {}", path.display());
        disk.open(path, Access::Write)
    })
}
