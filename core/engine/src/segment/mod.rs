//! Layer 2: segments, the files of a log.

pub mod name;

mod budget;
mod growth;
mod list;
mod resident;
#[allow(clippy::module_inception)]
mod segment;
#[cfg(test)]
mod tests;

pub use budget::Budget;
pub use growth::increment_end;
pub use list::SegmentList;
pub use resident::resident_from;
pub use segment::{Segment, SegmentLocation};
