//! Reading: maps positions of the log to bytes in memory.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::bytes::read_i32;
use crate::base::offsets::Position;
use crate::base::watermark::Published;
use crate::disk::{Access, Map, Slice, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::record::{MIN_RECORD_BYTES, MessageView};
use crate::segment::{Segment, SegmentList};

/// Bytes that are made resident in one call before they are touched. The window grows by a factor
/// of four, up to `MAX_WINDOW_BYTES`, while a reader continues where the last call ended. A call
/// for 256 KiB would cost as much as reading ten messages.
const WINDOW_BYTES: u64 = 16 * 1024;
const MAX_WINDOW_BYTES: u64 = 2 << 20;

/// The smallest unit that a device fails to read.
const PAGE_BYTES: u64 = 4096;

/// A reader's view of the log: the segments, the start and the readable end as of its creation. It
/// maps segments on demand and keeps them mapped.
#[derive(Debug)]
pub struct LogReader {
    snapshot: SegmentList,
    start: Position,
    visible: Published,
    gaps_are_lost: bool,
    maps: Vec<Mapped>,
}

#[derive(Debug)]
struct Mapped {
    segment: Arc<Segment>,
    map: Arc<Map>,
    /// The byte range that was made resident for this reader.
    resident: Range<u64>,
}

/// A range of bytes in one of a reader's mappings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// Index of the mapping.
    pub(crate) map: u32,
    /// Offset of the first byte.
    pub(crate) at: u32,
    /// Length in bytes.
    pub(crate) len: u32,
}

impl Log {
    /// Returns a reader of everything that is visible now.
    #[must_use]
    pub fn reader(&self) -> LogReader {
        // The watermark is loaded first: everything below it is in segments that are listed by now.
        let visible = self.visible();
        let snapshot = self.snapshot();
        let start = self.start();
        let gaps_are_lost = self.gaps_are_lost();
        LogReader { snapshot, start, visible, gaps_are_lost, maps: Vec::new() }
    }
}

/// Bytes that are prefetched before the length of a single record is known. They contain most of
/// what is read, and arrive together with the first cache line.
const PREFETCH_BYTES: u32 = 256;

impl LogReader {
    /// Returns a reader without segments.
    #[must_use]
    pub(crate) fn empty() -> Self {
        Self {
            snapshot: SegmentList::default(),
            start: Position::ZERO,
            visible: Published::all(),
            gaps_are_lost: false,
            maps: Vec::new(),
        }
    }

    /// Returns the first position that must not be read.
    #[must_use]
    pub(crate) fn end(&self) -> Position {
        self.visible.end()
    }

    /// Returns the first position that is kept.
    #[must_use]
    pub(crate) fn start(&self) -> Position {
        self.start
    }

    /// Returns the segments this reader sees.
    #[must_use]
    pub(crate) fn snapshot(&self) -> &SegmentList {
        &self.snapshot
    }

    /// Returns the lost range that contains `position`, if there is one.
    #[must_use]
    pub(crate) fn lost_range(&self, position: Position) -> Option<Range<Position>> {
        self.snapshot.gap_at(position, self.start..self.end()).filter(|_| self.gaps_are_lost)
    }

    fn within(&self, mapped: &Mapped) -> Published {
        self.visible.relative_to(mapped.segment.base())
    }

    /// Maps the segment that contains `position`, makes `len` bytes from there on resident and
    /// returns their span.
    ///
    /// # Errors
    /// `Gone` below the start of the log, `Offline` in a gap, `Invalid` past the end of the log or
    /// of the segment.
    pub(crate) fn span(&mut self, position: Position, len: u32) -> Result<Span> {
        let index = match self.maps.last() {
            Some(last) if last.segment.covers(position) => self.maps.len() - 1,
            _ => self.map_segment(position)?,
        };
        let visible = self.visible.end();
        let mapped = &mut self.maps[index];
        let at = mapped.within(position, len, visible)?;
        mapped.make_resident(at, u64::from(len), visible.min(mapped.segment.end()))?;
        Ok(span_of(index, at, len))
    }

