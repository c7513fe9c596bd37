//! Simulates a replication group on in-memory disks, without threads or sockets.
//!
//! A seed determines appends, promotions, partitions, kills, power failures, full and lost disks.
//! Other events happen while a call is under way, and calls are lost or arrive again later. Every
//! leader must have all messages that were acknowledged in its epoch or an earlier one.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::disk::{Clock, Disk, MemDisk};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::Durability;
use spanlog_engine::read::{ReadLimits, read_queue};
use spanlog_engine::record::Message;

use super::follow::Contact;
use super::membership::Epoch;
use super::promote::promote;
use super::protocol::{Intent, Request, Status};
use super::report::ReplicationState;
use crate::options::Options;
use crate::store::LocalStore;

const ROOT: &str = "/store";
const EVENTS: usize = 300;

thread_local! {
    static RANDOM: Cell<u64> = const { Cell::new(1) };
}

/// Returns the next number that the seed determines. Nodes take their ids and epochs from here too.
pub fn random_id() -> u64 {
    let mut bits = RANDOM.get();
    bits ^= bits << 13;
    bits ^= bits >> 7;
    bits ^= bits << 17;
    RANDOM.set(bits);
    bits
}

fn below(limit: usize) -> usize {
    (random_id() >> 8) as usize % limit
}

struct Machine {
    disk: Arc<MemDisk>,
    store: Option<Rc<LocalStore>>,
    /// `None` while it runs.
    contact: Option<Contact>,
}

/// An appended record, with the epoch in which it was appended.
#[derive(Clone)]
struct Written {
    epoch: Epoch,
    position: Position,
    bytes: Vec<u8>,
}

struct World {
    options: Options,
    clock: Arc<Clock>,
    machines: Vec<RefCell<Machine>>,
    /// Whether calls fail, by caller and receiver.
    cut: RefCell<[[bool; 5]; 5]>,
    /// Number of calls that are under way.
    depth: Cell<u32>,
    has_faults: Cell<bool>,
    forces: bool,
    delayed: RefCell<Vec<(usize, usize, Request)>>,
    /// Appends that wait for followers, with their leaders.
    waiting: RefCell<Vec<(Rc<LocalStore>, Written)>>,
    acknowledged: RefCell<Vec<Written>>,
    has_lost: Cell<bool>,
    truncations: Cell<u32>,
}

