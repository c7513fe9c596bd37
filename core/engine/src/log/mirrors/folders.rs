//! Makes the folders of the mirrors agree with the log: when it is opened, and when a directory is
//! added or returns.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::guard::{MirrorGuard, is_on, lacks_records, limit_for};
use super::outdated::undo_rollback;
use super::state::OpenMirror;
use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::directory::{
    Extent, FoundMirrors, MirrorFolder, has_shape, keep_old_mirror, read_extents, remove_mirrors,
    remove_unnamed_files, span_of,
};
use crate::disk::{Access, File, PAGE_BYTES, parent_of};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::stored_path;
use crate::files::segment::{Mirror, MirrorKind, Segment, SegmentLocation};
use crate::log::prefix::end_of_records;
use crate::log::{Log, LogState};

/// Continues with the mirrors that an opening has `found`, whose log was known to be durable up to
/// `flushed`. Requires: nothing was appended yet.
pub(crate) fn open_mirrors(log: &Log, found: FoundMirrors, flushed: Position) {
    let mut guard = MirrorGuard::new(log);
    guard.state.validity = found.validity;
    // The opening may have voided some.
    guard.state.is_unsaved = !guard.state.validity.ends.is_empty();
    let end = log.appended();
    let saved_limit = guard.state.validity.durable_limit;
    log.mirrors.inherited_end.get_or_init(|| saved_limit.map_or(end, |limit| limit.min(end)));
    let knows_end = !log.status.is(LogState::EndMissing);
    let durable = flushed.min(end);
    let limit = limit_for(log, end);
    // The disk of the first records may die before their flush. The log may have become shorter.
    if saved_limit.is_none_or(|saved| limit < saved) && knows_end && is_on(log) {
        guard.state.is_unsaved |= guard.state.validity.set_limit(Some(limit), end);
    }
    for id in guard.state.validity.ends.clone().into_keys() {
        if knows_end && !found.listed.contains_key(&id) {
            guard.void(id, durable);
        }
    }
    let unflushed = flush_folders(log, &found.listed);
    let snapshot = log.snapshot();
    for mirror in snapshot.mirrors() {
        let file = &mirror.file;
        let has_segment = snapshot.find(file.base()).is_some();
        let reaches_end = end < file.end() && knows_end && !snapshot.is_standing_in(mirror);
        let is_past_end = mirror.is_complete() || end < file.base() || !has_segment;
        if reaches_end && !mirror.is_computed() && file.covers(end) && mirror.has_record_at(end) {
            // Recovery could not put that record into the segment.
            guard.set_aside(mirror);
        } else if reaches_end && is_past_end {
            guard.discard(mirror);
        } else if !mirror.is_complete() && has_segment && file.end() <= durable {
            // The log has passed its segment without a flush, as before an abandoned range.
            guard.discard(mirror);
        } else if unflushed.contains(&file.directory()) && !snapshot.depends_on(mirror) {
            // A review finds a complete one again. A partial one would miss the next flush.
            if mirror.is_complete() { guard.forget(mirror) } else { guard.discard(mirror) }
        } else if !mirror.is_complete() && has_segment {
            match reopen(log, mirror, durable) {
                Ok(Some(open)) => guard.state.open.push(open),
                // Without checksums of the records, the segment may be the one that is wrong.
                Ok(None) => guard.set_aside(mirror),
                Err(error) => {
                    log::warn!("giving up the mirror {}: {error}", file.path().display());
                    guard.discard(mirror);
                }
            }
        }
    }
}

/// Flushes the `folders` that have mirrors, and returns the directories in which that fails.
fn flush_folders(log: &Log, folders: &BTreeMap<u64, Option<PathBuf>>) -> Vec<u64> {
    let mut failed = Vec::new();
    for (&id, folder) in folders {
        if let Some(folder) = folder
            && log.snapshot().has_mirror_in(id)
            && let Err(error) = flush_folder(log, id, folder)
        {
            log::warn!("the mirrors in {} protect nothing yet: {error}", folder.display());
            failed.push(id);
        }
    }
    failed
}

