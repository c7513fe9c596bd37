//! What a record queue does with the files of a disk that is sick or missing. As in a store, a file
//! that a copy replaces gets a mark in the file `marks`, and a missing directory gets a cut.

use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::cut::{apply_cuts, cut_missing};
use crate::directory::directories::{Directories, check_none_missing};
use crate::directory::inventory::Inventory;
use crate::directory::leaving::Leaving;
use crate::directory::leftovers::Removal;
use crate::directory::registry::{Abandoned, Registry};
use crate::directory::retention::Directory;
use crate::directory::watermarks::SavedWatermarks;
use crate::disk::slots::Slots;
use crate::disk::{Entry, EntryKind, HEAD_BYTES, lacks_space};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::parse_segment_name;
use crate::files::segment::{Segment, SegmentLocation};
use crate::files::{WATERMARKS, private_dir};

/// Bytes that are copied at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// The segment files of a record queue. One thread at a time may change them.
#[derive(Clone, Copy, Debug)]
pub struct QueueFiles<'a> {
    directories: &'a Directories,
}

impl<'a> QueueFiles<'a> {
    /// Returns the files in these directories.
    #[must_use]
    pub fn of(directories: &'a Directories) -> Self {
        Self { directories }
    }

    /// Lists the segments of a queue that starts at `start`, without the files that were replaced.
    ///
    /// # Errors
    /// `Offline` if a missing directory may have the copy of one of them.
    pub fn inventory(&self, start: Position) -> Result<Inventory> {
        let mut saved = self.read_marks()?;
        if let Some(saved) = &mut saved {
            // Gaps between free files are normal, so no file counts as truncated.
            saved.flushed = Position::MAX_STORED;
        }
        let Registry { directories, segment_len, .. } = self.directories.registry();
        let disk = self.directories.disk.as_ref();
        let none = Abandoned::default();
        let mut found = match &saved {
            Some(_) => {
                Inventory::collect(disk, &directories, Some(segment_len), saved.as_ref(), &none)?
            }
            None => self.directories.inventory(None)?,
        };
        let is_free = |one: &SegmentLocation| one.base + one.len <= start;
        for one in found.segments.iter().filter(|one| !is_free(one)) {
            if saved.as_ref().is_some_and(|saved| saved.has_failed(one.directory, one.base)) {
                self.require_directories(one.base, "a newer copy of a segment may be there")?;
            }
        }
        // A free file that recovery has missed may have records whose positions are used again.
        let has_cut = |id| directories.iter().any(|row| row.id == id && row.cut.is_some());
        let missed = found.segments.extract_if(.., |one| is_free(one) && has_cut(one.directory));
        found.failed_segments.extend(missed);
        Ok(found)
    }

    /// Returns the directories that were never listed, and may have the segment at `base`.
    #[must_use]
    pub fn missing_with(&self, base: Position) -> Vec<Directory> {
        let mut rows = self.directories.registry().directories;
        rows.retain(|row| self.directories.drives.is_unlisted(row.id) && !row.is_cut(base));
        rows
    }

    /// Fails with `Offline`, and names them, if there are such directories. `why` says what needs
    /// them.
    pub fn require_directories(&self, base: Position, why: &str) -> Result<()> {
        check_none_missing(self.missing_with(base).iter(), "queue", why)
    }

    /// Checks the directory `id` now, and fails with `Offline` if it is sick.
    pub fn check_online(&self, id: u64) -> Result<()> {
        let Some(drive) = self.directories.drives.drive(id) else { return Ok(()) };
        if drive.is_online() {
            self.directories.probe();
        }
        if drive.is_online() { Ok(()) } else { Err(drive.offline_error()) }
    }

    /// Replaces [`Registry::queue_bridges`]. After an error, an opening may find either list.
    pub fn save_bridges(&self, bridges: &[String]) -> Result<()> {
        if self.directories.registry().queue_bridges == bridges {
            return Ok(());
        }
        self.directories.drives.check_root()?;
        let change = self.directories.begin_change()?;
        change.save_registry(|registry| registry.queue_bridges = bridges.to_vec())
    }

