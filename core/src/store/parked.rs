//! Delayed messages and transactions.

use std::time::Duration;

use spanlog_engine::engine::background::Next;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::LogState;
use spanlog_engine::options::millis;

use crate::delay::{HALF, ParkedMessage, ParkingState, TIMER};
use crate::store::LocalStore;
use crate::store::task::Task;
use crate::store::writable::when_writable;

/// The time that `advance_clock` may skip in total: 100 years.
const MAX_SKIPPED_MS: u64 = 36_525 * 24 * 3_600_000;

impl LocalStore {
    pub(crate) fn delayed(
        &self,
        topic: Option<&str>,
        max_messages: usize,
    ) -> Result<Vec<ParkedMessage>> {
        let is_wanted = |message: &ParkedMessage| topic.is_none_or(|topic| message.topic == topic);
        self.with_refresh(|| self.parking.lock().list(TIMER, max_messages, is_wanted))
    }

    pub(crate) fn cancel(&self, topic: &str, key: &str) -> Result<usize> {
        let mut count = 0;
        self.end_parked(|state| state.cancel(topic, key, &mut count))?;
        Ok(count)
    }

    pub(crate) fn commit(&self, id: &str) -> Result<()> {
        self.end_parked(|state| state.commit(id))
    }

    pub(crate) fn rollback(&self, id: &str) -> Result<()> {
        self.end_parked(|state| state.rollback(id))
    }

    pub(crate) fn transactions(
        &self,
        min_age: Duration,
        max_messages: usize,
    ) -> Result<Vec<ParkedMessage>> {
        let latest_ms = self.engine.clock().now_ms().saturating_sub_unsigned(millis(min_age));
        let is_wanted = |message: &ParkedMessage| min_age.is_zero() || message.time_ms <= latest_ms;
        self.with_refresh(|| self.parking.lock().list(HALF, max_messages, is_wanted))
    }

    pub(crate) fn advance_clock(&self, time: Duration) -> Result<()> {
        self.engine.check_writable()?;
        if !self.options.test_clock {
            let text = "cannot advance the clock: the store was opened without test_clock";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let clock = self.engine.clock();
        let left_ms = MAX_SKIPPED_MS.saturating_sub(clock.skipped_ms().cast_unsigned());
        if millis(time) > left_ms {
            let text = "cannot advance the clock by more than 100 years in total";
            return Err(Error::new(ErrorKind::Invalid, text).with_limit(left_ms));
        }
        clock.skip(millis(time).cast_signed());
        // Their waits were computed from the old time.
        self.cursors.wake_all();
        let mut deliver = self.step(Task::Deliver);
        while deliver(clock.now_ms())? == Next::Again {}
        for task in Task::ALL {
            self.notifier(task).notify();
        }
        Ok(())
    }

    /// Calls `end`, which appends records, and publishes them.
    pub(super) fn end_parked(
        &self,
        mut end: impl FnMut(&mut ParkingState) -> Result<()>,
    ) -> Result<()> {
        let log = self.engine.log();
        let term = log.acks().term();
        when_writable(&self.engine, &self.cleaner, || {
            log.status().check_not(LogState::Following)?;
            end(&mut self.parking.lock())
        })?;
        self.engine.note_released();
        self.engine.confirm_appended(term)
    }
}
