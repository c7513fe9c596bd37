//! A member of a cursor, in the process that has the store open: acknowledges, flushes and seeks.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::engine::backfill::with_backfill;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::{ConsumeQueue, QueueRef};
use spanlog_engine::read::Watcher;
use spanlog_engine::record::check_topic;

use crate::cursor::configure::{Origin, apply_options};
use crate::cursor::cursors::Cursors;
use crate::cursor::entry::{Entry, is_full};
use crate::cursor::hold::note_finished;
use crate::cursor::lease::{Lease, cursor_id};
use crate::cursor::letters::end_of_letters;
use crate::cursor::name::dead_letter_topic;
use crate::cursor::options::CursorOptions;
use crate::cursor::progress::{Progress, Stage};
use crate::cursor::provisional::first_offset;
use crate::cursor::report::CursorReport;
use crate::cursor::seek::{Seek, targets};
use crate::cursor::settings::Settings;
use crate::cursor::state::CursorState;
use crate::cursor::time::{CursorTime, NEVER};
use crate::cursor::unflushed::Unflushed;

/// Maximum length of the reason for a dead letter.
const MAX_REASON_BYTES: usize = 1024;

/// A change of the progress in a queue.
type Change<'a, T> = dyn Fn(&mut Progress, &CursorTime) -> Result<T> + 'a;

/// One of the open handles of a cursor. [`Cursor`](crate::Cursor) documents the methods.
#[derive(Debug)]
pub struct Member {
    pub(super) engine: Arc<Engine>,
    pub(super) cursors: Arc<Cursors>,
    pub(super) entry: Arc<Entry>,
    pub(super) options: CursorOptions,
    /// Identifies this handle among the open handles of the cursor.
    pub(super) id: u32,
    /// The value of [`Lease::cursor`].
    pub(super) cursor_id: u64,
    unflushed: Unflushed,
}

/// Logs a warning before a cursor is created whose topic and name look swapped. It would get no
/// messages. This is not an error, because the topic may really be new.
fn warn_if_swapped(cursors: &Cursors, topic: &str, name: &str) {
    if cursors.find(topic, name).is_some() {
        return;
    }
    let has_messages = |topic: &str| cursors.engine.queues().find(topic, 0).is_some();
    if !has_messages(topic) && (has_messages(name) || cursors.find(name, topic).is_some()) {
        log::warn!(
            "creating the cursor {name} of the empty topic {topic}, although {name} is a topic: \
             the first argument is the topic, and the second one the name"
        );
    }
}

impl Member {
    /// Opens the cursor `name` of a topic. Creates it with `options` if it does not exist.
    /// Those of an existing one are changed by [`Member::save_options`].
    pub(crate) fn open(
        cursors: &Arc<Cursors>,
        topic: &str,
        name: &str,
        options: CursorOptions,
    ) -> Result<Self> {
        let engine = &cursors.engine;
        engine.begin_change()?;
        options.validate()?;
        check_topic(topic)?;
        engine.index_if_possible();
        if cursors.find(topic, name).is_none() {
            // A new cursor saves where these topics end.
            engine.index_topic(&dead_letter_topic(name))?;
            if options.from_end {
                engine.index_topic(topic)?;
            }
        }
        // A deleted topic is not forgotten while its queues are held.
        let _queues =
            [topic, &dead_letter_topic(name)].map(|topic| engine.queues().of_topic(topic));
        let initial = initial_state(engine, topic, &options);
        // The letters of an earlier cursor with this name may have been sent back.
        let initial = CursorState { dead_from: end_of_letters(engine, name), ..initial };
        warn_if_swapped(cursors, topic, name);
        let (entry, id) = cursors.join(topic, name, initial)?;
        entry.state().is_ordered |= options.settings().ordered();
        entry.state().is_deleted = false;
        let cursor_id = cursor_id(cursors.journal.origin(), topic, name);
        let engine = Arc::clone(engine);
        let cursors = Arc::clone(cursors);
        let unflushed = Unflushed::default();
        Ok(Self { engine, cursors, entry, options, id, cursor_id, unflushed })
    }

