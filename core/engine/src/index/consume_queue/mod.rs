//! The consume queues, which map the offsets of each topic's queues to records of the log. They are
//! derived from the log and can be rebuilt.
//!
//! [`Queues`] has all queues of a store. A [`ConsumeQueue`] is an array of [`IndexEntry`]: the
//! older entries are in [`EntryFiles`], the newest ones in memory. Live indexing and recovery apply
//! records with the same function. `docs/design/indexes.md` explains what keeps many queues cheap.

mod entry;
mod expired;
mod files;
mod gap_limit;
mod last_entries;
mod queue;
mod queues;
mod sizes;
mod spelling;
mod table;
mod tags;
#[cfg(test)]
mod tests;
mod times;
mod topic;

pub(crate) use entry::encode_with_fillers;
pub use entry::{INDEX_ENTRY_BYTES, IndexEntry};
pub(crate) use expired::is_hidden;
pub use expired::{expire_below, first_undeleted, has_expired, outdated_expirations, set_expired};
pub use files::EntryFiles;
pub(crate) use files::{EntryFile, Opener, QueueStorage};
pub use gap_limit::GapLimit;
pub(crate) use gap_limit::{MAX_EXPECTED_GAP, MAX_GAP};
pub use last_entries::{KnownOffsets, LastEntries};
pub use queue::backfill::backfilled_from;
pub(crate) use queue::backfill::{Backfill, backfill_end};
pub use queue::missing::{adopt_origin, end_of_messages_before, may_have_record_in};
pub(crate) use queue::order::is_misplaced;
pub use queue::placeholders::{end_of_placeholders, end_of_unused};
pub(crate) use queue::rebuild::Records;
pub use queue::release::last_deleted_position;
pub use queue::{Bounds, ConsumeQueue, check_backfilled, origin};
pub(crate) use queue::{
    awaits_backfill, backfill, forget, is_forgotten, is_removed, placeholders, release, restore,
    shorten, shortfall,
};
pub use queues::{Queues, needs_rebuild};
pub(crate) use queues::{
    Unopened, add_corrupt, discard_files, file_bytes_before, find_min_until, find_origins,
    is_valid_queue, restore_origins,
};
pub use sizes::{Sizes, estimate_bytes, sum_bytes};
pub use table::QueueRef;
pub use tags::TagFilter;
pub(crate) use times::TimeRun;
pub use times::Times;
