//! [`Replica`]: what the rest of a store sees of replication. It gives the node its role, from the
//! options or from an assignment.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::{Deadline, Disk};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{REPLICATION, private_dir};
use spanlog_engine::log::LogState;
use spanlog_engine::maintenance::cleaner::Cleaner;
use spanlog_engine::recovery::{Rewind, can_take_segment_len};

use crate::journal::Journal;
use crate::options::Options;
use crate::replication::acks::{require_acks, set_replicated};
use crate::replication::assignment::{Assignment, NodeRole};
use crate::replication::epochs::{common_end, last_number};
use crate::replication::grants::Grants;
use crate::replication::membership::{MAX_NUMBER, Membership, read_membership};
use crate::replication::network::Network;
use crate::replication::node::{ASSIGNMENT_TIME, Changing, CurrentRole, Node, waiting};
use crate::replication::protocol::Peer;
use crate::replication::replicator::Replicator;
use crate::replication::report::{Promotion, Replication};

/// The role of an open store, and its connections. A store without replication is a leader without
/// followers. Thread-safe.
pub struct Replica {
    node: Arc<Node>,
    /// Connects the node to others, if the options ask for it.
    replicator: OnceLock<Replicator>,
}

impl Replica {
    /// Loads the certificates and binds the port, if the options ask for replication.
    pub fn network(options: &Options) -> Result<Option<Network>> {
        if !options.replicates() {
            return Ok(None);
        }
        Network::new(options).map(Some)
    }

    /// Returns the end of the last gap of the node that the option `leader` names, or 0 if it has
    /// none. Returns `None` unless it answers as a leader of the log at `root`: one that has
    /// restarted with an empty disk cannot replace anything.
    pub fn end_of_leader_gaps(disk: &dyn Disk, root: &Path, options: &Options) -> Option<Position> {
        let address = options.source()?;
        let member = read_membership(disk, &private_dir(root).join(REPLICATION)).ok()?;
        let epochs = member.map(|member| member.epochs).unwrap_or_default();
        let network = Network::new(options).ok()?;
        let status = Peer::connect(&network, &address).ok()?.status().ok()?;
        let is_related = epochs.is_empty() || common_end(&epochs, &status.epochs).is_some();
        let end = if status.incomplete.is_empty() { Position::ZERO } else { status.incomplete.end };
        is_related.then_some(end)
    }

    /// Creates the replica without reading anything. `set_fenced` fences the log or lifts its
    /// fence, and stops or starts whatever appends in the background.
    pub fn new(
        cleaner: &Arc<Cleaner>,
        grants: Arc<Grants>,
        engine: &Arc<Engine>,
        journal: &Arc<Journal>,
        options: &Options,
        set_fenced: impl Fn(bool) + Send + Sync + 'static,
    ) -> Self {
        let node = Node::new(cleaner, grants, engine, journal, options, Box::new(set_fenced));
        Self { node: Arc::new(node), replicator: OnceLock::new() }
    }

    /// Reads the saved role, and fences a store that is replicated. Requires: nothing has been
    /// appended yet.
    pub fn load(&self) -> Result<()> {
        let node = &self.node;
        let engine = &node.engine;
        let options = node.options();
        let path = private_dir(engine.root()).join(REPLICATION);
        let member = match read_membership(engine.disk().as_ref(), &path) {
            // Reading messages does not need the file, and the group can replace it.
            Err(error) if options.read_only || options.group.is_some() => {
                log::warn!("ignoring the replication state: {error}");
                Ok(None)
            }
            member => member,
        };
        let is_leader = matches!(&member, Ok(Some(member)) if member.is_leader);
        let is_alone = matches!(member, Ok(None)) && !engine.log().acks().are_required();
        let stays_unfenced = is_alone || options.read_only && is_leader;
        if !stays_unfenced || options.replicates() {
            let reason = "no process runs this node: start `spanlog serve` with its options";
            node.step_down(&node.changing.lock(), reason);
        }
        node.state.lock().member = member?;
        Ok(())
    }

