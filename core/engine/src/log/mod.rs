//! The commit log: one address space of bytes, stored in segment files.
//!
//! Three watermarks describe its state: `start` (first byte kept), `flushed` (everything below is
//! durable) and `appended` (everything below is written). An append claims the next position under
//! one short lock, copies the records once and publishes `appended`. Readers load a watermark and
//! never take the append lock. A log that is copied to other nodes also has `acknowledged`.

mod acknowledge;
mod acks;
mod append;
mod commit_log;
mod evacuate;
mod failover;
mod fill;
mod flush;
mod lost;
mod poison;
mod raw;
mod read;
mod recover;
mod relocate;
mod salvage;
mod save;
mod suspects;
mod tail;
#[cfg(test)]
mod tests;
mod walk;

pub use acks::{Term, read_acknowledged};
pub use commit_log::Log;
pub use fill::{can_fill, fill, save_bytes, save_file};
pub use poison::Poison;
pub use raw::not_the_end;
pub use read::{LogReader, Span};
pub use recover::{Damaged, Scan, StopReason};
pub use salvage::{as_precaution, rewrite, written_after};
pub use suspects::{Suspect, Suspects};
pub use tail::erase;

pub(crate) use fill::{MIN_FILLER_BYTES, filler};
pub(crate) use relocate::SegmentCopy;
pub(crate) use salvage::{Stuck, salvage, truncate_log, truncate_where_possible};
pub(crate) use tail::WritePath;
pub(crate) use walk::Chunk;
