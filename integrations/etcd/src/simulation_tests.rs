//! Runs the rules of `decide` against a model of stores, network and etcd. A seed determines a run.

use std::collections::BTreeMap;

use spanlog::Position;
use spanlog::embedding::{Assignment, NodeRole};
use spanlog::report::ReplicationState::{Leading, Waiting};
use spanlog::report::{FollowerReport, Promotion, Replication};

use crate::decide::{Decider, has_whole_log};
use crate::keys::{Group, View};

const TICK_MS: u64 = 50;
const LEASE_MS: u64 = 3000;
const PEER_TIMEOUT_MS: u64 = 5000;

/// The epoch in which a record was written, and a unique number.
type Record = (u64, u64);

#[derive(Clone, Default)]
struct Disk {
    group_id: u64,
    epoch: u64,
    log: Vec<Record>,
}

/// What a leader knows of a follower.
struct Link {
    end: usize,
    heard_ms: u64,
    caught_up_ms: u64,
}

#[derive(Default)]
struct Machine {
    disk: Disk,
    backup: Disk,
    /// True from the replacement of the disk until the node is in sync again.
    is_wrong: bool,
    /// 0 while the node is down.
    incarnation: u64,
    decider: Option<Decider>,
    role: Option<NodeRole>,
    /// The epoch that it leads or may resume, and the end of that epoch's first record.
    term: Option<(u64, usize)>,
    acknowledged: usize,
    links: BTreeMap<u64, Link>,
    view: View,
    lease_end_ms: u64,
    /// The times at which faults and requests end.
    paused_ms: u64,
    isolated_ms: u64,
    without_etcd_ms: u64,
    sick_ms: u64,
    full_ms: u64,
    promoted_ms: u64,
    connected_ms: u64,
}

#[derive(Default)]
struct World {
    random: u64,
    now_ms: u64,
    min_followers: u32,
    machines: Vec<Machine>,
    etcd: View,
    writes: u64,
    /// Swaps that have timed out: when each arrives, and the revision that it expects.
    late: Vec<(u64, i64, Group)>,
    /// All records that any leader has acknowledged.
    acknowledged: Vec<Record>,
    has_lost: bool,
    /// Makes watches and swaps slow.
    is_hostile: bool,
    /// The time that every swap takes.
    swap_delay_ms: u64,
    /// The time that a follower needs to connect to a new leader.
    connect_ms: u64,
    /// The planted fault: followers believe that one node is a quorum.
    is_careless: bool,
}

impl Machine {
    fn in_sync(&self) -> Option<&[u64]> {
        match &self.role {
            Some(NodeRole::Leader { in_sync }) => Some(in_sync),
            _ => None,
        }
    }

    fn report(&self, now_ms: u64, min_followers: u32) -> Replication {
        let start = self.term.map_or(0, |(_, start)| start);
        let follower = |(&incarnation, link): (&u64, &Link)| {
            let mut report = FollowerReport::default();
            report.incarnation = incarnation;
            report.position = Position::new(link.end as u64);
            report.is_connected = now_ms - link.heard_ms < PEER_TIMEOUT_MS;
            report.is_in_sync =
                self.in_sync().is_some_and(|in_sync| in_sync.contains(&incarnation));
            report.is_caught_up = link.end >= start.max(self.acknowledged);
            report.lag_ms = now_ms - link.caught_up_ms;
            report
        };
        let mut report = Replication::default();
        report.state = if self.in_sync().is_some() { Leading } else { Waiting };
        report.group_id = self.disk.group_id;
        report.incarnation = self.incarnation;
        report.epoch = self.disk.epoch;
        report.log_epoch = self.disk.log.last().map_or(0, |record| record.0);
        report.min_followers = min_followers;
        report.can_lead = self.sick_ms <= now_ms;
        report.is_full = self.full_ms > now_ms;
        report.promotion =
            if self.promoted_ms > now_ms { Promotion::Planned } else { Promotion::None };
        report.flushed = Position::new(self.disk.log.len() as u64);
        report.acknowledged = Some(Position::new(self.acknowledged as u64));
        report.followers = self.links.iter().map(follower).collect();
        report
    }

