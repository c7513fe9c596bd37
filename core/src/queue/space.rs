//! Waiting for space after a push was refused.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use spanlog_engine::error::Result;

use crate::ipc::{local, space_fd};
use crate::queue::handle::Queue;
use crate::queue::remote::QueueRequest;

impl Queue {
    /// Waits until there is space for the pushes that failed with `Full`. Returns false if
    /// `timeout` elapsed, and true at once if no push has failed.
    ///
    /// The space is not reserved, so the next push may fail again. In a queue without background
    /// threads, [`Queue::run`] finds it.
    ///
    /// # Errors
    /// `Closed` if the queue was closed, or is closed during the wait.
    pub fn wait_space(&self, timeout: Duration) -> Result<bool> {
        let queue =
            local!(self.backend(), |remote| remote.client.wait(timeout, QueueRequest::WaitSpace));
        let has_space = queue.directories.space.wait(timeout);
        queue.check_open().map(|()| has_space)
    }

    /// Returns a descriptor for `poll` or `epoll` that is readable whenever [`Queue::wait_space`]
    /// would not wait. The queue owns it: do not read, write or close it.
    ///
    /// # Errors
    /// `Closed` if the queue was closed; `Io` if the operating system cannot create the descriptor.
    pub fn space_fd(&self) -> Result<BorrowedFd<'_>> {
        let queue = &local!(self.inner.get(), |remote| space_fd(
            &remote.space,
            &remote.client,
            &None::<&str>
        ))
        .queue;
        queue.check_open()?;
        queue.directories.space.descriptor()
    }
}
