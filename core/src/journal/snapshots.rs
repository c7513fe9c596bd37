//! Keeps the whole map in the log, so that cursors and state outlive the disk of the root.
//!
//! The log has each change, until retention deletes it. A *snapshot* is a group of changes that
//! replaces the map. A new one is written before the last one is deleted, and so about once in the
//! time that the log covers, after a disk with a part of it is lost, and with each logged
//! checkpoint.

use std::sync::Arc;

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::directory::retention::Holder;
use spanlog_engine::engine::Engine;
use spanlog_engine::engine::changes::JOURNAL_TOPIC;
use spanlog_engine::engine::logged_checkpoint::{
    ROW_BYTES, is_logged_checkpoint_due, is_original, log_checkpoint,
};
use spanlog_engine::engine::losses::has_fillers_after;
use spanlog_engine::error::Result;
use spanlog_engine::log::Purpose;
use spanlog_engine::maintenance::cleaner::Hold;
use spanlog_engine::maintenance::loss::offline_positions;

use crate::journal::content::Content;
use crate::journal::deletions::{DELETED, Deletions, FORGOTTEN};
use crate::journal::map::{IDS, Journal};
use crate::journal::records::{SNAPSHOT, keeps_snapshots};
use crate::journal::values::number_at;

/// Entries with these prefixes alone are not worth a snapshot. A store in which everything is
/// deleted thus stops writing.
const BOOKKEEPING: [&str; 3] = [SNAPSHOT, DELETED, FORGOTTEN];

/// Nor are they worth a new segment together with these, which only recognize repeated calls until
/// they expire: ids, the calls of clients, and the index of the times of expiry.
const TRANSIENT: [&str; 3] = [IDS, "#c/", "#x/"];

/// More than a record of changes takes besides its body.
const RECORD_BYTES: u64 = 256;
/// A snapshot of more than half a segment could cause the next deletion, and so the next snapshot.
/// It waits until the log has grown by this multiple of its length, or for this many milliseconds.
const LONG_FACTOR: u64 = 4;
const LONG_PAUSE_MS: i64 = 3_600_000;

/// Writes the snapshots of a journal, and the logged checkpoints. Thread-safe.
#[derive(Debug)]
pub struct Snapshots {
    journal: Arc<Journal>,
    /// Held while one is written.
    last: Mutex<Last>,
}

#[derive(Debug, Default)]
struct Last {
    /// The end of the log and the steady time after the last snapshot.
    snapshot: Option<(Position, i64)>,
    checkpoint_bytes: u64,
    /// A warning has said that the log lacks a snapshot.
    has_warned: bool,
}

impl Last {
    fn note_snapshot(&mut self, engine: &Engine) {
        self.snapshot = Some((engine.log().appended(), engine.clock().steady_ms()));
        self.has_warned = false;
    }
}

impl Snapshots {
    pub fn new(journal: &Arc<Journal>) -> Self {
        Self { journal: Arc::clone(journal), last: Mutex::default() }
    }

    /// Writes a logged checkpoint if one is due. After a failure, the next call tries again.
    pub fn step(&self) {
        self.attempt(|| self.renew_checkpoint(self.journal.engine.log().start()));
    }

    /// Writes what the log lacks, because a process may end before the next step.
    pub fn close(&self) {
        let engine = &self.journal.engine;
        // First, so that the last manifests say it in any case.
        let is_original = is_original(engine);
        // A store that was just emptied should not get a second segment.
        if is_original && engine.log().snapshot().segments().len() > 1 {
            self.step();
        }
        self.publish_changes();
    }

    /// Copies the changes to the log that no append has followed.
    fn publish_changes(&self) {
        let engine = &self.journal.engine;
        self.attempt(|| {
            if self.journal.with(|state| Ok(state.lacks_deletions))? && !self.journal.is_followed()
            {
                self.journal.with(|state| state.merge_deletions(engine, Deletions::new()))?;
            }
            if engine.unlogged().is_set()
                && self.may_append()
                && self.journal.with(|state| Ok(is_worth_publishing(engine, &state.content)))?
            {
                self.journal.publish()?;
            }
            Ok(())
        });
    }

    /// Returns false if an append might hang, or the log has to stay equal to another one.
    fn may_append(&self) -> bool {
        let engine = &self.journal.engine;
        !engine.lineage().is_copy() && is_original(engine) && is_active_disk_ready(engine)
    }

    fn attempt(&self, write: impl FnOnce() -> Result<()>) {
        // The last room of a full store is for records that free space.
        if !self.journal.engine.is_full() {
            self.attempt_before_deletion(write);
        }
    }

    /// Also writes to a full store, if that has room for what the deletion will give back.
    fn attempt_before_deletion(&self, write: impl FnOnce() -> Result<()>) {
        let engine = &self.journal.engine;
        if !engine.options().read_only
            && keeps_snapshots(engine)
            && (!engine.is_full() || engine.directories().has_spare_segment())
            && let Err(error) = engine.log().admit(Purpose::Changes).and_then(|()| write())
        {
            log::debug!("cannot copy the content of the root to the log yet: {error}");
        }
    }

