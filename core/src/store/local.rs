//! A store whose files this process has open: starts and stops its parts.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Weak};

use spanlog_engine::base::notifier::Notifier;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::directory::{ROCKETMQ_SEGMENT_BYTES, check_present, with_reserve};
use spanlog_engine::disk::{Clock, Disk, Lock};
use spanlog_engine::engine::backfill::{advance_backfill, finish_backfill, is_backfilling};
use spanlog_engine::engine::background::{
    Next, Step, Workers, checkpoint_step, flush_step, index_step, prepare_step, probe_step,
};
use spanlog_engine::engine::losses::offline_gaps;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{ACKNOWLEDGED, LOCK, private_dir, with_remedy};
use spanlog_engine::log::begin_use;
use spanlog_engine::maintenance::cleaner::{Cleaner, Hold, clean_step};
use spanlog_engine::maintenance::loss::announce_losses;
use spanlog_engine::maintenance::mover::{Mover, move_step};
use spanlog_engine::maintenance::scrub::{Scrubber, scrub_step};
use spanlog_engine::options::{Durability, OnDamage};
use spanlog_engine::read::ReadOnlyView;
use spanlog_engine::recovery::{Gaps, Opened, Recovery, Refetch, Rewind};
use spanlog_engine::{Engine, recovery};

use crate::cursor::{AppendDeadLetter, Cursors, SavedCursors};
use crate::delay::{Parking, remove_stale_snapshot};
use crate::journal::{Claim, Journal, Snapshots};
use crate::options::Options;
use crate::replication::{Grants, Replica, can_refetch, save_lack_of_end, saved_group};
use crate::store::deleted_ids::DeletedIds;
use crate::store::ids::Ids;
use crate::store::task::Task;
use crate::store::topics::LimitedTopics;
use crate::store::writable::when_writable;

/// How often the step that delivers looks whether it may do so again.
const FOLLOWER_POLL_MS: i64 = 250;

/// The parts of an open store.
pub struct LocalStore {
    pub engine: Arc<Engine>,
    /// The file system as it was given. That of the engine may refuse changes.
    pub(crate) disk: Arc<dyn Disk>,
    /// The options with which the store was opened. The engine has those that are saved.
    pub options: Options,
    pub cursors: Arc<Cursors>,
    pub(crate) cleaner: Arc<Cleaner>,
    pub(super) mover: Arc<Mover>,
    pub(super) scrubber: Arc<Scrubber>,
    pub parking: Arc<Parking>,
    pub ids: Arc<Ids>,
    pub limited: Arc<LimitedTopics>,
    pub journal: Arc<Journal>,
    snapshots: Arc<Snapshots>,
    pub recovery: Recovery,
    /// The role of the store in its replication group.
    pub replica: Replica,
    workers: Mutex<Workers>,
    /// The background steps by task, for `Store::run`. Empty if background threads run them.
    steps: Mutex<Vec<Step>>,
    /// Follows the writing process. Only in a store opened read-only.
    pub(crate) view: Option<Arc<ReadOnlyView>>,
    /// The lock on the root directory. Released last when the store closes.
    lock: Mutex<Option<Lock>>,
}

