//! The rules of a group. They use no I/O and no clock, so that a simulation can test them.
//!
//! One invariant makes them safe: the leader waits for every incarnation that the group's key has,
//! or can still get from a swap that is under way. So each member has all acknowledged records and
//! may take over, and the old leader cannot acknowledge anything once it has done so. Times only
//! decide when a node counts as failed.
//!
//! A member that has lost a disk still acknowledges new records, but cannot lead until healed.

use std::collections::{BTreeMap, BTreeSet};

use spanlog::embedding::{Assignment, NodeRole};
use spanlog::report::ReplicationState::Leading;
use spanlog::report::{FollowerReport, Promotion, Replication};

use crate::keys::{Group, Node, Progress, View};

/// The lag up to which a follower may join the set, and the time that a member has to connect.
const PROMPT_MS: u64 = 500;

/// An incarnation that never connects. A leader waits for it while the key has too few members,
/// because an election would not ask the other nodes for what they have acknowledged.
const NOBODY: u64 = 1;

const OUTDATED: &str = "etcd lacks the epoch that this node knows: check --etcd and --etcd-prefix; \
                        if etcd has lost data, promote the node with the longest log by force";

/// What the agent has to do, in this order.
#[derive(Debug, Default)]
pub struct Decision {
    /// The role of the store. Without one, it keeps its role.
    pub assignment: Option<Assignment>,
    /// The next state of the group, if its key still has the revision of the view.
    pub swap: Option<Group>,
    /// What the key of this node should hold.
    pub node: Option<Node>,
}

/// Decides for one node.
#[derive(Clone, Debug)]
pub struct Decider {
    name: String,
    client_address: Option<String>,
    /// The lag from which a follower has failed. The rest of the lease is for replacing it.
    patience_ms: u64,
    /// The last incarnation of this node that etcd has had.
    registered: u64,
    leadership: Option<Leadership>,
    /// The revision that the last swap of this node expects. It may still succeed until the key has
    /// a later one, whatever etcd has answered.
    swap_revision: Option<i64>,
    /// Makes a leader hand over, and keeps other nodes from taking over.
    pub is_stopping: bool,
}

/// What a leader remembers of its epoch.
#[derive(Clone, Debug)]
struct Leadership {
    /// The assignment without the followers.
    assignment: Assignment,
    /// The followers that appends wait for, and when each was last connected.
    awaited: BTreeMap<u64, u64>,
}

/// The input of a decision.
#[derive(Clone, Copy)]
struct Facts<'a> {
    view: &'a View,
    report: &'a Replication,
    now_ms: u64,
}

impl Decider {
    pub fn new(name: String, client_address: Option<String>, lease_ms: u64) -> Self {
        Self {
            name,
            client_address,
            patience_ms: lease_ms * 2 / 3,
            registered: 0,
            leadership: None,
            swap_revision: None,
            is_stopping: false,
        }
    }

    /// Decides from a report that is newer than the view. There is no view while etcd is down.
    pub fn decide(&mut self, view: Option<&View>, report: &Replication, now_ms: u64) -> Decision {
        self.leadership
            .take_if(|leadership| leadership.assignment.incarnation != report.incarnation);
        let Some(view) = view else {
            // This ends a switchover that etcd could not complete.
            let stopped = self.leadership.as_ref().filter(|_| report.state != Leading);
            return Decision { assignment: stopped.map(Leadership::assign), ..Decision::default() };
        };
        // An earlier agent of the store may have sent one.
        self.swap_revision.get_or_insert(view.revision);
        let node = self.describe(view, report);
        let mut view = view.clone();
        match view.nodes.get_mut(&self.name) {
            Some(known) if known.incarnation == node.incarnation => {
                self.registered = node.incarnation;
                *known = node.clone();
            }
            // The later of two nodes keeps the name: usually it has replaced the other.
            Some(_) if self.registered == node.incarnation => {
                self.leadership = None;
                return wait(report, format!("another node has the address {}", self.name));
            }
            _ => {}
        }
        let mut decision = self.select_role(Facts { view: &view, report, now_ms });
        // If each node lacks a part of the log, they have to heal before one of them can lead.
        if let Some(Assignment { role: NodeRole::Waiting { .. }, peers, .. }) =
            &mut decision.assignment
        {
            for (name, other) in &view.nodes {
                if *name != self.name && other.group_id != 0 && other.group_id == report.group_id {
                    peers.push(name.clone());
                }
            }
        }
        if decision.swap.is_some() {
            self.swap_revision = Some(view.revision);
        }
        Decision { node: Some(node), ..decision }
    }