    /// Takes the role that the options and the saved state imply. Returns a `Rewind` instead if the
    /// store must first be reopened.
    pub fn start(&self, network: Option<Network>) -> Result<Option<Rewind>> {
        let node = &self.node;
        let options = node.options();
        let is_new = node.state.lock().member.is_none();
        if options.read_only || is_new && network.is_none() {
            return Ok(None);
        }
        let source = options.source();
        let status = match (&network, &source) {
            (Some(network), Some(address)) if options.leader.is_some() => {
                Peer::connect(network, address).and_then(|mut peer| peer.status()).ok()
            }
            _ => None,
        };
        if let Some(status) = &status
            && status.segment_len != node.engine.options().segment_size
            && can_take_segment_len(&node.engine, status.segment_len)
        {
            return Ok(Some(Rewind::SegmentLen(status.segment_len)));
        }
        let changing = node.changing.lock();
        if let Some(network) = network {
            self.connect(network)?;
        }
        let member = node.member();
        let number = last_number(&member.epochs);
        // A promoted node keeps leading with its old options, until its old leader is promoted.
        let is_superseded = status.is_some_and(|status| last_number(&status.epochs) > number);
        let was_promoted = member.is_leader && member.former_leader == source;
        if options.group.is_some() {
            self.become_member(&changing, &options)?;
        } else if let Some(address) = source
            && (is_superseded || !was_promoted)
        {
            node.save(&changing, |member| member.is_leader = false)?;
            require_acks(&node.engine, options.leader.is_some())?;
            self.follow(&changing, &address, &address, None)?;
        } else if member.is_leader && member.min_followers > options.min_followers {
            // Otherwise a forgotten option would acknowledge messages that no follower has.
            let count = member.min_followers;
            let text =
                format!("the store had min_followers {count}: give it, or promote with force");
            node.step_down(&changing, &text);
        } else if member.is_leader || is_new {
            self.lead_alone(&changing, number.max(1), member.former_leader)?;
        }
        Ok(None)
    }

    fn connect(&self, network: Network) -> Result<()> {
        let replicator = Replicator::start(&self.node, network)?;
        assert!(self.replicator.set(replicator).is_ok(), "a replica is connected once");
        Ok(())
    }

    /// Leads without a group, in a new epoch: followers may have records that a crash has lost.
    fn lead_alone(
        &self,
        changing: &Changing<'_>,
        number: u64,
        former: Option<String>,
    ) -> Result<()> {
        let node = &self.node;
        let min_followers = node.options().min_followers;
        if node.engine.log().status().is(LogState::EndMissing) {
            // It is not known where the epoch would begin. Appends and followers are refused.
            return node.lead(changing, None);
        }
        node.begin_epoch(changing, number, |member| {
            member.is_leader = true;
            member.min_followers = min_followers;
            member.former_leader = former;
            // Its epochs are no longer those of a group.
            member.group_id = 0;
        })?;
        require_acks(&node.engine, min_followers > 0)?;
        node.lead(changing, None)
    }

    /// Waits for the first assignment. The store stays fenced after a restart.
    fn become_member(&self, changing: &Changing<'_>, options: &Options) -> Result<()> {
        let node = &self.node;
        let Membership { group_id, group, .. } = node.member();
        // With a mistyped name, it would seem that the coordinator has lost the group.
        if let Some(name) =
            group.filter(|name| group_id != 0 && Some(name) != options.group.as_ref())
        {
            let text = format!("the option group is wrong: the store belongs to the group {name}");
            return Err(Error::new(ErrorKind::Invalid, text).at(node.engine.root()));
        }
        node.step_down(changing, "the group has not assigned a role yet");
        node.save(changing, |member| {
            member.is_leader = false;
            member.group.clone_from(&options.group);
        })?;
        require_acks(&node.engine, true)
    }

    /// Starts to follow. `group` is the id of the group and its epoch.
    fn follow(
        &self,
        changing: &Changing<'_>,
        address: &str,
        name: &str,
        group: Option<(u64, u64)>,
    ) -> Result<()> {
        let node = &self.node;
        node.step_down(changing, "connecting to the leader");
        node.engine.log().status().set_leader(Some(name));
        let mut state = node.state.lock();
        state.role = CurrentRole::Follower { address: address.to_owned(), stream: None };
        state.led = None;
        state.corrupt_tail = None;
        let turn = state.turn;
        drop(state);
        let replicator = self.replicator.get().expect("a node with a leader is connected");
        let started = replicator.follow(turn, address, group);
        if let Err(error) = &started {
            node.step_down(changing, &error.to_string());
        }
        started
    }

