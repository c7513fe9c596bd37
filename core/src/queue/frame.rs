//! Record format of a record queue: a 24-byte header, then the body, then padding up to a
//! multiple of eight bytes. The padding's content is undefined.
//!
//! | bytes | content |
//! |---|---|
//! | 0-3 | body length; the top bit is set if the next record belongs to the same push |
//! | 4-7 | checksum of queue identity and header, where this field holds the body's checksum |
//! | 8-15 | position of the header |
//! | 16-23 | number of the record, starting at 0 |
//! | 24- | body |
//!
//! The checksum covers the position, and each position is used only once. So neither the old
//! content of a recycled segment file nor a record of another queue is mistaken for a record. A
//! body may continue in the next segment. A header may not: if it does not fit, the record
//! starts in the next segment.

use spanlog_engine::base::bytes::{array, put};
use spanlog_engine::base::crc::{crc, extend_checksum};
use spanlog_engine::base::offsets::Position;

/// Length of a frame's header, in bytes.
pub const FRAME_HEAD_BYTES: u64 = 24;

/// Alignment of each frame, in bytes.
pub const FRAME_ALIGN_BYTES: u64 = 8;

/// Maximum length of a body, in bytes.
pub const MAX_FRAME_BODY_BYTES: u64 = MORE as u64 - 1;

/// Set in the length field if the next record belongs to the same push.
const MORE: u32 = 1 << 31;

const CHECKSUM_AT: usize = 4;
const POSITION_AT: usize = 8;
const NUMBER_AT: usize = 16;

/// Returns the initial CRC for the header checksums of a queue.
#[must_use]
pub fn frame_seed(identity: u64) -> u32 {
    crc(&identity.to_be_bytes())
}

/// Header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHead {
    /// Body length, in bytes.
    pub len: u32,
    /// True if the next record belongs to the same push.
    pub more: bool,
    /// Position of the header in the queue's log.
    pub position: u64,
    /// Number of records that were pushed before this one.
    pub number: u64,
}

impl FrameHead {
    /// Returns the encoded header of a body with the given checksum.
    ///
    /// # Panics
    /// If the body is longer than [`MAX_FRAME_BODY_BYTES`].
    #[must_use]
    #[inline]
    pub fn encode(&self, seed: u32, body_checksum: u32) -> [u8; FRAME_HEAD_BYTES as usize] {
        assert!(self.len < MORE, "body length {} exceeds {MAX_FRAME_BODY_BYTES}", self.len);
        let mut bytes = [0; FRAME_HEAD_BYTES as usize];
        let len_field = if self.more { self.len | MORE } else { self.len };
        put(&mut bytes, 0, &len_field.to_be_bytes());
        put(&mut bytes, CHECKSUM_AT, &body_checksum.to_be_bytes());
        put(&mut bytes, POSITION_AT, &self.position.to_be_bytes());
        put(&mut bytes, NUMBER_AT, &self.number.to_be_bytes());
        let sum = extend_checksum(seed, &bytes);
        put(&mut bytes, CHECKSUM_AT, &sum.to_be_bytes());
        bytes
    }

    /// Decodes the header at `position`. Returns `None` if `bytes` are too short or contain another
    /// position. The caller must verify the checksum with [`FrameHead::is_valid`].
    #[must_use]
    #[inline]
    pub fn decode(bytes: &[u8], position: u64) -> Option<Self> {
        let len_field = array(bytes, 0).map(u32::from_be_bytes)?;
        let stored = array(bytes, POSITION_AT).map(u64::from_be_bytes)?;
        let number = array(bytes, NUMBER_AT).map(u64::from_be_bytes)?;
        let head = Self { len: len_field & !MORE, more: len_field & MORE != 0, position, number };
        (stored == position).then_some(head)
    }

    /// Returns true if `bytes`, from which the header was decoded, match the queue's seed and the
    /// body's checksum.
    #[must_use]
    #[inline]
    pub fn is_valid(&self, seed: u32, bytes: &[u8], body_checksum: u32) -> bool {
        let expected = self.encode(seed, body_checksum);
        bytes.get(..expected.len()).is_some_and(|found| found == expected)
    }

    /// Returns the length of the frame, in bytes: header, body and padding.
    #[must_use]
    #[inline]
    pub fn frame_bytes(&self) -> u64 {
        frame_bytes(u64::from(self.len))
    }
}

/// A boundary between two records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordBoundary {
    /// Position of the end of the previous record.
    pub position: Position,
    /// Number of records before the boundary.
    pub number: u64,
}

impl RecordBoundary {
    /// Returns the boundary at the end of a record.
    #[inline]
    pub fn after(head: &FrameHead) -> Self {
        Self {
            position: Position::new(head.position + head.frame_bytes()),
            number: head.number + 1,
        }
    }
}

/// Returns the length of a frame with the given body length, in bytes.
#[must_use]
#[inline]
pub fn frame_bytes(body_bytes: u64) -> u64 {
    (FRAME_HEAD_BYTES + body_bytes).next_multiple_of(FRAME_ALIGN_BYTES)
}

/// Returns the start of the next frame: `position`, or the next segment if the header does not fit
/// into the rest of this one.
#[must_use]
#[inline]
pub fn frame_start(position: u64, segment_bytes: u64) -> u64 {
    debug_assert!(segment_bytes.is_multiple_of(FRAME_ALIGN_BYTES), "frames stay aligned");
    let left = segment_bytes - position % segment_bytes;
    if left < FRAME_HEAD_BYTES { position + left } else { position }
}

#[cfg(test)]
#[path = "frame_tests.rs"]
mod tests;
