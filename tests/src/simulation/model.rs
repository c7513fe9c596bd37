//! What a store may contain.
//!
//! The model does not predict the log, to which the store appends records of its own. It keeps the
//! states that each message may have. A call that succeeds replaces them, and one that fails adds
//! to them. A power failure returns to the states at the position where the recovered log ends.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use spanlog::record::MessageView;

use super::Guarantee;
use super::guarantees::{Checked, ensure};
use super::view::View;

/// The topic whose messages are jobs.
pub const JOBS: &str = "jobs";

/// The topics with which a run begins.
pub const TOPICS: [&str; 2] = [JOBS, "new.eu"];

/// The cursor that takes the jobs.
pub const CURSOR: &str = "my.team";

/// The topic of that cursor's dead letters.
pub const DEAD_LETTERS: &str = "%DLQ%my.team";

/// The property of a job that was sent back from the dead letters.
pub const REDRIVEN: &str = "REDRIVEN_TO";

/// The keys of messages. `Aa` and `BB` have the same hash.
pub const KEYS: [&str; 3] = ["k", "Aa", "BB"];

/// The keys of the host's state.
pub const STATE_KEYS: [&str; 2] = ["vote", "term"];

/// The values of those keys.
pub type HostState = BTreeMap<&'static str, Vec<u8>>;

/// Where and when a message was stored in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub offset: u64,
    pub position: u64,
    pub end: u64,
    pub store_ms: i64,
}

/// The state of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Never stored, discarded or deleted.
    Absent,
    /// Delayed or prepared.
    Parked,
    /// In its queue.
    Stored(Place),
    /// In its queue, at a place that is not known yet. Only the model has this state.
    Published,
}

/// How a message gets into its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Plain,
    /// With the time of its delivery.
    Delayed(i64),
    Prepared,
}

/// How certain it is that a job is finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ack {
    No,
    Maybe,
    /// Survives a kill.
    Saved,
    /// Survives a power failure.
    Flushed,
}

/// A message that was passed to the store. Its index in the model is its number.
#[derive(Clone, Debug)]
pub struct Sent {
    /// Index in [`Model::queues`].
    pub queue: usize,
    pub body: Vec<u8>,
    pub key: Option<&'static str>,
    pub kind: Kind,
    /// When it was sent, by the clock, if it has an id and may be sent again.
    pub id_ms: Option<i64>,
    /// The earliest time at which its time to live can end, by the clock, if it has one.
    pub expires_ms: Option<i64>,
    /// True once the clock has reached that time.
    pub was_late: bool,
    /// True if it may have been sent back without a copy, which ends its time to live.
    pub may_outlive_ttl: bool,
    /// The states that it may have now.
    pub allowed: Vec<State>,
    /// The states that it had, each with the end that a log needs in order to contain it.
    history: Vec<(u64, State)>,
    /// The true time at which it was stored in its queue.
    pub stored_ms: i64,
    /// True once its time of delivery has come.
    pub was_due: bool,
    /// True once retention or a caller had a reason to delete it.
    pub may_expire: bool,
    /// True once the retention of its topic had a reason to hide it.
    pub may_be_hidden: bool,
    /// The part of the log with the records that have parked, moved and ended it.
    span: Range<u64>,
    /// True if one of those may have been destroyed. It may then be parked again, or no longer.
    pub is_abandoned: bool,
    /// The known fault that may have stored it a second time.
    pub twin_fault: Option<&'static str>,
    /// True if its record, or the record of the journal with its id, may have been destroyed.
    pub has_met_loss: bool,
    /// True once a call may have deleted it with its topic.
    pub may_be_deleted: bool,
    /// True if the cursor has had it as a job after its segment was deleted.
    pub is_moved: bool,
    /// True if the cursor may have passed it in a bad sector or on a missing disk. It may be in no
    /// count or list then, but has to be delivered in the end.
    pub may_be_passed: bool,
    pub ack: Ack,
    /// The number of times that it may have been delivered as a job.
    pub attempts: u32,
    /// The lease of its last delivery as a job, unless there may have been a later one.
    pub lease: Option<spanlog::Lease>,
}

