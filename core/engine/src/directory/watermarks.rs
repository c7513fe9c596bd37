//! The saved watermarks of a store, in a two-slot file in `.spanlog`.

use std::ops::RangeInclusive;
use std::path::Path;

use crate::base::bytes;
use crate::base::offsets::Position;
use crate::disk::Disk;
use crate::disk::slots::Slots;
use crate::error::Result;

/// The watermarks of a store at the time they were saved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedWatermarks {
    /// Whether the store was closed cleanly. The log then ends at `flushed`.
    pub clean: bool,
    /// Whether a flush had failed. Data after `flushed` may then look intact although it never
    /// reached the disk.
    pub poisoned: bool,
    /// Records below this position were durable.
    pub flushed: Position,
    /// Start of the log.
    pub start: Position,
    /// Segment files that could not be flushed, oldest first: the id of a directory, and the bases
    /// of its first and last failed file. A file with the same base in another directory takes
    /// precedence.
    pub failed_segments: Vec<(u64, RangeInclusive<Position>)>,
}

/// Length of the fields before `failed_segments`.
const HEAD_BYTES: usize = 17;

/// Length of an entry of `failed_segments`.
const ENTRY_BYTES: usize = 24;

impl SavedWatermarks {
    /// Maximum length of `failed_segments`.
    pub(crate) const MAX_FAILED: usize = (Slots::MAX_PAYLOAD - HEAD_BYTES) / ENTRY_BYTES;

    /// Returns true if the file of `base` in `directory` could not be flushed.
    #[must_use]
    pub(crate) fn has_failed(&self, directory: u64, base: Position) -> bool {
        self.failed_segments.iter().any(|(id, bases)| *id == directory && bases.contains(&base))
    }

    /// Adds a file that could not be flushed. Returns false if there is no room for it.
    ///
    /// `was_failing` means that earlier flushes in the directory failed and that no segments were
    /// moved there since. The last entry of the directory is then extended.
    pub(crate) fn add_failed(&mut self, directory: u64, base: Position, was_failing: bool) -> bool {
        let mut entries = self.failed_segments.iter_mut().rev();
        let is_same = |(id, bases): &&mut (u64, RangeInclusive<Position>)| {
            *id == directory && (was_failing || *bases.end() == base)
        };
        if let Some((_, bases)) = entries.find(is_same) {
            *bases = base.min(*bases.start())..=base.max(*bases.end());
            return true;
        }
        let has_room = self.failed_segments.len() < Self::MAX_FAILED;
        if has_room {
            self.failed_segments.push((directory, base..=base));
        }
        has_room
    }

    /// Makes [`SavedWatermarks::has_failed`] false for one file. Returns false, and changes
    /// nothing, if that splits a range and there is no room for the second part.
    pub(crate) fn remove_failed(&mut self, directory: u64, base: Position, len: u64) -> bool {
        let mut kept = Vec::new();
        for (id, bases) in &self.failed_segments {
            if *id != directory || !bases.contains(&base) {
                kept.push((*id, bases.clone()));
                continue;
            }
            if *bases.start() < base {
                kept.push((*id, *bases.start()..=Position::new(base.get().saturating_sub(len))));
            }
            if base < *bases.end() {
                kept.push((*id, base + len..=*bases.end()));
            }
        }
        let has_room = kept.len() <= Self::MAX_FAILED;
        if has_room {
            self.failed_segments = kept;
        }
        has_room
    }

    /// Reads the watermarks of the store without changing the file at `path`. Returns `None` if
    /// there are no valid ones.
    ///
    /// # Errors
    /// `Version` if a later release wrote the file, or any error of the disk.
    pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Self>> {
        Ok(Slots::read(disk, path)?.and_then(|payload| Self::decode(&payload)))
    }

    /// Encodes the watermarks for [`Slots::write`].
    #[must_use]
    pub(crate) fn encode(&self) -> Vec<u8> {
        debug_assert!(self.failed_segments.len() <= Self::MAX_FAILED, "the list fits into a slot");
        let mut out = vec![u8::from(self.clean) | u8::from(self.poisoned) << 1];
        out.extend_from_slice(&self.flushed.get().to_be_bytes());
        out.extend_from_slice(&self.start.get().to_be_bytes());
        for (directory, bases) in &self.failed_segments {
            for number in [*directory, bases.start().get(), bases.end().get()] {
                out.extend_from_slice(&number.to_be_bytes());
            }
        }
        out
    }

    /// Decodes the payload of a slot. Returns `None` if it is too short or has an invalid position.
    #[must_use]
    pub fn decode(from: &[u8]) -> Option<Self> {
        let number = |at| bytes::array(from, at).map(u64::from_be_bytes);
        let is_valid = |position: &Position| *position <= Position::MAX_STORED;
        let position = |at| number(at).map(Position::new).filter(is_valid);
        let state = *from.first()?;
        let entries = (HEAD_BYTES..from.len()).step_by(ENTRY_BYTES);
        let entry = |at| Some((number(at)?, position(at + 8)?..=position(at + 16)?));
        Some(Self {
            clean: state & 1 != 0,
            poisoned: state & 2 != 0,
            flushed: position(1)?,
            start: position(9)?,
            failed_segments: entries.map(entry).collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The maximum number of failed files can be saved, and one more is refused.
    #[test]
    fn round_trip() {
        let flushed = Position::new(7000);
        let start = Position::new(4096);
        let mut watermarks =
            SavedWatermarks { poisoned: true, flushed, start, ..SavedWatermarks::default() };
        for number in 0..SavedWatermarks::MAX_FAILED as u64 {
            assert_eq!(SavedWatermarks::decode(&watermarks.encode()), Some(watermarks.clone()));
            assert!(watermarks.add_failed(number % 3, Position::new(number * 4096), false));
        }
        assert!(watermarks.encode().len() <= Slots::MAX_PAYLOAD);
        assert_eq!(SavedWatermarks::decode(&watermarks.encode()), Some(watermarks.clone()));
        assert!(!watermarks.add_failed(77, start, true) && watermarks.add_failed(1, start, false));
    }

    /// The log once continued at such a position, which does not fit into a file name.
    #[test]
    fn decode_rejects_impossible_positions() {
        for flushed in [Position::MAX_STORED + 1, Position::new(u64::MAX)] {
            let watermarks = SavedWatermarks { flushed, ..SavedWatermarks::default() };
            assert_eq!(SavedWatermarks::decode(&watermarks.encode()), None);
        }
    }

    /// A failing disk with many small segments uses only one entry.
    #[test]
    fn repeatedly_failing_directory_uses_one_entry() {
        let mut watermarks = SavedWatermarks::default();
        for number in 0..1000 {
            assert!(watermarks.add_failed(number % 2, Position::new(number), number > 1));
        }
        assert_eq!(watermarks.failed_segments.len(), 2);
        assert!(watermarks.has_failed(1, Position::new(999)));
        assert!(!watermarks.has_failed(2, Position::ZERO));
        // The last segment of the log may be moved before earlier ones are flushed.
        for (base, was_failing) in [(9, false), (3, true)] {
            assert!(watermarks.add_failed(2, Position::new(base), was_failing));
        }
        assert!([3, 9].iter().all(|&base| watermarks.has_failed(2, Position::new(base))));
    }
}
