//! Files that the process cannot or must not access: another user owns them, they have the wrong
//! type, or a symbolic link leads to them.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{Access, Disk, Entry, File};
use crate::error::{Error, ErrorKind, Result};

/// The remedy for a denied access.
const GRANT_ACCESS: &str =
    "give this user access to it and its directory, for example with chown -R";

/// Returns a function that turns an I/O error of `operation` on `path` into an [`Error`].
pub(super) fn failed<'a>(
    operation: &'a str,
    path: &'a Path,
) -> impl FnOnce(io::Error) -> Error + 'a {
    move |source| {
        let error = Error::io(operation, path, source);
        if is_denied(&error) { error.with_advice(GRANT_ACCESS) } else { error }
    }
}

/// Returns true if the permissions of a file or directory forbid the operation.
pub fn is_denied(error: &Error) -> bool {
    error.io_error().is_some_and(|source| source.kind() == io::ErrorKind::PermissionDenied)
}

/// Returns true if a path did not exist. A writer may have created it since.
pub(crate) fn is_not_found(error: &Error) -> bool {
    error.io_error().is_some_and(is_missing)
}

/// Like [`is_not_found`], for an error of the operating system.
pub(super) fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Turns a "not found" error into `None`. This includes paths that lead through a regular file.
pub fn none_if_missing<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Ok(found) => Ok(Some(found)),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns true if access was denied, or if a file or directory has the wrong type. Unlike an error
/// of the device, this lasts until an operator changes it.
pub(crate) fn is_inaccessible(error: &Error) -> bool {
    let Some(source) = error.io_error() else { return false };
    match source.kind() {
        io::ErrorKind::PermissionDenied
        | io::ErrorKind::IsADirectory
        | io::ErrorKind::NotADirectory => true,
        // Not a regular file.
        io::ErrorKind::InvalidInput => source.raw_os_error().is_none(),
        _ => false,
    }
}

/// Lists a directory of an index, which has no entries if it is missing. The writer removes such
/// directories at any time, so asking first whether one exists would not do.
pub(crate) fn list_if_exists(disk: &dyn Disk, dir: &Path) -> Result<Vec<Entry>> {
    match disk.list(dir) {
        // A file in its place has to be reported.
        Err(error) if is_not_found(&error) && !is_inaccessible(&error) => Ok(Vec::new()),
        outcome => outcome,
    }
}

/// Fails if the file is [inaccessible](is_inaccessible). Leaves other errors to its first use.
pub(crate) fn check_access(disk: &dyn Disk, path: &Path, access: Access) -> Result<()> {
    match disk.open(path, access) {
        Err(error) if is_inaccessible(&error) => Err(error),
        _ => Ok(()),
    }
}

/// Opens a small file for writing. If the process may only read it, replaces it with a copy of its
/// own. Requires: no other process writes the file.
pub fn open_or_take_over(disk: &dyn Disk, path: &Path) -> Result<Arc<dyn File>> {
    let error = match disk.open(path, Access::Write) {
        Err(error) if is_denied(&error) => error,
        outcome => return outcome,
    };
    let Some(bytes) = disk.read(path)? else { return Err(error) };
    disk.replace(path, &bytes)?;
    log::warn!("replaced a file that is not writable with a copy: {}", path.display());
    disk.open(path, Access::Write)
}

/// Returns true if `dir` exists. The store itself creates the last `depth` components of this path.
///
/// # Errors
/// `Invalid` if one of these components is a symbolic link: it could lead to the files of another
/// store.
pub fn store_dir_exists(disk: &dyn Disk, dir: &Path, depth: usize) -> Result<bool> {
    let Some(found) = disk.stat(dir)? else { return Ok(false) };
    let base = dir.ancestors().nth(depth).unwrap_or(dir);
    let below = dir.strip_prefix(base).unwrap_or(dir);
    if let Some(base) = disk.stat(base)?
        && base.canonical.join(below) == found.canonical
    {
        return Ok(true);
    }
    let text = "unexpected symbolic link in the path of a directory that the store creates itself";
    Err(Error::new(ErrorKind::Invalid, text).at(dir))
}
