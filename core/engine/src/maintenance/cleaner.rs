//! Cleaning: deletes segments from the front of the log, one at a time and off the append path.
//!
//! The probe step measures the disks, and [`retention`](crate::directory::retention) decides which
//! segments to delete. For each of them, the clean step flushes and indexes its records, advances
//! `start`, saves the watermarks, and only then removes the file.
//!
//! **What frees space never waits for space or for a timer.** `rounds` starts cleaning when it can
//! help, and [`Cleaner::with_room`] refuses a write only after a round has found nothing to delete.
//! Records that free space are written by [`Engine::write_ending`], and metadata with the reserve.

mod fit;
mod forced;
mod forecast;
mod gain;
mod key_files;
mod missing;
mod moves;
mod reserve;
mod room;
mod rounds;
mod state;

use std::cell::OnceCell;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::base::clock_steps::ClockStep;
use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::directory::retention::{
    CleanPlan, ClockJump, Directory, Holder, Reason, Round, SegmentDecision, SegmentInfo, dates,
    is_jump,
};
use crate::disk::lacks_space;
use crate::engine::Engine;
use crate::engine::background::{Checkpointer, persist_below, spread_ends};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Segment, SegmentList, is_dated_by_index, last_store_ms};
use crate::log::Purpose;
use crate::maintenance::cleaner::state::{Progress, Schedule};
use crate::options::{Options, millis};

pub use forecast::Release;
pub use gain::{Movable, Occupancy, Oldest, VacateRequest};
pub use key_files::{
    check_room_for_key_files, check_room_to_drain_key_files, drain_key_file, has_key_files,
    look_for_stray_key_files, remove_moved_keys,
};
pub(crate) use key_files::{forget_key_files, remove_key_files};
pub use moves::date_record;
pub use rounds::clean_step;
pub use state::DeletedSegment;

/// A smaller change of the clock is not a step yet, in milliseconds.
const MIN_STEP_MS: u64 = 100;

/// A smaller step is not logged, in milliseconds.
const LOGGED_STEP_MS: u64 = 60_000;

/// Something above the engine that has a say in which segments are deleted: it needs their records,
/// or it agrees on deletions with other stores. No method may clean or trim the log.
pub trait Hold: Send + Sync {
    /// Returns the positions from which records are needed.
    fn holders(&self) -> Vec<Holder>;

    /// Called every `clean_interval`, also if there is nothing to delete. A hold that reads the log
    /// to find its records catches up here, so that it never has to read much.
    fn catch_up(&self) {}

    /// Called before the records before `end` are deleted, and before the space that this frees is
    /// measured. It may be called twice. The hold may append.
    fn expect_deletion(&self, _end: Position) {}

    /// Saves what must outlive the records before `end`, which this store or a follower is about
    /// to delete. After an error, they are kept.
    fn before_deletion(&self, _end: Position) -> Result<()> {
        Ok(())
    }

    /// Fails with `NotLeader` if another store decides which records are deleted.
    fn check_leading(&self) -> Result<()> {
        Ok(())
    }

    /// Removes those of its own holders whose records it can move to the end of the log.
    fn remove_movable(&self, _holders: &mut Vec<Holder>) {}

