//! Reads records from segments, whose files can be reused at any time.

use std::sync::Arc;

use spanlog_engine::base::crc::checksum;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::watermark::Published;
use spanlog_engine::disk::{Access, Map};
use spanlog_engine::error::Result;
use spanlog_engine::segment::Segment;

use crate::queue::frame::{FRAME_ALIGN_BYTES, FRAME_HEAD_BYTES, FrameHead, frame_start};
use crate::queue::meta::RecordBoundary;
use crate::queue::record_queue::RecordQueue;

/// Reads records one after the other.
#[derive(Debug, Default)]
pub struct FrameReader {
    /// The segment being read. Its file is not reused as long as this exists.
    current: Option<(Arc<Segment>, Arc<Map>)>,
    /// Offset of the last payload in the mapping. None if it spans several segments and was
    /// gathered.
    payload_at: Option<u64>,
    gathered: Vec<u8>,
}

impl FrameReader {
    /// Returns the header of the record that follows `at`, the end of the previous one. Returns
    /// None if there is no valid record that ends at or before the end of `visible`.
    ///
    /// # Errors
    /// `Full` if all mappings are in use, or any error of the disk.
    #[inline]
    pub fn read(
        &mut self,
        queue: &RecordQueue,
        at: Position,
        visible: Published,
    ) -> Result<Option<FrameHead>> {
        let segment_len = queue.options.segment_size;
        let start = Position::new(frame_start(at.get(), segment_len));
        if visible.end().since(start) < FRAME_HEAD_BYTES || !self.load_segment(queue, start)? {
            return Ok(None);
        }
        let (segment, map) = self.current.as_ref().expect("loaded above");
        let readable = visible.relative_to(segment.base());
        let from = start - segment.base();
        let head_bytes = map.bytes(from..from + FRAME_HEAD_BYTES, readable);
        let Some(head) = head_bytes.and_then(|bytes| FrameHead::decode(bytes, start.get())) else {
            return Ok(None);
        };
        if visible.end().since(start) < head.frame_bytes() {
            return Ok(None);
        }
        let payload = from + FRAME_HEAD_BYTES..from + FRAME_HEAD_BYTES + u64::from(head.len);
        // In a read-only queue, the file may be reused at any time: only a copy stays valid.
        if payload.end > segment_len || queue.options.read_only {
            let head_bytes: [u8; FRAME_HEAD_BYTES as usize] =
                head_bytes.and_then(|bytes| bytes.try_into().ok()).expect("checked by decode");
            let is_valid = self.gather_payload(queue, &head, visible)?
                && head.is_valid(queue.seed, &head_bytes, checksum(&self.gathered));
            self.payload_at = None;
            return Ok(is_valid.then_some(head));
        }
        let bytes = map.bytes(payload.clone(), readable).expect("below the checked end");
        map.prefetch(payload.end, head.len + FRAME_HEAD_BYTES as u32);
        let payload_checksum = checksum(bytes);
        let is_valid =
            head_bytes.is_some_and(|found| head.is_valid(queue.seed, found, payload_checksum));
        self.payload_at = Some(payload.start);
        Ok(is_valid.then_some(head))
    }

    /// Collects a payload that continues in later segments. Returns false if one of them is
    /// missing.
    fn gather_payload(
        &mut self,
        queue: &RecordQueue,
        head: &FrameHead,
        visible: Published,
    ) -> Result<bool> {
        self.gathered.clear();
        let mut at = Position::new(head.position + FRAME_HEAD_BYTES);
        let end = at + u64::from(head.len);
        // Grow the buffer per segment: a corrupt length must not allocate more than there is data.
        while at < end {
            if !self.load_segment(queue, at)? {
                return Ok(false);
            }
            let (segment, map) = self.current.as_ref().expect("loaded above");
            let base = segment.base();
            let to = end.min(segment.end());
            let bytes = map.bytes(at - base..to - base, visible.relative_to(base));
            self.gathered.extend_from_slice(bytes.expect("below the end that the caller checked"));
            at = to;
        }
        Ok(true)
    }

    /// Maps the segment that contains `position` and loads its pages. Returns false if it has no
    /// file.
    fn load_segment(&mut self, queue: &RecordQueue, position: Position) -> Result<bool> {
        if self.current.as_ref().is_some_and(|(segment, _)| segment.covers(position)) {
            return Ok(true);
        }
        self.current = None;
        let Some(segment) = queue.ring.get(queue.ring.number_of(position)) else {
            return Ok(false);
        };
        queue.evict_for(&segment);
        let map = segment.map()?;
        // Accessing a page that cannot be read would kill the process. This returns an error
        // instead.
        let resident = map.populate(0..segment.len_bytes(), Access::Read);
        resident.map_err(|error| error.at(segment.path()))?;
        self.current = Some((segment, map));
        Ok(true)
    }

    /// Returns the start of the first valid record at or after `from`, or None if there is none
    /// before the end of `visible`.
    ///
    /// # Errors
    /// Same as [`FrameReader::read`].
    pub fn find(
        &mut self,
        queue: &RecordQueue,
        from: Position,
        visible: Published,
    ) -> Result<Option<RecordBoundary>> {
        let mut at = Position::new(from.get().next_multiple_of(FRAME_ALIGN_BYTES));
        let end = visible.end().min(queue.ring.base_of(queue.ring.end()));
        while at < end {
            if let Some(head) = self.read(queue, at, visible)? {
                let position = Position::new(head.position);
                return Ok(Some(RecordBoundary { position, number: head.number }));
            }
            at += FRAME_ALIGN_BYTES;
        }
        Ok(None)
    }

    /// Returns the mapping that contains the last payload, and the offset in it. Returns None if
    /// the payload was gathered from several segments.
    #[inline]
    pub fn mapped_payload(&self) -> Option<(&Arc<Map>, u64)> {
        self.current.as_ref().map(|(_, map)| map).zip(self.payload_at)
    }

    /// Returns the last payload that was gathered from several segments.
    pub fn gathered(&self) -> &[u8] {
        &self.gathered
    }

    /// Releases the current segment unless it contains `position`.
    pub fn release_unless_covering(&mut self, position: Position) {
        self.current = self.current.take().filter(|(segment, _)| segment.covers(position));
    }

    /// Releases the current segment.
    pub fn release(&mut self) {
        self.current = None;
    }
}