impl LocalStore {
    /// See [`Store::open_on`](crate::Store::open_on).
    pub fn open(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
    ) -> Result<Self> {
        let can_refetch = can_refetch(disk.as_ref(), root, options);
        let mut refetch = refetch(options, can_refetch, Gaps::Fetched);
        if can_refetch && options.group.is_none() {
            // Without its leader, a standby may have the only copy of the records after the damage.
            match Self::open_with(disk, clock, root, &with_implied(options, false)?, refetch) {
                Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline) => {
                    let Some(from) = Replica::end_of_leader_gaps(disk.as_ref(), root, options)
                    else {
                        return Err(error);
                    };
                    log::warn!("the leader has to replace what is damaged: {error}");
                    refetch.from = from;
                }
                outcome => return outcome,
            }
        }
        if refetch.corrupt_records {
            match Self::open_with(disk, clock, root, &with_implied(options, false)?, refetch) {
                Err(error) if error.kind() == ErrorKind::Corrupt && !options.read_only => {
                    log::warn!("another node has to replace the end of the log: {error}");
                    // First, so that no crash leaves a shorter log that could win an election.
                    save_lack_of_end(disk.as_ref(), root)?;
                }
                Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline) => {}
                outcome => return outcome,
            }
        }
        Self::open_with(disk, clock, root, &with_implied(options, can_refetch)?, refetch)
    }

    /// Requires: the options have the values that replication implies.
    fn open_with(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
        refetch: Refetch,
    ) -> Result<Self> {
        let (mut store, rewind) =
            Self::recover_and_connect(disk, clock, root, options, None, refetch)?;
        if rewind.is_some() {
            store.close()?;
            store =
                Self::recover_and_connect(disk, clock, root, options, rewind, Refetch::NOTHING)?.0;
        }
        if !options.read_only && options.background {
            store.start_threads()?;
        } else {
            *store.steps.lock() = Task::ALL.map(|task| store.step(task)).into();
        }
        // A look at a store must work in a process that has no threads left.
        if let Some(view) = &store.view
            && let Err(error) = view.start()
        {
            log::warn!("files that the writer deletes may keep their space: {error}");
        }
        Ok(store)
    }

    /// Recovers the store and starts its replication. Also returns the rewind with which the store
    /// has to be opened again, if any.
    fn recover_and_connect(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
        rewind: Option<Rewind>,
        refetch: Refetch,
    ) -> Result<(Self, Option<Rewind>)> {
        // First, so that an invalid certificate or an occupied port creates no store.
        let network = Replica::network(options)?;
        let store = Self::recover_refetching(disk, clock, root, options, rewind, refetch)
            .map_err(with_remedy)?;
        let rewind = store.replica.start(network)?;
        Ok((store, rewind))
    }

    /// Opens the files after applying `rewind`. Starts no thread and opens no socket.
    pub fn recover(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
        rewind: Option<Rewind>,
    ) -> Result<Self> {
        let gaps = if rewind.is_some() { Gaps::Refused } else { Gaps::Fetched };
        let refetch = Refetch { gaps, ..Refetch::NOTHING };
        Self::recover_refetching(disk, clock, root, options, rewind, refetch)
    }

    /// See [`Store::give_up_end`](crate::Store::give_up_end).
    pub fn give_up_end(disk: &Arc<dyn Disk>, root: &Path, options: &Options) -> Result<()> {
        let can_refetch = can_refetch(disk.as_ref(), root, options);
        let refetch = refetch(options, can_refetch, Gaps::FetchedWithEnd);
        let options = with_implied(options, can_refetch)?;
        let clock = Arc::new(Clock::system());
        // First, so that no crash leaves a shorter log that could win an election.
        save_lack_of_end(disk.as_ref(), root)?;
        Self::recover_refetching(disk, &clock, root, &options, None, refetch).map(drop)
    }

    /// Only a member of a group fetches the gaps and the corrupt records of `refetch`.
    fn recover_refetching(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
        rewind: Option<Rewind>,
        refetch: Refetch,
    ) -> Result<Self> {
        options.validate()?;
        // Also without the options of replication, which another process may supply later.
        let has_group = saved_group(disk.as_ref(), root).is_ok_and(|group| group.is_some());
        let only_end = Refetch { from: refetch.from, ..Refetch::NOTHING };
        let refetch = if has_group { refetch } else { only_end };
        let is_member = has_group && !options.read_only;
        if is_member {
            replace_lost_watermark(disk.as_ref(), root)?;
        }
        let replaces_journal = is_member
            || options.replicates() && options.on_damage == OnDamage::Truncate
            || options.on_damage == OnDamage::Refuse && can_refetch(disk.as_ref(), root, options);
        let load = |engine: &Arc<Engine>| {
            let needs_whole_log = options.replicates() && !options.allow_offline && !is_member;
            if needs_whole_log && !offline_gaps(engine).is_empty() {
                check_present(&engine.directories().all(), "replication needs the whole log")?;
            }
            if options.replicates() {
                finish_backfill(engine)?;
            }
            let journal = Journal::open(engine, options, replaces_journal)?;
            let cursors = SavedCursors::recover(engine, &journal)?;
            Ok((journal, cursors))
        };
        let opened = recovery::open_with_gaps(
            disk,
            clock,
            root,
            &options.for_engine(),
            rewind,
            refetch,
            &load,
        )?;
        let store = Self::new(opened, disk, options);
        if options.replicates() && !options.read_only {
            store.engine.begin_change()?;
        }
        // Before anything can append, which closing the store may do too.
        store.replica.load()?;
        if !options.read_only {
            remove_stale_snapshot(&store.engine)?;
            // A record that was skipped may be an end, and may yet be healed.
            if !store.recovery.was_clean && store.recovery.skipped.is_empty() {
                store.parking.note_crash();
            }
            store.engine.log().save_watermarks(false)?;
            store.engine.directories().reserve().refill();
            begin_use(store.engine.log());
        }
        store.journal.bound_calls();
        announce_losses(&store.engine);
        for skipped in &store.recovery.skipped {
            store.engine.log().damage().suspect(skipped.range.clone());
        }
        Ok(store)
    }

    fn new(
        opened: Opened<(Arc<Journal>, SavedCursors)>,
        disk: &Arc<dyn Disk>,
        options: &Options,
    ) -> Self {
        let Opened { engine, loaded: (journal, saved_cursors), recovery, lock } = opened;
        let parking = Arc::new(Parking::new(&engine, options.deliver));
        let deleted_ids = Arc::new(DeletedIds::new(&engine, &journal));
        let grants = Arc::new(Grants::new(&engine));
        let snapshots = Arc::new(Snapshots::new(&journal));
        let mut cursors = None;
        let mut limited = None;
        // Dead letters need the cleaner, which needs the cursors.
        let cleaner = Arc::new_cyclic(|cleaner| {
            let append = append_dead_letter(&engine, cleaner);
            let parked = Arc::clone(&parking);
            let count_delayed = Box::new(move || parked.lock().count_delayed());
            let new = Cursors::new(&engine, saved_cursors, append, count_delayed);
            let cursors = cursors.insert(Arc::new(new));
            let limited = limited.insert(Arc::new(LimitedTopics::new(&engine, &journal, cursors)));
            // In this order, a message that is delivered in between is held by one of the two.
            let holds: Vec<Arc<dyn Hold>> = vec![
                parking.clone(),
                cursors.clone(),
                journal.clone(),
                deleted_ids.clone(),
                snapshots.clone(),
                limited.clone(),
                grants.clone(),
            ];
            Cleaner::new(&engine, holds)
        });
        let cursors = cursors.expect("created with the cleaner");
        let limited = limited.expect("created with the cleaner");
        deleted_ids.keep_room();
        let ids = Arc::new(Ids::new(&engine, deleted_ids));
        let set_fenced = set_fenced(&parking, &cursors, &ids, &limited);
        Self {
            replica: Replica::new(&cleaner, grants, &engine, &journal, options, set_fenced),
            cleaner,
            mover: Arc::new(Mover::new(&engine)),
            scrubber: Arc::new(Scrubber::new(&engine)),
            workers: Mutex::new(Workers::new(engine.root(), engine.clock(), engine.log().status())),
            steps: Mutex::default(),
            view: engine.options().read_only.then(|| Arc::new(ReadOnlyView::new(&engine))),
            lock: Mutex::new(lock),
            disk: Arc::clone(disk),
            options: options.in_effect(engine.options()),
            recovery,
            parking,
            ids,
            limited,
            cursors,
            snapshots,
            journal,
            engine,
        }
    }

    /// Starts to run the background steps.
    fn start_threads(&self) -> Result<()> {
        assert!(!self.options.read_only, "a read-only store runs no tasks");
        let mut workers = self.workers.lock();
        for task in Task::ALL {
            let engine = Arc::clone(&self.engine);
            let mover = Arc::clone(&self.mover);
            let only_polls = move || match task {
                Task::Flush => engine.log().flushed() == engine.log().appended(),
                Task::Checkpoint => true,
                Task::Probe => engine.has_calm_disks(),
                Task::Move => mover.is_idle(),
                Task::Index | Task::Clean | Task::Prepare | Task::Deliver | Task::Scrub => false,
            };
            workers.add(task.name(), self.notifier(task), self.step(task), only_polls);
        }
        workers.start()
    }

    /// See [`Store::run`](crate::Store::run).
    pub fn run(&self, task: Task) -> Result<Next> {
        let mut steps = self.steps.lock();
        // Checked under the lock: the store may have been closed while this thread waited for it.
        self.engine.check_writable()?;
        if self.engine.options().background {
            let text = "cannot run a background task: the store was opened with background threads";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        assert_eq!(steps.len(), Task::ALL.len(), "without threads, each task has a step");
        steps[task as usize](self.engine.clock().now_ms())
    }

    /// Creates the step that does the work of `task`.
    pub(super) fn step(&self, task: Task) -> Step {
        let engine = Arc::clone(&self.engine);
        match task {
            Task::Flush => {
                let journal = Arc::clone(&self.journal);
                let cursors = Arc::clone(&self.cursors);
                let ids = Arc::clone(&self.ids);
                let mut flush = flush_step(engine);
                Box::new(move |now_ms| {
                    cursors.save_clock_step();
                    cursors.reserve_room();
                    ids.reserve_room();
                    journal.step(now_ms);
                    // Cleaning and healing write checkpoints too.
                    journal.flush_after_roll();
                    flush(now_ms)
                })
            }
            Task::Index => index_step(engine),
            Task::Checkpoint => {
                let cleaner = Arc::clone(&self.cleaner);
                let snapshots = Arc::clone(&self.snapshots);
                let journal = Arc::clone(&self.journal);
                let parking = Arc::clone(&self.parking);
                let parked = Arc::clone(&self.parking);
                let mut checkpoint =
                    checkpoint_step(engine, move || parked.save_before_checkpoint());
                Box::new(move |now_ms| {
                    cleaner.note_clock_step();
                    snapshots.step();
                    journal.flush_after_roll();
                    let next = checkpoint(now_ms);
                    parking.save_after_pause();
                    next
                })
            }
            Task::Probe => {
                let cursors = Arc::clone(&self.cursors);
                let mover = Arc::clone(&self.mover);
                let mut seen = engine.losses_version();
                let mut probe = probe_step(Arc::clone(&engine));
                Box::new(move |now_ms| {
                    let next = probe(now_ms);
                    mover.wake_for_mirrors();
                    let version = engine.losses_version();
                    // Messages that consumers have skipped may be readable again.
                    if seen != version && cursors.try_wake_all() {
                        seen = version;
                    }
                    next
                })
            }
            Task::Clean => {
                self.with_reload(self.with_expiry(clean_step(Arc::clone(&self.cleaner))))
            }
            Task::Prepare => prepare_step(engine),
            Task::Scrub => scrub_step(Arc::clone(&self.scrubber)),
            Task::Deliver => {
                let cleaner = Arc::clone(&self.cleaner);
                let mut deliver = self.parking.step();
                Box::new(move |now_ms| {
                    if engine.log().acks().lacks_followers() || is_unused_backup(&engine) {
                        return Ok(Next::At(now_ms + FOLLOWER_POLL_MS));
                    }
                    cleaner.with_room(|| deliver(now_ms))
                })
            }
            Task::Move => {
                let mut move_segments = move_step(Arc::clone(&self.mover));
                Box::new(move |now_ms| {
                    let next = move_segments(now_ms)?;
                    match advance_backfill(&engine) {
                        Ok(()) if is_backfilling(&engine) => return Ok(Next::Again),
                        Ok(()) => {}
                        Err(error) => log::debug!("cannot index the older messages yet: {error}"),
                    }
                    Ok(next)
                })
            }
        }
    }

    /// Returns the notifier that wakes the step of `task`.
    pub(super) fn notifier(&self, task: Task) -> &Arc<Notifier> {
        let notifiers = self.engine.notifiers();
        match task {
            Task::Flush => &notifiers.flush,
            Task::Index => &notifiers.index,
            Task::Checkpoint => &notifiers.checkpoint,
            Task::Probe => &notifiers.probe,
            Task::Clean => &notifiers.clean,
            Task::Prepare => &notifiers.prepare,
            Task::Deliver => self.parking.notifier(),
            Task::Move => &self.mover.notifier,
            Task::Scrub => &notifiers.scrub,
        }
    }

    /// See [`Store::close`](crate::Store::close).
    pub fn close(&self) -> Result<()> {
        let mut lock = self.lock.lock();
        if !self.engine.close() {
            return Ok(());
        }
        self.replica.stop();
        self.workers.lock().stop();
        // Wait for a step that a caller is running.
        drop(self.steps.lock());
        if let Some(view) = &self.view {
            view.stop();
        }
        self.mover.close();
        self.scrubber.close();
        self.cleaner.close();
        self.cleaner.note_clock_step();
        self.cursors.save_clock_step();
        // Closing shortens the journal, so it should have no room that is no longer needed.
        self.cursors.release_room();
        if self.journal.reserved(Claim::Ids) > 0 {
            self.ids.reserve_room();
        }
        if self.journal.reserved(Claim::Moves) > 0
            && let Err(error) = self.journal.resize()
        {
            log::debug!("cannot reserve room for the places of moved jobs: {error}");
        }
        self.snapshots.close();
        let handed_over = self.parking.lock().close();
        // Wait for a change of directories that began before the store was closed.
        let locks = self.engine.directories().close();
        let is_recovered = !self.journal.needs_recovery();
        let save = || self.journal.close().map(|()| is_recovered);
        let outcome = self.engine.shut_down(self.recovery.was_clean, save);
        drop(locks);
        *lock = None;
        outcome.and(handed_over)
    }
}

