//! The segments that a round of cleaning considers, and its decisions about them.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use crate::base::offsets::Position;

/// The properties of a segment on which retention depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Position of its first byte.
    pub base: Position,
    /// Length of its file in bytes.
    pub len: u64,
    /// The bytes that it takes on its disk.
    pub allocated: u64,
    /// Index of its directory in [`Round::directories`](super::Round::directories).
    pub directory: usize,
    /// That of the directory of its mirror, or of the parity of a group that begins with it.
    pub mirror: Option<usize>,
    /// The end of the segments with which it shares a parity, or 0. They are deleted together.
    pub group_end: Position,
    /// Time at which its last record was stored, in milliseconds since 1970, or `None` if it cannot
    /// be read. The file's modification time is never used.
    pub last_store_ms: Option<i64>,
    /// Whether a reader still uses the segment. It can be deleted from the log, but its space is
    /// only freed after the last reader has released it.
    pub held: bool,
}

/// The reason why a segment is deleted or kept. Ages are measured from the time at which the last
/// record was stored, in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// Deleted: it has expired.
    Expired {
        /// Age of the segment.
        age_ms: u64,
    },
    /// Deleted before it expired, because the disks or the capacity are full.
    Forced {
        /// Age of the segment, if known.
        age_ms: Option<u64>,
    },
    /// Deleted: all its messages have expired by the retention of their topics.
    TopicsExpired,
    /// Deleted: the caller has trimmed the log.
    Trimmed,
    /// Deleted: the store is a follower, and its leader has deleted the segment.
    DeletedByLeader,
    /// Kept: the store is a follower, and its leader decides what is deleted.
    KeptForLeader,
    /// Kept: followers have not acknowledged all of its records.
    KeptUnacknowledged,
    /// Kept: it is the last segment, which receives appends.
    KeptLast,
    /// Kept: an earlier segment is kept, and only the oldest segments are deleted.
    KeptNotOldest,
    /// Kept: its directory is read-only.
    KeptReadOnly,
    /// Kept: it has unfinished jobs or dead letters of a cursor, which were not moved.
    KeptForCursor {
        /// The cursor's topic.
        topic: Arc<str>,
        /// The cursor's name.
        cursor: Arc<str>,
    },
    /// Kept: the journal cannot be read, so any record may be an unfinished job.
    KeptForUnreadableCursors,
    /// Kept until its delayed or prepared messages have ended, or were moved to the end of the log.
    KeptForParked,
    /// Kept: it has not expired.
    KeptYoung {
        /// Age of the segment, or 0 if its time is in the future.
        age_ms: u64,
        /// Time until it expires.
        left_ms: u64,
        /// Time at which it expires, in milliseconds since 1970.
        until_ms: i64,
    },
    /// Kept: its age is unknown, and so are the ages of all later segments.
    KeptUndated,
    /// Kept: it has expired, but the hour is not in `delete_hours`, disks are below `clean`, and
    /// the round was not requested.
    KeptNoPressure {
        /// Age of the segment.
        age_ms: u64,
    },
    /// Kept in this round: the maximum number of unexpired segments was deleted.
    KeptRoundLimit,
    /// Kept although the disks are full: the segments that were deleted before it have freed no
    /// space yet.
    KeptFreesNothing,
    /// Kept: earlier segments may be in a cold or read-only directory that is missing.
    KeptForMissing,
}

