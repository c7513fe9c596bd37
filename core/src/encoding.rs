//! The encoding of calls between processes and between nodes: serde's data model, by postcard.

use serde::{Deserialize, Serialize, Serializer};
use spanlog_engine::error::{Error, ErrorKind, Result};

/// Bytes that are encoded with one copy. serde would encode a plain slice byte by byte.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Bytes<'a>(pub &'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// Encodes a request or a result.
///
/// # Errors
/// `Invalid` if it contains a path that is not UTF-8.
pub fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    postcard::to_extend(value, Vec::with_capacity(512)).map_err(|error| {
        Error::new(ErrorKind::Invalid, format!("cannot encode a call of another process: {error}"))
    })
}

/// Decodes a request or a result.
///
/// # Errors
/// `Version` if the bytes are not a value of this type.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T> {
    postcard::from_bytes(bytes).map_err(|error| {
        Error::new(ErrorKind::Version, format!("cannot decode data from another process: {error}"))
    })
}
