//! Runs the rules of `decide` against a model of stores, network and etcd. A seed determines a run.

use std::collections::{BTreeMap, BTreeSet};

use spanlog::Position;
use spanlog::embedding::{Assignment, NodeRole};
use spanlog::report::ReplicationState::{Leading, Waiting};
use spanlog::report::{FollowerReport, Promotion, Replication};

use crate::decide::{Decider, FORGET_MS, Identity, Stage};
use crate::election::has_whole_log;
use crate::keys::{Group, Memory, Node, View};

#[path = "intact_group_tests.rs"]
mod intact_groups;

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
    /// The position before which it has deleted records for lack of room. The model keeps them.
    start: Position,
    memory: Option<Memory>,
}

/// What a leader knows of a follower.
struct Link {
    end: usize,
    heard_ms: u64,
    caught_up_ms: u64,
}

#[derive(Default)]
struct Machine {
    name: String,
    disk: Disk,
    backup: Disk,
    /// It belongs to another deployment, and cannot copy from this one.
    is_twin: bool,
    /// True from the replacement of the disk until the node is in sync again.
    is_wrong: bool,
    /// 0 while the node is down.
    incarnation: u64,
    decider: Option<Decider>,
    role: Option<NodeRole>,
    /// The epoch that it leads or may resume, and the end of that epoch's first record.
    term: Option<(u64, usize)>,
    acknowledged: usize,
    leader_start: Option<Position>,
    links: BTreeMap<u64, Link>,
    view: View,
    /// The times at which faults and requests end.
    paused_ms: u64,
    isolated_ms: u64,
    without_etcd_ms: u64,
    sick_ms: u64,
    full_ms: u64,
    promoted_ms: u64,
    forced_ms: u64,
    /// Until then, its agent cannot save what it remembers.
    read_only_ms: u64,
    connected_ms: u64,
    /// Its disk only works at multiples of this time, if that is not 0.
    stall_ms: u64,
    /// The time by which the clock of its agent is ahead.
    skew_ms: u64,
}

