//! Verified records for other nodes, and other nodes as sources of the healer.

use std::cell::RefCell;
use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::bytes::read_i32;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::is_out_of_resources;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::maintenance::heal::Source;

use crate::encoding::Bytes;
use crate::replication::epochs::epoch_at;
use crate::replication::incoming::{left_in_segment, valid_len};
use crate::replication::membership::Epoch;
use crate::replication::network::Network;
use crate::replication::node::{CurrentRole, Node, NodeState};
use crate::replication::protocol::{FETCH_BYTES, Peer, Request};

/// A read that fails is repeated with this length, because the bad sector may be a later one.
const HEAD_BYTES: u64 = 8;

/// The number of responses that a [`PeerSource`] keeps.
const RECENT_RESPONSES: usize = 4;

/// Returns verified records from `position` up to `end`, or the header of a padding.
///
/// # Errors
/// `Corrupt` or `Io` if the first record is damaged.
pub fn read_records(engine: &Engine, position: Position, end: Position) -> Result<Vec<u8>> {
    read_at_most(engine, position, end, FETCH_BYTES)
}

/// Like [`read_records`], with at most `len` bytes unless the first record is longer.
fn read_at_most(engine: &Engine, position: Position, end: Position, len: u64) -> Result<Vec<u8>> {
    if position >= end {
        return Ok(Vec::new());
    }
    let mut max_bytes = len.clamp(HEAD_BYTES, FETCH_BYTES);
    // A disk may need seconds for each attempt to read a bad sector.
    let damage = engine.log().damage().ranges();
    if let Some(next) = damage.iter().find(|range| position < range.positions.start) {
        max_bytes = max_bytes.min(next.positions.start - position);
    }
    let mut has_failed = false;
    loop {
        let mut bytes =
            match engine.log().raw().read_copyable(position, max_bytes.min(end - position)) {
                Err(error) if error.kind() == ErrorKind::Io && !has_failed => {
                    has_failed = true;
                    max_bytes = HEAD_BYTES;
                    continue;
                }
                read => read?,
            };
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

/// Returns the records at `position` that followers may copy, verified. Has them healed if that
/// fails. The follower asks again.
pub fn read_for_follower(node: &Node, position: Position) -> Result<Vec<u8>> {
    let log = node.engine.log();
    let turn = node.state.lock().turn;
    let error = match read_records(&node.engine, position, log.acks().copyable()) {
        Err(error) if may_be_damage(&error) => error,
        outcome => return outcome,
    };
    log.damage().suspect(position..position + 1);
    let mut state = node.state.lock();
    if state.turn == turn && position >= log.visible().end() {
        state.doubtful_tail = Some(position);
    }
    drop(state);
    log.raw().wake_healer();
    Err(error)
}

pub fn may_be_damage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline | ErrorKind::Io)
        && !is_out_of_resources(error)
}

/// See [`Request::Copy`].
pub fn read_copy(
    node: &Node,
    position: Position,
    epoch: Option<Epoch>,
    len: u64,
) -> Result<Vec<u8>> {
    let log = node.engine.log();
    let acknowledged = log.visible().end();
    // Later records could be truncated meanwhile, and the log continued in another epoch.
    let changing = if position < acknowledged { None } else { Some(node.changing.lock()) };
    let (own_epoch, epoch_end) = epoch_at(&node.member().epochs, position);
    let is_diverged = node.state.lock().report.diverged_at.is_some();
    // Without an epoch, only acknowledged records are known to be the same on both nodes.
    let end = if epoch.is_some() && changing.is_some() { log.flushed() } else { acknowledged };
    let is_damaged = log.damage().find(position).is_some();
    if own_epoch != epoch || is_diverged || position >= end || is_damaged {
        return Err(Error::new(ErrorKind::Gone, "the node does not have the record"));
    }
    let records = read_at_most(&node.engine, position, end.min(epoch_end), len);
    drop(changing);
    match records {
        Err(error) if may_be_damage(&error) => {
            check_boundary(&node.engine, position)?;
            log.damage().suspect(position..position + 1);
            Err(Error::new(ErrorKind::Gone, format!("the node cannot read the record: {error}")))
        }
        outcome => outcome,
    }
}

