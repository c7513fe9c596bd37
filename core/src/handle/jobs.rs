//! The operations of a [`Store`] on jobs, as methods of their [`Cursor`].

use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::cursor::{JobCounts, JobReport, JobState};
use crate::handle::cursor::Cursor;
use crate::handle::store::Store;

impl Cursor {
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
        let closed = || Error::new(ErrorKind::Closed, "the store was closed");
        self.1.upgrade().map(Store).ok_or_else(closed)
    }
}
