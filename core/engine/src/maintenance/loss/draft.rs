//! Builds a segment from records, in a file without a name. A draft that fails or is interrupted
//! leaves nothing behind.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::Directories;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Segment, SegmentList};
use crate::log::{MIN_FILLER_BYTES, Scan, filler};
use crate::record::{MessageView, PADDING_BYTES, Stamp, padding, stamp};

/// Bytes that are written at a time, and the usual length of a record that fills a hole.
const CHUNK_BYTES: u64 = 1 << 20;

/// A segment that is being built.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) segment: Arc<Segment>,
    /// The end of its prefix, if only that is lost.
    pub(super) prefix_end: Option<Position>,
    /// The position after the last record.
    pub(super) end: Position,
    /// The position and the store time of the last record.
    pub(super) last: Option<(Position, i64)>,
    /// The bytes before `end` that are not written yet.
    buffer: Vec<u8>,
}

impl Draft {
    /// Creates the segment at `base`, in a directory that stays below `force`.
    pub(super) fn new(
        directories: &Directories,
        base: Position,
        prefix_end: Option<Position>,
    ) -> Result<Self> {
        directories.probe();
        Ok(Self {
            segment: directories.allocator().create_below_force(base, 0)?,
            prefix_end,
            end: base,
            last: None,
            buffer: Vec::new(),
        })
    }

    /// Returns the positions that it restores.
    pub(super) fn positions(&self) -> Range<Position> {
        self.segment.base()..self.prefix_end.unwrap_or(self.segment.end())
    }

    /// Returns true if a record can be at `position`: the hole before it can be filled.
    pub(super) fn has_room(&self, position: Position, size: u32) -> bool {
        let end = position + u64::from(size);
        can_fill(self.end, position)
            && end + PADDING_BYTES <= self.segment.end()
            && self.prefix_end.is_none_or(|next| can_fill(end, next))
    }

    /// Adds a record at `position`, for which there is room.
    pub(super) fn add(&mut self, view: &MessageView<'_>, position: Position) -> Result<()> {
        assert!(self.has_room(position, view.size()), "the caller has checked the position");
        self.fill_to(position, view.store_ms())?;
        let at = self.buffer.len();
        self.buffer.extend_from_slice(view.bytes());
        if view.position() != position {
            let queue_offset = view.queue_offset().get();
            let moved = Stamp { position: position.get(), queue_offset, store_ms: view.store_ms() };
            stamp(&mut self.buffer[at..], &moved);
        }
        self.advance(view.size().into(), view.store_ms())
    }

    /// Adds records that are in no queue, up to `position`.
    pub(super) fn fill_to(&mut self, position: Position, store_ms: i64) -> Result<()> {
        while self.end < position {
            let left = position - self.end;
            let len = if left < 2 * CHUNK_BYTES { left } else { CHUNK_BYTES };
            self.buffer.extend(filler(len, self.end, store_ms)?);
            self.advance(len, store_ms)?;
        }
        Ok(())
    }

    fn advance(&mut self, len: u64, store_ms: i64) -> Result<()> {
        self.last = Some((self.end, store_ms));
        self.end += len;
        if self.buffer.len() as u64 >= CHUNK_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<()> {
        let at = self.end - self.segment.base() - self.buffer.len() as u64;
        let base = self.segment.base();
        if self.end > self.segment.increment_end(base) {
            self.segment.grow(base, self.end)?;
        }
        self.segment.file()?.write_at(at, &self.buffer)?;
        self.buffer.clear();
        Ok(())
    }

    /// Pads, flushes and verifies the segment. It has no name yet.
    ///
    /// # Errors
    /// `Corrupt` if the file does not contain the records, or an error of its disk.
    pub(super) fn finish(mut self) -> Result<Arc<Segment>> {
        let left = self.segment.end() - self.end;
        let left = u32::try_from(left).expect("a segment is shorter than 2 GiB");
        self.buffer.extend(padding(left));
        self.end += PADDING_BYTES;
        self.write()?;
        let file = self.segment.file()?;
        file.sync()?;
        // The scan has to read what the device has.
        file.drop_cache(0..self.segment.len_bytes());
        let segments = SegmentList::new(vec![Arc::clone(&self.segment)]);
        let mut scan = Scan::new(segments, self.segment.base());
        let stop = scan.run(&mut |_| Ok(()))?;
        if scan.position() != self.segment.end() {
            let text = format!("the new segment does not contain what was written: {stop:?}");
            let error = Error::new(ErrorKind::Corrupt, text).at(self.segment.path());
            return Err(error.with_offset(scan.position().get()));
        }
        Ok(self.segment)
    }
}

/// Returns true if a record can begin at `next` after one that ends at `end`.
fn can_fill(end: Position, next: Position) -> bool {
    next == end || next >= end + MIN_FILLER_BYTES
}
