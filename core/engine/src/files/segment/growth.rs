//! Growth: the disk space of a sparse segment is reserved in increments, ahead of the appender.
//!
//! Readers load no page after the increment that contains the bytes they need. On tmpfs, even
//! reading a hole through a mapping takes space.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::disk::{Disk, File};
use crate::error::Result;
use crate::files::segment::Segment;

/// Length of the first increment in bytes. Up to [`MAPPED_BYTES`], each one doubles the space.
const FIRST_BYTES: u64 = 64 << 10;

/// A segment is written through its mapping once this much is reserved. A store to a mapping needs
/// the blocks of its whole folio in the page cache, so no folio may span two later increments.
pub(crate) const MAPPED_BYTES: u64 = 4 << 20;

/// Later increments end at multiples of this.
const INCREMENT_BYTES: u64 = 8 << 20;

/// Returns the first offset at or after `at` where an increment ends, in a segment of `len` bytes.
#[must_use]
pub(crate) fn increment_end(at: u64, len: u64) -> u64 {
    if at <= MAPPED_BYTES / 2 {
        return at.next_power_of_two().max(FIRST_BYTES).min(len);
    }
    let end = if at <= MAPPED_BYTES { MAPPED_BYTES } else { at.next_multiple_of(INCREMENT_BYTES) };
    if end + MAPPED_BYTES > len { len } else { end }
}

/// Creates the file of a segment of `len` bytes in `dir`, and reserves the increments of its first
/// `used` bytes. It may grow to `limit` bytes. Every segment file is created here.
pub fn create_segment_file(
    disk: &dyn Disk,
    dir: &Path,
    len: u64,
    used: u64,
    limit: u64,
) -> Result<Arc<dyn File>> {
    let end = increment_end(used, len);
    // A segment that would outgrow the free space fails now. It would fill the disk, and retention
    // never deletes the last segment.
    if end == len || disk.space(dir)?.available < limit {
        return disk.create_reserved(dir, len);
    }
    let file = disk.create(dir, len)?;
    file.reserve_range(0..end)?;
    Ok(file)
}

/// Returns how much of a segment file a copy needs: the rest is a hole.
pub fn used_bytes(file: &dyn File) -> Result<u64> {
    let len = file.len_bytes();
    let mut end = if file.is_reserved() { len } else { increment_end(0, len) };
    while end < len
        && let Some(data) = file.next_data(end)?
    {
        end = increment_end(data + 1, len);
    }
    Ok(end)
}

impl Segment {
    /// Returns the first position at or after `position` where an increment ends, or the end of the
    /// segment.
    #[must_use]
    pub(crate) fn increment_end(&self, position: Position) -> Position {
        self.base() + increment_end(position - self.base(), self.len_bytes())
    }

    /// Reserves the increments from `appended`, the end of the log, up to `end`. Returns true if
    /// they can be written through the mapping.
    ///
    /// # Errors
    /// `Full` if the disk has too little space, or an error of [`Segment::file`].
    pub(crate) fn grow(&self, appended: Position, end: Position) -> Result<bool> {
        let file = self.file()?;
        let from = (appended - self.base()) / INCREMENT_BYTES * INCREMENT_BYTES;
        let from = from.max(self.grown.load(Ordering::Acquire));
        let to = self.increment_end(end) - self.base();
        let is_reserved = file.is_reserved() || to <= from || file.reserve_range(from..to)?;
        self.allocated.fetch_max(to, Ordering::Relaxed);
        if !is_reserved {
            return Ok(false);
        }
        let grown = self.grown.fetch_max(to, Ordering::Release).max(to);
        Ok(grown >= MAPPED_BYTES || file.is_reserved())
    }

    /// Returns true if [`Segment::grow`] is known to need no disk for `end`.
    pub(crate) fn has_grown_to(&self, end: Position) -> bool {
        self.increment_end(end) - self.base() <= self.grown.load(Ordering::Acquire)
    }

    /// Frees the increments after the one that contains `end`. Requires: the segment has ended, and
    /// its padding record ends there.
    pub(crate) fn release_after(&self, end: Position) -> Result<()> {
        let kept = self.increment_end(end) - self.base();
        if kept >= self.allocated_bytes() {
            return Ok(());
        }
        self.forget_growth();
        let file = self.file()?;
        file.release_from(kept)?;
        // Some file systems count the latest writes only seconds later.
        self.set_allocated_bytes(file.allocated_bytes()?.max(kept));
        Ok(())
    }

    /// Returns the bytes that the segment takes on its disk, or has reserved there.
    #[must_use]
    pub fn allocated_bytes(&self) -> u64 {
        self.allocated.load(Ordering::Relaxed)
    }

    /// Sets the result of [`Segment::allocated_bytes`].
    pub(crate) fn set_allocated_bytes(&self, bytes: u64) {
        debug_assert!(bytes <= self.len_bytes(), "a segment takes at most its length");
        self.allocated.store(bytes, Ordering::Relaxed);
    }

    /// Has the increments reserved again, because a truncation may have freed their blocks.
    pub(crate) fn forget_growth(&self) {
        self.grown.store(0, Ordering::Release);
    }
}
