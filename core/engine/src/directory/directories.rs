//! The owner of a store's directories: finds them when the store is opened, and saves which they
//! are.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock, Weak};

use crate::base::ranges::{intersection, joined};
use crate::base::sync::Mutex;
use crate::directory::allocate::Allocator;
use crate::directory::configure::SavedOptions;
use crate::directory::drive::{Drive, Machine};
use crate::directory::drives::{Drives, Manifests, State};
use crate::directory::health::RootHealth;
use crate::directory::inventory::remove_unnamed_files;
use crate::directory::ownership::{check_ownership, is_link_to_segments};
use crate::directory::parity::ComputedMirror;
use crate::directory::registry::{Abandoned, is_lost, is_queue_file_len, parse_label};
use crate::directory::reserve::Reserve;
use crate::directory::resolve::follow_labels;
use crate::directory::retention::Directory;
use crate::directory::root::{
    default_directory, default_queue_directory, put_label, refuse_removed, write_registry,
};
use crate::directory::segment_size::segment_len_for;
use crate::directory::space::{Meter, Shortage, SpaceSignal};
use crate::directory::watching::{CurrentDirectories, list_while_moving};
use crate::directory::{
    Inventory, NO_QUEUE_FILES, Registry, SavedWatermarks, ValidEnds, resolve, select_given,
};
use crate::disk::{
    Access, Clock, Disk, EntryKind, Lock, MonitoredDisk, is_device_error, ok_unless_exhausted,
    random_number,
};
use crate::error::{Error, ErrorKind, Result};
use crate::files::private_dir;
use crate::files::segment::name::parse_segment_name;
use crate::files::segment::{
    Budget, MirrorKind, Prefix, PrefixState, Segment, SegmentList, SegmentLocation,
};
use crate::options::{DirectoryOptions, Options, Role};

/// RocketMQ's default segment length, and the longest one that is chosen automatically.
pub const ROCKETMQ_SEGMENT_BYTES: u64 = 1 << 30;

/// With files of this share of the capacity, the expired entries of 200 queues take a tenth of it.
const QUEUE_FILES_PER_CAPACITY: u64 = 2000;

/// The shortest length that is a multiple of an index entry and of a page.
const QUEUE_FILE_UNIT_BYTES: u64 = 20 * 1024;

/// The directories of a store or record queue. Thread-safe.
///
/// It measures the disks and applies the disk policy, and has these parts:
///
/// | Part | Subject |
/// |---|---|
/// | [`Drives`] | the registry, the health of each directory, and calls to its disk |
/// | [`SavedOptions`] | the options that are saved, and those in force |
/// | [`Allocator`] | new segments |
/// | [`Reserve`] | space for metadata on a full disk |
///
/// Locks are taken in this order: `Drives::locks`, `SavedOptions::file`, `probing`,
/// `Allocator::preallocated`, `Drives::state`. Only changes take `locks`. They may wait for appends
/// and flushes, which take the other ones. While one of those is held, a call to the disk of a
/// directory has a deadline: see `drive.rs`.
#[derive(Debug)]
pub struct Directories {
    space: Arc<SpaceSignal>,
    pub(super) shortage: Shortage,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) machine: Arc<Machine>,
    budget: Arc<Budget>,
    pub(crate) root: PathBuf,
    /// Whether the store was opened read-only.
    pub(super) is_read_only: bool,
    pub(super) allocator: Allocator,
    pub(super) options: Arc<SavedOptions>,
    pub(super) drives: Arc<Drives>,
    reserve: Arc<Reserve>,
    /// Held during a probe, so that an older result never replaces a newer one.
    pub(super) probing: Mutex<()>,
    /// Whether the disk policy refused appends at the last probe.
    pub(super) refuses_appends: AtomicBool,
    /// The number of disks that took segments at the last probe.
    pub(super) writing_disks: AtomicUsize,
    /// Whether a directory was on another disk than the root at the last probe.
    pub(super) may_time_out: AtomicBool,
    /// Counts the missing directories that have become readable again.
    pub(crate) returns: AtomicU64,
    /// Measures the files of the store, for its capacity.
    pub(super) meter: OnceLock<Weak<dyn Meter>>,
}

