//! Background work that the caller runs.

use spanlog_core::Store;
use spanlog_core::embedding::{Next, Task};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::required_choice;
use crate::output::Out;
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// A step of background work, for spanlog_store_run().
#[derive(Clone, Copy)]
#[repr(i32)]
pub enum spanlog_task {
    /// Flushes appended records if the flush interval has elapsed or enough bytes are waiting.
    Flush = 1,
    /// Adds appended records to their consume queues and to the key index.
    Index = 2,
    /// Saves the watermarks and the queues' offsets, so that the next open has less to recover.
    Checkpoint = 3,
    /// Measures disk usage and compares it with the thresholds.
    Probe = 4,
    /// Deletes segments that retention no longer keeps, one per run.
    Clean = 5,
    /// Preallocates the next segment and prefaults the pages ahead of the writer.
    Prepare = 6,
    /// Appends delayed messages that are due to their topics.
    Deliver = 7,
    /// Moves segments to other directories, a part of one per run.
    Move = 8,
    /// Reads a piece of the log to find damage, if one is due, and repairs the indexes.
    Scrub = 9,
}

const TASKS: [(i32, Task); 9] = [
    (spanlog_task::Flush as i32, Task::Flush),
    (spanlog_task::Index as i32, Task::Index),
    (spanlog_task::Checkpoint as i32, Task::Checkpoint),
    (spanlog_task::Probe as i32, Task::Probe),
    (spanlog_task::Clean as i32, Task::Clean),
    (spanlog_task::Prepare as i32, Task::Prepare),
    (spanlog_task::Deliver as i32, Task::Deliver),
    (spanlog_task::Move as i32, Task::Move),
    (spanlog_task::Scrub as i32, Task::Scrub),
];

/// Converts the time of the next run for C.
pub fn next_ms(next: Next) -> i64 {
    match next {
        Next::Again | Next::Soon => 0,
        Next::At(time_ms) => time_ms,
        Next::Idle => i64::MAX,
    }
}

/// Runs one step of background work. For stores opened with `background` off.
///
/// Writes to `next_ms`, which can be NULL, when to run the step again: 0 for immediately, a time in
/// milliseconds since 1970, or INT64_MAX if there is nothing to do until the store is used again.
///
/// Errors: SPANLOG_STATUS_INVALID if the store has background threads or was opened read-only.
/// Otherwise the error of the step, which can be run again.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_run(
    store: *mut spanlog_store,
    task: i32,
    next_ms: Out<'_, i64>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::store(store)?;
        let task = required_choice(task, "task", &TASKS)?;
        next_ms.write(self::next_ms(open.change(|store: &Store| store.run(task))?));
        Ok(())
    })
}
