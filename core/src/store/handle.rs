//! [`Store`], the handle of an open store.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, mem};

use crate::base::sync::Mutex;
use crate::base::watermark::Published;
use crate::cleaner::{Cleaner, clean_step};
use crate::cursor::CursorRegistry;
use crate::disk::{Clock, Disk, Lock, OsDisk};
use crate::error::{Error, ErrorKind, Result};
use crate::layout::ABORT;
use crate::options::Options;
use crate::read::Follower;
use crate::recovery::{self, Opened, Recovery};
use crate::retention::CleanPlan;
use crate::segment::SegmentList;
use crate::state::HostState;
use crate::tasks::{Engine, Next, Step, Task, Workers, checkpoint_step, flush_step, prepare_step};

/// An open store.
///
/// All methods may be called from any thread at the same time. Appends are serialized internally;
/// reads do not wait for them.
///
/// Dropping the handle closes the store and only logs errors. Call [`Store::close`] to receive
/// them.
///
/// ```
/// use spanlog::{Message, Options, ReadLimits, Store};
/// let dir = tempfile::tempdir().unwrap();
/// let store = Store::open(dir.path(), Options::new().segment_size(1 << 20))?;
/// let receipt = store.append(&Message::new("orders", 0, b"first"))?;
/// let batch = store.read("orders", 0, receipt.queue_offset, ReadLimits::default())?;
/// assert_eq!(&*batch.iter().next().unwrap().decode()?.body()?, b"first");
/// store.close()?;
/// # Ok::<(), spanlog::Error>(())
/// ```
pub struct Store {
    pub(super) engine: Arc<Engine>,
    pub(super) cursors: Arc<CursorRegistry>,
    pub(super) cleaner: Arc<Cleaner>,
    /// The state of the host. Its lock is also held while a topic is deleted.
    pub(super) state: Mutex<HostState>,
    pub(super) recovery: Recovery,
    workers: Mutex<Workers>,
    /// The background steps by task, for [`Store::run`]. Empty if background threads run them.
    steps: Mutex<Vec<Step>>,
    /// Follows the writing process. Only in a store opened read-only.
    pub(super) follower: Option<Arc<Follower>>,
    /// The lock on the root directory. Released last when the store closes.
    lock: Mutex<Option<Lock>>,
}

impl Store {
    /// Opens the store at `root`, or creates it.
    ///
    /// If `options` name no directories, the store uses the ones it already has; a new store gets
    /// `<root>/commitlog`. A store that was not closed cleanly is recovered first: see
    /// [`Store::recovery`].
    ///
    /// # Errors
    /// - `Invalid`: an option is out of range, a directory cannot be used, or no store exists and
    ///   the options do not allow creating one.
    /// - `Locked`: another process or another handle has the store open for writing.
    /// - `Offline`: a directory or a part of the log is missing, and `allow_offline` is not set.
    /// - `Foreign`: a directory belongs to another store.
    /// - `Version`: the store was written by a later release of spanlog.
    /// - `Corrupt`: the log is corrupt before its end, and `on_damage` is [`OnDamage::Refuse`].
    /// - `Io`, `Full`: an operation of the file system failed.
    ///
    /// A failed open changes no record and keeps no lock.
    ///
    /// [`OnDamage::Refuse`]: crate::OnDamage::Refuse
    pub fn open(root: impl AsRef<Path>, options: Options) -> Result<Self> {
        Self::open_on(Arc::new(OsDisk::new()), Arc::new(Clock::system()), root, options)
    }

