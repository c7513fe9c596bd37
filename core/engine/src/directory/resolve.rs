//! Finds the directories of a store, given those that the caller requests and those in the
//! registry.

use std::mem;
use std::path::{Path, PathBuf, absolute};

use crate::directory::PRIVATE_DIR;
use crate::directory::registry::{Registry, parse_label, root_of_label};
use crate::directory::retention::Directory;
use crate::directory::root::{holds_segments, is_root, labels_are_lost};
use crate::disk::{Disk, EntryKind, Stat, is_out_of_resources, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::options::{DirectoryOptions, Role};

/// Finds every directory of the store: first the requested ones in the given order, then the others
/// in the registry. A registered directory that is offline is not an error here. A new directory
/// gets an id that is not registered. With `create`, it is made if it is missing, once all
/// directories have passed the checks.
///
/// # Errors
/// `Invalid` if a directory is given twice or inside another one. `Foreign` if a directory
/// belongs to another store.
pub fn resolve(
    disk: &dyn Disk,
    root: &Path,
    requested: &[DirectoryOptions],
    registry: Option<&Registry>,
    create: bool,
) -> Result<Vec<Directory>> {
    let plan = Plan::new(disk, root, requested, registry, create)?;
    if plan.missing.is_empty() {
        return Ok(plan.directories);
    }
    for path in &plan.missing {
        disk.make_dir(path)?;
    }
    Ok(Plan::new(disk, root, requested, registry, false)?.directories)
}

/// Corrects the paths of directories whose disks have exchanged their mount points. Role and
/// thresholds belong to the id in the label, so they stay with the disk. A directory whose disk is
/// missing gets the path that has become free.
pub fn follow_labels(disk: &dyn Disk, registry: Option<&mut Registry>) -> Result<()> {
    let Some(registry) = registry else { return Ok(()) };
    let directories = &mut registry.directories;
    if directories.len() < 2 {
        return Ok(());
    }
    // Each path, with the store and the directory that its label names.
    let mut places = Vec::new();
    for directory in directories.iter() {
        let label = ok_unless_exhausted(disk.label(&directory.path))?.flatten();
        places.push((directory.path.clone(), label.as_deref().and_then(parse_label)));
    }
    for (at, directory) in directories.iter().enumerate() {
        let wanted = Some((registry.store, directory.id));
        if places[at].1 != wanted
            && let Some(other) = places.iter().position(|(_, label)| *label == wanted)
        {
            places.swap(at, other);
        }
    }
    for (directory, (path, _)) in directories.iter_mut().zip(places) {
        directory.path = path;
    }
    Ok(())
}

/// What [`resolve`] would return and create. Making a plan changes nothing.
pub(super) struct Plan {
    pub(super) directories: Vec<Directory>,
    /// The paths of those that have to be created, as they were requested.
    missing: Vec<PathBuf>,
}

impl Plan {
    pub(super) fn new(
        disk: &dyn Disk,
        root: &Path,
        requested: &[DirectoryOptions],
        registry: Option<&Registry>,
        create: bool,
    ) -> Result<Self> {
        let registered = directories_of(registry);
        let mut directories: Vec<Directory> = Vec::new();
        let mut missing = Vec::new();
        for requested in requested {
            let mut new_id = registry.map_or(0, Registry::next_id);
            for directory in &directories {
                new_id = new_id.max(directory.id + 1);
            }
            let mut requested = requested.clone();
            if create && is_to_be_created(disk, registered, &requested)? {
                disk.check_writable(&requested.path)?;
                let path = resolve_existing_part(disk, &requested.path)?;
                missing.push(mem::replace(&mut requested.path, path));
                // It can exist after all, if the path leaves a missing directory with `..`.
                if disk.stat(&requested.path)?.is_none() {
                    let role = requested.role.unwrap_or_default();
                    directories.push(Directory::new(new_id, &requested.path, role));
                    continue;
                }
            }
            directories.push(resolve_requested(disk, root, &requested, registry, new_id)?);
        }
        if let Some(registry) = registry {
            add_registered(disk, root, registry, &mut directories)?;
        }
        check_distinct(disk, &directories)?;
        check_nesting(disk, root, registered, &directories)?;
        Ok(Self { directories, missing })
    }
}

/// Returns true if a new directory does not exist yet. A registered one is never created: the
/// result would be an empty mount point. Nor is one that only supplies segments: its path is
/// mistyped.
fn is_to_be_created(
    disk: &dyn Disk,
    registered: &[Directory],
    requested: &DirectoryOptions,
) -> Result<bool> {
    Ok(find_path(disk, registered, &requested.path).is_none()
        && requested.role != Some(Role::Retiring)
        && disk.stat(&requested.path)?.is_none())
}

/// Returns the canonical form that `path` has once its missing components are directories.
pub(super) fn resolve_existing_part(disk: &dyn Disk, path: &Path) -> Result<PathBuf> {
    if let Some(stat) = disk.stat(path)? {
        return Ok(stat.canonical);
    }
    let path = absolute(path).map_err(|error| Error::io("resolve path", path, error))?;
    let Some(parent) = path.parent() else { return Ok(path) };
    let mut resolved = resolve_existing_part(disk, parent)?;
    if let Some(name) = path.file_name() {
        resolved.push(name);
    } else {
        // The last component is `..`.
        resolved.pop();
    }
    // After such a component, the path can lead to a link again.
    match disk.stat(&resolved)? {
        Some(stat) => Ok(stat.canonical),
        None => Ok(resolved),
    }
}

/// Replaces each list of directories with its entries. A registered directory is never split, even
/// if it is offline.
///
/// # Errors
/// See [`DirectoryOptions::split`].
pub fn split_lists(
    disk: &dyn Disk,
    requested: &[DirectoryOptions],
    registry: Option<&Registry>,
) -> Result<Vec<DirectoryOptions>> {
    let registered = directories_of(registry);
    let mut entries = Vec::new();
    for list in requested {
        entries.extend(list.split(&|path| is_known(disk, registered, path))?);
    }
    Ok(entries)
}

/// Returns true if `path` leads to a registered directory, or exists.
fn is_known(disk: &dyn Disk, registered: &[Directory], path: &Path) -> bool {
    registered.iter().any(|directory| directory.path.starts_with(path))
        || matches!(disk.stat(path), Ok(Some(_)))
}

/// Returns the directories of a registry. A new store has none.
fn directories_of(registry: Option<&Registry>) -> &[Directory] {
    match registry {
        Some(registry) => &registry.directories,
        None => &[],
    }
}

/// Returns the registered directory at `path`, if there is one.
pub(super) fn find_path<'a>(
    disk: &dyn Disk,
    registered: &'a [Directory],
    path: &Path,
) -> Option<&'a Directory> {
    for entry in registered {
        if entry.path == path {
            return Some(entry);
        }
        if let Ok(Some(known)) = disk.stat(&entry.path)
            && let Ok(Some(wanted)) = disk.stat(path)
            && known.canonical == wanted.canonical
        {
            return Some(entry);
        }
    }
    None
}

