//! The journal: all that a store knows besides its messages, as one sorted map. Cursors, the host's
//! table, deleted topics and the ids of deleted messages are its entries (`docs/design/jobs.md`).
//!
//! **Every crash image, backup and follower is one moment of the log and the map.** Two rules
//! ensure this:
//!
//! - The map is never ahead of the log. A change is written to the journal's file with the log's
//!   position, and recovery ignores it if the log ends earlier.
//! - The log is never ahead of the map. Before the next append, the change is copied into a system
//!   topic, from which recovery, backups and followers apply it.
//!
//! So a change needs no room in the log, and the file has the map, which lets retention delete
//! the copies. `format` has the bytes, `content` the map in memory, `file` and `records` the two
//! places in which it is saved. `state` keeps these in agreement, and `Journal` locks it.
//! `exclusive` releases that lock while the whole map is written.
//! `sizing` decides how long the file is. `image` writes it and `source` reads it in parts.
//! `notices` tell followers which deleted topics to forget, and a `transfer` gives them the map. A
//! `seal` tells corruption from a torn end, and `remains` are the frames after it.
//!
//! # Lock order
//!
//! `Journal::flushing`, `Journal::changing`, `Journal::state`, then the locks of the engine. An
//! append may take the last two, so they come after the locks of all other features.
//! `Journal::policy`, `Journal::expiring` or `Snapshots::last` comes before all of these.

mod content;
mod deletions;
mod exclusive;
mod file;
mod format;
mod image;
mod map;
mod notices;
mod opening;
mod policy;
mod readable;
mod reading;
mod records;
mod remains;
mod seal;
mod short;
mod sizing;
mod snapshots;
mod source;
mod state;
mod successor;
#[cfg(test)]
mod tests;
mod topics;
#[cfg(feature = "replication")]
mod transfer;
mod values;

pub(crate) use content::Content;
pub(crate) use deletions::{
    DEAD_LETTERS, DELETED, Deletions, decode_deletion, forgotten_ms, slave_end,
};
pub(crate) use file::repair_file;
pub use file::write_file;
pub(crate) use format::{CURSORS, Change, TABLE};
pub(crate) use map::{IDS, Journal};
#[cfg(feature = "replication")]
pub(crate) use notices::decode_notice;
pub(crate) use policy::POLICY;
pub(crate) use reading::{
    find_damage, is_intact, read_bytes, read_file, read_remaining_bytes, salvage,
};
pub(crate) use records::lacks_changes;
pub(crate) use sizing::Claim;
pub(crate) use snapshots::Snapshots;
pub(crate) use state::{journal_path, needed_capacity};
pub(crate) use topics::{EXPIRED, LIMITS, Limits, decode_expiration};
#[cfg(feature = "replication")]
pub(crate) use transfer::{MapVersion, Part, Receiver, Sender};
pub(crate) use values::Values;
