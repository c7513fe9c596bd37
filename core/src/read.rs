//! The arguments, results and iterators of reads: filters, queries by key, and bounds.

pub use spanlog_engine::disk::Slice;
pub use spanlog_engine::index::consume_queue::{Bounds, TagFilter};
pub use spanlog_engine::index::key_index::KeyKind;
pub use spanlog_engine::read::{BatchIter, Boundary, KeyQuery, ReadStatus};

pub use crate::filter::PropertyFilter;
pub use crate::handle::Messages;
pub use crate::queue::QueueBatchIter;
