//! Finds the next valid record in the file of a segment.

use std::ops::Range;

use super::{RecordBuffer, increment_end};
use crate::base::offsets::Position;
use crate::disk::{File, Map};
use crate::error::Result;
use crate::record::{Content, SIZE_PREFIX_BYTES, Search};

/// Bytes that are searched before the file system is queried again for the next data.
const CHUNK_BYTES: u64 = 1024 * 1024;

/// Returns the ranges of the chunks for which the file system has data. Ranges that were never
/// written are skipped: reading them would create up to a gigabyte of zero pages per segment. The
/// whole file is queried before any of it is touched, because the system reads ahead, and the pages
/// it reads then count as data. Chunks are aligned, so that none spans two increments.
pub(crate) fn written_chunks(file: &dyn File, mut from: u64) -> Result<Vec<Range<u64>>> {
    let mut chunks = Vec::new();
    while let Some(chunk) = file.next_data(from)? {
        let increment_end = increment_end(chunk + 1, file.len_bytes());
        from = (chunk + 1).next_multiple_of(CHUNK_BYTES).min(increment_end);
        chunks.push(chunk..from);
    }
    Ok(chunks)
}

/// Returns the position of the first valid record or padding that begins in one of the `chunks` of
/// the segment at `base`. Reads nothing after the last one: a full tmpfs cannot read a hole.
pub(crate) fn search_map(
    map: &Map,
    base: Position,
    chunks: &[Range<u64>],
) -> Result<Option<Position>> {
    let Some(&Range { end, .. }) = chunks.last() else { return Ok(None) };
    let mut allowance = chunks.len() as u64 * CHUNK_BYTES;
    let mut buffer = RecordBuffer::default();
    for (number, chunk) in chunks.iter().enumerate() {
        // A header may continue in the next chunk.
        let copied_end = match chunks.get(number + 1) {
            Some(next) if next.start == chunk.end => next.end.min(chunk.end + SIZE_PREFIX_BYTES),
            _ => chunk.end,
        };
        let position = base + chunk.start;
        let search = Search {
            bytes: &map.read_chunk(chunk.start..copied_end)?,
            position: position.get(),
            within: (chunk.end - chunk.start) as usize,
            left: map.len_bytes() - chunk.start,
            readable: end - chunk.start,
        };
        let mut outcome = Ok(true);
        let found = search.run(&mut allowance, |distance| {
            let at = position + distance as u64;
            let content = buffer.classify(map, at - base..end, at.get());
            outcome = content.map(|content| matches!(content, Content::Record(_)));
            // An error ends the search too.
            !matches!(outcome, Ok(false))
        });
        outcome?;
        if let Some(distance) = found {
            return Ok(Some(position + distance as u64));
        }
    }
    Ok(None)
}