    /// Like [`LogReader::span`], but for random access: nothing is read ahead, and each part of a
    /// segment is made resident only once.
    ///
    /// # Errors
    /// See [`LogReader::span`].
    pub(crate) fn span_at(&mut self, position: Position, len: u32) -> Result<Span> {
        let index = match self.maps.last() {
            Some(last) if last.segment.covers(position) => self.maps.len() - 1,
            _ => self.map_segment(position)?,
        };
        let mapped = &self.maps[index];
        let at = mapped.within(position, len, self.visible.end())?;
        let resident = mapped.map.make_resident(at..at + u64::from(len));
        resident.map_err(|error| error.at(mapped.segment.path()))?;
        Ok(span_of(index, at, len))
    }

    /// Returns the record at `position`, or `None` if no valid record begins there. Checksums are
    /// not verified.
    ///
    /// # Errors
    /// `Gone` below the start of the log, `Offline` in a gap, `Invalid` past the end of the log.
    pub fn record(&mut self, position: Position) -> Result<Option<Span>> {
        let left = self.readable(position)?;
        let head = self.span_at(position, MIN_RECORD_BYTES.min(left) as u32)?;
        self.prefetch(position, PREFETCH_BYTES);
        let size = read_i32(self.bytes(head), 0).and_then(|size| u32::try_from(size).ok());
        let Some(size) = size.filter(|&size| u64::from(size) <= left) else { return Ok(None) };
        let span = self.span_at(position, size)?;
        let is_in_place = |view: MessageView<'_>| view.position() == position.get();
        Ok(MessageView::parse(self.bytes(span)).is_ok_and(is_in_place).then_some(span))
    }

    /// Returns the number of bytes that are readable from `position` to the end of its segment or
    /// of the log.
    ///
    /// # Errors
    /// See [`LogReader::span`].
    pub(crate) fn readable(&mut self, position: Position) -> Result<u64> {
        let segment = self.segment_at(position)?;
        Ok(self.visible.end().min(segment.end()).since(position))
    }

    /// Prefetches `len` bytes at `position` into the processor's cache if they are in the segment
    /// that was read last. Never blocks.
    #[inline]
    pub(crate) fn prefetch(&self, position: Position, len: u32) {
        if let Some(last) = self.maps.last().filter(|last| last.segment.covers(position)) {
            last.map.prefetch(position - last.segment.base(), len);
        }
    }

    /// Returns the unreadable range that begins with an unreadable `record` and extends at least to
    /// its end. Returns `None` if no byte of the segment is readable, because it is then offline
    /// and may come back, or if this process lacks the resources to find out.
    #[must_use]
    pub(crate) fn unreadable(&self, record: Range<Position>) -> Option<Range<Position>> {
        let segment = self.segment_at(record.start).ok()?;
        let map = segment.map().ok()?;
        let can_read = |at: Position| {
            let at = at - segment.base();
            match map.populate(at..at + 1, Access::Read) {
                Err(error) if is_out_of_resources(&error) => None,
                outcome => Some(outcome.is_ok()),
            }
        };
        let mut end = record.end;
        let mut step = PAGE_BYTES;
        while end < segment.end() && !can_read(end)? {
            end = segment.end().min(end + step);
            step *= 2;
        }
        (end < segment.end() || can_read(segment.base())?).then_some(record.start..end)
    }

    /// Returns the bytes of a span.
    #[must_use]
    pub(crate) fn bytes(&self, span: Span) -> &[u8] {
        let mapped = &self.maps[span.map as usize];
        let from = u64::from(span.at);
        let range = from..from + u64::from(span.len);
        mapped
            .map
            .bytes(range, self.within(mapped))
            .expect("the span was checked when it was created")
    }

