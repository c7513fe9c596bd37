//! Selects the segments to delete, with a reason for every segment.

use super::dates::dates;
use super::directory::Directory;
use super::evaluate::evaluate;
use super::plan::{CleanPlan, Reason, SegmentDecision, SegmentInfo};
use crate::base::offsets::{ClockJump, Position};
use crate::options::{Options, Role, millis};

/// Something that needs records, and so prevents their segments from being deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The reason that is reported for the segments it keeps.
    pub reason: Reason,
    /// Position of the first record that it needs.
    pub from: Position,
    /// Maximum age of the segments it keeps, in milliseconds.
    pub max_age_ms: Option<u64>,
    /// It keeps only the segments that contain some of this many latest bytes of the log.
    pub max_bytes: Option<u64>,
    /// Lets a hold tell apart its holders with the same reason.
    pub part: u8,
}

impl Holder {
    /// Creates a holder that keeps all records from `from` on.
    #[must_use]
    pub fn new(reason: Reason, from: Position) -> Self {
        Self { reason, from, max_age_ms: None, max_bytes: None, part: 0 }
    }

    /// Returns true if the holder keeps `segment`, which is followed by `later_bytes`.
    fn keeps(&self, segment: &SegmentInfo, age_ms: Option<u64>, later_bytes: u64) -> bool {
        if self.from >= segment.base + segment.len {
            return false;
        }
        if let Some(most) = self.max_age_ms
            && let Some(age_ms) = age_ms
            && age_ms > most
        {
            return false;
        }
        if let Some(most) = self.max_bytes
            && later_bytes >= most
        {
            return false;
        }
        true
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
    /// The caller no longer needs the records before this position. At a follower, the leader has
    /// released them.
    pub trim: Position,
    /// All messages before this position have expired by the retention of their topics.
    pub expired_end: Position,
    /// At a follower, the start of its leader's log.
    pub leader_start: Option<Position>,
    /// The end of the log.
    pub appended: Position,
    /// The options of the store.
    pub options: &'a Options,
    /// The store's directories. The space of deleted segments is counted as free here.
    pub directories: Vec<Directory>,
    /// Everything that keeps segments.
    pub holders: &'a [Holder],
}

impl Round<'_> {
    /// Decides for each of `segments` whether it is deleted. They must be all segments of the log,
    /// oldest first.
    ///
    /// * Only the oldest segments are deleted: the first segment that is kept also keeps all later
    ///   ones. The last segment and segments in read-only directories are kept. Segments in offline
    ///   directories can be deleted, because otherwise a failed disk would stop retention.
    /// * *Expired* segments, whose age is at least the retention time, are deleted during
    ///   `delete_hours`, when [`Evaluation::clean`] or [`Evaluation::force`] is set, or on request.
    ///   Their number is not limited. A jump of the clock by years does not count as age.
    /// * Other segments are deleted only if the options allow it and while [`Evaluation::force`] is
    ///   set. Their number per round is limited. The space of each deleted segment counts as free,
    ///   so no more are deleted than necessary. The cleaner keeps them while earlier deletions
    ///   have freed nothing: see [`Reason::KeptFreesNothing`].
    /// * Segments that end at or before [`Round::trim`] or [`Round::expired_end`] are deleted at
    ///   any age.
    /// * Segments kept by a [`Holder`] are never deleted, even if disks are full.
    /// * Segments that share a parity are deleted together, when the last one of them is.
    /// * A follower ignores ages. It deletes the segments before [`Round::leader_start`], and while
    ///   [`Evaluation::force`] is set, those before [`Round::trim`]. The former leave its log even
    ///   in a read-only directory, where their files stay: it may be unable to continue otherwise.
    ///
    /// Rounds are idempotent: a second call in the same state deletes no segments that the first
    /// one kept, except for those kept by the limit per round.
    ///
    /// [`Evaluation::clean`]: crate::directory::retention::Evaluation::clean
    /// [`Evaluation::force`]: crate::directory::retention::Evaluation::force
    #[must_use]
    pub fn decide(mut self, segments: &[SegmentInfo]) -> CleanPlan {
        let evaluation = evaluate(&self.directories, self.options);
        for (directory, pressure) in self.directories.iter_mut().zip(evaluation.pressures) {
            directory.pressure = pressure;
            if let Some(used) = &mut directory.capacity {
                used.pressure = evaluation.capacity_pressure;
            }
        }
        let is_hour = self.options.delete_hours.contains(self.local_hour);
        let deletes_expired = self.manual || is_hour || evaluation.clean || evaluation.force;
        let mut later_bytes: u64 = segments.iter().map(|one| self.filled_bytes(one)).sum();
        let mut forced = 0;
        let mut decisions: Vec<SegmentDecision> = Vec::with_capacity(segments.len());
        let dates = dates(segments, self.now_ms, self.jump, self.options);
        while decisions.len() < segments.len() {
            let rest = &segments[decisions.len()..];
            // A follower has to be able to begin exactly where its leader does.
            let splits_groups = self.manual && self.leader_start.is_some();
            let members = if splits_groups { &rest[..1] } else { first_group(rest) };
            let segment = &members[members.len() - 1];
            let stored_ms = dates.times_ms[decisions.len() + members.len() - 1];
            later_bytes -= members.iter().map(|one| self.filled_bytes(one)).sum::<u64>();
            let reason = if members.len() == rest.len() {
                Reason::KeptLast
            } else if decisions.last().is_some_and(|earlier| !earlier.deletes) {
                Reason::KeptNotOldest
            } else if let Some(leader_start) = self.leader_start {
                self.decide_by_leader(segment, leader_start, stored_ms, forced)
            } else if members.iter().any(|member| self.is_read_only(member)) {
                Reason::KeptReadOnly
            } else {
                let reason = if segment.base + segment.len <= self.trim {
                    Reason::Trimmed
                } else if segment.base + segment.len <= self.expired_end {
                    Reason::TopicsExpired
                } else {
                    self.decide_by_age_and_usage(stored_ms, deletes_expired, forced)
                };
                match self.holder_of(segment, stored_ms, later_bytes) {
                    Some(held) if reason.deletes() => held,
                    _ => reason,
                }
            };
            forced += u32::from(matches!(reason, Reason::Forced { .. }));
            for member in members {
                let mut decision = SegmentDecision::new(member, reason.clone());
                if reason.deletes() {
                    self.count_as_free(member);
                    self.count_indexes_as_free(segments.len() - 1 - decisions.len());
                }
                if members.len() > 1 {
                    decision.group_end = segment.base + segment.len;
                }
                decisions.push(decision);
            }
        }
        let delete_count = decisions.iter().take_while(|decision| decision.deletes).count();
        assert!(
            decisions[delete_count..].iter().all(|decision| !decision.deletes),
            "only the oldest segments are deleted"
        );
        assert!(decisions.last().is_none_or(|last| !last.deletes), "the last segment is kept");
        assert!(forced <= self.options.max_forced_per_round, "forced deletions are limited");
        let start = match segments.get(delete_count) {
            Some(kept) if delete_count > 0 => Some(kept.base),
            _ => None,
        };
        CleanPlan { delete_count, start, decisions }
    }

