//! Adds records to their consume queues and to the key index, with the index lock held.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::{BoundedRoot, FreezeCheck};
use crate::disk::is_device_error;
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::{ConsumeQueue, IndexEntry, Queues};
use crate::index::indexer::backlog::{Backlog, RecordKeys};
use crate::index::indexer::pending::{Kept, Pending, RecordInfo};
use crate::index::key_index::{KeyIndex, KeyWriter, hash_record};
use crate::log::{Chunk, DamageCause, DamagedRange, Log, LogReader, read_around, walk_records};
use crate::record::MessageView;

/// Records per step: enough to spread its fixed cost, and few enough not to delay a waiting
/// reader.
pub(crate) const STEP_RECORDS: usize = 4096;

/// Bytes of a batch that is read around bad sectors.
const AROUND_BYTES: u64 = 1 << 20;

/// The state of the index step, protected by the index lock.
#[derive(Debug, Default)]
pub(crate) struct Indexing {
    /// Records received from the appenders, in log order. Some may be missing.
    received: Vec<RecordInfo>,
    /// The hashes of their keys, in the order of the records.
    received_hashes: Vec<u32>,
    /// Number of those records that were indexed or skipped.
    consumed: usize,
    /// Number of their hashes that were used or skipped.
    consumed_hashes: usize,
    /// Index entries that are about to be added to their queues, by the store-wide number of the
    /// queue. `None` for queues that were not looked up yet.
    runs: Vec<Option<Run>>,
    /// Numbers of the queues that have such entries.
    nonempty: Vec<usize>,
    /// Scratch buffer for the hashes of a record that was read.
    hashes: Vec<u32>,
    /// Records that wait for the key index.
    backlog: Backlog,
    /// Many keys are being added through the mapping. The rest follows in the same way.
    pub(crate) is_adding_keys: bool,
    /// The last error of the key index that was logged.
    failure: String,
}

/// Consecutive index entries of one queue.
#[derive(Debug)]
struct Run {
    queue: Arc<ConsumeQueue>,
    /// Queue offset of the first entry.
    first: u64,
    entries: Vec<IndexEntry>,
}

impl Indexing {
    /// Lets go of the queues, because some may be removed, and others get their numbers.
    pub(crate) fn forget_queues(&mut self) {
        assert!(self.nonempty.is_empty(), "no entries wait between two steps");
        self.runs.clear();
    }

    /// Takes more records from the appenders if all previous ones are used up.
    fn refill(&mut self, pending: &Pending) {
        if self.consumed == self.received.len() {
            debug_assert_eq!(self.consumed_hashes, self.received_hashes.len(), "no hash is left");
            self.consumed = 0;
            self.consumed_hashes = 0;
            pending.take(&mut self.received, &mut self.received_hashes);
        }
    }

    /// Forgets what the appenders have passed on. Their records are read from the log instead.
    pub(crate) fn discard_pending(&mut self, pending: &Pending) {
        pending.take(&mut self.received, &mut self.received_hashes);
        self.consumed = self.received.len();
        self.consumed_hashes = self.received_hashes.len();
    }

    /// Skips received records below `position`, which were read from the log.
    fn skip_below(&mut self, position: Position) {
        while let Some(record) = self.received.get(self.consumed)
            && record.position < position
        {
            self.consumed_hashes += record.hashes as usize;
            self.consumed += 1;
        }
    }

    /// Indexes the received records from `position` on, up to the end of `reader`. Returns `None`
    /// if the log has to be read at `position`.
    pub(crate) fn index_pending(
        &mut self,
        pending: &Pending,
        queues: &Queues,
        keys: &KeyIndex,
        reader: &LogReader,
        position: Position,
    ) -> Option<Chunk> {
        self.skip_below(position);
        // Called after the reader was created: records are added to the list before they become
        // visible.
        self.refill(pending);
        self.skip_below(position);
        let segment = reader.snapshot().find(position)?;
        if segment.padding() == Some(position) {
            if keys.is_writable() {
                self.backlog.push_padding(position, segment.end());
            }
            return Some(Chunk { end: segment.end(), records: 0, last: None });
        }
        let received = &self.received[self.consumed..];
        if received.first()?.position != position {
            return None;
        }
        let end = segment.end().min(reader.end());
        let mut next = position;
        let consecutive = received.iter().take(STEP_RECORDS).take_while(|record| {
            let is_next = record.position == next && record.end() <= end;
            next = record.end();
            is_next
        });
        let count = consecutive.count();
        let last = *received[..count].last()?;
        let times =
            received[..count].iter().map(|record| (record.position, record.end(), record.store_ms));
        queues.times().add(times);
        for at in self.consumed..self.consumed + count {
            self.add_entry(queues, self.received[at]);
        }
        self.flush(queues);
        let records = &self.received[self.consumed..][..count];
        let hash_count = records.iter().map(|record| record.hashes as usize).sum();
        if keys.is_writable() {
            let hashes = &self.received_hashes[self.consumed_hashes..][..hash_count];
            self.backlog.push_all(records.iter().map(RecordKeys::from), hashes);
        }
        self.consumed += count;
        self.consumed_hashes += hash_count;
        segment.set_last_store_ms(last.store_ms);
        let last_record = Some((last.position, last.store_ms));
        Some(Chunk { end: last.end(), records: count, last: last_record })
    }

