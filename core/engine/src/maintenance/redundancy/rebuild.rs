//! Builds the mirrors and parities that are missing or misplaced, and removes surplus ones.
//!
//! The work follows from the files that exist, so it continues after a restart without having been
//! saved. Mirrors are copied at the same time if they share neither a source nor a target, and
//! parities if they have different targets. A move rebuilds a member of a group from all its disks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

use super::layout::Layout;
use super::new_mirror::NewMirror;
use super::repair::heal_from_mirrors;
use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::engine::Engine;
use crate::engine::losses::lost_gaps;
use crate::engine::stand_ins::review_directories;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::parity::BLOCK_BYTES;
use crate::files::segment::{Mirror, Segment};
use crate::log::{
    LogState, MirrorGuard, NewParity, ParityFlush, Room, best_target, create_mirror,
    no_room_for_copy, update_mirrors,
};
use crate::maintenance::heal::heal_ranges;
use crate::options::Role;

/// How long the copies in an offline directory are waited for, in milliseconds. A disk that is only
/// attached again returns within this time.
const GRACE_MS: i64 = 60_000;

/// The most mirrors that one plan removes, so that other work continues.
const MAX_REMOVALS: usize = 64;

/// How many planned mirrors are searched for one whose disks are idle.
const LOOKAHEAD: usize = 64;

/// The state of that work. Only the mover's step uses it.
#[derive(Debug, Default)]
pub(crate) struct Rebuild {
    /// What has to be built, the most urgent first.
    planned: VecDeque<Planned>,
    /// The mirrors that are being built.
    copies: Vec<NewMirror>,
    /// Likewise the parities. They wait while there are such mirrors.
    parities: Vec<NewParity>,
    /// The steady time at which each offline directory was first seen so.
    offline_since_ms: BTreeMap<u64, i64>,
    /// The directories whose segments have found no disk for a mirror since the last plan.
    refused: BTreeSet<u64>,
    /// The directories that have failed to take one since the last retry.
    failed_targets: Vec<u64>,
    /// The segments that have failed since then.
    failed_segments: BTreeSet<Position>,
    /// The starts of the groups that have. Their members get mirrors instead.
    failed_groups: BTreeSet<Position>,
    /// The last of these failures.
    failure: Option<Error>,
    has_surplus: bool,
}

#[derive(Clone, Debug)]
enum Planned {
    /// The mirror of the segment with this base.
    Mirror(Position),
    /// The parity of the segments with these positions.
    Parity(Range<Position>),
    /// Likewise, for segments that have mirrors. It only saves space.
    Saving(Range<Position>),
}

/// What others may know about that work.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// True while mirrors are built or removed.
    pub(crate) is_busy: bool,
    /// Why segments stay unprotected.
    pub(crate) blocked: Option<Error>,
    /// The steady time at which segments were first found unprotected, and the most bytes since.
    pub(super) began: Option<(i64, u64)>,
}

impl Rebuild {
    /// Finds out what has to be done, and does what needs no copy. With `retries`, it includes what
    /// has failed.
    pub(crate) fn plan(&mut self, engine: &Engine, retries: bool) {
        let Ok(change) = engine.directories.begin_change() else { return };
        let has_returned = review_directories(engine, &change);
        drop(change);
        if engine.log.status.is(LogState::EndMissing) || engine.log.status.is(LogState::Poisoned) {
            *self = Self::default();
            return;
        }
        self.refused.clear();
        if retries {
            self.failed_targets.clear();
            self.failed_segments.clear();
            self.failed_groups.clear();
            self.failure = None;
        }
        // It may have the file of a segment whose only mirror was removed while it was away.
        if has_returned
            && !lost_gaps(engine).is_empty()
            && let Err(error) = heal_ranges(engine, &lost_gaps(engine), &[], None)
        {
            log::debug!("cannot use the files of a directory that is back: {error}");
        }
        heal_from_mirrors(engine, retries);
        if let Err(error) = update_mirrors(&engine.log) {
            self.failure = Some(error);
        }
        let layout = Layout::of(engine);
        let now_ms = engine.clock.steady_ms();
        // Nobody expects a draining directory back.
        let is_awaited = |row: &Directory| !row.is_online() && row.role != Role::Draining;
        self.offline_since_ms.retain(|id, _| layout.rows.get(id).is_some_and(is_awaited));
        for row in layout.rows.values().filter(|row| is_awaited(row)) {
            self.offline_since_ms.entry(row.id).or_insert(now_ms);
        }
        self.select(engine, &layout);
        self.has_surplus = self.remove_surplus(engine, &layout);
        if let Err(error) = void_drained(engine, &layout) {
            self.failure = Some(error);
        }
    }

