//! The offset floors: queue offsets that must not be assigned again although the log does not show
//! them, because their messages were deleted or lost.
//!
//! The file also has preallocated space. A full disk is cleaned by deleting segments, and the next
//! offset of every queue is saved first, in blocks that are already allocated.
//!
//! No other file may have some of the offsets, so a table that has any is first written to a second
//! file. That *copy* is never older than this one, but may be missing on a full disk.
//!
//! It is not built on `Slots`: a table can have any length, and recovery needs both tables.

use std::path::{Path, PathBuf};

use crate::base::offsets::{NextOffsets, Position};
use crate::disk::{Disk, lacks_space, open_or_take_over};
use crate::error::Result;
use crate::files::{FLOORS_COPY, envelope};
use crate::index::checkpoint::OffsetTable;

/// The length of each half is a multiple of this.
const BLOCK_BYTES: usize = 4096;

/// The preallocated file. It has two halves, each with an offset table or with arbitrary bytes.
#[derive(Debug)]
pub struct Floors {
    path: PathBuf,
    /// Length of a half in bytes; 0 if the file does not exist or must not be used.
    half: usize,
    /// Where the next offset table is written: the half without the latest one.
    next: usize,
    /// The table that [`Floors::keep`] wrote, if the file contains no other.
    kept: Option<OffsetTable>,
    /// The copy exists, and has the latest table.
    is_copied: bool,
}

impl Floors {
    /// Opens the file at `path`. If it does not exist, it is created, unless the disk is full.
    pub(crate) fn open(disk: &dyn Disk, path: PathBuf) -> Result<Self> {
        let page = disk.read(&path)?.unwrap_or_default();
        let half = page.len() / 2;
        let [first, second] = halves(&page);
        // The next table replaces a missing one, or else the older one.
        let next = match (&first, &second) {
            (Some(_), None) => half,
            (Some(first), Some(second)) if first.position > second.position => half,
            _ => 0,
        };
        let copy = Self::read_file(disk, &path.with_file_name(FLOORS_COPY))?.pop();
        let is_copied = copy.is_some();
        let missing = copy.filter(|copy| first.iter().chain(&second).all(|table| table != copy));
        let kept = if second.is_none() { first } else { None };
        let mut floors = Self { path, half, next, kept, is_copied };
        if let Some(table) = missing {
            if let Err(error) = floors.write_half(disk, &table) {
                log::debug!("cannot restore the offset floors from their copy yet: {error}");
            }
        } else if half == 0
            && let Err(error) = floors.keep(disk, Position::ZERO, &NextOffsets::new(), 1)
        {
            log::debug!("cannot preallocate space for queue offsets: {error}");
        }
        Ok(floors)
    }

    /// Returns the valid offset tables in the file at `path` and its copy. A table applies if the
    /// log reaches its position, even if a newer one was written.
    pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Vec<OffsetTable>> {
        let mut tables = Self::read_file(disk, path)?;
        let copy = Self::read_file(disk, &path.with_file_name(FLOORS_COPY))?.pop();
        tables.extend(copy.filter(|copy| !tables.contains(copy)));
        Ok(tables)
    }

    /// Returns the valid offset tables in one of the two files.
    pub fn read_file(disk: &dyn Disk, path: &Path) -> Result<Vec<OffsetTable>> {
        let page = disk.read(path)?.unwrap_or_default();
        if path.ends_with(FLOORS_COPY) {
            return Ok(Vec::from_iter(OffsetTable::decode(&page)));
        }
        Ok(halves(&page).into_iter().flatten().collect())
    }

    /// Makes sure that the file contains `ends`, which were assigned below `position`, and has
    /// space for a table of twice `len` bytes. May discard all other offsets. Requires: the log is
    /// durable up to `position`, and `ends` are all offsets that it does not show.
    pub(crate) fn keep(
        &mut self,
        disk: &dyn Disk,
        position: Position,
        ends: &NextOffsets,
        len: usize,
    ) -> Result<()> {
        if let Some(kept) = &self.kept
            && kept.position <= position
            && kept.covers(ends)
            && 2 * len <= self.half
        {
            if !self.is_copied && !ends.is_empty() {
                self.is_copied = self.write_copy(disk, kept)?;
            }
            return Ok(());
        }
        let table = OffsetTable::of_ends(position, ends);
        self.kept = None;
        self.is_copied = self.write_copy(disk, &table)?;
        self.replace(disk, 4 * len, &table.encode())?;
        self.kept = Some(table);
        Ok(())
    }

    /// Has the next [`Floors::keep`] replace the file, even if it has all offsets that are needed.
    pub(crate) fn set_stale(&mut self) {
        self.kept = None;
    }

    /// Returns true if nothing was written to the file since [`Floors::keep`] has succeeded.
    pub(crate) fn is_kept(&self) -> bool {
        self.kept.is_some()
    }

