//! Messages that were read.

use std::borrow::Cow;
use std::ffi::c_char;

use spanlog_core::Result;
use spanlog_core::record::{MAX_DECOMPRESSED_BYTES, MessageView, property};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::{In, invalid, versioned};
use crate::output::{Out, spanlog_bytes};
use crate::panics::call_or;
use crate::status::spanlog_status;

/// A message that was read. It belongs to a batch or a delivery, as do its bytes.
///
/// Its tags, keys and id have to be searched for among the properties, so functions return them:
/// spanlog_message_tags(), spanlog_message_keys() and spanlog_message_unique_id().
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_message_view {
    /// The size of this structure in the library.
    pub struct_size: usize,
    /// The topic.
    pub topic: spanlog_bytes,
    /// The body, decompressed if it is stored compressed. If that fails, `data` is NULL and
    /// `body_status` is the reason.
    pub body: spanlog_bytes,
    /// The body as stored: the producer or the store may have compressed it.
    pub stored_body: spanlog_bytes,
    /// The encoded record.
    pub record: spanlog_bytes,
    /// The message's offset in its queue.
    pub queue_offset: u64,
    /// The position of the record in the log.
    pub position: u64,
    /// The position of the prepared message if this message commits a transaction, otherwise 0.
    pub prepared_position: u64,
    /// When the producer created the message, in milliseconds since 1970.
    pub born_ms: i64,
    /// When the store appended the message, in milliseconds since 1970.
    pub store_ms: i64,
    /// The queue number within the topic.
    pub queue: u32,
    /// The flag, which is defined by the application.
    pub flag: i32,
    /// System flags: RocketMQ's MessageSysFlag.
    pub sys_flag: i32,
    /// How many times the message was sent back for redelivery.
    pub reconsume_times: i32,
    /// SPANLOG_STATUS_OK if `body` is the body. SPANLOG_STATUS_CORRUPT if the body cannot be
    /// decompressed or its decompressed length exceeds 64 MiB. SPANLOG_STATUS_TOO_LARGE if earlier
    /// messages in the same result already contain 64 MiB of decompressed bodies: then read the
    /// message with spanlog_store_get().
    pub body_status: i32,
    /// 0.
    pub reserved: i32,
}

versioned!(spanlog_message_view);

// SAFETY: a view contains numbers and the addresses of bytes that do not change. Its owner keeps
// the bytes in memory.
unsafe impl Send for spanlog_message_view {}
// SAFETY: as for `Send`.
unsafe impl Sync for spanlog_message_view {}

impl spanlog_message_view {
    /// Creates the view of a message, with its body or the reason why there is none.
    pub fn new(
        view: &MessageView<'_>,
        queue_offset: u64,
        body: Result<&[u8], spanlog_status>,
    ) -> Self {
        let (topic, queue) = view.destination().unwrap_or((view.topic(), view.queue()));
        Self {
            struct_size: size_of::<Self>(),
            topic: spanlog_bytes::new(topic.as_bytes()),
            body: body.map_or(spanlog_bytes::NONE, spanlog_bytes::new),
            stored_body: spanlog_bytes::new(view.stored_body()),
            record: spanlog_bytes::new(view.bytes()),
            queue_offset,
            position: view.position().get(),
            prepared_position: view.prepared_position(),
            born_ms: view.born_ms(),
            store_ms: view.store_ms(),
            queue,
            flag: view.flag(),
            sys_flag: view.sys_flag(),
            reconsume_times: view.reconsume_times(),
            body_status: body.err().unwrap_or(spanlog_status::Ok) as i32,
            reserved: 0,
        }
    }
}

/// Decompressed bodies, to which message views point. Their addresses do not change.
#[derive(Default)]
pub struct Bodies {
    kept: Vec<Box<[u8]>>,
    bytes: usize,
}

impl Bodies {
    /// Returns true if no more bodies are decompressed for this result.
    pub fn is_full(&self) -> bool {
        self.bytes >= MAX_DECOMPRESSED_BYTES
    }