impl Sent {
    /// Returns the last state that was seen.
    pub fn state(&self) -> State {
        self.history.last().map_or(State::Absent, |&(_, state)| state)
    }

    /// Returns its place if it is in a log that begins at `start`.
    pub fn place(&self, start: u64) -> Option<Place> {
        match self.state() {
            State::Stored(place) if place.position >= start => Some(place),
            _ => None,
        }
    }

    /// Returns the guarantee that a wrong state violates.
    pub fn guarantee(&self) -> Guarantee {
        if self.kind == Kind::Plain { Guarantee::Survival } else { Guarantee::Parked }
    }

    pub fn allow(&mut self, state: State) {
        if !self.allowed.contains(&state) {
            self.allowed.push(state);
        }
    }

    /// Records a state that no power failure undoes.
    pub fn settle(&mut self, state: State) {
        self.allowed = vec![state];
        self.history = vec![(0, state)];
    }

    /// Returns true if a record that has parked, moved or ended it may be in `range`.
    fn may_be_parked_in(&self, range: &Range<u64>) -> bool {
        let end = if self.allowed == [self.state()] { self.span.end } else { u64::MAX };
        self.kind != Kind::Plain && self.span.start.max(range.start) < end.min(range.end)
    }

    /// Returns to the state in a log that ends at `end`.
    fn rewind(&mut self, end: u64) {
        let kept = self.history.iter().take_while(|&&(needed, _)| needed <= end).count();
        if kept == self.history.len() {
            return;
        }
        let undone = self.history.split_off(kept);
        // Only the record of a stored message is known exactly. Others may still be in the log.
        let states = undone.iter().map(|&(_, state)| state).chain([self.state()]);
        states.collect::<Vec<_>>().into_iter().for_each(|state| self.allow(state));
        self.allowed.retain(|state| !matches!(state, State::Stored(place) if place.end > end));
    }
}

/// An offset that a queue has assigned.
#[derive(Clone, Copy, Debug)]
pub struct Assigned {
    /// The end of its record.
    pub end: u64,
    trace: Trace,
    /// True once a call may have deleted its message with the topic.
    may_be_deleted: bool,
}

/// What is left of a message to show that its offset is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trace {
    /// The bounds of its queue include it.
    Bounds,
    /// It may only be reserved, so that the next append skips it.
    Reserved,
    /// Maybe nothing, because of the known fault with this name.
    Nothing(&'static str),
}

impl Assigned {
    /// Returns the known fault that explains why the offset is assigned again, if there is one.
    pub fn excuse(&self) -> Option<&'static str> {
        if let Trace::Nothing(name) = self.trace { Some(name) } else { None }
    }
}

/// The expected contents of a store.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// Topic and number of each queue.
    pub queues: Vec<(&'static str, u32)>,
    pub messages: Vec<Sent>,
    /// For each queue, the offsets that were assigned.
    pub offsets: Vec<BTreeMap<u64, Assigned>>,
    /// What the host's state may be: its versions since the last durable update.
    pub states: Vec<HostState>,
    /// All versions of the state that any update has tried to set.
    pub all_states: Vec<HostState>,
    /// Those that were seen since the log has last grown, and the one before that.
    pub recent_states: Vec<HostState>,
    /// The start of the log when it was last read.
    pub start: u64,
    /// Its end at that time.
    pub end: u64,
    /// The log survives a power failure up to this position.
    pub durable: u64,
    /// True once records were destroyed.
    pub has_lost_records: bool,
    /// True once some of them may have been appended after the last checkpoint of a killed store.
    pub has_lost_unsaved: bool,
    /// True once the store was replaced by a copy of its backup.
    pub is_copy: bool,
    /// True if the store has redundancy, so that lost messages may return by themselves.
    pub heals: bool,
    /// The topics that may have had a retention of their own.
    pub brief_topics: BTreeSet<&'static str>,
    /// True if a cursor held all unfinished jobs when the store was last read.
    pub are_jobs_held: bool,
    /// True if the owner lacks the cursor because a frozen root has refused its creation. That
    /// write happens at the thaw, and readers find it until the next flush supersedes it.
    pub has_refused_cursor: bool,
    /// True if a dead job had no letter when the store was last read.
    pub has_unwritten_letters: bool,
    /// True if a fault may have kept the owner from saving the cursor. The next poll saves it.
    pub has_unsaved_jobs: bool,
    /// True if the saved cursor may still have jobs that a poll has found dead or expired.
    pub has_unsaved_deaths: bool,
    /// The topics that a call has tried to delete.
    pub deleted_topics: BTreeSet<&'static str>,
}

