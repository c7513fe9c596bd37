//! The end of the log, and how bytes are written there.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::{Drives, FreezeCheck};
use crate::disk::{
    Faults, File, HEAD_BYTES, HUGE_PAGE_BYTES, MapWriter, WriteGauge, reserve_memory,
};
use crate::error::Result;
use crate::files::segment::Segment;
use crate::log::stall::Stall;
use crate::record::{PADDING_BYTES, padding};

/// Copies are kept for this much of the log. The pages of a faster stream are mapped and recent.
pub(super) const UNFLUSHED_BYTES: u64 = 8 << 20;

/// How bytes reach the segment files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WritePath {
    /// Records are copied into the mapped segment, where readers see them at once. They are written
    /// by system calls instead if appends are slow, or if the file system cannot reserve blocks.
    Mapped,
    /// Records are collected in memory, and each flush writes them with one system call. Readers
    /// see them once they are durable. This writes the fewest bytes to the device.
    Staged,
}

/// Bytes that wait to be written, each with their position.
pub(super) type Staged = [(Position, Vec<u8>)];

/// The end of the log, protected by the append lock.
#[derive(Debug)]
pub(super) struct Tail {
    pub(super) end: Position,
    /// The segment that records are appended to.
    pub(super) open: Option<(Arc<Segment>, Writer)>,
    /// Appends past this position must grow the open segment first, or roll to the next one.
    pub(super) limit: Position,
    /// The position up to which the open segment last failed to grow.
    pub(super) refused: Option<Position>,
    pub(super) search: SpaceSearch,
    /// Appended bytes that wait to be written to their segments, oldest first. Each buffer has the
    /// position of its first byte, and does not extend past a segment.
    pub(super) staged: Vec<(Position, Vec<u8>)>,
    /// Copies of the latest writes that went through the pool or have failed, oldest first. A disk
    /// that dies may not even return the records that wait for their flush.
    pub(super) unflushed: VecDeque<(Position, Arc<Vec<u8>>)>,
    /// Empty buffers, kept so that appending does not allocate.
    pub(super) spare: Vec<Vec<u8>>,
    /// The file size limit of the process was checked for the open segment since the last flush
    /// began.
    pub(super) is_size_checked: bool,
    /// Length in bytes of a failed write that may have left data after the end; 0 if there is none.
    pub(super) torn_len: usize,
    pub(super) stall: Stall,
    pub(super) freeze_check: FreezeCheck,
    /// The write of a padding was given up. No record may take its place, because another process
    /// may yet read it in the old file.
    pub(super) owes_padding: bool,
    pub(super) ending: Ending,
}

/// When the open segment ends. One that has just left a prefix ends early if it can, because the
/// old file lacks its later records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    WhenFull,
    /// A write that hangs has to be repeated at this position first.
    AfterWriteAt(Position),
    BeforeNextWrite,
}

/// The search for a directory that has space for the next write.
///
/// A quota does not show in the usage of a disk. So the segment could move back and forth between
/// two such directories forever, or be copied again for each append that is refused.
#[derive(Debug, Default)]
pub(super) struct SpaceSearch {
    /// The position of the write.
    pub(super) at: Position,
    /// The ids of the directories that have had no space for it.
    pub(super) full: Vec<u64>,
    /// The steady time before which no search begins, in milliseconds.
    pub(super) resume_ms: Option<i64>,
}

/// Writes to the open segment.
#[derive(Debug)]
pub(super) enum Writer {
    Map(MapWriter),
    /// The blocks are not reserved. A fast stream tries the mapping first, if there is one.
    File(Arc<dyn File>, Option<MapWriter>),
    Stage,
}

impl Tail {
    /// Creates the tail of a log that ends at `end`. No segment is open yet.
    pub(super) fn at(end: Position) -> Self {
        Self {
            end,
            open: None,
            limit: end,
            refused: None,
            search: SpaceSearch::default(),
            staged: Vec::new(),
            unflushed: VecDeque::new(),
            spare: Vec::new(),
            is_size_checked: false,
            torn_len: 0,
            stall: Stall::None,
            freeze_check: FreezeCheck::default(),
            owes_padding: false,
            ending: Ending::WhenFull,
        }
    }

