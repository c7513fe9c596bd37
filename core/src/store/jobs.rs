//! The jobs of a cursor: count, list and purge them, and send dead letters back. This joins what
//! the cursor knows with the messages that are parked for its topic.

use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::{LogState, Term};
use spanlog_engine::record::{Message, MessageView};

use crate::cursor::{Appender, CursorView, Entry, JobCounts, JobReport, JobState};
use crate::delay::{ParkedMessage, TIMER};
use crate::store::LocalStore;
use crate::store::writable::when_writable;

impl LocalStore {
    pub(crate) fn job_counts(&self, topic: &str, name: &str) -> Result<JobCounts> {
        self.with_cursor(topic, name, |cursor| {
            Ok(cursor.report(&self.cursors.count_delayed()?)?.counts)
        })
    }

    pub(crate) fn jobs(
        &self,
        topic: &str,
        name: &str,
        state: JobState,
        max_messages: usize,
    ) -> Result<Vec<JobReport>> {
        self.with_cursor(topic, name, |cursor| {
            self.with_refresh(|| {
                let mut jobs = cursor.list(state, max_messages)?;
                if state == JobState::Delayed {
                    jobs.extend(self.parked_jobs(cursor, max_messages)?);
                    jobs.sort_by_key(|job| job.due_ms.unwrap_or(i64::MAX));
                    jobs.truncate(max_messages);
                }
                Ok(jobs)
            })
        })
    }

    fn parked_jobs(&self, cursor: &CursorView<'_>, max: usize) -> Result<Vec<JobReport>> {
        let is_wanted =
            |parked: &ParkedMessage| parked.topic == cursor.topic && cursor.covers(parked.queue);
        // Held so that retention does not move the records.
        let mut parking = self.parking.lock();
        let mut jobs = Vec::new();
        for parked in parking.list(TIMER, max, is_wanted)? {
            let record = self.record_at(parked.position)?;
            let Ok(view) = MessageView::parse(&record) else { continue };
            let job = JobReport::of(JobState::Delayed, parked.queue, &view);
            jobs.push(JobReport { due_ms: Some(parked.time_ms), ..job });
        }
        Ok(jobs)
    }

    fn with_cursor<T>(
        &self,
        topic: &str,
        name: &str,
        read: impl FnOnce(&CursorView<'_>) -> Result<T>,
    ) -> Result<T> {
        self.engine.check_open()?;
        let entry = self.cursors.get_current(topic, name)?;
        self.cursors.finish_failed(&entry)?;
        read(&entry.view(&self.engine))
    }

    /// Returns a cursor, after moving the jobs that have failed for good to its dead letters.
    fn settled_cursor(&self, topic: &str, name: &str) -> Result<Arc<Entry>> {
        let entry = self.cursors.get(topic, name)?;
        self.cursors.finish_failed(&entry)?;
        Ok(entry)
    }

    pub(crate) fn purge(&self, topic: &str, name: &str, state: JobState) -> Result<u64> {
        self.engine.begin_change()?;
        if state == JobState::Running {
            let text = "state is \"running\": it must be ready, delayed or dead";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let entry = self.settled_cursor(topic, name)?;
        let mut canceled = 0;
        if state == JobState::Delayed {
            let mut all = self.cursors.all()?;
            all.retain(|other| &*other.topic == topic);
            // A parked message belongs to all cursors that cover its queue.
            canceled = self.cancel_delayed(topic, |queue| {
                all.iter().all(|one| one.view(&self.engine).covers(queue) == (&*one.name == name))
            })?;
        }
        Ok(canceled + self.cursors.purge(&entry, state)?)
    }

    /// Cancels the delayed messages for the selected queues of a topic, durably.
    pub(super) fn cancel_delayed(
        &self,
        topic: &str,
        is_selected: impl Fn(u32) -> bool,
    ) -> Result<u64> {
        let log = self.engine.log();
        let start = log.appended();
        let mut count = 0;
        self.end_parked(|parking| parking.cancel_all(topic, &is_selected, &mut count))?;
        log.flush_range(start..log.appended())?;
        Ok(count)
    }

    pub(crate) fn redrive(&self, topic: &str, name: &str, max: Option<u32>) -> Result<u64> {
        self.engine.begin_change()?;
        self.engine.log().status().check_not(LogState::Following)?;
        let log = self.engine.log();
        let appender = TermAppender { store: self, term: log.acks().term(), start: log.appended() };
        let entry = self.settled_cursor(topic, name)?;
        let outcome = self.cursors.redrive(&entry, max.map_or(u64::MAX, u64::from), &appender);
        self.limited.forget_usage(topic);
        outcome
    }
}

/// Appends for a call that began in `term`, when the log ended at `start`.
struct TermAppender<'a> {
    store: &'a LocalStore,
    term: Term,
    start: Position,
}

impl Appender for TermAppender<'_> {
    fn append(&self, message: &Message<'_>, original: Position) -> Result<()> {
        let LocalStore { engine, cleaner, .. } = self.store;
        engine.check_open()?;
        when_writable(engine, cleaner, || engine.write_ending(message, original)).map(drop)
    }

    fn secure(&self) -> Result<()> {
        let engine = &self.store.engine;
        engine.log().flush_range(self.start..engine.log().appended())?;
        engine.confirm_appended(self.term)
    }
}
