//! Lists the segment files in the directories of a store and checks that they form a log: one file
//! per position, all of the same length.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::base::offsets::Position;
use crate::directory::aside::set_aside;
use crate::directory::duplicates::{Choice, choose};
use crate::directory::prefixes::{FoundPrefix, take_prefixes};
use crate::directory::registry::{Abandoned, LENGTHS, Registry, is_lost};
use crate::directory::retention::Directory;
use crate::directory::root::refuse_dledger_segment;
use crate::directory::{PRIVATE_DIR, SavedWatermarks};
use crate::disk::{Access, Disk, EntryKind, UNNAMED_PREFIX};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::{is_moving, parse_segment_file, parse_segment_name};
use crate::files::segment::{RecordBuffer, SegmentLocation};
use crate::options::Role;
use crate::record::Content;

/// The segment files of a store.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The segments of the log, one for each position, in ascending order.
    pub segments: Vec<SegmentLocation>,
    /// What their files lack, in order.
    pub(crate) prefixes: Vec<FoundPrefix>,
    /// Files that are not needed: empty files after the last segment, and duplicates.
    pub redundant: Vec<PathBuf>,
    /// Such files that stay, because their directory or their disk is read-only.
    pub(crate) fixed: Vec<SegmentLocation>,
    /// Files that could not be flushed and have a copy in another directory.
    pub(crate) failed_segments: Vec<SegmentLocation>,
    /// Files that could not be flushed and lack the records of a copy that is missing.
    pub(crate) stale: Vec<SegmentLocation>,
    /// Files that were missing after a crash, and have to be sealed before they are used.
    pub(crate) unsealed: Vec<SegmentLocation>,
    /// Files that the cuts of their directories hide.
    pub(crate) cut: Vec<SegmentLocation>,
    /// Segments before the start of the log. Retention deleted them while their directory was
    /// offline.
    pub(crate) deleted: Vec<SegmentLocation>,
    /// Segments before the start of the log that stay, because their directory is read-only.
    pub(crate) kept: Vec<SegmentLocation>,
    /// Files and directories that do not belong to the store. They are never changed.
    pub ignored: Vec<PathBuf>,
    /// Ranges between segments for which no directory has a file.
    pub(crate) gaps: Vec<Range<Position>>,
    /// Files that have the name of a segment but are invalid. They are not in `segments`.
    pub faults: Vec<Fault>,
}

/// A file that has the name of a segment but is invalid.
#[derive(Debug)]
pub struct Fault {
    /// The file.
    pub found: SegmentLocation,
    /// The reason why it is invalid.
    pub error: Error,
    /// The length that a valid segment at its position would have, if there can be one.
    pub expected_len: Option<u64>,
    /// Whether another directory contains a different segment for the same position.
    pub is_duplicate: bool,
}

impl Inventory {
    /// Returns the bases for which two directories have different segments.
    pub(crate) fn duplicates(&self) -> Vec<Position> {
        let duplicates = self.faults.iter().filter(|fault| fault.is_duplicate);
        duplicates.map(|fault| fault.found.base).collect()
    }

    /// Returns the pairs of different files that are the only ones for their position.
    pub(crate) fn rivals(&self) -> Vec<[SegmentLocation; 2]> {
        let mut pairs = Vec::new();
        for Fault { found, .. } in self.faults.iter().filter(|fault| fault.is_duplicate) {
            let count = self.faults.iter().filter(|fault| fault.found.base == found.base).count();
            let has_prefix = self.prefixes.iter().any(|one| one.prefix.range.start == found.base);
            if let Some(listed) = self.segments.iter().find(|listed| listed.base == found.base)
                && count == 1
                && !has_prefix
            {
                pairs.push([listed.clone(), found.clone()]);
            }
        }
        pairs
    }

    /// Makes one of two [`Inventory::rivals`] the segment, and the other one redundant.
    pub(crate) fn prefer(
        &mut self,
        disk: &dyn Disk,
        directories: &[Directory],
        winner: SegmentLocation,
        loser: SegmentLocation,
    ) {
        self.faults.retain(|fault| fault.found.base != winner.base);
        let listed = self.segments.iter_mut().find(|listed| listed.base == winner.base);
        *listed.expect("one of them is listed") = winner;
        self.redundant.push(loser.path.clone());
        if is_fixed(disk, directories, &loser) {
            self.fixed.push(loser);
        }
    }

