//! The clock of a store or a record queue.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use super::os::{coarse_steady_ms, local_hour, steady_ms, timed, uptime_ms, wall_ms};
use crate::error::{Error, ErrorKind, Result};

const HOUR_MS: i64 = 3_600_000;

/// The years 2010 to 2099, in seconds since 1970. In no unit does this include 0 or the largest
/// value of a type, which stand for "always" and "never".
const PLAUSIBLE_SECONDS: Range<i64> = 1_262_304_000..4_102_444_800;

/// Returns the unit in which a number is a plausible time since 1970.
#[must_use]
pub fn unit_of_time(time: i64) -> Option<TimeUnit> {
    let units = [
        (1, TimeUnit::Seconds),
        (1000, TimeUnit::Milliseconds),
        (1_000_000, TimeUnit::Microseconds),
        (1_000_000_000, TimeUnit::Nanoseconds),
    ];
    let found = units.iter().find(|(scale, _)| PLAUSIBLE_SECONDS.contains(&(time / scale)));
    found.map(|&(_, unit)| unit)
}

/// A unit in which programs count the time since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    /// That of Python and of C's `time`.
    Seconds,
    /// That of a store.
    Milliseconds,
    /// That of many databases.
    Microseconds,
    /// That of most system clocks.
    Nanoseconds,
}

crate::choices!(TimeUnit, "unit": Seconds = "seconds", Milliseconds = "milliseconds",
    Microseconds = "microseconds", Nanoseconds = "nanoseconds");

/// The current time: that of the operating system, or one that only the caller changes, for tests
/// and simulations.
///
/// ```
/// use spanlog::internal::disk::Clock;
/// let clock = Clock::system();
/// assert!(clock.local_hour(clock.now_ms()) < 24);
///
/// let clock = Clock::manual(7_200_000);
/// clock.advance(60_000);
/// assert_eq!(clock.now_ms(), 7_260_000);
/// assert_eq!(clock.local_hour(clock.now_ms()), 2);
/// ```
#[derive(Debug)]
pub struct Clock {
    /// The time of a manual clock, in ms.
    manual_ms: Option<AtomicI64>,
    /// The time by which the caller has advanced a manual clock, in ms.
    advanced_ms: AtomicI64,
    /// The time that a test has skipped with `advance_clock`, in ms.
    skipped_ms: AtomicI64,
}

impl Clock {
    /// Returns the operating system's clock.
    #[must_use]
    pub fn system() -> Self {
        Self { manual_ms: None, advanced_ms: AtomicI64::new(0), skipped_ms: AtomicI64::new(0) }
    }

    /// Creates a clock that stands still at `now_ms` until it is set. Its local time is UTC.
    #[must_use]
    pub fn manual(now_ms: i64) -> Self {
        Self { manual_ms: Some(AtomicI64::new(now_ms)), ..Self::system() }
    }

    /// Returns the milliseconds since 1970-01-01 UTC. The value may stand still or jump, even
    /// backwards.
    #[must_use]
    #[inline]
    pub fn now_ms(&self) -> i64 {
        let source_ms = match &self.manual_ms {
            None => wall_ms() + self.rounding_ms(),
            Some(time) => time.load(Ordering::Relaxed),
        };
        source_ms.saturating_add(self.skipped_ms())
    }

    /// Fails if a caller's time is evidently not in milliseconds. It would be decades away, and
    /// silently select all messages or none.
    #[doc(hidden)]
    pub fn check_unit(&self, name: &str, time_ms: i64) -> Result<()> {
        let Some(unit) = unit_of_time(time_ms) else { return Ok(()) };
        // A clock that was never set really is in 1970.
        if unit == TimeUnit::Milliseconds
            || unit_of_time(self.now_ms()) != Some(TimeUnit::Milliseconds)
        {
            return Ok(());
        }
        let text = format!("{name} is {time_ms}, which looks like {unit}: expected milliseconds");
        Err(Error::new(ErrorKind::Invalid, text))
    }

    /// Rounds up once time was skipped. Otherwise, skipping exactly a delay would not end it.
    #[inline]
    fn rounding_ms(&self) -> i64 {
        i64::from(self.skipped_ms() > 0)
    }

