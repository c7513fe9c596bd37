//! Reads records from segments, whose files can be reused at any time.

use std::ops::Range;

use spanlog_engine::base::crc::checksum;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::watermark::Published;
use spanlog_engine::directory::QueueFiles;
use spanlog_engine::disk::Access;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::queue::batch::{QueueBatch, QueueRecord};
use crate::queue::frame::{
    FRAME_ALIGN_BYTES, FRAME_HEAD_BYTES, FrameHead, RecordBoundary, frame_start,
};
use crate::queue::meta::Meta;
use crate::queue::read_buffer::ReadBuffer;
use crate::queue::record_queue::RecordQueue;

/// Maximum memory that a reader keeps for the bodies of short records.
const KEPT_BYTES: usize = 1 << 20;

const OFFLINE_ADVICE: &str = "bring its disk back, or skip the records to give them up";

/// Returns true if [`RecordQueue::end_of_damage`] continues after the cause of `error`.
pub fn is_skippable(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline)
}

/// What a search for a valid record does at a segment that is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnOffline {
    Pass,
    /// Fails with `Offline`. The offset of the error is where the next record may begin.
    Fail,
}

/// What follows bytes that cannot be read.
#[derive(Clone, Copy, Debug)]
pub enum DamageEnd {
    /// A valid record, a bridge or the end of the queue.
    Record(RecordBoundary),
    /// Offline bytes after corrupt ones. Only their disk knows where the next record begins.
    Offline(Position),
}

impl RecordQueue {
    /// Returns what can be read from `at` on: the records up to the next bridge. The bytes after
    /// them may look valid, but be those of a push that has failed or is incomplete.
    ///
    /// # Errors
    /// `Offline` if a bridge begins at `at`. Requires: it is open then.
    #[inline]
    pub fn visible_from(&self, meta: &Meta, at: Position) -> Result<Published> {
        let visible = self.appended.published();
        let Some(bridge) = meta.bridges.next(at) else { return Ok(visible) };
        if at == bridge.from.position {
            return Err(self.offline(at..bridge.to.position));
        }
        let end = if at < bridge.from.position { bridge.from } else { bridge.to };
        Ok(visible.min(Published::until(end.position)))
    }

    /// Moves `at` past unused positions, and returns the header of the record there, or `None` at
    /// the end of the queue.
    pub fn read_next(
        &self,
        frames: &mut ReadBuffer,
        at: &mut RecordBoundary,
    ) -> Result<Option<FrameHead>> {
        let meta = self.meta.lock();
        *at = meta.bridges.pass(*at);
        let visible = self.visible_from(&meta, at.position)?;
        drop(meta);
        if at.position >= visible.end() {
            return Ok(None);
        }
        match self.read_frame(frames, at.position, visible) {
            Ok(Some(head)) => Ok(Some(head)),
            read => Err(self.explain(frames, at.position, read.err())),
        }
    }

    /// Returns the header of the record that follows `at`, the end of the previous one. Returns
    /// None if there is no valid record that ends at or before the end of `visible`.
    ///
    /// # Errors
    /// `Full` if all mappings are in use, or any error of the disk.
    #[inline]
    pub fn read_frame(
        &self,
        frames: &mut ReadBuffer,
        at: Position,
        visible: Published,
    ) -> Result<Option<FrameHead>> {
        let segment_len = self.options.segment_size;
        let start = Position::new(frame_start(at.get(), segment_len));
        if visible.end().since(start) < FRAME_HEAD_BYTES || !self.load_segment(frames, start)? {
            return Ok(None);
        }
        let (segment, map) = frames.current.as_ref().expect("loaded above");
        let from = start - segment.base();
        let mut head_bytes = [0; FRAME_HEAD_BYTES as usize];
        map.read(from, &mut head_bytes).map_err(|error| error.at(segment.path()))?;
        let Some(head) = FrameHead::decode(&head_bytes, start.get()) else { return Ok(None) };
        if visible.end().since(start) < head.frame_bytes() {
            return Ok(None);
        }
        let body = from + FRAME_HEAD_BYTES..from + FRAME_HEAD_BYTES + u64::from(head.len);
        // The record after the next one, if they are as long as this one.
        map.prefetch(from + 2 * head.frame_bytes(), head.len + FRAME_HEAD_BYTES as u32);
        // In a read-only queue, the file may be reused at any time: only a copy stays valid.
        let bytes = if self.options.zero_copy
            && body.end <= segment_len
            && !self.options.read_only
            && !frames.is_wary
        {
            frames.body_at = Some(body.start);
            let bytes = map.bare_bytes(body, visible.relative_to(segment.base()));
            bytes.expect("below the checked end")
        } else if self.gather_body(frames, &head)? {
            frames.body_at = None;
            &frames.gathered
        } else {
            return Ok(None);
        };
        let is_valid = head.is_valid(self.seed, &head_bytes, checksum(bytes));
        Ok(if is_valid { Some(head) } else { None })
    }

