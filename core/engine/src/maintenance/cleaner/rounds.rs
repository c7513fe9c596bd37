//! When cleaning runs. A round begins every `clean_interval`, and at once when space is short or
//! the previous round has left work. Each step deletes one segment, or moves records or a file of
//! the key index.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::engine::background::{Next, Step};
use crate::error::Result;
use crate::maintenance::cleaner::state::Schedule;
use crate::maintenance::cleaner::{Cleaner, is_forced, key_files};
use crate::options::millis;

/// Pause after each deleted segment while there is enough space, as in RocketMQ: deleting large
/// files may delay other requests to the disk.
const DELETE_PAUSE_MS: i64 = 100;

/// Returns the step that deletes the segments of each round.
pub fn clean_step(cleaner: Arc<Cleaner>) -> Step {
    Box::new(move |now_ms| cleaner.step(now_ms))
}

impl Cleaner {
    /// Runs one step, and reports its outcome to the writers that wait for space.
    pub(super) fn step(&self, now_ms: i64) -> Result<Next> {
        let mut schedule = self.deleting.lock();
        // Checked under the lock: `close` waits for it.
        if self.engine.is_closed() {
            return Ok(Next::Idle);
        }
        let outcome = self.advance(&mut schedule, now_ms);
        if let Err(error) = &outcome {
            // The next round starts with the same segment.
            schedule.remaining.clear();
            schedule.continues = true;
            self.progress.set_failure(error.to_string());
        }
        outcome
    }

    fn advance(&self, schedule: &mut Schedule, now_ms: i64) -> Result<Next> {
        let shortage = self.engine.directories.shortage();
        if shortage.take_stale() {
            schedule.restart();
            self.holds.iter().for_each(|hold| hold.reconsider());
        }
        if schedule.remaining.is_empty() && self.begin_round(schedule, now_ms) {
            self.progress.count_step();
            return Ok(Next::Again);
        }
        let Some(decision) = schedule.remaining.pop() else {
            return Ok(match schedule.next_round_ms {
                Some(ms) => Next::At(ms),
                None => Next::Idle,
            });
        };
        let start = self.engine.log.start();
        if is_forced(&decision) {
            self.fit_files();
            self.engine.probe();
            while self.needs_force() && key_files::move_next(&self.engine, schedule) {}
            // There may be enough space by now.
            if self.needs_force() {
                self.delete_forced(&decision, now_ms)?;
            }
            if self.has_stopped_forcing() {
                schedule.restart();
            }
        } else {
            self.delete_first(&decision, now_ms)?;
            if shortage.is_short() || self.engine.directories.space().needed().is_some() {
                self.engine.probe();
            }
        }
        if self.engine.log.start() == start {
            schedule.remaining.clear();
            schedule.continues = false;
            self.progress.set_idle(None);
            return Ok(Next::Soon);
        }
        self.progress.count_step();
        Ok(if shortage.is_short() { Next::Again } else { Next::At(now_ms + DELETE_PAUSE_MS) })
    }

    /// Begins a round if there is a reason. Returns true if it has moved records or a file instead
    /// of selecting segments.
    fn begin_round(&self, schedule: &mut Schedule, now_ms: i64) -> bool {
        let shortage = self.engine.directories.shortage();
        let interval = millis(self.engine.policy().clean_interval);
        let latest_ms = now_ms.saturating_add_unsigned(interval);
        // A clock that was set back must not delay cleaning.
        let is_due = match schedule.next_round_ms {
            Some(ms) => now_ms >= ms || ms > latest_ms,
            None => true,
        };
        let continues = std::mem::take(&mut schedule.continues);
        if !(shortage.take_request() || continues || is_due) {
            return false;
        }
        if is_due {
            schedule.next_round_ms = Some(latest_ms);
            self.progress.state.lock().futile = None;
            self.within_pass(|hold| hold.catch_up());
            self.reserve_for_moves(schedule);
        }
        if let Err(error) = self.engine.log.remove_expired_files() {
            log::warn!("cannot remove the files of deleted segments: {error}");
        }
        self.unmap_released();
        self.fit_files();
        if shortage.is_short() {
            self.engine.probe();
            // This round answers the request of that probe.
            shortage.take_request();
        }
        // A stop must not outlast its shortage, or it would apply to the next one.
        self.unfreed();
        self.progress.begin_round();
        self.holds.iter().for_each(|hold| hold.begin_round(self, now_ms));
        if key_files::move_next(&self.engine, schedule) {
            schedule.continues = true;
            return true;
        }
        self.select(schedule, now_ms)
    }

    /// Selects the segments of a round. If only records that can be moved keep the oldest one,
    /// moves some, and returns true.
    fn select(&self, schedule: &mut Schedule, now_ms: i64) -> bool {
        let policy = self.engine.policy();
        let (plan, holders) = self.plan_with_holds(&policy, now_ms, false, Position::ZERO);
        schedule.remaining = plan.deleted().to_vec();
        schedule.remaining.dedup_by(|later, first| later.base < first.group_end);
        schedule.remaining.reverse();
        if !schedule.remaining.is_empty() {
            // Holds may end while the segments are deleted.
            schedule.continues =
                plan.may_continue() || self.engine.directories.shortage().is_short();
            return false;
        }
        schedule.continues = plan.awaits_moves()
            && self.vacate(self.vacate_request(&policy, now_ms, None, &holders));
        if !schedule.continues {
            self.progress.set_idle(plan.decisions.first().map(|first| first.reason.clone()));
        }
        schedule.continues
    }
}
