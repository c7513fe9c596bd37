//! The store time of a segment, by which it ages.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::error::Result;
use crate::files::segment::{RecordBuffer, Segment, SegmentList};

/// Returns the store time of a segment's last record. If that record was not read yet, uses the
/// first record of the next segment instead, which costs only one page. Requires: `indexed` is
/// not newer than `snapshot`, whose segments get no later times once they are replaced.
pub(crate) fn last_store_ms(snapshot: &SegmentList, at: usize, indexed: Position) -> Option<i64> {
    let segments = snapshot.segments();
    if is_dated_by_index(snapshot, at, indexed)
        && let Some(time) = segments[at].last_store_ms()
    {
        return Some(time);
    }
    let next = segments.get(at + 1)?;
    let time = first_store_ms(next).unwrap_or_default()?;
    // After a gap, a restore may insert another successor.
    if next.base() == segments[at].end() {
        segments[at].set_last_store_ms(time);
    }
    Some(time)
}

/// Returns true if the last indexed record of a segment shows its age. Until a segment is indexed
/// to its end, newer records may follow. That does no harm in the last one, which is never deleted.
pub(crate) fn is_dated_by_index(snapshot: &SegmentList, at: usize, indexed: Position) -> bool {
    let segments = snapshot.segments();
    segments[at].end() <= indexed || at + 1 == segments.len()
}

fn first_store_ms(segment: &Arc<Segment>) -> Result<Option<i64>> {
    let map = segment.map()?;
    Ok(RecordBuffer::default().first(&map)?.map(|view| view.store_ms()))
}
