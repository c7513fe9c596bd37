//! Makes room for writes that find none.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::base::offsets::Position;
use crate::directory::BoundedRoot;
use crate::directory::retention::{Capacity, Directory, SegmentDecision};
use crate::disk::lacks_space;
use crate::engine::Engine;
use crate::engine::background::charged_bytes;
use crate::error::{Error, ErrorKind, Result};
use crate::maintenance::cleaner::Cleaner;
use crate::maintenance::cleaner::missing::MissingArchive;
use crate::maintenance::cleaner::state::Counts;

/// How often a waiting writer checks whether it has to give up.
const SLICE: Duration = Duration::from_millis(100);

/// Slices that a writer waits for one step of cleaning, which may have to flush the log first.
const MAX_SLICES: u32 = 300;

/// Slices that it waits while a directory is offline, on whose disk cleaning may hang.
const MAX_SLICES_OFFLINE: u32 = 9;

impl Cleaner {
    /// Calls `write`. While it fails for lack of space, lets cleaning free some and calls it again.
    /// Requires: it can be repeated after an error, and the caller holds no lock of the engine or
    /// of a [`Hold`](crate::maintenance::cleaner::Hold).
    ///
    /// # Errors
    /// Those of `write`. It only fails with `Full` if a round of cleaning that began after the call
    /// has found nothing to delete, or if cleaning fails or hangs. The message names the reason.
    #[inline]
    pub fn with_room<T>(&self, mut write: impl FnMut() -> Result<T>) -> Result<T> {
        match write() {
            Err(error) if error.kind() == ErrorKind::Full => self.make_room(error, &mut write),
            outcome => outcome,
        }
    }

    #[cold]
    fn make_room<T>(&self, error: Error, write: &mut dyn FnMut() -> Result<T>) -> Result<T> {
        let shortage = self.engine.directories.shortage();
        if lacks_space(&error) {
            if self.engine.directories.writing_disks() == 0 {
                self.engine.adopt_returned();
            }
            self.engine.probe();
        }
        // Another program may have freed space since the thresholds were exceeded. If the system
        // has refused a write although space is not short, as for a quota, nothing can help.
        let mut can_free = error.raw_os_error().is_none() || shortage.is_short();
        let mut outcome = if can_free && lacks_space(&error) { write() } else { Err(error) };
        let mut was_room_found = false;
        while can_free
            && let Err(error) = &outcome
            && lacks_space(error)
        {
            let was_full = self.engine.directories.is_full();
            can_free = self.clean_once();
            // A round that has found room deletes nothing, although that room may not last.
            let has_found_room = !can_free && was_full && !self.engine.directories.is_full();
            let had_found_room = std::mem::replace(&mut was_room_found, has_found_room);
            can_free |= has_found_room && !had_found_room;
            self.engine.probe();
            outcome = write();
        }
        outcome.map_err(|error| {
            self.engine.count_refusal(&error);
            if lacks_space(&error) { self.explain(error) } else { error }
        })
    }

    /// Handles the `error` of a write that would take the store to `needed` bytes, which is beyond
    /// its capacity. Lets cleaning make room, unless even the deletion of all that nothing holds
    /// would leave none for appends, and calls `write` after each step. Requires: as for
    /// [`Cleaner::with_room`].
    ///
    /// # Errors
    /// The last one of `write`, or `error`.
    pub fn make_capacity<T>(
        &self,
        needed: u64,
        error: Error,
        write: &mut dyn FnMut() -> Result<T>,
    ) -> Result<T> {
        let engine = &self.engine;
        let policy = engine.policy();
        let now_ms = engine.clock.now_ms();
        let plan = self.plan_for(&policy, now_ms, false, Position::MAX_STORED, &|| {
            self.fixed(&self.holders())
        });
        let deletable: u64 = plan.deleted().iter().map(|decision| decision.allocated_bytes).sum();
        let least = Capacity {
            used_bytes: needed.saturating_sub(deletable),
            segment_len: engine.directories.segment_limit(),
            ..Capacity::default()
        };
        if policy.capacity == 0 || least.refuses(&policy) {
            return Err(error);
        }
        let bytes = needed.saturating_sub(charged_bytes(engine));
        let claimed = &engine.directories.shortage().claimed_bytes;
        claimed.fetch_add(bytes, Ordering::Relaxed);
        let mut outcome = Err(error);
        let mut can_free = true;
        while can_free && outcome.as_ref().is_err_and(lacks_space) {
            engine.probe();
            can_free = self.clean_once();
            outcome = write();
        }
        claimed.fetch_sub(bytes, Ordering::Relaxed);
        engine.probe();
        outcome
    }

