//! Work on the files of an open store: deleting and moving segments, giving up those of a lost
//! disk, healing, truncating the log, and scrubbing.

pub mod backup_log;
pub mod cleaner;
pub mod heal;
pub mod loss;
pub mod mover;
pub mod scrub;
pub mod truncate;
