//! Lets the log continue in a segment whose first records are on a dead disk, and puts them back.
//!
//! The copy has fillers in the place of that *prefix*, so it is a valid segment for RocketMQ, and
//! all later records keep their positions. Readers treat the prefix as a gap. It is completed in
//! place, and its marker is overwritten last: a crash leaves the gap, or the whole segment.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::{Directories, set_aside};
use crate::disk::{File, PAGE_BYTES};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{MARKER_BYTES, Prefix, RecordBuffer, Segment, SegmentList};
use crate::log::Log;
use crate::log::fill::{filler, stamped_filler};
use crate::log::recover::{CHUNK_BYTES, Scan, search};
use crate::record::{Content, Stamp};

/// The usual length of a filler. Even the last one stays below RocketMQ's limit for a message.
const FILLER_BYTES: u64 = 2 << 20;
/// A filler has only zeros between this many bytes at each of its ends.
const FILLER_EDGE_BYTES: usize = 256;

/// Returns the first record of `segment` from which its mapping has everything up to `end`.
pub(super) fn first_cached_record(segment: &Arc<Segment>, end: Position) -> Option<Position> {
    let map = segment.map().ok()?;
    let end = end - segment.base();
    let mut from = end;
    // Backward, because each page that a dead disk is asked for may take long.
    while from > 0 && map.read(from - 1, &mut [0]).is_ok() {
        from = (from - 1) / PAGE_BYTES * PAGE_BYTES;
    }
    search(segment, &chunks(from..end)).ok()?
}

fn chunks(bytes: Range<u64>) -> Vec<Range<u64>> {
    let starts = bytes.clone().step_by(CHUNK_BYTES as usize);
    starts.map(|start| start..bytes.end.min(start + CHUNK_BYTES)).collect()
}

/// Returns the store time for the fillers of a prefix, even if the clock was set back.
pub(super) fn filler_ms(log: &Log) -> i64 {
    let snapshot = log.snapshot();
    let known = snapshot.segments().iter().filter_map(|segment| segment.last_store_ms());
    known.fold(log.directories.clock().now_ms(), i64::max)
}

/// Writes the marker and the other fillers of `prefix` to the new `file` of its segment. The marker
/// dates the previous segment, so no earlier record may be newer than `store_ms`.
pub(crate) fn write_placeholder(file: &dyn File, prefix: &Prefix, store_ms: i64) -> Result<()> {
    let Range { start: base, end } = prefix.range;
    let len = end - base;
    let mut at = if len <= MARKER_BYTES { len } else { MARKER_BYTES / 2 };
    let stamp = Stamp { position: base.get(), queue_offset: len, store_ms };
    let marker = stamped_filler(at, prefix.marker_queue(), &stamp)?;
    assert_eq!(marker.len() as u64, at, "the prefix has room for a filler");
    file.write_at(0, &marker)?;
    while at < len {
        let size = if len - at < 2 * FILLER_BYTES { len - at } else { FILLER_BYTES };
        let record = filler(size, base + at, store_ms)?;
        // Writing a gigabyte of zeros would keep appends waiting.
        let last_edge = record.len() - FILLER_EDGE_BYTES;
        file.write_at(at, &record[..FILLER_EDGE_BYTES])?;
        file.write_at(at + last_edge as u64, &record[last_edge..])?;
        at += size;
    }
    Ok(())
}

/// Writes the fillers of a lost `prefix` again if an attempt to replace them was interrupted.
pub(crate) fn renew_placeholder(log: &Log, segment: &Arc<Segment>, prefix: &Prefix) -> Result<()> {
    let len = prefix.range.end - prefix.range.start;
    if has_records_up_to(&log.directories, segment, prefix.range.end)? {
        return Ok(());
    }
    let file = segment.file()?;
    file.zero(MARKER_BYTES.min(len), len)?;
    write_placeholder(file.as_ref(), prefix, filler_ms(log))?;
    segment.sync_bytes(prefix.range.clone())
}

