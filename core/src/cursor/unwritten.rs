//! Dead jobs whose letters cannot be written yet, usually for lack of space (decision 100).
//!
//! Such a job stays pending in the stage `Dead`, and its record stands for its letter: it
//! is counted, listed, purged and sent back as one, and expires like one. None of that appends.
//! `dead_letter` puts jobs into that stage, and writes their letters later.

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::error::Result;
use spanlog_engine::options::millis;
use spanlog_engine::read::{ReadLimits, read_queue};
use spanlog_engine::record::Message;

use crate::cursor::entry::Entry;
use crate::cursor::letters::send_back;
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
        state.queues.entry(id).or_default().skip(offset..offset + 1);
        let queue = engine.queues().find(&entry.topic, id);
        count += u64::from(queue.is_some_and(|queue| queue.bounds().min.get() <= offset));
    }
    count
}

/// Removes the dead jobs that failed longer ago than the retention. Otherwise a store that is full
/// of them would stay so for good.
pub fn expire_unwritten(engine: &Engine, entry: &Entry) {
    let mut state = entry.state();
    if state.letters_due_ms.is_none() {
        return;
    }
    let now_ms = state.time.update(engine.clock());
    let end_ms = now_ms.saturating_sub_unsigned(millis(engine.policy().retention));
    if remove_unwritten(engine, entry, &mut state, end_ms) > 0
        && let Err(error) = entry.save(&mut state)
    {
        log::debug!("cannot save cursor {} yet: {error}", entry.name);
    }
}

/// Makes up to `max` dead jobs ready again, with all their attempts, and returns their number. Only
/// one with a time to live is passed to `append`, which has to store a copy without it.
///
/// Requires: `Entry::moving` is held.
pub fn send_back_unwritten(
    engine: &Engine,
    entry: &Entry,
    max: u64,
    append: &dyn Fn(&Message<'_>, Position) -> Result<()>,
) -> Result<u64> {
    let mut dead = Vec::new();
    for (&queue, progress) in entry.state().queues.iter() {
        dead.extend(progress.dead().iter().map(|&offset| (queue, offset)));
    }
    let mut sent = 0;
    let mut outcome = Ok(());
    for (queue, offset) in dead {
        if sent == max {
            break;
        }
        let one = ReadLimits::new().max_messages(1);
        let batch = read_queue(engine, (&entry.topic, queue), QueueOffset::new(offset), one)?;
        let found = batch.get(0).filter(|stored| stored.queue_offset().get() == offset);
        let Some(stored) = found else { continue };
        let mut is_copied = false;
        if let Ok(job) = stored.decode()
            && job.expires_ms().is_some()
        {
            // After a failure, the jobs that need no room are still sent back.
            if outcome.is_err() {
                continue;
            }
            let cursor = (&*entry.topic, &*entry.name);
            match send_back(&job, queue, cursor, |copy| append(copy, stored.position())) {
                Ok(true) => is_copied = true,
                failed => {
                    outcome = failed.map(drop);
                    continue;
                }
            }
        }
        let mut state = entry.state();
        let Some(progress) = state.queues.get_mut(&queue) else { continue };
        // It may have expired meanwhile.
        if progress.dead().contains(&offset) {
            progress.skip(offset..offset + 1);
            if !is_copied {
                progress.requeue(offset);
            }
            sent += 1;
        }
    }
    entry.save(&mut entry.state())?;
    outcome.map(|()| sent)
}
