//! Replication of the log to other stores (`docs/guides/replication.md`,
//! `docs/design/replication.md`).
//!
//! **This module copies bytes and decides nothing.** In a group, a coordinator assigns the roles
//! and the followers that are in sync; otherwise the options and the operator do.
//!
//! `replica` gives a `node` its role, and `replicator` its threads. A follower fetches records
//! (`follow`), and each request acknowledges what it has flushed. The leader answers (`lead`), and
//! tells the engine what its `followers` have (`acks`): only that is visible to readers. It also
//! `grants` what they may delete, and they `forget` the topics that it does. `epochs` finds where
//! two logs part, `healing` replaces damage by the `copies` of peers, `map_transfer` fetches
//! cursors and state, and `master` and `slave` speak RocketMQ's HA protocol. Without the Cargo
//! feature `replication`, only `agent_file`, `assignment`, `membership` and `report` remain.
//!
//! # Lock order
//!
//! `Node::changing`, then all other locks of the store. `Node::state` is held only briefly, and
//! only `Grants::exchange` and the engine's locks for acknowledgements are taken after it. The
//! thread that serves a follower must not wait for a lock whose holder waits for acknowledgements.

#[cfg(feature = "replication")]
mod acks;
mod agent_file;
mod assignment;
#[cfg(feature = "replication")]
mod compare;
#[cfg(feature = "replication")]
mod copies;
#[cfg(feature = "replication")]
mod epochs;
#[cfg(feature = "replication")]
mod follow;
#[cfg(feature = "replication")]
mod followers;
#[cfg(feature = "replication")]
mod forget;
#[cfg(feature = "replication")]
mod grants;
#[cfg(feature = "replication")]
mod healing;
#[cfg(feature = "replication")]
mod incoming;
#[cfg(feature = "replication")]
mod lead;
#[cfg(feature = "replication")]
mod map_transfer;
#[cfg(feature = "replication")]
mod master;
mod membership;
#[cfg(feature = "replication")]
mod network;
#[cfg(feature = "replication")]
mod node;
#[cfg(feature = "replication")]
mod protocol;
#[cfg_attr(not(feature = "replication"), path = "disabled.rs")]
mod replica;
#[cfg(feature = "replication")]
mod replicator;
mod report;
#[cfg(feature = "replication")]
mod slave;

pub use agent_file::{read_agent_file, write_agent_file};
pub use assignment::{Assignment, NodeRole};
#[cfg(feature = "replication")]
pub use grants::Grants;
pub use membership::{can_refetch, read_membership, save_lack_of_end, saved_group};
#[cfg(not(feature = "replication"))]
pub use replica::Grants;
pub use replica::Replica;
pub use report::{FollowerReport, Promotion, Replication, ReplicationState};
