//! [`DeletedIds`]: the ids of messages that cleaning has deleted within the option `id_window`.
//!
//! Before a segment is deleted, its recent ids become a few entries of the journal, called blocks.
//! So they survive restarts, and reach backups and followers (`docs/design/jobs.md`). The journal
//! reserves room for them in advance, because the disk may be full by then. If there was no space
//! even for that, the segment stays until its ids are saved or have left the window.
//!
//! The offsets of a deleted topic tell which ids were deleted with it. Where they cannot, the topic
//! gets a *tombstone* among the ids, which ends those before it and is removed after them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Bound::Included;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::directory::retention::Holder;
use spanlog_engine::disk::{Clock, is_out_of_resources};
use spanlog_engine::engine::append::Receipt;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::index::consume_queue::last_deleted_position;
use spanlog_engine::log::LogState;
use spanlog_engine::maintenance::cleaner::Hold;
use spanlog_engine::options::millis;
use spanlog_engine::read::position_before;

use crate::encoding::{decode, encode};
use crate::journal::{Claim, IDS, Journal, Values};
use crate::store::id_records::{Entry, Key, Written, is_deleted, key, read_ids};

/// Maximum number of ids. They take about 20 MB of the journal, and 60 MB of memory.
const MAX_IDS: u64 = 500_000;

/// Bytes of the capacity for each id. With its spare room, the journal takes an eighth of them.
const CAPACITY_PER_ID: u64 = 1024;

/// The length of an id in a block, rounded up.
const ID_BYTES: u64 = 48;

/// The record of a message with an id is longer than this.
const MIN_RECORD_BYTES: u64 = 128;

/// Maximum number of ids in a block.
const BLOCK_IDS: usize = 256;

/// A smaller change of the clock is no step, in milliseconds.
const MIN_STEP_MS: i64 = 100;

/// How the clock was set at some moment.
#[derive(Debug)]
struct ClockSetting {
    /// The time of day minus the steady time.
    epoch_ms: i64,
    /// The steady time of that moment.
    seen_ms: i64,
}

impl ClockSetting {
    fn of(clock: &Clock) -> Self {
        let seen_ms = clock.steady_ms();
        Self { epoch_ms: clock.now_ms().saturating_sub(seen_ms), seen_ms }
    }
}

/// Counts the ids of the last one to two windows.
#[derive(Debug, Default)]
struct RecentIds {
    /// The number of those since `since_ms`, a steady time, and in the window before it.
    current: u64,
    previous: u64,
    since_ms: i64,
    /// The steady time by which all of them were appended.
    last_ms: i64,
    /// The number for which the journal was last asked for room.
    reserved: u64,
}

/// The ids of the deleted messages of an open store. Thread-safe.
#[derive(Debug)]
pub struct DeletedIds {
    engine: Arc<Engine>,
    journal: Arc<Journal>,
    /// No message after this position has an id, so a store that uses none reads no segments.
    ids_end: AtomicU64,
    /// `None` until the journal was read.
    blocks: Mutex<Option<Blocks>>,
    /// Held until the journal has the ids that were added. Taken before `blocks`.
    collecting: Mutex<()>,
    setting: Mutex<ClockSetting>,
    /// No other lock is taken while this one is held.
    recent: Mutex<RecentIds>,
    /// The steady time at which the store was opened, or got the journal of another one.
    opened_ms: AtomicI64,
}

impl DeletedIds {
    /// Creates the state without reading anything.
    pub fn new(engine: &Arc<Engine>, journal: &Arc<Journal>) -> Self {
        Self {
            engine: Arc::clone(engine),
            journal: Arc::clone(journal),
            ids_end: AtomicU64::new(engine.log().appended().get()),
            blocks: Mutex::default(),
            collecting: Mutex::default(),
            setting: Mutex::new(ClockSetting::of(engine.clock())),
            recent: Mutex::default(),
            opened_ms: AtomicI64::new(engine.clock().steady_ms()),
        }
    }

