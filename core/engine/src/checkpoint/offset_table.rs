//! The offset table: the offsets of all queues as of one position of the log. Only later records
//! need to be replayed.

use std::collections::BTreeMap;

use crate::base::bytes;
use crate::base::clock_steps::ClockStep;
use crate::base::crc::checksum;
use crate::base::offsets::{ClockJump, NextOffsets, Position, QueueOffset};
use crate::consume_queue::{Bounds, TimeRun, Times, is_valid_queue};

/// First bytes of the file; the last one is the version.
const MAGIC: &[u8; 8] = b"SPANQUE\x01";

/// Replaces it in a table that has steps of the clock.
const MAGIC_WITH_STEPS: &[u8; 8] = b"SPANQUE\x02";

/// The offsets of all queues after the records below `position` were applied. All of these records
/// are durable.
///
/// The table also contains offsets that the log no longer does: the next offset of a queue whose
/// messages have all expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetTable {
    /// Records below this position are in the queues' files.
    pub position: Position,
    /// The minimum offsets are those of a log that starts here, or later.
    pub start: Position,
    /// Position and store time (in milliseconds) of the last of these records.
    pub last: Option<(Position, i64)>,
    /// The offsets of each queue, by topic and number.
    pub queues: BTreeMap<(String, u32), Bounds>,
    /// The store times of these records.
    pub times: Times,
}

impl OffsetTable {
    /// Creates a table that only contains offsets. They were assigned below `position`.
    #[must_use]
    pub(crate) fn of_ends(position: Position, ends: &NextOffsets) -> Self {
        let queues = ends.iter().map(|(key, &end)| (key.clone(), Bounds { min: end, max: end }));
        Self::of_bounds(position, queues.collect())
    }

    /// Creates a table that only contains these bounds.
    #[must_use]
    pub fn of_bounds(position: Position, queues: BTreeMap<(String, u32), Bounds>) -> Self {
        Self { position, start: Position::ZERO, last: None, queues, times: Times::default() }
    }

    /// Returns true if no queue of `ends` ends earlier in this table.
    #[must_use]
    pub(crate) fn covers(&self, ends: &NextOffsets) -> bool {
        ends.iter().all(|(key, end)| self.queues.get(key).is_some_and(|bounds| bounds.max >= *end))
    }

    /// Encodes the table (`FORMAT.md`, section 9).
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let has_steps = !self.times.clock_steps.0.is_empty();
        let mut out = if has_steps { MAGIC_WITH_STEPS } else { MAGIC }.to_vec();
        out.extend_from_slice(&self.position.get().to_be_bytes());
        let (begin, time) = self.last.map_or((u64::MAX, 0), |(begin, time)| (begin.get(), time));
        out.extend_from_slice(&begin.to_be_bytes());
        out.extend_from_slice(&time.to_be_bytes());
        let count = u32::try_from(self.queues.len()).expect("fewer than 2^32 queues");
        out.extend_from_slice(&count.to_be_bytes());
        for ((topic, id), bounds) in &self.queues {
            let topic_len = u16::try_from(topic.len()).expect("a topic has at most 255 bytes");
            out.extend_from_slice(&topic_len.to_be_bytes());
            out.extend_from_slice(topic.as_bytes());
            out.extend_from_slice(&id.to_be_bytes());
            out.extend_from_slice(&bounds.min.get().to_be_bytes());
            out.extend_from_slice(&bounds.max.get().to_be_bytes());
        }
        self.encode_times(&mut out);
        if self.start > Position::ZERO {
            out.extend_from_slice(&self.start.get().to_be_bytes());
        }
        let checksum = checksum(&out);
        out.extend_from_slice(&checksum.to_be_bytes());
        out
    }

    fn encode_times(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.times.high_ms.to_be_bytes());
        let count = u32::try_from(self.times.runs.len()).expect("a few runs at most");
        out.extend_from_slice(&count.to_be_bytes());
        for run in &self.times.runs {
            out.extend_from_slice(&run.start.get().to_be_bytes());
            out.extend_from_slice(&run.end.get().to_be_bytes());
            out.extend_from_slice(&run.low_ms.to_be_bytes());
            out.extend_from_slice(&run.high_ms.to_be_bytes());
        }
        let steps = &self.times.clock_steps.0;
        if !steps.is_empty() {
            out.push(u8::try_from(steps.len()).expect("a few steps at most"));
        }
        for step in steps {
            out.extend_from_slice(&step.position.get().to_be_bytes());
            out.extend_from_slice(&step.before_ms.to_be_bytes());
            out.extend_from_slice(&step.time_ms.to_be_bytes());
            out.extend_from_slice(&step.size_ms.to_be_bytes());
        }
        if let Some(jump) = self.times.jump {
            out.extend_from_slice(&jump.position.get().to_be_bytes());
            out.extend_from_slice(&jump.time_ms.to_be_bytes());
        }
    }

    /// Decodes a table. Returns `None` if it is corrupt. The log is then replayed.
    #[must_use]
    pub fn decode(from: &[u8]) -> Option<Self> {
        let (content, stored) = from.split_at_checked(from.len().checked_sub(4)?)?;
        if bytes::array(stored, 0).map(u32::from_be_bytes)? != checksum(content) {
            return None;
        }
        let rest = &mut content.strip_prefix(MAGIC).or(content.strip_prefix(MAGIC_WITH_STEPS))?;
        let position = Position::new(number(rest)?);
        if position > Position::MAX_STORED {
            return None;
        }
        let begin = number(rest)?;
        let time = i64::from_be_bytes(array(rest)?);
        let last = (begin != u64::MAX).then(|| (Position::new(begin), time));
        let count = u32::from_be_bytes(array(rest)?);
        let queues = (0..count).map(|_| queue(rest)).collect::<Option<_>>()?;
        let high_ms = i64::from_be_bytes(array(rest)?);
        let count = u32::from_be_bytes(array(rest)?);
        let runs = (0..count).map(|_| run(rest)).collect::<Option<_>>()?;
        let mut times = Times::new(position, high_ms, runs);
        if content.starts_with(MAGIC_WITH_STEPS) {
            let [count] = array(rest)?;
            for _ in 0..count {
                times.clock_steps.add(clock_step(rest)?);
            }
        }
        times.jump = jump(rest);
        let start = Position::new(number(rest).unwrap_or(0));
        Some(Self { position, start, last, queues, times })
    }
}

