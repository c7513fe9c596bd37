//! Readers of record queues, and the records that they pop.

use std::ffi::c_char;
use std::os::fd::AsRawFd;

use spanlog_core::{Position, QueueBatch, QueueReader, QueueRecord, Result};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::handle::{Held, Table};
use crate::input::{In, versioned};
use crate::output::{Out, OutSized, Rows, spanlog_bytes};
use crate::panics::call_or;
use crate::queue::{queue, spanlog_queue};
use crate::status::spanlog_status;
use crate::wait::timeout;

/// A named reader of a record queue. It pops records in the order in which they were pushed. Free
/// the handle with spanlog_reader_free().
///
/// Records that were popped but not acknowledged are delivered again after spanlog_reader_rewind()
/// and after the queue is reopened. All handles of the same name share one position. A handle can
/// outlive the queue; its calls then fail with SPANLOG_STATUS_CLOSED.
pub struct spanlog_reader {
    _opaque: [u8; 0],
}

/// Records that were popped together. Free them with spanlog_records_free(): until then their
/// bodies stay valid, even after the records were acknowledged and after the queue was closed. With
/// the option `zero_copy`, their segment files count against the capacity of the queue.
pub struct spanlog_records {
    _opaque: [u8; 0],
}

static READERS: Table<Box<QueueReader>> = Table::new(10, "reader");
static RECORDS: Table<Box<Popped>> = Table::new(11, "records");

fn reader(handle: *const spanlog_reader) -> Result<Held<'static, Box<QueueReader>>> {
    READERS.get(handle)
}

/// A record of a record queue.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_record {
    /// The size of this structure in the library.
    pub struct_size: usize,
    /// The body.
    pub body: spanlog_bytes,
    /// Position of the start of the record, in bytes.
    pub position: u64,
    /// Position of the end of the record, in bytes. Pass it to spanlog_reader_ack_up_to() to
    /// acknowledge all records up to this one.
    pub end: u64,
    /// Number of the record in the queue, from 0.
    pub number: u64,
}

impl From<QueueRecord<&[u8]>> for spanlog_record {
    fn from(record: QueueRecord<&[u8]>) -> Self {
        Self {
            struct_size: size_of::<Self>(),
            body: spanlog_bytes::new(record.body),
            position: record.position.get(),
            end: record.end.get(),
            number: record.number,
        }
    }
}

/// The object of a records handle. The rows point into `_batch` or `_peeked`.
struct Popped {
    rows: Rows<spanlog_record>,
    _batch: QueueBatch,
    _peeked: Option<QueueRecord>,
}

// SAFETY: the rows point to bodies that do not change.
unsafe impl Send for Popped {}
// SAFETY: as for `Send`.
unsafe impl Sync for Popped {}

impl From<QueueBatch> for Popped {
    fn from(batch: QueueBatch) -> Self {
        let rows = Rows::new(batch.iter().map(spanlog_record::from).collect());
        Self { rows, _batch: batch, _peeked: None }
    }
}

impl From<QueueRecord> for Popped {
    fn from(record: QueueRecord) -> Self {
        let row = record.borrowed().into();
        Self { rows: Rows::new(vec![row]), _batch: QueueBatch::default(), _peeked: Some(record) }
    }
}

/// Writes a handle for `found` to `out`. If there is nothing, writes NULL and returns `otherwise`.
fn write(
    out: Out<'_, *mut spanlog_records>,
    found: Option<Popped>,
    otherwise: spanlog_status,
) -> Result<spanlog_status> {
    let status = if found.is_some() { spanlog_status::Ok } else { otherwise };
    let handle = found.map(|popped| RECORDS.put(Box::new(popped))).transpose()?;
    out.write(handle.unwrap_or(std::ptr::null_mut()));
    Ok(status)
}

