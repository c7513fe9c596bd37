//! Selects the segments to move to other directories, and their targets.
//!
//! No move lets a disk exceed `force`, so moving never causes a deletion.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::directory::Directory;
use super::placement::spread;
use super::usage::{Pressure, Usage};
use crate::base::offsets::Position;
use crate::base::report::path_text;
use crate::options::Role;

/// The move of a segment to another directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Move {
    /// Position of the first byte of the segment.
    pub base: Position,
    /// The space that the segment takes, in bytes.
    pub len_bytes: u64,
    /// The directory that has the segment.
    #[serde(serialize_with = "path_text")]
    pub from: PathBuf,
    /// The directory that receives it.
    #[serde(serialize_with = "path_text")]
    pub to: PathBuf,
}

/// A file that protects a segment, and so has to be on another disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Neighbor {
    /// Its base, if it is another segment, which may move too.
    pub(crate) member: Option<Position>,
    /// Its [`Directory::disk`].
    pub(crate) disk: u64,
}

/// Plans moves. It tracks the space that the planned ones take and free.
#[derive(Debug)]
pub(crate) struct MovePlanner {
    directories: Vec<Directory>,
    /// The bases of the segments in each directory before the moves.
    bases: Vec<Vec<Position>>,
    /// The space that each segment takes, by its base.
    bytes: BTreeMap<Position, u64>,
    /// The number of segments in each directory after the moves.
    counts: Vec<usize>,
    /// The neighbors of each segment that has any after the moves, by its base.
    neighbors: BTreeMap<Position, Vec<Neighbor>>,
    segment_len: u64,
    moves: Vec<Move>,
}

impl MovePlanner {
    /// Creates a planner. `segments` are the base, the directory id and the allocated bytes of
    /// each segment that may move, oldest first.
    pub(crate) fn new(
        directories: Vec<Directory>,
        segments: impl Iterator<Item = (Position, u64, u64)>,
        segment_len: u64,
    ) -> Self {
        let mut bases = vec![Vec::new(); directories.len()];
        let mut bytes = BTreeMap::new();
        for (base, id, allocated) in segments {
            bytes.insert(base, allocated);
            if let Some(at) = directories.iter().position(|directory| directory.id == id) {
                bases[at].push(base);
            }
        }
        let counts = bases.iter().map(Vec::len).collect();
        let neighbors = BTreeMap::new();
        Self { directories, bases, bytes, counts, neighbors, segment_len, moves: Vec::new() }
    }

    /// Keeps each segment off the disks of the `neighbors` of its base.
    pub(crate) fn apart_from(self, neighbors: BTreeMap<Position, Vec<Neighbor>>) -> Self {
        Self { neighbors, ..self }
    }

    /// Returns true if the segment at `base` has no neighbor on the disk of the directory at `at`.
    fn is_apart(&self, at: usize, base: Position) -> bool {
        let disk = self.directories[at].disk();
        self.neighbors.get(&base).is_none_or(|all| all.iter().all(|one| one.disk != disk))
    }

    /// Returns the moves that take all segments out of their directories, newest first, as far as
    /// there is room.
    pub(crate) fn evacuate(mut self) -> Vec<Move> {
        let mut segments: Vec<_> =
            Role::ALL.iter().flat_map(|role| self.segments_in(*role)).collect();
        segments.sort_unstable();
        for (base, from) in segments.into_iter().rev() {
            let mut roles = [Role::ReadWrite, Role::Cold];
            if self.directories[from].role == Role::Cold {
                roles.reverse();
            }
            let target = roles.into_iter().find_map(|role| self.emptiest(role, base));
            if let Some(to) = target.filter(|&to| to != from) {
                self.add(base, from, to);
            }
        }
        self.moves
    }

    /// Returns true if the directory at `at` can take the segment at `base`.
    fn may_take(&self, at: usize, base: Position) -> bool {
        self.directories[at].has_room(self.bytes[&base]) && self.is_apart(at, base)
    }

    /// Returns the moves that the roles of the directories demand, as far as there is room:
    ///
    /// * Segments leave draining directories.
    /// * Segments leave read-write directories for cold ones if they end at or before `cold_end`,
    ///   and otherwise, oldest first, while their disk is above `clean`.
    pub(crate) fn by_roles(mut self, cold_end: Position) -> Vec<Move> {
        let last_cold = self.segments_in(Role::Cold).last().map(|&(base, _)| base);
        for (base, from) in self.segments_in(Role::Draining) {
            let is_cold = base + self.segment_len <= cold_end || Some(base) < last_cold;
            let mut roles = [Role::ReadWrite, Role::Cold];
            if is_cold {
                roles.reverse();
            }
            if let Some(to) = roles.into_iter().find_map(|role| self.emptiest(role, base)) {
                self.add(base, from, to);
            }
        }
        for (base, from) in self.segments_in(Role::ReadWrite) {
            let Some(to) = self.emptiest(Role::Cold, base) else {
                // Its mirror may be on the only cold disk.
                if self.neighbors.contains_key(&base) {
                    continue;
                }
                break;
            };
            let source = &self.directories[from];
            let makes_room = source.pressure_after(0) >= Pressure::Clean
                && !source.shares_disk(&self.directories[to]);
            if source.is_online() && (makes_room || base + self.segment_len <= cold_end) {
                self.add(base, from, to);
            }
        }
        self.moves
    }

