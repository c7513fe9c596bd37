//! Polling a cursor: which messages are delivered next.

use std::cell::LazyCell;
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::disk::Deadline;
use spanlog_engine::engine::backfill::advance_for;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::condition::{WaitCondition, WaitTarget};
use spanlog_engine::index::consume_queue::ConsumeQueue;
use spanlog_engine::log::is_damage_at;
use spanlog_engine::options::OnDamage;
use spanlog_engine::read::{
    Batch, ReadLimits, ReadStatus, end_batch, location_of, read_filtered, read_queue, read_where,
};
use spanlog_engine::record::MessageView;

use crate::cursor::dead_letter::{Attempts, MAX_BATCHES, MOVE_MS};
use crate::cursor::delivery::Delivery;
use crate::cursor::hold::note_finished;
use crate::cursor::letters::{has_message_for_another, is_for_another};
use crate::cursor::member::Member;
use crate::cursor::moved::read_at;
use crate::cursor::options::CursorOptions;
use crate::cursor::progress::{Progress, Stage};
use crate::cursor::settings::Settings;
use crate::cursor::state::CursorState;

/// Number of queues with messages that a poll of a topic with many queues finds at least.
const MIN_READY_QUEUES: usize = 4;

impl Member {
    pub fn poll(&self, limits: ReadLimits, timeout: Duration) -> Result<Delivery> {
        if limits.max_messages == 0 {
            let error = Error::new(ErrorKind::Invalid, "max_messages is 0: it must be at least 1");
            return Err(error.with_offset(0));
        }
        // The clock is read only if nothing can be delivered at once.
        let deadline = LazyCell::new(|| Deadline::after(timeout));
        let mut attempts = Attempts::All;
        let mut batches = 0;
        let mut backfill_ms = None;
        loop {
            self.engine.check_open()?;
            self.check_readable()?;
            let seen = if timeout.is_zero() { 0 } else { self.events() };
            let mut delivery = self.collect(limits);
            let has_written = delivery.are_letters_due && self.write_unwritten(&mut attempts);
            batches += u64::from(has_written);
            let has_jobs = delivery.is_incomplete || !delivery.exhausted.is_empty();
            let has_more = has_written || has_jobs;
            attempts = self.move_dead_letters(&mem::take(&mut delivery.exhausted), attempts);
            if !delivery.has_nothing() {
                return Ok(delivery);
            }
            if let Some((_, error)) = delivery.failures().first() {
                advance_for(&self.engine, error.duplicate(), &mut backfill_ms)?;
                continue;
            }
            let left = deadline.remaining();
            // A timeout of zero checks all messages, but does not write all letters.
            let is_unchecked = timeout.is_zero() && (has_jobs || batches < MAX_BATCHES);
            if has_more && (is_unchecked || !left.is_zero()) {
                continue;
            }
            if left.is_zero() {
                if has_more {
                    // The caller may now sleep on a watch, and no append has to follow.
                    self.engine.wake_topic(&self.entry.queues);
                }
                return Ok(delivery);
            }
            self.wait_for_change(seen, left.min(self.time_until_due()));
            attempts = Attempts::All;
        }
    }

    /// Returns the time until the next message is due again.
    pub(crate) fn time_until_due(&self) -> Duration {
        let mut state = self.entry.state();
        let Some(due_ms) = self.next_due_in(&state) else { return Duration::MAX };
        let left_ms = due_ms.saturating_sub(state.time.update(self.engine.clock()));
        // At least 1 ms, in case the clock does not advance.
        Duration::from_millis(u64::try_from(left_ms).unwrap_or(0).max(1))
    }

    pub(crate) fn wait_for_change(&self, seen: u64, longest: Duration) {
        let target = WaitTarget::Topic(Arc::clone(&self.entry.queues));
        let waiter = self.engine.register_waiter(WaitCondition::new(target, seen));
        waiter.wait(longest);
        self.engine.waiting().unregister(&waiter);
    }

