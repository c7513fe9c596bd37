//! Preallocates the next segment, and creates the pages ahead of the appender.

use std::sync::Arc;

use crate::background::{Next, Step};
use crate::disk::{Access, GAUGE_PERIOD_MS};
use crate::engine::Engine;
use crate::log::WritePath;

/// Bytes that are prepared per step. An appender wakes the step each time it has written this many.
pub const STEP_BYTES: u64 = 4 << 20;

/// Delay in milliseconds before a failed preallocation is tried again.
const RETRY_MS: i64 = 1000;

/// Returns the step that creates pages ahead of the appender, so that appends do not have to, and
/// preallocates the next segment when the current one is nearly full.
pub fn prepare_step(engine: Arc<Engine>) -> Step {
    // Pages below this position exist.
    let mut populated = engine.log.appended();
    // Time before which the next segment is not tried again after a failure.
    let mut retry_ms = i64::MIN;
    // When the current period of about a second began, and where the log ended then.
    let mut period_ms = engine.clock.now_ms();
    let mut period_start = populated;
    Box::new(move |now_ms| {
        let log = &engine.log;
        let appended = log.appended();
        // Prefaulted pages are dirty: the disk receives their zeros unless records follow soon.
        let justified = appended.since(period_start) / 2;
        if now_ms.abs_diff(period_ms) >= GAUGE_PERIOD_MS.unsigned_abs() {
            period_ms = now_ms;
            period_start = appended;
        }
        let prefault = if log.gauge.is_fast() { engine.options.prefault.min(justified) } else { 0 };
        let snapshot = log.snapshot();
        let Some(segment) = snapshot.last().filter(|last| appended < last.end()) else {
            return Ok(Next::Idle);
        };
        let base = segment.base();
        let end = segment.end();
        // A new segment is listed before the padding of the previous one is published.
        let appended = appended.max(base);
        let from = populated.max(appended);
        // A growing segment takes disk space in proportion to the length of the log.
        let ahead = if segment.file().is_ok_and(|file| !file.is_reserved()) {
            prefault.min(appended.since(log.start()) / 2)
        } else {
            prefault
        };
        let target = (appended + prefault).min(segment.increment_end(appended + ahead));
        if from < target && log.write_path() != WritePath::Staged {
            let to = (from + STEP_BYTES).min(target);
            assert!(to <= end, "no increment ends past its segment");
            // If the segment cannot grow, the append that needs the space reports it.
            if segment.grow(appended, to).unwrap_or(false) {
                segment.map()?.populate(from - base..to - base, Access::Write)?;
            }
            populated = to;
            if to < target {
                return Ok(Next::Again);
            }
        }
        let is_nearly_full = appended + (segment.len_bytes() / 4).max(ahead) >= end;
        if is_nearly_full && now_ms >= retry_ms {
            segment.sync_name()?;
            // This is not an error yet: the append that needs the segment reports it.
            if let Err(error) = engine.directories.preallocate(end) {
                log::debug!("cannot preallocate the next segment yet: {error}");
                retry_ms = now_ms.saturating_add(RETRY_MS);
            }
        }
        Ok(Next::Idle)
    })
}
