//! Keeps the whole map in the log, so that cursors and state outlive the disk of the root.
//!
//! The log has each change, until retention deletes it. A *snapshot* is a group of changes that
//! replaces the map. A new one is written before the last one is deleted, and so about once in the
//! time that the log covers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::retention::Holder;
use spanlog_engine::error::Result;
use spanlog_engine::log::Purpose;
use spanlog_engine::maintenance::cleaner::Hold;

use crate::journal::map::Journal;
use crate::journal::records::next_offset;

/// Writes the snapshots of a journal. Thread-safe.
#[derive(Debug)]
pub struct Snapshots {
    journal: Arc<Journal>,
    /// False in what may be a backup, whose log must not get records of its own. The next append
    /// writes the snapshot then.
    may_append: bool,
    /// The last snapshot begins at or after this position. 0 if there was none since the opening.
    position: AtomicU64,
}

impl Snapshots {
    pub fn new(journal: &Arc<Journal>, may_append: bool) -> Self {
        Self { journal: Arc::clone(journal), may_append, position: AtomicU64::new(0) }
    }

    fn write(&self) -> Result<()> {
        let engine = &self.journal.engine;
        // The last room of a full store is for records that free space.
        engine.log().admit(Purpose::Message)?;
        let position = engine.log().appended();
        let is_new = self.journal.with(|state| {
            // That is also so in a backup.
            if state.content.is_all_unlogged() || state.content.values().is_empty() {
                return Ok(false);
            }
            // A longer one could end a segment each time, and so cause the next deletion.
            if state.content.bytes() as u64 > engine.directories().segment_limit() / 2 {
                log::warn!(
                    "cursors and state exceed half a segment: only the root has all of them"
                );
                return Ok(false);
            }
            state.restart(state.content.moment);
            state.needs_flush = true;
            Ok(true)
        })?;
        self.position.store(position.get(), Ordering::Relaxed);
        if is_new && self.may_append && is_active_disk_ready(&self.journal) {
            engine.log().flush_to(self.journal.publish()?)?;
        }
        Ok(())
    }
}

/// Returns false if an append might hang.
fn is_active_disk_ready(journal: &Journal) -> bool {
    let drives = journal.engine.directories().drives();
    journal.engine.log().snapshot().last().is_some_and(|last| drives.is_ready(last.directory()))
}

impl Hold for Snapshots {
    fn holders(&self) -> Vec<Holder> {
        Vec::new()
    }

    /// Never keeps a segment: the root has the map, and the next deletion tries again.
    fn before_deletion(&self, end: Position) -> Result<()> {
        let engine = &self.journal.engine;
        let is_due = self.position.load(Ordering::Relaxed) < end.get()
            && next_offset(engine) > 0
            && engine.directories().drives().may_outlive_root()
            // A node gets the map from another one.
            && !engine.log().acks().are_required();
        if is_due && let Err(error) = self.write() {
            log::debug!("cannot copy the cursors and the state to the log yet: {error}");
        }
        Ok(())
    }
}
