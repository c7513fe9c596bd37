//! A segment of a record queue that is open for writing.

use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::{FreezeCheck, QueueCalls};
use spanlog_engine::disk::{Faults, HUGE_PAGE_BYTES, MapWriter, reserve_memory};
use spanlog_engine::error::Result;
use spanlog_engine::files::segment::Segment;
use spanlog_engine::log::erase;

/// A segment that is open for writing.
#[derive(Debug)]
pub struct OpenSegment {
    pub segment: Arc<Segment>,
    pub writer: Writer,
}

/// How bytes reach the file of a segment.
#[derive(Debug)]
pub enum Writer {
    /// A fast stream uses the mapping.
    Map(MapWriter),
    /// The blocks cannot be reserved. System calls tell a full disk from a failed one.
    File,
    /// The queue can leave the disk if that hangs, so another thread makes the system calls.
    Pool(Box<PoolWriter>),
}

#[derive(Debug)]
pub struct PoolWriter {
    pub calls: QueueCalls,
    pub check: FreezeCheck,
    pub map: Option<MapWriter>,
}

impl OpenSegment {
    #[inline(always)]
    pub fn write(&mut self, at: Position, bytes: &[u8], is_fast: bool) -> Result<()> {
        debug_assert!(at + bytes.len() as u64 <= self.segment.end(), "the bytes fit the segment");
        let at = at - self.segment.base();
        match &mut self.writer {
            Writer::Map(map) if is_fast => {
                // A recycled file was mapped under another name.
                map.put_unordered(at, bytes).map_err(|error| error.at(self.segment.path()))
            }
            _ => self.write_otherwise(at, bytes, is_fast),
        }
    }

    #[inline(never)]
    fn write_otherwise(&mut self, at: u64, bytes: &[u8], is_fast: bool) -> Result<()> {
        match &mut self.writer {
            Writer::Map(map) => map.put_sparingly(self.segment.file(), at, bytes),
            Writer::File => self.segment.file()?.write_at(at, bytes),
            Writer::Pool(writer) => writer.write(&self.segment, at, bytes, is_fast),
        }
    }

    /// Zeroes the written ones of the `len` bytes at `from`.
    pub fn erase(&self, from: Position, len: usize) -> Result<()> {
        let file = self.segment.file()?;
        let at = from - self.segment.base();
        let work = move || erase(file.as_ref(), at, len);
        match &self.writer {
            Writer::Pool(writer) => writer.calls.call(self.segment.directory(), work),
            Writer::Map(_) | Writer::File => work(),
        }
    }
}

impl PoolWriter {
    #[inline]
    fn write(&mut self, segment: &Segment, at: u64, bytes: &[u8], is_fast: bool) -> Result<()> {
        // Writing no bytes would not reach the disk, and so would not notice a freeze.
        if bytes.is_empty() {
            return Ok(());
        }
        let end = at + bytes.len() as u64;
        let mut faults = Faults::default();
        if is_fast && let Some(map) = &mut self.map {
            if !self.check.selects(bytes.len()) && map.put_without_fault(at, bytes) {
                return Ok(());
            }
            faults = map.faults(at..segment.len_bytes().min(end.next_multiple_of(HUGE_PAGE_BYTES)));
        }
        let file = segment.file();
        let mut copy = Vec::new();
        reserve_memory(&mut copy, bytes.len())?;
        copy.extend_from_slice(bytes);
        let write = move || faults.take_after(file.and_then(|file| file.write_at(at, &copy)));
        let outcome = self.calls.try_call(segment.directory(), write)?;
        match (outcome, &mut self.map) {
            (Err(error), Some(map)) if segment.is_allocated() => {
                let faults = map.faults(at..end);
                self.calls.call(segment.directory(), move || faults.take_after(Ok(())))?;
                map.put_sparingly(Err(error), at, bytes).map_err(|error| error.at(segment.path()))
            }
            (outcome, _) => outcome,
        }
    }
}
