//! Gives back the space of a backlog: removes the free files that recycling does not need.

use std::sync::atomic::Ordering;

use spanlog_engine::error::Result;

use crate::queue::record_queue::RecordQueue;

/// Total length of the free files that are always kept, unless a single one is longer.
const SPARE_BYTES: u64 = 8 << 20;

/// Other free files are removed if no push has reused them for this long, in milliseconds. So a
/// queue that fills and drains in quick succession keeps the speed of recycling.
const UNUSED_MS: u64 = 1000;

/// Maximum number of files that are removed between two flushes.
const STEP_FILES: usize = 64;

impl RecordQueue {
    /// Removes free files that have not been reused for some time. Returns true if there are more.
    pub fn shrink_if_due(&self, now_ms: i64) -> Result<bool> {
        self.remove_files_above_capacity()?;
        let mut sample = self.free_sample.lock();
        if now_ms.abs_diff(sample.time_ms) < UNUSED_MS {
            return Ok(false);
        }
        if self.remove_surplus_files(sample.free_below, STEP_FILES)? == STEP_FILES {
            return Ok(true);
        }
        sample.time_ms = now_ms;
        sample.free_below = self.free_below.load(Ordering::Acquire);
        Ok(false)
    }

    /// Removes all free files but the spare ones, for a queue that is being closed.
    pub fn shrink(&self) -> Result<()> {
        self.remove_files_above_capacity()?;
        self.remove_surplus_files(u64::MAX, usize::MAX).map(drop)
    }

    /// Removes free files, even spare ones, while the queue has more than its capacity allows. That
    /// happens if the capacity was lowered.
    pub fn remove_files_above_capacity(&self) -> Result<()> {
        let free_below = self.free_below.load(Ordering::Acquire);
        while self.ring.files() as u64 > self.capacity() && self.ring.remove_oldest(free_below)? {}
        Ok(())
    }

    /// Removes a free file, even a spare one. Returns false if none exists. Where blocks cannot be
    /// reserved, the open segments have none yet, and a full disk has only those of free files.
    pub fn remove_free_file(&self) -> Result<bool> {
        if self.reclaimable_files() > 0 {
            self.sync_meta(false)?;
        }
        self.ring.remove_oldest(self.free_below.load(Ordering::Acquire))
    }

    /// Removes up to `max` free files of segments before `below`, and returns their number.
    fn remove_surplus_files(&self, below: u64, max: usize) -> Result<usize> {
        let spare = (SPARE_BYTES / self.options.segment_size).max(1) as usize;
        let free_below = self.free_below.load(Ordering::Acquire);
        let surplus = self.ring.count_below(free_below, max.saturating_add(spare));
        let mut removed = 0;
        while removed + spare < surplus && self.ring.remove_oldest(below.min(free_below))? {
            removed += 1;
        }
        Ok(removed)
    }
}
