//! What a leader lets its followers delete (`docs/design/replication.md`).
//!
//! A follower deletes what its leader has deleted. If its disks are above `force`, it asks for
//! more. The leader answers from its own options, holds and clock, and deletes nothing itself.
//! No node deletes unexpired segments while the group can continue without it.

use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::directory::retention::Holder;
use spanlog_engine::disk::Deadline;
use spanlog_engine::maintenance::cleaner::{Agreement, Cleaner, Hold};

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

/// The requests and grants that leader and followers exchange. Each round of cleaning reads and
/// updates them. Thread-safe.
#[derive(Debug)]
pub struct Grants {
    engine: Arc<Engine>,
    exchange: Mutex<Exchange>,
}

#[derive(Debug, Default)]
struct Exchange {
    /// At a follower: the last grant of its leader.
    grant: Grant,
    /// At a follower that is behind: a start of its leader's log, and the end that it had then.
    awaited: Option<Range<Position>>,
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
    pub fn new(engine: &Arc<Engine>) -> Self {
        Self { engine: Arc::clone(engine), exchange: Mutex::default() }
    }

    /// At a follower: returns the position up to which it would delete segments to get below
    /// `force`, or 0 if it has room.
    #[must_use]
    pub fn wanted(&self) -> Position {
        self.exchange.lock().wanted
    }

    /// At a follower: has the background step delete what the leader allows. A new start applies
    /// once the log has reached `leader_end`, because jobs may have been moved there.
    pub fn follow(&self, mut grant: Grant, leader_end: Position) {
        let flushed = self.engine.log().flushed();
        let mut exchange = self.exchange.lock();
        let awaited = exchange.awaited.take().unwrap_or(grant.start..leader_end);
        if flushed < leader_end.min(awaited.end) {
            grant.start = grant.start.min(exchange.grant.start);
            exchange.awaited = Some(awaited);
        } else if flushed < leader_end {
            grant.start = grant.start.min(awaited.start);
        }
        let before = mem::replace(&mut exchange.grant, grant);
        drop(exchange);
        if before != grant {
            self.engine.directories().shortage().request_round();
        }
    }

    /// At a follower: applies a start of the leader's log at once. Requires: the log has the jobs
    /// that were moved from before it.
    pub fn raise_start(&self, start: Position) {
        let grant = &mut self.exchange.lock().grant;
        grant.start = grant.start.max(start);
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
                self.engine.directories().shortage().request_round();
            }
        }
        Grant { start, released }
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
            self.engine.directories().shortage().request_round();
        }
    }

    /// At a leader: returns true if enough followers have room, and `count` more.
    fn has_spare_followers(&self, count: usize) -> bool {
        let Some(spare) = self.exchange.lock().spare_followers else { return false };
        spare >= count
    }

    /// At a leader: releases the segments before `asked` that it would delete if it were full, and
    /// moves the messages that keep the others.
    fn answer(&self, cleaner: &Cleaner, asked: Position, now_ms: i64) {
        // A leader that is short of space needs a follower to replace it.
        let needed = usize::from(self.engine.directories().shortage().is_short());
        let may_force = self.engine.policy().may_force() && !self.has_spare_followers(needed);
        let release = match cleaner.release(asked, may_force, now_ms) {
            Ok(release) => release,
            Err(error) => {
                log::warn!("cannot release segments to a follower yet: {error}");
                return;
            }
        };
        // First, because the followers may need this room to acknowledge the moved messages.
        self.exchange.lock().released = release.end;
        if let Some(moves) = release.moves {
            cleaner.vacate(moves);
        }
    }
}

impl Hold for Grants {
    fn holders(&self) -> Vec<Holder> {
        Vec::new()
    }

    fn agreement(&self) -> Option<Agreement> {
        let Grant { start, released } = self.exchange.lock().grant;
        Some(Agreement { start, released, has_successor: self.has_spare_followers(1) })
    }

    /// Answers the requests of followers, or makes one.
    fn begin_round(&self, cleaner: &Cleaner, now_ms: i64) {
        let asked = mem::take(&mut self.exchange.lock().asked);
        let mut wanted = None;
        if cleaner.check_leading().is_ok() {
            if asked > Position::ZERO {
                self.answer(cleaner, asked, now_ms);
            }
        } else if self.engine.directories().shortage().is_short() {
            wanted = cleaner.wanted_start(now_ms);
        }
        self.exchange.lock().wanted = wanted.unwrap_or_default();
    }

    fn reconsider(&self) {
        self.exchange.lock().released = Position::ZERO;
    }
}