    /// Returns those records, unless it has none to move.
    fn movable(&self) -> Result<Option<Box<dyn Movable + '_>>> {
        Ok(None)
    }

    /// Returns the first record that it may have to move, now or once it has fewer. Called every
    /// `clean_interval` and during closing, so it flushes nothing.
    fn oldest_movable(&self) -> Oldest {
        Oldest::None
    }

    /// Called after that if records before `end` may have to move. Reserves what else the hold
    /// needs for that, and returns how many bytes the copies may need in addition to one segment.
    fn expect_moves(&self, _end: Position) -> u64 {
        0
    }

    /// Returns about how many bytes it would append to move its records before `end`.
    fn movable_bytes(&self, _end: Position) -> Result<u64> {
        Ok(0)
    }

    /// Called once none has to move any more.
    fn expect_no_moves(&self) {}

    /// Returns what was agreed with other stores that have the same log, if this hold knows any.
    fn agreement(&self) -> Option<Agreement> {
        None
    }

    /// Returns a position before which all messages have expired by the retention of their topics.
    fn expired_end(&self) -> Position {
        Position::ZERO
    }

    /// Returns what [`Hold::holders`] would be in a requested round with this `retention`, which
    /// begins by letting messages expire. Lets none expire.
    fn preview_holders(&self, _retention: Duration) -> Vec<Holder> {
        self.holders()
    }

    /// Likewise for [`Hold::expired_end`], at the time `now_ms`.
    fn preview_expired_end(&self, _retention: Duration, _now_ms: i64) -> Position {
        self.expired_end()
    }

    /// Called before each round of the background step selects its segments.
    fn begin_round(&self, _cleaner: &Cleaner, _now_ms: i64) {}

    /// Called when the policy or a hold has changed, so that earlier decisions may be wrong.
    fn reconsider(&self) {}
}

/// What a store has agreed with other stores that have the same log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Agreement {
    /// Unless this store leads: the start of the log that does.
    pub start: Position,
    /// Unless this store leads: above `force`, it may delete the segments before this position.
    pub released: Position,
    /// Whether another store with room can replace this one. It then deletes no unexpired segments
    /// for a full disk.
    pub has_successor: bool,
}

// Not a supertrait: the code that prints all implementations would be in every program.
impl fmt::Debug for dyn Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hold")
    }
}

/// Selects and deletes the segments that retention no longer keeps.
#[derive(Debug)]
pub struct Cleaner {
    pub(super) engine: Arc<Engine>,
    holds: Vec<Arc<dyn Hold>>,
    /// Held while a segment is deleted: callers that trim the log do so in their own threads.
    pub(super) deleting: Mutex<Schedule>,
    /// What other threads see of cleaning. Writers that need space wait for it.
    progress: Progress,
}

impl Cleaner {
    /// Creates the cleaner of an open store. The `holds` are asked in this order, so one that
    /// passes records on to another must come before it.
    #[must_use]
    pub fn new(engine: &Arc<Engine>, holds: Vec<Arc<dyn Hold>>) -> Self {
        let end = engine.log.visible().end();
        engine.queues.times().add_moment(end, engine.clock.uptime_ms());
        Self {
            engine: Arc::clone(engine),
            holds,
            deleting: Mutex::default(),
            progress: Progress::new(engine.clock.now_and_boot_ms().1),
        }
    }

    /// See [`Hold::check_leading`].
    pub fn check_leading(&self) -> Result<()> {
        self.holds.iter().try_for_each(|hold| hold.check_leading())
    }

    /// Remembers it if the clock was set since the last call. The next checkpoint saves that.
    /// Returns the time of day, without skipped time.
    pub fn note_clock_step(&self) -> i64 {
        let engine = &self.engine;
        let mut state = self.progress.state.lock();
        let (now_ms, boot_ms) = engine.clock.now_and_boot_ms();
        let size_ms = boot_ms.abs_diff(state.boot_ms);
        let is_ahead = boot_ms > state.boot_ms;
        if size_ms >= MIN_STEP_MS {
            if is_ahead {
                let position = engine.log.appended();
                let before_ms = now_ms.saturating_sub_unsigned(size_ms);
                let step = ClockStep { position, before_ms, time_ms: now_ms, size_ms };
                engine.queues.times().clock_steps.add(step);
            } else {
                engine.queues.times().clock_steps.undo(size_ms);
            }
            state.boot_ms = boot_ms;
        }
        engine.queues.times().clock_steps.limit_to(now_ms);
        // A logger may block, and writers wait for this lock.
        drop(state);
        if is_ahead && size_ms >= LOGGED_STEP_MS {
            let seconds = size_ms / 1000;
            log::warn!("the clock was set ahead by {seconds} s, which retention ignores");
        }
        now_ms
    }

