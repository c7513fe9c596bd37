//! Moves parked messages out of old segments, so that retention can delete these.

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::engine::damage::is_given_up;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::index::consume_queue::IndexEntry;
use spanlog_engine::maintenance::cleaner::{Movable, Occupancy, Oldest};
use spanlog_engine::record::MessageView;

use crate::delay::record::{TIMER_TOPIC, parked_ms};
use crate::delay::replay::{lanes, read_parked};
use crate::delay::set::{HALF, TIMER, UNKNOWN_MS, queue_of};
use crate::delay::state::{ParkingState, append_delivered, append_moved};

/// More bytes than the end marker has that follows the move of a prepared message.
const MARKER_BYTES: u64 = 256;

/// The parked messages, while cleaning considers moving them.
pub struct Parked<'a> {
    state: &'a Mutex<ParkingState>,
    changed_to: Position,
    has_due: bool,
}

impl<'a> Parked<'a> {
    /// Returns `None` if no message can be moved.
    pub fn new(state: &'a Mutex<ParkingState>) -> Result<Option<Self>> {
        let mut locked = state.lock();
        if !locked.delivers || lanes(&locked.engine).next().is_none() {
            return Ok(None);
        }
        locked.refresh()?;
        let now_ms = locked.engine.clock().now_ms();
        // The time of a copy is unknown until the delivery has read its block.
        let first = locked.set.by_time().find(|&(due_ms, _)| due_ms != UNKNOWN_MS);
        let has_due = first.is_some_and(|(due_ms, _)| due_ms <= now_ms);
        Ok(Some(Self { state, changed_to: locked.changed_to, has_due }))
    }
}

impl Movable for Parked<'_> {
    fn version(&self) -> u64 {
        self.changed_to.get()
    }

    fn fingerprint(&self) -> Option<u64> {
        // A move delivers those that are due.
        if self.has_due { None } else { Some(self.state.lock().set.count()) }
    }

    fn add_to(&mut self, occupancy: &mut Occupancy, limit: Position) -> Result<()> {
        self.state.lock().visit_costs(limit, &mut |position, bytes| occupancy.add(position, bytes))
    }

    fn move_before(&mut self, end: Position, max_bytes: u64) -> Result<bool> {
        let mut moved = 0;
        while moved < max_bytes {
            // Deliveries continue between two messages.
            match self.state.lock().move_oldest(end) {
                Ok(Some(len)) => moved += len.max(1),
                Ok(None) => break,
                // Deleting the segments that are empty by now makes room for more.
                Err(error) if error.kind() == ErrorKind::Full && moved > 0 => break,
                Err(error) => return Err(error),
            }
        }
        self.state.lock().finish_moving()?;
        Ok(moved > 0)
    }
}

impl ParkingState {
    /// See [`Hold::oldest_movable`](spanlog_engine::maintenance::cleaner::Hold::oldest_movable).
    pub fn oldest_movable(&mut self) -> Result<Oldest> {
        if lanes(&self.engine).next().is_none() {
            return Ok(Oldest::None);
        }
        if !self.delivers {
            return Ok(Oldest::Unknown);
        }
        self.refresh()?;
        let oldest = self.set.oldest(&self.engine)?;
        Ok(oldest.map_or(Oldest::None, |(position, _)| Oldest::At(position)))
    }

    /// Calls `each` with the position of each message up to `limit`, and the bytes that moving it
    /// appends.
    pub fn visit_costs(&self, limit: Position, each: &mut dyn FnMut(Position, u64)) -> Result<()> {
        for (lane, queue) in lanes(&self.engine) {
            let end = queue.first_at(limit + 1)?;
            for (_, first) in self.set.blocks(lane..=lane).take_while(|block| block.1 < end) {
                let from = QueueOffset::new(first);
                let to = QueueOffset::new(first + 64);
                queue.visit(from, to, &mut |offset: QueueOffset, entry: Option<IndexEntry>| {
                    let Some(entry) = entry else { return };
                    if !self.set.contains((lane, offset.get())) {
                        return;
                    }
                    let cost = match lane {
                        // Messages with a delay level are never moved, only delivered.
                        _ if lane < TIMER => 0,
                        HALF => u64::from(entry.size) + MARKER_BYTES,
                        _ => entry.size.into(),
                    };
                    each(entry.position, cost);
                })?;
            }
        }
        Ok(())
    }

    fn finish_moving(&mut self) -> Result<()> {
        let outcome = if self.delivers { self.mark_ended() } else { Ok(()) };
        outcome.and(self.engine.publish_appended())
    }

    /// Ends the oldest parked message if it is before `end`, and returns its length.
    fn move_oldest(&mut self, end: Position) -> Result<Option<u64>> {
        if !self.delivers || self.engine.is_closed() {
            return Ok(None);
        }
        self.refresh()?;
        let Some((position, lane)) = self.set.oldest(&self.engine)? else { return Ok(None) };
        if position >= end {
            return Ok(None);
        }
        let Some(id) = self.set.ids(lane..=lane).next() else { return Ok(None) };
        match self.move_message(id) {
            // Until then, a backup may heal it.
            Err(error)
                if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Io)
                    && self.engine.directories().is_full()
                    && self.is_given_up(id) =>
            {
                log::error!("the full store gives up a damaged parked message: {error}");
                self.set.remove(id);
                Ok(Some(0))
            }
            outcome => outcome,
        }
    }

    fn is_given_up(&self, (lane, offset): (u64, u64)) -> bool {
        let (topic, id) = queue_of(lane);
        let Some(queue) = self.engine.queues().find(topic, id) else { return false };
        let position = queue.position_from(QueueOffset::new(offset));
        matches!(position, Ok(Some(position)) if is_given_up(&self.engine, position))
    }

    fn move_message(&mut self, id: (u64, u64)) -> Result<Option<u64>> {
        let (lane, offset) = id;
        if lane >= TIMER {
            let len = self.end(id, append_delivered_or_moved)?;
            self.last_copy_end = self.changed_to;
            return Ok(Some(len));
        }
        // Moving a message with a delay level would postpone it.
        let mut is_due = true;
        read_parked(&self.engine, lane, &[offset], |stored| {
            let due_ms = parked_ms(&stored.decode()?, self.levels());
            let now_ms = self.engine.clock().now_ms();
            is_due = match due_ms {
                Some(due_ms) => due_ms <= now_ms,
                None => true,
            };
            Ok(())
        })?;
        if !is_due {
            return Ok(None);
        }
        self.end(id, append_delivered).map(Some)
    }
}

/// A full store may have no other room for the delivery.
fn append_delivered_or_moved(engine: &Engine, parked: &MessageView<'_>) -> Result<()> {
    let is_due = parked_ms(parked, &[]) <= Some(engine.clock().now_ms());
    if parked.topic() == TIMER_TOPIC && is_due && engine.directories().is_full() {
        append_delivered(engine, parked)
    } else {
        append_moved(engine, parked)
    }
}
