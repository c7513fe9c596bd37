//! Compares healed records with the indexes, and changes those where they differ.
//!
//! The entries of a record usually outlive it. They only lack it if they were rebuilt without it,
//! and only have too many if a lost segment returns in part.

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::engine::background::Checkpointer;
use crate::engine::entries::{correct_entry, name_of, repair_entry};
use crate::engine::losses::describe;
use crate::error::Result;
use crate::index::consume_queue::{Bounds, ConsumeQueue, IndexEntry, backfill, backfill_end};
use crate::index::key_index::hash_record;
use crate::record::{MIN_RECORD_BYTES, MessageView};

/// What the consume queues say about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    /// Its entry describes it.
    Listed,
    /// Its offset has a filler.
    Forgotten,
    /// It needs no entry, or will get one when it is indexed.
    Unindexed,
    /// Its queue has not reached its offset, or has assigned that again in a later segment.
    Unassigned,
    /// Its entry describes no record, and differs from the right one in so many bits.
    Garbled(u32),
    /// The log had another record.
    Contradicted,
}

#[derive(Debug, Default)]
struct QueueChange {
    new: Vec<(u64, IndexEntry)>,
    /// The offsets with fillers that the next records may have, up to a position.
    free: Option<(Range<u64>, Position)>,
}

/// How a healed part of one segment differs from what the indexes say.
#[derive(Debug)]
pub(super) struct Entries<'a> {
    engine: &'a Engine,
    positions: Range<Position>,
    /// The records that have their final entries.
    indexed: Range<Position>,
    /// The queues that have records in it.
    queues: BTreeMap<(String, u32), QueueChange>,
    /// The ranges that have no records, in order.
    pub(super) holes: Vec<Range<Position>>,
    /// The first and the last record with keys.
    keyed: Option<[Position; 2]>,
    /// The position and the store time of the last record that gets an entry.
    last_new: Option<(Position, i64)>,
    /// Number of messages that become readable.
    pub(super) messages: u64,
}

impl<'a> Entries<'a> {
    pub(super) fn new(engine: &'a Engine, positions: Range<Position>) -> Self {
        let mut indexed = backfill_end(&engine.queues)..engine.indexed();
        for bridged in engine.directories.registry().bridged {
            if positions.start.get() < bridged.end {
                indexed.end = indexed.end.min(Position::new(bridged.start));
            }
        }
        let queues = BTreeMap::new();
        Self {
            engine,
            positions,
            indexed,
            queues,
            holes: Vec::new(),
            keyed: None,
            last_new: None,
            messages: 0,
        }
    }

    /// Looks a record up. Requires: it follows those that were added.
    pub(super) fn find(&mut self, view: &MessageView<'_>) -> Result<Listing> {
        let engine = self.engine;
        let position = view.position();
        if !view.has_index_entry() || !self.indexed.contains(&position) {
            return Ok(Listing::Unindexed);
        }
        let offset = view.queue_offset().get();
        let queue = engine.queues.find(view.topic(), view.queue());
        let Some(queue) = queue.filter(|queue| offset < queue.reserved_end().get()) else {
            return Ok(Listing::Unassigned);
        };
        if let Some((_, entry)) = queue.next_entry(offset, offset + 1)? {
            if entry.is_placeholder() && entry.position < self.indexed.end {
                return Ok(Listing::Unindexed);
            }
            let expected = IndexEntry::of(view, &engine.options.delay_levels);
            // A time of delivery depends on the options.
            let is_time = i32::try_from(expected.tag_code).is_err();
            let tag_code = if is_time { entry.tag_code } else { expected.tag_code };
            let bits = differing_bits(entry, IndexEntry { tag_code, ..expected });
            return Ok(if bits == 0 {
                Listing::Listed
            } else if self.is_garbled(&queue, view, entry, bits)? {
                Listing::Garbled(bits)
            } else if entry.position >= self.positions.end {
                Listing::Unassigned
            } else {
                Listing::Contradicted
            });
        }
        let change = self.change_of(view);
        change.free.take_if(|(_, until)| *until <= position);
        let (free, _) = match &change.free {
            Some(known) => known,
            None => change.free.insert(free_offsets(&queue, position)?),
        };
        let is_in_order = change.new.last().is_none_or(|(last, _)| *last < offset);
        if is_in_order && free.contains(&offset) {
            Ok(Listing::Forgotten)
        } else {
            Ok(Listing::Contradicted)
        }
    }

