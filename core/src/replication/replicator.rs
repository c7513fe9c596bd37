//! [`Replicator`]: the threads and connections of a node.
//!
//! A connection between two nodes begins with [`GREETING`] in both directions. Requests and
//! responses then alternate, each as a length of 4 bytes and a value encoded by postcard.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use spanlog_engine::background::spawn;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::recovery::Rewind;

use crate::encoding::{Bytes, decode, encode};
use crate::replication::compare::obstacle;
use crate::replication::follow::Contact;
use crate::replication::master::{HA_TIMEOUT, follow_master};
use crate::replication::network::{Network, Stream};
use crate::replication::node::Node;
use crate::replication::promote::promote;
use crate::replication::protocol::{FETCH_BYTES, Intent, Request, Status};
use crate::replication::report::ReplicationState;
use crate::replication::slave::serve_slave;

/// Ends with the version of the protocol. As a slave's position it is negative, so a RocketMQ
/// master does not take it for an acknowledgement.
const GREETING: [u8; 8] = *b"\xF3SPLOG\0\x01";

/// The longest request or response.
const MAX_FRAME_BYTES: u64 = 2 * FETCH_BYTES;

/// Pause before a node without a leader asks its peers again.
const SEARCH_PAUSE: Duration = Duration::from_millis(100);

/// Pause between other rounds of questions, and after an obstacle.
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// Pause of a leader whose peers all follow it. Their requests tell it of a later epoch. It is less
/// than [`HA_TIMEOUT`], after which they would close its connections.
const FOLLOWED_PAUSE: Duration = Duration::from_secs(15);

/// Connects a node to others.
pub struct Replicator {
    node: Arc<Node>,
    network: Arc<Network>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Replicator {
    /// Starts to answer other nodes, if the store listens.
    pub fn new(node: &Arc<Node>, network: Network) -> Result<Self> {
        let replicator =
            Self { node: Arc::clone(node), network: Arc::new(network), threads: Mutex::default() };
        if replicator.address().is_some() {
            replicator.spawn("listen", accept_all)?;
        }
        Ok(replicator)
    }

    fn spawn(&self, name: &str, run: fn(&Arc<Node>, &Network)) -> Result<()> {
        let node = Arc::clone(&self.node);
        let network = Arc::clone(&self.network);
        let thread = spawn(name, &self.node.engine.root, move || run(&node, &network))?;
        self.threads.lock().push(thread);
        Ok(())
    }

    /// Returns the address on which the store listens.
    pub fn address(&self) -> Option<SocketAddr> {
        self.network.local_address()
    }

    /// Asks the peers once, so that an old leader steps down before it accepts an append. Returns
    /// what has to be done before the store can follow.
    pub fn contact_peers(&self) -> Option<Rewind> {
        let mut contact = Contact::default();
        if !self.node.options.peers.is_empty() {
            contact.step(&self.node, &mut caller(&self.network));
        }
        contact.rewind
    }

    /// Starts the thread that follows, if the options name peers or a master.
    pub fn start_following(&self) -> Result<()> {
        if self.node.options.has_source() { self.spawn("follow", follow) } else { Ok(()) }
    }

    /// See [`Store::promote`](crate::Store::promote).
    pub fn promote(&self, force: bool) -> Result<()> {
        let mut reader = caller(&self.network);
        // A connection can time out while an unreachable peer is asked, so questions use new ones.
        let call = &mut |address: &str, request: &Request| match request.intent {
            Intent::Ask | Intent::Found => {
                reader = caller(&self.network);
                caller(&self.network)(address, request)
            }
            _ => reader(address, request),
        };
        promote(&self.node, call, force)
    }

    /// Ends all connections and threads. Requires: the store is closed.
    pub fn stop(&self) {
        self.network.close();
        self.node.pause.notify_always();
        for thread in self.threads.lock().drain(..) {
            drop(thread.join());
        }
    }
}

/// Follows the master until a node is promoted, and then the leaders among the peers.
fn follow(node: &Arc<Node>, network: &Network) {
    let options = &node.options;
    let mut contact = Contact::default();
    let call = &mut caller(network);
    while !node.engine.is_closed() {
        let is_founded = node.state.lock().member.promised != 0;
        let is_busy = match options.master.as_deref().filter(|_| !is_founded) {
            Some(address) => {
                follow_master(node, network, address).unwrap_or_else(|error| {
                    node.set_report(obstacle(ReplicationState::Waiting, None, error.to_string()));
                });
                // A node that was unreachable during the promotion learns of it here.
                options.peers.iter().any(|peer| node.is_promoted_at(peer, call))
            }
            None => contact.step(node, call),
        };
        if !is_busy {
            let searches = is_founded || options.master.is_none();
            let pause = match node.report(None).state {
                ReplicationState::Leading => pause_of_leader(node),
                ReplicationState::Waiting if searches => SEARCH_PAUSE,
                _ => LONG_PAUSE,
            };
            node.pause.wait(pause);
        }
    }
}

fn pause_of_leader(node: &Node) -> Duration {
    let state = node.state.lock();
    // A leader counts a follower only after it has answered at the address of a peer.
    if state.peers.len() < node.options.peers.len() {
        return SEARCH_PAUSE;
    }
    let follows = |id: u64| state.followers.values().any(|(name, _)| *name == id.to_string());
    let is_followed = state.peers.values().all(|&(id, _)| id == state.member.node || follows(id));
    if is_followed { FOLLOWED_PAUSE } else { LONG_PAUSE }
}

/// Returns a function that calls other nodes. It keeps their connections until they fail.
fn caller(network: &Network) -> impl FnMut(&str, &Request) -> Result<(Status, Vec<u8>)> {
    let mut streams = HashMap::new();
    move |address, request| {
        let mut stream = streams.remove(address).map_or_else(|| greet(network, address), Ok)?;
        send(&mut stream, &encode(request)?)?;
        let frame = receive(&mut stream)?;
        let (status, Bytes(bytes)) = decode::<Result<_>>(&frame)??;
        streams.insert(address.to_owned(), stream);
        Ok((status, bytes.to_vec()))
    }
}

fn greet(network: &Network, address: &str) -> Result<Stream> {
    let mut stream = network.connect(address)?;
    let mut greeting = [0; 8];
    stream.write_all(&GREETING)?;
    stream.read_exact(&mut greeting).map_err(|error| {
        let hint = "check its options peer_allow and peer_ca, and this node's certificate";
        Error::new(error.kind(), format!("the peer has not answered ({error}): {hint}"))
    })?;
    let text = "the peer is not a spanlog node of this version";
    if greeting == GREETING { Ok(stream) } else { Err(Error::new(ErrorKind::Version, text)) }
}

fn send(stream: &mut Stream, frame: &[u8]) -> Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())
}

