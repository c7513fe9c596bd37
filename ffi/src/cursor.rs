//! Named consumers: opening, polling and acknowledging.

use std::ffi::c_char;
use std::time::Duration;

use spanlog_core::jobs::Seek;
use spanlog_core::{Cursor, CursorOptions, QueueOffset, Result};

use crate::delivery::{self, spanlog_delivery, spanlog_lease};
use crate::error::spanlog_error;
use crate::guard::call;
use crate::handle::{Held, Table};
use crate::input::{In, Versioned, check_reserved, choice, invalid, versioned};
use crate::options::{SWITCHES, count, duration, number};
use crate::output::{Out, OutSized, flag};
use crate::read::{ReadRequest, filters, spanlog_read_options};
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};
use crate::wait::{spanlog_watch, timeout};

/// An open cursor: a named consumer of a topic, whose progress the store saves. Close it with
/// spanlog_cursor_close().
///
/// Each message is delivered to one of the threads that poll the cursor, and to one of its handles
/// if it is opened several times. A message that is not acknowledged is delivered again, at once if
/// its handle is closed or the process is killed.
///
/// An acknowledgement survives a kill of the process when the call returns, and a power failure
/// after spanlog_cursor_flush(). Closing the cursor or the store flushes too.
pub struct spanlog_cursor {
    _opaque: [u8; 0],
}

static CURSORS: Table<Box<Cursor>> = Table::new(7, "cursor");

/// Returns the cursor of a handle.
pub fn cursor(handle: *const spanlog_cursor) -> Result<Held<'static, Box<Cursor>>> {
    CURSORS.get(handle)
}

/// Options for spanlog_store_cursor(). 0 or NULL selects the default.
///
/// The holds, `visibility_ms`, `max_pending`, `max_attempts`, `by_priority` and `ordered` are saved
/// with the cursor. Their defaults apply to a new cursor; an existing one keeps the saved value.
/// UINT32_MAX removes the limit `max_attempts`.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_cursor_options<'a> {
    /// sizeof(spanlog_cursor_options).
    pub struct_size: usize,
    /// Queues to consume, by number. Default: all queues of the topic, including those created
    /// later.
    pub queues: In<'a, u32>,
    /// Number of elements in `queues`.
    pub queue_count: usize,
    /// Time after which a message that was not acknowledged is delivered again, in milliseconds. At
    /// least 1. With INT64_MAX, a lease lasts as long as its handle. Default: 30,000.
    pub visibility_ms: u64,
    /// Maximum number of messages per queue that may be in process: delivered, and neither
    /// acknowledged nor rejected. Default: 1024.
    pub max_pending: u64,
    /// A cursor holds the messages that it has not acknowledged: neither their age nor a full disk
    /// deletes them, and a full store refuses appends instead. This ends the hold for segments
    /// whose last record is older, in milliseconds. Default: the saved value, or no limit.
    pub hold_age_ms: u64,
    /// Ends the hold for a segment once it is followed by this many bytes of the log.
    /// With SPANLOG_ZERO, the cursor holds nothing. Default: the saved value, or no limit.
    pub hold_bytes: u64,
    /// Whether a new cursor starts at the end of its queues instead of at their start: a
    /// spanlog_switch. Queues created later are read from their start in either case. Default: off.
    pub from_end: i32,
    /// Maximum number of times that a message is delivered. After that it is moved to the topic
    /// "%DLQ%NAME", where NAME is the name of the cursor, as RocketMQ does. Default: no limit.
    pub max_attempts: u32,
    /// Whether queues with higher numbers are served first: a spanlog_switch. Default: off, all
    /// queues are served in fair shares.
    pub by_priority: i32,
    /// Must be 0.
    pub reserved: i32,
    /// Only messages that have one of these tags are delivered, such as "A || B". Others are
    /// skipped, so all handles of a cursor should have the same filter. Default: all messages.
    pub tags: In<'a, c_char>,
    /// Only messages whose properties meet this condition are delivered: see spanlog_read_options.
    /// Default: all messages.
    pub r#where: In<'a, c_char>,
    /// Whether each queue is processed in order (FIFO): a spanlog_switch. A queue delivers no new
    /// messages while any is unacknowledged. When all of those are due, they are redelivered in
    /// order, one at a time. Default: off.
    pub ordered: i32,
    /// Whether a delivered or extended message stays invisible until its time ends, even if this
    /// handle is closed or the process crashes: a spanlog_switch. Such messages do not count
    /// towards `max_pending`. Default: off.
    pub keep_leases: i32,
}

