//! The report on the space of topics. Its cost does not grow with the number of messages, except
//! for the dead letters of topics with a quota, and it opens a limited number of queues.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::{ConsumeQueue, estimate_bytes};
use spanlog_engine::read::retry_reading;
use spanlog_engine::record::is_system_topic;

use crate::cursor::{CursorsByTopic, Unfinished};
use crate::host::TopicReport;
use crate::journal::Limits;
use crate::store::LocalStore;
use crate::store::topics::usage::{bytes_of, first_young, measure_letters, moved_bytes};

/// Number of queues of a topic that are measured. The others are assumed to be alike.
const MAX_QUEUES_OF_TOPIC: usize = 64;

/// The largest topics are searched among the first ones that have this many queues.
const MAX_QUEUES: usize = 2048;

/// The metrics have this many of the largest topics, and as many others with quotas.
const MONITORED_TOPICS: usize = 20;

/// A topic that has not been measured yet.
#[derive(Debug, Default)]
struct Candidate {
    limits: Limits,
    /// Its queues with messages.
    queues: Vec<Arc<ConsumeQueue>>,
    messages: u64,
    parked_bytes: u64,
}

impl LocalStore {
    pub(crate) fn topic_usage(
        &self,
        topic: Option<&str>,
        max_topics: usize,
    ) -> Result<Vec<TopicReport>> {
        self.engine.check_open()?;
        let mut reports = self.measure_topics(topic, max_topics)?;
        reports.truncate(max_topics);
        Ok(reports)
    }

    /// Returns the topics of the metrics, which have to work while a disk fails.
    pub(in crate::store) fn monitored_topics(&self) -> Vec<TopicReport> {
        let mut reports = self.measure_topics(None, MONITORED_TOPICS).unwrap_or_else(|error| {
            log::debug!("cannot measure the topics: {error}");
            Vec::new()
        });
        let mut others = reports.split_off(reports.len().min(MONITORED_TOPICS));
        others.retain(|report| report.quota_bytes.is_some());
        let used =
            |one: &TopicReport| one.counted_bytes as f64 / one.quota_bytes.unwrap_or(1) as f64;
        others.sort_by(|one, other| used(other).total_cmp(&used(one)));
        reports.extend(others.into_iter().take(MONITORED_TOPICS));
        reports
    }

    /// Measures `topic`, or else at least `min_topics` of the topics. The largest comes first.
    fn measure_topics(&self, topic: Option<&str>, min_topics: usize) -> Result<Vec<TopicReport>> {
        self.engine.index_if_possible();
        let cursors = self.cursors.by_topic()?;
        let mut candidates = Vec::from_iter(self.candidates(topic, &cursors)?);
        candidates.sort_by_key(|(_, one)| Reverse((one.messages, one.parked_bytes)));
        // Topics with a quota have a budget of their own, since a small one can be full too.
        let mut measured_queues = [0; 2];
        let mut reports = Vec::new();
        for (name, mut candidate) in candidates {
            let measured =
                &mut measured_queues[usize::from(candidate.limits.quota_bytes.is_some())];
            if *measured >= MAX_QUEUES && reports.len() >= min_topics {
                continue;
            }
            candidate.queues.sort_by_key(|queue| Reverse(messages_of(queue)));
            candidate.queues.truncate(MAX_QUEUES_OF_TOPIC);
            *measured += candidate.queues.len().max(1);
            reports.push(retry_reading(|| self.report_on(&name, &candidate, &cursors))?);
        }
        reports.sort_by_cached_key(|report| (Reverse(report.bytes), report.topic.clone()));
        Ok(reports)
    }

    /// Returns `topic` or all topics, as far as they have messages or limits. Opens no queue.
    fn candidates(
        &self,
        topic: Option<&str>,
        cursors: &CursorsByTopic,
    ) -> Result<BTreeMap<String, Candidate>> {
        let mut found = BTreeMap::<String, Candidate>::new();
        let queues = match topic {
            Some(topic) => self.engine.queues().of_topic(topic),
            None => self.engine.queues().all(),
        };
        let moved = cursors.moved_queues();
        for queue in queues {
            let messages = messages_of(&queue);
            let is_used = messages > 0 || moved.contains(&(queue.topic(), queue.id()));
            if is_used && !is_system_topic(queue.topic()) {
                let candidate = found.entry(queue.topic().to_owned()).or_default();
                candidate.messages += messages;
                candidate.queues.push(queue);
            }
        }
        for (name, bytes) in retry_reading(|| self.parking.lock().parked_bytes(topic))? {
            found.entry(name).or_default().parked_bytes = bytes;
        }
        self.journal.read(|values| {
            let mut add = |name: &str, limits| {
                if limits != Limits::default() {
                    found.entry(name.to_owned()).or_default().limits = limits;
                }
            };
            match topic {
                Some(name) => add(name, Limits::of(values, name)),
                None => Limits::all(values).for_each(|(name, limits)| add(name, limits)),
            }
        })?;
        Ok(found)
    }

    fn report_on(
        &self,
        name: &str,
        candidate: &Candidate,
        cursors: &CursorsByTopic,
    ) -> Result<TopicReport> {
        let Candidate { limits, queues, messages, parked_bytes } = candidate;
        let age_ms = self.limited.counted_age_ms(*limits);
        let cutoff = self.limited.cutoff(age_ms, self.cleaner.note_clock_step());
        let mut measured = 0;
        let mut bytes = 0;
        let mut counted_bytes = 0;
        let mut held_bytes = 0;
        let mut held_by = None;
        let mut most_held = 0;
        for queue in queues {
            let young = first_young(&self.engine, queue, cutoff);
            let unfinished = Unfinished::lock(cursors, name);
            let counted = unfinished.jobs(&self.engine, queue, young)?;
            let slowest = unfinished.slowest(queue);
            drop(unfinished);
            let bounds = queue.bounds();
            let estimate =
                |from: u64| estimate_bytes(queue, from.max(bounds.min.get())..bounds.max.get());
            measured += bounds.max.since(bounds.min);
            let moved = moved_bytes(&self.engine, &counted.copies)?;
            bytes += moved + estimate(0)?;
            counted_bytes += moved + bytes_of(queue, &counted, |offsets| estimate(offsets.start))?;
            let Some((floor, cursor)) = slowest else { continue };
            let held = moved + estimate(floor)?;
            held_bytes += held;
            if held > most_held {
                most_held = held;
                held_by = Some(cursor.to_string());
            }
        }
        let mut letter_bytes = 0;
        if limits.quota_bytes.is_some() {
            (_, letter_bytes) = measure_letters(&self.engine, cursors, name, estimate_bytes)?;
        }
        let scale = |bytes: u64| {
            if queues.len() < MAX_QUEUES_OF_TOPIC || measured == 0 {
                return bytes;
            }
            let scaled = u128::from(bytes) * u128::from(*messages) / u128::from(measured);
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        Ok(TopicReport {
            topic: name.to_owned(),
            messages: *messages,
            bytes: scale(bytes).saturating_add(*parked_bytes),
            parked_bytes: *parked_bytes,
            held_bytes: scale(held_bytes),
            held_by,
            counted_bytes: scale(counted_bytes).saturating_add(*parked_bytes + letter_bytes),
            quota_bytes: limits.quota_bytes,
            retention_ms: limits.retention_ms,
        })
    }
}

fn messages_of(queue: &ConsumeQueue) -> u64 {
    let bounds = queue.bounds();
    bounds.max.since(bounds.min)
}
