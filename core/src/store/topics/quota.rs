//! Quotas. Every new message of a topic that has one is written by [`Charge::write`]. Records that
//! replace earlier ones, such as deliveries of delayed messages, are never refused.

use std::cell::Cell;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::engine::append::{Receipt, check_batch};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::sum_bytes;
use spanlog_engine::log::Purpose;
use spanlog_engine::read::retry_reading;
use spanlog_engine::record::{Message, record_bytes};

use crate::cursor::Unfinished;
use crate::store::LocalStore;
use crate::store::topics::usage::{Account, bytes_of, first_young, measure_letters, moved_bytes};

/// A queue with fewer messages is summed up each time, which saves memory if there are many.
const MIN_CACHED_MESSAGES: u64 = 1024;

/// A measurement is costly if it visits more queues, pending jobs, dead letters and blocks of
/// parked messages.
const MAX_CHEAP_ITEMS: usize = 1000;

/// How long no measurement follows a costly one, in milliseconds. It takes locks that other topics
/// need. Appends are refused meanwhile if they exceed the room that it has found.
const PAUSE_MS: u64 = 100;

/// Writes the records of one append, if the quota of their topic has room.
#[derive(Debug)]
pub struct Charge<'a> {
    engine: &'a Engine,
    topic: &'a str,
    quota: Option<u64>,
    /// See [`Account::bytes`].
    bytes: Cell<Option<u64>>,
    /// The end of the records, once they are written.
    end: Cell<Position>,
}

impl Charge<'_> {
    /// Like [`Engine::write`], for new messages or the records in which they are parked.
    pub fn write(&self, records: &[Message<'_>], durable: bool) -> Result<Receipt> {
        let engine = self.engine;
        let Some(quota) = self.quota else {
            return engine.write(records, Purpose::Message, durable);
        };
        // All other reasons for a refusal come first.
        engine.log().admit(Purpose::Message)?;
        check_batch(records)?;
        let mut size = 0;
        for record in records {
            size += record_bytes(record, engine.encoding())? as u64;
        }
        // No later attempt could succeed.
        if size > quota {
            let text = format!("{size} bytes are more than the quota of topic {}", self.topic);
            return Err(Error::new(ErrorKind::TooLarge, text).with_limit(quota));
        }
        let bytes = self.bytes.get().unwrap_or(u64::MAX);
        if bytes.checked_add(size).is_none_or(|total| total > quota) {
            let text = format!(
                "topic {} has {bytes} bytes, and {size} more would exceed its quota of {quota}",
                self.topic
            );
            let error = Error::new(ErrorKind::Full, text).with_topic(self.topic).with_limit(quota);
            return Err(error.with_advice(
                "finish its jobs, purge its dead letters, let it expire, or raise the quota",
            ));
        }
        let receipt = engine.write(records, Purpose::Message, durable)?;
        self.bytes.set(Some(bytes + size));
        self.end.set(receipt.end);
        Ok(receipt)
    }
}

impl LocalStore {
    /// Calls `write` with the charge for an append to the topic `name`. If that finds no room,
    /// measures the topic and calls it again.
    pub(in crate::store) fn with_quota<T>(
        &self,
        name: &str,
        write: impl Fn(&Charge<'_>) -> Result<T>,
    ) -> Result<T> {
        let engine = &*self.engine;
        let mut charge =
            Charge { engine, topic: name, quota: None, bytes: None.into(), end: Cell::default() };
        let Some((topic, quota)) = self.limited.find_quota(name) else { return write(&charge) };
        charge.quota = Some(quota);
        let mut account = topic.account.lock();
        let age_ms = self.limited.counted_age_ms(topic.limits);
        if account.losses_version != engine.losses_version() || account.age_ms != age_ms {
            account.age_ms = age_ms;
            account.losses_version = engine.losses_version();
            account.forget();
        }
        let attempt = |account: &mut Account| {
            charge.bytes.set(account.bytes);
            let outcome = write(&charge);
            account.bytes = charge.bytes.get();
            account.end = account.end.max(charge.end.get());
            outcome
        };
        let outcome = attempt(&mut account);
        if !is_refusal(&outcome) {
            return outcome;
        }
        if let Some(measured_ms) = account.measured_ms
            && account.bytes.is_some()
            && measured_ms.abs_diff(engine.clock().steady_ms()) < PAUSE_MS
        {
            return outcome;
        }
        // Retention may delete files meanwhile.
        let items = retry_reading(|| self.measure(name, &mut account))?;
        account.measured_ms = (items > MAX_CHEAP_ITEMS).then(|| engine.clock().steady_ms());
        attempt(&mut account)
    }

    /// Sets the exact bytes of an account. Returns the number of items that it has visited.
    fn measure(&self, name: &str, account: &mut Account) -> Result<usize> {
        let engine = &*self.engine;
        engine.make_visible(account.end.min(engine.log().appended()))?;
        engine.index_topic(name)?;
        // In this order, a message that is delivered in between is not missed.
        let mut parking = self.parking.lock();
        let mut bytes: u64 = parking.parked_bytes(Some(name))?.values().sum();
        let mut items = parking.counted_blocks();
        drop(parking);
        let queues = engine.queues().of_topic(name);
        if queues.iter().any(|queue| queue.has_unindexed()) {
            engine.make_visible(engine.log().appended())?;
            engine.index_topic(name)?;
        }
        let cutoff = self.limited.cutoff(account.age_ms, self.cleaner.note_clock_step());
        let young: Vec<_> = queues.iter().map(|queue| first_young(engine, queue, cutoff)).collect();
        let cursors = self.cursors.of_topic(name)?;
        let unfinished = Unfinished::lock(&cursors, name);
        let mut counted = Vec::new();
        for (queue, young) in queues.iter().zip(young) {
            counted.push(unfinished.jobs(engine, queue, young)?);
        }
        drop(unfinished);
        // Afterwards, so that a job that fails meanwhile counts as one of the two.
        let (letters, letter_bytes) = measure_letters(engine, &cursors, name, sum_bytes)?;
        items = items.saturating_add(usize::try_from(letters).unwrap_or(MAX_CHEAP_ITEMS));
        bytes += letter_bytes;
        for (queue, jobs) in queues.iter().zip(&counted) {
            items += 1 + jobs.pending.len() + jobs.copies.len() + jobs.visited;
            bytes += moved_bytes(engine, &jobs.copies)?;
            bytes += bytes_of(queue, jobs, |offsets| {
                if offsets.end.saturating_sub(offsets.start) < MIN_CACHED_MESSAGES {
                    account.sizes.remove(&queue.id());
                    return sum_bytes(queue, offsets);
                }
                account.sizes.entry(queue.id()).or_default().sum(queue, offsets)
            })?;
        }
        account.bytes = Some(bytes);
        Ok(items)
    }
}

fn is_refusal<T>(outcome: &Result<T>) -> bool {
    outcome.as_ref().is_err_and(|error| error.topic().is_some())
}
