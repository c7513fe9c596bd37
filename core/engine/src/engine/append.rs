//! Appending messages.
//!
//! [`Engine::write`] has the whole path: the log admits the write, earlier changes are written, and
//! the messages are encoded without a lock. With the append lock held, they get their position,
//! queue offset, time and checksum, and are copied to the segment's mapping, or with group
//! durability to a buffer that the flush writes: see `log::WritePath`.
//!
//! [`Engine::complete`] then waits. Callers that need durability wait for `flushed`; one of them
//! flushes for all. A writer that is faster than the disk is throttled.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::{mem, ptr, slice};

use serde::{Deserialize, Serialize};

use crate::base::hash::java_hash;
use crate::base::offsets::{Position, QueueOffset};
use crate::disk::reserve_memory;
use crate::engine::Engine;
use crate::engine::background::{PREPARE_STEP_BYTES, limit_new_queues};
use crate::engine::ceilings::{prepare_copy, raise_ceiling};
use crate::engine::changes::{JOURNAL_TOPIC, NOTICE_QUEUE};
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::{QueueRef, is_removed};
use crate::index::indexer::RecordInfo;
use crate::index::key_index::{hash_message, hash_topic};
use crate::log::{Appender, Purpose, Term, is_replicated};
use crate::options::Redundancy;
use crate::record::{
    DELAY_TOPIC, Encoding, Message, MessageView, Stamp, UniqueId, check_topic, checked_bytes,
    stamp, stamp_checksum, stamp_fields, sys_flag, write_record,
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
    /// The last valid topic, and the result of [`hash_topic`] for it.
    topic: String,
    topic_hash: i32,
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
        let term = self.log.acks.term();
        let receipt = self.write(messages, Purpose::Message, durable)?;
        self.complete(term, receipt.position..receipt.end, durable)?;
        Ok(receipt)
    }

    /// The first half of [`Engine::append`]: copies the records into the log. After an error, none
    /// of them is there. `durable` announces that the caller will flush them.
    // Inlined, so that the receipt is returned in registers. Reading it from memory would have to
    // wait until the record's bytes have left the processor's store buffer.
    #[inline]
    pub fn write(
        &self,
        messages: &[Message<'_>],
        purpose: Purpose,
        durable: bool,
    ) -> Result<Receipt> {
        self.log.admit(purpose)?;
        check_batch(messages)?;
        self.check_accepts_topic(messages[0].topic)?;
        self.unlogged.log(purpose)?;
        // Other records derive from messages that may have been accepted with a higher limit.
        let max_body = if purpose == Purpose::Message { self.encoding.max_body } else { u32::MAX };
        self.write_records(messages, max_body, purpose, durable)
    }

    /// Like [`Engine::write`], for a record after which the one at `ended` is no longer needed,
    /// such as a dead letter or the delivery of a delayed message.
    pub fn write_ending(&self, message: &Message<'_>, ended: Position) -> Result<Receipt> {
        self.write(slice::from_ref(message), ending_purpose(self, ended), false)
    }

    /// Writes a valid batch, which is encoded in the buffer of this thread.
    #[inline]
    fn write_records(
        &self,
        messages: &[Message<'_>],
        max_body: u32,
        purpose: Purpose,
        durable: bool,
    ) -> Result<Receipt> {
        DRAFT.with_borrow_mut(|draft| {
            let outcome = self.write_draft(draft, messages, max_body, purpose, durable);
            draft.shrink();
            outcome
        })
    }

    #[inline]
    fn write_draft(
        &self,
        draft: &mut Draft,
        messages: &[Message<'_>],
        max_body: u32,
        purpose: Purpose,
        durable: bool,
    ) -> Result<Receipt> {
        let end_before = self.log.appended();
        let now_ms = self.clock.now_ms();
        let first = &messages[0];
        draft.encode(self, messages, max_body, now_ms)?;
        let mut queue = match self.queues.find(first.topic, first.queue) {
            Some(queue) => queue,
            None => create_queue(self, first.topic, first.queue, purpose)?,
        };
        let takes_offset = takes_offset(first);
        let size = draft.len as u64;
        if self.log.lineage.is_copy() && purpose.is_original() {
            // An append that is refused must leave a backup as it is.
            self.log.admit(purpose)?;
            prepare_copy(self);
        }

        let mut appender = Appender::new(&self.log, purpose)?;
        let Stamp { position, queue_offset, store_ms } = loop {
            if !appender.has_room(size) {
                appender = limit_unindexed(self, appender, purpose)?.make_room(size)?;
                // The first append after an opening always gets here.
                self.unlogged.has_own_records.store(true, Ordering::Relaxed);
            }
            if queue.next() + messages.len() as u64 > queue.ceiling.load(Ordering::Relaxed) {
                if is_removed(&queue) {
                    // Its deleted topic was forgotten while this thread waited for the lock.
                    queue = self.queues.find_or_claim(first.topic, first.queue)?;
                }
                if takes_offset {
                    raise_ceiling(self, &queue, queue.next() + messages.len() as u64)?;
                }
            }
            let number = if takes_offset { Some(queue.number()) } else { None };
            let position = appender.end();
            // Store times follow the order of the log, so the time from before the lock will do
            // only if no other record was appended since.
            let store_ms = if position == end_before { now_ms } else { self.clock.now_ms() };
            let queue_offset = if number.is_some() { queue.next() } else { 0 };
            let stamp = Stamp { position: position.get(), queue_offset, store_ms };
            let bytes = &mut draft.bytes[..draft.len];
            stamp_all(bytes, &mut draft.records, stamp, number);
            checksum_all(bytes, &draft.records, messages, &draft.body_crcs);
            match appender.write(bytes, durable || self.is_group_durable()) {
                Ok(()) => break stamp,
                Err(error) => appender = appender.leave_disk(error)?,
            }
        };
        if store_ms > self.log.high_ms.load(Ordering::Relaxed) {
            self.log.high_ms.store(store_ms, Ordering::Relaxed);
        }
        let position = Position::new(position);
        queue.advance(if takes_offset { messages.len() as u64 } else { 0 });
        if first.topic == DELAY_TOPIC {
            set_delivery_times(self, draft);
        }
        if self.indexer.pending.add(&draft.records, &draft.hashes) {
            appender.publish();
        } else {
            publish_excess(self, appender, draft);
        }

        if queue.is_awaited() {
            self.notifiers.index.notify_always();
        }
        Ok(Receipt::new(position..position + size, QueueOffset::new(queue_offset), store_ms))
    }

    /// The second half of [`Engine::append`], for the records in `written`: flushes them if they
    /// must be durable, waits for followers, wakes readers and background steps, and throttles the
    /// caller. `term` was taken before they were written.
    #[inline]
    pub fn complete(&self, term: Term, written: Range<Position>, durable: bool) -> Result<()> {
        let acknowledged = self.log.wait_acknowledged(term, written.end);
        acknowledged.map_err(|error| error.with_range(written.start.get()..written.end.get()))?;
        let bytes = self.flush_bytes.load(Ordering::Acquire);
        let must_flush = durable || bytes == 0;
        if must_flush {
            self.log.flush_range(written.clone())?;
        } else if crosses(&written, bytes) {
            self.notifiers.flush.notify_always();
        }
        if crosses(&written, PREPARE_STEP_BYTES) {
            self.notifiers.prepare.notify();
        }
        self.notify_appended();
        if !must_flush {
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

    /// Like [`Engine::check_writable`], before a caller changes cursors, state or topics. A backup
    /// becomes a store of its own then, as it does with an append.
    pub fn begin_change(&self) -> Result<()> {
        self.check_writable()?;
        if self.log.lineage.is_copy() {
            prepare_copy(self);
            self.log.lineage.leave_source(self.log.appended())?;
            self.unlogged.has_own_records.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns true if appends are refused for lack of space on this store's disks.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let has_refused = self.directories.space().needed().is_some();
        has_refused && !self.log.acks.has_full_followers() || self.directories.is_full()
    }
}

/// Writes the caller's [`Changes`](crate::engine::changes::Changes) although no append follows.
pub fn log_changes(engine: &Engine) -> Result<()> {
    if !engine.unlogged.is_set() {
        return Ok(());
    }
    engine.log.admit(Purpose::Changes)?;
    engine.unlogged.log(Purpose::Changes)
}

/// Makes the changes durable in a log with mirrors, so that they survive the disk of the root.
///
/// # Errors
/// Those of a flush. A log that takes no records is not an error: the root has the changes.
pub fn mirror_changes(engine: &Engine) -> Result<()> {
    if engine.policy().redundancy == Redundancy::None
        || engine.options.read_only
        || is_replicated(&engine.log)
    {
        return Ok(());
    }
    if engine.log.admit(Purpose::Changes).is_err_and(|error| error.kind() != ErrorKind::Full) {
        return Ok(());
    }
    // A full log may have the changes already.
    match log_changes(engine) {
        Err(error) if error.kind() != ErrorKind::Full => Err(error),
        _ => engine.log.flush_to(engine.log.appended()),
    }
}

/// Like [`log_changes`], for changes after which the record at `ended` is no longer needed.
pub fn log_changes_ending(engine: &Engine, ended: Position) -> Result<()> {
    let purpose = ending_purpose(engine, ended);
    engine.log.admit(purpose)?;
    engine.unlogged.log(purpose)
}

/// Returns the purpose of a write after which the record at `ended` is no longer needed.
fn ending_purpose(engine: &Engine, ended: Position) -> Purpose {
    match engine.log.oldest_end() {
        Some(oldest_end) if oldest_end <= ended => Purpose::FreesSpace,
        _ => Purpose::FreesOldest,
    }
}

/// Writes a record of the caller's [`Changes`](crate::engine::changes::Changes), ahead of a write
/// for `purpose` that the log has admitted.
pub fn write_changes(engine: &Engine, body: &[u8], purpose: Purpose) -> Result<Receipt> {
    let messages = [Message::new(JOURNAL_TOPIC, 0, body)];
    let receipt = engine.write_records(&messages, u32::MAX, purpose, false)?;
    if crosses(&(receipt.position..receipt.end), PREPARE_STEP_BYTES) {
        engine.notifiers.prepare.notify();
    }
    Ok(receipt)
}

/// Writes a record of [`NOTICE_QUEUE`].
pub fn write_notice(engine: &Engine, body: &[u8]) -> Result<()> {
    engine.log.admit(Purpose::Changes)?;
    let messages = [Message::new(JOURNAL_TOPIC, NOTICE_QUEUE, body)];
    engine.write_records(&messages, u32::MAX, Purpose::Changes, false).map(drop)
}

/// Writes a record of the journal's topic that is in no queue.
pub(super) fn write_unindexed(engine: &Engine, body: &[u8]) -> Result<Receipt> {
    engine.log.admit(Purpose::Changes)?;
    let messages = [Message::new(JOURNAL_TOPIC, 0, body).sys_flag(sys_flag::ROLLBACK)];
    engine.write_records(&messages, u32::MAX, Purpose::Changes, false)
}

/// Appends a record of another store. Only its position is changed; its queue continues after it.
/// Requires: the log has admitted a message, and no other thread appends.
///
/// # Errors
/// `Invalid` if the queue has that offset already, or those of [`Engine::write`].
pub fn append_record(engine: &Engine, view: &MessageView<'_>) -> Result<()> {
    let queue = match engine.queues.find(view.topic(), view.queue()) {
        Some(queue) => queue,
        None => create_queue(engine, view.topic(), view.queue(), Purpose::Message)?,
    };
    let queue_offset = view.queue_offset().get();
    if view.has_index_entry() && queue_offset < queue.next() {
        let text =
            format!("queue {}/{} already has a message at this offset", view.topic(), view.queue());
        let error = Error::new(ErrorKind::Invalid, text).with_offset(queue_offset);
        return Err(error.with_limit(queue.next()));
    }
    let mut bytes = view.bytes().to_vec();
    let size = bytes.len() as u64;
    let mut appender = Appender::new(&engine.log, Purpose::Message)?;
    loop {
        if !appender.has_room(size) {
            appender = limit_unindexed(engine, appender, Purpose::Message)?.make_room(size)?;
        }
        if view.has_index_entry() && queue_offset >= queue.ceiling.load(Ordering::Relaxed) {
            raise_ceiling(engine, &queue, queue_offset + 1)?;
        }
        let position = appender.end().get();
        stamp(&mut bytes, &Stamp { position, queue_offset, store_ms: view.store_ms() });
        match appender.write(&bytes, false) {
            Ok(()) => break,
            Err(error) => appender = appender.leave_disk(error)?,
        }
    }
    if view.has_index_entry() {
        queue.advance((queue_offset + 1).saturating_sub(queue.next()));
    }
    publish_copied(engine, appender, bytes);
    Ok(())
}

/// Appends valid `records` of another log at `position`. They leave room for a padding in their
/// segment. Requires: the log has admitted `purpose`.
///
/// # Errors
/// `Invalid` if the log does not end at `position`, or those of [`Engine::write`].
pub fn append_at(
    engine: &Engine,
    position: Position,
    records: &[u8],
    purpose: Purpose,
) -> Result<()> {
    let mut kept = Vec::new();
    if engine.directories.drives().has_several() {
        reserve_memory(&mut kept, records.len())?;
        kept.extend_from_slice(records);
    }
    engine.log.raw().flush_before_copy(records.len() as u64)?;
    let mut appender = Appender::new(&engine.log, purpose)?;
    if !appender.has_room(records.len() as u64) {
        appender = limit_unindexed(engine, appender, purpose)?;
    }
    publish_copied(engine, appender.write_copied(position, records)?, kept);
    Ok(())
}

/// Sets the tag codes of records in RocketMQ's delay topic, which follow from their store times.
#[cold]
fn set_delivery_times(engine: &Engine, draft: &mut Draft) {
    let mut rest = &draft.bytes[..draft.len];
    for record in &mut draft.records {
        let (bytes, later) = rest.split_at(record.size as usize);
        let view = MessageView::parse(bytes).expect("the record was just encoded");
        record.tag_code = view.tag_code_with(&engine.options.delay_levels);
        rest = later;
    }
}

/// Publishes records whose metadata the index step does not get. It would have to read them from
/// their disk, so a store that can outlive that disk keeps the `bytes` that begin with them.
/// Returns true if it does.
fn publish_unlisted(engine: &Engine, appender: Appender<'_>, bytes: Vec<u8>) -> bool {
    let is_kept = !bytes.is_empty()
        && engine.directories.drives().has_several()
        && engine.indexer.pending.keep(engine.log.appended()..appender.end(), bytes);
    appender.publish();
    is_kept
}

/// Publishes the records of another log, and catches up if the index step is far behind.
fn publish_copied(engine: &Engine, appender: Appender<'_>, bytes: Vec<u8>) {
    if publish_unlisted(engine, appender, bytes) && engine.indexer.pending.keeps_much() {
        engine.index_if_possible();
    }
}

/// Publishes records that do not fit in the list of the index step, and then makes room there.
#[cold]
fn publish_excess(engine: &Engine, appender: Appender<'_>, draft: &mut Draft) {
    // A copy might need memory that the process does not have.
    let is_needed = engine.directories.drives().has_several();
    let bytes = if is_needed { mem::take(&mut draft.bytes) } else { Vec::new() };
    if publish_unlisted(engine, appender, bytes) {
        engine.index_if_possible();
    }
}

/// Creates the queue of a record that is written for `purpose`.
#[cold]
fn create_queue<'a>(
    engine: &'a Engine,
    topic: &str,
    id: u32,
    purpose: Purpose,
) -> Result<QueueRef<'a>> {
    if purpose == Purpose::Message && topic != JOURNAL_TOPIC {
        limit_new_queues(engine);
    }
    engine.queues.find_or_claim(topic, id)
}

/// Indexes old records before the log takes more disk space: see [`Appender::must_be_indexed`].
/// Releases the append lock meanwhile.
#[cold]
fn limit_unindexed<'a>(
    engine: &'a Engine,
    mut appender: Appender<'a>,
    purpose: Purpose,
) -> Result<Appender<'a>> {
    let mut indexed = Position::ZERO;
    while indexed < appender.must_be_indexed() {
        indexed = appender.must_be_indexed();
        drop(appender);
        if let Err(error) = engine.write_entries_to(indexed) {
            // The log accepts messages even if they cannot be indexed.
            log::debug!("the consume queues are falling behind: {error}");
        }
        appender = Appender::new(&engine.log, purpose)?;
    }
    Ok(appender)
}

impl Draft {
    /// Replaces the content by the records of `messages`, which have one topic.
    #[inline]
    fn encode(
        &mut self,
        engine: &Engine,
        messages: &[Message<'_>],
        max_body: u32,
        now_ms: i64,
    ) -> Result<()> {
        self.len = 0;
        self.records.clear();
        self.body_crcs.clear();
        self.hashes.clear();
        let topic = messages[0].topic;
        if topic != self.topic || topic.is_empty() {
            check_topic(topic)?;
            topic.clone_into(&mut self.topic);
            self.topic_hash = hash_topic(topic);
        }
        let topic_hash = engine.keys.is_writable().then_some(self.topic_hash);
        let encoding = Encoding { max_body, ..engine.encoding };
        for message in messages {
            self.add(message, &encoding, &engine.ids.next(now_ms), topic_hash)?;
        }
        Ok(())
    }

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

    /// Releases the memory of a long batch.
    #[inline]
    fn shrink(&mut self) {
        if self.bytes.len() > KEPT_BYTES {
            self.bytes.truncate(KEPT_BYTES);
            self.bytes.shrink_to_fit();
        }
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
