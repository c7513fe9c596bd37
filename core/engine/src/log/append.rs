//! Appending: claim a position, stamp, copy, publish.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::base::sync::MutexGuard;
use crate::disk::{
    File, HEAD_BYTES, MapWriter, WriteGauge, is_out_of_resources, ok_unless_exhausted,
};
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::record::{PADDING_BYTES, padding};
use crate::segment::Segment;

/// Full segments that may be waiting for a flush. Each keeps a file descriptor until it is flushed.
const MAX_UNFLUSHED_SEGMENTS: usize = 16;

/// Full segments that may be waiting for their index entries. After a crash, RocketMQ 5.5 reads no
/// more than the last 10 segments again (`commitLogRecoverMaxNum`). Its consumers would never see
/// older messages whose entries are missing.
const MAX_UNINDEXED_SEGMENTS: u64 = 8;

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

/// The end of the log, protected by the append lock.
#[derive(Debug)]
pub(super) struct Tail {
    pub(super) end: Position,
    /// The segment that records are appended to.
    pub(super) open: Option<(Arc<Segment>, Writer)>,
    /// Appends past this position must grow the open segment first, or roll to the next one.
    limit: Position,
    /// The position up to which the open segment last failed to grow.
    refused: Option<Position>,
    /// Appended bytes that wait to be written to their segments, oldest first. Each buffer has the
    /// position of its first byte, and does not extend past a segment.
    pub(super) staged: Vec<(Position, Vec<u8>)>,
    /// Empty buffers, kept so that appending does not allocate.
    pub(super) spare: Vec<Vec<u8>>,
    /// The file size limit of the process was checked for the open segment since the last flush
    /// began.
    pub(super) is_size_checked: bool,
    /// Length in bytes of a failed write that may have left data after the end; 0 if there is none.
    torn_len: usize,
}

/// Writes to the open segment.
#[derive(Debug)]
pub(super) enum Writer {
    Map(MapWriter),
    File(Arc<dyn File>),
    Stage,
}

impl Tail {
    pub(super) fn at(end: Position) -> Self {
        let (open, staged, spare, is_size_checked, torn_len) = Default::default();
        Self { end, open, limit: end, refused: None, staged, spare, is_size_checked, torn_len }
    }

    /// Writes `bytes` at the end of the log, without moving the end.
    pub(super) fn put(&mut self, bytes: &[u8], gauge: &WriteGauge) -> Result<()> {
        self.erase_torn_write()?;
        let is_fast = gauge.count_write(bytes.len() as u64);
        self.write(bytes, is_fast).inspect_err(|_| {
            self.torn_len = bytes.len();
            self.try_erase_torn_write();
        })
    }

    /// Calls [`Tail::erase_torn_write`] and logs a failure. The next write tries again.
    pub(super) fn try_erase_torn_write(&mut self) {
        if let Err(error) = self.erase_torn_write() {
            log::debug!("cannot erase a torn write yet: {error}");
        }
    }

    /// Zeroes what a failed write left after the end. Otherwise a whole record of a failed batch
    /// could follow a later, shorter record, and recovery would accept it. A copy-on-write file
    /// system may need free blocks for this, so it can fail and is repeated before the next write.
    fn erase_torn_write(&mut self) -> Result<()> {
        if self.torn_len > 0
            && let Some((segment, _)) = &self.open
        {
            erase(segment.file()?.as_ref(), self.end - segment.base(), self.torn_len)?;
            self.torn_len = 0;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8], is_fast: bool) -> Result<()> {
        let (segment, writer) = self.open.as_mut().expect("the tail is open");
        let base = segment.base();
        match writer {
            Writer::Map(map) if is_fast => map.put(self.end - base, bytes),
            Writer::Map(map) => map.put_sparingly(segment.file(), self.end - base, bytes)?,
            Writer::File(file) => file.write_head_last(self.end - base, bytes, HEAD_BYTES)?,
            Writer::Stage => self.stage(base, bytes),
        }
        Ok(())
    }

