//! Advances `indexed` to the visible end of the log: adds each record to its consume queue and to
//! the key index.

use std::sync::Arc;

use crate::background::backlog::Backlog;
use crate::background::{Next, PendingRecord, PendingRecords};
use crate::base::offsets::Position;
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::watermark::Watermark;
use crate::consume_queue::{ConsumeQueue, IndexEntry};
use crate::engine::Engine;
use crate::error::{ErrorKind, Result};
use crate::key_index::{KeyWriter, hash_record};
use crate::log::{Chunk, LogReader};

/// Records per step: enough to spread the cost of a system call per queue, and few enough not to
/// delay a waiting reader.
const STEP_RECORDS: usize = 4096;

/// Records per step for each queue that is written to, if that exceeds `STEP_RECORDS`: writing to a
/// queue costs as much as indexing a hundred records.
const QUEUE_RECORDS: usize = 16;

/// Batches per step that are added to the key index while no consume queue is behind.
const STEP_BATCHES: usize = 16;

/// Delay in milliseconds before another attempt to write the key index after an error.
const RETRY_MS: u64 = 1000;

/// How far the log is indexed, and what is needed to continue.
#[derive(Debug)]
pub struct Indexer {
    /// All records below this position are in their consume queues.
    indexed: Watermark,
    /// The position and the store time of the last indexed record. Updated together with `indexed`.
    last: Mutex<Option<(Position, i64)>>,
    /// Metadata of records that are not indexed yet.
    pub pending: PendingRecords,
    /// Its mutex is the index lock. Taken before `last`: the index step publishes its progress
    /// while it holds this lock.
    state: Mutex<Indexing>,
}

impl Indexer {
    /// Continues at `indexed`. `last` is the last record below it.
    #[must_use]
    pub fn new(indexed: Position, last: Option<(Position, i64)>) -> Self {
        Self {
            indexed: Watermark::new(indexed),
            last: Mutex::new(last),
            pending: PendingRecords::default(),
            state: Mutex::default(),
        }
    }

    /// Takes the index lock.
    pub(super) fn lock(&self) -> MutexGuard<'_, Indexing> {
        self.state.lock()
    }

    /// Returns the position up to which the log is indexed, and the last record below it.
    pub fn progress(&self) -> (Position, Option<(Position, i64)>) {
        let last = self.last.lock();
        (self.indexed.load(), *last)
    }

    /// Publishes that the log is indexed up to `position`, where `last` is the last record below
    /// it.
    ///
    /// Requires: no other thread indexes.
    pub fn publish(&self, position: Position, last: Option<(Position, i64)>) {
        let mut current = self.last.lock();
        *current = last.or(*current);
        self.indexed.publish(position);
    }
}

impl Engine {
    /// Returns the position below which all records are in their consume queues.
    #[inline]
    #[must_use]
    pub fn indexed(&self) -> Position {
        self.indexer.indexed.load()
    }

    /// Blocks until all records below `target` are indexed, or all that readers may see if that is
    /// less. One of the waiting threads runs the index step for all of them.
    ///
    /// # Errors
    /// `Corrupt` if the log has no valid record at the next position: indexing stops there. The
    /// call may be repeated after any other error.
    pub fn index_to(&self, target: Position) -> Result<()> {
        let target = target.min(self.log.visible().end());
        self.indexer.indexed.wait_or_run(target, || {
            let outcome = self.index_batch();
            self.notify_waiters();
            outcome
        })
    }

    /// Makes sure that readers see the messages of a queue below offset `end` that were appended
    /// before this call. If they cannot be indexed, readers see those before them.
    #[inline]
    pub fn index_queue(&self, queue: &ConsumeQueue, end: u64) {
        let indexed = queue.bounds().max.get();
        if indexed < end && indexed < queue.next() {
            self.index_appended();
        }
    }

    /// Makes sure that readers see everything that was appended before this call. If something
    /// cannot be indexed, readers see what is before it.
    pub fn index_appended(&self) {
        // In a store opened read-only, the writing process indexes.
        if !self.options.read_only
            && let Err(error) = self.index_to(self.log.visible().end())
        {
            log::debug!("the latest messages are not readable yet: {error}");
        }
    }

