//! The link to a caller that heals the log from other nodes (`docs/design/replication.md`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::notifier::Notifier;
use crate::base::offsets::{Position, QueueOffset};
use crate::base::sync::Mutex;

/// Further files are forgotten. Readers report them again.
const MAX_FILES: usize = 1024;

/// A file that may have failed as a whole, which the list of damage does not show.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailedFile {
    /// The segment with this base.
    Segment(Position),
    /// The consume queue with this topic and number, at this offset.
    Queue(String, u32, QueueOffset),
}

/// That link. Thread-safe.
#[derive(Debug, Default)]
pub struct Peers {
    failed: Mutex<BTreeSet<FailedFile>>,
    were_asked_in_vain: AtomicBool,
    /// Notified when there may be something to heal.
    pub notifier: Notifier,
}

impl Peers {
    pub(crate) fn add_failed(&self, file: FailedFile) {
        let mut failed = self.failed.lock();
        if failed.len() < MAX_FILES {
            failed.insert(file);
        }
        drop(failed);
        self.notifier.notify_always();
    }

    /// Returns the files that have failed since the last call.
    pub fn take_failed(&self) -> BTreeSet<FailedFile> {
        std::mem::take(&mut self.failed.lock())
    }

    pub(crate) fn were_asked_in_vain(&self) -> bool {
        self.were_asked_in_vain.load(Ordering::Relaxed)
    }

    /// Sets whether the log lacks something that no other node has supplied.
    pub fn set_asked_in_vain(&self, is_in_vain: bool) {
        self.were_asked_in_vain.store(is_in_vain, Ordering::Relaxed);
    }
}