    /// Returns the segments that were deleted, oldest first. Only the last ones are kept.
    #[must_use]
    pub fn deleted_segments(&self) -> Vec<DeletedSegment> {
        self.progress.state.lock().deleted.clone()
    }

    /// Returns the deleted segments that readers still use.
    #[must_use]
    pub fn segments_in_use(&self) -> Vec<Arc<Segment>> {
        let mut segments = self.progress.in_use();
        segments.retain(|segment| segment.is_held());
        segments
    }

    /// Returns the decision that a round would make about each segment now. `manual` is true if a
    /// caller requested the round.
    #[must_use]
    pub fn plan(&self, now_ms: i64, manual: bool) -> CleanPlan {
        let policy = self.engine.policy();
        if manual {
            return self.preview(&policy, now_ms);
        }
        self.plan_with_holds(&policy, now_ms, false, Position::ZERO).0
    }

    /// Returns the plan that a requested round would have once its messages have expired.
    fn preview(&self, options: &Options, now_ms: i64) -> CleanPlan {
        let retention = options.retention;
        let time_ms = self.note_clock_step();
        let ends = self.holds.iter().map(|hold| hold.preview_expired_end(retention, time_ms));
        let expired_end = ends.max().unwrap_or_default();
        let holders = || self.collect_holders(|hold| hold.preview_holders(retention));
        self.decide(options, now_ms, true, Position::ZERO, expired_end, &holders)
    }

    /// Runs a requested round, and another one after each that movable records have ended. Returns
    /// the deleted segments. `retention` replaces the option of that name.
    pub fn clean(&self, retention: Option<Duration>) -> Result<Vec<DeletedSegment>> {
        let log = &self.engine.log;
        // Records that this call moves land after this position, and are not moved again.
        let last = log.snapshot().segments().last().map(|segment| segment.base());
        let mut all = Vec::new();
        loop {
            let (plan, deleted) = self.clean_round(retention, usize::MAX)?;
            let continues = plan.may_continue() && !deleted.is_empty() && plan.start < last;
            all.extend(deleted);
            if !continues {
                return Ok(all);
            }
        }
    }

    /// Plans a requested round, and deletes up to `max_segments` of its segments. `retention`
    /// replaces the option of that name for this round. If records that can be moved keep the
    /// oldest segment, moves them first.
    pub fn clean_round(
        &self,
        retention: Option<Duration>,
        max_segments: usize,
    ) -> Result<(CleanPlan, Vec<DeletedSegment>)> {
        let mut schedule = self.deleting.lock();
        let engine = &self.engine;
        // Checked under the lock: `close` waits for it.
        engine.check_open()?;
        self.unmap_released();
        if max_segments > 0 {
            self.fit_files();
        }
        engine.directories.probe();
        let now_ms = engine.clock.now_ms();
        let policy = engine.policy();
        let retention = retention.unwrap_or(policy.retention);
        let options = Options::clone(&policy).retention(retention).forced_clean(policy.may_force());
        if max_segments == 0 {
            return Ok((self.preview(&options, now_ms), Vec::new()));
        }
        self.check_leading()?;
        self.engine.log.remove_expired_files()?;
        schedule.restart();
        while key_files::move_next(engine, &mut schedule) {}
        let end = Some(engine.log.appended());
        let mut plan = loop {
            let (plan, holders) = self.plan_with_holds(&options, now_ms, true, Position::ZERO);
            if !plan.awaits_moves()
                || !self.vacate(self.vacate_request(&options, now_ms, end, &holders))
            {
                break plan;
            }
        };
        let mut deleted = Vec::new();
        for at in 0..plan.delete_count.min(max_segments) {
            let decision = &plan.decisions[at];
            if is_later_member(&plan, at) {
                continue;
            }
            if !is_forced(decision) {
                deleted.extend(self.delete_first(decision, now_ms)?);
                continue;
            }
            engine.probe();
            deleted.extend(self.delete_forced(decision, now_ms)?);
            if self.has_stopped_forcing() {
                let next = plan.decisions.partition_point(|one| one.base < end_of(decision));
                plan.keep_from(next, Reason::KeptFreesNothing);
                break;
            }
        }
        engine.probe();
        Ok((plan, deleted))
    }

