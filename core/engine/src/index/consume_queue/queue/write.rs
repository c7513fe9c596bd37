//! Writes index entries to their files, and makes them durable.
//!
//! A write costs as much as indexing hundreds of records. New entries are therefore read from
//! memory, and written once a queue has many of them, or when the checkpoint step asks for it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::Unwritten;
use crate::base::offsets::Position;
use crate::disk::{Access, FileSystem};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::index::consume_queue::queues::Worklists;
use crate::index::consume_queue::{ConsumeQueue, INDEX_ENTRY_BYTES, IndexEntry, Queues};

const ENTRY_BYTES: usize = INDEX_ENTRY_BYTES as usize;

/// Bytes of unwritten entries that the queues with new messages share.
const SHARED_BYTES: usize = 16 << 20;

/// The smallest share of a queue, which still spreads the cost of a write.
const MIN_SHARE_BYTES: usize = 32 * ENTRY_BYTES;

/// The largest share of a queue.
const MAX_SHARE_BYTES: usize = 64 << 10;

/// Number of directories that may be created for a queue: its own, its topic's, and the parent of
/// all topics.
const LEVELS: usize = 3;

impl ConsumeQueue {
    /// Makes all added entries visible. Returns the bytes that are not in files, and whether the
    /// queue has to be added to the changed ones.
    fn publish(&self) -> (usize, bool) {
        let mut state = self.state.0.lock();
        self.raise_next(state.end());
        self.set_max(state.end());
        state.is_listed = false;
        (state.entries.len(), !std::mem::replace(&mut state.is_changed, true))
    }

    /// Writes the entries of the records below `limit`; after a failure, only if `retry` is true.
    /// `failures` counts the queues whose last attempt has failed. `is_watched` is true if the
    /// file system of the queue was opened before.
    fn write(&self, limit: Position, retry: bool, failures: &AtomicUsize, is_watched: bool) {
        let state = self.state.0.lock();
        if state.entries.is_empty() || state.failure.is_some() && !retry {
            return;
        }
        drop(state);
        let opened = self.open();
        let mut state = self.state.0.lock();
        if state.entries.is_empty() {
            // Another thread has written them, so nothing would clear a failure.
            return;
        }
        state.needs_own_flush |= !is_watched;
        let outcome = if opened.is_ok() { self.write_below(&mut state, limit) } else { opened };
        let failure = outcome.err().map(|error| error.to_string());
        if let Some(why) = &failure
            && failure != state.failure
        {
            log::warn!(
                "queue {}/{}: cannot write index entries, keeping them in memory: {why}",
                self.topic,
                self.id
            );
        }
        failures.fetch_add(usize::from(failure.is_some()), Ordering::AcqRel);
        failures.fetch_sub(usize::from(state.failure.is_some()), Ordering::AcqRel);
        state.failure = failure;
    }

    fn write_below(&self, state: &mut Unwritten, limit: Position) -> Result<()> {
        if let Some(end) = state.rebuilt_end {
            // The last entry vouches for the others when the queue is opened, so it comes last.
            let others = end.saturating_sub(state.first + 1) as usize * ENTRY_BYTES;
            self.files.discard()?;
            self.files.write_durably(state.first, &state.entries[..others])?;
            state.rebuilt_end = None;
        }
        let mut count = 0;
        for bytes in state.entries.chunks(ENTRY_BYTES) {
            match IndexEntry::decode(bytes) {
                Some(entry) if entry.position >= limit => break,
                _ => count += 1,
            }
        }
        if count == 0 {
            return Ok(());
        }
        let mut changed = Vec::new();
        if let Some(filler) = first_filler(self, state)? {
            // A rebuild may have left stale entries, and RocketMQ reads a file from its start.
            let (first, end) = self.files.covered();
            if first < state.first && state.first <= end {
                changed = self.files.fill(first..state.first, filler)?;
            }
        }
        changed.extend(self.files.write(state.first, &state.entries[..count * ENTRY_BYTES])?);
        state.add_dirty(changed);
        state.first_filler = None;
        self.forget_first(state, count);
        Ok(())
    }

