//! Options of a record queue.

use std::path::Path;
use std::time::Duration;

use spanlog_engine::directory::NO_QUEUE_FILES;
use spanlog_engine::disk::OsDisk;
use spanlog_engine::error::Result;
use spanlog_engine::files::with_remedy;
use spanlog_engine::options::value::{duration, duration_text};
use spanlog_engine::options::{
    DirectoryOptions, OptionKind, Options as EngineOptions, Placement, Thresholds, check_range,
    millis, multiple,
};
use spanlog_engine::{option_table, values};

use crate::options::saved_options;
use crate::queue::frame::{MAX_FRAME_BODY_BYTES, frame_bytes};

/// Segment lengths are multiples of this page size.
const PAGE_BYTES: u64 = 4096;

/// Minimum number of segment files, and of mapped segments.
const MIN_SEGMENTS: u64 = 4;

/// Maximum number of segments. Each takes two bytes of memory.
const MAX_SEGMENTS: u64 = 1 << 24;

/// Maximum of all intervals.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Policy for pushes to a full queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnFull {
    /// Fails immediately with `Full`.
    #[default]
    Refuse,
    /// Waits until readers have acknowledged enough records. Fails with `Full` if that
    /// takes longer than this duration.
    Block(Duration),
    /// Drops the oldest segment with all its records. Readers that have not acknowledged these
    /// records get `Gone` once, and [`QueueStat::dropped`](crate::report::QueueStat::dropped)
    /// counts them.
    DropOldest,
}

/// When pushed records are flushed to the device.
///
/// The crash of a process loses no records. A power loss can lose those that were not flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueDurability {
    /// Records are flushed only by [`Queue::flush`](crate::Queue::flush) and
    /// [`Queue::close`](crate::Queue::close). Otherwise the operating system decides when to write
    /// them.
    None,
    /// Flushes in the background once either limit is reached since the last flush.
    Async {
        /// Time, from 1 ms to one day.
        interval: Duration,
        /// Number of records, at least 1.
        records: u64,
    },
    /// A push returns once its records are durable. Concurrent pushes share a flush. Readers may
    /// see a record shortly before it is durable.
    Group,
    /// Each push flushes its own records. Readers see only durable records.
    Each,
}

impl Default for QueueDurability {
    /// Returns an interval of one second or 10,000 records.
    fn default() -> Self {
        Self::Async { interval: Duration::from_secs(1), records: 10_000 }
    }
}

impl QueueDurability {
    fn to_text(value: &Self) -> String {
        match *value {
            Self::None => "none".into(),
            Self::Group => "group".into(),
            Self::Each => "each".into(),
            _ if *value == Self::default() => "async".into(),
            Self::Async { interval, records } => {
                format!("async={},{records}", duration_text(&interval))
            }
        }
    }

    /// Parses a name. `async=` can be followed by both limits.
    fn from_text(text: &str) -> Option<Self> {
        match text.split_once('=') {
            None => Some(match text {
                "none" => Self::None,
                "async" => Self::default(),
                "group" => Self::Group,
                "each" => Self::Each,
                _ => return None,
            }),
            Some(("async", limits)) => {
                let (interval, records) = limits.split_once(',')?;
                Some(Self::Async { interval: duration(interval)?, records: records.parse().ok()? })
            }
            _ => None,
        }
    }
}

impl OnFull {
    fn to_text(value: &Self) -> String {
        match value {
            Self::Refuse => "refuse".into(),
            Self::DropOldest => "drop-oldest".into(),
            Self::Block(timeout) => format!("block={}", duration_text(timeout)),
        }
    }

    /// Parses a name. `block=` is followed by a duration.
    fn from_text(text: &str) -> Option<Self> {
        match text {
            "refuse" => Some(Self::Refuse),
            "drop-oldest" => Some(Self::DropOldest),
            "block=unlimited" => Some(Self::Block(Duration::MAX)),
            _ => text.strip_prefix("block=").and_then(duration).map(Self::Block),
        }
    }
}

values! {
    for QueueOptions;
    OnFull: OptionKind::Choice(&["refuse", "drop-oldest", "block=DURATION"]), Self::from_text,
        Self::to_text;
    QueueDurability: OptionKind::Choice(
        &["none", "async", "async=DURATION,NUMBER", "group", "each"]
    ), Self::from_text, Self::to_text;
}

