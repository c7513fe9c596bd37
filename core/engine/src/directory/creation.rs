//! Removes what a failed opening has created, unless it has become a store
//! (`docs/design/directories.md`).
//!
//! Only the lock file and empty directories without a label are removed, under their locks. So an
//! open store loses nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::resolve::{resolve_existing_part, split_lists};
use super::root::{default_directory, default_queue_directory, registry_path};
use crate::disk::Disk;
use crate::error::Result;
use crate::files::{LOCK, private_dir};
use crate::options::DirectoryOptions;

/// Calls `open`, which may create a store or record queue at `root` with the `given` directories.
/// If it fails before it has written the registry, removes the paths that were missing before.
///
/// # Errors
/// Those of `open`.
pub fn undoing_creation<T>(
    disk: &dyn Disk,
    root: &Path,
    given: &[DirectoryOptions],
    open: impl FnOnce() -> Result<T>,
) -> Result<T> {
    // The opening has the better explanation for a path that cannot be examined.
    let Ok(Some(creation)) = Creation::plan(disk, root, given) else { return open() };
    let opened = open();
    if opened.is_err()
        && let Err(error) = creation.undo()
    {
        log::debug!("cannot remove all that the opening has created: {error}");
    }
    opened
}

/// The canonical paths of a store that does not exist yet.
struct Creation<'a> {
    disk: &'a dyn Disk,
    root: PathBuf,
    directories: Vec<PathBuf>,
    /// The paths that the opening may create, including parents.
    missing: BTreeSet<PathBuf>,
}

impl<'a> Creation<'a> {
    /// Returns `None` if the store exists.
    fn plan(disk: &'a dyn Disk, root: &Path, given: &[DirectoryOptions]) -> Result<Option<Self>> {
        if exists(disk, &registry_path(root))? {
            return Ok(None);
        }
        let root = resolve_existing_part(disk, root)?;
        let mut directories = vec![default_directory(&root), default_queue_directory(&root)];
        for directory in split_lists(disk, given, None)? {
            directories.push(resolve_existing_part(disk, &directory.path)?);
        }
        let mut missing = BTreeSet::new();
        for path in directories.iter().chain(&[root.join(LOCK), private_dir(&root)]) {
            for path in path.ancestors() {
                if exists(disk, path)? {
                    break;
                }
                missing.insert(path.to_owned());
            }
        }
        Ok(Some(Self { disk, root, directories, missing }))
    }

    fn undo(&self) -> Result<()> {
        let Self { disk, ref root, .. } = *self;
        let lock_file = root.join(LOCK);
        // Without that file, the opening has failed early, and any new root is that of another one.
        if !exists(disk, &lock_file)? || exists(disk, &registry_path(root))? {
            return Ok(());
        }
        let mut locks = Vec::new();
        if exists(disk, &private_dir(root))? {
            // The owner of a shared store takes this one first.
            locks.push(disk.lock(&private_dir(root))?);
        }
        locks.push(disk.lock(&lock_file)?);
        if exists(disk, &registry_path(root))? {
            return Ok(());
        }
        for dir in self.missing.iter().rev() {
            if !lock_file.starts_with(dir) {
                // It may never have been created, or be in use.
                drop(self.remove_if_unused(dir));
            }
        }
        if self.missing.contains(&lock_file) {
            disk.remove(&lock_file)?;
        }
        // Some file systems keep a lock file in its directory while it is open.
        drop(locks);
        for dir in root.ancestors().filter(|dir| self.missing.contains(*dir)) {
            self.remove_if_unused(dir)?;
        }
        Ok(())
    }

    fn remove_if_unused(&self, dir: &Path) -> Result<()> {
        let disk = self.disk;
        // This also fails for anything but a directory. A broken link has counted as missing.
        if disk.label(dir)?.is_some() || resolve_existing_part(disk, dir)? != dir {
            return Ok(());
        }
        if !self.directories.iter().any(|directory| directory == dir) {
            return disk.remove(dir);
        }
        let _lock = disk.lock(dir)?;
        if disk.label(dir)?.is_none() {
            // This removes its lock file, if it has one.
            disk.set_label(dir, None)?;
            disk.remove(dir)?;
        }
        Ok(())
    }
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool> {
    Ok(disk.identity(path)?.is_some())
}