    /// Keeps bytes of the segment at `base` in memory until the next flush.
    fn stage(&mut self, base: Position, bytes: &[u8]) {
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

    /// Returns true if the open segment has room for `size` bytes and a padding record.
    #[inline]
    pub(super) fn has_room(&self, size: u64) -> bool {
        self.open.is_some() && size + PADDING_BYTES <= self.limit.since(self.end)
    }

    /// Fills the rest of the open segment with a padding record and moves the end to the next base.
    fn pad(&mut self, gauge: &WriteGauge) -> Result<()> {
        let Some((segment, _)) = &self.open else { return Ok(()) };
        let next = segment.end();
        if self.end < next {
            let left = u32::try_from(next - self.end).expect("a segment is shorter than 2 GiB");
            self.put(&padding(left), gauge)?;
        }
        self.end = next;
        Ok(())
    }
}

/// Zeroes the written part of a range. That part has its blocks, so this succeeds on a full disk,
/// except with a copy-on-write file system. It may be repeated after an error.
pub fn erase(file: &dyn File, at: u64, len: usize) -> Result<()> {
    let mut bytes = vec![0; len];
    file.read_at(at, &mut bytes)?;
    let written = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    bytes.truncate(written);
    bytes.fill(0);
    if written == 0 { Ok(()) } else { file.write_at(at, &bytes) }
}

impl Log {
    /// Appends `records`, one record or a batch, as a unit. Returns the position of the first one.
    ///
    /// `stamp` receives the position and completes the records, and `accepted` runs once they are
    /// in the log. Both are called with the append lock held. `will_flush` is true if the caller
    /// flushes the records next. `index` adds everything below a position to the consume queues. It
    /// is called without the append lock, and only before the log takes more disk space.
    ///
    /// # Errors
    /// `TooLarge` if the records do not fit in a segment, `NotLeader`, `Poisoned`, `Closed`, or an
    /// error of [`Directories::next_segment`](crate::directory::Directories::next_segment). Nothing
    /// was appended then.
    pub fn append(
        &self,
        records: &mut [u8],
        will_flush: bool,
        index: &dyn Fn(Position) -> Result<()>,
        stamp: impl FnOnce(&mut [u8], Position),
        accepted: impl FnOnce(),
    ) -> Result<Position> {
        let (mut tail, size) = (self.lock_tail()?, records.len() as u64);
        self.check_unfenced()?;
        if !tail.has_room(size) {
            tail = self.limit_unindexed(tail, index)?;
            // Again, because the lock may have been released.
            self.check_unfenced()?;
            if let Err(error) = self.make_room(&mut tail, size) {
                tail = self.make_room_after_failover(tail, size, error)?;
            }
        }
        if will_flush || self.path == WritePath::Staged {
            self.prepare_flush(&mut tail)?;
        }
        let position = tail.end;
        let is_first = tail.open.as_ref().is_some_and(|(segment, _)| segment.base() == position);
        stamp(records, position);
        tail.put(records, &self.gauge)?;
        tail.end += records.len() as u64;
        accepted();
        self.appended.publish(tail.end);
        drop(tail);
        if is_first {
            self.limit_unflushed();
        }
        Ok(position)
    }

    /// Checks what the flush of an append needs before the records are in the log: descriptors,
    /// durable file names, and a file size limit that admits the whole segment. If only the flush
    /// failed, the caller would repeat the append and the records would be in the log twice. That
    /// can still happen if the file size limit (`ulimit -f`) is lowered between this check and the
    /// flush. Only a lack of process resources is an error here; other failures are left to the
    /// flush.
    fn prepare_flush(&self, tail: &mut Tail) -> Result<()> {
        let (last, _) = tail.open.as_ref().expect("`make_room` opened the tail");
        if self.path == WritePath::Mapped {
            // After a crash, older segments may be neither open nor flushed.
            return self.unflushed_segments(tail.end).iter().chain([last]).try_for_each(
                |segment| {
                    ok_unless_exhausted(segment.file().and_then(|_| segment.sync_name())).map(drop)
                },
            );
        }
        ok_unless_exhausted(last.sync_name())?;
        if !tail.is_size_checked {
            ok_unless_exhausted(last.file().and_then(|file| file.check_size_limit()))?;
            tail.is_size_checked = true;
        }
        Ok(())
    }

