//! The guarantees of `docs/reference/guarantees.md`, and the checks that run after every step.

use spanlog::read::KeyQuery;
use spanlog::{Error, ErrorKind, Position, ReadLimits, Store};

use self::Guarantee::{
    Answers, Deletion, FailingDisk, Held, Jobs, Looking, Offsets, Reopening, State as HostState,
    Survival,
};
use super::model::{Ack, CURSOR, JOBS, KEYS, Kind, Model, Sent, State};
use super::moved::{check_moved, holds_all_jobs};
use super::view::View;
use super::world::World;
use super::{Fault, listed, topics};
use crate::known_faults::names;

listed! {
    /// A guarantee, with its number in that document.
    Guarantee {
        /// Acknowledged messages survive.
        Survival = 1,
        /// Queue offsets are never reused.
        Offsets = 2,
        /// Jobs are delivered until they are acknowledged.
        Jobs = 3,
        /// Delayed and prepared messages are published once.
        Parked = 4,
        /// Updates of the state are atomic, and as durable as appends.
        State = 5,
        /// Nothing is deleted without a reason.
        Deletion = 6,
        /// A failure is never an answer.
        Answers = 7,
        /// A full disk is an error.
        FullDisk = 8,
        /// A failing disk does not stop a store.
        FailingDisk = 9,
        /// Damage is reported.
        Damage = 10,
        /// One bad file does not lock you out.
        BadFile = 11,
        /// Looking changes nothing.
        Looking = 12,
        /// Held messages stay valid.
        Held = 13,
        /// A backup is complete.
        Backup = 14,
        /// Reopening does not depend on the size of the log.
        Reopening = 15,
        /// A store resumes when the faults stop.
        Liveness = 16,
        /// Space comes back.
        Space = 17,
        /// Health is true.
        Health = 18,
        /// No write succeeds long after the last successful flush.
        Flushing = 19,
        /// With redundancy, no single disk costs a durable message.
        AnyDisk = 20,
    }
}

/// Why an operation or a check ended early.
#[derive(Debug)]
pub enum Stop {
    /// A call of the store failed, which is correct if a fault explains it.
    Failed(Error),
    /// The store is wrong.
    Violated(Guarantee, String),
    /// A known fault has occurred, after which the model cannot follow the store.
    KnownFault(&'static str),
}

/// The result of an operation or a check.
pub type Checked<T = ()> = Result<T, Stop>;

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Returns a violation of a guarantee unless the condition holds.
macro_rules! ensure {
    ($guarantee:expr, $condition:expr, $($text:tt)*) => {
        if !$condition {
            let text = format!($($text)*);
            return Err($crate::simulation::guarantees::Stop::Violated($guarantee, text));
        }
    };
}
pub(super) use ensure;

impl Guarantee {
    /// Turns the failure of a call that had to succeed into a violation of this guarantee.
    pub(super) fn require<T, E: Into<Stop>>(self, what: &str, outcome: Result<T, E>) -> Checked<T> {
        outcome.map_err(|stop| match stop.into() {
            Stop::Failed(error) => Stop::Violated(self, format!("cannot {what}: {error}")),
            Stop::Violated(guarantee, text) => Stop::Violated(guarantee, format!("{what}: {text}")),
            known => known,
        })
    }
}

impl World {
    /// Records the symptom of an entry of `tests/known-faults.md`.
    pub fn excuse(&mut self, name: &'static str) {
        assert!(names().contains(&name), "`{name}` is neither a known fault nor a limit");
        if self.known_faults.insert(name) {
            self.note(format!("  known fault: {name}"));
        }
    }

