//! Opens the log of a node without the segments that it fetches from its peers
//! (`docs/design/replication.md`).
//!
//! All its gaps are then below the watermark `acknowledged`, where no byte changes any more. The
//! queues end at the first gap after the checkpoint, and the index step continues once that is
//! healed.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::directory::{SavedWatermarks, check_present, cut_missing};
use crate::disk::slots::Slots;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Prefix, Segment};
use crate::log::{MIN_FILLER_BYTES, salvage, write_placeholder};
use crate::record::PADDING_BYTES;
use crate::recovery::survey::{Gaps, Survey, awaits_files, void_mirrors};

/// The id of no directory, for a prefix that only other nodes have.
const NO_DIRECTORY: u64 = i32::MAX as u64 - 1;

/// Applies the caller's choice, if anything is missing and the root shows what the log had.
pub(super) fn allow_gaps(survey: &mut Survey, gaps: Gaps) {
    let options = &survey.options;
    if gaps == Gaps::Refused
        || options.adopt
        || options.allow_offline
        || survey.watermarks.is_none()
        || survey.acknowledged.is_none()
        || !survey.directories.registry().directories.iter().any(Directory::is_writer)
    {
        return;
    }
    // A log that is only too short may be an older copy, so all of it has to be checked.
    let has_hole = missing(survey).iter().any(|gap| survey.snapshot.from(gap.start).is_some());
    if awaits_files(survey) || has_hole && !options.read_only {
        survey.gaps = gaps;
        survey.partial = true;
    }
}

/// Returns the position up to which the log is known to be acknowledged.
pub(super) fn acknowledged_end(survey: &Survey) -> Position {
    let table = survey.offset_table.as_ref().filter(|table| table.last.is_some());
    let indexed = table.map(|table| table.position);
    let start = survey.watermarks.as_ref().map(|saved| saved.start);
    survey.acknowledged.max(indexed).max(start).unwrap_or_default()
}

/// Returns the missing parts of the segments that the log is known to have reached.
fn missing(survey: &Survey) -> Vec<Range<Position>> {
    let start = survey.watermarks.as_ref().map_or(Position::ZERO, |saved| saved.start);
    let reached = acknowledged_end(survey).max(survey.flushed());
    let end = reached.get().next_multiple_of(survey.directories.segment_len());
    let mut gaps = survey.snapshot.gaps_in(start..Position::new(end));
    gaps.retain(|gap| !survey.is_lost(gap));
    gaps
}

/// Makes recovery index only the records between `from` and the next gap. Returns the position up
/// to which the log is acknowledged.
pub(super) fn index_until_gap(survey: &mut Survey, from: Position) -> Position {
    let acknowledged = acknowledged_end(survey).max(from);
    let next = missing(survey).into_iter().find(|gap| from < gap.end);
    survey.acknowledged = Some(next.map_or(acknowledged, |gap| gap.start.max(from)));
    acknowledged
}

/// Ends the log at its first missing record that is not known to be acknowledged. Returns true if
/// there was one, and the survey is outdated.
///
/// # Errors
/// `Offline`, unless the end may be given up.
pub(super) fn end_at_unknown_gap(survey: &Survey) -> Result<bool> {
    let acknowledged = acknowledged_end(survey);
    let Some(gap) = missing(survey).into_iter().find(|gap| acknowledged < gap.end) else {
        return Ok(false);
    };
    let end = gap.start.max(acknowledged);
    let base = base_of(survey, end);
    if survey.gaps != Gaps::FetchedWithEnd || base < end && end < base + MIN_FILLER_BYTES {
        return Err(missing_end(survey, end));
    }
    log::warn!("the end of the log is missing: it is copied again from position {end} on");
    let disk = survey.disk.as_ref();
    void_mirrors(survey, end)?;
    salvage(disk, &survey.snapshot, end, &survey.saved_dir())?;
    disk.replace(&survey.abort_path(), b"")?;
    for later in survey.snapshot.segments().iter().rev().take_while(|one| base <= one.base()) {
        later.remove_durably()?;
    }
    cut_missing(&survey.directories, base);
    survey.directories.persist()?;
    let mut saved = survey.watermarks.clone().expect("gaps are only allowed with watermarks");
    saved.clean = false;
    saved.flushed = saved.flushed.min(end);
    let last = if base < end { Some(create_last(survey, base..end, &mut saved)?) } else { None };
    Slots::open_or_create(disk, &survey.watermarks_path())?.0.write(&saved.encode())?;
    if let Some(last) = last {
        survey.directories.drives().link_durably(&last)?;
    }
    Ok(true)
}

/// Returns a segment without a name that lacks the `prefix`, and notes that in `saved`.
fn create_last(
    survey: &Survey,
    prefix: Range<Position>,
    saved: &mut SavedWatermarks,
) -> Result<Arc<Segment>> {
    let directories = &survey.directories;
    let base = prefix.start;
    let old_files = survey.inventory.stale.iter().chain(&survey.inventory.failed_segments);
    let avoided: Vec<_> =
        old_files.filter(|old| old.base == base).map(|old| old.directory).collect();
    directories.probe();
    let used = prefix.end - base + PADDING_BYTES;
    let segment = directories.allocator().create_copy(base, used, &avoided)?;
    // An opening looks for a prefix only in the segments that have such a mark.
    if !saved.add_failed(NO_DIRECTORY, base, false)
        || !saved.remove_failed(segment.directory(), base, directories.segment_len())
    {
        return Err(missing_end(survey, prefix.end));
    }
    let file = segment.file()?;
    let now_ms = directories.clock().now_ms();
    write_placeholder(file.as_ref(), &Prefix::offline(prefix, Some(NO_DIRECTORY)), now_ms)?;
    file.sync()?;
    Ok(segment)
}

/// Returns the end of a log whose records stop at `scanned`, and cuts missing directories there.
///
/// # Errors
/// `Offline` if one of them may have later records, unless the end may be given up.
pub(super) fn settle_end(
    survey: &Survey,
    scanned: Position,
    acknowledged: Position,
) -> Result<Position> {
    let last = survey.snapshot.find(scanned);
    let end = if last.is_some() { scanned } else { scanned.max(acknowledged) };
    let base = base_of(survey, end);
    let saved = survey.watermarks.as_ref().expect("gaps are only allowed with watermarks");
    let is_proven = last.is_some_and(|last| !saved.has_failed(last.directory(), base))
        || survey.clean_end() == Some(end)
        || survey.directories.registry().missing_with(base).is_empty();
    if !is_proven && survey.gaps != Gaps::FetchedWithEnd {
        return Err(missing_end(survey, end));
    }
    cut_missing(&survey.directories, if is_proven { end } else { base });
    Ok(end)
}

fn base_of(survey: &Survey, position: Position) -> Position {
    Position::new(position.get() - position.get() % survey.directories.segment_len())
}

fn missing_end(survey: &Survey, end: Position) -> Error {
    if let Err(error) = check_present(&survey.directories.all(), "the end of the log may be there")
    {
        return error;
    }
    let error = Error::new(ErrorKind::Offline, "segments are missing at the end of the log");
    error.at(&survey.root).with_offset(end.get())
}
