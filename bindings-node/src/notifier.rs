//! Notifications for waits in JavaScript. Waiting in Node's thread pool would block file and DNS
//! operations, which use the same few threads. Instead, each handle has one thread that polls the
//! descriptors of all its waits.

use std::cell::RefCell;
use std::io::{self, PipeReader, PipeWriter};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use napi::Status;
use napi::bindgen_prelude::Function;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use napi_derive::napi;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use rustix::io::{ioctl_fionbio, read, write};
use spanlog::internal::start_thread;
use spanlog::{Error, ErrorKind, QueueReader, Result, Watch};

use crate::errors::guarded;
use crate::handle::closed;

/// A JavaScript function that takes the ids of ready waits. It does not keep the process running:
/// `lib/waiting.js` does that for persistent waits.
type Callback = ThreadsafeFunction<Vec<u32>, (), Vec<u32>, Status, false, true>;

/// A source of notifications.
pub trait Waitable: Send + Sync {
    /// Returns a descriptor that becomes readable when there is something new.
    fn descriptor(&self) -> Result<BorrowedFd<'_>>;
}

impl Waitable for Watch {
    fn descriptor(&self) -> Result<BorrowedFd<'_>> {
        self.event_fd()
    }
}

impl Waitable for QueueReader {
    fn descriptor(&self) -> Result<BorrowedFd<'_>> {
        self.event_fd()
    }
}

impl Waitable for OwnedFd {
    fn descriptor(&self) -> Result<BorrowedFd<'_>> {
        Ok(self.as_fd())
    }
}

/// Returns a source for a descriptor of a store or queue. It stays valid after they are closed.
pub fn duplicate(descriptor: BorrowedFd<'_>) -> Result<Arc<dyn Waitable>> {
    let failed = |source| Error::io("duplicate a descriptor", "eventfd".as_ref(), source);
    Ok(Arc::new(descriptor.try_clone_to_owned().map_err(failed)?))
}

/// A wait and its id.
type Entry = (u32, Arc<dyn Waitable>);

/// Calls a function with the ids of waits that are ready.
#[napi]
pub struct NativeNotifier(RefCell<Option<Notifier>>);

#[napi]
impl NativeNotifier {
    /// Starts the thread.
    #[napi(constructor, catch_unwind)]
    pub fn new(callback: Function<Vec<u32>, ()>) -> napi::Result<Self> {
        Ok(Self(RefCell::new(Some(Notifier::start(&callback)?))))
    }

    /// Cancels the notification with this id.
    #[napi(catch_unwind)]
    pub fn remove(&self, id: u32) {
        self.0.borrow().as_ref().inspect(|notifier| notifier.remove(id));
    }

    #[napi(catch_unwind)]
    pub fn close(&self) {
        self.0.take();
    }

    /// Requests one notification with `id` when the source that `create` returns is ready.
    pub fn add(
        &self,
        id: u32,
        create: impl FnOnce() -> Result<Arc<dyn Waitable>>,
    ) -> napi::Result<()> {
        guarded(|| {
            let notifier = self.0.borrow();
            notifier.as_ref().ok_or_else(|| closed("handle"))?.add(id, create()?)
        })
    }
}

/// The thread that polls the descriptors.
struct Notifier {
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

struct State {
    entries: Mutex<Vec<Entry>>,
    is_closed: AtomicBool,
    /// Interrupts the poll when entries were added or the notifier was closed.
    wakeup: (PipeReader, PipeWriter),
}

fn nonblocking_pipe() -> io::Result<(PipeReader, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    ioctl_fionbio(&reader, true)?;
    ioctl_fionbio(&writer, true)?;
    Ok((reader, writer))
}

impl Notifier {
    /// Starts the thread. The callback runs in the thread of the JavaScript code.
    fn start(callback: &Function<'_, Vec<u32>, ()>) -> napi::Result<Self> {
        let callback = callback.build_threadsafe_function::<Vec<u32>>().weak::<true>().build()?;
        let failed = |error: &dyn std::fmt::Display| {
            crate::errors::to_napi_error(Error::new(
                ErrorKind::Io,
                format!("cannot start the notifier: {error}"),
            ))
        };
        let wakeup = nonblocking_pipe().map_err(|error| failed(&error))?;
        let state = Arc::new(State {
            entries: Mutex::default(),
            is_closed: AtomicBool::new(false),
            wakeup,
        });
        let worker = Arc::clone(&state);
        let thread = start_thread("notify", move || worker.run(&callback))
            .map_err(|error| failed(&error))?;
        Ok(Self { state, thread: Some(thread) })
    }

    fn add(&self, id: u32, source: Arc<dyn Waitable>) -> Result<()> {
        // Creates the descriptor now, so that the caller gets the error if that fails.
        source.descriptor()?;
        self.state.entries().push((id, source));
        self.state.wake();
        Ok(())
    }

    fn remove(&self, id: u32) {
        self.state.entries().retain(|entry| entry.0 != id);
    }
}

impl Drop for Notifier {
    fn drop(&mut self) {
        self.state.is_closed.store(true, Ordering::Release);
        self.state.wake();
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

impl State {
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, callback: &Callback) {
        while !self.is_closed.load(Ordering::Acquire) {
            let ids = self.wait();
            if !ids.is_empty() {
                // Fails only if the JavaScript environment is shutting down.
                callback.call(ids, ThreadsafeFunctionCallMode::NonBlocking);
            }
        }
    }

    /// Waits until a source is ready or the poll is interrupted. Removes the ready entries and
    /// returns their ids.
    fn wait(&self) -> Vec<u32> {
        let entries = self.entries().clone();
        let events = entries.iter().filter_map(|(id, source)| {
            Some((*id, PollFd::from_borrowed_fd(source.descriptor().ok()?, PollFlags::IN)))
        });
        let (ids, mut polled): (Vec<u32>, Vec<PollFd<'_>>) = events.unzip();
        polled.push(PollFd::new(&self.wakeup.0, PollFlags::IN));
        // If a signal interrupts the call, nothing is ready, and the caller polls again.
        let _ = poll(&mut polled, None);
        let _ = read(&self.wakeup.0, &mut [0; 4096]);
        let is_ready = |at: usize| !polled[at].revents().is_empty();
        let mut list = self.entries();
        let ready = ids.into_iter().enumerate().filter(|&(at, _)| is_ready(at));
        let ready: Vec<u32> = ready.map(|(_, id)| id).collect();
        list.retain(|entry| !ready.contains(&entry.0));
        ready
    }

    /// Interrupts the poll.
    fn wake(&self) {
        // Fails only if the pipe is full, and then the descriptor is readable already.
        let _ = write(&self.wakeup.1, &[1]);
    }
}
