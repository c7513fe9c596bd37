//! Decides at which offset each queue continues.
//!
//! A queue offset is never assigned twice. Every store is opened through this code, whatever
//! repaired, copied or restored it, and each queue continues after the highest offset of which any
//! file has evidence: the log, the queue's files, the offset table, the floors, the list of
//! deleted topics, or a corrupt record. The result is saved in the floors before any of that
//! evidence is overwritten.

use std::ops::Range;

use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::engine::deletions::read_deletions;
use crate::error::Result;
use crate::index::checkpoint::{Floors, OffsetTable};
use crate::index::missing::FormerStarts;
use crate::log::sum_lengths;
use crate::options::OnDamage;
use crate::record::MIN_RECORD_BYTES;
use crate::recovery::scan::Recovery;
use crate::recovery::skipped::add_skipped;
use crate::recovery::survey::{Survey, fetches_gaps};

impl Survey {
    /// Announces the gaps that earlier recoveries have left in the queues, before the log is read.
    pub(crate) fn expect_gaps(&self) {
        for ((topic, id), bounds) in self.floors.iter().flat_map(|table| &table.queues) {
            if let Some(queue) = self.queues.find(topic, *id) {
                queue.expect_gap(bounds.max);
            }
        }
    }

    /// Reserves all offsets that were assigned, in a log that was read to its end. `floors` is
    /// `None` in a read-only store. `checks_files` is true if the files of a queue may have entries
    /// after its last message, which are then removed. `is_restored` is true if the queues
    /// continue from the offset table.
    pub(crate) fn reserve_offsets(
        &self,
        report: &Recovery,
        is_restored: bool,
        checks_files: bool,
        floors: Option<&mut Floors>,
    ) -> Result<()> {
        let end = report.end;
        let mut ends = self.saved_ends(end)?;
        add_skipped(self, report, &mut ends)?;
        // If the files were not opened, only damage to the log can have left such entries.
        let is_damaged = !report.skipped.is_empty() || report.salvaged_records > 0;
        let checks_files = checks_files && (is_damaged || !self.queues.is_deferred());
        let mut checked = if checks_files { self.queues.all() } else { Vec::new() };
        // The others are rebuilt on first use.
        checked.retain(|queue| queue.open().is_ok());
        // Later records are not missing: they are indexed when they are acknowledged again.
        let visible = self.acknowledged.map_or(end, |acknowledged| acknowledged.min(end));
        for queue in &checked {
            if let Some(found) = queue.end_in_files(visible)? {
                raise(&mut ends, &(queue.topic().to_owned(), queue.id()), found);
            }
        }
        ends.retain(|(topic, id), end| !self.follows_from_log(topic, *id, *end));
        if let Some(floors) = floors {
            self.save_floors(floors, &ends, end)?;
            for queue in &checked {
                let key = (queue.topic().to_owned(), queue.id());
                let floor = match ends.get(&key) {
                    Some(&floor) if !(is_restored && self.table_needs_files(&key)) => floor,
                    _ => QueueOffset::ZERO,
                };
                self.queues.isolate_inaccessible(queue.trim(floor, self.first_base()))?;
                if !is_restored {
                    let log = self.first_base()..visible;
                    self.queues.isolate_inaccessible(queue.correct_kept_fillers(&log))?;
                }
            }
        }
        for (key, &end) in &ends {
            let queue = self.queues.find_or_create(&key.0, key.1);
            if is_restored && self.table_needs_files(key) {
                queue.reserve_in_place(end);
            } else {
                queue.reserve_below(end);
            }
        }
        // Fillers may stand for these offsets by now, but a new root has only the log.
        for ((topic, id), bounds) in self.floors.iter().flat_map(|table| &table.queues) {
            if let Some(queue) = self.queues.find(topic, *id)
                && queue.next() == bounds.max.get()
            {
                queue.reserve_in_place(bounds.max);
            }
        }
        Ok(())
    }

    /// Returns true if the offset table lists messages of a queue that retention may have deleted
    /// since. Without the files of that queue, the next open would read the whole log.
    fn table_needs_files(&self, key: &(String, u32)) -> bool {
        let Some(table) = &self.offset_table else { return false };
        let Some(bounds) = table.queues.get(key) else { return false };
        let lacks_last =
            table.shortfall.as_ref().is_some_and(|one| one.unwritten.contains_key(key));
        // Files without the last entries do not show where the queue ends.
        bounds.min < bounds.max && table.start < self.first_base() && !lacks_last
    }

