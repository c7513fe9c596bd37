//! The space of a store, summed over its disks.

use std::collections::HashSet;
use std::path::Path;

use indicatif::HumanBytes;
use serde::Serialize;
use spanlog::config::Role;
use spanlog::report::{DirectoryReport, Inspection, Usage};

use crate::status::Reports;

/// Sums over the directories of a store. A disk with several directories counts once.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Totals {
    /// Number of directories.
    pub directories: usize,
    /// Number of those that are offline.
    pub offline: usize,
    /// Number of segments.
    pub segments: usize,
    /// The space that the segments take.
    pub segment_bytes: u64,
    /// Used space of the disks, including the files of others.
    pub used_bytes: u64,
    /// Free space of the disks.
    pub available_bytes: u64,
    /// Space that all files of the store take.
    pub store_bytes: u64,
    /// The limit of that space, if the store has one.
    pub capacity_bytes: Option<u64>,
    /// How much the store can grow until it is full: until it deletes segments before they expire,
    /// or refuses appends if it may not do that. The limit can also be the disk of the root, which
    /// the indexes fill. `None` if no disk could be measured.
    pub headroom_bytes: Option<u64>,
}

impl Totals {
    /// Adds up the directories.
    pub fn of(reports: &Reports) -> Self {
        let all = &reports.inspection.directories;
        let online = || all.iter().filter(|row| row.offline.is_none());
        let headroom = root_limit(reports).unwrap_or_else(|| log_headroom(reports));
        Self {
            store_bytes: reports.inspection.store_bytes,
            capacity_bytes: reports.inspection.capacity_bytes,
            directories: all.len(),
            offline: all.len() - online().count(),
            segments: all.iter().map(|row| row.segments).sum(),
            segment_bytes: all.iter().map(|row| row.segment_bytes).sum(),
            used_bytes: sum_by_disk(online(), |row| row.used_bytes),
            available_bytes: sum_by_disk(online(), |row| row.available_bytes),
            headroom_bytes: online().any(|row| row.used_bytes.is_some()).then_some(headroom),
        }
    }

    /// Describes the use of the capacity, if the store has one.
    pub fn capacity_text(&self) -> Option<String> {
        let capacity = self.capacity_bytes?;
        let percent = 100.0 * self.store_bytes as f64 / capacity as f64;
        let used = HumanBytes(self.store_bytes);
        Some(format!("{used} of {} used ({percent:.1} %)", HumanBytes(capacity)))
    }

    /// Returns the used part of all disks, from 0 to 1, if any could be measured.
    pub fn used_ratio(&self) -> Option<f64> {
        let size = self.used_bytes.saturating_add(self.available_bytes);
        (size > 0).then(|| self.used_bytes as f64 / size as f64)
    }
}

/// Returns the length of the log, without the holes of segments that have ended early.
pub fn log_bytes(inspection: &Inspection) -> u64 {
    let allocated = inspection.segments.iter().map(|row| row.allocated_bytes).sum();
    inspection.watermarks.appended.since(inspection.watermarks.start).min(allocated)
}

/// Says what a store does once its headroom is used up.
pub fn when_full(reports: &Reports) -> &'static str {
    if deletes_when_full(reports) {
        "segments are deleted before they expire"
    } else {
        "appends are refused"
    }
}

/// Returns true if the store deletes unexpired segments once its headroom is used up. With a
/// capacity, it does not if the disks are the limit.
pub fn deletes_when_full(reports: &Reports) -> bool {
    if root_limit(reports).is_some() {
        return deletes_for_root(reports);
    }
    let is_limit = |bytes| Some(bytes) == Totals::of(reports).headroom_bytes;
    reports.deletes_early() && capacity_headroom(reports).is_none_or(is_limit)
}