    fn is_read_only(&self, segment: &SegmentInfo) -> bool {
        let directory = self.directories.get(segment.directory);
        directory.is_some_and(|directory| directory.role == Role::ReadOnly)
    }

    /// Returns the bytes of a segment without its hole, and without the space after the log's end.
    fn filled_bytes(&self, segment: &SegmentInfo) -> u64 {
        segment.allocated.min(self.appended.since(segment.base))
    }

    /// Returns the reason to keep a segment for a holder, if there is one.
    fn holder_of(
        &self,
        segment: &SegmentInfo,
        stored_ms: Option<i64>,
        later_bytes: u64,
    ) -> Option<Reason> {
        let age_ms = stored_ms.map(|stored_ms| self.age_ms(stored_ms));
        let mut holders = self.holders.iter();
        let holder = holders.find(|holder| holder.keeps(segment, age_ms, later_bytes))?;
        Some(holder.reason.clone())
    }

    /// Decides about a segment of a follower. The leader has applied the holds of the cursors.
    fn decide_by_leader(
        &self,
        segment: &SegmentInfo,
        leader_start: Position,
        stored_ms: Option<i64>,
        forced: u32,
    ) -> Reason {
        let end = segment.base + segment.len;
        let mut is_parked = false;
        for holder in self.holders.iter().filter(|holder| holder.from < end) {
            match &holder.reason {
                Reason::KeptForCursor { .. } => {}
                // The record that has ended a parked message may not have arrived yet. A full
                // follower cannot wait for it.
                Reason::KeptForParked => is_parked = true,
                local => return local.clone(),
            }
        }
        if end <= leader_start && !is_parked {
            Reason::DeletedByLeader
        } else if self.is_read_only(segment) {
            Reason::KeptReadOnly
        } else if end > self.trim || !evaluate(&self.directories, self.options).force {
            Reason::KeptForLeader
        } else if forced < self.options.max_forced_per_round {
            Reason::Forced { age_ms: stored_ms.map(|stored_ms| self.age_ms(stored_ms)) }
        } else {
            Reason::KeptRoundLimit
        }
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
        if let Some(age_ms) = age_ms
            && age_ms >= retention_ms
            && deletes_expired
        {
            return Reason::Expired { age_ms };
        }
        if self.options.may_force() && evaluate(&self.directories, self.options).force {
            if forced >= self.options.max_forced_per_round {
                return Reason::KeptRoundLimit;
            }
            return Reason::Forced { age_ms };
        }
        let Some(stored_ms) = stored_ms else { return Reason::KeptUndated };
        let age_ms = self.age_ms(stored_ms);
        if age_ms >= retention_ms {
            return Reason::KeptNoPressure { age_ms };
        }
        let until_ms = stored_ms.saturating_add_unsigned(retention_ms);
        let left_ms = until_ms.saturating_sub(self.now_ms).max(0).unsigned_abs();
        Reason::KeptYoung { age_ms, left_ms, until_ms }
    }

