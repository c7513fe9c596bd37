//! Protects the segments of a directory that has been missing since the opening. A plan does not
//! list them, but deleting any later segment deletes them too.

use crate::directory::retention::{CleanPlan, Reason};
use crate::engine::Engine;
use crate::engine::losses::offline_gaps;
use crate::options::Role;

/// Keeps the segments after an offline range that may be in a read-only directory. If it may be in
/// a cold one, keeps them until they expire: one forced deletion would take the whole history.
pub(super) fn keep_archives(engine: &Engine, plan: &mut CleanPlan) {
    let mut missing = engine.directories.registry().directories;
    missing.retain(|row| engine.directories.drives().is_unlisted(row.id));
    if missing.is_empty() {
        return;
    }
    let Some(gap) = offline_gaps(engine).into_iter().next() else { return };
    let lacks = |role| missing.iter().any(|row| row.role == role);
    let first = plan.deleted().partition_point(|segment| segment.base < gap.start);
    for at in first..plan.deleted().len() {
        if lacks(Role::ReadOnly) {
            return plan.keep_from(at, Reason::KeptReadOnly);
        }
        if lacks(Role::Cold) && matches!(plan.deleted()[at].reason, Reason::Forced { .. }) {
            return plan.keep_from(at, Reason::KeptFreesNothing);
        }
    }
}
