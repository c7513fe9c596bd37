//! Jobs and dead letters that were corrupt when cleaning has moved them (`docs/design/damage.md`).
//!
//! Such a copy is a valid record, so nothing in the engine takes it for damage. A *note* follows
//! it, which says where a backup has the intact bytes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::engine::damage::describe_damage;
use spanlog_engine::error::Result;
use spanlog_engine::log::Damaged;
use spanlog_engine::maintenance::heal::read_deleted;
use spanlog_engine::read::{MOVED_TOPIC, ReadLimits, read_queue};
use spanlog_engine::record::{Message, MessageView};

use crate::cursor::cursors::Cursors;
use crate::cursor::entry::Entry;
use crate::cursor::moved::{Place, copies};
use crate::cursor::notes::{has_notes, read_notes};
use crate::cursor::vacate::{Lane, moved_lanes, pieces};

/// An unfinished job or a dead letter with a corrupt copy.
struct CorruptJob {
    entry: Arc<Entry>,
    lane: Lane,
    offset: u64,
}

/// A corrupt copy that is still needed.
struct CorruptCopy {
    /// The positions of the record from which it was made.
    source: Range<Position>,
    jobs: Vec<CorruptJob>,
}

impl Cursors {
    /// Returns the corrupt copies that a cursor still needs, with the ids of their directories.
    pub fn corrupt_copies(&self) -> Vec<(u64, Damaged)> {
        let engine = &self.engine;
        let mut report = Vec::new();
        let Some(queue) = copies(engine) else { return report };
        // A report must not wait for a disk, which then has an alarm of its own.
        if !has_notes(engine) || may_hang(engine) {
            return report;
        }
        for copy in self.find_corrupt().into_keys() {
            if let Ok(Some((_, found))) = queue.next_entry(copy, copy + 1) {
                let reason = "a job was corrupt when it was moved here: restore or purge it";
                report.extend(describe_damage(engine, found.position..found.end(), reason));
            }
        }
        report
    }

    /// Gives those jobs the intact records that the backup at `path` has, durably, and returns the
    /// number of these. The others stay in the report. Requires: cleaning does not run.
    pub fn heal_copies(&self, path: &Path) -> u64 {
        // Only the leader or the source can append.
        if self.journal.is_followed() || self.engine.lineage().is_backup() {
            return 0;
        }
        let mut healed = 0;
        for (copy, corrupt) in self.find_corrupt() {
            match self.heal_copy(path, copy, corrupt) {
                Ok(is_healed) => healed += u64::from(is_healed),
                Err(error) => log::warn!("cannot restore a moved job: {error}"),
            }
        }
        self.wake_all();
        healed
    }

    /// Returns false if the backup lacks the record.
    fn heal_copy(&self, path: &Path, copy: u64, corrupt: CorruptCopy) -> Result<bool> {
        let engine = &self.engine;
        let term = self.journal.term();
        let one = ReadLimits::new().max_messages(1);
        let batch = read_queue(engine, (MOVED_TOPIC, 0), QueueOffset::new(copy), one)?;
        let Some(stored) = batch.get(0) else { return Ok(false) };
        let found = read_deleted(engine, path, corrupt.source, stored.decode()?.stored_body())?;
        let Some(record) = found.as_ref().and_then(|bytes| record_of(bytes, &corrupt.jobs[0]))
        else {
            return Ok(false);
        };
        let mut message = Message::new(MOVED_TOPIC, 0, record.bytes());
        message.born_ms = Some(record.store_ms());
        let new = append_durably(engine, &message, stored.position())?;
        for CorruptJob { entry, lane, offset } in corrupt.jobs {
            let mut state = entry.state();
            self.journal.check_term(term, Ok(()))?;
            let moved = lane.moved(&mut state);
            // It may have been purged meanwhile.
            if moved.place(offset) == Place::Copy(copy) {
                moved.insert(offset, new);
                entry.save(&mut state)?;
            }
        }
        self.make_durable().map(|()| true)
    }

    /// Returns the corrupt copies that are still needed, by their offsets. Leaves out the cursors
    /// that cannot be read, which is reported otherwise.
    fn find_corrupt(&self) -> BTreeMap<u64, CorruptCopy> {
        let mut found = BTreeMap::new();
        let notes = read_notes(&self.engine);
        for entry in self.all_current().unwrap_or_default() {
            for lane in moved_lanes(&entry) {
                for piece in pieces(&self.engine, &entry, lane).unwrap_or_default() {
                    let Some(offsets) = piece.copies() else { continue };
                    for (&copy, source) in notes.range(offsets.clone()) {
                        let offset = piece.offsets.start + (copy - offsets.start);
                        let empty = CorruptCopy { source: source.clone(), jobs: Vec::new() };
                        let job = CorruptJob { entry: Arc::clone(&entry), lane, offset };
                        found.entry(copy).or_insert(empty).jobs.push(job);
                    }
                }
            }
        }
        found
    }
}

/// Returns true if the root or a directory does not answer.
fn may_hang(engine: &Engine) -> bool {
    let drives = engine.directories().drives();
    let directories = engine.directories().registry().directories;
    drives.root_failure().is_some() || directories.iter().any(|row| drives.hangs(row.id))
}

/// Returns the record of `job`, given valid `bytes` that are either that or an earlier copy of it.
fn record_of<'a>(bytes: &'a [u8], job: &CorruptJob) -> Option<MessageView<'a>> {
    let mut view = MessageView::parse(bytes).ok()?;
    if view.topic() == MOVED_TOPIC {
        view = MessageView::parse(view.stored_body()).ok()?;
    }
    let (topic, queue) = job.lane.queue(&job.entry);
    let is_same = view.topic() == topic && view.queue() == queue;
    (is_same && view.queue_offset().get() == job.offset && view.verify().is_ok()).then_some(view)
}

/// Appends a copy that takes the place of the one at `old`, and returns its offset.
fn append_durably(engine: &Engine, message: &Message<'_>, old: Position) -> Result<u64> {
    let start = engine.log().appended();
    let receipt = engine.write_ending(message, old)?;
    // A cursor may only refer to a copy that is durable, and that its workers can read.
    let end = engine.log().appended();
    engine.make_visible(end)?;
    engine.log().flush_range(start..end)?;
    Ok(receipt.queue_offset.get())
}
