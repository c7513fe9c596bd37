//! Keeps the queues without records of a read-only store as a new opening would find them.
//!
//! The log cannot show that the writer has forgotten a topic, or which offsets it has assigned in
//! segments that it deleted before they were read here. Only its saved tables do. A backup depends
//! on both, because it takes a topic that its source lacks for deleted.

use crate::base::offsets::{Position, QueueOffset};
use crate::engine::Engine;
use crate::engine::deletions::read_deletions;
use crate::error::{Error, ErrorKind, Result};
use crate::files::{FLOORS, OFFSET_TABLE, private_dir};
use crate::index::checkpoint::{Floors, OffsetTable};
use crate::index::consume_queue::forget;

/// The writer's tables of queue offsets.
#[derive(Debug)]
pub(super) struct SavedEnds {
    tables: Vec<OffsetTable>,
    /// The tables cover all records below this position, which is not before the start of the log.
    position: Position,
}

impl SavedEnds {
    /// Fails if the offset table is missing or corrupt, or if all tables are too old.
    pub(super) fn read(engine: &Engine) -> Result<Self> {
        let disk = engine.disk.as_ref();
        let dir = private_dir(&engine.root);
        let path = dir.join(OFFSET_TABLE);
        let unusable = || Error::new(ErrorKind::Corrupt, "no current offset table").at(&path);
        // In the order in which an offset can pass from one file to the next.
        let mut tables = Floors::read(disk, &dir.join(FLOORS))?;
        let bytes = disk.read(&path)?.ok_or_else(unusable)?;
        tables.push(OffsetTable::decode(&bytes).ok_or_else(unusable)?);
        let position = tables.iter().map(|table| table.position).max().unwrap_or_default();
        if position < engine.log.start() {
            return Err(unusable());
        }
        tables.extend(read_deletions(disk, &engine.root)?);
        Ok(Self { tables, position })
    }

    fn end_of(&self, name: &(String, u32)) -> Option<QueueOffset> {
        self.tables.iter().filter_map(|table| table.queues.get(name)).map(|bounds| bounds.max).max()
    }

    /// Has the queues begin again whose names were reused in skipped segments. Requires: the log
    /// was not read since the tables were.
    pub(super) fn follow_reused_names(&self, engine: &Engine) {
        for queue in engine.queues.all() {
            if let Some(end) = self.end_of(&(queue.topic().to_owned(), queue.id())) {
                forget::begin_again_if_beyond(&queue, end);
            }
        }
    }

    /// Gives the queues the offsets that were assigned in skipped segments. Requires: the log was
    /// read to its end since the tables were, or readers would skip messages that it still has.
    pub(super) fn raise_ends(&self, engine: &Engine) -> Result<()> {
        if engine.log.appended() < self.position {
            let text = "the offset table covers records that cannot be read yet";
            return Err(Error::new(ErrorKind::Offline, text).with_offset(self.position.get()));
        }
        for table in self.tables.iter().filter(|table| table.position <= engine.log.appended()) {
            for ((topic, id), bounds) in &table.queues {
                forget::skip_to(&engine.queues.find_or_create(topic, *id), bounds.max);
            }
        }
        Ok(())
    }
}

/// Forgets the queues without records that no file lists. Returns true if any has had messages.
pub(super) fn forget_unlisted(engine: &Engine) -> Result<bool> {
    let names = forget::possibly_forgotten(&engine.queues);
    if names.is_empty() {
        return Ok(false);
    }
    let saved = SavedEnds::read(engine)?;
    let mut unlisted = Vec::new();
    for (topic, id) in names.into_iter().filter(|name| saved.end_of(name).is_none()) {
        // If the records of a new queue are offline or corrupt, only its own files show its end.
        if engine.disk.stat(&engine.queues.queue_dir(&topic, id))?.is_none() {
            unlisted.push((topic, id));
        }
    }
    Ok(forget::follow_forgotten(&engine.queues, &unlisted))
}
