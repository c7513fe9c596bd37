//! The message type that callers append.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use super::properties::property;

/// Bits of a record's system flags (RocketMQ's `MessageSysFlag`).
pub mod sys_flag {
    /// The stored body is compressed, by the producer or by the store.
    pub const COMPRESSED: i32 = 0x1;
    /// The message may have several tags. This does not affect the hash of the tags.
    pub const MULTI_TAGS: i32 = 0x2;
    /// Mask of the transaction state.
    pub const TRANSACTION_MASK: i32 = 0xC;
    /// Transaction state: prepared, not yet committed or rolled back.
    pub const PREPARED: i32 = 0x4;
    /// Transaction state: committed.
    pub const COMMIT: i32 = 0x8;
    /// Transaction state: rolled back.
    pub const ROLLBACK: i32 = 0xC;
    /// The born host is an IPv6 address. The encoder sets this bit from the address.
    pub const BORN_V6: i32 = 0x10;
    /// The store host is an IPv6 address. The encoder sets this bit from the address.
    pub const STORE_V6: i32 = 0x20;
    /// Consumers must unwrap the body.
    pub const NEEDS_UNWRAP: i32 = 0x40;
    /// The body contains a batch of messages.
    pub const INNER_BATCH: i32 = 0x80;
    /// Mask of the compression type.
    pub const COMPRESSION_MASK: i32 = 0x700;
    /// Compression type: LZ4 frame.
    pub const LZ4: i32 = 0x100;
    /// Compression type: Zstandard frame.
    pub const ZSTD: i32 = 0x200;
    /// Compression type: zlib stream. Producers before RocketMQ 5.0 set no type for it.
    pub const ZLIB: i32 = 0x300;

    /// Returns true if a message with these flags has an entry in its consume queue: it belongs to
    /// no transaction or was committed.
    #[must_use]
    pub const fn has_index_entry(flags: i32) -> bool {
        matches!(flags & TRANSACTION_MASK, 0 | COMMIT)
    }

    /// Returns true if a message with these flags was rolled back.
    #[must_use]
    pub const fn is_rolled_back(flags: i32) -> bool {
        flags & TRANSACTION_MASK == ROLLBACK
    }
}

/// A message to append. All its fields are borrowed, so creating one allocates no memory.
///
/// ```
/// use spanlog::Message;
///
/// let message = Message::new("orders", 0, b"two teapots")
///     .tags("kitchen")
///     .keys(&["order-17", "customer-4"])
///     .properties(&[("region", "north")]);
/// assert_eq!(message.topic, "orders");
/// assert_eq!(message.tags, Some("kitchen"));
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Message<'a> {
    /// The topic: 1 to 255 ASCII letters, digits, `%`, `|`, `_`, `-` and `.`.
    pub topic: &'a str,
    /// The queue id within the topic, at most `i32::MAX`.
    pub queue: u32,
    /// The content. It may be empty.
    pub body: &'a [u8],
    /// The tags, by which readers filter messages. Stored as property `TAGS`.
    pub tags: Option<&'a str>,
    /// The keys, by which the message can be looked up. Stored as property `KEYS`, separated by
    /// spaces.
    pub keys: &'a [&'a str],
    /// Additional properties as names and values. If a name occurs more than once, readers get the
    /// last value.
    pub properties: &'a [(&'a str, &'a str)],
    /// A number whose meaning the application defines.
    pub flag: i32,
    /// The system flags, see [`sys_flag`]. The two host bits are ignored and set from the
    /// addresses. If [`COMPRESSED`](sys_flag::COMPRESSED) is set, `body` must already be
    /// compressed.
    pub sys_flag: i32,
    /// When the message was created, in ms since 1970. `None` and 0 stand for the store time.
    pub born_ms: Option<i64>,
    /// The address of the producer.
    pub born_host: SocketAddr,
    /// How many times the message was sent back for redelivery.
    pub reconsume_times: i32,
    /// The position of the prepared message if this message commits a transaction, otherwise 0.
    pub prepared_position: u64,
    /// Time from the append until the message appears in its topic, in ms: at most 3,650 days, or 0
    /// for no delay. Until then a `Store` parks it in a system topic, to which the receipt refers.
    #[doc(hidden)]
    pub delay_ms: u64,
    /// When the message appears in its topic, in ms since 1970. 0 and other times in the past stand
    /// for now. If there is a [delay](Self::delay) too, the later time applies.
    pub deliver_at_ms: i64,
    /// An id that makes the append idempotent: if the topic has had a message with this id within
    /// the option `id_window`, a `Store` returns the receipt of that one and stores nothing. The id
    /// becomes the message's unique id.
    pub id: Option<&'a str>,
    /// The time to live, in ms from the append or from the end of the delay, or 0 for no limit.
    /// After it, cursors do not deliver the message. It can still be read.
    #[doc(hidden)]
    pub ttl_ms: u64,
}

