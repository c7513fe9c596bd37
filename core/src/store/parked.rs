//! Delayed messages and transactions.

use std::time::Duration;

use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::millis;
use spanlog_engine::record::Message;

use crate::delay::{HALF, ParkedMessage, Parking, TIMER};
use crate::ipc::local;
use crate::store::{LocalStore, Store};

impl Store {
    /// Stores a message that only appears in its topic after [`Store::commit`], and returns the id
    /// of this transaction. That is the message's unique id, which the caller can set as property
    /// `UNIQ_KEY`.
    ///
    /// The transaction stays open until it is decided, across restarts and regardless of retention.
    /// Preparing and deciding are as durable as an append: without group durability, call
    /// [`Store::flush`] to protect them from a power failure.
    ///
    /// # Errors
    /// As [`Store::append`]. Also `Invalid` if the message has a delay.
    pub fn prepare(&self, message: &Message<'_>) -> Result<String> {
        let store = local!(self.backend(), |remote| remote.prepare(message));
        store.prepare(message)
    }

    /// Appends a prepared message to its topic. If several have this id, only one is committed.
    ///
    /// # Errors
    /// `Invalid` if the transaction is unknown or was already decided. Otherwise as
    /// [`Store::append`] and [`Store::read`].
    pub fn commit(&self, id: &str) -> Result<()> {
        let store = local!(self.backend(), |remote| remote.decide(id, true));
        store.end_pending(|parking| parking.commit(id))
    }

    /// Discards a prepared message.
    ///
    /// # Errors
    /// As [`Store::commit`].
    pub fn rollback(&self, id: &str) -> Result<()> {
        let store = local!(self.backend(), |remote| remote.decide(id, false));
        store.end_pending(|parking| parking.rollback(id))
    }

    /// Writes the files that a RocketMQ broker needs to deliver exactly the delayed messages that
    /// are still pending, and stops delivering. Close the store afterwards.
    ///
    /// # Errors
    /// `Invalid` if the store is shared. Otherwise as [`Store::append_durable`] and
    /// [`Store::read`].
    pub fn hand_over(&self) -> Result<()> {
        if self.options().shared {
            let text = "cannot hand over a shared store: other processes could continue to deliver";
            return Err(Error::new(ErrorKind::Invalid, text).at(self.root()));
        }
        self.local()?.delay.lock().hand_over()
    }
}

impl LocalStore {
    pub(crate) fn delayed(
        &self,
        topic: Option<&str>,
        max_messages: usize,
    ) -> Result<Vec<ParkedMessage>> {
        let is_wanted = |message: &ParkedMessage| topic.is_none_or(|topic| message.topic == topic);
        self.with_refresh(|| self.delay.lock().list(TIMER, max_messages, is_wanted))
    }

    pub(crate) fn cancel(&self, topic: &str, key: &str) -> Result<usize> {
        self.end_pending(|parking| parking.cancel(topic, key))
    }

    pub(crate) fn transactions(
        &self,
        min_age: Duration,
        max_messages: usize,
    ) -> Result<Vec<ParkedMessage>> {
        let latest_ms = self.engine.clock.now_ms().saturating_sub_unsigned(millis(min_age));
        let is_wanted = |message: &ParkedMessage| min_age.is_zero() || message.time_ms <= latest_ms;
        self.with_refresh(|| self.delay.lock().list(HALF, max_messages, is_wanted))
    }

    /// Calls `end`, which appends records, and publishes them.
    fn end_pending<T>(&self, end: impl FnOnce(&mut Parking) -> Result<T>) -> Result<T> {
        self.engine.log.check_unfenced()?;
        let outcome = end(&mut self.delay.lock());
        let ended = outcome.inspect_err(|error| self.engine.count_refusal(error))?;
        let end = self.engine.log.appended();
        self.engine.publish_appended()?;
        self.acks.wait(end).map(|()| ended)
    }
}
