//! The changes of the journal as records of the log (`FORMAT.md`, section 8).
//!
//! Changes that are written together form a *group*, which is applied as a whole or not at all. It
//! is cut into parts that fit into a record. The body of each is a byte with flags and the part.

use std::collections::BTreeSet;
use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::engine::append::write_changes;
use spanlog_engine::engine::changes::JOURNAL_TOPIC;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::log::Purpose;
use spanlog_engine::read::{ReadLimits, Stored, read_queue};

use crate::journal::content::{Content, MAX_REMEMBERED_KEYS};
use crate::journal::format::{Change, EVERYTHING, decode_changes, put_change};

/// The key of an entry that marks a map which lacks changes. The next copy of a whole map removes
/// it.
pub(super) const INCOMPLETE: &str = "$incomplete";

const FIRST: u8 = 1;
const LAST: u8 = 2;

/// Maximum length of a part.
const MAX_PART_BYTES: u64 = 256 << 10;

/// A part of this length fits every store: it is a quarter of the shortest segment.
const MIN_PART_BYTES: usize = 1 << 10;

/// Returns the maximum length of a part in this store.
fn max_part_bytes(engine: &Engine) -> usize {
    MAX_PART_BYTES.min(engine.directories().segment_limit() / 4) as usize
}

/// Returns the offset of the next record of changes.
pub(super) fn next_offset(engine: &Engine) -> u64 {
    let Some(queue) = engine.queues().find(JOURNAL_TOPIC, 0) else { return 0 };
    queue.next().max(queue.bounds().max.get())
}

/// A group that is being written. It is encoded part by part, because it may be the whole map.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    /// A byte for the flags, and the encoded changes that come next.
    bytes: Vec<u8>,
    /// The offset after the last part that the log has, or 0 if it has none.
    next: u64,
    interrupted: Option<Interrupted>,
}

/// Where a group continues after an error. Starting it again whenever the map changes would use up
/// the room that cleaning makes for it.
#[derive(Debug)]
struct Interrupted {
    /// Whether it has the whole map.
    is_whole: bool,
    /// The last key that was encoded, or `None` if all were.
    last_key: Option<String>,
    /// The keys up to that one that have changed since. The group gets them again.
    changed: BTreeSet<String>,
}

impl Interrupted {
    fn has_passed(&self, key: &str) -> bool {
        self.last_key.as_deref().is_none_or(|last| key <= last)
    }
}

impl Outgoing {
    /// Writes the changes of `content` that the log lacks, and returns the offset after their last
    /// part. After an error, for example while cleaning makes room, the next call continues.
    /// Requires: [`Outgoing::note`] or [`Outgoing::clear`] was called if `content` has changed.
    pub fn write(&mut self, engine: &Engine, content: &Content, purpose: Purpose) -> Result<u64> {
        // Takes a lock, which most groups are too short to need.
        let mut part_bytes = None;
        if self.interrupted.is_some() {
            self.resume(engine, content, purpose)?;
        }
        if self.interrupted.is_none() {
            self.bytes.clear();
            self.bytes.push(0);
        }
        content.visit_unlogged(|key, value| {
            if self.interrupted.as_ref().is_some_and(|earlier| earlier.has_passed(key)) {
                return Ok(());
            }
            put_change(&mut self.bytes, key, value);
            if self.bytes.len() - 1 <= MIN_PART_BYTES {
                return Ok(());
            }
            let part_bytes = *part_bytes.get_or_insert_with(|| max_part_bytes(engine));
            self.write_full_parts(engine, part_bytes, purpose)
                .inspect_err(|_| self.interrupt(content, Some(key)))
        })?;
        if let Err(error) = self.write_part(engine, 0..self.bytes.len() - 1, LAST, purpose) {
            self.interrupt(content, None);
            return Err(error);
        }
        let next = self.next;
        self.clear();
        Ok(next)
    }

    /// Records that the changes up to `last_key` were encoded when a part could not be written.
    #[cold]
    fn interrupt(&mut self, content: &Content, last_key: Option<&str>) {
        if self.next == 0 {
            return self.clear();
        }
        self.interrupted = Some(Interrupted {
            is_whole: content.is_all_unlogged(),
            last_key: last_key.map(str::to_owned),
            changed: BTreeSet::new(),
        });
    }

    /// Adds the keys that have changed since the group was interrupted, or forgets the group if it
    /// cannot continue.
    #[cold]
    fn resume(&mut self, engine: &Engine, content: &Content, purpose: Purpose) -> Result<()> {
        let is_whole = self.interrupted.as_ref().is_some_and(|earlier| earlier.is_whole);
        if is_whole != content.is_all_unlogged() || self.next != next_offset(engine) {
            self.clear();
            return Ok(());
        }
        let part_bytes = max_part_bytes(engine);
        loop {
            self.write_full_parts(engine, part_bytes, purpose)?;
            let key = self.interrupted.as_mut().and_then(|earlier| earlier.changed.pop_first());
            let Some(key) = key else { return Ok(()) };
            put_change(&mut self.bytes, &key, content.values().get(&key));
        }
    }

