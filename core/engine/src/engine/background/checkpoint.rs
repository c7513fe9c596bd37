//! Checkpoints: save how far the log and its queues are durable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::clock_steps::ClockStep;
use crate::base::offsets::{ClockJump, NextOffsets, Position};
use crate::base::sync::MutexGuard;
use crate::directory::{
    ChangeGuard, has_manifests, outdate_logged, save_manifests_now, set_manifest_ends,
};
use crate::disk::slots::Slots;
use crate::engine::Engine;
use crate::engine::background::{Next, Step};
use crate::engine::ceilings::{lower_ceilings, renew_ceilings};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::files::{CATALOGUE, OFFSET_TABLE, private_dir, rebuilding_bad_files};
use crate::index::checkpoint::{
    Floors, OffsetTable, RocketmqCheckpoint, decode_catalogue, encode_catalogue,
};
use crate::index::consume_queue::shortfall::{self, Shortfall};
use crate::index::consume_queue::{
    Bounds, IndexEntry, backfill, backfill_end, find_min_until, find_origins, forget, is_forgotten,
    release, shorten,
};
use crate::index::key_index::{Catalogue, Shape};
use crate::log::{Log, LogState, Purpose};
use crate::options::millis;

/// Time after which even a small advance of `flushed` is saved, in milliseconds.
const WATERMARKS_MS: u64 = 5000;

/// The holder of the checkpoint lock. Each of its operations releases the lock when it returns.
///
/// Cleaning writes checkpoints too. Without the lock, an older checkpoint could replace a newer
/// one, or one could be written before the flushes that another one began are complete.
#[derive(Debug)]
pub struct Checkpointer<'a> {
    engine: &'a Engine,
    floors: MutexGuard<'a, Option<Floors>>,
}

/// What follows a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Occasion {
    /// The store continues.
    Running,
    /// The store is closed cleanly.
    Closing,
    /// The files of the queues are replaced. Until the next checkpoint, neither an opening nor a
    /// verification may rely on them.
    Rewriting,
}

impl<'a> Checkpointer<'a> {
    /// Takes the checkpoint lock.
    #[must_use]
    pub fn new(engine: &'a Engine) -> Self {
        Self { engine, floors: engine.checkpoints.floors.lock() }
    }

    /// Writes a checkpoint. `clean` marks the store as closed cleanly.
    ///
    /// # Errors
    /// The previous checkpoint remains valid after an error.
    pub fn write(mut self, clean: bool) -> Result<()> {
        self.save(if clean { Occasion::Closing } else { Occasion::Running })
    }

    /// Deletes the files of queues that no longer need any. Returns true if there were some.
    ///
    /// A checkpoint comes first: an older offset table would ask for these files.
    pub(crate) fn release_queues(mut self) -> Result<bool> {
        let engine = self.engine;
        let unused = release::unused(&engine.queues, is_log_whole(engine))?;
        if unused.is_empty() {
            return Ok(false);
        }
        self.save(Occasion::Running)?;
        release::delete_files(&engine.queues, &unused).map(|()| true)
    }

    /// Rewrites the consume queues in files of `len` bytes, and writes a checkpoint. Requires: all
    /// queues are open.
    pub(crate) fn shorten_queue_files(mut self, change: &ChangeGuard<'_>, len: u64) -> Result<()> {
        let engine = self.engine;
        // A file that a power failure brought back would have the wrong length.
        release::sync_deletions(&engine.queues)?;
        self.save(Occasion::Rewriting)?;
        let mut outcome = change.save_registry(|registry| registry.queue_file_len = len).map(drop);
        if outcome.is_ok() {
            outcome = shorten::shorten_files(&engine.queues, len, engine.entry_limit());
        }
        outcome.and(self.save(Occasion::Running))
    }

