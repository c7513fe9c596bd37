//! The thread that runs the engine's healer with the other nodes as its sources
//! (`docs/design/replication.md`).
//!
//! It works in any role. Acknowledged bytes never change, so healing them needs no lock. Other
//! records are healed under the lock that a truncation takes.

use std::ops::Range;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::ranges::{joined, without};
use spanlog_engine::disk::{Deadline, is_out_of_resources};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::{FailedFile, Peers};
use spanlog_engine::maintenance::heal::{Source, heal_ranges, needs};
use spanlog_engine::read::{ReadLimits, read_queue};

use crate::replication::copies::{Fetched, PeerSource, peer_addresses, read_records};
use crate::replication::incoming::{end_after, left_in_segment};
use crate::replication::map_transfer::{PEER_PAUSE, fetch_from_peer, needs_peer};
use crate::replication::membership::Epoch;
use crate::replication::network::Network;
use crate::replication::node::{CurrentRole, Node, scrub_if_short};

/// Parts of segments in one call of the healer. New damage waits for at most so many.
const BATCH_PARTS: usize = 16;

/// The pause before the same nodes are asked again doubles from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// Time between two looks for further nodes, while something is missing.
const POLL: Duration = Duration::from_millis(250);

/// The state of the thread.
struct Healing<'a> {
    node: &'a Node,
    network: &'a Network,
    peers: &'a Peers,
    /// The nodes that are asked, in the turn of this one.
    addresses: Vec<String>,
    turn: u64,
    /// The segments whose files cannot be read at all.
    unreadable: Vec<Range<Position>>,
    /// What is still missing after an attempt, in order. It waits for `retry`.
    unhealed: Vec<Range<Position>>,
    retry: Deadline,
    pause: Duration,
}

/// Heals the log until the store is closed.
pub fn keep_healing(node: &Node, network: &Network, peers: &Peers) {
    let mut healing = Healing {
        node,
        network,
        peers,
        addresses: Vec::new(),
        turn: 0,
        unreadable: Vec::new(),
        unhealed: Vec::new(),
        retry: Deadline::after(Duration::ZERO),
        pause: FIRST_PAUSE,
    };
    while !node.engine.is_closed() {
        let pause = healing.step();
        peers.notifier.wait(pause.min(healing.heal_map()));
    }
}

