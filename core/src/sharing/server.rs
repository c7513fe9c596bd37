//! The owner's side: executes the requests of clients, and keeps their handles.

use std::any::Any;
use std::collections::HashMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};

use spanlog_engine::base::sync::{Mutex, RwLock};
use spanlog_engine::disk::{EventFd, Lock, descriptor_limit};
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::encoding::decode;
use crate::sharing::trust::Trust;
use crate::sharing::wire::{CALL, CLOSE, EVENT, Frame, OPEN, ROOT, VALUE, VERSION};

/// Limit on the open handles of one client.
const MAX_HANDLES: usize = 1 << 16;

/// An object of the owner that clients call. A request that waits for an event has a
/// [`WaitTime`](crate::sharing::wire::WaitTime).
pub trait Service: Any + Send + Sync {
    /// Executes an encoded request and returns the encoded result.
    fn call(&self, _request: &[u8]) -> Result<Vec<u8>> {
        Err(unsupported())
    }

    /// Returns the rights that an encoded request would lend to its client.
    fn needed_trust(&self, _request: &[u8]) -> Result<Trust> {
        Ok(Trust::Store)
    }

    /// Takes back the messages in the result of a call, because the client has not received it.
    fn withdraw(&self, _request: &[u8], _result: &[u8]) -> Result<()> {
        Ok(())
    }

    /// Returns the length of the longest request that can be valid, in bytes.
    fn max_request_bytes(&self) -> u64 {
        0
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

// Not a supertrait: the code that prints all implementations would be in every program.
impl fmt::Debug for dyn Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Service")
    }
}

/// The open handles of a client, by id. Its connections own them, so they end with the last one.
pub type Session = Mutex<HashMap<u64, OpenHandle>>;

#[derive(Debug)]
pub struct OpenHandle {
    service: Arc<dyn Service>,
    /// A clone of [`Server::events`], if the client has sent a descriptor.
    event: Option<Arc<()>>,
}

/// Serves a store.
#[derive(Debug)]
pub struct Server {
    pub root: Arc<dyn Service>,
    /// The lock that makes this process the owner, or `None` once it closes. Calls hold it shared.
    ownership: RwLock<Option<Lock>>,
    sessions: Mutex<HashMap<u64, Weak<Session>>>,
    /// Its reference count is the number of descriptors that clients have sent, plus one.
    events: Arc<()>,
}

impl Server {
    pub fn new(root: Arc<dyn Service>, lock: Lock) -> Self {
        let ownership = RwLock::new(Some(lock));
        Self { root, ownership, sessions: Mutex::default(), events: Arc::default() }
    }

    /// Checks the first request of a connection.
    pub fn check_hello(&self, payload: &[u8]) -> Result<()> {
        let version: &str = decode(payload)?;
        if version != VERSION {
            let text = format!("the owner runs spanlog {VERSION}, expected {version}");
            return Err(Error::new(ErrorKind::Version, text));
        }
        Ok(())
    }

