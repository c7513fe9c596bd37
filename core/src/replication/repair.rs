//! Reads verified records, and replaces corrupt ones with the copies of other nodes.

use spanlog_engine::Engine;
use spanlog_engine::base::bytes::read_i32;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::encoding::Bytes;
use crate::replication::epochs::epoch_at;
use crate::replication::incoming::{left_in_segment, valid_len};
use crate::replication::membership::Epoch;
use crate::replication::network::Network;
use crate::replication::node::{CurrentRole, Node};
use crate::replication::protocol::{FETCH_BYTES, Peer, Request};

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
        let mut bytes =
            engine.log().raw().read_copyable(position, max_bytes.min(end - position))?;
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
    match read_records(engine, position, engine.log().acks().copyable()) {
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Io) => {
            let repaired = repair(node, network, position);
            let mut state = node.state.lock();
            let is_tail = state.turn == turn && position >= engine.log().visible().end();
            state.has_corrupt_tail |= repaired.is_err() && is_tail;
            drop(state);
            if let Err(failure) = repaired {
                return Err(error.with_advice(&format!("it cannot be repaired: {failure}")));
            }
            read_records(engine, position, engine.log().acks().copyable())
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
    let log = node.engine.log();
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
    let limit = epoch_end.min(engine.log().flushed()).since(position);
    let len = valid_len(engine, position, &bytes[..bytes.len().min(limit as usize)])?;
    if len == 0 || epoch_now != epoch {
        return Err(Error::new(ErrorKind::Gone, "the log has changed"));
    }
    engine.check_writable()?;
    if let Err(error) = engine.log().raw().overwrite(position, &bytes[..len]) {
        node.give_up(&error);
        return Err(error);
    }
    // The index step may have stopped there.
    engine.notify_appended();
    Ok(())
}

/// Fails with `Invalid` if a record that begins earlier contains `position`. A peer or a corrupt
/// index entry can name such a position, and then nothing there is corrupt.
pub fn check_boundary(engine: &Engine, position: Position) -> Result<()> {
    let base = position + left_in_segment(engine, position);
    let base = Position::new(base.get() - engine.options().segment_size);
    if let Ok(record) = engine.log().raw().record_around(base, position)
        && record.start < position
    {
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
            for (address, follower) in &followers.connected {
                // In a group, a stranger that may read must not supply records.
                if let Some(in_sync) = &followers.in_sync
                    && !in_sync.contains(&follower.incarnation)
                {
                    continue;
                }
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
