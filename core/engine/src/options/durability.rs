//! The values of the options that control when records are flushed, and what happens to corrupt
//! ones.

use std::fmt;
use std::time::Duration;

use crate::choices;
use crate::options::quantity::{
    format_duration, format_size_bytes, parse_duration, parse_size_bytes,
};

/// When appended records are flushed to disk. A durable append always returns after its records
/// are flushed.
///
/// ```
/// use spanlog::Durability;
/// let group = Durability::Group;
/// assert_ne!(group, Durability::default());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Durability {
    /// Appends return immediately, and a flush starts when either limit is reached. A power failure
    /// can lose records that were not flushed yet; a crash of the process loses none.
    Async {
        /// Time after the last flush at which the next one starts. Default: 500 ms, as in
        /// RocketMQ; range: 1 ms to one day.
        interval: Duration,
        /// Number of bytes appended after the last flush at which the next one starts. Default: 16
        /// MiB; range: 1 to 2^63 - 1.
        bytes: u64,
    },
    /// Appends return after their records are flushed. Concurrent appends share one flush.
    Group,
}

impl Default for Durability {
    fn default() -> Self {
        Self::Async { interval: Duration::from_millis(500), bytes: 16 << 20 }
    }
}

impl Durability {
    /// Returns the time in milliseconds and the number of bytes after which the background step
    /// flushes. With group durability, only the records of failed appends are left to it.
    pub(crate) fn flush_limits(self) -> (u64, u64) {
        match self {
            Self::Async { interval, bytes } => (millis(interval), bytes),
            Self::Group => (1000, u64::MAX),
        }
    }

    /// Returns the number of bytes that start a flush, or 0 if each append does.
    pub(crate) fn flush_bytes(self) -> u64 {
        if self == Self::Group { 0 } else { self.flush_limits().1 }
    }

    /// Parses `group`, `async`, or `async=` with both limits.
    pub(super) fn from_text(text: &str) -> Option<Self> {
        match text.split_once('=') {
            None if text == "group" => Some(Self::Group),
            None if text == "async" => Some(Self::default()),
            Some(("async", limits)) => {
                let (interval, bytes) = limits.split_once(',')?;
                Some(Self::Async {
                    interval: parse_duration(interval).ok()?,
                    bytes: parse_size_bytes(bytes).ok()?,
                })
            }
            _ => None,
        }
    }
}

impl fmt::Display for Durability {
    /// Formats the value as the option `durability` accepts it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Group => f.write_str("group"),
            _ if *self == Self::default() => f.write_str("async"),
            Self::Async { interval, bytes } => {
                let interval = format_duration(interval);
                write!(f, "async={interval},{}", format_size_bytes(bytes))
            }
        }
    }
}

/// How a store handles corrupt records before the end of the log, when it is opened and when it is
/// read.
///
/// ```
/// use spanlog::config::OnDamage;
/// assert_eq!("skip".parse::<OnDamage>()?, OnDamage::Skip);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnDamage {
    /// Fails with [`ErrorKind::Corrupt`](crate::error::ErrorKind::Corrupt) and the path and
    /// position of the corrupt record.
    #[default]
    Refuse,
    /// Skips corrupt records and keeps those before and after them. If the disk cannot read a
    /// range, the first read fails with that range, and later reads skip it. An opening also skips
    /// bad sectors, and extends a segment file that was cut short.
    Skip,
    /// Truncates the log before the first corrupt record, as RocketMQ does. All later records are
    /// lost.
    Truncate,
}

choices!(OnDamage, "on_damage": Refuse = "refuse", Skip = "skip", Truncate = "truncate");

/// Returns a duration in milliseconds, limited to 2^63 - 1.
pub fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX).min(i64::MAX.unsigned_abs())
}
