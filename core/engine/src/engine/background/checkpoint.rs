//! Checkpoints: save how far the log and its queues are durable.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::clock_steps::ClockStep;
use crate::base::offsets::{ClockJump, NextOffsets, Position};
use crate::disk::slots::Slots;
use crate::engine::Engine;
use crate::engine::background::{Next, Step};
use crate::error::Result;
use crate::files::segment::Segment;
use crate::files::{CATALOGUE, OFFSET_TABLE, private_dir, rebuilding_bad_files};
use crate::index::checkpoint::{OffsetTable, RocketmqCheckpoint, encode_catalogue};
use crate::index::consume_queue::IndexEntry;
use crate::index::key_index::Catalogue;
use crate::log::LogState;
use crate::log::Purpose;
use crate::options::millis;

/// Time after which even a small advance of `flushed` is saved, in milliseconds.
const WATERMARKS_MS: u64 = 5000;

impl Engine {
    /// Writes a checkpoint. `clean` marks the store as closed cleanly.
    ///
    /// # Errors
    /// The previous checkpoint remains valid after an error.
    pub fn write_checkpoint(&self, clean: bool) -> Result<()> {
        let checkpoints = &self.checkpoints;
        // Cleaning writes checkpoints too. Without this lock, an older checkpoint could replace a
        // newer one, or one could be written before the flushes that another one began are
        // complete.
        let mut floors = checkpoints.floors.lock();
        // Segments that were deleted on a full disk may not be indexed yet. The offset table must
        // cover their records, or their queue offsets would be assigned again.
        self.index_to(self.log.start())?;
        // The order matters: first the position, then the queue offsets, then the flushes. The
        // offset table then covers records that were indexed before it was built and are durable
        // before it is written.
        // With the index lock held, the key index is never ahead of the queues.
        let indexing = self.indexer.lock();
        let (position, last) = self.indexer.progress();
        let times = self.queues.times().saved();
        let keys = self.keys.begin_sync(clean);
        drop(indexing);
        let start = self.queues.start();
        let queues = self.queues.bounds();
        let reservations = self.queues.reservations();
        self.flush_behind_appender()?;
        self.write_entries(self.may_retry_queues());
        // If index entries are only in memory, the next open has to rebuild the queues.
        let last = last.filter(|_| !self.queues.has_failures());
        self.queues.sync()?;
        debug_assert!(position <= self.log.flushed(), "a checkpoint covers only durable records");
        // An offset table without a last record matches no log that has any, so the next open
        // rebuilds the queues. See `Checkpoints::built_with_gaps`.
        let known = last.filter(|_| !checkpoints.built_with_gaps() && !self.queues.has_lost_file());
        let table = OffsetTable { position, start, last: known, queues, times };
        let offset_table = table.encode();
        // The start of the log goes first: the offset table, whose minimum offsets follow from it,
        // must not be ahead of it.
        self.log.save_watermarks(clean)?;
        // The queues may have grown past `position`, and readers must be able to follow them.
        self.log.acks.sync()?;
        let disk = self.disk.as_ref();
        let path = private_dir(&self.root).join(OFFSET_TABLE);
        self.write_metadata(|| disk.replace(&path, &offset_table))?;
        checkpoints.offset_table.store(position.get(), Ordering::Release);
        // This is only a second copy: the table has the offsets of empty queues, and other
        // reservations were saved when they were made.
        if let Some(file) = floors.as_mut()
            && let Err(error) = file.keep(disk, position, &reservations, table.max_bounds_len())
        {
            log::debug!("cannot update the offset floors: {error}");
        }
        let index_ms = keys.and_then(|keys| self.write_catalogue(&keys));
        self.write_metadata(|| RocketmqCheckpoint::write(disk, &self.root, last, index_ms))?;
        self.directories.reserve().refill();
        Ok(())
    }

    /// Calls `write`, which replaces a file that can be rebuilt. Neither a full disk nor a bad file
    /// may stop checkpoints, because cleaning needs them.
    fn write_metadata(&self, write: impl Fn() -> Result<()>) -> Result<()> {
        let write = || self.directories.write_with_reserve(&write);
        rebuilding_bad_files(self.disk.as_ref(), &self.root, write)
    }

