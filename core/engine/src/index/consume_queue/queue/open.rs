//! Opens the files of a queue on first use, and rebuilds its entries if they are bad. Recovery
//! leaves this for later if a store has many queues, or is read-only and has a long log.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::rebuild::{Records, rebuild};
use crate::base::offsets::Position;
use crate::disk::{Clock, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::{ConsumeQueue, Queues, needs_rebuild};

/// Time after a failed rebuild in which the log is not read for another one, in milliseconds.
const REBUILD_PAUSE_MS: u64 = 60_000;

impl ConsumeQueue {
    /// Returns true if the list of files is known.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Opens the files unless they are open. Every use of the files begins with this call.
    /// Requires: no lock of the queues is held.
    #[inline]
    pub(crate) fn open(&self) -> Result<()> {
        if self.is_open() {
            return Ok(());
        }
        if let Some(opener) = self.files.storage.opener.get()
            && let Some(opener) = opener.upgrade()
        {
            return opener.open_queue(&self.topic, self.id);
        }
        self.open_files(Position::ZERO)
    }

    /// Lists the files, and checks that they contain the entries that are not in memory. Cleaning
    /// may have deleted those below `start`, the start of the log.
    ///
    /// # Errors
    /// An error for which [`needs_rebuild`] is true if entries are missing or inaccessible.
    pub(in crate::index::consume_queue) fn open_files(&self, start: Position) -> Result<()> {
        let mut min = self.min.load(Ordering::Acquire);
        let max = self.written.load(Ordering::Acquire);
        self.files.load(max)?;
        let (first, end) = self.files.covered();
        if (min + 1..max).contains(&first) && self.files.is_deleted_at(first, start)? {
            min = first;
        }
        if min < max && (min < first || end < max || self.files.get(max - 1)?.is_none()) {
            let text = "index entries of the queue are missing";
            return Err(Error::new(ErrorKind::Corrupt, text).at(&self.files.dir).with_offset(max));
        }
        self.min.fetch_max(min, Ordering::AcqRel);
        self.is_open.store(true, Ordering::Release);
        Ok(())
    }

    /// Opens the files unless they are open. Returns true if they have to be rebuilt.
    fn has_bad_files(&self, start: Position) -> bool {
        if self.is_open() {
            return false;
        }
        match self.open_files(start) {
            Ok(()) => false,
            Err(error) => needs_rebuild(&error),
        }
    }

    /// Returns true if all entries of the queue are in memory.
    pub(super) fn needs_no_files(&self) -> bool {
        self.min.load(Ordering::Acquire) >= self.written.load(Ordering::Acquire)
    }
}

impl Queues {
    /// Opens the files of a queue, in a log that begins at `start`. If they are bad, checks all
    /// other queues too, so that one pass over the `log` rebuilds them all.
    pub(crate) fn open_queue(
        &self,
        queue: &Arc<ConsumeQueue>,
        start: Position,
        clock: &Clock,
        log: &dyn Records,
    ) -> Result<()> {
        let mut failed = self.opening.lock();
        if queue.is_open() {
            return Ok(());
        }
        let damage = match queue.open_files(start) {
            Err(error) if needs_rebuild(&error) => error,
            outcome => return outcome,
        };
        if queue.needs_no_files() {
            log::log!(self.storage.rebuild_level(), "discarding the files of the queue: {damage}");
            return rebuild(self, slice::from_ref(queue), log);
        }
        if let Some((failed_ms, error)) = &*failed
            && failed_ms.abs_diff(clock.steady_ms()) < REBUILD_PAUSE_MS
        {
            return Err(rebuild_error(queue, error));
        }
        log::log!(self.storage.rebuild_level(), "rebuilding the queue: {damage}");
        let mut bad = Vec::new();
        for other in self.all() {
            if Arc::ptr_eq(&other, queue) || other.has_bad_files(start) {
                bad.push(other);
            }
        }
        let error = match rebuild(self, &bad, log) {
            Err(error) if !is_out_of_resources(&error) => error,
            outcome => return outcome,
        };
        self.has_lost_file.store(true, Ordering::Release);
        let outcome = if queue.is_open() { Ok(()) } else { Err(rebuild_error(queue, &error)) };
        *failed = Some((clock.steady_ms(), error));
        outcome
    }
}

fn rebuild_error(queue: &ConsumeQueue, cause: &Error) -> Error {
    Error::new(cause.kind(), format!("cannot rebuild the queue: {cause}")).at(&queue.files.dir)
}
