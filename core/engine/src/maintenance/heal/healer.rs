//! Decides what is healed, and in which order.

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::merge::{Origin, Supplier};
use super::segment::{Progress, SegmentHealer};
use super::source::{Mapping, SegmentFile, Source, is_present};
use crate::base::offsets::Position;
use crate::base::ranges::{joined, without};
use crate::directory::list_aside;
use crate::directory::retention::Directory;
use crate::engine::Engine;
use crate::engine::backfill::{index_skipped, is_backfilling, take_step};
use crate::engine::background::Checkpointer;
use crate::engine::bridges::{require_no_bridge, try_close_bridges};
use crate::engine::damage::{report_damage, review_damage};
use crate::engine::losses::{LossList, forget_present, lost_gaps};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Mirror, SegmentLocation};
use crate::index::missing::Restoration;
use crate::log::{DamageCause, LogState, end_incomplete_segment, examine, list_bases};
use crate::maintenance::cleaner::Cleaner;
use crate::maintenance::loss::{fill_lost_offsets, offline_positions, report_losses};

/// Returns the ranges of the log that are known to be damaged, offline or lost, in order. Uses no
/// disk.
#[must_use]
pub fn needs(engine: &Engine) -> Vec<Range<Position>> {
    let mut ranges = lost_ranges(engine);
    ranges.extend(offline_positions(engine));
    ranges.extend(engine.log.damage.ranges().into_iter().map(|damaged| damaged.positions));
    joined(ranges)
}

/// Heals all [`needs`], including those that are only suspected so far. See [`heal_ranges`].
pub fn heal(engine: &Engine, sources: &[&dyn Source]) -> Result<Restoration> {
    heal_ranges(engine, &current_needs(engine)?, sources, None)
}

pub(super) fn current_needs(engine: &Engine) -> Result<Vec<Range<Position>>> {
    engine.directories.probe();
    find_vanished_files(engine);
    review_damage(engine);
    report_losses(engine)?;
    Ok(needs(engine))
}

/// Lists the files that were deleted as damaged. No reader notices that while they are mapped.
fn find_vanished_files(engine: &Engine) {
    let snapshot = engine.log.snapshot();
    for row in engine.directories.registry().directories {
        let Ok(bases) = list_bases(&engine.directories, row.id) else { continue };
        for segment in snapshot.segments() {
            if segment.directory() == row.id && !bases.contains(&segment.base()) {
                drop(examine(&engine.log, segment.base()..segment.base() + 1, &mut |_| {}));
            }
        }
    }
}

/// Heals the lost segments of which a directory has an old file.
pub fn heal_from_old_files(engine: &Engine) -> Result<()> {
    let mut ranges = Vec::new();
    for gap in lost_gaps(engine) {
        for base in bases(engine, &gap).filter(|base| engine.log.saved.has_failed_anywhere(*base)) {
            ranges.push(base..gap.end.min(base + engine.options.segment_size));
        }
    }
    if ranges.is_empty() { Ok(()) } else { heal_ranges(engine, &ranges, &[], None).map(drop) }
}

/// Heals `ranges` as far as the store's old files or the `sources` have their records. A record
/// begins at the start of each. The `cleaner` may delete older segments to make room.
///
/// # Errors
/// `Locked` during another call with sources, and `Offline` while the end of the log is unknown.
/// Otherwise the first error, after all other segments were tried: `Foreign` if a source has
/// another log, `Full` if no directory has room, or an error of a disk. Those of the sources are
/// not reported.
pub fn heal_ranges(
    engine: &Engine,
    ranges: &[Range<Position>],
    sources: &[&dyn Source],
    cleaner: Option<&Cleaner>,
) -> Result<Restoration> {
    engine.check_writable()?;
    // A restore waits for the store's own healing, which gives way to it.
    Claim::check(engine)?;
    let _claim = if sources.is_empty() { None } else { Some(Claim::take(engine)?) };
    let _restoring = engine.losses.restoring.lock();
    engine.check_writable()?;
    if let Some(why) = engine.log.status.missing_end() {
        let error = Error::new(ErrorKind::Offline, why);
        return Err(error.with_advice("remove the directory before restoring its segments"));
    }
    let mut healer = Healer {
        engine,
        cleaner,
        given: sources.iter().map(|source| Supplier::new(*source, Origin::Given)).collect(),
        aside: aside_files(engine),
        lost: lost_ranges(engine),
        progress: Progress::default(),
        failure: None,
    };
    healer.run(joined(ranges.to_vec()));
    let finished = healer.finish();
    healer.failure.map_or(finished, Err)?;
    let mut result = healer.progress.result;
    result.missing = report_losses(engine)?;
    for directory in engine.directories.registry().directories {
        result.damaged.extend(report_damage(engine, directory.id));
    }
    result.damaged.sort_by_key(|damaged| damaged.range.start);
    Ok(result)
}

