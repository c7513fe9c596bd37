//! Progress of a consumer in one queue: delivered, acknowledged and due for redelivery.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::cursor::jobs::{JobCounts, JobState};

/// Maximum number of messages of a queue that may be delivered and not acknowledged. All of them
/// are saved together.
pub const MAX_PENDING: usize = 1 << 16;

/// The member of messages in a grace period, which count as in process.
pub const UNCLAIMED: u32 = u32::MAX;

/// Progress in one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The first offset that was not delivered. Earlier messages are pending or acknowledged.
    next: u64,
    pending: BTreeMap<u64, Pending>,
    /// Number of pending messages that a member is processing.
    in_hand: usize,
    /// Times of the next delivery, with the offsets of the pending messages.
    due: BTreeSet<(i64, u64)>,
    /// There are changes to save.
    pub is_changed: bool,
    /// A poll found new messages, but too many were pending. Not saved.
    pub lacks_room: bool,
    /// The lost messages that were skipped.
    pub lost: Skipped,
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
    /// Number of deliveries.
    pub attempts: u32,
    /// Time of the next delivery, in milliseconds since 1970.
    pub due_ms: i64,
    /// The member that is processing it, or `None` if it was rejected or its lease is kept.
    pub member: Option<u32>,
}

impl Progress {
    /// Returns unsaved progress that continues at `next`.
    #[must_use]
    pub fn new(next: u64) -> Self {
        Self { next, is_changed: true, ..Self::default() }
    }

