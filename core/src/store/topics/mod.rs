//! The limits of topics: a retention and a quota (`docs/design/retention.md`).
//!
//! The journal has the limits, and how far each queue has expired. Nothing is saved about the bytes
//! of a topic: they follow from its index entries, its cursors and its parked messages.

mod limited;
mod operations;
mod quota;
mod report;
mod retention;
mod usage;

pub(super) use limited::LimitedTopics;
pub(super) use quota::Charge;