    /// Plans what protects segments, newest first, and then what only saves space.
    fn select(&mut self, engine: &Engine, layout: &Layout) {
        let is_waiting = self.awaited(engine).is_some();
        let mut groups = if is_waiting { Vec::new() } else { new_groups(engine, layout) };
        groups.retain(|group| !self.failed_groups.contains(&group.start));
        let mut urgent = BTreeSet::new();
        self.planned.clear();
        for segment in layout.durable().iter().rev() {
            // New records cannot wait, and no directory returns with them.
            let is_due = !is_waiting || layout.flushed < segment.end();
            let base = segment.base();
            if !is_due || !layout.needs_mirror(segment) || self.failed_segments.contains(&base) {
                continue;
            }
            match groups.get(groups.partition_point(|group| group.end <= base)) {
                Some(group) if group.contains(&base) => {
                    if urgent.insert(group.start) {
                        self.planned.push_back(Planned::Parity(group.clone()));
                    }
                }
                _ => self.planned.push_back(Planned::Mirror(base)),
            }
        }
        groups.retain(|group| !urgent.contains(&group.start));
        self.planned.extend(groups.into_iter().map(Planned::Saving));
    }

    /// Leaves the parities that only save space to a later plan.
    pub(crate) fn postpone_savings(&mut self) {
        self.planned.retain(|planned| !matches!(planned, Planned::Saving(_)));
    }

    /// Returns the id of an offline directory whose grace period has not ended.
    pub(crate) fn awaited(&self, engine: &Engine) -> Option<u64> {
        let now_ms = engine.clock.steady_ms();
        let mut offline = self.offline_since_ms.iter();
        offline.find(|(_, since_ms)| now_ms < **since_ms + GRACE_MS).map(|(id, _)| *id)
    }

    /// Returns true if it has removed any.
    fn remove_surplus(&mut self, engine: &Engine, layout: &Layout) -> bool {
        let log = &engine.log;
        let drives = engine.directories.drives();
        let mut count = 0;
        for mirror in layout.segments.mirrors().iter().filter(|mirror| mirror.is_first()) {
            let file = &mirror.file;
            let is_expired = mirror.has_expired(log.start());
            let is_needed = log.damage.may_have_any_in(&mirror.span);
            if count < MAX_REMOVALS
                && (is_expired || layout.is_surplus(mirror) && !is_needed)
                && drives.is_ready(file.directory())
                && drives.is_writable(file.directory())
            {
                // A probe may have made it a stand-in meanwhile.
                let Ok(_change) = engine.directories.begin_change() else { break };
                if log.snapshot().depends_on(mirror) {
                    continue;
                }
                match MirrorGuard::new(log).remove(mirror) {
                    Ok(()) => count += 1,
                    Err(error) => self.failure = Some(error),
                }
            }
        }
        count > 0
    }