    /// Like [`Store::open`], with the given disk and clock in place of the operating system's.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub fn open_on(
        disk: Arc<dyn Disk>,
        clock: Arc<Clock>,
        root: impl AsRef<Path>,
        options: Options,
    ) -> Result<Self> {
        let opened = recovery::open(&disk, &clock, root.as_ref(), &options)?;
        let store = Self::new(opened);
        if !store.engine.options.read_only {
            store.engine.log.save_watermarks(false)?;
            store.engine.directories.refill_reserve();
            if store.engine.options.background {
                store.start_threads()?;
            }
        }
        Ok(store)
    }

    fn new(opened: Opened) -> Self {
        let Opened { engine, cursors, recovery, lock } = opened;
        let cursors = Arc::new(cursors);
        let cleaner = Arc::new(Cleaner::new(Arc::clone(&engine), Arc::clone(&cursors)));
        Self {
            recovery,
            workers: Mutex::new(Workers::new(&engine.root, &engine.clock, engine.log.poison())),
            steps: Mutex::new(Task::ALL.map(|task| new_step(task, &engine, &cleaner)).into()),
            follower: engine.options.read_only.then(|| Arc::new(Follower::new(&engine))),
            lock: Mutex::new(lock),
            cursors,
            cleaner,
            state: Mutex::default(),
            engine,
        }
    }

    /// Starts a thread for each background step.
    fn start_threads(&self) -> Result<()> {
        let steps = mem::take(&mut *self.steps.lock());
        let mut workers = self.workers.lock();
        let mut rows = Task::ALL.into_iter().zip(steps);
        rows.try_for_each(|(task, step)| {
            workers.spawn(task.name(), self.engine.notifier(task), step)
        })
    }

    /// Runs one step of background work and returns when to run it again. For stores opened with
    /// `background: false`.
    ///
    /// # Errors
    /// `Invalid` if the store has background threads or was opened read-only; `Closed` if the store
    /// was closed. Otherwise the error of the step, which may be run again.
    pub fn run(&self, task: Task) -> Result<Next> {
        let mut steps = self.steps.lock();
        // Checked under the lock: the store may have been closed while this thread waited for it.
        self.engine.check_writable()?;
        if self.engine.options.background {
            let text = "cannot run a background task: the store was opened with background threads";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        steps[task as usize](self.engine.clock.now_ms())
    }

    /// Waits until all messages appended before the call are in their consume queues. Functions
    /// that read messages do this themselves.
    ///
    /// # Errors
    /// `Corrupt`, `Offline` or `Io` if a record cannot be read for indexing; `Closed` if the store
    /// was closed. With group durability also the errors of [`Store::flush`].
    pub fn wait_indexed(&self) -> Result<()> {
        self.engine.check_open()?;
        self.engine.flush_and_index_to(self.engine.log.appended())
    }

    /// Waits until the key index contains all messages that can be read from their queues. Lookups
    /// by key do not need this: they read unindexed messages from the log.
    ///
    /// # Errors
    /// `Io` or `Full` if the index cannot be written; `Closed` if the store was closed.
    pub fn wait_keys_indexed(&self) -> Result<()> {
        self.engine.check_open()?;
        self.engine.wait_keys_indexed()
    }

    /// Makes all messages appended before the call durable.
    ///
    /// # Errors
    /// - `Io`, `Full`: the flush failed. The store then accepts no more appends and must be
    ///   reopened, unless the process only lacked a resource such as file descriptors: then call
    ///   again.
    /// - `Poisoned`: an earlier flush failed.
    /// - `Closed`: the store was closed.
    pub fn flush(&self) -> Result<()> {
        self.engine.check_open()?;
        self.engine.log.flush_to(self.engine.log.appended())
    }

    /// Requests a round of cleaning now. It deletes expired segments regardless of `delete_hours`.
    ///
    /// Returns immediately. The background step [`Task::Clean`] deletes the segments.
    ///
    /// # Errors
    /// `Invalid` if the store was opened read-only; `Closed` if the store was closed.
    pub fn clean_now(&self) -> Result<()> {
        self.engine.check_writable()?;
        self.cleaner.request();
        Ok(())
    }

    /// Returns the decision that a round of cleaning would make about each segment now. Deletes
    /// nothing.
    ///
    /// `manual` plans a round requested with [`Store::clean_now`] rather than a scheduled one.
    ///
    /// # Errors
    /// `Closed` if the store was closed.
    pub fn plan_clean(&self, manual: bool) -> Result<CleanPlan> {
        self.engine.check_open()?;
        if self.engine.options.read_only || !self.engine.options.background {
            self.engine.directories.probe();
        }
        Ok(self.cleaner.plan(self.engine.clock.now_ms(), manual))
    }

    /// Returns the result of recovery when the store was opened.
    #[must_use]
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    /// Returns the store's root directory.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.engine.root
    }

    /// Returns the part of the log that readers may see.
    pub(crate) fn visible(&self) -> Published {
        self.engine.log.visible()
    }

    /// Returns the current segments of the log.
    pub(crate) fn snapshot(&self) -> SegmentList {
        self.engine.log.snapshot()
    }

    pub(crate) fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.engine.disk)
    }

    /// Returns the options in effect. File lengths are those of the existing files, which may
    /// differ from the ones requested.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.engine.options
    }

    /// Closes the store after making everything durable, so that neither spanlog nor RocketMQ needs
    /// to recover it at the next open.
    ///
    /// Batches and slices stay valid. Waiting threads return with `Closed`. Closing a closed store
    /// does nothing; a concurrent second call returns when the first one is done.
    ///
    /// Afterwards the store has no open or mapped files except those that batches and slices use,
    /// so its file systems can be unmounted even if the handle, cursors or watches still exist.
    ///
    /// # Errors
    /// `Io`, `Full`, `Poisoned` or `Corrupt` if the store could not be closed cleanly. It is closed
    /// nevertheless, and the next open recovers it.
    pub fn close(&self) -> Result<()> {
        let mut lock = self.lock.lock();
        if !self.engine.close() {
            return Ok(());
        }
        self.workers.lock().stop();
        // Wait for a step that a caller is running.
        drop(self.steps.lock());
        self.follower.iter().for_each(|follower| follower.stop());
        self.cleaner.wait_for_deletion();
        self.close_state();
        // Wait for a change of directories that began before the store was closed.
        let locks = self.engine.directories.close();
        let outcome = if self.engine.options.read_only { Ok(()) } else { self.close_cleanly() };
        self.close_files();
        drop(locks);
        *lock = None;
        outcome
    }

    /// A failure loses nothing: each change was made durable before it was acknowledged.
    fn close_state(&self) {
        if !self.engine.options.read_only
            && let Err(error) = self.state.lock().close(&self.engine)
        {
            log::warn!("cannot write the second copy of the state: {error}");
        }
    }

    fn close_files(&self) {
        let engine = &self.engine;
        engine.log.close_files();
        engine.keys.close_files();
        engine.budget.close();
    }

    /// Makes everything durable and marks the store as closed cleanly.
    fn close_cleanly(&self) -> Result<()> {
        let engine = &self.engine;
        // Waits for running appends, and accepts no more.
        engine.log.seal();
        let target = engine.log.appended();
        engine.log.flush_to(target)?;
        engine.index_to(target)?;
        engine.queues.raise_min(engine.log.start())?;
        if let Err(error) = engine.wait_keys_indexed() {
            log::warn!("the key index is incomplete: {error}");
        }
        // An empty last segment was not flushed, so make its file name durable here.
        engine.sync_last_name()?;
        self.cursors.close()?;
        engine.write_checkpoint(true)?;
        if engine.log.no_appends.is_some() && !self.recovery.was_clean {
            // The log must be recovered once its end is back online.
            return Ok(());
        }
        if engine.queues.unpublished() > 0 {
            // Some index entries could not be written. RocketMQ only rebuilds them after a crash.
            return Ok(());
        }
        let abort = engine.root.join(ABORT);
        engine.disk.remove(&abort)?;
        engine.disk.sync_dir(&engine.root)?;
        // Refill the reserve: the next open needs an inode.
        engine.directories.refill_reserve();
        Ok(())
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("root", &self.engine.root)
            .field("appended", &self.engine.log.appended())
            .field("closed", &self.engine.is_closed())
            .finish_non_exhaustive()
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            log::warn!("the store was not closed cleanly: {error}");
        }
    }
}

/// Creates the step that does the work of `task`.
fn new_step(task: Task, engine: &Arc<Engine>, cleaner: &Arc<Cleaner>) -> Step {
    let engine = Arc::clone(engine);
    match task {
        Task::Flush => flush_step(engine),
        Task::Index => Box::new(move |now_ms| engine.run_index_step(now_ms)),
        Task::Checkpoint => checkpoint_step(engine),
        // On a timer of its own, so that slow deletions do not delay it.
        Task::Probe => {
            Box::new(move |now_ms| Ok(Next::At(now_ms.saturating_add_unsigned(engine.probe()))))
        }
        Task::Clean => clean_step(Arc::clone(cleaner)),
        Task::Prepare => prepare_step(engine),
    }
}