impl Directories {
    /// Finds the directories that are named in the options or listed in the registry, and locks
    /// them unless the options are read-only.
    ///
    /// # Errors
    /// See [`resolve`]; `Locked` if another process uses one.
    pub fn find(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        budget: &Arc<Budget>,
        root: &Path,
        options: &Options,
        mut registry: Option<Registry>,
    ) -> Result<Self> {
        check_kind(root, options, registry.as_ref())?;
        follow_labels(disk.as_ref(), registry.as_mut())?;
        let mut requested = select_given(disk.as_ref(), root, options, registry.as_ref())?;
        let is_new = registry.as_ref().is_none_or(|known| known.directories.is_empty());
        let mut named_count = requested.len();
        if requested.is_empty() && is_new {
            let is_queue = options.queue_file_size == NO_QUEUE_FILES;
            let default =
                if is_queue { default_queue_directory(root) } else { default_directory(root) };
            // It may be a link to the log of another store.
            if !is_link_to_segments(disk.as_ref(), &default)? {
                named_count = 1;
            }
            requested.push(default.into());
        }
        let is_registered = registry.is_some();
        let registry = match registry {
            None if options.adopt => registry_from_labels(disk.as_ref(), &requested, options)?,
            registry => registry,
        };
        let create = options.create && !options.read_only;
        let mut found = resolve(disk.as_ref(), root, &requested, registry.as_ref(), create)?;
        assert!(requested.len() <= found.len(), "the requested directories come first");
        for directory in &mut found {
            directory.thresholds = options.thresholds;
        }
        if let Some(known) = &registry
            && !is_new
            && !options.adopt
        {
            for directory in &found {
                if known.find(directory.id).is_none() {
                    refuse_removed(disk.as_ref(), known, &directory.path)?;
                }
            }
        }
        let locks = lock(disk.as_ref(), root, options, &mut found, named_count, registry.as_ref())?;
        let mut registry = registry.unwrap_or_else(|| new_registry(options));
        let ids: Vec<_> = found.iter().map(|directory| directory.id).collect();
        let mut new_ids = ids.clone();
        new_ids.retain(|&id| is_registered && registry.find(id).is_none());
        let requested = ids.into_iter().zip(requested).collect();
        found.sort_by_key(|directory| {
            let saved_at = registry.directories.iter().position(|saved| saved.id == directory.id);
            saved_at.unwrap_or(usize::MAX)
        });
        if registry.segment_len == 0 {
            registry.segment_len = default_segment_len(disk.as_ref(), root, &found, options)?;
        }
        let root = root_directory(disk.as_ref(), root, options)?;
        let machine = Arc::new(Machine {
            disk: MonitoredDisk::new(disk, clock, &root.path),
            clock: Arc::clone(clock),
            pool: disk.new_pool(),
            store: registry.store,
            root: root.path.clone(),
            root_device: root.device,
            is_read_only: options.read_only,
        });
        if is_registered && !options.read_only {
            machine.disk.anchor_at(&private_dir(&root.path))?;
        }
        let drives = found.iter().map(|row| (row.id, Drive::new(&machine, row))).collect();
        let registry = Registry { directories: found, ..registry };
        let state = State {
            is_registered,
            registry,
            drives,
            root,
            root_health: RootHealth { checked_ms: clock.steady_ms(), ..RootHealth::default() },
            manifests: Manifests::default(),
            early_force: None,
            removed: Vec::new(),
            is_closed: false,
        };
        let drives = Arc::new(Drives::new(Arc::clone(&machine), locks, state));
        let reserve = Arc::new(Reserve::new(Arc::clone(&machine)));
        let saved = Arc::new(SavedOptions::new(&drives, &reserve, options, requested, new_ids));
        Ok(Self {
            space: Arc::default(),
            shortage: Shortage::default(),
            disk: machine.disk.clone(),
            budget: Arc::clone(budget),
            root: machine.root.clone(),
            machine,
            is_read_only: options.read_only,
            allocator: Allocator::new(&drives, &saved, budget),
            options: saved,
            drives,
            reserve,
            probing: Mutex::new(()),
            refuses_appends: AtomicBool::new(false),
            writing_disks: AtomicUsize::new(0),
            returns: AtomicU64::new(0),
            may_time_out: AtomicBool::new(false),
            meter: OnceLock::new(),
        })
    }

