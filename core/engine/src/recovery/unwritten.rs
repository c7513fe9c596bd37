//! Opens a store in which the entries of some queues could not be written, for example on a full
//! root. The log is read from the first of their records (`docs/design/indexes.md`).

use std::collections::BTreeMap;

use super::bridge::Bridge;
use super::survey::{Survey, scan_from};
use crate::base::offsets::Position;
use crate::error::Result;
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::shortfall::Shortfall;
use crate::index::consume_queue::{IndexEntry, Unopened, needs_rebuild};

/// Entries with their offsets, by topic and queue.
type Entries<'a> = BTreeMap<(&'a str, u32), Vec<(u64, IndexEntry)>>;

/// Returns the position of the first record whose entry is in no file, or else that of the table.
pub(super) fn first_unwritten(survey: &Survey, table: &OffsetTable) -> Position {
    first_unwritten_from(survey.first_base(), table)
}

/// Likewise, in a log that begins at `start`.
fn first_unwritten_from(start: Position, table: &OffsetTable) -> Position {
    let queues = table.shortfall.iter().flat_map(|shortfall| shortfall.unwritten.values());
    let first = queues.filter_map(|first| first.position).min();
    first.map_or(table.position, |first| first.max(start).min(table.position))
}

/// Returns true if the record of an unwritten entry, or a later one, may be offline.
fn may_lack_records(survey: &Survey, table: &OffsetTable) -> Result<bool> {
    let from = first_unwritten_from(survey.start(table.position), table);
    if !survey.snapshot.gaps_in(from..table.position.max(survey.flushed())).is_empty() {
        return Ok(true);
    }
    // A bridge needs the ends of all queues, even of those that have neither files nor records.
    let bridge = Bridge::plan(survey, Some(table.position))?;
    Ok(bridge.is_some_and(|bridge| bridge.last_position().is_some()))
}

/// Restores the queues from a `table` that fits the log. Returns false if the log or their files
/// lack what that needs. No queue is open then.
pub(super) fn restore_unwritten(
    survey: &Survey,
    table: &OffsetTable,
    shortfall: &Shortfall,
) -> Result<bool> {
    if survey.partial && may_lack_records(survey, table)? {
        return Ok(false);
    }
    let Some(found) = read_entries(survey, table, shortfall) else { return Ok(false) };
    let start = survey.first_base();
    let mut in_files = table.queues.clone();
    for (name, first) in &shortfall.unwritten {
        let Some(bounds) = in_files.get_mut(name) else { continue };
        bounds.max = bounds.max.min(first.offset);
        if bounds.max <= bounds.min || first.position.is_some_and(|first| first < start) {
            // It needs no files, which may be inaccessible.
            in_files.remove(name);
        }
    }
    match survey.queues.resume(&in_files, start, Unopened::None) {
        Err(error) if needs_rebuild(&error) => return Ok(false),
        outcome => outcome?,
    }
    survey.queues.resume_unlisted()?;
    for ((topic, id), entries) in found {
        let queue = survey.queues.find_or_create(topic, id);
        for (offset, entry) in entries {
            survey.queues.add(&queue, offset, &[entry]);
        }
    }
    Ok(true)
}

/// Returns the entries that the files lack, unless their part of the log has gaps or damage.
fn read_entries<'a>(
    survey: &Survey,
    table: &OffsetTable,
    shortfall: &'a Shortfall,
) -> Option<Entries<'a>> {
    let from = first_unwritten(survey, table);
    let registry = survey.directories.registry();
    if table.backfill.is_some()
        || !registry.bridged.is_empty()
        || !registry.torn.is_empty()
        || survey.lost.iter().any(|lost| from.get() < lost.end)
    {
        return None;
    }
    let mut found = Entries::new();
    let mut scan = scan_from(survey, from);
    let mut name = (String::new(), 0);
    let outcome = scan.run(&mut |view| {
        view.topic().clone_into(&mut name.0);
        name.1 = view.queue();
        if let Some((saved, first)) = shortfall.unwritten.get_key_value(&name)
            && let Some(bounds) = table.queues.get(saved)
            && (first.offset..bounds.max).contains(&view.queue_offset())
            && view.has_index_entry()
            && view.position() < table.position
        {
            let entry = IndexEntry::of(&view, &survey.options.delay_levels);
            found.entry((&saved.0, saved.1)).or_default().push((view.queue_offset().get(), entry));
        }
        Ok(())
    });
    if let Err(error) = outcome {
        log::debug!("cannot read the records that have no index entries: {error}");
    }
    let is_dense = |entries: &Vec<(u64, IndexEntry)>| {
        entries.windows(2).all(|pair| pair[0].0 + 1 == pair[1].0)
    };
    // Only a rebuild can tell whether a gap in the offsets is plausible.
    (table.position <= scan.position() && found.values().all(is_dense)).then_some(found)
}
