//! Reports on cursors: their progress and lag in each queue.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::index::consume_queue::Bounds;

use crate::cursor::jobs::JobCounts;

/// Lag of a cursor: the messages that it has not acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lag {
    /// Number of messages.
    pub messages: u64,
    /// Total length of their records, in bytes. If a queue has more than 4096 messages that were
    /// delivered and not acknowledged, their length is estimated.
    pub bytes: u64,
    /// Time since the oldest message was stored, in milliseconds, or `None` if there is none.
    pub age_ms: Option<u64>,
}

/// Progress of a cursor in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CursorQueue {
    /// Number of the queue.
    pub queue: u32,
    /// All messages before this offset are acknowledged.
    pub acknowledged: QueueOffset,
    /// The first offset that has not been delivered.
    pub next: QueueOffset,
    /// First offset kept and end of the queue.
    pub bounds: Bounds,
    /// Lag in this queue.
    pub lag: Lag,
}

/// The progress of a cursor, for [`Store::set_cursors`](crate::Store::set_cursors).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "the caller has to give every field")]
pub struct CursorOffsets {
    /// Topic of the cursor.
    pub topic: String,
    /// Name of the cursor.
    pub name: String,
    /// Offset of the next message to deliver, by queue number.
    pub offsets: BTreeMap<u32, QueueOffset>,
}

/// State of a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CursorReport {
    /// Topic of the cursor.
    pub topic: String,
    /// Name of the cursor.
    pub name: String,
    /// True if the cursor is open in this process, or in one that shares the store.
    pub is_open: bool,
    /// If set, it holds unacknowledged messages only until the last record of their segment is
    /// older than this, in milliseconds.
    pub hold_age_ms: Option<u64>,
    /// If set, it holds unacknowledged messages only until their segment is followed by this
    /// many bytes of the log. With 0, it holds none.
    pub hold_bytes: Option<u64>,
    /// Time after which a message that was not acknowledged is delivered again, in milliseconds.
    pub visibility_ms: u64,
    /// Maximum number of messages per queue that may be in process.
    pub max_pending: usize,
    /// Maximum number of times that a message is delivered, if there is a limit.
    pub max_attempts: Option<u32>,
    /// True if queues with higher numbers are served first.
    pub by_priority: bool,
    /// True if each queue is processed in order.
    pub ordered: bool,
    /// Total lag over all queues.
    pub lag: Lag,
    /// Number of its jobs in each state.
    pub counts: JobCounts,
    /// Position of the first message that it has not acknowledged, if there is one.
    pub position: Option<Position>,
    /// Progress in each queue, ordered by queue number.
    pub queues: Vec<CursorQueue>,
}

impl Lag {
    pub(super) fn add(self, other: Self) -> Self {
        let age_ms = match (self.age_ms, other.age_ms) {
            (Some(ours), Some(theirs)) => Some(ours.max(theirs)),
            (age_ms, None) | (None, age_ms) => age_ms,
        };
        Self { messages: self.messages + other.messages, bytes: self.bytes + other.bytes, age_ms }
    }
}
