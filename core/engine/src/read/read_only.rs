//! Reading a store while another process writes to it.
//!
//! The processes do not communicate. The reader finds new records by their checksums after the last
//! known record, new segments by their names or a listing, and deleted segments by the saved
//! watermarks, which the writer updates before it deletes a file.
//!
//! A mapping keeps the space of a deleted file, so the reader releases the mappings of deleted
//! segments, and all that it no longer uses (`docs/design/retention.md`).

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::base::watermark::Published;
use crate::directory::{
    Directories, Inventory, SavedWatermarks, ValidEnds, check_present, drop_applied_cuts,
    find_next_segment, list_stand_ins, read_registry, registry_path,
};
use crate::disk::{is_device_error, is_not_found, ok_unless_exhausted};
use crate::engine::Engine;
use crate::engine::background::{Next, Workers};
use crate::engine::bridges::bridged_end;
use crate::engine::deletions::load_deletions;
use crate::engine::expirations::load_expirations;
use crate::engine::losses::{
    follow_restored, known_losses, load_losses, losses_path, offline_gaps, read_losses,
};
use crate::engine::stand_ins::{has_had_mirrors, reload_mirrors};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{
    Prefix, PrefixState, Segment, SegmentList, SegmentLocation, is_mirror,
};
use crate::files::{ACKNOWLEDGED, WATERMARKS, private_dir};
use crate::index::checkpoint::{MissingRange, OffsetTable};
use crate::index::consume_queue::placeholders::adopt_files;
use crate::index::consume_queue::{forget, shorten};
use crate::log::{LogState, Scan, StopReason, read_acknowledged};
use crate::read::saved_ends::{SavedEnds, forget_unlisted};
use crate::record::MessageView;

/// How often a store opened read-only polls the writer while a caller waits.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How often a store that has mappings looks for segments that the writer has deleted, in ms.
const RELEASE_INTERVAL_MS: u32 = 250;

/// A mapping is released after a whole period of this length without use, in milliseconds.
const USE_PERIOD_MS: u64 = 2000;

/// Time after which tables of offsets that could not be used are read again, in milliseconds.
const TABLES_PAUSE_MS: u64 = 1000;

/// Number of attempts to read files while the writer is changing them.
const MAX_ATTEMPTS: u32 = 8;

/// Number of records after which new index entries are published, to bound memory.
const PUBLISH_RECORDS: u64 = 16_384;

/// Calls `read` until it succeeds, a few times at most: the writing process may delete or move
/// segments while they are being listed, or create the store after its registry was not found.
///
/// # Errors
/// The last error, or the first one that does not have this cause.
pub fn retry_reading<T>(mut read: impl FnMut() -> Result<T>) -> Result<T> {
    for _ in 1..MAX_ATTEMPTS {
        match read() {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::Offline | ErrorKind::Gone | ErrorKind::Corrupt | ErrorKind::Foreign
                ) || is_not_found(&error) => {}
            outcome => return outcome,
        }
    }
    read()
}

/// Returns true if a read-only store ends before records that may be in a missing directory, and
/// its caller has not accepted that.
fn ends_early(engine: &Engine) -> bool {
    let Engine { options, log, .. } = engine;
    options.read_only && !options.allow_offline && log.status.is(LogState::EndMissing)
}

/// Precedes a result that depends on the absence of later messages.
///
/// # Errors
/// `Offline` if the store is read-only, and a missing directory may have some.
pub fn check_end_is_readable(engine: &Engine) -> Result<()> {
    if !ends_early(engine) {
        return Ok(());
    }
    check_present(&engine.directories.all(), "later messages may be there")?;
    Err(Error::new(ErrorKind::Offline, "the last segment is not readable yet").at(&engine.root))
}

/// Picks up the changes of the process that writes to the store. One thread at a time refreshes.
#[derive(Debug)]
pub struct ReadOnlyView {
    engine: Arc<Engine>,
    /// Held during a refresh.
    seen: Mutex<Seen>,
    /// Releases mappings, and polls the writer for callers that wait with a descriptor. It has a
    /// lock of its own, because stopping the thread waits for its refresh.
    worker: Mutex<Option<Workers>>,
    /// True once a caller has waited with a descriptor.
    is_polling: AtomicBool,
    /// When a call of the program last released mappings, in milliseconds since 1970.
    released_ms: AtomicI64,
    /// When the current period of use began, in milliseconds since 1970.
    period_start_ms: AtomicI64,
}

