//! What nodes tell each other.
//!
//! A connection begins with [`GREETING`] in both directions. Requests and responses then alternate,
//! each as a length of 4 bytes and a value encoded by postcard. No request changes the role of a
//! member of a group.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::encoding::{Bytes, decode, encode};
use crate::journal::MapVersion;
use crate::replication::grants::Grant;
use crate::replication::membership::{Epoch, are_valid};
use crate::replication::network::{Network, Stream};

/// Ends with the version of the protocol. As a slave's position it is negative, so a RocketMQ
/// master does not take it for an acknowledgement.
pub const GREETING: [u8; 8] = *b"\xF3SPLOG\0\x07";

/// Bytes of the log in one response, unless its first record is longer.
pub const FETCH_BYTES: u64 = 1 << 20;

/// A frame is read in parts of this length. One takes a second at 256 kbit/s.
const PART_BYTES: u64 = 32 << 10;

/// The longest request.
pub const MAX_REQUEST_BYTES: u64 = 1024;

/// The longest response: no record is longer than the longest segment.
const MAX_RESPONSE_BYTES: u64 = (1 << 31) + FETCH_BYTES;

/// A request. Each response is a `Result` of the type that is named here.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Returns the [`Status`] of a leader.
    Status,
    /// Returns the `Bytes` at a position, unverified, or none past the end.
    Read(Position),
    /// Returns the first offset of each queue at this position, as the `Bytes` of an offset table,
    /// without this many queues that the sender has got on this connection. The table has an
    /// earlier position if the receiver cannot index that far yet.
    Offsets(Position, usize),
    /// Returns verified records as `Bytes`, if the receiver has this position from the same epoch.
    /// Fails with `Invalid` if the position is within a record.
    /// The number limits the bytes, unless the first record is longer.
    Copy(Position, Option<Epoch>, u64),
    /// Says that the sender has acknowledged records from this position on, which the receiver
    /// lacks. Returns `()`.
    Diverged(Position),
    /// Returns [`Records`].
    Fetch(Fetch),
    /// Begins a transfer of the journal's map. Returns a [`MapOffer`], or `None` if the receiver
    /// cannot send it now.
    Map,
    /// Returns the next [`Part`](crate::journal::Part) of that map, or `None` after the last.
    NextPart,
    /// Returns the entries of that part as `Bytes`.
    Entries,
}

/// A leader and its log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    pub group_id: u64,
    pub epochs: Vec<Epoch>,
    pub segment_len: u64,
    /// The first segment from which a follower can get all of the log.
    pub start: Position,
    /// From the start of the log to the end of its last gap. Retention has not deleted these
    /// records, although they are before `start`. Empty if there is no gap.
    pub incomplete: Range<Position>,
    /// True if followers have joined the leader, and so agree with its log.
    pub has_followers: bool,
}

/// Acknowledges a log that is a prefix of the receiver's, and asks for more.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Fetch {
    /// The id of the epoch that the receiver has to lead.
    pub epoch_id: u64,
    pub incarnation: u64,
    /// The id of the sender's store, which it keeps across restarts.
    pub store_id: u64,
    /// The port on which the sender listens.
    pub port: Option<u16>,
    /// The end of its durable log.
    pub position: Position,
    /// What it knows to be acknowledged.
    pub acknowledged: Position,
    /// Earlier parts of its log are damaged or missing, or its journal is incomplete.
    pub lacks_records: bool,
    /// See [`Grants::wanted`](crate::replication::Grants::wanted).
    pub wanted: Position,
    /// The sender's disks are above the threshold `clean`.
    pub is_short: bool,
    /// The sender has no room, and cleaning makes none.
    pub is_full: bool,
    /// How long the receiver may wait for news.
    pub wait_ms: u64,
}

/// The response to a [`Fetch`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Records<'a> {
    pub grant: Grant,
    /// The leader only writes records that free space, and needs the follower for them. So the
    /// threshold `refuse` does not apply.
    pub is_draining: bool,
    /// The end of the leader's log.
    pub end: Position,
    pub acknowledged: Position,
    /// Whole records, the header of a padding, or nothing.
    #[serde(borrow)]
    pub bytes: Bytes<'a>,
}

