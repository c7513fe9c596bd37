//! The values of the options that control where segments are stored and when they are deleted.

use std::fmt::{self, Display};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::choices;
use crate::error::{Error, ErrorKind, Result};
use crate::options::quantity::{parse_ratio, parse_size_bytes};

/// How a directory is used.
///
/// ```
/// use spanlog::config::Role;
/// assert_eq!("draining".parse::<Role>()?, Role::Draining);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Role {
    /// Receives new segments.
    #[default]
    ReadWrite,
    /// Receives no new segments, and the store moves its segments to the other directories. Once
    /// empty, the directory can be removed from the store.
    Draining,
    /// Its content is never changed; for file systems that are mounted read-only. Its segments
    /// are never deleted, and neither are any later ones, so use [`Role::Retiring`] if the
    /// directory is writable. Only a follower passes over them, once its leader has deleted them.
    ReadOnly,
    /// For large, slow disks: receives the segments of read-write directories after `cold_after`,
    /// or earlier if their disk is above `clean`. Receives new segments only if those cannot.
    Cold,
    /// Receives no new segments, and keeps those that it has until retention deletes them, like a
    /// path in RocketMQ's `readOnlyCommitLogStorePaths`.
    Retiring,
}

choices!(
    Role, "role":
    ReadWrite = "read-write", Draining = "draining", ReadOnly = "read-only", Cold = "cold",
    Retiring = "retiring",
);

/// Whether a condition must hold for any disk or for all disks. Disks of unknown usage are not
/// counted.
///
/// ```
/// use spanlog::config::Quantifier;
/// assert_eq!("any".parse::<Quantifier>()?, Quantifier::Any);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Quantifier {
    /// At least one disk.
    Any,
    /// Every disk, and there is at least one.
    All,
}

choices!(Quantifier, "quantifier": Any = "any", All = "all");

impl Quantifier {
    /// Returns true if `condition` holds for any or all of `rows`. Returns false if there are no
    /// rows.
    #[doc(hidden)]
    pub fn holds<T>(self, rows: &[T], condition: impl Fn(&T) -> bool) -> bool {
        match self {
            Self::Any => rows.iter().any(condition),
            Self::All => !rows.is_empty() && rows.iter().all(condition),
        }
    }
}

/// Strategy that selects the directory of each new segment.
///
/// ```
/// use spanlog::config::Placement;
/// assert_eq!("free-space".parse::<Placement>()?, Placement::FreeSpace);
/// assert_eq!(Placement::default().to_string(), "rocketmq");
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Placement {
    /// The rule of RocketMQ: the directories are sorted in Java's string order, and the segment
    /// number modulo their count selects one. Each directory gets the same number of segments,
    /// regardless of its size, until its disk usage exceeds the `force` threshold.
    #[default]
    Rocketmq,
    /// In proportion to the free space, so that disks of different sizes fill up together.
    FreeSpace,
    /// By a hash of segment number and directory. Adding a directory to n others changes the choice
    /// for one segment in n + 1, and only in favor of the new directory.
    Hash,
}

choices!(
    Placement, "placement":
    Rocketmq = "rocketmq", FreeSpace = "free-space", Hash = "hash",
);

/// How a store protects its messages against the loss of a disk.
///
/// ```
/// use spanlog::config::Redundancy;
/// assert_eq!("mirror".parse::<Redundancy>()?, Redundancy::Mirror);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Redundancy {
    /// Each message is on one disk.
    #[default]
    None,
    /// Each durable message is on two disks, which takes twice the space.
    Mirror,
    /// Likewise for the newest segments. Up to ten older ones share a parity on a further disk.
    Parity,
}

choices!(Redundancy, "redundancy": None = "none", Mirror = "mirror", Parity = "parity");

impl Redundancy {
    /// Returns the number of files that a new segment has.
    pub(crate) fn copies(self) -> u64 {
        match self {
            Self::None => 1,
            Self::Mirror | Self::Parity => 2,
        }
    }
}

/// The three thresholds of a disk or a capacity, each as a ratio of used space or as free bytes.
///
/// Usage is *above* a threshold if it is strictly greater: a disk that is exactly 90% full is not
/// above 0.90. Likewise, it is above a threshold in free bytes if strictly fewer are free.
///
/// The thresholds may be in any order. Above `refuse`, the other two are in effect too, and so is
/// `clean` above `force`.
///
/// **Hysteresis:** once usage was above a threshold, the threshold remains in effect until usage is
/// at or below the threshold minus `hysteresis`. For a threshold in free bytes, this distance is at
/// most a tenth of these bytes. This prevents the state from changing back and forth while usage is
/// close to a threshold.
///
/// ```
/// use spanlog::config::Thresholds;
/// let thresholds = Thresholds::new().refuse_free_bytes(2 << 30);
/// assert!(thresholds.validate().is_ok());
/// assert!(thresholds.force(85.0).validate().is_err());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Thresholds {
    /// Used ratio above which expired segments are deleted at any hour, not only during
    /// `delete_hours`. Default: 0.75; range: 0.10 to 1.
    pub clean: f64,
    /// Used ratio above which new segments go to other directories; if all disks are above it,
    /// segments are deleted before they expire. Default: 0.85; range: 0.30 to 1.
    pub force: f64,
    /// Used ratio above which the directory receives no new segments; if all disks are above it,
    /// appends are refused. Default: 0.90; range: 0.35 to 1.
    pub refuse: f64,
    /// Unless 0, replaces `clean`, which is then exceeded if fewer bytes are free. Default: 0.
    pub clean_free_bytes: u64,
    /// Unless 0, replaces `force`, which is then exceeded if fewer bytes are free. Default: 0.
    pub force_free_bytes: u64,
    /// Unless 0, replaces `refuse`, which is then exceeded if fewer bytes are free. Default: 0.
    pub refuse_free_bytes: u64,
    /// How far usage must fall below a threshold before the threshold is no longer in effect, as a
    /// ratio. Default: 0.01; range: 0 to 0.05.
    pub hysteresis: f64,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            clean: 0.75,
            force: 0.85,
            refuse: 0.90,
            clean_free_bytes: 0,
            force_free_bytes: 0,
            refuse_free_bytes: 0,
            hysteresis: 0.01,
        }
    }
}

