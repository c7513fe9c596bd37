//! [`Store`], the handle of an open store.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::{OptionChange, undoing_creation};
use spanlog_engine::disk::{Clock, Disk, OsDisk};
use spanlog_engine::engine::background::Next;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::{Origin, Table};
use spanlog_engine::recovery::{Recovery, Rewind};

use crate::handle::backend::Backend::{self, Local, Remote};
use crate::handle::per_process::PerProcess;
use crate::options::{Options, check_shared, share_as_saved, with_saved};
use crate::replication::saved_group;
use crate::sharing::{RemoteStore, Request, SentOptions};
use crate::store::{LocalStore, Task, destroy, discard_log};

/// An open store.
///
/// All methods may be called from any thread at the same time. Appends are serialized internally;
/// reads do not wait for them.
///
/// With the option [`shared`](Options::shared), any number of processes can open the store. One is
/// the owner, and executes the calls of the others. When it ends, another one takes over. Every
/// call of a client can therefore also fail with `Unresponsive`, if the owner does not answer
/// within [`owner_timeout`](Options::owner_timeout), or with the errors of [`Store::open`], if the
/// takeover fails.
///
/// After a `fork`, the child can use the handles of a shared store, including its cursors and
/// watches: it becomes another client. Without `shared`, its calls fail with `Closed`. Closing or
/// dropping a handle in the child does not affect the parent.
///
/// Cloning the handle is cheap. Dropping the last clone closes the store and only logs errors.
/// [`Store::close`] returns them, and closes the store for all clones.
///
/// ```
/// use spanlog::{Message, Options, Store};
/// let dir = tempfile::tempdir().unwrap();
/// let store = Store::open(dir.path(), Options::new())?;
/// let receipt = store.append(&Message::new("orders", 0, b"first"))?;
/// for message in store.messages("orders", 0, receipt.queue_offset) {
///     assert_eq!(message?.body(), b"first");
/// }
/// store.close()?;
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Store(pub(super) Arc<PerProcess<StoreBackend>>);

pub(super) type StoreBackend = Backend<LocalStore, RemoteStore>;

impl StoreBackend {
    /// Returns the implementation. That of a shared store is local once this handle is the owner.
    #[inline]
    pub(super) fn current(&self) -> Backend<&LocalStore, &RemoteStore> {
        match self {
            Local(store) => Local(store),
            Remote(remote) => match remote.client.owned() {
                Some(store) => Local(store),
                None => Remote(remote),
            },
        }
    }

    /// `is_inherited` is true if the parent process has already opened the store.
    fn open(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
        is_inherited: bool,
    ) -> Result<Self> {
        if !options.shared || options.read_only {
            return LocalStore::open(disk, clock, root, options).map(Local);
        }
        RemoteStore::open(disk, clock, root, options, is_inherited).map(Remote)
    }

    fn root(&self) -> &Path {
        match self {
            Local(store) => store.engine.root(),
            Remote(remote) => &remote.client.root,
        }
    }
}