    /// Returns true if the next step has something to do.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_copying() || self.has_surplus
    }

    pub(crate) fn is_copying(&self) -> bool {
        !self.copies.is_empty() || !self.parities.is_empty() || !self.planned.is_empty()
    }

    /// Records that a segment has found no disk for its copy.
    pub(crate) fn note_no_room(&mut self) {
        self.failure = Some(no_room_for_copy());
    }

    /// Writes up to `max_bytes` to each file, and returns their sum. Returns `None` if nothing is
    /// planned.
    pub(crate) fn step(&mut self, engine: &Engine, max_bytes: u64) -> Option<u64> {
        self.begin(engine);
        let bytes = if !self.copies.is_empty() {
            Some(self.continue_mirrors(engine, max_bytes))
        } else if !self.parities.is_empty() {
            Some(self.continue_parities(engine, max_bytes))
        } else {
            None
        };
        if let Err(error) = MirrorGuard::new(&engine.log).save_flaws() {
            self.failure = Some(error);
        }
        bytes
    }

    /// Old mirrors may be left, and the next file needs the current usage of the disks.
    fn note_end_of_file(&mut self, engine: &Engine) {
        self.has_surplus = true;
        engine.probe();
    }

    fn continue_mirrors(&mut self, engine: &Engine, max_bytes: u64) -> u64 {
        let copies = mem::take(&mut self.copies);
        let count = copies.len();
        let flushed = engine.log.flushed();
        // The newest records do not share the rate with old ones.
        let is_urgent = |copy: &NewMirror| flushed < copy.source.end();
        let has_urgent = copies.iter().any(is_urgent);
        let (due, mut left): (Vec<_>, Vec<_>) =
            copies.into_iter().partition(|copy| !has_urgent || is_urgent(copy));
        let mut started = Vec::new();
        for mut copy in due {
            let outcome = copy.start(engine, max_bytes);
            started.push((copy, outcome));
        }
        let mut bytes = 0;
        for (mut copy, outcome) in started {
            let from = copy.mirror.copied;
            let outcome = outcome.and_then(|end| copy.wait(engine, end));
            bytes += max_bytes.min(flushed.min(copy.source.end()).since(from));
            match outcome {
                Ok(false) => left.push(copy),
                Ok(true) => self.end_mirror(engine, copy, Ok(())),
                Err(error) => self.end_mirror(engine, copy, Err(error)),
            }
        }
        if left.len() < count {
            self.note_end_of_file(engine);
        }
        self.copies = left;
        bytes
    }

    /// Installs a mirror, or closes it if the `outcome` of its last step is an error.
    fn end_mirror(&mut self, engine: &Engine, copy: NewMirror, outcome: Result<()>) {
        let base = copy.source.base();
        let target = copy.mirror.directory;
        let outcome = match outcome {
            Ok(()) => copy.finish(engine),
            Err(error) => {
                engine.directories.drives().close_unnamed(target, copy.mirror.file);
                Err(error)
            }
        };
        if let Err(error) = outcome
            && engine.log.start() <= base
        {
            log::warn!("cannot build the mirror of the segment at {base}: {error}");
            if error.kind() == ErrorKind::Full {
                self.failed_targets.push(target);
            } else {
                self.failed_segments.insert(base);
            }
            self.failure = Some(error);
        }
    }

    fn continue_parities(&mut self, engine: &Engine, max_bytes: u64) -> u64 {
        let log = &engine.log;
        let count = self.parities.len();
        let mut bytes = 0;
        let mut started = Vec::new();
        for mut parity in mem::take(&mut self.parities) {
            let from = parity.written;
            let flush = start_parity_step(engine, &mut parity, max_bytes);
            bytes += parity.written - from;
            started.push((parity, flush));
        }
        for (parity, flush) in started {
            match flush.and_then(|flush| finish_parity_step(engine, &parity, flush)) {
                Ok(false) => {
                    self.parities.push(parity);
                    continue;
                }
                Err(error) if !parity.is_outdated(log) => {
                    self.fail_group(parity.group.start, error)
                }
                _ => {}
            }
            parity.close(log);
        }
        if self.parities.len() < count {
            self.note_end_of_file(engine);
        }
        bytes
    }

    fn fail_group(&mut self, start: Position, error: Error) {
        log::debug!("cannot build the parity of the segments from {start} on yet: {error}");
        self.failed_groups.insert(start);
        self.failure = Some(error);
        // The next plan has their mirrors.
        self.has_surplus = true;
    }

    /// Creates the files for what is planned next, is still needed, and can be written now.
    fn begin(&mut self, engine: &Engine) {
        if self.planned.is_empty() {
            return;
        }
        let layout = Layout::of(engine);
        let mut at = 0;
        while at < LOOKAHEAD.min(self.planned.len()) {
            let is_done = match self.planned[at].clone() {
                Planned::Mirror(base) => self.try_mirror(engine, &layout, base),
                _ if !self.copies.is_empty() => return,
                Planned::Parity(group) | Planned::Saving(group) => {
                    self.try_parity(engine, &layout, group)
                }
            };
            if is_done {
                self.planned.remove(at);
            } else {
                at += 1;
            }
        }
    }

    /// Begins the mirror of the segment at `base`, if needed. Returns false if it has to wait.
    fn try_mirror(&mut self, engine: &Engine, layout: &Layout, base: Position) -> bool {
        let source = layout.segments.find(base).filter(|one| layout.needs_mirror(one));
        let Some(source) = source else { return true };
        if self.must_wait(engine, layout, source) {
            return false;
        }
        let copy = self.begin_mirror(engine, layout, source);
        self.copies.extend(copy);
        true
    }

    /// Returns true if the mirror of `source` would compete with the running ones for a disk,
    /// or for room.
    fn must_wait(&self, engine: &Engine, layout: &Layout, source: &Arc<Segment>) -> bool {
        let copies = &self.copies;
        let room = room_for(layout, source);
        if copies.is_empty() || room == Room::Any {
            return copies.iter().any(|copy| copy.source.base() == source.base());
        }
        let disk_of = |id| layout.rows.get(&id).map(Directory::disk);
        let reads_it = |copy: &NewMirror| {
            copy.source.base() == source.base()
                || disk_of(copy.source.directory()) == disk_of(source.directory())
        };
        if copies.iter().any(reads_it) || check_capacity(engine, room, copies.len()).is_err() {
            return true;
        }
        let target = best_target(&engine.log, slice::from_ref(source), room, &self.failed_targets);
        target
            .is_none_or(|id| copies.iter().any(|one| disk_of(one.mirror.directory) == disk_of(id)))
    }

    fn begin_mirror(
        &mut self,
        engine: &Engine,
        layout: &Layout,
        source: &Arc<Segment>,
    ) -> Option<NewMirror> {
        if self.refused.contains(&source.directory()) {
            return None;
        }
        let rewrites = source.rewrites();
        let room = room_for(layout, source);
        let created = check_capacity(engine, room, 0)
            .and_then(|()| create_mirror(&engine.log, source, room, &self.failed_targets));
        let is_useless = |id| layout.is_protected(source) && layout.must_leave(id, source);
        match created {
            Ok(mirror) if is_useless(mirror.directory) => {
                engine.directories.drives().close_unnamed(mirror.directory, mirror.file);
                self.note_no_room();
            }
            Ok(mirror) => return Some(NewMirror::new(source, rewrites, mirror)),
            Err(error) => self.failure = Some(error),
        }
        self.refused.insert(source.directory());
        None
    }

    /// Like [`Rebuild::try_mirror`], for the parity of `group`.
    fn try_parity(&mut self, engine: &Engine, layout: &Layout, group: Range<Position>) -> bool {
        let members = layout.segments.overlapping(group.clone());
        let len: u64 = members.iter().map(|member| member.len_bytes()).sum();
        let is_settled = |mirror: &Arc<Mirror>| mirror.is_computed() && layout.is_settled(mirror);
        // The plan may be older than the last parity.
        if len < group.end - group.start
            || layout.segments.mirrors_in(&group).iter().any(is_settled)
        {
            return true;
        }
        let mirrored = members.iter().filter(|member| layout.best_mirror(member).is_some());
        let room = if mirrored.count() > 1 { Room::Any } else { Room::BelowForce };
        let mut avoided = self.failed_targets.clone();
        avoided.extend(layout.rows.keys().filter(|id| !layout.fits(members, **id)));
        if !self.parities.is_empty() {
            let disk_of = |id| layout.rows.get(&id).map(Directory::disk);
            let Some(target) = best_target(&engine.log, members, room, &avoided) else {
                return false;
            };
            let competes = |other: &NewParity| {
                disk_of(other.directory) == disk_of(target)
                    || other.group.start < group.end && group.start < other.group.end
            };
            let has_room = check_capacity(engine, Room::BelowForce, self.parities.len()).is_ok();
            if self.parities.iter().any(competes) || !has_room {
                return false;
            }
        }
        let created = check_capacity(engine, room, 0)
            .and_then(|()| NewParity::create(&engine.log, members, room, &avoided));
        match created {
            Ok(parity) => self.parities.push(parity),
            Err(error) => self.fail_group(group.start, error),
        }
        true
    }

    /// Returns why segments stay unprotected, if that is known.
    pub(crate) fn why_blocked(&self, engine: &Engine) -> Option<Error> {
        let registry = engine.directories.registry();
        if let Some(row) = self.awaited(engine).and_then(|id| registry.find(id)) {
            let text = "waiting a minute for the directory to return";
            return Some(Error::new(ErrorKind::Offline, text).at(&row.path));
        }
        self.failure.as_ref().map(Error::duplicate)
    }
}

