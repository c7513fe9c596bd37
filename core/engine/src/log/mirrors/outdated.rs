//! Finds the segment files that a disk has brought back from an earlier state, as with a snapshot
//! (`docs/design/redundancy.md`).
//!
//! Such a file may have records that were truncated since. They are valid, and can even fit the
//! index entries of their successors, so only the other disks show that the file is *outdated*.

use std::ops::Range;
use std::sync::Arc;

use super::guard::MirrorGuard;
use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::directory::{Directories, Extent, has_shape, holds_records, read_extents};
use crate::disk::{EntryKind, PAGE_BYTES, is_device_error, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::parse_segment_file;
use crate::files::segment::{Mirror, Segment, SegmentList, SegmentLocation, is_mirror, used_bytes};
use crate::log::Log;
use crate::log::prefix::end_of_records;

/// The bytes that are read at a time in the search for the last record of a mirror.
const CHUNK_BYTES: u64 = 64 << 10;

/// So many bytes after the last one of a record that is not zero reach into the next record.
const HEAD_BYTES: u64 = 16;

/// If the disk of `row` has returned to an earlier state, voids its mirrors, sets its outdated
/// files aside, and returns true. Its folder gets no record before that: only the old one shows it.
pub(crate) fn undo_rollback(log: &Log, row: &Directory) -> Result<bool> {
    let directories = &log.directories;
    let flushed = log.flushed();
    let validity = MirrorGuard::new(log).state.validity.clone();
    if !validity.has_rolled_back(directories.drives(), row)? {
        return Ok(false);
    }
    MirrorGuard::new(log).void(row.id, Position::ZERO);
    let limit = validity.durable_limit.filter(|limit| flushed <= *limit);
    for found in outdated_files(directories, &log.snapshot(), row, limit)? {
        match log.snapshot().find(found.base).filter(|one| one.path() == found.path) {
            // The directory takes segments as soon as it is back. They are ahead of their mirrors.
            Some(used) if flushed < used.end() => continue,
            Some(used) => switch_to_mirror(log, used)?,
            None => {}
        }
        set_outdated_aside(directories, &found)?;
    }
    // A full or read-only folder keeps its old record, and must not be checked again and again.
    MirrorGuard::new(log).state.validity.received.remove(&row.id);
    Ok(true)
}

/// Lets a mirror stand in for an outdated file that the log still uses.
///
/// # Errors
/// `Offline` if none may yet, because a node may have to truncate the segment.
fn switch_to_mirror(log: &Log, used: &Arc<Segment>) -> Result<()> {
    let snapshot = log.snapshot();
    let mut mirrors = snapshot.mirrors_at(used.base()).iter();
    if let Some(mirror) = mirrors.find(|one| one.is_complete() && !one.is_flawed())
        && used.end() <= log.acknowledged_end()
        && snapshot.prefix_at(used.base()).is_none()
        && log.install(&log.directories.segment(mirror.file.location()), Some(used))
    {
        log.damage.doubt_all();
        return Ok(());
    }
    Err(Error::new(ErrorKind::Offline, "the log uses an outdated file").at(used.path()))
}

/// Returns the outdated files of a directory that has returned to an earlier state. `segments` have
/// none of its mirrors, and no record from `durable_limit` on is durable.
pub(crate) fn outdated_files(
    directories: &Directories,
    segments: &SegmentList,
    row: &Directory,
    durable_limit: Option<Position>,
) -> Result<Vec<SegmentLocation>> {
    let drives = directories.drives();
    let disk = drives.disk_of(row.id);
    let dir = row.path.clone();
    let mut outdated = Vec::new();
    for entry in drives.call_to_read(row.id, move || disk.list(&dir))? {
        let Some(base) = parse_segment_file(&entry.name) else { continue };
        let found = SegmentLocation::of(&entry, base, row.path.join(&entry.name), row.id);
        let is_segment = entry.kind == EntryKind::File
            && has_shape(&found, directories.segment_len())
            && !row.is_cut(base);
        if !is_segment {
            continue;
        }
        let is_outdated = if durable_limit.is_some_and(|limit| limit <= base) {
            let disk = drives.disk_of(row.id);
            let file = found.clone();
            let has_any = drives.call_to_read(row.id, move || holds_records(disk.as_ref(), &file));
            or_bad_sector(has_any)?
        } else {
            is_superseded(directories, segments, &found)?
        };
        if is_outdated {
            outdated.push(found);
        }
    }
    Ok(outdated)
}

/// Takes one of those files out of its directory.
///
/// # Errors
/// `Invalid` if the directory is read-only, or those of its disk.
pub(crate) fn set_outdated_aside(directories: &Directories, found: &SegmentLocation) -> Result<()> {
    if !directories.drives().is_writable(found.directory) {
        let text = "the file is older than its segment, and its directory is read-only";
        let error = Error::new(ErrorKind::Invalid, text).at(&found.path);
        return Err(error.with_advice("move it out of its directory"));
    }
    directories.drives().keep_old_file(found.directory, &found.path)
}

/// Returns true if the log uses another file instead of `found`, or if a mirror refutes it.
fn is_superseded(
    directories: &Directories,
    segments: &SegmentList,
    found: &SegmentLocation,
) -> Result<bool> {
    let is_elsewhere = |one: &Arc<Segment>| {
        one.directory() != found.directory
            && !is_mirror(one)
            && !directories.is_missing(one.directory())
    };
    if segments.find(found.base).is_some_and(is_elsewhere)
        && segments.prefix_at(found.base).is_none()
    {
        return Ok(true);
    }
    for mirror in segments.mirrors_at(found.base).iter().filter(|one| !one.is_flawed()) {
        if refutes(directories, segments, mirror, found)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns true if `found` differs from `mirror`, and that has all its records.
///
/// # Errors
/// Those of the disk of `found`, apart from a bad sector. A mirror that fails refutes nothing.
fn refutes(
    directories: &Directories,
    segments: &SegmentList,
    mirror: &Mirror,
    found: &SegmentLocation,
) -> Result<bool> {
    let file = &mirror.file;
    let Some(written) = ok_unless_exhausted(written_bytes(directories, file))? else {
        return Ok(false);
    };
    // Any bytes may follow a padding, but no record follows the last one of a partial mirror.
    let end = if mirror.is_complete() { written } else { written + HEAD_BYTES };
    // Two histories never agree again, so the last page shows a truncation.
    let last_page = written.saturating_sub(PAGE_BYTES)..end.min(found.len);
    // The first one shows a prefix that was completed since.
    let first_page = segments.prefix_at(found.base).is_none().then(|| 0..written.min(PAGE_BYTES));
    for page in first_page.into_iter().chain([last_page]) {
        let actual = read_extents(directories.drives(), vec![Extent::of(found, page.clone())]);
        let Some(expected) = ok_unless_exhausted(read(directories, file, page))? else { break };
        if or_bad_sector(actual.map(|pages| pages[0] != expected))? {
            let valid_end = end_of_records(directories, file, file.base()..file.end());
            return Ok(ok_unless_exhausted(valid_end)? >= Some(mirror.end()));
        }
    }
    Ok(false)
}

/// Takes a file with a bad sector for outdated. A disk that does not answer proves nothing.
fn or_bad_sector(is_outdated: Result<bool>) -> Result<bool> {
    match is_outdated {
        Err(error) if is_device_error(&error) => Ok(true),
        outcome => outcome,
    }
}

/// Returns the offset after the last byte of `file` that is not zero.
fn written_bytes(directories: &Directories, file: &Arc<Segment>) -> Result<u64> {
    let opened = Arc::clone(file);
    let measure = move || used_bytes(opened.open_privately()?.as_ref());
    let mut end = directories.drives().call_to_read(file.directory(), measure)?;
    while end > 0 {
        let start = end.saturating_sub(CHUNK_BYTES);
        if let Some(last) = read(directories, file, start..end)?.iter().rposition(|&one| one != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// Returns some `bytes` of the `file` of a mirror, which a parity may yield.
fn read(directories: &Directories, file: &Arc<Segment>, bytes: Range<u64>) -> Result<Vec<u8>> {
    let opened = Arc::clone(file);
    directories.drives().call_to_read(file.directory(), move || {
        let mut read = vec![0; (bytes.end - bytes.start) as usize];
        opened.open_privately()?.read_at(bytes.start, &mut read)?;
        Ok(read)
    })
}
