//! Background work as bounded [steps](Step). Background threads, callers that wait for a result,
//! and the simulator all run the same steps.
//!
//! | Step | Work |
//! |---|---|
//! | [`flush_step`] | advances `flushed` |
//! | [`index_step`] | advances `indexed`, notifies waiters, adds keys |
//! | [`checkpoint_step`] | saves the watermarks and the offsets of the queues |
//! | [`prepare_step`] | creates pages and the next segment ahead of the appender |
//! | [`probe_step`] | measures the disks, and wakes callers that wait for space |
//! | [`clean_step`](crate::maintenance::cleaner::clean_step) | advances `start` |
//! | [`move_step`](crate::maintenance::mover::move_step) | moves segments between directories |
//! | [`scrub_step`](crate::maintenance::scrub::scrub_step) | finds damage, repairs indexes |
//!
//! [`Workers`] gives each step a thread of its own while it has work.

mod checkpoint;
mod entries;
mod flush;
mod index;
mod notify;
mod prepare;
mod space;
mod threads;

pub use checkpoint::{Checkpointer, checkpoint_step, fill_reserved_offsets};
pub(crate) use checkpoint::{is_log_whole, read_catalogue, save_catalogue};
pub(crate) use checkpoint::{persist_below, spread_ends, sync_last_name, write_metadata};
pub use flush::{flush_step, keep_pace};
pub use index::index_step;
pub(crate) use notify::{rearm_waiter, set_event};
pub use prepare::{STEP_BYTES as PREPARE_STEP_BYTES, prepare_step};
pub use space::{FileSpace, charged_bytes, file_space, index_bytes, probe_step};
pub(crate) use space::{are_too_many_queues, limit_new_queues};
pub use threads::{ROUND_INTERVAL, Workers, spawn};

pub use crate::disk::sleep;

use crate::error::Result;

/// The background work of one task. Given the current time in milliseconds since 1970, it does a
/// limited amount of work and returns when to run it again. It may also run again after an error:
/// completed work is kept and the rest is still to do.
pub type Step = Box<dyn FnMut(i64) -> Result<Next> + Send>;

/// When a step should run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Immediately: there is more to do.
    Again,
    /// After a short delay in which more work may gather: there was something to do.
    Soon,
    /// At this time, in milliseconds since 1970, or when notified.
    At(i64),
    /// When notified.
    Idle,
}
