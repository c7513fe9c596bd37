//! Measures the disks, and refuses appends while they are full.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use crate::directory::Directories;
use crate::directory::drive::{Depth, Drive};
use crate::directory::retention::{
    Directory, Pressure, Usage, describe_early_force, evaluate, probe_delay_ms,
};
use crate::disk::Space;
use crate::error::{Error, ErrorKind, Result};
use crate::options::millis;

/// The longest time between two probes while a directory is offline, in milliseconds.
const SICK_PROBE_MS: u64 = 1000;

impl Directories {
    /// Like [`Directories::probe`], and tests whether offline directories work again.
    pub fn probe_and_recover(&self) -> u64 {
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
        self.reload_policy();
        let _probing = self.probing.lock();
        let policy = self.policy();
        let preallocated = self.preallocated.lock().as_ref().map(|segment| segment.directory());
        let before = self.all();
        let holder = before.iter().find(|directory| Some(directory.id) == preallocated);
        let spaces = self.check_all(depth);
        let usages: BTreeMap<_, _> = before
            .iter()
            .map(|row| (row.id, self.measure(row, spaces.get(&row.id).copied(), holder)))
            .collect();
        let store_bytes = self.measure_store(&policy);
        let mut state = self.state.lock();
        let drives = state.drives.clone();
        state.set_store_bytes(store_bytes, &policy);
        for directory in state.all() {
            if let Some(drive) = drives.get(&directory.id) {
                copy_health(drive, directory);
            }
            let measured =
                directory.usage_override.or_else(|| usages.get(&directory.id).copied().flatten());
            directory.usage = measured.filter(|_| directory.is_online());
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
        self.shortage.update(evaluation.clean, evaluation.force);
        let is_used_up = evaluation.capacity_pressure == Pressure::Refuse;
        let refused = evaluation.refused.filter(|_| is_used_up || !self.has_last_resort());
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

    /// Returns the warning of the last probe about the order of the thresholds, if it had one. The
    /// clients of a shared store need it too.
    #[must_use]
    pub fn threshold_warning(&self) -> Option<String> {
        self.state.lock().early_force.clone()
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
        let is_holder = holder.is_some_and(|holder| holder.device == directory.device);
        Some(if is_holder { usage.freed(self.segment_len()) } else { usage })
    }

    fn measure_root(&self) -> Option<Space> {
        let space = self.disk.space(&self.root);
        space.inspect_err(|error| log::debug!("cannot measure the disk usage: {error}")).ok()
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
        if !self.refuses_reads.load(Ordering::Relaxed) {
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
        let is_full = |directory: &Directory| {
            let of_capacity = directory.capacity.unwrap_or_default().pressure;
            directory.pressure.max(of_capacity) == Pressure::Refuse
        };
        if !self.all().iter().any(is_full) {
            return Ok(());
        }
        let refusal = self.full_error();
        let text = format!("reads are refused (option refuse_reads): {}", refusal.message());
        Err(Error::new(ErrorKind::Full, text))
    }

    /// Returns true if the directory `id` is on the disk of the root.
    #[must_use]
    pub(crate) fn shares_root(&self, id: u64) -> bool {
        let state = self.state.lock();
        state.registry.find(id).is_some_and(|directory| directory.shares_disk(&state.root))
    }
}

fn copy_health(drive: &Drive, directory: &mut Directory) {
    let sickness = drive.sickness();
    directory.serves_reads = sickness.as_ref().is_some_and(|sickness| sickness.is_readable());
    directory.offline = sickness.map(|sickness| sickness.text);
    if let Some((device, inode)) = drive.identity() {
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
