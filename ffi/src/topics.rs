//! Names of topics, and deleting on request.

use std::ffi::c_char;

use engine::{Position, Result};

use crate::error::spanlog_error;
use crate::guard::{call, invalid};
use crate::input::In;
use crate::output::Out;
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// Deletes the segments that end at or before the position `before`, durably and whatever their
/// age. Writes the new start of the log to `start`, which can be NULL.
///
/// Like retention, this keeps the last segment, segments in read-only directories and those that a
/// cursor holds, and all segments after them. Call again once they are released.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: `before` is past the end of the log, or the store was opened
///   read-only.
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_POISONED: the change cannot be saved.
///   Some of the segments may have been deleted.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_trim(
    store: *mut spanlog_store,
    before: u64,
    start: Out<'_, u64>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        start.write(self::store(store)?.change(|store| store.trim(Position::new(before)))?.get());
        Ok(())
    })
}

/// Deletes the messages and the cursors of a topic, durably. Later messages continue with the next
/// queue offsets. The records stay in the log until their segments are deleted.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: the topic is invalid or a system topic of RocketMQ, or the store was
///   opened read-only.
/// - SPANLOG_STATUS_LOCKED: a cursor of the topic is open.
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the change cannot be saved. Call again to finish.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_delete_topic(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::store(store)?.change(|store| store.delete_topic(topic.text("topic")?)))
}

/// A topic, or the name that it stands for.
#[repr(C)]
pub struct spanlog_name {
    /// The text, which ends with NUL.
    pub text: [c_char; 256],
}

/// Writes a text of at most 255 bytes.
fn write(out: Out<'_, spanlog_name>, text: &str) -> Result<()> {
    if text.contains('\0') {
        return Err(invalid("the name contains NUL"));
    }
    let byte = |at| text.as_bytes().get(at).map_or(0, |&byte: &u8| byte as c_char);
    out.write(spanlog_name { text: std::array::from_fn(byte) });
    Ok(())
}

/// Converts any name to a topic: "a/b.c" becomes "a%2Fb%2Ec". Different names give different
/// topics.
///
/// Errors: SPANLOG_STATUS_INVALID if the name is empty, or the topic would exceed 255 bytes.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_escape_topic(
    name: In<'_, c_char>,
    topic: Out<'_, spanlog_name>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || write(topic.required("topic")?, &engine::escape_topic(name.text("name")?)?))
}

/// Returns the name that spanlog_escape_topic() converts to `topic`.
///
/// Errors: SPANLOG_STATUS_INVALID if there is no such name.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_unescape_topic(
    topic: In<'_, c_char>,
    name: Out<'_, spanlog_name>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || write(name.required("name")?, &engine::unescape_topic(topic.text("topic")?)?))
}