    /// Checks everything that can be seen in the files.
    ///
    /// The reader is another process, with a healthy view of the disk. So it finds what a kill
    /// would leave, and does none of the work that the writer has postponed, such as indexing.
    pub fn check_guarantees(&mut self) -> Checked {
        self.update_deadlines();
        let disk = self.healthy_disk();
        let reader = self.open_on(&disk, self.options.clone().read_only(true).max_maps(1024));
        let reader = Survival.require("open the store read-only", reader)?;
        let view = View::of(&reader, &self.model);
        // The last opening has discarded that queue.
        if matches!(&view, Err(Stop::Failed(error)) if error.awaits_backfill())
            && self.had_bad_sector(&self.root.join("consumequeue"))
        {
            return Err(Stop::KnownFault("backfill-holds-up-some-calls"));
        }
        let view = Survival.require("read the files", view)?;
        self.check_options(&reader)?;
        self.model.check(&view)?;
        let may_hang = self.past_faults.contains(&Fault::FrozenDisk);
        // A segment stays while there is no room for its ids.
        let is_harmless = |fault: Fault| fault == Fault::FullDisk;
        let may_fail = self.past_faults.iter().any(|&one| one.fails_calls() && !is_harmless(one));
        let has_fault = may_fail || may_hang || self.skew_ms != 0;
        self.may_lack_ids |= view.start > self.model.start && has_fault;
        for name in self.model.learn(&view, self.skew_ms) {
            self.excuse(name);
            // It may have reserved that offset, and would skip the message.
            self.backup = None;
        }
        self.note_unsaved_deletions()?;
        self.check_dead_letters(&view)?;
        Jobs.require("read the cursor", self.check_lag(&reader, &view))?;
        self.check_reopening(&reader)?;
        drop(reader);
        ensure!(Looking, disk.changes() == 0, "a read-only store changed a file");
        if let Some(owner) = self.processes.first() {
            self.model.durable = self.model.durable.max(owner.store.watermarks()?.flushed.get());
            let path = owner.disk.flushed_after_failure();
            ensure!(FailingDisk, path.is_none(), "flushed again after a failed flush: {path:?}");
            let path = owner.disk.below_mount_point();
            ensure!(FailingDisk, path.is_none(), "wrote below an empty mount point: {path:?}");
        }
        self.check_held()
    }

    /// Notes which messages may be delivered or deleted from now on.
    pub fn update_deadlines(&mut self) {
        let now_ms = self.clock.now_ms();
        let true_ms = now_ms - self.skew_ms;
        let retention_ms = i64::try_from(self.options.retention.as_millis()).unwrap_or(i64::MAX);
        // If only the disk of the root is filled, its indexes are too small to bring it below
        // `force`, so nothing may be deleted for it.
        let lacks_space =
            self.has_capacity || self.has(Fault::FullDisk) || self.has_filled_directory;
        let is_forced = lacks_space && self.options.forced_clean && retention_ms < i64::MAX;
        let may_be_dead = self.model.has_unwritten_letters || self.model.has_unsaved_jobs;
        let max_attempts = self.cursor_options.max_attempts.unwrap_or(u32::MAX);
        for message in &mut self.model.messages {
            message.was_due |= matches!(message.kind, Kind::Delayed(due_ms) if due_ms <= now_ms);
            message.was_late |= message.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms);
            if message.was_late {
                // Any poll may drop it now, or make it a dead letter.
                message.ack = message.ack.max(Ack::Maybe);
                message.attempts = u32::MAX;
            }
            let age_ms = true_ms - message.stored_ms + self.drift_ms;
            message.may_expire |=
                message.place(0).is_some() && (is_forced || age_ms >= retention_ms);
            // A dead job without a letter expires as its letter would.
            if may_be_dead && message.attempts >= max_attempts && age_ms >= retention_ms {
                message.ack = message.ack.max(Ack::Maybe);
            }
        }
        topics::note_expiry(&mut self.model, &self.cursor_options, true_ms + self.drift_ms);
    }

    /// Checks that a fault explains an error.
    pub fn check_error_has_cause(&mut self, error: &Error) -> Checked {
        self.note(format!("  {error}"));
        let has_cause = match error.kind() {
            // The operation that appends to the topic with a quota handles its refusals.
            _ if error.topic().is_some() => false,
            ErrorKind::Full => self.may_be_full() && !self.has_room_on_sound_disk(),
            ErrorKind::Offline => self.may_fail() || self.past_faults.contains(&Fault::FrozenDisk),
            ErrorKind::Io | ErrorKind::Poisoned => self.may_fail(),
            _ => false,
        };
        ensure!(Answers, has_cause, "no fault explains the error {error}");
        if matches!(error.kind(), ErrorKind::Io | ErrorKind::Offline)
            && let Some(path) = error.path()
        {
            ensure!(Answers, self.has_met_fault(path), "a sound disk is blamed: {error}");
        }
        Ok(())
    }

    /// Lets cursors pass the jobs that the owner has deleted. Other processes still find them if it
    /// could not save the start of the log.
    fn note_unsaved_deletions(&mut self) -> Checked {
        let Some(owner) = self.processes.first() else { return Ok(()) };
        let start = owner.store.watermarks()?.start.get();
        let saved = self.model.start;
        for job in self.model.of_topic(JOBS) {
            if job.may_expire && job.place(saved).is_some_and(|place| place.position < start) {
                job.ack = job.ack.max(Ack::Maybe);
            }
        }
        Ok(())
    }

    fn check_dead_letters(&self, view: &View) -> Checked {
        for &number in view.dead_letters.iter().chain(view.redriven.iter().map(|copy| &copy.0)) {
            let attempts = self.model.messages[number].attempts;
            let is_spent = self.cursor_options.max_attempts.is_some_and(|most| attempts >= most);
            ensure!(Jobs, is_spent, "job {number} is a dead letter after {attempts} attempts");
        }
        Ok(())
    }

