//! Judges the nodes of a group by their progress, and against each other
//! (`docs/design/replication.md`).

use std::collections::{BTreeMap, BTreeSet};

use spanlog::Position;
use spanlog::report::{FollowerReport, Replication};

/// A node holds up appends while it is behind for longer than this.
const TOLERANCE_MS: u64 = 200;

/// What a leader has observed of itself and of its present and former members.
#[derive(Clone, Debug)]
pub struct Paces {
    /// The debt at which a node is slow.
    limit_ms: u64,
    /// The time of the last observation.
    observed_ms: u64,
    by_incarnation: BTreeMap<u64, Pace>,
    /// The followers that have connected, whether they are members or not.
    growths: BTreeMap<u64, Growth>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Pace {
    /// The time for which the node has held up appends, less half of the time for which it has not.
    debt_ms: u64,
    /// The debt has reached the limit, and was not paid off since.
    is_slow: bool,
}

#[derive(Clone, Copy, Debug)]
struct Growth {
    /// The end of a follower's log.
    position: Position,
    /// When its log has last grown.
    advanced_ms: Option<u64>,
}

impl Paces {
    pub fn new(limit_ms: u64, now_ms: u64) -> Self {
        Self {
            limit_ms,
            observed_ms: now_ms,
            by_incarnation: BTreeMap::new(),
            growths: BTreeMap::new(),
        }
    }

    /// Observes the leader, the `members`, and the former members for which `is_running` is true.
    /// A new node may take any time to catch up.
    pub fn observe(
        &mut self,
        report: &Replication,
        members: &BTreeSet<u64>,
        is_running: impl Fn(u64) -> bool,
        now_ms: u64,
    ) {
        // Nothing is known about a time in which the agent did not run.
        let elapsed_ms = (now_ms - self.observed_ms).min(TOLERANCE_MS);
        self.observed_ms = now_ms;
        self.by_incarnation.retain(|&node, _| members.contains(&node) || is_running(node));
        for &node in members.iter().chain([&report.incarnation]) {
            self.by_incarnation.entry(node).or_default();
        }
        for (&node, pace) in &mut self.by_incarnation {
            if node == report.incarnation {
                pace.charge(report.stalled_ms, elapsed_ms, self.limit_ms);
            } else if let Some(follower) = connected(report, node) {
                pace.charge(follower.lag_ms, elapsed_ms, self.limit_ms);
            }
        }
        self.growths.retain(|&node, _| members.contains(&node) || is_running(node));
        for follower in report.followers.iter().filter(|follower| follower.is_connected) {
            let position = follower.position;
            let first = Growth { position, advanced_ms: None };
            let growth = self.growths.entry(follower.incarnation).or_insert(first);
            if growth.position < position {
                *growth = Growth { position, advanced_ms: Some(now_ms) };
            }
        }
    }

    /// Returns the time for which a follower has lagged without getting any further.
    pub fn stalled_ms(&self, follower: &FollowerReport) -> u64 {
        let growth = self.growths.get(&follower.incarnation);
        match growth.and_then(|growth| growth.advanced_ms) {
            Some(advanced_ms) => follower.lag_ms.min(self.observed_ms - advanced_ms),
            None => follower.lag_ms,
        }
    }

    /// Returns true if the node is the leader or connected to it, and has hardly held up appends.
    pub fn is_swift(&self, report: &Replication, node: u64) -> bool {
        let is_present = node == report.incarnation || connected(report, node).is_some();
        let pace = self.by_incarnation.get(&node);
        is_present && pace.is_some_and(|pace| !pace.is_slow && pace.debt_ms <= self.limit_ms / 4)
    }

    /// Returns the nodes that have held up appends for too long, perhaps including the leader.
    pub fn slow(&self) -> impl Iterator<Item = u64> {
        self.by_incarnation.iter().filter(|(_, pace)| pace.is_slow).map(|(&node, _)| node)
    }
}

impl Pace {
    fn charge(&mut self, behind_ms: u64, elapsed_ms: u64, limit_ms: u64) {
        if behind_ms > TOLERANCE_MS {
            self.debt_ms = limit_ms.min(self.debt_ms + elapsed_ms);
        } else {
            self.debt_ms = self.debt_ms.saturating_sub(elapsed_ms / 2);
        }
        self.is_slow = self.debt_ms == limit_ms || self.is_slow && self.debt_ms > 0;
    }
}

/// Returns the follower with this incarnation, if it is connected.
pub fn connected(report: &Replication, incarnation: u64) -> Option<&FollowerReport> {
    let mut followers = report.followers.iter();
    followers.find(|follower| follower.is_connected && follower.incarnation == incarnation)
}