/// What the last refresh has seen of the writer's files.
#[derive(Debug)]
struct Seen {
    /// Positioned after the last record.
    scan: Scan,
    /// The last segment whose file was checked for a replacement: its start position and the inode
    /// of the file.
    last_file: (Position, u64),
    /// The content of the list of deleted topics when it was last loaded.
    deletions: Option<Vec<u8>>,
    /// The same for the list of expired messages.
    expirations: Option<Vec<u8>>,
    /// `deletions` and the start of the log when forgotten topics were last looked for.
    forgotten_at: (Vec<u8>, Position),
    /// The end of segments that were deleted before they were read, while the queues lack their
    /// offsets.
    skipped_to: Option<Position>,
    /// When the writer's tables of offsets last could not be used, in milliseconds since 1970.
    tables_failed_ms: Option<i64>,
    /// The inode and the length of the files that change when segments are lost or restored.
    loss_files: [Option<(u64, u64)>; 2],
    /// The lost ranges before a change of those files, until a refresh has followed it.
    former_losses: Vec<MissingRange>,
    /// The [`stamp`] of the registry when the directories were last listed.
    registry_file: Option<(u64, u64)>,
    /// The next records are bridged or missing, and no checkpoint after them was found yet.
    awaits_bridge: bool,
    valid_ends: ValidEnds,
}

impl ReadOnlyView {
    /// Continues where opening the store ended.
    pub fn new(engine: &Arc<Engine>) -> Self {
        assert!(engine.options.read_only, "a store that writes has no other writer to watch");
        let log = &engine.log;
        let seen = Seen {
            scan: Scan::new(log.snapshot(), log.appended()),
            last_file: (Position::ZERO, 0),
            deletions: None,
            expirations: None,
            forgotten_at: (Vec::new(), Position::ZERO),
            skipped_to: None,
            tables_failed_ms: None,
            loss_files: [None; 2],
            former_losses: Vec::new(),
            awaits_bridge: bridged_end(engine) > log.appended() || ends_early(engine),
            valid_ends: ValidEnds::default(),
            registry_file: stamp(engine, &registry_path(&engine.root)).ok().flatten(),
        };
        let now_ms = engine.clock.now_ms();
        Self {
            engine: Arc::clone(engine),
            seen: Mutex::new(seen),
            worker: Mutex::new(None),
            is_polling: AtomicBool::new(false),
            released_ms: AtomicI64::new(now_ms),
            period_start_ms: AtomicI64::new(now_ms),
        }
    }

    /// Picks up the writer's changes. Returns true if there were any.
    pub fn refresh(&self) -> Result<bool> {
        self.release_without_thread();
        let mut seen = self.seen.lock();
        let before = self.extent();
        let mut has_hidden = self.load_hidden(&mut seen)?;
        if retry_reading(|| self.follow_losses(&mut seen)).is_err() {
            // Retention may have deleted a loss, with the files of its index entries.
            retry_reading(|| self.catch_up(&mut seen))?;
            self.follow_losses(&mut seen)?;
        }
        let registry_file = stamp(&self.engine, &registry_path(&self.engine.root))?;
        if seen.registry_file != registry_file || seen.awaits_bridge {
            retry_reading(|| self.follow_bridge(&mut seen))?;
        }
        retry_reading(|| self.catch_up(&mut seen))?;
        retry_reading(|| self.follow_directories(&mut seen, registry_file))?;
        self.follow_skipped(&mut seen)?;
        self.follow_end();
        if forget::take_begun_again(&self.engine.queues) {
            // That queue hides nothing now, but the lists may have been about its new messages.
            seen.deletions = None;
            seen.expirations = None;
            has_hidden |= self.load_hidden(&mut seen)?;
        }
        self.engine.notify_waiters();
        has_hidden |= self.follow_forgotten(&mut seen);
        Ok(has_hidden || self.extent() != before)
    }

    /// Notes that the log no longer ends early, once its last segment is readable.
    fn follow_end(&self) {
        let Engine { log, losses, .. } = &*self.engine;
        if ends_early(&self.engine) && log.snapshot().file_at(log.appended()).is_some() {
            log.status.leave(LogState::EndMissing);
            losses.count_change();
        }
    }

    /// Loads the lists of deleted and expired messages. Returns true if they have changed.
    fn load_hidden(&self, seen: &mut Seen) -> Result<bool> {
        let has_deletions = load_deletions(&self.engine, &mut seen.deletions)?;
        let has_expirations = load_expirations(&self.engine, &mut seen.expirations)?;
        Ok(has_deletions || has_expirations)
    }

