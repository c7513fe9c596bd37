//! Reading a consume queue: checks each index entry against its record and adds it to a batch.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::base::bytes;
use crate::base::offsets::{Position, QueueOffset};
use crate::disk::{is_device_error, is_out_of_resources};
use crate::engine::Engine;
use crate::engine::entries::suspect_if_deleted;
use crate::error::{Error, ErrorKind, Result};
use crate::files::QUEUES;
use crate::index::consume_queue::{
    Bounds, ConsumeQueue, INDEX_ENTRY_BYTES, IndexEntry, check_backfilled, end_of_placeholders,
    end_of_unused, is_misplaced,
};
use crate::log::{DamageCause, DamagedRange, EntryName, FailedFile, LogReader, confirm_damage};
use crate::options::OnDamage;
use crate::read::batch::{Batch, QUEUE, QUEUE_OFFSET, ReadLimits, ReadStatus};
use crate::record::{Content, MIN_RECORD_BYTES, classify, is_light_topic};

/// Reads a queue. The statuses are those of RocketMQ's `getMessage`.
pub fn read_queue(
    engine: &Engine,
    queue: (&str, u32),
    from: QueueOffset,
    limits: ReadLimits,
) -> Result<Batch> {
    let end = from.get().saturating_add(limits.max_messages as u64);
    read_with(engine, queue, from.get()..end, limits, |batch, queue| {
        // Also limit the entries by the byte limit: a queue may have hundreds of millions.
        let max_entries = (limits.max_messages as u64).min(limits.max_bytes / MIN_RECORD_BYTES + 1);
        let count = max_entries.min(batch.bounds.max - from);
        let to = from + count;
        let mut one = None;
        let mut many = Vec::new();
        // Workers take one job at a time, for which a list would be a noticeable cost.
        let index_entries = if count == 1 {
            queue.visit(from, to, &mut |offset, entry| one = Some((offset, entry)))?;
            one.as_slice()
        } else {
            many.reserve_exact(usize::try_from(count).expect("a batch fits in memory"));
            queue.visit(from, to, &mut |offset, entry| many.push((offset, entry)))?;
            many.as_slice()
        };
        if index_entries.is_empty() {
            // Their files were deleted in the meantime.
            batch.next = to;
        }
        batch.messages.reserve_exact(index_entries.len());
        let entries = index_entries.iter().filter_map(|(_, entry)| *entry);
        let sizes = entries.filter(|entry| !entry.is_filler()).map(|entry| u64::from(entry.size));
        batch.reader.expect_bytes(limits.max_bytes.min(sizes.sum()));
        batch.add_all(engine, limits, index_entries, &|_| Some(true))?;
        if batch.len() < index_entries.len() {
            let end = end_of_unused(queue, batch.next.get())?;
            batch.next = batch.bounds.max.min(QueueOffset::new(end));
        }
        batch.expect_successor();
        Ok(ReadStatus::Removed)
    })
}

