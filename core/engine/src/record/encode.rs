//! Encoding of a message into a log record, in two steps: [`encode`] before the append lock is
//! taken, [`stamp`] under it.

use std::net::SocketAddr;

use super::layout::{
    BODY_CHECKSUM, BORN_HOST, BORN_MS, FLAG, MAGIC, MAGIC_PADDING, MAGIC_V1, MAGIC_V2,
    MAX_PROPERTIES_BYTES, MAX_V1_TOPIC_BYTES, POSITION, QUEUE, QUEUE_OFFSET, SIZE, SYS_FLAG,
    host_bytes,
};
use super::message::{Message, sys_flag};
use super::properties::{
    EMPTY_RECORD_CHECKSUM, FIRST_DIGIT, NAME_END, RECORD_CHECKSUM_BYTES, VALUE_END, digits,
    property, split_record_checksum,
};
use super::topic::{MOVED_TOPIC, check_topic};
use super::unique_id::UniqueId;
use crate::base::bytes::{REPEAT_BYTE, all_words, put, read_i32, read_i64};
use crate::base::crc::{CHECKSUM_MASK, checksum_around, crc};
use crate::error::{Error, ErrorKind, Result};

/// The room that every record leaves in a segment, so that it can be moved as the body of a record
/// of [`MOVED_TOPIC`]. It suffices for any [`Encoding`], because a later opening may have another.
pub const COPY_BYTES: u64 = 192;

/// Settings that all records of a store share.
#[derive(Clone, Debug)]
pub struct Encoding {
    /// True if each record ends with a checksum of the whole record (RocketMQ's
    /// `enabledAppendPropCRC`). Otherwise only the body has a checksum.
    pub record_checksum: bool,
    /// Maximum length of a body, in bytes.
    pub max_body: u32,
    /// Maximum length of a record, in bytes: the segment length minus the padding's header and
    /// [`COPY_BYTES`]. Only a copy may exceed it, by that much.
    pub max_record: u64,
    /// The store's address, which is written to each record.
    pub store_host: SocketAddr,
}

/// Appends the record of `message` to `out` and returns its length in bytes. Position, queue offset
/// and store time are filled in later by [`stamp`]. `unique_id` is written as property `UNIQ_KEY`
/// unless the message already has one.
///
/// # Errors
/// As `record_bytes`. `out` is unchanged then.
pub fn encode(
    message: &Message<'_>,
    encoding: &Encoding,
    unique_id: &UniqueId,
    out: &mut Vec<u8>,
) -> Result<usize> {
    let start = out.len();
    let len = record_bytes(message, encoding)?;
    out.resize(start + len, 0);
    write_record(message, encoding, unique_id, &mut out[start..]);
    Ok(len)
}

/// Checks a message and returns the length of its record, in bytes: the first half of [`encode`].
///
/// # Errors
/// [`ErrorKind::Invalid`] if the topic, the queue, a key, the tags or a property cannot be encoded;
/// [`ErrorKind::TooLarge`] if the body, the property string or the record exceeds its limit.
pub fn record_bytes(message: &Message<'_>, encoding: &Encoding) -> Result<usize> {
    check_topic(message.topic)?;
    checked_bytes(message, encoding)
}

/// Like [`record_bytes`], for a message whose topic was checked.
#[inline]
pub(crate) fn checked_bytes(message: &Message<'_>, encoding: &Encoding) -> Result<usize> {
    check_numbers(message)?;
    let body = message.body.len();
    check_size("body", body, u64::from(encoding.max_body))
        .map_err(|error| error.with_advice("raise the option max_body"))?;
    let properties = property_bytes(message, encoding)?;
    check_size("property string", properties, MAX_PROPERTIES_BYTES as u64)?;
    let topic = topic_width(message.topic) + message.topic.len();
    let record = header_bytes(host_flags(message, encoding)) + body + topic + 2 + properties;
    check_record_size(message.topic, record, encoding)?;
    Ok(record)
}

/// Checks the length of a record of `topic`.
///
/// # Errors
/// [`ErrorKind::TooLarge`] if it exceeds [`Encoding::max_record`].
#[inline]
pub fn check_record_size(topic: &str, len: usize, encoding: &Encoding) -> Result<()> {
    if len as u64 <= encoding.max_record.min(i32::MAX as u64) {
        return Ok(());
    }
    check_long_record(topic, len, encoding)
}

#[cold]
fn check_long_record(topic: &str, len: usize, encoding: &Encoding) -> Result<()> {
    let room = if topic == MOVED_TOPIC { COPY_BYTES } else { 0 };
    check_size("record", len, encoding.max_record.saturating_add(room).min(i32::MAX as u64))
        .map_err(|error| error.with_advice("create the store with a larger segment_size"))
}