/// Makes the names in the `folder` of the directory `id` durable. A mirror that was found there
/// protects nothing before that: the flush of its name may have failed, or never have begun.
fn flush_folder(log: &Log, id: u64, folder: &Path) -> Result<()> {
    let drives = log.directories.drives();
    if !drives.is_writable(id) {
        return Ok(());
    }
    let disk = drives.disk_of(id);
    let folder = folder.to_owned();
    drives.call(id, move || disk.sync_dir(&folder))
}

/// Returns true if a segment has no sound mirror on another disk, although an earlier process may
/// have reported its records as durable after its last saved flush. The store would seem protected.
pub(crate) fn has_unmirrored_records(log: &Log) -> bool {
    let Some(&end) = log.mirrors.inherited_end.get().filter(|_| is_on(log)) else { return false };
    let snapshot = log.snapshot();
    let registry = log.directories.registry();
    let disk_of = |file: &Segment| registry.find(file.directory()).map(Directory::disk);
    let mut segments = snapshot.overlapping(log.flushed()..end).iter();
    segments.any(|segment| {
        let mut mirrors = snapshot.mirrors_at(segment.base()).iter();
        mirrors.all(|mirror| mirror.is_flawed() || disk_of(&mirror.file) == disk_of(segment))
    })
}

/// Opens a partial mirror for writing, without the bytes after the end of the log. Those after
/// `durable` are copied again: they may be torn, or only in the cache. Returns `None` if it has
/// other bytes than its segment before that.
fn reopen(log: &Log, mirror: &Arc<Mirror>, durable: Position) -> Result<Option<OpenMirror>> {
    let drives = log.directories.drives();
    let directory = mirror.file.directory();
    let path = mirror.file.path().to_owned();
    if !drives.is_writable(directory) {
        return Err(Error::new(ErrorKind::Invalid, "the directory is read-only").at(&path));
    }
    let range = mirror.file.base()..mirror.file.end();
    let folder = path.parent().expect("a mirror is in a folder").to_owned();
    let rest = log.appended().clamp(range.start, range.end) - range.start;
    let disk = drives.disk_of(directory);
    let trusted = durable.clamp(range.start, range.end) - range.start;
    let (file, is_long_enough) = drives.call(directory, move || {
        let file = disk.open(&path, Access::Write)?;
        if rest < file.len_bytes() {
            file.zero(rest, file.len_bytes())?;
        }
        file.sync()?;
        let is_long_enough = has_record_end(file.as_ref(), trusted)?;
        Ok((file, is_long_enough))
    })?;
    let mut copied = range.start + trusted;
    if !is_long_enough {
        copied = end_of_records(&log.directories, &mirror.file, range.start..copied)?.min(copied);
    }
    // The file may be an older copy, whose records were truncated since. So they are only kept if
    // the segment cannot replace them.
    if (!is_long_enough || differs_before(log, mirror, trusted))
        && has_valid_records(log, range.start..copied)
    {
        if is_long_enough {
            return Ok(None);
        }
        return Err(Error::new(ErrorKind::Corrupt, "it differs from its segment"));
    }
    let inherited = copied..range.start + rest;
    mirror.set_end(end_of_records(&log.directories, &mirror.file, inherited)?);
    let named = Some(Arc::clone(mirror));
    Ok(Some(OpenMirror { range, directory, folder, file, copied, named, running: None }))
}

/// Returns true if `mirror` and its segment have different bytes just before the offset `end`. Two
/// histories do: a record has the time of its append, and ends with a checksum of that.
fn differs_before(log: &Log, mirror: &Mirror, end: u64) -> bool {
    let snapshot = log.snapshot();
    let Some(segment) = snapshot.find(mirror.file.base()) else { return false };
    let last_page =
        |file: &Segment| Extent::of(&file.location(), end.saturating_sub(PAGE_BYTES)..end);
    let extents = vec![last_page(segment), last_page(&mirror.file)];
    read_extents(log.directories.drives(), extents).is_ok_and(|pages| pages[0] != pages[1])
}

