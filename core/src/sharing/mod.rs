//! Sharing a store or a record queue between processes. It wraps the local implementations, which
//! do not know of it.
//!
//! One process is the *owner*: it has the files open and runs a server on a Unix socket. The others
//! are *clients* and send it their calls. When the owner ends, a client takes over, and the clients
//! repeat the calls that were not answered. See `docs/decisions/040-shared-stores.md`.
//!
//! `client`, `handle`, `server`, `connections`, `timer`, `wire` and `socket` carry the calls, and
//! know nothing about messages. Each other file defines the requests for one kind of object, the
//! client's side of it, and the [`Service`] that answers in the owner.

mod client;
mod connections;
mod cursor;
mod handle;
mod queue;
mod reader;
mod server;
mod socket;
mod space;
mod store;
mod store_service;
mod timer;
mod watch;
mod wire;

pub use client::{Client, ask_owner};
pub use cursor::{CursorRequest, OpenRequest, RemoteCursor};
pub use handle::Handle;
pub use queue::{QueueRequest, RemoteQueue, push_briefly, repeat_push};
pub use reader::{ReaderRequest, RemoteReader};
use server::Service;
use space::serve_space;
pub use store::{RemoteStore, Request};
use timer::{TimedMutex, is_interrupted};
pub use timer::{interruptible, is_interruptible, wait_in_slices, with_long_call};
pub use watch::WatchRequest;
use wire::{MAX_RESULT_BYTES, WAIT_SLICE, WaitTime, client_limits};
