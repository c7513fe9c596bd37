//! Zero-copy access to a record of the commit log.
#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::unwrap_used))]

use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use memchr::memchr;

use super::compression::{MAX_DECOMPRESSED_BYTES, decompress};
use super::layout::{
    BODY_CHECKSUM, BORN_HOST, BORN_MS, FLAG, MAGIC, MAGIC_V1, MAGIC_V2, MIN_RECORD_BYTES, POSITION,
    QUEUE, QUEUE_OFFSET, SIZE, SYS_FLAG, V4_HOST_BYTES, V6_HOST_BYTES, host_bytes,
};
use super::message::{Message, sys_flag};
use super::properties::{
    VALUE_END, digits, find_properties, has_garbled_end, has_record_checksum, has_torn_end,
    parking, property, split_keys, split_properties, split_record_checksum,
};
use super::topic::{DELAY_TOPIC, is_directory_name, is_system_topic};
use crate::base::bytes::{array, read_i16, read_i32, read_i64};
use crate::base::crc::{CHECKSUM_MASK, checksum, checksum_around, crc};
use crate::base::hash::java_hash;
use crate::base::offsets::{Position, QueueOffset};
use crate::error::Result;

/// Why a record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The bytes end before the record does.
    Truncated,
    /// The magic is neither that of a record nor that of a padding.
    BadMagic(i32),
    /// The size is too small, or wrong for a padding at this position; in bytes.
    BadSize(i64),
    /// The lengths of the fields do not add up to the record size.
    BadLengths,
    /// The topic is empty, not UTF-8, or not usable as a directory name.
    BadTopic,
    /// The queue id or the queue offset is negative.
    BadQueue,
    /// The properties end in zeros, as after a torn write.
    BadProperties,
    /// The record stores another position: it is left over from earlier use of the file.
    WrongPosition {
        /// The position stored in the record.
        stored: u64,
    },
    /// The body does not match its checksum.
    BodyChecksum,
    /// The record does not match its checksum.
    RecordChecksum,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("the record is truncated"),
            Self::BadMagic(magic) => write!(f, "invalid record magic: 0x{magic:08x}"),
            Self::BadSize(size) => write!(f, "invalid record size: {size} bytes"),
            Self::BadLengths => f.write_str("the field lengths do not add up to the record size"),
            Self::BadTopic => f.write_str("the topic is invalid"),
            Self::BadQueue => f.write_str("the queue or the queue offset is negative"),
            Self::BadProperties => f.write_str("the properties are truncated"),
            Self::WrongPosition { stored } => {
                write!(f, "the record was written for position {stored}")
            }
            Self::BodyChecksum => f.write_str("the body does not match its checksum"),
            Self::RecordChecksum => f.write_str("the record does not match its checksum"),
        }
    }
}

impl std::error::Error for Damage {}

/// A message read from the log, borrowed from its record without copying.
///
/// [`MessageView::parse`] checks the structure of the record, [`MessageView::verify`] its
/// checksums.
#[derive(Clone, Copy)]
pub struct MessageView<'a> {
    record: &'a [u8],
    body: &'a [u8],
    topic: &'a str,
    properties: &'a [u8],
}

impl<'a> MessageView<'a> {
    /// Parses the record at the start of `bytes`, which may be longer than the record.
    ///
    /// # Errors
    /// The first structural [`Damage`] found. The checksums are not verified, see
    /// [`MessageView::verify`], nor is the position, see [`classify`](super::classify).
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Damage> {
        Self::parse_expecting(bytes, None)
    }

    /// Like [`MessageView::parse`], but faster if the record has the `expected` topic, which must
    /// be valid. Checking a topic takes longer than all the rest.
    #[inline]
    pub(crate) fn parse_expecting(
        bytes: &'a [u8],
        expected: Option<&'a str>,
    ) -> Result<Self, Damage> {
        let (magic, record) = split_record(bytes)?;
        let (body, topic, properties) = split_fields(record, magic).ok_or(Damage::BadLengths)?;
        let topic = match expected {
            Some(expected) if expected.as_bytes() == topic => expected,
            _ => read_topic(topic)?,
        };
        let view = Self { record, body, topic, properties };
        if view.i32_at(QUEUE) < 0 || view.i64_at(QUEUE_OFFSET) < 0 {
            return Err(Damage::BadQueue);
        }
        Ok(view)
    }

    /// Reads a fixed field. Even the shortest record contains all of them.
    #[inline]
    fn i32_at(&self, at: usize) -> i32 {
        read_i32(self.record, at).expect("parse() checked the minimum record size")
    }

