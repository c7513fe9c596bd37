//! The file that has the watermark `acknowledged`, for recovery and for other processes. It is not
//! flushed: an older value only hides records until they are acknowledged again.

use std::path::Path;

use crate::base::offsets::Position;
use crate::disk::Disk;
use crate::error::Result;
use crate::files::envelope::{self, Kind};

/// Reads the saved watermark. Returns `None` if the log waits for no other node. A corrupt file
/// counts as the start of the log.
pub fn read_acknowledged(disk: &dyn Disk, path: &Path) -> Result<Option<Position>> {
    let Some(bytes) = disk.read(path)? else { return Ok(None) };
    let number = envelope::decode(Kind::Acknowledged, &bytes).unwrap_or([0; 8]);
    let position = Position::new(u64::from_be_bytes(number));
    if position > Position::MAX_STORED {
        return Ok(Some(Position::ZERO));
    }
    Ok(Some(position))
}

pub(super) fn encode(position: Position) -> Vec<u8> {
    // The file is overwritten in place, so its length must not depend on the position.
    envelope::encode(Kind::Acknowledged, &position.get().to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_stable_and_of_a_fixed_length() {
        let bytes = encode(Position::new(258));
        assert_eq!(bytes[..18], *b"SPAN\x07\x01\0\0\0\x08\0\0\0\0\0\0\x01\x02");
        assert_eq!(encode(Position::MAX_STORED).len(), bytes.len());
    }
}
