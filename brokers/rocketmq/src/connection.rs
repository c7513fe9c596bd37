//! Limits the memory that one connection holds.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use rocketmq_proxy::v2::Code;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::status::{Refusal, Reply};

/// A connection gets no further messages while it has not read this much of earlier responses.
const MAX_UNSENT_BYTES: usize = 16 << 20;

/// A request fails if the other unanswered requests of its connection are larger than this.
const MAX_UNANSWERED_BYTES: usize = 64 << 20;

tokio::task_local! {
    /// The connection of the current request. The proxy has no way to pass it to its services.
    pub static CONNECTION: Arc<Connection>;
}

/// The connection of a client.
pub struct Connection {
    pub peer: SocketAddr,
    /// Canceled when the broker shuts down, or the client has to reconnect to reach the leader.
    pub closing: CancellationToken,
    /// Canceled when the connection has ended.
    pub closed: CancellationToken,
    /// Notified by each authenticated request.
    pub authenticated: Notify,
    unsent: Arc<AtomicUsize>,
    unanswered: Arc<AtomicUsize>,
    /// Keeps concurrent reads from passing the check of `unsent` together.
    reading: Arc<Mutex<()>>,
}

/// Bytes that count towards a total until this is dropped.
pub struct Charge {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

/// A buffer that is counted for as long as it exists.
struct Counted {
    bytes: Bytes,
    _charge: Charge,
}

impl Connection {
    pub fn new(peer: SocketAddr, closing: CancellationToken) -> Self {
        Self {
            peer,
            closing,
            closed: CancellationToken::new(),
            authenticated: Notify::new(),
            unsent: Arc::default(),
            unanswered: Arc::default(),
            reading: Arc::default(),
        }
    }

    /// Counts a part of a response until it is written to the socket or discarded.
    pub fn count_unsent(&self, bytes: Bytes) -> Bytes {
        let mut charge = Charge::new(&self.unsent);
        charge.add(bytes.len());
        Bytes::from_owner(Counted { bytes, _charge: charge })
    }

    /// Returns the permit to read one batch of messages for this client.
    pub async fn begin_read(&self) -> Reply<OwnedMutexGuard<()>> {
        let guard = Arc::clone(&self.reading).lock_owned().await;
        let unsent = self.unsent.load(Relaxed);
        if unsent >= MAX_UNSENT_BYTES {
            let text = format!("{unsent} bytes of responses are unread, limit {MAX_UNSENT_BYTES}");
            return Err(Refusal::new(Code::TooManyRequests, text));
        }
        Ok(guard)
    }

    /// Returns the charge for the bytes of a new request.
    pub fn begin_request(&self) -> Result<Charge, Status> {
        self.authenticated.notify_one();
        self.check_unsent().map(|()| Charge::new(&self.unanswered))
    }

    /// Fails if there is no room for any response. Until then, a consumer can still acknowledge.
    pub fn check_unsent(&self) -> Result<(), Status> {
        if self.unsent.load(Relaxed) >= 4 * MAX_UNSENT_BYTES {
            return Err(Status::resource_exhausted("too many responses are unread"));
        }
        Ok(())
    }
}

impl Charge {
    fn new(total: &Arc<AtomicUsize>) -> Self {
        Self { bytes: 0, total: Arc::clone(total) }
    }

    /// Returns the new total.
    fn add(&mut self, len: usize) -> usize {
        self.bytes += len;
        self.total.fetch_add(len, Relaxed) + len
    }

    /// Counts a part of a request. Fails if the other requests have used up the limit.
    pub fn receive(&mut self, len: usize) -> Result<(), Status> {
        if self.add(len) - self.bytes > MAX_UNANSWERED_BYTES {
            let text = format!("the unanswered requests exceed {MAX_UNANSWERED_BYTES} bytes");
            return Err(Status::resource_exhausted(text));
        }
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
