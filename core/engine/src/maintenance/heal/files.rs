//! The segment files below a path, as sources: a backup, a follower, or copies of files.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::evidence::{Sample, Verdict, foreign, is_other_record};
use super::healer::{current_needs, heal_ranges};
use super::source::{Kind, SegmentFile, Source, Window};
use crate::base::offsets::Position;
use crate::directory::read_registry;
use crate::disk::{Access, EntryKind, PRIVATE_DIR, is_inaccessible};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::parse_segment_file;
use crate::files::segment::{Segment, SegmentLocation};
use crate::files::{KEYS, QUEUES};
use crate::index::missing::Restoration;
use crate::log::LogState;
use crate::maintenance::cleaner::Cleaner;

/// Number of levels below a backup's path in which segment files are looked for.
const MAX_DEPTH: usize = 4;

/// The id of a directory that does not belong to the store.
const NO_DIRECTORY: u64 = u64::MAX;

/// Heals the store from the segment files of the backup at `path`. It only opens those it needs.
///
/// # Errors
/// `Invalid` if there is no backup, an error of its files if something is still missing, or one of
/// [`heal_ranges`].
pub fn restore_backup(engine: &Engine, path: &Path, cleaner: &Cleaner) -> Result<Restoration> {
    let sets = open_sets(engine, path)?;
    let sources: Vec<_> = sets.iter().map(|set| set as &dyn Source).collect();
    if engine.log.status.is(LogState::EndMissing) {
        // The healer refuses this state, and the caller may then give a directory up.
        check_same_log(engine, &sets)?;
    }
    let result = heal_ranges(engine, &current_needs(engine)?, &sources, Some(cleaner))?;
    if result.bytes == 0 {
        // Otherwise a wrong path would go unnoticed until its records are needed.
        check_same_log(engine, &sets)?;
    }
    match sets.iter().find_map(|set| set.error.take()) {
        Some(error) if !result.missing.is_empty() || !result.damaged.is_empty() => Err(error),
        _ => Ok(result),
    }
}

/// Returns the valid record at `positions`, which retention has deleted, from the backup at `path`.
/// `remains` are its corrupt bytes.
///
/// # Errors
/// `Invalid` if there is no backup, `Foreign` if it has another log, or an error of its files.
pub fn read_deleted(
    engine: &Engine,
    path: &Path,
    positions: Range<Position>,
    remains: &[u8],
) -> Result<Option<Vec<u8>>> {
    let len = engine.options.segment_size;
    if positions.end.get() > (positions.start.get() / len + 1) * len {
        return Ok(None);
    }
    let mut outcome = Ok(None);
    for set in open_sets(engine, path)? {
        let mut window = Window::new(engine, &set, positions.end);
        let Some(item) = window.item(positions.start) else {
            outcome = set.error.take().map_or(outcome, Err);
            continue;
        };
        if item.kind != Kind::Record || item.positions != positions {
            continue;
        }
        let verdict = Sample::after(engine, positions.end).compare(engine, &set);
        if verdict == Verdict::Different
            || verdict == Verdict::Unknown && is_other_record(remains, &item.view())
        {
            return Err(foreign(&set, positions.start));
        }
        return Ok(Some(item.bytes));
    }
    outcome
}

/// Fails with `Foreign` if the first records that the log and a backup both have differ.
fn check_same_log(engine: &Engine, sets: &[FileSet]) -> Result<()> {
    if let [set] = sets
        && let Some((&first, _)) = set.files.range(engine.log.start()..).next()
        && Sample::after(engine, first).compare(engine, set) == Verdict::Different
    {
        return Err(foreign(set, first));
    }
    Ok(())
}

