//! [`Batch`], the records of one read.

use std::fmt::Display;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::bytes;
use crate::base::offsets::{Position, QueueOffset};
use crate::disk::{Clock, Hint, Slice};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::{Bounds, ConsumeQueue};
use crate::log::{LogReader, Span};
use crate::record::{MessageView, is_light_topic};

/// Limits for one read. The first message is returned regardless of its size.
///
/// ```
/// use spanlog::ReadLimits;
/// let limits = ReadLimits::new().max_messages(10);
/// assert_eq!(limits.max_bytes, 1 << 20);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReadLimits {
    /// Maximum number of messages, at least 1. Default 256.
    pub max_messages: usize,
    /// Maximum total length of the records, in bytes. Default 1 MiB.
    pub max_bytes: u64,
}

impl ReadLimits {
    /// Returns the default limits.
    #[must_use]
    pub const fn new() -> Self {
        Self { max_messages: 256, max_bytes: 1 << 20 }
    }

    /// Sets the field `max_messages`.
    #[must_use]
    pub const fn max_messages(mut self, max_messages: usize) -> Self {
        self.max_messages = max_messages;
        self
    }

    /// Sets the field `max_bytes`.
    #[must_use]
    pub const fn max_bytes(mut self, max_bytes: u64) -> Self {
        self.max_bytes = max_bytes;
        self
    }
}

impl Default for ReadLimits {
    fn default() -> Self {
        Self::new()
    }
}

/// Result of a read, with RocketMQ's name for it. [`Batch::next`] is the offset to continue at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadStatus {
    /// Messages were found (FOUND).
    Found,
    /// The queue never had a message (NO_MATCHED_LOGIC_QUEUE). Continue at 0.
    NoQueue,
    /// No message in the queue has become readable yet (NO_MESSAGE_IN_QUEUE). Continue at 0.
    Empty,
    /// Retention deleted the message (OFFSET_TOO_SMALL). Continue at the first offset kept.
    TooSmall,
    /// The offset is the end of the queue (OFFSET_OVERFLOW_ONE). Try again later.
    AtEnd,
    /// The offset is past the end of the queue (OFFSET_OVERFLOW_BADLY). Continue at the end, never
    /// at the start.
    TooLarge,
    /// The messages were deleted or lost (MESSAGE_WAS_REMOVING). Continue after them. No other
    /// read passes over a lost message.
    Removed,
    /// No message matches the filter or query (NO_MATCHED_MESSAGE). Continue after those checked.
    NoMatch,
}

/// The messages found by one read. They stay in memory even after the store is closed.
///
/// They are copies, unless the store was opened with the option `zero_copy`.
#[derive(Debug)]
pub struct Batch {
    pub(super) reader: LogReader,
    pub(super) messages: Vec<Located>,
    /// Total length of the records.
    pub(super) bytes: u64,
    /// Total length of those that were read, but did not match a filter.
    pub(super) rejected_bytes: u64,
    pub(super) status: ReadStatus,
    pub(super) next: QueueOffset,
    /// Retention has deleted the messages before this offset, though `bounds` may include them.
    pub(super) kept_from: QueueOffset,
    pub(super) bounds: Bounds,
    /// The read stopped at a missing message: before it, or after it and those that follow it.
    pub(super) has_met_loss: bool,
    /// With the offset of a record, where its counterpart in the next batch probably is. Verifying
    /// a copy leaves the memory idle, so that one is prefetched meanwhile.
    ahead: Option<Hint>,
    /// The queue that was read, if it ever had a message.
    pub(super) queue: Option<Arc<ConsumeQueue>>,
    /// In a deserialized batch, the bytes of each message, its queue and position, and the
    /// path of its segment, for errors. The same for a moved message. Otherwise empty.
    pub(super) copies: Vec<(Slice, u32, Position, String)>,
}

/// Where a message is in its queue and in the reader of its batch.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Located {
    pub offset: QueueOffset,
    pub span: Span,
    /// See [`Stored::attempt`].
    attempt: u32,
}

/// A message in a batch, not yet decoded.
#[derive(Clone, Copy, Debug)]
pub struct Stored<'a> {
    batch: &'a Batch,
    at: usize,
}

impl Batch {
    pub(super) fn empty(
        engine: &Engine,
        status: ReadStatus,
        next: QueueOffset,
        bounds: Bounds,
    ) -> Self {
        let mut reader = engine.log.reader();
        if engine.options.zero_copy {
            reader.stop_copying();
        }
        Self {
            reader,
            messages: Vec::new(),
            bytes: 0,
            status,
            next,
            kept_from: bounds.min,
            has_met_loss: false,
            bounds,
            rejected_bytes: 0,
            ahead: None,
            queue: None,
            copies: Vec::new(),
        }
    }

    /// Adds a record that the reader has located.
    pub(super) fn push(&mut self, span: Span) {
        let offset = bytes::read_i64(self.reader.bytes(span), QUEUE_OFFSET).unwrap_or_default();
        self.add(QueueOffset::new(offset.unsigned_abs()), span);
        self.status = ReadStatus::Found;
    }

