//! Finds out which pages of a map are in the page cache, and loads exactly the missing ones.
//!
//! A plain access to a missing page loads megabytes around it. Asking the system before each
//! access would cost more than most reads, so its answers are remembered for a short time
//! (`docs/design/log.md`).

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};

use super::PAGE_BYTES;

/// Size of a part of a map: the system is asked about all of its pages at once.
pub(super) const PART_BYTES: u64 = PAGE_BYTES * u64::BITS as u64;

/// An answer is remembered one millisecond longer after this many answers without a missing page.
/// A busy map that stays cached soon needs no system calls, and all others are always checked.
const HITS_PER_MS: u32 = 128;

/// The longest time for which an answer is remembered, in ms.
const MAX_TRUST_MS: u32 = 1000;

/// A reader that misses a page after this many cached bytes is left to the system's read-ahead,
/// which is faster, but loads about half as much at once.
const STREAM_BYTES: u64 = 8 << 20;

/// If the system cannot be asked, a part is loaded whole after reads at this many of its pages.
const DENSE_READS: u32 = 4;

/// The page cache, as far as it concerns one map.
pub(super) trait PageCache {
    /// Returns the length of the map in bytes.
    fn len_bytes(&self) -> u64;

    /// Returns one bit for each page of a part, which is set if the page is cached. Returns `None`
    /// if the system cannot be asked.
    fn cached_pages(&self, part: u64) -> Option<u64>;

    /// Loads `range`, and lets the system read ahead. Returns false if that fails.
    fn load_around(&self, range: Range<u64>) -> bool;

    /// Loads only the pages of `range`. Returns false if that fails.
    fn load_exactly(&self, range: Range<u64>) -> bool;
}

/// The recent answers of a [`PageCache`].
#[derive(Default)]
pub(super) struct Residency {
    parts: OnceLock<Box<[Part]>>,
    /// Number of answers since a page was last missing.
    hits: AtomicU32,
}

#[derive(Default)]
struct Part {
    pages: AtomicU64,
    /// The time at which `pages` expires.
    until_ms: AtomicI64,
    /// One bit for each page at which [`Part::load`] has begun.
    visited: AtomicU64,
}

impl Part {
    /// Returns pages that are cached without asking the system, by loading them. They include
    /// `needed` unless that fails. Requires: `needed` is within this part and not empty.
    #[cold]
    fn load(&self, cache: &impl PageCache, needed: Range<u64>) -> u64 {
        let start = needed.start - needed.start % PART_BYTES;
        let first = (needed.start - start) / PAGE_BYTES;
        let last = (needed.end - 1 - start) / PAGE_BYTES;
        let visited = self.visited.fetch_or(1 << first, Ordering::Relaxed);
        let is_dense = visited.count_ones() >= DENSE_READS;
        if is_dense && cache.load_around(start..start + PART_BYTES) {
            return u64::MAX;
        }
        if !cache.load_exactly(needed) {
            return 0;
        }
        (u64::MAX << first) & (u64::MAX >> (u64::from(u64::BITS) - 1 - last))
    }
}

impl Residency {
    /// Returns an offset up to which all bytes from the start of `range` are cached. It is before
    /// the end of `range` only if a page is missing. Requires: `range` is within the map.
    #[inline]
    pub(super) fn cached_end(&self, cache: &impl PageCache, range: Range<u64>, now_ms: i64) -> u64 {
        let parts = self.parts.get_or_init(|| {
            (0..cache.len_bytes().div_ceil(PART_BYTES)).map(|_| Part::default()).collect()
        });
        let mut at = range.start;
        while at < range.end {
            let number = at / PART_BYTES;
            let part = &parts[number as usize];
            let needed = range.end.min((number + 1) * PART_BYTES);
            if now_ms < part.until_ms.load(Ordering::Acquire) {
                at = end_of_run(part.pages.load(Ordering::Relaxed), at);
            }
            if at >= needed {
                continue;
            }
            let pages = cache.cached_pages(number).unwrap_or_else(|| part.load(cache, at..needed));
            at = end_of_run(pages, at);
            if at < needed {
                self.hits.store(0, Ordering::Relaxed);
                part.until_ms.store(0, Ordering::Relaxed);
                break;
            }
            let hits = self.hits.load(Ordering::Relaxed).min(MAX_TRUST_MS * HITS_PER_MS);
            self.hits.store(hits + 1, Ordering::Relaxed);
            part.pages.store(pages, Ordering::Relaxed);
            part.until_ms.store(now_ms + i64::from(hits / HITS_PER_MS), Ordering::Release);
        }
        at
    }
}

/// Returns where the cached `pages` of a part end that follow `at`, or `at` if its page is missing.
fn end_of_run(pages: u64, at: u64) -> u64 {
    let count = (pages >> (at % PART_BYTES / PAGE_BYTES)).trailing_ones();
    at.max((at / PAGE_BYTES + u64::from(count)) * PAGE_BYTES)
}