/// Returns true if the log can supply all records in `range`, which begins a segment.
fn has_valid_records(log: &Log, range: Range<Position>) -> bool {
    let snapshot = log.snapshot();
    let Some(segment) = snapshot.find(range.start) else { return false };
    !lacks_records(log, range.start)
        && end_of_records(&log.directories, segment, range.clone())
            .is_ok_and(|end| range.end <= end)
}

/// Returns false if no record of `file` ends at the offset `end`, unless that is its start.
fn has_record_end(file: &dyn File, end: u64) -> Result<bool> {
    // A record ends with its properties, or with its topic and two zeros.
    let mut last = [0; 4];
    let Some(at) = end.checked_sub(last.len() as u64) else { return Ok(true) };
    file.read_at(at, &mut last)?;
    Ok(last != [0; 4])
}

/// Lists the directories whose mirrors are not known, removes those that are void, and prepares
/// each directory for new ones. Returns the directories that were not known before.
pub(crate) fn review_folders(log: &Log) -> Vec<Directory> {
    let is_on = is_on(log);
    let mut returned = Vec::new();
    let mut emptied = Vec::new();
    for row in log.directories.registry().directories {
        let mut guard = MirrorGuard::new(log);
        if row.is_missing() {
            guard.unlist(row.id);
        }
        let folder = guard.state.listed.get(&row.id).cloned();
        let is_due = match &folder {
            None => true,
            // Each attempt writes to all disks, and a full one would fail again.
            Some(_) if is_on => {
                row.is_writer() && row.fits_segment() && guard.folder_for_new(row.id).is_none()
            }
            Some(path) => path.is_some() && !log.snapshot().has_mirror_in(row.id),
        };
        let valid_end = guard.state.validity.end_of(row.id);
        drop(guard);
        if !is_due || row.is_missing() || !log.directories.drives().is_ready(row.id) {
            continue;
        }
        match review(log, &row, valid_end, is_on) {
            Ok(true) if folder.is_none() => returned.push(row.clone()),
            Ok(_) => {}
            Err(error) => {
                log::debug!("cannot list the mirrors of a directory yet: {error}");
                continue;
            }
        }
        emptied.push((row, valid_end));
    }
    if let Err(error) = validate(log, &emptied, is_on) {
        log::debug!("cannot record which mirrors are valid yet: {error}");
    }
    returned
}

/// Reviews one directory, whose mirrors are valid up to `valid_end`. Returns false if that has
/// changed meanwhile. No lock is held while files are removed.
fn review(log: &Log, row: &Directory, mut valid_end: Position, is_on: bool) -> Result<bool> {
    let drives = log.directories.drives();
    let id = row.id;
    let disk = drives.disk_of(id);
    let dir = row.path.clone();
    let is_wanted = is_on && row.is_writer();
    let is_new = valid_end < Position::MAX_STORED;
    let folder = drives.call(id, move || {
        let disk = disk.as_ref();
        let folder = match MirrorFolder::find(disk, id, &dir)? {
            found if !is_wanted => return Ok(found),
            Some(folder) => folder,
            None => MirrorFolder::create(disk, &dir)?,
        };
        remove_unnamed_files(disk, &folder.path)?;
        if is_new {
            // Others may have created the folder or its parent, and not made the name durable.
            disk.sync_dir(parent_of(&folder.path))?;
            disk.sync_dir(&dir)?;
        }
        Ok(Some(folder))
    })?;
    if undo_rollback(log, row)? {
        valid_end = Position::ZERO;
    }
    let mut path = folder.as_ref().map(|folder| folder.path.clone());
    let mut valid = Vec::new();
    for found in folder.into_iter().flat_map(|folder| folder.mirrors(log.directories.segment_len()))
    {
        let snapshot = log.snapshot();
        let known = snapshot.mirrors_at(found.base);
        if known.iter().any(|mirror| mirror.file.path() == found.path) {
            continue;
        }
        let Range { start, end } = span_of(&found);
        if MirrorKind::of(&found.path) != Some(MirrorKind::Partial)
            && has_shape(&found, log.directories.segment_len())
            && log.start() <= start
            && end <= valid_end.min(log.appended())
        {
            valid.push(Mirror::new(log.directories.segment(found), end));
        } else if drives.is_writable(id) {
            remove_void(log, &found)?;
        }
    }
    if let Some(folder) = &path
        && !valid.is_empty()
    {
        flush_folder(log, id, folder)?;
    }
    if !is_on && valid.is_empty() && !log.snapshot().has_mirror_in(id) && drives.is_writable(id) {
        let disk = drives.disk_of(id);
        let dir = row.path.clone();
        drives.call(id, move || remove_mirrors(disk.as_ref(), &dir))?;
        path = None;
    }
    Ok(add(log, id, valid_end, path, valid))
}

