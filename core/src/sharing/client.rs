//! A process's access to a shared store. A [`Client`] finds the owner, or becomes it, and restores
//! its [`Handle`]s in each new owner.

use std::any::Any;
use std::cell::LazyCell;
use std::collections::HashMap;
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fmt, io};

use serde::Serialize;
use serde::de::DeserializeOwned;
use spanlog_engine::base::notifier::Notifier;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::disk::{Deadline, Disk, EventFd, Lock, OsDisk, is_denied, random_number};
use spanlog_engine::engine::background::{sleep, spawn};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{private_dir, socket_path};

use crate::encoding::{decode, encode};
use crate::sharing::connections::Connections;
use crate::sharing::server::{Server, Service, Session};
use crate::sharing::socket::Socket;
use crate::sharing::wire::{
    CALL, CLOSE, DECLINED, EVENT, Frame, HELLO, OPEN, ROOT, VERSION, WaitTime,
};
use crate::timer::{GRACE, TimedGuard, TimedMutex, Timer, is_nested, with_timeout};

/// How long a store may be locked without having an owner. A killed owner releases its locks one by
/// one, which at first looks like a process that does not share the store.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay between attempts to connect while another process opens or closes the store.
const CONNECT_RETRY: Duration = Duration::from_millis(5);

/// Delay before the standby thread repeats a takeover that failed.
const TAKEOVER_RETRY: Duration = Duration::from_secs(1);

/// Limit on the unused connections of a client. Each costs the owner a thread and a descriptor.
const MAX_IDLE: usize = 16;

/// Opens the files in a root. The flag is true if the client has already used another owner.
pub type Opener = Box<dyn Fn(&Path, bool) -> Result<Arc<dyn Service>> + Send + Sync>;

/// Sends requests to the owner, which may be this process. Can be shared between threads.
pub struct Client {
    pub root: PathBuf,
    /// The file system of the socket and its lock.
    pub disk: OsDisk,
    /// Identifies the connections of this client.
    id: u64,
    /// The option `owner_timeout`.
    timeout: Duration,
    opener: Opener,
    /// Set when this client becomes the owner, which it remains until it is closed.
    owner: OnceLock<Owner>,
    was_connected: AtomicBool,
    /// A thread is making this client the owner, so a socket that answers may be its own.
    is_taking_over: AtomicBool,
    /// No new call may begin.
    is_closing: AtomicBool,
    /// Running calls have to end.
    is_closed: AtomicBool,
    running_calls: AtomicUsize,
    /// Set while the last call got no answer: when the owner will have been silent for `timeout`.
    silence: Mutex<Option<Deadline>>,
    /// The standby thread. Locked while the client closes.
    standby: TimedMutex<Option<JoinHandle<()>>>,
    /// Connections without a running call. Each concurrent call needs its own.
    idle: Mutex<Vec<Socket>>,
    /// The two things that the standby thread waits on.
    standby_socket: Mutex<Weak<Socket>>,
    closing: Notifier,
    handles: Mutex<HashMap<u64, Weak<Handle>>>,
    next_handle: AtomicU64,
}

/// What a client has once it is the owner.
struct Owner {
    server: Arc<Server>,
    connections: Arc<Connections>,
    /// The client's own handles.
    session: Arc<Session>,
}

/// Counts a call as running until it is dropped.
struct RunningCall<'a>(&'a AtomicUsize);

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        let running = self.0.fetch_sub(1, Ordering::SeqCst);
        debug_assert!(running > 0, "each call is counted before it runs");
    }
}

