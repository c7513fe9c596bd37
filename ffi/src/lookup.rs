//! Finding messages by key, id, position and time.

use std::ffi::c_char;

use spanlog_core::read::{Boundary, KeyKind, KeyQuery};
use spanlog_core::{Position, Result};

use crate::batch::{self, spanlog_batch};
use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::{In, Versioned, check_reserved, choice, invalid, versioned};
use crate::options::count;
use crate::output::Out;
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// What a key is.
#[allow(dead_code, reason = "C code passes the values as numbers")]
#[derive(Clone, Copy)]
#[repr(i32)]
pub enum spanlog_key_kind {
    /// SPANLOG_KEY_KIND_KEY.
    Default = 0,
    /// One of the message's keys.
    Key = 1,
    /// The unique id that the producer or the store assigned to the message.
    UniqueId = 2,
    /// The message's tags, compared as a whole.
    Tag = 3,
}

/// Options for spanlog_store_query(). 0 selects the default.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_query_options {
    /// sizeof(spanlog_query_options).
    pub struct_size: usize,
    /// Earliest store time, in milliseconds since 1970. Default: no limit.
    pub from_ms: i64,
    /// Latest store time, inclusive, in milliseconds since 1970. Default: no limit.
    pub to_ms: i64,
    /// Maximum number of messages, at least 1. Default: 32.
    pub max_messages: u64,
    /// What the key is: a spanlog_key_kind. Default: SPANLOG_KEY_KIND_KEY.
    pub kind: i32,
    /// Must be 0.
    pub reserved: i32,
}

versioned!(spanlog_query_options);

const KINDS: [(i32, KeyKind); 3] = [
    (spanlog_key_kind::Key as i32, KeyKind::Key),
    (spanlog_key_kind::UniqueId as i32, KeyKind::UniqueId),
    (spanlog_key_kind::Tag as i32, KeyKind::Tag),
];

fn query(options: In<'_, spanlog_query_options>) -> Result<KeyQuery> {
    let mut query = KeyQuery::new();
    let Some(given) = options.read_or_none()? else { return Ok(query) };
    check_reserved(spanlog_query_options::NAME, given.reserved)?;
    if given.from_ms != 0 {
        query.from_ms = given.from_ms;
    }
    if given.to_ms != 0 {
        query.to_ms = given.to_ms;
    }
    query.max_messages = count(given.max_messages, query.max_messages);
    query.kind = choice(given.kind, "kind", &KINDS)?.unwrap_or(query.kind);
    Ok(query)
}

/// Finds the messages of `topic` with the given key, newest first. `options` can be NULL. Returns
/// SPANLOG_STATUS_END and an empty batch, which has to be freed too, if there are none.
///
/// The search starts at the newest message with the key, and skips index files outside the time
/// range. Where the key index is incomplete, corrupt or disabled, the log is searched instead.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: `max_messages` is SPANLOG_ZERO.
/// - SPANLOG_STATUS_CORRUPT: a record is corrupt, and `on_damage` is not "skip".
/// - SPANLOG_STATUS_OFFLINE: a part of the log is offline, and `allow_offline` is not set.
/// - SPANLOG_STATUS_FULL: batches hold all `max_maps` mappings.
/// - SPANLOG_STATUS_IO: a file cannot be read.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_query(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    key: In<'_, c_char>,
    options: In<'_, spanlog_query_options>,
    batch: Out<'_, *mut spanlog_batch>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = batch.required("batch")?;
        let open = self::store(store)?;
        let topic = topic.text("topic")?;
        let key = key.text("key")?;
        batch::write(out, open.store().query(topic, key, &query(options)?)?, true)
    })
}

/// Finds the messages of `topic` with the given unique id, newest first. There is only one, unless
/// a producer used the id twice. Returns SPANLOG_STATUS_END and an empty batch, which has to be
/// freed too, if there is none.
///
/// If no message has this unique id, `id` is taken for a RocketMQ message id, which consists of the
/// store's address and the position of the record.
///
/// Errors: as spanlog_store_query().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_find_by_id(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    id: In<'_, c_char>,
    batch: Out<'_, *mut spanlog_batch>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = batch.required("batch")?;
        let open = self::store(store)?;
        let topic = topic.text("topic")?;
        let id = id.text("id")?;
        batch::write(out, open.store().find_by_id(topic, id)?, true)
    })
}

/// Returns the record at `position` as a batch of one message.
///
/// Errors:
/// - SPANLOG_STATUS_GONE: the record was deleted by retention or lost with its directory.
/// - SPANLOG_STATUS_OFFLINE: the record is in a directory that is offline.
/// - SPANLOG_STATUS_INVALID: no record starts at `position`.
/// - SPANLOG_STATUS_CORRUPT: the record is corrupt.
/// - SPANLOG_STATUS_FULL: batches hold all `max_maps` mappings.
/// - SPANLOG_STATUS_IO: the disk cannot read the record.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_get(
    store: *mut spanlog_store,
    position: u64,
    batch: Out<'_, *mut spanlog_batch>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = batch.required("batch")?;
        let record = self::store(store)?.store().get(Position::new(position))?;
        batch::write_record(out, record, position)
    })
}

/// Which message to find for a time.
#[derive(Clone, Copy)]
#[repr(i32)]
pub enum spanlog_boundary {
    /// The first message at or after the time, or the end of the queue if all are earlier.
    Lower = 1,
    /// The last message at or before the time, or the first message if all are later.
    Upper = 2,
}

const BOUNDARIES: [(i32, Boundary); 2] = [
    (spanlog_boundary::Lower as i32, Boundary::Lower),
    (spanlog_boundary::Upper as i32, Boundary::Upper),
];

/// Finds a message by its store time, in milliseconds since 1970, and returns its queue offset.
///
/// If no message or several messages have exactly this time, `boundary`, a spanlog_boundary,
/// selects one. The result is correct even if the clock was set back while messages were stored. If
/// the queue has no messages, it is the next offset.
///
/// Errors: SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_OFFLINE or SPANLOG_STATUS_IO if a message cannot
/// be read during the search; SPANLOG_STATUS_FULL if batches hold all `max_maps` mappings.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_offset_at(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    queue: u32,
    time_ms: i64,
    boundary: i32,
    offset: Out<'_, u64>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = offset.required("offset")?;
        let open = self::store(store)?;
        let topic = topic.text("topic")?;
        let boundary = choice(boundary, "boundary", &BOUNDARIES)?
            .ok_or_else(|| invalid("boundary is 0: it must be lower or upper"))?;
        out.write(open.store().offset_at(topic, queue, time_ms, boundary)?.get());
        Ok(())
    })
}
