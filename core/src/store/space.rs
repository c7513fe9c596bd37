//! Waiting for space after an append was refused.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use spanlog_engine::error::Result;

use crate::cursor::OpenRequest;
use crate::ipc::{local, space_fd};
use crate::store::{Request, Store};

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
        let store =
            local!(self.backend(), |remote| remote.client.wait(timeout, Request::WaitSpace));
        let has_space = store.engine.directories.space.wait(timeout);
        store.engine.check_writable().map(|()| has_space)
    }

    /// Returns a descriptor for `poll` or `epoll` that is readable whenever [`Store::wait_space`]
    /// would not wait. The store owns it: do not read, write or close it.
    ///
    /// # Errors
    /// As [`Store::wait_space`]. Also `Io` if the operating system cannot create the descriptor.
    pub fn space_fd(&self) -> Result<BorrowedFd<'_>> {
        let store = local!(self.0.get(), |remote| space_fd(
            &remote.space,
            &remote.client,
            &OpenRequest::Space
        ));
        store.engine.check_writable()?;
        store.engine.directories.space.descriptor()
    }
}
