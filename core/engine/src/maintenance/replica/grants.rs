//! What a leader lets its followers delete (decision 88).
//!
//! A follower deletes what its leader has deleted. If its disks are above `force`, it asks for
//! more. The leader answers from its own options, holds and clock, and deletes nothing itself.
//! No node deletes unexpired segments while the group can continue without it.
//!
//! This file only keeps requests and answers. Each round of cleaning reads and updates them.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::directory::Directories;
use crate::disk::Deadline;

/// Time before a leader considers the same request again. Each time flushes the cursors.
const REPEAT: Duration = Duration::from_millis(100);

/// What a leader lets its followers delete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The start of the leader's log.
    pub start: Position,
    /// A follower that is above `force` may delete the segments before this position.
    pub released: Position,
}

/// The requests and grants that leader and followers exchange. Thread-safe.
#[derive(Debug)]
pub struct Grants {
    directories: Arc<Directories>,
    exchange: Mutex<Exchange>,
}

#[derive(Debug, Default)]
struct Exchange {
    /// At a follower: the last grant of its leader.
    grant: Grant,
    /// At a follower: see [`Grants::wanted`].
    wanted: Position,
    /// At a leader: the highest request since the last round.
    asked: Position,
    /// At a leader: the answer to the last request.
    released: Position,
    /// At a leader: see [`Grants::set_spare_followers`].
    spare_followers: Option<usize>,
    /// The last request that has started a round, and when it may do so again.
    repeated: Option<(Position, Deadline)>,
}

impl Grants {
    pub(crate) fn new(directories: &Arc<Directories>) -> Self {
        Self { directories: Arc::clone(directories), exchange: Mutex::default() }
    }

    /// At a follower: returns the position up to which it would delete segments to get below
    /// `force`, or 0 if it has room.
    #[must_use]
    pub fn wanted(&self) -> Position {
        self.exchange.lock().wanted
    }

    pub(crate) fn set_wanted(&self, wanted: Position) {
        self.exchange.lock().wanted = wanted;
    }

    /// At a follower: has the background step delete what the leader allows.
    pub fn follow(&self, grant: Grant) {
        let before = mem::replace(&mut self.exchange.lock().grant, grant);
        if before != grant {
            self.directories.shortage().request_round();
        }
    }

    /// At a follower: returns the last grant.
    pub(crate) fn granted(&self) -> Grant {
        self.exchange.lock().grant
    }

    /// At a leader whose log begins at `start`: returns what followers may delete now. The
    /// background step considers `wanted`, so a later call returns the answer to it.
    #[must_use]
    pub fn grant(&self, start: Position, wanted: Position) -> Grant {
        let mut exchange = self.exchange.lock();
        let released = exchange.released.max(start);
        if wanted > released {
            exchange.asked = exchange.asked.max(wanted);
            let is_due = match exchange.repeated {
                Some((last, next)) => wanted > last || next.remaining().is_zero(),
                None => true,
            };
            if is_due {
                exchange.repeated = Some((exchange.asked, Deadline::after(REPEAT)));
                self.directories.shortage().request_round();
            }
        }
        Grant { start, released }
    }

    /// At a leader: returns the highest request since the last call, or 0.
    pub(crate) fn take_asked(&self) -> Position {
        mem::take(&mut self.exchange.lock().asked)
    }

    /// At a leader: answers that request.
    pub(crate) fn release(&self, released: Position) {
        self.exchange.lock().released = released;
    }

    /// At a leader: sets how many more followers than it needs have room, or `None` if too few do.
    pub fn set_spare_followers(&self, count: Option<usize>) {
        let before = mem::replace(&mut self.exchange.lock().spare_followers, count);
        let are_fewer = match (before, count) {
            (Some(before), Some(count)) => count < before,
            (Some(_), None) => true,
            (None, _) => false,
        };
        if are_fewer {
            self.directories.shortage().request_round();
        }
    }

    /// At a leader: returns true if enough followers have room, and `count` more.
    pub(crate) fn has_spare_followers(&self, count: usize) -> bool {
        let Some(spare) = self.exchange.lock().spare_followers else { return false };
        spare >= count
    }
}
