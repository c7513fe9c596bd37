//! Keeps the old file of a failover out of the log while its copy is offline or lost.
//!
//! Such a *stale* file ends where its segment has moved. Recovery would take that for corruption,
//! or for the end of the log, and truncate the later segments. The mark of a failed file does not
//! show that it is stale, because a crash may have prevented the copy.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use crate::base::offsets::Position;
use crate::directory::inventory::holds_records;
use crate::directory::retention::Directory;
use crate::directory::{Inventory, Registry, SavedWatermarks, is_lost, set_aside};
use crate::disk::{Access, Disk, is_device_error};
use crate::error::Result;
use crate::files::segment::{RecordBuffer, SegmentLocation};
use crate::record::Content;

/// How far the records of failed files were found valid, by path and inode. A read-only store
/// lists the segments many times a second, and must not read these files again each time.
#[derive(Debug, Default)]
pub(crate) struct ValidEnds {
    ends: BTreeMap<(PathBuf, Option<u64>), Position>,
    /// No later position is kept, because a follower may truncate those records.
    pub(crate) acknowledged: Position,
}

impl Inventory {
    /// Removes the stale files from the list, so that their segments are missing.
    pub(super) fn remove_stale(
        &mut self,
        disk: &dyn Disk,
        registry: &Registry,
        saved: &SavedWatermarks,
        valid_ends: &mut ValidEnds,
    ) -> Result<()> {
        let lacks_directory = registry.directories.iter().any(Directory::is_missing);
        for at in (0..self.segments.len()).rev() {
            let found = &self.segments[at];
            if !saved.has_failed(found.directory, found.base) {
                continue;
            }
            let end = found.base + found.len;
            let range = range_of(found);
            let is_abandoned = is_lost(&registry.lost, &range);
            if !is_abandoned && !lacks_directory && !is_lost(&registry.doubtful, &range) {
                continue;
            }
            let later = &self.segments[at + 1..];
            let is_finished = is_abandoned || continues_in(disk, later, saved)?;
            let expected_end = if is_finished { end } else { saved.flushed.min(end) };
            if if_readable(has_records_up_to(disk, found, expected_end, valid_ends))? == Some(true)
            {
                continue;
            }
            self.stale.push(self.segments.remove(at));
            self.find_gaps();
        }
        Ok(())
    }

    /// Sets the stale files of the `lost` ranges aside, as far as their disks allow that.
    /// `may_change` returns whether a directory is writable.
    pub(crate) fn set_stale_aside(
        &self,
        disk: &dyn Disk,
        lost: &[Range<u64>],
        may_change: impl Fn(u64) -> bool,
    ) {
        for found in &self.stale {
            if !is_lost(lost, &range_of(found)) || !may_change(found.directory) {
                continue;
            }
            match set_aside(disk, &found.path) {
                Ok(path) => log::warn!("saved a part of a lost segment: {}", path.display()),
                Err(error) => log::warn!("cannot set a part of a lost segment aside: {error}"),
            }
        }
    }
}

fn range_of(found: &SegmentLocation) -> Range<u64> {
    found.base.get()..found.base.get() + found.len
}

/// Returns `None` for an error of the device: a bad sector must not stop an opening here.
fn if_readable(outcome: Result<bool>) -> Result<Option<bool>> {
    match outcome {
        Err(error) if is_device_error(&error) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Returns true if one of the `later` files may have records of the log. One that is marked as
/// failed may have been cut off by a recovery.
fn continues_in(
    disk: &dyn Disk,
    later: &[SegmentLocation],
    saved: &SavedWatermarks,
) -> Result<bool> {
    for found in later {
        if !saved.has_failed(found.directory, found.base)
            && if_readable(holds_records(disk, found))? != Some(false)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns true if the file has only valid records before `end`, and at most a padding.
fn has_records_up_to(
    disk: &dyn Disk,
    found: &SegmentLocation,
    end: Position,
    valid_ends: &mut ValidEnds,
) -> Result<bool> {
    let inode = disk.stat(&found.path)?.map(|stat| stat.inode);
    let known = valid_ends.ends.entry((found.path.clone(), inode)).or_insert(found.base);
    let map = disk.open(&found.path, Access::Read)?.map(Access::Read)?;
    let mut position = *known;
    let mut buffer = RecordBuffer::default();
    while position < end {
        let rest = position - found.base..map.len_bytes();
        match buffer.classify(&map, rest, position.get())? {
            Content::Record(view) => position += u64::from(view.size()),
            Content::Padding => break,
            Content::Unwritten | Content::Damaged(_) => return Ok(false),
        }
        if position <= valid_ends.acknowledged {
            *known = position;
        }
    }
    Ok(true)
}
