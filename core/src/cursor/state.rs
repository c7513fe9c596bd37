//! The state of a cursor, and its encoding in the journal: one value for the settings and one for
//! each queue. `FORMAT.md`, section 8, describes the bytes.

use std::collections::BTreeMap;
use std::ops::Range;

use spanlog_engine::base::bytes::{array, put};

use crate::cursor::progress::{MAX_PENDING, Pending, Progress, UNCLAIMED};
use crate::cursor::settings::Settings;

const SETTINGS_BYTES: usize = 17;

const HAS_AGE: u8 = 1;
const HAS_BYTES: u8 = 2;
const FIXED_QUEUES: u8 = 4;
const HAS_DEAD_FROM: u8 = 8;

/// The state of a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CursorState {
    /// See [`CursorOptions::hold_age_ms`](crate::CursorOptions::hold_age_ms).
    pub hold_age_ms: Option<u64>,
    /// See [`CursorOptions::hold_bytes`](crate::CursorOptions::hold_bytes).
    pub hold_bytes: Option<u64>,
    /// The other saved options.
    pub settings: Settings,
    /// True if the cursor has a fixed list of queues. False if it also covers queues created later.
    pub fixed_queues: bool,
    /// Progress by queue id.
    pub queues: BTreeMap<u32, Progress>,
    /// The offset of the dead-letter topic before which its letters were sent back or purged.
    pub dead_from: u64,
    /// True while dead letters are sent back. Not saved.
    pub is_redriving: bool,
    /// True if its topic was deleted, and no handle was opened since. Not saved.
    pub is_deleted: bool,
    /// Id of the queue that was served last. Not saved.
    pub served: Option<u32>,
    /// Time of the last poll or change, in milliseconds since 1970. Not saved.
    pub updated_ms: i64,
    /// True if an ordered handle was opened. Not saved.
    pub is_ordered: bool,
}

impl CursorState {
    /// Returns true if the cursor keeps unacknowledged messages from being deleted.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.hold_age_ms != Some(0) && self.hold_bytes != Some(0)
    }

    /// Returns this state with the selection of queues of `given`. If that is a fixed list, adds
    /// the queues that are missing here. A cursor that covered all queues reads them from their
    /// start.
    #[must_use]
    pub fn with_queues(mut self, given: Self) -> Self {
        let covered_all = !self.fixed_queues;
        self.fixed_queues = given.fixed_queues;
        if given.fixed_queues {
            for (queue, progress) in given.queues {
                let initial = if covered_all { Progress::new(0) } else { progress };
                self.queues.entry(queue).or_insert(initial);
            }
        }
        self
    }

    /// Describes the saved options.
    pub fn describe_options(&self) -> String {
        let limit = |limit: Option<u64>| limit.map_or("none".to_owned(), |limit| limit.to_string());
        let settings = self.settings;
        format!(
            "hold_age_ms {}, hold_bytes {}, visibility_ms {}, max_pending {}, max_attempts {}, \
             by_priority {}, ordered {}",
            limit(self.hold_age_ms),
            limit(self.hold_bytes),
            settings.visibility_ms(),
            settings.max_pending(),
            limit(settings.max_attempts().map(u64::from)),
            settings.by_priority(),
            settings.ordered(),
        )
    }

    /// Records the current time, before it is used. If the clock was set back, messages would be
    /// redelivered late otherwise.
    pub fn update_time(&mut self, now_ms: i64) {
        let back_ms = self.updated_ms.saturating_sub(now_ms);
        if back_ms > 0 {
            for progress in self.queues.values_mut() {
                progress.move_back(back_ms);
            }
        }
        self.updated_ms = now_ms;
    }
}

/// Encodes the settings.
#[must_use]
pub fn encode_settings(state: &CursorState) -> Vec<u8> {
    let age = state.hold_age_ms;
    let bytes = state.hold_bytes;
    let mut out = vec![0; SETTINGS_BYTES];
    out[0] = if age.is_some() { HAS_AGE } else { 0 }
        | if bytes.is_some() { HAS_BYTES } else { 0 }
        | if state.fixed_queues { FIXED_QUEUES } else { 0 };
    put(&mut out, 1, &age.unwrap_or(0).to_be_bytes());
    put(&mut out, 9, &bytes.unwrap_or(0).to_be_bytes());
    if state.dead_from > 0 {
        out[0] |= HAS_DEAD_FROM;
        out.extend(state.dead_from.to_be_bytes());
    }
    out.extend(state.settings.encode());
    out
}

