//! The list of the damaged ranges of the log (`docs/design/damage.md`).
//!
//! A caller that fails to read a record only *suspects* it: its index entry may be wrong, or the
//! error may pass. `examine.rs` reads the bytes again, and lists or clears a range. It reads only
//! what is acknowledged, so a node also lists what its recovery finds, and clears what it heals.

use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};

use serde::{Deserialize, Serialize};

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::disk::Clock;
use crate::error::{Error, ErrorKind, Result};
use crate::files::envelope::{self, Kind};
use crate::log::Peers;
use crate::log::scrubbed::{EntryName, EntryState, Pass, Scrubbed, sum_lengths};
use crate::record::MessageView;

/// With more ranges than this, the closest ones of a segment are joined. Further suspects are
/// forgotten, and readers report them again.
const MAX_RANGES: usize = 1024;

/// The pause between two examinations of a range doubles up to a limit. In milliseconds.
const FIRST_PAUSE_MS: i64 = 1000;
pub(crate) const MAX_PAUSE_MS: i64 = 60_000;

/// A hard disk may need seconds to give up on a sector, and serves nothing else meanwhile. So the
/// pause is at least this multiple of the time that the last examination took.
pub(crate) const REST_FACTOR: i64 = 100;

/// Why a range is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DamageCause {
    /// Its bytes are not valid records.
    Corrupt,
    /// Its disk works, but fails to read some of its sectors. They may become readable again.
    Unreadable,
}

/// Records of one segment that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    /// From the first of them to the next valid record.
    pub positions: Range<Position>,
    /// What is wrong with them.
    pub cause: DamageCause,
}

/// Knows what the records were like when they were indexed.
pub(crate) trait Witness: Send + Sync {
    /// Returns true if a field that no checksum covers has changed since then.
    fn contradicts(&self, view: &MessageView<'_>) -> bool;
}

#[derive(Debug)]
struct Listed {
    range: DamagedRange,
    /// The steady time of its next examination, or `None` if that is left to the writing process.
    due_ms: Option<i64>,
    pause_ms: i64,
    /// A read with `on_damage=skip` has reported it.
    is_announced: bool,
    /// The steady times of the first and of the last examination that has found it.
    found_ms: Option<Range<i64>>,
    /// The time of day of the first one, which may have been before this opening.
    since_ms: Option<i64>,
}

/// The cause of a range in the file. The order is on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum SavedCause {
    Corrupt,
    Unreadable,
    UnreadableSince(i64),
}

type SavedRange = (Range<Position>, SavedCause);

impl Listed {
    fn new(range: DamagedRange, due_ms: Option<i64>) -> Self {
        Self { range, due_ms, pause_ms: 0, is_announced: false, found_ms: None, since_ms: None }
    }

    fn from_saved((positions, saved): SavedRange) -> Self {
        let (cause, since_ms) = match saved {
            SavedCause::Corrupt => (DamageCause::Corrupt, None),
            SavedCause::Unreadable => (DamageCause::Unreadable, None),
            SavedCause::UnreadableSince(since_ms) => (DamageCause::Unreadable, Some(since_ms)),
        };
        Self { since_ms, ..Self::new(DamagedRange { positions, cause }, None) }
    }

    fn to_saved(&self) -> SavedRange {
        let saved = match (self.range.cause, self.since_ms) {
            (DamageCause::Corrupt, _) => SavedCause::Corrupt,
            (DamageCause::Unreadable, None) => SavedCause::Unreadable,
            (DamageCause::Unreadable, Some(since_ms)) => SavedCause::UnreadableSince(since_ms),
        };
        (self.range.positions.clone(), saved)
    }

    /// Called when an examination has found it.
    fn note_found(&mut self, steady_ms: i64, now_ms: i64) {
        // The clock may have been set back.
        let since_ms = self.since_ms.unwrap_or(now_ms).min(now_ms);
        self.since_ms = Some(since_ms);
        let first_ms = steady_ms - now_ms.saturating_sub(since_ms.max(0)).max(0);
        self.found_ms.get_or_insert(first_ms..steady_ms).end = steady_ms;
    }
}

