//! Puts the records of a backup back into the lost ranges of the log.
//!
//! Every backup has the records in the order of the log. Each one returns to the position in its
//! index entry. If a rebuild of the queues has forgotten that, it directly follows the record
//! before it. It then is never later than it was, so that all of them fit. The queues may also
//! count messages for a lost range that were before it, so such a record waits until the next
//! known position shows whether there is room for it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::ChangeGuard;
use crate::engine::Engine;
use crate::engine::backfill::finish_backfill;
use crate::engine::background::Checkpointer;
use crate::engine::bridges::require_no_bridge;
use crate::engine::losses::{LossList, OffsetSet, describe, lost_gaps, without};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::SegmentList;
use crate::index::checkpoint::{MissingRange, QueueName};
use crate::index::consume_queue::IndexEntry;
use crate::index::key_index::hash_record;
use crate::index::missing::{Loss, Restoration};
use crate::log::{MIN_FILLER_BYTES, Scan, end_incomplete_segment};
use crate::maintenance::loss::abandon::fill_lost_offsets;
use crate::maintenance::loss::backup::{Backup, Unindexed};
use crate::maintenance::loss::draft::Draft;
use crate::maintenance::loss::install::Restored;
use crate::maintenance::loss::report::{position_after, report_losses};
use crate::record::{MessageView, PADDING_BYTES};

/// Restores the lost messages that the backup at `path` has.
///
/// # Errors
/// `Invalid` if there is no backup, `Foreign` if it belongs to another store, `Full` if no
/// directory has room, or an error of a disk. The segments restored so far remain.
pub fn restore_backup(engine: &Engine, path: &Path) -> Result<Restoration> {
    finish_backfill(engine)?;
    let Some(_restoring) = engine.losses.restoring.try_lock() else {
        return Err(Error::new(ErrorKind::Locked, "another restore is running").at(&engine.root));
    };
    if let Some(why) = engine.log.status.missing_end() {
        let error = Error::new(ErrorKind::Offline, why);
        return Err(error.with_advice("remove the directory before restoring its segments"));
    }
    end_incomplete_segment(&engine.log)?;
    require_no_bridge(engine, &lost_gaps(engine))?;
    engine.flush_and_index_to(engine.log.appended())?;
    let before = report_losses(engine)?;
    let mut restore = Restore::new(engine)?;
    let backup = Backup::open(engine, path, &restore.ranges)?;
    if restore.slots.is_empty() {
        // An earlier attempt may have ended after its last segment.
        if !engine.directories.registry().lost.is_empty() {
            engine.directories.exclusively(|guard| forget_restored(engine, guard))?;
        }
        return Ok(Restoration { missing: before, ..Restoration::default() });
    }
    engine.directories.exclusively(|_| {
        fill_lost_offsets(engine);
        Checkpointer::new(engine).write(false)
    })?;
    let outcome = restore.run(&backup, &before);
    let finished = engine.directories.exclusively(|guard| restore.finish(guard));
    outcome.and(finished)?;
    let missing = report_losses(engine)?;
    Ok(Restoration { missing, ..restore.result })
}

/// Removes the segments that exist from the lost ranges. They would otherwise count as lost again
/// while their disk is missing.
fn forget_restored(engine: &Engine, guard: &ChangeGuard<'_>) -> Result<()> {
    let snapshot = engine.log.snapshot();
    let segments = snapshot.segments().iter();
    let present: Vec<_> = segments.map(|segment| segment.base()..segment.end()).collect();
    let present = without(&present, &snapshot.gaps());
    guard.save_registry(|registry| {
        let lost = without(&registry.lost_positions(), &present).into_iter();
        registry.lost = lost.map(|range| range.start.get()..range.end.get()).collect();
    })
}

/// A restore in progress.
#[derive(Debug)]
struct Restore<'a> {
    engine: &'a Engine,
    /// The segments that are lost or lack messages, in order. No two ranges touch.
    slots: Vec<Range<Position>>,
    /// The messages in each of the slots.
    ranges: Vec<MissingRange>,
    /// The offsets of all of them.
    wanted: OffsetSet,
    /// No record is put before this position.
    end: Position,
    /// Where the backup has the records without a known position that follow the last one
    /// written. Only the next record with one shows how much room they have.
    waiting: Vec<Range<Position>>,
    /// The length of those of them that belong to a queue.
    waiting_bytes: u64,
    current: Option<Restored>,
    hashes: Vec<u32>,
    lacks_keys: bool,
    result: Restoration,
}

