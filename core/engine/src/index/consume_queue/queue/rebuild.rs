//! Rebuilds the entries of queues from the log, newest segment first.
//!
//! The entries of a long queue are *settled* part by part, and written to new files. The last entry
//! vouches for the others when a queue is opened, so it stays in memory until those are durable.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::disk::{Access, reserve_memory};
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::entry::encode_with_fillers;
use crate::index::consume_queue::{ConsumeQueue, GapLimit, INDEX_ENTRY_BYTES, IndexEntry, Queues};
use crate::record::MessageView;

const ENTRY_BYTES: usize = INDEX_ENTRY_BYTES as usize;

/// The log, from which queues are rebuilt.
pub(crate) trait Records {
    /// Returns the part that is indexed.
    fn indexed_range(&self) -> Range<Position>;

    /// Visits the records in a part of a segment, except those that are given up.
    fn visit(&self, range: Range<Position>, visit: &mut dyn FnMut(&MessageView<'_>)) -> Result<()>;
}

/// Where settled entries are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Files,
    Memory,
}

/// The entries of one queue that were found so far.
struct Rebuild<'a> {
    queue: &'a Arc<ConsumeQueue>,
    found: BTreeMap<u64, IndexEntry>,
    /// The offsets of the settled entries. They end where those of the bad files should.
    settled: Range<u64>,
    /// The first of them that is not a filler, or else the end of the log.
    next: IndexEntry,
    gap_limit: GapLimit,
    target: Target,
    /// The settled entries in memory. The last part has the first ones.
    parts: Vec<Vec<u8>>,
}

/// Rebuilds as many of the `bad` queues as possible, and returns the first error. Requires: none of
/// them is open, and the lock `opening` is held.
pub(super) fn rebuild(queues: &Queues, bad: &[Arc<ConsumeQueue>], log: &dyn Records) -> Result<()> {
    let mut rest = log.indexed_range();
    let mut rebuilds = BTreeMap::new();
    let mut incomplete = BTreeSet::new();
    for queue in bad {
        rebuilds.insert(queue.number, Rebuild::new(queue, &rest));
        if !queue.needs_no_files() {
            incomplete.insert(queue.number);
        }
    }
    let segment_len = queues.storage.segment_len;
    let mut outcome = Ok(());
    while !incomplete.is_empty() && !rest.is_empty() {
        let base = Position::new((rest.end.get() - 1) / segment_len * segment_len).max(rest.start);
        log.visit(base..rest.end, &mut |view| {
            if view.has_index_entry()
                && let Some(queue) = queues.find(view.topic(), view.queue())
                && let Some(rebuild) = rebuilds.get_mut(&queue.number)
            {
                rebuild.add(view.queue_offset().get(), IndexEntry::of(view, &queues.delay_levels));
                if view.queue_offset() <= queue.entry_bounds().min {
                    incomplete.remove(&queue.number);
                }
            }
        })?;
        rest.end = base;
        rebuilds.retain(|number, rebuild| {
            let Err(error) = rebuild.limit_unsettled() else { return true };
            incomplete.remove(number);
            if outcome.is_ok() {
                outcome = Err(error);
            }
            false
        });
    }
    let start = log.indexed_range().start;
    for rebuild in rebuilds.into_values() {
        outcome = outcome.and(rebuild.finish(queues, start));
    }
    outcome
}

impl<'a> Rebuild<'a> {
    fn new(queue: &'a Arc<ConsumeQueue>, log: &Range<Position>) -> Self {
        let mut gap_limit = GapLimit::default();
        gap_limit.advance(log.start, log.end.max(log.start));
        let end = queue.state.0.lock().first;
        let target = match queue.files.storage.access {
            Access::Read => Target::Memory,
            Access::Write => Target::Files,
        };
        Self {
            queue,
            found: BTreeMap::new(),
            settled: end..end,
            next: IndexEntry { position: log.end, ..IndexEntry::FILLER },
            gap_limit,
            target,
            parts: Vec::new(),
        }
    }

    fn add(&mut self, offset: u64, entry: IndexEntry) {
        if offset < self.settled.start {
            self.found.entry(offset).or_insert(entry);
        }
    }

    fn limit_unsettled(&mut self) -> Result<()> {
        let most = self.queue.files.storage.limits.rebuilt_entries;
        if self.found.len() <= most {
            return Ok(());
        }
        // The lowest offsets may be those of corrupt records.
        let first = *self.found.keys().nth(most / 8).expect("there are more entries");
        self.settle(first.max(self.queue.min.load(Ordering::Acquire)))
    }