    /// Adds everything below `end` to the consume queues. Flushes it first if readers may not see
    /// it earlier.
    ///
    /// # Errors
    /// Those of [`Log::flush_to`](crate::log::Log::flush_to) and [`Engine::index_to`].
    pub fn flush_and_index_to(&self, end: Position) -> Result<()> {
        if self.log.visible().end() < end {
            self.log.flush_to(end)?;
        }
        self.index_to(end)
    }

    /// Adds the keys of all indexed records to the key index.
    ///
    /// # Errors
    /// An error of the key index. The remaining keys are added later.
    pub fn wait_keys_indexed(&self) -> Result<()> {
        match self.keys.is_writable() {
            true => self.indexer.lock().add_keys(self, usize::MAX),
            false => Ok(()),
        }
    }

    /// Adds the keys that the index step has deferred, so that lookups need not read the log.
    pub fn add_deferred_keys(&self) {
        if self.key_lag() > 0
            && self.defers_keys()
            && let Err(error) = self.wait_keys_indexed()
        {
            log::debug!("cannot add the latest keys to the key index: {error}");
        }
    }

    /// Returns the bytes of indexed records whose keys are still to be added.
    fn key_lag(&self) -> u64 {
        let added = self.keys.indexed().max(self.log.start());
        if self.keys.is_writable() { self.indexed().since(added) } else { 0 }
    }

    /// Returns true if new keys can wait for more. Each one changes a random block of the index
    /// file, so the keys of a slow stream are added only when they can share these blocks.
    fn defers_keys(&self) -> bool {
        !self.log.gauge.is_fast() && self.key_lag() < self.keys.shape().dirty_bytes() / 2
    }

    /// Runs the index step: adds visible records to their consume queues and to the key index.
    ///
    /// # Errors
    /// Those of [`Engine::index_to`].
    pub fn run_index_step(&self, now_ms: i64) -> Result<Next> {
        let visible = self.log.visible().end();
        if self.indexed() >= visible {
            // Consumers that keep up index the messages themselves. If this step became idle then,
            // each append would have to wake it.
            return Ok(match self.index_keys(now_ms, STEP_BATCHES) {
                Next::Again if self.keys.indexed() >= visible => Next::Soon,
                other => other,
            });
        }
        // `index_to` lets only one thread index at a time, so this step never runs beside a caller
        // that waits for the index.
        self.index_to(self.indexed() + 1)?;
        if self.indexed() < visible {
            self.index_keys(now_ms, self.indexer.pending.spare_batches());
            return Ok(Next::Again);
        }
        // Each step costs some system calls per queue, so newer records wait until more have
        // gathered.
        Ok(match self.index_keys(now_ms, STEP_BATCHES) {
            Next::Idle => Next::Soon,
            other => other,
        })
    }

    /// Adds one batch of records to their consume queues.
    ///
    /// Requires: called by [`Engine::index_to`], which lets only one thread index at a time.
    fn index_batch(&self) -> Result<()> {
        let mut indexing = self.indexer.lock();
        // Created with the index lock held: cleaning holds that lock while it deletes segments that
        // are not indexed yet.
        let reader = self.log.reader();
        // On a full disk, cleaning may have deleted records that were not indexed yet.
        let mut position = self.indexed().max(reader.start());
        let (mut records, mut last) = (0, None);
        let limit = || STEP_RECORDS.max(QUEUE_RECORDS * self.queues.unpublished());
        while records < limit() && position < reader.end() {
            let chunk = match indexing.index_pending(self, &reader, position) {
                Some(chunk) => chunk,
                None => indexing.index_from_log(self, position)?,
            };
            position = chunk.end;
            records += chunk.records;
            last = chunk.last.or(last);
        }
        self.queues.publish();
        if self.indexed() < reader.start() {
            // These entries belong to segments that were deleted in the meantime.
            self.queues.raise_min(reader.start())?;
        }
        self.indexer.publish(position, last);
        Ok(())
    }

