//! A shared record queue: the clients' handle, and the owner's answers to its requests.

use std::collections::HashMap;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::Joined;
use spanlog_engine::disk::{Clock, Disk};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::{OptionScope, Origin};

use crate::encoding::{Bytes, decode, encode};
use crate::queue::{LeasingReader, LocalQueue, OnFull, QueueOptions, ReaderStat, RecordQueue};
use crate::sharing::changes::{SentOptions, takeover_options};
use crate::sharing::client::{Client, Handle};
use crate::sharing::reader::{ReaderRequest, RemoteReader};
use crate::sharing::server::Service;
use crate::sharing::space::{serve_space, space_fd};
use crate::sharing::trust::Trust;
use crate::sharing::wire::WaitTime;
use crate::timer::{TimedMutex, WAIT_SLICE, is_interrupted};

/// Limit on a request to a queue of any capacity, in bytes.
const MAX_REQUEST_BYTES: u64 = 4 << 30;

/// What a client asks of the queue. Most are methods of [`Queue`](crate::Queue).
#[derive(Serialize, Deserialize)]
pub enum QueueRequest<'a> {
    /// The bodies, and how long the client has waited for space. Returns `None` if it has to
    /// continue to wait.
    Push(Vec<Bytes<'a>>, Duration),
    CreateReader(&'a str),
    RemoveReader(&'a str),
    WaitSpace(WaitTime),
    Flush,
    Recovery,
    Stat,
    Verify,
    PeekOldest,
    Configure(Box<SentOptions<QueueOptions>>),
    /// The options with which a client opens the queue. Returns [`Joined`].
    Join(Box<SentOptions<QueueOptions>>),
}

/// A handle of a shared queue.
#[derive(Debug)]
pub struct RemoteQueue {
    pub client: Arc<Client>,
    /// Signals space. Opened on first use.
    space: OnceLock<Arc<Handle>>,
    /// All handles of a reader in this client share its records.
    readers: TimedMutex<HashMap<String, Arc<RemoteReader>>>,
}

/// Calls `push` with the time that it has waited for space, until it returns a result.
pub fn repeat_push(push: impl Fn(Duration) -> Result<Option<Position>>) -> Result<Position> {
    let mut waited = Duration::ZERO;
    loop {
        if let Some(end) = push(waited)? {
            return Ok(end);
        }
        if is_interrupted() {
            return Err(Error::new(ErrorKind::Full, "interrupted while waiting for space"));
        }
        waited += WAIT_SLICE;
    }
}

impl Drop for RemoteQueue {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            log::warn!("cannot close the queue cleanly: {error}");
        }
    }
}

impl RemoteQueue {
    /// `is_inherited` is true if the parent process has already opened the queue.
    pub fn open(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &QueueOptions,
        is_inherited: bool,
    ) -> Result<Self> {
        let timeout = options.owner_timeout;
        let disk = Arc::clone(disk);
        let clock = Arc::clone(clock);
        let changes = SentOptions::new(options, OptionScope::is_saved)?;
        let options = options.clone();
        let opener = move |root: &Path, is_takeover: bool| -> Result<Arc<dyn Service>> {
            let mut options = options.clone();
            if is_takeover || is_inherited {
                options = takeover_options(disk.as_ref(), root, &options)?;
            }
            Ok(Arc::new(LocalQueue::open(Arc::clone(&disk), Arc::clone(&clock), root, options)?))
        };
        let client = Client::open(root.to_owned(), "queue", timeout, Box::new(opener))?;
        let queue = Self { client, space: OnceLock::new(), readers: TimedMutex::default() };
        if !is_inherited && !changes.is_empty() && !queue.client.is_first_owner() {
            queue.call::<Joined>(QueueRequest::Join(Box::new(changes)))?.log();
        }
        Ok(queue)
    }

    pub fn close(&self) -> Result<()> {
        self.client.close(&QueueRequest::Flush)
    }

    pub fn call<T: DeserializeOwned>(&self, request: QueueRequest<'_>) -> Result<T> {
        self.client.call(&request)
    }

