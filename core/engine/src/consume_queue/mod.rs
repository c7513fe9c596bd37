//! Layer 4: the consume queues and the key index, which are derived from the log and can be
//! rebuilt.
//!
//! Live indexing and recovery apply records to the consume queues with the same function.

mod entry;
mod files;
mod gap_limit;
mod queue;
mod queues;
mod spelling;
mod table;
mod tags;
#[cfg(test)]
mod tests;
mod times;

pub use entry::{INDEX_ENTRY_BYTES, IndexEntry};
pub use files::{EntryFile, EntryFiles, QueueStorage};
pub use gap_limit::GapLimit;
pub use queue::{Bounds, ConsumeQueue};
pub use queues::{Queues, is_valid_queue, needs_rebuild};
pub use tags::TagFilter;
pub use times::{TimeRun, Times};
