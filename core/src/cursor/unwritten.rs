//! Dead jobs whose letters cannot be written yet, usually for lack of space (decision 100).
//!
//! Such a job stays pending in the stage `Dead`, and its record stands for its letter: it
//! is counted, listed, purged and sent back as one, and expires like one. None of that appends.

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::error::Result;
use spanlog_engine::options::millis;
use spanlog_engine::read::{ReadLimits, read_queue};
use spanlog_engine::record::Message;

use crate::cursor::dead_letter::{Attempts, MOVE_MS};
use crate::cursor::entry::Entry;
use crate::cursor::lease::Lease;
use crate::cursor::letters::send_back;
use crate::cursor::member::Member;
use crate::cursor::state::CursorState;

/// Number of letters that are written at a time, so that a poll is not delayed for long.
const BATCH: usize = 256;

impl Member {
    /// Makes a job dead without writing its letter. Requires: `Entry::moving` is held.
    pub(super) fn leave_unwritten(&self, lease: Lease, reason: Option<String>) -> Result<()> {
        let outcome = self.change_leased(lease, &|progress, time| {
            progress.set_dead(lease, time.last_ms(), reason.clone())
        });
        let mut state = self.entry.state();
        if state.letters_due_ms.is_none() {
            state.letters_due_ms = Some(state.time.last_ms().saturating_add(MOVE_MS));
            drop(state);
            // Waiting polls have to wake up at that time.
            self.engine.wake_topic(&self.entry.queues);
        }
        outcome
    }

    /// Returns the oldest dead jobs of each queue, and sets the time of the next attempt.
    fn next_unwritten(&self, state: &mut CursorState, now_ms: i64) -> Vec<Lease> {
        let queues = || state.queues.iter().filter(|(_, progress)| !progress.dead().is_empty());
        let share = BATCH.div_ceil(queues().count().max(1));
        let mut leases = Vec::new();
        for (&queue, progress) in queues() {
            for &offset in progress.dead().iter().take(share) {
                let offset = QueueOffset::new(offset);
                leases.push(Lease { cursor: self.cursor_id, delivery: 0, queue, offset });
            }
        }
        state.letters_due_ms = (!leases.is_empty()).then(|| now_ms.saturating_add(MOVE_MS));
        leases
    }

    /// Tries to write some letters of dead jobs. Returns true if there may be room for more.
    #[cold]
    pub(super) fn write_unwritten(&self, attempts: &mut Attempts) -> bool {
        let mut state = self.entry.state();
        let now_ms = state.time.update(self.engine.clock());
        let leases = self.next_unwritten(&mut state, now_ms);
        drop(state);
        *attempts = self.move_dead_letters(&leases, *attempts);
        self.entry.state().letters_due_ms == Some(0)
    }
}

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
