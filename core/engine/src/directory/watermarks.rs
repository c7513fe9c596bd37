//! The saved watermarks of a store, in a two-slot file in `.spanlog`.

use std::ops::RangeInclusive;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;
use crate::directory::retention::Unfreed;
use crate::disk::Disk;
use crate::disk::slots::Slots;
use crate::error::{Error, ErrorKind, Result};
use crate::files::envelope::{self, Kind};

/// The watermarks of a store at the time they were saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    /// The latest forced deletions, if they have freed no space. It follows the other fields if it
    /// exists and fits.
    #[serde(skip)]
    pub(crate) unfreed: Option<Unfreed>,
}

/// Maximum length without the entries of `failed_segments`: two flags, two positions and a count.
const HEAD_BYTES: usize = envelope::OVERHEAD_BYTES + 2 + 2 * 9 + 1;

/// Maximum length of an entry of `failed_segments`: an id of 32 bits and two positions.
const ENTRY_BYTES: usize = 5 + 2 * 9;

impl SavedWatermarks {
    /// Maximum length of `failed_segments`.
    pub(crate) const MAX_FAILED: usize = (Slots::MAX_PAYLOAD - HEAD_BYTES) / ENTRY_BYTES;

    /// Returns true if the file of `base` in `directory` could not be flushed.
    #[must_use]
    pub(crate) fn has_failed(&self, directory: u64, base: Position) -> bool {
        self.failed_segments.iter().any(|(id, bases)| *id == directory && bases.contains(&base))
    }

    /// Returns true if a file of `base` could not be flushed in any directory.
    pub(crate) fn has_failed_anywhere(&self, base: Position) -> bool {
        self.failed_segments.iter().any(|(_, bases)| bases.contains(&base))
    }

    /// Adds a file that could not be flushed. Returns false if there is no room for it.
    ///
    /// `was_failing` means that earlier flushes in the directory failed and that no segments were
    /// moved there since. The last entry of the directory is then extended.
    pub(crate) fn add_failed(&mut self, directory: u64, base: Position, was_failing: bool) -> bool {
        for (id, bases) in self.failed_segments.iter_mut().rev() {
            if *id == directory && (was_failing || *bases.end() == base) {
                *bases = base.min(*bases.start())..=base.max(*bases.end());
                return true;
            }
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
        let Some(payload) = Slots::read(disk, path)? else { return Ok(None) };
        match Self::decode(&payload) {
            Ok(saved) => Ok(Some(saved)),
            Err(error) if error.kind() == ErrorKind::Version => Err(error.at(path)),
            Err(_) => Ok(None),
        }
    }

    /// Encodes the watermarks for [`Slots::write`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        debug_assert!(self.failed_segments.len() <= Self::MAX_FAILED, "the list fits into a slot");
        if let Some(unfreed) = self.unfreed {
            let bytes = envelope::encode(Kind::Watermarks, &(self, unfreed));
            if bytes.len() <= Slots::MAX_PAYLOAD {
                return bytes;
            }
        }
        envelope::encode(Kind::Watermarks, self)
    }

    /// Decodes the payload of a slot.
    ///
    /// # Errors
    /// `Version` if a later release wrote it, `Corrupt` if it is invalid.
    pub fn decode(from: &[u8]) -> Result<Self> {
        let saved = match envelope::decode(Kind::Watermarks, from) {
            Ok((saved, unfreed)) => Self { unfreed: Some(unfreed), ..saved },
            Err(_) => envelope::decode(Kind::Watermarks, from)?,
        };
        if !saved.is_valid() {
            return Err(Error::new(ErrorKind::Corrupt, "the saved watermarks are invalid"));
        }
        Ok(saved)
    }

    /// Returns true if the positions are possible, and the watermarks will always fit into a slot.
    fn is_valid(&self) -> bool {
        for (directory, bases) in &self.failed_segments {
            if *directory > u32::MAX.into()
                || *bases.start().max(bases.end()) > Position::MAX_STORED
            {
                return false;
            }
        }
        self.failed_segments.len() <= Self::MAX_FAILED
            && self.flushed <= Position::MAX_STORED
            && self.start <= Position::MAX_STORED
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
            assert_eq!(SavedWatermarks::decode(&watermarks.encode()).unwrap(), watermarks);
            assert!(watermarks.add_failed(number % 3, Position::new(number * 4096), false));
        }
        assert!(watermarks.encode().len() <= Slots::MAX_PAYLOAD);
        assert_eq!(SavedWatermarks::decode(&watermarks.encode()).unwrap(), watermarks);
        assert!(!watermarks.add_failed(77, start, true) && watermarks.add_failed(1, start, false));
    }

    #[test]
    fn bytes_are_stable() {
        let watermarks = SavedWatermarks {
            clean: true,
            poisoned: false,
            flushed: Position::new(9),
            start: Position::new(2),
            failed_segments: vec![(3, Position::new(4)..=Position::new(5))],
            unfreed: None,
        };
        let bytes = watermarks.encode();
        assert_eq!(bytes[..10], *b"SPAN\x01\x01\0\0\0\x08");
        assert_eq!(bytes[10..18], [1, 0, 9, 2, 1, 3, 4, 5]);
    }

    #[test]
    fn the_longest_watermarks_fit_into_a_slot() {
        let last = Position::MAX_STORED;
        let failed_segments = vec![(u32::MAX.into(), last..=last); SavedWatermarks::MAX_FAILED];
        let watermarks =
            SavedWatermarks { flushed: last, start: last, failed_segments, ..Default::default() };
        assert_eq!(SavedWatermarks::MAX_FAILED, 19);
        assert!(watermarks.is_valid());
        assert!(watermarks.encode().len() <= Slots::MAX_PAYLOAD);
    }

    /// The log once continued at such a position, which does not fit into a file name.
    #[test]
    fn decode_rejects_impossible_positions() {
        for flushed in [Position::MAX_STORED + 1, Position::new(u64::MAX)] {
            let watermarks = SavedWatermarks { flushed, ..SavedWatermarks::default() };
            let error = SavedWatermarks::decode(&watermarks.encode()).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Corrupt);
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
