//! The log as raw bytes, for copies: reads them, and appends those of another log.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::bytes::read_i32;
use crate::base::offsets::Position;
use crate::error::{Error, ErrorKind, Result};
use crate::log::tail::Tail;
use crate::log::{Log, LogReader, truncate_log};
use crate::record::{MessageView, PADDING_BYTES};
use crate::segment::Segment;

impl Log {
    /// Sets whether the log is *fenced*: it then refuses new records, and only accepts the bytes of
    /// another log. Appends that were admitted before the call have ended when it returns.
    pub fn set_fenced(&self, is_fenced: bool) {
        let _tail = self.tail.lock();
        self.is_fenced.store(is_fenced, Ordering::Relaxed);
    }

    /// Returns true if the log is fenced.
    #[inline]
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.is_fenced.load(Ordering::Relaxed)
    }

    /// Fails with `NotLeader` if the log is fenced.
    #[inline]
    pub fn check_unfenced(&self) -> Result<()> {
        if self.is_fenced() {
            return Err(self.not_leader());
        }
        Ok(())
    }

    /// Sets the node that `NotLeader` names.
    pub fn set_leader(&self, leader: Option<&str>) {
        *self.leader.lock() = leader.map(str::to_owned);
    }

    #[cold]
    fn not_leader(&self) -> Error {
        let text = match &*self.leader.lock() {
            Some(leader) => format!("the store is not the leader; the leader is {leader}"),
            None => "the store is not the leader, and knows of none".to_owned(),
        };
        Error::new(ErrorKind::NotLeader, text)
    }

    /// Returns the visible bytes of `range`, but none past the end of a segment.
    ///
    /// # Errors
    /// `Gone` below the start of the log, `Offline` in a gap, `Invalid` past the end of the log.
    pub fn read_raw(&self, range: Range<Position>) -> Result<Vec<u8>> {
        self.read_file(&self.reader(), range)
    }

    /// Like [`Log::read_raw`], but up to [`Log::copyable`]. The result may end earlier than that.
    pub fn read_copyable(&self, position: Position, max_bytes: u64) -> Result<Vec<u8>> {
        // Readers use the file, so a check of their records must not get a copy in memory.
        if position >= self.visible().end()
            && let Some(bytes) = self.read_offered(position, max_bytes)
        {
            return Ok(bytes);
        }
        let range = position..position + max_bytes;
        self.read_file(&self.reader_to(self.flushed.published()), range)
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
        let segment = reader.segment_at(position)?;
        let end = range.end.min(reader.end()).min(segment.end());
        let mut bytes = vec![0; end.since(position) as usize];
        // Not through the mapping: a padding may cover a hole, which a full tmpfs cannot map.
        let file = segment.file_to_read()?;
        if segment.end() <= self.flushed() {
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
            let chunk = self.walk_chunk(from, &mut |view| {
                let end = view.position() + u64::from(view.size());
                if end <= position {
                    start = end;
                }
            })?;
            if position < chunk.end {
                let head = self.read_raw(start..start + PADDING_BYTES)?;
                let len = read_i32(&head, 0).map_or(0, i32::unsigned_abs);
                return Ok(start..start + u64::from(len));
            }
            from = chunk.end;
        }
    }

    /// Appends valid `records` of another log at `position`. They leave room for a padding in their
    /// segment. Unlike [`Log::append`], this never ends a segment early.
    ///
    /// # Errors
    /// `Invalid` if the log does not end at `position`; otherwise see [`Log::append`].
    pub fn append_at(
        &self,
        position: Position,
        records: &[u8],
        index: &dyn Fn(Position) -> Result<()>,
    ) -> Result<()> {
        let size = records.len() as u64;
        let mut tail = self.lock_tail()?;
        if !tail.has_room(size) {
            tail = self.limit_unindexed(tail, index)?;
        }
        if tail.end != position {
            return Err(not_the_end(position, tail.end));
        }
        if tail.open.is_none() {
            self.open_tail(&mut tail)?;
        }
        if !tail.has_room(size) {
            self.grow(&mut tail, size)?;
        }
        assert!(tail.has_room(size), "the caller has checked that the records fit their segment");
        tail.put(records, &self.gauge)?;
        tail.end += size;
        self.appended.publish(tail.end);
        drop(tail);
        self.limit_unflushed();
        Ok(())
    }

    /// Makes a log without segments begin at `base`, a multiple of the segment length.
    ///
    /// # Errors
    /// `Invalid` if the log has segments; otherwise see [`Log::append`].
    pub fn start_at(&self, base: Position) -> Result<()> {
        let _flushing = self.flushing.lock();
        let mut tail = self.lock_tail()?;
        if self.snapshot().last().is_some() || base < tail.end {
            return Err(not_the_end(base, tail.end));
        }
        let segment = self.directories.next_segment(base, 0)?;
        // The saved watermarks must not refer to a file that a power failure removes.
        segment.sync_name().inspect_err(|_| drop(segment.remove()))?;
        assert_eq!(segment.base(), base, "the first segment begins where the log does");
        self.segments.write().push(segment);
        *tail = Tail::at(base);
        self.start.publish(base);
        self.appended.publish(base);
        self.flushed.publish(base);
        Ok(())
    }

    /// Makes the log continue at `base`, a later segment, without any of its records. Returns its
    /// segments; the caller saves the watermarks and deletes the files. Requires: the log is
    /// fenced, durable and acknowledged.
    pub(crate) fn restart_at(&self, base: Position) -> Result<Vec<Arc<Segment>>> {
        let _flushing = self.flushing.lock();
        let mut tail = self.lock_tail()?;
        assert!(tail.end < base && self.acknowledged() == Some(tail.end), "nothing is skipped");
        *tail = Tail::at(base);
        self.start.publish(base);
        let removed = self.segments.write().remove_before(base);
        self.appended.publish(base);
        self.flushed.publish(base);
        self.set_replicated(base);
        Ok(removed)
    }

    /// Removes the records from `end` on. Requires: the log is fenced and durable.
    ///
    /// # Errors
    /// Any error of the disk, which poisons the log. Recovery then completes the truncation, or
    /// finds the records again.
    pub(crate) fn truncate(&self, end: Position) -> Result<()> {
        let _flushing = self.flushing.lock();
        let mut tail = self.lock_tail()?;
        assert!(self.is_fenced(), "only a fenced log is truncated");
        assert!(self.visible().end() <= end && end <= tail.end, "no reader has seen the records");
        self.set_replicated(Position::ZERO);
        *tail = Tail::at(end);
        self.started.lock().clear();
        self.flushed.reset(end);
        self.appended.reset(end);
        let mut segments = self.snapshot();
        let outcome = self.save_watermarks(false).and_then(|()| {
            self.directories.write_with_reserve(|| truncate_log(&mut segments, end))
        });
        if let Some(last) = segments.last() {
            self.segments.write().remove_after(last.end());
            last.forget_growth();
        }
        outcome.inspect_err(|error| self.poison.set(&format!("a truncation failed: {error}")))
    }

    /// Returns true if another node will probably replace a corrupt record. Whatever is derived
    /// from the log then waits for that, because a wrong result would outlast the repair.
    #[must_use]
    pub fn expects_repair(&self) -> bool {
        self.suspects.get().map_or(self.requires_acks(), |suspects| !suspects.has_unrepaired())
    }

    /// Fails, and has the record repaired, if it is corrupt and [`Log::expects_repair`].
    pub fn check_repaired(&self, view: &MessageView<'_>) -> Result<()> {
        if !self.expects_repair() || view.verify().is_ok() {
            return Ok(());
        }
        self.reader().suspect(view.position());
        let error = Error::new(ErrorKind::Corrupt, "a corrupt record is being repaired");
        Err(error.with_offset(view.position().get()))
    }

    /// Replaces corrupt bytes at `position` by `bytes`, durably. Requires: they are the bytes that
    /// were appended there, and end within their segment.
    pub fn overwrite(&self, position: Position, bytes: &[u8]) -> Result<()> {
        let reader = self.reader_to(self.flushed.published());
        let segment = reader.segment_at(position)?;
        let range = position..position + bytes.len() as u64;
        assert!(range.end <= segment.end().min(reader.end()), "only durable bytes are replaced");
        segment.file()?.write_at(position - segment.base(), bytes)?;
        segment.sync_bytes(range)
    }
}

/// Returns the error for bytes at `position` that do not continue a log.
pub fn not_the_end(position: Position, end: Position) -> Error {
    let error = Error::new(ErrorKind::Invalid, "the bytes do not begin at the end of the log");
    error.with_offset(position.get()).with_limit(end.get())
}
