//! Reports what is lost or offline.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::base::ranges::without;
use crate::engine::Engine;
use crate::engine::losses::{LossList, OffsetSet, describe, lost_gaps};
use crate::error::Result;
use crate::index::checkpoint::MissingRange;
use crate::index::missing::{Loss, LostMessages, ReportKey};
use crate::record::MessageView;

/// Number of ranges of one kind above which neighbors are combined.
const MAX_LOSSES: usize = 100;

/// Likewise for the number of runs of messages in all of them.
const MAX_RUNS: usize = 10_000;

/// Returns the parts of the log that are lost or offline, ordered by position. Touches no
/// offline directory. As long as they stay the same, this reads no file.
///
/// # Errors
/// An error of reading the consume queues.
pub fn report_losses(engine: &Engine) -> Result<Vec<Loss>> {
    let mut list = LossList::lock(engine);
    let changes = engine.losses.changes.load(Ordering::Acquire);
    let lost = lost_gaps(engine);
    let offline = offline_ranges(engine, &lost);
    let ends = lost.iter().chain(offline.iter().map(|(_, range)| range)).map(|range| range.end);
    let indexed = match ends.max() {
        Some(end) => engine.indexed().min(end + 1),
        None => Position::ZERO,
    };
    let deletions = engine.queues.deletions();
    let key = ReportKey { changes, lost, offline, start: engine.log.start(), indexed, deletions };
    if let Some((known, losses)) = &list.known.report
        && *known == key
    {
        return Ok(losses.clone());
    }
    let lost = list.ranges(&key.lost)?.to_vec();
    let losses = compute_report(engine, lost, &key)?;
    list.known.report = Some((key, losses.clone()));
    Ok(losses)
}

/// Returns the ranges of the log that are offline, in order.
#[must_use]
pub fn offline_positions(engine: &Engine) -> Vec<Range<Position>> {
    let ranges = offline_ranges(engine, &lost_gaps(engine)).into_iter();
    ranges.map(|(_, range)| range).collect()
}

/// Returns the offline ranges in order, each with its directory if that is known.
fn offline_ranges(
    engine: &Engine,
    lost: &[Range<Position>],
) -> Vec<(Option<PathBuf>, Range<Position>)> {
    // The end is read first: an older list would lack a segment that was added since.
    let mut end = engine.log.appended();
    // What a read-only store has found and hides, because it is not acknowledged, is not missing.
    if engine.log.found_end < engine.log.saved.flushed() {
        end = end.max(engine.log.saved.flushed());
    }
    let snapshot = engine.log.snapshot();
    let mut offline = engine.directories.registry().directories;
    // A disk that is only read-only or frozen still serves its messages.
    offline.retain(|directory| directory.is_missing());
    let mut ranges: Vec<(_, Range<Position>)> = Vec::new();
    for segment in if offline.is_empty() { &[] } else { snapshot.segments() } {
        let found = offline.iter().find(|directory| directory.id == segment.directory());
        let Some(directory) = found else { continue };
        let path = Some(directory.path.clone());
        let start = snapshot.prefix_at(segment.base()).map_or(segment.base(), |one| one.range.end);
        match ranges.last_mut() {
            Some((other, last)) if *other == path && last.end == start => {
                last.end = segment.end();
            }
            _ => ranges.push((path, start..segment.end())),
        }
    }
    // The segments of a directory that was offline when the store was opened are not known.
    offline.retain(|one| ranges.iter().all(|(path, _)| path.as_ref() != Some(&one.path)));
    let is_certain = offline.len() == 1 && engine.directories.registry().doubtful.is_empty();
    let path = if is_certain { Some(&offline[0].path) } else { None };
    let gaps = without(&snapshot.gaps_in(engine.log.start()..end), lost);
    // A refresh does not continue after an abandoned range without a later segment.
    let gaps = without(&gaps, &engine.directories.registry().lost_positions());
    for gap in gaps {
        let source = snapshot.prefix_at(gap.start).and_then(|prefix| prefix.source);
        let known =
            source.and_then(|id| Some(engine.directories.registry().find(id)?.path.clone()));
        ranges.push((known.or_else(|| path.cloned()), gap));
    }
    ranges.sort_by_key(|(_, range)| range.start);
    ranges
}

