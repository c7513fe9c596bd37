//! Scans the log for its end: a walk over records that reports where and why it stops.
//!
//! The scan makes no decisions. It stops at the first byte that is not part of a valid record. The
//! code that opens the store knows what was flushed, and whether that position is the end of the
//! log or corruption.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::bytes::read_i32;
use crate::base::offsets::Position;
use crate::base::report::path_text;
use crate::base::watermark::Published;
use crate::directory::Directories;
use crate::disk::{Access, HEAD_BYTES, Map, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{
    RecordBuffer, Segment, SegmentList, increment_end, search_map, written_chunks,
};
use crate::log::read_ahead::ReadAhead;
use crate::record::{Content, Damage, MessageView, PADDING_BYTES, POSITION, claimed_size};

/// Bytes that are read at a time.
pub(super) const CHUNK_BYTES: u64 = 1024 * 1024;
/// After a power failure, each sector of this length has what it contained at some moment.
const SECTOR_BYTES: u64 = 512;

/// The number of zeros at the end of a sector that count as unwritten. No header has as many.
const MIN_HOLE_BYTES: u64 = 32;

/// Why a scan stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// No segment covers this position, or the readable end is reached.
    LastSegment,
    /// Nothing was ever written here.
    Unwritten,
    /// The bytes here are not a valid record.
    Damaged(Damage),
}

/// A range of the log that contains no valid records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Damaged {
    /// The range, in positions of the log.
    pub range: Range<Position>,
    /// The file in which it begins.
    #[serde(serialize_with = "path_text")]
    pub path: PathBuf,
    /// What is wrong at its first byte.
    pub reason: String,
}

/// A scan over the records of a log.
#[derive(Debug)]
pub struct Scan {
    snapshot: SegmentList,
    position: Position,
    limit: Published,
    mapped: Option<(Arc<Segment>, Arc<Map>)>,
    /// The end of the positions that are read from that file.
    mapped_end: Position,
    buffer: RecordBuffer,
    ahead: ReadAhead,
    /// The position and the store time of the last record.
    last: Option<(Position, i64)>,
}

impl Scan {
    /// Creates a scan that begins at `from`, where a record must begin.
    #[must_use]
    pub fn new(snapshot: SegmentList, from: Position) -> Self {
        let limit = Published::all();
        Self {
            snapshot,
            position: from,
            limit,
            mapped: None,
            mapped_end: Position::ZERO,
            buffer: RecordBuffer::default(),
            ahead: ReadAhead::default(),
            last: None,
        }
    }

    /// Lets all disks read at once, for a scan of the whole log. That is written up to `flushed`.
    #[must_use]
    pub(crate) fn reading_ahead(self, directories: &Directories, flushed: Position) -> Self {
        let devices = directories.all().iter().map(|row| (row.id, row.device)).collect();
        let end = self.snapshot.last().map_or(flushed, |last| last.base().max(flushed));
        Self { ahead: ReadAhead::new(devices, end), ..self }
    }

    /// Limits the scan to what readers may see, for a log that is being written.
    pub fn set_limit(&mut self, limit: Published) {
        self.limit = limit;
    }

    /// Returns the current position.
    #[must_use]
    pub fn position(&self) -> Position {
        self.position
    }

    /// Returns the position and the store time of the last record.
    #[must_use]
    pub fn last(&self) -> Option<(Position, i64)> {
        self.last
    }

    /// Makes a record the last one, which the caller has read in another way.
    pub(crate) fn set_last(&mut self, view: &MessageView<'_>) {
        self.last = Some((view.position(), view.store_ms()));
    }

