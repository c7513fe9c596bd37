//! [`Element`]: a decoded part of a file.

use std::fmt::{Display, Write};
use std::path::Path;

use spanlog_engine::error::{Error, ErrorKind, Result};

/// Maximum number of corrupt bytes that an element shows.
const SHOWN_BYTES: usize = 512;

/// The elements of a file, in file order.
pub type Elements = Box<dyn Iterator<Item = Result<Element>>>;

/// A decoded part of a file, such as a record, an index entry or a slot. The names and the values
/// of its fields are meant for people, and may change in any release.
#[derive(Debug)]
#[non_exhaustive]
pub struct Element {
    /// The type of the element.
    pub what: &'static str,
    /// Byte offset in the file.
    pub at: u64,
    /// Length in bytes.
    pub len: u64,
    /// Names and values. A name may repeat. Names of times end in `_ms`.
    pub fields: Vec<(&'static str, String)>,
    /// Instead of fields, a record of the log has its bytes, for
    /// [`MessageView::parse`](crate::record::MessageView::parse).
    pub record: Option<Vec<u8>>,
    /// Why the element is invalid, with the path and the offset.
    pub damage: Option<Error>,
}

impl Element {
    pub(super) fn new(what: &'static str, at: u64, len: u64) -> Self {
        Self { what, at, len, fields: Vec::new(), record: None, damage: None }
    }

    pub(super) fn add(&mut self, name: &'static str, value: impl Display) {
        self.fields.push((name, value.to_string()));
    }

    /// Marks the element as invalid, and adds the first of the bytes that cannot be decoded.
    pub(super) fn damaged(mut self, error: Error, bytes: &[u8]) -> Self {
        if !bytes.is_empty() {
            self.add("bytes", hex(&bytes[..bytes.len().min(SHOWN_BYTES)]));
        }
        Self { damage: Some(error.with_offset(self.at)), ..self }
    }

    /// Like [`Element::damaged`], with an error of the kind `Corrupt`.
    pub(super) fn corrupt(self, path: &Path, reason: impl Display, bytes: &[u8]) -> Self {
        self.damaged(Error::new(ErrorKind::Corrupt, reason.to_string()).at(path), bytes)
    }
}

pub(super) fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    text
}