/// The metadata and the label of a directory, or the reason why it is inaccessible.
type Inspected = std::result::Result<(Stat, Option<String>), String>;

pub(super) fn inspect(disk: &dyn Disk, path: &Path) -> Result<Inspected> {
    match try_inspect(disk, path) {
        Err(error) if !is_out_of_resources(&error) => Ok(Err(error.to_string())),
        outcome => outcome,
    }
}

fn try_inspect(disk: &dyn Disk, path: &Path) -> Result<Inspected> {
    let Some(stat) = disk.stat(path)? else { return Ok(Err("it does not exist".into())) };
    if stat.kind != EntryKind::Directory {
        return Ok(Err("it is not a directory".into()));
    }
    // The directories of a failed disk can remain in the cache, but they cannot be listed.
    disk.list(&stat.canonical)?;
    let label = disk.label(&stat.canonical)?;
    Ok(Ok((stat, label)))
}

/// Finds a directory that the caller requests. It gets `new_id` if it is not registered.
fn resolve_requested(
    disk: &dyn Disk,
    root: &Path,
    requested: &DirectoryOptions,
    registry: Option<&Registry>,
    new_id: u64,
) -> Result<Directory> {
    let known = find_path(disk, directories_of(registry), &requested.path);
    let (stat, label) = match (inspect(disk, &requested.path)?, known) {
        (Ok(found), _) => found,
        (Err(reason), Some(entry)) => {
            let role = requested.role.unwrap_or(entry.role);
            return Ok(Directory { role, offline: Some(reason), ..entry.clone() });
        }
        (Err(reason), None) => {
            let text = format!("cannot use the directory: {reason}");
            return Err(Error::new(ErrorKind::Invalid, text).at(&requested.path));
        }
    };
    let mut id = labeled_id(registry, label.as_deref(), &stat.canonical)?;
    if known.is_none()
        && let Some(registry) = registry
        && let Some(labeled) = id
        && let Some(namesake) = registry.find(labeled)
        && let Ok((_, other_label)) = inspect(disk, &namesake.path)?
        && other_label == label
        && !holds_segments(disk, &stat.canonical)?
    {
        // An addition has failed after it wrote the label, and a later one got the same id.
        id = None;
    }
    let id = id.or(known.map(|entry| entry.id));
    // An unregistered id in a label of this store is left over from a change that a crash or an
    // error interrupted. The directory is new.
    let entry = match (registry, id) {
        (Some(registry), Some(id)) => registry.find(id),
        _ => None,
    };
    let offline = match (label, registry, entry) {
        (None, Some(registry), Some(_)) => reason_if_unmounted(disk, root, registry, &stat)?,
        _ => None,
    };
    let entry = match entry {
        Some(entry) => entry.clone(),
        None => Directory::new(new_id, &stat.canonical, Role::default()),
    };
    let role = requested.role.unwrap_or(entry.role);
    let Stat { canonical: path, device, inode, .. } = stat;
    let whole_disk = disk.whole_disk(&path, device);
    Ok(Directory { path, device, whole_disk, inode, role, offline, ..entry })
}

