//! [`Followers`]: what a leader knows about them, and what follows from it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use spanlog_engine::base::offsets::Position;

use crate::replication::report::FollowerReport;

/// One connection of a follower.
#[derive(Clone, Debug)]
pub struct Follower {
    /// 0 for a RocketMQ slave.
    pub incarnation: u64,
    /// Outside a group, connections with the same name count once.
    pub name: String,
    /// The port on which it listens.
    pub port: Option<u16>,
    /// The end of its log.
    pub position: Position,
    /// The end of the leader's log when it connected. Earlier leaders may have acknowledged that.
    pub required: Position,
    /// The end of the leader's log at its last request, and the time of that.
    pub last_request: (Position, i64),
    /// When it last had the leader's whole log.
    pub caught_up_ms: i64,
    /// See [`Fetch::is_short`](super::protocol::Fetch::is_short).
    pub is_short: bool,
    /// See [`Fetch::is_full`](super::protocol::Fetch::is_full).
    pub is_full: bool,
    /// See [`Fetch::lacks_records`](super::protocol::Fetch::lacks_records).
    pub lacks_records: bool,
}

/// The followers of a leader.
#[derive(Debug, Default)]
pub struct Followers {
    /// By the address of the connection.
    pub connected: BTreeMap<SocketAddr, Follower>,
    /// The incarnations that must all have a record. `None` outside a group: any followers count.
    pub in_sync: Option<Vec<u64>>,
    pub min_followers: usize,
    /// When the node began to lead. A new connection counts its lag from then: otherwise a follower
    /// that keeps failing and reconnecting would never seem to lag.
    pub began_ms: i64,
    /// RocketMQ slaves may get the log before this position, because the journal has it durably.
    pub slave_end: Position,
}

impl Follower {
    /// Returns the address on which it listens, given that of its connection.
    pub fn listen_address(&self, connection: &SocketAddr) -> Option<String> {
        self.port.map(|port| SocketAddr::new(connection.ip(), port).to_string())
    }

    /// Notes that it has the log up to `position`, while the leader's ends at `end`.
    pub fn advance(&mut self, position: Position, end: Position, now_ms: i64) {
        // Under load a follower never has the very end, but what the leader had a moment ago.
        let (last_end, last_ms) = std::mem::replace(&mut self.last_request, (end, now_ms));
        self.position = position;
        if position >= end {
            self.caught_up_ms = now_ms;
        } else if position >= last_end {
            self.caught_up_ms = self.caught_up_ms.max(last_ms);
        }
    }
}

impl Followers {
    /// Returns the position up to which the followers that are needed have the log.
    pub fn replicated(&self) -> Position {
        let Some(in_sync) = &self.in_sync else {
            let mut positions = self.positions_by_name(|_| true);
            positions.sort_unstable_by(|a, b| b.cmp(a));
            if self.min_followers == 0 {
                return Position::MAX_STORED;
            }
            return positions.get(self.min_followers - 1).copied().unwrap_or_default();
        };
        if in_sync.len() < self.min_followers {
            return Position::ZERO;
        }
        in_sync
            .iter()
            .map(|&incarnation| self.position_of(incarnation).unwrap_or_default())
            .min()
            .unwrap_or(Position::MAX_STORED)
    }

    /// Returns the number of `selected` followers that are connected and count toward
    /// `min_followers`.
    pub fn count(&self, selected: impl Fn(&Follower) -> bool) -> usize {
        let Some(in_sync) = &self.in_sync else {
            return self
                .positions_by_name(|one| one.position >= one.required && selected(one))
                .len();
        };
        let mut count = 0;
        for &incarnation in in_sync {
            if self.connected.values().any(|one| one.incarnation == incarnation && selected(one)) {
                count += 1;
            }
        }
        count
    }

    /// In a group, returns how many more than `min_followers` have room. With `is_new_leader`,
    /// those that have not connected yet count too.
    pub fn spare(&self, is_new_leader: bool) -> Option<usize> {
        let members = self.in_sync.as_ref()?.len();
        let absent = if is_new_leader { members - self.count(|_| true) } else { 0 };
        let with_room = self.count(|one| !one.is_short && !one.is_full);
        (with_room + absent).checked_sub(self.min_followers)
    }

    /// Returns true if appends may wait for the follower with this incarnation.
    pub fn is_needed(&self, incarnation: u64) -> bool {
        match &self.in_sync {
            Some(in_sync) => in_sync.contains(&incarnation),
            None => self.min_followers > 0,
        }
    }

    /// Returns true if appends wait for a follower that is not connected.
    pub fn has_absent(&self) -> bool {
        self.in_sync.iter().flatten().any(|&incarnation| self.position_of(incarnation).is_none())
    }

    /// Describes the followers of a log with these ends.
    pub fn report(
        &mut self,
        acknowledged: Position,
        end: Position,
        now_ms: i64,
    ) -> Vec<FollowerReport> {
        let mut reports = Vec::new();
        for (address, follower) in &mut self.connected {
            if follower.position >= end {
                follower.caught_up_ms = now_ms;
            }
            let has_required = follower.position >= follower.required;
            let is_caught_up = has_required && follower.position >= acknowledged;
            let is_in_sync = match &self.in_sync {
                Some(in_sync) => in_sync.contains(&follower.incarnation),
                None => has_required,
            };
            reports.push(FollowerReport {
                address: address.to_string(),
                listen_address: follower.listen_address(address),
                incarnation: follower.incarnation,
                position: follower.position,
                is_rocketmq: follower.incarnation == 0,
                is_connected: true,
                is_in_sync,
                is_caught_up,
                is_complete: is_caught_up && !follower.lacks_records,
                lag_ms: now_ms.abs_diff(follower.caught_up_ms),
            });
        }
        for &incarnation in self.in_sync.iter().flatten() {
            if self.position_of(incarnation).is_none() {
                reports.push(FollowerReport {
                    incarnation,
                    is_in_sync: true,
                    ..Default::default()
                });
            }
        }
        reports
    }

    fn position_of(&self, incarnation: u64) -> Option<Position> {
        let connections = self.connected.values().filter(|one| one.incarnation == incarnation);
        connections.map(|one| one.position).max()
    }

    fn positions_by_name(&self, is_counted: impl Fn(&Follower) -> bool) -> Vec<Position> {
        let mut by_name = BTreeMap::new();
        for follower in self.connected.values().filter(|follower| is_counted(follower)) {
            let known = by_name.entry(&follower.name).or_insert(follower.position);
            *known = follower.position.max(*known);
        }
        by_name.into_values().collect()
    }
}