    fn assign(&mut self, assignment: Assignment) {
        let Assignment { incarnation, group_id, epoch, role, .. } = assignment;
        assert!(incarnation == self.incarnation && epoch >= self.disk.epoch);
        assert!([0, group_id].contains(&self.disk.group_id));
        match role {
            NodeRole::Leader { .. } if self.term.is_none_or(|term| term.0 != epoch) => {
                assert!(epoch > self.disk.epoch, "an epoch is resumed");
                self.disk.log.push((epoch, 0));
                self.term = Some((epoch, self.disk.log.len()));
                self.links.clear();
            }
            NodeRole::Leader { .. } => {}
            NodeRole::Follower { .. } => self.term = None,
            NodeRole::Waiting { .. } => self.links.clear(),
        }
        self.disk.group_id = group_id;
        self.disk.epoch = epoch;
        self.role = Some(role);
    }
}

impl World {
    /// Returns a group whose nodes are all in sync.
    fn new(seed: u64, nodes: usize, min_followers: u32) -> Self {
        let machines = (0..nodes).map(|_| Machine::default()).collect();
        let mut world = Self { random: seed, min_followers, machines, ..Self::default() };
        (0..nodes).for_each(|at| world.start(at));
        world.run(2000);
        assert_eq!(world.group().in_sync.len(), nodes);
        world
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % limit
    }

    fn group(&self) -> &Group {
        self.etcd.group.as_ref().unwrap()
    }

    fn leader(&self) -> usize {
        self.group().leader.parse().unwrap()
    }

    fn start(&mut self, at: usize) {
        let incarnation = 2 + self.below(1 << 30);
        let Machine { disk, backup, is_wrong, .. } = std::mem::take(&mut self.machines[at]);
        self.machines[at] = Machine { disk, backup, is_wrong, incarnation, ..Machine::default() };
        self.start_agent(at);
    }

    fn start_agent(&mut self, at: usize) {
        self.machines[at].decider = Some(Decider::new(at.to_string(), None, LEASE_MS));
        self.machines[at].view = self.etcd.clone();
    }

    fn kill(&mut self, at: usize) {
        let incarnation = std::mem::take(&mut self.machines[at].incarnation);
        self.machines[at].links.clear();
        for machine in &mut self.machines {
            machine.links.remove(&incarnation);
        }
    }

