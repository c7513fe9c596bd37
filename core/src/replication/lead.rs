//! Answers the requests of other nodes, and counts the acknowledgements of followers.

use std::iter;
use std::net::SocketAddr;
use std::time::Duration;

use spanlog_engine::base::offsets::{NextOffsets, Position, QueueOffset};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::checkpoint::OffsetTable;
use spanlog_engine::index::condition::{WaitCondition, WaitTarget};
use spanlog_engine::read::Watcher;
use spanlog_engine::record::is_system_topic;

use crate::encoding::{Bytes, decode};
use crate::journal::{Part, Sender};
use crate::replication::copies::{read_copy, read_for_follower};
use crate::replication::epochs::is_restart_at;
use crate::replication::followers::Follower;
use crate::replication::incoming::{end_after, valid_len};
use crate::replication::map_transfer::offer;
use crate::replication::membership::Membership;
use crate::replication::network::Stream;
use crate::replication::node::{CurrentRole, Node, NodeState, diverged};
use crate::replication::protocol::{
    FETCH_BYTES, Fetch, MAX_REQUEST_BYTES, MapOffer, Records, Request, Status, receive, send,
};

/// Queues in one response.
const MAX_QUEUES: usize = 4096;

/// The longest wait for new records.
const MAX_WAIT: Duration = Duration::from_secs(4);

/// A connection from another node. Its follower is forgotten when it is dropped.
pub struct Session<'a> {
    node: &'a Node,
    address: SocketAddr,
    /// The copy of the journal's map that the follower is fetching.
    transfer: Option<Sender>,
    /// The end of the records that were sent last.
    sent_end: Position,
    /// That of the last [`Fetch`].
    lacks_records: bool,
    /// The offsets that are still to be sent. They are from one moment, because topics may be
    /// forgotten between two requests.
    unsent_offsets: NextOffsets,
}

impl<'a> Session<'a> {
    pub fn new(node: &'a Node, address: SocketAddr) -> Self {
        Self {
            node,
            address,
            transfer: None,
            sent_end: Position::ZERO,
            lacks_records: false,
            unsent_offsets: NextOffsets::new(),
        }
    }

    /// Answers requests until the connection fails.
    pub fn serve(mut self, stream: &mut Stream) -> Result<()> {
        let node = self.node;
        let mut frame = Vec::new();
        loop {
            receive(stream, &mut frame, MAX_REQUEST_BYTES, &mut || {})?;
            let bytes = match decode(&frame)? {
                Request::Read(position) => read_unverified(node, position),
                Request::Offsets(position, known) => self.offsets(position, known),
                Request::Copy(position, epoch, len) => read_copy(node, position, epoch, len),
                Request::Status => {
                    send(stream, &status(node))?;
                    continue;
                }
                Request::Diverged(position) => {
                    send(stream, &note_diverged(node, position))?;
                    continue;
                }
                Request::Fetch(fetch) => {
                    send(stream, &self.fetch(&fetch, &mut Vec::new()))?;
                    continue;
                }
                Request::Map => {
                    send(stream, &Result::<_>::Ok(self.begin_transfer()))?;
                    continue;
                }
                Request::NextPart => {
                    send(stream, &self.next_part())?;
                    continue;
                }
                Request::Entries => self.transfer().map(|sender| sender.bytes().to_vec()),
            };
            send(stream, &bytes.as_deref().map(Bytes))?;
        }
    }

    /// See [`Request::Map`].
    fn begin_transfer(&mut self) -> Option<MapOffer> {
        let log_error = |error: &Error| log::debug!("cannot send the cursors and state: {error}");
        let (sender, offer) = offer(self.node).inspect_err(log_error).ok()?;
        self.transfer = Some(sender);
        Some(offer)
    }

    /// See [`Request::NextPart`].
    fn next_part(&mut self) -> Result<Option<Part>> {
        let part = self.transfer()?.next_part();
        self.transfer.take_if(|_| part.is_none());
        Ok(part)
    }

    fn transfer(&mut self) -> Result<&mut Sender> {
        let error = || Error::new(ErrorKind::Invalid, "no transfer of the state has begun");
        self.transfer.as_mut().ok_or_else(error)
    }

    /// See [`Request::Offsets`].
    fn offsets(&mut self, position: Position, known: usize) -> Result<Vec<u8>> {
        let engine = &self.node.engine;
        engine.index_to(position)?;
        let indexed = engine.indexed().min(position);
        if known == 0 {
            self.unsent_offsets = first_offsets(self.node, position)?;
        }
        let next = iter::from_fn(|| self.unsent_offsets.pop_first()).take(MAX_QUEUES);
        Ok(OffsetTable::of_ends(indexed, &next.collect()).encode())
    }

