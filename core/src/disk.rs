//! The interface to the operating system, with an in-memory implementation for tests.
//!
//! [`Disk`] states what an implementation must guarantee, and which faults a store survives.

pub use spanlog_engine::disk::{
    Access, Clock, Disk, Entry, EntryKind, File, FileSystem, Lock, Map, MemDisk, OsDisk, Space,
    Stat,
};