    /// Lists the segments in the online ones of `directories`. Invalid files are in
    /// [`Inventory::faults`].
    pub(crate) fn collect(
        disk: &dyn Disk,
        directories: &[Directory],
        segment_len: Option<u64>,
        saved: Option<&SavedWatermarks>,
        abandoned: &Abandoned,
    ) -> Result<Self> {
        let mut inventory = Self::default();
        for directory in directories.iter().filter(|directory| !directory.is_missing()) {
            inventory.list(disk, directory)?;
        }
        inventory.segments.sort_by_key(|found| (found.base, found.directory));
        if let Some(saved) = saved {
            inventory.remove_deleted(directories, saved.start);
            inventory.remove_replaced(saved);
            if !directories.iter().any(Directory::is_missing) {
                inventory.remove_truncated(saved);
            }
        }
        inventory.remove_moved(segment_len);
        let mut unneeded = inventory.remove_empty_files(segment_len);
        inventory.check_lengths(segment_len);
        if let Some(first) = inventory.segments.first() {
            refuse_dledger_segment(disk, &first.path, first.base)?;
        }
        let Self { segments, failed_segments, .. } = &mut inventory;
        inventory.prefixes =
            take_prefixes(disk, directories, segments, failed_segments, saved, abandoned)?;
        let is_fixed = |found: &SegmentLocation| is_fixed(disk, directories, found);
        unneeded.extend(inventory.resolve_duplicates(disk, is_fixed)?);
        inventory.redundant = unneeded.iter().map(|found| found.path.clone()).collect();
        inventory.fixed = unneeded.into_iter().filter(is_fixed).collect();
        inventory.find_gaps();
        Ok(inventory)
    }

    /// Checks that all segment files are valid.
    ///
    /// # Errors
    /// `Corrupt` if a file has an invalid length or position, or if two files for the same position
    /// contain different records.
    pub(crate) fn check_files(&mut self) -> Result<()> {
        match self.faults.drain(..).next() {
            Some(fault) => Err(fault.error),
            None => Ok(()),
        }
    }

    /// Fails if a segment that starts in `durable` was replaced with an empty file or a directory.
    pub fn check_not_emptied(&self, durable: Range<Position>) -> Result<()> {
        let Some((_, path)) = self.emptied(durable).next() else { return Ok(()) };
        Err(Error::new(ErrorKind::Corrupt, "the segment is empty or not a regular file").at(path))
    }

    /// Returns the bases and the paths of those segments.
    pub(crate) fn emptied(
        &self,
        durable: Range<Position>,
    ) -> impl Iterator<Item = (Position, &PathBuf)> {
        self.redundant.iter().chain(&self.ignored).filter_map(move |path| {
            let base = parse_segment_name(path.file_name()?.to_str()?)?;
            let is_missing = || self.segments.iter().all(|found| found.base != base);
            if durable.contains(&base) && is_missing() { Some((base, path)) } else { None }
        })
    }

    fn list(&mut self, disk: &dyn Disk, directory: &Directory) -> Result<()> {
        for entry in disk.list(&directory.path)? {
            let path = directory.path.join(&entry.name);
            match parse_segment_file(&entry.name) {
                Some(base) if directory.is_cut(base) => {
                    self.cut.push(SegmentLocation::of(&entry, base, path, directory.id));
                }
                Some(base) if entry.kind == EntryKind::File => {
                    self.segments.push(SegmentLocation::of(&entry, base, path, directory.id));
                }
                _ if entry.name == PRIVATE_DIR => {}
                _ => self.ignored.push(path),
            }
        }
        Ok(())
    }

    /// Moves the segments before `start` to [`Inventory::deleted`] and [`Inventory::kept`].
    fn remove_deleted(&mut self, directories: &[Directory], start: Position) {
        let deleted = self.segments.extract_if(.., |found| found.base + found.len.max(1) <= start);
        let is_read_only =
            |id| directories.iter().any(|one| one.id == id && one.role == Role::ReadOnly);
        (self.kept, self.deleted) = deleted.partition(|found| is_read_only(found.directory));
    }