    /// Returns the path of the current segment file.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        let next = self.snapshot.file_from(self.position).map(|(segment, _)| segment);
        let segment = next.or(self.snapshot.last());
        segment.map(|segment| segment.path().to_owned()).unwrap_or_default()
    }

    /// Calls `visit` for each record until the scan stops, and returns why it stopped.
    ///
    /// # Errors
    /// An error of `visit`, or `Io` if the log cannot be read.
    pub(crate) fn run(
        &mut self,
        visit: &mut dyn FnMut(MessageView<'_>) -> Result<()>,
    ) -> Result<StopReason> {
        loop {
            if let Some(stop) = self.step(u64::MAX, visit)? {
                return Ok(stop);
            }
        }
    }

    /// Calls `visit` for each record, and pauses after about `bytes` bytes. Returns why the scan
    /// stopped, or `None` if it paused.
    ///
    /// # Errors
    /// An error of `visit`, or `Io` if the log cannot be read.
    pub fn step(
        &mut self,
        bytes: u64,
        visit: &mut dyn FnMut(MessageView<'_>) -> Result<()>,
    ) -> Result<Option<StopReason>> {
        let pause = Position::new(self.position.get().saturating_add(bytes));
        while self.position < pause {
            let Some((segment, map)) = self.map_segment()? else {
                return Ok(Some(StopReason::LastSegment));
            };
            if let Some(stop) = self.run_in(&segment, &map, pause, visit)? {
                return Ok(Some(stop));
            }
        }
        Ok(None)
    }

    /// Scans one segment up to its end or to `pause`. Returns why the scan stopped, if it did.
    fn run_in(
        &mut self,
        segment: &Segment,
        map: &Map,
        pause: Position,
        visit: &mut dyn FnMut(MessageView<'_>) -> Result<()>,
    ) -> Result<Option<StopReason>> {
        let readable = self.limit.relative_to(segment.base());
        let end = segment.len_bytes().min(readable.end().get());
        while self.position < self.mapped_end.min(pause) {
            let from = self.position - segment.base();
            if from >= end {
                return Ok(Some(StopReason::LastSegment));
            }
            self.make_resident(map, from).map_err(|error| unreadable(segment, error))?;
            let content = self.buffer.classify(map, from..end, self.position.get());
            match content.map_err(|error| unreadable(segment, error))? {
                Content::Record(view) => {
                    visit(view)?;
                    self.last = Some((self.position, view.store_ms()));
                    self.position += u64::from(view.size());
                }
                Content::Padding => {
                    // Not earlier: retention would take the segment for as old as that record.
                    if let Some((last, store_ms)) = self.last
                        && segment.covers(last)
                    {
                        segment.set_last_store_ms(store_ms);
                    }
                    self.position = segment.end();
                }
                Content::Unwritten => return Ok(Some(StopReason::Unwritten)),
                Content::Damaged(damage) => return Ok(Some(StopReason::Damaged(damage))),
            }
        }
        Ok(None)
    }

    /// Returns the position of the next valid record, or of the next padding that ends a segment,
    /// after the current position.
    pub fn next_record(&self) -> Result<Option<Position>> {
        let mut next = self.position + 1;
        while let Some((segment, range)) = self.snapshot.file_from(next) {
            next = next.max(range.start);
            if let Some(found) = find_record(segment, next)?
                && found < range.end
            {
                return Ok(Some(found));
            }
            segment.unmap_if_read_only();
            next = range.end;
        }
        Ok(None)
    }

    /// Describes the corrupt range at the current position, where the scan stopped for the reason
    /// `stop`. `next` is the next valid record.
    #[must_use]
    pub fn damage(&self, stop: &StopReason, next: Option<Position>) -> Damaged {
        let last_end = self.snapshot.last().map(|last| last.end());
        let end = next.or(last_end).unwrap_or(self.position);
        let reason = match stop {
            StopReason::Damaged(damage) => damage.to_string(),
            _ => "no data where records were expected".to_owned(),
        };
        Damaged { range: self.position..end, path: self.path(), reason }
    }

    /// Continues the scan at `position`, after the current one.
    pub fn continue_at(&mut self, position: Position) {
        assert!(self.position < position, "a scan only moves forward");
        self.position = position;
    }

    /// Moves forward to `position`, but not past the end of the current segment.
    pub fn advance_to(&mut self, position: Position) {
        if let Some(segment) = self.snapshot.find(self.position) {
            self.position = position.clamp(self.position, segment.end());
        }
    }

    /// Stops using the current mapping. The next step gets it from its segment again.
    pub(crate) fn pause(&mut self) {
        self.mapped = None;
    }

    /// Lets go of all segments, so that their deletion frees their space.
    pub fn release(&mut self) {
        self.leave_segment();
        self.ahead = ReadAhead::default();
    }

    fn leave_segment(&mut self) {
        if let Some((segment, map)) = self.mapped.take() {
            drop(map);
            segment.unmap_if_read_only();
        }
    }

    /// Returns the segment at the current position, or the next one if the position is in a gap.
    fn map_segment(&mut self) -> Result<Option<(Arc<Segment>, Arc<Map>)>> {
        if let Some((segment, map)) = &self.mapped
            && self.position < self.mapped_end
        {
            return Ok(Some((Arc::clone(segment), Arc::clone(map))));
        }
        let Some((segment, range)) = self.snapshot.file_from(self.position) else {
            return Ok(None);
        };
        let segment = Arc::clone(segment);
        self.position = self.position.max(range.start);
        self.mapped_end = range.end;
        self.leave_segment();
        self.ahead.enter(&self.snapshot, &segment);
        let map = segment.map()?;
        self.mapped = Some((Arc::clone(&segment), Arc::clone(&map)));
        self.buffer.loaded_end = 0;
        Ok(Some((segment, map)))
    }

    /// Makes the head of the record at `from` resident, and the rest of its increment.
    fn make_resident(&mut self, map: &Map, from: u64) -> Result<()> {
        if from + PADDING_BYTES > self.buffer.loaded_end {
            let end = increment_end(from + PADDING_BYTES, map.len_bytes());
            self.ahead.advance(self.position..self.position + (end - from));
            map.populate(from..end, Access::Read)?;
            self.buffer.loaded_end = end;
        }
        Ok(())
    }
}

/// Returns true if an incomplete or lost write can explain why `range` has no valid record.
/// The log is zero before it is written, and the head of a record is written last. So either
/// the head or the end of a sector is still zero then.
pub fn may_lack_write(segments: &SegmentList, range: Range<Position>) -> Result<bool> {
    let Some(segment) = segments.find(range.start) else { return Ok(true) };
    if !segment.covers(range.end) {
        return Ok(true);
    }
    let map = segment.map()?;
    let start = range.start - segment.base();
    // Another process may be writing the record, so its head is read before the rest.
    let mut head = [0; HEAD_BYTES];
    map.read(start, &mut head)?;
    let mut buffer = RecordBuffer::default();
    let content = buffer.classify(&map, start..map.len_bytes(), range.start.get())?;
    if head[HEAD_BYTES - 1] == 0 || !matches!(content, Content::Damaged(_)) {
        return Ok(true);
    }
    let len = range.end - range.start;
    // The first bytes of a correct size are zero too.
    let has_size = read_i32(&head, 0).is_some_and(|size| u64::try_from(size) == Ok(len));
    let first = (start + if has_size { 4 } else { 1 }).next_multiple_of(SECTOR_BYTES);
    // So the next record is valid even if it begins in the last 3 bytes of a lost sector.
    for end in (first..=start + len + 3).step_by(SECTOR_BYTES as usize) {
        let from = start.max(end - MIN_HOLE_BYTES);
        let bytes = &mut [0; MIN_HOLE_BYTES as usize][..(end - from) as usize];
        // A full tmpfs cannot map a part that was never written.
        if map.read(from, bytes).is_err() || bytes.iter().all(|&byte| byte == 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the end of the invalid record at `position` if all of it was written. It has then
/// changed since, even if no other one follows.
pub(crate) fn end_of_written(
    segments: &SegmentList,
    position: Position,
) -> Result<Option<Position>> {
    let Some(segment) = segments.find(position) else { return Ok(None) };
    let map = segment.map()?;
    let start = position - segment.base();
    let mut header = [0; POSITION + 8];
    if !segment.covers(position + header.len() as u64) || map.read(start, &mut header).is_err() {
        return Ok(None);
    }
    let Some(size) = claimed_size(&header, position.get()) else { return Ok(None) };
    // The first bytes of the size may be in a sector of their own that was lost.
    let alone = (SECTOR_BYTES - start % SECTOR_BYTES) as usize;
    if alone < 4 && header[..alone].iter().all(|&byte| byte == 0) {
        return Ok(None);
    }
    let end = position + size;
    // Read first, because another process may be writing it. No record with a checksum ends with 0.
    let mut last = [0];
    if !segment.covers(end) || map.read(start + size - 1, &mut last).is_err() || last == [0] {
        return Ok(None);
    }
    Ok(if may_lack_write(segments, position..end)? { None } else { Some(end) })
}

/// Returns true if a record at `position` has no head, but its position. That is what a process
/// leaves that is killed during a write, and not what a bad sector does.
pub(crate) fn lacks_only_head(segments: &SegmentList, position: Position) -> Result<bool> {
    let Some(segment) = segments.find(position) else { return Ok(false) };
    let mut header = [0; POSITION + 8];
    let fits = segment.covers(position + header.len() as u64);
    Ok(fits
        && segment.map()?.read(position - segment.base(), &mut header).is_ok()
        && position > Position::ZERO
        && header.starts_with(&[0; HEAD_BYTES])
        && header.ends_with(&position.get().to_be_bytes()))
}

#[cold]
fn unreadable(segment: &Segment, error: Error) -> Error {
    if is_out_of_resources(&error) {
        return error;
    }
    Error::new(ErrorKind::Io, format!("cannot read the log: {}", error.message()))
        .at(segment.path())
        .with_offset(error.offset().unwrap_or_default())
}

/// Returns the position of the first valid record or padding of `segment` at or after `from`.
fn find_record(segment: &Arc<Segment>, from: Position) -> Result<Option<Position>> {
    let file = segment.file_to_read()?;
    let chunks = written_chunks(file.as_ref(), from - segment.base());
    segment.close_file();
    search(segment, &chunks?)
}

/// Calls [`search_map`] for `segment`.
pub(super) fn search(segment: &Arc<Segment>, chunks: &[Range<u64>]) -> Result<Option<Position>> {
    if chunks.is_empty() {
        return Ok(None);
    }
    search_map(&*segment.map()?, segment.base(), chunks)
}
