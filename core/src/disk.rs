//! The interface to the operating system, with an in-memory implementation for tests.
//!
//! [`Disk`] states what an implementation must guarantee, and which faults a store survives.

#[doc(hidden)]
pub use spanlog_engine::disk::process_number;
pub use spanlog_engine::disk::{
    Access, Clock, Disk, Entry, EntryKind, File, Lock, Map, MemDisk, OsDisk, Slice, Space, Stat,
    is_out_of_resources, slots,
};

#[doc(inline)]
pub use crate::journal;