    fn describe(&self, view: &View, report: &Replication) -> Node {
        let is_electing = view.group.as_ref().is_none_or(|group| needs_election(view, group));
        Node {
            incarnation: report.incarnation,
            client_address: self.client_address.clone(),
            group_id: report.group_id,
            epoch: report.epoch,
            can_lead: report.can_lead,
            is_full: report.is_full,
            wants_to_lead: report.promotion == Promotion::Planned,
            progress: is_electing.then(|| progress(report)),
            lease: 0,
        }
    }

    fn select_role(&mut self, facts: Facts<'_>) -> Decision {
        let Facts { view, report, .. } = facts;
        let is_mine = |group: &Group| {
            report.group_id == group.group_id || report.group_id == 0 && report.epoch <= group.epoch
        };
        let current =
            view.group.as_ref().filter(|group| is_mine(group) && group.epoch >= report.epoch);
        if let Some(group) = current
            && group.leader == self.name
            && group.has(&self.name, report.incarnation)
        {
            return self.lead(facts, group);
        }
        self.leadership = None;
        let may_lead =
            report.can_lead && !self.is_stopping && view.has(&self.name, report.incarnation);
        if view.group.as_ref().is_some_and(|group| !is_mine(group)) {
            return wait(report, "the store belongs to another group");
        }
        // Force must not take acknowledged messages from a group that needs no help.
        let is_needless = view.group.as_ref().is_some_and(|group| {
            group.is_quorum(view.heirs(group).count()) && !group.has(&self.name, report.incarnation)
        });
        if may_lead && report.promotion == Promotion::Forced && !is_needless {
            return Decision { swap: Some(self.force(facts, current)), ..Decision::default() };
        }
        let decision = match current {
            Some(group) => self.follow(facts, group),
            None if view.group.is_some() => wait(report, OUTDATED),
            None => self.found(facts),
        };
        Decision { swap: decision.swap.filter(|_| may_lead), ..decision }
    }

    /// Elects the first leader.
    fn found(&self, facts: Facts<'_>) -> Decision {
        let Facts { view, report, .. } = facts;
        if view.nodes.values().any(|node| node.group_id != 0) || report.group_id != 0 {
            return wait(report, OUTDATED);
        }
        let needed = report.min_followers as usize + 1;
        let has_won = view.nodes.len() >= needed && best(view, |_| true) == Some(&self.name);
        let reason = match view.nodes.len() {
            count if count < needed => format!("a new group needs {needed} nodes, and has {count}"),
            _ => "the first leader is being elected".to_owned(),
        };
        Decision { swap: has_won.then(|| self.alone(facts)), ..wait(report, reason) }
    }

    fn force(&self, facts: Facts<'_>, current: Option<&Group>) -> Group {
        let Facts { view, report, .. } = facts;
        let is_safe =
            |group: &&Group| group.has(&self.name, report.incarnation) && !is_outdated(view, group);
        match current.filter(is_safe) {
            Some(group) => succeed(view, group, &self.name),
            None => self.alone(facts),
        }
    }

    /// Returns a group in which the log of this node is the truth.
    fn alone(&self, facts: Facts<'_>) -> Group {
        let Facts { view, report, .. } = facts;
        let new_id = if report.group_id == 0 { report.incarnation } else { report.group_id };
        let group_id = view.group.as_ref().map_or(new_id, |group| group.group_id);
        let epochs = view.nodes_of(group_id).map(|(_, node)| node.epoch);
        let epoch = epochs.chain(view.group.as_ref().map(|group| group.epoch)).max();
        let epoch = epoch.unwrap_or(0).saturating_add(1);
        Group {
            group_id,
            epoch,
            forced_epoch: if report.promotion == Promotion::Forced { epoch } else { 0 },
            leader: self.name.clone(),
            client_address: self.client_address.clone(),
            in_sync: BTreeMap::from([(self.name.clone(), report.incarnation)]),
            known: view.group.as_ref().map(|group| group.known.clone()).unwrap_or_default(),
            min_followers: report.min_followers,
            floor: progress(report),
        }
    }

