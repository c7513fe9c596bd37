//! A process's access to a shared store or record queue: finds the owner, or becomes it.

use std::any::Any;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::Shutdown;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fmt, io};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::notifier::Notifier;
use crate::base::sync::{Mutex, RwLock};
use crate::disk::{Deadline, Disk, Lock, OsDisk, Socket, fork_count};
use crate::error::{Error, ErrorKind, Result};
use crate::ipc::server::{Server, Session};
use crate::ipc::wire::{CALL, CLOSE, Frame, HELLO, ROOT, VERSION};
use crate::ipc::{Handle, Service, decode, encode};
use crate::layout::{private_dir, socket_path};
use crate::tasks::{sleep, spawn};

/// The longest time that one request waits for an event. Within this time the owner notices that a
/// waiting client has ended, and either of them can close.
pub const WAIT_SLICE: Duration = Duration::from_millis(100);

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
    /// "store" or "queue".
    noun: &'static str,
    /// Identifies the connections of this client.
    id: u64,
    fork_count: u32,
    opener: Opener,
    /// Set when this client becomes the owner, which it remains until it is closed.
    server: OnceLock<(Arc<Server>, Arc<Session>)>,
    was_connected: AtomicBool,
    is_closed: AtomicBool,
    /// The standby thread. Locked while the client closes.
    standby: Mutex<Option<JoinHandle<()>>>,
    /// Held shared during each call, so that closing can wait for them.
    calls: RwLock<()>,
    /// Connections without a running call. Each concurrent call needs its own.
    idle: Mutex<Vec<Socket>>,
    /// The two things that the standby thread waits on.
    standby_socket: Mutex<Weak<Socket>>,
    closing: Notifier,
    pub(super) handles: Mutex<HashMap<u64, Weak<Handle>>>,
    pub(super) next_handle: AtomicU64,
}

impl Client {
    /// Connects to the owner of the directory `root`, or becomes it by calling `opener`.
    ///
    /// # Errors
    /// Those of `opener`; `Version` if the owner runs another release; `Io` if the socket cannot be
    /// used.
    pub fn open(root: PathBuf, noun: &'static str, opener: Opener) -> Result<Arc<Self>> {
        OsDisk.make_dir(&private_dir(&root))?;
        let client = Arc::new(Self {
            root,
            noun,
            // A forked child inherits the random keys of its parent.
            id: RandomState::new().hash_one(std::process::id()),
            fork_count: fork_count(),
            opener,
            server: OnceLock::new(),
            was_connected: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            standby: Mutex::default(),
            calls: RwLock::default(),
            idle: Mutex::default(),
            standby_socket: Mutex::default(),
            closing: Notifier::default(),
            handles: Mutex::default(),
            next_handle: AtomicU64::new(ROOT + 1),
        });
        if let Some(socket) = client.connect()? {
            client.was_connected.store(true, Ordering::Relaxed);
            let own = Arc::clone(&client);
            let thread = spawn("standby", &client.root, move || own.stand_by(socket))?;
            *client.standby.lock() = Some(thread);
        }
        Ok(client)
    }

    /// Returns the store or queue if this client is its owner.
    #[inline]
    pub fn owned<T: Service>(&self) -> Option<&T> {
        let root: &dyn Any = self.server.get()?.0.root.as_ref();
        root.downcast_ref()
    }

    /// Calls the store or queue. If the owner ends before it answers, the request is repeated.
    pub fn call<T: DeserializeOwned>(&self, request: &impl Serialize) -> Result<T> {
        self.call_with(&|_| encode(request))
    }

