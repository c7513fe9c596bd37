//! Opening a queue: lock it, find its files, and recover its end.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::report::path_texts;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::base::waiting::Waiters;
use spanlog_engine::base::watermark::{Published, Watermark};
use spanlog_engine::directory::{
    Directories, Inventory, NO_QUEUE_FILES, PRIVATE_DIR, Policy, QueueFiles, Registry, claim_links,
    create_root, read_registry, refuse_segment_directory,
};
use spanlog_engine::disk::{
    Clock, Disk, Lock, ReadOnlyDisk, Throttle, WriteGauge, is_out_of_resources,
};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::segment::{Budget, SegmentLocation};
use spanlog_engine::files::{LOCK, QUEUE_META, discard};
use spanlog_engine::log::{as_precaution, rewrite};
use spanlog_engine::options::millis;
use spanlog_engine::options::{OptionScope, Setting, Table};
use spanlog_engine::read::retry_reading;

use crate::queue::bridge::{BridgeState, Bridges};
use crate::queue::frame::{RecordBoundary, frame_seed};
use crate::queue::live::LiveOptions;
use crate::queue::meta::Meta;
use crate::queue::options::{QueueDurability, QueueOptions};
use crate::queue::read::OnOffline;
use crate::queue::read_buffer::ReadBuffer;
use crate::queue::record_queue::RecordQueue;
use crate::queue::ring::Ring;
use crate::queue::tail::QueueTail;

/// The result of recovery when a queue was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueRecovery {
    /// True if the queue had been closed cleanly.
    pub was_clean: bool,
    /// True if the meta page was lost, so that the queue was recovered only from its segments.
    pub meta_lost: bool,
    /// Number of records recovered after the last position known to be durable.
    pub found_records: u64,
    /// Names of readers that continue at the end of the queue, because records that they had
    /// acknowledged were lost in a power loss.
    pub clamped: Vec<String>,
    /// Files in the directories that are not part of the queue. They were renamed or left in place.
    #[serde(serialize_with = "path_texts")]
    pub ignored: Vec<PathBuf>,
}

/// A queue that was opened and recovered. No thread runs yet.
pub struct Opened {
    pub queue: RecordQueue,
    pub recovery: QueueRecovery,
    /// The lock on the root directory. `None` in a read-only queue.
    pub lock: Option<Lock>,
}

/// Opens the queue at `root`, or creates it.
pub fn open(
    disk: Arc<dyn Disk>,
    clock: Arc<Clock>,
    root: &Path,
    options: QueueOptions,
) -> Result<Opened> {
    let root = find_root(disk.as_ref(), root, &options)?;
    // Lock first: a second process must not change anything.
    let lock = match disk.lock(&root.join(LOCK)) {
        Err(error) if error.kind() == ErrorKind::Locked => {
            return Err(error.with_advice("processes can only share a store, not a queue"));
        }
        outcome => outcome?,
    };
    let opened = load(RecordQueue::new(&disk, clock, root, options.clone())?, Some(lock))?;
    opened.queue.directories.options().warn_of_ignored(&options);
    Ok(opened)
}

/// Opens the queue at `root` read-only.
pub fn open_read_only(
    disk: &Arc<dyn Disk>,
    clock: &Arc<Clock>,
    root: &Path,
    given: QueueOptions,
) -> Result<Opened> {
    let disk: Arc<dyn Disk> = ReadOnlyDisk::new(disk);
    let options = given.clone().create(false).background(false).capacity(0);
    let root = find_root(disk.as_ref(), root, &options)?;
    let opened = retry_reading(|| {
        let queue = RecordQueue::new(&disk, Arc::clone(clock), root.clone(), options.clone())?;
        load(queue, None)
    })?;
    opened.queue.directories.options().warn_of_ignored(&given);
    Ok(opened)
}