    /// Learns the queue offsets that were assigned in skipped segments. Like `catch_up`, it starts
    /// over for as long as the writer deletes further ones before they are read.
    fn follow_skipped(&self, seen: &mut Seen) -> Result<()> {
        while let Some(skipped_to) = seen.skipped_to
            && !self.is_pausing(seen)
        {
            let saved = match SavedEnds::read(&self.engine) {
                Ok(saved) => saved,
                Err(error) => {
                    self.pause_after(seen, &error);
                    break;
                }
            };
            saved.follow_reused_names(&self.engine);
            retry_reading(|| self.catch_up(seen))?;
            if let Err(error) = saved.raise_ends(&self.engine) {
                self.pause_after(seen, &error);
                break;
            }
            if seen.skipped_to == Some(skipped_to) {
                seen.skipped_to = None;
            }
        }
        Ok(())
    }

    /// Forgets the topics that the writer has forgotten. Returns true if there were any.
    fn follow_forgotten(&self, seen: &mut Seen) -> bool {
        // Forgetting ends with a new list, whose topics may be the same as at the last refresh.
        let Some(list) = &seen.deletions else { return false };
        let start = self.engine.log.start();
        let (known_list, known_start) = &seen.forgotten_at;
        if (known_list == list && *known_start == start) || self.is_pausing(seen) {
            return false;
        }
        match forget_unlisted(&self.engine) {
            Ok(has_forgotten) => {
                seen.forgotten_at = (list.clone(), start);
                has_forgotten
            }
            Err(error) => {
                self.pause_after(seen, &error);
                false
            }
        }
    }

    /// Leaves the writer's tables alone for a while. Messages can be read without them.
    fn pause_after(&self, seen: &mut Seen, error: &Error) {
        log::debug!("cannot update the queues without records yet: {error}");
        seen.tables_failed_ms = Some(self.engine.clock.now_ms());
    }

    fn is_pausing(&self, seen: &Seen) -> bool {
        let Some(failed_ms) = seen.tables_failed_ms else { return false };
        self.engine.clock.now_ms().abs_diff(failed_ms) < TABLES_PAUSE_MS
    }

    /// Calls `read` while no refresh is under way. Also returns true if topics may have been
    /// unknown to it, because all their records were skipped and the writer's tables are bad.
    pub fn between_refreshes<T>(&self, read: impl FnOnce() -> T) -> (T, bool) {
        let seen = self.seen.lock();
        (read(), seen.skipped_to.is_some())
    }

    /// Polls the writer in the background while any caller waits, until the store is closed.
    pub(crate) fn start_polling(self: &Arc<Self>) -> Result<()> {
        self.is_polling.store(true, Ordering::Release);
        self.start()
    }

    /// Starts the background steps, unless they are running or the options forbid threads.
    ///
    /// # Errors
    /// `Io` if the system cannot start a thread.
    pub fn start(self: &Arc<Self>) -> Result<()> {
        let mut worker = self.worker.lock();
        let engine = &self.engine;
        if worker.is_some() || !engine.options.background || engine.is_closed() {
            return Ok(());
        }
        let mut started = Workers::new(&engine.root, &engine.clock, engine.log.status());
        let view = Arc::clone(self);
        let poll = Box::new(move |now_ms| view.poll(now_ms));
        started.add("follow", &engine.notifiers.index, poll, || false);
        let view = Arc::clone(self);
        let release = Box::new(move |now_ms| Ok(view.release_mappings(now_ms)));
        started.add("release", &engine.budget.notifier, release, || false);
        started.start()?;
        *worker = Some(started);
        Ok(())
    }

    /// Polls the writer while any caller waits.
    fn poll(&self, now_ms: i64) -> Result<Next> {
        if !self.is_polling.load(Ordering::Acquire) || !self.engine.waiting.has_waiters() {
            return Ok(Next::Idle);
        }
        self.refresh()?;
        Ok(Next::At(now_ms + POLL_INTERVAL.as_millis() as i64))
    }

    /// Releases the mappings that are not in use, and those of segments that the writer has
    /// deleted. Callers see no change until they refresh, or read such a segment.
    fn release_mappings(&self, now_ms: i64) -> Next {
        let Engine { budget, log, .. } = &*self.engine;
        // A refresh that is under way uses the last segment without telling the budget.
        if now_ms.abs_diff(self.period_start_ms.load(Ordering::Relaxed)) >= USE_PERIOD_MS
            && let Some(mut seen) = self.seen.try_lock()
        {
            self.period_start_ms.store(now_ms, Ordering::Relaxed);
            // Otherwise the last segment would stay mapped until the next refresh.
            seen.scan.pause();
            drop(seen);
            budget.end_period();
        }
        if !budget.has_recent_use() {
            return Next::Idle;
        }
        // If the file cannot be read, the next refresh reports that.
        if let Ok(Some(saved)) = self.saved_watermarks() {
            let snapshot = log.snapshot();
            for segment in snapshot.segments().iter().take_while(|one| one.end() <= saved.start) {
                segment.unmap_if_read_only();
            }
        }
        Next::At(now_ms + i64::from(RELEASE_INTERVAL_MS))
    }

