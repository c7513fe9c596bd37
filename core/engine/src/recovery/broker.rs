//! Derives an offset table from the files of a RocketMQ broker, which writes none. Like the broker
//! itself, an opening then reads only the last segments (`docs/design/indexes.md`).
//!
//! The consume queues are compared with those segments first. If anything is unusual, they are
//! rebuilt from the whole log.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::survey::{Survey, batch_topics};
use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::disk::ok_unless_exhausted;
use crate::error::Result;
use crate::files::segment::{RecordBuffer, Segment};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::{Bounds, EntryFiles, IndexEntry, Times, is_valid_queue};
use crate::log::Scan;
use crate::options::OnDamage;
use crate::record::{Content, PADDING_BYTES, is_padding};

/// The least number of segments that are read, as by a broker.
const MIN_SEGMENTS: usize = 3;

/// A log of up to this many segments is read completely, which checks all of it.
pub(super) const SHORT_LOG_SEGMENTS: usize = 10;

/// After a crash, a broker does not trust the records of this time before its checkpoint.
const MARGIN_MS: i64 = 3000;

/// The topic and the number of a queue.
type Name = (String, u32);

/// The files of a queue, divided at the base of the first segment that is read.
struct Divided {
    /// The entries of earlier records.
    bounds: Bounds,
    /// The last of those, unless there is none.
    last: Option<IndexEntry>,
    /// The entry that follows it, if there is one.
    next: Option<IndexEntry>,
}

/// Replaces the offset table of a survey, in memory, if a broker has added many segments since.
/// Returns true if it did.
pub(super) fn adopt_queues(survey: &mut Survey) -> Result<bool> {
    if !is_plain_log_of_broker(survey)? {
        return Ok(false);
    }
    let Some(table) = ok_unless_exhausted(derive_table(survey))?.flatten() else {
        return Ok(false);
    };
    // It may have the ends of queues without files.
    survey.floors.extend(survey.offset_table.replace(table));
    Ok(true)
}

/// Returns true if a broker has written the end of a long log, and nothing is missing.
fn is_plain_log_of_broker(survey: &Survey) -> Result<bool> {
    let Survey { options, snapshot, rocketmq, .. } = survey;
    let from = survey.offset_table.as_ref().map_or(Position::ZERO, |table| table.position);
    let registry = survey.directories.registry();
    let is_plain = snapshot.overlapping(from..Position::MAX_STORED).len() > SHORT_LOG_SEGMENTS
        && !survey.partial
        && !options.adopt
        && options.on_damage == OnDamage::Refuse
        && survey.acknowledged.is_none()
        && registry.bridged.is_empty()
        && registry.torn.is_empty()
        && snapshot.gaps().is_empty()
        && batch_topics(survey.disk.as_ref(), &survey.root)?.is_empty();
    if !is_plain {
        return Ok(false);
    }
    match (&survey.watermarks, &survey.offset_table) {
        (None, None) => Ok(true),
        (Some(saved), Some(table)) if saved.clean && table.backfill.is_none() => {
            let is_continued = table.last.is_some_and(|(_, ms)| ms < rocketmq.log_time_ms);
            Ok(is_continued && (from < survey.first_base() || survey.fits(table)?))
        }
        _ => Ok(false),
    }
}

fn derive_table(survey: &Survey) -> Result<Option<OffsetTable>> {
    let Some(base) = first_doubtful_base(survey)? else { return Ok(None) };
    let mut queues = BTreeMap::new();
    let mut last = None;
    for name in survey.queues.on_disk()? {
        let Some(queue) = divide(&survey.queues.open_files(&name.0, name.1)?, base)? else {
            return Ok(None);
        };
        if let Some(entry) = queue.last.filter(|entry| survey.first_base() <= entry.position) {
            let Some(store_ms) = store_ms_of(survey, &name, queue.bounds.max, entry)? else {
                return Ok(None);
            };
            last = last.max(Some((entry.position, entry.end(), store_ms)));
        }
        queues.insert(name, queue);
    }
    let Some((last, position, last_ms)) = last else { return Ok(None) };
    // Recovery would take the table for the latest checkpoint of spanlog.
    let seems_latest = survey.watermarks.is_some() && last_ms == survey.rocketmq.log_time_ms;
    if seems_latest || !is_continued_by_log(survey, &queues, position)? {
        return Ok(None);
    }
    // A queue without recent records may have lost its end, whose offsets a writer would reuse.
    if !survey.options.read_only && !have_all_records(survey, &queues, base)? {
        return Ok(None);
    }
    let mut table = OffsetTable::of_bounds(position, BTreeMap::new());
    table.last = Some((last, last_ms));
    table.times = Times::new(position, last_ms, Vec::new());
    for (name, queue) in queues.into_iter().filter(|(_, queue)| queue.bounds.max.get() > 0) {
        if !is_valid_queue(&name.0, name.1, queue.bounds) {
            return Ok(None);
        }
        table.queues.insert(name, queue.bounds);
    }
    let Some(earlier) = &survey.offset_table else { return Ok(Some(table)) };
    table.times = earlier.times.saved();
    table.times.end = position;
    table.times.high_ms = last_ms.max(earlier.times.high_ms);
    Ok(if supersedes(survey, &table, earlier) { Some(table) } else { None })
}

