//! Estimates from repeated looks how fast a store is written, and when it will be full.

use std::collections::VecDeque;
use std::time::Duration;

use spanlog::config::Role;

use crate::status::Reports;
use crate::totals::Totals;

/// The growth is that of this period. Space is taken a segment at a time, so it must be long.
const GROWTH_WINDOW: Duration = Duration::from_secs(3600);

/// The rate of appends is that of this period. There is no estimate of the growth before it ends.
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// What the looks show so far.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Trend {
    /// Bytes appended per second, once known.
    pub append_rate: Option<f64>,
    /// Seconds until the store is full, once known. Infinite if it does not grow.
    pub seconds_until_full: Option<f64>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    time: Duration,
    appended: u64,
    headroom: u64,
}

/// The recent looks at a store.
#[derive(Debug, Default)]
pub struct Growth {
    samples: VecDeque<Sample>,
    /// Describes the disks and limits to which the samples refer.
    layout: String,
}

impl Growth {
    /// Adds a look. `time` is from a monotonic clock.
    pub fn observe(&mut self, time: Duration, reports: &Reports) {
        // A disk that is added, drained or lost changes the headroom, but that is not growth.
        let layout = layout(reports);
        if layout != self.layout {
            self.layout = layout;
            self.samples.clear();
        }
        let appended = reports.inspection.watermarks.appended.get();
        if let Some(headroom) = Totals::of(reports).headroom_bytes {
            self.push(Sample { time, appended, headroom });
        }
    }

    fn push(&mut self, sample: Sample) {
        self.samples.retain(|old| old.time + GROWTH_WINDOW >= sample.time);
        self.samples.push_back(sample);
    }

    /// Returns the current estimates.
    pub fn trend(&self) -> Trend {
        let Some(last) = self.samples.back() else { return Trend::default() };
        let earlier = self.samples.iter().rfind(|old| old.time + RATE_WINDOW <= last.time);
        let recent = earlier.unwrap_or(&self.samples[0]);
        let seconds = last.time.saturating_sub(recent.time).as_secs_f64();
        let appended = last.appended.saturating_sub(recent.appended) as f64;
        let until_full = || match -self.headroom_slope() {
            growth if growth > 0.0 => last.headroom as f64 / growth,
            _ => f64::INFINITY,
        };
        Trend {
            append_rate: (seconds > 0.0).then(|| appended / seconds),
            seconds_until_full: earlier.map(|_| until_full()),
        }
    }

    /// Returns the change of the headroom per second, by the method of least squares.
    fn headroom_slope(&self) -> f64 {
        let first = self.samples[0];
        let seconds = |sample: &Sample| sample.time.saturating_sub(first.time).as_secs_f64();
        let mean = self.samples.iter().map(seconds).sum::<f64>() / self.samples.len() as f64;
        let mut covariance = 0.0;
        let mut variance = 0.0;
        for sample in &self.samples {
            let distance = seconds(sample) - mean;
            covariance += distance * (sample.headroom as f64 - first.headroom as f64);
            variance += distance * distance;
        }
        covariance / variance
    }
}

fn layout(reports: &Reports) -> String {
    let directories = reports.inspection.directories.iter().map(|row| {
        let draining = (row.role == Role::Draining).then_some(row.segments);
        (&row.path, row.role, row.thresholds, row.offline.is_some(), draining)
    });
    format!("{:?} {:?}", directories.collect::<Vec<_>>(), reports.policy_rows())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a store once per second that receives 100 bytes per second.
    fn trend(seconds: u64, headroom: impl Fn(u64) -> u64) -> Trend {
        let mut growth = Growth::default();
        for at in 0..=seconds {
            let time = Duration::from_secs(at);
            growth.push(Sample { time, appended: 100 * at, headroom: headroom(at) });
        }
        growth.trend()
    }

    #[test]
    fn growth_in_steps_of_a_segment_gives_a_steady_estimate() {
        for seconds in [1000, 1049, 1099] {
            let found = trend(seconds, |at| 1_100_000 - at / 100 * 10_000);
            assert_eq!(found.append_rate, Some(100.0));
            assert!((9_500.0..10_500.0).contains(&found.seconds_until_full.unwrap()), "{found:?}");
        }
    }

    #[test]
    fn a_store_that_deletes_as_much_as_it_receives_is_never_full() {
        assert_eq!(trend(60, |_| 5000).seconds_until_full, Some(f64::INFINITY));
    }

    #[test]
    fn a_short_observation_gives_no_estimate() {
        assert_eq!(trend(0, |_| 5000), Trend::default());
        assert_eq!(trend(5, |at| 5000 - at).seconds_until_full, None);
    }
}
