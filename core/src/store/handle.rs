//! [`Store`], the handle of an open store.

use std::path::Path;
use std::sync::Arc;

use spanlog_engine::background::Next;
use spanlog_engine::disk::{Clock, Disk, OsDisk};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::recovery::Recovery;

use crate::ipc::{Backend, PerProcess, local};
use crate::options::{Options, check_shared};
use crate::store::{LocalStore, RemoteStore, Task};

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
/// Dropping the handle closes the store and only logs errors. Call [`Store::close`] to receive
/// them.
///
/// ```
/// use spanlog::{Message, Options, ReadLimits, Store};
/// let dir = tempfile::tempdir().unwrap();
/// let store = Store::open(dir.path(), Options::new())?;
/// let receipt = store.append(&Message::new("orders", 0, b"first"))?;
/// let batch = store.read("orders", 0, receipt.queue_offset, ReadLimits::default())?;
/// assert_eq!(&*batch.iter().next().unwrap().decode()?.body()?, b"first");
/// store.close()?;
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Debug)]
pub struct Store(pub(super) Arc<PerProcess<StoreBackend>>);

pub(super) type StoreBackend = Backend<LocalStore, RemoteStore>;

impl StoreBackend {
    /// Returns the implementation. That of a shared store is local once this handle is the owner.
    #[inline]
    pub(super) fn current(&self) -> Backend<&LocalStore, &RemoteStore> {
        match self {
            Self::Local(store) => Backend::Local(store),
            Self::Remote(remote) => match remote.client.owned().map(|own: &Store| own.0.first()) {
                Some(Self::Local(store)) => Backend::Local(store),
                _ => Backend::Remote(remote),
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
            return LocalStore::open(disk, clock, root, options).map(Self::Local);
        }
        RemoteStore::open(disk, clock, root, options, is_inherited, |owned| {
            Arc::new(Store(Arc::new(PerProcess::new(Self::Local(owned)))))
        })
        .map(Self::Remote)
    }

    fn root(&self) -> &Path {
        match self {
            Self::Local(store) => &store.engine.root,
            Self::Remote(remote) => &remote.client.root,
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
    /// # Errors
    /// - `Invalid`: an option is out of range, a directory cannot be used, or no store exists and
    ///   the options do not allow creating one.
    /// - `Locked`: another process or another handle has the store open for writing, and not both
    ///   have the option `shared`.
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
        // Any process can become the owner, so none can be left to run the tasks. A simulation
        // knows the owner, because it controls all processes and their time.
        let runs_tasks = options.background || clock.is_manual();
        check_shared(options.shared && !options.read_only, runs_tasks)?;
        let opened = StoreBackend::open(&disk, &clock, root.as_ref(), &options, false)?;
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

    /// Returns the local implementation, for the few operations that clients cannot request.
    pub(crate) fn local(&self) -> Result<&LocalStore> {
        let text = "the operation is not available to a client of a shared store";
        Ok(local!(self.backend(), |_| Err(Error::new(ErrorKind::Invalid, text).at(self.root()))))
    }

    /// Runs one step of background work and returns when to run it again. For stores opened with
    /// `background: false`.
    ///
    /// # Errors
    /// `Invalid` if the store has background threads or was opened read-only; `Closed` if the store
    /// was closed. Otherwise the error of the step, which may be run again.
    pub fn run(&self, task: Task) -> Result<Next> {
        let store = self.local()?;
        let mut steps = store.steps.lock();
        // Checked under the lock: the store may have been closed while this thread waited for it.
        store.engine.check_writable()?;
        if store.engine.options.background {
            let text = "cannot run a background task: the store was opened with background threads";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        steps[task as usize](store.engine.clock.now_ms())
    }

    /// Returns the result of recovery when the store was opened.
    #[must_use]
    pub fn recovery(&self) -> &Recovery {
        match self.0.first() {
            Backend::Local(store) => &store.recovery,
            Backend::Remote(remote) => &remote.recovery,
        }
    }

    /// Returns the store's root directory.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.0.first().root()
    }

    /// Returns the options in effect. File lengths are those of the existing files, which may
    /// differ from the ones requested. A client of a shared store gets the owner's durability.
    #[must_use]
    pub fn options(&self) -> &Options {
        match self.0.first().current() {
            Backend::Local(store) => &store.options,
            Backend::Remote(remote) => &remote.options,
        }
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
            Some(Backend::Local(store)) => store.close(),
            Some(Backend::Remote(remote)) => remote.close(),
            None => Ok(()),
        }
    }
}
