//! What nodes tell each other.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::replication::membership::{Epoch, Membership};

/// Bytes of the log in one response.
pub const FETCH_BYTES: u64 = 1 << 20;

/// Sends a request to the node at an address, and returns its status and bytes of its log.
pub type Call<'a> = dyn FnMut(&str, &Request) -> Result<(Status, Vec<u8>)> + 'a;

/// A node and its log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    pub member: Membership,
    /// The option `peer_listen`.
    pub listens: Option<SocketAddr>,
    pub segment_len: u64,
    /// Start of the part of the log that has no gap.
    pub start: Position,
    /// End of the durable part of the log.
    pub end: Position,
}

/// The only kind of request. Its receiver promises the sender's epoch if that is later.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    pub sender: Status,
    pub intent: Intent,
}

/// What the sender of a request wants besides the receiver's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// Nothing.
    Ask,
    /// To become the first leader of the group. No node can lack acknowledged records yet.
    Found,
    /// The first offset of each queue at this position, as an offset table, without this many
    /// queues that the sender already has.
    Offsets(Position, usize),
    /// The bytes at this position.
    Read(Position),
    /// The same, after waiting at most this many milliseconds for them. The sender's log is a
    /// prefix of the receiver's, and it acknowledges its end.
    Follow(Position, u64),
}

impl Status {
    /// Returns a value that is highest for the log that has all acknowledged records: the last
    /// epoch that the log has reached, and its end.
    pub fn progress(&self) -> (Epoch, Position) {
        let reached = self.member.epochs.iter().rfind(|(_, start)| *start <= self.end);
        (reached.map_or(0, |(epoch, _)| *epoch), self.end)
    }

    /// Returns the position at which `other` has left this log for an epoch that this log does not
    /// have, if it has. Records after it were never acknowledged.
    pub fn superseded_at(&self, other: &Self) -> Option<Position> {
        let epochs = &self.member.epochs;
        let others = &other.member.epochs;
        let shared = epochs.iter().zip(others).take_while(|(a, b)| a == b).count();
        let (_, left) = others.get(shared).filter(|_| !epochs.is_empty())?;
        let at = epochs.get(shared).map_or(*left, |(_, start)| *start.min(left));
        (at < self.end).then_some(at)
    }

    /// Checks the numbers of another node, so that calculations with them cannot overflow.
    pub fn check(&self) -> Result<()> {
        let is_valid = self.start <= self.end
            && self.end <= Position::MAX_STORED
            && (4096..=i32::MAX as u64).contains(&self.segment_len)
            && self.member.is_valid();
        let text = "another node has sent an invalid status";
        if is_valid { Ok(()) } else { Err(Error::new(ErrorKind::Corrupt, text)) }
    }
}

/// Returns a random number other than 0.
#[cfg(not(test))]
pub fn random_id() -> u64 {
    spanlog_engine::disk::random_number().max(1)
}

#[cfg(test)]
pub fn random_id() -> u64 {
    super::simulation_tests::random_id()
}

/// Returns an epoch after `epoch`.
pub fn epoch_after(epoch: Epoch) -> Epoch {
    ((epoch >> 32) + 1) << 32 | random_id() >> 32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(epochs: &[(Epoch, u64)], end: u64) -> Status {
        let epochs = epochs.iter().map(|&(epoch, start)| (epoch, Position::new(start))).collect();
        let member = Membership { epochs, ..Membership::default() };
        let start = Position::ZERO;
        let end = Position::new(end);
        Status { member, listens: None, segment_len: 4096, start, end }
    }

    #[test]
    fn only_a_later_epoch_supersedes_records() {
        let leader = status(&[(1, 0), (3, 150)], 300);
        let rows = [
            ([(1, 0)].as_slice(), 150, None),
            (&[(1, 0)], 200, Some(150)),
            (&[(1, 0), (2, 100)], 120, Some(100)),
            (&[(1, 0), (2, 100)], 80, None),
            (&[(1, 0), (3, 150)], 400, None),
            (&[], 400, None),
        ];
        for (epochs, end, expected) in rows {
            let found = status(epochs, end).superseded_at(&leader);
            assert_eq!(found, expected.map(Position::new), "{epochs:?} to {end}");
        }
    }

    #[test]
    fn a_log_has_only_the_epochs_that_it_has_reached() {
        let progress = |end| status(&[(1, 0), (2, 100)], end).progress().0;
        assert_eq!((progress(99), progress(100)), (1, 2));
    }
}
