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
pub use list::SegmentList;
pub use segment::{Segment, SegmentLocation};

pub(crate) use growth::increment_end;
pub(crate) use resident::resident_from;
