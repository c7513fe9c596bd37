//! Finds corrupt records, and replaces them with the copies of other nodes.
//!
//! A record is checked when it is sent or received, when a reader reports it, and by a *scrub*,
//! which slowly reads the whole log.

use std::collections::BTreeSet;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::bytes::read_i32;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::Deadline;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::{Suspect, Suspects};
use spanlog_engine::read::{ReadLimits, read_queue};

use crate::encoding::Bytes;
use crate::replication::epochs::epoch_at;
use crate::replication::followers::Follower;
use crate::replication::incoming::{end_after, left_in_segment, valid_len};
use crate::replication::membership::Epoch;
use crate::replication::network::Network;
use crate::replication::node::{CurrentRole, Node};
use crate::replication::protocol::{FETCH_BYTES, Peer, Request};

/// Pause after each [`FETCH_BYTES`] of a scrub, which limits it to 16 MiB per second.
const SCRUB_PAUSE: Duration = Duration::from_millis(62);

/// Time between the end of a scrub and the next one. A new leader begins one at once.
const SCRUB_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3600);

/// Pause before a repair is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns verified records from `position` up to `end`, or the header of a padding.
///
/// # Errors
/// `Corrupt` or `Io` if the first record is damaged.
pub fn read_records(engine: &Engine, position: Position, end: Position) -> Result<Vec<u8>> {
    if position >= end {
        return Ok(Vec::new());
    }
    let mut max_bytes = FETCH_BYTES;
    loop {
        let mut bytes = engine.log.read_copyable(position, max_bytes.min(end - position))?;
        let len = valid_len(engine, position, &bytes)?;
        if len > 0 {
            bytes.truncate(len);
            return Ok(bytes);
        }
        let size = read_i32(&bytes, 0).map_or(0, i32::unsigned_abs).into();
        if size <= max_bytes {
            let error =
                Error::new(ErrorKind::Corrupt, "the record extends past the end of the log");
            return Err(error.with_offset(position.get()));
        }
        max_bytes = size;
    }
}

/// Returns the records at `position` that followers may copy, verified. Repairs the first one if
/// necessary.
pub fn read_repaired(node: &Node, network: &Network, position: Position) -> Result<Vec<u8>> {
    let engine = &node.engine;
    let turn = node.state.lock().turn;
    let read = || read_records(engine, position, engine.log.copyable());
    match read() {
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Io) => {
            let repaired = repair(node, network, position);
            let mut state = node.state.lock();
            let is_tail = state.turn == turn && position >= engine.log.visible().end();
            state.has_corrupt_tail |= repaired.is_err() && is_tail;
            drop(state);
            let advice = |failure| error.with_advice(&format!("it cannot be repaired: {failure}"));
            repaired.map_err(advice)?;
            read()
        }
        Err(error) => {
            node.give_up(&error);
            Err(error)
        }
        outcome => outcome,
    }
}

/// See [`Request::Copy`].
pub fn read_copy(node: &Node, position: Position, epoch: Option<Epoch>) -> Result<Vec<u8>> {
    let log = &node.engine.log;
    // Otherwise the log could be truncated and continued in another epoch.
    let _changing = node.changing.lock();
    let (own_epoch, epoch_end) = epoch_at(&node.member().epochs, position);
    let is_diverged = node.state.lock().report.diverged_at.is_some();
    // Without an epoch, only acknowledged records are known to be the same on both nodes.
    let end = if epoch.is_some() { log.flushed() } else { log.visible().end() };
    if own_epoch != epoch || is_diverged || position >= end {
        return Err(Error::new(ErrorKind::Gone, "the node does not have the record"));
    }
    let records = read_records(&node.engine, position, end.min(epoch_end));
    records.or_else(|error| check_boundary(&node.engine, position).and(Err(error)))
}

/// Replaces the record at `position`, and some after it, with those of another node.
fn repair(node: &Node, network: &Network, position: Position) -> Result<()> {
    let mut outcome = Err(Error::new(ErrorKind::Offline, "no other node is known"));
    for address in sources(node) {
        outcome = repair_from(node, network, &address, position);
        if outcome.is_ok() {
            log::warn!("replaced the corrupt record at position {position} with that of {address}");
            break;
        }
    }
    outcome
}

