//! Limits on gaps between queue offsets. A corrupt record may contain any offset, and the entries
//! that fill the gap before it take memory and disk space.

use crate::base::offsets::Position;
use crate::index::consume_queue::entry::INDEX_ENTRY_BYTES;

/// The largest accepted queue offset: the byte offset of its index entry still fits into a file
/// name.
pub(super) const MAX_OFFSET: u64 = Position::MAX_STORED.get() / INDEX_ENTRY_BYTES;

/// The widest gap between two messages of a queue that is filled.
pub(crate) const MAX_GAP: u64 = 1 << 20;

/// The widest gap that is filled if a checksum covers the record's header.
const MAX_CHECKED_GAP: u64 = 1 << 24;

/// The widest gap that is filled if saved offsets confirm it.
pub(crate) const MAX_EXPECTED_GAP: u64 = 1 << 27;

/// Minimum length of a message in bytes. A RocketMQ batch is one record with several messages of at
/// least this length.
const MIN_MESSAGE_BYTES: u64 = 22;

/// The number of messages that may still be missing from all queues together. Every missing message
/// was once in the log, so the length of the log limits their number. One million more are always
/// allowed.
#[derive(Clone, Copy, Debug)]
pub struct GapLimit {
    remaining: u64,
    /// End of the last record.
    end: Option<Position>,
}

impl Default for GapLimit {
    fn default() -> Self {
        Self { remaining: MAX_GAP, end: None }
    }
}

impl GapLimit {
    /// No limit, for records that this process appended.
    pub(crate) const UNLIMITED: Self = Self { remaining: u64::MAX, end: None };

    /// Adds the record at `start..end`. Raises the limit by the number of messages that fit between
    /// the end of the previous record and `end`.
    pub fn advance(&mut self, start: Position, end: Position) {
        debug_assert!(start <= end, "a record ends after its start");
        let skipped = end.since(self.end.unwrap_or(start));
        self.remaining = self.remaining.saturating_add(skipped / MIN_MESSAGE_BYTES);
        self.end = self.end.max(Some(end));
    }

    /// Returns true if a message with this offset may follow the messages below `end`. An `end` of
    /// 0 means that the queue is empty, and that it may start at any offset.
    #[must_use]
    pub fn allows(&self, end: u64, offset: u64, has_checksum: bool) -> bool {
        let gap = if end == 0 { 0 } else { offset.saturating_sub(end) };
        let max_gap = if has_checksum { MAX_CHECKED_GAP } else { MAX_GAP };
        offset <= MAX_OFFSET && gap <= max_gap.min(self.remaining)
    }

    /// Counts missing messages against the limit.
    pub fn consume(&mut self, count: u64) {
        self.remaining = self.remaining.saturating_sub(count);
    }
}