#[derive(Debug, Default)]
struct State {
    /// In order, without overlaps.
    listed: Vec<Listed>,
    suspected: Vec<Range<Position>>,
    /// The content of the file, once it was read. Empty if there is none.
    saved: Option<Vec<u8>>,
    is_saving: bool,
    /// Records have left the list, and their consumers do not know yet.
    has_shrunk: bool,
    scrub: Scrubbed,
}

/// That list. Thread-safe.
#[derive(Debug, Default)]
pub struct DamageList {
    state: Mutex<State>,
    /// Set once the store is recovered.
    pub(crate) witness: OnceLock<Weak<dyn Witness>>,
    /// Wakes the step that examines suspects and saves the list.
    pub(crate) notifier: Arc<Notifier>,
    /// Set by a caller that heals the log from other nodes.
    pub(crate) peers: OnceLock<Arc<Peers>>,
}

impl DamageList {
    /// Has the records at `positions` examined, and repaired if that is possible. Uses no disk.
    #[cold]
    pub fn suspect(&self, positions: Range<Position>) {
        let state = &mut *self.state.lock();
        let listed = state.listed.iter().map(|listed| &listed.range.positions);
        let is_known = listed.chain(&state.suspected).any(|known| covers(known, &positions));
        if !is_known && state.suspected.len() < MAX_RANGES {
            state.suspected.push(positions);
            self.notifier.notify_always();
        }
    }

    /// Has an index entry checked, and repaired if it is corrupt. Uses no disk.
    pub(crate) fn suspect_entry(&self, name: EntryName) {
        let entries = &mut self.state.lock().scrub.entries;
        if entries.len() < MAX_RANGES && !entries.contains_key(&name) {
            entries.insert(name, EntryState::Suspected);
            self.notifier.notify_always();
        }
    }

    /// Leaves the examination of `positions` to the scrub.
    pub(crate) fn defer(&self, positions: &Range<Position>) {
        let deferred = &mut self.state.lock().scrub.deferred;
        if deferred.len() < MAX_RANGES && !deferred.iter().any(|known| covers(known, positions)) {
            deferred.push(positions.clone());
        }
    }

    /// Returns true if all of `positions` is in one listed range.
    pub(crate) fn covers(&self, positions: &Range<Position>) -> bool {
        self.find(positions.start).is_some_and(|range| covers(&range.positions, positions))
    }

    pub(super) fn has_any_in(&self, positions: &Range<Position>) -> bool {
        self.state.lock().listed.iter().any(|listed| overlap(&listed.range.positions, positions))
    }

    /// Returns true if a listed range in `examined` is no longer wholly among those `found`.
    pub(super) fn would_clear(&self, examined: &Range<Position>, found: &[DamagedRange]) -> bool {
        let state = self.state.lock();
        let listed = state.listed.iter().map(|listed| &listed.range.positions);
        let mut within = listed.filter(|listed| overlap(listed, examined));
        within.any(|listed| !found.iter().any(|range| covers(&range.positions, listed)))
    }

    /// Like [`DamageList::has_any_in`], including what has yet to be examined.
    pub(crate) fn may_have_any_in(&self, positions: &Range<Position>) -> bool {
        let state = self.state.lock();
        let listed = state.listed.iter().map(|listed| &listed.range.positions);
        let mut all = listed.chain(&state.suspected).chain(&state.scrub.deferred);
        all.any(|range| overlap(range, positions))
    }

    /// Returns true if `position` is damaged, or waits for a long examination.
    pub(crate) fn is_doubtful(&self, position: Position) -> bool {
        let mut state = self.state.lock();
        state.find(position).is_some()
            || state.scrub.deferred.iter().any(|deferred| deferred.contains(&position))
    }

    /// Calls `access`, which must use no disk and no lock, with the state of the scrub.
    pub(crate) fn with_scrub<T>(&self, access: impl FnOnce(&mut Scrubbed) -> T) -> T {
        access(&mut self.state.lock().scrub)
    }

    /// Has all ranges examined again, because their bytes may have changed.
    pub fn doubt_all(&self) {
        for listed in &mut self.state.lock().listed {
            listed.due_ms = Some(i64::MIN);
            self.notifier.notify_always();
        }
    }

    /// Returns the ranges in order.
    #[must_use]
    pub fn ranges(&self) -> Vec<DamagedRange> {
        self.state.lock().listed.iter().map(|listed| listed.range.clone()).collect()
    }

