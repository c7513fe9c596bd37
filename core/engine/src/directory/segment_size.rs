//! How long the segments of a new store are, and how much of each one a store fills.

use crate::directory::registry::{NO_QUEUE_FILES, Registry};
use crate::options::Options;

/// The shortest segment length that is chosen for a disk.
const MIN_SEGMENT_BYTES: u64 = 8 << 20;

/// With this many segments on a disk, one fits between the default thresholds `force` and `refuse`.
const SEGMENTS_PER_DISK: u64 = 32;

/// The smallest capacity that is filled with whole segments, of which three stay free.
const MIN_WHOLE_SEGMENTS: u64 = 8;

/// More bytes than a record needs for its header, topic and properties.
const RECORD_OVERHEAD_BYTES: u64 = 128 << 10;

/// Returns the segment length that suits a disk of `disk_bytes`, and the capacity if there is one.
pub(super) fn segment_len_for(disk_bytes: u64, options: &Options) -> u64 {
    let share = 1 << (disk_bytes / SEGMENTS_PER_DISK).max(MIN_SEGMENT_BYTES).ilog2();
    let record = (options.max_body + RECORD_OVERHEAD_BYTES).next_power_of_two();
    let by_disks = record.max(share);
    if options.capacity == 0 {
        return by_disks;
    }
    // Twice the usual share if the longest record needs it. A small capacity limits the records.
    let share: u64 = 1 << (log_capacity(options) / SEGMENTS_PER_DISK).ilog2();
    record.clamp(share, 2 * share).min(by_disks)
}

/// Returns the part of the capacity that one copy of the log can have, or 0 if there is no limit.
fn log_capacity(options: &Options) -> u64 {
    options.capacity / options.redundancy.copies()
}

impl Registry {
    /// Returns how many bytes of a segment the log fills. If the capacity is too small for whole
    /// segments, they end where those of a new store would: at a power of two below half their
    /// length.
    pub(super) fn segment_limit(&self, options: &Options) -> u64 {
        let capacity = log_capacity(options);
        let is_queue = self.queue_file_len == NO_QUEUE_FILES;
        if capacity == 0 || capacity / MIN_WHOLE_SEGMENTS >= self.segment_len || is_queue {
            return self.segment_len;
        }
        segment_len_for(u64::MAX, options)
    }
}