    /// Checks that the saved cursor has all unfinished jobs before it, and no finished one.
    fn check_lag(&mut self, reader: &Store, view: &View) -> Checked {
        let cursors = reader.cursors()?;
        self.model.are_jobs_held = holds_all_jobs(self, &cursors);
        let cursor = cursors.iter().find(|cursor| cursor.name == CURSOR);
        self.model.has_unwritten_letters =
            cursor.is_some_and(|cursor| cursor.counts.dead.min(cursor.counts.delayed) > 0);
        let moved = cursor.map_or(Ok(0), |cursor| check_moved(self, cursor))?;
        let model = &self.model;
        let is_job =
            |sent: &&Sent| model.queues[sent.queue].0 == JOBS && sent.place(model.start).is_some();
        let jobs = || model.messages.iter().filter(is_job);
        let Some(cursor) = cursor else {
            ensure!(Jobs, jobs().all(|job| job.ack < Ack::Saved), "the cursor was lost");
            return Ok(());
        };
        let open =
            || jobs().filter(|job| job.ack == Ack::No && !job.is_abandoned && !job.may_be_passed);
        let counts = cursor.counts;
        // A dead job whose letter is not written also counts as delayed, but is not in the lag.
        let unwritten = counts.dead.min(counts.delayed);
        let attempts = self.cursor_options.max_attempts.unwrap_or(u32::MAX);
        let spent = open().filter(|job| job.attempts >= attempts).count() as u64;
        let least = open().count() as u64 - spent.min(unwritten) + moved;
        let most = jobs().filter(|job| job.ack < Ack::Saved).count();
        let most = (most + view.redriven.len()) as u64 + moved;
        let lag = cursor.lag.messages;
        let is_right = (least..=most).contains(&lag);
        ensure!(Jobs, is_right, "expected {least} to {most} unfinished jobs: {cursor:?}");
        let parked = reader.delayed(Some(JOBS), usize::MAX)?.len() as u64;
        let expected = lag + parked..=lag + parked + unwritten;
        let is_complete = expected.contains(&(counts.ready + counts.running + counts.delayed));
        ensure!(Jobs, is_complete, "{counts:?}, but {lag} are unfinished and {parked} parked");
        Ok(())
    }

    fn check_held(&self) -> Checked {
        for (batch, copy) in &self.held {
            let is_same = batch.iter().map(|stored| stored.bytes()).eq(copy);
            ensure!(Held, is_same, "the bytes of a batch changed");
        }
        Ok(())
    }

    /// Checks the work that opening the store took.
    fn check_reopening(&mut self, store: &Store) -> Checked {
        let Some(checkpoint) = self.checkpoint else { return Ok(()) };
        let recovery = store.recovery();
        let is_short = recovery.records == 0 || recovery.scanned_from.get() >= checkpoint;
        // A table names no last record if all were lost. The opening then finds none before it.
        let has_lost_all = self.model.has_lost_records
            && recovery.rebuilt_queues
            && first_record(store)?.is_none_or(|first| checkpoint <= first);
        let is_short = is_short || has_lost_all;
        if !is_short && self.had_bad_sector(&self.root.join("consumequeue")) {
            self.excuse("bad-queue-slows-an-opening");
            self.checkpoint = None;
            return Ok(());
        }
        ensure!(Reopening, is_short, "the checkpoint at {checkpoint} was not used: {recovery:?}");
        Ok(())
    }
}

/// Returns the position of the first record that any queue can read.
fn first_record(store: &Store) -> Checked<Option<u64>> {
    let mut first = None;
    for queue in store.queues()? {
        let mut next = queue.bounds.min;
        while next < queue.bounds.max {
            let batch = store.read(&queue.topic, queue.queue, next, ReadLimits::new())?;
            first = first.into_iter().chain(batch.get(0).map(|one| one.position().get())).min();
            next = batch.next().max(next + 1);
        }
    }
    Ok(first)
}

impl Model {
    /// Checks a view of the store.
    pub fn check(&self, view: &View) -> Checked {
        for (number, &seen) in view.messages.iter().enumerate() {
            self.check_message(number, seen, view)?;
        }
        for (queue, bounds) in view.bounds.iter().enumerate() {
            let next = self.least_end(queue);
            let name = self.queues[queue];
            ensure!(Offsets, bounds.max.get() >= next, "{name:?} has {bounds:?}, expected {next}");
        }
        self.check_state(view)
    }

    fn check_state(&self, view: &View) -> Checked {
        let state = &view.state;
        ensure!(HostState, self.states.contains(state), "the state was never set: {state:?}");
        Ok(())
    }

