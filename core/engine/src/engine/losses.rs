//! Keeps the list of lost ranges and their messages in agreement with the log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::base::ranges::{intersection, joined, numbers, without};
use crate::base::sync::MutexGuard;
use crate::directory::{ChangeGuard, check_present, misleading_file};
use crate::disk::Disk;
use crate::engine::Engine;
use crate::engine::background::{Checkpointer, write_metadata};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::is_mirror;
use crate::files::{LOSSES, is_unreadable, private_dir, rebuilding_bad_files};
use crate::index::checkpoint::{MissingRange, QueueName, decode_losses, encode_losses};
use crate::index::consume_queue::{ConsumeQueue, IndexEntry, backfill, backfill_end, restore};
use crate::index::missing::KnownLosses;
use crate::log::{LogState, end_incomplete_segment, is_replicated, renew_placeholder};

/// A set of offsets of several queues: the end of each run, by queue and start.
#[derive(Debug, Default)]
pub(crate) struct OffsetSet(BTreeMap<QueueName, BTreeMap<u64, u64>>);

impl OffsetSet {
    fn of(ranges: &[MissingRange]) -> Self {
        let mut set = Self::default();
        for range in ranges {
            set.claim(&mut range.clone());
        }
        set
    }

    /// Adds the offsets of `range`, and removes those from it that the set had before.
    pub(crate) fn claim(&mut self, range: &mut MissingRange) {
        for (name, offsets) in std::mem::take(&mut range.runs) {
            let claimed = self.0.entry(Arc::clone(&name)).or_default();
            let mut at = offsets.start;
            if let Some((_, &end)) = claimed.range(..=offsets.start).next_back() {
                at = at.max(end);
            }
            let within = claimed.range(offsets.start + 1..offsets.end.max(offsets.start + 1));
            let within: Vec<_> = within.map(|(&start, &end)| start..end).collect();
            for other in within.into_iter().chain(std::iter::once(offsets.end..offsets.end)) {
                if at < other.start {
                    claimed.insert(at, other.start);
                    range.runs.push((Arc::clone(&name), at..other.start));
                }
                at = at.max(other.end);
            }
        }
    }
}

/// The list of lost ranges, locked. No report is computed while it exists.
#[derive(Debug)]
pub(crate) struct LossList<'a> {
    engine: &'a Engine,
    pub(crate) known: MutexGuard<'a, KnownLosses>,
}

impl<'a> LossList<'a> {
    pub(crate) fn lock(engine: &'a Engine) -> Self {
        Self { engine, known: engine.losses.known.lock() }
    }

    /// Returns the lost ranges in order, given the ranges without a segment that were abandoned.
    ///
    /// The saved list may be missing, or older than the log: a crash may have interrupted a change,
    /// or files may have been copied back. The consume queues then describe the difference.
    pub(crate) fn ranges(&mut self, gaps: &[Range<Position>]) -> Result<Arc<Vec<MissingRange>>> {
        let engine = self.engine;
        let known = match &self.known.ranges {
            Some(known) => Arc::clone(known),
            None => Arc::new(read_described(engine)?),
        };
        let start = engine.log.start();
        let mut ranges = Vec::new();
        let mut others = Vec::new();
        for range in known.iter().filter(|range| start < range.positions.end) {
            let at = gaps.partition_point(|gap| gap.end < range.positions.end);
            let is_in_gap = at < gaps.len() && gaps[at].start <= range.positions.start;
            if is_in_gap && !range.is_partial() {
                ranges.push(range.clone());
            } else {
                others.push(range.clone());
            }
        }
        ranges.sort_by_key(|range| range.positions.start);
        let described: Vec<_> = ranges.iter().map(|range| range.positions.clone()).collect();
        let whole = ranges.len();
        for range in &others {
            ranges.extend(remainder(engine, range.clone())?);
        }
        let new = without(gaps, &described);
        let lost = without(&new, &engine.directories.registry().expired_positions());
        ranges.extend(describe(engine, &without(&new, &lost))?);
        for mut range in describe(engine, &lost)? {
            limit_to_former(&mut range, &others);
            ranges.push(range);
        }
        if whole < ranges.len() {
            let mut claimed = OffsetSet::default();
            ranges.retain_mut(|range| range.keep_after(|range| claimed.claim(range)));
            ranges.sort_by_key(|range| range.positions.start);
        }
        let partial = ranges.iter().filter(|range| range.is_partial());
        let end = partial.map(|range| range.positions.end.get()).max();
        engine.losses.partial_end.store(end.unwrap_or(0), Ordering::Release);
        Ok(Arc::clone(self.known.ranges.insert(Arc::new(ranges))))
    }