    /// Writes a checkpoint after which the offset table and the floors lack exactly the queues that
    /// are being forgotten.
    pub(crate) fn omit_forgotten(mut self) -> Result<()> {
        // After the final checkpoint, the files belong to the next process that opens the store.
        self.engine.check_open()?;
        outdate_logged(&self.engine.directories);
        self.floors.iter_mut().for_each(Floors::set_stale);
        self.save(Occasion::Running)?;
        if self.floors.as_ref().is_some_and(Floors::is_kept) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Io, "cannot replace the offset floors").at(&self.engine.root))
    }

    /// Has queues without records continue at lower offsets, also in the offset table and the
    /// floors. After an error, they may do so only in memory.
    pub(crate) fn reset_queues(mut self, offsets: &NextOffsets) -> Result<()> {
        self.engine.check_open()?;
        // An older offset table would ask for their files.
        self.save(Occasion::Running)?;
        forget::reset(&self.engine.queues, offsets)?;
        self.omit_forgotten()
    }

    fn save(&mut self, occasion: Occasion) -> Result<()> {
        let clean = occasion == Occasion::Closing;
        let engine = self.engine;
        let checkpoints = &engine.checkpoints;
        // Segments that were deleted on a full disk may not be indexed yet. The offset table must
        // cover their records, or their queue offsets would be assigned again.
        engine.index_to(engine.log.start())?;
        // The order matters: first the position, then the queue offsets, then the flushes. The
        // offset table then covers records that were indexed before it was built and are durable
        // before it is written.
        // With the index lock held, the key index is never ahead of the queues.
        let indexing = engine.indexer.lock();
        let (position, last) = engine.indexer.progress();
        let times = engine.queues.times().saved();
        let has_all_keys = engine.log.damage.with_scrub(|scrub| scrub.without_keys.is_empty());
        let keys = if has_all_keys { engine.keys.begin_sync(clean) } else { None };
        drop(indexing);
        let start = engine.queues.start();
        let unreadable = shortfall::unreadable(&engine.queues);
        let backfill = backfill::remaining(&engine.queues);
        let mut queues = engine.queues.bounds();
        let backfill = backfill::with_skipped(&engine.queues, backfill);
        let lacks_starts = keep_former_starts(engine, &mut queues);
        let reservations = engine.queues.reservations();
        engine.flush_behind_appender()?;
        engine.write_entries(may_retry_queues(engine));
        let shortfall =
            Shortfall { last, unwritten: shortfall::unwritten(&engine.queues), unreadable };
        // RocketMQ has to rebuild the queues if index entries are only in memory.
        let last = last.filter(|_| shortfall.unwritten.is_empty());
        engine.queues.sync()?;
        debug_assert!(position <= engine.log.flushed(), "a checkpoint covers only durable records");
        // An offset table without a last record matches no log that has any, so the next open
        // rebuilds the queues. See `Checkpoints::built_with_gaps`.
        let needs_rebuild =
            lacks_starts || checkpoints.built_with_gaps() || engine.queues.has_lost_file();
        let shortfall = match occasion {
            // It stands for all queues. Their ends still serve an opening that lacks a directory.
            Occasion::Rewriting => Some(Shortfall { last: shortfall.last, ..Shortfall::default() }),
            _ => Some(shortfall).filter(|shortfall| !shortfall.is_empty()),
        };
        let mut table = OffsetTable {
            position,
            start,
            last: last.filter(|_| !needs_rebuild && shortfall.is_none()),
            min_until: find_min_until(&engine.queues, &queues),
            origins: find_origins(&engine.queues, &queues),
            shortfall: shortfall.filter(|_| !needs_rebuild),
            queues,
            times,
            backfill,
        };
        if checkpoints.built_with_gaps() && engine.log.status.is(LogState::EndMissing) {
            // Offline records may have later offsets. So the table must not reach the end of the
            // log, or the next opening would append after its offsets.
            table.position = Position::new(position.get().saturating_sub(1)).max(start);
        }
        let offset_table = table.encode();
        // The start of the log goes first: the offset table, whose minimum offsets follow from it,
        // must not be ahead of it.
        engine.log.save_watermarks(clean)?;
        // The queues may have grown past `position`, and readers must be able to follow them.
        engine.log.acks.sync()?;
        let disk = engine.disk.as_ref();
        lower_rocketmq_time(engine, table.last)?;
        let path = private_dir(&engine.root).join(OFFSET_TABLE);
        write_metadata(engine, || disk.replace(&path, &offset_table))?;
        checkpoints.offset_table.store(position.get(), Ordering::Release);
        lower_ceilings(engine, Some(&table));
        let durable = position.min(engine.log.durable());
        // This is only a second copy: the table has the offsets of empty queues, and other
        // reservations were saved when they were made.
        if let Some(file) = self.floors.as_mut()
            && let Err(error) = file.keep(disk, durable, &reservations, table.max_bounds_len())
        {
            log::debug!("cannot update the offset floors: {error}");
        }
        self.note_ends();
        let mut index_ms = None;
        if let Some(catalogue) = keys {
            match self.write_catalogue(&catalogue) {
                Ok(()) => index_ms = Some(catalogue.full_ms),
                // The next open only has to read more of the log.
                Err(error) => log::warn!("cannot write the key index catalogue: {error}"),
            }
        }
        write_metadata(engine, || RocketmqCheckpoint::write(disk, &engine.root, last, index_ms))?;
        engine.directories.reserve().refill();
        Ok(())
    }

    /// Makes the key index durable and then writes its catalogue. The offset table must have been
    /// written before: the next open uses it to check whether the catalogue matches the log.
    fn write_catalogue(&self, catalogue: &Catalogue) -> Result<()> {
        let engine = self.engine;
        engine.keys.sync()?;
        if !engine.checkpoints.built_with_gaps() {
            save_catalogue(engine, catalogue)?;
        }
        engine.keys.set_synced(catalogue);
        Ok(())
    }

    /// Calls `change` while no catalogue is written, and the key index is not discarded.
    pub(crate) fn exclusively<T>(self, change: impl FnOnce() -> Result<T>) -> Result<T> {
        self.engine.check_open()?;
        change()
    }

    /// Discards a corrupt key index, so that the index step rebuilds it. The lock keeps a
    /// concurrent checkpoint from writing the old catalogue again.
    ///
    /// # Errors
    /// `Closed`, or an error of removing the catalogue. The key index is unchanged then.
    pub fn rebuild_keys(self) -> Result<()> {
        let shape = self.engine.keys.shape();
        self.rebuild_keys_as(shape)
    }

    /// Like [`Checkpointer::rebuild_keys`], in files of another shape.
    pub(crate) fn rebuild_keys_as(self, shape: Shape) -> Result<()> {
        let engine = self.engine;
        // After the final checkpoint, the files belong to the next process that opens the store.
        engine.check_open()?;
        let _indexing = engine.indexer.lock();
        let dir = private_dir(&engine.root);
        let path = dir.join(CATALOGUE);
        if engine.keys.is_writable() && engine.disk.stat(&path)?.is_some() {
            engine.disk.remove(&path)?;
            engine.disk.sync_dir(&dir)?;
        }
        engine.keys.rebuild_from(engine.log.start(), shape);
        engine.log.damage.with_scrub(|scrub| {
            scrub.key_damage = None;
            scrub.without_keys.clear();
        });
        Ok(())
    }

    /// Removes the segments below `start` from the log although there is no room for an offset
    /// table. Writes only the next offset of each queue, in space that was reserved ahead: no other
    /// file contains the offset of a queue whose last records are deleted. The index entries stay
    /// in memory, so that the queues continue after them. The lock keeps a concurrent checkpoint
    /// from erasing these offsets after writing an older offset table.
    ///
    /// # Errors
    /// An error of flushing, indexing or writing the offsets. The log is unchanged then.
    pub(crate) fn remove_segments(mut self, start: Position) -> Result<Vec<Arc<Segment>>> {
        let engine = self.engine;
        let queues = engine.queues.ends();
        // An append that was assigned one of these offsets may still be running. Its record has to
        // be in the log and durable.
        engine.log.wait_for_appends();
        let position = engine.log.appended();
        engine.log.flush_to(position)?;
        self.write_floors(&OffsetTable::of_bounds(position.min(engine.log.durable()), queues))?;
        sync_last_name(&engine.log)?;
        let _indexing = engine.indexer.lock();
        let mut position = engine.indexed().max(engine.log.start());
        while position < start {
            position = engine.log.walk_chunk(position, &mut |view| engine.queues.apply(view))?.end;
        }
        Ok(engine.log.remove_before(start))
    }

    /// Reserves the offsets below `ends`, durably. Requires: the log is durable, and no thread
    /// appends.
    pub fn reserve_offsets(mut self, ends: &NextOffsets) -> Result<()> {
        let engine = self.engine;
        for ((topic, id), &end) in ends {
            engine.queues.raise_next(topic, *id, end);
        }
        outdate_logged(&engine.directories);
        let table = OffsetTable::of_ends(engine.log.durable(), &engine.queues.reservations());
        self.note_ends();
        self.write_floors(&table)
    }

    /// Has the next manifests include the queue ends that the log does not show, or soon will not.
    fn note_ends(&self) {
        let Engine { checkpoints, directories, queues, .. } = self.engine;
        if !has_manifests(directories) {
            return;
        }
        let start = Position::new(checkpoints.next_start.load(Ordering::Relaxed));
        let mut ends = NextOffsets::new();
        if queues.start() < start {
            for queue in queues.all().iter().filter(|queue| !is_forgotten(queue)) {
                let end = queue.reserved_end();
                let last = release::position_before(queue, end.get());
                if end.get() > 0 && last.is_none_or(|last| last < start) {
                    ends.insert((queue.topic().to_owned(), queue.id()), end);
                }
            }
        }
        ends.extend(queues.reservations());
        set_manifest_ends(directories, OffsetTable::of_ends(Position::ZERO, &ends).encode());
    }

    /// Writes the next offsets of the queues to the space that was reserved for them.
    fn write_floors(&mut self, table: &OffsetTable) -> Result<()> {
        let Engine { disk, directories, .. } = self.engine;
        let file = self.floors.as_mut().expect("a store that saves offsets is writable");
        directories.write_with_reserve(|| file.write(disk.as_ref(), table))
    }
}

