//! The findings of a verification of a store or of a record queue.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::report::path_text;
use spanlog_engine::choices;
use spanlog_engine::error::Error;

/// The type of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FindingKind {
    /// Bytes in the middle of the log that are not a valid record.
    Record,
    /// A torn write that a crash left at the end of the log. The next open truncates it. This is
    /// not damage.
    TornTail,
    /// Unused bytes after the last record or index entry. This is not damage.
    Leftover,
    /// A file that has the name of a segment but is invalid.
    Segment,
    /// A directory that is offline, or a range of the log without a segment.
    Missing,
    /// Messages that were lost with their disk. This is not damage.
    Lost,
    /// A range that the device failed to read.
    Unreadable,
    /// An index entry of a consume queue that is missing or does not match the log.
    IndexEntry,
    /// A file of a consume queue that is unusable.
    QueueFile,
    /// The registry of the store.
    Registry,
    /// The saved watermarks.
    Watermarks,
    /// The queue offsets at the last checkpoint.
    OffsetTable,
    /// RocketMQ's checkpoint file.
    Checkpoint,
    /// An entry, slot or header of the key index that is missing or does not match the log.
    Key,
    /// A file of the key index that is unusable.
    KeyFile,
    /// The journal, which has the cursors and the state of the host.
    Journal,
    /// The list of deleted topics.
    Deletions,
    /// The role of a replicated store.
    Replication,
    /// Any other file of the store, or one that cannot be read and is rebuilt.
    File,
}

choices!(
    FindingKind, "type of a finding":
    Record = "record",
    TornTail = "torn_tail",
    Leftover = "leftover",
    Segment = "segment",
    Missing = "missing",
    Lost = "lost",
    Unreadable = "unreadable",
    IndexEntry = "index_entry",
    QueueFile = "queue_file",
    Registry = "registry",
    Watermarks = "watermarks",
    OffsetTable = "offset_table",
    Checkpoint = "checkpoint",
    Key = "key",
    KeyFile = "key_file",
    Journal = "journal",
    Deletions = "deletions",
    Replication = "replication",
    File = "file",
);

/// A finding of a verification: what is wrong, and where.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// The type of the finding.
    pub kind: FindingKind,
    /// True if the store is damaged. False for the normal effects of a crash, and for unused bytes.
    pub is_damage: bool,
    /// True if a repair can correct it.
    pub is_repairable: bool,
    /// The file or directory.
    #[serde(serialize_with = "path_text")]
    pub path: PathBuf,
    /// The offset of the first affected byte in the file.
    pub offset: u64,
    /// The number of affected bytes; 0 if the finding is about the whole file.
    pub len_bytes: u64,
    /// The affected range of the log, if there is one.
    pub range: Option<Range<Position>>,
    /// Description for people.
    pub text: String,
}

impl VerificationReport {
    /// Returns the report for the `Corrupt` error of
    /// [`Verification::new`](crate::repair::Verification::new). Without the registry, the
    /// directories are unknown and nothing else can be verified.
    #[must_use]
    pub fn of_corrupt_registry(error: &Error) -> Self {
        let path = error.path().unwrap_or(Path::new(""));
        let mut finding = Finding::new(FindingKind::Registry, path, error.message());
        finding.offset = error.offset().unwrap_or(0);
        Self { findings: vec![finding], ..Self::default() }
    }
}

impl Finding {
    /// Creates a finding of repairable damage to a whole file.
    pub(crate) fn new(
        kind: FindingKind,
        path: impl Into<PathBuf>,
        text: impl Into<String>,
    ) -> Self {
        Self {
            kind,
            is_damage: true,
            is_repairable: true,
            path: path.into(),
            offset: 0,
            len_bytes: 0,
            range: None,
            text: text.into(),
        }
    }

    /// Sets the affected bytes of the file.
    pub(crate) fn with_bytes(self, bytes: Range<u64>) -> Self {
        Self { offset: bytes.start, len_bytes: bytes.end.saturating_sub(bytes.start), ..self }
    }

    /// Sets the affected range of the log.
    pub(crate) fn with_range(self, range: Range<Position>) -> Self {
        Self { range: Some(range), ..self }
    }

    /// Sets whether a repair can correct it.
    pub(crate) fn repairable_if(self, is_repairable: bool) -> Self {
        Self { is_repairable, ..self }
    }

    /// Sets whether it is damage.
    pub(crate) fn damage_if(self, is_damage: bool) -> Self {
        Self { is_damage, ..self }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.kind, self.text, self.path.display())?;
        if self.len_bytes > 0 {
            write!(f, " (bytes {}..{})", self.offset, self.offset.saturating_add(self.len_bytes))?;
        }
        match &self.range {
            Some(range) => write!(f, " (positions {}..{})", range.start, range.end),
            None => Ok(()),
        }
    }
}

/// Result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VerificationReport {
    /// True if no damage was found. A torn tail is not damage.
    pub is_sound: bool,
    /// True if the store had been closed cleanly when the verification began.
    pub was_closed: bool,
    /// Number of valid records.
    pub records: u64,
    /// Range of the log that was checked.
    pub range: Range<Position>,
    /// The findings, oldest first and at most ten thousand.
    pub findings: Vec<Finding>,
    /// Number of findings that are not in `findings`.
    pub more_findings: u64,
}