    /// Returns the range that contains `position`.
    #[must_use]
    pub fn find(&self, position: Position) -> Option<DamagedRange> {
        self.state.lock().find(position).map(|listed| listed.range.clone())
    }

    /// Returns the first damaged position at or after `position`.
    pub(crate) fn first_from(&self, position: Position) -> Option<Position> {
        let state = self.state.lock();
        let at = state.listed.partition_point(|listed| listed.range.positions.end <= position);
        state.listed.get(at).map(|listed| listed.range.positions.start.max(position))
    }

    /// Returns true if `position` is corrupt, or has been unreadable for `time_ms`.
    pub(crate) fn is_lasting(&self, position: Position, time_ms: i64) -> bool {
        let mut state = self.state.lock();
        let Some(listed) = state.find(position) else { return false };
        let found_ms = listed.found_ms.clone().unwrap_or_default();
        listed.range.cause == DamageCause::Corrupt || found_ms.end - found_ms.start >= time_ms
    }

    /// Returns true if [`DamageList::announce`] was called for the range at `position`.
    pub(crate) fn is_announced(&self, position: Position) -> bool {
        self.state.lock().find(position).is_some_and(|listed| listed.is_announced)
    }

    /// Records that a reader was told of the range at `position`.
    pub(crate) fn announce(&self, position: Position) {
        if let Some(listed) = self.state.lock().find(position) {
            listed.is_announced = true;
        }
    }

    /// Returns the next positions to examine at a steady time.
    pub(crate) fn next_due(&self, now_ms: i64) -> Option<Range<Position>> {
        let state = self.state.lock();
        let due = state.listed.iter().find(|one| one.due_ms.is_some_and(|due_ms| due_ms <= now_ms));
        state.suspected.first().or(due.map(|listed| &listed.range.positions)).cloned()
    }

    /// Returns true if the listed range at `position` waits for an examination at a steady time.
    pub(crate) fn is_due(&self, position: Position, now_ms: i64) -> bool {
        let mut state = self.state.lock();
        let is_deferred = state.scrub.deferred.iter().any(|deferred| deferred.contains(&position));
        let Some(listed) = state.find(position) else { return false };
        is_deferred || listed.due_ms.is_some_and(|due_ms| due_ms <= now_ms)
    }

    /// Ends the examination of `positions`. `took_ms` is its duration, if it had a result.
    pub(crate) fn postpone(
        &self,
        positions: &Range<Position>,
        clock: &Clock,
        took_ms: Option<i64>,
    ) {
        let steady_ms = clock.steady_ms();
        let now_ms = clock.now_ms();
        let rest_ms = REST_FACTOR * took_ms.unwrap_or(0);
        let mut state = self.state.lock();
        state.suspected.retain(|suspected| suspected != positions);
        for listed in &mut state.listed {
            if overlap(&listed.range.positions, positions) {
                listed.pause_ms = (2 * listed.pause_ms).clamp(FIRST_PAUSE_MS, MAX_PAUSE_MS);
                listed.due_ms = Some(steady_ms + listed.pause_ms.max(rest_ms));
                if took_ms.is_some() {
                    listed.note_found(steady_ms, now_ms);
                }
            }
        }
    }

    /// Replaces what is known about the positions that were `examined` by what was `found` there.
    pub(crate) fn replace(
        &self,
        examined: &Range<Position>,
        found: &[DamagedRange],
        segment_len: u64,
    ) {
        let mut state = self.state.lock();
        state.suspected.retain(|suspected| !covers(examined, suspected));
        state.scrub.deferred.retain(|deferred| !covers(examined, deferred));
        let is_examined = |listed: &mut Listed| overlap(&listed.range.positions, examined);
        let mut old: Vec<_> = state.listed.extract_if(.., is_examined).collect();
        let mut new = Vec::new();
        for range in found {
            match old.iter().position(|listed| listed.range == *range) {
                Some(at) => state.listed.push(old.swap_remove(at)),
                None => new.push(range.clone()),
            }
        }
        let is_changed = !old.is_empty() || !new.is_empty();
        let pause_ms = old.iter().map(|listed| listed.pause_ms).max().unwrap_or(0);
        for Listed { range: DamagedRange { positions, cause }, .. } in old {
            state.has_shrunk |= !found
                .iter()
                .any(|range| range.cause == cause && covers(&range.positions, &positions));
            let rest = [positions.start..examined.start, examined.end..positions.end];
            new.extend(rest.map(|positions| DamagedRange { positions, cause }));
        }
        for range in new.into_iter().filter(|range| !range.positions.is_empty()) {
            state.listed.push(Listed { pause_ms, ..Listed::new(range, Some(i64::MIN)) });
        }
        state.sort_and_limit(segment_len);
        if is_changed {
            self.notifier.notify_always();
        }
    }