impl Client {
    /// Connects to the owner of the directory `root`, or becomes it by calling `opener`.
    ///
    /// # Errors
    /// Those of `opener`; `Version` if the owner runs another release; `Io` if the socket cannot be
    /// used; `Unresponsive` if the owner does not answer within `timeout`.
    pub fn open(root: PathBuf, timeout: Duration, opener: Opener) -> Result<Arc<Self>> {
        let disk = OsDisk::for_store(&root)?;
        disk.make_dir(&private_dir(&root))?;
        let client = Arc::new(Self {
            root,
            disk,
            id: random_number(),
            timeout,
            opener,
            owner: OnceLock::new(),
            was_connected: AtomicBool::new(false),
            is_taking_over: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            running_calls: AtomicUsize::new(0),
            silence: Mutex::default(),
            standby: TimedMutex::default(),
            idle: Mutex::default(),
            standby_socket: Mutex::default(),
            closing: Notifier::default(),
            handles: Mutex::default(),
            next_handle: AtomicU64::new(ROOT + 1),
        });
        if let Some(socket) = client.connect(&client.timer())? {
            client.was_connected.store(true, Ordering::Relaxed);
            let standby = Arc::clone(&client);
            let thread = spawn("standby", &client.root, move || standby.stand_by(socket))?;
            *client.lock(&client.standby)? = Some(thread);
        }
        Ok(client)
    }

    /// Returns the store if this client is its owner.
    #[inline]
    pub fn owned<T: Service>(&self) -> Option<&T> {
        let root: &dyn Any = self.owner.get()?.server.root.as_ref();
        root.downcast_ref()
    }

    /// Returns true if this client has opened the files with its options, and not taken them over.
    pub fn is_first_owner(&self) -> bool {
        self.owner.get().is_some() && !self.was_connected.load(Ordering::Relaxed)
    }