impl Reason {
    /// Returns the name used in reports, and the description.
    fn describe(&self) -> (&'static str, String) {
        let age = duration_text;
        match self {
            &Self::Expired { age_ms } => {
                ("expired", format!("deleted: expired, {} old", age(age_ms)))
            }
            Self::Forced { age_ms } => {
                let age = match age_ms {
                    Some(ms) => format!("{} old", age(*ms)),
                    None => "age unknown".to_owned(),
                };
                ("forced", format!("deleted before it expired: disks are full, {age}"))
            }
            Self::TopicsExpired => {
                ("topics_expired", "deleted: its messages have expired by topic".to_owned())
            }
            Self::Trimmed => ("trimmed", "deleted: the log was trimmed".to_owned()),
            Self::DeletedByLeader => {
                ("deleted_by_leader", "deleted: the leader has deleted it".to_owned())
            }
            Self::KeptForLeader => {
                ("kept_for_leader", "kept: the leader decides what is deleted".to_owned())
            }
            Self::KeptUnacknowledged => {
                ("kept_unacknowledged", "kept until followers have acknowledged it".to_owned())
            }
            Self::KeptLast => ("kept_last", "kept: the last segment is never deleted".to_owned()),
            Self::KeptNotOldest => {
                ("kept_not_oldest", "kept: an earlier segment is kept".to_owned())
            }
            Self::KeptReadOnly => ("kept_read_only", "kept: its directory is read-only".to_owned()),
            Self::KeptForCursor { topic, cursor } => {
                ("kept_for_cursor", format!("kept: held by cursor {cursor} of topic {topic}"))
            }
            Self::KeptForUnreadableCursors => {
                let text = "kept: the cursors cannot be read, so it may have unfinished jobs";
                ("kept_for_unreadable_cursors", text.to_owned())
            }
            Self::KeptForParked => {
                let text = "kept until its delayed or prepared messages are delivered or moved";
                ("kept_for_parked", text.to_owned())
            }
            &Self::KeptYoung { age_ms, until_ms: i64::MAX, .. } => {
                ("kept_young", format!("kept: {} old, and the retention is unlimited", age(age_ms)))
            }
            &Self::KeptYoung { age_ms, left_ms, .. } => {
                let text = format!("kept: {} old, expires in {}", age(age_ms), age(left_ms));
                ("kept_young", text)
            }
            Self::KeptUndated => ("kept_undated", "kept: its age is unknown".to_owned()),
            &Self::KeptNoPressure { age_ms } => {
                let text = "outside delete_hours and disks have space";
                ("kept_no_pressure", format!("kept: expired, {} old, but {text}", age(age_ms)))
            }
            Self::KeptRoundLimit => {
                let text = "kept in this round: max_forced_per_round is reached";
                ("kept_round_limit", text.to_owned())
            }
            Self::KeptForMissing => {
                let text = "kept because a cold or read-only directory is missing";
                ("kept_for_missing", text.to_owned())
            }
            Self::KeptFreesNothing => {
                let text = "kept until the segments that were deleted have freed their space";
                ("kept_frees_nothing", text.to_owned())
            }
        }
    }

    /// Returns the name used in reports.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.describe().0
    }

    /// Returns what lets a full store delete a segment that is kept for this reason.
    #[must_use]
    pub fn way_out(&self) -> Option<&'static str> {
        Some(match self {
            Self::KeptForCursor { .. } => {
                "acknowledge its messages, purge its dead letters, delete the cursor, or open it \
                 with hold_bytes=0"
            }
            Self::KeptForUnreadableCursors => {
                "bring back or remove any offline directory, or repair the store"
            }
            Self::KeptForParked => {
                "cancel or decide them; they are only moved with the option deliver, and if that \
                 frees space"
            }
            Self::KeptForLeader => "trim the leader's log, or finish the jobs that it holds",
            Self::KeptFreesNothing => "release their files, or free other space",
            Self::KeptForMissing => "bring that directory back, or remove it",
            Self::KeptReadOnly => "give the directory another role",
            Self::KeptYoung { .. } => "trim the log, or lower the retention",
            Self::KeptUndated => "bring back or remove the directory that cannot be read",
            _ => return None,
        })
    }

    /// Returns true if the segment is deleted.
    #[must_use]
    pub fn deletes(&self) -> bool {
        match self {
            Self::Expired { .. }
            | Self::Forced { .. }
            | Self::TopicsExpired
            | Self::Trimmed
            | Self::DeletedByLeader => true,
            Self::KeptForLeader
            | Self::KeptUnacknowledged
            | Self::KeptLast
            | Self::KeptNotOldest
            | Self::KeptReadOnly
            | Self::KeptForCursor { .. }
            | Self::KeptForUnreadableCursors
            | Self::KeptForParked
            | Self::KeptYoung { .. }
            | Self::KeptUndated
            | Self::KeptNoPressure { .. }
            | Self::KeptRoundLimit
            | Self::KeptForMissing
            | Self::KeptFreesNothing => false,
        }
    }
}

/// Reports contain only the name of a reason. Binary formats also contain its fields.
fn reason_name<S: Serializer>(reason: &Reason, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        serializer.serialize_str(reason.name())
    } else {
        reason.serialize(serializer)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe().1)
    }
}