    /// Lists only the offsets that have an index entry for the gaps within `indexed`, which were
    /// just abandoned. Requires: the queues have all records that the log had there.
    pub(crate) fn narrow(&mut self, indexed: &[Range<Position>]) -> Result<()> {
        let engine = self.engine;
        let mut ranges = self.ranges(&lost_gaps(engine))?.to_vec();
        for range in ranges.iter_mut().filter(|range| !range.is_partial()) {
            if without(std::slice::from_ref(&range.positions), indexed).is_empty() {
                range.runs = runs_with_entries(engine, range)?;
            }
        }
        self.known.ranges = Some(Arc::new(ranges));
        Ok(())
    }

    /// Durably removes what lies after the end of the log. Requires: nothing was appended since a
    /// truncation. Afterwards, such a range cannot be told from a loss among the new records.
    ///
    /// A file that cannot be read now may be readable later. So if the log `may_be_truncated`, such
    /// a file is replaced by the list in memory or discarded, or else this fails.
    pub(crate) fn trim(&mut self, may_be_truncated: bool) -> Result<()> {
        let engine = self.engine;
        if let Some(trimmed) = self.known.ranges.as_ref().and_then(|known| trimmed(engine, known)) {
            self.known.ranges = Some(Arc::new(trimmed));
            engine.losses.count_change();
        }
        let disk = engine.disk.as_ref();
        let path = losses_path(engine);
        let ranges = match (disk.read(&path), &self.known.ranges) {
            (Ok(bytes), _) => trimmed_file(engine, bytes),
            (Err(_), _) if !may_be_truncated => None,
            (Err(_), Some(known)) if !known.is_empty() => Some(known.to_vec()),
            (Err(_), _) => {
                trimmed_file(engine, rebuilding_bad_files(disk, &engine.root, || disk.read(&path))?)
            }
        };
        let Some(ranges) = ranges else { return Ok(()) };
        // Not `save`: during an opening, the queues cannot describe the other ranges yet.
        let bytes = encode_losses(&ranges);
        write_metadata(engine, || disk.replace(&path, &bytes))
    }

    /// Saves the lost messages durably, and reserves their offsets: a rebuild of the queues finds
    /// neither.
    pub(crate) fn save(&mut self) -> Result<()> {
        let engine = self.engine;
        let ranges = self.ranges(&lost_gaps(engine))?;
        extend_queues(engine, &ranges)?;
        let bytes = encode_losses(&ranges);
        write_metadata(engine, || engine.disk.replace(&losses_path(engine), &bytes))?;
        let mut ends = NextOffsets::new();
        for (name, offsets) in ranges.iter().flat_map(|range| &range.runs) {
            let end = ends.entry((**name).clone()).or_default();
            *end = QueueOffset::new(offsets.end).max(*end);
        }
        Checkpointer::new(engine).reserve_offsets(&ends)
    }
}

/// If `gap` is what a restore has left of one of the `former` gaps, removes the offsets from it
/// that this did not have.
fn limit_to_former(gap: &mut MissingRange, former: &[MissingRange]) {
    let contains_gap = |range: &&MissingRange| {
        range.positions.start <= gap.positions.start && gap.positions.end <= range.positions.end
    };
    let mut former = former.iter().filter(|range| !range.is_partial());
    let Some(former) = former.find(contains_gap) else { return };
    let mut added = gap.clone();
    OffsetSet::of(std::slice::from_ref(former)).claim(&mut added);
    OffsetSet::of(&[added]).claim(gap);
}

/// Returns the parts of the runs of `range` for which the queues have no fillers.
fn runs_with_entries(
    engine: &Engine,
    range: &MissingRange,
) -> Result<Vec<(QueueName, Range<u64>)>> {
    let mut runs: Vec<(QueueName, Range<u64>)> = Vec::new();
    for (name, offsets) in &range.runs {
        let Some(queue) = engine.queues.find(&name.0, name.1) else { continue };
        let from = QueueOffset::new(offsets.start.max(queue.first_in_files()?));
        let first = runs.len();
        queue.visit(from, QueueOffset::new(offsets.end), &mut |offset, entry| {
            if entry.is_some_and(IndexEntry::is_filler) {
                return;
            }
            match runs[first..].last_mut() {
                Some((_, last)) if last.end == offset.get() => last.end += 1,
                _ => runs.push((Arc::clone(name), offset.get()..offset.get() + 1)),
            }
        })?;
    }
    Ok(runs)
}