    fn timer(&self) -> Timer<'_> {
        Timer::start(&self.root, self.timeout, &self.is_closed)
    }

    /// Acquires a lock that other threads hold during their calls. Fails like a call.
    pub fn lock<'a, T>(&self, mutex: &'a TimedMutex<T>) -> Result<TimedGuard<'a, T>> {
        mutex.lock(LazyCell::new(|| self.timer()))
    }

    /// Calls the store. If the owner ends before it answers, the request is repeated.
    pub fn call<T: DeserializeOwned>(&self, request: &impl Serialize) -> Result<T> {
        self.call_with(&|_| encode(request))
    }

    /// Like [`Client::call`], for a request that must not be executed twice. `request` encodes it.
    /// Its argument is true if an earlier owner may have executed it.
    pub fn call_with<T: DeserializeOwned>(
        &self,
        request: &dyn Fn(bool) -> Result<Vec<u8>>,
    ) -> Result<T> {
        let frame = |is_repeated| Ok(Frame::new(CALL, ROOT, request(is_repeated)?));
        decode(&self.exchange(&frame)?.unwrap_or_default())
    }

    /// Sends a request that waits, until its result is true or `timeout` has elapsed.
    pub fn wait<R: Serialize>(
        &self,
        timeout: Duration,
        request: impl Fn(WaitTime) -> R,
    ) -> Result<bool> {
        self.wait_with(timeout, |time| self.call(&request(time)))
    }

    /// Calls `wait` with parts of `timeout` until it returns true or the time has elapsed.
    fn wait_with(
        &self,
        timeout: Duration,
        wait: impl Fn(WaitTime) -> Result<bool>,
    ) -> Result<bool> {
        let deadline = Deadline::after(timeout);
        self.within(timeout, || {
            loop {
                let is_met = wait(WaitTime::new(deadline.remaining()))?;
                if is_met || deadline.remaining().is_zero() {
                    return Ok(is_met);
                }
            }
        })
    }

    /// Runs the calls of a method that waits for at most `timeout`. If the owner has not answered
    /// soon after that, returns the result of a wait that timed out, because a slow takeover is not
    /// an error. It becomes one when the owner has been silent for `owner_timeout`.
    ///
    /// A timeout of zero asks for the current state, so there is no result without an answer. Event
    /// loops make such calls, so they fail after a quarter of `owner_timeout`.
    pub fn within<T: Default>(
        &self,
        timeout: Duration,
        calls: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        if timeout.is_zero() {
            return with_timeout((self.timeout / 4).saturating_sub(GRACE), |_| calls());
        }
        with_timeout(timeout, |deadline| match calls() {
            Err(error) if error.kind() == ErrorKind::Unresponsive => {
                let is_lost = self.silence.lock().is_some_and(|end| end.remaining().is_zero());
                let has_timed_out = deadline.remaining().is_zero() && !is_lost;
                if has_timed_out { Ok(T::default()) } else { Err(error) }
            }
            outcome => outcome,
        })
    }

    /// Runs the calls that close a handle. They wait only briefly for an owner that is known to be
    /// silent, so that a program can exit.
    fn while_closing<T>(&self, calls: impl FnOnce() -> T) -> T {
        let is_silent = self.silence.lock().is_some();
        if is_silent { with_timeout(Duration::ZERO, |_| calls()) } else { calls() }
    }

    /// Sends a request until an owner answers. Returns `None` if its handle is not open.
    fn exchange(&self, request: &dyn Fn(bool) -> Result<Frame>) -> Result<Option<Vec<u8>>> {
        self.running_calls.fetch_add(1, Ordering::SeqCst);
        let _running = RunningCall(&self.running_calls);
        self.check_open()?;
        self.exchange_unchecked(request)
    }

    fn exchange_unchecked(
        &self,
        request: &dyn Fn(bool) -> Result<Frame>,
    ) -> Result<Option<Vec<u8>>> {
        let end_of_silence = Deadline::after(self.timeout);
        let outcome = self.repeat(request, &self.timer());
        let mut silence = self.silence.lock();
        if let Err(error) = &outcome
            && error.kind() == ErrorKind::Unresponsive
        {
            silence.get_or_insert(end_of_silence);
        } else {
            *silence = None;
        }
        outcome
    }

    fn repeat(
        &self,
        request: &dyn Fn(bool) -> Result<Frame>,
        timer: &Timer<'_>,
    ) -> Result<Option<Vec<u8>>> {
        let mut is_repeated = false;
        loop {
            let mut frame = request(is_repeated)?;
            let Some(socket) = self.connect(timer)? else {
                let owner = self.owner.get().expect("a client without a connection is the owner");
                return owner.server.execute(&owner.session, &mut frame);
            };
            if none_if_ended(&self.root, frame.send(&socket, &|| timer.is_running()))?.is_none() {
                continue;
            }
            let response = wait_for_result(&socket, &self.disk, &self.root, timer);
            if let Ok(response) = &response
                && response.kind == DECLINED
            {
                continue;
            }
            is_repeated = true;
            if let Some(response) = none_if_ended(&self.root, response)? {
                let mut idle = self.idle.lock();
                idle.push(socket);
                // The oldest ones may belong to an earlier owner.
                if idle.len() > MAX_IDLE {
                    idle.remove(0);
                }
                return response.into_outcome();
            }
        }
    }

    /// Returns an unused connection to the owner, or `None` if this client is or becomes the owner.
    fn connect(&self, timer: &Timer<'_>) -> Result<Option<Socket>> {
        let mut deadline = None;
        while self.owner.get().is_none() {
            timer.check()?;
            if let Some(socket) = self.idle.lock().pop() {
                return Ok(Some(socket));
            }
            let denied = match try_connect(&self.disk, &self.root, self.id, timer) {
                Ok(Some(socket)) if !self.may_be_owner() => return Ok(Some(socket)),
                Ok(_) => None,
                // Another user may have left the socket behind. Only the lock shows that.
                Err(error) if is_denied(&error) => Some(error),
                Err(error) => return Err(error),
            };
            let obstacle = match self.disk.lock(&private_dir(&self.root)) {
                Ok(lock) => self.take_over(lock).err(),
                // Another client is opening or closing the files.
                Err(error) if error.kind() == ErrorKind::Locked => denied,
                Err(error) => return Err(error),
            };
            if let Some(error) = obstacle {
                let may_pass = error.kind() == ErrorKind::Locked || is_denied(&error);
                let deadline = deadline.get_or_insert(Deadline::after(LOCK_TIMEOUT));
                if !may_pass || deadline.remaining().is_zero() {
                    return Err(error);
                }
            }
            if self.owner.get().is_none() {
                sleep(CONNECT_RETRY);
            }
        }
        Ok(None)
    }

    fn may_be_owner(&self) -> bool {
        self.is_taking_over.load(Ordering::SeqCst) || self.owner.get().is_some()
    }

    fn take_over(&self, lock: Lock) -> Result<()> {
        self.is_taking_over.store(true, Ordering::SeqCst);
        let outcome = self.become_owner(lock);
        self.is_taking_over.store(false, Ordering::SeqCst);
        outcome
    }

    fn become_owner(&self, lock: Lock) -> Result<()> {
        let root = (self.opener)(&self.root, self.was_connected.load(Ordering::Relaxed))?;
        let server = Arc::new(Server::new(root, lock));
        let connections = Connections::start(&server, &self.disk, &self.root)?;
        log::info!("this process is the owner of the store: {}", self.root.display());
        let session = server.session(self.id);
        let owner = self.owner.get_or_init(|| Owner { server, connections, session });
        // Closing may have stopped waiting for this call.
        if self.is_closed.load(Ordering::SeqCst) { owner.connections.close() } else { Ok(()) }
    }

    /// Waits for each owner to end, so that the store has a new one even if all clients are idle.
    fn stand_by(&self, first: Socket) {
        let mut next = Some(first);
        while let Some(socket) = next.map(Arc::new) {
            *self.standby_socket.lock() = Arc::downgrade(&socket);
            if self.check_open().is_ok() {
                // The owner sends nothing, so this returns when the connection ends.
                drop(socket.wait_idle());
            }
            drop(socket);
            // A call may have reached the next owner already. If its connection were closed, that
            // owner would give the messages of this client to others.
            self.idle.lock().retain(|socket| !socket.has_ended());
            next = self.reconnect();
            for handle in self.open_handles() {
                handle.resume();
            }
        }
    }

    /// Like [`Client::connect`], but retries until the client is closed.
    fn reconnect(&self) -> Option<Socket> {
        while self.check_open().is_ok() {
            match self.connect(&self.timer()) {
                Ok(socket) => return socket,
                Err(error) if error.kind() == ErrorKind::Closed => break,
                Err(error) => log::warn!("cannot take over the store: {error}"),
            }
            // Callers that poll a descriptor get the error from their next call.
            self.raise_handles();
            self.closing.wait(TAKEOVER_RETRY);
        }
        None
    }

    fn raise_handles(&self) {
        for handle in self.open_handles() {
            handle.raise();
        }
    }

    fn open_handles(&self) -> Vec<Arc<Handle>> {
        self.handles.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Fails with `Closed` if the client was closed.
    pub fn check_open(&self) -> Result<()> {
        if self.is_closing.load(Ordering::SeqCst) {
            return Err(Error::new(ErrorKind::Closed, "the store was closed"));
        }
        Ok(())
    }

    /// Completes the running calls, closes all handles and sends `flush`. If this client is the
    /// owner, it also closes the files.
    pub fn close(&self, flush: &impl Serialize) -> Result<()> {
        // A second call waits until the first one is done, not only until the client is closed.
        let never = AtomicBool::new(false);
        let mut standby = self.standby.lock(&Timer::start(&self.root, self.timeout, &never))?;
        if self.is_closing.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        let outcome = self.while_closing(|| self.leave(flush));
        self.raise_handles();
        self.is_closed.store(true, Ordering::SeqCst);
        if let Some(socket) = self.standby_socket.lock().upgrade() {
            socket.stop(Shutdown::Both);
        }
        self.closing.notify_always();
        if let Some(thread) = standby.take() {
            drop(thread.join());
        }
        self.idle.lock().clear();
        let Some(owner) = self.owner.get() else { return outcome };
        let closed = owner.connections.close();
        outcome.and(closed)
    }

    fn leave(&self, flush: &impl Serialize) -> Result<()> {
        let timer = self.timer();
        // A nested call would wait for the one that it has interrupted.
        while self.running_calls.load(Ordering::SeqCst) > 0 && !is_nested() {
            timer.check()?;
            sleep(Duration::from_millis(1));
        }
        for kind in [CLOSE, CALL] {
            self.exchange_unchecked(&|_| Ok(Frame::new(kind, ROOT, encode(flush)?)))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("root", &self.root)
            .field("is_owner", &self.owner.get().is_some())
            .finish_non_exhaustive()
    }
}

/// Turns the errors that mean that the owner has ended into `None`.
fn none_if_ended<T>(root: &Path, outcome: io::Result<T>) -> Result<Option<T>> {
    use io::ErrorKind::{
        BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, PermissionDenied,
        UnexpectedEof,
    };
    const DENIED: &str = "call the owner: give the store's directory to this user or its group";
    outcome.map(Some).or_else(|error| match error.kind() {
        BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | UnexpectedEof => Ok(None),
        PermissionDenied => Err(Error::io(DENIED, &socket_path(root), error)),
        _ => Err(Error::io("call the owner", &socket_path(root), error)),
    })
}

/// Returns a new connection, or `None` if no owner accepts one before `timer` ends.
fn try_connect(disk: &OsDisk, root: &Path, id: u64, timer: &Timer<'_>) -> Result<Option<Socket>> {
    let keep_waiting = || timer.is_running();
    let socket = none_if_ended(root, Socket::connect(disk, &socket_path(root)))?;
    let Some(socket) = socket.flatten() else { return Ok(None) };
    let hello = Frame::new(HELLO, id, encode(&VERSION)?);
    // An owner that cannot serve the connection sends the reason before it closes it.
    none_if_ended(root, hello.send(&socket, &keep_waiting))?;
    let response = none_if_ended(root, Frame::receive_response(&socket, &keep_waiting))?;
    let Some(response) = response else { return Ok(None) };
    response.into_outcome()?;
    Ok(Some(socket))
}

/// Receives the response to a call.
fn wait_for_result(
    socket: &Socket,
    disk: &OsDisk,
    root: &Path,
    timer: &Timer<'_>,
) -> io::Result<Frame> {
    // A refused connection is no sign of failure: an owner that is closing completes its calls.
    let probe = || drop(try_connect(disk, root, random_number(), timer));
    Frame::receive_response(socket, &|| timer.is_running_or_renewed(probe))
}

/// Sends one request to the owner of a store, without becoming a client. Returns `None` if there is
/// no owner.
pub fn ask_owner<T: DeserializeOwned>(
    root: &Path,
    timeout: Duration,
    request: &impl Serialize,
) -> Result<Option<T>> {
    let disk = &OsDisk::for_store(root)?;
    let is_closed = AtomicBool::new(false);
    let timer = Timer::start(root, timeout, &is_closed);
    let Some(socket) = try_connect(disk, root, random_number(), &timer)? else {
        timer.check()?;
        return Ok(None);
    };
    let request = Frame::new(CALL, ROOT, encode(request)?);
    let response = match request.send(&socket, &|| timer.is_running()) {
        Ok(()) => wait_for_result(&socket, disk, root, &timer),
        Err(error) => Err(error),
    };
    if let Some(response) = none_if_ended(root, response)?
        && response.kind != DECLINED
    {
        return decode(&response.into_outcome()?.unwrap_or_default()).map(Some);
    }
    timer.check()?;
    Ok(None)
}

/// Tells a new owner about the state of a handle.
pub type Restore = Box<dyn Fn(&Handle) -> Result<()> + Send + Sync>;

/// Refers to a cursor or watch in the owner, and stays valid when the owner changes.
/// Dropping it closes the object.
pub struct Handle {
    pub client: Arc<Client>,
    id: u64,
    /// The request that opens the object. It is sent to each new owner.
    open: Vec<u8>,
    restore: Option<Restore>,
    /// The owner has a copy of this descriptor, which it raises and clears.
    event: OnceLock<EventFd>,
    /// Whether the current owner has it, or `None` while no caller polls it.
    is_event_sent: TimedMutex<Option<bool>>,
}

impl Handle {
    /// Opens an object with [`Service::open_handle`].
    pub fn open(
        client: &Arc<Client>,
        request: &impl Serialize,
        restore: Option<Restore>,
    ) -> Result<Arc<Self>> {
        client.check_open()?;
        let id = client.next_handle.fetch_add(1, Ordering::Relaxed);
        let open = encode(request)?;
        let handle = Arc::new(Self {
            client: Arc::clone(client),
            id,
            open,
            restore,
            event: OnceLock::new(),
            is_event_sent: TimedMutex::default(),
        });
        let earlier = client.handles.lock().insert(id, Arc::downgrade(&handle));
        assert!(earlier.is_none(), "a client never reuses the id of a handle");
        handle.reopen()?;
        Ok(handle)
    }

    /// Opens an object that has a descriptor.
    pub fn with_event(client: &Arc<Client>, request: &impl Serialize) -> Result<Arc<Self>> {
        let handle = Self::open(client, request, None)?;
        EventFd::get_or_create(&handle.event)?;
        Ok(handle)
    }

    fn reopen(&self) -> Result<()> {
        self.client.exchange(&|_| Ok(Frame::new(OPEN, self.id, self.open.clone()))).map(drop)
    }

    /// Sends a request. If the owner is new, this opens the object first.
    fn exchange(&self, request: &dyn Fn(bool) -> Result<Frame>) -> Result<Vec<u8>> {
        loop {
            match self.client.exchange(request)? {
                Some(result) => return Ok(result),
                None => self.reopen()?,
            }
        }
    }

    /// Calls the object. If the owner ends before it answers, the request is repeated.
    pub fn call<T: DeserializeOwned>(&self, request: &impl Serialize) -> Result<T> {
        decode(&self.exchange(&|_| Ok(Frame::new(CALL, self.id, encode(request)?)))?)
    }

    /// Like [`Client::wait`], for this object.
    pub fn wait<R: Serialize>(
        &self,
        timeout: Duration,
        request: fn(WaitTime) -> R,
    ) -> Result<bool> {
        self.client.wait_with(timeout, |time| self.call(&request(time)))
    }

    /// Returns the descriptor that the object signals.
    pub fn event_fd(&self) -> Result<BorrowedFd<'_>> {
        let mut is_sent = self.client.lock(&self.is_event_sent)?;
        let event = EventFd::get_or_create(&self.event)?;
        let is_sent = is_sent.get_or_insert(false);
        if !*is_sent {
            let sent = self.exchange(&|_| {
                let copy = event.try_clone()?;
                Ok(Frame { event: Some(copy), ..Frame::new(EVENT, self.id, vec![]) })
            });
            if let Err(error) = sent {
                // The caller must wake up, in order to try again.
                event.raise();
                return Err(error);
            }
            *is_sent = true;
        }
        Ok(event.descriptor())
    }

    /// Makes sure that the owner has the descriptor, if a caller polls it.
    pub fn send_event(&self) -> Result<()> {
        let is_polled = self.client.lock(&self.is_event_sent)?.is_some();
        if is_polled { self.event_fd().map(drop) } else { Ok(()) }
    }

    /// Makes the descriptor readable, if there is one.
    pub fn raise(&self) {
        if let Some(event) = self.event.get() {
            event.raise();
        }
    }

    /// Returns the descriptor without asking the owner to signal it. Requires: the handle was
    /// opened by [`Handle::with_event`].
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.event.get().expect("created with the handle").descriptor()
    }

    /// Continues with a new owner.
    fn resume(&self) {
        if let Some(restore) = &self.restore {
            log_failure(restore(self));
        }
        log_failure(self.resend_event());
    }

    /// Also wakes the callers that wait, which may have missed events.
    fn resend_event(&self) -> Result<()> {
        if let Some(is_sent) = self.client.lock(&self.is_event_sent)?.as_mut() {
            *is_sent = false;
            self.raise();
        }
        self.send_event()
    }

    /// Closes the object. Does nothing if it or the client is closed.
    pub fn close(&self) -> Result<()> {
        let request = |_| Ok(Frame::new(CLOSE, self.id, Vec::new()));
        match self.client.while_closing(|| self.client.exchange(&request)) {
            Err(error) if error.kind() != ErrorKind::Closed => Err(error),
            _ => Ok(()),
        }
    }
}

/// Reports the error of a call that has no caller to return it to.
fn log_failure(outcome: Result<()>) {
    match outcome {
        Err(error) if error.kind() != ErrorKind::Closed => {
            log::warn!("a call of the owner failed: {error}");
        }
        _ => {}
    }
}

/// Requires: the handle was opened by [`Handle::with_event`].
impl AsFd for Handle {
    fn as_fd(&self) -> BorrowedFd<'_> {
        log_failure(self.event_fd().map(drop));
        self.descriptor()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.client.handles.lock().remove(&self.id);
        log_failure(self.close());
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Handle").field(&self.client).field(&self.id).finish()
    }
}