    #[inline]
    pub(super) fn add(&mut self, offset: QueueOffset, span: Span) {
        self.reader.keep();
        self.bytes += u64::from(span.len);
        self.messages.push(Located { offset, span, attempt: 0 });
    }

    /// Prepares for a next read with records of the same lengths and distances.
    pub(super) fn expect_successor(&mut self) {
        let [first, .., previous, last] = self.messages[..] else { return };
        let step = last.span.at.saturating_sub(previous.span.at);
        if self.next < self.bounds.max && self.bytes <= MAX_PREFETCHED_BYTES {
            self.ahead = self.reader.hint(last.span.at.saturating_sub(first.span.at) + step);
        }
    }

    /// Returns the result of the read.
    #[must_use]
    pub fn status(&self) -> ReadStatus {
        self.status
    }

    /// Returns the offset at which to continue reading, or 0 after a lookup by key or id.
    #[must_use]
    pub fn next(&self) -> QueueOffset {
        self.next
    }

    /// Returns the first offset kept and the end of the queue, as of this read. Both are 0 after a
    /// lookup by key or id.
    #[must_use]
    pub fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// Returns an offset before which retention has deleted all messages.
    #[doc(hidden)]
    #[must_use]
    pub fn kept_from(&self) -> QueueOffset {
        self.kept_from
    }

    /// Returns true if lost messages ended the read before its limits did.
    #[doc(hidden)]
    #[must_use]
    pub fn has_met_loss(&self) -> bool {
        self.has_met_loss
    }

    /// Returns the number of messages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    /// Returns the total length of the records, in bytes.
    #[must_use]
    pub fn len_bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns true if there are no messages.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the message at index `at`, starting at 0.
    #[must_use]
    pub fn get(&self, at: usize) -> Option<Stored<'_>> {
        if at < self.len() { Some(Stored { batch: self, at }) } else { None }
    }

    /// Returns the messages in queue order, or newest first after a lookup by key or id.
    pub fn iter(&self) -> BatchIter<'_> {
        BatchIter { batch: self, indexes: 0..self.messages.len() }
    }

    /// Removes the messages whose time to live has ended, unless they are exempt, and returns their
    /// offsets.
    #[doc(hidden)]
    pub fn remove_expired(
        &mut self,
        clock: &Clock,
        is_exempt: impl Fn(QueueOffset) -> bool,
    ) -> Vec<QueueOffset> {
        let Self { messages, reader, bytes, queue, .. } = self;
        let topic = queue.as_ref().map(|queue| queue.topic());
        let is_expired = |message: &mut Located| {
            let Ok(view) = MessageView::parse_expecting(reader.bytes(message.span), topic) else {
                return false;
            };
            // A corrupt time must not hide a message.
            view.expires_ms().is_some_and(|ms| ms <= clock.now_ms_rounded_up())
                && !is_exempt(message.offset)
                && view.verify().is_ok()
        };
        let mut offsets = Vec::new();
        for message in messages.extract_if(.., is_expired) {
            *bytes -= u64::from(message.span.len);
            offsets.push(message.offset);
        }
        offsets
    }

    /// Sets [`Stored::attempt`] of the message at index `at`.
    #[doc(hidden)]
    pub fn set_attempt(&mut self, at: usize, attempt: u32) {
        self.messages[at].attempt = attempt;
    }

    /// Removes the messages from the offset `end` on.
    #[doc(hidden)]
    #[inline]
    pub fn truncate(&mut self, end: QueueOffset) {
        while let Some(message) = self.messages.pop_if(|last| last.offset >= end) {
            self.bytes -= u64::from(message.span.len);
        }
    }
}

/// An iterator over the messages of a [`Batch`].
#[derive(Clone, Debug)]
#[must_use]
pub struct BatchIter<'a> {
    batch: &'a Batch,
    indexes: Range<usize>,
}

impl<'a> Iterator for BatchIter<'a> {
    type Item = Stored<'a>;

    #[inline]
    fn next(&mut self) -> Option<Stored<'a>> {
        self.indexes.next().map(|at| Stored { batch: self.batch, at })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }
}

impl ExactSizeIterator for BatchIter<'_> {}

impl<'a> IntoIterator for &'a Batch {
    type Item = Stored<'a>;
    type IntoIter = BatchIter<'a>;

    fn into_iter(self) -> BatchIter<'a> {
        self.iter()
    }
}

impl<'a> Stored<'a> {
    #[inline]
    fn span(&self) -> Span {
        self.batch.messages[self.at].span
    }

    /// Returns the number of the message's queue.
    #[must_use]
    pub fn queue(&self) -> u32 {
        if let Some((_, queue, ..)) = self.batch.copies.get(self.at) {
            return *queue;
        }
        match &self.batch.queue {
            Some(queue) => queue.id(),
            None => bytes::read_i32(self.bytes(), QUEUE).unwrap_or_default().unsigned_abs(),
        }
    }