/// Reads a queue at some of the `offsets`. `fill` adds the messages, and is only called if there
/// are any. It returns the status of a batch that is still empty.
pub(super) fn read_with(
    engine: &Engine,
    (topic, queue): (&str, u32),
    offsets: Range<u64>,
    limits: ReadLimits,
    fill: impl FnOnce(&mut Batch, &ConsumeQueue) -> Result<ReadStatus>,
) -> Result<Batch> {
    if limits.max_messages == 0 {
        return Err(Error::new(ErrorKind::Invalid, "max_messages is 0: it must be at least 1")
            .with_offset(0));
    }
    let queue = engine.queues.find(topic, queue);
    let Some(queue) = queue.as_deref().filter(|queue| queue.had_messages()) else {
        return Ok(Batch::empty(engine, ReadStatus::NoQueue, QueueOffset::ZERO, Bounds::default()));
    };
    let from = QueueOffset::new(offsets.start);
    let indexed = engine.index_queue(queue, offsets.end);
    // Loaded before the reader is created, so that the reader covers all records of the queue.
    let bounds = queue.bounds();
    // The queue does not end with its bounds if later messages could not be indexed.
    if from >= bounds.max
        && let Err(error) = indexed
    {
        return Err(error);
    }
    if let Some((status, next)) = out_of_bounds(from, bounds) {
        return Ok(Batch::empty(engine, status, next, bounds));
    }
    let mut batch = Batch::empty(engine, ReadStatus::Found, from, bounds);
    batch.queue = Some(Arc::clone(queue));
    check_backfilled(queue, from.get())?;
    // Lost messages may precede the first entry.
    let first = queue.entry_bounds().min;
    batch.has_met_loss = from < first && queue.bounds().min <= from;
    let mut filled =
        if batch.has_met_loss { Ok(ReadStatus::Removed) } else { fill(&mut batch, queue) };
    if let Ok(status) = filled {
        filled = batch.skip_lost(from, status);
    }
    if let Err(error) = &filled {
        suspect_entry(engine, queue, batch.next, error);
    }
    let status = match filled {
        Ok(status) => status,
        // The next read starts with the error, so that a cursor can skip what has failed.
        Err(error)
            if batch.next > from
                && end_of_unreadable(engine, queue, batch.next.get(), &error).is_some() =>
        {
            ReadStatus::Removed
        }
        // Retention deleted the messages in the meantime: the queue starts later now.
        Err(error) if error.kind() == ErrorKind::Gone => {
            return Ok(Batch::empty(engine, ReadStatus::TooSmall, queue.bounds().min, bounds));
        }
        Err(error) => {
            // The scrub repairs a corrupt entry or a deleted file, but not an unusable one.
            if !is_out_of_resources(&error)
                && error.path().is_some_and(|path| path.starts_with(engine.root.join(QUEUES)))
                && !is_file_deleted(engine, queue, &error)
                && let Some(peers) = engine.log.damage.peers.get()
                && (error.kind() != ErrorKind::Corrupt || engine.queues.has_bad_files())
            {
                peers.add_failed(FailedFile::Queue(topic.to_owned(), queue.id(), batch.next));
            }
            return Err(error);
        }
    };
    if status == ReadStatus::NoMatch && batch.is_empty() && batch.next == bounds.max {
        indexed?;
    }
    debug_assert!(batch.len() <= limits.max_messages, "a batch keeps its limit");
    debug_assert!((from..=bounds.max).contains(&batch.next), "a read moves forward");
    batch.status = if batch.is_empty() { status } else { ReadStatus::Found };
    batch.reader.detach();
    Ok(batch)
}

/// Like [`ConsumeQueue::position_from`], for a caller that must keep or replay that message. If its
/// entry is invalid, or points past the next one or the log, returns the start of the log until the
/// scrub has rewritten it.
pub fn needed_position(
    engine: &Engine,
    queue: &ConsumeQueue,
    from: QueueOffset,
) -> Result<Option<Position>> {
    let Bounds { min, max } = queue.bounds();
    let from = from.max(min);
    let found = queue.next_entry(from.get(), max.get())?;
    let mut suspects = Vec::new();
    let passed_end = found.map_or(max, |(offset, _)| QueueOffset::new(offset));
    queue.visit(from.max(queue.entry_bounds().min), passed_end, &mut |offset, entry| {
        if entry.is_none() && suspects.is_empty() {
            suspects.push(offset.get());
        }
    })?;
    if let Some((offset, entry)) = found.filter(|(_, entry)| !entry.is_placeholder()) {
        if engine.log.appended() <= entry.position {
            suspects.push(offset);
        } else if let Ok(Some((next_offset, next))) = queue.next_entry(offset + 1, max.get())
            && !next.is_placeholder()
            && next.position < entry.position
        {
            // Either of them can be wrong.
            suspects.extend([offset, next_offset]);
        }
    }
    if suspects.is_empty() {
        return Ok(found.map(|(_, entry)| entry.position));
    }
    suspects.into_iter().for_each(|offset| have_checked(engine, queue, offset));
    Ok(Some(engine.log.start()))
}

