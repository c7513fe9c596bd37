//! Copies the log of a leader.

use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{NextOffsets, Position};
use spanlog_engine::disk::Deadline;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::checkpoint::OffsetTable;
use spanlog_engine::log::Purpose;
use spanlog_engine::maintenance::heal::needs;
use spanlog_engine::maintenance::truncate::truncate;
use spanlog_engine::options::millis;
use spanlog_engine::recovery::{can_take_segment_len, condemn_log, take_segment_len};

use crate::encoding::Bytes;
use crate::replication::acks::set_replicated;
use crate::replication::compare::{find_difference, last_record};
use crate::replication::copies::{may_be_damage, read_records};
use crate::replication::epochs::{common_end, epoch_at, last_number};
use crate::replication::forget::{LeaderLog, forget_before, forget_skipped};
use crate::replication::incoming::append_whole;
use crate::replication::map_transfer::Transfer;
use crate::replication::network::Network;
use crate::replication::node::{CurrentRole, Node, diverged, waiting};
use crate::replication::protocol::{Fetch, Peer, Records, Request, Status};
use crate::replication::report::{Replication, ReplicationState};

/// The time that a fetch leaves the leader to respond after its wait for records.
const RESPONSE_TIME: Duration = Duration::from_secs(1);

/// Time between the requests of a follower without room, which waits for what it may delete.
const FULL_PAUSE: Duration = Duration::from_millis(50);

/// A follower without room tells its leader so once it has deleted nothing for this long. Until
/// then, appends wait for it instead of failing.
const CLEANING_TIME: Duration = Duration::from_secs(1);

/// Time between the requests of a follower that is being healed, so that its leader sees the end.
const HEALING_PAUSE: Duration = Duration::from_millis(250);

/// A connection to the leader, for one turn of the node.
struct Upstream<'a> {
    node: &'a Node,
    turn: u64,
    peer: Peer,
    status: Status,
}

/// Copies the log of the leader at `address`, until an error occurs or the role changes. `group` is
/// the id of the group and its epoch. Returns `Ok` only if the log has diverged.
pub fn follow_leader(
    node: &Node,
    network: &Network,
    turn: u64,
    address: &str,
    group: Option<(u64, u64)>,
) -> Result<()> {
    node.check_log()?;
    let peer = Peer::connect(network, address)?;
    let handle = peer.stream.handle();
    let mut state = node.state.lock();
    if state.turn == turn
        && let CurrentRole::Follower { stream, .. } = &mut state.role
    {
        *stream = Some(peer.stream.handle());
    }
    drop(state);
    let outcome = follow(node, network, turn, peer, group);
    // Otherwise the handle would keep the connection open.
    handle.shutdown();
    outcome
}

fn follow(
    node: &Node,
    network: &Network,
    turn: u64,
    mut peer: Peer,
    group: Option<(u64, u64)>,
) -> Result<()> {
    let status = peer.status()?;
    let mut upstream = Upstream { node, turn, peer, status };
    upstream.check_leader(group)?;
    upstream.adopt_segment_len()?;
    let common = common_end(&node.member().epochs, &upstream.status.epochs);
    let is_copy = group.is_some() && common >= Some(node.engine.log().visible().end());
    if is_copy && is_stranded(&node.engine, upstream.status.start) {
        let indexed = node.engine.indexed();
        upstream.condemn(indexed, "the leader has deleted missing records that are not indexed")?;
    }
    if let Some(at) = upstream.adopt_epochs()? {
        let text = format!(
            "the leader lacks the acknowledged records from position {at} on: give them up, or \
             stop the other nodes, empty their stores and promote this one by force"
        );
        node.set_report(turn, diverged(at, &text));
        return upstream.peer.call(Request::Diverged(at));
    }
    let log = node.engine.log();
    let may_be_restarting = log.start() > Position::ZERO && log.start() == log.appended();
    if upstream.is_overtaken(log.appended()) || may_be_restarting {
        upstream.restart()?;
    }
    upstream.check_past_gaps()?;
    upstream.copy(network.local_address().map(|address| address.port()))
}

