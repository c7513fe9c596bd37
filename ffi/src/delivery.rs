//! Deliveries: the messages and other results of one poll.

use std::ffi::{CString, c_char};
use std::os::unix::ffi::OsStrExt;

use spanlog_core::jobs::{Delivered, MissedRange};
use spanlog_core::{Delivery, Error, Lease, QueueOffset, Result};

use crate::error::c_text;
use crate::handle::Table;
use crate::input::{In, check_reserved};
use crate::output::{Out, Rows};
use crate::panics::call_or;
use crate::status::spanlog_status;
use crate::view::{Bodies, spanlog_message_view};

/// Messages delivered by one poll. They stay in memory until the delivery is freed with
/// spanlog_delivery_free(), even after the store is closed. Messages that are not acknowledged
/// within the visibility time are delivered again.
pub struct spanlog_delivery {
    _opaque: [u8; 0],
}

/// Identifies one delivery of one message. The delivery ends when the message is acknowledged,
/// rejected, released or delivered again. A lease is plain data: it can be copied, stored, and
/// passed to any handle of the cursor, in any process.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_lease {
    /// Identifies the store, the topic and the cursor.
    pub cursor: u64,
    /// Identifies the poll that delivered the message.
    pub delivery: u64,
    /// Offset of the message in its queue.
    pub offset: u64,
    /// Number of the message's queue.
    pub queue: u32,
    /// 0.
    pub reserved: i32,
}

/// Converts the argument `lease`.
pub fn lease(given: In<'_, spanlog_lease>) -> Result<Lease> {
    // SAFETY: the argument points to one lease.
    let given = unsafe { given.array(1, "lease") }?[0];
    check_reserved("spanlog_lease", given.reserved)?;
    let spanlog_lease { cursor, delivery, offset, queue, .. } = given;
    Ok(Lease { cursor, delivery, queue, offset: QueueOffset::new(offset) })
}

/// A delivered message.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_delivered {
    /// The size of this structure in the library.
    pub struct_size: usize,
    /// The message.
    pub message: *const spanlog_message_view,
    /// Pass it to spanlog_cursor_ack() or spanlog_cursor_nack().
    pub lease: spanlog_lease,
    /// How many times the message has been delivered, starting at 1. Restarts do not reset it.
    pub attempt: u32,
    /// 0.
    pub reserved: i32,
}

/// Messages that were deleted or lost before they were acknowledged. The cursor continues after
/// them.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_missed_range {
    /// The size of this structure in the library.
    pub struct_size: usize,
    /// The first deleted offset. Some of them may have been acknowledged out of order.
    pub from: u64,
    /// One past the last deleted offset: the first one that the queue has kept.
    pub to: u64,
    /// Number of the queue.
    pub queue: u32,
    /// 0.
    pub reserved: i32,
}

/// A queue or message that could not be read. The next poll tries the queue again, and the message
/// once it is due. To continue after a corrupt message, use spanlog_cursor_ack_up_to() or
/// spanlog_cursor_seek().
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_failure {
    /// The size of this structure in the library.
    pub struct_size: usize,
    /// A description of the error.
    pub text: *const c_char,
    /// Path of the affected file, or NULL.
    pub path: *const c_char,
    /// Byte offset in the file, or position in the log, or 0 if unknown.
    pub offset: u64,
    /// Number of the queue.
    pub queue: u32,
    /// The error's spanlog_status.
    pub status: i32,
}

/// The object of a delivery handle. The rows point into the other fields.
struct Content {
    messages: Rows<spanlog_delivered>,
    missed: Rows<spanlog_missed_range>,
    failures: Rows<spanlog_failure>,
    _views: Vec<spanlog_message_view>,
    _texts: Vec<CString>,
    _bodies: Bodies,
    _source: Box<Delivery>,
}

// SAFETY: the rows only point to memory of the object, which does not change.
unsafe impl Send for Content {}
// SAFETY: as for `Send`.
unsafe impl Sync for Content {}

static DELIVERIES: Table<Box<Content>> = Table::new(8, "delivery");