    /// Forgets the ranges that begin where the log no longer has records.
    pub(crate) fn forget(&self, is_gone: impl Fn(Position) -> bool) {
        let mut state = self.state.lock();
        let count = state.listed.len();
        state.listed.retain(|listed| !is_gone(listed.range.positions.start));
        state.has_shrunk |= state.listed.len() < count;
    }

    /// Returns true if records have left the list since the last call.
    pub(crate) fn take_shrunk(&self) -> bool {
        std::mem::take(&mut self.state.lock().has_shrunk)
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.state.lock().saved.is_some()
    }

    /// Adds the ranges of the file that `read` returns, to be examined at `due_ms`.
    pub(crate) fn load(
        &self,
        read: impl FnOnce() -> Result<Vec<u8>>,
        due_ms: Option<i64>,
        segment_len: u64,
    ) -> Result<()> {
        let known = self.state.lock().saved.clone();
        let bytes = read()?;
        let (mut ranges, pass) = decode(&bytes).unwrap_or_default();
        let mut state = self.state.lock();
        // Another thread may have replaced the file meanwhile.
        if due_ms.is_some() && (state.saved != known || known.as_ref() == Some(&bytes)) {
            return Ok(());
        }
        // A writer may have a later pass by now.
        if let Some(pass) = pass.filter(|_| due_ms.is_none() || state.scrub.pass.is_none()) {
            state.scrub.remaining_bytes = sum_lengths(&pass.remaining);
            state.scrub.pass = Some(pass);
        }
        state.saved = Some(bytes);
        state.listed.retain(|listed| listed.due_ms.is_some());
        ranges.retain(|(positions, _)| {
            positions.start.get() / segment_len == (positions.end.get() - 1) / segment_len
                && !state.listed.iter().any(|listed| overlap(&listed.range.positions, positions))
        });
        for range in ranges {
            state.listed.push(Listed { due_ms, ..Listed::from_saved(range) });
        }
        state.sort_and_limit(segment_len);
        Ok(())
    }

    /// Returns the new content of the file, if that was loaded and is out of date.
    pub(crate) fn unsaved(&self) -> Option<Vec<u8>> {
        let state = self.state.lock();
        let ranges: Vec<_> = state.listed.iter().map(Listed::to_saved).collect();
        let pass = &state.scrub.pass;
        let is_empty = ranges.is_empty() && pass.is_none();
        let bytes =
            if is_empty { Vec::new() } else { envelope::encode(Kind::Damage, &(ranges, pass)) };
        if *state.saved.as_ref()? == bytes { None } else { Some(bytes) }
    }

    /// Calls `write` with the new content of the file, if that was loaded and has changed. Does
    /// nothing during another call.
    pub(crate) fn save(&self, write: impl FnOnce(&[u8]) -> Result<()>) -> Result<()> {
        if std::mem::replace(&mut self.state.lock().is_saving, true) {
            return Ok(());
        }
        let outcome = self.save_changes(write);
        self.state.lock().is_saving = false;
        outcome
    }

    fn save_changes(&self, write: impl FnOnce(&[u8]) -> Result<()>) -> Result<()> {
        if let Some(bytes) = self.unsaved() {
            write(&bytes)?;
            self.state.lock().saved = Some(bytes);
        }
        Ok(())
    }
}

impl State {
    fn find(&mut self, position: Position) -> Option<&mut Listed> {
        let at = self.listed.partition_point(|listed| listed.range.positions.end <= position);
        self.listed.get_mut(at).filter(|listed| listed.range.positions.contains(&position))
    }

