//! Knows the bytes of a mapping to which a store causes no page fault.
//!
//! A page fault can wait for a disk that hangs, and nothing frees its thread. It occurs at the
//! first store to a page, and again after each flush of that page (`docs/design/failing-disks.md`).

use std::collections::BTreeMap;
use std::ops::Range;

use super::HUGE_PAGE_BYTES;

/// The writable bytes of one mapping. A flush protects whole huge pages, so each has its own range.
#[derive(Debug, Default)]
pub(super) struct Writable {
    pages: BTreeMap<u64, Range<u64>>,
    /// A copy of the range that was needed last.
    current: Range<u64>,
    /// The end of the pages of the latest flush.
    flush_end: u64,
    /// Counts the starts and the ends of flushes, which do not overlap.
    epoch: u64,
    /// False until the first bytes are added.
    pub(super) is_used: bool,
}

impl Writable {
    /// Returns true if all of `bytes` are writable.
    #[inline]
    pub(super) fn contains(&mut self, bytes: Range<u64>) -> bool {
        self.current.start <= bytes.start && bytes.end <= self.current.end || self.find(bytes)
    }

    #[cold]
    fn find(&mut self, bytes: Range<u64>) -> bool {
        by_huge_page(bytes).all(|part| {
            let page = self.pages.get(&(part.start / HUGE_PAGE_BYTES));
            self.current = page.cloned().unwrap_or_default();
            self.current.start <= part.start && part.end <= self.current.end
        })
    }

    /// Returns the epoch for [`Writable::add`], or `None` if the page of `at` is being flushed.
    pub(super) fn epoch_for(&self, at: u64) -> Option<u64> {
        let is_flushing = self.epoch % 2 == 1;
        if is_flushing && at < self.flush_end { None } else { Some(self.epoch) }
    }

    /// Adds `bytes` of one huge page, unless a flush since `epoch` may have protected them again.
    pub(super) fn add(&mut self, bytes: Range<u64>, epoch: u64) {
        if epoch != self.epoch && bytes.start < self.flush_end {
            return;
        }
        self.is_used = true;
        let page = self.pages.entry(bytes.start / HUGE_PAGE_BYTES).or_default();
        if page.start <= bytes.end && bytes.start <= page.end {
            *page = page.start.min(bytes.start)..page.end.max(bytes.end);
        } else {
            *page = bytes;
        }
    }

    /// Removes the pages of a flush up to `end`.
    pub(super) fn begin_flush(&mut self, end: u64) {
        self.epoch += 1;
        self.flush_end = end.next_multiple_of(HUGE_PAGE_BYTES);
        self.pages.retain(|_, page| self.flush_end <= page.start);
        self.current = 0..0;
    }

    pub(super) fn end_flush(&mut self) {
        self.epoch += 1;
    }
}

/// Splits `bytes` where huge pages end.
pub(super) fn by_huge_page(bytes: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let pages = bytes.start / HUGE_PAGE_BYTES..bytes.end.div_ceil(HUGE_PAGE_BYTES);
    pages.map(move |page| {
        let start = page * HUGE_PAGE_BYTES;
        bytes.start.max(start)..bytes.end.min(start + HUGE_PAGE_BYTES)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: u64 = HUGE_PAGE_BYTES;

    #[test]
    fn a_flush_protects_its_whole_last_page_and_no_later_one() {
        let mut writable = Writable::default();
        by_huge_page(10..2 * PAGE).for_each(|part| writable.add(part, 0));
        assert!(writable.contains(10..PAGE + 1));
        assert!(!writable.contains(9..11));
        writable.begin_flush(20);
        assert!(!writable.contains(PAGE - 1..PAGE + 1));
        assert!(writable.contains(PAGE..2 * PAGE));
        assert_eq!(writable.epoch_for(PAGE - 1), None);
    }

    #[test]
    fn a_fault_that_a_flush_has_overtaken_does_not_count() {
        let mut writable = Writable::default();
        let epoch = writable.epoch_for(0).unwrap();
        writable.begin_flush(1);
        writable.end_flush();
        writable.add(0..PAGE, epoch);
        assert!(!writable.contains(0..1));
        writable.add(0..PAGE, writable.epoch_for(0).unwrap());
        assert!(writable.contains(0..1));
    }
}
