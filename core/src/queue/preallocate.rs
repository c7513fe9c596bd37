//! Preallocation of segments: renaming or creating the file, mapping it and loading its pages
//! before a push needs them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use spanlog_engine::directory::{FreezeCheck, QueueFiles};
use spanlog_engine::disk::{Access, MapWriter};
use spanlog_engine::engine::background::Next;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::segment::Segment;

use crate::queue::open_segment::{OpenSegment, PoolWriter, Writer};
use crate::queue::record_queue::RecordQueue;

/// Maximum number of segments that are preallocated at a time.
const MAX_PREALLOCATED: u64 = 16;

/// Maximum total length of these segments, unless a single one is longer.
const MAX_PREALLOCATED_BYTES: u64 = 8 << 20;

impl RecordQueue {
    /// Returns the number of segments to preallocate.
    fn preallocation_target(&self) -> usize {
        let quarter = self.capacity().min(self.options.max_maps as u64) / 4;
        let max = MAX_PREALLOCATED.min(MAX_PREALLOCATED_BYTES / self.options.segment_size);
        quarter.min(max).max(1) as usize
    }

    /// Returns segment `number`, which must be the next one. Preallocates it if necessary.
    ///
    /// # Errors
    /// `Full` if no file is available for it, or any error of the disk.
    pub fn take_preallocated(&self, number: u64) -> Result<OpenSegment> {
        let ring = &self.ring;
        self.allocated.wait_or_run(ring.base_of(number + 1), || self.preallocate_next())?;
        let mut preallocated = self.preallocated.lock();
        let open =
            preallocated.pop_front().expect("preallocated above, and taken under the tail lock");
        if preallocated.len() <= self.preallocation_target() / 2 {
            self.prepare_notifier.notify();
        }
        assert_eq!(open.segment.base(), ring.base_of(number), "segments are preallocated in order");
        Ok(open)
    }

    /// Preallocates one more segment if fewer than the target are available and the capacity allows
    /// it. Returns when to call this again.
    pub fn prepare(&self) -> Next {
        let end = self.allocated.load() + self.options.segment_size;
        let is_enough = self.preallocated.lock().len() >= self.preallocation_target();
        self.signal_space(is_enough);
        if is_enough || end.get() > self.limit.load(Ordering::Acquire) {
            return Next::Idle;
        }
        match self.allocated.wait_or_run(end, || self.preallocate_next()) {
            Ok(()) => Next::Again,
            // Not a failure of this task: the push that needs the segment tries again.
            Err(error) => {
                log::debug!("cannot preallocate the next segment yet: {error}");
                if self.directories.space().needed().is_some() { Next::Soon } else { Next::Idle }
            }
        }
    }

    /// Wakes the callers that wait for space if their pushes fit into the capacity and have their
    /// segments, or as many as are ever preallocated (`is_enough`).
    fn signal_space(&self, is_enough: bool) {
        if let Some(needed) = self.directories.space().needed()
            && needed.get() <= self.limit.load(Ordering::Acquire)
            && (is_enough || needed <= self.allocated.load())
        {
            self.directories.space().set();
        }
    }

    /// Preallocates the next segment. Requires: no other thread does so, which
    /// [`Watermark::wait_or_run`](spanlog_engine::base::watermark::Watermark::wait_or_run) ensures.
    fn preallocate_next(&self) -> Result<()> {
        let number = self.ring.number_of(self.allocated.load());
        debug_assert_eq!(self.ring.base_of(number), self.allocated.load(), "segments are whole");
        self.raise_ceiling(self.allocated.load())?;
        let segment = match self.ring.get(number) {
            Some(segment) => segment,
            None => self.new_segment_on_healthy_disk(number)?,
        };
        self.reserve(&segment, number)?;
        let writer = self.writer(&segment)?;
        let end = segment.end();
        self.preallocated.lock().push_back(OpenSegment { segment, writer });
        self.allocated.publish(end);
        Ok(())
    }

    fn writer(&self, segment: &Arc<Segment>) -> Result<Writer> {
        let drives = self.directories.drives();
        let may_leave = drives.can_work_without(segment.directory());
        let map = if segment.is_allocated() {
            let map = self.map_and_populate(segment)?;
            segment.close_file();
            Some(map)
        } else if may_leave && segment.file()?.reserves_on_fault() {
            self.map_and_populate(segment).ok()
        } else {
            None
        };
        if !may_leave {
            return Ok(map.map_or(Writer::File, Writer::Map));
        }
        let calls = self.ring.calls.clone();
        Ok(Writer::Pool(Box::new(PoolWriter { calls, check: FreezeCheck::new(drives), map })))
    }

    fn map_and_populate(&self, segment: &Arc<Segment>) -> Result<MapWriter> {
        self.evict_for(segment);
        let map = segment.map_for_writing()?;
        let writer = map.writer().expect("a segment has a single writer");
        // Pages that are loaded for writing are dirty, and a slow writer would fill them only after
        // the disk has received them.
        if self.gauge.is_fast() {
            self.directories.drives().prefault(segment.directory(), map, 0..segment.len_bytes())?;
        } else {
            map.populate(0..segment.len_bytes(), Access::Read)?;
        }
        Ok(writer)
    }

