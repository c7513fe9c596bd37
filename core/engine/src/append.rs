//! Appending messages.
//!
//! A message is encoded without a lock. The log then takes the append lock, starts a new segment if
//! necessary, stamps position, queue offset, time and checksum into the record, copies it and
//! publishes `appended`. The copy goes to the segment's mapping, or with group durability to a
//! buffer that the flush writes: see `log::WritePath`. Callers that need durability wait for
//! `flushed`; one of them flushes for all. A writer that is faster than the disk is throttled.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::{ptr, slice};

use serde::{Deserialize, Serialize};

use crate::background::PREPARE_STEP_BYTES;
use crate::base::hash::java_hash;
use crate::base::offsets::{Position, QueueOffset};
use crate::changes::JOURNAL_TOPIC;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::indexer::RecordInfo;
use crate::key_index::{hash_message, hash_topic};
use crate::log::Term;
use crate::record::{
    DELAY_TOPIC, Encoding, Message, MessageView, Stamp, UniqueId, check_topic, checked_bytes,
    stamp_checksum, stamp_fields, sys_flag, write_record,
};

/// Where a message was stored. For a batch, position and offset are those of the first message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Receipt {
    /// Position of the record in the log.
    pub position: Position,
    /// Offset in the queue. The messages of a batch have consecutive offsets. Prepared and
    /// rolled-back transactions are not in the queue and have 0.
    pub queue_offset: QueueOffset,
    /// Position after the last record.
    pub end: Position,
    /// Store time, in milliseconds since 1970.
    pub store_ms: i64,
    /// True if nothing was stored, because the id of the message was known. The other fields then
    /// describe the first message with that id.
    pub is_duplicate: bool,
}

impl Receipt {
    /// Returns the receipt of the records at `positions`.
    #[doc(hidden)]
    #[must_use]
    pub fn new(positions: Range<Position>, queue_offset: QueueOffset, store_ms: i64) -> Self {
        let Range { start: position, end } = positions;
        Self { position, queue_offset, end, store_ms, is_duplicate: false }
    }

    /// Returns the receipt of a stored record.
    #[doc(hidden)]
    #[must_use]
    pub fn of(view: &MessageView<'_>) -> Self {
        let position = view.position();
        Self {
            position,
            queue_offset: view.queue_offset(),
            end: position + u64::from(view.size()),
            store_ms: view.store_ms(),
            is_duplicate: false,
        }
    }
}

/// Encoded records that are about to be appended.
#[derive(Debug, Default)]
struct Draft {
    /// The encoded records. Bytes after `len` are left over from earlier records, so that the
    /// buffer need not be cleared each time.
    bytes: Vec<u8>,
    len: usize,
    /// Their metadata. Position, offset and store time are set under the append lock.
    records: Vec<RecordInfo>,
    /// The CRCs of their bodies.
    body_crcs: Vec<u32>,
    /// Hashes of the records' keys, for the key index.
    hashes: Vec<u32>,
}

/// Maximum memory that a draft keeps between appends.
const KEPT_BYTES: usize = 1 << 20;

thread_local! {
    /// Records are encoded outside the append lock, so each thread has its own buffer.
    static DRAFT: RefCell<Draft> = RefCell::default();
}

impl Engine {
    /// Appends messages of one topic and queue: all of them or none. They are durable when this
    /// returns if `durable` is true, or with group durability. Delays, ids and times to live
    /// are ignored: the caller has to express them as topics and properties.
    pub fn append(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        let term = self.log.term();
        let receipt = self.write(messages, durable)?;
        self.complete(term, receipt.position..receipt.end, durable)?;
        Ok(receipt)
    }

    /// The first half of [`Engine::append`]: copies the records into the log. After an error, none
    /// of them is there. `durable` announces that the caller will flush them.
    // Inlined, so that the receipt is returned in registers. Reading it from memory would have to
    // wait until the record's bytes have left the processor's store buffer.
    #[inline]
    pub fn write(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        self.check_appendable()?;
        check_batch(messages)?;
        self.write_accepted(messages, &self.encoding, durable)
    }