    fn check_message(&self, number: usize, seen: State, view: &View) -> Checked {
        let message = &self.messages[number];
        let allowed = &message.allowed;
        if allowed.contains(&seen) {
            return Ok(());
        }
        if message.is_abandoned {
            return self.check_abandoned(number, view);
        }
        if let Some(name) = message.twin_fault
            && seen != State::Absent
        {
            return Err(Stop::KnownFault(name));
        }
        let may_be_new = allowed.contains(&State::Published)
            || (message.was_due && allowed.contains(&State::Parked));
        match (seen, message.state()) {
            (State::Stored(place), _) if may_be_new => {
                let old = self.offsets[message.queue].get(&place.offset);
                let is_unused = old.is_none_or(|old| old.excuse().is_some());
                ensure!(Offsets, is_unused, "message {number} reuses the offset of {place:?}");
                return Ok(());
            }
            (State::Absent, State::Stored(place)) if place.position < view.start => {
                ensure!(Deletion, message.may_expire, "message {number} at {place:?} was deleted");
                return Ok(());
            }
            // A mirror has brought it back.
            (State::Stored(place), State::Absent) if self.heals && message.has_met_loss => {
                let known = self.offsets[message.queue].get(&place.offset);
                ensure!(
                    Offsets,
                    known.is_none_or(|old| old.end == place.end),
                    "message {number} returns at {place:?}"
                );
                return Ok(());
            }
            // It was published and deleted within one step.
            (State::Absent, _) if may_be_new && view.start > self.end => return Ok(()),
            _ => {}
        }
        let kind = message.kind;
        let text = format!("message {number} ({kind:?}) is {seen:?}, expected {allowed:?}");
        Err(Stop::Violated(message.guarantee(), text))
    }

    /// Checks that the loss of its other records has not taken a message from its queue.
    fn check_abandoned(&self, number: usize, view: &View) -> Checked {
        let message = &self.messages[number];
        let [State::Stored(place)] = message.allowed[..] else { return Ok(()) };
        let is_deleted = message.may_expire && place.position < view.start;
        let is_hidden =
            message.may_be_hidden && place.offset < view.bounds[message.queue].min.get();
        let is_right = is_deleted || is_hidden || view.twins.contains(&(number, place));
        ensure!(Survival, is_right, "message {number} is no longer at {place:?}");
        Ok(())
    }

    /// Checks that lookups by position and by key agree with a view of the same handle.
    pub fn check_lookups(&self, store: &Store, view: &View) -> Checked {
        let stored = |(message, state)| match state {
            &State::Stored(place) => Some((message, place.position)),
            _ => None,
        };
        let redriven = view.redriven.iter().map(|&(number, at)| (&self.messages[number], at));
        let pairs = self.messages.iter().zip(&view.messages).enumerate();
        let shown = pairs.filter(|(number, _)| !view.hidden.contains(number)).map(|(_, pair)| pair);
        let twins = view.twins.iter().map(|&(number, at)| (&self.messages[number], at.position));
        let all: Vec<(&Sent, u64)> =
            shown.filter_map(stored).chain(redriven).chain(twins).collect();
        for &(message, position) in &all {
            let record = store.get(Position::new(position))?;
            let body =
                spanlog::record::MessageView::parse(&record).map(|record| record.stored_body());
            ensure!(Answers, body.is_ok_and(|own| own == message.body), "get {position}");
        }
        for (topic, key) in self.topics().into_iter().flat_map(|topic| KEYS.map(|key| (topic, key)))
        {
            let matches = |sent: &Sent| self.queues[sent.queue].0 == topic && sent.key == Some(key);
            let expected = all.iter().filter(|(message, _)| matches(message));
            let mut expected: Vec<_> = expected.map(|&(_, position)| position).collect();
            expected.sort_unstable_by(|a, b| b.cmp(a));
            let query = KeyQuery::new().max_messages(1_000_000);
            let found = store.query(topic, key, &query)?;
            let mut times = Vec::new();
            for stored in found.iter() {
                times.push(stored.decode_verified()?.store_ms());
            }
            let found: Vec<_> = found.iter().map(|stored| stored.position().get()).collect();
            ensure!(Answers, found == expected, "{topic}#{key}: {found:?}, expected {expected:?}");
            if let Some(&time_ms) = times.get(times.len() / 2) {
                let count = store.query(topic, key, &query.from_ms(time_ms).to_ms(time_ms))?.len();
                times.retain(|&other_ms| other_ms == time_ms);
                ensure!(Answers, count == times.len(), "{topic}#{key} has {count} at {time_ms}");
            }
        }
        Ok(())
    }
}
