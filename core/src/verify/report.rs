//! The report of a running verification, and what its checks know about the log.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;

use spanlog_engine::base::offsets::Position;

use crate::finding::{Finding, VerificationReport};

/// Findings that are kept. Further ones are only counted.
const MAX_FINDINGS: usize = 10_000;

/// The result of a verification so far, and the part of the log that it checks.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) result: VerificationReport,
    /// Records below this position have index entries. Later records may not have theirs yet,
    /// unless `is_closed` is true.
    pub(super) indexed: Position,
    /// The store was closed, and nothing is in progress.
    pub(super) is_closed: bool,
    /// Entries that point into these ranges may be placeholders, or are being replaced.
    pub(super) bridged: Vec<Range<u64>>,
    /// A new root has yet to index the records below this position.
    pub(super) backfill_end: Position,
    /// Retention has deleted the records below this position, or is doing so.
    start: Position,
    /// Ranges of the log without readable records, in order.
    unreadable: Vec<Range<Position>>,
    /// The index of the latest finding about each file, among those that [`Report::extend`] added.
    latest: HashMap<PathBuf, usize>,
}

impl Report {
    pub(super) fn new(start: Position, indexed: Position, is_closed: bool) -> Self {
        let result = VerificationReport {
            is_sound: true,
            range: start..start,
            ..VerificationReport::default()
        };
        Self {
            result,
            indexed,
            is_closed,
            bridged: Vec::new(),
            backfill_end: Position::ZERO,
            start,
            unreadable: Vec::new(),
            latest: HashMap::new(),
        }
    }

    pub(super) fn add(&mut self, finding: Finding) {
        self.result.is_sound &= !finding.is_damage;
        if self.result.findings.len() < MAX_FINDINGS {
            self.result.findings.push(finding);
        } else {
            self.result.more_findings += 1;
        }
    }

    /// Adds a finding about some bytes of a file. If the latest one about that file has the same
    /// text and ends where this one begins, it is extended instead.
    pub(super) fn extend(&mut self, finding: Finding) {
        if let Some(&at) = self.latest.get(&finding.path) {
            let latest = &mut self.result.findings[at];
            let is_adjacent = latest.offset.saturating_add(latest.len_bytes) == finding.offset;
            if is_adjacent && latest.text == finding.text {
                latest.len_bytes += finding.len_bytes;
                return;
            }
        }
        let kept = self.result.findings.len();
        if kept < MAX_FINDINGS {
            self.latest.insert(finding.path.clone(), kept);
        }
        self.add(finding);
    }

    /// Returns the start of the log. Earlier records need no index entries.
    pub(super) fn start(&self) -> Position {
        self.start
    }

    /// Notes that the writer has moved the start of the log since the segments were listed.
    pub(super) fn raise_start(&mut self, start: Position) {
        self.start = self.start.max(start);
    }

    /// Adds a range without readable records. Index entries that point there are valid.
    pub(super) fn add_unreadable(&mut self, range: Range<Position>) {
        let at = self.unreadable.partition_point(|other| other.start < range.start);
        self.unreadable.insert(at, range);
    }

    pub(super) fn is_bridged(&self, position: Position) -> bool {
        self.bridged.iter().any(|range| range.contains(&position.get()))
    }

    pub(super) fn is_unreadable(&self, position: Position) -> bool {
        let after = self.unreadable.partition_point(|range| range.start <= position);
        after > 0 && position < self.unreadable[after - 1].end || self.is_bridged(position)
    }
}