    fn is_running(&self, at: usize) -> bool {
        self.machines[at].incarnation != 0 && self.machines[at].paused_ms <= self.now_ms
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.now_ms += TICK_MS;
            let now_ms = self.now_ms;
            let due: Vec<_> = self.late.extract_if(.., |swap| swap.0 <= now_ms).collect();
            for (_, revision, group) in due {
                self.swap(revision, group);
            }
            let count = self.machines.len();
            let first = self.below(count as u64) as usize;
            for at in (first..count).chain(0..first) {
                if self.machines[at].lease_end_ms <= now_ms {
                    self.etcd.nodes.remove(&at.to_string());
                }
                if self.is_running(at) {
                    self.step_agent(at);
                    self.copy(at);
                    self.append(at);
                }
            }
        }
    }

    fn swap(&mut self, revision: i64, group: Group) {
        if revision == self.etcd.revision {
            self.etcd.revision += 1;
            self.etcd.group = Some(group);
            self.writes += 1;
        }
    }

    fn step_agent(&mut self, at: usize) {
        let now_ms = self.now_ms;
        let is_fresh = !self.is_hostile || self.below(3) == 0;
        let machine = &mut self.machines[at];
        let is_online = machine.without_etcd_ms <= now_ms;
        if is_online {
            machine.lease_end_ms = now_ms + LEASE_MS;
        }
        if is_online && is_fresh {
            machine.view = self.etcd.clone();
        }
        if let Some(group) = machine.view.group.as_mut().filter(|_| self.is_careless) {
            group.min_followers *= u32::from(machine.term.is_some());
        }
        let name = at.to_string();
        machine.is_wrong &= !machine.view.group.iter().any(|it| it.has(&name, machine.incarnation));
        let report = machine.report(now_ms, self.min_followers);
        let view = is_online.then_some(&machine.view);
        let decision = machine.decider.as_mut().unwrap().decide(view, &report, now_ms);
        let revision = machine.view.revision;
        if let Some(assignment) = decision.assignment {
            if assignment.epoch != machine.disk.epoch {
                machine.connected_ms = now_ms + self.connect_ms;
            }
            machine.assign(assignment);
        }
        if let Some(group) = decision.swap {
            let is_late = self.is_hostile && self.below(4) == 0;
            let delay_ms = if is_late { self.below(4000) } else { self.swap_delay_ms };
            if delay_ms > 0 {
                self.late.push((now_ms + delay_ms, revision, group));
            } else {
                self.swap(revision, group);
            }
        }
        if let Some(node) = decision.node {
            self.writes += u64::from(self.etcd.nodes.insert(name, node.clone()) != Some(node));
        }
    }

    /// Lets a follower copy a part of its leader's log.
    fn copy(&mut self, at: usize) {
        let Some(NodeRole::Follower { address, .. }) = &self.machines[at].role else { return };
        let from: usize = address.parse().unwrap();
        let now_ms = self.now_ms;
        let most = 1 + self.below(40) as usize;
        let is_reachable = self.is_running(from);
        let [follower, leader] = self.machines.get_disjoint_mut([at, from]).unwrap();
        let is_cut =
            follower.isolated_ms.max(leader.isolated_ms).max(follower.connected_ms) > now_ms;
        let is_leader = leader.in_sync().is_some() && leader.disk.epoch == follower.disk.epoch;
        if !is_reachable || is_cut || !is_leader {
            return;
        }
        let log = &mut follower.disk.log;
        while log.last().is_some_and(|last| leader.disk.log.get(log.len() - 1) != Some(last)) {
            log.pop();
        }
        log.extend(leader.disk.log[log.len()..].iter().take(most));
        let known = leader.links.get(&follower.incarnation).map_or(0, |link| link.caught_up_ms);
        let caught_up_ms = if log.len() == leader.disk.log.len() { now_ms } else { known };
        let link = Link { end: log.len(), heard_ms: now_ms, caught_up_ms };
        leader.links.insert(follower.incarnation, link);
    }

    /// Lets a leader acknowledge what its set has, and append a record if nothing else is open.
    fn append(&mut self, at: usize) {
        let leader = &mut self.machines[at];
        let Some((in_sync, (epoch, start))) = leader.in_sync().zip(leader.term) else { return };
        let end_of = |incarnation| leader.links.get(incarnation).map_or(0, |link| link.end);
        let end = in_sync.iter().map(end_of).min().unwrap_or(leader.disk.log.len());
        if in_sync.len() < self.min_followers as usize || end < start {
            return;
        }
        leader.acknowledged = leader.acknowledged.max(end);
        let common = end.min(self.acknowledged.len());
        self.has_lost |= leader.disk.log[..common].last() != self.acknowledged[..common].last();
        self.acknowledged.extend(&leader.disk.log[common..end]);
        if leader.disk.log.len() < end + 3 {
            leader.disk.log.push((epoch, self.now_ms));
        }
    }

    fn break_something(&mut self) {
        let count = self.machines.len();
        let at = if self.below(3) == 0 { self.leader() } else { self.below(count as u64) as usize };
        let end_ms = self.now_ms + self.below(8000);
        let wrong = self.machines.iter().filter(|machine| machine.is_wrong).count();
        let fault = self.below(14);
        let machine = &mut self.machines[at];
        match fault {
            0 => machine.paused_ms = end_ms,
            1 => machine.isolated_ms = end_ms,
            2 => machine.without_etcd_ms = end_ms,
            3 => machine.sick_ms = end_ms,
            4 => machine.full_ms = end_ms,
            5 => machine.promoted_ms = end_ms,
            6 | 13 => machine.backup = machine.disk.clone(),
            7 => machine.decider.as_mut().unwrap().is_stopping = true,
            8 => self.start_agent(at),
            9 => self.kill(at),
            10 => (0..count).for_each(|at| self.kill(at)),
            11 | 12 if wrong < self.min_followers as usize => {
                machine.disk = std::mem::take(&mut machine.backup);
                machine.is_wrong = true;
                let killed = if fault == 11 { at..at + 1 } else { 0..count };
                killed.for_each(|at| self.kill(at));
            }
            _ => {}
        }
        for at in 0..count {
            if self.machines[at].incarnation == 0 && self.below(3) == 0 {
                self.start(at);
            }
        }
    }

    fn run_faults(&mut self) {
        self.is_hostile = true;
        for _ in 0..60 {
            self.break_something();
            let pause_ms = 50 << self.below(6);
            self.run(pause_ms);
        }
        self.is_hostile = false;
        for at in 0..self.machines.len() {
            if self.machines[at].incarnation == 0 {
                self.start(at);
            }
            self.start_agent(at);
        }
        self.run(15_000);
    }

    fn acknowledges_within(&mut self, ms: u64) -> bool {
        // What was copied before a fault is still acknowledged after it.
        self.run(2 * TICK_MS);
        let before = self.acknowledged.len();
        self.run(ms - 2 * TICK_MS);
        self.acknowledged.len() > before + 3
    }
}