fn options(given: In<'_, spanlog_cursor_options<'_>>) -> Result<CursorOptions> {
    let mut options = CursorOptions::new();
    let Some(given) = given.read_or_none()? else { return Ok(options) };
    check_reserved(spanlog_cursor_options::NAME, given.reserved)?;
    // SAFETY: `queue_count` is the length of `queues`.
    let queues = unsafe { given.queues.array(given.queue_count, "queues") }?;
    options.queues = (!queues.is_empty()).then(|| queues.to_vec());
    options.from_end = choice(given.from_end, "from_end", &SWITCHES)?.unwrap_or(false);
    let limit = |given| (given != 0).then(|| number(given, 0));
    options.visibility = limit(given.visibility_ms).map(Duration::from_millis);
    options.max_pending = (given.max_pending != 0).then(|| count(given.max_pending, 0));
    options.hold_age = limit(given.hold_age_ms).map(Duration::from_millis);
    options.hold_bytes = limit(given.hold_bytes);
    options.by_priority = choice(given.by_priority, "by_priority", &SWITCHES)?;
    options.ordered = choice(given.ordered, "ordered", &SWITCHES)?;
    options.keep_leases = choice(given.keep_leases, "keep_leases", &SWITCHES)?.unwrap_or(false);
    options.max_attempts = (given.max_attempts != 0).then_some(given.max_attempts);
    (options.tags, options.condition) = filters(given.tags, given.r#where)?;
    Ok(options)
}

/// Opens the cursor `name` of a topic. Creates it if it does not exist. `options` can be NULL.
///
/// It can be opened several times. Each message is delivered to one of its handles.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: the name, the topic or an option is invalid, or the store was opened
///   read-only.
/// - SPANLOG_STATUS_CORRUPT: the journal is corrupt. Repair the store with `spanlog repair`.
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the cursor cannot be saved.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_cursor(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    name: In<'_, c_char>,
    options: In<'_, spanlog_cursor_options<'_>>,
    cursor: Out<'_, *mut spanlog_cursor>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = cursor.required("cursor")?;
        let open = self::store(store)?;
        let topic = topic.text("topic")?;
        let name = name.text("name")?;
        let cursor = open.store().cursor(topic, name, self::options(options)?)?;
        out.write(CURSORS.put(Box::new(cursor))?);
        Ok(())
    })
}

/// Flushes and closes the cursor, and frees the handle. Messages that this handle received and did
/// not acknowledge are delivered again at once. Does nothing if `cursor` is NULL. If the store is
/// already closed, it has flushed the cursor.
///
/// Calls that wait in other threads return SPANLOG_STATUS_CLOSED within 100 ms.
///
/// Errors: SPANLOG_STATUS_IO or SPANLOG_STATUS_FULL if the flush fails. The cursor is closed
/// nevertheless.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_close(
    cursor: *mut spanlog_cursor,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        if cursor.is_null() {
            return Ok(());
        }
        CURSORS.take(cursor)?.map_or(Ok(()), |cursor| cursor.close())
    })
}

/// Delivers messages: first those that are due again, then new ones, in fair shares from all
/// queues. `options` can be NULL.
///
/// Returns as soon as there is a message, or a range that the cursor has missed: see
/// spanlog_delivery_missed(). Returns SPANLOG_STATUS_TIMEOUT and NULL for the delivery if
/// `timeout_ms` elapsed. 0 checks without waiting, a negative number waits forever.
///
/// A delivery ends once its decompressed bodies reach 64 MiB. The next poll returns the rest.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: `max_messages` is SPANLOG_ZERO, or `tags` or `where` is set, which
///   belong in spanlog_cursor_options.
/// - SPANLOG_STATUS_CLOSED: the cursor or the store is closed, even during the wait.
///
/// If a queue cannot be read and there is nothing else to return, also the errors of
/// spanlog_store_read().
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_poll(
    cursor: *mut spanlog_cursor,
    options: In<'_, spanlog_read_options<'_>>,
    timeout_ms: i64,
    delivery: Out<'_, *mut spanlog_delivery>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = delivery.required("delivery")?;
        let request = ReadRequest::new(options)?;
        if request.condition.is_some() || !request.tags.is_all() {
            return Err(invalid("`tags` and `where` must be set when the cursor is opened"));
        }
        // Freeing the handle waits only for one slice.
        let found = spanlog_core::internal::wait_in_slices(timeout(timeout_ms), |slice| {
            let delivery = self::cursor(cursor)?.poll(request.limits, slice)?;
            let is_empty = delivery.is_empty() && delivery.missed().is_empty();
            Ok((!is_empty).then_some(delivery))
        })?;
        let status = if found.is_some() { spanlog_status::Ok } else { spanlog_status::Timeout };
        let release = |lease| self::cursor(cursor)?.release(lease);
        let handle = found.map(|found| delivery::handle(found, !request.skip_checksums, release));
        out.write(handle.transpose()?.unwrap_or(std::ptr::null_mut()));
        Ok(status)
    })
}