    /// Returns the time since `stored_ms`, or 0 if it is in the future.
    fn age_ms(&self, stored_ms: i64) -> u64 {
        self.now_ms.saturating_sub(stored_ms).max(0).unsigned_abs()
    }

    /// Counts the indexes of a deleted segment as free. Each of the `left` segments that could be
    /// deleted is assumed to have the same share of them.
    fn count_indexes_as_free(&mut self, left: usize) {
        let Some(root) = self.directories.iter_mut().find(|row| row.is_root) else { return };
        let bytes = root.deletable_index_bytes / left as u64;
        root.deletable_index_bytes -= bytes;
        let root = root.clone();
        for row in self.directories.iter_mut().filter(|row| root.shares_disk(row)) {
            row.usage = row.usage.map(|usage| usage.freed(bytes));
        }
    }

    /// Counts the space of a deleted segment as free, unless a reader still uses it or its
    /// directory is offline. It leaves the capacity in any case.
    fn count_as_free(&mut self, segment: &SegmentInfo) {
        if let Some(directory) = segment.mirror {
            self.count_as_free(&SegmentInfo { directory, mirror: None, held: false, ..*segment });
        }
        for used in self.directories.iter_mut().filter_map(|row| row.capacity.as_mut()) {
            used.used_bytes = used.used_bytes.saturating_sub(segment.allocated);
        }
        let Some(directory) = self.directories.get(segment.directory) else { return };
        if segment.held || self.is_read_only(segment) {
            return;
        }
        let directory = directory.clone();
        for row in self.directories.iter_mut().filter(|row| directory.shares_disk(row)) {
            row.usage = row.usage.map(|usage| usage.freed(segment.allocated));
        }
    }
}

/// Returns the first of the `segments`, and all that cannot stay protected without it.
fn first_group(segments: &[SegmentInfo]) -> &[SegmentInfo] {
    let mut end = segments[0].group_end;
    let mut len = 1;
    while let Some(next) = segments.get(len).filter(|next| next.base < end) {
        end = end.max(next.group_end);
        len += 1;
    }
    &segments[..len]
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
