//! Makes a restored segment a part of the log.
//!
//! The indexes are changed first, while the segment is still lost: entries may point into a lost
//! range. A crash therefore leaves either a lost segment or a restored one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::ChangeGuard;
use crate::engine::Engine;
use crate::engine::background::Checkpointer;
use crate::engine::losses::LossList;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::index::checkpoint::QueueName;
use crate::index::consume_queue::{ConsumeQueue, IndexEntry};
use crate::log::copy_prefix;
use crate::maintenance::loss::draft::Draft;

/// The offsets of messages that get new index entries, in order, with these entries.
pub(super) type NewEntries = Vec<(u64, IndexEntry)>;

/// A draft of a lost segment, and how it differs from what the indexes say.
#[derive(Debug)]
pub(super) struct Restored {
    pub(super) draft: Draft,
    /// The queues that may have had messages in it. Their new entries replace fillers.
    pub(super) queues: BTreeMap<QueueName, NewEntries>,
    /// The ranges in which no record is at the position of an old entry, in order.
    pub(super) changed: Vec<Range<Position>>,
    /// The position and a key's hash of the first and of the last record with keys.
    pub(super) keys: Option<[(Position, u32); 2]>,
    /// Number of messages that were lost.
    pub(super) messages: u64,
}

/// The entries of a queue from offset `first` on, as they have to be. `None` stands for a filler.
#[derive(Debug)]
struct Change<'a> {
    queue: &'a ConsumeQueue,
    first: u64,
    entries: Vec<Option<IndexEntry>>,
    /// An entry pointed to a record that the segment lacks.
    has_orphans: bool,
    is_changed: bool,
}

impl Restored {
    /// Notes that the old entries in `range` are wrong.
    pub(super) fn add_changed(&mut self, range: Range<Position>) {
        match self.changed.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ if range.is_empty() => {}
            _ => self.changed.push(range),
        }
    }

    /// Adds the segment to the log, and returns true. It replaces one that was restored in
    /// part only if it has all of its messages, and more. Sets `lacks_keys` if the key index has to
    /// be rebuilt afterwards.
    pub(super) fn install(mut self, engine: &Engine, lacks_keys: &mut bool) -> Result<bool> {
        let positions = self.draft.positions();
        self.add_changed(self.draft.end..positions.end);
        let is_prefix = self.draft.prefix_end.is_some();
        if is_prefix {
            let store_ms = self.draft.last.map_or(engine.clock.now_ms(), |(_, store_ms)| store_ms);
            self.draft.fill_to(positions.end, store_ms)?;
        }
        let mut changes = Vec::new();
        let queues: Vec<_> = self
            .queues
            .iter()
            .map(|(name, new)| (engine.queues.find(&name.0, name.1), new))
            .collect();
        for (queue, new) in &queues {
            if let Some(queue) = queue {
                changes.push(self.change(queue, new)?);
            }
        }
        let old = engine.log.snapshot().find(positions.start).cloned();
        let has_orphans = changes.iter().any(|change| change.has_orphans);
        if old.is_some() && !is_prefix && (has_orphans || self.messages == 0) {
            return Ok(false);
        }
        let mut keys = self.keys.iter().flatten();
        // The key index may also have entries for messages of deleted topics, which do not return.
        let has_keys = changes.iter().all(|change| !change.is_changed)
            && engine.queues.deletions().is_empty()
            && keys.all(|&(position, hash)| engine.keys.contains(hash, position).unwrap_or(false));
        let last = self.draft.last;
        let segment = self.draft.finish()?;
        engine.directories.exclusively(|guard| {
            let registry = engine.directories.registry();
            if !registry.find(segment.directory()).is_some_and(|target| target.is_online()) {
                let text = "the directory of the restored segment was removed or is offline";
                return Err(Error::new(ErrorKind::Offline, text).at(segment.path()));
            }
            check_no_other_file(engine, positions.start, old.as_deref())?;
            if !has_keys && engine.keys.is_writable() && !std::mem::replace(lacks_keys, true) {
                engine.keys.set_stale(true);
                Checkpointer::new(engine).rebuild_keys()?;
            }
            let _list = LossList::lock(engine);
            let outcome = if is_prefix {
                restore_prefix(engine, &segment, &changes, last)
            } else {
                switch_to_restored(engine, guard, &segment, old.as_ref(), &changes, last)
            };
            engine.losses.count_change();
            outcome
        })
    }

    fn is_changed_at(&self, position: Position) -> bool {
        let at = self.changed.partition_point(|range| range.end <= position);
        at < self.changed.len() && self.changed[at].start <= position
    }

    fn change<'a>(&self, queue: &'a ConsumeQueue, new: &NewEntries) -> Result<Change<'a>> {
        let offsets = new.first().zip(new.last()).map(|(first, last)| first.0..last.0 + 1);
        let (first, mut entries) = queue.entries_for(&self.draft.positions(), offsets)?;
        let mut has_orphans = false;
        for entry in &mut entries {
            if let Some(old) = entry
                && self.is_changed_at(old.position)
            {
                *entry = None;
                has_orphans = true;
            }
        }
        for &(offset, entry) in new {
            entries[(offset - first) as usize] = Some(entry);
        }
        let is_changed = has_orphans || !new.is_empty();
        Ok(Change { queue, first, entries, has_orphans, is_changed })
    }
}

