//! *Sets*: the messages of a page that no worker has, grouped so that they take little room.
//!
//! The less room the journal has, the more messages share a set, and the less [`Detail`] is saved.
//! No level omits a message, or brings back one that was acknowledged.

use std::cmp::Reverse;

use crate::cursor::progress::{Detail, Pending, Stage};
use crate::cursor::reasons::Reason;

/// Messages of a page that are saved with one state.
#[derive(Debug)]
pub struct Set {
    pub stage: Stage,
    pub attempts: u32,
    pub due_ms: i64,
    pub reason: Option<Reason>,
    /// One bit for each offset of the page.
    pub members: u32,
    /// The members for which [`Pending::never_expires`] is true. No detail omits that.
    pub lasting: u32,
}

impl Set {
    /// Returns the set of the message at the index `at` of its page.
    pub fn of(at: u64, pending: &Pending, reason: Option<Reason>, now_ms: i64) -> Self {
        let Pending { stage, attempts, due_ms, .. } = *pending;
        let is_due = stage != Stage::Dead && due_ms <= now_ms.max(0);
        let due_ms = if is_due { 0 } else { due_ms.max(0) };
        let lasting = u32::from(pending.never_expires) << at;
        Self { stage, attempts, due_ms, reason, members: 1 << at, lasting }
    }

    /// Adds a set that is sorted after this one, unless `detail` tells them apart.
    fn absorb(&mut self, other: &Self, detail: Detail, now_ms: i64) -> bool {
        if self.stage != other.stage {
            return false;
        }
        let is_dead = self.stage == Stage::Dead;
        if detail <= Detail::Terse {
            // A set is due with its last message. So none is early, and none waits twice as long.
            let is_near = self.due_ms - other.due_ms <= other.due_ms.saturating_sub(now_ms).max(0);
            let is_same = self.attempts == other.attempts && self.reason == other.reason;
            if !is_same || !(is_dead || is_near) {
                return false;
            }
        } else {
            // In doubt, a job runs again too early or too often, and a dead one is kept longer.
            let select = if is_dead { i64::max } else { i64::min };
            self.due_ms = select(self.due_ms, other.due_ms);
            self.attempts = self.attempts.min(other.attempts);
            self.reason = match (&self.reason, &other.reason) {
                (Some(ours), Some(theirs)) => ours.common(theirs),
                _ => None,
            };
        }
        self.members |= other.members;
        self.lasting |= other.lasting;
        true
    }
}

/// Joins the sets that are alike.
pub fn join_sets(sets: &mut Vec<Set>, detail: Detail, now_ms: i64) {
    sets.sort_unstable_by(|one, other| order(one).cmp(&order(other)));
    sets.dedup_by(|next, set| set.absorb(next, detail, now_ms));
}

fn order(set: &Set) -> (Stage, u32, Option<&Reason>, Reverse<i64>) {
    (set.stage, set.attempts, set.reason.as_ref(), Reverse(set.due_ms))
}