fn repair_from(node: &Node, network: &Network, address: &str, position: Position) -> Result<()> {
    let engine = &node.engine;
    let mut peer = Peer::connect(network, address)?;
    let (epoch, _) = epoch_at(&node.member().epochs, position);
    let Bytes(bytes) = peer.call(Request::Copy(position, epoch))?;
    check_boundary(engine, position)?;
    let _changing = node.changing.lock();
    let (epoch_now, epoch_end) = epoch_at(&node.member().epochs, position);
    let limit = epoch_end.min(engine.log.flushed()).since(position);
    let len = valid_len(engine, position, &bytes[..bytes.len().min(limit as usize)])?;
    if len == 0 || epoch_now != epoch {
        return Err(Error::new(ErrorKind::Gone, "the log has changed"));
    }
    engine.check_writable()?;
    engine.log.overwrite(position, &bytes[..len]).inspect_err(|error| node.give_up(error))?;
    // The index step may have stopped there.
    engine.notify_appended();
    Ok(())
}

/// Fails with `Invalid` if a record that begins earlier contains `position`. A peer or a corrupt
/// index entry can name such a position, and then nothing there is corrupt.
fn check_boundary(engine: &Engine, position: Position) -> Result<()> {
    let base = position + left_in_segment(engine, position);
    let base = Position::new(base.get() - engine.options.segment_size);
    if engine.log.record_around(base, position).is_ok_and(|record| record.start < position) {
        let error = Error::new(ErrorKind::Invalid, "no record begins at the position");
        return Err(error.with_offset(position.get()));
    }
    Ok(())
}

/// Returns the addresses of the other nodes. Those with a connection come first.
fn sources(node: &Node) -> Vec<String> {
    let state = node.state.lock();
    let mut addresses = Vec::new();
    match &state.role {
        CurrentRole::Leader { followers, .. } => {
            // In a group, a stranger that may read must not supply records.
            let is_trusted = |one: &Follower| {
                followers.in_sync.as_ref().is_none_or(|set| set.contains(&one.incarnation))
            };
            for (address, follower) in followers.connected.iter().filter(|one| is_trusted(one.1)) {
                addresses.extend(follower.listen_address(address));
            }
        }
        CurrentRole::Follower { address, .. } => addresses.push(address.clone()),
        CurrentRole::Waiting => {}
    }
    for peer in &state.peers {
        if !addresses.contains(peer) {
            addresses.push(peer.clone());
        }
    }
    addresses
}

/// Scrubs the log and repairs the `suspects`, until the store is closed.
pub fn scrub(node: &Node, network: &Network, suspects: &Suspects) {
    let engine = &node.engine;
    let log = &engine.log;
    // The next position of the running scrub, and its end.
    let mut remaining = Position::ZERO..Position::ZERO;
    let mut next_scrub = Deadline::after(Duration::ZERO);
    let mut led_turn = None;
    // The corrupt records that were logged.
    let mut unrepaired = BTreeSet::new();
    // The index entries whose messages could not be read after the last repair.
    let mut unreadable = BTreeSet::new();
    while !engine.is_closed() {
        let reported = suspects.take();
        let mut corrupt = confirm_records(node, &reported, &unrepaired);
        // One corrupt record makes others likely, and a new leader gets the readers.
        let turn = node.state.lock().leading_turn();
        if !corrupt.is_empty() || turn.is_some() && turn != led_turn {
            next_scrub = Deadline::after(Duration::ZERO);
        }
        led_turn = turn;
        if remaining.is_empty() && next_scrub.remaining().is_zero() {
            remaining = Position::ZERO..log.visible().end();
            next_scrub = Deadline::after(SCRUB_INTERVAL);
        }
        remaining.start = remaining.start.max(log.start());
        let pause_at = remaining.start + FETCH_BYTES;
        while remaining.start < remaining.end.min(pause_at) {
            let position = remaining.start;
            remaining.start = check_records(node, position).unwrap_or_else(|next| {
                corrupt.insert(position);
                next
            });
        }
        corrupt.extend(&unrepaired);
        let mut is_lost = false;
        for position in corrupt {
            let outcome = repair_range(node, network, position);
            // Before it has a role, a node does not know whom to ask.
            let has_asked = node.state.lock().is_connected();
            is_lost |= outcome.is_err() && has_asked;
            match outcome {
                Ok(()) => drop(unrepaired.remove(&position)),
                Err(error) if unrepaired.insert(position) => log::warn!("{error}"),
                Err(_) => {}
            }
        }
        suspects.set_unrepaired(is_lost);
        if unrepaired.is_empty() {
            unreadable = repair_entries(node, reported, &unreadable);
        }
        let mut pause = if remaining.is_empty() { next_scrub.remaining() } else { SCRUB_PAUSE };
        if !unrepaired.is_empty() {
            pause = pause.min(RETRY_PAUSE);
        }
        if !unreadable.is_empty() {
            // The failed read has woken this thread already.
            node.wait_while(RETRY_PAUSE, |_| true);
        }
        suspects.notifier.wait(pause);
    }
}