/// Returns the saved catalogue of the key index, if it is valid.
pub(crate) fn read_catalogue(engine: &Engine) -> Result<Option<Catalogue>> {
    let bytes = engine.disk.read(&private_dir(&engine.root).join(CATALOGUE))?;
    Ok(bytes.as_deref().and_then(decode_catalogue))
}

/// Replaces the saved catalogue. Requires: the checkpoint lock is held.
pub(crate) fn save_catalogue(engine: &Engine, catalogue: &Catalogue) -> Result<()> {
    let path = private_dir(&engine.root).join(CATALOGUE);
    engine.disk.replace(&path, &encode_catalogue(catalogue))
}

/// Calls `write`, which replaces a file that can be rebuilt. Neither a full disk nor a bad file
/// may stop checkpoints, because cleaning needs them.
pub(crate) fn write_metadata(engine: &Engine, write: impl Fn() -> Result<()>) -> Result<()> {
    rebuilding_bad_files(engine.disk.as_ref(), &engine.root, || {
        engine.directories.write_with_reserve(&write)
    })
}

/// Updates RocketMQ's checkpoint if its time is later than that of the `last` record of a new
/// offset table. After a crash, that would pass for the work of a broker, and void mirrors.
fn lower_rocketmq_time(engine: &Engine, last: Option<(Position, i64)>) -> Result<()> {
    let Some((_, last_ms)) = last.filter(|_| engine.log.mirrors.is_used()) else { return Ok(()) };
    let disk = engine.disk.as_ref();
    write_metadata(engine, || {
        if RocketmqCheckpoint::read(disk, &engine.root)?.log_time_ms <= last_ms {
            return Ok(());
        }
        RocketmqCheckpoint::write(disk, &engine.root, last, None)
    })
}

