//! Keeps the whole map in the log, so that cursors and state outlive the disk of the root.
//!
//! The log has each change, until retention deletes it. A *snapshot* is a group of changes that
//! replaces the map. A new one is written before the last one is deleted, and so about once in the
//! time that the log covers, and after a disk with a part of it is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::directory::retention::Holder;
use spanlog_engine::engine::Engine;
use spanlog_engine::engine::changes::JOURNAL_TOPIC;
use spanlog_engine::error::Result;
use spanlog_engine::log::Purpose;
use spanlog_engine::maintenance::cleaner::Hold;
use spanlog_engine::maintenance::loss::offline_positions;

use crate::journal::content::Content;
use crate::journal::deletions::{DELETED, FORGOTTEN};
use crate::journal::map::{COPIED, Journal, SOURCE};
use crate::journal::records::{SNAPSHOT, keeps_snapshots};
use crate::journal::values::number_at;

/// Entries with these prefixes alone are not worth a snapshot. A store in which everything is
/// deleted thus stops writing.
const BOOKKEEPING: [&str; 5] = [SNAPSHOT, SOURCE, COPIED, DELETED, FORGOTTEN];

/// Writes the snapshots of a journal. Thread-safe.
#[derive(Debug)]
pub struct Snapshots {
    journal: Arc<Journal>,
    has_warned: AtomicBool,
}

impl Snapshots {
    pub fn new(journal: &Arc<Journal>) -> Self {
        Self { journal: Arc::clone(journal), has_warned: AtomicBool::new(false) }
    }

    /// Writes a snapshot if the log would lack one without the records before `end`. In what may be
    /// a backup, leaves that to the next append.
    fn renew(&self, end: Position) -> Result<()> {
        let engine = &self.journal.engine;
        // The last room of a full store is for records that free space.
        engine.log().admit(Purpose::Message)?;
        // Without the lock of the journal, because this may wait for a disk.
        if let Some(queue) = engine.queues().find(JOURNAL_TOPIC, 0) {
            engine.index_queue(&queue, u64::MAX)?;
        }
        let is_pending = self.journal.with(|state| {
            let content = &state.content;
            if !content.is_all_unlogged() && !is_due(engine, content, end)? || !self.suits(content)
            {
                return Ok(false);
            }
            if !content.is_all_unlogged() {
                state.restart(content.moment);
                engine.notifiers().flush.keep_active();
            }
            Ok(true)
        })?;
        if is_pending && engine.unlogged().has_own_records() && is_active_disk_ready(engine) {
            engine.log().flush_to(self.journal.publish()?)?;
            engine.directories().probe();
        }
        Ok(())
    }

    /// Returns true if `content` is worth a snapshot, and not too long for one.
    fn suits(&self, content: &Content) -> bool {
        let mut keys = content.values().entries().map(|(key, _)| key);
        if keys.all(|key| BOOKKEEPING.iter().any(|prefix| key.starts_with(prefix))) {
            return false;
        }
        // A longer one could end a segment each time, and so cause the next deletion.
        let fits = content.bytes() as u64 <= self.journal.engine.directories().segment_limit() / 2;
        if !fits && !self.has_warned.swap(true, Ordering::Relaxed) {
            log::warn!("only the root has all cursors and state: they exceed half a segment");
        }
        fits
    }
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
    let appended = engine.log().appended();
    let mut missing = engine.log().snapshot().gaps_in(start..appended);
    missing.extend(offline_positions(engine));
    Ok(start < end || missing.iter().any(|range| start < range.end))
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
        self.expect_deletion(self.journal.engine.log().start());
    }

    fn expect_deletion(&self, end: Position) {
        if keeps_snapshots(&self.journal.engine)
            && let Err(error) = self.renew(end)
        {
            log::debug!("cannot copy the cursors and the state to the log yet: {error}");
        }
    }
}