/// Lists the messages as lost whose place fillers have taken in the ordered ranges `filled`.
/// `known` is empty, or has what another store knows about each range. The queues cannot tell those
/// messages from the ones of an expired gap beside them.
pub(crate) fn record_fillers(
    engine: &Engine,
    filled: &[Range<Position>],
    known: Vec<MissingRange>,
) -> Result<()> {
    let mut list = LossList::lock(engine);
    let mut ranges = list.ranges(&lost_gaps(engine))?.to_vec();
    take_from_expired(engine, &mut ranges, &known);
    let mut described = describe(engine, filled)?;
    for (range, known) in described.iter_mut().zip(known) {
        // A queue does not show what is missing before its first entry.
        let names: BTreeSet<_> = range.runs.iter().map(|(name, _)| Arc::clone(name)).collect();
        range.runs.extend(known.runs.into_iter().filter(|(name, _)| !names.contains(name)));
    }
    // The fillers of the others replace no message.
    described.retain(|range| !range.runs.is_empty());
    add_filled(&mut ranges, described);
    list.known.ranges = Some(Arc::new(ranges));
    engine.losses.count_change();
    list.save()
}

/// Returns the listed losses, and the other messages that the queues have in the ordered `gaps`.
pub(crate) fn missing_in(engine: &Engine, gaps: &[Range<Position>]) -> Result<Vec<MissingRange>> {
    let mut ranges = known_losses(engine).to_vec();
    // The queues would count the messages of a listed range for a gap beside it.
    let mut listed = OffsetSet::of(&ranges);
    let deleted = Position::ZERO..engine.log.start();
    let unlisted = without(&without(gaps, &[deleted]), &lost_gaps(engine));
    for mut range in describe(engine, &unlisted)? {
        listed.claim(&mut range);
        ranges.push(range);
    }
    Ok(ranges)
}

/// Adds the messages to the lost ranges within `gaps` that only another store has `known` there: a
/// queue does not show what is missing before its first entry. Saves nothing.
pub(crate) fn adopt_losses(
    engine: &Engine,
    gaps: &[Range<Position>],
    mut known: Vec<MissingRange>,
) -> Result<()> {
    known.retain(|range| first_shared(gaps, &range.positions).is_some());
    let mut list = LossList::lock(engine);
    let mut ranges = list.ranges(&lost_gaps(engine))?.to_vec();
    take_from_expired(engine, &mut ranges, &known);
    let mut claimed = OffsetSet::of(&ranges);
    for mut other in known {
        let start = first_shared(gaps, &other.positions).expect("the others were removed");
        let found = ranges.iter_mut().find(|range| range.positions.contains(&start));
        let Some(range) = found else { continue };
        claimed.claim(&mut other);
        for (name, offsets) in other.runs {
            if !has_entry(engine, &name, &offsets)? {
                range.runs.push((name, offsets));
            }
        }
        range.runs.sort_by_key(|(name, offsets)| (Arc::clone(name), offsets.start));
    }
    list.known.ranges = Some(Arc::new(ranges));
    Ok(())
}

/// Removes the messages of the `known` ranges from those `ranges` that have only expired.
fn take_from_expired(engine: &Engine, ranges: &mut Vec<MissingRange>, known: &[MissingRange]) {
    let mut claimed = OffsetSet::of(known);
    let expired = engine.directories.registry().expired_positions();
    ranges.retain_mut(|range| {
        let is_expired = without(std::slice::from_ref(&range.positions), &expired).is_empty();
        !is_expired || range.keep_after(|range| claimed.claim(range))
    });
}

/// Returns true if a queue has a message at one of the `offsets`.
fn has_entry(engine: &Engine, name: &QueueName, offsets: &Range<u64>) -> Result<bool> {
    let Some(queue) = engine.queues.find(&name.0, name.1) else { return Ok(false) };
    let bounds = queue.entry_bounds();
    let from = offsets.start.max(bounds.min.get());
    Ok(queue.next_entry(from, offsets.end.min(bounds.max.get()))?.is_some())
}

/// Returns the first position of `range` that is in one of the ordered `gaps`.
fn first_shared(gaps: &[Range<Position>], range: &Range<Position>) -> Option<Position> {
    let gap = gaps.get(gaps.partition_point(|gap| gap.end <= range.start))?;
    (gap.start < range.end).then(|| gap.start.max(range.start))
}

/// Durably adds a range that fillers are about to overwrite to the file of a closed store. Any
/// later opening lists its messages as lost.
pub fn announce_fillers(disk: &dyn Disk, root: &Path, positions: Range<Position>) -> Result<()> {
    let dir = private_dir(root);
    disk.make_dir(&dir)?;
    let path = dir.join(LOSSES);
    let mut ranges = read_file(disk, &path)?;
    ranges.push(MissingRange { positions, bytes: 0, runs: Vec::new() });
    disk.replace(&path, &encode_losses(&ranges))
}

