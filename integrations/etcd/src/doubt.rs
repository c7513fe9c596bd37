//! Keeps a node from acting on a state of the group that etcd has got from a backup (decision 136).
//!
//! Each node remembers the latest state, and writes it to an etcd that lacks it. A leader stops
//! waiting for a former member only after `min_followers` others remember that change. So a state
//! is the latest one if enough of its stores know no other.
//!
//! A node asks them whenever it has connected to etcd. A backup also has the keys of nodes, so it
//! begins a new *round*, and only keys that repeat its number are answers.

use spanlog::report::Replication;

use crate::keys::{Group, Node, View};
use crate::pace::connected;

pub const OUTDATED: &str = "etcd lacks the state that this node knows: check --etcd and \
                            --etcd-prefix, or promote the node with the longest log by force";

/// Whether a node knows that etcd has the latest state.
#[derive(Clone, Debug, Default)]
pub struct Doubt {
    /// The [`View::connection`] of the last view.
    connection: Option<u64>,
    /// The last round that any node has begun.
    round: u64,
    /// The round whose answers this node awaits.
    question: Option<u64>,
}

impl Doubt {
    /// Returns the round that the key of the node has to have. Begins one in a new connection, or
    /// if the view `is_behind` the memory of the node.
    pub fn next_round(&mut self, view: &View, is_behind: bool) -> u64 {
        let rounds = view.nodes.values().map(|node| node.round);
        self.round = rounds.fold(self.round.max(view.round), u64::max);
        let is_new = self.connection.replace(view.connection) != Some(view.connection);
        if is_new || is_behind && self.question.is_none() {
            self.round = self.round.saturating_add(1);
            self.question = Some(self.round);
        }
        self.round
    }

    /// Returns true if `group` is the latest state. That remains so for later ones.
    pub fn is_resolved(&mut self, view: &View, group: &Group, report: &Replication) -> bool {
        self.question.take_if(|&mut round| is_confirmed(view, group, report, round));
        !self.is_open()
    }

    /// Returns true while this node awaits answers.
    pub fn is_open(&self) -> bool {
        self.question.is_some()
    }
}

/// Returns true if a node without followers has a doubt that the registered ones cannot resolve.
pub fn lacks_answers(view: &View, node: &Node) -> bool {
    // Every registered node has answered the round before the first one.
    let can_be_confirmed = |group| is_confirmed(view, group, &Replication::default(), 0);
    node.is_in_doubt && !view.group.as_ref().is_none_or(can_be_confirmed)
}

/// Returns true if a node knows a later state than etcd.
pub fn is_outdated(view: &View, group: &Group) -> bool {
    let mut nodes = view.nodes_of(group.group_id);
    nodes.any(|(_, node)| {
        let is_later = (node.epoch, node.version) > (group.epoch, group.version);
        is_later && node.group_id == group.group_id
    })
}

/// The answers of some stores.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    stores: usize,
    /// The stores whose nodes have answered, perhaps from another store.
    answers: usize,
    /// The stores that have answered themselves.
    witnesses: usize,
}

impl Tally {
    /// Adds at most `limit` stores of `other`, beginning with its witnesses.
    fn add(self, other: Self, limit: usize) -> Self {
        Self {
            stores: self.stores + other.stores.min(limit),
            answers: self.answers + other.answers.min(limit),
            witnesses: self.witnesses + other.witnesses.min(limit),
        }
    }

    fn confirms(self, group: &Group) -> bool {
        let others = self.stores - self.witnesses;
        // With many more nodes than `min_followers` needs, a minority may have continued alone.
        // That is only assumed if etcd is known to have lost data.
        let has_majority = self.witnesses > others && !group.is_restored;
        let has_few_others = self.witnesses > 0 && !group.is_quorum(others);
        // A store that was replaced has forgotten everything, and waiting for it is useless.
        has_majority || has_few_others || self.answers == self.stores
    }
}

fn is_confirmed(view: &View, group: &Group, report: &Replication, round: u64) -> bool {
    let nodes = view.identify(group);
    let mut members = Tally::default();
    let mut former = Tally::default();
    for (name, &store) in &group.stores {
        // A follower cannot know more than its leader, whether it reaches etcd or not.
        let member = group.in_sync.get(name);
        let follows = member.is_some_and(|&member| connected(report, member).is_some());
        let answer = nodes.get(name).filter(|node| node.round >= round);
        let tally = if member.is_some() { &mut members } else { &mut former };
        tally.stores += 1;
        tally.answers += usize::from(follows || answer.is_some());
        tally.witnesses += usize::from(follows || answer.is_some_and(|node| node.store == store));
    }
    // Former members beyond the usual size of a group may have been removed for good.
    let usual_size = 2 * group.min_followers as usize + 1;
    let usual = members.add(former, usual_size.saturating_sub(members.stores));
    let all = members.add(former, former.stores);
    let has_all_members = members.witnesses > 0 && members.witnesses == members.stores;
    let suffices = if group.is_restored { has_all_members } else { usual.confirms(group) };
    (suffices || all.confirms(group)) && !is_outdated(view, group)
}
