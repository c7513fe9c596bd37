//! Tests of the raw log, and of replication over real connections. The protocol has a simulation in
//! `core/src/replication`, and `tests/cluster` has real processes, partitions and RocketMQ.

mod group;
mod journal;
mod raw;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use spanlog::{
    Clock, MemDisk, Options, Position, Replication, ReplicationState, Store, Verification,
};
use spanlog_tests::small_store::{ROOT, bare_options};

const HANG_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns an address that no other test uses: the process id selects the loopback address.
fn new_address() -> String {
    static PORT: AtomicU16 = AtomicU16::new(7100);
    let host = Ipv4Addr::from_bits((127 << 24 | 1 << 22) + std::process::id());
    format!("{host}:{}", PORT.fetch_add(1, Ordering::Relaxed))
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

    fn with(&self, settings: &[(&str, &str)]) -> Self {
        let mut machine = self.clone();
        settings.iter().for_each(|(name, value)| machine.options.set(name, value).unwrap());
        machine
    }

    fn try_open(&self) -> spanlog::Result<Store> {
        Store::open_on(self.disk.clone(), Arc::new(Clock::system()), ROOT, self.options.clone())
    }

    fn open(&self) -> Store {
        self.try_open().unwrap()
    }

    fn verify(&self) {
        let mut verification = Verification::on(self.disk.clone(), ROOT, &bare_options()).unwrap();
        verification.run().unwrap();
        assert!(verification.is_sound(), "{:?}", verification.findings());
    }
}

/// Returns the machines of a group in which appends wait for one follower.
fn group<const N: usize>() -> [Machine; N] {
    let addresses = [(); N].map(|()| new_address());
    let peers = addresses.join(",");
    addresses.map(|address| {
        Machine::new(&[("peer_listen", &address), ("peers", &peers), ("min_followers", "1")])
    })
}

/// Returns a leader without peers, and a follower that does not listen.
fn pair() -> [Machine; 2] {
    let address = new_address();
    [Machine::new(&[("peer_listen", &address)]), Machine::new(&[("peers", &address)])]
}

#[track_caller]
fn wait_for(store: &Store, condition: impl Fn(&Replication) -> bool) -> Replication {
    let start = Instant::now();
    loop {
        let report = store.replication().unwrap();
        if condition(&report) {
            return report;
        }
        assert!(start.elapsed() < HANG_TIMEOUT, "{report:?}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Waits until a follower has the log of the leader, and compares every byte that both have.
#[track_caller]
fn wait_for_copy(follower: &Store, leader: &Store) {
    let end = leader.watermarks().unwrap().appended;
    wait_for(follower, |report| {
        report.state == ReplicationState::Following && report.flushed >= end
    });
    follower.wait_indexed().unwrap();
    let start = follower.watermarks().unwrap().start.max(leader.watermarks().unwrap().start);
    assert!(log_from(follower, start) == log_from(leader, start), "the logs differ");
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
