//! For hosts that run the background tasks themselves, interrupt calls, or assign the roles in a
//! replication group.

pub use spanlog_engine::engine::background::Next;

pub use crate::replication::{Assignment, NodeRole};
pub use crate::sharing::interruptible;
pub use crate::store::Task;
