//! What the packages, the command and the tests of this repository need beyond the public API.
//! Any release may change it.

pub use spanlog_engine::base::bytes;
pub use spanlog_engine::base::crc::checksum;
pub use spanlog_engine::directory::SavedWatermarks;
pub use spanlog_engine::directory::{retention, with_reserve};
pub use spanlog_engine::disk::{
    Call, Deadline, EventFd, Job, Limits, Pool, TimeUnit, is_out_of_resources, process_number,
    slots, start_thread, unit_of_time, wait_readable, without_signals,
};
pub use spanlog_engine::files::agent_lock_path;
pub use spanlog_engine::files::segment::name::parse_segment_name;
pub use spanlog_engine::index::checkpoint::OffsetTable;
pub use spanlog_engine::index::consume_queue::{INDEX_ENTRY_BYTES, IndexEntry};
pub use spanlog_engine::options::Options as EngineOptions;
pub use spanlog_engine::read::MOVED_TOPIC;
pub use spanlog_engine::record;

pub use crate::describe::{DescribeOptions, Element, Elements, describe_file};
pub use crate::handle::{PerProcess, read_next};
pub use crate::journal::write_file as write_journal;
pub use crate::queue::frame::{FRAME_ALIGN_BYTES, FRAME_HEAD_BYTES};
pub use crate::replication::{read_agent_file, write_agent_file};
pub use crate::spelling::respell_options;
pub use crate::timer::{is_interrupted, wait_in_slices};
use crate::{Position, Result, Store};

/// Stores `bytes` as a follower does with a frame of its RocketMQ master, and returns the new end
/// of the log. Tests reach that code through this function, without threads or sockets. It makes no
/// usable copy of a store: its cursors, ids and deleted topics need replication or a backup.
///
/// # Errors
/// `Invalid` if the bytes do not continue the log or the store is replicated, `Corrupt` for an
/// invalid record, or as [`Store::append`]. The whole records before a failure were appended.
pub fn append_log(store: &Store, position: Position, bytes: &[u8]) -> Result<Position> {
    store.local()?.append_log(position, bytes)
}

/// The interface to the operating system, with an implementation in memory for tests. The functions
/// of the public types that take a disk are hidden, and as unstable as this module.
pub mod disk {
    pub use spanlog_engine::disk::{
        Access, Clock, Disk, Entry, EntryKind, File, FileSystem, Lock, Map, MemDisk, OsDisk,
        Presence, Space, Stat,
    };
}
