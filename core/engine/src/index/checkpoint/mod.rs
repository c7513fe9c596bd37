//! State that is saved so that reopening a store is fast.
//!
//! Without it, the whole log is read. A watermark is saved only after every file that it covers was
//! flushed.

mod catalogue;
mod floors;
mod missing_ranges;
mod offset_table;
mod rocketmq;
mod state;

pub use catalogue::decode_catalogue;
pub(crate) use catalogue::encode_catalogue;
pub use floors::Floors;
pub(crate) use missing_ranges::encode_losses;
pub use missing_ranges::{MissingRange, QueueName, decode_losses};
pub use offset_table::OffsetTable;
pub use rocketmq::RocketmqCheckpoint;
pub(crate) use state::Checkpoints;
