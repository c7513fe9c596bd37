//! The list of a log's segments.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::files::segment::Segment;

/// The segments of a log, in order and without overlaps. They may have gaps, for example where a
/// directory is offline.
///
/// A clone is cheap, and does not change when segments are added to the original or removed from
/// it. So readers clone the list of a log that is being written, and wait only while it is changed.
#[derive(Clone, Debug, Default)]
pub struct SegmentList(Arc<Vec<Arc<Segment>>>);

impl SegmentList {
    /// Creates a list. Requires: `segments` are in order and do not overlap.
    #[must_use]
    pub(crate) fn new(segments: Vec<Arc<Segment>>) -> Self {
        assert_ordered(&segments);
        Self(Arc::new(segments))
    }

    /// Appends a segment.
    pub(crate) fn push(&mut self, segment: Arc<Segment>) {
        let segments = Arc::make_mut(&mut self.0);
        segments.push(segment);
        assert_ordered(segments);
    }

    /// Adds a segment in a gap.
    pub(crate) fn insert(&mut self, segment: Arc<Segment>) {
        let segments = Arc::make_mut(&mut self.0);
        segments.insert(segments.partition_point(|other| other.base() < segment.base()), segment);
        assert_ordered(segments);
    }

    /// Replaces the segment that has the same base as `copy`. Returns false if there is none.
    pub(crate) fn replace(&mut self, copy: &Arc<Segment>) -> bool {
        let segments = Arc::make_mut(&mut self.0);
        let Some(at) = segments.iter().position(|segment| segment.base() == copy.base()) else {
            return false;
        };
        segments[at] = Arc::clone(copy);
        assert_ordered(segments);
        true
    }

    /// Removes and returns the segments that end at or before `start`.
    pub(crate) fn remove_before(&mut self, start: Position) -> Vec<Arc<Segment>> {
        let count = self.0.partition_point(|segment| segment.end() <= start);
        Arc::make_mut(&mut self.0).drain(..count).collect()
    }

    /// Removes and returns the segments that start at or after `end`.
    pub(crate) fn remove_after(&mut self, end: Position) -> Vec<Arc<Segment>> {
        let count = self.0.partition_point(|segment| segment.base() < end);
        Arc::make_mut(&mut self.0).split_off(count)
    }

    /// Returns all segments, in order.
    #[must_use]
    pub fn segments(&self) -> &[Arc<Segment>] {
        &self.0
    }

    /// Returns the segment that contains `position`.
    #[must_use]
    pub fn find(&self, position: Position) -> Option<&Arc<Segment>> {
        let after = self.0.partition_point(|segment| segment.base() <= position);
        self.0.get(after.checked_sub(1)?).filter(|segment| segment.covers(position))
    }

    /// Returns the first segment that ends after `position`: the one that contains it or, in a gap,
    /// the next one.
    #[must_use]
    pub fn from(&self, position: Position) -> Option<&Arc<Segment>> {
        self.0.get(self.0.partition_point(|segment| segment.end() <= position))
    }

    /// Returns the last segment.
    #[must_use]
    pub fn last(&self) -> Option<&Arc<Segment>> {
        self.0.last()
    }

    /// Returns the part of `range` that contains `position` and that no segment covers, if there is
    /// one.
    #[must_use]
    pub fn gap_at(&self, position: Position, range: Range<Position>) -> Option<Range<Position>> {
        let (before, after) = self.0.split_at(self.0.partition_point(|one| one.end() <= position));
        let start = before.last().map_or(range.start, |last| last.end().max(range.start));
        let end = after.first().map_or(range.end, |next| next.base());
        Some(start..end).filter(|gap| gap.contains(&position))
    }

    /// Returns the ranges between two segments that no segment covers.
    #[must_use]
    pub fn gaps(&self) -> Vec<Range<Position>> {
        match (self.0.first(), self.0.last()) {
            (Some(first), Some(last)) => self.gaps_in(first.base()..last.end()),
            _ => Vec::new(),
        }
    }

    /// Returns the parts of `range` that no segment covers, including those before the first
    /// segment and after the last one.
    #[must_use]
    pub fn gaps_in(&self, range: Range<Position>) -> Vec<Range<Position>> {
        let mut gaps = Vec::new();
        let mut at = range.start;
        for segment in self.0.iter() {
            if at < segment.base() {
                gaps.push(at..segment.base());
            }
            at = at.max(segment.end());
        }
        if at < range.end {
            gaps.push(at..range.end);
        }
        gaps
    }
}

fn assert_ordered(segments: &[Arc<Segment>]) {
    let ordered = segments.windows(2).all(|pair| pair[0].end() <= pair[1].base());
    assert!(ordered, "the segments of a log are in order and do not overlap");
}