/// Returns a duration for display, in the largest unit that gives at least 1.
fn duration_text(duration_ms: u64) -> String {
    let units = [(86_400_000, "days"), (3_600_000, "h"), (60_000, "min"), (1000, "s")];
    match units.into_iter().find(|&(unit_ms, _)| duration_ms >= unit_ms) {
        Some((unit_ms, unit)) => format!("{:.1} {unit}", duration_ms as f64 / unit_ms as f64),
        None => format!("{duration_ms} ms"),
    }
}

/// The decision about one segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SegmentDecision {
    /// Position of its first byte.
    pub base: Position,
    /// Length in bytes.
    pub len_bytes: u64,
    /// The space that it takes, in bytes. It is less than the length if the file is sparse.
    pub allocated_bytes: u64,
    /// Store time of its last record, in milliseconds since 1970, if known.
    pub last_store_ms: Option<i64>,
    /// True if a message or batch is using it. Its space is then freed later.
    pub held: bool,
    /// True if the segment is deleted.
    pub deletes: bool,
    /// The reason why it is deleted or kept.
    #[serde(serialize_with = "reason_name")]
    pub reason: Reason,
    /// The reason, for people.
    pub text: String,
    /// The end of the segments that are deleted together with it, or 0.
    #[serde(skip)]
    pub(crate) group_end: Position,
}

impl SegmentDecision {
    pub(super) fn new(segment: &SegmentInfo, reason: Reason) -> Self {
        Self {
            base: segment.base,
            len_bytes: segment.len,
            allocated_bytes: segment.allocated,
            last_store_ms: segment.last_store_ms,
            held: segment.held,
            deletes: reason.deletes(),
            text: reason.to_string(),
            reason,
            group_end: Position::ZERO,
        }
    }

    fn keep(&mut self, reason: Reason) {
        assert!(!reason.deletes(), "the reason keeps the segment");
        self.deletes = false;
        self.text = reason.to_string();
        self.reason = reason;
    }
}

impl fmt::Display for SegmentDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.base, self.text)?;
        if self.held && self.deletes {
            f.write_str("; its file is removed when readers release it")?;
        }
        Ok(())
    }
}

/// The decisions about all segments. A dry run prints them, and a cleaning round carries them out.
/// A plan that deletes nothing is valid, not an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CleanPlan {
    /// Number of segments to delete, starting with the oldest.
    pub delete_count: usize,
    /// Position of the new start of the log, if any segments are deleted.
    pub start: Option<Position>,
    /// The decision about each segment, oldest first.
    pub decisions: Vec<SegmentDecision>,
}

impl CleanPlan {
    /// Returns the decisions about the segments to delete, oldest first.
    #[must_use]
    pub fn deleted(&self) -> &[SegmentDecision] {
        &self.decisions[..self.delete_count]
    }

    /// Keeps the segment at index `at` for `reason`, and all later ones, if it was to be deleted.
    pub(crate) fn keep_from(&mut self, at: usize, reason: Reason) {
        if at >= self.delete_count {
            return;
        }
        let last = self.decisions.len() - 1;
        for decision in &mut self.decisions[at + 1..last] {
            decision.keep(Reason::KeptNotOldest);
        }
        self.decisions[at].keep(reason);
        self.delete_count = at;
        self.start = if at > 0 { Some(self.decisions[at].base) } else { None };
    }

    /// Returns true if nothing can be deleted before records are moved.
    pub(crate) fn awaits_moves(&self) -> bool {
        self.delete_count == 0 && self.may_continue()
    }

    /// Returns true if the oldest remaining segment is kept for records that may be movable.
    #[doc(hidden)]
    #[must_use]
    pub fn may_continue(&self) -> bool {
        matches!(self.obstacle(), Some(Reason::KeptForParked | Reason::KeptForCursor { .. }))
    }

    /// Returns the reason why the oldest remaining segment is kept, unless the log has none.
    #[must_use]
    pub fn obstacle(&self) -> Option<&Reason> {
        self.decisions.get(self.delete_count).map(|decision| &decision.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_in_the_largest_unit() {
        let rows = [
            (0, "0 ms"),
            (999, "999 ms"),
            (1500, "1.5 s"),
            (90_000, "1.5 min"),
            (5_400_000, "1.5 h"),
            (259_200_000, "3.0 days"),
        ];
        for (ms, text) in rows {
            assert_eq!(duration_text(ms), text);
        }
    }
}
