//! Changes to the log that an open store cannot make, because its watermarks only increase.

use crate::base::offsets::Position;
use crate::directory::{SavedWatermarks, check_present};
use crate::disk::slots::Slots;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::Bounds;
use crate::log::{Scan, salvage, truncate_log};
use crate::recovery::survey::{Survey, void_mirrors};

/// A change that is made before the store is recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewind {
    /// Removes the records from this position on.
    Truncate(Position),
    /// Gives a store without segments this segment length.
    SegmentLen(u64),
}

/// Returns true if the log has nothing that depends on the length of its segments, and can begin
/// with one of `len` bytes.
#[must_use]
pub fn can_take_segment_len(engine: &Engine, len: u64) -> bool {
    engine.log.snapshot().last().is_none() && engine.log.start().get().is_multiple_of(len)
}

/// Gives an open store that [`can_take_segment_len`] this length from its next opening on. Poisons
/// it first, so that it creates no segment of the old length. Requires: the log is fenced.
pub fn take_segment_len(engine: &Engine, len: u64) -> Result<()> {
    let change = engine.directories.begin_change()?;
    check_present(&engine.directories.all(), "its segment size has to change")?;
    assert!(can_take_segment_len(engine, len), "a fenced log gets no segment by itself");
    engine.log.status.poison(&format!("it takes the segment_size of its leader, {len}"));
    change.save_registry(|registry| registry.segment_len = len)
}

impl Survey {
    /// Applies the change. Requires: the root is locked.
    pub(crate) fn rewind(self, rewind: Rewind) -> Result<()> {
        assert!(!self.options.read_only, "a read-only store is not rewound");
        check_present(&self.directories.all(), "the log has to be truncated")?;
        match rewind {
            Rewind::Truncate(end) => self.truncate(end),
            Rewind::SegmentLen(_) if self.snapshot.last().is_some() => Ok(()),
            Rewind::SegmentLen(len) => {
                self.directories.set_segment_len(len);
                self.directories.persist()
            }
        }
    }

    /// Makes the store look as if it had crashed with only `end` flushed, and then removes the
    /// rest. After an interruption, the log is therefore valid and ends at or after `end`.
    fn truncate(mut self, end: Position) -> Result<()> {
        self.check_boundary(end)?;
        self.check_end(end, self.end_of_lost(end))?;
        self.directories.persist()?;
        void_mirrors(&self, end)?;
        let disk = &*self.disk.clone();
        let directories = self.directories.clone();
        if let Some((records, path)) = salvage(disk, &self.snapshot, end, &self.saved_dir())? {
            log::warn!("truncating the log at {end}; saved {records} records: {}", path.display());
        }
        directories.write_with_reserve(|| self.forget_after(end))?;
        directories.write_with_reserve(|| truncate_log(&mut self.snapshot, end))
    }

    /// Checks that a record or padding begins at `end`, or that the log ends there.
    fn check_boundary(&self, end: Position) -> Result<()> {
        let from = match self.snapshot.segments().iter().rfind(|segment| segment.base() < end) {
            Some(segment) => segment.base(),
            None => self.first_base(),
        };
        let mut scan = Scan::new(self.snapshot.clone(), from);
        scan.step(end.since(from), &mut |_| Ok(()))?;
        if scan.position() == end {
            return Ok(());
        }
        let text = "cannot truncate the log: no record begins at the position";
        let error = Error::new(ErrorKind::Invalid, text).at(&self.root);
        Err(error.with_offset(end.get()).with_limit(scan.position().get()))
    }

    /// Removes everything from the saved state that describes the log after `end`.
    fn forget_after(&self, end: Position) -> Result<()> {
        let disk = self.disk.as_ref();
        let start = self.first_base();
        disk.replace(&self.abort_path(), b"")?;
        // Only the offsets of expired messages stay reserved.
        let queues = self.offset_table.iter().flat_map(|table| &table.queues);
        let queues =
            queues.map(|(key, bounds)| (key.clone(), Bounds { min: bounds.min, max: bounds.min }));
        let table = OffsetTable::of_bounds(Position::ZERO, queues.collect());
        disk.replace(&self.offset_table_path(), &table.encode())?;
        let flushed = self.flushed().min(end);
        let saved = self.watermarks.clone();
        let saved = SavedWatermarks { clean: false, flushed, start, ..saved.unwrap_or_default() };
        Slots::open_or_create(disk, &self.watermarks_path())?.0.write(&saved.encode())
    }
}
