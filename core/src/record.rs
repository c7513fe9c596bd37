//! The fields and limits of a record in RocketMQ's format, and the names of topics.

pub use spanlog_engine::record::{
    Damage, MAX_DECOMPRESSED_BYTES, MAX_PROPERTIES_BYTES, MAX_TOPIC_BYTES, MessageView,
    check_topic, escape_topic, is_system_topic, offset_id, parse_offset_id, property, sys_flag,
    unescape_topic,
};

pub use crate::delay::MAX_DELAY_MS;
