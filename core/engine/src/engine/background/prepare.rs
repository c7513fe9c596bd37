//! Preallocates the next segment, and creates the pages ahead of the appender.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::{GAUGE_PERIOD_MS, HUGE_PAGE_BYTES};
use crate::engine::Engine;
use crate::engine::background::{Next, Step};
use crate::error::Result;
use crate::files::segment::{MAPPED_BYTES, Segment};
use crate::log::WritePath;

/// Bytes that are prepared per step. An appender wakes the step each time it has written this many.
pub const STEP_BYTES: u64 = 4 << 20;

/// While this many bytes are appended between two runs, the step does not wait to be woken. The
/// system tends to run a woken thread on the processor of the waker, which then stands still.
const BUSY_BYTES: u64 = 16 << 10;

/// Delay in milliseconds before a failed preallocation is tried again.
const RETRY_MS: i64 = 1000;

/// Returns the step that creates pages ahead of the appender, so that appends do not have to, and
/// preallocates the next segment when the current one is nearly full.
pub fn prepare_step(engine: Arc<Engine>) -> Step {
    let appended = engine.log.appended();
    let mut preparation = Preparation {
        appended,
        populated: appended,
        next_populated: appended,
        retry_ms: i64::MIN,
        period_ms: engine.clock.now_ms(),
        period_start: appended,
        engine,
    };
    Box::new(move |now_ms| preparation.run(now_ms))
}

struct Preparation {
    engine: Arc<Engine>,
    /// The end of the log at the last run.
    appended: Position,
    /// The pages of the active segment exist below this position.
    populated: Position,
    /// The pages of the preallocated segment exist below this position.
    next_populated: Position,
    /// Time before which the next segment is not tried again after a failure.
    retry_ms: i64,
    /// When the current period of about a second began, and where the log ended then.
    period_ms: i64,
    period_start: Position,
}

impl Preparation {
    fn run(&mut self, now_ms: i64) -> Result<Next> {
        let before = std::mem::replace(&mut self.appended, self.engine.log.appended());
        let prefault = self.prefault_bytes(now_ms);
        let snapshot = self.engine.log.snapshot();
        let Some(segment) = snapshot.last() else { return Ok(Next::Idle) };
        if self.appended >= segment.end() {
            return Ok(Next::Idle);
        }
        if self.engine.log.gauge.is_fast() {
            // The appender would wait for this if it filled the segment before the next flush. The
            // flush reports a failure.
            drop(self.engine.directories.drives().sync_name(segment));
        }
        // A new segment is listed before the padding of the previous one is published.
        let appended = self.appended.max(segment.base());
        // A growing segment takes disk space in proportion to its records.
        let ahead = if segment.file().is_ok_and(|file| !file.is_reserved()) {
            prefault.min(appended.since(segment.base()) / 2)
        } else {
            prefault
        };
        let limit = self.engine.directories.segment_limit();
        let reserved = segment.increment_end((appended + ahead).max(segment.base() + MAPPED_BYTES));
        let target = (appended + prefault).min(reserved).min(segment.base() + limit);
        if limit >= MAPPED_BYTES.min(segment.len_bytes())
            && !self.populate(segment, appended, target)?
        {
            return Ok(Next::Again);
        }
        let is_busy = prefault > 0 && self.appended.since(before) >= BUSY_BYTES;
        let is_nearly_full = appended + (segment.len_bytes() / 4).max(ahead) >= segment.end();
        // A busy appender may be taking the prepared segment right now.
        let is_prepared = is_busy && self.next_populated > segment.end();
        if is_nearly_full && !is_prepared && limit == segment.len_bytes() {
            self.prepare_next(segment, appended + ahead, now_ms)?;
        }
        Ok(if is_busy { Next::Soon } else { Next::Idle })
    }

    /// Returns how far ahead of the appender pages are created. They are dirty: the disk receives
    /// their zeros unless records follow soon.
    fn prefault_bytes(&mut self, now_ms: i64) -> u64 {
        let justified = self.appended.since(self.period_start) / 2;
        if now_ms.abs_diff(self.period_ms) >= GAUGE_PERIOD_MS.unsigned_abs() {
            self.period_ms = now_ms;
            self.period_start = self.appended;
        }
        let log = &self.engine.log;
        let is_mapped = log.gauge.is_fast() && log.write_path() == WritePath::Mapped;
        if is_mapped { self.engine.options.prefault.min(justified) } else { 0 }
    }

    /// Creates some of the pages from `appended` to `target`. Returns true if none is left.
    fn populate(
        &mut self,
        segment: &Arc<Segment>,
        appended: Position,
        target: Position,
    ) -> Result<bool> {
        let from = self.populated.max(appended);
        if from >= target {
            return Ok(true);
        }
        let base = segment.base();
        let to = (target.min(from + STEP_BYTES) - base).next_multiple_of(HUGE_PAGE_BYTES);
        let to = segment.end().min(base + to);
        let drives = self.engine.directories.drives();
        let id = segment.directory();
        let growing = Arc::clone(segment);
        // If the segment cannot grow, the append that needs the space reports it.
        if drives.call(id, move || growing.grow(appended, to)).unwrap_or(false) {
            drives.prefault(id, segment.map()?, from - base..to - base)?;
        }
        self.populated = to;
        Ok(to >= target)
    }

    /// Preallocates the segment after `active`, and creates its first pages if `target` is in it.
    fn prepare_next(&mut self, active: &Arc<Segment>, target: Position, now_ms: i64) -> Result<()> {
        if now_ms < self.retry_ms {
            return Ok(());
        }
        self.engine.directories.drives().sync_name(active)?;
        // This is not an error yet: the append that needs the segment reports it.
        if let Err(error) = self.preallocate(active, target) {
            log::debug!("cannot prepare the next segment yet: {error}");
            self.retry_ms = now_ms.saturating_add(RETRY_MS);
        }
        Ok(())
    }

    fn preallocate(&mut self, active: &Segment, target: Position) -> Result<()> {
        let directories = &self.engine.directories;
        let base = active.end();
        let is_new = directories.preallocate(base)?;
        if target > base && (is_new || self.next_populated <= base) {
            directories.allocator().populate_preallocated(STEP_BYTES, active.directory())?;
            self.next_populated = base + STEP_BYTES;
        }
        Ok(())
    }
}
