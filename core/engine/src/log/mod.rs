//! The commit log: one address space of bytes, stored in segment files.
//!
//! Three watermarks describe its progress: `start` (first byte kept), `flushed` (everything below
//! is durable) and `appended` (everything below is written). An append claims the next position
//! under one short lock, copies the records once and publishes `appended`. Readers load a watermark
//! and never take the append lock.
//!
//! | Files | Contents |
//! |---|---|
//! | `state.rs`, `admission.rs` | the [`LogState`] of the log; which writes it admits |
//! | `appender.rs`, `tail.rs`, `writer.rs` | writing at the end, with the append lock |
//! | `stall.rs`, `failed_write.rs` | a write that hangs or fails |
//! | `flush.rs` | flushing, with the flush lock |
//! | `save.rs`, `watermarks_file.rs` | the saved watermarks |
//! | `ceilings.rs`, `seal.rs` | bounds for an end that may go missing; ending it on its return |
//! | `read.rs`, `walk.rs` | reading |
//! | `recover.rs`, `salvage.rs`, `fill.rs`, `gaps.rs` | finding the end; damaged and lost ranges |
//! | `read_ahead.rs` | loading the next segments of a scan from other disks |
//! | `damage.rs`, `examine.rs`, `sectors.rs` | the list of damaged ranges, and finding them |
//! | `scrubbed.rs` | the progress of the scrub, which is saved with that list |
//! | `copy.rs` | copying a segment to another directory, for all of the following |
//! | `failover.rs`, `failed_files.rs`, `evacuate.rs` | moving a segment that is not finished |
//! | `unreplaced.rs` | continuing in a failed file after an incomplete failover |
//! | `prefix.rs` | a copy that lacks what a dead disk has, and its completion |
//! | `relocate.rs` | moving a finished one |
//! | `healed.rs` | taking what the healer has found |
//! | `mirrors/` | the second copy of each segment, with the option `redundancy` |
//! | `replica/` | what a log needs that is copied to or from other nodes |

mod admission;
mod appender;
mod ceilings;
mod commit_log;
mod copy;
mod copy_error;
mod damage;
mod evacuate;
mod examine;
mod failed_files;
mod failed_write;
mod failover;
mod fill;
mod flush;
mod gaps;
mod healed;
mod left_behind;
mod mirrors;
mod prefix;
mod read;
mod read_ahead;
mod recover;
mod relocate;
mod renew;
mod replica;
mod resize;
mod salvage;
mod save;
mod scrubbed;
mod seal;
mod sectors;
mod stall;
mod state;
mod tail;
#[cfg(test)]
mod tests;
mod unreplaced;
mod walk;
mod watermarks_file;
mod writer;

pub use admission::Purpose;
pub use commit_log::Log;
pub use damage::{DamageCause, DamageList, DamagedRange, decode_damage};
pub use evacuate::begin_use;
pub use examine::{confirm_damage, examine, is_damage_at};
pub use fill::{can_fill, fill, save_bytes, save_file};
pub use left_behind::LeftBehind;
pub use read::{LogReader, Span};
pub use recover::{Damaged, Scan, StopReason, may_lack_write};
pub use replica::{Acks, FailedFile, Peers, RawLog, Term};
pub use replica::{Ancestry, Descent, Lineage, Remembered, not_the_end, read_acknowledged};
pub use resize::resize;
pub use salvage::{as_precaution, rewrite, written_after};
pub use scrubbed::{Pace, Pass};
pub use state::{LogState, Status};
pub use tail::erase;
pub use watermarks_file::WatermarksFile;

pub(crate) use appender::{Appender, MAX_UNINDEXED_SEGMENTS, retry_growth};
pub(crate) use ceilings::{Ceiling, WrittenBy};
pub(crate) use commit_log::Recovered;
pub(crate) use copy::{SegmentCopy, write_and_compare};
pub(crate) use copy_error::{CopyError, CopyResult};
pub(crate) use damage::{MAX_PAUSE_MS, REST_FACTOR, Witness};
pub(crate) use evacuate::{end_incomplete_segment, leave_slow_disk};
pub(crate) use examine::{
    Effort, Passage, examine_with, first_store_ms, read_around, read_until_invalid,
};
pub(crate) use failed_files::{clear_failure, complete_prefix, use_old_file};
pub(crate) use failover::directories_beside_mirrors;
pub(crate) use fill::{MIN_FILLER_BYTES, erased, filler};
pub(crate) use healed::{overwrite, replace_prefix, replace_unfinished, switch_to};
pub(crate) use mirrors::{
    MirrorGuard, Mirrors, NewParity, OpenMirror, ParityFlush, Room, adopt_mirror, best_target,
    create_mirror, discard_mirrors, has_unmirrored_records, no_room_for_copy, open_mirrors,
    outdated_files, review_folders, set_outdated_aside, undo_rollback, update_mirrors,
};
pub(crate) use prefix::{OldFile, renew_placeholder, write_placeholder};
pub(crate) use recover::{end_of_written, lacks_only_head};
pub(crate) use relocate::{BadSectors, Relocation, finish_move, is_spoiled, old_files_of};
pub(crate) use renew::{KnownEnd, renew_segment};
pub(crate) use replica::is_following;
pub use replica::is_replicated;
pub(crate) use salvage::{Stuck, salvage, truncate_log, truncate_where_possible, unused_path};
pub(crate) use scrubbed::{EntryName, EntryState, sum_lengths};
pub(crate) use seal::{Sealed, seal, seal_copy};
pub(crate) use sectors::{SPOILED_HEAD, Sectors, list_bases};
pub(crate) use tail::WritePath;
pub(crate) use unreplaced::clear_unreplaced;
pub(crate) use walk::{Chunk, corrupt_at, walk_chunk_in, walk_records};
pub use walk::{skipped_sectors, walk_working_disks};
