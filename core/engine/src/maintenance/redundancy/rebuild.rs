//! Builds the mirrors that are missing or misplaced, and removes those that are not needed.
//!
//! The work follows from the files that exist, so it continues after a restart without having been
//! saved. A segment whose mirror stands in for it is rebuilt by an ordinary move.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::layout::Layout;
use super::repair::heal_from_mirrors;
use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::engine::stand_ins::review_directories;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::log::{
    LogState, MirrorGuard, OpenMirror, Room, adopt_mirror, copy_to_mirror, create_mirror, examine,
    update_mirrors,
};

/// How long the copies in an offline directory are waited for, in milliseconds. A disk that is only
/// attached again returns within this time.
const GRACE_MS: i64 = 60_000;

/// The most mirrors that one plan removes, so that other work continues.
const MAX_REMOVALS: usize = 64;

/// The state of that work. Only the mover's step uses it.
#[derive(Debug, Default)]
pub(crate) struct Rebuild {
    /// The bases of the segments that need a mirror, newest first.
    planned: VecDeque<Position>,
    copy: Option<NewMirror>,
    /// The steady time at which each offline directory was first seen so.
    offline_since_ms: BTreeMap<u64, i64>,
    /// The directories whose segments have found no disk for a mirror since the last plan.
    refused: BTreeSet<u64>,
    /// The directories that have failed to take one since the last retry.
    failed_targets: Vec<u64>,
    /// The segments that have failed since then.
    failed_segments: BTreeSet<Position>,
    /// The last of these failures.
    failure: Option<Error>,
    has_surplus: bool,
}

