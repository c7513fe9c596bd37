//! Deleting on request: the front of the log, or a topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::engine::deletions::forgettable_topics;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::ConsumeQueue;
use spanlog_engine::log::LogState;
use spanlog_engine::maintenance::loss::offline_positions;
use spanlog_engine::record::{check_topic, is_system_topic};

use crate::journal::{Limits, slave_end};
use crate::store::LocalStore;

/// Bytes of the capacity for each deleted queue that is remembered. They take about 0.5 % of it.
const CAPACITY_PER_DELETED_QUEUE: u64 = 64 << 10;

impl LocalStore {
    pub(crate) fn trim(&self, before: Position) -> Result<Position> {
        self.check_changeable()?;
        let end = self.engine.log().appended();
        if before > end {
            let error = Error::new(ErrorKind::Invalid, "the position is past the end of the log");
            return Err(error.with_offset(before.get()).with_limit(end.get()));
        }
        self.cleaner.trim(before)?;
        Ok(self.engine.log().start())
    }

    pub(crate) fn delete_topic(&self, topic: &str, force: bool) -> Result<()> {
        let term = self.journal.term();
        if force {
            self.check_deletable(topic)?;
            self.cancel_delayed(topic, |_| true)?;
        }
        self.check_deletable(topic)?;
        self.engine.begin_change()?;
        // Here, because only this call adds to them.
        self.limit_deleted_topics();
        let mut cursors = self.cursors.all()?;
        cursors.retain(|cursor| &*cursor.topic == topic);
        if !force {
            let unused = cursors.iter().try_for_each(|cursor| cursor.check_unused());
            unused.map_err(|error| error.with_advice("close it, or use force"))?;
        }
        // Messages first: after a crash in between, a new cursor would deliver them again.
        self.cursors.clear(&cursors, || self.delete_messages(topic))?;
        self.limited.forget_usage(topic);
        // Only its files may show the end of a queue whose records are offline.
        if offline_positions(&self.engine).is_empty()
            && let Err(error) = self.cleaner.release_orphans(topic)
        {
            log::debug!("cannot delete the files of queues without messages: {error}");
        }
        for cursor in cursors {
            match self.cursors.remove(topic, &cursor.name) {
                // Its last handle removes it, or has just done so.
                Err(error) if matches!(error.kind(), ErrorKind::Locked | ErrorKind::Invalid) => {}
                outcome => outcome?,
            }
        }
        self.ids.end_parked(topic)?;
        // An earlier call may have failed to flush the removal of a cursor.
        self.journal.check_term(term, self.cursors.make_durable())
    }

    /// Forgets the deleted topics of which only the offsets are left, if there are too many.
    pub(crate) fn limit_deleted_topics(&self) {
        let mut kept = self.engine.disk().limits().deleted_queues;
        let capacity = self.engine.policy().capacity;
        if capacity > 0 {
            kept = (capacity / CAPACITY_PER_DELETED_QUEUE).min(kept as u64) as usize;
        }
        if let Err(error) = self.forget_topics(kept) {
            log::debug!("cannot forget deleted topics yet: {error}");
        }
    }

    /// Forgets these topics unless they have at most `kept` queues.
    pub(crate) fn forget_topics(&self, kept: usize) -> Result<()> {
        if self.engine.queues().deletions().len() <= kept {
            return Ok(());
        }
        self.engine.log().status().check_not(LogState::Following)?;
        let is_replicated = self.replica.is_replicated();
        // RocketMQ would not index the messages of a name that begins again. A slave cannot
        // continue once the log has passed its end.
        if is_replicated && self.engine.log().start() < self.journal.read(slave_end)? {
            return Ok(());
        }
        self.cleaner.release_empty_queues()?;
        let mut topics = forgettable_topics(&self.engine, kept)?;
        // The ids are ended without the lock of the cursors, which an append may need.
        self.cursors.with_unused_topics(&mut topics, |_| Ok(()))?;
        if topics.is_empty() {
            return Ok(());
        }
        self.ids.end_topics(&topics)?;
        if is_replicated {
            self.journal.announce_forgetting(&topics)?;
        }
        let outcome = self
            .cursors
            .with_unused_topics(&mut topics, |topics| self.journal.forget_topics(topics));
        outcome.and(self.remove_limits(topics))
    }

    /// Removes the limits of those of these topics that were forgotten.
    fn remove_limits(&self, mut topics: BTreeSet<String>) -> Result<()> {
        topics.retain(|topic| self.engine.queues().of_topic(topic).is_empty());
        self.journal.read(|values| {
            topics.retain(|topic| Limits::of(values, topic) != Limits::default());
        })?;
        if topics.is_empty() {
            return Ok(());
        }
        let changes = topics.iter().map(|topic| Limits::default().change(topic));
        self.journal.write_for_cleaning(&mut Vec::from_iter(changes))?;
        topics.iter().try_for_each(|topic| self.limited.load(topic))?;
        self.journal.flush()
    }

    /// Deletes the messages of a topic that were appended before the call, durably.
    fn delete_messages(&self, topic: &str) -> Result<()> {
        self.engine.flush_and_index_to(self.engine.log().appended())?;
        let queues = self.engine.queues().of_topic(topic);
        // With the offsets of destroyed messages, or the topic could never be forgotten.
        let end = |queue: &Arc<ConsumeQueue>| {
            ((topic.to_owned(), queue.id()), queue.reserved_end().get())
        };
        self.journal.delete_messages(queues.iter().map(end).collect())
    }

    fn check_deletable(&self, topic: &str) -> Result<()> {
        self.engine.check_writable()?;
        check_topic(topic)?;
        if is_system_topic(topic) {
            let text = format!("cannot delete the system topic {topic}");
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        self.engine.log().status().check_not(LogState::EndMissing)?;
        Ok(())
    }
}
