//! Serves the log to a RocketMQ slave. `master.rs` describes the protocol.
//!
//! A slave cannot truncate its log, and tells nothing about it but its end. So in a group it only
//! gets acknowledged bytes, which every later leader has too. It gets them in frames that end with
//! a record: a slave whose end is within a record has another log.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::base::bytes::read_i32;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::Deadline;
use spanlog_engine::engine::background::spawn;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::replication::lead::{Session, check_leads, check_turn, wait_for_records};
use crate::replication::network::Stream;
use crate::replication::node::{CurrentRole, Node};

/// Length of a frame. Only records and paddings that are longer are cut.
const FRAME_BYTES: u64 = 256 << 10;

/// Time without records after which an empty frame is sent, as in RocketMQ.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// Serves the slave whose log ends at `end`, until the connection fails.
pub fn serve_slave(node: &Arc<Node>, mut stream: Stream, end: Position) -> Result<()> {
    let log = node.engine.log();
    let turn = check_leads(&node.state.lock())?;
    // An empty slave accepts the start of any segment.
    let first = log.snapshot().segments().first().map_or(log.start(), |first| first.base());
    let next = if end == Position::ZERO { first } else { end };
    let session = Session::new(node, stream.address());
    let boundary = find_boundary(node, &session, next)?;
    let leader = Arc::clone(node);
    let mut writer = stream.try_clone()?;
    let sender = spawn("slave", node.engine.root(), move || {
        let outcome = send_log(&leader, &mut writer, turn, next, boundary);
        outcome.unwrap_or_else(|error| log::info!("stopped sending to a slave: {error}"));
        writer.shutdown();
    })?;
    let Err(error) = read_acknowledgements(node, &session, &mut stream, turn, end);
    log::info!("a slave has disconnected: {error}");
    stream.shutdown();
    drop(sender.join());
    Ok(())
}

/// Returns the first position at or after the end of a slave where a record begins.
fn find_boundary(node: &Node, session: &Session<'_>, end: Position) -> Result<Position> {
    let log = node.engine.log();
    let len = node.engine.options().segment_size;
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
    let record = if end < log.visible().end() {
        log.raw().record_around(Position::new(end.get() / len * len), end)?
    } else {
        let start = session.last_boundary(end)?;
        let head = log.raw().read_copyable(start, 4)?;
        start..start + u64::from(read_i32(&head, 0).map_or(0, i32::unsigned_abs))
    };
    match record {
        record if record.start == end => Ok(end),
        record if record.end - record.start > FRAME_BYTES => Ok(record.end),
        record => {
            let text = "ends within a record: restart the slave, and if that fails, delete its log";
            refuse(ErrorKind::Invalid, text, record.start)
        }
    }
}

fn read_acknowledgements(
    node: &Node,
    session: &Session<'_>,
    stream: &mut Stream,
    turn: u64,
    end: Position,
) -> Result<Infallible> {
    let mut bytes = end.get().to_be_bytes();
    loop {
        let position = Position::new(u64::from_be_bytes(bytes));
        if position <= node.engine.log().flushed() {
            // Slaves have no id, so those of one host count once.
            let name = stream.address().ip().to_string();
            session.acknowledge(turn, session.last_boundary(position)?, (0, name), None)?;
        }
        stream.read_exact(&mut bytes)?;
    }
}

/// Sends the log from `next` on, while this node leads in `turn`. A record begins at `boundary`.
fn send_log(
    node: &Node,
    stream: &mut Stream,
    turn: u64,
    mut next: Position,
    mut boundary: Position,
) -> Result<()> {
    let mut heartbeat = Deadline::after(HEARTBEAT);
    while node.state.lock().turn == turn {
        let mut bytes = next_bytes(node, next, heartbeat.remaining())?;
        boundary = last_boundary(&bytes, next, boundary)?;
        bytes.truncate((boundary - next) as usize);
        save_slave_end(node, turn, boundary)?;
        if !bytes.is_empty() || heartbeat.remaining().is_zero() {
            let len = (bytes.len() as u32).to_be_bytes();
            stream.write_all(&[&next.get().to_be_bytes()[..], &len, &bytes].concat())?;
            next += bytes.len() as u64;
            heartbeat = Deadline::after(HEARTBEAT);
        }
    }
    Ok(())
}

/// Tells later leaders that a slave may have the log up to `end`, so that they forget no topic that
/// it has (`docs/design/replication.md`).
fn save_slave_end(node: &Node, turn: u64, end: Position) -> Result<()> {
    if let CurrentRole::Leader { followers, .. } = &node.state.lock().role
        && end < followers.slave_end
    {
        return Ok(());
    }
    let journal = &node.journal;
    let raised = journal.raise_slave_end(end);
    let saved = if node.options().group.is_some() {
        let saved = raised?;
        journal.make_durable()?;
        saved
    } else {
        // The slave counts as a follower here, and may be needed for any acknowledgement.
        match raised.and_then(|saved| journal.flush_and_publish().map(|()| saved)) {
            Ok(saved) => saved,
            Err(error) => {
                log::debug!("cannot save the position of a slave yet: {error}");
                return Ok(());
            }
        }
    };
    let mut state = node.state.lock();
    check_turn(state.turn == turn)?;
    if let CurrentRole::Leader { followers, .. } = &mut state.role {
        followers.slave_end = followers.slave_end.max(saved);
    }
    Ok(())
}

/// Waits for bytes at `position` that a slave may have, and returns them.
fn next_bytes(node: &Node, position: Position, timeout: Duration) -> Result<Vec<u8>> {
    let log = node.engine.log();
    if node.options().group.is_some() {
        wait_for_records(node, Position::MAX_STORED, position, timeout)?;
        return log.raw().read(position..position + FRAME_BYTES);
    }
    wait_for_records(node, position, Position::MAX_STORED, timeout)?;
    // A crash of the leader must not leave the slave with a longer log.
    log.flush_to(log.acks().copyable())?;
    log.raw().read_copyable(position, FRAME_BYTES.min(log.flushed().since(position)))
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
