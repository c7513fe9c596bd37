//! Changes of the log when segments are lost or restored while it is in use.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::disk::Disk;
use crate::error::{Error, ErrorKind, Result};
use crate::log::tail::Tail;
use crate::log::{Log, fill};
use crate::segment::{Segment, SegmentList};

impl Log {
    /// Sets whether all ranges without a segment are lost, and none is offline.
    pub(crate) fn set_gaps_are_lost(&self, are_lost: bool) {
        self.gaps_are_lost.store(are_lost, Ordering::Release);
    }

    /// Removes the segments that `is_lost` selects from the log, but keeps their files.
    pub(crate) fn remove_lost(&self, is_lost: impl Fn(&Segment) -> bool) {
        let mut segments = self.segments.write();
        let all = segments.segments().iter().cloned();
        let (lost, kept): (Vec<_>, Vec<_>) = all.partition(|segment| is_lost(segment));
        *segments = SegmentList::new(kept);
        drop(segments);
        // Their disk can be unmounted once the last reader is done.
        lost.iter().for_each(|segment| segment.set_deleted());
    }

    /// Forgets the files whose flush failed in a directory that was removed: the next directory may
    /// get its id.
    pub(crate) fn forget_directory(&self, id: u64) {
        self.saved.lock().failed_segments.retain(|(other, _)| *other != id);
    }

    /// Puts `new` in the place of `old`, or into a gap. Returns false if the log has changed there.
    pub(crate) fn insert(&self, new: &Arc<Segment>, old: Option<&Arc<Segment>>) -> bool {
        let mut segments = self.segments.write();
        let listed = segments.find(new.base()).map(Arc::as_ptr);
        // Retention moves the start before it takes this lock.
        if listed != old.map(Arc::as_ptr) || new.base() < self.start() {
            return false;
        }
        if !segments.replace(new) {
            segments.insert(Arc::clone(new));
        }
        drop(segments);
        old.inspect(|old| old.set_moved(new));
        true
    }

    /// Moves the end of the log past a lost range, unless it is past it already.
    ///
    /// # Errors
    /// `Offline` if there are records that are not durable, or see [`Log::append`].
    pub(crate) fn continue_after(&self, disk: &dyn Disk, lost: &Range<Position>) -> Result<()> {
        self.flush_to(self.appended())?;
        let _flushing = self.flushing.lock();
        let mut tail = self.lock_tail()?;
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

    /// Ends the refusal of [`Log::no_appends`].
    pub(crate) fn allow_appends(&self) {
        self.is_end_abandoned.store(true, Ordering::Release);
    }
}
