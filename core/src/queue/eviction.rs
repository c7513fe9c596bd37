//! The order in which the mappings of a record queue are evicted: a pure function of its positions.
//!
//! Mappings in use are never evicted. Their users hold a reference to the segment being written, to
//! the segments that are preallocated after it, and to the segment at each reader's position.

/// Positions of a queue's readers and of its writer, as segment numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EvictionContext {
    /// Segment of the oldest record that is not acknowledged by all readers. It may be read again.
    pub acknowledged: u64,
    /// Segment at each reader's position.
    pub reading: Vec<u64>,
    /// Segment being written.
    pub writing: u64,
    /// Maximum number of mappings.
    pub max: u64,
}

/// Eviction rank of a mapping. The lowest rank is evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// Acknowledged by all readers: oldest first.
    Acknowledged(u64),
    /// Written recently and not yet read: newest first, since it is the farthest from the readers.
    Written(u64),
    /// Any other segment: the farthest from all positions first.
    Far(u64),
    /// Being written, being read or read next: evicted last.
    Near,
}

impl EvictionContext {
    /// Returns the rank of a segment.
    #[must_use]
    pub fn rank(&self, number: u64) -> Rank {
        let within = |end: u64| number < end && end - number <= self.max;
        let is_next = |&reading: &u64| number == reading || number == reading + 1;
        if within(self.acknowledged) {
            Rank::Acknowledged(number)
        } else if number == self.writing || self.reading.iter().any(is_next) {
            Rank::Near
        } else if within(self.writing) {
            Rank::Written(u64::MAX - number)
        } else {
            Rank::Far(u64::MAX - self.distance(number))
        }
    }

    /// Returns the distance to the nearest position, in segments.
    fn distance(&self, number: u64) -> u64 {
        let positions = self.reading.iter().chain([&self.acknowledged, &self.writing]);
        positions.map(|position| position.abs_diff(number)).min().unwrap_or(0)
    }

    /// Returns the number of mappings that remain after an eviction pass.
    #[must_use]
    pub fn keep(&self) -> u64 {
        self.max - (self.max / 2).saturating_sub(1).max(1).min(self.max)
    }
}

#[cfg(test)]
#[path = "eviction_tests.rs"]
mod tests;