    /// Sends a request that waits, until its result is true or `timeout` has elapsed.
    pub fn wait<R: Serialize>(
        &self,
        timeout: Duration,
        request: impl Fn(Duration) -> R,
    ) -> Result<bool> {
        wait_in_slices(timeout, |time| self.call(&request(time)))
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

    /// Sends a request until an owner answers. Returns `None` if its handle is not open.
    pub(super) fn exchange(
        &self,
        request: &dyn Fn(bool) -> Result<Frame>,
    ) -> Result<Option<Vec<u8>>> {
        self.check_open()?;
        let _running = self.calls.read();
        self.check_open()?;
        self.exchange_unchecked(request)
    }

    fn exchange_unchecked(
        &self,
        request: &dyn Fn(bool) -> Result<Frame>,
    ) -> Result<Option<Vec<u8>>> {
        let mut is_repeated = false;
        loop {
            if let Some((server, session)) = self.server.get() {
                return server.execute(session, request(is_repeated)?);
            }
            let (frame, idle) = (request(is_repeated)?, self.idle.lock().pop());
            let socket = if idle.is_some() { idle } else { self.connect()? };
            let Some(socket) = socket else { continue };
            if none_if_ended(&self.root, frame.send(&socket))?.is_none() {
                continue;
            }
            is_repeated = true;
            if let Some(response) = none_if_ended(&self.root, Frame::receive(&socket))? {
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

    /// Returns a new connection to the owner, or `None` if this client is or becomes the owner.
    fn connect(&self) -> Result<Option<Socket>> {
        let mut deadline = None;
        while self.server.get().is_none() {
            if let Some(socket) = try_connect(&self.root, self.noun, self.id)? {
                return Ok(Some(socket));
            }
            match OsDisk.lock(&private_dir(&self.root)).map(|lock| self.take_over(lock)) {
                // Another client is opening or closing the files, which can take any time.
                Err(error) if error.kind() == ErrorKind::Locked => {}
                Ok(Err(error)) if error.kind() == ErrorKind::Locked => {
                    if deadline.get_or_insert(Deadline::after(LOCK_TIMEOUT)).remaining().is_zero() {
                        return Err(error);
                    }
                }
                outcome => return outcome?.map(|()| None),
            }
            sleep(CONNECT_RETRY);
        }
        Ok(None)
    }

    fn take_over(&self, lock: Lock) -> Result<()> {
        let root = (self.opener)(&self.root, self.was_connected.load(Ordering::Relaxed))?;
        let server = Server::start(root, self.noun, &socket_path(&self.root), lock)?;
        log::info!("this process is the owner of the {}: {}", self.noun, self.root.display());
        let session = server.session(self.id);
        self.server.get_or_init(|| (server, session));
        Ok(())
    }

    /// Waits for each owner to end, so that the store has a new one even if all clients are idle.
    fn stand_by(&self, first: Socket) {
        let mut next = Some(first);
        while let Some(socket) = next.map(Arc::new) {
            *self.standby_socket.lock() = Arc::downgrade(&socket);
            if self.check_open().is_ok() {
                // The owner sends nothing, so this returns when the connection ends.
                drop(Frame::receive(&socket));
            }
            drop(socket);
            next = self.reconnect();
            self.open_handles().iter().for_each(|handle| handle.resume());
        }
    }

    /// Like [`Client::connect`], but retries until the client is closed.
    fn reconnect(&self) -> Option<Socket> {
        while self.check_open().is_ok() {
            match self.connect() {
                Ok(socket) => return socket,
                Err(error) => log::warn!("cannot take over the {}: {error}", self.noun),
            }
            self.closing.wait(TAKEOVER_RETRY);
        }
        None
    }

    fn open_handles(&self) -> Vec<Arc<Handle>> {
        self.handles.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Fails with `Closed` if the client was closed, or opened before this process was forked.
    pub fn check_open(&self) -> Result<()> {
        match self.is_closed.load(Ordering::Acquire) || self.fork_count != fork_count() {
            false => Ok(()),
            true => Err(Error::new(ErrorKind::Closed, format!("the {} was closed", self.noun))),
        }
    }

    /// Completes the running calls, closes all handles and sends `flush`. If this client is the
    /// owner, it also closes the files.
    pub fn close(&self, flush: &impl Serialize) -> Result<()> {
        if self.fork_count != fork_count() {
            return Ok(());
        }
        let mut standby = self.standby.lock();
        if self.is_closed.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        drop(self.calls.write());
        self.open_handles().iter().for_each(|handle| handle.raise());
        let send = |kind| self.exchange_unchecked(&|_| Ok(Frame::new(kind, ROOT, encode(flush)?)));
        let outcome = send(CLOSE).and_then(|_| send(CALL));
        self.standby_socket.lock().upgrade().inspect(|socket| socket.stop(Shutdown::Both));
        self.closing.notify_always();
        drop(standby.take().map(JoinHandle::join));
        self.idle.lock().clear();
        outcome.and(self.server.get().map_or(Ok(()), |(server, _)| server.close()))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("root", &self.root)
            .field("is_owner", &self.server.get().is_some())
            .finish_non_exhaustive()
    }
}

/// Turns the errors that mean that the owner has ended into `None`.
fn none_if_ended<T>(root: &Path, outcome: io::Result<T>) -> Result<Option<T>> {
    use io::ErrorKind::{
        BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof,
    };
    outcome.map(Some).or_else(|error| match error.kind() {
        BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | UnexpectedEof => Ok(None),
        _ => Err(Error::io("call the owner", &socket_path(root), error)),
    })
}

fn try_connect(root: &Path, noun: &str, id: u64) -> Result<Option<Socket>> {
    let socket = none_if_ended(root, Socket::connect(&socket_path(root)))?;
    let Some(socket) = socket.flatten() else { return Ok(None) };
    let hello = Frame::new(HELLO, id, encode(&(VERSION, noun))?);
    // An owner that cannot serve the connection sends the reason before it closes it.
    none_if_ended(root, hello.send(&socket))?;
    let response = none_if_ended(root, Frame::receive(&socket))?;
    response.map(|response| response.into_outcome().map(|_| socket)).transpose()
}

/// Sends one request to the owner of a store, without becoming a client. Returns `None` if the
/// store has no owner.
pub fn ask_owner<T: DeserializeOwned>(root: &Path, request: &impl Serialize) -> Result<Option<T>> {
    let Some(socket) = try_connect(root, "store", 0)? else { return Ok(None) };
    let sent = Frame::new(CALL, ROOT, encode(request)?).send(&socket);
    let response = none_if_ended(root, sent.and_then(|()| Frame::receive(&socket)))?;
    response.map(|response| decode(&response.into_outcome()?.unwrap_or_default())).transpose()
}

/// Calls `wait` with parts of `timeout` until it returns true or the time has elapsed.
pub fn wait_in_slices(
    timeout: Duration,
    mut wait: impl FnMut(Duration) -> Result<bool>,
) -> Result<bool> {
    let deadline = Deadline::after(timeout);
    loop {
        let is_met = wait(deadline.remaining().min(WAIT_SLICE))?;
        if is_met || deadline.remaining().is_zero() {
            return Ok(is_met);
        }
    }
}

/// Returns the result of a call for a method that cannot fail. Logs an error instead.
pub fn or_default<T: Default>(outcome: Result<T>) -> T {
    outcome.unwrap_or_else(|error| {
        if error.kind() != ErrorKind::Closed {
            log::warn!("a call of the owner failed: {error}");
        }
        T::default()
    })
}
