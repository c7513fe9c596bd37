//! [`Image`]: the start of a half, which is its header and a frame with the whole map.

use spanlog_engine::base::bytes::put;
use spanlog_engine::base::crc::{crc, extend_checksum, extend_crc};
use spanlog_engine::disk::{File, Limits};
use spanlog_engine::error::Result;

use crate::journal::content::Content;
use crate::journal::format::{
    CHECKSUM_OFFSET, FRAME_HEADER_BYTES, HEADER_BYTES, PREFIX_BYTES, UNWRITTEN, change_bytes,
    header, put_change, put_frame_header,
};

/// The image of a map. It is written in parts, so that the map is never in memory twice.
#[derive(Clone, Copy, Debug)]
pub(super) struct Image<'a> {
    content: &'a Content,
    pub len_bytes: usize,
    /// Number of the entries that the log has too.
    logged: usize,
}

impl<'a> Image<'a> {
    pub fn of(content: &'a Content) -> Self {
        let mut len_bytes = HEADER_BYTES + FRAME_HEADER_BYTES + content.bytes();
        let mut logged = if content.is_all_unlogged() { 0 } else { content.values().len() };
        for key in content.unlogged_keys() {
            match content.values().get(key) {
                Some(_) => logged -= 1,
                None => len_bytes += change_bytes(key, &[]),
            }
        }
        Self { content, len_bytes, logged }
    }

    /// Writes the half with this number to the offset `start` of a file.
    pub fn write(self, number: i64, file: &dyn File, start: u64, limits: Limits) -> Result<()> {
        self.encode(number, limits.journal_half_bytes, &mut |at, part| {
            file.write_at(start + at as u64, part)
        })
    }

    /// Returns the content of a file whose first half has this number. The second one is an older
    /// twin, so that a bad sector in the first does not take the whole map.
    pub fn whole_file(self, number: i64, half_bytes: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![UNWRITTEN; 2 * half_bytes];
        for (number, start) in [(number, 0), (number - 1, half_bytes)] {
            self.encode(number, half_bytes, &mut |at, part| {
                put(&mut bytes, start + at, part);
                Ok(())
            })?;
        }
        Ok(bytes)
    }

    /// Calls `write` with each part and its offset. Readers rely on the header being written first.
    fn encode(
        self,
        number: i64,
        part_bytes: usize,
        write: &mut dyn FnMut(usize, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let Self { content, len_bytes, logged } = self;
        let mut part = Vec::with_capacity(len_bytes.min(2 * part_bytes));
        part.extend(header(number));
        let mut before = crc(&part);
        part.extend([0; FRAME_HEADER_BYTES]);
        let frame_bytes = len_bytes - HEADER_BYTES;
        put_frame_header(&mut part[HEADER_BYTES..], frame_bytes, content.moment, logged);
        let mut at = 0;
        let mut summed = HEADER_BYTES + PREFIX_BYTES;
        let mut add = |key: &str, value: Option<&[u8]>| {
            if part.len() >= part_bytes {
                before = extend_crc(before, &part[summed..]);
                write(at, &part)?;
                at += part.len();
                summed = 0;
                part.clear();
            }
            put_change(&mut part, key, value);
            Ok(())
        };
        content.visit_logged(&mut add)?;
        content.visit_unlogged(&mut add)?;
        assert_eq!(at + part.len(), len_bytes, "the length of an image is known in advance");
        let checksum = extend_checksum(before, &part[summed..]).to_be_bytes();
        if at == 0 {
            put(&mut part, HEADER_BYTES + CHECKSUM_OFFSET, &checksum);
            return write(0, &part);
        }
        write(at, &part)?;
        write(HEADER_BYTES + CHECKSUM_OFFSET, &checksum)
    }
}
