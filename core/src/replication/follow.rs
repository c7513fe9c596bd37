//! Finds the leader among the peers, and copies its log.

use super::compare::{find_obstacle, obstacle};
use super::node::{Node, check_promised, superseded};
use super::protocol::{Call, Epoch, Intent, Request, Status};
use super::report::{Replication, ReplicationState};
use crate::base::offsets::Position;
use crate::error::{Error, ErrorKind, Result};
use crate::options::millis;
use crate::recovery::Rewind;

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
        let (peers, mut failures) = (&node.engine.options.peers, String::new());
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
        match node.attach(address, status, call)? {
            Ok(leader) => Ok(Some(leader)),
            Err((mut report, rewind)) => {
                if let Some((problem, _)) = report.problem.as_mut().zip(rewind) {
                    problem.push_str(": reopen the store");
                }
                self.rewind = rewind;
                node.set_report(Replication { leader: Some(address.into()), leader_end, ..report });
                Ok(None)
            }
        }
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
        self.observe(&mut self.state.lock(), &status)?;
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

    /// Checks that the log is a prefix of the other node's, and then adopts its epochs.
    pub(super) fn attach(
        &self,
        address: &str,
        other: Status,
        call: &mut Call<'_>,
    ) -> Result<Result<Upstream, Obstacle>> {
        let (engine, epoch) = (&self.engine, other.member.promised);
        self.flush()?;
        if let Some(obstacle) = self.find_rewind(&other)? {
            return Ok(Err(obstacle));
        }
        let source = &mut |at| Ok(self.ask_in(epoch, address, Intent::Read(at), call)?.1);
        if let Some(report) = find_obstacle(engine, other.start, self.diverged_at(), source)? {
            return Ok(Err((report, None)));
        }
        let state = &mut *self.state.lock();
        check_promised(state, epoch)?;
        self.save(state, |member| {
            member.epochs.clone_from(&other.member.epochs);
            member.min_followers = other.member.min_followers;
        })?;
        let next = engine.log.appended().max(other.start);
        Ok(Ok(Upstream { address: address.to_owned(), status: other, next }))
    }

    /// Returns an obstacle that follows from the status of the other node alone.
    fn find_rewind(&self, other: &Status) -> Result<Option<Obstacle>> {
        let (own, len) = (self.status(&self.state.lock())?, other.segment_len);
        let (text, rewind) = match own.superseded_at(other) {
            _ if own.segment_len != len => {
                let text = format!("segments have {} bytes, the leader's {len}", own.segment_len);
                if self.engine.log.snapshot().last().is_some() {
                    return Err(Error::new(ErrorKind::Invalid, text));
                }
                (text, Rewind::SegmentLen(len))
            }
            Some(at) if at < own.start => {
                let text = format!("the log begins after position {at}, where it has diverged");
                return Ok(Some((obstacle(ReplicationState::Behind, None, text), None)));
            }
            Some(at) => {
                (format!("an old leader wrote the records from {at} on"), Rewind::Truncate(at))
            }
            None => return Ok(None),
        };
        let at = own.superseded_at(other);
        let report = obstacle(ReplicationState::Reopen, at, text);
        Ok(Some((report, Some(rewind))))
    }

    /// Returns the result of the last comparison, if the log had diverged.
    pub(super) fn diverged_at(&self) -> Option<Position> {
        let report = &self.state.lock().report;
        report.diverged_at.filter(|_| report.state == ReplicationState::Diverged)
    }

    /// Acknowledges the log, and appends and flushes what the leader has more.
    fn fetch(&self, mut leader: Upstream, call: &mut Call<'_>) -> Result<Upstream> {
        let epoch = leader.status.member.promised;
        let intent = Intent::Follow(leader.next, millis(self.engine.options.peer_timeout / 4));
        let (status, bytes) = self.ask_in(epoch, &leader.address, intent, call)?;
        if !status.member.is_leader || !(status.start..=status.end).contains(&leader.next) {
            return Err(Error::new(ErrorKind::Gone, "the leader no longer continues this log"));
        }
        self.store(&mut leader, &bytes)?;
        let (address, leader_end) = (Some(leader.address.clone()), Some(status.end));
        let state = ReplicationState::Following;
        self.set_report(Replication { state, leader: address, leader_end, ..Default::default() });
        Ok(leader)
    }

    /// Appends the next bytes of `upstream` durably.
    pub(super) fn store(&self, upstream: &mut Upstream, bytes: &[u8]) -> Result<()> {
        let (state, epoch) = (&mut *self.state.lock(), upstream.status.member.promised);
        let received = self.receive(state, epoch, upstream.next, bytes);
        received.and(self.flush())?;
        upstream.next += bytes.len() as u64;
        match !state.member.is_complete && upstream.next >= upstream.status.end {
            true => self.save(state, |member| member.is_complete = true),
            false => Ok(()),
        }
    }

    /// Sets what a follower reports, and logs changes.
    pub(super) fn set_report(&self, new: Replication) {
        let old = &mut self.state.lock().report;
        let is_new = (old.state, &old.leader) != (new.state, &new.leader);
        if is_new && !self.is_leading() && !self.engine.is_closed() {
            match (&new.problem, &new.leader) {
                (Some(problem), _) => log::warn!("cannot follow: {problem}"),
                (None, leader) => log::info!("following {}", leader.as_deref().unwrap_or("")),
            }
        }
        *old = new;
    }
}