impl Thresholds {
    /// Returns the default thresholds.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the field `clean`.
    #[must_use]
    pub fn clean(mut self, clean: f64) -> Self {
        self.clean = clean;
        self
    }

    /// Sets the field `force`.
    #[must_use]
    pub fn force(mut self, force: f64) -> Self {
        self.force = force;
        self
    }

    /// Sets the field `refuse`.
    #[must_use]
    pub fn refuse(mut self, refuse: f64) -> Self {
        self.refuse = refuse;
        self
    }

    /// Sets the field `clean_free_bytes`.
    #[must_use]
    pub fn clean_free_bytes(mut self, clean_free_bytes: u64) -> Self {
        self.clean_free_bytes = clean_free_bytes;
        self
    }

    /// Sets the field `force_free_bytes`.
    #[must_use]
    pub fn force_free_bytes(mut self, force_free_bytes: u64) -> Self {
        self.force_free_bytes = force_free_bytes;
        self
    }

    /// Sets the field `refuse_free_bytes`.
    #[must_use]
    pub fn refuse_free_bytes(mut self, refuse_free_bytes: u64) -> Self {
        self.refuse_free_bytes = refuse_free_bytes;
        self
    }

    /// Sets the field `hysteresis`.
    #[must_use]
    pub fn hysteresis(mut self, hysteresis: f64) -> Self {
        self.hysteresis = hysteresis;
        self
    }

    /// Checks that every value is in range.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for the first invalid value. The message contains its name, its value
    /// and what is valid.
    pub fn validate(&self) -> Result<()> {
        let lowest = [0.10, 0.30, 0.35];
        for ((name, ratio, free_bytes), low) in self.rows().into_iter().zip(lowest) {
            if free_bytes == 0 {
                check_range(name, ratio, low..=1.0)?;
            }
            check_range(name, free_bytes, 0..=i64::MAX.unsigned_abs())?;
        }
        check_range("hysteresis", self.hysteresis, 0.0..=0.05)
    }

    /// Returns the name, the ratio and the free bytes of each threshold.
    pub(super) fn rows(&self) -> [(&'static str, f64, u64); 3] {
        [
            ("clean", self.clean, self.clean_free_bytes),
            ("force", self.force, self.force_free_bytes),
            ("refuse", self.refuse, self.refuse_free_bytes),
        ]
    }

    /// Changes the thresholds that `text` names. Returns `None` if it is invalid.
    pub(crate) fn change(&mut self, text: &str) -> Option<()> {
        for part in text.split(',') {
            let (name, value) = part.split_once(':')?;
            let (ratio, free_bytes) = match name {
                "clean" => (&mut self.clean, &mut self.clean_free_bytes),
                "force" => (&mut self.force, &mut self.force_free_bytes),
                "refuse" => (&mut self.refuse, &mut self.refuse_free_bytes),
                "hysteresis" => {
                    self.hysteresis = parse_ratio(value).ok()?;
                    continue;
                }
                _ => return None,
            };
            // A size needs its unit: `refuse:90` does not mean 90 bytes.
            if value.trim_end().ends_with('B') {
                *free_bytes = parse_size_bytes(value).ok()?;
                *ratio = 1.0;
            } else {
                *free_bytes = 0;
                *ratio = parse_ratio(value).ok()?;
            }
        }
        Some(())
    }
}

impl Display for Thresholds {
    /// Formats the thresholds as the option `thresholds` accepts them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, ratio, free_bytes) in self.rows() {
            if free_bytes == 0 {
                write!(f, "{name}:{ratio},")?;
            } else {
                write!(f, "{name}:{free_bytes}B,")?;
            }
        }
        write!(f, "hysteresis:{}", self.hysteresis)
    }
}

/// Returns an error if `value` is not in `range`. NaN is in no range.
pub fn check_range<T>(option: &str, value: T, range: RangeInclusive<T>) -> Result<()>
where
    T: PartialOrd + Display,
{
    if range.contains(&value) {
        return Ok(());
    }
    let (low, high) = range.into_inner();
    let message = format!("option {option} is {value}: it must be from {low} to {high}");
    Err(Error::new(ErrorKind::Invalid, message))
}
