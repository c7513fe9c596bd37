//! The report on replication.

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::choices;

/// What a store does in its replication group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicationState {
    /// It accepts appends.
    #[default]
    Leading,
    /// It copies the log of a leader or of a RocketMQ master.
    Following,
    /// It finds no leader, or cannot store its records, and keeps trying.
    Waiting,
    /// It must be closed and reopened, which truncates records of an old leader or adopts the
    /// leader's segment length.
    Reopen,
    /// Its log differs from the leader's or is longer, and an operator must truncate it.
    Diverged,
    /// The leader has deleted the records that it needs next, and an operator must replace it with
    /// a new store.
    Behind,
}

choices!(ReplicationState, "state": Leading = "leading", Following = "following",
    Waiting = "waiting", Reopen = "reopen", Diverged = "diverged", Behind = "behind");

/// The role of a store in its replication group, and its progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Replication {
    /// What the store does.
    pub state: ReplicationState,
    /// Why the store neither leads nor follows, for people.
    pub problem: Option<String>,
    /// Number of the latest epoch that the store knows. Each promotion starts a new one.
    pub epoch: u64,
    /// The address on which the store accepts connections.
    pub address: Option<String>,
    /// The address of the leader or master that the store follows.
    pub leader: Option<String>,
    /// End of the leader's log when it last answered. A RocketMQ master does not report it.
    pub leader_end: Option<Position>,
    /// End of the durable part of this store's log.
    pub flushed: Position,
    /// At a leader, the position below which `min_followers` followers have the log.
    pub acknowledged: Option<Position>,
    /// With the states `diverged` and `reopen`, the position at which the log must be truncated.
    pub diverged_at: Option<Position>,
    /// At a leader, the connected followers.
    pub followers: Vec<FollowerReport>,
}

/// A follower, as its leader sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FollowerReport {
    /// The address from which it has connected.
    pub address: String,
    /// The position that it has acknowledged.
    pub position: Position,
    /// True if it is a RocketMQ slave, which acknowledges before it flushes.
    pub is_rocketmq: bool,
    /// True if it counts toward `min_followers`.
    pub is_counted: bool,
}
