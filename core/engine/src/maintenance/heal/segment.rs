//! Heals one segment. No step loses a valid byte, wherever a crash interrupts it.
//!
//! | the segment | is healed |
//! |---|---|
//! | has corrupt records | in place, which needs no room; if that fails, in a new file |
//! | has a bad sector | in a new file; if it cannot get one, in place |
//! | is offline or dead | in a new file, and only completely: that replaces the old one for good |
//! | is lost, also in part | in a new file, with fillers for what is still missing |
//! | is the last one of a copy, with fillers | likewise, beside the old file, and stays open |
//! | lacks its prefix | like an offline or lost one; the new file is then copied into it |

use std::ops::Range;
use std::slice;
use std::sync::Arc;

use super::draft::{CHUNK_BYTES, Draft};
use super::entries::Entries;
use super::merge::{Fate, Merge, Piece, Supplier};
use super::source::{SegmentFile, Source, is_present};
use crate::base::offsets::Position;
use crate::base::ranges::without;
use crate::directory::retention::Directory;
use crate::directory::{ChangeGuard, Limit, OldFiles};
use crate::engine::Engine;
use crate::engine::background::Checkpointer;
use crate::engine::damage::save_damage;
use crate::engine::losses::{LossList, announce_return, expect_present, forget_present, lost_gaps};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::is_moving;
use crate::files::segment::{Mirror, Segment};
use crate::index::missing::Restoration;
use crate::log::{
    DamageCause, DamagedRange, LogState, Purpose, directories_beside_mirrors, discard_mirrors,
    overwrite, replace_prefix, replace_unfinished, switch_to,
};
use crate::maintenance::cleaner::Cleaner;

/// What has been achieved so far.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) result: Restoration,
    /// The key index has to be rebuilt at the end.
    pub(super) has_stale_keys: bool,
    pub(super) new_files: u64,
    /// Lost ranges that are known to have all their records again.
    pub(super) complete: Vec<Range<Position>>,
}

/// The healing of one segment.
pub(super) struct SegmentHealer<'a> {
    pub(super) engine: &'a Engine,
    pub(super) cleaner: Option<&'a Cleaner>,
    pub(super) suppliers: &'a [&'a Supplier<'a>],
    /// The mirrors among them.
    pub(super) mirrors: &'a [Arc<Mirror>],
    /// All positions of the segment.
    pub(super) whole: Range<Position>,
    /// The ranges of the log whose messages were given up, in order.
    pub(super) lost: &'a [Range<Position>],
    pub(super) progress: &'a mut Progress,
}

