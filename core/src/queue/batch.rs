//! Popped records.

use std::ops::Range;
use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::watermark::Published;
use spanlog_engine::disk::{PinnedMap, Slice, reserve_memory};
use spanlog_engine::error::Result;

use crate::queue::frame::{FrameHead, RecordBoundary};
use crate::queue::read_buffer::ReadBuffer;

/// Records that were popped together.
///
/// Their bodies stay valid and unchanged as long as the batch exists, even after the records were
/// acknowledged and after the queue was closed. With the option `zero_copy`, their segment files
/// cannot be reused until the batch is cleared, refilled or dropped, and count against the capacity
/// of the queue.
///
/// To avoid allocations, reuse a batch with
/// [`QueueReader::pop_into`](crate::QueueReader::pop_into).
#[derive(Debug, Default)]
pub struct QueueBatch {
    maps: Vec<PinnedMap>,
    copies: Vec<u8>,
    records: Vec<QueueRecord<Body>>,
    body_bytes: u64,
}

/// Where the body of a record is in its batch.
#[derive(Clone, Debug)]
enum Body {
    Copied(Range<usize>),
    /// A range of the mapping with this index.
    Mapped(usize, Range<u64>),
}

/// A popped record. Its body stays valid as long as the record exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueRecord<P = Slice> {
    /// Position of the start of the record, in bytes.
    pub position: Position,
    /// Position of the end of the record, in bytes. Pass it to
    /// [`QueueReader::ack_up_to`](crate::QueueReader::ack_up_to) to acknowledge all records up to
    /// this one.
    pub end: Position,
    /// Number of the record in the queue, from 0.
    pub number: u64,
    /// The body: a [`Slice`], which can be cloned without copying the bytes, or a `&[u8]` that
    /// is borrowed from a [`QueueBatch`].
    pub body: P,
}

impl QueueBatch {
    /// Returns an empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns true if the batch contains no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the total length of all bodies in bytes.
    #[must_use]
    pub fn body_bytes(&self) -> u64 {
        self.body_bytes
    }

    /// Returns the position of the end of the last record, or `None` for an empty batch. Pass it to
    /// [`QueueReader::ack_up_to`](crate::QueueReader::ack_up_to) to acknowledge the whole batch.
    #[must_use]
    pub fn end(&self) -> Option<Position> {
        self.records.last().map(|record| record.end)
    }

    /// Returns the record at `index`, with a body that outlives the batch.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<QueueRecord> {
        let record = self.records.get(index)?;
        let body = match record.body.clone() {
            Body::Copied(range) => self.copies.get(range).map(Slice::copy_of),
            Body::Mapped(map, range) => self.maps[map].bare_slice(range, Published::all()),
        };
        Some(record.with_body(body.expect("popped records can be read")))
    }

    /// Iterates over the records without copying them.
    pub fn iter(&self) -> QueueBatchIter<'_> {
        QueueBatchIter { batch: self, indexes: 0..self.records.len() }
    }

    /// Removes all records and releases their segments.
    pub fn clear(&mut self) {
        self.maps.clear();
        self.copies.clear();
        self.records.clear();
        self.body_bytes = 0;
    }

    /// Adds the record that was just read into `frames`.
    ///
    /// # Errors
    /// If the process has no memory for a copy of the body.
    #[inline]
    pub(super) fn add(&mut self, head: &FrameHead, frames: &ReadBuffer) -> Result<()> {
        let body = match frames.mapped_body() {
            Some((map, at)) => {
                if !self.maps.last().is_some_and(|last| Arc::ptr_eq(last, map)) {
                    self.maps.push(PinnedMap::new(Arc::clone(map)));
                }
                Body::Mapped(self.maps.len() - 1, at..at + u64::from(head.len))
            }
            None => {
                let start = self.copies.len();
                reserve_memory(&mut self.copies, frames.gathered.len())?;
                self.copies.extend_from_slice(&frames.gathered);
                Body::Copied(start..self.copies.len())
            }
        };
        let position = Position::new(head.position);
        let end = RecordBoundary::after(head).position;
        self.records.push(QueueRecord { position, end, number: head.number, body });
        self.body_bytes += u64::from(head.len);
        Ok(())
    }
}

/// An iterator over the records of a [`QueueBatch`].
#[derive(Clone, Debug)]
#[must_use]
pub struct QueueBatchIter<'a> {
    batch: &'a QueueBatch,
    indexes: Range<usize>,
}

impl<'a> Iterator for QueueBatchIter<'a> {
    type Item = QueueRecord<&'a [u8]>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let index = self.indexes.next()?;
        let record = &self.batch.records[index];
        let body = match record.body.clone() {
            Body::Copied(range) => self.batch.copies.get(range),
            Body::Mapped(map, range) => self.batch.maps[map].bare_bytes(range, Published::all()),
        };
        Some(record.with_body(body.expect("popped records can be read")))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }
}

impl ExactSizeIterator for QueueBatchIter<'_> {}

impl<'a> IntoIterator for &'a QueueBatch {
    type Item = QueueRecord<&'a [u8]>;
    type IntoIter = QueueBatchIter<'a>;

    fn into_iter(self) -> QueueBatchIter<'a> {
        self.iter()
    }
}

impl QueueRecord {
    /// Returns the record in the form in which [`QueueBatch::iter`] returns it.
    #[must_use]
    pub fn borrowed(&self) -> QueueRecord<&[u8]> {
        self.with_body(&*self.body)
    }
}

impl<P> QueueRecord<P> {
    #[inline]
    fn with_body<T>(&self, body: T) -> QueueRecord<T> {
        QueueRecord { position: self.position, end: self.end, number: self.number, body }
    }
}
