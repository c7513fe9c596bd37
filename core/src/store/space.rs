//! Waiting for space after an append was refused.

use std::time::Duration;

use crate::disk::BorrowedFd;
use crate::error::Result;
use crate::store::Store;

impl Store {
    /// Waits until there is space again after an append failed with `Full`. Returns false if
    /// `timeout` elapsed, and true at once if no append has failed.
    ///
    /// The space is not reserved, so the next append may fail again. It is found by
    /// [`Task::Probe`](crate::Task::Probe), which a background thread runs at least every second.
    ///
    /// # Errors
    /// `Invalid` if the store was opened read-only; `Closed` if the store was closed, or is closed
    /// during the wait.
    pub fn wait_space(&self, timeout: Duration) -> Result<bool> {
        let has_space = self.engine.directories.space.wait(timeout);
        self.engine.check_writable().map(|()| has_space)
    }

    /// Returns a descriptor for `poll` or `epoll` that is readable whenever [`Store::wait_space`]
    /// would not wait. The store owns it: do not read, write or close it.
    ///
    /// # Errors
    /// As [`Store::wait_space`]. Also `Io` if the operating system cannot create the descriptor.
    pub fn space_fd(&self) -> Result<BorrowedFd<'_>> {
        self.engine.check_writable()?;
        self.engine.directories.space.descriptor()
    }
}
