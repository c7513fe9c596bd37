//! [`ParkingState`]: keeps the set of parked messages and the log in agreement.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::retention::{Holder, Reason};
use spanlog_engine::engine::losses::are_queues_provisional;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::rebuilding_bad_files;
use spanlog_engine::log::{LogState, is_replicated};
use spanlog_engine::options::OnDamage;
use spanlog_engine::record::{Message, MessageView, property};

use crate::delay::offline::{Outage, are_indexed, unindexed};
use crate::delay::record::{END_TOPIC, MOVES, destination, is_parked};
use crate::delay::replay::{lanes, read_parked, read_snapshot, snapshot_path};
use crate::delay::set::{ParkedSet, UNMARKED};
use crate::delay::times::KnownTimes;

/// Growth of the log after which an unchanged set is saved again, to shorten the next replay.
pub(super) const SAVE_BYTES: u64 = 64 << 20;

/// The topic and queue for which a message is parked.
pub(super) type Destination = (String, u32);

/// A block of a [`ParkedSet`], and the bits of some of its messages.
type Part = ((u64, u64), u64);

/// The destinations of the delayed messages, as of the last count.
#[derive(Debug, Default)]
pub(super) struct Destinations {
    /// The messages of each block whose records were read.
    pub read: BTreeMap<(u64, u64), u64>,
    /// The messages for each destination.
    pub blocks: BTreeMap<Destination, Vec<Part>>,
}

/// Which of the parked messages are in the set.
#[derive(Debug)]
enum Coverage {
    /// The snapshot was not read yet.
    None,
    /// Those that do not depend on the outage, which has caused this error.
    Partial {
        outage: Outage,
        unindexed: Vec<(u64, u64)>,
        error: Error,
    },
    Complete,
}

/// What the lock of [`Parking`](crate::delay::Parking) protects.
#[derive(Debug)]
pub struct ParkingState {
    pub(super) engine: Arc<Engine>,
    pub(super) set: ParkedSet,
    pub(super) destinations: Destinations,
    pub(super) known_times: KnownTimes,
    coverage: Coverage,
    /// Whether the store delivers messages. All records that end a parked message are then
    /// appended here. Otherwise they may come from another process, a copy or an import, and
    /// `set` is only changed by replaying the log.
    pub(super) delivers: bool,
    /// No record after this position has ended a parked message.
    pub(super) changed_to: Position,
    /// The records before this position that `set` relies on are durable.
    durable_to: Position,
    /// For each segment, by its base: the end of the last record that ended one of its parked
    /// messages. The segment is kept until that is acknowledged: a failover would park them again.
    ended: BTreeMap<Position, Position>,
    /// The position of the snapshot that was last read or written.
    pub(super) saved_to: Position,
    /// Whether the snapshot may lack the end of a message.
    pub(super) has_unsaved_ends: bool,
    /// The steady time of the last attempt to save those, in milliseconds.
    pub(super) attempted_ms: Option<i64>,
    /// The end of the last record that moved a message. `set` lacks it until that is acknowledged.
    pub(super) last_copy_end: Position,
    /// Length of the last snapshot that was written.
    pub(super) saved_bytes: u64,
}

impl ParkingState {
    /// Creates the state without reading anything.
    pub fn new(engine: &Arc<Engine>, may_deliver: bool) -> Self {
        let options = engine.options();
        let log = engine.log();
        let may_append =
            !log.status().is(LogState::EndMissing) && !log.status().is(LogState::Following);
        Self {
            engine: Arc::clone(engine),
            set: ParkedSet::default(),
            destinations: Destinations::default(),
            known_times: KnownTimes::default(),
            coverage: Coverage::None,
            delivers: may_deliver && !options.read_only && may_append,
            changed_to: Position::ZERO,
            durable_to: Position::ZERO,
            ended: BTreeMap::new(),
            saved_to: Position::ZERO,
            has_unsaved_ends: false,
            attempted_ms: None,
            last_copy_end: Position::ZERO,
            saved_bytes: 0,
        }
    }

    /// Returns the delay levels.
    pub(super) fn levels(&self) -> &[Duration] {
        &self.engine.options().delay_levels
    }