    /// Copies a body, which may continue in later segments. Returns false if one of them is
    /// missing.
    #[inline]
    fn gather_body(&self, frames: &mut ReadBuffer, head: &FrameHead) -> Result<bool> {
        frames.gathered.clear();
        frames.gathered.shrink_to(KEPT_BYTES.max(head.len as usize));
        let mut at = Position::new(head.position + FRAME_HEAD_BYTES);
        let end = at + u64::from(head.len);
        // Grow the buffer per segment: a corrupt length must not allocate more than there is data.
        while at < end {
            if !self.load_segment(frames, at)? {
                return Ok(false);
            }
            let (segment, map) = frames.current.as_ref().expect("loaded above");
            let base = segment.base();
            let to = end.min(segment.end());
            let copied = map.read_into(at - base..to - base, &mut frames.gathered);
            copied.map_err(|error| error.at(segment.path()))?;
            at = to;
        }
        debug_assert_eq!(frames.gathered.len(), head.len as usize, "the body is complete");
        Ok(true)
    }

    /// Maps the segment that contains `position` and loads its pages. Returns false if it has no
    /// file.
    #[inline]
    fn load_segment(&self, frames: &mut ReadBuffer, position: Position) -> Result<bool> {
        if let Some((segment, _)) = &frames.current
            && segment.covers(position)
            && !segment.is_moved()
        {
            return Ok(true);
        }
        self.map_segment(frames, position)
    }

    #[inline(never)]
    fn map_segment(&self, frames: &mut ReadBuffer, position: Position) -> Result<bool> {
        frames.current = None;
        frames.gap = None;
        let number = self.ring.number_of(position);
        let Some(segment) = self.ring.get(number) else {
            frames.gap = Some(self.ring.base_of(number));
            return Ok(false);
        };
        // The process that writes the queue may remove the file, and needs its space then.
        let map = if self.options.read_only {
            segment.map_privately()?
        } else {
            self.evict_for(&segment);
            segment.map()?
        };
        if !frames.is_wary {
            let resident = map.populate(0..segment.len_bytes(), Access::Read);
            resident.map_err(|error| error.at(segment.path()))?;
        }
        frames.current = Some((segment, map));
        Ok(true)
    }

    /// Returns the start of the first valid record at or after `from`, or None if there is none
    /// before the end of `visible`.
    ///
    /// # Errors
    /// Same as [`RecordQueue::read_frame`].
    pub fn find_frame(
        &self,
        frames: &mut ReadBuffer,
        from: Position,
        visible: Published,
        on_offline: OnOffline,
    ) -> Result<Option<RecordBoundary>> {
        let mut at = Position::new(from.get().next_multiple_of(FRAME_ALIGN_BYTES));
        while at < visible.end() {
            frames.gap = None;
            let cause = match self.read_frame(frames, at, visible) {
                Ok(Some(head)) => {
                    let position = Position::new(head.position);
                    return Ok(Some(RecordBoundary { position, number: head.number }));
                }
                Ok(None) if frames.gap.is_none() => {
                    at += FRAME_ALIGN_BYTES;
                    continue;
                }
                read => read.err(),
            };
            let is_before_gap = frames.gap.is_some_and(|gap| at < gap);
            let error = self.explain(frames, at, cause);
            if error.kind() != ErrorKind::Offline {
                return Err(error);
            }
            if on_offline == OnOffline::Fail {
                return Err(error.with_offset(frame_start(at.get(), self.options.segment_size)));
            }
            // Only the body is offline. Its length may be corrupt, and hide valid records.
            if is_before_gap {
                at += FRAME_ALIGN_BYTES;
                continue;
            }
            let Some(next) = self.ring.first_from(self.ring.number_of(at) + 1) else { break };
            at = self.ring.base_of(next);
        }
        Ok(None)
    }

    /// Returns the end of the last valid record. Reads only records after `durable`.
    pub fn find_end(
        &self,
        frames: &mut ReadBuffer,
        durable: RecordBoundary,
        visible: Published,
    ) -> Result<RecordBoundary> {
        let mut end = durable;
        self.advance_end(frames, &mut end, visible)?;
        Ok(end)
    }

    /// Like [`RecordQueue::find_end`], but the records before an error count too.
    pub fn advance_end(
        &self,
        frames: &mut ReadBuffer,
        end: &mut RecordBoundary,
        visible: Published,
    ) -> Result<()> {
        // The records of one push are recovered together or not at all.
        let mut at = *end;
        while let Some(head) = self.read_frame(frames, at.position, visible)? {
            if head.number != at.number {
                break;
            }
            at = RecordBoundary::after(&head);
            if !head.more {
                *end = at;
            }
        }
        Ok(())
    }

