//! [`Node`]: the role of a store, and the changes of it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::notifier::Notifier;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::layout::{REPLICATION, private_dir};

use crate::journal::Journal;
use crate::options::Options;
use crate::replication::acks::Acks;
use crate::replication::incoming::Incoming;
use crate::replication::membership::{Epoch, Membership, read_membership};
use crate::replication::protocol::{Intent, Request, Status, epoch_after, random_id};
use crate::replication::report::{FollowerReport, Replication, ReplicationState};

/// Fences the log or lifts its fence, and stops or starts whatever appends in the background.
pub type SetFenced = Box<dyn Fn(bool) + Send + Sync>;

/// A store as a member of a replication group.
pub struct Node {
    pub(super) engine: Arc<Engine>,
    pub(super) options: Options,
    pub(super) acks: Arc<Acks>,
    pub(super) journal: Arc<Journal>,
    set_fenced: SetFenced,
    /// Ends a pause of the thread that asks the peers: when the role changes, a follower
    /// disconnects or the store is closed.
    pub(super) pause: Notifier,
    /// Held while bytes of another log are appended and flushed, so that a promise covers all that
    /// the node acknowledges. Never held during a call of another node.
    pub(super) state: Mutex<NodeState>,
}

#[derive(Debug, Default)]
pub(super) struct NodeState {
    pub member: Membership,
    pub incoming: Incoming,
    /// What a follower last found. It applies while the node is not the leader.
    pub report: Replication,
    /// The followers by the address of their connection, each with a name that it keeps when it
    /// reconnects.
    pub followers: BTreeMap<String, (String, FollowerReport)>,
    /// The id and the option `peer_listen` of the node that last answered at each peer's address.
    pub peers: BTreeMap<String, (u64, Option<SocketAddr>)>,
}

impl Node {
    /// Creates the node of a store that is not replicated. See [`Node::load`].
    pub fn new(
        engine: &Arc<Engine>,
        options: &Options,
        acks: &Arc<Acks>,
        journal: &Arc<Journal>,
        set_fenced: SetFenced,
    ) -> Self {
        Self {
            engine: Arc::clone(engine),
            options: options.clone(),
            acks: Arc::clone(acks),
            journal: Arc::clone(journal),
            set_fenced,
            pause: Notifier::default(),
            state: Mutex::default(),
        }
    }

    /// Reads the saved role. A store without one gets the role that its options imply.
    pub fn load(&self) -> Result<()> {
        let options = &self.options;
        let state = &mut *self.state.lock();
        state.report.state = ReplicationState::Waiting;
        let text = "the store is a follower, and was not opened for writing with peers or master";
        state.report.problem = (options.read_only || !options.has_source()).then(|| text.into());
        state.member = match read_membership(self.engine.disk.as_ref(), &self.path()) {
            // Reading messages does not need the role.
            Err(_) if options.read_only => Membership::default(),
            member => member.inspect_err(|_| self.set_leading(false))?,
        };
        if state.member.node == 0 && !options.replicates() {
            return Ok(());
        }
        if state.member.node == 0 {
            self.save(state, |member| member.node = random_id())?;
            if !options.has_source() {
                let epoch = self.promise_next(state)?;
                self.lead(state, epoch)?;
            }
        }
        if state.member.is_leader && !options.read_only {
            self.save(state, |member| {
                member.min_followers = options.min_followers.max(member.min_followers)
            })?;
        }
        // Otherwise a forgotten option would acknowledge messages that no follower has.
        let is_alone = state.member.min_followers > options.min_followers && !options.read_only;
        self.set_leading(state.member.is_leader && !is_alone);
        // Followers may have more than the watermark that a killed process has saved.
        if options.replicates() { self.flush() } else { Ok(()) }
    }

    fn path(&self) -> PathBuf {
        private_dir(&self.engine.root).join(REPLICATION)
    }

    /// Changes the membership, durably or not at all.
    pub(super) fn save(
        &self,
        state: &mut NodeState,
        change: impl FnOnce(&mut Membership),
    ) -> Result<()> {
        let engine = &self.engine;
        let mut member = state.member.clone();
        change(&mut member);
        if member != state.member {
            engine.check_writable()?;
            let bytes = member.encode()?;
            engine.directories.write_with_reserve(|| engine.disk.replace(&self.path(), &bytes))?;
            state.member = member;
        }
        Ok(())
    }

    /// Starts or stops everything that appends.
    fn set_leading(&self, is_leading: bool) {
        if is_leading != self.is_leading() {
            (self.set_fenced)(!is_leading);
            self.acks.wake();
            self.engine.notify_waiters();
            self.pause.notify_always();
        }
    }

    pub(super) fn is_leading(&self) -> bool {
        self.engine.log.check_unfenced().is_ok()
    }

    /// Makes the whole log durable and readable.
    pub(super) fn flush(&self) -> Result<()> {
        let engine = &self.engine;
        let has_new_records = engine.indexed() < engine.log.appended();
        engine.log.flush_to(engine.log.appended())?;
        // Readers index only the messages whose offsets were assigned here.
        engine.index_appended();
        if has_new_records {
            engine.notify_appended();
        }
        Ok(())
    }

    /// Returns the status of this node. Fails if its log may lack records that it has acknowledged.
    pub(super) fn status(&self, state: &NodeState) -> Result<Status> {
        let engine = &self.engine;
        let log = &self.engine.log;
        engine.check_open()?;
        log.poison().check()?;
        if let Some(why) = log.no_appends() {
            return Err(Error::new(ErrorKind::Offline, why));
        }
        let member = Membership { is_leader: self.is_leading(), ..state.member.clone() };
        let gaps = log.snapshot().gaps_in(log.start()..log.appended());
        let start = gaps.last().map_or(log.start(), |gap| gap.end);
        let listens = self.options.peer_listen;
        let segment_len = engine.options.segment_size;
        Ok(Status { member, listens, segment_len, start, end: log.flushed().max(start) })
    }

