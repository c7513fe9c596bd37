//! The root directory of a store: reads and writes the registry, and rejects paths that are not a
//! root.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::registry::{parse_label, root_of_label};
use super::{PRIVATE_DIR, Registry};
use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::disk::{Access, Disk, EntryKind, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::files::REGISTRY;
use crate::files::segment::name::parse_segment_file;
use crate::options::Role;
use crate::record::{DLEDGER_PREFIX_BYTES, is_dledger_entry};

/// Returns the default segment directory, which RocketMQ uses, too.
#[must_use]
pub fn default_directory(root: &Path) -> PathBuf {
    root.join("commitlog")
}

/// Returns the default segment directory of a record queue.
pub(super) fn default_queue_directory(root: &Path) -> PathBuf {
    root.join("segments")
}

/// Returns the path of a store's registry.
#[must_use]
pub fn registry_path(root: &Path) -> PathBuf {
    root.join(PRIVATE_DIR).join(REGISTRY)
}

/// Reads the registry of the store at `root`, if it exists. Paths relative to the root are made
/// absolute.
///
/// # Errors
/// `Version` if a newer version of spanlog wrote the file, `Corrupt` if it is invalid.
pub fn read_registry(disk: &dyn Disk, root: &Path) -> Result<Option<Registry>> {
    let path = registry_path(root);
    let Some(bytes) = disk.read(&path)? else { return Ok(None) };
    let mut registry = Registry::decode(&String::from_utf8_lossy(&bytes), &path)?;
    resolve_paths(disk, root, &mut registry)?;
    Ok(Some(registry))
}

/// Writes the registry atomically and durably if it changed. Paths of directories inside the root
/// are stored relative to it, so that a copy of the store refers to its own directories.
pub fn write_registry(disk: &dyn Disk, root: &Path, registry: &Registry) -> Result<()> {
    let mut named = registry.clone();
    for entry in &mut named.directories {
        if let Ok(below) = entry.path.strip_prefix(root) {
            entry.path = below.to_owned();
        }
    }
    let path = registry_path(root);
    let text = named.encode();
    if disk.read(&path)?.as_deref() == Some(text.as_bytes()) {
        return Ok(());
    }
    disk.make_dir(&root.join(PRIVATE_DIR))?;
    disk.replace(&path, text.as_bytes())
}

/// Sets the label of `dir`, directory `id` of the store at `root`, unless it is already set.
pub(crate) fn put_label(
    disk: &Arc<dyn Disk>,
    root: &Path,
    registry: &Registry,
    id: u64,
    dir: &Path,
) -> Result<()> {
    let label =
        if dir.starts_with(root) { registry.label(id) } else { registry.label_outside(id, root) };
    if disk.label(dir)?.as_deref() != Some(&label) {
        disk.set_label(dir, Some(&label))?;
        // The role read-only has no later change. For the others, a change repeats this.
        drop(disk.confirm_lock(dir));
    }
    Ok(())
}

/// Returns true if the directory contains segment files.
pub(crate) fn holds_segments(disk: &dyn Disk, dir: &Path) -> Result<bool> {
    for entry in disk.list(dir)? {
        if entry.kind == EntryKind::File && parse_segment_file(&entry.name).is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns an error if `dir`, which is not registered, was removed from the store while it was
/// offline or read-only. The log may have other records at the positions of its segments by now. A
/// directory whose addition was interrupted has the label too, but no segments.
pub(super) fn refuse_removed(disk: &dyn Disk, registry: &Registry, dir: &Path) -> Result<()> {
    let Some(label) = disk.label(dir)? else { return Ok(()) };
    let Some((store, _)) = parse_label(&label) else { return Ok(()) };
    if store != registry.store || !holds_segments(disk, dir)? {
        return Ok(());
    }
    let text = "the directory was removed from the store and still has old segments: leave it \
                out, or empty it (`restore` can take lost messages from it first); if the \
                registry is older than the directory instead, use the option `adopt`";
    Err(Error::new(ErrorKind::Invalid, text).at(dir))
}

/// Returns an error if `path` is a segment directory, because opening a store there would create a
/// store inside another one.
///
/// # Errors
/// `Invalid`, with the root of the store that contains the segments, if it is known.
pub fn refuse_segment_directory(disk: &dyn Disk, path: &Path) -> Result<()> {
    let Some(stat) = disk.stat(path)? else { return Ok(()) };
    if stat.kind != EntryKind::Directory {
        return Ok(());
    }
    let dir = stat.canonical;
    if disk.stat(&registry_path(&dir))?.is_some() {
        return Ok(());
    }
    let label = disk.label(&dir)?.filter(|label| parse_label(label).is_some());
    if label.is_none() && !holds_segments(disk, &dir)? {
        return Ok(());
    }
    let above = dir.parent().filter(|above| is_root(disk, above)).map(Path::to_owned);
    let suggested = label.as_deref().and_then(root_of_label).or(above);
    let suggested = suggested.map(|root| format!("; did you mean the store {}?", root.display()));
    let text = format!("this is a segment directory, not a store{}", suggested.unwrap_or_default());
    Err(Error::new(ErrorKind::Invalid, text).at(path))
}

/// Returns an error if `root` is the root of a RocketMQ broker that replicates its log with
/// DLedger, because opening a store there would create a second log.
///
/// # Errors
/// `Invalid`, with the path of the DLedger log.
pub(crate) fn refuse_dledger_root(disk: &dyn Disk, root: &Path) -> Result<()> {
    let Some(stat) = disk.stat(root)? else { return Ok(()) };
    if stat.kind != EntryKind::Directory {
        return Ok(());
    }
    for entry in disk.list(root)? {
        let data = root.join(&entry.name).join("data");
        if entry.name.starts_with("dledger-") && disk.stat(&data)?.is_some() {
            return Err(dledger(&data));
        }
    }
    Ok(())
}

/// Returns an error if the segment is part of a DLedger log. Each of its records follows a header
/// of 48 bytes, so it would be reported as corrupt.
///
/// # Errors
/// `Invalid`. Files that cannot be read are ignored here.
pub(super) fn refuse_dledger_segment(disk: &dyn Disk, path: &Path, base: Position) -> Result<()> {
    let mut start = [0; DLEDGER_PREFIX_BYTES];
    if let Ok(file) = disk.open(path, Access::Read)
        && file.read_at(0, &mut start).is_ok()
        && is_dledger_entry(&start, base.get())
    {
        return Err(dledger(path));
    }
    Ok(())
}

fn dledger(path: &Path) -> Error {
    let text = "logs that RocketMQ replicates with DLedger (enableDLegerCommitLog) are not \
                supported";
    Error::new(ErrorKind::Invalid, text).at(path)
}

/// Returns true if the directory is the root of a store, created by spanlog or RocketMQ.
pub(super) fn is_root(disk: &dyn Disk, dir: &Path) -> bool {
    exists(disk, &registry_path(dir)) || exists(disk, &default_directory(dir))
}

fn exists(disk: &dyn Disk, path: &Path) -> bool {
    matches!(disk.stat(path), Ok(Some(_)))
}

/// Returns true if the store was copied without its labels. An empty directory inside the root is
/// then really empty, and not a mount point whose disk is offline.
pub(super) fn labels_are_lost(disk: &dyn Disk, root: &Path, registry: &Registry) -> Result<bool> {
    for entry in &registry.directories {
        if !entry.path.starts_with(root) || entry.role == Role::ReadOnly {
            continue;
        }
        if ok_unless_exhausted(disk.label(&entry.path))? == Some(None)
            && ok_unless_exhausted(holds_segments(disk, &entry.path))? == Some(true)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes the paths in a registry absolute; those of directories inside the root are relative to it.
/// Old registries contain only absolute paths: if the former root no longer exists or is another
/// store, its directories are searched for in this root.
pub(super) fn resolve_paths(disk: &dyn Disk, root: &Path, registry: &mut Registry) -> Result<()> {
    for entry in &mut registry.directories {
        entry.path = root.join(&entry.path);
    }
    for at in 0..registry.directories.len() {
        let Directory { id, path, .. } = &registry.directories[at];
        let Some(old) = path.parent() else { continue };
        let Some(name) = path.file_name() else { continue };
        let moved = root.join(name);
        let is_taken = registry.directories.iter().any(|other| other.path == moved);
        if path.starts_with(root) || is_taken {
            continue;
        }
        let is_abandoned = matches!(disk.stat(old), Ok(None)) || exists(disk, &registry_path(old));
        if is_abandoned && has_id(disk, registry, *id, &moved)? {
            registry.directories[at].path = moved;
        }
    }
    Ok(())
}

/// Returns true if `dir` is directory `id` of the store. A directory without a label matches if it
/// contains segments.
fn has_id(disk: &dyn Disk, registry: &Registry, id: u64, dir: &Path) -> Result<bool> {
    match ok_unless_exhausted(disk.label(dir))? {
        Some(Some(label)) => Ok(parse_label(&label) == Some((registry.store, id))),
        Some(None) => Ok(ok_unless_exhausted(holds_segments(disk, dir))? == Some(true)),
        None => Ok(false),
    }
}