/// Shows that a restore is running, or waits for a step of the backfill.
struct Claim<'a>(&'a Engine);

impl<'a> Claim<'a> {
    fn take(engine: &'a Engine) -> Result<Self> {
        if engine.losses.has_restore.swap(true, Ordering::AcqRel) {
            return Err(Self::refusal(engine));
        }
        Ok(Self(engine))
    }

    /// Fails like [`Claim::take`], but claims nothing.
    fn check(engine: &Engine) -> Result<()> {
        if engine.losses.has_restore.load(Ordering::Acquire) {
            return Err(Self::refusal(engine));
        }
        Ok(())
    }

    fn refusal(engine: &Engine) -> Error {
        Error::new(ErrorKind::Locked, "another restore is running").at(&engine.root)
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.losses.has_restore.store(false, Ordering::Release);
    }
}

struct Healer<'a> {
    engine: &'a Engine,
    cleaner: Option<&'a Cleaner>,
    given: Vec<Supplier<'a>>,
    aside: Vec<SegmentLocation>,
    /// The result of [`lost_ranges`] at the beginning.
    lost: Vec<Range<Position>>,
    progress: Progress,
    /// The first error.
    failure: Option<Error>,
}

impl Healer<'_> {
    fn run(&mut self, mut ranges: Vec<Range<Position>>) {
        let engine = self.engine;
        if let Err(error) = self.prepare(&ranges) {
            // The other ranges may be the cause, and do not depend on it.
            self.failure = Some(error);
            ranges = without(&ranges, &std::mem::take(&mut self.lost));
        }
        let len = engine.options.segment_size;
        let mut segments = BTreeMap::<_, Vec<_>>::new();
        for range in &ranges {
            for base in bases(engine, range) {
                let part = range.start.max(base)..range.end.min(base + len);
                segments.entry(base).or_default().push(part);
            }
        }
        let mut segments: Vec<_> = segments.into_iter().collect();
        // Consumers wait for the oldest segments, but those are the ones to do without.
        if !has_room_for(engine, segments.len() as u64) {
            segments.reverse();
        }
        for (base, wanted) in segments {
            while !engine.is_closed() && engine.log.start() <= base {
                let trusted = self.trusted();
                let mut misses_a_mirror = false;
                self.work_on(base, |segment| {
                    let outcome = segment.heal(&wanted);
                    misses_a_mirror = segment.misses_a_mirror();
                    outcome
                });
                if self.trusted() == trusted && !misses_a_mirror {
                    break;
                }
            }
        }
    }

    fn trusted(&self) -> usize {
        self.given.iter().filter(|supplier| !supplier.is_foreign()).count()
    }

    /// Makes the `ranges` durable, and gives the queues an entry for each lost offset.
    fn prepare(&self, ranges: &[Range<Position>]) -> Result<()> {
        let engine = self.engine;
        let log = &engine.log;
        let is_following = log.status.is(LogState::Following);
        if !is_following && ranges.last().is_some_and(|last| log.flushed() < last.end) {
            log.flush_to(log.appended())?;
        }
        if self.lost.is_empty() {
            return Ok(());
        }
        while is_backfilling(engine) {
            engine.check_open()?;
            take_step(engine)?;
        }
        index_skipped(engine);
        end_incomplete_segment(log)?;
        require_no_bridge(engine, &self.lost)?;
        engine.flush_and_index_to(log.acknowledged_end())?;
        let _change = engine.directories.begin_change()?;
        fill_lost_offsets(engine);
        Checkpointer::new(engine).write(false)
    }

    /// Calls `work` for the segment at `base`, and records the outcome.
    fn work_on(&mut self, base: Position, work: impl FnOnce(&mut SegmentHealer<'_>) -> Result<()>) {
        let engine = self.engine;
        let mirrors = engine.log.snapshot().mirrors_at(base).to_vec();
        let files = self.old_files(base, &mirrors);
        let old: Vec<_> = files.iter().map(|(file, origin)| Supplier::new(file, *origin)).collect();
        // A file that has vanished is unreadable from its first byte on.
        let may_be_dead = engine
            .log
            .damage
            .find(base)
            .is_some_and(|damaged| damaged.cause == DamageCause::Unreadable);
        let used = engine.log.snapshot().find(base).cloned();
        let unreachable = used.filter(|one| may_be_dead || !is_present(engine, one));
        let mapping = unreachable.map(|segment| Mapping(engine, segment));
        // It comes last, because each page that a dead disk is asked for may take long.
        let cache = mapping.as_ref().map(|mapping| Supplier::new(mapping, Origin::Old));
        let suppliers: Vec<_> = old.iter().chain(&self.given).chain(&cache).collect();
        let whole = base..base + engine.options.segment_size;
        let Restoration { bytes, messages, .. } = self.progress.result;
        let outcome = work(&mut SegmentHealer {
            engine,
            cleaner: self.cleaner,
            suppliers: &suppliers,
            mirrors: &mirrors,
            whole: whole.clone(),
            lost: &self.lost,
            progress: &mut self.progress,
        });
        let result = &mut self.progress.result;
        if result.bytes > bytes {
            log::info!("restored {} messages in the segment at {base}", result.messages - messages);
            result.segments += 1;
        }
        for damaged in engine.log.damage.ranges() {
            if whole.contains(&damaged.positions.start)
                && let Err(error) = examine(&engine.log, damaged.positions, &mut |_| {})
            {
                log::debug!("cannot examine the healed records yet: {error}");
            }
        }
        // Retention may have deleted the segment meanwhile.
        if let Err(error) = outcome
            && engine.log.start() <= base
        {
            self.failure.get_or_insert(error);
        }
    }

    /// Returns the files of the segment at `base` that the log does not use.
    fn old_files(&self, base: Position, mirrors: &[Arc<Mirror>]) -> Vec<(SegmentFile, Origin)> {
        let directories = &self.engine.directories;
        let snapshot = self.engine.log.snapshot();
        let mut files = Vec::new();
        let mut add = |found: SegmentLocation, origin| {
            if snapshot.find(base).is_none_or(|used| used.path() != found.path) {
                let found = SegmentLocation { len: directories.segment_len(), ..found };
                files.push((SegmentFile::new(self.engine, &directories.segment(found)), origin));
            }
        };
        for row in directories.registry().directories {
            for found in directories.drives().files_in(base, |id| id == row.id).unwrap_or_default()
            {
                add(found, Origin::Old);
            }
        }
        for mirror in mirrors {
            add(mirror.file.location(), Origin::Old);
        }
        for found in self.aside.iter().filter(|found| found.base == base) {
            add(found.clone(), Origin::Aside);
        }
        files
    }

    /// Saves what is still lost, and lets readers and the indexes continue.
    fn finish(&mut self) -> Result<()> {
        let engine = self.engine;
        let mut settled = Ok(());
        if !self.lost.is_empty() {
            settled = self.forget_unused_offsets().and_then(|()| self.close_empty_gaps());
        }
        review_damage(engine);
        index_skipped(engine);
        try_close_bridges(engine);
        let change = engine.directories.begin_change()?;
        if self.progress.has_stale_keys {
            Checkpointer::new(engine).rebuild_keys()?;
            engine.keys.set_stale(false);
        }
        engine.notifiers.index.notify_always();
        forget_present(engine, &change)?;
        if !self.lost.is_empty() {
            LossList::lock(engine).save()?;
            Checkpointer::new(engine).write(false)?;
        } else if self.progress.new_files > 0 {
            // Read-only stores look for new files when the registry has changed.
            change.save_registry(|_| {})?;
        }
        settled
    }

    /// Removes the offsets from the losses around which the log is complete. They had no messages.
    fn forget_unused_offsets(&self) -> Result<()> {
        let engine = self.engine;
        let needed = joined([needs(engine), self.lost.clone()].concat());
        let open = without(&needed, &joined(self.progress.complete.clone()));
        let mut list = LossList::lock(engine);
        let is_open = |range: &Range<Position>| {
            open.iter().any(|one| one.start < range.end && range.start < one.end)
        };
        let mut ranges = Vec::new();
        for mut range in list.ranges(&lost_gaps(engine))?.to_vec() {
            if !range.is_partial() || range.is_unindexed() && is_open(&range.positions) {
                ranges.push(range);
                continue;
            }
            for (name, offsets) in std::mem::take(&mut range.runs) {
                let mut between = range.positions.start..Position::MAX_STORED;
                if let Some(queue) = engine.queues.find(&name.0, name.1) {
                    let previous = queue.next_entry(offsets.start.max(1) - 1, offsets.start)?;
                    let next = queue.next_entry(offsets.end, queue.entry_bounds().max.get())?;
                    between.start = previous.map_or(between.start, |(_, entry)| entry.end());
                    between.end = next.map_or(between.end, |(_, entry)| entry.position);
                }
                if is_open(&between) {
                    range.runs.push((name, offsets));
                }
            }
            if !range.runs.is_empty() {
                ranges.push(range);
            }
        }
        list.known.ranges = Some(Arc::new(ranges));
        engine.losses.count_change();
        Ok(())
    }

    /// Once no message is lost, creates the segments that had none: followers and RocketMQ need a
    /// log without gaps. A backup, or a copy that is being updated, waits for their records.
    fn close_empty_gaps(&mut self) -> Result<()> {
        let engine = self.engine;
        if engine.log.lineage.is_backup() || self.given.iter().any(Supplier::is_original) {
            return Ok(());
        }
        let losses = report_losses(engine)?;
        if self.failure.is_some() || losses.iter().any(|loss| loss.messages > 0) {
            return Ok(());
        }
        let expired = engine.directories.registry().expired_positions();
        for gap in without(&lost_gaps(engine), &expired) {
            let loss = losses.iter().find(|loss| loss.positions.contains(&gap.start));
            let time_ms = loss.and_then(|loss| loss.from_ms.or(loss.to_ms));
            let time_ms = time_ms.unwrap_or_else(|| engine.clock.now_ms());
            for base in bases(engine, &gap) {
                self.work_on(base, |segment| segment.fill(time_ms));
            }
        }
        Ok(())
    }
}

