//! Encoding and decoding of the commit log's records, in RocketMQ's format. All functions are pure:
//! they do no I/O, read no clock and take no lock. Reading allocates memory only to decompress a
//! body.
//!
//! A segment is a sequence of adjacent records, closed by one padding. Writing takes two steps, to
//! keep the work under the append lock short: [`encode`] builds a record from a [`Message`], and
//! [`stamp`] fills in the fields that are known only under the lock. Reading starts with
//! [`classify`], which classifies the bytes at a position and returns a record as a
//! [`MessageView`].

mod compression;
mod encode;
mod layout;
mod message;
mod offset_id;
mod properties;
mod scan;
mod topic;
mod unique_id;
mod view;

#[cfg(test)]
mod golden_tests;

pub use compression::{Compressed, MAX_DECOMPRESSED_BYTES, compress};
pub use encode::{COPY_BYTES, Encoding, Stamp, check_record_size, encode, record_bytes, stamp};
pub(crate) use layout::POSITION;
pub use layout::{
    MAGIC_PADDING, MAGIC_V1, MAGIC_V2, MAX_PROPERTIES_BYTES, MAX_TOPIC_BYTES, MIN_RECORD_BYTES,
    PADDING_BYTES,
};
pub use message::{Message, sys_flag};
pub use offset_id::{offset_id, parse_offset_id};
pub use properties::{find_properties, parking, property, split_properties};
pub use scan::{Content, classify, classify_structure, is_padding, resync, resync_within};
pub use topic::{
    DELAY_TOPIC, MOVED_TOPIC, check_topic, escape_topic, is_system_topic, unescape_topic,
};
pub use unique_id::{UniqueId, UniqueIds};
pub use view::{Damage, MessageView, reconsume_times_of};

pub use crate::base::crc::checksum;
pub use crate::base::hash::java_hash;

pub(crate) use encode::{checked_bytes, padding, stamp_checksum, stamp_fields, write_record};
pub(crate) use properties::split_keys;
pub(crate) use scan::{
    DLEDGER_PREFIX_BYTES, Search, claimed_size, classify_head, is_dledger_entry,
};
pub(crate) use topic::{is_directory_name, is_light_topic};
pub(crate) use view::{SIZE_PREFIX_BYTES, STORE_TIME_PREFIX_BYTES, check_size, store_ms_of};