    /// Removes files that could not be flushed from the list if there is a copy. If the copy could
    /// not be flushed either, the last one that was written is used.
    fn remove_replaced(&mut self, saved: &SavedWatermarks) {
        let mut best_ranks = BTreeMap::new();
        for found in &self.segments {
            let best = best_ranks.entry((found.base, found.len)).or_default();
            *best = failure_rank(saved, found).max(*best);
        }
        let replaced = self.segments.extract_if(.., |found| {
            failure_rank(saved, found) < best_ranks[&(found.base, found.len)]
        });
        self.failed_segments = replaced.collect();
    }

    /// Removes the old files of segments that were moved from the list. A file gets the name of a
    /// moving segment only when it is a complete and durable copy.
    fn remove_moved(&mut self, segment_len: Option<u64>) {
        if let Some(len) = segment_len {
            let others =
                self.segments.extract_if(.., |found| is_moving(&found.path) && found.len != len);
            self.ignored.extend(others.map(|found| found.path));
        }
        let moving = self.segments.iter().filter(|found| is_moving(&found.path));
        let copies: BTreeMap<_, _> = moving.map(|found| (found.base, found.path.clone())).collect();
        self.segments.retain(|found| match copies.get(&found.base) {
            Some(copy) => *copy == found.path,
            None => true,
        });
    }

    /// Removes files from the list that recovery cut off the log but could not delete. They are
    /// marked as failed, and follow a gap after all durable records.
    fn remove_truncated(&mut self, saved: &SavedWatermarks) {
        let count = self.segments.len();
        let marked = self.segments.iter().rev().take_while(|found| {
            saved.flushed < found.base && saved.has_failed(found.directory, found.base)
        });
        let first_marked = count - marked.count();
        for at in first_marked.max(1)..count {
            let previous = &self.segments[at - 1];
            if previous.base + previous.len < self.segments[at].base {
                self.failed_segments.extend(self.segments.drain(at..));
                return;
            }
        }
    }

    /// Removes empty files from the list. A crash leaves them between the creation and the
    /// allocation of a file. They are not needed after the last segment or if another file has the
    /// same position. Returns those.
    fn remove_empty_files(&mut self, segment_len: Option<u64>) -> Vec<SegmentLocation> {
        let mut unneeded = Vec::new();
        let filled = self.segments.iter().filter(|found| found.len > 0);
        let bases: Vec<_> = filled.map(|found| found.base).collect();
        for found in std::mem::take(&mut self.segments) {
            let is_past_end = bases.last().is_none_or(|&last| found.base > last);
            if found.len > 0 {
                self.segments.push(found);
            } else if is_past_end || bases.binary_search(&found.base).is_ok() {
                unneeded.push(found);
            } else {
                let error =
                    Error::new(ErrorKind::Corrupt, "empty segment file before the end of the log");
                let error = error.at(&found.path).with_offset(0);
                let expected_len = segment_len.or(self.segments.first().map(|first| first.len));
                self.faults.push(Fault { found, error, expected_len, is_duplicate: false });
            }
        }
        unneeded
    }

    /// Checks that all segments have the length `segment_len`, or if it is unknown, the length that
    /// most of them have.
    fn check_lengths(&mut self, segment_len: Option<u64>) {
        let Some(first) = self.segments.first() else { return };
        let expected = segment_len.unwrap_or_else(|| self.most_common_len(first.len));
        for found in std::mem::take(&mut self.segments) {
            match wrong_length(&found, expected) {
                None => self.segments.push(found),
                Some(error) => {
                    let fits =
                        LENGTHS.contains(&expected) && found.base.get().is_multiple_of(expected);
                    let expected_len = if fits { Some(expected) } else { None };
                    self.faults.push(Fault { found, error, expected_len, is_duplicate: false });
                }
            }
        }
    }

