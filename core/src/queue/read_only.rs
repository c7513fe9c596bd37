//! A queue that was opened read-only. Another process may have it open, and may reuse the file of
//! any record that all readers have committed.

use std::path::PathBuf;

use spanlog_engine::base::waiting::Waiters;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::layout::{QUEUE_META, private_dir};

use crate::queue::meta::{Meta, RecordBoundary};
use crate::queue::record_queue::RecordQueue;

impl RecordQueue {
    /// Fails with `Invalid` if the queue was opened read-only.
    #[inline]
    pub fn check_writable(&self) -> Result<()> {
        if self.options.read_only {
            return Err(
                Error::new(ErrorKind::Invalid, "the queue was opened read-only").at(&self.root)
            );
        }
        Ok(())
    }

    /// Returns the first record kept. A read-only queue first follows the other process.
    pub fn current_start(&self) -> Result<RecordBoundary> {
        if self.options.read_only {
            let identity = self.meta.lock().identity;
            let saved =
                Meta::read(self.disk.as_ref(), &self.meta_path(), identity, &Waiters::default())?;
            let mut meta = self.meta.lock();
            meta.start = meta.start.max(saved.start);
        }
        Ok(self.meta.lock().start)
    }

    /// Returns the path of the meta page.
    pub fn meta_path(&self) -> PathBuf {
        private_dir(&self.root).join(QUEUE_META)
    }
}
