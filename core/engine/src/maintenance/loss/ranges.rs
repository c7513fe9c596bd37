//! Keeps the list of lost ranges and their messages in agreement with the log.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use crate::base::offsets::{Position, QueueOffset};
use crate::engine::Engine;
use crate::error::Result;
use crate::files::{LOSSES, is_unreadable, private_dir, rebuilding_bad_files};
use crate::index::checkpoint::{MissingRange, QueueName, decode_losses, encode_losses};
use crate::index::consume_queue::ConsumeQueue;
use crate::log::LogState;

/// A set of offsets of several queues: the end of each run, by queue and start.
#[derive(Debug, Default)]
pub(super) struct OffsetSet(BTreeMap<QueueName, BTreeMap<u64, u64>>);

impl OffsetSet {
    /// Returns true if the set has this offset of a queue.
    pub(super) fn contains(&self, topic: &str, queue: u32, offset: u64) -> bool {
        let runs = self.0.get(&(topic.to_owned(), queue));
        runs.and_then(|runs| runs.range(..=offset).next_back())
            .is_some_and(|(_, &end)| offset < end)
    }

    /// Adds the offsets of `range`, and removes those from it that the set had before.
    pub(super) fn claim(&mut self, range: &mut MissingRange) {
        for (name, offsets) in std::mem::take(&mut range.runs) {
            let claimed = self.0.entry(Arc::clone(&name)).or_default();
            let before = claimed.range(..=offsets.start).next_back();
            let mut at = before.map_or(offsets.start, |(_, &end)| end.max(offsets.start));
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

/// Returns the parts of `ranges` that are not in `others`. Both are in order.
pub(super) fn without(
    ranges: &[Range<Position>],
    others: &[Range<Position>],
) -> Vec<Range<Position>> {
    let mut parts = Vec::new();
    for range in ranges {
        let mut at = range.start;
        let first = others.partition_point(|other| other.end <= range.start);
        for other in others[first..].iter().take_while(|other| other.start < range.end) {
            parts.push(at..other.start);
            at = at.max(other.end);
        }
        parts.push(at..range.end);
    }
    parts.retain(|part| !part.is_empty());
    parts
}

impl Engine {
    /// Returns the ranges of the log without a segment that were abandoned.
    pub(super) fn lost_gaps(&self) -> Vec<Range<Position>> {
        let mut end = self.log.appended();
        if self.needs_reopening() {
            // The log may end within a lost segment, all of which is lost.
            end = Position::new(end.get().next_multiple_of(self.directories.segment_len()));
        }
        // After the end was read: an older list would lack a segment that was added since.
        let gaps = self.log.snapshot().gaps_in(self.log.start()..end);
        if self.log.gaps_are_lost() {
            return gaps;
        }
        let lost = self.directories.registry().lost_positions();
        without(&gaps, &without(&gaps, &lost))
    }

    /// Returns true if the log has a lost range.
    #[must_use]
    pub(super) fn has_lost_ranges(&self) -> bool {
        !self.lost_gaps().is_empty()
    }

    /// Returns the messages that the consume queues have in each of the `gaps`, which are in order.
    pub(super) fn describe(&self, gaps: &[Range<Position>]) -> Result<Vec<MissingRange>> {
        let empty = |gap: &Range<Position>| MissingRange {
            positions: gap.clone(),
            bytes: gap.end - gap.start,
            runs: Vec::new(),
        };
        let mut ranges: Vec<_> = gaps.iter().map(empty).collect();
        for queue in if gaps.is_empty() { Vec::new() } else { self.queues.all() } {
            let name = Arc::new((queue.topic().to_owned(), queue.id()));
            let end = self.assigned_end(&queue)?.get();
            for (at, offsets) in queue.offsets_in(gaps, self.log.start(), end)? {
                ranges[at].runs.push((Arc::clone(&name), offsets));
            }
        }
        Ok(ranges)
    }

    /// Returns the offset after the last one that was indexed in a queue, also if its record is
    /// missing.
    pub fn assigned_end(&self, queue: &ConsumeQueue) -> Result<QueueOffset> {
        let end = queue.reserved_end();
        if !self.log.status.is(LogState::EndMissing) {
            return Ok(end);
        }
        Ok(end.max(queue.end_in_files(Position::MAX_STORED)?.unwrap_or(end)))
    }

    /// Returns the lost ranges in order, given the ranges without a segment that were abandoned.
    ///
    /// The saved list may be missing, or older than the log: a crash may have interrupted a change,
    /// or files may have been copied back. The consume queues then describe the difference.
    pub(super) fn lost_ranges(&self, gaps: &[Range<Position>]) -> Result<Arc<Vec<MissingRange>>> {
        let mut current = self.losses.ranges.lock();
        let known = match &*current {
            Some(known) => Arc::clone(known),
            None => Arc::new(self.read_losses()?),
        };
        let start = self.log.start();
        let is_whole = |range: &MissingRange| {
            let at = gaps.partition_point(|gap| gap.end < range.positions.end);
            !range.is_partial()
                && gaps.get(at).is_some_and(|gap| gap.start <= range.positions.start)
        };
        let kept = known.iter().filter(|range| start < range.positions.end);
        let (mut ranges, others): (Vec<_>, Vec<_>) = kept.cloned().partition(is_whole);
        ranges.sort_by_key(|range| range.positions.start);
        let described: Vec<_> = ranges.iter().map(|range| range.positions.clone()).collect();
        let whole = ranges.len();
        for range in others {
            ranges.extend(self.remainder(range)?);
        }
        ranges.extend(self.describe(&without(gaps, &described))?);
        if whole < ranges.len() {
            let mut claimed = OffsetSet::default();
            ranges.iter_mut().for_each(|range| claimed.claim(range));
            ranges.sort_by_key(|range| range.positions.start);
        }
        Ok(Arc::clone(current.insert(Arc::new(ranges))))
    }

    /// Returns the messages of a range with segments that have no index entry, if there are any.
    /// Those that have one are restored, or are found in the gaps that remain.
    fn remainder(&self, range: MissingRange) -> Result<Option<MissingRange>> {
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
            if let Some(queue) = self.queues.find(&name.0, name.1) {
                let end = QueueOffset::new(offsets.end);
                queue.visit(QueueOffset::new(at), end, &mut |offset, entry| {
                    let Some(entry) = entry.filter(|entry| !entry.is_filler()) else { return };
                    add(at..offset.get(), from..entry.position);
                    at = offset.get() + 1;
                    from = entry.end();
                })?;
            }
            add(at..offsets.end, from..range.positions.end);
        }
        let positions = if positions.is_empty() { range.positions } else { positions };
        Ok((!runs.is_empty()).then_some(MissingRange { positions, bytes: 0, runs }))
    }

    /// Reads the lost ranges, and returns true if there are any.
    pub(crate) fn load_losses(&self) -> Result<bool> {
        let _reporting = self.losses.report.lock();
        *self.losses.ranges.lock() = None;
        let ranges = self.lost_ranges(&self.lost_gaps())?;
        self.extend_queues(&ranges)?;
        self.losses.count_change();
        Ok(!ranges.is_empty())
    }

    /// Lets the queues start at their first lost messages, as they do unless they are rebuilt.
    pub(super) fn extend_queues(&self, ranges: &[MissingRange]) -> Result<()> {
        let mut firsts = BTreeMap::new();
        for range in ranges {
            for (name, offsets) in &range.runs {
                let first = (offsets.start, range.positions.end);
                let known = firsts.entry((name.0.as_str(), name.1)).or_insert(first);
                *known = first.min(*known);
            }
        }
        for queue in self.queues.all() {
            let first = firsts.get(&(queue.topic(), queue.id())).copied();
            let is_first = first.map_or(Ok(false), |(offset, _)| queue.has_none_before(offset))?;
            queue.set_first_lost(first.filter(|_| is_first));
        }
        Ok(())
    }

    /// Returns the lost ranges in the file, or none if it cannot be used.
    pub(super) fn read_losses(&self) -> Result<Vec<MissingRange>> {
        let path = self.losses_path();
        let bytes = match self.disk.read(&path) {
            Err(_) if is_unreadable(self.disk.as_ref(), &path) => None,
            bytes => bytes?,
        };
        Ok(bytes.as_deref().and_then(decode_losses).unwrap_or_default())
    }

    /// Saves the lost ranges, durably.
    pub(super) fn save_losses(&self, ranges: &[MissingRange]) -> Result<()> {
        let bytes = encode_losses(ranges);
        let replace = || self.disk.replace(&self.losses_path(), &bytes);
        let write = || self.directories.write_with_reserve(replace);
        rebuilding_bad_files(self.disk.as_ref(), &self.root, write)
    }

    pub(crate) fn losses_path(&self) -> PathBuf {
        private_dir(&self.root).join(LOSSES)
    }
}