impl Store {
    /// Opens the store at `root`, or creates it.
    ///
    /// If `options` name no directories, the store uses the ones it already has; a new store gets
    /// `<root>/commitlog`. A store that was not closed cleanly is recovered first: see
    /// [`Store::recovery`].
    ///
    /// Saved options that are not given stay as they are. Those that are given are changed as by
    /// [`Store::configure`], except in a read-only store, where they apply only to this handle.
    ///
    /// # Errors
    /// - `Invalid`: an option is out of range, a directory cannot be used, or no store exists and
    ///   the options do not allow creating one.
    /// - `Locked`: another process or another handle has the store open for writing, and does not
    ///   share it.
    /// - `Offline`: a needed directory or segment is missing, and `allow_offline` is not set.
    /// - `Foreign`: a directory belongs to another store.
    /// - `Version`: the store was written by a later release of spanlog.
    /// - `Corrupt`: the log is corrupt before its end, and `on_damage` is [`OnDamage::Refuse`].
    /// - `Io`, `Full`: an operation of the file system failed.
    ///
    /// A failed open changes no record and keeps no lock.
    ///
    /// [`OnDamage::Refuse`]: crate::config::OnDamage::Refuse
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let [root, first, second] = ["root", "a", "b"].map(|name| dir.path().join(name));
    /// let week = Duration::from_secs(7 * 24 * 3600);
    /// let store = Store::open(root,
    /// Options::new().directory(first).directory(second).retention(week))?;
    /// assert_eq!(store.disks()?.len(), 2);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn open(root: impl AsRef<Path>, options: Options) -> Result<Self> {
        // Any process can become the owner, so none can be left to run the tasks.
        check_shared(options.shared && !options.read_only, options.background)?;
        Self::open_on(Arc::new(OsDisk::for_store(&root)?), Arc::new(Clock::system()), root, options)
    }

    /// Like [`Store::open`], with the given disk and clock. The real file system is
    /// [`OsDisk::for_store`].
    ///
    /// A shared store may be opened without background threads here. The caller then has to know
    /// which process is the owner, and [run](Store::run) the tasks there.
    ///
    /// # Errors
    /// As [`Store::open`].
    #[doc(hidden)]
    pub fn open_on(
        disk: Arc<dyn Disk>,
        clock: Arc<Clock>,
        root: impl AsRef<Path>,
        mut options: Options,
    ) -> Result<Self> {
        if options.background || options.read_only {
            share_as_saved(disk.as_ref(), root.as_ref(), &mut options);
        }
        let open = || StoreBackend::open(&disk, &clock, root.as_ref(), &options, false);
        let opened = if options.read_only {
            open()?
        } else {
            undoing_creation(disk.as_ref(), root.as_ref(), &options.directories, open)?
        };
        if !options.shared {
            return Ok(Self(Arc::new(PerProcess::new(opened))));
        }
        // The path is absolute, because a child may change its working directory.
        let root = opened.root().to_owned();
        let reopen = move || StoreBackend::open(&disk, &clock, &root, &options, true);
        Ok(Self(Arc::new(PerProcess::shared(opened, reopen))))
    }

    /// Returns the implementation for this process.
    #[inline]
    pub(crate) fn backend(&self) -> Result<Backend<&LocalStore, &RemoteStore>> {
        self.0.get().map(StoreBackend::current)
    }

    /// Returns true if the store was opened as a shared one.
    pub(crate) fn is_shared(&self) -> bool {
        !matches!(self.0.first(), Local(store) if !store.options.shared)
    }

    /// Returns the local implementation, for the few operations that clients cannot request.
    pub(crate) fn local(&self) -> Result<&LocalStore> {
        match self.backend()? {
            Local(store) => Ok(store),
            Remote(_) => {
                let text = "the operation is not available to a client of a shared store";
                Err(Error::new(ErrorKind::Invalid, text).at(self.root()))
            }
        }
    }

    /// Runs one step of background work and returns when to run it again. For stores opened with
    /// `background: false`.
    ///
    /// # Errors
    /// `Invalid` if the store has background threads or was opened read-only; `Closed` if the store
    /// was closed. Otherwise the error of the step, which may be run again.
    pub fn run(&self, task: Task) -> Result<Next> {
        self.local()?.run(task)
    }

    /// Returns the result of recovery when the store was opened.
    #[must_use]
    pub fn recovery(&self) -> &Recovery {
        match self.0.first() {
            Local(store) => &store.recovery,
            Remote(remote) => &remote.recovery,
        }
    }

    /// Returns the store's root directory.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.0.first().root()
    }

    /// Returns the options in force: the saved ones as they are now, and those of this opening.
    /// File lengths are those of the existing files, which may differ from the ones requested.
    #[must_use]
    pub fn options(&self) -> Options {
        let options = match self.0.existing().map(StoreBackend::current) {
            Some(Local(store)) => store.options_in_force(),
            Some(Remote(remote)) => remote.options_in_force(),
            // A forked child must not take the locks of its parent.
            None => match self.0.first() {
                Local(store) => {
                    with_saved(store.engine.disk().as_ref(), self.root(), &store.options)
                }
                Remote(remote) => remote.options_in_force(),
            },
        };
        options.marked_in_force()
    }

    /// Changes saved options, durably and for all processes. Those that are not given stay as they
    /// are.
    ///
    /// The options change together or not at all. Then the given directories get their roles and
    /// thresholds, and those that are new are added. Once this returns, no segment is deleted by
    /// the old options. It works on a full disk.
    ///
    /// `changes` can be an edited result of [`Store::options`]. The values that differ from those
    /// now in force count as given then.
    ///
    /// # Errors
    /// - `Invalid`: a value is invalid, an option that is not saved would change, or the store was
    ///   opened read-only.
    /// - `Io`, `Full`: the change cannot be saved. [`Store::options`] shows what is in force.
    /// - `NotLeader`, `Unreplicated`: as for an append, if the option is one of a group.
    /// - Any error of [`Store::add_directory`] or [`Store::set_role`].
    ///
    /// # Examples
    /// ```
    /// # use spanlog::{Options, Store};
    /// # let dir = tempfile::tempdir().unwrap();
    /// let store = Store::open(dir.path(), Options::new())?;
    /// store.configure(&Options::parse(["retention=30d", "thresholds=force:80%"])?)?;
    /// store.close()?;
    /// let store = Store::open(dir.path(), Options::new())?;
    /// assert_eq!(store.options().get("retention").unwrap(), "30d");
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn configure(&self, changes: &Options) -> Result<Vec<OptionChange>> {
        let backend = self.backend()?;
        let changes = &changes.changes_from(&self.options())?;
        match backend {
            Local(store) => store.configure(changes, Origin::Configuration),
            Remote(remote) => {
                let changes = Box::new(SentOptions::new(changes, |_| true)?);
                let made = remote.call(Request::Configure(changes))?;
                remote.log_threshold_warning();
                Ok(made)
            }
        }
    }

    /// Returns the directories that a RocketMQ broker loads as consume queues.
    #[doc(hidden)]
    pub fn queue_directories(&self) -> Result<Vec<PathBuf>> {
        self.local()?.engine.queues().broker_directories()
    }

    /// Replaces a file in the root that belongs to a RocketMQ broker. Like any change of the
    /// store's own files, this fails if the root was deleted or replaced.
    #[doc(hidden)]
    pub fn replace_broker_file(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        let engine = &self.local()?.engine;
        engine.disk().replace(&engine.root().join(path), bytes)
    }

    /// Returns true if an append may wait for its flush, or for the owner of a shared store. Unlike
    /// [`Store::options`], this is fast enough for each append.
    #[doc(hidden)]
    #[must_use]
    pub fn may_wait_for_flush(&self) -> bool {
        !matches!(self.backend(), Ok(Local(store)) if !store.engine.is_group_durable())
    }

    /// Returns true if any call may have to wait until a disk that hangs is given up.
    #[doc(hidden)]
    #[must_use]
    pub fn may_wait_for_failover(&self) -> bool {
        !matches!(self.backend(), Ok(Local(store)) if !store.engine.directories().may_time_out())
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
        match self.0.close() {
            Some(Local(store)) => store.close(),
            Some(Remote(remote)) => remote.close(),
            None => Ok(()),
        }
    }

    /// Deletes the store at `root`: its segments, consume queues, indexes and metadata, in all
    /// directories that `options` name or the store has registered.
    ///
    /// Other files are kept, and so are the directories that contain them. RocketMQ's `config`
    /// directory is kept too. If the deletion is interrupted, call this again to finish it.
    ///
    /// # Errors
    /// - `Invalid`: no store exists at `root`.
    /// - `Locked`: the store is open, or one of its directories is in use.
    /// - `Offline`: a directory is offline, so its segments cannot be deleted.
    /// - `Foreign`: `root` is a copy of a store, and a directory belongs to the original.
    /// - `Io`: a file cannot be deleted.
    pub fn destroy(root: impl AsRef<Path>, options: &Options) -> Result<()> {
        Self::destroy_on(Arc::new(OsDisk::for_store(&root)?), root, options)
    }

    /// Like [`Store::destroy`], with the given disk in place of the operating system's.
    ///
    /// # Errors
    /// As [`Store::destroy`].
    #[doc(hidden)]
    pub fn destroy_on(
        disk: Arc<dyn Disk>,
        root: impl AsRef<Path>,
        options: &Options,
    ) -> Result<()> {
        destroy(disk.as_ref(), root.as_ref(), options)
    }

    /// Returns the id of the group whose log the closed store at `root` has, if any, and the
    /// last epoch that it has copied. This also works if the store is too damaged to open.
    ///
    /// # Errors
    /// `Corrupt`, `Version` or `Io` if the file with the id cannot be used.
    #[doc(hidden)]
    pub fn saved_group(disk: &dyn Disk, root: impl AsRef<Path>) -> Result<Option<(u64, u64)>> {
        saved_group(disk, root.as_ref())
    }

    /// Lets a node open again that has lost the end of its log with a disk. It keeps what it knows
    /// to be acknowledged, and cannot lead until it has copied the rest from a leader. Requires:
    /// another node has all acknowledged messages.
    ///
    /// # Errors
    /// As [`Store::open`].
    #[doc(hidden)]
    pub fn give_up_end(
        disk: Arc<dyn Disk>,
        root: impl AsRef<Path>,
        options: &Options,
    ) -> Result<()> {
        LocalStore::give_up_end(&disk, root.as_ref(), options)
    }

    /// Deletes the log, the indexes and the journal of a node that is too damaged to open, so that
    /// it copies them again. Requires: another node has all acknowledged messages.
    ///
    /// The store keeps its group, and its options and directories if their files are intact. It
    /// no longer uses directories that are offline or read-only. Returns the options with which to
    /// open it. After an interruption, opening fails with `Corrupt`; call this again.
    ///
    /// # Errors
    /// As [`Store::destroy`], but `Offline` only if no directory remains.
    #[doc(hidden)]
    pub fn discard_log(
        disk: &dyn Disk,
        root: impl AsRef<Path>,
        options: &Options,
    ) -> Result<Options> {
        discard_log(disk, root.as_ref(), options)
    }

    /// Truncates the log of the closed store at `root`, so that it ends at `position`. A record
    /// must begin there. The removed records are saved in `.spanlog/saved` first, where they stay
    /// as long as the segment at `position`.
    ///
    /// Their positions and queue offsets will be assigned again, and cursors move back. Requires:
    /// no batch holds one of these records, and no process reads the store. The indexes are
    /// rebuilt, which reads the whole log. After an interruption, call this again.
    ///
    /// # Errors
    /// `Invalid` if no record begins at `position`; otherwise as [`Store::open`].
    pub fn truncate_to(
        root: impl AsRef<Path>,
        options: &Options,
        position: Position,
    ) -> Result<()> {
        Self::truncate_on(Arc::new(OsDisk::for_store(&root)?), root, options, position)
    }

    /// Like [`Store::truncate_to`], with the given disk in place of the operating system's.
    ///
    /// # Errors
    /// As [`Store::truncate_to`].
    #[doc(hidden)]
    pub fn truncate_on(
        disk: Arc<dyn Disk>,
        root: impl AsRef<Path>,
        options: &Options,
        position: Position,
    ) -> Result<()> {
        let options = options.clone().create(false).read_only(false).deliver(false);
        // Without them, the role of the store stays as it is.
        let options =
            options.peer_listen(None).group(None).leader(None).master(None).min_followers(0);
        let clock = Arc::new(Clock::system());
        let rewind = Some(Rewind::Truncate(position));
        LocalStore::recover(&disk, &clock, root.as_ref(), &options, rewind)?.close()
    }
}