    /// Adds up to `batches` batches of indexed records to the key index.
    fn index_keys(&self, now_ms: i64, batches: usize) -> Next {
        if !self.keys.is_writable() || self.keys.indexed() >= self.indexed() {
            return Next::Idle;
        }
        let mut indexing = self.indexer.lock();
        if !indexing.is_adding_keys && self.defers_keys() {
            return Next::Idle;
        }
        match indexing.add_keys(self, batches) {
            Ok(()) => Next::Again,
            Err(error) => {
                indexing.log_failure(&error);
                Next::At(now_ms.saturating_add_unsigned(RETRY_MS))
            }
        }
    }
}

/// The state of the index step, protected by the index lock.
#[derive(Debug, Default)]
pub(super) struct Indexing {
    /// Records received from the appenders, in log order. Some may be missing.
    pending: Vec<PendingRecord>,
    /// The hashes of their keys, in the order of the records.
    pending_hashes: Vec<u32>,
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
    is_adding_keys: bool,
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
    /// Takes more records from the ring if all previous ones are used up.
    fn refill(&mut self, engine: &Engine) {
        if self.consumed == self.pending.len() {
            self.pending.clear();
            self.pending_hashes.clear();
            (self.consumed, self.consumed_hashes) = (0, 0);
            engine.indexer.pending.take(&mut self.pending, &mut self.pending_hashes);
        }
    }

    /// Skips received records below `position`, which were read from the log.
    fn skip_below(&mut self, position: Position) {
        while let Some(record) =
            self.pending.get(self.consumed).filter(|record| record.position < position)
        {
            self.consumed_hashes += record.hashes as usize;
            self.consumed += 1;
        }
    }

    /// Indexes the received records from `position` on, up to the end of `reader`. Returns `None`
    /// if the record at `position` was not received.
    fn index_pending(
        &mut self,
        engine: &Engine,
        reader: &LogReader,
        position: Position,
    ) -> Option<Chunk> {
        self.skip_below(position);
        // Called after the reader was created: records are added to the ring before they become
        // visible.
        self.refill(engine);
        self.skip_below(position);
        let pending = &self.pending[self.consumed..];
        if pending.first()?.position != position {
            return None;
        }
        let segment = reader.snapshot().find(position)?;
        let end = segment.end().min(reader.end());
        let mut next = position;
        let follows = pending.iter().take(STEP_RECORDS).take_while(|record| {
            let follows = record.position == next && record.end() <= end;
            next = record.end();
            follows
        });
        let count = follows.count();
        let last = *pending[..count].last()?;
        let times =
            pending[..count].iter().map(|record| (record.position, record.end(), record.store_ms));
        engine.queues.times().add(times);
        for at in self.consumed..self.consumed + count {
            self.add_entry(engine, self.pending[at]);
        }
        self.flush(engine);
        self.defer_keys(engine, count);
        self.skip_below(last.end());
        segment.set_last_store_ms(last.store_ms);
        let last_record = Some((last.position, last.store_ms));
        Some(Chunk { end: last.end(), records: count, last: last_record })
    }

    fn add_entry(&mut self, engine: &Engine, record: PendingRecord) {
        let Some(number) = record.queue.map(|number| number as usize) else { return };
        if self.runs.get(number).is_none_or(Option::is_none) {
            self.find_queues(engine);
        }
        let run =
            self.runs[number].as_mut().expect("a queue is registered before its first message");
        if run.entries.is_empty() {
            run.first = record.offset;
            self.nonempty.push(number);
        } else if record.offset != run.first + run.entries.len() as u64 {
            run.flush(engine);
            run.first = record.offset;
        }
        let PendingRecord { position, size, tag_code, .. } = record;
        run.entries.push(IndexEntry { position, size, tag_code });
    }

    fn find_queues(&mut self, engine: &Engine) {
        let queues = engine.queues.by_number();
        self.runs.resize_with(queues.len(), || None);
        for (run, queue) in self.runs.iter_mut().zip(queues) {
            if run.is_none() {
                *run = queue.map(|queue| Run { queue, first: 0, entries: Vec::new() });
            }
        }
    }