    /// Writes `bytes` at the end of the log, without moving the end. Only those of a stream that
    /// `is_fast` may be stored to the mapping.
    #[inline]
    pub(super) fn put(&mut self, bytes: &[u8], is_fast: bool, drives: &Drives) -> Result<()> {
        if self.torn_len > 0 {
            self.erase_torn_write(drives)?;
        }
        if let Err(error) = self.write(bytes, is_fast, drives) {
            self.torn_len = bytes.len();
            self.try_erase_torn_write(drives);
            return Err(error);
        }
        Ok(())
    }

    /// Calls [`Tail::erase_torn_write`] and logs a failure. The next write tries again.
    #[cold]
    pub(super) fn try_erase_torn_write(&mut self, drives: &Drives) {
        if let Err(error) = self.erase_torn_write(drives) {
            log::debug!("cannot erase a torn write yet: {error}");
        }
    }

    /// Zeroes what a failed write left after the end. Otherwise a whole record of a failed batch
    /// could follow a later, shorter record, and recovery would accept it. A copy-on-write file
    /// system may need free blocks for this, so it can fail and is repeated before the next write.
    #[cold]
    fn erase_torn_write(&mut self, drives: &Drives) -> Result<()> {
        if self.torn_len > 0
            && let Some((segment, _)) = &self.open
        {
            let file = segment.file()?;
            let at = self.end - segment.base();
            let len = self.torn_len;
            self.stall.call(drives, segment, move || erase(file.as_ref(), at, len))?;
            self.torn_len = 0;
        }
        Ok(())
    }

    #[inline]
    fn write(&mut self, bytes: &[u8], is_fast: bool, drives: &Drives) -> Result<()> {
        let (segment, writer) = self.open.as_mut().expect("the tail is open");
        let base = segment.base();
        debug_assert!(
            self.end + bytes.len() as u64 <= segment.end(),
            "no write spans two segments"
        );
        match writer {
            Writer::Map(map) if is_fast && !self.freeze_check.is_active() => {
                map.put(self.end - base, bytes)?
            }
            Writer::Stage => self.stage(base, bytes),
            Writer::Map(_) | Writer::File(_, Some(_)) if is_fast => {
                self.write_fast(bytes, drives)?
            }
            _ if drives.can_work_without(segment.directory()) => {
                self.write_by_pool(bytes, Faults::default(), drives)?;
            }
            Writer::Map(map) => {
                let at = self.end - base;
                let file = segment.file();
                if let Err(error) =
                    file.and_then(|file| file.write_head_last(at, bytes, HEAD_BYTES))
                {
                    let copy = copy_of(bytes)?;
                    map.put_sparingly(Err(error), at, bytes)?;
                    // The flush will fail too, and the cache may then drop the page.
                    self.keep_unflushed(copy);
                }
            }
            Writer::File(file, _) => file.write_head_last(self.end - base, bytes, HEAD_BYTES)?,
        }
        Ok(())
    }

    /// Stores `bytes` to the mapping if that needs no disk. Otherwise the pool writes them, and
    /// prepares the rest of their page.
    #[inline(never)]
    fn write_fast(&mut self, bytes: &[u8], drives: &Drives) -> Result<()> {
        let Some((segment, Writer::Map(map) | Writer::File(_, Some(map)))) = &mut self.open else {
            unreachable!("the open segment is mapped");
        };
        let at = self.end - segment.base();
        if !self.freeze_check.selects(bytes.len()) && map.put_without_fault(at, bytes) {
            return Ok(());
        }
        let end = at + bytes.len() as u64;
        let limit = self.limit.min(segment.end()).since(segment.base());
        let faults = map.faults(end..limit.clamp(end, end.next_multiple_of(HUGE_PAGE_BYTES)));
        self.write_by_pool(bytes, faults, drives)
    }

    /// Has another thread write `bytes` and take the `faults`, so that the caller can leave a disk
    /// that hangs.
    #[inline(never)]
    fn write_by_pool(&mut self, bytes: &[u8], faults: Faults, drives: &Drives) -> Result<()> {
        let (segment, writer) = self.open.as_mut().expect("the tail is open");
        let at = self.end - segment.base();
        let file = segment.file();
        let copy = copy_of(bytes)?;
        let written = Arc::clone(&copy);
        let write = move || {
            faults.take_after(file.and_then(|file| file.write_head_last(at, &written, HEAD_BYTES)))
        };
        match (self.stall.call(drives, segment, write), writer) {
            (Err(error), Writer::Map(map)) if !self.stall.is_stalled() => {
                let faults = map.faults(at..at + bytes.len() as u64);
                self.stall.call(drives, segment, move || faults.take_after(Ok(())))?;
                map.put_sparingly(Err(error), at, bytes)?;
            }
            (outcome, _) => outcome?,
        }
        self.keep_unflushed(copy);
        Ok(())
    }

