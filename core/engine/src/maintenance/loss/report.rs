//! Reports what is lost or offline.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::error::Result;
use crate::index::checkpoint::{MissingRange, QueueName};
use crate::index::missing::{Loss, LostMessages, ReportKey};
use crate::maintenance::loss::ranges::{OffsetSet, without};
use crate::record::MessageView;

/// Number of ranges of one kind above which neighbors are combined.
const MAX_LOSSES: usize = 100;

/// Likewise for the number of runs of messages in all of them.
const MAX_RUNS: usize = 10_000;

impl Engine {
    /// Returns the parts of the log that are lost or offline, ordered by position. Touches no
    /// offline directory. As long as they stay the same, this reads no file.
    ///
    /// # Errors
    /// An error of reading the consume queues.
    pub fn losses(&self) -> Result<Vec<Loss>> {
        let mut cached = self.losses.report.lock();
        let changes = self.losses.changes.load(Ordering::Acquire);
        let lost = self.lost_gaps();
        let offline = self.offline_ranges(&lost);
        let ends = lost.iter().chain(offline.iter().map(|(_, range)| range)).map(|range| range.end);
        let indexed = self.indexed().min(ends.max().map_or(Position::ZERO, |end| end + 1));
        let deletions = self.queues.deletions();
        let key = ReportKey { changes, lost, offline, start: self.log.start(), indexed, deletions };
        if let Some((_, losses)) = cached.as_ref().filter(|(known, _)| *known == key) {
            return Ok(losses.clone());
        }
        let losses = self.report(&key)?;
        *cached = Some((key, losses.clone()));
        Ok(losses)
    }

    /// Returns the ranges of the log that are offline, in order.
    #[must_use]
    pub fn offline_positions(&self) -> Vec<Range<Position>> {
        let ranges = self.offline_ranges(&self.lost_gaps()).into_iter();
        ranges.map(|(_, range)| range).collect()
    }

    /// Returns the offline ranges in order, each with its directory if that is known.
    fn offline_ranges(&self, lost: &[Range<Position>]) -> Vec<(Option<PathBuf>, Range<Position>)> {
        // The end is read first: an older list would lack a segment that was added since.
        let end = self.log.appended().max(self.log.saved.flushed());
        let snapshot = self.log.snapshot();
        let mut offline = self.directories.registry().directories;
        // A disk that is only read-only or frozen still serves its messages.
        offline.retain(|directory| directory.is_missing());
        let mut ranges: Vec<(_, Range<Position>)> = Vec::new();
        for segment in if offline.is_empty() { &[] } else { snapshot.segments() } {
            let found = offline.iter().find(|directory| directory.id == segment.directory());
            let Some(path) = found.map(|directory| Some(directory.path.clone())) else { continue };
            match ranges.last_mut() {
                Some((other, last)) if *other == path && last.end == segment.base() => {
                    last.end = segment.end();
                }
                _ => ranges.push((path, segment.base()..segment.end())),
            }
        }
        // The segments of a directory that was offline when the store was opened are not known.
        offline.retain(|one| ranges.iter().all(|(path, _)| path.as_ref() != Some(&one.path)));
        let is_certain = offline.len() == 1 && self.directories.registry().doubtful.is_empty();
        let path = offline.first().filter(|_| is_certain).map(|only| &only.path);
        let gaps = without(&snapshot.gaps_in(self.log.start()..end), lost);
        // A read-only store does not continue after an abandoned range without a later segment.
        let gaps = without(&gaps, &self.directories.registry().lost_positions());
        ranges.extend(gaps.into_iter().map(|gap| (path.cloned(), gap)));
        ranges.sort_by_key(|(_, range)| range.start);
        ranges
    }