/// Returns true if no segment is missing, so that the queues can be rebuilt as they are.
pub(crate) fn is_log_whole(engine: &Engine) -> bool {
    let log = &engine.log;
    log.snapshot().gaps_in(log.start()..log.appended()).is_empty()
        && backfill_end(&engine.queues) == Position::ZERO
        && !log.status.is(LogState::EndMissing)
        && !engine.checkpoints.built_with_gaps()
}

/// Returns true if there are queues that could not be written, and they may try again.
fn may_retry_queues(engine: &Engine) -> bool {
    // The reserve is completed first, because it is not meant for them.
    engine.queues.has_failures() && engine.directories.reserve().refill()
}

/// Returns the growth of the log that justifies the next checkpoint, in bytes.
fn checkpoint_cost(engine: &Engine) -> u64 {
    let bytes = engine.options.checkpoint_bytes;
    let flushes = bytes / 4 * engine.queues.changed() as u64;
    // Idle queues cost only their rows in the offset table.
    let rows = bytes / 1024 * engine.queues.count() as u64;
    bytes + flushes + rows
}

/// Flushes and indexes everything below `start` and saves the queue offsets, before these
/// segments are deleted. No queue offset is then assigned again, and recovery does not need the
/// segments.
///
/// # Errors
/// An error of flushing, indexing or writing a checkpoint. The segments must be kept then.
pub(crate) fn persist_below(engine: &Engine, start: Position) -> Result<()> {
    assert!(start <= engine.log.appended(), "the start of the log never passes its end");
    engine.log.flush_to(start)?;
    sync_last_name(&engine.log)?;
    engine.index_to(start)?;
    if engine.checkpoints.offset_table.load(Ordering::Acquire) < start.get() {
        Checkpointer::new(engine).write(false)
    } else {
        Ok(())
    }
}

