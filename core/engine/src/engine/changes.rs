//! Changes that the caller keeps beside the log, such as acknowledgements. The engine has them
//! written to the log before each later record, so that every prefix of the log contains all
//! changes that were made before its last message.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, Weak};

use crate::error::Result;
use crate::log::Purpose;

/// The system topic whose queue 0 has the records of the changes.
pub const JOURNAL_TOPIC: &str = "rmq_sys_journal";

/// The queue of that topic whose records name the queues that a leader is about to forget.
pub const NOTICE_QUEUE: u32 = 1;

/// Something above the engine whose changes belong into the log.
pub trait Changes: Send + Sync {
    /// Writes the changes that the log lacks with [`write_changes`], and then calls
    /// [`Unlogged::set`]. After an error, the write for `purpose` that needed this fails too.
    ///
    /// [`write_changes`]: crate::engine::append::write_changes
    fn log(&self, purpose: Purpose) -> Result<()>;
}

/// Whether there are changes that the log lacks, and who has them.
#[derive(Debug, Default)]
pub struct Unlogged {
    is_set: AtomicBool,
    /// Set by the first record that is not a copy of one of another log.
    pub(super) has_own_records: AtomicBool,
    changes: OnceLock<Weak<dyn Changes>>,
}

impl Unlogged {
    /// Names the owner of the changes. Requires: this is the first call.
    pub fn connect(&self, changes: Weak<dyn Changes>) {
        assert!(self.changes.set(changes).is_ok(), "a log has one source of changes");
    }

    /// Says whether the next append has to call [`Changes::log`] first.
    pub fn set(&self, is_set: bool) {
        self.is_set.store(is_set, Ordering::Release);
    }

    /// Returns true if there are changes that the log lacks.
    #[inline]
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    /// Returns true if the store has appended a record of its own since it was opened. Otherwise it
    /// may belong to a slave of RocketMQ, which could not follow its master after one.
    #[must_use]
    pub fn has_own_records(&self) -> bool {
        self.has_own_records.load(Ordering::Relaxed)
    }

    /// Has the changes written, if there are any.
    #[inline]
    pub(crate) fn log(&self, purpose: Purpose) -> Result<()> {
        if self.is_set() { self.call(purpose) } else { Ok(()) }
    }

    #[cold]
    fn call(&self, purpose: Purpose) -> Result<()> {
        let Some(changes) = self.changes.get() else { return Ok(()) };
        let Some(changes) = changes.upgrade() else { return Ok(()) };
        changes.log(purpose)
    }
}
