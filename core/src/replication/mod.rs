//! Replication of the log to other stores (`docs/replication.md`, decision 52).
//!
//! Followers fetch bytes from the leader, and each request acknowledges what they have flushed.
//! Every leader has an *epoch*. A node that has *promised* an epoch ignores all earlier ones, which
//! fences old leaders.
//!
//! `node`, `lead`, `follow`, `compare` and `promote` contain the protocol. They use no socket or
//! thread, so that a simulation can run them. `replicator` adds both; `master` and `slave` speak
//! RocketMQ's HA protocol. Without the Cargo feature `replication`, only `acks`,
//! `membership` and `report` remain.
//!
//! # Lock order
//!
//! `Node::state`, then the lock of the parked messages, which a change of the role takes, then the
//! locks of the engine. `Node::state` is never held during a call of another node. The lock of
//! [`Acks`] is taken last.

mod acks;
#[cfg(feature = "replication")]
mod compare;
#[cfg(feature = "replication")]
mod follow;
#[cfg(feature = "replication")]
mod incoming;
#[cfg(feature = "replication")]
mod lead;
#[cfg(feature = "replication")]
mod master;
mod membership;
#[cfg(feature = "replication")]
mod network;
#[cfg(feature = "replication")]
mod node;
#[cfg(feature = "replication")]
mod promote;
#[cfg(feature = "replication")]
mod protocol;
#[cfg_attr(not(feature = "replication"), path = "disabled.rs")]
mod replica;
#[cfg(feature = "replication")]
mod replicator;
mod report;
#[cfg(all(test, feature = "replication"))]
mod simulation_tests;
#[cfg(feature = "replication")]
mod slave;

pub use acks::Acks;
pub use membership::read_membership;
pub use replica::Replica;
pub use report::{FollowerReport, Replication, ReplicationState};
