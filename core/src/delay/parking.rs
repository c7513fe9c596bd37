//! [`Parking`]: what the rest of a store sees of its parked messages.

use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::notifier::Notifier;
use spanlog_engine::base::offsets::{NextOffsets, Position, QueueOffset};
use spanlog_engine::base::sync::{Mutex, MutexGuard};
use spanlog_engine::directory::retention::{Holder, Reason};
use spanlog_engine::engine::background::Step;
use spanlog_engine::engine::losses::provisional_offsets;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::end_of_messages_before;
use spanlog_engine::index::missing::Loss;
use spanlog_engine::maintenance::cleaner::{Hold, Movable, Oldest};
use spanlog_engine::record::Message;

use crate::delay::append::write_delayed;
use crate::delay::deliver::deliver_step;
use crate::delay::hand_over::has_broker;
use crate::delay::offline::first_provisional;
use crate::delay::replay::{lanes, read_snapshot, remove_snapshot};
use crate::delay::saving::needs_snapshots;
use crate::delay::set::{ParkedSet, lane_of};
use crate::delay::state::ParkingState;
use crate::delay::vacate::Parked;

/// The [`Holder::part`] for offline messages that have no index entries, and so cannot be moved.
const OFFLINE_PART: u8 = 1;

/// The delayed and prepared messages of an open store. Thread-safe.
#[derive(Debug)]
pub struct Parking {
    engine: Arc<Engine>,
    /// The option `deliver`.
    may_deliver: bool,
    state: Arc<Mutex<ParkingState>>,
    /// Wakes the step that delivers.
    notifier: Arc<Notifier>,
}

impl Parking {
    /// Creates the state without reading anything.
    pub fn new(engine: &Arc<Engine>, may_deliver: bool) -> Self {
        Self {
            engine: Arc::clone(engine),
            may_deliver,
            state: Arc::new(Mutex::new(ParkingState::new(engine, may_deliver))),
            notifier: Arc::default(),
        }
    }