    /// Returns true if there are queues that could not be written, and they may try again.
    fn may_retry_queues(&self) -> bool {
        // The reserve is completed first, because it is not meant for them.
        self.queues.has_failures() && self.directories.reserve().refill()
    }

    /// Returns the growth of the log that justifies the next checkpoint, in bytes.
    fn checkpoint_cost(&self) -> u64 {
        let bytes = self.options.checkpoint_bytes;
        let flushes = bytes / 4 * self.queues.changed() as u64;
        // Idle queues cost only their rows in the offset table.
        let rows = bytes / 1024 * self.queues.count() as u64;
        bytes + flushes + rows
    }

    /// Makes the key index durable and then writes its catalogue. The offset table must have been
    /// written before: the next open uses it to check whether the catalogue matches the log.
    /// Returns the store time of the last entry in a full index file. A failure only means that the
    /// next open reads more of the log, so it is logged and the checkpoint continues.
    fn write_catalogue(&self, catalogue: &Catalogue) -> Option<i64> {
        let write = || -> Result<()> {
            self.keys.sync()?;
            if !self.checkpoints.built_with_gaps() {
                let path = private_dir(&self.root).join(CATALOGUE);
                self.disk.replace(&path, &encode_catalogue(catalogue))?;
            }
            self.keys.set_synced(catalogue);
            Ok(())
        };
        if let Err(error) = write() {
            log::warn!("cannot write the key index catalogue: {error}");
            return None;
        }
        Some(catalogue.full_ms)
    }

    /// Discards a corrupt key index, so that the index step rebuilds it.
    ///
    /// # Errors
    /// `Closed`, or an error of removing the catalogue. The key index is unchanged then.
    pub fn rebuild_keys(&self) -> Result<()> {
        // A concurrent checkpoint could write the old catalogue again.
        let _checkpointing = self.checkpoints.floors.lock();
        // After the final checkpoint, the files belong to the next process that opens the store.
        self.check_open()?;
        let _indexing = self.indexer.lock();
        let dir = private_dir(&self.root);
        let path = dir.join(CATALOGUE);
        if self.keys.is_writable() && self.disk.stat(&path)?.is_some() {
            self.disk.remove(&path)?;
            self.disk.sync_dir(&dir)?;
        }
        self.keys.rebuild_from(self.log.start());
        Ok(())
    }

    /// Flushes and indexes everything below `start` and saves the queue offsets, before these
    /// segments are deleted. No queue offset is then assigned again, and recovery does not need the
    /// segments.
    ///
    /// # Errors
    /// An error of flushing, indexing or writing a checkpoint. The segments must be kept then.
    pub(crate) fn persist_below(&self, start: Position) -> Result<()> {
        assert!(start <= self.log.appended(), "the start of the log never passes its end");
        self.log.flush_to(start)?;
        self.sync_last_name()?;
        self.index_to(start)?;
        if self.checkpoints.offset_table.load(Ordering::Acquire) < start.get() {
            self.write_checkpoint(false)
        } else {
            Ok(())
        }
    }

    /// Removes the segments below `start` from the log although there is no room for an offset
    /// table. Writes only the next offset of each queue, in space that was reserved ahead: no other
    /// file contains the offset of a queue whose last records are deleted. The index entries stay
    /// in memory, so that the queues continue after them.
    ///
    /// # Errors
    /// An error of flushing, indexing or writing the offsets. The log is unchanged then.
    pub(crate) fn remove_without_checkpoint(&self, start: Position) -> Result<Vec<Arc<Segment>>> {
        // A concurrent checkpoint would erase these offsets after writing an older offset table.
        let mut floors = self.checkpoints.floors.lock();
        let queues = self.queues.ends();
        // An append that was assigned one of these offsets may still be running. Its record has to
        // be in the log and durable.
        self.log.wait_for_appends();
        let position = self.log.appended();
        self.log.flush_to(position)?;
        let offset_table = OffsetTable::of_bounds(position, queues);
        let file = floors.as_mut().expect("a store that deletes segments is writable");
        self.directories.write_with_reserve(|| file.write(self.disk.as_ref(), &offset_table))?;
        self.sync_last_name()?;
        let _indexing = self.indexer.lock();
        let mut position = self.indexed().max(self.log.start());
        while position < start {
            position = self.log.walk_chunk(position, &mut |view| self.queues.apply(view))?.end;
        }
        Ok(self.log.remove_before(start))
    }

