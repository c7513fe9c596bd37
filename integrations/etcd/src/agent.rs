//! The thread that applies the decisions for one node.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use spanlog::embedding::{Assignment, NodeRole};
use spanlog::internal::disk::{Disk, OsDisk};
use spanlog::internal::{agent_lock_path, start_thread, with_reserve};
use spanlog::report::Replication;
use spanlog::report::ReplicationState::Leading;
use spanlog::{Error, ErrorKind, Options, Result, Store};

use crate::args::{EtcdArgs, invalid};
use crate::decide::{Decider, Decision, Identity, Stage, is_idle};
use crate::keys::{Memory, NODES, Node, ROUND, SEGMENT_SIZE, STATE, View};
use crate::memory;
use crate::session::Session;

/// Time between two decisions.
const TICK: Duration = Duration::from_millis(50);

/// Makes a store lead or follow as its group in etcd decides.
///
/// Drop it before the store is closed. A leader then hands over, the store stops to lead or follow,
/// and the node leaves the group at once instead of when its lease ends.
#[derive(Debug)]
pub struct Agent {
    requests: Sender<Request>,
    thread: Option<JoinHandle<()>>,
}

/// What the thread of an agent is asked to do.
enum Request {
    /// It drops the sender when it has handed over, or cannot.
    HandOver(Sender<()>),
    Stop,
}

/// The state of the agent's thread.
struct Worker {
    store: Arc<Store>,
    options: Options,
    session: Session,
    decider: Decider,
    disk: OsDisk,
    /// The memory that the store has.
    saved: Option<Memory>,
    name: String,
    lease: Duration,
    start: Instant,
}

impl Agent {
    /// Starts the agent of a store that was opened with `options`, as by
    /// [`EtcdArgs::open`]. While the node leads, the others send clients to `client_address`.
    ///
    /// # Errors
    /// `Invalid` or `Io` if the options or their files cannot be used, and `Locked` if the store
    /// has an agent already. The agent waits for an etcd that is down.
    pub fn start(
        store: Arc<Store>,
        options: &Options,
        args: &EtcdArgs,
        client_address: Option<String>,
    ) -> Result<Self> {
        let group = args.group(options)?;
        // A second agent could end the wait for a follower that the first has just added.
        let disk = OsDisk::for_store(store.root())?;
        let path = agent_lock_path(store.root());
        let lock = match with_reserve(&disk, store.root(), || disk.lock(&path)) {
            Err(error) if error.kind() == ErrorKind::Locked => {
                let text = "another process connects the store to etcd";
                return Err(Error::new(ErrorKind::Locked, text).at(store.root()));
            }
            outcome => outcome?,
        };
        let mut options = options.clone();
        let report = join(&store, &options)?;
        let address = report.address.unwrap_or_default();
        // The next owner of the store must use the same port, even if the system has chosen it.
        options.peer_listen = address.parse().ok();
        let name = args.advertise.clone().unwrap_or(address);
        let saved = memory::load(&disk, store.root());
        let memory =
            saved.clone().unwrap_or(Memory { store: report.incarnation, ..Memory::default() });
        let site = memory::site(store.root(), memory.store)?;
        let identity = Identity { name: name.clone(), site, client_address };
        let worker = Worker {
            session: Session::start(args, Some(group))?,
            decider: Decider::new(identity, memory, args.lease.as_millis() as u64),
            disk,
            saved,
            store: Arc::clone(&store),
            options,
            name,
            lease: args.lease,
            start: Instant::now(),
        };
        let (requests, received) = mpsc::channel();
        let thread = start_thread("agent", move || {
            worker.run(&received);
            drop(lock);
        });
        let thread = thread.map_err(|error| Error::io("start the agent", store.root(), error))?;
        Ok(Self { requests, thread: Some(thread) })
    }

