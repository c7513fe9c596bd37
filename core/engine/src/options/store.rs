//! The table of the engine's options.

use std::net::SocketAddr;
use std::time::Duration;

use super::value::MAX_DELAY_LEVELS;
use super::{
    Compression, DeleteHours, DirectoryOptions, Durability, OnDamage, Placement, Quantifier,
    Redundancy, Thresholds, check_range, millis,
};
use crate::error::{Error, ErrorKind, Result};

/// Length in bytes of an index entry in a consume queue (`FORMAT.md`, consume queues).
const INDEX_ENTRY_BYTES: u64 = 20;

/// The smallest capacity in bytes. The files of the cursors and the reserve take more than half.
const MIN_CAPACITY_BYTES: u64 = 4 << 20;

/// The longest interval: a larger value is probably in the wrong unit.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Calls [`option_table!`](crate::option_table) with the rows of the engine and any further rows.
///
/// The arguments are the documentation of the structure, its name and a semicolon, and the further
/// rows. They are inserted before the options that only tune a store. The types of all rows must be
/// in scope.
#[macro_export]
macro_rules! store_options {
($(#[$about:meta])* $options:ident; $($rows:tt)*) => { $crate::option_table! {
    $(#[$about])*
    $options, directories: "Directories for the segment files of a new store. An existing store \
        uses its saved ones, and warns of others. Default: `commitlog` in the root.";

    /// How the directory of each new segment is chosen: `rocketmq` (round-robin), `free-space` (in
    /// proportion to free space) or `hash` (rendezvous hashing).
    placement: Placement = "rocketmq";
    /// How messages are protected against the loss of a disk: `none`, `mirror` (each durable
    /// message is on two disks, which takes twice the space) or `parity` (which also survives any
    /// one disk, for a tenth more space on twelve). Existing segments follow in the background.
    redundancy: Redundancy = "none";
    /// Length of the segment files of a new store; an existing store keeps its length. 0 selects
    /// it by the size of the smallest disk: from 8 MiB to RocketMQ's 1 GiB, which disks of 32 GiB
    /// and more get. It selects at most a sixteenth of the `capacity`.
    segment_size: u64 = "0B" from "4KiB" to "2147483647" in Creation;
    /// Whether to maintain an index of message keys in RocketMQ's format; without it, a search by
    /// key reads the whole log.
    key_index: bool = "true" in Reopen;
    /// When appended records are flushed to disk: `group` (before an append returns; concurrent
    /// appends share a flush) or `async` (later: every 500 ms or 16 MiB, as in RocketMQ, or with
    /// other limits as in `async=50ms,1MiB`).
    durability: Durability = "async";
    /// Maximum space for the files of the store; 0 selects no limit. With a capacity, the
    /// thresholds apply to it instead of the disks: a disk then counts only when it is nearly out
    /// of space, and causes unexpired messages to be deleted only if the indexes fill it. It can be
    /// lowered at any time, down to 4 MiB.
    capacity: u64 = "0B";
    /// Usage thresholds of the capacity, or without one, of the disks of the root and of
    /// directories without their own: expired segments are deleted above `clean`, other segments
    /// above `force`, and appends are refused above `refuse`. Each is a used ratio, or free space
    /// as in `refuse:2GiB`.
    thresholds: Thresholds = "clean:75%,force:85%,refuse:90%";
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
    /// Time for which a segment is kept after its last record was stored. With `unlimited`, only
    /// `trim` and the retention of topics delete segments, and appends are refused once the disks
    /// are full.
    retention: Duration = "72h";
    /// Hours of the day, in local time, during which expired segments are deleted even if no disk
    /// is above `clean`: from 0 to 23 and separated by semicolons, as in `4;16`, or `never`.
    delete_hours: DeleteHours = "4";
    /// Whether segments may be deleted before they expire when disks are above `force`; if not,
    /// appends are refused once the disks are full.
    forced_clean: bool = "true";
    /// Time for which the id of a message is remembered, so that an append with the same topic and
    /// id stores nothing.
    id_window: Duration = "10m" from "1s" to "365d";
    /// Age at which a segment moves to a directory with the role `cold`, if there is one.
    cold_after: Duration = "24h";
    /// Maximum number of bytes per second that are copied to move segments between directories, or
    /// to rebuild their redundancy; 0 selects no limit.
    move_rate: u64 = "100MiB";
    /// Time in which the store reads its whole log from the disks once, to find damage and to
    /// repair the indexes; 0 or `unlimited` turns that off.
    scrub_interval: Duration = "30d";
    /// Whether each record contains a checksum of the whole record, in addition to that of the
    /// body.
    record_checksum: bool = "true" in Reopen;
    /// How the bodies of new messages are compressed: `none`, `lz4` (faster) or `zlib` (smaller).
    /// Readers get the original body. Bodies of less than 256 bytes, and those that shrink by less
    /// than an eighth, are stored as they are.
    compression: Compression = "none";
    /// Maximum length of a message body; a record must also fit into one segment.
    max_body: u64 = "4MiB" from "1B" to "2147483647" in Reopen;
    /// IP address and port stored in every record and message id as those of the broker.
    store_host: SocketAddr = "127.0.0.1:10911" in Reopen;
    /// How to handle corrupt records before the end of the log: `refuse` (fail), `skip` (continue
    /// after them) or `truncate` (delete everything after them).
    on_damage: OnDamage = "refuse" in Opening;
    /// Whether the store opens whatever directories or segments are missing, even if it cannot
    /// append then. Without it, a store opens if it can continue without the missing directories.
    /// Reads of their messages fail with the error `offline`.
    allow_offline: bool = "false" in Opening;
    /// Whether to take over the segment directories if the store's registry is missing or corrupt,
    /// or if the store is a copy whose original still uses them. The given directories are added,
    /// and get the given roles. A new root gets the options of the old one from them.
    adopt: bool = "false" in Opening;
    /// Whether to open the store read-only, even while another process writes to it; nothing on
    /// disk changes, and `create` is ignored.
    read_only: bool = "false" in Opening;
    /// Whether to create the store if it does not exist.
    create: bool = "true" in Opening;
    /// Whether the store runs its background tasks in threads of its own; otherwise the caller runs
    /// them by calling `run`.
    background: bool = "true" in Opening;
    /// The delays of the levels with which a RocketMQ broker has stored messages, starting with
    /// level 1: its `messageDelayLevel`.
    delay_levels: Vec<Duration> = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h"
        in Reopen;
    /// Whether several processes may have the store open for writing, so that the command `spanlog`
    /// works beside a program. One of them serves the others, and another one takes over when it
    /// ends.
    shared: bool = "false" in Reopen;
    $($rows)*
    /// Length of the consume queue files of a new store, a multiple of 20 bytes (the length of an
    /// index entry). A `capacity` below 12 GB reduces the default. An existing store keeps its
    /// length, unless the expired entries in its files take a sixteenth of its capacity.
    queue_file_size: u64 = "6MB" from "20B" to "2147483647" in Creation;
    /// Number of hash slots in each key index file; changing it rebuilds the index. `auto` selects
    /// that of the existing index, or 5,000,000 per GiB of segment length for a new one. A small
    /// `capacity` lowers it.
    index_slots: Option<u32> = "auto" from "1" to "536870811" in Reopen;
    /// Number of entries in each key index file; changing it rebuilds the index. `auto` selects
    /// that of the existing index, or 20,000,000 per GiB of segment length for a new one. A small
    /// `capacity` lowers it.
    index_entries: Option<u32> = "auto" from "2" to "107374082" in Reopen;
    /// Whether messages that are read refer to the mapped files instead of being copied. Reads are
    /// faster, but a message keeps the space of its file, and the process ends with `SIGBUS` if a
    /// disk fails under one.
    zero_copy: bool = "false" in Opening;
    /// Maximum number of files that are mapped or open at a time; Linux allows a process 65,530
    /// mappings by default.
    max_maps: usize = "1024" from "4" to "60000" in Opening;
    /// Maximum number of bytes after the end of the log whose memory pages are prefaulted, so that
    /// frequent appends do not wait for page faults.
    prefault: u64 = "64MiB" from "0B" to "2147483647" in Opening;
    /// Minimum time between two checkpoints; recovery after a crash starts at the last one.
    checkpoint_interval: Duration = "1s" from "10ms" to "1d" in Opening;
    /// Growth of the log that justifies the writes of a checkpoint; a quarter is added for each
    /// queue with new messages. With 0, every change does; a new segment always does.
    checkpoint_bytes: u64 = "256KiB" from "0B" to "1GiB" in Opening;
    /// Time between two measurements of disk usage; near a threshold they are up to ten times as
    /// frequent.
    probe_interval: Duration = "10s" from "10ms" to "1d";
    /// Time between the starts of two cleaning rounds while there is enough space.
    clean_interval: Duration = "10s" from "10ms" to "1d";
    /// Maximum number of segments deleted before they expire in one cleaning round; if more space
    /// is needed, the next round starts at once.
    max_forced_per_round: u32 = "10" from "1" to "4294967295";
} };
}

store_options! {
    /// The options of an engine.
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
        self.check_capacity()?;
        check_range("delay_levels.len", self.delay_levels.len(), 1..=MAX_DELAY_LEVELS)?;
        if let Durability::Async { interval, bytes } = self.durability {
            check_range("durability.interval in ms", millis(interval), 1..=DAY_MS)?;
            check_range("durability.bytes", bytes, 1..=i64::MAX.unsigned_abs())?;
        }
        if !self.queue_file_size.is_multiple_of(INDEX_ENTRY_BYTES) {
            return Err(multiple("queue_file_size", self.queue_file_size, INDEX_ENTRY_BYTES));
        }
        Ok(())
    }

    /// Checks that the capacity, if there is one, has room for a store and for its thresholds.
    fn check_capacity(&self) -> Result<()> {
        let capacity = self.capacity;
        if capacity == 0 {
            return Ok(());
        }
        if capacity < MIN_CAPACITY_BYTES {
            let text = format!("option capacity is {capacity}: it must be 0 or at least 4 MiB");
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let rows = self.thresholds.rows();
        let Some((name, _, free_bytes)) = rows.into_iter().find(|row| row.2 >= capacity) else {
            return Ok(());
        };
        let text = format!(
            "threshold {name} is {free_bytes} free bytes: it must be less than the capacity of \
             {capacity}, to which it applies"
        );
        Err(Error::new(ErrorKind::Invalid, text))
    }

    /// Returns true if segments may be deleted before they expire.
    #[must_use]
    pub fn may_force(&self) -> bool {
        self.forced_clean && self.retention != Duration::MAX
    }
}

/// Returns the error for an option that is not a multiple of `unit`.
pub fn multiple(name: &str, value: u64, unit: u64) -> Error {
    let message = format!("option {name} is {value}: it must be a multiple of {unit}");
    Error::new(ErrorKind::Invalid, message)
}