    /// Writes the encoded changes, except for at most one part.
    fn write_full_parts(
        &mut self,
        engine: &Engine,
        part_bytes: usize,
        purpose: Purpose,
    ) -> Result<()> {
        let mut done = 0;
        let mut outcome = Ok(());
        while self.bytes.len() - 1 - done > part_bytes {
            outcome = self.write_part(engine, done..done + part_bytes, 0, purpose);
            if outcome.is_err() {
                break;
            }
            done += part_bytes;
        }
        self.bytes.drain(..done);
        outcome
    }

    /// Writes a range of the encoded changes.
    #[inline]
    fn write_part(
        &mut self,
        engine: &Engine,
        part: Range<usize>,
        flags: u8,
        purpose: Purpose,
    ) -> Result<()> {
        // The flags replace the last byte of the previous part, so that nothing is copied.
        self.bytes[part.start] = if self.next == 0 { flags | FIRST } else { flags };
        let receipt = write_changes(engine, &self.bytes[part.start..=part.end], purpose)?;
        self.next = receipt.queue_offset.get() + 1;
        Ok(())
    }

    /// Called with each change of the map that the log lacks.
    #[inline]
    pub fn note(&mut self, changes: &[Change]) {
        if self.interrupted.is_some() {
            self.add_changed(changes);
        }
    }

    #[cold]
    fn add_changed(&mut self, changes: &[Change]) {
        let Some(earlier) = &mut self.interrupted else { return };
        for (key, _) in changes {
            if key == EVERYTHING || earlier.changed.len() > MAX_REMEMBERED_KEYS {
                return self.clear();
            }
            if earlier.has_passed(key) {
                earlier.changed.insert(key.clone());
            }
        }
    }

    /// Forgets the group. Readers ignore its parts, unless the last one was written.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(MAX_PART_BYTES as usize);
        self.next = 0;
        self.interrupted = None;
    }
}

/// Reads groups from the log.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    /// Offset of the next record to read.
    next: u64,
    /// The parts of a group whose last one was not read yet.
    parts: Option<Vec<u8>>,
}

impl Incoming {
    /// Starts to read at the offset `next`.
    pub fn at(next: u64) -> Self {
        Self { next, parts: None }
    }

    /// Calls `apply` with each group that can be read now, and the offset after it. `None` stands
    /// for groups that are deleted, lost or offline: the file has them, unless the power failed as
    /// well.
    pub fn read(
        &mut self,
        engine: &Engine,
        mut apply: impl FnMut(Option<Vec<Change>>, u64),
    ) -> Result<()> {
        let Some(queue) = &engine.queues().find(JOURNAL_TOPIC, 0) else { return Ok(()) };
        if let Err(error) = engine.index_queue(queue, u64::MAX) {
            log::debug!("the latest changes of cursors and state are not readable yet: {error}");
        }
        let end = queue.bounds().max.get();
        let mut limits = ReadLimits::new();
        while self.next < end {
            let from = QueueOffset::new(self.next);
            let batch = match read_queue(engine, (JOURNAL_TOPIC, 0), from, limits) {
                Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline) => {
                    if limits.max_messages == 1 {
                        log::warn!("skipping changes of cursors and state: {error}");
                        *self = Self::at(self.next + 1);
                        apply(None, self.next);
                    }
                    limits.max_messages = 1;
                    continue;
                }
                other => other?,
            };
            for stored in &batch {
                let offset = stored.queue_offset().get();
                if offset > self.next {
                    apply(None, offset);
                }
                match self.add(&stored) {
                    Ok(None) => {}
                    Ok(Some(changes)) => apply(Some(changes), self.next),
                    Err(error) => {
                        log::warn!("skipping changes of cursors and state: {error}");
                        apply(None, self.next);
                    }
                }
            }
            if self.next < batch.next().get() {
                *self = Self::at(batch.next().get());
                apply(None, self.next);
            }
            if self.next == from.get() {
                // The rest is not visible yet.
                break;
            }
        }
        Ok(())
    }

    /// Adds a record, and returns the group that it completes.
    fn add(&mut self, stored: &Stored<'_>) -> Result<Option<Vec<Change>>> {
        let offset = stored.queue_offset().get();
        let earlier = self.parts.take();
        let is_consecutive = offset == self.next;
        self.next = offset + 1;
        let view = stored.decode_verified()?;
        let Some((&flags, part)) = view.stored_body().split_first() else { return Ok(None) };
        let mut parts = if flags & FIRST != 0 {
            Vec::new()
        } else if is_consecutive && let Some(earlier) = earlier {
            earlier
        } else {
            return Ok(None);
        };
        parts.extend(part);
        if flags & LAST == 0 {
            self.parts = Some(parts);
            return Ok(None);
        }
        Ok(decode_changes(&parts))
    }
}

/// Returns the changes that take the place of missing ones. Only a node records the gap, because
/// it can get them from another one.
pub(super) fn gap(engine: &Engine) -> Vec<Change> {
    if !engine.log().acks().are_required() {
        return Vec::new();
    }
    vec![(INCOMPLETE.to_owned(), Some(Vec::new()))]
}