    /// Keeps the room that the journal may have for the ids from before the opening. Requires: the
    /// cursors have reserved theirs.
    pub fn keep_room(&self) {
        let engine = &*self.engine;
        let mut previous = self.journal.excess_bytes() as u64 / ID_BYTES;
        if previous > 0 {
            let first = position_before(engine, self.start_ms()).max(engine.log().start());
            let bytes = engine.log().appended().get().saturating_sub(first.get());
            previous = previous.min(bytes / MIN_RECORD_BYTES);
        }
        let since_ms = engine.clock().steady_ms();
        *self.recent.lock() =
            RecentIds { previous, since_ms, last_ms: since_ms, ..RecentIds::default() };
        self.reserve_room();
    }

    /// Has the journal keep room for the ids within the window, if their number has changed.
    pub fn reserve_room(&self) {
        let window_ms = millis(self.engine.policy().id_window);
        let most = self.most_ids();
        let now_ms = self.engine.clock().steady_ms();
        let mut recent = self.recent.lock();
        if now_ms.abs_diff(recent.since_ms) > window_ms {
            recent.previous = mem::take(&mut recent.current);
            recent.since_ms = now_ms;
        }
        if now_ms.abs_diff(recent.last_ms) > window_ms {
            recent.previous = 0;
            recent.current = 0;
        }
        let count = (recent.previous + recent.current).min(most);
        let before = mem::replace(&mut recent.reserved, count);
        drop(recent);
        if count == before {
            return;
        }
        self.journal.reserve(Claim::Ids, count * ID_BYTES);
        // After a failure, the next attempt waits until the number has doubled.
        if count.checked_ilog2() > before.checked_ilog2()
            && self.is_writer()
            && let Err(error) = self.journal.create_file()
        {
            log::debug!("cannot reserve room for the ids of messages yet: {error}");
        }
    }

    /// Returns the maximum number of ids.
    fn most_ids(&self) -> u64 {
        let capacity = self.engine.policy().capacity;
        if capacity == 0 { MAX_IDS } else { MAX_IDS.min(capacity / CAPACITY_PER_ID) }
    }

    /// Discards the state in memory, after the log or the journal got the data of another store.
    pub fn reset(&self) {
        let _collecting = self.collecting.lock();
        self.opened_ms.store(self.engine.clock().steady_ms(), Ordering::SeqCst);
        *self.blocks.lock() = None;
        self.ids_end.fetch_max(self.engine.log().appended().get(), Ordering::SeqCst);
    }

    /// Calls `write`, which appends up to `count` messages with ids. Requires: no other thread does
    /// so.
    pub fn appending<T>(&self, count: usize, write: impl FnOnce() -> Result<T>) -> Result<T> {
        self.ids_end.store(u64::MAX, Ordering::SeqCst);
        let outcome = write();
        self.ids_end.store(self.engine.log().appended().get(), Ordering::SeqCst);
        if outcome.is_ok() {
            let mut recent = self.recent.lock();
            recent.current += count as u64;
            recent.last_ms = self.engine.clock().steady_ms();
        }
        outcome
    }

    /// Returns the receipt of the deleted message with this key.
    pub fn find(&self, topic: &str, key: Key) -> Option<Receipt> {
        let entry = self.with(|blocks| blocks.find(topic, key))?;
        if entry.time_ms <= self.start_ms() || is_deleted(&self.engine, topic, entry.record) {
            return None;
        }
        let mut receipt = entry.record.receipt;
        if receipt.end > self.engine.log().start()
            && !is_in_place(&self.engine, topic, entry.record)
        {
            // This store is a copy, in which these positions may belong to other records.
            receipt.position = Position::ZERO;
            receipt.end = Position::ZERO;
        }
        Some(receipt)
    }

    /// Ends the ids of the delayed and prepared messages of a topic that was just deleted. Only its
    /// files show which ones these are, and those may be deleted first.
    pub fn end_parked(&self, topic: &str) -> Result<()> {
        let _collecting = self.collecting.lock();
        let queues = self.engine.queues().of_topic(topic);
        if !queues.iter().any(|queue| queue.deleted_below() > 0)
            || self.with(|blocks| blocks.parked == 0)
        {
            return Ok(());
        }
        let last = queues.iter().filter_map(|queue| last_deleted_position(queue)).max();
        let last = last.unwrap_or_else(|| self.engine.log().start());
        self.excuse_lack_of_room(self.add_tombstones([topic], last))
    }

