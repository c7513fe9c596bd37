//! Writes the log of a backup, which has the bytes of another one at the same positions.
//!
//! What the other log could not supply becomes fillers within a segment, an early padding at its
//! end, or a lost range of whole segments. Only the healer changes that later. The records of a
//! forgotten topic become fillers when its name is used again.

use std::collections::BTreeSet;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::base::ranges::without;
use crate::engine::Engine;
use crate::engine::append::append_at;
use crate::engine::background::Checkpointer;
use crate::engine::damage::review_damage;
use crate::engine::deletions::records_end;
use crate::engine::losses::{
    LossList, adopt_losses, describe, lost_gaps, missing_in, record_fillers,
};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::is_erased;
use crate::index::consume_queue::{ConsumeQueue, MAX_EXPECTED_GAP, MAX_GAP, release};
use crate::log::{Ancestry, MIN_FILLER_BYTES, Purpose, filler};
use crate::maintenance::heal::{Source, erase, heal_ranges, needs};
use crate::maintenance::loss::{fill_lost_offsets, offline_positions};
use crate::record::MessageView;

/// The usual length of the fillers of a long range.
const FILLER_BYTES: u64 = 256 << 10;

/// The log of a backup during an update. Requires: no other thread appends. After an error, each
/// call may be repeated.
#[derive(Clone, Copy, Debug)]
pub struct BackupLog<'a> {
    engine: &'a Engine,
    source: &'a Engine,
}

impl<'a> BackupLog<'a> {
    /// Marks the log as a copy, durably.
    pub fn begin(engine: &'a Engine, source: &'a Engine, ancestry: Ancestry) -> Result<Self> {
        engine.log.admit(Purpose::Maintenance)?;
        engine.log.lineage.save(ancestry)?;
        // The records of another log would pass them.
        engine.log.ceilings.stop()?;
        Ok(Self { engine, source })
    }

    /// Continues in the segment of `position`.
    pub fn enter_segment(self, position: Position) -> Result<()> {
        let start = self.source.log.start();
        let log = &self.engine.log;
        let base =
            Position::new(position.get() - position.get() % self.engine.options.segment_size);
        if base <= log.appended() {
            return log.raw().open_segment();
        }
        let next = log.snapshot().last().map_or(Position::ZERO, |last| last.end());
        if next == base {
            log.end_segment(Purpose::Copy)?;
        } else if next == Position::ZERO && base <= start {
            log.raw().start_at(base, Purpose::Copy)?;
        } else {
            self.skip(next..base)?;
            if next == Position::ZERO {
                log.remove_before(start);
            }
        }
        self.engine.flush_and_index_to(base)?;
        Checkpointer::new(self.engine).write(false)
    }

    /// Leaves out whole segments. Once the registry says so, an opening does the rest.
    fn skip(self, gap: Range<Position>) -> Result<()> {
        let Engine { log, directories, disk, losses, .. } = self.engine;
        log.flush_to(log.appended())?;
        if let Some(last) = log.snapshot().last() {
            last.sync_name()?;
        }
        let kept = gap.start.max(self.source.log.start())..gap.end;
        let missing = without(&[kept], &self.source.directories.registry().expired_positions());
        let numbers = |range: &Range<Position>| range.start.get()..range.end.get();
        directories.begin_change()?.save_registry(|registry| {
            registry.add_lost(&[numbers(&gap)]);
            registry.expired.extend(without(slice::from_ref(&gap), &missing).iter().map(numbers));
            registry.expired.retain(|range| log.start().get() < range.end);
        })?;
        log.continue_after(disk.as_ref(), &gap)?;
        losses.count_change();
        // An offset table without a last record has the queues rebuilt.
        let base = Position::new(gap.end.get() - directories.segment_len());
        self.engine.indexer.restore_last(Position::ZERO, (base, 0));
        log.raw().open_segment()
    }

    /// Appends fillers up to `position`, which is in the last segment. Returns false if the log
    /// does not end there afterwards, because no filler is that short.
    pub fn fill_to(self, position: Position, store_ms: i64) -> Result<bool> {
        loop {
            let end = self.engine.log.appended();
            let left = position.since(end);
            if left < MIN_FILLER_BYTES {
                return Ok(end == position);
            }
            let len = if left < 2 * FILLER_BYTES { left } else { FILLER_BYTES };
            self.append(end, &filler(len, end, store_ms)?)?;
        }
    }

    /// Appends valid records at `position`, the end of the log, and indexes them.
    pub fn append(self, position: Position, records: &[u8]) -> Result<()> {
        let end = position + records.len() as u64;
        if self.engine.log.appended() != end {
            self.engine.log.admit(Purpose::Copy)?;
            append_at(self.engine, position, records, Purpose::Copy)?;
        }
        self.engine.flush_and_index_to(end)
    }

    /// Returns true if a message at `offset` needs [`BackupLog::expect_gap`], or else would be
    /// taken for corrupt.
    #[must_use]
    pub fn is_far_ahead(queue: &ConsumeQueue, offset: QueueOffset) -> bool {
        offset.get().saturating_sub(queue.bounds().max.get()) > MAX_GAP
    }

    /// Lets a queue continue at `offset`, also after a crash.
    ///
    /// # Errors
    /// `TooLarge` if no consume queue can have such a gap.
    pub fn expect_gap(self, queue: &ConsumeQueue, offset: QueueOffset) -> Result<()> {
        let gap = offset.get().saturating_sub(queue.bounds().max.get());
        if gap > MAX_EXPECTED_GAP && queue.had_messages() {
            let text = format!("the backup has missed too many messages of {}", queue.topic());
            let error = Error::new(ErrorKind::TooLarge, text).with_advice("begin a new backup");
            return Err(error.at(&self.engine.root).with_offset(gap).with_limit(MAX_EXPECTED_GAP));
        }
        queue.expect_gap(offset);
        self.engine.log.flush_to(self.engine.log.appended())?;
        let ends = NextOffsets::from([((queue.topic().to_owned(), queue.id()), offset)]);
        Checkpointer::new(self.engine).reserve_offsets(&ends)
    }

