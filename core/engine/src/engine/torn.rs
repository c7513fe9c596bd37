//! Takes back the prefix of a segment, and gives up the messages that it has lost (decision 118).

use std::ops::Range;
use std::slice;
use std::sync::Arc;

use super::Engine;
use super::background::Checkpointer;
use super::losses::{LossList, describe, lost_gaps, remove_entries};
use crate::base::offsets::Position;
use crate::error::Result;
use crate::files::segment::Prefix;
use crate::index::checkpoint::MissingRange;
use crate::log::{OldFile, complete_prefix};

/// Copies `prefix` from its old file. Returns false if no directory has that. Requires: the
/// directories do not change meanwhile.
pub(crate) fn take_back_prefix(engine: &Engine, prefix: &Prefix) -> Result<bool> {
    let snapshot = engine.log.snapshot();
    let Some(copy) = snapshot.find(prefix.range.start) else { return Ok(false) };
    let Some(old) = OldFile::find(&engine.directories, copy, prefix)? else { return Ok(false) };
    if !old.torn.is_empty() {
        // First, so that no reader finds an entry that points into a filler.
        give_up(engine, &old.torn)?;
    }
    let is_complete = complete_prefix(&engine.log, &old)?;
    replace_last_record(engine, &old.torn)?;
    Ok(is_complete)
}

/// Gives up the messages of the torn prefixes that an opening has copied before it had queues.
pub(crate) fn give_up_torn(engine: &Engine) -> Result<()> {
    let torn = engine.directories.registry().torn;
    if torn.is_empty() || engine.options.read_only {
        return Ok(());
    }
    // Recovery may have ended the log before a range.
    for range in torn.iter().filter(|range| range.end <= engine.log.appended().get()) {
        let range = Position::new(range.start)..Position::new(range.end);
        give_up(engine, &range)?;
        replace_last_record(engine, &range)?;
    }
    engine.directories.exclusively(|change| change.save_registry(|registry| registry.torn.clear()))
}

/// Removes the messages in `torn` from their queues, and lists them as lost. It may be repeated.
fn give_up(engine: &Engine, torn: &Range<Position>) -> Result<()> {
    log::error!("positions {}..{} have never reached their disk", torn.start, torn.end);
    engine.log.flush_to(engine.log.appended())?;
    engine.index_to(torn.end)?;
    // Placeholders point to the last byte, and may stand for earlier records.
    let range = torn.start..Position::new(torn.end.get() - 1);
    let lost = describe(engine, slice::from_ref(&range))?.remove(0);
    remove_entries(engine, &range)?;
    let mut list = LossList::lock(engine);
    let mut ranges = list.ranges(&lost_gaps(engine))?.to_vec();
    if ranges.iter().all(|known| known.runs != lost.runs) {
        ranges.push(MissingRange { positions: torn.clone(), bytes: 0, ..lost });
    }
    list.known.ranges = Some(Arc::new(ranges));
    engine.losses.count_change();
    list.save()
}

/// Keeps the offset table valid if the last record of the log has become a filler in `torn`.
fn replace_last_record(engine: &Engine, torn: &Range<Position>) -> Result<()> {
    if torn.is_empty() {
        return Ok(());
    }
    let mut last = None;
    engine.log.walk(torn.clone(), &mut |view| last = Some((view.position(), view.store_ms())))?;
    if let Some(last) = last {
        engine.indexer.restore_last(torn.end, last);
    }
    Checkpointer::new(engine).write(false)
}
