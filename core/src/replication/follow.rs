//! Finds the leader among the peers, and copies its log.

use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::checkpoint::OffsetTable;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::millis;
use spanlog_engine::recovery::Rewind;

use crate::delay::record::{END_TOPIC, may_end};
use crate::replication::compare::{find_obstacle, obstacle};
use crate::replication::membership::Epoch;
use crate::replication::node::{Node, check_promised, superseded};
use crate::replication::protocol::{Call, Intent, Request, Status};
use crate::replication::report::{Replication, ReplicationState};

/// The time that a fetch leaves the leader to respond after its wait for records.
const RESPONSE_TIME: Duration = Duration::from_secs(1);

/// The progress of the thread that keeps a node in contact with its peers.
#[derive(Debug, Default)]
pub struct Contact {
    /// Index of the peer that is asked next.
    turn: usize,
    /// The leader, once the log is known to be a prefix of its log.
    leader: Option<Upstream>,
    /// What reopening the store has to do.
    pub rewind: Option<Rewind>,
}

/// A node whose log continues this one.
#[derive(Debug)]
pub(super) struct Upstream {
    pub address: String,
    pub status: Status,
    /// Position of the next byte to fetch.
    pub next: Position,
    /// Whether the last fetch returned nothing.
    is_idle: bool,
}

impl Contact {
    /// Fetches from the leader, or else asks the peers for one. A leader asks too: this fences
    /// earlier leaders, and shows it later ones. Returns true if the next step should follow at
    /// once.
    pub fn step(&mut self, node: &Node, call: &mut Call<'_>) -> bool {
        let outcome = match self.leader.take() {
            // After an error the leader may have restarted, so the logs are compared again.
            Some(leader) => node.fetch(leader, call).map(Some),
            None => self.search(node, call),
        };
        self.leader = outcome.unwrap_or_else(|error| {
            node.set_report(obstacle(ReplicationState::Waiting, None, error.to_string()));
            None
        });
        self.leader.is_some()
    }

    fn search(&mut self, node: &Node, call: &mut Call<'_>) -> Result<Option<Upstream>> {
        let peers = &node.options.peers;
        let mut failures = String::new();
        for _ in peers {
            // A leader that has just failed is asked last, because that may take a timeout.
            let address = &peers[self.turn % peers.len()];
            self.turn += 1;
            match node.ask(address, Intent::Ask, call) {
                Ok((status, _)) if node.is_led_by(&status) => {
                    return self.join(node, address, status, call);
                }
                Ok(_) => {}
                Err(error) => failures += &format!("; {address}: {error}"),
            }
        }
        let text = format!("no peer is the leader{failures}");
        node.set_report(obstacle(ReplicationState::Waiting, None, text));
        Ok(None)
    }

    fn join(
        &mut self,
        node: &Node,
        address: &str,
        status: Status,
        call: &mut Call<'_>,
    ) -> Result<Option<Upstream>> {
        let leader_end = Some(status.end);
        let Some((report, rewind)) = node.compare(address, &status, call)? else {
            return node.attach(address, status, call).map(Some);
        };
        self.rewind = rewind;
        node.set_report(Replication { leader: Some(address.into()), leader_end, ..report });
        Ok(None)
    }
}

/// Why a log cannot continue with another one, and what reopening the store would do about it.
type Obstacle = (Replication, Option<Rewind>);

impl Node {
    /// Calls another node, and promises its epoch if that is later.
    pub(super) fn ask(
        &self,
        address: &str,
        intent: Intent,
        call: &mut Call<'_>,
    ) -> Result<(Status, Vec<u8>)> {
        let (status, bytes) = call(address, &self.request(intent)?)?;
        let state = &mut *self.state.lock();
        self.observe(state, &status)?;
        state.peers.insert(address.to_owned(), (status.member.node, status.listens));
        Ok((status, bytes))
    }

