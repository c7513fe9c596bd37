//! Opening a store: lock it, find its directories, recover the log and save the result.
//!
//! Records are changed only after the whole log was checked, so a log that is refused stays as it
//! is. Index entries and the offset table are derived from the log and may be rewritten earlier.

use std::mem;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::bad_queues::begin_rebuild;
use super::broker::adopt_queues;
use super::gaps::{allow_gaps, end_at_unknown_gap, index_until_gap, settle_end};
use super::kept::KeptDamage;
use super::log_end::{
    abandon_truncated, check_none_stuck, check_replaceable, end_before_missing, end_for_reader,
    set_old_files_aside,
};
use super::mirrors::{complete_from_mirrors, replace_bad_files};
use super::new_root::restore_checkpoint;
use super::offsets::former_starts;
use super::renewal::renew_unfinished;
use super::survey::{
    Gaps, Refetch, fetches_gaps, is_new_root, may_continue_partly, survey_without_outdated,
    why_all_are_needed,
};
use super::unwritten::first_unwritten;
use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::base::waiting::{Interest, Waiters};
use crate::directory::{
    Directories, Fault, FoundMirrors, OldFiles, Registry, Removal, SavedWatermarks, apply_cuts,
    check_present, check_two_disks, cut_missing, read_registry, save_manifests, with_reserve,
    write_registry,
};
use crate::disk::slots::Slots;
use crate::disk::{
    Clock, Disk, Lock, ReadOnlyDisk, Throttle, lacks_space, parent_of, random_number,
};
use crate::engine::backfill::{begin_backfill, can_afford_skipped, try_index_skipped};
use crate::engine::background::Checkpointer;
use crate::engine::bridges::{bridged_end, seal_returned, try_close_bridges};
use crate::engine::ceilings::open_ceilings;
use crate::engine::changes::Unlogged;
use crate::engine::damage::{load_damage, note_damage};
use crate::engine::deletions::{check_none_forgotten, read_deletions, recover_deletions};
use crate::engine::expirations::load_expirations;
use crate::engine::losses::trim_losses;
use crate::engine::stand_ins::review_directories;
use crate::engine::torn::{forget_truncated, give_up_torn};
use crate::engine::{Engine, Notifiers};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::is_moving;
use crate::files::{
    ABORT, ACKNOWLEDGED, DAMAGE, FLOORS, LOCK, ignoring_bad_files, private_dir,
    rebuilding_bad_files,
};
use crate::index::checkpoint::{Checkpoints, Floors, OffsetTable};
use crate::index::consume_queue::{backfill, restore_origins};
use crate::index::indexer::Indexer;
use crate::index::key_index::KeyIndex;
use crate::index::missing::Losses;
use crate::log::{
    DamageCause, DamagedRange, Log, LogState, MirrorGuard, Recovered, Status, Stuck,
    WatermarksFile, WritePath, clear_unreplaced, decode_damage, has_unmirrored_records,
    open_mirrors, resize, salvage, truncate_where_possible,
};
use crate::options::{Durability, OnDamage, Options, Redundancy};
use crate::read::{check_end_is_readable, retry_reading};
use crate::record::{COPY_BYTES, Encoding, PADDING_BYTES, UniqueIds};
use crate::recovery::bridge::Bridge;
use crate::recovery::new_root::restore_root;
use crate::recovery::prefixes::{
    complete_prefixes, flush_completed, proven_end, replace_last_segment,
};
use crate::recovery::rewind::Rewind;
use crate::recovery::scan::Recovery;
use crate::recovery::survey::{Survey, awaits_files, find_root, read_watermarks, scan_from};

/// A store that was opened and recovered. No background step runs yet.
pub struct Opened<T> {
    /// The parts of the store.
    pub engine: Arc<Engine>,
    /// What the caller has loaded.
    pub loaded: T,
    /// What recovery found and repaired.
    pub recovery: Recovery,
    /// The lock on the root directory. `None` in a read-only store.
    pub lock: Option<Lock>,
}

/// Opens the store at `root`, or creates it. Applies `rewind` first.
///
/// `load` reads the caller's own files. It runs when the ends of the log and of the queues are
/// known, and before anything can be appended. If it fails, opening fails like for any other file.
pub fn open<T>(
    disk: &Arc<dyn Disk>,
    clock: &Arc<Clock>,
    root: &Path,
    options: &Options,
    rewind: Option<Rewind>,
    load: &dyn Fn(&Arc<Engine>) -> Result<T>,
) -> Result<Opened<T>> {
    open_with_gaps(disk, clock, root, options, rewind, Refetch::NOTHING, load)
}

