//! Operations on ranges of positions or offsets.

use std::ops::Range;

use crate::base::offsets::Position;

/// Sorts ranges, omits the empty ones, and joins those that touch.
#[must_use]
pub fn joined<T: Copy + Ord>(mut ranges: Vec<Range<T>>) -> Vec<Range<T>> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, range| {
        let touches = next.start <= range.end;
        if touches {
            range.end = range.end.max(next.end);
        }
        touches
    });
    ranges
}

/// Returns the parts of `ranges` that are not in `others`. Both are in order.
#[must_use]
pub fn without<T: Copy + Ord>(ranges: &[Range<T>], others: &[Range<T>]) -> Vec<Range<T>> {
    let mut parts = Vec::new();
    for range in ranges {
        let mut at = range.start;
        let first = others.partition_point(|other| other.end <= range.start);
        for other in others[first..].iter().take_while(|other| other.start < range.end) {
            parts.push(at..other.start);
            at = at.max(other.end);
        }
        parts.push(at..range.end);
    }
    parts.retain(|part| !part.is_empty());
    parts
}

/// Returns the parts of `ranges` that are also in `others`. Both are in order.
#[must_use]
pub fn intersection<T: Copy + Ord>(ranges: &[Range<T>], others: &[Range<T>]) -> Vec<Range<T>> {
    without(ranges, &without(ranges, others))
}

/// Returns the numbers of these positions, as the registry has them.
#[must_use]
pub(crate) fn numbers(ranges: &[Range<Position>]) -> Vec<Range<u64>> {
    ranges.iter().map(|range| range.start.get()..range.end.get()).collect()
}