    /// Without background threads, the calls of the program release the mappings.
    fn release_without_thread(&self) {
        if self.engine.options.background {
            return;
        }
        let now_ms = self.engine.clock.now_ms();
        let elapsed_ms = now_ms.abs_diff(self.released_ms.load(Ordering::Relaxed));
        if elapsed_ms >= u64::from(RELEASE_INTERVAL_MS) {
            self.released_ms.store(now_ms, Ordering::Relaxed);
            self.release_mappings(now_ms);
        }
    }

    /// Stops the background steps. Requires: the store is closed.
    pub fn stop(&self) {
        assert!(self.engine.is_closed(), "only a closed store cannot start polling again");
        if let Some(mut worker) = self.worker.lock().take() {
            worker.stop();
        }
        // A mapping would keep its disk from being unmounted. A refresh may hang on that disk.
        if let Some(mut seen) = self.seen.try_lock() {
            seen.scan.pause();
        }
    }

    fn extent(&self) -> (Position, Position, u64) {
        (self.engine.log.start(), self.engine.log.appended(), self.engine.losses.version())
    }

    /// Lists all segments again if the writer has abandoned or restored some.
    fn follow_losses(&self, seen: &mut Seen) -> Result<()> {
        let engine = &self.engine;
        let Some(losses) = stamp(engine, &losses_path(engine))? else { return Ok(()) };
        let stamps = [Some(losses), stamp(engine, &registry_path(&engine.root))?];
        if seen.loss_files == stamps {
            return Ok(());
        }
        let directories = self.directories()?;
        let inventory = directories.inventory(self.saved_watermarks()?.as_ref())?;
        let lost = directories.registry().lost_positions();
        let range = engine.log.start()..past_lost(&lost, self.known_end(&seen.scan));
        let old = engine.log.snapshot();
        let mut all = BTreeMap::new();
        for segment in old.segments() {
            if past_lost(&lost, segment.base()) == segment.base() {
                all.insert(segment.base(), Arc::clone(segment));
            }
        }
        let mut prefixes = old.prefixes().to_vec();
        for found in inventory.segments.iter().filter(|found| range.contains(&found.base)) {
            prefixes.retain(|prefix| prefix.range.start != found.base);
            all.insert(found.base, directories.segment(found.clone()));
        }
        prefixes.extend(directories.prefixes(&inventory));
        let segments = SegmentList::new(all.into_values().collect()).with_prefixes(prefixes);
        let gaps = segments.gaps_in(range);
        engine.log.set_gaps_are_lost(gaps.iter().all(|gap| past_lost(&lost, gap.start) >= gap.end));
        *engine.log.segments.write() = segments.clone();
        seen.scan = Scan::new(segments, seen.scan.position());
        let former = &mut seen.former_losses;
        former.extend_from_slice(&known_losses(engine));
        former.sort_by_key(|range| (range.positions.start, range.positions.end));
        former.dedup();
        load_losses(engine)?;
        // Retention also takes ranges off the list, after it has saved the start.
        let start = self.saved_watermarks()?.unwrap_or_default().start;
        if follow_restored(engine, former, start)? {
            refresh_queues(engine)?;
            load_losses(engine)?;
        }
        // A later list may lack messages whose segments were not listed above.
        if stamp(engine, &losses_path(engine))? == Some(losses) {
            seen.former_losses.clear();
        }
        // This process may have read such records before they died with their disk.
        let mut torn = directories.registry().torn;
        for range in read_losses(engine)?.iter().filter(|range| range.is_partial()) {
            torn.push(range.positions.start.get()..range.positions.end.get());
        }
        engine.directories.amend(|registry| registry.torn = torn);
        seen.loss_files = stamps;
        Ok(())
    }