    /// Deletes the oldest segment to make room for the one at `base`, which is being healed.
    /// Returns false if the policy forbids that, or if deleting all earlier ones would not help.
    pub(crate) fn delete_for(&self, base: Position) -> Result<bool> {
        let engine = &self.engine;
        let mut schedule = self.deleting.lock();
        // Checked under the lock: `close` waits for it.
        engine.check_open()?;
        let policy = engine.policy();
        let may_force = policy.may_force() && !self.has_stopped_forcing();
        if !may_force || self.check_leading().is_err() || MissingArchive::find(engine).is_some() {
            return Ok(false);
        }
        let now_ms = engine.clock.now_ms();
        let (plan, _) = self.plan_with_holds(&policy, now_ms, false, base);
        let end = plan.start.unwrap_or_default().min(base);
        let Some(first) = plan.deleted().first() else { return Ok(false) };
        if end <= first.base || end < first.group_end || !has_room_without(engine, end) {
            return Ok(false);
        }
        schedule.restart();
        let text = "its space is needed to restore a newer segment".to_owned();
        let deleted = self.delete_forced(&SegmentDecision { text, ..first.clone() }, now_ms)?;
        Ok(!deleted.is_empty())
    }

    /// Has cleaning do one step. Returns false if it can free nothing.
    fn clean_once(&self) -> bool {
        let shortage = self.engine.directories.shortage();
        // Cleaning could not save the start of the log.
        if !shortage.is_short() || BoundedRoot::check(&self.engine.directories).is_err() {
            return false;
        }
        let before = self.progress.counts();
        shortage.request_round();
        if self.engine.options.background {
            self.wait_for_step(&before);
        } else if let Err(error) = self.step(self.engine.clock.now_ms()) {
            log::debug!("cannot free space for a write: {error}");
        }
        self.progress.counts().steps > before.steps
    }

    fn wait_for_step(&self, before: &Counts) {
        for slice in 1..=MAX_SLICES {
            if self.progress.wait(before, SLICE) || self.engine.is_closed() {
                return;
            }
            let directories = &self.engine.directories;
            let is_online = directories.all().iter().all(Directory::is_online)
                && directories.drives().root_failure().is_none();
            if !is_online && slice >= MAX_SLICES_OFFLINE {
                return;
            }
        }
    }

    /// Adds to an error for lack of space why cleaning frees none.
    #[must_use]
    pub fn explain(&self, error: Error) -> Error {
        let Counts { obstacle, failure, .. } = self.progress.counts();
        if !self.engine.directories.shortage().is_short() {
            return error;
        }
        if let Some(failure) = self.engine.directories.drives().root_failure() {
            return error.with_advice(&format!("cleaning needs the root: {failure}"));
        }
        if let Some(failure) = failure {
            return error.with_advice(&format!("cleaning fails: {failure}"));
        }
        let error = match self.describe_unfreed() {
            Some(unfreed) => error.with_advice(&unfreed),
            None => error,
        };
        let Some(reason) = obstacle else { return error };
        let Some(way_out) = reason.way_out() else { return error };
        error.with_advice(&format!("the oldest segment is {reason}; {way_out}"))
    }
}

/// Returns true if another segment would fit after those before `end` were deleted.
fn has_room_without(engine: &Engine, end: Position) -> bool {
    let directories = &engine.directories;
    let mut all = directories.all();
    let snapshot = engine.log.snapshot();
    for segment in snapshot.segments().iter().take_while(|segment| segment.end() <= end) {
        let bytes = segment.allocated_bytes();
        let owner = all.iter().find(|row| row.id == segment.directory()).cloned();
        for row in &mut all {
            if let Some(capacity) = &mut row.capacity {
                capacity.used_bytes = capacity.used_bytes.saturating_sub(bytes);
            }
            let is_affected = owner.as_ref().is_some_and(|owner| owner.shares_disk(row));
            if is_affected && row.usage_override.is_none() {
                row.usage = row.usage.map(|usage| usage.freed(bytes));
            }
        }
    }
    let capacity = all.iter().find_map(|row| row.capacity);
    capacity.is_none_or(|used| used.has_room(&directories.policy(), 1))
        && all.iter().any(|row| row.is_writer() && row.has_room(directories.segment_limit()))
}