    /// Returns the disk for the files of the root, which counts its errors and flushes.
    pub(crate) fn root_disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk)
    }

    /// Returns the disk without the counts of the root, for files in any directory.
    #[must_use]
    pub fn unmonitored_disk(&self) -> Arc<dyn Disk> {
        Arc::clone(self.machine.disk.inner())
    }

    /// Returns the directories with their health.
    #[inline]
    #[must_use]
    pub fn drives(&self) -> &Drives {
        &self.drives
    }

    /// Returns true if directory `id` can be read now, as far as is known. Unlike for
    /// [`Drives::is_ready`], it may have files that wait for their removal.
    #[must_use]
    pub fn is_readable(&self, id: u64) -> bool {
        self.drives.drive(id).is_some_and(|drive| drive.is_online() && !drive.is_busy())
    }

    /// Returns the saved options.
    #[inline]
    #[must_use]
    pub fn options(&self) -> &SavedOptions {
        &self.options
    }

    /// Returns the source of new segments.
    #[inline]
    #[must_use]
    pub fn allocator(&self) -> &Allocator {
        &self.allocator
    }

    /// Returns the clock of the store.
    pub(crate) fn clock(&self) -> &Clock {
        &self.machine.clock
    }

    /// Returns the space that is reserved for metadata.
    #[inline]
    #[must_use]
    pub fn reserve(&self) -> &Reserve {
        &self.reserve
    }

    /// Returns the signal that there is space again after a refused write.
    #[inline]
    #[must_use]
    pub fn space(&self) -> &Arc<SpaceSignal> {
        &self.space
    }

    /// Returns the signal that starts cleaning when space is short.
    #[inline]
    #[must_use]
    pub fn shortage(&self) -> &Shortage {
        &self.shortage
    }

    /// Calls `write`, which writes metadata to the disk of the root: see [`Reserve::write`].
    pub fn write_with_reserve(&self, write: impl FnMut() -> Result<()>) -> Result<()> {
        self.reserve.write(write)
    }

    /// Returns the options in force. Those that are saved with the store can change while it is
    /// open, so take one snapshot for each decision, and do not keep it.
    #[must_use]
    pub fn policy(&self) -> Arc<Options> {
        self.options.in_force()
    }

    /// Returns a copy of the registry, with the current state of the directories.
    #[must_use]
    pub fn registry(&self) -> Registry {
        self.drives.registry()
    }

    /// Returns the length of each segment, in bytes.
    #[must_use]
    pub fn segment_len(&self) -> u64 {
        self.drives.segment_len()
    }

    /// Returns a copy of all directories. The root comes last.
    #[must_use]
    pub fn all(&self) -> Vec<Directory> {
        self.drives.all()
    }

    /// Returns the segments in the online directories, given the saved watermarks. Abandoned ranges
    /// are not reported as gaps.
    pub fn inventory(&self, saved: Option<&SavedWatermarks>) -> Result<Inventory> {
        self.inventory_again(saved, &mut ValidEnds::default())
    }

    /// Like [`Directories::inventory`], with the `valid_ends` of earlier calls.
    pub(crate) fn inventory_again(
        &self,
        saved: Option<&SavedWatermarks>,
        valid_ends: &mut ValidEnds,
    ) -> Result<Inventory> {
        let registry = self.registry();
        let Registry { directories, segment_len, lost, .. } = &registry;
        let segment_len =
            if self.drives.state.lock().is_registered { Some(*segment_len) } else { None };
        let abandoned = Abandoned { lost: lost.clone(), doubtful: registry.doubtful.clone() };
        let mut list = || {
            let disk = self.disk.as_ref();
            let mut found = Inventory::collect(disk, directories, segment_len, saved, &abandoned)?;
            found.remove_unsealed(&registry);
            if let Some(saved) = saved {
                found.remove_stale(disk, &registry, saved, valid_ends)?;
            }
            found.gaps.retain(|gap| !is_lost(lost, &(gap.start.get()..gap.end.get())));
            Ok(found)
        };
        match saved {
            Some(saved) if self.is_read_only => list_while_moving(saved.start, list),
            _ => list(),
        }
    }

    /// Once no directory is missing, the ranges in doubt that have no file in `inventory` are lost.
    /// Returns true if that has changed the registry, which is not saved yet.
    pub(crate) fn settle_doubts(&self, inventory: &Inventory) -> bool {
        let registry = &mut self.drives.state.lock().registry;
        if registry.doubtful.is_empty() || registry.directories.iter().any(Directory::is_missing) {
            return false;
        }
        let invalid = inventory.faults.iter().map(|fault| &fault.found);
        let files = inventory.segments.iter().chain(&inventory.unsealed).chain(invalid);
        let bases = files.map(|found| found.base.get()).collect();
        let missing = inventory.prefixes.iter().filter(|found| found.old_file.is_none());
        let prefixes: Vec<_> = missing.map(|found| found.prefix.range.clone()).collect();
        // The opening saves the registry before it has removed the restored ranges from the lost.
        let restored =
            intersection(&joined(registry.doubtful.clone()), &joined(registry.lost.clone()));
        registry.settle_doubts(&bases, &prefixes);
        registry.doubtful = restored;
        true
    }

    /// Returns the segments of the log.
    #[must_use]
    pub(crate) fn segments(&self, inventory: &Inventory) -> SegmentList {
        let segments = inventory.segments.iter().map(|found| self.segment(found.clone()));
        SegmentList::new(segments.collect()).with_prefixes(self.prefixes(inventory))
    }

    /// Returns the prefixes that the files of these segments lack.
    pub(crate) fn prefixes(&self, inventory: &Inventory) -> Vec<Prefix> {
        let mut prefixes = Vec::new();
        for found in &inventory.prefixes {
            let mut prefix = found.prefix.clone();
            if let Some(old) = &found.old_file {
                prefix.state = PrefixState::InOldFile(self.segment(old.clone()));
            }
            prefixes.push(prefix);
        }
        prefixes
    }

    /// Returns the segment of an existing file. It is read-only if the store or its directory is,
    /// or if it is a mirror.
    #[must_use]
    pub(crate) fn segment(&self, found: SegmentLocation) -> Arc<Segment> {
        if MirrorKind::of(&found.path) == Some(MirrorKind::Computed) {
            let listed_in = found.directory;
            return computed_segment(self, found, listed_in);
        }
        let is_fixed = self.is_read_only || MirrorKind::of(&found.path).is_some();
        let may_write = !is_fixed && self.drives.is_writable(found.directory);
        let access = if may_write { Access::Write } else { Access::Read };
        let disk = self.drives.disk_of(found.directory);
        let mut segment = Segment::existing(&disk, &self.budget, found, access);
        if self.is_read_only {
            segment.set_finder(Box::new(CurrentDirectories { disk, root: self.root.clone() }));
        }
        Arc::new(segment)
    }

    /// Takes the file lengths of a store without a registry from its existing files. `queues` is
    /// the directory of the consume queues.
    pub(crate) fn detect_file_lengths(&self, inventory: &Inventory, queues: &Path) -> Result<()> {
        let State { is_registered, registry, .. } = &mut *self.drives.state.lock();
        if *is_registered {
            return Ok(());
        }
        if let Some(first) = inventory.segments.first() {
            registry.segment_len = first.len;
        }
        if let Some(len) = first_queue_file(self.disk.as_ref(), queues, 0)? {
            registry.queue_file_len = len;
        }
        Ok(())
    }

    /// Changes the length of segments, without saving it. Requires: the store has none.
    pub(crate) fn set_segment_len(&self, len: u64) {
        self.drives.state.lock().registry.segment_len = len;
    }

    /// Prepares the root and new directories. Saves the registry and the labels if they changed.
    /// A full root gives up its reserve for that.
    pub fn persist(&self) -> Result<()> {
        self.write_with_reserve(|| self.prepare_and_save())
    }

    fn prepare_and_save(&self) -> Result<()> {
        let registry = self.registry();
        let is_registered = self.drives.state.lock().is_registered;
        let new_ids = self.options.new_ids();
        self.disk.prepare_dir(&self.root)?;
        for directory in &registry.directories {
            // The disk of a known directory may be sick, which must not prevent an opening.
            let is_new = !is_registered || new_ids.contains(&directory.id);
            if is_new && directory.role != Role::ReadOnly {
                self.disk.prepare_dir(&directory.path)?;
            }
        }
        if !is_registered {
            // Save the store's id first: it identifies the labels if a crash follows.
            let unnamed = Registry { directories: Vec::new(), ..registry.clone() };
            write_registry(self.disk.as_ref(), &self.root, &unnamed)?;
            self.machine.disk.anchor_at(&private_dir(&self.root))?;
            self.drives.state.lock().is_registered = true;
        }
        self.save(&registry, |_| true)
    }

    /// Saves the registry after labelling its directories. The order matters: a registered
    /// directory without label and segments counts as an empty mount point.
    /// `needs_label` selects the directories that may not have their label yet.
    pub(super) fn save(
        &self,
        registry: &Registry,
        needs_label: impl Fn(u64) -> bool,
    ) -> Result<()> {
        for directory in &registry.directories {
            if !directory.is_online() || !needs_label(directory.id) {
                continue;
            }
            let Err(error) =
                put_label(&self.disk, &self.root, registry, directory.id, &directory.path)
            else {
                continue;
            };
            // A read-only mount cannot be labelled, but its segments identify it.
            if directory.role == Role::ReadOnly {
                continue;
            }
            // The label of a moved store names the old root until its disk allows a change.
            if let Some(drive) = self.drives.drive(directory.id)
                && drive.has_label().unwrap_or(false)
                && self.disk.is_read_only(&directory.path)
            {
                continue;
            }
            return Err(error);
        }
        write_registry(self.disk.as_ref(), &self.root, registry)
    }

    /// Makes the file names in the writable directories durable. Errors are only logged: a segment
    /// whose name is not durable is flushed again, and moved if that fails.
    pub fn sync(&self) {
        for dir in self.writable_paths() {
            let Err(error) = self.disk.sync_dir(&dir) else { continue };
            log::warn!(
                "directory fsync failed; recent files may be lost after a power failure: {error}"
            );
        }
    }

    /// Removes the preallocated segments and journals that a killed process left, and the empty
    /// directories that it made for them.
    pub fn remove_unnamed_files(&self) -> Result<()> {
        for dir in self.writable_paths().into_iter().chain([self.root.clone()]) {
            // They only occupy space, so a sick disk must not keep the store from opening.
            ok_unless_exhausted(remove_unnamed_files(self.disk.as_ref(), &dir))?;
            // RocketMQ 4.9 refuses even an empty directory among the segments.
            let private = private_dir(&dir);
            if dir != self.root
                && let Ok(found) = self.disk.list(&private)
                && found.is_empty()
            {
                ok_unless_exhausted(self.disk.remove(&private))?;
            }
        }
        Ok(())
    }

    fn writable_paths(&self) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        for directory in self.registry().directories {
            if directory.is_online() && directory.role != Role::ReadOnly {
                paths.push(directory.path);
            }
        }
        paths
    }
}

