//! Judges where the segments and their mirrors are. Uses no disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::engine::Engine;
use crate::files::segment::{Mirror, Segment, SegmentList, is_mirror};
use crate::options::{Redundancy, Role};

/// The segments, their mirrors and the directories at one moment.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(super) segments: SegmentList,
    pub(super) rows: BTreeMap<u64, Directory>,
    pub(super) flushed: Position,
    pub(super) is_on: bool,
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
            is_on: engine.policy().redundancy != Redundancy::None,
        }
    }

    /// Returns the segments that have durable records, and the one that gets the next ones.
    pub(super) fn durable(&self) -> &[Arc<Segment>] {
        self.segments.overlapping(Position::ZERO..self.flushed + 1)
    }

    /// Returns true if some durable bytes lack their second copy.
    pub(crate) fn is_degraded(&self) -> bool {
        self.is_on && self.durable().iter().any(|segment| !self.is_protected(segment))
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
            && mirror.end() >= self.flushed.min(segment.end())
    }

    /// Returns the mirror that `segment` should keep, if it has one.
    pub(super) fn best_mirror(&self, segment: &Segment) -> Option<&Arc<Mirror>> {
        let mut mirrors = self.segments.mirrors_at(segment.base()).iter();
        mirrors.find(|mirror| {
            self.protects(mirror, segment) && !self.must_leave(mirror.file.directory(), segment)
        })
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

    /// Returns true if a mirror should be built for `segment`, and its bytes can be read.
    pub(super) fn needs_mirror(&self, segment: &Segment) -> bool {
        let is_readable = self.rows.get(&segment.directory()).is_some_and(|row| !row.is_missing());
        self.is_on
            && is_readable
            && !is_mirror(segment)
            && self.segments.prefix_at(segment.base()).is_none_or(|prefix| prefix.is_lost())
            && self.best_mirror(segment).is_none()
    }

    /// Returns true if the store can do without `mirror`, unless its segment is damaged.
    pub(super) fn is_surplus(&self, mirror: &Arc<Mirror>) -> bool {
        let Some((segment, _)) = self.segments.file_at(mirror.file.base()) else { return false };
        let is_readable = self.rows.get(&segment.directory()).is_some_and(Directory::is_online);
        let lacks_prefix = self.segments.prefix_at(segment.base()).is_some();
        if !is_readable || lacks_prefix || is_mirror(segment) {
            return false;
        }
        !self.is_on || self.best_mirror(segment).is_some_and(|best| !Arc::ptr_eq(best, mirror))
    }

    /// Returns the disks to which each segment must not move, by its base.
    pub(crate) fn disks_of_mirrors(&self) -> BTreeMap<Position, u64> {
        let mut disks = BTreeMap::new();
        for mirror in self.segments.mirrors().iter().filter(|_| self.is_on) {
            if let Some(row) = self.rows.get(&mirror.file.directory())
                && row.is_online()
            {
                disks.insert(mirror.file.base(), row.disk());
            }
        }
        disks
    }
}
