//! [`Slice`], bytes that stay valid without the store that they were read from.

use std::fmt;
use std::ops::{Deref, Range};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Map;
use crate::base::watermark::Published;

/// Published bytes of a map, which the slice keeps alive, or bytes received from another process.
/// Cloning does not copy the bytes.
#[derive(Clone)]
pub struct Slice(Memory);

#[derive(Clone)]
enum Memory {
    Mapped(Arc<Map>, Range<u64>),
    Copied(Arc<[u8]>),
}

impl Slice {
    /// Requires: the range is published.
    pub(super) fn mapped(map: Arc<Map>, range: Range<u64>) -> Self {
        Self(Memory::Mapped(map, range))
    }
}

impl Deref for Slice {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Memory::Mapped(map, range) => {
                map.bytes(range.clone(), Published::all()).expect("the map checked the range")
            }
            Memory::Copied(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for Slice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Slice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slice").field("len", &self.len()).finish_non_exhaustive()
    }
}

#[doc(hidden)]
impl Serialize for Slice {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

#[doc(hidden)]
impl<'de> Deserialize<'de> for Slice {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(Memory::Copied(bytes.into())))
    }
}
