//! Judges the groups that have a parity, and selects the members of new ones. Uses no disk.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::layout::Layout;
use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::files::segment::parity::MAX_MEMBERS;
use crate::files::segment::{Mirror, Segment, is_mirror};
use crate::options::{Redundancy, Role};

/// Retention deletes whole groups, so a log has at least this many.
const MIN_GROUPS: usize = 4;

/// The numbers of members that a new group may have.
#[derive(Clone, Copy, Debug)]
struct Width {
    /// It leaves one disk to which a member can be rebuilt, unless there are only three.
    usual: usize,
    /// For segments that would otherwise be left over.
    most: usize,
}

impl Width {
    fn new(disks: usize, segments: usize) -> Self {
        let most = disks.saturating_sub(1).min(MAX_MEMBERS).min(segments / MIN_GROUPS);
        Self { usual: disks.saturating_sub(2).max(2).min(most), most }
    }
}

impl Layout {
    /// Returns the members of the group of `parity`, if the log has all of them.
    fn members(&self, parity: &Mirror) -> Option<&[Arc<Segment>]> {
        if self.segments.missing_members(parity) > 0 {
            return None;
        }
        Some(self.segments.overlapping(parity.span.clone()))
    }

    /// Returns the directory of `segment`, if its own file can be read.
    fn home(&self, segment: &Segment) -> Option<&Directory> {
        self.rows.get(&segment.directory()).filter(|row| !row.is_missing() && !is_mirror(segment))
    }

    /// Returns true if all other members of the group of `parity` outlive the `disk` of this one.
    pub(super) fn has_other_members(&self, parity: &Mirror, disk: u64) -> bool {
        let Some(members) = self.members(parity) else { return false };
        let mut others = members.iter().filter(|member| member.base() != parity.file.base());
        others.all(|member| self.home(member).is_some_and(|row| row.disk() != disk))
    }

    /// Returns true if a member of the group of `parity` is being rebuilt from it.
    pub(super) fn is_rebuilding(&self, parity: &Mirror) -> bool {
        let Some(members) = self.members(parity) else { return false };
        let mut absent = members.iter().filter(|member| self.home(member).is_none());
        let is_readable = |id| self.rows.get(&id).is_some_and(|row| !row.is_missing());
        absent
            .next()
            .is_some_and(|member| self.needs_file(member) && is_readable(member.directory()))
            && absent.next().is_none()
    }

    /// Returns true if `parity` has to leave, and would need a restore to be of any use.
    pub(super) fn is_dispensable(&self, parity: &Mirror) -> bool {
        let row = self.rows.get(&parity.file.directory());
        row.is_some_and(|row| row.role == Role::Draining)
            && self.rows.values().all(|row| !row.is_missing())
            && self.segments.missing_members(parity) >= 2
    }

    /// Returns true if the store should keep the group of `parity` as it is.
    pub(super) fn is_settled(&self, parity: &Mirror) -> bool {
        if self.redundancy != Redundancy::Parity || parity.is_flawed() {
            return false;
        }
        let id = parity.file.directory();
        let key = (parity.span.start, parity.span.end, id);
        if let Some((_, is_settled)) = self.last_judged.get().filter(|(last, _)| *last == key) {
            return is_settled;
        }
        let is_settled = self.members(parity).is_some_and(|members| self.fits(members, id));
        self.last_judged.set(Some((key, is_settled)));
        is_settled
    }

    /// Returns true if the directory `id` is a lasting place for the parity of `members`.
    pub(super) fn fits(&self, members: &[Arc<Segment>], id: u64) -> bool {
        let homes: Option<Vec<_>> = members.iter().map(|member| self.home(member)).collect();
        let Some(homes) = homes else { return false };
        let Some(place) = self.rows.get(&id).filter(|row| row.is_online()) else { return false };
        let disks: BTreeSet<_> = homes.iter().chain([&place]).map(|row| row.disk()).collect();
        if disks.len() <= members.len() || place.role == Role::Draining {
            return false;
        }
        let has_role = |role| homes.iter().any(|row| row.role == role);
        let bytes = members[0].allocated_bytes();
        let mut spare =
            self.writers().filter(|row| !disks.contains(&row.disk()) && row.has_room(bytes));
        if has_role(Role::Draining) {
            return spare.next().is_some();
        }
        if has_role(Role::Cold) && has_role(Role::ReadWrite) {
            return spare.any(|row| row.role == Role::Cold);
        }
        // The parity follows its members.
        let is_behind = has_role(Role::Cold) && place.role == Role::ReadWrite;
        !is_behind || !spare.any(|row| row.role == Role::Cold)
    }

    pub(super) fn writers(&self) -> impl Iterator<Item = &Directory> {
        self.rows.values().filter(|row| row.is_writer())
    }