    /// Has the effect of `deliver=false` until the store is closed.
    pub fn stop_delivering(&mut self) {
        *self = Self { changed_to: self.changed_to, ..Self::new(&self.engine, false) };
    }

    /// Adds the messages that were parked since the last call. The set then has all of them.
    pub(super) fn refresh(&mut self) -> Result<()> {
        self.refresh_available()?;
        self.check_complete()
    }

    /// Fails with `Offline` if the set lacks messages because of a missing disk or a backfill.
    pub(super) fn check_complete(&self) -> Result<()> {
        match &self.coverage {
            Coverage::Partial { error, .. } => Err(error.duplicate()),
            Coverage::None | Coverage::Complete => Ok(()),
        }
    }

    /// Returns true if a replay has found all messages.
    pub(super) fn is_complete(&self) -> bool {
        matches!(self.coverage, Coverage::Complete)
    }

    /// Like [`ParkingState::refresh`], but may leave out messages that depend on offline records.
    pub(super) fn refresh_available(&mut self) -> Result<()> {
        if let Coverage::Partial { outage, unindexed, .. } = &self.coverage
            && (*outage != Outage::of(&self.engine) || are_indexed(unindexed, &self.engine))
        {
            // The replay has to see what this state has appended.
            self.wait_acknowledged(self.changed_to)?;
            *self = Self::new(&self.engine, self.delivers);
        }
        let log = self.engine.log();
        let flushed = log.flushed();
        // Deliveries or moves may have died with their disk. Only a replay can tell.
        if log.left_behind().check_durable(self.durable_to..self.changed_to).is_err() {
            *self = Self::new(&self.engine, self.delivers);
        }
        self.durable_to = flushed;
        if matches!(self.coverage, Coverage::None) || !self.delivers {
            return self.replay();
        }
        for (lane, queue) in lanes(&self.engine) {
            if self.set.next(lane) < queue.next() {
                let log = self.engine.log();
                // Reports must not wait for followers. The step that delivers looks again.
                self.engine.flush_and_index_to(log.acknowledged_end())?;
                self.set.extend_from(lane, &queue, queue.bounds().max.get());
            }
        }
        Ok(())
    }

    /// Returns true if messages were parked that are not acknowledged yet.
    pub(super) fn awaits_acks(&self) -> bool {
        self.engine.log().acks().are_required()
            && lanes(&self.engine).any(|(lane, queue)| self.set.next(lane) < queue.next())
    }

    fn replay(&mut self) -> Result<()> {
        let engine = &self.engine;
        if lanes(engine).next().is_none() {
            return Ok(());
        }
        if !engine.options().read_only {
            // Only the ends that this store has appended are worth waiting for followers.
            engine.flush_and_index_to(engine.log().acknowledged_end().max(self.changed_to))?;
        }
        let may_be_healed = self.may_miss_healed_ends() && engine.log().raw().expects_repair();
        let known = if matches!(self.coverage, Coverage::None) || may_be_healed {
            let snapshot = read_snapshot(engine)?.unwrap_or_default();
            self.saved_to = snapshot.position;
            snapshot
        } else {
            self.set.clone()
        };
        (self.set, self.coverage) = match known.replay(engine) {
            Ok(set) => (set, Coverage::Complete),
            Err(error) if error.kind() == ErrorKind::Offline && self.delivers => {
                replay_available(engine, error)?
            }
            Err(error) => return Err(error),
        };
        self.changed_to = self.set.position;
        let keeps_ends = self.delivers || is_replicated(engine.log());
        self.has_unsaved_ends |= keeps_ends && self.set.is_dirty;
        if self.check_complete().is_ok() {
            self.save_replayed();
        }
        Ok(())
    }

