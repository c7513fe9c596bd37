//! The state that the background steps and the store share.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::base::waiting::Waiters;
use crate::checkpoint::Checkpoints;
use crate::condition::WaitCondition;
use crate::consume_queue::Queues;
use crate::directory::Directories;
use crate::disk::{Clock, Disk};
use crate::error::{Error, ErrorKind, Result};
use crate::indexer::Indexer;
use crate::key_index::KeyIndex;
use crate::log::Log;
use crate::options::Options;
use crate::record::{Encoding, UniqueIds};
use crate::segment::Budget;

/// The parts of one open store, shared by its handle and its steps.
#[derive(Debug)]
pub struct Engine {
    /// The root directory of the store.
    pub root: PathBuf,
    /// The options in effect.
    pub options: Options,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The clock.
    pub clock: Arc<Clock>,
    /// Limits the number of mappings.
    pub budget: Arc<Budget>,
    /// How appended messages are encoded.
    pub encoding: Encoding,
    /// Creates the unique ids of appended messages.
    pub ids: UniqueIds,
    /// The commit log.
    pub log: Log,
    /// The consume queues, which are derived from the log.
    pub queues: Queues,
    /// The key index, which is derived from the log.
    pub keys: KeyIndex,
    /// The directories of the segments.
    pub directories: Arc<Directories>,
    /// Adds records to the queues and to the key index.
    pub indexer: Indexer,
    /// The files that save the store's progress.
    pub checkpoints: Checkpoints,
    /// Ranges of the log that a device failed to read, as reported to readers.
    pub unreadable: Mutex<Vec<Range<Position>>>,
    /// Callers that wait for new messages or records.
    pub waiting: Waiters<WaitCondition>,
    /// Wake the background steps.
    pub notifiers: Notifiers,
    /// The store was closed.
    pub closed: AtomicBool,
}

/// The notifier that wakes each background step.
#[derive(Debug, Default)]
pub struct Notifiers {
    pub flush: Arc<Notifier>,
    pub index: Arc<Notifier>,
    pub checkpoint: Arc<Notifier>,
    pub probe: Arc<Notifier>,
    pub clean: Arc<Notifier>,
    pub prepare: Arc<Notifier>,
}

impl Engine {
    /// Returns true if the store is closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Fails if the store is closed.
    ///
    /// # Errors
    /// `Closed`.
    pub fn check_open(&self) -> Result<()> {
        if self.is_closed() {
            return Err(Error::new(ErrorKind::Closed, "the store was closed"));
        }
        Ok(())
    }

    /// Fails if the store is closed or was opened read-only.
    ///
    /// # Errors
    /// `Closed` or `Invalid`.
    pub fn check_writable(&self) -> Result<()> {
        self.check_open()?;
        if self.options.read_only {
            return Err(Error::new(ErrorKind::Invalid, "the store was opened read-only"));
        }
        Ok(())
    }
}
