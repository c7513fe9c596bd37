//! The list of a log's segments.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::files::segment::{Mirror, Prefix, PrefixState, Segment};

/// The segments of a log, in order and without overlaps. They may have gaps, for example where a
/// directory is offline. The prefix of a segment that cannot be read is a gap too.
///
/// A clone is cheap, and does not change when segments are added to the original or removed from
/// it. So readers clone the list of a log that is being written, and wait only while it is changed.
#[derive(Clone, Debug, Default)]
pub struct SegmentList(Arc<Parts>);

#[derive(Clone, Debug, Default)]
struct Parts {
    segments: Vec<Arc<Segment>>,
    /// What the files of some of them lack, in order. There is one for each disk that has died.
    prefixes: Vec<Prefix>,
    /// The valid mirrors, ordered by their bases. A segment may have several, and so may a gap.
    /// Those that are computed come last, because they are slower.
    mirrors: Arc<Vec<Arc<Mirror>>>,
}

impl SegmentList {
    /// Creates a list. Requires: `segments` are in order and do not overlap.
    #[must_use]
    pub(crate) fn new(segments: Vec<Arc<Segment>>) -> Self {
        assert_ordered(&segments);
        Self(Arc::new(Parts { segments, ..Parts::default() }))
    }

    /// Calls [`SegmentList::set_prefix`] for each of `prefixes`.
    pub(crate) fn with_prefixes(mut self, prefixes: Vec<Prefix>) -> Self {
        for prefix in prefixes {
            self.set_prefix(prefix.range.start, Some(prefix));
        }
        self
    }

    fn parts_mut(&mut self) -> &mut Parts {
        Arc::make_mut(&mut self.0)
    }

    /// Returns the prefixes that the files of the segments lack, in order.
    pub(crate) fn prefixes(&self) -> &[Prefix] {
        &self.0.prefixes
    }

    /// Returns the one that contains `position`.
    #[inline]
    pub(crate) fn prefix_at(&self, position: Position) -> Option<&Prefix> {
        self.prefixes().iter().find(|prefix| prefix.range.contains(&position))
    }

    /// Returns the prefix that the segment with `position` lacks, unless it begins there.
    pub(crate) fn prefix_before(&self, position: Position) -> Option<&Prefix> {
        if self.prefixes().is_empty() {
            return None;
        }
        self.prefix_at(self.find(position).filter(|segment| segment.base() < position)?.base())
    }

    /// Returns the end of a prefix, if `position` is among its records that were never flushed.
    /// Invalid bytes there are torn, and not corrupt.
    #[inline]
    #[must_use]
    pub fn end_of_unflushed(&self, position: Position) -> Option<Position> {
        let prefix = self.prefix_at(position)?;
        if prefix.durable_end <= position { Some(prefix.range.end) } else { None }
    }

    /// Sets what the file of the segment at `base` lacks, if there is such a segment.
    pub(crate) fn set_prefix(&mut self, base: Position, prefix: Option<Prefix>) {
        if self.find(base).is_none() {
            return;
        }
        let prefixes = &mut self.parts_mut().prefixes;
        prefixes.retain(|other| other.range.start != base);
        prefixes.extend(prefix);
        prefixes.sort_by_key(|prefix| prefix.range.start);
    }

    /// Returns all mirrors, in order.
    #[must_use]
    pub fn mirrors(&self) -> &[Arc<Mirror>] {
        &self.0.mirrors
    }

    /// Returns the mirrors that have a position in `range`.
    #[must_use]
    pub fn mirrors_in(&self, range: &Range<Position>) -> &[Arc<Mirror>] {
        let mirrors = self.mirrors();
        let later = &mirrors[mirrors.partition_point(|one| one.file.end() <= range.start)..];
        &later[..later.partition_point(|one| one.file.base() < range.end)]
    }

    /// Returns the mirrors of the segment that contains `position`.
    #[must_use]
    pub fn mirrors_at(&self, position: Position) -> &[Arc<Mirror>] {
        self.mirrors_in(&(position..position + 1))
    }

    /// Returns `mirror`, and the others that its parity yields.
    pub(crate) fn mirrors_like(&self, mirror: &Mirror) -> impl Iterator<Item = &Arc<Mirror>> {
        self.mirrors_in(&mirror.span).iter().filter(|other| other.shares_file(mirror))
    }

