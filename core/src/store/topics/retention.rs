//! The retention of topics. Each round of cleaning hides the messages that have expired, and
//! deletes the oldest segments if they have no others.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{NextOffsets, Position, QueueOffset};
use spanlog_engine::directory::retention::Holder;
use spanlog_engine::engine::changes::JOURNAL_TOPIC;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::{
    ConsumeQueue, end_of_unused, has_expired, outdated_expirations,
};
use spanlog_engine::log::LogState;
use spanlog_engine::maintenance::cleaner::{Cleaner, Hold};
use spanlog_engine::maintenance::loss::offline_positions;
use spanlog_engine::read::{Cutoff, MOVED_TOPIC};

use crate::cursor::Unfinished;
use crate::delay::record::is_parking_topic;
use crate::journal::Limits;
use crate::store::topics::limited::{LimitedTopics, Topic};

/// Number of topics whose messages one round searches. Writers may be waiting for it.
const ROUND_TOPICS: usize = 10_000;

impl LimitedTopics {
    /// Hides the expired messages of all topics.
    pub fn expire_all(&self, now_ms: i64) {
        self.expire_after(None, usize::MAX, now_ms);
    }

    /// Hides the expired messages of the topics after `last`. Returns the topic at which it has
    /// stopped, if `max_topics` have had messages to search.
    fn expire_after(
        &self,
        mut last: Option<Arc<str>>,
        max_topics: usize,
        now_ms: i64,
    ) -> Option<Arc<str>> {
        let mut searched = 0;
        while let Some((name, topic)) = self.after(last.as_deref()) {
            if searched == max_topics {
                return last;
            }
            if let Some(cutoff) = self.cutoff(topic.limits.retention_ms, now_ms)
                && topic.oldest_ms.fetch_min(now_ms, Ordering::Relaxed) <= cutoff.time_ms
            {
                searched += 1;
                // The next round tries again.
                if let Err(error) = self.expire(&name, &topic, cutoff, now_ms) {
                    log::debug!("the messages of topic {name} cannot expire yet: {error}");
                }
            }
            last = Some(name);
        }
        self.journal.publish_expired();
        None
    }