/// Finds the segments and the end of a queue.
fn load(queue: RecordQueue, lock: Option<Lock>) -> Result<Opened> {
    let found = queue.collect_inventory()?;
    let mut recovery = QueueRecovery {
        ignored: [&found.ignored[..], &found.redundant[..]].concat(),
        ..QueueRecovery::default()
    };
    {
        let mut meta = queue.meta.lock();
        recovery.was_clean = meta.clean;
        recovery.meta_lost = meta.capacity_segments == 0 && !found.segments.is_empty();
        if recovery.meta_lost {
            meta.start.position = found.segments[0].base;
        }
    }
    for segment in &found.segments {
        queue.ring.add_existing(segment.base, segment.directory);
    }
    queue.recover(&found, &mut recovery)?;
    if !queue.options.read_only {
        match queue.directories.options().save_policy() {
            // A queue may have no reserve, and only opening it lets readers free space.
            Err(error) if error.kind() == ErrorKind::Full && !found.segments.is_empty() => {
                log::warn!("the options apply, but cannot be saved yet: {error}");
            }
            outcome => outcome?,
        }
        // Record that the queue is open before anything is pushed.
        queue.sync_meta(false)?;
        if let Err(error) = queue.forget_passed_bridges() {
            log::debug!("cannot remove the bridges before the start yet: {error}");
        }
    }
    queue.settle_bridges();
    Ok(Opened { queue, recovery, lock })
}

/// Checks the options and returns the canonical path of the root. Creates it if necessary.
fn find_root(disk: &dyn Disk, root: &Path, options: &QueueOptions) -> Result<PathBuf> {
    let not_found = || Error::new(ErrorKind::Invalid, "the queue does not exist").at(root);
    let (registry, _) = read_saved(disk, root, &mut options.clone())?;
    refuse_segment_directory(disk, root)?;
    // Check before locking, which would create a lock file where there is no queue.
    if !options.create && disk.stat(&root.join(PRIVATE_DIR))?.is_none() {
        return Err(not_found());
    }
    if registry.is_none() && options.create {
        // Invalid options must not create anything.
        options.validate()?;
        create_root(disk, root, &options.directories, true)?;
    }
    let stat = disk.stat(root)?.ok_or_else(not_found)?;
    if !options.read_only {
        claim_links(disk, &stat.canonical, false)?;
    }
    Ok(stat.canonical)
}

/// Reads the registry and the saved options. Gives `options` the segment length of an existing
/// queue.
fn read_saved(
    disk: &dyn Disk,
    root: &Path,
    options: &mut QueueOptions,
) -> Result<(Option<Registry>, Option<Policy>)> {
    let registry = read_registry(disk, root)?;
    let mut policy = None;
    if let Some(known) = registry.as_ref().filter(|known| known.queue_file_len == NO_QUEUE_FILES) {
        options.segment_size = known.segment_len;
        policy = match Policy::read::<QueueOptions>(disk, root) {
            Err(error) if options.read_only && !is_out_of_resources(&error) => {
                log::warn!("continuing without the saved options: {error}");
                None
            }
            policy => policy?,
        };
    }
    Ok((registry, policy))
}

/// Completes `options` with the saved ones, and validates them. Returns those that count as given.
fn complete(options: &mut QueueOptions, policy: Option<&Policy>) -> Result<Vec<Setting>> {
    let mut given = options.clone();
    if let Some(policy) = policy {
        given = policy.without_repeated(options);
        *options = policy.complete(&given)?;
    }
    options.validate()?;
    Ok(given.given_settings(OptionScope::is_saved))
}

/// Finds the directories of the queue.
fn find_directories(
    disk: &Arc<dyn Disk>,
    clock: &Arc<Clock>,
    budget: &Arc<Budget>,
    root: &Path,
    options: &QueueOptions,
    registry: Option<Registry>,
) -> Result<Directories> {
    if registry.is_none() && !options.create {
        return Err(Error::new(ErrorKind::Invalid, "the queue does not exist").at(root));
    }
    let directories =
        Directories::find(disk, clock, budget, root, &options.engine_options(), registry)?;
    if !options.read_only {
        directories.persist()?;
    }
    Ok(directories)
}

