//! The owner's socket: a thread that accepts connections, and a thread for each connection.
//!
//! A client may be faulty or suspended. This file limits the threads, descriptors, memory and time
//! that it can take from the owner.

use std::collections::HashMap;
use std::net::Shutdown;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{io, mem};

use spanlog_engine::base::sync::Mutex;
use spanlog_engine::disk::{Deadline, Disk, EventFd, OsDisk, descriptor_limit};
use spanlog_engine::engine::background::{sleep, spawn};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{private_dir, socket_path};

use crate::sharing::server::{Server, Session};
use crate::sharing::socket::{KeepWaiting, Listener, Socket};
use crate::sharing::trust::Trust;
use crate::sharing::wire::{CLOSE, DECLINED, Frame, Incoming, ROOT};

/// Limit on the connections of all clients, unless the process has few descriptors.
const MAX_CONNECTIONS: usize = 4096;

/// Limit on the payload of the first request of a connection, in bytes.
const MAX_HELLO_BYTES: u64 = 256;

/// While more bytes are being received and sent, clients get only [`SHORT_TRANSFER`].
const MAX_BYTES_IN_TRANSFER: u64 = 256 << 20;

/// Time for a client to send a request that it has begun, or to receive a response.
const TRANSFER: Duration = Duration::from_secs(10);

/// The same time if the owner is closing or short of memory.
const SHORT_TRANSFER: Duration = Duration::from_secs(1);

/// Delay after a connection could not be accepted, for example for lack of a descriptor.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// How often the owner checks that its socket still exists, in milliseconds. The time doubles while
/// no client connects.
const FIRST_CHECK_MS: i32 = 500;
const LAST_CHECK_MS: i32 = 5000;

/// Connects a [`Server`] to its clients.
pub struct Connections {
    server: Arc<Server>,
    disk: OsDisk,
    root: PathBuf,
    /// Device and inode of the directory of the socket, whose lock the server holds.
    directory: Option<(u64, u64)>,
    is_closing: AtomicBool,
    /// Ends the wait for a connection.
    stop: EventFd,
    acceptor: Mutex<Option<JoinHandle<()>>>,
    open: Mutex<Vec<Connection>>,
    bytes_in_transfer: AtomicU64,
}

struct Connection {
    socket: Weak<Socket>,
    process: Option<i32>,
    thread: JoinHandle<()>,
}

impl Connections {
    /// Creates the socket in `root`, and starts to accept connections.
    pub fn start(server: &Arc<Server>, disk: &OsDisk, root: &Path) -> Result<Arc<Self>> {
        let connections = Arc::new(Self {
            server: Arc::clone(server),
            disk: disk.clone(),
            root: root.to_owned(),
            directory: directory_id(disk, root)?,
            is_closing: AtomicBool::new(false),
            stop: EventFd::new()?,
            acceptor: Mutex::default(),
            open: Mutex::default(),
            bytes_in_transfer: AtomicU64::new(0),
        });
        let listener = connections.bind()?;
        let acceptor = Arc::clone(&connections);
        let thread = spawn("accept", root, move || acceptor.accept(listener))?;
        *connections.acceptor.lock() = Some(thread);
        Ok(connections)
    }

    fn bind(&self) -> Result<Listener> {
        let path = socket_path(&self.root);
        let mut listener = None;
        self.server.root.create_file(&mut || {
            let bound = Listener::bind(&self.disk, &path);
            listener = Some(bound.map_err(|error| Error::io("create socket", &path, error))?);
            Ok(())
        })?;
        Ok(listener.expect("created above"))
    }

    /// Returns false if the store was moved or deleted. Its path may now belong to another one.
    fn is_at_root(&self) -> bool {
        directory_id(&self.disk, &self.root).is_ok_and(|found| found == self.directory)
    }