fn remove_void(log: &Log, found: &SegmentLocation) -> Result<()> {
    let drives = log.directories.drives();
    let snapshot = log.snapshot();
    let path = stored_path(&found.path);
    if snapshot.overlapping(span_of(found)).iter().any(|used| stored_path(used.path()) == path) {
        let text = "the log reads a mirror that may be outdated";
        return Err(Error::new(ErrorKind::Offline, text).at(&found.path));
    }
    // The healer compares its records with the indexes.
    if path == found.path && lacks_records(log, found.base) {
        return keep_old_mirror(drives, found);
    }
    // A parity is found once for each member. It must leave the folder, or it would become valid.
    let span = span_of(found);
    if path != found.path && found.base == span.start {
        let len = log.directories.segment_len();
        let bases = (0..(span.end - span.start) / len).map(|index| span.start + index * len);
        if let Some(base) = bases.rev().find(|&base| lacks_records(log, base)) {
            let parity = SegmentLocation { base, path: path.to_owned(), ..found.clone() };
            return keep_old_mirror(drives, &parity);
        }
    }
    drives.remove_path(found.directory, path)
}

fn add(
    log: &Log,
    id: u64,
    valid_end: Position,
    folder: Option<PathBuf>,
    mirrors: Vec<Arc<Mirror>>,
) -> bool {
    let mut guard = MirrorGuard::new(log);
    if guard.state.validity.end_of(id) != valid_end {
        return false;
    }
    guard.state.listed.insert(id, folder);
    mirrors.iter().for_each(|mirror| guard.state.validity.restore_flaw(mirror));
    log.segments.write().add_mirrors(mirrors);
    true
}

/// Lets the directories get new mirrors that have none after their valid ends.
fn validate(log: &Log, emptied: &[(Directory, Position)], is_on: bool) -> Result<()> {
    let mut guard = MirrorGuard::new(log);
    let mut raised = Vec::new();
    for (row, valid_end) in emptied {
        let is_unchanged = guard.state.validity.end_of(row.id) == *valid_end;
        match guard.state.listed.get(&row.id) {
            Some(None) => {
                guard.state.is_unsaved |= guard.state.validity.void(row.id, Position::ZERO)
            }
            Some(Some(_)) if is_on && is_unchanged && row.is_writer() => {
                raised.push((row.id, *valid_end));
            }
            _ => {}
        }
    }
    // A snapshot of a folder may have the void mirrors, and only a later record tells it apart.
    let ends = guard.state.validity.ends.clone();
    let was_voided = |id: &u64| ends.get(id).is_some_and(|end| *end < Position::MAX_STORED);
    if raised.iter().any(|(id, _)| was_voided(id)) {
        let informed = guard.write_validity()?;
        raised.retain(|(id, _)| !was_voided(id) || informed.contains(id));
    }
    if raised.is_empty() {
        return guard.save();
    }
    guard.state.validity.ends.extend(raised.iter().map(|(id, _)| (*id, Position::MAX_STORED)));
    let written = guard.write_validity();
    // A directory has to have the record itself, because any other one may die.
    for (id, valid_end) in raised {
        if written.as_ref().is_ok_and(|ids| ids.contains(&id)) {
            guard.state.refused = None;
        } else {
            guard.state.validity.void(id, valid_end);
        }
    }
    written.map(drop)
}
