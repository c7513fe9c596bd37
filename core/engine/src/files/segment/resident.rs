//! Access to a mapped record without the risk of a `SIGBUS` signal.

use crate::base::bytes::read_i32;
use crate::base::watermark::Published;
use crate::disk::Map;
use crate::error::Result;
use crate::record::is_padding;

/// Length of the record prefix that contains the record's size, in bytes.
const HEAD_BYTES: u64 = 8;

/// Returns the bytes from `from` to the end of the mapping, with the record that starts at `from`
/// loaded into memory. Requires: no thread writes to these bytes.
pub(crate) fn resident_from(map: &Map, from: u64) -> Result<&[u8]> {
    let end = map.len_bytes();
    map.make_resident(from..end.min(from + HEAD_BYTES))?;
    let rest = map.bytes(from.min(end)..end, Published::all()).unwrap_or_default();
    let size = read_i32(rest, 0).and_then(|size| u64::try_from(size).ok()).unwrap_or(0);
    // A padding may cover a hole.
    if !is_padding(rest, rest.len() as u64) {
        map.make_resident(from..end.min(from + size))?;
    }
    Ok(rest)
}
