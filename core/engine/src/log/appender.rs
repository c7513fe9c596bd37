//! [`Appender`], the holder of the append lock: makes room at the end of the log, and writes there.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::base::sync::MutexGuard;
use crate::directory::{FreezeCheck, Limit, SegmentReserve};
use crate::disk::{HEAD_BYTES, is_failed_write, is_out_of_resources, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{MAPPED_BYTES, Prefix, Segment};
use crate::log::admission::{Allowance, SpacePressure};
use crate::log::flush::{limit_unflushed, start_flush};
use crate::log::tail::{Ending, Tail, WritePath, Writer};
use crate::log::writer::{reserved_writer, writer};
use crate::log::{Log, Purpose, is_replicated};
use crate::record::PADDING_BYTES;

/// Full segments that may be waiting for their index entries. After a crash, RocketMQ 5.5 reads no
/// more than the last 10 segments again (`commitLogRecoverMaxNum`). It would never index older
/// messages whose entries are missing.
pub(crate) const MAX_UNINDEXED_SEGMENTS: u64 = 8;

/// The exclusive right to write at the end of the log, for one purpose.
///
/// An append calls [`Appender::make_room`], stamps its records with [`Appender::end`], and calls
/// [`Appender::write`] and [`Appender::publish`]. Nothing was appended if it stops before `write`
/// has succeeded. It passes an error of `write` to [`Appender::leave_disk`], and starts again.
#[derive(Debug)]
pub(crate) struct Appender<'a> {
    pub(super) log: &'a Log,
    pub(super) tail: MutexGuard<'a, Tail>,
    pub(super) purpose: Purpose,
}

impl<'a> Appender<'a> {
    /// Takes the append lock.
    ///
    /// # Errors
    /// Those of a [`LogState`](crate::log::LogState) that refuses `purpose`.
    #[inline]
    pub(crate) fn new(log: &'a Log, purpose: Purpose) -> Result<Self> {
        if log.lineage.is_copy() && purpose.is_original() {
            log.allowance(SpacePressure::None, purpose)?;
            log.lineage.leave_source(log.appended())?;
        }
        let tail = log.tail.lock();
        // The caller has asked about space. Only changes of the state wait for this lock.
        log.allowance(SpacePressure::None, purpose)?;
        Ok(Self { log, tail, purpose })
    }

    /// Returns the position of the next record.
    #[inline]
    pub(crate) fn end(&self) -> Position {
        self.tail.end
    }

    /// Returns true if `size` bytes can be written without [`Appender::make_room`].
    #[inline]
    pub(crate) fn has_room(&self, size: u64) -> bool {
        self.tail.has_room(size)
    }

    /// Returns the position below which records must be indexed before the log takes more space.
    pub(crate) fn must_be_indexed(&self) -> Position {
        let Some((segment, _)) = &self.tail.open else { return Position::ZERO };
        let lag = MAX_UNINDEXED_SEGMENTS * segment.len_bytes();
        Position::new(segment.end().get().saturating_sub(lag))
    }

    /// Makes room for `size` bytes. If the last segment cannot be opened, its name cannot be made
    /// durable, or its disk fails or is full, it moves to another directory first. The lock is
    /// released meanwhile.
    ///
    /// # Errors
    /// `TooLarge` if the bytes do not fit in a segment, and `Full` or `Io` if no directory can take
    /// a new one.
    #[cold]
    pub(crate) fn make_room(mut self, size: u64) -> Result<Self> {
        let mut was_checked = false;
        while let Err(error) = self.grow_or_roll(size) {
            let is_usable = self.tail.open.as_ref().is_some_and(|open| open.0.is_name_durable());
            let is_failure = matches!(error.kind(), ErrorKind::Io | ErrorKind::Offline);
            if was_checked || is_usable || !is_failure || self.tail.stall.is_stalled() {
                self = self.leave_disk(error)?;
                continue;
            }
            let Self { log, tail, purpose } = self;
            drop(tail);
            log.flusher().ensure_last_writable()?;
            was_checked = true;
            self = Self::new(log, purpose)?;
        }
        Ok(self)
    }