    /// Creates the view of a message. Decompresses the body if necessary and keeps it here.
    pub fn view(&mut self, view: &MessageView<'_>, queue_offset: u64) -> spanlog_message_view {
        let body = if view.is_compressed() && self.is_full() {
            Err(spanlog_status::TooLarge)
        } else {
            view.body().map_err(|error| spanlog_status::of(error.kind()))
        };
        match body {
            Ok(Cow::Owned(body)) => {
                self.bytes += body.len();
                self.kept.push(body.into());
                let body = self.kept.last().expect("it was just added");
                spanlog_message_view::new(view, queue_offset, Ok(body))
            }
            Ok(Cow::Borrowed(body)) => spanlog_message_view::new(view, queue_offset, Ok(body)),
            Err(status) => spanlog_message_view::new(view, queue_offset, Err(status)),
        }
    }
}

/// Parses the record of a message that C code passes back.
fn parse(message: In<'_, spanlog_message_view>) -> Result<MessageView<'_>> {
    let message = message.read()?;
    // SAFETY: C code keeps the batch or delivery that contains the record.
    let record = unsafe { message.record.get("record") }?;
    MessageView::parse(record).map_err(|damage| invalid(format!("invalid record: {damage}")))
}

/// Returns the value of a property, or NULL if there is none or the message is invalid.
fn property_or_none(message: In<'_, spanlog_message_view>, name: &str) -> spanlog_bytes {
    call_or(spanlog_bytes::NONE, || {
        let value = parse(message).ok()?.property(name)?;
        Some(spanlog_bytes::new(value.as_bytes()))
    })
}

/// Returns the tags of a message that was read, by which consumers filter messages. They are valid
/// as long as the message. `data` is NULL if there are none, or if `message` is NULL.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_message_tags(message: In<'_, spanlog_message_view>) -> spanlog_bytes {
    property_or_none(message, property::TAGS)
}

/// Returns the keys of a message that was read, separated by spaces. They are valid as long as the
/// message. `data` is NULL if there are none, or if `message` is NULL.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_message_keys(message: In<'_, spanlog_message_view>) -> spanlog_bytes {
    property_or_none(message, property::KEYS)
}

/// Returns the unique id of a message that was read, which the producer assigned or, if it did not,
/// the store. It is valid as long as the message. `data` is NULL if there is none, or if `message`
/// is NULL.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_message_unique_id(
    message: In<'_, spanlog_message_view>,
) -> spanlog_bytes {
    property_or_none(message, property::UNIQ_KEY)
}

/// Returns the value of a property of a message that was read. It is valid as long as the message.
/// If the name occurs more than once, the last value is returned. Returns SPANLOG_STATUS_END if
/// there is no such property.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_message_property(
    message: In<'_, spanlog_message_view>,
    name: In<'_, c_char>,
    value: Out<'_, spanlog_bytes>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = value.required("value")?;
        let view = parse(message)?;
        let Some(found) = view.property(name.text("name")?) else {
            return Ok(spanlog_status::End);
        };
        out.write(spanlog_bytes::new(found.as_bytes()));
        Ok(spanlog_status::Ok)
    })
}

/// Returns name and value of the property at `index`, starting at 0, in stored order. Tags, keys
/// and unique id are included. Returns SPANLOG_STATUS_END after the last property.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_message_property_at(
    message: In<'_, spanlog_message_view>,
    index: usize,
    name: Out<'_, spanlog_bytes>,
    value: Out<'_, spanlog_bytes>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out_name = name.required("name")?;
        let out_value = value.required("value")?;
        let view = parse(message)?;
        let Some((name, value)) = view.properties().nth(index) else {
            return Ok(spanlog_status::End);
        };
        out_name.write(spanlog_bytes::new(name.as_bytes()));
        out_value.write(spanlog_bytes::new(value.as_bytes()));
        Ok(spanlog_status::Ok)
    })
}
