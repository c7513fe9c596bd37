//! Selects the segments to delete, with a reason for every segment.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use super::dates::dates;
use super::directory::Directory;
use super::evaluate::evaluate;
use crate::base::offsets::{ClockJump, Position};
use crate::options::{Options, Role, millis};

/// The properties of a segment on which retention depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Position of its first byte.
    pub base: Position,
    /// Length of its file in bytes.
    pub len: u64,
    /// Index of its directory in [`Round::directories`].
    pub directory: usize,
    /// Time at which its last record was stored, in milliseconds since 1970, or `None` if it cannot
    /// be read. The file's modification time is never used.
    pub last_store_ms: Option<i64>,
    /// Whether a reader still uses the segment. It can be deleted from the log, but its file is
    /// only removed after the last reader has released it.
    pub held: bool,
}

/// A cursor that prevents segments from being deleted until it has acknowledged their records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The cursor's topic.
    pub topic: Arc<str>,
    /// The cursor's name.
    pub cursor: Arc<str>,
    /// Position of the first record that it has not acknowledged.
    pub from: Position,
    /// Maximum age of the segments it keeps, in milliseconds.
    pub max_age_ms: Option<u64>,
    /// Maximum distance from the start of a segment it keeps to the end of the log, in bytes.
    pub max_bytes: Option<u64>,
}

impl Holder {
    /// Returns true if the cursor keeps `segment`, in a log that ends at `end`.
    fn keeps(&self, segment: &SegmentInfo, age_ms: Option<u64>, end: Position) -> bool {
        self.from < segment.base + segment.len
            && self.max_age_ms.is_none_or(|most| age_ms.is_none_or(|age_ms| age_ms <= most))
            && self.max_bytes.is_none_or(|most| end.since(segment.base) <= most)
    }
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
    /// Deleted before it expired, because disks are full.
    Forced {
        /// Age of the segment, if known.
        age_ms: Option<u64>,
    },
    /// Deleted: the caller has trimmed the log.
    Trimmed,
    /// Kept: it is the last segment, which receives appends.
    KeptLast,
    /// Kept: an earlier segment is kept, and only the oldest segments are deleted.
    KeptNotOldest,
    /// Kept: its directory is read-only.
    KeptReadOnly,
    /// Kept: a cursor with a hold has not acknowledged all of its records.
    KeptForCursor {
        /// The cursor's topic.
        topic: Arc<str>,
        /// The cursor's name.
        cursor: Arc<str>,
    },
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
                let age = age_ms.map_or("age unknown".to_owned(), |ms| format!("{} old", age(ms)));
                ("forced", format!("deleted before it expired: disks are full, {age}"))
            }
            Self::Trimmed => ("trimmed", "deleted: the log was trimmed".to_owned()),
            Self::KeptLast => ("kept_last", "kept: the last segment is never deleted".to_owned()),
            Self::KeptNotOldest => {
                ("kept_not_oldest", "kept: an earlier segment is kept".to_owned())
            }
            Self::KeptReadOnly => ("kept_read_only", "kept: its directory is read-only".to_owned()),
            Self::KeptForCursor { topic, cursor } => {
                ("kept_for_cursor", format!("kept: held by cursor {cursor} of topic {topic}"))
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
        }
    }

    /// Returns the name used in reports.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.describe().0
    }

    /// Returns true if the segment is deleted.
    #[must_use]
    pub fn deletes(&self) -> bool {
        matches!(self, Self::Expired { .. } | Self::Forced { .. } | Self::Trimmed)
    }
}

/// Reports contain only the name of a reason. Clients of a shared store also get its fields.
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
pub struct SegmentDecision {
    /// Position of its first byte.
    pub base: Position,
    /// Length in bytes.
    pub len_bytes: u64,
    /// Store time of its last record, in milliseconds since 1970, if known.
    pub last_store_ms: Option<i64>,
    /// True if a message or batch is using it. Its file is then removed later.
    pub held: bool,
    /// True if the segment is deleted.
    pub deletes: bool,
    /// The reason why it is deleted or kept.
    #[serde(serialize_with = "reason_name")]
    pub reason: Reason,
    /// The reason, for people.
    pub text: String,
}

impl SegmentDecision {
    fn new(segment: &SegmentInfo, reason: Reason) -> Self {
        Self {
            base: segment.base,
            len_bytes: segment.len,
            last_store_ms: segment.last_store_ms,
            held: segment.held,
            deletes: reason.deletes(),
            text: reason.to_string(),
            reason,
        }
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
}

/// A round of cleaning: everything that its decisions depend on, except for the segments.
#[derive(Clone, Debug)]
pub struct Round<'a> {
    /// Current time in milliseconds since 1970.
    pub now_ms: i64,
    /// The last jump of the clock that was noticed.
    pub jump: Option<ClockJump>,
    /// Hour of the day in local time, from 0 to 23.
    pub local_hour: u32,
    /// Whether the caller requested the round: expired segments are then deleted at any hour and
    /// disk usage.
    pub manual: bool,
    /// The caller no longer needs the records before this position.
    pub trim: Position,
    /// The options of the store.
    pub options: &'a Options,
    /// The store's directories. The space of deleted segments is counted as free here.
    pub directories: Vec<Directory>,
    /// The cursors that keep segments.
    pub holders: &'a [Holder],
}

