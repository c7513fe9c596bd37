//! The files of a store or record queue. `FORMAT.md` describes their contents.
//!
//! [`StoreFile::ALL`] lists them, and `bad_file.rs` decides what happens if one cannot be used.

mod bad_file;
pub mod ceilings;
pub mod envelope;
pub mod segment;
mod table;

use std::path::{Path, PathBuf};

pub use bad_file::{discard, is_unreadable, rebuilding_bad_files, with_remedy};
pub use table::{FileKind, IfBad, StoreFile};

pub(crate) use bad_file::{ignoring_bad_files, should_rebuild};

pub use crate::disk::LOCK;
use crate::disk::PRIVATE_DIR;

/// The file that is locked by the process that assigns the store its role, under `.spanlog/`.
pub(crate) const AGENT_LOCK: &str = "agent-lock";
/// Locked while a backup changes [`LAST_BACKUP`].
pub const BACKUP_LOCK: &str = "backup-lock";

/// What that process knows of the group, under `.spanlog/`.
pub const AGENT: &str = "agent";

/// RocketMQ's checkpoint, in the root.
pub const CHECKPOINT: &str = "checkpoint";

/// The registry, under `.spanlog/`.
pub(crate) const REGISTRY: &str = "store";

/// The saved options, under `.spanlog/`.
pub(crate) const POLICY: &str = "policy";

/// The meta page of a record queue, under `.spanlog/`.
pub const QUEUE_META: &str = "queue";

/// The files that reserve space, under `.spanlog/`. The last one does so for a segment, and the
/// others for metadata. Each one also keeps an inode: opening a store takes one, and closing it up
/// to two more.
pub(crate) const RESERVE: [&str; 5] =
    ["reserve-1", "reserve-2", "reserve-3", "reserve-4", SEGMENT_RESERVE];
/// The file with the blocks for new segments. It may also be below a segment directory.
pub(crate) const SEGMENT_RESERVE: &str = "reserve-segment";

/// Exists in the root while a store is open, as in RocketMQ. If it exists at open, the store was
/// not closed cleanly.
pub(crate) const ABORT: &str = "abort";

/// The directory of the consume queues, under the root. Those of topics with batch queues are in a
/// directory of the same name under `.spanlog/`.
pub(crate) const QUEUES: &str = "consumequeue";

/// The directory of RocketMQ's batch queues, under the root. spanlog never writes to it.
pub(crate) const BATCH_QUEUES: &str = "batchconsumequeue";

/// The directory of the key index, under the root.
pub(crate) const KEYS: &str = "index";

/// Returns the folder for the files of the key index that have moved to a segment directory.
#[must_use]
pub(crate) fn moved_keys_dir(directory: &Path) -> PathBuf {
    private_dir(directory).join(KEYS)
}

/// The saved watermarks, under `.spanlog/`.
pub(crate) const WATERMARKS: &str = "marks";
pub(crate) const MIRRORS: &str = "mirrors";

/// Space that a directory or the last part of a file takes.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// The offset table, under `.spanlog/`.
pub(crate) const OFFSET_TABLE: &str = "queues";

/// The queue offsets that are saved when a full disk has no room for the offset table, under
/// `.spanlog/`.
pub(crate) const FLOORS: &str = "floors";

/// The latest of these offsets again, under `.spanlog/`.
pub(crate) const FLOORS_COPY: &str = "floors-copy";

/// Upper bounds for the end of the log and of its queues, under `.spanlog/`.
pub(crate) const CEILINGS: &str = "ceilings";
/// The queue offsets at which the log has continued after missing records, under `.spanlog/`.
pub(crate) const BRIDGES: &str = "bridges";
/// The store from which this one was copied, under `.spanlog/`.
pub(crate) const SOURCE: &str = "source";

/// The backups of the store, and the time of the last one, under `.spanlog/`.
pub const LAST_BACKUP: &str = "backed-up";

/// The catalogue of the key index, under `.spanlog/`.
pub(crate) const CATALOGUE: &str = "keys";

/// The damaged ranges of the log, under `.spanlog/`.
pub(crate) const DAMAGE: &str = "damage";

/// The messages of the lost ranges, under `.spanlog/`.
pub(crate) const LOSSES: &str = "losses";

/// The journal of cursors, state and deleted topics, under `.spanlog/`.
pub const JOURNAL: &str = "journal";

/// The name of a new journal until it replaces the old one. `Disk::replace` uses it too.
pub const JOURNAL_SUCCESSOR: &str = ".journal.new";

/// The snapshot of the parked messages, under `.spanlog/`.
pub const PARKED: &str = "parked";

/// The queue offsets at which topics were deleted, under `.spanlog/`.
pub const DELETIONS: &str = "deleted";

/// The queue offsets below which messages have expired with their topics, under `.spanlog/`.
pub(crate) const EXPIRATIONS: &str = "expired";

/// The role of a replicated store and the epochs of its log, under `.spanlog/`.
pub const REPLICATION: &str = "replication";

/// The position up to which a replicated log is acknowledged, under `.spanlog/`.
pub const ACKNOWLEDGED: &str = "acknowledged";

/// The directory of bytes that were saved before they were truncated or overwritten, under
/// `.spanlog/`.
pub(crate) const SAVED: &str = "saved";

/// The socket on which the owner of a shared store serves, under `.spanlog/`.
pub(crate) const SOCKET: &str = "socket";

/// Marks a store whose deletion has begun, under `.spanlog/`.
pub const DESTROYING: &str = "destroying";

/// Returns the directory under `root` that holds spanlog's own files.
#[must_use]
pub fn private_dir(root: &Path) -> PathBuf {
    root.join(PRIVATE_DIR)
}

/// Returns the path of the file that the agent of the store at `root` locks.
#[must_use]
pub fn agent_lock_path(root: &Path) -> PathBuf {
    private_dir(root).join(AGENT_LOCK)
}

/// Returns the path of the socket of the store or queue at `root`.
#[must_use]
pub fn socket_path(root: &Path) -> PathBuf {
    private_dir(root).join(SOCKET)
}