    /// Returns the message's offset in its queue.
    #[must_use]
    pub fn queue_offset(&self) -> QueueOffset {
        self.batch.messages[self.at].offset
    }

    /// Returns how many times the message has been delivered if it is from a cursor, starting at 1.
    /// All deliveries before the store was last opened count as one. Returns 0 for other messages.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.batch.messages[self.at].attempt
    }

    /// Returns the position of the record in the log. A job that was moved keeps its first one.
    #[must_use]
    pub fn position(&self) -> Position {
        if let Some((_, _, position, _)) = self.batch.copies.get(self.at) {
            return *position;
        }
        self.location()
    }

    /// Returns where the bytes of the record are. Requires: the batch was not deserialized.
    pub(super) fn location(&self) -> Position {
        self.batch.reader.segment(self.span()).base() + u64::from(self.span().at)
    }

    /// Returns the bytes of the whole record.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> &'a [u8] {
        if let Some((bytes, ..)) = self.batch.copies.get(self.at) {
            return bytes;
        }
        self.batch.reader.bytes(self.span())
    }

    /// Returns the bytes of the whole record. They stay valid without the batch.
    #[must_use]
    pub fn slice(&self) -> Slice {
        if let Some((bytes, ..)) = self.batch.copies.get(self.at) {
            return bytes.clone();
        }
        self.batch.reader.slice(self.span())
    }

    /// Decodes the message without verifying its checksums.
    ///
    /// # Errors
    /// `Corrupt` if the record is malformed. The error has its path and position.
    #[inline]
    pub fn decode(&self) -> Result<MessageView<'a>> {
        let topic = self.batch.queue.as_ref().map(|queue| queue.topic());
        let view = MessageView::parse_expecting(self.bytes(), topic);
        view.map_err(|damage| self.corrupt(&damage))
    }

    /// Decodes the message and verifies the checksum of its record, or else that of its body.
    ///
    /// # Errors
    /// `Corrupt` if the record is malformed, has a wrong checksum or is in the wrong queue. The
    /// error has its path and position.
    pub fn decode_verified(&self) -> Result<MessageView<'a>> {
        // Verifying reads the whole record. Meanwhile, prefetch a later one.
        if let Some(ahead) = self.batch.ahead {
            ahead.prefetch(self.span().at, self.span().len);
        } else if let Some(next) = self.batch.messages.get(self.at + 1) {
            self.batch.reader.prefetch_span(next.span, AHEAD_BYTES);
        }
        let view = self.decode()?;
        view.verify_unchanged().map_err(|damage| self.corrupt(&damage))?;
        if let Some(queue) = &self.batch.queue
            && queue.topic() != view.topic()
            && !is_light_topic(queue.topic())
        {
            return Err(self.corrupt(&"its topic differs from that of the queue"));
        }
        Ok(view)
    }

    /// Returns the path of the record's segment.
    fn path(&self) -> &'a Path {
        match self.batch.copies.get(self.at) {
            Some((.., path)) => Path::new(path),
            None => self.batch.reader.segment(self.span()).path(),
        }
    }

    #[cold]
    fn corrupt(&self, damage: &dyn Display) -> Error {
        self.batch.reader.suspect(self.position());
        Error::new(ErrorKind::Corrupt, format!("the record is corrupt: {damage}"))
            .at(self.path())
            .with_offset(self.position().get())
    }
}

/// Number of bytes of a record that are prefetched before it is read. The processor prefetches the
/// rest by itself; prefetching everything takes a sixth longer.
const AHEAD_BYTES: u32 = 768;

/// The successor of a longer batch would leave the cache of the processor before it is read.
const MAX_PREFETCHED_BYTES: u64 = 2 << 20;

/// Where a record contains its queue and its queue offset.
pub(super) const QUEUE: usize = 12;
pub(super) const QUEUE_OFFSET: usize = 20;

/// Is serialized like a [`Slice`], without another copy.
struct Bytes<'a>(&'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// A serialized batch contains copies of its records.
#[doc(hidden)]
impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // The process that decodes the copies cannot have them repaired.
        if self.reader.can_repair() {
            self.iter().for_each(|stored| drop(stored.decode_verified()));
        }
        let copies = self.iter().map(|stored| {
            (
                Bytes(stored.bytes()),
                stored.queue(),
                stored.position(),
                stored.path().to_string_lossy(),
            )
        });
        let copies: Vec<_> = copies.collect();
        let Self { messages, bytes, status, next, kept_from, bounds, .. } = self;
        (messages, bytes, status, next, kept_from, bounds, self.has_met_loss, copies)
            .serialize(serializer)
    }
}

#[doc(hidden)]
impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (messages, bytes, status, next, kept_from, bounds, has_met_loss, copies) =
            Deserialize::deserialize(from)?;
        Ok(Self {
            reader: LogReader::empty(),
            messages,
            bytes,
            status,
            next,
            kept_from,
            bounds,
            has_met_loss,
            rejected_bytes: 0,
            ahead: None,
            queue: None,
            copies,
        })
    }
}
