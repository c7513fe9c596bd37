//! Decides when a pass begins, how fast it reads, and when its progress is saved.

use std::sync::Arc;
use std::time::Duration;

use super::errands::{Search, repair_keys, run_errand};
use super::lanes::{Lanes, OnFailure};
use super::report::interval_ms;
use crate::base::sync::Mutex;
use crate::engine::Engine;
use crate::engine::background::{Next, Step, sleep};
use crate::engine::damage::load_damage;
use crate::engine::entries::{suspect_deleted_files, suspect_expired_entries};
use crate::log::{MAX_PAUSE_MS, Pace, Pass, first_store_ms};

/// The first pass begins when the log is older than this share of the interval. So a store that
/// lives for hours neither reads nor saves anything.
const FIRST_SHARE: u64 = 30;

/// The time between two saves doubles from the first value to the second, so that even a program
/// that is often killed makes progress. In milliseconds.
const FIRST_SAVE_MS: i64 = 1000;
const MAX_SAVE_MS: i64 = 3_600_000;

/// How often a caller that waits checks the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Stands for a pass that was requested.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(u64);

/// Has a new pass made. It replaces a slower one, and follows any other.
pub fn request_scrub(engine: &Engine, pace: Pace) -> Ticket {
    let ticket = engine.log.damage.with_scrub(|scrub| {
        scrub.request = scrub.request.max(Some(pace));
        scrub.requested += 1;
        Ticket(scrub.requested)
    });
    engine.notifiers.scrub.notify_always();
    ticket
}

/// Scrubs an open store. Thread-safe.
#[derive(Debug)]
pub struct Scrubber {
    engine: Arc<Engine>,
    /// Held during a step. Taken before all locks of the engine.
    work: Mutex<Work>,
}

#[derive(Debug, Default)]
struct Work {
    /// The latest pass, as it was last saved.
    pass: Option<Pass>,
    lanes: Lanes,
    pace: Pace,
    /// The number of requests before it began.
    serves: u64,
    /// Before the first pass: the store time of the oldest record.
    oldest_ms: Option<i64>,
    search: Option<Search>,
    /// What remained at the last save, the steady time of the next one, and the pause before it.
    saved_bytes: u64,
    save_ms: i64,
    save_pause_ms: i64,
}

impl Scrubber {
    /// Creates the scrubber of an open store.
    #[must_use]
    pub fn new(engine: &Arc<Engine>) -> Self {
        Self { engine: Arc::clone(engine), work: Mutex::default() }
    }

    /// Returns true if the pass of `ticket` has ended.
    #[must_use]
    pub fn has_served(&self, ticket: Ticket) -> bool {
        self.engine.log.damage.with_scrub(|scrub| scrub.served >= ticket.0)
    }

    /// Returns true if a damaged index entry waits for an attempt to repair it.
    #[must_use]
    pub fn has_due_repairs(&self) -> bool {
        let now_ms = self.engine.clock.steady_ms();
        self.engine
            .log
            .damage
            .with_scrub(|scrub| scrub.entries.values().any(|state| state.is_due(now_ms)))
    }

    /// Lets the scrub progress for a moment. Without background threads, this runs the step.
    pub fn wait(&self) {
        if self.engine.options.background {
            return sleep(POLL_INTERVAL);
        }
        self.step(self.engine.clock.now_ms());
    }

    /// Waits for the running pieces, and has the progress saved. Requires: the engine is closed.
    pub fn close(&self) {
        assert!(self.engine.is_closed(), "only a closed store begins no further piece");
        let work = &mut *self.work.lock();
        while work.lanes.is_reading() {
            work.lanes.collect(&self.engine, work.pace, OnFailure::Retry);
        }
        if work.is_running() {
            work.save(&self.engine);
        }
    }