    /// Like [`Node::ask`], but fails unless both nodes have promised `epoch`.
    pub(super) fn ask_in(
        &self,
        epoch: Epoch,
        address: &str,
        intent: Intent,
        call: &mut Call<'_>,
    ) -> Result<(Status, Vec<u8>)> {
        // Otherwise the request would acknowledge this log to the leader of a later epoch.
        let mut checked = |address: &str, request: &Request| {
            if request.sender.member.promised == epoch {
                call(address, request)
            } else {
                Err(superseded())
            }
        };
        let (status, bytes) = self.ask(address, intent, &mut checked)?;
        check_promised(&self.state.lock(), epoch)?;
        if status.member.promised == epoch { Ok((status, bytes)) } else { Err(superseded()) }
    }

    /// Returns true if the node at `address` knows of a promotion.
    pub(super) fn is_promoted_at(&self, address: &str, call: &mut Call<'_>) -> bool {
        self.ask(address, Intent::Ask, call).is_ok_and(|(other, _)| other.member.promised != 0)
    }

    fn is_led_by(&self, other: &Status) -> bool {
        other.member.is_leader && check_promised(&self.state.lock(), other.member.promised).is_ok()
    }

    /// Returns `None` if the log is a prefix of the other node's.
    pub(super) fn compare(
        &self,
        address: &str,
        other: &Status,
        call: &mut Call<'_>,
    ) -> Result<Option<Obstacle>> {
        self.flush()?;
        if let Some(obstacle) = self.find_rewind(other)? {
            return Ok(Some(obstacle));
        }
        let epoch = other.member.promised;
        let source = &mut |at| Ok(self.ask_in(epoch, address, Intent::Read(at), call)?.1);
        let report = find_obstacle(&self.engine, other.start, self.diverged_at(), source)?;
        Ok(report.map(|report| (report, None)))
    }

    /// Adopts the epochs of the other node. Requires: the log is a prefix of its log.
    pub(super) fn attach(
        &self,
        address: &str,
        other: Status,
        call: &mut Call<'_>,
    ) -> Result<Upstream> {
        let next = self.engine.log.appended().max(other.start);
        if next > self.engine.log.appended() {
            self.copy_offsets(address, &other, call)?;
        }
        let state = &mut *self.state.lock();
        check_promised(state, other.member.promised)?;
        self.journal.start_following()?;
        self.save(state, |member| {
            member.epochs.clone_from(&other.member.epochs);
            member.min_followers = other.member.min_followers;
        })?;
        Ok(Upstream { address: address.to_owned(), status: other, next, is_idle: false })
    }

    /// Reserves the queue offsets that were assigned before the start of the other log. No record
    /// shows those of a queue whose messages have all expired.
    fn copy_offsets(&self, address: &str, other: &Status, call: &mut Call<'_>) -> Result<()> {
        let mut known = 0;
        loop {
            let intent = Intent::Offsets(other.start, known);
            let (_, bytes) = self.ask_in(other.member.promised, address, intent, call)?;
            let invalid =
                || Error::new(ErrorKind::Corrupt, "a peer has sent invalid queue offsets");
            let queues = OffsetTable::decode(&bytes).ok_or_else(invalid)?.queues;
            let state = self.state.lock();
            check_promised(&state, other.member.promised)?;
            self.engine.check_writable()?;
            if queues.is_empty() {
                return self.engine.write_checkpoint(false);
            }
            known += queues.len();
            for ((topic, id), bounds) in queues {
                self.engine.queues.raise_next(&topic, id, bounds.max);
            }
        }
    }