impl Model {
    pub fn new(queues: Vec<(&'static str, u32)>) -> Self {
        Self {
            offsets: vec![BTreeMap::new(); queues.len()],
            queues,
            states: vec![HostState::new()],
            all_states: vec![HostState::new()],
            recent_states: vec![HostState::new()],
            ..Self::default()
        }
    }

    /// Adds a message that is not stored yet, and returns its number.
    pub fn add(
        &mut self,
        queue: usize,
        len: usize,
        key: Option<&'static str>,
        kind: Kind,
    ) -> usize {
        let number = self.messages.len();
        let mut body = format!("{number:06}").into_bytes();
        body.extend(vec![b'a' + (number % 26) as u8; len]);
        self.messages.push(Sent {
            queue,
            body,
            key,
            kind,
            id_ms: None,
            expires_ms: None,
            was_late: false,
            may_outlive_ttl: false,
            may_be_passed: false,
            allowed: vec![State::Absent],
            history: Vec::new(),
            stored_ms: 0,
            was_due: false,
            may_expire: false,
            may_be_hidden: false,
            span: self.end..self.end,
            is_abandoned: false,
            twin_fault: None,
            has_met_loss: false,
            may_be_deleted: false,
            is_moved: false,
            ack: Ack::No,
            attempts: 0,
            lease: None,
        });
        number
    }

    /// Returns the number of the message in a record, whose contents must be those that were sent.
    pub fn identify(&self, record: &MessageView<'_>) -> Checked<usize> {
        let body = record.stored_body();
        let digits = String::from_utf8_lossy(&body[..body.len().min(6)]);
        let number = digits.parse().unwrap_or(usize::MAX);
        let is_same = |sent: &Sent| sent.body == body && record.keys().eq(sent.key);
        let was_sent = self.messages.get(number).is_some_and(is_same);
        ensure!(
            Guarantee::Survival,
            was_sent,
            "the record at {} was never sent",
            record.position().get()
        );
        Ok(number)
    }

    /// Returns the lowest offset that a queue may assign.
    pub fn next_offset(&self, queue: usize) -> u64 {
        let last = self.offsets[queue].iter().rfind(|(_, assigned)| assigned.excuse().is_none());
        last.map_or(0, |(offset, _)| offset + 1)
    }

    /// Returns the lowest end that the bounds of a queue may have.
    pub fn least_end(&self, queue: usize) -> u64 {
        let mut offsets = self.offsets[queue].iter();
        let last = offsets.rfind(|(_, assigned)| assigned.trace == Trace::Bounds);
        last.map_or(0, |(offset, _)| offset + 1)
    }

    /// Adds a queue unless it exists, and returns its index.
    pub fn add_queue(&mut self, name: (&'static str, u32)) -> usize {
        if let Some(index) = self.queues.iter().position(|known| *known == name) {
            return index;
        }
        self.queues.push(name);
        self.offsets.push(BTreeMap::new());
        self.queues.len() - 1
    }

    /// Returns the topics of all queues.
    pub fn topics(&self) -> BTreeSet<&'static str> {
        self.queues.iter().map(|&(topic, _)| topic).collect()
    }

    /// Returns the messages of a topic.
    pub fn of_topic(&mut self, topic: &str) -> impl Iterator<Item = &mut Sent> {
        let queues = &self.queues;
        self.messages.iter_mut().filter(move |message| queues[message.queue].0 == topic)
    }

    /// Returns the offsets that each queue of a topic has assigned.
    fn offsets_of(&mut self, topic: &str) -> impl Iterator<Item = &mut BTreeMap<u64, Assigned>> {
        let queues = self.queues.iter().zip(&mut self.offsets);
        queues.filter(move |((name, _), _)| *name == topic).map(|(_, offsets)| offsets)
    }

    /// Notes that a call may have deleted a topic.
    pub fn note_deletion(&mut self, topic: &'static str) {
        self.deleted_topics.insert(topic);
        for assigned in self.offsets_of(topic).flat_map(BTreeMap::values_mut) {
            assigned.may_be_deleted = true;
        }
    }

    /// Returns true if all messages of a topic may have been deleted with it, and their records are
    /// before `start` or may be lost.
    pub fn is_only_a_name(&mut self, topic: &str, start: u64) -> bool {
        self.offsets_of(topic).flat_map(|offsets| offsets.values()).all(|assigned| {
            let is_gone = assigned.end <= start || assigned.trace != Trace::Bounds;
            assigned.may_be_deleted && is_gone || assigned.excuse().is_some()
        })
    }

    /// Allows the queues of a topic to begin at offset 0 again.
    pub fn forget(&mut self, topic: &'static str) {
        self.offsets_of(topic).for_each(BTreeMap::clear);
    }

    /// Records a view that the checks have accepted. `skew_ms` is the error of the clock. Returns
    /// the known faults that have made a queue reuse an offset.
    pub fn learn(&mut self, view: &View, skew_ms: i64) -> Vec<&'static str> {
        let mut faults = Vec::new();
        self.learn_spans(view);
        self.learn_state(view);
        for (message, &seen) in self.messages.iter_mut().zip(&view.messages) {
            let has_expired = matches!(message.state(), State::Stored(_))
                && message.place(view.start).is_none()
                && seen == State::Absent
                && !message.allowed.contains(&State::Absent);
            if let State::Stored(place) = seen {
                let may_be_deleted = message.may_be_deleted;
                let assigned = Assigned { end: place.end, trace: Trace::Bounds, may_be_deleted };
                let old = self.offsets[message.queue].insert(place.offset, assigned);
                if seen != message.state() {
                    faults.extend(old.and_then(|old| old.excuse()));
                }
            }
            if seen == message.state() || has_expired {
                continue;
            }
            let mut needed = view.end;
            if let State::Stored(place) = seen {
                // The record that had ended it was lost, so the cursor gets a new job.
                let is_new = message.history.iter().all(|&(_, state)| state != seen);
                if message.is_abandoned && is_new && message.ack >= Ack::Saved {
                    message.ack = Ack::No;
                }
                needed = place.end;
                message.stored_ms = place.store_ms - skew_ms;
            }
            message.history.push((needed, seen));
            message.allowed = vec![seen];
        }
        for &number in &view.dead_letters {
            let message = &mut self.messages[number];
            message.ack = message.ack.max(Ack::Maybe);
        }
        self.start = view.start;
        self.end = view.end;
        faults
    }

