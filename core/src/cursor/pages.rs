//! The encoding of a queue's progress in the journal. `FORMAT.md`, section 8, describes the bytes.
//!
//! The queue's own value, the *head*, has the next offset and the pending messages of its page.
//! Each other page with pending messages has a value of its own.
//!
//! A page consists of *runs* of consecutive messages with the same state. Retries have random
//! delays, so each takes a run of about 20 bytes. Dead messages form *sets*, which take about 10
//! bytes however many messages they have. If the journal cannot grow, so do all that wait.

use std::ops::Range;

use crate::cursor::moved::{Moved, Run};
use crate::cursor::progress::{Detail, PAGE_LEN, Pending, Progress, Stage, UNCLAIMED};
use crate::cursor::reasons::{MAX_SAMPLES, Reason};
use crate::cursor::sets::{Set, join_sets};

/// The unit of the time of a set, in milliseconds.
const MINUTE_MS: u64 = 60_000;

/// A set begins with this number plus that of its stage. No run begins so far into its page.
const SET: u64 = PAGE_LEN;

/// Added to that number if the set has a reason.
const WITH_REASON: u64 = 8;

/// Added to the number of a run's stage for [`Pending::never_expires`], and to that of a set if
/// this is true for some of its members.
const LASTING: u64 = 16;

/// A reason that has a sample begins with this number plus that of the sample. No text is so long.
const SAMPLE: u64 = 2048;

const _: () = assert!(PAGE_LEN == u32::BITS as u64, "a set has a bit for each offset of its page");

/// The stages as they are loaded, by their number in the journal.
const STAGES: [Stage; 5] =
    [Stage::Abandoned, Stage::Kept(UNCLAIMED), Stage::Rejected, Stage::Released, Stage::Dead];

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
    Samples,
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
    if progress.reasons.is_changed {
        let encode: Encoder<'_> =
            &|out| progress.reasons.samples().for_each(|text| put_text(out, text));
        write(Part::Samples, saves_samples(progress).then_some(encode));
    }
}

fn saves_samples(progress: &Progress) -> bool {
    progress.reasons.has_samples() && progress.pages.detail != Detail::Bare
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
    if progress.reasons.is_changed {
        progress.reasons.is_changed = false;
        progress.reasons.is_saved = saves_samples(progress);
    }
}

/// Records that the journal has no value of this progress.
pub fn set_unsaved(progress: &mut Progress) {
    progress.pages.changed = progress.pending().keys().map(|offset| offset / PAGE_LEN).collect();
    progress.pages.saved.clear();
    progress.pages.is_head_changed = true;
    progress.lost.is_changed = progress.has_lost();
    progress.moved.set_unsaved();
    progress.reasons.is_changed = progress.reasons.has_samples();
    progress.reasons.is_saved = false;
}

/// Has all pages saved again with less detail, until that is reset.
pub fn reduce_detail(progress: &mut Progress, detail: Detail, now_ms: i64) {
    progress.pages.changed.extend(&progress.pages.saved);
    progress.pages.is_head_changed = true;
    progress.pages.detail = detail;
    progress.pages.now_ms = now_ms;
    progress.reasons.is_changed |= progress.reasons.has_samples();
}

/// Returns the values that the journal may have.
pub fn saved_parts(progress: &Progress) -> impl Iterator<Item = Part> {
    let lost = (progress.lost.is_changed || progress.has_lost()).then_some(Part::Lost);
    let samples = progress.reasons.is_saved.then_some(Part::Samples);
    let pages = progress.pages.saved.iter().map(|&page| Part::Page(page));
    let moved = progress.moved.saved_keys().map(Part::Moved);
    pages.chain([Part::Head]).chain(lost).chain(samples).chain(moved)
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
    let is_exact = progress.pages.detail == Detail::Exact;
    if !is_exact || !progress.dead().is_empty() || !progress.reasons.are_few() {
        return encode_with_sets(progress, page, out);
    }
    let messages = progress.pending().range(offsets(page));
    let saved = |(&offset, pending)| (offset, (as_saved(pending), progress.reasons.get(offset)));
    encode_runs(messages.map(saved), offsets(page).start, out);
}

