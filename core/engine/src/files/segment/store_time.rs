//! The store time of a segment, by which it ages.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::error::Result;
use crate::files::segment::{Segment, SegmentList, resident_from};
use crate::record::MessageView;

/// Returns the store time of a segment's last record. If that record was not read yet, uses the
/// first record of the next segment instead, which costs only one page.
pub(crate) fn last_store_ms(snapshot: &SegmentList, at: usize, indexed: Position) -> Option<i64> {
    let segments = snapshot.segments();
    // Until a segment is indexed to its end, it has the time of an earlier record.
    let is_current = segments[at].end() <= indexed || at + 1 == segments.len();
    if is_current && let Some(time) = segments[at].last_store_ms() {
        return Some(time);
    }
    let next = segments.get(at + 1)?;
    let time = first_store_ms(next).unwrap_or_default()?;
    segments[at].set_last_store_ms(time);
    Some(time)
}

fn first_store_ms(segment: &Arc<Segment>) -> Result<Option<i64>> {
    let map = segment.map()?;
    let first = MessageView::parse(resident_from(&map, 0)?);
    Ok(first.ok().map(|view| view.store_ms()))
}