    fn step(&self, now_ms: i64) -> Next {
        let engine = &self.engine;
        let work = &mut *self.work.lock();
        if engine.is_closed() {
            return Next::Idle;
        }
        if work.pass.is_none() {
            work.resume(engine);
        }
        let has_run_errand = run_errand(engine, &mut work.search);
        let due_ms = work.advance(engine, now_ms);
        if has_run_errand || work.lanes.is_reading() || due_ms <= now_ms {
            return Next::Again;
        }
        // Repairs that have failed are due again by then.
        Next::At(due_ms.min(now_ms.saturating_add(MAX_PAUSE_MS)))
    }
}

impl Work {
    fn is_running(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| !pass.remaining.is_empty())
    }

    /// Continues the saved pass, if there is one.
    fn resume(&mut self, engine: &Engine) {
        load_damage(engine);
        self.pass = engine.log.damage.with_scrub(|scrub| scrub.pass.clone());
        let Some(pass) = &self.pass else { return };
        let reader = engine.log.reader();
        for range in &pass.remaining {
            self.lanes.add(&reader, range.clone());
        }
        self.lanes.skipped_bytes = pass.skipped_bytes;
        self.saved_bytes = self.lanes.remaining_bytes;
    }

    /// Begins or continues a pass. Returns the time at which there is more to do.
    fn advance(&mut self, engine: &Arc<Engine>, now_ms: i64) -> i64 {
        if let Some(pass) = &mut self.pass
            && pass.begun_ms > now_ms
        {
            // The clock was set back.
            pass.begun_ms = now_ms;
        }
        let is_replaced = self.is_replaced(engine, now_ms);
        if is_replaced && !self.lanes.is_reading() {
            // A repair that had to wait for a disk is due in each step.
            repair_keys(engine);
            self.begin(engine, now_ms);
            return now_ms;
        }
        let may_wait = self.pace == Pace::Spread && now_ms < self.next_pass_ms(engine, now_ms);
        let on_failure = if may_wait { OnFailure::Retry } else { OnFailure::Skip };
        let schedule = self.schedule(engine);
        if !is_replaced {
            self.lanes.start(engine, schedule.allowed_bytes(now_ms), on_failure);
        }
        self.lanes.collect(engine, self.pace, on_failure);
        repair_keys(engine);
        self.publish(engine);
        if self.is_replaced(engine, now_ms) {
            return now_ms;
        }
        let next_pass_ms = self.next_pass_ms(engine, now_ms);
        if !self.is_running() {
            return next_pass_ms;
        }
        let rested_ms = now_ms.saturating_add(self.lanes.rested_ms() - engine.clock.steady_ms());
        schedule.due_ms(self.lanes.remaining_bytes).max(rested_ms)
    }

    /// Returns true if a new pass should begin.
    fn is_replaced(&mut self, engine: &Engine, now_ms: i64) -> bool {
        let request = engine.log.damage.with_scrub(|scrub| scrub.request);
        if self.is_running() {
            return request > Some(self.pace);
        }
        request.is_some() || self.next_pass_ms(engine, now_ms) <= now_ms
    }

    fn next_pass_ms(&mut self, engine: &Engine, now_ms: i64) -> i64 {
        let Some(interval_ms) = interval_ms(engine) else { return i64::MAX };
        if let Some(pass) = &self.pass {
            return pass.begun_ms.saturating_add_unsigned(interval_ms);
        }
        // The file may have a pass to continue.
        if !engine.log.damage.is_loaded() {
            return i64::MAX;
        }
        let oldest_ms = self.oldest_ms.or_else(|| first_store_ms(&engine.log)).unwrap_or(now_ms);
        let oldest_ms = *self.oldest_ms.insert(oldest_ms.min(now_ms));
        oldest_ms.saturating_add_unsigned(interval_ms / FIRST_SHARE)
    }

    fn schedule(&self, engine: &Engine) -> Schedule {
        match (&self.pass, interval_ms(engine)) {
            _ if self.pace > Pace::Spread => Schedule::Now,
            (Some(pass), Some(interval_ms)) => {
                let total_bytes = pass.total_bytes.max(1);
                Schedule::Even { begun_ms: pass.begun_ms, interval_ms, total_bytes }
            }
            _ => Schedule::Never,
        }
    }

    fn begin(&mut self, engine: &Engine, now_ms: i64) {
        let log = &engine.log;
        log.damage.with_scrub(|scrub| {
            self.pace = scrub.request.take().unwrap_or_default();
            self.serves = scrub.requested;
        });
        suspect_expired_entries(engine);
        suspect_deleted_files(engine);
        self.lanes = Lanes::default();
        self.lanes.add(&log.reader(), log.start()..log.flushed());
        let pass = self.pass.get_or_insert_default();
        pass.begun_ms = now_ms;
        pass.total_bytes = self.lanes.remaining_bytes;
        self.save(engine);
    }

    /// Shows the progress, and has it saved if that is due.
    fn publish(&mut self, engine: &Engine) {
        let bytes = self.lanes.remaining_bytes;
        let now_ms = engine.clock.steady_ms();
        if !self.is_running() {
            return;
        }
        if bytes == 0 || bytes != self.saved_bytes && self.save_ms <= now_ms {
            self.save_pause_ms = (2 * self.save_pause_ms).clamp(FIRST_SAVE_MS, MAX_SAVE_MS);
            self.save_ms = now_ms + self.save_pause_ms;
            self.save(engine);
        }
        engine.log.damage.with_scrub(|scrub| scrub.remaining_bytes = bytes);
    }

    /// Gives the pass to the probe step, which writes the file. Ends it if nothing remains.
    fn save(&mut self, engine: &Engine) {
        let pass = self.pass.as_mut().expect("a pass has begun");
        pass.remaining = self.lanes.remaining();
        pass.skipped_bytes = self.lanes.skipped_bytes;
        self.saved_bytes = self.lanes.remaining_bytes;
        let has_ended = pass.remaining.is_empty();
        if has_ended {
            pass.last_skipped_bytes = pass.skipped_bytes;
            if pass.skipped_bytes == 0 {
                pass.completed_ms = Some(engine.clock.now_ms());
            }
        }
        engine.log.damage.with_scrub(|scrub| {
            scrub.pass = Some(pass.clone());
            scrub.remaining_bytes = self.saved_bytes;
            if has_ended {
                scrub.served = self.serves;
            }
        });
        engine.notifiers.probe.notify_always();
    }
}

