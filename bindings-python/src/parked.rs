//! Methods of `Store` for transactions.

use pyo3::prelude::*;

use crate::arguments;
use crate::calls::call;
use crate::new_message::{MessageArgument, PropertyLists};
use crate::store::Store;

#[pymethods]
impl Store {
    /// Stores a message that only appears in its topic after commit.
    ///
    /// The transaction stays open until it is decided, across restarts and regardless of retention.
    /// Preparing and deciding are as durable as an append.
    ///
    /// Args:
    ///     topic: The topic.
    ///     body: Bytes, a str, a dict or list for JSON, or a NewMessage.
    ///     queue: Number of the queue within the topic, 0 to 2^31 - 1. Default: 0.
    ///     id: The id of the transaction. Nothing is stored if the topic has had it within the
    ///         option id_window, or has an open transaction with it. Default: None (the id of the
    ///         NewMessage, its property UNIQ_KEY, or else a new unique id).
    ///
    /// Returns:
    ///     The id of the transaction.
    ///
    /// Raises:
    ///     InvalidError: The message has a delay.
    ///     SpanlogError: Any error of append.
    #[pyo3(signature = (topic, body, *, queue=0, id=None))]
    fn prepare(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        body: &Bound<'_, PyAny>,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
        #[pyo3(from_py_with = arguments::id)] id: Option<&str>,
    ) -> PyResult<String> {
        let store = self.inner()?;
        let given = MessageArgument::new("body", body)?;
        let lists = given.new_message().map(PropertyLists::of);
        let mut message = given.message(topic, queue, None);
        if let Some(lists) = &lists {
            lists.apply_to(&mut message);
        }
        message.id = id.or(message.id);
        call(py, || store.prepare(&message))
    }

    /// Appends a prepared message to its topic.
    ///
    /// Args:
    ///     id: The id of the transaction.
    ///
    /// Raises:
    ///     InvalidError: The transaction is unknown or was already decided.
    ///     SpanlogError: Any error of append or read.
    fn commit(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::id)] id: &str,
    ) -> PyResult<()> {
        let store = self.inner()?;
        call(py, || store.commit(id))
    }

    /// Discards a prepared message.
    ///
    /// Args:
    ///     id: The id of the transaction.
    ///
    /// Raises:
    ///     SpanlogError: Any error of commit.
    fn rollback(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::id)] id: &str,
    ) -> PyResult<()> {
        let store = self.inner()?;
        call(py, || store.rollback(id))
    }
}
