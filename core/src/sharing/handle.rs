//! A client's handle of a cursor, watch or reader, which stays valid when the owner changes.

use std::fmt;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::{ErrorKind, Result};

use crate::encoding::{decode, encode};
use crate::sharing::wire::{CALL, CLOSE, EVENT, Frame, OPEN};
use crate::sharing::{Client, TimedMutex, WaitTime};

/// Tells a new owner about the state of a handle.
pub type Restore = Box<dyn Fn(&Handle) -> Result<()> + Send + Sync>;

/// Refers to an object of the owner. Dropping it closes the object.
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
    /// Opens an object with [`Service::open_handle`](crate::sharing::Service::open_handle).
    pub fn open(
        client: &Arc<Client>,
        request: &impl Serialize,
        restore: Option<Restore>,
    ) -> Result<Arc<Self>> {
        client.check_open()?;
        let (id, open) = (client.next_handle.fetch_add(1, Ordering::Relaxed), encode(request)?);
        let (event, is_event_sent) = Default::default();
        let handle = Self { client: Arc::clone(client), id, open, restore, event, is_event_sent };
        let handle = Arc::new(handle);
        client.handles.lock().insert(id, Arc::downgrade(&handle));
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
            let copy = |event| Frame { event: Some(event), ..Frame::new(EVENT, self.id, vec![]) };
            // After an error the caller must wake up, in order to try again.
            self.exchange(&|_| event.try_clone().map(copy)).inspect_err(|_| event.raise())?;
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
        self.event.get().inspect(|event| event.raise());
    }

    /// Returns the descriptor without asking the owner to signal it. Requires: the handle was
    /// opened by [`Handle::with_event`].
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.event.get().expect("created with the handle").descriptor()
    }

    /// Continues with a new owner.
    pub(super) fn resume(&self) {
        log_failure(self.restore.as_ref().map_or(Ok(()), |restore| restore(self)));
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
