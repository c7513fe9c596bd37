//! Progress of a consumer in one queue: delivered, acknowledged and due for redelivery.
//!
//! Times are those of [`CursorTime`](super::time::CursorTime). The cost of a change depends on the
//! messages that it concerns, not on the number of pending ones.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::{Range, RangeInclusive};

use spanlog_engine::error::Result;

use crate::cursor::jobs::{JobCounts, JobState};
use crate::cursor::lease::Lease;
use crate::cursor::moved::{Moved, Piece, Place};
use crate::cursor::reasons::Reasons;

/// Number of offsets whose pending messages are saved together.
pub const PAGE_LEN: u64 = 32;

/// The member of messages that were delivered before the store was opened.
pub const UNCLAIMED: u32 = u32::MAX;

/// Minimum number of superseded deliveries that a queue remembers.
const REMEMBERED: usize = 1 << 14;

/// Progress in one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The first offset that was not delivered. Earlier messages are pending or acknowledged.
    next: u64,
    pending: BTreeMap<u64, Pending>,
    /// Times of the next delivery, with the offsets of the pending messages.
    due: BTreeSet<(i64, u64)>,
    /// The pending messages in the stage [`Stage::Dead`]. They are never due.
    dead: BTreeSet<u64>,
    /// The members with the offsets of the messages that they process.
    leased: BTreeSet<(u32, u64)>,
    /// Number of messages in the stage [`Stage::Running`].
    in_hand: usize,
    /// The pending messages by state, as of `counted_ms`.
    counts: JobCounts,
    counted_ms: i64,
    /// Why messages failed their last attempt.
    pub reasons: Reasons,
    /// Offsets and ids of recent deliveries that were not ended by their acknowledgement, in two
    /// generations. Only they tell a late acknowledgement from a repeated one. Not saved.
    superseded: [BTreeSet<(u64, u64)>; 2],
    /// What the journal has, and what it lacks.
    pub pages: Pages,
    /// A poll found new messages, but too many were pending. Not saved.
    pub lacks_room: bool,
    /// That was logged. Not saved.
    pub has_warned: bool,
    /// Where the next attempt to write the letters of dead messages begins. Not saved.
    pub unwritten_from: u64,
    /// The lost messages that were skipped.
    pub lost: Skipped,
    /// The messages that were moved out of their segments.
    pub moved: Moved,
}

/// The pages in which pending messages are saved. The page that contains the next offset is part of
/// the queue's own value, so that a message that is acknowledged soon changes only that one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pages {
    /// The queue's own value has to be saved.
    pub is_head_changed: bool,
    /// Numbers of the other pages that have to be saved or removed.
    pub changed: BTreeSet<u64>,
    /// Numbers of the pages that have a value in the journal.
    pub saved: BTreeSet<u64>,
    /// How many those were according to the queue's value, when it was loaded.
    pub expected: u64,
    /// How much the current save omits, because the journal has no room.
    pub detail: Detail,
    /// The time of that save, if it omits anything.
    pub now_ms: i64,
}

/// How exactly the messages are saved that no worker has. It only matters after a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    #[default]
    Exact,
    /// Retries may wait up to twice as long, and reasons are shortened.
    Terse,
    /// The messages of a page have the earliest time and the fewest attempts among them, and what
    /// their reasons have in common.
    Coarse,
    /// The same without reasons. That limits the length of a page.
    Bare,
}

impl Detail {
    /// What is tried in turn if the journal cannot grow.
    pub const REDUCED: [Self; 3] = [Self::Terse, Self::Coarse, Self::Bare];
}

/// The lost messages that a cursor has skipped. It delivers them if they are restored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    /// Their offsets, in order.
    pub offsets: Vec<Range<u64>>,
    /// The offsets have to be saved.
    pub is_changed: bool,
    /// The version of the store's losses in which none of them was restored. Not saved.
    pub version: u64,
}

impl Skipped {
    /// Adds offsets that it does not have yet.
    pub fn add(&mut self, offsets: Range<u64>) {
        if offsets.is_empty() {
            return;
        }
        let at = self.offsets.partition_point(|other| other.start < offsets.start);
        match self.offsets[..at].last_mut().filter(|before| before.end == offsets.start) {
            Some(before) => before.end = offsets.end,
            None => self.offsets.insert(at, offsets),
        }
        self.is_changed = true;
        // They may have been restored since they were read.
        self.version = 0;
    }
}