    /// See [`Store::join_group`](crate::Store::join_group).
    pub fn join_group(&self, options: Options) -> Result<()> {
        let node = &self.node;
        let changing = node.changing.lock();
        // Checked under the lock, which closing the store takes.
        node.engine.begin_change()?;
        if options.group.is_some() && node.options().group == options.group {
            return Ok(());
        }
        if options.group.is_none() || self.replicator.get().is_some() {
            let text =
                "cannot join: the option group is missing, or the store is replicated already";
            return Err(Error::new(ErrorKind::Invalid, text).at(node.engine.root()));
        }
        let network = Network::new(&options)?;
        self.become_member(&changing, &options)?;
        let old = std::mem::replace(&mut node.state.lock().options, Arc::new(options));
        let connected = self.connect(network);
        if connected.is_err() {
            node.state.lock().options = old;
        }
        connected
    }

    /// See [`Store::assign`](crate::Store::assign).
    pub fn assign(&self, assignment: &Assignment) -> Result<()> {
        let node = &self.node;
        let Assignment { group_id, epoch, .. } = *assignment;
        let changing = node.changing.lock();
        node.engine.check_writable()?;
        if let Err(error) = self.check_assignment(assignment) {
            let mut state = node.state.lock();
            if matches!(state.role, CurrentRole::Waiting) {
                state.report = waiting(error.message());
            }
            return Err(error);
        }
        let mut state = node.state.lock();
        state.assigned_until = Deadline::after(ASSIGNMENT_TIME);
        let is_same_epoch = std::mem::replace(&mut state.epoch, epoch) == epoch;
        state.peers.clone_from(&assignment.peers);
        match (&assignment.role, &mut state.role) {
            (NodeRole::Leader { in_sync }, CurrentRole::Leader { followers, .. })
                if is_same_epoch =>
            {
                followers.in_sync = Some(in_sync.clone());
                node.count_acks(&state);
                drop(state);
                node.take_over(&changing)
            }
            (NodeRole::Leader { in_sync }, _) => {
                let resumes = state.led == Some(epoch);
                drop(state);
                node.step_down(&changing, "beginning an epoch");
                node.check_log()?;
                if !resumes {
                    node.begin_epoch(&changing, epoch, |member| member.group_id = group_id)?;
                    node.state.lock().led = Some(epoch);
                }
                node.lead(&changing, Some(in_sync.clone()))
            }
            (
                NodeRole::Follower { address, .. },
                CurrentRole::Follower { address: current, .. },
            ) if is_same_epoch && address == current => Ok(()),
            (NodeRole::Follower { address, name }, _) => {
                drop(state);
                self.follow(&changing, address, name, Some((group_id, epoch)))
            }
            (NodeRole::Waiting { reason }, _) => {
                drop(state);
                node.drain(&changing);
                node.step_down(&changing, reason);
                Ok(())
            }
        }
    }

    fn check_assignment(&self, assignment: &Assignment) -> Result<()> {
        let node = &self.node;
        let Assignment { incarnation, group_id, epoch, .. } = *assignment;
        let state = node.state.lock();
        let member = state.member();
        let refuse = |kind, text: &str| Err(Error::new(kind, text).at(node.engine.root()));
        if state.options.group.is_none() || incarnation != node.incarnation {
            return refuse(ErrorKind::Invalid, "the store was opened again, or is in no group");
        }
        if matches!(assignment.role, NodeRole::Waiting { .. }) && epoch >= state.epoch {
            return Ok(());
        }
        if !(1..=MAX_NUMBER).contains(&group_id) || epoch > MAX_NUMBER {
            return refuse(ErrorKind::Invalid, "the id of the group or the epoch is out of range");
        }
        let is_empty = node.engine.log().appended() == Position::ZERO;
        if member.group_id != 0 && member.group_id != group_id && !is_empty {
            return refuse(ErrorKind::Foreign, "the store has the log of another group");
        }
        let saved = if member.group_id == group_id { last_number(&member.epochs) } else { 0 };
        let begins = matches!(assignment.role, NodeRole::Leader { .. }) && state.led != Some(epoch);
        let known = state.epoch.max(saved);
        if epoch < known || begins && epoch == saved {
            let text =
                format!("cannot take a role in epoch {epoch}: the store knows epoch {known}");
            return refuse(ErrorKind::Invalid, &text);
        }
        Ok(())
    }