/// Acknowledges a delivered message. The order does not matter, and repeating it has no effect. It
/// succeeds after the visibility time too, unless the message was delivered again.
///
/// When this returns, the acknowledgement survives a kill of the process.
///
/// Errors:
/// - SPANLOG_STATUS_LEASE_LOST: the delivery has ended in another way. Nothing was changed.
/// - SPANLOG_STATUS_INVALID: the lease is from another cursor, topic or store.
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the acknowledgement cannot be saved. Repeat the call.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_ack(
    cursor: *mut spanlog_cursor,
    lease: In<'_, spanlog_lease>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::cursor(cursor)?.ack(delivery::lease(lease)?))
}

/// Acknowledges the messages of a queue before `end` that this handle is processing. Those of other
/// handles, and those that wait for a retry, stay pending.
///
/// Errors: SPANLOG_STATUS_INVALID if a message before `end` was not delivered; SPANLOG_STATUS_IO or
/// SPANLOG_STATUS_FULL as in spanlog_cursor_ack().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_ack_up_to(
    cursor: *mut spanlog_cursor,
    queue: u32,
    end: u64,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::cursor(cursor)?.ack_up_to(queue, QueueOffset::new(end)))
}

/// Rejects a message that could not be processed (negative acknowledgement). It is delivered again
/// after `delay_ms` milliseconds, also if the store is reopened in the meantime. 0 makes it due at
/// once. After the last attempt, it becomes a dead letter with `reason`, which can be NULL.
///
/// Errors: as spanlog_cursor_ack(), and SPANLOG_STATUS_INVALID if `delay_ms` is negative.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_nack(
    cursor: *mut spanlog_cursor,
    lease: In<'_, spanlog_lease>,
    delay_ms: i64,
    reason: In<'_, c_char>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let delay = duration(delay_ms, "delay_ms")?;
        self::cursor(cursor)?.nack(delivery::lease(lease)?, delay, reason.text_or_none("reason")?)
    })
}

/// Gives back a message that was not started, for example at a shutdown. It is due at once, and
/// this delivery does not count as an attempt.
///
/// Errors: as spanlog_cursor_ack().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_release(
    cursor: *mut spanlog_cursor,
    lease: In<'_, spanlog_lease>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::cursor(cursor)?.release(delivery::lease(lease)?))
}

/// Extends the time for processing a message: it is delivered again `time_ms` milliseconds from
/// now, unless it is acknowledged. If this handle is closed before, it is delivered again at once,
/// except with `keep_leases`. INT64_MAX never elapses.
///
/// Errors: as spanlog_cursor_ack(), and SPANLOG_STATUS_INVALID if `time_ms` is negative.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_extend(
    cursor: *mut spanlog_cursor,
    lease: In<'_, spanlog_lease>,
    time_ms: i64,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let time = duration(time_ms, "time_ms")?;
        self::cursor(cursor)?.extend(delivery::lease(lease)?, time)
    })
}

/// Moves a delivered message to the topic "%DLQ%NAME" now, and acknowledges it. NAME is the name of
/// the cursor. The copy has the properties DLQ_ATTEMPTS, and DLQ_REASON unless `reason` is NULL.
/// Repeating the call has no effect. Waits until the copy is durable.
///
/// Errors: as spanlog_cursor_ack(), spanlog_store_read() and spanlog_store_append().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_dead_letter(
    cursor: *mut spanlog_cursor,
    lease: In<'_, spanlog_lease>,
    reason: In<'_, c_char>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        self::cursor(cursor)?.dead_letter(delivery::lease(lease)?, reason.text_or_none("reason")?)
    })
}

/// Makes everything that the cursors of this store have saved survive a power failure, with one
/// flush.
///
/// Errors: SPANLOG_STATUS_IO or SPANLOG_STATUS_FULL if the changes cannot be saved: the call may be
/// repeated.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_flush(
    cursor: *mut spanlog_cursor,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::cursor(cursor)?.flush())
}