/// Returns the ranges in the file, and asks the queues about those without messages.
fn read_described(engine: &Engine) -> Result<Vec<MissingRange>> {
    let mut ranges = read_losses(engine)?;
    let unindexed = ranges.iter().filter(|range| range.is_unindexed());
    let unindexed = joined(unindexed.map(|range| range.positions.clone()).collect());
    // A gap without runs may have been saved during a backfill.
    ranges.retain(|range| !range.runs.is_empty());
    if engine.log.status.is(LogState::EndMissing) || engine.checkpoints.built_with_gaps() {
        // The queues have kept their entries of these records, which would pass for restored ones.
        // Or they cannot tell these messages from the offline ones.
        let undescribed = |positions| MissingRange { positions, bytes: 0, runs: Vec::new() };
        add_filled(&mut ranges, unindexed.into_iter().map(undescribed).collect());
    } else {
        add_filled(&mut ranges, describe(engine, &unindexed)?);
    }
    Ok(ranges)
}

/// Adds ranges with fillers to the lost ones. A rebuilt queue cannot tell which of two ranges had a
/// message. It counts for the first one, but both are listed, so that a restore looks in both.
fn add_filled(ranges: &mut Vec<MissingRange>, filled: Vec<MissingRange>) {
    let mut claimed = OffsetSet::of(ranges);
    let listed = joined(ranges.iter().map(|range| range.positions.clone()).collect());
    for mut range in filled {
        claimed.claim(&mut range);
        let is_new = !without(std::slice::from_ref(&range.positions), &listed).is_empty();
        if is_new || !range.runs.is_empty() {
            ranges.push(MissingRange { bytes: 0, ..range });
        }
    }
}

/// Calls [`LossList::trim`] if the store writes, and knows the end of its log.
pub(crate) fn trim_losses(engine: &Engine, may_be_truncated: bool) -> Result<()> {
    // The log of such a store may reach further than it shows.
    if engine.options.read_only || engine.log.status.is(LogState::EndMissing) {
        return Ok(());
    }
    LossList::lock(engine).trim(may_be_truncated)
}

/// Like [`trimmed`], for the content of the file.
fn trimmed_file(engine: &Engine, bytes: Option<Vec<u8>>) -> Option<Vec<MissingRange>> {
    trimmed(engine, &decode_losses(&bytes?)?)
}

/// Returns the parts of `ranges` before the end of the log, unless that is all of them.
fn trimmed(engine: &Engine, ranges: &[MissingRange]) -> Option<Vec<MissingRange>> {
    let end = engine.log.appended();
    if ranges.iter().all(|range| range.positions.end <= end) {
        return None;
    }
    let shorten = |range: &mut MissingRange| {
        range.positions.end = end;
        range.bytes = range.bytes.min(end - range.positions.start);
        // New messages take the offsets that the truncation has released.
        range.runs.retain_mut(|(name, offsets)| {
            let queue = engine.queues.find(&name.0, name.1);
            offsets.end = offsets.end.min(queue.map_or(0, |queue| queue.reserved_end().get()));
            !offsets.is_empty()
        });
    };
    let mut ranges = ranges.to_vec();
    ranges.retain(|range| range.positions.start < end);
    ranges.retain_mut(|range| range.positions.end <= end || range.keep_after(shorten));
    Some(ranges)
}

/// Reads the lost ranges, and returns true if there are any.
pub(crate) fn load_losses(engine: &Engine) -> Result<bool> {
    let mut list = LossList::lock(engine);
    list.known.ranges = None;
    let ranges = list.ranges(&lost_gaps(engine))?;
    extend_queues(engine, &ranges)?;
    engine.losses.count_change();
    Ok(!ranges.is_empty())
}

/// Like [`load_losses`]. A store that writes also brings their file up to date.
pub(crate) fn reconcile_losses(engine: &Engine) -> Result<bool> {
    let has_losses = load_losses(engine)?;
    if !engine.options.read_only
        && !engine.log.status.is(LogState::EndMissing)
        && let Err(error) = record_new_losses(engine)
    {
        log::warn!("cannot save the list of lost messages yet: {error}");
    }
    Ok(has_losses)
}

