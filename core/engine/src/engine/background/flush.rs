//! Advances `flushed` to `appended`, by time and by bytes, and slows down appends that are
//! faster than that.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::disk::{Deadline, GAUGE_PERIOD_MS, HUGE_PAGE_BYTES, Pace, Throttle};
use crate::engine::Engine;
use crate::engine::background::{Next, Step, sleep};
use crate::error::Result;
use crate::log::WritePath;

/// How often a writer that pauses checks whether the disk has caught up.
const PAUSE_SLICE: Duration = Duration::from_millis(20);

/// How often a background flush checks whether the appender has left its page.
const PAGE_POLL_MS: u64 = 10;

/// A background flush waits for that for at most this long, and for a fifth of the flush interval.
const PAGE_WAIT_MS: u64 = 100;

impl Engine {
    /// Makes everything durable that was appended before the call. For background work, which is
    /// in no hurry: it first lets a fast appender leave the huge page that it is filling. A flush
    /// of that page would stop the appender for milliseconds, and the page would be written twice.
    ///
    /// # Errors
    /// Those of [`Log::flush_to`](crate::log::Log::flush_to).
    pub fn flush_behind_appender(&self) -> Result<()> {
        let log = &self.log;
        let end = log.appended();
        if wait_for_next_page(self, end) { log.flush_only_to(end) } else { log.flush_to(end) }
    }

    /// Delays the caller, which has appended `written`, if the disk is falling behind. Requires:
    /// the append lock is not held.
    #[inline]
    pub fn throttle(&self, written: Range<Position>) {
        let log = &self.log;
        let Some(throttle) = &log.throttle else { return };
        if self.is_group_durable() {
            return;
        }
        let pace =
            throttle.pace(written.start.get()..written.end.get(), || log.throttled_from().get());
        keep_pace(throttle, pace, &self.notifiers.flush, || log.flush_excess(written.end));
    }
}

/// Does what a throttle demands of a writer. `flusher` wakes the thread that flushes.
#[inline]
pub fn keep_pace(
    throttle: &Throttle,
    pace: Pace,
    flusher: &Notifier,
    flush: impl FnOnce() -> Result<()>,
) {
    match pace {
        Pace::Continue => {}
        Pace::Pause(time) => {
            flusher.notify_always();
            // The pause follows from an estimate. It ends early if the disk turns out to be faster.
            let end = Deadline::after(time);
            while throttle.is_active() && !end.remaining().is_zero() {
                sleep(end.remaining().min(PAUSE_SLICE));
            }
        }
        Pace::Flush => {
            // The write itself has succeeded. The next one reports the error.
            if let Err(error) = flush() {
                log::warn!("cannot flush the records that wait for it: {error}");
            }
        }
    }
}

/// Returns the step that flushes appended records at the store's interval, or once enough bytes
/// wait.
pub fn flush_step(engine: Arc<Engine>) -> Step {
    // Time of the last periodic flush, in milliseconds since 1970.
    let mut last_ms = engine.clock.now_ms();
    Box::new(move |now_ms| {
        let log = &engine.log;
        log.gauge.tick(now_ms);
        let unflushed = log.backlog();
        let (interval, bytes) = engine.policy().durability.flush_limits();
        let due = last_ms.saturating_add_unsigned(interval);
        // A clock that was set back must not delay the flush.
        let is_due = now_ms >= due
            || due.saturating_sub(now_ms) > i64::try_from(interval).unwrap_or(i64::MAX);
        if unflushed > 0 && (is_due || unflushed >= bytes || log.is_throttled()) {
            engine.flush_behind_appender()?;
        }
        if is_due {
            last_ms = now_ms;
        }
        let next_ms = last_ms.saturating_add_unsigned(interval);
        Ok(Next::At(next_ms.min(now_ms.saturating_add(GAUGE_PERIOD_MS))))
    })
}

/// Returns true once the appender has left the page of `position`, and false if that is not
/// worth waiting for.
fn wait_for_next_page(engine: &Engine, position: Position) -> bool {
    let log = &engine.log;
    let is_mapped = log.write_path() == WritePath::Mapped && log.gauge.is_fast();
    // Otherwise followers wait for the flush, and the log may be truncated meanwhile.
    let is_alone = !log.acks.are_required();
    if !is_mapped || !is_alone || !engine.options.background {
        return false;
    }
    let into_page = position.get() % engine.options.segment_size % HUGE_PAGE_BYTES;
    let next_page = position + (HUGE_PAGE_BYTES - into_page);
    let (interval_ms, bytes) = engine.policy().durability.flush_limits();
    // The wait must not add much to what a power failure loses.
    if bytes / 5 < HUGE_PAGE_BYTES {
        return false;
    }
    let mut appended = position;
    for _ in 0..PAGE_WAIT_MS.min(interval_ms / 5) / PAGE_POLL_MS {
        // The disk has no time to spare then.
        if log.is_throttled() {
            return false;
        }
        sleep(Duration::from_millis(PAGE_POLL_MS));
        let before = std::mem::replace(&mut appended, log.appended());
        if appended == before || appended >= next_page {
            break;
        }
    }
    appended >= next_page
}