/// Returns the gaps that were abandoned, and the ranges in which fillers stand for lost messages.
fn lost_ranges(engine: &Engine) -> Vec<Range<Position>> {
    let mut ranges = lost_gaps(engine);
    if let Some(known) = &engine.losses.known.lock().ranges {
        ranges.extend(known.iter().map(|range| range.positions.clone()));
    }
    without(&joined(ranges), slice::from_ref(&(Position::ZERO..engine.log.start())))
}

/// Returns the bases of the segments that have a part of `range`.
fn bases(engine: &Engine, range: &Range<Position>) -> impl Iterator<Item = Position> {
    let len = engine.options.segment_size;
    let end = range.end.min(engine.log.appended());
    (range.start.get() / len * len..end.get()).step_by(len as usize).map(Position::new)
}

/// Returns true if one disk can take `count` segments, so that they will surely fit.
fn has_room_for(engine: &Engine, count: u64) -> bool {
    let bytes = count.saturating_mul(engine.directories.segment_limit());
    let has_room = |row: &Directory| row.is_writer() && row.has_room(bytes);
    engine.policy().capacity == 0 && engine.directories.all().iter().any(has_room)
}

/// Returns the segment files that were set aside, on the disks that answer.
fn aside_files(engine: &Engine) -> Vec<SegmentLocation> {
    let drives = engine.directories.drives();
    let mut files = Vec::new();
    for row in engine.directories.registry().directories {
        if row.is_missing() {
            continue;
        }
        let directory = row.id;
        let disk = drives.disk_of(directory);
        let listed = drives.call_to_read(directory, move || list_aside(disk.as_ref(), &row.path));
        for file in listed.unwrap_or_default() {
            let base = file.position;
            let len = file.bytes;
            files.push(SegmentLocation { base, len, allocated: len, path: file.path, directory });
        }
    }
    files
}