    /// Deletes the segments that end at or before `before`, unless a [`Hold`] keeps them.
    pub fn trim(&self, before: Position) -> Result<()> {
        let mut schedule = self.deleting.lock();
        let now_ms = self.engine.clock.now_ms();
        // Checked under the lock: `close` waits for it.
        self.engine.check_open()?;
        self.check_leading()?;
        // An earlier call may have failed to save the start.
        self.engine.log.remove_expired_files()?;
        schedule.restart();
        let options = &self.engine.policy();
        let request =
            VacateRequest { end: before, required: before, limit: before, is_urgent: false };
        loop {
            let (plan, holders) = self.plan_with_holds(options, now_ms, false, before);
            for (at, decision) in trimmed(&plan).enumerate() {
                if !is_later_member(&plan, at) {
                    self.delete_first(decision, now_ms)?;
                }
            }
            let start = self.engine.log.start();
            if !plan.may_continue() {
                break;
            }
            let plan = self.plan_for(options, now_ms, false, before, &|| self.fixed(&holders));
            let Some(last) = trimmed(&plan).last() else { break };
            let end = end_of(last);
            if end <= start || !self.vacate(VacateRequest { end, required: end, ..request }) {
                break;
            }
        }
        self.engine.probe();
        Ok(())
    }

    /// At a follower: deletes the segments before `end` now. Requires: [`Agreement::start`] is not
    /// before it.
    ///
    /// # Errors
    /// `Locked` if one has to be kept, or any error of the disk.
    pub fn follow_trim(&self, end: Position) -> Result<()> {
        let mut schedule = self.deleting.lock();
        let engine = &self.engine;
        // Checked under the lock: `close` waits for it.
        engine.check_open()?;
        // The last segment is never deleted, and a crash may have lost the empty one after it.
        engine.log.raw().open_segment()?;
        let snapshot = engine.log.snapshot();
        let mut later = snapshot.mirrors_in(&(end..Position::MAX_STORED)).iter();
        if later.any(|mirror| mirror.has_expired(end) && snapshot.is_standing_in(mirror)) {
            let text = "cannot delete a segment while another one of its group is being rebuilt";
            return Err(Error::new(ErrorKind::Locked, text).at(&engine.root));
        }
        schedule.restart();
        let now_ms = engine.clock.now_ms();
        let (plan, _) = self.plan_with_holds(&engine.policy(), now_ms, true, Position::ZERO);
        for decision in plan.decisions.iter().filter(|one| one.base < end) {
            if !decision.deletes {
                let text = format!("cannot delete a segment as the leader has: {}", decision.text);
                let error = Error::new(ErrorKind::Locked, text).at(&engine.root);
                return Err(error.with_offset(decision.base.get()));
            }
            self.delete_first(decision, now_ms)?;
        }
        engine.probe();
        Ok(())
    }

    /// Calls `work` while no segment is deleted, and no queue is trimmed.
    pub fn between_deletions<T>(&self, work: impl FnOnce() -> T) -> T {
        let _schedule = self.deleting.lock();
        work()
    }

    /// Frees the space of deleted segments that readers no longer use. Requires: the lock
    /// `deleting` is held, so that no segment is added meanwhile.
    fn unmap_released(&self) {
        // This may wait for a disk, so the lock of the progress is not held.
        let mut segments = self.progress.in_use();
        segments.retain(|segment| !segment.unmap_if_unused());
        std::mem::swap(&mut self.progress.state.lock().in_use, &mut segments);
    }

