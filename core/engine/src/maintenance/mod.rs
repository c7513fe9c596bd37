//! Work on the files of an open store: deleting and moving segments, giving up those of a lost
//! disk, healing, restoring redundancy, truncating the log, and scrubbing.

pub mod backup_log;
pub mod cleaner;
pub mod heal;
pub mod loss;
pub mod mover;
pub mod redundancy;
pub mod scrub;
pub mod truncate;