/// Saves the losses if their file lacks a range. A repair abandons ranges only in the registry,
/// and so does a removal that is interrupted. The file has to replace a registry that is lost.
/// Likewise if it has a range that an interrupted restore has healed, for read-only stores.
fn record_new_losses(engine: &Engine) -> Result<()> {
    let mut list = LossList::lock(engine);
    let saved = read_losses(engine)?;
    if saved.iter().any(|range| range.is_unindexed()) {
        return list.save();
    }
    let saved = saved.into_iter().filter(|range| !range.is_partial());
    let saved: Vec<_> = saved.map(|range| range.positions).collect();
    let gaps = lost_gaps(engine);
    let unsaved = without(&gaps, &saved);
    let has_segment =
        |range: &Range<Position>| engine.log.snapshot().file_at(range.start).is_some();
    // During a backfill, the queues cannot tell what is left of such a range.
    let is_indexed = backfill_end(&engine.queues) == Position::ZERO;
    let has_healed = is_indexed && without(&saved, &gaps).iter().any(has_segment);
    if unsaved.is_empty() && !has_healed { Ok(()) } else { list.save() }
}

/// Returns the lost ranges as they were last computed. Uses no disk.
pub(crate) fn known_losses(engine: &Engine) -> Arc<Vec<MissingRange>> {
    LossList::lock(engine).known.ranges.clone().unwrap_or_default()
}

/// In a read-only store: gives the queues the messages of the `former` losses that the writing
/// process has restored. Its log begins at `start`. Returns true if there are any.
pub(crate) fn follow_restored(
    engine: &Engine,
    former: &[MissingRange],
    start: Position,
) -> Result<bool> {
    let mut still_lost = OffsetSet::of(&known_losses(engine));
    let gaps = lost_gaps(engine);
    let mut has_restored = false;
    for mut range in former.iter().cloned() {
        // Later records are indexed when they are read.
        let passed = range.positions.start.max(start)..range.positions.end.min(engine.indexed());
        if without(std::slice::from_ref(&passed), &gaps).is_empty() {
            continue;
        }
        still_lost.claim(&mut range);
        if passed.end < range.positions.end {
            keep_messages_in(engine, &passed, &mut range)?;
        }
        for (name, offsets) in &range.runs {
            let queue = engine.queues.find_or_create(&name.0, name.1);
            restore::adopt_restored(&engine.queues, &queue, offsets);
            has_restored = true;
        }
    }
    Ok(has_restored)
}

/// Shortens the runs of `range` to the messages whose records are in its `first` part.
fn keep_messages_in(
    engine: &Engine,
    first: &Range<Position>,
    range: &mut MissingRange,
) -> Result<()> {
    let mut ends = BTreeMap::new();
    let skipped = engine.log.walk(first.clone(), &mut |view| {
        if view.has_index_entry() {
            ends.insert((view.topic().to_owned(), view.queue()), view.queue_offset().get() + 1);
        }
    })?;
    let gaps = lost_gaps(engine);
    for error in skipped {
        let Range { start, end } = error.range().unwrap_or(0..u64::MAX);
        let unread = Position::new(start).max(first.start)..Position::new(end.min(first.end.get()));
        if error.kind() == ErrorKind::Offline && !without(&[unread], &gaps).is_empty() {
            return Err(error);
        }
    }
    range.runs.retain_mut(|(name, offsets)| {
        offsets.end = offsets.end.min(ends.get(&**name).copied().unwrap_or(0));
        !offsets.is_empty()
    });
    Ok(())
}

/// Returns the ranges of the log without a segment that were abandoned.
pub(crate) fn lost_gaps(engine: &Engine) -> Vec<Range<Position>> {
    let mut end = engine.log.appended();
    if needs_reopening(engine) {
        // The log may end within a lost segment, all of which is lost.
        end = Position::new(end.get().next_multiple_of(engine.directories.segment_len()));
    }
    // After the end was read: an older list would lack a segment that was added since.
    let snapshot = engine.log.snapshot();
    let gaps = snapshot.gaps_in(engine.log.start()..end);
    if engine.log.gaps_are_lost() {
        let awaited = snapshot.prefixes().iter().filter(|prefix| !prefix.is_lost());
        let offline: Vec<_> = awaited.map(|prefix| prefix.range.clone()).collect();
        return without(&gaps, &offline);
    }
    let lost = engine.directories.registry().lost_positions();
    intersection(&gaps, &lost)
}