    /// Returns the length that most segments have, so that one invalid file does not make all
    /// others invalid.
    fn most_common_len(&self, first: u64) -> u64 {
        let mut counts = BTreeMap::<u64, usize>::new();
        for found in &self.segments {
            *counts.entry(found.len).or_default() += 1;
        }
        match counts.into_iter().max_by_key(|&(len, count)| (count, len == first)) {
            Some((len, _)) => len,
            None => first,
        }
    }

    /// Selects one of several files for the same position, and returns the others. Of equal ones,
    /// prefers one that can be changed.
    fn resolve_duplicates(
        &mut self,
        disk: &dyn Disk,
        is_fixed: impl Fn(&SegmentLocation) -> bool,
    ) -> Result<Vec<SegmentLocation>> {
        let mut unneeded = Vec::new();
        self.segments
            .sort_by(|a, b| a.base.cmp(&b.base).then_with(|| is_fixed(a).cmp(&is_fixed(b))));
        let mut unique: Vec<SegmentLocation> = Vec::with_capacity(self.segments.len());
        for found in std::mem::take(&mut self.segments) {
            match unique.last_mut().filter(|last| last.base == found.base) {
                None => unique.push(found),
                Some(last) => match select_duplicate(disk, last, found)? {
                    Ok(aside) => unneeded.push(aside),
                    Err(fault) => self.faults.push(fault),
                },
            }
        }
        assert!(unique.is_sorted_by(|a, b| a.base < b.base), "each position has one segment");
        self.segments = unique;
        Ok(unneeded)
    }

    /// Deletes files that could not be flushed and have a copy. `may_change` returns whether a
    /// directory is writable. Files that cannot be deleted remain in the list.
    pub(crate) fn remove_failed_segments(
        &mut self,
        disk: &dyn Disk,
        may_change: impl Fn(u64) -> bool,
    ) {
        self.failed_segments.retain(|found| {
            let remains =
                !may_change(found.directory) || remove_durably(disk, &found.path).is_err();
            if remains {
                log::warn!("{} was replaced by a copy but cannot be deleted", found.path.display());
            }
            remains
        });
    }

    /// Moves the files that have yet to be sealed to [`Inventory::unsealed`].
    pub(super) fn remove_unsealed(&mut self, registry: &Registry) {
        let is_unsealed =
            |found: &mut SegmentLocation| registry.unsealed_from(found.base).is_some();
        self.unsealed = self.segments.extract_if(.., is_unsealed).collect();
        self.find_gaps();
    }

    /// Finds the gaps again, apart from those that are `lost`.
    pub(crate) fn find_gaps_except(&mut self, lost: &[Range<u64>]) {
        self.find_gaps();
        self.gaps.retain(|gap| !is_lost(lost, &(gap.start.get()..gap.end.get())));
    }

    pub(super) fn find_gaps(&mut self) {
        self.gaps = self
            .segments
            .windows(2)
            .map(|pair| pair[0].base + pair[0].len..pair[1].base)
            .filter(|gap| gap.start < gap.end)
            .collect();
        let missing = self
            .prefixes
            .iter()
            .filter(|found| found.old_file.is_none() && !found.prefix.may_lack_file());
        self.gaps.extend(missing.map(|found| found.prefix.range.clone()));
    }

    /// Deletes the files of segments before the start of the log, and deletes or sets aside the
    /// files that are not needed.
    pub fn set_aside(&self, disk: &dyn Disk) -> Result<()> {
        for SegmentLocation { path, .. } in &self.deleted {
            log::info!("deleting a segment before the start of the log: {}", path.display());
            // On a read-only disk, this fails at every opening.
            if let Err(error) = disk.remove(path) {
                log::warn!("cannot delete a segment before the start of the log: {error}");
            }
        }
        for path in &self.redundant {
            let Some(dir) = path.parent() else { continue };
            if self.fixed.iter().any(|found| found.path == *path) {
                log::warn!("an unneeded file remains in a read-only directory: {}", path.display());
                continue;
            }
            if let Some(stat) = disk.stat(path)?
                && stat.len == 0
            {
                disk.remove(path)?;
                disk.sync_dir(dir)?;
            } else {
                set_aside(disk, path)?;
            }
            log::warn!("removed an unneeded file from its segment directory: {}", path.display());
        }
        Ok(())
    }
}

