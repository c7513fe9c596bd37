//! The folders with the mirrors of each directory. `validity.rs` says which ones are valid.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::bounded_root::BoundedRoot;
use crate::directory::directories::Directories;
use crate::directory::drive::CALL_LIMIT;
use crate::directory::drives::Drives;
use crate::directory::inventory::{Inventory, remove_unnamed_files};
use crate::directory::registry::Registry;
use crate::directory::retention::Directory;
use crate::directory::validity::MirrorValidity;
use crate::disk::{Disk, EntryKind, PRIVATE_DIR, ok_unless_exhausted, store_dir_exists};
use crate::error::{Error, ErrorKind, Result};
use crate::files::envelope::{self, Kind};
use crate::files::segment::parity::{ParityShape, parse_parity_name};
use crate::files::segment::{Mirror, MirrorKind, SegmentLocation, parse_mirror_name};
use crate::files::{MIRRORS, private_dir};
use crate::options::Redundancy;

/// Where the record was saved.
#[derive(Debug)]
pub(crate) struct Saved {
    pub(crate) is_in_root: bool,
    /// The ids of the directories that have it.
    pub(crate) folders: BTreeSet<u64>,
}

impl MirrorValidity {
    /// Writes the record to the `folders`, by the ids of their directories. The root then gets one
    /// that also says which of them have received it.
    ///
    /// # Errors
    /// That of the root, if no folder has it either.
    pub(crate) fn save(
        &mut self,
        directories: &Arc<Directories>,
        folders: &BTreeMap<u64, Option<PathBuf>>,
    ) -> Result<Saved> {
        self.renumber(directories.clock().now_ms());
        let bytes = envelope::encode(Kind::MirrorValidity, self);
        let drives = directories.drives();
        let mut calls = Vec::new();
        for (&id, folder) in folders {
            if let Some(folder) = folder
                && let Some(drive) = drives.drive(id)
                && drive.is_ready()
                && drives.is_writable(id)
            {
                let disk = Arc::clone(&drive);
                let path = folder.join(MIRRORS);
                let bytes = bytes.clone();
                calls.push((id, drive.start(move || disk.replace(&path, &bytes))));
            }
        }
        calls.retain(|(_, call)| matches!(call.wait(CALL_LIMIT, || true), Some(Ok(()))));
        self.received.extend(calls.iter().map(|(id, _)| (*id, self.number)));
        self.received.retain(|id, _| self.ends.contains_key(id));
        self.renumber(directories.clock().now_ms());
        let in_root = save_in_root(directories, &envelope::encode(Kind::MirrorValidity, self));
        let is_in_root = in_root.is_ok();
        if calls.is_empty() {
            in_root?;
        }
        Ok(Saved { is_in_root, folders: calls.into_iter().map(|(id, _)| id).collect() })
    }

    /// Reads the copy in the folder of a directory, for [`MirrorValidity::is_rolled_back`].
    pub(crate) fn has_rolled_back(&self, drives: &Drives, row: &Directory) -> Result<bool> {
        if !self.received.contains_key(&row.id) {
            return Ok(false);
        }
        let record = read_folder(drives, row)?.and_then(|(_, record)| record);
        Ok(record.is_some_and(|record| self.is_rolled_back(row.id, &record)))
    }
}

fn save_in_root(directories: &Arc<Directories>, bytes: &[u8]) -> Result<()> {
    if let Some(why) = directories.drives().root_failure() {
        return Err(Error::new(ErrorKind::Offline, why).at(&directories.root));
    }
    let bounded = BoundedRoot::of(directories);
    let disk: &dyn Disk = bounded.as_ref().map_or(directories.disk.as_ref(), |root| root);
    let path = private_dir(&directories.root).join(MIRRORS);
    directories.write_with_reserve(|| disk.replace(&path, bytes))
}

