//! Indexes the messages before the logged checkpoint from which a new root has continued, and
//! those of queues that have lost their files.
//!
//! The newest segment comes first, because consumers need it first. A call that needs an older one
//! takes the same steps itself, for a while (`docs/design/failing-disks.md`). Damaged and offline
//! ranges are *skipped*, and indexed once they are readable (`docs/design/damage.md`).

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

use super::Engine;
use super::background::Checkpointer;
use super::losses::{lost_gaps, offline_gaps, reconcile_losses};
use crate::base::offsets::Position;
use crate::base::ranges::without;
use crate::error::{Error, ErrorKind, Result};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::backfill::{self, Run};
use crate::index::consume_queue::placeholders::{Absence, resolve};
use crate::index::consume_queue::{
    ConsumeQueue, IndexEntry, MAX_GAP, awaits_backfill, backfill_end, origin,
};
use crate::log::{DamagedRange, examine, read_around, sum_lengths};
use crate::record::MessageView;

/// The time for which a call takes steps before it fails with `Offline`, in milliseconds.
const PATIENCE_MS: i64 = 10_000;
/// Nothing waits for a key index that lacks more bytes of the log.
const MAX_KEY_LAG: u64 = 4 << 30;

/// Returns true if older messages have yet to be indexed.
#[must_use]
pub fn is_backfilling(engine: &Engine) -> bool {
    backfill_end(&engine.queues) > Position::ZERO
}

/// Returns the length of the log that has yet to be read for that.
#[must_use]
pub fn backfill_bytes(engine: &Engine) -> u64 {
    backfill_end(&engine.queues).since(engine.log.start())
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
    try_index_skipped(engine);
    Ok(())
}

/// Returns true if there are skipped ranges, and an opening can afford to read them again.
pub(crate) fn can_afford_skipped(engine: &Engine) -> bool {
    (1..=engine.disk.limits().replay_bytes)
        .contains(&sum_lengths(&backfill::skipped(&engine.queues)))
}

/// Takes the steps that an opening can afford. They complete the queues of most stores, which
/// read-only stores then need not wait for.
pub(crate) fn begin_backfill(engine: &Engine) {
    let before = backfill_end(&engine.queues);
    let steps = engine.disk.limits().replay_bytes / engine.options.segment_size;
    for _ in (0..steps).take_while(|_| is_backfilling(engine)) {
        if let Err(error) = advance_backfill(engine) {
            log::debug!("cannot index the older messages yet: {error}");
            break;
        }
    }
    if backfill_end(&engine.queues) != before
        && !engine.options.read_only
        && let Err(error) = Checkpointer::new(engine).write(false)
    {
        log::debug!("cannot save the entries of the older messages yet: {error}");
    }
}

/// Indexes one segment, unless another thread does. Requires: no lock is held.
///
/// # Errors
/// `Offline` if the disk of that segment has failed, `Closed`, or an error of a disk. The call may
/// be repeated.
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
    take_step(engine)
}

/// Indexes one segment. Requires: the store is backfilling, and the lock `restoring` is held.
pub(crate) fn take_step(engine: &Engine) -> Result<()> {
    let queues = &engine.queues;
    let end = backfill_end(queues);
    let len = engine.options.segment_size;
    let base = Position::new((end.get() - 1) / len * len);
    let found = Found::read(engine, &(base..end))?;
    // An earlier attempt may have left placeholders for ranges that are readable now.
    let mut skipped = backfill::skipped(queues);
    skipped.extend(without(&found.skipped, &skipped));
    skipped.sort_by_key(|range| range.start);
    backfill::set_skipped(queues, skipped);
    found.prepend(engine)?;
    if engine.log.start() < base && queues.all().iter().any(|queue| awaits_backfill(queue)) {
        backfill::set_end(queues, base);
    } else {
        end_backfill(engine)?;
    }
    engine.notifiers.checkpoint.keep_active();
    Ok(())
}

/// Returns the skipped ranges that are neither damaged nor offline any more, in order. The queues
/// still have placeholders for their records.
#[must_use]
pub fn readable_skipped(engine: &Engine) -> Vec<Range<Position>> {
    let mut skipped = backfill::skipped(&engine.queues);
    if !skipped.is_empty() {
        let offline = offline_gaps(engine);
        skipped.retain(|range| {
            !engine.log.damage.covers(range)
                && !without(slice::from_ref(range), &offline).is_empty()
        });
    }
    skipped
}

/// Like [`index_skipped`], unless the store is read-only, or a restore or a step is running.
pub(crate) fn try_index_skipped(engine: &Engine) {
    if !engine.options.read_only
        && !readable_skipped(engine).is_empty()
        && let Some(_alone) = engine.losses.restoring.try_lock()
    {
        index_skipped(engine);
    }
}

/// Indexes the skipped ranges that are readable. Requires: the lock `restoring` is held.
pub(crate) fn index_skipped(engine: &Engine) {
    for range in readable_skipped(engine) {
        if let Err(error) = index_again(engine, &range) {
            log::debug!("cannot index the records that were skipped yet: {error}");
        }
    }
}

fn index_again(engine: &Engine, range: &Range<Position>) -> Result<()> {
    let queues = &engine.queues;
    engine.check_writable()?;
    let found = Found::read(engine, range)?;
    if found.skipped == backfill::skipped(queues) {
        return Ok(());
    }
    engine.write_entries_to(engine.indexed())?;
    for queue in queues.all() {
        let runs = found.runs.get(&queue.number()).map_or(&[][..], |(_, runs)| runs);
        let mut entries: Vec<_> = runs.iter().flat_map(Run::decode).collect();
        entries.sort_by_key(|&(offset, _)| offset);
        resolve(&queue, range, &entries, Absence::Skipped(&found.skipped))?;
        add_earliest(engine, &queue, range, &entries)?;
    }
    found.prepend(engine)?;
    queues.raise_min(engine.log.start())?;
    engine.losses.count_change();
    engine.notify_waiters();
    // The new entries have to be durable before a checkpoint omits the range.
    Checkpointer::new(engine).write(false)?;
    backfill::set_skipped(queues, found.skipped);
    Ok(())
}

