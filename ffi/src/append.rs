//! Appending messages.

use spanlog_core::{Message, Receipt, Result, Store};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::{In, versioned};
use crate::message::{Lists, spanlog_message};
use crate::output::{Out, OutSized};
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// Where a message was stored. For a batch, position and offset are those of the first message.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_receipt {
    /// sizeof(spanlog_receipt).
    pub struct_size: usize,
    /// Position of the record in the log.
    pub position: u64,
    /// Offset in the queue. The messages of a batch have consecutive offsets.
    pub queue_offset: u64,
    /// Position after the last record.
    pub end: u64,
    /// Store time, in milliseconds since 1970.
    pub store_ms: i64,
    /// 1 if nothing was stored, because the id of the message was known; otherwise 0. The other
    /// fields then describe the first message with that id.
    pub is_duplicate: i32,
    /// Always 0.
    pub reserved: i32,
}

versioned!(spanlog_receipt);

impl From<Receipt> for spanlog_receipt {
    fn from(receipt: Receipt) -> Self {
        Self {
            struct_size: size_of::<Self>(),
            position: receipt.position.get(),
            queue_offset: receipt.queue_offset.get(),
            end: receipt.end.get(),
            store_ms: receipt.store_ms,
            is_duplicate: receipt.is_duplicate.into(),
            reserved: 0,
        }
    }
}

/// Appends a message with `append`, a method of [`Store`].
#[inline]
fn append_one(
    store: *mut spanlog_store,
    message: In<'_, spanlog_message<'_>>,
    receipt: OutSized<'_, spanlog_receipt>,
    append: impl FnOnce(&Store, &Message<'_>) -> Result<Receipt>,
) -> Result<()> {
    let receipt = receipt.optional()?;
    let open = self::store(store)?;
    let given = &*message.read()?;
    let mut lists = Lists::default();
    given.read_lists(&mut lists)?;
    let message = given.message(&lists.keys, &lists.properties)?;
    receipt.write(open.change(|store| append(store, &message))?.into());
    Ok(())
}

/// Appends messages with `append`, a method of [`Store`].
fn append_many(
    store: *mut spanlog_store,
    messages: In<'_, spanlog_message<'_>>,
    count: usize,
    receipt: OutSized<'_, spanlog_receipt>,
    append: impl FnOnce(&Store, &[Message<'_>]) -> Result<Receipt>,
) -> Result<()> {
    let receipt = receipt.optional()?;
    let open = self::store(store)?;
    // SAFETY: `count` is the length of `messages`.
    let given = unsafe { messages.elements(count) }?;
    let mut lists = Lists::default();
    given.clone().try_for_each(|message| message?.read_lists(&mut lists))?;
    let mut keys = &lists.keys[..];
    let mut properties = &lists.properties[..];
    let mut messages = Vec::with_capacity(count);
    for message in given {
        let message = &*message?;
        let (message_keys, other_keys) = keys.split_at(message.key_count);
        let (message_properties, other_properties) = properties.split_at(message.property_count);
        messages.push(message.message(message_keys, message_properties)?);
        keys = other_keys;
        properties = other_properties;
    }
    receipt.write(open.change(|store| append(store, &messages))?.into());
    Ok(())
}

/// Appends a message. `receipt` can be NULL.
///
/// When this returns, the message survives a crash of the process. With group durability it
/// also survives a power failure.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: the message is invalid, or the store was opened read-only.
/// - SPANLOG_STATUS_TOO_LARGE: the message exceeds a size limit.
/// - SPANLOG_STATUS_FULL: no directory has space for the message.
/// - SPANLOG_STATUS_OFFLINE: the end of the log may be in an offline directory.
/// - SPANLOG_STATUS_IO: the message cannot be written.
/// - SPANLOG_STATUS_POISONED: a flush has failed. Reopen the store.
/// - SPANLOG_STATUS_NOT_LEADER: the store is a follower.
/// - SPANLOG_STATUS_UNREPLICATED: fewer than `min_followers` acknowledged the message in time.
///
/// After an error the message is not in the log, with two exceptions: if it is unreplicated, and if
/// the flush fails with group durability, the message may or may not survive.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_append(
    store: *mut spanlog_store,
    message: In<'_, spanlog_message<'_>>,
    receipt: OutSized<'_, spanlog_receipt>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || append_one(store, message, receipt, Store::append))
}

/// Like spanlog_store_append(), but always waits until the message is durable.
///
/// Errors: as spanlog_store_append() with group durability.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_append_durable(
    store: *mut spanlog_store,
    message: In<'_, spanlog_message<'_>>,
    receipt: OutSized<'_, spanlog_receipt>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || append_one(store, message, receipt, Store::append_durable))
}

/// Appends `count` messages of one topic and queue, one after the other. Either all of them are
/// appended or none. `receipt` is that of the first one and can be NULL.
///
/// If the process crashes, either all messages survive or none. After a power failure, the first
/// part of a batch may survive if this call had not returned. Messages whose ids are known are
/// left out, and the receipt is that of the others, if there are any.
///
/// Errors: as spanlog_store_append(). Also SPANLOG_STATUS_INVALID if there are no messages, or if
/// their topics or queues differ.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_append_many(
    store: *mut spanlog_store,
    messages: In<'_, spanlog_message<'_>>,
    count: usize,
    receipt: OutSized<'_, spanlog_receipt>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || append_many(store, messages, count, receipt, Store::append_many))
}

/// Like spanlog_store_append_many(), but always waits until the messages are durable.
///
/// Errors: as spanlog_store_append_many() with group durability.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_append_many_durable(
    store: *mut spanlog_store,
    messages: In<'_, spanlog_message<'_>>,
    count: usize,
    receipt: OutSized<'_, spanlog_receipt>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || append_many(store, messages, count, receipt, Store::append_many_durable))
}
