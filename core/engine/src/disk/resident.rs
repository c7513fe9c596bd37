//! Remembers which parts of a map were already brought into memory.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::Result;

/// Size of a part in bytes.
const PART_BYTES: u64 = 64 * 1024;

/// One bit for each part of a map that was populated. The operating system may have evicted its
/// pages since. The next access reads them again, which fails only if the disk has become
/// unreadable.
pub(super) type PopulatedParts = OnceLock<Box<[AtomicU64]>>;

/// Calls `populate` for each part that overlaps `range` and was not populated before. `len` is the
/// length of the map in bytes.
#[inline]
pub(super) fn populate_once(
    parts: &PopulatedParts,
    len: u64,
    range: Range<u64>,
    populate: impl Fn(Range<u64>) -> Result<()>,
) -> Result<()> {
    let bits = parts.get_or_init(|| {
        (0..len.div_ceil(PART_BYTES).div_ceil(64)).map(|_| AtomicU64::new(0)).collect()
    });
    for part in range.start / PART_BYTES..range.end.min(len).div_ceil(PART_BYTES) {
        let word = &bits[(part / 64) as usize];
        let bit = 1 << (part % 64);
        if word.load(Ordering::Relaxed) & bit == 0 {
            populate(part * PART_BYTES..(part + 1) * PART_BYTES)?;
            word.fetch_or(bit, Ordering::Relaxed);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::error::{Error, ErrorKind};

    #[test]
    fn each_part_is_populated_once() {
        let parts = PopulatedParts::default();
        let populated = RefCell::new(Vec::new());
        let ensure = |range| {
            populate_once(&parts, 200_000, range, |part| {
                populated.borrow_mut().push(part.start / PART_BYTES);
                Ok(())
            })
        };
        for range in [0..1, 5..65_536, 65_535..65_537, 199_999..200_000, 131_071..900_000, 7..7] {
            ensure(range).unwrap();
        }
        assert_eq!(*populated.borrow(), [0, 1, 3, 2]);
    }

    /// A part that could not be read is populated again on the next call.
    #[test]
    fn a_failed_populate_is_retried() {
        let parts = PopulatedParts::default();
        let fail = |_| Err(Error::new(ErrorKind::Io, "no"));
        assert!(populate_once(&parts, 9, 0..9, fail).is_err());
        assert!(populate_once(&parts, 9, 0..9, fail).is_err());
        assert!(populate_once(&parts, 9, 0..9, |_| Ok(())).is_ok());
        assert!(populate_once(&parts, 9, 0..9, fail).is_ok());
    }
}
