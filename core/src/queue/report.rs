//! Statistics of a queue and its readers.

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;

use crate::queue::frame::RecordBoundary;
use crate::queue::meta::Meta;
use crate::queue::reader::ReaderPositions;

/// Statistics of a [`Queue`](crate::Queue).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueStat {
    /// Position of the start of the oldest record kept.
    pub start: Position,
    /// Position of the end of the newest record.
    pub end: Position,
    /// Position before which all records are durable.
    pub flushed: Position,
    /// Number of records pushed since the queue was created, without those lost in a power loss.
    /// It includes the numbers that were skipped after a crash without the last segment.
    pub pushed: u64,
    /// Number of records kept because a reader has not acknowledged them.
    pub records: u64,
    /// Number of bytes from `start` to `end`, including record headers.
    pub bytes: u64,
    /// Number of records dropped because the queue was full.
    pub dropped: u64,
    /// Length of each segment in bytes.
    pub segment_size: u64,
    /// Maximum number of segment files.
    pub capacity_segments: u64,
    /// Number of segment files.
    pub segments: u64,
    /// Number of segments that are mapped into memory.
    pub mapped_segments: u64,
    /// The readers, in the order of their creation.
    pub readers: Vec<ReaderStat>,
}

/// Statistics of a [`QueueReader`](crate::QueueReader).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReaderStat {
    /// Name of the reader.
    pub name: String,
    /// Position before which all records are acknowledged.
    pub acknowledged: Position,
    /// Position of the next record to be popped.
    pub reading: Position,
    /// Number of records that the reader has not acknowledged.
    pub records: u64,
    /// Number of records that the reader has not popped.
    pub unread_records: u64,
    /// Number of bytes that the reader has not popped, including record headers.
    pub unread_bytes: u64,
}

impl ReaderStat {
    /// Returns the statistics of a reader of a queue that ends at `end`.
    pub(super) fn new(positions: &ReaderPositions, meta: &Meta, end: RecordBoundary) -> Self {
        let start = meta.start;
        let acknowledged = positions.acknowledged.max(start);
        let next = positions.next.max(start);
        Self {
            name: positions.name().to_owned(),
            acknowledged: acknowledged.position,
            reading: next.position,
            records: meta.bridges.records(acknowledged..end),
            unread_records: meta.bridges.records(next..end),
            unread_bytes: meta.bridges.bytes(next..end),
        }
    }
}