    /// See [`Hold::expect_deletion`].
    fn expect_deletion(&self, end: Position) {
        self.within_pass(|hold| hold.expect_deletion(end));
    }

    /// See [`Hold::before_deletion`].
    fn before_deletion(&self, end: Position) -> Result<()> {
        self.holds.iter().try_for_each(|hold| hold.before_deletion(end))
    }

    /// Returns the request to move records out of the segments that only they keep. A caller has
    /// asked for those that have expired before `manual_end`, if it is set.
    fn vacate_request(
        &self,
        options: &Options,
        now_ms: i64,
        manual_end: Option<Position>,
        holders: &[Holder],
    ) -> VacateRequest {
        let start = self.engine.log.start();
        let manual = manual_end.is_some();
        let fixed = self.fixed(holders);
        let now = self.plan_for(options, now_ms, manual, Position::ZERO, &|| fixed.clone());
        let end = now.start.unwrap_or(start);
        let mut expired_end = start;
        for decision in now.deleted().iter().take_while(|decision| !is_forced(decision)) {
            expired_end = end_of(decision);
        }
        let mut limit = end;
        if expired_end < end {
            let all =
                self.plan_for(options, now_ms, manual, Position::MAX_STORED, &|| fixed.clone());
            limit = all.start.unwrap_or(end);
        }
        let required = match manual_end {
            Some(manual_end) => manual_end.min(expired_end),
            None => start,
        };
        VacateRequest { end, required, limit, is_urgent: self.engine.directories.is_full() }
    }

    /// Returns a plan, and the holders if they were needed for it.
    fn plan_with_holds(
        &self,
        options: &Options,
        now_ms: i64,
        manual: bool,
        trim: Position,
    ) -> (CleanPlan, Vec<Holder>) {
        let found = OnceCell::new();
        let plan = self.plan_for(options, now_ms, manual, trim, &|| {
            found.get_or_init(|| self.holders()).clone()
        });
        (plan, found.into_inner().unwrap_or_default())
    }

    /// Returns everything that keeps segments from being deleted. A plan names the first holder
    /// that applies. The last hold comes first, because records end up there.
    fn holders(&self) -> Vec<Holder> {
        self.collect_holders(|hold| hold.holders())
    }

    fn collect_holders(&self, of: impl Fn(&dyn Hold) -> Vec<Holder>) -> Vec<Holder> {
        // First, because the holds do not see later records.
        let acknowledged = self.engine.log.acks.acknowledged();
        let unseen = acknowledged.map(|from| Holder::new(Reason::KeptUnacknowledged, from));
        let lists: Vec<_> = self.holds.iter().map(|hold| of(hold.as_ref())).collect();
        lists.into_iter().rev().flatten().chain(unseen).collect()
    }

    /// Returns a plan. Calls `holders` only if there is something to delete, because cursors flush
    /// their progress for it.
    fn plan_for(
        &self,
        options: &Options,
        now_ms: i64,
        manual: bool,
        trim: Position,
        holders: &dyn Fn() -> Vec<Holder>,
    ) -> CleanPlan {
        let expired_end = self.holds.iter().map(|hold| hold.expired_end()).max();
        self.decide(options, now_ms, manual, trim, expired_end.unwrap_or_default(), holders)
    }

