//! Removes a directory, and abandons its segments if it is offline.
//!
//! The registry is saved first. From then on, the next open would continue the log without the
//! segments. The running store then does the same. A poisoned one only saves what is lost, and
//! leaves the rest to the next open.
//!
//! If several directories were offline at the opening, it is unknown which of them had a missing
//! range. It is *in doubt* until the last of them is removed, or all others are back.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::base::ranges::{joined, numbers, without};
use crate::directory::retention::Directory;
use crate::directory::{Abandoned, Leaving, remove_mirrors, without_segments};
use crate::disk::{is_device_error, is_out_of_resources};
use crate::engine::Engine;
use crate::engine::backfill::{is_backfilling, try_index_skipped};
use crate::engine::background::Checkpointer;
use crate::engine::bridges::{try_close_bridges, unsealed_file};
use crate::engine::ceilings::{MAX_MISSING_SEGMENTS, open_ceilings, read_ceilings};
use crate::engine::deletions::recover_deletions;
use crate::engine::losses::{
    LossList, assigned_end, forget_present, losses_path, lost_gaps, needs_reopening,
    reconcile_losses,
};
use crate::engine::stand_ins::{add_stand_ins, review_directories, uses_mirrors};
use crate::engine::torn::take_back_prefix;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::is_moving;
use crate::files::segment::{Segment, SegmentList, SegmentLocation};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::{IndexEntry, LastEntries};
use crate::log::{
    BadSectors, CopyError, CopyResult, DamageCause, LogState, MAX_UNINDEXED_SEGMENTS, MirrorGuard,
    Purpose, Scan, SegmentCopy, is_following,
};
use crate::maintenance::cleaner::{forget_key_files, remove_key_files};
use crate::maintenance::loss::report::report_losses;
use crate::record::{MIN_RECORD_BYTES, PADDING_BYTES};

/// Removes an empty directory, or an offline one with its segments.
///
/// `was_clean` is [`Recovery::was_clean`](crate::recovery::Recovery::was_clean). If the end of
/// the log was offline, `resume` is called once the ends of the queues are known, and before
/// anything can be appended.
///
/// # Errors
/// `Invalid` if the directory is online and has segments, may have the only file of an offline
/// segment, or has returned since the opening; or if segments would be lost, unless `may_lose`.
/// `Full` if its readable segments fit nowhere, or an error of a disk, such as `Offline`.
pub fn remove_directory(
    engine: &Engine,
    path: &Path,
    was_clean: bool,
    may_lose: bool,
    resume: impl FnOnce() -> Result<()>,
) -> Result<()> {
    engine.directories.probe();
    try_close_bridges(engine);
    let change = engine.directories.begin_change()?;
    let earlier = lost_gaps(engine);
    change.remove(
        path,
        |directory| DirectoryRemoval { engine, directory }.detach(was_clean, may_lose),
        |directory| {
            remove_key_files(engine, directory);
            let removal = DirectoryRemoval { engine, directory };
            removal.forget_mirrors();
            removal.finish(&earlier, resume)
        },
    )?;
    if uses_mirrors(engine) {
        review_directories(engine, &engine.directories.begin_change()?);
    }
    forget_key_files(engine);
    try_index_skipped(engine);
    try_close_bridges(engine);
    Ok(())
}

/// Abandons the ranges without a segment. The next open continues without them.
pub fn abandon_missing(engine: &Engine, was_clean: bool) -> Result<()> {
    engine.directories.abandon(&abandoned_with(engine, None, was_clean)?)
}

/// The removal of one directory. Requires: no other change of the directories runs.
#[derive(Debug)]
struct DirectoryRemoval<'a> {
    engine: &'a Engine,
    directory: &'a Directory,
}