/// A message that was delivered and not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// Number of deliveries in which it may have been processed.
    pub attempts: u32,
    /// Time of the next delivery, or that at which a dead message has failed.
    pub due_ms: i64,
    /// [`Lease::delivery`] of the last delivery.
    pub delivery: u64,
    /// What became of that delivery.
    pub stage: Stage,
    /// That delivery was its last attempt, and had no other messages.
    pub is_alone: bool,
    /// It was dead and was sent back, so its time to live no longer applies.
    pub never_expires: bool,
}

impl Pending {
    /// Returns the state of a message that was not delivered alone.
    #[must_use]
    pub fn new(attempts: u32, due_ms: i64, delivery: u64, stage: Stage) -> Self {
        Self { attempts, due_ms, delivery, stage, is_alone: false, never_expires: false }
    }

    /// Returns true if the last attempt may not have been one: the delivery has ended without an
    /// outcome, and the consumer may have died or hung in another of its messages.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.stage.is_open() && !self.is_alone
    }

    /// Returns the number among `counts` that includes this message.
    fn counter<'a>(&self, counts: &'a mut JobCounts, now_ms: i64) -> &'a mut u64 {
        match self.stage.member() {
            _ if self.stage == Stage::Dead => &mut counts.dead,
            _ if self.due_ms <= now_ms => &mut counts.ready,
            Some(_) => &mut counts.running,
            None => &mut counts.delayed,
        }
    }
}

/// What became of the last delivery of a pending message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// A member is processing the message. It is due when the member ends.
    Running(u32),
    /// A member is processing it, and the lease outlives the member.
    Kept(u32),
    /// Its member has ended. The lease may have been passed on, so it is still valid.
    Abandoned,
    /// It has failed.
    Rejected,
    /// It was not processed.
    Released,
    /// It was the last one, and the message stands for its dead letter until that can be written.
    Dead,
}

impl Stage {
    /// Returns the member that is processing the message.
    #[must_use]
    pub fn member(self) -> Option<u32> {
        match self {
            Self::Running(member) | Self::Kept(member) => Some(member),
            _ => None,
        }
    }

    /// Returns true if no consumer has reported the outcome of the delivery.
    #[must_use]
    pub fn is_open(self) -> bool {
        !matches!(self, Self::Rejected | Self::Released | Self::Dead)
    }
}

impl Progress {
    /// Returns unsaved progress that continues at `next`.
    #[must_use]
    pub fn new(next: u64) -> Self {
        let pages = Pages { is_head_changed: true, ..Pages::default() };
        Self { next, pages, ..Self::default() }
    }

    /// Returns the offset below which all messages are acknowledged.
    #[must_use]
    pub fn floor(&self) -> u64 {
        self.pending.first_key_value().map_or(self.next, |(&offset, _)| offset)
    }

    /// Returns the first offset that was not delivered yet.
    #[must_use]
    pub fn next(&self) -> u64 {
        self.next
    }

    /// Returns the messages that were delivered but not acknowledged.
    #[must_use]
    pub fn pending(&self) -> &BTreeMap<u64, Pending> {
        &self.pending
    }

    /// See [`Unfinished`](crate::cursor::moved::Unfinished).
    #[must_use]
    pub fn unfinished_from(&self, offset: u64) -> Range<u64> {
        match self.pending.range(offset..).next() {
            Some((&first, _)) => first..first + 1,
            None => self.next.max(offset)..u64::MAX,
        }
    }

    /// Like [`Progress::unfinished_from`], without the dead messages.
    #[must_use]
    pub fn alive_from(&self, offset: u64) -> Range<u64> {
        match self.pending.range(offset..).find(|(_, one)| one.stage != Stage::Dead) {
            Some((&first, _)) => first..first + 1,
            None => self.next.max(offset)..u64::MAX,
        }
    }

    /// Returns the first pending message that is not dead.
    #[must_use]
    pub fn first_alive(&self) -> Option<u64> {
        if self.dead.is_empty() {
            return self.pending.keys().next().copied();
        }
        // It is the first one of some time. A million may be dead, or due at the same time.
        let &(mut due_ms, mut first) = self.due.first()?;
        while let Some(&(later_ms, offset)) =
            self.due.range((Excluded((due_ms, u64::MAX)), Unbounded)).next()
        {
            due_ms = later_ms;
            first = first.min(offset);
        }
        Some(first)
    }

