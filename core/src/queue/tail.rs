//! The end of a record queue, and the segments that are open for writing there.

use std::collections::VecDeque;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::Result;

use crate::queue::frame::RecordBoundary;

use crate::queue::open_segment::OpenSegment;

/// The end of the queue. Protected by its lock.
#[derive(Debug, Default)]
pub struct QueueTail {
    /// End of the queue when this process opened it, or after its last bridge.
    pub opened_at: Position,
    pub end: Position,
    pub number: u64,
    /// The segment being written, and later ones that are already open.
    pub open: VecDeque<OpenSegment>,
    /// The first record that starts in each segment, without records from before the queue was
    /// opened. Only for queues that drop the oldest records.
    pub first_records: VecDeque<RecordBoundary>,
    /// The list lacks the records before this position.
    first_records_from: Position,
    /// A failed push may have written data up to this position.
    pub failed_end: Position,
    /// The current push may use the mappings.
    pub is_fast: bool,
    /// Collects the records of a push that may not.
    pub gathered: Vec<u8>,
}

impl QueueTail {
    /// Returns the tail of a queue that ends at `boundary`.
    pub fn at(boundary: RecordBoundary) -> Self {
        let end = boundary.position;
        Self { opened_at: end, end, number: boundary.number, ..Self::default() }
    }

    pub fn boundary(&self) -> RecordBoundary {
        RecordBoundary { position: self.end, number: self.number }
    }

    /// Writes `bytes` at `at`, which can span several of the open segments.
    #[inline(always)]
    pub fn write(&mut self, at: Position, bytes: &[u8]) -> Result<()> {
        let first = self.open.front_mut().expect("a segment is open");
        if at + bytes.len() as u64 <= first.segment.end() {
            return first.write(at, bytes, self.is_fast);
        }
        self.write_across(at, bytes)
    }

    #[cold]
    fn write_across(&mut self, mut at: Position, mut bytes: &[u8]) -> Result<()> {
        for open in &mut self.open {
            if bytes.is_empty() {
                break;
            }
            if at >= open.segment.end() {
                continue;
            }
            let available =
                usize::try_from(open.segment.end() - at).expect("segment lengths fit usize");
            let (now, later) = bytes.split_at(available.min(bytes.len()));
            open.write(at, now, self.is_fast)?;
            at += now.len() as u64;
            bytes = later;
        }
        assert!(bytes.is_empty(), "segments are open for all pushed bytes");
        Ok(())
    }

    /// Erases a push whose writing failed before `end`. This cannot wait for the next push: a
    /// header that was written in part is valid if the file already had the rest of its bytes.
    #[cold]
    pub fn discard_failed_push(&mut self, end: Position) {
        self.failed_end = end;
        if let Err(error) = self.erase_failed_push() {
            log::debug!("cannot erase the data of a failed push yet: {error}");
        }
    }

    /// Zeros the data of a failed push. Otherwise one of its records could directly follow the end
    /// of a later, shorter push and be mistaken for a valid record.
    #[cold]
    pub fn erase_failed_push(&mut self) -> Result<()> {
        for open @ OpenSegment { segment, .. } in &self.open {
            let from = self.end.max(segment.base());
            let to = self.failed_end.min(segment.end());
            if from < to {
                open.erase(from, (to - from) as usize)?;
            }
        }
        self.failed_end = Position::ZERO;
        Ok(())
    }

    /// Releases the segments that are full. Their files stay open if the push `will_flush` them.
    #[cold]
    pub fn retire(&mut self, will_flush: bool) {
        while let Some(full) = self.open.front().filter(|open| open.segment.end() <= self.end) {
            if !will_flush && full.segment.is_allocated() {
                full.segment.close_file();
            }
            self.open.pop_front();
        }
    }

    /// Returns the first record that starts at or after `position`, or the end of the queue.
    /// Returns None if that is unknown because this process did not push all of these records.
    pub fn first_record_from(&self, position: Position) -> Option<RecordBoundary> {
        if position < self.opened_at.max(self.first_records_from) {
            return None;
        }
        let at = self.first_records.partition_point(|first| first.position < position);
        Some(self.first_records.get(at).copied().unwrap_or_else(|| self.boundary()))
    }

    /// Starts the list of first records again, because the pushes so far were not entered.
    pub fn forget_first_records(&mut self) {
        self.first_records.clear();
        self.first_records_from = self.end;
    }

    /// Releases all segments.
    pub fn close(&mut self) {
        if let Err(error) = self.erase_failed_push() {
            log::debug!("cannot erase the data of a failed push: {error}");
        }
        self.open.clear();
    }
}
