//! What a store remembers of its backups, in the file `backed-up` (`FORMAT.md`, section 9).
//!
//! A snapshot of a store has its id, but not what it has remembered since. That tells them apart
//! once retention has deleted the last record that a backup has in common with either.

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;
use crate::error::Result;
use crate::files::envelope::{self, Kind};

/// Beyond this number, the backup that was updated longest ago is forgotten.
const MAX_BACKUPS: usize = 4096;

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    /// The time of the last complete backup, in milliseconds since 1970.
    pub time_ms: Option<i64>,
    /// The id of each backup, and the position up to which it may have the log. The latest is last.
    pub ends: Vec<([u8; 8], Position)>,
    /// Some have left the list, because it was full or corrupt.
    pub is_partial: bool,
}

impl Remembered {
    /// Returns what takes the place of a file that is corrupt.
    #[must_use]
    pub fn partial() -> Self {
        Self { is_partial: true, ..Self::default() }
    }

    /// Decodes the file.
    ///
    /// # Errors
    /// `Corrupt` or `Version`.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        envelope::decode(Kind::LastBackup, bytes)
    }

    /// Returns the bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        envelope::encode(Kind::LastBackup, self)
    }

    /// Returns true if the backup with this `id` was never given the log up to `end`.
    #[must_use]
    pub fn denies(&self, id: u64, end: Position) -> bool {
        match self.end_of(id) {
            Some(known) => known < end,
            None => end > Position::ZERO && !self.is_partial,
        }
    }

    /// Records that the backup with this `id` may have the log up to `end`.
    pub fn set_end(&mut self, id: u64, end: Position) {
        if Some(end) <= self.end_of(id) {
            return;
        }
        self.ends.retain(|(other, _)| *other != id.to_be_bytes());
        self.ends.push((id.to_be_bytes(), end));
        if self.ends.len() > MAX_BACKUPS {
            self.ends.remove(0);
            self.is_partial = true;
        }
    }

    fn end_of(&self, id: u64) -> Option<Position> {
        self.ends.iter().find(|(other, _)| *other == id.to_be_bytes()).map(|(_, end)| *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_the_file_are_stable() {
        let ends = vec![([7; 8], Position::new(300))];
        let remembered = Remembered { time_ms: Some(2), ends, is_partial: true };
        let bytes = remembered.encode();
        assert_eq!(bytes[10..bytes.len() - 4], [1, 4, 1, 7, 7, 7, 7, 7, 7, 7, 7, 0xac, 2, 1]);
        assert_eq!(Remembered::decode(&bytes).unwrap(), remembered);
    }

    #[test]
    fn a_backup_that_has_left_a_full_list_is_not_denied() {
        let mut remembered = Remembered::default();
        let end = Position::new(9);
        assert!(remembered.denies(0, end));
        (0..=MAX_BACKUPS as u64).for_each(|id| remembered.set_end(id, end));
        assert!(!remembered.denies(0, end) && !remembered.denies(1, end));
        assert!(remembered.denies(1, end + 1));
    }
}
