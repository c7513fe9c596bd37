//! Reads records from segments, whose files can be reused at any time.

use spanlog_engine::base::crc::checksum;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::watermark::Published;
use spanlog_engine::disk::Access;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::queue::batch::{QueueBatch, QueueRecord};
use crate::queue::frame::{
    FRAME_ALIGN_BYTES, FRAME_HEAD_BYTES, FrameHead, RecordBoundary, frame_start,
};
use crate::queue::read_buffer::ReadBuffer;
use crate::queue::record_queue::RecordQueue;

/// Maximum memory that a reader keeps for the bodies of short records.
const KEPT_BYTES: usize = 1 << 20;

impl RecordQueue {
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
        let Some(segment) = self.ring.get(self.ring.number_of(position)) else {
            frames.has_met_gap = true;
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
    ) -> Result<Option<RecordBoundary>> {
        let mut at = Position::new(from.get().next_multiple_of(FRAME_ALIGN_BYTES));
        let end = visible.end().min(self.ring.base_of(self.ring.end()));
        while at < end {
            if let Some(head) = self.read_frame(frames, at, visible)? {
                let position = Position::new(head.position);
                return Ok(Some(RecordBoundary { position, number: head.number }));
            }
            at += FRAME_ALIGN_BYTES;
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
        // The records of one push are recovered together or not at all.
        let mut end = durable;
        let mut at = durable;
        while let Some(head) = self.read_frame(frames, at.position, visible)? {
            if head.number != at.number {
                break;
            }
            at = RecordBoundary::after(&head);
            if !head.more {
                end = at;
            }
        }
        Ok(end)
    }

    /// Returns the first valid record at or after `from`, or the end of the queue.
    pub fn find_record(&self, frames: &mut ReadBuffer, from: Position) -> Result<RecordBoundary> {
        // Loaded first: a record that is pushed in the meantime must be found, not skipped.
        let end = self.end_boundary();
        Ok(self.find_frame(frames, from, self.appended.published())?.unwrap_or(end))
    }

    /// Returns the record that a new reader would pop first.
    pub fn peek_oldest(&self) -> Result<Option<QueueRecord>> {
        let mut frames = ReadBuffer::default();
        loop {
            let start = self.current_start()?;
            let visible = self.appended.published();
            if start.position >= visible.end() {
                return Ok(None);
            }
            match self.read_frame(&mut frames, start.position, visible) {
                Ok(Some(head)) => {
                    let mut batch = QueueBatch::new();
                    batch.add(&head, &frames)?;
                    return Ok(batch.get(0));
                }
                // The record was acknowledged or dropped in the meantime.
                _ if self.current_start()? != start => {}
                Ok(None) => return Err(self.corrupt(start.position)),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the error for a position without a valid record.
    pub fn corrupt(&self, at: Position) -> Error {
        let ring = &self.ring;
        let number = ring.number_of(at);
        match ring.get(number) {
            Some(segment) => Error::new(ErrorKind::Corrupt, "no valid record at this position")
                .at(segment.path())
                .with_offset(at.get()),
            None => Error::new(ErrorKind::Offline, "the segment file is missing")
                .at(&self.root)
                .with_range(ring.base_of(number).get()..ring.base_of(number + 1).get()),
        }
    }
}