    /// Returns what can be delivered now, with the messages that were delivered too often.
    pub(crate) fn collect(&self, limits: ReadLimits) -> Delivery {
        let mut state = self.entry.state();
        let now_ms = state.time.update(self.engine.clock());
        let id = self.cursors.next_delivery.fetch_add(1, Ordering::Relaxed);
        let mut delivery = Delivery::new(limits, self.cursor_id, id);
        let settings = self.settings_in(&state);
        delivery.settings = settings;
        delivery.due_ms = state.time.after(self.engine.clock(), settings.visibility_ms());
        delivery.moved_ms = now_ms.saturating_add(MOVE_MS);
        delivery.are_letters_due = state.letters_due_ms.is_some_and(|due_ms| due_ms <= now_ms);
        let (queues, has_more) =
            self.ready_queues(&mut state, &mut delivery, limits.max_messages, now_ms);
        for (at, queue) in queues.iter().enumerate() {
            let shares = if settings.by_priority() { 1 } else { queues.len() - at };
            let Some(goal) = delivery.next_goal(shares) else { break };
            let progress = state.queues.entry(queue.id()).or_default();
            let before = delivery.len();
            let floor = progress.floor();
            let pending = progress.pending().len();
            let outcome = self.poll_queue(queue, progress, &mut delivery, goal, now_ms);
            // Messages that do not match the filter need no acknowledgement.
            note_finished(&self.engine, self.topic(), queue.id(), floor..progress.floor());
            if let Err(error) = outcome {
                delivery.fail(queue.id(), error);
            }
            if delivery.is_closed && delivery.is_empty() {
                // The message that was to come alone is unreadable or gone. Others may follow.
                delivery.is_closed = false;
                delivery.is_incomplete |= progress.pending().len() < pending;
            }
            if delivery.len() > before {
                state.served = Some(queue.id());
            }
        }
        if has_more && delivery.is_empty() {
            // These queues must not keep the others waiting.
            state.served = queues.last().map(|queue| queue.id());
            delivery.is_incomplete = true;
        }
        if let Some(most) = settings.max_attempts()
            && delivery.len() == 1
        {
            note_last_attempt(&mut state, &delivery, most);
        }
        if let Err(error) = self.entry.save(&mut state) {
            self.withdraw_unsaved(&mut state, &mut delivery, &error);
        }
        delivery
    }

    /// Takes back the messages whose leases could not be saved, and reports `error` for their
    /// queues. That costs them no attempt.
    #[cold]
    fn withdraw_unsaved(&self, state: &mut CursorState, delivery: &mut Delivery, error: &Error) {
        // Only workers can free space. The next acknowledgement saves the leases as well.
        if error.kind() == ErrorKind::Full {
            log::warn!("cannot save the deliveries of cursor {}: {error}", self.name());
            return;
        }
        for message in delivery.iter() {
            let progress = state.queues.entry(message.queue()).or_default();
            // It fails if retention has passed the message during this poll.
            drop(progress.give_back(message.lease(), Stage::Released, 0, None));
        }
        delivery.fail_all(error);
    }

    /// Returns the queues with messages to deliver, in the order in which they are served, and
    /// whether there may be more: of many queues, only enough for `count` messages are returned.
    fn ready_queues(
        &self,
        state: &mut CursorState,
        delivery: &mut Delivery,
        count: usize,
        now_ms: i64,
    ) -> (Vec<Arc<ConsumeQueue>>, bool) {
        let settings = delivery.settings;
        let mut is_stuck = false;
        let all = self.engine.queues();
        let are_many = self.options.queues.is_none() && self.entry.queues.are_many(all);
        // Only indexing tells which of many queues have grown.
        if !are_many || self.engine.index_appended().is_err() {
            let mut queues = self.queues();
            queues.retain(|queue| self.is_ready(state, delivery, queue, now_ms, &mut is_stuck));
            sort_queues(&mut queues, settings, state.served);
            return (queues, false);
        }
        state.queues.activate(now_ms, |seen| self.entry.queues.grown_since(all, seen));
        let served = match state.served {
            Some(served) if !settings.by_priority() => served,
            _ => u32::MAX,
        };
        let later = served.checked_add(1).map(|first| first..=u32::MAX);
        let mut queues = Vec::new();
        for mut ids in later.into_iter().chain([0..=served]) {
            while let Some(id) = state.queues.first_active(ids.clone()) {
                if queues.len() >= count.max(MIN_READY_QUEUES) && !settings.by_priority() {
                    return (queues, true);
                }
                let mut end = 0;
                if let Some(queue) = &all.find(self.topic(), id) {
                    if self.is_ready(state, delivery, queue, now_ms, &mut is_stuck) {
                        queues.push(Arc::clone(queue));
                    }
                    end = queue.bounds().max.get();
                }
                state.queues.deactivate_if_served(id, end, now_ms);
                if id == *ids.end() {
                    break;
                }
                ids = id + 1..=*ids.end();
            }
        }
        if settings.by_priority() {
            queues.reverse();
        }
        (queues, false)
    }

