//! Reading: maps positions of the log to bytes in memory.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::bytes::read_i32;
use crate::base::offsets::Position;
use crate::base::watermark::Published;
use crate::disk::{
    Hint, PAGE_BYTES, PinnedMap, Slice, is_device_error, is_out_of_resources, refresh_guard,
};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Mirror, Prefix, SHORT_RECORD_BYTES, Segment, SegmentList};
use crate::log::{DamageList, Log, LogState};
use crate::record::{MessageView, SIZE_PREFIX_BYTES, check_size};

/// The last bytes of the log are in memory until they are flushed, so they need no check.
const FRESH_BYTES: u64 = 256 * 1024;

/// A gap of up to this length between two records is loaded too. That costs less than a request.
const MAX_GAP_BYTES: u64 = 64 << 10;

/// The total of the gaps that are requested at once. More could displace the first records.
const MAX_UNNEEDED_BYTES: u64 = 8 << 20;

/// A reader's view of the log: the segments, the start and the readable end as of its creation. It
/// maps segments on demand, and copies the bytes that are read.
#[derive(Debug)]
pub struct LogReader {
    snapshot: SegmentList,
    start: Position,
    visible: Published,
    gaps_are_lost: bool,
    /// The files of the spans that are kept, and then that of the latest one.
    maps: Vec<Mapped>,
    /// The number of those that are kept.
    kept_maps: usize,
    /// The bytes of the spans that are kept, and then those of the latest one. `None` if spans
    /// refer to the mappings instead.
    copies: Option<Vec<u8>>,
    /// Takes its place in that case, for the spans of computed mappings.
    computed: Vec<u8>,
    /// The length of those that are kept.
    kept: usize,
    /// The bytes from this position on were just written.
    fresh: Position,
    /// Readable bytes of the last of `maps` that were found in memory.
    resident: Range<Position>,
    damage: Option<Arc<DamageList>>,
}

#[derive(Debug)]
struct Mapped {
    segment: Arc<Segment>,
    /// The positions that are read from its file.
    range: Range<Position>,
    /// `None` if its spans are copies, and the reader has left it.
    map: Option<PinnedMap>,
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
    /// Offset of the first byte in the reader's copies.
    #[serde(skip)]
    copy: usize,
}

impl Span {
    /// Returns the span of some of its bytes.
    pub(crate) fn part(self, bytes: Range<usize>) -> Self {
        assert!(bytes.end <= self.len as usize, "the part is within the span");
        let at = self.at + bytes.start as u32;
        Self { map: self.map, at, len: bytes.len() as u32, copy: self.copy + bytes.start }
    }

    fn in_map(self) -> Range<u64> {
        u64::from(self.at)..u64::from(self.at) + u64::from(self.len)
    }
}

impl Log {
    /// Returns a reader of everything that is visible now.
    #[must_use]
    pub fn reader(&self) -> LogReader {
        // The watermark is loaded first: everything below it is in segments that are listed by now.
        self.reader_to(self.visible())
    }

