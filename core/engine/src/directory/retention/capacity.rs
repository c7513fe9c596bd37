//! The capacity of a store: space of its own, to which the thresholds apply instead of its disks.

use super::usage::{Pressure, Usage, pressure};
use crate::options::{Options, Thresholds};

/// Appends are refused while less than this many segments fit into the rest of the capacity,
/// whatever the thresholds are: one for the next segment, and one for records that free space.
const REFUSE_SEGMENTS: u64 = 2;

/// Likewise for `force`.
const FORCE_SEGMENTS: u64 = 3;

/// How much of its capacity a store uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    /// The space that the files of the store take, in bytes. It can exceed the capacity.
    pub used_bytes: u64,
    /// The bytes that a new segment takes once it is filled.
    pub segment_len: u64,
    /// Pressure at the last probe, or [`Pressure::None`] before the first one.
    pub pressure: Pressure,
}

impl Capacity {
    /// Returns the bytes that are left of the capacity in `options`.
    pub(crate) fn available_bytes(self, options: &Options) -> u64 {
        options.capacity.saturating_sub(self.used_bytes)
    }

    fn usage(self, options: &Options) -> Option<Usage> {
        Usage::new(self.used_bytes, self.available_bytes(options))
    }

    /// Returns the pressure now.
    pub(super) fn next_pressure(self, options: &Options) -> Pressure {
        let by_thresholds = pressure(self.pressure, self.usage(options), &options.thresholds);
        let by_segments = pressure(Pressure::None, self.usage(options), &self.limits());
        by_thresholds.max(by_segments)
    }

    /// Returns true if appends are refused with this usage.
    #[must_use]
    pub fn refuses(self, options: &Options) -> bool {
        self.next_pressure(options) == Pressure::Refuse
    }

    /// Returns true if the store stays below `force` with so many more `segments`.
    pub(crate) fn has_room(self, options: &Options, segments: u64) -> bool {
        let after = Self { used_bytes: self.used_bytes + segments * self.segment_len, ..self };
        after.next_pressure(options) < Pressure::Force
    }

    /// Returns the thresholds that keep the store within its capacity.
    fn limits(self) -> Thresholds {
        Thresholds {
            clean: 1.0,
            force_free_bytes: FORCE_SEGMENTS * self.segment_len,
            refuse_free_bytes: REFUSE_SEGMENTS * self.segment_len,
            hysteresis: 0.0,
            ..Thresholds::default()
        }
    }

    /// Describes a capacity that is full.
    pub(super) fn figures(self, options: &Options) -> String {
        let usage = self.usage(options).expect("a capacity is not 0");
        let level = pressure(self.pressure, Some(usage), &options.thresholds);
        let exceeded = if level == Pressure::Refuse { options.thresholds } else { self.limits() };
        format!("{} bytes, {}", options.capacity, exceeded.figures(usage, true))
    }
}