impl Healing<'_> {
    /// Heals one batch, and returns the time until the next step.
    fn step(&mut self) -> Duration {
        self.check_failed_files();
        self.plan_retry();
        self.heal_tail();
        let missing = self.missing();
        if missing.is_empty() {
            self.unhealed.clear();
            self.pause = FIRST_PAUSE;
            self.peers.set_asked_in_vain(false);
            return Duration::MAX;
        }
        let engine = &self.node.engine;
        let wanted = without(&missing, &self.unhealed);
        let mut batch = next_batch(engine, &wanted);
        let is_acknowledged = !batch.is_empty();
        if !is_acknowledged {
            batch.extend(next_unacknowledged(engine, &wanted));
        }
        if batch.is_empty() {
            let knows_its_peers = self.node.state.lock().knows_its_peers();
            self.peers.set_asked_in_vain(knows_its_peers && !self.unhealed.is_empty());
            // Damage that no node can heal must not keep an idle store busy.
            return POLL.max(self.pause / 16);
        }
        let outcome =
            if is_acknowledged { self.heal(&batch) } else { self.heal_unacknowledged(&batch[0]) };
        let healed = without(&batch, &self.missing());
        if !healed.is_empty() {
            let bytes: u64 = healed.iter().map(|range| range.end - range.start).sum();
            log::warn!("healed {bytes} bytes of the log with the copies of other nodes");
            // Damage makes further damage likely.
            scrub_if_short(engine);
        }
        let rest = without(&batch, &healed);
        if !rest.is_empty() {
            self.node.state.lock().healing_error = outcome.err().map(|error| error.to_string());
            self.unhealed = joined([rest, std::mem::take(&mut self.unhealed)].concat());
            self.retry = Deadline::after(self.pause);
        }
        Duration::ZERO
    }

    fn heal(&self, ranges: &[Range<Position>]) -> Result<()> {
        if self.addresses.is_empty() {
            return Ok(());
        }
        let peers = self.sources();
        let sources: Vec<_> = peers.iter().map(|peer| peer as &dyn Source).collect();
        // Without a cleaner, because only the leader decides what is deleted.
        heal_ranges(&self.node.engine, ranges, &sources, None).map(drop)
    }

    /// Heals corrupt records that recovery has kept. The group may have acknowledged them, but the
    /// node only learns that from a leader, and there may be none until they are healed.
    fn heal_unacknowledged(&self, range: &Range<Position>) -> Result<()> {
        let node = self.node;
        let mut position = range.start;
        let peers = self.sources();
        'records: while position < range.end {
            let epochs = node.member().epochs;
            let mut denials = 0;
            for peer in &peers {
                match peer.read(position..range.end) {
                    Ok(bytes) if !bytes.is_empty() => {
                        position = self.patch(&Fetched { position, bytes }, &epochs)?;
                        continue 'records;
                    }
                    Err(error) if !matches!(error.kind(), ErrorKind::Gone | ErrorKind::Invalid) => {
                    }
                    _ => denials += 1,
                }
            }
            // A node that does not answer may have the record.
            if denials > 0 && denials == peers.len() {
                let state = &mut *node.state.lock();
                let earlier = state.unmatched.filter(|at| is_damaged(&node.engine, *at));
                state.unmatched = Some(earlier.map_or(position, |at| at.min(position)));
            }
            break;
        }
        Ok(())
    }

    /// Writes records that were `fetched` for a log with these `epochs`, and returns their end.
    fn patch(&self, fetched: &Fetched, epochs: &[Epoch]) -> Result<Position> {
        let engine = &self.node.engine;
        let position = fetched.position;
        let _changing = self.node.changing.lock();
        let end = end_after(engine, position, &fetched.bytes);
        if self.node.member().epochs != epochs || engine.log().flushed() < end {
            return Err(Error::new(ErrorKind::Gone, "the log may have been truncated"));
        }
        heal_ranges(engine, std::slice::from_ref(&(position..end)), &[fetched], None)?;
        let healed = position..end_after(engine, position, &read_records(engine, position, end)?);
        engine.log().raw().clear_damage(&healed);
        Ok(healed.end)
    }

    /// Asks the peers for cursors and state that no leader can supply. Returns the time until that
    /// is due again.
    fn heal_map(&self) -> Duration {
        for address in &self.addresses {
            if needs_peer(self.node)
                && let Err(error) = fetch_from_peer(self.node, self.network, address)
            {
                log::debug!("cannot fetch the cursors and the state from {address}: {error}");
            }
        }
        if self.node.journal.is_incomplete() { PEER_PAUSE } else { Duration::MAX }
    }

    fn sources(&self) -> Vec<PeerSource<'_>> {
        self.addresses.iter().map(|at| PeerSource::new(self.node, self.network, at)).collect()
    }

    /// Returns what the log lacks, in order, and has the node tell its leader.
    fn missing(&mut self) -> Vec<Range<Position>> {
        let engine = &self.node.engine;
        self.unreadable.retain(|segment| is_unreadable(engine, segment.start));
        let missing = joined([needs(engine), self.unreadable.clone()].concat());
        let mut state = self.node.state.lock();
        state.lacks_records = !missing.is_empty();
        state.unreadable.clone_from(&self.unreadable);
        if missing.is_empty() {
            state.healing_error = None;
        }
        missing
    }

    /// Has all ranges tried again after their pause, or at once if there are other nodes to ask.
    fn plan_retry(&mut self) {
        let state = self.node.state.lock();
        let addresses = peer_addresses(&state);
        // A node that waits begins a turn with each assignment, many times per second.
        let has_new_role = state.turn != self.turn && !matches!(state.role, CurrentRole::Waiting);
        if has_new_role {
            self.turn = state.turn;
        }
        if has_new_role || addresses != self.addresses {
            self.addresses = addresses;
            self.pause = FIRST_PAUSE;
            self.unhealed.clear();
        } else if !self.unhealed.is_empty() && self.retry.remaining().is_zero() {
            self.pause = LONGEST_PAUSE.min(2 * self.pause);
            self.unhealed.clear();
        }
    }

    fn check_failed_files(&mut self) {
        let engine = &self.node.engine;
        for file in self.peers.take_failed() {
            match file {
                FailedFile::Segment(base) => {
                    let segment = base..base + engine.options().segment_size;
                    let is_known = self.unreadable.contains(&segment)
                        || without(std::slice::from_ref(&segment), &needs(engine)).is_empty();
                    if !is_known {
                        self.unreadable.push(segment);
                    }
                }
                FailedFile::Queue(topic, id, offset) if self.node.can_give_up() => {
                    let limits = ReadLimits::new().max_messages(1);
                    if let Err(error) = read_queue(engine, (&topic, id), offset, limits) {
                        self.node.give_up(&error);
                    }
                }
                FailedFile::Queue(..) => {}
            }
        }
    }

    /// Heals the record that a leader could not send, and that is not acknowledged yet.
    fn heal_tail(&self) {
        let node = self.node;
        let Some(position) = node.state.lock().doubtful_tail.take() else { return };
        let is_healed =
            self.sources().iter().any(|peer| self.heal_tail_from(peer, position).is_ok());
        let mut state = node.state.lock();
        if state.turn == self.turn {
            state.corrupt_tail = if is_healed { None } else { Some(position) };
        }
    }

    fn heal_tail_from(&self, peer: &PeerSource<'_>, position: Position) -> Result<()> {
        let engine = &self.node.engine;
        let flushed = engine.log().flushed();
        let fetched = Fetched { position, bytes: peer.read(position..flushed)? };
        let range = position..end_after(engine, position, &fetched.bytes).min(flushed);
        // Another leader could have these records truncated.
        let _changing = self.node.lock_in(self.turn)?;
        heal_ranges(engine, std::slice::from_ref(&range), &[&fetched], None)?;
        read_records(engine, position, flushed).map(drop)
    }
}