    /// Like [`Cleaner::plan_for`], with the given value for [`Hold::expired_end`].
    fn decide(
        &self,
        options: &Options,
        now_ms: i64,
        manual: bool,
        trim: Position,
        expired_end: Position,
        holders: &dyn Fn() -> Vec<Holder>,
    ) -> CleanPlan {
        let engine = &self.engine;
        // Time that was skipped must never cost data.
        let now_ms = now_ms - engine.clock.skipped_ms();
        // The clock may have been set back since the caller has read it.
        let now_ms = now_ms.min(self.note_clock_step());
        let mut directories = engine.directories.all();
        let indexed = engine.indexed();
        let archive = missing::MissingArchive::find(engine);
        let mut infos = self.segment_infos(options, &directories, now_ms);
        // The space of deleted segments becomes free once readers release them, so no further
        // segments have to be deleted for it, unless a writer needs the space now.
        if !engine.directories.is_full() {
            for segment in self.progress.in_use() {
                let index = directory_index(&directories, &segment);
                if let Some(disk) = directories.get_mut(index) {
                    disk.usage = disk.usage.map(|usage| usage.freed(segment.allocated_bytes()));
                }
            }
        }
        let local_hour = engine.clock.local_hour(now_ms);
        let jump = self.clock_jump(options, &infos, now_ms);
        let agreement = self.holds.iter().find_map(|hold| hold.agreement()).unwrap_or_default();
        let mut trim = trim;
        let mut leader_start = None;
        if self.check_leading().is_err() {
            trim = trim.max(agreement.released);
            leader_start = Some(agreement.start);
        }
        // A capacity is no fault of one store, and applies as if there were no others.
        let options = if agreement.has_successor && options.capacity == 0 {
            &options.clone().forced_clean(false)
        } else {
            options
        };
        let mut round = Round {
            now_ms,
            jump,
            local_hour,
            manual,
            trim,
            expired_end,
            leader_start,
            appended: engine.log.appended(),
            options,
            directories,
            holders: &[],
        };
        let plan = round.clone().decide(&infos);
        if plan.delete_count == 0 {
            return plan;
        }
        // A segment may be dated by the first record of a later one. Only indexing shows whether
        // the clock was set back before that record.
        if let Some(last) = infos.last().map(|last| last.base)
            && indexed <= last
        {
            let appended = engine.log.appended();
            engine.index_if_possible();
            let indexed = engine.indexed();
            infos = self.segment_infos(options, &round.directories, now_ms);
            // One that has begun meanwhile may not be indexed either.
            infos.retain(|info| info.base <= last);
            for info in &mut infos {
                // The next record cannot be read, or is not acknowledged.
                if indexed < appended && indexed <= info.base + info.len {
                    info.last_store_ms = None;
                }
            }
            round.jump = self.clock_jump(options, &infos, now_ms);
        }
        let mut plan = Round { holders: &holders(), ..round }.decide(&infos);
        if let Some(at) = plan.deleted().iter().position(is_forced)
            && !self.permits_force(manual)
        {
            plan.keep_from(at, Reason::KeptFreesNothing);
        }
        if let Some(archive) = archive {
            archive.keep(&mut plan);
        }
        plan
    }