    /// Returns the unfinished messages below `min` that have copies.
    #[must_use]
    pub fn moved_below(&self, min: u64) -> Vec<Piece> {
        self.moved.copied_below(min, &|at| self.unfinished_from(at))
    }

    /// Returns the messages from `min` on that have copies, and were never delivered.
    #[must_use]
    pub fn moved_ahead(&self, min: u64) -> Vec<Piece> {
        self.moved.copied_from(min.max(self.next))
    }

    /// Returns the messages that were skipped because they could not be read, and have copies.
    #[must_use]
    pub fn moved_lost(&self) -> Vec<Piece> {
        let mut pieces = Vec::new();
        for offsets in &self.lost.offsets {
            pieces.extend(self.moved.pieces(offsets.clone(), &|at| at..u64::MAX));
        }
        pieces.retain(|piece| piece.copy.is_some());
        pieces
    }

    /// Counts the messages at these offsets. Requires: they are unfinished.
    pub fn add_counts(&self, counts: &mut JobCounts, offsets: Range<u64>) {
        counts.ready += offsets.end.saturating_sub(offsets.start.max(self.next));
        for (_, pending) in self.pending.range(offsets) {
            *pending.counter(counts, self.counted_ms) += 1;
        }
    }

    /// Returns why a message failed its last attempt, if that is known.
    #[must_use]
    pub fn reason(&self, offset: u64) -> Option<String> {
        self.reasons.text(offset)
    }

    /// Returns the offsets of the pending messages that are dead.
    #[must_use]
    pub fn dead(&self) -> &BTreeSet<u64> {
        &self.dead
    }

    /// Returns the number of the other pending messages.
    #[must_use]
    pub fn alive(&self) -> usize {
        self.due.len()
    }

    /// Returns the number of messages that count towards `max_pending`.
    #[must_use]
    pub fn in_hand(&self) -> usize {
        self.in_hand
    }

    /// Counts the pending messages. It visits only those that became due since the last call.
    pub fn counts(&mut self, now_ms: i64) -> JobCounts {
        if now_ms > self.counted_ms {
            let since = (Excluded((self.counted_ms, u64::MAX)), Included((now_ms, u64::MAX)));
            for (_, offset) in self.due.range(since) {
                *self.pending[offset].counter(&mut self.counts, self.counted_ms) -= 1;
                self.counts.ready += 1;
            }
            self.counted_ms = now_ms;
        }
        self.counts
    }

    /// Like [`Progress::counts`], without the messages below `min`, which the next poll skips.
    pub fn counts_from(&mut self, min: u64, now_ms: i64) -> JobCounts {
        let mut counts = self.counts(now_ms);
        for (_, pending) in self.pending.range(..min) {
            *pending.counter(&mut counts, self.counted_ms) -= 1;
        }
        counts
    }

    /// Returns up to `max` pending messages in a state, in the order of their deadlines.
    pub fn in_state(&self, state: JobState, now_ms: i64, max: usize) -> Vec<(u64, Pending)> {
        let with_state = |offset: u64| (offset, self.pending[&offset]);
        match state {
            JobState::Ready => self.due(now_ms).take(max).collect(),
            JobState::Running => {
                let leased = self.leased.iter().map(|&(_, offset)| with_state(offset));
                let mut running: Vec<_> = leased.filter(|(_, one)| one.due_ms > now_ms).collect();
                running.sort_by_key(|&(offset, one)| (one.due_ms, offset));
                running.truncate(max);
                running
            }
            JobState::Delayed => {
                let later = self.due.range((now_ms, u64::MAX)..).map(|&(_, at)| with_state(at));
                later.filter(|(_, one)| one.stage.member().is_none()).take(max).collect()
            }
            JobState::Dead => self.dead.iter().map(|&at| with_state(at)).take(max).collect(),
        }
    }

    /// Records a delivery, which ends the previous one. Returns the number of attempts so far.
    pub fn deliver(&mut self, offset: u64, delivery: u64, stage: Stage, due_ms: i64) -> u32 {
        let mut pending = Pending::new(1, due_ms, delivery, stage);
        if let Some(old) = self.supersede(offset) {
            pending.attempts = old.attempts.saturating_add(1);
            pending.never_expires = old.never_expires;
        }
        self.set_next(self.next.max(offset.saturating_add(1)));
        self.insert(offset, pending);
        pending.attempts
    }