/// Voids the mirrors of the draining directories that are offline, once none of them is needed.
fn void_drained(engine: &Engine, layout: &Layout) -> Result<()> {
    let log = &engine.log;
    for row in layout.rows.values().filter(|row| row.role == Role::Draining && !row.is_online()) {
        let _change = engine.directories.begin_change()?;
        let snapshot = log.snapshot();
        let mut mirrors = snapshot.mirrors().iter().filter(|one| one.file.directory() == row.id);
        let is_needed = |mirror: &Arc<Mirror>| {
            !layout.is_surplus(mirror)
                || snapshot.depends_on(mirror)
                || log.damage.may_have_any_in(&mirror.span)
        };
        if snapshot.has_mirror_in(row.id) && !mirrors.any(is_needed) {
            MirrorGuard::new(log).void_directory(row.id)?;
        }
    }
    Ok(())
}

/// Returns the groups that should get a parity now.
fn new_groups(engine: &Engine, layout: &Layout) -> Vec<Range<Position>> {
    let log = &engine.log;
    let Some(last) = layout.segments.last() else { return Vec::new() };
    // Records that are not acknowledged may still be truncated.
    let end = layout.flushed.min(log.acknowledged_end()).min(last.base());
    layout.new_groups(end, |one| !log.damage.may_have_any_in(&(one.base()..one.end())))
}

