//! The commit log: its segments, watermarks and locks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use crate::base::counters::Counters;
use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::{Mutex, MutexGuard, RwLock};
use crate::base::watermark::{Published, Watermark};
use crate::directory::{Directories, Pending, Removal};
use crate::disk::{Throttle, WriteGauge};
use crate::files::segment::name::{segment_name, stored_path};
use crate::files::segment::{Segment, SegmentList};
use crate::log::ceilings::Ceilings;
use crate::log::left_behind::LeftBehind;
use crate::log::stall::Stall;
use crate::log::tail::Tail;
use crate::log::{Acks, DamageList, Lineage, LogState, Mirrors, Status, WatermarksFile, WritePath};

/// The commit log of one store. Any thread may use it; appends are serialized.
///
/// The holders of its two main locks are types of their own: `Appender` and `Flusher`.
#[derive(Debug)]
pub struct Log {
    /// The directories in which the segments are created.
    pub(crate) directories: Arc<Directories>,
    /// `Following` begins and ends, and `Closed` begins, with the append lock held.
    pub(crate) status: Arc<Status>,
    /// The segments, oldest first. Readers use a [`Log::snapshot`].
    pub(crate) segments: RwLock<SegmentList>,
    pub(super) start: Watermark,
    pub(super) appended: Watermark,
    pub(super) flushed: Arc<Watermark>,
    pub(super) left_behind: LeftBehind,
    pub(crate) acks: Acks,
    pub(crate) lineage: Lineage,
    pub(crate) saved: WatermarksFile,
    pub(crate) ceilings: Ceilings,
    pub(crate) mirrors: Mirrors,
    /// The directory and the base of each old file of a failover that the opening has passed over.
    pub(crate) stale_files: Vec<(u64, Position)>,
    /// The end of the log. Its mutex is the append lock.
    pub(super) tail: Mutex<Tail>,
    /// The flush lock, held during a flush and during a failover. Taken before `tail`: both
    /// flushing and failover take the append lock while they hold this one, so an appender releases
    /// `tail` before it flushes.
    pub(super) flushing: Mutex<Option<Stranded>>,
    /// The flushes of full segments that were started ahead of `flushed`, oldest first.
    pub(super) started: Mutex<Vec<(Arc<Segment>, Pending<()>)>>,
    /// The end of the oldest segment at the time when the last room was taken to empty it, or 0.
    pub(super) emptied_end: Watermark,
    /// Bytes past `flushed` may be in the page cache but not on disk, because a flush failed in an
    /// earlier process. The next flush rewrites them.
    pub(super) suspect_tail: AtomicBool,
    /// True if ranges without a segment were lost with their directory. Otherwise they are offline.
    pub(super) gaps_are_lost: AtomicBool,
    /// True for [`WritePath::Staged`]. It can only become false, with both locks held.
    pub(super) is_staged: AtomicBool,
    /// False while the store is opened, and may still turn out to be a follower.
    pub(super) is_in_use: AtomicBool,
    pub(crate) damage: Arc<DamageList>,
    /// Decides whether appends use the mapping.
    pub(crate) gauge: WriteGauge,
    /// Slows down appenders that do not wait for their flushes.
    pub(crate) throttle: Option<Throttle>,
    /// Wakes the step that prepares the next segment.
    pub(crate) prepare_notifier: Arc<Notifier>,
    /// The end of the records that recovery found. A read-only log ends before those that are not
    /// known to be acknowledged.
    pub(crate) found_end: Position,
    /// The latest store time of those records and of the appended ones. Segments are only dated
    /// as far as they were recovered or indexed. Changed under the append lock.
    pub(crate) high_ms: AtomicI64,
    /// Counts flushes, reads and refusals.
    pub(crate) counters: Box<Counters>,
}

/// A segment that could not be moved off its sick directory. It is not tried again until the number
/// of disks that take segments changes, or its own disk works again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stranded {
    pub base: Position,
    pub writing_disks: usize,
    /// False if its directory is only draining.
    pub has_failed: bool,
}