/// Returns true if a file has to stay, because its directory or its disk is read-only.
fn is_fixed(disk: &dyn Disk, directories: &[Directory], found: &SegmentLocation) -> bool {
    let mut rows = directories.iter().filter(|row| row.id == found.directory);
    rows.any(|row| row.role == Role::ReadOnly || disk.is_read_only(&row.path))
}

/// Deletes segment files that a killed process created but had not named yet. They only exist on
/// file systems without support for unnamed files, and each occupies the space of a segment.
pub fn remove_unnamed_files(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let private = dir.join(PRIVATE_DIR);
    if disk.stat(&private)?.is_none() {
        return Ok(());
    }
    for entry in disk.list(&private)? {
        if entry.kind == EntryKind::File && entry.name.starts_with(UNNAMED_PREFIX) {
            disk.remove(&private.join(entry.name))?;
        }
    }
    Ok(())
}

/// Returns an error if a file has an invalid length or position, given the expected length of all
/// segments.
fn wrong_length(found: &SegmentLocation, expected: u64) -> Option<Error> {
    if !LENGTHS.contains(&expected) {
        let limit = if expected < *LENGTHS.start() { LENGTHS.start() } else { LENGTHS.end() };
        let error = Error::new(ErrorKind::Corrupt, "invalid segment length").at(&found.path);
        return Some(error.with_offset(expected).with_limit(*limit));
    }
    let (wrong, text) = if found.len != expected {
        (found.len, "unexpected length of a segment file")
    } else if !found.base.get().is_multiple_of(expected) {
        (found.base.get(), "the position of a segment must be a multiple of its length")
    } else {
        return None;
    };
    let error = Error::new(ErrorKind::Corrupt, text).at(&found.path);
    Some(error.with_offset(wrong).with_limit(expected))
}

/// Returns a number that is the higher the later a file has failed, and highest if it has not.
fn failure_rank(saved: &SavedWatermarks, found: &SegmentLocation) -> usize {
    for (rank, (id, bases)) in saved.failed_segments.iter().enumerate().rev() {
        if *id == found.directory && bases.contains(&found.base) {
            return rank;
        }
    }
    usize::MAX
}

/// Removes the file of a segment durably.
fn remove_durably(disk: &dyn Disk, path: &Path) -> Result<()> {
    disk.remove(path)?;
    disk.sync_dir(path.parent().expect("a segment file has a parent directory"))
}

/// Compares two files for the same position. Keeps the segment in `kept` and returns the other
/// file, or a fault if they may have different records.
fn select_duplicate(
    disk: &dyn Disk,
    kept: &mut SegmentLocation,
    other: SegmentLocation,
) -> Result<std::result::Result<SegmentLocation, Fault>> {
    assert_eq!(kept.base, other.base, "both files are for the same position");
    assert_eq!(kept.len, other.len, "files of other lengths are faults");
    let choice = match (holds_records(disk, kept)?, holds_records(disk, &other)?) {
        (_, false) => Some(Choice::First),
        (false, true) => Some(Choice::Second),
        (true, true) => choose(disk, kept, &other)?,
    };
    match choice {
        Some(Choice::First) => Ok(Ok(other)),
        Some(Choice::Second) => Ok(Ok(std::mem::replace(kept, other))),
        None => {
            let text = format!(
                "two directories contain different segments for the same position: {} and {}",
                kept.path.display(),
                other.path.display()
            );
            let error = Error::new(ErrorKind::Corrupt, text).at(&kept.path);
            let error = error.with_advice("move the wrong one out of its directory");
            let error = error.with_offset(kept.base.get());
            Ok(Err(Fault { found: other, error, expected_len: None, is_duplicate: true }))
        }
    }
}

pub(crate) fn holds_records(disk: &dyn Disk, found: &SegmentLocation) -> Result<bool> {
    let map = disk.open(&found.path, Access::Read)?.map(Access::Read)?;
    let mut buffer = RecordBuffer::default();
    let first = buffer.classify(&map, 0..map.len_bytes(), found.base.get())?;
    Ok(!matches!(first, Content::Unwritten))
}
