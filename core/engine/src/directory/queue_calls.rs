//! Lets a record queue give up a call to a disk that hangs.

use std::sync::Arc;

use super::directories::Directories;
use super::drive::call_limit;
use crate::error::Result;

/// Makes the calls that change the segments of one record queue. One that was given up may still
/// happen, but only before the next one for its directory. Thread-safe.
#[derive(Clone, Debug)]
pub struct QueueCalls {
    directories: Arc<Directories>,
    /// Each running call has a weak reference.
    running: Arc<()>,
}

impl QueueCalls {
    /// Prepares calls to these directories.
    #[must_use]
    pub fn new(directories: &Arc<Directories>) -> Self {
        Self { directories: Arc::clone(directories), running: Arc::default() }
    }

    /// Runs `work`, which uses the disk of the directory `id`.
    ///
    /// # Errors
    /// Those of `work`, or `Offline` if that disk hangs and another one can take its segments.
    pub fn call<T: Send + 'static>(
        &self,
        id: u64,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.try_call(id, work)?
    }

    /// Like [`QueueCalls::call`], but returns the outcome of `work` unless it was given up.
    pub fn try_call<T: Send + 'static>(
        &self,
        id: u64,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<Result<T>> {
        let drives = self.directories.drives();
        let Some(drive) = drives.drive(id).filter(|_| drives.can_work_without(id)) else {
            return Ok(work());
        };
        while drive.hangs() {
            if drives.has_other_than(id) {
                return Err(drive.offline_error());
            }
            drives.pause();
        }
        let token = Arc::downgrade(&self.running);
        let pending = drive.spawn(move || {
            let _token = token;
            work()
        });
        let limit = call_limit(drives.segment_len());
        pending.wait(limit, || drives.has_other_than(id)).ok_or_else(|| drive.offline_error())
    }

    /// Waits while the disk of the directory `id` hangs. Returns false if it did not.
    pub fn wait_for_disk(&self, id: u64) -> bool {
        let drives = self.directories.drives();
        let has_hung = drives.hangs(id);
        while drives.hangs(id) {
            drives.pause();
        }
        has_hung
    }

    /// Waits for the calls that were given up.
    pub fn wait(&self) {
        while Arc::weak_count(&self.running) > 0 {
            self.directories.drives().pause();
        }
    }
}
