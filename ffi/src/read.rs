//! Reading consume queues.

use std::ffi::c_char;

use spanlog_core::internal::read_next;
use spanlog_core::read::{Bounds, PropertyFilter, TagFilter};
use spanlog_core::{Batch, QueueOffset, ReadLimits, Result, Store};

use crate::batch::{self, spanlog_batch};
use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::{In, Versioned, check_reserved, choice, versioned};
use crate::options::{SWITCHES, count, number};
use crate::output::{Out, OutSized};
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// Limits and filters for one read. The first message is returned whatever its size.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_read_options<'a> {
    /// sizeof(spanlog_read_options).
    pub struct_size: usize,
    /// Maximum number of messages. Default: 256.
    pub max_messages: u64,
    /// Maximum total length of the records, in bytes. Default: 1 MiB.
    pub max_bytes: u64,
    /// Whether to verify the checksums of each message: a spanlog_switch. Default: on; if off, only
    /// the structure of the records is checked.
    pub verify: i32,
    /// Must be 0.
    pub reserved: i32,
    /// Only messages that have one of these tags are returned, such as "A || B". NULL, "" and "*"
    /// stand for all messages. Not for spanlog_cursor_poll(): see spanlog_cursor_options.
    pub tags: In<'a, c_char>,
    /// A condition on properties in RocketMQ's subset of SQL-92, such as
    /// "price > 10 AND region = 'eu'". Only messages that meet it are returned. NULL for all
    /// messages. Not for spanlog_cursor_poll(): see spanlog_cursor_options.
    pub r#where: In<'a, c_char>,
}

versioned!(spanlog_read_options<'_>);

/// A converted spanlog_read_options.
#[derive(Default)]
pub struct ReadRequest {
    pub limits: ReadLimits,
    pub skip_checksums: bool,
    pub tags: TagFilter,
    pub condition: Option<PropertyFilter>,
}

impl ReadRequest {
    pub fn new(options: In<'_, spanlog_read_options<'_>>) -> Result<Self> {
        let mut request = Self::default();
        let Some(given) = options.read_or_none()? else { return Ok(request) };
        check_reserved(spanlog_read_options::NAME, given.reserved)?;
        let limits = &mut request.limits;
        limits.max_messages = count(given.max_messages, limits.max_messages);
        limits.max_bytes = number(given.max_bytes, limits.max_bytes);
        request.skip_checksums = choice(given.verify, "verify", &SWITCHES)? == Some(false);
        (request.tags, request.condition) = filters(given.tags, given.r#where)?;
        Ok(request)
    }

    fn read(&self, store: &Store, topic: &str, queue: u32, from: QueueOffset) -> Result<Batch> {
        let Self { limits, tags, .. } = self;
        match &self.condition {
            Some(condition) => store.read_where(topic, queue, from, tags, condition, *limits),
            None => store.read_filtered(topic, queue, from, tags, *limits),
        }
    }
}

/// Parses the options `tags` and `where`.
pub fn filters(
    tags: In<'_, c_char>,
    condition: In<'_, c_char>,
) -> Result<(TagFilter, Option<PropertyFilter>)> {
    let tags = tags.text_or_none("tags")?.map(TagFilter::parse).transpose()?;
    let condition = condition.text_or_none("where")?.map(PropertyFilter::parse).transpose()?;
    Ok((tags.unwrap_or_default(), condition))
}

/// Reads messages of a queue, starting at offset `from`, and returns them as a batch. `options` can
/// be NULL. To read all messages of a queue, use spanlog_store_read_next().
///
/// Returns as many messages as the options allow, but at least one if there is any. If there is
/// none, returns SPANLOG_STATUS_END and an empty batch, which has to be freed too;
/// spanlog_batch_get_info() returns the reason and where to continue. All messages appended before
/// the call can be read.
///
/// With a filter, one read checks a limited number of messages. With SPANLOG_READ_STATUS_NO_MATCH
/// there may be matches further on: continue at `next`.
///
/// A batch ends before a corrupt message, and once its decompressed bodies exceed 64 MiB.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: `max_messages` is SPANLOG_ZERO.
/// - SPANLOG_STATUS_OFFLINE, SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_IO: the first message cannot be
///   read. The error names the file and the position. To skip the message, read from the next
///   offset.
/// - SPANLOG_STATUS_FULL: batches hold all `max_maps` mappings.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_read(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    queue: u32,
    from: u64,
    options: In<'_, spanlog_read_options<'_>>,
    batch: Out<'_, *mut spanlog_batch>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = batch.required("batch")?;
        let open = self::store(store)?;
        let topic = topic.text("topic")?;
        let request = ReadRequest::new(options)?;
        let found = request.read(open.store(), topic, queue, QueueOffset::new(from))?;
        batch::write(out, found, !request.skip_checksums)
    })
}

/// Iterates over a queue: returns the next batch at or after `*offset`, and advances `*offset` past
/// it. Start with 0, and call it until it returns SPANLOG_STATUS_END. `options` can be NULL.
///
/// It passes over messages that were deleted or lost, or do not match the filter, so a batch is
/// never empty. At the end, the batch is NULL; a later call continues with new messages.
///
/// Errors: as spanlog_store_read(). `*offset` is then where the read failed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_read_next(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    queue: u32,
    offset: Out<'_, u64>,
    options: In<'_, spanlog_read_options<'_>>,
    batch: Out<'_, *mut spanlog_batch>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = batch.required("batch")?;
        let open = self::store(store)?;
        let topic = topic.text("topic")?;
        let start = QueueOffset::new(offset.read("offset")?);
        let request = ReadRequest::new(options)?;
        let found = read_next(start, |from| {
            offset.write(from.get());
            request.read(open.store(), topic, queue, from)
        })?;
        let Some(first) = found.get(0) else {
            offset.write(found.next().max(start).get());
            out.write(std::ptr::null_mut());
            return Ok(spanlog_status::End);
        };
        // It may be corrupt.
        offset.write(first.queue_offset().get());
        offset.write(batch::write_described(out, found, !request.skip_checksums)?.next);
        Ok(spanlog_status::Ok)
    })
}

/// The range of offsets of a queue.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_bounds {
    /// sizeof(spanlog_bounds).
    pub struct_size: usize,
    /// Offset of the first message that still exists; equal to `max` if there is none.
    pub min: u64,
    /// One past the offset of the last message that can be read.
    pub max: u64,
}

versioned!(spanlog_bounds);

/// Returns the first and the next offset of a queue. Returns SPANLOG_STATUS_END if the queue never
/// had a message.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_bounds(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    queue: u32,
    bounds: OutSized<'_, spanlog_bounds>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = bounds.required()?;
        let open = self::store(store)?;
        let Some(Bounds { min, max }) = open.store().bounds(topic.text("topic")?, queue)? else {
            return Ok(spanlog_status::End);
        };
        out.write(spanlog_bounds {
            struct_size: size_of::<spanlog_bounds>(),
            min: min.get(),
            max: max.get(),
        });
        Ok(spanlog_status::Ok)
    })
}
