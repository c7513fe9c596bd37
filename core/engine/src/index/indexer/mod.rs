//! The state of indexing: how far the log is indexed, and the records that are next.
//!
//! Appenders pass the metadata of their records through a list (`pending.rs`). The index step takes
//! it from there and adds it to the consume queues (`indexing.rs`). The keys then wait in a backlog
//! (`backlog.rs`) until there is time to add them to the key index. List and backlog are bounded:
//! what does not fit is read from the log.

mod backlog;
mod indexing;
mod pending;

pub(crate) use indexing::STEP_RECORDS;
pub(crate) use pending::RecordInfo;

use crate::base::offsets::Position;
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::watermark::Watermark;
use crate::disk::Limits;
use crate::index::indexer::indexing::Indexing;
use crate::index::indexer::pending::Pending;

/// How far the log is indexed, and what is needed to continue.
#[derive(Debug)]
pub struct Indexer {
    /// All records below this position are in their consume queues.
    pub(crate) indexed: Watermark,
    /// The position and the store time of the last indexed record. Updated together with `indexed`.
    last: Mutex<Option<(Position, i64)>>,
    /// Metadata of records that are not indexed yet.
    pub(crate) pending: Pending,
    /// Its mutex is the index lock. Taken before `last`: the index step publishes its progress
    /// while it holds this lock.
    state: Mutex<Indexing>,
}

impl Indexer {
    /// Continues at `indexed`. `last` is the last record below it.
    #[must_use]
    pub(crate) fn new(indexed: Position, last: Option<(Position, i64)>, limits: &Limits) -> Self {
        Self {
            indexed: Watermark::new(indexed),
            last: Mutex::new(last),
            pending: Pending::new(limits.pending_records, limits.pending_bytes),
            state: Mutex::default(),
        }
    }

    /// Takes the index lock.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Indexing> {
        self.state.lock()
    }

    /// Returns the position up to which the log is indexed, and the last record below it.
    pub fn progress(&self) -> (Position, Option<(Position, i64)>) {
        let last = self.last.lock();
        (self.indexed.load(), *last)
    }

    /// Makes `last` the last record, unless there is one after its restored segment, which ends at
    /// `end`. Returns true if that is a change.
    pub(crate) fn restore_last(&self, end: Position, last: (Position, i64)) -> bool {
        let mut current = self.last.lock();
        if let Some((position, _)) = *current
            && position >= end
        {
            return false;
        }
        current.replace(last) != Some(last)
    }

    /// Publishes that the log is indexed up to `position`, where `last` is the last record below
    /// it.
    ///
    /// Requires: no other thread indexes.
    pub(crate) fn publish(&self, position: Position, last: Option<(Position, i64)>) {
        debug_assert!(last.is_none_or(|(begin, _)| begin < position), "the last record is indexed");
        let mut current = self.last.lock();
        *current = last.or(*current);
        self.indexed.publish(position);
    }
}
