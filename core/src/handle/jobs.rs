//! [`Job`], and the methods of a [`Cursor`] for single jobs and for all of them.

use std::time::Duration;

use spanlog_engine::engine::append::Receipt;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::read::ReadLimits;
use spanlog_engine::record::Message;

use crate::cursor::{JobCounts, JobReport, JobState, Lease};
use crate::handle::cursor::Cursor;
use crate::handle::messages::{OwnedMessage, until_closed};
use crate::handle::store::Store;

/// A message that [`Cursor::get`] has delivered. It can be sent to another thread.
///
/// Dropping it does nothing: the message is delivered again unless its lease is acknowledged.
#[derive(Clone, Debug)]
pub struct Job {
    message: OwnedMessage,
    lease: Lease,
    attempt: u32,
}

impl Job {
    /// Returns the body of the message.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        self.message.body()
    }

    /// Returns the message.
    #[must_use]
    pub fn message(&self) -> &OwnedMessage {
        &self.message
    }

    /// Returns the lease, for [`Cursor::ack`] and the other calls about this delivery.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.lease
    }

    /// Returns how many times the message has been delivered, starting at 1.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.attempt
    }
}

impl Cursor {
    /// Appends a job to queue 0 of the cursor's topic. For a delay, an id or other fields, use
    /// [`Store::append`].
    ///
    /// # Errors
    /// As [`Store::append`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// # let cursor = store.cursor("orders", "billing", CursorOptions::new())?;
    /// cursor.put(b"tea")?;
    /// assert_eq!(cursor.get(Duration::ZERO)?.unwrap().body(), b"tea");
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn put(&self, body: &[u8]) -> Result<Receipt> {
        self.store()?.append(&Message::new(self.topic(), 0, body))
    }

    /// Delivers the next job: one that is due again, or else a new one. Returns `None` if `timeout`
    /// elapsed. A timeout of zero checks without waiting.
    ///
    /// # Errors
    /// - `Gone`: unacknowledged messages were deleted or lost. The next call continues after them.
    /// - `Corrupt`: the message is corrupt. This counts as an attempt.
    /// - Any error of [`Cursor::poll`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::{CursorOptions, Options, Store};
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// let jobs = store.cursor("images", "resizer", CursorOptions::new().max_attempts(5))?;
    /// jobs.put(b"17.png")?;
    /// let job = jobs.get(Duration::from_secs(10))?.expect("there is a job");
    /// assert_eq!((job.body(), job.attempt()), (&b"17.png"[..], 1));
    /// jobs.ack(job.lease())?;
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn get(&self, timeout: Duration) -> Result<Option<Job>> {
        let delivery = self.poll(ReadLimits::new().max_messages(1), timeout)?;
        if let Some(missed) = delivery.missed().first() {
            debug_assert!(delivery.is_empty(), "a missed range counts as a message");
            return Err(missed.to_error());
        }
        let Some(delivered) = delivery.iter().next() else { return Ok(None) };
        let message = OwnedMessage::new(&delivered)?;
        Ok(Some(Job { message, lease: delivered.lease(), attempt: delivered.attempt() }))
    }

    /// Iterates over the results of [`Cursor::get`]. Waits for each job, and ends when the store is
    /// closed.
    ///
    /// ```
    /// # use spanlog::{CursorOptions, Options, Store};
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// let jobs = store.cursor("images", "resizer", CursorOptions::new())?;
    /// jobs.put(b"17.png")?;
    /// for job in jobs.messages() {
    ///     jobs.ack(job?.lease())?;
    ///     store.close()?; // usually in another thread
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn messages(&self) -> impl Iterator<Item = Result<Job>> + use<'_> {
        until_closed(|| self.get(Duration::MAX))
    }

    /// Returns the number of jobs that are ready, running, delayed and dead.
    ///
    /// # Errors
    /// As [`Store::job_counts`].
    pub fn counts(&self) -> Result<JobCounts> {
        self.store()?.job_counts(self.topic(), self.name())
    }

    /// Returns the first jobs in a state, without delivering them.
    ///
    /// # Errors
    /// As [`Store::jobs`], which has the details.
    pub fn jobs(&self, state: JobState, max_messages: usize) -> Result<Vec<JobReport>> {
        self.store()?.jobs(self.topic(), self.name(), state, max_messages)
    }

    /// Discards the jobs in a state, and returns their number. Workers keep the jobs that they run.
    ///
    /// # Errors
    /// As [`Store::purge`], which has the details.
    pub fn purge(&self, state: JobState) -> Result<u64> {
        self.store()?.purge(self.topic(), self.name(), state)
    }

    /// Sends the oldest dead letters back, or all of them, and returns their number.
    ///
    /// # Errors
    /// As [`Store::redrive`], which has the details.
    pub fn redrive(&self, max_messages: Option<u32>) -> Result<u64> {
        self.store()?.redrive(self.topic(), self.name(), max_messages)
    }

    fn store(&self) -> Result<Store> {
        match self.1.upgrade() {
            Some(store) => Ok(Store(store)),
            None => Err(Error::new(ErrorKind::Closed, "the store was closed")),
        }
    }
}