    /// Follows the leader, and replaces it if it has failed.
    fn follow(&self, facts: Facts<'_>, group: &Group) -> Decision {
        let Facts { view, report, .. } = facts;
        let takeover = || succeed(view, group, &self.name);
        if needs_election(view, group) {
            return match elect(view, group) {
                Ok(name) => Decision {
                    swap: (*name == self.name).then(takeover),
                    ..wait(report, format!("{name} is being elected"))
                },
                Err(reason) => wait(report, reason),
            };
        }
        let heirs = || view.heirs(group);
        let is_next = heirs().any(|(name, _)| *name == self.name)
            && heirs().all(|(name, node)| *name != group.leader && node.is_full >= report.is_full)
            // Otherwise this would only stop nodes that work without etcd.
            && group.is_quorum(view.nodes_of(group.group_id).count())
            && !is_outdated(view, group);
        if group.leader == self.name {
            return wait(report, "this node has led before its restart, and waits for a successor");
        }
        let name = group.client_address.as_ref().unwrap_or(&group.leader).clone();
        let role = NodeRole::Follower { address: group.leader.clone(), name };
        let peers = self.peers(view, group);
        let assignment = Some(Assignment { role, peers, ..assignment(group, report) });
        Decision { assignment, swap: is_next.then(takeover), node: None }
    }

    fn peers(&self, view: &View, group: &Group) -> Vec<String> {
        let names = view.nodes_of(group.group_id).map(|(name, _)| name.clone());
        names.filter(|name| *name != self.name).collect()
    }

    /// Keeps the set up to date, and hands over if another node should lead.
    fn lead(&mut self, facts: Facts<'_>, group: &Group) -> Decision {
        let Facts { view, report, now_ms } = facts;
        let may_swap_late = self.swap_revision >= Some(view.revision);
        let mut leadership = match self.leadership.take() {
            Some(leadership) if leadership.assignment.epoch == group.epoch => leadership,
            // That swap may add members that this agent does not know.
            _ if may_swap_late && report.epoch == group.epoch => {
                return Decision { swap: Some(group.clone()), ..Decision::default() };
            }
            _ => Leadership::new(group, report, now_ms),
        };
        let mut wanted = followers(group);
        let others = view.nodes.values().map(|node| node.incarnation);
        wanted.extend(others.filter(|&incarnation| is_prompt(report, incarnation)));
        if !may_swap_late {
            leadership.awaited.retain(|incarnation, _| wanted.contains(incarnation));
        }
        for &incarnation in &wanted {
            leadership.awaited.entry(incarnation).or_insert(now_ms);
        }
        for (&incarnation, seen_ms) in &mut leadership.awaited {
            if connected(report, incarnation).is_some() {
                *seen_ms = now_ms;
            }
        }
        leadership.assignment.peers = self.peers(view, group);

        let mut next = self.with_current_members(facts, group, &leadership);
        let mut has_changed = next != *group || leadership.awaited.len() > wanted.len();
        let is_caught_up = |&incarnation: &u64| {
            connected(report, incarnation).is_some_and(|follower| follower.is_caught_up)
        };
        // Until then, only this node may have reached the epoch.
        if let Some(end) = report.acknowledged.filter(|_| followers(&next).iter().all(is_caught_up))
        {
            has_changed |= report.log_epoch > group.floor.log_epoch;
            let floor = Progress { log_epoch: report.log_epoch, position: end.get() };
            next.floor = floor.max(group.floor);
        }
        let mut decision =
            Decision { assignment: Some(leadership.assign()), ..Decision::default() };
        if let Some(name) = self.planned_successor(facts, group) {
            decision = wait(report, format!("{name} is taking over"));
            decision.swap = Some(succeed(view, &next, name));
        } else if let Some(name) = self.rescuer(facts, group, &leadership) {
            decision.swap = Some(succeed(view, group, name));
        } else if has_changed {
            decision.swap = Some(next);
        }
        self.leadership = Some(leadership);
        decision
    }

    /// Returns the group with the followers that have caught up, and without the failed ones.
    fn with_current_members(
        &self,
        facts: Facts<'_>,
        group: &Group,
        leadership: &Leadership,
    ) -> Group {
        let Facts { view, report, now_ms } = facts;
        let mut next = Group { min_followers: report.min_followers, ..group.clone() };
        for (name, node) in &view.nodes {
            let is_ready = |follower: &FollowerReport| {
                follower.is_in_sync && follower.is_caught_up && follower.lag_ms <= PROMPT_MS
            };
            if connected(report, node.incarnation).is_some_and(is_ready) {
                next.in_sync.insert(name.clone(), node.incarnation);
            }
        }
        next.known.extend(next.in_sync.keys().cloned());
        let is_alive = |_: &str, incarnation| match connected(report, incarnation) {
            Some(follower) => follower.lag_ms <= self.patience_ms,
            None => leadership.absence_ms(incarnation, now_ms) <= PROMPT_MS,
        };
        let is_registered = |name: &str, incarnation| view.has(name, incarnation);
        for is_kept in [&is_alive as &dyn Fn(&str, u64) -> bool, &is_registered] {
            let mut kept = next.in_sync.clone();
            kept.retain(|name, incarnation| *name == self.name || is_kept(name, *incarnation));
            // Unless appends resume, a smaller set only has fewer nodes that can take over.
            let prompt = kept.values().filter(|&&incarnation| is_prompt(report, incarnation));
            if next.is_quorum(prompt.count() + 1) {
                next.in_sync = kept;
            }
        }
        next
    }