impl<'a> Message<'a> {
    /// Creates a message without optional fields. The producer's address is 127.0.0.1:0.
    #[must_use]
    #[inline]
    pub const fn new(topic: &'a str, queue: u32, body: &'a [u8]) -> Self {
        Self {
            topic,
            queue,
            body,
            tags: None,
            keys: &[],
            properties: &[],
            flag: 0,
            sys_flag: 0,
            born_ms: None,
            born_host: SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)),
            reconsume_times: 0,
            prepared_position: 0,
            delay_ms: 0,
            deliver_at_ms: 0,
            id: None,
            ttl_ms: 0,
        }
    }

    /// Sets the tags, by which readers filter messages.
    #[must_use]
    pub const fn tags(mut self, tags: &'a str) -> Self {
        self.tags = Some(tags);
        self
    }

    /// Sets the keys, by which the message can be looked up.
    #[must_use]
    pub const fn keys(mut self, keys: &'a [&'a str]) -> Self {
        self.keys = keys;
        self
    }

    /// Sets the additional properties, as names and values.
    #[must_use]
    pub const fn properties(mut self, properties: &'a [(&'a str, &'a str)]) -> Self {
        self.properties = properties;
        self
    }

    /// Sets the time from the append until the message appears in its topic.
    #[must_use]
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay_ms = delay.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX);
        self
    }

    /// Sets when the message appears in its topic, in ms since 1970.
    #[must_use]
    pub const fn deliver_at_ms(mut self, time_ms: i64) -> Self {
        self.deliver_at_ms = time_ms;
        self
    }

    /// Sets the id, with which the append can be repeated without storing the message twice.
    #[must_use]
    pub const fn id(mut self, id: &'a str) -> Self {
        self.id = Some(id);
        self
    }

    /// Sets the time to live, which is at least 1 ms.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl_ms = ttl.as_millis().max(1).try_into().unwrap_or(u64::MAX);
        self
    }

    /// Returns true if a delay or a delivery time is set.
    #[inline]
    #[doc(hidden)]
    pub fn has_delay(&self) -> bool {
        self.delay_ms != 0 || self.deliver_at_ms != 0
    }

    /// Returns the id, or else the unique id that is set as a property.
    #[doc(hidden)]
    pub fn unique_id(&self) -> Option<&'a str> {
        let given = self.properties.iter().rfind(|(name, _)| *name == property::UNIQ_KEY);
        self.id.or(given.map(|pair| pair.1))
    }

    /// Sets the flag, whose meaning the application defines.
    #[must_use]
    pub const fn flag(mut self, flag: i32) -> Self {
        self.flag = flag;
        self
    }

    /// Sets the system flags, see [`sys_flag`].
    #[must_use]
    pub const fn sys_flag(mut self, sys_flag: i32) -> Self {
        self.sys_flag = sys_flag;
        self
    }

    /// Sets when the message was created, in ms since 1970.
    #[must_use]
    pub const fn born_ms(mut self, born_ms: i64) -> Self {
        self.born_ms = Some(born_ms);
        self
    }

    /// Sets the address of the producer.
    #[must_use]
    pub const fn born_host(mut self, born_host: SocketAddr) -> Self {
        self.born_host = born_host;
        self
    }

    /// Sets how many times the message was sent back for redelivery.
    #[must_use]
    pub const fn reconsume_times(mut self, times: i32) -> Self {
        self.reconsume_times = times;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_state_is_decoded_from_flags() {
        for (state, has_entry, rolled_back) in
            [(0x0, true, false), (0x4, false, false), (0x8, true, false), (0xC, false, true)]
        {
            for flags in [state, state | 0x7F3] {
                assert_eq!(sys_flag::has_index_entry(flags), has_entry, "{flags:x}");
                assert_eq!(sys_flag::is_rolled_back(flags), rolled_back, "{flags:x}");
            }
        }
    }
}
