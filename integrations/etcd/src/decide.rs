//! The rules of a group. They use no I/O and no clock, so that a simulation can test them.
//!
//! One invariant makes them safe: the leader waits for every incarnation that the group's key has,
//! or can still get from a swap that is under way. So each member has all acknowledged records and
//! may take over, and the old leader cannot acknowledge anything once it has done so. Times only
//! decide when a node counts as failed.
//!
//! A member that has lost a disk still acknowledges new records, but cannot lead until healed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use spanlog::embedding::{Assignment, NodeRole};
use spanlog::report::ReplicationState::Leading;
use spanlog::report::{FollowerReport, Promotion, Replication};

use crate::doubt::{
    Doubt, OUTDATED, can_be_remembered, has_enough_voters, is_epoch_remembered, is_outdated,
    is_remembered,
};
use crate::election::{best, elect, needs_election, takeover_cost};
use crate::keys::{Group, Memory, Node, Progress, View};
use crate::pace::{Paces, connected};

/// The lag up to which a follower may join the set, and the time that a member has to connect.
const PROMPT_MS: u64 = 500;

/// The absence after which a former member counts as removed. It outlasts a shutdown of one node
/// after the other, so that any majority of them can start again.
pub const FORGET_MS: u64 = 60_000;

/// An incarnation that never connects. A leader waits for it while the key has too few members,
/// because an election would not ask the other nodes for what they have acknowledged. It also
/// stands for the members of earlier states, which a new leader does not know.
const NOBODY: u64 = 1;

/// What the agent has to do, in this order.
#[derive(Debug, Default)]
pub struct Decision {
    /// The role of the store. Without one, it keeps its role.
    pub assignment: Option<Assignment>,
    /// The next state of the group, if its key still has the revision of the view.
    pub swap: Option<Group>,
    /// What the key of this node should hold.
    pub node: Option<Node>,
    /// The value of the key [`ROUND`](crate::keys::ROUND), if the node can have no key.
    pub round: Option<u64>,
    /// A swap waits for the other nodes to save the present state.
    pub is_pending: bool,
}

/// Decides for one node.
#[derive(Clone, Debug)]
pub struct Decider {
    identity: Identity,
    /// The agent saves this before it applies a decision, unless that deposes the node.
    memory: Memory,
    /// The epoch and the version in the agent's file, while it cannot save later ones.
    last_saved: Option<(u64, u64)>,
    doubt: Doubt,
    /// The lag from which a follower has failed. The rest of the lease is for replacing it.
    patience_ms: u64,
    leadership: Option<Leadership>,
    /// The revision that the last swap of this node expects. It may still succeed until the key has
    /// a later one, whatever etcd has answered.
    swap_revision: Option<i64>,
    /// Likewise for a swap of an earlier agent of the store.
    first_revision: Option<i64>,
    stage: Stage,
    /// Another node was running under this name, so this one is probably there by mistake.
    is_refused: bool,
}

/// How a node appears to others.
#[derive(Clone, Debug)]
pub struct Identity {
    pub name: String,
    /// See [`Node::site`].
    pub site: String,
    pub client_address: Option<String>,
}

/// How far a node is on its way out of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Running,
    /// It hands over if it leads, and does not take over.
    Yielding,
    /// It then also stops to acknowledge records.
    Stopping,
    /// It may have told the group where its log ends, and never takes a role again.
    Stopped,
}

/// What a leader remembers of its epoch.
#[derive(Clone, Debug)]
struct Leadership {
    /// The assignment without the followers.
    assignment: Assignment,
    /// The followers that appends wait for, and when each was last connected.
    awaited: BTreeMap<u64, u64>,
    /// The followers in all states since the last one that enough nodes remember.
    recent: BTreeSet<u64>,
    /// The former members that are not registered, and since when.
    departed: BTreeMap<String, u64>,
    paces: Paces,
}

/// The input of a decision.
#[derive(Clone, Copy)]
struct Facts<'a> {
    view: &'a View,
    report: &'a Replication,
    now_ms: u64,
}

