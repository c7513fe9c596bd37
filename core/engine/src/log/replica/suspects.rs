//! What readers have found corrupt, for a caller that can repair it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::notifier::Notifier;
use crate::base::offsets::{Position, QueueOffset};
use crate::base::sync::Mutex;

/// Further suspects are forgotten. Readers report them again.
const MAX_SUSPECTS: usize = 1024;

/// Something that may be corrupt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suspect {
    /// The record at this position, if one begins there.
    Record(Position),
    /// The index entry with this topic, queue and offset.
    Entry(String, u32, QueueOffset),
}

/// The suspects that were not examined yet. Thread-safe.
#[derive(Debug, Default)]
pub struct Suspects {
    reported: Mutex<BTreeSet<Suspect>>,
    has_unrepaired: AtomicBool,
    /// Notified when a suspect is added.
    pub notifier: Notifier,
}

impl Suspects {
    /// Adds a suspect.
    pub fn add(&self, suspect: Suspect) {
        let mut reported = self.reported.lock();
        if reported.len() < MAX_SUSPECTS {
            reported.insert(suspect);
        }
        self.notifier.notify_always();
    }

    /// Removes and returns all suspects.
    pub fn take(&self) -> BTreeSet<Suspect> {
        std::mem::take(&mut self.reported.lock())
    }

    /// Returns true if other nodes were asked for a record in vain.
    #[must_use]
    pub fn has_unrepaired(&self) -> bool {
        self.has_unrepaired.load(Ordering::Relaxed)
    }

    /// Sets [`Suspects::has_unrepaired`].
    pub fn set_unrepaired(&self, has_unrepaired: bool) {
        self.has_unrepaired.store(has_unrepaired, Ordering::Relaxed);
    }
}