/// Returns the root as the disk policy sees it.
fn root_directory(disk: &dyn Disk, root: &Path, options: &Options) -> Result<Directory> {
    Ok(Directory {
        is_root: true,
        device: disk.stat(root)?.map_or(0, |stat| stat.device),
        thresholds: options.thresholds,
        ..Directory::new(u64::MAX, root, Role::ReadWrite)
    })
}

/// Fails with `Offline`, and names the directories, if any is missing. `why` says what needs them.
pub fn check_present(directories: &[Directory], why: &str) -> Result<()> {
    let missing = directories.iter().filter(|directory| directory.is_missing());
    let advice = "mount its disk, or open the store with the option allow_offline";
    check_none_missing(missing, "store", why).map_err(|error| error.with_advice(advice))
}

/// Like [`check_present`], for the `missing` directories of a store or a queue, their `owner`.
pub(super) fn check_none_missing<'a>(
    mut missing: impl Iterator<Item = &'a Directory>,
    owner: &str,
    why: &str,
) -> Result<()> {
    let Some(first) = missing.next() else { return Ok(()) };
    let cause = first.offline.as_deref().unwrap_or_default();
    let mut text = format!("a directory of the {owner} is offline: {cause}");
    for other in missing {
        text += &format!("; so is {}", other.path.display());
    }
    Err(Error::new(ErrorKind::Offline, format!("{text}; {why}")).at(&first.path))
}