/// Lists the folder of a directory, and reads its copy of the record if that is possible.
fn read_folder(
    drives: &Drives,
    row: &Directory,
) -> Result<Option<(MirrorFolder, Option<Vec<u8>>)>> {
    let id = row.id;
    let disk = drives.disk_of(id);
    let dir = row.path.clone();
    drives.call_to_read(id, move || {
        let Some(folder) = MirrorFolder::find(disk.as_ref(), id, &dir)? else { return Ok(None) };
        let record = ok_unless_exhausted(disk.read(&folder.path.join(MIRRORS)))?.flatten();
        Ok(Some((folder, record)))
    })
}

/// The folder of one directory, and the mirrors in it.
#[derive(Debug)]
pub(crate) struct MirrorFolder {
    pub(crate) path: PathBuf,
    files: Vec<SegmentLocation>,
    /// The files of its parities, each with the positions of its group.
    parities: Vec<(SegmentLocation, Range<Position>)>,
}

impl MirrorFolder {
    /// Returns its mirrors, and those that its parities yield for segments of `segment_len` bytes.
    pub(crate) fn mirrors(self, segment_len: u64) -> Vec<SegmentLocation> {
        let mut mirrors = self.files;
        for (file, group) in self.parities {
            match ParityShape::of_file(&group, segment_len, file.len) {
                Some(shape) => mirrors.extend(shape.mirrors(&file.path, file.directory)),
                // Like any mirror of the wrong length, it is void.
                None => {
                    let path = MirrorKind::Computed.path(&file.path, file.base);
                    mirrors.push(SegmentLocation { len: 0, path, ..file });
                }
            }
        }
        mirrors
    }

    /// Lists the folder of the directory `id` at `dir`, if it has one.
    pub(crate) fn find(disk: &dyn Disk, id: u64, dir: &Path) -> Result<Option<Self>> {
        for (path, depth) in possible_folders(disk, dir)? {
            if !store_dir_exists(disk, &path, depth)? {
                continue;
            }
            let mut folder = Self::empty(path);
            for entry in disk.list(&folder.path)?.iter().filter(|one| one.kind == EntryKind::File) {
                let at = |base| SegmentLocation::of(entry, base, folder.path.join(&entry.name), id);
                if let Some(base) = parse_mirror_name(&entry.name) {
                    folder.files.push(at(base));
                } else if let Some(group) = parse_parity_name(&entry.name) {
                    folder.parities.push((at(group.start), group));
                }
            }
            return Ok(Some(folder));
        }
        Ok(None)
    }

    fn empty(path: PathBuf) -> Self {
        Self { path, files: Vec::new(), parities: Vec::new() }
    }

    /// Creates the folder of the directory at `dir`.
    pub(crate) fn create(disk: &dyn Disk, dir: &Path) -> Result<Self> {
        let mut outcome = Err(Error::new(ErrorKind::Offline, "the directory is missing").at(dir));
        for (path, depth) in possible_folders(disk, dir)? {
            outcome = outcome.or_else(|_| {
                disk.make_dir(&path)?;
                store_dir_exists(disk, &path, depth)?;
                Ok(Self::empty(path))
            });
        }
        outcome
    }
}

/// Returns where the folder of `dir` can be, each place with the number of its components that the
/// store creates. RocketMQ 4.9 refuses a folder within `dir`, but a mount point has no other place.
fn possible_folders(disk: &dyn Disk, dir: &Path) -> Result<Vec<(PathBuf, usize)>> {
    let mut folders = Vec::new();
    let device = |path: &Path| disk.identity(path).map(|found| found.map(|(device, _)| device));
    let mut beside = dir.as_os_str().to_owned();
    beside.push(".mirror");
    let beside = PathBuf::from(beside);
    // Without the folder, its parent shows on which disk it would be.
    let parent = dir.parent().unwrap_or(dir);
    if device(&beside)?.or(device(parent)?) == device(dir)? {
        folders.push((beside, 1));
    }
    folders.push((dir.join(PRIVATE_DIR).join("mirror"), 2));
    Ok(folders)
}

