//! The log as raw bytes, for copies: reads them, and appends those of another log.

use std::ops::Range;
use std::sync::Arc;

use crate::base::bytes::read_i32;
use crate::base::offsets::Position;
use crate::error::{Error, ErrorKind, Result};
use crate::log::commit_log::lock_between_appends;
use crate::log::examine::Examiner;
use crate::log::sectors::Sectors;
use crate::log::tail::{Tail, UNFLUSHED_BYTES};
use crate::log::{
    Appender, Log, LogReader, LogState, Peers, Purpose, discard_mirrors, truncate_log,
};
use crate::record::{MessageView, PADDING_BYTES};

/// The operations of a log that disregard its messages.
#[derive(Clone, Copy, Debug)]
pub struct RawLog<'a> {
    log: &'a Log,
}

impl Log {
    /// Returns the log as raw bytes.
    #[must_use]
    pub fn raw(&self) -> RawLog<'_> {
        RawLog { log: self }
    }
}

impl RawLog<'_> {
    /// Begins or ends [`LogState::Following`]. Appends that were admitted before the call have
    /// ended when it returns.
    pub fn set_fenced(&self, is_fenced: bool) {
        let _tail = lock_between_appends(self.log);
        if is_fenced {
            self.log.status.enter(LogState::Following);
            // The records of another log would pass them.
            if let Err(error) = self.log.ceilings.stop() {
                log::warn!("cannot remove the ceilings: {error}");
            }
        } else {
            self.log.status.leave(LogState::Following);
        }
    }

    /// Returns the end of the records that recovery found. A read-only log ends before those that
    /// are not known to be acknowledged.
    #[must_use]
    pub fn found_end(&self) -> Position {
        self.log.found_end
    }

    /// Announces that the caller heals the log from other nodes.
    #[must_use]
    pub fn heal_from(&self) -> Arc<Peers> {
        Arc::clone(self.log.damage.peers.get_or_init(Arc::default))
    }

    /// Wakes that caller, if there is one.
    pub fn wake_healer(&self) {
        if let Some(peers) = self.log.damage.peers.get() {
            peers.notifier.notify_always();
        }
    }

    /// Returns the visible bytes of `range`, but none past the end of a segment.
    ///
    /// # Errors
    /// `Gone` below the start of the log, `Offline` in a gap, `Invalid` past the end of the log.
    pub fn read(&self, range: Range<Position>) -> Result<Vec<u8>> {
        self.read_file(&self.log.reader(), range)
    }

    /// Like [`RawLog::read`], but up to [`Acks::copyable`](super::Acks::copyable). The result may
    /// end earlier than that.
    pub fn read_copyable(&self, position: Position, max_bytes: u64) -> Result<Vec<u8>> {
        // Readers use the file, so a check of their records must not get a copy in memory.
        if position >= self.log.visible().end()
            && let Some(bytes) = self.log.acks.read_offered(position, max_bytes)
        {
            return Ok(bytes);
        }
        let range = position..position + max_bytes;
        self.read_file(&self.log.reader_to(self.log.flushed.published()), range)
    }

    fn read_file(&self, reader: &LogReader, range: Range<Position>) -> Result<Vec<u8>> {
        let position = range.start;
        if position == reader.end() {
            return Ok(Vec::new());
        }
        if position > reader.end() {
            let error = Error::new(ErrorKind::Invalid, "the position is past the end of the log");
            return Err(error.with_offset(position.get()).with_limit(reader.end().get()));
        }
        let (segment, part) = reader.file_at(position)?;
        let end = range.end.min(reader.end()).min(part.end);
        let mut bytes = vec![0; end.since(position) as usize];
        // Not through the mapping: a padding may cover a hole, which a full tmpfs cannot map.
        let file = segment.file_to_read()?;
        if segment.end() <= self.log.flushed() {
            segment.close_file();
        }
        file.read_at(position - segment.base(), &mut bytes)?;
        Ok(bytes)
    }

    /// Returns the range of the record or padding that contains `position`, which is visible. The
    /// search begins at `from`, where a record begins.
    pub fn record_around(&self, mut from: Position, position: Position) -> Result<Range<Position>> {
        loop {
            let mut start = from;
            let chunk = self.log.walk_chunk(from, &mut |view| {
                let end = view.position() + u64::from(view.size());
                if end <= position {
                    start = end;
                }
            })?;
            if position < chunk.end {
                let head = self.read(start..start + PADDING_BYTES)?;
                let len = read_i32(&head, 0).unwrap_or(0).unsigned_abs();
                return Ok(start..start + u64::from(len));
            }
            from = chunk.end;
        }
    }

    /// Calls `visit` for the valid records that begin in `positions`, as far as they are in one
    /// segment. Returns the position after them, and whether there was damage in between. Unlike
    /// [`examine`](crate::log::examine), it reads only once, and lists nothing.
    pub fn read_valid(
        &self,
        positions: &Range<Position>,
        visit: &mut dyn FnMut(&MessageView<'_>),
    ) -> Result<(Position, bool)> {
        let reader = self.log.reader();
        let (segment, part) = reader.file_at(positions.start)?;
        assert!(positions.start < reader.end(), "only visible records are read");
        let sectors = Sectors::new(&self.log.directories, segment);
        let mut examiner = Examiner::new(sectors, part.start..part.end.min(reader.end()));
        let (read, damaged) = examiner.run(positions, visit)?;
        Ok((read.end, damaged.iter().any(|range| positions.start < range.positions.end)))
    }

    /// Makes a log without segments begin at `base`, a multiple of the segment length.
    ///
    /// # Errors
    /// `Invalid` if the log has segments; otherwise see [`Log::end_segment`].
    pub fn start_at(&self, base: Position, purpose: Purpose) -> Result<()> {
        let _flusher = self.log.flusher();
        let mut appender = Appender::new(self.log, purpose)?;
        if self.log.snapshot().last().is_some() || base < appender.end() {
            return Err(not_the_end(base, appender.end()));
        }
        let segment = appender.create_segment(base, 0)?;
        // The saved watermarks must not refer to a file that a power failure removes.
        if let Err(error) = segment.sync_name() {
            self.log.directories.drives().discard(&segment);
            return Err(error);
        }
        assert_eq!(segment.base(), base, "the first segment begins where the log does");
        self.log.segments.write().push(segment);
        *appender.tail = Tail::at(base);
        self.log.start.publish(base);
        self.log.appended.publish(base);
        self.log.flushed.publish(base);
        Ok(())
    }

    /// Flushes the log if the next `len` bytes of another one would push unflushed records out of
    /// memory. Requires: the append lock is not held.
    pub(crate) fn flush_before_copy(&self, len: u64) -> Result<()> {
        let end = self.log.appended();
        let drives = self.log.directories.drives();
        if end.since(self.log.flushed()) + len > UNFLUSHED_BYTES
            && drives.has_several()
            && drives.has_separate_disk()
        {
            return self.log.flush_to(end);
        }
        Ok(())
    }

    /// Creates the next segment if the log ends where that begins.
    pub(crate) fn open_segment(&self) -> Result<()> {
        let mut appender = Appender::new(self.log, Purpose::DrainingCopy)?;
        while let Err(error) = appender.open_segment() {
            appender = appender.leave_disk(error)?;
        }
        Ok(())
    }

    /// Makes the log continue at `base`, a later segment, without any of its records. The files
    /// wait for [`Log::remove_expired_files`]. Requires: the log is fenced, durable and
    /// acknowledged.
    pub(crate) fn restart_at(&self, base: Position) -> Result<()> {
        let _flusher = self.log.flusher();
        let mut tail = Appender::new(self.log, Purpose::Maintenance)?.tail;
        assert!(
            tail.end < base && self.log.acks.acknowledged() == Some(tail.end),
            "nothing is skipped"
        );
        *tail = Tail::at(base);
        self.log.advance_start(base);
        self.log.appended.publish(base);
        self.log.flushed.publish(base);
        self.log.acks.set_replicated(base);
        Ok(())
    }

    /// Removes the records from `end` on. Requires: the log is fenced and durable.
    ///
    /// # Errors
    /// Any error of the disk, which poisons the log. Recovery then completes the truncation, or
    /// finds the records again.
    pub(crate) fn truncate(&self, end: Position) -> Result<()> {
        let _flusher = self.log.flusher();
        let mut tail = Appender::new(self.log, Purpose::Maintenance)?.tail;
        assert!(self.log.status.is(LogState::Following), "only a fenced log is truncated");
        assert!(
            self.log.visible().end() <= end && end <= tail.end,
            "no reader has seen the records"
        );
        self.log.acks.set_replicated(Position::ZERO);
        tail.stall.wait();
        *tail = Tail::at(end);
        self.log.started.lock().clear();
        self.log.flushed.reset(end);
        self.log.appended.reset(end);
        let mut segments = self.log.snapshot();
        let mut outcome = self.log.save_watermarks(false);
        if outcome.is_ok() {
            outcome = discard_mirrors(self.log, &(end..Position::MAX_STORED));
        }
        if outcome.is_ok() {
            outcome = self.log.directories.write_with_reserve(|| truncate_log(&mut segments, end));
        }
        if let Some(last) = segments.last() {
            self.log.segments.write().remove_after(last.end());
            last.forget_growth();
            last.count_rewrite();
        }
        if let Err(error) = &outcome {
            self.log.status.poison(&format!("a truncation failed: {error}"));
        }
        outcome
    }

    /// Returns true if another node will probably replace a corrupt record. Whatever is derived
    /// from the log then waits for that, because a wrong result would outlast the repair.
    #[must_use]
    pub fn expects_repair(&self) -> bool {
        match self.log.damage.peers.get() {
            Some(peers) => !peers.were_asked_in_vain(),
            None => self.log.acks.are_required(),
        }
    }

    /// Removes `range` from the list of damage. Requires: its records are valid and durable, or no
    /// longer in the log.
    pub fn clear_damage(&self, range: &Range<Position>) {
        self.log.damage.replace(range, &[], self.log.directories.segment_len());
    }

    /// Fails, and has the record repaired, if it is corrupt and [`RawLog::expects_repair`].
    pub fn check_repaired(&self, view: &MessageView<'_>) -> Result<()> {
        if !self.expects_repair() || view.verify().is_ok() {
            return Ok(());
        }
        self.log.reader().suspect(view.position());
        let error = Error::new(ErrorKind::Corrupt, "a corrupt record is being repaired");
        Err(error.with_offset(view.position().get()))
    }
}

impl Appender<'_> {
    /// Appends valid `records` of another log at `position`. They leave room for a padding in their
    /// segment, so no segment ends early. The caller has to publish them.
    ///
    /// # Errors
    /// `Invalid` if the log does not end at `position`; otherwise see [`Log::end_segment`].
    pub(crate) fn write_copied(mut self, position: Position, records: &[u8]) -> Result<Self> {
        while let Err(error) = self.write_at(position, records) {
            self = self.leave_disk(error)?;
        }
        Ok(self)
    }

    fn write_at(&mut self, position: Position, records: &[u8]) -> Result<()> {
        let size = records.len() as u64;
        if self.end() != position {
            return Err(not_the_end(position, self.end()));
        }
        self.open_segment()?;
        if !self.has_room(size) {
            self.grow(size)?;
        }
        assert!(self.has_room(size), "the caller has checked that the records fit their segment");
        self.write(records, false)
    }
}

/// Returns the error for bytes at `position` that do not continue a log.
pub fn not_the_end(position: Position, end: Position) -> Error {
    let error = Error::new(ErrorKind::Invalid, "the bytes do not begin at the end of the log");
    error.with_offset(position.get()).with_limit(end.get())
}
