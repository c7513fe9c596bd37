//! Work on the segments of an open store: deleting them, moving them, giving up and restoring those
//! of a lost disk, and keeping them equal to those of other nodes.

pub mod cleaner;
pub mod loss;
pub mod mover;
pub mod replica;
