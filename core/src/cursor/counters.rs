//! Counts what the cursors of an open store do, for its metrics.

use std::sync::atomic::AtomicU64;

use spanlog_engine::base::counters::count;

/// The counters of all cursors, named like the fields of the metrics.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct CursorCounters {
    pub delivered_messages: AtomicU64,
    pub delivered_bytes: AtomicU64,
    pub redelivered_messages: AtomicU64,
    pub dead_letters: AtomicU64,
    pub expired_messages: AtomicU64,
}

impl CursorCounters {
    /// Counts the messages that a cursor delivers, given the attempt of each.
    pub fn add_delivery(&self, attempts: impl ExactSizeIterator<Item = u32>, bytes: u64) {
        count(&self.delivered_messages, attempts.len() as u64);
        count(&self.delivered_bytes, bytes);
        count(&self.redelivered_messages, attempts.filter(|&attempt| attempt > 1).count() as u64);
    }
}