/// Returns true if `table` is later than spanlog's own one, and lacks none of its messages.
fn supersedes(survey: &Survey, table: &OffsetTable, earlier: &OffsetTable) -> bool {
    let mut ends = NextOffsets::new();
    for (name, bounds) in &earlier.queues {
        if bounds.min < bounds.max && survey.first_base() < earlier.position {
            ends.insert(name.clone(), bounds.max);
        }
    }
    earlier.position < table.position && table.covers(&ends)
}

/// Returns the base of a late segment before which the broker has flushed all index entries.
fn first_doubtful_base(survey: &Survey) -> Result<Option<Position>> {
    let checkpoint = survey.rocketmq;
    let margin_ms = if survey.clean { 0 } else { MARGIN_MS };
    let durable_ms = checkpoint.log_time_ms.min(checkpoint.queue_time_ms) - margin_ms;
    if durable_ms <= 0 {
        return Ok(None);
    }
    for segment in survey.snapshot.segments().iter().rev().skip(MIN_SEGMENTS - 1) {
        if first_store_ms(segment)?.is_some_and(|store_ms| store_ms <= durable_ms) {
            return Ok(Some(segment.base()));
        }
    }
    Ok(None)
}

fn first_store_ms(segment: &Arc<Segment>) -> Result<Option<i64>> {
    let map = segment.map_privately()?;
    Ok(RecordBuffer::default().first(&map)?.map(|view| view.store_ms()))
}

/// Finds the entries of the records before `base`. Returns `None` if the last one is a filler.
fn divide(files: &EntryFiles, base: Position) -> Result<Option<Divided>> {
    let first = files.covered().0;
    let end = files.written_end()?;
    let mut offsets = first..end;
    while !offsets.is_empty() {
        let middle = offsets.start.midpoint(offsets.end);
        if files.get(middle)?.is_some_and(|entry| entry.position < base) {
            offsets.start = middle + 1;
        } else {
            offsets.end = middle;
        }
    }
    let max = offsets.start;
    let last = if first < max { files.get(max - 1)? } else { None };
    let next = if max < end { files.get(max)? } else { None };
    let has_hole = max < end && next.is_none();
    if has_hole || last.is_some_and(|entry| entry.is_filler() || entry.is_placeholder()) {
        return Ok(None);
    }
    let bounds = Bounds { min: QueueOffset::new(first), max: QueueOffset::new(max) };
    Ok(Some(Divided { bounds, last, next }))
}

/// Returns the store time of the record of `entry`, if that is the one before `end` in its queue.
fn store_ms_of(
    survey: &Survey,
    name: &Name,
    end: QueueOffset,
    entry: IndexEntry,
) -> Result<Option<i64>> {
    let Some(segment) = survey.snapshot.find(entry.position) else { return Ok(None) };
    let map = segment.map_privately()?;
    let rest = entry.position - segment.base()..segment.len_bytes();
    let mut buffer = RecordBuffer::default();
    let Content::Record(view) = buffer.classify(&map, rest, entry.position.get())? else {
        return Ok(None);
    };
    let is_same = (view.topic(), view.queue()) == (name.0.as_str(), name.1)
        && view.queue_offset().get() == end.get() - 1
        && entry.describes(&view);
    Ok(if is_same { Some(view.store_ms()) } else { None })
}

/// Returns true if each record before `base` has an entry: the lengths in the entries of a segment
/// add up to the offset of its padding.
fn have_all_records(
    survey: &Survey,
    queues: &BTreeMap<Name, Divided>,
    base: Position,
) -> Result<bool> {
    let range = survey.first_base()..base;
    let segments = survey.snapshot.overlapping(range.clone());
    let segment_len = survey.directories.segment_len();
    let mut sums = vec![0_u64; segments.len()];
    for ((topic, id), queue) in queues {
        let Bounds { min, max } = queue.bounds;
        survey.queues.open_files(topic, *id)?.visit(min.get(), max.get(), &mut |_, entry| {
            if let Some(entry) = entry.filter(|entry| !entry.is_filler())
                && range.contains(&entry.position)
            {
                let sum = &mut sums[((entry.position - range.start) / segment_len) as usize];
                *sum = sum.saturating_add(entry.end() - entry.position);
            }
        })?;
    }
    for (segment, sum) in segments.iter().zip(sums) {
        if sum > segment_len - PADDING_BYTES {
            return Ok(false);
        }
        let mut bytes = [0; PADDING_BYTES as usize];
        segment.open_privately()?.read_at(sum, &mut bytes)?;
        if !is_padding(&bytes, segment_len - sum) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns true if the records from `position` on continue each queue where it was divided.
fn is_continued_by_log(
    survey: &Survey,
    queues: &BTreeMap<Name, Divided>,
    position: Position,
) -> Result<bool> {
    let mut firsts = NextOffsets::new();
    let mut scan = Scan::new(survey.snapshot.clone(), position);
    scan.run(&mut |view| {
        if view.has_index_entry() {
            firsts.entry((view.topic().to_owned(), view.queue())).or_insert(view.queue_offset());
        }
        Ok(())
    })?;
    for (name, first) in &firsts {
        if *first != queues.get(name).map_or(QueueOffset::ZERO, |queue| queue.bounds.max) {
            return Ok(false);
        }
    }
    // A crash may have taken records whose entries were written.
    // Or a running broker has begun another segment.
    let end = survey.snapshot.last().map_or(position, |last| last.end() + last.len_bytes());
    let lost = scan.position()..end;
    let is_lost = |entry: IndexEntry| !survey.clean && lost.contains(&entry.position);
    Ok(queues
        .iter()
        .all(|(name, queue)| firsts.contains_key(name) || queue.next.is_none_or(is_lost)))
}