    /// Returns a reader of everything that `visible` permits.
    pub(super) fn reader_to(&self, visible: Published) -> LogReader {
        let last_bytes = Position::new(visible.end().get().saturating_sub(FRESH_BYTES));
        let is_poisoned = self.status.is(LogState::Poisoned);
        // No segment may return in between, or its gap would seem to be lost.
        let segments = self.segments.read();
        LogReader {
            snapshot: segments.clone(),
            start: self.start(),
            visible,
            gaps_are_lost: self.gaps_are_lost(),
            maps: Vec::new(),
            kept_maps: 0,
            copies: Some(Vec::new()),
            computed: Vec::new(),
            kept: 0,
            // The system may drop the pages that it failed to write.
            fresh: if is_poisoned { visible.end() } else { self.flushed().max(last_bytes) },
            resident: Position::ZERO..Position::ZERO,
            damage: Some(Arc::clone(&self.damage)),
        }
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
            kept_maps: 0,
            copies: Some(Vec::new()),
            computed: Vec::new(),
            kept: 0,
            fresh: Position::ZERO,
            resident: Position::ZERO..Position::ZERO,
            damage: None,
        }
    }

    /// Returns true if corrupt records can be repaired.
    #[must_use]
    pub(crate) fn can_repair(&self) -> bool {
        self.damage.as_ref().is_some_and(|damage| damage.peers.get().is_some())
    }

    /// Has the record at `position` examined, and repaired if that is possible.
    #[cold]
    pub(crate) fn suspect(&self, position: Position) {
        self.suspect_bytes(position, 1);
    }

    fn suspect_bytes(&self, position: Position, len: u32) {
        // The position may be that in a corrupt header.
        if let Some(damage) = &self.damage
            && position < self.end()
        {
            damage.suspect(position..position + u64::from(len));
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
    pub fn lost_range(&self, position: Position) -> Option<Range<Position>> {
        if !self.is_gap_lost(position) {
            return None;
        }
        self.snapshot.gap_at(position, self.start..self.end())
    }

    fn is_gap_lost(&self, position: Position) -> bool {
        self.snapshot.prefix_at(position).map_or(self.gaps_are_lost, Prefix::is_lost)
    }

    #[inline]
    fn within(&self, mapped: &Mapped) -> Published {
        self.visible.relative_to(mapped.segment.base())
    }

    /// Reads `len` bytes at `position`, and returns their span. It is valid until the next read,
    /// unless it is [kept](LogReader::keep).
    ///
    /// # Errors
    /// `Gone` below the start of the log, `Offline` in a gap, `Invalid` past the end of the log or
    /// of the segment.
    #[inline]
    pub(crate) fn span(&mut self, position: Position, len: u32) -> Result<Span> {
        match self.read_span(position, len) {
            Err(error) => self.read_mirror(position, len, error),
            span => span,
        }
    }

    /// Returns the number of bytes from `position` on that a mirror has, if they are offline with
    /// this `error`. Otherwise it returns that.
    #[cold]
    pub(crate) fn mirrored(&self, position: Position, error: Error) -> Result<u64> {
        if self.snapshot.prefix_at(position).is_none_or(Prefix::is_lost) {
            return Err(error);
        }
        let mirrors = self.snapshot.mirrors_at(position).iter();
        match mirrors.map(|mirror| self.usable_end(mirror, position)).max() {
            Some(end) if position < end => Ok(end - position),
            _ => Err(error),
        }
    }

    fn readable_in_any_copy(&mut self, position: Position) -> Result<u64> {
        self.readable(position).or_else(|error| self.mirrored(position, error))
    }

    /// A mirror has fillers for the records of a prefix that were not durable.
    fn usable_end(&self, mirror: &Mirror, position: Position) -> Position {
        let prefix = self.snapshot.prefix_at(position);
        prefix.map_or(mirror.end(), |prefix| mirror.end().min(prefix.durable_end))
    }

    /// Reads from a mirror what has failed with `error`. Later reads stay there.
    #[cold]
    fn read_mirror(&mut self, position: Position, len: u32, error: Error) -> Result<Span> {
        if !matches!(error.kind(), ErrorKind::Io | ErrorKind::Offline | ErrorKind::Corrupt) {
            return Err(error);
        }
        for mirror in self.snapshot.clone().mirrors_at(position) {
            let range = position..self.usable_end(mirror, position);
            if range.end.since(position) < u64::from(len) {
                continue;
            }
            let Ok(map) = mirror.file.map() else { continue };
            self.leave_segment();
            refresh_guard();
            let segment = Arc::clone(&mirror.file);
            self.maps.push(Mapped { segment, range, map: Some(PinnedMap::new(map)) });
            if let Ok(span) = self.read_span(position, len) {
                return Ok(span);
            }
            self.leave_segment();
        }
        Err(error)
    }

    #[inline]
    fn read_span(&mut self, position: Position, len: u32) -> Result<Span> {
        if !self.is_known_resident(position, len) && !self.find_resident(position, len)? {
            self.load(position, len)?;
        }
        let index = self.maps.len() - 1;
        let mapped = &self.maps[index];
        let at = position - mapped.segment.base();
        // A segment is shorter than 2 GiB, and a reader has far fewer mappings.
        let span = Span { map: index as u32, at: at as u32, len, copy: self.kept };
        let copies = match &mut self.copies {
            None if mapped.map().is_computed() => Some(&mut self.computed),
            copies => copies.as_mut(),
        };
        if let Some(copies) = copies {
            copies.truncate(self.kept);
            let copied = mapped.map().read_into(span.in_map(), copies);
            copied.map_err(|error| self.read_error(position, len, error))?;
        }
        Ok(span)
    }

    /// Like [`LogReader::span`], for a record whose `size` may be corrupt. A long one is read only
    /// if it has that size. Otherwise the span has only that header.
    #[inline]
    pub(crate) fn record_span(&mut self, position: Position, size: u32) -> Result<Span> {
        let bytes = u64::from(size);
        if bytes > SHORT_RECORD_BYTES && bytes <= self.readable_in_any_copy(position)? {
            let header = self.span(position, SIZE_PREFIX_BYTES as u32)?;
            if read_i32(self.bytes(header), 0) != Some(size.cast_signed()) {
                return Ok(header);
            }
        }
        self.span(position, size)
    }

    /// Returns the `error` of a read in the current segment, and has its bytes examined.
    #[cold]
    fn read_error(&self, position: Position, len: u32, error: Error) -> Error {
        if !is_out_of_resources(&error) {
            self.suspect_bytes(position, len);
        }
        error.at(self.current().segment.path())
    }

    /// Keeps the latest span valid as long as the reader exists.
    #[inline]
    pub(crate) fn keep(&mut self) {
        self.kept = self.copies.as_ref().unwrap_or(&self.computed).len();
        self.kept_maps = self.maps.len();
    }

    /// Announces spans with a total of `bytes` that will be kept.
    pub(crate) fn expect_bytes(&mut self, bytes: u64) {
        if let Some(copies) = &mut self.copies {
            // The read that lacks the memory reports that.
            let _ = copies.try_reserve(bytes as usize);
        }
    }

    /// Lets spans refer to the mappings, for the option `zero_copy`. Requires: there is none yet.
    pub(crate) fn stop_copying(&mut self) {
        self.copies = None;
    }

    /// Returns the address of byte `at` of the only segment from which bytes were copied.
    pub(crate) fn hint(&self, at: u32) -> Option<Hint> {
        match &self.maps[..] {
            [only] if self.copies.is_some() => Some(only.map.as_ref()?.hint(at)),
            _ => None,
        }
    }

    /// Ends reading, and lets go of the files that no span needs, so that their space can return.
    pub(crate) fn detach(&mut self) {
        self.leave_segment();
        let Some(copies) = &mut self.copies else { return };
        copies.truncate(self.kept);
        copies.shrink_to(2 * self.kept + PAGE_BYTES as usize);
    }

    /// Returns true if [`LogReader::span`] would wait for the disk.
    #[inline]
    pub(crate) fn is_cold(&mut self, position: Position, len: u32) -> bool {
        if self.is_known_resident(position, len) {
            return false;
        }
        let Ok(is_resident) = self.find_resident(position, len) else { return false };
        !is_resident
    }

    #[inline]
    fn is_known_resident(&self, position: Position, len: u32) -> bool {
        self.resident.contains(&position) && u64::from(len) <= self.resident.end - position
    }

    /// Makes the segment of `position` the current one. Returns true if `len` bytes from there on
    /// are in memory.
    fn find_resident(&mut self, position: Position, len: u32) -> Result<bool> {
        self.map_segment(position)?;
        let mapped = self.current();
        let at = mapped.within(position, len, self.visible.end())?;
        let readable = self.visible.end().min(mapped.range.end);
        let end = if position >= self.fresh && mapped.segment.is_writable() {
            readable
        } else {
            let cached = mapped.map().cached_end(at..at + u64::from(len)) - at;
            position + cached.min(readable - position)
        };
        self.resident = position..end;
        Ok(u64::from(len) <= end - position)
    }

    /// Loads bytes of the current segment. An access would load megabytes around them.
    #[cold]
    fn load(&mut self, position: Position, len: u32) -> Result<()> {
        let mapped = self.current();
        let at = position - mapped.segment.base();
        let loaded = mapped.map().make_resident(at..at + u64::from(len));
        loaded.map_err(|error| self.read_error(position, len, error))?;
        self.resident = position..position + u64::from(len);
        Ok(())
    }

    /// Starts loading the first of the ascending `records`, as far as they are in the segment that
    /// was read last, so that the disk works on all of them at once. Returns their number.
    pub(crate) fn request(&self, records: impl Iterator<Item = Range<Position>>) -> usize {
        let segment = &self.current().segment;
        let map = self.current().map();
        let mut count = 0;
        let mut merged = 0..0_u64;
        let mut unneeded = 0;
        for record in records.take_while(|record| segment.covers(record.start)) {
            let at = record.start - segment.base();
            let gap = at.saturating_sub(merged.end);
            if gap > MAX_GAP_BYTES || merged.is_empty() {
                map.request(merged);
                merged = at..at;
            } else if unneeded + gap > MAX_UNNEEDED_BYTES {
                break;
            } else {
                unneeded += gap;
            }
            merged.end = record.end - segment.base();
            count += 1;
        }
        map.request(merged);
        count
    }

    /// Returns the record at `position`, or `None` if no valid record begins there. Checksums are
    /// not verified.
    ///
    /// # Errors
    /// `Gone` below the start of the log, `Offline` in a gap, `Invalid` past the end of the log.
    pub fn record(&mut self, position: Position) -> Result<Option<Span>> {
        let left = self.readable_in_any_copy(position)?;
        let head = self.span(position, SIZE_PREFIX_BYTES.min(left) as u32)?;
        self.prefetch(position, PREFETCH_BYTES);
        let Ok(size) = check_size(self.bytes(head), left) else { return Ok(None) };
        let span = self.span(position, size as u32)?;
        match MessageView::parse(self.bytes(span)) {
            Ok(view) if view.position() == position => Ok(Some(span)),
            _ => Ok(None),
        }
    }

    /// Returns the number of bytes that are readable from `position` to the end of its segment or
    /// of the log.
    ///
    /// # Errors
    /// See [`LogReader::span`].
    pub(crate) fn readable(&mut self, position: Position) -> Result<u64> {
        let (_, range) = self.file_at(position)?;
        Ok(self.visible.end().min(range.end).since(position))
    }

    /// Prefetches `len` bytes at `position` into the processor's cache if they are in the segment
    /// that was read last. Never blocks.
    #[inline]
    pub(crate) fn prefetch(&self, position: Position, len: u32) {
        if let Some(Mapped { segment, map: Some(map), .. }) = self.maps.last()
            && let Some(at) = position.get().checked_sub(segment.base().get())
        {
            map.prefetch(at, len);
        }
    }

    /// Like [`LogReader::prefetch`], for at most `len` bytes of a span.
    #[inline]
    pub(crate) fn prefetch_span(&self, span: Span, len: u32) {
        if self.copies.is_none() {
            self.maps[span.map as usize].map().prefetch(u64::from(span.at), span.len.min(len));
        }
    }

    /// Returns the bytes of a span.
    #[must_use]
    #[inline]
    pub(crate) fn bytes(&self, span: Span) -> &[u8] {
        if let Some(copies) = &self.copies {
            return &copies[span.copy..][..span.len as usize];
        }
        let mapped = &self.maps[span.map as usize];
        if let Some(bytes) = mapped.map().bare_bytes(span.in_map(), self.within(mapped)) {
            return bytes;
        }
        assert!(mapped.map().is_computed(), "the span was checked when it was created");
        &self.computed[span.copy..][..span.len as usize]
    }

    /// Returns the bytes of a span as an owned slice. It does not keep the other copies in memory.
    #[must_use]
    pub fn slice(&self, span: Span) -> Slice {
        if self.copies.is_some() {
            return Slice::copy_of(self.bytes(span));
        }
        let mapped = &self.maps[span.map as usize];
        let slice = mapped.map().bare_slice(span.in_map(), self.within(mapped));
        slice.unwrap_or_else(|| Slice::copy_of(self.bytes(span)))
    }

    /// Returns the segment of a span.
    #[must_use]
    pub(crate) fn segment(&self, span: Span) -> &Arc<Segment> {
        &self.maps[span.map as usize].segment
    }

    /// Returns the file that was read last.
    #[inline]
    fn current(&self) -> &Mapped {
        self.maps.last().expect("a segment was mapped")
    }

    /// Lets go of the current file, unless a kept span refers to its mapping. A search may pass
    /// more segments than can be mapped.
    fn leave_segment(&mut self) {
        self.resident = Position::ZERO..Position::ZERO;
        let is_needed = self.copies.is_none() && self.maps.len() == self.kept_maps;
        if !is_needed && let Some(mapped) = self.maps.last_mut() {
            mapped.release();
        }
        self.maps.truncate(self.kept_maps);
    }

    /// Makes the file with `position` the current one.
    fn map_segment(&mut self, position: Position) -> Result<()> {
        if let Some(Mapped { range, map: Some(_), .. }) = self.maps.last()
            && range.contains(&position)
        {
            return Ok(());
        }
        self.leave_segment();
        let (segment, range) = self.file_at(position)?;
        let segment = Arc::clone(segment);
        let map = segment.map().inspect_err(|error| {
            let is_bad_file = matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline);
            if is_bad_file || is_device_error(error) || self.can_repair() {
                self.suspect(position);
            }
        })?;
        refresh_guard();
        debug_assert_eq!(map.len_bytes(), segment.len_bytes(), "the whole segment is mapped");
        self.maps.push(Mapped { segment, range, map: Some(PinnedMap::new(map)) });
        Ok(())
    }

    pub(crate) fn segment_at(&self, position: Position) -> Result<&Arc<Segment>> {
        Ok(self.file_at(position)?.0)
    }

    pub(super) fn file_at(&self, position: Position) -> Result<(&Arc<Segment>, Range<Position>)> {
        if position < self.start {
            return Err(Error::new(ErrorKind::Gone, "retention deleted that part of the log")
                .with_offset(position.get())
                .with_limit(self.start.get()));
        }
        if let Some(found) = self.snapshot.file_at(position) {
            return Ok(found);
        }
        let (kind, text) = if self.is_gap_lost(position) {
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

impl Mapped {
    fn release(&mut self) {
        self.map = None;
        self.segment.unmap_if_deleted();
    }

    #[inline]
    fn map(&self) -> &PinnedMap {
        self.map.as_ref().expect("a detached reader only uses its copies")
    }

    /// Returns the offset of `position` in the mapping, if `len` bytes are readable there.
    fn within(&self, position: Position, len: u32, visible: Position) -> Result<u64> {
        let end = position.get().checked_add(u64::from(len)).map(Position::new);
        let readable = visible.min(self.range.end);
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
}