/// A copy of the journal's map that another node can send.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct MapOffer {
    pub version: MapVersion,
    /// The epoch of the last record that it reflects.
    pub epoch: Option<Epoch>,
}

impl Status {
    /// Checks the numbers of another node, so that calculations with them cannot overflow.
    fn check(&self) -> Result<()> {
        let is_valid = self.start <= Position::MAX_STORED
            && (self.incomplete.start..=self.start).contains(&self.incomplete.end)
            && (4096..=i32::MAX as u64).contains(&self.segment_len)
            && self.start.get().is_multiple_of(self.segment_len)
            && !self.epochs.is_empty()
            && are_valid(&self.epochs);
        let text = "another node has sent an invalid status";
        if is_valid { Ok(()) } else { Err(Error::new(ErrorKind::Corrupt, text)) }
    }
}

/// A connection on which this node sends requests.
#[derive(Debug)]
pub struct Peer {
    pub stream: Stream,
    /// The last response.
    frame: Vec<u8>,
}

impl Peer {
    /// Connects to the node at `address`.
    pub fn connect(network: &Network, address: &str) -> Result<Self> {
        let mut stream = network.connect(address)?;
        let mut greeting = [0; 8];
        stream.write_all(&GREETING)?;
        stream.read_exact(&mut greeting).map_err(|error| {
            let hint =
                "check its options peer_allow_plain and peer_ca, and this node's certificate";
            Error::new(error.kind(), format!("the peer has not answered ({error}): {hint}"))
        })?;
        if greeting != GREETING {
            let text = "the peer is not a spanlog node of this version";
            return Err(Error::new(ErrorKind::Version, text));
        }
        Ok(Self { stream, frame: Vec::new() })
    }

    /// Sends a request, and returns the response.
    pub fn call<'a, T: Deserialize<'a>>(&'a mut self, request: Request) -> Result<T> {
        self.call_observed(request, &mut || {})
    }

    /// Like [`Peer::call`], and calls `observe` after each part of the response.
    pub fn call_observed<'a, T: Deserialize<'a>>(
        &'a mut self,
        request: Request,
        observe: &mut dyn FnMut(),
    ) -> Result<T> {
        send(&mut self.stream, &request)?;
        receive(&mut self.stream, &mut self.frame, MAX_RESPONSE_BYTES, observe)?;
        decode::<Result<T>>(&self.frame)?
    }

    /// Calls [`Request::Status`], and checks the response.
    pub fn status(&mut self) -> Result<Status> {
        let status: Status = self.call(Request::Status)?;
        status.check()?;
        Ok(status)
    }
}

/// Sends a request or a response.
pub fn send(stream: &mut Stream, value: &impl Serialize) -> Result<()> {
    let frame = encode(value)?;
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame.as_slice()].concat())
}

/// Replaces `frame` by the next request or response, and calls `observe` after each part of it.
pub fn receive(
    stream: &mut Stream,
    frame: &mut Vec<u8>,
    max_bytes: u64,
    observe: &mut dyn FnMut(),
) -> Result<()> {
    let mut len = [0; 4];
    stream.read_exact(&mut len)?;
    let len = u64::from(u32::from_be_bytes(len));
    if len > max_bytes {
        let error = Error::new(ErrorKind::TooLarge, "the frame of another node is too long");
        return Err(error.with_offset(len).with_limit(max_bytes));
    }
    frame.clear();
    frame.shrink_to(2 * FETCH_BYTES as usize);
    // In parts, so that only bytes that arrive take memory.
    while (frame.len() as u64) < len {
        let done = frame.len();
        frame.resize(len.min(done as u64 + PART_BYTES) as usize, 0);
        stream.read_exact(&mut frame[done..])?;
        observe();
    }
    Ok(())
}