/// Like [`open()`], for a store that may have other nodes.
pub fn open_with_gaps<T>(
    disk: &Arc<dyn Disk>,
    clock: &Arc<Clock>,
    root: &Path,
    options: &Options,
    rewind: Option<Rewind>,
    refetch: Refetch,
    load: &dyn Fn(&Arc<Engine>) -> Result<T>,
) -> Result<Opened<T>> {
    options.validate()?;
    if options.read_only {
        let refetch = Refetch { corrupt_records: false, ..refetch };
        let opened = open_read_only(&ReadOnlyDisk::new(disk), clock, root, options, refetch, load)?;
        if let Err(error) = check_end_is_readable(&opened.engine) {
            log::error!("opened without the latest messages: {error}");
        }
        opened.engine.directories.options().warn_of_ignored(options);
        return Ok(opened);
    }
    let root = find_root(disk.as_ref(), root, options)?;
    // Lock first: a second process must not change anything.
    let lock = with_reserve(disk.as_ref(), &root, || disk.lock(&root.join(LOCK)));
    let lock = lock.map_err(|error| add_opener(disk.as_ref(), &root, error))?;
    if options.adopt {
        with_reserve(disk.as_ref(), &root, || restore_root(disk.as_ref(), &root, options))?;
    }
    if let Some(rewind) = rewind {
        let options = options.clone().allow_offline(false);
        Survey::checked(disk, None, clock, &root, &options, Gaps::Refused)?.rewind(rewind)?;
    }
    let mut is_whole = false;
    let opened = rebuilding_bad_files(disk.as_ref(), &root, || {
        // Any file that is missing may have to be created, also on a full disk.
        with_reserve(disk.as_ref(), &root, || {
            let survey = Survey::checked(disk, None, clock, &root, options, refetch.gaps)?;
            survey.recover(clock, refetch, &mut is_whole, load)
        })
    });
    if opened.is_err() && is_whole {
        // If the file cannot be removed, the next open only runs a recovery that it does not need.
        let _ = disk.remove(&root.join(ABORT));
    }
    let opened = opened?;
    for (path, why) in opened.engine.directories.drives().offline() {
        log::error!("opened without the directory {} and its messages: {why}", path.display());
    }
    opened.engine.directories.options().warn_of_ignored(options);
    Ok(Opened { lock: Some(lock), ..opened })
}

fn open_read_only<T>(
    view: &Arc<ReadOnlyDisk>,
    clock: &Arc<Clock>,
    root: &Path,
    options: &Options,
    refetch: Refetch,
    load: &dyn Fn(&Arc<Engine>) -> Result<T>,
) -> Result<Opened<T>> {
    let disk: Arc<dyn Disk> = view.clone();
    let root = find_root(disk.as_ref(), root, options)?;
    ignoring_bad_files(view, &root, || {
        retry_reading(|| {
            let deleted = read_deletions(disk.as_ref(), &root)?;
            let survey = Survey::checked(&disk, Some(view), clock, &root, options, refetch.gaps)?;
            let saved = survey.watermarks.clone();
            let opened = survey.recover(clock, refetch, &mut false, load)?;
            if let Some(saved) = saved {
                check_none_superseded(&opened.engine, &saved, || {
                    Survey::new(&disk, clock, &root, options)
                })?;
            }
            if let Some(deleted) = deleted {
                check_none_forgotten(&opened.engine, &deleted)?;
            }
            Ok(opened)
        })
    })
}

/// Fails with `Gone` if a read-only opening has followed the writing process into a file that
/// recovery had cut off the log, but could not delete. The writer continues in another file, which
/// only a new `survey` has.
fn check_none_superseded(
    engine: &Engine,
    saved: &SavedWatermarks,
    survey: impl FnOnce() -> Result<Survey>,
) -> Result<()> {
    let snapshot = engine.log.snapshot();
    let unflushed = snapshot.segments().iter().filter(|one| one.base() >= saved.flushed);
    let mut failed: Vec<_> = unflushed.collect();
    if failed.is_empty() {
        return Ok(());
    }
    // The writer may have recovered the store meanwhile.
    let latest = read_watermarks(engine.disk.as_ref(), &engine.root)?.unwrap_or_default();
    failed.retain(|one| {
        [saved, &latest].iter().any(|marks| marks.has_failed(one.directory(), one.base()))
    });
    if failed.is_empty() {
        return Ok(());
    }
    let current = survey()?.snapshot;
    for segment in failed {
        if current.find(segment.base()).is_none_or(|found| found.path() != segment.path()) {
            let text = "the segment was replaced while the store was being opened";
            return Err(Error::new(ErrorKind::Gone, text).at(segment.path()));
        }
    }
    Ok(())
}

/// Creates the file `abort`. The process id in it only serves messages, so it is left out if the
/// reserve is used up: a store has to open before it can be cleaned.
fn mark_open(disk: &dyn Disk, directories: &Directories, abort: &Path) -> Result<()> {
    let pid = std::process::id().to_string();
    match directories.write_with_reserve(|| disk.replace(abort, pid.as_bytes())) {
        Err(error) if lacks_space(&error) => {}
        outcome => return outcome,
    }
    match disk.replace(abort, b"") {
        Err(error) if lacks_space(&error) && disk.stat(abort)?.is_some() => {
            disk.sync_dir(parent_of(abort))
        }
        outcome => outcome,
    }
}

