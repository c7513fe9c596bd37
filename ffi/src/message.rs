//! Messages to append.

use std::ffi::{c_char, c_void};

use smallvec::SmallVec;
use spanlog_core::{Message, Result};

use crate::input::{In, Versioned, check_reserved, invalid, versioned};
use crate::options::host;

/// Name and value of a property.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_property<'a> {
    /// The name.
    pub name: In<'a, c_char>,
    /// The value.
    pub value: In<'a, c_char>,
}

/// A message to append. Initialize it with SPANLOG_MESSAGE_INIT; only `topic` is required.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_message<'a> {
    /// sizeof(spanlog_message).
    pub struct_size: usize,
    /// The topic: 1 to 255 ASCII letters, digits, '%', '|', '_', '-' and '.'.
    pub topic: In<'a, c_char>,
    /// The body. It may be empty.
    pub body: In<'a, c_void>,
    /// Length of the body, in bytes.
    pub body_len: usize,
    /// The tags, by which consumers filter messages, or NULL.
    pub tags: In<'a, c_char>,
    /// The keys, by which the message can be looked up.
    pub keys: In<'a, In<'a, c_char>>,
    /// Number of keys.
    pub key_count: usize,
    /// Additional properties. If a name occurs more than once, readers get the last value.
    pub properties: In<'a, spanlog_property<'a>>,
    /// Number of additional properties.
    pub property_count: usize,
    /// IP address and port of the producer. NULL for "127.0.0.1:0".
    pub born_host: In<'a, c_char>,
    /// When the message was created, in milliseconds since 1970. 0 for the store time.
    pub born_ms: i64,
    /// The position of the prepared message if this message commits a transaction, otherwise 0.
    pub prepared_position: u64,
    /// The queue number within the topic, at most 2^31 - 1.
    pub queue: u32,
    /// A number whose meaning the application defines.
    pub flag: i32,
    /// System flags: RocketMQ's MessageSysFlag. With flag 1 (compressed), `body` must already be
    /// compressed.
    pub sys_flag: i32,
    /// How many times the message was sent back for redelivery.
    pub reconsume_times: i32,
    /// Must be 0.
    pub reserved: i32,
    /// Must be 0.
    pub reserved2: i32,
    /// Time from the append until the message appears in its topic, in milliseconds: at most 3,650
    /// days. Until then it is parked in a system topic, to which the receipt refers.
    pub delay_ms: u64,
    /// When the message appears in its topic, in milliseconds since 1970. 0 and other times in the
    /// past stand for now. If `delay_ms` is set too, the later time applies.
    pub deliver_at_ms: i64,
    /// An id that makes the append idempotent, or NULL: if the topic has had a message with this id
    /// within the option `id_window`, nothing is stored, and the receipt is that of this message.
    pub id: In<'a, c_char>,
    /// The time to live, in milliseconds from the append or from the end of the delay, or 0 for no
    /// limit. After it, cursors do not deliver the message.
    pub ttl_ms: u64,
}

versioned!(spanlog_message<'_>);

/// Keys and properties of messages to append.
#[derive(Default)]
pub struct Lists<'a> {
    pub keys: SmallVec<[&'a str; 4]>,
    pub properties: SmallVec<[(&'a str, &'a str); 4]>,
}

impl<'a> spanlog_message<'a> {
    /// Adds the keys and properties of this message to `lists`.
    #[inline(always)]
    pub fn read_lists(&self, lists: &mut Lists<'a>) -> Result<()> {
        // SAFETY: `key_count` is the length of `keys`.
        for key in unsafe { self.keys.array(self.key_count, "keys") }? {
            lists.keys.push(key.text("a key")?);
        }
        // SAFETY: `property_count` is the length of `properties`.
        for pair in unsafe { self.properties.array(self.property_count, "properties") }? {
            let name = pair.name.text("a property's name")?;
            lists.properties.push((name, pair.value.text("a property's value")?));
        }
        Ok(())
    }

    /// Converts this message, with its keys and properties from [`Lists`].
    // Inlined, because copying the result would take longer than the rest.
    #[inline(always)]
    pub fn message<'b>(
        &self,
        keys: &'b [&'b str],
        properties: &'b [(&'b str, &'b str)],
    ) -> Result<Message<'b>>
    where
        'a: 'b,
    {
        check_reserved(Self::NAME, self.reserved | self.reserved2)?;
        let topic = self.topic.text("topic")?;
        // SAFETY: `body_len` is the length of `body`.
        let body = unsafe { self.body.bytes(self.body_len, "body") }?;
        let mut message = Message::new(topic, self.queue, body);
        message.tags = self.tags.text_or_none("tags")?;
        message.keys = keys;
        message.properties = properties;
        message.flag = self.flag;
        message.sys_flag = self.sys_flag;
        message.reconsume_times = self.reconsume_times;
        message.prepared_position = self.prepared_position;
        message.delay_ms = self.delay_ms;
        message.deliver_at_ms = self.deliver_at_ms;
        message.id = self.id.text_or_none("id")?;
        message.ttl_ms = self.ttl_ms;
        message.born_ms = Some(self.born_ms);
        if !self.born_host.is_null() {
            let born_host = host(self.born_host, "born_host")?;
            message.born_host = born_host.ok_or_else(|| invalid("born_host is NULL"))?;
        }
        Ok(message)
    }
}