    /// Returns true if a rebuild from the log would continue the queue at `end` or later.
    fn follows_from_log(&self, topic: &str, id: u32, end: QueueOffset) -> bool {
        let Some(queue) = self.queues.find(topic, id) else { return end == QueueOffset::ZERO };
        // Queues are only opened on first use if all losses are below the start of the log.
        if !self.lost.is_empty() && !self.queues.is_deferred() {
            let Ok(last) = queue.last_position() else { return false };
            if let Some(last) = last
                && self.lost.iter().any(|range| range.contains(&last.get()))
            {
                return false;
            }
        }
        queue.next() >= end.get()
    }

    /// Returns the highest offsets in the saved tables, unless they follow from the log.
    fn saved_ends(&self, end: Position) -> Result<NextOffsets> {
        let deletions = read_deletions(self.disk.as_ref(), &self.root)?;
        let mut ends = NextOffsets::new();
        let tables = self.offset_table.iter().chain(&self.floors).chain(&deletions);
        for table in tables.filter(|table| self.applies(table, end)) {
            for (key, bounds) in &table.queues {
                if !self.follows_from_log(&key.0, key.1, bounds.max) {
                    raise(&mut ends, key, bounds.max);
                }
            }
        }
        // Not even a truncation releases the offsets of expired messages.
        if !self.options.read_only
            && let Some(table) = &self.offset_table
        {
            for (key, bounds) in &table.queues {
                if !self.follows_from_log(&key.0, key.1, bounds.min) {
                    raise(&mut ends, key, bounds.min);
                }
            }
        }
        Ok(ends)
    }

    /// Returns false if the table describes records that were truncated on request, or after a
    /// torn write that was offline. Only then is it ahead of the saved watermarks.
    fn applies(&self, table: &OffsetTable, end: Position) -> bool {
        if table.position <= end {
            return true;
        }
        if self.options.on_damage == OnDamage::Truncate {
            return false;
        }
        match &self.watermarks {
            Some(saved) => table.position <= saved.flushed,
            None => true,
        }
    }

    fn save_floors(&self, floors: &mut Floors, ends: &NextOffsets, end: Position) -> Result<()> {
        let mut saved = self.floors.iter().filter(|table| self.applies(table, end));
        if ends.is_empty() || saved.any(|table| table.covers(ends)) {
            return Ok(());
        }
        let mut all = self.queues.reservations();
        for (key, &end) in ends {
            raise(&mut all, key, end);
        }
        // A power failure does not end the log before this position.
        let table = OffsetTable::of_ends(self.flushed().min(end), &all);
        self.directories.write_with_reserve(|| floors.write(self.disk.as_ref(), &table))
    }
}

/// Returns the saved starts of the rebuilt queues that have no message before a gap of the `log`.
/// `offline` are the gaps that were not abandoned.
pub(super) fn former_starts(
    survey: &Survey,
    log: Range<Position>,
    offline: &[Range<Position>],
) -> Result<FormerStarts> {
    let gaps = survey.snapshot.gaps_in(log.clone());
    let mut starts = FormerStarts::default();
    let Some(table) = &survey.offset_table else { return Ok(starts) };
    let Some(gap) = offline.first().or(gaps.first()) else { return Ok(starts) };
    if log.start == Position::ZERO || fetches_gaps(survey) {
        return Ok(starts);
    }
    starts.gap = gap.clone();
    let room = sum_lengths(&gaps) / MIN_RECORD_BYTES;
    for queue in survey.queues.all() {
        let name = (queue.topic().to_owned(), queue.id());
        let former = table.queues.get(&name).map_or(QueueOffset::ZERO, |bounds| bounds.min);
        let min = queue.entry_bounds().min;
        if (1..=room).contains(&min.since(former)) && queue.first_at(gap.start)? == min.get() {
            starts.offsets.insert(name, former);
        }
    }
    Ok(starts)
}

fn raise(ends: &mut NextOffsets, key: &(String, u32), end: QueueOffset) {
    match ends.get_mut(key) {
        Some(known) => *known = end.max(*known),
        None => drop(ends.insert(key.clone(), end)),
    }
}