    /// Returns true if damage may explain why `entry` differs from that of `view` in some `bits`.
    fn is_garbled(
        &self,
        queue: &ConsumeQueue,
        view: &MessageView<'_>,
        entry: IndexEntry,
        bits: u32,
    ) -> Result<bool> {
        // Without a checksum, the damage may be in the record.
        if !view.has_record_checksum() {
            return Ok(false);
        }
        if (self.positions.end..self.engine.log.appended()).contains(&entry.position) {
            // Unless it is out of order, it may be that of a later message which is missing too.
            let offset = view.queue_offset().get();
            let next = queue.next_entry(offset + 1, offset + 2)?;
            if next.is_none_or(|(_, next)| entry.end() <= next.position) {
                return Ok(false);
            }
        }
        Ok(match correct_entry(self.engine, view) {
            Ok(correction) => correction.is_some(),
            // It points to bytes that cannot be read.
            Err(_) => bits == 1,
        })
    }

    /// Replaces the garbled entry of a record that the log is known to have had.
    pub(super) fn rewrite(&self, view: &MessageView<'_>) -> Result<()> {
        let entry = IndexEntry::of(view, &self.engine.options.delay_levels);
        repair_entry(self.engine, &name_of(view), entry)
    }

    fn change_of(&mut self, view: &MessageView<'_>) -> &mut QueueChange {
        self.queues.entry((view.topic().to_owned(), view.queue())).or_default()
    }

    /// Notes that a record becomes readable.
    pub(super) fn add(&mut self, view: &MessageView<'_>, listing: Listing) {
        self.messages += u64::from(view.has_index_entry());
        let entry = IndexEntry::of(view, &self.engine.options.delay_levels);
        let change = self.change_of(view);
        if listing == Listing::Forgotten {
            change.new.push((view.queue_offset().get(), entry));
            self.last_new = Some((view.position(), view.store_ms()));
        }
        let mut hashes = Vec::new();
        hash_record(view, &mut hashes);
        if !hashes.is_empty() {
            self.keyed.get_or_insert([view.position(); 2])[1] = view.position();
        }
    }

    pub(super) fn has_new(&self) -> bool {
        self.queues.values().any(|change| !change.new.is_empty())
    }

