//! The saved options that decide how a cursor delivers.

use serde::{Deserialize, Serialize};

use crate::cursor::progress::{Pending, Progress};

/// A value is `None` unless it was given. [`CursorOptions`](crate::CursorOptions) documents them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub visibility_ms: Option<u64>,
    pub max_pending: Option<usize>,
    pub max_attempts: Option<u32>,
    pub by_priority: Option<bool>,
    pub ordered: Option<bool>,
}

impl Settings {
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
        let is_blocked = self.ordered() && progress.alive() > 0;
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
        if self.is_due(progress, now_ms)
            && let Some(offset) = progress.first_alive()
        {
            return vec![(offset, progress.pending()[&offset])];
        }
        Vec::new()
    }

    /// Returns true if options can have these values.
    pub fn is_valid(self) -> bool {
        self.visibility_ms() > 0
            && (1..=u32::MAX as usize).contains(&self.max_pending())
            && self.max_attempts != Some(0)
    }
}
