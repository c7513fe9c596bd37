//! What a store offers to its *host*, the program that embeds it: a table for the host's
//! own state, reports, and metrics for Prometheus.
//!
//! The reports are plain data, which `store` fills in.

mod open_metrics;
pub(crate) mod report;
pub(crate) mod table;
mod update;

pub use report::*;
pub use table::StateEntry;
pub use update::StateUpdate;