    /// Returns the member that leads next although this node could continue.
    fn planned_successor<'a>(&self, facts: Facts<'a>, group: &'a Group) -> Option<&'a String> {
        let Facts { view, report, .. } = facts;
        let is_better = |node: &Node| node.wants_to_lead || report.is_full && !node.is_full;
        let heirs = view.heirs(group).filter(|(name, node)| {
            let is_due = is_better(node) && is_prompt(report, node.incarnation);
            **name != self.name && (is_due || self.is_stopping)
        });
        let rank = |node: &Node| (is_prompt(report, node.incarnation), !node.is_full);
        heirs.max_by_key(|(_, node)| (node.wants_to_lead, rank(node))).map(|(name, _)| name)
    }

    /// Returns a member on the other side of a partition that has left this node too few followers.
    fn rescuer<'a>(
        &self,
        facts: Facts<'a>,
        group: &'a Group,
        leadership: &Leadership,
    ) -> Option<&'a String> {
        let Facts { view, report, now_ms } = facts;
        let delay_ms = |&incarnation: &u64| match connected(report, incarnation) {
            Some(follower) => follower.lag_ms,
            None => leadership.absence_ms(incarnation, now_ms),
        };
        // Otherwise slow machines would hand over again and again before any follower connects.
        let failed_epochs = group.epoch.saturating_sub(group.floor.log_epoch).saturating_sub(1);
        let patience_ms = self.patience_ms << failed_epochs.min(3);
        let alive = leadership.awaited.keys().map(delay_ms).filter(|&ms| ms <= patience_ms);
        if group.is_quorum(alive.count() + 1) || !group.is_quorum(leadership.assignment.peers.len())
        {
            return None;
        }
        let heirs = view.heirs(group).filter(|(name, node)| {
            **name != self.name && !node.is_full && !is_prompt(report, node.incarnation)
        });
        // The next name, so that all members get a turn.
        heirs.map(|(name, _)| name).min_by_key(|&name| (*name < self.name, name))
    }
}

impl Leadership {
    fn new(group: &Group, report: &Replication, now_ms: u64) -> Self {
        let awaited = followers(group).into_iter().map(|incarnation| (incarnation, now_ms));
        Self { assignment: assignment(group, report), awaited: awaited.collect() }
    }

    fn assign(&self) -> Assignment {
        let role = NodeRole::Leader { in_sync: self.awaited.keys().copied().collect() };
        Assignment { role, ..self.assignment.clone() }
    }

    fn absence_ms(&self, incarnation: u64, now_ms: u64) -> u64 {
        self.awaited.get(&incarnation).map_or(0, |seen_ms| now_ms - seen_ms)
    }
}

/// Returns true if the registered nodes have all acknowledged records, given that the caller, which
/// is not registered, has a wrong disk. Either a member has not restarted, or one of
/// `min_followers` others is right.
pub fn has_whole_log(view: &View, group: &Group) -> bool {
    if is_outdated(view, group) {
        return false;
    }
    let is_valid = |node: &&Node| {
        node.can_lead && node.group_id == group.group_id && node.progress >= Some(group.floor)
    };
    let members = group.in_sync.keys().filter_map(|name| view.nodes.get(name));
    let valid = members.filter(is_valid).count();
    view.heirs(group).next().is_some() || valid >= group.min_followers.max(1) as usize
}

/// Returns true if etcd was restored from a backup, so that its epochs would be used twice.
fn is_outdated(view: &View, group: &Group) -> bool {
    view.nodes.values().any(|node| node.group_id == group.group_id && node.epoch > group.epoch)
}

