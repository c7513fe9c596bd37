//! Messages and records that were read. They implement the buffer protocol without copying.
//!
//! This is the only file with unsafe code, because the buffer protocol passes raw pointers.
#![allow(unsafe_code)]

use std::borrow::Cow;
use std::ffi::c_int;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use pyo3::exceptions::{PyBufferError, PyValueError};
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyString, PyTuple, PyType};
use spanlog::Lease;
use spanlog::read::Slice;
use spanlog::record::MessageView;

use crate::calls::call;
use crate::errors::into_exception;
use crate::time::to_seconds;

/// A message that was read.
///
/// It is a read-only buffer of its body: memoryview(message) copies nothing, and stays valid after
/// the store was closed or retention deleted the message.
///
/// A body that is stored compressed is decompressed on first use. If that fails, CorruptError is
/// raised, and `stored_body` still returns the compressed bytes.
///
/// It can be pickled, for example for a process pool. The copy has the same lease.
#[pyclass(frozen, module = "spanlog")]
pub struct Message {
    record: Record,
    /// Where the body is in the record, unless it is compressed.
    plain_body: Option<Range<usize>>,
    /// The decompressed body, if it was compressed and has been used.
    decompressed: OnceLock<Box<[u8]>>,
    /// Offset in the queue.
    #[pyo3(get)]
    queue_offset: u64,
    /// How many times a cursor has delivered the message, starting at 1; 0 if it was read another
    /// way.
    #[pyo3(get)]
    attempt: u32,
    pub lease: Option<Lease>,
    /// True once this object was passed to `nack` or `release`. The store forgets these calls when
    /// it delivers the message again, but a worker has to know of them.
    pub is_given_back: AtomicBool,
}

/// The bytes of a record: in a mapped file, or copied. A copy keeps no file mapped.
pub enum Record {
    Mapped(Slice),
    Copied(Box<[u8]>),
}

impl Message {
    /// Creates a message from a record, which `view` was parsed from.
    pub fn new(record: Record, view: &MessageView<'_>, queue_offset: u64) -> Self {
        let plain_body = (!view.is_compressed()).then(|| view.body_range());
        Self {
            record,
            plain_body,
            decompressed: OnceLock::new(),
            queue_offset,
            attempt: 0,
            lease: None,
            is_given_back: AtomicBool::new(false),
        }
    }

    /// Sets how many times a cursor has delivered the message, and the lease of this delivery.
    pub fn with_delivery(self, attempt: u32, lease: Lease) -> Self {
        Self { attempt, lease: Some(lease), ..self }
    }

    fn bytes(&self) -> &[u8] {
        match &self.record {
            Record::Mapped(slice) => slice,
            Record::Copied(bytes) => bytes,
        }
    }

    fn view(&self) -> MessageView<'_> {
        MessageView::parse(self.bytes()).expect("the structure was checked")
    }

    /// Returns the body. Its address does not change while the message exists.
    fn content(&self, py: Python<'_>) -> PyResult<&[u8]> {
        if let Some(range) = &self.plain_body {
            return Ok(&self.bytes()[range.clone()]);
        }
        if let Some(body) = self.decompressed.get() {
            return Ok(body);
        }
        let body = call(py, || self.view().body().map(Cow::into_owned))?;
        Ok(self.decompressed.get_or_init(|| body.into()))
    }

    /// Returns the topic and the queue to which the message was appended, even if it is parked.
    fn queue_name(&self) -> (&str, u32) {
        let view = self.view();
        view.destination().unwrap_or((view.topic(), view.queue()))
    }
}

