//! Layer 6: replication of the log to other stores (`docs/replication.md`, decision 52).
//!
//! Followers fetch bytes from the leader, and each request acknowledges what they have flushed.
//! Every leader has an *epoch*. A node that has *promised* an epoch ignores all earlier ones, which
//! fences old leaders.
//!
//! `node`, `lead`, `follow`, `compare` and `promote` contain the protocol. They use no socket or
//! thread, so that a simulation can run them. `replicator` adds both; `master` and `slave` speak
//! RocketMQ's HA protocol.

mod acks;
mod compare;
mod follow;
mod incoming;
mod lead;
mod master;
pub(crate) mod network;
mod node;
mod promote;
mod protocol;
mod replicator;
mod report;
#[cfg(test)]
mod simulation_tests;
mod slave;

pub use acks::Acks;
pub use node::{Node, read_membership};
pub use promote::promote;
pub use replicator::Replicator;
pub use report::{FollowerReport, Replication, ReplicationState};