    fn report(&self, key: &ReportKey) -> Result<Vec<Loss>> {
        let mut lost = self.lost_ranges(&key.lost)?.to_vec();
        let gaps: Vec<_> = key.offline.iter().map(|(_, range)| range.clone()).collect();
        let mut by_directory = BTreeMap::<_, Vec<_>>::new();
        let mut claimed = OffsetSet::default();
        if !gaps.is_empty() {
            lost.iter_mut().for_each(|range| claimed.claim(range));
        }
        for ((directory, _), mut range) in key.offline.iter().zip(self.describe(&gaps)?) {
            claimed.claim(&mut range);
            by_directory.entry(directory).or_default().push(range);
        }
        // What is left of a restored range belongs to the gaps that are left of it.
        lost.dedup_by(|next, range| {
            let is_part = next.positions.start <= range.positions.end
                && (range.is_partial() || next.is_partial());
            if is_part {
                range.positions.end = range.positions.end.max(next.positions.end);
                range.bytes += next.bytes;
                range.runs.append(&mut next.runs);
            }
            is_part
        });
        let mut losses = self.summaries(&lost, &gaps);
        for (directory, ranges) in by_directory {
            let offline = |loss| Loss { is_offline: true, directory: directory.clone(), ..loss };
            losses.extend(self.summaries(&ranges, &gaps).into_iter().map(offline));
        }
        losses.sort_by_key(|loss| loss.positions.start);
        Ok(losses)
    }

    /// Returns a limited number of losses for `ranges`. `offline` must not be read.
    fn summaries(&self, ranges: &[MissingRange], offline: &[Range<Position>]) -> Vec<Loss> {
        let runs: usize = ranges.iter().map(|range| range.runs.len()).sum();
        let size = ranges.len().div_ceil(MAX_LOSSES).max(runs.div_ceil(MAX_RUNS)).max(1);
        let summary = |group: &[MissingRange]| {
            let loss = self.summary(group, offline);
            // A restored range may lack only messages whose topics were deleted.
            (loss.messages > 0 || loss.bytes > 0).then_some(loss)
        };
        ranges.chunks(size).filter_map(summary).collect()
    }

    fn summary(&self, group: &[MissingRange], offline: &[Range<Position>]) -> Loss {
        let deleted = |name: &QueueName| {
            self.queues.find(&name.0, name.1).map_or(0, |queue| queue.deleted_below())
        };
        let loss = Loss::of(group, deleted);
        let (from_ms, to_ms) = self.times_around(&loss.positions, &loss.queues, offline);
        Loss { from_ms, to_ms, ..loss }
    }

    /// Returns the store times of the nearest records before and after a range, if there are any.
    fn times_around(
        &self,
        positions: &Range<Position>,
        queues: &[LostMessages],
        offline: &[Range<Position>],
    ) -> (Option<i64>, Option<i64>) {
        let is_online = |position: &Position| offline.iter().all(|one| !one.contains(position));
        let snapshot = self.log.snapshot();
        let bases = snapshot.segments().iter().map(|segment| segment.base());
        let earlier = bases.clone().rfind(|base| *base < positions.start && is_online(base));
        let later = bases.clone().find(|base| *base >= positions.end && is_online(base));
        // Finding the last record of a segment takes a scan, but the queues know one that is near.
        let previous = |lost: &LostMessages| {
            let queue = self.queues.find(&lost.topic, lost.queue)?;
            let offset = lost.offsets.start.get().checked_sub(1)?;
            Some(queue.next_entry(offset, offset + 1).ok()??.1.position)
        };
        let previous = queues.iter().filter_map(previous);
        let before = previous.filter(|at| *at < positions.start && is_online(at)).max();
        let store_ms = |position: Position| {
            let mut reader = self.log.reader();
            let span = reader.record(position).ok()??;
            MessageView::parse(reader.bytes(span)).ok().map(|view| view.store_ms())
        };
        let last = self.indexer.progress().1.filter(|(at, _)| positions.contains(at));
        let from_ms = before.and_then(store_ms).max(earlier.and_then(store_ms));
        (from_ms, later.and_then(store_ms).or(last.map(|(_, store_ms)| store_ms)))
    }
}
