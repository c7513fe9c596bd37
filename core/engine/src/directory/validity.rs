//! The record of which mirrors are valid.
//!
//! A mirror becomes *void* if the log changes while its file can be neither written nor removed.
//! The record says so before the change counts as durable. It is numbered, and is kept in the root
//! and in every folder, so that no single disk is needed to read the latest one. Only a new
//! [`MirrorValidity::durable_limit`] goes to the root alone.
//!
//! The copy in a folder also proves which history its disk has. Each change of the history is
//! followed by a new record, and later ones say which was the last that each folder has received.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;
use crate::disk::{Disk, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::files::envelope::{self, Kind};
use crate::files::segment::parity::group_of;
use crate::files::segment::{Mirror, Prefix, SegmentLocation};
use crate::files::{MIRRORS, private_dir};

/// Which mirrors are valid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorValidity {
    /// A later record has a higher number.
    pub number: u64,
    /// By the id of a directory: its mirrors are valid if their segments end no later than this.
    pub ends: BTreeMap<u64, Position>,
    /// No flush has reported a record at or after this position as durable. It is the end of a
    /// segment, or `None` if that is not known.
    pub durable_limit: Option<Position>,
    /// The end of the log when that limit became known. Each later record was written with it.
    pub limited_from: Position,
    /// The mirrors and parities that differ from their segments, each as the id of its directory
    /// and its first position. The store replaces them.
    pub flawed: BTreeSet<(u64, Position)>,
    /// By the id of a directory: the number of a record that was durable in its folder.
    pub received: BTreeMap<u64, u64>,
}

impl MirrorValidity {
    /// Decodes the content of the file.
    ///
    /// # Errors
    /// `Version` if a later release wrote it, `Corrupt` if it is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let validity: Self = envelope::decode(Kind::MirrorValidity, bytes)?;
        if i64::try_from(validity.number).is_err() {
            return Err(Error::new(ErrorKind::Corrupt, "the number of the record is too high"));
        }
        Ok(validity)
    }

    /// Gives it the number of a new record. A missing directory may have a higher one.
    pub(super) fn renumber(&mut self, now_ms: i64) {
        self.number = (self.number + 1).max(now_ms.unsigned_abs());
    }

    /// Sets the limit for a log that ends at `end`. Returns true if that has changed it.
    pub(crate) fn set_limit(&mut self, limit: Option<Position>, end: Position) -> bool {
        if self.durable_limit.is_none() {
            self.limited_from = end;
        }
        std::mem::replace(&mut self.durable_limit, limit) != limit
    }

    /// Returns true if `prefix` has no durable record, and its marker was written by a process that
    /// could know that.
    pub(crate) fn is_unflushed(&self, prefix: &Prefix) -> bool {
        let is_known = self.durable_limit.is_some() && self.limited_from <= prefix.range.start;
        is_known && prefix.may_lack_file() && !prefix.is_lost()
    }

    /// Returns the position up to which the mirrors in the directory `id` are valid.
    pub(crate) fn end_of(&self, id: u64) -> Position {
        self.ends.get(&id).copied().unwrap_or_default()
    }

    /// Returns true if the folder of the directory `id` has returned to an earlier state, as with a
    /// snapshot of its disk. Its files may then have records that were truncated since. Requires:
    /// its `record` was read after this one.
    pub(crate) fn is_rolled_back(&self, id: u64, record: &[u8]) -> bool {
        Self::decode(record).is_ok_and(|found| Some(&found.number) < self.received.get(&id))
    }

    /// Marks a mirror that was just found, if it was known to be flawed.
    pub(crate) fn restore_flaw(&self, mirror: &Mirror) {
        if self.flawed.contains(&(mirror.file.directory(), mirror.span.start)) {
            mirror.set_flawed();
        }
    }

    pub(crate) fn includes(&self, found: &SegmentLocation) -> bool {
        span_of(found).end <= self.end_of(found.directory)
    }

    /// Voids the mirrors in the directory `id` that have positions from `start` on. Returns true if
    /// any may have been valid.
    pub(crate) fn void(&mut self, id: u64, start: Position) -> bool {
        let is_lower = start < self.end_of(id);
        if is_lower {
            self.ends.insert(id, start);
        }
        is_lower
    }

    /// Likewise in all directories, for a log that is changed without its mirrors.
    pub(crate) fn void_all(&mut self, start: Position) {
        self.durable_limit = None;
        for end in self.ends.values_mut() {
            *end = start.min(*end);
        }
    }
}

/// Returns the [`Mirror::span`] of the mirror that was `found`.
pub(crate) fn span_of(found: &SegmentLocation) -> Range<Position> {
    group_of(&found.path).unwrap_or(found.base..found.base + found.len)
}

/// Returns true if the record in `root` was written by a store with redundancy.
///
/// # Errors
/// Only a lack of process resources.
pub(super) fn had_redundancy(disk: &dyn Disk, root: &Path) -> Result<bool> {
    let bytes = ok_unless_exhausted(disk.read(&private_dir(root).join(MIRRORS)))?.flatten();
    let validity = bytes.and_then(|bytes| MirrorValidity::decode(&bytes).ok()).unwrap_or_default();
    Ok(validity.durable_limit.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record that cannot be decoded voids all mirrors, so no other test notices a change.
    #[test]
    fn the_encoding_is_pinned() {
        let validity = MirrorValidity {
            number: 7,
            ends: [(2, Position::new(9))].into(),
            durable_limit: Some(Position::new(8)),
            limited_from: Position::new(3),
            flawed: [(4, Position::new(5))].into(),
            received: [(2, 6)].into(),
        };
        let bytes = envelope::encode(Kind::MirrorValidity, &validity);
        assert_eq!(bytes[..10], *b"SPAN\x15\x01\0\0\0\x0d");
        assert_eq!(bytes[10..23], [7, 1, 2, 9, 1, 8, 3, 1, 4, 5, 1, 2, 6]);
        assert_eq!(MirrorValidity::decode(&bytes).unwrap(), validity);
    }
}