    /// Counts the acknowledgement of a follower, and returns the next records in `bytes`.
    fn fetch<'b>(&mut self, fetch: &Fetch, bytes: &'b mut Vec<u8>) -> Result<Records<'b>> {
        let node = self.node;
        let log = node.engine.log();
        let state = node.state.lock();
        let epoch = state.member.as_ref().and_then(|member| member.epochs.last());
        let turn = check_leads(&state)?;
        check_turn(epoch.is_some_and(|epoch| epoch.id == fetch.epoch_id))?;
        drop(state);
        if fetch.incarnation == 0 || fetch.acknowledged > fetch.position {
            return Err(Error::new(ErrorKind::Invalid, "the follower's request is implausible"));
        }
        if fetch.position > log.acks().copyable() {
            let error =
                Error::new(ErrorKind::Invalid, "the follower's log is longer than this one");
            return Err(error
                .with_offset(fetch.position.get())
                .with_limit(log.acks().copyable().get()));
        }
        if self.last_boundary(fetch.position)? != fetch.position {
            let error = Error::new(ErrorKind::Invalid, "the follower's log ends within a record");
            return Err(error.with_offset(fetch.position.get()));
        }
        let name = fetch.store_id.to_string();
        self.lacks_records = fetch.lacks_records;
        self.acknowledge(turn, fetch.position, (fetch.incarnation, name), fetch.port)?;
        // The copy would otherwise keep its memory.
        self.transfer.take_if(|_| !fetch.lacks_records);
        let is_draining = self.note_room(fetch);
        let timeout = Duration::from_millis(fetch.wait_ms).min(MAX_WAIT);
        wait_for_records(node, fetch.position, fetch.acknowledged, timeout)?;
        if is_draining || !fetch.is_full {
            *bytes = read_for_follower(node, fetch.position)?;
        }
        self.sent_end = end_after(&node.engine, fetch.position, bytes);
        let records = Records {
            grant: node.grants.grant(log.start(), fetch.wanted),
            is_draining,
            end: log.acks().copyable(),
            acknowledged: log.acks().acknowledged().unwrap_or(log.flushed()),
            bytes: Bytes(bytes),
        };
        // Otherwise all this may be from the log of another leader.
        check_turn(node.state.lock().turn == turn)?;
        Ok(records)
    }

    /// Notes whether the follower is full, and returns [`Records::is_draining`].
    fn note_room(&self, fetch: &Fetch) -> bool {
        let node = self.node;
        let state = &mut *node.state.lock();
        let CurrentRole::Leader { followers, .. } = &mut state.role else { return false };
        let is_needed = followers.is_needed(fetch.incarnation);
        if let Some(follower) = followers.connected.get_mut(&self.address)
            && (follower.is_short, follower.is_full) != (fetch.is_short, fetch.is_full)
        {
            follower.is_short = fetch.is_short;
            follower.is_full = fetch.is_full;
            node.count_acks(state);
        }
        is_needed && (node.engine.is_full() || node.engine.log().acks().has_full_followers())
    }

    /// Returns `position`, or the last position before it at which the log may be acknowledged:
    /// the end of a record.
    pub fn last_boundary(&self, position: Position) -> Result<Position> {
        let engine = &self.node.engine;
        let mut boundary = engine.log().acks().acknowledged().unwrap_or(position);
        if position == self.sent_end || position <= boundary {
            return Ok(position);
        }
        loop {
            let bytes = read_for_follower(self.node, boundary)?;
            let before = &bytes[..bytes.len().min((position - boundary) as usize)];
            let len = valid_len(engine, boundary, before)?;
            let next = end_after(engine, boundary, &bytes[..len]);
            if len == 0 || next > position {
                return Ok(boundary);
            }
            boundary = next;
        }
    }

    /// Notes that the follower with this incarnation and name has the log up to `position`.
    pub fn acknowledge(
        &self,
        turn: u64,
        position: Position,
        (incarnation, name): (u64, String),
        port: Option<u16>,
    ) -> Result<()> {
        let node = self.node;
        let end = node.engine.log().acks().copyable();
        let now_ms = node.engine.clock().steady_ms();
        let mut state = node.state.lock();
        check_turn(state.turn == turn)?;
        let CurrentRole::Leader { followers, .. } = &mut state.role else {
            return check_turn(false);
        };
        let follower = followers.connected.entry(self.address).or_insert(Follower {
            incarnation,
            name,
            port,
            position,
            required: end,
            last_request: (end, now_ms),
            caught_up_ms: followers.began_ms,
            is_short: false,
            is_full: false,
            lacks_records: false,
        });
        follower.lacks_records = self.lacks_records;
        follower.advance(position, end, now_ms);
        node.count_acks(&state);
        let can_take_over = node.can_take_over(&state);
        drop(state);
        if can_take_over { node.take_over(&node.lock_in(turn)?) } else { Ok(()) }
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        let mut state = self.node.state.lock();
        if let CurrentRole::Leader { followers, .. } = &mut state.role
            && followers.connected.remove(&self.address).is_some()
        {
            self.node.count_acks(&state);
        }
    }
}