/// What will be full first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstFull<'a> {
    /// The option `capacity`.
    Capacity,
    /// The disk of the root, which the indexes fill.
    Root(&'a Path),
    /// The disk with the least room for segments. The log continues on the others.
    Directory(&'a Path),
}

impl<'a> FirstFull<'a> {
    /// Returns `None` if no writable disk could be measured.
    pub fn of(reports: &'a Reports) -> Option<Self> {
        if root_limit(reports).is_some() {
            return Some(Self::Root(&reports.inspection.root));
        }
        if capacity_headroom(reports) == Some(log_headroom(reports)) {
            return Some(Self::Capacity);
        }
        let room =
            |row: &'a DirectoryReport| Some((headroom(row, reports.deletes_early())?, &row.path));
        writable(reports).filter_map(room).min().map(|(_, path)| Self::Directory(path))
    }

    /// Returns its name in JSON and in metrics, and its path.
    pub fn parts(self) -> (&'static str, Option<&'a Path>) {
        match self {
            Self::Capacity => ("capacity", None),
            Self::Root(path) => ("root", Some(path)),
            Self::Directory(path) => ("directory", Some(path)),
        }
    }
}

/// Says what takes the space of a store and what will be full first, as names and texts.
pub fn space_rows(reports: &Reports) -> Vec<(&'static str, String)> {
    let Inspection { files, root_disk, .. } = &reports.inspection;
    let kinds = files.kinds().map(|(kind, bytes)| format!("{kind} {}", HumanBytes(bytes)));
    let mut rows = vec![("files", kinds.join(", "))];
    if !reports.topics().is_empty() {
        let listed = reports.topics().iter().fold(0, |sum, one| one.bytes.saturating_add(sum));
        let rest = log_bytes(&reports.inspection).saturating_sub(listed);
        let text = format!(
            "{} in the topics below, {} in other topics or in expired and internal records",
            HumanBytes(listed),
            HumanBytes(rest)
        );
        rows.push(("log", text));
    }
    if let Some((ratio, available)) = root_disk.used_ratio.zip(root_disk.available_bytes) {
        let text = format!("{:.1} % used, {} available", 100.0 * ratio, HumanBytes(available));
        rows.push(("root disk", text));
    }
    if let Some(first) = FirstFull::of(reports) {
        let text = match first {
            FirstFull::Capacity => "the capacity".to_owned(),
            FirstFull::Root(path) => format!("the disk of the root {}", path.display()),
            FirstFull::Directory(path) => format!("the disk of {}", path.display()),
        };
        rows.push(("full first", text));
    }
    rows
}

/// Returns the headroom if the disk of the root will be full first: how much the store grows while
/// its indexes take the space that is left there, in the same proportion as so far.
pub fn root_limit(reports: &Reports) -> Option<u64> {
    let Inspection { root_disk, index_bytes, files, .. } = &reports.inspection;
    // The files of the key index move to other disks once the root is short of space.
    let keeps_keys = writable(reports).all(|row| row.device == root_disk.device);
    let index_bytes = if keeps_keys { *index_bytes } else { files.queue_bytes.min(*index_bytes) };
    // A disk that also takes segments exceeds `force` without a deletion.
    let has_segments = writable(reports).any(|row| row.device == root_disk.device);
    let is_forced = deletes_for_root(reports) && !has_segments;
    let room = headroom(root_disk, is_forced)?;
    let log_bytes = log_bytes(&reports.inspection);
    let mut bytes = 0;
    if room > 0 {
        let of_log = (u128::from(room) * u128::from(log_bytes)).checked_div(index_bytes.into())?;
        bytes = u64::try_from(of_log).ok()?.saturating_add(room);
    }
    (bytes < log_headroom(reports)).then_some(bytes)
}

/// Returns true if deleting segments can keep the disk of the root from filling up. It cannot if
/// other files take too much of it.
fn deletes_for_root(reports: &Reports) -> bool {
    let Inspection { root_disk, index_bytes, capacity_bytes, .. } = &reports.inspection;
    let used = root_disk.used_bytes.unwrap_or(0);
    let size = used.saturating_add(root_disk.available_bytes.unwrap_or(0));
    let most = if capacity_bytes.is_some() { 0.5 } else { root_disk.thresholds.force };
    reports.deletes_early() && (used.saturating_sub(*index_bytes) as f64) < most * size as f64
}

/// Returns the headroom of the disks that take segments, or that of the capacity.
fn log_headroom(reports: &Reports) -> u64 {
    let of_disks = sum_by_disk(writable(reports), |row| headroom(row, reports.deletes_early()));
    capacity_headroom(reports).map_or(of_disks, |bytes| bytes.min(of_disks))
}

fn writable(reports: &Reports) -> impl Iterator<Item = &DirectoryReport> {
    let online = reports.inspection.directories.iter().filter(|row| row.offline.is_none());
    online.filter(|row| matches!(row.role, Role::ReadWrite | Role::Cold))
}

fn capacity_headroom(reports: &Reports) -> Option<u64> {
    let capacity = reports.inspection.capacity_bytes?;
    let thresholds = reports.policy.thresholds.with_ratios(Usage::new(0, capacity)?);
    let ratio = if reports.deletes_early() { thresholds.force } else { thresholds.refuse };
    Some(((ratio * capacity as f64) as u64).saturating_sub(reports.inspection.store_bytes))
}

fn sum_by_disk<'a>(
    rows: impl Iterator<Item = &'a DirectoryReport>,
    bytes: impl Fn(&DirectoryReport) -> Option<u64>,
) -> u64 {
    let mut seen = HashSet::new();
    let values = rows.filter_map(|row| bytes(row).filter(|_| seen.insert(row.device)));
    values.fold(0, u64::saturating_add)
}

fn headroom(row: &DirectoryReport, deletes_early: bool) -> Option<u64> {
    let used = row.used_bytes?;
    let available = row.available_bytes?;
    let thresholds = row.thresholds;
    let ratio = if deletes_early { thresholds.force } else { thresholds.refuse };
    let limit = (ratio * used.saturating_add(available) as f64) as u64;
    Some(limit.saturating_sub(used).min(available))
}
