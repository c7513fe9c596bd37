//! [`Delivery`], the messages of a poll.

use std::iter::Flatten;
use std::ops::{Deref, Range};
use std::slice;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::{Error, ErrorKind};
use spanlog_engine::read::{Batch, ReadLimits, Stored};

use crate::cursor::lease::Lease;
use crate::cursor::settings::Settings;

/// Messages delivered by one poll, grouped by queue and in queue order.
///
/// They stay in memory for as long as the delivery exists. Messages that are not acknowledged
/// within the visibility time are delivered again.
#[derive(Debug, Serialize, Deserialize)]
pub struct Delivery {
    batches: Vec<Batch>,
    /// Number of messages in all batches. A poll needs it once per batch, so it is kept.
    len: usize,
    /// Total length of their records.
    len_bytes: u64,
    missed: Vec<MissedRange>,
    failures: Vec<(u32, Error)>,
    /// Limits of the poll.
    #[serde(skip)]
    limits: ReadLimits,
    /// The values of [`Lease::cursor`] and [`Lease::delivery`] for all messages.
    cursor: u64,
    pub(super) id: u64,
    /// The options of the handle that polls.
    #[serde(skip)]
    pub(super) settings: Settings,
    /// When the leases end, in the cursor's time.
    #[serde(skip)]
    pub(super) due_ms: i64,
    /// When the time for moving the exhausted messages ends, in the cursor's time.
    #[serde(skip)]
    pub(super) moved_ms: i64,
    /// Messages that were delivered too often, or that have expired.
    #[serde(skip)]
    pub(crate) exhausted: Vec<Lease>,
    /// It is time to try the letters of dead jobs again.
    pub(super) are_letters_due: bool,
    /// No more messages may be added, because one has to be delivered without others.
    #[serde(skip)]
    pub(super) is_closed: bool,
    /// Messages may follow those that did not match the cursor's filter.
    #[serde(skip)]
    pub(super) is_incomplete: bool,
}

/// A message of a [`Delivery`], with its lease.
#[derive(Clone, Copy, Debug)]
pub struct Delivered<'a> {
    stored: Stored<'a>,
    delivery: &'a Delivery,
}

impl Delivered<'_> {
    /// Returns the lease, for [`Cursor::ack`](crate::Cursor::ack) and the other calls about it.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.delivery.lease(self.queue(), self.queue_offset())
    }
}

impl<'a> Deref for Delivered<'a> {
    type Target = Stored<'a>;

    fn deref(&self) -> &Stored<'a> {
        &self.stored
    }
}

/// An iterator over the messages of a [`Delivery`].
#[derive(Clone, Debug)]
#[must_use]
pub struct DeliveryIter<'a> {
    delivery: &'a Delivery,
    messages: Flatten<slice::Iter<'a, Batch>>,
}

impl<'a> Iterator for DeliveryIter<'a> {
    type Item = Delivered<'a>;

    #[inline]
    fn next(&mut self) -> Option<Delivered<'a>> {
        self.messages.next().map(|stored| Delivered { stored, delivery: self.delivery })
    }
}

impl<'a> IntoIterator for &'a Delivery {
    type Item = Delivered<'a>;
    type IntoIter = DeliveryIter<'a>;

    fn into_iter(self) -> DeliveryIter<'a> {
        self.iter()
    }
}

/// Messages that retention deleted, or that were lost with their disk, before the cursor
/// acknowledged them. The cursor continues after them. One without an order also reports damaged
/// and offline messages, and delivers them once they can be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MissedRange {
    /// Number of the queue.
    pub queue: u32,
    /// Their offsets. Some of them may have been acknowledged out of order.
    pub offsets: Range<QueueOffset>,
}

impl MissedRange {
    /// Returns the `Gone` error with which [`Cursor::get`](crate::Cursor::get) reports the range.
    #[must_use]
    pub fn to_error(&self) -> Error {
        let offsets = self.offsets.start.get()..self.offsets.end.get();
        let text = format!(
            "unacknowledged messages of queue {} were deleted or lost, or are unreadable for now",
            self.queue
        );
        Error::new(ErrorKind::Gone, text).with_limit(offsets.end).with_range(offsets)
    }
}

impl Delivery {
    pub(crate) fn new(limits: ReadLimits, cursor: u64, id: u64) -> Self {
        Self {
            batches: Vec::new(),
            len: 0,
            len_bytes: 0,
            missed: Vec::new(),
            failures: Vec::new(),
            limits,
            cursor,
            id,
            settings: Settings::default(),
            due_ms: 0,
            moved_ms: 0,
            exhausted: Vec::new(),
            are_letters_due: false,
            is_closed: false,
            is_incomplete: false,
        }
    }

