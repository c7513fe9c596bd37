//! Walks over visible records in chunks, while other threads append.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::{is_device_error, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::SegmentList;
use crate::log::damage::{DamageCause, DamagedRange};
use crate::log::examine::read_around;
use crate::log::recover::search;
use crate::log::{Log, LogReader, Scan};
use crate::record::{Content, MessageView, PADDING_BYTES, classify_structure, is_padding};

/// Bytes that one chunk covers.
const CHUNK_BYTES: u64 = 256 * 1024;

/// The outcome of walking over one chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chunk {
    /// The position after the chunk.
    pub(crate) end: Position,
    /// Number of records visited.
    pub(crate) records: usize,
    /// The position and the store time of the last record.
    pub(crate) last: Option<(Position, i64)>,
}

impl Log {
    /// Calls `visit` for each whole record in the next chunk, and returns where the chunk ends. A
    /// chunk holds at least one record or a padding.
    ///
    /// # Errors
    /// `Corrupt` if no valid record is at `position`, `Gone` below the start of the log, `Offline`
    /// in a gap.
    pub(crate) fn walk_chunk(
        &self,
        position: Position,
        visit: &mut dyn FnMut(&MessageView<'_>),
    ) -> Result<Chunk> {
        walk_chunk_in(self, position..Position::MAX_STORED, visit)
    }

    /// Calls `visit` for each record that begins in `range`. Skips deleted, corrupt and offline
    /// ranges, and returns the errors that describe them. Records in bad sectors count as offline,
    /// because they may become readable again.
    pub fn walk(
        &self,
        range: Range<Position>,
        visit: &mut dyn FnMut(&MessageView<'_>),
    ) -> Result<Vec<Error>> {
        let mut position = range.start;
        let mut skipped = Vec::new();
        while position < range.end {
            let walked = self.walk_chunk(position, &mut |view| {
                if view.position() < range.end {
                    visit(view);
                }
            });
            let error = match walked {
                Ok(chunk) => {
                    position = chunk.end;
                    continue;
                }
                Err(error) => error,
            };
            let rest = position..range.end;
            position = match self.resume_after(position, &error) {
                Ok(Some(next)) => {
                    skipped.push(error);
                    next
                }
                Ok(None) => pass_bad_sectors(self, rest, error, visit, &mut skipped)?,
                Err(error) => pass_bad_sectors(self, rest, error, visit, &mut skipped)?,
            };
        }
        Ok(skipped)
    }

    /// Returns the position after the range that `error` reports at `position`, where records may
    /// continue. Returns `None` if the error is of another kind.
    pub(crate) fn resume_after(
        &self,
        position: Position,
        error: &Error,
    ) -> Result<Option<Position>> {
        match error.kind() {
            ErrorKind::Gone | ErrorKind::Offline if error.range().is_some() => {
                Ok(error.range().map(|gap| Position::new(gap.end)))
            }
            ErrorKind::Gone => Ok(Some(self.start().max(position + 1))),
            ErrorKind::Corrupt => self.resume_after_damage(position).map(Some),
            _ => Ok(None),
        }
    }

    /// Returns the position of the next record after the corrupt one at `position`.
    pub fn resume_after_damage(&self, position: Position) -> Result<Position> {
        let mut reader = self.reader();
        let left = reader.readable(position)?;
        let segment = reader.segment_at(position)?;
        if position + left == segment.end() {
            // A scan skips the hole that may follow the padding.
            let scan = Scan::new(SegmentList::new(vec![Arc::clone(segment)]), position);
            return Ok(scan.next_record()?.unwrap_or(segment.end()));
        }
        let from = position - segment.base();
        let end = from + left;
        let starts = (from + 1..end).step_by(CHUNK_BYTES as usize);
        let chunks: Vec<_> = starts.map(|start| start..end.min(start + CHUNK_BYTES)).collect();
        Ok(search(segment, &chunks)?.unwrap_or(position + left))
    }
}

/// Like [`Log::walk`], but also passes the files whose disk hangs or is dead, and returns their
/// parts of `range` too. It does not report gaps between files.
pub fn walk_working_disks(
    log: &Log,
    range: Range<Position>,
    visit: &mut dyn FnMut(&MessageView<'_>),
) -> Result<(Vec<Error>, Vec<Range<Position>>)> {
    let directories = &log.directories;
    let mut skipped = Vec::new();
    let mut offline = Vec::new();
    for (segment, offsets) in log.snapshot().files_in(&range) {
        let part = segment.base() + offsets.start..segment.base() + offsets.end;
        if directories.drives().hangs(segment.directory()) {
            offline.push(part);
            continue;
        }
        let walked = log.walk(part.clone(), visit);
        let (has_failed, is_new) = match &walked {
            Ok(errors) => {
                let mut offline = errors.iter().filter(|error| error.kind() == ErrorKind::Offline);
                (offline.clone().count() > 0, offline.any(|error| !is_listed(log, error)))
            }
            Err(error) if is_out_of_resources(error) => (false, false),
            Err(_) => (true, true),
        };
        if is_new && directories.is_readable(segment.directory()) {
            // This may be the first sign of the failure.
            directories.probe();
        }
        if has_failed && !directories.is_readable(segment.directory()) {
            log::debug!("passing the segment at {}, whose disk has failed", segment.base());
            offline.push(part);
        } else {
            skipped.extend(walked?);
        }
    }
    Ok((skipped, offline))
}

/// Returns true if the whole range of `error` is listed as damaged.
fn is_listed(log: &Log, error: &Error) -> bool {
    let Some(range) = error.range() else { return false };
    log.damage.covers(&(Position::new(range.start)..Position::new(range.end)))
}

/// Like [`Log::walk_chunk`], for the records in `range`. Requires: none crosses its end.
pub(crate) fn walk_chunk_in(
    log: &Log,
    range: Range<Position>,
    visit: &mut dyn FnMut(&MessageView<'_>),
) -> Result<Chunk> {
    let position = range.start;
    let mut reader = log.reader();
    let left = match reader.readable(position) {
        Ok(left) => {
            // A padding may be followed by a hole, so nothing is loaded past the increment.
            let end = reader.segment_at(position)?.increment_end(position + PADDING_BYTES);
            left.min(end - position)
        }
        Err(error) => reader.mirrored(position, error)?,
    };
    let mut len = left.min(CHUNK_BYTES).min(range.end - position);
    for _ in 0..2 {
        let span =
            reader.span(position, u32::try_from(len).expect("a segment is shorter than 2 GiB"))?;
        let segment = reader.segment(span);
        let chunk = walk_records(reader.bytes(span), position, segment.end(), visit);
        if chunk.end > position {
            return Ok(chunk);
        }
        // The first record may be longer than the chunk.
        let Some(span) = reader.record(position)? else { break };
        len = u64::from(span.len);
    }
    // If only the mirror was read, the segment may still have a valid record there.
    reader.readable(position)?;
    Err(corrupt_at(&reader, position))
}

/// Returns the first position of a range that [`Log::walk`] has skipped with `error`, if bad
/// sectors are the reason.
#[must_use]
pub fn skipped_sectors(log: &Log, error: &Error) -> Option<Position> {
    let start = Position::new(error.range()?.start);
    let directory = log.snapshot().file_at(start)?.0.directory();
    (error.kind() == ErrorKind::Offline && log.directories.is_readable(directory)).then_some(start)
}

/// Visits the readable records in the first chunk of `range`, and returns the end of that chunk.
///
/// # Errors
/// The `error` of reading the whole chunk, unless it is about single sectors.
#[cold]
fn pass_bad_sectors(
    log: &Log,
    range: Range<Position>,
    error: Error,
    visit: &mut dyn FnMut(&MessageView<'_>),
    skipped: &mut Vec<Error>,
) -> Result<Position> {
    if !is_device_error(&error) {
        return Err(error);
    }
    let chunk = range.start..range.end.min(range.start + CHUNK_BYTES);
    let (end, found) = match read_around(log, &chunk, visit) {
        Ok((end, found)) if end > chunk.start => (end, found),
        _ => return Err(error),
    };
    for DamagedRange { positions, cause } in found {
        skipped.push(match cause {
            DamageCause::Corrupt => corrupt_at(&log.reader(), positions.start),
            DamageCause::Unreadable => {
                Error::new(ErrorKind::Offline, "the disk cannot read a sector")
                    .at(error.path().unwrap_or(Path::new("")))
                    .with_offset(positions.start.get())
                    .with_range(positions.start.get()..positions.end.get())
            }
        });
        log.damage.suspect(positions);
    }
    Ok(end)
}

/// Visits records up to the first byte that does not belong to a whole one.
pub(crate) fn walk_records(
    bytes: &[u8],
    start: Position,
    segment_end: Position,
    visit: &mut dyn FnMut(&MessageView<'_>),
) -> Chunk {
    let mut chunk = Chunk { end: start, records: 0, last: None };
    while let Some(rest) = bytes.get((chunk.end - start) as usize..) {
        match classify_structure(rest, chunk.end.get()) {
            Content::Record(view) => {
                visit(&view);
                chunk.last = Some((chunk.end, view.store_ms()));
                chunk.records += 1;
                chunk.end += u64::from(view.size());
            }
            _ if is_padding(rest, segment_end - chunk.end) => {
                chunk.end = segment_end;
                break;
            }
            _ => break,
        }
    }
    debug_assert!(chunk.end <= segment_end, "no record spans two segments");
    chunk
}

/// Has the record at `position` examined, and returns its error.
pub(crate) fn corrupt_at(reader: &LogReader, position: Position) -> Error {
    if let Some(end) = reader.snapshot().end_of_unflushed(position) {
        let error = Error::new(ErrorKind::Gone, "the records have never reached their disk");
        return error.with_offset(position.get()).with_range(position.get()..end.get());
    }
    reader.suspect(position);
    let path = reader.snapshot().find(position).map(|segment| segment.path().to_owned());
    Error::new(ErrorKind::Corrupt, "no valid record at this position of the log")
        .at(&path.unwrap_or_default())
        .with_offset(position.get())
}