    /// Writes an offset table durably and overwrites the older of the two.
    ///
    /// # Errors
    /// `Full` if the table is longer than the allocated space and the disk is full. The previous
    /// tables remain valid.
    pub(crate) fn write(&mut self, disk: &dyn Disk, offset_table: &OffsetTable) -> Result<()> {
        self.kept = None;
        self.is_copied = self.write_copy(disk, offset_table)?;
        self.write_half(disk, offset_table)
    }

    /// Replaces the copy durably. Removes it, and returns false, if it is useless or has no space.
    fn write_copy(&self, disk: &dyn Disk, table: &OffsetTable) -> Result<bool> {
        let path = self.path.with_file_name(FLOORS_COPY);
        if !table.queues.is_empty() {
            match disk.replace(&path, &table.encode()) {
                Err(error) if lacks_space(&error) => {}
                outcome => return outcome.map(|()| true),
            }
        }
        if disk.stat(&path)?.is_some() {
            disk.remove(&path)?;
            disk.sync_dir(path.parent().expect("the file is in a directory"))?;
        }
        Ok(false)
    }

    fn write_half(&mut self, disk: &dyn Disk, offset_table: &OffsetTable) -> Result<()> {
        let content = offset_table.encode();
        self.kept = None;
        if content.len() > self.half {
            // Each table contains all offsets, so the old file can be replaced.
            return self.replace(disk, 0, &content);
        }
        assert!(self.next == 0 || self.next == self.half, "a table begins at the start of a half");
        let file = open_or_take_over(disk, &self.path)?;
        let written = file.write_at(self.next as u64, &content).and_then(|()| file.sync());
        // After a failed flush, the file must not be flushed again.
        let half = std::mem::take(&mut self.half);
        written?;
        self.half = half;
        self.next = half - self.next;
        Ok(())
    }

    fn replace(&mut self, disk: &dyn Disk, min_half: usize, content: &[u8]) -> Result<()> {
        let half = min_half.max(content.len()).next_multiple_of(BLOCK_BYTES);
        let mut page = content.to_vec();
        // Not zeros, because a file system may not allocate blocks for them.
        page.resize(2 * half, 0xFF);
        disk.replace(&self.path, &page)?;
        self.half = half;
        self.next = half;
        Ok(())
    }
}

fn halves(page: &[u8]) -> [Option<OffsetTable>; 2] {
    let (first, second) = page.split_at(page.len() / 2);
    [first, second].map(decode)
}

fn decode(half: &[u8]) -> Option<OffsetTable> {
    OffsetTable::decode(envelope::first(half)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::offsets::QueueOffset;
    use crate::disk::MemDisk;
    use crate::error::ErrorKind;
    use crate::index::consume_queue::{Bounds, Times};

    fn offset_table(position: u64, queues: u32) -> OffsetTable {
        let end = QueueOffset::new(position);
        let bounds = Bounds { min: end, max: end };
        let queues = (0..queues).map(|id| (("orders".to_owned(), id), bounds)).collect();
        let position = Position::new(position);
        let times = Times::new(position, i64::MIN, Vec::new());
        OffsetTable { times, ..OffsetTable::of_bounds(position, queues) }
    }

    fn positions(disk: &MemDisk) -> Vec<u64> {
        let found = Floors::read(disk, Path::new("/floors")).unwrap();
        found.iter().map(|table| table.position.get()).collect()
    }

    #[test]
    fn write_succeeds_on_a_full_disk() {
        let disk = MemDisk::new();
        let mut floors = Floors::open(&disk, "/floors".into()).unwrap();
        let none = NextOffsets::new();
        floors.keep(&disk, Position::ZERO, &none, offset_table(0, 100).max_bounds_len()).unwrap();
        disk.set_capacity(Path::new("/"), 0);
        for position in 1..6 {
            floors.write(&disk, &offset_table(position, 200)).unwrap();
            let mut found = positions(&disk);
            found.sort_unstable();
            assert_eq!(found, [position - 1, position]);
        }
        let error = floors.write(&disk, &offset_table(6, 2000)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Full);
        assert!(positions(&disk).contains(&5), "the previous table remains valid");
        disk.set_capacity(Path::new("/"), 1 << 30);
        floors.write(&disk, &offset_table(6, 2000)).unwrap();
        assert_eq!(positions(&disk), [6]);
        floors.keep(&disk, Position::new(7), &none, 10).unwrap();
        assert_eq!(positions(&disk), [7]);
    }

    /// An interrupted write leaves the previous offset table intact.
    #[test]
    fn torn_write_keeps_the_previous_offset_table() {
        for odds in [0, 128, 255] {
            let disk = MemDisk::new();
            let mut floors = Floors::open(&disk, "/floors".into()).unwrap();
            floors.write(&disk, &offset_table(1, 800)).unwrap();
            floors.write(&disk, &offset_table(2, 800)).unwrap();
            let file = disk.open(Path::new("/floors"), crate::disk::Access::Write).unwrap();
            file.write_at(0, &[0x55; 3000]).unwrap();
            let mut number = 0_u8;
            let crashed = disk.crash(&mut || {
                number = number.wrapping_mul(5).wrapping_add(77);
                number < odds
            });
            assert!(positions(&crashed).contains(&2));
        }
    }
}
