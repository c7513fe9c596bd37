//! The work that does not wait for a pass: long examinations, and repairs of the indexes.

use std::ops::Range;

use super::lanes::first_part;
use super::piece::Piece;
use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::engine::backfill::try_index_skipped;
use crate::engine::background::Checkpointer;
use crate::engine::damage::examine_due;
use crate::engine::entries::{DamagedEntries, is_damaged};
use crate::error::{ErrorKind, Result};
use crate::log::{DamageCause, Effort, EntryName, EntryState, MAX_PAUSE_MS, REST_FACTOR, examine};

/// The search for the record of a damaged index entry.
#[derive(Debug)]
pub(super) struct Search {
    name: EntryName,
    /// `None` once a part of the log could not be read.
    entries: Option<DamagedEntries>,
    remaining: Range<Position>,
    began_ms: i64,
}

/// Does a part of that work. Returns false if there was none.
pub(super) fn run_errand(engine: &Engine, search: &mut Option<Search>) -> bool {
    let damage = &engine.log.damage;
    if let Some(positions) = damage.with_scrub(|scrub| scrub.deferred.first().cloned()) {
        examine_due(engine, &positions, Effort::Patient);
        damage.with_scrub(|scrub| scrub.deferred.retain(|other| *other != positions));
        return true;
    }
    if damage.with_scrub(|scrub| std::mem::take(&mut scrub.is_indexing_due)) {
        try_index_skipped(engine);
        index_recovered_keys(engine);
    }
    let Some(current) = search.take().or_else(|| Search::begin(engine)) else { return false };
    *search = current.step(engine);
    true
}

impl Search {
    fn begin(engine: &Engine) -> Option<Self> {
        let began_ms = engine.clock.steady_ms();
        let name = engine.log.damage.with_scrub(|scrub| {
            let due = scrub.entries.iter().filter(|(_, state)| state.is_due(began_ms));
            due.min_by_key(|(_, state)| **state).map(|(name, _)| name.clone())
        })?;
        let entries = DamagedEntries::around(engine, &name).unwrap_or_default();
        let remaining =
            entries.as_ref().map(|entries| entries.positions.clone()).unwrap_or_default();
        Some(Self { name, entries, remaining, began_ms })
    }

    /// Reads a piece, which repairs its entries. Returns the search unless it has ended.
    fn step(mut self, engine: &Engine) -> Option<Self> {
        let damage = &engine.log.damage;
        if !is_damaged(engine, &self.name) {
            damage.with_scrub(|scrub| scrub.entries.remove(&self.name));
            return None;
        }
        if let Some(entries) = &self.entries {
            self.remaining.end = entries.positions.end;
        }
        let Some((_, part)) = first_part(&engine.log.reader(), &self.remaining) else {
            if let Some(entries) = self.entries.take() {
                if let Err(error) = entries.rewrite(engine) {
                    log::debug!("cannot rewrite index entries yet: {error}");
                }
                return Some(self);
            }
            let now_ms = engine.clock.steady_ms();
            let due_ms = now_ms + MAX_PAUSE_MS.max(REST_FACTOR * (now_ms - self.began_ms));
            damage.with_scrub(|scrub| {
                // All wait, or many such entries would keep the disks busy. Another comes first.
                for state in scrub.entries.values_mut() {
                    if let EntryState::Damaged { due_ms: other_ms } = state {
                        *other_ms = (*other_ms).max(due_ms - 1);
                    }
                }
                scrub.entries.insert(self.name, EntryState::Damaged { due_ms });
            });
            return None;
        };
        self.remaining.start = part.end;
        let piece = Piece::read(engine, &part, &mut |view| {
            self.entries.iter_mut().for_each(|entries| entries.add(engine, view));
        });
        match piece.and_then(|piece| piece.repair(engine)) {
            Ok(piece) => self.remaining.start = piece.end,
            Err(error) => {
                log::debug!("cannot repair an index entry yet: {error}");
                self.entries = None;
            }
        }
        Some(self)
    }
}

/// Has the key index rebuilt if it is damaged, unless a part of the log is known to be unreadable.
pub(super) fn repair_keys(engine: &Engine) {
    let damage = &engine.log.damage;
    let Some(reason) = damage.with_scrub(|scrub| scrub.key_damage.clone()) else { return };
    if damage.ranges().iter().any(|range| range.cause == DamageCause::Unreadable)
        || engine.log.has_offline_segment()
    {
        return;
    }
    if let Err(error) = Checkpointer::new(engine).rebuild_keys() {
        return log::debug!("cannot rebuild the key index yet: {error}");
    }
    log::warn!("rebuilding the key index: {reason}");
    engine.notifiers.index.notify_always();
    damage.with_scrub(|scrub| scrub.index_repairs += 1);
}

/// Rebuilds the key index if it has passed a bad sector that is readable again.
fn index_recovered_keys(engine: &Engine) {
    for (start, end) in engine.log.damage.with_scrub(|scrub| scrub.without_keys.clone()) {
        if let Err(error) = review_keys(engine, start..end) {
            log::debug!("cannot add the keys of the records at {start} yet: {error}");
        }
    }
}

fn review_keys(engine: &Engine, range: Range<Position>) -> Result<()> {
    let damage = &engine.log.damage;
    let mut has_records = false;
    if !damage.covers(&range) {
        match examine(&engine.log, range.clone(), &mut |_| has_records = true) {
            Err(error) if error.kind() == ErrorKind::Gone => {}
            outcome => outcome?,
        }
    }
    if has_records {
        return Checkpointer::new(engine).rebuild_keys();
    }
    // Only the healer brings other records back, and it checks their keys.
    if damage.find(range.start).is_none_or(|found| found.cause == DamageCause::Corrupt) {
        damage.with_scrub(|scrub| scrub.without_keys.remove(&range.start));
    }
    Ok(())
}
