//! The healer: puts back what is damaged, offline or lost, from whichever source has valid bytes
//! (`docs/design/damage.md`).
//!
//! | File | Contents |
//! |---|---|
//! | `healer.rs` | what needs healing, and in which order |
//! | `segment.rs` | heals one segment, in place or in a new file |
//! | `merge.rs` | takes each record from the first file or source that has it |
//! | `evidence.rs`, `entries.rs` | compare a record with its neighbors, and with the indexes |
//! | `draft.rs` | the new file |
//! | `erase.rs` | gives a segment of a backup a new file without the records of forgotten topics |
//! | `source.rs`, `files.rs` | reading a source; the files of a backup |

mod draft;
mod entries;
mod erase;
mod evidence;
mod files;
mod healer;
mod merge;
mod segment;
mod source;

pub use files::{read_deleted, restore_backup};
pub use healer::{heal, heal_from_old_files, heal_ranges, needs};
pub use source::Source;

pub(crate) use erase::erase;
