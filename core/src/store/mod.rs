//! [`LocalStore`], a store whose files this process has open. It connects the engine with the
//! features, which do not know of each other, and implements each operation as a plain method.
//! [`Store`](crate::Store) documents them.
//!
//! # Lock order
//!
//! Locks are taken in this order, outermost first. In a shared store, those of `sharing` come
//! before all of them. `Node::changing` of replication comes between 1 and 2.
//!
//! 1. `LocalStore::lock`, `workers`, `steps`, `Mover::work`, then `Drives::locks`. `close`
//!    joins the background threads while it holds the first two, so no step may take them. A change
//!    of the directories holds the last one while it waits for appends and flushes.
//! 2. In a read-only store, `ReadOnlyView::seen`. In others, `Cleaner::deleting`. Or
//!    `Losses::known`, while a removed directory lets the cursors continue.
//! 3. The account of a topic, or another lock of `LimitedTopics`; the lock of `Ids`; then that of
//!    `DeletedIds` or of `Parking`.
//! 4. The locks of `cursor`, then those of `journal`.
//! 5. The other locks of the engine.

mod append;
mod compression;
mod configure;
#[cfg(test)]
mod cursor_tests;
mod cursors;
mod delete;
mod deleted_ids;
mod destroy;
mod directories;
mod id_records;
mod ids;
#[cfg(test)]
mod ids_tests;
mod jobs;
#[cfg(test)]
mod jobs_tests;
mod local;
mod maintenance;
mod moves;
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
mod topics;
#[cfg(test)]
mod watch_tests;
mod writable;

pub(crate) use destroy::{destroy, discard_log};
pub(crate) use local::LocalStore;
pub use task::Task;
