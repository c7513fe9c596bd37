//! The commit log: its segments, watermarks and locks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::base::counters::Counters;
use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::{Mutex, RwLock};
use crate::base::watermark::{Published, Watermark};
use crate::directory::{Directories, Pending, SavedWatermarks};
use crate::disk::slots::Slots;
use crate::disk::{Throttle, WriteGauge};
use crate::error::Result;
use crate::log::acks::Acks;
use crate::log::tail::Tail;
use crate::log::{Poison, Suspects, WritePath};
use crate::segment::{Segment, SegmentList};

/// The commit log of one store. Any thread may use it; appends are serialized.
#[derive(Debug)]
pub struct Log {
    /// The directories in which the segments are created.
    pub(super) directories: Arc<Directories>,
    /// The segments, oldest first. Readers use a [`Log::snapshot`].
    pub(crate) segments: RwLock<SegmentList>,
    pub(super) start: Watermark,
    pub(super) appended: Watermark,
    pub(super) flushed: Watermark,
    pub(super) acks: Acks,
    /// Set by a caller that repairs corrupt records.
    pub suspects: OnceLock<Arc<Suspects>>,
    /// The end of the log. Its mutex is the append lock.
    pub(super) tail: Mutex<Tail>,
    /// The flush lock, held during a flush and during a failover. Taken before `tail`: both
    /// flushing and failover take the append lock while they hold this one, so an appender releases
    /// `tail` before it flushes.
    pub(super) flushing: Mutex<()>,
    /// The flushes of full segments that were started ahead of `flushed`, oldest first.
    pub(super) started: Mutex<Vec<(Arc<Segment>, Pending<()>)>>,
    /// The base of the segment that could not be moved off its sick directory, and the number of
    /// disks that took segments then. Taken with the flush lock held.
    pub(super) stranded: Mutex<Option<(Position, usize)>>,
    /// Segments that were replaced by copies, and whose files still exist.
    pub(super) unremoved: Mutex<Vec<Arc<Segment>>>,
    /// The file of the watermarks may list failed segments that `saved` no longer does.
    pub(super) has_forgotten_failed: AtomicBool,
    pub(super) poison: Poison,
    /// Bytes past `flushed` may be in the page cache but not on disk, because a flush failed in an
    /// earlier process. The next flush rewrites them.
    pub(super) suspect_tail: AtomicBool,
    /// True if ranges without a segment were lost with their directory. Otherwise they are offline.
    pub(super) gaps_are_lost: AtomicBool,
    /// Appending has ended. Written with the append lock held.
    pub(super) is_stopped: AtomicBool,
    /// Only records of another log are accepted. Written with the append lock held.
    pub(super) is_fenced: AtomicBool,
    /// The node that accepts appends instead, for errors.
    pub(super) leader: Mutex<Option<String>>,
    /// True for [`WritePath::Staged`]. It can only become false, with both locks held.
    pub(super) is_staged: AtomicBool,
    /// Decides whether appends use the mapping.
    pub(crate) gauge: WriteGauge,
    /// Slows down appenders that do not wait for their flushes.
    pub(crate) throttle: Option<Throttle>,
    /// Wakes the step that prepares the next segment.
    pub(crate) prepare_notifier: Arc<Notifier>,
    /// The file of saved watermarks. `None` in a read-only or closed store. Taken before `saved`:
    /// the watermarks are read with this lock held, so that older ones never replace newer ones in
    /// the file.
    pub(super) watermarks_file: Mutex<Option<Slots>>,
    /// The watermarks that were saved last. Their list of failed segments is always current.
    pub saved: Mutex<SavedWatermarks>,
    /// The end of the records that recovery found. A read-only log ends before those that are not
    /// known to be acknowledged.
    pub found_end: Position,
    /// Why the end of the log may have been offline when it was opened.
    pub(crate) missing_end: Option<String>,
    /// That end was abandoned since.
    pub(super) is_end_abandoned: AtomicBool,
    /// Counts flushes, reads and refusals.
    pub counters: Box<Counters>,
}