/// Checks that the store can use the directories, and locks them. The first `requested_count` were
/// requested by the caller. A registered one is missing if its disk fails.
fn lock(
    disk: &dyn Disk,
    root: &Path,
    options: &Options,
    found: &mut [Directory],
    requested_count: usize,
    registry: Option<&Registry>,
) -> Result<BTreeMap<u64, Lock>> {
    if options.read_only {
        return Ok(BTreeMap::new());
    }
    for (at, directory) in found.iter().enumerate() {
        if directory.is_online() && !options.adopt {
            check_ownership(disk, root, &directory.path, at < requested_count)?;
        }
    }
    let mut locks = BTreeMap::new();
    for directory in found.iter_mut().filter(|directory| directory.is_online()) {
        let is_registered = registry.is_some_and(|known| known.find(directory.id).is_some());
        match disk.lock(&directory.path) {
            Err(error) if is_registered && is_device_error(&error) => {
                directory.offline = Some(error.to_string());
            }
            lock => drop(locks.insert(directory.id, lock?)),
        }
    }
    Ok(locks)
}

/// Returns the segment length for a store without segments, if the options do not set one.
fn default_segment_len(
    disk: &dyn Disk,
    root: &Path,
    directories: &[Directory],
    options: &Options,
) -> Result<u64> {
    // A broker creates this file when it starts, before its first segment.
    if disk.stat(&root.join("checkpoint"))?.is_some() {
        return Ok(ROCKETMQ_SEGMENT_BYTES);
    }
    let writers = directories.iter().filter(|directory| directory.is_writer());
    let spaces = writers.filter_map(|directory| disk.space(&directory.path).ok());
    let sizes = spaces.map(|space| space.used.saturating_add(space.available));
    let smallest = sizes.filter(|&size| size > 0).min().unwrap_or(u64::MAX);
    Ok(segment_len_for(smallest, options).min(ROCKETMQ_SEGMENT_BYTES))
}

