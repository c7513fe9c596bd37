//! The options of a store, with range checks. They are the only configuration: the crate reads no
//! environment variables and has no global settings.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::choices;
use crate::error::{Error, ErrorKind, Result};
use crate::quantity::{parse_duration_ms, parse_size_bytes};

mod disks;
mod hours;
mod lists;
pub mod table;

pub use disks::check_range;
pub use disks::{Placement, Quantifier, Role, Thresholds};
pub use hours::DeleteHours;
pub use table::{OptionInfo, OptionKind};

/// Length in bytes of an index entry in a consume queue (`FORMAT.md`, consume queues).
const INDEX_ENTRY_BYTES: u64 = 20;

/// The longest interval: a larger value is probably in the wrong unit.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A directory for segment files, with its own options.
///
/// ```
/// use spanlog::{DirectoryOptions, Role};
/// let old = DirectoryOptions::new("/mnt/old").role(Role::Draining);
/// assert_eq!(old.role, Some(Role::Draining));
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DirectoryOptions {
    /// Path of the directory. Relative paths, symbolic links and trailing slashes are resolved.
    /// It may be a list separated by `:` or `,`; a directory with these characters in its name
    /// must exist.
    pub path: PathBuf,
    /// How the directory is used: `read-write`, `draining` or `read-only`. Default: its registered
    /// role, or `read-write` for a new directory.
    pub role: Option<Role>,
    /// Disk usage thresholds of this directory. Default: the store's `thresholds`.
    pub thresholds: Option<Thresholds>,
}

impl DirectoryOptions {
    /// Creates the options of the directory at `path`, with its registered role and the store's
    /// thresholds.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), role: None, thresholds: None }
    }

    /// Sets the field `role`.
    #[must_use]
    pub fn role(mut self, role: Role) -> Self {
        self.role = Some(role);
        self
    }

    /// Sets the field `thresholds`.
    #[must_use]
    pub fn thresholds(mut self, thresholds: Thresholds) -> Self {
        self.thresholds = Some(thresholds);
        self
    }

    /// Checks that the path is not empty and the thresholds are in range.
    #[doc(hidden)]
    pub fn validate(&self) -> Result<()> {
        if self.path.as_os_str().is_empty() {
            return Err(Error::new(ErrorKind::Invalid, "the directory path is empty"));
        }
        let own = self.thresholds.as_ref().map_or(Ok(()), Thresholds::validate);
        own.map_err(|error| error.at(&self.path))
    }

    /// Parses `PATH` or `PATH=SETTING,...`, where a setting is a role or a threshold, as in
    /// `/mnt/a=draining,force:80%`. Other thresholds are those of `defaults`. The text after the
    /// last `=` is part of the path if it contains a slash: to use a directory named `a=b`, write
    /// `a=b/`.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for an empty path or an unknown setting.
    ///
    /// ```
    /// use spanlog::{DirectoryOptions, Role, Thresholds};
    /// let old = DirectoryOptions::parse("/mnt/old=draining", Thresholds::default())?;
    /// assert_eq!(old, DirectoryOptions::new("/mnt/old").role(Role::Draining));
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn parse(text: impl AsRef<OsStr>, defaults: Thresholds) -> Result<Self> {
        let bytes = text.as_ref().as_bytes();
        let at = bytes.iter().rposition(|&byte| byte == b'=');
        let settings = at.map(|at| &bytes[at + 1..]).filter(|settings| !settings.contains(&b'/'));
        let path = settings.map_or(bytes, |settings| &bytes[..bytes.len() - settings.len() - 1]);
        let mut directory = Self::new(OsStr::from_bytes(path));
        directory.validate()?;
        let mut thresholds = defaults;
        for setting in settings.iter().flat_map(|settings| settings.split(|&byte| byte == b',')) {
            let setting = String::from_utf8_lossy(setting);
            if !setting.contains(':') {
                directory.role = Some(setting.parse()?);
            } else if thresholds.change(&setting).is_none() {
                let expected = "clean:RATIO, force:RATIO, refuse:RATIO or floor:SIZE";
                let message = format!("threshold is {setting:?}: it must be {expected}");
                return Err(Error::new(ErrorKind::Invalid, message));
            }
        }
        directory.thresholds = (thresholds != defaults).then_some(thresholds);
        Ok(directory)
    }
}

impl<P: AsRef<Path>> From<P> for DirectoryOptions {
    fn from(path: P) -> Self {
        Self::new(path.as_ref())
    }
}

/// When appended records are flushed to disk. `append_durable` always returns after its own record
/// is flushed.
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
        /// Time after the last flush at which the next one starts, in milliseconds. Default: 500,
        /// as in RocketMQ; range: 1 to 86,400,000 (one day).
        interval_ms: u64,
        /// Number of bytes appended after the last flush at which the next one starts. Default: 16
        /// MiB; range: 1 to 2^63 - 1.
        bytes: u64,
    },
    /// Appends return after their records are flushed. Concurrent appends share one flush.
    Group,
}

