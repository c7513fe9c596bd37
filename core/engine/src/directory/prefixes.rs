//! Finds the segments whose files lack a prefix, and the old files that have it.

use std::collections::BTreeSet;

use crate::base::offsets::Position;
use crate::directory::registry::{Abandoned, is_lost};
use crate::directory::retention::Directory;
use crate::directory::watermarks::SavedWatermarks;
use crate::disk::{Access, Disk, PAGE_BYTES, is_device_error, is_out_of_resources};
use crate::error::Result;
use crate::files::segment::{
    Prefix, PrefixState, RecordBuffer, SegmentLocation, is_filler, search_map, written_chunks,
};
use crate::record::{Content, PADDING_BYTES};

/// A prefix, and its old file if a directory has that.
#[derive(Debug)]
pub(crate) struct FoundPrefix {
    pub(crate) prefix: Prefix,
    pub(crate) old_file: Option<SegmentLocation>,
}

/// Returns the prefixes that the files of `segments` lack, in order. Removes their old files from
/// both lists, so that they are neither used nor deleted. Requires: `segments` are in order.
pub(super) fn take_prefixes(
    disk: &dyn Disk,
    directories: &[Directory],
    segments: &mut Vec<SegmentLocation>,
    failed: &mut Vec<SegmentLocation>,
    saved: Option<&SavedWatermarks>,
    abandoned: &Abandoned,
) -> Result<Vec<FoundPrefix>> {
    let mut prefixes: Vec<FoundPrefix> = Vec::new();
    for copy in candidates(segments, saved, abandoned) {
        let mut files = failed.iter().chain(&*segments);
        let mut missing = directories.iter().filter(|row| row.is_missing());
        let may_have_old_file = files.any(|other| other.base == copy.base && *other != copy)
            || saved.is_some_and(|saved| missing.any(|row| saved.has_failed(row.id, copy.base)));
        let marker = match read_marker(disk, &copy) {
            // No file depends on the answer, and whoever reads the segment reports the error.
            Err(error) if !may_have_old_file && !is_out_of_resources(&error) => {
                lost_prefix(&copy, abandoned)
            }
            Err(error) if is_device_error(&error) => {
                let inferred = || infer_prefix(disk, &copy, saved?);
                let prefix = lost_prefix(&copy, abandoned).or_else(inferred);
                Some(prefix.ok_or_else(|| error.at(&copy.path))?)
            }
            outcome => outcome.map_err(|error| error.at(&copy.path))?,
        };
        let Some(mut prefix) = marker else { continue };
        let is_old = |other: &mut SegmentLocation| {
            let is_same = other.base == copy.base && other.len == copy.len;
            is_same && other.directory != copy.directory && prefix.awaits(other.directory)
        };
        if !segments.contains(&copy) {
            continue;
        }
        let mut old_files: Vec<_> = failed.extract_if(.., is_old).collect();
        old_files.extend(segments.extract_if(.., is_old));
        if is_lost(&abandoned.lost, &(copy.base.get()..prefix.range.end.get())) {
            prefix.state = PrefixState::Lost;
            old_files.clear();
        }
        prefixes.push(FoundPrefix { prefix, old_file: old_files.pop() });
    }
    Ok(prefixes)
}

/// Returns the prefix of a file according to the lost ranges, if one ends within it.
fn lost_prefix(found: &SegmentLocation, abandoned: &Abandoned) -> Option<Prefix> {
    let lost = abandoned.lost.iter().find(|range| range.contains(&found.base.get()))?;
    let range = found.base..Position::new(lost.end);
    let is_part = range.end < found.base + found.len;
    is_part.then_some(Prefix { state: PrefixState::Lost, ..Prefix::offline(range, None) })
}

/// Returns the prefix of a `copy` whose first sector is bad: all that precedes its first readable
/// record other than a filler. Returns `None` if that or the old file is unknown.
fn infer_prefix(
    disk: &dyn Disk,
    copy: &SegmentLocation,
    saved: &SavedWatermarks,
) -> Option<Prefix> {
    let base = copy.base;
    let mut failed = saved.failed_segments.iter().filter(|(_, bases)| bases.contains(&base));
    let &(source, _) = failed.next()?;
    if source == copy.directory || failed.any(|(id, _)| *id != source) {
        return None;
    }
    let file = disk.open(&copy.path, Access::Read).ok()?;
    // An error that has passed must not change what the segment consists of.
    if copy.len <= PAGE_BYTES || file.read_at(0, &mut [0]).is_ok() {
        return None;
    }
    let chunks = written_chunks(file.as_ref(), PAGE_BYTES).ok()?;
    let map = file.map(Access::Read).ok()?;
    let is_last = saved.clean && base < saved.flushed && saved.flushed < base + copy.len;
    let mut end = search_map(&map, base, &chunks).ok()?.or(is_last.then_some(saved.flushed))?;
    let mut buffer = RecordBuffer::default();
    while let Content::Record(view) = buffer.classify(&map, end - base..copy.len, end.get()).ok()?
        && is_filler(&view)
    {
        end += u64::from(view.size());
    }
    let prefix = Prefix { is_inferred: true, ..Prefix::offline(base..end, Some(source)) };
    (end + PADDING_BYTES <= base + copy.len).then_some(prefix)
}

/// Returns the files that may have a marker. Reading all of them would slow down each opening.
fn candidates(
    segments: &[SegmentLocation],
    saved: Option<&SavedWatermarks>,
    abandoned: &Abandoned,
) -> Vec<SegmentLocation> {
    let pairs = segments.windows(2).filter(|pair| pair[0].base == pair[1].base);
    let mut bases: BTreeSet<_> = pairs.map(|pair| pair[0].base).collect();
    for range in abandoned.lost.iter().chain(&abandoned.doubtful) {
        let first = segments.partition_point(|found| found.base.get() < range.start);
        let within = segments[first..].iter().take_while(|found| found.base.get() < range.end);
        bases.extend(within.map(|found| found.base));
    }
    let is_candidate = |base: Position| {
        bases.contains(&base) || saved.is_some_and(|saved| saved.has_failed_anywhere(base))
    };
    segments.iter().filter(|found| is_candidate(found.base)).cloned().collect()
}

/// Returns the prefix that a file lacks, if any.
pub(crate) fn read_marker(disk: &dyn Disk, found: &SegmentLocation) -> Result<Option<Prefix>> {
    Prefix::read(disk.open(&found.path, Access::Read)?.as_ref(), found.base)
}