impl RecordQueue {
    /// Opens the directories and the meta page of a queue, but not its segments.
    fn new(
        disk: &Arc<dyn Disk>,
        clock: Arc<Clock>,
        root: PathBuf,
        mut options: QueueOptions,
    ) -> Result<Self> {
        let budget = Budget::new(options.max_maps);
        let (registry, policy) = read_saved(disk.as_ref(), &root, &mut options)?;
        let given = complete(&mut options, policy.as_ref())?;
        let has_capacity = given.iter().any(|(name, _)| name == "capacity");
        let directories =
            Arc::new(find_directories(disk, &clock, &budget, &root, &options, registry)?);
        let identity = directories.registry().store;
        let path = root.join(PRIVATE_DIR).join(QUEUE_META);
        let readable = Waiters::default();
        let open = if options.read_only { Meta::read } else { Meta::open };
        let mut meta = open(disk.as_ref(), &path, identity, &readable)?;
        meta.bridges = Bridges::decode(&directories.registry().queue_bridges).ok_or_else(|| {
            Error::new(ErrorKind::Corrupt, "the registry has an invalid bridge").at(&root)
        })?;
        // The page is only written after a bridge is saved.
        meta.flushed = meta.flushed.max(meta.bridges.end());
        // Without saved options, the meta page still knows the capacity.
        let keeps_capacity = policy.is_none() && !has_capacity && meta.capacity_segments > 0;
        if options.read_only || keeps_capacity {
            options.capacity = meta.capacity_segments.saturating_mul(options.segment_size);
        }
        if keeps_capacity && !options.read_only {
            options.validate()?;
        }
        directories.options().begin_policy(policy, given, &options, options.engine_options())?;

        let interval_ms = match options.durability {
            QueueDurability::Async { interval, .. } => millis(interval),
            _ => 0,
        };
        Ok(Self {
            throttle: Throttle::new(&clock, disk.limits(), interval_ms, options.background),
            live: LiveOptions::new(&options),
            ring: Ring::new(&directories, Arc::clone(&budget), options.segment_size),
            root,
            options,
            disk: Arc::clone(disk),
            clock,
            budget,
            seed: frame_seed(identity),
            directories,
            status: Arc::default(),
            failed_flushes: 0.into(),
            appended: Watermark::default(),
            flushed: Watermark::default(),
            gauge: WriteGauge::default(),
            flush_at: AtomicU64::default(),
            flush_due_ms: AtomicI64::default(),
            probed_ms: AtomicI64::default(),
            limit: AtomicU64::default(),
            free_below: AtomicU64::default(),
            free_sample: Mutex::default(),
            closed: AtomicBool::default(),
            readable,
            space: Waiters::default(),
            prepare_notifier: Arc::default(),
            flush_notifier: Arc::default(),
            tail: Mutex::default(),
            flushing: Mutex::default(),
            allocated: Watermark::default(),
            preallocated: Mutex::default(),
            meta: Mutex::new(meta),
        })
    }

    /// Returns the segment files of the queue. Corrupt files before the start are removed: all
    /// their records are acknowledged, but the files cannot be reused.
    fn collect_inventory(&self) -> Result<Inventory> {
        let start = self.meta.lock().start.position;
        let mut inventory = QueueFiles::of(&self.directories).inventory(start)?;
        let start = self.current_start()?.position;
        let first = self.ring.base_of(self.ring.number_of(start));
        let bridges = self.meta.lock().bridges.clone();
        for part in bridges.durable_parts(first..self.flushed_boundary().position) {
            inventory.check_not_emptied(part)?;
        }
        let segment_len = self.options.segment_size;
        let is_free = |found: &SegmentLocation| {
            // A power failure can leave an empty file where nothing was flushed.
            let bridge = bridges.next(found.base).filter(|one| one.durable.position <= found.base);
            found.base.get().saturating_add(segment_len) <= start.get()
                || found.len == 0 && bridge.is_some()
        };
        let mut faults = std::mem::take(&mut inventory.faults);
        if let Some(at) = faults.iter().position(|fault| !is_free(&fault.found)) {
            return Err(faults.swap_remove(at).error);
        }
        if !self.options.read_only {
            for fault in faults {
                log::warn!("removed a free segment file that cannot be reused: {}", fault.error);
                discard(self.disk.as_ref(), &fault.found.path)?;
            }
            inventory.set_aside(self.disk.as_ref())?;
            self.directories.remove_unnamed_files()?;
        }
        Ok(inventory)
    }