/// Removes the mirrors of the directory at `dir`, and their folder unless it has other files.
pub fn remove_mirrors(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let Some(folder) = MirrorFolder::find(disk, 0, dir)? else { return Ok(()) };
    for found in folder.files.iter().chain(folder.parities.iter().map(|(file, _)| file)) {
        disk.remove(&found.path)?;
    }
    if disk.stat(&folder.path.join(MIRRORS))?.is_some() {
        disk.remove(&folder.path.join(MIRRORS))?;
    }
    remove_unnamed_files(disk, &folder.path)?;
    disk.sync_dir(&folder.path)?;
    for empty in [private_dir(&folder.path), folder.path, private_dir(dir)] {
        if disk.list(&empty).is_ok_and(|entries| entries.is_empty()) {
            disk.remove(&empty)?;
        }
    }
    Ok(())
}

/// The mirrors in the directories that can be read.
#[derive(Debug, Default)]
pub(crate) struct FoundMirrors {
    pub(crate) validity: MirrorValidity,
    /// True if the root is known to have no such record, and no folder has one.
    pub(crate) is_first_use: bool,
    /// Also those that are void.
    files: Vec<SegmentLocation>,
    /// The directories that were listed, by id, with their folders.
    pub(crate) listed: BTreeMap<u64, Option<PathBuf>>,
    /// Those that have returned to an earlier state. Their mirrors are void.
    pub(crate) rolled_back: Vec<Directory>,
    /// True if the root may have returned with them, and describe a log that was truncated since.
    pub(crate) is_root_rolled_back: bool,
}

impl FoundMirrors {
    /// Returns `None`, without a call to a disk, if the store has never had the option.
    ///
    /// # Errors
    /// Only a lack of process resources. The store can do without what cannot be read.
    pub(crate) fn find(directories: &Directories) -> Result<Option<Self>> {
        let is_off = directories.policy().redundancy == Redundancy::None;
        if is_off && !directories.options().history().was_set("redundancy") {
            return Ok(None);
        }
        Self::list(directories).map(Some)
    }

    /// Like [`FoundMirrors::find`], whatever the options are.
    pub(crate) fn list(directories: &Directories) -> Result<Self> {
        let mut found = Self::default();
        let in_root = directories.disk.read(&private_dir(&directories.root).join(MIRRORS));
        found.is_first_use = matches!(in_root, Ok(None));
        let in_root = ok_unless_exhausted(in_root)?.flatten();
        let in_root = in_root.and_then(|bytes| MirrorValidity::decode(&bytes).ok());
        let mut records = Vec::new();
        let drives = directories.drives();
        for row in directories.registry().directories.into_iter().filter(|row| !row.is_missing()) {
            let Some(listed) = ok_unless_exhausted(read_folder(drives, &row))? else { continue };
            found.listed.insert(row.id, listed.as_ref().map(|(folder, _)| folder.path.clone()));
            if let Some((folder, record)) = listed {
                found.files.extend(folder.mirrors(directories.segment_len()));
                found.is_first_use &= record.is_none();
                records.extend(record.map(|bytes| (row, bytes)));
            }
        }
        let in_folders = records.iter().filter_map(|(_, bytes)| MirrorValidity::decode(bytes).ok());
        let valid = in_root.iter().cloned().chain(in_folders);
        found.validity = valid.max_by_key(|validity| validity.number).unwrap_or_default();
        if in_root.is_none() {
            found.validity.durable_limit = None;
        }
        for (row, record) in records {
            // A writer may have replaced that copy before the latest one was read.
            if found.validity.is_rolled_back(row.id, &record)
                && ok_unless_exhausted(found.validity.has_rolled_back(drives, &row))? != Some(false)
            {
                found.validity.void(row.id, Position::ZERO);
                found.rolled_back.push(row);
            }
        }
        found.is_root_rolled_back = !found.rolled_back.is_empty()
            && in_root.is_some_and(|in_root| in_root.number < found.validity.number);
        Ok(found)
    }

    /// Saves that all mirrors are void that have positions from `start` on.
    pub(crate) fn save_void(&self, directories: &Arc<Directories>, start: Position) -> Result<()> {
        let mut validity = self.validity.clone();
        validity.void_all(start);
        validity.save(directories, &self.listed).map(drop)
    }