impl fmt::Debug for LocalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("root", &self.engine.root())
            .field("appended", &self.engine.log().appended())
            .field("closed", &self.engine.is_closed())
            .finish_non_exhaustive()
    }
}

impl Drop for LocalStore {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            log::warn!("the store was not closed cleanly: {error}");
        }
    }
}

/// Returns true if a delivery would end the updates of a backup that was merely opened.
fn is_unused_backup(engine: &Engine) -> bool {
    engine.lineage().is_backup() && !engine.waiting().has_waiters()
}

/// Without its file, all records would count as acknowledged. With an empty one, none does.
fn replace_lost_watermark(disk: &dyn Disk, root: &Path) -> Result<()> {
    let path = private_dir(root).join(ACKNOWLEDGED);
    if disk.stat(&path)?.is_some() {
        return Ok(());
    }
    let _lock = disk.lock(&root.join(LOCK))?;
    with_reserve(disk, root, || disk.replace(&path, b""))
}

/// Returns what other nodes supply. Requires: `options` are still those of the caller, whose choice
/// of `on_damage` takes precedence.
fn refetch(options: &Options, can_refetch: bool, gaps: Gaps) -> Refetch {
    let is_member = can_refetch && options.group.is_some();
    let corrupt_records = is_member && options.on_damage == OnDamage::Refuse;
    Refetch { gaps, corrupt_records, ..Refetch::NOTHING }
}