    /// Writes records for which there is room. `will_flush` is true if the caller flushes them
    /// next.
    #[inline]
    pub(crate) fn write(&mut self, records: &[u8], will_flush: bool) -> Result<()> {
        let size = records.len() as u64;
        debug_assert!(self.has_room(size), "the records and a padding fit in the open segment");
        debug_assert_eq!(self.end(), self.log.appended(), "every earlier append was published");
        if will_flush || self.log.write_path() == WritePath::Staged {
            self.prepare_flush()?;
        }
        let is_fast = self.log.gauge.count_write(size) && !self.must_keep_records();
        self.tail.put(records, is_fast, self.log.directories.drives())?;
        self.tail.end += size;
        Ok(())
    }

    /// Returns true if the pool has to write the records, so that they stay in memory until they
    /// are durable. Those of another log cannot be left on a dead disk and become fillers.
    #[inline]
    fn must_keep_records(&self) -> bool {
        let can_leave = |id| self.log.directories.drives().can_work_without(id);
        !self.purpose.is_original()
            && self.tail.open.as_ref().is_some_and(|(segment, _)| can_leave(segment.directory()))
    }

    /// Advances `appended` past the records that were written, and releases the lock.
    #[inline]
    pub(crate) fn publish(self) {
        let Self { log, tail, .. } = self;
        let (segment, _) = tail.open.as_ref().expect("records were written");
        let begins_segment = segment.base() == log.appended();
        log.appended.publish(tail.end);
        drop(tail);
        if begins_segment {
            limit_unflushed(log);
        }
    }

    /// Checks what the flush of an append needs before the records are in the log: descriptors,
    /// durable file names, and a file size limit that admits the whole segment. If only the flush
    /// failed, the caller would repeat the append and the records would be in the log twice. That
    /// can still happen if the file size limit (`ulimit -f`) is lowered between this check and the
    /// flush. Only a lack of process resources is an error here; other failures are left to the
    /// flush.
    fn prepare_flush(&mut self) -> Result<()> {
        let drives = self.log.directories.drives();
        let tail = &mut *self.tail;
        let (last, _) = tail.open.as_ref().expect("`make_room` opened the tail");
        if self.log.write_path() == WritePath::Mapped {
            // After a crash, older segments may be neither open nor flushed.
            for segment in self.log.unflushed_segments(tail.end).iter().chain([last]) {
                if ok_unless_exhausted(segment.file())?.is_some() {
                    ok_unless_exhausted(drives.sync_name(segment))?;
                }
            }
            return Ok(());
        }
        ok_unless_exhausted(drives.sync_name(last))?;
        if !tail.is_size_checked {
            if let Some(file) = ok_unless_exhausted(last.file())? {
                ok_unless_exhausted(file.check_size_limit())?;
            }
            tail.is_size_checked = true;
        }
        Ok(())
    }

    /// Grows the last segment by `size` bytes, or rolls to a new one.
    fn grow_or_roll(&mut self, size: u64) -> Result<()> {
        let segment = self.open_segment()?;
        if self.has_room(size) {
            return Ok(());
        }
        let ending = self.tail.ending;
        if ending == Ending::AfterWriteAt(self.end()) {
            self.tail.ending = Ending::WhenFull;
            let outcome = self.grow_or_roll(size);
            self.tail.ending = ending;
            self.tail.limit = self.tail.limit.min(self.end() + size + PADDING_BYTES);
            return outcome;
        }
        if ending != Ending::WhenFull {
            match self.end_incomplete_segment() {
                Ok(()) => {}
                // The segment moves again.
                Err(error) if self.tail.stall.is_stalled() || has_failed(&segment, &error) => {
                    return Err(error);
                }
                Err(error) => {
                    self.tail.ending = Ending::WhenFull;
                    fix_prefix(self.log, self.end(), &error);
                }
            }
            return self.grow_or_roll(size);
        }
        let limit = self.log.directories.segment_limit();
        // Other records derive from messages that may have been accepted with a higher capacity.
        let most = if self.purpose == Purpose::Message { limit } else { segment.len_bytes() };
        if size + PADDING_BYTES > most {
            let advice = if most < segment.len_bytes() {
                "append fewer at once, or raise the option capacity"
            } else {
                "append fewer at once, or create the store with a larger segment_size"
            };
            return Err(Error::new(ErrorKind::TooLarge, "the records do not fit in a segment")
                .with_advice(advice)
                .with_offset(size)
                .with_limit(most - PADDING_BYTES));
        }
        let is_empty = segment.base() == self.end();
        let fits = is_empty || self.end() + size + PADDING_BYTES <= segment.base() + limit;
        let may_end_early = fits && !is_empty && self.purpose == Purpose::Message;
        if may_end_early && self.log.directories.drives().is_avoided(segment.directory()) {
            match self.end_segment() {
                Ok(_) => return self.grow(size),
                Err(error) => log::debug!("cannot leave the slow disk yet: {error}"),
            }
        }
        if fits && !self.tail.owes_padding {
            match self.grow(size) {
                // Another directory may have space.
                Err(error) if !is_empty && !is_out_of_resources(&error) => {
                    log::debug!("cannot grow the segment, trying a new one: {error}");
                }
                outcome => return outcome,
            }
        } else {
            self.tail.refused = None;
        }
        self.end_segment()?;
        self.grow(size)
    }

