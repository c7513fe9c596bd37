//! Counts what an open store does, for its metrics. Successful appends count nothing: the queue
//! offsets and the end of the log already describe them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper limits of the buckets for the duration of flushes, in microseconds.
pub const FLUSH_LIMITS_US: [u64; 7] = [100, 1000, 10_000, 100_000, 1_000_000, 10_000_000, u64::MAX];

/// The counters of a store, named like the fields of its metrics. They have their own cache lines,
/// so that readers do not slow down appends.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Counters {
    /// Appends that failed for lack of space.
    pub refused_appends: AtomicU64,
    /// Appends that the quota of their topic has refused.
    pub quota_refusals: AtomicU64,
    /// Messages that reads and lookups returned.
    pub read_messages: AtomicU64,
    /// Total length of their records.
    pub read_bytes: AtomicU64,
    /// Total duration of all flushes, in microseconds.
    pub flush_time_us: AtomicU64,
    /// Number of flushes by duration: see [`FLUSH_LIMITS_US`].
    pub flush_buckets: [AtomicU64; FLUSH_LIMITS_US.len()],
}

/// Adds to a counter.
pub fn count(counter: &AtomicU64, amount: u64) {
    if amount > 0 {
        counter.fetch_add(amount, Ordering::Relaxed);
    }
}

impl Counters {
    /// Counts the result of a read or a lookup.
    pub fn add_read(&self, messages: usize, bytes: u64) {
        count(&self.read_messages, messages as u64);
        count(&self.read_bytes, bytes);
    }

    /// Counts a flush of the log.
    pub(crate) fn add_flush(&self, time: Duration) {
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        count(&self.flush_time_us, time_us);
        count(&self.flush_buckets[FLUSH_LIMITS_US.partition_point(|&limit| limit < time_us)], 1);
    }
}