impl Log {
    /// Creates a log over `segments` whose last record ends at `end`. Everything in it counts as
    /// durable.
    #[must_use]
    pub(crate) fn new(
        directories: Arc<Directories>,
        segments: SegmentList,
        end: Position,
        path: WritePath,
    ) -> Self {
        let start = segments.segments().first().map_or(end, |segment| segment.base());
        Self {
            directories,
            segments: RwLock::new(segments),
            start: Watermark::new(start),
            appended: Watermark::new(end),
            flushed: Watermark::new(end),
            acks: Acks::default(),
            suspects: OnceLock::new(),
            tail: Mutex::new(Tail::at(end)),
            flushing: Mutex::new(()),
            started: Mutex::default(),
            stranded: Mutex::default(),
            unremoved: Mutex::default(),
            has_forgotten_failed: AtomicBool::new(false),
            poison: Poison::default(),
            suspect_tail: AtomicBool::new(false),
            gaps_are_lost: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            is_fenced: AtomicBool::new(false),
            leader: Mutex::default(),
            is_staged: AtomicBool::new(path == WritePath::Staged),
            gauge: WriteGauge::default(),
            throttle: None,
            prepare_notifier: Arc::default(),
            watermarks_file: Mutex::default(),
            saved: Mutex::default(),
            found_end: end,
            missing_end: None,
            is_end_abandoned: AtomicBool::new(false),
            counters: Box::default(),
        }
    }

    /// Sets the start of the log, which may be in a segment that is offline.
    #[must_use]
    pub(crate) fn with_start(self, start: Position) -> Self {
        self.start.reset(start);
        self
    }

    /// Sets the position up to which the log is known to be durable.
    #[must_use]
    pub(crate) fn with_flushed(self, flushed: Position) -> Self {
        self.flushed.reset(flushed.min(self.appended()));
        self
    }

    /// Sets whether bytes past `flushed` may be in the page cache but not on disk. They are
    /// then written again before anything is appended.
    #[must_use]
    pub(crate) fn suspect_tail(self, suspect_tail: bool) -> Self {
        let suspect_tail = suspect_tail && self.flushed() < self.appended();
        self.suspect_tail.store(suspect_tail, Ordering::Relaxed);
        self
    }

    /// Sets whether ranges without a segment are lost (`Gone`) or offline (`Offline`).
    #[must_use]
    pub(crate) fn with_lost_gaps(self, gaps_are_lost: bool) -> Self {
        Self { gaps_are_lost: AtomicBool::new(gaps_are_lost), ..self }
    }

    /// Returns true if all ranges without a segment are lost, and none is offline.
    #[must_use]
    pub(crate) fn gaps_are_lost(&self) -> bool {
        self.gaps_are_lost.load(Ordering::Acquire)
    }

    /// Sets the file in which the watermarks are saved, and the watermarks that it contains.
    #[must_use]
    pub(crate) fn with_watermarks(self, file: Option<Slots>, saved: SavedWatermarks) -> Self {
        *self.watermarks_file.lock() = file;
        *self.saved.lock() = saved;
        self
    }

    /// Returns true until the bytes described at [`Log::suspect_tail`] were written again.
    #[must_use]
    pub(crate) fn has_suspect_tail(&self) -> bool {
        self.suspect_tail.load(Ordering::Relaxed)
    }

    /// Returns the reason why nothing may be appended although the log is writable: its end may be
    /// offline. The saved watermarks keep the old end then.
    #[inline]
    #[must_use]
    pub fn no_appends(&self) -> Option<&str> {
        self.missing_end.as_deref().filter(|_| !self.is_end_abandoned.load(Ordering::Acquire))
    }

    /// Returns the first position that is kept.
    #[must_use]
    pub fn start(&self) -> Position {
        self.start.load()
    }

    /// Returns the position after the last record.
    #[must_use]
    pub fn appended(&self) -> Position {
        self.appended.load()
    }

    /// Returns the position up to which everything is durable.
    #[must_use]
    pub fn flushed(&self) -> Position {
        self.flushed.load()
    }

    /// Returns the number of bytes that wait for a flush.
    #[must_use]
    pub(crate) fn backlog(&self) -> u64 {
        self.appended().since(self.flushed())
    }