    /// Like [`Engine::write`], for a record after which the one at `ended` is no longer needed,
    /// such as a dead letter or the delivery of a delayed message.
    ///
    /// Such records free space, so the threshold `refuse` does not apply. They leave room for one
    /// segment, though, which only those may take that free the oldest segment. So that one can
    /// always be emptied and deleted, in whatever order the others arrive.
    pub fn write_ending(
        &self,
        message: &Message<'_>,
        ended: Position,
        durable: bool,
    ) -> Result<Receipt> {
        if let Some(why) = self.log.no_appends() {
            return Err(Error::new(ErrorKind::Offline, why));
        }
        // The message may have been accepted with a higher limit.
        let encoding = Encoding { max_body: u32::MAX, ..self.encoding };
        let write = || self.write_accepted(slice::from_ref(message), &encoding, durable);
        let directories = &self.directories;
        let oldest = self.log.snapshot().segments().first().map(|first| first.end());
        let frees_oldest = oldest.is_none_or(|end| ended < end);
        if !frees_oldest && directories.is_last_room_taken(oldest) {
            return Err(last_room_refusal());
        }
        match write() {
            Err(error) if error.kind() == ErrorKind::Full && directories.has_spare_segment() => {
                directories.above_refuse(write)
            }
            Err(error) if error.kind() == ErrorKind::Full && frees_oldest => {
                directories.above_refuse(write).inspect(|_| directories.take_last_room(oldest))
            }
            outcome => outcome,
        }
    }