    /// Hands over if the node leads and another one can, and waits for that for about a lease at
    /// most. The node then follows without ever taking over, and no client is sent to it.
    pub fn hand_over(&self) {
        let (sender, receiver) = mpsc::channel();
        // This fails only if the thread has panicked, which it has reported.
        let _ = self.requests.send(Request::HandOver(sender));
        let _ = receiver.recv();
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        // Both fail only if the thread has panicked, which it has reported.
        let _ = self.requests.send(Request::Stop);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Returns the report of the store, after making its owner a node of the group. Any program can
/// become the owner of a shared store, also without the options of replication.
fn join(store: &Store, options: &Options) -> Result<Replication> {
    let mut report = store.replication()?;
    if report.group.is_none() {
        store.join_group(options)?;
        report = store.replication()?;
    }
    if report.group != options.group {
        let group = report.group.unwrap_or_default();
        return Err(invalid(format!("the owner of the store is a node of the group {group}")));
    }
    Ok(report)
}

impl Worker {
    fn run(mut self, requests: &Receiver<Request>) {
        let mut last_problem = None;
        loop {
            match requests.recv_timeout(TICK) {
                Ok(Request::HandOver(_done)) => self.reach(Stage::Yielding),
                Ok(Request::Stop) | Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {}
            }
            let problem = self.step().err().map(|error| error.to_string());
            if let Some(problem) = problem.as_ref().filter(|_| problem != last_problem) {
                log::warn!("cannot give the store its role: {problem}");
            }
            last_problem = problem;
        }
        self.reach(Stage::Stopping);
        // The hand-over may not have happened.
        self.reach(Stage::Stopped);
        self.session.revoke();
    }

    /// Makes the decisions that a new `stage` requires.
    fn reach(&mut self, stage: Stage) {
        self.decider.advance(stage);
        let start = Instant::now();
        while self.step().unwrap_or(false) && start.elapsed() < self.lease {
            sleep(TICK);
        }
    }

    /// Makes and applies one decision. Returns true if it was to change the group, or to end the
    /// role of the store.
    fn step(&mut self) -> Result<bool> {
        let view = self.session.view();
        let report = join(&self.store, &self.options)?;
        let lease = self.session.keep_lease();
        let now_ms = self.start.elapsed().as_millis() as u64;
        let Decision { assignment, swap, node, round, is_pending } =
            self.decider.decide(view.as_ref(), &report, now_ms);
        let role = assignment.as_ref().map(|assignment| &assignment.role);
        let ends_role = matches!(role, Some(NodeRole::Waiting { .. })) && !is_idle(&report);
        let is_deposed = matches!(role, Some(NodeRole::Follower { .. })) && report.state == Leading;
        // A store whose disk fails or is slow must still give up its leadership at once. It saves
        // the new epoch itself before it copies a record, so it cannot confirm the old state.
        let (saved, assigned) = if is_deposed {
            let assigned = self.assign(assignment);
            (self.save_memory(), assigned)
        } else {
            let saved = self.save_memory();
            (saved, self.assign(assignment))
        };
        let is_described = self.decider.note_saved(self.saved.as_ref());
        let Some(view) = view else { return assigned.and(saved).map(|()| ends_role) };
        if let Some(round) = round {
            self.session.put(ROUND, &round, 0);
        }
        if let Some(group) = &swap
            && self.session.swap(STATE, view.revision, group, 0)
        {
            let members: Vec<&String> = group.in_sync.keys().collect();
            log::info!("epoch {}: {} leads, in sync are {members:?}", group.epoch, group.leader);
        }
        if let Some(node) = node.filter(|_| lease != 0 && is_described) {
            self.publish(&view, &Node { lease, ..node });
        }
        assigned.and(saved).map(|()| swap.is_some() || is_pending || ends_role)
    }

    fn assign(&self, assignment: Option<Assignment>) -> Result<()> {
        assignment.map_or(Ok(()), |assignment| self.store.assign(&assignment))
    }

    fn save_memory(&mut self) -> Result<()> {
        let memory = self.decider.memory();
        if self.saved.as_ref() != Some(memory) {
            memory::save(&self.disk, self.store.root(), memory)?;
            self.saved = Some(memory.clone());
        }
        Ok(())
    }

    fn publish(&self, view: &View, node: &Node) {
        let key = format!("{NODES}{}", self.name);
        match view.nodes.get(&self.name) {
            // Another node with this name may be starting too.
            None => drop(self.session.swap(&key, 0, node, node.lease)),
            Some(known) if known != node => self.session.put(&key, node, node.lease),
            Some(_) => {}
        }
        let known = view.segment_size.unwrap_or(0);
        if known == 0 || view.group.as_ref().is_some_and(|group| group.leader == self.name) {
            let size = self.store.options().segment_size;
            if size != known {
                self.session.put(SEGMENT_SIZE, &size, 0);
            }
        }
    }
}
