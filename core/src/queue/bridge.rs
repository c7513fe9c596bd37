//! Bridges: the positions that a queue has left out, because it could not continue at its end.

use std::ops::Range;

use spanlog_engine::base::offsets::Position;

use crate::queue::frame::RecordBoundary;

/// What is left to do when the disk before a bridge is back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BridgeState {
    /// A crash may have left more records after `from`, so readers must not pass it by themselves.
    Open,
    /// The records before `from` have to be flushed.
    Unflushed,
    /// Nothing. Any records between `durable` and `from` were found damaged.
    Settled,
}

impl BridgeState {
    const ALL: [Self; 3] = [Self::Open, Self::Unflushed, Self::Settled];

    fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Unflushed => "unflushed",
            Self::Settled => "settled",
        }
    }
}

/// Leads from an earlier end of the queue to the segment in which it has continued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bridge {
    pub state: BridgeState,
    /// The end of the records before the bridge that are durable or acknowledged.
    pub durable: RecordBoundary,
    /// The end of those that are known.
    pub from: RecordBoundary,
    /// Never changes.
    pub to: RecordBoundary,
}

impl Bridge {
    pub fn is_open(&self) -> bool {
        self.state == BridgeState::Open
    }

    fn encode(&self) -> String {
        let mut text = self.state.name().to_owned();
        for boundary in [self.durable, self.from, self.to] {
            text += &format!(" {} {}", boundary.position, boundary.number);
        }
        text
    }

    /// Returns `None` unless the boundaries are in order, and not before `previous`.
    fn decode(text: &str, mut previous: RecordBoundary) -> Option<Self> {
        let mut words = text.split(' ');
        let name = words.next()?;
        let state = BridgeState::ALL.into_iter().find(|state| state.name() == name)?;
        let mut boundary = || {
            let position = Position::new(words.next()?.parse().ok()?);
            let number = words.next()?.parse().ok()?;
            let is_valid = (previous.position..=Position::MAX_STORED).contains(&position)
                && (previous.number..=position.get()).contains(&number);
            previous = RecordBoundary { position, number };
            is_valid.then_some(previous)
        };
        Some(Self { state, durable: boundary()?, from: boundary()?, to: boundary()? })
    }
}

/// The bridges of a queue.
#[derive(Clone, Debug, Default)]
pub struct Bridges {
    /// In order.
    pub list: Vec<Bridge>,
    /// The end of the queue when this process opened it.
    pub opened_at: Position,
}

impl Bridges {
    /// Returns the lines for the registry. See `FORMAT.md`, section 11.
    pub fn encode(&self) -> Vec<String> {
        self.list.iter().map(Bridge::encode).collect()
    }

    pub fn decode(lines: &[String]) -> Option<Self> {
        let mut bridges = Self::default();
        for line in lines {
            bridges.list.push(Bridge::decode(line, bridges.end())?);
        }
        Some(bridges)
    }

    /// Adds a bridge, or replaces an earlier version of it.
    pub fn put(&mut self, bridge: Bridge) {
        match self.list.binary_search_by_key(&bridge.to, |other| other.to) {
            Ok(at) => self.list[at] = bridge,
            Err(at) => self.list.insert(at, bridge),
        }
    }

    /// Returns the end of the last one.
    pub fn end(&self) -> RecordBoundary {
        self.list.last().map(|last| last.to).unwrap_or_default()
    }

    /// Returns the first one that ends after `position`.
    #[inline]
    pub fn next(&self, position: Position) -> Option<Bridge> {
        self.list.iter().find(|bridge| position < bridge.to.position).copied()
    }

    /// Returns the one that contains `position`.
    #[inline]
    pub fn at(&self, position: Position) -> Option<Bridge> {
        self.next(position).filter(|bridge| bridge.from.position <= position)
    }

    /// Moves a boundary past the positions that are known to be unused.
    #[inline]
    pub fn pass(&self, mut boundary: RecordBoundary) -> RecordBoundary {
        while let Some(bridge) = self.at(boundary.position).filter(|bridge| !bridge.is_open()) {
            boundary = bridge.to;
        }
        boundary
    }

    /// Returns the number of known records in `range`.
    pub fn records(&self, range: Range<RecordBoundary>) -> u64 {
        let range = range.start.number..range.end.number;
        range.end.saturating_sub(range.start + self.overlap(range, |at| at.number))
    }

    /// Returns their length with the headers.
    pub fn bytes(&self, range: Range<RecordBoundary>) -> u64 {
        let range = range.start.position.get()..range.end.position.get();
        range.end.saturating_sub(range.start + self.overlap(range, |at| at.position.get()))
    }

    /// Returns the number of segments from `first` on that have no known record.
    #[inline]
    pub fn unused_segments(&self, first: u64, segment_len: u64) -> u64 {
        self.overlap(first..u64::MAX, |at| at.position.get().div_ceil(segment_len))
    }

    /// Returns how much of `range` is in bridges. `measure` converts a boundary to its unit.
    #[inline]
    fn overlap(&self, range: Range<u64>, measure: impl Fn(RecordBoundary) -> u64) -> u64 {
        let mut sum = 0;
        for bridge in &self.list {
            let from = measure(bridge.from).max(range.start);
            sum += measure(bridge.to).min(range.end).saturating_sub(from);
        }
        sum
    }

    /// Returns the first part of `range` that this process has pushed, and has left unflushed.
    pub fn first_unflushed(&self, range: Range<Position>) -> Option<Range<Position>> {
        let start = range.start.max(self.opened_at);
        let part = |one: &Bridge| one.durable.position.max(start)..one.from.position.min(range.end);
        self.list.iter().map(part).find(|part| !part.is_empty())
    }

    /// Returns the first known record from `start` on that any process has left unflushed.
    pub fn end_of_durable(&self, start: Position) -> Option<Position> {
        let pending = self.list.iter().filter(|bridge| bridge.state != BridgeState::Settled);
        let parts = pending.map(|bridge| bridge.durable.position.max(start)..bridge.from.position);
        let parts = parts.chain(self.first_unflushed(start..Position::MAX_STORED));
        parts.filter(|part| !part.is_empty()).map(|part| part.start).min()
    }

    /// Returns the parts of `range` whose files no power failure can have removed.
    pub fn durable_parts(&self, range: Range<Position>) -> Vec<Range<Position>> {
        let mut parts = Vec::new();
        let mut at = range.start;
        for bridge in &self.list {
            parts.push(at..bridge.durable.position.min(range.end));
            at = at.max(bridge.to.position);
        }
        parts.push(at..range.end);
        parts.retain(|part| !part.is_empty());
        parts
    }
}
