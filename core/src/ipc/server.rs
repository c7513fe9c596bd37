//! The owner's side: a thread that accepts connections, and a thread for each connection.

use std::any::Any;
use std::collections::HashMap;
use std::fmt::Debug;
use std::net::Shutdown;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{io, mem};

use crate::base::sync::{Mutex, RwLock};
use crate::disk::{Deadline, Disk, EventFd, Listener, Lock, OsDisk, Socket};
use crate::error::{Error, ErrorKind, Result};
use crate::ipc::wire::{CALL, CLOSE, EVENT, Frame, OPEN, ROOT, VERSION, decode};
use crate::tasks::{sleep, spawn};

/// How long a closing owner waits for clients to receive their last responses.
const LINGER: Duration = Duration::from_secs(1);

/// Delay after a connection could not be accepted, for example for lack of a descriptor.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// An object of the owner that clients call. No method may wait for an event for longer than
/// [`WAIT_SLICE`](crate::ipc::WAIT_SLICE).
pub trait Service: Any + Debug + Send + Sync {
    /// Executes an encoded request and returns the encoded result.
    fn call(&self, _request: &[u8]) -> Result<Vec<u8>> {
        Err(unsupported())
    }

    /// Opens a handle. It is dropped when its client closes it or ends.
    fn open_handle(&self, _request: &[u8]) -> Result<Arc<dyn Service>> {
        Err(unsupported())
    }

    /// Signals `event`, which the client polls, from now on.
    fn set_event(&self, _event: EventFd) -> Result<()> {
        Err(unsupported())
    }

    /// Calls `create`, which creates a file in the root. Makes room for it if the disk is full.
    fn create_file(&self, create: &mut dyn FnMut() -> Result<()>) -> Result<()> {
        create()
    }

    /// Closes the object. Unlike dropping it, this returns errors.
    fn shut_down(&self) -> Result<()> {
        Ok(())
    }
}

/// The open handles of a client, by id. Its connections own them, so they end with the last one.
pub type Session = Mutex<HashMap<u64, Arc<dyn Service>>>;

/// Serves a store or a record queue.
#[derive(Debug)]
pub struct Server {
    pub root: Arc<dyn Service>,
    /// "store" or "queue".
    noun: &'static str,
    /// Path of the socket.
    path: PathBuf,
    /// The lock that makes this process the owner, or `None` once it closes. Calls hold it shared.
    ownership: RwLock<Option<Lock>>,
    sessions: Mutex<HashMap<u64, Weak<Session>>>,
    acceptor: Mutex<Option<(Arc<Listener>, JoinHandle<()>)>>,
    connections: Mutex<Vec<(Weak<Socket>, JoinHandle<()>)>>,
}

impl Server {
    /// Starts to serve `root` at `path`.
    pub fn start(
        root: Arc<dyn Service>,
        noun: &'static str,
        path: &Path,
        lock: Lock,
    ) -> Result<Arc<Self>> {
        let (sessions, acceptor, connections) = Default::default();
        let (path, ownership) = (path.to_owned(), RwLock::new(Some(lock)));
        let server = Self { root, noun, path, ownership, sessions, acceptor, connections };
        let server = Arc::new(server);
        let failed = |error| Error::io("create socket", &server.path, error);
        let mut bound = None;
        let mut bind = || Listener::bind(&server.path).map(|new| bound = Some(new)).map_err(failed);
        server.root.create_file(&mut bind)?;
        let listener = Arc::new(bound.expect("created above"));
        let own = (Arc::clone(&server), Arc::clone(&listener));
        let thread = spawn("accept", &server.path, move || own.0.accept(&own.1))?;
        *server.acceptor.lock() = Some((listener, thread));
        Ok(server)
    }

    fn accept(self: &Arc<Self>, listener: &Listener) {
        let mut is_reported = false;
        while let Some(accepted) = listener.next().transpose() {
            let outcome = accepted.map(|socket| self.add_connection(&Arc::new(socket)));
            if let Err(error) = &outcome {
                if !is_reported {
                    log::warn!("cannot accept a connection: {}: {error}", self.path.display());
                }
                sleep(ACCEPT_RETRY);
            }
            is_reported = outcome.is_err();
        }
    }

    fn add_connection(self: &Arc<Self>, socket: &Arc<Socket>) {
        let mut connections = self.connections.lock();
        connections.retain(|(_, thread)| !thread.is_finished());
        let own = (Arc::clone(self), Arc::clone(socket));
        // An error of the socket means that the client has ended.
        match spawn("serve", &self.path, move || drop(own.0.serve(&own.1))) {
            Ok(thread) => connections.push((Arc::downgrade(socket), thread)),
            Err(error) => drop(Frame::response(Err(error)).send(socket)),
        }
    }

    /// Answers the requests of a connection until either side ends.
    fn serve(&self, socket: &Socket) -> io::Result<()> {
        let hello = Frame::receive(socket)?;
        if let Err(error) = self.check_hello(&hello.payload) {
            return Frame::response(Err(error)).send(socket);
        }
        let session = self.session(hello.id);
        let mut response = Frame::response(Ok(Some(Vec::new())));
        loop {
            response.send(socket)?;
            let request = Frame::receive(socket)?;
            let ownership = self.ownership.read();
            if ownership.is_none() {
                // The client repeats the request with the next owner.
                return Ok(());
            }
            let outcome = catch_unwind(AssertUnwindSafe(|| self.execute(&session, request)));
            let panicked = |_| Err(Error::new(ErrorKind::Poisoned, "a call panicked in the owner"));
            response = Frame::response(outcome.unwrap_or_else(panicked));
        }
    }