/// Returns the turn of a leader. Fails in other nodes.
pub(super) fn check_leads(state: &NodeState) -> Result<u64> {
    check_turn(matches!(state.role, CurrentRole::Leader { .. })).map(|()| state.turn)
}

pub(super) fn check_turn(is_current: bool) -> Result<()> {
    let text = "the node does not lead this epoch";
    if is_current { Ok(()) } else { Err(Error::new(ErrorKind::NotLeader, text)) }
}

fn status(node: &Node) -> Result<Status> {
    let log = node.engine.log();
    node.check_log()?;
    // The end is read first: an older list would lack a segment that was added since.
    let appended = log.appended();
    let segments = log.snapshot();
    // The start is read last: a segment that was deleted since would pass for a gap.
    let log_start = log.start();
    let mut gaps = segments.gaps_in(log_start..appended);
    if node.options().group.is_some() {
        // The others are healed, perhaps from the follower that would delete its log otherwise.
        gaps.retain(|gap| log.reader().lost_range(gap.start).is_some());
    }
    let segment_len = node.engine.options().segment_size;
    let incomplete = log_start..gaps.last().map_or(log_start, |gap| gap.end);
    // A gap may end within a segment.
    let start = Position::new(incomplete.end.get().next_multiple_of(segment_len));
    let state = node.state.lock();
    check_leads(&state)?;
    let member = state.member();
    let has_followers = state.options.min_followers > 0 && !log.acks().lacks_followers();
    let Membership { group_id, epochs, .. } = member;
    Ok(Status { group_id, epochs, segment_len, start, incomplete, has_followers })
}

/// See [`Request::Read`].
fn read_unverified(node: &Node, position: Position) -> Result<Vec<u8>> {
    let log = node.engine.log();
    let is_in_log = (log.start()..log.flushed()).contains(&position);
    if is_in_log { log.raw().read_copyable(position, FETCH_BYTES) } else { Ok(Vec::new()) }
}

/// Returns the first offset of each queue at `position`, unless it is 0.
fn first_offsets(node: &Node, position: Position) -> Result<NextOffsets> {
    let queues = node.engine.queues();
    let mut offsets = NextOffsets::new();
    for queue in queues.all() {
        // Read first, because it is only right while the queue has no later record.
        let end = queue.reserved_end();
        let mut first = QueueOffset::new(queues.first_at(&queue, position)?);
        if first == queue.bounds().max && !is_system_topic(queue.topic()) {
            // A follower must not forget the offsets of lost messages.
            first = first.max(end);
        }
        if first > QueueOffset::ZERO {
            offsets.insert((queue.topic().to_owned(), queue.id()), first);
        }
    }
    // Otherwise retention has raised some of the offsets in the meantime.
    if node.engine.log().start() > position {
        return Err(Error::new(ErrorKind::Gone, "the leader has deleted more of its log"));
    }
    Ok(offsets)
}

/// Stops a leader outside a group if it has lost acknowledged records in a restart, for example
/// because it was restored from a backup. In a group, it would not have become the leader.
fn note_diverged(node: &Node, position: Position) -> Result<()> {
    let changing = node.changing.lock();
    let member = node.member();
    if !member.is_leader || !is_restart_at(&member.epochs, position) {
        return Ok(());
    }
    let text = format!("a follower has records from position {position} on that this log has lost");
    log::error!("no longer the leader: {text}");
    node.step_down(&changing, &text);
    node.state.lock().report = diverged(position, &text);
    node.save(&changing, |member| member.is_leader = false)
}

/// Waits at most for `timeout` until the log extends past `position`, or is acknowledged past
/// `known`.
pub(super) fn wait_for_records(
    node: &Node,
    position: Position,
    known: Position,
    timeout: Duration,
) -> Result<()> {
    let log = node.engine.log();
    if log.acks().are_required() {
        log.acks().wait_for_copy(position, known, timeout);
        return node.engine.check_open();
    }
    if log.visible().end() <= position && known >= position {
        let condition = WaitCondition::new(WaitTarget::Tail, position.get());
        Watcher::new(&node.engine, condition, None).wait(timeout)?;
    }
    // Followers show these records at once, so no crash of the leader may lose them.
    if log.flushed() <= position { log.flush_to(log.visible().end()) } else { Ok(()) }
}
