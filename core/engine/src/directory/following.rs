//! Finds the segment that another process has begun, without listing any directory.

use crate::base::offsets::Position;
use crate::directory::registry::parse_label;
use crate::directory::{Directories, SavedWatermarks, read_registry};
use crate::disk::Access;
use crate::error::Result;
use crate::files::segment::SegmentLocation;
use crate::files::segment::name::{is_moving, segment_paths};
use crate::files::{WATERMARKS, private_dir};

/// Returns the only file of the segment at `base`, which another process has begun. Returns `None`
/// if there is anything that only an inventory can judge.
pub(crate) fn find_next_segment(
    directories: &Directories,
    base: Position,
) -> Result<Option<SegmentLocation>> {
    let disk = directories.disk.as_ref();
    let Some(registry) = read_registry(disk, &directories.root)? else { return Ok(None) };
    let mut files = Vec::new();
    for row in &registry.directories {
        for path in segment_paths(&row.path, base) {
            if disk.stat(&path)?.is_some() {
                files.push((row, path));
            }
        }
    }
    let [(row, path)] = &files[..] else { return Ok(None) };
    // After the search: a file is marked as failed before its copy gets a name.
    let saved = SavedWatermarks::read(disk, &private_dir(&directories.root).join(WATERMARKS))?;
    let mut abandoned = registry.lost.iter().chain(&registry.doubtful);
    let known = directories.registry();
    let is_plain = saved.is_some_and(|saved| !saved.has_failed_anywhere(base))
        && abandoned.all(|range| range.end <= base.get())
        && !registry.is_bridged(base)
        && registry.unsealed_from(base).is_none()
        && !row.is_cut(base)
        && !is_moving(path)
        && known.find(row.id).is_some_and(|same| same.path == row.path && !same.is_missing())
        && disk.label(&row.path)?.as_deref().and_then(parse_label) == Some((known.store, row.id));
    if !is_plain {
        return Ok(None);
    }
    let file = disk.open(path, Access::Read)?;
    let len = file.len_bytes();
    let allocated = file.allocated_bytes()?.min(len);
    let found = SegmentLocation { base, len, allocated, path: path.clone(), directory: row.id };
    Ok(if len == registry.segment_len { Some(found) } else { None })
}
