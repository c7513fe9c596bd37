//! Layer 6: opening a store. Finds the end of the log, distinguishes a torn tail from corruption,
//! and completes the queues.

mod keys;
mod log_end;
mod offsets;
mod open;
mod rewind;
mod scan;
mod survey;

pub use open::{Opened, open, unique_ids};
pub use rewind::Rewind;
pub use scan::Recovery;
pub use survey::{Survey, find_root};
