//! Creates the root of a new store and new segment directories. If they are refused, for example
//! because a path is mistyped, nothing is left behind.

use std::path::{Path, PathBuf};

use crate::directory::root::registry_path;
use crate::directory::{resolve, split_lists};
use crate::disk::{Disk, EntryKind, PAGE_BYTES, is_denied};
use crate::error::Result;
use crate::options::{DirectoryOptions, Role};
use crate::retention::Directory;

/// Creates the root of a new store or queue, checks the `given` directories, and with `create`
/// makes the missing ones. This precedes the lock of the root, whose file cannot be removed again:
/// another process may have opened it.
///
/// # Errors
/// Those of [`resolve`], or any error of the disk.
pub fn create_root(
    disk: &dyn Disk,
    root: &Path,
    given: &[DirectoryOptions],
    create: bool,
) -> Result<()> {
    let given = split_lists(disk, given, None)?;
    let mut paths = vec![root];
    paths.extend(given.iter().map(|directory| directory.path.as_path()));
    undo_on_error(disk, &paths, || {
        disk.make_dir(root)?;
        let found = resolve(disk, root, &given, None, create);
        let outcome = found.and_then(|found| check_permissions(disk, &found));
        // Another process is creating the store, and has labeled the directories.
        if outcome.is_err() && disk.stat(&registry_path(root))?.is_some() {
            return Ok(());
        }
        outcome
    })
}

/// Fails if the store may not create files in a directory. Only the holder of its lock can try out
/// the rest.
fn check_permissions(disk: &dyn Disk, directories: &[Directory]) -> Result<()> {
    for directory in directories {
        if directory.role != Role::ReadOnly
            && let Err(error) = disk.create(&directory.path, PAGE_BYTES)
            && is_denied(&error)
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Calls `create`. If it fails, removes the directories that it has made for `paths`, as far as
/// they are empty and no store has labeled them.
pub(super) fn undo_on_error<T>(
    disk: &dyn Disk,
    paths: &[&Path],
    create: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let mut missing: Vec<PathBuf> = Vec::new();
    for path in paths {
        let is_missing = |dir: &&Path| matches!(disk.stat(dir), Ok(None));
        missing.extend(path.ancestors().take_while(is_missing).map(Path::to_owned));
    }
    let outcome = create();
    if outcome.is_err() {
        remove_unused(disk, &missing);
    }
    outcome
}

/// Errors are ignored: the caller has one to report.
fn remove_unused(disk: &dyn Disk, dirs: &[PathBuf]) {
    let mut found = Vec::new();
    for dir in dirs {
        if let Ok(Some(stat)) = disk.stat(dir)
            && stat.kind == EntryKind::Directory
            && matches!(disk.label(dir), Ok(None))
        {
            found.push(stat.canonical);
        }
    }
    // A directory sorts before those inside it.
    found.sort();
    for dir in found.iter().rev() {
        let _ = disk.remove(dir);
    }
}