    /// Leaves at most [`MAX_RANGES`], or one for each segment.
    fn sort_and_limit(&mut self, segment_len: u64) {
        self.listed.sort_by_key(|listed| listed.range.positions.start);
        let segment = |range: &DamagedRange| range.positions.start.get() / segment_len;
        let mut distance = 1;
        while self.listed.len() > MAX_RANGES && distance < 2 * segment_len {
            self.listed.dedup_by(|Listed { range: next, .. }, Listed { range, .. }| {
                let is_close = segment(range) == segment(next)
                    && next.positions.start - range.positions.end < distance;
                if is_close {
                    range.extend_over(next);
                }
                is_close
            });
            distance *= 2;
        }
    }
}

impl DamagedRange {
    pub(super) fn extend_over(&mut self, next: &Self) {
        self.positions.end = self.positions.end.max(next.positions.end);
        self.cause = self.cause.max(next.cause);
    }
}

fn covers(outer: &Range<Position>, inner: &Range<Position>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

pub(super) fn overlap<T: Ord>(one: &Range<T>, other: &Range<T>) -> bool {
    one.start < other.end && other.start < one.end
}

/// Decodes the file of the list (`FORMAT.md`, section 9).
///
/// # Errors
/// `Corrupt` or `Version`.
pub fn decode_damage(bytes: &[u8]) -> Result<(Vec<DamagedRange>, Option<Pass>)> {
    let (ranges, pass) = decode(bytes)?;
    Ok((ranges.into_iter().map(|saved| Listed::from_saved(saved).range).collect(), pass))
}

fn decode(bytes: &[u8]) -> Result<(Vec<SavedRange>, Option<Pass>)> {
    let (ranges, pass): (Vec<SavedRange>, Option<Pass>) = envelope::decode(Kind::Damage, bytes)?;
    check_order(ranges.iter().map(|(positions, _)| positions))?;
    check_order(pass.iter().flat_map(|pass| &pass.remaining))?;
    Ok((ranges, pass))
}

fn check_order<'a>(ranges: impl Iterator<Item = &'a Range<Position>>) -> Result<()> {
    let mut end = Position::ZERO;
    for positions in ranges {
        if positions.start < end || positions.is_empty() || positions.end > Position::MAX_STORED {
            return Err(Error::new(ErrorKind::Corrupt, "the list of damage has an invalid range"));
        }
        end = positions.end;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: u64, end: u64) -> DamagedRange {
        let positions = Position::new(start)..Position::new(end);
        DamagedRange { positions, cause: DamageCause::Unreadable }
    }

    #[test]
    fn the_encoding_is_pinned_and_checked() {
        let range = |start, end| (range(start, end).positions, SavedCause::Unreadable);
        let pass = |ranges: &[SavedRange]| Pass {
            begun_ms: 1,
            total_bytes: 9,
            remaining: ranges.iter().map(|(positions, _)| positions.clone()).collect(),
            skipped_bytes: 3,
            last_skipped_bytes: 4,
            completed_ms: Some(3),
        };
        let content = (vec![range(5, 300)], Some(pass(&[range(7, 8)])));
        let bytes = envelope::encode(Kind::Damage, &content);
        assert_eq!(bytes[4..15], [12, 1, 0, 0, 0, 15, 1, 5, 0xac, 2, 1]);
        assert_eq!(bytes[15..bytes.len() - 4], [1, 2, 9, 1, 7, 8, 3, 4, 1, 6]);
        assert_eq!(decode(&bytes).unwrap(), content);
        assert_eq!(envelope::encode(Kind::Damage, &SavedCause::UnreadableSince(3))[10..12], [2, 6]);
        for bad in [vec![range(5, 5)], vec![range(5, 9), range(8, 10)], vec![range(0, u64::MAX)]] {
            for content in [(Vec::new(), Some(pass(&bad))), (bad, None)] {
                assert!(decode_damage(&envelope::encode(Kind::Damage, &content)).is_err());
            }
        }
    }

    #[test]
    fn a_full_list_loses_detail_but_no_damage() {
        let list = DamageList::default();
        let found: Vec<_> = (0..3000).map(|at| range(at * 100, at * 100 + 1 + at % 90)).collect();
        list.replace(&range(0, 300_000).positions, &found, 1000);
        assert!(list.ranges().len() <= MAX_RANGES);
        for DamagedRange { positions, .. } in found {
            let listed = list.find(positions.start).unwrap().positions;
            assert!(covers(&listed, &positions));
            assert_eq!(listed.start.get() / 1000, listed.end.get() / 1000);
        }
    }
}
