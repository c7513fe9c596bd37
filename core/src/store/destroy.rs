//! Deletion of a store: removes its own files from all its directories, and no others.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use spanlog_engine::directory::{
    Policy, Registry, aside_dirs, check_labels, check_ownership, claim_links, default_directory,
    follow_labels, is_given, is_labeled_for, lock_directories, read_registry,
    refuse_segment_directory, remove_mirrors, remove_segment_reserve, remove_unnamed_files,
    resolve, select_given, write_registry,
};
use spanlog_engine::disk::{Disk, EntryKind, store_dir_exists};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{DESTROYING, FileKind, LOCK, StoreFile, private_dir, with_remedy};
use spanlog_engine::maintenance::cleaner::remove_moved_keys;
use spanlog_engine::options::Role;
use spanlog_engine::recovery::condemn_log;

use crate::options::Options;

/// See [`Store::destroy`](crate::Store::destroy).
pub fn destroy(disk: &dyn Disk, root: &Path, options: &Options) -> Result<()> {
    let root = find_root(disk, root)?;
    let directories = directories(disk, &root, options).map_err(with_remedy)?;
    if directories.is_empty()
        && disk.stat(&root.join(LOCK))?.is_none()
        && disk.stat(&marker_path(&root))?.is_none()
    {
        return Err(not_found(&root));
    }
    let lock = disk.lock(&root.join(LOCK))?;
    let directory_locks = lock_directories(disk, &directories)?;
    // From here on the store cannot be opened. Destroying it again resumes the deletion.
    disk.make_dir(&private_dir(&root))?;
    disk.replace(&marker_path(&root), b"")?;
    for dir in &directories {
        remove_segments(disk, dir)?;
    }
    // Some file systems keep a lock file in its directory while it is open.
    drop(directory_locks);
    for dir in &directories {
        remove_directory(disk, dir)?;
    }
    remove_unnamed(disk, &private_dir(&root))?;
    for file in StoreFile::ALL {
        remove_files(disk, &file.dir(&root), file.depth(), file)?;
    }
    drop(lock);
    remove_if_empty(disk, &root)
}

/// See [`Store::discard_log`](crate::Store::discard_log).
pub fn discard_log(disk: &dyn Disk, root: &Path, options: &Options) -> Result<Options> {
    if !options.directories.is_empty() {
        // They may have outlived the disk of the root.
        disk.make_dir(root)?;
    }
    let root = find_root(disk, root)?;
    let _lock = disk.lock(&root.join(LOCK))?;
    claim_links(disk, &root, options.adopt)?;
    let mut registry = match read_registry(disk, &root) {
        Err(error) if error.kind() == ErrorKind::Corrupt => None,
        registry => registry?,
    };
    let directories = keep_usable(disk, &root, options, registry.as_mut())?;
    let _directory_locks = lock_directories(disk, &directories)?;
    let mut kept = vec![FileKind::Lock, FileKind::Replication, FileKind::Agent, FileKind::Saved];
    disk.make_dir(&private_dir(&root))?;
    // An interrupted call is then repeated.
    condemn_log(disk, &root)?;
    for dir in &directories {
        remove_segments(disk, dir)?;
        if registry.is_none() {
            disk.set_label(dir, None)?;
        }
        disk.sync_dir(dir)?;
    }
    if let Some(registry) = &registry {
        write_registry(disk, &root, registry)?;
        kept.push(FileKind::Registry);
        if Policy::read::<Options>(disk, &root).is_ok() {
            kept.push(FileKind::Policy);
        }
    }
    for file in StoreFile::ALL.iter().filter(|file| !kept.contains(&file.kind)) {
        if file.kind == FileKind::Destroying {
            // No power failure may bring the other files back without the marker.
            disk.sync_dir(&root)?;
            disk.sync_dir(&private_dir(&root))?;
        }
        remove_files(disk, &file.dir(&root), file.depth(), file)?;
    }
    let mut options = options.clone();
    if let Some(registry) = registry
        && !registry.directories.is_empty()
    {
        options.directories.clear();
    }
    Ok(options)
}

/// Returns the directories that a damaged store can write, and removes the others from `registry`.
fn keep_usable(
    disk: &dyn Disk,
    root: &Path,
    options: &Options,
    mut registry: Option<&mut Registry>,
) -> Result<Vec<PathBuf>> {
    follow_labels(disk, registry.as_deref_mut())?;
    let default = default_directory(root);
    let requested = select_given(disk, root, &options.for_engine(), registry.as_deref())?;
    let mut usable = Vec::new();
    let mut had_default = disk.stat(&default)?.is_some();
    if let Some(registry) = registry {
        let found = resolve(disk, root, &requested, Some(registry), false)?;
        let known = std::mem::take(&mut registry.directories);
        had_default = known.is_empty() || known.iter().any(|one| one.path == default);
        for directory in found.into_iter().filter(|one| known.iter().any(|old| old.id == one.id)) {
            if directory.is_online() && directory.role != Role::ReadOnly {
                usable.push(directory.path.clone());
                registry.directories.push(directory);
            } else {
                let path = directory.path.display();
                log::warn!("no longer using {path}: `spanlog disks add` adds a new disk");
            }
        }
    } else if requested.is_empty() {
        if had_default {
            usable.push(default);
        }
    } else {
        for directory in &requested {
            // A mistyped option must not delete the segments of another store.
            if let Some(stat) = disk.stat(&directory.path)?
                && is_labeled_for(disk, root, &stat.canonical)?
                && !usable.contains(&stat.canonical)
            {
                usable.push(stat.canonical);
            }
        }
    }
    // Otherwise the log would move to the disk of the root, which may be a small one.
    if usable.is_empty() && options.directories.is_empty() && !had_default {
        let text = "no directory of the store is online or known: give them as an option";
        return Err(Error::new(ErrorKind::Offline, text).at(root));
    }
    usable
        .iter()
        .try_for_each(|dir| check_ownership(disk, root, dir, is_given(disk, &requested, dir)))?;
    Ok(usable)
}