    /// Reserves disk space for `size` bytes and a padding record, which fit in the open segment.
    pub(super) fn grow(&mut self, size: u64) -> Result<()> {
        let tail = &mut *self.tail;
        let (segment, writer) = tail.open.as_mut().expect("the caller opened the tail");
        debug_assert!(tail.end + size + PADDING_BYTES <= segment.end(), "the bytes fit");
        let end = if segment.file()?.is_reserved() {
            segment.end()
        } else {
            let least = segment.base() + MAPPED_BYTES.min(self.log.directories.segment_limit());
            segment.increment_end(least.max(tail.end + size + PADDING_BYTES))
        };
        let grown = if segment.has_grown_to(end) && !tail.stall.is_stalled() {
            segment.grow(tail.end, end)
        } else {
            let growing = Arc::clone(segment);
            let from = tail.end;
            tail.stall.ask(self.log.directories.drives(), segment, move || growing.grow(from, end))
        };
        let is_reserved = match grown {
            Ok(is_reserved) => is_reserved,
            Err(error) => {
                tail.refused = Some(end);
                return Err(error);
            }
        };
        match (&*writer, is_reserved) {
            (Writer::File(..), true) => *writer = reserved_writer(self.log, segment)?,
            (Writer::Map(_) | Writer::Stage, false) => {
                let text = "the file system did not allocate the blocks of the segment";
                return Err(Error::new(ErrorKind::Io, text).at(segment.path()));
            }
            _ => {}
        }
        tail.limit = end;
        tail.freeze_check = FreezeCheck::new(self.log.directories.drives());
        Ok(())
    }

    /// Returns the segment that records are appended to. Opens it where recovery left off, or
    /// creates it if the log ends where a segment begins.
    pub(super) fn open_segment(&mut self) -> Result<Arc<Segment>> {
        if let Some((segment, _)) = &self.tail.open {
            return Ok(Arc::clone(segment));
        }
        let end = self.end();
        if let Some(last) = self.log.snapshot().last()
            && end < last.end()
        {
            // The file remembers this answer, which a frozen disk does not give.
            let file = last.file()?;
            let drives = self.log.directories.drives();
            self.tail.stall.ask(drives, last, move || Ok(file.overwrites_in_place()))?;
            self.tail.open = Some((Arc::clone(last), writer(self.log, last)?));
            return Ok(Arc::clone(last));
        }
        if !end.get().is_multiple_of(self.log.directories.segment_len()) {
            let text = "cannot append: the segment with the end of the log is missing";
            return Err(Error::new(ErrorKind::Offline, text).with_offset(end.get()));
        }
        self.roll(end)
    }

    /// Ends the current segment and returns the position at which the next one begins.
    ///
    /// # Errors
    /// See [`Appender::make_room`].
    pub(super) fn end_segment(&mut self) -> Result<Position> {
        let last = self.open_segment()?;
        // If only the name of the later file were durable, a crash would leave a gap.
        let named = Arc::clone(&last);
        self.tail.stall.call(self.log.directories.drives(), &last, move || named.sync_name())?;
        self.roll(last.end())?;
        Ok(self.end())
    }

    /// Ends the last segment if it lacks a prefix.
    fn end_incomplete_segment(&mut self) -> Result<()> {
        if self.log.snapshot().prefix_before(self.end()).is_some() {
            // It must not take the room that is kept for other purposes.
            let purpose = mem::replace(&mut self.purpose, Purpose::Padding);
            let outcome = self.end_segment();
            self.purpose = purpose;
            outcome?;
        }
        self.tail.ending = Ending::WhenFull;
        Ok(())
    }

