//! Whether a directory is sick, and when it is tested again.

use std::path::Path;
use std::sync::Weak;

use crate::disk::is_out_of_resources;
use crate::error::{Error, ErrorKind};

/// The time for which a directory stays offline at least, in milliseconds.
const FIRST_DELAY_MS: u64 = 1000;

/// The delay doubles up to this each time that a directory falls sick again soon.
const MAX_DELAY_MS: u64 = 32_000;

/// A directory that worked for this long starts with the first delay again.
const STABLE_MS: u64 = 60_000;

/// A device hangs if it completes none of its requests for this long.
const STOPPED_MS: i64 = 3000;

/// After so long without a flush, a hard disk may have to spin up, and gets more time.
const STANDBY_MS: i64 = 300_000;
const SPIN_UP_MS: i64 = 20_000;

/// The way in which a directory is sick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Symptom {
    /// Its path leads nowhere, or to another directory.
    Absent,
    /// It cannot be identified, because its disk fails or does not answer.
    Unreadable,
    /// Its disk answers reads, but no writes.
    Frozen,
    /// Its file system is read-only.
    ReadOnly,
    /// A write or a flush failed.
    Failing,
}

/// Why a directory is offline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sickness {
    pub(super) symptom: Symptom,
    /// The reason, for people.
    pub(super) text: String,
}

impl Sickness {
    pub(super) fn new(symptom: Symptom, text: impl Into<String>) -> Self {
        Self { symptom, text: text.into() }
    }

    /// Returns the sickness that an error shows. A lack of space or of process resources is none.
    pub(super) fn of(symptom: Symptom, error: &Error) -> Option<Self> {
        if error.kind() == ErrorKind::Full || is_out_of_resources(error) {
            return None;
        }
        Some(Self::new(symptom, format!("its disk fails: {error}")))
    }

    /// Returns true if the files of the directory can still be read.
    pub(super) fn is_readable(&self) -> bool {
        !matches!(self.symptom, Symptom::Absent | Symptom::Unreadable)
    }
}

/// The health of the root. The disk policy applies to the root even while it is offline.
#[derive(Debug, Default)]
pub(super) struct RootHealth {
    /// Why it was offline at the last probe.
    pub(super) failure: Option<String>,
    /// The steady time at which it was last checked for a freeze, in milliseconds.
    pub(super) checked_ms: i64,
    /// Alive while the calls that were given up hang.
    pub(super) hanging_calls: Vec<Weak<()>>,
    /// Those of them that have found the disk to be frozen, and not only slow.
    pub(super) frozen_calls: Vec<Weak<()>>,
}

/// Tells a device that hangs from one that is busy, which still completes requests.
#[derive(Debug, Default)]
pub(super) struct DeviceWatch {
    progress: Option<u64>,
    /// The steady time at which it was first seen.
    since_ms: i64,
}

impl DeviceWatch {
    /// Takes the result of [`Disk::progress`](crate::disk::Disk::progress) at a steady time.
    /// `flushed_ms` is that of the last flush.
    pub(super) fn has_stopped(
        &mut self,
        progress: Option<u64>,
        flushed_ms: Option<i64>,
        now_ms: i64,
    ) -> bool {
        if progress != self.progress {
            *self = Self { progress, since_ms: now_ms };
        }
        let is_spinning = flushed_ms.is_some_and(|time_ms| self.since_ms - time_ms < STANDBY_MS);
        let limit_ms = if is_spinning { STOPPED_MS } else { SPIN_UP_MS };
        progress.is_some() && now_ms - self.since_ms >= limit_ms
    }
}

/// The health of one directory.
#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) sickness: Option<Sickness>,
    /// When the directory last fell sick or recovered.
    changed_ms: i64,
    /// How long it stays offline at least.
    delay_ms: u64,
}

impl Health {
    /// Returns the health of a directory when its store is opened.
    pub(super) fn new(offline: Option<String>) -> Self {
        Self {
            sickness: offline.map(|text| Sickness::new(Symptom::Absent, text)),
            ..Self::default()
        }
    }

    pub(super) fn symptom(&self) -> Option<Symptom> {
        self.sickness.as_ref().map(|sickness| sickness.symptom)
    }

    /// Takes the directory at `path` offline. Each symptom is logged once.
    pub(super) fn fall_sick(&mut self, path: &Path, sickness: Sickness, now_ms: i64) {
        if self.symptom() == Some(sickness.symptom) {
            return;
        }
        log::warn!("the directory {} is offline: {}", path.display(), sickness.text);
        if self.sickness.replace(sickness).is_none() {
            let is_flapping = now_ms.abs_diff(self.changed_ms) < STABLE_MS;
            let doubled = if is_flapping { 2 * self.delay_ms } else { 0 };
            self.delay_ms = doubled.clamp(FIRST_DELAY_MS, MAX_DELAY_MS);
            self.changed_ms = now_ms;
        }
    }

    /// Replaces the reason why the directory at `path` is offline.
    pub(super) fn set_reason(&mut self, path: &Path, text: &str) {
        if let Some(sickness) = self.sickness.as_mut().filter(|known| known.text != text) {
            log::warn!("the directory {} is offline: {text}", path.display());
            sickness.text = text.to_owned();
        }
    }

    /// Returns true if the directory has been offline for long enough to be tested again.
    pub(super) fn is_due(&self, now_ms: i64) -> bool {
        now_ms.abs_diff(self.changed_ms) >= self.delay_ms
    }

    /// Puts the directory at `path` back into use.
    pub(super) fn recover(&mut self, path: &Path, now_ms: i64) {
        if self.sickness.take().is_some() {
            log::info!("the directory {} is online again", path.display());
            self.changed_ms = now_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flapping_directory_stays_offline_for_longer() {
        let path = Path::new("/d");
        let mut health = Health::default();
        let mut now_ms = 1_000_000;
        for (healthy_ms, delay_s) in [(0, 1), (5, 2), (5, 4), (5, 8), (5, 16), (5, 32), (5, 32)]
            .into_iter()
            .chain([(60_000, 1)])
        {
            now_ms += healthy_ms;
            health.fall_sick(path, Sickness::new(Symptom::Failing, "it fails"), now_ms);
            now_ms += delay_s * 1000;
            assert!(!health.is_due(now_ms - 1) && health.is_due(now_ms), "{delay_s} s");
            health.recover(path, now_ms);
        }
    }
}