    fn accept(self: &Arc<Self>, mut listener: Listener) {
        let mut is_reported = false;
        let mut check_ms = FIRST_CHECK_MS;
        while !self.is_closing.load(Ordering::Acquire) {
            let next = listener.next(&self.stop, check_ms);
            let is_idle = matches!(next, Ok(None));
            check_ms = if is_idle { LAST_CHECK_MS.min(2 * check_ms) } else { FIRST_CHECK_MS };
            let outcome = match next {
                Ok(Some(socket)) => self.add(socket),
                Ok(None) => self.restore_socket(&mut listener),
                Err(error) => {
                    sleep(ACCEPT_RETRY);
                    Err(Error::io("accept a connection", &socket_path(&self.root), error))
                }
            };
            if let Err(error) = &outcome
                && !is_reported
            {
                log::warn!("{error}");
            }
            is_reported = outcome.is_err();
        }
    }

    /// Creates the socket again if it was removed, as scripts do with sockets that look stale.
    fn restore_socket(&self, listener: &mut Listener) -> Result<()> {
        let path = socket_path(&self.root);
        let is_served = listener.is_usable_at(&path) || listener.is_replaced_at(&self.disk, &path);
        if !is_served && self.is_at_root() {
            *listener = self.bind()?;
            log::warn!("the socket was removed, and has been created again: {}", path.display());
        }
        Ok(())
    }

    fn add(self: &Arc<Self>, socket: Socket) -> Result<()> {
        let mut open = self.open.lock();
        open.retain(|connection| !connection.thread.is_finished());
        let process = socket.peer_process();
        let limit = MAX_CONNECTIONS.min(descriptor_limit() / 2);
        if open.len() >= limit && !make_room(&open, process) {
            // The client tries again until its timeout.
            let text = "clients have too many connections: raise the owner's limit (ulimit -n)";
            return Err(Error::new(ErrorKind::Full, text).at(&self.root).with_limit(limit as u64));
        }
        let socket = Arc::new(socket);
        let connections = Arc::clone(self);
        let served = Arc::clone(&socket);
        // An error of the socket means that the client has ended or has given up.
        match spawn("serve", &self.root, move || drop(connections.serve(&served))) {
            Ok(thread) => {
                open.push(Connection { socket: Arc::downgrade(&socket), process, thread })
            }
            Err(error) => drop(self.send(&socket, &Frame::response(Err(error)))),
        }
        Ok(())
    }

    /// Answers the requests of a connection until either side ends.
    fn serve(&self, socket: &Socket) -> io::Result<()> {
        let hello = self.receive(socket, MAX_HELLO_BYTES)?;
        let client = match hello {
            Ok(hello) => self.server.check_hello(&hello.payload).map(|()| hello.id),
            Err(error) => Err(error),
        };
        let session = match client {
            Ok(client) => self.server.session(client),
            Err(error) => {
                let error = error.at(&socket_path(&self.root));
                return self.send(socket, &Frame::response(Err(error)));
            }
        };
        self.send(socket, &Frame::response(Ok(Some(Vec::new()))))?;
        let trust = Trust::of(socket.peer_user()?, &self.disk);
        while self.answer(socket, &session, trust)? {}
        Ok(())
    }

    /// Answers one request. Returns false if the connection has to end.
    fn answer(&self, socket: &Socket, session: &Session, trust: Trust) -> io::Result<bool> {
        let is_awaited = socket.wait_idle()?;
        let mut request = match self.receive(socket, self.server.root.max_request_bytes())? {
            Ok(request) => request,
            Err(error) => {
                self.send(socket, &Frame::response(Err(error)))?;
                return Ok(true);
            }
        };
        // The caller has been told that the call failed, and may have repeated it.
        if !is_awaited && request.kind != CLOSE {
            return Ok(false);
        }
        let Some(response) = self.server.respond(session, trust, &mut request) else {
            // Without this, the client would have to assume that it may have been executed.
            self.send(socket, &Frame::new(DECLINED, ROOT, Vec::new()))?;
            return Ok(false);
        };
        if let Err(error) = self.send(socket, &response) {
            self.server.withdraw(session, &request, &response);
            return Err(error);
        }
        Ok(true)
    }

