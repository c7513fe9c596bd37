//! What a store or queue reports about itself.
//!
//! Reports are plain data that serde can serialize. Their fields are those of the command's JSON,
//! so a time is a number whose name ends with its unit, such as `age_ms`.

pub use spanlog_engine::directory::retention::{
    CleanPlan, Move, Pressure, Reason, SegmentDecision, Usage,
};
pub use spanlog_engine::engine::background::FileSpace;
pub use spanlog_engine::index::missing::{Loss, LostMessages, Restoration};
pub use spanlog_engine::log::Damaged;
pub use spanlog_engine::maintenance::cleaner::DeletedSegment;
pub use spanlog_engine::maintenance::mover::MoveReport;
pub use spanlog_engine::maintenance::redundancy::{Protection, RedundancyReport};
pub use spanlog_engine::maintenance::scrub::ScrubReport;
pub use spanlog_engine::recovery::Recovery;

pub use crate::cursor::{CursorQueue, CursorReport, JobCounts, JobReport, Lag};
pub use crate::delay::ParkedMessage;
pub use crate::handle::Observer;
// With a wildcard, a new report is public without another edit.
pub use crate::host::report::*;
pub use crate::queue::{QueueRecovery, QueueStat, ReaderStat};
pub use crate::replication::{FollowerReport, Promotion, Replication, ReplicationState};
