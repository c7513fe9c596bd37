//! What an open store remembers about its checkpoints.

use std::sync::atomic::AtomicU64;

use crate::base::sync::Mutex;
use crate::checkpoint::floors::Floors;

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
    /// The consume queues were rebuilt while a part of the log was offline. The next open that
    /// finds the log complete rebuilds them again.
    pub(crate) built_with_gaps: bool,
}

impl Checkpoints {
    /// Creates the state of an open store. `floors` is `None` if it is read-only.
    #[must_use]
    pub(crate) fn new(floors: Option<Floors>, built_with_gaps: bool) -> Self {
        Self { floors: Mutex::new(floors), offset_table: AtomicU64::new(0), built_with_gaps }
    }
}