    /// Reads a fixed field. Even the shortest record contains all of them.
    #[inline]
    fn i64_at(&self, at: usize) -> i64 {
        read_i64(self.record, at).expect("parse() checked the minimum record size")
    }

    fn store_ms_offset(&self) -> usize {
        store_ms_offset(self.sys_flag())
    }

    fn reconsume_offset(&self) -> usize {
        reconsume_offset(self.sys_flag())
    }

    /// Returns the encoded record.
    #[must_use]
    pub const fn bytes(&self) -> &'a [u8] {
        self.record
    }

    /// Returns the length of the record, in bytes.
    #[must_use]
    pub const fn size(&self) -> u32 {
        self.record.len() as u32
    }

    /// Returns the topic of the record. For a parked message, see [`MessageView::destination`].
    #[must_use]
    pub const fn topic(&self) -> &'a str {
        self.topic
    }

    /// Returns the queue id within the topic.
    #[must_use]
    #[inline]
    pub fn queue(&self) -> u32 {
        self.i32_at(QUEUE) as u32
    }

    /// Returns the message's offset in its queue. It has no meaning if
    /// [`MessageView::has_index_entry`] returns false.
    #[must_use]
    #[inline]
    pub fn queue_offset(&self) -> QueueOffset {
        QueueOffset::new(self.i64_at(QUEUE_OFFSET) as u64)
    }

    /// Returns the position in the log that is stored in the record, in bytes.
    #[must_use]
    #[inline]
    pub fn position(&self) -> Position {
        Position::new(self.i64_at(POSITION) as u64)
    }

    /// Returns the flag, which is defined by the application.
    #[must_use]
    #[inline]
    pub fn flag(&self) -> i32 {
        self.i32_at(FLAG)
    }

    /// Returns the system flags, see [`sys_flag`].
    #[must_use]
    #[inline]
    pub fn sys_flag(&self) -> i32 {
        self.i32_at(SYS_FLAG)
    }

    /// Returns the time at which the producer created the message, in ms since 1970.
    #[must_use]
    #[inline]
    pub fn born_ms(&self) -> i64 {
        self.i64_at(BORN_MS)
    }

    /// Returns the address of the producer.
    #[must_use]
    pub fn born_host(&self) -> SocketAddr {
        read_host(self.record, BORN_HOST, self.store_ms_offset() - BORN_HOST)
    }

    /// Returns the time at which the store appended the message, in ms since 1970.
    #[must_use]
    #[inline]
    pub fn store_ms(&self) -> i64 {
        self.i64_at(self.store_ms_offset())
    }

    /// Returns the address of the store that appended the message.
    #[must_use]
    pub fn store_host(&self) -> SocketAddr {
        read_host(
            self.record,
            self.store_ms_offset() + 8,
            self.reconsume_offset() - self.store_ms_offset() - 8,
        )
    }

    /// Returns how many times the message was sent back for redelivery.
    #[must_use]
    #[inline]
    pub fn reconsume_times(&self) -> i32 {
        self.i32_at(self.reconsume_offset())
    }

    /// Returns the position of the prepared message if this message commits a transaction,
    /// otherwise 0.
    #[must_use]
    #[inline]
    pub fn prepared_position(&self) -> u64 {
        self.i64_at(self.reconsume_offset() + 4) as u64
    }

    /// Returns the body. A body that is stored compressed is decompressed on each call; any
    /// other body is borrowed from the record without copying.
    ///
    /// # Errors
    /// [`Corrupt`](crate::error::ErrorKind::Corrupt), with the record's position, if the body
    /// cannot be decompressed or its decompressed length exceeds [`MAX_DECOMPRESSED_BYTES`].
    /// [`MessageView::stored_body`] still returns the compressed bytes.
    #[inline]
    pub fn body(&self) -> Result<Cow<'a, [u8]>> {
        if !self.is_compressed() {
            return Ok(Cow::Borrowed(self.body));
        }
        decompress(self.body, self.sys_flag(), MAX_DECOMPRESSED_BYTES)
            .map(Cow::Owned)
            .map_err(|error| error.with_offset(self.position().get()))
    }

    /// Returns the body as stored: the producer or the store may have compressed it.
    #[must_use]
    pub const fn stored_body(&self) -> &'a [u8] {
        self.body
    }

    /// Returns the offset of the topic in the record.
    #[doc(hidden)]
    #[inline]
    pub fn topic_start(&self) -> usize {
        self.record.len() - self.properties.len() - size_of::<i16>() - self.topic.len()
    }

    /// Returns where the stored body is in the record.
    #[doc(hidden)]
    #[inline]
    pub fn body_range(&self) -> Range<usize> {
        let start = self.body.as_ptr().addr() - self.record.as_ptr().addr();
        start..start + self.body.len()
    }

    /// Returns true if the stored body is compressed, by the producer or by the store.
    #[must_use]
    #[inline]
    pub fn is_compressed(&self) -> bool {
        self.sys_flag() & sys_flag::COMPRESSED != 0 && !self.body.is_empty()
    }

    /// Returns the stored checksum of the body: the lower 31 bits of its CRC-32.
    #[must_use]
    pub fn body_checksum(&self) -> u32 {
        self.i32_at(BODY_CHECKSUM) as u32
    }

    /// Returns the topic and the queue of a delayed or prepared message that is still parked in a
    /// system topic.
    #[must_use]
    #[inline]
    pub fn destination(&self) -> Option<(&'a str, u32)> {
        if !is_system_topic(self.topic) {
            return None;
        }
        let [topic, queue] = self.property_values([parking::REAL_TOPIC, parking::REAL_QUEUE]);
        Some((topic?, queue?.parse().ok()?))
    }

    /// Returns the properties in stored order, including tags and keys. Omits those with which the
    /// store has delayed the message.
    pub fn properties(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let was_delayed = self.property(parking::SLOT_MS).is_some();
        let hidden = if was_delayed { parking::ALL } else { &[] };
        self.stored_properties().filter(move |(name, _)| !hidden.contains(name))
    }

    /// Returns all properties of the record, in stored order.
    pub fn stored_properties(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        split_properties(self.properties)
    }

    /// Returns the value of a property. If the name occurs more than once, the last value is
    /// returned.
    #[must_use]
    pub fn property(&self, name: &str) -> Option<&'a str> {
        let [value] = self.property_values([name]);
        value
    }

    /// Like [`MessageView::property`], but looks up several names in one pass.
    #[must_use]
    pub fn property_values<const N: usize>(&self, names: [&str; N]) -> [Option<&'a str>; N] {
        find_properties(self.properties, names)
    }

    /// Returns the message with the same fields, without keys and properties.
    #[doc(hidden)]
    pub fn to_message(self, topic: &'a str, queue: u32) -> Message<'a> {
        Message {
            tags: self.tags(),
            flag: self.flag(),
            sys_flag: self.sys_flag() & !sys_flag::TRANSACTION_MASK,
            born_ms: Some(self.born_ms()),
            born_host: self.born_host(),
            reconsume_times: self.reconsume_times(),
            ..Message::new(topic, queue, self.stored_body())
        }
    }

    /// Returns true if the record commits a transaction.
    #[doc(hidden)]
    pub fn is_commit(&self) -> bool {
        self.sys_flag() & sys_flag::TRANSACTION_MASK == sys_flag::COMMIT
    }

    /// Returns the tags, by which readers filter messages.
    #[must_use]
    pub fn tags(&self) -> Option<&'a str> {
        self.property(property::TAGS)
    }

    /// Returns the keys, by which the message can be looked up.
    pub fn keys(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        split_keys(self.property(property::KEYS).unwrap_or_default())
    }

    /// Returns the unique id, which the producer assigned or, if it did not, the store.
    #[must_use]
    pub fn unique_id(&self) -> Option<&'a str> {
        self.property(property::UNIQ_KEY)
    }

    /// Returns when the message's time to live ends, in ms since 1970, if it has one.
    #[must_use]
    pub fn expires_ms(&self) -> Option<i64> {
        // Each job is asked, and most have none. One letter of the name rules that out fastest.
        memchr(b'X', self.properties)?;
        self.property(property::EXPIRES_MS)?.parse().ok()
    }

    /// Returns true if the message has an entry in its consume queue. Prepared and rolled-back
    /// messages have none.
    #[must_use]
    pub fn has_index_entry(&self) -> bool {
        sys_flag::has_index_entry(self.sys_flag())
    }

    /// Returns the tag code of the message's index entry: the hash of the tags, or 0 without tags.
    /// For a delayed message in `DELAY_TOPIC`, it is the delivery time in ms since 1970, with
    /// RocketMQ's default delay levels.
    #[must_use]
    pub fn tag_code(&self) -> i64 {
        if self.topic == DELAY_TOPIC {
            self.tag_code_with(&DELAY_LEVELS_S.map(Duration::from_secs))
        } else {
            self.tag_code_with(&[])
        }
    }

    /// Like [`Self::tag_code`], with the given delay levels.
    #[doc(hidden)]
    pub fn tag_code_with(&self, levels: &[Duration]) -> i64 {
        if self.topic == DELAY_TOPIC
            && let Some(level) = self.property(property::DELAY)
            && let Some(delay) = delay(level, levels)
        {
            let delay_ms = delay.as_millis().try_into().unwrap_or(i64::MAX);
            return self.store_ms().saturating_add(delay_ms);
        }
        self.tags().map_or(0, |tags| i64::from(java_hash(tags)))
    }

    /// Returns true if the record ends with a checksum of the whole record, even a corrupt one.
    #[must_use]
    pub fn has_record_checksum(&self) -> bool {
        has_record_checksum(self.properties)
    }

    /// Returns true unless the checksums show damage outside the body.
    pub(crate) fn has_sound_header(&self) -> bool {
        matches!(self.verify(), Ok(()) | Err(Damage::BodyChecksum))
    }

    /// Returns true if no separator follows the last property. Either RocketMQ 4.9.1 to 5.1 has
    /// written the record, or its end was overwritten.
    pub(crate) fn has_open_end(&self) -> bool {
        self.properties.last().is_some_and(|byte| *byte != VALUE_END)
    }

    /// Verifies the checksum of the body and, if there is one, of the whole record. The checksum of
    /// an empty body is ignored. Without a record checksum, the end of the properties is checked
    /// for the zeros of a torn write, and for bytes that are not text.
    ///
    /// # Errors
    /// [`Damage::BodyChecksum`], [`Damage::RecordChecksum`] or [`Damage::BadProperties`].
    pub fn verify(&self) -> Result<(), Damage> {
        let body_crc = crc(self.body);
        if !self.body.is_empty() && body_crc & CHECKSUM_MASK != self.body_checksum() {
            return Err(Damage::BodyChecksum);
        }
        if !self.has_record_checksum() {
            let is_overwritten = has_torn_end(self.properties) || has_garbled_end(self.properties);
            return if is_overwritten { Err(Damage::BadProperties) } else { Ok(()) };
        }
        let (covered, stored) = split_record_checksum(self.record).ok_or(Damage::RecordChecksum)?;
        let found = digits(checksum_around(covered, self.body_range(), body_crc));
        if found == *stored { Ok(()) } else { Err(Damage::RecordChecksum) }
    }

    /// Like [`MessageView::verify`], but accepts any record that is as it was written. A record
    /// checksum also covers the body, so this takes half the time.
    #[inline]
    pub(crate) fn verify_unchanged(&self) -> Result<(), Damage> {
        if self.has_record_checksum()
            && let Some((covered, stored)) = split_record_checksum(self.record)
            && digits(checksum(covered)) == *stored
        {
            return Ok(());
        }
        self.verify()
    }
}