/// Has the entry at `offset` checked, if it may be the reason for the `error` of a read.
#[cold]
fn suspect_entry(engine: &Engine, queue: &ConsumeQueue, offset: QueueOffset, error: &Error) {
    let may_be_damage = error.kind() == ErrorKind::Corrupt || is_device_error(error);
    if may_be_damage {
        have_checked(engine, queue, offset.get());
    }
}

fn have_checked(engine: &Engine, queue: &ConsumeQueue, offset: u64) {
    if !is_light_topic(queue.topic()) {
        let topic = queue.topic().to_owned();
        engine.log.damage.suspect_entry(EntryName { topic, queue: queue.id(), offset });
    }
}

/// Returns true if the `error` of a read names the bytes of a file of `queue` that was deleted, and
/// has that file repaired.
fn is_file_deleted(engine: &Engine, queue: &ConsumeQueue, error: &Error) -> bool {
    let Some(bytes) = error.range() else { return false };
    suspect_if_deleted(engine, queue, bytes.start / INDEX_ENTRY_BYTES)
}

/// Returns the offset at which a caller can continue after the `error` of a read at `offset`, if
/// damage or a missing disk explains it.
#[cold]
#[must_use]
pub fn end_of_unreadable(
    engine: &Engine,
    queue: &ConsumeQueue,
    offset: u64,
    error: &Error,
) -> Option<u64> {
    if matches!(error.kind(), ErrorKind::Offline | ErrorKind::Io)
        && let Some(end) = end_of_offline(engine, queue, offset)
    {
        return Some(end);
    }
    damage_of(engine, queue, offset, error).map(|_| offset + 1)
}

/// Returns the end of some messages from `offset` on, if they are known to be on a missing disk.
/// [`Engine::losses_version`] changes when they return.
#[must_use]
pub fn end_of_offline(engine: &Engine, queue: &ConsumeQueue, offset: u64) -> Option<u64> {
    let end = end_of_placeholders(queue, offset).ok()?;
    if end > offset {
        return Some(end);
    }
    let (_, entry) = queue.next_entry(offset, offset + 1).ok()??;
    let log = &engine.log;
    let positions = log.start()..log.appended();
    let snapshot = log.snapshot();
    let end = match snapshot.file_at(entry.position) {
        // A failover is about to make it readable.
        Some((segment, _)) if log.flushed() < segment.end() => return None,
        Some((segment, _)) if engine.directories.is_missing(segment.directory()) => segment.end(),
        Some(_) => return None,
        None if log.reader().lost_range(entry.position).is_some() => return None,
        None => snapshot.gap_at(entry.position, positions)?.end,
    };
    if is_misplaced(queue, offset, entry) {
        return Some(offset + 1);
    }
    Some(queue.bracket(end, offset + 1).ok()?.0)
}

/// Returns the damage that explains the `error` of a read at `offset`, unless another node is about
/// to repair it.
fn damage_of(
    engine: &Engine,
    queue: &ConsumeQueue,
    offset: u64,
    error: &Error,
) -> Option<DamagedRange> {
    let may_be_damage = error.kind() == ErrorKind::Corrupt || is_device_error(error);
    // An error with a range must reach the caller, because later reads omit all of that range.
    let may_be_damage = may_be_damage && error.range().is_none();
    let may_have_vanished = error.kind() == ErrorKind::Offline;
    if !may_be_damage && !may_have_vanished || engine.log.raw().expects_repair() {
        return None;
    }
    let (_, entry) = queue.next_entry(offset, offset + 1).ok()??;
    if may_have_vanished {
        // An examination could wait for a disk that hangs.
        return engine.log.damage.find(entry.position);
    }
    confirm_damage(&engine.log, entry.position)
}

/// Returns the status and the next offset of a read at `from`, if the queue has no message there.
#[inline]
fn out_of_bounds(from: QueueOffset, bounds: Bounds) -> Option<(ReadStatus, QueueOffset)> {
    if bounds.max == QueueOffset::ZERO {
        Some((ReadStatus::Empty, QueueOffset::ZERO))
    } else if from > bounds.max {
        Some((ReadStatus::TooLarge, bounds.max))
    } else if from == bounds.max {
        Some((ReadStatus::AtEnd, from))
    } else if from < bounds.min {
        Some((ReadStatus::TooSmall, bounds.min))
    } else {
        None
    }
}

