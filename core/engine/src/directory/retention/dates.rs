//! Dates the segments for retention, although the clock may have been wrong when they were stored,
//! or may be wrong now. Ages are measured only from these dates.

use super::plan::SegmentInfo;
use crate::base::offsets::ClockJump;
use crate::options::{Options, millis};

/// If the clock has advanced by this much more than the retention time without a trace in the log,
/// it has probably jumped.
pub(crate) const JUMP_MS: u64 = 365 * 24 * 3_600_000;

/// The dates of all segments.
#[derive(Debug)]
pub struct Dates {
    /// For each segment, a time at which it was complete, if one is known.
    pub times_ms: Vec<Option<i64>>,
    /// A segment other than the last one precedes a jump that was not noticed before. It may not
    /// age until the caller remembers a [`ClockJump`].
    pub has_new_jump: bool,
}

/// Returns true if the second time is so much later than the first that one of them must be wrong.
#[must_use]
pub fn is_jump(time_ms: i64, later_ms: i64, options: &Options) -> bool {
    time_ms < later_ms && later_ms.abs_diff(time_ms) > millis(options.retention) + JUMP_MS
}

/// Returns the time at which each segment was stored. A store time is replaced if it is unknown
/// because a disk is offline, if it is in the future, or if the clock has jumped ahead since: by
/// the next valid time of a later segment or by that of `jump`, which cannot be earlier than the
/// correct one. A wrong clock therefore delays expiry, but neither causes nor stops it.
///
/// A valid time is never replaced by an earlier one of a later segment. Otherwise, one record
/// written while the clock was set to 1970 would make all earlier segments expire.
#[must_use]
pub fn dates(
    segments: &[SegmentInfo],
    now_ms: i64,
    jump: Option<ClockJump>,
    options: &Options,
) -> Dates {
    let mut dates = Dates { times_ms: vec![None; segments.len()], has_new_jump: false };
    let mut later = None;
    let mut later_before_jump = None;
    for (at, segment) in segments.iter().enumerate().rev() {
        let later_ms = later.unwrap_or(now_ms);
        let stored = segment.last_store_ms.filter(|&stored_ms| stored_ms <= now_ms);
        // A segment with a time in the future precedes the jump if a later one does.
        let is_future = stored.is_none() && segment.last_store_ms.is_some();
        let stored = if is_future && later.is_none() { later_before_jump } else { stored };
        if let Some(stored_ms) = stored
            && is_jump(stored_ms, later_ms, options)
        {
            later_before_jump = stored;
            if let Some(jump) = jump
                && segment.base + segment.len <= jump.position
                && jump.time_ms <= now_ms
                && !is_jump(jump.time_ms, later_ms, options)
            {
                dates.times_ms[at] = Some(jump.time_ms.min(later_ms));
            } else {
                dates.has_new_jump |= at + 1 < segments.len();
                dates.times_ms[at] = Some(later_ms);
            }
        } else {
            later = stored.or(later);
            dates.times_ms[at] = later.or(segment.last_store_ms);
        }
    }
    dates
}