/// Removes the segments that exist from the lost ranges. They would otherwise count as lost again
/// while their disk is missing.
pub(crate) fn forget_present(engine: &Engine, change: &ChangeGuard<'_>) -> Result<()> {
    let before = engine.directories.registry().lost_positions();
    let snapshot = engine.log.snapshot();
    let mut present = Vec::new();
    for segment in snapshot.segments() {
        // The old file of a failover is only used as long as its copy is known to be lost.
        if !engine.log.saved.has_failed(segment.directory(), segment.base()) {
            present.push(segment.base()..segment.end());
        }
    }
    let lost = without(&before, &without(&present, &snapshot.gaps()));
    if lost == before {
        return Ok(());
    }
    change.save_registry(|registry| {
        registry.lost = numbers(&lost);
        let restored = numbers(&without(&before, &lost));
        registry.doubtful = without(&joined(registry.doubtful.clone()), &restored);
    })
}

/// Saves that the lost ranges within `part` are about to get a file. Until [`forget_present`] has
/// run, an opening without its directory could not tell otherwise.
pub(crate) fn expect_present(
    engine: &Engine,
    change: &ChangeGuard<'_>,
    part: &Range<Position>,
) -> Result<()> {
    let lost = engine.directories.registry().lost_positions();
    let lost = numbers(&intersection(std::slice::from_ref(part), &lost));
    if lost.is_empty() {
        return Ok(());
    }
    change.save_registry(|registry| {
        registry.doubtful = joined([&registry.doubtful[..], &lost].concat());
    })
}

/// Returns the other ranges of the log without a segment.
#[must_use]
pub fn offline_gaps(engine: &Engine) -> Vec<Range<Position>> {
    let end = engine.log.appended();
    without(&engine.log.snapshot().gaps_in(engine.log.start()..end), &lost_gaps(engine))
}

/// Returns true if the queues were rebuilt without a part of the log that may return. Its messages
/// may look like deleted ones.
#[must_use]
pub fn are_queues_provisional(engine: &Engine) -> bool {
    engine.checkpoints.built_with_gaps()
}

/// If the queues are provisional: returns the offsets of a queue whose records may be offline, in
/// order, each with the start of the first range that may have them.
pub fn provisional_offsets(
    engine: &Engine,
    queue: &ConsumeQueue,
) -> Result<Vec<(Position, Range<u64>)>> {
    if !are_queues_provisional(engine) {
        return Ok(Vec::new());
    }
    let gaps = offline_gaps(engine);
    let end = assigned_end(engine, queue)?.get();
    let found = queue.offsets_in(&gaps, Some(queue.deleted_below()), end)?;
    Ok(found.into_iter().map(|(at, offsets)| (gaps[at].start, offsets)).collect())
}

/// Returns true if the queues have an offset for each message before `end`, even for those that
/// cannot be read. A copy of another log may never have seen them.
#[must_use]
pub fn are_all_offsets_known(engine: &Engine, end: Position) -> bool {
    end <= engine.indexed()
        && backfill_end(&engine.queues) == Position::ZERO
        && backfill::skipped(&engine.queues).iter().all(|range| end <= range.start)
        && !engine.checkpoints.built_with_gaps()
        && !engine.queues.has_lost_file()
        && !is_replicated(&engine.log)
}

/// Returns true if fillers have taken the place of lost messages after `start`.
#[must_use]
pub fn has_fillers_after(engine: &Engine, start: Position) -> bool {
    let end = Position::new(engine.losses.partial_end.load(Ordering::Acquire));
    start < end && end <= engine.log.appended()
}

/// Returns true if the store has a list of losses, or if messages have gone missing or returned
/// since it was opened.
#[must_use]
pub fn has_had_losses(engine: &Engine) -> bool {
    engine.losses.changes.load(Ordering::Acquire) > 0
}

/// Returns the offsets of a queue whose messages are listed as lost, in order.
pub fn lost_offsets(engine: &Engine, topic: &str, id: u32) -> Result<Vec<Range<u64>>> {
    let mut list = LossList::lock(engine);
    let ranges = match &list.known.ranges {
        Some(ranges) => Arc::clone(ranges),
        None => list.ranges(&lost_gaps(engine))?,
    };
    drop(list);
    let mut found = Vec::new();
    for (name, offsets) in ranges.iter().flat_map(|range| &range.runs) {
        if name.1 == id && name.0 == topic {
            found.push(offsets.clone());
        }
    }
    Ok(joined(found))
}

/// Tells readers that a part of the log is back.
pub(crate) fn announce_return(engine: &Engine) {
    if offline_gaps(engine).is_empty() {
        engine.log.set_gaps_are_lost(true);
    }
    engine.losses.count_change();
    engine.notify_waiters();
}

