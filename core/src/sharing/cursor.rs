//! Cursors of a shared store. For each cursor that a client opens, the owner has a [`Member`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::disk::Deadline;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::TagFilter;
use spanlog_engine::read::ReadLimits;

use crate::cursor::{CursorOptions, Delivery, Lease, Member, Seek, Unflushed};
use crate::encoding::{decode, encode};
use crate::filter::PropertyFilter;
use crate::sharing::client::{Client, Handle, Restore};
use crate::sharing::server::Service;
use crate::sharing::wire::{WaitTime, client_limits};
use crate::timer::TimedMutex;

/// A handle that a client opens in the owner of a store. Topics come before names.
#[derive(Serialize, Deserialize)]
pub enum OpenRequest<'a> {
    /// The last field is the text of the condition, which the owner parses again.
    Cursor(&'a str, &'a str, #[serde(with = "SentOptions")] CursorOptions, Option<String>),
    WatchCursor(&'a str, &'a str),
    Watch(&'a str, Option<u32>),
    WatchAppended,
    Space,
}

/// The options of a cursor without its condition, as the argument of an operation.
#[derive(Serialize, Deserialize)]
pub struct SentCursorOptions(#[serde(with = "SentOptions")] pub CursorOptions);

#[derive(Serialize, Deserialize)]
#[serde(remote = "CursorOptions")]
struct SentOptions {
    queues: Option<Vec<u32>>,
    from_end: bool,
    visibility: Option<Duration>,
    max_pending: Option<usize>,
    hold_age: Option<Duration>,
    hold_bytes: Option<u64>,
    max_attempts: Option<u32>,
    by_priority: Option<bool>,
    ordered: Option<bool>,
    keep_leases: bool,
    tags: TagFilter,
    #[serde(skip)]
    condition: Option<PropertyFilter>,
}

/// What a client asks of its member. Most are the methods of [`Cursor`](crate::Cursor).
#[derive(Serialize, Deserialize)]
pub enum CursorRequest {
    /// Never waits, so that a client that was killed while it waited is not given a message. Also
    /// returns the number of events so far, and the visibility time in milliseconds.
    Poll(ReadLimits),
    /// Waits for more events than the given number, or until a message is due.
    Wait(u64, WaitTime),
    /// Lease and remaining time of the messages that the client processes.
    Reclaim(Vec<(Lease, Duration)>),
    Ack(Lease),
    AckUpTo(u32, QueueOffset),
    Nack(Lease, Duration, Option<String>),
    Release(Lease),
    Extend(Lease, Duration),
    Seek(Seek),
    /// Has the term that the first change since the last flush has returned.
    Flush(u64),
    Report,
    NextDue,
    SaveOptions,
    DeadLetter(Lease, Option<String>),
}

/// The messages that a client processes.
#[derive(Debug, Default)]
struct Held {
    /// Their leases and deadlines, by queue and offset.
    leases: BTreeMap<(u32, QueueOffset), (Lease, Deadline)>,
    /// Their number after the expired ones were last removed.
    unexpired: usize,
}

impl Held {
    fn insert(&mut self, lease: Lease, deadline: Deadline) {
        self.leases.insert((lease.queue, lease.offset), (lease, deadline));
        // Messages that other handles have finished would otherwise accumulate.
        if self.leases.len() > MIN_HELD.max(2 * self.unexpired) {
            self.leases.retain(|_, (_, deadline)| !deadline.remaining().is_zero());
            self.unexpired = self.leases.len();
        }
    }

    /// Removes a lease, but not a later one of the same message.
    fn remove(&mut self, lease: Lease) {
        let key = (lease.queue, lease.offset);
        if let Some((known, _)) = self.leases.get(&key)
            && *known == lease
        {
            self.leases.remove(&key);
        }
    }
}

/// Number of leases up to which a client keeps those that have expired.
const MIN_HELD: usize = 1 << 16;

/// A cursor of a client.
#[derive(Debug)]
pub struct RemoteCursor {
    pub name: String,
    pub topic: String,
    pub handle: Arc<Handle>,
    /// Locked during the calls that change it, so that no reclaim misses their results.
    held: Arc<TimedMutex<Held>>,
    /// Kept here, because a new owner does not know what the old one has answered.
    unflushed: Unflushed,
}

impl RemoteCursor {
    /// See [`Store::cursor`](crate::Store::cursor).
    pub fn open(
        client: &Arc<Client>,
        topic: &str,
        name: &str,
        options: CursorOptions,
    ) -> Result<Self> {
        let condition = options.condition.as_ref().map(|condition| condition.as_str().to_owned());
        let held = Arc::default();
        let request = OpenRequest::Cursor(topic, name, options, condition);
        let restore: Restore = {
            let held = Arc::clone(&held);
            Box::new(move |handle| reclaim(handle, &held))
        };
        let handle = Handle::open(client, &request, Some(restore))?;
        let unflushed = Unflushed::default();
        Ok(Self { name: name.to_owned(), topic: topic.to_owned(), handle, held, unflushed })
    }

    pub fn call<T: DeserializeOwned>(&self, request: CursorRequest) -> Result<T> {
        self.handle.call(&request)
    }

    pub fn poll(&self, limits: ReadLimits, timeout: Duration) -> Result<Delivery> {
        let deadline = Deadline::after(timeout);
        let delivery = self.handle.client.within(timeout, || {
            loop {
                let (delivery, seen) = self.poll_once(limits)?;
                if !delivery.has_nothing() || deadline.remaining().is_zero() {
                    return Ok(Some(delivery));
                }
                self.call::<()>(CursorRequest::Wait(seen, WaitTime::new(deadline.remaining())))?;
            }
        })?;
        Ok(delivery.unwrap_or_else(|| Delivery::new(limits, 0, 0)))
    }

    fn poll_once(&self, limits: ReadLimits) -> Result<(Delivery, u64)> {
        let mut held = self.handle.client.lock(&self.held)?;
        let (delivery, seen, visibility_ms): (Delivery, u64, u64) =
            self.call(CursorRequest::Poll(limits))?;
        let deadline = Deadline::after(Duration::from_millis(visibility_ms));
        for message in &delivery {
            held.insert(message.lease(), deadline);
        }
        Ok((delivery, seen))
    }

    /// Sends a request that changes which messages this client processes.
    pub fn change(&self, request: &CursorRequest) -> Result<()> {
        let mut held = self.handle.client.lock(&self.held)?;
        self.unflushed.add(self.handle.call(request)?);
        match *request {
            CursorRequest::Ack(lease)
            | CursorRequest::DeadLetter(lease, _)
            | CursorRequest::Nack(lease, ..)
            | CursorRequest::Release(lease) => held.remove(lease),
            CursorRequest::Extend(lease, time) => held.insert(lease, Deadline::after(time)),
            CursorRequest::AckUpTo(queue, end) => {
                let acknowledged = (queue, QueueOffset::ZERO)..(queue, end);
                while let Some((&key, _)) = held.leases.range(acknowledged.clone()).next() {
                    held.leases.remove(&key);
                }
            }
            CursorRequest::Seek(Seek::Offset { queue, .. }) => {
                held.leases.retain(|at, _| at.0 != queue);
            }
            _ => held.leases.clear(),
        }
        Ok(())
    }

    pub fn flush(&self) -> Result<()> {
        self.unflushed.flush(|term| self.call(CursorRequest::Flush(term)))
    }

    pub fn watch(&self) -> Result<Arc<Handle>> {
        Handle::with_event(&self.handle.client, &OpenRequest::WatchCursor(&self.topic, &self.name))
    }
}

fn reclaim(handle: &Handle, held: &TimedMutex<Held>) -> Result<()> {
    let held = handle.client.lock(held)?;
    let all = held.leases.values().map(|(lease, deadline)| (*lease, deadline.remaining()));
    handle.call(&CursorRequest::Reclaim(all.collect()))
}

impl Service for Member {
    fn call(&self, request: &[u8]) -> Result<Vec<u8>> {
        let term = self.term();
        match decode(request)? {
            CursorRequest::Poll(limits) => {
                let seen = self.events();
                let delivery = self.poll(client_limits(limits), Duration::ZERO)?;
                return encode(&(delivery, seen, self.settings().visibility_ms()));
            }
            CursorRequest::Wait(seen, time) => {
                let time = time.granted().min(self.time_until_due());
                return encode(&self.wait_for_change(seen, time));
            }
            CursorRequest::Reclaim(held) => return encode(&self.reclaim(held)?),
            CursorRequest::Flush(term) => return encode(&self.flush_since(term)?),
            CursorRequest::Report => return encode(&self.report()?),
            CursorRequest::SaveOptions => return encode(&self.save_options()?),
            CursorRequest::NextDue => return encode(&self.next_due_ms()),
            CursorRequest::Ack(lease) => self.ack(lease)?,
            CursorRequest::AckUpTo(queue, end) => self.ack_up_to(queue, end)?,
            CursorRequest::Nack(lease, delay, reason) => {
                self.nack(lease, delay, reason.as_deref())?
            }
            CursorRequest::Release(lease) => self.release(lease)?,
            CursorRequest::Extend(lease, time) => self.extend(lease, time)?,
            CursorRequest::DeadLetter(lease, reason) => {
                self.dead_letter(lease, reason.as_deref())?
            }
            CursorRequest::Seek(seek) => self.seek(seek)?,
        }
        // The response to a change is the term in which it began.
        encode(&term)
    }

    fn withdraw(&self, request: &[u8], result: &[u8]) -> Result<()> {
        let CursorRequest::Poll(_) = decode(request)? else { return Ok(()) };
        let (delivery, ..): (Delivery, u64, u64) = decode(result)?;
        self.withdraw_delivery(&delivery)
    }

    fn shut_down(&self) -> Result<()> {
        self.close()
    }
}