/// Gives the other disks the ends of the queues that have no record from `start` on, before the
/// earlier records are deleted. A disk that is too full or sick for that stops no deletion.
pub(crate) fn spread_ends(engine: &Engine, start: Position) {
    // This would open the files of many queues. The logged checkpoint has their ends.
    if has_manifests(&engine.directories) && engine.queues.count() <= engine.queues.few() {
        engine.checkpoints.next_start.store(start.get(), Ordering::Relaxed);
        Checkpointer::new(engine).note_ends();
    }
    save_manifests_now(&engine.directories);
}

/// Writes fillers for reserved offsets, so that a RocketMQ broker does not assign them: it
/// only reads the consume queues. For that reason, also rebuilds those with bad files.
pub fn fill_reserved_offsets(engine: &Engine) -> Result<()> {
    if engine.options.read_only {
        return Ok(());
    }
    for queue in engine.queues.all() {
        queue.open()?;
    }
    let is_complete =
        !engine.log.status.is(LogState::EndMissing) && !engine.checkpoints.built_with_gaps();
    if !is_complete || !engine.queues.lack_last_entries() {
        return Ok(());
    }
    let segment_len = engine.options.segment_size;
    if engine.log.appended().get() < segment_len {
        // A filler refers to the end of an earlier segment.
        engine.log.end_segment(Purpose::Padding)?;
    }
    let position = engine.log.appended();
    engine.log.flush_to(position)?;
    engine.index_to(position)?;
    let _indexing = engine.indexer.lock();
    let next = IndexEntry { position, ..IndexEntry::FILLER };
    engine.queues.fill_reserved(&engine.queues.all(), IndexEntry::filler_before(next, segment_len));
    Ok(())
}

/// Makes the name of the last segment file durable: it marks the position at which the log
/// continues.
///
/// # Errors
/// An error of the disk.
pub(crate) fn sync_last_name(log: &Log) -> Result<()> {
    match log.snapshot().last() {
        Some(last) => last.sync_name(),
        None => Ok(()),
    }
}

