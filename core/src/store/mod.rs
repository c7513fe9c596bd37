//! Layer 6: the public store handle. It connects the layers below and leaves all decisions to them.

mod append;
#[cfg(test)]
mod cursor_tests;
mod cursors;
mod destroy;
mod directories;
#[cfg(test)]
mod follow_tests;
mod handle;
mod parked;
mod read;
mod report;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod watch_tests;

pub use handle::Store;
pub use report::{DirectoryReport, Inspection, QueueReport, SegmentReport, Watermarks};
