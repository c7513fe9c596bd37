//! Changes of the log when segments are lost while it is in use.

use std::ops::Range;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::disk::Disk;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{PrefixState, Segment};
use crate::log::tail::Tail;
use crate::log::{Appender, Log, Purpose, fill};

impl Log {
    /// Sets whether all ranges without a segment are lost, and none is offline.
    pub(crate) fn set_gaps_are_lost(&self, are_lost: bool) {
        self.gaps_are_lost.store(are_lost, Ordering::Release);
    }

    /// Removes the segments that `is_lost` selects from the log, but keeps their files. The
    /// prefixes that the registry has abandoned become lost.
    pub(crate) fn remove_lost(&self, is_lost: impl Fn(&Segment) -> bool) {
        let abandoned = self.directories.registry().lost_positions();
        let mut segments = self.segments.write();
        let lost = segments.remove_if(is_lost);
        for mut prefix in segments.prefixes().to_vec() {
            if abandoned.iter().any(|range| range.contains(&prefix.range.start)) {
                prefix.state = PrefixState::Lost;
                segments.set_prefix(prefix.range.start, Some(prefix));
            }
        }
        drop(segments);
        // A restore may fill the gaps before the list is reviewed.
        self.damage.doubt_all();
        // Their disk can be unmounted once the last reader is done.
        for segment in lost {
            segment.set_deleted();
        }
    }

    /// Moves the end of the log past a lost range, unless it is past it already.
    ///
    /// # Errors
    /// `Offline` if there are records that are not durable, or those of a flush.
    pub(crate) fn continue_after(&self, disk: &dyn Disk, lost: &Range<Position>) -> Result<()> {
        self.flush_to(self.appended())?;
        let _flusher = self.flusher();
        let mut tail = Appender::new(self, Purpose::Maintenance)?.tail;
        if tail.end >= lost.end {
            return Ok(());
        }
        if self.flushed() < tail.end {
            let text = "records are still appended to a segment that was lost: reopen the store";
            return Err(Error::new(ErrorKind::Offline, text));
        }
        if let Some(last) = self.snapshot().find(tail.end) {
            fill(disk, last, tail.end - last.base()..last.len_bytes(), 0)?;
        }
        log::warn!("the log continues at {}, after an abandoned range", lost.end);
        *tail = Tail::at(lost.end);
        self.appended.publish(lost.end);
        self.flushed.publish(lost.end);
        Ok(())
    }
}