impl Round<'_> {
    /// Decides for each of `segments` whether it is deleted. They must be all segments of the log,
    /// oldest first.
    ///
    /// * Only the oldest segments are deleted: the first segment that is kept also keeps all later
    ///   ones. The last segment and segments in read-only directories are always kept. Segments in
    ///   offline directories can be deleted, because otherwise a failed disk would stop retention.
    /// * *Expired* segments, whose age is at least the retention time, are deleted during
    ///   `delete_hours`, when [`Evaluation::clean`] or [`Evaluation::force`] is set, or on request.
    ///   Their number is not limited. A jump of the clock by years does not count as age.
    /// * Other segments are deleted only if the options allow it and while [`Evaluation::force`] is
    ///   set. Their number per round is limited. The space of each deleted segment counts as free,
    ///   so no more are deleted than necessary.
    /// * Segments that end at or before [`Round::trim`] are deleted at any age.
    /// * Segments kept by a cursor are never deleted, even if disks are full.
    ///
    /// Rounds are idempotent: a second call in the same state deletes no segments that the first
    /// one kept, except for those kept by the limit per round.
    ///
    /// [`Evaluation::clean`]: crate::retention::Evaluation::clean
    /// [`Evaluation::force`]: crate::retention::Evaluation::force
    #[must_use]
    pub fn decide(mut self, segments: &[SegmentInfo]) -> CleanPlan {
        let evaluation = evaluate(&self.directories, self.options);
        for (directory, pressure) in self.directories.iter_mut().zip(evaluation.pressures) {
            directory.pressure = pressure;
        }
        let is_hour = self.options.delete_hours.contains(self.local_hour);
        let deletes_expired = self.manual || is_hour || evaluation.clean || evaluation.force;
        let end = segments.last().map_or(Position::ZERO, |last| last.base + last.len);
        let mut forced = 0;
        let mut decisions: Vec<SegmentDecision> = Vec::with_capacity(segments.len());
        let dates = dates(segments, self.now_ms, self.jump, self.options);
        for (segment, stored_ms) in segments.iter().zip(dates.times_ms) {
            let reason = if decisions.len() + 1 == segments.len() {
                Reason::KeptLast
            } else if decisions.last().is_some_and(|earlier| !earlier.deletes) {
                Reason::KeptNotOldest
            } else if self.is_read_only(segment) {
                Reason::KeptReadOnly
            } else {
                let reason = if segment.base + segment.len <= self.trim {
                    Reason::Trimmed
                } else {
                    self.decide_by_age_and_usage(stored_ms, deletes_expired, forced)
                };
                let holder = self.holder_of(segment, stored_ms, end);
                holder.filter(|_| reason.deletes()).unwrap_or(reason)
            };
            if reason.deletes() {
                self.count_as_free(segment);
            }
            forced += u32::from(matches!(reason, Reason::Forced { .. }));
            decisions.push(SegmentDecision::new(segment, reason));
        }
        let delete_count = decisions.iter().take_while(|decision| decision.deletes).count();
        let start = segments.get(delete_count).filter(|_| delete_count > 0).map(|kept| kept.base);
        CleanPlan { delete_count, start, decisions }
    }

    fn is_read_only(&self, segment: &SegmentInfo) -> bool {
        let directory = self.directories.get(segment.directory);
        directory.is_some_and(|directory| directory.role == Role::ReadOnly)
    }

    /// Returns the reason to keep a segment for a cursor, if there is one. The log ends at `end`.
    fn holder_of(
        &self,
        segment: &SegmentInfo,
        stored_ms: Option<i64>,
        end: Position,
    ) -> Option<Reason> {
        let age_ms = stored_ms.map(|stored_ms| self.age_ms(stored_ms));
        let mut holders = self.holders.iter();
        let holder = holders.find(|holder| holder.keeps(segment, age_ms, end))?;
        let topic = Arc::clone(&holder.topic);
        let cursor = Arc::clone(&holder.cursor);
        Some(Reason::KeptForCursor { topic, cursor })
    }

    /// Decides about a segment by its age and by disk usage. `forced` segments were already deleted
    /// in this round before they expired.
    fn decide_by_age_and_usage(
        &self,
        stored_ms: Option<i64>,
        deletes_expired: bool,
        forced: u32,
    ) -> Reason {
        let age_ms = stored_ms.map(|stored_ms| self.age_ms(stored_ms));
        let retention_ms = millis(self.options.retention);
        let must_free_space =
            || self.options.forced_clean && evaluate(&self.directories, self.options).force;
        match (age_ms.filter(|&age_ms| age_ms >= retention_ms), stored_ms) {
            (Some(age_ms), _) if deletes_expired => Reason::Expired { age_ms },
            _ if must_free_space() => {
                if forced < self.options.max_forced_per_round {
                    Reason::Forced { age_ms }
                } else {
                    Reason::KeptRoundLimit
                }
            }
            (Some(age_ms), _) => Reason::KeptNoPressure { age_ms },
            (None, Some(stored_ms)) => {
                let until_ms = stored_ms.saturating_add_unsigned(retention_ms);
                let left_ms = until_ms.saturating_sub(self.now_ms).max(0).unsigned_abs();
                Reason::KeptYoung { age_ms: self.age_ms(stored_ms), left_ms, until_ms }
            }
            (None, None) => Reason::KeptUndated,
        }
    }

    /// Returns the time since `stored_ms`, or 0 if it is in the future.
    fn age_ms(&self, stored_ms: i64) -> u64 {
        self.now_ms.saturating_sub(stored_ms).max(0).unsigned_abs()
    }

    /// Counts the space of a deleted segment as free, unless a reader still uses it or its
    /// directory is offline.
    fn count_as_free(&mut self, segment: &SegmentInfo) {
        let Some(directory) = self.directories.get(segment.directory) else { return };
        if segment.held {
            return;
        }
        let own = directory.clone();
        for row in self.directories.iter_mut().filter(|row| own.shares_disk(row)) {
            row.usage = row.usage.map(|usage| usage.freed(segment.len));
        }
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
