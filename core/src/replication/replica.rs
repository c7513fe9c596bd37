//! [`Replica`]: what the rest of a store sees of replication.

use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::Result;
use spanlog_engine::recovery::Rewind;

use crate::journal::Journal;
use crate::options::Options;
use crate::replication::acks::Acks;
use crate::replication::network::Network;
use crate::replication::node::Node;
use crate::replication::promote::promote;
use crate::replication::replicator::Replicator;
use crate::replication::report::Replication;

/// The role of an open store in its group, and its connections. A store without replication is a
/// leader without followers. Thread-safe.
pub struct Replica {
    pub(super) node: Arc<Node>,
    /// Connects the node to others, if the options ask for it.
    replicator: Option<Replicator>,
}

impl Replica {
    /// Loads the certificates and binds the port, if the options ask for replication.
    pub fn network(options: &Options) -> Result<Option<Network>> {
        if !options.replicates() {
            return Ok(None);
        }
        Network::new(options).map(Some)
    }

    /// Creates the replica without reading anything. `set_fenced` fences the log or lifts its
    /// fence, and stops or starts whatever appends in the background.
    pub fn new(
        engine: &Arc<Engine>,
        options: &Options,
        acks: &Arc<Acks>,
        journal: &Arc<Journal>,
        set_fenced: impl Fn(bool) + Send + Sync + 'static,
    ) -> Self {
        let node = Node::new(engine, options, acks, journal, Box::new(set_fenced));
        Self { node: Arc::new(node), replicator: None }
    }

    /// Takes on the saved role. Requires: nothing has been appended yet.
    pub fn load(&self) -> Result<()> {
        self.node.load()
    }

    /// Starts to answer other nodes.
    pub fn connect(&mut self, network: Network) -> Result<()> {
        assert!(self.replicator.is_none(), "a replica is connected once");
        self.replicator = Some(Replicator::new(&self.node, network)?);
        Ok(())
    }

    /// Asks the peers once, so that an old leader steps down before it accepts an append. Returns
    /// what has to be done before the store can follow.
    pub fn contact_peers(&self) -> Option<Rewind> {
        self.replicator.as_ref()?.contact_peers()
    }

    /// Starts the thread that follows, if the options name peers or a master.
    pub fn start_following(&self) -> Result<()> {
        self.replicator.as_ref().map_or(Ok(()), Replicator::start_following)
    }

    /// See [`Store::promote`](crate::Store::promote).
    pub fn promote(&self, force: bool) -> Result<()> {
        match &self.replicator {
            Some(replicator) => replicator.promote(force),
            None => promote(&self.node, &mut |_, _| unreachable!("there are no peers"), force),
        }
    }

    /// See [`Store::replication`](crate::Store::replication).
    pub fn report(&self) -> Result<Replication> {
        Ok(self.node.report(self.replicator.as_ref().and_then(Replicator::address)))
    }

    /// See [`Store::append_log`](crate::Store::append_log).
    pub fn append_log(&self, position: Position, bytes: &[u8]) -> Result<Position> {
        self.node.append_log(position, bytes)
    }

    /// Ends all connections and threads, and waits for running calls. Requires: the store is
    /// closed.
    pub fn stop(&self) {
        assert!(self.node.engine.is_closed(), "the threads end only if the store is closed");
        if let Some(replicator) = &self.replicator {
            replicator.stop();
        }
        self.node.wait_for_calls();
    }
}