impl Default for Durability {
    fn default() -> Self {
        Self::Async { interval_ms: 500, bytes: 16 << 20 }
    }
}

impl Durability {
    /// Parses `group`, `async`, or `async=` with both limits.
    fn from_text(text: &str) -> Option<Self> {
        match text.split_once('=') {
            None if text == "group" => Some(Self::Group),
            None if text == "async" => Some(Self::default()),
            Some(("async", limits)) => {
                let (interval, bytes) = limits.split_once(',')?;
                Some(Self::Async {
                    interval_ms: parse_duration_ms(interval).ok()?,
                    bytes: parse_size_bytes(bytes).ok()?,
                })
            }
            _ => None,
        }
    }
}

/// How a store handles corrupt records before the end of the log, when it is opened and when it is
/// read.
///
/// ```
/// use spanlog::OnDamage;
/// assert_eq!("skip".parse::<OnDamage>()?, OnDamage::Skip);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnDamage {
    /// Fails with [`ErrorKind::Corrupt`] and the path and position of the corrupt record.
    #[default]
    Refuse,
    /// Skips corrupt records and keeps those before and after them. If the disk cannot read a
    /// range, the first read fails with that range, and later reads skip it.
    Skip,
    /// Truncates the log before the first corrupt record, as RocketMQ does. All later records are
    /// lost.
    Truncate,
}

choices!(OnDamage, "on_damage": Refuse = "refuse", Skip = "skip", Truncate = "truncate");