    /// Ends the ids of deleted topics that have no records left. They must not be forgotten after
    /// an error.
    pub fn end_topics(&self, topics: &BTreeSet<String>) -> Result<()> {
        let _collecting = self.collecting.lock();
        self.add_tombstones(topics.iter().map(String::as_str), Position::ZERO)
    }

    /// See [`Blocks::add_tombstone`]. Does not flush the journal. Requires: `collecting` is held.
    fn add_tombstones<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a str>,
        parked_end: Position,
    ) -> Result<()> {
        if !self.is_writer() {
            return Ok(());
        }
        let most = self.most_ids() as usize;
        let steady_ms = self.engine.clock().steady_ms();
        self.with(|blocks| {
            for topic in topics {
                blocks.add_tombstone(topic, parked_end, steady_ms, most);
            }
            blocks.is_last_open = false;
            blocks.write(&self.journal)
        })
    }

    /// Returns true if a crash would forget ids that the store has promised to keep. A disk limits
    /// their number as a capacity does, or a small one would refuse appends in each window.
    fn would_forget(&self) -> bool {
        let disk_bytes = self.engine.directories().root_disk_bytes().unwrap_or(u64::MAX);
        self.with(|blocks| {
            blocks.has_unsaved() && blocks.len as u64 <= disk_bytes / CAPACITY_PER_ID
        })
    }

    /// Ignores an error that only a deletion can end. The next deletion or round tries again.
    fn excuse_lack_of_room(&self, saved: Result<()>) -> Result<()> {
        let Err(error) = saved else { return Ok(()) };
        let lacks_room = matches!(error.kind(), ErrorKind::Full | ErrorKind::TooLarge);
        if !lacks_room && !self.engine.directories().shortage().is_short() {
            return Err(error);
        }
        log::warn!("cannot save the ids of deleted messages yet: {error}");
        Ok(())
    }

    fn with<T>(&self, visit: impl FnOnce(&mut Blocks) -> T) -> T {
        // A corrupt journal is reported elsewhere, and does not stop appends.
        let opened_ms = self.opened_ms.load(Ordering::SeqCst);
        let load =
            || self.journal.read(|values| Blocks::load(values, opened_ms)).unwrap_or_default();
        visit(self.blocks.lock().get_or_insert_with(load))
    }

    /// Returns the latest time that is not in the window. A step of the clock into the future
    /// counts only one window later, when all ids from before it have left the window anyway.
    fn start_ms(&self) -> i64 {
        let window_ms = millis(self.engine.policy().id_window);
        let mut setting = self.setting.lock();
        let now = ClockSetting::of(self.engine.clock());
        let steady_ms = now.seen_ms;
        let is_ahead = now.epoch_ms.saturating_sub(setting.epoch_ms) >= MIN_STEP_MS;
        if !is_ahead || steady_ms.abs_diff(setting.seen_ms) > window_ms {
            *setting = now;
        }
        setting.epoch_ms.saturating_add(steady_ms).saturating_sub_unsigned(window_ms)
    }

    /// Returns true if this store changes its journal. A follower gets the ids from its leader.
    fn is_writer(&self) -> bool {
        self.journal.is_usable()
            && !self.engine.options().read_only
            && !self.engine.log().status().is(LogState::Following)
    }

    /// Adds the ids of the records before `end`.
    fn collect(&self, end: Position) -> Result<()> {
        let engine = &*self.engine;
        let end = end.min(Position::new(self.ids_end.load(Ordering::SeqCst)));
        let end = end.min(engine.log().visible().end());
        let from = self.with(|blocks| blocks.collected).max(engine.log().start());
        if end <= from {
            return Ok(());
        }
        let start_ms = self.start_ms();
        let from = from.max(position_before(engine, start_ms));
        let now_ms = engine.clock().now_ms();
        let most = self.most_ids();
        let steady_ms = engine.clock().steady_ms();
        let mut add = |key, entry: Entry| {
            let entry = Entry { time_ms: entry.time_ms.min(now_ms), ..entry };
            self.with(|blocks| blocks.add(key, entry, steady_ms, most as usize));
        };
        for segment in engine.log().snapshot().segments() {
            let part = from.max(segment.base())..end.min(segment.end());
            if part.is_empty() {
                continue;
            }
            match read_ids(engine, part, start_ms, &mut add) {
                // Otherwise one bad sector would keep this segment and all later ones for good.
                Err(error) if error.kind() == ErrorKind::Io && !is_out_of_resources(&error) => {
                    log::warn!("cannot read all ids of a segment before its deletion: {error}");
                }
                outcome => drop(outcome?),
            }
        }
        self.with(|blocks| {
            blocks.collected = end;
            blocks.is_last_open = false;
        });
        Ok(())
    }

    /// Adds the ids before `end`, removes the blocks that have left the window, and makes the
    /// others durable.
    fn save(&self, end: Position) -> Result<()> {
        let collecting = self.collecting.lock();
        self.collect(end)?;
        if let Some(group_bytes) = self.journal.partly_logged_bytes() {
            // Each change starts that group again, and wastes the room that cleaning has made for
            // it. So one change saves the ids of all the segments that it will take.
            if !self.with(|blocks| blocks.has_unsaved()) {
                return Ok(());
            }
            self.collect(end_of_room(&self.engine, end, 2 * group_bytes))?;
        }
        let start_ms = self.start_ms();
        let window_ms = millis(self.engine.policy().id_window);
        let steady_start_ms = self.engine.clock().steady_ms().saturating_sub_unsigned(window_ms);
        let needs_flush = self.with(|blocks| {
            blocks.expire(start_ms, steady_start_ms);
            blocks.write(&self.journal)?;
            Ok(blocks.needs_flush)
        })?;
        drop(collecting);
        if needs_flush {
            // Outside the lock, so that appends continue. Others flush what they write.
            self.journal.flush_and_publish()?;
            self.with(|blocks| blocks.needs_flush = false);
        }
        Ok(())
    }
}