    #[inline]
    fn add_entry(&mut self, queues: &Queues, record: RecordInfo) {
        let Some(number) = record.queue.map(|number| number as usize) else { return };
        if number >= self.runs.len() || self.runs[number].is_none() {
            self.runs.resize_with(self.runs.len().max(number + 1), || None);
            let queue = queues.by_number(number);
            self.runs[number] = Some(Run { queue, first: 0, entries: Vec::new() });
        }
        let run =
            self.runs[number].as_mut().expect("a queue is registered before its first message");
        if run.entries.is_empty() {
            run.first = record.offset;
            self.nonempty.push(number);
        } else if record.offset != run.first + run.entries.len() as u64 {
            run.flush(queues);
            run.first = record.offset;
        }
        let RecordInfo { position, size, tag_code, .. } = record;
        run.entries.push(IndexEntry { position, size, tag_code });
    }

    fn flush(&mut self, queues: &Queues) {
        for number in self.nonempty.drain(..) {
            let run = self.runs[number].as_mut().expect("the run was filled");
            run.flush(queues);
        }
    }

    /// Indexes the kept records from `position` on, up to the end of `reader`. Returns `None` if
    /// there are none.
    pub(crate) fn index_kept(
        &mut self,
        pending: &Pending,
        queues: &Queues,
        keys: &KeyIndex,
        reader: &LogReader,
        position: Position,
    ) -> Option<Chunk> {
        let Kept { positions, bytes } = pending.kept_at(position)?;
        let end = positions.end.min(reader.end());
        let records = &bytes[(position - positions.start) as usize..][..(end - position) as usize];
        let indexed = self.index_chunk(queues, keys, reader, position, |visit| {
            Ok(walk_records(records, position, Position::MAX_STORED, visit))
        });
        indexed.ok().filter(|chunk| position < chunk.end)
    }