    fn segment_infos(
        &self,
        options: &Options,
        directories: &[Directory],
        now_ms: i64,
    ) -> Vec<SegmentInfo> {
        let Engine { queues, indexer, log, .. } = &*self.engine;
        // First: a segment that is replaced by its copy keeps the time that it had then.
        let (indexed, last_record) = indexer.progress();
        let snapshot = &log.snapshot();
        let segments = snapshot.segments();
        let retention_ms = millis(options.retention);
        let times = queues.times().saved();
        // One round may delete a limited number of young segments. The store times of later
        // segments do not matter then, and reading each one costs a mapping.
        let mut young = 0;
        let mut infos = Vec::with_capacity(segments.len());
        for (at, segment) in segments.iter().enumerate() {
            let mut time_ms = None;
            let parities =
                snapshot.mirrors_at(segment.base()).iter().filter(|one| one.is_computed());
            let group_end = parities.map(|parity| parity.span.end).max().unwrap_or_default();
            if young <= options.max_forced_per_round {
                time_ms = last_store_ms(snapshot, at, indexed);
            }
            if time_ms.is_none()
                && let Some((position, store_ms)) = last_record
                && segment.covers(position)
                && is_dated_by_index(snapshot, at, indexed)
            {
                time_ms = Some(store_ms);
            }
            if let Some(mut last_ms) = time_ms {
                // Even if the clock was set back, no segment is older than the records before it.
                // After a jump back, it may be much younger than they are. Later segments date it.
                // The time may be that of the first record of the next segment.
                let next = segments.get(at + 1).map_or(segment.end(), |next| next.base());
                let high_ms = times.high_before(segment.base()..next + 1, now_ms);
                // After a jump, steps of the clock are ignored: they may belong to an earlier one.
                if !high_ms.is_some_and(|high_ms| is_jump(last_ms, high_ms, options)) {
                    last_ms = last_ms.max(high_ms.unwrap_or(last_ms));
                    last_ms = times.clock_steps.correct(segment.base(), last_ms);
                }
                if last_ms <= now_ms && now_ms.abs_diff(last_ms) < retention_ms {
                    // The last member dates its group.
                    young += u32::from(group_end <= segment.end());
                }
                time_ms = Some(last_ms);
            }
            infos.push(SegmentInfo {
                base: segment.base(),
                len: segment.len_bytes(),
                allocated: segment.allocated_bytes(),
                directory: directory_index(directories, segment),
                mirror: mirror_index(directories, snapshot, segment),
                group_end,
                last_store_ms: time_ms,
                held: segment.is_held(),
            });
        }
        infos
    }

    /// Returns the last jump of the clock, and remembers a new one. The next checkpoint saves it.
    fn clock_jump(
        &self,
        options: &Options,
        segments: &[SegmentInfo],
        now_ms: i64,
    ) -> Option<ClockJump> {
        let Engine { queues, log, .. } = &*self.engine;
        // After a correction of the clock, this time would make segments old at the next jump.
        let mut times = queues.times();
        if let Some(jump) = times.jump
            && jump.time_ms > now_ms
        {
            times.jump = None;
        }
        let known = times.jump;
        drop(times);
        if !dates(segments, now_ms, known, options).has_new_jump {
            return known;
        }
        log::warn!(
            "the clock has jumped ahead, or the store was not used for more than a year: the \
             retention time of earlier messages starts again"
        );
        let jump = Some(ClockJump { position: log.appended(), time_ms: now_ms });
        queues.times().jump = jump;
        jump
    }

    fn remember(
        &self,
        segment: &Arc<Segment>,
        decision: &SegmentDecision,
        now_ms: i64,
    ) -> DeletedSegment {
        let report = DeletedSegment {
            base: segment.base(),
            path: segment.path().to_owned(),
            at_ms: now_ms,
            is_forced: is_forced(decision),
            reason: decision.text.clone(),
        };
        self.progress.add_deleted(segment, report.clone());
        report
    }

    /// Deletes the first segment. The start of the log moves first: a crash may leave queue entries
    /// and files below it, and readers ignore those.
    fn delete_first(&self, decision: &SegmentDecision, now_ms: i64) -> Result<Vec<DeletedSegment>> {
        let engine = &self.engine;
        let start = end_of(decision);
        if start > engine.log.acknowledged_end() {
            return Ok(Vec::new());
        }
        self.expect_deletion(start);
        let persisted = persist_below(engine, start);
        let is_persisted = persisted.is_ok();
        self.before_deletion(start)?;
        spread_ends(engine, start);
        let deleted = match persisted {
            Ok(()) => engine.log.remove_before(start),
            // The disk of the root is so full that the queue offsets cannot be saved as usual.
            Err(error) if lacks_space(&error) && self.relieves_root(decision.base) => {
                Checkpointer::new(engine).remove_segments(start)?
            }
            Err(error) => return Err(error),
        };
        let mut reports = Vec::new();
        for segment in &deleted {
            assert!(segment.end() <= engine.log.start(), "a deleted segment is below the start");
            log::info!("deleted segment {}: {}", segment.path().display(), decision.text);
            reports.push(self.remember(segment, decision, now_ms));
        }
        // Saved before any file is removed: a reader in another process learns from the watermarks
        // that a missing segment was deleted.
        let saved = engine.log.save_watermarks(false);
        if saved.is_ok() && engine.queues.is_deferred() {
            // Trimming may have to open all queues. Writers must not wait that long for space.
            remove_files(engine, &deleted);
        }
        let trimmed = match &saved {
            Ok(()) => trim_derived(engine),
            Err(_) => engine.queues.raise_min(engine.log.start()),
        };
        saved?;
        remove_files(engine, &deleted);
        if let Err(error) = self.release_queues() {
            log::debug!("cannot delete the files of empty queues yet: {error}");
        }
        self.release_saved_files();
        if is_persisted {
            return trimmed.map(|()| reports);
        }
        // There may be room now for the queue entries of the deleted records. If another process
        // has taken it, deleting the next segment frees some more.
        let persisted = persist_below(engine, start);
        match trim_derived(engine).and(persisted) {
            Err(error) if error.kind() != ErrorKind::Full => Err(error),
            _ => Ok(reports),
        }
    }

