//! Says whether a store would survive the loss of a disk.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::layout::Layout;
use super::rebuild::Progress;
use crate::base::offsets::Position;
use crate::choices;
use crate::engine::Engine;
use crate::files::segment::Segment;

/// Whether a store would survive the loss of any one disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protection {
    /// It would not: the option `redundancy` is `none`.
    #[default]
    Unprotected,
    /// It would: every durable message has a mirror or a parity on another disk.
    Protected,
    /// Some messages have neither, and nothing is being done about that.
    Degraded,
    /// Some messages have neither, and are being rebuilt.
    Rebuilding,
}

choices!(
    Protection, "protection":
    Unprotected = "unprotected", Protected = "protected", Degraded = "degraded",
    Rebuilding = "rebuilding",
);

/// The protection of a store against the loss of a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RedundancyReport {
    /// The state.
    pub protection: Protection,
    /// Number of segments that are on only one disk, although the store has redundancy.
    pub remaining_segments: usize,
    /// The space that they take, in bytes.
    pub remaining_bytes: u64,
    /// The bytes that have got a second copy since the store was last protected or opened.
    pub rebuilt_bytes: u64,
    /// The time that the rest will take at the rate so far, while it is being copied.
    pub remaining_ms: Option<u64>,
    /// Why it is not being copied, if the store knows that. It keeps trying.
    pub blocked: Option<String>,
}

/// Returns the bases of the segments with damage that a mirror may still heal. That mirror has the
/// only copy of those records.
fn unhealed_segments(engine: &Engine, layout: &Layout) -> BTreeSet<Position> {
    let segments = &layout.segments;
    let mut bases = BTreeSet::new();
    for damaged in engine.log.damage.ranges() {
        for mirror in segments.mirrors_in(&damaged.positions) {
            if !mirror.was_asked_in_vain() && !segments.is_standing_in(mirror) {
                bases.insert(mirror.file.base());
            }
        }
    }
    bases
}

/// Returns the report for a `layout`. `is_moving` is true if segments are being rebuilt by moves,
/// and `has_gaps` if parts of the log are offline.
pub(crate) fn report_redundancy(
    engine: &Engine,
    layout: &Layout,
    progress: &mut Progress,
    is_moving: bool,
    has_gaps: bool,
) -> RedundancyReport {
    let mut report = RedundancyReport::default();
    let unhealed = unhealed_segments(engine, layout);
    let is_at_risk = |one: &Segment| !layout.is_protected(one) || unhealed.contains(&one.base());
    for segment in layout.durable().iter().filter(|one| layout.is_on() && is_at_risk(one)) {
        report.remaining_segments += 1;
        report.remaining_bytes += segment.allocated_bytes();
    }
    if !layout.is_on() || report.remaining_segments == 0 && !has_gaps {
        progress.began = None;
        report.protection = if layout.is_on() { Protection::Protected } else { report.protection };
        return report;
    }
    let now_ms = engine.clock.steady_ms();
    let (began_ms, total_bytes) = progress.began.get_or_insert((now_ms, 0));
    *total_bytes = report.remaining_bytes.max(*total_bytes);
    report.rebuilt_bytes = *total_bytes - report.remaining_bytes;
    if report.rebuilt_bytes == 0 {
        *began_ms = now_ms;
    }
    if report.remaining_segments == 0 || !progress.is_busy && !is_moving {
        report.protection = Protection::Degraded;
        report.blocked = progress.blocked.as_ref().map(ToString::to_string);
        if !unhealed.is_empty() {
            report.blocked.get_or_insert_with(|| "some records are damaged".to_owned());
        }
        return report;
    }
    report.protection = Protection::Rebuilding;
    let (bytes, time_ms) = match report.rebuilt_bytes {
        0 => (engine.policy().move_rate, 1000),
        bytes => (bytes, now_ms.abs_diff(*began_ms)),
    };
    let remaining_ms = u128::from(report.remaining_bytes) * u128::from(time_ms);
    report.remaining_ms = remaining_ms.checked_div(bytes.into()).and_then(|ms| ms.try_into().ok());
    report
}