    /// Returns the session of a client. Creates it if necessary.
    pub fn session(&self, client: u64) -> Arc<Session> {
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, session| session.strong_count() > 0);
        let session = sessions.get(&client).and_then(Weak::upgrade).unwrap_or_default();
        sessions.insert(client, Arc::downgrade(&session));
        session
    }

    /// Returns the response to a request of another process, or `None` if the server is closed.
    pub fn respond(&self, session: &Session, trust: Trust, request: &mut Frame) -> Option<Frame> {
        let ownership = self.ownership.read();
        ownership.as_ref()?;
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            if trust < Trust::Process && request.kind == CALL && request.id == ROOT {
                trust.require(self.root.needed_trust(&request.payload)?)?;
            }
            self.execute(session, request)
        }));
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(_) => Err(Error::new(ErrorKind::Poisoned, "a call panicked in the owner")),
        };
        Some(Frame::response(outcome))
    }

    /// Executes a request. Returns `None` if its handle is not open.
    pub fn execute(&self, session: &Session, request: &mut Frame) -> Result<Option<Vec<u8>>> {
        let id = request.id;
        let payload = &request.payload;
        match request.kind {
            CALL if id == ROOT => return self.root.call(payload).map(Some),
            CALL => {
                let Some(handle) = service(session, id) else { return Ok(None) };
                return handle.call(payload).map(Some);
            }
            OPEN => self.open_handle(session, id, payload)?,
            EVENT => {
                let event = request.event.take().ok_or_else(EventFd::not_received)?;
                let Some(handle) = service(session, id) else { return Ok(None) };
                self.count_event(session, id)?;
                handle.set_event(event)?;
            }
            CLOSE => {
                let is_closed = |other: &u64, _: &mut _| id == ROOT || id == *other;
                let closed: Vec<_> = session.lock().extract_if(is_closed).collect();
                closed.iter().try_for_each(|(_, handle)| handle.service.shut_down())?;
            }
            _ => return Err(unsupported()),
        }
        Ok(Some(Vec::new()))
    }

    fn open_handle(&self, session: &Session, id: u64, request: &[u8]) -> Result<()> {
        if session.lock().len() >= MAX_HANDLES {
            let text = "the client has too many open cursors and watches";
            return Err(Error::new(ErrorKind::Full, text).with_limit(MAX_HANDLES as u64));
        }
        let service = self.root.open_handle(request)?;
        session.lock().entry(id).or_insert(OpenHandle { service, event: None });
        Ok(())
    }

    /// Counts the descriptor of a handle. Clients may use a quarter of the owner's descriptors for
    /// these and a half for connections, so that it can still open its files.
    fn count_event(&self, session: &Session, id: u64) -> Result<()> {
        let limit = descriptor_limit() / 4;
        let mut handles = session.lock();
        let Some(OpenHandle { event: event @ None, .. }) = handles.get_mut(&id) else {
            return Ok(());
        };
        if Arc::strong_count(&self.events) > limit {
            let text = "clients poll too many descriptors: raise the owner's limit (ulimit -n)";
            return Err(Error::new(ErrorKind::Full, text).with_limit(limit as u64));
        }
        *event = Some(Arc::clone(&self.events));
        Ok(())
    }

    /// Takes back the messages of a response that could not be sent.
    pub fn withdraw(&self, session: &Session, request: &Frame, response: &Frame) {
        let ownership = self.ownership.read();
        if ownership.is_some()
            && request.kind == CALL
            && response.kind == VALUE
            && let Some(handle) = service(session, request.id)
            && let Err(error) = handle.withdraw(&request.payload, &response.payload)
        {
            log::warn!("cannot take back messages that a client has not received: {error}");
        }
    }

    /// Completes the running calls, closes the store, and lets a client take over. Calls
    /// `remove_socket` before that, unless clients have open handles.
    pub fn close(&self, remove_socket: impl FnOnce()) -> Result<()> {
        // Locked first: a client that has just connected can still take a message until then.
        let mut ownership = self.ownership.write();
        // The handles of clients outlive the store, so that their messages are not returned.
        let sessions: Vec<_> = self.sessions.lock().values().filter_map(Weak::upgrade).collect();
        let lock = ownership.take();
        drop(ownership);
        assert!(lock.is_some(), "a server is closed once");
        let outcome = self.root.shut_down();
        // A socket that remains tells the next owner to expect clients with messages in process.
        if sessions.iter().all(|session| session.lock().is_empty()) {
            remove_socket();
        }
        drop(lock);
        outcome
    }
}

fn service(session: &Session, id: u64) -> Option<Arc<dyn Service>> {
    session.lock().get(&id).map(|handle| Arc::clone(&handle.service))
}

fn unsupported() -> Error {
    Error::new(ErrorKind::Version, "unsupported request from another process")
}