impl<'a> Restore<'a> {
    fn new(engine: &'a Engine) -> Result<Self> {
        let mut list = LossList::lock(engine);
        let snapshot = engine.log.snapshot();
        let gaps = lost_gaps(engine);
        let lost = list.ranges(&gaps)?;
        drop(list);
        let registry = engine.directories.registry();
        let mut complete = snapshot.clone();
        let partial: Vec<_> = lost.iter().filter(|range| range.is_partial()).collect();
        complete.remove_if(|segment| {
            let lacks_messages = partial.iter().any(|range| {
                range.positions.start < segment.end() && segment.base() < range.positions.end
            });
            let is_online = registry.find(segment.directory()).is_some_and(|one| one.is_online());
            let is_finished = segment.end() <= engine.log.flushed();
            let is_whole = snapshot.prefix_at(segment.base()).is_none();
            lacks_messages && is_online && is_finished && is_whole && segment.is_writable()
        });
        let all = engine.log.start()..engine.log.appended();
        let offline = without(&snapshot.gaps_in(all.clone()), &gaps);
        let slots = without(&complete.gaps_in(all), &offline);
        let mut ranges = describe(engine, &slots)?;
        for range in lost.iter() {
            let at = slots.partition_point(|slot| slot.end <= range.positions.start);
            if let Some(slot) = ranges.get_mut(at) {
                slot.runs.extend(range.runs.clone());
            }
        }
        let mut wanted = OffsetSet::default();
        for range in &mut ranges {
            OffsetSet::default().claim(range);
            wanted.claim(&mut range.clone());
        }
        Ok(Self {
            engine,
            slots,
            ranges,
            wanted,
            end: Position::ZERO,
            waiting: Vec::new(),
            waiting_bytes: 0,
            current: None,
            hashes: Vec::new(),
            lacks_keys: false,
            result: Restoration::default(),
        })
    }

    /// Restores all slots. `losses` are those before the restore.
    fn run(&mut self, backup: &Backup, losses: &[Loss]) -> Result<()> {
        let mut scanned = Position::ZERO;
        let mut is_proven = backup.is_proven;
        let mut unindexed = Unindexed::default();
        for range in self.ranges.clone() {
            let keeps_positions = backup.has_same_positions(self.engine, &range)?;
            let found = backup.positions_of(&range)?;
            let same = &range.positions;
            let part = match found {
                Some(found) if keeps_positions => {
                    found.start.min(same.start)..found.end.max(same.end)
                }
                Some(found) => found,
                None if keeps_positions => same.clone(),
                None => continue,
            };
            self.end = self.end.max(range.positions.start);
            let engine = self.engine;
            scan(engine, &backup.segments, part.start.max(scanned)..part.end, &mut |view| {
                // Without a message in common, only the time can tell.
                let is_first = !std::mem::replace(&mut is_proven, true);
                if is_first && !is_timely(engine, view, &range, losses) {
                    return Err(backup.foreign());
                }
                if unindexed.is_repeated(view) {
                    return Ok(());
                }
                self.add(view, keeps_positions, backup)
            })?;
            self.put_waiting(None, backup)?;
            scanned = scanned.max(part.end);
        }
        self.install()?;
        // Gaps without messages need nothing from the backup.
        if !is_proven && losses.iter().any(|loss| loss.messages > 0) {
            let text = "the backup has no message in common with the store";
            return Err(Error::new(ErrorKind::Foreign, text).at(&backup.path));
        }
        self.close_empty_gaps()
    }

    /// Saves what is still lost.
    fn finish(&self, guard: &ChangeGuard<'_>) -> Result<()> {
        let engine = self.engine;
        if self.lacks_keys {
            Checkpointer::new(engine).rebuild_keys()?;
            engine.keys.set_stale(false);
            engine.notifiers.index.notify_always();
        }
        let mut list = LossList::lock(engine);
        list.save()?;
        forget_restored(engine, guard)?;
        Checkpointer::new(engine).write(false)
    }

    /// Adds a record of the backup if it is lost.
    fn add(&mut self, view: &MessageView<'_>, keeps_position: bool, backup: &Backup) -> Result<()> {
        let offset = view.queue_offset().get();
        let queue = if view.has_index_entry() {
            self.engine.queues.find(view.topic(), view.queue())
        } else {
            None
        };
        let mut entry = None;
        if let Some(queue) = &queue
            && let Some((_, found)) = queue.next_entry(offset, offset + 1)?
        {
            if found.size != view.size() {
                return Err(backup.foreign());
            }
            entry = Some(found);
        }
        // Messages that wait will move `self.end`, probably into a slot.
        let follows_guess = self.waiting_bytes > 0;
        let was_here =
            keeps_position && view.position() >= self.end && self.is_in_slot(view.position());
        let stays = was_here && !follows_guess;
        let is_wanted = match queue {
            Some(queue) if was_here => offset < queue.bounds().max.get(),
            Some(queue) => self.wanted.contains(queue.topic(), queue.id(), offset),
            None => {
                !view.has_index_entry() && (stays || follows_guess || self.is_in_slot(self.end))
            }
        };
        if entry.is_none() && !is_wanted {
            return Ok(());
        }
        let position = match entry {
            Some(entry) => entry.position,
            None if stays => view.position(),
            None => return self.add_waiting(view, backup),
        };
        self.put_waiting(Some(position), backup)?;
        if let Some(entry) = entry
            && !self.is_in_slot(position)
        {
            self.end = self.end.max(entry.end());
            return Ok(());
        }
        if position >= self.end { self.put(view, position, entry) } else { Ok(()) }
    }

