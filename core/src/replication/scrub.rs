//! Finds what has to be repaired: the records and index entries that readers report, and those that
//! a *scrub* meets, which slowly reads the whole log.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::Deadline;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::log::{Suspect, Suspects};
use spanlog_engine::maintenance::repair::repair_entries;
use spanlog_engine::read::{ReadLimits, read_queue};

use crate::replication::incoming::{end_after, left_in_segment};
use crate::replication::network::Network;
use crate::replication::node::Node;
use crate::replication::protocol::FETCH_BYTES;
use crate::replication::repair::{check_boundary, read_records, read_repaired};

/// Pause after each [`FETCH_BYTES`] of a scrub, which limits it to 16 MiB per second.
const SCRUB_PAUSE: Duration = Duration::from_millis(62);

/// Time between the starts of two scrubs, unless there is a reason for an earlier one.
const SCRUB_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3600);

/// Pause before a repair is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The state of the thread that scrubs and repairs.
struct Scrubber<'a> {
    node: &'a Node,
    network: &'a Network,
    /// The next position of the running scrub, and its end.
    remaining: Range<Position>,
    next_scrub: Deadline,
    /// The turn in which the node was last seen to lead.
    led_turn: Option<u64>,
    /// The corrupt records that could not be repaired, and were logged.
    unrepaired: BTreeSet<Position>,
    /// The index entries whose messages could not be read after the last repair.
    unreadable: BTreeSet<Suspect>,
}

/// Scrubs the log and repairs the `suspects`, until the store is closed.
pub fn scrub(node: &Node, network: &Network, suspects: &Suspects) {
    let mut scrubber = Scrubber {
        node,
        network,
        remaining: Position::ZERO..Position::ZERO,
        next_scrub: Deadline::after(Duration::ZERO),
        led_turn: None,
        unrepaired: BTreeSet::new(),
        unreadable: BTreeSet::new(),
    };
    while !node.engine.is_closed() {
        // Before it has a role, a node does not know whom to ask.
        let can_ask = node.state.lock().knows_its_peers();
        let reported = suspects.take();
        let mut corrupt = scrubber.confirm_records(&reported);
        scrubber.schedule(!corrupt.is_empty());
        corrupt.extend(scrubber.scan());
        scrubber.repair_records(corrupt);
        suspects.set_unrepaired(can_ask && !scrubber.unrepaired.is_empty());
        scrubber.repair_entries(reported);
        if !scrubber.unreadable.is_empty() {
            // The failed read has notified this thread already.
            node.wait_while(RETRY_PAUSE, |_| true);
        }
        suspects.notifier.wait(scrubber.pause());
    }
}

impl Scrubber<'_> {
    /// Returns the positions of the `reported` records that are corrupt, and not known to be.
    fn confirm_records(&self, reported: &BTreeSet<Suspect>) -> BTreeSet<Position> {
        let mut corrupt = BTreeSet::new();
        for suspect in reported {
            if let Suspect::Record(position) = *suspect
                && !self.unrepaired.contains(&position)
                && self.check_records(position).is_err()
                && check_boundary(&self.node.engine, position).is_ok()
            {
                corrupt.insert(position);
            }
        }
        corrupt
    }

    /// Starts a scrub if one is due. One corrupt record makes others likely, and a new leader gets
    /// the readers.
    fn schedule(&mut self, has_found_corrupt: bool) {
        let turn = self.node.state.lock().leading_turn();
        if has_found_corrupt || turn.is_some() && turn != self.led_turn {
            self.next_scrub = Deadline::after(Duration::ZERO);
        }
        self.led_turn = turn;
        if self.remaining.is_empty() && self.next_scrub.remaining().is_zero() {
            self.remaining = Position::ZERO..self.node.engine.log().visible().end();
            self.next_scrub = Deadline::after(SCRUB_INTERVAL);
        }
    }

    /// Continues the running scrub, and returns the positions of corrupt records.
    fn scan(&mut self) -> Vec<Position> {
        let mut position = self.remaining.start.max(self.node.engine.log().start());
        let end = self.remaining.end.min(position + FETCH_BYTES);
        let mut corrupt = Vec::new();
        while position < end {
            position = self.check_records(position).unwrap_or_else(|next| {
                corrupt.push(position);
                next
            });
        }
        self.remaining.start = position;
        corrupt
    }

    /// Verifies some records, and returns the position after them. If the first one is damaged, the
    /// error is the position at which to continue.
    fn check_records(&self, position: Position) -> Result<Position, Position> {
        let engine = &self.node.engine;
        let segment_end = position + left_in_segment(engine, position);
        match read_records(engine, position, engine.log().visible().end()) {
            Ok(bytes) if bytes.is_empty() => Ok(segment_end),
            Ok(bytes) => Ok(end_after(engine, position, &bytes)),
            Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Io) => {
                Err(engine.log().resume_after_damage(position).unwrap_or(segment_end))
            }
            // The segment is offline or missing, or was deleted.
            Err(error) => {
                self.node.give_up(&error);
                Ok(segment_end)
            }
        }
    }

    /// Repairs the `corrupt` records, and tries those again that have failed before.
    fn repair_records(&mut self, mut corrupt: BTreeSet<Position>) {
        corrupt.extend(&self.unrepaired);
        for position in corrupt {
            match self.repair_range(position) {
                Ok(()) => drop(self.unrepaired.remove(&position)),
                Err(error) if self.unrepaired.insert(position) => {
                    log::warn!("{error}");
                    self.node.engine.log().damage().suspect(position..position + 1);
                }
                Err(_) => {}
            }
        }
    }

    /// Repairs the records from `position` on, up to the first one that needs no repair.
    fn repair_range(&self, mut position: Position) -> Result<()> {
        let engine = &self.node.engine;
        while !engine.is_closed() && self.check_records(position).is_err() {
            let bytes = read_repaired(self.node, self.network, position)?;
            position = end_after(engine, position, &bytes);
        }
        Ok(())
    }

    /// Repairs the `reported` index entries. If a message then cannot be read twice in a row
    /// although no record is known to be corrupt, a file is lost.
    fn repair_entries(&mut self, reported: BTreeSet<Suspect>) {
        let engine = &self.node.engine;
        let known = std::mem::take(&mut self.unreadable);
        for suspect in reported {
            let Suspect::Entry(topic, id, offset) = &suspect else { continue };
            if let Err(error) = repair_entries(engine, topic, *id, *offset) {
                log::debug!("cannot repair an index entry of {topic}/{id}: {error}");
            }
            if !self.unrepaired.is_empty() || !self.node.can_give_up() {
                continue;
            }
            // A read that fails reports the entry again, and a record that it has found corrupt.
            let limits = ReadLimits::new().max_messages(1);
            let Err(error) = read_queue(engine, (topic, *id), *offset, limits) else { continue };
            if known.contains(&suspect) {
                self.node.give_up(&error);
            }
            self.unreadable.insert(suspect);
        }
    }

    /// Returns the time until there is work, unless a reader reports some.
    fn pause(&self) -> Duration {
        if !self.remaining.is_empty() {
            SCRUB_PAUSE
        } else if !self.unrepaired.is_empty() {
            RETRY_PAUSE
        } else {
            self.next_scrub.remaining()
        }
    }
}
