//! Decides whether a store may change a directory. Both have to say so: the store by its registry
//! or by a symbolic link, and the directory by its label or by its place in the root. The files of
//! a store can name any path, so they prove nothing by themselves.

use std::path::{Path, PathBuf};

use super::registry::{link_label, parse_label, root_of_label, root_of_link_label};
use super::root::{holds_segments, read_registry, registry_path};
use crate::disk::{
    Disk, EntryKind, Lock, PRIVATE_DIR, is_out_of_resources, ok_unless_exhausted, store_dir_exists,
};
use crate::error::{Error, ErrorKind, Result};
use crate::files::{CHECKPOINT, KEYS, LOCK, QUEUES, SAVED, StoreFile, private_dir};

/// The directories in the root that an operator may move to another disk and replace by a link.
const MOVABLE: [&str; 3] = [PRIVATE_DIR, QUEUES, KEYS];

/// Returns an error unless the store at `root` may change the segment directory `dir`.
/// `is_requested` is true if the caller has named it, which stands in for a missing label.
///
/// A directory whose label names a root that no longer has the store is accepted: the store was
/// moved.
///
/// # Errors
/// `Foreign`, with the root to which the directory belongs if that is known.
pub fn check_ownership(disk: &dyn Disk, root: &Path, dir: &Path, is_requested: bool) -> Result<()> {
    let dir = &match disk.stat(dir)? {
        Some(stat) => stat.canonical,
        None => dir.to_owned(),
    };
    let label = disk.label(dir)?.unwrap_or_default();
    let ids = parse_label(&label);
    if ids.is_none() && is_requested {
        return Ok(());
    }
    if ids.is_none() && !dir.starts_with(root) {
        let text = "the directory is outside the root and has no label of the store; if it belongs \
                    to the store, pass it as one of the directories";
        return Err(Error::new(ErrorKind::Foreign, text).at(dir));
    }
    let Some(((store, _), named)) = ids.zip(root_of_label(&label)) else {
        return refuse_other_root(disk, root, dir);
    };
    if is_same(disk, &named, root)? {
        return Ok(());
    }
    let is_still_used = match read_registry(disk, &named) {
        Ok(Some(other)) if other.store == store => {
            // A copy of the directory keeps its label.
            !dir.starts_with(root) || other.directories.iter().any(|listed| listed.path == *dir)
        }
        Ok(_) => false,
        Err(error) if is_out_of_resources(&error) => return Err(error),
        Err(error) => {
            let text = format!(
                "cannot check whether another store still uses the directory ({error}); if this \
                 store was moved, take over the directory with the option `adopt`"
            );
            return Err(Error::new(ErrorKind::Foreign, text).at(dir));
        }
    };
    if is_still_used { Err(belongs_to(&named, dir)) } else { Ok(()) }
}

/// Locks the segment directories of a closed store in order to change them, so that no other root
/// that uses them can be open. Requires: the root is locked.
///
/// # Errors
/// `Locked` if one is in use, or an error of the disk.
pub fn lock_directories(disk: &dyn Disk, dirs: &[PathBuf]) -> Result<Vec<Lock>> {
    let mut locks = Vec::new();
    for dir in dirs {
        locks.push(disk.lock(dir)?);
        // A disk that refuses this must not prevent changes on the others.
        if let Err(error) = disk.confirm_lock(dir)
            && (error.kind() == ErrorKind::Locked || is_out_of_resources(&error))
        {
            return Err(error);
        }
    }
    Ok(locks)
}

/// Returns true if `dir` belongs to the store at `root`, as far as that shows without a registry.
pub fn is_labeled_for(disk: &dyn Disk, root: &Path, dir: &Path) -> Result<bool> {
    let label = disk.label(dir)?.unwrap_or_default();
    Ok(dir.starts_with(root) || root_of_label(&label).is_some_and(|owner| owner == root))
}

/// Checks the symbolic links that the canonical path `root` has in place of directories, and labels
/// their targets, so that no other store can use them. With `adopt`, any target is taken over.
///
/// # Errors
/// `Foreign` if a target belongs to another store or program; `Invalid` for a link at a lower
/// level; or an error of [`Disk::prepare_dir`].
pub fn claim_links(disk: &dyn Disk, root: &Path, adopt: bool) -> Result<()> {
    let label = link_label(root);
    for name in MOVABLE {
        let link = root.join(name);
        let Some(target) = link_target(disk, &link)? else { continue };
        let old = disk.label(&target)?;
        if old.as_ref() == Some(&label) {
            continue;
        }
        if !adopt {
            refuse_other_root(disk, root, &target)?;
            refuse_claimed(disk, root, &target, old.as_deref())?;
            refuse_other_files(disk, root, &link)?;
        }
        disk.prepare_dir(&link)?;
        disk.set_label(&target, Some(&label))?;
    }
    refuse_lower_links(disk, root)
}

