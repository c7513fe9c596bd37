//! Supplies the next segment of a log: measures the disks first, and then asks the allocator.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::Directories;
use crate::directory::allocate::Limit;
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

    /// Preallocates the segment at `base`. Returns false if this was already done.
    ///
    /// # Errors
    /// As [`Directories::next_segment`].
    pub(crate) fn preallocate(&self, base: Position) -> Result<bool> {
        self.probe_unless_preallocated();
        self.allocator.preallocate(base)
    }
}
