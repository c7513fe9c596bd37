//! Slows down writers that are faster than the disk, so that a power failure loses about a second.
//!
//! The *backlog* is the number of bytes that wait for a flush. Above a limit, which follows from
//! the measured speed of the disk, writers pause in proportion to their bytes and to the excess.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Clock, Limits};
use crate::base::sync::Mutex;

/// The age that unflushed bytes may reach, unless the flush interval is longer.
const HORIZON_MS: u64 = 1000;

/// Writers consult the throttle once for this many bytes.
const STEP_BYTES: u64 = 64 << 10;

/// The assumed speed of a disk before its first flush, and the lowest one, in bytes per second.
const FIRST_RATE: u64 = 8 << 20;
const MIN_RATE: u64 = 256 << 10;

/// The time of a shorter flush depends on the latency of the disk, not on its speed.
const MIN_FLUSH_BYTES: u64 = 64 << 10;

/// No flush counts as faster than this. A cache accepts a few bytes at any speed.
const MIN_FLUSH_MS: u64 = 40;

/// Only a flush that takes this long can show that the disk is slower than assumed.
const LONG_FLUSH_MS: u64 = 200;

/// Writers are slowed down to no less than this fraction of the disk's speed.
const MAX_SLOWDOWN: f64 = 4.0;

/// The longest pause for a write that the disk normally completes in less time.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// What a writer has to do after a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Nothing.
    Continue,
    /// Wake the thread that flushes, and sleep this long.
    Pause(Duration),
    /// Flush. No other thread would.
    Flush,
}

/// Limits the backlog of one log or record queue. Thread-safe.
#[derive(Debug)]
pub struct Throttle {
    clock: Arc<Clock>,
    horizon_ms: u64,
    has_thread: bool,
    /// See [`Limits::throttle_weight`]. All other numbers of bytes in here include it.
    weight: u64,
    /// The backlog was above the limit when it was last seen.
    is_active: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The speed of the disk in bytes per second.
    rate: u64,
    /// When the running flush began, and its length in bytes.
    flush: Option<(i64, u64)>,
    /// The duration of the flush before it.
    previous_ms: u64,
    /// The pauses so far end this long after `paused_ms`. Concurrent writers pause one after the
    /// other, so that their number does not matter.
    pauses: Duration,
    paused_ms: i64,
}

