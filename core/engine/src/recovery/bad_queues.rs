//! Opens a long log without reading all of it, although the files of some queues are missing or
//! corrupt (`docs/design/indexes.md`). A writer backfills those queues, and a reader rebuilds each
//! one in memory when it is first used.

use std::collections::BTreeSet;

use super::broker::SHORT_LOG_SEGMENTS;
use super::first_use::is_latest;
use super::survey::Survey;
use crate::base::offsets::NextOffsets;
use crate::disk::is_inaccessible;
use crate::error::Result;
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::{Backfill, Unopened, add_corrupt, discard_files};

/// Restores the queues from an offset table that fits the log, but not the files of all queues.
/// Returns false if they have to be rebuilt from the whole log.
pub(super) fn restore_without_bad_queues(survey: &mut Survey) -> Result<bool> {
    let Some(table) = survey.offset_table.as_ref().filter(|table| is_plain(survey, table)) else {
        return Ok(false);
    };
    let start = survey.start(table.position);
    let unreadable = table.shortfall.iter().flat_map(|shortfall| &shortfall.unreadable);
    let mut bad: BTreeSet<_> = unreadable.cloned().collect();
    // Their minimum offsets are outdated, which only a backfill corrects.
    if survey.options.read_only && !bad.is_empty() {
        return Ok(false);
    }
    bad.retain(|name| table.queues.contains_key(name));
    match add_corrupt(&survey.queues, &table.queues, start, &mut bad) {
        Err(error) if is_inaccessible(&error) => return Ok(false),
        outcome => outcome?,
    }
    // To delete all files is the way to ask for a rebuild.
    let mut others = table.queues.iter().filter(|(name, _)| !bad.contains(name));
    if !others.any(|(_, bounds)| bounds.min < bounds.max) {
        return Ok(false);
    }
    if survey.options.read_only {
        survey.queues.resume(&table.queues, start, Unopened::Listed(&bad))?;
        return Ok(true);
    }
    let table = with_backfill(table, &bad);
    for (topic, id) in &bad {
        log::warn!("rebuilding queue {id} of the topic {topic} in the background");
        match discard_files(&survey.queues, topic, *id) {
            Err(error) if is_inaccessible(&error) => return Ok(false),
            outcome => outcome?,
        }
    }
    let path = survey.offset_table_path();
    survey.directories.write_with_reserve(|| survey.disk.replace(&path, &table.encode()))?;
    survey.queues.resume(&table.queues, start, Unopened::None)?;
    survey.offset_table = Some(table);
    Ok(true)
}

/// Returns true if the log is long, and has all records of the table that were not given up.
fn is_plain(survey: &Survey, table: &OffsetTable) -> bool {
    // A reader has no backfill that would find the minimum offsets.
    let has_minimums = !survey.options.read_only || table.start >= survey.start(table.position);
    survey.snapshot.overlapping(table.start..table.position).len() > SHORT_LOG_SEGMENTS
        && is_latest(survey, table)
        && has_minimums
        && survey.acknowledged.is_none()
        && survey.directories.registry().bridged.is_empty()
        && survey.snapshot.gaps().iter().all(|gap| survey.is_lost(gap))
}

fn with_backfill(table: &OffsetTable, bad: &BTreeSet<(String, u32)>) -> OffsetTable {
    let mut table = table.clone();
    let mut firsts = NextOffsets::new();
    for (name, bounds) in table.queues.iter_mut().filter(|(name, _)| bad.contains(name)) {
        firsts.insert(name.clone(), bounds.min);
        bounds.min = bounds.max;
    }
    table.shortfall = None;
    table.backfill = Some(Backfill { end: table.position, firsts, skipped: Vec::new() });
    table
}
