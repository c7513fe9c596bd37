//! [`Watch`], the public handle for waiting.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::Result;
use spanlog_engine::read::Watcher;

use crate::handle::backend::Backend::{self, Local, Remote};
use crate::handle::per_process::PerProcess;
use crate::sharing::{Client, Handle, WatchRequest};

/// Waits for new messages.
///
/// A watch is ready while there is anything newer than its last [`Watch::clear_event`]; a new watch
/// is ready if there is any message at all. To follow a queue, repeat: clear the watch, read until
/// there are no more messages, wait. Messages that arrive between clearing and waiting are not
/// missed.
///
/// A watch uses no thread of its own. It may be used from any thread and may outlive the store.
/// A clone is the same watch.
///
/// ```
/// use std::time::Duration;
/// use spanlog::{Message, Options, Store};
/// let dir = tempfile::tempdir().unwrap();
/// let store = Store::open(dir.path(), Options::new())?;
/// let watch = store.watch("orders", None)?;
/// assert!(!watch.wait(Duration::ZERO)?);
/// store.append(&Message::new("orders", 3, b"tea"))?;
/// assert!(watch.wait(Duration::from_secs(10))?);
/// watch.clear_event()?;
/// assert!(!watch.wait(Duration::ZERO)?);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Watch(Arc<PerProcess<WatchBackend>>);

pub type WatchBackend = Backend<(Watcher, Arc<EventFd>), Arc<Handle>>;

impl WatchBackend {
    pub fn local(watch: Watcher) -> Result<Self> {
        Ok(Local((watch, Arc::new(EventFd::new()?))))
    }

    /// Creates a watch in the owner of a shared store.
    pub fn remote(client: &Arc<Client>, request: &impl Serialize) -> Result<Self> {
        Handle::with_event(client, request).map(Remote)
    }
}

impl Watch {
    /// Creates a watch of a store or cursor.
    pub(crate) fn open<T: Send + Sync + 'static>(
        parent: &Arc<PerProcess<T>>,
        open: impl Fn(&T) -> Result<WatchBackend> + Send + Sync + 'static,
    ) -> Result<Self> {
        parent.open_dependent(open).map(Arc::new).map(Self)
    }

    /// Waits until the watch is ready. Returns true if it is, false if `timeout` elapsed. A timeout
    /// of zero checks without waiting.
    ///
    /// In a store without background threads, running
    /// [`Task::Index`](crate::embedding::Task::Index) wakes the waiting threads. A store opened
    /// read-only polls the writer every few milliseconds: see
    /// [`Store::refresh`](crate::Store::refresh).
    ///
    /// # Errors
    /// `Closed` if the store was closed, or is closed during the wait. In a store opened read-only
    /// also the errors of [`Store::refresh`](crate::Store::refresh).
    pub fn wait(&self, timeout: Duration) -> Result<bool> {
        match self.0.get()? {
            Local((watch, _)) => watch.wait(timeout),
            Remote(handle) => handle.wait(timeout, WatchRequest::Wait),
        }
    }

    /// Returns a descriptor for `poll` or `epoll`. It is readable while the watch is
    /// ready, and after the store was closed.
    ///
    /// The watch owns the descriptor. Only poll it: do not read, write or close it. In a forked
    /// child, this returns another one.
    ///
    /// From the first call on, a store opened read-only polls the writer every few milliseconds.
    /// Without background threads, [`Store::refresh`](crate::Store::refresh) makes the descriptor
    /// readable.
    ///
    /// # Errors
    /// `Io` if the operating system cannot create the thread.
    pub fn event_fd(&self) -> Result<BorrowedFd<'_>> {
        match self.0.get()? {
            Local((watch, event)) => {
                watch.signal(event)?;
                Ok(event.descriptor())
            }
            Remote(handle) => handle.event_fd(),
        }
    }

    /// Marks everything up to now as seen. The watch is ready again when there is more.
    ///
    /// # Errors
    /// In a shared store, the errors of a call to the owner: see [`Store`](crate::Store).
    pub fn clear_event(&self) -> Result<()> {
        match self.0.get()? {
            Local((watch, _)) => {
                watch.clear();
                Ok(())
            }
            Remote(handle) => {
                handle.send_event()?;
                handle.call(&WatchRequest::Clear)
            }
        }
    }
}

/// The descriptor of [`Watch::event_fd`]. In a store opened read-only, call that method first: this
/// one can only log that the thread could not be started.
impl AsFd for Watch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        let (watch, event) = match self.0.get() {
            Ok(Local(local)) => local,
            Ok(Remote(handle)) => return handle.as_fd(),
            // The caller gets this error from its next call.
            Err(_) => match self.0.first() {
                Local((_, event)) => return event.descriptor(),
                Remote(handle) => return handle.descriptor(),
            },
        };
        if let Err(error) = watch.signal(event) {
            log::error!("cannot follow the writing process: {error}");
        }
        event.descriptor()
    }
}

impl AsRawFd for Watch {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}