/// How many record headers are prefetched. The records of a queue are far apart, and a dozen
/// headers can be checked in the time that it takes to load one from memory.
const AHEAD_RECORDS: usize = 12;

/// A read ends after its filter has rejected records of this length. It has to copy them too.
const MAX_REJECTED_BYTES: u64 = 64 << 20;

/// The part of each record that is checked while a batch is filled.
const HEADER_BYTES: u32 = 36;

impl Batch {
    /// Continues at `to`. Requires: everything before it was checked.
    pub(super) fn advance_to(&mut self, to: QueueOffset) {
        debug_assert!(self.next <= to, "a read moves forward");
        self.next = to;
    }

    /// Skips the missing messages if the read began at one. Returns the status of the batch if it
    /// is empty, which is `status` otherwise.
    fn skip_lost(&mut self, from: QueueOffset, status: ReadStatus) -> Result<ReadStatus> {
        if !self.has_met_loss {
            return Ok(status);
        }
        let Some(queue) = &self.queue else { return Ok(status) };
        if self.next > from {
            // What was skipped before them is not lost.
            self.has_met_loss = !self.is_empty() || status != ReadStatus::Removed;
            return Ok(status);
        }
        let end = end_of_lost(&self.reader, queue, from.get() + 1..self.bounds.max.get())?;
        self.next = QueueOffset::new(end);
        Ok(ReadStatus::Removed)
    }

    /// Adds the wanted records, as far as the limits allow. Returns true if all entries were
    /// checked. `is_wanted` returns `None` for a record that it cannot parse.
    pub(super) fn add_all(
        &mut self,
        engine: &Engine,
        limits: ReadLimits,
        index_entries: &[(QueueOffset, Option<IndexEntry>)],
        is_wanted: &impl Fn(&[u8]) -> Option<bool>,
    ) -> Result<bool> {
        (0..AHEAD_RECORDS).for_each(|at| self.prefetch(index_entries.get(at)));
        let mut requested = 0;
        for (at, &(offset, entry)) in index_entries.iter().enumerate() {
            self.prefetch(index_entries.get(at + AHEAD_RECORDS));
            let added = match entry {
                Some(entry) if entry.is_filler() => {
                    Ok(entry.is_unused() || self.has_batches(engine))
                }
                Some(entry) if self.is_full(limits, entry) => return Ok(false),
                Some(entry) => {
                    if at >= requested && self.reader.is_cold(entry.position, entry.size) {
                        requested = at + self.request(limits, &index_entries[at..]);
                    }
                    self.add_record(engine, offset, entry, is_wanted)
                }
                // Gaps in a queue have fillers.
                None => {
                    let text = "the queue lacks an index entry";
                    self.corrupt_entry(engine, offset, text).map(|()| true)
                }
            };
            match added {
                Ok(true) => {}
                Ok(false) => {
                    self.next = offset;
                    self.has_met_loss = true;
                    return Ok(false);
                }
                // Return the messages found so far. The next read starts with the error.
                Err(_) if !self.is_empty() => return Ok(false),
                Err(error) => {
                    self.next = offset;
                    return Err(error);
                }
            }
            self.next = offset + 1;
        }
        Ok(true)
    }

    /// Starts loading the first records of `index_entries`, as many as the batch has room for.
    /// Returns their number.
    #[cold]
    fn request(
        &self,
        limits: ReadLimits,
        index_entries: &[(QueueOffset, Option<IndexEntry>)],
    ) -> usize {
        let entries = index_entries.iter().filter_map(|(_, entry)| *entry);
        let entries = entries.filter(|entry| !entry.is_filler());
        let mut bytes = self.bytes;
        let fitting = entries.take(limits.max_messages - self.len()).take_while(|entry| {
            bytes += u64::from(entry.size);
            bytes <= limits.max_bytes
        });
        self.reader.request(fitting.map(|entry| entry.position..entry.end()))
    }

