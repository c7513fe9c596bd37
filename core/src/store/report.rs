//! Reports on the state of a store, for monitoring and the command line.

use std::ops::Range;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::{NextOffsets, Position};
use spanlog_engine::base::report::path_text;
use spanlog_engine::cleaner::DeletedSegment;
use spanlog_engine::consume_queue::Bounds;
use spanlog_engine::error::Result;
use spanlog_engine::options::{Role, Thresholds};
use spanlog_engine::retention::{Directory, Pressure, Usage};

use crate::store::LocalStore;

/// The positions that describe the progress of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermarks {
    /// Start of the log: the first position that retention has not deleted.
    pub start: Position,
    /// Everything before this position is durable.
    pub flushed: Position,
    /// Everything before this position is in the consume queues.
    pub indexed: Position,
    /// End of the log.
    pub appended: Position,
}

/// State of a directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DirectoryReport {
    /// Path of the directory.
    #[serde(serialize_with = "path_text")]
    pub path: PathBuf,
    /// Role of the directory.
    pub role: Role,
    /// Id of its file system. Directories with the same id share their free space.
    pub device: u64,
    /// Disk usage thresholds.
    pub thresholds: Thresholds,
    /// Used space of the disk, from 0 to 1, if known.
    pub used_ratio: Option<f64>,
    /// Used space of the disk in bytes, if known.
    pub used_bytes: Option<u64>,
    /// Free space of the disk in bytes, if known.
    pub available_bytes: Option<u64>,
    /// Highest threshold in effect on its disk.
    pub pressure: Pressure,
    /// Why the directory is offline, if it is.
    pub offline: Option<String>,
    /// True if the next segment can be placed here.
    pub takes_segments: bool,
    /// Number of segments.
    pub segments: usize,
    /// Total length of the segments, in bytes.
    pub segment_bytes: u64,
}

/// State of a segment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SegmentReport {
    /// Position of its first byte.
    pub base: Position,
    /// Length in bytes.
    pub len_bytes: u64,
    /// Path of its file.
    #[serde(serialize_with = "path_text")]
    pub path: PathBuf,
    /// Store time of its last record, in milliseconds since 1970, if known.
    pub last_store_ms: Option<i64>,
    /// True if a message or batch is using it.
    pub held: bool,
    /// True if retention has deleted it. Its disk space is freed when nothing uses it.
    pub deleted: bool,
}

/// State of a consume queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueReport {
    /// Topic of the queue.
    pub topic: String,
    /// Number of the queue within its topic.
    pub queue: u32,
    /// First offset kept and end of the queue.
    pub bounds: Bounds,
    /// The reason why index entries cannot be written to files, if writing failed. They are kept in
    /// memory until it succeeds.
    pub failure: Option<String>,
}

/// Complete state of a store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inspection {
    /// Root directory of the store.
    #[serde(serialize_with = "path_text")]
    pub root: PathBuf,
    /// True if the store had been closed cleanly when it was opened.
    pub was_clean: bool,
    /// The watermarks.
    pub watermarks: Watermarks,
    /// Length of each segment, in bytes.
    pub segment_size: u64,
    /// The directories.
    pub directories: Vec<DirectoryReport>,
    /// The segments, ordered by position. Deleted segments that are still in use come first.
    pub segments: Vec<SegmentReport>,
    /// The queues, ordered by topic and number.
    pub queues: Vec<QueueReport>,
    /// Ranges of the log that are in offline directories, as positions.
    pub offline: Vec<Range<u64>>,
    /// Number of files that are mapped into memory.
    pub maps: usize,
    /// Why appends are refused, if they are.
    pub refused: Option<String>,
    /// Why the store is poisoned, if it is. It must then be reopened.
    pub poisoned: Option<String>,
}

impl LocalStore {
    pub(crate) fn watermarks(&self) -> Result<Watermarks> {
        let engine = &self.engine;
        // Load them in this order, so that no watermark appears to be past one that it never
        // exceeds.
        let start = engine.log.start();
        let indexed = engine.indexed();
        let flushed = engine.log.flushed();
        Ok(Watermarks { start, flushed, indexed, appended: engine.log.appended() })
    }

    pub(crate) fn disks(&self) -> Result<Vec<DirectoryReport>> {
        self.engine.check_open()?;
        self.engine.directories.probe();
        Ok(self.directory_reports())
    }

