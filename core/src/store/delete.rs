//! Deleting on request: the front of the log, or a topic.

use crate::base::offsets::Position;
use crate::error::{Error, ErrorKind, Result};
use crate::ipc::local;
use crate::record::{MessageView, check_topic, is_system_topic};
use crate::store::{Admin, LocalStore, Store};

impl Store {
    /// Deletes the segments that end at or before the position `before`, whatever their age, and
    /// returns the new start of the log. The deletion is durable when this returns.
    ///
    /// Like retention, this keeps the last segment, segments in read-only directories and those
    /// that a cursor holds, and all segments after them. The request is not remembered: call again
    /// once they are released. Messages between the new start and `before` can still be read.
    ///
    /// Each call moves up to half a segment of pending delayed and prepared messages to the end of
    /// the log. The remaining ones keep their segments.
    ///
    /// # Errors
    /// - `Invalid`: `before` is past the end of the log, or the store was opened read-only.
    /// - `Io`, `Full`, `Poisoned`: the queue offsets or the new start cannot be saved. Some of the
    ///   segments may have been deleted.
    /// - `Closed`: the store was closed.
    pub fn trim(&self, before: Position) -> Result<Position> {
        let store = local!(self.backend(), Admin::Trim(before));
        store.engine.check_writable()?;
        let end = store.engine.log.appended();
        if before > end {
            let error = Error::new(ErrorKind::Invalid, "the position is past the end of the log");
            return Err(error.with_offset(before.get()).with_limit(end.get()));
        }
        store.cleaner.trim(before).map(|()| store.engine.log.start())
    }

    /// Deletes the messages and the cursors of a topic, durably. Does nothing if there are none.
    ///
    /// Reads and lookups treat the messages like expired ones, and [`Store::queues`] no longer
    /// lists the queues. A later append recreates its queue, which continues with the next offset.
    /// Stores opened read-only follow with their next [refresh](Store::refresh).
    ///
    /// This frees no space and erases nothing. The records stay in the log until their segments are
    /// deleted, and [`Store::get`] and RocketMQ can still read them.
    ///
    /// # Errors
    /// - `Invalid`: the topic is invalid or a system topic of RocketMQ, or the store was opened
    ///   read-only.
    /// - `Locked`: a cursor of the topic is open.
    /// - `Offline`: the end of the log may be in an offline directory.
    /// - `Corrupt`: the file with the progress of all cursors is corrupt.
    /// - `Io`, `Full`, `Poisoned`: the change cannot be saved. Either all messages are deleted or
    ///   none; call again to finish.
    /// - `Closed`: the store was closed.
    pub fn delete_topic(&self, topic: &str) -> Result<()> {
        let store = local!(self.backend(), Admin::DeleteTopic(topic));
        // Serializes deletions, and makes `close` wait for this one.
        let _state = store.state.lock();
        store.check_deletable(topic)?;
        let mut cursors = store.cursors.all()?;
        cursors.retain(|cursor| &*cursor.topic == topic);
        cursors.iter().try_for_each(|cursor| cursor.check_unused())?;
        // Messages first: after a crash in between, a new cursor would deliver them again.
        store.engine.delete_messages(topic)?;
        cursors.iter().try_for_each(|cursor| store.cursors.remove(topic, &cursor.name))?;
        // An earlier call may have failed to flush the removal of a cursor.
        store.cursors.flush()
    }
}

impl LocalStore {
    fn check_deletable(&self, topic: &str) -> Result<()> {
        self.engine.check_writable()?;
        check_topic(topic)?;
        if is_system_topic(topic) {
            let text = format!("cannot delete the system topic {topic}");
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let offline = self.engine.log.no_appends.as_deref();
        offline.map_or(Ok(()), |why| Err(Error::new(ErrorKind::Offline, why)))
    }

    /// Returns true if a record of `source` was copied to this store, and then deleted with its
    /// topic in either store. Reads cannot show how far such records were copied.
    pub(crate) fn has_deleted_copy(&self, source: &Self, view: &MessageView<'_>) -> bool {
        let queue = self.engine.queues.find(view.topic(), view.queue());
        queue.is_some_and(|queue| view.queue_offset() < queue.next())
            && [source, self].iter().any(|store| store.engine.queues.is_deleted(view))
    }
}
