//! Statistics and verification of a queue.

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::Result;

use crate::queue::frame_reader::FrameReader;
use crate::queue::local::LocalQueue;
use crate::queue::meta::{ReaderPositions, RecordBoundary};
use crate::queue::record_queue::RecordQueue;
use crate::verify::{Finding, FindingKind, VerificationReport};

/// Statistics of a [`Queue`](crate::Queue).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStat {
    /// Position of the start of the oldest record kept.
    pub start: Position,
    /// Position of the end of the newest record.
    pub end: Position,
    /// Position before which all records are durable.
    pub flushed: Position,
    /// Number of records pushed since the queue was created, without those lost in a power loss.
    pub pushed: u64,
    /// Number of records kept because a reader has not committed them.
    pub records: u64,
    /// Number of bytes from `start` to `end`, including record headers.
    pub bytes: u64,
    /// Number of records dropped because the queue was full.
    pub dropped: u64,
    /// Length of each segment in bytes.
    pub segment_size: u64,
    /// Maximum number of segment files.
    pub capacity_segments: u64,
    /// Number of segment files.
    pub segments: u64,
    /// Number of segments that are mapped into memory.
    pub mapped_segments: u64,
    /// The readers, in the order of their creation.
    pub readers: Vec<ReaderStat>,
}

/// Statistics of a [`QueueReader`](crate::QueueReader).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReaderStat {
    /// Name of the reader.
    pub name: String,
    /// Position before which all records are committed.
    pub committed: Position,
    /// Position of the next record to be popped.
    pub reading: Position,
    /// Number of records that the reader has not committed.
    pub records: u64,
    /// Number of records that the reader has not popped.
    pub unread_records: u64,
    /// Number of bytes that the reader has not popped, including record headers.
    pub unread_bytes: u64,
}

impl ReaderStat {
    /// Returns the statistics of a reader. The queue contains the records from `start` to `end`.
    pub(super) fn new(own: &ReaderPositions, start: RecordBoundary, end: RecordBoundary) -> Self {
        let committed = own.committed.max(start);
        let next = own.next.max(start);
        Self {
            name: own.name().to_owned(),
            committed: committed.position,
            reading: next.position,
            records: end.number.saturating_sub(committed.number),
            unread_records: end.number.saturating_sub(next.number),
            unread_bytes: end.position.since(next.position),
        }
    }
}

impl LocalQueue {
    pub fn stat(&self) -> QueueStat {
        let queue = &self.queue;
        let (meta, end) = queue.lock_with_end();
        let start = meta.start;
        QueueStat {
            start: start.position,
            end: end.position,
            flushed: queue.flushed.load(),
            pushed: end.number,
            records: end.number.saturating_sub(start.number),
            bytes: end.position.since(start.position),
            dropped: meta.dropped,
            segment_size: queue.options.segment_size,
            capacity_segments: queue.capacity(),
            segments: queue.ring.files() as u64,
            mapped_segments: queue.budget.in_use() as u64,
            readers: meta.readers.iter().map(|own| ReaderStat::new(own, start, end)).collect(),
        }
    }

    pub fn verify(&self) -> Result<VerificationReport> {
        let queue = &self.queue;
        queue.check_open()?;
        let visible = queue.appended.published();
        let start = queue.meta.lock().start.position;
        let mut at = start;
        let mut frames = FrameReader::default();
        let mut report =
            VerificationReport { range: start..visible.end(), ..VerificationReport::default() };
        if queue.options.read_only && self.recovery.meta_lost {
            let text = "the meta page is lost: all readers start at the oldest record again";
            let finding = Finding::new(FindingKind::File, queue.meta_path(), text);
            report.findings.push(finding.repairable_if(false));
        }
        while at < visible.end() {
            let read = frames.read(queue, at, visible);
            if let Ok(Some(head)) = read {
                report.records += 1;
                at = RecordBoundary::after(&head).position;
                continue;
            }
            // The record may have been committed in the meantime, and its file reused.
            let kept = queue.current_start()?.position;
            if at < kept {
                at = kept;
                continue;
            }
            let next = read.and_then(|_| queue.find_record(&mut frames, at))?.position;
            if at >= queue.current_start()?.position {
                report.findings.push(queue.corrupt_range(at, next));
            }
            at = next;
        }
        report.is_sound = report.findings.is_empty();
        Ok(report)
    }
}

impl RecordQueue {
    fn corrupt_range(&self, from: Position, to: Position) -> Finding {
        let segment = self.ring.get(self.ring.number_of(from));
        let path = segment.as_ref().map_or(&*self.root, |segment| segment.path());
        let base = segment.as_ref().map_or(from, |segment| segment.base());
        Finding::new(FindingKind::Record, path, "no valid record at this position")
            .repairable_if(false)
            .with_bytes(from - base..to - base)
            .with_range(from.get()..to.get())
    }
}
