//! Record queues: persistent queues with a fixed budget of memory and disk space.

use std::ffi::{c_char, c_void};

use smallvec::SmallVec;
use spanlog_core::{Queue, QueueOptions, Result};

use crate::background::next_ms;
use crate::error::spanlog_error;
use crate::guard::call;
use crate::handle::{Held, Table};
use crate::input::In;
use crate::output::{Out, spanlog_bytes};
use crate::status::spanlog_status;

/// A persistent queue of records with a fixed budget of memory and disk space.
///
/// Records are pushed at the end and popped in order by named readers, each with its own position.
/// A record is kept until every reader has acknowledged it. If there is no reader yet, all records
/// are kept. Pushes from several threads run one at a time.
pub struct spanlog_queue {
    _opaque: [u8; 0],
}

static QUEUES: Table<Box<Queue>> = Table::new(9, "queue");

/// Returns the queue of a handle.
pub fn queue(handle: *const spanlog_queue) -> Result<Held<'static, Box<Queue>>> {
    QUEUES.get(handle)
}

/// Opens the queue at `root`, or creates it. `options` are strings such as
/// "capacity=256MiB": see OPTIONS. Close the queue with spanlog_queue_close(). After a crash the
/// queue is recovered first.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: an option is out of range, `root` contains a store, or there is no
///   queue and `create` is off.
/// - SPANLOG_STATUS_LOCKED: the queue is already open in this or another process.
/// - SPANLOG_STATUS_OFFLINE: a directory or a segment file is missing.
/// - SPANLOG_STATUS_FOREIGN: a directory belongs to another queue or store.
/// - SPANLOG_STATUS_VERSION: a later release of spanlog wrote the queue.
/// - SPANLOG_STATUS_CORRUPT: a file of the queue is corrupt.
/// - SPANLOG_STATUS_FULL, SPANLOG_STATUS_IO: a disk operation failed.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_open(
    root: In<'_, c_char>,
    options: In<'_, In<'_, c_char>>,
    queue: Out<'_, *mut spanlog_queue>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = queue.required("queue")?;
        let open = Queue::open(root.path("root")?, QueueOptions::parse(options.strings())?)?;
        out.write(QUEUES.put(Box::new(open))?);
        Ok(())
    })
}

/// Flushes and closes the queue and frees the handle. Does nothing if `queue` is NULL.
///
/// Calls that wait in other threads return SPANLOG_STATUS_CLOSED. Records that were popped stay
/// valid.
///
/// Errors: the first error that prevented a clean close, such as SPANLOG_STATUS_IO or
/// SPANLOG_STATUS_POISONED. The queue is closed nevertheless and recovers when it is next opened.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_close(
    queue: *mut spanlog_queue,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        if queue.is_null() {
            return Ok(());
        }
        // Close first: this wakes waiting calls, and `take` waits for them.
        let outcome = QUEUES.get(queue)?.close();
        QUEUES.take(queue).map(drop)?;
        outcome
    })
}

/// Pushes one record and writes the position of its end to `end`, which can be NULL.
///
/// When this returns, the record survives a crash of the process. With "durability=group" and
/// "durability=each" it is durable.
///
/// A failed push stores nothing, with one exception: if the flush with one of these durabilities
/// fails, the record may be in the queue.
///
/// Errors:
/// - SPANLOG_STATUS_TOO_LARGE: the record is longer than `max_record` or than the capacity
///   allows.
/// - SPANLOG_STATUS_FULL: the queue is full (see `on_full`), or a disk is.
/// - SPANLOG_STATUS_POISONED: an earlier flush failed. Close and reopen the queue.
/// - SPANLOG_STATUS_IO: a disk operation failed.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_push(
    queue: *mut spanlog_queue,
    body: In<'_, c_void>,
    body_len: usize,
    end: Out<'_, u64>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::queue(queue)?;
        // SAFETY: `body_len` is the length of `body`.
        let body = unsafe { body.bytes(body_len, "body") }?;
        end.write(open.push(body)?.get());
        Ok(())
    })
}

/// Pushes `count` records atomically and writes the position of the end of the last one to `end`,
/// which can be NULL. After a crash the queue contains all of them or none.
///
/// Errors: as spanlog_queue_push().
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_push_many(
    queue: *mut spanlog_queue,
    bodies: In<'_, spanlog_bytes>,
    count: usize,
    end: Out<'_, u64>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::queue(queue)?;
        // SAFETY: `count` is the length of `bodies`.
        let given = unsafe { bodies.array(count, "bodies") }?;
        let mut bodies: SmallVec<[&[u8]; 32]> = SmallVec::with_capacity(given.len());
        for body in given {
            // SAFETY: C code passes valid bodies.
            bodies.push(unsafe { body.get("a body") }?);
        }
        end.write(open.push_many(&bodies)?.get());
        Ok(())
    })
}

/// Makes all records pushed and all acknowledgements made before the call durable.
///
/// Errors:
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the flush failed. Pushes and flushes then fail with
///   SPANLOG_STATUS_POISONED until the queue is reopened, unless the process only lacked a resource
///   such as a file descriptor.
/// - SPANLOG_STATUS_POISONED: an earlier flush failed.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_flush(
    queue: *mut spanlog_queue,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::queue(queue)?.flush())
}

/// Removes a reader, so that the queue no longer keeps records for it. Its handles fail with
/// SPANLOG_STATUS_CLOSED from then on.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: there is no such reader.
/// - SPANLOG_STATUS_FULL, SPANLOG_STATUS_IO: the removal cannot be saved. The reader exists again
///   once the queue is reopened.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_remove_reader(
    queue: *mut spanlog_queue,
    name: In<'_, c_char>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::queue(queue)?.remove_reader(name.text("name")?))
}

/// Does the work of the background threads that is due: preallocates a segment, and flushes records
/// and acknowledgements. For queues opened with `background` off. Writes to `next_ms` when to call
/// this again, like spanlog_store_run().
///
/// Errors: SPANLOG_STATUS_INVALID if the queue has background threads. Otherwise any error of a
/// flush.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_run(
    queue: *mut spanlog_queue,
    next_ms: Out<'_, i64>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        next_ms.write(self::next_ms(self::queue(queue)?.run()?));
        Ok(())
    })
}