/// Fails if a directory has a file of the segment at `base`, other than `old`. It may have more
/// messages than the backup, and the next opening could not choose between the two.
fn check_no_other_file(engine: &Engine, base: Position, old: Option<&Segment>) -> Result<()> {
    let mut files = engine.directories.drives().files_of(base)?;
    if let Some(old) = old {
        files.retain(|found| found.path != old.path());
    }
    let Some(other) = files.first() else { return Ok(()) };
    let text = "a directory of the store has a file of a lost segment: reopen the store to \
                use that file, or move it away, and restore again";
    Err(Error::new(ErrorKind::Invalid, text).at(&other.path))
}

/// Replaces `old` by `segment`, whose `last` record has this position and store time.
fn switch_to_restored(
    engine: &Engine,
    guard: &ChangeGuard<'_>,
    segment: &Arc<Segment>,
    old: Option<&Arc<Segment>>,
    changes: &[Change<'_>],
    last: Option<(Position, i64)>,
) -> Result<bool> {
    let positions = segment.base()..segment.end();
    if let Some(old) = old {
        // It is lost again for a moment. The backup has all of its messages.
        let lost = positions.start.get()..positions.end.get();
        let lost = std::slice::from_ref(&lost);
        guard.save_registry(|registry| registry.add_lost(lost))?;
        let Some(old) = engine.log.snapshot().find(old.base()).cloned() else { return Ok(false) };
        old.remove_durably()?;
        engine.log.remove_lost(|other| other.base() == old.base());
    }
    change_queues(engine, &positions, changes, last)?;
    engine.directories.drives().link_durably(segment)?;
    let is_inserted = engine.log.install(segment, None);
    if !is_inserted {
        // Retention has passed it.
        segment.remove_durably()?;
    }
    Ok(is_inserted)
}

/// Like [`switch_to_restored`], for a `draft` that has only the lost prefix of its segment.
fn restore_prefix(
    engine: &Engine,
    draft: &Arc<Segment>,
    changes: &[Change<'_>],
    last: Option<(Position, i64)>,
) -> Result<bool> {
    let base = draft.base();
    let snapshot = engine.log.snapshot();
    let Some((segment, prefix)) = snapshot.find(base).zip(snapshot.prefix_at(base)) else {
        return Ok(false);
    };
    change_queues(engine, &prefix.range, changes, last)?;
    copy_prefix(&engine.directories, draft, segment, prefix.range.end..prefix.range.end)?;
    segment.close_file();
    engine.log.segments.write().set_prefix(base, None);
    Ok(true)
}

/// Gives the queues their entries for the restored `positions`.
fn change_queues(
    engine: &Engine,
    positions: &Range<Position>,
    changes: &[Change<'_>],
    last: Option<(Position, i64)>,
) -> Result<()> {
    let mut starts_earlier = false;
    let indexing = engine.indexer.lock();
    for Change { queue, first, entries, is_changed, .. } in changes {
        if *is_changed {
            queue.replace_entries(*first, entries, positions)?;
        }
        if let Some(at) = entries.iter().position(Option::is_some) {
            starts_earlier |= queue.lower_min(first + at as u64);
        }
    }
    drop(indexing);
    if starts_earlier {
        engine.queues.raise_min(engine.log.start())?;
    }
    let has_other_last = last.is_some_and(|last| engine.indexer.restore_last(positions.end, last));
    if starts_earlier || has_other_last {
        Checkpointer::new(engine).write(false)?;
    }
    Ok(())
}