    /// Lets a record wait. At most a segment of messages does, so that a restore which is
    /// interrupted keeps its progress.
    fn add_waiting(&mut self, view: &MessageView<'_>, backup: &Backup) -> Result<()> {
        let end = view.position() + u64::from(view.size());
        match self.waiting.last_mut() {
            Some(last) if last.end == view.position() => last.end = end,
            _ => self.waiting.push(view.position()..end),
        }
        if view.has_index_entry() {
            self.waiting_bytes += u64::from(view.size());
        }
        if self.waiting_bytes > self.engine.options.segment_size {
            self.put_waiting(None, backup)?;
        }
        Ok(())
    }

    /// Writes those of the waiting records that leave room for a record at `next`. The others
    /// were elsewhere in the log, or are repetitions: a backup may have a record without an index
    /// entry again, far from where the log had it.
    fn put_waiting(&mut self, next: Option<Position>, backup: &Backup) -> Result<()> {
        let engine = self.engine;
        let len = engine.options.segment_size;
        let mut later_bytes: u64 = self.waiting.iter().map(|bytes| bytes.end - bytes.start).sum();
        self.waiting_bytes = 0;
        for records in std::mem::take(&mut self.waiting) {
            scan(engine, &backup.segments, records, &mut |view| {
                later_bytes = later_bytes.saturating_sub(view.size().into());
                let Some(position) = self.next_position(view.size()) else { return Ok(()) };
                let end = position + u64::from(view.size());
                let segment_end = position + (len - position.get() % len);
                // A hole before the next record needs a filler, unless a padding ends the segment.
                if let Some(next) = next
                    && next != end
                    && next != end + later_bytes
                    && next < segment_end.min(end + MIN_FILLER_BYTES)
                {
                    return Ok(());
                }
                self.put(view, position, None)
            })?;
        }
        Ok(())
    }

    /// Returns the first position from `from` on that is in a slot.
    fn first_in_slot(&self, from: Position) -> Option<Position> {
        let slot = self.slots.get(self.slots.partition_point(|slot| slot.end <= from))?;
        Some(from.max(slot.start))
    }

    fn is_in_slot(&self, position: Position) -> bool {
        self.first_in_slot(position) == Some(position)
    }

    /// Returns the first free position for a record.
    fn next_position(&self, size: u32) -> Option<Position> {
        let len = self.engine.options.segment_size;
        let position = self.first_in_slot(self.end)?;
        let left = len - position.get() % len;
        if u64::from(size) + PADDING_BYTES <= left {
            Some(position)
        } else {
            self.first_in_slot(position + left)
        }
    }

    /// Writes a record, whose queue has the entry `old`.
    fn put(
        &mut self,
        view: &MessageView<'_>,
        position: Position,
        old: Option<IndexEntry>,
    ) -> Result<()> {
        if !self.current.as_ref().is_some_and(|current| current.draft.segment.covers(position)) {
            self.install()?;
            self.begin(position)?;
        }
        let current = self.current.as_mut().expect("a draft was begun above");
        if !current.draft.has_room(position, view.size()) {
            return Ok(());
        }
        let entry =
            IndexEntry { position, ..IndexEntry::of(view, &self.engine.options.delay_levels) };
        let unchanged = if old.is_some() { position } else { entry.end() };
        current.add_changed(current.draft.end..unchanged);
        current.draft.add(view, position)?;
        self.end = entry.end();
        if view.has_index_entry() {
            let was_lost = old.is_none() || self.engine.log.snapshot().file_at(position).is_none();
            current.messages += u64::from(was_lost);
        }
        if view.has_index_entry() && old.is_none() {
            let name = Arc::new((view.topic().to_owned(), view.queue()));
            current.queues.entry(name).or_default().push((view.queue_offset().get(), entry));
        }
        self.hashes.clear();
        hash_record(view, &mut self.hashes);
        if let Some(&hash) = self.hashes.first() {
            current.keys.get_or_insert([(position, hash); 2])[1] = (position, hash);
        }
        Ok(())
    }