    /// Removes `count` entries from memory, which the files contain.
    fn forget_first(&self, state: &mut Unwritten, count: usize) {
        state.entries.drain(..count * ENTRY_BYTES);
        state.first += count as u64;
        self.written.store(state.first, Ordering::Release);
    }

    /// Evicts entries from memory that the files of another process contain with the same bytes.
    fn evict_persisted(&self) -> Result<()> {
        self.open()?;
        self.files.refresh()?;
        let mut state = self.state.0.lock();
        let mut matching = 0;
        self.files.visit(state.first, state.end(), &mut |offset, entry| {
            let at = (offset - state.first) as usize;
            let bytes = &state.entries[at * ENTRY_BYTES..][..ENTRY_BYTES];
            if matching == at && entry.is_some_and(|entry| entry.encode() == bytes) {
                matching += 1;
            }
        })?;
        self.forget_first(&mut state, matching);
        Ok(())
    }

    /// Returns why entries cannot be written to files, if an attempt failed. They are kept in
    /// memory.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.state.0.lock().failure.clone()
    }

    fn take_dirty(&self) -> Vec<Arc<Segment>> {
        std::mem::take(&mut self.state.0.lock().dirty)
    }

    /// Takes the files for which a flush of the file system is enough.
    fn take_watched(&self) -> Option<Vec<Arc<Segment>>> {
        let mut state = self.state.0.lock();
        if state.needs_own_flush {
            return None;
        }
        Some(std::mem::take(&mut state.dirty))
    }

    /// Makes the written entries durable, but not the names of new files.
    ///
    /// After an error the call can be repeated, unless it has set `failed`.
    fn sync(&self, failed: &AtomicBool) -> Result<()> {
        let mut dirty = self.take_dirty();
        while let Some(segment) = dirty.pop() {
            let file = match segment.file() {
                Ok(file) => file,
                // If the disk is full, a file may be deleted before it is durable.
                Err(error) if error.kind() == ErrorKind::Gone => continue,
                Err(error) => {
                    dirty.push(segment);
                    self.state.0.lock().dirty.append(&mut dirty);
                    return Err(error);
                }
            };
            segment.close_file();
            if let Err(error) = file.sync() {
                failed.store(true, Ordering::Release);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns true if something is not durable yet. Otherwise frees the memory for entries.
    fn stays_changed(&self) -> bool {
        let mut state = self.state.0.lock();
        let is_written = state.entries.is_empty() && state.dirty.is_empty();
        state.is_changed = !is_written || !self.files.unnamed().is_empty();
        if !state.is_changed {
            state.entries = Vec::new();
            state.needs_own_flush = false;
        }
        state.is_changed
    }
}

impl Queues {
    /// Makes all added entries visible. A queue that exceeds its share of memory writes those of
    /// the records below `limit`, or in a read-only store evicts those that the writer has written.
    ///
    /// If the files of a queue cannot be written, its entries are read from memory until a retry
    /// succeeds. Other queues are not affected.
    pub(crate) fn publish(&self, limit: Position) {
        self.relieve(&self.make_visible(), limit);
    }

    /// The first part of [`Queues::publish`]. Returns the queues that exceed their shares.
    pub(crate) fn make_visible(&self) -> Vec<Arc<ConsumeQueue>> {
        // A checkpoint that sees the new end of a queue has to find it in `changed`.
        let mut worklists = self.worklists.lock();
        let Worklists { unpublished, changed, grown, .. } = &mut *worklists;
        let share = (SHARED_BYTES / changed.len().max(1)).clamp(MIN_SHARE_BYTES, MAX_SHARE_BYTES);
        let mut large = Vec::new();
        for queue in unpublished.drain(..) {
            let (bytes, is_first_change) = queue.publish();
            // A reader writes nothing, so its list would never shrink.
            if is_first_change && self.storage.access == Access::Write {
                changed.push(Arc::clone(&queue));
            }
            // Both marks are taken.
            if queue.interest.take() | queue.topic_interest().take() {
                grown.push(Arc::clone(&queue));
            }
            if bytes >= share {
                large.push(queue);
            }
        }
        large
    }

    /// The second part, which may wait for the disk. The entries stay in memory without it.
    pub(crate) fn relieve(&self, large: &[Arc<ConsumeQueue>], limit: Position) {
        for queue in large {
            if self.storage.access == Access::Write {
                self.write_queue(queue, limit, false);
            } else if let Err(error) = queue.evict_persisted() {
                log::debug!("index entries stay in memory: {error}");
            }
        }
    }

    /// Returns the queues that have grown since the last call, unless no caller waits for them.
    pub(crate) fn take_grown(&self) -> Vec<Arc<ConsumeQueue>> {
        std::mem::take(&mut self.worklists.lock().grown)
    }

    /// Returns the queues with entries that are not durable.
    fn changed_queues(&self) -> Vec<Arc<ConsumeQueue>> {
        self.worklists.lock().changed.clone()
    }

    /// Writes the visible entries of the records below `limit`, unless the store is read-only.
    /// Includes queues whose files could not be written before if `retry` is true.
    pub(crate) fn write(&self, limit: Position, retry: bool) {
        if self.storage.access == Access::Write {
            for queue in self.changed_queues() {
                self.write_queue(&queue, limit, retry);
            }
        }
    }

    /// Like [`Queues::write`], but only for the queues whose files could not be written before.
    pub(crate) fn write_failed(&self, limit: Position) {
        for queue in self.changed_queues() {
            if queue.failure().is_some() {
                self.write_queue(&queue, limit, true);
            }
        }
    }

    pub(super) fn write_queue(&self, queue: &ConsumeQueue, limit: Position, retry: bool) {
        // The directory of batch topics may be on another disk.
        let is_watched = self.count() > self.storage.limits.flushed_queues
            && !self.is_batch_topic(queue.topic());
        if is_watched {
            // A flush of the file system only reports the errors since it was opened.
            self.watching.call_once(|| {
                let file_system = self.open_file_system();
                self.syncing.lock().file_system = file_system;
            });
        }
        queue.write(limit, retry, &self.failures, is_watched);
    }

    fn open_file_system(&self) -> Option<FileSystem> {
        self.storage.disk.make_dir_unsynced(&self.dir).ok()?;
        self.storage.disk.open_file_system(&self.dir)
    }

    /// Closes the file system. Each file is flushed from then on.
    pub(crate) fn close_file_system(&self) {
        self.syncing.lock().file_system = None;
    }

    /// Returns the number of queues with entries that are only in memory.
    pub(crate) fn unwritten(&self) -> usize {
        self.changed_queues().iter().filter(|queue| queue.in_memory() > 0).count()
    }

    /// Returns the number of queues with entries that are not durable.
    #[must_use]
    pub(crate) fn changed(&self) -> usize {
        self.worklists.lock().changed.len()
    }

    /// Returns true if the entries of a queue could not be written.
    #[must_use]
    pub(crate) fn has_failures(&self) -> bool {
        self.failures.load(Ordering::Acquire) > 0
    }

    /// Fails with `Poisoned` if a flush of a file has failed. Retention cannot continue then.
    pub fn check_flushable(&self) -> Result<()> {
        if self.has_flush_failed.load(Ordering::Acquire) {
            let text = "an earlier flush of the consume queues failed: reopen the store";
            return Err(Error::new(ErrorKind::Poisoned, text).at(&self.dir));
        }
        Ok(())
    }

    /// Makes all written entries durable, and then the names of new files. Requires: the checkpoint
    /// lock is held, so that no call returns while another one still flushes the files it took.
    ///
    /// # Errors
    /// `Poisoned` if an earlier flush of a file failed. Such a file must not be flushed again: the
    /// entries are rebuilt when the store is reopened.
    pub(crate) fn sync(&self) -> Result<()> {
        self.check_flushable()?;
        let mut changed = self.changed_queues();
        let unnamed = unnamed_files(&changed);
        if changed.len() > self.storage.limits.flushed_queues {
            changed = self.sync_file_system(changed);
        }
        for queue in &changed {
            self.isolate_inaccessible(queue.sync(&self.has_flush_failed))?;
        }
        self.sync_names(&unnamed_files(&changed))?;
        unnamed.iter().for_each(|file| file.set_name_durable());
        self.worklists.lock().changed.retain(|queue| queue.stays_changed());
        Ok(())
    }

    /// Tries to make the files of these queues and their names durable with one call. Returns the
    /// queues that still have to be flushed.
    fn sync_file_system(&self, queues: Vec<Arc<ConsumeQueue>>) -> Vec<Arc<ConsumeQueue>> {
        let mut syncing = self.syncing.lock();
        let Some(opened) = &syncing.file_system else { return queues };
        let taken: Vec<_> = queues.iter().map(|queue| queue.take_watched()).collect();
        // The directory may be a link to another disk, and its own name may be new.
        if opened.sync() && self.storage.disk.sync_dir(parent(&self.dir)).is_ok() {
            let others = queues.into_iter().zip(taken).filter(|(_, dirty)| dirty.is_none());
            return others.map(|(queue, _)| queue).collect();
        }
        // A second flush could succeed although entries are lost.
        syncing.file_system = None;
        for (queue, dirty) in queues.iter().zip(taken) {
            queue.state.0.lock().dirty.extend(dirty.unwrap_or_default());
        }
        queues
    }

    /// Makes the names of these files durable, and those of the directories above them. Creating a
    /// queue does not do that, since nothing on disk refers to it earlier.
    fn sync_names(&self, files: &[Arc<Segment>]) -> Result<()> {
        let dirs: BTreeSet<&Path> = files.iter().map(|file| parent(file.path())).collect();
        let above = dirs.iter().flat_map(|dir| dir.ancestors().take(LEVELS));
        let syncing = self.syncing.lock();
        let new: BTreeSet<&Path> =
            above.filter(|dir| !syncing.durable_dirs.contains(*dir)).collect();
        // The index step may need the lock, and must not wait for these flushes.
        drop(syncing);
        let changed: BTreeSet<&Path> = new.iter().map(|dir| parent(dir)).chain(dirs).collect();
        for dir in changed {
            self.isolate_inaccessible(self.storage.disk.sync_dir(dir))?;
        }
        self.syncing.lock().durable_dirs.extend(new.into_iter().map(Path::to_owned));
        Ok(())
    }
}

fn unnamed_files(queues: &[Arc<ConsumeQueue>]) -> Vec<Arc<Segment>> {
    queues.iter().flat_map(|queue| queue.files.unnamed()).collect()
}

fn parent(path: &Path) -> &Path {
    path.parent().expect("a queue file is below the store's root")
}

/// Returns the filler for the offsets before the entries in memory, if the files may lack it.
fn first_filler(queue: &ConsumeQueue, state: &Unwritten) -> Result<Option<IndexEntry>> {
    let is_first = state.first > 0 && state.first == queue.min.load(Ordering::Acquire);
    if state.first_filler.is_some() || !is_first || is_written_below(queue, state.first)? {
        return Ok(state.first_filler);
    }
    // A power failure has kept the file of a queue that began here, but not all its content.
    let first = IndexEntry::decode(&state.entries).unwrap_or(IndexEntry::FILLER);
    Ok(Some(IndexEntry::filler_before(first, queue.files.segment_len())))
}

/// Returns true if the files lack no entry before offset `end`.
fn is_written_below(queue: &ConsumeQueue, end: u64) -> Result<bool> {
    let Some(last) = queue.files.get(end - 1)? else { return Ok(false) };
    let mut is_written = true;
    // The file of a deleted message was flushed. Fillers may be new, and a disk writes their
    // sectors in any order.
    if last.is_filler() {
        queue.files.visit(0, end, &mut |_, entry| is_written &= entry.is_some())?;
    }
    Ok(is_written)
}
