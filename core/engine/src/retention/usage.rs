//! Disk usage, and the pressure that results from the thresholds for it.

use serde::{Deserialize, Serialize};

use crate::choices;
use crate::options::Thresholds;

/// The space of one disk, as `df` reports it: blocks reserved for the superuser count neither as
/// used nor as available.
///
/// ```
/// use spanlog::retention::Usage;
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
        (used_bytes > 0 || available_bytes > 0).then_some(Self { used_bytes, available_bytes })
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
    fn total(self) -> u128 {
        u128::from(self.used_bytes) + u128::from(self.available_bytes)
    }
}

/// Tolerance for the rounding error of a threshold minus the hysteresis.
const ROUNDING: f64 = 1e-12;

impl Thresholds {
    /// Returns the used ratio above which `pressure` begins, or 0 for [`Pressure::None`].
    #[must_use]
    pub fn threshold(&self, pressure: Pressure) -> f64 {
        match pressure {
            Pressure::None => 0.0,
            Pressure::Clean => self.clean,
            Pressure::Force => self.force,
            Pressure::Refuse => self.refuse,
        }
    }

    /// Returns the used ratio at or below which `pressure` ends.
    #[must_use]
    pub fn release(&self, pressure: Pressure) -> f64 {
        (self.threshold(pressure) - self.hysteresis).max(0.0)
    }

    /// Returns true if `usage` is high enough for `pressure` to begin.
    fn begins(&self, pressure: Pressure, usage: Usage) -> bool {
        let below_floor = usage.available_bytes() < self.floor_bytes;
        usage.used_ratio() > self.threshold(pressure)
            || (below_floor && pressure <= Pressure::Force)
    }

    /// Returns true if `usage` is high enough for `pressure` to continue once it has begun.
    fn continues(&self, pressure: Pressure, usage: Usage) -> bool {
        let margin = self.hysteresis * usage.total() as f64;
        let floor_bytes = self.floor_bytes as f64 + margin;
        let below_floor = (usage.available_bytes() as f64) < floor_bytes;
        usage.used_ratio() > self.release(pressure) + ROUNDING
            || (below_floor && pressure <= Pressure::Force)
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
    let in_effect = |&level: &Pressure| {
        thresholds.begins(level, usage) || (previous >= level && thresholds.continues(level, usage))
    };
    [Pressure::Refuse, Pressure::Force, Pressure::Clean]
        .into_iter()
        .find(in_effect)
        .unwrap_or_default()
}

#[cfg(test)]
#[path = "usage_tests.rs"]
mod tests;
