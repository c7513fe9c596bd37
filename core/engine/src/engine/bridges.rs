//! Closes the ranges that recovery has bridged, once their disks are back or abandoned.
//!
//! Each file that was missing is *sealed*. When no part of the range is offline any more, its
//! records replace the placeholders of the queues. The registry lists what is left of both steps.

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

use super::Engine;
use super::backfill::{finish_backfill, readable_skipped};
use super::background::Checkpointer;
use super::damage::examine_skipped;
use super::losses::{LossList, announce_return, offline_gaps};
use crate::base::offsets::Position;
use crate::directory::{ChangeGuard, Directories, Registry, Removal, call_limit, read_marker};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::is_moving;
use crate::files::segment::{PrefixState, Segment, SegmentLocation};
use crate::files::{BRIDGES, SAVED, private_dir};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::IndexEntry;
use crate::index::consume_queue::placeholders::{Absence, resolve};
use crate::log::{LogState, Sealed, seal, seal_copy};
use crate::record::MessageView;

/// Applies a change to the registry, durably.
pub(crate) type SaveRegistry<'a> = dyn Fn(&dyn Fn(&mut Registry)) -> Result<()> + 'a;

/// Returns the ranges for which the queues have placeholders.
#[must_use]
pub fn bridged_ranges(engine: &Engine) -> Vec<Range<Position>> {
    let ranges = engine.directories.registry().bridged.into_iter();
    ranges.map(|range| Position::new(range.start)..Position::new(range.end)).collect()
}

/// Returns the end of the last of the [`bridged_ranges`], or 0.
#[must_use]
pub fn bridged_end(engine: &Engine) -> Position {
    bridged_ranges(engine).iter().map(|range| range.end).max().unwrap_or_default()
}

/// Returns the offsets at which the queues have continued after each bridged range, oldest first.
/// The position of a table is the last one of its range, and the log was durable up to its start.
pub(crate) fn read_bridges(directories: &Directories) -> Result<Vec<OffsetTable>> {
    let path = private_dir(directories.drives().root()).join(BRIDGES);
    let bytes = directories.root_disk().read(&path)?.unwrap_or_default();
    let registry = directories.registry();
    let mut tables = OffsetTable::decode_all(&bytes);
    tables.retain(|table| registry.is_bridged(table.position));
    Ok(tables)
}

/// Seals the files that are back, and adds them to the log of an open `engine`. Returns true if the
/// registry has changed. After an error, the next call tries again.
pub(crate) fn seal_returned(
    directories: &Directories,
    save: &SaveRegistry<'_>,
    engine: Option<&Engine>,
) -> bool {
    let mut is_changed = false;
    for range in directories.registry().unsealed {
        match seal_range(directories, &range, save, engine) {
            Ok(is_done) => is_changed |= is_done,
            Err(error) => log::debug!("cannot seal the positions {range:?} yet: {error}"),
        }
    }
    is_changed
}