/// Returns the id in the label of a directory, if it has one.
///
/// # Errors
/// `Foreign` if the label does not belong to this store.
fn labeled_id(
    registry: Option<&Registry>,
    label: Option<&str>,
    path: &Path,
) -> Result<Option<u64>> {
    let Some((store, id)) = label.and_then(parse_label) else { return Ok(None) };
    if let Some(registry) = registry
        && registry.store == store
    {
        return Ok(Some(id));
    }
    let mut text = String::from("the directory belongs to another store");
    if let Some(root) = label.and_then(root_of_label) {
        text += &format!(", whose root is {}", root.display());
    }
    if registry.is_none() {
        text += "; open that store, or if its registry was lost, take over the directory with the \
                 option `adopt`";
    }
    Err(Error::new(ErrorKind::Foreign, text).at(path))
}

/// Returns the reason why a registered directory without a label is offline, if it is. Copying a
/// directory can lose the label but keeps the segments, so a directory without both is probably an
/// empty mount point. If the labels of the whole store were lost, its empty directories are
/// accepted, too.
fn reason_if_unmounted(
    disk: &dyn Disk,
    root: &Path,
    registry: &Registry,
    stat: &Stat,
) -> Result<Option<String>> {
    let dir = &stat.canonical;
    if holds_segments(disk, dir)?
        || (dir.starts_with(root) && labels_are_lost(disk, root, registry)?)
    {
        return Ok(None);
    }
    Ok(Some("it is empty; its disk may not be mounted".into()))
}

