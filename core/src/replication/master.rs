//! Follows a RocketMQ master through its default HA protocol (`DefaultHAClient`).
//!
//! The slave sends positions of 8 bytes: the first one selects the start of the stream, and later
//! ones acknowledge. The master sends frames of a position, a length of 4 bytes, and bytes of its
//! log. It answers a position that it does not have with empty frames, as if it were idle.

use std::time::Duration;

use spanlog_engine::base::bytes::array;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::replication::compare::{find_difference, last_record};
use crate::replication::network::{Network, Stream};
use crate::replication::node::{Node, diverged, waiting};
use crate::replication::report::{Replication, ReplicationState};

/// Silence after which RocketMQ ends a connection. It sends a heartbeat every 5 seconds.
pub const HA_TIMEOUT: Duration = Duration::from_secs(20);

/// The longest frame that RocketMQ's slave accepts.
const MAX_FRAME_BYTES: u32 = 4 << 20;

/// Bytes after which the log is flushed although more have arrived.
const FLUSH_BYTES: u64 = 4 << 20;

/// Heartbeats in a row after which the follower checks that the master is really idle.
const IDLE_HEARTBEATS: u32 = 6;

/// Reads the log of a master at any position, and reconnects if it does not continue the stream.
struct MasterLog<'a> {
    network: &'a Network,
    address: &'a str,
    stream: Option<Stream>,
    /// The position and the bytes of the last frame.
    frame: (Position, Vec<u8>),
}

impl<'a> MasterLog<'a> {
    fn new(network: &'a Network, address: &'a str) -> Self {
        Self { network, address, stream: None, frame: Default::default() }
    }

    /// Connects, and asks for the stream from `position` on.
    fn connect(&mut self, position: Position) -> Result<()> {
        let stream = self.stream.insert(self.network.connect_plain(self.address)?);
        stream.set_timeout(HA_TIMEOUT)?;
        self.acknowledge(position)
    }

    fn acknowledge(&mut self, position: Position) -> Result<()> {
        let Some(stream) = &mut self.stream else { return Ok(()) };
        stream.write_all(&position.get().to_be_bytes())
    }

    fn next_frame(&mut self) -> Result<()> {
        let stream = self.stream.as_mut().expect("the caller has connected");
        let mut head = [0; 12];
        stream.read_exact(&mut head)?;
        let position = Position::new(array(&head, 0).map_or(u64::MAX, u64::from_be_bytes));
        let len = array(&head, 8).map_or(u32::MAX, u32::from_be_bytes);
        if position > Position::MAX_STORED || len > MAX_FRAME_BYTES {
            let text = format!("invalid frame: is {} the HA port of a master?", self.address);
            return Err(Error::new(ErrorKind::Corrupt, text));
        }
        self.frame = (position, vec![0; len as usize]);
        stream.read_exact(&mut self.frame.1)
    }

    /// Returns bytes at `position`, or none after a heartbeat.
    fn read(&mut self, position: Position) -> Result<Vec<u8>> {
        let start = self.frame.0;
        let end = self.frame.0 + self.frame.1.len() as u64;
        if (start..end).contains(&position) {
            return Ok(self.frame.1[(position - start) as usize..].to_vec());
        }
        // Position 0 means the last segment. The first byte is 0, as the top byte of a length.
        let first = position.max(Position::new(1));
        if self.stream.is_none() || first != end {
            self.connect(first)?;
        }
        self.next_frame()?;
        if self.frame.0 != first {
            let error = Error::new(ErrorKind::Corrupt, "the master has sent another position");
            return Err(error.with_offset(self.frame.0.get()).with_limit(first.get()));
        }
        if position != first && !self.frame.1.is_empty() {
            self.frame = (position, [&[0], self.frame.1.as_slice()].concat());
        }
        Ok(self.frame.1.clone())
    }

    /// Returns the start of the master's log, which is at or after `low`, by a binary search. Each
    /// segment that has expired costs the time until a heartbeat.
    fn start(&self, low: Position, segment_len: u64) -> Result<Position> {
        let mut probe = Self::new(self.network, self.address);
        probe.connect(Position::ZERO)?;
        probe.next_frame()?;
        let mut low = low.get() / segment_len;
        let mut high = probe.frame.0.get() / segment_len;
        while low < high {
            let middle = low + (high - low) / 2;
            if probe.read(Position::new(middle * segment_len))?.is_empty() {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(Position::new(high * segment_len))
    }

    /// Returns the position at which to continue, or why the log cannot continue with this one.
    fn compare(&mut self, node: &Node) -> Result<Result<Position, Replication>> {
        let engine = &node.engine;
        let last = last_record(engine)?;
        let len = engine.options().segment_size;
        let start = if self.read(last)?.is_empty() {
            self.start(engine.log().start(), len)?
        } else {
            Position::ZERO
        };
        let source = &mut |position: Position| {
            // The master ends a connection on which nothing arrives.
            let bytes = self.read(position)?;
            self.acknowledge(position.min(last))?;
            Ok(bytes)
        };
        let end = engine.log().appended();
        if end < start && engine.log().snapshot().last().is_some() {
            // The master does not tell at which offsets its queues continue.
            let text = format!("the log ends at {end}, the master's begins at {start}: replace it");
            return Ok(Err(waiting(&text)));
        }
        let known = node.state.lock().report.diverged_at;
        let Some(at) = find_difference(engine, start, known, source)? else {
            return Ok(Ok(end.max(start)));
        };
        Ok(Err(diverged(at, &format!("the master lacks the records from position {at} on"))))
    }
}

/// Copies the master's log until an error or an obstacle occurs, or the node is promoted.
pub fn follow_master(node: &Node, network: &Network, turn: u64, address: &str) -> Result<()> {
    let engine = &node.engine;
    let log = engine.log();
    let mut master = MasterLog::new(network, address);
    let mut next = match master.compare(node)? {
        Ok(next) => next,
        Err(obstacle) => {
            node.set_report(turn, obstacle);
            return Ok(());
        }
    };
    // The master's records belong to no epoch.
    node.save(&node.lock_in(turn)?, |member| member.epochs.clear())?;
    master.acknowledge(log.flushed())?;
    let end = log.appended();
    let mut heartbeats = 0;
    loop {
        let bytes = master.read(next)?;
        let mut incoming = node.lock_in(turn)?;
        let received = if bytes.is_empty() {
            Ok(())
        } else {
            incoming.append_from_master(engine, next, &bytes)
        };
        drop(incoming);
        next += bytes.len() as u64;
        let has_input = received.is_ok() && master.stream.as_ref().is_some_and(Stream::has_input);
        if !has_input || log.appended().since(log.flushed()) >= FLUSH_BYTES {
            received.and(log.flush_to(log.appended()))?;
            engine.index_if_possible();
            engine.notify_appended();
            master.acknowledge(log.flushed())?;
            // Not earlier, because storing the next record may fail on every connection.
            if bytes.is_empty() || log.appended() > end {
                let state = ReplicationState::Following;
                node.set_report(turn, Replication { state, ..Default::default() });
            }
        }
        heartbeats = if bytes.is_empty() { (heartbeats + 1) % IDLE_HEARTBEATS } else { 0 };
        // With another connection, because a master with `SYNC_MASTER` needs this one.
        if bytes.is_empty() && heartbeats == 0 {
            match MasterLog::new(network, address).compare(node)? {
                Ok(start) if start <= next => {}
                _ => return Ok(()),
            }
        }
    }
}
