//! What an engine does when its log is copied to or from other nodes. `log/replica/` has the
//! watermark on which this rests.

use std::path::PathBuf;

use crate::base::offsets::{Position, QueueOffset};
use crate::engine::Engine;
use crate::error::Result;
use crate::files::{ACKNOWLEDGED, SAVED, private_dir};
use crate::index::consume_queue::IndexEntry;
use crate::log::salvage;
use crate::read::is_light_topic;
use crate::record::{Content, MessageView, classify_structure};

impl Engine {
    pub(crate) fn acknowledged_path(&self) -> PathBuf {
        private_dir(&self.root).join(ACKNOWLEDGED)
    }

    /// Sets durably whether readers see new records only once they are acknowledged. Requires: no
    /// thread appends.
    pub fn require_acks(&self, are_required: bool) -> Result<()> {
        let log = &self.log;
        if are_required == log.acks.are_required() {
            return Ok(());
        }
        self.check_writable()?;
        log.flush_to(log.appended())?;
        if are_required {
            return log.acks.limit_to(
                self.disk.as_ref(),
                &self.directories,
                &self.acknowledged_path(),
                log.appended(),
            );
        }
        log.acks.remove_limit(self.disk.as_ref(), &self.acknowledged_path())?;
        self.notify_appended();
        Ok(())
    }

    /// Sets the position up to which enough other nodes have the log, and wakes readers. It
    /// may be lower than before. Requires: a record ends there, or it is past the end of the log.
    pub fn set_replicated(&self, position: Position) {
        self.log.acks.set_replicated(position);
        if self.indexed() < self.log.visible().end() {
            self.notify_appended();
        }
    }

    /// Sets [`Acks::has_full_followers`](crate::log::Acks::has_full_followers).
    pub fn set_full_followers(&self, are_full: bool) {
        if are_full != self.log.acks.has_full_followers() {
            self.directories.space().set();
            self.log.acks.set_full_followers(are_full);
        }
    }

    /// Rewrites the index entry at `offset` from the log if it is corrupt, and likewise its
    /// neighbors. Reads the log from the previous message on, or from the start without one.
    pub fn repair_entries(&self, topic: &str, id: u32, offset: QueueOffset) -> Result<()> {
        let Some(queue) = self.queues.find(topic, id) else { return Ok(()) };
        let is_at = |view: &MessageView<'_>| view.topic() == topic && view.queue() == id;
        let mut position = self.log.start();
        if let Some(previous) = offset.get().checked_sub(1)
            && let Some((_, entry)) = queue.next_entry(previous, offset.get())?
            && let Ok(bytes) = self.log.raw().read(entry.position..entry.end())
            && let Content::Record(view) = classify_structure(&bytes, entry.position.get())
            && is_at(&view)
            && view.queue_offset().get() == previous
        {
            position = entry.position;
        }
        let end = self.indexed();
        let mut is_done = self.queues.is_batch_topic(topic) || is_light_topic(topic);
        while position < end && !is_done {
            self.check_writable()?;
            let mut found = Vec::new();
            let chunk = self.log.walk_chunk(position, &mut |view| {
                if is_at(view) && view.has_index_entry() && view.verify().is_ok() {
                    let entry = IndexEntry::of(view, &self.options.delay_levels);
                    found.push((view.queue_offset().get(), entry));
                }
            })?;
            for (at, entry) in found {
                let was_corrupt = queue.repair_entry(at, entry)?;
                if was_corrupt {
                    log::warn!("replaced the corrupt index entry {at} of queue {topic}/{id}");
                }
                is_done |= at + 1 == queue.next() || at >= offset.get() && !was_corrupt;
            }
            position = chunk.end;
        }
        Ok(())
    }

    /// Removes the records from `end` on, and releases their queue offsets. They are saved in a
    /// file if there is room. Requires: they are not acknowledged, the log is fenced, and no other
    /// thread copies records.
    pub fn truncate(&self, end: Position) -> Result<()> {
        let log = &self.log;
        self.check_writable()?;
        log.flush_to(log.appended())?;
        self.index_to(end)?;
        let dir = private_dir(&self.root).join(SAVED);
        match salvage(self.disk.as_ref(), &log.snapshot(), end, &dir) {
            Ok(None) => {}
            Ok(Some((records, path))) => {
                log::warn!("removing {records} unacknowledged records; see {}", path.display());
            }
            Err(error) => log::warn!("cannot save the unacknowledged records from {end}: {error}"),
        }
        let mut indexing = self.indexer.lock();
        indexing.discard_pending(&self.indexer.pending);
        log.raw().truncate(end)?;
        // The records that stay take their offsets again when they are indexed.
        self.queues.all().iter().for_each(|queue| queue.release_unindexed());
        Ok(())
    }
}
