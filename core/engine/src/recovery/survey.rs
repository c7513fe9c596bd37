//! What is on disk before a store is opened or verified: its files, and its saved state.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::base::offsets::Position;
use crate::directory::Registry;
use crate::directory::{
    Directories, FoundMirrors, Inventory, SavedWatermarks, claim_links, create_root,
    default_directory, drop_applied_cuts, drop_outdated_cuts, holds_segments, is_lost,
    list_stand_ins, manifest_watermarks, read_registry, refuse_dledger_root,
    refuse_segment_directory, set_manifest_start, split_lists, with_reserve, write_registry,
};
use crate::disk::{Access, Clock, Disk, EntryKind, ReadOnlyDisk, process_number};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Budget, SegmentList, SegmentLocation};
use crate::files::{
    ABORT, ACKNOWLEDGED, BATCH_QUEUES, CATALOGUE, CHECKPOINT, DESTROYING, FLOORS, KEYS, LOCK,
    LOSSES, OFFSET_TABLE, QUEUES, SAVED, SOURCE, WATERMARKS, ignoring_bad_files, private_dir,
};
use crate::index::checkpoint::{Floors, OffsetTable, RocketmqCheckpoint, decode_losses};
use crate::index::consume_queue::{KnownOffsets, LastEntries, QueueStorage, Queues};
use crate::log::{Ancestry, Descent, Scan, outdated_files, read_acknowledged, set_outdated_aside};
use crate::options::{OnDamage, OptionScope, Options, Table};
use crate::read::retry_reading;

/// What an opening does if a replicated log lacks directories or segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gaps {
    /// It fails.
    Refused,
    /// The caller fetches them from other nodes. It fails if the end of the log may be missing.
    Fetched,
    /// Likewise, but another node is known to have that end. So the log may become shorter.
    FetchedWithEnd,
}

/// What the caller of an opening fetches from other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refetch {
    /// Missing directories and segments.
    pub gaps: Gaps,
    /// Corrupt records that valid ones follow. The option `on_damage` applies only to the others.
    pub corrupt_records: bool,
    /// Other nodes may lack the records before this. It fails if the log would end earlier.
    pub from: Position,
}

impl Refetch {
    /// The store has no other nodes.
    pub const NOTHING: Self =
        Self { gaps: Gaps::Refused, corrupt_records: false, from: Position::ZERO };
}

/// The files of a store, and the state that was saved when it was last open. Creating a survey
/// changes nothing on disk, except that missing directories are created for a new store.
#[derive(Debug)]
pub struct Survey {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The root directory of the store.
    pub root: PathBuf,
    /// The options with which the caller opens the store, completed by the saved ones.
    pub options: Options,
    /// Limits the number of mappings.
    pub(crate) budget: Arc<Budget>,
    /// The directories of the segments.
    pub directories: Arc<Directories>,
    /// The files that were found in them.
    pub inventory: Inventory,
    /// The segments of the log.
    pub snapshot: SegmentList,
    /// The consume queues. None is open yet.
    pub queues: Queues,
    /// True if neither spanlog nor RocketMQ was interrupted.
    pub clean: bool,
    /// The saved watermarks. `None` if spanlog has never written to the store.
    pub watermarks: Option<SavedWatermarks>,
    /// The position up to which the log was acknowledged, if it is replicated.
    pub acknowledged: Option<Position>,
    /// The offset table of the last checkpoint, if it is valid.
    pub offset_table: Option<OffsetTable>,
    /// Queue offsets that the log may not show. They must not be assigned again.
    pub(crate) floors: Vec<OffsetTable>,
    /// RocketMQ's checkpoint.
    pub rocketmq: RocketmqCheckpoint,
    /// True if parts of the log may be in offline directories.
    pub partial: bool,
    /// The choice of the caller, if it applies to this log.
    pub(super) gaps: Gaps,
    /// Ranges that were abandoned with their directories.
    pub(crate) lost: Vec<Range<u64>>,
    /// The mirrors, if the store has ever had any. The valid ones are in `snapshot`.
    pub(super) mirrors: Option<FoundMirrors>,
    /// The process that made the survey.
    process: u32,
    /// Read by the first call of [`Survey::records_end`].
    last_entries: OnceLock<LastEntries>,
}