    /// Reserves the disk blocks of a segment if the file system supports it. If the disk is full
    /// and the segment is still empty, removes its file, so that the next attempt can reuse another
    /// one.
    fn reserve(&self, segment: &Segment, number: u64) -> Result<()> {
        if segment.is_allocated() {
            return Ok(());
        }
        let file = segment.file()?;
        // After a failover, one with a durable name may have a push that is not published yet.
        let is_empty = segment.base() >= self.appended.load() && !segment.is_name_durable();
        let reserved = self.ring.calls.try_call(segment.directory(), move || {
            if !file.is_reserved() {
                file.reserve()?;
            }
            Ok(file.is_reserved())
        })?;
        if reserved.is_err()
            && is_empty
            && let Err(error) = self.ring.remove_from(number)
        {
            log::debug!("cannot remove a segment file without disk space: {error}");
        }
        if reserved? {
            segment.set_allocated();
        }
        Ok(())
    }

    /// Calls [`RecordQueue::new_segment`], and again if a directory turns out to be sick.
    fn new_segment_on_healthy_disk(&self, number: u64) -> Result<Arc<Segment>> {
        let directories = &self.directories;
        directories.wait_for_directory()?;
        self.new_segment(number).or_else(|error| {
            let is_of_disk = matches!(error.kind(), ErrorKind::Io | ErrorKind::Offline);
            if !is_of_disk || !directories.drives().has_several() {
                return Err(error);
            }
            directories.probe();
            self.new_segment(number)
        })
    }

    /// Returns a new segment at the end of the queue, in a reused file if possible.
    ///
    /// Free files that are still mapped come first, because mapping a file takes several times as
    /// long as everything else. As long as all files can be mapped at a time, creating a file is
    /// faster than the flush of the meta page that frees others.
    fn new_segment(&self, number: u64) -> Result<Arc<Segment>> {
        let ring = &self.ring;
        self.give_up_avoided_files();
        if let Some(segment) = ring.recycle_mapped(self.free_below(), number)? {
            if self.should_reclaim_files() {
                self.flush_notifier.notify();
            }
            return Ok(segment);
        }
        let files = ring.files() as u64;
        if files < self.capacity().min(self.options.max_maps as u64)
            && let Ok(segment) = self.create(number)
        {
            return Ok(segment);
        }
        // Flush the meta page if that frees many files, and otherwise only if no file is left.
        for min_files in [self.reclaim_threshold(), 1] {
            if self.reclaimable_files() >= min_files {
                self.sync_meta(false)?;
                self.give_up_avoided_files();
            }
            if let Some(segment) = ring.recycle(self.free_below(), number)? {
                return Ok(segment);
            }
        }
        self.create(number).or_else(|error| {
            // A running flush may hold the only file that can be reused.
            let _flushing = self.flushing.lock();
            ring.recycle(self.free_below(), number)?.ok_or(error)
        })
    }

    /// Gives up the free files on disks that are sick or slow.
    fn give_up_avoided_files(&self) {
        if self.directories.drives().has_several() {
            for id in QueueFiles::of(&self.directories).avoided() {
                self.ring.give_up(id, self.free_below());
            }
        }
    }

    /// Returns the segment below which files may be reused. It must be durable that they are free:
    /// otherwise a power loss could undo the acknowledgement of records that are already
    /// overwritten.
    fn free_below(&self) -> u64 {
        self.free_below.load(Ordering::Acquire)
    }

    fn create(&self, number: u64) -> Result<Arc<Segment>> {
        let ring = &self.ring;
        if ring.files() as u64 >= self.capacity() {
            let meta = self.meta.lock();
            let text = if meta.bridges.list.iter().any(|one| one.is_open() && meta.start < one.to) {
                "the queue is full: it keeps the records after those of a missing disk"
            } else {
                "the queue is full: batches in use hold the segment files that could be reused"
            };
            return Err(Error::new(ErrorKind::Full, text)
                .at(&self.root)
                .with_limit(self.capacity() * self.options.segment_size));
        }
        // Reused files need no space, so the thresholds apply only to new ones.
        self.directories.probe();
        if self.directories.is_full() {
            return Err(self.directories.full_error());
        }
        let segment = self.directories.allocator().create_segment(ring.base_of(number))?;
        ring.add(&segment);
        Ok(segment)
    }

    /// Returns the number of files that can be reused after a flush of the meta page.
    pub fn reclaimable_files(&self) -> u64 {
        let start = self.ring.number_of(self.meta.lock().start.position);
        start.saturating_sub(self.free_below())
    }

    /// Returns the number of reusable files that makes a flush of the meta page worthwhile.
    fn reclaim_threshold(&self) -> u64 {
        (self.options.max_maps as u64 / 4).max(1)
    }

    /// Returns true if the meta page should be flushed so that files can be reused.
    pub fn should_reclaim_files(&self) -> bool {
        self.reclaimable_files() >= self.reclaim_threshold()
    }
}
