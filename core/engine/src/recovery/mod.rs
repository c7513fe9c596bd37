//! Opening a store.
//!
//! [`open()`] locks the root, identifies the directories and lists their segments ([`Survey`]). It
//! then scans the log from the last checkpoint, completes the queues, and decides whether the scan
//! stopped at a torn tail or at corruption. Records are changed only after that, so a failed open
//! changes none.

mod bad_queues;
mod bridge;
mod broker;
mod disputed;
mod first_use;
mod gaps;
mod kept;
mod keys;
mod log_end;
mod mirrors;
mod new_root;
mod offsets;
mod open;
mod prefixes;
mod renewal;
mod rewind;
mod scan;
mod skipped;
mod survey;
mod unwritten;

pub use mirrors::{can_heal, heal_in_place, remove_mirrors_of};
pub use open::{Opened, open, open_with_gaps, unique_ids};
pub use renewal::{can_finish_move, can_renew, finish_move, renew};
pub use rewind::{Rewind, can_take_segment_len, take_segment_len};
pub use scan::{Recovery, end_of_last_record, pass_bad_sector};
pub use survey::{Gaps, Refetch, Survey, condemn_log, find_root, scan_from};
