//! Evaluates all disks together: which directories receive new segments, whether cleaning is
//! needed, and whether appends are refused. A single function decides all three, so the results are
//! consistent.

use std::collections::BTreeSet;

use super::capacity::Capacity;
use super::directory::Directory;
use super::usage::{Pressure, Usage};
use crate::error::{Error, ErrorKind};
use crate::options::{Options, Quantifier, Redundancy, Role, Thresholds};

/// The result of [`evaluate`].
#[derive(Debug)]
pub struct Evaluation {
    /// The pressure on each directory's disk. The caller passes it in at the next probe.
    pub pressures: Vec<Pressure>,
    /// The pressure on the capacity, if there is one. The caller passes it in at the next probe.
    pub capacity_pressure: Pressure,
    /// Indexes of the directories that can receive the next segment: those below `force`, or if
    /// there are none, those below `refuse`.
    pub writable: Vec<usize>,
    /// Whether expired segments should be deleted at any hour.
    pub clean: bool,
    /// Whether segments should be deleted before they expire, if the options allow it: enough disks
    /// are above `force`, or appends are refused because disks are full. With a capacity, only the
    /// capacity counts. In both cases, it is also set if the indexes fill the disk of the root.
    pub force: bool,
    /// The error for refused appends, or `None` if they are accepted. With [`Quantifier::Any`] or a
    /// full root disk, appends can be refused although there are writable directories.
    ///
    /// [`Quantifier::Any`]: crate::options::Quantifier::Any
    pub refused: Option<Error>,
}

/// Returns the directories with the usage and pressure of their disks: the highest usage that any
/// directory on the disk reports, and the highest pressure that it causes in any of them.
fn with_disks(directories: &[Directory]) -> Vec<Directory> {
    let mut rows = Vec::with_capacity(directories.len());
    for directory in directories {
        let sharers = directories.iter().filter(|other| directory.shares_disk(other));
        let usage = sharers.clone().map(|other| other.usage).fold(None, fuller);
        let previous = sharers.clone().map(|other| other.pressure).max().unwrap_or_default();
        let mut pressure = Pressure::None;
        for other in sharers {
            let on_disk = Directory { usage, pressure: previous, ..other.clone() };
            pressure = pressure.max(on_disk.pressure_at(usage));
        }
        rows.push(Directory { usage, pressure, ..directory.clone() });
    }
    rows
}

fn fuller(a: Option<Usage>, b: Option<Usage>) -> Option<Usage> {
    match (a, b) {
        (Some(a), Some(b)) => Some(if a.used_ratio() < b.used_ratio() { b } else { a }),
        (a, b) => a.or(b),
    }
}

/// Returns a condition that is true if `level` or a higher one is in effect on a directory's disk.
fn above(level: Pressure) -> impl Fn(&&Directory) -> bool {
    move |row| row.pressure >= level
}

/// Returns true if `level` is in effect on enough of the `writers`. A mirror needs a second disk,
/// so the room on the last one does not count, unless the store has no other.
fn lacks_room(on: Quantifier, writers: &[&Directory], level: Pressure, options: &Options) -> bool {
    let disks_below = |level: Option<Pressure>| {
        let below = writers.iter().filter(|row| level.is_none_or(|level| row.pressure < level));
        below.map(|row| row.disk()).collect::<BTreeSet<_>>().len()
    };
    let needs_two = options.redundancy != Redundancy::None && disks_below(None) > 1;
    on.holds(writers, above(level)) || needs_two && disks_below(Some(level)) < 2
}