    /// Keeps the files that were replaced out of the queue, and those of missing directories from
    /// `cut` on. Requires: it is being opened for writing, and durably needs none of them.
    pub fn discard_unused(&self, inventory: &Inventory, cut: Position) -> Result<()> {
        let directories = self.directories;
        if !directories.drives.offline().is_empty() {
            cut_missing(directories, cut);
            directories.persist()?;
        }
        self.remove_replaced(inventory)?;
        self.apply_cuts();
        Ok(())
    }

    fn remove_replaced(&self, inventory: &Inventory) -> Result<()> {
        let directories = self.directories;
        let saved = self.read_marks()?;
        if saved.is_none() && inventory.failed_segments.is_empty() {
            return Ok(());
        }
        // A killed process may have left the name of a copy, or a removal, in the cache.
        let mut unsettled = Vec::new();
        for row in directories.registry().directories {
            if row.is_missing() || directories.disk.sync_dir(&row.path).is_err() {
                unsettled.push(row.id);
            }
        }
        for old in &inventory.failed_segments {
            let copy = inventory.segments.iter().find(|copy| copy.base == old.base);
            if let Some(copy) = copy.filter(|copy| unsettled.contains(&copy.directory)) {
                directories.segment(copy.clone()).sync_name()?;
            }
            if directories.drives.remove_path(old.directory, &old.path).is_err() {
                directories.drives.remove_later(old.directory, &old.path, Removal::Incomplete);
                unsettled.push(old.directory);
            }
        }
        let Some(mut saved) = saved else { return Ok(()) };
        saved.failed_segments.retain(|(id, _)| unsettled.contains(id));
        self.write_marks(&saved)
    }

    /// Takes the directories back that have returned, unless `is_in_use` for their ids. `adopt`
    /// gets the bases of their files that fill gaps in `kept`. They get new segments once the files
    /// that the queue does not use are removed. `is_in` returns whether the queue's file for a base
    /// is in a directory, or `None` if it has none.
    pub fn adopt_returned(
        &self,
        kept: Range<Position>,
        is_in_use: impl Fn(u64) -> bool,
        is_in: impl Fn(u64, Position) -> Option<bool>,
        adopt: impl Fn(u64, &[Position]),
    ) {
        let drives = &self.directories.drives;
        let check = |row: &Directory, entries: &[Entry]| {
            let saved = self.read_marks().ok()?.unwrap_or_default();
            let mut bases = Vec::new();
            let mut unused = Vec::new();
            for entry in entries.iter().filter(|entry| entry.kind == EntryKind::File) {
                let Some(base) = parse_segment_name(&entry.name) else { continue };
                match is_in(row.id, base) {
                    Some(true) => {}
                    None if kept.contains(&base) && !row.is_cut(base) && entry.len > 0 => {
                        let len = drives.segment_len();
                        let may_have_copy = saved.has_failed(row.id, base)
                            && self.missing_with(base).iter().any(|other| other.id != row.id);
                        if may_have_copy || entry.len != len || !base.get().is_multiple_of(len) {
                            return None;
                        }
                        bases.push(base);
                    }
                    _ => unused.push(row.path.join(&entry.name)),
                }
            }
            if is_in_use(row.id) { None } else { Some((row.id, bases, unused)) }
        };
        self.directories.adopt_returned(check, |(id, bases, unused)| {
            unused.iter().for_each(|path| drives.remove_later(id, path, Removal::Incomplete));
            adopt(id, &bases);
        });
        self.apply_cuts();
    }

    /// Applies the cuts once the free files are removed too: only a cut tells an opening that they
    /// must not be reused.
    fn apply_cuts(&self) {
        let drives = &self.directories.drives;
        for row in self.directories.registry().directories.iter().filter(|row| row.cut.is_some()) {
            let Some(drive) = drives.drive(row.id) else { continue };
            let paths = drive.with_leftovers(|leftovers| leftovers.blocking());
            if paths.iter().any(|path| drives.remove_path(row.id, path).is_err()) {
                return;
            }
        }
        apply_cuts(self.directories);
    }

    /// Returns the ids of the directories that are sick or slow, if another one can do their work.
    #[must_use]
    pub fn avoided(&self) -> Vec<u64> {
        let drives = &self.directories.drives;
        let mut ids = Vec::new();
        for (id, drive) in drives.by_id() {
            if drives.is_avoided(id) || !drive.is_online() && drives.has_other_than(id) {
                ids.push(id);
            }
        }
        ids
    }