    /// Records that the last attempt of a message is delivered without others.
    pub fn set_alone(&mut self, offset: u64) {
        if let Some(pending) = self.pending.get_mut(&offset) {
            pending.is_alone = true;
            self.note_change(offset);
        }
    }

    /// Lowers the number of attempts of a pending message.
    pub fn set_attempts(&mut self, offset: u64, attempts: u32) {
        if let Some(pending) = self.pending.get_mut(&offset) {
            pending.attempts = attempts;
            self.note_change(offset);
        }
    }

    /// Adds a pending message that was saved, or that replaces the previous state of its offset.
    pub fn set(&mut self, offset: u64, pending: Pending, reason: Option<String>) {
        self.remove(offset);
        self.insert(offset, pending);
        if let Some(reason) = reason {
            self.reasons.add(offset, &reason);
        }
    }

    fn insert(&mut self, offset: u64, pending: Pending) {
        let old = self.pending.insert(offset, pending);
        debug_assert!(old.is_none(), "the previous state was removed");
        if pending.stage == Stage::Dead {
            self.dead.insert(offset);
        } else {
            self.due.insert((pending.due_ms, offset));
        }
        self.leased.extend(pending.stage.member().map(|member| (member, offset)));
        self.in_hand += usize::from(matches!(pending.stage, Stage::Running(_)));
        *pending.counter(&mut self.counts, self.counted_ms) += 1;
        self.note_change(offset);
    }

    fn remove(&mut self, offset: u64) -> Option<Pending> {
        let old = self.pending.remove(&offset)?;
        let was_listed = self.due.remove(&(old.due_ms, offset)) || self.dead.remove(&offset);
        debug_assert!(was_listed, "each pending message has a time, or is dead");
        if let Some(member) = old.stage.member() {
            self.leased.remove(&(member, offset));
        }
        self.in_hand -= usize::from(matches!(old.stage, Stage::Running(_)));
        *old.counter(&mut self.counts, self.counted_ms) -= 1;
        self.reasons.remove(offset);
        self.note_change(offset);
        Some(old)
    }

    /// Removes a message that its consumer has not acknowledged.
    fn supersede(&mut self, offset: u64) -> Option<Pending> {
        let old = self.remove(offset)?;
        let [recent, older] = &mut self.superseded;
        if recent.len() >= REMEMBERED {
            *older = mem::take(recent);
        }
        recent.insert((offset, old.delivery));
        Some(old)
    }

    fn note_change(&mut self, offset: u64) {
        if offset / PAGE_LEN == self.next / PAGE_LEN {
            self.pages.is_head_changed = true;
        } else {
            self.pages.changed.insert(offset / PAGE_LEN);
        }
    }

    fn set_next(&mut self, next: u64) {
        if next / PAGE_LEN != self.next / PAGE_LEN {
            self.pages.changed.extend([self.next / PAGE_LEN, next / PAGE_LEN]);
        }
        self.pages.is_head_changed |= next != self.next;
        self.next = next;
    }

    /// Records that there are no messages at these offsets. Some of them may have been delivered
    /// before.
    pub fn skip(&mut self, offsets: Range<u64>) {
        if offsets.start < self.next {
            self.forget(offsets.clone());
        }
        self.set_next(self.next.max(offsets.end));
    }

    fn forget(&mut self, offsets: Range<u64>) {
        while let Some((&offset, _)) = self.pending.range(offsets.clone()).next() {
            self.supersede(offset);
        }
    }

    /// Ends all deliveries, and continues at `next`. The dead messages before it remain.
    pub fn seek(&mut self, next: u64) {
        while let Some(&(_, offset)) = self.due.first() {
            self.supersede(offset);
        }
        self.forget(next..u64::MAX);
        self.set_next(next);
        self.pages.is_head_changed = true;
        self.lost.is_changed |= self.has_lost();
        self.lost.offsets.clear();
    }

    /// Remembers the unacknowledged messages among `offsets` as lost, before they are skipped.
    pub fn remember_lost(&mut self, offsets: Range<u64>) {
        for (&offset, _) in self.pending.range(offsets.clone()) {
            self.lost.add(offset..offset + 1);
        }
        self.lost.add(self.next.max(offsets.start)..offsets.end);
    }

    /// Returns true if lost messages were skipped.
    #[must_use]
    pub fn has_lost(&self) -> bool {
        !self.lost.offsets.is_empty()
    }

