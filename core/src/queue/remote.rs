//! A shared record queue: the clients' handles, and the owner's answers to their requests.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::directory::current_directories;
use spanlog_engine::disk::{Clock, Disk};
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::ipc::{
    Backend, Bytes, Client, Handle, PerProcess, Service, TimedMutex, WAIT_SLICE, WaitTime, decode,
    encode, is_interrupted, serve_space,
};
use crate::queue::lease::{LeasingReader, ReaderRequest};
use crate::queue::local_reader::not_popped;
use crate::queue::record_queue::RecordQueue;
use crate::queue::{OnFull, Queue, QueueBatch, QueueOptions, QueueRecord, ReaderStat, open};

/// Limit on a request to a queue without a capacity, in bytes.
const MAX_REQUEST_BYTES: u64 = 4 << 30;

/// What a client asks of the queue. Most are methods of [`Queue`].
#[derive(Serialize, Deserialize)]
pub enum QueueRequest<'a> {
    /// The payloads, and how long the client has waited for space. Returns `None` if it has to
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
}

/// A handle of a shared queue.
#[derive(Debug)]
pub struct RemoteQueue {
    pub client: Arc<Client>,
    /// Signals space. Opened on first use.
    pub space: OnceLock<Arc<Handle>>,
    /// All handles of a reader in this client share its records.
    readers: TimedMutex<HashMap<String, Arc<RemoteReader>>>,
}

/// Opens a shared queue.
pub fn open(
    disk: Arc<dyn Disk>,
    clock: Arc<Clock>,
    root: &Path,
    mut options: QueueOptions,
) -> Result<Queue> {
    let root = open::find_root(disk.as_ref(), root, &mut options)?;
    let remote = RemoteQueue::open(&disk, &clock, &root, &options, false)?;
    let recovery = remote.call(QueueRequest::Recovery)?;
    let own_root = root.clone();
    let reopen =
        move || RemoteQueue::open(&disk, &clock, &own_root, &options, true).map(Backend::Remote);
    let inner = Arc::new(PerProcess::shared(Backend::Remote(remote), reopen));
    Ok(Queue { inner, root, recovery, owner_timeout: None })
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
    fn open(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &QueueOptions,
        is_inherited: bool,
    ) -> Result<Self> {
        let timeout = options.owner_timeout;
        let disk = Arc::clone(disk);
        let clock = Arc::clone(clock);
        let options = options.clone();
        let opener = move |root: &Path, is_takeover: bool| -> Result<Arc<dyn Service>> {
            let mut options = options.clone();
            if is_takeover || is_inherited {
                options.directories =
                    current_directories(disk.as_ref(), root, &options.directories)?;
            }
            Ok(Arc::new(open::open(Arc::clone(&disk), Arc::clone(&clock), root, options)?))
        };
        let client = Client::open(root.to_owned(), "queue", timeout, Box::new(opener))?;
        Ok(Self { client, space: OnceLock::new(), readers: TimedMutex::default() })
    }

    pub fn close(&self) -> Result<()> {
        self.client.close(&QueueRequest::Flush)
    }

    pub fn call<T: DeserializeOwned>(&self, request: QueueRequest<'_>) -> Result<T> {
        self.client.call(&request)
    }

    pub fn push(&self, payloads: &[&[u8]]) -> Result<Position> {
        repeat_push(|waited| {
            self.call(QueueRequest::Push(payloads.iter().copied().map(Bytes).collect(), waited))
        })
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
                let (popped, committed) = Default::default();
                let reader = RemoteReader { name: name.to_owned(), handle, popped, committed };
                readers.insert(name.to_owned(), Arc::new(reader));
            }
        }
        Ok(Arc::clone(&readers[name]))
    }
}

/// A client's reader. [`QueueReader`] documents the methods.
#[derive(Debug)]
pub struct RemoteReader {
    pub name: String,
    pub handle: Arc<Handle>,
    /// The ends of the uncommitted records, in the order in which they were popped. A corrupt range
    /// that was skipped has an end but no record. Locked during the calls that change it.
    popped: TimedMutex<VecDeque<(Position, Option<QueueRecord<()>>)>>,
    /// The highest position that this client has committed.
    committed: Mutex<Position>,
}

impl RemoteReader {
    pub fn call<T: DeserializeOwned>(&self, request: ReaderRequest) -> Result<T> {
        self.handle.call(&request)
    }