    /// Returns true if a record has several offsets, so that fillers are not missing messages.
    fn has_batches(&self, engine: &Engine) -> bool {
        self.queue.as_ref().is_some_and(|queue| engine.queues.is_batch_topic(queue.topic()))
    }

    /// Prefetches a record header that will be checked soon.
    #[inline]
    fn prefetch(&self, next: Option<&(QueueOffset, Option<IndexEntry>)>) {
        if let Some((_, Some(entry))) = next {
            self.reader.prefetch(entry.position, HEADER_BYTES);
        }
    }

    fn is_full(&self, limits: ReadLimits, entry: IndexEntry) -> bool {
        self.len() >= limits.max_messages
            || self.rejected_bytes >= MAX_REJECTED_BYTES
            || (!self.is_empty() && self.bytes + u64::from(entry.size) > limits.max_bytes)
    }

    /// Adds the record of an index entry if it is wanted. Deleted records, and corrupt ones that
    /// the options allow to skip, are omitted. Returns false if the record was lost.
    fn add_record(
        &mut self,
        engine: &Engine,
        offset: QueueOffset,
        entry: IndexEntry,
        is_wanted: &impl Fn(&[u8]) -> Option<bool>,
    ) -> Result<bool> {
        let span = match self.reader.record_span(entry.position, entry.size) {
            Err(error) if error.kind() == ErrorKind::Gone => {
                return self.missing_record(engine, offset, entry);
            }
            // The entry points past the end of the log or across a segment boundary.
            Err(error) if error.kind() == ErrorKind::Invalid => {
                let path = error.path().unwrap_or(&engine.root);
                let at = error.offset().unwrap_or_default();
                corrupt(engine, "the index entry points to an invalid position", path, at)?;
                return Ok(true);
            }
            Err(error) if error.kind() == ErrorKind::Io && !is_out_of_resources(&error) => {
                return self.unreadable(engine, entry, error).map(|()| true);
            }
            other => other?,
        };
        let record = self.reader.bytes(span);
        // Its header may have reached the disk without the rest.
        if self.reader.snapshot().end_of_unflushed(entry.position).is_some()
            && !entry.is_placeholder()
            && !matches!(classify(record, entry.position.get()), Content::Record(_))
        {
            return self.missing_record(engine, offset, entry);
        }
        let is_match = matches_entry(record, entry) && self.has_offset(record, offset);
        let wanted = if is_match { is_wanted(record) } else { None };
        match wanted {
            Some(true) => self.add(offset, span),
            Some(false) => self.rejected_bytes += u64::from(span.len),
            None if entry.is_placeholder() && is_corrupt(engine, entry) => {
                let path = self.reader.segment(span).path();
                corrupt(engine, "the record is corrupt", path, entry.position.get())?;
            }
            None if entry.is_placeholder() => {
                let text = "the message was offline or unreadable, and is not indexed yet";
                return Err(Error::new(ErrorKind::Offline, text).with_offset(offset.get()));
            }
            None if is_torn(engine, entry) => return self.missing_record(engine, offset, entry),
            None => {
                // Either of them can be wrong. The caller suspects the entry.
                self.reader.suspect(entry.position);
                let path = self.reader.segment(span).path();
                let text = "the index entry does not match the record";
                corrupt(engine, text, path, entry.position.get())?;
            }
        }
        Ok(true)
    }

    /// Handles an entry that points to where the log has no records any more. Returns false if its
    /// record was lost.
    #[cold]
    fn missing_record(
        &mut self,
        engine: &Engine,
        offset: QueueOffset,
        entry: IndexEntry,
    ) -> Result<bool> {
        if self.queue.as_ref().is_some_and(|queue| is_misplaced(queue, offset.get(), entry)) {
            self.corrupt_entry(engine, offset, "the index entry is out of order")?;
            return Ok(true);
        }
        // The segment may have been deleted after the reader was created.
        let is_deleted = entry.position < engine.log.start();
        if is_deleted {
            self.kept_from = offset + 1;
        }
        Ok(is_deleted)
    }

