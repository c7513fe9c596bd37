//! What a reader of a record queue keeps between two reads.

use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::Map;
use spanlog_engine::files::segment::Segment;

/// The segment that is being read, and the body of the last record.
#[derive(Debug, Default)]
pub struct ReadBuffer {
    /// The segment being read. Its file is not reused as long as this exists.
    pub current: Option<(Arc<Segment>, Arc<Map>)>,
    /// Offset of the last body in the mapping. None if it was copied to `gathered`.
    pub body_at: Option<u64>,
    pub gathered: Vec<u8>,
    /// The base of the segment that the last read needed, if that has no file.
    pub gap: Option<Position>,
    /// A disk has failed, so only the bytes of the records are touched, and only by a copy.
    pub is_wary: bool,
}

impl ReadBuffer {
    /// Returns the mapping that contains the last body, and the offset in it. Returns None if
    /// the body was copied.
    #[inline]
    pub fn mapped_body(&self) -> Option<(&Arc<Map>, u64)> {
        self.current.as_ref().map(|(_, map)| map).zip(self.body_at)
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
