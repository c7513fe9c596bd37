//! Takes a directory back into an open store: one that was missing at the opening, or that is
//! attached again under another identity.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Engine;
use super::background::Checkpointer;
use super::bridges::unsealed_file;
use super::cuts::KnownLog;
use super::losses::{LossList, announce_return, offline_gaps};
use super::stand_ins::use_stand_ins;
use super::torn::{give_up_torn, take_back_prefix};
use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::directory::{Removal, apply_cuts, holds_records, read_marker};
use crate::disk::{Entry, EntryKind};
use crate::error::Result;
use crate::files::segment::name::{is_moving, parse_segment_file, segment_name};
use crate::files::segment::{Prefix, PrefixState, Segment, SegmentLocation, is_mirror};
use crate::index::membership::Indexes;
use crate::log::{BadSectors, LogState, Purpose};

/// The key index is rebuilt if each lookup would have to read more of the log.
const MAX_SKIPPED_BYTES: u64 = 64 << 20;

/// A file of a directory that is back.
struct Returned {
    file: SegmentLocation,
    /// What it lacks.
    prefix: Option<Prefix>,
    /// The failed file of which it is the copy, if the log has used that meanwhile.
    replaces: Option<Arc<Segment>>,
}

impl Returned {
    fn new(file: SegmentLocation, prefix: Option<Prefix>) -> Self {
        Self { file, prefix, replaces: None }
    }
}

impl Engine {
    /// Accepts directories that have returned under another identity, if they match the log.
    pub fn adopt_returned(&self) {
        self.directories.adopt_returned(
            |directory, entries| unknown_segments(self, directory, entries),
            |segments| add_segments(self, segments),
        );
        apply_cuts(&self.directories);
        use_stand_ins(self);
        self.complete_segments();
    }

    /// Gives the segments what they have left on a failed disk, if that is back or has a mirror.
    pub(crate) fn complete_segments(&self) {
        take_back_prefixes(self);
        give_up_torn(self);
        if let Err(error) = settle_doubts(self) {
            log::debug!("cannot record what an abandoned directory had yet: {error}");
        }
        index_skipped_keys(self);
    }
}

/// Completes the segments whose first records were on a dead disk, if that is back.
fn take_back_prefixes(engine: &Engine) {
    let log = &engine.log;
    let snapshot = log.snapshot();
    for prefix in snapshot.prefixes().iter().filter(|prefix| !prefix.is_lost()) {
        let Some(_change) = engine.directories.try_change() else { return };
        if engine.is_closed() || log.admit(Purpose::Maintenance).is_err() {
            return;
        }
        match take_back_prefix(engine, prefix, BadSectors::Refuse) {
            Ok(true) => announce_return(engine),
            Ok(false) => {}
            Err(error) => log::debug!("cannot complete a segment yet: {error}"),
        }
    }
}

/// Once all other directories are back, counts what is still missing as lost with those that were
/// abandoned meanwhile.
fn settle_doubts(engine: &Engine) -> Result<()> {
    let directories = &engine.directories;
    if directories.registry().doubtful.is_empty() {
        return Ok(());
    }
    let Some(change) = directories.try_change() else { return Ok(()) };
    let registry = directories.registry();
    let mut bases = BTreeSet::new();
    for range in &registry.unsealed {
        let base = range.end.saturating_sub(registry.segment_len);
        bases.extend(unsealed_file(directories, Position::new(base))?.map(|_| base));
    }
    let snapshot = engine.log.snapshot();
    bases.extend(snapshot.segments().iter().map(|segment| segment.base().get()));
    let mut prefixes = Vec::new();
    for prefix in snapshot.prefixes() {
        if directories.drives().files_of(prefix.range.start)?.len() == 1 {
            prefixes.push(prefix.range.clone());
        }
    }
    // Before and after the search, during which a directory may come or go.
    let is_partial =
        registry.directories.iter().chain(&directories.all()).any(Directory::is_missing);
    if is_partial || engine.log.status.state() != LogState::Writable {
        return Ok(());
    }
    change.save_registry(|registry| registry.settle_doubts(&bases, &prefixes))?;
    engine.log.remove_lost(|_| false);
    announce_return(engine);
    LossList::lock(engine).save()
}

