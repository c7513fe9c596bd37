//! Frames on a connection. The client sends one, and the owner answers with one.
//!
//! | bytes | content |
//! |---|---|
//! | 0 | kind |
//! | 1-8 | id of the handle, or of the client in a `HELLO` |
//! | 9-16 | length of the payload |
//! | 17- | payload, encoded by postcard |

use std::io::{self, IoSlice};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::bytes::{array, put};
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::Result;
use spanlog_engine::read::ReadLimits;

use crate::encoding::{decode, encode};
use crate::sharing::socket::{KeepWaiting, Socket};
use crate::timer::WAIT_SLICE;

/// The first request of a connection: the client's [`VERSION`].
pub const HELLO: u8 = 0;
/// Opens a handle, unless it is open.
pub const OPEN: u8 = 1;
/// Calls a method of a handle.
pub const CALL: u8 = 2;
/// Passes the descriptor that a handle signals.
pub const EVENT: u8 = 3;
/// Closes a handle, or all handles of the client if the id is [`ROOT`].
pub const CLOSE: u8 = 4;
/// Response with a result.
pub const VALUE: u8 = 5;
/// Response with an error.
pub const ERROR: u8 = 6;
/// Response: the handle is not open, because the owner has changed.
pub const UNKNOWN: u8 = 7;
/// Response: the owner is closing, and has not executed the request. The connection ends.
pub const DECLINED: u8 = 8;

/// Id of the store itself.
pub const ROOT: u64 = 0;

/// The encoding of requests follows their Rust types, so all processes need the same release.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Limit on the records that the owner copies for one read, apart from the first.
pub const MAX_RESULT_BYTES: u64 = 64 << 20;

const HEADER_BYTES: usize = 17;

/// Frames up to this length are received with one system call.
const FIRST_BYTES: usize = 2048;

/// A request or a response.
#[derive(Debug)]
pub struct Frame {
    pub kind: u8,
    pub id: u64,
    pub payload: Vec<u8>,
    pub event: Option<EventFd>,
}

impl Frame {
    pub fn new(kind: u8, id: u64, payload: Vec<u8>) -> Self {
        Self { kind, id, payload, event: None }
    }

    /// Returns the response for a result, which is `None` if the handle is not open.
    pub fn response(outcome: Result<Option<Vec<u8>>>) -> Self {
        match outcome {
            Ok(Some(value)) => Self::new(VALUE, ROOT, value),
            Ok(None) => Self::new(UNKNOWN, ROOT, Vec::new()),
            Err(error) => Self::new(ERROR, ROOT, encode(&error).expect("errors can be encoded")),
        }
    }

    /// The inverse of [`Frame::response`].
    pub fn into_outcome(self) -> Result<Option<Vec<u8>>> {
        match self.kind {
            VALUE => Ok(Some(self.payload)),
            UNKNOWN => Ok(None),
            _ => Err(decode(&self.payload)?),
        }
    }

    pub fn send(&self, socket: &Socket, keep_waiting: KeepWaiting<'_>) -> io::Result<()> {
        debug_assert!(self.event.is_none() || self.kind == EVENT, "only `EVENT` has a descriptor");
        let mut header = [self.kind; HEADER_BYTES];
        put(&mut header, 1, &self.id.to_be_bytes());
        put(&mut header, 9, &(self.payload.len() as u64).to_be_bytes());
        let mut parts = [IoSlice::new(&header), IoSlice::new(&self.payload)];
        socket.send(&mut parts, self.event.as_ref(), keep_waiting)
    }

    /// Waits for the response to a request.
    pub fn receive_response(socket: &Socket, keep_waiting: KeepWaiting<'_>) -> io::Result<Self> {
        socket.wait_readable(keep_waiting)?;
        Incoming::begin(socket, keep_waiting)?.finish(socket, keep_waiting)
    }
}

/// A frame whose header has been received.
pub struct Incoming {
    /// The length of the payload, as the peer has stated it.
    pub len: u64,
    /// Has the beginning of the payload.
    frame: Frame,
}

impl Incoming {
    pub fn begin(socket: &Socket, keep_waiting: KeepWaiting<'_>) -> io::Result<Self> {
        let mut first = [0; FIRST_BYTES];
        let mut event = None;
        let mut received = socket.receive(&mut first, &mut event, keep_waiting)?;
        // Only a whole frame may bring a descriptor. Otherwise it would be kept but not counted.
        let is_whole = received == HEADER_BYTES && first[9..HEADER_BYTES] == [0; 8];
        if !is_whole || first[0] != EVENT {
            event = None;
        }
        while received < HEADER_BYTES {
            received += socket.receive(&mut first[received..], &mut None, keep_waiting)?;
        }
        let number = |at| u64::from_be_bytes(array(&first, at).expect("it is in the header"));
        let payload = first[HEADER_BYTES..received].to_vec();
        Ok(Self { len: number(9), frame: Frame { kind: first[0], id: number(1), payload, event } })
    }

    /// Receives the rest of the payload.
    pub fn finish(self, socket: &Socket, keep_waiting: KeepWaiting<'_>) -> io::Result<Frame> {
        let mut frame = self.frame;
        let len = self.len as usize;
        let mut filled = frame.payload.len();
        while filled < len {
            // It grows with the bytes that arrive, so that a wrong length costs no memory.
            frame.payload.resize(len.min(2 * filled + (1 << 16)), 0);
            filled += socket.receive(&mut frame.payload[filled..], &mut None, keep_waiting)?;
        }
        Ok(frame)
    }

    /// Skips the rest of the payload, so that the peer can receive a response.
    pub fn discard(self, socket: &Socket, keep_waiting: KeepWaiting<'_>) -> io::Result<()> {
        let mut buffer = vec![0; 1 << 16];
        let mut received = self.frame.payload.len() as u64;
        while received < self.len && keep_waiting() {
            received += socket.receive(&mut buffer, &mut None, keep_waiting)? as u64;
        }
        if received < self.len { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }
}

/// The time for which a request asks to wait for an event.
#[derive(Serialize, Deserialize)]
pub struct WaitTime(Duration);

impl WaitTime {
    pub fn new(time: Duration) -> Self {
        Self(time)
    }

    /// Returns the time that the owner grants, whatever a client has sent.
    pub fn granted(self) -> Duration {
        self.0.min(WAIT_SLICE)
    }
}

/// Returns the limits for a read whose records are copied to another process.
pub fn client_limits(limits: ReadLimits) -> ReadLimits {
    limits.max_bytes(limits.max_bytes.min(MAX_RESULT_BYTES))
}