    pub fn take(
        &self,
        batch: &mut QueueBatch,
        max_records: usize,
        max_bytes: u64,
        advance: bool,
    ) -> Result<usize> {
        let mut popped = self.handle.client.lock(&self.popped)?;
        let request = ReaderRequest::Take { max_records, max_bytes, advance };
        let (records, start): (Vec<QueueRecord>, Position) = self.call(request)?;
        let dropped = popped.iter().take_while(|(end, _)| *end <= start).count();
        popped.drain(..dropped);
        for record in records {
            popped.extend(advance.then(|| (record.end, Some(record.with_payload(())))));
            batch.add_copy(record);
        }
        Ok(batch.len())
    }

    pub fn commit(&self, end: Position) -> Result<()> {
        let mut popped = self.handle.client.lock(&self.popped)?;
        let mut committed = self.committed.lock();
        let Some(last) = popped.iter().position(|own| own.0 == end) else {
            let stat: ReaderStat = self.call(ReaderRequest::Stat)?;
            let is_done = end <= stat.committed.max(*committed);
            return if is_done { Ok(()) } else { Err(not_popped(end, stat.reading)) };
        };
        let records = popped.range(..=last).filter_map(|own| own.1).collect();
        self.call::<()>(ReaderRequest::Commit(records))?;
        *committed = popped.drain(..=last).map(|own| own.0).fold(*committed, Ord::max);
        Ok(())
    }

    pub fn rearm(&self) -> Result<()> {
        self.handle.send_event()?;
        self.handle.wait(Duration::ZERO, ReaderRequest::Wait).map(drop)
    }

    pub fn rewind(&self) -> Result<()> {
        let mut popped = self.handle.client.lock(&self.popped)?;
        self.call(ReaderRequest::Rewind).map(|()| popped.clear())
    }

    pub fn skip_damaged(&self) -> Result<Option<Range<u64>>> {
        let mut popped = self.handle.client.lock(&self.popped)?;
        let skipped: Option<Range<u64>> = self.call(ReaderRequest::SkipDamaged)?;
        popped.extend(skipped.iter().map(|range| (Position::new(range.end), None)));
        Ok(skipped)
    }
}

impl Service for Queue {
    fn call(&self, request: &[u8]) -> Result<Vec<u8>> {
        match decode(request)? {
            QueueRequest::Push(payloads, waited) => {
                let payloads: Vec<_> = payloads.iter().map(|payload| payload.0).collect();
                encode(&self.local()?.push_briefly(&payloads, waited)?)
            }
            QueueRequest::CreateReader(name) => encode(&self.reader(name).map(drop)?),
            QueueRequest::RemoveReader(name) => encode(&self.remove_reader(name)?),
            QueueRequest::WaitSpace(timeout) => encode(&self.wait_space(timeout.granted())?),
            QueueRequest::Flush => encode(&self.flush()?),
            QueueRequest::Recovery => encode(self.recovery()),
            QueueRequest::Stat => encode(&self.stat()?),
            QueueRequest::PeekOldest => encode(&self.peek_oldest()?),
            QueueRequest::Verify => encode(&self.verify()?),
        }
    }

    fn max_request_bytes(&self) -> u64 {
        let capacity = self.local().map_or(0, |queue| queue.options.capacity);
        // A commit names each record, which can take more bytes than a short record has.
        if capacity == 0 { MAX_REQUEST_BYTES } else { capacity.saturating_mul(4) }
    }

    fn open_handle(&self, request: &[u8]) -> Result<Arc<dyn Service>> {
        Ok(match decode(request)? {
            Some(name) => Arc::new(LeasingReader::open(self.local()?, name)?),
            None => serve_space(&self.local()?.directories.space),
        })
    }

    fn create_file(&self, create: &mut dyn FnMut() -> Result<()>) -> Result<()> {
        self.local()?.directories.write_with_reserve(create)
    }

    fn shut_down(&self) -> Result<()> {
        self.close()
    }
}

impl RecordQueue {
    /// Pushes, but waits for space for at most [`WAIT_SLICE`]. Returns `None` if the caller, which
    /// has already `waited`, has to continue to wait.
    pub fn push_briefly(&self, payloads: &[&[u8]], waited: Duration) -> Result<Option<Position>> {
        let left = match self.options.on_full {
            OnFull::Block(timeout) => timeout.saturating_sub(waited),
            _ => Duration::ZERO,
        };
        match self.push(payloads, left.min(WAIT_SLICE)) {
            Err(error) if error.kind() == ErrorKind::Full && left > WAIT_SLICE => Ok(None),
            outcome => outcome.map(Some),
        }
    }
}