    /// Begins the segment that contains `position`.
    fn begin(&mut self, position: Position) -> Result<()> {
        let len = self.engine.options.segment_size;
        let base = Position::new(position.get() / len * len);
        let at = self.slots.partition_point(|slot| slot.end <= position);
        let names = self.ranges[at].runs.iter().map(|(name, _)| (Arc::clone(name), Vec::new()));
        let queues: BTreeMap<QueueName, _> = names.collect();
        let prefix_end = self.engine.log.snapshot().prefix_at(base).map(|prefix| prefix.range.end);
        let draft =
            Draft::new(&self.engine.directories, base, prefix_end).map_err(|error| match error
                .kind()
            {
                ErrorKind::Full => error.with_advice("add a directory, and restore again"),
                _ => error,
            })?;
        let directories = &self.engine.directories;
        let capacity = directories.all().iter().find_map(|directory| directory.capacity);
        if capacity.is_some_and(|used| !used.has_room(&directories.policy())) {
            let text = "another segment would force a deletion: raise the capacity of the store, \
                        and restore again";
            return Err(Error::new(ErrorKind::Full, text).at(&self.engine.root));
        }
        self.current =
            Some(Restored { draft, queues, changed: Vec::new(), keys: None, messages: 0 });
        Ok(())
    }

    /// Adds the current segment to the log.
    fn install(&mut self) -> Result<()> {
        let Some(restored) = self.current.take() else { return Ok(()) };
        let messages = restored.messages;
        let positions = restored.draft.positions();
        if restored.install(self.engine, &mut self.lacks_keys)? {
            log::info!("restored {messages} messages in the segment at {}", positions.start);
            self.result.segments += 1;
            self.result.bytes += positions.end - positions.start;
            self.result.messages += messages;
        }
        Ok(())
    }

    /// Once no message is lost, creates the segments that had none: followers and RocketMQ need a
    /// log without gaps.
    fn close_empty_gaps(&mut self) -> Result<()> {
        let engine = self.engine;
        let losses = report_losses(engine)?;
        if losses.iter().any(|loss| loss.messages > 0) {
            return Ok(());
        }
        let len = engine.options.segment_size;
        for gap in lost_gaps(engine) {
            let loss = losses.iter().find(|loss| loss.positions.contains(&gap.start));
            let time_ms = loss.and_then(|loss| loss.from_ms.or(loss.to_ms));
            for base in (gap.start.get()..gap.end.get()).step_by(len as usize).map(Position::new) {
                self.begin(base)?;
                let current = self.current.as_mut().expect("begun above");
                // Retention dates a segment by its records.
                let time_ms = time_ms.unwrap_or_else(|| engine.clock.now_ms());
                if current.draft.has_room(base, MIN_FILLER_BYTES as u32) {
                    current.draft.fill_to(base + MIN_FILLER_BYTES, time_ms)?;
                }
                current.add_changed(base..current.draft.end);
                self.install()?;
            }
        }
        Ok(())
    }
}

/// Returns true if a record was stored at a time when the log was in `range`.
fn is_timely(
    engine: &Engine,
    view: &MessageView<'_>,
    range: &MissingRange,
    losses: &[Loss],
) -> bool {
    // If the clock was set back, the times around the range are no limits.
    let times = engine.queues.times().saved();
    if times.high_before(range.positions.clone(), i64::MAX).is_some() {
        return true;
    }
    let loss = losses.iter().find(|loss| range.positions.start < loss.positions.end);
    let Some(loss) = loss else { return true };
    let mut to_ms = loss.to_ms.unwrap_or(i64::MAX);
    // It may also have been set back between the range and the record that has this time.
    if let Some(later) = position_after(engine, loss)
        && let Some(run) = times.run_at(later)
    {
        to_ms = to_ms.max(run.high_ms);
    }
    (loss.from_ms.unwrap_or(i64::MIN)..=to_ms).contains(&view.store_ms())
}

/// Visits the valid records that begin in `range`, and skips everything else.
fn scan(
    engine: &Engine,
    segments: &SegmentList,
    range: Range<Position>,
    visit: &mut dyn FnMut(&MessageView<'_>) -> Result<()>,
) -> Result<()> {
    let mut scan = Scan::new(segments.clone(), range.start);
    while scan.position() < range.end {
        engine.check_open()?;
        let bytes = engine.disk.limits().step_bytes.min(range.end - scan.position());
        let stop = scan.step(bytes, &mut |view| {
            if view.position() < range.end { visit(&view) } else { Ok(()) }
        })?;
        if stop.is_some() {
            let Some(next) = scan.next_record()? else { break };
            scan.continue_at(next);
        }
    }
    Ok(())
}