    /// Writes the snapshot after a long replay. Otherwise a store that does not deliver, such as a
    /// follower, would read more of the log after every restart.
    fn save_replayed(&mut self) {
        let engine = &self.engine;
        let position = self.set.position;
        let is_long =
            position.since(self.saved_to) >= SAVE_BYTES.min(engine.options().segment_size);
        if !is_long
            || engine.options().read_only
            || engine.log().status().is(LogState::EndMissing)
            || are_queues_provisional(engine)
        {
            return;
        }
        let flushed = engine.log().flush_range(self.durable_to..position);
        if let Err(error) = flushed.and_then(|()| self.write_snapshot()) {
            log::debug!("cannot save the parked messages: {error}");
        }
    }

    /// Writes the snapshot. Requires: the store is writable.
    pub(super) fn save(&mut self) -> Result<()> {
        // The set may lack offline messages then, which the last snapshot still has.
        if are_queues_provisional(&self.engine) {
            return Ok(());
        }
        self.wait_acknowledged(self.changed_to)?;
        let position = self.engine.log().acknowledged_end();
        self.refresh()?;
        self.engine.log().flush_range(self.durable_to..self.engine.log().appended())?;
        // Any other store has just replayed the log.
        if self.delivers {
            self.set.position = position;
        }
        if self.may_miss_healed_ends() { Ok(()) } else { self.write_snapshot() }
    }

    /// Returns true if a follower has passed damage that may yet be healed. It then saves only
    /// to keep its replays short, so that it usually reads those records again before it delivers.
    pub(super) fn may_miss_healed_ends(&self) -> bool {
        self.set.has_passed_damage && self.engine.log().status().is(LogState::Following)
    }

    /// Requires: the records that the set relies on are durable and acknowledged.
    fn write_snapshot(&mut self) -> Result<()> {
        // An opening discards a snapshot that is ahead of the saved watermark.
        self.engine.log().acks().sync()?;
        let snapshot = self.set.encode();
        let disk = self.engine.disk().as_ref();
        let path = snapshot_path(&self.engine);
        rebuilding_bad_files(disk, self.engine.root(), || disk.replace(&path, &snapshot))?;
        self.saved_bytes = snapshot.len() as u64;
        self.saved_to = self.set.position;
        self.has_unsaved_ends = false;
        self.set.is_dirty = false;
        self.set.has_passed_damage = false;
        Ok(())
    }

    /// Returns what keeps the parked messages from being deleted. If they are unknown, it keeps
    /// the whole log.
    pub fn holder(&mut self) -> Option<Holder> {
        let from = self.first_needed().unwrap_or_else(|error| {
            log::warn!("cannot determine the parked messages: {error}");
            Some(Position::ZERO)
        })?;
        Some(Holder::new(Reason::KeptForParked, from))
    }

    /// Fails unless the records below `end` can no longer be truncated.
    pub(super) fn wait_acknowledged(&self, end: Position) -> Result<()> {
        let log = self.engine.log();
        let Some(acknowledged) = log.acks().acknowledged() else { return Ok(()) };
        if end <= acknowledged {
            return Ok(());
        }
        self.engine.flush_and_index_to(end)?;
        log.status().check_not(LogState::Following)
    }

    fn first_needed(&mut self) -> Result<Option<Position>> {
        self.refresh()?;
        // A record that parked a message is needed until the one that ended it is durable.
        if !self.engine.options().read_only {
            self.engine.log().flush_range(self.durable_to..self.changed_to)?;
        }
        if let Err(error) = self.wait_acknowledged(self.changed_to) {
            log::debug!("keeping parked messages that have ended: {error}");
        }
        match self.engine.log().acks().acknowledged() {
            Some(acknowledged) => self.ended.retain(|_, end| *end > acknowledged),
            None => self.ended.clear(),
        }
        let oldest = self.set.oldest(&self.engine)?.map(|(position, _)| position);
        Ok(oldest.into_iter().chain(self.ended.keys().next().copied()).min())
    }