    /// Saves the options that were given for this handle.
    pub(crate) fn save_options(&self) -> Result<()> {
        self.cursors.configure(self.topic(), self.name(), &self.options, Origin::Opening)
    }

    /// Returns the options of this handle, and the saved ones in place of those that it lacks or
    /// that an operator has replaced.
    pub(crate) fn settings(&self) -> Settings {
        self.settings_in(&self.entry.state())
    }

    /// Like [`Member::settings`], for callers that have locked the state.
    pub(super) fn settings_in(&self, state: &CursorState) -> Settings {
        state.history.without_overruled(self.options.settings()).or(state.settings)
    }

    pub fn name(&self) -> &str {
        &self.entry.name
    }

    pub fn topic(&self) -> &str {
        &self.entry.topic
    }

    /// Returns the cursor's queues as of now.
    pub(super) fn queues(&self) -> Vec<Arc<ConsumeQueue>> {
        let all = self.engine.queues();
        let Some(ids) = &self.options.queues else {
            return self.entry.queues.with(all, <[_]>::to_vec);
        };
        let mut queues: Vec<_> = ids
            .iter()
            .filter_map(|&id| all.find(self.topic(), id))
            .map(QueueRef::into_owned)
            .collect();
        queues.sort_unstable_by_key(|queue| queue.id());
        queues.dedup_by_key(|queue| queue.id());
        queues
    }

    pub fn ack(&self, lease: Lease) -> Result<()> {
        self.change_leased(lease, &|progress, _| progress.acknowledge(lease))
    }

    pub fn ack_up_to(&self, queue: u32, end: QueueOffset) -> Result<()> {
        let undelivered = |next| {
            let text = format!("a message of queue {queue} before this offset was not delivered");
            Error::new(ErrorKind::Invalid, text).with_offset(end.get()).with_limit(next)
        };
        self.change(queue, &|| undelivered(0), &|progress, _| {
            if end.get() > progress.next() {
                return Err(undelivered(progress.next()));
            }
            progress.acknowledge_below(self.id, end.get());
            Ok(())
        })
    }

    pub fn nack(&self, lease: Lease, delay: Duration, reason: Option<&str>) -> Result<()> {
        let settings = self.settings();
        self.change_leased(lease, &|progress, time| {
            if let Some(last) = progress.last_delivery(lease)
                && settings.is_exhausted(&last)
            {
                progress.give_back(lease, Stage::Rejected, 0, reason.and_then(clean_reason))
            } else {
                progress.give_back(lease, Stage::Rejected, self.time_after(time, delay), None)
            }
        })
    }

    pub fn release(&self, lease: Lease) -> Result<()> {
        self.change_leased(lease, &|progress, _| {
            progress.give_back(lease, Stage::Released, 0, None)
        })
    }

    pub fn extend(&self, lease: Lease, duration: Duration) -> Result<()> {
        self.change_leased(lease, &|progress, time| {
            let due_ms = self.time_after(time, duration);
            progress.extend(lease, self.stage_until(due_ms), due_ms)
        })
    }

    /// Returns the lease of the last delivery of a pending message.
    #[cfg(test)]
    pub(crate) fn lease_of(&self, queue: u32, offset: QueueOffset) -> Lease {
        let state = self.entry.state();
        let mut delivery = 0;
        if let Some(progress) = state.queues.get(&queue)
            && let Some(pending) = progress.pending().get(&offset.get())
        {
            delivery = pending.delivery;
        }
        Lease { cursor: self.cursor_id, delivery, queue, offset }
    }

    /// Returns the stage of a message that this handle processes until `due_ms`.
    pub(super) fn stage_until(&self, due_ms: i64) -> Stage {
        // A lease without an end would keep the message forever after a crash.
        if self.options.keep_leases && due_ms != NEVER {
            Stage::Kept(self.id)
        } else {
            Stage::Running(self.id)
        }
    }