/// When the bytes of a pass are due. It follows the time of day, so that a store catches up after
/// it was closed.
#[derive(Clone, Copy, Debug)]
enum Schedule {
    Now,
    Even { begun_ms: i64, interval_ms: u64, total_bytes: u64 },
    Never,
}

impl Schedule {
    /// Returns the number of bytes that are not due yet.
    fn allowed_bytes(self, now_ms: i64) -> u64 {
        match self {
            Self::Now => 0,
            Self::Even { begun_ms, interval_ms, total_bytes } => {
                let left_ms = interval_ms.saturating_sub(now_ms.abs_diff(begun_ms));
                share(total_bytes, left_ms, interval_ms)
            }
            Self::Never => u64::MAX,
        }
    }

    /// Returns the time at which the first of the remaining bytes is due.
    fn due_ms(self, remaining_bytes: u64) -> i64 {
        match self {
            Self::Now => i64::MIN,
            Self::Even { begun_ms, interval_ms, total_bytes } => {
                let done_bytes = total_bytes.saturating_sub(remaining_bytes);
                let elapsed_ms = share(interval_ms, done_bytes, total_bytes);
                begun_ms.saturating_add_unsigned(elapsed_ms).saturating_add(1)
            }
            Self::Never => i64::MAX,
        }
    }
}

/// Returns `value * part / whole`. Requires: `part` is at most `whole`.
fn share(value: u64, part: u64, whole: u64) -> u64 {
    (u128::from(value) * u128::from(part) / u128::from(whole)) as u64
}

/// Returns the step that reads a piece of the log on each disk for which one is due.
pub fn scrub_step(scrubber: Arc<Scrubber>) -> Step {
    Box::new(move |now_ms| Ok(scrubber.step(now_ms)))
}
