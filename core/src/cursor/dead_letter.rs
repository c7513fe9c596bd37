//! Moves messages that were delivered too often to the dead-letter topic, in the way of RocketMQ's
//! broker (`AbstractSendMessageProcessor.consumerSendMsgBack`).

use std::mem;

use spanlog_engine::base::counters::count;
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::log::confirm_damage;
use spanlog_engine::read::{ReadLimits, location_of};
use spanlog_engine::record::{offset_id, property};

use crate::cursor::jobs::CORRUPT;
use crate::cursor::lease::Lease;
use crate::cursor::letters::{ATTEMPTS, REASON, SOURCE, is_fault_of_job, source_mark};
use crate::cursor::member::{Member, clean_reason};
use crate::cursor::name::dead_letter_topic;
use crate::cursor::progress::Stage;
use crate::cursor::state::CursorState;

/// Properties that the broker adds: where the message came from.
const ORIGIN: [&str; 4] =
    ["RETRY_TOPIC", "ORIGIN_MESSAGE_ID", "DLQ_ORIGIN_TOPIC", "DLQ_ORIGIN_MESSAGE_ID"];

/// Properties that are not copied: those that the store writes itself, the delay, the time to
/// live, and those of an earlier failure.
const REPLACED: [&str; 8] = [
    property::KEYS,
    property::TAGS,
    property::DELAY,
    property::EXPIRES_MS,
    property::RECORD_CHECKSUM,
    SOURCE,
    ATTEMPTS,
    REASON,
];

/// Time for moving a message, in milliseconds. If that fails, a poll tries again afterwards.
pub(super) const MOVE_MS: i64 = 5000;

/// Number of letters that are written at a time, so that a poll is not delayed for long.
const BATCH: usize = 256;

/// Number of such batches after which a call returns that is not meant to wait.
pub(super) const MAX_BATCHES: u64 = 16;

/// The dead letters that a poll tries to write. On a full store, each failure costs a round of
/// cleaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attempts {
    All,
    /// After a failure: those whose jobs keep the store full.
    Blocking,
    /// One of those has failed too.
    None,
}

impl Attempts {
    /// Returns what to attempt after a failure.
    fn after(self, failure: ErrorKind) -> Self {
        match self {
            _ if is_fault_of_job(failure) => self,
            Self::All => Self::Blocking,
            Self::Blocking | Self::None => Self::None,
        }
    }
}

/// What writing a dead letter has found in the place of its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Original {
    Copied,
    /// Its letter cannot be sent back, so the job itself returns if it is healed.
    Damaged,
    Missing,
}