impl Throttle {
    /// Creates a throttle for flushes every `interval_ms`. `has_thread` is true if a background
    /// thread runs them.
    #[must_use]
    pub fn new(clock: &Arc<Clock>, limits: Limits, interval_ms: u64, has_thread: bool) -> Self {
        let state = State {
            rate: FIRST_RATE,
            flush: None,
            previous_ms: 0,
            pauses: Duration::ZERO,
            paused_ms: 0,
        };
        Self {
            clock: Arc::clone(clock),
            horizon_ms: interval_ms.max(HORIZON_MS),
            has_thread,
            weight: limits.throttle_weight,
            is_active: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }

    /// Returns true if a flush is overdue. A write that begins while this is false is not delayed,
    /// unless another thread writes at the same time.
    #[inline]
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Returns what the writer of the positions `written` has to do. `needed` returns the first
    /// position that still needs a flush.
    #[inline]
    pub fn pace(&self, written: Range<u64>, needed: impl FnOnce() -> u64) -> Pace {
        let steps =
            written.end * self.weight / STEP_BYTES - written.start * self.weight / STEP_BYTES;
        if steps == 0 {
            return Pace::Continue;
        }
        // Without the write itself, so that a writer that flushes each one is never delayed.
        let backlog = written.start.saturating_sub(needed());
        self.pace_bytes(steps * STEP_BYTES, backlog * self.weight)
    }

    #[cold]
    fn pace_bytes(&self, bytes: u64, backlog: u64) -> Pace {
        let now_ms = self.now_ms();
        let mut state = self.state.lock();
        let rate = state.current_rate(now_ms);
        let limit = self.limit(rate);
        let was_active = self.is_active.swap(backlog > limit, Ordering::Relaxed);
        if backlog <= limit {
            return Pace::Continue;
        }
        if !was_active {
            return Pace::Pause(Duration::ZERO);
        }
        if !self.has_thread {
            return Pace::Flush;
        }
        let slowdown = ((backlog - limit) as f64 / limit as f64).min(MAX_SLOWDOWN);
        let pause = time_of(bytes, rate).mul_f64(slowdown);
        let longest = MAX_PAUSE.max(2 * time_of(bytes, state.rate));
        Pace::Pause(state.add_pause(now_ms, pause.min(longest)))
    }

    /// Returns the time without what a test has skipped, which would pass for a slow flush.
    fn now_ms(&self) -> i64 {
        self.clock.now_ms_rounded_up() - self.clock.skipped_ms()
    }

    /// Returns the backlog above which writers are slowed down. They settle at about twice as much,
    /// and a byte may wait for two flushes.
    fn limit(&self, rate: u64) -> u64 {
        (rate / 1000).saturating_mul(self.horizon_ms) / 3
    }

    /// Records that a flush of `bytes` begins, or 0 if unknown. Requires: no other one is running.
    pub fn begin_flush(&self, bytes: u64) {
        self.state.lock().flush = Some((self.now_ms(), bytes * self.weight));
    }

    /// Records that the flush has ended, and the `backlog` that is left.
    pub fn end_flush(&self, backlog: u64) {
        let now_ms = self.now_ms();
        let mut state = self.state.lock();
        let (began_ms, bytes) = state.flush.take().expect("a flush has begun");
        let elapsed_ms = elapsed(began_ms, now_ms);
        let rate = rate_of(bytes, elapsed_ms);
        if bytes >= MIN_FLUSH_BYTES && (rate > state.rate || state.is_late(elapsed_ms)) {
            state.rate = rate;
        }
        state.previous_ms = elapsed_ms;
        let is_active = backlog * self.weight > self.limit(state.rate);
        self.is_active.store(is_active, Ordering::Relaxed);
        if !is_active {
            // Writers end their pauses now, so later ones must not queue up after them.
            state.pauses = Duration::ZERO;
        }
    }
}

impl State {
    /// Returns true if a flush that has taken this long shows that the disk is slower than assumed.
    /// It may only have waited for another program, which matters once bytes get too old. They
    /// wait for up to two flushes.
    fn is_late(&self, elapsed_ms: u64) -> bool {
        elapsed_ms >= LONG_FLUSH_MS && self.previous_ms.saturating_add(elapsed_ms) >= HORIZON_MS
    }

    /// Returns the speed of the disk, or less if the running flush already takes too long for it.
    fn current_rate(&self, now_ms: i64) -> u64 {
        let Some((began_ms, bytes)) = self.flush else { return self.rate };
        let elapsed_ms = elapsed(began_ms, now_ms);
        if !self.is_late(elapsed_ms) || bytes == 0 {
            return self.rate;
        }
        self.rate.min(rate_of(bytes, elapsed_ms))
    }

    /// Adds a pause after the earlier ones, and returns the time until it ends.
    fn add_pause(&mut self, now_ms: i64, pause: Duration) -> Duration {
        // A step of the clock in either direction ends the earlier pauses.
        let passed = Duration::from_millis(now_ms.abs_diff(self.paused_ms));
        self.pauses = self.pauses.saturating_sub(passed) + pause;
        self.paused_ms = now_ms;
        self.pauses
    }
}

fn elapsed(began_ms: i64, now_ms: i64) -> u64 {
    u64::try_from(now_ms.saturating_sub(began_ms)).unwrap_or(0)
}

fn rate_of(bytes: u64, elapsed_ms: u64) -> u64 {
    (bytes.saturating_mul(1000) / elapsed_ms.max(MIN_FLUSH_MS)).max(MIN_RATE)
}

fn time_of(bytes: u64, rate: u64) -> Duration {
    debug_assert!(rate >= MIN_RATE, "no disk counts as slower than the lowest rate");
    Duration::from_secs_f64(bytes as f64 / rate as f64)
}

#[cfg(test)]
#[path = "throttle_tests.rs"]
mod tests;