    /// Returns the number of the segments in the span of `mirror` that are not listed.
    pub(crate) fn missing_members(&self, mirror: &Mirror) -> usize {
        mirror.members() - self.overlapping(mirror.span.clone()).len()
    }

    /// Returns true if the log reads `mirror`, or another one that its parity yields.
    #[must_use]
    pub fn depends_on(&self, mirror: &Mirror) -> bool {
        self.mirrors_like(mirror).any(|one| self.is_standing_in(one))
    }

    /// Returns true if the directory with this id has a mirror.
    pub(crate) fn has_mirror_in(&self, directory: u64) -> bool {
        self.mirrors().iter().any(|mirror| mirror.file.directory() == directory)
    }

    /// Returns true if the log reads `mirror` because the file of its segment is missing.
    #[must_use]
    pub fn is_standing_in(&self, mirror: &Mirror) -> bool {
        self.find(mirror.file.base()).is_some_and(|segment| segment.path() == mirror.file.path())
    }

    /// Returns true if the file of `mirror` takes space beside that of the segments: it is a
    /// parity, or does not stand in.
    #[must_use]
    pub fn is_extra(&self, mirror: &Mirror) -> bool {
        mirror.is_computed() || !self.is_standing_in(mirror)
    }

    /// Returns the space of those files, in bytes.
    pub(crate) fn mirror_bytes(&self) -> u64 {
        let second = self.mirrors().iter().filter(|mirror| self.is_extra(mirror));
        second.map(|mirror| mirror.allocated_bytes()).sum()
    }

    pub(crate) fn add_mirrors(&mut self, added: impl IntoIterator<Item = Arc<Mirror>>) {
        let mirrors = Arc::make_mut(&mut self.parts_mut().mirrors);
        mirrors.extend(added);
        mirrors.sort_by_key(|mirror| (mirror.file.base(), mirror.is_computed()));
    }

    /// Removes and returns the mirrors that are selected.
    pub(crate) fn remove_mirrors(
        &mut self,
        is_selected: impl Fn(&Arc<Mirror>) -> bool,
    ) -> Vec<Arc<Mirror>> {
        if !self.mirrors().iter().any(&is_selected) {
            return Vec::new();
        }
        let mirrors = Arc::make_mut(&mut self.parts_mut().mirrors);
        mirrors.extract_if(.., |mirror| is_selected(mirror)).collect()
    }

    /// Removes and returns the segments that are selected.
    pub(crate) fn remove_if(
        &mut self,
        is_selected: impl Fn(&Segment) -> bool,
    ) -> Vec<Arc<Segment>> {
        let Parts { segments, prefixes, .. } = self.parts_mut();
        let removed: Vec<_> = segments.extract_if(.., |segment| is_selected(segment)).collect();
        prefixes.retain(|prefix| !removed.iter().any(|one| one.covers(prefix.range.start)));
        removed
    }

    /// Appends a segment.
    pub(crate) fn push(&mut self, segment: Arc<Segment>) {
        let segments = &mut self.parts_mut().segments;
        segments.push(segment);
        assert_ordered(&segments[segments.len().saturating_sub(2)..]);
    }

    /// Adds a segment in a gap.
    pub(crate) fn insert(&mut self, segment: Arc<Segment>) {
        let segments = &mut self.parts_mut().segments;
        segments.insert(segments.partition_point(|other| other.base() < segment.base()), segment);
        assert_ordered(segments);
    }

    /// Replaces the segment that has the same base as `copy`. Returns false if there is none.
    pub(crate) fn replace(&mut self, copy: &Arc<Segment>) -> bool {
        let segments = &mut self.parts_mut().segments;
        let Ok(at) = segments.binary_search_by_key(&copy.base(), |segment| segment.base()) else {
            return false;
        };
        assert_eq!(segments[at].end(), copy.end(), "a copy covers the same range");
        segments[at] = Arc::clone(copy);
        true
    }

    /// Removes and returns the segments that end at or before `start`.
    pub(crate) fn remove_before(&mut self, start: Position) -> Vec<Arc<Segment>> {
        self.remove_if(|segment| segment.end() <= start)
    }