    /// Writes a checkpoint and a snapshot, if the log needs one without the records before `end`.
    fn renew_checkpoint(&self, end: Position) -> Result<()> {
        let engine = &self.journal.engine;
        if !self.may_append() {
            return Ok(());
        }
        let mut last = self.last.lock();
        let state_bytes = self.journal.with(|state| Ok(state.content.bytes() as u64))?;
        let bytes =
            state_bytes + last.checkpoint_bytes.max(engine.queues().count() as u64 * ROW_BYTES);
        let is_missing_from = |start| is_missing_from(engine, start);
        if !is_affordable(engine, last.snapshot, bytes)
            || !is_logged_checkpoint_due(engine, end, bytes, is_missing_from)
        {
            return Ok(());
        }
        let outcome = log_checkpoint(engine, || self.journal.publish_all());
        last.note_snapshot(engine);
        last.checkpoint_bytes = outcome?;
        Ok(())
    }

    /// Writes a snapshot if the log would lack one without the records before `end`. In a copy,
    /// leaves that to the next append.
    fn renew(&self, end: Position) -> Result<()> {
        let engine = &self.journal.engine;
        // Without the lock of the journal, because this may wait for a disk.
        if let Some(queue) = engine.queues().find(JOURNAL_TOPIC, 0) {
            engine.index_queue(&queue, u64::MAX)?;
        }
        let mut last = self.last.lock();
        let is_pending = self.journal.with(|state| {
            let content = &state.content;
            if !content.is_all_unlogged() && !is_due(engine, content, end)?
                || has_only(content, &BOOKKEEPING)
                || !is_affordable(engine, last.snapshot, content.bytes() as u64)
            {
                return Ok(false);
            }
            if !content.is_all_unlogged() {
                state.restart(content.moment);
                engine.notifiers().flush.keep_active();
            }
            Ok(true)
        })?;
        if is_pending && self.may_append() {
            engine.log().flush_to(self.journal.publish()?)?;
            last.note_snapshot(engine);
            engine.directories().probe();
        }
        Ok(())
    }

    /// Says once that only the root has the map, if that is so without the records before `end`.
    fn warn_if_missing(&self, end: Position) {
        let engine = &self.journal.engine;
        let mut last = self.last.lock();
        if last.has_warned || !keeps_snapshots(engine) || engine.lineage().is_copy() {
            return;
        }
        let is_missing = self.journal.with(|state| {
            let content = &state.content;
            Ok(!has_only(content, &[&BOOKKEEPING[..], &TRANSIENT].concat())
                && (content.is_all_unlogged() || is_due(engine, content, end)?))
        });
        last.has_warned = is_missing.unwrap_or(false);
        if last.has_warned {
            log::warn!("only the root has the cursors and the state, until the log can take them");
        }
    }
}

/// Returns false if mere bookkeeping might begin a segment.
fn is_worth_publishing(engine: &Engine, content: &Content) -> bool {
    let used = engine.log().appended().get() % engine.options().segment_size;
    let most = used + 2 * content.image_bytes() as u64 + RECORD_BYTES;
    most <= engine.directories().segment_limit()
        || !has_only(content, &[&BOOKKEEPING[..], &TRANSIENT].concat())
}

fn has_only(content: &Content, prefixes: &[&str]) -> bool {
    let mut keys = content.values().entries().map(|(key, _)| key);
    keys.all(|key| prefixes.iter().any(|prefix| key.starts_with(prefix)))
}

/// Returns true if the log can take a snapshot of this length, given the `last` one.
fn is_affordable(engine: &Engine, last: Option<(Position, i64)>, bytes: u64) -> bool {
    if bytes <= engine.directories().segment_limit() / 2 {
        return true;
    }
    if engine.is_full() {
        return false;
    }
    let log = engine.log();
    let (end, time_ms) = last.unwrap_or((log.start(), i64::MIN));
    let is_old = engine.clock().steady_ms().saturating_sub(time_ms) >= LONG_PAUSE_MS;
    log.appended().since(end.max(log.start())) >= LONG_FACTOR * bytes
        || is_old && !engine.directories().shortage().is_short()
}

/// Returns true if a part of the log after `start` is offline or lost.
fn is_missing_from(engine: &Engine, start: Position) -> bool {
    let mut missing = engine.log().snapshot().gaps_in(start..engine.log().appended());
    missing.extend(offline_positions(engine));
    missing.iter().any(|range| start < range.end) || has_fillers_after(engine, start)
}

/// Returns true if `content` may follow from the log only with records that are before `end`,
/// offline or lost.
fn is_due(engine: &Engine, content: &Content, end: Position) -> Result<bool> {
    let Some(queue) = engine.queues().find(JOURNAL_TOPIC, 0) else { return Ok(false) };
    let first = number_at(content.values(), SNAPSHOT).unwrap_or(0);
    if first < queue.bounds().min.get() {
        return Ok(true);
    }
    let Some(start) = queue.position_from(QueueOffset::new(first))? else {
        return Ok(first < queue.bounds().max.get());
    };
    if queue.position_from(QueueOffset::new(first + 1))? == Some(start) {
        // A rebuilt queue has no entry for a lost record.
        return Ok(true);
    }
    Ok(start < end || is_missing_from(engine, start))
}

/// Returns false if an append might hang.
fn is_active_disk_ready(engine: &Engine) -> bool {
    let drives = engine.directories().drives();
    engine.log().snapshot().last().is_some_and(|last| drives.is_ready(last.directory()))
}

impl Hold for Snapshots {
    /// Keeps no segment: the root has the map, and the next round tries again.
    fn holders(&self) -> Vec<Holder> {
        Vec::new()
    }

    fn catch_up(&self) {
        self.attempt(|| self.renew(self.journal.engine.log().start()));
        self.publish_changes();
    }

    fn expect_deletion(&self, end: Position) {
        self.attempt_before_deletion(|| self.renew_checkpoint(end));
        self.attempt_before_deletion(|| self.renew(end));
        self.warn_if_missing(end);
    }
}
