//! Distinct types for numbers that must not be confused: a byte position in the log and an offset
//! in a queue. Times are `i64` milliseconds since 1970 and named `..._ms`; lengths are named
//! `..._bytes` or `len`.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Add, AddAssign, Sub};

use serde::{Deserialize, Serialize};

/// Declares a 64-bit offset type. Differences between offsets are plain `u64` values; overflow
/// panics.
macro_rules! offset_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize,
            Deserialize,
        )]
        pub struct $name(u64);

        impl $name {
            /// The first offset.
            pub const ZERO: Self = Self(0);

            /// Creates an offset from a plain number.
            #[must_use]
            pub const fn new(value: u64) -> Self {
                Self(value)
            }

            /// Returns the plain number.
            #[must_use]
            #[inline]
            pub const fn get(self) -> u64 {
                self.0
            }

            /// Returns the distance from `earlier`, or 0 if `earlier` is greater.
            #[must_use]
            pub const fn since(self, earlier: Self) -> u64 {
                self.0.saturating_sub(earlier.0)
            }
        }

        impl Add<u64> for $name {
            type Output = Self;

            #[inline]
            fn add(self, distance: u64) -> Self {
                Self(self.0.checked_add(distance).expect("an offset fits into 64 bits"))
            }
        }

        impl AddAssign<u64> for $name {
            fn add_assign(&mut self, distance: u64) {
                *self = *self + distance;
            }
        }

        impl Sub for $name {
            type Output = u64;

            fn sub(self, earlier: Self) -> u64 {
                self.0.checked_sub(earlier.0).expect("the right operand is not the greater offset")
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

offset_type! {
    /// A byte position in the commit log. RocketMQ calls it the physical offset.
    ///
    /// ```
    /// use spanlog::Position;
    /// assert_eq!(Position::new(4096) + 91, Position::new(4187));
    /// assert_eq!(Position::new(4187) - Position::new(4096), 91);
    /// ```
    Position
}

impl Position {
    /// The highest position that is accepted from a file. RocketMQ stores positions as signed
    /// integers, and a log that ends here can still grow by 2^60 bytes.
    pub const MAX_STORED: Self = Self(i64::MAX as u64 - (1 << 60));
}

offset_type! {
    /// The offset of a message in one queue of a topic: 0, 1, 2, ...
    ///
    /// ```
    /// use spanlog::QueueOffset;
    /// assert_eq!(QueueOffset::new(7) + 1, QueueOffset::new(8));
    /// ```
    QueueOffset
}

/// The next offset of queues, by topic and number.
pub type NextOffsets = BTreeMap<(String, u32), QueueOffset>;

/// When cleaning first noticed that the clock had jumped ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockJump {
    /// The end of the log at that time.
    pub position: Position,
    /// The time after the jump, in milliseconds since 1970.
    pub time_ms: i64,
}
