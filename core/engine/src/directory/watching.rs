//! Finds the segments of a store while another process moves them.

use std::path::PathBuf;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::registry::parse_label;
use crate::directory::{Inventory, SavedWatermarks, read_registry};
use crate::disk::{Access, Disk, File};
use crate::error::Result;
use crate::files::segment::name::segment_paths;
use crate::files::segment::{FindMoved, Prefix};
use crate::files::{WATERMARKS, private_dir};

/// Number of times that a reader looks through the directories while segments move between them.
const MAX_LISTINGS: usize = 8;

/// Lists the segments of a store in which another process may be moving some. A listing misses a
/// segment that moves from a later directory to an earlier one meanwhile. So one that lacks
/// segments from `start` on counts only if the next one agrees.
pub(super) fn list_while_moving(
    start: Position,
    mut list: impl FnMut() -> Result<Inventory>,
) -> Result<Inventory> {
    let mut previous = None;
    for _ in 1..MAX_LISTINGS {
        let listed = list();
        let mut bases = None;
        if let Ok(inventory) = &listed {
            let has_start = inventory.segments.first().is_none_or(|first| first.base <= start);
            if has_start && inventory.gaps.is_empty() {
                return listed;
            }
            bases = Some(inventory.segments.iter().map(|found| found.base).collect::<Vec<_>>());
        }
        if previous.as_ref() == Some(&bases) {
            return listed;
        }
        previous = Some(bases);
    }
    list()
}

/// The directories of a store to which another process writes, as they are registered now.
#[derive(Debug)]
pub(super) struct CurrentDirectories {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) root: PathBuf,
}

impl CurrentDirectories {
    fn open_once(&self, base: Position) -> Result<Option<Arc<dyn File>>> {
        let disk = self.disk.as_ref();
        let Some(registry) = read_registry(disk, &self.root)? else { return Ok(None) };
        let saved = SavedWatermarks::read(disk, &private_dir(&self.root).join(WATERMARKS))?;
        let saved = saved.unwrap_or_default();
        for directory in &registry.directories {
            let paths = segment_paths(&directory.path, base);
            let Some(file) = paths.iter().find_map(|path| disk.open(path, Access::Read).ok())
            else {
                continue;
            };
            // The disk of another store may be mounted there.
            if let Some(label) = disk.label(&directory.path)?
                && let Some((store, _)) = parse_label(&label)
                && store != registry.store
            {
                continue;
            }
            if !saved.has_failed(directory.id, base) && !directory.is_cut(base) {
                // The reader may not know of a prefix yet, and would skip its records.
                let is_lost = registry.lost.iter().any(|range| range.contains(&base.get()));
                let is_usable = is_lost || Prefix::read(file.as_ref(), base)?.is_none();
                return Ok(if is_usable { Some(file) } else { None });
            }
        }
        Ok(None)
    }
}

impl FindMoved for CurrentDirectories {
    fn open(&self, base: Position) -> Result<Option<Arc<dyn File>>> {
        // Twice, because the segment may move again during the search.
        match self.open_once(base)? {
            None => self.open_once(base),
            found => Ok(found),
        }
    }
}
