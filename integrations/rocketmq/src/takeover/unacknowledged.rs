//! Finds the messages that a RocketMQ broker delivered, but that were not acknowledged.
//!
//! The consumer offsets are past these messages. A broker advances the offset when it delivers to a
//! RocketMQ 5 client, and records the delivery and its acknowledgement as delayed messages of its
//! revive topic (`PopReviveService`). Failed messages are copied to retry topics.

use std::collections::{BTreeSet, HashSet};

use serde::Deserialize;
use spanlog::jobs::CursorOffsets;
use spanlog::record::MessageView;
use spanlog::report::{ParkedMessage, QueueReport};
use spanlog::{Error, ErrorKind, QueueOffset, ReadLimits, Result, Store};

use crate::catalog::RETRY_PREFIX;
use crate::subscription::Address;
use crate::transactions::by_id;

/// Prefix of the revive topic.
const REVIVE_PREFIX: &str = "rmq_sys_REVIVE_LOG_";
const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";

/// One response to a consumer.
#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
struct Pop {
    #[serde(rename = "c")]
    group: String,
    #[serde(rename = "t")]
    topic: String,
    #[serde(rename = "q")]
    queue: u32,
    #[serde(rename = "pt")]
    time_ms: i64,
}

/// A message of the revive topic: RocketMQ's `PopCheckPoint`, `AckMsg` or `BatchAckMsg`.
#[derive(Deserialize)]
struct Revive {
    #[serde(flatten)]
    pop: Pop,
    /// Not a part of `pop`: after a renewal, it differs between delivery and acknowledgement.
    #[serde(rename = "so")]
    start: u64,
    /// The number of delivered messages.
    #[serde(default, rename = "n")]
    count: u8,
    /// Their distances from the start, unless they are consecutive.
    #[serde(default, rename = "d")]
    distances: Vec<u64>,
    #[serde(rename = "ao")]
    acknowledged: Option<u64>,
    #[serde(default, rename = "aol")]
    acknowledged_list: Vec<u64>,
}

/// What a broker knew about unacknowledged messages.
pub struct Unacknowledged<'a> {
    store: &'a Store,
    offsets: &'a [CursorOffsets],
    /// Delayed messages of the revive and retry topics.
    delayed: Vec<ParkedMessage>,
    /// The queues of these topics.
    queues: Vec<QueueReport>,
    /// Deliveries without an acknowledgement, with their offsets.
    in_flight: Vec<(Pop, u64)>,
}

impl<'a> Unacknowledged<'a> {
    /// Reads the revive topic. `offsets` are all consumer offsets of the broker.
    pub fn read(store: &'a Store, offsets: &'a [CursorOffsets]) -> Result<Self> {
        let is_own =
            |topic: &str| topic.starts_with(REVIVE_PREFIX) || topic.starts_with(RETRY_PREFIX);
        // In this order, a message that becomes due in the meantime is seen at least once.
        let mut delayed = store.delayed(None, usize::MAX)?;
        delayed.retain(|message| is_own(&message.topic));
        store.flush()?;
        store.wait_indexed()?;
        let mut queues = store.queues()?;
        queues.retain(|queue| is_own(&queue.topic));
        let mut all = Self { store, offsets, delayed, queues, in_flight: Vec::new() };
        all.in_flight = all.read_in_flight()?;
        Ok(all)
    }

    fn read_in_flight(&self) -> Result<Vec<(Pop, u64)>> {
        let mut delivered = HashSet::new();
        let mut acknowledged = HashSet::new();
        let is_revive = |topic: &str| topic.starts_with(REVIVE_PREFIX);
        self.visit_unconsumed(REVIVE_GROUP, is_revive, |view| {
            let revive: Revive = serde_json::from_slice(&view.body()?)
                .map_err(|error| self.corrupt(view.position().get(), error))?;
            let key = |offset| (revive.pop.clone(), offset);
            let distance = |at: u8| revive.distances.get(usize::from(at)).map_or(at.into(), |d| *d);
            let offset = |at| revive.start.saturating_add(distance(at));
            delivered.extend((0..revive.count).map(offset).map(key));
            let offsets = revive.acknowledged.iter().chain(&revive.acknowledged_list);
            acknowledged.extend(offsets.copied().map(key));
            Ok(())
        })?;
        Ok(delivered.difference(&acknowledged).cloned().collect())
    }