/// Makes the store at `root` fail to open with `Corrupt`, durably, until its log is discarded.
pub fn condemn_log(disk: &dyn Disk, root: &Path) -> Result<()> {
    with_reserve(disk, root, || disk.replace(&private_dir(root).join(DESTROYING), b"log"))
}

/// Returns an error if the deletion of the store was begun and not finished.
fn refuse_partly_destroyed(disk: &dyn Disk, root: &Path) -> Result<()> {
    let Some(marker) = disk.read(&private_dir(root).join(DESTROYING))? else { return Ok(()) };
    if !marker.is_empty() {
        let text = "the log of this node is wrong, and has to be copied from its group again";
        return Err(Error::new(ErrorKind::Corrupt, text).at(root));
    }
    let text = "destroying the store was interrupted; destroy it again to finish";
    Err(Error::new(ErrorKind::Invalid, text).at(root))
}

/// Returns the canonical path of the store's root. Creates the directory if the options allow it.
///
/// # Errors
/// `Invalid` if there is no store and none may be created, or if `root` is a segment directory or
/// the root of a DLedger log.
pub fn find_root(disk: &dyn Disk, root: &Path, options: &Options) -> Result<PathBuf> {
    let may_create = options.create && !options.read_only;
    refuse_segment_directory(disk, root)?;
    if !holds_store(disk, root)? {
        refuse_dledger_root(disk, root)?;
        if !may_create && !has_log_elsewhere(disk, root, options)? {
            let advice = "`spanlog init --adopt` makes a new root";
            let error = no_store(root);
            return Err(if options.adopt { error.with_advice(advice) } else { error });
        }
        if !options.read_only {
            let given = if options.adopt { &[][..] } else { &options.directories };
            create_root(disk, root, given, options.create)?;
        }
    }
    let Some(stat) = disk.stat(root)? else { return Err(no_store(root)) };
    if !options.read_only {
        claim_links(disk, &stat.canonical, options.adopt)?;
    }
    Ok(stat.canonical)
}