/// Returns the step that makes the log and the queues durable up to one position and saves it, for
/// spanlog and for RocketMQ.
///
/// A checkpoint takes about twenty blocks, and more for each queue, so a slow stream gets one only
/// now and then. In between, only the watermarks are saved: they let recovery distinguish
/// corruption from a torn tail. New index entries are written without a flush, less often the more
/// queues have some.
///
/// `save_derived` precedes each checkpoint, and saves what the caller has derived from the log:
/// recovery no longer verifies those records afterwards.
pub fn checkpoint_step(engine: Arc<Engine>, save_derived: impl Fn() + Send + 'static) -> Step {
    // The state at the last checkpoint.
    let mut written: Option<Progress> = None;
    // When the step last ran, wrote index entries, and saved the watermarks.
    let mut entries_ms: Option<i64> = None;
    let mut ran_ms: Option<i64> = None;
    let mut saved_ms: Option<i64> = None;
    Box::new(move |now_ms| {
        let interval = millis(engine.options.checkpoint_interval);
        // A background thread runs its step every second, however long the interval is.
        if let Some(ran_ms) = ran_ms
            && ran_ms.abs_diff(now_ms) < interval
            && engine.options.background
        {
            return Ok(Next::At(ran_ms.saturating_add_unsigned(interval)));
        }
        let retries = may_retry_queues(&engine);
        // The files tell which messages were lost if a disk is missing after a crash.
        let seconds = entries_ms.get_or_insert(now_ms).abs_diff(now_ms) / 1000;
        if are_entries_due(&engine, seconds) {
            engine.write_entries(retries);
            entries_ms = Some(now_ms);
        } else if retries {
            engine.write_failed_entries();
        }
        if retries && !engine.queues.has_failures() {
            written = None;
        }
        lower_ceilings(&engine, None);
        if let Err(error) = renew_ceilings(&engine) {
            log::debug!("cannot renew the ceilings yet: {error}");
        }
        let progress = Progress::of(&engine);
        if written.is_none_or(|written| is_checkpoint_due(&engine, written, progress)) {
            save_derived();
            Checkpointer::new(&engine).write(false)?;
            written = Some(progress);
        } else if are_watermarks_due(&engine, saved_ms, now_ms) {
            engine.log.save_watermarks(false)?;
            saved_ms = Some(now_ms);
        }
        ran_ms = Some(now_ms);
        Ok(Next::At(now_ms.saturating_add_unsigned(interval)))
    })
}

/// What a checkpoint saves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Progress {
    start: Position,
    indexed: Position,
    keys: Position,
    backfill_end: Position,
    jump: Option<ClockJump>,
    clock_step: Option<ClockStep>,
}

impl Progress {
    fn of(engine: &Engine) -> Self {
        let times = engine.queues.times().saved();
        Self {
            start: engine.log.start(),
            indexed: engine.indexed(),
            keys: engine.keys.indexed(),
            backfill_end: backfill_end(&engine.queues),
            jump: times.jump,
            clock_step: times.clock_steps.0.last().copied(),
        }
    }
}

/// Returns true if the entries in memory may be written, `seconds` after the last time.
fn are_entries_due(engine: &Engine, seconds: u64) -> bool {
    let allowed = engine.queues.few() as u64 * seconds.max(1);
    if engine.queues.changed() as u64 <= allowed {
        return true;
    }
    // Counting visits all changed queues, which an idle store does not need.
    let is_behind = engine.checkpoints.written.load(Ordering::Acquire) < engine.indexed().get();
    is_behind && engine.queues.unwritten() as u64 <= allowed
}

fn is_checkpoint_due(engine: &Engine, written: Progress, now: Progress) -> bool {
    if now.start != written.start
        || now.backfill_end != written.backfill_end
        || now.jump != written.jump
        || now.clock_step != written.clock_step
    {
        return true;
    }
    let growth = now.indexed.since(written.indexed).max(now.keys.since(written.keys));
    // RocketMQ recovers only a few segments, and the disk of a finished one may be missing then.
    let len = engine.options.segment_size;
    let has_rolled = now.indexed.get() / len > written.indexed.get() / len;
    has_rolled || now != written && growth >= checkpoint_cost(engine).min(len)
}

fn are_watermarks_due(engine: &Engine, saved_ms: Option<i64>, now_ms: i64) -> bool {
    let saved = engine.log.saved.flushed();
    let growth = engine.log.durable().since(saved);
    let is_old = saved_ms.is_none_or(|ms| ms.abs_diff(now_ms) >= WATERMARKS_MS);
    growth >= Slots::WORTHWHILE_BYTES || growth > 0 && is_old
}

/// Lowers the bounds of the queues whose first records are offline, so that the next rebuild knows
/// of these too. Returns true if there are any.
fn keep_former_starts(engine: &Engine, queues: &mut BTreeMap<(String, u32), Bounds>) -> bool {
    if !engine.checkpoints.built_with_gaps() && !engine.log.status.is(LogState::EndMissing) {
        return false;
    }
    let mut is_changed = false;
    for (name, bounds) in queues {
        if let Some(former) = engine.losses.former_starts.of(name, engine.log.start()) {
            bounds.min = former.min(bounds.min);
            is_changed = true;
        }
    }
    is_changed
}
