//! Layer 6: named consumers of the log. Tracks and saves which messages of each queue were
//! delivered to a consumer and which ones it has acknowledged.

mod counters;
mod cursors;
mod dead_letter;
mod delivery;
mod member;
mod name;
mod options;
mod poll;
mod progress;
mod reclaim;
mod registry;
mod report;
mod seek;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use cursors::{AppendDurable, Cursors};
pub use delivery::{Delivery, MissedRange};
pub use member::Member;
pub use name::check_name;
pub use options::CursorOptions;
pub use progress::{MAX_PENDING, Progress};
pub use registry::{CursorRegistry, Entry, decode_value, read_cursors, replace_corrupt_journal};
pub use report::{CursorOffsets, CursorQueue, CursorReport, Lag};
pub use seek::{Seek, reset};
pub use state::CursorState;