fn no_store(root: &Path) -> Error {
    Error::new(ErrorKind::Invalid, "no store found").at(root)
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool> {
    Ok(disk.stat(path)?.is_some())
}

/// Returns true if `root` has a registry of spanlog or a log directory of RocketMQ.
fn holds_store(disk: &dyn Disk, root: &Path) -> Result<bool> {
    Ok(exists(disk, &private_dir(root))? || exists(disk, &default_directory(root))?)
}

/// Returns true if the directories of `options` may have the log of a root that has none itself.
fn has_log_elsewhere(disk: &dyn Disk, root: &Path, options: &Options) -> Result<bool> {
    if options.directories.is_empty() || !exists(disk, root)? {
        return Ok(false);
    }
    if options.read_only || exists(disk, &root.join(CHECKPOINT))? {
        return Ok(true);
    }
    // A writer would turn a mistyped root into a store.
    let entries = disk.list(root)?;
    let is_of_broker = entries.iter().any(|entry| [ABORT, LOCK, QUEUES].contains(&&*entry.name));
    if entries.is_empty() || !options.adopt && !is_of_broker {
        return Ok(false);
    }
    for directory in split_lists(disk, &options.directories, None)? {
        let path = &directory.path;
        if exists(disk, path)? && (options.adopt || holds_segments(disk, path)?) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn read_watermarks(disk: &dyn Disk, root: &Path) -> Result<Option<SavedWatermarks>> {
    SavedWatermarks::read(disk, &private_dir(root).join(WATERMARKS))
}

/// Returns the abandoned ranges according to the list of lost messages.
pub(super) fn saved_losses(disk: &dyn Disk, root: &Path) -> Result<Vec<Range<u64>>> {
    let mut lost = Vec::new();
    let Some(bytes) = disk.read(&private_dir(root).join(LOSSES))? else { return Ok(lost) };
    for range in decode_losses(&bytes).unwrap_or_default() {
        if !range.is_partial() {
            lost.push(range.positions.start.get()..range.positions.end.get());
        }
    }
    Ok(lost)
}

/// Returns true if a directory is missing, or has a file that could not be sealed yet.
pub(super) fn awaits_files(survey: &Survey) -> bool {
    !survey.directories.drives().offline().is_empty() || !survey.inventory.unsealed.is_empty()
}

/// Returns why the store needs all its directories wherever its log ends, if it does.
pub(super) fn why_all_are_needed(survey: &Survey) -> Option<&'static str> {
    if survey.gaps != Gaps::Refused {
        return None;
    }
    let why = if survey.watermarks.is_none() {
        "no file shows how long the log was"
    } else if survey.options.on_damage == OnDamage::Truncate || survey.options.adopt {
        "the options adopt and on_damage=truncate need the whole log"
    } else if !survey.directories.registry().directories.iter().any(|row| row.is_writer()) {
        "no other directory takes segments"
    } else {
        return None;
    };
    Some(why)
}

/// Returns true if the opening should try to continue the log without the missing directories.
pub(super) fn may_continue_partly(survey: &Survey) -> bool {
    !survey.options.read_only
        && awaits_files(survey)
        && why_all_are_needed(survey).is_none()
        // Other nodes may have the missing records, so a node must not skip their positions.
        && survey.acknowledged.is_none()
}

/// Returns true if a node opens its log for writing, and fetches what is missing.
pub(super) fn fetches_gaps(survey: &Survey) -> bool {
    survey.gaps != Gaps::Refused && !survey.options.read_only
}

/// Returns true if the root takes over a log, and cannot tell whether that was closed.
pub(super) fn is_new_root(survey: &Survey) -> bool {
    survey.options.adopt && survey.watermarks.is_none()
}

/// RocketMQ's recovery may truncate this many segments (`commitLogRecoverMaxNum`).
const BROKER_SEGMENTS: u64 = 10;

/// Adds the valid mirrors to a survey whose log begins at `start`. They stand in for the segments
/// without a file.
fn add_mirrors(survey: &mut Survey, start: Position) {
    let flushed = survey.flushed();
    let Some(found) = &mut survey.mirrors else { return };
    let registry = survey.directories.registry();
    let len = registry.segment_len;
    let mut last = survey.offset_table.as_ref().and_then(|table| table.last);
    // The writer may have saved both files between the two reads.
    if survey.options.read_only
        && let Ok(Some(bytes)) = survey.disk.read(&private_dir(&survey.root).join(OFFSET_TABLE))
    {
        let again = OffsetTable::decode(&bytes).and_then(|table| table.last);
        // The later time counts, because the clock may have been set back.
        last = again.map(|again| last.filter(|first| first.1 > again.1).unwrap_or(again));
    }
    if last.is_some_and(|(_, store_ms)| store_ms < survey.rocketmq.log_time_ms) {
        // A broker has continued the log, and knows no mirrors.
        found.validity.void_all(Position::new(flushed.get().saturating_sub(BROKER_SEGMENTS * len)));
    }
    let durable = if found.is_root_rolled_back { Position::ZERO } else { flushed };
    let mut mirrors = found.valid(&survey.directories, durable);
    mirrors.retain(|mirror| !mirror.has_expired(start));
    let is_partial =
        registry.directories.iter().any(|row| row.is_missing()) || !found.rolled_back.is_empty();
    let mut usable = mirrors.clone();
    // A writer gives a partial mirror the name of its segment instead.
    usable.retain(|mirror| mirror.is_complete() || survey.options.read_only && is_partial);
    usable.retain(|mirror| survey.acknowledged.is_none_or(|end| mirror.file.end() <= end));
    if list_stand_ins(&mut survey.inventory, &registry, &usable, is_partial) {
        survey.snapshot = survey.directories.segments(&survey.inventory);
    }
    survey.snapshot.add_mirrors(mirrors);
}

/// Like [`Survey::new`], without the outdated files of disks that have returned to an earlier
/// state. A writer sets them aside. If `disk` is a `view`, that hides them.
pub(super) fn survey_without_outdated(
    disk: &Arc<dyn Disk>,
    view: Option<&ReadOnlyDisk>,
    clock: &Arc<Clock>,
    root: &Path,
    options: &Options,
) -> Result<Survey> {
    // One of those files can keep a parity from yielding the mirror that refutes another one.
    loop {
        let survey = Survey::new(disk, clock, root, options)?;
        let outdated = all_outdated_files(&survey)?;
        if outdated.is_empty() {
            return Ok(survey);
        }
        for found in &outdated {
            match view {
                Some(view) => view.hide(&found.path),
                None => set_outdated_aside(&survey.directories, found)?,
            }
        }
    }
}

/// Returns those files. The old file of a failover precedes its copy, whose place it would take.
fn all_outdated_files(survey: &Survey) -> Result<Vec<SegmentLocation>> {
    let Survey { directories, snapshot, .. } = survey;
    let mut outdated: Vec<SegmentLocation> = Vec::new();
    let Some(mirrors) = &survey.mirrors else { return Ok(outdated) };
    let is_root_old = mirrors.is_root_rolled_back;
    let limit = if is_root_old { mirrors.validity.durable_limit } else { saved_limit(survey) };
    for row in &mirrors.rolled_back {
        for found in outdated_files(directories, snapshot, row, limit)? {
            let base = found.base;
            let mut files = Vec::new();
            if let Some(saved) = &survey.watermarks
                && snapshot.find(base).is_some_and(|used| used.path() == found.path)
            {
                let has_failed = |id| id != row.id && saved.has_failed(id, base);
                files = directories.drives().files_in(base, has_failed)?;
            }
            files.push(found);
            files.retain(|file| outdated.iter().all(|known| known.path != file.path));
            outdated.extend(files);
        }
    }
    Ok(outdated)
}

/// Returns the durable limit of the record of the mirrors, unless the log has passed it.
pub(super) fn saved_limit(survey: &Survey) -> Option<Position> {
    let limit = survey.mirrors.as_ref()?.validity.durable_limit?;
    // A follower can move its log to a later start without a flush.
    let reached = survey.watermarks.as_ref().map(|saved| saved.flushed.max(saved.start));
    if reached <= Some(limit) { Some(limit) } else { None }
}

/// Voids the mirrors that have positions from `end` on, durably, before the log is truncated there.
///
/// # Errors
/// `Offline` if one of them stands in for its segment.
pub(super) fn void_mirrors(survey: &Survey, end: Position) -> Result<()> {
    let Some(found) = &survey.mirrors else { return Ok(()) };
    let later = survey.snapshot.mirrors_in(&(end..Position::MAX_STORED));
    if let Some(mirror) = later.iter().find(|mirror| survey.snapshot.depends_on(mirror)) {
        let text = "cannot truncate the log while a mirror stands in for its segment";
        return Err(Error::new(ErrorKind::Offline, text).at(mirror.file.path()));
    }
    found.save_void(&survey.directories, end)
}

/// Returns a scan of the log that begins at `from`, and uses all disks at once.
#[must_use]
pub fn scan_from(survey: &Survey, from: Position) -> Scan {
    Scan::new(survey.snapshot.clone(), from).reading_ahead(&survey.directories, survey.flushed())
}

/// Returns the ids of the directories in the registry, if it can be read.
fn directory_ids(disk: &dyn Disk, root: &Path) -> Option<Vec<u64>> {
    let Ok(Some(registry)) = read_registry(disk, root) else { return None };
    Some(registry.directories.iter().map(|directory| directory.id).collect())
}

/// Returns the topics whose consume queues have RocketMQ's format for batches.
pub(super) fn batch_topics(disk: &dyn Disk, root: &Path) -> Result<BTreeSet<String>> {
    let dir = root.join(BATCH_QUEUES);
    if disk.stat(&dir)?.is_none() {
        return Ok(BTreeSet::new());
    }
    let entries = disk.list(&dir)?.into_iter();
    let topics = entries.filter(|entry| entry.kind == EntryKind::Directory);
    Ok(topics.map(|entry| entry.name).collect())
}

impl Survey {
    /// Returns the length of the queue files that is saved now, if it can be read.
    #[must_use]
    pub fn read_queue_file_len(&self) -> Option<u64> {
        let registry = read_registry(self.disk.as_ref(), &self.root).ok()??;
        Some(registry.queue_file_len)
    }

    /// Finds the directories of the store at `root` and the segments in them, and reads the saved
    /// state.
    pub(crate) fn new(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
    ) -> Result<Self> {
        if !options.read_only {
            return Self::once(disk, clock, root, options);
        }
        let mut earlier_duplicates = Vec::new();
        loop {
            let before = directory_ids(disk.as_ref(), root);
            let survey = Self::once(disk, clock, root, options)?;
            // The writer may add a directory meanwhile. Its segments would pass for deleted ones.
            if let Some(before) = before
                && let Some(after) = directory_ids(disk.as_ref(), root)
                && after != before
            {
                continue;
            }
            // After a failover, only watermarks that are newer than those of the survey tell the
            // two files of the segment apart.
            let duplicates = survey.inventory.duplicates();
            if !duplicates.is_empty() && duplicates != earlier_duplicates {
                earlier_duplicates = duplicates;
                continue;
            }
            return Ok(survey);
        }
    }

    fn once(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
    ) -> Result<Self> {
        refuse_partly_destroyed(disk.as_ref(), root)?;
        let registry = match read_registry(disk.as_ref(), root) {
            Err(error) if error.kind() == ErrorKind::Corrupt && options.adopt => None,
            registry => registry?,
        };
        let has_no_registry = registry.is_none();
        let rows = registry.iter().flat_map(|known| &known.directories);
        let registered: Vec<_> = rows.map(|row| row.id).collect();
        let budget = Budget::new(options.max_maps);
        let directories = Directories::find(disk, clock, &budget, root, options, registry)?;
        drop_applied_cuts(&directories);
        let disk = &directories.root_disk();
        if has_no_registry {
            let lost = saved_losses(disk.as_ref(), root)?;
            directories.amend(|registry| registry.add_lost(&lost));
        }
        directories.amend(Registry::await_restored);
        // Before the segments are listed: those below it are never replaced.
        let acknowledged = read_acknowledged(disk.as_ref(), &private_dir(root).join(ACKNOWLEDGED))?;
        let watermarks = read_watermarks(disk.as_ref(), root)?;
        let mut known = watermarks.clone().or_else(|| manifest_watermarks(&directories));
        let mut inventory = directories.inventory(known.as_ref())?;
        // Such a manifest is about an earlier log.
        if inventory.segments.is_empty() && known != watermarks {
            known = None;
            inventory = directories.inventory(None)?;
        }
        set_manifest_start(&directories, known.as_ref().map_or(Position::ZERO, |one| one.start));
        if let Some(saved) = &watermarks
            && drop_outdated_cuts(&directories, &inventory, saved)?
        {
            inventory = directories.inventory(Some(saved))?;
        }
        if directories.settle_doubts(&inventory) {
            inventory = directories.inventory(known.as_ref())?;
        }
        directories.detect_file_lengths(&inventory, &root.join(QUEUES))?;
        let has_log = watermarks.is_some() || !inventory.segments.is_empty();
        let options = &directories.options().load_policy(options, has_log)?;
        let private = private_dir(root);
        let registry = directories.registry();
        let storage = QueueStorage::new(
            Arc::clone(disk),
            Arc::clone(&budget),
            registry.queue_file_len,
            registry.segment_len,
            if options.read_only { Access::Read } else { Access::Write },
        );
        let queues = Queues::new(&root.join(QUEUES), storage);
        let queues = queues.with_delay_levels(options.delay_levels.clone());
        let offset_table = disk.read(&private.join(OFFSET_TABLE))?;
        let mut survey = Self {
            snapshot: directories.segments(&inventory),
            queues: queues
                .with_batch_topics(batch_topics(disk.as_ref(), root)?, private.join(QUEUES)),
            clean: disk.stat(&root.join(ABORT))?.is_none(),
            watermarks,
            acknowledged,
            offset_table: offset_table.and_then(|bytes| OffsetTable::decode(&bytes)),
            floors: Floors::read(disk.as_ref(), &private.join(FLOORS))?,
            rocketmq: RocketmqCheckpoint::read(disk.as_ref(), root)?,
            partial: false,
            gaps: Gaps::Refused,
            lost: registry.lost,
            mirrors: FoundMirrors::find(&directories)?,
            process: process_number(),
            last_entries: OnceLock::new(),
            disk: Arc::clone(disk),
            root: root.to_owned(),
            options: options.clone(),
            budget,
            directories: Arc::new(directories),
            inventory,
        };
        if let Some(table) = &survey.offset_table {
            survey.rocketmq.correct_log_time(table.last_record().unwrap_or_default());
        }
        survey.settle_disputed_files(&registered)?;
        add_mirrors(&mut survey, known.map_or(Position::ZERO, |known| known.start));
        survey.partial = awaits_files(&survey) || options.allow_offline && survey.lacks_segments();
        Ok(survey)
    }

    /// Surveys the store at `root` without changing anything on disk. Missing parts and invalid
    /// files are not errors.
    ///
    /// # Errors
    /// `Invalid` if no store exists; `Foreign` and `Version` as for [`open`](super::open());
    /// `Corrupt` if the registry is corrupt and the options do not name the directories.
    pub fn read_only(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
    ) -> Result<Self> {
        options.validate()?;
        let reading = options.clone().read_only(true).create(false).allow_offline(true);
        let view = ReadOnlyDisk::new(disk);
        let root = find_root(view.as_ref(), root, &reading)?;
        let survey = match Self::through(&view, clock, &root, &reading) {
            // If the registry is corrupt, the options may name the directories.
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                Self::through(&view, clock, &root, &reading.adopt(true)).map_err(|_| error)?
            }
            survey => survey?,
        };
        // A repair needs the caller's disk and options.
        let options = options.with_settings(&survey.options.settings(OptionScope::is_saved))?;
        Ok(Self { disk: Arc::clone(disk), options, ..survey })
    }

    /// Like [`Survey::new`], but ignores bad files, and tries again if the writer changes files.
    fn through(
        view: &Arc<ReadOnlyDisk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
    ) -> Result<Self> {
        let disk: Arc<dyn Disk> = view.clone();
        let survey = || survey_without_outdated(&disk, Some(view), clock, root, options);
        ignoring_bad_files(view, root, || retry_reading(survey))
    }

    /// Fails with `Closed` in a forked child, which has none of the files.
    pub fn check_process(&self) -> Result<()> {
        if self.process == process_number() {
            return Ok(());
        }
        let text = "the files were opened before a fork and belong to the parent process";
        Err(Error::new(ErrorKind::Closed, text).at(&self.root))
    }

    /// Returns true if the watermarks or a gap indicate that segments are missing.
    fn lacks_segments(&self) -> bool {
        let end = self.snapshot.last().map_or(Position::ZERO, |last| last.end());
        let missing = end..self.flushed();
        !missing.is_empty() && !self.is_lost(&missing) || !self.inventory.gaps.is_empty()
    }

    /// Returns the start of the first segment. Without one, that is 0, unless a follower has just
    /// started again: with a lower start, a later opening could take its old files for the log.
    pub(crate) fn first_base(&self) -> Position {
        // A node gets its first segments back.
        if fetches_gaps(self)
            && let Some(saved) = &self.watermarks
        {
            return saved.start;
        }
        if let Some(first) = self.snapshot.segments().first() {
            return first.base();
        }
        let has_old_files = !self.inventory.kept.is_empty() || !self.inventory.deleted.is_empty();
        match &self.watermarks {
            Some(saved) if saved.flushed < saved.start && (has_old_files || self.partial) => {
                saved.start
            }
            _ => Position::ZERO,
        }
    }

    /// Returns the start of the log: the first segment's, or the saved one if segments may be
    /// offline or were lost. A log without segments starts at its `end`.
    pub fn start(&self, end: Position) -> Position {
        let first = self.snapshot.segments().first().map_or(end, |first| first.base());
        if let Some(saved) = &self.watermarks
            && (self.partial || self.is_lost(&(saved.start..first)))
        {
            return saved.start.min(first);
        }
        first
    }

    /// Returns the position up to which the log was durable.
    pub fn flushed(&self) -> Position {
        self.watermarks.as_ref().map_or(Position::ZERO, |saved| saved.flushed)
    }

    /// Returns true if the log ends with records that are not acknowledged, and so not indexed.
    pub fn has_unacknowledged(&self) -> bool {
        self.acknowledged.is_some_and(|end| end < self.flushed())
    }

    /// Returns the end of the log if spanlog closed the store cleanly.
    pub fn clean_end(&self) -> Option<Position> {
        let saved = self.watermarks.as_ref()?;
        if self.clean && saved.clean { Some(saved.flushed) } else { None }
    }

    /// Returns true if the range was abandoned with its directory.
    pub fn is_lost(&self, range: &Range<Position>) -> bool {
        is_lost(&self.lost, &(range.start.get()..range.end.get()))
    }

    /// Returns the end of the last record that any queue on disk refers to. The farthest entry of a
    /// queue does not count if a scan has `found` its record: it would be corrupt.
    pub fn records_end(&self, found: &dyn KnownOffsets) -> Result<Position> {
        let last = match self.last_entries.get() {
            Some(last) => last,
            None => {
                let last = LastEntries::read(&self.queues)?;
                self.last_entries.get_or_init(|| last)
            }
        };
        Ok(last.end(found))
    }

    /// Invalidates the saved offset table, because the queues have to be rebuilt. Keeps their
    /// offsets, some of which the log no longer contains.
    pub fn invalidate_offset_table(&self) -> Result<()> {
        let Some(offset_table) = self.offset_table.clone() else { return Ok(()) };
        let bytes = OffsetTable { last: None, shortfall: None, ..offset_table }.encode();
        self.disk.replace(&self.offset_table_path(), &bytes)
    }

    /// Lists a missing range at the start of a backup as lost, so that an update adds it again. An
    /// opening would take it for deleted. Requires: the root is locked.
    pub fn abandon_start_of_backup(&self, range: &Range<Position>) -> Result<()> {
        let disk = self.disk.as_ref();
        if range.end == self.first_base()
            && let Some(bytes) = disk.read(&private_dir(&self.root).join(SOURCE))?
            && Ancestry::decode(&bytes).is_ok_and(|known| known.descent == Descent::Backup)
            && let Some(mut registry) = read_registry(disk, &self.root)?
        {
            registry.add_lost(std::slice::from_ref(&(range.start.get()..range.end.get())));
            write_registry(disk, &self.root, &registry)?;
        }
        Ok(())
    }

    /// Returns true if all directories of the store are online. Missing segments are lost then.
    pub fn is_complete(&self) -> bool {
        let Ok(Some(registry)) = read_registry(self.disk.as_ref(), &self.root) else {
            return false;
        };
        !registry.directories.is_empty() && !awaits_files(self)
    }

    /// Reads the saved watermarks, which an open store may have changed since the survey.
    pub fn read_watermarks(&self) -> Result<Option<SavedWatermarks>> {
        match self.watermarks {
            Some(_) => read_watermarks(self.disk.as_ref(), &self.root),
            None => Ok(None),
        }
    }

    /// Returns true if the store is being opened read-only, and the writing process has deleted
    /// segments or rewritten the queues since the survey. Files may seem to be missing then.
    pub(super) fn is_overtaken(&self) -> bool {
        if !self.options.read_only {
            return false;
        }
        if let Some(before) = &self.watermarks
            && let Ok(Some(now)) = self.read_watermarks()
            && before.start < now.start
        {
            return true;
        }
        let queue_file_len = self.directories.registry().queue_file_len;
        self.read_queue_file_len().is_some_and(|now| now < queue_file_len)
    }

    /// Returns the path of the saved watermarks.
    pub fn watermarks_path(&self) -> PathBuf {
        private_dir(&self.root).join(WATERMARKS)
    }

    /// Returns the path of the offset table.
    pub fn offset_table_path(&self) -> PathBuf {
        private_dir(&self.root).join(OFFSET_TABLE)
    }

    /// Returns the path of the key index's catalogue.
    pub fn catalogue_path(&self) -> PathBuf {
        private_dir(&self.root).join(CATALOGUE)
    }

    /// Returns the directory of the key index.
    pub fn keys_dir(&self) -> PathBuf {
        self.root.join(KEYS)
    }

    /// Returns the directory where bytes are saved before they are truncated or overwritten.
    pub fn saved_dir(&self) -> PathBuf {
        private_dir(&self.root).join(SAVED)
    }

    /// Returns the path of the file that exists while the store is open.
    pub fn abort_path(&self) -> PathBuf {
        self.root.join(ABORT)
    }
}
