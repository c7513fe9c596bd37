//! Keeps the whole map in the log, so that cursors and state outlive the disk of the root.
//!
//! The log has each change, until retention deletes it. A *snapshot* is a group of changes that
//! replaces the map. A new one is written before the last one is deleted, and so about once in the
//! time that the log covers.

use std::sync::Arc;

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::directory::retention::Holder;
use spanlog_engine::engine::Engine;
use spanlog_engine::engine::changes::JOURNAL_TOPIC;
use spanlog_engine::error::Result;
use spanlog_engine::log::Purpose;
use spanlog_engine::maintenance::cleaner::Hold;

use crate::journal::content::Content;
use crate::journal::map::Journal;
use crate::journal::records::next_offset;
use crate::journal::values::number_at;

/// The key of a queue offset from which the records of changes give the whole map. Default: 0.
const SNAPSHOT: &str = "$snapshot";

/// Writes the snapshots of a journal. Thread-safe.
#[derive(Debug)]
pub struct Snapshots {
    journal: Arc<Journal>,
    /// False in what may be a backup, whose log must not get records of its own. The next append
    /// writes the snapshot then.
    may_append: bool,
}

impl Snapshots {
    pub fn new(journal: &Arc<Journal>, may_append: bool) -> Self {
        Self { journal: Arc::clone(journal), may_append }
    }

    /// Writes a snapshot if the log would lack one without the records before `end`.
    fn renew(&self, end: Position) -> Result<()> {
        let engine = &self.journal.engine;
        // The last room of a full store is for records that free space.
        engine.log().admit(Purpose::Message)?;
        engine.index_appended()?;
        let is_begun = self.journal.with(|state| {
            if !is_due(engine, &state.content, end)? {
                return Ok(false);
            }
            // A longer one could end a segment each time, and so cause the next deletion.
            if state.content.bytes() as u64 > engine.directories().segment_limit() / 2 {
                log::warn!("only the root has all cursors and state: they exceed half a segment");
                return Ok(false);
            }
            let offset = next_offset(engine).to_be_bytes().to_vec();
            state.content.apply(&mut (SNAPSHOT.to_owned(), Some(offset)));
            state.restart(state.content.moment);
            state.needs_flush = true;
            engine.notifiers().flush.keep_active();
            Ok(true)
        })?;
        if is_begun && self.may_append && is_active_disk_ready(engine) {
            engine.log().flush_to(self.journal.publish()?)?;
            engine.directories().probe();
        }
        Ok(())
    }
}

/// Returns true if `content` follows from the log only with records before `end`.
fn is_due(engine: &Engine, content: &Content, end: Position) -> Result<bool> {
    let Some(queue) = engine.queues().find(JOURNAL_TOPIC, 0) else { return Ok(false) };
    // The next append writes the whole map anyway, as in a backup.
    if content.is_all_unlogged() || content.values().is_empty() {
        return Ok(false);
    }
    let first = QueueOffset::new(number_at(content.values(), SNAPSHOT).unwrap_or(0));
    Ok(first < queue.bounds().min || queue.position_from(first)?.is_some_and(|at| at < end))
}

/// Returns false if an append might hang.
fn is_active_disk_ready(engine: &Engine) -> bool {
    let drives = engine.directories().drives();
    engine.log().snapshot().last().is_some_and(|last| drives.is_ready(last.directory()))
}

impl Hold for Snapshots {
    /// Keeps no segment: the root has the map, and the next deletion tries again.
    fn holders(&self) -> Vec<Holder> {
        Vec::new()
    }

    fn expect_deletion(&self, end: Position) {
        let engine = &self.journal.engine;
        // A node gets the map from another one.
        if engine.directories().drives().may_outlive_root()
            && !engine.log().acks().are_required()
            && let Err(error) = self.renew(end)
        {
            log::debug!("cannot copy the cursors and the state to the log yet: {error}");
        }
    }
}