    fn flush(&mut self, engine: &Engine) {
        for number in self.nonempty.drain(..) {
            let run = self.runs[number].as_mut().expect("the run was filled");
            run.flush(engine);
        }
    }

    /// Adds the next `count` received records to the backlog of the key index.
    fn defer_keys(&mut self, engine: &Engine, count: usize) {
        if !engine.keys.is_writable() {
            return;
        }
        let mut hashes = &self.pending_hashes[self.consumed_hashes..];
        for record in &self.pending[self.consumed..self.consumed + count] {
            let (keys, rest) = hashes.split_at(record.hashes as usize);
            self.backlog.push(record.position, record.size, record.store_ms, keys);
            hashes = rest;
        }
    }

    /// Indexes the next chunk of the log by reading it.
    fn index_from_log(&mut self, engine: &Engine, position: Position) -> Result<Chunk> {
        let is_writable = engine.keys.is_writable();
        let (backlog, hashes) = (&mut self.backlog, &mut self.hashes);
        let mut end = position;
        let chunk = engine.log.walk_chunk(position, &mut |view| {
            engine.queues.apply(view);
            if is_writable {
                backlog.push_view(view, hashes);
            }
            end += u64::from(view.size());
        })?;
        if is_writable {
            backlog.push_padding(end, chunk.end);
        }
        Ok(chunk)
    }

    /// Adds the keys of records that are in the consume queues, at most `batches` batches of them.
    ///
    /// # Errors
    /// An error of the key index or of reading the log. No key is lost, and the call may be
    /// repeated.
    fn add_keys(&mut self, engine: &Engine, batches: usize) -> Result<()> {
        // With more keys, system calls would change most blocks of the slots too.
        let are_many = engine.key_lag() >= engine.keys.shape().dirty_bytes() / 8;
        self.is_adding_keys |= are_many || engine.log.gauge.is_fast();
        let mut keys = engine.keys.writer().sparing(!self.is_adding_keys);
        let target = engine.indexed();
        for _ in 0..batches {
            let position = engine.keys.indexed().max(engine.log.start());
            if position >= target {
                break;
            }
            if self.backlog.drain_into(&mut keys, position, target)? {
                continue;
            }
            let end = Self::read_keys(engine, position, &mut keys, &mut self.hashes)?;
            keys.advance(end);
        }
        self.is_adding_keys &= engine.key_lag() > 0;
        Ok(())
    }

    /// Adds the keys of the next chunk of the log by reading it, and returns where the chunk ends.
    fn read_keys(
        engine: &Engine,
        position: Position,
        keys: &mut KeyWriter<'_>,
        hashes: &mut Vec<u32>,
    ) -> Result<Position> {
        let mut outcome = Ok(());
        let walked = engine.log.walk_chunk(position, &mut |view| {
            if outcome.is_ok() {
                hashes.clear();
                hash_record(view, hashes);
                outcome = keys.add(Position::new(view.position()), view.store_ms(), hashes);
            }
        });
        outcome?;
        match walked {
            Ok(chunk) => Ok(chunk.end),
            Err(error) => resume_after(engine, position, error),
        }
    }

    /// Logs an error of the key index, unless it is the same as the last one.
    fn log_failure(&mut self, error: &crate::error::Error) {
        let text = error.to_string();
        if self.failure != text {
            log::warn!("the key index is falling behind: {text}");
            self.failure = text;
        }
    }
}

impl Run {
    fn flush(&mut self, engine: &Engine) {
        engine.queues.add(&self.queue, self.first, &self.entries);
        self.entries.clear();
    }
}

/// Returns the position after the range that `error` reports. The key index then lacks the records
/// of an offline range, so its catalogue is no longer written and the next open rebuilds it.
fn resume_after(
    engine: &Engine,
    position: Position,
    error: crate::error::Error,
) -> Result<Position> {
    if error.kind() == ErrorKind::Offline {
        engine.keys.mark_incomplete();
    }
    let next = engine.log.resume_after(position, &error)?;
    next.ok_or(error).map(|next| next.min(engine.indexed()))
}