/// Like [`claim_links`] and [`check_ownership`] of `dirs`, before everything is deleted: only a
/// label that already names `root` is enough for that.
///
/// # Errors
/// `Foreign` for any other directory outside the root; `Invalid` for a link at a lower level.
pub fn check_labels(disk: &dyn Disk, root: &Path, dirs: &[PathBuf]) -> Result<()> {
    let text = "the label of the directory does not name this root; if it belongs to the store, \
                use the option `adopt`";
    for name in MOVABLE {
        if let Some(target) = link_target(disk, &root.join(name))?
            && disk.label(&target)? != Some(link_label(root))
        {
            return Err(Error::new(ErrorKind::Foreign, text).at(&target));
        }
    }
    for dir in dirs {
        if !is_labeled_for(disk, root, dir)? {
            return Err(Error::new(ErrorKind::Foreign, text).at(dir));
        }
    }
    refuse_lower_links(disk, root)
}

fn refuse_lower_links(disk: &dyn Disk, root: &Path) -> Result<()> {
    for name in [QUEUES, SAVED] {
        store_dir_exists(disk, &private_dir(root).join(name), 1)?;
    }
    Ok(())
}

/// Returns true if `path` is a link to a directory with segments.
pub(super) fn is_link_to_segments(disk: &dyn Disk, path: &Path) -> Result<bool> {
    Ok(link_target(disk, path)?.is_some() && holds_segments(disk, path)?)
}

/// Returns the directory to which `path` leads, if it is a link. Requires: its parent is canonical.
fn link_target(disk: &dyn Disk, path: &Path) -> Result<Option<PathBuf>> {
    let Some(stat) = disk.stat(path)? else { return Ok(None) };
    let is_link = stat.kind == EntryKind::Directory && stat.canonical != path;
    if is_link { Ok(Some(stat.canonical)) } else { Ok(None) }
}

/// Fails if the nearest root around `dir`, of spanlog or of RocketMQ, is not `root`.
fn refuse_other_root(disk: &dyn Disk, root: &Path, dir: &Path) -> Result<()> {
    for above in dir.ancestors().skip(1) {
        if above == root {
            break;
        }
        if is_other_root(disk, root, above)? {
            return if is_same(disk, above, root)? { Ok(()) } else { Err(belongs_to(above, dir)) };
        }
    }
    Ok(())
}

/// Returns true if `dir` is a root, and not just the place to which `.spanlog` of `root` was moved.
fn is_other_root(disk: &dyn Disk, root: &Path, dir: &Path) -> Result<bool> {
    if disk.stat(&registry_path(dir))?.is_none() {
        let has_lock = disk.stat(&dir.join(LOCK))?.is_some();
        return Ok(has_lock && disk.stat(&dir.join(CHECKPOINT))?.is_some());
    }
    let is_ours = is_same(disk, &private_dir(dir), &private_dir(root))?;
    Ok(!is_ours || disk.stat(&dir.join(LOCK))?.is_some())
}

/// Fails if the `label` of the target of a link shows that it has another use.
fn refuse_claimed(disk: &dyn Disk, root: &Path, target: &Path, label: Option<&str>) -> Result<()> {
    let Some(label) = label else { return Ok(()) };
    let Some(named) = root_of_link_label(label) else {
        let text = "a symbolic link in the root leads to a segment directory";
        return Err(Error::new(ErrorKind::Foreign, text).at(target));
    };
    for name in MOVABLE {
        if is_same(disk, &named.join(name), target)? && !is_same(disk, &named, root)? {
            return Err(belongs_to(&named, target));
        }
    }
    Ok(())
}

/// Fails if there is a file below `link` that a store would not have there.
fn refuse_other_files(disk: &dyn Disk, root: &Path, link: &Path) -> Result<()> {
    let mut dirs = vec![link.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in disk.list(&dir)? {
            let path = dir.join(&entry.name);
            if ["lost+found", PRIVATE_DIR].contains(&entry.name.as_str()) {
                continue;
            }
            if entry.kind == EntryKind::Directory {
                dirs.push(path);
            } else if !is_store_file(root, &path) {
                let text = "a symbolic link in the root leads to a directory with other files; if \
                            it belongs to the store, take it over with the option `adopt`";
                return Err(Error::new(ErrorKind::Foreign, text).at(&path));
            }
        }
    }
    Ok(())
}

fn is_store_file(root: &Path, path: &Path) -> bool {
    let Some(file) = StoreFile::below(root, path) else { return false };
    // Only the number of its directory tells the file of a consume queue from a segment.
    let dir = path.parent().and_then(Path::file_name).unwrap_or_default();
    file.depth() == 0 || dir.to_string_lossy().parse::<u32>().is_ok()
}

/// Returns true if both paths lead to the same directory.
fn is_same(disk: &dyn Disk, one: &Path, other: &Path) -> Result<bool> {
    if one == other {
        return Ok(true);
    }
    let Some(one) = ok_unless_exhausted(disk.stat(one))?.flatten() else { return Ok(false) };
    let Some(other) = disk.stat(other)? else { return Ok(false) };
    Ok(one.device == other.device && one.inode == other.inode)
}

fn belongs_to(other: &Path, dir: &Path) -> Error {
    let text = format!(
        "the directory belongs to the store {}; if this store is a copy of it, open the copy \
         read-only, or take over the directory with the option `adopt`",
        other.display()
    );
    Error::new(ErrorKind::Foreign, text).at(dir)
}
