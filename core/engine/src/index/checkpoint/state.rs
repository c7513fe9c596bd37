//! What an open store remembers about its checkpoints.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::base::sync::Mutex;
use crate::index::checkpoint::floors::Floors;

/// The files that save how far the store is durable.
#[derive(Debug)]
pub struct Checkpoints {
    /// The file of offset floors: next queue offsets in space that was reserved ahead, for when a
    /// full disk has no room for the offset table. `None` in a read-only store.
    ///
    /// Its mutex is the checkpoint lock, held while a checkpoint is written. Taken before every
    /// other lock: a checkpoint indexes and flushes, so it takes the index lock, the flush lock and
    /// the append lock while it holds this one.
    pub(crate) floors: Mutex<Option<Floors>>,
    /// The position of the offset table that this process wrote last; 0 before the first one.
    pub(crate) offset_table: AtomicU64,
    /// The index entries of the records below this position were written, unless that failed.
    pub(crate) written: AtomicU64,
    /// The start of the log after the last deletion that has begun.
    pub(crate) next_start: AtomicU64,
    /// The consume queues were rebuilt while a part of the log was offline. The next open that
    /// finds the log complete rebuilds them again.
    built_with_gaps: AtomicBool,
}

impl Checkpoints {
    /// Creates the state of an open store. `floors` is `None` if it is read-only.
    #[must_use]
    pub(crate) fn new(floors: Option<Floors>, built_with_gaps: bool) -> Self {
        let built_with_gaps = AtomicBool::new(built_with_gaps);
        Self {
            floors: Mutex::new(floors),
            offset_table: AtomicU64::new(0),
            written: AtomicU64::new(0),
            next_start: AtomicU64::new(0),
            built_with_gaps,
        }
    }

    /// Returns true if the consume queues lack the messages of a part of the log that may return.
    #[must_use]
    pub(crate) fn built_with_gaps(&self) -> bool {
        self.built_with_gaps.load(Ordering::Acquire)
    }

    /// Notes that this part was abandoned, so that a rebuild would not complete the queues.
    pub(crate) fn accept_gaps(&self) {
        self.built_with_gaps.store(false, Ordering::Release);
    }
}