impl Decider {
    pub fn new(identity: Identity, memory: Memory, lease_ms: u64) -> Self {
        Self {
            identity,
            memory,
            last_saved: None,
            doubt: Doubt::default(),
            patience_ms: lease_ms * 2 / 3,
            leadership: None,
            swap_revision: None,
            first_revision: None,
            stage: Stage::Running,
            is_refused: false,
        }
    }

    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Tells the decider what the file has after the last decision. Returns false if that has
    /// described the node with a state that a restart would forget.
    pub fn note_saved(&mut self, saved: Option<&Memory>) -> bool {
        let had_failed = self.last_saved.is_some();
        let saved = saved.and_then(|memory| memory.group.as_ref());
        self.last_saved = (saved != self.memory.group.as_ref()).then(|| number_of(saved));
        had_failed || self.last_saved.is_none()
    }

    /// Continues with a later `stage`.
    pub fn advance(&mut self, stage: Stage) {
        self.stage = self.stage.max(stage);
    }

    /// Decides from a report that is newer than the view. There is no view while etcd is down.
    pub fn decide(&mut self, view: Option<&View>, report: &Replication, now_ms: u64) -> Decision {
        self.leadership
            .take_if(|leadership| leadership.assignment.incarnation != report.incarnation);
        // The store has stayed open since an earlier agent, and may take a role again.
        self.memory.stopped.take_if(|(stopped, _)| *stopped == report.incarnation);
        let Some(view) = view else {
            if self.stage >= Stage::Stopping {
                return self.stop(report, None);
            }
            // This ends a switchover that etcd could not complete.
            let stopped = self.leadership.as_ref().filter(|_| report.state != Leading);
            return Decision { assignment: stopped.map(Leadership::assign), ..Decision::default() };
        };
        // An earlier agent of the store may have sent one.
        self.swap_revision.get_or_insert(view.revision);
        self.first_revision.get_or_insert(view.revision);
        let lost = self.remember(view, report);
        let round = self.doubt.next_round(view, lost.is_some());
        if self.is_copy(view, round) {
            self.change_identity(report);
        }
        let node = self.describe(view, report, round);
        let name = &self.identity.name;
        let mut view = view.clone();
        match view.nodes.get(name) {
            Some(holder) if holder.incarnation == node.incarnation => {
                view.nodes.insert(name.clone(), node.clone());
            }
            Some(holder) if self.is_refused || !may_replace(&view, name, &node, holder) => {
                return self.yield_name(&view, holder, report, round);
            }
            None if self.is_refused => {
                let reason = format!("another node had the address {name}: restart to replace it");
                return wait(report, reason);
            }
            _ => {}
        }
        let facts = Facts { view: &view, report, now_ms };
        let mut decision = match lost {
            // The store keeps its role meanwhile, as it does without etcd.
            Some(group) => Decision { swap: Some(group), ..Decision::default() },
            None => self.decide_with_state(facts),
        };
        // If each node lacks a part of the log, they have to heal before one of them can lead.
        if let Some(Assignment { role: NodeRole::Waiting { .. }, peers, .. }) =
            &mut decision.assignment
        {
            for (name, other) in &view.nodes {
                if *name != self.identity.name
                    && other.group_id != 0
                    && other.group_id == report.group_id
                {
                    peers.push(name.clone());
                }
            }
        }
        if decision.swap.is_some() {
            self.swap_revision = Some(view.revision);
        }
        Decision { node: Some(node), ..decision }
    }

    /// Remembers the state in etcd. Returns the remembered one instead if etcd has lost it.
    fn remember(&mut self, view: &View, report: &Replication) -> Option<Group> {
        let known = self.memory.group.as_ref();
        let Some(group) = &view.group else {
            return known.filter(|known| known.group_id == report.group_id).cloned();
        };
        if known.is_some_and(|known| known.supersedes(group)) {
            return known.cloned();
        }
        if [0, group.group_id].contains(&report.group_id) && known != Some(group) {
            self.memory.group = Some(group.clone());
            self.memory.is_clone &= !group.has(&self.identity.name, report.incarnation);
        }
        self.memory.stopped.take_if(|(stopped, _)| {
            let is_member = group.in_sync.values().any(|member| member == stopped);
            !is_member || group.stopped.contains_key(stopped)
        });
        None
    }

