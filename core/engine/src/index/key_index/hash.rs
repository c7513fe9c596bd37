//! Hashes of keys, unique IDs and tags. RocketMQ hashes `topic#key` and, from version 5.4 on,
//! `topic#T#tags`.

use serde::{Deserialize, Serialize};

use crate::base::hash::{extend_by_group, extend_java_hash};
use crate::record::{Message, MessageView, UniqueId, property, split_keys, sys_flag};

/// The kind of key to look up a message by.
///
/// ```
/// use spanlog::read::KeyKind;
/// assert_eq!(KeyKind::default(), KeyKind::Key);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyKind {
    /// One of the message's keys.
    #[default]
    Key,
    /// The unique ID that the producer or the store assigned to the message.
    UniqueId,
    /// The message's tags, compared as a whole.
    Tag,
}

impl KeyKind {
    /// Returns the hash of `key` in the key index.
    #[must_use]
    pub fn hash(self, topic: &str, key: &str) -> u32 {
        match self {
            Self::Key | Self::UniqueId => hash_key(hash_topic(topic), key),
            Self::Tag => hash_tags(hash_topic(topic), key),
        }
    }

    /// Returns true if a lookup of `key` finds the record. Rolled-back transactions are never
    /// found.
    #[must_use]
    pub fn matches(self, view: &MessageView<'_>, key: &str) -> bool {
        if sys_flag::is_rolled_back(view.sys_flag()) {
            return false;
        }
        match self {
            Self::Key => view.keys().any(|found| found == key),
            Self::UniqueId => view.unique_id() == Some(key),
            Self::Tag => view.tags() == Some(key),
        }
    }
}

/// Returns the common part of the hashes of all keys of a topic.
#[must_use]
#[inline]
pub(crate) fn hash_topic(topic: &str) -> i32 {
    extend_java_hash(extend_java_hash(0, topic), "#")
}

#[inline]
fn hash_key(topic_hash: i32, key: &str) -> u32 {
    magnitude(extend_java_hash(topic_hash, key))
}

/// Like [`hash_key`], but the digits need no check.
#[inline]
fn hash_unique_id(topic_hash: i32, id: &UniqueId) -> u32 {
    magnitude(id.as_bytes().as_chunks().0.iter().fold(topic_hash, extend_by_group))
}

#[inline]
fn hash_tags(topic_hash: i32, tags: &str) -> u32 {
    magnitude(extend_java_hash(extend_java_hash(topic_hash, "T#"), tags))
}

/// Returns the absolute value, or 0 for the smallest integer, which has none. RocketMQ does the
/// same.
#[inline]
fn magnitude(hash: i32) -> u32 {
    hash.checked_abs().map_or(0, i32::unsigned_abs)
}

/// Appends the hashes of a message to `into`, in the order in which RocketMQ writes the entries.
/// Returns their number. `topic_hash` is that of [`hash_topic`]. `unique_id` is used if the message
/// has no unique ID of its own.
#[inline]
pub(crate) fn hash_message(
    topic_hash: i32,
    message: &Message<'_>,
    unique_id: &UniqueId,
    into: &mut Vec<u32>,
) -> u32 {
    if sys_flag::is_rolled_back(message.sys_flag) {
        return 0;
    }
    let before = into.len();
    let given = message.properties.iter().rfind(|(name, _)| *name == property::UNIQ_KEY);
    into.push(match given {
        Some((_, id)) => hash_key(topic_hash, id),
        None => hash_unique_id(topic_hash, unique_id),
    });
    for key in message.keys {
        into.push(hash_key(topic_hash, key));
    }
    if let Some(tags) = message.tags {
        into.push(hash_tags(topic_hash, tags));
    }
    (into.len() - before) as u32
}

/// Appends the hashes of a record to `into`. Rolled-back transactions have none.
pub fn hash_record(view: &MessageView<'_>, into: &mut Vec<u32>) {
    if sys_flag::is_rolled_back(view.sys_flag()) {
        return;
    }
    let topic_hash = hash_topic(view.topic());
    let names = [property::UNIQ_KEY, property::KEYS, property::TAGS];
    let [id, keys, tags] = view.property_values(names);
    into.extend(id.map(|id| hash_key(topic_hash, id)));
    let keys = split_keys(keys.unwrap_or_default());
    into.extend(keys.map(|key| hash_key(topic_hash, key)));
    into.extend(tags.map(|tags| hash_tags(topic_hash, tags)));
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;
    use crate::record::{Encoding, UniqueIds, encode, sys_flag};

    #[test]
    fn hashes_match_format() {
        let id = "C0A8010A1F9C18B4AAC20A1B2C3D0000";
        assert_eq!(KeyKind::UniqueId.hash("TopicTest", id), 0x7B44_6FA3);
        assert_eq!(KeyKind::Key.hash("TopicTest", "KEY1"), 0x62C3_592C);
        assert_eq!(KeyKind::Tag.hash("t", "a"), KeyKind::Key.hash("t", "T#a"));
    }

    /// The smallest 32-bit integer has no absolute value. RocketMQ uses 0 instead.
    #[test]
    fn hash_min_value_key() {
        assert_eq!(magnitude(i32::MIN), 0);
        assert_eq!(magnitude(i32::MIN + 1), i32::MAX.unsigned_abs());
        assert_eq!(magnitude(extend_java_hash(0, "polygenelubricants")), 0);
    }

    /// Appending hashes the message, and rebuilding the index hashes the record.
    #[test]
    fn message_and_record_hashes_agree() {
        let id = UniqueIds::new(IpAddr::from([10, 0, 0, 1]), 1, 2, 3).next(4);
        let plain = Message::new("orders", 0, b"tea");
        let properties = [("UNIQ_KEY", "first"), ("a", "b"), ("UNIQ_KEY", "last")];
        let keys = ["k1", "\u{4f60}\u{597d}", "k1"];
        let rows = [
            (plain.clone(), 1),
            (plain.clone().keys(&keys), 4),
            (plain.clone().tags("A || B").keys(&keys), 5),
            (plain.clone().properties(&properties), 1),
            (plain.clone().sys_flag(sys_flag::PREPARED).keys(&keys), 4),
            (plain.clone().sys_flag(sys_flag::ROLLBACK).keys(&keys), 0),
        ];
        for (message, count) in rows {
            let encoding = Encoding {
                record_checksum: true,
                max_body: 100,
                max_record: 1000,
                store_host: ([127, 0, 0, 1], 1).into(),
            };
            let mut bytes = Vec::new();
            let mut appended = Vec::new();
            let mut parsed = Vec::new();
            encode(&message, &encoding, &id, &mut bytes).unwrap();
            let topic_hash = hash_topic(message.topic);
            assert_eq!(hash_message(topic_hash, &message, &id, &mut appended), count);
            hash_record(&MessageView::parse(&bytes).unwrap(), &mut parsed);
            assert_eq!(appended, parsed, "{message:?}");
        }
    }
}
