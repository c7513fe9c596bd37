//! Reports on missing messages, and what an open store remembers about them.
//! [`losses`](crate::engine::losses) and [`loss`](crate::maintenance::loss) use it.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::base::report::optional_path_text;
use crate::base::sync::Mutex;
use crate::index::checkpoint::{MissingRange, QueueName};
use crate::index::key_index::utc_text;
use crate::log::Damaged;

/// Queues that the text of a loss names.
const NAMED_QUEUES: usize = 5;

/// A part of the log that was lost with its disk, or whose disk is offline.
///
/// Each range of the log is one loss. If there are more than a hundred, or if they affect very many
/// queues, neighbors are combined. The counts are exact even then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Loss {
    /// True if the messages are only offline. They return with their directory, and are lost if it
    /// is removed.
    pub is_offline: bool,
    /// The offline directory that has the messages, if it is known.
    #[serde(serialize_with = "optional_path_text")]
    pub directory: Option<PathBuf>,
    /// The positions in the log, from the first missing byte to the last.
    pub positions: Range<Position>,
    /// Number of bytes of the missing segments. A segment that was restored in part does not count.
    pub bytes: u64,
    /// Number of missing messages. It may be 0: after a crash, it lacks unflushed ones that were
    /// the last of their queues, and after a repair, a message may count for an earlier loss.
    pub messages: u64,
    /// Store time of a message just before the missing ones, in milliseconds since 1970, if there
    /// is one.
    pub from_ms: Option<i64>,
    /// Store time of the last missing message or of one just after it, in milliseconds since 1970,
    /// if it is known.
    pub to_ms: Option<i64>,
    /// The missing messages of each queue, ordered by topic and number.
    pub queues: Vec<LostMessages>,
}

/// The messages of one queue that are missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LostMessages {
    /// Topic of the queue.
    pub topic: String,
    /// Number of the queue within its topic.
    pub queue: u32,
    /// The offsets, from the first missing message to the last.
    pub offsets: Range<QueueOffset>,
    /// Number of missing messages. If it is less than the number of offsets, the others can be
    /// read.
    pub messages: u64,
}

/// The result of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Restoration {
    /// Number of messages that can be read again.
    pub messages: u64,
    /// Number of segments that were restored or healed.
    pub segments: u64,
    /// Number of bytes of the log that were written again.
    pub bytes: u64,
    /// What is still lost or offline, because the backup lacks it.
    pub missing: Vec<Loss>,
    /// The ranges that are still corrupt or unreadable, because the backup lacks them.
    pub damaged: Vec<Damaged>,
}

impl Loss {
    /// Returns true if records are lost of which no message is known.
    #[doc(hidden)]
    #[must_use]
    pub fn is_unindexed(&self) -> bool {
        self.messages == 0 && self.bytes == 0
    }

    /// Combines ranges, of which there is at least one, into a loss without times. It omits the
    /// offsets of each queue below `deleted`.
    #[doc(hidden)]
    #[must_use]
    pub fn of(ranges: &[MissingRange], deleted: impl Fn(&QueueName) -> u64) -> Self {
        let mut queues = BTreeMap::<&QueueName, LostMessages>::new();
        for (name, offsets) in ranges.iter().flat_map(|range| &range.runs) {
            let from = QueueOffset::new(offsets.start.max(deleted(name)));
            let to = QueueOffset::new(offsets.end);
            if from < to {
                let topic = name.0.clone();
                let first = LostMessages { topic, queue: name.1, offsets: from..to, messages: 0 };
                let row = queues.entry(name).or_insert(first);
                row.offsets = row.offsets.start.min(from)..row.offsets.end.max(to);
                row.messages += to - from;
            }
        }
        let end = ranges.iter().map(|range| range.positions.end).max();
        Self {
            is_offline: false,
            directory: None,
            positions: ranges[0].positions.start..end.expect("there is a range"),
            bytes: ranges.iter().map(|range| range.bytes).sum(),
            messages: queues.values().map(|queue| queue.messages).sum(),
            from_ms: None,
            to_ms: None,
            queues: queues.into_values().collect(),
        }
    }
}

/// Names the counts, the first queues with their offsets, and the positions.
impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.is_offline { "offline" } else { "lost" };
        let verb = if self.messages == 1 { "message is" } else { "messages are" };
        if self.is_unindexed() {
            write!(f, "unidentified records are {state}")?;
        } else {
            write!(f, "{} {verb} {state}", self.messages)?;
        }
        for (at, queue) in self.queues.iter().take(NAMED_QUEUES).enumerate() {
            let LostMessages { topic, queue, offsets, .. } = queue;
            let separator = if at == 0 { ":" } else { "," };
            write!(f, "{separator} {topic}/{queue} offsets {}..{}", offsets.start, offsets.end)?;
        }
        if self.queues.len() > NAMED_QUEUES {
            write!(f, " and {} more queues", self.queues.len() - NAMED_QUEUES)?;
        }
        write!(f, "; positions {}..{}", self.positions.start, self.positions.end)?;
        if let Some(from_ms) = self.from_ms {
            write!(f, "; stored from {}", utc_text(from_ms))?;
        }
        match self.to_ms {
            Some(to_ms) => write!(f, "; stored until {}", utc_text(to_ms)),
            None => Ok(()),
        }
    }
}

/// What an open store remembers about its losses.
#[derive(Debug, Default)]
pub struct Losses {
    /// Also held while messages are lost or restored, so that no report sees half of a change.
    pub(crate) known: Mutex<KnownLosses>,
    /// Counts the times that messages were lost or restored.
    pub(crate) changes: AtomicU64,
    /// The end of the last known range that has segments, but lacks messages.
    pub(crate) partial_end: AtomicU64,
    /// Held during a restore, and during a step of the backfill.
    pub(crate) restoring: Mutex<()>,
    /// A restore holds that lock or waits for it, so another one is refused.
    pub(crate) has_restore: AtomicBool,
    pub(crate) former_starts: FormerStarts,
}

/// Where queues began before the opening has rebuilt them without their first records. The log
/// cannot tell those from records that retention has deleted.
#[derive(Debug, Default)]
pub(crate) struct FormerStarts {
    /// The first range of the log that was missing.
    pub(crate) gap: Range<Position>,
    pub(crate) offsets: NextOffsets,
}

impl FormerStarts {
    /// Returns the former first offset of a queue, unless the log now starts after the gap.
    pub(crate) fn of(&self, name: &(String, u32), start: Position) -> Option<QueueOffset> {
        self.offsets.get(name).copied().filter(|_| start < self.gap.end)
    }
}

/// What was last computed about the losses.
#[derive(Debug, Default)]
pub(crate) struct KnownLosses {
    /// The lost ranges. `None` until they are needed.
    pub(crate) ranges: Option<Arc<Vec<MissingRange>>>,
    /// The last report, and what it was computed from.
    pub(crate) report: Option<(ReportKey, Vec<Loss>)>,
}

/// Everything on which a report depends.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReportKey {
    pub(crate) changes: u64,
    pub(crate) lost: Vec<Range<Position>>,
    pub(crate) offline: Vec<(Option<PathBuf>, Range<Position>)>,
    /// The start of the log.
    pub(crate) start: Position,
    /// How far the log is indexed, unless that is well past all missing ranges.
    pub(crate) indexed: Position,
    pub(crate) deletions: BTreeMap<(String, u32), u64>,
}

impl Losses {
    /// Notes that messages were lost or restored.
    pub(crate) fn count_change(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns a number above 0 that changes when messages were lost or restored.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.changes.load(Ordering::Acquire) + 1
    }
}