#[pymethods]
impl Message {
    /// The body, copied. memoryview(message) returns it without copying.
    #[getter]
    fn body<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        Ok(PyBytes::new(py, self.content(py)?))
    }

    /// The body as stored, copied: the producer or the store may have compressed it.
    #[getter]
    fn stored_body<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        PyBytes::new(py, self.view().stored_body())
    }

    /// The encoded record, copied.
    #[getter]
    fn record<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        PyBytes::new(py, self.bytes())
    }

    /// Identifies this delivery, or None if the message was read without a cursor. The text can be
    /// stored or sent to another process, and passed to the cursor in place of the message.
    #[getter]
    fn lease(&self) -> Option<String> {
        self.lease.map(|lease| lease.to_string())
    }

    /// The topic.
    #[getter]
    fn topic(&self) -> &str {
        self.queue_name().0
    }

    /// Number of the queue within the topic.
    #[getter]
    fn queue(&self) -> u32 {
        self.queue_name().1
    }

    /// Position of the record in the log, in bytes.
    #[getter]
    fn position(&self) -> u64 {
        self.view().position().get()
    }

    /// Length of the record, in bytes.
    #[getter]
    fn size(&self) -> u32 {
        self.view().size()
    }

    /// The tags, by which consumers filter messages, or None.
    #[getter]
    fn tags(&self) -> Option<&str> {
        self.view().tags()
    }

    /// The keys, by which the message can be looked up.
    #[getter]
    fn keys(&self) -> Vec<&str> {
        self.view().keys().collect()
    }

    /// All properties, including tags and keys. If a name occurs more than once, the last value.
    #[getter]
    fn properties<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let properties = PyDict::new(py);
        for (name, value) in self.view().properties() {
            properties.set_item(name, value)?;
        }
        Ok(properties)
    }

    /// The unique id, which the producer assigned or, if it did not, the store; or None.
    #[getter]
    fn unique_id(&self) -> Option<&str> {
        self.view().unique_id()
    }

    /// When the producer created the message, in seconds since 1970.
    #[getter]
    fn born_time(&self) -> f64 {
        to_seconds(self.view().born_ms())
    }

    /// Address of the producer, "address:port".
    #[getter]
    fn born_host(&self) -> String {
        self.view().born_host().to_string()
    }

    /// When the store appended the message, in seconds since 1970.
    #[getter]
    fn store_time(&self) -> f64 {
        to_seconds(self.view().store_ms())
    }

    /// Address of the store that appended the message, "address:port".
    #[getter]
    fn store_host(&self) -> String {
        self.view().store_host().to_string()
    }

    /// A number whose meaning the application defines.
    #[getter]
    fn flag(&self) -> i32 {
        self.view().flag()
    }

    /// RocketMQ's system flags.
    #[getter]
    fn sys_flag(&self) -> i32 {
        self.view().sys_flag()
    }

    /// How many times the message was sent back for redelivery.
    #[getter]
    fn reconsume_times(&self) -> i32 {
        self.view().reconsume_times()
    }

    /// Position of the prepared message if this message commits a transaction, otherwise 0.
    #[getter]
    fn prepared_position(&self) -> u64 {
        self.view().prepared_position()
    }

    /// Decodes the body as UTF-8.
    ///
    /// Returns:
    ///     A str.
    ///
    /// Raises:
    ///     UnicodeDecodeError: The body is not valid UTF-8.
    fn text<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyString>> {
        PyString::from_encoded_object(slf.as_any(), None, None)
    }

    /// Parses the body as JSON.
    ///
    /// Returns:
    ///     The value, such as a dict.
    ///
    /// Raises:
    ///     ValueError: The body is not valid JSON.
    fn json<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        slf.py().import("json")?.call_method1("loads", (Self::text(slf)?,))
    }

    fn __bytes__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        self.body(py)
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyTuple>> {
        let arguments = (self.record(py), self.queue_offset, self.attempt, self.lease());
        (py.get_type::<Self>().getattr("_restore")?, arguments).into_pyobject(py)
    }

    /// Returns true if this object was passed to nack or release.
    fn _is_given_back(&self) -> bool {
        self.is_given_back.load(Ordering::Relaxed)
    }

    /// Creates a message from the arguments that `__reduce__` has returned.
    #[classmethod]
    fn _restore(
        _class: &Bound<'_, PyType>,
        record: &[u8],
        queue_offset: u64,
        attempt: u32,
        lease: Option<&str>,
    ) -> PyResult<Self> {
        let view =
            MessageView::parse(record).map_err(|_| PyValueError::new_err("invalid record"))?;
        let lease = lease.map(str::parse).transpose().map_err(into_exception)?;
        Ok(Self { attempt, lease, ..Self::new(Record::Copied(record.into()), &view, queue_offset) })
    }

    /// True even if the body is empty.
    fn __bool__(&self) -> bool {
        true
    }

    fn __len__(&self, py: Python<'_>) -> PyResult<usize> {
        Ok(self.content(py)?.len())
    }

    fn __repr__(&self) -> String {
        let view = self.view();
        format!(
            "<spanlog.Message {}/{} queue_offset={} position={} stored_body={} bytes>",
            self.topic(),
            self.queue(),
            self.queue_offset,
            view.position().get(),
            view.stored_body().len()
        )
    }

    /// # Safety
    /// `view` is null or points to a writable `Py_buffer`, as the interpreter guarantees.
    unsafe fn __getbuffer__(
        slf: Bound<'_, Self>,
        view: *mut ffi::Py_buffer,
        flags: c_int,
    ) -> PyResult<()> {
        let body = slf.get().content(slf.py())?;
        // SAFETY: `view` is valid as required above. The message owns its body, which never
        // changes or moves.
        unsafe { fill_buffer(slf.as_any(), body, view, flags) }
    }
}