    /// Returns true if a node that has answered this `round` has a better claim to the identity of
    /// the store, because one of them has a copy of the other's disk.
    fn is_copy(&self, view: &View, round: u64) -> bool {
        let Identity { name, site, .. } = &self.identity;
        let store = self.memory.store;
        let is_listed =
            |name| view.group.as_ref().is_some_and(|group| group.stores.get(name) == Some(&store));
        view.nodes.iter().any(|(other, node)| {
            let is_twin = node.store == store && node.site != *site && node.round >= round;
            is_twin && (is_listed(other), other) > (is_listed(name), name)
        })
    }

    fn change_identity(&mut self, report: &Replication) {
        // The incarnation alone may be what the first identity was taken from.
        self.memory.store = self.memory.store.wrapping_add(report.incarnation);
    }

    /// Waits for the name of this node, and asks whether its `holder` is running. If so, this node
    /// must not take its place when that restarts, unless it has a log of its own of this group.
    fn yield_name(
        &mut self,
        view: &View,
        holder: &Node,
        report: &Replication,
        round: u64,
    ) -> Decision {
        self.leadership = None;
        let has_answered = holder.round >= round;
        if has_answered && holder.store == self.memory.store {
            self.change_identity(report);
            self.memory.is_clone = true;
        }
        let has_log = view.group.as_ref().is_some_and(|group| group.group_id == report.group_id);
        self.is_refused |= has_answered && (self.memory.is_clone || !has_log);
        let reason = format!("another node has the address {}", self.identity.name);
        Decision {
            round: (view.round < round && !has_answered).then_some(round),
            ..wait(report, reason)
        }
    }

    /// Ends the role of the node. A member then tells its `group` where its log ends, or keeps that
    /// for its next start. The leader waits for it, so no later record is acknowledged while it is
    /// a member.
    fn stop(&mut self, report: &Replication, group: Option<&Group>) -> Decision {
        self.stage = Stage::Stopped;
        self.leadership = None;
        let mut decision = wait(report, "the node is stopping");
        let is_known = group.is_some_and(|group| group.stopped.contains_key(&report.incarnation));
        let known = self.memory.group.as_ref();
        let is_member =
            known.is_some_and(|known| known.has(&self.identity.name, report.incarnation));
        if !is_member || is_known || !is_idle(report) || !report.can_lead {
            return decision;
        }
        self.memory.stopped = Some((report.incarnation, progress(report)));
        decision.swap = group.cloned().map(|mut next| {
            next.stopped.extend(self.memory.stopped);
            next
        });
        decision
    }

    fn describe(&self, view: &View, report: &Replication, round: u64) -> Node {
        let is_electing = view.group.as_ref().is_none_or(|group| needs_election(view, group));
        // A leader that is leaving stays until it has chosen its successor.
        let is_staying = self.stage == Stage::Running || self.leadership.is_some();
        // The original may have acknowledged more, so the log of a clone proves nothing.
        let vote = if self.memory.is_clone { Progress::default() } else { progress(report) };
        let leads = view.group.as_ref().is_some_and(|group| {
            group.leader == self.identity.name && group.has(&group.leader, report.incarnation)
        });
        let has_history = leads || Some(report.start) <= report.leader_start;
        let (epoch, version) = self.last_saved.unwrap_or(number_of(self.memory.group.as_ref()));
        // The store saves an epoch only when it writes a record in it.
        let store_epoch = if self.last_saved.is_some() { report.log_epoch } else { report.epoch };
        Node {
            incarnation: report.incarnation,
            store: self.memory.store,
            site: self.identity.site.clone(),
            client_address: self.identity.client_address.clone().filter(|_| is_staying),
            group_id: report.group_id,
            epoch: epoch.max(store_epoch),
            version,
            round,
            is_in_doubt: self.doubt.is_open(),
            can_lead: report.can_lead && is_staying && !self.memory.is_clone,
            is_full: report.is_full,
            start: if has_history { 0 } else { report.start.get() },
            is_receiving: report.is_receiving,
            stopped: self.memory.stopped.filter(|(stopped, _)| *stopped != report.incarnation),
            wants_to_lead: report.promotion == Promotion::Planned,
            progress: is_electing.then_some(vote),
            lease: 0,
        }
    }