    /// Returns true if the source, whose log begins at `start`, has given up all records that the
    /// backup has of a queue. It has deleted them, or it is another backup and has erased them.
    pub fn is_only_holder(self, queue: &ConsumeQueue, start: Position) -> Result<bool> {
        if records_end(self.engine, queue)? <= start {
            return Ok(true);
        }
        let Some(last) = release::position_before(queue, u64::MAX) else { return Ok(false) };
        let mut reader = self.source.log.reader();
        match reader.record(last) {
            Ok(Some(span)) => {
                Ok(MessageView::parse(reader.bytes(span)).is_ok_and(|view| is_erased(&view)))
            }
            Err(error) if reader.lost_range(last).is_none() => Err(error),
            Ok(None) | Err(_) => Ok(false),
        }
    }

    /// Returns the bases of the segments with the records of a queue, deleted or not.
    pub fn segments_of(self, queue: &ConsumeQueue) -> Result<BTreeSet<Position>> {
        let len = self.engine.options.segment_size;
        let mut bases = BTreeSet::new();
        let start = self.engine.log.start();
        let mut next = queue.bracket(start, queue.entry_bounds().min.get())?.1;
        while let Some((offset, entry)) = next {
            // A corrupt entry may point to a deleted segment.
            let base = Position::new(entry.position.max(start).get() / len * len);
            bases.insert(base);
            next = queue.bracket(base + len, offset + 1)?.1;
        }
        Ok(bases)
    }

    /// Moves the records of some queues from the segment at `base` to a saved file, and leaves
    /// fillers. The caller then resets those queues.
    pub fn erase(self, base: Position, queues: &NextOffsets) -> Result<()> {
        erase(self.engine, base, &|view| {
            view.has_index_entry() && queues.contains_key(&(view.topic().to_owned(), view.queue()))
        })
    }

    /// Removes queues from the list of losses, which would otherwise reserve their old offsets.
    pub fn forget_losses(self, queues: &NextOffsets) -> Result<()> {
        let mut list = LossList::lock(self.engine);
        let mut ranges = list.ranges(&lost_gaps(self.engine))?.to_vec();
        if ranges.is_empty() {
            return Ok(());
        }
        ranges.retain_mut(|range| {
            range.keep_after(|range| {
                range.runs.retain(|(name, _)| !queues.contains_key(name));
            })
        });
        list.known.ranges = Some(Arc::new(ranges));
        list.save()
    }

    /// Notes durably that a range is about to be left out.
    pub fn omit(self, range: &Range<Position>) -> Result<()> {
        let log = &self.engine.log;
        let mut ancestry = log.lineage.get().expect("the log is a copy");
        let new = range.start.max(log.appended())..range.end;
        let expired = self.source.directories.registry().expired_positions();
        let new = without(&without(&[new], &expired), &ancestry.omitted);
        ancestry.omitted.extend(new);
        ancestry.omitted.sort_by_key(|range| range.start);
        log.lineage.save(ancestry)
    }

    /// Lists the messages that were left out as lost. Requires: the queues have their ends.
    pub fn save_losses(self) -> Result<()> {
        let engine = self.engine;
        let gaps = lost_gaps(engine);
        let omitted = engine.log.lineage.get().expect("the log is a copy").omitted;
        if gaps.is_empty() && omitted.is_empty() {
            return Ok(());
        }
        let missing = without(&gaps, &engine.directories.registry().expired_positions());
        adopt_losses(engine, &missing, missing_in(self.source, &missing)?)?;
        let filled = without(&omitted, &gaps);
        record_fillers(engine, &filled, describe(self.source, &filled)?)?;
        if !gaps.is_empty() && engine.log.gaps_are_lost() && self.source.log.lineage.is_backup() {
            // An opening of the restored store only does this if it has all disks.
            fill_lost_offsets(engine);
        }
        Ok(())
    }

    /// Returns the ranges that the backup lacks, and that are offline in the source.
    #[must_use]
    pub fn awaited(self) -> Vec<Range<Position>> {
        let lacking = needs(self.engine);
        without(&lacking, &without(&lacking, &offline_positions(self.source)))
    }

    /// Adds what earlier updates had to leave out, and replaces what is known to be damaged, as far
    /// as the source has it now. Returns the number of segments that have changed. Calls `prepare`
    /// first if any may change.
    pub fn heal(self, prepare: impl FnOnce() -> Result<()>) -> Result<u64> {
        review_damage(self.engine);
        let deleted = Position::ZERO..self.source.log.start();
        // Its list of damage may be outdated, so those records are tried.
        let damaged = self.source.log.damage.ranges().into_iter().map(|range| range.positions);
        let absent = without(&needs(self.source), &Vec::from_iter(damaged));
        let ranges = without(&without(&needs(self.engine), &[deleted]), &absent);
        if ranges.is_empty() {
            return Ok(0);
        }
        prepare()?;
        Ok(heal_ranges(self.engine, &ranges, &[&self], None)?.segments)
    }
}

/// All that the backup has passed is durable in its source, even if a reader cannot tell yet.
impl Source for BackupLog<'_> {
    fn name(&self) -> String {
        self.source.root.display().to_string()
    }

    fn read(&self, positions: Range<Position>) -> Result<Vec<u8>> {
        if positions.end <= self.source.log.flushed() {
            return Source::read(self.source, positions);
        }
        self.source.log.raw().read(positions)
    }

    fn is_original(&self) -> bool {
        true
    }
}
