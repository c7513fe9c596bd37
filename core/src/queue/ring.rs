//! The segments of a record queue. They have equal length and are identified by number, and their
//! files are recycled under new names.
//!
//! A queue has thousands of segments but uses only a few at a time. For the others, only the index
//! of the directory is kept here, instead of a [`Segment`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::directory::{Directories, QueueCalls, QueueFiles, Removal};
use spanlog_engine::disk::{Access, Disk};
use spanlog_engine::error::Result;
use spanlog_engine::files::segment::name::segment_name;
use spanlog_engine::files::segment::{Budget, Segment, SegmentLocation};

/// The segments of a record queue. Thread-safe.
#[derive(Debug)]
pub struct Ring {
    budget: Arc<Budget>,
    segment_len: u64,
    owner: Arc<Directories>,
    pub calls: QueueCalls,
    files: Mutex<Files>,
    /// The id, the path and the disk of each directory. Locked after `files`.
    directories: Mutex<Vec<RingDirectory>>,
}

type RingDirectory = (u64, PathBuf, Arc<dyn Disk>);

#[derive(Debug, Default)]
struct Files {
    /// The index of each file's directory, by the number of the segment.
    directories: BTreeMap<u64, u16>,
    /// The segments that are in use or mapped, and some others.
    active: FxHashMap<u64, Arc<Segment>>,
}

fn is_held(segment: &Arc<Segment>) -> bool {
    Arc::strong_count(segment) > 1 || segment.is_held()
}

fn directories_of(owner: &Directories) -> Vec<RingDirectory> {
    let rows = owner.registry().directories.into_iter();
    rows.map(|row| (row.id, row.path, owner.drives().disk_of(row.id))).collect()
}

impl Files {
    /// Adds a file after all others.
    fn push(&mut self, number: u64, directory: u16) {
        assert!(number >= self.end(), "segment {number} is already in the ring");
        self.directories.insert(number, directory);
    }

    fn remove(&mut self, number: u64) {
        self.directories.remove(&number);
        self.active.remove(&number);
    }

    fn end(&self) -> u64 {
        self.directories.last_key_value().map_or(0, |(last, _)| last + 1)
    }

    /// Adds a segment that is now in use. Removes unused ones before the table would grow.
    fn activate(&mut self, number: u64, segment: &Arc<Segment>) {
        if self.active.len() == self.active.capacity() {
            self.active.retain(|_, segment| Arc::strong_count(segment) > 1 || segment.is_mapped());
            // If most are in use, the next removal has to be worthwhile, too.
            self.active.reserve(self.active.len().max(MIN_ACTIVE));
        }
        self.active.insert(number, Arc::clone(segment));
    }

    /// Returns the oldest unused segment before `below` that is mapped: creating a mapping takes
    /// several times as long as the rest of recycling.
    fn oldest_unused_mapped(&self, below: u64, is_ready: impl Fn(u64) -> bool) -> Option<u64> {
        let active = self.active.iter().filter(|(number, _)| **number < below);
        let unused = active.filter(|(_, segment)| segment.is_mapped() && !is_held(segment));
        unused.map(|(number, _)| *number).filter(|&number| is_ready(number)).min()
    }

    /// Returns the oldest unused segment before `below`.
    fn oldest_unused(&self, below: u64, is_ready: impl Fn(u64) -> bool) -> Option<u64> {
        let mut numbers = self.directories.range(..below).map(|(number, _)| *number);
        numbers.find(|number| !self.active.get(number).is_some_and(is_held) && is_ready(*number))
    }
}

/// Minimum number of active segments that are added between two removals of unused ones.
const MIN_ACTIVE: usize = 32;

impl Ring {
    /// Creates a ring without segments.
    #[must_use]
    pub fn new(owner: &Arc<Directories>, budget: Arc<Budget>, segment_len: u64) -> Self {
        let directories = Mutex::new(directories_of(owner));
        Self {
            budget,
            segment_len,
            owner: Arc::clone(owner),
            calls: QueueCalls::new(owner),
            directories,
            files: Mutex::default(),
        }
    }