    /// Keeps the copy of the bytes that were just written, however long it is.
    fn keep_unflushed(&mut self, copy: Arc<Vec<u8>>) {
        let end = self.end + copy.len() as u64;
        self.unflushed.push_back((self.end, copy));
        let start = Position::new(end.get().saturating_sub(UNFLUSHED_BYTES));
        self.forget_unflushed(start.min(self.end));
    }

    /// Drops the copies of the writes before `end`.
    pub(super) fn forget_unflushed(&mut self, end: Position) {
        let count = self.unflushed.partition_point(|(at, _)| *at < end);
        self.unflushed.drain(..count);
    }

    /// Keeps bytes of the segment at `base` in memory until the next flush.
    fn stage(&mut self, base: Position, bytes: &[u8]) {
        debug_assert!(
            self.staged.last().is_none_or(|(at, last)| *at + last.len() as u64 <= self.end),
            "staged bytes are before the end of the log"
        );
        match self.staged.last_mut() {
            Some((at, last)) if base <= *at && *at + last.len() as u64 == self.end => {
                last.extend_from_slice(bytes);
            }
            _ => {
                let mut buffer = self.spare.pop().unwrap_or_default();
                buffer.extend_from_slice(bytes);
                self.staged.push((self.end, buffer));
            }
        }
    }

    /// Hands the staged bytes to a flush.
    pub(super) fn take_staged(&mut self) -> Vec<(Position, Vec<u8>)> {
        debug_assert!(
            self.staged.iter().all(|(at, bytes)| *at + bytes.len() as u64 <= self.end),
            "staged bytes are before the end of the log"
        );
        self.is_size_checked = false;
        std::mem::take(&mut self.staged)
    }

    /// Puts back bytes that are not durable, before those that were appended since.
    pub(super) fn restage(&mut self, mut staged: Vec<(Position, Vec<u8>)>) {
        staged.append(&mut self.staged);
        self.staged = staged;
        self.is_size_checked = false;
    }

    /// Keeps the buffers of bytes that are durable.
    pub(super) fn recycle(&mut self, mut staged: Vec<(Position, Vec<u8>)>) {
        for (_, mut buffer) in staged.drain(..) {
            buffer.clear();
            self.spare.push(buffer);
        }
        if self.staged.is_empty() {
            self.staged = staged;
        }
    }

    /// Returns true if the open segment has room for `size` bytes and a padding record.
    #[inline]
    pub(super) fn has_room(&self, size: u64) -> bool {
        self.open.is_some() && size + PADDING_BYTES <= self.limit.since(self.end)
    }

    /// Fills the rest of the open segment with a padding record and moves the end to the next base.
    pub(super) fn pad(&mut self, gauge: &WriteGauge, drives: &Drives) -> Result<()> {
        let Some((segment, _)) = &self.open else { return Ok(()) };
        let segment = Arc::clone(segment);
        let next = segment.end();
        assert!(self.end <= next, "the log ends in the open segment");
        if self.end < next {
            let left = u32::try_from(next - self.end).expect("a segment is shorter than 2 GiB");
            let outcome = self.put(&padding(left), gauge.count_write(PADDING_BYTES), drives);
            self.owes_padding |= self.stall.is_stalled();
            outcome?;
            segment.set_padding(Some(self.end));
        }
        self.owes_padding = false;
        self.end = next;
        Ok(())
    }
}

fn copy_of(bytes: &[u8]) -> Result<Arc<Vec<u8>>> {
    let mut copy = Vec::new();
    reserve_memory(&mut copy, bytes.len())?;
    copy.extend_from_slice(bytes);
    Ok(Arc::new(copy))
}

/// Zeroes the written part of a range. That part has its blocks, so this succeeds on a full disk,
/// except with a copy-on-write file system. It may be repeated after an error.
#[cold]
pub fn erase(file: &dyn File, at: u64, len: usize) -> Result<()> {
    let mut bytes = vec![0; len];
    file.read_at(at, &mut bytes)?;
    let Some(last) = bytes.iter().rposition(|&byte| byte != 0) else { return Ok(()) };
    bytes.truncate(last + 1);
    bytes.fill(0);
    file.write_at(at, &bytes)
}
