//! Work on the files of an open store: deleting and moving segments, giving up and restoring those
//! of a lost disk, truncating the log, and repairing index entries.

pub mod cleaner;
pub mod loss;
pub mod mirror;
pub mod mover;
pub mod repair;
pub mod truncate;