/// Returns true if the queue of a message that another store has deleted has it at the same place.
fn is_in_place(engine: &Engine, topic: &str, Written { receipt, queue }: Written) -> bool {
    let Some(queue) = queue.and_then(|id| engine.queues().find(topic, id)) else { return false };
    let offset = receipt.queue_offset.get();
    let Ok(Some((_, entry))) = queue.next_entry(offset, offset.saturating_add(1)) else {
        return false;
    };
    entry.position == receipt.position
}

impl Hold for DeletedIds {
    fn holders(&self) -> Vec<Holder> {
        Vec::new()
    }

    fn catch_up(&self) {
        self.reserve_room();
        if self.is_writer()
            && let Err(error) = self.save(Position::ZERO)
        {
            log::debug!("cannot save the ids of deleted messages yet: {error}");
        }
    }

    fn before_deletion(&self, end: Position) -> Result<()> {
        if !self.is_writer() {
            return Ok(());
        }
        match self.save(end) {
            Err(error) if error.kind() == ErrorKind::Full && self.would_forget() => Err(error
                .with_advice(
                    "the oldest segment stays until its ids are saved: free space on the disk of \
                     the root, or shorten the option id_window",
                )),
            saved => self.excuse_lack_of_room(saved),
        }
    }
}

/// Returns the end of the segments from `start` on that take `bytes`, as far as no crash and no
/// failover can lose their records.
fn end_of_room(engine: &Engine, start: Position, bytes: u64) -> Position {
    let log = engine.log();
    let mut end = start;
    let mut room = 0;
    for segment in log.snapshot().segments() {
        if segment.base() >= start && room < bytes {
            room += segment.allocated_bytes();
            end = segment.end();
        }
    }
    end.min(log.flushed()).min(log.acknowledged_end())
}