/// Returns the messages that the consume queues have in each of the `gaps`, which are in order.
pub(crate) fn describe(engine: &Engine, gaps: &[Range<Position>]) -> Result<Vec<MissingRange>> {
    let mut ranges = Vec::new();
    if gaps.is_empty() {
        return Ok(ranges);
    }
    for gap in gaps {
        let bytes = gap.end - gap.start;
        ranges.push(MissingRange { positions: gap.clone(), bytes, runs: Vec::new() });
    }
    // The messages of earlier gaps are described when the backfill has ended.
    let skipped = gaps.partition_point(|gap| gap.start < backfill_end(&engine.queues));
    for queue in engine.queues.all() {
        let name = Arc::new((queue.topic().to_owned(), queue.id()));
        let end = assigned_end(engine, &queue)?.get();
        let first = former_start(engine, &name);
        for (at, offsets) in queue.offsets_in(&gaps[skipped..], first, end)? {
            ranges[skipped + at].runs.push((Arc::clone(&name), offsets));
        }
    }
    Ok(ranges)
}

/// Returns the first offset of a queue that retention has not deleted, if more than its entries
/// tells that.
#[must_use]
pub fn former_start(engine: &Engine, name: &(String, u32)) -> Option<u64> {
    match engine.log.start() {
        Position::ZERO => Some(0),
        start => engine.losses.former_starts.of(name, start).map(QueueOffset::get),
    }
}

/// Returns true if the store knows the end of its log, but is poisoned and cannot move it.
pub(crate) fn needs_reopening(engine: &Engine) -> bool {
    engine.log.status.is(LogState::Poisoned) && !engine.log.status.is(LogState::EndMissing)
}

/// Returns the offset after the last one that was indexed in a queue, also if its record is
/// missing.
pub fn assigned_end(engine: &Engine, queue: &ConsumeQueue) -> Result<QueueOffset> {
    let end = queue.reserved_end();
    if !engine.log.status.is(LogState::EndMissing) {
        return Ok(end);
    }
    Ok(end.max(queue.end_in_files(Position::MAX_STORED)?.unwrap_or(end)))
}

/// Returns the messages of a range with segments that have no index entry, if there are any.
/// Those that have one are restored, or are found in the gaps that remain.
fn remainder(engine: &Engine, range: MissingRange) -> Result<Option<MissingRange>> {
    if range.is_unindexed() || range.positions.start < backfill_end(&engine.queues) {
        return Ok(Some(range).filter(MissingRange::is_partial));
    }
    let mut runs = Vec::new();
    let mut positions = range.positions.end..range.positions.start;
    for (name, offsets) in &range.runs {
        let mut at = offsets.start;
        let mut from = range.positions.start;
        let mut add = |offsets: Range<u64>, between: Range<Position>| {
            if !offsets.is_empty() {
                runs.push((Arc::clone(name), offsets));
                positions = positions.start.min(between.start)..positions.end.max(between.end);
            }
        };
        if let Some(queue) = engine.queues.find(&name.0, name.1) {
            let end = QueueOffset::new(offsets.end);
            let mut restored = None;
            queue.visit(QueueOffset::new(at), end, &mut |offset, entry| {
                if let Some(entry) = entry
                    && !entry.is_filler()
                {
                    add(at..offset.get(), from..entry.position);
                    at = offset.get() + 1;
                    from = entry.end();
                    restored.get_or_insert((offset, entry.position));
                }
            })?;
            // A crash may have come between a restored entry and the checkpoint with its bounds.
            if let Some((offset, position)) = restored
                && offset < queue.entry_bounds().min
                && engine.log.snapshot().file_at(position).is_some()
            {
                queue.lower_min(offset.get());
            }
        }
        add(at..offsets.end, from..range.positions.end);
    }
    if runs.is_empty() {
        return Ok(None);
    }
    let positions = if positions.is_empty() { range.positions } else { positions };
    Ok(Some(MissingRange { positions, bytes: 0, runs }))
}

/// Lets the queues start at their first lost messages, as they do unless they are rebuilt.
/// Reserves the offsets of those that end with one, which a new root would not find in the log.
fn extend_queues(engine: &Engine, ranges: &[MissingRange]) -> Result<()> {
    let mut firsts = BTreeMap::new();
    for range in ranges {
        for (name, offsets) in &range.runs {
            let first = (offsets.start, range.positions.end);
            let known = firsts.entry((name.0.as_str(), name.1)).or_insert(first);
            *known = first.min(*known);
            let end = QueueOffset::new(offsets.end);
            if let Some(queue) = engine.queues.find(&name.0, name.1)
                && queue.bounds().max == end
            {
                queue.reserve_in_place(end);
            }
        }
    }
    if backfill_end(&engine.queues) > Position::ZERO {
        return Ok(());
    }
    for queue in engine.queues.all() {
        if let Some(&(offset, end)) = firsts.get(&(queue.topic(), queue.id()))
            && queue.has_none_before(offset)?
        {
            queue.set_first_lost(Some((offset, end)));
        } else {
            queue.set_first_lost(None);
        }
    }
    Ok(())
}