/// Checks the next bytes of the members, writes their parity, and starts its flush. Returns `None`
/// if the parity is outdated.
fn start_parity_step(
    engine: &Engine,
    parity: &mut NewParity,
    max_bytes: u64,
) -> Result<Option<ParityFlush>> {
    let log = &engine.log;
    if parity.is_outdated(log) {
        return Ok(None);
    }
    let end = (parity.written + max_bytes).next_multiple_of(BLOCK_BYTES).min(parity.end());
    // It would preserve damage, and the mirrors that could heal that are deleted afterwards.
    parity.examine_to(log, end)?;
    if log.damage.may_have_any_in(&parity.group) {
        return Ok(None);
    }
    parity.write_to(log, end).map(Some)
}

/// Waits for that `flush`. Returns true once the parity is installed or outdated.
fn finish_parity_step(
    engine: &Engine,
    parity: &NewParity,
    flush: Option<ParityFlush>,
) -> Result<bool> {
    let Some(flush) = flush else { return Ok(true) };
    flush.wait()?;
    if parity.written < parity.end() {
        return Ok(false);
    }
    parity.install(&engine.log).map(|()| true)
}

fn room_for(layout: &Layout, source: &Segment) -> Room {
    if layout.flushed < source.end() { Room::Any } else { Room::BelowForce }
}

/// Fails with `Full` if an old segment's mirror would make the capacity force a deletion, once so
/// many `running` ones are complete.
fn check_capacity(engine: &Engine, room: Room, running: usize) -> Result<()> {
    let capacity = engine.directories.all().iter().find_map(|row| row.capacity);
    let segments = running as u64 + 1;
    if room == Room::Any || capacity.is_none_or(|used| used.has_room(&engine.policy(), segments)) {
        return Ok(());
    }
    let error = Error::new(ErrorKind::Full, "the capacity has no room for a mirror");
    Err(error.with_advice("raise it, or delete segments"))
}
