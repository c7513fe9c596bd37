//! Layer 6: the public store handle. It connects the layers below and leaves all decisions to them.

mod append;
#[cfg(test)]
mod cursor_tests;
mod cursors;
mod delete;
mod destroy;
mod directories;
mod handle;
mod local;
mod maintenance;
mod metrics;
mod parked;
mod raw;
mod read;
#[cfg(test)]
mod read_only_tests;
mod remote;
mod replication;
mod report;
#[cfg(test)]
mod root_tests;
mod serve;
mod space;
mod state;
mod task;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod watch_tests;

pub use handle::Store;
pub(crate) use local::LocalStore;
pub use metrics::Metrics;
pub(crate) use remote::{RemoteStore, Request};
pub use report::{DirectoryReport, Inspection, QueueReport, SegmentReport, Watermarks};
pub use task::Task;
