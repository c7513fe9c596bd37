//! The life cycle of a lost disk, in a store that keeps running.
//!
//! The segments of an offline directory are **offline**: they may return. Removing the directory
//! **abandons** them. Their ranges of the log are then **lost**, until retention passes them or
//! they are [healed](super::heal). Neither positions nor queue offsets are assigned again.
//!
//! The registry says which ranges were abandoned, and the consume queues which messages were in
//! them. [`losses`](crate::engine::losses) saves the latter, because a rebuild of the queues
//! forgets it.

mod abandon;
mod report;

pub use abandon::{abandon_missing, announce_losses, remove_directory, why_still_needed};
pub use report::{offline_positions, report_losses};

pub(crate) use abandon::fill_lost_offsets;