impl fmt::Debug for MessageView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MessageView")
            .field("position", &self.position())
            .field("size", &self.size())
            .field("topic", &self.topic)
            .field("queue", &self.queue())
            .field("queue_offset", &self.queue_offset())
            .finish_non_exhaustive()
    }
}

/// Returns the magic and the size of the record that begins with `head`, and has to end within
/// `left` bytes.
#[inline]
pub(super) fn parse_head(head: &[u8], left: u64) -> Result<(i32, u64), Damage> {
    let size = read_i32(head, SIZE).ok_or(Damage::Truncated)?;
    let magic = read_i32(head, MAGIC).ok_or(Damage::Truncated)?;
    if magic != MAGIC_V1 && magic != MAGIC_V2 {
        return Err(Damage::BadMagic(magic));
    }
    match u64::try_from(size) {
        Err(_) | Ok(..MIN_RECORD_BYTES) => Err(Damage::BadSize(i64::from(size))),
        Ok(size) if size > left => Err(Damage::Truncated),
        Ok(size) => Ok((magic, size)),
    }
}

/// Returns the magic and the bytes of the record at the start of `bytes`.
#[inline]
fn split_record(bytes: &[u8]) -> Result<(i32, &[u8]), Damage> {
    let (magic, size) = parse_head(bytes, bytes.len() as u64)?;
    Ok((magic, bytes.get(..size as usize).ok_or(Damage::Truncated)?))
}