/// The ids in memory.
#[derive(Debug, Default)]
struct Blocks {
    /// The blocks by number, oldest first. None is empty.
    all: BTreeMap<u64, Block>,
    /// The block of each id, and its index there.
    index: BTreeMap<Key, (u64, usize)>,
    /// Total length of the blocks.
    len: usize,
    /// The number of ids of delayed and prepared messages.
    parked: usize,
    /// The place of the last id that is no tombstone, unless it was removed.
    last_id: Option<(u64, usize)>,
    /// The numbers of the blocks that have to be written to the journal, or removed from it.
    changed: BTreeSet<u64>,
    needs_flush: bool,
    /// The last block takes further ids. One that was saved does not, or the log would get it
    /// again with each segment.
    is_last_open: bool,
    /// The ids of the records before this position were added.
    collected: Position,
    /// It was logged that there are too many ids.
    has_warned: bool,
}

#[derive(Debug)]
struct Block {
    ids: Vec<SavedId>,
    /// A steady time at which all of these messages were already stored.
    known_ms: i64,
}

impl Blocks {
    fn load(values: &Values, known_ms: i64) -> Self {
        let mut blocks = Self::default();
        for (name, value) in values.entries_from(Included(IDS)) {
            let Some(number) = name.strip_prefix(IDS) else { break };
            let Ok(number) = u64::from_str_radix(number, 16) else { continue };
            for saved in decode::<Vec<SavedId>>(value).unwrap_or_default() {
                blocks.push(number, saved, known_ms);
            }
        }
        blocks
    }

    fn get(&self, key: Key) -> Option<Entry> {
        let (number, at) = self.index.get(&key)?;
        Some(self.all[number].ids[*at].entry())
    }

    /// Like [`Blocks::get`], unless a tombstone has ended the id.
    fn find(&self, topic: &str, key: Key) -> Option<Entry> {
        let entry = self.get(key)?;
        let tombstone = tombstone_key(topic);
        let Some(end) = self.get(tombstone) else { return Some(entry) };
        let Written { receipt, queue } = entry.record;
        // A later parked message may still wait.
        let was_in_topic = queue.is_some() || receipt.position < end.record.receipt.position;
        if was_in_topic && self.index[&key] < self.index[&tombstone] { None } else { Some(entry) }
    }

    /// Ends the ids that a topic has here, but those of parked messages only before `parked_end`.
    fn add_tombstone(&mut self, topic: &str, parked_end: Position, steady_ms: i64, most: usize) {
        let Some(last_id) = self.last_id else { return };
        let key = tombstone_key(topic);
        let earlier = self.get(key).map(|entry| entry.record.receipt.position);
        if earlier >= Some(parked_end) && self.index[&key] > last_id {
            return;
        }
        let position = parked_end.max(earlier.unwrap_or(Position::ZERO));
        let receipt = Receipt::new(position..position, QueueOffset::ZERO, 0);
        // With this time, it leaves as soon as the ids before it have.
        let entry = Entry { record: Written { receipt, queue: Some(0) }, time_ms: 0 };
        self.append(SavedId::new(key, entry), steady_ms, most);
    }

    fn push(&mut self, number: u64, saved: SavedId, known_ms: i64) {
        let block = self.all.entry(number).or_insert(Block { ids: Vec::new(), known_ms });
        self.index.insert(saved.key(), (number, block.ids.len()));
        if !saved.is_tombstone() {
            self.last_id = Some((number, block.ids.len()));
        }
        self.parked += usize::from(saved.queue.is_none());
        block.ids.push(saved);
        block.known_ms = known_ms;
        self.len += 1;
    }

    /// Like [`Blocks::append`], unless the id is known.
    fn add(&mut self, key: Key, entry: Entry, steady_ms: i64, most: usize) {
        // A moved message is a copy of one that is known. So is one whose deletion has failed.
        if let Some(known) = self.get(key)
            && known.time_ms == entry.time_ms
            && known.record.queue == entry.record.queue
            && (entry.record.queue.is_none() || known.record.receipt == entry.record.receipt)
        {
            return;
        }
        self.append(SavedId::new(key, entry), steady_ms, most);
    }