    /// Updates the progress in `queue`, and returns true if there is a message to deliver or an
    /// error to report. Sets `is_stuck` in the latter case.
    fn is_ready(
        &self,
        state: &mut CursorState,
        delivery: &mut Delivery,
        queue: &ConsumeQueue,
        now_ms: i64,
        is_stuck: &mut bool,
    ) -> bool {
        let settings = delivery.settings;
        let progress = state.queues.entry(queue.id()).or_default();
        let end = progress.next().saturating_add(1);
        // Reading one such queue reports the error. Indexing the others would only repeat it.
        let has_failed = !*is_stuck
            && self.engine.index_queue(queue, end).is_err()
            && settings.free_slots(progress) > 0;
        *is_stuck |= has_failed;
        progress.moved.forget_deleted(&self.engine, (queue.topic(), queue.id()));
        self.skip_deleted(queue, progress, delivery, queue.bounds().min);
        self.requeue_restored(queue, progress);
        has_failed
            || self.has_new_messages(queue, progress, settings)
            || settings.is_due(progress, now_ms)
    }

    /// Returns true if the queue has a new message, and room to deliver it.
    fn has_new_messages(
        &self,
        queue: &ConsumeQueue,
        progress: &mut Progress,
        settings: Settings,
    ) -> bool {
        let next = progress.next();
        let has_new = next < queue.bounds().max.get() || next < progress.moved.end();
        let has_room = settings.free_slots(progress) > 0;
        progress.lacks_room |= has_new && !has_room && !settings.ordered();
        if progress.lacks_room && !mem::replace(&mut progress.has_warned, true) {
            log::warn!(
                "cursor {} of topic {} has reached max_pending ({}) in queue {}: new messages wait \
                 until others are acknowledged",
                self.name(),
                self.topic(),
                settings.max_pending(),
                queue.id()
            );
        }
        has_new && has_room
    }

    /// Fails while reads are refused. A cursor with a hold continues, or the disks would stay full.
    fn check_readable(&self) -> Result<()> {
        self.cursors.journal.check_leading()?;
        match self.engine.directories().check_readable() {
            Err(_) if self.entry.state().holds() => Ok(()),
            outcome => outcome,
        }
    }

    /// Delivers messages of one queue until the delivery has the size `goal`: first those that are
    /// due again, then new ones.
    fn poll_queue(
        &self,
        queue: &ConsumeQueue,
        progress: &mut Progress,
        delivery: &mut Delivery,
        goal: ReadLimits,
        now_ms: i64,
    ) -> Result<()> {
        if delivery.settings.is_due(progress, now_ms)
            && !self.redeliver(queue, progress, delivery, goal, now_ms)?
        {
            return Ok(());
        }
        self.deliver_all(queue, progress, delivery, progress.next()..u64::MAX, goal).map(drop)
    }

    /// Delivers messages that are due again. Returns true if new ones may follow.
    fn redeliver(
        &self,
        queue: &ConsumeQueue,
        progress: &mut Progress,
        delivery: &mut Delivery,
        goal: ReadLimits,
        now_ms: i64,
    ) -> Result<bool> {
        let settings = delivery.settings;
        let count = goal.max_messages.saturating_sub(delivery.len());
        let due = settings.due(progress, now_ms, count).into_iter();
        let (dead, mut due): (Vec<_>, Vec<_>) = due.partition(|(at, old)| {
            settings.is_exhausted(old) && !old.is_in_doubt() && !self.is_lost(queue, progress, *at)
        });
        for (offset, _) in dead {
            progress.exhaust(offset, delivery.id, delivery.moved_ms);
            delivery.exhausted.push(delivery.lease(queue.id(), QueueOffset::new(offset)));
        }
        // A message that may have stopped its consumer could do so again, and use up the attempts
        // of all that are delivered with it. So it comes alone, in this poll or in a later one.
        let is_limited = settings.max_attempts().is_some();
        if let Some(at) = due.iter().position(|(_, old)| is_limited && old.stage.is_open()) {
            due.truncate(if at == 0 && delivery.is_empty() { 1 } else { at });
            delivery.is_closed = true;
        }
        if let Some(most) = settings.max_attempts()
            && let [(offset, old)] = due[..]
            && old.attempts >= most
            && old.is_in_doubt()
        {
            // It may never have run, so it gets its last attempt again.
            progress.set_attempts(offset, most.saturating_sub(1));
        }
        due.sort_unstable_by_key(|&(offset, _)| offset);
        for run in due.chunk_by(|one, next| one.0 + 1 == next.0) {
            let offsets = run[0].0..run[0].0 + run.len() as u64;
            if self.deliver_all(queue, progress, delivery, offsets.clone(), goal)? != offsets.end {
                return Ok(false);
            }
        }
        Ok(!delivery.is_closed)
    }