/// Adds the process that opened the store last to a `Locked` error, from the `abort` file: the
/// operating system does not report the owner of this kind of lock.
fn add_opener(disk: &dyn Disk, root: &Path, error: Error) -> Error {
    if let Ok(Some(bytes)) = disk.read(&root.join(ABORT))
        && error.kind() == ErrorKind::Locked
        && let Ok(text) = String::from_utf8(bytes)
        && let Ok(pid) = text.trim().parse::<u32>()
    {
        let text = format!("{}; last opened by process {pid}", error.message());
        return Error::new(ErrorKind::Locked, text).at(&root.join(LOCK));
    }
    error
}

/// Fails with `Offline` if a directory is missing, unless the options allow that for any reason.
fn require_directories(survey: &Survey, why: &str) -> Result<()> {
    if survey.options.allow_offline {
        return Ok(());
    }
    check_present(&survey.directories.all(), why)
}

/// Returns true if a missing directory may have a file after `end`, where the log continues.
fn may_leave_files(survey: &Survey, end: Position) -> bool {
    let is_tidy = survey.clean_end() == Some(end) && survey.snapshot.find(end).is_some();
    !is_tidy && !survey.options.read_only
}

/// Completes the segments that have moved or returned. Returns true if files have changed.
fn finish_copies(survey: &Survey) -> bool {
    let directories = &survey.directories;
    let save = |edit: &dyn Fn(&mut Registry)| {
        // Not the registry of the survey, whose other changes have yet to be checked.
        let Some(mut saved) = read_registry(survey.disk.as_ref(), &survey.root)? else {
            return Ok(());
        };
        edit(&mut saved);
        write_registry(survey.disk.as_ref(), &survey.root, &saved)
    };
    let has_sealed = seal_returned(directories, &save, None);
    let has_completed = complete_prefixes(survey, &save);
    finish_moves(survey) || has_completed || has_sealed
}

/// Completes the moves that an earlier process began. Returns true if a file was renamed.
fn finish_moves(survey: &Survey) -> bool {
    let mut moved = survey.snapshot.segments().to_vec();
    moved.retain(|segment| is_moving(segment.path()));
    if moved.is_empty() {
        return false;
    }
    // After an error, the mover completes them.
    let Ok(list) = survey.disk.read(&private_dir(&survey.root).join(DAMAGE)) else { return false };
    let list = list.map(|bytes| decode_damage(&bytes));
    let drives = survey.directories.drives();
    let mut has_renamed = false;
    for segment in moved {
        let is_damaged = match &list {
            None => false,
            Some(Ok((ranges, _))) => ranges.iter().any(|one| segment.covers(one.positions.start)),
            Some(Err(_)) => true,
        };
        let old_files = if is_damaged { OldFiles::SetAside } else { OldFiles::Delete };
        match drives.finish_move(segment.directory(), segment.base(), None, old_files) {
            Ok(_) => has_renamed = true,
            Err(error) => log::debug!("cannot complete the move of a segment yet: {error}"),
        }
    }
    has_renamed
}

