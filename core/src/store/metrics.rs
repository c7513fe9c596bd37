//! The metrics of a store.

use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use spanlog_engine::error::Result;

use crate::cursor::CursorReport;
use crate::store::{DirectoryReport, LocalStore, Watermarks};

/// The metrics of a store. Counters start at 0 when the store is opened, except for those of
/// appended messages and bytes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Metrics {
    /// True if the metrics come from the writing process. A store opened read-only counts only its
    /// own reads.
    pub is_writer: bool,
    /// True if appends are refused because the disks are full.
    pub is_full: bool,
    /// True if the store is poisoned. It must then be reopened.
    pub is_poisoned: bool,
    /// Number of messages that were ever appended to queues.
    pub appended_messages: u64,
    /// Number of bytes that were ever appended to the log, including the padding of segments.
    pub appended_bytes: u64,
    /// Number of appends that failed for lack of space. A batch counts once.
    pub refused_appends: u64,
    /// Number of messages that reads and lookups returned.
    pub read_messages: u64,
    /// Total length of the records that reads and lookups returned, in bytes.
    pub read_bytes: u64,
    /// Number of messages that cursors delivered, including redeliveries.
    pub delivered_messages: u64,
    /// Total length of the records that cursors delivered, in bytes.
    pub delivered_bytes: u64,
    /// Number of deliveries of messages that the same cursor had delivered before.
    pub redelivered_messages: u64,
    /// Number of messages that cursors moved to dead-letter topics.
    pub dead_letters: u64,
    /// Number of flushes of the log.
    pub flushes: u64,
    /// Total duration of the flushes, in microseconds.
    pub flush_time_us: u64,
    /// Number of flushes by duration: up to 0.1 ms, 1 ms, 10 ms, 100 ms, 1 s, 10 s, and longer.
    /// Each flush counts once.
    pub flush_buckets: Vec<u64>,
    /// The watermarks.
    pub watermarks: Watermarks,
    /// The cursors with their lag.
    pub cursors: Vec<CursorReport>,
    /// The directories with their disk usage.
    pub directories: Vec<DirectoryReport>,
}

impl LocalStore {
    pub(crate) fn metrics(&self) -> Result<Metrics> {
        self.engine.check_open()?;
        let directories = self.disks()?;
        let cursors = self.cursors()?;
        let engine = &self.engine;
        let counters = &engine.log.counters;
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let flush_buckets: Vec<_> = counters.flush_buckets.iter().map(get).collect();
        let ends = engine.queues.all().into_iter().map(|queue| queue.next());
        Ok(Metrics {
            is_writer: !engine.options.read_only,
            is_full: engine.directories.check_accepting().is_err()
                || engine.directories.space.needed().is_some(),
            is_poisoned: engine.log.poison().cause().is_some(),
            appended_messages: ends.fold(0, u64::saturating_add),
            appended_bytes: engine.log.appended().get(),
            refused_appends: get(&counters.refused_appends),
            read_messages: get(&counters.read_messages),
            read_bytes: get(&counters.read_bytes),
            delivered_messages: get(&self.cursors.counters.delivered_messages),
            delivered_bytes: get(&self.cursors.counters.delivered_bytes),
            redelivered_messages: get(&self.cursors.counters.redelivered_messages),
            dead_letters: get(&self.cursors.counters.dead_letters),
            flushes: flush_buckets.iter().sum(),
            flush_time_us: get(&counters.flush_time_us),
            flush_buckets,
            watermarks: self.watermarks()?,
            cursors,
            directories,
        })
    }
}
