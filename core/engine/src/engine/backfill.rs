//! Indexes the messages before the logged checkpoint from which a new root has continued.
//!
//! The newest segment comes first, because consumers need it first. A call that needs an older one
//! takes the same steps itself, for a while (decision 114).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::Engine;
use super::losses::load_losses;
use crate::base::offsets::Position;
use crate::error::{Error, ErrorKind, Result};
use crate::files::{OFFSET_TABLE, private_dir};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::backfill::{self, Run};
use crate::index::consume_queue::{IndexEntry, awaits_backfill, backfill_end};

/// The time for which a call takes steps before it fails with `Offline`, in milliseconds.
const PATIENCE_MS: i64 = 10_000;
/// Nothing waits for a key index that lacks more bytes of the log.
const MAX_KEY_LAG: u64 = 4 << 30;

/// Returns true if older messages have yet to be indexed.
#[must_use]
pub fn is_backfilling(engine: &Engine) -> bool {
    backfill_end(&engine.queues) > Position::ZERO
}

/// Returns true if the key index may need hours to catch up, as in a new root.
#[must_use]
pub fn are_keys_far_behind(engine: &Engine) -> bool {
    let limit =
        if is_backfilling(engine) { engine.disk.limits().replay_bytes } else { MAX_KEY_LAG };
    engine.keys.lag(engine.log.start()..engine.indexed()) > limit
}

/// Calls `work`, and again after each step if it needs older messages. Requires: no lock is held.
#[inline]
pub fn with_backfill<T>(engine: &Engine, mut work: impl FnMut() -> Result<T>) -> Result<T> {
    let mut start_ms = None;
    loop {
        match work() {
            Err(error) => advance_for(engine, error, &mut start_ms)?,
            outcome => return outcome,
        }
    }
}

/// Takes a step if that may help a call that has failed with `error`, or else returns that.
#[cold]
pub fn advance_for(engine: &Engine, error: Error, start_ms: &mut Option<i64>) -> Result<()> {
    let now_ms = engine.clock.steady_ms();
    if !error.awaits_backfill() || now_ms - *start_ms.get_or_insert(now_ms) >= PATIENCE_MS {
        return Err(error);
    }
    let before = backfill_end(&engine.queues);
    advance_backfill(engine)?;
    if is_backfilling(engine) && backfill_end(&engine.queues) == before {
        return Err(error);
    }
    Ok(())
}

/// Takes all remaining steps, unless the store is read-only. Requires: no lock is held.
pub fn finish_backfill(engine: &Engine) -> Result<()> {
    while is_backfilling(engine) && !engine.options.read_only {
        advance_backfill(engine)?;
    }
    Ok(())
}

/// Indexes one segment, unless another thread does. Requires: no lock is held.
///
/// # Errors
/// `Offline` if that segment is, `Closed`, or an error of a disk. The call may be repeated.
pub fn advance_backfill(engine: &Engine) -> Result<()> {
    let queues = &engine.queues;
    let end = backfill_end(queues);
    if end == Position::ZERO {
        return Ok(());
    }
    let _alone = engine.losses.restoring.lock();
    // Checked under the lock, for which closing waits.
    engine.check_open()?;
    if backfill_end(queues) != end {
        return Ok(());
    }
    if engine.options.read_only {
        return follow_writer(engine);
    }
    let len = engine.options.segment_size;
    let base = Position::new((end.get() - 1) / len * len);
    index_range(engine, base..end)?;
    if engine.log.start() < base && queues.all().iter().any(|queue| awaits_backfill(queue)) {
        backfill::set_end(queues, base);
    } else {
        end_backfill(engine)?;
    }
    engine.notifiers.checkpoint.keep_active();
    Ok(())
}

fn index_range(engine: &Engine, range: Range<Position>) -> Result<()> {
    let mut found = BTreeMap::new();
    let skipped = engine.log.walk(range, &mut |view| {
        let Some(queue) = engine.queues.find(view.topic(), view.queue()) else { return };
        if !view.has_index_entry() || !awaits_backfill(&queue) {
            return;
        }
        let (_, runs) =
            found.entry(queue.number()).or_insert_with(|| (Arc::clone(&queue), Vec::<Run>::new()));
        let first = view.queue_offset().get();
        let entry = IndexEntry::of(view, &engine.options.delay_levels).encode();
        match runs.last_mut() {
            Some(run) if run.end() == first => run.entries.extend(entry),
            _ => {
                runs.push(Run { first, entries: entry.into(), is_verified: view.verify().is_ok() })
            }
        }
    })?;
    for error in skipped {
        match error.kind() {
            ErrorKind::Offline => return Err(error),
            ErrorKind::Gone => {}
            _ => log::error!("cannot index some of the older messages: {error}"),
        }
    }
    for (queue, runs) in found.values() {
        for run in runs.iter().rev() {
            backfill::prepend(&engine.queues, queue, run)?;
        }
        // Retention may have deleted the segment meanwhile.
        queue.raise_min(engine.log.start())?;
    }
    Ok(())
}

fn end_backfill(engine: &Engine) -> Result<()> {
    let queues = &engine.queues;
    for queue in queues.all() {
        backfill::finish(queues, &queue)?;
    }
    queues.raise_min(engine.log.start())?;
    backfill::set_end(queues, Position::ZERO);
    log::info!("the new root has indexed all messages");
    // The queues can now tell which messages these had.
    load_losses(engine).map(drop)
}

/// Learns from the offset table how far the writing process has got.
fn follow_writer(engine: &Engine) -> Result<()> {
    let bytes = engine.disk.read(&private_dir(&engine.root).join(OFFSET_TABLE))?;
    let table = OffsetTable::decode(&bytes.unwrap_or_default());
    let Some(table) = table.filter(|table| table.last.is_some()) else { return Ok(()) };
    for queue in engine.queues.all().iter().filter(|queue| awaits_backfill(queue)) {
        let name = (queue.topic().to_owned(), queue.id());
        let min = table.queues.get(&name).map_or(queue.entry_bounds().min, |bounds| bounds.min);
        let is_left = table.backfill.as_ref().is_some_and(|left| left.firsts.contains_key(&name));
        backfill::follow(queue, min, !is_left)?;
    }
    backfill::set_end(&engine.queues, table.backfill_end());
    Ok(())
}
