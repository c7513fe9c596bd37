//! The envelope of spanlog's own binary files (`FORMAT.md`, section 1):
//!
//! | bytes | content |
//! |---|---|
//! | 4 | magic, `SPAN` |
//! | 1 | [`Kind`] |
//! | 1 | version |
//! | 4 | length of the body |
//! | n | body: one value, encoded by postcard |
//! | 4 | checksum of all bytes before it |
//!
//! Later versions keep this layout, so that an older release can distinguish a newer file from a
//! corrupt one. postcard encodes fields in the order of their declaration, without names, so a test
//! pins the bytes of each kind. A valid checksum does not make a value trustworthy: the caller
//! checks its ranges.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::bytes::{array, put};
use crate::base::crc::checksum;
use crate::error::{Error, ErrorKind, Result};

const MAGIC: [u8; 4] = *b"SPAN";
const VERSION: u8 = 1;

const KIND_AT: usize = 4;
const VERSION_AT: usize = 5;
const LEN_AT: usize = 6;
const BODY_AT: usize = 10;

/// Length of an envelope without its body.
pub(crate) const OVERHEAD_BYTES: usize = BODY_AT + size_of::<u32>();

/// The type of the value in an envelope. The numbers are on disk, and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The saved watermarks.
    Watermarks = 1,
    /// An offset table. The floors and the list of deleted topics are such tables too.
    OffsetTable = 2,
    /// The catalogue of the key index.
    Catalogue = 3,
    /// The messages of the lost ranges.
    Losses = 4,
    /// The snapshot of the parked messages.
    Parked = 5,
    /// The role of a replicated store.
    Replication = 6,
    /// The position up to which a replicated log is acknowledged.
    Acknowledged = 7,
    /// The manifest of a directory.
    Manifest = 8,
    /// A sector of the ceilings.
    Ceilings = 9,
    /// What a new root has yet to index.
    Backfill = 10,
    /// A checkpoint in the log.
    LoggedCheckpoint = 11,
    /// The damaged ranges of the log.
    Damage = 12,
    /// The store from which this one was copied.
    Ancestry = 14,
    /// The backups of the store, and the time of the last one.
    LastBackup = 15,
    /// The files of the key index that are in segment directories.
    MovedKeys = 16,
    /// The positions of the first messages of the queues in an offset table.
    QueueStarts = 17,
    /// The segments in which the queues in an offset table began.
    QueueOrigins = 18,
    /// What the files of the queues in an offset table lack.
    Shortfall = 19,
    /// What the agent of a node knows of its group.
    Agent = 20,
    /// Which mirrors are valid.
    MirrorValidity = 21,
    /// The header of a parity.
    Parity = 22,
}

/// Returns the envelope of a value.
#[must_use]
pub fn encode(kind: Kind, value: &impl Serialize) -> Vec<u8> {
    let mut head = vec![0; BODY_AT];
    put(&mut head, 0, &MAGIC);
    head[KIND_AT] = kind as u8;
    head[VERSION_AT] = VERSION;
    let mut bytes = postcard::to_extend(value, head).expect("postcard supports all saved types");
    let len = u32::try_from(bytes.len() - BODY_AT).expect("a body is shorter than 4 GiB");
    put(&mut bytes, LEN_AT, &len.to_be_bytes());
    bytes.extend(checksum(&bytes).to_be_bytes());
    bytes
}

/// Decodes the value of the envelope that fills `bytes`.
///
/// # Errors
/// `Version` if a later release wrote the envelope. `Corrupt` if it is invalid or of another kind.
pub fn decode<T: DeserializeOwned>(kind: Kind, bytes: &[u8]) -> Result<T> {
    let Some(content) = verified_content(kind, bytes) else {
        return Err(Error::new(ErrorKind::Corrupt, "the envelope is corrupt"));
    };
    let version = content[VERSION_AT];
    if version > VERSION {
        let text = format!("unsupported file version: {version}, written by a later release");
        return Err(Error::new(ErrorKind::Version, text).with_limit(VERSION.into()));
    }
    match postcard::take_from_bytes(&content[BODY_AT..]) {
        Ok((value, [])) if version == VERSION => Ok(value),
        _ => Err(Error::new(ErrorKind::Corrupt, "the body of the envelope is invalid")),
    }
}

/// Removes the first envelope from `bytes` and returns its value, if it is valid and of this kind.
pub(crate) fn take<T: DeserializeOwned>(kind: Kind, bytes: &mut &[u8]) -> Option<T> {
    let envelope = first(bytes)?;
    let value = decode(kind, envelope).ok()?;
    *bytes = &bytes[envelope.len()..];
    Some(value)
}

/// Returns the envelope at the start of `bytes`, without what follows it. Does not verify it.
#[must_use]
pub(crate) fn first(bytes: &[u8]) -> Option<&[u8]> {
    let len = u32::from_be_bytes(array(bytes, LEN_AT)?);
    bytes.get(..OVERHEAD_BYTES.checked_add(len as usize)?)
}

/// Returns the bytes before the checksum, if magic, kind, length and checksum are correct.
fn verified_content(kind: Kind, bytes: &[u8]) -> Option<&[u8]> {
    if first(bytes)?.len() != bytes.len() {
        return None;
    }
    let (content, stored) = bytes.split_last_chunk()?;
    if !content.starts_with(&MAGIC) || content[KIND_AT] != kind as u8 {
        return None;
    }
    if checksum(content) != u32::from_be_bytes(*stored) {
        return None;
    }
    Some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(bytes: &[u8]) -> ErrorKind {
        decode::<Vec<u64>>(Kind::Losses, bytes).unwrap_err().kind()
    }

    fn with_checksum(content: &[u8]) -> Vec<u8> {
        [content, &checksum(content).to_be_bytes()].concat()
    }

    #[test]
    fn bytes_are_stable() {
        let bytes = encode(Kind::Losses, &vec![300_u64]);
        assert_eq!(bytes, with_checksum(b"SPAN\x04\x01\0\0\0\x03\x01\xAC\x02"));
        assert_eq!(decode::<Vec<u64>>(Kind::Losses, &bytes).unwrap(), [300]);
    }

    #[test]
    fn changed_truncated_and_extended_envelopes_are_corrupt() {
        let bytes = encode(Kind::Losses, &vec![300_u64]);
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0x10;
            assert_eq!(error_of(&changed), ErrorKind::Corrupt, "byte {at}");
            assert_eq!(error_of(&bytes[..at]), ErrorKind::Corrupt, "first {at} bytes");
        }
        let extended = with_checksum(&bytes);
        assert_eq!(error_of(&extended), ErrorKind::Corrupt);
        assert_eq!(first(&extended), Some(bytes.as_slice()));
    }

    #[test]
    fn another_kind_or_type_is_corrupt() {
        assert_eq!(error_of(&encode(Kind::Parked, &vec![300_u64])), ErrorKind::Corrupt);
        assert_eq!(error_of(&encode(Kind::Losses, &(vec![300_u64], 1))), ErrorKind::Corrupt);
    }

    #[test]
    fn a_later_version_is_refused() {
        assert_eq!(error_of(&with_checksum(b"SPAN\x04\x02\0\0\0\x01\0")), ErrorKind::Version);
        assert_eq!(error_of(&with_checksum(b"SPAN\x04\x00\0\0\0\x01\0")), ErrorKind::Corrupt);
    }

    #[test]
    fn a_crafted_count_causes_no_huge_allocation() {
        for count in [1_u64 << 40, u64::MAX] {
            assert_eq!(error_of(&encode(Kind::Losses, &count)), ErrorKind::Corrupt);
        }
    }
}