    fn learn_spans(&mut self, view: &View) {
        for (number, message) in self.messages.iter_mut().enumerate() {
            let before = message.state();
            let is_same = view.messages[number] == before && message.allowed == [before];
            let end = match view.parked.get(&number) {
                Some(position) => position + 1,
                None if is_same || message.place(0).is_some() => 0,
                None => view.end,
            };
            // A power failure moves the end of the log back.
            message.span = message.span.start.min(view.end)..message.span.end.max(end);
        }
    }

    fn learn_state(&mut self, view: &View) {
        if view.end > self.end {
            // A change reaches the log before the next record.
            self.recent_states.drain(..self.recent_states.len() - 1);
        }
        if self.recent_states.last() != Some(&view.state) {
            self.recent_states.push(view.state.clone());
        }
    }

    /// Ends the doubts about failed calls. Requires: a store was just opened and read.
    pub fn resolve(&mut self) {
        for message in &mut self.messages {
            message.allowed = vec![message.state()];
        }
    }

    /// Forgets what a power failure may have lost. The recovered log ends at `end`.
    pub fn rewind(&mut self, end: u64) {
        for message in &mut self.messages {
            message.rewind(end);
            if !matches!(message.state(), State::Stored(_)) {
                message.ack = Ack::No;
            } else if message.ack == Ack::Saved {
                message.ack = Ack::Maybe;
            }
        }
        for offsets in &mut self.offsets {
            offsets.retain(|_, assigned| assigned.end <= end);
        }
    }

