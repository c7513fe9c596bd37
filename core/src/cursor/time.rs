//! [`CursorTime`], the time in which leases and retry delays are measured.

use std::fmt;

use spanlog_engine::base::bytes::array;
use spanlog_engine::disk::Clock;

/// The end of a lease that lasts as long as its handle.
pub const NEVER: i64 = i64::MAX;

/// A smaller change of the wall clock is not a step, in milliseconds.
pub const MIN_STEP_MS: u64 = 100;

/// How often the time is saved while deliveries change, in milliseconds.
const SAVE_INTERVAL_MS: i64 = 1000;

/// The time of a cursor, in milliseconds. It starts as the wall clock's, and never runs backwards.
///
/// While the store is open, it follows the monotonic clock, and otherwise the wall clock. A step of
/// the wall clock only changes the difference between the two, which is saved as one small value.
/// So the saved times of the messages stay valid, however many there are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CursorTime {
    /// The time of the last update.
    now_ms: i64,
    /// This time minus that of the wall clock.
    skew_ms: i64,
    /// This time minus that of the monotonic clock, from the first update on.
    base_ms: Option<i64>,
    /// The values of `now_ms` and `skew_ms` in the journal.
    saved_ms: i64,
    saved_skew_ms: i64,
}

impl CursorTime {
    /// Reads the clock, and returns the current time.
    pub fn update(&mut self, clock: &Clock) -> i64 {
        let (steady_ms, wall_ms) = read(clock);
        let base_ms = *self.base_ms.get_or_insert_with(|| {
            // The wall clock may have been set back while the store was closed.
            wall_ms.saturating_add(self.skew_ms).max(self.saved_ms).saturating_sub(steady_ms)
        });
        self.now_ms = base_ms.saturating_add(steady_ms);
        let skew_ms = self.now_ms.saturating_sub(wall_ms);
        if skew_ms.abs_diff(self.skew_ms) >= MIN_STEP_MS {
            self.skew_ms = skew_ms;
        }
        self.now_ms
    }

    /// Returns the time of the last update, or the saved one if there was none.
    pub fn last_ms(&self) -> i64 {
        self.now_ms
    }

    /// Returns the end of a time span that starts now. Requires: the time was updated.
    pub fn after(&self, clock: &Clock, span_ms: u64) -> i64 {
        let base_ms = self.base_ms.expect("the time was updated");
        if span_ms == 0 {
            return self.now_ms;
        }
        let start_ms = base_ms.saturating_add(clock.steady_ms_rounded_up());
        start_ms.saturating_add_unsigned(span_ms)
    }

    /// Converts a time to milliseconds since 1970.
    pub fn to_wall_ms(self, time_ms: i64) -> i64 {
        time_ms.saturating_sub(self.skew_ms).max(0)
    }

    /// Returns true if the wall clock has made a step since the time was saved.
    pub fn has_stepped(&self) -> bool {
        self.skew_ms != self.saved_skew_ms
    }

    /// Returns true if the saved time is old. It is where the time continues if the wall clock is
    /// set back while the store is closed.
    pub fn is_stale(&self) -> bool {
        self.now_ms.saturating_sub(self.saved_ms) >= SAVE_INTERVAL_MS
    }

    /// Records that the result of [`CursorTime::encode`] was saved.
    pub fn set_saved(&mut self) {
        self.saved_ms = self.now_ms;
        self.saved_skew_ms = self.skew_ms;
    }

    /// Returns the value in the journal (`FORMAT.md`, section 8).
    pub fn encode(&self) -> Vec<u8> {
        [self.now_ms.to_be_bytes(), self.skew_ms.to_be_bytes()].concat()
    }

    /// Returns `None` if the bytes are invalid.
    pub fn decode(from: &[u8]) -> Option<Self> {
        let now_ms = i64::from_be_bytes(array(from, 0)?);
        let skew_ms = i64::from_be_bytes(array(from, 8)?);
        Some(Self { now_ms, skew_ms, base_ms: None, saved_ms: now_ms, saved_skew_ms: skew_ms })
    }
}

impl fmt::Display for CursorTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms, {} ms ahead of the wall clock", self.now_ms, self.skew_ms)
    }
}

/// Returns the monotonic time and the wall time of one moment. A thread that is suspended between
/// reading the two would otherwise see a step.
pub fn read(clock: &Clock) -> (i64, i64) {
    loop {
        let steady_ms = clock.steady_ms();
        let wall_ms = clock.now_ms();
        if clock.steady_ms() == steady_ms {
            return (steady_ms, wall_ms);
        }
    }
}