/// Another node as a source of the healer. It supplies only records of the same epochs.
pub struct PeerSource<'a> {
    node: &'a Node,
    network: &'a Network,
    address: &'a str,
    connection: RefCell<Connection>,
    /// The last responses. The healer tries a source before it creates a file.
    recent: RefCell<Vec<Fetched>>,
}

enum Connection {
    Unused,
    Open(Peer),
    /// It is not tried again, because each attempt may take `peer_timeout`.
    Failed,
}

impl<'a> PeerSource<'a> {
    pub fn new(node: &'a Node, network: &'a Network, address: &'a str) -> Self {
        Self {
            node,
            network,
            address,
            connection: RefCell::new(Connection::Unused),
            recent: RefCell::default(),
        }
    }

    fn call(&self, request: Request) -> Result<Vec<u8>> {
        match self.connection.replace(Connection::Failed) {
            Connection::Unused => {}
            Connection::Open(peer) => match self.call_on(peer, request) {
                // The other node ends a connection that is idle.
                Err(error) if error.kind() == ErrorKind::Io => {}
                outcome => return outcome,
            },
            Connection::Failed => {
                return Err(Error::new(ErrorKind::Offline, "the node does not answer"));
            }
        }
        self.call_on(Peer::connect(self.network, self.address)?, request)
    }

    fn call_on(&self, mut peer: Peer, request: Request) -> Result<Vec<u8>> {
        let response = peer.call(request).map(|Bytes(bytes)| bytes.to_vec());
        let kind = response.as_ref().err().map(Error::kind);
        if matches!(kind, None | Some(ErrorKind::Gone | ErrorKind::Invalid)) {
            self.connection.replace(Connection::Open(peer));
        }
        response
    }
}

impl Source for PeerSource<'_> {
    fn name(&self) -> String {
        self.address.to_owned()
    }

    fn read(&self, positions: Range<Position>) -> Result<Vec<u8>> {
        let mut recent = self.recent.borrow_mut();
        if let Some(known) = recent.iter().find(|known| known.position == positions.start) {
            return Ok(known.bytes.clone());
        }
        let (epoch, epoch_end) = epoch_at(&self.node.member().epochs, positions.start);
        let mut bytes =
            self.call(Request::Copy(positions.start, epoch, positions.end - positions.start))?;
        self.node.state.lock().fetched_bytes += bytes.len() as u64;
        // The other node may have records of that epoch which the group has truncated.
        let len = epoch_end.min(self.node.engine.log().flushed()).since(positions.start);
        bytes.truncate(usize::try_from(len).unwrap_or(usize::MAX));
        if bytes.len() as u64 <= FETCH_BYTES {
            recent.insert(0, Fetched { position: positions.start, bytes: bytes.clone() });
            recent.truncate(RECENT_RESPONSES);
        }
        Ok(bytes)
    }
}

/// Records that another node has sent already.
pub struct Fetched {
    pub position: Position,
    pub bytes: Vec<u8>,
}

impl Source for Fetched {
    fn name(&self) -> String {
        "another node".to_owned()
    }

    fn read(&self, positions: Range<Position>) -> Result<Vec<u8>> {
        let at = positions.start.get().checked_sub(self.position.get());
        Ok(at.and_then(|at| self.bytes.get(at as usize..)).unwrap_or_default().to_vec())
    }
}

/// Fails with `Invalid` if a record that begins earlier contains `position`. A peer can name such a
/// position, and then nothing there is corrupt.
fn check_boundary(engine: &Engine, position: Position) -> Result<()> {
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
pub fn peer_addresses(state: &NodeState) -> Vec<String> {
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
        // A RocketMQ master cannot be asked.
        CurrentRole::Follower { .. } if state.options.master.is_some() => {}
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