/// Returns the lost ranges in the file, or none if it cannot be used.
pub(crate) fn read_losses(engine: &Engine) -> Result<Vec<MissingRange>> {
    read_file(engine.disk.as_ref(), &losses_path(engine))
}

fn read_file(disk: &dyn Disk, path: &Path) -> Result<Vec<MissingRange>> {
    match disk.read(path) {
        Ok(Some(bytes)) => Ok(decode_losses(&bytes).unwrap_or_default()),
        Ok(None) => Ok(Vec::new()),
        Err(_) if is_unreadable(disk, path) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

pub(crate) fn losses_path(engine: &Engine) -> PathBuf {
    private_dir(&engine.root).join(LOSSES)
}

/// Makes the files of the log usable by a RocketMQ broker, which knows neither cuts nor prefixes.
///
/// # Errors
/// `Offline` if a part of the log may still return, or an old file could pass for one.
pub fn prepare_for_broker(engine: &Engine) -> Result<()> {
    // This removes such files where that is possible.
    engine.directories.probe();
    let directories = engine.directories.all();
    check_present(&directories, "a broker needs the whole log")?;
    if let Some(stand_in) = engine.log.snapshot().segments().iter().find(|one| is_mirror(one)) {
        let error = Error::new(ErrorKind::Offline, "the segment has yet to be rebuilt");
        return Err(error.with_advice("rebalance the store first").at(stand_in.path()));
    }
    if let Some(row) = directories.iter().find(|row| row.cut.is_some()) {
        let text = "the directory has files after the end of the log: make it writable first";
        return Err(Error::new(ErrorKind::Offline, text).at(&row.path));
    }
    if let Some(path) = misleading_file(engine.directories.drives()) {
        let text = "a broker would take this old file for a segment: make its directory writable";
        return Err(Error::new(ErrorKind::Offline, text).at(&path));
    }
    if let Some(range) = engine.directories.registry().bridged.pop() {
        let text = "records that were missing after a crash are not indexed yet";
        return Err(Error::new(ErrorKind::Offline, text).at(&engine.root).with_range(range));
    }
    if let Some(range) = backfill::skipped(&engine.queues).pop() {
        let error =
            Error::new(ErrorKind::Offline, "damaged or returned records are not indexed yet");
        let error = error.with_advice("restore or repair the store").at(&engine.root);
        return Err(error.with_range(range.start.get()..range.end.get()));
    }
    end_incomplete_segment(&engine.log)?;
    let snapshot = engine.log.snapshot();
    for prefix in snapshot.prefixes() {
        let segment = snapshot.find(prefix.range.start).expect("a prefix has a segment");
        let idle = engine.losses.restoring.try_lock();
        if !prefix.is_lost()
            || idle.is_none()
            || engine.log.snapshot().prefix_at(segment.base()).is_none()
        {
            let text = "the first records of the segment have yet to be copied back";
            return Err(Error::new(ErrorKind::Offline, text).at(segment.path()));
        }
        renew_placeholder(&engine.log, segment, prefix)?;
        remove_entries(engine, &prefix.range)?;
    }
    Ok(())
}

/// Replaces the index entries of a lost part of a segment by fillers. A broker would send its
/// consumers the bytes to which they point.
pub(super) fn remove_entries(engine: &Engine, lost: &Range<Position>) -> Result<()> {
    engine.write_entries_to(engine.log.appended())?;
    let _indexing = engine.indexer.lock();
    for queue in engine.queues.all() {
        let first = queue.bracket(lost.start, queue.first_in_files()?)?.0;
        let (mut end, next) = queue.bracket(lost.end, first)?;
        // An interrupted call leaves fillers that still point there.
        let limit = next.map_or(queue.entry_bounds().max, |(offset, _)| QueueOffset::new(offset));
        queue.visit(QueueOffset::new(end).min(limit), limit, &mut |offset, entry| {
            if entry.is_some_and(|one| one != IndexEntry::FILLER && lost.contains(&one.position)) {
                end = offset.get() + 1;
            }
        })?;
        if first < end {
            let fillers = vec![None; (end - first) as usize];
            queue.replace_entries(first, &fillers, lost, engine.indexed())?;
        }
    }
    Ok(())
}