fn seal_range(
    directories: &Directories,
    range: &Range<u64>,
    save: &SaveRegistry<'_>,
    engine: Option<&Engine>,
) -> Result<bool> {
    let base = Position::new(range.end.saturating_sub(directories.segment_len()));
    let from = base.max(Position::new(range.start));
    // Before and after the search, during which a directory may come or go.
    let may_be_offline = || !directories.registry().missing_with(base).is_empty();
    let was_offline = may_be_offline();
    let file = unsealed_file(directories, base)?;
    if file.is_none() && (was_offline || may_be_offline()) {
        return Ok(false);
    }
    let ends = read_bridges(directories)?.into_iter().find(|table| from <= table.position);
    let durable = from..ends.as_ref().map_or(from, |table| table.start.max(from));
    if let Some(mut found) = file {
        let segment = directories.segment(found.clone());
        if let Sealed::NeedsCopy(end) = seal_file(directories, &segment, durable, ends)? {
            let Some(engine) = engine else { return Ok(false) };
            found = seal_copy(&engine.log, &segment, end, private_dir(&engine.root).join(SAVED))?;
        }
        if let Some(engine) = engine {
            install_sealed(engine, found)?;
        }
        save(&|registry| registry.unsealed.retain(|other| other != range))?;
    } else if durable.end == base {
        // The crash has probably come before the name of the file was durable.
        save(&|registry| registry.add_lost(slice::from_ref(range)))?;
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Returns the file of the segment at `base`, unless it is in a missing directory or in none.
pub(crate) fn unsealed_file(
    directories: &Directories,
    base: Position,
) -> Result<Option<SegmentLocation>> {
    let registry = directories.registry();
    let mut files = directories.drives().files_of(base)?;
    files.retain(|found| found.len > 0);
    // As at an opening, a complete copy replaces all other files.
    if let Some(copy) = files.iter().rfind(|found| is_moving(&found.path)) {
        files = vec![copy.clone()];
    }
    match files.pop() {
        Some(found) if found.len != registry.segment_len || !files.is_empty() => {
            let text = "the segment has another length, or a second file";
            Err(Error::new(ErrorKind::Corrupt, text).at(&found.path))
        }
        found => Ok(found),
    }
}

fn seal_file(
    directories: &Directories,
    segment: &Arc<Segment>,
    durable: Range<Position>,
    ends: Option<OffsetTable>,
) -> Result<Sealed> {
    // A power failure can keep a record that was not flushed, and lose its ceiling.
    let conflicts = move |view: &MessageView<'_>| {
        let Some(ends) = &ends else { return false };
        let bounds = ends.queues.get(&(view.topic().to_owned(), view.queue()));
        view.has_index_entry() && bounds.is_none_or(|bounds| bounds.max <= view.queue_offset())
    };
    let drives = directories.drives();
    let root = directories.root_disk();
    let dir = private_dir(drives.root()).join(SAVED);
    let disk = drives.disk_of(segment.directory());
    let sealed = Arc::clone(segment);
    let drive = drives.drive(segment.directory()).expect("the directories do not change meanwhile");
    drive.call_within(call_limit(segment.len_bytes()), move || {
        let parent = sealed.path().parent().expect("a segment file is in a directory");
        let is_writable = sealed.is_writable() && !disk.is_read_only(parent);
        let outcome = seal(&sealed, is_writable, durable, &conflicts, (root.as_ref(), &dir))?;
        let synced = disk.sync_dir(parent);
        // A file system that is read-only has nothing to write.
        if is_writable || !disk.is_read_only(parent) {
            synced?;
        }
        Ok(outcome)
    })
}

/// Like [`finish_backfill`], also for skipped ranges that are no longer damaged. Then closes the
/// bridges that have waited for skipped ranges, whoever has indexed those.
pub fn index_older_messages(engine: &Engine) -> Result<()> {
    if !engine.options.read_only {
        let now_ms = engine.clock.steady_ms();
        examine_skipped(engine, |skipped| engine.log.damage.is_due(skipped.start, now_ms));
    }
    finish_backfill(engine)?;
    try_close_bridges(engine);
    Ok(())
}

/// Like [`close_bridges`], unless the directories are being changed. Only logs an error.
pub(crate) fn try_close_bridges(engine: &Engine) {
    if bridged_end(engine) > Position::ZERO
        && let Some(change) = engine.directories.try_change()
        && let Err(error) = close_bridges(engine, &change)
    {
        log::debug!("cannot index the records that were missing after a crash yet: {error}");
    }
}

/// Takes both steps for each bridged range, as far as the disks allow that.
pub(crate) fn close_bridges(engine: &Engine, change: &ChangeGuard<'_>) -> Result<()> {
    let log = &engine.log;
    let directories = &engine.directories;
    let is_usable = matches!(log.status.state(), LogState::Writable | LogState::Following);
    if !is_usable || engine.checkpoints.built_with_gaps() {
        return Ok(());
    }
    let save = |edit: &dyn Fn(&mut Registry)| change.save_registry(edit);
    if seal_returned(directories, &save, Some(engine)) {
        announce_return(engine);
    }
    for bridged in directories.registry().bridged {
        let range = Position::new(bridged.start)..Position::new(bridged.end);
        let is_within = |gap: &Range<Position>| gap.start < range.end && range.start < gap.end;
        // The placeholders of a backfill may stand for records on either side of its start.
        if is_preceded(engine, &range) || offline_gaps(engine).iter().any(is_within) {
            continue;
        }
        examine_skipped(engine, |skipped| skipped.start < range.start && range.start < skipped.end);
        if is_preceded(engine, &range) {
            continue;
        }
        if log.start() < range.end {
            index_bridged(engine, &range)?;
        }
        change.save_registry(|registry| {
            registry.bridged.retain(|other| *other != bridged);
            registry.unsealed.retain(|part| !bridged.contains(&part.start));
        })?;
        announce_return(engine);
        if bridged_end(engine) == Position::ZERO {
            drop(engine.disk.remove(&private_dir(&engine.root).join(BRIDGES)));
        }
    }
    Ok(())
}

/// Returns true if a skipped range that begins before the end of `bridged` waits to be indexed.
fn is_preceded(engine: &Engine, bridged: &Range<Position>) -> bool {
    readable_skipped(engine).first().is_some_and(|skipped| skipped.start < bridged.end)
}

fn install_sealed(engine: &Engine, found: SegmentLocation) -> Result<()> {
    let drives = engine.directories.drives();
    let disk = drives.disk_of(found.directory);
    let file = found.clone();
    let mut prefix = drives.call(found.directory, move || read_marker(disk.as_ref(), &file))?;
    let lost = engine.directories.registry().lost_positions();
    if let Some(prefix) = &mut prefix
        && lost.iter().any(|lost| lost.contains(&found.base))
    {
        prefix.state = PrefixState::Lost;
    }
    let segment = engine.directories.segment(found);
    if !engine.log.install_without(&segment, None, prefix) && segment.end() <= engine.log.start() {
        drives.remove_later(segment.directory(), segment.path(), Removal::Expired);
    }
    Ok(())
}

/// Replaces the placeholders that point into `range`.
fn index_bridged(engine: &Engine, range: &Range<Position>) -> Result<()> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    let mut last = None;
    let skipped = engine.log.walk(range.start..range.end.min(engine.indexed()), &mut |view| {
        last = Some((view.position(), view.store_ms()));
        if view.has_index_entry()
            && let Some(queue) = engine.queues.find(view.topic(), view.queue())
        {
            let entry = IndexEntry::of(view, &engine.options.delay_levels);
            found.entry(queue.number()).or_default().push((view.queue_offset().get(), entry));
        }
    })?;
    let absence = if skipped.is_empty() { Absence::Unused } else { Absence::Lost };
    if let Some(error) = skipped.into_iter().find(|error| error.kind() == ErrorKind::Offline) {
        return Err(error);
    }
    if absence == Absence::Lost {
        // The fillers will no longer show where the lost messages were.
        LossList::lock(engine).save()?;
    }
    Checkpointer::new(engine).write(false)?;
    for queue in engine.queues.all() {
        let entries = found.remove(&queue.number()).unwrap_or_default();
        resolve(&queue, range, &entries, absence)?;
        // Retention may have passed the placeholders, and not yet all their records.
        if let Some(&(first, _)) = entries.first() {
            queue.lower_min(first.max(queue.first_in_files()?));
        }
    }
    // The offset table is only valid with the true last record.
    let is_at_end = engine.indexer.progress().1.is_some_and(|(at, _)| range.contains(&at));
    if is_at_end && last.is_none() {
        last = record_before(engine, range.start)?;
    }
    if let Some(last) = last {
        engine.indexer.restore_last(range.end, last);
    }
    engine.queues.raise_min(engine.log.start())?;
    Checkpointer::new(engine).write(false)
}

/// Returns the position and the store time of the last record in the segment before `end`.
fn record_before(engine: &Engine, end: Position) -> Result<Option<(Position, i64)>> {
    let len = engine.options.segment_size;
    let base = Position::new(end.get().saturating_sub(1) / len * len);
    let mut last = None;
    engine.log.walk(base..end, &mut |view| last = Some((view.position(), view.store_ms())))?;
    Ok(last)
}

/// Like [`close_bridges`], for a caller that needs the true entries of the records in `needed`.
///
/// # Errors
/// `Offline` if placeholders remain for one of those ranges.
pub(crate) fn require_no_bridge(engine: &Engine, needed: &[Range<Position>]) -> Result<()> {
    engine.directories.exclusively(|change| close_bridges(engine, change))?;
    for range in engine.directories.registry().bridged {
        if needed.iter().any(|one| one.start.get() < range.end && range.start < one.end.get()) {
            let text = "records that were missing after a crash are still offline";
            return Err(Error::new(ErrorKind::Offline, text).at(&engine.root).with_range(range));
        }
    }
    Ok(())
}