    pub(super) fn request(&self, intent: Intent) -> Result<Request> {
        Ok(Request { sender: self.status(&self.state.lock())?, intent })
    }

    /// Promises the epoch of another node if it is later. A leader steps down.
    ///
    /// # Errors
    /// `Foreign` if that node belongs to another group.
    pub(super) fn observe(&self, state: &mut NodeState, other: &Status) -> Result<()> {
        other.check()?;
        let local = &state.member;
        let other = &other.member;
        // Concurrent first promotions create several groups, so only a log binds a node to one.
        let is_later = match (local.epochs.is_empty(), other.epochs.is_empty()) {
            (false, false) if local.group != other.group => {
                return Err(Error::new(ErrorKind::Foreign, "the node belongs to another group"));
            }
            (is_new, other_is_new) if local.group != other.group && is_new != other_is_new => {
                is_new
            }
            _ => other.promised > local.promised,
        };
        if is_later { self.promise(state, other.group, other.promised) } else { Ok(()) }
    }

    /// Promises a new epoch of this node, and returns it.
    pub(super) fn promise_next(&self, state: &mut NodeState) -> Result<Epoch> {
        let group = if state.member.group == 0 { random_id() } else { state.member.group };
        let epoch = epoch_after(state.member.promised);
        assert!(epoch > state.member.promised, "a new epoch is later than all promised ones");
        self.promise(state, group, epoch)?;
        Ok(epoch)
    }

    fn promise(&self, state: &mut NodeState, group: u64, epoch: Epoch) -> Result<()> {
        if state.member.is_leader {
            log::warn!("no longer the leader: epoch {} has begun", epoch >> 32);
        }
        // Even if the promise cannot be saved.
        self.set_leading(false);
        state.followers.clear();
        state.report = Replication { state: ReplicationState::Waiting, ..Replication::default() };
        self.flush()?;
        self.save(state, |member| {
            member.group = group;
            member.promised = epoch;
            member.is_leader = false;
        })
    }

    /// Becomes the leader of `epoch`.
    pub(super) fn lead(&self, state: &mut NodeState, epoch: Epoch) -> Result<()> {
        check_promised(state, epoch)?;
        self.flush()?;
        let end = self.status(state)?.end;
        // Appends take their offsets from the queues.
        self.engine.index_to(end)?;
        self.journal.take_over()?;
        self.save(state, |member| {
            member.epochs.retain(|(_, start)| *start <= end);
            member.epochs.push((epoch, end));
            member.is_leader = true;
            member.is_complete = true;
            member.min_followers = self.options.min_followers;
        })?;
        assert_eq!(state.member.promised, epoch, "a node only leads the epoch that it promised");
        self.set_leading(true);
        log::info!("leading epoch {} from position {end}", epoch >> 32);
        Ok(())
    }

    /// Appends bytes of the log of `epoch` without flushing them.
    pub(super) fn receive(
        &self,
        state: &mut NodeState,
        epoch: Epoch,
        position: Position,
        bytes: &[u8],
    ) -> Result<()> {
        check_promised(state, epoch)?;
        if bytes.is_empty() { Ok(()) } else { state.incoming.append(&self.engine, position, bytes) }
    }

    /// See [`Store::append_log`](crate::Store::append_log).
    pub fn append_log(&self, position: Position, bytes: &[u8]) -> Result<Position> {
        let engine = &self.engine;
        let mut state = self.state.lock();
        if state.member.node != 0 {
            let text = "cannot append raw bytes to a node of a replication group";
            return Err(Error::new(ErrorKind::Invalid, text).at(&engine.root));
        }
        let outcome = state.incoming.append(engine, position, bytes);
        let end = engine.log.appended();
        // Later appends take their offsets from the queues.
        let indexed = engine.check_writable().and_then(|()| engine.flush_and_index_to(end));
        engine.notify_appended();
        outcome?;
        indexed?;
        Ok(end)
    }

    /// Blocks until changes that began before the store was closed have ended.
    pub fn wait_for_calls(&self) {
        drop(self.state.lock());
    }

    /// See [`Store::replication`](crate::Store::replication).
    pub fn report(&self, address: Option<SocketAddr>) -> Replication {
        let engine = &self.engine;
        let state = self.state.lock();
        let waits = self.options.min_followers > 0;
        let role = if self.is_leading() {
            Replication {
                acknowledged: waits.then(|| self.acks.position()),
                followers: state.followers.values().map(|(_, report)| report.clone()).collect(),
                ..Replication::default()
            }
        } else if state.member.is_leader {
            let problem = Some(lower_minimum(&self.options, state.member.min_followers));
            Replication { state: ReplicationState::Waiting, problem, ..Default::default() }
        } else {
            state.report.clone()
        };
        let epoch = state.member.promised >> 32;
        let address = address.map(|address| address.to_string());
        Replication { epoch, address, flushed: engine.log.flushed(), ..role }
    }
}

/// Fails unless the node is a follower that has promised `epoch` and no later one.
pub(super) fn check_promised(state: &NodeState, epoch: Epoch) -> Result<()> {
    if state.member.promised != epoch || state.member.is_leader {
        return Err(superseded());
    }
    Ok(())
}

/// Describes that the options would lower the `min_followers` of the group, which is `count`.
pub(super) fn lower_minimum(options: &Options, count: u32) -> String {
    format!(
        "the group has min_followers {count}, but this node {}: open it with the options of the \
         group, or promote it with force",
        options.min_followers
    )
}

pub(super) fn superseded() -> Error {
    Error::new(ErrorKind::NotLeader, "another promotion has begun")
}
