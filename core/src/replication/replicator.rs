//! [`Replicator`]: the threads of a node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::engine::background::spawn;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::maintenance::heal::needs;

use crate::replication::follow::follow_leader;
use crate::replication::healing::keep_healing;
use crate::replication::lead::Session;
use crate::replication::master::{HA_TIMEOUT, follow_master};
use crate::replication::network::{Network, Stream};
use crate::replication::node::{Node, scrub_if_short, waiting};
use crate::replication::protocol::GREETING;
use crate::replication::slave::serve_slave;

/// The first pause before a follower connects again. Each failure doubles it.
const SHORT_PAUSE: Duration = Duration::from_millis(20);

/// The longest pause.
const LONG_PAUSE: Duration = Duration::from_millis(500);

/// Connects a node to others.
pub struct Replicator {
    node: Arc<Node>,
    network: Arc<Network>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Replicator {
    /// Starts to answer other nodes, if the store listens, and to heal the log.
    pub fn start(node: &Arc<Node>, network: Network) -> Result<Self> {
        let peers = node.engine.log().raw().heal_from();
        let lacks_records = !needs(&node.engine).is_empty();
        node.state.lock().lacks_records = lacks_records;
        scrub_if_short(&node.engine);
        let replicator =
            Self { node: Arc::clone(node), network: Arc::new(network), threads: Mutex::default() };
        node.journal.start_replicating(&node.options());
        if replicator.address().is_some() {
            replicator.spawn("listen", accept_all)?;
        }
        let started =
            replicator.spawn("heal", move |node, network| keep_healing(node, network, &peers));
        if let Err(error) = started {
            replicator.stop();
            return Err(error);
        }
        Ok(replicator)
    }

    fn spawn(
        &self,
        name: &str,
        run: impl FnOnce(&Arc<Node>, &Arc<Network>) + Send + 'static,
    ) -> Result<()> {
        let node = Arc::clone(&self.node);
        let network = Arc::clone(&self.network);
        let thread = spawn(name, self.node.engine.root(), move || run(&node, &network))?;
        let mut threads = self.threads.lock();
        threads.retain(|thread| !thread.is_finished());
        threads.push(thread);
        Ok(())
    }

    /// Returns the address on which the store listens.
    pub fn address(&self) -> Option<SocketAddr> {
        self.network.local_address()
    }

    /// Follows the leader or master at `address` for the node's `turn`. Each turn has a thread of
    /// its own, because the last one may still be connecting to a leader that is unreachable.
    pub fn follow(&self, turn: u64, address: &str, group: Option<(u64, u64)>) -> Result<()> {
        let address = address.to_owned();
        self.spawn("follow", move |node, network| {
            let is_master = node.options().master.is_some();
            let mut pause = SHORT_PAUSE;
            while !node.engine.is_closed() && node.state.lock().turn == turn {
                let outcome = if is_master {
                    follow_master(node, network, turn, &address)
                } else {
                    follow_leader(node, network, turn, &address, group)
                };
                let has_followed = node.state.lock().report.problem.is_none();
                pause = if has_followed { SHORT_PAUSE } else { LONG_PAUSE.min(2 * pause) };
                if let Err(error) = outcome {
                    node.set_report(turn, waiting(&error.to_string()));
                }
                node.wait_while(pause, |state| state.turn == turn);
            }
        })
    }

    /// Ends all connections and threads. Requires: the store is closed.
    pub fn stop(&self) {
        self.network.close();
        self.node.engine.log().raw().wake_healer();
        for thread in self.threads.lock().drain(..) {
            drop(thread.join());
        }
    }
}

/// Serves each connection in a thread of its own, until the store is closed.
fn accept_all(node: &Arc<Node>, network: &Arc<Network>) {
    let mut threads: Vec<JoinHandle<()>> = Vec::new();
    while let Some(stream) = network.accept() {
        threads.retain(|thread| !thread.is_finished());
        let server = Arc::clone(node);
        let network = Arc::clone(network);
        let thread = spawn("serve", node.engine.root(), move || {
            let address = stream.address();
            let Err(error) = serve(&server, &network, stream) else { return };
            if matches!(error.kind(), ErrorKind::Io | ErrorKind::Closed | ErrorKind::NotLeader) {
                log::debug!("the connection from {address} has ended: {error}");
            } else {
                network.warn(&format_args!("refused {}: {error}", address.ip()));
            }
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

fn serve(node: &Arc<Node>, network: &Network, mut stream: Stream) -> Result<()> {
    let timeout = node.options().peer_timeout;
    let mut first = [0; 8];
    // A slave of RocketMQ 4.9 is silent for 5 seconds at first.
    stream.set_timeout(HA_TIMEOUT.max(timeout))?;
    network
        .handshake(&mut stream)
        .map_err(|error| Error::new(ErrorKind::Invalid, error.to_string()))?;
    stream.read_exact(&mut first)?;
    stream.set_established();
    if let Ok(end) = u64::try_from(i64::from_be_bytes(first)) {
        return serve_slave(node, stream, Position::new(end));
    }
    stream.write_all(&GREETING)?;
    if first != GREETING {
        return Err(Error::new(ErrorKind::Version, "the node has another version of the protocol"));
    }
    stream.set_timeout(timeout)?;
    Session::new(node, stream.address()).serve(&mut stream)
}
