//! Fetches the cursors and the state from another node, and serves them
//! (`docs/design/replication.md`).
//!
//! A follower asks its leader. A node without one asks its peers: it may have the only whole log,
//! and they the only whole map.

use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::LogState;

use crate::encoding::Bytes;
use crate::journal::{Part, Receiver, Sender};
use crate::replication::epochs::epoch_at;
use crate::replication::membership::Epoch;
use crate::replication::network::Network;
use crate::replication::node::{CurrentRole, Node};
use crate::replication::protocol::{MapOffer, Peer, Request};

/// Time between two attempts of a node without a leader.
pub const PEER_PAUSE: Duration = Duration::from_millis(500);

/// How far a node is in getting the map of another one.
#[derive(Debug)]
pub enum Transfer {
    /// It needs none, or the other node cannot begin one.
    None,
    Receiving(Receiver, Option<Epoch>),
    /// It has all parts, and waits for the records that they reflect.
    Received(Receiver, Option<Epoch>),
}

impl Transfer {
    /// Takes the next step. That is short, because appends may wait for the next fetch.
    pub fn advance(self, node: &Node, peer: &mut Peer) -> Result<Self> {
        match self {
            Self::None => {
                let Some(offer) = peer.call::<Option<MapOffer>>(Request::Map)? else {
                    return Ok(Self::None);
                };
                let receiver = node.journal.receive(offer.version)?;
                Ok(receiver.map_or(Self::None, |receiver| Self::Receiving(receiver, offer.epoch)))
            }
            Self::Receiving(mut receiver, epoch) => {
                let Some(part) = peer.call::<Option<Part>>(Request::NextPart)? else {
                    return Self::Received(receiver, epoch).advance(node, peer);
                };
                match receiver.find(&part) {
                    Some(bytes) => receiver.add(part, &bytes)?,
                    None => {
                        let Bytes(bytes) = node.download(peer, Request::Entries)?;
                        receiver.add(part, bytes)?;
                    }
                }
                Ok(Self::Receiving(receiver, epoch))
            }
            Self::Received(receiver, epoch) => {
                let _changing = node.changing.lock();
                node.engine.check_open()?;
                node.engine.index_if_possible();
                if node.engine.indexed() < receiver.end() {
                    return Ok(Self::Received(receiver, epoch));
                }
                let is_fenced = node.engine.log().status().is(LogState::Following);
                if is_fenced && epoch == epoch_before(node, receiver.end()) {
                    node.journal.install(receiver)?;
                }
                Ok(Self::None)
            }
        }
    }
}

/// See [`Request::Map`].
pub fn offer(node: &Node) -> Result<(Sender, MapOffer)> {
    let changing = node.changing.lock();
    node.check_log()?;
    if node.journal.is_incomplete() || node.state.lock().report.diverged_at.is_some() {
        return Err(Error::new(ErrorKind::Gone, "the node lacks cursors or state"));
    }
    let leading_turn = node.state.lock().leading_turn();
    let (sent, _changing) = match leading_turn {
        // The journal may wait for a lost follower, until an assignment ends that. The log of a
        // leader is not truncated within its turn.
        Some(turn) => {
            drop(changing);
            (node.journal.send(), node.lock_in(turn)?)
        }
        None => (node.journal.send(), changing),
    };
    let (sender, version) = sent?;
    Ok((sender, MapOffer { version, epoch: epoch_before(node, version.end()) }))
}

/// Returns true if the node lacks a part of the map, and reaches no leader to get it from.
pub fn needs_peer(node: &Node) -> bool {
    let state = node.state.lock();
    let is_leader = matches!(state.role, CurrentRole::Leader { .. });
    let has_leader = is_leader || state.report.leader_end.is_some();
    drop(state);
    !has_leader && node.journal.is_incomplete() && node.journal.is_usable()
}

/// Takes the map of the node at `address`, if this log has all that it reflects.
pub fn fetch_from_peer(node: &Node, network: &Network, address: &str) -> Result<()> {
    let mut peer = Peer::connect(network, address)?;
    let mut transfer = Transfer::None.advance(node, &mut peer)?;
    while let Transfer::Receiving(receiver, _) = &transfer
        && receiver.end() <= node.engine.log().visible().end()
        && needs_peer(node)
    {
        transfer = transfer.advance(node, &mut peer)?;
    }
    node.journal.follow()
}

/// Returns the epoch of the last record before `end`. Two logs that agree on it are equal there.
fn epoch_before(node: &Node, end: Position) -> Option<Epoch> {
    let last = end.get().checked_sub(1)?;
    epoch_at(&node.member().epochs, Position::new(last)).0
}
