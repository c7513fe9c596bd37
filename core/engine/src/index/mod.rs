//! What is derived from the log, and can be rebuilt from it: RocketMQ's two indexes, the progress
//! of indexing, and the checkpoints that save it.

pub mod checkpoint;
pub mod condition;
pub mod consume_queue;
pub(crate) mod indexer;
pub mod key_index;
pub(crate) mod membership;
pub mod missing;