    /// Returns the number of the segment that contains `position`.
    #[must_use]
    pub fn number_of(&self, position: Position) -> u64 {
        position.get() / self.segment_len
    }

    /// Returns the numbers of the segments that contain a part of `range`.
    #[must_use]
    pub fn numbers_of(&self, range: Range<Position>) -> Range<u64> {
        if range.is_empty() {
            return 0..0;
        }
        self.number_of(range.start)..range.end.get().div_ceil(self.segment_len)
    }

    /// Returns the position of the first byte of a segment.
    #[must_use]
    pub fn base_of(&self, number: u64) -> Position {
        Position::new(number * self.segment_len)
    }

    /// Returns the number of segments for which a [`Segment`] exists.
    #[cfg(test)]
    pub fn live_segments(&self) -> usize {
        self.files.lock().active.len()
    }

    /// Returns the number of files.
    #[must_use]
    pub fn files(&self) -> usize {
        self.files.lock().directories.len()
    }

    /// Returns the number of files before `below`, but at most `max`.
    #[must_use]
    pub fn count_below(&self, below: u64, max: usize) -> usize {
        self.files.lock().directories.range(..below).take(max).count()
    }

    /// Returns true if the segment has a file.
    #[must_use]
    pub fn has(&self, number: u64) -> bool {
        self.files.lock().directories.contains_key(&number)
    }

