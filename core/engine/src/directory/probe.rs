//! Measures the disks, and refuses appends while they are full.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use crate::directory::Directories;
use crate::directory::drive::{Depth, Drive};
use crate::directory::retention::{
    Directory, Pressure, Usage, describe_early_force, evaluate, probe_delay_ms,
};
use crate::disk::{Disk, Space};
use crate::error::{Error, ErrorKind, Result};
use crate::options::millis;

/// The longest time between two probes while a directory is offline, in milliseconds.
const SICK_PROBE_MS: u64 = 1000;

impl Directories {
    /// Like [`Directories::probe`], and also tests the root and the offline directories.
    pub fn probe_and_recover(&self) -> u64 {
        self.drives.probe_root();
        // While appends are refused, even a directory that keeps failing is better than none.
        let is_refused = self.refuses_appends.load(Ordering::Acquire);
        self.probe_to(if is_refused { Depth::Revive } else { Depth::Recover })
    }

    /// Identifies and measures all disks, and applies the disk policy. Returns the delay in
    /// milliseconds before the next probe.
    pub fn probe(&self) -> u64 {
        self.probe_to(Depth::Routine)
    }

    pub(super) fn probe_to(&self, depth: Depth) -> u64 {
        self.options.reload_policy();
        let _probing = self.probing.lock();
        let policy = self.policy();
        let mut preallocated = self.allocator.preallocated_directory();
        let before = self.all();
        let mut spaces = self.drives.check_all(depth);
        // A segment that was preallocated meanwhile would count as used, and hysteresis would
        // make that last.
        let latest = self.allocator.preallocated_directory();
        if latest.is_some() && latest != preallocated {
            preallocated = latest;
            spaces.extend(self.drives.check_all(Depth::Routine));
        }
        let holder = before.iter().find(|directory| Some(directory.id) == preallocated);
        self.drives.compare_speeds();
        let usages: BTreeMap<_, _> = before
            .iter()
            .map(|row| (row.id, self.measure(row, spaces.get(&row.id).copied(), holder)))
            .collect();
        let store_bytes = self.measure_store(&policy);
        let root_usage = before.last().and_then(|root| usages[&root.id]);
        let index_bytes = self.measure_indexes(&before, root_usage);
        let mut state = self.drives.state.lock();
        state.root.set_index_bytes(index_bytes, root_usage);
        let drives = state.drives.clone();
        state.set_store_bytes(store_bytes, &policy);
        for directory in state.all() {
            if let Some(drive) = drives.get(&directory.id) {
                let was_missing = directory.is_missing();
                copy_health(drive, directory);
                if was_missing && !directory.is_missing() {
                    self.returns.fetch_add(1, Ordering::AcqRel);
                }
            }
            directory.usage = if !directory.is_online() {
                None
            } else if directory.usage_override.is_some() {
                directory.usage_override
            } else {
                usages.get(&directory.id).copied().flatten()
            };
        }
        let measured: Vec<_> = state.all().map(|directory| directory.clone()).collect();
        let evaluation = evaluate(&measured, &policy);
        assert_eq!(evaluation.pressures.len(), measured.len(), "every directory is evaluated");
        for (at, directory) in state.all().enumerate() {
            directory.takes_segments = evaluation.writable.contains(&at);
            set_pressure(directory, evaluation.pressures[at]);
            if directory.usage.is_some() {
                directory.had_room = directory.pressure == Pressure::None;
            }
        }
        if let Some(used) = &mut state.root.capacity {
            used.pressure = evaluation.capacity_pressure;
        }
        let early_force = describe_early_force(&measured, &policy);
        let was_reported = state.early_force == early_force;
        state.early_force.clone_from(&early_force);
        drop(state);
        if let Some(warning) = early_force
            && !was_reported
            && !self.is_read_only
        {
            log::warn!("{warning}");
        }
        let devices: BTreeSet<_> =
            evaluation.writable.iter().map(|&at| measured[at].device).collect();
        self.writing_disks.store(devices.len(), Ordering::Relaxed);
        let has_separate_disk = drives.values().any(|drive| drive.is_separate());
        self.may_time_out.store(has_separate_disk, Ordering::Relaxed);
        self.shortage.update(evaluation.clean, evaluation.force);
        let is_used_up = evaluation.capacity_pressure == Pressure::Refuse;
        let mut refused = evaluation.refused;
        if refused.is_some() && !is_used_up && self.drives.has_last_resort() {
            refused = None;
        }
        match (self.refuses_appends.swap(refused.is_some(), Ordering::AcqRel), refused) {
            (false, Some(refusal)) => log::warn!("{}", refusal.message()),
            (true, None) => log::info!("appends are accepted again"),
            _ => {}
        }
        let delay_ms = probe_delay_ms(&measured, millis(policy.probe_interval));
        if measured.iter().all(Directory::is_online) {
            delay_ms
        } else {
            delay_ms.min(SICK_PROBE_MS)
        }
    }

    /// Returns the usage of a directory's disk, if it is known. `holder` is the directory of the
    /// preallocated segment, which is discarded when space is short and so counts as free space.
    fn measure(
        &self,
        directory: &Directory,
        space: Option<Space>,
        holder: Option<&Directory>,
    ) -> Option<Usage> {
        let space = if directory.is_root { self.measure_root() } else { space }?;
        let usage = Usage::new(space.used, space.available)?;
        match holder {
            Some(holder) if holder.device == directory.device => {
                Some(usage.freed(self.segment_limit()))
            }
            _ => Some(usage),
        }
    }

