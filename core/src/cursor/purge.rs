//! Removing jobs from a cursor: by purging them, or by sending dead letters back.

use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::error::{Error, Result};
use spanlog_engine::index::consume_queue::check_backfilled;
use spanlog_engine::log::is_damage_at;
use spanlog_engine::read::{Batch, location_of};
use spanlog_engine::record::Message;

use crate::cursor::cursors::Cursors;
use crate::cursor::dead_letter::{Attempts, MAX_BATCHES};
use crate::cursor::entry::Entry;
use crate::cursor::jobs::JobState;
use crate::cursor::lease::Lease;
use crate::cursor::letters::{end_of_own_letters, read_letters, send_back, source_queue};
use crate::cursor::member::Member;
use crate::cursor::moved::end_of_unreadable_at;
use crate::cursor::name::dead_letter_topic;
use crate::cursor::options::CursorOptions;
use crate::cursor::progress::{Skipped, Stage};
use crate::cursor::state::CursorState;
use crate::cursor::tally::{SkippedSums, Sum, sum_of_awaited};
use crate::cursor::unwritten::{remove_unwritten, send_back_unwritten};
use crate::cursor::view::sum_of_only_copied;

/// Where the jobs go that are sent back.
pub trait Appender {
    /// Appends the copy of the record at a position.
    fn append(&self, message: &Message<'_>, original: Position) -> Result<()>;

    /// Returns when the copies are as safe as the store can make them.
    fn secure(&self) -> Result<()>;
}

impl Cursors {
    /// Moves the jobs whose last attempt was rejected to the dead letters, and writes some letters
    /// that had no room. The next poll would do that, but the workers may have stopped.
    pub fn finish_failed(self: &Arc<Self>, entry: &Entry) -> Result<()> {
        if self.journal.is_followed() {
            return Ok(());
        }
        let mut state = entry.state();
        let mut failed = Vec::new();
        for (&queue, progress) in state.queues.iter() {
            // Such a job is due at the time 0.
            for (offset, pending) in progress.due(0) {
                if pending.stage == Stage::Rejected && state.settings.is_exhausted(&pending) {
                    failed.push((queue, QueueOffset::new(offset), pending.delivery));
                }
            }
        }
        let are_letters_due = match state.letters_due_ms {
            // Otherwise each report would append the same letter again.
            Some(due_ms) if state.has_unconfirmed_letter => {
                due_ms <= state.time.update(self.engine.clock())
            }
            due_ms => due_ms.is_some(),
        };
        if failed.is_empty() && !are_letters_due {
            return Ok(());
        }
        let mut queues = None;
        if state.fixed_queues {
            queues = Some(state.queues.keys().copied().collect());
        }
        drop(state);
        let options = CursorOptions { queues, ..CursorOptions::new() };
        let member = Member::open(self, &entry.topic, &entry.name, options)?;
        let cursor = member.cursor_id;
        let mut leases = Vec::new();
        for (queue, offset, delivery) in failed {
            leases.push(Lease { cursor, delivery, queue, offset });
        }
        let mut attempts = Attempts::All;
        for _ in 0..MAX_BATCHES {
            if !are_letters_due || !member.write_unwritten(&mut attempts) {
                break;
            }
        }
        member.move_dead_letters(&leases, attempts);
        Ok(())
    }

    /// Removes the jobs in a state, durably, apart from the parked ones. Returns their number.
    pub fn purge(&self, entry: &Entry, state: JobState) -> Result<u64> {
        debug_assert_ne!(state, JobState::Running, "no job is taken from its worker");
        entry.view(&self.engine).index_jobs(state)?;
        let purged = if state == JobState::Dead {
            self.purge_dead(entry)
        } else {
            self.purge_queues(entry, state)
        };
        // A queue that is processed in order may be able to continue.
        self.engine.wake_topic(&entry.queues);
        entry.make_durable()?;
        self.engine.note_released();
        purged
    }

    fn purge_dead(&self, entry: &Entry) -> Result<u64> {
        let _redriving = entry.redriving.lock();
        let moving = entry.moving.lock();
        let unwritten = remove_unwritten(&self.engine, entry, &mut entry.state(), i64::MAX);
        drop(moving);
        let view = entry.view(&self.engine);
        let mut tally = view.tally.lock();
        tally.validate(&self.engine);
        view.update_letters(&mut tally)?;
        entry.set_dead_from(&mut entry.state(), tally.letters.end)?;
        Ok(unwritten + tally.letters.offsets.len() as u64)
    }