    /// Creates the segment at `base`, pads the current one and continues in the new one.
    fn roll(&mut self, base: Position) -> Result<Arc<Segment>> {
        let log = self.log;
        // Only a log that fills its segments gets whole ones. A segment can also end early, for
        // example because its directory is drained, or because the capacity is small.
        let len = log.directories.segment_len();
        let records_end = self.end();
        let is_filled = self.tail.open.is_some()
            && base - records_end <= len / 2
            && log.directories.segment_limit() == len;
        let segment = self.create_segment(base, if is_filled { len } else { 0 })?;
        log.prepare_notifier.notify();
        let writer = match self.pad_before(&segment) {
            Ok(writer) => writer,
            Err(error) => {
                // The next attempt may create it in another directory.
                log.directories.drives().discard(&segment);
                return Err(error);
            }
        };
        assert_eq!(self.end(), base, "the last segment is padded to its end");
        log.segments.write().push(Arc::clone(&segment));
        let full = self.tail.open.replace((Arc::clone(&segment), writer));
        self.tail.refused = None;
        // The padding is part of the log, even if the record that follows is refused.
        log.appended.publish(base);
        if let Some((ended, _)) = &full
            && !is_filled
            && log.directories.drives().is_ready(ended.directory())
            && let Err(error) = self.release_after(ended, records_end + PADDING_BYTES)
        {
            log::warn!("cannot free the unused space of a segment: {error}");
        }
        if let Some((full, Writer::Map(_) | Writer::File(..))) = full {
            start_flush(log, full);
        }
        Ok(segment)
    }

    /// Frees the space after the padding of a segment, which ends at `end`.
    fn release_after(&mut self, segment: &Arc<Segment>, end: Position) -> Result<()> {
        let drives = self.log.directories.drives();
        let ended = Arc::clone(segment);
        let release = move || ended.release_after(end);
        if is_replicated(self.log) {
            // After a truncation, a call that was forgotten would erase the next records.
            return self.tail.stall.call(drives, segment, release);
        }
        drives.call(segment.directory(), release)
    }

    /// Creates the segment at `base`, with space for `used` bytes, wherever the purpose may.
    pub(super) fn create_segment(&self, base: Position, used: u64) -> Result<Arc<Segment>> {
        let log = self.log;
        let full = match log.directories.next_segment(base, used, Limit::Refuse) {
            Err(error) if error.kind() == ErrorKind::Full => error,
            outcome => return outcome,
        };
        // That attempt has measured the disks.
        let allowance = match log.allowance(log.pressure(), self.purpose) {
            Ok(Allowance::BelowRefuse) | Err(_) => return Err(full),
            Ok(allowance) => allowance,
        };
        if allowance == Allowance::LastSegment
            && let Err(error) = SegmentReserve::of(&log.directories).release()
        {
            log::debug!("cannot release the reserved segment: {error}");
        }
        let segment = log.directories.next_segment(base, used, Limit::Disk)?;
        if allowance == Allowance::LastSegment {
            log.emptied_end.reset(log.oldest_end().unwrap_or_default());
        }
        Ok(segment)
    }

    /// Pads the open segment once nothing else can keep `next` from following it. Returns the
    /// writer of `next`.
    fn pad_before(&mut self, next: &Arc<Segment>) -> Result<Writer> {
        let writer = writer(self.log, next)?;
        // Otherwise a power failure could leave only a file that recovery failed to remove.
        if self.log.saved.has_failed_anywhere(next.base()) {
            next.sync_name()?;
        }
        // After a power failure, only this file shows that the log does not end on the dead disk.
        if self.log.snapshot().prefix_before(self.end()).is_some() {
            self.log.directories.drives().sync_name(next)?;
        }
        self.log.ceilings.extend_to(next.end())?;
        self.tail.pad(&self.log.gauge, self.log.directories.drives())?;
        Ok(writer)
    }
}

/// Returns true if an append was refused because the open segment could not grow, and the space
/// is reserved now.
pub(crate) fn retry_growth(log: &Log) -> bool {
    let tail = log.tail.lock();
    let Some((segment, _)) = &tail.open else { return false };
    let Some(end) = tail.refused else { return false };
    let growing = Arc::clone(segment);
    let from = tail.end;
    log.directories.drives().call(segment.directory(), move || growing.grow(from, end)).is_ok()
}

/// Returns true if `error` shows that the disk of `segment` takes no more writes.
fn has_failed(segment: &Segment, error: &Error) -> bool {
    error.path() == Some(segment.path()) && is_failed_write(error)
}