    /// Returns an obstacle that follows from the status of the other node alone.
    fn find_rewind(&self, other: &Status) -> Result<Option<Obstacle>> {
        let local = self.status(&self.state.lock())?;
        let log = &self.engine.log;
        let reopen = |at, text, rewind| {
            let text = format!("the store must be reopened: {text}");
            Ok(Some((obstacle(ReplicationState::Reopen, at, text), Some(rewind))))
        };
        let len = local.segment_len;
        let other_len = other.segment_len;
        if len != other_len {
            let text = format!("its segments have {len} bytes, the leader's {other_len}");
            return match log.snapshot().last() {
                None => reopen(None, text, Rewind::SegmentLen(other_len)),
                Some(_) => {
                    Err(Error::new(ErrorKind::Invalid, format!("replace the store: {text}")))
                }
            };
        }
        let Some(at) = local.superseded_at(other) else { return Ok(None) };
        if at < local.start || other.start < local.start && self.ends_parked(at)? {
            let text = format!("the log has diverged at {at}, and retention has deleted too much");
            return Ok(Some((obstacle(ReplicationState::Behind, None, text), None)));
        }
        // After a forced promotion, the logs can differ earlier.
        if log.record_around(Position::new(at.get() / len * len), at)?.start != at {
            return Ok(None);
        }
        let text = format!("an old leader wrote the records from {at} on");
        reopen(Some(at), text, Rewind::Truncate(at))
    }

    /// Returns true if a record from `position` on may have delivered, moved or ended a parked one.
    /// Retention may have deleted that one, which truncation would park again.
    fn ends_parked(&self, position: Position) -> Result<bool> {
        let log = &self.engine.log;
        let mut is_found = false;
        log.walk(position..log.flushed(), &mut |view| {
            is_found |= may_end(view) || view.topic() == END_TOPIC;
        })?;
        Ok(is_found)
    }

    /// Returns the result of the last comparison, if the log had diverged.
    pub(super) fn diverged_at(&self) -> Option<Position> {
        let report = &self.state.lock().report;
        report.diverged_at.filter(|_| report.state == ReplicationState::Diverged)
    }

    /// Acknowledges the log, and appends and flushes what the leader has more.
    fn fetch(&self, mut leader: Upstream, call: &mut Call<'_>) -> Result<Upstream> {
        let epoch = leader.status.member.promised;
        let timeout = self.options.peer_timeout;
        // Each response wakes both nodes, so an idle leader sends as few as the timeout allows.
        let longest = timeout.saturating_sub(RESPONSE_TIME).max(timeout / 4);
        let wait = if leader.is_idle { longest } else { RESPONSE_TIME.min(timeout / 4) };
        let intent = Intent::Follow(leader.next, millis(wait));
        let (status, bytes) = self.ask_in(epoch, &leader.address, intent, call)?;
        if !status.member.is_leader || !(status.start..=status.end).contains(&leader.next) {
            return Err(Error::new(ErrorKind::Gone, "the leader no longer continues this log"));
        }
        self.store(&mut leader, &bytes)?;
        leader.is_idle = bytes.is_empty();
        let address = Some(leader.address.clone());
        let leader_end = Some(status.end);
        let state = ReplicationState::Following;
        self.set_report(Replication { state, leader: address, leader_end, ..Default::default() });
        Ok(leader)
    }

    /// Appends the next bytes of `upstream` durably.
    pub(super) fn store(&self, upstream: &mut Upstream, bytes: &[u8]) -> Result<()> {
        let state = &mut *self.state.lock();
        let epoch = upstream.status.member.promised;
        let received = self.receive(state, epoch, upstream.next, bytes);
        received.and(self.flush())?;
        upstream.next += bytes.len() as u64;
        if !state.member.is_complete && upstream.next >= upstream.status.end {
            self.save(state, |member| member.is_complete = true)?;
        }
        Ok(())
    }

    /// Sets what a follower reports, and logs changes.
    pub(super) fn set_report(&self, new: Replication) {
        let old = &mut self.state.lock().report;
        let kind =
            |report: &Replication| (report.state, report.leader.clone(), report.problem.is_some());
        let is_new = kind(old) != kind(&new);
        if is_new && !self.is_leading() && !self.engine.is_closed() {
            match (&new.problem, &new.leader) {
                (Some(problem), _) => log::warn!("cannot follow: {problem}"),
                (None, leader) => log::info!("following {}", leader.as_deref().unwrap_or("")),
            }
        }
        *old = new;
    }
}
