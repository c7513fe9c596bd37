//! Whether a disk is much slower than its peers (`docs/design/failing-disks.md`). Uses no disk,
//! clock or lock.
//!
//! Speeds are compared by their *pace*: the time that it takes to make [`TRIAL_BYTES`] durable. A
//! disk *lags* if most of its latest flushes were slower than any working hard disk. Its peers may
//! not have flushed for hours, so they then run a *trial*, which writes that many bytes. If they
//! are much faster, the disk runs one too, because it may only have been busy. A slow disk gets no
//! segments, and so needs further trials to recover.

use std::time::Duration;

use crate::disk::{DiskActivity, Flush, RECENT_FLUSHES};

/// The bytes that a trial writes. Shorter flushes are dominated by their latency.
pub(super) const TRIAL_BYTES: u64 = 4 << 20;

/// No disk with this pace is slow, however fast the others are. It stands for 20 MiB/s.
const GOOD_PACE: Duration = Duration::from_millis(200);

/// A slow disk takes this many times as long as the median of its peers.
const SLOW_FACTOR: u32 = 5;

/// The time between two trials of a disk that is or seems slow, in milliseconds.
pub(super) const SLOW_TRIAL_MS: i64 = 30_000;

/// The least time between two trials of another disk, in milliseconds.
pub(super) const PEER_TRIAL_MS: i64 = 600_000;

/// What is known about the speed of one disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Speed {
    /// Why the disk counts as slow, if it does.
    pub(super) slowness: Option<String>,
    pub(super) trial: Trial,
    /// The number of its flushes at the last verdict. Only later ones can make it lag again.
    judged_flushes: u64,
}

/// The last trial of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Trial {
    #[default]
    None,
    /// It has begun at this steady time.
    Running { since_ms: i64 },
    /// It has ended at this steady time. One that has failed has no pace.
    Ended { at_ms: i64, pace: Option<Duration> },
}

impl Trial {
    pub(super) fn pace(self) -> Option<Duration> {
        match self {
            Self::Ended { pace, .. } => pace,
            Self::None | Self::Running { .. } => None,
        }
    }

    fn is_running(self) -> bool {
        matches!(self, Self::Running { .. })
    }

    /// Returns true if another one is due, `interval_ms` after this one.
    pub(super) fn is_outdated(self, interval_ms: i64, now_ms: i64) -> bool {
        match self {
            Self::None => true,
            Self::Running { .. } => false,
            Self::Ended { at_ms, .. } => now_ms - at_ms >= interval_ms,
        }
    }
}

impl Speed {
    /// Returns the pace of the disk if it lags.
    pub(super) fn lagging_pace(&self, activity: &DiskActivity) -> Option<Duration> {
        let count = (activity.flushes - self.judged_flushes).min(RECENT_FLUSHES as u64);
        let flushes = activity.recent_flushes.iter().take(count as usize);
        let mut paces: Vec<_> = flushes.filter_map(pace_of).collect();
        paces.sort_unstable();
        let median = *paces.iter().rev().nth(RECENT_FLUSHES / 2)?;
        if median > GOOD_PACE { Some(median) } else { None }
    }

    /// Compares the `pace` of the disk, which has done `flushes`, with the trials of its peers.
    /// Changes nothing while their median is unknown, or while its own trial may still clear it.
    pub(super) fn judge(&mut self, pace: Duration, peers: &[Trial], flushes: u64, now_ms: i64) {
        let is_slow = |pace| usual_pace(peers).is_some_and(|usual| is_much_slower(pace, usual));
        let mut pace = pace;
        if self.slowness.is_none() && is_slow(pace) {
            match self.trial {
                Trial::Running { since_ms } => {
                    if !is_slow(Duration::from_millis(now_ms.abs_diff(since_ms))) {
                        return;
                    }
                }
                // Without a recent trial, the flushes stand for one.
                trial if trial.is_outdated(SLOW_TRIAL_MS, now_ms) => {
                    self.trial = Trial::Ended { at_ms: now_ms, pace: Some(pace) };
                }
                trial => pace = trial.pace().unwrap_or(pace),
            }
        }
        let has_peers = peers.iter().any(|trial| trial.is_running() || trial.pace().is_some());
        if !has_peers || pace <= GOOD_PACE {
            return self.set_normal(flushes);
        }
        let Some(usual) = usual_pace(peers) else { return };
        if !is_much_slower(pace, usual) {
            return self.set_normal(flushes);
        }
        self.slowness = Some(format!(
            "it takes {} ms to flush up to {} MiB, and the other disks take {} ms",
            pace.as_millis(),
            TRIAL_BYTES >> 20,
            usual.as_millis()
        ));
    }