    /// Selects the role. Only force changes a state that may not be the latest one.
    fn decide_with_state(&mut self, facts: Facts<'_>) -> Decision {
        let Facts { view, report, .. } = facts;
        let Some(group) = &view.group else { return self.select_role(facts, false) };
        let is_latest = self.doubt.is_resolved(view, group);
        let mut decision = self.select_role(facts, is_latest);
        let Some(next) = decision.swap.as_mut().filter(|next| *next != group) else {
            return decision;
        };
        next.follow_on(group);
        if next.forced_epoch > group.forced_epoch {
            return decision;
        }
        if is_latest {
            decision.swap = self.order_after_lost(view, group, next);
            decision.is_pending = decision.swap.is_none();
            if let Some(leadership) = self.leadership.as_ref().filter(|_| decision.is_pending) {
                // It does not begin a hand-over that may never be completed.
                decision.assignment = Some(leadership.assign());
            }
            return decision;
        }
        if next.leader != self.identity.name || next.epoch == group.epoch {
            return Decision { swap: None, ..decision };
        }
        let names: BTreeSet<&String> = group.voters.keys().chain(group.stores.keys()).collect();
        let names: Vec<&str> = names.into_iter().map(String::as_str).collect();
        wait(report, format!("most of the nodes {} must confirm etcd's state", names.join(", ")))
    }

    /// Returns the state that can follow `group` now in place of `next`. It outranks all that etcd
    /// may have lost by the time that a member is no longer waited for.
    fn order_after_lost(&self, view: &View, group: &Group, next: &Group) -> Option<Group> {
        let mut next = next.clone();
        let safe_epoch = group.safe_epoch.max(self.doubt.safe_epoch());
        if next.epoch == group.epoch {
            let is_kept = |(name, member): (&String, &u64)| next.has(name, *member);
            if safe_epoch <= group.epoch || group.in_sync.iter().all(is_kept) {
                return Some(next);
            }
            next = self.succeed_itself(view, group)?;
            next.follow_on(group);
        }
        is_epoch_remembered(view, group).then_some(Group { safe_epoch, ..next })
    }

    /// Returns the next epoch of a `group` that this node leads, once it is registered.
    fn succeed_itself(&self, view: &View, group: &Group) -> Option<Group> {
        let name = &self.identity.name;
        let is_registered = group.in_sync.get(name).is_some_and(|&member| view.has(name, member));
        is_registered.then(|| succeed(view, group, name))
    }