    pub fn push(&self, bodies: &[&[u8]]) -> Result<Position> {
        repeat_push(|waited| {
            self.call(QueueRequest::Push(bodies.iter().copied().map(Bytes).collect(), waited))
        })
    }

    pub fn space_fd(&self) -> Result<BorrowedFd<'_>> {
        space_fd(&self.space, &self.client, &None::<&str>)
    }

    pub fn reader(&self, name: &str) -> Result<Arc<RemoteReader>> {
        let mut readers = self.client.lock(&self.readers)?;
        match readers.get(name).map(|known| known.call::<ReaderStat>(ReaderRequest::Stat)) {
            Some(Ok(_)) => {}
            Some(Err(error)) if error.kind() != ErrorKind::Closed => return Err(error),
            // It is new, or was removed in the meantime.
            _ => {
                self.call::<()>(QueueRequest::CreateReader(name))?;
                let handle = Handle::with_event(&self.client, &Some(name))?;
                readers.insert(name.to_owned(), Arc::new(RemoteReader::new(name, handle)));
            }
        }
        Ok(Arc::clone(&readers[name]))
    }
}

impl Service for LocalQueue {
    fn call(&self, request: &[u8]) -> Result<Vec<u8>> {
        match decode(request)? {
            QueueRequest::Push(bodies, waited) => {
                let bodies: Vec<_> = bodies.iter().map(|body| body.0).collect();
                encode(&push_briefly(&self.queue, &bodies, waited)?)
            }
            QueueRequest::CreateReader(name) => encode(&self.reader(name).map(drop)?),
            QueueRequest::RemoveReader(name) => encode(&self.remove_reader(name)?),
            QueueRequest::WaitSpace(timeout) => encode(&self.wait_space(timeout.granted())?),
            QueueRequest::Flush => encode(&self.flush()?),
            QueueRequest::Recovery => encode(&self.recovery),
            QueueRequest::Stat => encode(&self.stat()),
            QueueRequest::PeekOldest => encode(&self.peek_oldest()?),
            QueueRequest::Configure(changes) => {
                encode(&self.queue.configure(&changes.0, Origin::Configuration)?)
            }
            QueueRequest::Join(given) => {
                let configure = |new: &_, origin| self.queue.configure(new, origin);
                encode(&self.queue.directories.join(&given.0, configure)?)
            }
            QueueRequest::Verify => encode(&self.verify()?),
        }
    }

    fn needed_trust(&self, request: &[u8]) -> Result<Trust> {
        Ok(match decode(request)? {
            QueueRequest::Configure(changes) => Trust::to_configure(&changes.0.directories),
            _ => Trust::Store,
        })
    }

    fn max_request_bytes(&self) -> u64 {
        let capacity = self.queue.capacity().saturating_mul(self.queue.options.segment_size);
        // An acknowledgement names each record, which can take more bytes than a short record has.
        capacity.saturating_mul(4).min(MAX_REQUEST_BYTES)
    }

    fn open_handle(&self, request: &[u8]) -> Result<Arc<dyn Service>> {
        Ok(match decode(request)? {
            Some(name) => Arc::new(LeasingReader::open(&self.queue, name)?),
            None => serve_space(&self.queue.directories.space),
        })
    }

    fn create_file(&self, create: &mut dyn FnMut() -> Result<()>) -> Result<()> {
        self.queue.directories.write_with_reserve(create)
    }

    fn shut_down(&self) -> Result<()> {
        self.close()
    }
}

/// Pushes, but waits for space for at most [`WAIT_SLICE`]. Returns `None` if the caller, which
/// has already `waited`, has to continue to wait.
pub fn push_briefly(
    queue: &RecordQueue,
    bodies: &[&[u8]],
    waited: Duration,
) -> Result<Option<Position>> {
    let left = match queue.live.on_full() {
        OnFull::Block(timeout) => timeout.saturating_sub(waited),
        _ => Duration::ZERO,
    };
    match queue.push(bodies, left.min(WAIT_SLICE)) {
        Err(error) if error.kind() == ErrorKind::Full && left > WAIT_SLICE => Ok(None),
        outcome => outcome.map(Some),
    }
}