/// A mirror that is being built.
#[derive(Debug)]
struct NewMirror {
    source: Arc<Segment>,
    /// The [`Segment::rewrites`] of the source when the copy began.
    rewrites: u64,
    mirror: OpenMirror,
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
        review_directories(engine, &change);
        drop(change);
        if engine.log.status.is(LogState::EndMissing) || engine.log.status.is(LogState::Poisoned) {
            *self = Self::default();
            return;
        }
        self.refused.clear();
        if retries {
            self.failed_targets.clear();
            self.failed_segments.clear();
            self.failure = None;
        }
        heal_from_mirrors(engine, retries);
        if let Err(error) = update_mirrors(&engine.log) {
            self.failure = Some(error);
        }
        let layout = Layout::of(engine);
        let now_ms = engine.clock.steady_ms();
        self.offline_since_ms
            .retain(|id, _| layout.rows.get(id).is_some_and(|row| !row.is_online()));
        for row in layout.rows.values().filter(|row| !row.is_online()) {
            self.offline_since_ms.entry(row.id).or_insert(now_ms);
        }
        let is_waiting = self.awaited(engine).is_some();
        self.planned.clear();
        for segment in layout.durable().iter().rev() {
            // New records cannot wait, and no directory returns with them.
            let is_due = !is_waiting || layout.flushed < segment.end();
            let base = segment.base();
            if is_due && layout.needs_mirror(segment) && !self.failed_segments.contains(&base) {
                self.planned.push_back(base);
            }
        }
        self.remove_surplus(engine, &layout);
    }

    /// Returns the id of an offline directory whose grace period has not ended.
    pub(crate) fn awaited(&self, engine: &Engine) -> Option<u64> {
        let now_ms = engine.clock.steady_ms();
        let mut offline = self.offline_since_ms.iter();
        offline.find(|(_, since_ms)| now_ms < **since_ms + GRACE_MS).map(|(id, _)| *id)
    }

    fn remove_surplus(&mut self, engine: &Engine, layout: &Layout) {
        let log = &engine.log;
        let drives = engine.directories.drives();
        let mut count = 0;
        for mirror in layout.segments.mirrors() {
            let file = &mirror.file;
            let is_expired = file.end() <= log.start();
            let is_needed = log.damage.may_have_any_in(&(file.base()..file.end()));
            if count < MAX_REMOVALS
                && (is_expired || layout.is_surplus(mirror) && !is_needed)
                && drives.is_ready(file.directory())
                && drives.is_writable(file.directory())
            {
                match MirrorGuard::new(log).remove(mirror) {
                    Ok(()) => count += 1,
                    Err(error) => self.failure = Some(error),
                }
            }
        }
        self.has_surplus = count > 0;
    }

    /// Returns true if the next step has something to do.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_copying() || self.has_surplus
    }

    pub(crate) fn is_copying(&self) -> bool {
        self.copy.is_some() || !self.planned.is_empty()
    }

    /// Records that segments cannot be copied from their mirrors.
    pub(crate) fn note_no_room(&mut self) {
        let error = Error::new(ErrorKind::Full, "no other disk has room for a second copy");
        self.failure = Some(error.with_advice("add a directory on another disk"));
    }

    /// Copies up to `max_bytes`, and returns their number. Returns `None` if nothing is planned.
    pub(crate) fn step(&mut self, engine: &Engine, max_bytes: u64) -> Option<u64> {
        let mut copy = self.copy.take().or_else(|| self.begin(engine))?;
        let base = copy.source.base();
        let target = copy.mirror.directory;
        let from = copy.mirror.copied;
        let outcome = match copy.advance(engine, max_bytes) {
            Ok(false) => {
                let bytes = copy.mirror.copied - from;
                self.copy = Some(copy);
                return Some(bytes);
            }
            Ok(true) => copy.finish(engine),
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
        // Its old mirror may be left, and the next one needs the current usage of the disks.
        self.has_surplus = true;
        engine.probe();
        Some(max_bytes.min(engine.log.flushed().since(from)).min(engine.directories.segment_len()))
    }

    /// Creates the file for the next mirror that is still needed.
    fn begin(&mut self, engine: &Engine) -> Option<NewMirror> {
        let layout = Layout::of(engine);
        while let Some(base) = self.planned.pop_front() {
            let Some(source) = layout.segments.find(base) else { continue };
            if !layout.needs_mirror(source) || self.refused.contains(&source.directory()) {
                continue;
            }
            let rewrites = source.rewrites();
            let room = if layout.flushed < source.end() { Room::Any } else { Room::BelowForce };
            let created = check_capacity(engine, room)
                .and_then(|()| create_mirror(&engine.log, source, room, &self.failed_targets));
            let is_useless = |id| layout.is_protected(source) && layout.must_leave(id, source);
            match created {
                Ok(mirror) if is_useless(mirror.directory) => {
                    engine.directories.drives().close_unnamed(mirror.directory, mirror.file);
                    self.refused.insert(source.directory());
                    self.note_no_room();
                }
                Ok(mirror) => {
                    return Some(NewMirror { source: Arc::clone(source), rewrites, mirror });
                }
                Err(error) => {
                    self.refused.insert(source.directory());
                    self.failure = Some(error);
                }
            }
        }
        None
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

/// Fails with `Full` if an old segment's mirror would make the capacity force a deletion.
fn check_capacity(engine: &Engine, room: Room) -> Result<()> {
    let capacity = engine.directories.all().iter().find_map(|row| row.capacity);
    if room == Room::Any || capacity.is_none_or(|used| used.has_room(&engine.policy())) {
        return Ok(());
    }
    let error = Error::new(ErrorKind::Full, "the capacity has no room for a mirror");
    Err(error.with_advice("raise it, or delete segments"))
}

impl NewMirror {
    /// Checks and copies the next bytes. Returns true once it has all that are durable.
    fn advance(&mut self, engine: &Engine, max_bytes: u64) -> Result<bool> {
        let log = &engine.log;
        let durable_end = log.flushed().min(self.source.end());
        let from = self.mirror.copied;
        if self.source.is_moved() || durable_end <= from {
            return Ok(true);
        }
        let used_end = self.source.base() + self.source.allocated_bytes().max(max_bytes);
        // The rest of a segment that has ended early is a hole, which takes no time.
        let end = if used_end <= from { durable_end } else { durable_end.min(from + max_bytes) };
        // Damage is listed now, while an old mirror may still heal it.
        if from < log.visible().end() && log.snapshot().prefix_at(from).is_none() {
            examine(log, from..end, &mut |_| {})?;
        }
        copy_to_mirror(log, &self.source, &mut self.mirror, end)?;
        Ok(end == durable_end)
    }

    fn finish(self, engine: &Engine) -> Result<()> {
        let log = &engine.log;
        let Self { source, rewrites, mirror } = self;
        if log.damage.may_have_any_in(&(source.base()..source.end())) {
            heal_from_mirrors(engine, false);
        }
        // If that has changed the segment, the next plan begins again.
        adopt_mirror(log, &source, rewrites, mirror).map(drop)
    }
}