/// Defines a structure with the options of the engine, and with further rows of [`option_table!`].
/// The types of all rows must be in scope. Options that only tune a store come last.
#[macro_export]
macro_rules! store_options {
($(#[$about:meta])* $options:ident; $($rows:tt)*) => { $crate::option_table! {
    $(#[$about])*
    $options, directories: "Directories for segment files; for an existing store, give either none \
        or all that it has. Default: the registered directories, or `commitlog` in the root of a \
        new store.";

    /// How the directory of each new segment is chosen: `rocketmq` (round-robin), `free-space` (in
    /// proportion to free space) or `hash` (rendezvous hashing).
    placement: Placement = "rocketmq";
    /// Length of the segment files of a new store; an existing store keeps its length. 0 selects
    /// it by the size of the smallest disk: from 8 MiB to RocketMQ's 1 GiB, which disks of 32 GiB
    /// and more get.
    segment_size: u64 = "0B" from "4KiB" to "2147483647";
    /// Whether to maintain an index of message keys in RocketMQ's format; without it, a search by
    /// key reads the whole log.
    key_index: bool = "true";
    /// When appended records are flushed to disk: `group` (before an append returns; concurrent
    /// appends share a flush) or `async` (later: every 500 ms or 16 MiB, as in RocketMQ, or with
    /// other limits as in `async=50ms,1MiB`).
    durability: Durability = "async";
    /// Disk usage thresholds of the root and of directories without their own: expired segments are
    /// deleted above `clean`, other segments above `force`, and appends are refused above `refuse`.
    /// `floor` is free space to keep on each disk.
    thresholds: Thresholds = "clean:75%,force:85%,refuse:90%,floor:0B";
    /// Whether `any` disk or `all` disks must be above `clean` for expired segments to be deleted
    /// outside `delete_hours`.
    clean_on: Quantifier = "any";
    /// Whether `any` writable disk or `all` of them must be above `force` for segments to be
    /// deleted before they expire.
    force_on: Quantifier = "all";
    /// Whether `any` writable disk or `all` of them must be above `refuse` for appends to be
    /// refused.
    refuse_on: Quantifier = "all";
    /// Whether reads fail with the error `full` too while appends are refused because of `refuse`;
    /// only cursors with a hold continue, because cleaning waits for them.
    refuse_reads: bool = "false";
    /// Time for which a segment is kept after its last record was stored.
    retention: Duration = "72h";
    /// Hours of the day, in local time, during which expired segments are deleted even if no disk
    /// is above `clean`: from 0 to 23 and separated by semicolons, as in `4;16`, or `never`.
    delete_hours: DeleteHours = "4";
    /// Whether segments may be deleted before they expire when disks are above `force`; if not,
    /// appends are refused once the disks are full.
    forced_clean: bool = "true";
    /// Whether each record contains a checksum of the whole record, in addition to that of the
    /// body.
    record_checksum: bool = "true";
    /// Maximum length of a message body; a record must also fit into one segment.
    max_body: u64 = "4MiB" from "1B" to "2147483647";
    /// IP address and port stored in every record and message id as those of the broker.
    store_host: SocketAddr = "127.0.0.1:10911";
    /// How to handle corrupt records before the end of the log: `refuse` (fail), `skip` (continue
    /// after them) or `truncate` (delete everything after them).
    on_damage: OnDamage = "refuse";
    /// Whether the store opens although directories or segments are missing; reads of the missing
    /// ranges then fail with the error `offline`.
    allow_offline: bool = "false";
    /// Whether to take over the segment directories if the store's registry is missing or corrupt,
    /// or if the store is a copy whose original still uses them.
    adopt: bool = "false";
    /// Whether to open the store read-only, even while another process writes to it; nothing on
    /// disk changes, and `create` is ignored.
    read_only: bool = "false";
    /// Whether to create the store if it does not exist.
    create: bool = "true";
    /// Whether the store runs its background tasks in threads of its own; otherwise the caller runs
    /// them by calling `run`.
    background: bool = "true";
    /// The delays of the levels with which a RocketMQ broker has stored messages, starting with
    /// level 1: its `messageDelayLevel`.
    delay_levels: Vec<Duration> = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h";
    $($rows)*
    /// Length of the consume queue files of a new store, a multiple of 20 bytes (the length of an
    /// index entry); an existing store keeps its length.
    queue_file_size: u64 = "6MB" from "20B" to "2147483647";
    /// Number of hash slots in each key index file; changing it rebuilds the index. `auto` selects
    /// that of the existing index, or 5,000,000 per GiB of segment length for a new one.
    index_slots: Option<u32> = "auto" from "1" to "536870811";
    /// Number of entries in each key index file; changing it rebuilds the index. `auto` selects
    /// that of the existing index, or 20,000,000 per GiB of segment length for a new one.
    index_entries: Option<u32> = "auto" from "2" to "107374082";
    /// Maximum number of files that are mapped or open at a time; Linux allows a process 65,530
    /// mappings by default.
    max_maps: usize = "1024" from "4" to "60000";
    /// Maximum number of bytes after the end of the log whose memory pages are prefaulted, so that
    /// frequent appends do not wait for page faults.
    prefault: u64 = "64MiB" from "0B" to "2147483647";
    /// Minimum time between two checkpoints; recovery after a crash starts at the last one.
    checkpoint_interval: Duration = "1s" from "10ms" to "1d";
    /// Growth of the log that justifies the writes of a checkpoint; a quarter is added for each
    /// queue with new messages. With 0, every change does.
    checkpoint_bytes: u64 = "256KiB" from "0B" to "1GiB";
    /// Time between two measurements of disk usage; near a threshold they are up to ten times as
    /// frequent.
    probe_interval: Duration = "10s" from "10ms" to "1d";
    /// Time between the starts of two cleaning rounds.
    clean_interval: Duration = "10s" from "10ms" to "1d";
    /// Maximum number of segments deleted before they expire in one cleaning round.
    max_forced_per_round: u32 = "10" from "1" to "4294967295";
} };
}

store_options! {
    /// The options of an engine: those of a store, without the options of its features.
    Options;
}

impl Options {
    /// Checks that every value is in range. Opening a store does this too, and also checks that the
    /// directories exist and are distinct.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for the first option that is out of range. The message contains its
    /// name, its value and the valid range.
    pub fn validate(&self) -> Result<()> {
        self.thresholds.validate()?;
        self.directories.iter().try_for_each(DirectoryOptions::validate)?;
        self.check_ranges()?;
        check_range("delay_levels.len", self.delay_levels.len(), 1..=table::MAX_DELAY_LEVELS)?;
        if let Durability::Async { interval_ms, bytes } = self.durability {
            check_range("durability.interval_ms", interval_ms, 1..=DAY_MS)?;
            check_range("durability.bytes", bytes, 1..=i64::MAX.unsigned_abs())?;
        }
        if !self.queue_file_size.is_multiple_of(INDEX_ENTRY_BYTES) {
            return Err(multiple("queue_file_size", self.queue_file_size, INDEX_ENTRY_BYTES));
        }
        Ok(())
    }

    /// Returns the thresholds of a directory: its own, or the store's.
    #[must_use]
    pub fn thresholds_of(&self, directory: &DirectoryOptions) -> Thresholds {
        directory.thresholds.unwrap_or(self.thresholds)
    }
}

/// Returns a duration in milliseconds, limited to 2^63 - 1.
pub fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX).min(i64::MAX.unsigned_abs())
}

/// Returns the error for an option that is not a multiple of `unit`.
pub fn multiple(name: &str, value: u64, unit: u64) -> Error {
    let message = format!("option {name} is {value}: it must be a multiple of {unit}");
    Error::new(ErrorKind::Invalid, message)
}
