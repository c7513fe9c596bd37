//! RocketMQ's classic protocol, which it calls remoting. The broker is its own name server.
//!
//! `dispatch` reads the frames of a connection, authenticates them, and lists the method of
//! [`Classic`] that answers each request. The names of fields are those of the classes in
//! RocketMQ's package `remoting.protocol`.

mod admin;
mod clients;
mod dispatch;
mod failed_queries;
mod frame;
mod lenient;
mod locks;
mod peer;
mod pull;
mod query;
mod reports;
mod retry;
mod route;
mod runtime;
mod send;
mod service;

pub use dispatch::Moved;
pub use service::Classic;