    /// Makes a message due that was skipped, for example because it was lost.
    pub fn requeue(&mut self, offset: u64) {
        if offset < self.next && !self.pending.contains_key(&offset) {
            self.insert(offset, Pending::new(0, 0, 0, Stage::Released));
        }
    }

    /// Makes a dead message ready, with all its attempts. Returns false if it is not dead.
    pub fn send_back(&mut self, offset: u64, never_expires: bool) -> bool {
        if !self.dead.contains(&offset) {
            return false;
        }
        self.supersede(offset);
        self.insert(offset, Pending { never_expires, ..Pending::new(0, 0, 0, Stage::Released) });
        true
    }

    /// Returns the messages that are due for redelivery, in the order of their deadlines.
    pub fn due(&self, now_ms: i64) -> impl Iterator<Item = (u64, Pending)> {
        let due = self.due.iter().take_while(move |(due_ms, _)| *due_ms <= now_ms);
        due.map(|&(_, offset)| (offset, self.pending[&offset]))
    }

    /// Returns the time of the next redelivery.
    #[must_use]
    pub fn next_due_ms(&self) -> Option<i64> {
        self.due.first().map(|&(due_ms, _)| due_ms)
    }

    /// Returns the time at which all pending messages are due.
    #[must_use]
    pub fn all_due_ms(&self) -> Option<i64> {
        self.due.last().map(|&(due_ms, _)| due_ms)
    }

    /// Returns the state of a message, if `lease` is that of its last delivery.
    #[must_use]
    pub fn last_delivery(&self, lease: Lease) -> Option<Pending> {
        let pending = self.pending.get(&lease.offset.get());
        pending.copied().filter(|pending| pending.delivery == lease.delivery)
    }

    /// Returns the state of a message. Every call about a delivery passes this check.
    ///
    /// # Errors
    /// `LeaseLost` if the delivery has ended.
    pub fn check(&self, lease: Lease) -> Result<Pending> {
        let pending = self.last_delivery(lease).filter(|pending| pending.stage.is_open());
        pending.ok_or_else(|| lease.lost())
    }

    /// Returns true if the message is finished, and `lease` is not known to have ended otherwise.
    #[must_use]
    pub fn is_acknowledged(&self, lease: Lease) -> bool {
        let offset = lease.offset.get();
        let is_alive = self.pending.get(&offset).is_some_and(|one| one.stage != Stage::Dead);
        let is_finished = offset < self.next && !is_alive;
        is_finished
            && !self.superseded.iter().any(|ended| ended.contains(&(offset, lease.delivery)))
    }

    /// Acknowledges a message. Repeating this does nothing.
    ///
    /// # Errors
    /// As [`Progress::check`], like the other methods that take a lease.
    pub fn acknowledge(&mut self, lease: Lease) -> Result<()> {
        if !self.is_acknowledged(lease) {
            self.check(lease)?;
            self.remove(lease.offset.get());
        }
        Ok(())
    }

    /// Removes a message that was copied to the dead letters, even if that took so long that it was
    /// delivered again.
    pub fn finish(&mut self, lease: Lease) {
        if self.last_delivery(lease).is_some() {
            self.remove(lease.offset.get());
        } else {
            self.supersede(lease.offset.get());
        }
    }

    /// Like [`Progress::finish`], for a message whose dead letter cannot be written yet.
    pub fn set_dead(&mut self, lease: Lease, now_ms: i64, reason: Option<String>) -> Result<()> {
        let old = self.last_delivery(lease).ok_or_else(|| lease.lost())?;
        self.set(lease.offset.get(), Pending::new(old.attempts, now_ms, 0, Stage::Dead), reason);
        Ok(())
    }

    /// Makes a message due at once whose letter cannot be written, because its record is lost. The
    /// next poll reports that, and remembers it for a restore.
    pub fn set_lost(&mut self, lease: Lease) {
        if let Some(old) = self.last_delivery(lease) {
            self.set(lease.offset.get(), Pending::new(old.attempts, 0, 0, Stage::Rejected), None);
        }
    }

    /// Acknowledges the messages below `end` that `member` is processing.
    pub fn acknowledge_below(&mut self, member: u32, end: u64) {
        while let Some(&(_, offset)) = self.leased.range((member, 0)..(member, end)).next() {
            self.remove(offset);
        }
    }