impl Content {
    /// Converts a delivery. Corrupt messages become failures. Those after the limit on
    /// decompressed bodies are left out if `release` succeeds in giving them back.
    fn new(delivery: Delivery, verify: bool, release: impl Fn(Lease) -> Result<()>) -> Self {
        let source = Box::new(delivery);
        let mut messages = Vec::with_capacity(source.len());
        let mut views = Vec::with_capacity(source.len());
        let mut corrupt = Vec::new();
        let mut bodies = Bodies::default();
        for stored in source.iter() {
            if bodies.is_full() && release(stored.lease()).is_ok() {
                continue;
            }
            let decoded = if verify { stored.decode_verified() } else { stored.decode() };
            match decoded {
                Ok(view) => {
                    views.push(bodies.view(&view, stored.queue_offset().get()));
                    messages.push(delivered(&stored));
                }
                Err(error) => corrupt.push((stored.queue(), error)),
            }
        }
        for (row, view) in messages.iter_mut().zip(&views) {
            row.message = view;
        }
        let mut texts = Vec::new();
        let failures = source.failures().iter().chain(&corrupt);
        let failures = failures.map(|(queue, error)| failure(*queue, error, &mut texts)).collect();
        let row = |row: &MissedRange| spanlog_missed_range {
            struct_size: size_of::<spanlog_missed_range>(),
            from: row.offsets.start.get(),
            to: row.offsets.end.get(),
            queue: row.queue,
            reserved: 0,
        };
        Self {
            messages: Rows::new(messages),
            missed: Rows::new(source.missed().iter().map(row).collect()),
            failures: Rows::new(failures),
            _views: views,
            _texts: texts,
            _bodies: bodies,
            _source: source,
        }
    }
}

/// Converts everything except the message.
fn delivered(stored: &Delivered<'_>) -> spanlog_delivered {
    let Lease { cursor, delivery, queue, offset } = stored.lease();
    let lease = spanlog_lease { cursor, delivery, offset: offset.get(), queue, reserved: 0 };
    spanlog_delivered {
        struct_size: size_of::<spanlog_delivered>(),
        message: std::ptr::null(),
        lease,
        attempt: stored.attempt(),
        reserved: 0,
    }
}

/// Converts an error. Its strings are added to `texts`.
fn failure(queue: u32, error: &Error, texts: &mut Vec<CString>) -> spanlog_failure {
    let mut add = |text: &[u8]| {
        // The bytes of a `CString` do not move when the vector grows.
        texts.push(c_text(text));
        texts.last().map_or(std::ptr::null(), |text| text.as_ptr())
    };
    spanlog_failure {
        struct_size: size_of::<spanlog_failure>(),
        text: add(error.to_string().as_bytes()),
        path: error.path().map_or(std::ptr::null(), |path| add(path.as_os_str().as_bytes())),
        offset: error.offset().unwrap_or(0),
        queue,
        status: spanlog_status::of(error.kind()) as i32,
    }
}

/// Creates the handle of a delivery. `release` gives a message back to its cursor.
pub fn handle(
    delivery: Delivery,
    verify: bool,
    release: impl Fn(Lease) -> Result<()>,
) -> Result<*mut spanlog_delivery> {
    DELIVERIES.put(Box::new(Content::new(delivery, verify, release)))
}

/// Returns the array of the rows that `select` returns, and writes their number to `count`.
fn rows<T>(
    delivery: *const spanlog_delivery,
    count: Out<'_, usize>,
    select: impl FnOnce(&Content) -> &Rows<T>,
) -> *const *const T {
    let (data, len) = call_or((std::ptr::null(), 0), || {
        let content = DELIVERIES.get(delivery).ok()?;
        Some(select(&content).array())
    });
    count.write(len);
    data
}

/// Returns the messages, grouped by queue and in queue order, as an array of pointers, and writes
/// its length to `count`, which can be NULL. They are valid until the delivery is freed. Returns
/// NULL and 0 for NULL or a freed delivery.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_delivery_messages(
    delivery: *const spanlog_delivery,
    count: Out<'_, usize>,
) -> *const *const spanlog_delivered {
    rows(delivery, count, |content| &content.messages)
}

/// Returns the ranges that were deleted or lost before they were acknowledged, like
/// spanlog_delivery_messages(). Each is reported once.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_delivery_missed(
    delivery: *const spanlog_delivery,
    count: Out<'_, usize>,
) -> *const *const spanlog_missed_range {
    rows(delivery, count, |content| &content.missed)
}

/// Returns the queues and messages that could not be read, like spanlog_delivery_messages().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_delivery_failures(
    delivery: *const spanlog_delivery,
    count: Out<'_, usize>,
) -> *const *const spanlog_failure {
    rows(delivery, count, |content| &content.failures)
}

/// Frees a delivery and its messages. Does nothing if it is NULL or already freed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_delivery_free(delivery: *mut spanlog_delivery) {
    call_or((), || DELIVERIES.take(delivery).ok().map(drop));
}
