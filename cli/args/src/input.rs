//! Reads input files with a limit on their size.

use std::io::{self, Read};

/// The maximum size of a source that is read completely into memory, in bytes.
const MAX_WHOLE_BYTES: u64 = 128 << 20;

/// Reads a small source completely.
///
/// # Errors
/// `InvalidData` if it has more than 128 MiB.
pub fn read_whole(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(MAX_WHOLE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 <= MAX_WHOLE_BYTES {
        return Ok(bytes);
    }
    let text = format!("the file has more than {MAX_WHOLE_BYTES} bytes");
    Err(io::Error::new(io::ErrorKind::InvalidData, text))
}