    /// Returns progress as loaded from the journal.
    #[must_use]
    pub fn saved(next: u64, pending: BTreeMap<u64, Pending>) -> Self {
        debug_assert!(pending.keys().all(|&offset| offset < next), "they were delivered");
        let due = pending.iter().map(|(&offset, pending)| (pending.due_ms, offset)).collect();
        let in_hand = pending.values().filter(|pending| pending.member.is_some()).count();
        Self { next, pending, in_hand, due, ..Self::default() }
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

    /// Returns how many more messages can be delivered before one is acknowledged or rejected.
    /// Rejected messages that wait for their delay do not count towards `max_pending`.
    #[must_use]
    pub fn free_slots(&self, max_pending: usize) -> usize {
        max_pending.saturating_sub(self.in_hand).min(MAX_PENDING.saturating_sub(self.pending.len()))
    }

    /// Returns a number that decreases if there may be more free slots.
    #[must_use]
    pub fn load(&self) -> usize {
        self.in_hand + self.pending.len()
    }

    /// Records a delivery of `offset` to a member, which is repeated at `due_ms` unless the message
    /// is acknowledged. Returns the number of deliveries of this message so far.
    pub fn deliver(&mut self, offset: u64, member: Option<u32>, due_ms: i64) -> u32 {
        let attempts = self.pending.get(&offset).map_or(0, |pending| pending.attempts);
        let attempts = attempts.saturating_add(1);
        self.set(offset, Pending { attempts, due_ms, member });
        self.next = self.next.max(offset.saturating_add(1));
        attempts
    }

    fn set(&mut self, offset: u64, pending: Pending) {
        self.remove(offset);
        self.in_hand += usize::from(pending.member.is_some());
        self.pending.insert(offset, pending);
        self.due.insert((pending.due_ms, offset));
        debug_assert!(self.in_hand <= self.pending.len(), "members only process pending messages");
        self.is_changed = true;
    }

    fn remove(&mut self, offset: u64) {
        if let Some(old) = self.pending.remove(&offset) {
            let was_listed = self.due.remove(&(old.due_ms, offset));
            debug_assert!(was_listed, "each pending message has a time");
            self.in_hand -= usize::from(old.member.is_some());
            self.is_changed = true;
        }
    }

    /// Records that there are no messages at these offsets. Some of them may have been delivered
    /// before.
    pub fn skip(&mut self, offsets: Range<u64>) {
        let pending: Vec<u64> = self.pending.range(offsets.clone()).map(|(&at, _)| at).collect();
        for offset in pending {
            self.remove(offset);
        }
        if self.next < offsets.end {
            self.next = offsets.end;
            self.is_changed = true;
        }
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

    /// Makes a message due that was skipped because it was lost.
    pub fn requeue(&mut self, offset: u64) {
        if offset < self.next && !self.pending.contains_key(&offset) {
            self.set(offset, Pending { attempts: 0, due_ms: 0, member: None });
        }
    }

    /// Records that the progress was saved.
    pub fn set_saved(&mut self) {
        self.is_changed = false;
        self.lost.is_changed = false;
    }

    /// Returns up to `count` messages that are due for redelivery, in the order of their deadlines,
    /// with the number of their deliveries.
    pub fn due(&self, now_ms: i64, count: usize) -> impl Iterator<Item = (u64, u32)> {
        let due = self.due.iter().take_while(move |(due_ms, _)| *due_ms <= now_ms).take(count);
        due.map(|&(_, offset)| (offset, self.pending[&offset].attempts))
    }

    /// Returns the pending messages in a state, in the order of their deadlines.
    pub fn in_state(&self, state: JobState, now_ms: i64) -> impl Iterator<Item = (u64, Pending)> {
        let all = self.due.iter().map(|&(_, offset)| (offset, self.pending[&offset]));
        all.filter(move |(_, pending)| match pending.member {
            _ if pending.due_ms <= now_ms => state == JobState::Ready,
            Some(_) => state == JobState::Running,
            None => state == JobState::Delayed,
        })
    }

    /// Counts the pending messages from the offset `min` on.
    #[must_use]
    pub fn counts(&self, min: u64, now_ms: i64) -> JobCounts {
        let count = |state| self.in_state(state, now_ms).filter(|(at, _)| *at >= min).count();
        let [ready, running, delayed, dead] = JobState::ALL.map(|state| count(state) as u64);
        JobCounts { ready, running, delayed, dead }
    }

    /// Returns the time of the next redelivery in milliseconds since 1970.
    #[must_use]
    pub fn next_due_ms(&self) -> Option<i64> {
        self.due.first().map(|&(due_ms, _)| due_ms)
    }

    /// Returns the time at which all pending messages are due, in milliseconds since 1970.
    #[must_use]
    pub fn all_due_ms(&self) -> Option<i64> {
        self.due.last().map(|&(due_ms, _)| due_ms)
    }

    /// Changes the time of the next delivery of a pending message. `member` continues to process
    /// it; `None` means that the time does not depend on a member.
    ///
    /// # Errors
    /// `Invalid` if the message is not pending.
    pub fn postpone(&mut self, offset: u64, member: Option<u32>, due_ms: i64) -> Result<()> {
        let Some(&Pending { attempts, .. }) = self.pending.get(&offset) else {
            self.check_delivered(offset.saturating_add(1), offset)?;
            let text = "the message was already acknowledged";
            return Err(Error::new(ErrorKind::Invalid, text).with_offset(offset));
        };
        self.set(offset, Pending { attempts, due_ms, member });
        Ok(())
    }

    /// Makes the messages of the members that `is_gone` selects due immediately, because these
    /// process them no more.
    pub fn release(&mut self, is_gone: impl Fn(u32) -> bool) {
        let abandoned = |(&offset, pending): (&u64, &Pending)| {
            pending.member.is_some_and(&is_gone).then_some((offset, *pending))
        };
        for (offset, pending) in self.pending.iter().filter_map(abandoned).collect::<Vec<_>>() {
            self.set(offset, Pending { due_ms: 0, member: None, ..pending });
        }
    }

    /// Delays the messages that were in process when the store was last open until `due_ms`, so
    /// that their members can reclaim them.
    pub fn start_grace_period(&mut self, due_ms: i64) {
        for (offset, attempts) in self.due(0, usize::MAX).collect::<Vec<_>>() {
            self.set(offset, Pending { attempts, due_ms, member: Some(UNCLAIMED) });
        }
    }

    /// Restores a delivery, unless the message was acknowledged or delivered again in the meantime.
    pub fn reclaim(&mut self, offset: u64, delivery: Pending) {
        if self.pending.get(&offset).is_some_and(|pending| pending.attempts == delivery.attempts) {
            self.set(offset, delivery);
        }
    }

    /// Undoes a delivery that no consumer has received, unless there was a later one.
    pub fn withdraw(&mut self, offset: u64, attempt: u32, now_ms: i64) {
        debug_assert!(attempt > 0, "attempts are counted from 1");
        if self.pending.get(&offset).is_some_and(|pending| pending.attempts == attempt) {
            self.set(offset, Pending { attempts: attempt - 1, due_ms: now_ms, member: None });
        }
    }

    /// Makes all messages due `ms` milliseconds earlier, because the clock was set back by as much.
    pub fn move_back(&mut self, ms: i64) {
        debug_assert!(ms > 0, "messages only become due earlier");
        for pending in self.pending.values_mut() {
            pending.due_ms = pending.due_ms.saturating_sub(ms).max(0);
        }
        let is_changed = !self.pending.is_empty() || self.is_changed;
        let lost = std::mem::take(&mut self.lost);
        let moved = Self::saved(self.next, std::mem::take(&mut self.pending));
        *self = Self { is_changed, lacks_room: self.lacks_room, lost, ..moved };
    }

    /// Returns true if the message is pending, false if it is acknowledged.
    ///
    /// # Errors
    /// `Invalid` if the message was not delivered.
    pub fn is_pending(&self, offset: u64) -> Result<bool> {
        self.check_delivered(offset.saturating_add(1), offset)?;
        Ok(self.pending.contains_key(&offset))
    }

    /// Acknowledges one message. Repeating this does nothing.
    ///
    /// # Errors
    /// `Invalid` if the message was not delivered.
    pub fn acknowledge(&mut self, offset: u64) -> Result<()> {
        self.check_delivered(offset.saturating_add(1), offset)?;
        self.remove(offset);
        Ok(())
    }

    /// Acknowledges all messages below `end`.
    ///
    /// # Errors
    /// `Invalid` if some of them were not delivered.
    pub fn acknowledge_below(&mut self, end: u64) -> Result<()> {
        self.check_delivered(end, end)?;
        self.skip(0..end);
        Ok(())
    }

    /// Checks that all messages below `end` were delivered. The error contains `named`.
    fn check_delivered(&self, end: u64, named: u64) -> Result<()> {
        if end > self.next {
            return Err(Error::new(ErrorKind::Invalid, "the message was not delivered")
                .with_offset(named)
                .with_limit(self.next));
        }
        Ok(())
    }

    /// Skips the offsets below `min`, which retention has deleted. Returns the range that was
    /// missed, from the first unacknowledged message on, if there is one.
    pub fn skip_deleted(&mut self, min: u64) -> Option<Range<u64>> {
        let first = self.floor();
        if first >= min {
            return None;
        }
        self.skip(0..min);
        Some(first..min)
    }

    /// Removes the progress past `max`, the end of the queue. After a power loss the offsets from
    /// there on are assigned to other messages. Returns true if there was such progress.
    pub fn truncate(&mut self, max: u64) -> bool {
        let is_truncated = max < self.next;
        if is_truncated {
            self.skip(max..self.next);
            self.next = max;
            self.lost.is_changed |= self.lost.offsets.last().is_some_and(|last| max < last.end);
            self.lost.offsets.retain_mut(|offsets| {
                offsets.end = offsets.end.min(max);
                !offsets.is_empty()
            });
            self.is_changed = true;
        }
        is_truncated
    }
}