    pub(super) fn time_after(&self, time: &CursorTime, delay: Duration) -> i64 {
        let delay_ms = delay.as_nanos().div_ceil(1_000_000);
        time.after(self.engine.clock(), u64::try_from(delay_ms).unwrap_or(u64::MAX))
    }

    /// Like [`Member::change`], for the queue of a lease.
    pub(super) fn change_leased<T>(&self, lease: Lease, apply: &Change<'_, T>) -> Result<T> {
        if lease.cursor != self.cursor_id {
            self.engine.check_open()?;
            let text = format!(
                "the message was not delivered by cursor {} of topic {} in this store",
                self.name(),
                self.topic()
            );
            return Err(Error::new(ErrorKind::Invalid, text).with_offset(lease.offset.get()));
        }
        self.change(lease.queue, &|| lease.lost(), apply)
    }

    /// Changes the progress in a queue and saves it. Fails with `missing` if there is none.
    fn change<T>(
        &self,
        queue: u32,
        missing: &dyn Fn() -> Error,
        apply: &Change<'_, T>,
    ) -> Result<T> {
        let term = self.term();
        self.engine.check_open()?;
        self.cursors.journal.check_leading()?;
        let mut state = self.entry.state();
        let now_ms = state.time.update(self.engine.clock());
        let time = state.time;
        let progress = state.queues.get_mut(&queue).ok_or_else(missing)?;
        let due_ms = progress.next_due_ms();
        let due_count = progress.counts(now_ms).ready;
        let in_hand = progress.in_hand();
        let all_due_ms = progress.all_due_ms();
        let floor = progress.floor();
        let result = apply(progress, &time)?;
        let finished = floor..progress.floor();
        // Waiting polls sleep until the time that was the next one before.
        let is_sooner = match (due_ms, progress.next_due_ms()) {
            (Some(before), Some(after)) => after < before,
            (None, Some(_)) => true,
            (_, None) => false,
        };
        let is_back = progress.counts(now_ms).ready > due_count;
        let has_room = progress.in_hand() < in_hand && mem::take(&mut progress.lacks_room);
        let is_all_due_sooner = match (all_due_ms, progress.all_due_ms()) {
            (Some(before), Some(after)) => after < before,
            // The queue can deliver new messages.
            (Some(_), None) => true,
            (None, _) => false,
        };
        let is_unblocked = is_all_due_sooner && (state.is_ordered || state.settings.ordered());
        let mut outcome = self.entry.save(&mut state);
        drop(state);
        if is_full(&outcome) {
            outcome = self.cursors.save_beside_others(&self.entry);
        }
        self.unflushed.add(term);
        note_finished(&self.engine, self.topic(), queue, finished);
        if is_sooner || is_back || has_room || is_unblocked {
            self.engine.wake_topic(&self.entry.queues);
        }
        outcome.map(|()| result)
    }

    /// See [`Journal::term`](crate::journal::Journal::term).
    pub(crate) fn term(&self) -> u64 {
        self.cursors.journal.term()
    }

    pub fn flush(&self) -> Result<()> {
        self.unflushed.flush(|term| self.flush_since(term))
    }

    /// Flushes changes of which the first was made in `term`.
    pub(crate) fn flush_since(&self, term: u64) -> Result<()> {
        self.engine.check_open()?;
        self.entry.make_durable()?;
        if term != 0 && term != self.term() {
            let text = "the leader has changed: messages that were acknowledged since the last \
                        flush may be delivered again";
            return Err(Error::new(ErrorKind::LeaseLost, text));
        }
        Ok(())
    }

    pub fn seek(&self, seek: Seek) -> Result<()> {
        self.engine.check_open()?;
        let term = self.term();
        let found = with_backfill(&self.engine, || {
            targets(&self.entry.view(&self.engine), &self.queues(), seek)
        })?;
        let mut state = self.entry.state();
        for target in found {
            target.apply(state.queues.entry(target.queue).or_default());
        }
        self.entry.save(&mut state)?;
        drop(state);
        self.unflushed.add(term);
        self.engine.directories().shortage().reconsider();
        self.engine.wake_topic(&self.entry.queues);
        Ok(())
    }

