//! Writes records to a backup, and keeps its queues able to take them.
//!
//! A backup keeps what its source deletes. So it can still have records of a topic that the source
//! has forgotten, and whose name begins at offset 0 again (`docs/design/retention.md`).

use std::collections::BTreeSet;

use spanlog_engine::base::offsets::{NextOffsets, Position, QueueOffset};
use spanlog_engine::engine::deletions::records_end;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::{
    ConsumeQueue, adopt_origin, end_of_messages_before, origin,
};
use spanlog_engine::maintenance::backup_log::BackupLog;
use spanlog_engine::record::is_system_topic;

use crate::backup::moment::Moment;
use crate::backup::parts::Run;
use crate::journal::{Deletions, forgotten_ms};
use crate::store::LocalStore;

/// The target of a copy that keeps positions.
#[derive(Clone, Copy, Debug)]
pub struct Update<'a> {
    pub source: &'a LocalStore,
    pub target: &'a LocalStore,
    pub log: BackupLog<'a>,
}

impl Update<'_> {
    pub fn enter_segment(self, position: Position) -> Result<()> {
        self.target.cleaner.with_room(|| self.log.enter_segment(position))
    }

    pub fn fill_to(self, position: Position, store_ms: i64) -> Result<bool> {
        self.target.cleaner.with_room(|| self.log.fill_to(position, store_ms))
    }

    /// Appends the records that the target lacks, and returns their number. Requires: their segment
    /// was entered.
    pub fn write(self, run: &Run) -> Result<u64> {
        let queues = self.target.engine.queues();
        let mut records = 0;
        for view in run.views() {
            if records == 0 && !self.fill_to(view.position(), view.store_ms())? {
                continue;
            }
            records += 1;
            let queue = queues.find(view.topic(), view.queue());
            let Some(queue) = queue.filter(|_| view.has_index_entry()) else { continue };
            let offset = view.queue_offset();
            if self.begins_again(&queue, offset)? {
                self.append_before(run, view.position())?;
                self.forget(&queue, offset)?;
            } else if BackupLog::is_far_ahead(&queue, offset) {
                self.append_before(run, view.position())?;
                self.log.expect_gap(&queue, offset)?;
                self.append_before(run, view.position() + u64::from(view.size()))?;
            }
        }
        if records > 0 {
            self.append_before(run, run.end())?;
        }
        Ok(records)
    }

    fn append_before(self, run: &Run, end: Position) -> Result<()> {
        let start = self.target.engine.log().appended().clamp(run.start, end);
        self.target.cleaner.with_room(|| self.log.append(start, run.slice(start..end)))
    }

    /// Returns true if a message at `offset` belongs to a later use of the queue's name.
    fn begins_again(self, queue: &ConsumeQueue, offset: QueueOffset) -> Result<bool> {
        let end = queue.bounds().max.get().max(queue.deleted_below());
        Ok(offset.get() < end
            && !is_system_topic(queue.topic())
            && self.log.is_only_holder(queue, self.source.engine.log().start())?)
    }

    /// Has a queue continue at a lower offset. No log can have two messages with one offset, so its
    /// earlier records leave the log first.
    fn forget(self, queue: &ConsumeQueue, offset: QueueOffset) -> Result<()> {
        let target = self.target;
        let name = (queue.topic().to_owned(), queue.id());
        let mut offsets = NextOffsets::from([(name.clone(), offset)]);
        target.journal.apply_records()?;
        target.flush()?;
        let segments = self.log.segments_of(queue)?;
        if !segments.is_empty() {
            self.check_was_deleted(queue, offset)?;
            // After an interruption, no reader may follow the index entries of erased records.
            target.journal.delete_messages(Deletions::from([(name, queue.next())]))?;
            // Otherwise each name that is used again would have the same segments rewritten.
            for other in self.forgotten_within(&segments)? {
                offsets.entry(other).or_default();
            }
        }
        for base in segments {
            target.cleaner.with_room(|| self.log.erase(base, &offsets))?;
        }
        self.log.forget_losses(&offsets)?;
        target.cleaner.between_deletions(|| target.journal.reset_queues(&offsets))
    }

    /// Fails unless a deletion of the topic can explain a message at `offset`. A source that has
    /// only lost its offsets, as a broker does, must not cost the backup its messages.
    fn check_was_deleted(self, queue: &ConsumeQueue, offset: QueueOffset) -> Result<()> {
        let has_begun_again = offset == QueueOffset::ZERO || !self.has_same_use(queue)?;
        if has_begun_again && self.source.journal.read(forgotten_ms)?.is_some() {
            return Ok(());
        }
        let text = format!(
            "the source has assigned offset {offset} of {}/{} again, and the backup has the \
             earlier message",
            queue.topic(),
            queue.id()
        );
        let error = Error::new(ErrorKind::Invalid, text).with_advice("copy to a new directory");
        Err(error.at(self.target.engine.root()))
    }

    /// Returns true if the source has a queue of that name, and does not know it to have begun
    /// after the last record that the target has of it.
    /// Requires: only the target has those records.
    fn has_same_use(self, queue: &ConsumeQueue) -> Result<bool> {
        let source = &self.source.engine;
        let Some(current) = source.queues().find(queue.topic(), queue.id()) else {
            return Ok(false);
        };
        let end = records_end(&self.target.engine, queue)?;
        // Otherwise it is another backup, which has erased them after the same check.
        let has_deleted_them = end <= source.log().start();
        Ok(has_deleted_them && current.next() > 0 && origin(&current) < end)
    }

    /// Returns the deleted queues that the source has forgotten, and whose records are all in these
    /// segments.
    fn forgotten_within(self, segments: &BTreeSet<Position>) -> Result<Vec<(String, u32)>> {
        let queues = self.target.engine.queues();
        let source = &self.source.engine;
        let remembered = source.queues().deletions();
        let mut names = Vec::new();
        for (name, end) in queues.deletions() {
            let Some(queue) = queues.find(&name.0, name.1) else { continue };
            if end < queue.next() || is_system_topic(&name.0) || remembered.contains_key(&name) {
                continue;
            }
            let bases = self.log.segments_of(&queue)?;
            if !bases.is_empty()
                && bases.is_subset(segments)
                && self.log.is_only_holder(&queue, source.log().start())?
                && !self.has_same_use(&queue)?
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    /// Tells the target where the names have begun again whose offset 0 it has not seen. Its own
    /// backups would otherwise take them for queues that have lost their offsets.
    pub fn adopt_origins(self, moment: &Moment) -> Result<()> {
        if !moment.has_forgotten {
            return Ok(());
        }
        for ((topic, id), &position) in &moment.origins {
            if let Some(queue) = self.target.engine.queues().find(topic, *id) {
                adopt_origin(&queue, position)?;
            }
        }
        Ok(())
    }

    /// Returns the ends of the queues that the source has deleted and forgotten.
    pub fn forgotten(self, moment: &Moment) -> Result<Deletions> {
        let mut forgotten = Deletions::new();
        if !moment.has_forgotten {
            return Ok(forgotten);
        }
        for queue in self.target.engine.queues().all() {
            if is_system_topic(queue.topic()) {
                continue;
            }
            let name = (queue.topic().to_owned(), queue.id());
            let end = queue.reserved_end();
            if moment.queue_ends.get(&name).copied().unwrap_or_default() < end
                && self.log.is_only_holder(&queue, moment.start)?
            {
                forgotten.insert(name, end.get());
            } else if let Some(&begun) = moment.origins.get(&name)
                && self.target.engine.log().start() < begun
                && let Some(end) = end_of_messages_before(&queue, begun)?
            {
                // The name has begun again, and the source has deleted its first messages.
                let deleted = moment.deletions.get(&name).copied().unwrap_or(0);
                forgotten.insert(name, end.max(deleted));
            }
        }
        Ok(forgotten)
    }
}