/// Takes `N` bytes from the start of `from`.
fn array<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
    from.split_off(..N)?.try_into().ok()
}

pub(super) fn number(from: &mut &[u8]) -> Option<u64> {
    array(from).map(u64::from_be_bytes)
}

fn run(from: &mut &[u8]) -> Option<TimeRun> {
    let start = Position::new(number(from)?);
    let end = Position::new(number(from)?);
    let low_ms = i64::from_be_bytes(array(from)?);
    let high_ms = i64::from_be_bytes(array(from)?);
    Some(TimeRun { start, end, low_ms, high_ms })
}

fn clock_step(from: &mut &[u8]) -> Option<ClockStep> {
    let position = Position::new(number(from)?);
    let before_ms = i64::from_be_bytes(array(from)?);
    let time_ms = i64::from_be_bytes(array(from)?);
    Some(ClockStep { position, before_ms, time_ms, size_ms: number(from)? })
}

fn jump(from: &mut &[u8]) -> Option<ClockJump> {
    let from = &mut from.split_off(..16)?;
    let position = Position::new(number(from)?);
    Some(ClockJump { position, time_ms: i64::from_be_bytes(array(from)?) })
}

fn queue(from: &mut &[u8]) -> Option<((String, u32), Bounds)> {
    let topic_len = u16::from_be_bytes(array(from)?);
    let topic = str::from_utf8(from.split_off(..usize::from(topic_len))?).ok()?.to_owned();
    let id = u32::from_be_bytes(array(from)?);
    let min = number(from)?;
    let max = number(from)?;
    let bounds = Bounds { min: QueueOffset::new(min), max: QueueOffset::new(max) };
    is_valid_queue(&topic, id, bounds).then_some(((topic, id), bounds))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset_table() -> OffsetTable {
        let bounds = Bounds { min: QueueOffset::new(3), max: QueueOffset::new(9) };
        let queues =
            [(("orders".to_owned(), 0), bounds), (("%RETRY%g".to_owned(), 7), bounds)].into();
        let last = Some((Position::new(4000), 1_700_000_000_000));
        let position = Position::new(4096);
        let run =
            TimeRun { start: Position::new(7), end: Position::new(99), low_ms: -3, high_ms: 5 };
        let times = Times::new(position, 8, vec![run]);
        OffsetTable { position, start: Position::new(7), last, queues, times }
    }

    #[test]
    fn round_trip() {
        assert_eq!(OffsetTable::decode(&offset_table().encode()), Some(offset_table()));
        let mut jumped = offset_table();
        jumped.times.jump = Some(ClockJump { position: Position::new(9), time_ms: 5 });
        assert_eq!(OffsetTable::decode(&jumped.encode()), Some(jumped.clone()));
        let step = ClockStep { position: Position::new(8), before_ms: 1, time_ms: 4, size_ms: 3 };
        jumped.times.clock_steps.add(step);
        assert_eq!(OffsetTable::decode(&jumped.encode()), Some(jumped));
        let none = OffsetTable::of_bounds(Position::ZERO, BTreeMap::new());
        assert_eq!(OffsetTable::decode(&none.encode()), Some(none));
    }

    /// The topic `../../other/consumequeue/bank` once led to the queues of another store, and their
    /// files were deleted.
    #[test]
    fn decode_rejects_invalid_queues() {
        let decodes = |topic: &str, id: u32, max: u64| {
            let bounds = Bounds { min: QueueOffset::new(3), max: QueueOffset::new(max) };
            let queues = [((topic.to_owned(), id), bounds)].into();
            OffsetTable::decode(&OffsetTable { queues, ..offset_table() }.encode()).is_some()
        };
        for topic in ["", ".", "..", "../../other/consumequeue/bank", "/etc", "a/b", "a\0b"] {
            assert!(!decodes(topic, 0, 9), "{topic:?}");
        }
        assert!(decodes(&"t".repeat(255), 0, 9));
        assert!(!decodes(&"t".repeat(256), 0, 9));
        assert!(!decodes("orders", u32::MAX, 9));
        assert!(!decodes("orders", 0, u64::MAX));
        assert!(!decodes("orders", 0, 0));
    }

    #[test]
    fn decode_rejects_corrupt_bytes() {
        let whole = offset_table().encode();
        for at in 0..whole.len() {
            let mut corrupted = whole.clone();
            corrupted[at] ^= 0x10;
            assert_eq!(OffsetTable::decode(&corrupted), None, "byte {at}");
            assert_eq!(OffsetTable::decode(&whole[..at]), None, "first {at} bytes");
        }
    }
}
