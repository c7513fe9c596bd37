//! Writes records to a backup, and keeps its queues able to take them.
//!
//! A backup keeps what its source deletes. So it can still have records of a topic that the source
//! has forgotten, and whose name begins at offset 0 again (`docs/design/retention.md`).

use spanlog_engine::base::offsets::{NextOffsets, Position, QueueOffset};
use spanlog_engine::engine::deletions::records_end;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::{ConsumeQueue, end_of_messages_before};
use spanlog_engine::maintenance::backup_log::BackupLog;
use spanlog_engine::record::is_system_topic;

use crate::backup::moment::Moment;
use crate::backup::parts::Run;
use crate::journal::Deletions;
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
        Ok(offset.get() < end && self.is_only_in_target(queue)?)
    }

    /// Returns true if the source has deleted all records that the target has of a queue.
    fn is_only_in_target(self, queue: &ConsumeQueue) -> Result<bool> {
        Ok(!is_system_topic(queue.topic())
            && records_end(&self.target.engine, queue)? <= self.source.engine.log().start())
    }

    /// Has a queue continue at a lower offset. No log can have two messages with one offset, so
    /// this fails until an operator has deleted the segments up to its last record.
    fn forget(self, queue: &ConsumeQueue, offset: QueueOffset) -> Result<()> {
        let target = self.target;
        let end = records_end(&target.engine, queue)?;
        // Cursors that have passed those segments must not keep them.
        target.journal.apply_records()?;
        target.flush()?;
        if target.engine.log().start() < end {
            let root = target.engine.root();
            let text = format!(
                "topic {} has begun at offset 0 again, and the backup has records from before its \
                 deletion",
                queue.topic()
            );
            let advice = format!(
                "copy to a new directory, or delete them and all earlier ones with `spanlog clean \
                 --root {} --before={end} --apply`",
                root.display()
            );
            let error = Error::new(ErrorKind::Invalid, text).with_advice(&advice);
            return Err(error.at(root).with_limit(end.get()));
        }
        self.log.forget_losses(queue)?;
        let offsets = NextOffsets::from([((queue.topic().to_owned(), queue.id()), offset)]);
        target.cleaner.between_deletions(|| target.journal.reset_queues(&offsets))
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
                && records_end(&self.target.engine, &queue)? <= moment.start
            {
                forgotten.insert(name, end.get());
            } else if let Some(&origin) = moment.origins.get(&name)
                && self.target.engine.log().start() < origin
                && let Some(end) = end_of_messages_before(&queue, origin)?
            {
                // The name has begun again, and the source has deleted its first messages.
                let deleted = moment.deletions.get(&name).copied().unwrap_or(0);
                forgotten.insert(name, end.max(deleted));
            }
        }
        Ok(forgotten)
    }
}