impl DirectoryRemoval<'_> {
    /// Takes the log off the directory, and returns what the registry has to abandon with it.
    fn detach(&self, was_clean: bool, may_lose: bool) -> Result<Abandoned> {
        let Self { engine, directory } = *self;
        engine.log.wait_for_running_flush();
        engine.log.wait_for_appends();
        if engine.directories.drives().has_returned(directory.id) {
            let text = "the directory was offline when the store was opened, and is back: \
                        reopen the store to use its segments";
            return Err(Error::new(ErrorKind::Invalid, text).at(&directory.path));
        }
        self.take_back_prefixes()?;
        if let Some(text) = why_still_needed(engine, directory) {
            return Err(Error::new(ErrorKind::Invalid, text).at(&directory.path));
        }
        if directory.is_online() {
            if !self.segments().is_empty() || engine.log.snapshot().has_mirror_in(directory.id) {
                let text = "the directory still contains segments: drain it first";
                return Err(Error::new(ErrorKind::Invalid, text).at(&directory.path));
            }
            // The list of these files ends with the directory.
            if let Err(error) = engine.log.remove_expired_files() {
                log::warn!("cannot remove the files of deleted segments: {error}");
            }
            let doubtful = engine.directories.registry().doubtful;
            return Ok(Abandoned { lost: lost_prefixes(engine, Some(directory.id)), doubtful });
        }
        self.rescue()?;
        let abandoned = abandoned_with(engine, Some(directory.id), was_clean)?;
        if abandoned.lost.is_empty() && abandoned.doubtful.is_empty() {
            return Ok(abandoned);
        }
        if !may_lose {
            let text = "other nodes have the messages of the directory: replace the whole store";
            return Err(Error::new(ErrorKind::Invalid, text).at(&directory.path));
        }
        // Such a store has written no checkpoint. Once the registry has abandoned the records,
        // nothing else would show their offsets.
        if needs_reopening(engine) {
            let ends = assigned_ends(engine)?;
            Checkpointer::new(engine).reserve_offsets(&ends)?;
        }
        Ok(abandoned)
    }

    /// Copies the first records of other segments that only this directory has, if it can be read.
    fn take_back_prefixes(&self) -> Result<()> {
        let Self { engine, directory } = *self;
        for prefix in engine.log.snapshot().prefixes().iter().filter(|one| one.awaits(directory.id))
        {
            match take_back_prefix(engine, prefix, BadSectors::LeaveBehind) {
                Ok(_) => engine.losses.count_change(),
                Err(error)
                    if is_device_error(&error)
                        && error.path().is_some_and(|path| path.starts_with(&directory.path))
                        && !directory.is_online() =>
                {
                    log::warn!("cannot save the first records of a segment: {error}");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Forgets the mirrors of a directory that the registry no longer has, and removes their
    /// folder.
    fn forget_mirrors(&self) {
        let Self { engine, directory } = *self;
        if !uses_mirrors(engine) {
            return;
        }
        MirrorGuard::new(&engine.log).forget_directory(directory.id);
        let drives = engine.directories.drives();
        let disk = drives.disk_of(directory.id);
        let dir = directory.path.clone();
        if directory.is_online()
            && let Err(error) =
                drives.call(directory.id, move || remove_mirrors(disk.as_ref(), &dir))
        {
            log::warn!("the removed directory keeps the folder of its mirrors: {error}");
        }
    }

    fn segments(&self) -> Vec<Arc<Segment>> {
        let snapshot = self.engine.log.snapshot();
        let all = snapshot.segments().iter();
        all.filter(|segment| segment.directory() == self.directory.id).cloned().collect()
    }

    /// Moves the end of the log out of an offline directory, and copies the segments that can still
    /// be read, if only through a mapping.
    fn rescue(&self) -> Result<()> {
        let Self { engine, directory } = *self;
        engine.log.evacuate_last();
        let snapshot = engine.log.snapshot();
        if let Some(last) = snapshot.last().filter(|last| last.directory() == directory.id)
            && !snapshot.mirrors_at(last.base()).is_empty()
            && !engine.directories.all().iter().any(Directory::is_writer)
        {
            // Its records would be reported as lost, although its mirror has them.
            let text = "no other directory can take the last segment: add one first";
            return Err(Error::new(ErrorKind::Full, text).at(&directory.path));
        }
        // The log of a follower must not get a padding that its leader does not have.
        let status = &engine.log.status;
        if let Some(last) = engine.log.snapshot().last()
            && last.directory() == directory.id
            && !status.is(LogState::EndMissing)
            && !is_following(&engine.log)
        {
            match engine.log.end_segment(Purpose::Padding) {
                Err(error) if error.kind() == ErrorKind::Full => return Err(error),
                Err(error) => log::warn!("cannot end the last segment: {error}"),
                Ok(_) => {}
            }
        }
        if let Err(error) = self.save_entries() {
            log::warn!("cannot save the index entries of the last records: {error}");
        }
        add_stand_ins(engine);
        for segment in self.segments() {
            engine.check_open()?;
            if self.use_old_file(&segment)? {
                continue;
            }
            let Some(used_end) = self.readable_end(&segment)? else { continue };
            match self.copy_segment(&segment, used_end) {
                Ok(()) => log::info!("saved the segment {}", segment.path().display()),
                Err(CopyError::Source(error)) if directory.is_missing() && !is_shortage(&error) => {
                    log::warn!("cannot save {}: {error}", segment.path().display());
                }
                // The segment is still readable, so nothing has to be lost.
                Err(error) => {
                    let advice = "add a directory for the readable segments";
                    return Err(error.into_error().with_advice(advice));
                }
            }
        }
        Ok(())
    }

    fn save_entries(&self) -> Result<()> {
        self.engine.flush_and_index_to(self.engine.log.appended())?;
        Checkpointer::new(self.engine).write(false)
    }

    /// Undoes the move of a segment if its old file still exists, and returns true. That file is
    /// complete, because only finished segments move.
    fn use_old_file(&self, segment: &Arc<Segment>) -> Result<bool> {
        let engine = self.engine;
        if !is_moving(segment.path()) {
            return Ok(false);
        }
        for old in engine.directories.drives().files_of(segment.base())? {
            if old.directory != segment.directory()
                && old.len == segment.len_bytes()
                && !engine.log.saved.has_failed(old.directory, old.base)
            {
                let old = SegmentLocation { allocated: segment.allocated_bytes(), ..old };
                return Ok(engine.log.install(&engine.directories.segment(old), Some(segment)));
            }
        }
        Ok(false)
    }

    /// Returns the end of the bytes that a copy of a segment in an offline directory needs, or
    /// `None` if not all of its records can be read.
    fn readable_end(&self, segment: &Arc<Segment>) -> Result<Option<Position>> {
        let Self { engine, directory } = *self;
        if segment.end() > engine.log.flushed() {
            return Ok(None);
        }
        let from = engine
            .log
            .snapshot()
            .prefix_at(segment.base())
            .map_or(segment.base(), |prefix| prefix.range.end);
        let outcome = if directory.is_missing() {
            // A disk that has failed may also hang.
            let segment = Arc::clone(segment);
            engine.directories.drives().call(directory.id, move || scan_to_padding(&segment, from))
        } else {
            scan_to_padding(segment, from)
        };
        match outcome {
            Err(error) if is_shortage(&error) => Err(error),
            outcome => Ok(outcome.unwrap_or(None)),
        }
    }

    /// Replaces a segment that is readable up to `used_end` by a copy in another directory.
    fn copy_segment(&self, segment: &Arc<Segment>, used_end: Position) -> CopyResult<()> {
        let engine = self.engine;
        engine.directories.probe();
        let used = used_end - segment.base();
        let created = engine.directories.allocator().create_below_force(segment.base(), used);
        let target = created.map_err(CopyError::Target)?;
        let mut copy = SegmentCopy::new(Arc::clone(segment), Arc::clone(&target));
        if let Some(prefix) = engine.log.snapshot().prefix_at(segment.base()) {
            copy.omit(prefix, &engine.log)?;
        }
        let drives = engine.directories.drives();
        copy.copy_to(&mut Leaving::new(drives, segment, None), used_end)?;
        let file = target.file().map_err(CopyError::Target)?;
        file.sync().map_err(CopyError::Target)?;
        // The check has to read what the device has.
        file.drop_cache(0..target.len_bytes());
        // The records of the source were valid a moment ago.
        copy.verify_records(segment.end())
            .map_err(|error| CopyError::Target(error.into_error()))?;
        drives.link_durably(&target).map_err(CopyError::Target)?;
        if !engine.log.install(&target, Some(segment)) {
            // Retention has deleted the segment meanwhile.
            drives.remove_file(&target).map_err(CopyError::Target)?;
        }
        Ok(())
    }

    /// Lets the running store continue without a directory that the registry no longer has. The
    /// `earlier` gaps were lost before.
    fn finish(
        &self,
        earlier: &[Range<Position>],
        resume: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let Self { engine, directory } = *self;
        if directory.is_online() && lost_prefixes(engine, Some(directory.id)).is_empty() {
            return Ok(());
        }
        // No report is computed from half of the change.
        let mut list = LossList::lock(engine);
        let indexed = without(&fully_indexed(engine), earlier);
        if !has_unlisted_besides(engine, Some(directory.id)) {
            engine.log.set_gaps_are_lost(true);
        }
        engine.log.remove_lost(|segment| segment.directory() == directory.id);
        engine.log.saved.forget_directory(directory.id);
        engine.losses.count_change();
        let is_waiting = engine.log.status.is(LogState::EndMissing);
        // Another offline directory may have the end of the log.
        if !is_waiting || engine.directories.drives().offline().is_empty() {
            continue_after_loss(engine)?;
            if is_waiting {
                // The opening could not, because it did not know the end of the log.
                list.trim(true)?;
                resume()?;
                open_ceilings(engine, None)?;
                engine.log.status.leave(LogState::EndMissing);
                recover_deletions(engine)?;
            }
            if !needs_reopening(engine)
                && let Err(error) = engine.log.ensure_last_segment()
            {
                log::warn!("cannot create the next segment yet: {error}");
            }
        }
        if let Err(error) = list.narrow(&indexed) {
            log::warn!("offsets without a message may be listed as lost: {error}");
        }
        list.save()?;
        if engine.directories.drives().offline().is_empty() {
            engine.checkpoints.accept_gaps();
        }
        engine.losses.count_change();
        drop(list);
        engine.notify_waiters();
        log_losses(engine);
        if needs_reopening(engine) {
            log::warn!("the store accepts appends again once it is reopened");
            // They name the failed files of the directory, whose id the next one may get.
            return engine.log.save_watermarks(false);
        }
        if let Err(error) = Checkpointer::new(engine).write(false) {
            log::warn!("cannot write a checkpoint yet: {error}");
        }
        Ok(())
    }
}

/// Returns the parts of the log in which each message that is not lost has an index entry or a
/// placeholder. A filler stands for none of those, unlike in a queue that was rebuilt without them.
fn fully_indexed(engine: &Engine) -> Vec<Range<Position>> {
    if engine.log.status.is(LogState::EndMissing)
        || needs_reopening(engine)
        || engine.checkpoints.built_with_gaps()
        || is_backfilling(engine)
    {
        return Vec::new();
    }
    let indexed = engine.indexed();
    let end = if indexed < engine.log.appended() { indexed } else { Position::MAX_STORED };
    // An opening may have skipped the damaged records.
    let damaged = engine.log.damage.ranges().into_iter();
    let corrupt = damaged.filter(|range| range.cause == DamageCause::Corrupt);
    without(&[Position::ZERO..end], &joined(corrupt.map(|range| range.positions).collect()))
}

/// Returns true if the `error` of a read says nothing about its segment.
fn is_shortage(error: &Error) -> bool {
    error.kind() == ErrorKind::Full || is_out_of_resources(error)
}

/// Returns true if a directory other than `id` has segments that are not known.
fn has_unlisted_besides(engine: &Engine, id: Option<u64>) -> bool {
    let mut ids = engine.directories.registry().directories.into_iter().map(|other| other.id);
    ids.any(|other| Some(other) != id && engine.directories.drives().is_unlisted(other))
}

/// Returns what is lost without `directory`, and what is in doubt.
fn abandoned_with(engine: &Engine, directory: Option<u64>, was_clean: bool) -> Result<Abandoned> {
    let snapshot = engine.log.snapshot();
    let ceiling = reserve_ceilings(engine)?;
    let missing = missing_ranges(engine, directory, was_clean, ceiling)?;
    let mut doubtful = engine.directories.registry().doubtful;
    if !has_unlisted_besides(engine, directory) {
        let kept = snapshot.segments().iter().filter(|one| Some(one.directory()) != directory);
        let bases = kept.map(|segment| segment.base().get()).collect();
        let mut lost = without_segments(&doubtful, &bases, engine.directories.segment_len());
        lost.extend(numbers(&missing));
        lost.extend(lost_prefixes(engine, directory));
        return Ok(Abandoned { lost, doubtful: Vec::new() });
    }
    let unknown = snapshot.gaps_in(engine.log.start()..Position::MAX_STORED);
    let lost = without(&missing, &unknown);
    if directory.is_none_or(|id| engine.directories.drives().is_unlisted(id)) {
        let open = without(&missing, &engine.directories.registry().lost_positions());
        doubtful.extend(numbers(&without(&open, &lost)));
        for prefix in
            snapshot.prefixes().iter().filter(|one| one.source.is_none() && !one.is_lost())
        {
            doubtful.push(prefix.range.start.get()..prefix.range.end.get());
        }
    }
    let mut lost = numbers(&lost);
    lost.extend(lost_prefixes(engine, directory));
    Ok(Abandoned { lost, doubtful })
}

/// Reserves the offsets that a missing end of the log may have assigned, durably. Returns the
/// position that it has not passed, or 0 if there are no ceilings.
fn reserve_ceilings(engine: &Engine) -> Result<Position> {
    if !engine.log.status.is(LogState::EndMissing) {
        return Ok(Position::ZERO);
    }
    let Some(mut saved) = read_ceilings(&engine.directories)? else {
        return Ok(Position::ZERO);
    };
    let most = engine.segments_end() + MAX_MISSING_SEGMENTS * engine.options.segment_size;
    saved.positions.end = saved.positions.end.min(most);
    let gaps = engine.log.snapshot().gaps_in(engine.log.start()..saved.positions.end);
    let Some(gap) = gaps.last().filter(|gap| saved.positions.start < gap.end) else {
        return Ok(Position::ZERO);
    };
    let room = gaps.iter().map(|gap| gap.end - gap.start).sum::<u64>() / MIN_RECORD_BYTES;
    // A later message shows where its queue ends.
    saved.queues.retain(|(topic, id), ceiling| {
        let queue = engine.queues.find_or_create(topic, *id);
        *ceiling = QueueOffset::new(queue.next() + room).min(*ceiling);
        !queue.first_at(gap.end).is_ok_and(|offset| offset < queue.bounds().max.get())
    });
    Checkpointer::new(engine).reserve_offsets(&saved.queues)?;
    Ok(saved.positions.end)
}

/// Returns the prefixes that no directory can bring back without `directory`. If that is `None`,
/// these are all that are offline, unless their directory is missing.
fn lost_prefixes(engine: &Engine, directory: Option<u64>) -> Vec<Range<u64>> {
    let mut others = engine.directories.registry().directories;
    match directory {
        Some(id) => others.retain(|other| other.id != id),
        None => others.retain(Directory::is_missing),
    }
    let mut lost = Vec::new();
    for prefix in engine.log.snapshot().prefixes() {
        let may_have_it = |other: &Directory| match prefix.source {
            Some(id) => other.id == id,
            None => may_have_old_file(engine, other, prefix.range.start),
        };
        let is_kept = directory.is_none() && prefix.is_readable();
        if !prefix.is_lost() && !is_kept && !others.iter().any(may_have_it) {
            lost.push(prefix.range.clone());
        }
    }
    numbers(&lost)
}

fn may_have_old_file(engine: &Engine, directory: &Directory, base: Position) -> bool {
    if !engine.log.saved.has_failed(directory.id, base) {
        return false;
    }
    let files = engine.directories.drives().files_in(base, |id| id == directory.id);
    directory.is_missing() || !files.is_ok_and(|files| files.is_empty())
}

/// Returns the ranges of the log that have no segment outside of `directory`. If the end may be
/// missing, the last range extends to the first segment in which no position was ever assigned.
fn missing_ranges(
    engine: &Engine,
    directory: Option<u64>,
    was_clean: bool,
    ceiling: Position,
) -> Result<Vec<Range<Position>>> {
    let snapshot = engine.log.snapshot();
    let mut end = engine.log.appended().max(ceiling);
    if let Some(last) = snapshot.last() {
        end = end.max(last.end());
    }
    if engine.log.status.is(LogState::EndMissing) {
        let flushed = engine.log.saved.flushed();
        let len = engine.directories.segment_len();
        let reached = indexed_end(engine, engine.log.appended().max(flushed))?;
        // A killed process may have appended records that are not in any queue yet.
        let unindexed = if was_clean { 0 } else { len };
        end = end.max(Position::new(reached.get().next_multiple_of(len) + unindexed));
    }
    let mut kept = snapshot.segments().to_vec();
    kept.retain(|segment| Some(segment.directory()) != directory);
    // Without segments, the next open cannot tell where the log began.
    let start = if kept.is_empty() { Position::ZERO } else { engine.log.start() };
    Ok(SegmentList::new(kept).gaps_in(start..end))
}

/// Returns the end of the last record that an earlier process has indexed, in a log that is known
/// to have `reached` a position. Index entries have no checksums, so the offset table outvotes the
/// farthest one of a queue, and a single entry counts only within reach of the other evidence.
fn indexed_end(engine: &Engine, reached: Position) -> Result<Position> {
    let table = OffsetTable::read(engine.disk.as_ref(), &engine.root)?;
    let (saved, known) = table.map(|table| (table.position, table.queues)).unwrap_or_default();
    let mut ends = LastEntries::read(&engine.queues)?.ends(&known);
    let farthest = ends.pop().unwrap_or(Position::ZERO);
    let confirmed = ends.pop().unwrap_or(Position::ZERO).max(saved).max(reached);
    // Before a record gets its entry, all but the last segments before it have theirs. The record
    // may begin another segment, and a padding may precede them.
    let reach = (MAX_UNINDEXED_SEGMENTS + 2) * engine.options.segment_size;
    Ok(farthest.clamp(confirmed, confirmed + reach))
}

/// Returns the offset of each queue after the last one that it has assigned.
fn assigned_ends(engine: &Engine) -> Result<NextOffsets> {
    let mut ends = NextOffsets::new();
    for queue in engine.queues.all() {
        let end = assigned_end(engine, &queue)?.max(QueueOffset::new(queue.next()));
        ends.insert((queue.topic().to_owned(), queue.id()), end);
    }
    Ok(ends)
}

/// Moves the ends of the log and of the queues past everything that was lost.
fn continue_after_loss(engine: &Engine) -> Result<()> {
    let mut ends = assigned_ends(engine)?;
    // The appends that were assigned these offsets.
    engine.log.wait_for_appends();
    if needs_reopening(engine) {
        engine.index_to(engine.log.appended())?;
        // The queues may have entries that are not durable, so the offsets of all are saved.
        return Checkpointer::new(engine).reserve_offsets(&ends);
    }
    if let Some(lost) = engine.directories.registry().lost_positions().last() {
        engine.log.continue_after(engine.disk.as_ref(), lost)?;
    }
    engine.flush_and_index_to(engine.log.appended())?;
    // Only the queues whose last messages are lost need a reservation.
    ends.retain(|(topic, id), end| {
        engine.queues.find(topic, *id).is_some_and(|queue| queue.bounds().max < *end)
    });
    Checkpointer::new(engine).reserve_offsets(&ends)?;
    if engine.log.status.is(LogState::EndMissing) {
        let _indexing = engine.indexer.lock();
        for queue in engine.queues.all() {
            queue.trim(QueueOffset::ZERO, engine.log.start())?;
        }
    }
    fill_lost_offsets(engine);
    Ok(())
}

/// Adds fillers for lost messages at the ends of the queues, so that readers find them before
/// the next append.
pub(crate) fn fill_lost_offsets(engine: &Engine) {
    let _indexing = engine.indexer.lock();
    // The next message of a queue may be among the records that are not indexed yet.
    let position = engine.indexed();
    let segment_len = engine.options.segment_size;
    if engine.options.read_only || position.get() < segment_len {
        return;
    }
    let next = IndexEntry { position, ..IndexEntry::FILLER };
    engine.queues.fill_reserved(&engine.queues.all(), IndexEntry::filler_before(next, segment_len));
}

/// Makes the losses of a store that was just opened visible to readers, and logs them.
pub fn announce_losses(engine: &Engine) {
    let is_writer = !engine.options.read_only && !engine.log.status.is(LogState::EndMissing);
    // In queues that were rebuilt without a disk, the last messages may only be offline.
    let knows_offline = engine.log.gaps_are_lost() || !engine.checkpoints.built_with_gaps();
    if is_writer && knows_offline && !lost_gaps(engine).is_empty() {
        fill_lost_offsets(engine);
    }
    if is_writer
        && let Err(error) = engine.directories.exclusively(|change| forget_present(engine, change))
    {
        log::warn!("cannot record yet that lost segments are back: {error}");
    }
    let has_file = matches!(engine.disk.stat(&losses_path(engine)), Ok(Some(_)));
    if !has_file && lost_gaps(engine).is_empty() {
        return;
    }
    match reconcile_losses(engine) {
        Ok(true) if is_writer => log_losses(engine),
        Ok(_) => {}
        Err(error) => log::warn!("cannot list the lost messages: {error}"),
    }
}

fn log_losses(engine: &Engine) {
    match report_losses(engine) {
        Ok(losses) => losses.iter().for_each(|loss| log::warn!("{loss}")),
        Err(error) => log::warn!("cannot list the lost messages: {error}"),
    }
}

/// Returns the end of the head of the padding of a finished segment, or `None` if the records
/// between `from` and it are not all valid.
fn scan_to_padding(segment: &Arc<Segment>, from: Position) -> Result<Option<Position>> {
    let mut scan = Scan::new(SegmentList::new(vec![Arc::clone(segment)]), from);
    let mut end = from + PADDING_BYTES;
    scan.run(&mut |view| {
        end += u64::from(view.size());
        Ok(())
    })?;
    if scan.position() != segment.end() {
        return Ok(None);
    }
    Ok(Some(end.min(segment.end())))
}

/// Returns why a directory cannot be removed even without segments: a file in any directory has yet
/// to be sealed, or the opening has passed over one of its own for an offline copy that may not
/// exist.
#[must_use]
pub fn why_still_needed(engine: &Engine, directory: &Directory) -> Option<&'static str> {
    let log = &engine.log;
    for range in engine.directories.registry().unsealed {
        let base = Position::new(range.end.saturating_sub(engine.options.segment_size));
        // The removal of any directory would abandon it.
        let is_other =
            |error: Error| !error.path().is_some_and(|at| at.starts_with(&directory.path));
        if unsealed_file(&engine.directories, base).map_or_else(is_other, |file| file.is_some()) {
            return Some(
                "a segment that was missing after a crash is back, and has to be completed first: \
                 make its directory writable, or add one with room",
            );
        }
    }
    for &(_, base) in log.stale_files.iter().filter(|(id, _)| *id == directory.id) {
        let lost = engine.directories.registry().lost_positions();
        let is_lost = lost.iter().any(|range| range.contains(&base));
        if base >= log.start() && log.snapshot().find(base).is_none() && !is_lost {
            return Some(
                "the directory may have the only file of an offline segment: bring the missing \
                 directories back and reopen the store, remove them first, or repair the store",
            );
        }
    }
    None
}

#[cfg(test)]
#[path = "abandon_tests.rs"]
mod tests;