fn open_sets(engine: &Engine, path: &Path) -> Result<Vec<FileSet>> {
    let mut sets: Vec<FileSet> = Vec::new();
    for found in find_files(engine, path)? {
        let base = found.base;
        let index = sets.partition_point(|set| set.files.contains_key(&base));
        if index == sets.len() {
            let segment_len = found.len;
            sets.push(FileSet { path: path.to_owned(), segment_len, ..FileSet::default() });
        }
        let segment = Segment::existing(&engine.disk, &engine.budget, found, Access::Read);
        sets[index].files.insert(base, SegmentFile::new(engine, &Arc::new(segment)));
    }
    Ok(sets)
}

/// At most one file for each segment. A backup has more if it was made during a move or a failover.
#[derive(Default)]
struct FileSet {
    path: PathBuf,
    segment_len: u64,
    files: BTreeMap<Position, SegmentFile>,
    error: RefCell<Option<Error>>,
}

impl FileSet {
    fn file_at(&self, position: Position) -> Option<&SegmentFile> {
        self.files.get(&Position::new(position.get() / self.segment_len * self.segment_len))
    }
}

impl Source for FileSet {
    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn read(&self, positions: Range<Position>) -> Result<Vec<u8>> {
        let Some(file) = self.file_at(positions.start) else { return Ok(Vec::new()) };
        file.read(positions).inspect_err(|error| *self.error.borrow_mut() = Some(error.duplicate()))
    }

    fn is_unreadable(&self, positions: &Range<Position>) -> bool {
        self.file_at(positions.start).is_some_and(|file| file.is_unreadable(positions))
    }
}

/// Returns the segment files below `path` and in the directories of a store there, except for those
/// that the store uses.
fn find_files(engine: &Engine, path: &Path) -> Result<Vec<SegmentLocation>> {
    let disk = engine.disk.as_ref();
    let invalid = |text: &'static str| Err(Error::new(ErrorKind::Invalid, text).at(path));
    let Some(stat) = disk.stat(path)?.filter(|stat| stat.kind == EntryKind::Directory) else {
        return invalid("no backup found: not a directory");
    };
    let root = stat.canonical;
    if root == engine.root {
        return invalid("the backup is the store itself");
    }
    let len = engine.options.segment_size;
    // Its segments are of use even if this file is damaged.
    let registry = read_registry(disk, &root).unwrap_or_default();
    if registry.as_ref().is_some_and(|registry| registry.segment_len != len) {
        return invalid("the backup has another segment size, so its positions differ");
    }
    let listed = registry.iter().flat_map(|registry| &registry.directories);
    let mut dirs: Vec<_> = listed.map(|row| (row.path.clone(), 0)).collect();
    dirs.push((root.clone(), MAX_DEPTH));
    let used = engine.directories.registry().directories.into_iter();
    let mut seen: BTreeSet<_> = used.map(|row| row.path).collect();
    let mut files = Vec::new();
    while let Some((dir, depth)) = dirs.pop() {
        if !seen.insert(dir.clone()) || disk.stat(&dir)?.is_none() {
            continue;
        }
        let entries = match disk.list(&dir) {
            Err(error) if is_inaccessible(&error) && dir != root => continue,
            entries => entries?,
        };
        for entry in entries {
            let path = dir.join(&entry.name);
            // Files that were set aside may have records whose positions were used again.
            let is_other = [QUEUES, KEYS, PRIVATE_DIR].contains(&entry.name.as_str())
                || path.extension().is_some_and(|extension| extension == "aside");
            if entry.kind == EntryKind::File
                && entry.len == len
                && let Some(base) = parse_segment_file(&entry.name)
                && base.get().is_multiple_of(len)
            {
                files.push(SegmentLocation::of(&entry, base, path, NO_DIRECTORY));
            } else if entry.kind == EntryKind::Directory && depth > 0 && !is_other {
                dirs.push((path, depth - 1));
            }
        }
    }
    if files.is_empty() && registry.is_none() {
        return invalid(
            "no backup found: expected the root of a store, or a directory that contains copies \
             of this store's segment files",
        );
    }
    Ok(files)
}
