//! Tests of the raw log, and of replication over real connections. There is no etcd: each test is
//! the agent of its group. `tests/cluster` has real processes, etcd and RocketMQ.

mod corrupt_records;
mod failover_cost;
mod forgotten;
mod gaps;
mod healing;
mod journal;
mod link;
mod lost_disks;
mod lost_files;
mod mirrors;
mod policy;
mod raw;
mod roles;
mod simulation;
mod slow_disk;
mod strangers;
mod unacknowledged;

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use spanlog::embedding::{Assignment, NodeRole};
use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::repair::Verification;
use spanlog::report::{Replication, ReplicationState};
use spanlog::{Options, Position, Result, Store};
use spanlog_tests::machine::DIRS;
use spanlog_tests::small_store::{ROOT, bare_options, fixed_clock};

use link::Link;

const HANG_TIMEOUT: Duration = Duration::from_secs(300);
const GROUP_ID: u64 = 7;

/// Returns an address that no other test uses: the process id selects the loopback address.
fn new_address() -> String {
    static PORT: AtomicU16 = AtomicU16::new(7100);
    let host = Ipv4Addr::from_bits((127 << 24 | 1 << 22) + std::process::id());
    format!("{host}:{}", PORT.fetch_add(1, Ordering::Relaxed))
}

/// Returns the value of the option `redundancy` for a seed. Half of the seeds have none.
fn redundancy_of(seed: u64) -> Option<&'static str> {
    [None, Some("mirror"), None, Some("parity")][(seed % 4) as usize]
}

/// A disk, and the options of its store.
#[derive(Clone)]
struct Machine {
    disk: Arc<MemDisk>,
    options: Options,
}

impl Machine {
    fn new(settings: &[(&str, &str)]) -> Self {
        let options = bare_options().background(true).forced_clean(false);
        let options = options.replication_timeout(HANG_TIMEOUT).peer_timeout(HANG_TIMEOUT);
        Self { disk: Arc::default(), options }.with(settings)
    }

    /// Returns a machine that serves its log.
    fn listening() -> Self {
        Self::new(&[("peer_listen", &new_address()), ("peer_allow_plain", "127.0.0.0/8")])
    }

    fn with(&self, settings: &[(&str, &str)]) -> Self {
        let mut machine = self.clone();
        settings.iter().for_each(|(name, value)| machine.options.set(name, value).unwrap());
        machine
    }

    fn with_disk(&self, disk: MemDisk) -> Self {
        Self { disk: disk.into(), options: self.options.clone() }
    }

    /// Returns the machine with three more disks for its segments.
    fn on_three_disks(&self, redundancy: &str) -> Self {
        let mut machine = self.with(&[("redundancy", redundancy)]);
        machine.options.directories = DIRS.map(Into::into).into();
        DIRS.iter().for_each(|dir| machine.disk.set_capacity(Path::new(dir), 1 << 30));
        machine
    }

    /// Returns the machine with a new disk, whose store remembers no deleted topic.
    fn forgetful(&self) -> Self {
        self.with_disk(MemDisk::with_limits(Limits { deleted_queues: 0, ..Limits::DEFAULT }))
    }

    /// Returns the machine after a power failure that loses all that was not flushed.
    fn crashed(&self) -> Self {
        self.with_disk(self.disk.crash(&mut || false))
    }

    fn open_on(&self, disk: Arc<dyn Disk>) -> Result<Store> {
        Store::open_on(disk, Arc::new(Clock::system()), ROOT, self.options.clone())
    }

    fn try_open(&self) -> Result<Store> {
        self.open_on(self.disk.clone())
    }

    #[track_caller]
    fn open(&self) -> Arc<Store> {
        self.try_open().unwrap().into()
    }

    /// Opens the store as another process that only reads.
    fn open_read_only(&self) -> Arc<Store> {
        Self { disk: self.disk.clone(), options: bare_options().read_only(true) }.open()
    }

    #[track_caller]
    fn verify(&self) {
        let mut verification =
            Verification::on(self.disk.clone(), fixed_clock(), ROOT, &bare_options()).unwrap();
        verification.run().unwrap();
        assert!(verification.is_sound(), "{:?}", verification.findings());
    }
}

/// Returns the members of a group that needs one follower. They wait for [`elect`].
fn group<const N: usize>() -> [Machine; N] {
    [(); N].map(|()| Machine::listening().with(&[("group", "orders"), ("min_followers", "1")]))
}

/// Returns a leader whose appends do not wait, and its standby.
fn pair() -> [Machine; 2] {
    let leader = Machine::listening();
    let address = leader.options.get("peer_listen").unwrap();
    [leader, Machine::new(&[("leader", &address)])]
}

/// Returns a leader and two followers that its appends wait for: a group in epoch 1, or standbys.
/// The last one reaches the leader through the link.
fn trio(is_group: bool) -> ([Machine; 3], [Arc<Store>; 3], Link) {
    let mut machines = group::<3>();
    let address = machines[0].options.get("peer_listen").unwrap();
    let link = Link::to(&address);
    if !is_group {
        machines[0] = machines[0].with(&[("group", "none"), ("min_followers", "2")]);
        machines[1] = Machine::new(&[("leader", &address)]);
        machines[2] = Machine::new(&[("leader", &link.address)]);
    }
    let stores = machines.each_ref().map(Machine::open);
    if is_group {
        lead(&stores[0], 1, &[&stores[1], &stores[2]]);
        follow(&stores[1], 1, &stores[0]);
        follow_at(&stores[2], 1, &link.address);
    }
    wait_for_followers(&stores[0], 2);
    (machines, stores, link)
}