    /// Notes that the directory `id` has failed with `cause`, or is full. Returns true if another
    /// one can take its segments.
    #[must_use]
    pub fn leave(&self, id: u64, cause: &Error) -> bool {
        self.directories.revive_other_than(id);
        if !self.directories.drives.has_other_than(id) {
            return false;
        }
        if !lacks_space(cause) {
            self.directories.mark_failed(id, cause);
        }
        true
    }

    /// Returns a durable file without a name in another directory, with the `bytes` of `old`.
    /// An error has the path of `old` if they cannot be read.
    pub fn copy(&self, old: &Arc<Segment>, bytes: Range<Position>) -> Result<Arc<Segment>> {
        let base = old.base();
        let avoided = [old.directory()];
        let copy = self.directories.allocator.create_copy(base, old.len_bytes(), &avoided)?;
        let file = copy.file()?;
        if base < bytes.start {
            // Without the marks, an opening would take the copy for an empty file.
            file.write_at(0, &[0xFF; HEAD_BYTES])?;
        }
        let mut source = Leaving::new(&self.directories.drives, old, None);
        let end = bytes.end.min(old.end()).since(base);
        for at in (bytes.start.since(base)..end).step_by(CHUNK_BYTES as usize) {
            let chunk = source.read(at..end.min(at + CHUNK_BYTES));
            file.write_at(at, &chunk.map_err(|error| error.at(old.path()))?)?;
        }
        file.sync()?;
        Ok(copy)
    }

    /// Saves that `copies`, which are in order, take precedence over the files of directory `id`.
    pub fn mark(&self, id: u64, copies: &[Arc<Segment>]) -> Result<()> {
        let Some((first, last)) = copies.first().zip(copies.last()) else { return Ok(()) };
        self.add_mark((id, first.base()..=last.base()), copies)
    }

    /// Saves that any other file takes precedence over one that may appear at this `location`.
    pub fn mark_late(&self, location: &SegmentLocation) -> Result<()> {
        self.add_mark((location.directory, location.base..=location.base), &[])
    }

    fn add_mark(
        &self,
        entry: (u64, RangeInclusive<Position>),
        copies: &[Arc<Segment>],
    ) -> Result<()> {
        let mut saved = self.read_marks()?.unwrap_or_default();
        // A directory takes segments only after its old files were removed.
        let is_clean = |id| {
            self.directories.drives.is_ready(id) || copies.iter().any(|one| one.directory() == id)
        };
        saved.failed_segments.retain(|other| *other != entry && !is_clean(other.0));
        if saved.failed_segments.len() == SavedWatermarks::MAX_FAILED {
            let error = Error::new(ErrorKind::Full, "too many segments of the queue have moved");
            return Err(error.with_limit(SavedWatermarks::MAX_FAILED as u64));
        }
        saved.failed_segments.push(entry);
        self.write_marks(&saved)
    }

    /// Replaces `old`, which has a mark, by its `copy`. After an error, the next opening may use
    /// either file.
    pub fn replace(&self, old: &Segment, copy: &Arc<Segment>) -> Result<()> {
        let drives = &self.directories.drives;
        drives.link_durably(copy)?;
        // The flush of records that are already written must not lack a descriptor.
        copy.file()?;
        old.forward_to(copy, false);
        old.release_file();
        drives.remove_later(old.directory(), old.path(), Removal::Incomplete);
        Ok(())
    }

    fn marks_path(&self) -> PathBuf {
        private_dir(&self.directories.root).join(WATERMARKS)
    }

    fn read_marks(&self) -> Result<Option<SavedWatermarks>> {
        SavedWatermarks::read(self.directories.disk.as_ref(), &self.marks_path())
    }

    fn write_marks(&self, saved: &SavedWatermarks) -> Result<()> {
        let disk = self.directories.disk.as_ref();
        if saved.failed_segments.is_empty() {
            disk.remove(&self.marks_path())?;
            return disk.sync_dir(&private_dir(&self.directories.root));
        }
        self.directories.drives.check_root()?;
        let write = || Slots::open_or_create(disk, &self.marks_path())?.0.write(&saved.encode());
        self.directories.write_with_reserve(write)
    }
}