    /// Returns true if appends are ahead of the disk, so that they may have to wait.
    #[must_use]
    pub fn is_throttled(&self) -> bool {
        self.throttle.as_ref().is_some_and(Throttle::is_active)
    }

    /// Returns what readers may see: everything appended or, if records are staged in memory,
    /// everything flushed; and nothing that other nodes have yet to acknowledge.
    #[must_use]
    pub fn visible(&self) -> Published {
        // Loaded first: no truncation lowers the others below it.
        let acknowledged = self.acks.watermark.published();
        let written = match self.write_path() {
            WritePath::Staged => self.flushed.published(),
            WritePath::Mapped => self.appended.published(),
        };
        written.min(acknowledged)
    }

    /// Returns how bytes reach the segment files.
    #[must_use]
    pub(crate) fn write_path(&self) -> WritePath {
        if self.is_staged.load(Ordering::Acquire) { WritePath::Staged } else { WritePath::Mapped }
    }

    /// Returns the current segments.
    #[must_use]
    pub fn snapshot(&self) -> SegmentList {
        self.segments.read().clone()
    }

    /// Returns the error state of the log, which refuses appends and flushes once it is set.
    #[must_use]
    pub fn poison(&self) -> &Poison {
        &self.poison
    }

    /// Removes the segments that end at or before `start` from the log and returns them; the last
    /// segment always stays. The caller deletes the files.
    pub fn remove_before(&self, start: Position) -> Vec<Arc<Segment>> {
        let last = self.snapshot().last().map_or(start, |last| last.base());
        let start = start.min(last).max(self.start());
        self.start.publish(start);
        self.segments.write().remove_before(start)
    }

    /// Advances a read-only log to `end`, which another process has written, and to `flushed`,
    /// which that process has made durable.
    pub(crate) fn advance_to(&self, end: Position, flushed: Position) {
        self.appended.publish(end);
        self.flushed.publish(flushed.min(end).max(self.flushed()));
    }

    /// Ends appending. No append is accepted once this returns.
    pub(crate) fn stop_appends(&self) {
        let mut tail = self.tail.lock();
        self.is_stopped.store(true, Ordering::Relaxed);
        tail.try_erase_torn_write();
    }

    /// Returns true if bytes of a failed write may remain after the end.
    pub(crate) fn has_torn_write(&self) -> bool {
        self.tail.lock().torn_len > 0
    }

    /// Closes the files. Requires: appends were stopped, and no flush follows.
    pub(crate) fn close_files(&self) {
        *self.watermarks_file.lock() = None;
        self.close_acknowledged();
        self.tail.lock().open = None;
        self.started.lock().clear();
        for segment in self.snapshot().segments() {
            segment.close_file();
        }
    }

    /// Returns true if the last segment is in a directory that is offline.
    #[must_use]
    fn is_end_offline(&self) -> bool {
        let directory = self.snapshot().last().map(|last| last.directory());
        directory.and_then(|id| self.directories.drive(id)).is_some_and(|drive| !drive.is_online())
    }

    /// Returns true if the last segment cannot be written, or another one cannot be read.
    #[must_use]
    pub fn has_offline_segment(&self) -> bool {
        let missing = self.directories.offline();
        let is_missing = |segment: &Arc<Segment>| {
            missing.iter().any(|(path, _)| segment.path().starts_with(path))
        };
        self.is_end_offline()
            || !missing.is_empty() && self.snapshot().segments().iter().any(is_missing)
    }

    /// Returns true if an append or a flush is running.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.flushing.try_lock().is_none() || self.tail.try_lock().is_none()
    }

    /// Blocks until all appends that began before the call have ended.
    pub fn wait_for_appends(&self) {
        drop(self.tail.lock());
    }

    /// Blocks until a flush that began before the call has ended.
    pub fn wait_for_running_flush(&self) {
        drop(self.flushing.lock());
    }

    /// Fails if the log is poisoned.
    pub(super) fn check(&self) -> Result<()> {
        self.poison.check()
    }
}