impl Member {
    pub fn dead_letter(&self, lease: Lease, reason: Option<&str>) -> Result<()> {
        let _moving = self.entry.moving.lock();
        let attempts = self.change_leased(lease, &|progress, time| {
            if progress.is_acknowledged(lease) {
                return Ok(None);
            }
            // No poll may deliver it while it is being copied.
            let pending = progress.check(lease)?;
            let due_ms = time.after(self.engine.clock(), MOVE_MS.unsigned_abs());
            progress.extend(lease, pending.stage, pending.due_ms.max(due_ms))?;
            Ok(Some(pending.attempts))
        })?;
        let Some(attempts) = attempts else { return Ok(()) };
        let reason = reason.and_then(clean_reason);
        match self.copy_dead_letter(lease, attempts, reason.as_deref()) {
            Ok(job) => self.finish_dead(lease, job),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::Full | ErrorKind::TooLarge | ErrorKind::Corrupt
                ) =>
            {
                self.leave_unwritten(lease, reason)
            }
            Err(error) => Err(error),
        }
    }

    /// Moves the messages of a poll that were delivered too often, as far as `attempts` allows, and
    /// returns what to attempt next. A failure is not the consumer's error, who has to continue:
    /// only that frees a full disk. The job is dead all the same, and gets its letter later.
    pub(crate) fn move_dead_letters(
        &self,
        exhausted: &[Lease],
        mut attempts: Attempts,
    ) -> Attempts {
        let mut failure = None;
        for &lease in exhausted {
            let _moving = self.entry.moving.lock();
            let state = self.entry.state();
            let Some(progress) = state.queues.get(&lease.queue) else { continue };
            // Otherwise another poll moves it, because moving the messages before it took too long.
            let Some(last) = progress.last_delivery(lease) else { continue };
            if last.stage == Stage::Released {
                // It was sent back meanwhile.
                continue;
            }
            let reason = progress.reason(lease.offset.get());
            drop(state);
            if attempts == Attempts::All
                || (attempts == Attempts::Blocking && self.blocks_cleaning(lease))
            {
                let outcome = self.move_message(lease, last.attempts, reason.as_deref());
                if last.stage == Stage::Dead {
                    self.note_attempt(lease, &outcome);
                }
                let Err(error) = outcome else {
                    attempts = Attempts::All;
                    continue;
                };
                attempts = attempts.after(error.kind());
                failure = Some(error);
            }
            // After an error, the next save has this change as well.
            if last.stage != Stage::Dead
                && let Err(error) = self.leave_unwritten(lease, reason)
                // A move that has only failed to save the cursor has finished the job.
                && error.kind() != ErrorKind::LeaseLost
            {
                failure = Some(error);
            }
        }
        if let Some(error) = failure.filter(|error| error.kind() != ErrorKind::Closed) {
            log::warn!("cannot move a dead letter of cursor {} yet: {error}", self.name());
        }
        attempts
    }

    /// Decides how to continue after an attempt to write the letter of a dead job.
    fn note_attempt(&self, lease: Lease, outcome: &Result<()>) {
        let mut state = self.entry.state();
        if outcome.is_ok() {
            // There may be room for the next ones too.
            state.letters_due_ms = Some(0);
        }
        if let Some(progress) = state.queues.get_mut(&lease.queue) {
            progress.unwritten_from = match outcome {
                // Only the letters of the oldest jobs free space.
                Err(error) if !is_fault_of_job(error.kind()) => 0,
                // Unreadable jobs must not keep the later ones waiting.
                _ => lease.offset.get() + 1,
            };
        }
    }

    /// Makes a job dead without writing its letter. Requires: `Entry::moving` is held.
    fn leave_unwritten(&self, lease: Lease, reason: Option<String>) -> Result<()> {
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

    /// Returns the next dead jobs of each queue, and sets the time of the next attempt.
    fn next_unwritten(&self, state: &mut CursorState, now_ms: i64) -> Vec<Lease> {
        let queues = state.queues.iter().filter(|(_, progress)| !progress.dead().is_empty());
        let queues: Vec<_> = queues.map(|(&queue, _)| queue).collect();
        let share = BATCH.div_ceil(queues.len().max(1));
        let mut leases = Vec::new();
        for queue in queues {
            let progress = state.queues.entry(queue).or_default();
            let from = mem::take(&mut progress.unwritten_from);
            let dead = progress.dead();
            for &offset in dead.range(from..).chain(dead.range(..from)).take(share) {
                let offset = QueueOffset::new(offset);
                leases.push(Lease { cursor: self.cursor_id, delivery: 0, queue, offset });
            }
        }
        state.has_unconfirmed_letter = false;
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

    /// Returns true if space is short, and this job keeps forced cleaning from deleting the oldest
    /// segment. No acknowledgement can free space then.
    fn blocks_cleaning(&self, lease: Lease) -> bool {
        let engine = &self.engine;
        let is_forced = engine.directories().shortage().is_short() && engine.policy().may_force();
        if !is_forced || !self.entry.state().holds() {
            return false;
        }
        let snapshot = engine.log().snapshot();
        // The last segment is never deleted.
        let [oldest, _, ..] = snapshot.segments() else { return false };
        let one = ReadLimits::new().max_messages(1);
        let batch = self.entry.view(engine).read(lease.queue, lease.offset, one);
        batch.is_ok_and(|batch| batch.iter().any(|stored| location_of(&stored) < oldest.end()))
    }

    /// Requires: `Entry::moving` is held.
    fn move_message(&self, lease: Lease, attempts: u32, reason: Option<&str>) -> Result<()> {
        let end = self.next_letter();
        match self.copy_dead_letter(lease, attempts, reason) {
            Ok(Original::Missing) => self.finish_missing(lease),
            Ok(job) => self.finish_dead(lease, job),
            Err(error) => {
                let is_appended = self.next_letter() > end;
                self.entry.state().has_unconfirmed_letter |= is_appended;
                Err(error)
            }
        }
    }

    /// Returns the offset that the next letter gets.
    fn next_letter(&self) -> u64 {
        let queue = self.engine.queues().find(&dead_letter_topic(self.name()), 0);
        queue.map_or(0, |queue| queue.next())
    }

    fn finish_dead(&self, lease: Lease, job: Original) -> Result<()> {
        self.change_leased(lease, &|progress, _| {
            if job == Original::Damaged {
                progress.remember_lost(lease.offset.get()..lease.offset.get() + 1);
            }
            progress.finish(lease);
            Ok(())
        })
    }

    /// Finishes a job that retention has deleted. One that is lost may be restored.
    fn finish_missing(&self, lease: Lease) -> Result<()> {
        let queue = self.engine.queues().find(self.topic(), lease.queue);
        self.change_leased(lease, &|progress, _| {
            match &queue {
                Some(queue) if self.is_lost(queue, progress, lease.offset.get()) => {
                    progress.set_lost(lease);
                }
                _ => progress.finish(lease),
            }
            Ok(())
        })
    }

    fn copy_dead_letter(
        &self,
        lease: Lease,
        attempts: u32,
        reason: Option<&str>,
    ) -> Result<Original> {
        let Lease { queue, offset, .. } = lease;
        let one = ReadLimits::new().max_messages(1);
        let batch = self.entry.view(&self.engine).read(queue, offset, one)?;
        let Some(stored) = batch.get(0).filter(|stored| stored.queue_offset() == offset) else {
            return Ok(Original::Missing);
        };
        let view = stored.decode()?;
        let topic = dead_letter_topic(self.name());
        let id = offset_id(view.store_host(), view.position().get());
        let source = format!("{}/{queue}", self.topic());
        let attempts = attempts.to_string();
        let origin = ORIGIN.into_iter().zip([self.topic(), &id, self.topic(), &id]);
        let origin = origin.filter(|(name, _)| view.property(name).is_none());
        let mut kept: Vec<_> =
            view.stored_properties().filter(|(name, _)| !REPLACED.contains(name)).collect();
        let mut job = Original::Copied;
        if view.verify().is_err() {
            if location_of(&stored) != stored.position() {
                // Only a job that stands for its letter keeps its copy, which a restore can heal.
                stored.decode_verified()?;
            }
            kept.push((CORRUPT, "true"));
            if confirm_damage(self.engine.log(), location_of(&stored)).is_some() {
                job = Original::Damaged;
            }
        }
        let essential = [(SOURCE, &*source), (ATTEMPTS, &*attempts)];
        let added = essential.into_iter().chain(reason.map(|text| (REASON, text))).chain(origin);
        let properties: Vec<_> = kept.iter().copied().chain(added).collect();
        let keys: Vec<_> = view.keys().collect();
        let message = view
            .to_message(&topic, 0)
            .keys(&keys)
            .properties(&properties)
            .reconsume_times(view.reconsume_times().saturating_add(1));
        // The journal keeps the acknowledgement from becoming durable before the copy.
        let append = &self.cursors.append_dead_letter;
        let mut outcome = append(&message, location_of(&stored));
        // The message may have no room for all that is added.
        let marked = (kept.len(), source_mark(self.topic(), queue));
        for (len, prepared_position) in [(kept.len() + essential.len(), 0), marked] {
            if let Err(error) = &outcome
                && error.kind() == ErrorKind::TooLarge
            {
                let properties = &properties[..len];
                let mut message = message.clone().properties(properties);
                message.prepared_position = prepared_position;
                outcome = append(&message, location_of(&stored));
            }
        }
        outcome?;
        count(&self.cursors.counters.dead_letters, 1);
        Ok(job)
    }
}