/// Returns a handle of the reader `name`, or of "default" if `name` is NULL. Creates the reader if
/// it does not exist; it then starts at the oldest record in the queue.
///
/// A name has 1 to 24 characters of `A-Z a-z 0-9 . _ -`. A queue has at most 8 readers.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: the name is invalid.
/// - SPANLOG_STATUS_TOO_LARGE: the queue already has 8 readers.
/// - SPANLOG_STATUS_FULL, SPANLOG_STATUS_IO: the new reader cannot be saved.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_reader(
    queue: *mut spanlog_queue,
    name: In<'_, c_char>,
    reader: Out<'_, *mut spanlog_reader>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = reader.required("reader")?;
        let open = self::queue(queue)?;
        let name = name.text_or_none("name")?.unwrap_or("default");
        out.write(READERS.put(Box::new(open.reader(name)?))?);
        Ok(())
    })
}

/// Pops up to `max_records` records (0 for 256) whose bodies have up to `max_bytes` bytes (0 for 1
/// MiB), but at least one. If there is none, waits for one until `timeout_ms` elapses, and then
/// returns SPANLOG_STATUS_TIMEOUT and NULL for the records. 0 checks without waiting, a negative
/// number waits forever.
///
/// Errors:
/// - SPANLOG_STATUS_GONE: the queue was full and dropped records that this call would have popped.
///   spanlog_error_range() returns the dropped range; the next call continues after it. Each range
///   is reported once. After the queue is reopened it is reported again, unless the reader has
///   acknowledged a later record.
/// - SPANLOG_STATUS_CORRUPT: there is no valid record at the reader's position. See
///   spanlog_reader_skip_damaged().
/// - SPANLOG_STATUS_OFFLINE: the file or the disk of the next record is missing.
/// - SPANLOG_STATUS_FULL: records in use hold all mappings (`max_maps`). Free some.
/// - SPANLOG_STATUS_CLOSED: the queue was closed, the reader was removed or its handle was freed,
///   even during the call.
/// - SPANLOG_STATUS_IO: a disk operation failed.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_reader_pop_many(
    reader: *mut spanlog_reader,
    max_records: usize,
    max_bytes: u64,
    timeout_ms: i64,
    records: Out<'_, *mut spanlog_records>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = records.required("records")?;
        let max_records = if max_records == 0 { 256 } else { max_records };
        let max_bytes = if max_bytes == 0 { 1 << 20 } else { max_bytes };
        // Freeing the handle waits only for one slice.
        let found = spanlog_core::internal::wait_in_slices(timeout(timeout_ms), |slice| {
            let mut batch = QueueBatch::default();
            let count =
                self::reader(reader)?.pop_into(&mut batch, max_records, max_bytes, slice)?;
            Ok((count > 0).then_some(batch))
        })?;
        write(out, found.map(Popped::from), spanlog_status::Timeout)
    })
}

/// Returns the popped records, in order, as an array of pointers, and writes its length to `count`,
/// which can be NULL. They are valid until the records are freed. Returns NULL and 0 for NULL or
/// freed records.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_records_all(
    records: *const spanlog_records,
    count: Out<'_, usize>,
) -> *const *const spanlog_record {
    let (data, len) =
        call_or((std::ptr::null(), 0), || Some(RECORDS.get(records).ok()?.rows.array()));
    count.write(len);
    data
}

/// Frees records. Does nothing if they are NULL or already freed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_records_free(records: *mut spanlog_records) {
    call_or((), || RECORDS.take(records).ok().map(drop));
}

/// Returns the next record without popping it. Returns SPANLOG_STATUS_END and NULL for the records
/// if there is none.
///
/// Errors: as spanlog_reader_pop_many().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_reader_peek(
    reader: *mut spanlog_reader,
    records: Out<'_, *mut spanlog_records>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = records.required("records")?;
        let found = self::reader(reader)?.peek()?.map(Popped::from);
        write(out, found, spanlog_status::End)
    })
}

