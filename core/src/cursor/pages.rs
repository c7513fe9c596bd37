//! The encoding of a queue's progress in the journal. `FORMAT.md`, section 8, describes the bytes.
//!
//! The queue's own value, the *head*, has the next offset and the pending messages of its page.
//! Each other page with pending messages has a value of its own.
//!
//! A page consists of *runs* of consecutive messages with the same state. Retries have random
//! delays, so each takes a run of about 20 bytes. If the journal cannot grow, pages become *terse*:
//! the messages that wait form *sets*, which take 10 bytes however many messages they have.

use std::cmp::Reverse;
use std::ops::Range;

use crate::cursor::moved::{Moved, Run};
use crate::cursor::progress::{PAGE_LEN, Pending, Progress, Stage, UNCLAIMED};

/// The unit of the time of a set, in milliseconds.
const MINUTE_MS: u64 = 60_000;

/// A set begins with this number plus that of its stage. No run begins so far into its page.
const SET: u64 = PAGE_LEN;

const _: () = assert!(PAGE_LEN == u32::BITS as u64, "a set has a bit for each offset of its page");

/// The stages as they are loaded, by their number in the journal.
const STAGES: [Stage; 4] =
    [Stage::Abandoned, Stage::Kept(UNCLAIMED), Stage::Rejected, Stage::Released];

/// Added to the number of an open stage for [`Pending::is_alone`].
const ALONE: usize = 4;

/// A value of a queue in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Head,
    Page(u64),
    Lost,
    /// The run of moved messages that ends at this offset.
    Moved(u64),
}

/// Appends a value to a buffer.
pub type Encoder<'a> = &'a dyn Fn(&mut Vec<u8>);

