//! Records that readers have found corrupt, for a caller that can repair them.

use std::collections::BTreeSet;

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::Mutex;

/// Further positions are forgotten. Readers report them again.
const MAX_POSITIONS: usize = 1024;

/// The positions of records that may be corrupt. Thread-safe.
#[derive(Debug, Default)]
pub struct Suspects {
    positions: Mutex<BTreeSet<Position>>,
    /// Notified when a position is added.
    pub notifier: Notifier,
}

impl Suspects {
    /// Adds a position.
    pub fn add(&self, position: Position) {
        let mut positions = self.positions.lock();
        if positions.len() < MAX_POSITIONS {
            positions.insert(position);
        }
        self.notifier.notify_always();
    }

    /// Removes and returns all positions.
    pub fn take(&self) -> BTreeSet<Position> {
        std::mem::take(&mut self.positions.lock())
    }
}
