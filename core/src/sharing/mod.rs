//! Sharing a store between processes. It wraps the local implementation, which does not know of it.
//!
//! One process is the *owner*: it has the files open and runs a server on a Unix socket. The others
//! are *clients* and send it their calls. When the owner ends, a client takes over, and the clients
//! repeat the calls that were not answered. See `docs/design/languages.md`.
//!
//! `client`, `server`, `connections`, `timer`, `wire` and `socket` carry the calls, and know
//! nothing about messages. Each other file defines the requests for one kind of object, the
//! client's side of it, and the [`Service`](server::Service) that answers in the owner.
//!
//! # Lock order
//!
//! The locks of a remote cursor, `Server::ownership`, a session, then the locks of the local store.

mod changes;
mod client;
mod connections;
mod cursor;
mod server;
mod socket;
mod space;
mod store;
mod store_service;
mod trust;
mod watch;
mod wire;

pub use crate::timer::{interruptible, with_long_call};
pub use changes::SentOptions;
pub use client::{Client, Handle, ask_owner};
pub use cursor::{CursorRequest, OpenRequest, RemoteCursor, SentCursorOptions};
pub use store::{RemoteStore, Request};
pub use watch::WatchRequest;
