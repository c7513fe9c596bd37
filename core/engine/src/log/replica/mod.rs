//! The hooks of a log that is copied to or from other nodes. A log on its own uses none of them.

mod acknowledged_file;
mod acks;
mod raw;
mod rounds;
mod suspects;

pub use acknowledged_file::read_acknowledged;
pub use acks::{Acks, Term};
pub use raw::{RawLog, not_the_end};
pub use suspects::{Suspect, Suspects};

use crate::log::{Log, LogState};

/// Returns true if other nodes have the same log, or have had it.
pub(crate) fn is_replicated(log: &Log) -> bool {
    log.acks.are_required() || log.status.is(LogState::Following)
}
