//! The delivery times of the blocks that are being delivered. Messages with shuffled times come
//! from another block each, whose records would otherwise be read again for each of them.

use rustc_hash::FxHashMap;

use crate::delay::set::ParkedSet;

/// The times that all blocks together may keep. Each takes 8 bytes.
const MAX_TIMES: usize = 1 << 20;

/// The times that a block may keep, however many blocks there are.
const MIN_BLOCK_TIMES: usize = 4;

/// The bits of an entry that hold the offset within the block. The others hold the time.
const OFFSET_BITS: u32 = 6;

/// The times of the earliest messages of a block.
#[derive(Debug)]
pub struct BlockTimes {
    /// The messages that the block had when it was read.
    bits: u64,
    /// Their times and offsets, latest first.
    entries: Vec<i64>,
    /// No message without an entry is due before this time.
    rest_ms: i64,
    /// Whether a record could not be read.
    pub has_unreadable: bool,
}

impl BlockTimes {
    /// Sorts the messages in `bits`. A time is `None` if the record is unreadable.
    pub fn new(bits: u64, times: &[Option<i64>; 64]) -> Self {
        let mut entries = Vec::new();
        for (offset, &time_ms) in times.iter().enumerate() {
            if bits >> offset & 1 == 1
                && let Some(time_ms) = time_ms
            {
                let time_ms = time_ms.clamp(i64::MIN >> OFFSET_BITS, i64::MAX >> OFFSET_BITS);
                entries.push(time_ms << OFFSET_BITS | offset as i64);
            }
        }
        entries.sort_unstable_by(|a, b| b.cmp(a));
        let has_unreadable = entries.len() < bits.count_ones() as usize;
        Self { bits, entries, rest_ms: i64::MAX, has_unreadable }
    }

    /// Returns the time before which no remaining message is due.
    pub fn next_ms(&self) -> i64 {
        self.entries.last().map_or(self.rest_ms, |entry| entry >> OFFSET_BITS)
    }

    /// Removes the earliest message if its time `is_due`. Returns its offset within the block.
    pub fn pop_if(&mut self, is_due: impl Fn(i64) -> bool) -> Option<u64> {
        let entry = self.entries.pop_if(|entry| is_due(*entry >> OFFSET_BITS))?;
        Some(entry.cast_unsigned() % 64)
    }
}

/// A cache of [`BlockTimes`] with a limited size.
#[derive(Debug, Default)]
pub struct KnownTimes(FxHashMap<(u64, u64), BlockTimes>);

impl KnownTimes {
    /// Removes the times of a block. Returns them unless it has got more messages since.
    pub fn take(&mut self, set: &ParkedSet, block: (u64, u64)) -> Option<BlockTimes> {
        self.0.remove(&block).filter(|times| set.bits(block) & !times.bits == 0)
    }

    /// Keeps the earliest times of a block, up to its share of the cache.
    pub fn keep(&mut self, set: &ParkedSet, block: (u64, u64), mut times: BlockTimes) {
        let blocks = set.delayed_blocks().max(1);
        let share = (MAX_TIMES / blocks).max(MIN_BLOCK_TIMES);
        let surplus = times.entries.len().saturating_sub(share);
        if surplus > 0 {
            times.rest_ms = times.entries[surplus - 1] >> OFFSET_BITS;
            times.entries = times.entries[surplus..].to_vec();
        }
        if !times.entries.is_empty() {
            self.0.insert(block, times);
        }
        // Blocks also end without a delivery.
        if self.0.len() > 2 * blocks {
            self.0.retain(|block, _| set.bits(*block) != 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delay::set::TIMER;

    #[test]
    fn a_block_keeps_only_its_share_and_is_read_again_in_time() {
        let mut set = ParkedSet::default();
        for block in 0..(MAX_TIMES / 32) as u64 {
            set.extend(TIMER, block * 64..block * 64 + 1);
        }
        let block = (TIMER, 0);
        let mut known = KnownTimes::default();
        let descending = std::array::from_fn(|offset| Some(1000 - offset as i64));
        known.keep(&set, block, BlockTimes::new(u64::MAX, &descending));
        let mut times = known.take(&set, block).unwrap();
        assert!(std::iter::from_fn(|| times.pop_if(|_| true)).eq((32..64).rev()));
        assert_eq!(times.next_ms(), 1000 - 31);
    }

    #[test]
    fn the_times_of_a_block_that_has_grown_are_discarded() {
        let mut set = ParkedSet::default();
        set.extend(TIMER, 0..2);
        let mut known = KnownTimes::default();
        known.keep(&set, (TIMER, 0), BlockTimes::new(0b11, &[Some(5); 64]));
        set.extend(TIMER, 2..3);
        assert!(known.take(&set, (TIMER, 0)).is_none());
    }
}