    /// Hides the messages of a topic that precede both `cutoff` and the first unfinished job of
    /// their queue. Does nothing unless this store makes the changes.
    fn expire(&self, name: &str, topic: &Topic, cutoff: Cutoff, now_ms: i64) -> Result<()> {
        let engine = &*self.engine;
        if self.journal.is_followed() || engine.log().status().is(LogState::EndMissing) {
            return Ok(());
        }
        engine.index_topic(name)?;
        let queues = engine.queues().of_topic(name);
        let mut oldest_ms = now_ms;
        let mut ends = Vec::new();
        let mut outcome = Ok(());
        for queue in &queues {
            // Messages that are not visible yet have an unknown age.
            if queue.has_unindexed() {
                oldest_ms = i64::MIN;
            }
            match cutoff.first_young(engine, queue) {
                Ok((end, young_ms)) => {
                    oldest_ms = oldest_ms.min(young_ms);
                    ends.push((&**queue, end));
                }
                Err(error) => outcome = Err(error),
            }
        }
        ends.retain(|(queue, end)| queue.bounds().min.get() < *end);
        if !ends.is_empty() {
            self.cursors.with_unfinished(name, |mut unfinished| {
                // First, so that no crash brings back a job whose message has expired.
                unfinished.save()?;
                for (queue, end) in &mut ends {
                    let floor = unfinished.floor(queue);
                    if floor < *end {
                        *end = floor;
                        oldest_ms = i64::MIN;
                    }
                }
                ends.retain(|(queue, end)| queue.bounds().min.get() < *end);
                if ends.is_empty() { Ok(()) } else { self.journal.expire(&ends) }
            })?;
        }
        outcome?;
        topic.oldest_ms.store(oldest_ms, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the offsets below which a requested round with this `retention` would hide further
    /// messages. Also works in a read-only store, which has not loaded the limits.
    fn preview_expiry(&self, retention: Duration, now_ms: i64) -> Result<NextOffsets> {
        let engine = &*self.engine;
        let topics: Vec<_> = self.journal.read(|values| {
            Limits::all(values).map(|(name, limits)| (name.to_owned(), limits)).collect()
        })?;
        let mut ends = NextOffsets::new();
        if topics.is_empty() {
            return Ok(ends);
        }
        let cursors = self.cursors.by_topic_after_expiry(retention)?;
        for (name, limits) in topics {
            let Some(cutoff) = self.cutoff(limits.retention_ms, now_ms) else { continue };
            engine.index_topic(&name)?;
            for queue in engine.queues().of_topic(&name) {
                let Ok((young, _)) = cutoff.first_young(engine, &queue) else { continue };
                let end = young.min(Unfinished::lock(&cursors, &name).floor(&queue));
                if queue.bounds().min.get() < end {
                    ends.insert((name.clone(), queue.id()), QueueOffset::new(end));
                }
            }
        }
        Ok(ends)
    }

    /// Has the journal forget the expired messages whose segments were deleted.
    fn forget_deleted(&self) -> Result<()> {
        let engine = &*self.engine;
        let queues = outdated_expirations(engine.queues());
        // The queues may lack the messages of an offline directory.
        if queues.is_empty()
            || self.journal.is_followed()
            || engine.log().status().is(LogState::EndMissing)
            || !offline_positions(engine).is_empty()
        {
            return Ok(());
        }
        self.journal.forget_expired(&queues)
    }
}

impl Hold for LimitedTopics {
    fn holders(&self) -> Vec<Holder> {
        Vec::new()
    }

    fn begin_round(&self, cleaner: &Cleaner, _now_ms: i64) {
        let mut last = self.expired_up_to.lock();
        if let Err(error) = self.forget_deleted() {
            log::debug!("cannot forget expired messages yet: {error}");
        }
        *last = self.expire_after(last.take(), ROUND_TOPICS, cleaner.note_clock_step());
        if last.is_some() {
            self.engine.directories().shortage().request_round();
        }
    }

    fn expired_end(&self) -> Position {
        if !has_expired(self.engine.queues()) {
            return Position::ZERO;
        }
        end_of_expired(&self.engine, |queue| queue.bounds().min.get())
    }

    fn preview_expired_end(&self, retention: Duration, now_ms: i64) -> Position {
        let ends = self.preview_expiry(retention, now_ms).unwrap_or_default();
        if ends.is_empty() {
            return self.expired_end();
        }
        end_of_expired(&self.engine, |queue| {
            let end = ends.get(&(queue.topic().to_owned(), queue.id()));
            end.copied().unwrap_or(queue.bounds().min).get()
        })
    }
}

/// Returns a position before which all messages have expired. `first_kept` returns the offset at
/// which the expired messages of a queue end.
fn end_of_expired(engine: &Engine, first_kept: impl Fn(&ConsumeQueue) -> u64) -> Position {
    // The queues may lack the messages of an offline directory.
    if !offline_positions(engine).is_empty() {
        return Position::ZERO;
    }
    let snapshot = engine.log().snapshot();
    let Some(oldest) = snapshot.segments().first() else { return Position::ZERO };
    // First, because the queues have no later records.
    let mut end = engine.indexed();
    for queue in engine.queues().all() {
        let bounds = queue.bounds();
        // The records of these topics have holds of their own.
        let is_held =
            matches!(queue.topic(), JOURNAL_TOPIC | MOVED_TOPIC) || is_parking_topic(queue.topic());
        if is_held {
            continue;
        }
        let kept = first_kept(&queue);
        let kept = end_of_unused(&queue, kept).unwrap_or(kept);
        if kept >= bounds.max.get() {
            continue;
        }
        match queue.next_entry(kept, kept + 1) {
            Ok(Some((_, first))) if first.position >= oldest.end() => {
                end = end.min(first.position);
            }
            // The message is in the oldest segment, or may be restored to it.
            _ => return Position::ZERO,
        }
    }
    end
}
