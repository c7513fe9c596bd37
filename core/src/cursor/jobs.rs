//! The states of a cursor's jobs, and the reports on them.

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::choices;
use spanlog_engine::record::MessageView;

/// Marks the dead letter of a message with a wrong checksum, because the letter has a valid one.
pub(crate) const CORRUPT: &str = "DLQ_CORRUPT";

/// Number of bytes of a body that a listing shows.
const TEXT_BYTES: usize = 1024;

/// The state of a job that a cursor has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// Waits for a worker. It is new, or it came back.
    Ready,
    /// A worker has it, and its lease has not expired.
    Running,
    /// Waits for a retry, or for the delay with which it was appended.
    Delayed,
    /// A dead letter that was neither sent back nor purged.
    Dead,
}

choices!(JobState, "state": Ready = "ready", Running = "running", Delayed = "delayed",
    Dead = "dead");

/// The number of a cursor's jobs in each state.
///
/// A job that changes its state meanwhile may be counted twice, but is not omitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobCounts {
    /// Jobs that wait for a worker, including those that came back. Messages that the next poll
    /// skips, for example because of a filter, count until then.
    pub ready: u64,
    /// Jobs that a worker has, and whose leases have not expired.
    pub running: u64,
    /// Jobs that wait for a retry, or for the delay with which they were appended.
    pub delayed: u64,
    /// Dead letters that were neither sent back nor purged.
    pub dead: u64,
}

impl JobCounts {
    /// Returns the number of jobs in a state.
    #[must_use]
    pub fn of(self, state: JobState) -> u64 {
        match state {
            JobState::Ready => self.ready,
            JobState::Running => self.running,
            JobState::Delayed => self.delayed,
            JobState::Dead => self.dead,
        }
    }
}

/// A job in a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobReport {
    /// Its state.
    pub state: JobState,
    /// Number of its queue.
    pub queue: u32,
    /// Its offset in that queue, unless it is dead or was not appended to the queue yet.
    pub queue_offset: Option<QueueOffset>,
    /// Position of its record in the log, at which the whole message can be read.
    pub position: Position,
    /// Its unique id, if it has one.
    pub id: Option<String>,
    /// Its keys.
    pub keys: Vec<String>,
    /// Number of attempts that it has used.
    pub attempts: u32,
    /// When its record was stored, in milliseconds since 1970. For a dead letter, this is when it
    /// failed.
    pub store_ms: i64,
    /// When the lease of a running job or the delay of a delayed one ends, in milliseconds since
    /// 1970.
    pub due_ms: Option<i64>,
    /// Why a dead job failed, if that is known.
    pub reason: Option<String>,
    /// The first 1024 bytes of its body, as text. Bytes that are not UTF-8 are replaced.
    pub text: String,
}

impl JobReport {
    /// Returns what the record of a job contains. A corrupt one shows no id, keys or text.
    pub(crate) fn of(state: JobState, queue: u32, view: &MessageView<'_>) -> Self {
        let is_intact = view.verify().is_ok() && view.property(CORRUPT).is_none();
        let intact = Some(view).filter(|_| is_intact);
        let body = intact.and_then(|view| view.body().ok()).unwrap_or_default();
        Self {
            state,
            queue,
            queue_offset: None,
            position: view.position(),
            id: intact.and_then(MessageView::unique_id).map(str::to_owned),
            keys: intact.into_iter().flat_map(MessageView::keys).map(str::to_owned).collect(),
            attempts: 0,
            store_ms: view.store_ms(),
            due_ms: None,
            reason: None,
            text: String::from_utf8_lossy(&body[..body.len().min(TEXT_BYTES)]).into_owned(),
        }
    }
}
