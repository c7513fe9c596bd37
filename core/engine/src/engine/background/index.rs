//! The index step, which advances `indexed` to the visible end of the log.
//!
//! It adds an entry for each new record to its consume queue and notifies waiting readers. Then it
//! adds the keys to the key index, which may lag behind. A reader that needs later messages runs
//! the same code in its own thread, through [`Engine::index_to`].
//!
//! No write of an index begins while the root is frozen, because readers would wait for its locks.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::base::offsets::Position;
use crate::directory::BoundedRoot;
use crate::engine::Engine;
use crate::engine::background::notify::notify_indexed;
use crate::engine::background::{Next, Step};
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::ConsumeQueue;
use crate::index::indexer::STEP_RECORDS;
use crate::log::{LogState, walk_chunk_in};
use crate::options::OnDamage;

/// Batches per step that are added to the key index while no consume queue is behind.
const STEP_BATCHES: usize = 16;

/// Delay in milliseconds before another attempt to write the key index after an error.
const RETRY_MS: u64 = 1000;

/// Returns the step that adds records to their consume queues and to the key index.
pub fn index_step(engine: Arc<Engine>) -> Step {
    // The end of the log at the last run.
    let mut seen = engine.log.visible().end();
    Box::new(move |now_ms| {
        let visible = engine.log.visible().end();
        let has_grown = std::mem::replace(&mut seen, visible) != visible;
        let next = run_index_step(&engine, visible, now_ms)?;
        // While the log grows, records gather and share the cost of a step. If the step became
        // idle, each append would have to wake it, even if readers do all the indexing.
        Ok(if has_grown && next == Next::Idle { Next::Soon } else { next })
    })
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
            let outcome = index_batch(self);
            notify_indexed(self);
            self.notifiers.checkpoint.keep_active();
            self.notifiers.probe.keep_active();
            // The batch may have failed after the target.
            if self.indexed() >= target { Ok(()) } else { outcome }
        })
    }

    /// Makes sure that readers see the messages of a queue below offset `end` that were appended
    /// before this call.
    ///
    /// # Errors
    /// Those of [`Engine::index_to`], if they affect one of these messages. Readers then see those
    /// before it, and the end of the queue's bounds is not its true end.
    #[inline]
    pub fn index_queue(&self, queue: &ConsumeQueue, end: u64) -> Result<()> {
        if queue.bounds().max.get() >= end || !queue.has_unindexed() {
            return Ok(());
        }
        let wanted = end.min(queue.next());
        match self.index_appended() {
            Err(error) if queue.bounds().max.get() < wanted => Err(error),
            _ => Ok(()),
        }
    }

    /// Like [`Engine::index_queue`], for all messages of a topic.
    pub fn index_topic(&self, topic: &str) -> Result<()> {
        let Err(error) = self.index_appended() else { return Ok(()) };
        let queues = self.queues.of_topic(topic);
        // A follower learns the queue of a record only by indexing it.
        if self.log.status.is(LogState::Following)
            || queues.iter().any(|queue| queue.has_unindexed())
        {
            return Err(error);
        }
        Ok(())
    }

    /// Makes sure that readers see everything that was appended before this call.
    ///
    /// # Errors
    /// Those of [`Engine::index_to`]. Readers then see what is before the cause.
    pub fn index_appended(&self) -> Result<()> {
        let end = self.log.visible().end();
        // In a store opened read-only, the writing process indexes.
        if self.options.read_only || self.indexed() >= end {
            return Ok(());
        }
        self.index_to(end)
    }

    /// Like [`Engine::index_appended`], for work that has to continue beside a failing disk, and
    /// that draws no conclusion from the absence of a message.
    pub fn index_if_possible(&self) {
        if let Err(error) = self.index_appended() {
            log::debug!("the latest messages are not readable yet: {error}");
        }
    }

    /// Adds everything below `end` to the consume queues. Flushes it first and waits for followers
    /// if readers may not see it earlier. A fenced log only adds what is acknowledged.
    ///
    /// # Errors
    /// `Unreplicated`, and those of [`Log::flush_to`](crate::log::Log::flush_to) and
    /// [`Engine::index_to`].
    pub fn flush_and_index_to(&self, end: Position) -> Result<()> {
        self.make_visible(end)?;
        self.index_to(end)
    }

    /// Like [`Engine::flush_and_index_to`], but does not index, and so reads no segment.
    pub fn make_visible(&self, end: Position) -> Result<()> {
        let log = &self.log;
        let term = log.acks.term();
        if log.visible().end() < end {
            log.flush_to(end)?;
        }
        if log.visible().end() < end && !log.status.is(LogState::Following) {
            // The caller may hold locks, so it does not wait for followers to come back.
            let limit = if log.acks.lacks_followers() { Duration::ZERO } else { Duration::MAX };
            log.sleep_until_acknowledged(term, end, limit)?;
        }
        Ok(())
    }

    /// Adds the keys of all indexed records to the key index.
    ///
    /// # Errors
    /// An error of the key index, or `Offline` if the root is frozen. The remaining keys are added
    /// later.
    pub fn wait_keys_indexed(&self) -> Result<()> {
        if !self.keys.is_writable() {
            return Ok(());
        }
        let mut indexing = self.indexer.lock();
        indexing.add_keys(&self.log, &self.keys, self.indexed(), usize::MAX)
    }

    /// Adds the keys that the index step has deferred, so that lookups need not read the log.
    pub(crate) fn add_deferred_keys(&self) {
        if key_lag(self) > 0
            && defers_keys(self)
            && let Err(error) = self.wait_keys_indexed()
        {
            log::debug!("cannot add the latest keys to the key index: {error}");
        }
    }
}

