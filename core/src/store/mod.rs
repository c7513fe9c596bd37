//! Layer 6: the public store handle. It connects the layers below and leaves all decisions to them.

mod append;
#[cfg(test)]
mod cursor_tests;
mod cursors;
mod delete;
mod destroy;
mod directories;
#[cfg(test)]
mod follow_tests;
mod handle;
mod local;
mod maintenance;
mod metrics;
mod parked;
mod raw;
mod read;
mod remote;
mod replication;
mod report;
mod serve;
mod space;
mod state;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod watch_tests;

pub use handle::Store;
pub(crate) use local::LocalStore;
pub use metrics::Metrics;
pub(crate) use remote::{RemoteStore, Request};
pub use report::{DirectoryReport, Inspection, QueueReport, SegmentReport, Watermarks};
