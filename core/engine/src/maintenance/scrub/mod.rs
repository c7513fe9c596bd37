//! The scrub, which reads the whole log from its devices in *passes* (`docs/design/damage.md`). It
//! lists the damaged records, and repairs the indexes.

mod errands;
mod lanes;
mod passes;
mod piece;
mod report;

pub use passes::{Scrubber, Ticket, request_scrub, scrub_step};
pub use report::{ScrubReport, report_scrub};

pub use crate::log::Pace;