/// Appends the runs of messages with their reasons, in a page that begins at `start`.
fn encode_runs<'a>(
    messages: impl Iterator<Item = (u64, (Pending, Option<&'a Reason>))>,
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
        let stage = stage as u64 | if pending.never_expires { LASTING } else { 0 };
        let due_ms = pending.due_ms.max(0).unsigned_abs();
        for number in [first - end, count, pending.attempts.into(), due_ms, stage] {
            put_number(out, number);
        }
        out.extend(pending.delivery.to_be_bytes());
        match reason {
            Some(reason) => put_reason(out, reason),
            None => out.push(0),
        }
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

/// Like [`encode_page`], if some messages may belong into sets, or need shorter reasons.
#[cold]
fn encode_with_sets(progress: &Progress, page: u64, out: &mut Vec<u8>) {
    let start = offsets(page).start;
    let detail = progress.pages.detail;
    let now_ms = progress.pages.now_ms;
    let mut runs = Vec::new();
    let mut sets = Vec::new();
    for (&offset, pending) in progress.pending().range(offsets(page)) {
        let reason = match detail {
            Detail::Exact if progress.reasons.are_few() => progress.reasons.get(offset).cloned(),
            Detail::Bare => None,
            _ => progress.reasons.get(offset).map(Reason::shortened),
        };
        if pending.stage.is_open() || (detail == Detail::Exact && pending.stage != Stage::Dead) {
            runs.push((offset, as_saved(pending), reason));
        } else {
            sets.push(Set::of(offset - start, pending, reason, now_ms));
        }
    }
    let runs = runs.iter().map(|(offset, pending, reason)| (*offset, (*pending, reason.as_ref())));
    encode_runs(runs, start, out);
    join_sets(&mut sets, detail, now_ms);
    for Set { stage, attempts, due_ms, reason, members, lasting } in sets {
        let with_reason = if reason.is_some() { WITH_REASON } else { 0 };
        let with_lasting = if lasting == 0 { 0 } else { LASTING };
        put_number(out, SET + with_reason + with_lasting + stage_number(stage) as u64);
        put_number(out, attempts.into());
        put_number(out, due_ms.unsigned_abs().div_ceil(MINUTE_MS));
        out.extend(members.to_be_bytes());
        if lasting != 0 {
            out.extend(lasting.to_be_bytes());
        }
        if let Some(reason) = reason {
            put_reason(out, &reason);
        }
    }
}

fn put_reason(out: &mut Vec<u8>, reason: &Reason) {
    if let Some(sample) = reason.sample {
        put_number(out, SAMPLE + u64::from(sample));
        put_number(out, reason.prefix.into());
        put_number(out, reason.suffix.into());
    }
    put_text(out, &reason.text);
}

fn take_reason(from: &mut &[u8]) -> Option<Reason> {
    let mut rest = *from;
    let Some(sample) = take_number(&mut rest)?.checked_sub(SAMPLE) else {
        return take_text(from).map(Reason::plain);
    };
    *from = rest;
    let sample = u8::try_from(sample).ok().filter(|&sample| usize::from(sample) < MAX_SAMPLES)?;
    let prefix = u16::try_from(take_number(from)?).ok()?;
    let suffix = u16::try_from(take_number(from)?).ok()?;
    Some(Reason { sample: Some(sample), prefix, suffix, text: take_text(from)?.into() })
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_number(out, text.len() as u64);
    out.extend(text.as_bytes());
}

fn take_text<'a>(from: &mut &'a [u8]) -> Option<&'a str> {
    let len = take_number(from).filter(|&len| len < SAMPLE)?;
    str::from_utf8(from.split_off(..len as usize)?).ok()
}

/// Decodes the samples of a queue's reasons.
#[must_use]
pub fn decode_samples(progress: &mut Progress, mut from: &[u8]) -> Option<()> {
    for number in 0..MAX_SAMPLES {
        if !from.is_empty() {
            progress.reasons.load_sample(number, take_text(&mut from)?);
        }
    }
    from.is_empty().then_some(())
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
        let number = take_number(&mut from)?;
        let never_expires = number & LASTING != 0;
        let number = usize::try_from(number & !LASTING).ok()?;
        let is_alone = number & ALONE != 0;
        let stage = *STAGES.get(number & !ALONE)?;
        let delivery = u64::from_be_bytes(from.split_off(..8)?.try_into().ok()?);
        let reason = take_reason(&mut from)?;
        end = run.end;
        for offset in run {
            load(
                progress,
                offset,
                Pending { attempts, due_ms, delivery, stage, is_alone, never_expires },
                &reason,
            );
        }
    }
    Some(())
}

/// Adds a message that was saved. An empty reason is none.
fn load(progress: &mut Progress, offset: u64, pending: Pending, reason: &Reason) {
    progress.set(offset, pending, None);
    if *reason != Reason::default() {
        progress.reasons.insert(offset, reason.clone());
    }
}

/// Decodes a set whose messages have to be `within` a range, which starts with their page.
fn take_set(from: &mut &[u8], progress: &mut Progress, within: &Range<u64>) -> Option<()> {
    let number = take_number(from)?.checked_sub(SET)?;
    let stage = STAGES.get(usize::try_from(number & !(WITH_REASON | LASTING)).ok()?);
    let stage = *stage.filter(|stage| !stage.is_open())?;
    let attempts = u32::try_from(take_number(from)?).ok()?;
    let due_ms = i64::try_from(take_number(from)?.saturating_mul(MINUTE_MS)).unwrap_or(i64::MAX);
    let members = take_members(from)?;
    let lasting = if number & LASTING == 0 { 0 } else { take_members(from)? };
    let reason = if number & WITH_REASON == 0 { Reason::default() } else { take_reason(from)? };
    for at in (0..PAGE_LEN).filter(|at| members & (1 << at) != 0) {
        let offset = within.start.checked_add(at).filter(|offset| within.contains(offset))?;
        let never_expires = lasting & (1 << at) != 0;
        let pending = Pending { never_expires, ..Pending::new(attempts, due_ms, 0, stage) };
        load(progress, offset, pending, &reason);
    }
    Some(())
}

fn take_members(from: &mut &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(from.split_off(..4)?.try_into().ok()?))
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
