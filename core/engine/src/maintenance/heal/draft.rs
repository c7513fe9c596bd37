//! Builds a segment in a file without a name. A draft that fails or is interrupted leaves nothing
//! behind.

use std::ops::Range;
use std::sync::Arc;

use super::source::{Item, Kind, Source};
use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::log::{MIN_FILLER_BYTES, SPOILED_HEAD, filler, write_and_compare};
use crate::record::{PADDING_BYTES, padding};

/// The usual length of a filler.
const FILLER_BYTES: u64 = 1 << 20;

/// Bytes that are written and flushed at a time.
pub(super) const CHUNK_BYTES: u64 = 4 << 20;

/// A segment that is being built.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    engine: &'a Engine,
    pub(super) segment: Arc<Segment>,
    /// The position after the last record, or the end of the segment once it has a padding.
    pub(super) end: Position,
    /// The position and the store time of the last record.
    pub(super) last: Option<(Position, i64)>,
    /// The bytes from `written` on.
    buffer: Vec<u8>,
    written: Position,
}

impl<'a> Draft<'a> {
    pub(super) fn new(engine: &'a Engine, segment: Arc<Segment>) -> Self {
        let base = segment.base();
        Self { engine, segment, end: base, last: None, buffer: Vec::new(), written: base }
    }

    /// Adds a record or the padding, after fillers for what is missing before it.
    pub(super) fn add(&mut self, item: &Item) -> Result<()> {
        let start = item.positions.start;
        if item.kind == Kind::Padding {
            return self.pad(self.end < start, self.last_ms());
        }
        let store_ms = item.view().store_ms();
        self.fill_to(start, store_ms)?;
        self.last = Some((start, store_ms));
        self.push(&item.bytes)
    }

    /// Copies the invalid bytes of `old`, which stay damaged until another source has them.
    pub(super) fn add_damaged(&mut self, old: &dyn Source, range: &Range<Position>) -> Result<()> {
        self.fill_to(range.start, self.last_ms())?;
        while self.end < range.end {
            let len = CHUNK_BYTES.min(range.end - self.end);
            let mut bytes = Vec::new();
            // With zeros for a bad sector, a record could pass for valid, or for a torn end.
            if !old.is_unreadable(range) {
                bytes = old.read(self.end..self.end + len)?;
            } else if self.end == range.start {
                bytes = SPOILED_HEAD.to_vec();
            }
            bytes.resize(len as usize, 0);
            self.push(&bytes)?;
        }
        Ok(())
    }

    /// Returns the store time for fillers after the last record.
    pub(super) fn last_ms(&self) -> i64 {
        self.last.map_or(self.engine.clock.now_ms(), |(_, store_ms)| store_ms)
    }

    /// Fills what is missing before `end`, which is that of the segment or of its prefix, and makes
    /// the file durable.
    pub(super) fn finish(&mut self, end: Position, store_ms: i64) -> Result<()> {
        if self.end < end && self.segment.end() <= end + PADDING_BYTES {
            self.pad(true, store_ms)?;
        }
        self.fill_to(end, store_ms)?;
        self.write()
    }

    fn pad(&mut self, lacks_records: bool, store_ms: i64) -> Result<()> {
        // This filler tells the next attempt that the segment has not ended there.
        let filler_end = self.end + MIN_FILLER_BYTES;
        if lacks_records && filler_end + PADDING_BYTES <= self.segment.end() {
            self.fill_to(filler_end, store_ms)?;
        }
        let left = self.segment.end() - self.end;
        self.push(&padding(u32::try_from(left).expect("a segment is shorter than 2 GiB")))?;
        self.end = self.segment.end();
        Ok(())
    }

    /// Adds records that are in no queue, up to `position`.
    pub(super) fn fill_to(&mut self, position: Position, store_ms: i64) -> Result<()> {
        while self.end < position {
            let left = position - self.end;
            if left < MIN_FILLER_BYTES {
                let text = format!("{left} bytes are missing, which are too few for a filler");
                let error = Error::new(ErrorKind::Corrupt, text).at(self.segment.path());
                return Err(error.with_offset(self.end.get()));
            }
            let len = if left < 2 * FILLER_BYTES { left } else { FILLER_BYTES };
            self.last = Some((self.end, store_ms));
            self.push(&filler(len, self.end, store_ms)?)?;
        }
        Ok(())
    }

    fn push(&mut self, bytes: &[u8]) -> Result<()> {
        self.buffer.extend_from_slice(bytes);
        self.end += bytes.len() as u64;
        if self.buffer.len() as u64 >= CHUNK_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<()> {
        let directories = &self.engine.directories;
        let bytes = std::mem::take(&mut self.buffer);
        let base = self.segment.base();
        let at = self.written - base;
        self.written += bytes.len() as u64;
        // Damage may reach into the hole after a padding, which must not take space.
        if bytes.iter().all(|&byte| byte == 0) {
            return Ok(());
        }
        let end = self.written;
        if end > self.segment.increment_end(base) {
            let grown = Arc::clone(&self.segment);
            directories.drives().call(grown.directory(), move || grown.grow(base, end))?;
        }
        write_and_compare(directories, &self.segment, at, bytes).map(drop)
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        if let Some(file) = self.segment.take_file() {
            self.engine.directories.drives().close_unnamed(self.segment.directory(), file);
        }
    }
}