    /// Writes the caller's [`Changes`](crate::changes::Changes) although no append follows. They
    /// may be acknowledgements, which free space, so the threshold `refuse` does not apply. They
    /// get half of the room that [`Engine::write_ending`] leaves for the oldest segment.
    pub fn log_changes(&self) -> Result<()> {
        if !self.unlogged.is_set() {
            return Ok(());
        }
        let directories = &self.directories;
        let oldest = self.log.snapshot().segments().first().map(|first| first.end());
        let is_taken = directories.is_last_room_taken(oldest);
        let len = self.options.segment_size;
        if is_taken && self.log.appended().get() % len > len / 2 {
            return Err(last_room_refusal());
        }
        match self.unlogged.log() {
            Err(error) if error.kind() == ErrorKind::Full && !is_taken => {
                let is_last = !directories.has_spare_segment();
                directories.above_refuse(|| self.unlogged.log())?;
                if is_last {
                    directories.take_last_room(oldest);
                }
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// The second half of [`Engine::append`], for the records in `written`: flushes them if they
    /// must be durable, waits for followers, wakes readers and background steps, and throttles the
    /// caller. `term` was taken before they were written.
    #[inline]
    pub fn complete(&self, term: Term, written: Range<Position>, durable: bool) -> Result<()> {
        let acknowledged = self.log.wait_acknowledged(term, written.end);
        acknowledged.map_err(|error| error.with_range(written.start.get()..written.end.get()))?;
        let bytes = self.flush_bytes.load(Ordering::Acquire);
        let flush_bytes = (bytes > 0 && !durable).then_some(bytes);
        match flush_bytes {
            None => self.log.flush_to(written.end)?,
            Some(bytes) if crosses(&written, bytes) => self.notifiers.flush.notify_always(),
            Some(_) => {}
        }
        if crosses(&written, PREPARE_STEP_BYTES) {
            self.notifiers.prepare.notify();
        }
        self.notify_appended();
        if flush_bytes.is_some() {
            self.throttle(written);
        }
        Ok(())
    }

    /// Completes calls of [`Engine::write_ending`]: flushes if appends must, and wakes readers.
    pub fn publish_appended(&self) -> Result<()> {
        if self.is_group_durable() {
            self.log.flush_to(self.log.appended())?;
        }
        self.notify_appended();
        Ok(())
    }

    /// Like [`Engine::publish_appended`], and waits until followers have the records. `term` was
    /// taken before they were written.
    pub fn confirm_appended(&self, term: Term) -> Result<()> {
        self.log.wait_acknowledged(term, self.log.appended())?;
        self.publish_appended()
    }

    /// Writes a record of the caller's [`Changes`](crate::changes::Changes). The append before
    /// which they are written has decided whether there is room for them.
    pub fn write_changes(&self, body: &[u8]) -> Result<Receipt> {
        if let Some(why) = self.log.no_appends() {
            return Err(Error::new(ErrorKind::Offline, why));
        }
        let encoding = Encoding { max_body: u32::MAX, ..self.encoding };
        let receipt = self.write_now(&[Message::new(JOURNAL_TOPIC, 0, body)], &encoding, false)?;
        if crosses(&(receipt.position..receipt.end), PREPARE_STEP_BYTES) {
            self.notifiers.prepare.notify();
        }
        Ok(receipt)
    }

    /// Writes a valid batch to the log, regardless of disk usage, after all earlier changes.
    #[inline]
    fn write_accepted(
        &self,
        messages: &[Message<'_>],
        encoding: &Encoding,
        durable: bool,
    ) -> Result<Receipt> {
        debug_assert!(check_batch(messages).is_ok(), "the caller has checked the batch");
        self.check_accepts_topic(messages[0].topic)?;
        self.unlogged.log()?;
        self.write_now(messages, encoding, durable)
    }

    #[inline]
    fn write_now(
        &self,
        messages: &[Message<'_>],
        encoding: &Encoding,
        durable: bool,
    ) -> Result<Receipt> {
        DRAFT.with_borrow_mut(|draft| {
            draft.clear();
            let outcome = self.write_draft(messages, encoding, draft, durable);
            if draft.bytes.len() > KEPT_BYTES {
                draft.bytes.truncate(KEPT_BYTES);
                draft.bytes.shrink_to_fit();
            }
            outcome
        })
    }

    /// Fails if the topic is that of the journal, or RocketMQ keeps it in a format that cannot be
    /// appended to.
    #[inline]
    pub fn check_accepts_topic(&self, topic: &str) -> Result<()> {
        if topic == JOURNAL_TOPIC {
            return Err(refused_topic(topic, "it belongs to the store"));
        }
        if self.queues.is_batch_topic(topic) {
            return Err(refused_topic(topic, "it has RocketMQ batch queues"));
        }
        Ok(())
    }

    #[inline]
    fn write_draft(
        &self,
        messages: &[Message<'_>],
        encoding: &Encoding,
        draft: &mut Draft,
        durable: bool,
    ) -> Result<Receipt> {
        let end_before = self.log.appended();
        let now_ms = self.clock.now_ms();
        let first = &messages[0];
        check_topic(first.topic)?;
        let topic_hash = self.keys.is_writable().then(|| hash_topic(first.topic));
        for message in messages {
            draft.add(message, encoding, &self.ids.next(now_ms), topic_hash)?;
        }
        let queue = self.queues.find_or_claim(first.topic, first.queue)?;
        let number = takes_offset(first).then(|| queue.number());
        let Draft { bytes, len, records, body_crcs, hashes } = draft;
        let position = self.log.append(
            &mut bytes[..*len],
            durable || self.is_group_durable(),
            &|end| self.write_entries_to(end),
            |bytes, position| {
                // Store times follow the order of the log, so the time from before the lock will
                // do only if no other record was appended since.
                let store_ms = if position == end_before { now_ms } else { self.clock.now_ms() };
                let queue_offset = if number.is_some() { queue.next() } else { 0 };
                let stamp = Stamp { position: position.get(), queue_offset, store_ms };
                stamp_all(bytes, records, stamp, number);
                checksum_all(bytes, records, messages, body_crcs);
                &*records
            },
            |records| {
                queue.advance(if number.is_some() { records.len() as u64 } else { 0 });
                // The tag codes of RocketMQ's delay topic are times, which the index step reads.
                if first.topic != DELAY_TOPIC {
                    self.indexer.pending.add(records, hashes);
                }
            },
        )?;
        if queue.is_awaited() {
            self.notifiers.index.notify_always();
        }
        let RecordInfo { offset, store_ms, .. } = records[0];
        let queue_offset = QueueOffset::new(offset);
        let end = position + *len as u64;
        Ok(Receipt { position, queue_offset, end, store_ms, is_duplicate: false })
    }

    /// Returns true if appends are refused for lack of space on this store's disks.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let has_refused = self.directories.space.needed().is_some() && !self.has_full_followers();
        has_refused || self.directories.check_accepting().is_err()
    }

    /// Fails if appends are refused, for whatever reason but a fence.
    #[inline]
    pub fn check_appendable(&self) -> Result<()> {
        self.check_writable()?;
        if let Some(why) = self.log.no_appends() {
            return Err(Error::new(ErrorKind::Offline, why));
        }
        if self.has_full_followers() {
            return Err(full_followers_refusal());
        }
        self.directories.check_accepting()
    }
}

impl Draft {
    /// Checks and encodes a message whose topic is valid. Its keys are hashed if there is a
    /// `topic_hash`.
    #[inline]
    fn add(
        &mut self,
        message: &Message<'_>,
        encoding: &Encoding,
        id: &UniqueId,
        topic_hash: Option<i32>,
    ) -> Result<()> {
        let size = checked_bytes(message, encoding)?;
        let end = self.len + size;
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        self.body_crcs.push(write_record(message, encoding, id, &mut self.bytes[self.len..end]));
        self.len = end;
        let hashes = topic_hash.map_or(0, |hash| hash_message(hash, message, id, &mut self.hashes));
        self.records.push(RecordInfo {
            position: Position::ZERO,
            size: size as u32,
            queue: None,
            offset: 0,
            tag_code: message.tags.map_or(0, |tags| i64::from(java_hash(tags))),
            store_ms: 0,
            hashes,
        });
        Ok(())
    }

    #[inline]
    fn clear(&mut self) {
        self.len = 0;
        self.records.clear();
        self.body_crcs.clear();
        self.hashes.clear();
    }
}

/// Returns true if `written` crosses a multiple of `bytes`. Used to do something once for every
/// `bytes` bytes of log.
#[inline]
fn crosses(written: &Range<Position>, bytes: u64) -> bool {
    written.end.get() % bytes < written.end - written.start
}

/// Writes position, offset and time to the records and their metadata, given the stamp of the
/// first one and the number of their queue. Requires: the append lock is held.
#[inline]
fn stamp_all(
    mut bytes: &mut [u8],
    records: &mut [RecordInfo],
    mut stamp: Stamp,
    queue: Option<u32>,
) {
    for record in records {
        stamp_fields(take_record(&mut bytes, record), &stamp);
        record.position = Position::new(stamp.position);
        record.queue = queue;
        record.offset = stamp.queue_offset;
        record.store_ms = stamp.store_ms;
        stamp.position += u64::from(record.size);
        stamp.queue_offset += u64::from(queue.is_some());
    }
    debug_assert!(bytes.is_empty(), "the records fill the buffer");
}

/// Writes the checksums of the stamped records of `messages`.
#[inline]
fn checksum_all(
    mut bytes: &mut [u8],
    records: &[RecordInfo],
    messages: &[Message<'_>],
    body_crcs: &[u32],
) {
    for ((record, message), &body_crc) in records.iter().zip(messages).zip(body_crcs) {
        stamp_checksum(take_record(&mut bytes, record), message.body.len(), body_crc);
    }
}

/// Returns the first record of `bytes`, which then begins after it.
#[inline]
fn take_record<'a>(bytes: &mut &'a mut [u8], record: &RecordInfo) -> &'a mut [u8] {
    bytes.split_off_mut(..record.size as usize).expect("the draft contains each record")
}

#[cold]
fn full_followers_refusal() -> Error {
    let error = Error::new(ErrorKind::Full, "appends are refused because followers are full");
    error.with_advice("free space there, or finish the jobs that keep the oldest segments")
}

fn last_room_refusal() -> Error {
    Error::new(ErrorKind::Full, "the remaining space is needed to empty the oldest segment")
}

#[cold]
fn refused_topic(topic: &str, reason: &str) -> Error {
    Error::new(ErrorKind::Invalid, format!("cannot append to topic {topic:?}: {reason}"))
}

/// Returns false for prepared and rolled-back transactions, which are not in the queue.
#[inline]
fn takes_offset(message: &Message<'_>) -> bool {
    sys_flag::has_index_entry(message.sys_flag)
}

/// Checks that there are messages, and that they can be appended together.
#[inline]
pub fn check_batch(messages: &[Message<'_>]) -> Result<()> {
    let Some((first, rest)) = messages.split_first() else {
        return Err(Error::new(
            ErrorKind::Invalid,
            "the batch is empty: expected at least one message",
        ));
    };
    let is_alike = |other: &Message<'_>| {
        (ptr::eq(other.topic, first.topic) || other.topic == first.topic)
            && other.queue == first.queue
            && takes_offset(other) == takes_offset(first)
    };
    if !rest.iter().all(is_alike) {
        return Err(Error::new(
            ErrorKind::Invalid,
            "the messages of a batch must have the same topic, queue and transaction type",
        ));
    }
    Ok(())
}