/// What recovery has found out about a log.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub segments: SegmentList,
    /// It may be in a segment that is offline.
    pub start: Position,
    /// The position up to which the log is known to be durable.
    pub flushed: Position,
    /// The end of the last record.
    pub end: Position,
    /// See [`Log::found_end`].
    pub found_end: Position,
    /// Whether the pages past `flushed` may never have reached the disk.
    pub has_untrusted_pages: bool,
    /// Whether ranges without a segment are lost (`Gone`) or offline (`Offline`).
    pub gaps_are_lost: bool,
    /// See [`Log::stale_files`].
    pub stale_files: Vec<(u64, Position)>,
    pub status: Status,
    pub saved: WatermarksFile,
}

impl Log {
    pub(crate) fn new(
        directories: Arc<Directories>,
        recovered: Recovered,
        path: WritePath,
        throttle: Option<Throttle>,
    ) -> Self {
        let end = recovered.end;
        let flushed = Arc::new(Watermark::new(recovered.flushed.min(end)));
        Self {
            gauge: WriteGauge::new(directories.root_disk().limits().extra_write_bytes),
            lineage: Lineage::new(&directories, &directories.root),
            ceilings: Ceilings::new(&directories),
            mirrors: Mirrors::default(),
            directories,
            status: Arc::new(recovered.status),
            segments: RwLock::new(recovered.segments),
            start: Watermark::new(recovered.start),
            appended: Watermark::new(end),
            acks: Acks::new(Arc::clone(&flushed)),
            flushed,
            left_behind: LeftBehind::default(),
            saved: recovered.saved,
            stale_files: recovered.stale_files,
            tail: Mutex::new(Tail::at(end)),
            flushing: Mutex::default(),
            started: Mutex::default(),
            emptied_end: Watermark::default(),
            suspect_tail: AtomicBool::new(recovered.has_untrusted_pages && recovered.flushed < end),
            gaps_are_lost: AtomicBool::new(recovered.gaps_are_lost),
            is_staged: AtomicBool::new(path == WritePath::Staged),
            is_in_use: AtomicBool::new(false),
            damage: Arc::default(),
            throttle,
            prepare_notifier: Arc::default(),
            found_end: recovered.found_end,
            high_ms: AtomicI64::new(i64::MIN),
            counters: Box::default(),
        }
    }

    /// Returns the list of damaged ranges.
    #[must_use]
    pub fn damage(&self) -> &Arc<DamageList> {
        &self.damage
    }

    /// Returns the state of the log.
    #[inline]
    #[must_use]
    pub fn status(&self) -> &Arc<Status> {
        &self.status
    }

    /// Returns what other nodes have acknowledged.
    #[inline]
    #[must_use]
    pub fn acks(&self) -> &Acks {
        &self.acks
    }

    /// Returns the watermarks as they were last saved.
    #[must_use]
    pub fn saved(&self) -> &WatermarksFile {
        &self.saved
    }

    /// Returns the counters of flushes, reads and refusals.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns true if all ranges without a segment are lost, and none is offline.
    #[must_use]
    pub(crate) fn gaps_are_lost(&self) -> bool {
        self.gaps_are_lost.load(Ordering::Acquire)
    }