    /// Handles a disk error. With [`OnDamage::Skip`], only the first read reports the range.
    fn unreadable(&self, engine: &Engine, entry: IndexEntry, error: Error) -> Result<()> {
        if engine.log.damage.is_announced(entry.position) {
            return Ok(());
        }
        // If the batch already has messages, the next read reports the error.
        if engine.options.on_damage != OnDamage::Skip || !self.is_empty() {
            return Err(error);
        }
        let Some(DamagedRange { positions, .. }) = confirm_damage(&engine.log, entry.position)
        else {
            return Err(error);
        };
        engine.log.damage.announce(entry.position);
        Err(error.with_range(positions.start.get()..positions.end.get()))
    }

    /// Like [`corrupt`], for the index entry at `offset`.
    fn corrupt_entry(&self, engine: &Engine, offset: QueueOffset, text: &str) -> Result<()> {
        let queue = self.queue.as_ref().expect("the batch is read from a queue");
        let dir = engine.root.join(QUEUES).join(queue.topic()).join(queue.id().to_string());
        corrupt(engine, text, &dir, offset.get())
    }

    /// Returns true if the record contains the queue and the offset at which it was found.
    #[inline]
    fn has_offset(&self, record: &[u8], offset: QueueOffset) -> bool {
        let Some(queue) = &self.queue else { return true };
        if let Some(id) = bytes::read_i32(record, QUEUE)
            && let Some(number) = bytes::read_i64(record, QUEUE_OFFSET)
            && u32::try_from(id) == Ok(queue.id())
            && u64::try_from(number) == Ok(offset.get())
        {
            return true;
        }
        is_light_topic(queue.topic())
    }
}

/// Returns the first of the `offsets` whose message is not lost, or their end.
pub fn end_of_lost(reader: &LogReader, queue: &ConsumeQueue, offsets: Range<u64>) -> Result<u64> {
    check_backfilled(queue, offsets.start)?;
    let mut at = offsets.start.max(queue.entry_bounds().min.get());
    while let Some((offset, entry)) = queue.next_entry(at, offsets.end)? {
        let Some(lost) = lost_range_of(reader, queue, offset, entry) else { return Ok(offset) };
        at = queue.bracket(lost.end, offset + 1)?.0;
    }
    Ok(offsets.end)
}

/// Returns the lost range that had the record of the `entry` at `offset`, if there is one.
#[must_use]
pub fn lost_range_of(
    reader: &LogReader,
    queue: &ConsumeQueue,
    offset: u64,
    entry: IndexEntry,
) -> Option<Range<Position>> {
    reader.lost_range(entry.position).filter(|_| !is_misplaced(queue, offset, entry))
}

/// Returns true if the record of `entry` has never reached its disk.
#[cold]
fn is_torn(engine: &Engine, entry: IndexEntry) -> bool {
    engine.directories.registry().end_of_torn(entry.position).is_some()
}

#[cold]
fn is_corrupt(engine: &Engine, entry: IndexEntry) -> bool {
    let damage = confirm_damage(&engine.log, entry.position);
    damage.is_some_and(|damage| damage.cause == DamageCause::Corrupt)
}

/// Returns an error, unless the options allow to skip what is corrupt.
#[cold]
fn corrupt(engine: &Engine, text: &str, path: &Path, offset: u64) -> Result<()> {
    match engine.options.on_damage {
        OnDamage::Skip => Ok(()),
        _ => Err(Error::new(ErrorKind::Corrupt, text).at(path).with_offset(offset)),
    }
}

/// Returns true if the record has the size and position given in the index entry.
pub(super) fn matches_entry(record: &[u8], entry: IndexEntry) -> bool {
    let Some(size) = bytes::read_i32(record, 0) else { return false };
    let Some(position) = bytes::read_i64(record, 28) else { return false };
    u32::try_from(size) == Ok(entry.size) && u64::try_from(position) == Ok(entry.position.get())
}