impl World {
    fn new(seed: u64, forces: bool) -> Self {
        RANDOM.set(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
        let (nodes, min_followers) = [(2, 1), (3, 1), (3, 2), (5, 2)][seed as usize % 4];
        let options = (Options::new().segment_size(4096).queue_file_size(400).key_index(false))
            .peers((0..nodes).map(|at| at.to_string()).collect())
            .peer_listen("127.0.0.1:0".parse().ok())
            .min_followers(min_followers)
            .durability(Durability::Group)
            .replication_timeout(Duration::ZERO)
            .forced_clean(false)
            .background(false);
        let machine = |_| Machine { disk: Arc::default(), store: None, contact: None }.into();

        let world = Self {
            options,
            clock: Arc::new(Clock::manual(1_700_000_000_000)),
            machines: (0..nodes).map(machine).collect(),
            has_faults: Cell::new(true),
            forces,
            cut: RefCell::default(),
            depth: Cell::default(),
            delayed: RefCell::default(),
            waiting: RefCell::default(),
            acknowledged: RefCell::default(),
            has_lost: Cell::default(),
            truncations: Cell::default(),
        };
        (0..nodes).for_each(|at| world.start(at));
        world
    }

    fn fails(&self, one_in: usize) -> bool {
        self.has_faults.get() && below(one_in) == 0
    }

    fn store(&self, at: usize) -> Option<Rc<LocalStore>> {
        self.machines[at].borrow().store.clone()
    }

    fn stores(&self) -> Vec<Rc<LocalStore>> {
        (0..self.machines.len()).filter_map(|at| self.store(at)).collect()
    }

    /// Opens the store of a machine, or reopens it if it asks for that.
    fn start(&self, at: usize) {
        let machine = &mut *self.machines[at].borrow_mut();
        let asks = |store: &Rc<LocalStore>| {
            store.replica.node.report(None).state == ReplicationState::Reopen
        };
        let contact = machine.contact.as_ref().filter(|_| machine.store.as_ref().is_some_and(asks));
        let rewind = contact.and_then(|contact| contact.rewind);
        if machine.store.is_some() && rewind.is_none() {
            return;
        }
        machine.disk.set_capacity(Path::new("/"), u64::MAX >> 8);
        machine.store.take().inspect(|store| drop(store.close()));
        self.truncations.set(self.truncations.get() + u32::from(rewind.is_some()));
        let disk = Arc::clone(&machine.disk) as Arc<dyn Disk>;
        let store = LocalStore::recover(&disk, &self.clock, ROOT.as_ref(), &self.options, rewind);
        machine.store = Some(store.unwrap().into());
        machine.contact = Some(Contact::default());
    }

    /// Ends the process. What it still runs only changes the old disk.
    fn stop(&self, at: usize, next: impl FnOnce(&MemDisk) -> MemDisk) {
        let machine = &mut *self.machines[at].borrow_mut();
        *machine = Machine { disk: next(&machine.disk).into(), store: None, contact: None };
    }

    fn is_running(&self, store: &Rc<LocalStore>) -> bool {
        self.stores().iter().any(|other| Rc::ptr_eq(other, store))
    }

    /// Lets other events happen while a call is under way, and fails if it is lost.
    fn travel(&self, from: usize, to: usize, caller: &Rc<LocalStore>) -> Result<()> {
        self.depth.set(self.depth.get() + 1);
        while self.depth.get() < 3 && self.fails(5) {
            self.event();
        }
        self.depth.set(self.depth.get() - 1);
        if self.cut.borrow()[from][to] || self.fails(40) || !self.is_running(caller) {
            return Err(Error::new(ErrorKind::Io, "the call was lost"));
        }
        Ok(())
    }

    fn deliver(&self, from: usize, to: usize, request: &Request) -> Result<(Status, Vec<u8>)> {
        let store = self.store(to).ok_or_else(|| Error::new(ErrorKind::Io, "the node is down"))?;
        let mut request = request.clone();
        if let Intent::Follow(_, wait_ms) = &mut request.intent {
            *wait_ms = 0;
        }
        // The same follower may have several connections.
        let answer = store.replica.node.answer(&format!("{from}:{}", below(2)), &request);
        self.check();
        let (status, mut bytes) = answer?;
        bytes.truncate(1 + below(3000));
        Ok((status, bytes))
    }

    fn caller<'a>(
        &'a self,
        from: usize,
        store: &'a Rc<LocalStore>,
    ) -> impl FnMut(&str, &Request) -> Result<(Status, Vec<u8>)> + 'a {
        move |address, request| {
            let to = address.parse().unwrap();
            self.travel(from, to, store)?;
            if self.fails(20) {
                self.delayed.borrow_mut().push((from, to, request.clone()));
            }
            let answer = self.deliver(from, to, request)?;
            self.travel(to, from, store).map(|()| answer)
        }
    }

    fn step(&self, at: usize) {
        let Some(store) = self.store(at) else { return };
        let Some(mut contact) = self.machines[at].borrow_mut().contact.take() else { return };
        contact.step(&store.replica.node, &mut self.caller(at, &store));
        if self.is_running(&store) {
            self.machines[at].borrow_mut().contact = Some(contact);
        }
    }

    fn promote(&self, at: usize) -> bool {
        let promoted = |store: &Rc<LocalStore>| {
            promote(&store.replica.node, &mut self.caller(at, store), self.forces)
        };
        self.store(at).as_ref().is_some_and(|store| promoted(store).is_ok())
    }

    fn append(&self, store: &Rc<LocalStore>) {
        let body = vec![below(256) as u8; below(900)];
        let outcome = store.append(&[Message::new("t", below(2) as u32, &body)], false);
        let error = outcome.expect_err("no follower can have a message that was just appended");
        let Some(range) = error.range().filter(|_| error.kind() == ErrorKind::Unreplicated) else {
            let kinds = [ErrorKind::NotLeader, ErrorKind::Full, ErrorKind::Poisoned];
            return assert!(kinds.contains(&error.kind()), "{error}");
        };
        let epoch = promised(store);
        let position = Position::new(range.start);
        let bytes = store.engine.log.read_raw(position..Position::new(range.end)).unwrap();
        self.waiting.borrow_mut().push((Rc::clone(store), Written { epoch, position, bytes }));
    }

    fn event(&self) {
        let at = below(self.machines.len());
        let other = below(self.machines.len());
        self.clock.advance(1);
        match below(100) {
            0..50 => self.step(at),
            50..68 => self.stores().iter().for_each(|store| self.append(store)),
            68..73 => drop(self.promote(at)),
            73..83 => self.start(at),
            83 => self.stop(at, MemDisk::kill),
            84 => self.stop(at, |disk| disk.crash(&mut || below(2) == 0)),
            85 if self.may_lose_disk() => {
                self.delayed.borrow_mut().clear();
                self.stop(at, |_| MemDisk::new());
            }
            86 => self.machines[at].borrow().disk.set_capacity(Path::new("/"), 1),
            87..90 => self.cut.borrow_mut()[at][other] = true,
            90 => self.cut.borrow_mut()[at].fill(true),
            91..94 => self.heal(),
            94..97 => {
                let run = |store: Rc<LocalStore>| store.engine.write_checkpoint(false);
                drop(self.store(at).map(run));
            }
            _ => {
                let late = self.delayed.borrow_mut().pop();
                drop(late.map(|(from, to, request)| self.deliver(from, to, &request)));
            }
        }
        self.check();
    }

    /// A new disk has forgotten its promises, so no old leader or promotion may be left.
    fn may_lose_disk(&self) -> bool {
        let stores = self.stores();
        let members: Vec<_> =
            stores.iter().map(|store| store.replica.node.state.lock().member.clone()).collect();
        let new = members.iter().filter(|member| !member.is_complete).count();
        self.depth.get() == 0
            && stores.len() == self.machines.len()
            && members.iter().all(|member| member.promised == members[0].promised)
            && new < self.options.min_followers as usize
    }

    fn heal(&self) {
        *self.cut.borrow_mut() = Default::default();
        for machine in &self.machines {
            machine.borrow().disk.set_capacity(Path::new("/"), u64::MAX >> 8);
        }
        self.stores().iter().for_each(|store| _ = store.engine.probe());
    }

    /// Completes the appends that followers have acknowledged, and checks all leaders.
    fn check(&self) {
        let mut acknowledged = self.acknowledged.borrow_mut();
        self.waiting.borrow_mut().retain(|(store, written)| {
            let is_running = self.is_running(store);
            let end = written.position + written.bytes.len() as u64;
            let is_done = is_running && store.acks.wait(end).is_ok();
            let epoch = store.replica.node.state.lock().member.epochs.last().unwrap().0;
            acknowledged.extend(is_done.then(|| Written { epoch, ..written.clone() }));
            is_running && !is_done
        });
        for store in self.stores().iter().filter(|store| store.replica.node.is_leading()) {
            let epoch = promised(store);
            let is_lost = |written: &Written| written.epoch <= epoch && !has(store, written);
            self.has_lost.set(self.has_lost.get() || acknowledged.iter().any(is_lost));
        }
    }

    /// Ends all faults, and checks that the group recovers without an operator but for a promotion.
    fn recover(&self) {
        self.has_faults.set(false);
        self.heal();
        let all = 0..self.machines.len();
        all.clone().for_each(|at| self.stop(at, MemDisk::kill));
        all.clone().for_each(|at| self.start(at));
        let leader = all.clone().find(|&at| self.promote(at)).and_then(|at| self.store(at));
        let leader = leader.expect("a node can be promoted");
        self.append(&leader);
        let is_done = || {
            let end = leader.engine.log.appended();
            let has_all = |store: &Rc<LocalStore>| {
                let report = store.replica.node.report(None);
                report.flushed == end && report.problem.is_none() && report.leader_end >= Some(end)
            };
            self.waiting.borrow().is_empty()
                && self.stores().iter().filter(|store| !Rc::ptr_eq(store, &leader)).all(has_all)
        };
        for round in 0.. {
            all.clone().for_each(|at| (self.step(at), self.start(at)).1);
            if is_done() {
                break;
            }
            let reports: Vec<_> =
                self.stores().iter().map(|store| store.replica.node.report(None)).collect();
            assert!(round < 500, "{reports:?}");
        }
        for store in self.stores() {
            assert!(self.acknowledged.borrow().iter().all(|written| has(&store, written)));
            assert_eq!(first_difference(&log(&store), &log(&leader)), None);
            assert_eq!(queues(&store), queues(&leader));
        }
    }
}

