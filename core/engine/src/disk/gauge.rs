//! Decides whether bytes are written through a mapping or by a system call.
//!
//! A store to a mapping marks its whole folio of the page cache as dirty, so the next flush writes
//! up to 2 MiB. A system call marks only the blocks that it changes, but takes microseconds. A
//! writer may therefore use its mapping only once it has written enough to justify the next flush.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// Length of a huge page on common systems, and of the largest folio.
pub const HUGE_PAGE_BYTES: u64 = 2 << 20;

/// What a flush costs a writer that uses its mapping.
const FLUSH_BYTES: u64 = 2 * HUGE_PAGE_BYTES;

/// Enough for a fast writer to keep its mapping if a flush and the end of a period coincide.
const MAX_CREDIT: u64 = 3 * FLUSH_BYTES;

/// What each write earns besides its length: half of the block that it would cost on its own.
const WRITE_BYTES: u64 = 2 << 10;

/// A period of this many milliseconds costs as much as a flush, because the operating system
/// flushes too.
pub const GAUGE_PERIOD_MS: i64 = 1000;

/// Measures whether a stream of writes is fast compared with its flushes. Writes earn credit, and
/// flushes spend it.
#[derive(Debug, Default)]
pub struct WriteGauge {
    credit: AtomicU64,
    /// The number of the period of the last tick.
    period: AtomicI64,
    extra_bytes: u64,
}

impl WriteGauge {
    /// Creates a gauge to which each write seems `extra_bytes` longer.
    pub(crate) fn new(extra_bytes: u64) -> Self {
        Self { extra_bytes, ..Self::default() }
    }

    /// Counts a write of `len` bytes. Returns true if it may use the mapping.
    #[inline]
    pub fn count_write(&self, len: u64) -> bool {
        if self.credit.load(Ordering::Relaxed) < MAX_CREDIT {
            self.credit.fetch_add(len + WRITE_BYTES + self.extra_bytes, Ordering::Relaxed);
        }
        self.is_fast()
    }

    /// Counts a flush.
    pub fn count_flush(&self) {
        let spend = |credit: u64| Some(credit.min(MAX_CREDIT).saturating_sub(FLUSH_BYTES));
        let spent = self.credit.fetch_update(Ordering::Relaxed, Ordering::Relaxed, spend);
        spent.expect("`spend` always returns a value");
    }

    /// Charges the periods that have ended. Requires: a call in each period with a write.
    pub fn tick(&self, now_ms: i64) {
        let period = now_ms / GAUGE_PERIOD_MS;
        match period.abs_diff(self.period.swap(period, Ordering::Relaxed)) {
            0 => {}
            1 => self.count_flush(),
            _ => self.credit.store(0, Ordering::Relaxed),
        }
    }

    /// Returns true if the stream is written through its mapping.
    #[inline]
    #[must_use]
    pub fn is_fast(&self) -> bool {
        self.credit.load(Ordering::Relaxed) >= FLUSH_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_mapped(gauge: &WriteGauge, writes: usize) -> usize {
        (0..writes).filter(|_| gauge.count_write(100)).count()
    }

    #[test]
    fn a_fast_writer_keeps_its_mapping_across_flushes() {
        let gauge = WriteGauge::default();
        assert!(count_mapped(&gauge, 10_000) > 8000);
        for _ in 0..3 {
            gauge.count_flush();
            assert_eq!(count_mapped(&gauge, 10_000), 10_000);
        }
    }

    /// A few system calls every second would be the slowest percent of its writes.
    #[test]
    fn a_fast_writer_keeps_its_mapping_across_periods() {
        let gauge = WriteGauge::default();
        count_mapped(&gauge, 10_000);
        for second in 0..3 {
            gauge.tick(second * 1000);
            assert_eq!(count_mapped(&gauge, 10_000), 10_000);
        }
    }

    #[test]
    fn a_writer_that_flushes_often_loses_its_mapping() {
        let gauge = WriteGauge::default();
        assert!(gauge.count_write(1 << 30));
        gauge.count_flush();
        gauge.count_flush();
        for _ in 0..100 {
            gauge.count_flush();
            assert_eq!(count_mapped(&gauge, 1000), 0);
        }
    }

    #[test]
    fn a_slow_writer_that_never_flushes_gets_no_mapping() {
        let gauge = WriteGauge::default();
        for second in 0..100 {
            gauge.tick(second * 1000);
            assert_eq!(count_mapped(&gauge, 1000), 0);
        }
    }
}
