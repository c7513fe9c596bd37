//! The interface to the operating system, with an in-memory implementation for tests.
//!
//! [`Disk`] states what an implementation must guarantee, and which faults a store survives.

pub use spanlog_engine::disk::{
    Access, Clock, Disk, Entry, EntryKind, File, FileSystem, Lock, Map, MemDisk, OsDisk, Slice,
    Space, Stat, is_out_of_resources, slots,
};
#[doc(hidden)]
pub use spanlog_engine::disk::{
    Deadline, EventFd, process_number, start_thread, wait_readable, without_signals,
};

#[doc(inline)]
pub use crate::journal;