    /// Returns the number after the newest segment.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.files.lock().end()
    }

    /// Adds an existing file. Requires: its segment has none.
    pub fn add_existing(&self, base: Position, directory: u64) {
        let directory = self.index_of(directory);
        self.files.lock().directories.insert(self.number_of(base), directory);
    }

    /// Adds a new segment after all others.
    pub fn add(&self, segment: &Arc<Segment>) {
        let number = self.number_of(segment.base());
        let directory = self.index_of(segment.directory());
        let mut files = self.files.lock();
        files.push(number, directory);
        files.activate(number, segment);
    }

    /// Makes `copy` the file of its segment. Requires: the caller holds the old one.
    pub fn replace(&self, copy: &Arc<Segment>) {
        let number = self.number_of(copy.base());
        let directory = self.index_of(copy.directory());
        let mut files = self.files.lock();
        files.directories.insert(number, directory);
        files.activate(number, copy);
    }

    /// Returns the first segment from `number` on that has a file.
    #[must_use]
    pub fn first_from(&self, number: u64) -> Option<u64> {
        self.files.lock().directories.range(number..).next().map(|(number, _)| *number)
    }

    /// Returns the ids of the directories that have the files of these segments.
    #[must_use]
    pub fn directories_in(&self, numbers: Range<u64>) -> BTreeSet<u64> {
        let files = self.files.lock();
        let known = self.directories.lock();
        files.directories.range(numbers).map(|(_, at)| known[usize::from(*at)].0).collect()
    }

    /// Returns the id of the directory that has the file of a segment.
    #[must_use]
    pub fn directory_of(&self, number: u64) -> Option<u64> {
        self.directories_in(number..number + 1).pop_first()
    }

    /// Closes and unmaps the unused files before `below` in the directory `id`. The mappings of a
    /// dead disk never work again, and keep it from being unmounted.
    pub fn unmap(&self, id: u64, below: u64) {
        self.files.lock().active.retain(|number, segment| {
            *number >= below || segment.directory() != id || is_held(segment)
        });
    }

    /// Removes the files of segments that are never used again, now or when their disks allow it.
    pub fn discard(&self, numbers: Range<u64>) {
        let drives = self.owner.drives();
        let mut files = self.files.lock();
        while let Some((&number, &directory)) = files.directories.range(numbers.start..).next()
            && number < numbers.end
        {
            let SegmentLocation { directory: id, path, .. } = self.location(number, directory);
            files.remove(number);
            if !drives.is_ready(id) || drives.remove_path(id, &path).is_err() {
                drives.remove_later(id, &path, Removal::Incomplete);
            }
        }
    }

    /// Leaves the unused files before `below` in the directory `id` to the next check of that
    /// directory, which removes them. Files elsewhere can take their part of the capacity.
    pub fn give_up(&self, id: u64, below: u64) {
        let directory = self.index_of(id);
        let mut files = self.files.lock();
        while let Some(number) =
            files.oldest_unused(below, |at| files.directories[&at] == directory)
        {
            let path = self.location(number, directory).path;
            self.owner.drives().remove_later(id, &path, Removal::Incomplete);
            files.remove(number);
        }
    }

    fn index_of(&self, directory: u64) -> u16 {
        let mut known = self.directories.lock();
        if known.iter().all(|(id, ..)| *id != directory) {
            // It was added. A queue removes none, so the others keep their indexes.
            *known = directories_of(&self.owner);
        }
        let at = known.iter().position(|(id, ..)| *id == directory);
        u16::try_from(at.expect("the directory belongs to the queue")).expect("directories are few")
    }

    fn disk(&self, directory: u16) -> Arc<dyn Disk> {
        Arc::clone(&self.directories.lock()[usize::from(directory)].2)
    }

    /// Returns true if the file of segment `number` is in a directory that can be written now.
    fn is_ready(&self, files: &Files, number: u64) -> bool {
        self.owner
            .drives()
            .is_ready(self.directories.lock()[usize::from(files.directories[&number])].0)
    }

    fn location(&self, number: u64, directory: u16) -> SegmentLocation {
        let (directory, path, _) = &self.directories.lock()[usize::from(directory)];
        let base = self.base_of(number);
        SegmentLocation {
            base,
            len: self.segment_len,
            allocated: self.segment_len,
            path: path.join(segment_name(base)),
            directory: *directory,
        }
    }

    /// Returns a segment, or `None` if it has no file. The file is not recycled while the caller
    /// holds the segment.
    #[must_use]
    pub fn get(&self, number: u64) -> Option<Arc<Segment>> {
        self.segment(&mut self.files.lock(), number)
    }

    fn segment(&self, files: &mut Files, number: u64) -> Option<Arc<Segment>> {
        if let Some(segment) = files.active.get(&number) {
            return Some(Arc::clone(segment));
        }
        let directory = *files.directories.get(&number)?;
        let location = self.location(number, directory);
        let segment =
            Segment::existing(&self.disk(directory), &self.budget, location, Access::Write);
        let segment = Arc::new(segment);
        files.activate(number, &segment);
        Some(segment)
    }

    /// Recycles the oldest unused file before `below` that is still mapped, or if there is none,
    /// the oldest unused file: renames it to segment `to`, after all others. Returns `None` if no
    /// file can be recycled.
    ///
    /// # Errors
    /// If the file cannot be renamed. It is unchanged then, or given up if its disk hangs.
    pub fn recycle(&self, below: u64, to: u64) -> Result<Option<Arc<Segment>>> {
        let mut files = self.files.lock();
        let mut found = files.oldest_unused_mapped(below, |number| self.is_ready(&files, number));
        if found.is_none() {
            found = files.oldest_unused(below, |number| self.is_ready(&files, number));
        }
        let Some(number) = found else { return Ok(None) };
        self.rename(&mut files, number, to).map(Some)
    }

    /// Like [`Ring::recycle`], but only for files that are still mapped.
    pub fn recycle_mapped(&self, below: u64, to: u64) -> Result<Option<Arc<Segment>>> {
        let mut files = self.files.lock();
        let found = files.oldest_unused_mapped(below, |number| self.is_ready(&files, number));
        found.map(|number| self.rename(&mut files, number, to)).transpose()
    }

    fn rename(&self, files: &mut Files, number: u64, to: u64) -> Result<Arc<Segment>> {
        debug_assert!(number < to, "a file is reused for a later segment");
        let directory = files.directories[&number];
        let old = self.segment(files, number).expect("the segment has a file");
        let location = self.location(to, directory);
        old.close_file();
        let disk = self.disk(directory);
        let from = old.path().to_owned();
        let path = location.path.clone();
        match self.calls.try_call(location.directory, move || disk.rename(&from, &path)) {
            Ok(renamed) => renamed?,
            Err(error) => {
                files.remove(number);
                self.discard_renamed(&old, &location)?;
                return Err(error);
            }
        }
        let segment = old.recycled(location);
        files.remove(number);
        files.push(to, directory);
        files.activate(to, &segment);
        Ok(segment)
    }

    /// Gives up the file of `old`, which may still be renamed to `location`.
    fn discard_renamed(&self, old: &Segment, location: &SegmentLocation) -> Result<()> {
        let drives = self.owner.drives();
        for path in [old.path(), &location.path] {
            drives.remove_later(location.directory, path, Removal::Incomplete);
        }
        if QueueFiles::of(&self.owner).mark_late(location).is_ok() {
            return Ok(());
        }
        // An opening could not choose between two files of that segment.
        self.calls.wait();
        drives.remove_path(location.directory, &location.path)
    }

    /// Removes the oldest unused file before `below`. Returns false if there is none.
    pub fn remove_oldest(&self, below: u64) -> Result<bool> {
        let mut files = self.files.lock();
        let found = files.oldest_unused(below, |number| self.is_ready(&files, number));
        let Some(number) = found else { return Ok(false) };
        let segment = self.segment(&mut files, number).expect("the segment has a file");
        let id = segment.directory();
        let path = segment.path().to_owned();
        match self.calls.try_call(id, move || segment.remove()) {
            Ok(removed) => removed?,
            Err(_) => self.owner.drives().remove_later(id, &path, Removal::Incomplete),
        }
        files.remove(number);
        Ok(true)
    }

    /// Removes the files of all segments starting at `from` durably, newest first. These segments
    /// may be created again in other directories, so no power failure may bring the files back.
    pub fn remove_from(&self, from: u64) -> Result<()> {
        let mut files = self.files.lock();
        while files.end() > from {
            let last = files.end() - 1;
            let directory = usize::from(files.directories[&last]);
            let id = self.directories.lock()[directory].0;
            self.segment(&mut files, last).expect("the segment has a file").remove()?;
            files.remove(last);
            self.sync_names(|other| other == id)?;
        }
        Ok(())
    }

    /// Closes and unmaps all files. If a batch still uses a file, a copy takes over the file's
    /// name: the next process that opens the queue does not know about the batch and may recycle
    /// the file.
    ///
    /// # Errors
    /// If a file cannot be copied. No file may be recycled then, since a batch may still use it.
    pub fn close(&self) -> Result<()> {
        let mut files = self.files.lock();
        for (number, segment) in files.active.iter().filter(|(_, segment)| segment.is_held()) {
            let mut bytes = vec![0; usize::try_from(self.segment_len).expect("the file is mapped")];
            segment.file()?.read_at(0, &mut bytes)?;
            self.disk(files.directories[number]).replace(segment.path(), &bytes)?;
        }
        files.active.clear();
        Ok(())
    }

    /// Makes the file names durable in the directories for whose id `is_needed` returns true.
    pub fn sync_names(&self, is_needed: impl Fn(u64) -> bool) -> Result<()> {
        let directories = self.directories.lock().clone();
        let mut needed = directories.into_iter().filter(|(id, ..)| is_needed(*id));
        needed.try_for_each(|(id, path, disk)| self.calls.call(id, move || disk.sync_dir(&path)))
    }
}
