//! The part of a round of cleaning that concerns other nodes: it answers or makes the requests of
//! [`Grants`](crate::maintenance::replica::Grants).

use crate::base::offsets::Position;
use crate::directory::retention::Reason;
use crate::maintenance::cleaner::{Cleaner, VacateRequest, fixed};
use crate::options::Options;

impl Cleaner {
    /// Returns true if a full leader should hand over instead of deleting unexpired segments. A
    /// capacity is no fault of one node, and applies as on a single store.
    pub(crate) fn can_hand_over(&self, options: &Options) -> bool {
        options.capacity == 0 && self.grants.has_spare_followers(1)
    }

    /// Returns true if enough nodes have room to continue without those that are full.
    fn group_has_room(&self) -> bool {
        // A leader that is short of space needs a follower to replace it.
        let needed = if self.engine.directories.shortage().is_short() { 1 } else { 0 };
        self.grants.has_spare_followers(needed)
    }

    /// Answers the requests of followers, or makes one.
    pub(crate) fn negotiate(&self, now_ms: i64) {
        let asked = self.grants.take_asked();
        let mut wanted = None;
        if self.check_leading().is_ok() {
            if asked > Position::ZERO {
                self.release(asked, now_ms);
            }
        } else if self.engine.directories.shortage().is_short() {
            let policy = self.engine.policy();
            wanted = self.plan_for(&policy, now_ms, false, Position::MAX_STORED, &Vec::new).start;
        }
        self.grants.set_wanted(wanted.unwrap_or_default());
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
        self.grants.release(released);
        if released < asked && plan.obstacle() == Some(&Reason::KeptForParked) {
            let movable = self.plan_for(&policy, now_ms, true, trim, &|| fixed(&holders));
            let limit = movable.start.unwrap_or(start);
            let end = limit.min(asked);
            self.vacate(VacateRequest { end, required: start, limit, is_urgent: false });
        }
    }
}
