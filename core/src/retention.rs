//! The disk policy, which decides when segments are deleted and appends refused. All functions are
//! pure: they do no I/O, read no clock and take no lock.

/// The options that the policy reads. They are converted from a store's with `From`.
pub use spanlog_engine::options::Options as EngineOptions;
pub use spanlog_engine::retention::{
    Capacity, CleanPlan, ClockJump, Directory, Evaluation, Holder, Move, Pressure, Reason, Round,
    SegmentDecision, SegmentInfo, Usage, evaluate, pressure, probe_delay_ms,
};
