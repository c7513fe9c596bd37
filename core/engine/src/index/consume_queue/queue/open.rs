//! Opens the files of a queue on first use, and rebuilds its entries if they are bad. Recovery
//! leaves this for later if a store has many queues, or is read-only and has a long log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::disk::{Access, Clock, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::{ConsumeQueue, GapLimit, IndexEntry, Queues, needs_rebuild};
use crate::record::MessageView;

/// Calls its argument for the records of each segment, the newest segment first, until that returns
/// true for the last record of one. Returns the range of the log after that.
type Walk<'a> = &'a dyn Fn(&mut dyn FnMut(&MessageView<'_>) -> bool) -> Result<Range<Position>>;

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
    fn needs_no_files(&self) -> bool {
        self.min.load(Ordering::Acquire) >= self.written.load(Ordering::Acquire)
    }

    /// Replaces the entries of the files by those that were `found` in the range `log`. They stay
    /// in memory until they are written. Returns true if the queue has to be added to the changed
    /// ones.
    fn rebuild(&self, found: &BTreeMap<u64, IndexEntry>, log: &Range<Position>) -> Result<bool> {
        let mut state = self.state.0.lock();
        let mut offsets = self.min.load(Ordering::Acquire).min(state.first)..state.first;
        if log.start.get() >= self.min_until.load(Ordering::Acquire) {
            // Cleaning has deleted messages, and `min` was not raised yet.
            offsets.start = match found.range(offsets.clone()).next() {
                Some((&first, _)) => first,
                None => offsets.end,
            };
        }
        let missing = offsets.end - offsets.start - found.range(offsets.clone()).count() as u64;
        if !GapLimit::default().allows(1, missing, true) {
            let text = "the log lacks the messages of the queue: reopen the store";
            return Err(Error::new(ErrorKind::Corrupt, text).at(&self.files.dir));
        }
        let segment_len = self.files.segment_len();
        let end_of_log = IndexEntry { position: log.end, ..IndexEntry::FILLER };
        let entries = offsets.clone().map(|offset| match found.range(offset..).next() {
            Some((&at, &entry)) if at == offset => entry,
            Some((_, &next)) => IndexEntry::filler_before(next, segment_len),
            None => IndexEntry::filler_before(end_of_log, segment_len),
        });
        state.entries.splice(..0, entries.flat_map(|entry| entry.encode()));
        state.first = offsets.start;
        state.rebuilt_end = Some(offsets.end);
        self.files.forget();
        if state.entries.is_empty()
            && self.files.storage.access == Access::Write
            && let Err(error) = self.files.discard()
        {
            log::debug!("bad files remain until the queue is written: {error}");
        }
        self.min.fetch_max(state.first, Ordering::AcqRel);
        self.written.store(state.first, Ordering::Release);
        self.is_open.store(true, Ordering::Release);
        Ok(!std::mem::replace(&mut state.is_changed, true))
    }
}

impl Queues {
    /// Opens the files of a queue, in a log that begins at `start`. If they are bad, checks all
    /// other queues too, so that one `walk` rebuilds them all.
    pub(crate) fn open_queue(
        &self,
        queue: &Arc<ConsumeQueue>,
        start: Position,
        clock: &Clock,
        walk: Walk<'_>,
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
            return self.replace_files(queue, &BTreeMap::new(), &(start..start));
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
        let error = match self.rebuild(&bad, walk) {
            Err(error) if !is_out_of_resources(&error) => error,
            outcome => return outcome,
        };
        self.has_lost_file.store(true, Ordering::Release);
        let outcome = if queue.is_open() { Ok(()) } else { Err(rebuild_error(queue, &error)) };
        *failed = Some((clock.steady_ms(), error));
        outcome
    }

    /// Rebuilds as many of the queues as possible, and returns the first error.
    fn rebuild(&self, queues: &[Arc<ConsumeQueue>], walk: Walk<'_>) -> Result<()> {
        let mut found: BTreeMap<_, _> =
            queues.iter().map(|queue| (queue.number, BTreeMap::new())).collect();
        let mut incomplete = BTreeSet::new();
        for queue in queues.iter().filter(|queue| !queue.needs_no_files()) {
            incomplete.insert(queue.number);
        }
        let log = walk(&mut |view| {
            if view.has_index_entry()
                && let Some(queue) = self.find(view.topic(), view.queue())
                && let Some(entries) = found.get_mut(&queue.number)
            {
                let entry = IndexEntry::of(view, &self.delay_levels);
                entries.entry(view.queue_offset().get()).or_insert(entry);
                if view.queue_offset() <= queue.entry_bounds().min {
                    incomplete.remove(&queue.number);
                }
            }
            incomplete.is_empty()
        })?;
        let mut outcome = Ok(());
        for queue in queues {
            let entries = found.remove(&queue.number).unwrap_or_default();
            outcome = outcome.and(self.replace_files(queue, &entries, &log));
        }
        outcome
    }

    fn replace_files(
        &self,
        queue: &Arc<ConsumeQueue>,
        found: &BTreeMap<u64, IndexEntry>,
        log: &Range<Position>,
    ) -> Result<()> {
        if queue.rebuild(found, log)? && self.storage.access == Access::Write {
            self.worklists.lock().changed.push(Arc::clone(queue));
        }
        Ok(())
    }
}

fn rebuild_error(queue: &ConsumeQueue, cause: &Error) -> Error {
    Error::new(cause.kind(), format!("cannot rebuild the queue: {cause}")).at(&queue.files.dir)
}