    fn purge_queues(&self, entry: &Entry, purged: JobState) -> Result<u64> {
        let ids = entry.view(&self.engine).queue_ids();
        let mut state = entry.state();
        let now_ms = state.time.update(self.engine.clock());
        let find = |id| self.engine.queues().find(&entry.topic, id);
        let queues: Vec<_> = ids.into_iter().filter_map(find).collect();
        // In a new root, the call is repeated until it can count. It must change nothing before.
        for queue in queues.iter().filter(|_| purged == JobState::Ready) {
            let next = state.queues.entry(queue.id()).or_default().next();
            check_backfilled(queue, next.max(queue.bounds().min.get()))?;
        }
        let mut count = 0;
        for queue in queues {
            let progress = state.queues.entry(queue.id()).or_default();
            let bounds = queue.bounds();
            progress.moved.forget_deleted(&self.engine, (&entry.topic, queue.id()));
            if purged == JobState::Ready {
                let end = bounds.max.get().max(progress.moved.end());
                let new = progress.next()..end.max(progress.next());
                let ahead = progress.moved_ahead(0);
                count += sum_of_only_copied(&self.engine, &queue, &ahead, Sum::of)?.messages;
                count += Sum::of(&self.engine, &queue, new.start.max(bounds.min.get())..new.end)?
                    .messages;
                let skipped = &progress.lost.offsets;
                count += SkippedSums::default().sum(&self.engine, &queue, skipped)?.messages;
                let moved = progress.moved_lost();
                count += sum_of_only_copied(&self.engine, &queue, &moved, sum_of_awaited)?.messages;
                progress.skip(new);
                if progress.has_lost() {
                    progress.lost = Skipped { is_changed: true, ..Skipped::default() };
                }
            }
            for (offset, _) in progress.in_state(purged, now_ms, usize::MAX) {
                progress.skip(offset..offset + 1);
                count += u64::from(offset >= bounds.min.get() || progress.moved.contains(offset));
            }
        }
        Ok(count)
    }

    /// Sends up to `max` dead letters back: those that were not written, which needs no room, and
    /// then the others, oldest first. Returns their number.
    pub fn redrive(&self, entry: &Entry, max: u64, appender: &dyn Appender) -> Result<u64> {
        let _redriving = entry.redriving.lock();
        let moving = entry.moving.lock();
        entry.view(&self.engine).index_jobs(JobState::Dead)?;
        // Jobs that fail again are appended after this.
        let end = end_of_own_letters(&self.engine, &entry.name, &entry.state());
        // Before anything is appended, which may make cleaning delete letters.
        entry.state().is_redriving = true;
        let (sent, unwritten) = send_back_unwritten(&self.engine, entry, max);
        drop(moving);
        self.engine.wake_topic(&entry.queues);
        let mut redrive = Redrive { entry, appender, end, max, sent };
        let written = redrive.run(&self.engine);
        entry.state().is_redriving = false;
        self.engine.note_released();
        // Also after an error, which may follow letters that were sent.
        let saved = entry.make_durable();
        match unwritten.and(written) {
            // The call would be repeated, and would then send more than `max`.
            Err(error) if error.awaits_backfill() && redrive.sent > 0 => {}
            outcome => outcome?,
        }
        saved?;
        Ok(redrive.sent)
    }

    /// Calls `delete`, which deletes the messages of the cursors' topic, and empties the cursors.
    /// No poll runs in between: it would report the messages as missed.
    ///
    /// Requires: the cursors are ordered by name, because all of them are locked.
    pub fn clear(&self, entries: &[Arc<Entry>], delete: impl FnOnce() -> Result<()>) -> Result<()> {
        let mut states: Vec<_> = entries.iter().map(|entry| entry.state()).collect();
        delete()?;
        for (entry, state) in entries.iter().zip(&mut states) {
            self.skip_deleted_topic(entry, state)?;
            self.engine.wake_topic(&entry.queues);
        }
        Ok(())
    }

