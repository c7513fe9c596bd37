//! A directory, as the disk policy sees it.

use std::fmt;
use std::path::PathBuf;

use super::capacity::Capacity;
use super::usage::{Pressure, Usage, pressure};
use crate::base::offsets::Position;
use crate::options::{Role, Thresholds};

/// A directory for segment files, or the root directory of the store.
#[derive(Clone, Debug, PartialEq)]
pub struct Directory {
    /// Id, unique within the store.
    pub id: u64,
    /// Canonical path, or the last known path if the directory is offline.
    pub path: PathBuf,
    /// How the directory is used.
    pub role: Role,
    /// Its segment files from this position on are not a part of the log: see `directory/cut.rs`.
    pub cut: Option<Position>,
    /// The number of its latest cut, even if that was applied, or 0. Each cut has a higher one.
    pub cut_number: u64,
    /// The bases of its files that were found to be segments of the log despite the cut.
    pub exempt_from_cut: Vec<Position>,
    /// Whether this is the store's root, which contains the consume queues and no segments.
    /// `clean_on` and `refuse_on` do not apply to it: its disk triggers cleaning and refusal by
    /// itself.
    pub is_root: bool,
    /// Thresholds of the directory: its own, or the store's.
    pub thresholds: Thresholds,
    /// Device number of its file system. Directories with the same number share its space.
    pub device: u64,
    /// The number of the disk below that file system, if it is known.
    pub whole_disk: Option<u64>,
    /// Its inode number when it was found.
    pub inode: u64,
    /// The reason why the directory is offline, if it is: it is missing, or its disk is read-only,
    /// fails or hangs. It takes no segments then. Each probe updates this, in both directions.
    pub offline: Option<String>,
    /// Whether its files can be read although it is offline.
    pub serves_reads: bool,
    /// The reason why its disk counts as much slower than the others, if it does.
    pub slow: Option<String>,
    /// Usage of its disk at the last probe, if known.
    pub usage: Option<Usage>,
    /// Whether its disk was below `clean` when it was last online.
    pub had_room: bool,
    /// Usage set by the caller, which replaces that of the file system.
    pub usage_override: Option<Usage>,
    /// Pressure on its disk at the last probe, or [`Pressure::None`] before the first one.
    pub pressure: Pressure,
    /// Whether it can take the next segment, as of the last probe.
    pub takes_segments: bool,
    /// The bytes that a new segment takes once it is filled, or 0 if it receives none. A disk
    /// without room for one counts as above `force`, whatever its thresholds are.
    pub segment_len: u64,
    /// Whether its thresholds apply to the capacity of the store, and not to its disk.
    pub has_capacity: bool,
    /// The use of the store's capacity. Only the root has it, and only if there is a capacity.
    pub capacity: Option<Capacity>,
    /// The space on its disk that the indexes give back if their segments are deleted, in bytes.
    /// Only the root has any, and it is only measured above `force`.
    pub deletable_index_bytes: u64,
    /// The space of the index files that were deleted above `force` and have not given it back, for
    /// example because a snapshot has them, in bytes.
    pub unfreed_index_bytes: u64,
}

/// With a capacity, a disk keeps this share of its size free in addition to a segment, for indexes
/// and for other programs.
const SPARE_SHARE: u128 = 64;

/// The limit of that share, in bytes.
const MAX_SPARE_BYTES: u128 = 64 << 20;

impl Directory {
    /// Returns true if its file for the segment at `base` is not a part of the log.
    pub(crate) fn is_cut(&self, base: Position) -> bool {
        self.cut.is_some_and(|cut| cut <= base) && !self.exempt_from_cut.contains(&base)
    }

    /// Creates an online directory that was not probed yet, with the default thresholds.
    #[must_use]
    pub fn new(id: u64, path: impl Into<PathBuf>, role: Role) -> Self {
        Self {
            id,
            path: path.into(),
            role,
            cut: None,
            cut_number: 0,
            exempt_from_cut: Vec::new(),
            is_root: false,
            thresholds: Thresholds::default(),
            device: 0,
            whole_disk: None,
            inode: 0,
            offline: None,
            serves_reads: false,
            slow: None,
            usage: None,
            had_room: false,
            usage_override: None,
            pressure: Pressure::None,
            takes_segments: false,
            segment_len: 0,
            has_capacity: false,
            capacity: None,
            deletable_index_bytes: 0,
            unfreed_index_bytes: 0,
        }
    }