/// Acknowledges all records up to `end`: the `end` of a popped record. They are not delivered
/// again, and their space can be reused.
///
/// An acknowledgement survives a crash of the process immediately, and a power loss once the queue
/// was flushed. Acknowledging the same records again does nothing.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: no popped record ends at `end`.
/// - SPANLOG_STATUS_FULL, SPANLOG_STATUS_IO: the acknowledgement cannot be saved. It is effective
///   until the queue is reopened.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_reader_ack_up_to(
    reader: *mut spanlog_reader,
    end: u64,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::reader(reader)?.ack_up_to(Position::new(end)))
}

/// Moves back to the first unacknowledged record. If records from there on were dropped, the next
/// pop returns SPANLOG_STATUS_GONE.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_reader_rewind(
    reader: *mut spanlog_reader,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::reader(reader)?.rewind())
}

/// The progress of a reader.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_reader_info {
    /// sizeof(spanlog_reader_info).
    pub struct_size: usize,
    /// Position before which all records are acknowledged.
    pub acknowledged: u64,
    /// Position of the next record to be popped.
    pub reading: u64,
    /// Number of records that the reader has not acknowledged.
    pub records: u64,
    /// Number of records that the reader has not popped.
    pub unread_records: u64,
    /// Number of bytes that the reader has not popped, including record headers.
    pub unread_bytes: u64,
}

versioned!(spanlog_reader_info);

/// Returns the progress of a reader.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_reader_stat(
    reader: *const spanlog_reader,
    info: OutSized<'_, spanlog_reader_info>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = info.required()?;
        let found = self::reader(reader)?.stat()?;
        out.write(spanlog_reader_info {
            struct_size: size_of::<spanlog_reader_info>(),
            acknowledged: found.acknowledged.get(),
            reading: found.reading.get(),
            records: found.records,
            unread_records: found.unread_records,
            unread_bytes: found.unread_bytes,
        });
        Ok(())
    })
}

/// Skips corrupt bytes up to the next valid record and returns the skipped range of positions.
/// It skips offline records only if the last pop or peek has failed because of them. An
/// acknowledgement then gives them up for good.
/// `from` and `to` can be NULL.
///
/// Returns SPANLOG_STATUS_END and skips nothing if the next record is valid, if there is none, or
/// if the next pop has to report dropped records first.
///
/// Errors: SPANLOG_STATUS_FULL if records in use hold all mappings; SPANLOG_STATUS_IO if a disk
/// operation failed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_reader_skip_damaged(
    reader: *mut spanlog_reader,
    from: Out<'_, u64>,
    to: Out<'_, u64>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let Some(range) = self::reader(reader)?.skip_damaged()? else {
            return Ok(spanlog_status::End);
        };
        from.write(range.start.get());
        to.write(range.end.get());
        Ok(spanlog_status::Ok)
    })
}

/// Returns a file descriptor for `poll` or `epoll`. It is readable while there are records to pop,
/// and after the queue was closed or the reader was removed.
///
/// After a pop that returned nothing, call spanlog_reader_clear_event() to wait for the next
/// record. The descriptor belongs to the reader: do not read, write or close it.
///
/// Errors: SPANLOG_STATUS_IO if the operating system cannot create the descriptor.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_reader_event_fd(
    reader: *mut spanlog_reader,
    fd: Out<'_, i32>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = fd.required("fd")?;
        out.write(self::reader(reader)?.event_fd()?.as_raw_fd());
        Ok(())
    })
}

/// Resets the descriptor of spanlog_reader_event_fd(). It is readable again once there is a record
/// to pop.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_reader_clear_event(
    reader: *mut spanlog_reader,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::reader(reader)?.clear_event())
}

/// Frees the handle of a reader. Does nothing if it is NULL or already freed. The queue keeps the
/// reader's unacknowledged records until spanlog_queue_remove_reader().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_reader_free(reader: *mut spanlog_reader) {
    call_or((), || READERS.take(reader).ok().map(drop));
}
