//! The file `ceilings`: upper bounds for the end of the log and of its queues (`FORMAT.md`,
//! section 9). Each sector is an envelope of its own, and is overwritten in place.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::offsets::{Position, QueueOffset};
use crate::files::envelope::{self, Kind};

/// A disk writes this many bytes together, or not at all.
pub(crate) const SECTOR_BYTES: usize = 512;

/// The content of the file.
#[derive(Debug)]
pub struct SavedCeilings {
    /// The log ends in this range.
    pub positions: Range<Position>,
    /// No record in the range has this offset or a later one, or belongs to another queue.
    pub queues: BTreeMap<(String, u32), QueueOffset>,
}

impl SavedCeilings {
    /// Returns `None` if any sector is missing or corrupt.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut sectors = bytes.chunks(SECTOR_BYTES);
        let (positions, count): (Range<Position>, usize) = decode_sector(sectors.next()?)?;
        if count != sectors.len() || positions.end > Position::MAX_STORED {
            return None;
        }
        let mut queues = BTreeMap::new();
        for sector in sectors {
            let rows: Vec<(String, u32, QueueOffset)> = decode_sector(sector)?;
            for (topic, id, ceiling) in rows {
                let known = queues.entry((topic, id)).or_insert(ceiling);
                *known = ceiling.max(*known);
            }
        }
        Some(Self { positions, queues })
    }
}

/// Returns the sector of a value, unless that is too long.
pub(crate) fn encode_sector(value: &impl Serialize) -> Option<Vec<u8>> {
    let mut bytes = envelope::encode(Kind::Ceilings, value);
    if bytes.len() > SECTOR_BYTES {
        return None;
    }
    bytes.resize(SECTOR_BYTES, 0);
    Some(bytes)
}

fn decode_sector<T: DeserializeOwned>(sector: &[u8]) -> Option<T> {
    envelope::decode(Kind::Ceilings, envelope::first(sector)?).ok()
}
