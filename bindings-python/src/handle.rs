//! Handles of open stores and queues, which can be closed and belong to one process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use pyo3::prelude::*;
use spanlog::{Error, ErrorKind};

use crate::errors::{forked, into_exception};

/// Number of forks that led to this process. Handles with a smaller number belong to a parent.
static FORKS: AtomicU64 = AtomicU64::new(0);

/// Counts a fork. Python calls this in the child process.
#[pyfunction]
#[pyo3(name = "_forked")]
pub fn note_fork() {
    FORKS.fetch_add(1, Ordering::Relaxed);
    crate::logging::reset_after_fork();
}

/// An open store or queue.
pub struct Handle<T> {
    /// Name for error messages: "store" or "queue".
    name: &'static str,
    inner: Arc<T>,
    closed: AtomicBool,
    /// Value of `FORKS` when it was opened.
    forks: u64,
}

impl<T> Handle<T> {
    /// Creates a handle that belongs to this process.
    pub fn new(name: &'static str, inner: T) -> Self {
        let forks = FORKS.load(Ordering::Relaxed);
        Self { name, inner: Arc::new(inner), closed: AtomicBool::new(false), forks }
    }

    /// Returns the store or queue. Fails if it was closed or belongs to the parent process.
    pub fn get(&self) -> PyResult<&T> {
        if self.is_inherited() {
            return Err(Python::attach(|py| forked(py, self.name)));
        }
        match self.is_closed() {
            false => Ok(&self.inner),
            true => {
                let text = format!("the {} was closed", self.name);
                Err(into_exception(Error::new(ErrorKind::Closed, text)))
            }
        }
    }

    /// Returns the store or queue, even if it was closed.
    pub fn inner(&self) -> &T {
        &self.inner
    }

    /// Returns true if it was closed.
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Closes it, unless it belongs to the parent process. A concurrent second call returns when
    /// the first one is done.
    pub fn close(&self, close: impl FnOnce(&T) -> PyResult<()>) -> PyResult<()> {
        if self.is_inherited() {
            return Ok(());
        }
        self.closed.store(true, Ordering::Release);
        close(&self.inner)
    }

    /// Returns true if it was opened before this process was forked.
    pub fn is_inherited(&self) -> bool {
        self.forks != FORKS.load(Ordering::Relaxed)
    }
}

impl<T> Drop for Handle<T> {
    fn drop(&mut self) {
        if self.is_inherited() {
            // Dropping it would write to the parent's files and wait for the parent's threads.
            std::mem::forget(Arc::clone(&self.inner));
        }
    }
}