/// Adds some of the records below `visible` to their consume queues and to the key index.
///
/// # Errors
/// Those of [`Engine::index_to`].
fn run_index_step(engine: &Engine, visible: Position, now_ms: i64) -> Result<Next> {
    // `index_to` lets only one thread index at a time, so this step never runs beside a caller
    // that waits for the index.
    if engine.indexed() < visible {
        engine.index_to(engine.indexed() + 1)?;
    }
    if engine.indexed() < visible {
        index_keys(engine, now_ms, engine.indexer.pending.spare_batches());
        return Ok(Next::Again);
    }
    Ok(match index_keys(engine, now_ms, STEP_BATCHES) {
        Next::Again if engine.keys.indexed() >= visible => Next::Soon,
        other => other,
    })
}

/// Adds one batch of records to their consume queues.
///
/// Requires: called by [`Engine::index_to`], which lets only one thread index at a time.
fn index_batch(engine: &Engine) -> Result<()> {
    let mut indexing = engine.indexer.lock();
    // Created with the index lock held: cleaning holds that lock while it deletes segments that
    // are not indexed yet.
    let reader = engine.log.reader();
    // On a full disk, cleaning may have deleted records that were not indexed yet.
    let mut position = engine.indexed().max(reader.start());
    let mut records = 0;
    let mut last = None;
    let mut outcome = Ok(());
    let pending = &engine.indexer.pending;
    let queues = &engine.queues;
    let keys = &engine.keys;
    while records < STEP_RECORDS && position < reader.end() {
        if let Some(lost) = reader.lost_range(position) {
            position = lost.end.min(reader.end());
            continue;
        }
        let known = indexing
            .index_pending(pending, queues, keys, &reader, position)
            .or_else(|| indexing.index_kept(pending, queues, keys, &reader, position));
        let indexed = match known {
            Some(chunk) => Ok(chunk),
            None => indexing.index_chunk(queues, keys, &reader, position, |visit| {
                walk_chunk_in(&engine.log, indexable(engine, position)?, visit)
            }),
        };
        let chunk = match indexed {
            Ok(chunk) => chunk,
            Err(error) => {
                // The records before it still become readable.
                outcome = Err(error);
                break;
            }
        };
        debug_assert!(chunk.end >= position, "the log is indexed in order");
        position = chunk.end;
        records += chunk.records;
        last = chunk.last.or(last);
    }
    pending.drop_kept_before(position);
    let limit = engine.entry_limit();
    let large = queues.make_visible();
    if !large.is_empty() && BoundedRoot::check(&engine.directories).is_ok() {
        queues.relieve(&large, limit);
    }
    if engine.indexed() < reader.start() {
        // These entries belong to segments that were deleted in the meantime.
        queues.raise_min(reader.start())?;
    }
    engine.indexer.publish(position, last);
    outcome
}

/// Returns what may be indexed from `position` on by reading it. A node stops at known damage:
/// the copy that will replace a record may have another queue or offset. No disk that hangs is
/// read, because all readers would wait for the index lock.
fn indexable(engine: &Engine, position: Position) -> Result<Range<Position>> {
    let log = &engine.log;
    if let Some((file, _)) = log.snapshot().file_at(position)
        && engine.directories.drives().hangs(file.directory())
    {
        let text = "the disk with the next records to index does not answer";
        return Err(Error::new(ErrorKind::Offline, text).at(file.path()));
    }
    let awaits_copies = log.acks.are_required() && engine.options.on_damage != OnDamage::Skip;
    match log.damage.first_from(position).filter(|_| awaits_copies) {
        None => Ok(position..Position::MAX_STORED),
        Some(damaged) if position < damaged => Ok(position..damaged),
        Some(_) => {
            let text = "a damaged record has to be replaced by the copy of another node";
            Err(Error::new(ErrorKind::Corrupt, text)
                .with_advice("if no node has one, set the option on_damage to skip or truncate")
                .at(&engine.root)
                .with_offset(position.get()))
        }
    }
}

/// Adds up to `batches` batches of indexed records to the key index.
fn index_keys(engine: &Engine, now_ms: i64, batches: usize) -> Next {
    if !engine.keys.is_writable() || engine.keys.indexed() >= engine.indexed() {
        return Next::Idle;
    }
    let mut indexing = engine.indexer.lock();
    if !indexing.is_adding_keys && defers_keys(engine) {
        return Next::Idle;
    }
    match indexing.add_keys(&engine.log, &engine.keys, engine.indexed(), batches) {
        Ok(()) => Next::Again,
        Err(error) => {
            indexing.log_failure(&error);
            Next::At(now_ms.saturating_add_unsigned(RETRY_MS))
        }
    }
}

/// Returns the bytes of indexed records whose keys are still to be added.
fn key_lag(engine: &Engine) -> u64 {
    engine.keys.lag(engine.log.start()..engine.indexed())
}

/// Returns true if new keys can wait for more. Each one changes a random block of the index
/// file, so the keys of a slow stream are added only when they can share these blocks.
fn defers_keys(engine: &Engine) -> bool {
    !engine.log.gauge.is_fast() && key_lag(engine) < engine.keys.shape().dirty_bytes() / 2
}