/// Returns the length of everything before the body of a record with these system flags.
#[inline]
fn header_bytes(flags: i32) -> usize {
    72 + host_bytes(flags, sys_flag::BORN_V6) + host_bytes(flags, sys_flag::STORE_V6)
}

#[inline]
fn topic_width(topic: &str) -> usize {
    if topic.len() <= MAX_V1_TOPIC_BYTES { 1 } else { 2 }
}

/// Returns the message's system flags, with the host bits set according to the addresses.
#[inline]
fn host_flags(message: &Message<'_>, encoding: &Encoding) -> i32 {
    let mut flags = message.sys_flag & !(sys_flag::BORN_V6 | sys_flag::STORE_V6);
    if message.born_host.is_ipv6() {
        flags |= sys_flag::BORN_V6;
    }
    if encoding.store_host.is_ipv6() {
        flags |= sys_flag::STORE_V6;
    }
    flags
}

#[inline]
fn check_size(what: &str, len: usize, limit: u64) -> Result<()> {
    if len as u64 > limit { Err(too_large(what, len, limit)) } else { Ok(()) }
}

#[cold]
fn too_large(what: &str, len: usize, limit: u64) -> Error {
    let text = format!("the {what} has {len} bytes, expected at most {limit}");
    Error::new(ErrorKind::TooLarge, text).with_limit(limit)
}

#[cold]
fn invalid(text: String) -> Error {
    Error::new(ErrorKind::Invalid, text)
}

#[inline]
fn check_numbers(message: &Message<'_>) -> Result<()> {
    let queue = message.queue;
    if queue > i32::MAX as u32 {
        let text = format!("queue id {queue} is out of range, expected less than 2^31");
        return Err(invalid(text).with_limit(i32::MAX as u64));
    }
    let position = message.prepared_position;
    if position > i64::MAX as u64 {
        let text = format!("prepared position {position} is out of range, expected less than 2^63");
        return Err(invalid(text).with_limit(i64::MAX as u64));
    }
    Ok(())
}

/// Checks the keys, tags and properties, and returns the length of the property string.
#[inline]
fn property_bytes(message: &Message<'_>, encoding: &Encoding) -> Result<usize> {
    let mut sum = 0;
    if !message.keys.is_empty() {
        let mut value = message.keys.len() - 1;
        for key in message.keys {
            check_text("key", key, 0x20)?;
            value += key.len();
        }
        sum += pair_bytes(property::KEYS.len(), value);
    }
    if let Some(tags) = message.tags {
        check_text("tag", tags, VALUE_END)?;
        sum += pair_bytes(property::TAGS.len(), tags.len());
    }
    for (name, value) in message.properties {
        check_property(name, value)?;
        sum += pair_bytes(name.len(), value.len());
    }
    if !has_unique_id(message) {
        sum += pair_bytes(property::UNIQ_KEY.len(), size_of::<UniqueId>());
    }
    if encoding.record_checksum {
        sum += RECORD_CHECKSUM_BYTES;
    }
    Ok(sum)
}

#[inline]
fn has_unique_id(message: &Message<'_>) -> bool {
    message.properties.iter().any(|(name, _)| *name == property::UNIQ_KEY)
}

#[inline]
fn pair_bytes(name: usize, value: usize) -> usize {
    name + 1 + value + 1
}

/// Checks that a text is not empty and contains no byte up to `highest`. For keys this is 0x20,
/// since spaces separate keys; 0x7f is rejected as well. For other texts it is 0x02: 0x01 and 0x02
/// are separators, and NUL marks a torn write.
#[inline(always)]
fn check_text(what: &str, text: &str, highest: u8) -> Result<()> {
    if !text.is_empty() && all_words(text.as_bytes(), |word| is_text(word, highest)) {
        return Ok(());
    }
    Err(bad_text(what, text, highest))
}

/// Returns true if all eight bytes are valid, see [`check_text`].
#[inline(always)]
fn is_text(word: u64, highest: u8) -> bool {
    let is_key = highest == 0x20;
    let is_bad =
        any_below(word, highest + 1) || (is_key && any_below(word ^ (REPEAT_BYTE * 0x7F), 1));
    !is_bad
}

/// Returns true if a byte of `word` is below `limit`.
#[inline]
fn any_below(word: u64, limit: u8) -> bool {
    word.wrapping_sub(REPEAT_BYTE * u64::from(limit)) & !word & (REPEAT_BYTE * 0x80) != 0
}

#[cold]
fn bad_text(what: &str, text: &str, highest: u8) -> Error {
    let is_bad = |byte: u8| byte <= highest || (byte == 0x7F && highest == 0x20);
    match text.bytes().enumerate().find(|&(_, byte)| is_bad(byte)) {
        None => invalid(format!("the {what} is empty")),
        Some((at, byte)) => {
            let text =
                format!("the {what} has the invalid byte 0x{byte:02x} at offset {at}: {text:?}");
            invalid(text).with_offset(at as u64)
        }
    }
}

