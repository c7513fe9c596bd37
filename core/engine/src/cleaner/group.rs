//! Cleaning in a replication group, where the leader decides what is deleted (decision 88).
//!
//! A follower deletes what its leader has deleted. If its disks are above `force`, it asks for
//! more. The leader answers from its own options, holds and clock, and deletes nothing itself.
//! No node deletes unexpired segments while the group can continue without it.

use std::mem;
use std::time::Duration;

use crate::base::offsets::Position;
use crate::cleaner::state::Grant;
use crate::cleaner::{Cleaner, VacateRequest, fixed};
use crate::disk::Deadline;
use crate::options::Options;
use crate::retention::Reason;

/// Time before a leader considers the same request again. Each time flushes the cursors.
const REPEAT: Duration = Duration::from_millis(100);

impl Cleaner {
    /// At a follower: returns the position up to which it would delete segments to get below
    /// `force`, or 0 if it has room.
    #[must_use]
    pub fn wanted(&self) -> Position {
        self.exchange.lock().wanted
    }

    /// At a follower: has the background step delete what the leader allows.
    pub fn follow(&self, grant: Grant) {
        if mem::replace(&mut self.exchange.lock().grant, grant) != grant {
            self.engine.directories.shortage.request_round();
        }
    }

    /// At a leader: returns what followers may delete now. The background step considers `wanted`,
    /// so a later call returns the answer to it.
    #[must_use]
    pub fn grant(&self, wanted: Position) -> Grant {
        let start = self.engine.log.start();
        let mut exchange = self.exchange.lock();
        let released = exchange.released.max(start);
        if wanted > released {
            exchange.asked = exchange.asked.max(wanted);
            let is_due = |(last, next): (_, Deadline)| wanted > last || next.remaining().is_zero();
            if exchange.repeated.is_none_or(is_due) {
                exchange.repeated = Some((exchange.asked, Deadline::after(REPEAT)));
                self.engine.directories.shortage.request_round();
            }
        }
        Grant { start, released }
    }

    /// At a leader: sets how many more followers than it needs have room, or `None` if too few do.
    pub fn set_spare_followers(&self, count: Option<usize>) {
        if mem::replace(&mut self.exchange.lock().spare_followers, count) > count {
            self.engine.directories.shortage.request_round();
        }
    }

    /// Returns true if a full leader should hand over instead of deleting unexpired segments. A
    /// capacity is no fault of one node, and applies as on a single store.
    pub(super) fn can_hand_over(&self, options: &Options) -> bool {
        options.capacity == 0 && self.exchange.lock().spare_followers > Some(0)
    }

    /// Returns true if enough nodes have room to continue without those that are full.
    fn group_has_room(&self) -> bool {
        let is_short = self.engine.directories.shortage.is_short();
        self.exchange.lock().spare_followers >= Some(is_short.into())
    }

    /// The part of each round that concerns other nodes.
    pub(super) fn negotiate(&self, now_ms: i64) {
        let asked = mem::take(&mut self.exchange.lock().asked);
        let mut wanted = None;
        if self.check_leading().is_ok() {
            if asked > Position::ZERO {
                self.release(asked, now_ms);
            }
        } else if self.engine.directories.shortage.is_short() {
            let policy = self.engine.policy();
            wanted = self.plan_for(&policy, now_ms, false, Position::MAX_STORED, &Vec::new).start;
        }
        self.exchange.lock().wanted = wanted.unwrap_or_default();
    }

    /// Releases the segments before `asked` that this store would delete if it were full. Moves
    /// the parked messages that keep the others.
    fn release(&self, asked: Position, now_ms: i64) {
        let policy = self.engine.policy();
        let start = self.engine.log.start();
        let may_force = policy.may_force() && !self.group_has_room();
        let trim = if may_force { Position::MAX_STORED } else { Position::ZERO };
        let (plan, holders) = self.plan_with_holds(&policy, now_ms, true, trim);
        let released = plan.start.unwrap_or(start).min(asked);
        if let Err(error) = self.before_deletion(released) {
            log::warn!("cannot release segments to a follower yet: {error}");
            return;
        }
        self.exchange.lock().released = released;
        if released < asked && plan.obstacle() == Some(&Reason::KeptForParked) {
            let movable = self.plan_for(&policy, now_ms, true, trim, &|| fixed(&holders));
            let limit = movable.start.unwrap_or(start);
            let end = limit.min(asked);
            self.vacate(VacateRequest { end, required: start, limit, is_urgent: false });
        }
    }
}
