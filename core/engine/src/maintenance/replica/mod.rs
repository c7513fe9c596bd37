//! What an engine does as a node of a group. For a store on its own, none of it has an effect.
//!
//! It rests on two hooks of the log, which appends and readers have to see, and which are therefore
//! in `log/replica/`: the watermark `acknowledged`, and the access to raw bytes.

mod acks;
mod deletions;
pub(super) mod grants;
mod repair;
mod truncate;

pub use acks::{require_acks, set_full_followers, set_replicated};
pub use grants::{Grant, Grants};
pub use repair::repair_entries;
pub use truncate::truncate;
