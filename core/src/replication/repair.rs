//! Finds corrupt records, and replaces them with the copies of other nodes.
//!
//! A record is checked when it is sent or received, when a reader reports it, and by a *scrub*,
//! which slowly reads the whole log.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::bytes::read_i32;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::Suspects;

use crate::encoding::Bytes;
use crate::replication::epochs::epoch_at;
use crate::replication::incoming::{end_after, left_in_segment, valid_len};
use crate::replication::membership::Epoch;
use crate::replication::network::Network;
use crate::replication::node::{CurrentRole, Node};
use crate::replication::protocol::{FETCH_BYTES, Peer, Request};

/// Pause after each [`FETCH_BYTES`] of a scrub, which so reads at most 16 MiB per second.
const SCRUB_PAUSE: Duration = Duration::from_millis(62);

/// Time between the end of a scrub and the next one. A new leader begins one at once.
const SCRUB_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3600);

/// Pause before a repair is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns verified records from `position` up to `end`, or the header of a padding.
///
/// # Errors
/// `Corrupt` or `Io` if the first record is damaged.
fn read_records(engine: &Engine, position: Position, end: Position) -> Result<Vec<u8>> {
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
    read_records(&node.engine, position, end.min(epoch_end))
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
    let _changing = node.changing.lock();
    let (epoch_now, epoch_end) = epoch_at(&node.member().epochs, position);
    let limit = epoch_end.min(engine.log.flushed()).since(position);
    let len = valid_len(engine, position, &bytes[..bytes.len().min(limit as usize)])?;
    if len == 0 || epoch_now != epoch {
        return Err(Error::new(ErrorKind::Gone, "the log has changed"));
    }
    engine.check_writable()?;
    engine.log.overwrite(position, &bytes[..len])?;
    // The index step may have stopped there.
    engine.notify_appended();
    Ok(())
}

/// Returns the addresses of the other nodes. Those with a connection come first.
fn sources(node: &Node) -> Vec<String> {
    let state = node.state.lock();
    let mut addresses = Vec::new();
    match &state.role {
        CurrentRole::Leader { followers, .. } => {
            for (address, follower) in &followers.connected {
                let listens = follower.port.map(|port| SocketAddr::new(address.ip(), port));
                addresses.extend(listens.map(|address| address.to_string()));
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
    let log = &node.engine.log;
    // The next position of the running scrub, and its end.
    let mut remaining = Position::ZERO..log.visible().end();
    // The corrupt records that were logged.
    let mut unrepaired = BTreeSet::new();
    while !node.engine.is_closed() {
        let mut positions = suspects.take();
        positions.extend(&unrepaired);
        remaining.start = remaining.start.max(log.start());
        let pause_at = remaining.start + FETCH_BYTES;
        while remaining.start < remaining.end.min(pause_at) {
            let position = remaining.start;
            remaining.start = check_records(&node.engine, position).unwrap_or_else(|next| {
                positions.insert(position);
                next
            });
        }
        for position in positions {
            // A reader may have asked for any position.
            let is_gone = !(log.start()..log.visible().end()).contains(&position);
            let outcome =
                if is_gone { Ok(Vec::new()) } else { read_repaired(node, network, position) };
            match outcome {
                Err(error) if unrepaired.insert(position) => log::warn!("{error}"),
                Err(_) => {}
                Ok(_) => drop(unrepaired.remove(&position)),
            }
        }
        if !remaining.is_empty() {
            suspects.notifier.wait(SCRUB_PAUSE);
        } else if !unrepaired.is_empty() {
            suspects.notifier.wait(RETRY_PAUSE);
        } else {
            // One corrupt record makes others likely.
            suspects.notifier.wait(SCRUB_INTERVAL);
            remaining = Position::ZERO..log.visible().end();
        }
    }
}

/// Verifies some records, and returns the position after them. If the first one is damaged, the
/// error is the position at which to continue.
fn check_records(engine: &Engine, position: Position) -> Result<Position, Position> {
    let segment_end = position + left_in_segment(engine, position);
    match read_records(engine, position, engine.log.visible().end()) {
        Ok(bytes) if !bytes.is_empty() => Ok(end_after(engine, position, &bytes)),
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Io) => {
            Err(engine.log.resume_after_damage(position).unwrap_or(segment_end))
        }
        // The segment is offline, or was deleted.
        _ => Ok(segment_end),
    }
}