    /// Locks the parked messages. Appends do not take this lock.
    pub fn lock(&self) -> MutexGuard<'_, ParkingState> {
        self.state.lock()
    }

    /// Calls `write` with the records for `messages`, which are parked if one has a delay.
    pub fn write<T>(
        &self,
        messages: &[Message<'_>],
        write: impl FnOnce(&[Message<'_>]) -> Result<T>,
    ) -> Result<T> {
        if !messages.iter().any(Message::has_delay) {
            return write(messages);
        }
        let written = write_delayed(&self.engine, messages, write)?;
        self.notifier.notify();
        Ok(written)
    }

    /// Fences the log, or lifts its fence, between two deliveries. The parked messages are then
    /// read again, because another log may have ended some.
    pub fn set_fenced(&self, is_fenced: bool) {
        let mut state = self.lock();
        self.engine.log().raw().set_fenced(is_fenced);
        if self.engine.is_closed()
            && needs_snapshots(&self.engine)
            && let Err(error) = state.save_without_replay()
        {
            log::debug!("cannot save the parked messages before closing: {error}");
        }
        *state = ParkingState::new(&self.engine, self.may_deliver);
        self.notifier.notify_always();
    }

    /// Finds the parked messages again, and delivers them if the log accepts appends now.
    pub fn restart(&self) {
        *self.lock() = ParkingState::new(&self.engine, self.may_deliver);
        self.notifier.notify_always();
    }

    /// Finds the parked messages in the whole log again, after `losses` were restored completely.
    /// Those that were due while they were lost have left the set without a record.
    pub fn find_restored(&self, losses: &[Loss]) -> Result<()> {
        let mut queues = losses.iter().flat_map(|loss| &loss.queues);
        if !queues.any(|lost| lane_of(&lost.topic, lost.queue).is_some()) {
            return Ok(());
        }
        let mut state = self.lock();
        // Checked under the lock, which closing the store takes.
        self.engine.check_open()?;
        remove_snapshot(&self.engine)?;
        *state = ParkingState::new(&self.engine, self.may_deliver);
        self.notifier.notify_always();
        Ok(())
    }

    /// Has the next use find the parked messages in the whole log. Requires: the store does not
    /// deliver.
    pub fn forget(&self) -> Result<()> {
        let mut state = self.lock();
        state.stop_delivering();
        remove_snapshot(&self.engine)
    }

    /// Removes the snapshot before records are healed, so that no crash leaves one that has missed
    /// them. Its ends stay in memory, for [`Parking::save_copy`] if nothing changes.
    pub fn withdraw_snapshot(&self) -> Result<()> {
        self.catch_up();
        let mut state = self.lock();
        state.has_unsaved_ends = true;
        remove_snapshot(&self.engine)
    }

    /// Returns the offsets below which retention has deleted the records of the parking topics.
    pub fn starts(&self) -> Result<NextOffsets> {
        let mut starts = NextOffsets::new();
        for (_, queue) in lanes(&self.engine) {
            let mut start = queue.bounds().min;
            if let Some((_, offsets)) = provisional_offsets(&self.engine, &queue)?.first() {
                start = start.min(QueueOffset::new(offsets.start));
            }
            starts.insert((queue.topic().to_owned(), queue.id()), start);
        }
        Ok(starts)
    }

    /// Ends the messages that are parked below `starts` or before `position` without a record, by
    /// deleting them. Provisional queues only know the latter.
    /// Requires: the log is durable, and the store does not deliver.
    pub fn end_before(&self, starts: &NextOffsets, position: Position) -> Result<()> {
        let mut state = self.lock();
        let local = self.starts()?;
        let mut later = Vec::new();
        for (queue, start) in starts.iter() {
            let Some(min) = local.get(queue) else { continue };
            let Some(lane) = self.engine.queues().find(&queue.0, queue.1) else { continue };
            let end = end_of_messages_before(&lane, position)?.unwrap_or(0).max(start.get());
            if min.get() < end {
                later.push((queue.clone(), end));
            }
        }
        if later.is_empty() {
            return Ok(());
        }
        state.stop_delivering();
        let mut ends = self.engine.queues().deletions();
        ends.extend(later);
        self.engine.set_deletions(ends)
    }

    /// Has the next checkpoint save the ends that a crash has left only in the log. A broker keeps
    /// no snapshot, so that would mean reading its whole log.
    pub fn note_crash(&self) {
        if needs_snapshots(&self.engine) && has_broker(&self.engine).is_ok_and(|found| !found) {
            self.lock().has_unsaved_ends = true;
        }
    }

    /// Saves the ends that the next checkpoint will pass. After a failure,
    /// [`Parking::save_after_pause`] tries again.
    pub fn save_before_checkpoint(&self) {
        if !needs_snapshots(&self.engine) {
            return;
        }
        // The holder of the lock may be waiting for followers. A node needs no such order, because
        // its replay first asks the other nodes for a corrupt record.
        let is_node = self.engine.log().acks().are_required();
        let state = if is_node { self.state.try_lock() } else { Some(self.lock()) };
        if let Some(mut state) = state
            && let Err(error) = state.save_before_checkpoint()
        {
            log::debug!("cannot save the parked messages before a checkpoint: {error}");
        }
    }

    /// Saves the ends that no checkpoint has followed, unless the parked messages are in use.
    pub fn save_after_pause(&self) {
        if needs_snapshots(&self.engine)
            && let Some(mut state) = self.state.try_lock()
            && let Err(error) = state.save_after_pause()
        {
            log::debug!("cannot save the parked messages yet: {error}");
        }
    }

    /// Returns the snapshot, or an empty one if it cannot be used.
    pub fn saved(&self) -> ParkedSet {
        if lanes(&self.engine).next().is_none() {
            return ParkedSet::default();
        }
        read_snapshot(&self.engine).ok().flatten().unwrap_or_default()
    }

    /// Saves the ends in a complete copy of `source`, including those that only its `saved`
    /// snapshot has. Requires: the store does not deliver, and its log reaches that snapshot.
    pub fn save_copy(&self, source: &Engine, saved: &ParkedSet) {
        if needs_snapshots(&self.engine)
            && let Err(error) = self.lock().save_copy(source, saved)
        {
            log::warn!("only the log of the copy has the ends of its parked messages: {error}");
        }
    }

    /// Returns the background step that delivers messages.
    pub fn step(&self) -> Step {
        deliver_step(Arc::clone(&self.engine), Arc::clone(&self.state))
    }

    /// Returns the notifier that wakes [`Parking::step`].
    pub fn notifier(&self) -> &Arc<Notifier> {
        &self.notifier
    }
}

impl Hold for Parking {
    fn holders(&self) -> Vec<Holder> {
        let mut holders = Vec::from_iter(self.lock().holder());
        if let Some(from) = first_provisional(&self.engine).unwrap_or(Some(Position::ZERO)) {
            holders.push(Holder { part: OFFLINE_PART, ..Holder::new(Reason::KeptForParked, from) });
        }
        holders
    }

    fn catch_up(&self) {
        if let Err(error) = self.lock().refresh() {
            log::debug!("cannot determine the parked messages yet: {error}");
        }
    }

    fn oldest_movable(&self) -> Oldest {
        self.lock().oldest_movable().unwrap_or(Oldest::Unknown)
    }

    fn movable_bytes(&self, end: Position) -> Result<u64> {
        let mut sum = 0;
        self.lock().visit_costs(end, &mut |position, bytes| {
            if position < end {
                sum += bytes;
            }
        })?;
        Ok(sum)
    }

    fn remove_movable(&self, holders: &mut Vec<Holder>) {
        if self.lock().delivers {
            holders.retain(|holder| {
                holder.reason != Reason::KeptForParked || holder.part == OFFLINE_PART
            });
        }
    }

    fn movable(&self) -> Result<Option<Box<dyn Movable + '_>>> {
        let Some(parked) = Parked::new(&self.state)? else { return Ok(None) };
        Ok(Some(Box::new(parked)))
    }
}