    /// Returns the other members of the group of `parity`, each with its disk. Returns none if they
    /// leave no disk for this member, and it `must_move`.
    pub(super) fn other_members(&self, parity: &Mirror, must_move: bool) -> Vec<(Position, u64)> {
        let disk_of = |segment: &Segment| self.rows.get(&segment.directory()).map(Directory::disk);
        let mut members = Vec::new();
        for member in self.segments.overlapping(parity.span.clone()) {
            members.extend(disk_of(member).map(|disk| (member.base(), disk)));
        }
        let bytes = parity.file.allocated_bytes();
        let is_taken = |disk| {
            disk_of(&parity.file) == Some(disk) || members.iter().any(|(_, other)| *other == disk)
        };
        if must_move && self.writers().all(|row| is_taken(row.disk()) || !row.has_room(bytes)) {
            return Vec::new();
        }
        members.retain(|(base, _)| *base != parity.file.base());
        members
    }

    fn width(&self, is_cold: bool) -> Width {
        // While retention keeps the disks almost full, each one lacks room now and then.
        let newest = self.segments.segments().iter().rev().take(2 * MAX_MEMBERS);
        let used: BTreeSet<_> = newest.map(|segment| segment.directory()).collect();
        let is_open = |row: &Directory| row.has_room(0) || used.contains(&row.id);
        let count = |role| {
            let rows = self.writers().filter(|row| row.role == role && is_open(row));
            rows.map(Directory::disk).collect::<BTreeSet<_>>().len()
        };
        // A group has to fit the disks to which it will move.
        let disks = match (count(Role::ReadWrite), count(Role::Cold)) {
            (hot, 0) => hot,
            (_, cold) if is_cold => cold,
            (hot, cold) => hot.min(cold),
        };
        Width::new(disks, self.segments.segments().len())
    }

    /// Returns the groups that should get a parity, in order. They end before `end`, and have only
    /// segments that are `sound`.
    pub(super) fn new_groups(
        &self,
        end: Position,
        is_sound: impl Fn(&Segment) -> bool,
    ) -> Vec<Range<Position>> {
        if self.redundancy != Redundancy::Parity {
            return Vec::new();
        }
        let is_free = |segment: &Segment| {
            let is_taken = |one: &Arc<Mirror>| {
                one.is_computed() && (self.is_settled(one) || self.is_rebuilding(one))
            };
            !self.segments.mirrors_at(segment.base()).iter().any(is_taken)
                && self.segments.prefix_at(segment.base()).is_none()
                && is_sound(segment)
        };
        let widths = [false, true].map(|is_cold| self.width(is_cold));
        let mut groups = Vec::new();
        let mut rest = self.segments.segments();
        while let Some(first) = rest.first() {
            let is_cold = self.home(first).is_some_and(|row| row.role == Role::Cold);
            let width = widths[usize::from(is_cold)];
            let (len, end) = self.run(rest, end, width.most, &is_free);
            let count = match end {
                RunEnd::Obstacle => len,
                RunEnd::Later if len < width.usual => 0,
                RunEnd::Later | RunEnd::Limit => width.usual,
            };
            if count >= 2 {
                groups.push(first.base()..rest[count - 1].end());
            }
            rest = &rest[if count > 0 { count } else { len.max(1) }..];
        }
        groups
    }

    /// Returns the number of the first `segments` that could form a group, and why no more could.
    fn run(
        &self,
        segments: &[Arc<Segment>],
        end: Position,
        most: usize,
        is_free: &dyn Fn(&Segment) -> bool,
    ) -> (usize, RunEnd) {
        let mut homes: Vec<&Directory> = Vec::new();
        for (len, segment) in segments.iter().enumerate() {
            if end < segment.end() {
                return (len, RunEnd::Later);
            }
            let follows = len == 0 || segments[len - 1].end() == segment.base();
            let home = self.home(segment).filter(|row| row.is_online() && follows);
            let Some(home) = home.filter(|_| is_free(segment)) else {
                return (len, RunEnd::Obstacle);
            };
            let was_cold = homes.last().map(|row| row.role == Role::Cold);
            if home.role == Role::Draining || was_cold == Some(true) && home.role == Role::ReadWrite
            {
                return (len, RunEnd::Later);
            }
            if len == most {
                return (len, RunEnd::Limit);
            }
            let is_other_tier = was_cold == Some(home.role != Role::Cold);
            if is_other_tier || homes.iter().any(|row| row.disk() == home.disk()) {
                return (len, RunEnd::Obstacle);
            }
            homes.push(home);
        }
        (segments.len(), RunEnd::Later)
    }
}

/// Why a run of segments that could form a group ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunEnd {
    /// The next one cannot join it.
    Obstacle,
    /// It may join once it is finished, or has moved.
    Later,
    /// There are no more disks.
    Limit,
}
