//! Derives the parked messages from the log, starting at the last snapshot.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::path::PathBuf;

use rustc_hash::FxBuildHasher;
use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::engine::backfill::readable_skipped;
use spanlog_engine::engine::bridges::bridged_ranges;
use spanlog_engine::engine::damage::{damaged_position, is_given_up};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{PARKED, discard, is_unreadable, private_dir};
use spanlog_engine::index::consume_queue::{ConsumeQueue, QueueRef, end_of_unused};
use spanlog_engine::log::{LogState, skipped_sectors};
use spanlog_engine::options::OnDamage;
use spanlog_engine::read::{ReadLimits, Stored, needed_position, read_queue};
use spanlog_engine::record::MessageView;

use crate::delay::record::{END_TOPIC, canceled_id, ends, is_parked, may_end};
use crate::delay::set::{HALF, ParkedSet, lane_of, queue_of};

/// The number of parked records that are read between two calls of [`check_no_takeover`].
pub const RECORDS_PER_CHECK: usize = 256;

/// Returns the lanes that exist, with their queues.
pub fn lanes(engine: &Engine) -> impl Iterator<Item = (u64, QueueRef<'_>)> {
    (0..=HALF).filter_map(|lane| {
        let (topic, id) = queue_of(lane);
        Some((lane, engine.queues().find(topic, id)?))
    })
}