fn receive(stream: &mut Stream) -> Result<Vec<u8>> {
    let mut len = [0; 4];
    stream.read_exact(&mut len)?;
    let len = u64::from(u32::from_be_bytes(len));
    if len > MAX_FRAME_BYTES {
        let error = Error::new(ErrorKind::TooLarge, "the frame of another node is too long");
        return Err(error.with_offset(len).with_limit(MAX_FRAME_BYTES));
    }
    let mut frame = vec![0; len as usize];
    stream.read_exact(&mut frame)?;
    Ok(frame)
}

/// Serves each connection in a thread of its own, until the store is closed.
fn accept_all(node: &Arc<Node>, network: &Network) {
    let mut threads: Vec<JoinHandle<()>> = Vec::new();
    let last_warning = Arc::new(Mutex::new(String::new()));
    while let Some(stream) = network.accept() {
        threads.retain(|thread| !thread.is_finished());
        let server = Arc::clone(node);
        let last_warning = Arc::clone(&last_warning);
        let thread = spawn("serve", &node.engine.root, move || {
            let address = stream.address();
            let outcome = serve(&server, stream);
            server.disconnect(&address.to_string());
            let Err(error) = outcome else { return };
            // A refused peer tries again every few seconds.
            let text = format!("refused {}: {error}", address.ip());
            let is_new = std::mem::replace(&mut *last_warning.lock(), text.clone()) != text;
            let is_usual = matches!(error.kind(), ErrorKind::Io | ErrorKind::Closed);
            let level = if is_new && !is_usual { log::Level::Warn } else { log::Level::Debug };
            log::log!(level, "{text}");
        });
        match thread {
            Ok(thread) => threads.push(thread),
            Err(error) => log::warn!("cannot serve a peer: {error}"),
        }
    }
    for thread in threads {
        drop(thread.join());
    }
}

fn serve(node: &Arc<Node>, mut stream: Stream) -> Result<()> {
    let address = stream.address().to_string();
    let mut first = [0; 8];
    // A slave of RocketMQ 4.9 is silent for 5 seconds at first.
    stream.set_timeout(HA_TIMEOUT.max(node.options.peer_timeout))?;
    stream.handshake().map_err(|error| Error::new(ErrorKind::Invalid, error.to_string()))?;
    stream.read_exact(&mut first)?;
    if let Ok(end) = u64::try_from(i64::from_be_bytes(first)) {
        return serve_slave(node, stream, Position::new(end));
    }
    if !stream.is_trusted() {
        return Err(Error::new(ErrorKind::Invalid, "the node has connected without TLS"));
    }
    stream.write_all(&GREETING)?;
    if first != GREETING {
        return Err(Error::new(ErrorKind::Version, "the node has another version of the protocol"));
    }
    loop {
        let answer = node.answer(&address, &decode(&receive(&mut stream)?)?);
        let response = answer.as_ref().map(|(status, bytes)| (status, Bytes(bytes)));
        send(&mut stream, &encode(&response)?)?;
    }
}