/// Decodes the settings. Returns a state without queues.
#[must_use]
pub fn decode_settings(from: &[u8]) -> Option<CursorState> {
    let flags = *from.first()?;
    let number = |at| array(from, at).map(u64::from_be_bytes);
    let age = number(1)?;
    let bytes = number(9)?;
    let has_dead_from = flags & HAS_DEAD_FROM != 0;
    let dead_from = if has_dead_from { number(SETTINGS_BYTES)? } else { 0 };
    let len = SETTINGS_BYTES + if has_dead_from { 8 } else { 0 };
    Some(CursorState {
        hold_age_ms: (flags & HAS_AGE != 0).then_some(age),
        hold_bytes: (flags & HAS_BYTES != 0).then_some(bytes),
        settings: Settings::decode(&from[len..])?,
        dead_from,
        fixed_queues: flags & FIXED_QUEUES != 0,
        ..CursorState::default()
    })
}

/// Encodes the progress in a queue: the next offset, and runs of pending messages.
#[must_use]
pub fn encode_progress(progress: &Progress) -> Vec<u8> {
    let mut out = Vec::with_capacity(32);
    put_number(&mut out, progress.next());
    let mut end = 0;
    let mut pending = progress.pending().iter().peekable();
    while let Some((&first, one)) = pending.next() {
        let saved = saved(one);
        let mut count = 1;
        let is_next = |next: &(&u64, &Pending), count| {
            *next.0 == first + count && self::saved(next.1) == saved
        };
        while pending.next_if(|next| is_next(next, count)).is_some() {
            count += 1;
        }
        for number in [first - end, count, saved.0, saved.1] {
            put_number(&mut out, number);
        }
        end = first + count;
    }
    debug_assert!(end <= progress.next(), "the decoder refuses pending messages after `next`");
    out
}

/// Returns what is saved of a pending message: the attempts, and when it is due. No member outlives
/// the process, so the messages of all members are due immediately. The end of a grace period is
/// saved, so that frequent takeovers cannot extend it forever.
fn saved(pending: &Pending) -> (u64, u64) {
    let due_ms = if matches!(pending.member, None | Some(UNCLAIMED)) { pending.due_ms } else { 0 };
    (u64::from(pending.attempts), due_ms.max(0).unsigned_abs())
}

/// Decodes the progress in a queue.
#[must_use]
pub fn decode_progress(mut from: &[u8]) -> Option<Progress> {
    let next = take_number(&mut from)?;
    let mut end = 0_u64;
    let mut pending = BTreeMap::new();
    while !from.is_empty() {
        let gap = take_number(&mut from)?;
        let count = take_number(&mut from)?;
        let attempts = u32::try_from(take_number(&mut from)?).ok()?;
        let due_ms = i64::try_from(take_number(&mut from)?).ok()?;
        let first = end.checked_add(gap)?;
        end = first.checked_add(count)?;
        if end > next || pending.len() as u64 + count > MAX_PENDING as u64 {
            return None;
        }
        let one = Pending { attempts, due_ms, member: None };
        pending.extend((first..end).map(|offset| (offset, one)));
    }
    Some(Progress::saved(next, pending))
}

/// Encodes the offsets of the lost messages that were skipped in a queue.
#[must_use]
pub fn encode_lost(lost: &[Range<u64>]) -> Vec<u8> {
    let mut out = Vec::new();
    for offsets in lost {
        put_number(&mut out, offsets.start);
        put_number(&mut out, offsets.end - offsets.start);
    }
    out
}

/// Decodes the result of [`encode_lost`].
#[must_use]
pub fn decode_lost(mut from: &[u8]) -> Option<Vec<Range<u64>>> {
    let mut lost = Vec::new();
    while !from.is_empty() {
        let start = take_number(&mut from)?;
        lost.push(start..start.checked_add(take_number(&mut from)?)?);
    }
    Some(lost)
}

/// Appends a number in groups of seven bits, the lowest first. All groups but the last have their
/// top bit set.
fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_number(from: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = from.split_first()?;
        *from = rest;
        number |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
