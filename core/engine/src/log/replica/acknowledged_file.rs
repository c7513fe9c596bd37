//! The file that has the watermark `acknowledged`, for recovery and for other processes. It is not
//! flushed: an older value only hides records until they are acknowledged again.

use std::path::Path;

use crate::base::bytes::array;
use crate::base::crc::checksum;
use crate::base::offsets::Position;
use crate::disk::Disk;
use crate::error::Result;

/// Reads the saved watermark. Returns `None` if the log waits for no other node. A corrupt file
/// counts as the start of the log.
pub fn read_acknowledged(disk: &dyn Disk, path: &Path) -> Result<Option<Position>> {
    let decode = |bytes: Vec<u8>| {
        let position = Position::new(u64::from_be_bytes(array(&bytes, 0)?));
        (encode(position) == bytes && position <= Position::MAX_STORED).then_some(position)
    };
    Ok(disk.read(path)?.map(|bytes| decode(bytes).unwrap_or_default()))
}

pub(super) fn encode(position: Position) -> Vec<u8> {
    let bytes = position.get().to_be_bytes();
    [bytes.as_slice(), &checksum(&bytes).to_be_bytes()].concat()
}