    /// Returns the bytes of a span as an owned slice.
    #[must_use]
    pub fn slice(&self, span: Span) -> Slice {
        let mapped = &self.maps[span.map as usize];
        let from = u64::from(span.at);
        let range = from..from + u64::from(span.len);
        mapped
            .map
            .slice(range, self.within(mapped))
            .expect("the span was checked when it was created")
    }

    /// Returns the segment of a span.
    #[must_use]
    pub(crate) fn segment(&self, span: Span) -> &Arc<Segment> {
        &self.maps[span.map as usize].segment
    }

    fn map_segment(&mut self, position: Position) -> Result<usize> {
        if let Some(index) = self.maps.iter().position(|mapped| mapped.segment.covers(position)) {
            return Ok(index);
        }
        let segment = Arc::clone(self.segment_at(position)?);
        let map = segment.map()?;
        debug_assert_eq!(map.len_bytes(), segment.len_bytes(), "the whole segment is mapped");
        self.maps.push(Mapped { segment, map, resident: 0..0 });
        Ok(self.maps.len() - 1)
    }

    pub(super) fn segment_at(&self, position: Position) -> Result<&Arc<Segment>> {
        if position < self.start {
            return Err(Error::new(ErrorKind::Gone, "retention deleted that part of the log")
                .with_offset(position.get())
                .with_limit(self.start.get()));
        }
        if let Some(segment) = self.snapshot.find(position) {
            return Ok(segment);
        }
        let (kind, text) = if self.gaps_are_lost {
            (ErrorKind::Gone, "that part of the log was lost with its directory")
        } else {
            (ErrorKind::Offline, "the directory that holds that part of the log is offline")
        };
        Err(match self.snapshot.gap_at(position, self.start..self.visible.end()) {
            Some(gap) => Error::new(kind, text)
                .with_offset(position.get())
                .with_range(gap.start.get()..gap.end.get()),
            None => Error::new(ErrorKind::Invalid, "the position is past the end of the log")
                .with_offset(position.get())
                .with_limit(self.visible.end().get()),
        })
    }
}

fn span_of(index: usize, at: u64, len: u32) -> Span {
    let at = u32::try_from(at).expect("a segment is shorter than 2 GiB");
    Span { map: u32::try_from(index).expect("a reader maps fewer than 2^32 segments"), at, len }
}

impl Mapped {
    /// Returns the offset of `position` in the mapping, if `len` bytes are readable there.
    fn within(&self, position: Position, len: u32, visible: Position) -> Result<u64> {
        let end = position.get().checked_add(u64::from(len)).map(Position::new);
        let readable = visible.min(self.segment.end());
        if end.is_none_or(|end| end > readable) {
            return Err(Error::new(
                ErrorKind::Invalid,
                "the range extends past the readable end of the segment",
            )
            .at(self.segment.path())
            .with_offset(position.get())
            .with_limit(readable.get()));
        }
        Ok(position - self.segment.base())
    }

    /// Makes a window of bytes resident. Accessing a page that the device cannot read would kill
    /// the process. The system call returns an error instead.
    fn make_resident(&mut self, at: u64, len: u64, readable: Position) -> Result<()> {
        if self.resident.start <= at && at + len <= self.resident.end {
            return Ok(());
        }
        let limit = readable - self.segment.base();
        debug_assert!(at + len <= limit, "only readable bytes are made resident");
        let last = self.resident.end - self.resident.start;
        let is_sequential =
            self.resident.contains(&at) || at.wrapping_sub(self.resident.end) < last;
        let window = if is_sequential { (4 * last).min(MAX_WINDOW_BYTES) } else { 0 };
        let end = (at + len.max(window).max(WINDOW_BYTES)).min(limit);
        let populate = |end| self.map.populate(at..end, Access::Read).map(|()| end);
        // The unreadable page may be in the part that was to be read ahead.
        let populated = populate(end).or_else(|_| populate(at + len));
        self.resident = at..populated.map_err(|error| error.at(self.segment.path()))?;
        Ok(())
    }
}