/// Evaluates the state of all directories.
///
/// * A directory can receive new segments if its role allows it, it is online, and its disk is
///   below `force`. If there is none, directories below `refuse` are used. Cold directories are
///   used only if no other one qualifies, and slow ones after those.
/// * Appends are refused if all writable disks (or any, depending on `refuse_on`) are above
///   `refuse`, if the root's disk is above `refuse`, or if no directory is writable.
/// * Writable disks of unknown usage are ignored as long as the usage of another one is known. If
///   no usage is known, all of them are used and appends are accepted.
/// * If the root's disk is above `clean`, expired segments are deleted. Above `force`, others are
///   too, but only if their indexes are large enough to get the disk below the threshold. If they
///   take less than half of the used space, that begins at `refuse`.
/// * With a capacity, appends are also refused if it is above `refuse`. A full disk then causes
///   no unexpired segments to be deleted, because it may be the work of another program, unless it
///   is that of the root and mostly has indexes.
#[must_use]
pub fn evaluate(directories: &[Directory], options: &Options) -> Evaluation {
    let rows = with_disks(directories);
    let capacity =
        if options.capacity > 0 { rows.iter().find_map(|row| row.capacity) } else { None };
    let capacity_pressure = match capacity {
        Some(used) => used.next_pressure(options),
        None => Pressure::None,
    };
    let has_known_writer = rows.iter().any(|row| row.is_writer() && row.usage.is_some());
    let mut writable: Vec<_> = (0..rows.len()).collect();
    writable.retain(|&at| rows[at].is_writer() && (rows[at].usage.is_some() || !has_known_writer));
    let writers: Vec<_> = writable.iter().map(|&at| &rows[at]).collect();
    let limit =
        if writers.iter().all(above(Pressure::Force)) { Pressure::Refuse } else { Pressure::Force };
    writable.retain(|&at| rows[at].pressure < limit);
    if writable.iter().any(|&at| rows[at].slow.is_none()) {
        writable.retain(|&at| rows[at].slow.is_none());
    }
    if writable.iter().any(|&at| rows[at].role != Role::Cold) {
        writable.retain(|&at| rows[at].role != Role::Cold);
    }
    let is_full = lacks_room(options.refuse_on, &writers, Pressure::Refuse, options);
    let is_root_full = rows.iter().any(|row| row.is_root && row.pressure >= Pressure::Refuse);
    let force =
        has_known_writer && lacks_room(options.force_on, &writers, Pressure::Force, options);
    let force = (force || is_full) && !awaits_room(&rows, options);
    let force = if capacity.is_some() { capacity_pressure >= Pressure::Force } else { force };
    let force = force || do_indexes_fill_root(&rows, options);
    let reason = if writers.is_empty() {
        Some("no directory is writable")
    } else if is_full {
        Some("disks exceeded the refuse threshold")
    } else if is_root_full {
        Some("the disk of the root exceeded the refuse threshold")
    } else {
        None
    };
    debug_assert!(
        reason.is_some() || !writable.is_empty(),
        "a directory can take the next segment while appends are accepted"
    );
    let refused = if let Some(used) = capacity
        && capacity_pressure == Pressure::Refuse
    {
        writable.clear();
        Some(capacity_refusal(used, options))
    } else {
        reason.map(|reason| refusal(reason, &rows))
    };
    Evaluation {
        pressures: rows.iter().map(|row| row.pressure).collect(),
        writable,
        capacity_pressure,
        clean: capacity_pressure >= Pressure::Clean || needs_cleaning(&rows, options),
        force,
        refused,
    }
}

/// Returns a warning if unexpired segments would be deleted below the threshold `force`. That
/// happens where it is above `refuse`, which also has the effects of `force`.
#[must_use]
pub fn describe_early_force(directories: &[Directory], options: &Options) -> Option<String> {
    if !options.may_force() {
        return None;
    }
    let mut places = Vec::new();
    for directory in directories {
        let thresholds = match Usage::new(0, options.capacity) {
            Some(capacity) if directory.is_root => options.thresholds.with_ratios(capacity),
            None if directory.is_writer() && directory.usage.is_some() => {
                lowest_thresholds(directory, directories)
            }
            _ => continue,
        };
        if thresholds.force > thresholds.refuse {
            let percent = thresholds.refuse * 100.0;
            places.push(format!("{percent:.0}% in {}", directory.path.display()));
        }
    }
    if places.is_empty() {
        return None;
    }
    Some(format!(
        "the threshold force is above refuse, so unexpired messages can be deleted as soon as \
         usage exceeds {}",
        places.join(", ")
    ))
}

/// Returns the lowest ratios of `force` and `refuse` among all directories on the disk of one.
fn lowest_thresholds(directory: &Directory, directories: &[Directory]) -> Thresholds {
    let mut lowest = directory.disk_thresholds();
    for other in directories.iter().filter(|other| directory.shares_disk(other)) {
        let thresholds = other.disk_thresholds();
        lowest.force = lowest.force.min(thresholds.force);
        lowest.refuse = lowest.refuse.min(thresholds.refuse);
    }
    lowest
}

/// Returns true if not all disks are full, because one that had room is only offline. It may be
/// back in a second, and deleted messages would not.
fn awaits_room(rows: &[Directory], options: &Options) -> bool {
    options.force_on == Quantifier::All
        && rows.iter().any(|row| row.has_writing_role() && row.had_room && row.usage.is_none())
}

/// Deleting for the root stops once this share of its disk has not come back. Less than that may be
/// the growth of other files between two probes.
const UNFREED_SHARE: u128 = 8;