    fn relieves_root(&self, base: Position) -> bool {
        let snapshot = self.engine.log.snapshot();
        let segment = snapshot.find(base);
        segment.is_some_and(|segment| self.engine.directories.relieves_root(segment.directory()))
    }
}

/// Makes an empty log begin at its second segment.
///
/// # Errors
/// See [`Log::end_segment`](crate::log::Log::end_segment).
pub fn skip_first_segment(engine: &Engine) -> Result<()> {
    let start = engine.log.end_segment(Purpose::Padding)?;
    persist_below(engine, start)?;
    engine.log.remove_before(start);
    engine.log.remove_expired_files()
}

/// Removes the files of the segments that were just `deleted`, and of earlier ones. Requires: the
/// start of the log is saved.
fn remove_files(engine: &Engine, deleted: &[Arc<Segment>]) {
    let drives = engine.directories.drives();
    drives.remove_expired(drives.expired_files());
    // A reader may have mapped one again, which would keep its space.
    for segment in deleted {
        segment.set_deleted();
    }
}

/// Returns the first segments of a plan, as far as a trim deletes them.
fn trimmed(plan: &CleanPlan) -> impl Iterator<Item = &SegmentDecision> {
    plan.deleted().iter().take_while(|decision| decision.reason == Reason::Trimmed)
}

/// Returns true if the segment at index `at` is deleted together with the previous one.
fn is_later_member(plan: &CleanPlan, at: usize) -> bool {
    at > 0 && plan.decisions[at].base < plan.decisions[at - 1].group_end
}

fn is_forced(decision: &SegmentDecision) -> bool {
    matches!(decision.reason, Reason::Forced { .. })
}

/// Returns the start of the log once a segment is deleted, with its whole group.
fn end_of(decision: &SegmentDecision) -> Position {
    (decision.base + decision.len_bytes).max(decision.group_end)
}

/// Removes queue entries and index files below the start of the log.
pub(super) fn trim_derived(engine: &Engine) -> Result<()> {
    let start = engine.log.start();
    engine.queues.remove_before(start)?;
    engine.keys.remove_before(start)?;
    key_files::try_remove_strays(engine);
    Ok(())
}

fn directory_index(directories: &[Directory], segment: &Segment) -> usize {
    let id = segment.directory();
    directories.iter().position(|directory| directory.id == id).unwrap_or(usize::MAX)
}

/// Likewise for the mirror of `segment`, if it has one.
fn mirror_index(directories: &[Directory], log: &SegmentList, segment: &Segment) -> Option<usize> {
    let mut mirrors = log.mirrors_at(segment.base()).iter();
    let mirror = mirrors.find(|one| one.is_first() && log.is_extra(one))?;
    Some(directory_index(directories, &mirror.file))
}
