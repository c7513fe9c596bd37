//! Continues a log after a crash although records since its last checkpoint are offline.
//!
//! The ceilings show which positions and offsets those records may have. The log continues after
//! them, and the queues get placeholders. `engine/bridges.rs` replaces these later
//! (`docs/design/failing-disks.md`).

use std::collections::BTreeMap;
use std::ops::Range;

use crate::base::offsets::{Position, QueueOffset};
use crate::directory::{are_ceilings_void, check_present};
use crate::engine::bridges::read_bridges;
use crate::engine::ceilings::{MAX_MISSING_SEGMENTS, read_ceilings};
use crate::error::{Error, ErrorKind, Result};
use crate::files::ceilings::SavedCeilings;
use crate::files::{BRIDGES, private_dir};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::IndexEntry;
use crate::index::consume_queue::placeholders::added_end;
use crate::record::{MIN_RECORD_BYTES, MessageView};
use crate::recovery::survey::{Survey, fetches_gaps, may_continue_partly};

/// The limit for all queues together. An invalid file must not use up the memory.
const MAX_PLACEHOLDERS: u64 = 1 << 25;

/// The records that recovery has to pass without reading them.
#[derive(Debug)]
pub(crate) struct Bridge {
    /// The queues have the records before this position.
    pub(super) from: Position,
    /// The missing ranges after it, in order. None has parts of two segments.
    gaps: Vec<Range<Position>>,
    ceilings: SavedCeilings,
    /// The position of the last record that was read, by the number of its queue.
    last_read: BTreeMap<u32, Position>,
    placeholders: u64,
}

impl Bridge {
    /// Returns `None` if no directory is missing, or the root cannot tell what may be there.
    /// `restored` is the result of [`Survey::restore_queues`].
    pub(super) fn plan(survey: &Survey, restored: Option<Position>) -> Result<Option<Self>> {
        if survey.clean || fetches_gaps(survey) || !may_continue_partly(survey) {
            return Ok(None);
        }
        let Some(saved) = &survey.watermarks else { return Ok(None) };
        let Some(ceilings) = read_ceilings(&survey.directories)? else {
            return Ok(None);
        };
        let Some(from) = Self::start(survey, restored) else { return Ok(None) };
        let are_current = ceilings.positions.start <= from
            && saved.flushed <= ceilings.positions.end
            && !are_ceilings_void(&survey.directories);
        if !are_current {
            return Ok(None);
        }
        let Some(gaps) = find_gaps(survey, from..ceilings.positions.end) else { return Ok(None) };
        Ok(Some(Self { from, gaps, ceilings, last_read: BTreeMap::new(), placeholders: 0 }))
    }

    /// Returns the position of the last checkpoint, unless a bridge needs a newer one.
    pub(super) fn start(survey: &Survey, restored: Option<Position>) -> Option<Position> {
        let start = survey.watermarks.as_ref().map_or(Position::ZERO, |saved| saved.start);
        let from = restored.unwrap_or_default().max(start);
        let last = survey.offset_table.as_ref().and_then(|table| table.last);
        let registry = survey.directories.registry();
        let mut abandoned = registry.lost.iter().chain(&registry.doubtful);
        let is_current = abandoned.all(|range| range.end <= from.get())
            // Otherwise a RocketMQ broker has continued the log.
            && survey.rocketmq.log_time_ms <= last.map_or(0, |(_, store_ms)| store_ms)
            // Only a log without a checkpoint is replayed as a whole.
            && (restored.is_some() || last.is_none());
        is_current.then_some(from)
    }

    /// Adds the placeholders that precede the next record of the log.
    pub(super) fn lead_to(&mut self, survey: &Survey, view: &MessageView<'_>) -> Result<()> {
        if self.gaps.is_empty() || !view.has_index_entry() {
            return Ok(());
        }
        self.fill(survey, (view.topic(), view.queue()), view.queue_offset(), view.position())?;
        let queue = survey.queues.find_or_create(view.topic(), view.queue());
        self.last_read.insert(queue.number(), view.position());
        Ok(())
    }

    /// Adds the placeholders that follow the records, which end at `end`, and returns where the log
    /// continues.
    ///
    /// # Errors
    /// `Offline` if the bridge would be too short or too long.
    pub(super) fn finish(&mut self, survey: &Survey, end: Position) -> Result<Position> {
        // A segment without a padding ends the log: see `docs/design/failing-disks.md`.
        if survey.snapshot.find(end).is_some() {
            self.gaps.retain(|gap| gap.end <= end);
        }
        let end = self.gaps.last().map_or(end, |gap| gap.end.max(end));
        if !self.gaps.is_empty() {
            for ((topic, id), ceiling) in std::mem::take(&mut self.ceilings.queues) {
                self.fill(survey, (&topic, id), ceiling, end)?;
            }
        }
        survey.queues.publish(Position::ZERO);
        if end < survey.flushed() || self.placeholders > MAX_PLACEHOLDERS {
            check_present(&survey.directories.all(), "the end of the log may be there")?;
            let text = "cannot continue the log without a segment that is not sealed";
            return Err(Error::new(ErrorKind::Offline, text).at(&survey.root));
        }
        Ok(end)
    }