/// Where a cursor continues, for spanlog_seek.
#[derive(Clone, Copy)]
#[repr(i32)]
pub enum spanlog_seek_kind {
    /// At the first message kept in each queue.
    Start = 1,
    /// After the last message of each queue.
    End = 2,
    /// At `offset` of `queue`. The other queues do not change.
    Offset = 3,
    /// At the first message of each queue that was stored at or after `time_ms`.
    Time = 4,
}

/// Where a cursor continues.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_seek {
    /// sizeof(spanlog_seek).
    pub struct_size: usize,
    /// With SPANLOG_SEEK_KIND_OFFSET: the offset, from the first one kept to the end of the queue.
    pub offset: u64,
    /// With SPANLOG_SEEK_KIND_TIME: store time, in milliseconds since 1970.
    pub time_ms: i64,
    /// With SPANLOG_SEEK_KIND_OFFSET: the queue's number.
    pub queue: u32,
    /// A spanlog_seek_kind. There is no default.
    pub kind: i32,
}

/// Converts the target of a seek.
pub fn seek(given: In<'_, spanlog_seek>) -> Result<Seek> {
    let given = given.read()?;
    let queue = given.queue;
    let offset = QueueOffset::new(given.offset);
    let choices = [
        (spanlog_seek_kind::Start as i32, Seek::Start),
        (spanlog_seek_kind::End as i32, Seek::End),
        (spanlog_seek_kind::Offset as i32, Seek::Offset { queue, offset }),
        (spanlog_seek_kind::Time as i32, Seek::Time { time_ms: given.time_ms }),
    ];
    choice(given.kind, "kind", &choices)?.ok_or_else(|| invalid("kind is 0: it must be set"))
}

/// Moves the cursor. It forgets the messages that were delivered and not acknowledged. The new
/// position is durable after the next flush.
///
/// Errors:
/// - SPANLOG_STATUS_GONE: retention deleted the offset. spanlog_error_limit() returns the first one
///   kept.
/// - SPANLOG_STATUS_INVALID: the offset is past the end of the queue, which spanlog_error_limit()
///   returns, or the cursor has no such queue.
///
/// With SPANLOG_SEEK_KIND_TIME also the errors of spanlog_store_offset_at(). After an error the
/// cursor has not moved.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_seek(
    cursor: *mut spanlog_cursor,
    to: In<'_, spanlog_seek>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::cursor(cursor)?.seek(seek(to)?))
}

/// Lag of a cursor: the messages that it has not acknowledged.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_lag {
    /// sizeof(spanlog_lag).
    pub struct_size: usize,
    /// Number of messages.
    pub messages: u64,
    /// Total length of their records, in bytes.
    pub bytes: u64,
    /// Time since the oldest message was stored, in milliseconds, if `has_age` is 1.
    pub age_ms: u64,
    /// 1 if there is a message.
    pub has_age: i32,
    /// 0.
    pub reserved: i32,
}

versioned!(spanlog_cursor_options<'_>, spanlog_seek, spanlog_lag);

/// Returns the cursor's lag. It includes all messages appended before the call.
///
/// Errors: SPANLOG_STATUS_IO if a consume queue cannot be read; SPANLOG_STATUS_FULL if batches hold
/// all `max_maps` mappings.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_lag(
    cursor: *const spanlog_cursor,
    lag: OutSized<'_, spanlog_lag>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = lag.required()?;
        let found = self::cursor(cursor)?.lag()?;
        out.write(spanlog_lag {
            struct_size: size_of::<spanlog_lag>(),
            messages: found.messages,
            bytes: found.bytes,
            age_ms: found.age_ms.unwrap_or(0),
            has_age: flag(found.age_ms.is_some()),
            reserved: 0,
        });
        Ok(())
    })
}

/// Creates a watch for new messages of the topic, and for those that other calls or the end of a
/// handle make due: see spanlog_store_watch(). It does not report that time has passed: see
/// spanlog_cursor_next_due_ms().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_watch(
    cursor: *const spanlog_cursor,
    watch: Out<'_, *mut spanlog_watch>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = watch.required("watch")?;
        out.write(crate::wait::handle(self::cursor(cursor)?.watch()?)?);
        Ok(())
    })
}

/// Returns when the next unacknowledged message is due again, in milliseconds since 1970, or
/// SPANLOG_STATUS_END if there is none. For callers that wait with a descriptor and their own
/// timer.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_next_due_ms(
    cursor: *const spanlog_cursor,
    due_ms: Out<'_, i64>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = due_ms.required("due_ms")?;
        let Some(due) = self::cursor(cursor)?.next_due_ms()? else {
            return Ok(spanlog_status::End);
        };
        out.write(due);
        Ok(spanlog_status::Ok)
    })
}