    /// Settles the entries from offset `first` on. Those that were not found become fillers.
    fn settle(&mut self, first: u64) -> Result<()> {
        let offsets = first..self.settled.start;
        if offsets.is_empty() {
            return Ok(());
        }
        let files = &self.queue.files;
        let found = self.found.split_off(&first);
        let missing = offsets.end - first - found.len() as u64;
        if !self.gap_limit.allows(1, missing, true) {
            let text = "the log lacks the messages of the queue: reopen the store";
            return Err(Error::new(ErrorKind::Corrupt, text).at(&files.dir));
        }
        self.gap_limit.consume(missing);
        let mut bytes = encode_with_fillers(&found, offsets, self.next, files.segment_len())?;
        self.next = found.into_values().next().unwrap_or(self.next);
        if self.target == Target::Memory {
            self.parts.push(bytes);
        } else {
            if self.settled.is_empty() {
                self.parts.push(bytes.split_off(bytes.len() - ENTRY_BYTES));
            }
            if let Err(error) = self.write(first, &bytes) {
                log::debug!("the rebuilt entries stay in memory: {error}");
                self.read_back()?;
                self.parts.push(bytes);
            }
        }
        self.settled.start = first;
        Ok(())
    }

    /// Writes entries durably that precede the settled ones.
    fn write(&self, first: u64, bytes: &[u8]) -> Result<()> {
        let files = &self.queue.files;
        if self.settled.is_empty() {
            files.discard()?;
        }
        let filler = IndexEntry::filler_before(self.next, files.segment_len());
        files.extend_down_to(first, filler)?;
        if self.found.range(self.queue.min.load(Ordering::Acquire)..).next().is_none() {
            // RocketMQ expects that positions never decrease, not even those of fillers.
            files.fill(0..first, filler)?;
        }
        files.write_durably(first, bytes)
    }

    /// Moves the settled entries from the files to memory.
    fn read_back(&mut self) -> Result<()> {
        let Range { start, end } = self.settled;
        let mut written = Vec::new();
        reserve_memory(&mut written, (end - start) as usize * ENTRY_BYTES)?;
        self.queue.files.visit_bytes(start, end - 1, &mut |_, bytes| written.extend(bytes))?;
        self.parts.push(written);
        self.target = Target::Memory;
        Ok(())
    }

    /// Opens the queue with the new entries, in a log that begins at `start`.
    fn finish(mut self, queues: &Queues, start: Position) -> Result<()> {
        let queue = self.queue;
        let mut first = queue.min.load(Ordering::Acquire);
        if start.get() >= queue.min_until.load(Ordering::Acquire) {
            // Cleaning has deleted messages, and `min` was not raised yet.
            first = self.found.range(first..).next().map_or(u64::MAX, |(&first, _)| first);
        }
        if self.settled.is_empty() {
            // They are flushed with the next checkpoint, like new ones.
            self.target = Target::Memory;
        }
        self.settle(first)?;
        if self.install()? && queues.storage.access == Access::Write {
            queues.worklists.lock().changed.push(Arc::clone(queue));
        }
        Ok(())
    }

    /// Returns true if the queue has to be added to the changed ones.
    fn install(mut self) -> Result<bool> {
        let queue = self.queue;
        let mut state = queue.state.0.lock();
        if state.first != self.settled.end {
            // A read-only store has emptied the queue meanwhile.
            self.settled = state.first..state.first;
            self.parts.clear();
        }
        let len: usize = self.parts.iter().map(Vec::len).sum();
        let mut entries = Vec::new();
        reserve_memory(&mut entries, len + state.entries.len())?;
        while let Some(part) = self.parts.pop() {
            entries.extend(part);
        }
        entries.extend_from_slice(&state.entries);
        state.entries = entries;
        state.first -= (len / ENTRY_BYTES) as u64;
        if self.target == Target::Memory {
            state.rebuilt_end = Some(self.settled.end);
            queue.files.forget();
        }
        if state.entries.is_empty()
            && queue.files.storage.access == Access::Write
            && let Err(error) = queue.files.discard()
        {
            log::debug!("bad files remain until the queue is written: {error}");
        }
        queue.min.fetch_max(self.settled.start, Ordering::AcqRel);
        queue.written.store(state.first, Ordering::Release);
        queue.is_open.store(true, Ordering::Release);
        Ok(!std::mem::replace(&mut state.is_changed, true))
    }
}