    pub fn report(&self) -> Result<CursorReport> {
        self.engine.check_open()?;
        let saved = with_backfill(&self.engine, || {
            self.entry.view(&self.engine).report(&self.cursors.count_delayed()?)
        })?;
        let settings = self.settings();
        Ok(CursorReport {
            visibility_ms: settings.visibility_ms(),
            max_pending: settings.max_pending(),
            max_attempts: settings.max_attempts(),
            by_priority: settings.by_priority(),
            ordered: settings.ordered(),
            ..saved
        })
    }

    pub fn watch(&self) -> Result<Watcher> {
        self.entry.watch(&self.engine)
    }

    pub fn next_due_ms(&self) -> Option<i64> {
        let mut state = self.entry.state();
        state.time.update(self.engine.clock());
        // The caller's timer follows the system's clock, which skips nothing.
        let skipped_ms = self.engine.clock().skipped_ms();
        self.next_due_in(&state).map(|due_ms| (state.time.to_wall_ms(due_ms) - skipped_ms).max(0))
    }

    /// Returns when the next message is due again, in the cursor's time.
    pub(super) fn next_due_in(&self, state: &CursorState) -> Option<i64> {
        let settings = self.settings_in(state);
        let included =
            state.queues.unfinished().filter(|(queue, _)| self.options.includes(**queue));
        let due_ms = included.filter_map(|(_, progress)| settings.redelivery_ms(progress)).min();
        due_ms.into_iter().chain(state.letters_due_ms).min().filter(|&due_ms| due_ms != NEVER)
    }

    /// Makes the messages of this handle due again, and flushes. If the store was closed, that has
    /// already flushed the cursor.
    pub(crate) fn close(&self) -> Result<()> {
        for progress in self.entry.state().queues.values_mut() {
            progress.abandon(self.id..=self.id);
        }
        // Closing does not wait for followers.
        let flushed = self.engine.check_open().and_then(|()| self.entry.flush());
        match flushed {
            Err(error) if matches!(error.kind(), ErrorKind::Closed | ErrorKind::NotLeader) => {
                Ok(())
            }
            outcome => outcome,
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // After `close`, there is nothing left to flush.
        if let Err(error) = self.close() {
            log::warn!("cannot flush cursor {}: {error}", self.name());
        }
        self.entry.leave();
        self.cursors.remove_if_deleted(&self.entry);
        // The other members can process its messages.
        self.engine.wake_topic(&self.entry.queues);
    }
}

/// Returns the reason for a dead letter as the value of a property, unless it is empty. It is often
/// the text of an exception, which must not make the call fail.
pub fn clean_reason(reason: &str) -> Option<String> {
    let start = (0..=MAX_REASON_BYTES.min(reason.len())).rev().find_map(|len| reason.get(..len))?;
    if start.is_empty() {
        return None;
    }
    Some(start.replace(['\0', '\x01', '\x02'], " "))
}

/// Returns the state of a new cursor.
fn initial_state(engine: &Engine, topic: &str, options: &CursorOptions) -> CursorState {
    // The queues that are listed need not exist yet.
    let listed = options.queues.iter().flatten().map(|&queue| (queue, 0));
    let existing = engine.queues().of_topic(topic);
    let existing = existing.iter().filter(|queue| options.includes(queue.id())).map(|queue| {
        let end = queue.bounds().max.get();
        (queue.id(), if options.from_end { end } else { first_offset(engine, queue) })
    });
    let mut state = CursorState {
        fixed_queues: options.queues.is_some(),
        queues: listed.chain(existing).map(|(id, offset)| (id, Progress::new(offset))).collect(),
        ..CursorState::default()
    };
    apply_options(&mut state, options, Origin::Opening);
    state
}