    /// See [`Store::promote`](crate::Store::promote).
    pub fn promote(&self, force: bool) -> Result<()> {
        let node = &self.node;
        let options = node.options();
        if options.group.is_some() {
            return self.await_promotion(force);
        }
        let changing = node.changing.lock();
        if matches!(node.state.lock().role, CurrentRole::Leader { .. }) {
            return Ok(());
        }
        if !force {
            let text = "outside a group, a promotion needs force: stop the old leader first";
            return Err(Error::new(ErrorKind::Invalid, text).at(node.engine.root()));
        }
        node.check_log()?;
        node.step_down(&changing, "a promotion has failed");
        let log = node.engine.log();
        log.flush_to(log.appended())?;
        // The old leader may have acknowledged all of it.
        set_replicated(&node.engine, log.appended());
        let number = (last_number(&node.member().epochs) + 1).min(MAX_NUMBER);
        self.lead_alone(&changing, number, options.source())
    }

    /// Asks the coordinator, through the report, and waits until the node leads.
    fn await_promotion(&self, force: bool) -> Result<()> {
        let node = &self.node;
        let timeout = node.options().replication_timeout;
        node.state.lock().promotion = if force { Promotion::Forced } else { Promotion::Planned };
        node.wait_while(timeout, |state| state.leading_turn().is_none());
        let mut state = node.state.lock();
        state.promotion = Promotion::None;
        node.engine.check_open()?;
        let has_taken_over = state.leading_turn().is_some();
        let reason = if matches!(state.role, CurrentRole::Leader { .. }) {
            format!("it leads epoch {}, but too few followers have its log", state.epoch)
        } else if state.lacks_coordinator() {
            "its coordinator, such as etcd, does not answer".to_owned()
        } else if force && matches!(state.role, CurrentRole::Follower { .. }) {
            "its group works without it; stop the other nodes first".to_owned()
        } else {
            state.report.problem.clone().unwrap_or_else(|| "it may not be in sync".to_owned())
        };
        drop(state);
        // After a switchover, the followers connect within moments.
        if has_taken_over && (force || node.engine.log().acks().wait_for_followers().is_ok()) {
            return Ok(());
        }
        let text = format!("the store does not accept appends after {timeout:?}: {reason}");
        Err(Error::new(ErrorKind::Offline, text).at(node.engine.root()))
    }

    /// See [`Store::replication`](crate::Store::replication).
    pub fn report(&self) -> Result<Replication> {
        let address = self.replicator.get().and_then(Replicator::address);
        Ok(Replication { address: address.map(|bound| bound.to_string()), ..self.node.report() })
    }

    /// Returns true if the store is a leader or follower, or has been one.
    pub fn is_replicated(&self) -> bool {
        self.node.state.lock().member.is_some()
    }

    /// Returns true if the store is a member of a group, or a standby.
    pub fn forbids_gaps(&self) -> bool {
        self.node.state.lock().member.as_ref().is_some_and(|member| !member.is_leader)
    }

    /// See [`append_log`](crate::internal::append_log).
    pub fn append_log(&self, position: Position, bytes: &[u8]) -> Result<Position> {
        let engine = &self.node.engine;
        let mut incoming = self.node.changing.lock();
        if self.is_replicated() {
            let text = "cannot append raw bytes to a replicated store";
            return Err(Error::new(ErrorKind::Invalid, text).at(engine.root()));
        }
        let outcome = incoming.append_from_master(engine, position, bytes);
        let end = engine.log().appended();
        // Later appends take their offsets from the queues.
        let indexed = engine.check_writable().and_then(|()| engine.flush_and_index_to(end));
        engine.notify_appended();
        outcome?;
        indexed?;
        Ok(end)
    }

    /// Ends all connections and threads, and waits for running calls. Requires: the store is
    /// closed.
    pub fn stop(&self) {
        let node = &self.node;
        assert!(node.engine.is_closed(), "the threads end only if the store is closed");
        let changing = node.changing.lock();
        // No follower would get the records that closing the store appends.
        if node.engine.log().acks().are_required()
            || node.engine.log().status().is(LogState::Following)
        {
            node.step_down(&changing, "the store is closed");
        }
        drop(changing);
        if let Some(replicator) = self.replicator.get() {
            replicator.stop();
        }
    }
}