    /// Saves that the mirrors from `start` on are void in the directories that are read-only or
    /// were not listed. It writes to `disk`, because the `directories` of a repair cannot.
    pub(crate) fn void_unwritable(
        &self,
        directories: &Directories,
        disk: &dyn Disk,
        start: Position,
    ) -> Result<()> {
        let mut validity = self.validity.clone();
        for &id in self.validity.ends.keys() {
            if !self.listed.contains_key(&id) || !directories.drives().is_writable(id) {
                validity.void(id, start);
            }
        }
        if validity == self.validity {
            return Ok(());
        }
        validity.renumber(directories.clock().now_ms());
        let bytes = envelope::encode(Kind::MirrorValidity, &validity);
        disk.replace(&private_dir(&directories.root).join(MIRRORS), &bytes)
    }

    /// Returns the valid mirrors of a log that was durable up to `flushed`.
    pub(crate) fn valid(&self, directories: &Directories, flushed: Position) -> Vec<Arc<Mirror>> {
        let len = directories.segment_len();
        let mut mirrors = Vec::new();
        for found in &self.files {
            if has_shape(found, len) && self.validity.includes(found) {
                let is_partial = MirrorKind::of(&found.path) == Some(MirrorKind::Partial);
                let end = if is_partial { flushed } else { found.base + len };
                let mirror = Mirror::new(directories.segment(found.clone()), end);
                self.validity.restore_flaw(&mirror);
                mirrors.push(mirror);
            }
        }
        mirrors
    }
}

/// Adds the `mirrors` to an inventory for which it has no file. Returns true if there were any.
/// It `is_partial` if a disk is missing or has returned to an earlier state.
pub(crate) fn list_stand_ins(
    inventory: &mut Inventory,
    registry: &Registry,
    mirrors: &[Arc<Mirror>],
    is_partial: bool,
) -> bool {
    let segments = &mut inventory.segments;
    let count = segments.len();
    let mut mirrors = mirrors.to_vec();
    mirrors.retain(|mirror| !mirror.is_computed() || has_other_members(segments, mirror));
    mirrors.sort_by_key(|mirror| (Reverse(mirror.file.base()), mirror.is_computed()));
    for file in mirrors.iter().map(|mirror| &mirror.file) {
        let Err(at) = segments.binary_search_by_key(&file.base(), |found| found.base) else {
            continue;
        };
        // A broker deletes the first segments. Their mirrors must not leave a new gap.
        let is_joined = at > 0
            || segments.first().is_none_or(|first| registry.are_given_up(file.end(), first.base));
        if (is_joined || is_partial)
            && !registry.is_given_up(file.base())
            && inventory.faults.iter().all(|fault| fault.found.base != file.base())
        {
            segments.insert(at, file.location());
        }
    }
    let has_changed = segments.len() > count;
    if has_changed {
        inventory.find_gaps_except(&registry.lost);
    }
    has_changed
}

/// Returns true if only one member of the group of `parity` is not among the `segments`.
fn has_other_members(segments: &[SegmentLocation], parity: &Mirror) -> bool {
    let count_before = |position| segments.partition_point(|found| found.base < position);
    let Range { start, end } = parity.span;
    count_before(end) - count_before(start) + 1 == parity.members()
}

/// Returns true if a file has the position and the length of a segment of `len` bytes.
pub(crate) fn has_shape(found: &SegmentLocation, len: u64) -> bool {
    found.len == len && found.base.get().is_multiple_of(len)
}

/// Fails with `Invalid` unless the directories that take segments, apart from the one with the id
/// `without`, may be on two disks.
pub fn check_two_disks(directories: &Directories, without: Option<u64>) -> Result<()> {
    let mut rows = directories.registry().directories;
    rows.retain(|row| row.has_writing_role() && Some(row.id) != without);
    // The disk of an offline directory may be unknown.
    let may_differ = |disk| rows.iter().any(|other| other.disk() != disk || !other.is_online());
    if rows.len() > 1 && may_differ(rows[0].disk()) {
        return Ok(());
    }
    let text = "redundancy needs directories for new segments on two disks";
    let advice = "add a directory on another disk, or set the option redundancy to none";
    Err(Error::new(ErrorKind::Invalid, text).at(&directories.root).with_advice(advice))
}