    /// Returns true until the bytes described at [`Log::suspect_tail`] were written again.
    #[must_use]
    pub(crate) fn has_suspect_tail(&self) -> bool {
        self.suspect_tail.load(Ordering::Relaxed)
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

    /// Returns `acknowledged`, or `appended` if the log waits for no other node.
    #[must_use]
    pub fn acknowledged_end(&self) -> Position {
        self.acks.acknowledged().unwrap_or(self.appended())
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
        let acknowledged = self.acks.published();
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

    /// Returns the end of the oldest segment.
    pub(crate) fn oldest_end(&self) -> Option<Position> {
        self.snapshot().segments().first().map(|first| first.end())
    }

    /// Removes the segments that end at or before `start` from the log and returns them; the last
    /// segment always stays. Their files wait for `Log::remove_expired_files`.
    pub fn remove_before(&self, start: Position) -> Vec<Arc<Segment>> {
        let start = match self.snapshot().last() {
            Some(last) => start.min(last.base()),
            None => start,
        };
        self.advance_start(start.max(self.start()))
    }

    /// Like [`Log::remove_before`], but may remove all segments.
    pub(super) fn advance_start(&self, start: Position) -> Vec<Arc<Segment>> {
        self.start.publish(start);
        expire_old_files(self, start);
        let mut segments = self.segments.write();
        let removed = segments.remove_before(start);
        let mirrors = segments.remove_mirrors(|mirror| mirror.has_expired(start));
        drop(segments);
        let mut files = BTreeSet::new();
        for segment in removed.iter().chain(mirrors.iter().map(|mirror| &mirror.file)) {
            segment.set_deleted();
            files.insert((stored_path(segment.path()), segment.directory()));
        }
        // Otherwise the process that writes the log has deleted them.
        if !self.status.is(LogState::ReadOnly) {
            for (path, id) in files {
                self.directories.drives().remove_later(id, path, Removal::Expired);
            }
        }
        removed
    }

    /// Advances a read-only log to `end`, which another process has written, and to `flushed`,
    /// which that process has made durable.
    pub(crate) fn advance_to(&self, end: Position, flushed: Position) {
        self.appended.publish(end);
        self.flushed.publish(flushed.min(end).max(self.flushed()));
    }

    /// Ends appending. No append is accepted once this returns.
    pub(crate) fn stop_appends(&self) {
        let mut tail = lock_between_appends(self);
        self.status.enter(LogState::Closed);
        tail.try_erase_torn_write(self.directories.drives());
        tail.stall.wait();
    }

    /// Returns true if bytes of a failed write may remain after the end.
    pub(crate) fn has_torn_write(&self) -> bool {
        self.tail.lock().torn_len > 0
    }

    /// Closes the files. Requires: appends were stopped, and no flush follows.
    pub(crate) fn close_files(&self) {
        *self.saved.file.lock() = None;
        self.ceilings.close();
        self.mirrors.close();
        self.acks.close();
        self.tail.lock().open = None;
        self.started.lock().clear();
        for segment in self.snapshot().segments() {
            segment.close_file();
        }
    }

    /// Returns true if the last segment cannot be written, or another one cannot be read.
    #[must_use]
    pub fn has_offline_segment(&self) -> bool {
        let snapshot = self.snapshot();
        if let Some(last) = snapshot.last()
            && let Some(drive) = self.directories.drives().drive(last.directory())
            && !drive.is_online()
        {
            return true;
        }
        for (path, _) in self.directories.drives().offline() {
            if snapshot.segments().iter().any(|segment| segment.path().starts_with(&path)) {
                return true;
            }
        }
        false
    }

    /// Returns true if an append or a flush is running.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.flushing.try_lock().is_none() || self.tail.try_lock().is_none()
    }

    /// Blocks until all appends that began before the call have ended.
    pub fn wait_for_appends(&self) {
        drop(lock_between_appends(self));
    }

    /// Calls `work` with the append lock held.
    pub(crate) fn between_appends<T>(&self, work: impl FnOnce() -> T) -> T {
        let _tail = self.tail.lock();
        work()
    }

    /// Blocks until a flush that began before the call has ended.
    pub fn wait_for_running_flush(&self) {
        drop(self.flushing.lock());
    }
}

/// Takes the append lock once no appender is leaving a disk that hangs. Requires: the flush lock is
/// not held.
pub(super) fn lock_between_appends(log: &Log) -> MutexGuard<'_, Tail> {
    loop {
        let tail = log.tail.lock();
        if !matches!(tail.stall, Stall::Leaving) {
            return tail;
        }
        drop(tail);
        log.directories.drives().pause();
    }
}

/// Has the old files removed that are kept for the prefixes before `start`.
fn expire_old_files(log: &Log, start: Position) {
    if log.status.is(LogState::ReadOnly) {
        return;
    }
    for prefix in log.snapshot().prefixes().iter().filter(|one| one.range.end <= start) {
        for row in log.directories.registry().directories {
            if log.saved.has_failed(row.id, prefix.range.start) {
                let path = row.path.join(segment_name(prefix.range.start));
                log.directories.drives().remove_later(row.id, &path, Removal::Expired);
            }
        }
    }
}