    /// Like [`Member::deliver`], but continues past lost and moved messages.
    fn deliver_all(
        &self,
        queue: &ConsumeQueue,
        progress: &mut Progress,
        delivery: &mut Delivery,
        mut offsets: Range<u64>,
        goal: ReadLimits,
    ) -> Result<u64> {
        loop {
            let outcome = self.deliver(queue, progress, delivery, offsets.clone(), goal);
            let (end, was_cut_short) = match outcome {
                Ok(delivered) => delivered,
                Err(error) => {
                    let rest = offsets.clone();
                    (self.skip_unreadable(queue, progress, delivery, rest, error)?, true)
                }
            };
            let is_full = delivery.len() + delivery.missed().len() >= goal.max_messages;
            if !was_cut_short || is_full || end <= offsets.start || end >= offsets.end {
                return Ok(end);
            }
            offsets.start = end;
        }
    }

    /// Delivers messages from a range of offsets until the delivery has the size `goal`. Returns
    /// the offset after the last one, and whether lost or moved messages ended the read.
    fn deliver(
        &self,
        queue: &ConsumeQueue,
        progress: &mut Progress,
        delivery: &mut Delivery,
        offsets: Range<u64>,
        goal: ReadLimits,
    ) -> Result<(u64, bool)> {
        debug_assert!(offsets.start <= progress.next(), "a cursor never passes over a message");
        let is_new = offsets.start == progress.next();
        let count = if is_new {
            delivery.settings.free_slots(progress)
        } else {
            usize::try_from(offsets.end - offsets.start).unwrap_or(usize::MAX)
        };
        let limits = ReadLimits::new()
            .max_messages(count.min(goal.max_messages.saturating_sub(delivery.len())))
            .max_bytes(goal.max_bytes.saturating_sub(delivery.len_bytes()));
        let id = queue.id();
        let from = offsets.start;
        if limits.max_messages == 0 || limits.max_bytes == 0 {
            return Ok((from, false));
        }
        let first = QueueOffset::new(from);
        let must_wait = || delivery.settings.ordered() && self.cursors.awaits_restore();
        // The restore may end between the read and the next check.
        let had_to_wait = must_wait();
        let mut batch = if is_new {
            self.read_matching((queue.topic(), id), progress, first, limits)?
        } else {
            // These matched when they were delivered first.
            let name = (queue.topic(), id);
            let read = || read_queue(&self.engine, name, first, limits);
            read_at(&self.engine, name, (first, progress.moved.place(from)), &|_| true, read)?
        };
        self.end_before_damage(&mut batch, first, delivery.settings)?;
        if batch.is_empty() && batch.has_met_loss() && (had_to_wait || must_wait()) {
            let error = Error::new(ErrorKind::Offline, "the next message is being restored");
            return Err(error.with_offset(from));
        }
        let next = batch.next();
        if self.skip_deleted(queue, progress, delivery, batch.kept_from()) {
            return Ok((progress.next(), false));
        }
        if first < batch.kept_from() {
            // An earlier message has outlived these, because it was moved.
            let missed = from..batch.kept_from().get();
            progress.skip(missed.clone());
            delivery.add_missed(id, missed.clone());
            return Ok((missed.end, true));
        }
        let has_met_loss = batch.has_met_loss();
        let end = match batch.status() {
            ReadStatus::Found if delivery.has_room_for(&batch) => {
                let expired = self.take_expired(progress, &mut batch, &offsets);
                let end = self.record_deliveries(progress, delivery, &mut batch, offsets);
                self.expire(id, progress, delivery, expired);
                let attempts = batch.iter().map(|stored| stored.attempt());
                self.cursors.counters.add_delivery(attempts, batch.len_bytes());
                delivery.add(batch);
                end
            }
            ReadStatus::Found => {
                delivery.refuse(&batch);
                from
            }
            ReadStatus::TooSmall => {
                self.skip_deleted(queue, progress, delivery, next);
                next.get()
            }
            ReadStatus::Removed if has_met_loss => {
                let end = next.get().min(offsets.end);
                self.skip_lost(id, progress, delivery, from..end);
                end
            }
            ReadStatus::Removed | ReadStatus::NoMatch => {
                progress.skip(from..next.get());
                delivery.is_incomplete |= next < queue.bounds().max;
                next.get()
            }
            _ => from,
        };
        Ok((end, has_met_loss || from < progress.moved.end()))
    }

