//! Reads by offset, and the offsets of queues and groups.

use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use rocketmq_proxy::v2::Code;
use spanlog::jobs::Seek;
use spanlog::read::{Boundary, Bounds, ReadStatus};
use spanlog::report::CursorQueue;
use spanlog::{Batch, QueueOffset, ReadLimits};
use tokio::time::Instant;

use crate::broker::{Broker, client_time_ms};
use crate::connection::CONNECTION;
use crate::statistics::now_ms;
use crate::status::{Refusal, Reply};
use crate::subscription::{Filter, Pulled, Subscription};

/// The longest wait of a pull. The proxy applies the same limit to receiving.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// The end of the log that counts as being in memory: its age and its length.
const RECENT_MS: i64 = 30_000;
const RECENT_BYTES: u64 = 256 << 20;

/// A request to read a queue.
#[derive(Clone)]
pub struct Pull {
    pub subscription: Arc<Subscription>,
    pub queue: u32,
    pub offset: QueueOffset,
    pub filter: Arc<Filter>,
    pub max_messages: u32,
    /// Time to wait for a message that matches.
    pub wait: Duration,
}

impl Broker {
    /// Reads messages, or waits for some. Returns what `copy` makes of them.
    pub async fn pull<T: Send + 'static>(
        self: &Arc<Self>,
        mut pull: Pull,
        copy: impl FnOnce(&Self, &Batch) -> Reply<T> + Clone + Send + 'static,
    ) -> Reply<T> {
        let subscription = Arc::clone(&pull.subscription);
        let deadline = Instant::now() + pull.wait.min(MAX_WAIT);
        let connection = CONNECTION.get();
        let mut is_at_end = false;
        loop {
            // Any queue of the topic ends the wait.
            let changed = subscription.changed();
            let end = self.bounds(subscription.cursor.topic(), pull.queue)?.max;
            if end == pull.offset && subscription.wait_until(deadline, changed).await.is_some() {
                is_at_end = true;
                continue;
            }
            let may_continue = Instant::now() < deadline && !connection.closing.is_cancelled();
            let is_cached = is_at_end || self.is_recent(&pull)?;
            let permit = connection.begin_read().await?;
            let request = pull.clone();
            let copy = copy.clone();
            let read = move |broker: &Self| {
                let _permit = permit;
                let batch = broker.read(&request)?;
                if may_continue && batch.status() == ReadStatus::NoMatch {
                    return Ok(Continue(batch.next()));
                }
                broker.record_pull(&request, &batch);
                copy(broker, &batch).map(Break)
            };
            // Reading from memory takes less time than waking another thread.
            match if is_cached { read(self)? } else { self.blocking(read).await? } {
                Continue(next) => pull.offset = next,
                Break(copied) => return Ok(copied),
            }
        }
    }

    /// Returns true if the messages of a pull were written so recently that they are in memory.
    fn is_recent(&self, pull: &Pull) -> Reply<bool> {
        let last = pull.subscription.pulled.lock().get(&pull.queue).copied();
        let Some(last) = last.filter(|last| last.next <= pull.offset) else { return Ok(false) };
        let distance = self.store.watermarks()?.appended.since(last.position);
        Ok(now_ms() - last.store_ms <= RECENT_MS && distance <= RECENT_BYTES)
    }

    fn record_pull(&self, pull: &Pull, batch: &Batch) {
        let subscription = &pull.subscription;
        self.count_read(subscription, batch.len(), batch.len_bytes());
        if let Some(first) = batch.get(0)
            && let Ok(view) = first.decode()
        {
            let store_ms = view.store_ms();
            let pulled = Pulled { next: batch.next(), position: first.position(), store_ms };
            subscription.pulled.lock().insert(pull.queue, pulled);
        }
    }

    fn read(&self, pull: &Pull) -> spanlog::Result<Batch> {
        let Pull { queue, offset, max_messages, .. } = *pull;
        let topic = pull.subscription.cursor.topic();
        let limits = read_limits(max_messages);
        match &*pull.filter {
            (tags, Some(sql)) => self.store.read_where(topic, queue, offset, tags, sql, limits),
            (tags, None) => self.store.read_filtered(topic, queue, offset, tags, limits),
        }
    }

    /// Reads the message at an offset. May wait for the disk.
    pub fn read_one(&self, topic: &str, queue: u32, offset: QueueOffset) -> Reply<Batch> {
        let one = ReadLimits::new().max_messages(1);
        Ok(self.store.read(topic, queue, offset, one)?)
    }

    /// Returns the first and the next offset of a queue. Both are 0 before its first message.
    pub fn bounds(&self, topic: &str, queue: u32) -> Reply<Bounds> {
        Ok(self.store.bounds(topic, queue)?.unwrap_or_default())
    }

    /// Returns the offset of the first message at or after a time, or else the end of the queue.
    /// May wait for the disk.
    pub fn offset_at(&self, topic: &str, queue: u32, time_ms: i64) -> Reply<QueueOffset> {
        Ok(self.store.offset_at(topic, queue, client_time_ms(time_ms), Boundary::Lower)?)
    }

    /// Returns where a consumer begins that is to get all messages since a time. May wait for the
    /// disk.
    pub fn offset_since(&self, topic: &str, queue: u32, since_ms: i64) -> Reply<QueueOffset> {
        match self.store.offset_at(topic, queue, since_ms, Boundary::Lower) {
            Ok(offset) => Ok(offset),
            // A sick disk must not keep it from starting, and the first message skips nothing.
            Err(_) => Ok(self.bounds(topic, queue)?.min),
        }
    }

    /// Returns the first offset of a queue that a group has not acknowledged.
    pub async fn group_offset(
        self: &Arc<Self>,
        subscription: &Arc<Subscription>,
        queue: u32,
    ) -> Reply<QueueOffset> {
        // A consumer that has just given up the queue may have sent its commit.
        drop(subscription.committed.lock().await);
        let subscription = Arc::clone(subscription);
        // The whole report would wait for the delayed messages, which a new leader has to read.
        let read = move |broker: &Self| {
            let cursor = &subscription.cursor;
            Ok(broker.store.cursor_queues(cursor.topic(), cursor.name())?)
        };
        Ok(first_unacknowledged(&self.blocking(read).await?, queue))
    }

    /// Like [`Broker::group_offset`] in a broker that does not lead, which may lack the last
    /// commits. Returns `None` if its store has no readable cursor of the group.
    pub fn copied_offset(&self, group: &str, topic: &str, queue: u32) -> Option<QueueOffset> {
        let queues = self.store.cursor_queues(topic, group).ok()?;
        Some(first_unacknowledged(&queues, queue))
    }

    /// Moves a group to an offset of a queue.
    pub async fn set_group_offset(
        self: &Arc<Self>,
        subscription: &Arc<Subscription>,
        queue: u32,
        offset: QueueOffset,
    ) -> Reply<()> {
        let mut committed = subscription.committed.lock().await;
        let subscription = Arc::clone(subscription);
        self.blocking(move |broker| {
            let cursor = &subscription.cursor;
            // The store creates a queue with its first message.
            let is_missing = broker.store.bounds(cursor.topic(), queue)?.is_none();
            if is_missing && offset == QueueOffset::ZERO {
                return Ok(());
            }
            let outcome = cursor.seek(Seek::Offset { queue, offset });
            outcome.map_err(Refusal::invalid_as(Code::IllegalOffset))
        })
        .await?;
        committed.insert(queue, (offset, Instant::now()));
        Ok(())
    }
}

/// Returns the limits of one response. Its first message may be larger.
pub fn read_limits(batch_size: u32) -> ReadLimits {
    ReadLimits::new().max_messages(batch_size.min(32) as usize).max_bytes(1 << 20)
}

fn first_unacknowledged(queues: &[CursorQueue], queue: u32) -> QueueOffset {
    let progress = queues.iter().find(|progress| progress.queue == queue);
    progress.map_or(QueueOffset::ZERO, |found| found.acknowledged.max(found.bounds.min))
}
