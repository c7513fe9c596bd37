//! Finds the queue offsets of corrupt records that recovery has skipped before they were indexed.
//!
//! They must not be assigned again, and a restore has to find a place for them.

use std::ops::Range;

use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::engine::ceilings::read_ceilings;
use crate::error::Result;
use crate::record::{MIN_RECORD_BYTES, MessageView};
use crate::recovery::scan::Recovery;
use crate::recovery::survey::Survey;

/// Raises the `ends` of the queues whose last messages may have been skipped.
pub(super) fn add_skipped(
    survey: &Survey,
    report: &Recovery,
    ends: &mut NextOffsets,
) -> Result<()> {
    if survey.clean_end().is_some() {
        return Ok(());
    }
    let indexed = survey.offset_table.as_ref().map_or(Position::ZERO, |table| table.position);
    let mut unknown = Vec::new();
    for damaged in &report.skipped {
        let range = damaged.range.start..damaged.range.end.min(report.end);
        if indexed < range.end {
            unknown.extend(add_named(survey, range, ends));
        }
    }
    // Those of a running writer are ahead of the offsets that it is about to assign.
    if unknown.is_empty() || survey.options.read_only {
        return Ok(());
    }
    add_ceilings(survey, &unknown, ends)
}

/// Returns the offset at which a queue would continue.
fn next_offset(survey: &Survey, ends: &NextOffsets, name: &(String, u32)) -> u64 {
    let indexed = survey.queues.find(&name.0, name.1).map_or(0, |queue| queue.next());
    indexed.max(ends.get(name).map_or(0, |end| end.get()))
}

/// Returns true if a queue is known to have a message after `position`.
fn has_later(survey: &Survey, (topic, id): &(String, u32), position: Position) -> bool {
    let last = survey.queues.find(topic, *id).map(|queue| queue.last_position());
    matches!(last, Some(Ok(Some(last))) if position <= last)
}

/// Adds the records at the start of `range` that still name their queue, and returns the rest.
fn add_named(
    survey: &Survey,
    mut range: Range<Position>,
    ends: &mut NextOffsets,
) -> Option<Range<Position>> {
    while !range.is_empty() {
        let Some(bytes) = read_record(survey, &range) else { return Some(range) };
        let Ok(view) = MessageView::parse(&bytes) else { return Some(range) };
        let name = (view.topic().to_owned(), view.queue());
        let is_next = view.queue_offset().get() == next_offset(survey, ends, &name);
        let needs_offset = view.has_index_entry() && !has_later(survey, &name, range.start);
        // Its header may be what has changed.
        if view.position() != range.start || needs_offset && !is_next {
            return Some(range);
        }
        if needs_offset {
            ends.insert(name, view.queue_offset() + 1);
        }
        range.start += u64::from(view.size());
    }
    None
}

/// Returns the bytes that the record at the start of `range` claims, if they are within it.
fn read_record(survey: &Survey, range: &Range<Position>) -> Option<Vec<u8>> {
    let (segment, part) = survey.snapshot.file_at(range.start)?;
    let map = segment.map().ok()?;
    let at = range.start - segment.base();
    let mut size = [0; 4];
    map.read(at, &mut size).ok()?;
    let size = u32::from_be_bytes(size);
    if range.end.min(part.end) - range.start < u64::from(size) {
        return None;
    }
    let mut bytes = vec![0; size as usize];
    map.read(at, &mut bytes).ok()?;
    Some(bytes)
}

/// Adds the ceilings of the queues that have no message after the `unknown` ranges, as far as
/// those have room for records.
fn add_ceilings(
    survey: &Survey,
    unknown: &[Range<Position>],
    ends: &mut NextOffsets,
) -> Result<()> {
    let Some(ceilings) = read_ceilings(&survey.directories)? else { return Ok(()) };
    for (name, ceiling) in ceilings.queues {
        let later = unknown.iter().filter(|range| !has_later(survey, &name, range.start));
        let room: u64 = later.map(|range| (range.end - range.start) / MIN_RECORD_BYTES).sum();
        let next = next_offset(survey, ends, &name);
        let end = ceiling.min(QueueOffset::new(next + room));
        if next < end.get() {
            ends.insert(name, end);
        }
    }
    Ok(())
}
