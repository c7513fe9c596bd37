//! [`Engine`], the parts of an open store.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::base::waiting::{Interest, Waiters};
use crate::changes::Unlogged;
use crate::checkpoint::Checkpoints;
use crate::condition::WaitCondition;
use crate::consume_queue::Queues;
use crate::directory::Directories;
use crate::disk::{Clock, Disk};
use crate::error::Result;
use crate::indexer::Indexer;
use crate::key_index::KeyIndex;
use crate::log::{Log, LogState};
use crate::losses::Losses;
use crate::options::Options;
use crate::record::{Encoding, UniqueIds};
use crate::segment::Budget;

/// The parts of one open store, shared by callers and background steps.
///
/// [`recovery::open`](crate::recovery::open()) creates it. Its methods are grouped by subject, in
/// `append.rs`, `deletions.rs`, `close.rs` and the files of [`background`](crate::background). The
/// parts themselves do not know the engine.
///
/// # Lock order
///
/// Locks are taken in this order, outermost first. `Watermark::wait_or_run` lets one thread at a
/// time do the work, so its *turn* counts as a lock.
///
/// 1. `Engine::configuring`, then `Directories::locks`, which a change of the directories holds
///    while it waits for appends and flushes. `Cleaner::deleting`.
///    In a read-only store, `ReadOnlyView::scan`.
/// 2. The caller's locks that a [`Hold`](crate::cleaner::Hold) takes, or that are held during an
///    append or a read. The last of them is the one that [`Changes`](crate::changes::Changes)
///    takes.
/// 3. `Losses::report`, then `Losses::ranges`.
///    Checkpoints: `Checkpoints::floors`.
/// 4. Indexing: turn of `indexed`, `Indexer::state`, `KeyIndex::active`, `IndexFile::storing`.
/// 5. Flushing: turn of `flushed`, `Log::flushing`, `Log::stranded`, `Log::tail` (the append lock),
///    `Log::started`, `Acks::state`. Never flush while you hold `tail`.
/// 6. Saved watermarks: `Log::watermarks_file`, `Log::saved`.
/// 7. Directories: `policy_file`, `probing`, `preallocated`, `state`. They come after 5 because
///    appends create segments and flushes move them.
/// 8. Other state: `Cleaner::deleted` before `Cleaner::in_use`, `Cleaner::to_remove`,
///    `Cleaner::exchange`, `Progress::state`, `SpaceSignal::state`, `Queues::spellings`,
///    `Throttle::state`, lists of waiters.
/// 9. Consume queues: `opening`, `synced_dirs`, `gap_limit`, `unpublished`, `changed`, `grown`,
///    then `state` of one queue, and `cached` of its files.
/// 10. Segments: `Budget`, then `Segment::map` and `Segment::file`. `Log::segments` is always last.
#[derive(Debug)]
pub struct Engine {
    /// The root directory of the store.
    pub root: PathBuf,
    /// The options with which the store was opened, and the lengths of its files. Those that can
    /// change while it is open are read from [`Engine::policy`].
    pub options: Options,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The clock.
    pub clock: Arc<Clock>,
    /// Limits the number of mappings.
    pub budget: Arc<Budget>,
    /// How appended messages are encoded.
    pub encoding: Encoding,
    /// The number of appended bytes that start a flush, or 0 with group durability.
    pub(crate) flush_bytes: AtomicU64,
    /// Held while the options are changed.
    pub(crate) configuring: Mutex<()>,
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
    /// The messages that were lost with their disks.
    pub losses: Losses,
    /// The caller's changes that have to precede the next record.
    pub unlogged: Unlogged,
    /// Callers that wait for new messages or records.
    pub waiting: Waiters<WaitCondition>,
    /// Whether one of them waits for any new record.
    pub(crate) tail_interest: Interest,
    /// Wake the background steps.
    pub notifiers: Notifiers,
}

/// The notifier that wakes each background step.
#[derive(Debug, Default)]
pub struct Notifiers {
    /// Notified when enough bytes wait for a flush, or a writer is throttled.
    pub flush: Arc<Notifier>,
    /// Notified when there are new records, or a caller waits for them.
    pub index: Arc<Notifier>,
    /// Wakes the step that writes checkpoints.
    pub checkpoint: Arc<Notifier>,
    /// Wakes the step that measures the disks.
    pub probe: Arc<Notifier>,
    /// Notified when a round of cleaning is needed early, as when space is short.
    pub clean: Arc<Notifier>,
    /// Notified as the log grows, and when it begins a segment.
    pub prepare: Arc<Notifier>,
}

impl Engine {
    /// Returns the options in force; see [`Directories::policy`]. Too slow for each append.
    #[must_use]
    pub fn policy(&self) -> Arc<Options> {
        self.directories.policy()
    }

    /// Returns true if every append waits for its flush.
    #[inline]
    #[must_use]
    pub fn is_group_durable(&self) -> bool {
        self.flush_bytes.load(Ordering::Acquire) == 0
    }

    /// Returns true if the store is closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.log.status.is(LogState::Closing)
    }

    /// Fails if the store is closed.
    ///
    /// # Errors
    /// `Closed`.
    #[inline]
    pub fn check_open(&self) -> Result<()> {
        self.log.status.check_not(LogState::Closing)
    }

    /// Fails if the store is closed or was opened read-only.
    ///
    /// # Errors
    /// `Closed` or `Invalid`.
    #[inline]
    pub fn check_writable(&self) -> Result<()> {
        self.check_open()?;
        self.log.status.check_not(LogState::ReadOnly)
    }
}
