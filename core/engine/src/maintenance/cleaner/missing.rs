//! Protects the segments of a directory that has been missing since the opening. A plan does not
//! list them, but deleting any later segment deletes them too.

use crate::base::offsets::Position;
use crate::directory::retention::{CleanPlan, Reason};
use crate::engine::Engine;
use crate::engine::losses::offline_gaps;
use crate::options::Role;

/// An offline range that may be in a read-only or a cold directory.
#[derive(Clone, Copy, Debug)]
pub(super) struct MissingArchive {
    start: Position,
    role: Role,
}

impl MissingArchive {
    /// Returns the first one. Call it before the segments are listed: it may return at any time.
    pub(super) fn find(engine: &Engine) -> Option<Self> {
        let mut missing = engine.directories.registry().directories;
        missing.retain(|row| engine.directories.drives().is_unlisted(row.id));
        let is_missing = |role: &Role| missing.iter().any(|row| row.role == *role);
        let role = [Role::ReadOnly, Role::Cold].into_iter().find(is_missing)?;
        Some(Self { start: offline_gaps(engine).first()?.start, role })
    }

    /// Keeps the later segments. Those after a cold one may expire, but a single forced deletion
    /// must not take the whole history.
    pub(super) fn keep(self, plan: &mut CleanPlan) {
        let first = plan.deleted().iter().position(|segment| {
            let is_forced = matches!(segment.reason, Reason::Forced { .. });
            segment.base > self.start && (self.role == Role::ReadOnly || is_forced)
        });
        if let Some(at) = first {
            plan.keep_from(at, Reason::KeptForMissing);
        }
    }
}
