//! Decodes the messages that `lib/packing.js` writes to a scratch block.
//!
//! The block starts with the topic and tags that most of its messages have: the length of the topic
//! and that of the tags as words of 32 bits, then their bytes. The length of tags is stored plus 1;
//! 0 stands for no tags.
//!
//! Each message starts at a multiple of 4 bytes, with these words:
//!
//! | words | value |
//! |---|---|
//! | 0 to 3 | queue, flag, system flags, reconsume times |
//! | 4 to 7 | born time and prepared position, each with the lower half first |
//! | 8 to 11 | lengths of body, topic, tags and born host |
//! | 12, 13 | number of keys, number of properties |
//! | 14 to 19 | delay, delivery time and time to live, each with the lower half first |
//! | 20 | length of the id plus 1, or 0 if there is none |
//! | 21 on | length of each key, then of each property's name and value |
//!
//! The bytes follow: topic, tags, born host, id, keys, names and values, body. The length
//! `u32::MAX` stands for the topic and tags at the start of the block, which are not repeated.
//!
//! For a record queue, the block contains only records. Each starts at a multiple of 4 bytes and
//! consists of its length as a word, and its bytes.

use std::str;

use napi::bindgen_prelude::{Uint8Array, Uint32Array};
use spanlog::{Message, Result};

use crate::errors::invalid;

/// Number of words of a message before the lengths of its keys and properties.
const HEAD_WORDS: usize = 21;

/// Length that stands for the topic and tags at the start of the block.
const SAME: usize = u32::MAX as usize;

/// A block of packed messages, viewed as bytes and as words. Memory of JavaScript is only read, and
/// only during a call, so it does not change meanwhile.
pub struct Scratch<B = Uint8Array, W = Uint32Array> {
    bytes: B,
    words: W,
}

/// The keys and properties of all messages. Each [`Message`] borrows its part.
#[derive(Default)]
struct Lists<'a> {
    keys: Vec<&'a str>,
    properties: Vec<(&'a str, &'a str)>,
}

/// A topic and optional tags.
type TopicAndTags<'a> = (&'a str, Option<&'a str>);

impl Scratch {
    /// Copies the block, for use in another thread.
    pub fn to_owned(&self) -> Scratch<Vec<u8>, Vec<u32>> {
        Scratch { bytes: self.bytes.to_vec(), words: self.words.to_vec() }
    }
}

impl<B: AsRef<[u8]>, W: AsRef<[u32]>> Scratch<B, W> {
    pub fn new(bytes: B, words: W) -> Self {
        Self { bytes, words }
    }

    fn words(&self) -> &[u32] {
        self.words.as_ref()
    }