/// Calls `write` with each value that has changed, or with `None` for one that is removed.
pub fn encode_changes(progress: &Progress, mut write: impl FnMut(Part, Option<Encoder<'_>>)) {
    let pages = &progress.pages;
    let mut count = pages.saved.len();
    for &page in &pages.changed {
        let was_saved = pages.saved.contains(&page);
        if has_value(progress, page) {
            count += usize::from(!was_saved);
            write(Part::Page(page), Some(&|out| encode_page(progress, page, out)));
        } else if was_saved {
            count -= 1;
            write(Part::Page(page), None);
        }
    }
    if pages.is_head_changed || count != pages.saved.len() {
        write(Part::Head, Some(&|out| encode_head(progress, count, out)));
    }
    if progress.lost.is_changed {
        let encode: Encoder<'_> = &|out| encode_lost(&progress.lost.offsets, out);
        write(Part::Lost, progress.has_lost().then_some(encode));
    }
    if progress.moved.is_changed() {
        for (end, run) in progress.moved.changes() {
            match run {
                Some(run) => write(Part::Moved(end), Some(&|out| encode_moved(run, out))),
                None => write(Part::Moved(end), None),
            }
        }
    }
}

/// Records that the values of [`encode_changes`] were saved.
pub fn set_saved(progress: &mut Progress) {
    while let Some(page) = progress.pages.changed.pop_first() {
        if has_value(progress, page) {
            progress.pages.saved.insert(page);
        } else {
            progress.pages.saved.remove(&page);
        }
    }
    progress.pages.is_head_changed = false;
    progress.lost.is_changed = false;
    progress.moved.set_saved();
}

/// Records that the journal has no value of this progress.
pub fn set_unsaved(progress: &mut Progress) {
    progress.pages.changed = progress.pending().keys().map(|offset| offset / PAGE_LEN).collect();
    progress.pages.saved.clear();
    progress.pages.is_head_changed = true;
    progress.lost.is_changed = progress.has_lost();
    progress.moved.set_unsaved();
}

/// Has all pages saved again, in as few bytes as possible, until `terse_ms` is reset.
pub fn set_terse(progress: &mut Progress, now_ms: i64) {
    progress.pages.changed.extend(&progress.pages.saved);
    progress.pages.is_head_changed = true;
    progress.pages.terse_ms = Some(now_ms);
}

/// Returns the values that the journal may have.
pub fn saved_parts(progress: &Progress) -> impl Iterator<Item = Part> {
    let lost = (progress.lost.is_changed || progress.has_lost()).then_some(Part::Lost);
    let pages = progress.pages.saved.iter().map(|&page| Part::Page(page));
    pages.chain([Part::Head]).chain(lost).chain(progress.moved.saved_keys().map(Part::Moved))
}

fn offsets(page: u64) -> Range<u64> {
    page * PAGE_LEN..(page * PAGE_LEN).saturating_add(PAGE_LEN)
}

fn has_value(progress: &Progress, page: u64) -> bool {
    page != progress.next() / PAGE_LEN && progress.pending().range(offsets(page)).next().is_some()
}

fn encode_head(progress: &Progress, pages: usize, out: &mut Vec<u8>) {
    put_number(out, progress.next());
    if !progress.pending().is_empty() {
        put_number(out, pages as u64);
        encode_page(progress, progress.next() / PAGE_LEN, out);
    }
}

/// Appends the pending messages in a page.
fn encode_page(progress: &Progress, page: u64, out: &mut Vec<u8>) {
    let messages = progress.pending().range(offsets(page));
    let start = offsets(page).start;
    if let Some(now_ms) = progress.pages.terse_ms {
        return encode_terse(messages, start, now_ms, out);
    }
    let has_reasons = progress.saves_reasons();
    let saved = |(&offset, pending)| {
        let reason = if has_reasons { progress.reason(offset) } else { None };
        (offset, (as_saved(pending), reason))
    };
    encode_runs(messages.map(saved), start, out);
}

/// Appends the runs of messages with their reasons, in a page that begins at `start`.
fn encode_runs<'a>(
    messages: impl Iterator<Item = (u64, (Pending, Option<&'a str>))>,
    start: u64,
    out: &mut Vec<u8>,
) {
    let mut end = start;
    let mut messages = messages.peekable();
    while let Some((first, state)) = messages.next() {
        let mut count = 1;
        while messages.next_if_eq(&(first + count, state)).is_some() {
            count += 1;
        }
        let (pending, reason) = state;
        let stage = stage_number(pending.stage);
        let stage = if pending.is_alone && pending.stage.is_open() { stage | ALONE } else { stage };
        let reason = reason.unwrap_or_default();
        let due_ms = pending.due_ms.max(0).unsigned_abs();
        for number in [first - end, count, pending.attempts.into(), due_ms, stage as u64] {
            put_number(out, number);
        }
        out.extend(pending.delivery.to_be_bytes());
        put_number(out, reason.len() as u64);
        out.extend(reason.as_bytes());
        end = first + count;
    }
}

/// Returns what is saved of a pending message. No member outlives the process, so the messages of
/// all members are due immediately. The end of a grace period is saved, so that frequent takeovers
/// cannot extend it forever.
fn as_saved(&pending: &Pending) -> Pending {
    match pending.stage {
        Stage::Running(UNCLAIMED) => Pending { stage: Stage::Abandoned, ..pending },
        Stage::Running(_) => Pending { stage: Stage::Abandoned, due_ms: 0, ..pending },
        Stage::Kept(_) => Pending { stage: Stage::Kept(UNCLAIMED), ..pending },
        _ => pending,
    }
}

fn stage_number(stage: Stage) -> usize {
    STAGES.iter().position(|&other| other == stage).expect("it is saved")
}

/// Appends the runs of the messages that are in process, and the sets of the others. A set is due
/// with its last message. So none is retried early, and none waits more than twice as long.
#[cold]
fn encode_terse<'a>(
    messages: impl Iterator<Item = (&'a u64, &'a Pending)>,
    start: u64,
    now_ms: i64,
    out: &mut Vec<u8>,
) {
    let mut open = Vec::new();
    let mut waiting = Vec::new();
    for (&offset, pending) in messages {
        if pending.stage.is_open() {
            open.push((offset, (as_saved(pending), None)));
        } else {
            let due_ms = if pending.due_ms > now_ms.max(0) { pending.due_ms } else { 0 };
            let kind = (stage_number(pending.stage), pending.attempts);
            waiting.push((kind, Reverse(due_ms), offset - start));
        }
    }
    encode_runs(open.into_iter(), start, out);
    waiting.sort_unstable();
    let mut waiting = waiting.into_iter().peekable();
    while let Some((kind, Reverse(last_ms), at)) = waiting.next() {
        let is_alike = |&(other, Reverse(due_ms), _): &(_, Reverse<i64>, _)| {
            other == kind && last_ms - due_ms <= due_ms.saturating_sub(now_ms).max(0)
        };
        let mut members = 1_u32 << at;
        while let Some((_, _, at)) = waiting.next_if(is_alike) {
            members |= 1 << at;
        }
        let (stage, attempts) = kind;
        put_number(out, SET + stage as u64);
        put_number(out, attempts.into());
        put_number(out, last_ms.unsigned_abs().div_ceil(MINUTE_MS));
        out.extend(members.to_be_bytes());
    }
}

/// Decodes the head of a queue.
#[must_use]
pub fn decode_head(mut from: &[u8]) -> Option<Progress> {
    let next = take_number(&mut from)?;
    let mut progress = Progress::new(next);
    if !from.is_empty() {
        progress.pages.expected = take_number(&mut from)?;
        decode_runs(&mut progress, offsets(next / PAGE_LEN).start..next, from)?;
    }
    progress.pages.is_head_changed = false;
    Some(progress)
}

/// Decodes a page, after the head.
#[must_use]
pub fn decode_page(progress: &mut Progress, page: u64, from: &[u8]) -> Option<()> {
    page.checked_mul(PAGE_LEN)?;
    decode_runs(progress, offsets(page), from)?;
    progress.pages.changed.remove(&page);
    progress.pages.saved.insert(page);
    Some(())
}

/// Starts the queue again at its first message if its pages are not those of its head. The repair
/// of a corrupt journal can lose either, and no message may be skipped because of that.
pub fn check_pages(progress: &mut Progress) {
    let pages = &progress.pages;
    let is_past_head = pages.saved.last().is_some_and(|&last| last >= progress.next() / PAGE_LEN);
    if is_past_head || pages.saved.len() as u64 != pages.expected {
        progress.seek(0);
        progress.pages.changed.extend(&progress.pages.saved);
    }
}

fn decode_runs(progress: &mut Progress, within: Range<u64>, mut from: &[u8]) -> Option<()> {
    let mut end = within.start;
    while let Some(&first) = from.first() {
        if u64::from(first) >= SET {
            take_set(&mut from, progress, &within)?;
            continue;
        }
        let (run, attempts, due_ms) = take_run(&mut from, end..within.end)?;
        let number = usize::try_from(take_number(&mut from)?).ok()?;
        let is_alone = number & ALONE != 0;
        let stage = *STAGES.get(number & !ALONE)?;
        let delivery = u64::from_be_bytes(from.split_off(..8)?.try_into().ok()?);
        let reason_len = usize::try_from(take_number(&mut from)?).ok()?;
        let reason = str::from_utf8(from.split_off(..reason_len)?).ok()?;
        end = run.end;
        for offset in run {
            let reason = (!reason.is_empty()).then(|| reason.to_owned());
            progress.set(offset, Pending { attempts, due_ms, delivery, stage, is_alone }, reason);
        }
    }
    Some(())
}

/// Decodes a set whose messages have to be `within` a range, which starts with their page.
fn take_set(from: &mut &[u8], progress: &mut Progress, within: &Range<u64>) -> Option<()> {
    let number = usize::try_from(take_number(from)?.checked_sub(SET)?).ok()?;
    let stage = *STAGES.get(number).filter(|stage| !stage.is_open())?;
    let attempts = u32::try_from(take_number(from)?).ok()?;
    let due_ms = i64::try_from(take_number(from)?.saturating_mul(MINUTE_MS)).unwrap_or(i64::MAX);
    let members = u32::from_be_bytes(from.split_off(..4)?.try_into().ok()?);
    for at in (0..PAGE_LEN).filter(|at| members & (1 << at) != 0) {
        let offset = within.start.checked_add(at).filter(|offset| within.contains(offset))?;
        progress.set(offset, Pending::new(attempts, due_ms, 0, stage), None);
    }
    Some(())
}

/// Decodes the offsets, the attempts and the time of a run that has to be `within` a range.
fn take_run(from: &mut &[u8], within: Range<u64>) -> Option<(Range<u64>, u32, i64)> {
    let first = within.start.checked_add(take_number(from)?)?;
    let end = first.checked_add(take_number(from)?)?;
    let attempts = u32::try_from(take_number(from)?).ok()?;
    let due_ms = i64::try_from(take_number(from)?).ok()?;
    (end <= within.end).then_some((first..end, attempts, due_ms))
}

/// Encodes the offsets of the lost messages that were skipped in a queue.
fn encode_lost(lost: &[Range<u64>], out: &mut Vec<u8>) {
    for offsets in lost {
        put_number(out, offsets.start);
        put_number(out, offsets.end - offsets.start);
    }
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

/// Encodes a run of moved messages.
pub fn encode_moved(run: Run, out: &mut Vec<u8>) {
    put_number(out, run.start);
    put_number(out, run.copy);
}

/// Decodes the result of [`encode_moved`] for the run that ends at `end`, and adds it to `moved`.
#[must_use]
pub fn decode_moved(moved: &mut Moved, end: u64, mut from: &[u8]) -> Option<()> {
    let run = Run { start: take_number(&mut from)?, copy: take_number(&mut from)? };
    from.is_empty().then(|| moved.load(end, run))?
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