/// What a new file is for.
#[derive(Clone, Copy)]
pub(super) enum Place<'a> {
    Gap,
    Prefix(Position),
    Replacing(&'a Arc<Segment>),
    /// The last segment, and the end of the log in it.
    Unfinished(&'a Arc<Segment>, Position),
}

impl<'a> SegmentHealer<'a> {
    /// Heals the `wanted` ranges of the segment, which are in order.
    pub(super) fn heal(&mut self, wanted: &[Range<Position>]) -> Result<()> {
        let engine = self.engine;
        let base = self.whole.start;
        let snapshot = engine.log.snapshot();
        let Some(old) = snapshot.find(base) else {
            // Only its own file can tell where a segment ends that was missing after a crash.
            let is_sealed = engine.directories.registry().unsealed_from(base).is_none();
            return if is_sealed { self.rebuild(Place::Gap).map(drop) } else { Ok(()) };
        };
        if !is_present(engine, old) {
            return self.rebuild(Place::Replacing(old)).map(drop);
        }
        let mut wanted = wanted.to_vec();
        if let Some(prefix) = snapshot.prefix_at(base) {
            if wanted[0].start < prefix.range.end {
                self.rebuild(Place::Prefix(prefix.range.end))?;
            }
            wanted = without(&wanted, slice::from_ref(&prefix.range));
        } else if self.fate(&self.whole) == Fate::Lost && self.replace_fillers(old)? {
            return Ok(());
        }
        // A lost range need not begin with a record, unlike the damage in it.
        let mut ranges = without(&wanted, self.lost);
        for DamagedRange { positions, .. } in engine.log.damage.ranges() {
            if self.whole.contains(&positions.start) && self.fate(&positions) == Fate::Lost {
                ranges.push(positions);
            }
        }
        let files = self.progress.new_files;
        for range in ranges {
            self.heal_damage(&range)?;
            // A new file has all that can be healed.
            if self.progress.new_files > files {
                break;
            }
        }
        Ok(())
    }

    /// Gives a lost segment or prefix without messages a file. Retention dates it by `store_ms`.
    pub(super) fn fill(&mut self, store_ms: i64) -> Result<()> {
        let snapshot = self.engine.log.snapshot();
        let prefix = snapshot.prefix_at(self.whole.start);
        let place = prefix.map_or(Place::Gap, |prefix| Place::Prefix(prefix.range.end));
        let part = self.part(place);
        let mut draft = self.begin_draft(place)?;
        draft.finish(part.end, store_ms)?;
        let mut entries = Entries::new(self.engine, part.clone());
        entries.holes.push(part);
        self.install(&draft, place, &entries, OldFiles::SetAside).map(drop)
    }

    /// Returns true if the segment has a mirror that is no supplier. The end of a segment, which
    /// healing may cause, gives its mirror another name.
    pub(super) fn misses_a_mirror(&self) -> bool {
        let is_known = |mirror: &Arc<Mirror>| {
            self.mirrors.iter().any(|known| known.file.path() == mirror.file.path())
        };
        !self.engine.log.snapshot().mirrors_at(self.whole.start).iter().all(is_known)
    }

    fn part(&self, place: Place<'_>) -> Range<Position> {
        match place {
            Place::Prefix(end) | Place::Unfinished(_, end) => self.whole.start..end,
            Place::Gap | Place::Replacing(_) => self.whole.clone(),
        }
    }

    fn fate(&self, part: &Range<Position>) -> Fate {
        let first = self.lost.partition_point(|lost| lost.end <= part.start);
        let is_lost = self.lost.get(first).is_some_and(|lost| lost.start < part.end);
        if is_lost { Fate::Lost } else { Fate::Expected }
    }

    /// Gives a segment with lost messages a new file if that gains any. Returns true if it did.
    fn replace_fillers(&mut self, old: &Arc<Segment>) -> Result<bool> {
        let engine = self.engine;
        let flushed = engine.log.flushed();
        if !self.whole.contains(&flushed) {
            return self.rebuild(Place::Replacing(old));
        }
        // Only its source can end the last segment of a backup.
        if engine.log.lineage.is_copy() {
            return Ok(may_stay(engine, old) && self.rebuild(Place::Unfinished(old, flushed))?);
        }
        let file = SegmentFile::new(engine, old);
        let part = self.whole.start..flushed;
        let mut merge = Merge::new(engine, part, Fate::Lost, Some(&file), self.suppliers);
        Ok(finds_any(&mut merge, flushed)? && self.relocate()?)
    }

    fn heal_damage(&mut self, range: &Range<Position>) -> Result<()> {
        let log = &self.engine.log;
        let Some(old) = log.snapshot().find(range.start).cloned() else { return Ok(()) };
        let file = SegmentFile::new(self.engine, &old);
        let mut merge = self.merge_from(range.start, &file);
        if !finds_any(&mut merge, range.end)? {
            return Ok(());
        }
        let cause = log.damage.find(range.start).map(|damaged| damaged.cause);
        let is_sick = cause == Some(DamageCause::Unreadable)
            || file.is_unreadable(range)
            || merge.has_lost_file();
        let first = if is_sick { self.relocate() } else { self.patch(&old, range) };
        match &first {
            Ok(true) => return Ok(()),
            // The healer begins again with that mirror.
            Ok(false) if self.misses_a_mirror() => return Ok(()),
            Err(error) if error.kind() == ErrorKind::Foreign => return first.map(drop),
            Err(error) => log::debug!("healing the records at {} otherwise: {error}", range.start),
            Ok(false) => {}
        }
        match if is_sick { self.patch(&old, range) } else { self.relocate() } {
            Ok(true) => Ok(()),
            second => first.and(second).map(drop),
        }
    }

    fn merge_from<'b>(&self, start: Position, file: &'b SegmentFile) -> Merge<'b>
    where
        'a: 'b,
    {
        let end = self.engine.log.flushed().clamp(start, self.whole.end);
        Merge::new(self.engine, start..end, Fate::Expected, Some(file), self.suppliers)
    }

    /// Gives the segment a new file, after ending it if that is necessary and possible.
    fn relocate(&mut self) -> Result<bool> {
        let log = &self.engine.log;
        // A restored store rather ends its updates than keeps a bad sector.
        let may_end = !log.status.is(LogState::Following) && !log.lineage.is_backup();
        if may_end && log.flushed() < self.whole.end {
            if log.appended() < self.whole.end {
                log.end_segment(Purpose::Padding)?;
            }
            log.flush_to(self.whole.end)?;
        }
        let snapshot = log.snapshot();
        match snapshot.find(self.whole.start) {
            Some(old) if snapshot.prefix_at(old.base()).is_none() => {
                self.rebuild(Place::Replacing(old))
            }
            _ => Ok(false),
        }
    }

    /// Overwrites the invalid bytes in `range`. Returns false if the file has changed or failed.
    fn patch(&mut self, old: &Arc<Segment>, range: &Range<Position>) -> Result<bool> {
        let engine = self.engine;
        // After a crash, this tells the next process to flush what this one has written.
        save_damage(engine);
        let mut rewrites = old.rewrites();
        let file = SegmentFile::new(engine, old);
        let mut merge = self.merge_from(range.start, &file);
        let mut bytes = Vec::new();
        let mut start = range.start;
        loop {
            let piece = merge.next_before(range.end)?;
            if let Some(Piece::Found(item)) = &piece {
                if bytes.is_empty() {
                    start = item.positions.start;
                }
                bytes.extend_from_slice(&item.bytes);
                if (bytes.len() as u64) < CHUNK_BYTES {
                    continue;
                }
            }
            if merge.has_lost_file() {
                return Ok(false);
            }
            if !bytes.is_empty() {
                let _change = engine.directories.begin_change()?;
                let len = bytes.len() as u64;
                if !overwrite(&engine.log, old, rewrites, start, std::mem::take(&mut bytes))? {
                    return Ok(false);
                }
                rewrites += 1;
                self.progress.result.bytes += len;
            }
            if piece.is_none() {
                break;
            }
        }
        self.commit(&merge.entries, |_| update_queues(&merge.entries).map(|()| true))
    }

    /// Builds a new file if that gains anything, and returns true if the log uses it.
    fn rebuild(&mut self, place: Place<'_>) -> Result<bool> {
        let engine = self.engine;
        let log = &engine.log;
        let part = self.part(place);
        // Until then, a failover may move the segment, or a truncation shorten it.
        let is_final = !matches!(place, Place::Replacing(_)) || part.end <= log.acknowledged_end();
        if log.flushed() < part.end || !is_final {
            return Ok(false);
        }
        let fate = self.fate(&part);
        let mut file = None;
        if let Place::Replacing(old) | Place::Unfinished(old, _) = place
            && is_present(engine, old)
        {
            file = Some(SegmentFile::new(engine, old));
        }
        let current = file.as_ref().map(|file| file as &dyn Source);
        let suppliers = self.suppliers;
        let begin = || Merge::new(engine, part.clone(), fate, current, suppliers);
        let may_return = match place {
            Place::Replacing(_) | Place::Unfinished(..) => current.is_none(),
            Place::Gap | Place::Prefix(_) => log_awaits(engine, part.start),
        };
        // The caller has tried damaged ranges already.
        if (current.is_none() || fate == Fate::Lost) && !self.may_gain(begin(), &part)? {
            return Ok(false);
        }
        let mut draft = self.begin_draft(place)?;
        let mut merge = begin();
        while let Some(piece) = merge.next_before(part.end)? {
            match (piece, current) {
                (Piece::Kept(item) | Piece::Found(item), _) => draft.add(&item)?,
                _ if may_return || merge.has_lost_file() => return Ok(false),
                (Piece::Damaged(range), Some(old)) => {
                    // An error that has occurred only once may pass.
                    let last = Position::new(range.end.get() - 1);
                    let is_known = log.damage.find(range.start).and(log.damage.find(last));
                    log.damage.suspect(range.clone());
                    if old.is_unreadable(&range) && is_known.is_none() {
                        return Ok(false);
                    }
                    draft.add_damaged(old, &range)?;
                }
                (Piece::Damaged(_) | Piece::Hole, _) => {}
            }
        }
        if self.misses_a_mirror() {
            // It may have more than the draft, and would be discarded.
            return Ok(false);
        }
        if let Place::Unfinished(..) = place {
            // A padding would end the segment, even where no further record fits.
            draft.fill_to(part.end, draft.last_ms())?;
            if draft.end != part.end {
                return Ok(false);
            }
        }
        draft.finish(part.end, draft.last_ms())?;
        // A drain may have left those records in a file that it could not set aside yet.
        let has_moved = matches!(place, Place::Replacing(old) if is_moving(old.path()));
        let has_rest = merge.doubtful.iter().any(|range| match current {
            Some(old) => has_moved || old.is_unreadable(range),
            None => !may_return,
        });
        let old_files = if has_rest { OldFiles::SetAside } else { OldFiles::Delete };
        let is_installed = self.install(&draft, place, &merge.entries, old_files)?;
        if is_installed {
            self.progress.complete.extend(without(&[part], &merge.doubtful));
        }
        Ok(is_installed)
    }

    /// Returns true if a source has anything that the log lacks in `part`.
    fn may_gain(&mut self, mut merge: Merge<'_>, part: &Range<Position>) -> Result<bool> {
        if finds_any(&mut merge, part.end)? {
            return Ok(true);
        }
        if merge.entries.has_new() && !merge.has_lost_file() {
            self.commit(&merge.entries, |_| update_queues(&merge.entries).map(|()| true))?;
        }
        self.progress.complete.extend(without(slice::from_ref(part), &merge.doubtful));
        Ok(false)
    }

    pub(super) fn begin_draft(&self, place: Place<'_>) -> Result<Draft<'a>> {
        let engine = self.engine;
        let mut outcome = self.create_file(place);
        while outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Full)
            && !self.is_temporary(place)
            && let Some(cleaner) = self.cleaner
            && cleaner.delete_for(self.whole.start)?
        {
            outcome = self.create_file(place);
        }
        Ok(Draft::new(engine, outcome?))
    }

    /// Returns true if the store gets as much space back as the new file takes.
    fn is_temporary(&self, place: Place<'_>) -> bool {
        match place {
            Place::Gap => false,
            Place::Prefix(_) | Place::Unfinished(..) => true,
            Place::Replacing(old) => is_present(self.engine, old),
        }
    }

    /// Creates the new file on a disk that stays below `force`, or else beside the old one.
    fn create_file(&self, place: Place<'_>) -> Result<Arc<Segment>> {
        let Engine { directories, log, root, .. } = self.engine;
        let base = self.whole.start;
        directories.probe();
        let capacity = directories.all().iter().find_map(|directory| directory.capacity);
        if matches!(place, Place::Gap)
            && capacity.is_some_and(|used| !used.has_room(&directories.policy(), 1))
        {
            let text = "another segment would force a deletion: raise the capacity of the store, \
                        and restore again";
            return Err(Error::new(ErrorKind::Full, text).at(root));
        }
        let len = directories.segment_limit();
        let old = log.snapshot().find(base).cloned();
        let has_old = |row: &Directory| old.as_ref().is_some_and(|old| old.directory() == row.id);
        let mut targets = directories.allocator().candidates(base, Limit::Disk);
        let mut writers = directories.registry().directories;
        writers.retain(|row| row.is_writer() && directories.drives().is_ready(row.id));
        targets.extend(writers.clone());
        let may_move = !matches!(place, Place::Unfinished(..));
        targets.retain(|row| may_move && row.has_room(len) && !has_old(row));
        let beside_mirrors = directories_beside_mirrors(log, base);
        targets.sort_by_key(|row| beside_mirrors.contains(&row.id));
        if let Some(old) = &old {
            let may_stay = may_stay(self.engine, old);
            writers.retain(|row| matches!(place, Place::Prefix(_)) || has_old(row) && may_stay);
            targets.extend(writers.into_iter().filter(Directory::fits_segment));
        }
        let text = "no directory has room for a segment below its threshold `force`";
        let error = Error::new(ErrorKind::Full, text).with_limit(len);
        let mut outcome = Err(error.with_advice("add a directory, and restore again"));
        for target in &targets {
            outcome = outcome.or_else(|_| directories.allocator().create_moving(target, base, 0));
        }
        outcome
    }

    /// Lets the log use a finished draft. Returns false if the log has changed there.
    pub(super) fn install(
        &mut self,
        draft: &Draft<'_>,
        place: Place<'_>,
        entries: &Entries<'_>,
        old_files: OldFiles,
    ) -> Result<bool> {
        let engine = self.engine;
        let log = &engine.log;
        let new = &draft.segment;
        let base = new.base();
        let part = self.part(place);
        let fate = self.fate(&part);
        let is_installed = self.commit(entries, |change| {
            let snapshot = log.snapshot();
            let is_current = match place {
                Place::Gap => snapshot.find(base).is_none() && log.start() <= base,
                Place::Prefix(_) => snapshot.prefix_at(base).is_some_and(|one| one.range == part),
                // A move changes none of its records.
                Place::Replacing(_) | Place::Unfinished(..) => snapshot.find(base).is_some(),
            };
            if !is_current {
                return Ok(false);
            }
            let is_readable = snapshot.file_at(base).is_some();
            let update = || match fate {
                Fate::Lost => entries.apply(draft.last),
                Fate::Expected => update_queues(entries),
            };
            // An entry may point into a gap, but not into a filler.
            if !is_readable {
                expect_present(engine, change, &part)?;
                update()?;
            }
            let is_installed = match place {
                Place::Prefix(_) => replace_prefix(log, new, draft.end)?,
                Place::Unfinished(old, end) => replace_unfinished(log, new, old, end, old_files)?,
                Place::Gap | Place::Replacing(_) => {
                    switch_to(log, new, snapshot.find(base), old_files)?
                }
            };
            if is_installed && is_readable {
                update()?;
            }
            // Its mirror may have fillers for what the segment has now.
            if is_installed && fate == Fate::Lost {
                discard_mirrors(log, &part)?;
            }
            forget_present(engine, change)?;
            Ok(is_installed)
        })?;
        if is_installed {
            self.progress.new_files += 1;
            self.progress.result.bytes += part.end - part.start;
        }
        Ok(is_installed)
    }

    /// Makes a `change` after which the records of `entries` are readable, if it returns true.
    fn commit(
        &mut self,
        entries: &Entries<'_>,
        change: impl FnOnce(&ChangeGuard<'_>) -> Result<bool>,
    ) -> Result<bool> {
        let engine = self.engine;
        let guard = engine.directories.begin_change()?;
        self.check_keys(entries)?;
        let list = LossList::lock(engine);
        let outcome = change(&guard);
        engine.losses.count_change();
        drop(list);
        // The key index may have passed the gap meanwhile.
        let checked = self.check_keys(entries);
        announce_return(engine);
        if matches!(outcome, Ok(true)) {
            self.progress.result.messages += entries.messages;
        }
        checked.and(outcome)
    }

    fn check_keys(&mut self, entries: &Entries<'_>) -> Result<()> {
        if !self.progress.has_stale_keys && entries.outdates_keys()? {
            self.progress.has_stale_keys = true;
            self.engine.keys.set_stale(true);
            Checkpointer::new(self.engine).rebuild_keys()?;
        }
        Ok(())
    }
}

/// Returns true if the directory of `old` may take its successor. An old file that has failed or
/// has a temporary name would have to be deleted before the new one has a name.
fn may_stay(engine: &Engine, old: &Segment) -> bool {
    let id = old.directory();
    engine.directories.registry().find(id).is_some_and(Directory::is_writer)
        && !is_moving(old.path())
        && !engine.log.saved.has_failed(id, old.base())
}

/// Returns true if the gap at `position` was not abandoned.
fn log_awaits(engine: &Engine, position: Position) -> bool {
    !lost_gaps(engine).iter().any(|gap| gap.contains(&position))
}

/// Adds the entries that a rebuild of the queues has left out.
fn update_queues(entries: &Entries<'_>) -> Result<()> {
    if entries.has_new() { entries.apply(None) } else { Ok(()) }
}

/// Advances `merge` to the first piece before `end` that another source has, if there is one.
fn finds_any(merge: &mut Merge<'_>, end: Position) -> Result<bool> {
    while let Some(piece) = merge.next_before(end)? {
        if matches!(piece, Piece::Found(_)) {
            return Ok(true);
        }
    }
    Ok(false)
}