    /// Removes and returns the segments that start at or after `end`.
    pub(crate) fn remove_after(&mut self, end: Position) -> Vec<Arc<Segment>> {
        self.remove_if(|segment| end <= segment.base())
    }

    /// Returns all segments, in order.
    #[must_use]
    pub fn segments(&self) -> &[Arc<Segment>] {
        &self.0.segments
    }

    /// Returns the segments that have a position in `range`, by bisection.
    #[must_use]
    pub fn overlapping(&self, range: Range<Position>) -> &[Arc<Segment>] {
        if range.is_empty() {
            return &[];
        }
        let segments = self.segments();
        let later = &segments[segments.partition_point(|one| one.end() <= range.start)..];
        &later[..later.partition_point(|one| one.base() < range.end)]
    }

    /// Returns the segment that contains `position`. To read it, use [`SegmentList::file_at`].
    #[must_use]
    pub fn find(&self, position: Position) -> Option<&Arc<Segment>> {
        let after = self.segments().partition_point(|segment| segment.base() <= position);
        self.segments().get(after.checked_sub(1)?).filter(|segment| segment.covers(position))
    }

    /// Returns the file that has the byte at `position`, and the positions for which it is used.
    #[must_use]
    pub fn file_at(&self, position: Position) -> Option<(&Arc<Segment>, Range<Position>)> {
        self.file_from(position).filter(|(_, range)| range.start <= position)
    }

    /// Like [`SegmentList::file_at`], but in a gap, returns the next file.
    #[inline]
    pub(crate) fn file_from(&self, position: Position) -> Option<(&Arc<Segment>, Range<Position>)> {
        let segment = self.from(position)?;
        let Some(prefix) = self.prefix_at(segment.base()) else {
            return Some((segment, segment.base()..segment.end()));
        };
        match &prefix.state {
            PrefixState::InOldFile(old) if position < prefix.range.end => {
                Some((old, prefix.range.clone()))
            }
            _ => Some((segment, prefix.range.end..segment.end())),
        }
    }

    /// Returns the files that have the bytes of `range`, each with their offsets in it.
    #[must_use]
    pub fn files_in(&self, range: &Range<Position>) -> Vec<(Arc<Segment>, Range<u64>)> {
        let mut files = Vec::new();
        let mut position = range.start;
        while let Some((segment, used)) = self.file_from(position) {
            let part = position.max(used.start)..range.end.min(used.end);
            if part.is_empty() {
                break;
            }
            let base = segment.base();
            files.push((Arc::clone(segment), part.start - base..part.end - base));
            position = part.end;
        }
        files
    }

    /// Returns the first segment that ends after `position`: the one that contains it or, in a gap,
    /// the next one.
    #[must_use]
    pub fn from(&self, position: Position) -> Option<&Arc<Segment>> {
        self.segments().get(self.segments().partition_point(|segment| segment.end() <= position))
    }

    /// Returns the last segment.
    #[must_use]
    pub fn last(&self) -> Option<&Arc<Segment>> {
        self.segments().last()
    }

    /// Returns the part of `range` that contains `position` and that no segment covers, if there is
    /// one.
    #[must_use]
    pub fn gap_at(&self, position: Position, range: Range<Position>) -> Option<Range<Position>> {
        if let Some(prefix) = self.prefix_at(position) {
            return if prefix.is_readable() { None } else { Some(prefix.range.clone()) };
        }
        let (before, after) =
            self.segments().split_at(self.segments().partition_point(|one| one.end() <= position));
        let start = before.last().map_or(range.start, |last| last.end().max(range.start));
        let end = after.first().map_or(range.end, |next| next.base());
        Some(start..end).filter(|gap| gap.contains(&position))
    }

    /// Returns the ranges between two segments that no segment covers.
    #[must_use]
    pub fn gaps(&self) -> Vec<Range<Position>> {
        match (self.segments().first(), self.segments().last()) {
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
        for segment in self.segments().iter() {
            let start = match self.prefix_at(segment.base()) {
                Some(prefix) if !prefix.is_readable() => prefix.range.end,
                _ => segment.base(),
            };
            if at < start {
                gaps.push(at..start);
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