    fn measure_root(&self) -> Option<Space> {
        match self.disk.space(&self.root) {
            Ok(space) => Some(space),
            Err(error) => {
                log::debug!("cannot measure the disk usage: {error}");
                None
            }
        }
    }

    /// Returns true if the files of directory `id` could not be read at the last probe.
    pub(crate) fn is_missing(&self, id: u64) -> bool {
        self.drives.state.lock().registry.find(id).is_some_and(Directory::is_missing)
    }

    /// Returns true while the disk policy refuses appends.
    #[inline]
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.refuses_appends.load(Ordering::Acquire) && self.refusal().is_some()
    }

    /// Returns the error for [`Directories::is_full`], with the disk usage of each directory.
    #[cold]
    #[must_use]
    pub fn full_error(&self) -> Error {
        match self.refusal() {
            Some(refusal) => refusal,
            None => Error::new(ErrorKind::Full, "the disks are full"),
        }
    }

    #[cold]
    fn refusal(&self) -> Option<Error> {
        evaluate(&self.all(), &self.policy()).refused
    }

    /// Fails while the option `refuse_reads` is in effect. Requires: the read is for a caller, and
    /// is not the store's own work.
    ///
    /// # Errors
    /// `Full`, with the disk usage of each directory.
    pub fn check_readable(&self) -> Result<()> {
        if !self.options.refuses_reads() {
            return Ok(());
        }
        if self.is_read_only {
            // It has no background step that measures the disks.
            self.probe();
        }
        if !self.is_full() {
            return Ok(());
        }
        // Appends are also refused if no directory is writable.
        if !self.all().iter().any(is_above_refuse) {
            return Ok(());
        }
        let refusal = self.full_error();
        let text = format!("reads are refused (option refuse_reads): {}", refusal.message());
        Err(Error::new(ErrorKind::Full, text))
    }

    /// Returns true if deleting segments of directory `id` frees space on the disk of the root:
    /// their own, or that of their indexes.
    #[must_use]
    pub(crate) fn relieves_root(&self, id: u64) -> bool {
        let state = self.drives.state.lock();
        let Some(directory) = state.registry.find(id) else { return false };
        directory.shares_disk(&state.root) || state.root.deletable_index_bytes > 0
    }

    /// Takes a directory offline from which a segment has to be moved. Returns true if another one
    /// had to since the directory was last online.
    pub(crate) fn mark_failed(&self, id: u64, why: &Error) -> bool {
        let had_failed = match self.drives.drive(id) {
            Some(drive) => drive.note_failed_flush(why),
            None => false,
        };
        self.probe();
        had_failed
    }

    /// Tests the sick directories at once, unless one other than `id` is ready for a segment.
    pub(crate) fn revive_other_than(&self, id: u64) {
        if !self.drives.has_other_than(id) {
            self.probe_to(Depth::Revive);
        }
    }

    /// Returns the number of disks that receive segments in turn, as of the last probe.
    pub(crate) fn writing_disks(&self) -> usize {
        self.writing_disks.load(Ordering::Relaxed)
    }

    /// Returns true if a call may find that a disk hangs, and continue without it after a while.
    #[inline]
    #[must_use]
    pub fn may_time_out(&self) -> bool {
        self.may_time_out.load(Ordering::Relaxed)
    }

    /// Makes sure that some directory is ready for a segment. If none is, tests the sick ones at
    /// once, and waits for those that hang.
    ///
    /// # Errors
    /// `Io` or `Offline` with the reason of each directory if all are sick, or `Closed`.
    pub fn wait_for_directory(&self) -> Result<()> {
        if self.drives.state.lock().drives.values().all(|drive| drive.is_ready()) {
            return Ok(());
        }
        while !self.drives.has_ready_writer() && !self.drives.writers().is_empty() {
            // The probe leaves out a disk that hangs, which may answer right afterwards.
            let was_busy = self.drives.has_busy_writer();
            self.probe_to(Depth::Revive);
            if self.drives.has_ready_writer() {
                break;
            }
            if self.drives.state.lock().is_closed {
                return Err(Error::new(ErrorKind::Closed, "the store was closed"));
            }
            if !was_busy && !self.drives.has_busy_writer() && !self.drives.has_ready_writer() {
                return Err(self.drives.all_sick_error());
            }
            self.drives.pause();
        }
        Ok(())
    }
}

/// Returns true if the disk of a directory, or the capacity, has reached the threshold `refuse`.
fn is_above_refuse(directory: &Directory) -> bool {
    let of_capacity = directory.capacity.unwrap_or_default().pressure;
    directory.pressure.max(of_capacity) == Pressure::Refuse
}

fn copy_health(drive: &Drive, directory: &mut Directory) {
    if let Some(sickness) = drive.sickness() {
        directory.serves_reads = sickness.is_readable();
        directory.offline = Some(sickness.text);
    } else {
        directory.serves_reads = false;
        directory.offline = None;
    }
    directory.slow = if directory.has_writing_role() { drive.slowness() } else { None };
    if let Some((device, inode)) = drive.identity() {
        if directory.device != device {
            directory.whole_disk = drive.disk.whole_disk(&drive.path, device);
        }
        directory.device = device;
        directory.inode = inode;
    }
}

fn set_pressure(directory: &mut Directory, pressure: Pressure) {
    if directory.pressure != pressure {
        log::info!(
            "{}: disk pressure {} -> {pressure}",
            directory.path.display(),
            directory.pressure
        );
        directory.pressure = pressure;
    }
}
