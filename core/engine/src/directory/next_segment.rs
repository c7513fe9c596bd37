//! Supplies the next segment of a log: measures the disks first, and then asks the allocator.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::allocate::Limit;
use crate::directory::retention::{Pressure, evaluate};
use crate::directory::{Directories, Reserve};
use crate::error::{ErrorKind, Result};
use crate::files::segment::{MAPPED_BYTES, Segment, increment_end};

impl Directories {
    /// Returns a new, empty segment at `base`. Its file has its final name, and space for at least
    /// `used` bytes.
    ///
    /// # Errors
    /// `Full` or `Io` if no directory can take the segment. The message names each directory that
    /// was tried.
    pub(crate) fn next_segment(
        &self,
        base: Position,
        used: u64,
        limit: Limit,
    ) -> Result<Arc<Segment>> {
        let len = self.segment_len();
        let used = used.max(MAPPED_BYTES.min(self.segment_limit()));
        if increment_end(used, len) < len {
            self.allocator.discard_preallocated();
        }
        self.probe_unless_preallocated();
        self.wait_for_directory()?;
        match self.allocator.create_linked(base, used, limit) {
            // Since the last probe, other processes may have filled a disk, or it has fallen sick.
            // Another directory may have room.
            Err(error) if matches!(error.kind(), ErrorKind::Full | ErrorKind::Offline) => {
                self.probe();
                self.wait_for_directory()?;
                self.allocator.create_linked(base, used, limit)
            }
            outcome => outcome,
        }
    }

    /// Probes before a segment is created, unless one is preallocated: a fast writer can fill a
    /// disk before the next regular probe.
    fn probe_unless_preallocated(&self) {
        if self.allocator.preallocated_directory().is_none() {
            self.probe();
        }
    }

    /// Reserves the blocks for `len` bytes of segments in the root, unless appends would then be
    /// refused. More than one segment is only added below `force`. Returns false, and reserves
    /// nothing, if no directory on that disk takes segments, or if the disk would be above `force`
    /// while another one has room.
    pub(crate) fn reserve_segments(&self, mut len: u64) -> Result<bool> {
        let all = self.all();
        let root = all.last().expect("the root comes last");
        let limit = self.segment_limit();
        let reserved = self.reserve().segment_file_bytes()?;
        let least = Reserve::segment_bytes(len.min(limit));
        let has_segments =
            all.iter().any(|row| row.has_writing_role() && row.device == root.device);
        // The indexes need the space above `force`.
        let is_in_the_way = root.pressure_after(least.saturating_sub(reserved)) >= Pressure::Force
            && all
                .iter()
                .any(|row| row.device != root.device && row.is_writer() && row.has_room(limit));
        if !has_segments || is_in_the_way {
            self.reserve().release_segment()?;
            return Ok(false);
        }
        if reserved == Reserve::segment_bytes(len) {
            return Ok(true);
        }
        self.probe();
        let evaluate_with = |len| {
            let bytes = Reserve::segment_bytes(len);
            let mut after = self.all();
            for row in after.iter_mut().filter(|row| row.shares_disk(root)) {
                row.usage = row.usage.map(|usage| usage.freed(reserved).taken(bytes));
                if let Some(used) = &mut row.capacity {
                    used.used_bytes = used.used_bytes.saturating_sub(reserved) + bytes;
                }
            }
            evaluate(&after, &self.policy())
        };
        if len > limit && evaluate_with(len).force {
            if reserved >= least {
                return Ok(true);
            }
            len = limit;
        }
        // Otherwise the old file stays, because another program would take its blocks.
        if evaluate_with(len).refused.is_none() {
            self.reserve().release_segment()?;
            self.reserve().allocate_segment(len)?;
        }
        Ok(true)
    }

    /// Preallocates the segment at `base`. Returns false if this was already done.
    ///
    /// # Errors
    /// As [`Directories::next_segment`].
    pub(crate) fn preallocate(&self, base: Position) -> Result<bool> {
        self.probe_unless_preallocated();
        self.allocator.preallocate(base)
    }
}