/// Length of the prefix of a record that [`check_size`] reads, in bytes.
pub const SIZE_PREFIX_BYTES: u64 = MIN_RECORD_BYTES + 2 * (V6_HOST_BYTES - V4_HOST_BYTES) as u64;

/// Returns the size of the record that begins with `prefix`, if it is at most `left` and agrees
/// with the length of the body. Otherwise returns the damage that parsing the record would.
pub fn check_size(prefix: &[u8], left: u64) -> Result<u64, Damage> {
    let (_, size) = parse_head(prefix, left)?;
    let body = find_body(prefix).ok_or(Damage::BadLengths)?;
    // The topic and the properties follow, each after a signed length of at most two bytes.
    match size.checked_sub(body.end as u64) {
        Some(rest) if rest <= 2 * (2 + i16::MAX as u64) => Ok(size),
        _ => Err(Damage::BadLengths),
    }
}

/// Returns the offset of the store time.
fn store_ms_offset(sys_flag: i32) -> usize {
    BORN_HOST + host_bytes(sys_flag, sys_flag::BORN_V6)
}

/// Returns the offset of the reconsume times. The position of the prepared message and the length
/// of the body follow it.
fn reconsume_offset(sys_flag: i32) -> usize {
    store_ms_offset(sys_flag) + 8 + host_bytes(sys_flag, sys_flag::STORE_V6)
}