    fn check_hello(&self, payload: &[u8]) -> Result<()> {
        let (version, noun): (&str, &str) = decode(payload)?;
        let (kind, text) = if version != VERSION {
            (ErrorKind::Version, format!("the owner runs spanlog {VERSION}, expected {version}"))
        } else if noun != self.noun {
            (ErrorKind::Invalid, format!("the directory contains a {}, not a {noun}", self.noun))
        } else {
            return Ok(());
        };
        Err(Error::new(kind, text).at(&self.path))
    }

    /// Returns the session of a client. Creates it if necessary.
    pub fn session(&self, client: u64) -> Arc<Session> {
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, session| session.strong_count() > 0);
        let session = sessions.get(&client).and_then(Weak::upgrade).unwrap_or_default();
        sessions.insert(client, Arc::downgrade(&session));
        session
    }

    /// Executes a request. Returns `None` if its handle is not open.
    pub fn execute(&self, session: &Session, request: Frame) -> Result<Option<Vec<u8>>> {
        let Frame { kind, id, payload, event } = request;
        let handle = || session.lock().get(&id).cloned();
        match kind {
            CALL if id == ROOT => return self.root.call(&payload).map(Some),
            CALL => return handle().map(|handle| handle.call(&payload)).transpose(),
            OPEN => {
                let opened = self.root.open_handle(&payload)?;
                session.lock().entry(id).or_insert(opened);
            }
            EVENT => {
                let Some(handle) = handle() else { return Ok(None) };
                handle.set_event(event.ok_or_else(EventFd::not_received)?)?;
            }
            CLOSE => {
                let is_closed = |other: &u64, _: &mut _| id == ROOT || id == *other;
                let closed: Vec<_> = session.lock().extract_if(is_closed).collect();
                closed.iter().try_for_each(|(_, handle)| handle.shut_down())?;
            }
            _ => return Err(unsupported()),
        }
        Ok(Some(Vec::new()))
    }

    /// Completes the running calls, closes the store or queue, and lets a client take over.
    pub fn close(&self) -> Result<()> {
        let Some((listener, thread)) = self.acceptor.lock().take() else { return Ok(()) };
        listener.stop();
        drop((thread.join(), listener));
        // Locked first: a client that has just connected can still take a message until then.
        let mut ownership = self.ownership.write();
        // The handles of clients outlive the store, so that their messages are not returned.
        let sessions: Vec<_> = self.sessions.lock().values().filter_map(Weak::upgrade).collect();
        let lock = ownership.take();
        drop(ownership);
        let outcome = self.root.shut_down();
        // A socket that remains tells the next owner to expect clients with messages in process.
        if sessions.iter().all(|session| session.lock().is_empty())
            && let Err(error) = OsDisk.remove(&self.path)
        {
            log::debug!("cannot remove the socket: {error}");
        }
        drop(lock);
        self.disconnect();
        outcome
    }

    fn disconnect(&self) {
        let connections = mem::take(&mut *self.connections.lock());
        let sockets = || connections.iter().filter_map(|(socket, _)| socket.upgrade());
        sockets().for_each(|socket| socket.stop(Shutdown::Read));
        let deadline = Deadline::after(LINGER);
        while sockets().count() > 0 {
            // A client repeats a call that gets no response, so only those that do not read theirs
            // are disconnected.
            if deadline.remaining().is_zero() {
                let blocked = sockets().filter(|socket| !socket.is_writable());
                blocked.for_each(|socket| socket.stop(Shutdown::Both));
            }
            sleep(Duration::from_millis(1));
        }
        connections.into_iter().for_each(|(_, thread)| drop(thread.join()));
    }
}

fn unsupported() -> Error {
    Error::new(ErrorKind::Version, "unsupported request from another process")
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Service for () {}

    /// Closes a server that has yet to send `len` bytes after `delay`. Returns the client's end.
    fn close_before_response(delay: Duration, len: usize) -> Socket {
        let dir = tempfile::tempdir().unwrap();
        let (path, lock) = (dir.path().join("other"), OsDisk.lock(dir.path()).unwrap());
        let server = Server::start(Arc::new(()), "queue", &dir.path().join("own"), lock).unwrap();
        let listener = Listener::bind(&path).unwrap();
        let client = Socket::connect(&path).unwrap().unwrap();
        let socket = Arc::new(listener.next().unwrap().unwrap());
        let weak = Arc::downgrade(&socket);
        let thread = spawn("serve", &path, move || {
            sleep(delay);
            drop(Frame::response(Ok(Some(vec![7; len]))).send(&socket));
        });
        server.connections.lock().push((weak, thread.unwrap()));
        server.close().unwrap();
        client
    }

    #[test]
    fn closing_waits_for_a_response_that_is_sent_late() {
        let client = close_before_response(2 * LINGER, 1);
        assert_eq!(Frame::receive(&client).unwrap().payload, [7]);
    }

    #[test]
    fn closing_disconnects_a_client_that_does_not_read() {
        let client = close_before_response(Duration::ZERO, 64 << 20);
        assert_eq!(Frame::receive(&client).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