impl Upstream<'_> {
    /// Checks that the other node is the one to follow.
    fn check_leader(&self, group: Option<(u64, u64)>) -> Result<()> {
        let Status { group_id, epochs, .. } = &self.status;
        let number = last_number(epochs);
        let known = last_number(&self.node.member().epochs);
        let is_another = match group {
            Some(assigned) => assigned != (*group_id, number),
            None => number < known,
        };
        if is_another {
            let text = format!("the node leads another epoch or group: epoch {number}");
            return Err(Error::new(ErrorKind::NotLeader, text));
        }
        Ok(())
    }

    /// Fails unless the store has the segment length of the leader. An empty one has it once it is
    /// reopened.
    fn adopt_segment_len(&self) -> Result<()> {
        let node = self.node;
        let len = node.engine.options().segment_size;
        let wanted = self.status.segment_len;
        if len == wanted {
            return Ok(());
        }
        let _changing = node.lock_in(self.turn)?;
        if can_take_segment_len(&node.engine, wanted) {
            take_segment_len(&node.engine, wanted)?;
            return node.check_log();
        }
        let text = format!(
            "the store has segments of {len} bytes: replace it with a new one that has the \
             leader's segment_size, {wanted}"
        );
        Err(Error::new(ErrorKind::Invalid, text))
    }

    /// Returns true if the log has to be deleted and started again, if it ends at `end`.
    ///
    /// **A standby gives up only records that retention has deleted at its leader.** A leader with
    /// gaps may lack the others, and nothing shows that another node has them.
    fn is_overtaken(&self, end: Position) -> bool {
        let Status { start, incomplete, .. } = &self.status;
        let has_retained_records = self.node.engine.log().start().max(incomplete.start) < end;
        let is_standby = self.node.options().group.is_none();
        end < *start && !(is_standby && has_retained_records)
    }

    /// Fails if the log ends before the end of the leader's last gap. The node then fetches
    /// nothing, so that no append of the leader counts on a follower that cannot reach it.
    fn check_past_gaps(&self) -> Result<()> {
        let end = self.node.engine.log().appended();
        let gaps_end = self.status.incomplete.end;
        if end >= gaps_end {
            return Ok(());
        }
        let text = format!(
            "the log ends at {end}, and the leader lacks records up to {gaps_end}. This store may \
             have the only copy of some, so it keeps its log: bring the leader's disk back, or \
             restore the leader from this store and then empty this one"
        );
        let error = Error::new(ErrorKind::Offline, text);
        // A report is only logged if the node had no problem before, and connecting is one.
        let is_new = self.node.state.lock().report.problem != Some(error.to_string());
        if is_new {
            log::error!("cannot follow the leader: {error}");
        }
        Err(error)
    }

    /// Makes the log a prefix of the leader's, and saves its epochs. If that would remove
    /// acknowledged records, changes nothing and returns the position at which the logs differ.
    fn adopt_epochs(&mut self) -> Result<Option<Position>> {
        let node = self.node;
        let engine = &node.engine;
        let log = engine.log();
        let acknowledged = log.visible().end();
        let member = node.member();
        let is_member = member.group_id != 0 && member.group_id == self.status.group_id;
        let is_comparable = acknowledged >= self.status.start || acknowledged == log.start();
        let by_epochs = common_end(&member.epochs, &self.status.epochs);
        if is_member
            && by_epochs >= Some(acknowledged)
            && let Some(last) = self.compare_last_record()?
        {
            // Otherwise the leader may be the one with the old segments.
            if self.status.has_followers {
                self.condemn(last, "the segments are older than the other files of the store")?;
            }
            return Ok(Some(last));
        }
        let common = match by_epochs {
            Some(end) if end >= acknowledged || acknowledged <= self.status.start => end,
            // It would be deleted, and nothing shows that it is an old copy of the leader's log.
            None if !is_comparable && !is_member => log.start(),
            // The saved epochs may be older than the log, so only the bytes can tell.
            end => {
                let source = &mut |at| Ok(self.peer.call::<Bytes>(Request::Read(at))?.0.to_vec());
                let known = end.or(node.state.lock().report.diverged_at);
                find_difference(engine, self.status.start, known, source)?.unwrap_or(acknowledged)
            }
        };
        if common < acknowledged {
            return Ok(Some(common));
        }
        let changing = node.lock_in(self.turn)?;
        // A log that is too far behind is deleted anyway. Its last records are never acknowledged.
        let is_behind = self.is_overtaken(common.min(log.appended()));
        let end = if is_behind { acknowledged } else { common };
        if end < log.appended() {
            truncate(engine, end)?;
        }
        log.flush_to(log.appended())?;
        node.journal.start_following(member.epochs.last() == self.status.epochs.last())?;
        node.save(&changing, |member| {
            member.group_id = self.status.group_id;
            member.epochs.clone_from(&self.status.epochs);
        })?;
        Ok(None)
    }

    /// Returns the position of the last record if it is not the leader's. If the epochs agree, one
    /// of the nodes has segments that are older than its root, with records that were truncated
    /// since.
    fn compare_last_record(&mut self) -> Result<Option<Position>> {
        let engine = &self.node.engine;
        let last = last_record(engine)?;
        // A corrupt record on either side is repaired, and shows nothing.
        let record = read_records(engine, last, engine.log().visible().end()).unwrap_or_default();
        if record.is_empty() {
            return Ok(None);
        }
        let (epoch, _) = epoch_at(&self.status.epochs, last);
        let differs = match self.peer.call(Request::Copy(last, epoch, record.len() as u64)) {
            Ok(Bytes(other)) => record.iter().zip(other).any(|(ours, theirs)| ours != theirs),
            Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Gone) => false,
            Err(error) if error.kind() == ErrorKind::Invalid => true,
            Err(error) => return Err(error),
        };
        Ok(if differs { Some(last) } else { None })
    }

    /// Has the log discarded because of the record at `position`, and fails.
    fn condemn(&self, position: Position, text: &str) -> Result<()> {
        let engine = &self.node.engine;
        let _changing = self.node.lock_in(self.turn)?;
        engine.check_writable()?;
        condemn_log(engine.disk().as_ref(), engine.root())?;
        engine.log().status().poison(text);
        Err(Error::new(ErrorKind::Corrupt, text).at(engine.root()).with_offset(position.get()))
    }

    /// Continues at the start of the leader's log, which is past the end of this one. After an
    /// interruption, the log is empty, and the next connection completes the work.
    fn restart(&mut self) -> Result<()> {
        let node = self.node;
        let start = self.status.start.max(node.engine.log().start());
        let mut offsets = NextOffsets::new();
        loop {
            let Bytes(bytes) = self.peer.call(Request::Offsets(start, offsets.len()))?;
            let Some(OffsetTable { position, queues, .. }) = OffsetTable::decode(bytes) else {
                let text = "the leader's queue offsets are invalid";
                return Err(Error::new(ErrorKind::Corrupt, text));
            };
            if position < start && start == node.engine.log().start() {
                // A new leader may need this follower before it can index that far. A queue that
                // ends too late is then corrected by its next record.
                return Ok(());
            }
            let known = offsets.len();
            offsets.extend(queues.into_iter().map(|(queue, bounds)| (queue, bounds.max)));
            if offsets.len() == known {
                break;
            }
        }
        let _changing = node.lock_in(self.turn)?;
        if node.engine.log().appended() < start {
            log::info!("the leader's log begins at {start}: starting again there");
            node.cleaner.restart_at(start, &offsets)?;
            (node.set_fenced)(true);
        }
        forget_skipped(node, &offsets)
    }

    /// Returns true if the journal needs a whole copy. If `is_likely`, first applies the records
    /// that have arrived, which is otherwise left to the background.
    fn lacks_journal(&self, is_likely: bool) -> Result<bool> {
        let journal = &self.node.journal;
        if !is_likely || !journal.is_usable() {
            return Ok(false);
        }
        match journal.follow() {
            // The changes are applied once their records are healed.
            Err(error) if may_be_damage(&error) && !needs(&self.node.engine).is_empty() => {}
            outcome => outcome?,
        }
        Ok(journal.is_incomplete())
    }

    /// Fetches records for as long as that works.
    fn copy(&mut self, port: Option<u16>) -> Result<()> {
        let node = self.node;
        let engine = &node.engine;
        let log = engine.log();
        let timeout = node.options().peer_timeout;
        let mut fetch = Fetch {
            epoch_id: self.status.epochs.last().expect("the status was checked").id,
            incarnation: node.incarnation,
            store_id: engine.directories().registry().store,
            port,
            position: log.flushed(),
            acknowledged: log.visible().end(),
            lacks_records: false,
            wanted: Position::ZERO,
            is_short: false,
            is_full: false,
            // Do not wait at first, so that the node reports `following` at once.
            wait_ms: 0,
        };
        let mut full_since = None;
        let mut lacks_end = node.member().lacks_end;
        let mut first_end = None;
        let mut lacks_journal = self.lacks_journal(true)?;
        let mut transfer = Transfer::None;
        loop {
            fetch.lacks_records = lacks_journal || node.state.lock().lacks_records;
            if matches!(transfer, Transfer::Receiving(..)) {
                fetch.wait_ms = 0;
            } else if fetch.lacks_records {
                fetch.wait_ms = fetch.wait_ms.min(millis(HEALING_PAUSE));
            }
            let records: Records<'_> = node.download(&mut self.peer, Request::Fetch(fetch))?;
            let changing = node.lock_in(self.turn)?;
            // Before anything is deleted, so that the log never seems to be shorter by mistake.
            node.state.lock().leader_start = Some(records.grant.start);
            let is_stopped = !store(node, fetch.position, &records)?;
            node.grants.follow(records.grant, records.end);
            fetch.position = log.flushed();
            // All that this node has ever acknowledged was in the leader's log when it connected.
            let needed_end = *first_end.get_or_insert(records.end);
            if lacks_end && needed_end <= fetch.position {
                node.save(&changing, |member| member.lacks_end = false)?;
                lacks_end = false;
            }
            set_replicated(engine, records.acknowledged.min(fetch.position));
            fetch.acknowledged = log.visible().end();
            drop(changing);
            if fetch.lacks_records && is_stranded(engine, records.grant.start) {
                return Err(Error::new(ErrorKind::Gone, "the leader has deleted missing records"));
            }
            let following =
                Replication { state: ReplicationState::Following, ..Default::default() };
            let report = if is_stopped { lacking_room(node) } else { following };
            node.set_report(self.turn, Replication { leader_end: Some(records.end), ..report });
            if is_stopped {
                node.wait_while(FULL_PAUSE, |state| state.turn == self.turn);
            }
            transfer = if lacks_journal {
                transfer.advance(node, &mut self.peer)?
            } else {
                Transfer::None
            };
            lacks_journal = self.lacks_journal(node.journal.is_incomplete())?;
            fetch.wanted = node.grants.wanted();
            fetch.is_short = engine.directories().shortage().is_short();
            // Each response wakes both nodes, so an idle leader sends as few as the timeout allows.
            fetch.wait_ms = millis(timeout.saturating_sub(RESPONSE_TIME).max(timeout / 4));
            if engine.is_full() {
                if let Some((start, _)) = full_since
                    && start != log.start()
                {
                    full_since = None;
                }
                let since = (log.start(), Deadline::after(CLEANING_TIME));
                fetch.is_full |= full_since.get_or_insert(since).1.remaining().is_zero();
                fetch.wait_ms = fetch.wait_ms.min(millis(FULL_PAUSE));
            } else {
                full_since = None;
                fetch.is_full = false;
            }
        }
    }
}