fn compute_report(
    engine: &Engine,
    mut lost: Vec<MissingRange>,
    key: &ReportKey,
) -> Result<Vec<Loss>> {
    let gaps: Vec<_> = key.offline.iter().map(|(_, range)| range.clone()).collect();
    let mut by_directory = BTreeMap::<_, Vec<_>>::new();
    let mut claimed = OffsetSet::default();
    if !gaps.is_empty() {
        lost.iter_mut().for_each(|range| claimed.claim(range));
    }
    for ((directory, _), mut range) in key.offline.iter().zip(describe(engine, &gaps)?) {
        claimed.claim(&mut range);
        by_directory.entry(directory).or_default().push(range);
    }
    let expired = engine.directories.registry().expired_positions();
    lost.retain(|range| !without(std::slice::from_ref(&range.positions), &expired).is_empty());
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
    let mut losses = summaries(engine, &lost, &gaps);
    for (directory, ranges) in by_directory {
        for loss in summaries(engine, &ranges, &gaps) {
            losses.push(Loss { is_offline: true, directory: directory.clone(), ..loss });
        }
    }
    losses.sort_by_key(|loss| loss.positions.start);
    Ok(losses)
}

/// Returns a limited number of losses for `ranges`. `offline` must not be read.
fn summaries(engine: &Engine, ranges: &[MissingRange], offline: &[Range<Position>]) -> Vec<Loss> {
    let runs: usize = ranges.iter().map(|range| range.runs.len()).sum();
    let size = ranges.len().div_ceil(MAX_LOSSES).max(runs.div_ceil(MAX_RUNS)).max(1);
    let mut losses = Vec::new();
    for group in ranges.chunks(size) {
        let loss = Loss::of(group, |name| match engine.queues.find(&name.0, name.1) {
            Some(queue) => queue.deleted_below(),
            None => 0,
        });
        let (from_ms, to_ms) = times_around(engine, &loss.positions, &loss.queues, offline);
        // A restored range may lack only messages whose topics were deleted.
        if loss.messages > 0 || loss.bytes > 0 || group.iter().any(MissingRange::is_unindexed) {
            losses.push(Loss { from_ms, to_ms, ..loss });
        }
    }
    losses
}

/// Returns the store times of the nearest records before and after a range, if there are any.
fn times_around(
    engine: &Engine,
    positions: &Range<Position>,
    queues: &[LostMessages],
    offline: &[Range<Position>],
) -> (Option<i64>, Option<i64>) {
    let snapshot = engine.log.snapshot();
    let mut bases = snapshot.segments().iter().map(|segment| segment.base());
    let earlier = bases.rfind(|base| *base < positions.start && is_online(*base, offline));
    let later = next_online_base(engine, positions.end, offline);
    // Finding the last record of a segment takes a scan, but the queues know one that is near.
    let previous = queues.iter().filter_map(|lost| position_before(engine, lost));
    let before = previous.filter(|at| *at < positions.start && is_online(*at, offline)).max();
    let last = engine.indexer.progress().1;
    let from_ms =
        [before, earlier].into_iter().flatten().filter_map(|at| store_ms(engine, at)).max();
    if let Some(later) = later
        && let Some(to_ms) = store_ms(engine, later)
    {
        return (from_ms, Some(to_ms));
    }
    match last {
        // A backup that begins with a gap knows no time.
        Some((at, last_ms @ 1..)) if positions.contains(&at) => (from_ms, Some(last_ms)),
        _ => (from_ms, None),
    }
}

fn next_online_base(
    engine: &Engine,
    from: Position,
    offline: &[Range<Position>],
) -> Option<Position> {
    let snapshot = engine.log.snapshot();
    let mut bases = snapshot.segments().iter().map(|segment| segment.base());
    bases.find(|base| *base >= from && is_online(*base, offline))
}

fn is_online(position: Position, offline: &[Range<Position>]) -> bool {
    offline.iter().all(|range| !range.contains(&position))
}

/// Returns the position of the message before the `lost` ones in their queue.
fn position_before(engine: &Engine, lost: &LostMessages) -> Option<Position> {
    let queue = engine.queues.find(&lost.topic, lost.queue)?;
    let offset = lost.offsets.start.get().checked_sub(1)?;
    Some(queue.next_entry(offset, offset + 1).ok()??.1.position)
}

fn store_ms(engine: &Engine, position: Position) -> Option<i64> {
    let mut reader = engine.log.reader();
    let span = reader.record(position).ok()??;
    MessageView::parse(reader.bytes(span)).ok().map(|view| view.store_ms())
}
