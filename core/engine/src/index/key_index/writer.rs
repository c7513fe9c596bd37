//! Adds entries to the key index. One thread writes while others read.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::base::sync::MutexGuard;
use crate::error::Result;
use crate::files::segment::Segment;
use crate::index::key_index::active::Active;
use crate::index::key_index::file::{END_MS, IndexFile, KeyIndexStorage, Summary};
use crate::index::key_index::index::KeyIndex;
use crate::index::key_index::name::index_number;

/// Adds entries to the key index. It holds a lock, so there is only one at a time.
#[derive(Debug)]
pub(crate) struct KeyWriter<'a> {
    index: &'a KeyIndex,
    active: MutexGuard<'a, Option<Active>>,
    is_sparing: bool,
}

impl KeyIndex {
    /// Locks the index to add entries.
    pub(crate) fn writer(&self) -> KeyWriter<'_> {
        debug_assert!(self.is_writable(), "keys are only added to a writable index");
        KeyWriter { index: self, active: self.active.lock(), is_sparing: false }
    }

    /// Durably corrects the header and the slots of the last file after a crash, unless a new entry
    /// has done so, and writes the slots that are only in memory. In a store that was closed
    /// cleanly, every program trusts them.
    ///
    /// `store_ms` returns the store time of the record at a position, or `None` if it is gone.
    pub(crate) fn finish_recovery(
        &self,
        store_ms: impl FnOnce(Position) -> Result<Option<i64>>,
    ) -> Result<()> {
        let files = self.files();
        let Some(last) = files.last().filter(|_| self.is_writable()) else { return Ok(()) };
        last.write_slots()?;
        let summary = last.summary();
        if last.linked.load(Ordering::Relaxed) || summary.count >= last.shape.entries {
            return Ok(());
        }
        let end_ms = if summary.count > 1 { store_ms(summary.end)? } else { None };
        self.remove_stray_files()?;
        let mut active = Active::resume(last, true)?;
        active.unsaved_ms = end_ms;
        active.save_header()?;
        last.is_dirty.store(true, Ordering::Relaxed);
        self.sync()
    }

    /// Has [`KeyIndex::finish_recovery`] correct the time in the header of the last file, if an
    /// earlier call has lacked its last record. Requires: no more entries are added.
    pub(crate) fn check_end_time(
        &self,
        store_ms: impl FnOnce(Position) -> Result<Option<i64>>,
    ) -> Result<()> {
        let files = self.files();
        let Some(last) = files.last().filter(|_| self.is_writable()) else { return Ok(()) };
        if self.active.lock().is_some() || last.summary().count <= 1 {
            return Ok(());
        }
        if let Some(end_ms) = store_ms(last.end())?
            && last.segment.map()?.load_u64(END_MS)? != end_ms.cast_unsigned()
        {
            last.linked.store(false, Ordering::Release);
        }
        Ok(())
    }
}

impl Drop for KeyWriter<'_> {
    fn drop(&mut self) {
        // The next writer tries again. Opening repairs a header that does not match the entries.
        if let Some(Err(error)) = self.active.as_mut().map(Active::save_header) {
            log::debug!("cannot write the header of the key index yet: {error}");
        }
    }
}

impl KeyWriter<'_> {
    /// Sets whether entries are written by system calls, which change single blocks instead of all
    /// slots. This is for few entries: it takes much longer.
    #[must_use]
    pub(crate) fn sparing(mut self, is_sparing: bool) -> Self {
        self.is_sparing = is_sparing;
        self
    }

    /// Adds the entries of the record at `position`. Records below [`KeyIndex::indexed`] are
    /// ignored.
    ///
    /// After an error, the call can be repeated. It skips the entries that were already added.
    #[inline]
    pub(crate) fn add(&mut self, position: Position, store_ms: i64, hashes: &[u32]) -> Result<()> {
        let (last, added) = match &*self.active {
            Some(active) => active.partial,
            None => (Position::ZERO, 0),
        };
        if position < self.index.indexed().max(last) {
            return Ok(());
        }
        let mut added = if position == last { added } else { 0 };
        while added < hashes.len() {
            let active = self.active_with_room(store_ms)?;
            let outcome = active.insert(hashes, &mut added, position, store_ms);
            active.partial = (position, added);
            outcome?;
        }
        Ok(())
    }

    /// Prefetches the slots of these hashes. Does not block.
    #[inline]
    pub(crate) fn prefetch(&self, hashes: &[u32]) {
        if let Some(active) = &*self.active {
            active.prefetch(hashes);
        }
    }

    /// Sets the position below which all records are in the index.
    pub(crate) fn advance(&mut self, to: Position) {
        self.index.advance(to);
    }

    /// Returns a file that has room for an entry, and marks it as not durable.
    #[inline]
    fn active_with_room(&mut self, store_ms: i64) -> Result<&mut Active> {
        if !self.active.as_ref().is_some_and(Active::has_room) {
            self.change_file(store_ms)?;
        }
        let active = self.active.as_mut().expect("set above");
        if active.is_sparing != self.is_sparing {
            active.set_sparing(self.is_sparing)?;
        }
        if !active.file.is_dirty.load(Ordering::Relaxed) {
            active.file.is_dirty.store(true, Ordering::Relaxed);
        }
        Ok(active)
    }

    #[cold]
    fn change_file(&mut self, store_ms: i64) -> Result<()> {
        if let Some(full) = &mut *self.active {
            full.finish()?;
            self.index.set_full_ms(full.map.load_u64(END_MS)? as i64);
        }
        *self.active = Some(self.next_active(store_ms)?);
        Ok(())
    }

    fn next_active(&self, store_ms: i64) -> Result<Active> {
        self.index.remove_stray_files()?;
        let last = self.index.files().last().cloned();
        if let Some(last) = &last
            && last.count.load(Ordering::Relaxed) < last.shape.entries
        {
            return Active::resume(last, self.is_sparing);
        }
        let number = index_number(store_ms, last.map(|last| last.number));
        let file = self.create_file(number)?;
        // Otherwise its name would be in the way of the next attempt.
        let active =
            Active::resume(&file, self.is_sparing).inspect_err(|_| drop(file.segment.remove()))?;
        self.index.push(file);
        Ok(active)
    }

    /// Creates an index file. If it cannot be mapped, it is deleted again.
    fn create_file(&self, number: u64) -> Result<Arc<IndexFile>> {
        let storage = KeyIndexStorage { shape: self.index.shape(), ..self.index.storage.clone() };
        storage.disk.make_dir(&storage.dir)?;
        let file = storage.disk.create(&storage.dir, storage.shape.file_len())?;
        let location = storage.location(number);
        file.link(&location.path)?;
        let segment = Segment::created(&storage.disk, &storage.budget, location, file);
        let summary = Summary::empty(number);
        let file = IndexFile::of(Arc::new(segment), storage.shape, summary, true);
        // The mapping keeps the file open without a descriptor.
        let mapped = file.segment.map_for_writing();
        file.segment.close_file();
        match mapped {
            Ok(_) => Ok(Arc::new(file)),
            Err(error) => {
                drop(file.segment.remove());
                Err(error)
            }
        }
    }
}