/// Rebuilds the key index if it lacks much of the log, and all of that can be read again.
fn index_skipped_keys(engine: &Engine) {
    let skipped = engine.keys.skipped();
    let drives = engine.directories.drives();
    let is_readable = |segment: &Arc<Segment>| {
        let is_skipped = segment.base() < skipped.end && skipped.start < segment.end();
        let checked = Arc::clone(segment);
        let exists = move || checked.exists();
        !is_skipped || drives.call(segment.directory(), exists).unwrap_or(false)
    };
    if skipped.end.since(skipped.start.max(engine.log.start())) > MAX_SKIPPED_BYTES
        && drives.offline().is_empty()
        && offline_gaps(engine).is_empty()
        && engine.log.snapshot().segments().iter().all(is_readable)
        && let Err(error) = Checkpointer::new(engine).rebuild_keys()
    {
        log::debug!("cannot rebuild the key index yet: {error}");
    }
}

/// Returns the segments among the `entries` of a directory that the log lacks or has deleted.
/// Returns `None` if only an opening can make the directory agree with the log.
fn unknown_segments(
    engine: &Engine,
    directory: &Directory,
    entries: &[Entry],
) -> Option<Vec<Returned>> {
    let log = &engine.log;
    let id = directory.id;
    if log.status.is(LogState::EndMissing) {
        return None;
    }
    claim_hidden_files(engine, directory, entries).ok()?;
    let snapshot = log.snapshot();
    let is_unlisted = engine.directories.drives().is_unlisted(id);
    let registry = engine.directories.registry();
    let directory = registry.find(id)?;
    let mut known = BTreeSet::new();
    let mut unknown = Vec::new();
    for entry in entries.iter().filter(|entry| entry.kind == EntryKind::File) {
        let Some(base) = parse_segment_file(&entry.name) else { continue };
        let found = SegmentLocation::of(entry, base, directory.path.join(&entry.name), id);
        match snapshot.find(base) {
            _ if directory.is_cut(base) => {}
            // The mover returns to the file, once the directory is online.
            Some(segment) if is_mirror(segment) => {}
            Some(segment) if segment.directory() == id => drop(known.insert(base)),
            Some(_) if snapshot.prefix_at(base).is_some_and(|prefix| prefix.awaits(id)) => {}
            Some(_) if log.saved.has_failed(id, base) && !is_unlisted => {}
            Some(_) if log.saved.has_failed(id, base) => unknown.push(Returned::new(found, None)),
            // The mover deletes the old file of an interrupted move.
            Some(segment) if is_moving(segment.path()) => {}
            Some(segment) if is_moving(&found.path) && needs_no_copy(engine, segment) => {
                unknown.push(Returned::new(found, None));
            }
            None if log.stale_files.contains(&(id, base)) => {}
            _ if base < log.start() && !is_unlisted => {}
            _ if base < log.start() => unknown.push(Returned::new(found, None)),
            None if registry.unsealed_from(base).is_some() => {}
            None if is_unlisted && fits_gap(engine, &found) => {
                unknown.push(with_prefix(engine, found)?)
            }
            // The disk has died while the file was created, and another one has got the segment.
            Some(_) if is_unlisted && is_unwritten(engine, &found) == Some(true) => {
                unknown.push(Returned::new(found, None));
            }
            Some(old) if is_unlisted && is_copy_of(engine, &found, old) => {
                let replaces = Some(Arc::clone(old));
                unknown.push(Returned { replaces, ..with_prefix(engine, found)? });
            }
            _ => {
                log::debug!("only an opening can check {}", found.path.display());
                return None;
            }
        }
    }
    let mut expected =
        snapshot.segments().iter().filter(|one| one.directory() == id && !is_mirror(one));
    let is_complete = expected.all(|one| known.contains(&one.base()) && one.end() <= log.flushed());
    if is_complete { Some(unknown) } else { None }
}

/// Exempts the segments of the log among the `entries` of a directory from its cut.
fn claim_hidden_files(engine: &Engine, directory: &Directory, entries: &[Entry]) -> Result<()> {
    let mut log = KnownLog {
        directories: &engine.directories,
        segments: &engine.log.snapshot(),
        durable: engine.log.start()..engine.log.flushed(),
        indexes: Indexes::new(&engine.queues, &engine.keys),
    };
    for entry in entries.iter().filter(|entry| entry.kind == EntryKind::File) {
        if let Some(base) = parse_segment_file(&entry.name)
            && directory.is_cut(base)
            && !engine.log.saved.has_failed(directory.id, base)
        {
            let path = directory.path.join(&entry.name);
            log.claim(&SegmentLocation::of(entry, base, path, directory.id))?;
        }
    }
    Ok(())
}