#[inline]
fn check_property(name: &str, value: &str) -> Result<()> {
    let is_reserved = matches!(name, property::KEYS | property::TAGS)
        || name.ends_with(property::RECORD_CHECKSUM);
    if is_reserved {
        return Err(reserved_name(name));
    }
    check_text("property name", name, VALUE_END)?;
    check_text("property value", value, VALUE_END)
}

#[cold]
fn reserved_name(name: &str) -> Error {
    let advice = "set keys and tags through the message's fields";
    invalid(format!("reserved property name: {name:?}; {advice}"))
}

/// Overwrites all of `out` with the record of a message: the second half of [`encode`]. Requires:
/// [`record_bytes`] returned the length of `out`. Returns the CRC of the body.
#[inline]
pub(crate) fn write_record(
    message: &Message<'_>,
    encoding: &Encoding,
    unique_id: &UniqueId,
    out: &mut [u8],
) -> u32 {
    debug_assert!(out.len() <= i32::MAX as usize, "the length of a record fits into its field");
    let record_len = out.len() as u32;
    let body_crc = crc(message.body);
    let rest = &mut &mut *out;
    write_header(rest, message, encoding, record_len, body_crc);
    write(rest, message.body);
    if topic_width(message.topic) == 2 {
        write(rest, &[0]);
    }
    write(rest, &[message.topic.len() as u8]);
    write_text(rest, message.topic.as_bytes());
    debug_assert!(rest.len() - 2 <= MAX_PROPERTIES_BYTES, "the properties were checked");
    let properties_len = (rest.len() - 2) as u16;
    write(rest, &properties_len.to_be_bytes());
    write_properties(rest, message, unique_id);
    if encoding.record_checksum {
        write(rest, EMPTY_RECORD_CHECKSUM);
    }
    assert!(rest.is_empty(), "the encoded length differs from the computed length");
    body_crc
}

#[inline(always)]
fn write_header(
    out: &mut &mut [u8],
    message: &Message<'_>,
    encoding: &Encoding,
    record_len: u32,
    body_crc: u32,
) {
    let magic = if topic_width(message.topic) == 1 { MAGIC_V1 } else { MAGIC_V2 };
    let fixed = take(out, BORN_HOST);
    put(fixed, SIZE, &record_len.to_be_bytes());
    put(fixed, MAGIC, &magic.to_be_bytes());
    put(fixed, BODY_CHECKSUM, &(body_crc & CHECKSUM_MASK).to_be_bytes());
    put(fixed, QUEUE, &message.queue.to_be_bytes());
    put(fixed, FLAG, &message.flag.to_be_bytes());
    put(fixed, QUEUE_OFFSET, &[0; SYS_FLAG - QUEUE_OFFSET]);
    put(fixed, SYS_FLAG, &host_flags(message, encoding).to_be_bytes());
    put(fixed, BORN_MS, &message.born_ms.unwrap_or(0).to_be_bytes());
    write_host(out, message.born_host);
    write(out, &[0; 8]);
    write_host(out, encoding.store_host);
    let last = &mut take(out, 16);
    write(last, &message.reconsume_times.to_be_bytes());
    write(last, &message.prepared_position.to_be_bytes());
    write(last, &(message.body.len() as u32).to_be_bytes());
}

/// Copies `bytes` to the start of `out`, which then begins after them.
#[inline(always)]
fn write(out: &mut &mut [u8], bytes: &[u8]) {
    take(out, bytes.len()).copy_from_slice(bytes);
}

/// Like [`write`], but faster for short texts, where a call of `memcpy` costs more than the copy.
#[inline(always)]
fn write_text(out: &mut &mut [u8], text: &[u8]) {
    copy_short(text, take(out, text.len()));
}

/// Returns the first `len` bytes of `out`, which then begins after them.
#[inline(always)]
fn take<'a>(out: &mut &'a mut [u8], len: usize) -> &'a mut [u8] {
    out.split_off_mut(..len).expect("the record has the computed length")
}

/// Writes an address and its port. The port takes four bytes.
#[inline(always)]
fn write_host(out: &mut &mut [u8], host: SocketAddr) {
    match host {
        SocketAddr::V4(v4) => write(out, &v4.ip().octets()),
        SocketAddr::V6(v6) => write(out, &v6.ip().octets()),
    }
    write(out, &u32::from(host.port()).to_be_bytes());
}

#[inline(always)]
fn write_properties(out: &mut &mut [u8], message: &Message<'_>, unique_id: &UniqueId) {
    if !message.keys.is_empty() {
        write_keys(out, message.keys);
    }
    if !has_unique_id(message) {
        write_pair(out, property::UNIQ_KEY, unique_id.as_bytes());
    }
    if let Some(tags) = message.tags {
        write_pair(out, property::TAGS, tags.as_bytes());
    }
    for (name, value) in message.properties {
        write_pair(out, name, value.as_bytes());
    }
}