    /// Flushes the log if more than `MAX_UNFLUSHED_SEGMENTS` segments wait for it.
    pub(super) fn limit_unflushed(&self) {
        let flushed = self.flushed();
        let snapshot = self.snapshot();
        let unflushed =
            snapshot.segments().iter().rev().take_while(|segment| flushed < segment.end());
        if unflushed.count() > MAX_UNFLUSHED_SEGMENTS
            && let Err(error) = self.flush_to(self.appended())
        {
            // The append itself has succeeded. The next one reports the error.
            log::warn!("cannot flush the segments that wait for it: {error}");
        }
    }

    /// Waits until a new segment may follow the open one: see `MAX_UNINDEXED_SEGMENTS`. Releases
    /// the append lock meanwhile.
    #[cold]
    pub(super) fn limit_unindexed<'a>(
        &'a self,
        mut tail: MutexGuard<'a, Tail>,
        index: &dyn Fn(Position) -> Result<()>,
    ) -> Result<MutexGuard<'a, Tail>> {
        let mut indexed = Position::ZERO;
        while let Some((segment, _)) = &tail.open {
            let lag = MAX_UNINDEXED_SEGMENTS * segment.len_bytes();
            let required = Position::new(segment.end().get().saturating_sub(lag));
            if required <= indexed {
                break;
            }
            drop(tail);
            if let Err(error) = index(required) {
                // The log accepts messages even if they cannot be indexed.
                log::debug!("the consume queues are falling behind: {error}");
            }
            indexed = required;
            tail = self.lock_tail()?;
        }
        Ok(tail)
    }

    #[inline]
    pub(super) fn lock_tail(&self) -> Result<MutexGuard<'_, Tail>> {
        let tail = self.tail.lock();
        self.check()?;
        if self.sealed.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Closed, "the store was closed"));
        }
        Ok(tail)
    }

    /// Handles an `error` of [`Log::make_room`]. If the last segment cannot be opened, or its name
    /// cannot be made durable, its directory is failing: moves the segment to another directory and
    /// tries again. Any other error is returned.
    #[cold]
    fn make_room_after_failover<'a>(
        &'a self,
        tail: MutexGuard<'a, Tail>,
        size: u64,
        error: Error,
    ) -> Result<MutexGuard<'a, Tail>> {
        let is_name_durable =
            tail.open.as_ref().is_some_and(|(segment, _)| segment.is_name_durable());
        if error.kind() != ErrorKind::Io || is_name_durable {
            return Err(error);
        }
        drop(tail);
        self.ensure_last_writable()?;
        let mut tail = self.lock_tail()?;
        self.check_unfenced()?;
        self.make_room(&mut tail, size)?;
        Ok(tail)
    }

    /// Opens the last segment if necessary, and grows it by `size` bytes or rolls to a new one.
    fn make_room(&self, tail: &mut Tail, size: u64) -> Result<()> {
        if tail.open.is_none() {
            self.open_tail(tail)?;
        }
        if tail.has_room(size) {
            return Ok(());
        }
        let (segment, _) = tail.open.as_ref().expect("the tail was opened above");
        let limit = segment.len_bytes() - PADDING_BYTES;
        if size > limit {
            return Err(Error::new(ErrorKind::TooLarge, "the records do not fit in a segment")
                .with_offset(size)
                .with_limit(limit));
        }
        let fits = size + PADDING_BYTES <= segment.end() - tail.end;
        let is_empty = segment.base() == tail.end;
        if fits {
            match self.grow(tail, size) {
                // Another directory may have space.
                Err(error) if !is_empty && !is_out_of_resources(&error) => {
                    log::debug!("cannot grow the segment, trying a new one: {error}");
                }
                outcome => return outcome,
            }
        } else {
            tail.refused = None;
        }
        self.roll_to_next(tail)?;
        self.grow(tail, size)
    }

    /// Reserves disk space for `size` bytes and a padding record, which fit in the open segment.
    pub(super) fn grow(&self, tail: &mut Tail, size: u64) -> Result<()> {
        let (segment, writer) = tail.open.as_mut().expect("the caller opened the tail");
        let end = if segment.file()?.is_reserved() {
            segment.end()
        } else {
            segment.increment_end(tail.end + size + PADDING_BYTES)
        };
        let is_reserved = segment.grow(tail.end, end).inspect_err(|_| tail.refused = Some(end))?;
        match (&*writer, is_reserved) {
            (Writer::File(_), true) => *writer = self.reserved_writer(segment)?,
            (Writer::Map(_) | Writer::Stage, false) => {
                let text = "the file system did not allocate the blocks of the segment";
                return Err(Error::new(ErrorKind::Io, text).at(segment.path()));
            }
            _ => {}
        }
        tail.limit = end;
        Ok(())
    }

    /// Returns true if an append was refused because the open segment could not grow, and the space
    /// is reserved now.
    pub(crate) fn retry_growth(&self) -> bool {
        let tail = self.tail.lock();
        let refused = tail.open.as_ref().zip(tail.refused);
        refused.is_some_and(|((segment, _), end)| segment.grow(tail.end, end).is_ok())
    }

    /// Ends the current segment and returns the position at which the next one begins.
    ///
    /// # Errors
    /// See [`Log::append`].
    pub fn end_segment(&self) -> Result<Position> {
        let mut tail = self.lock_tail()?;
        if tail.open.is_none() {
            self.open_tail(&mut tail)?;
        }
        self.roll_to_next(&mut tail)?;
        Ok(tail.end)
    }

    fn roll_to_next(&self, tail: &mut Tail) -> Result<()> {
        let (last, _) = tail.open.as_ref().expect("the caller opened the tail");
        // If only the name of the later file were durable, a crash would leave a gap.
        last.sync_name()?;
        let base = last.end();
        self.roll(tail, base)
    }

    /// Creates the segment at `base`, pads the current one and continues in the new one.
    fn roll(&self, tail: &mut Tail, base: Position) -> Result<()> {
        let segment = if tail.end == self.start() {
            self.directories.first_segment(base)?
        } else {
            self.directories.next_segment(base)?
        };
        assert_eq!(segment.base(), base, "the next segment begins where the last one ends");
        self.prepare_notifier.notify_always();
        let writer =
            self.writer(&segment).and_then(|writer| tail.pad(&self.gauge).map(|()| writer));
        let writer = writer.inspect_err(|_| drop(segment.remove()))?;
        assert_eq!(tail.end, base, "the last segment is padded to its end");
        self.segments.write().push(Arc::clone(&segment));
        tail.open = Some((segment, writer));
        tail.refused = None;
        // The padding is part of the log, even if the record that follows is refused.
        self.appended.publish(tail.end);
        Ok(())
    }

    /// Creates the segment in which the log continues, if the last one ends before that position:
    /// RocketMQ finds the end of the log by its last file.
    ///
    /// # Errors
    /// See [`Log::append`].
    pub(crate) fn ensure_last_segment(&self) -> Result<()> {
        let mut tail = self.lock_tail()?;
        let end = self.snapshot().last().map_or(self.start(), |last| last.end());
        if end < tail.end { self.open_tail(&mut tail) } else { Ok(()) }
    }

    /// Opens the last segment where recovery left off, or creates the first one.
    pub(super) fn open_tail(&self, tail: &mut Tail) -> Result<()> {
        let snapshot = self.snapshot();
        let last = snapshot.last().filter(|last| tail.end < last.end());
        if let Some(last) = last {
            tail.open = Some((Arc::clone(last), self.writer(last)?));
            return Ok(());
        }
        let base = tail.end;
        self.roll(tail, base)
    }

    /// Prepares appending to `segment`.
    pub(super) fn writer(&self, segment: &Arc<Segment>) -> Result<Writer> {
        let file = segment.file()?;
        if self.path == WritePath::Staged || !file.is_reserved() {
            // Checked now, so that nothing is accepted that cannot be written.
            file.check_size_limit()?;
        }
        // Without reserved blocks, each append writes to the file, so that a full disk is an error
        // of that append.
        if file.is_reserved() { self.reserved_writer(segment) } else { Ok(Writer::File(file)) }
    }

    /// Prepares appending to reserved blocks of `segment`.
    fn reserved_writer(&self, segment: &Arc<Segment>) -> Result<Writer> {
        if self.path == WritePath::Staged {
            return Ok(Writer::Stage);
        }
        let map = segment.map_for_writing()?;
        Ok(Writer::Map(map.writer().expect("a segment has only one writer")))
    }
}