    /// Ends a batch from `first` on before its first corrupt message, if the cursor has to wait for
    /// that: to keep its order, or because a peer is about to heal it. Otherwise only the consumer
    /// verifies the messages, and a corrupt one uses an attempt.
    fn end_before_damage(
        &self,
        batch: &mut Batch,
        first: QueueOffset,
        settings: Settings,
    ) -> Result<()> {
        let log = self.engine.log();
        let waits = settings.ordered() || log.raw().expects_repair();
        if !waits || self.engine.options().on_damage == OnDamage::Skip {
            return Ok(());
        }
        let found = batch.iter().find_map(|stored| {
            let error = stored.decode_verified().err()?;
            is_damage_at(log, location_of(&stored), &error).then(|| (stored.queue_offset(), error))
        });
        match found {
            Some((offset, error)) if offset == first => return Err(error),
            Some((offset, _)) => end_batch(batch, offset),
            None => {}
        }
        Ok(())
    }

    /// Reads the messages that match the cursor's filter, including the moved ones.
    pub(super) fn read_matching(
        &self,
        queue: (&str, u32),
        progress: &Progress,
        from: QueueOffset,
        limits: ReadLimits,
    ) -> Result<Batch> {
        let CursorOptions { tags, condition, .. } = &self.options;
        let is_wanted = |view: &MessageView<'_>| {
            !is_for_another(view, self.name())
                && condition.as_ref().is_none_or(|condition| condition.matches(view))
        };
        let matches = |view: &MessageView<'_>| tags.matches(view.tags()) && is_wanted(view);
        read_at(&self.engine, queue, (from, progress.moved.place(from.get())), &matches, || {
            if condition.is_none() {
                let batch = read_filtered(&self.engine, queue, from, tags, limits)?;
                if !has_message_for_another(&batch, self.name()) {
                    return Ok(batch);
                }
            }
            read_where(&self.engine, queue, from, tags, is_wanted, limits)
        })
    }

    /// Records that the messages of a batch, which was read from the start of `offsets` on, are
    /// delivered. Removes later ones from the batch. Returns the offset after the last one.
    fn record_deliveries(
        &self,
        progress: &mut Progress,
        delivery: &Delivery,
        batch: &mut Batch,
        offsets: Range<u64>,
    ) -> u64 {
        let stage = self.stage_until(delivery.due_ms);
        batch.truncate(QueueOffset::new(offsets.end));
        let mut end = offsets.start;
        let mut at = 0;
        while let Some(stored) = batch.get(at) {
            let offset = stored.queue_offset().get();
            debug_assert!(offset >= end, "a batch is in the order of its queue");
            // The offsets between the messages have none that the cursor delivers.
            progress.skip(end..offset);
            let attempt = progress.deliver(offset, delivery.id, stage, delivery.due_ms);
            batch.set_attempt(at, attempt);
            end = offset + 1;
            at += 1;
        }
        let last = batch.next().get().min(offsets.end);
        progress.skip(end..last);
        end.max(last)
    }
}

/// Records it if the only message of a delivery has used its last attempt. If its consumer then
/// dies or hangs, no other message can be the cause.
fn note_last_attempt(state: &mut CursorState, delivery: &Delivery, max_attempts: u32) {
    for message in delivery {
        if message.attempt() >= max_attempts
            && let Some(progress) = state.queues.get_mut(&message.queue())
        {
            progress.set_alone(message.queue_offset().get());
        }
    }
}

/// Sorts the queues by the order in which they are served. `served` was served last.
fn sort_queues(queues: &mut [Arc<ConsumeQueue>], settings: Settings, served: Option<u32>) {
    debug_assert!(queues.is_sorted_by_key(|queue| queue.id()), "queues are listed by number");
    if settings.by_priority() {
        queues.reverse();
    } else if let Some(served) = served {
        // Start after it, so that the queues take turns at being first.
        queues.rotate_left(queues.partition_point(|queue| queue.id() <= served));
    }
}