    /// Finds the end of the queue and removes everything after it. Requires: no other thread uses
    /// the queue yet.
    fn recover(&self, found: &Inventory, recovery: &mut QueueRecovery) -> Result<()> {
        assert_eq!(self.appended.load(), Position::ZERO, "recovery precedes all pushes");
        let files = QueueFiles::of(&self.directories);
        if self.meta.lock().capacity_segments == 0 {
            files.require_directories(Position::ZERO, "the meta page is lost too")?;
        }
        let start = self.find_start(recovery.meta_lost)?;
        let mut durable = self.flushed_boundary().max(start);
        let mut cut = self.end_of_offline_segments(start, durable)?;
        let (mut end, mut bridge) = self.find_known_end(start, durable)?;
        assert!(end >= durable, "recovery keeps every durable record");
        recovery.found_records = end.number - durable.number;
        if bridge == Some(BridgeState::Open) {
            cut = self.bridge_end(end.position);
        }
        let directories = self.directories.registry().directories;
        if cut > Position::ZERO
            && let Err(error) = files.require_directories(start.position, "records may be there")
        {
            if directories.iter().all(|row| row.is_missing()) {
                return Err(error);
            }
            log::warn!("continuing without a disk: {error}");
        }
        if !self.options.read_only {
            if directories.iter().any(|row| row.is_missing() || row.cut.is_some()) {
                // A power failure must not bring back the need for a file that is discarded.
                self.meta.lock().file()?.sync()?;
            }
            files.discard_unused(found, cut)?;
            if bridge.is_none()
                && let Err(error) = self.clean_tail(start, durable, end)
            {
                if !self.directory_to_blame(&error).is_some_and(|id| files.leave(id, &error)) {
                    return Err(error);
                }
                bridge = Some(BridgeState::Unflushed);
            }
            if bridge.is_some() {
                self.meta.lock().file()?.sync()?;
            }
        }
        // Readers may be after the known records, but only those of an open bridge can return.
        if bridge != Some(BridgeState::Open) {
            recovery.clamped = self.clamp_readers(end);
        }
        if let Some(state) = bridge {
            end = self.add_bridge(state, durable..end)?;
            durable = end;
        }
        if !self.options.read_only {
            self.remove_excess_files(start, end)?;
        }

        let mut meta = self.meta.lock();
        meta.bridges.opened_at = end.position;
        meta.capacity_segments = self.capacity();
        meta.flushed = durable;
        self.set_start(&mut meta, start);
        drop(meta);
        self.appended.reset(end.position);
        self.flushed.reset(durable.position);
        self.allocated.reset(self.ring.base_of(self.ring.number_of(end.position)));
        *self.tail.lock() = QueueTail::at(end);
        self.schedule_flush(self.clock.now_ms());
        Ok(())
    }

    /// Returns the end of the records that can be found, and the bridge that has to follow if the
    /// queue cannot continue there.
    fn find_known_end(
        &self,
        start: RecordBoundary,
        durable: RecordBoundary,
    ) -> Result<(RecordBoundary, Option<BridgeState>)> {
        let ring = &self.ring;
        let was_clean = self.meta.lock().clean;
        let mut frames = ReadBuffer::default();
        let mut end = durable;
        match self.advance_end(&mut frames, &mut end, Published::all()) {
            Err(error) if !self.options.read_only && self.directory_to_blame(&error).is_some() => {
                let error = self.explain(&mut frames, end.position, Some(error));
                if error.kind() != ErrorKind::Offline {
                    return Err(error);
                }
                let state = if was_clean { BridgeState::Settled } else { BridgeState::Open };
                return Ok((end, Some(state)));
            }
            searched => searched?,
        }
        let files = QueueFiles::of(&self.directories);
        if !was_clean && frames.gap.is_some_and(|base| !files.missing_with(base).is_empty()) {
            return Ok((end, Some(BridgeState::Open)));
        }
        let tail = ring.number_of(end.position);
        let has_records = start.position.max(ring.base_of(tail)) < end.position;
        Ok((end, (has_records && !ring.has(tail)).then_some(BridgeState::Settled)))
    }

    /// Moves the readers after `end` back to it, and returns their names. A reader before the start
    /// keeps its position, so that the dropped records are reported to it.
    fn clamp_readers(&self, end: RecordBoundary) -> Vec<String> {
        let mut names = Vec::new();
        for positions in &mut self.meta.lock().readers {
            if positions.acknowledged.position > end.position {
                names.push(positions.name().to_owned());
                positions.acknowledged = end;
                positions.next = end;
            }
        }
        names
    }

    /// Forgets the bridges before which no reader and no file is left. Requires: the meta page is
    /// durable, and no other thread uses the queue yet.
    fn forget_passed_bridges(&self) -> Result<()> {
        let first_file = self.ring.base_of(self.ring.first_from(0).unwrap_or(0));
        let meta = self.meta.lock();
        let readers = meta.readers.iter().map(|positions| positions.acknowledged.position);
        let first = readers.fold(meta.start.position.min(first_file), Position::min);
        drop(meta);
        self.change_bridges(|bridges| bridges.list.retain(|bridge| first < bridge.to.position))
    }

