//! Makes added index entries visible, writes them to files and makes the files durable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{ConsumeQueue, PendingEntries};
use crate::error::{ErrorKind, Result};

impl ConsumeQueue {
    /// Makes all added entries visible. If `write` is true, also writes them to the files; after a
    /// failed write, only if `retry` is true as well.
    ///
    /// Returns `Some(true)` if the queue now needs a flush and did not before. Returns `None` if
    /// its entries could not be written; they are then read from memory.
    pub(in crate::consume_queue) fn publish(&self, write: bool, retry: bool) -> Option<bool> {
        let mut state = self.state.0.lock();
        let was_clean = state.dirty.is_empty();
        if write && (retry || state.failure.is_none()) {
            let failure = self.write(&mut state).err().map(|error| error.to_string());
            if let Some(why) = failure.as_ref().filter(|_| failure != state.failure) {
                log::warn!(
                    "queue {}/{}: cannot write index entries, keeping them in memory: {why}",
                    self.topic,
                    self.id
                );
            }
            state.failure = failure;
        }
        let max = state.end();
        self.raise_next(max);
        self.max.store(max, Ordering::Release);
        state.is_listed = state.failure.is_some();
        (!state.is_listed).then_some(was_clean && !state.dirty.is_empty())
    }

    fn write(&self, state: &mut PendingEntries) -> Result<()> {
        if state.entries.is_empty() {
            return Ok(());
        }
        let mut changed = Vec::new();
        if let Some((count, filler)) = state.overwrite {
            changed = self.files.fill(state.first - count..state.first, filler)?;
            state.overwrite = None;
        }
        changed.extend(self.files.write(state.first, &state.entries)?);
        for segment in changed {
            if !state.dirty.iter().any(|dirty| Arc::ptr_eq(dirty, &segment)) {
                state.dirty.push(segment);
            }
        }
        state.first = state.end();
        self.written.store(state.first, Ordering::Release);
        state.entries.clear();
        Ok(())
    }

    /// Returns why entries cannot be written to files, if an attempt failed. They are kept in
    /// memory.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.state.0.lock().failure.clone()
    }

    /// Makes the written entries durable, but not the names of new files.
    ///
    /// After an error the call can be repeated, unless it has set `failed`.
    pub(in crate::consume_queue) fn sync(&self, failed: &AtomicBool) -> Result<()> {
        let mut dirty = std::mem::take(&mut self.state.0.lock().dirty);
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
            file.sync().inspect_err(|_| failed.store(true, Ordering::Release))?;
        }
        Ok(())
    }
}
