//! The watermark `acknowledged`, for a log that is copied to other nodes.
//!
//! **Readers see only acknowledged records.** `Log::visible` ends at the watermark, and indexes,
//! cursors and batches end where that does. So the rest of the log can be
//! truncated in an open store. The caller says how far the other nodes have the
//! log; the watermark is that position, or `flushed` if that is less.
//!
//! The watermark is also in a file, for recovery and for other processes. That file is not flushed:
//! an older value only hides records until they are acknowledged again.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::{Condvar, Mutex};
use crate::base::watermark::Watermark;
use crate::disk::{Disk, File};
use crate::error::Result;
use crate::layout::envelope::{self, Kind};

/// The watermark of a log that waits for no other node.
pub(super) const UNLIMITED: Position = Position::new(u64::MAX);

/// Identifies a period in which the log is not truncated. A caller takes it before it appends: in a
/// later term, the same position may belong to another record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term(pub u64);

/// The watermark, and the callers that wait for it.
#[derive(Debug)]
pub(super) struct Acks {
    pub watermark: Watermark,
    pub term: AtomicU64,
    /// Written with the lock held.
    pub lacks_followers: AtomicBool,
    /// Taken after the append lock.
    pub state: Mutex<State>,
    /// Notified when anything in `state` changes that does not only concern its `waiters`.
    pub changed: Condvar,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The position up to which enough other nodes have the log.
    pub replicated: Position,
    pub file: Option<Arc<dyn File>>,
    /// How long callers wait. `None` unless this node leads.
    pub timeout: Option<Duration>,
    /// The watermark at the end of the last term.
    pub last_term_end: Position,
    /// The callers that sleep, each with the end of its records.
    pub waiters: Vec<(Position, Arc<Notifier>)>,
    /// The end of the records that are being flushed and copied. Later ones gather meanwhile.
    pub round_end: Position,
    /// Number of threads that are waking the writers of the last round.
    pub wakers: usize,
    /// The staged bytes of the last flush, which followers get while it runs, and their end.
    pub offered: Vec<(Position, Vec<u8>)>,
    pub offered_end: Position,
}

/// Reads the saved watermark. Returns `None` if the log waits for no other node. A corrupt file
/// counts as the start of the log.
pub fn read_acknowledged(disk: &dyn Disk, path: &Path) -> Result<Option<Position>> {
    let Some(bytes) = disk.read(path)? else { return Ok(None) };
    let number = envelope::decode(Kind::Acknowledged, &bytes).unwrap_or([0; 8]);
    let position = Position::new(u64::from_be_bytes(number));
    if position > Position::MAX_STORED {
        return Ok(Some(Position::ZERO));
    }
    Ok(Some(position))
}

pub(super) fn encode(position: Position) -> Vec<u8> {
    // The file is overwritten in place, so its length must not depend on the position.
    envelope::encode(Kind::Acknowledged, &position.get().to_be_bytes())
}

impl Default for Acks {
    fn default() -> Self {
        Self {
            watermark: Watermark::new(UNLIMITED),
            term: AtomicU64::new(0),
            lacks_followers: AtomicBool::new(false),
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }
}

impl State {
    pub fn wake_all(&mut self) {
        self.waiters.drain(..).for_each(|(_, waiter)| waiter.notify_always());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_stable_and_of_a_fixed_length() {
        let bytes = encode(Position::new(258));
        assert_eq!(bytes[..18], *b"SPAN\x07\x01\0\0\0\x08\0\0\0\0\0\0\x01\x02");
        assert_eq!(encode(Position::MAX_STORED).len(), bytes.len());
    }
}
