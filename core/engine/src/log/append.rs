//! Appending: claim a position, stamp, copy, publish.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::base::sync::MutexGuard;
use crate::disk::{HEAD_BYTES, is_out_of_resources, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::log::tail::{Tail, WritePath, Writer};
use crate::record::PADDING_BYTES;
use crate::segment::Segment;

/// Full segments that may be waiting for a flush. Each keeps a file descriptor until it is flushed.
const MAX_UNFLUSHED_SEGMENTS: usize = 16;

/// Full segments that may be waiting for their index entries. After a crash, RocketMQ 5.5 reads no
/// more than the last 10 segments again (`commitLogRecoverMaxNum`). It would never index older
/// messages whose entries are missing.
const MAX_UNINDEXED_SEGMENTS: u64 = 8;

impl Log {
    /// Appends `records`, one record or a batch, as a unit. Returns the position of the first one.
    ///
    /// `stamp` receives the position and completes the records, and `accepted` receives its result
    /// once they are in the log. Both are called with the append lock held. `will_flush` is true if
    /// the caller flushes the records next. `index` adds everything below a position to the consume
    /// queues. It is called without the append lock, and only before the log takes more disk space.
    ///
    /// # Errors
    /// `TooLarge` if the records do not fit in a segment, `NotLeader`, `Poisoned`, `Closed`, and
    /// `Full` or `Io` if no directory can take a new segment. Nothing was appended then.
    #[inline]
    pub fn append<T>(
        &self,
        records: &mut [u8],
        will_flush: bool,
        index: &dyn Fn(Position) -> Result<()>,
        stamp: impl FnOnce(&mut [u8], Position) -> T,
        accepted: impl FnOnce(T),
    ) -> Result<Position> {
        let size = records.len() as u64;
        let mut tail = self.lock_tail()?;
        self.check_unfenced()?;
        if !tail.has_room(size) {
            tail = self.limit_unindexed(tail, index)?;
            // Again, because the lock may have been released.
            self.check_unfenced()?;
            if let Err(error) = self.make_room(&mut tail, size) {
                tail = self.make_room_after_failover(tail, size, error)?;
            }
        }
        if will_flush || self.write_path() == WritePath::Staged {
            self.prepare_flush(&mut tail)?;
        }
        debug_assert!(tail.has_room(size), "the records and a padding fit in the open segment");
        let position = tail.end;
        debug_assert_eq!(position, self.appended(), "every earlier append was published");
        let is_first = tail.open.as_ref().is_some_and(|(segment, _)| segment.base() == position);
        let stamped = stamp(records, position);
        tail.put(records, &self.gauge)?;
        tail.end += size;
        accepted(stamped);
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
        if self.write_path() == WritePath::Mapped {
            // After a crash, older segments may be neither open nor flushed.
            for segment in self.unflushed_segments(tail.end).iter().chain([last]) {
                ok_unless_exhausted(segment.file().and_then(|_| segment.sync_name()))?;
            }
            return Ok(());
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
        let mut unflushed =
            snapshot.segments().iter().rev().take_while(|segment| flushed < segment.end());
        let Some(excess) = unflushed.nth(MAX_UNFLUSHED_SEGMENTS.max(self.segments_in_flight() + 2))
        else {
            return;
        };
        // With several disks, the later segments are already being flushed.
        let target = if self.segments_in_flight() > 0 { excess.end() } else { self.appended() };
        if let Err(error) = self.flush_to(target) {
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
        if self.is_stopped.load(Ordering::Relaxed) {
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
        if !matches!(error.kind(), ErrorKind::Io | ErrorKind::Offline) || is_name_durable {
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
    #[cold]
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
                .with_advice("append fewer at once, or create the store with a larger segment_size")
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
        debug_assert!(tail.end + size + PADDING_BYTES <= segment.end(), "the bytes fit");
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
        let Some((segment, _)) = &tail.open else { return false };
        tail.refused.is_some_and(|end| segment.grow(tail.end, end).is_ok())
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

    /// Ends the last segment if it is in the directory `id`.
    ///
    /// # Errors
    /// See [`Log::append`].
    pub(super) fn end_segment_in(&self, id: u64) -> Result<()> {
        let mut tail = self.lock_tail()?;
        self.check_unfenced()?;
        if tail.open.is_none() {
            self.open_tail(&mut tail)?;
        }
        let is_there = tail.open.as_ref().is_some_and(|(segment, _)| segment.directory() == id);
        if is_there { self.roll_to_next(&mut tail) } else { Ok(()) }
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
        // Only a log that fills its segments gets whole ones. A segment can also end early, for
        // example because its directory is drained.
        let len = self.directories.segment_len();
        let is_filled = tail.open.is_some() && base - tail.end <= len / 2;
        let segment = self.directories.next_segment(base, if is_filled { len } else { 0 })?;
        assert_eq!(segment.base(), base, "the next segment begins where the last one ends");
        self.prepare_notifier.notify();
        let writer = self.writer(&segment).and_then(|writer| {
            // Otherwise a power failure could leave only a file that recovery failed to remove.
            if self.saved.lock().failed_segments.iter().any(|(_, bases)| bases.contains(&base)) {
                segment.sync_name()?;
            }
            tail.pad(&self.gauge)?;
            Ok(writer)
        });
        let writer = writer.inspect_err(|_| drop(segment.remove()))?;
        assert_eq!(tail.end, base, "the last segment is padded to its end");
        self.segments.write().push(Arc::clone(&segment));
        let full = tail.open.replace((segment, writer));
        tail.refused = None;
        // The padding is part of the log, even if the record that follows is refused.
        self.appended.publish(tail.end);
        if let Some((full, Writer::Map(_) | Writer::File(_))) = full {
            self.start_flush(full);
        }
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

    /// Opens the file of the last segment before the first append does. If its disk is unmounted
    /// in between, a failover could not read it otherwise.
    pub(crate) fn open_last_file(&self) {
        if let Some(last) = self.snapshot().last()
            && let Err(error) = last.file()
        {
            log::debug!("cannot open the last segment yet: {error}");
        }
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
        if !base.get().is_multiple_of(self.directories.segment_len()) {
            let text = "cannot append: the segment with the end of the log is missing";
            return Err(Error::new(ErrorKind::Offline, text).with_offset(base.get()));
        }
        self.roll(tail, base)
    }

    /// Changes the write path to [`WritePath::Mapped`], so that records survive a crash of the
    /// process without a flush. After an error, records are still staged.
    pub(crate) fn stop_staging(&self) -> Result<()> {
        if self.write_path() == WritePath::Mapped {
            return Ok(());
        }
        let _flushing = self.flushing.lock();
        let mut tail = self.lock_tail()?;
        let snapshot = self.snapshot();
        for (at, bytes) in &tail.staged {
            let segment = snapshot.find(*at).expect("a segment is kept until it is flushed");
            let file = segment.file()?;
            file.check_size_limit()?;
            file.write_head_last(*at - segment.base(), bytes, HEAD_BYTES)?;
        }
        if let Some((segment, writer @ Writer::Stage)) = &mut tail.open {
            let map = segment.map_for_writing()?;
            *writer = Writer::Map(map.writer().expect("a segment has only one writer"));
        }
        tail.staged.clear();
        self.is_staged.store(false, Ordering::Release);
        Ok(())
    }

    /// Prepares appending to `segment`.
    pub(super) fn writer(&self, segment: &Arc<Segment>) -> Result<Writer> {
        let file = segment.file()?;
        if self.write_path() == WritePath::Staged || !file.is_reserved() {
            // Checked now, so that nothing is accepted that cannot be written.
            file.check_size_limit()?;
        }
        // Without reserved blocks, each append writes to the file, so that a full disk is an error
        // of that append.
        if file.is_reserved() { self.reserved_writer(segment) } else { Ok(Writer::File(file)) }
    }

    /// Prepares appending to reserved blocks of `segment`.
    pub(super) fn reserved_writer(&self, segment: &Arc<Segment>) -> Result<Writer> {
        if self.write_path() == WritePath::Staged {
            // Once its disk has died, the file can neither be read nor mapped for a failover.
            if self.directories.can_work_without(segment.directory())
                && let Err(error) = segment.map_for_writing()
            {
                log::debug!("cannot map the active segment: {error}");
            }
            return Ok(Writer::Stage);
        }
        let map = segment.map_for_writing()?;
        Ok(Writer::Map(map.writer().expect("a segment has only one writer")))
    }
}
