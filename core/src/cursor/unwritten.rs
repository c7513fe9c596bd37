//! Dead jobs whose letters cannot be written yet, usually for lack of space
//! (`docs/design/jobs.md`).
//!
//! Such a job stays pending in the stage `Dead`, and its record stands for its letter: it
//! is counted, listed, purged and sent back as one, and expires like one. None of that appends.
//! `dead_letter` puts jobs into that stage, and writes their letters later.

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::directory::retention::is_jump;
use spanlog_engine::error::Result;
use spanlog_engine::read::ReadLimits;

use crate::cursor::entry::Entry;
use crate::cursor::progress::Pending;
use crate::cursor::state::CursorState;

/// Removes the dead jobs that have failed by the time `end_ms`. Returns the number of those that
/// retention had not deleted. The caller has to save the state.
pub fn remove_unwritten(
    engine: &Engine,
    entry: &Entry,
    state: &mut CursorState,
    end_ms: i64,
) -> u64 {
    let mut removed = Vec::new();
    for (&queue, progress) in state.queues.iter() {
        let failed = progress.dead().iter().filter(|at| progress.pending()[at].due_ms <= end_ms);
        removed.extend(failed.map(|&offset| (queue, offset)));
    }
    let mut count = 0;
    for (id, offset) in removed {
        let progress = state.queues.entry(id).or_default();
        progress.skip(offset..offset + 1);
        let queue = engine.queues().find(&entry.topic, id);
        let is_kept = queue.is_some_and(|queue| queue.bounds().min.get() <= offset);
        count += u64::from(is_kept || progress.moved.contains(offset));
    }
    count
}

/// Removes the dead jobs that failed `retention_ms` ago or earlier. Otherwise a store that is full
/// of them would stay so for good.
pub fn expire_unwritten(engine: &Engine, entry: &Entry, retention_ms: u64) {
    let mut state = entry.state();
    let Some(count) = remove_expired(engine, entry, &mut state, retention_ms) else { return };
    let outcome = entry.save(&mut state);
    drop(state);
    let Entry { topic, name, .. } = entry;
    if count > 0 {
        log::warn!(
            "{count} dead jobs of cursor {name} of topic {topic} have expired without letters"
        );
    }
    if let Err(error) = outcome {
        log::debug!("cannot save cursor {name} yet: {error}");
    }
}

/// The part of [`expire_unwritten`] that changes `state`. Returns the number of expired jobs, or
/// `None` if there is nothing to save.
pub fn remove_expired(
    engine: &Engine,
    entry: &Entry,
    state: &mut CursorState,
    retention_ms: u64,
) -> Option<u64> {
    // Only a cursor with such jobs has this time.
    state.letters_due_ms?;
    let now_ms = state.time.update(engine.clock());
    let has_jumped = date_after_jump(engine, state, now_ms);
    let end_ms = now_ms.saturating_sub_unsigned(retention_ms);
    let count = remove_unwritten(engine, entry, state, end_ms);
    if count > 0 || has_jumped { Some(count) } else { None }
}

/// Lets the dead jobs age from now on whose age is implausible, as retention does with segments:
/// the clock was wrong at one of the openings since they failed. Returns true if there were any.
fn date_after_jump(engine: &Engine, state: &mut CursorState, now_ms: i64) -> bool {
    let policy = engine.policy();
    let mut jumped = Vec::new();
    for (&queue, progress) in state.queues.iter() {
        for &offset in progress.dead() {
            if is_jump(progress.pending()[&offset].due_ms, now_ms, &policy) {
                jumped.push((queue, offset));
            }
        }
    }
    for &(queue, offset) in &jumped {
        let progress = state.queues.entry(queue).or_default();
        let pending = Pending { due_ms: now_ms, ..progress.pending()[&offset] };
        progress.set(offset, pending, progress.reasons.text(offset));
    }
    !jumped.is_empty()
}

/// Makes up to `max` dead jobs ready again, with all their attempts and without a time to live.
/// Returns their number, and the first error.
///
/// Requires: `Entry::moving` is held.
pub fn send_back_unwritten(engine: &Engine, entry: &Entry, max: u64) -> (u64, Result<()>) {
    let mut dead = Vec::new();
    for (&queue, progress) in entry.state().queues.iter() {
        dead.extend(progress.dead().iter().map(|&offset| (queue, offset)));
    }
    let mut sent = 0;
    let mut outcome = Ok(());
    for job in dead {
        if sent == max {
            break;
        }
        match send_back_job(engine, entry, job) {
            Ok(is_sent) => sent += u64::from(is_sent),
            Err(error) => outcome = outcome.and(Err(error)),
        }
    }
    (sent, outcome.and(entry.save(&mut entry.state())))
}

/// Returns true if the dead job at this offset was sent back.
fn send_back_job(engine: &Engine, entry: &Entry, (queue, offset): (u32, u64)) -> Result<bool> {
    let one = ReadLimits::new().max_messages(1);
    let batch = entry.view(engine).read(queue, QueueOffset::new(offset), one)?;
    let found = batch.get(0).filter(|stored| stored.queue_offset().get() == offset);
    let Some(stored) = found else { return Ok(false) };
    // The others are not marked, which would take room in the journal.
    let has_ttl = stored.decode().is_ok_and(|job| job.expires_ms().is_some());
    let mut state = entry.state();
    // It may have been removed meanwhile.
    Ok(state.queues.get_mut(&queue).is_some_and(|progress| progress.send_back(offset, has_ttl)))
}