    /// Returns the first valid record at or after `from`, or else the next end of a bridge or of
    /// the queue.
    pub fn find_record(
        &self,
        frames: &mut ReadBuffer,
        from: Position,
        on_offline: OnOffline,
    ) -> Result<RecordBoundary> {
        // Loaded first: a record that is pushed in the meantime must be found, not skipped.
        let (meta, end) = self.lock_with_end();
        let bridge = meta.bridges.next(from);
        drop(meta);
        let (from, end) = match bridge {
            None => (from, end),
            Some(bridge) if from < bridge.from.position => (from, bridge.from),
            // Other disks may have records that were pushed after the missing ones.
            Some(bridge) if bridge.is_open() => {
                let next_segment = self.ring.number_of(bridge.from.position) + 1;
                (from.max(self.ring.base_of(next_segment)), bridge.to)
            }
            Some(bridge) => return Ok(bridge.to),
        };
        let visible = self.appended.published().min(Published::until(end.position));
        Ok(self.find_frame(frames, from, visible, on_offline)?.unwrap_or(end))
    }

    /// Returns the end of the damage at `from`, where a read has failed with `error`.
    pub fn end_of_damage(
        &self,
        frames: &mut ReadBuffer,
        from: Position,
        error: &Error,
    ) -> Result<DamageEnd> {
        let is_offline = error.kind() == ErrorKind::Offline;
        let on_offline = if is_offline { OnOffline::Pass } else { OnOffline::Fail };
        match self.find_record(frames, from, on_offline) {
            Err(error) if error.kind() == ErrorKind::Offline => {
                Ok(DamageEnd::Offline(error.offset().map(Position::new).ok_or(error)?))
            }
            found => found.map(DamageEnd::Record),
        }
    }

    /// Returns the record that a new reader would pop first.
    pub fn peek_oldest(&self) -> Result<Option<QueueRecord>> {
        let mut frames = ReadBuffer::default();
        loop {
            let start = self.current_start()?;
            let mut at = start;
            match self.read_next(&mut frames, &mut at) {
                Ok(None) => return Ok(None),
                Ok(Some(head)) => {
                    let mut batch = QueueBatch::new();
                    batch.add(&head, &frames)?;
                    return Ok(batch.get(0));
                }
                // The record was acknowledged or dropped in the meantime.
                Err(_) if self.current_start()? != start => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the error for a read at `at` that has failed with `cause`, or found no valid record.
    #[cold]
    pub fn explain(&self, frames: &mut ReadBuffer, at: Position, cause: Option<Error>) -> Error {
        let ring = &self.ring;
        let number = ring.number_of(at);
        if let Some(cause) = cause {
            let Some(id) = self.directory_to_blame(&cause) else { return cause };
            frames.release();
            ring.unmap(id, ring.number_of(self.flushed.load()));
            let Err(error) = QueueFiles::of(&self.directories).check_online(id) else {
                return cause;
            };
            let range = cause.range().unwrap_or(at.get()..ring.base_of(number + 1).get());
            return error.with_advice(OFFLINE_ADVICE).with_range(range);
        }
        let bridge = self.meta.lock().bridges.at(at);
        match (bridge, frames.gap.take(), ring.get(number)) {
            (Some(bridge), ..) => self.offline(at..bridge.to.position),
            (None, None, Some(segment)) => {
                let error = Error::new(ErrorKind::Corrupt, "no valid record at this position");
                error.at(segment.path()).with_offset(at.get())
            }
            (None, gap, _) => {
                let base = gap.unwrap_or(ring.base_of(number));
                self.offline(base..base + self.options.segment_size)
            }
        }
    }

    /// Returns the error for a `range` that lacks a file.
    #[cold]
    fn offline(&self, range: Range<Position>) -> Error {
        let files = QueueFiles::of(&self.directories);
        let ids = self.ring.directories_in(self.ring.numbers_of(range.clone()));
        let mut checked = files.require_directories(range.start, "the next records may be there");
        for row in self.directories.registry().directories {
            if ids.contains(&row.id) && row.offline.is_some() {
                let error = Error::new(ErrorKind::Offline, "the directory is offline");
                checked = checked.and(Err(error.at(&row.path)));
            }
        }
        let error = checked.err().unwrap_or_else(|| {
            Error::new(ErrorKind::Offline, "the segment file is missing").at(&self.root)
        });
        error.with_advice(OFFLINE_ADVICE).with_range(range.start.get()..range.end.get())
    }
}