    /// Returns the moves that even out the usage of the disks, among the read-write directories
    /// and among the cold ones. Directories on one disk get the same number of segments.
    pub(crate) fn rebalance(mut self) -> Vec<Move> {
        // Segments of all ages move. If only the oldest did, the balance would end as they expire.
        for bases in &mut self.bases {
            bases.sort_by_key(|base| spread(base.get() / self.segment_len));
        }
        // No segment moves twice, so the loops end.
        for role in [Role::ReadWrite, Role::Cold] {
            while let Some((from, to)) = self.most_uneven(role) {
                let at = self.next_to_move(from, to).expect("the source has a segment");
                let base = self.bases[from].remove(at);
                self.add(base, from, to);
            }
        }
        self.moves.sort_by_key(|planned| planned.base);
        self.moves
    }

    /// Returns the fullest directory with this role from which a move improves the balance, and the
    /// target of that move.
    fn most_uneven(&self, role: Role) -> Option<(usize, usize)> {
        let directories = self.by_load(role);
        let mut sources = directories.iter().rev().filter(|&&from| !self.bases[from].is_empty());
        sources.find_map(|&from| {
            let to = directories.iter().find(|&&to| self.improves_balance(from, to))?;
            Some((from, *to))
        })
    }

    /// Returns the index of the last segment of one directory that has no neighbor on the other's
    /// disk.
    fn next_to_move(&self, from: usize, to: usize) -> Option<usize> {
        self.bases[from].iter().rposition(|base| self.is_apart(to, *base))
    }

    fn improves_balance(&self, from: usize, to: usize) -> bool {
        let source = &self.directories[from];
        let target = &self.directories[to];
        let Some(at) = self.next_to_move(from, to) else { return false };
        let bytes = self.bytes[&self.bases[from][at]];
        if !target.has_room(bytes) || target.slow.is_some() {
            return false;
        }
        if source.shares_disk(target) {
            return self.counts[from] > self.counts[to] + 1;
        }
        let (Some(source), Some(target)) = (source.usage, target.usage) else { return false };
        target.taken(bytes).used_ratio() <= source.freed(bytes).used_ratio()
    }

    /// Returns the directory with this role that has the lowest usage and room for the segment at
    /// `base`. A slow one is the last resort.
    fn emptiest(&self, role: Role, base: Position) -> Option<usize> {
        let mut candidates = self.by_load(role);
        candidates.sort_by_key(|&at| self.directories[at].slow.is_some());
        candidates.into_iter().find(|&at| self.may_take(at, base))
    }

    /// Returns the directories with this role that can be written, ordered by the usage of their
    /// disks and then by their number of segments.
    fn by_load(&self, role: Role) -> Vec<usize> {
        let mut found = Vec::new();
        for (at, directory) in self.directories.iter().enumerate() {
            if directory.is_writer() && directory.role == role {
                found.push((at, directory.usage.map_or(1.0, Usage::used_ratio)));
            }
        }
        found.sort_by(|(a, a_ratio), (b, b_ratio)| {
            a_ratio.total_cmp(b_ratio).then(self.counts[*a].cmp(&self.counts[*b]))
        });
        found.into_iter().map(|(at, _)| at).collect()
    }

    /// Returns the segments in the directories with this role, oldest first, each with the index
    /// of its directory.
    fn segments_in(&self, role: Role) -> Vec<(Position, usize)> {
        let mut found = Vec::new();
        for (at, bases) in self.bases.iter().enumerate() {
            if self.directories[at].role == role {
                found.extend(bases.iter().map(|&base| (base, at)));
            }
        }
        found.sort_unstable();
        found
    }

    fn add(&mut self, base: Position, from: usize, to: usize) {
        assert_ne!(from, to, "a segment moves to another directory");
        let source = self.directories[from].clone();
        let target = self.directories[to].clone();
        let len_bytes = self.bytes[&base];
        for directory in &mut self.directories {
            if target.shares_disk(directory) {
                directory.usage = directory.usage.map(|usage| usage.taken(len_bytes));
            }
            if source.shares_disk(directory) {
                directory.usage = directory.usage.map(|usage| usage.freed(len_bytes));
            }
        }
        let neighbors = self.neighbors.get(&base).cloned().unwrap_or_default();
        for member in neighbors.iter().filter_map(|neighbor| neighbor.member) {
            let theirs = self.neighbors.get_mut(&member).into_iter().flatten();
            for moved in theirs.filter(|neighbor| neighbor.member == Some(base)) {
                moved.disk = target.disk();
            }
        }
        self.counts[from] -= 1;
        self.counts[to] += 1;
        self.moves.push(Move { base, len_bytes, from: source.path, to: target.path });
    }
}

#[cfg(test)]
#[path = "moves_tests.rs"]
mod tests;