    /// Returns the first record kept: from the meta page, or else the first valid one in the
    /// segments.
    fn find_start(&self, is_meta_lost: bool) -> Result<RecordBoundary> {
        let start = self.meta.lock().start;
        if !is_meta_lost {
            return Ok(start);
        }
        let mut frames = ReadBuffer::default();
        let found =
            self.find_frame(&mut frames, start.position, Published::all(), OnOffline::Pass)?;
        let start = found.unwrap_or(start);
        self.bridge_gaps(start)?;
        Ok(start)
    }

    /// Returns the position from which no missing directory has a record that is kept and before
    /// `durable`. Fails if a durable segment is missing that none of them can have.
    fn end_of_offline_segments(
        &self,
        start: RecordBoundary,
        durable: RecordBoundary,
    ) -> Result<Position> {
        let ring = &self.ring;
        let bridges = self.meta.lock().bridges.clone();
        let mut end = Position::ZERO;
        for part in bridges.durable_parts(start.position..durable.position) {
            let Some(last) = ring.numbers_of(part).rfind(|&at| !ring.has(at)) else { continue };
            let base = ring.base_of(last);
            end = ring.base_of(last + 1);
            if QueueFiles::of(&self.directories).missing_with(base).is_empty() {
                let text = "a segment file is missing; is one of the queue's directories offline?";
                let error = Error::new(ErrorKind::Offline, text).at(&self.root);
                return Err(error.with_range(base.get()..end.get()));
            }
        }
        for bridge in bridges.list.iter().filter(|bridge| start < bridge.to) {
            if bridge.is_open() || bridge.durable < bridge.from {
                end = end.max(bridge.to.position);
            }
        }
        Ok(end)
    }

    /// Removes everything after the end. These positions are reused, so leftover bytes must never
    /// be mistaken for records.
    fn clean_tail(
        &self,
        start: RecordBoundary,
        durable: RecordBoundary,
        end: RecordBoundary,
    ) -> Result<()> {
        assert!(!self.options.read_only, "only the holder of the lock changes files");
        let ring = &self.ring;
        let meta = self.meta.lock();
        let tail = ring.number_of(end.position);
        let numbers = ring.number_of(durable.position)..=tail;
        let changed: Vec<_> = numbers.filter_map(|number| ring.get(number)).collect();
        let rewritten = rewrite(&changed, durable.position..end.position);
        if meta.poisoned {
            rewritten?;
        } else {
            as_precaution(rewritten)?;
        }
        if !meta.clean || durable < end {
            ring.remove_from(tail + 1)?;
            self.zero_tail(tail, end.position)?;
            // A free file may have been renamed and reused. If a power loss undid the rename but
            // not the new data, recovery would find that data under the old name. So first make it
            // durable that these files are free, then remove them.
            meta.file()?.sync()?;
            while ring.remove_oldest(ring.number_of(start.position))? {}
            let mut present = self.directories.registry().directories;
            present.retain(|row| !row.is_missing());
            ring.sync_names(|id| present.iter().any(|row| row.id == id))?;
        } else {
            // An earlier opening may have been killed in `Ring::remove_from`.
            self.directories.sync();
        }
        // A power loss can undo the name of one preallocated file but not that of the next. Remove
        // the files after such a gap.
        let missing = (tail..).find(|&number| !ring.has(number)).expect("the ring is finite");
        ring.remove_from(missing)
    }

    /// Zeros the last segment after the end of the queue.
    fn zero_tail(&self, tail: u64, end: Position) -> Result<()> {
        let Some(segment) = self.ring.get(tail) else { return Ok(()) };
        let file = segment.file()?;
        file.zero(end - segment.base(), segment.len_bytes())?;
        file.sync()
    }

    /// Removes the segment files without records that exceed a reduced capacity.
    fn remove_excess_files(&self, start: RecordBoundary, end: RecordBoundary) -> Result<()> {
        let ring = &self.ring;
        let capacity = usize::try_from(self.capacity()).unwrap_or(usize::MAX);
        while ring.files() > capacity && ring.remove_oldest(ring.number_of(start.position))? {}
        if ring.files() > capacity {
            // If the queue ends at a segment boundary, the segment that starts there is empty.
            ring.remove_from(end.position.get().div_ceil(self.options.segment_size))?;
        }
        Ok(())
    }
}