    fn select_role(&mut self, facts: Facts<'_>, is_latest: bool) -> Decision {
        let Facts { view, report, .. } = facts;
        let is_mine = |group: &Group| {
            report.group_id == group.group_id || report.group_id == 0 && report.epoch <= group.epoch
        };
        let current =
            view.group.as_ref().filter(|group| is_mine(group) && group.epoch >= report.epoch);
        let joined = current.filter(|group| group.has(&self.identity.name, report.incarnation));
        let led = joined.filter(|group| group.leader == self.identity.name);
        if self.stage == Stage::Stopping
            && (self.leadership.is_none()
                || led.is_none_or(|group| self.planned_successor(facts, group).is_none()))
        {
            self.stage = Stage::Stopped;
        }
        if self.stage == Stage::Stopped {
            return self.stop(report, joined);
        }
        if let Some(next) = joined.and_then(|group| self.revoke_stop(facts, group)) {
            return Decision { swap: Some(next), ..Decision::default() };
        }
        if let Some(group) = led.filter(|group| group.safe_epoch <= group.epoch) {
            return self.lead(facts, group);
        }
        self.leadership = None;
        let is_registered = view.has(&self.identity.name, report.incarnation);
        let may_lead = report.can_lead && self.stage == Stage::Running && is_registered;
        let is_forced = may_lead && report.promotion == Promotion::Forced;
        if let Some(group) = led.filter(|_| !is_forced) {
            let swap = self.succeed_itself(view, group);
            return Decision { swap, ..wait(report, "the group is skipping an epoch") };
        }
        if view.group.as_ref().is_some_and(|group| !is_mine(group)) {
            return wait(report, "the store belongs to another group than etcd's key state");
        }
        // Force must not take acknowledged messages from a group that needs no help.
        let is_needless = view.group.as_ref().is_some_and(|group| {
            group.is_quorum(view.heirs(group).count())
                && !group.has(&self.identity.name, report.incarnation)
        });
        if is_forced && !is_needless {
            let is_intact = |group: &&Group| {
                is_latest && !is_outdated(view, group) && is_epoch_remembered(view, group)
            };
            let next = match joined.filter(is_intact) {
                Some(group) => succeed(view, group, &self.identity.name),
                None => self.alone(facts),
            };
            return Decision { swap: Some(next), ..Decision::default() };
        }
        let decision = match current {
            Some(group) => self.follow(facts, group),
            None if view.group.is_some() => wait(report, OUTDATED),
            None => self.found(facts),
        };
        Decision { swap: decision.swap.filter(|_| may_lead), ..decision }
    }

    /// Returns the state that has to replace `group` before a member that an earlier agent may have
    /// stopped takes a role again. That agent's swap may still be under way.
    fn revoke_stop(&self, facts: Facts<'_>, group: &Group) -> Option<Group> {
        let Facts { view, report, .. } = facts;
        let mut next = group.clone();
        let has_stopped = next.stopped.remove(&report.incarnation).is_some();
        let may_stop_late = is_idle(report) && self.first_revision == Some(view.revision);
        (has_stopped || may_stop_late).then_some(next)
    }

    /// Elects the first leader.
    fn found(&self, facts: Facts<'_>) -> Decision {
        let Facts { view, report, .. } = facts;
        if view.nodes.values().any(|node| node.group_id != 0) || report.group_id != 0 {
            return wait(report, OUTDATED);
        }
        let needed = report.min_followers as usize + 1;
        let has_won =
            view.nodes.len() >= needed && best(view, |_| true) == Some(&self.identity.name);
        let reason = match view.nodes.len() {
            count if count < needed => format!("a new group needs {needed} nodes, and has {count}"),
            _ => "the first leader is being elected".to_owned(),
        };
        Decision { swap: has_won.then(|| self.alone(facts)), ..wait(report, reason) }
    }

    /// Returns a group in which the log of this node is the truth.
    fn alone(&self, facts: Facts<'_>) -> Group {
        let Facts { view, report, .. } = facts;
        let new_id = if report.group_id == 0 { report.incarnation } else { report.group_id };
        let group_id = view.group.as_ref().map_or(new_id, |group| group.group_id);
        let epochs = view.nodes_of(group_id).map(|(_, node)| node.epoch);
        let epoch = epochs.chain(view.group.as_ref().map(|group| group.epoch)).max();
        let epoch = epoch.unwrap_or(0).saturating_add(1);
        let stores = BTreeMap::from([(self.identity.name.clone(), self.memory.store)]);
        Group {
            group_id,
            epoch,
            version: view.nodes_of(group_id).map(|(_, node)| node.version).max().unwrap_or(0),
            forced_epoch: if report.promotion == Promotion::Forced { epoch } else { 0 },
            safe_epoch: 0,
            leader: self.identity.name.clone(),
            client_address: self.identity.client_address.clone(),
            in_sync: BTreeMap::from([(self.identity.name.clone(), report.incarnation)]),
            voters: stores.clone(),
            stores,
            stopped: BTreeMap::new(),
            known: view.group.as_ref().map(|group| group.known.clone()).unwrap_or_default(),
            min_followers: report.min_followers,
            floor: progress(report),
        }
    }

