//! Directories that the store creates itself, and which therefore must not be symbolic links.

use std::path::Path;

use super::Disk;
use crate::error::{Error, ErrorKind, Result};

/// Returns true if `dir` exists. The store itself creates the last `depth` components of this path.
///
/// # Errors
/// `Invalid` if one of these components is a symbolic link: it could lead to the files of another
/// store.
pub fn store_dir_exists(disk: &dyn Disk, dir: &Path, depth: usize) -> Result<bool> {
    let Some(found) = disk.stat(dir)? else { return Ok(false) };
    let base = dir.ancestors().nth(depth).unwrap_or(dir);
    let below = dir.strip_prefix(base).unwrap_or(dir);
    if disk.stat(base)?.is_some_and(|base| base.canonical.join(below) == found.canonical) {
        return Ok(true);
    }
    let text = "unexpected symbolic link in the path of a directory that the store creates itself";
    Err(Error::new(ErrorKind::Invalid, text).at(dir))
}
