//! Disk usage, and the pressure that results from the thresholds for it.

use serde::{Deserialize, Serialize};

use crate::choices;
use crate::options::Thresholds;

/// The space of one disk, as `df` reports it: blocks reserved for the superuser count neither as
/// used nor as available.
///
/// ```
/// use spanlog::report::Usage;
/// let usage = Usage::new(220, 20).unwrap();
/// assert_eq!(format!("{:.3}", usage.used_ratio()), "0.917");
/// assert_eq!(Usage::new(0, 0), None);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    used_bytes: u64,
    available_bytes: u64,
}

impl Usage {
    /// Creates a usage. Returns `None` if both values are 0, as some special file systems report:
    /// the usage is unknown.
    #[must_use]
    pub fn new(used_bytes: u64, available_bytes: u64) -> Option<Self> {
        if used_bytes == 0 && available_bytes == 0 {
            return None;
        }
        Some(Self { used_bytes, available_bytes })
    }

    /// Returns used / (used + available), from 0 to 1. It is not rounded and never NaN.
    #[must_use]
    pub fn used_ratio(self) -> f64 {
        (self.used_bytes as f64 / self.total() as f64).clamp(0.0, 1.0)
    }

    /// Returns the number of bytes in use.
    #[must_use]
    pub fn used_bytes(self) -> u64 {
        self.used_bytes
    }

    /// Returns the number of bytes that this process can still write.
    #[must_use]
    pub fn available_bytes(self) -> u64 {
        self.available_bytes
    }

    /// Returns the usage after `bytes` were freed.
    #[must_use]
    pub fn freed(self, bytes: u64) -> Self {
        let bytes = bytes.min(self.used_bytes);
        Self {
            used_bytes: self.used_bytes - bytes,
            available_bytes: self.available_bytes.saturating_add(bytes),
        }
    }

    /// Returns the usage after `bytes` were written.
    #[must_use]
    pub(crate) fn taken(self, bytes: u64) -> Self {
        let bytes = bytes.min(self.available_bytes);
        Self {
            used_bytes: self.used_bytes.saturating_add(bytes),
            available_bytes: self.available_bytes - bytes,
        }
    }

    /// Returns used + available. The sum of the two 64-bit values can exceed 64 bits.
    pub(crate) fn total(self) -> u128 {
        u128::from(self.used_bytes) + u128::from(self.available_bytes)
    }
}

/// Tolerance for the rounding error of a threshold minus the hysteresis.
const ROUNDING: f64 = 1e-12;

impl Thresholds {
    /// Returns the ratio and the free bytes that are given for a level.
    fn given(&self, pressure: Pressure) -> (f64, u64) {
        match pressure {
            Pressure::None => (0.0, 0),
            Pressure::Clean => (self.clean, self.clean_free_bytes),
            Pressure::Force => (self.force, self.force_free_bytes),
            Pressure::Refuse => (self.refuse, self.refuse_free_bytes),
        }
    }

    /// Returns the used ratio above which `pressure` begins, on a disk of the size of `usage`.
    pub(super) fn threshold(&self, pressure: Pressure, usage: Usage) -> f64 {
        match self.given(pressure) {
            (ratio, 0) => ratio,
            (_, free_bytes) => (1.0 - free_bytes as f64 / usage.total() as f64).max(0.0),
        }
    }

    /// Returns the used ratio at or below which `pressure` ends, on a disk of the size of `usage`.
    pub(super) fn release(&self, pressure: Pressure, usage: Usage) -> f64 {
        let threshold = self.threshold(pressure, usage);
        let distance = match self.given(pressure) {
            (_, 0) => self.hysteresis,
            // One percent of a large disk can be many times the free space that was asked for.
            _ => self.hysteresis.min((1.0 - threshold) / 10.0),
        };
        (threshold - distance).max(0.0)
    }

    /// Returns these thresholds with the ratios that they amount to on a disk or a capacity.
    #[must_use]
    pub fn with_ratios(self, usage: Usage) -> Self {
        Self {
            clean: self.threshold(Pressure::Clean, usage),
            force: self.threshold(Pressure::Force, usage),
            refuse: self.threshold(Pressure::Refuse, usage),
            ..self
        }
    }

    /// Describes `usage`, the threshold `refuse`, and the usage at which a refusal ends.
    pub(super) fn figures(&self, usage: Usage, is_refused: bool) -> String {
        let used = usage.used_ratio() * 100.0;
        let free = usage.available_bytes();
        let refuse = self.threshold(Pressure::Refuse, usage) * 100.0;
        let text = format!("{used:.2}% used, {free} bytes free, refuse above {refuse:.2}%");
        let release = self.release(Pressure::Refuse, usage) * 100.0;
        if is_refused { format!("{text}, accept again at {release:.2}%") } else { text }
    }

    /// Returns true if `usage` is high enough for `pressure` to begin.
    fn begins(&self, pressure: Pressure, usage: Usage) -> bool {
        match self.given(pressure) {
            (ratio, 0) => usage.used_ratio() > ratio,
            (_, free_bytes) => usage.available_bytes() < free_bytes,
        }
    }

    /// Returns true if `usage` is high enough for `pressure` to continue once it has begun.
    fn continues(&self, pressure: Pressure, usage: Usage) -> bool {
        usage.used_ratio() > self.release(pressure, usage) + ROUNDING
    }
}

/// The highest threshold in effect on a disk. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pressure {
    /// Usage is below all thresholds, or unknown.
    #[default]
    None,
    /// `clean` is in effect: expired segments are deleted at any hour.
    Clean,
    /// `force` is in effect: new segments go to other directories if possible.
    Force,
    /// `refuse` is in effect: the disk receives no new segments.
    Refuse,
}

choices!(
    Pressure, "pressure":
    None = "none", Clean = "clean", Force = "force", Refuse = "refuse",
);

/// Returns the pressure on a disk, given the pressure at the previous probe and the disk's current
/// usage. If the usage is unknown, returns [`Pressure::None`].
#[must_use]
pub fn pressure(previous: Pressure, usage: Option<Usage>, thresholds: &Thresholds) -> Pressure {
    let Some(usage) = usage else { return Pressure::None };
    for level in [Pressure::Refuse, Pressure::Force, Pressure::Clean] {
        if thresholds.begins(level, usage)
            || (previous >= level && thresholds.continues(level, usage))
        {
            return level;
        }
    }
    Pressure::None
}

#[cfg(test)]
#[path = "usage_tests.rs"]
mod tests;