    /// Continues at the writer's checkpoint if its recovery has bridged records that were not read
    /// here, or if the log ends early. Only its queues have their offsets.
    fn follow_bridge(&self, seen: &mut Seen) -> Result<()> {
        let engine = &self.engine;
        let registry = read_registry(engine.disk.as_ref(), &engine.root)?;
        let bridged = registry.and_then(|mut registry| registry.bridged.pop());
        let mut end = Position::new(bridged.map_or(0, |range| range.end));
        if ends_early(engine) {
            end = end.max(seen.scan.position() + 1);
        }
        seen.awaits_bridge = seen.scan.position() < end;
        if !seen.awaits_bridge {
            return Ok(());
        }
        let table = OffsetTable::read(engine.disk.as_ref(), &engine.root)?;
        let is_whole =
            |table: &OffsetTable| table.last.is_some() && table.backfill_end().get() == 0;
        let Some(table) = table.filter(|table| is_whole(table) && end <= table.position) else {
            return Ok(());
        };
        let directories = self.directories()?;
        let mut inventory = directories.inventory(self.saved_watermarks()?.as_ref())?;
        inventory.check_files()?;
        // A scan would pass a gap among the later ones.
        inventory.segments.retain(|found| found.base < table.position);
        let segments = directories.segments(&inventory);
        engine.log.set_gaps_are_lost(false);
        *engine.log.segments.write() = segments.clone();
        engine.log.advance_to(table.position, table.position);
        for ((topic, id), bounds) in &table.queues {
            adopt_files(&engine.queues.find_or_create(topic, *id), *bounds, table.position)?;
        }
        *engine.queues.times() = table.times.saved();
        engine.indexer.publish(table.position, table.last.filter(|last| last.0 < table.position));
        engine.losses.count_change();
        seen.scan = Scan::new(segments, table.position);
        seen.awaits_bridge = false;
        refresh_queues(engine)
    }

    /// Releases the files of moved segments if the writer has changed its directories: the disk of
    /// a removed one cannot be unmounted while a process maps them.
    fn follow_directories(&self, seen: &mut Seen, now: Option<(u64, u64)>) -> Result<()> {
        if seen.registry_file != now {
            self.follow_queue_files();
            self.find_segments(seen, self.engine.log.start())?;
            seen.registry_file = now;
        }
        Ok(())
    }

    /// Returns true if the writer has given the files of the consume queues another length.
    fn follow_queue_files(&self) -> bool {
        let engine = &self.engine;
        let Ok(Some(registry)) = read_registry(engine.disk.as_ref(), &engine.root) else {
            return false;
        };
        shorten::follow_file_len(&engine.queues, registry.queue_file_len)
    }

    /// Reads the registry again: the writer may have added or removed a directory.
    fn directories(&self) -> Result<Directories> {
        let Engine { disk, clock, budget, root, options, .. } = &*self.engine;
        let registry = read_registry(disk.as_ref(), root)?;
        let mut options = options.clone().allow_offline(true);
        if let Some(known) = &registry
            && !known.directories.is_empty()
        {
            options.directories.clear();
        }
        let directories = Directories::find(disk, clock, budget, root, &options, registry)?;
        drop_applied_cuts(&directories);
        directories.amend(|registry| registry.await_restored());
        Ok(directories)
    }

    /// A reader that has fallen behind continues at the start of the log, which is also what the
    /// writer deletes next. It therefore starts over for as long as it loses that race.
    fn catch_up(&self, seen: &mut Seen) -> Result<()> {
        loop {
            let saved = self.saved_watermarks()?.unwrap_or_default();
            let outcome = self.advance(seen, &saved);
            if outcome.is_ok() && self.engine.log.start() >= saved.start {
                return Ok(());
            }
            if self.saved_watermarks()?.unwrap_or_default().start <= saved.start {
                return outcome;
            }
        }
    }

    fn advance(&self, seen: &mut Seen, saved: &SavedWatermarks) -> Result<()> {
        let start = saved.start;
        if start > seen.scan.position() {
            // The writer has deleted the records that come next.
            let is_known = start < self.known_end(&seen.scan);
            if is_known || self.find_segments(seen, start)? {
                self.restart_at(seen, start);
            }
        }
        self.read_new_records(seen, saved)?;
        self.follow_start(start)
    }

    fn saved_watermarks(&self) -> Result<Option<SavedWatermarks>> {
        let path = private_dir(&self.engine.root).join(WATERMARKS);
        SavedWatermarks::read(self.engine.disk.as_ref(), &path)
    }

    /// Returns the position after which the writer may still truncate the log.
    fn acknowledged(&self) -> Result<Position> {
        let path = private_dir(&self.engine.root).join(ACKNOWLEDGED);
        let saved = read_acknowledged(self.engine.disk.as_ref(), &path)?;
        Ok(saved.unwrap_or(Position::MAX_STORED))
    }

    /// Returns the end of the last known segment, or of a bridged range after it.
    fn known_end(&self, scan: &Scan) -> Position {
        let snapshot = self.engine.log.snapshot();
        snapshot.last().map_or(scan.position(), |last| last.end().max(scan.position()))
    }