fn is_unreadable(engine: &Engine, base: Position) -> bool {
    let Err(error) = engine.log().raw().read(base..base + 1) else { return false };
    error.kind() != ErrorKind::Gone && !is_out_of_resources(&error)
}

fn is_damaged(engine: &Engine, position: Position) -> bool {
    engine.log().damage().find(position).is_some()
}

/// Returns the first damaged range in `ranges` that is not known to be acknowledged.
fn next_unacknowledged(engine: &Engine, ranges: &[Range<Position>]) -> Option<Range<Position>> {
    let log = engine.log();
    let mut damaged = log.damage().ranges().into_iter().map(|range| range.positions);
    damaged.find(|one| {
        log.visible().end() < one.end && ranges.iter().any(|range| range.contains(&one.start))
    })
}

/// Returns the most urgent acknowledged parts of `ranges`, in order.
fn next_batch(engine: &Engine, ranges: &[Range<Position>]) -> Vec<Range<Position>> {
    let mut parts = Vec::new();
    for range in ranges {
        let mut start = range.start;
        while start < range.end {
            let end = range.end.min(start + left_in_segment(engine, start));
            if end <= engine.log().visible().end() {
                parts.push(start..end);
            }
            start = end;
        }
    }
    // Following needs what is not indexed yet, and a short range takes no time. Retention may spare
    // the node its oldest segments.
    let indexed = engine.indexed();
    parts.reverse();
    parts.sort_by_key(|part| (part.end <= indexed, part.end - part.start));
    if parts.first().is_some_and(|first| indexed < first.end) {
        parts.retain(|part| indexed < part.end);
    }
    parts.truncate(BATCH_PARTS);
    joined(parts)
}