    /// Ends a delivery as `Rejected` or `Released`. Repeating this does nothing.
    pub fn give_back(
        &mut self,
        lease: Lease,
        stage: Stage,
        due_ms: i64,
        reason: Option<String>,
    ) -> Result<()> {
        debug_assert!(!stage.is_open(), "the delivery ends");
        if self.last_delivery(lease).is_none_or(|pending| pending.stage != stage) {
            let old = self.check(lease)?;
            let attempts = old.attempts.saturating_sub(u32::from(stage == Stage::Released));
            self.set(lease.offset.get(), Pending { attempts, due_ms, stage, ..old }, reason);
        }
        Ok(())
    }

    /// Changes who is processing a message, and until when.
    pub fn extend(&mut self, lease: Lease, stage: Stage, due_ms: i64) -> Result<()> {
        debug_assert!(stage.is_open(), "the delivery continues");
        let old = self.check(lease)?;
        self.set(lease.offset.get(), Pending { due_ms, stage, ..old }, None);
        Ok(())
    }

    /// Ends the last delivery of a message that has no attempts left, and reserves the message
    /// until `due_ms` for the poll `delivery`, which moves it to the dead letters.
    pub fn exhaust(&mut self, offset: u64, delivery: u64, due_ms: i64) {
        let given = self.reason(offset);
        let old = self.supersede(offset).expect("the message is pending");
        let reason = match old.stage {
            Stage::Abandoned | Stage::Running(UNCLAIMED) => Some("worker ended".to_owned()),
            Stage::Running(_) | Stage::Kept(_) => Some("lease expired".to_owned()),
            Stage::Rejected | Stage::Released | Stage::Dead => given,
        };
        self.set(offset, Pending { due_ms, delivery, stage: Stage::Rejected, ..old }, reason);
    }

    /// Like [`Progress::exhaust`], for a message that was skipped because it has expired.
    pub fn expire(&mut self, offset: u64, attempts: u32, delivery: u64, due_ms: i64) {
        debug_assert!(offset < self.next, "the message was skipped");
        let pending = Pending::new(attempts, due_ms, delivery, Stage::Rejected);
        self.set(offset, pending, Some("expired".to_owned()));
    }

    /// Makes the messages of `members` due immediately, unless their leases are kept.
    pub fn abandon(&mut self, members: RangeInclusive<u32>) {
        let leased = self.leased.range((*members.start(), 0)..=(*members.end(), u64::MAX));
        for (_, offset) in leased.copied().collect::<Vec<_>>() {
            let old = self.pending[&offset];
            if matches!(old.stage, Stage::Running(_)) {
                self.set(offset, Pending { due_ms: 0, stage: Stage::Abandoned, ..old }, None);
            }
        }
    }

    /// Delays the messages that were in process when the store was last open until `due_ms`, so
    /// that their members can reclaim them.
    pub fn start_grace_period(&mut self, due_ms: i64) {
        let abandoned = self.due(0).filter(|(_, pending)| pending.stage == Stage::Abandoned);
        for (offset, old) in abandoned.collect::<Vec<_>>() {
            self.set(offset, Pending { due_ms, stage: Stage::Running(UNCLAIMED), ..old }, None);
        }
    }

    /// Skips the offsets below `min`, which retention has deleted. Returns the range that was
    /// missed, from the first unacknowledged message on, if there is one. It ends at the first
    /// message with a copy.
    pub fn skip_deleted(&mut self, min: u64) -> Option<Range<u64>> {
        let first = self.floor();
        if first >= min {
            return None;
        }
        let end = match self.moved.place(first) {
            Place::Queue => min,
            Place::QueueUntil(end) => end.min(min),
            Place::Copy(_) => return None,
        };
        self.skip(0..end);
        Some(first..end)
    }

    /// Removes the progress past `max`, the end of the queue. After a power loss the offsets from
    /// there on are assigned to other messages. Returns true if there was such progress.
    pub fn truncate(&mut self, max: u64) -> bool {
        let is_truncated = max < self.next;
        if is_truncated {
            self.forget(max..self.next);
            self.set_next(max);
            if let Some(last) = self.lost.offsets.last()
                && max < last.end
            {
                self.lost.is_changed = true;
            }
            self.lost.offsets.retain_mut(|offsets| {
                offsets.end = offsets.end.min(max);
                !offsets.is_empty()
            });
        }
        is_truncated
    }
}
