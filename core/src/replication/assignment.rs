//! The role that a coordinator assigns.

use serde::{Deserialize, Serialize};

/// The role that a coordinator gives to a member of a group, with
/// [`Store::assign`](crate::Store::assign).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "the caller has to give every field")]
pub struct Assignment {
    /// The [incarnation](crate::report::Replication::incarnation) for which it is meant.
    pub incarnation: u64,
    /// A number from 1 to 2^53 - 1 that identifies the group.
    pub group_id: u64,
    /// The epoch. Only one incarnation may ever lead it.
    pub epoch: u64,
    /// What the store does in the epoch.
    pub role: NodeRole,
    /// The addresses of the other nodes, from which damaged and missing records are fetched, in any
    /// role.
    pub peers: Vec<String>,
}

/// What a member of a group does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeRole {
    /// It accepts appends, once its followers have its whole log.
    Leader {
        /// The incarnations of the followers that must all have a record before it is acknowledged.
        /// While they are fewer than `min_followers`, nothing is.
        in_sync: Vec<u64>,
    },
    /// It copies the leader's log, and removes its own records that the leader lacks.
    Follower {
        /// The leader's option `peer_listen`, as this node reaches it.
        address: String,
        /// How the error `NotLeader` names the leader.
        name: String,
    },
    /// It does neither. A leader first waits up to a second for running appends. It may lead the
    /// same epoch again, unless it has followed since.
    Waiting {
        /// The [problem](crate::report::Replication::problem) that it reports.
        reason: String,
    },
}
