//! State that is saved so that reopening a store is fast.
//!
//! Without it, the whole log is read. A watermark is saved only after every file that it covers was
//! flushed.

mod catalogue;
mod floors;
mod losses;
mod offset_table;
mod rocketmq;
mod state;

pub use catalogue::decode_catalogue;
pub(crate) use catalogue::encode_catalogue;
pub use floors::Floors;
pub(crate) use losses::encode_losses;
pub use losses::{MissingRange, QueueName, decode_losses};
pub use offset_table::OffsetTable;
pub use rocketmq::RocketmqCheckpoint;
pub(crate) use state::Checkpoints;