/// Turns the bytes that were cut off segment files into corrupt ones, if the operator accepts to
/// skip those. Returns true if files have changed.
fn extend_short_files(survey: &Survey) -> Result<bool> {
    let Survey { disk, directories, options, .. } = survey;
    if options.read_only || options.on_damage != OnDamage::Skip || survey.watermarks.is_none() {
        return Ok(false);
    }
    let mut has_changed = false;
    for Fault { found, expected_len, .. } in &survey.inventory.faults {
        if let Some(len) = *expected_len
            && found.len < len
            && found.base < survey.flushed()
            && directories.drives().is_writable(found.directory)
        {
            let positions = found.base + found.len..found.base + len;
            let cut = DamagedRange { positions, cause: DamageCause::Corrupt };
            note_damage(disk, directories, &[cut]);
            resize(disk.as_ref(), &found.path, len)?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

impl Survey {
    /// Surveys the store at `root`, and checks that its files are valid and complete. A
    /// read-only store passes its `disk` as the `view` too.
    fn checked(
        disk: &Arc<dyn Disk>,
        view: Option<&ReadOnlyDisk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
        gaps: Gaps,
    ) -> Result<Self> {
        let mut survey = survey_without_outdated(disk, view, clock, root, options)?;
        while replace_bad_files(&mut survey)? {
            drop(survey);
            survey = Self::new(disk, clock, root, options)?;
        }
        if extend_short_files(&survey)? {
            drop(survey);
            survey = Self::new(disk, clock, root, options)?;
        }
        survey.inventory.check_files()?;
        if !options.read_only && finish_copies(&survey) {
            // It has the old names, and the locks of the directories.
            drop(survey);
            survey = Self::new(disk, clock, root, options)?;
        }
        while complete_from_mirrors(&survey)? {
            drop(survey);
            survey = Self::new(disk, clock, root, options)?;
        }
        if renew_unfinished(&survey) {
            drop(survey);
            survey = Self::new(disk, clock, root, options)?;
        }
        if !options.read_only && restore_checkpoint(&survey)? {
            drop(survey);
            survey = Self::new(disk, clock, root, options)?;
        }
        allow_gaps(&mut survey, gaps);
        if !options.allow_offline {
            survey.check_no_segment_is_missing(options.read_only)?;
        }
        if may_continue_partly(&survey) && replace_last_segment(&survey)? {
            drop(survey);
            survey = Self::new(disk, clock, root, options)?;
            allow_gaps(&mut survey, gaps);
        }
        if fetches_gaps(&survey) && end_at_unknown_gap(&survey)? {
            drop(survey);
            survey = Self::new(disk, clock, root, options)?;
            allow_gaps(&mut survey, gaps);
        }
        survey.queues.detect_case(disk.as_ref(), root)?;
        Ok(survey)
    }

    /// Fails with `Offline` if the log lacks segments that were not abandoned, and that cannot be
    /// in a missing directory.
    fn check_no_segment_is_missing(&self, is_read_only: bool) -> Result<()> {
        let mut missing = self.inventory.gaps.first().cloned();
        if let Some(saved) = &self.watermarks
            && self.lost.is_empty()
        {
            self.inventory.check_not_emptied(saved.start..saved.flushed)?;
            // Missing first segments are normal, because RocketMQ deletes them. In a node they are
            // an error: as the leader, it would make its followers delete their copies.
            let is_node = self.acknowledged.is_some() && !is_read_only;
            if missing.is_none() && is_node && saved.start < self.first_base() {
                missing = Some(saved.start..self.first_base());
            }
        }
        if self.partial {
            if let Some(why) = why_all_are_needed(self) {
                return require_directories(self, why);
            }
            let offline = self.offline_in(self.start(self.flushed())..self.flushed());
            if self.acknowledged.is_some() && self.gaps == Gaps::Refused && !offline.is_empty() {
                return require_directories(self, "replication needs the whole log");
            }
            return Ok(());
        }
        let Some(gap) = missing else { return Ok(()) };
        let text = "segments are missing: check that all directories are listed";
        Err(Error::new(ErrorKind::Offline, text)
            .with_advice("the option allow_offline opens the store without them")
            .at(&self.root)
            .with_range(gap.start.get()..gap.end.get()))
    }

    /// Recovers the store. Sets `is_whole` if the store was closed cleanly and there is nothing to
    /// truncate: after an error, it still needs no recovery.
    fn recover<T>(
        mut self,
        clock: &Arc<Clock>,
        refetch: Refetch,
        is_whole: &mut bool,
        load: &dyn Fn(&Arc<Engine>) -> Result<T>,
    ) -> Result<Opened<T>> {
        let is_first_use = self.mirrors.as_ref().is_some_and(|found| found.is_first_use);
        if is_first_use && self.options.redundancy != Redundancy::None && !self.options.read_only {
            check_two_disks(&self.directories, None)?;
        }

        // Replay the log into the queues, from the offset table if that is valid.
        let is_table_derived = adopt_queues(&mut self)?;
        let had_backfill = self.offset_table.as_ref().is_some_and(|table| table.backfill.is_some());
        let restored = self.restore_queues()?;
        let is_restored = restored.is_some();
        let may_end_early = end_before_missing(&mut self, restored);
        let mut bridge = Bridge::plan(&self, restored)?;
        let needs_checkpoint = is_table_derived || Bridge::start(&self, restored).is_none();
        let built_with_gaps = bridge.is_none() && self.builds_with_gaps(restored);
        if built_with_gaps {
            require_directories(&self, "the queues lack messages that may be there")?;
        }
        let from = bridge.as_ref().map(|bridge| bridge.from).or(restored);
        let from = from.unwrap_or_else(|| self.first_base());
        self.prepare_replay(from, is_restored, built_with_gaps)?;
        // The file may be older than the offset table, which only covers acknowledged records.
        self.acknowledged = self.acknowledged.map(|saved| saved.max(from));
        let mut acknowledged = self.acknowledged;
        if fetches_gaps(&self) {
            acknowledged = Some(index_until_gap(&mut self, from));
        }
        let may_keep = refetch.corrupt_records && self.watermarks.is_some() && bridge.is_none();
        let mut kept = acknowledged.filter(|_| may_keep).map(KeptDamage::new);
        let mut scan = scan_from(&self, from);
        let mut report = Recovery::default();
        let mut last = match &self.offset_table {
            Some(table) if is_restored => table.last,
            _ => None,
        };
        let truncate = self.read_log(
            &mut scan,
            is_restored,
            bridge.as_mut(),
            kept.as_mut(),
            &mut last,
            &mut report,
        )?;
        if let Some(corrupt) = kept.as_ref().and_then(KeptDamage::start) {
            self.acknowledged = self.acknowledged.min(Some(corrupt));
        }
        if let Some(bridge) = &mut bridge {
            report.end = bridge.finish(&self, report.end)?;
            let store_ms = last.map_or(clock.now_ms(), |(_, store_ms)| store_ms);
            last = last.max(bridge.last_position().map(|position| (position, store_ms)));
        }
        if is_restored && let Some(OffsetTable { backfill: Some(left), .. }) = &self.offset_table {
            backfill::resume(&self.queues, left);
        }
        if is_restored
            && let Some(table @ OffsetTable { shortfall: Some(_), .. }) = &self.offset_table
        {
            report.scanned_from = report.scanned_from.min(first_unwritten(&self, table));
        }
        self.queues.claim_all()?;
        report.rebuilt_queues = !is_restored && report.records > 0;
        // It keeps a segment mapped. If that is deleted below, its space must become free.
        drop(scan);

        // Find the start and the end of the log, and what is missing in between.
        if fetches_gaps(&self)
            && let Some(acknowledged) = acknowledged
        {
            report.end = settle_end(&self, report.end, acknowledged)?;
        }
        if self.options.read_only {
            report.end = end_for_reader(&self, report.end);
        }
        let found_end = report.end;
        check_replaceable(&self, found_end, refetch)?;
        let expected = self.expected_end(&mut report)?;
        assert!(report.end <= expected, "the log is expected to reach at least its last record");
        report.ignored = mem::take(&mut self.inventory.ignored);
        let start = self.start(report.end);
        self.warn_if_removed(start);
        report.offline = self.offline_in(start..expected);
        // A reader needs no file in which the log can continue.
        let is_proven = self.options.read_only
            && !self.options.allow_offline
            && proven_end(&self) == Some(report.end);
        let missing_end = match bridge {
            Some(_) => None,
            None if is_proven => None,
            None => self.why_end_is_missing(expected, &report, built_with_gaps),
        };
        if missing_end.is_some() {
            if !may_end_early {
                require_directories(&self, "the end of the log may be there")?;
            }
        } else if may_leave_files(&self, report.end) {
            cut_missing(&self.directories, report.end);
        }
        *is_whole = self.clean && !truncate;
        let is_changed = !*is_whole || report.records > 0 || !is_restored;
        let next_base = self.end_of_lost(report.end).filter(|_| missing_end.is_none());
        let is_changed = is_changed || next_base.is_some();
        // Index entries after the last message are kept while their records may come back online.
        let checks_files = is_changed && missing_end.is_none();

        // The whole log was checked, so records may be changed from here on.
        if let Some(bridge) = &bridge {
            bridge.record(&self)?;
        }
        let stuck = if self.options.read_only {
            Stuck::default()
        } else {
            self.save(*is_whole, is_changed, expected, next_base, &mut report)?
        };
        if let Some(lost_end) = next_base.filter(|_| !self.options.read_only) {
            check_none_stuck(&stuck, lost_end)?;
            let base = abandon_truncated(&mut self, expected, lost_end)?;
            self.continue_at(base, &mut report)?;
        }
        self.follow_start(start, &report)?;

        // Open the parts of the engine.
        let keys = self.keys(is_restored && !built_with_gaps, start)?;
        let (saved, mut floors) = self.open_progress_files(expected)?;
        // After a crash, records of the earlier process may not be durable: flush them again.
        let flushed = if is_new_root(&self) && !self.options.read_only {
            from.max(start)
        } else if *is_whole {
            report.end
        } else {
            self.flushed().max(start)
        };
        let recovered = Recovered {
            segments: self.snapshot.clone(),
            start,
            flushed,
            end: report.end,
            found_end,
            has_untrusted_pages: !self.options.read_only && self.has_untrusted_pages(),
            gaps_are_lost: report.offline.is_empty(),
            stale_files: self.inventory.stale.iter().map(|one| (one.directory, one.base)).collect(),
            status: Status::opened(self.options.read_only, missing_end),
            saved,
        };
        let log = self.log(clock, recovered);
        log.lineage.load(report.end)?;
        if let Some(kept) = kept {
            kept.list(&log);
        }
        self.reserve_offsets(&report, is_restored, checks_files, floors.as_mut())?;
        if let Some(table) = &self.offset_table {
            restore_origins(&self.queues, &table.queues, &table.origins, report.end);
        }
        self.hide_unacknowledged(&log, acknowledged)?;
        let limit = self.acknowledged.map_or(Position::MAX_STORED, |limit| limit.max(start));
        let indexer = Indexer::new(log.acknowledged_end().min(limit), last, &self.disk.limits());
        let checkpoints = Checkpoints::new(floors, built_with_gaps);
        let unflushed_from = if self.was_left_open() { Some(from) } else { None };
        let mut losses = Losses::default();
        if !is_restored || built_with_gaps {
            losses.former_starts = former_starts(&self, start..expected, &report.offline)?;
        }
        let table = self.offset_table.take().filter(|_| is_restored && !is_table_derived);
        // A new root only knows that the log was durable up to where it has continued.
        let durable = if self.watermarks.is_some() { self.flushed() } else { flushed };
        let mirrors = self.mirrors.take();
        let has_all_files = !awaits_files(&self);
        let engine = Arc::new(self.into_engine(clock, log, keys, indexer, checkpoints, losses));
        engine.directories.set_meter(Arc::<Engine>::downgrade(&engine));
        engine.queues.set_opener(Arc::<Engine>::downgrade(&engine));
        engine.log.damage.witness.get_or_init(|| Arc::<Engine>::downgrade(&engine));
        if !engine.options.read_only {
            // Those of the missing records are still needed.
            if !engine.log.status.is(LogState::EndMissing) {
                open_ceilings(&engine, table.as_ref())?;
            }
            // Not earlier: once the store no longer counts as closed, only they show its end.
            if !is_changed {
                mark_open(engine.disk.as_ref(), &engine.directories, &engine.root.join(ABORT))?;
            }
        }
        drop(table);
        if let Some(found) = mirrors {
            continue_mirrors(&engine, found, durable)?;
        }
        prepare(&engine, stuck, unflushed_from, *is_whole)?;
        if !had_backfill {
            begin_backfill(&engine);
        }
        let loaded = load(&engine)?;
        // Not earlier: this saves the watermarks, and `load` needs those of the last process.
        if has_all_files {
            clear_unreplaced(&engine.log, durable);
        }
        // Otherwise a crash before the first background step would need all disks.
        if needs_checkpoint
            && engine.log.ceilings.are_kept()
            && let Err(error) = Checkpointer::new(&engine).write(false)
        {
            log::warn!("cannot write a checkpoint yet: {error}");
        }
        Ok(Opened { engine, loaded, recovery: report, lock: None })
    }

    fn into_engine(
        self,
        clock: &Arc<Clock>,
        log: Log,
        keys: KeyIndex,
        indexer: Indexer,
        checkpoints: Checkpoints,
        losses: Losses,
    ) -> Engine {
        let options = self.options_in_effect(keys.shape());
        let encoding = Encoding {
            record_checksum: options.record_checksum,
            max_body: u32::try_from(options.max_body).unwrap_or(u32::MAX),
            max_record: options.segment_size - PADDING_BYTES - COPY_BYTES,
            store_host: options.store_host,
        };
        // The log wakes this step when it begins a segment.
        let probe = Arc::clone(&log.damage.notifier);
        let prepare = Arc::clone(&log.prepare_notifier);
        let clean = Arc::clone(&self.directories.shortage().notifier);
        Engine {
            encoding,
            ids: unique_ids(&options, clock),
            flush_bytes: AtomicU64::new(options.durability.flush_bytes()),
            configuring: Mutex::default(),
            indexer,
            log,
            options,
            keys,
            queues: self.queues,
            directories: self.directories,
            checkpoints,
            losses,
            unlogged: Unlogged::default(),
            waiting: Waiters::default(),
            tail_interest: Interest::default(),
            notifiers: Notifiers { probe, clean, prepare, ..Notifiers::default() },
            root: self.root,
            disk: self.disk,
            clock: Arc::clone(clock),
            budget: self.budget,
        }
    }

    /// Limits readers of a replicated log to what was acknowledged. A read-only log ends there.
    fn hide_unacknowledged(&self, log: &Log, acknowledged: Option<Position>) -> Result<()> {
        let Some(saved) = acknowledged else { return Ok(()) };
        if log.status.is(LogState::ReadOnly) {
            return Ok(());
        }
        let path = private_dir(&self.root).join(ACKNOWLEDGED);
        let end = saved.clamp(log.start(), log.appended());
        log.acks.limit_to(self.disk.as_ref(), &self.directories, &path, end)
    }

    /// Prepares the queues for the records of the log. `is_restored` is true if they continue from
    /// the offset table.
    fn prepare_replay(
        &self,
        from: Position,
        is_restored: bool,
        built_with_gaps: bool,
    ) -> Result<()> {
        // Rebuilt index entries are not durable until the next checkpoint.
        if let Some(table) = &self.offset_table
            && (table.last.is_some() || table.shortfall.is_some())
            && !self.options.read_only
            && (built_with_gaps || !is_restored)
        {
            begin_rebuild(self, table)?;
        }
        if !is_restored {
            self.queues.resume_below(from)?;
        }
        self.expect_gaps();
        Ok(())
    }

    /// Logs a warning if the log starts later than the saved start. spanlog saves the start before
    /// it deletes a segment, so RocketMQ cleaned the store in the meantime, or files were lost.
    fn warn_if_removed(&self, start: Position) {
        let Some(saved) = &self.watermarks else { return };
        let removed = saved.start..start;
        if !removed.is_empty() && !self.is_lost(&removed) && !self.is_overtaken() {
            log::warn!("another program deleted the first segments of the log: {removed:?}");
        }
    }

    /// Returns the parts of `range` that no directory holds and that were not abandoned.
    pub(super) fn offline_in(&self, range: Range<Position>) -> Vec<Range<Position>> {
        let gaps = self.snapshot.gaps_in(range).into_iter();
        gaps.filter(|gap| !self.is_lost(gap)).collect()
    }

    fn log(&self, clock: &Arc<Clock>, recovered: Recovered) -> Log {
        let path = match self.options.durability {
            Durability::Group if !self.options.read_only => WritePath::Staged,
            // Without a writer in this process, all records are visible.
            _ => WritePath::Mapped,
        };
        // Also with group durability, which can be changed while the store is open.
        let (interval_ms, _) = self.options.durability.flush_limits();
        let throttle =
            Throttle::new(clock, self.disk.limits(), interval_ms, self.options.background);
        let mut log = Log::new(Arc::clone(&self.directories), recovered, path, Some(throttle));
        *log.high_ms.get_mut() = self.queues.times().high_ms;
        log
    }

    /// Returns true if a flush has failed, and no copy has replaced the file.
    fn has_untrusted_pages(&self) -> bool {
        let Some(saved) = &self.watermarks else { return false };
        let mut segments = self.snapshot.segments().iter();
        saved.poisoned || segments.any(|one| saved.has_failed(one.directory(), one.base()))
    }

    /// Returns true if spanlog, and not another program, has left the store without closing it.
    fn was_left_open(&self) -> bool {
        self.watermarks.as_ref().is_some_and(|saved| !saved.clean)
    }

    /// Opens the files of the watermarks and of the offset floors. A read-only store has none. If
    /// no watermarks were saved, the log was durable up to its `expected` end.
    fn open_progress_files(
        &mut self,
        expected: Position,
    ) -> Result<(WatermarksFile, Option<Floors>)> {
        let mut saved = SavedWatermarks {
            clean: self.clean_end().is_some(),
            flushed: self.watermarks.as_ref().map_or(expected, |saved| saved.flushed),
            unfreed: self.watermarks.as_ref().and_then(|saved| saved.unfreed),
            ..SavedWatermarks::default()
        };
        if self.options.read_only {
            return Ok((WatermarksFile::new(None, saved), None));
        }
        let file = Slots::open_or_create(self.disk.as_ref(), &self.watermarks_path())?.0;
        let floors = Floors::open(self.disk.as_ref(), private_dir(&self.root).join(FLOORS))?;
        if !self.clean || !self.inventory.failed_segments.is_empty() {
            flush_completed(self);
        }
        saved.failed_segments = self.remove_failed_segments();
        Ok((WatermarksFile::new(Some(file), saved), Some(floors)))
    }

    /// Deletes segment files that were replaced after a failed flush, and returns the entries to
    /// keep. A failed disk may show a deleted file again after a restart, so an entry is kept until
    /// retention has passed it. If there are too many, the oldest entries without a file are
    /// removed.
    fn remove_failed_segments(&mut self) -> Vec<(u64, RangeInclusive<Position>)> {
        let inventory = &mut self.inventory;
        let drives = self.directories.drives();
        inventory.remove_failed_segments(self.disk.as_ref(), |id| drives.is_writable(id));
        for found in &inventory.failed_segments {
            drives.remove_later(found.directory, &found.path, Removal::Incomplete);
        }
        let is_partial = !drives.offline().is_empty();
        let start = inventory.segments.first().map_or(Position::ZERO, |first| first.base);
        let mut kept = Vec::new();
        let Some(saved) = &self.watermarks else { return kept };
        let entries = &saved.failed_segments;
        let mut surplus = entries.len().saturating_sub(SavedWatermarks::MAX_FAILED / 2);
        for (id, bases) in entries {
            let mut files = inventory.failed_segments.iter().chain(&inventory.stale);
            let has_file = files.any(|file| file.directory == *id && bases.contains(&file.base));
            let mut prefixes = self.snapshot.prefixes().iter();
            let has_prefix = prefixes.any(|prefix| bases.contains(&prefix.range.start));
            if !is_partial && !has_file && !has_prefix {
                if surplus > 0 {
                    surplus -= 1;
                    continue;
                }
                if *bases.end() < start {
                    continue;
                }
            }
            kept.push((*id, bases.clone()));
        }
        kept
    }

    /// Saves the result of recovery. After a crash at any point, the next open completes it.
    /// `is_whole` is true if the store was closed cleanly and there is nothing to truncate. Unless
    /// it `is_changed` in any way, it still counts as closed afterwards. If its end was abandoned,
    /// the log will continue at `next_base`, and not where it is `expected` to end.
    fn save(
        &mut self,
        is_whole: bool,
        is_changed: bool,
        expected: Position,
        next_base: Option<Position>,
        report: &mut Recovery,
    ) -> Result<Stuck> {
        assert!(!self.options.read_only, "a read-only store saves nothing");
        self.check_end(report.end, next_base)?;
        let disk = Arc::clone(&self.disk);
        let directories = Arc::clone(&self.directories);
        // It may have new cuts.
        directories.persist()?;
        directories.options().save_policy()?;
        let drives = directories.drives();
        for found in &self.inventory.kept {
            drives.remove_later(found.directory, &found.path, Removal::Expired);
        }
        apply_cuts(&directories);
        self.inventory.set_aside(disk.as_ref())?;
        self.inventory.set_stale_aside(disk.as_ref(), &self.lost, |id| drives.is_writable(id));
        directories.remove_unnamed_files()?;
        let mut stuck = Stuck::default();
        // Without the disk of its segment, an older copy could pass for the end of the log.
        for found in &self.inventory.fixed {
            if found.len > 0 && report.end < found.base + found.len {
                stuck.later.push(directories.segment(found.clone()));
            }
        }
        if let Some(lost_end) = next_base {
            check_none_stuck(&stuck, lost_end)?;
            set_old_files_aside(self, expected..lost_end)?;
        }
        if !is_whole {
            directories.write_with_reserve(|| self.truncate_tail(report, &mut stuck))?;
            // An earlier process may have created files without syncing their directories.
            directories.sync();
        }
        if is_changed {
            mark_open(disk.as_ref(), &directories, &self.abort_path())?;
        }
        Ok(stuck)
    }

    /// Truncates the bytes that a crash left after the end of the log. Valid records among them are
    /// saved first.
    fn truncate_tail(&mut self, report: &mut Recovery, stuck: &mut Stuck) -> Result<()> {
        let disk = self.disk.as_ref();
        let dir = self.saved_dir();
        if let Some((records, path)) = salvage(disk, &self.snapshot, report.end, &dir)? {
            log::warn!(
                "saved {records} records found after the end of the log: {}",
                path.display()
            );
            report.salvaged_records = records;
            report.salvaged_path = Some(path);
        }
        truncate_where_possible(&mut self.snapshot, report.end, stuck)
    }

    /// Moves the queues' minimum offsets to the log's start.
    fn follow_start(&self, start: Position, report: &Recovery) -> Result<()> {
        // Retention saves only the watermarks, so the queues' offsets may be older.
        let may_have_moved = match &self.watermarks {
            Some(saved) => !self.clean || saved.start != start,
            None => true,
        };
        if report.records > 0 || may_have_moved {
            self.queues.raise_min(start)?;
        }
        self.queues.set_start(start);
        Ok(())
    }
}

/// Makes the mirrors agree with the log, which was known to be `durable` up to a position.
fn continue_mirrors(engine: &Engine, found: FoundMirrors, durable: Position) -> Result<()> {
    engine.log.mirrors.set_used();
    if engine.options.read_only {
        MirrorGuard::new(&engine.log).follow(found.validity);
        return Ok(());
    }
    engine.directories.probe();
    open_mirrors(&engine.log, found, durable);
    review_directories(engine, &engine.directories.begin_change()?);
    // Only the options in them tell a new root that there are mirrors.
    save_manifests(&engine.directories);
    Ok(())
}

/// Measures the disks, makes sure that the log can continue, and flushes records that may not be
/// durable. A flush of those after `unflushed_from` may have failed without a trace. `is_whole`
/// is true if the store was closed cleanly, and nothing was truncated.
fn prepare(
    engine: &Engine,
    stuck: Stuck,
    unflushed_from: Option<Position>,
    is_whole: bool,
) -> Result<()> {
    let log = &engine.log;
    let is_read_only = log.status.is(LogState::ReadOnly);
    engine.directories.probe();
    if !is_read_only {
        log.leave_sick_disks(stuck)?;
    }
    recover_deletions(engine)?;
    load_expirations(engine, &mut None)?;
    if !is_read_only && !log.status.is(LogState::EndMissing) {
        // On a full disk this may fail until cleaning frees space; the next append tries again.
        if let Err(error) = log.ensure_last_segment() {
            log::warn!("cannot create the next segment yet: {error}");
        }
        // If its disk is unmounted before the first append, a failover could not read it otherwise.
        if let Some(last) = log.snapshot().last()
            && let Err(error) = last.file()
        {
            log::debug!("cannot open the last segment yet: {error}");
        }
    }
    if let Some(from) = unflushed_from
        && !is_read_only
        && !log.has_suspect_tail()
    {
        log.rewrite_unflushed(from);
    }
    if log.has_suspect_tail() || log.write_path() == WritePath::Staged || log.acks.are_required() {
        log.flush_to(log.appended())?;
    } else if !is_read_only
        && has_unmirrored_records(log)
        && let Err(error) = log.flush_to(log.appended())
    {
        log::warn!("cannot give the last records a mirror yet: {error}");
    }
    forget_truncated(engine)?;
    // An earlier process may have ended between a truncation and this step.
    trim_losses(engine, !is_whole)?;
    give_up_torn(engine);
    if can_afford_skipped(engine) {
        load_damage(engine);
        // A skipped range on a read-only disk may be offline until this has sealed its copy.
        try_close_bridges(engine);
        try_index_skipped(engine);
    }
    try_close_bridges(engine);
    // Read-only stores find the placeholders only through a checkpoint.
    if !is_read_only
        && unflushed_from.is_some_and(|from| from < bridged_end(engine))
        && let Err(error) = Checkpointer::new(engine).write(false)
    {
        log::warn!("cannot write a checkpoint yet: {error}");
    }
    Ok(())
}

/// Returns a source of message ids that differ from those of other processes and handles.
pub fn unique_ids(options: &Options, clock: &Clock) -> UniqueIds {
    let number = random_number();
    let seed = u32::try_from(number >> 32).expect("32 bits fit");
    UniqueIds::new(options.store_host.ip(), std::process::id(), seed, clock.now_ms())
}