    /// Returns the messages.
    pub fn iter(&self) -> DeliveryIter<'_> {
        DeliveryIter { delivery: self, messages: self.batches.iter().flatten() }
    }

    pub(super) fn lease(&self, queue: u32, offset: QueueOffset) -> Lease {
        Lease { cursor: self.cursor, delivery: self.id, queue, offset }
    }

    /// Returns the number of messages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns the total length of the records, in bytes.
    #[must_use]
    pub fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// Returns true if there are no messages.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns the ranges that retention deleted, or that were lost with their disk, before the
    /// cursor acknowledged them. Each is reported once. The cursor delivers lost messages after all
    /// if they are restored. Unless it is ordered, it treats damaged ones like lost ones.
    #[must_use]
    pub fn missed(&self) -> &[MissedRange] {
        &self.missed
    }

    /// Returns the queues that could not be read, by number, with the error of each. The next poll
    /// tries them again. To continue after a corrupt message, use
    /// [`Cursor::seek`](crate::Cursor::seek).
    #[must_use]
    pub fn failures(&self) -> &[(u32, Error)] {
        &self.failures
    }

    /// Returns true if there are neither messages nor missed ranges.
    pub(crate) fn has_nothing(&self) -> bool {
        self.is_empty() && self.missed.is_empty()
    }

    pub(super) fn fail(&mut self, queue: u32, error: Error) {
        self.failures.push((queue, error));
    }

    /// Replaces the messages with an error for each of their queues.
    pub(super) fn fail_all(&mut self, error: &Error) {
        let mut queues: Vec<_> = self.iter().map(|message| message.queue()).collect();
        queues.dedup();
        self.failures.retain(|(queue, _)| !queues.contains(queue));
        self.failures.extend(queues.into_iter().map(|queue| (queue, error.duplicate())));
        self.batches.clear();
        self.len = 0;
        self.len_bytes = 0;
    }

    /// Adds messages that were deleted or lost before they were acknowledged.
    pub(super) fn add_missed(&mut self, queue: u32, offsets: Range<u64>) {
        let offsets = QueueOffset::new(offsets.start)..QueueOffset::new(offsets.end);
        self.missed.push(MissedRange { queue, offsets });
    }

    /// Adds the messages of a queue.
    pub(super) fn add(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.len += batch.len();
            self.len_bytes += batch.len_bytes();
            if self.batches.is_empty() {
                // Most deliveries have one batch. A push would allocate room for four.
                self.batches = vec![batch];
            } else {
                self.batches.push(batch);
            }
            debug_assert!(self.len <= self.limits.max_messages, "a poll respects its limit");
        }
    }

    /// Returns true if the batch's first message fits. A read returns at least one message
    /// regardless of its size, but only the first message of a poll may exceed the limit.
    pub(super) fn has_room_for(&self, batch: &Batch) -> bool {
        let first = batch.get(0).map_or(0, |stored| stored.bytes().len() as u64);
        self.is_empty() || self.len_bytes() + first <= self.limits.max_bytes
    }

    /// Records that there is no room for `batch`. A long one ends the poll, which could otherwise
    /// copy such a message from each queue in vain.
    pub(super) fn refuse(&mut self, batch: &Batch) {
        const LONG_BYTES: u64 = 64 << 10;
        if batch.len_bytes() > LONG_BYTES {
            self.limits.max_bytes = self.len_bytes();
        }
    }

    /// Returns the size that this delivery may have after the next of the remaining `queues`, or
    /// `None` if the limits of the poll are reached.
    pub(super) fn next_goal(&self, queues: usize) -> Option<ReadLimits> {
        debug_assert!(queues > 0, "the next queue is one of the remaining ones");
        let len = self.len();
        let bytes = self.len_bytes();
        let max_messages = self.limits.max_messages.saturating_sub(len + self.missed.len());
        let max_bytes = self.limits.max_bytes.saturating_sub(bytes);
        let is_full = max_messages == 0 || (max_bytes == 0 && !self.is_empty());
        if is_full || self.is_closed {
            return None;
        }
        let goal = ReadLimits::new()
            .max_messages(len + max_messages.div_ceil(queues))
            .max_bytes(bytes + max_bytes.max(1).div_ceil(queues as u64));
        Some(goal)
    }
}
