//! Layer 5: background work as bounded steps. Background threads, callers that wait for a result,
//! and the simulator all run the same steps.

mod checkpoint;
mod deletions;
mod flush;
mod index;
mod notify;
mod prepare;
mod space;
mod threads;

pub use checkpoint::checkpoint_step;
pub use deletions::decode_deletions;
pub use flush::{flush_step, keep_pace};
pub use prepare::{STEP_BYTES as PREPARE_STEP_BYTES, prepare_step};
pub use threads::{Workers, sleep, spawn};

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
