//! Copies single records out of a mapped segment, for scans.

use std::ops::Range;

use crate::disk::Map;
use crate::error::Result;
use crate::record::{
    Content, MessageView, PADDING_BYTES, SIZE_PREFIX_BYTES, check_size, classify, classify_head,
};

/// A longer record is copied only if its size agrees with the rest of its header. A corrupt size
/// may cover a hole, or a gigabyte.
pub(crate) const SHORT_RECORD_BYTES: u64 = 64 << 10;

/// The copy of the record that was read last.
#[derive(Debug, Default)]
pub(crate) struct RecordBuffer {
    bytes: Vec<u8>,
    /// The caller has loaded the pages before this offset.
    pub(crate) loaded_end: u64,
}

impl RecordBuffer {
    /// Like [`classify`], for the bytes `rest` of `map`, which begin at `position` of the log.
    /// Another process may be writing them.
    ///
    /// # Errors
    /// Those of [`Map::read_into`].
    pub(crate) fn classify(
        &mut self,
        map: &Map,
        rest: Range<u64>,
        position: u64,
    ) -> Result<Content<'_>> {
        match self.read_record(map, rest)? {
            Some(other) => Ok(other),
            None => Ok(classify(&self.bytes, position)),
        }
    }

    /// Returns the first record of `map`, unless its header may be corrupt.
    pub(crate) fn first(&mut self, map: &Map) -> Result<Option<MessageView<'_>>> {
        match self.read_record(map, 0..map.len_bytes())? {
            Some(_) => Ok(None),
            None => Ok(MessageView::parse(&self.bytes).ok().filter(MessageView::has_sound_header)),
        }
    }

    /// Copies the record at the start of `rest`, or returns what is there instead.
    fn read_record(&mut self, map: &Map, rest: Range<u64>) -> Result<Option<Content<'static>>> {
        let from = rest.start.min(rest.end);
        let left = rest.end - from;
        // The head is written last, so it is read first.
        self.read(map, from..from + left.min(PADDING_BYTES))?;
        let size = match classify_head(&self.bytes, left) {
            Ok(size) => size,
            Err(other) => return Ok(Some(other)),
        };
        if size > SHORT_RECORD_BYTES || from + size > self.loaded_end {
            self.read(map, from..from + size.min(SIZE_PREFIX_BYTES))?;
            if let Err(damage) = check_size(&self.bytes, left) {
                return Ok(Some(Content::Damaged(damage)));
            }
        }
        self.read(map, from..from + size)?;
        Ok(None)
    }

    #[inline]
    fn read(&mut self, map: &Map, range: Range<u64>) -> Result<()> {
        if range.end > self.loaded_end {
            map.make_resident(range.clone())?;
        }
        self.bytes.clear();
        map.read_into(range, &mut self.bytes)
    }
}