    /// Calls `work` with the first `count` messages.
    pub fn with_messages<T>(
        &self,
        count: usize,
        work: impl FnOnce(&[Message<'_>]) -> Result<T>,
    ) -> Result<T> {
        let (common, mut at) = self.common()?;
        let mut lists = Lists::default();
        if count == 1 {
            let one = self.unpack(&mut at, common, &mut lists)?;
            return work(&[one.keys(&lists.keys).properties(&lists.properties)]);
        }
        // Each message has at least its fixed words, so the block cannot contain more than this.
        let capacity = count.min(self.words().len() / HEAD_WORDS);
        let mut packed = Vec::with_capacity(capacity);
        let mut ends = Vec::with_capacity(capacity);
        for _ in 0..count {
            let one = self.unpack(&mut at, common, &mut lists)?;
            packed.push(one);
            ends.push((lists.keys.len(), lists.properties.len()));
        }
        let mut messages: Vec<Message<'_>> = packed;
        let mut key = 0;
        let mut property = 0;
        for (message, (keys, properties)) in messages.iter_mut().zip(ends) {
            message.keys = &lists.keys[key..keys];
            message.properties = &lists.properties[property..properties];
            key = keys;
            property = properties;
        }
        work(&messages)
    }

    /// Calls `work` with the first `count` records.
    pub fn with_records<T>(
        &self,
        count: usize,
        work: impl FnOnce(&[&[u8]]) -> Result<T>,
    ) -> Result<T> {
        let mut cursor = Cursor { bytes: self.bytes.as_ref(), at: 0 };
        let mut next = || {
            let len = *self.words().get(cursor.at / 4).ok_or_else(too_short)?;
            cursor.at += 4;
            let record = cursor.take(len as usize)?;
            cursor.at = cursor.at.next_multiple_of(4);
            Ok(record)
        };
        match count {
            1 => work(&[next()?]),
            _ => work(&(0..count).map(|_| next()).collect::<Result<Vec<_>>>()?),
        }
    }

    /// Returns the topic and tags at the start of the block, and the offset of the first message.
    fn common(&self) -> Result<(TopicAndTags<'_>, usize)> {
        let &[topic, tags, ..] = self.words() else { return Err(too_short()) };
        let mut cursor = Cursor { bytes: self.bytes.as_ref(), at: 8 };
        let texts = cursor.topic_and_tags(topic as usize, tags as usize)?;
        Ok((texts, cursor.at.next_multiple_of(4)))
    }

    /// Decodes the message at `at` and moves `at` to the next one. Appends its keys and properties
    /// to `lists`.
    fn unpack<'a>(
        &'a self,
        at: &mut usize,
        common: TopicAndTags<'a>,
        lists: &mut Lists<'a>,
    ) -> Result<Message<'a>> {
        let words = self.words().get(*at / 4..).unwrap_or_default();
        let (head, lens) = words.split_first_chunk::<HEAD_WORDS>().ok_or_else(too_short)?;
        let [queue, flag, sys_flag, times, born, born_high, prepared, prepared_high, ..] = *head;
        let [.., delay, delay_high, due, due_high, ttl, ttl_high, id] = *head;
        let [.., body, topic, tags, host, keys, properties, _, _, _, _, _, _, _] =
            head.map(|word| word as usize);
        let (keys, lens) = lens.split_at_checked(keys).ok_or_else(too_short)?;
        let pairs = lens.get(..2 * properties).ok_or_else(too_short)?;
        let start = *at + 4 * (HEAD_WORDS + keys.len() + pairs.len());
        let mut cursor = Cursor { bytes: self.bytes.as_ref(), at: start };

        let (topic, tags) = match topic {
            SAME => common,
            _ => cursor.topic_and_tags(topic, tags)?,
        };
        let host = cursor.text(host)?;
        let id = id.checked_sub(1).map(|len| cursor.text(len as usize)).transpose()?;
        for &len in keys {
            lists.keys.push(cursor.text(len as usize)?);
        }
        for pair in pairs.chunks_exact(2) {
            let name = cursor.text(pair[0] as usize)?;
            lists.properties.push((name, cursor.text(pair[1] as usize)?));
        }
        let mut message = Message::new(topic, queue, cursor.take(body)?)
            .flag(flag as i32)
            .sys_flag(sys_flag as i32)
            .reconsume_times(times as i32)
            .born_ms(wide(born, born_high) as i64);
        message.tags = tags;
        message.delay_ms = wide(delay, delay_high);
        message.deliver_at_ms = wide(due, due_high) as i64;
        message.id = id;
        message.ttl_ms = wide(ttl, ttl_high);
        message.prepared_position = wide(prepared, prepared_high);
        if !host.is_empty() {
            let bad = |_| invalid(format!("bornHost is {host:?}: it must be address:port"));
            message.born_host = host.parse().map_err(bad)?;
        }
        *at = cursor.at.next_multiple_of(4);
        Ok(message)
    }
}

/// Reads fields one after the other.
struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let field = rest.get(..len).ok_or_else(too_short)?;
        self.at += len;
        Ok(field)
    }

    fn topic_and_tags(&mut self, topic: usize, tags: usize) -> Result<TopicAndTags<'a>> {
        let topic = self.text(topic)?;
        Ok((topic, tags.checked_sub(1).map(|len| self.text(len)).transpose()?))
    }

    fn text(&mut self, len: usize) -> Result<&'a str> {
        str::from_utf8(self.take(len)?).map_err(|_| invalid("a packed string is not valid UTF-8"))
    }
}

fn wide(low: u32, high: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

fn too_short() -> spanlog::Error {
    invalid("a packed message extends past the end of its block")
}