/// Lets later records of the segment with the position `end` become durable, so that its prefix can
/// no longer grow. `error` is the reason why that segment continues.
fn fix_prefix(log: &Log, end: Position, error: &Error) {
    log::debug!("the segment without its first records continues for now: {error}");
    let mut segments = log.segments.write();
    if let Some(prefix) = segments.prefix_before(end).cloned() {
        segments.set_prefix(prefix.range.start, Some(Prefix { can_grow: false, ..prefix }));
    }
}

impl Log {
    /// Ends the last segment if it lacks a prefix, so that the next disk that dies can leave one of
    /// its own. If that fails, the segment continues, and its prefix can no longer grow.
    ///
    /// # Errors
    /// See [`Log::end_segment`].
    pub(super) fn end_if_incomplete(&self) -> Result<()> {
        let end = || {
            let mut appender = Appender::new(self, Purpose::Padding)?;
            while let Err(error) = appender.end_incomplete_segment() {
                appender = appender.leave_disk(error)?;
            }
            Ok(())
        };
        end().inspect_err(|error| fix_prefix(self, self.appended(), error))
    }

    /// Ends the current segment and returns the position at which the next one begins.
    ///
    /// # Errors
    /// Those of a [`LogState`](crate::log::LogState) that refuses `purpose`, and `Full` or `Io` if
    /// no directory can take the next segment.
    pub fn end_segment(&self, purpose: Purpose) -> Result<Position> {
        let mut appender = Appender::new(self, purpose)?;
        loop {
            match appender.end_segment() {
                Ok(end) => return Ok(end),
                Err(error) => appender = appender.leave_disk(error)?,
            }
        }
    }

    /// Ends the last segment if it takes much more than the capacity allows one, because retention
    /// never deletes it. Returns true if it did.
    ///
    /// # Errors
    /// See [`Log::end_segment`].
    pub(crate) fn end_oversized_segment(&self) -> Result<bool> {
        // Twice the limit, because file systems count blocks of their own.
        let most = 2 * self.directories.segment_limit();
        let is_oversized =
            || self.snapshot().last().is_some_and(|last| last.allocated_bytes() > most);
        // An append may hang with the lock, so that is only taken if necessary.
        if self.lineage.is_copy() || !is_oversized() {
            return Ok(false);
        }
        let mut appender = Appender::new(self, Purpose::FreesOldest)?;
        if !is_oversized() {
            return Ok(false);
        }
        while let Err(error) = appender.end_segment() {
            appender = appender.leave_disk(error)?;
        }
        Ok(true)
    }

    /// Creates the segment in which the log continues, if the last one ends before that position:
    /// RocketMQ finds the end of the log by its last file, and a log without files begins at 0.
    ///
    /// # Errors
    /// See [`Log::end_segment`].
    pub(crate) fn ensure_last_segment(&self) -> Result<()> {
        let mut appender = Appender::new(self, Purpose::Maintenance)?;
        let segments_end = self.snapshot().last().map_or(Position::ZERO, |last| last.end());
        if segments_end < appender.end() {
            appender.open_segment()?;
        }
        Ok(())
    }

    /// Changes the write path to [`WritePath::Mapped`], so that records survive a crash of the
    /// process without a flush. After an error, records are still staged.
    pub(crate) fn stop_staging(&self) -> Result<()> {
        if self.write_path() == WritePath::Mapped {
            return Ok(());
        }
        let _flusher = self.flusher();
        let mut tail = Appender::new(self, Purpose::Maintenance)?.tail;
        let snapshot = self.snapshot();
        for (at, bytes) in &tail.staged {
            let segment = snapshot.find(*at).expect("a segment is kept until it is flushed");
            let file = segment.file()?;
            file.check_size_limit()?;
            let at = *at - segment.base();
            let bytes = bytes.clone();
            // If the call is given up, it can only write what the flush writes too.
            let write = move || file.write_head_last(at, &bytes, HEAD_BYTES);
            self.directories.drives().call(segment.directory(), write)?;
        }
        if let Some((segment, writer @ Writer::Stage)) = &mut tail.open {
            let map = segment.map_for_writing()?;
            *writer = Writer::Map(map.writer().expect("a segment has only one writer"));
        }
        tail.staged.clear();
        self.is_staged.store(false, Ordering::Release);
        Ok(())
    }
}
