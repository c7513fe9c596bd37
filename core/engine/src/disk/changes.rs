//! Tracks the changes to a block of heap memory: the range that is not durable yet, and the blocks
//! that were written since the file was created.

use std::ops::Range;

/// Block size of the simulated file system.
pub(in crate::disk) const BLOCK_BYTES: u64 = 4096;

/// The changes to one block of heap memory.
#[derive(Clone, Debug, Default)]
pub(in crate::disk) struct Changes {
    dirty: Range<u64>,
    /// One bit per block, set if the block was written.
    written: Vec<u64>,
}

impl Changes {
    /// Records that a range was written.
    pub fn mark_written(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        for block in range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES) {
            self.set(block, true);
        }
        self.extend_dirty(range);
    }

    /// Records that a range was zeroed. Blocks that are entirely within it count as unwritten
    /// again.
    pub fn mark_zeroed(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        for block in range.start.div_ceil(BLOCK_BYTES)..range.end / BLOCK_BYTES {
            self.set(block, false);
        }
        self.extend_dirty(range);
    }

    /// Returns the smallest range that contains all changes since the last [`Changes::take_dirty`].
    pub fn dirty(&self) -> Range<u64> {
        self.dirty.clone()
    }

    /// Returns the dirty part of `range` and marks it as clean. A part in the middle of the dirty
    /// range stays dirty, because only one range is tracked.
    pub fn take_dirty(&mut self, range: Range<u64>) -> Range<u64> {
        let dirty = self.dirty();
        let taken = dirty.start.max(range.start)..dirty.end.min(range.end);
        match (taken.start == dirty.start, taken.end == dirty.end) {
            _ if taken.is_empty() => return 0..0,
            (true, true) => self.dirty = 0..0,
            (true, false) => self.dirty.start = taken.end,
            (false, true) => self.dirty.end = taken.start,
            (false, false) => {}
        }
        taken
    }

    /// Returns the number of written blocks in `range`.
    pub fn written_blocks(&self, range: Range<u64>) -> u64 {
        let blocks = range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES);
        blocks.filter(|block| self.is_set(*block)).count() as u64
    }

    /// Returns the number of written blocks.
    pub fn total_written_blocks(&self) -> u64 {
        self.written.iter().map(|bits| u64::from(bits.count_ones())).sum()
    }

    /// Returns the first byte at or after `from` and below `len` that is in a written block.
    pub fn next_written(&self, from: u64, len: u64) -> Option<u64> {
        let mut blocks = from / BLOCK_BYTES..len.div_ceil(BLOCK_BYTES);
        let found = blocks.find(|block| self.is_set(*block))?;
        Some(from.max(found * BLOCK_BYTES)).filter(|at| *at < len)
    }

    fn extend_dirty(&mut self, range: Range<u64>) {
        if self.dirty.is_empty() {
            self.dirty = range;
        } else {
            self.dirty = self.dirty.start.min(range.start)..self.dirty.end.max(range.end);
        }
    }

    fn is_set(&self, block: u64) -> bool {
        let word = (block / 64) as usize;
        let bit = block % 64;
        self.written.get(word).is_some_and(|bits| bits >> bit & 1 == 1)
    }

    fn set(&mut self, block: u64, to: bool) {
        let word = (block / 64) as usize;
        let bit = block % 64;
        if word >= self.written.len() {
            if !to {
                return;
            }
            self.written.resize(word + 1, 0);
        }
        self.written[word] = self.written[word] & !(1 << bit) | u64::from(to) << bit;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_blocks_and_dirty_range_follow_writes() {
        let mut changes = Changes::default();
        changes.mark_written(4090..4100);
        changes.mark_written(5 * 4096..5 * 4096 + 1);
        changes.mark_written(70..70);
        assert_eq!(changes.dirty(), 4090..5 * 4096 + 1);
        assert_eq!(changes.written_blocks(4096..100 * 4096), 2);
        assert_eq!(changes.total_written_blocks(), 3);
        assert_eq!(changes.next_written(0, 4096), Some(0));
        assert_eq!(changes.next_written(8192, 100 * 4096), Some(5 * 4096));
        assert_eq!(changes.next_written(5 * 4096 + 7, 100 * 4096), Some(5 * 4096 + 7));
        assert_eq!(changes.next_written(5 * 4096 + 7, 5 * 4096 + 7), None);
        assert_eq!(changes.next_written(6 * 4096, 100 * 4096), None);
    }

    #[test]
    fn taking_part_of_the_dirty_range_keeps_the_rest() {
        let mut changes = Changes::default();
        changes.mark_written(100..900);
        assert_eq!(changes.take_dirty(0..100), 0..0);
        assert_eq!(changes.take_dirty(50..300), 100..300);
        assert_eq!(changes.dirty(), 300..900);
        assert_eq!(changes.take_dirty(400..500), 400..500);
        assert_eq!(changes.dirty(), 300..900, "only one range is tracked");
        assert_eq!(changes.take_dirty(800..1000), 800..900);
        assert_eq!(changes.take_dirty(0..1000), 300..800);
        assert!(changes.dirty().is_empty());
    }

    #[test]
    fn zeroing_frees_only_whole_blocks() {
        let mut changes = Changes::default();
        changes.mark_written(0..3 * 4096);
        assert_eq!(changes.take_dirty(0..u64::MAX), 0..3 * 4096);
        changes.mark_zeroed(100..2 * 4096 + 100);
        assert_eq!(changes.dirty(), 100..2 * 4096 + 100);
        assert_eq!(changes.written_blocks(0..3 * 4096), 2);
        changes.mark_zeroed(900 * 4096..901 * 4096);
        assert_eq!(changes.next_written(1, 3 * 4096), Some(1));
        assert_eq!(changes.next_written(4096, 3 * 4096), Some(2 * 4096));
    }
}
