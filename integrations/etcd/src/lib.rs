//! Automatic failover for replicated spanlog stores. etcd decides who leads a group and who is in
//! sync; the stores only copy bytes.
//!
//! Open a store with [`EtcdArgs::open`], and start an [`Agent`] for it.
//! [`Leaders`] finds the leaders of all groups. They need the feature `client`.
//!
//! `keys` defines what etcd holds, and `decide` has all rules, without any I/O. It uses `election`
//! after restarts, `pace` for slow nodes, and `doubt` for an etcd that may have lost data. `agent`
//! applies its decisions to the store, to the node's `memory` and, through `session`, to etcd.
#![forbid(unsafe_code)]
// clippy.toml restricts the use of files, clock and threads in the core.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]
#![cfg_attr(not(feature = "client"), allow(dead_code))]

mod agent;
mod args;
mod decide;
mod doubt;
mod election;
mod keys;
mod leaders;
mod memory;
mod open;
mod pace;
#[cfg_attr(not(feature = "client"), path = "disabled.rs")]
mod session;
#[cfg(test)]
mod simulation_tests;

pub use agent::Agent;
pub use args::EtcdArgs;
pub use keys::Queues;
pub use leaders::{Leader, Leaders};
