//! Field offsets and size limits of a commit log record (RocketMQ's `MessageExtEncoder`).
//!
//! All integers are big-endian. A host takes 8 bytes if it is IPv4 and 20 bytes if it is IPv6, as
//! indicated by two bits of the system flags. `b` and `s` are the lengths of the born host and the
//! store host:
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 4 | size of the whole record |
//! | 4 | 4 | magic; determines the width of the topic length |
//! | 8 | 4 | checksum of the body |
//! | 12 | 4 | queue id |
//! | 16 | 4 | flag, defined by the application |
//! | 20 | 8 | queue offset |
//! | 28 | 8 | position of the record in the log |
//! | 36 | 4 | system flags |
//! | 40 | 8 | born time, in ms since 1970 |
//! | 48 | b | born host |
//! | 48 + b | 8 | store time, in ms since 1970 |
//! | 56 + b | s | store host |
//! | 56 + b + s | 4 | reconsume times |
//! | 60 + b + s | 8 | position of the transaction's prepared message |
//! | 68 + b + s | 4 | length of the body, followed by the body |
//! | | 1 or 2 | length of the topic, followed by the topic |
//! | | 2 | length of the properties, followed by the properties |

/// Magic of a record whose topic length is one (signed) byte.
pub const MAGIC_V1: i32 = 0xDAA3_20A7_u32 as i32;
/// Magic of a record whose topic length is two bytes. RocketMQ reads it since 5.1.0.
pub const MAGIC_V2: i32 = 0xDAA3_20AB_u32 as i32;
/// Magic of the padding at the end of a segment.
pub const MAGIC_PADDING: i32 = 0xCBD4_3194_u32 as i32;

/// Length of a padding's header, in bytes. Each record leaves at least this much of its segment
/// free.
pub const PADDING_BYTES: u64 = 8;
/// Length of the shortest record, in bytes: both hosts IPv4; body, topic and properties empty.
pub const MIN_RECORD_BYTES: u64 = 91;
/// Maximum length of a topic, in bytes of UTF-8.
pub const MAX_TOPIC_BYTES: usize = 255;
/// Maximum length of a topic in a record with [`MAGIC_V1`], in bytes of UTF-8.
pub(super) const MAX_V1_TOPIC_BYTES: usize = 127;
/// Maximum length of the property string, in bytes, including the record checksum.
pub const MAX_PROPERTIES_BYTES: usize = 32_767;

pub(super) const SIZE: usize = 0;
pub(super) const MAGIC: usize = 4;
pub(super) const BODY_CHECKSUM: usize = 8;
pub(super) const QUEUE: usize = 12;
pub(super) const FLAG: usize = 16;
pub(super) const QUEUE_OFFSET: usize = 20;
pub(crate) const POSITION: usize = 28;
pub(super) const SYS_FLAG: usize = 36;
pub(super) const BORN_MS: usize = 40;
pub(super) const BORN_HOST: usize = 48;

pub(super) const V4_HOST_BYTES: usize = 8;
pub(super) const V6_HOST_BYTES: usize = 20;

/// Returns the length of a host, in bytes. `bit` is the system flag that marks the host as IPv6.
#[inline]
pub(super) const fn host_bytes(sys_flag: i32, bit: i32) -> usize {
    if sys_flag & bit == 0 { V4_HOST_BYTES } else { V6_HOST_BYTES }
}

const _: () = assert!(MIN_RECORD_BYTES as usize == 72 + 2 * V4_HOST_BYTES + 1 + 2);
const _: () = assert!(MAX_PROPERTIES_BYTES == i16::MAX as usize);
const _: () = assert!(MAX_V1_TOPIC_BYTES == i8::MAX as usize);