/// Calls `visit` with the records at `offsets` of a lane, which must be sorted. Omits those that
/// were deleted, and corrupt ones if the options allow it.
pub fn read_parked(
    engine: &Engine,
    lane: u64,
    mut offsets: &[u64],
    mut visit: impl FnMut(Stored<'_>) -> Result<()>,
) -> Result<()> {
    debug_assert!(offsets.is_sorted(), "the offsets are read in order");
    while let Some(&first) = offsets.first() {
        let max_messages = offsets.iter().zip(first..).take_while(|(a, b)| *a == b).count();
        let limits = ReadLimits::new().max_messages(max_messages);
        let batch = read_queue(engine, queue_of(lane), QueueOffset::new(first), limits)?;
        let skips = engine.options().on_damage == OnDamage::Skip;
        batch.iter().filter(|stored| !skips || stored.decode().is_ok()).try_for_each(&mut visit)?;
        let next = batch.next().get().max(first + 1);
        offsets = &offsets[offsets.partition_point(|&offset| offset < next)..];
    }
    Ok(())
}

/// Like [`read_parked`], but omits the damaged records, and returns their offsets. May visit a
/// record twice.
pub fn read_undamaged(
    engine: &Engine,
    lane: u64,
    offsets: &[u64],
    mut visit: impl FnMut(Stored<'_>) -> Result<()>,
) -> Result<Vec<u64>> {
    let mut damaged = Vec::new();
    if read_parked(engine, lane, offsets, &mut visit).is_ok() {
        return Ok(damaged);
    }
    for &offset in offsets {
        if let Err(error) = read_parked(engine, lane, &[offset], &mut visit) {
            damaged_position(engine, queue_of(lane), offset, &error).ok_or(error)?;
            damaged.push(offset);
        }
    }
    Ok(damaged)
}

pub fn snapshot_path(engine: &Engine) -> PathBuf {
    private_dir(engine.root()).join(PARKED)
}

/// Returns the snapshot, unless it is missing, bad or ahead of the log.
pub fn read_snapshot(engine: &Engine) -> Result<Option<ParkedSet>> {
    let path = snapshot_path(engine);
    let bytes = match engine.disk().read(&path) {
        Err(_) if is_unreadable(engine.disk().as_ref(), &path) => None,
        other => other?,
    };
    let Some(bytes) = bytes else { return Ok(None) };
    let Some(set) = ParkedSet::decode(&bytes) else { return Ok(None) };
    if set.position > engine.indexed() {
        return Ok(None);
    }
    for lane in 0..=HALF {
        let (topic, id) = queue_of(lane);
        let end = engine.queues().find(topic, id).map_or(0, |queue| queue.next());
        if set.next(lane) > end {
            return Ok(None);
        }
    }
    Ok(Some(set))
}

/// Removes a snapshot that is ahead of a truncated log, before appends make it look valid again.
pub fn remove_stale_snapshot(engine: &Engine) -> Result<()> {
    if read_snapshot(engine)?.is_none() { remove_snapshot(engine) } else { Ok(()) }
}

/// Removes the snapshot, if there is one.
pub fn remove_snapshot(engine: &Engine) -> Result<()> {
    let path = snapshot_path(engine);
    if engine.disk().stat(&path)?.is_some() {
        discard(engine.disk().as_ref(), &path)?;
    }
    Ok(())
}

impl ParkedSet {
    /// Returns the position and lane of the first record that is parked or was not added yet.
    pub fn oldest(&self, engine: &Engine) -> Result<Option<(Position, u64)>> {
        let mut found = Vec::new();
        for (lane, queue) in lanes(engine) {
            let first = QueueOffset::new(self.first(lane));
            found.extend(needed_position(engine, &queue, first)?.zip(Some(lane)));
        }
        Ok(found.into_iter().min())
    }

    /// Applies the indexed records after [`ParkedSet::position`].
    pub fn replay(self, engine: &Engine) -> Result<Self> {
        self.replay_to(engine, engine.indexed())
    }

    /// Like [`ParkedSet::replay`], for the records before `end`.
    pub fn replay_to(mut self, engine: &Engine, end: Position) -> Result<Self> {
        self.remove_deleted(engine);
        let mut from = match self.oldest(engine)? {
            Some((oldest, _)) => oldest.max(self.position).min(end),
            None => end,
        };
        let mut unindexed = bridged_ranges(engine).into_iter().chain(readable_skipped(engine));
        if unindexed.any(|range| from < range.end && range.start < end) {
            let text = "the parked messages depend on records that have been offline since a crash";
            return Err(Error::new(ErrorKind::Offline, text).at(engine.root()));
        }
        // The parked messages by a hash of their id. Built when the first record needs it.
        let mut by_id = None;
        // Closing interrupts a replay, except for the one that its hand-over needs.
        let is_closing = engine.is_closed();
        let raw = engine.log().raw();
        let is_following = engine.log().status().is(LogState::Following);
        while from < end {
            if !is_closing {
                engine.check_open()?;
            }
            let len = engine.options().segment_size;
            let to = end.min(from + (len - from.get() % len));
            let mut outcome = Ok(());
            let skipped = engine.log().walk(from..to, &mut |view| {
                if outcome.is_ok()
                    && (is_following || raw.expects_repair())
                    && view.verify().is_err()
                {
                    self.has_passed_damage = true;
                    outcome = raw.check_repaired(view);
                }
                if outcome.is_ok() {
                    outcome = self.apply(engine, view, &mut by_id);
                }
            })?;
            // A range that will come back may contain deliveries and cancellations.
            for error in skipped {
                let is_temporary = match error.kind() {
                    ErrorKind::Corrupt => raw.expects_repair(),
                    ErrorKind::Offline => skipped_sectors(engine.log(), &error)
                        .is_none_or(|at| !is_given_up(engine, at)),
                    _ => false,
                };
                if is_temporary {
                    return Err(error);
                }
                self.has_passed_damage |=
                    matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline);
            }
            outcome?;
            from = to;
        }
        self.position = end;
        Ok(self)
    }

    /// A follower that has started again never gets the records that have ended these messages.
    fn remove_deleted(&mut self, engine: &Engine) {
        for (lane, queue) in lanes(engine) {
            let min = queue.bounds().min.get();
            let deleted: Vec<_> = self.ids(lane..=lane).take_while(|id| id.1 < min).collect();
            deleted.into_iter().for_each(|id| self.remove(id));
        }
    }

    fn apply(
        &mut self,
        engine: &Engine,
        view: &MessageView<'_>,
        by_id: &mut Option<BTreeSet<[u64; 3]>>,
    ) -> Result<()> {
        if view.topic() == END_TOPIC && view.verify().is_ok() {
            let offsets = str::from_utf8(view.stored_body()).unwrap_or_default().split(',');
            for offset in offsets.filter_map(|offset| offset.parse().ok()) {
                self.mark(offset);
            }
        } else if may_end(view) {
            let index = match by_id {
                Some(index) => index,
                None => by_id.insert(self.index(engine)?),
            };
            self.apply_end(engine, view, index)?;
        }
        if let Some(lane) = lane_of(view.topic(), view.queue())
            && view.has_index_entry()
        {
            self.apply_parked(engine, lane, view);
            if let Some(index) = by_id
                && is_parked(view)
            {
                index.insert([hashes(view)[0], lane, view.queue_offset().get()]);
            }
        }
        Ok(())
    }

    fn apply_parked(&mut self, engine: &Engine, lane: u64, view: &MessageView<'_>) {
        let Some(queue) = engine.queues().find(view.topic(), view.queue()) else { return };
        let bounds = queue.bounds();
        let offset = view.queue_offset().get();
        // This also adds corrupt records that the walk has skipped.
        self.extend_from(lane, &queue, bounds.max.get().min(offset + 1));
        if !is_parked(view) && view.verify().is_ok() {
            self.remove((lane, offset));
        }
    }

    /// Adds the records that the `queue` of a lane has below the offset `end`.
    pub fn extend_from(&mut self, lane: u64, queue: &ConsumeQueue, end: u64) {
        let first = self.next(lane).max(queue.bounds().min.get());
        // After an error, unused offsets count like lost records.
        self.extend(lane, end_of_unused(queue, first).unwrap_or(first)..end);
    }

    /// Returns hash, lane and offset of each parked message.
    fn index(&mut self, engine: &Engine) -> Result<BTreeSet<[u64; 3]>> {
        let mut index = BTreeSet::new();
        let mut are_valid = true;
        for (count, id) in (1..).zip(self.ids(0..=HALF)) {
            if count % RECORDS_PER_CHECK == 0 {
                check_no_takeover(engine)?;
            }
            are_valid &=
                visit_intact(engine, id, |view| index.extend([[hashes(view)[0], id.0, id.1]]))?;
        }
        self.has_passed_damage |= !are_valid;
        Ok(index)
    }

    /// Removes the first parked message that `view` ends.
    fn apply_end(
        &mut self,
        engine: &Engine,
        view: &MessageView<'_>,
        index: &mut BTreeSet<[u64; 3]>,
    ) -> Result<()> {
        let [first, second] = hashes(view).map(|hash| [hash, 0, 0]..=[hash, HALF, u64::MAX]);
        for entry @ [_, lane, offset] in index.range(first).chain(index.range(second)).copied() {
            let mut is_ended = false;
            if self.contains((lane, offset)) {
                visit_intact(engine, (lane, offset), |parked| {
                    is_ended = parked.position() < view.position() && ends(view, parked);
                })?;
            }
            if is_ended {
                self.end((lane, offset));
                index.remove(&entry);
                break;
            }
        }
        Ok(())
    }
}

/// Fails with `NotLeader` if the node was elected, and its log is still fenced. Lifting the fence
/// needs the lock of the parked messages, and discards what a replay has found.
pub fn check_no_takeover(engine: &Engine) -> Result<()> {
    let log = engine.log();
    if log.acks().timeout().is_some() {
        log.status().check_not(LogState::Following)
    } else {
        Ok(())
    }
}

/// Visits a parked record unless it stays damaged: it cannot be delivered then. Returns false if
/// it is damaged.
fn visit_intact(
    engine: &Engine,
    (lane, offset): (u64, u64),
    mut visit: impl FnMut(&MessageView<'_>),
) -> Result<bool> {
    let mut is_valid = true;
    let outcome = read_parked(engine, lane, &[offset], |stored| {
        is_valid = stored.decode_verified().is_ok();
        stored.decode().map(|view| visit(&view))
    });
    match outcome {
        Err(error)
            if error.kind() == ErrorKind::Corrupt && !engine.log().raw().expects_repair() =>
        {
            Ok(false)
        }
        Err(error) => match damaged_position(engine, queue_of(lane), offset, &error) {
            Some(position) if is_given_up(engine, position) => Ok(false),
            Some(position) if error.kind() == ErrorKind::Io => {
                let text = format!("a parked message is in a bad sector: {error}");
                Err(Error::new(ErrorKind::Offline, text).with_offset(position.get()))
            }
            _ => Err(error),
        },
        Ok(()) => Ok(is_valid),
    }
}

/// Returns the hash of a record's id, and the hash that it would have without an id: a broker parks
/// some messages without one, and delivering them adds it.
fn hashes(view: &MessageView<'_>) -> [u64; 2] {
    let without_id = FxBuildHasher.hash_one((view.born_ms(), view.body_checksum()));
    match canceled_id(view).or_else(|| view.unique_id()) {
        Some(id) => [FxBuildHasher.hash_one(id), without_id],
        None => [without_id, without_id],
    }
}
