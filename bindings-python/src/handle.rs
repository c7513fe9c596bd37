//! Handles of open stores and queues.

use std::sync::atomic::{AtomicBool, Ordering};

use pyo3::prelude::*;
use spanlog::internal::process_number;
use spanlog::{Error, ErrorKind};

use crate::calls::{Detached, call};
use crate::errors::{forked, into_exception};

/// A store or a queue.
pub trait Storage: Send + Sync {
    /// Returns true if any call may have to wait until a disk that hangs is given up.
    fn may_wait(&self) -> bool;
}

impl Storage for spanlog::Store {
    fn may_wait(&self) -> bool {
        self.may_wait_for_failover()
    }
}

impl Storage for spanlog::Queue {
    fn may_wait(&self) -> bool {
        self.may_wait_for_failover()
    }
}

/// An open store or queue.
pub struct Handle<T: Send> {
    /// Name for error messages: "store" or "queue".
    name: &'static str,
    inner: Detached<T>,
    closed: AtomicBool,
    is_shared: bool,
    /// The process that opened it.
    process: u32,
}

impl<T: Storage> Handle<T> {
    /// Creates the handle of a store or queue that this process has opened.
    pub fn new(name: &'static str, inner: T, is_shared: bool) -> Self {
        let inner = Detached::new(inner);
        Self { name, inner, closed: AtomicBool::new(false), is_shared, process: process_number() }
    }

    /// Returns the store or queue. Fails if it was closed or belongs to the parent process.
    pub fn get(&self) -> PyResult<&T> {
        // The core refuses such calls too, but its error has no class of its own.
        if self.belongs_to_parent() {
            return Err(Python::attach(|py| forked(py, self.name)));
        }
        if self.is_closed() {
            let text = format!("the {} was closed", self.name);
            Err(into_exception(Error::new(ErrorKind::Closed, text)))
        } else {
            Ok(&self.inner)
        }
    }

    /// Like [`call`], for work that takes less time than releasing the interpreter lock, unless
    /// another process does it, or it meets a failover. No call can know that in advance.
    pub fn call_briefly<R: Send>(
        &self,
        work: impl FnOnce(&T) -> spanlog::Result<R> + Send,
    ) -> PyResult<R> {
        let inner = self.get()?;
        if self.is_shared || inner.may_wait() {
            Python::attach(|py| call(py, || work(inner)))
        } else {
            work(inner).map_err(into_exception)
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

    /// Closes it. A concurrent second call returns when the first one is done.
    pub fn close(&self, py: Python<'_>, close: fn(&T) -> spanlog::Result<()>) -> PyResult<()> {
        self.closed.store(true, Ordering::Release);
        call(py, || close(&self.inner))
    }

    /// Returns true if it is not shared, and was opened before this process was forked.
    fn belongs_to_parent(&self) -> bool {
        !self.is_shared && self.process != process_number()
    }
}
