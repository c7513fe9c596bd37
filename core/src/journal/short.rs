//! *Short frames*: a single change of a cursor, relative to the frame before it
//! (`docs/design/jobs.md`).
//!
//! A job makes two such changes, which would consist mostly of their header and their key. The
//! fewer bytes they take, the less often a half is full and the whole map is written again.
//!
//! | bytes | short frame |
//! |---|---|
//! | 1 | 128 plus the length of the frame from byte 5 on |
//! | 4 | checksum, as in other frames |
//! | 2 | what is added to the position of the [`Moment`] |
//! | 1 | what is added to its `next` |
//! | 1 | number of the bytes of the previous key with which this one begins |
//! | 1 | length of the rest of the key |
//! | | the rest of the key, and the value |

use spanlog_engine::base::bytes::put;
use spanlog_engine::base::crc::extend_checksum;
use spanlog_engine::base::offsets::Position;

use crate::journal::format::{CURSORS, Change, Moment, UNWRITTEN};

/// No other frame begins with this byte or a higher one.
const SHORT: u8 = 128;

/// Length of the part that neither the length nor the checksum covers.
pub(super) const SHORT_PREFIX_BYTES: usize = 5;

/// Length of the fields between the checksum and the key.
const FIELD_BYTES: usize = 5;

/// Returns the length of the frame that begins with this byte, if it is a short one.
pub(super) fn short_frame_bytes(first: u8) -> Option<usize> {
    let len = usize::from(first.checked_sub(SHORT)?);
    (first != UNWRITTEN && len >= FIELD_BYTES).then_some(SHORT_PREFIX_BYTES + len)
}

/// What a short frame refers to.
#[derive(Debug, Default)]
pub(super) struct Previous {
    moment: Moment,
    /// The key of the last change. The first frame of a half counts as having none.
    key: String,
}

impl Previous {
    /// Continues after the first frame of a half, or after a seal.
    pub fn at(moment: Moment) -> Self {
        Self { moment, key: String::new() }
    }

    pub fn moment(&self) -> Moment {
        self.moment
    }

    /// Records a further frame, and the key of its last change.
    #[inline]
    pub fn set(&mut self, moment: Moment, key: Option<&str>) {
        self.moment = moment;
        if let Some(key) = key.filter(|&key| key != self.key) {
            key.clone_into(&mut self.key);
        }
    }

    /// Writes a short frame to the empty buffer `out`. Returns `None` if the changes need another.
    #[inline]
    pub fn put_frame(
        &self,
        out: &mut Vec<u8>,
        header_crc: u32,
        moment: Moment,
        changes: &[Change],
    ) -> Option<()> {
        let [(key, Some(value))] = changes else { return None };
        let position = moment.position.get().checked_sub(self.moment.position.get())?;
        let [high, low] = u16::try_from(position).ok()?.to_be_bytes();
        let next = u8::try_from(moment.next.checked_sub(self.moment.next)?).ok()?;
        let mut shared = key.len();
        if *key != self.key {
            shared = key.bytes().zip(self.key.bytes()).take_while(|(new, old)| new == old).count();
        }
        let rest = &key.as_bytes()[shared..];
        let first =
            u8::try_from(FIELD_BYTES + rest.len() + value.len()).ok()?.checked_add(SHORT)?;
        // After a corrupt frame, a repair could not find the keys of the following short ones.
        if first == UNWRITTEN || key.as_bytes().first() < CURSORS.as_bytes().first() {
            return None;
        }
        let shared = u8::try_from(shared).ok()?;
        out.extend_from_slice(&[first, 0, 0, 0, 0, high, low, next, shared, rest.len() as u8]);
        if !rest.is_empty() {
            out.extend_from_slice(rest);
        }
        out.extend_from_slice(value);
        let checksum = extend_checksum(header_crc, &out[SHORT_PREFIX_BYTES..]);
        put(out, 1, &checksum.to_be_bytes());
        Some(())
    }

    /// Decodes the bytes that follow the checksum of a short frame.
    pub fn decode(&self, bytes: &[u8]) -> Option<(Moment, Change)> {
        let (&[high, low, next, shared, len], rest) = bytes.split_first_chunk()?;
        let added = u16::from_be_bytes([high, low]).into();
        let position = Position::new(self.moment.position.get().checked_add(added)?);
        let next = self.moment.next.checked_add(next.into())?;
        let (rest, value) = rest.split_at_checked(len.into())?;
        let key = [self.key.as_bytes().get(..shared.into())?, rest].concat();
        Some((Moment { position, next }, (String::from_utf8(key).ok()?, Some(value.to_vec()))))
    }
}