    pub(crate) fn segments(&self) -> Result<Vec<SegmentReport>> {
        let engine = &self.engine;
        let report = |segment: &spanlog_engine::segment::Segment, deleted| SegmentReport {
            base: segment.base(),
            len_bytes: segment.len_bytes(),
            path: segment.path().to_owned(),
            last_store_ms: segment.last_store_ms(),
            held: segment.is_held(),
            deleted,
        };
        let held = self.cleaner.held_segments();
        let deleted = held.iter().map(|segment| report(segment, true));
        let snapshot = engine.log.snapshot();
        let kept = snapshot.segments().iter().map(|segment| report(segment, false));
        Ok(deleted.chain(kept).collect())
    }

    pub(crate) fn queues(&self) -> Result<Vec<QueueReport>> {
        let readable = |report: QueueReport| {
            let queue = self.engine.queues.find(&report.topic, report.queue)?;
            (!queue.is_deleted()).then(|| QueueReport { bounds: queue.bounds(), ..report })
        };
        Ok(self.indexed_queues().into_iter().filter_map(readable).collect())
    }

    pub(crate) fn deleted_segments(&self) -> Result<Vec<DeletedSegment>> {
        Ok(self.cleaner.deleted_segments())
    }

    pub(crate) fn inspect(&self) -> Result<Inspection> {
        let directories = self.disks()?;
        let refused =
            self.engine.directories.check_accepting().err().map(|error| error.to_string());
        Ok(Inspection {
            root: self.engine.root.clone(),
            was_clean: self.recovery.was_clean,
            watermarks: self.watermarks()?,
            segment_size: self.engine.directories.segment_len(),
            directories,
            segments: self.segments()?,
            queues: self.queues()?,
            offline: self.recovery.offline.clone(),
            maps: self.engine.budget.in_use(),
            refused: self.engine.log.no_appends.clone().or(refused),
            poisoned: self.engine.log.poison().cause().map(str::to_owned),
        })
    }

    /// Returns the next offset of each queue, counting missing records too.
    pub(crate) fn queue_ends(&self) -> Result<NextOffsets> {
        let mut ends = NextOffsets::new();
        for queue in self.engine.queues.all() {
            let mut end = queue.reserved_end();
            if self.engine.log.no_appends.is_some() {
                end = end.max(queue.end_in_files(Position::MAX_STORED)?.unwrap_or(end));
            }
            ends.insert((queue.topic().to_owned(), queue.id()), end);
        }
        Ok(ends)
    }

    /// Like [`Self::queues`], but includes messages that were deleted with their topic.
    fn indexed_queues(&self) -> Vec<QueueReport> {
        let queues = &self.engine.queues;
        let report = |((topic, queue), bounds): ((String, u32), Bounds)| {
            let failure = queues.find(&topic, queue).and_then(|queue| queue.failure());
            QueueReport { topic, queue, bounds, failure }
        };
        queues.bounds().into_iter().map(report).collect()
    }

    fn directory_reports(&self) -> Vec<DirectoryReport> {
        let engine = &self.engine;
        let snapshot = engine.log.snapshot();
        let report = |directory: Directory| {
            let held =
                snapshot.segments().iter().filter(|segment| segment.directory() == directory.id);
            DirectoryReport {
                takes_segments: directory.takes_segments,
                segments: held.clone().count(),
                segment_bytes: held.map(|segment| segment.len_bytes()).sum(),
                path: directory.path,
                role: directory.role,
                device: directory.device,
                thresholds: directory.thresholds,
                used_ratio: directory.usage.map(Usage::used_ratio),
                used_bytes: directory.usage.map(Usage::used_bytes),
                available_bytes: directory.usage.map(Usage::available_bytes),
                pressure: directory.pressure,
                offline: directory.offline,
            }
        };
        engine.directories.registry().directories.into_iter().map(report).collect()
    }

    /// Returns the ranges of the log that no directory holds. If the end may be missing, the last
    /// range extends to the first segment in which no position was ever assigned.
    pub(super) fn missing_ranges(&self) -> Result<Vec<Range<u64>>> {
        let engine = &self.engine;
        let mut end = engine.log.appended();
        if engine.log.no_appends.is_some() {
            let flushed = engine.log.saved.lock().flushed;
            let len = engine.directories.segment_len();
            let reached = end.max(flushed).max(engine.queues.records_end()?);
            // A killed process may have appended records that are not in any queue yet.
            let unindexed = if self.recovery.was_clean { 0 } else { len };
            end = Position::new(reached.get().next_multiple_of(len) + unindexed);
        }
        let snapshot = engine.log.snapshot();
        // Without segments, the next open cannot tell where the log began.
        let start = if snapshot.last().is_some() { engine.log.start() } else { Position::ZERO };
        let gaps = snapshot.gaps_in(start..end);
        Ok(gaps.into_iter().map(|gap| gap.start.get()..gap.end.get()).collect())
    }
}