    /// Reserves the offsets below `ends`, durably. Requires: the log is durable, and no thread
    /// appends.
    pub fn reserve_offsets(&self, ends: &NextOffsets) -> Result<()> {
        let mut floors = self.checkpoints.floors.lock();
        for ((topic, id), &end) in ends {
            self.queues.raise_next(topic, *id, end);
        }
        let table = OffsetTable::of_ends(self.log.flushed(), &self.queues.reservations());
        let file = floors.as_mut().expect("a store that reserves offsets is writable");
        self.directories.write_with_reserve(|| file.write(self.disk.as_ref(), &table))
    }

    /// Writes fillers for reserved offsets, so that a RocketMQ broker does not assign them: it
    /// only reads the consume queues. For that reason, also rebuilds those with bad files.
    pub fn fill_reserved_offsets(&self) -> Result<()> {
        if !self.options.read_only {
            self.queues.all().iter().try_for_each(|queue| queue.open())?;
        }
        let is_complete =
            !self.log.status.is(LogState::EndMissing) && !self.checkpoints.built_with_gaps();
        if self.options.read_only || !is_complete || !self.queues.lack_last_entries() {
            return Ok(());
        }
        let segment_len = self.options.segment_size;
        if self.log.appended().get() < segment_len {
            // A filler refers to the end of an earlier segment.
            self.log.end_segment(Purpose::Padding)?;
        }
        let position = self.log.appended();
        self.log.flush_to(position)?;
        self.index_to(position)?;
        let _indexing = self.indexer.lock();
        let next = IndexEntry { position, ..IndexEntry::FILLER };
        self.queues.fill_reserved(IndexEntry::filler_before(next, segment_len));
        Ok(())
    }

    /// Makes the name of the last segment file durable: it marks the position at which the log
    /// continues.
    ///
    /// # Errors
    /// An error of the disk.
    pub(crate) fn sync_last_name(&self) -> Result<()> {
        self.log.snapshot().last().map_or(Ok(()), |last| last.sync_name())
    }
}

/// Returns the step that makes the log and the queues durable up to one position and saves it, for
/// spanlog and for RocketMQ.
///
/// A checkpoint takes about twenty blocks, and more for each queue, so a slow stream gets one only
/// now and then. In between, only the watermarks are saved: they let recovery distinguish
/// corruption from a torn tail. New index entries are written without a flush, less often the more
/// queues have some.
pub fn checkpoint_step(engine: Arc<Engine>) -> Step {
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
        let retries = engine.may_retry_queues();
        // The files tell which messages were lost if a disk is missing after a crash.
        let seconds = entries_ms.get_or_insert(now_ms).abs_diff(now_ms) / 1000;
        if are_entries_due(&engine, seconds) {
            engine.write_entries(retries);
            entries_ms = Some(now_ms);
        } else if retries {
            engine.queues.write_failed(engine.entry_limit());
        }
        if retries && !engine.queues.has_failures() {
            written = None;
        }
        let progress = Progress::of(&engine);
        if written.is_none_or(|written| is_checkpoint_due(&engine, written, progress)) {
            engine.write_checkpoint(false)?;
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
        || now.jump != written.jump
        || now.clock_step != written.clock_step
    {
        return true;
    }
    let growth = now.indexed.since(written.indexed).max(now.keys.since(written.keys));
    // RocketMQ recovers only a few segments, so a whole one always justifies a checkpoint.
    now != written && growth >= engine.checkpoint_cost().min(engine.options.segment_size)
}

fn are_watermarks_due(engine: &Engine, saved_ms: Option<i64>, now_ms: i64) -> bool {
    let saved = engine.log.saved.flushed();
    let growth = engine.log.flushed().since(saved);
    let is_old = saved_ms.is_none_or(|ms| ms.abs_diff(now_ms) >= WATERMARKS_MS);
    growth >= Slots::WORTHWHILE_BYTES || growth > 0 && is_old
}