    /// Ends a parked message with the record that `append` creates from it. Returns the length of
    /// the parked record, or 0 if it no longer exists.
    pub(super) fn end(
        &mut self,
        id: (u64, u64),
        append: fn(&Engine, &MessageView<'_>) -> Result<()>,
    ) -> Result<u64> {
        debug_assert!(id.0 < UNMARKED, "the message has not ended yet");
        let mut len = 0;
        read_parked(&self.engine, id.0, &[id.1], |stored| {
            let view = match stored.decode_verified() {
                Err(error) if self.engine.options().on_damage == OnDamage::Skip => {
                    log::warn!("skipping a delayed or prepared message: {error}");
                    return Ok(());
                }
                other => other?,
            };
            len = view.size().into();
            if is_parked(&view) {
                append(&self.engine, &view)?;
                self.has_unsaved_ends = true;
                let base = view.position().get()
                    - view.position().get() % self.engine.options().segment_size;
                self.ended.insert(Position::new(base), self.engine.log().appended());
            }
            Ok(())
        })?;
        self.changed_to = self.engine.log().appended();
        if self.delivers || len == 0 {
            self.set.end(id);
        }
        Ok(len)
    }

    /// Appends the end marker of a transaction, in the form that all releases of RocketMQ read.
    pub(super) fn mark(&mut self, offset: u64, properties: &[(&str, &str)]) -> Result<()> {
        let body = offset.to_string();
        let marker = Message::new(END_TOPIC, 0, body.as_bytes()).tags("d").properties(properties);
        // Markers are short, and moving the oldest messages needs them too.
        self.engine.write_ending(&marker, Position::ZERO)?;
        self.changed_to = self.engine.log().appended();
        self.has_unsaved_ends = true;
        self.set.mark(offset);
        Ok(())
    }

    /// Appends the end markers that are missing. Only a broker needs them.
    pub(super) fn mark_ended(&mut self) -> Result<()> {
        let unmarked: Vec<_> = self.set.ids(UNMARKED..=UNMARKED).collect();
        unmarked.into_iter().try_for_each(|(_, offset)| self.mark(offset, &[]))
    }
}

/// Finds the messages that do not depend on the offline records which have caused `error`.
fn replay_available(engine: &Engine, error: Error) -> Result<(ParkedSet, Coverage)> {
    let outage = Outage::of(engine);
    if outage.is_empty() {
        return Err(error);
    }
    let snapshot = read_snapshot(engine)?.unwrap_or_default();
    let unindexed = unindexed(&snapshot, engine);
    let (set, needed) = outage.replay(snapshot, engine)?;
    if needed.is_empty() {
        return Ok((set, Coverage::Complete));
    }
    log::warn!("some delayed or prepared messages have to wait: {error}");
    Ok((set, Coverage::Partial { outage, unindexed, error }))
}

/// Appends `message` with the keys of a parked record and those of its properties that it keeps.
pub fn append_copy(
    engine: &Engine,
    parked: &MessageView<'_>,
    message: Message<'_>,
    keeps: fn(&str) -> bool,
) -> Result<()> {
    let written = [property::KEYS, property::TAGS, property::RECORD_CHECKSUM];
    let kept =
        parked.stored_properties().filter(|(name, _)| keeps(name) && !written.contains(name));
    let properties: Vec<_> = kept.chain(message.properties.iter().copied()).collect();
    let keys: Vec<_> = parked.keys().collect();
    let copy = message.keys(&keys).properties(&properties);
    // Not flushed, so that an error means that it is not in the log.
    engine.write_ending(&copy, parked.position()).map(drop)
}

/// Appends a delayed message to its own topic.
pub fn append_delivered(engine: &Engine, parked: &MessageView<'_>) -> Result<()> {
    append_copy(engine, parked, unparked(parked), |_| true)
}

/// Returns a parked message as it is appended to its own topic.
pub fn unparked<'a>(parked: &MessageView<'a>) -> Message<'a> {
    let (topic, queue) = destination(parked).unwrap_or_default();
    parked.to_message(topic, queue)
}

/// Parks a message again, at the end of the log.
pub fn append_moved(engine: &Engine, parked: &MessageView<'_>) -> Result<()> {
    let moves: i32 = parked.property(MOVES).and_then(|moves| moves.parse().ok()).unwrap_or(0);
    let moves = moves.wrapping_add(1).to_string();
    let message = parked.to_message(parked.topic(), 0);
    append_copy(engine, parked, message.properties(&[(MOVES, &moves)]), |name| name != MOVES)
}