/// Pairs of nodes and `min_followers`.
const SHAPES: [(usize, u32); 4] = [(2, 1), (3, 1), (5, 1), (5, 2)];

#[test]
fn nothing_acknowledged_is_lost_and_the_group_recovers() {
    let rounds = std::env::var("SPANLOG_ROUNDS").map_or(1, |text| text.parse().unwrap());
    for seed in 0..100 * rounds {
        let (nodes, min_followers) = SHAPES[seed as usize % SHAPES.len()];
        let mut world = World::new(seed, nodes, min_followers);
        world.run_faults();
        assert!(!world.has_lost, "seed {seed}");
        assert_eq!(world.group().in_sync.len(), nodes, "seed {seed}: {:?}", world.etcd);
        let writes = world.writes;
        assert!(world.acknowledges_within(1000), "seed {seed}: {:?}", world.etcd);
        assert_eq!(world.writes, writes, "seed {seed}: a healthy group writes to etcd");
    }
}

#[test]
fn the_simulation_notices_an_election_that_asks_too_few_nodes() {
    let has_lost = |seed| {
        let mut world = World { is_careless: true, ..World::new(seed, 3, 1) };
        world.run_faults();
        world.has_lost
    };
    assert!((0..100).any(has_lost));
}

#[test]
fn appends_resume_within_the_lease_and_two_seconds_after_any_failure() {
    let faults: [fn(&mut World, usize); 5] = [
        World::kill,
        |world, at| world.machines[at].paused_ms = u64::MAX,
        |world, at| world.machines[at].isolated_ms = u64::MAX,
        |world, at| world.machines[at].without_etcd_ms = u64::MAX,
        |world, at| world.machines[at].sick_ms = u64::MAX,
    ];
    for (number, fault) in faults.iter().enumerate() {
        for (nodes, min_followers) in &SHAPES[1..] {
            for at in 0..*nodes {
                let mut world = World::new(at as u64, *nodes, *min_followers);
                fault(&mut world, at);
                world.run(LEASE_MS + 1000);
                assert!(world.acknowledges_within(500), "fault {number} at {at} of {nodes}");
            }
        }
    }
}

#[test]
fn appends_resume_although_every_swap_times_out() {
    for at in 0..3 {
        let mut world = World { swap_delay_ms: LEASE_MS, ..World::new(0, 3, 1) };
        world.kill(at);
        assert!(world.acknowledges_within(4 * LEASE_MS), "node {at}");
    }
}

#[test]
fn a_leader_remains_although_followers_are_slow_to_connect() {
    let mut world = World { connect_ms: 2 * LEASE_MS, ..World::new(0, 3, 1) };
    let leader = world.leader();
    world.kill(leader);
    world.start(leader);
    assert!(world.acknowledges_within(8 * LEASE_MS));
}

#[test]
fn appends_continue_without_etcd() {
    let mut world = World::new(0, 3, 1);
    world.machines.iter_mut().for_each(|machine| machine.without_etcd_ms = u64::MAX);
    world.run(3 * LEASE_MS);
    // The first node that reaches etcd again must not depose the leader.
    let follower = (world.leader() + 1) % 3;
    world.machines[follower].without_etcd_ms = 0;
    world.run(LEASE_MS);
    assert!(world.acknowledges_within(500));
}

#[test]
fn the_floor_stops_an_election_among_empty_disks() {
    let mut world = World::new(0, 3, 1);
    (0..3).for_each(|at| world.kill(at));
    for at in 0..2 {
        world.machines[at].disk = Disk::default();
        world.start(at);
    }
    assert!(!world.acknowledges_within(3 * LEASE_MS) && !world.has_lost);
    world.start(2);
    assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
}

/// The members that a backup of etcd names may have left the set since.
#[test]
fn no_log_is_discarded_on_the_word_of_an_outdated_etcd() {
    let mut world = World::new(0, 3, 1);
    let old = world.group().clone();
    world.kill(world.leader());
    assert!(world.acknowledges_within(3 * LEASE_MS));
    world.run(LEASE_MS);
    assert!(has_whole_log(&world.etcd, world.group()));
    assert!(!has_whole_log(&world.etcd, &old));
}
