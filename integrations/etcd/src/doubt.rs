//! Keeps a node from acting on a state of the group that etcd has got from a backup
//! (`docs/design/replication.md`).
//!
//! Each node remembers the latest state, and writes it to an etcd that lacks it. A leader stops
//! waiting for a former member only after `min_followers` others, and half of the *voters*,
//! remember that change. So a state is the latest one if most of its voters know no other.
//!
//! The voters are the stores of the group, but follow a change of those only once it is remembered.
//! Until then, most of both have to answer, as in the joint consensus of Raft.
//!
//! A node asks them whenever it has connected to etcd. A backup also has the keys of nodes, so it
//! begins a new *round*, and only keys that repeat its number are answers.
//!
//! Those who do not answer may have states that never took effect, and that must not outrank later
//! ones. No epoch begins before half of the voters remember the previous one, so such a state is at
//! most one epoch ahead. The group skips that epoch before it continues without any member.

use std::collections::BTreeMap;

use crate::keys::{Group, Node, View};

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
    /// The last such round if only most voters have answered it, and the epoch that they confirmed.
    unanswered: Option<(u64, u64)>,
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
    pub fn is_resolved(&mut self, view: &View, group: &Group) -> bool {
        if let Some(round) = self.question.take_if(|&mut round| is_confirmed(view, group, round)) {
            self.unanswered = Some((round, group.epoch));
        }
        self.unanswered.take_if(|&mut (round, _)| have_all_answered(view, group, round));
        !self.is_open()
    }

    /// Returns an epoch from which on no state can have been lost with etcd.
    pub fn safe_epoch(&self) -> u64 {
        self.unanswered.map_or(0, |(_, epoch)| epoch.saturating_add(2))
    }

    /// Returns true while this node awaits answers.
    pub fn is_open(&self) -> bool {
        self.question.is_some()
    }
}

/// Returns true if a node has a doubt that the registered ones cannot resolve.
pub fn lacks_answers(view: &View, node: &Node) -> bool {
    // Every registered node has answered the round before the first one.
    let can_be_confirmed = |group| is_confirmed(view, group, 0);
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

/// Returns true if so many voters `count` that the others cannot confirm a state without them.
pub fn has_enough_voters(view: &View, group: &Group, count: impl Fn(&Node) -> bool) -> bool {
    let nodes = view.identify(group, &group.voters);
    let is_missing = |name: &&String| !nodes.get(name).is_some_and(|node| count(node));
    let missing = group.voters.keys().filter(is_missing).count();
    // Even a small group has to survive the loss of `min_followers` nodes.
    2 * missing <= group.voters.len() || !group.is_quorum(missing)
}

/// Returns true if enough voters are registered to remember a change.
pub fn can_be_remembered(view: &View, group: &Group) -> bool {
    has_enough_voters(view, group, |node| [0, group.group_id].contains(&node.group_id))
}

/// Returns true if so many voters remember the epoch of `group` that the next one may begin.
pub fn is_epoch_remembered(view: &View, group: &Group) -> bool {
    has_enough_voters(view, group, |node| {
        [0, group.group_id].contains(&node.group_id) && node.epoch >= group.epoch
    })
}

/// Returns true if no earlier state can be confirmed anymore. Requires: the caller leads `group`.
pub fn is_remembered(view: &View, group: &Group) -> bool {
    let remembers = |node: &Node| {
        node.group_id == group.group_id
            && (node.epoch, node.version) == (group.epoch, group.version)
    };
    let followers = view.nodes.iter().filter(|(name, node)| {
        **name != group.leader && group.has(name, node.incarnation) && remembers(node)
    });
    group.is_quorum(followers.count() + 1) && has_enough_voters(view, group, remembers)
}

fn have_all_answered(view: &View, group: &Group, round: u64) -> bool {
    let have_answered = |stores: &BTreeMap<String, u64>| {
        let nodes = view.identify(group, stores);
        stores.keys().all(|name| nodes.get(name).is_some_and(|node| node.round >= round))
    };
    have_answered(&group.voters) && have_answered(&group.stores) && !is_outdated(view, group)
}

fn is_confirmed(view: &View, group: &Group, round: u64) -> bool {
    // A later state may have made the stores its voters.
    let confirms = |stores| has_answers(view, group, stores, round);
    confirms(&group.voters) && confirms(&group.stores) && !is_outdated(view, group)
}

/// Returns true if so many of `stores` have answered that the others cannot have continued alone.
fn has_answers(view: &View, group: &Group, stores: &BTreeMap<String, u64>, round: u64) -> bool {
    let nodes = view.identify(group, stores);
    // The stores whose nodes have answered, perhaps from another store.
    let mut answers = 0;
    // The stores that have answered themselves.
    let mut witnesses = 0;
    for (name, store) in stores {
        let answer = nodes.get(name).filter(|node| node.round >= round);
        answers += usize::from(answer.is_some());
        witnesses += usize::from(answer.is_some_and(|node| node.store == *store));
    }
    let others = stores.len() - witnesses;
    let has_few_others = witnesses > 0 && !group.is_quorum(others);
    // A store that was replaced has forgotten everything, and waiting for it is useless.
    witnesses > others || has_few_others || answers == stores.len()
}