    fn skip_deleted_topic(&self, entry: &Entry, state: &mut CursorState) -> Result<()> {
        for queue in self.engine.queues().of_topic(&entry.topic) {
            if !state.fixed_queues || state.queues.contains_key(&queue.id()) {
                let progress = state.queues.entry(queue.id()).or_default();
                progress.skip(0..progress.moved.originals_from(queue.bounds()));
            }
        }
        state.is_deleted = true;
        entry.save(state)?;
        let end = end_of_own_letters(&self.engine, &entry.name, state);
        entry.set_dead_from(state, end)
    }

    /// Deletes a cursor that is no longer open, if its topic was deleted and not used again.
    pub(super) fn remove_if_deleted(&self, entry: &Entry) {
        let is_deleted = entry.state().is_deleted;
        if !is_deleted || entry.is_open() || self.engine.index_topic(&entry.topic).is_err() {
            return;
        }
        let is_unused =
            self.engine.queues().of_topic(&entry.topic).iter().all(|queue| queue.is_deleted());
        if is_unused && let Err(error) = self.remove(&entry.topic, &entry.name) {
            log::debug!("cannot delete cursor {} of a deleted topic: {error}", entry.name);
        }
    }
}

/// A call that sends dead letters back.
struct Redrive<'a> {
    entry: &'a Entry,
    appender: &'a dyn Appender,
    /// The end of the dead-letter topic when the call began.
    end: u64,
    max: u64,
    sent: u64,
}

impl Redrive<'_> {
    fn run(&mut self, engine: &Engine) -> Result<()> {
        let cursor = (&*self.entry.topic, &*self.entry.name);
        let state = self.entry.view(engine).state;
        let mut next = 0;
        // The error of the first letter that has to wait.
        let mut passed = Ok(());
        loop {
            let first = next.max(state.lock().dead_from);
            if self.sent == self.max {
                return Ok(());
            }
            if first >= self.end {
                return passed;
            }
            next = first;
            let outcome = match read_letters(engine, cursor, state, &mut next) {
                Ok(None) => return passed,
                Ok(Some(batch)) => {
                    let sent_before = self.sent;
                    let outcome = self.send(engine, &batch, &mut next);
                    // Retention cannot free a segment that is in use.
                    drop(batch);
                    if self.sent > sent_before {
                        self.appender.secure()?;
                    }
                    self.entry.add_sent(&mut state.lock(), first..next)?;
                    engine.note_released();
                    // The letters that were sent may have made room for the next one.
                    if next > first {
                        continue;
                    }
                    outcome
                }
                Err(error) => Err(error),
            };
            let Err(error) = outcome else { return passed };
            let Some(end) = self.end_of_unreadable(engine, next, &error) else { return Err(error) };
            next = end;
            passed = passed.and(Err(error));
        }
    }

    fn end_of_unreadable(&self, engine: &Engine, offset: u64, error: &Error) -> Option<u64> {
        let queue = engine.queues().find(&dead_letter_topic(&self.entry.name), 0)?;
        let place = self.entry.state().moved_letters.place(offset);
        end_of_unreadable_at(engine, &queue, (offset, place), error)
    }

    /// Sends the letters of a batch. If it stops early, sets `next` to the first one not sent.
    fn send(&mut self, engine: &Engine, batch: &Batch, next: &mut u64) -> Result<()> {
        let cursor = (&*self.entry.topic, &*self.entry.name);
        let end_of_batch = *next;
        for stored in batch {
            *next = stored.queue_offset().get();
            if *next >= self.end || self.sent == self.max {
                return Ok(());
            }
            let letter = match stored.decode_verified() {
                // It may be healed.
                Err(error) if is_damage_at(engine.log(), location_of(&stored), &error) => {
                    return Err(error);
                }
                letter => letter,
            };
            if let Ok(letter) = letter
                && let Some(queue) = source_queue(&letter, cursor.0)
                && send_back(&letter, queue, cursor, |job| {
                    self.appender.append(job, location_of(&stored))
                })?
            {
                self.sent += 1;
            } else {
                log::warn!("not sending back the corrupt dead letter at {}", stored.position());
            }
        }
        *next = end_of_batch;
        Ok(())
    }
}