/// Copies the `prefix` of `segment` from its old file, and returns that file, which is no longer
/// needed. Returns `None` if no directory has it. Requires: the segment does not move meanwhile.
pub(crate) fn complete_from_old_file(
    directories: &Directories,
    segment: &Arc<Segment>,
    prefix: &Prefix,
) -> Result<Option<Arc<Segment>>> {
    let drives = directories.drives();
    let is_source = |id| id != segment.directory() && prefix.awaits(id);
    let Some(found) = drives.files_in(segment.base(), is_source)?.pop() else { return Ok(None) };
    let old = directories.segment(found);
    let end = prefix.range.end;
    // First, so that the fillers stay valid while the old disk fails.
    let is_intact = has_records_up_to(directories, &old, end)?;
    let following = record_at(directories, &old, end)?;
    let has_diverged = following.is_some() && following != record_at(directories, segment, end)?;
    copy_prefix(directories, &old, segment, end)?;
    log::info!("the first records of {} are back", segment.path().display());
    // A corrupt record is repaired like any other one, and must not hide the rest.
    if has_diverged || !is_intact {
        let disk = drives.disk_of(old.directory());
        let path = old.path().to_owned();
        let saved = drives.call(old.directory(), move || set_aside(disk.as_ref(), &path))?;
        log::warn!("saved an old file that has corrupt or replaced records: {}", saved.display());
    }
    Ok(Some(old))
}

/// Replaces the fillers of `target` by the bytes that `source` has before `end`, durably.
pub(crate) fn copy_prefix(
    directories: &Directories,
    source: &Arc<Segment>,
    target: &Arc<Segment>,
    end: Position,
) -> Result<()> {
    let drives = directories.drives();
    if !drives.is_writable(target.directory()) || !drives.is_ready(target.directory()) {
        let text = "the directory with the rest of the segment cannot be changed";
        return Err(Error::new(ErrorKind::Offline, text).at(target.path()));
    }
    let base = target.base();
    let marker = 0..MARKER_BYTES.min(end - base);
    for bytes in chunks(marker.end..end - base).into_iter().chain([marker]) {
        let read = Arc::clone(source);
        let wanted = bytes.clone();
        let chunk =
            drives.call_to_read(source.directory(), move || read.map()?.read_chunk(wanted))?;
        let written = Arc::clone(target);
        drives.call(target.directory(), move || {
            written.file()?.write_at(bytes.start, &chunk)?;
            written.sync_bytes(base + bytes.start..base + bytes.end)
        })?;
    }
    Ok(())
}

/// Returns true if the file of `segment` has valid records that reach exactly to `end`.
fn has_records_up_to(
    directories: &Directories,
    segment: &Arc<Segment>,
    end: Position,
) -> Result<bool> {
    let mut position = segment.base();
    while position < end {
        let mut scan = Scan::new(SegmentList::new(vec![Arc::clone(segment)]), position);
        let bytes = CHUNK_BYTES.min(end - position);
        let reached = directories.drives().call_to_read(segment.directory(), move || {
            scan.step(bytes, &mut |_| Ok(()))?;
            Ok(scan.position())
        })?;
        if reached == position || reached > end {
            return Ok(false);
        }
        position = reached;
    }
    Ok(true)
}

/// Returns the record at `position` in the file of `segment`, if there is a valid one.
fn record_at(
    directories: &Directories,
    segment: &Arc<Segment>,
    position: Position,
) -> Result<Option<Vec<u8>>> {
    let rest = position - segment.base()..segment.len_bytes();
    let segment = Arc::clone(segment);
    directories.drives().call_to_read(segment.directory(), move || {
        match RecordBuffer::default().classify(&*segment.map()?, rest, position.get())? {
            Content::Record(view) => Ok(Some(view.bytes().to_vec())),
            _ => Ok(None),
        }
    })
}