/// Returns the bytes to request for a `range` whose first page is missing. They are empty if the
/// system should read ahead by itself.
///
/// Cached pages directly before it were probably loaded for the same reader. Half as many are read
/// ahead, so a sequential reader speeds up, and at most a third of what is loaded is never used.
pub(super) fn with_read_ahead(cache: &impl PageCache, range: Range<u64>) -> Range<u64> {
    let missing = range.start - range.start % PAGE_BYTES;
    let mut first = missing;
    while let Some(before) = first.checked_sub(PAGE_BYTES) {
        let later_pages = (PART_BYTES - 1 - before % PART_BYTES) / PAGE_BYTES;
        let Some(pages) = cache.cached_pages(before / PART_BYTES) else { break };
        let count = (pages << later_pages).leading_ones();
        first -= u64::from(count) * PAGE_BYTES;
        if missing - first >= STREAM_BYTES {
            return missing..missing;
        }
        if count == 0 || !first.is_multiple_of(PART_BYTES) {
            break;
        }
    }
    let ahead = (missing - first) / 2 / PAGE_BYTES * PAGE_BYTES;
    missing..range.end.max(missing + ahead).min(cache.len_bytes())
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    /// A map of which one range is cached.
    #[derive(Default)]
    struct Cache {
        cached: RefCell<Range<u64>>,
        calls: Cell<u32>,
        is_filtered: bool,
        bad_sector: Option<u64>,
    }

    impl Cache {
        fn of(cached: Range<u64>) -> Self {
            Self { cached: RefCell::new(cached), ..Self::default() }
        }
    }

    impl PageCache for Cache {
        fn len_bytes(&self) -> u64 {
            4 * STREAM_BYTES
        }

        fn cached_pages(&self, part: u64) -> Option<u64> {
            if self.is_filtered {
                return None;
            }
            self.calls.set(self.calls.get() + 1);
            let start = |page: u64| part * PART_BYTES + page * PAGE_BYTES;
            let pages = (0..64).filter(|&page| self.cached.borrow().contains(&start(page)));
            Some(pages.map(|page| 1 << page).sum())
        }

        fn load_around(&self, range: Range<u64>) -> bool {
            self.load_exactly(range)
        }

        fn load_exactly(&self, range: Range<u64>) -> bool {
            if self.bad_sector.is_some_and(|at| range.contains(&at)) {
                return false;
            }
            self.cached.replace(range);
            true
        }
    }

    #[test]
    fn without_answers_a_rare_read_loads_its_pages_and_a_dense_one_its_part() {
        let cache = Cache { is_filtered: true, ..Cache::default() };
        let residency = Residency::default();
        for page in 0..u64::from(DENSE_READS) {
            let at = PART_BYTES + page * PAGE_BYTES;
            assert_eq!(residency.cached_end(&cache, at..at + 9, 1), at + PAGE_BYTES);
            assert_eq!(*cache.cached.borrow(), at..at + 9);
        }
        assert_eq!(residency.cached_end(&cache, PART_BYTES..PART_BYTES + 9, 1), 2 * PART_BYTES);
        assert_eq!(*cache.cached.borrow(), PART_BYTES..2 * PART_BYTES);
    }

    #[test]
    fn without_answers_only_the_page_of_a_bad_sector_is_missing() {
        let bad = 9 * PAGE_BYTES;
        let cache = Cache { is_filtered: true, bad_sector: Some(bad), ..Cache::default() };
        let residency = Residency::default();
        for at in (0..PART_BYTES).step_by(PAGE_BYTES as usize) {
            let expected = if at == bad { at } else { at + PAGE_BYTES };
            assert_eq!(residency.cached_end(&cache, at..at + 9, 1), expected);
        }
    }

    #[test]
    fn cached_bytes_end_at_the_first_missing_page() {
        let end = PART_BYTES + 2 * PAGE_BYTES;
        let cache = Cache::of(PAGE_BYTES..end);
        let cached_end = |range| Residency::default().cached_end(&cache, range, 1);
        assert_eq!(cached_end(7..end), 7);
        assert_eq!(cached_end(PAGE_BYTES..PAGE_BYTES + 1), PART_BYTES);
        assert_eq!(cached_end(PAGE_BYTES..3 * PART_BYTES), end);
    }

    #[test]
    fn busy_map_is_rarely_checked_and_an_eviction_is_noticed_within_a_second() {
        let cache = Cache::of(0..PART_BYTES);
        let residency = Residency::default();
        for _ in 0..10_000 {
            assert_eq!(residency.cached_end(&cache, 0..9, 1), PART_BYTES);
        }
        assert_eq!(cache.calls.get(), HITS_PER_MS + 1);

        residency.hits.store(u32::MAX, Ordering::Relaxed);
        assert_eq!(residency.cached_end(&cache, 0..9, 2), PART_BYTES);
        cache.cached.replace(0..0);
        assert_eq!(residency.cached_end(&cache, 0..9, 1002), 0);
    }

    #[test]
    fn eviction_from_a_quiet_map_is_noticed_at_once() {
        let cache = Cache::of(0..PART_BYTES);
        let residency = Residency::default();
        assert_eq!(residency.cached_end(&cache, 0..9, 1), PART_BYTES);
        cache.cached.replace(0..0);
        assert_eq!(residency.cached_end(&cache, 0..9, 1), 0);
    }

    #[test]
    fn read_ahead_is_half_of_the_cached_bytes_before_the_missing_page() {
        let at = 2 * STREAM_BYTES + PAGE_BYTES;
        let requested = |cached| with_read_ahead(&Cache::of(cached), at + 5..at + 9);
        assert_eq!(requested(0..0), at..at + 9);
        assert_eq!(requested(0..at - PAGE_BYTES), at..at + 9);
        assert_eq!(requested(at - PAGE_BYTES..at), at..at + 9);
        assert_eq!(requested(at - 4 * PART_BYTES..at), at..at + 2 * PART_BYTES);
        assert!(requested(0..at).is_empty());
    }
}
