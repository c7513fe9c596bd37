//! The saved options that decide how a cursor delivers.

use spanlog_engine::base::bytes::array;

use crate::cursor::progress::{Pending, Progress};

/// A value is `None` unless it was given. [`CursorOptions`](crate::CursorOptions) documents them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub visibility_ms: Option<u64>,
    pub max_pending: Option<usize>,
    pub max_attempts: Option<u32>,
    pub by_priority: Option<bool>,
    pub ordered: Option<bool>,
}

const BY_PRIORITY: u8 = 1;
const ORDERED: u8 = 2;

impl Settings {
    /// The length of the encoding.
    pub const BYTES: usize = 17;

    /// Returns these settings, and those of `saved` that they lack.
    #[must_use]
    pub fn or(self, saved: Self) -> Self {
        Self {
            visibility_ms: self.visibility_ms.or(saved.visibility_ms),
            max_pending: self.max_pending.or(saved.max_pending),
            max_attempts: self.max_attempts.or(saved.max_attempts),
            by_priority: self.by_priority.or(saved.by_priority),
            ordered: self.ordered.or(saved.ordered),
        }
    }

    pub fn visibility_ms(self) -> u64 {
        self.visibility_ms.unwrap_or(30_000)
    }

    pub fn max_pending(self) -> usize {
        self.max_pending.unwrap_or(1024)
    }

    /// Returns `None` if there is no limit.
    pub fn max_attempts(self) -> Option<u32> {
        self.max_attempts.filter(|&most| most < u32::MAX)
    }

    pub fn by_priority(self) -> bool {
        self.by_priority == Some(true)
    }

    pub fn ordered(self) -> bool {
        self.ordered == Some(true)
    }

    /// Returns true if a message has no attempts left.
    pub fn is_exhausted(self, pending: &Pending) -> bool {
        self.max_attempts().is_some_and(|most| pending.attempts >= most)
    }

    /// Returns how many more messages may be delivered before one is acknowledged.
    pub fn free_slots(self, progress: &Progress) -> usize {
        let is_blocked = self.ordered() && !progress.pending().is_empty();
        let free = self.max_pending().saturating_sub(progress.in_hand());
        if is_blocked { 0 } else { free }
    }

    /// Returns the time of the next redelivery in a queue.
    pub fn redelivery_ms(self, progress: &Progress) -> Option<i64> {
        if self.ordered() { progress.all_due_ms() } else { progress.next_due_ms() }
    }

    /// Returns true if a queue has a message to redeliver.
    pub fn is_due(self, progress: &Progress, now_ms: i64) -> bool {
        self.redelivery_ms(progress).is_some_and(|due_ms| due_ms <= now_ms)
    }

    /// Returns up to `count` messages to redeliver.
    pub fn due(self, progress: &Progress, now_ms: i64, count: usize) -> Vec<(u64, Pending)> {
        if !self.ordered() {
            return progress.due(now_ms).take(count).collect();
        }
        // Only the first, so that the others keep their attempts if it fails again.
        let first = progress.pending().first_key_value().filter(|_| self.is_due(progress, now_ms));
        first.map(|(&offset, &pending)| (offset, pending)).into_iter().collect()
    }

    /// Returns the bytes that follow the hold (`FORMAT.md`, section 8).
    pub fn encode(self) -> Vec<u8> {
        let flags = if self.by_priority() { BY_PRIORITY } else { 0 }
            | if self.ordered() { ORDERED } else { 0 };
        let max_pending = self.max_pending.map_or(0, |most| most as u32);
        let mut bytes = vec![flags];
        bytes.extend(self.visibility_ms.unwrap_or(0).to_be_bytes());
        bytes.extend(max_pending.to_be_bytes());
        bytes.extend(self.max_attempts.unwrap_or(0).to_be_bytes());
        bytes
    }

    /// Returns `None` if the bytes are invalid.
    pub fn decode(from: &[u8]) -> Option<Self> {
        let Some(&flags) = from.first() else { return Some(Self::default()) };
        let visibility_ms = u64::from_be_bytes(array(from, 1)?);
        let max_pending = u32::from_be_bytes(array(from, 9)?) as usize;
        let max_attempts = u32::from_be_bytes(array(from, 13)?);
        Some(Self {
            visibility_ms: (visibility_ms > 0).then_some(visibility_ms),
            max_pending: (max_pending > 0).then_some(max_pending),
            max_attempts: (max_attempts > 0).then_some(max_attempts),
            by_priority: (flags & BY_PRIORITY != 0).then_some(true),
            ordered: (flags & ORDERED != 0).then_some(true),
        })
    }
}