#[inline(always)]
fn write_pair(out: &mut &mut [u8], name: &str, value: &[u8]) {
    let pair = &mut take(out, pair_bytes(name.len(), value.len()));
    write_text(pair, name.as_bytes());
    write(pair, &[NAME_END]);
    write_text(pair, value);
    write(pair, &[VALUE_END]);
}

#[inline(always)]
fn write_keys(out: &mut &mut [u8], keys: &[&str]) {
    write(out, property::KEYS.as_bytes());
    let mut separator = NAME_END;
    for key in keys {
        write(out, &[separator]);
        write_text(out, key.as_bytes());
        separator = b' ';
    }
    write(out, &[VALUE_END]);
}

/// Copies a text. From 4 to 32 bytes, this takes two fixed-size copies, which may overlap.
#[inline(always)]
fn copy_short(from: &[u8], to: &mut [u8]) {
    debug_assert_eq!(from.len(), to.len(), "the text fills its place");
    match from.len() {
        8..=16 => copy_ends::<8>(from, to),
        4..8 => copy_ends::<4>(from, to),
        17..=32 => copy_ends::<16>(from, to),
        _ => to.copy_from_slice(from),
    }
}

/// Copies the first and the last `N` bytes.
#[inline(always)]
fn copy_ends<const N: usize>(from: &[u8], to: &mut [u8]) {
    debug_assert!((N..=2 * N).contains(&from.len()), "the two ends cover the text");
    if let Some(first) = from.first_chunk::<N>()
        && let Some(last) = from.last_chunk::<N>()
    {
        to[..N].copy_from_slice(first);
        let at = to.len() - N;
        to[at..].copy_from_slice(last);
    }
}

/// Fields of a record that are known only under the append lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// Position of the record in the log, in bytes.
    pub position: u64,
    /// Offset of the message in its queue, or 0 if the message gets no index entry.
    pub queue_offset: u64,
    /// Store time, in ms since 1970.
    pub store_ms: i64,
}

/// Completes a record that [`encode`] built: writes its position, queue offset and store time, and
/// then the record checksum if space for one was reserved. A message without a born time gets the
/// store time. A record may be stamped again, for example for another position; its born time then
/// stays the same.
///
/// # Panics
/// If `record` is not exactly one record as built by [`encode`].
pub fn stamp(record: &mut [u8], stamp: &Stamp) {
    stamp_fields(record, stamp);
    stamp_checksum(record, 0, crc(&[]));
}

/// Writes the fields of [`stamp`] without the checksum. In a batch, the fields of all records are
/// written before the first checksum is computed, since a checksum over bytes that were just
/// written has to wait for the stores.
#[inline]
pub(crate) fn stamp_fields(record: &mut [u8], stamp: &Stamp) {
    put(record, QUEUE_OFFSET, &stamp.queue_offset.to_be_bytes());
    put(record, POSITION, &stamp.position.to_be_bytes());
    if read_i64(record, BORN_MS) == Some(0) {
        put(record, BORN_MS, &stamp.store_ms.to_be_bytes());
    }
    let flags = read_i32(record, SYS_FLAG).expect("a record contains all fixed fields");
    let stored_ms = BORN_HOST + host_bytes(flags, sys_flag::BORN_V6);
    put(record, stored_ms, &stamp.store_ms.to_be_bytes());
}

/// Writes the checksum of the whole record if space for it was reserved. `known_crc` is the CRC of
/// the first `known_len` bytes of the body.
#[inline]
pub(crate) fn stamp_checksum(record: &mut [u8], known_len: usize, known_crc: u32) {
    let Some((covered, _)) = split_record_checksum(record) else { return };
    let body = header_bytes(read_i32(record, SYS_FLAG).expect("a record has all fixed fields"));
    let checksum = checksum_around(covered, body..body + known_len, known_crc);
    put(record, covered.len() + FIRST_DIGIT, &digits(checksum));
}

/// Returns the header of a padding that fills the last `len_bytes` bytes of a segment, including
/// the header. The bytes after the header are undefined.
///
/// # Panics
/// If `len_bytes` is less than the length of the header.
#[must_use]
pub fn padding(len_bytes: u32) -> [u8; 8] {
    assert!(len_bytes >= 8, "padding is shorter than its header: {len_bytes} bytes");
    let mut header = [0; 8];
    put(&mut header, SIZE, &len_bytes.to_be_bytes());
    put(&mut header, MAGIC, &MAGIC_PADDING.to_be_bytes());
    header
}

#[cfg(test)]
#[path = "encode_tests.rs"]
mod tests;
