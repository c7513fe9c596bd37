//! The space that a store has: its capacity, and what is left above the threshold `refuse`.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use crate::directory::drives::State;
use crate::directory::retention::{Capacity, Directory, Pressure, Usage};
use crate::directory::space::Meter;
use crate::directory::{Directories, SegmentReserve};
use crate::options::Options;

impl Directories {
    /// Sets what measures the files of the store. Without it, they take nothing of the capacity.
    pub(crate) fn set_meter(&self, meter: Weak<dyn Meter>) {
        assert!(self.meter.set(meter).is_ok(), "a store has one meter");
    }

    /// Returns how many bytes of a segment the log fills: all, unless the capacity is too small for
    /// that. Space is taken and freed in steps of this size.
    #[must_use]
    pub fn segment_limit(&self) -> u64 {
        self.allocator.segment_limit()
    }

    /// Returns the space that the files of the store take, if there is a capacity.
    pub(super) fn measure_store(&self, policy: &Options) -> Option<u64> {
        if policy.capacity == 0 {
            return None;
        }
        if let Some(meter) = self.meter.get()
            && let Some(meter) = meter.upgrade()
        {
            let claimed = self.shortage().claimed_bytes.load(Ordering::Relaxed);
            return Some(meter.charged_bytes().saturating_add(claimed));
        }
        Some(0)
    }

    /// Returns [`Directory::deletable_index_bytes`] for the root, whose disk has `usage` now. `all`
    /// are the directories as of the last probe.
    pub(super) fn measure_indexes(&self, all: &[Directory], usage: Option<Usage>) -> u64 {
        let root = all.last().expect("the root comes last");
        let measured = Directory { usage, ..root.clone() };
        let pressure = measured.pressure_after(0).max(root.pressure);
        // On a single disk, the rules for the segments suffice.
        if pressure < Pressure::Force || all.iter().all(|row| row.device == root.device) {
            return 0;
        }
        let Some(meter) = self.meter.get().and_then(Weak::upgrade) else { return 0 };
        meter.deletable_index_bytes(root.device)
    }

    /// Returns the size of the disk of the root in bytes, if the last probe has measured it.
    #[must_use]
    pub fn root_disk_bytes(&self) -> Option<u64> {
        let usage = self.all().pop()?.usage?;
        Some(u64::try_from(usage.total()).unwrap_or(u64::MAX))
    }

    /// Returns the free bytes of all disks that have segments, as of the last probe.
    pub(crate) fn available_bytes(&self) -> u64 {
        available_by_disk(&self.registry().directories).fold(0, u64::saturating_add)
    }

    /// Returns the space that the store keeps for later on the disks that have segments, in bytes.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        let mut all = self.all();
        let root = all.pop().expect("the root comes last");
        let has_root = all.iter().any(|directory| directory.shares_disk(&root));
        let in_root = if has_root { self.reserve().bytes() } else { 0 };
        let reserve = in_root.saturating_add(SegmentReserve::of(self).bytes_outside_root());
        reserve.saturating_add(self.allocator.preallocated_bytes())
    }

    /// Returns true if a new segment fits into the capacity, and leaves room for another one on
    /// the disks, as of the last probe.
    #[must_use]
    pub fn has_spare_segment(&self) -> bool {
        let policy = self.policy();
        let len = self.segment_limit();
        let mut all = self.all();
        if let Some(used) = all.iter().find_map(|directory| directory.capacity)
            && used.available_bytes(&policy) < len
        {
            return false;
        }
        all.retain(Directory::is_writer);
        available_by_disk(&all).map(|bytes| (bytes / len).min(2)).sum::<u64>() >= 2
    }
}

impl State {
    /// Updates what the disk policy knows besides the usage of the disks. `store_bytes` is the
    /// result of [`Directories::measure_store`].
    pub(super) fn set_store_bytes(&mut self, store_bytes: Option<u64>, policy: &Options) {
        let segment_len = self.registry.segment_limit(policy);
        let pressure = self.root.capacity.unwrap_or_default().pressure;
        let copies = policy.redundancy.copies();
        self.root.capacity = store_bytes.map(|used_bytes| Capacity {
            used_bytes,
            segment_len: copies * segment_len,
            pressure,
        });
        for directory in self.all() {
            // A directory's own thresholds always apply to its disk.
            directory.has_capacity =
                store_bytes.is_some() && directory.thresholds == policy.thresholds;
            // A usage that the caller has set need not be in bytes.
            let is_measured = !directory.is_root && directory.usage_override.is_none();
            directory.segment_len = if is_measured { segment_len } else { 0 };
        }
    }
}

/// Returns the free bytes of each disk whose usage is known.
fn available_by_disk(directories: &[Directory]) -> impl Iterator<Item = u64> {
    directories.iter().enumerate().filter_map(|(at, directory)| {
        let is_counted = directories[..at].iter().any(|other| other.shares_disk(directory));
        if is_counted {
            return None;
        }
        Some(directory.usage?.available_bytes())
    })
}