fn promised(store: &LocalStore) -> Epoch {
    store.replica.node.state.lock().member.promised
}

fn has(store: &LocalStore, record: &Written) -> bool {
    let range = record.position..record.position + record.bytes.len() as u64;
    store.engine.log.read_raw(range).is_ok_and(|bytes| bytes == record.bytes)
}

fn log(store: &LocalStore) -> Vec<u8> {
    let log = &store.engine.log;
    let read = |base: u64| log.read_raw(Position::new(base)..log.appended()).unwrap();
    (0..log.appended().get()).step_by(4096).flat_map(read).collect()
}

fn first_difference(one: &[u8], other: &[u8]) -> Option<usize> {
    (0..one.len().max(other.len())).find(|&at| one.get(at) != other.get(at))
}

/// Returns the positions of all messages by queue, and checks that their offsets have no gaps.
fn queues(store: &LocalStore) -> [Vec<Position>; 2] {
    let limits = ReadLimits { max_messages: 10_000, ..ReadLimits::default() };
    [0, 1].map(|queue| {
        let batch = read_queue(&store.engine, ("t", queue), QueueOffset::ZERO, limits).unwrap();
        let positions = batch.iter().zip(0..).map(|(stored, offset)| {
            assert_eq!(stored.decode_verified().unwrap().queue_offset(), offset);
            stored.position()
        });
        positions.collect()
    })
}

fn run(seed: u64, forces: bool) -> World {
    let world = World::new(seed, forces);
    (0..EVENTS).for_each(|_| world.event());
    world
}

#[test]
#[allow(clippy::disallowed_methods)]
fn acknowledged_messages_survive_all_faults() {
    let rounds = std::env::var("SPANLOG_ROUNDS").map_or(1, |text| text.parse().unwrap());
    let mut messages = 0;
    let mut truncations = 0;
    for seed in 0..100 * rounds {
        let outcome = std::panic::catch_unwind(|| {
            let world = run(seed, false);
            assert!(!world.has_lost.get(), "a leader lacks an acknowledged message");
            world.recover();
            (world.acknowledged.borrow().len(), world.truncations.get())
        });
        let counts = outcome.unwrap_or_else(|_| panic!("seed {seed} has failed"));
        messages += counts.0;
        truncations += counts.1;
    }
    assert!(messages > 500 && truncations > 10, "{messages} messages, {truncations} truncations");
}

/// Checks the simulation itself.
#[test]
fn forced_promotions_can_lose_messages() {
    assert!((0..1000).any(|seed| run(seed, true).has_lost.get()));
}