    /// Records that the disk, which has done `flushes`, is not slow.
    fn set_normal(&mut self, flushes: u64) {
        self.slowness = None;
        self.judged_flushes = flushes;
    }
}

/// Returns the median pace of `peers`, if that is known. Running trials count as the slowest ones.
pub(super) fn usual_pace(peers: &[Trial]) -> Option<Duration> {
    let mut paces: Vec<_> = peers.iter().filter_map(|trial| trial.pace()).collect();
    paces.sort_unstable();
    let count = paces.len() + peers.iter().filter(|trial| trial.is_running()).count();
    paces.get(count.checked_sub(1)? / 2).copied()
}

pub(super) fn is_much_slower(pace: Duration, usual: Duration) -> bool {
    pace > GOOD_PACE && pace >= usual * SLOW_FACTOR
}

fn pace_of(flush: &Flush) -> Option<Duration> {
    if flush.bytes == 0 {
        return None;
    }
    Some(flush.time.mul_f64(TRIAL_BYTES as f64 / flush.bytes.max(TRIAL_BYTES) as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lags(flushes: &[(u64, u64)]) -> bool {
        let mut activity = DiskActivity::default();
        for &(time_ms, bytes) in flushes {
            activity.flushes += 1;
            activity
                .recent_flushes
                .push_front(Flush { time: Duration::from_millis(time_ms), bytes });
        }
        Speed::default().lagging_pace(&activity).is_some()
    }

    fn ended(time_ms: u64) -> Trial {
        Trial::Ended { at_ms: 0, pace: Some(Duration::from_millis(time_ms)) }
    }

    #[test]
    fn a_disk_lags_only_if_most_flushes_are_slow_for_their_length() {
        assert!(lags(&[(201, 100); 3]));
        assert!(!lags(&[(200, 100); 5]));
        assert!(!lags(&[(9000, 100), (9000, 100), (5, 100), (5, 100), (5, 100)]));
        assert!(!lags(&[(10_000, 1 << 30); 5]), "100 MiB/s");
        assert!(lags(&[(100_000, 1 << 30); 5]), "10 MiB/s");
        assert!(!lags(&[(10_000, 0); 5]), "the length is unknown");
    }

    #[test]
    fn a_disk_is_compared_with_the_median_of_its_peers() {
        let running = Trial::Running { since_ms: 0 };
        let rows: [(&[Trial], bool); 6] = [
            (&[], false),
            (&[ended(200)], true),
            (&[ended(201)], false),
            (&[ended(1), ended(900), ended(900)], false),
            (&[ended(1), running, running], false),
            (&[ended(1), ended(1), running], true),
        ];
        for (peers, is_slow) in rows {
            let mut speed = Speed::default();
            speed.judge(Duration::from_secs(1), peers, 3, 0);
            assert_eq!(speed.slowness.is_some(), is_slow, "{peers:?}");
        }
    }

    #[test]
    fn a_disk_is_only_slow_if_its_own_trial_is() {
        let running = Trial::Running { since_ms: 0 };
        let rows = [
            (ended(10), 0, false),
            (ended(900), 0, true),
            (running, 100, false),
            (running, 900, true),
        ];
        for (trial, now_ms, is_slow) in rows {
            let mut speed = Speed { trial, ..Speed::default() };
            speed.judge(Duration::from_secs(1), &[ended(10)], 3, now_ms);
            assert_eq!(speed.slowness.is_some(), is_slow, "{trial:?} at {now_ms}");
        }
    }
}
