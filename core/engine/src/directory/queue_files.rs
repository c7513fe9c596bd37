//! What a record queue does with the files of a disk that is sick or missing. As in a store, a file
//! that a copy replaces gets a mark in the file `marks`, and a missing directory gets a cut.

use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::cut::{apply_cuts, cut_missing};
use crate::directory::directories::{Directories, check_present};
use crate::directory::inventory::Inventory;
use crate::directory::leftovers::Removal;
use crate::directory::registry::{Abandoned, Registry};
use crate::directory::retention::Directory;
use crate::directory::watermarks::SavedWatermarks;
use crate::disk::slots::Slots;
use crate::disk::{Entry, HEAD_BYTES, lacks_space};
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
        let Some(mut saved) = self.read_marks()? else { return self.directories.inventory(None) };
        // Gaps between free files are normal, so no file counts as truncated.
        saved.flushed = Position::MAX_STORED;
        let Registry { directories, segment_len, .. } = self.directories.registry();
        let disk = self.directories.disk.as_ref();
        let none = Abandoned::default();
        let found = Inventory::collect(disk, &directories, Some(segment_len), Some(&saved), &none)?;
        let mut needed = found.segments.iter().filter(|one| start < one.base + one.len);
        if needed.any(|one| saved.has_failed(one.directory, one.base)) {
            self.require_directories()?;
        }
        Ok(found)
    }

    /// Fails with `Offline` if a directory is missing, unless an earlier opening has done without.
    pub fn require_directories(&self) -> Result<()> {
        let mut directories = self.directories.all();
        directories.retain(|row| row.cut.is_none());
        check_present(&directories, "records of the queue may be there")
    }

    /// Keeps the files that were replaced, and those of missing directories, out of the queue.
    /// Requires: it is being opened for writing, and durably needs none of them.
    pub fn discard_unused(&self, inventory: &Inventory) -> Result<()> {
        let directories = self.directories;
        if !directories.drives.offline().is_empty() {
            cut_missing(directories, Position::ZERO);
            directories.write_with_reserve(|| directories.persist())?;
        }
        apply_cuts(directories);
        let Some(mut saved) = self.read_marks()? else { return Ok(()) };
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
        saved.failed_segments.retain(|(id, _)| unsettled.contains(id));
        self.write_marks(&saved)
    }

    /// Takes the directories back that have returned, unless `is_in_use` for their ids. They get
    /// new segments once all their files are removed.
    pub fn adopt_returned(&self, is_in_use: impl Fn(u64) -> bool) {
        let drives = &self.directories.drives;
        let check = |row: &Directory, entries: &[Entry]| {
            let files = entries.iter().filter(|entry| parse_segment_name(&entry.name).is_some());
            let paths: Vec<_> = files.map(|entry| row.path.join(&entry.name)).collect();
            if is_in_use(row.id) { None } else { Some((row.id, paths)) }
        };
        self.directories.adopt_returned(check, |(id, paths)| {
            paths.iter().for_each(|path| drives.remove_later(id, path, Removal::Incomplete));
        });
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
    pub fn copy(&self, old: &Arc<Segment>, bytes: Range<Position>) -> Result<Arc<Segment>> {
        let base = old.base();
        let avoided = [old.directory()];
        let copy = self.directories.allocator.create_copy(base, old.len_bytes(), &avoided)?;
        let file = copy.file()?;
        if base < bytes.start {
            // Without the marks, an opening would take the copy for an empty file.
            file.write_at(0, &[0xFF; HEAD_BYTES])?;
        }
        let end = bytes.end.min(old.end()).since(base);
        for at in (bytes.start.since(base)..end).step_by(CHUNK_BYTES as usize) {
            file.write_at(at, &old.map()?.read_chunk(at..end.min(at + CHUNK_BYTES))?)?;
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