    /// Adds an id, and removes the oldest ones if there are more than `most`.
    fn append(&mut self, saved: SavedId, steady_ms: i64, most: usize) {
        let number = match self.all.last_key_value() {
            Some((&last, block)) if self.is_last_open && block.ids.len() < BLOCK_IDS => last,
            Some((&last, _)) => last.saturating_add(1),
            None => 0,
        };
        self.push(number, saved, steady_ms);
        self.changed.insert(number);
        self.is_last_open = true;
        while self.len > most {
            self.remove_oldest();
            if !mem::replace(&mut self.has_warned, true) {
                log::warn!(
                    "more than {most} messages with ids were deleted within id_window, so the \
                     oldest ids may be forgotten: keep messages longer, or shorten id_window"
                );
            }
        }
    }

    /// Removes the blocks that have left the window. The steady time ends those that a wrong clock
    /// has dated years ahead.
    fn expire(&mut self, start_ms: i64, steady_start_ms: i64) {
        while let Some(oldest) = self.all.values().next() {
            let has_left = oldest.known_ms < steady_start_ms
                || oldest.ids.iter().all(|id| id.time_ms <= start_ms);
            if !has_left {
                break;
            }
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        let Some((number, block)) = self.all.pop_first() else { return };
        for (at, saved) in block.ids.iter().enumerate() {
            if self.index.get(&saved.key()) == Some(&(number, at)) {
                self.index.remove(&saved.key());
            }
            self.parked -= usize::from(saved.queue.is_none());
        }
        self.last_id.take_if(|(last, _)| *last == number);
        self.len -= block.ids.len();
        self.changed.insert(number);
    }

    /// Returns true if a crash may lose some of the ids.
    fn has_unsaved(&self) -> bool {
        let is_unwritten = self.changed.iter().any(|number| self.all.contains_key(number));
        is_unwritten || self.needs_flush && !self.all.is_empty()
    }

    fn write(&mut self, journal: &Journal) -> Result<()> {
        if self.changed.is_empty() {
            return Ok(());
        }
        let mut changes = Vec::new();
        for number in &self.changed {
            let value = self.all.get(number).map(|block| encode(&block.ids)).transpose()?;
            changes.push((format!("{IDS}{number:016x}"), value));
        }
        journal.write_for_cleaning(&mut changes)?;
        self.changed.clear();
        self.needs_flush = true;
        Ok(())
    }
}

/// Returns the key of the tombstone of a topic. No message has an empty id.
fn tombstone_key(topic: &str) -> Key {
    key(topic, "")
}

/// An id in a block (`FORMAT.md`, section 8). Differences are shorter than absolute values.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct SavedId {
    key: [[u8; 8]; 2],
    time_ms: i64,
    store_after_ms: i64,
    position: u64,
    len: u64,
    queue: Option<u32>,
    queue_offset: u64,
}

impl SavedId {
    fn new(key: Key, entry: Entry) -> Self {
        let Written { receipt, queue } = entry.record;
        Self {
            key: key.map(u64::to_be_bytes),
            time_ms: entry.time_ms,
            store_after_ms: receipt.store_ms.wrapping_sub(entry.time_ms),
            position: receipt.position.get(),
            len: receipt.end.since(receipt.position),
            queue,
            queue_offset: receipt.queue_offset.get(),
        }
    }

    fn key(&self) -> Key {
        self.key.map(u64::from_be_bytes)
    }

    fn is_tombstone(&self) -> bool {
        self.len == 0
    }

    fn entry(&self) -> Entry {
        let positions =
            Position::new(self.position)..Position::new(self.position.saturating_add(self.len));
        let store_ms = self.time_ms.wrapping_add(self.store_after_ms);
        let receipt = Receipt::new(positions, QueueOffset::new(self.queue_offset), store_ms);
        Entry { record: Written { receipt, queue: self.queue }, time_ms: self.time_ms }
    }
}
