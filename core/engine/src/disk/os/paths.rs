//! Creates, replaces, renames and removes names, and makes that durable.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use super::calls;
use super::mode::Mode;
use super::opening::{open_dir, parent_of};

/// Prefix of the temporary names of unnamed files in the private directory, on file systems
/// without `O_TMPFILE`. A file with this prefix at startup was left by a killed process. The
/// process that holds the store's lock may remove it.
pub(crate) const UNNAMED_PREFIX: &str = "unnamed-";

/// Creates missing directories from the top. Each name is made durable before the next directory is
/// created.
pub(super) fn make_dir(dir: &Path, mode: Mode) -> io::Result<()> {
    make_dir_with(dir, mode, sync_dir)
}

/// Creates missing directories from the top, and calls `created_in` with the parent of each.
pub(super) fn make_dir_with(
    dir: &Path,
    mode: Mode,
    created_in: fn(&Path) -> io::Result<()>,
) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = parent_of(dir);
    if parent != dir {
        make_dir_with(parent, mode, created_in)?;
    }
    match mode.create_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => {}
        outcome => outcome?,
    }
    created_in(parent)
}

/// Directory fsync. `EINVAL` is ignored: some file systems return it because they do not need the
/// call.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    match open_dir(dir)?.sync_all() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        outcome => outcome,
    }
}

/// Writes a temporary file in the same directory, makes it durable and renames it to `path`.
pub(super) fn replace(path: &Path, bytes: &[u8], mode: Mode) -> io::Result<()> {
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    let temporary = path.with_file_name(format!(".{}.new", name.to_string_lossy()));
    let outcome =
        write_durably(&temporary, bytes, mode).and_then(|()| fs::rename(&temporary, path));
    if outcome.is_err() {
        // Ignore errors here: the first error is the one to report.
        let _ = fs::remove_file(&temporary);
    }
    outcome?;
    sync_dir(parent_of(path))
}

fn write_durably(path: &Path, bytes: &[u8], mode: Mode) -> io::Result<()> {
    calls::check_length(bytes.len() as u64)?;
    let file = match mode.create_file(path) {
        // A killed process or an attacker has left it. It is not written to.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            remove(path)?;
            mode.create_file(path)?
        }
        created => created?,
    };
    (&*file).write_all(bytes)?;
    file.sync_all()
}

/// Renames a file unless the target exists. That check is a separate call where the file system
/// does not support it.
pub(super) fn rename_no_replace(from: &Path, to: &Path) -> io::Result<()> {
    match calls::rename_no_replace(from, to) {
        Err(error) if calls::is_unsupported(&error) => {
            // The lock of the store excludes other processes. A new link would be atomic, but
            // mergerfs caches each link on its own, so a mapping would miss later writes.
            match fs::symlink_metadata(to) {
                Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => fs::rename(from, to),
                Err(error) => Err(error),
            }
        }
        outcome => outcome,
    }
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        // The error for a directory differs between systems.
        Err(_) if fs::symlink_metadata(path).is_ok_and(|found| found.is_dir()) => {
            fs::remove_dir(path)
        }
        outcome => outcome,
    }
}