/// Returns true if indexing waits for records before `start`, where the leader's log begins.
fn is_stranded(engine: &Engine, start: Position) -> bool {
    let indexed = engine.indexed();
    indexed < start && needs(engine).iter().any(|range| range.contains(&indexed))
}

/// Appends the records at `position` durably. Returns false if there is no room for them.
fn store(node: &Node, position: Position, records: &Records<'_>) -> Result<bool> {
    let engine = &node.engine;
    if position < records.grant.start {
        return Err(Error::new(ErrorKind::Gone, "the leader has deleted the next records"));
    }
    let Records { bytes: Bytes(bytes), is_draining, .. } = *records;
    let purpose = if is_draining { Purpose::DrainingCopy } else { Purpose::Copy };
    let leader = LeaderLog { start: records.grant.start, acknowledged: records.acknowledged };
    let prepare = |at, bytes: &[u8]| forget_before(node, leader, at, bytes);
    let appended = append_whole(engine, position, bytes, purpose, &prepare);
    engine.log().flush_to(engine.log().appended())?;
    match appended {
        Err(error) if error.kind() == ErrorKind::Full => Ok(false),
        Err(error) => Err(error),
        // The leader sends nothing to a follower that is full.
        Ok(()) => Ok(!(bytes.is_empty() && position < records.end && engine.is_full())),
    }
}

/// Returns the report of a follower that has stopped copying for lack of space.
fn lacking_room(node: &Node) -> Replication {
    let refusal = node.engine.directories().full_error();
    waiting(&format!("no room for the leader's records: {}", node.cleaner.explain(refusal)))
}