/// Returns true if the disk of the root is too full, and deleting segments would change that.
fn do_indexes_fill_root(rows: &[Directory], options: &Options) -> bool {
    let Some(root) = rows.iter().find(|row| row.is_root) else { return false };
    let Some(usage) = root.usage else { return false };
    let bytes = root.deletable_index_bytes;
    if bytes == 0 || root.pressure < Pressure::Force {
        return false;
    }
    if u128::from(root.unfreed_index_bytes) > usage.total() / UNFREED_SHARE {
        return false;
    }
    // If other files fill the disk, the whole log may have to go for a few percent of it.
    let is_minor = bytes < usage.used_bytes() / 2;
    if is_minor && (options.capacity > 0 || root.pressure < Pressure::Refuse) {
        return false;
    }
    // Segments fill their disk up to `force`, and then go elsewhere. That is no reason to delete.
    let has_segments = rows.iter().any(|row| row.is_writer() && row.shares_disk(root));
    if has_segments && (root.pressure < Pressure::Refuse || awaits_room(rows, options)) {
        return false;
    }
    root.pressure_at(Some(usage.freed(bytes))) < root.pressure
}

/// Returns true if expired segments should be deleted at any hour.
fn needs_cleaning(rows: &[Directory], options: &Options) -> bool {
    let cleaned: Vec<_> =
        rows.iter().filter(|row| row.is_cleaned() && row.usage.is_some()).collect();
    options.clean_on.holds(&cleaned, above(Pressure::Clean))
        || rows.iter().any(|row| row.is_root && row.pressure >= Pressure::Clean)
}

/// Returns the error for appends that are refused because of the capacity.
fn capacity_refusal(used: Capacity, options: &Options) -> Error {
    let figures = used.figures(options);
    let message = format!("appends are refused because the capacity is used up: {figures}");
    Error::new(ErrorKind::Full, message).with_advice("raise the option capacity")
}

/// Returns what to do about full disks, or about directories of which none is writable.
fn way_out(rows: &[Directory]) -> &'static str {
    if rows.iter().any(|row| row.has_writing_role() && row.had_room && !row.is_online()) {
        return "bring the offline disk back or remove its directory, or add a directory";
    }
    let mut needed = rows.iter().filter(|row| row.is_root || row.is_writer());
    match needed.find(|row| row.pressure == Pressure::Refuse) {
        None => "add a directory, or make one writable",
        Some(full) if full.is_root && !full.has_capacity => {
            "free space on the disk of the root, or move the root to a larger one"
        }
        Some(full) if full.has_capacity => "free space, add a directory, or lower the capacity",
        Some(_) => {
            "free space or add a directory; on a disk that other programs use too, set the option \
             capacity, or thresholds such as clean:4GiB,force:2GiB,refuse:1GiB"
        }
    }
}

/// Returns the error for refused appends: [`ErrorKind::Full`], with a path if a single directory is
/// above its `refuse` threshold. The message contains the state of all segment directories, and of
/// the root if its disk is above `refuse`.
fn refusal(reason: &str, rows: &[Directory]) -> Error {
    let states = rows
        .iter()
        .filter(|row| !row.is_root || row.pressure == Pressure::Refuse)
        .map(Directory::to_string);
    let states = states.collect::<Vec<_>>().join("; ");
    let separator = if states.is_empty() { "" } else { ": " };
    let message = format!("appends are refused because {reason}{separator}{states}");
    let error = Error::new(ErrorKind::Full, message).with_advice(way_out(rows));
    let mut full = rows.iter().filter(|row| row.pressure == Pressure::Refuse);
    match (full.next(), full.next()) {
        (Some(only), None) => error.at(&only.path),
        _ => error,
    }
}

/// Distance below a threshold, as a ratio, within which a disk is probed more often.
const NEAR: f64 = 0.02;

/// Minimum time between two probes, in milliseconds.
const SHORTEST_PROBE_MS: u64 = 100;

/// Returns the time until the next probe, in milliseconds: `interval_ms`, or a tenth of it while a
/// disk is above `force` or less than two percentage points below a threshold. Except on small
/// disks, writing that much takes longer than a tenth of the interval.
#[must_use]
pub fn probe_delay_ms(directories: &[Directory], interval_ms: u64) -> u64 {
    let tenth = (interval_ms / 10).max(SHORTEST_PROBE_MS).min(interval_ms);
    if with_disks(directories).iter().any(is_near) { tenth } else { interval_ms }
}

/// Returns true if the disk is above `force` or slightly below a threshold.
fn is_near(row: &Directory) -> bool {
    let Some(usage) = row.usage else { return false };
    if row.pressure >= Pressure::Force {
        return true;
    }
    if let Some(used) = row.capacity
        && used.pressure >= Pressure::Force
    {
        return true;
    }
    for level in [Pressure::Clean, Pressure::Force, Pressure::Refuse] {
        let threshold = row.disk_thresholds().threshold(level, usage);
        if (threshold - NEAR..=threshold).contains(&usage.used_ratio()) {
            return true;
        }
    }
    false
}

#[cfg(test)]
#[path = "evaluate_tests.rs"]
mod tests;