    /// Receives a request. The inner error is the response to one of more than `limit` bytes.
    fn receive(&self, socket: &Socket, limit: u64) -> io::Result<Result<Frame>> {
        let incoming = self.transfer(0, |keep_waiting| Incoming::begin(socket, keep_waiting))?;
        if incoming.len > limit {
            let text = format!("a call of {} bytes is too large", incoming.len);
            self.transfer(0, |keep_waiting| incoming.discard(socket, keep_waiting))?;
            return Ok(Err(Error::new(ErrorKind::TooLarge, text).with_limit(limit)));
        }
        self.transfer(incoming.len, |keep_waiting| incoming.finish(socket, keep_waiting)).map(Ok)
    }

    fn send(&self, socket: &Socket, response: &Frame) -> io::Result<()> {
        let len = response.payload.len() as u64;
        self.transfer(len, |keep_waiting| response.send(socket, keep_waiting))
    }

    /// Limits the time for which a client can keep `len` bytes of the owner's memory in use.
    fn transfer<T>(&self, len: u64, run: impl FnOnce(KeepWaiting<'_>) -> T) -> T {
        let short = Deadline::after(SHORT_TRANSFER);
        let usual = short.extended(TRANSFER - SHORT_TRANSFER);
        let keep_waiting = || {
            let others = self.bytes_in_transfer.load(Ordering::Relaxed) - len;
            let is_urgent =
                others > MAX_BYTES_IN_TRANSFER || self.is_closing.load(Ordering::Acquire);
            let deadline = if is_urgent { short } else { usual };
            !deadline.remaining().is_zero()
        };
        self.bytes_in_transfer.fetch_add(len, Ordering::Relaxed);
        let outcome = run(&keep_waiting);
        let total = self.bytes_in_transfer.fetch_sub(len, Ordering::Relaxed);
        debug_assert!(total >= len, "the total includes every running transfer");
        outcome
    }

    /// Closes the server, and then the connections, after their last responses.
    pub fn close(&self) -> Result<()> {
        let Some(acceptor) = self.acceptor.lock().take() else { return Ok(()) };
        self.is_closing.store(true, Ordering::Release);
        self.stop.raise();
        drop(acceptor.join());
        let outcome = self.server.close(|| {
            if self.is_at_root()
                && let Err(error) = self.disk.remove(&socket_path(&self.root))
            {
                log::debug!("cannot remove the socket: {error}");
            }
        });
        let open = mem::take(&mut *self.open.lock());
        for connection in &open {
            connection.stop();
        }
        for connection in open {
            drop(connection.thread.join());
        }
        outcome
    }
}

impl Connection {
    /// Ends the connection once its running call has been answered.
    fn stop(&self) {
        if let Some(socket) = self.socket.upgrade() {
            socket.stop(Shutdown::Read);
        }
    }
}

/// Ends the newest connection of the process that has the most, in favor of `process`. Returns
/// false if that would not be fairer.
fn make_room(open: &[Connection], process: Option<i32>) -> bool {
    let mut counts = HashMap::new();
    for connection in open {
        *counts.entry(connection.process).or_insert(0) += 1;
    }
    let process_count = counts.get(&process).copied().unwrap_or(0);
    let busiest = open.iter().max_by_key(|connection| counts[&connection.process]);
    let evicted = busiest.filter(|connection| counts[&connection.process] > process_count + 1);
    let Some(evicted) = evicted else { return false };
    evicted.stop();
    true
}

fn directory_id(disk: &OsDisk, root: &Path) -> Result<Option<(u64, u64)>> {
    Ok(disk.stat(&private_dir(root))?.map(|found| (found.device, found.inode)))
}