    /// Puts the clock ahead of its source, which keeps running.
    #[doc(hidden)]
    pub fn skip(&self, by_ms: i64) {
        assert!(by_ms >= 0, "only the future can be skipped");
        self.skipped_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Returns how far the clock is ahead of its source.
    #[doc(hidden)]
    pub fn skipped_ms(&self) -> i64 {
        self.skipped_ms.load(Ordering::Relaxed)
    }

    /// Returns true if only the caller changes the time.
    fn is_manual(&self) -> bool {
        self.manual_ms.is_some()
    }

    /// Like [`Clock::now_ms`], but rounded up: a time span that starts now cannot end early.
    #[doc(hidden)]
    pub fn now_ms_rounded_up(&self) -> i64 {
        if self.is_manual() { self.now_ms() } else { wall_ms() + 1 + self.skipped_ms() }
    }

    /// Returns the milliseconds since an arbitrary moment. The value never decreases, and does not
    /// jump if the time of day is set.
    #[doc(hidden)]
    pub fn steady_ms(&self) -> i64 {
        if self.is_manual() {
            return self.steady_ms_rounded_up();
        }
        (steady_ms() + self.rounding_ms()).saturating_add(self.skipped_ms())
    }

    /// Returns a number that changes with each tick of the kernel, every 1 to 10 milliseconds.
    #[inline]
    pub(crate) fn tick(&self) -> i64 {
        if self.is_manual() { self.steady_ms() } else { coarse_steady_ms() }
    }

    /// Like [`Clock::steady_ms`], but rounded up: a time span that starts now cannot end early.
    #[doc(hidden)]
    pub fn steady_ms_rounded_up(&self) -> i64 {
        let advanced_ms = self.advanced_ms.load(Ordering::Relaxed);
        let source_ms = if self.is_manual() { advanced_ms } else { steady_ms() + 1 };
        source_ms.saturating_add(self.skipped_ms())
    }

    /// Returns the time of day without skipped time, and the time of day at which the machine has
    /// started. The second one changes only if the clock is set.
    pub(crate) fn now_and_boot_ms(&self) -> (i64, i64) {
        if let Some(time) = &self.manual_ms {
            let now_ms = time.load(Ordering::Relaxed);
            return (now_ms, now_ms.saturating_sub(self.advanced_ms.load(Ordering::Relaxed)));
        }
        // A thread that is preempted between the two clocks would otherwise see a step.
        loop {
            let before_ms = uptime_ms();
            let now_ms = wall_ms();
            if uptime_ms() - before_ms <= 10 {
                return (now_ms, now_ms - before_ms);
            }
        }
    }

    /// Returns the milliseconds since the machine has started, without skipped time.
    pub(crate) fn uptime_ms(&self) -> i64 {
        let (now_ms, boot_ms) = self.now_and_boot_ms();
        now_ms.saturating_sub(boot_ms)
    }

    /// Returns the result of `work`, and how long it took.
    pub(crate) fn measure<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        if !self.is_manual() {
            return timed(work);
        }
        let start_ms = self.steady_ms();
        let result = work();
        (result, Duration::from_millis(self.steady_ms().abs_diff(start_ms)))
    }

    /// Returns the hour of the day in local time, 0 to 23, at `now_ms`.
    #[must_use]
    pub fn local_hour(&self, now_ms: i64) -> u32 {
        match &self.manual_ms {
            None => local_hour(now_ms.div_euclid(1000)).unwrap_or(0),
            Some(_) => now_ms.div_euclid(HOUR_MS).rem_euclid(24) as u32,
        }
    }

    /// Sets the time of a manual clock, as an administrator would: no time passes, so leases and
    /// the delays of retries keep their length. It may go backwards.
    ///
    /// # Panics
    /// If this is the operating system's clock.
    pub fn set(&self, now_ms: i64) {
        self.manual_time().store(now_ms, Ordering::Relaxed);
    }

    /// Lets `by_ms` pass on a manual clock. A negative number sets it back, like [`Clock::set`].
    ///
    /// # Panics
    /// If this is the operating system's clock.
    pub fn advance(&self, by_ms: i64) {
        self.manual_time().fetch_add(by_ms, Ordering::Relaxed);
        self.advanced_ms.fetch_add(by_ms.max(0), Ordering::Relaxed);
    }

    fn manual_time(&self) -> &AtomicI64 {
        self.manual_ms.as_ref().expect("only a manual clock can be set")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a search by time misses messages that were appended after that time.
    #[test]
    fn the_time_is_never_earlier_than_the_one_that_the_host_has_seen() {
        let clock = Clock::system();
        for _ in 0..1000 {
            let seen_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
            assert!(u128::try_from(clock.now_ms()).unwrap() >= seen_ms);
        }
    }

    #[test]
    fn local_hour_is_correct_before_1970() {
        let clock = Clock::manual(0);
        for (now_ms, hour) in [(0, 0), (-1, 23), (25 * HOUR_MS, 1), (24 * HOUR_MS - 1, 23)] {
            clock.set(now_ms);
            assert_eq!(clock.local_hour(clock.now_ms()), hour, "{now_ms}");
        }
    }
}