option_table! {
    /// Options for opening a [`Queue`](crate::Queue). Opening fails if a value is out of range;
    /// values are never clamped. Most are saved, like [those of a store](crate::Options).
    ///
    /// ```
    /// use spanlog::config::OnFull;
    /// use spanlog::QueueOptions;
    /// let mut options = QueueOptions::new().on_full(OnFull::DropOldest);
    /// options.set("capacity", "256MiB")?;
    /// options.validate()?;
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[non_exhaustive]
    QueueOptions, directories: "Directories for the segment files of a new queue. An existing \
        queue uses its saved ones, and warns of others. Default: `segments` in the root.";

    /// How the directory of each new segment is chosen: `rocketmq` (round-robin), `free-space` (in
    /// proportion to free space) or `hash` (rendezvous hashing).
    placement: Placement = "rocketmq";
    /// Length of the segment files of a new queue, a multiple of 4096 bytes; an existing queue
    /// keeps its length.
    segment_size: u64 = "2MiB" from "4KiB" to "1GiB" in Creation;
    /// Maximum total length of the segment files. 0 selects no limit; otherwise there must be space
    /// for at least 4 segments. It may be less than the records take: the queue is then full until
    /// readers have acknowledged enough.
    capacity: u64 = "500MiB";
    /// Maximum length of a record, which can span several segments, but must fit into the capacity
    /// less one segment.
    max_record: u64 = "4MiB" from "1B" to "2147483647";
    /// Whether popped records refer to the mapped files instead of being copied. Pops are faster,
    /// but a record keeps its file from being reused, and the process ends with `SIGBUS` if a disk
    /// fails under one.
    zero_copy: bool = "false" in Opening;
    /// Maximum number of segments mapped into memory at a time. Only a push of a longer record
    /// exceeds it, because all segments of the record are mapped together.
    max_maps: usize = "16" from "4" to "60000" in Opening;
    /// What a push does if the queue is full: `refuse` (fail), `drop-oldest` (delete the oldest
    /// segment with all its records) or wait for readers, as in `block=10s`.
    on_full: OnFull = "refuse";
    /// When pushed records are flushed to disk: `none` (when the operating system decides),
    /// `async` (every second or 10,000 records, or with other limits as in `async=50ms,100`),
    /// `group` (before a push returns; concurrent pushes share a flush) or `each` (before a push
    /// returns, with its own flush).
    durability: QueueDurability = "async";
    /// Disk usage thresholds, each a used ratio or free space as in `refuse:2GiB`. A directory
    /// above `force` takes no new segment file while another one can; once all are above `refuse`,
    /// pushes that need a new file fail. The default ones apply only without a `capacity`: with
    /// one, a disk counts only when it is nearly out of space.
    thresholds: Thresholds = "clean:75%,force:85%,refuse:90%";
    /// Whether to only look at the records that the queue has when it is opened. This takes no lock
    /// and changes no file: new readers are not saved, and pushes and acknowledgements fail.
    read_only: bool = "false" in Opening;
    /// Whether to create the queue if it does not exist.
    create: bool = "true" in Opening;
    /// Whether background threads preallocate segments and flush; otherwise the caller runs these
    /// tasks by calling `run`.
    background: bool = "true" in Opening;
}

impl QueueOptions {
    /// Returns the maximum number of segment files.
    #[must_use]
    pub(super) fn segments(&self) -> u64 {
        if self.capacity == 0 { MAX_SEGMENTS } else { self.capacity / self.segment_size }
    }

    /// Returns the maximum body length in bytes that the options and the capacity allow.
    #[must_use]
    pub(super) fn record_limit(&self) -> u64 {
        // One segment less, because a record can start in the middle of a segment.
        let available = (self.segments() - 1).saturating_mul(self.segment_size);
        let available = available.min(MAX_FRAME_BODY_BYTES + 1);
        self.max_record.min(available - frame_bytes(0))
    }

    /// Checks that every option is in range. [`Queue::open`](crate::Queue::open) does this too.
    ///
    /// # Errors
    /// `Invalid` with the first option that is out of range, its value and the allowed
    /// range.
    pub fn validate(&self) -> Result<()> {
        self.thresholds.validate()?;
        self.directories.iter().try_for_each(DirectoryOptions::validate)?;
        self.check_ranges()?;
        if !self.segment_size.is_multiple_of(PAGE_BYTES) {
            return Err(multiple("segment_size", self.segment_size, PAGE_BYTES));
        }
        if self.capacity > 0 {
            let min = MIN_SEGMENTS * self.segment_size;
            let max = MAX_SEGMENTS * self.segment_size;
            check_range("capacity", self.capacity, min..=max).map_err(|error| {
                error.with_advice("the range follows from the option segment_size")
            })?;
        }
        if let QueueDurability::Async { interval, records } = self.durability {
            check_range("durability.interval in ms", millis(interval), 1..=DAY_MS)?;
            check_range("durability.records", records, 1..=u64::MAX)?;
        }
        Ok(())
    }

    /// Returns the options that are saved with the queue at `root`, without opening it. Returns
    /// `None` if there is no queue, or if it has none yet.
    ///
    /// # Errors
    /// `Corrupt`, `Version` or `Io` if their file cannot be used.
    pub fn saved(root: impl AsRef<Path>) -> Result<Option<Self>> {
        saved_options(&OsDisk::for_store(&root)?, root.as_ref()).map_err(with_remedy)
    }

    /// Returns the options of an engine that set up the directories and the disk policy.
    pub(super) fn engine_options(&self) -> EngineOptions {
        // The queue enforces its capacity itself, so other thresholds can only mean its disks.
        let capacity = if self.thresholds == Thresholds::default() { self.capacity } else { 0 };
        let mut options = EngineOptions::new()
            .capacity(capacity)
            .placement(self.placement)
            .segment_size(self.segment_size)
            .queue_file_size(NO_QUEUE_FILES)
            .thresholds(self.thresholds)
            .forced_clean(false)
            .read_only(self.read_only)
            .create(self.create);
        options.directories.clone_from(&self.directories);
        options
    }
}
