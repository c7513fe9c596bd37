//! Calls of the core that may wait: they release the interpreter lock and handle signals.

use std::cell::Cell;
use std::ops::Deref;

use pyo3::prelude::*;

use crate::errors::into_exception;
use crate::logging;

thread_local! {
    /// The exception that a signal handler has raised during the current call.
    static RAISED: Cell<Option<PyErr>> = const { Cell::new(None) };
}

/// Calls the core without the interpreter lock. A signal handler that raises an exception ends a
/// wait for the owner of a shared store.
pub fn call<T: Send>(
    py: Python<'_>,
    work: impl FnOnce() -> spanlog::Result<T> + Send,
) -> PyResult<T> {
    let outcome = py.detach(|| spanlog::embedding::interruptible(run_signal_handlers, work));
    let raised = RAISED.take();
    logging::deliver_if_threadless(py);
    match raised {
        Some(raised) => Err(raised),
        None => outcome.map_err(into_exception),
    }
}

/// Returns true if a handler has raised an exception.
fn run_signal_handlers() -> bool {
    let raised = RAISED.take().or_else(|| Python::try_attach(|py| py.check_signals().err())?);
    let has_raised = raised.is_some();
    RAISED.set(raised);
    has_raised
}

/// An object of the core that is dropped without the interpreter lock, because closing it may wait.
pub struct Detached<T: Send>(Option<T>);

impl<T: Send> Detached<T> {
    pub fn new(value: T) -> Self {
        Self(Some(value))
    }

    pub fn into_inner(mut self) -> T {
        self.0.take().expect("it exists until it is dropped")
    }
}

impl<T: Send> Deref for Detached<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("it exists until it is dropped")
    }
}

impl<T: Send> Drop for Detached<T> {
    fn drop(&mut self) {
        if let Some(value) = self.0.take() {
            Python::try_attach(|py| py.detach(|| drop(value)));
        }
    }
}
