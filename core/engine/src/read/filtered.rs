//! Reading with filters: by tags, and by any condition on the message.

use crate::base::offsets::QueueOffset;
use crate::engine::Engine;
use crate::error::Result;
use crate::index::consume_queue::{IndexEntry, TagFilter};
use crate::read::batch::{Batch, ReadLimits, ReadStatus};
use crate::read::queue::{read_queue, read_with};
use crate::record::MessageView;

/// Index entries that one read checks at most. This takes some milliseconds.
const MAX_ENTRIES: u64 = 1 << 20;

/// Records that one read checks at most without a tag filter. This takes as long.
const MAX_RECORDS: u64 = 1 << 15;

/// Index entries that are checked before records are read: few at first, since all may match.
const FIRST_STEP: u64 = 1 << 10;
const MAX_STEP: u64 = 1 << 16;

/// Reads the messages of a queue whose tags match `filter`.
pub fn read_filtered(
    engine: &Engine,
    queue: (&str, u32),
    from: QueueOffset,
    filter: &TagFilter,
    limits: ReadLimits,
) -> Result<Batch> {
    if filter.is_all() {
        return read_queue(engine, queue, from, limits);
    }
    read_matching(engine, queue, from, limits, filter, MAX_ENTRIES, |_| true)
}

/// Reads the messages of a queue whose tags match `filter` and that meet `condition`.
pub fn read_where(
    engine: &Engine,
    queue: (&str, u32),
    from: QueueOffset,
    filter: &TagFilter,
    condition: impl Fn(&MessageView<'_>) -> bool,
    limits: ReadLimits,
) -> Result<Batch> {
    let max_checked = if filter.is_all() { MAX_RECORDS } else { MAX_ENTRIES };
    read_matching(engine, queue, from, limits, filter, max_checked, condition)
}

/// Checks up to `max_checked` index entries, and returns the messages that match `filter` and meet
/// `condition`.
fn read_matching(
    engine: &Engine,
    queue: (&str, u32),
    from: QueueOffset,
    limits: ReadLimits,
    filter: &TagFilter,
    max_checked: u64,
    condition: impl Fn(&MessageView<'_>) -> bool,
) -> Result<Batch> {
    // The last message may be the only match.
    read_with(engine, queue, from.get()..u64::MAX, limits, |batch, queue| {
        let to = batch.bounds().max.min(batch.next() + max_checked);
        let mut step = FIRST_STEP;
        let mut entries: Vec<(QueueOffset, Option<IndexEntry>)> = Vec::new();
        while batch.next() < to {
            let end = to.min(batch.next() + step);
            entries.clear();
            queue.visit_tagged(batch.next(), end, filter.codes(), &mut |offset, entry| {
                entries.push((offset, entry));
            })?;
            let has_checked_all = batch.add_all(engine, limits, &entries, &|record| {
                let view = MessageView::parse(record).ok()?;
                Some(filter.matches(view.tags()) && condition(&view))
            })?;
            if !has_checked_all {
                break;
            }
            batch.advance_to(end);
            step = (4 * step).min(MAX_STEP);
        }
        Ok(ReadStatus::NoMatch)
    })
}