fn report(store: &Store) -> Replication {
    store.replication().unwrap()
}

fn assignment(store: &Store, epoch: u64, role: NodeRole) -> Assignment {
    let incarnation = report(store).incarnation;
    Assignment { incarnation, group_id: GROUP_ID, epoch, role, peers: Vec::new() }
}

/// Makes `store` the leader of `epoch`, or changes the followers that it waits for.
#[track_caller]
fn lead(store: &Store, epoch: u64, followers: &[&Store]) {
    let in_sync = followers.iter().map(|follower| report(follower).incarnation).collect();
    let peers = followers.iter().filter_map(|follower| report(follower).address).collect();
    let assignment = assignment(store, epoch, NodeRole::Leader { in_sync });
    store.assign(&Assignment { peers, ..assignment }).unwrap();
}

#[track_caller]
fn follow(store: &Store, epoch: u64, leader: &Store) {
    follow_at(store, epoch, &report(leader).address.unwrap());
}

#[track_caller]
fn follow_at(store: &Store, epoch: u64, address: &str) {
    let role = NodeRole::Follower { address: address.into(), name: format!("leader-{epoch}") };
    let peers = vec![address.into()];
    store.assign(&Assignment { peers, ..assignment(store, epoch, role) }).unwrap();
}

/// Makes `store` neither lead nor follow.
#[track_caller]
fn suspend(store: &Store) {
    let role = NodeRole::Waiting { reason: "the test has suspended it".into() };
    store.assign(&assignment(store, report(store).epoch, role)).unwrap();
}

/// Starts an epoch, and returns when `leader` accepts appends, which wait for all `followers`.
#[track_caller]
fn elect(leader: &Store, epoch: u64, followers: &[&Store]) {
    lead(leader, epoch, followers);
    followers.iter().for_each(|follower| follow(follower, epoch, leader));
    wait_for_followers(leader, followers.len());
}

/// Like [`elect`] for epoch 1, but the follower reaches the leader through the link.
fn elect_linked(leader: &Store, follower: &Store) -> Link {
    let link = Link::to(&report(leader).address.unwrap());
    lead(leader, 1, &[follower]);
    follow_at(follower, 1, &link.address);
    wait_for_followers(leader, 1);
    link
}

#[track_caller]
fn wait_for_followers(leader: &Store, count: usize) {
    wait_for(leader, |report| {
        let in_sync = report.followers.iter().filter(|one| one.is_in_sync && one.is_complete);
        report.state == ReplicationState::Leading && in_sync.count() == count
    });
}

/// Runs a call that writes to the log and then waits for followers. Returns when it has written.
#[track_caller]
fn start_write<T: Send + 'static>(
    store: &Arc<Store>,
    call: impl FnOnce(&Store) -> T + Send + 'static,
) -> JoinHandle<T> {
    let end = store.watermarks().unwrap().appended;
    let writer = Arc::clone(store);
    let thread = thread::spawn(move || call(&writer));
    wait_for(store, |_| store.watermarks().unwrap().appended > end);
    store.flush().unwrap();
    thread
}

/// Waits for a condition on the store, and shows its report if that never holds.
#[track_caller]
fn wait_for(store: &Store, mut condition: impl FnMut(&Replication) -> bool) -> Replication {
    let start = Instant::now();
    loop {
        let report = report(store);
        if condition(&report) {
            return report;
        }
        assert!(start.elapsed() < HANG_TIMEOUT, "{report:?}");
        thread::sleep(Duration::from_millis(2));
    }
}

#[track_caller]
fn wait_for_state(store: &Store, state: ReplicationState) -> Replication {
    wait_for(store, |report| report.state == state)
}

/// Waits until a follower can read the log of the leader, and compares every byte that both have.
#[track_caller]
fn wait_for_copy(follower: &Store, leader: &Store) {
    let end = leader.watermarks().unwrap().appended;
    wait_for(leader, |report| report.acknowledged.unwrap_or(report.flushed) >= end);
    wait_for(follower, |report| {
        report.state == ReplicationState::Following
            && report.can_lead
            && report.acknowledged.unwrap_or(report.flushed) >= end
    });
    follower.wait_indexed().unwrap();
    let start = follower.watermarks().unwrap().start.max(leader.watermarks().unwrap().start);
    let copy = log_from(follower, start);
    assert!(start + copy.len() as u64 >= end, "the copy is too short");
    assert!(log_from(leader, start).starts_with(&copy), "the logs differ");
}

fn log_from(store: &Store, start: Position) -> Vec<u8> {
    let mut log = Vec::new();
    loop {
        let bytes = store.read_log(start + log.len() as u64, usize::MAX).unwrap();
        if bytes.is_empty() {
            return log;
        }
        log.extend(bytes);
    }
}
