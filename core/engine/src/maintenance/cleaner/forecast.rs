//! Tells what a full store would delete, without deleting it.

use crate::base::offsets::Position;
use crate::error::Result;
use crate::maintenance::cleaner::{Cleaner, VacateRequest};

/// The segments that a store does not need any longer. See [`Cleaner::release`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// The end of those segments.
    pub end: Position,
    /// What to pass to [`Cleaner::vacate`], if records that can be moved keep the next segment.
    pub moves: Option<VacateRequest>,
}

impl Cleaner {
    /// Returns the position up to which a round would delete now if nothing kept any segment, or
    /// `None` if it would delete none.
    #[must_use]
    pub fn wanted_start(&self, now_ms: i64) -> Option<Position> {
        let policy = self.engine.policy();
        self.plan_for(&policy, now_ms, false, Position::MAX_STORED, &Vec::new).start
    }

    /// Prepares the deletion of the segments before `limit` that this store would delete if it were
    /// full. Those that have not expired are included if `may_force` is true. Requires: the lock
    /// `deleting` is held, as in [`Hold::begin_round`].
    ///
    /// # Errors
    /// Those of [`Hold::before_deletion`].
    ///
    /// [`Hold::begin_round`]: crate::maintenance::cleaner::Hold::begin_round
    /// [`Hold::before_deletion`]: crate::maintenance::cleaner::Hold::before_deletion
    pub fn release(&self, limit: Position, may_force: bool, now_ms: i64) -> Result<Release> {
        let policy = self.engine.policy();
        let start = self.engine.log.start();
        let trim = if may_force { Position::MAX_STORED } else { Position::ZERO };
        let (plan, holders) = self.plan_with_holds(&policy, now_ms, true, trim);
        let end = plan.start.unwrap_or(start).min(limit);
        self.before_deletion(end)?;
        if end == limit || !plan.may_continue() {
            return Ok(Release { end, moves: None });
        }
        let movable = self.plan_for(&policy, now_ms, true, trim, &|| self.fixed(&holders));
        let movable_end = movable.start.unwrap_or(start);
        let moves = VacateRequest {
            end: movable_end.min(limit),
            required: start,
            limit: movable_end,
            is_urgent: false,
        };
        Ok(Release { end, moves: (movable_end > end).then_some(moves) })
    }
}