    /// Allows the loss of a range of the log. Its offsets remain assigned. Those of the records
    /// from `unsaved` on are known only from the log.
    pub fn lose(&mut self, range: &Range<u64>, unsaved: u64) {
        for assigned in self.offsets.iter_mut().flat_map(BTreeMap::values_mut) {
            if assigned.end > unsaved && range.start < assigned.end && assigned.end <= range.end {
                assigned.trace = Trace::Nothing("crash-and-lost-segment-reuse-offsets");
            } else if assigned.trace == Trace::Bounds {
                // The next view shows which messages are left.
                assigned.trace = Trace::Reserved;
            }
        }
        self.has_lost_records = true;
        self.has_lost_unsaved |= !range.is_empty() && unsaved < range.end.min(self.end);
        self.durable = 0;
        for message in &mut self.messages {
            message.is_abandoned |= message.may_be_parked_in(range);
            // The model does not know where the copies are.
            message.is_moved = false;
            // The log may start earlier afterwards, without its expired messages.
            let is_lost = |place: Place| {
                place.position < self.start || place.position < range.end && range.start < place.end
            };
            if message.place(0).is_some_and(is_lost) {
                message.allow(State::Absent);
                message.may_expire = true;
                message.has_met_loss = true;
            }
        }
    }

    /// Returns true if a queue may have offsets without a message between its bounds.
    pub fn has_unused_offsets(&self) -> bool {
        self.has_lost_records || self.is_copy
    }

    /// Returns a copy in which a message may be both parked and stored: the record that ended it
    /// may be lost for now.
    pub fn with_unknown_parked(&self) -> Self {
        let mut model = self.clone();
        model.messages.iter_mut().for_each(|sent| sent.is_abandoned |= sent.kind != Kind::Plain);
        model
    }

    /// Continues with a copy of the store, in which everything is durable.
    /// `next` has the lowest offset that each queue may assign.
    pub fn adopt(&mut self, view: &View, next: &[u64]) {
        for (number, message) in self.messages.iter_mut().enumerate() {
            // The copy's cursor may have passed messages that the original had deleted.
            let is_open = message.ack == Ack::No && message.place(self.start).is_some();
            message.ack = if is_open { Ack::No } else { Ack::Maybe };
            message.is_moved = false;
            message.span = 0..view.end;
            message.settle(view.messages[number]);
        }
        self.offsets.iter_mut().for_each(BTreeMap::clear);
        for (queue, &end) in next.iter().enumerate().filter(|(_, end)| **end > 0) {
            let may_be_deleted = self.deleted_topics.contains(self.queues[queue].0);
            let assigned = Assigned { end: 0, trace: Trace::Reserved, may_be_deleted };
            self.offsets[queue].insert(end - 1, assigned);
        }
        self.is_copy = true;
        self.states = vec![view.state.clone()];
        self.start = view.start;
        self.end = view.end;
        self.durable = 0;
    }

    /// Allows finished jobs to be delivered again.
    pub fn doubt_acks(&mut self) {
        for message in &mut self.messages {
            message.ack = message.ack.min(Ack::Maybe);
        }
    }

    /// Allows the cursors and the state to be those of an earlier moment.
    pub fn allow_older_journal(&mut self) {
        self.doubt_acks();
        self.states.extend(self.all_states.clone());
    }

    /// Records that all saved acknowledgements are durable.
    pub fn flush_acks(&mut self) {
        for message in self.messages.iter_mut().filter(|message| message.ack == Ack::Saved) {
            message.ack = Ack::Flushed;
        }
    }
}