/// Returns the positions of the `reported` records that are corrupt, except for the `known` ones.
fn confirm_records(
    node: &Node,
    reported: &BTreeSet<Suspect>,
    known: &BTreeSet<Position>,
) -> BTreeSet<Position> {
    let mut corrupt = BTreeSet::new();
    for suspect in reported {
        if let Suspect::Record(position) = *suspect
            && !known.contains(&position)
            && check_records(node, position).is_err()
            && check_boundary(&node.engine, position).is_ok()
        {
            corrupt.insert(position);
        }
    }
    corrupt
}

/// Repairs the `reported` index entries, and returns those whose messages still cannot be read. If
/// one of them is in `known` too, a file is lost.
fn repair_entries(
    node: &Node,
    reported: BTreeSet<Suspect>,
    known: &BTreeSet<Suspect>,
) -> BTreeSet<Suspect> {
    let engine = &node.engine;
    let mut unreadable = BTreeSet::new();
    for suspect in reported {
        let Suspect::Entry(topic, id, offset) = &suspect else { continue };
        if let Err(error) = engine.repair_entries(topic, *id, *offset) {
            log::debug!("cannot repair an index entry of {topic}/{id}: {error}");
        }
        if !node.can_give_up() {
            continue;
        }
        // A read that fails reports the entry again, and a record that it has found corrupt.
        let limits = ReadLimits { max_messages: 1, ..ReadLimits::default() };
        match read_queue(engine, (topic, *id), *offset, limits) {
            Ok(_) => continue,
            Err(error) if known.contains(&suspect) => node.give_up(&error),
            Err(_) => {}
        }
        unreadable.insert(suspect);
    }
    unreadable
}

/// Repairs the records from `position` on, up to the first one that needs no repair.
fn repair_range(node: &Node, network: &Network, mut position: Position) -> Result<()> {
    let engine = &node.engine;
    while position < engine.log.visible().end() && !engine.is_closed() {
        if check_records(node, position).is_ok() {
            break;
        }
        let bytes = read_repaired(node, network, position)?;
        position = end_after(engine, position, &bytes);
    }
    Ok(())
}

/// Verifies some records, and returns the position after them. If the first one is damaged, the
/// error is the position at which to continue.
fn check_records(node: &Node, position: Position) -> Result<Position, Position> {
    let engine = &node.engine;
    let segment_end = position + left_in_segment(engine, position);
    match read_records(engine, position, engine.log.visible().end()) {
        Ok(bytes) if !bytes.is_empty() => Ok(end_after(engine, position, &bytes)),
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Io) => {
            Err(engine.log.resume_after_damage(position).unwrap_or(segment_end))
        }
        // The segment is offline or missing, or was deleted.
        Err(error) => {
            node.give_up(&error);
            Ok(segment_end)
        }
        Ok(_) => Ok(segment_end),
    }
}