/// Adds those `entries` of `range` that precede the first one of a finished queue. They have no
/// placeholders if many unused offsets follow them.
fn add_earliest(
    engine: &Engine,
    queue: &ConsumeQueue,
    range: &Range<Position>,
    entries: &[(u64, IndexEntry)],
) -> Result<()> {
    let min = queue.entry_bounds().min.get();
    let earliest = &entries[..entries.partition_point(|&(offset, _)| offset < min)];
    let Some(&(new_min, entry)) = earliest.first() else { return Ok(()) };
    let is_in_use = entry.position >= engine.log.start().max(origin(queue));
    if awaits_backfill(queue) || !is_in_use || min - new_min > MAX_GAP {
        return Ok(());
    }
    let (first, mut slots) = queue.entries_for(range, Some(new_min..min))?;
    for &(offset, entry) in earliest {
        slots[(offset - first) as usize] = Some(entry);
    }
    let _indexing = engine.indexer.lock();
    queue.replace_entries(first, &slots, range, engine.indexed())?;
    queue.lower_min(new_min);
    Ok(())
}

/// The valid records in a part of a segment.
struct Found {
    /// Their entries, by the number of the queue.
    runs: BTreeMap<u32, (Arc<ConsumeQueue>, Vec<Run>)>,
    /// What is damaged or offline in that part, and the skipped ranges of all others.
    skipped: Vec<Range<Position>>,
}

impl Found {
    fn read(engine: &Engine, range: &Range<Position>) -> Result<Self> {
        let log = &engine.log;
        let skipped = without(&backfill::skipped(&engine.queues), slice::from_ref(range));
        let mut found = Self { runs: BTreeMap::new(), skipped };
        let mut at = range.start;
        let offline = offline_gaps(engine);
        let lost = lost_gaps(engine);
        while at < range.end {
            // A read cannot tell these from the offline ones while there are both.
            if let Some(gap) = lost.iter().find(|gap| gap.contains(&at)) {
                at = gap.end;
                continue;
            }
            if let Some(gap) = offline.iter().find(|gap| gap.contains(&at)) {
                found.skipped.push(at..gap.end.min(range.end));
                at = gap.end;
                continue;
            }
            let read = read_around(log, &(at..range.end), &mut |view| found.add(engine, view));
            let (end, damaged) = match read {
                Ok(read) => read,
                Err(error) if error.kind() == ErrorKind::Gone => {
                    (log.resume_after(at, &error)?.ok_or(error)?, Vec::new())
                }
                Err(error) => {
                    // A file without any readable sector is only listed if its disk works.
                    drop(examine(log, at..at + 1, &mut |_| {}));
                    if !log.damage.covers(&(at..range.end)) {
                        return Err(error);
                    }
                    found.skipped.push(at..range.end);
                    break;
                }
            };
            for DamagedRange { positions, .. } in damaged {
                // This lists it, so that readers get its error, and the healer finds it.
                if !log.damage.covers(&positions) {
                    examine(log, positions.clone(), &mut |_| {})?;
                }
                found.skipped.push(positions.start..positions.end.min(range.end));
            }
            if end <= at {
                let text = "the log ends before the messages that are to be indexed";
                return Err(Error::new(ErrorKind::Offline, text).with_offset(at.get()));
            }
            at = end;
        }
        found.skipped.sort_by_key(|range| range.start);
        Ok(found)
    }

    fn add(&mut self, engine: &Engine, view: &MessageView<'_>) {
        let queue = engine.queues.find(view.topic(), view.queue());
        let Some(queue) = queue.filter(|_| view.has_index_entry()) else { return };
        let (_, runs) =
            self.runs.entry(queue.number()).or_insert_with(|| (Arc::clone(&queue), Vec::new()));
        let first = view.queue_offset().get();
        let entry = IndexEntry::of(view, &engine.options.delay_levels).encode();
        match runs.last_mut() {
            Some(run) if run.end() == first => run.entries.extend(entry),
            _ => runs.push(Run { first, entries: entry.into() }),
        }
    }

    /// Adds the entries that precede those of their queues.
    fn prepend(&self, engine: &Engine) -> Result<()> {
        for (queue, runs) in self.runs.values().filter(|(queue, _)| awaits_backfill(queue)) {
            for run in runs.iter().rev() {
                backfill::prepend(&engine.queues, queue, run, &self.skipped)?;
            }
            // Retention may have deleted the segment meanwhile.
            queue.raise_min(engine.log.start())?;
        }
        Ok(())
    }
}

fn end_backfill(engine: &Engine) -> Result<()> {
    let queues = &engine.queues;
    let mut skipped = backfill::skipped(queues);
    skipped.retain(|range| engine.log.start() < range.end);
    for queue in queues.all() {
        backfill::prepend_skipped(queues, &queue, &skipped)?;
        backfill::finish(queues, &queue)?;
    }
    queues.raise_min(engine.log.start())?;
    backfill::set_end(queues, Position::ZERO);
    log::info!("all older messages are indexed");
    // The queues can now tell which messages these had.
    reconcile_losses(engine).map(drop)
}

/// Learns from the offset table how far the writing process has got.
fn follow_writer(engine: &Engine) -> Result<()> {
    let table = OffsetTable::read(engine.disk.as_ref(), &engine.root)?;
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