    /// Returns the unacknowledged messages of a group in a topic. For a copy in a retry topic, this
    /// is the original.
    pub fn of(&self, group: &str, topic: &str) -> Result<BTreeSet<Address>> {
        // Classic consumers have one without the topic's name, which they continue to read.
        let retry_topics =
            ['_', '+'].map(|between| format!("{RETRY_PREFIX}{group}{between}{topic}"));
        let is_retry = |name: &str| retry_topics.iter().any(|retry| retry == name);
        let mut found = BTreeSet::new();
        self.visit_unconsumed(group, is_retry, |copy| self.add_original(copy, topic, &mut found))?;
        for (pop, offset) in self.in_flight.iter().filter(|(pop, _)| pop.group == group) {
            let offset = QueueOffset::new(*offset);
            if pop.topic == topic {
                found.insert((pop.queue, offset));
            } else if is_retry(&pop.topic) {
                let one = ReadLimits::new().max_messages(1);
                for copy in self.store.read(&pop.topic, pop.queue, offset, one)?.iter() {
                    self.add_original(&copy.decode()?, topic, &mut found)?;
                }
            }
        }
        Ok(found)
    }

    fn add_original(
        &self,
        copy: &MessageView<'_>,
        topic: &str,
        found: &mut BTreeSet<Address>,
    ) -> Result<()> {
        let originals =
            copy.unique_id().map(|id| self.store.query(topic, id, &by_id())).transpose()?;
        match originals.as_ref().and_then(|originals| originals.iter().last()) {
            Some(original) => drop(found.insert((original.queue(), original.queue_offset()))),
            None => log::warn!(
                "skipping the retry at position {}: its original is not in {topic}",
                copy.position()
            ),
        }
        Ok(())
    }

    /// Visits the messages of some topics that are still delayed or past the offsets of a group.
    fn visit_unconsumed(
        &self,
        group: &str,
        is_wanted: impl Fn(&str) -> bool,
        mut visit: impl FnMut(&MessageView<'_>) -> Result<()>,
    ) -> Result<()> {
        for ParkedMessage { position, .. } in self.delayed.iter().filter(|m| is_wanted(&m.topic)) {
            let record = self.store.get(*position)?;
            let corrupt = |damage| self.corrupt(position.get(), damage);
            visit(&MessageView::parse(&record).map_err(corrupt)?)?;
        }
        for QueueReport { topic, queue, .. } in self.queues.iter().filter(|q| is_wanted(&q.topic)) {
            let mut from = self.first_unconsumed(group, topic, *queue);
            loop {
                let batch = self.store.read(topic, *queue, from, ReadLimits::new())?;
                batch.iter().try_for_each(|stored| visit(&stored.decode()?))?;
                if batch.next() <= from {
                    break;
                }
                from = batch.next();
            }
        }
        Ok(())
    }

    fn first_unconsumed(&self, group: &str, topic: &str, queue: u32) -> QueueOffset {
        let cursor =
            self.offsets.iter().find(|cursor| cursor.name == group && cursor.topic == topic);
        let saved = cursor.and_then(|cursor| cursor.offsets.get(&queue));
        // The revive service saves the last offset that it processed, not the next one.
        let processed = u64::from(group == REVIVE_GROUP);
        QueueOffset::new(saved.map_or(0, |offset| offset.get().saturating_add(processed)))
    }

    fn corrupt(&self, position: u64, cause: impl std::fmt::Display) -> Error {
        let text = format!("cannot read the broker's record of a delivery: {cause}");
        Error::new(ErrorKind::Corrupt, text).at(self.store.root()).with_offset(position)
    }
}
