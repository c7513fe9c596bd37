//! Keeps the remains of a crash out of the log if their directory was missing during recovery.
//!
//! Recovery removes the segments after the end of the log, whose positions are then used again. A
//! missing directory gets a *cut* in the registry instead. Its files from that position on are not
//! listed, and it takes no segments until they were set aside. It also gets one if the last segment
//! is replaced, which shows that it has none of the later ones.
//!
//! Cuts are numbered, and the manifests say which were applied. So an older copy of the registry
//! does not hide the segments that the directory has got since. Nor does a cut hide a segment that
//! the log lacks: see `engine/cuts.rs`.

use super::aside::{aside_dirs, set_aside};
use super::change::ChangeGuard;
use super::directories::Directories;
use super::inventory::{Inventory, holds_records};
use super::manifest::manifest_registries;
use super::retention::Directory;
use super::watermarks::SavedWatermarks;
use crate::base::offsets::Position;
use crate::directory::registry::NO_QUEUE_FILES;
use crate::disk::{Access, Disk, EntryKind, HEAD_BYTES, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::SegmentLocation;
use crate::files::segment::name::parse_segment_file;
use crate::options::Role;

/// Cuts the missing directories at `end`, without saving that. Requires: the log ends there.
pub(crate) fn cut_missing(directories: &Directories, end: Position) {
    set_cuts(directories, |row| {
        if row.is_missing() { Some(row.cut.unwrap_or(end).min(end)) } else { row.cut }
    });
}

/// Forgets the cuts that were applied according to a manifest, without saving that.
pub(crate) fn drop_applied_cuts(directories: &Directories) {
    if !has_cut(directories) {
        return;
    }
    for copy in manifest_registries(directories) {
        let applied = |id| copy.find(id).map_or(0, |row| row.cut_number);
        set_cuts(directories, |row| {
            if (1..=applied(row.id)).contains(&row.cut_number) { None } else { row.cut }
        });
        for row in &mut directories.drives.state.lock().registry.directories {
            row.cut_number = row.cut_number.max(applied(row.id));
        }
    }
}

/// Forgets the cuts, without saving that, if a RocketMQ broker has continued the log: it does not
/// know them, and may have put segments there. Returns true if there were any.
pub(crate) fn drop_outdated_cuts(
    directories: &Directories,
    inventory: &Inventory,
    saved: &SavedWatermarks,
) -> Result<bool> {
    if !saved.clean || !has_cut(directories) {
        return Ok(false);
    }
    let end = saved.flushed;
    let mut head = [0; HEAD_BYTES];
    let is_continued = match inventory.segments.iter().rfind(|found| found.base <= end) {
        Some(last) if end + HEAD_BYTES as u64 <= last.base + last.len => {
            directories.disk.open(&last.path, Access::Read)?.read_at(end - last.base, &mut head)?;
            head != [0; HEAD_BYTES]
        }
        Some(_) => false,
        // The broker has even deleted that segment.
        None => !inventory.segments.is_empty(),
    };
    if is_continued {
        set_cuts(directories, |_| None);
    }
    Ok(is_continued)
}

/// Exempts a file from the cut of its directory, until the store is closed.
pub(crate) fn exempt_from_cut(directories: &Directories, found: &SegmentLocation) {
    let rows = &mut directories.drives.state.lock().registry.directories;
    for row in rows.iter_mut().filter(|row| row.id == found.directory) {
        row.exempt_from_cut.push(found.base);
    }
}

fn set_cuts(directories: &Directories, cut_of: impl Fn(&Directory) -> Option<Position>) {
    let now_ms = directories.clock().now_ms().unsigned_abs();
    let state = &mut *directories.drives.state.lock();
    for row in &mut state.registry.directories {
        let cut = cut_of(row);
        if cut.is_some() && row.cut.is_none() {
            // The manifests may have a higher number than an older registry.
            row.cut_number = row.cut_number.saturating_add(1).max(now_ms);
        }
        row.cut = cut;
        state.drives[&row.id].with_leftovers(|leftovers| leftovers.has_cut = row.cut.is_some());
    }
}

fn has_cut(directories: &Directories) -> bool {
    directories.drives.state.lock().registry.directories.iter().any(|row| row.cut.is_some())
}

/// Applies the cuts of the directories that are back. After a failure, the next call tries again.
pub(crate) fn apply_cuts(directories: &Directories) {
    let drives = &directories.drives;
    if !has_cut(directories) || directories.is_read_only {
        return;
    }
    let Some(change) = directories.try_change() else { return };
    if drives.state.lock().is_closed {
        return;
    }
    for row in directories.registry().directories {
        if row.cut.is_some()
            && !drives.is_unlisted(row.id)
            && let Err(error) = apply_cut(directories, &change, row.clone())
        {
            log::debug!("cannot remove the files after the end of the log yet: {error}");
            if let Some(drive) = drives.drive(row.id) {
                drive.note_failure(&error);
            }
        }
    }
}

fn apply_cut(directories: &Directories, change: &ChangeGuard<'_>, row: Directory) -> Result<()> {
    let id = row.id;
    let drive = directories.drives.drive(id).expect("the directories do not change meanwhile");
    if drive.is_busy() {
        // An earlier attempt could resume later, and take a new segment.
        return Err(drive.offline_error());
    }
    let disk = directories.drives.disk_of(id);
    // The recovery of a record queue saves nothing after its end either.
    let saves = directories.registry().queue_file_len != NO_QUEUE_FILES;
    drive.call(move || remove_cut_files(disk.as_ref(), &row, saves))?;
    change.save_registry(|registry| {
        for row in registry.directories.iter_mut().filter(|row| row.id == id) {
            row.cut = None;
            row.exempt_from_cut.clear();
        }
    })?;
    drive.with_leftovers(|leftovers| leftovers.has_cut = false);
    Ok(())
}

fn remove_cut_files(disk: &dyn Disk, row: &Directory, saves_records: bool) -> Result<()> {
    for entry in disk.list(&row.path)? {
        let Some(base) = parse_segment_file(&entry.name) else { continue };
        if entry.kind != EntryKind::File || !row.is_cut(base) {
            continue;
        }
        let path = row.path.join(&entry.name);
        if row.role == Role::ReadOnly {
            return Err(Error::new(ErrorKind::Invalid, "the directory is read-only").at(&path));
        }
        if saves_records
            && entry.len > 0
            && holds_records(disk, &SegmentLocation::of(&entry, base, path.clone(), row.id))?
        {
            let saved = set_aside(disk, &path)?;
            log::warn!("saved records found after the end of the log: {}", saved.display());
        } else {
            disk.remove(&path)?;
        }
    }
    // Also if there was none: an earlier attempt may have ended before this.
    for aside in aside_dirs(&row.path).iter().filter(|_| saves_records) {
        if ok_unless_exhausted(disk.stat(aside))?.flatten().is_some() {
            ok_unless_exhausted(disk.sync_dir(aside))?;
        }
    }
    disk.sync_dir(&row.path)
}