    /// Returns true if the directory is online.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.offline.is_none()
    }

    /// Returns true if the directory is offline, and its files cannot be read.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.offline.is_some() && !self.serves_reads
    }

    /// Returns true if the role of the directory lets it receive new segments.
    pub(crate) fn has_writing_role(&self) -> bool {
        !self.is_root && matches!(self.role, Role::ReadWrite | Role::Cold)
    }

    /// Returns true if its disk was below `refuse` at the last probe.
    pub(crate) fn has_space(&self) -> bool {
        self.pressure < Pressure::Refuse
    }

    /// Returns false if its disk is known to have less free space than a segment takes.
    pub(crate) fn fits_segment(&self) -> bool {
        self.usage.is_none_or(|usage| usage.available_bytes() >= self.segment_len)
    }

    /// Returns a number that is the same for all directories that die with one disk.
    pub(crate) fn disk(&self) -> u64 {
        self.whole_disk.unwrap_or(self.device)
    }

    /// Returns true if both directories are online and on one disk. A directory whose usage was set
    /// by the caller is a disk of its own, because its quota does not apply to other directories.
    #[must_use]
    pub fn shares_disk(&self, other: &Self) -> bool {
        if !self.is_online() || !other.is_online() || self.device != other.device {
            return false;
        }
        match (self.usage_override, other.usage_override) {
            (None, None) => true,
            (Some(_), Some(_)) => self.id == other.id,
            _ => false,
        }
    }

    /// Returns true if the directory is online and can receive new segments.
    pub(crate) fn is_writer(&self) -> bool {
        self.is_online() && self.has_writing_role()
    }

    /// Records what a probe has found for the root: `bytes` of deletable indexes, and `usage`.
    /// Requires: [`Directory::usage`] is still that of the previous probe.
    pub(crate) fn set_index_bytes(&mut self, bytes: u64, usage: Option<Usage>) {
        let before = std::mem::replace(&mut self.deletable_index_bytes, bytes);
        let (Some(old), Some(new)) = (self.usage, usage) else { return };
        if bytes == 0 {
            self.unfreed_index_bytes = 0;
            return;
        }
        // Deleted files that keep their space look like files of another program.
        let old_rest = old.used_bytes().saturating_sub(before);
        let new_rest = new.used_bytes().saturating_sub(bytes);
        let kept = new_rest.saturating_sub(old_rest).min(before.saturating_sub(bytes));
        let freed = old_rest.saturating_sub(new_rest);
        self.unfreed_index_bytes = (self.unfreed_index_bytes + kept).saturating_sub(freed);
    }

    /// Returns the pressure on its disk after `bytes` more were written.
    pub(crate) fn pressure_after(&self, bytes: u64) -> Pressure {
        self.pressure_at(self.usage.map(|usage| usage.taken(bytes)))
    }

    /// Returns true if its disk stays below `force` with `bytes` more.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        if let Some(usage) = self.usage
            && usage.available_bytes() < bytes
        {
            return false;
        }
        self.pressure_after(bytes) < Pressure::Force
    }

    /// Returns the thresholds that apply to its disk. Those in free bytes have their ratios too.
    #[must_use]
    pub fn disk_thresholds(&self) -> Thresholds {
        let Some(usage) = self.usage else { return self.thresholds };
        if !self.has_capacity {
            return self.thresholds.with_ratios(usage);
        }
        let spare = (usage.total() / SPARE_SHARE).clamp(1, MAX_SPARE_BYTES) as u64;
        let least = self.segment_len + spare;
        let nearly_full = Thresholds {
            clean_free_bytes: 3 * least,
            force_free_bytes: least,
            refuse_free_bytes: least,
            hysteresis: 0.0,
            ..self.thresholds
        };
        nearly_full.with_ratios(usage)
    }

    /// Returns the pressure that `usage` causes on its disk, after that of the last probe.
    pub(super) fn pressure_at(&self, usage: Option<Usage>) -> Pressure {
        let level = pressure(self.pressure, usage, &self.disk_thresholds());
        match usage {
            Some(usage) if usage.available_bytes() < self.segment_len => level.max(Pressure::Force),
            _ => level,
        }
    }

    /// Returns true if the directory is online and retention deletes its segments.
    pub(super) fn is_cleaned(&self) -> bool {
        self.is_online() && !self.is_root && self.role != Role::ReadOnly
    }
}

/// Writes the state of the directory, as a reason to refuse appends.
impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_root { "root " } else { "" }, self.path.display())?;
        match (self.is_online(), self.role, self.usage) {
            (false, ..) => f.write_str(" is offline"),
            (_, Role::Draining | Role::ReadOnly | Role::Retiring, _) if !self.is_root => {
                write!(f, " is {}", self.role)
            }
            (.., None) => f.write_str(": usage unknown"),
            (.., Some(usage)) => {
                let is_refused = self.pressure == Pressure::Refuse;
                write!(f, ": {}", self.disk_thresholds().figures(usage, is_refused))
            }
        }
    }
}