    /// Reads all new records, also in new segments.
    fn read_new_records(&self, seen: &mut Seen, saved: &SavedWatermarks) -> Result<()> {
        let flushed = saved.flushed;
        let mut count = 0;
        let limit = self.acknowledged()?;
        let mut reread = None;
        loop {
            // A failed file may have truncated records. If the writer has reached its position,
            // only a new listing has the file in which the log continues.
            let position = seen.scan.position();
            if self.begins_failed_file(reread.as_ref().unwrap_or(saved), position) {
                self.find_segments(seen, self.engine.log.start())?;
            }
            let next_base = self.next_base(position).unwrap_or(Position::MAX_STORED);
            let scan = &mut seen.scan;
            scan.set_limit(Published::until(next_base.min(limit)));
            let scanned = scan.run(&mut |view| {
                self.engine.queues.apply(&view);
                count += 1;
                if count % PUBLISH_RECORDS == 0 {
                    self.publish(end_of(&view), flushed, None)?;
                }
                Ok(())
            });
            let start = self.engine.log.start();
            // The writer may have left a disk that failed while the segment was not mapped here.
            if scanned.is_err() && self.find_segments(seen, start).unwrap_or(false) {
                continue;
            }
            let stop = scanned?;
            let scan = &seen.scan;
            self.publish(scan.position(), flushed, scan.last())?;
            if scan.position() >= limit {
                return Ok(());
            }
            if scan.position() >= next_base {
                // The writer may have recovered the store since the watermarks were read.
                reread = self.saved_watermarks()?;
                continue;
            }
            if stop == StopReason::LastSegment && self.follow_roll(seen)? {
                continue;
            }
            // Durable records after the last one read are in another file: the segment was moved,
            // or its file was replaced.
            let continues = stop == StopReason::LastSegment || flushed > seen.scan.position();
            if !continues {
                return Ok(());
            }
            if !self.find_segments(seen, start)? {
                // A filler may have replaced the last record that was read, and the next ones.
                match self.engine.directories.registry().end_of_torn(seen.scan.position()) {
                    Some(end) if stop != StopReason::LastSegment => seen.scan.continue_at(end),
                    _ => return Ok(()),
                }
            }
        }
    }

    /// Returns true if a known file begins at `position`, and is marked as failed.
    fn begins_failed_file(&self, saved: &SavedWatermarks, position: Position) -> bool {
        let snapshot = self.engine.log.snapshot();
        let segment = snapshot.find(position).filter(|segment| segment.base() == position);
        segment.is_some_and(|segment| saved.has_failed(segment.directory(), position))
    }

    /// Returns the base of the first known segment that begins after `position`.
    fn next_base(&self, position: Position) -> Option<Position> {
        let snapshot = self.engine.log.snapshot();
        let later = snapshot.overlapping(position..Position::MAX_STORED).iter();
        later.map(|segment| segment.base()).find(|base| *base > position)
    }

    /// Adds the segment that follows the last one, if its name finds it. A listing would cost as
    /// much as the log is long. Returns true if it did.
    fn follow_roll(&self, seen: &mut Seen) -> Result<bool> {
        let log = &self.engine.log;
        let base = seen.scan.position();
        let Some(last) = log.snapshot().last().cloned().filter(|last| last.end() == base) else {
            return Ok(false);
        };
        let directories = &self.engine.directories;
        let Some(found) = ok_unless_exhausted(find_next_segment(directories, base))?.flatten()
        else {
            return Ok(false);
        };
        // The writer may have grown or ended it.
        if let Ok(bytes) = last.open_privately().and_then(|file| file.allocated_bytes()) {
            last.set_allocated_bytes(bytes.min(last.len_bytes()));
        }
        // The list is copied unless the scan lets go of it first.
        seen.scan = Scan::new(SegmentList::default(), base);
        log.segments.write().push(directories.segment(found));
        seen.scan = Scan::new(log.snapshot(), base);
        Ok(true)
    }

    /// Makes everything before `end` visible to readers.
    fn publish(
        &self,
        end: Position,
        flushed: Position,
        last: Option<(Position, i64)>,
    ) -> Result<()> {
        let engine = &self.engine;
        if end > engine.log.appended() {
            engine.log.advance_to(end, flushed);
            if let Some(last) = engine.log.snapshot().find(end) {
                last.set_allocated_bytes(last.allocated_bytes().max(end - last.base()));
            }
            engine.queues.publish(Position::ZERO);
            engine.indexer.publish(end, last);
        } else {
            engine.log.advance_to(engine.log.appended(), flushed);
        }
        Ok(())
    }

