//! Tells whether a source has this log, or one that has continued differently.
//!
//! Two logs that have diverged never agree again. So a common record *after* a range proves all
//! records of the source in it. Without one, each has to match what the store still knows of it.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::source::{Item, Kind, SegmentFile, Source, Window, is_present};
use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::files::segment::Segment;
use crate::record::MessageView;

/// The number of records that are compared on each side, because the source may be damaged too.
const SAMPLE_RECORDS: usize = 4;

/// The number of files in which they are looked for.
const SAMPLE_FILES: usize = 3;

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Same,
    Different,
    /// One side has nothing to compare.
    Unknown,
}

/// A few records of one segment of the store.
#[derive(Debug, Default)]
pub(super) struct Sample(Vec<Item>);

impl Sample {
    /// Returns the first readable records from `position` on.
    pub(super) fn after(engine: &Engine, position: Position) -> Self {
        let snapshot = engine.log.snapshot();
        let first = snapshot.segments().partition_point(|one| one.end() <= position);
        let end = engine.log.visible().end();
        Self::first_in(engine, snapshot.segments()[first..].iter(), position..end)
    }

    /// Returns the first records of the last segment that has any before `position`.
    pub(super) fn before(engine: &Engine, position: Position) -> Self {
        let snapshot = engine.log.snapshot();
        let count = snapshot.segments().partition_point(|one| one.base() < position);
        Self::first_in(engine, snapshot.segments()[..count].iter().rev(), Position::ZERO..position)
    }

    fn first_in<'a>(
        engine: &Engine,
        segments: impl Iterator<Item = &'a Arc<Segment>>,
        range: Range<Position>,
    ) -> Self {
        let readable = segments.filter(|one| is_present(engine, one));
        for segment in readable.take(SAMPLE_FILES) {
            let file = SegmentFile::new(engine, segment);
            let mut window = Window::new(engine, &file, range.end.min(segment.end()));
            let mut at = range.start.max(segment.base());
            if let Some(prefix) = engine.log.snapshot().prefix_at(at) {
                at = prefix.range.end;
            }
            let mut records = Vec::new();
            for _ in 0..SAMPLE_RECORDS {
                let Some(item) = window.item(at) else { break };
                at = item.positions.end;
                let is_listed = engine.log.damage.find(item.positions.start).is_some();
                if item.kind == Kind::Record && !is_listed {
                    records.push(item);
                }
            }
            if !records.is_empty() {
                return Self(records);
            }
        }
        Self::default()
    }

    /// Compares the records with the first one that `source` has among them.
    pub(super) fn compare(&self, engine: &Engine, source: &dyn Source) -> Verdict {
        let Some(first) = self.0.first() else { return Verdict::Unknown };
        let segment_end = first.positions.end.get().next_multiple_of(engine.options.segment_size);
        let mut window = Window::new(engine, source, Position::new(segment_end));
        for expected in &self.0 {
            let Range { start, end } = expected.positions;
            let mut found = window.item(start);
            if found.is_none() {
                let next = window.next_after(start, end);
                found = if next < end { window.item(next) } else { None };
            }
            match found {
                Some(item) if item == *expected => return Verdict::Same,
                Some(item) if item.kind == Kind::Record => return Verdict::Different,
                _ => {}
            }
        }
        Verdict::Unknown
    }

    /// Returns false if the store time of `view` is on the wrong side of that of the records,
    /// although the clock was not set back in between.
    pub(super) fn allows_time_of(&self, engine: &Engine, view: &MessageView<'_>) -> bool {
        let Some(known) = self.0.first().map(Item::view) else { return true };
        let mut pair = [&known, view].map(|one| (one.position(), one.store_ms()));
        pair.sort_unstable();
        let [(earlier, earlier_ms), (later, later_ms)] = pair;
        let times = engine.queues.times();
        earlier_ms <= later_ms
            || times.end <= later
            || times.runs.iter().any(|run| run.start <= later && earlier < run.end)
    }
}

/// Compares a record with the key index.
pub(super) fn compare_keys(engine: &Engine, view: &MessageView<'_>) -> Verdict {
    match engine.keys.describes(view) {
        Ok(Some(true)) => Verdict::Same,
        Ok(Some(false)) => Verdict::Different,
        Ok(None) | Err(_) => Verdict::Unknown,
    }
}

/// Returns true if the corrupt `remains` of a record are those of another one than `view`. Damage
/// that has changed both the checksum and a time would not have spared the position between them.
pub(super) fn is_other_record(remains: &[u8], view: &MessageView<'_>) -> bool {
    let Ok(old) = MessageView::parse(remains) else { return false };
    old.position() == view.position()
        && old.body_checksum() != view.body_checksum()
        && (old.store_ms() != view.store_ms() || old.unique_id() != view.unique_id())
}

/// Returns the error for a source that has another record at `position`.
pub(super) fn foreign(source: &dyn Source, position: Position) -> Error {
    let text = "the copy has other messages: it belongs to another store, or has continued \
                differently";
    Error::new(ErrorKind::Foreign, text).at(Path::new(&source.name())).with_offset(position.get())
}
