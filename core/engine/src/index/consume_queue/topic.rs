//! What the queues of a topic have together, so that waiters and cursors need not visit each one.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::base::sync::Mutex;
use crate::base::waiting::Interest;

/// Shared by the queues of a topic.
#[derive(Debug)]
pub(crate) struct TopicTotals {
    queues: AtomicUsize,
    /// See [`Limits::unlisted_queues`](crate::disk::Limits::unlisted_queues).
    max_unlisted: usize,
    messages: AtomicU64,
    /// Whether a caller waits for any of the queues.
    pub(super) interest: Interest,
    /// How often a queue has grown, and the ids of the latest ones: as many as there are queues.
    grown: Mutex<(u64, VecDeque<u32>)>,
}

impl TopicTotals {
    /// Creates the totals of one queue.
    pub(super) fn new(messages: u64, max_unlisted: usize) -> Self {
        Self {
            queues: 1.into(),
            max_unlisted,
            messages: messages.into(),
            interest: Interest::default(),
            grown: Mutex::default(),
        }
    }

    pub(super) fn add_queue(&self, messages: u64) {
        self.queues.fetch_add(1, Ordering::AcqRel);
        self.messages.fetch_add(messages, Ordering::AcqRel);
    }

    /// Counts messages that have become visible in the queue `id`.
    pub(super) fn add_messages(&self, id: u32, messages: u64) {
        // First, so that a cursor that has seen the new total finds the queue.
        if self.lists_grown() {
            let (count, ids) = &mut *self.grown.lock();
            if ids.len() >= self.queues() {
                ids.pop_front();
            }
            ids.push_back(id);
            *count += 1;
        }
        self.messages.fetch_add(messages, Ordering::AcqRel);
    }

    /// Returns the number of queues.
    pub(crate) fn queues(&self) -> usize {
        self.queues.load(Ordering::Acquire)
    }

    /// Returns the number of messages that the queues ever had.
    pub(crate) fn messages(&self) -> u64 {
        self.messages.load(Ordering::Acquire)
    }

    /// Returns true if the topic has enough queues for [`TopicTotals::grown_since`].
    pub(crate) fn lists_grown(&self) -> bool {
        self.queues() > self.max_unlisted
    }

    /// Returns the ids of the queues that have grown since the call that set `seen`, and updates
    /// it. Returns `None` if any queue may have.
    pub(crate) fn grown_since(&self, seen: &mut Option<u64>) -> Option<Vec<u32>> {
        let (count, ids) = &*self.grown.lock();
        let new = usize::try_from(count - seen.replace(*count)?).ok()?;
        Some(ids.range(ids.len().checked_sub(new)?..).copied().collect())
    }
}
