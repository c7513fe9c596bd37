//! The slots of the file that receives a fast stream of entries, in memory
//! (`docs/design/indexes.md`).
//!
//! Each entry changes a random slot. In the page cache, all their pages would always be dirty, and
//! a system that is short of memory would write them again and again.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use crate::disk::{File, prefetch, reserve_memory};
use crate::error::Result;

/// Number of slots that are read or written at a time.
const BLOCK_SLOTS: usize = 16 << 10;

/// The current value of each slot. One thread may set them while others read or write them back.
#[derive(Debug)]
pub(super) struct SlotCache {
    file: Arc<dyn File>,
    /// The offset of the first slot in that file.
    start: u64,
    values: Vec<AtomicU32>,
    /// For each block, whether it differs from the file.
    changed: Vec<AtomicBool>,
}

impl SlotCache {
    /// Reads the slots in the `bytes` of a file, unless that `is_empty`.
    pub(super) fn load(file: Arc<dyn File>, bytes: Range<u64>, is_empty: bool) -> Result<Self> {
        // Otherwise a full disk could keep the store from being closed cleanly.
        file.reserve_range(0..bytes.end)?;
        let len = (bytes.end - bytes.start) as usize / size_of::<u32>();
        let mut cache = Self { file, start: bytes.start, values: Vec::new(), changed: Vec::new() };
        reserve_memory(&mut cache.values, len)?;
        cache.changed.resize_with(len.div_ceil(BLOCK_SLOTS), AtomicBool::default);
        let mut words = vec![[0; size_of::<u32>()]; BLOCK_SLOTS.min(len)];
        for block in cache.blocks() {
            words.truncate(len - block * BLOCK_SLOTS);
            if !is_empty {
                cache.file.read_at(cache.offset_of(block), words.as_flattened_mut())?;
            }
            cache.values.extend(words.iter().map(|word| AtomicU32::new(u32::from_be_bytes(*word))));
        }
        Ok(cache)
    }

    #[inline]
    pub(super) fn get(&self, slot: u32) -> u32 {
        self.values[slot as usize].load(Ordering::Acquire)
    }

    /// Requires: the entry `number` is complete.
    #[inline]
    pub(super) fn set(&self, slot: u32, number: u32) {
        self.values[slot as usize].store(number, Ordering::Release);
        self.changed[slot as usize / BLOCK_SLOTS].store(true, Ordering::Release);
    }

    /// Starts to load a slot into the cache of the processor.
    #[inline]
    pub(super) fn prefetch(&self, slot: u32) {
        prefetch(&self.values[slot as usize]);
    }

    pub(super) fn blocks(&self) -> Range<usize> {
        0..self.changed.len()
    }

    fn offset_of(&self, block: usize) -> u64 {
        self.start + (block * BLOCK_SLOTS * size_of::<u32>()) as u64
    }

    /// Writes a block if it has changed. Requires: no other thread writes one.
    pub(super) fn write_block(&self, block: usize) -> Result<()> {
        // First, so that a slot that is set meanwhile is written the next time.
        if !self.changed[block].swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let values = self.values[block * BLOCK_SLOTS..].iter().take(BLOCK_SLOTS);
        let words: Vec<_> =
            values.map(|value| value.load(Ordering::Acquire).to_be_bytes()).collect();
        let outcome = self.file.write_at(self.offset_of(block), words.as_flattened());
        if outcome.is_err() {
            self.changed[block].store(true, Ordering::Release);
        }
        outcome
    }
}