/// A record popped from a queue.
///
/// It is a read-only buffer of its body: memoryview(record) copies nothing, and stays valid
/// after the record was acknowledged and the queue was closed.
#[pyclass(frozen, module = "spanlog")]
pub struct QueueRecord(pub spanlog::QueueRecord);

#[pymethods]
impl QueueRecord {
    /// The body, copied. memoryview(record) returns it without copying.
    #[getter]
    fn body<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        PyBytes::new(py, &self.0.body)
    }

    /// Position of the start of the record, in bytes.
    #[getter]
    fn position(&self) -> u64 {
        self.0.position.get()
    }

    /// Position of the end of the record, in bytes. QueueReader.ack_up_to acknowledges all records
    /// up to it.
    #[getter]
    fn end(&self) -> u64 {
        self.0.end.get()
    }

    /// Number of the record in the queue, from 0.
    #[getter]
    fn number(&self) -> u64 {
        self.0.number
    }

    /// Decodes the body as UTF-8.
    ///
    /// Returns:
    ///     A str.
    ///
    /// Raises:
    ///     UnicodeDecodeError: The body is not valid UTF-8.
    fn text<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyString>> {
        PyString::from_encoded_object(slf.as_any(), None, None)
    }

    /// Parses the body as JSON.
    ///
    /// Returns:
    ///     The value, such as a dict.
    ///
    /// Raises:
    ///     ValueError: The body is not valid JSON.
    fn json<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        slf.py().import("json")?.call_method1("loads", (Self::text(slf)?,))
    }

    fn __bytes__<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        self.body(py)
    }

    /// True even if the body is empty.
    fn __bool__(&self) -> bool {
        true
    }

    fn __len__(&self) -> usize {
        self.0.body.len()
    }

    fn __repr__(&self) -> String {
        format!("<spanlog.QueueRecord {} body={} bytes>", self.0.number, self.__len__())
    }

    /// # Safety
    /// See `Message::__getbuffer__`.
    unsafe fn __getbuffer__(
        slf: Bound<'_, Self>,
        view: *mut ffi::Py_buffer,
        flags: c_int,
    ) -> PyResult<()> {
        // SAFETY: `view` is valid as required above. The record owns its body, which never
        // changes or moves.
        unsafe { fill_buffer(slf.as_any(), &slf.get().0.body, view, flags) }
    }
}

/// Fills `view` with a read-only buffer of `bytes`, which `owner` owns.
///
/// # Safety
/// `view` is null or points to a writable `Py_buffer`. While `owner` exists, `bytes` neither change
/// nor move.
unsafe fn fill_buffer(
    owner: &Bound<'_, PyAny>,
    bytes: &[u8],
    view: *mut ffi::Py_buffer,
    flags: c_int,
) -> PyResult<()> {
    if view.is_null() {
        return Err(PyBufferError::new_err("the buffer view is null"));
    }
    let len = ffi::Py_ssize_t::try_from(bytes.len())?;
    let start = bytes.as_ptr().cast_mut().cast();
    // SAFETY: `view` is not null, and `bytes` are valid while `owner` exists. `PyBuffer_FillInfo`
    // keeps a reference to `owner` until the buffer is released, and rejects writable requests.
    let filled = unsafe { ffi::PyBuffer_FillInfo(view, owner.as_ptr(), start, len, 1, flags) };
    if filled == 0 { Ok(()) } else { Err(PyErr::fetch(owner.py())) }
}