    /// Indexes the chunk at `position`, whose records `walk` visits.
    pub(crate) fn index_chunk(
        &mut self,
        queues: &Queues,
        keys: &KeyIndex,
        reader: &LogReader,
        position: Position,
        walk: impl FnOnce(&mut dyn FnMut(&MessageView<'_>)) -> Result<Chunk>,
    ) -> Result<Chunk> {
        let is_writable = keys.is_writable();
        let backlog = &mut self.backlog;
        let hashes = &mut self.hashes;
        let mut end = position;
        let chunk = walk(&mut |view| {
            queues.apply(view);
            if is_writable {
                backlog.push_view(view, hashes);
            }
            end += u64::from(view.size());
        })?;
        if is_writable {
            backlog.push_padding(end, chunk.end);
        }
        // Only this walk sets the time: any other one may end in the middle of a full segment.
        // A newer snapshot might have a copy, which the rest of this batch would not date again.
        if let Some((position, store_ms)) = chunk.last
            && let Some(segment) = reader.snapshot().find(position)
        {
            segment.set_last_store_ms(store_ms);
        }
        Ok(chunk)
    }

    /// Adds the keys of the records below `indexed`, at most `batches` batches of them.
    ///
    /// # Errors
    /// An error of the key index or of reading the log, or `Offline` if the root is frozen. No key
    /// is lost, and the call may be repeated.
    pub(crate) fn add_keys(
        &mut self,
        log: &Log,
        keys: &KeyIndex,
        indexed: Position,
        batches: usize,
    ) -> Result<()> {
        // With more keys, system calls would change most blocks of the slots too.
        let are_many = keys.lag(log.start()..indexed) >= keys.shape().dirty_bytes() / 8;
        self.is_adding_keys |= are_many || log.gauge.is_fast();
        let mut freeze = FreezeCheck::for_root(log.directories.drives());
        for _ in 0..batches {
            let position = keys.indexed().max(log.start());
            if position >= indexed {
                break;
            }
            if freeze.selects(0) {
                BoundedRoot::check(&log.directories)?;
            }
            // It writes the header when it is dropped, which has to precede the next check.
            let mut writer = keys.writer().sparing(!self.is_adding_keys);
            if self.backlog.drain_into(&mut writer, position, indexed)? {
                continue;
            }
            let end = self.read_keys(log, keys, &mut writer, position..indexed)?;
            writer.advance(end);
        }
        self.is_adding_keys &= keys.lag(log.start()..indexed) > 0;
        Ok(())
    }

    /// Adds the keys of the first chunk of `range` by reading the log, and returns where to
    /// continue.
    fn read_keys(
        &mut self,
        log: &Log,
        keys: &KeyIndex,
        writer: &mut KeyWriter<'_>,
        range: Range<Position>,
    ) -> Result<Position> {
        let hashes = &mut self.hashes;
        let mut outcome = Ok(());
        // The copy that will replace a corrupt record may have other keys.
        let expects_repair = log.raw().expects_repair();
        let is_given_up = !expects_repair && log.damage.peers.get().is_some();
        let mut corrupt = None;
        let mut add = |view: &MessageView<'_>| {
            let position = view.position();
            if corrupt.is_none() {
                corrupt = log.raw().check_repaired(view).err().map(|error| (position, error));
            }
            if is_given_up && view.verify().is_err() {
                keys.mark_incomplete();
            }
            if outcome.is_ok() && corrupt.is_none() {
                hashes.clear();
                hash_record(view, hashes);
                outcome = writer.add(position, view.store_ms(), hashes);
                if outcome.is_err() {
                    // Otherwise the next open would add the entries of the earlier records again.
                    writer.advance(position);
                }
            }
        };
        let mut walked = log.walk_chunk(range.start, &mut add).map(|chunk| chunk.end);
        if !expects_repair && walked.as_ref().is_err_and(|error| is_unreadable(log, &range, error))
        {
            walked = add_readable_keys(log, &range, &mut add).or(walked);
        }
        outcome?;
        let error = match (corrupt, walked) {
            (Some((position, _)), _) if position > range.start => return Ok(position),
            (Some((_, error)), _) => return Err(error),
            (None, Ok(end)) => return Ok(end),
            (None, Err(error)) => error,
        };
        let is_corrupt = error.kind() == ErrorKind::Corrupt;
        if is_corrupt && expects_repair {
            return Err(error);
        }
        if is_corrupt && is_given_up {
            // The index lacks the records of this range, so the next open has to rebuild it.
            keys.mark_incomplete();
        }
        let Some(next) = log.resume_after(range.start, &error)? else { return Err(error) };
        let next = next.min(range.end);
        if error.kind() == ErrorKind::Offline {
            keys.skip(range.start..next, log.start());
        }
        Ok(next)
    }

    /// Logs an error of the key index, unless it is the same as the last one.
    pub(crate) fn log_failure(&mut self, error: &Error) {
        let text = error.to_string();
        if self.failure != text {
            log::warn!("the key index is falling behind: {text}");
            self.failure = text;
        }
    }
}

/// Returns true if damage may explain the `error` of a read at the start of `range`.
fn is_unreadable(log: &Log, range: &Range<Position>, error: &Error) -> bool {
    is_device_error(error)
        || log.damage.find(range.start).is_some_and(|one| one.cause == DamageCause::Unreadable)
}

/// Visits the readable records at the start of `range`, and returns where to continue. Notes that
/// the key index lacks the others.
#[cold]
fn add_readable_keys(
    log: &Log,
    range: &Range<Position>,
    visit: &mut dyn FnMut(&MessageView<'_>),
) -> Result<Position> {
    let first = range.start..range.end.min(range.start + AROUND_BYTES);
    // Copies, because no key may be added if an error hides the damage before it.
    let mut records = Vec::new();
    let (end, damaged) = match log.damage.find(range.start) {
        Some(listed) => (listed.positions.end, vec![listed]),
        None => read_around(log, &first, &mut |view| records.push(view.bytes().to_vec()))?,
    };
    for DamagedRange { positions, .. } in damaged {
        log.damage.suspect(positions.clone());
        log.damage.with_scrub(|scrub| scrub.without_keys.insert(positions.start, positions.end));
    }
    for record in &records {
        visit(&MessageView::parse(record).expect("the record was checked"));
    }
    Ok(end.min(range.end))
}

impl Run {
    fn flush(&mut self, queues: &Queues) {
        debug_assert!(!self.entries.is_empty(), "only runs with entries are listed");
        queues.add(&self.queue, self.first, &self.entries);
        self.entries.clear();
    }
}
