//! Growth: the disk space of a sparse segment is reserved in increments, ahead of the appender.
//!
//! Readers load no page after the increment that contains the bytes they need. On tmpfs, even
//! reading a hole through a mapping takes space.

use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::error::Result;
use crate::segment::Segment;

/// Length of the first increment in bytes. No other one is shorter.
const FIRST_BYTES: u64 = 4 << 20;

/// Later increments end at multiples of this. A store to a mapping needs the blocks of its whole
/// folio in the page cache, so no folio may span two increments.
const INCREMENT_BYTES: u64 = 8 << 20;

/// Returns the first offset at or after `at` where an increment ends, in a segment of `len` bytes.
#[must_use]
pub(crate) fn increment_end(at: u64, len: u64) -> u64 {
    let end = if at <= FIRST_BYTES { FIRST_BYTES } else { at.next_multiple_of(INCREMENT_BYTES) };
    if end + FIRST_BYTES > len { len } else { end }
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
        if is_reserved {
            self.grown.fetch_max(to, Ordering::Release);
        }
        Ok(is_reserved)
    }

    /// Has the increments reserved again, because a truncation may have freed their blocks.
    pub(crate) fn forget_growth(&self) {
        self.grown.store(0, Ordering::Release);
    }
}