    /// Follows the leader, and replaces it if it has failed.
    fn follow(&self, facts: Facts<'_>, group: &Group) -> Decision {
        let Facts { view, report, .. } = facts;
        let takeover = || succeed(view, group, &self.identity.name);
        if needs_election(view, group) {
            return match elect(view, group) {
                Ok(name) => Decision {
                    swap: (*name == self.identity.name).then(takeover),
                    ..wait(report, format!("{name} is being elected"))
                },
                Err(reason) => wait(report, reason),
            };
        }
        let heirs = || view.heirs(group);
        let cost = |node| takeover_cost(view, node);
        let least_cost = heirs().map(|(_, node)| cost(node)).min();
        let is_next = heirs()
            .any(|(name, node)| *name == self.identity.name && Some(cost(node)) == least_cost)
            && heirs().all(|(name, _)| *name != group.leader)
            // Otherwise this would only stop nodes that work without etcd.
            && group.is_quorum(view.nodes_of(group.group_id).count())
            && can_be_remembered(view, group)
            && !is_outdated(view, group);
        if group.leader == self.identity.name {
            return wait(report, "this node has led before its restart, and waits for a successor");
        }
        let name = group.client_address.as_ref().unwrap_or(&group.leader).clone();
        let role = NodeRole::Follower { address: group.leader.clone(), name };
        let peers = self.peers(view, group);
        let assignment = Some(Assignment { role, peers, ..assignment(group, report) });
        Decision { assignment, swap: is_next.then(takeover), ..Decision::default() }
    }

