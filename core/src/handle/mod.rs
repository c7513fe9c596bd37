//! The public handles. Each one reaches the implementation for its process, and passes its calls to
//! the local one, or to the owner of a shared store.
//!
//! `operations.rs` defines the other methods of `Store`.

mod append;
mod backend;
mod cursor;
mod jobs;
mod messages;
mod observer;
mod per_process;
mod queue;
mod read;
mod reader;
mod state;
mod store;
mod watch;

pub(crate) use backend::Backend;
pub use cursor::Cursor;
pub use jobs::Job;
pub use messages::{Messages, OwnedMessage, read_next};
pub use observer::Observer;
pub use per_process::PerProcess;
pub use queue::Queue;
pub use reader::QueueReader;
pub use store::Store;
pub use watch::Watch;