    /// Adds new segments at the end of the log, or at its new start, and replaces those that were
    /// moved. Returns true if anything changed.
    fn find_segments(&self, seen: &mut Seen, start: Position) -> Result<bool> {
        let Seen { scan, last_file, valid_ends, .. } = seen;
        let engine = &self.engine;
        let directories = self.directories()?;
        let acknowledged = self.acknowledged()?;
        let watermarks = self.saved_watermarks()?;
        valid_ends.acknowledged = acknowledged;
        let mut inventory = directories.inventory_again(watermarks.as_ref(), valid_ends)?;
        let known = engine.log.snapshot();
        inventory
            .faults
            .retain(|fault| !known.find(fault.found.base).is_some_and(|one| is_mirror(one)));
        drop(known);
        inventory.check_files()?;
        self.add_stand_ins(&directories, &mut inventory, start..acknowledged)?;
        inventory.segments.retain(|found| found.base < acknowledged);
        let lacks_records = watermarks.is_some_and(|saved| saved.flushed > scan.position());
        let mut end = self.known_end(scan).max(start);
        let mut changed = false;
        let lost = directories.registry().lost_positions();
        let prefixes = directories.prefixes(&inventory);
        for found in inventory.segments {
            let base = found.base;
            let prefix = prefixes.iter().find(|prefix| prefix.range.start == base).cloned();
            if let Some(Prefix { range, state: PrefixState::Offline, .. }) = &prefix
                && scan.position().max(start) < range.end
            {
                // Like a whole segment that is offline: the queues need its records first.
                break;
            }
            // The writer may have grown or ended it.
            if let Some(known) = engine.log.snapshot().find(found.base) {
                known.set_allocated_bytes(found.allocated.min(known.len_bytes()));
            }
            let old = if lacks_records && self.is_replaced(&found, last_file)? {
                engine.log.snapshot().last().cloned()
            } else {
                self.moved(&found)
            };
            if let Some(old) = old {
                engine.log.install_without(&directories.segment(found), Some(&old), prefix.clone());
                changed = true;
            } else if is_back(engine, &found, scan.position()) {
                changed |=
                    engine.log.install_without(&directories.segment(found), None, prefix.clone());
                engine.losses.count_change();
            } else if found.base <= past_lost(&lost, end) && end < found.base + found.len {
                end = found.base + found.len;
                engine.log.segments.write().push(directories.segment(found));
                changed = true;
            }
            changed |= self.follow_prefix(base, prefix);
        }
        if changed {
            *scan = Scan::new(engine.log.snapshot(), scan.position());
        }
        Ok(changed)
    }

    /// Adds the mirrors within `range` to an `inventory` that lacks a directory.
    fn add_stand_ins(
        &self,
        directories: &Directories,
        inventory: &mut Inventory,
        range: Range<Position>,
    ) -> Result<()> {
        let registry = directories.registry();
        let is_partial = registry.directories.iter().any(|row| row.is_missing());
        if !is_partial || !has_had_mirrors(&self.engine) {
            return Ok(());
        }
        reload_mirrors(&self.engine, directories)?;
        let snapshot = self.engine.log.snapshot();
        let mut mirrors = snapshot.mirrors_in(&range).to_vec();
        mirrors.retain(|one| one.file.end() <= range.end);
        // A partial mirror may lack records that were read from the file.
        mirrors.retain(|one| one.is_complete() || snapshot.find(one.file.base()).is_none());
        list_stand_ins(inventory, &registry, &mirrors, is_partial);
        Ok(())
    }

    /// Sets what the file of the known segment at `base` lacks. Returns true if that has changed.
    fn follow_prefix(&self, base: Position, prefix: Option<Prefix>) -> bool {
        let mut segments = self.engine.log.segments.write();
        let state = |prefix: &Prefix| discriminant(&prefix.state);
        let is_same = segments.prefix_at(base).map(state) == prefix.as_ref().map(state);
        if is_same || segments.find(base).is_none() {
            return false;
        }
        segments.set_prefix(base, prefix);
        self.engine.losses.count_change();
        true
    }

    /// Returns true if the file of the last segment may have been replaced by another one with the
    /// same name. Programs that copy files do this, and so does the first change to a file of a
    /// container image. Updates `checked`, the [`Seen::last_file`].
    fn is_replaced(&self, found: &SegmentLocation, checked: &mut (Position, u64)) -> Result<bool> {
        let snapshot = self.engine.log.snapshot();
        let Some(last) = snapshot.last() else { return Ok(false) };
        if last.base() != found.base {
            return Ok(false);
        }
        let inode = self.engine.disk.stat(&found.path)?.map_or(0, |stat| stat.inode);
        let before = std::mem::replace(checked, (found.base, inode));
        Ok(before != (found.base, inode))
    }

