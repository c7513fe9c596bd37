//! The disk policy: which directories receive new segments, which segments are deleted, and when
//! appends are refused. All functions are pure. They access no disk, clock or global state; the
//! caller passes in everything they need and keeps what they return.
//!
//! * [`pressure`]: compares the usage of one disk with its thresholds.
//! * [`evaluate`]: evaluates all disks: which directories are writable, and whether appends are
//!   refused.
//! * [`Round`]: selects the segments to delete, with a reason for every segment.
//! * `MovePlanner`: selects the segments to move to other directories.
//! * [`probe_delay_ms`]: returns when to measure the disks again.
//!
//! The policy is *level-triggered*: every probe computes the complete state from current usage. The
//! only input from the previous probe is its pressure, which hysteresis needs. Appends are
//! therefore accepted again by the first probe after space was freed, and a reopened store starts
//! with [`Pressure::None`] and is up to date after its first probe.

mod capacity;
mod dates;
mod decide;
mod directory;
mod evaluate;
mod moves;
mod placement;
mod plan;
mod unfreed;
mod usage;

pub use crate::base::offsets::ClockJump;
pub use capacity::Capacity;
pub use dates::is_jump;
pub(crate) use dates::{JUMP_MS, dates};
pub use decide::{Holder, Round};
pub use directory::Directory;
pub use evaluate::{Evaluation, describe_early_force, evaluate, probe_delay_ms};
pub use moves::Move;
pub(crate) use moves::{MovePlanner, Neighbor};
pub(crate) use placement::order;
pub(crate) use placement::spread;
pub use plan::{CleanPlan, Reason, SegmentDecision, SegmentInfo};
pub(crate) use unfreed::{Cause, Deletion, Situation, Unfreed};
pub use usage::{Pressure, Usage, pressure};
