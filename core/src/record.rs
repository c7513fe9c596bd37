//! Encoding and decoding of records in RocketMQ's format. All functions are pure: they do no I/O,
//! read no clock and take no lock.
//!
//! [`encode`] builds a record from a [`Message`], and [`stamp`] fills in the fields that are only
//! known when it is appended. [`classify`] examines the bytes at a position of the log, and returns
//! a record as a [`MessageView`].

pub use spanlog_engine::record::{
    Content, Damage, Encoding, MAGIC_PADDING, MAGIC_V1, MAGIC_V2, MAX_DECOMPRESSED_BYTES,
    MAX_PROPERTIES_BYTES, MAX_TOPIC_BYTES, MIN_RECORD_BYTES, Message, MessageView, PADDING_BYTES,
    Stamp, UniqueId, UniqueIds, check_topic, checksum, classify, classify_structure, encode,
    escape_topic, find_properties, is_padding, is_system_topic, java_hash, offset_id,
    parse_offset_id, property, resync, resync_within, split_properties, stamp, sys_flag,
    unescape_topic,
};

pub use crate::delay::MAX_DELAY_MS;
pub use crate::filter::PropertyFilter;
pub use crate::queue::frame::{FRAME_ALIGN_BYTES, FRAME_HEAD_BYTES};