    fn peers(&self, view: &View, group: &Group) -> Vec<String> {
        let names = view.nodes_of(group.group_id).map(|(name, _)| name.clone());
        names.filter(|name| *name != self.identity.name).collect()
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
            _ => Leadership::new(facts, group, self.patience_ms),
        };
        leadership.observe(facts, group);
        let mut wanted = leadership.recent.clone();
        let too_slow = leadership.too_slow(report, group);
        let others = view.nodes.values().map(|node| node.incarnation);
        wanted.extend(others.filter(|node| is_prompt(report, *node) && !too_slow.contains(node)));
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
        } else if let Some(name) = self.faster_successor(facts, group, &leadership) {
            decision.swap = Some(succeed(view, group, name));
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
        let min_followers = report.min_followers;
        let mut next = Group { min_followers, ..group.clone() };
        if is_remembered(view, group) {
            next.voters.clone_from(&group.stores);
        }
        leadership.forget_departed(&mut next, now_ms);
        next.stores.insert(self.identity.name.clone(), self.memory.store);
        let too_slow = leadership.too_slow(report, group);
        for (name, node) in &view.nodes {
            let is_ready = |follower: &FollowerReport| {
                follower.is_in_sync && follower.is_caught_up && follower.lag_ms <= PROMPT_MS
            };
            if connected(report, node.incarnation).is_some_and(is_ready)
                && !too_slow.contains(&node.incarnation)
            {
                next.admit(view, name);
            }
        }
        next.known.extend(next.in_sync.keys().cloned());
        let is_alive = |_: &str, incarnation| match connected(report, incarnation) {
            Some(follower) => follower.lag_ms <= self.patience_ms,
            None => leadership.absence_ms(incarnation, now_ms) <= PROMPT_MS,
        };
        // After etcd has lost their keys, the nodes register at different times.
        let may_register = self.doubt.safe_epoch() > group.epoch;
        let is_registered = |name: &str, incarnation| {
            view.has(name, incarnation) || may_register && is_prompt(report, incarnation)
        };
        let keeps_pace = |_: &str, incarnation| !too_slow.contains(&incarnation);
        let has_voters = can_be_remembered(view, group);
        for is_kept in [&is_alive as &dyn Fn(&str, u64) -> bool, &is_registered, &keeps_pace] {
            let mut kept = next.in_sync.clone();
            kept.retain(|name, incarnation| {
                *name == self.identity.name || is_kept(name, *incarnation)
            });
            // Unless appends resume, a smaller set only has fewer nodes that can take over.
            let prompt = kept.values().filter(|&&incarnation| is_prompt(report, incarnation));
            if next.is_quorum(prompt.count() + 1) && has_voters {
                next.in_sync = kept;
            }
        }
        next
    }

    /// Returns the member that leads next although this node could continue.
    fn planned_successor<'a>(&self, facts: Facts<'a>, group: &'a Group) -> Option<&'a String> {
        let report = facts.report;
        if !can_be_remembered(facts.view, group) {
            return None;
        }
        self.best_heir(facts, group, |node| {
            let is_better = node.wants_to_lead || report.is_full && !node.is_full;
            is_better && is_prompt(report, node.incarnation) || self.stage != Stage::Running
        })
    }

    /// Returns a member that is much faster than this node. It takes over as after a failure,
    /// because an orderly end of the leadership would wait for the slow disk.
    fn faster_successor<'a>(
        &self,
        facts: Facts<'a>,
        group: &'a Group,
        leadership: &Leadership,
    ) -> Option<&'a String> {
        let report = facts.report;
        if !leadership.too_slow(report, group).contains(&report.incarnation) {
            return None;
        }
        self.best_heir(facts, group, |node| {
            let is_swift = leadership.paces.is_swift(report, node.incarnation);
            is_swift && is_prompt(report, node.incarnation) && !node.is_full
        })
    }

    /// Returns the best of the other members for which `is_due` is true.
    fn best_heir<'a>(
        &self,
        facts: Facts<'a>,
        group: &'a Group,
        is_due: impl Fn(&Node) -> bool,
    ) -> Option<&'a String> {
        let Facts { view, report, .. } = facts;
        let heirs =
            view.heirs(group).filter(|(name, node)| **name != self.identity.name && is_due(node));
        let rank = |node: &Node| (Reverse(node.cost()), is_prompt(report, node.incarnation));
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
        let is_receiving = |member| {
            view.nodes.values().any(|node| node.incarnation == member && node.is_receiving)
        };
        let delay_ms = |&incarnation: &u64| match connected(report, incarnation) {
            _ if is_receiving(incarnation) => 0,
            Some(follower) => leadership.paces.stalled_ms(follower),
            None => leadership.absence_ms(incarnation, now_ms),
        };
        // Otherwise slow machines would hand over again and again before any follower connects.
        let failed_epochs = group.epoch.saturating_sub(group.floor.log_epoch).saturating_sub(1);
        let patience_ms = self.patience_ms << failed_epochs.min(3);
        let is_alive = |incarnation: &u64| delay_ms(incarnation) <= patience_ms;
        let alive = leadership.awaited.keys().copied().filter(is_alive).count();
        if group.is_quorum(alive + 1) || !group.is_quorum(leadership.assignment.peers.len()) {
            return None;
        }
        // A successor that needs the followers which are catching up would wait as long. It may
        // even have ended, and still have its lease.
        let nodes = || view.nodes.iter().filter(|(name, _)| **name != self.identity.name);
        let members = nodes().filter(|(name, node)| group.has(name, node.incarnation)).count();
        let is_catching_up = |node: &Node| {
            let follower = connected(report, node.incarnation);
            follower.is_some_and(|one| !one.is_in_sync && is_alive(&one.incarnation))
        };
        let catching_up = nodes().filter(|(_, node)| is_catching_up(node)).count();
        if group.is_quorum(alive + catching_up + 1) && !group.is_quorum(members) {
            return None;
        }
        let heirs = view.heirs(group).filter(|(name, node)| {
            **name != self.identity.name && !node.is_full && !is_prompt(report, node.incarnation)
        });
        // After a failure, the next name, so that all members get a turn.
        let cost = |node: &Node| (failed_epochs == 0).then_some(node.cost());
        let rank = |name: &'a String, node| (cost(node), *name < self.identity.name, name);
        heirs.min_by_key(|&(name, node)| rank(name, node)).map(|(name, _)| name)
    }
}

