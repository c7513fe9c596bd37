//! Judges where the segments and their mirrors are. Uses no disk.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::retention::{Directory, Neighbor};
use crate::engine::Engine;
use crate::files::segment::{Mirror, Segment, SegmentList, is_mirror};
use crate::options::{Redundancy, Role};

/// The start and the end of the group of a parity, and the id of its directory.
type ParityKey = (Position, Position, u64);

/// The segments, their mirrors and the directories at one moment.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(super) segments: SegmentList,
    pub(super) rows: BTreeMap<u64, Directory>,
    pub(super) flushed: Position,
    pub(super) redundancy: Redundancy,
    /// The parity that was judged last, and whether it is settled. Callers ask that for each member
    /// in turn.
    pub(super) last_judged: Cell<Option<(ParityKey, bool)>>,
}

impl Layout {
    pub(crate) fn of(engine: &Engine) -> Self {
        // First, because a flush advances the mirrors before this watermark.
        let flushed = engine.log.flushed();
        let rows = engine.directories.registry().directories.into_iter();
        Self {
            segments: engine.log.snapshot(),
            rows: rows.map(|row| (row.id, row)).collect(),
            flushed,
            redundancy: engine.policy().redundancy,
            last_judged: Cell::new(None),
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.redundancy != Redundancy::None
    }

    /// Returns the segments that have durable records, and the one that gets the next ones.
    pub(super) fn durable(&self) -> &[Arc<Segment>] {
        self.segments.overlapping(Position::ZERO..self.flushed + 1)
    }

    /// Returns true if some durable bytes lack their second copy.
    pub(crate) fn is_degraded(&self) -> bool {
        self.is_on() && self.durable().iter().any(|segment| !self.is_protected(segment))
    }

    /// Returns true if no single disk has the only copy of a durable byte of `segment`.
    pub(super) fn is_protected(&self, segment: &Segment) -> bool {
        let mut mirrors = self.segments.mirrors_at(segment.base()).iter();
        segment.base() == self.flushed || mirrors.any(|mirror| self.protects(mirror, segment))
    }

    fn protects(&self, mirror: &Mirror, segment: &Segment) -> bool {
        let Some(home) = self.rows.get(&segment.directory()) else { return false };
        let Some(other) = self.rows.get(&mirror.file.directory()) else { return false };
        !home.is_missing()
            && other.is_online()
            && other.disk() != home.disk()
            && !mirror.is_flawed()
            // The log could not continue in it.
            && (mirror.is_complete() || other.role != Role::ReadOnly)
            && mirror.end() >= self.flushed.min(segment.end())
            && (!mirror.is_computed() || self.has_other_members(mirror, home.disk()))
    }

    /// Returns the mirror that `segment` should keep, if it has one.
    pub(super) fn best_mirror(&self, segment: &Segment) -> Option<&Arc<Mirror>> {
        let mirrors = self.segments.mirrors_at(segment.base());
        let is_settled = |mirror: &&Arc<Mirror>| mirror.is_computed() && self.is_settled(mirror);
        let may_stay = |mirror: &&Arc<Mirror>| {
            !mirror.is_computed()
                && self.protects(mirror, segment)
                && !self.must_leave(mirror.file.directory(), segment)
        };
        mirrors.iter().find(is_settled).or_else(|| mirrors.iter().find(may_stay))
    }

    /// Returns true if the roles of the directories want no mirror of `segment` in the directory
    /// `id`.
    pub(super) fn must_leave(&self, id: u64, segment: &Segment) -> bool {
        let home = &self.rows[&segment.directory()];
        let takes_it = |row: &Directory| {
            let is_apart = row.role == Role::Cold && row.disk() != home.disk();
            is_apart && row.is_writer() && row.has_room(segment.allocated_bytes())
        };
        match self.rows.get(&id).map(|row| row.role) {
            Some(Role::Draining) => true,
            Some(Role::ReadWrite) => home.role == Role::Cold && self.rows.values().any(takes_it),
            _ => false,
        }
    }

    /// Returns true if `segment` is a stand-in that no renaming can turn into a file of its own. A
    /// move does that. Any other stand-in only needs a mirror, like a segment.
    pub(crate) fn needs_file(&self, segment: &Segment) -> bool {
        let row = self.rows.get(&segment.directory());
        let is_read_only = row.is_some_and(|row| row.role == Role::ReadOnly);
        // An opening would not use a void one.
        let mut valid = self.segments.mirrors_at(segment.base()).iter();
        let is_renamable =
            |one: &Arc<Mirror>| !one.is_computed() && one.file.path() == segment.path();
        is_mirror(segment) && (is_read_only || !valid.any(is_renamable))
    }

    /// Returns true if a mirror should be built for `segment`, and its bytes can be read.
    pub(super) fn needs_mirror(&self, segment: &Segment) -> bool {
        let is_readable = self.rows.get(&segment.directory()).is_some_and(|row| !row.is_missing());
        let mut mirrors = self.segments.mirrors_at(segment.base()).iter();
        self.is_on()
            && is_readable
            && !self.needs_file(segment)
            && self.segments.prefix_at(segment.base()).is_none_or(|prefix| prefix.is_lost())
            && self.best_mirror(segment).is_none()
            && !mirrors.any(|mirror| mirror.is_computed() && self.is_rebuilding(mirror))
    }

    /// Returns true if the store can do without the file of `mirror`, unless a segment is damaged.
    pub(super) fn is_surplus(&self, mirror: &Mirror) -> bool {
        self.segments.mirrors_like(mirror).all(|one| self.is_unused(one))
    }

    fn is_unused(&self, mirror: &Arc<Mirror>) -> bool {
        let Some((segment, _)) = self.segments.file_at(mirror.file.base()) else {
            return mirror.is_computed() && self.is_dispensable(mirror);
        };
        let is_readable = self.rows.get(&segment.directory()).is_some_and(Directory::is_online);
        let lacks_prefix = self.segments.prefix_at(segment.base()).is_some();
        if !is_readable || lacks_prefix || self.needs_file(segment) {
            return false;
        }
        if self.segments.is_standing_in(mirror) {
            return false;
        }
        !self.is_on() || self.best_mirror(segment).is_some_and(|best| !Arc::ptr_eq(best, mirror))
    }

    /// Returns true if `segment` cannot move until its group is dissolved.
    pub(crate) fn is_stuck(&self, segment: &Segment) -> bool {
        self.neighbors(segment, true).len() < self.neighbors(segment, false).len()
    }

    /// Returns the files that have to stay on other disks than `segment`. One that `must_move` may
    /// join another member of its group if there is no further disk.
    pub(crate) fn neighbors(&self, segment: &Segment, must_move: bool) -> Vec<Neighbor> {
        let mut neighbors = Vec::new();
        let mut of_parities = Vec::new();
        for mirror in self.segments.mirrors_at(segment.base()).iter().filter(|_| self.is_on()) {
            let Some(row) = self.rows.get(&mirror.file.directory()) else { continue };
            if !row.is_online() {
                continue;
            }
            let neighbor = Neighbor { member: None, disk: row.disk() };
            if !mirror.is_computed() {
                neighbors.push(neighbor);
                continue;
            }
            of_parities.push(neighbor);
            for (base, disk) in self.other_members(mirror, must_move || is_mirror(segment)) {
                of_parities.push(Neighbor { member: Some(base), disk });
            }
        }
        let is_taken = |row: &Directory| {
            row.id == segment.directory()
                || neighbors.iter().chain(&of_parities).any(|neighbor| neighbor.disk == row.disk())
        };
        // A mirror and a parity may be on the only two disks that are left.
        if !must_move || neighbors.is_empty() || !self.writers().all(is_taken) {
            neighbors.append(&mut of_parities);
        }
        neighbors
    }
}
