//! Answers the requests of other nodes, and counts the acknowledgements of followers.

use std::collections::BTreeMap;
use std::time::Duration;

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::checkpoint::OffsetTable;
use spanlog_engine::condition::{WaitCondition, WaitTarget};
use spanlog_engine::consume_queue::Bounds;
use spanlog_engine::error::Result;
use spanlog_engine::read::Watcher;

use crate::replication::node::{Node, NodeState};
use crate::replication::protocol::{FETCH_BYTES, Intent, Request, Status};
use crate::replication::report::FollowerReport;

/// Queues in one response.
const MAX_QUEUES: usize = 4096;

/// The longest wait for new records.
const MAX_WAIT: Duration = Duration::from_secs(4);

impl Node {
    /// Answers a request that has arrived on the connection from `address`.
    pub(super) fn answer(&self, address: &str, request: &Request) -> Result<(Status, Vec<u8>)> {
        let is_current = self.accept(address, request)?;
        let bytes = match request.intent {
            Intent::Follow(position, wait_ms) if is_current && self.is_leading() => {
                self.wait_for_records(position, Duration::from_millis(wait_ms).min(MAX_WAIT))?;
                self.read_flushed(position, FETCH_BYTES)?
            }
            Intent::Read(position) if is_current => self.read_flushed(position, FETCH_BYTES)?,
            Intent::Offsets(position, known) => self.first_offsets(position, known)?,
            _ => Vec::new(),
        };
        Ok((self.status(&self.state.lock())?, bytes))
    }

    /// See [`Intent::Offsets`]. Queues that begin at 0 are omitted.
    fn first_offsets(&self, position: Position, known: usize) -> Result<Vec<u8>> {
        // The follower will lack the records of the earlier changes too.
        if known == 0 && self.is_leading() {
            self.journal.publish_all()?;
            self.flush()?;
        }
        self.engine.index_to(position)?;
        let mut queues = Vec::new();
        for queue in self.engine.queues.all() {
            let first = QueueOffset::new(self.engine.queues.first_at(&queue, position)?);
            if first > QueueOffset::ZERO {
                let key = (queue.topic().to_owned(), queue.id());
                queues.push((key, Bounds { min: first, max: first }));
            }
            if queues.len() == known.saturating_add(MAX_QUEUES) {
                break;
            }
        }
        let queues = queues.into_iter().skip(known).collect();
        Ok(OffsetTable::of_bounds(position, queues).encode())
    }

    /// Applies a request. Returns true if its sender has promised the same epoch.
    fn accept(&self, address: &str, Request { sender, intent }: &Request) -> Result<bool> {
        let state = &mut *self.state.lock();
        self.observe(state, sender)?;
        let is_current = sender.member.promised == state.member.promised;
        match intent {
            Intent::Found if is_current => self.save(state, |member| member.is_complete = true)?,
            Intent::Follow(..) if is_current => {
                let is_peer = |peer: &_| *peer == (sender.member.node, sender.listens);
                let is_counted = self.counts_everyone() || state.peers.values().any(is_peer);
                let address = address.to_owned();
                let position = sender.end;
                let report = FollowerReport { address, position, is_rocketmq: false, is_counted };
                self.acknowledge(state, sender.member.node.to_string(), report);
            }
            _ => {}
        }
        Ok(is_current)
    }

    /// Returns false if only followers count that a promotion can reach and fence.
    pub(super) fn counts_everyone(&self) -> bool {
        self.options.peers.is_empty()
    }

    /// Records the position of the follower `name`, which may have several connections.
    pub(super) fn acknowledge(&self, state: &mut NodeState, name: String, report: FollowerReport) {
        if !self.is_leading() || report.position > self.engine.log.flushed() {
            return;
        }
        state.followers.insert(report.address.clone(), (name, report));
        let mut by_name = BTreeMap::new();
        for (name, follower) in state.followers.values().filter(|(_, follower)| follower.is_counted)
        {
            let known = by_name.entry(name).or_insert(follower.position);
            *known = follower.position.max(*known);
        }
        let mut positions: Vec<_> = by_name.into_values().collect();
        positions.sort_unstable();
        let needed = self.options.min_followers as usize;
        // Before a follower has reached this epoch, a promotion could still prefer another log.
        let first = state.member.epochs.last().map_or(Position::ZERO, |(_, start)| *start);
        let reached = positions.len().checked_sub(needed).and_then(|at| positions.get(at));
        if let Some(&end) = reached
            && end >= first
        {
            self.acks.raise(end);
        }
    }

    /// Forgets the follower whose connection from `address` has ended.
    pub(super) fn disconnect(&self, address: &str) {
        if self.state.lock().followers.remove(address).is_some() {
            self.pause.notify_always();
        }
    }

    /// Waits until the log extends past `position` or is fenced, at most for `timeout`, and flushes
    /// it.
    pub(super) fn wait_for_records(&self, position: Position, timeout: Duration) -> Result<()> {
        let log = &self.engine.log;
        if log.visible().end() <= position {
            let condition = WaitCondition::new(WaitTarget::UnfencedTail, position.get());
            Watcher::new(&self.engine, condition, None).wait(timeout)?;
        }
        if log.flushed() <= position { log.flush_to(log.visible().end()) } else { Ok(()) }
    }

    /// Returns bytes at `position`, or none if the durable log does not contain it. Only durable
    /// bytes are sent, so that no follower is ahead of a leader that restarts.
    pub(super) fn read_flushed(&self, position: Position, max_bytes: u64) -> Result<Vec<u8>> {
        let log = &self.engine.log;
        let flushed = self.engine.log.flushed();
        if (log.start()..flushed).contains(&position) {
            log.read_raw(position..flushed.min(position + max_bytes))
        } else {
            Ok(Vec::new())
        }
    }
}