/// Returns true if no member can take over, and one has restarted. The leader waits for its old
/// incarnation, so the acknowledged part of the log cannot grow during the election.
fn needs_election(view: &View, group: &Group) -> bool {
    let has_restarted = |(name, &incarnation): (&String, &u64)| {
        view.nodes.get(name).is_some_and(|node| node.incarnation != incarnation)
    };
    view.heirs(group).next().is_none() && group.in_sync.iter().any(has_restarted)
}

/// Returns the winner of an election, or the reason why there is none. A restarted member may have
/// a wrong disk, but one of `min_followers + 1` members has all acknowledged records.
fn elect<'a>(view: &'a View, group: &Group) -> Result<&'a String, String> {
    if is_outdated(view, group) {
        return Err(OUTDATED.to_owned());
    }
    let is_valid = |node: &Node| match node.group_id {
        // A first leader that has ended before it had saved its group.
        0 => node.progress == Some(group.floor),
        id => id == group.group_id && node.progress >= Some(group.floor),
    };
    let winner = best(view, is_valid);
    // A longer log that cannot lead may be the only right one, so it does not count.
    let is_longer = |node: &Node| {
        let is_ahead = winner.is_some_and(|winner| node.progress > view.nodes[winner].progress);
        is_ahead && node.group_id == group.group_id
    };
    let members = group.in_sync.keys().filter_map(|name| view.nodes.get(name));
    let votes = members.filter(|node| !is_longer(node)).count();
    if !group.is_quorum(votes) && votes < group.in_sync.len() {
        let names: Vec<&str> = group.in_sync.keys().map(String::as_str).collect();
        let needed = names.len().min(group.min_followers as usize + 1);
        return Err(format!("an election needs {needed} of the nodes {}", names.join(", ")));
    }
    winner.ok_or_else(|| "no node is known to have all acknowledged messages".to_owned())
}

/// Returns the valid node with the greatest log, once all nodes have published theirs.
fn best(view: &View, is_valid: impl Fn(&Node) -> bool) -> Option<&String> {
    if view.nodes.values().any(|node| node.progress.is_none()) {
        return None;
    }
    let valid = view.nodes.iter().filter(|(_, node)| node.can_lead && is_valid(node));
    valid.max_by_key(|(_, node)| node.progress).map(|(name, _)| name)
}

/// Returns the next epoch of `group`, with a registered node as its leader. If dead members remain,
/// nothing is acknowledged until the leader has replaced them.
fn succeed(view: &View, group: &Group, leader: &str) -> Group {
    let node = &view.nodes[leader];
    let mut next = Group {
        epoch: group.epoch.saturating_add(1),
        leader: leader.to_owned(),
        client_address: node.client_address.clone(),
        ..group.clone()
    };
    next.in_sync.insert(leader.to_owned(), node.incarnation);
    let mut registered = next.in_sync.clone();
    registered.retain(|name, incarnation| view.has(name, *incarnation));
    if group.is_quorum(registered.len()) {
        next.in_sync = registered;
    }
    next
}

/// Returns the incarnations for which the leader of `group` must wait.
fn followers(group: &Group) -> BTreeSet<u64> {
    let members = group.in_sync.iter().filter(|(name, _)| **name != group.leader);
    let nobody = (!group.is_quorum(group.in_sync.len())).then_some(NOBODY);
    members.map(|(_, &incarnation)| incarnation).chain(nobody).collect()
}

fn connected(report: &Replication, incarnation: u64) -> Option<&FollowerReport> {
    let mut followers = report.followers.iter();
    followers.find(|follower| follower.is_connected && follower.incarnation == incarnation)
}

fn is_prompt(report: &Replication, incarnation: u64) -> bool {
    connected(report, incarnation).is_some_and(|follower| follower.lag_ms <= PROMPT_MS)
}

fn progress(report: &Replication) -> Progress {
    Progress { log_epoch: report.log_epoch, position: report.flushed.get() }
}

/// Returns an assignment in the epoch of `group`, which still lacks its role and peers.
fn assignment(group: &Group, report: &Replication) -> Assignment {
    Assignment {
        incarnation: report.incarnation,
        group_id: group.group_id,
        epoch: group.epoch,
        role: NodeRole::Waiting { reason: String::new() },
        peers: Vec::new(),
    }
}

/// Makes the store wait, without teaching it a group or an epoch.
fn wait(report: &Replication, reason: impl Into<String>) -> Decision {
    let assignment = Assignment {
        incarnation: report.incarnation,
        group_id: report.group_id,
        epoch: report.epoch,
        role: NodeRole::Waiting { reason: reason.into() },
        peers: Vec::new(),
    };
    Decision { assignment: Some(assignment), ..Decision::default() }
}
