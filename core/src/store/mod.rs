//! [`LocalStore`], a store whose files this process has open. It connects the engine with the
//! features, and implements each operation as a plain method. `Store` documents them.

mod append;
#[cfg(test)]
mod cursor_tests;
mod cursors;
mod delete;
mod destroy;
mod directories;
mod local;
mod maintenance;
mod parked;
mod read;
#[cfg(test)]
mod read_only_tests;
mod replication;
mod report;
#[cfg(test)]
mod root_tests;
mod state;
mod task;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod watch_tests;

pub(crate) use destroy::destroy;
pub(crate) use local::LocalStore;
pub use task::Task;