fn find_root(disk: &dyn Disk, root: &Path) -> Result<PathBuf> {
    let stat = disk.stat(root)?.filter(|stat| stat.kind == EntryKind::Directory);
    let root = stat.ok_or_else(|| not_found(root))?.canonical;
    refuse_segment_directory(disk, &root)?;
    Ok(root)
}

fn not_found(root: &Path) -> Error {
    Error::new(ErrorKind::Invalid, "no store found").at(root)
}

/// Returns the store's segment directories, after checking that all its directories belong to it.
fn directories(disk: &dyn Disk, root: &Path, options: &Options) -> Result<Vec<PathBuf>> {
    let mut registry = read_registry(disk, root)?;
    follow_labels(disk, registry.as_mut())?;
    let given = select_given(disk, root, &options.for_engine(), registry.as_ref())?;
    if given.is_empty() && !options.directories.is_empty() {
        let text = "none of the given directories belongs to this store: check its root";
        return Err(Error::new(ErrorKind::Invalid, text).at(root));
    }
    let mut requested = given.clone();
    let default = default_directory(root);
    if given.is_empty() && registry.is_none() && disk.stat(&default)?.is_some() {
        requested.push(default.into());
    }
    let found = resolve(disk, root, &requested, registry.as_ref(), false)?;
    let was_interrupted = disk.stat(&marker_path(root))?.is_some();
    if let Some(directory) =
        found.iter().find(|directory| directory.offline.is_some() && !was_interrupted)
    {
        let text = "a directory of the store is offline: its segments cannot be deleted";
        return Err(Error::new(ErrorKind::Offline, text).at(&directory.path));
    }
    let online = found.into_iter().filter(|directory| directory.offline.is_none());
    let online: Vec<_> = online.map(|directory| directory.path).collect();
    if !options.adopt {
        let mut unnamed = online.clone();
        unnamed.retain(|dir| !is_given(disk, &given, dir));
        for dir in &online {
            check_ownership(disk, root, dir, !unnamed.contains(dir))?;
        }
        check_labels(disk, root, &unnamed)?;
    }
    Ok(online)
}

/// Returns the path of the marker that exists while the store is being deleted.
fn marker_path(root: &Path) -> PathBuf {
    private_dir(root).join(DESTROYING)
}

fn remove_segments(disk: &dyn Disk, dir: &Path) -> Result<()> {
    for entry in disk.list(dir)? {
        if entry.kind == EntryKind::File && StoreFile::SEGMENT.has_name(&entry.name) {
            disk.remove(&dir.join(entry.name))?;
        }
    }
    remove_mirrors(disk, dir)?;
    remove_moved_keys(disk, dir, &BTreeSet::new())?;
    remove_segment_reserve(disk, dir)
}

/// Removes what the store has in a segment directory besides its segments.
fn remove_directory(disk: &dyn Disk, dir: &Path) -> Result<()> {
    disk.set_label(dir, None)?;
    for aside in aside_dirs(dir) {
        if store_dir_exists(disk, &aside, 1)? {
            remove_files(disk, &aside, 0, &StoreFile::SAVED)?;
        }
    }
    remove_unnamed(disk, dir)?;
    remove_if_empty(disk, dir)
}

/// Removes the store's files that are `depth` directories below `dir`, and directories that become
/// empty. Keeps all other files, and does not follow symbolic links below `dir`.
fn remove_files(disk: &dyn Disk, dir: &Path, depth: usize, file: &StoreFile) -> Result<()> {
    let Some(stat) = disk.stat(dir)? else { return Ok(()) };
    if stat.kind != EntryKind::Directory {
        return Ok(());
    }
    remove_unnamed(disk, dir)?;
    for entry in disk.list(dir)? {
        let path = dir.join(&entry.name);
        match entry.kind {
            // A file system has this directory at its root.
            EntryKind::Directory if depth > 0 && entry.name != "lost+found" => {
                remove_files(disk, &path, depth - 1, file)?;
            }
            EntryKind::Directory => {}
            _ if depth == 0 && file.has_name(final_name(&entry.name)) => {
                disk.remove(&path)?;
            }
            _ => {}
        }
    }
    remove_if_empty(disk, dir)
}

/// Removes temporary files that a killed process left.
fn remove_unnamed(disk: &dyn Disk, dir: &Path) -> Result<()> {
    remove_unnamed_files(disk, dir)?;
    let private = private_dir(dir);
    if disk.stat(&private)?.is_some() { remove_if_empty(disk, &private) } else { Ok(()) }
}

/// Returns the final name of a temporary file: `NAME` for `.NAME.new`.
fn final_name(name: &str) -> &str {
    let written = name.strip_prefix('.').and_then(|name| name.strip_suffix(".new"));
    written.unwrap_or(name)
}

/// Removes `dir` if it is empty. Errors are ignored: a mount point cannot be removed.
fn remove_if_empty(disk: &dyn Disk, dir: &Path) -> Result<()> {
    if disk.list(dir)?.is_empty()
        && let Err(error) = disk.remove(dir)
    {
        log::debug!("cannot remove an empty directory: {error}");
    }
    Ok(())
}