/// Returns the length of the consume queue files of a new store. Each queue keeps up to one file
/// of expired entries, so the default is too long for a small capacity.
fn queue_file_len(options: &Options) -> u64 {
    let len = options.queue_file_size;
    if options.capacity == 0 || len != Options::new().queue_file_size {
        return len;
    }
    len.min(queue_file_len_for(options.capacity))
}

/// Returns the longest consume queue files that suit a capacity.
pub(crate) fn queue_file_len_for(capacity: u64) -> u64 {
    (capacity / QUEUE_FILES_PER_CAPACITY).next_multiple_of(QUEUE_FILE_UNIT_BYTES)
}

/// Returns the registry of a new store or record queue.
fn new_registry(options: &Options) -> Registry {
    Registry {
        store: random_number(),
        segment_len: options.segment_size,
        queue_file_len: queue_file_len(options),
        directories: Vec::new(),
        lost: Vec::new(),
        doubtful: Vec::new(),
        queue_bridges: Vec::new(),
        bridged: Vec::new(),
        torn: Vec::new(),
        expired: Vec::new(),
        unsealed: Vec::new(),
        min_id: 0,
    }
}

/// Returns a registry, without directories, for the store that the labels name.
fn registry_from_labels(
    disk: &dyn Disk,
    requested: &[DirectoryOptions],
    options: &Options,
) -> Result<Option<Registry>> {
    for requested in requested {
        if disk.stat(&requested.path)?.is_some()
            && let Some((store, _)) = disk.label(&requested.path)?.as_deref().and_then(parse_label)
        {
            return Ok(Some(Registry { store, ..new_registry(options) }));
        }
    }
    Ok(None)
}

/// Returns an error if a record queue is opened as a store, or a store as a record queue.
fn check_kind(root: &Path, options: &Options, registry: Option<&Registry>) -> Result<()> {
    let Some(known) = registry else { return Ok(()) };
    let is_queue = known.queue_file_len == NO_QUEUE_FILES;
    let wants_queue = options.queue_file_size == NO_QUEUE_FILES;
    let text = match (is_queue, wants_queue) {
        (true, false) => "this is a record queue, not a store",
        (false, true) => "this is a store, not a record queue",
        _ => return Ok(()),
    };
    Err(Error::new(ErrorKind::Invalid, text).at(root))
}

/// Returns the length of the first queue file found in `dir`, at most three levels deep.
fn first_queue_file(disk: &dyn Disk, dir: &Path, depth: u32) -> Result<Option<u64>> {
    if depth > 2 || disk.stat(dir)?.is_none() {
        return Ok(None);
    }
    let mut entries = disk.list(dir)?;
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    for entry in entries {
        let found = match entry.kind {
            EntryKind::Directory => first_queue_file(disk, &dir.join(&entry.name), depth + 1)?,
            EntryKind::File if depth == 2 && parse_segment_name(&entry.name).is_some() => {
                if entry.len > 0 && is_queue_file_len(entry.len) { Some(entry.len) } else { None }
            }
            _ => None,
        };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Returns the segment of a `mirror` that a parity yields. It is offline whenever the directory
/// `listed_in` is.
pub(crate) fn computed_segment(
    directories: &Directories,
    mirror: SegmentLocation,
    listed_in: u64,
) -> Arc<Segment> {
    let drives = Arc::clone(&directories.drives);
    let disk = drives.disk_of(listed_in);
    let location = SegmentLocation { directory: listed_in, ..mirror.clone() };
    let mut segment = Segment::existing(&disk, &directories.budget, location, Access::Read);
    segment.set_finder(Box::new(ComputedMirror { drives, mirror }));
    Arc::new(segment)
}