    /// Returns true if an entry points into `range`.
    pub(super) fn expects_messages(&self, range: &Range<Position>) -> Result<bool> {
        if range.end - range.start < MIN_RECORD_BYTES {
            return Ok(false);
        }
        for queue in self.engine.queues.all() {
            if let (_, Some((_, entry))) = queue.bracket(range.start, queue.first_in_files()?)?
                && entry.position < range.end
                && !entry.is_placeholder()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if `range` is indexed, and no queue has an entry or a filler for it.
    pub(super) fn rules_out_messages(&self, range: &Range<Position>) -> Result<bool> {
        let is_indexed = self.indexed.start <= range.start && range.end <= self.indexed.end;
        let skipped = backfill::skipped(&self.engine.queues);
        if skipped.iter().any(|other| other.start < range.end && range.start < other.end) {
            return Ok(false);
        }
        Ok(is_indexed && describe(self.engine, slice::from_ref(range))?[0].runs.is_empty())
    }

    /// Returns true if the key index has passed over the records, or has keys of missing ones.
    pub(super) fn outdates_keys(&self) -> Result<bool> {
        let keys = &self.engine.keys;
        if !keys.is_writable() {
            return Ok(false);
        }
        for &position in self.keyed.iter().flatten() {
            let is_passed = position < keys.indexed() && !keys.skipped().contains(&position);
            if is_passed && !matches!(keys.hash_at(position), Ok(Some(_))) {
                return Ok(true);
            }
        }
        for hole in &self.holes {
            if !matches!(keys.hash_at(hole.start), Ok(None)) || self.expects_messages(hole)? {
                return Ok(true);
            }
        }
        Ok(self.has_new())
    }

    /// Writes the new entries, and removes those that point into holes. `last` is the position and
    /// the store time of the last record of a new file.
    pub(super) fn apply(&self, last: Option<(Position, i64)>) -> Result<()> {
        let engine = self.engine;
        let ends_later = self.fill_reserved();
        if self.has_new() || !self.holes.is_empty() {
            engine.write_entries_to(engine.indexed())?;
        }
        if ends_later {
            // No new record shows that these fillers are only in memory.
            engine.write_entries(false);
        }
        let mut starts_earlier = false;
        for queue in engine.queues.all() {
            starts_earlier |= match self.queues.get(&(queue.topic().to_owned(), queue.id())) {
                Some(change) => self.change_queue(&queue, &change.new)?,
                None if self.holes.is_empty() => false,
                None => self.change_queue(&queue, &[])?,
            };
        }
        if starts_earlier {
            engine.queues.raise_min(engine.log.start())?;
        }
        let has_other_last = match (last, self.last_new) {
            (Some(last), _) => engine.indexer.restore_last(self.positions.end, last),
            (None, Some(new)) => engine.indexer.restore_last(new.0, new),
            (None, None) => false,
        };
        if starts_earlier || ends_later || has_other_last {
            Checkpointer::new(engine).write(false)?;
        }
        Ok(())
    }

    /// Extends the queues whose last messages an opening has skipped, so that their offsets are
    /// only reserved. Returns true if there are any.
    fn fill_reserved(&self) -> bool {
        let engine = self.engine;
        let mut has_filled = false;
        for ((topic, id), change) in &self.queues {
            let Some(queue) = engine.queues.find(topic, *id) else { continue };
            let Some(&(offset, _)) = change.new.last() else { continue };
            let Bounds { min, max } = queue.entry_bounds();
            if min == max || max.get() <= offset {
                let _indexing = engine.indexer.lock();
                engine.queues.fill_reserved(&[Arc::clone(&queue)], IndexEntry::FILLER);
                has_filled = true;
            }
        }
        has_filled
    }

    /// Returns true if the queue starts earlier now.
    fn change_queue(&self, queue: &ConsumeQueue, new: &[(u64, IndexEntry)]) -> Result<bool> {
        let offsets = new.first().zip(new.last()).map(|(first, last)| first.0..last.0 + 1);
        let (first, mut entries) = queue.entries_for(&self.positions, offsets)?;
        let mut is_changed = !new.is_empty();
        for entry in &mut entries {
            is_changed |= entry.take_if(|old| self.is_in_hole(old.position)).is_some();
        }
        for &(offset, entry) in new {
            entries[(offset - first) as usize] = Some(entry);
        }
        let _indexing = self.engine.indexer.lock();
        if is_changed {
            queue.replace_entries(first, &entries, &self.positions, self.engine.indexed())?;
        }
        let Some(at) = entries.iter().position(Option::is_some) else { return Ok(false) };
        Ok(queue.lower_min(first + at as u64))
    }

    fn is_in_hole(&self, position: Position) -> bool {
        let at = self.holes.partition_point(|hole| hole.end <= position);
        self.holes.get(at).is_some_and(|hole| hole.contains(&position))
    }
}

/// Returns the offsets between the messages around `position`, and the position of the later one.
fn free_offsets(queue: &ConsumeQueue, position: Position) -> Result<(Range<u64>, Position)> {
    let first = queue.first_in_files()?;
    let (low, next) = queue.bracket(position, first)?;
    let start = if low == first { 0 } else { low };
    Ok(match next {
        Some((offset, entry)) => (start..offset, entry.position),
        None => (start..u64::MAX, Position::MAX_STORED),
    })
}

fn differing_bits(one: IndexEntry, other: IndexEntry) -> u32 {
    (one.position.get() ^ other.position.get()).count_ones()
        + (one.size ^ other.size).count_ones()
        + (one.tag_code ^ other.tag_code).count_ones()
}