    /// Gives a queue placeholders up to the offset `end`, as far as their records would fit into
    /// the gaps between its last record and the position `before`.
    fn fill(
        &mut self,
        survey: &Survey,
        (topic, id): (&str, u32),
        end: QueueOffset,
        before: Position,
    ) -> Result<()> {
        let queue = survey.queues.find_or_create(topic, id).into_owned();
        let mut first = added_end(&queue);
        if end.get() <= first {
            return Ok(());
        }
        let last = queue.last_position()?.max(self.last_read.get(&queue.number()).copied());
        let gaps = self.gaps.iter().filter(|gap| last < Some(gap.end) && gap.end <= before);
        let Some(gap) = gaps.clone().next() else { return Ok(()) };
        let room: u64 = gaps.map(|gap| (gap.end - gap.start) / MIN_RECORD_BYTES).sum();
        // The queue may have continued after offsets that only the floors have.
        let floors = survey.floors.iter().filter_map(|table| table.queues.get(&(topic.into(), id)));
        let floor = floors.map(|bounds| bounds.max.get()).fold(first, u64::max);
        let end = end.get().min(floor + room);
        if first == 0 {
            first = floor.saturating_sub(room).min(end);
        }
        self.placeholders = self.placeholders.saturating_add(end - first);
        if self.placeholders <= MAX_PLACEHOLDERS {
            let entries = vec![IndexEntry::placeholder(gap.end); (end - first) as usize];
            survey.queues.add(&queue, first, &entries);
            queue.reserve_in_place(QueueOffset::new(end));
        }
        Ok(())
    }

    /// Returns the position of the last placeholder that a queue can have, if any range is missing.
    pub(super) fn last_position(&self) -> Option<Position> {
        self.gaps.last().map(|gap| IndexEntry::placeholder(gap.end).position)
    }

    /// Saves where the queues continue, and adds the ranges to the registry without saving that.
    pub(super) fn record(&self, survey: &Survey) -> Result<()> {
        let Some(last) = self.last_position() else { return Ok(()) };
        let directories = &survey.directories;
        let mut tables = read_bridges(directories)?;
        // An earlier opening may have bridged the same range, and used the following offsets.
        if tables.iter().all(|table| table.position < last) {
            let ends = OffsetTable::of_bounds(last, survey.queues.ends());
            tables.push(OffsetTable { start: survey.flushed(), ..ends });
        }
        let bytes: Vec<_> = tables.iter().flat_map(OffsetTable::encode).collect();
        let path = private_dir(&survey.root).join(BRIDGES);
        directories.write_with_reserve(|| survey.disk.replace(&path, &bytes))?;
        let mut range = self.gaps[0].start.get()..last.get() + 1;
        directories.amend(|registry| {
            // The placeholders of such a range now stand for the later records too.
            while let Some(earlier) = registry.bridged.pop_if(|other| range.start < other.end) {
                range = range.start.min(earlier.start)..range.end.max(earlier.end);
            }
            registry.bridged.push(range);
            for gap in &self.gaps {
                let is_prefix = survey.snapshot.prefix_at(gap.start).is_some();
                if !is_prefix && registry.unsealed.iter().all(|known| known.end != gap.end.get()) {
                    registry.unsealed.push(gap.start.get()..gap.end.get());
                }
            }
        });
        Ok(())
    }
}

/// Returns the missing parts of each segment from the start of `range` on. Returns `None` unless
/// each one can only return in one file.
fn find_gaps(survey: &Survey, range: Range<Position>) -> Option<Vec<Range<Position>>> {
    let registry = survey.directories.registry();
    let saved = survey.watermarks.as_ref()?;
    let len = registry.segment_len;
    let mut files = survey.inventory.segments.iter().chain(&survey.inventory.stale);
    // The copy of such a file may be offline.
    if files.any(|one| range.start < one.base + len && saved.has_failed(one.directory, one.base)) {
        return None;
    }
    let end = Position::new(range.end.get().next_multiple_of(len));
    let mut gaps = Vec::new();
    for gap in survey.snapshot.gaps_in(range.start..end) {
        let mut at = gap.start;
        while at < gap.end {
            let base = Position::new(at.get() / len * len);
            let sources = registry.missing_with(base);
            if sources.is_empty() && registry.unsealed_from(base).is_none() {
                let is_end = at == base && survey.snapshot.from(at).is_none();
                return if is_end { Some(gaps) } else { None };
            }
            let has_failed = sources.iter().any(|&id| saved.has_failed(id, base));
            if has_failed && sources.len() > 1 || gaps.len() as u64 == MAX_MISSING_SEGMENTS {
                return None;
            }
            gaps.push(at..gap.end.min(base + len));
            at = base + len;
        }
    }
    Some(gaps)
}
