//! The total length of the records in a range of a queue, from its index entries.

use std::collections::VecDeque;
use std::ops::Range;

use crate::base::offsets::QueueOffset;
use crate::error::Result;
use crate::index::consume_queue::ConsumeQueue;

/// Number of entries for which [`Sizes`] keeps one sum.
const BLOCK_ENTRIES: u64 = 256;

/// An estimate reads this many runs of this many entries.
const SAMPLES: u64 = 64;

/// Returns the length of the records at `offsets`, in bytes. Reads each entry.
pub fn sum_bytes(queue: &ConsumeQueue, offsets: Range<u64>) -> Result<u64> {
    let mut bytes = 0;
    let from = QueueOffset::new(offsets.start);
    queue.visit(from, QueueOffset::new(offsets.end), &mut |_, entry| {
        if let Some(entry) = entry
            && !entry.is_filler()
        {
            bytes += u64::from(entry.size);
        }
    })?;
    Ok(bytes)
}

/// Like [`sum_bytes`], but extrapolates from 4,096 entries if there are more.
pub fn estimate_bytes(queue: &ConsumeQueue, offsets: Range<u64>) -> Result<u64> {
    let count = offsets.end.saturating_sub(offsets.start);
    if count <= SAMPLES * SAMPLES {
        return sum_bytes(queue, offsets);
    }
    let mut sampled = 0;
    for sample in 0..SAMPLES {
        let from = offsets.start + count / SAMPLES * sample;
        sampled += u128::from(sum_bytes(queue, from..from + SAMPLES)?);
    }
    let bytes = sampled * u128::from(count) / u128::from(SAMPLES * SAMPLES);
    Ok(u64::try_from(bytes).unwrap_or(u64::MAX))
}

/// Computes [`sum_bytes`] repeatedly for one queue, and reads only the entries that are new or at
/// the ends of the range. It is invalid once lost messages were restored.
#[derive(Debug, Default)]
pub struct Sizes {
    /// The number of the block at which `totals` begins.
    first: u64,
    /// A running total at the start of each block.
    totals: VecDeque<u64>,
}

impl Sizes {
    /// Returns the length of the records at `offsets`. Requires: the queue has them.
    pub fn sum(&mut self, queue: &ConsumeQueue, offsets: Range<u64>) -> Result<u64> {
        let first = offsets.start.div_ceil(BLOCK_ENTRIES);
        let end = offsets.end / BLOCK_ENTRIES;
        if first >= end {
            return sum_bytes(queue, offsets);
        }
        if (self.first..self.first + self.totals.len() as u64).contains(&first) {
            self.totals.drain(..(first - self.first) as usize);
        } else {
            self.totals = VecDeque::from([0]);
        }
        self.first = first;
        for block in first + self.totals.len() as u64 - 1..end {
            let bytes = sum_bytes(queue, block * BLOCK_ENTRIES..(block + 1) * BLOCK_ENTRIES)?;
            self.totals.push_back(self.totals[self.totals.len() - 1] + bytes);
        }
        let head = sum_bytes(queue, offsets.start..first * BLOCK_ENTRIES)?;
        let tail = sum_bytes(queue, end * BLOCK_ENTRIES..offsets.end)?;
        Ok(head + self.totals[(end - first) as usize] - self.totals[0] + tail)
    }
}