/// Adds the registered directories that the caller did not request.
fn add_registered(
    disk: &dyn Disk,
    root: &Path,
    registry: &Registry,
    found: &mut Vec<Directory>,
) -> Result<()> {
    for entry in &registry.directories {
        if found.iter().any(|other| other.id == entry.id) {
            continue;
        }
        found.push(match inspect(disk, &entry.path)? {
            Err(reason) => Directory { offline: Some(reason), ..entry.clone() },
            Ok((stat, label)) => {
                let offline = match labeled_id(Some(registry), label.as_deref(), &stat.canonical)? {
                    // A higher id is that of a replacement, if the registry is an older copy.
                    Some(id) if id != entry.id && id < registry.next_id() => {
                        Some("another disk of the store is mounted at its path".into())
                    }
                    Some(_) => None,
                    None => reason_if_unmounted(disk, root, registry, &stat)?,
                };
                let Stat { canonical: path, device, inode, .. } = stat;
                let whole_disk = disk.whole_disk(&path, device);
                Directory { path, device, whole_disk, inode, offline, ..entry.clone() }
            }
        });
    }
    Ok(())
}

/// What tells a directory from all others.
#[derive(PartialEq)]
enum Place<'a> {
    Inode(u64, u64),
    Path(&'a Path),
}

/// Checks that no directory occurs twice. Directories are compared by device and inode, by path if
/// they do not exist yet, and by id, which a copy shares with its original.
fn check_distinct(disk: &dyn Disk, found: &[Directory]) -> Result<()> {
    let mut places = Vec::new();
    for (at, directory) in found.iter().enumerate() {
        let mut place = None;
        if directory.is_online() {
            place = Some(match ok_unless_exhausted(disk.stat(&directory.path))?.flatten() {
                Some(stat) => Place::Inode(stat.device, stat.inode),
                None => Place::Path(&directory.path),
            });
        }
        let same_place = places.iter().position(|other| place.is_some() && *other == place);
        places.push(place);
        let text = if let Some(other) = same_place {
            format!("the directory is given twice, also as {}", found[other].path.display())
        } else if let Some(other) = found[..at].iter().find(|other| other.id == directory.id) {
            format!("the directory is a copy of {}", other.path.display())
        } else {
            continue;
        };
        return Err(Error::new(ErrorKind::Invalid, text).at(&directory.path));
    }
    Ok(())
}

/// The subdirectories of the root that a store or a RocketMQ broker uses.
const STORE_DIRS: [&str; 5] = ["consumequeue", "batchconsumequeue", "index", "config", PRIVATE_DIR];

fn is_internal_to_a_store(disk: &dyn Disk, path: &Path) -> bool {
    for dir in path.ancestors() {
        let has_name = STORE_DIRS.iter().any(|name| dir.ends_with(name));
        if has_name
            && let Some(above) = dir.parent()
            && is_root(disk, above)
        {
            return true;
        }
    }
    false
}

/// Checks that no directory is inside another one or contains files of a store.
fn check_nesting(
    disk: &dyn Disk,
    root: &Path,
    registered: &[Directory],
    found: &[Directory],
) -> Result<()> {
    let root = resolve_existing_part(disk, root)?;
    let online: Vec<_> = found.iter().filter(|directory| directory.is_online()).collect();
    for Directory { id, path, .. } in &online {
        let is_new = registered.iter().all(|entry| entry.id != *id);
        let text = if root.starts_with(path) {
            "a segment directory must not be or contain the store's root".to_owned()
        } else if is_new && is_root(disk, path) {
            "the root of another store cannot be a segment directory".to_owned()
        } else if STORE_DIRS.iter().any(|name| path.starts_with(root.join(name))) {
            "a segment directory must not be inside an internal directory of the store".to_owned()
        } else if is_new && is_internal_to_a_store(disk, path) {
            "the directory is inside an internal directory of another store".to_owned()
        } else if let Some(other) =
            online.iter().find(|other| other.path != *path && path.starts_with(&other.path))
        {
            let other = other.path.display();
            format!("the directory is inside another segment directory, {other}")
        } else {
            continue;
        };
        return Err(Error::new(ErrorKind::Invalid, text).at(path));
    }
    Ok(())
}