    /// Returns the known segment whose file is now in another place.
    fn moved(&self, found: &SegmentLocation) -> Option<Arc<Segment>> {
        let snapshot = self.engine.log.snapshot();
        let known = snapshot.find(found.base)?;
        let is_same = known.base() == found.base && known.len_bytes() == found.len;
        if is_same && known.path() != found.path { Some(Arc::clone(known)) } else { None }
    }

    /// Finds new segments without reading them: the first half of a refresh, for tests of races.
    pub fn list_segments(&self) -> Result<bool> {
        self.find_segments(&mut self.seen.lock(), Position::ZERO)
    }

    /// Continues the log at `start`, and each queue with the first message found after it.
    fn restart_at(&self, seen: &mut Seen, start: Position) {
        self.engine.queues.reset();
        seen.scan = Scan::new(self.engine.log.snapshot(), start);
        seen.skipped_to = Some(start);
    }

    /// Removes the segments before `start`, which the writer has deleted.
    fn follow_start(&self, start: Position) -> Result<()> {
        let engine = &self.engine;
        if start > engine.log.start() {
            engine.log.remove_before(start);
            refresh_queues(engine)?;
        }
        Ok(())
    }

    /// Calls `read`. Refreshes and calls it again if a file is missing because the writer deleted
    /// or moved it.
    pub fn with_refresh<T>(&self, read: impl Fn() -> Result<T>) -> Result<T> {
        self.release_without_thread();
        let mut start = self.engine.log.start();
        let mut knows_mirrors = false;
        loop {
            let version = self.engine.losses.version();
            let outcome = read();
            if outcome.as_ref().is_err_and(is_bad_disk)
                && !knows_mirrors
                && has_had_mirrors(&self.engine)
            {
                knows_mirrors = true;
                if self.directories().and_then(|all| reload_mirrors(&self.engine, &all)).is_ok() {
                    continue;
                }
            }
            let error = match outcome {
                Err(error) if is_replaced_file(&error) && self.follow_queue_files() => continue,
                Err(error) if error.kind() == ErrorKind::Offline => error,
                outcome => return outcome,
            };
            self.refresh()?;
            let now = self.engine.log.start();
            if now != start || version != self.engine.losses.version() {
                start = now;
                continue;
            }
            // The error names a file, unless a range of the log is missing.
            let may_be_back = error.path().is_some() || !offline_gaps(&self.engine).is_empty();
            if !may_be_back || !self.find_segments(&mut self.seen.lock(), now)? {
                return Err(error);
            }
        }
    }
}

/// Returns true if a file fills a gap before `end` whose messages the queues have.
fn is_back(engine: &Engine, found: &SegmentLocation, end: Position) -> bool {
    found.base + found.len <= end
        && !engine.log.gaps_are_lost()
        && !engine.checkpoints.built_with_gaps()
        && engine.log.snapshot().find(found.base).is_none()
        && engine.log.start() <= found.base
}

/// Returns true if `error` may mean that another file has taken the place of a known one.
fn is_replaced_file(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Offline | ErrorKind::Corrupt)
}

/// Returns true if a mirror may have what a read could not get.
fn is_bad_disk(error: &Error) -> bool {
    error.kind() == ErrorKind::Offline || is_device_error(error)
}

/// Returns the end of the lost range that contains `position`, or else `position`.
fn past_lost(lost: &[Range<Position>], position: Position) -> Position {
    match lost.get(lost.partition_point(|range| range.end <= position)) {
        Some(range) if range.start <= position => range.end,
        _ => position,
    }
}

/// Returns the inode and the length of a file, which change when it is replaced.
fn stamp(engine: &Engine, path: &Path) -> Result<Option<(u64, u64)>> {
    Ok(engine.disk.stat(path)?.map(|stat| (stat.inode, stat.len)))
}

fn end_of(view: &MessageView<'_>) -> Position {
    view.position() + u64::from(view.size())
}

/// Follows the start of the log in all queues.
fn refresh_queues(engine: &Engine) -> Result<()> {
    engine.queues.refresh(engine.log.start(), &|| {
        // During a backfill, a minimum offset is not that of the first message.
        let table = OffsetTable::read(engine.disk.as_ref(), &engine.root)?
            .filter(|table| table.backfill.is_none());
        Ok(table.map(|table| table.queues).unwrap_or_default())
    })
}