impl Leadership {
    fn new(facts: Facts<'_>, group: &Group, patience_ms: u64) -> Self {
        let Facts { view, report, now_ms } = facts;
        // A member saves a new epoch before it acknowledges anything, which is as good as
        // remembering the state.
        let is_member = |node: &Node| group.in_sync.values().any(|&one| one == node.incarnation);
        let members_suffice =
            report.epoch < group.epoch && has_enough_voters(view, group, is_member);
        let awaited = followers(group).into_iter().map(|incarnation| (incarnation, now_ms));
        Self {
            assignment: assignment(group, report),
            awaited: awaited.collect(),
            recent: if members_suffice { BTreeSet::new() } else { BTreeSet::from([NOBODY]) },
            departed: BTreeMap::new(),
            paces: Paces::new(patience_ms, now_ms),
        }
    }

    fn observe(&mut self, facts: Facts<'_>, group: &Group) {
        let Facts { view, report, now_ms } = facts;
        let members = followers(group);
        if is_remembered(view, group) {
            self.recent.clear();
        }
        self.recent.extend(&members);
        let is_running = |member| view.nodes.values().any(|node| node.incarnation == member);
        self.paces.observe(report, &members, is_running, now_ms);
        let has_departed =
            |name: &&String| !group.in_sync.contains_key(*name) && !view.nodes.contains_key(*name);
        let since_ms = |name| self.departed.get(name).copied().unwrap_or(now_ms);
        let departed = group.stores.keys().filter(has_departed);
        self.departed = departed.map(|name| (name.clone(), since_ms(name))).collect();
    }

    /// Removes the stores that have long been absent, so that they are not missed as voters. As
    /// many remain as it takes to outvote `min_followers` lost ones.
    fn forget_departed(&self, next: &mut Group, now_ms: u64) {
        let surplus = next.stores.len().saturating_sub(2 * next.min_followers as usize + 1);
        let removed = self.departed.iter().filter(|(_, since_ms)| now_ms - **since_ms >= FORGET_MS);
        for (name, _) in removed.take(surplus) {
            next.stores.remove(name);
        }
    }

    /// Returns the slow nodes, if enough members are much faster. Otherwise nothing would be won.
    fn too_slow(&self, report: &Replication, group: &Group) -> BTreeSet<u64> {
        let swift = group.in_sync.values().filter(|&&member| self.paces.is_swift(report, member));
        if group.is_quorum(swift.count()) { self.paces.slow().collect() } else { BTreeSet::new() }
    }

    fn assign(&self) -> Assignment {
        let role = NodeRole::Leader { in_sync: self.awaited.keys().copied().collect() };
        Assignment { role, ..self.assignment.clone() }
    }

    fn absence_ms(&self, incarnation: u64, now_ms: u64) -> u64 {
        self.awaited.get(&incarnation).map_or(0, |seen_ms| now_ms - seen_ms)
    }
}

/// Returns true if `node` may take the key with its `name` from the `holder`. That has ended if it
/// had the same site. Otherwise the one that matters more to the group keeps the name, and the
/// earlier of two equal ones.
fn may_replace(view: &View, name: &str, node: &Node, holder: &Node) -> bool {
    let rank = |node: &Node| match &view.group {
        Some(group) => (group.has(name, node.incarnation), node.group_id == group.group_id),
        None => (false, node.group_id != 0),
    };
    node.site == holder.site || rank(node) > rank(holder)
}

/// Returns true if the store neither leads nor follows, and does not try to.
pub fn is_idle(report: &Replication) -> bool {
    report.state != Leading && report.leader.is_none() && report.followers.is_empty()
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
    next.admit(view, leader);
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

/// Returns the epoch and the version of a state.
fn number_of(group: Option<&Group>) -> (u64, u64) {
    group.map_or((0, 0), |group| (group.epoch, group.version))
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