#[derive(Default)]
struct World {
    random: u64,
    now_ms: u64,
    min_followers: u32,
    machines: Vec<Machine>,
    etcd: View,
    /// The times at which the keys of the nodes expire.
    leases: BTreeMap<String, u64>,
    /// What etcd may be restored from. Without one, old copies of disks are used instead.
    etcd_backup: Option<View>,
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
    /// The records that a follower copies in a tick, if that is not random. With 0, one record is
    /// arriving slowly.
    bandwidth: Option<usize>,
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
        if self.forced_ms > now_ms {
            report.promotion = Promotion::Forced;
        }
        if let Some(NodeRole::Follower { address, .. }) = &self.role {
            report.leader = Some(address.clone());
        }
        report.stalled_ms = self.stalled_ms(now_ms);
        report.leader_start = self.leader_start;
        report.start = self.disk.start;
        report.flushed = Position::new(self.disk.log.len() as u64);
        report.acknowledged = Some(Position::new(self.acknowledged as u64));
        report.followers = self.links.iter().map(follower).collect();
        report
    }

    fn stalled_ms(&self, now_ms: u64) -> u64 {
        now_ms.checked_rem(self.stall_ms).unwrap_or(0)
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
            NodeRole::Follower { .. } => {
                self.term = None;
                self.links.clear();
            }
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
        let machine = |at: usize| Machine { name: at.to_string(), ..Machine::default() };
        let machines = (0..nodes).map(machine).collect();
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
        self.find(&self.group().leader).unwrap()
    }

    /// Returns the machine that the others reach at an address.
    fn find(&self, name: &str) -> Option<usize> {
        self.machines.iter().position(|machine| machine.name == name)
    }

    /// Returns the machines of the followers.
    fn followers(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|&at| at != self.leader()).collect()
    }

    fn is_member(&self, at: usize) -> bool {
        self.group().has(&self.machines[at].name, self.machines[at].incarnation)
    }

    fn start(&mut self, at: usize) {
        let incarnation = 2 + self.below(1 << 30);
        let Machine { name, disk, backup, is_twin, is_wrong, .. } =
            std::mem::take(&mut self.machines[at]);
        self.machines[at] =
            Machine { name, disk, backup, is_twin, is_wrong, incarnation, ..Machine::default() };
        self.start_agent(at);
    }

    fn add(&mut self, machine: Machine) {
        self.machines.push(machine);
        self.start(self.machines.len() - 1);
    }

    fn start_agent(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let identity =
            Identity { name: machine.name.clone(), site: at.to_string(), client_address: None };
        let new = Memory { store: machine.incarnation, ..Memory::default() };
        let memory = machine.disk.memory.clone().unwrap_or(new);
        machine.decider = Some(Decider::new(identity, memory, LEASE_MS));
        machine.view = self.etcd.clone();
    }

    /// Shuts machines down in an orderly way.
    fn stop(&mut self, machines: &[usize]) {
        for &at in machines {
            self.machines[at].decider.as_mut().unwrap().advance(Stage::Stopping);
        }
        self.run(10 * TICK_MS);
        for &at in machines {
            self.kill(at);
            self.etcd.nodes.remove(&self.machines[at].name);
        }
    }

    /// Gives etcd other data. It renews all leases.
    fn restore_etcd(&mut self, backup: View) {
        self.etcd = View { connection: self.etcd.connection + 1, ..backup };
        self.late.clear();
        for name in self.etcd.nodes.keys() {
            self.leases.insert(name.clone(), self.now_ms + LEASE_MS);
        }
        for machine in &mut self.machines {
            machine.view = self.etcd.clone();
        }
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
            self.etcd.nodes.retain(|name, _| self.leases[name] > now_ms);
            for at in (first..count).chain(0..first) {
                if self.is_running(at) {
                    self.step_agent(at);
                }
                if self.is_running(at) && self.machines[at].stalled_ms(now_ms) == 0 {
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
        let name = machine.name.clone();
        if is_online && self.etcd.has(&name, machine.incarnation) {
            self.leases.insert(name.clone(), now_ms + LEASE_MS);
        }
        if is_online && is_fresh {
            machine.view = self.etcd.clone();
        }
        if let Some(group) = machine.view.group.as_mut().filter(|_| self.is_careless) {
            group.min_followers *= u32::from(machine.term.is_some());
        }
        machine.is_wrong &= !machine.view.group.iter().any(|it| it.has(&name, machine.incarnation));
        let mut report = machine.report(now_ms, self.min_followers);
        report.is_receiving = report.leader.is_some() && self.bandwidth == Some(0);
        let view = is_online.then_some(&machine.view);
        let decider = machine.decider.as_mut().unwrap();
        let decision = decider.decide(view, &report, now_ms + machine.skew_ms);
        if machine.read_only_ms <= now_ms {
            machine.disk.memory = Some(decider.memory().clone());
        }
        let is_described = decider.note_saved(machine.disk.memory.as_ref());
        let is_new = !machine.view.nodes.contains_key(&name);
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
        self.etcd.round = decision.round.unwrap_or(self.etcd.round);
        if let Some(node) = decision.node.filter(|_| is_described)
            && !(is_new && self.etcd.nodes.contains_key(&name))
        {
            self.register(name, node);
        }
    }

    fn register(&mut self, name: String, node: Node) {
        self.leases.insert(name.clone(), self.now_ms + LEASE_MS);
        self.writes += u64::from(self.etcd.nodes.insert(name, node.clone()) != Some(node));
    }

    /// Lets a follower copy a part of its leader's log.
    fn copy(&mut self, at: usize) {
        let Some(NodeRole::Follower { address, .. }) = &self.machines[at].role else { return };
        let Some(from) = self.find(address).filter(|&from| from != at) else { return };
        let now_ms = self.now_ms;
        let random = 1 + self.below(40) as usize;
        let most = self.bandwidth.unwrap_or(random);
        let is_reachable = self.is_running(from);
        let [follower, leader] = self.machines.get_disjoint_mut([at, from]).unwrap();
        let is_cut =
            follower.isolated_ms.max(leader.isolated_ms).max(follower.connected_ms) > now_ms;
        let is_leader = leader.in_sync().is_some() && leader.disk.epoch == follower.disk.epoch;
        if !is_reachable || is_cut || !is_leader || follower.is_twin {
            return;
        }
        follower.leader_start = Some(leader.disk.start);
        follower.disk.start = follower.disk.start.max(leader.disk.start);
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
        let leader = self.etcd.group.as_ref().and_then(|group| self.find(&group.leader));
        let any = self.below(count as u64) as usize;
        let at = if self.below(3) == 0 { leader.unwrap_or(any) } else { any };
        let end_ms = self.now_ms + self.below(8000);
        let wrong = self.machines.iter().filter(|machine| machine.is_wrong).count();
        let fault = self.below(22);
        let machine = &mut self.machines[at];
        match fault {
            0 => machine.paused_ms = end_ms,
            1 => machine.isolated_ms = end_ms,
            2 => machine.without_etcd_ms = end_ms,
            3 => machine.sick_ms = end_ms,
            4 => {
                machine.full_ms = end_ms;
                machine.disk.start = Position::new(machine.acknowledged as u64 / 2);
            }
            5 => machine.promoted_ms = end_ms,
            6 | 13 => match &mut self.etcd_backup {
                Some(backup) => backup.clone_from(&self.etcd),
                None => machine.backup = machine.disk.clone(),
            },
            7 => machine.decider.as_mut().unwrap().advance(Stage::Yielding),
            8 => self.start_agent(at),
            9 => self.kill(at),
            10 => (0..count).for_each(|at| self.kill(at)),
            // Nothing identifies a machine that has both another disk and another name.
            11 | 12 if wrong < self.min_followers as usize && machine.name == at.to_string() => {
                machine.disk = std::mem::take(&mut machine.backup);
                machine.is_wrong = true;
                let killed = if fault == 11 { at..at + 1 } else { 0..count };
                killed.for_each(|at| self.kill(at));
            }
            14 => machine.decider.as_mut().unwrap().advance(Stage::Stopping),
            15 => self.stop(&[at]),
            16 => machine.stall_ms = if machine.stall_ms == 0 { 1000 } else { 0 },
            17 if !machine.is_wrong => {
                machine.name = format!("{at}-{end_ms}");
                self.kill(at);
            }
            18 | 19 if let Some(backup) = self.etcd_backup.clone() => {
                self.restore_etcd(if fault == 18 { backup } else { View::default() });
            }
            20 if self.etcd_backup.is_some() => self.alternate(),
            21 => machine.skew_ms += FORGET_MS,
            _ => {}
        }
        for at in 0..count {
            if self.machines[at].incarnation == 0 && self.below(3) == 0 {
                self.start(at);
            }
        }
    }

    /// Runs only some machines, and then only the others, with an etcd that has missed the former.
    fn alternate(&mut self) {
        let mut backup = self.etcd.clone();
        let (first, second): (Vec<_>, Vec<_>) =
            (0..self.machines.len()).partition(|_| self.below(2) == 0);
        second.iter().for_each(|&at| self.kill(at));
        // The first ones may have the time to forget the others.
        for _ in 0..=self.below(3) {
            self.run(LEASE_MS + 1000);
            first.iter().for_each(|&at| self.machines[at].skew_ms += FORGET_MS);
            if self.below(4) == 0 {
                backup.clone_from(&self.etcd);
            }
        }
        first.iter().for_each(|&at| self.kill(at));
        self.restore_etcd(backup);
        second.iter().for_each(|&at| self.start(at));
        self.run(LEASE_MS + 1000);
    }

    fn run_faults(&mut self) {
        self.is_hostile = true;
        for _ in 0..80 {
            self.break_something();
            let pause_ms = 50 << self.below(6);
            self.run(pause_ms);
        }
        self.is_hostile = false;
        for at in 0..self.machines.len() {
            if self.machines[at].incarnation == 0 {
                self.start(at);
            }
            self.machines[at].stall_ms = 0;
            self.start_agent(at);
        }
        self.run(15_000);
    }

    /// Returns the number of records that are acknowledged in this time.
    fn throughput(&mut self, ms: u64) -> usize {
        let before = self.acknowledged.len();
        self.run(ms);
        self.acknowledged.len() - before
    }

    fn acknowledges_within(&mut self, ms: u64) -> bool {
        // What was copied before a fault is still acknowledged after it.
        self.run(2 * TICK_MS);
        self.throughput(ms - 2 * TICK_MS) > 3
    }
}

/// Pairs of nodes and `min_followers`.
const SHAPES: [(usize, u32); 6] = [(2, 1), (3, 1), (4, 1), (5, 1), (5, 2), (7, 2)];

#[test]
fn nothing_acknowledged_is_lost_and_the_group_recovers() {
    let rounds = std::env::var("SPANLOG_ROUNDS").map_or(1, |text| text.parse().unwrap());
    for seed in 0..300 * rounds {
        let (nodes, min_followers) = SHAPES[seed as usize % SHAPES.len()];
        let mut world = World::new(seed, nodes, min_followers);
        // Nothing can tell that etcd and a disk have both returned to the past.
        let restores_etcd = seed as usize / SHAPES.len() % 2 == 1;
        world.etcd_backup = restores_etcd.then(|| world.etcd.clone());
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

#[test]
fn appends_do_not_wait_for_a_node_that_is_much_slower_than_the_others() {
    for (nodes, min_followers) in &SHAPES[1..] {
        for at in 0..*nodes {
            let mut world = World::new(0, *nodes, *min_followers);
            let usual = world.throughput(10_000);
            world.machines[at].stall_ms = 1000;
            world.run(10_000);
            let writes = world.writes;
            assert!(world.throughput(10_000) > usual * 3 / 4, "node {at} of {nodes}");
            assert_eq!(world.writes, writes, "the slow node comes and goes");
            world.machines[at].stall_ms = 0;
            world.run(2 * LEASE_MS);
            assert!(world.is_member(at));
        }
    }
}

/// The agent would wait for the slow disk to end the leadership, and only then tell the others.
#[test]
fn a_slow_leader_is_replaced_before_it_steps_down() {
    let mut world = World::new(0, 3, 1);
    let slow = world.leader();
    world.machines[slow].stall_ms = 1000;
    let deadline_ms = world.now_ms + LEASE_MS + 1000;
    while world.leader() == slow {
        assert!(world.now_ms < deadline_ms);
        world.run(TICK_MS);
        assert!(world.machines[slow].in_sync().is_some());
    }
}

#[test]
fn a_slow_follower_replaces_one_that_has_failed() {
    for is_killed in [true, false] {
        let mut world = World::new(0, 3, 1);
        let [slow, other] = world.followers()[..] else { panic!() };
        world.machines[slow].stall_ms = 1000;
        world.run(10_000);
        assert!(!world.is_member(slow));
        if is_killed {
            world.kill(other);
        } else {
            world.machines[other].paused_ms = u64::MAX;
        }
        world.run(LEASE_MS + 1000);
        assert!(world.throughput(3000) > 0);
    }
}

#[test]
fn a_group_stays_as_it_is_if_all_nodes_are_slow() {
    let mut world = World::new(0, 3, 1);
    world.machines.iter_mut().for_each(|machine| machine.stall_ms = 1000);
    let writes = world.writes;
    assert!(world.throughput(30_000) > 0);
    assert_eq!(world.writes, writes);
}

#[test]
fn a_leader_remains_while_its_followers_make_progress() {
    let mut world = World { bandwidth: Some(1), ..World::new(0, 3, 1) };
    let leader = world.leader();
    let epoch = world.group().epoch;
    world.machines[leader].disk.log.extend((0..1000).map(|number| (epoch, 1 << 40 | number)));
    assert!(world.throughput(1100 * TICK_MS) > 1000);
    world.bandwidth = Some(0);
    world.run(10 * LEASE_MS);
    assert_eq!(world.group().epoch, epoch);
}

#[test]
fn a_leader_remains_while_its_only_follower_catches_up() {
    for bandwidth in [0, 1] {
        let mut world = World::new(0, 3, 1);
        let [behind, member] = world.followers()[..] else { panic!() };
        world.kill(behind);
        world.run(10 * LEASE_MS);
        world.bandwidth = Some(1);
        world.start(behind);
        world.run(1000);
        let epoch = world.group().epoch;
        world.bandwidth = Some(bandwidth);
        world.kill(member);
        assert!(!world.acknowledges_within(3 * LEASE_MS));
        world.bandwidth = None;
        assert!(world.acknowledges_within(3 * LEASE_MS));
        assert_eq!(world.group().epoch, epoch);
    }
}

/// The others would delete the messages that it lacks, and consumers would skip them.
#[test]
fn a_node_with_less_history_does_not_lead_if_another_one_can() {
    let ends: [fn(&mut World, usize); 5] = [
        World::kill,
        |world, at| world.machines[at].isolated_ms = u64::MAX,
        |world, at| world.stop(&[at]),
        |world, at| world.machines[at].stall_ms = 1000,
        |world, _| {
            world.stop(&[0, 1, 2]);
            let longest =
                world.machines.iter().map(|one| &one.disk.log).max_by_key(|log| log.len());
            let longest = longest.unwrap().clone();
            for at in 0..3 {
                world.machines[at].disk.log.clone_from(&longest);
                world.start(at);
            }
        },
    ];
    for (number, end) in ends.iter().enumerate() {
        for follower in 0..2 {
            let mut world = World::new(0, 3, 1);
            let epoch = world.group().epoch;
            let small = world.followers()[follower];
            world.machines[small].disk.start = Position::new(10);
            world.run(1000);
            let leader = world.leader();
            end(&mut world, leader);
            assert!(world.acknowledges_within(4 * LEASE_MS) && world.group().epoch > epoch);
            assert_eq!(world.machines[world.leader()].disk.start, Position::ZERO, "end {number}");
        }
    }
}

/// A node that takes over while it is still deleting keeps what all others have deleted.
#[test]
fn a_slow_leader_hands_over_although_it_has_the_longest_history() {
    let mut world = World::new(0, 3, 1);
    let leader = world.leader();
    for at in world.followers() {
        world.machines[at].disk.start = Position::new(10);
    }
    world.machines[leader].stall_ms = 1000;
    world.run(10_000);
    assert_ne!(world.leader(), leader);
}

#[test]
fn a_node_with_less_history_leads_if_the_other_one_doubts_its_state() {
    for needs_election in [false, true] {
        let mut world = World::new(0, 4, 1);
        let [doubtful, small, dead] = world.followers()[..] else { panic!() };
        world.machines[small].disk.start = Position::new(10);
        world.run(1000);
        world.kill(world.leader());
        if needs_election {
            world.machines[small].disk.log = world.machines[doubtful].disk.log.clone();
            world.start(small);
            world.run(500);
            world.start(doubtful);
        }
        world.kill(dead);
        world.start_agent(doubtful);
        assert!(world.acknowledges_within(LEASE_MS + 1000) && !world.has_lost);
        assert_eq!(world.leader(), small);
    }
}

#[test]
fn a_node_with_less_history_waits_for_a_doubt_that_can_be_resolved() {
    let mut world = World::new(0, 3, 1);
    let leader = world.leader();
    let [doubtful, small] = world.followers()[..] else { panic!() };
    world.machines[small].disk.start = Position::new(10);
    world.run(1000);
    world.kill(leader);
    world.etcd.nodes.remove(&leader.to_string());
    world.start_agent(doubtful);
    world.step_agent(doubtful);
    assert!(world.etcd.nodes[&doubtful.to_string()].is_in_doubt);
    world.step_agent(small);
    assert!(world.acknowledges_within(1000) && !world.has_lost);
    assert_eq!(world.leader(), doubtful);
}