/// Returns the options with the values that replication implies.
fn with_implied(options: &Options, can_refetch: bool) -> Result<Options> {
    if options.replicates() && !options.background {
        let text = "option background is false: it must be true for replication";
        return Err(Error::new(ErrorKind::Invalid, text));
    }
    let mut options = options.clone();
    if options.min_followers > 0 || options.group.is_some() && !options.read_only {
        options = options.durability(Durability::Group);
        options.given.require("durability");
    }
    if can_refetch && options.on_damage == OnDamage::Refuse {
        // The rest is fetched again.
        options.on_damage = OnDamage::Truncate;
    }
    if options.master.is_some() && options.segment_size == 0 {
        options.segment_size = ROCKETMQ_SEGMENT_BYTES;
    }
    Ok(options)
}

/// Returns the function with which replication changes the role of the store.
fn set_fenced(
    parking: &Arc<Parking>,
    cursors: &Arc<Cursors>,
    ids: &Arc<Ids>,
    limited: &Arc<LimitedTopics>,
) -> impl Fn(bool) + Send + Sync + use<> {
    let parking = Arc::clone(parking);
    let cursors = Arc::clone(cursors);
    let ids = Arc::clone(ids);
    let limited = Arc::clone(limited);
    move |is_fenced| {
        if !is_fenced && let Err(error) = cursors.reload() {
            log::warn!("cannot load the cursors of the old leader: {error}");
        }
        if !is_fenced {
            limited.reload();
        }
        parking.set_fenced(is_fenced);
        // A forced promotion, or a disk, may have lost messages that the cursors have passed.
        if !is_fenced && let Err(error) = cursors.truncate() {
            log::warn!("cannot limit the cursors to their queues: {error}");
        }
        ids.reset();
        cursors.wake_all();
    }
}

/// Returns the function with which cursors append dead letters.
fn append_dead_letter(engine: &Arc<Engine>, cleaner: &Weak<Cleaner>) -> AppendDeadLetter {
    let engine = Arc::clone(engine);
    let cleaner = Weak::clone(cleaner);
    Box::new(move |message, original| {
        let cleaner = cleaner.upgrade();
        engine.check_open()?;
        if engine.lineage().is_backup() {
            return Err(Error::new(ErrorKind::Invalid, "a backup writes no dead letters"));
        }
        let cleaner = cleaner.expect("a store is closed before it is dropped");
        let term = engine.log().acks().term();
        let receipt = when_writable(&engine, &cleaner, || engine.write_ending(message, original))?;
        engine.complete(term, receipt.position..receipt.end, false)
    })
}