/// Returns where the body is in the record that begins with `prefix`. It may not fit there.
#[inline]
fn find_body(prefix: &[u8]) -> Option<Range<usize>> {
    let len_at = reconsume_offset(read_i32(prefix, SYS_FLAG)?) + 12;
    let len = usize::try_from(read_i32(prefix, len_at)?).ok()?;
    Some(len_at + 4..len_at + 4 + len)
}

/// Returns the body, topic and properties, or `None` if their lengths do not add up to the record
/// size.
#[inline]
fn split_fields(record: &[u8], magic: i32) -> Option<(&[u8], &[u8], &[u8])> {
    let body = find_body(record)?;
    let (body, rest) = record.get(body.start..)?.split_at_checked(body.len())?;
    let (topic_len, rest) = if magic == MAGIC_V1 {
        let (len, rest) = rest.split_first()?;
        // RocketMQ reads the length as a signed byte.
        (i16::from(*len as i8), rest)
    } else {
        (read_i16(rest, 0)?, rest.get(2..)?)
    };
    let (topic, rest) = rest.split_at_checked(usize::try_from(topic_len).ok()?)?;
    let properties_len = usize::try_from(read_i16(rest, 0)?).ok()?;
    let properties = rest.get(2..)?;
    if properties.len() != properties_len {
        return None;
    }
    Some((body, topic, properties))
}

fn read_topic(bytes: &[u8]) -> Result<&str, Damage> {
    match str::from_utf8(bytes) {
        Ok(topic) if is_directory_name(bytes) => Ok(topic),
        _ => Err(Damage::BadTopic),
    }
}

/// Reads a host of `len` bytes. The port takes four bytes, of which the lower two are used.
fn read_host(record: &[u8], at: usize, len: usize) -> SocketAddr {
    debug_assert!(matches!(len, V4_HOST_BYTES | V6_HOST_BYTES), "a host is IPv4 or IPv6");
    let port = read_i32(record, at + len - 4).map(|port| port as u16);
    let host = if len == V4_HOST_BYTES {
        array::<4>(record, at).map(IpAddr::from)
    } else {
        array::<16>(record, at).map(IpAddr::from)
    };
    host.zip(port).map(SocketAddr::from).expect("parse() checked the length of the hosts")
}

/// Length of the record prefix that always contains the store time, in bytes.
pub const STORE_TIME_PREFIX_BYTES: u32 = 76;

/// Returns the store time of the record at the start of `bytes`, in ms since 1970. Nothing else is
/// read or checked.
#[must_use]
pub fn store_ms_of(bytes: &[u8]) -> Option<i64> {
    read_i64(bytes, store_ms_offset(read_i32(bytes, SYS_FLAG)?))
}

/// Returns the reconsume times of a record, like `store_ms_of`.
#[inline]
#[must_use]
pub fn reconsume_times_of(bytes: &[u8]) -> Option<i32> {
    read_i32(bytes, reconsume_offset(read_i32(bytes, SYS_FLAG)?))
}

/// RocketMQ's default delay levels, in seconds, starting with level 1.
const DELAY_LEVELS_S: [u64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200];

/// Returns the delay of a level, or `None` below level 1. Levels past the last one have the same
/// delay as the last one.
fn delay(level: &str, levels: &[Duration]) -> Option<Duration> {
    let level = usize::try_from(level.parse::<i32>().ok()?).ok()?;
    levels.get(level.min(levels.len()).checked_sub(1)?).copied()
}

#[cfg(test)]
#[path = "view_tests.rs"]
mod tests;