/// Returns true if the log can keep using the old file of an interrupted move.
fn needs_no_copy(engine: &Engine, old: &Segment) -> bool {
    engine.directories.drives().is_ready(old.directory())
        && !engine.log.saved.has_failed(old.directory(), old.base())
}

/// Returns true if a file has replaced `old` in a failover. That may have all records too.
fn is_copy_of(engine: &Engine, found: &SegmentLocation, old: &Segment) -> bool {
    engine.log.saved.has_failed(old.directory(), old.base())
        && engine.log.snapshot().prefix_at(old.base()).is_none()
        && fits_gap(engine, found)
        && is_unwritten(engine, found) == Some(false)
}

/// Returns `None` if the file cannot be read.
fn is_unwritten(engine: &Engine, found: &SegmentLocation) -> Option<bool> {
    // The directory is not identified yet.
    let disk = engine.directories.unmonitored_disk();
    let file = found.clone();
    let check = move || Ok(file.len == 0 || !holds_records(disk.as_ref(), &file)?);
    engine.directories.drives().call(found.directory, check).ok()
}

/// Returns true if a file is the segment that the queues expect in a gap of the log.
fn fits_gap(engine: &Engine, found: &SegmentLocation) -> bool {
    let registry = engine.directories.registry();
    let base = found.base.get();
    let has_stale = engine.log.stale_files.iter().any(|&(_, stale)| stale == found.base);
    let may_have_copy = engine.log.saved.has_failed(found.directory, found.base)
        && (registry.missing_with(found.base) != [found.directory] || has_stale);
    !engine.checkpoints.built_with_gaps()
        && !engine.options.read_only
        // A node may have replaced later records.
&& engine.log.acks.acknowledged().is_none_or(|end| found.base + found.len <= end)
        && found.len == registry.segment_len
        && base.is_multiple_of(found.len)
        && found.base + found.len <= engine.log.flushed()
        && !may_have_copy
        && (!has_stale || is_unwritten(engine, found) == Some(false))
        && registry.doubtful.iter().all(|range| range.end <= engine.log.appended().get())
}

/// Adds what a file lacks. Returns `None` if that is unknown, or the file has abandoned records.
fn with_prefix(engine: &Engine, found: SegmentLocation) -> Option<Returned> {
    let lost = engine.directories.registry().lost_positions();
    let lost_end = lost.iter().find(|lost| lost.contains(&found.base)).map(|lost| lost.end);
    if lost_end.is_none() && !engine.log.saved.has_failed_anywhere(found.base) {
        return Some(Returned::new(found, None));
    }
    // The directory is not identified yet.
    let disk = engine.directories.unmonitored_disk();
    let file = found.clone();
    let read = move || read_marker(disk.as_ref(), &file);
    let prefix = engine.directories.drives().call(found.directory, read).ok()?;
    let Some(lost_end) = lost_end else { return Some(Returned::new(found, prefix)) };
    let prefix = prefix.filter(|prefix| prefix.range.end == lost_end)?;
    Some(Returned::new(found, Some(Prefix { state: PrefixState::Lost, ..prefix })))
}

/// Puts the result of [`unknown_segments`] into the log, or has the files removed.
fn add_segments(engine: &Engine, segments: Vec<Returned>) {
    let log = &engine.log;
    if engine.options.read_only || segments.is_empty() && log.gaps_are_lost() {
        return;
    }
    for Returned { file: found, prefix, replaces } in segments {
        if log.install_without(
            &engine.directories.segment(found.clone()),
            replaces.as_ref(),
            prefix,
        ) {
            remove_old_files(engine, found.base, replaces.as_deref());
        } else {
            let is_expired = found.base < log.start();
            let removal = if is_expired { Removal::Expired } else { Removal::Failed(found.base) };
            engine.directories.drives().remove_later(found.directory, &found.path, removal);
        }
    }
    announce_return(engine);
}

/// Has the old files of a segment removed whose copy is back, unless they have its prefix.
fn remove_old_files(engine: &Engine, base: Position, replaced: Option<&Segment>) {
    let snapshot = engine.log.snapshot();
    for row in engine.directories.registry().directories {
        let is_needed = snapshot.prefix_at(base).is_some_and(|prefix| prefix.awaits(row.id));
        let is_old = engine.log.stale_files.contains(&(row.id, base))
            || replaced.is_some_and(|old| old.directory() == row.id);
        if is_old && !is_needed {
            let path = row.path.join(segment_name(base));
            engine.directories.drives().remove_later(row.id, &path, Removal::Failed(base));
        }
    }
}
