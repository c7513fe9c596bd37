//! The background work of a store.

use spanlog_engine::choices;

/// Background work of a store. A store opened with `background: false` leaves it to the caller: see
/// [`Store::run`](crate::Store::run).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Flushes appended records if the flush interval has elapsed or enough bytes are waiting.
    Flush,
    /// Adds appended records to their consume queues and to the key index.
    Index,
    /// Saves the watermarks and the queues' offsets, so that the next open has less to recover.
    /// The offsets wait until the log has grown by `checkpoint_bytes`.
    Checkpoint,
    /// Measures disk usage and compares it with the thresholds.
    Probe,
    /// Deletes segments that retention no longer keeps, one per run, and moves parked messages out
    /// of them. An append that finds no space does this itself. Also frees the room of expired
    /// entries of the state.
    Clean,
    /// Preallocates the next segment and prefaults the pages ahead of the writer.
    Prepare,
    /// Appends delayed messages that are due to their topics.
    Deliver,
    /// Moves segments to other directories, a part of one per run. In a new root, also indexes one
    /// of the older segments.
    Move,
    /// Reads a piece of the log from each disk for which one is due, to find damage. Also repairs
    /// the indexes.
    Scrub,
}

choices!(Task, "task": Flush = "flush", Index = "index", Checkpoint = "checkpoint",
    Probe = "probe", Clean = "clean", Prepare = "prepare", Deliver = "deliver", Move = "move",
    Scrub = "scrub");
