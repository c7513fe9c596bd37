//! Serves the log to a RocketMQ slave. `master.rs` describes the protocol.
//!
//! A slave cannot truncate its log, and tells nothing about it but its end. So it only gets bytes
//! that every later leader has too, and in frames that end with a record: a slave whose end is
//! within a record has another log.

use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::background::spawn;
use spanlog_engine::base::bytes::read_i32;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::Deadline;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::replication::network::Stream;
use crate::replication::node::Node;
use crate::replication::report::FollowerReport;

/// Length of a frame. Only records and paddings that are longer are cut.
const FRAME_BYTES: u64 = 256 << 10;

/// Time without records after which an empty frame is sent, as in RocketMQ.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// Serves the slave whose log ends at `end`, until the connection fails.
pub fn serve_slave(node: &Arc<Node>, mut stream: Stream, end: Position) -> Result<()> {
    let log = &node.engine.log;
    log.check_unfenced()?;
    let epoch = node.state.lock().member.promised;
    // An empty slave accepts the start of any segment.
    let first = log.snapshot().segments().first().map_or(log.start(), |first| first.base());
    let next = if end == Position::ZERO { first } else { end };
    let boundary = find_boundary(node, next)?;
    let leader = Arc::clone(node);
    let mut writer = stream.try_clone()?;
    let sender = spawn("slave", &node.engine.root, move || {
        let outcome = send_log(&leader, &mut writer, epoch, next, boundary);
        outcome.unwrap_or_else(|error| log::info!("stopped sending to a slave: {error}"));
        writer.shutdown();
    })?;
    read_acknowledgements(node, &mut stream, end);
    stream.shutdown();
    drop(sender.join());
    Ok(())
}

/// Returns the first position at or after the end of a slave where a record begins.
fn find_boundary(node: &Node, end: Position) -> Result<Position> {
    let log = &node.engine.log;
    let len = node.engine.options.segment_size;
    let refuse = |kind, text: &str, limit: Position| {
        let text = format!("the log of the RocketMQ slave {text}");
        Err(Error::new(kind, text).with_offset(end.get()).with_limit(limit.get()))
    };
    if end < log.start() {
        return refuse(ErrorKind::Gone, "ends before this one begins: delete it", log.start());
    }
    if end > log.flushed() {
        return refuse(ErrorKind::Invalid, "is longer than this one: delete it", log.flushed());
    }
    if end == log.flushed() {
        return Ok(end);
    }
    match log.record_around(Position::new(end.get() / len * len), end)? {
        record if record.start == end => Ok(end),
        record if record.end - record.start > FRAME_BYTES => Ok(record.end),
        record => {
            let text = "ends within a record: restart the slave, and if that fails, delete its log";
            refuse(ErrorKind::Invalid, text, record.start)
        }
    }
}

fn read_acknowledgements(node: &Node, stream: &mut Stream, end: Position) {
    let address = stream.address();
    let mut position = end.get().to_be_bytes();
    loop {
        let report = FollowerReport {
            address: address.to_string(),
            position: Position::new(u64::from_be_bytes(position)),
            is_rocketmq: true,
            is_counted: node.counts_everyone(),
        };
        // Slaves have no id, so those of one host count once.
        node.acknowledge(&mut node.state.lock(), address.ip().to_string(), report);
        if let Err(error) = stream.read_exact(&mut position) {
            return log::info!("a slave has disconnected: {error}");
        }
    }
}

/// Sends the log from `next` on, while this node leads `epoch`. A record begins at `boundary`.
fn send_log(
    node: &Node,
    stream: &mut Stream,
    epoch: u64,
    mut next: Position,
    mut boundary: Position,
) -> Result<()> {
    let mut heartbeat = Deadline::after(HEARTBEAT);
    while node.state.lock().member.promised == epoch {
        let mut bytes = next_bytes(node, next, heartbeat.remaining())?;
        boundary = last_boundary(&bytes, next, boundary)?;
        bytes.truncate((boundary - next) as usize);
        if !bytes.is_empty() || heartbeat.remaining().is_zero() {
            let len = (bytes.len() as u32).to_be_bytes();
            stream.write_all(&[&next.get().to_be_bytes()[..], &len, &bytes].concat())?;
            next += bytes.len() as u64;
            heartbeat = Deadline::after(HEARTBEAT);
        }
    }
    Ok(())
}

/// Waits for bytes at `position` that a slave may have, and returns them.
fn next_bytes(node: &Node, position: Position, timeout: Duration) -> Result<Vec<u8>> {
    let engine = &node.engine;
    let end = if node.counts_everyone() || node.options.min_followers == 0 {
        node.wait_for_records(position, timeout)?;
        engine.log.flushed()
    } else {
        node.acks.wait_at_most(position + 1, timeout)
    };
    engine.check_open()?;
    engine.log.check_unfenced()?;
    engine.log.read_raw(position..end.min(position + FRAME_BYTES))
}

/// Returns the end of the last whole record in `bytes`, which begin at `start`, or of the first
/// record if that is longer. A record begins at `boundary`.
fn last_boundary(bytes: &[u8], start: Position, mut boundary: Position) -> Result<Position> {
    debug_assert!(boundary >= start, "a frame never extends past the next boundary");
    while let Some(len) = read_i32(bytes, (boundary - start) as usize) {
        if len <= 0 {
            let error = Error::new(ErrorKind::Corrupt, "no valid record at this position");
            return Err(error.with_offset(boundary.get()));
        }
        let end = boundary + u64::from(len.unsigned_abs());
        if end - start > bytes.len() as u64 && boundary > start {
            break;
        }
        boundary = end;
    }
    Ok(boundary)
}
