//! [`Content`]: the map of the journal in memory, and which of its changes the log lacks.

use std::collections::BTreeSet;
use std::mem;

use spanlog_engine::base::bytes::read_i64;
use spanlog_engine::base::crc::crc;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::journal::format::{
    Change, EVERYTHING, Frame, HEADER_BYTES, Half, Moment, Values, change_bytes, decode_changes,
    frames, halves, header, put_change, put_frame,
};

/// The number of removed keys that are remembered for the log even if the map is empty.
const MIN_REMEMBERED_KEYS: usize = 1024;

/// A log that ends after every frame.
pub(super) const ENDLESS: Moment = Moment { position: Position::new(u64::MAX), next: u64::MAX };

/// The map of the journal.
#[derive(Clone, Debug, Default)]
pub struct Content {
    values: Values,
    /// Length of all entries in a frame.
    bytes: usize,
    /// The keys whose last change the log lacks. With `EVERYTHING`, it needs the whole map.
    unlogged: BTreeSet<String>,
    /// A former member of `unlogged`, whose memory the next one uses.
    spare_key: String,
    /// The moment of the last change.
    pub(super) moment: Moment,
}

/// What [`Content::load`] has found in a file.
#[derive(Debug)]
pub(super) struct Loaded {
    pub content: Content,
    /// Offset of the half that was used, and the moment of its first frame.
    pub start: u64,
    pub first: Moment,
    /// The highest number of a half.
    pub number: i64,
    /// Offset after the last frame that was used.
    pub end: u64,
    /// The file refers to a part of the log that does not exist.
    pub is_ahead: bool,
}

impl Content {
    /// Returns a map of which the log has nothing.
    pub(super) fn of(values: Values, moment: Moment) -> Self {
        let bytes = values.iter().map(|(key, value)| change_bytes(key, value)).sum();
        let mut content = Self { values, bytes, moment, ..Self::default() };
        content.set_all_unlogged();
        content
    }

    /// Returns the map as it was when the log ended at `end`. If both halves are later, because the
    /// log has lost durable records, returns the last one.
    ///
    /// # Errors
    /// `Corrupt` if no half is valid, `Version` if another release wrote the file.
    pub(super) fn load(bytes: &[u8], end: Moment) -> Result<Loaded> {
        let halves = halves(bytes)?;
        let corrupt = || Error::new(ErrorKind::Corrupt, "neither half of the journal is valid");
        let newest = halves.last().ok_or_else(|| corrupt().with_offset(0))?;
        let fitting = halves.iter().rfind(|half| half.first.moment.position <= end.position);
        let half = fitting.unwrap_or(newest);
        let limit = if fitting.is_some() { end.position } else { ENDLESS.position };
        let loaded = Loaded::of(half, limit, end.next);
        let mut loaded = loaded.ok_or_else(|| corrupt().with_offset(0))?;
        loaded.number = newest.number;
        loaded.is_ahead |= half.number != newest.number;
        let content = &mut loaded.content;
        loaded.is_ahead |= end.position < content.moment.position || end.next < content.moment.next;
        if fitting.is_none() || end.next < half.first.moment.next {
            content.set_all_unlogged();
        }
        content.moment.position = content.moment.position.min(end.position);
        content.moment.next = content.moment.next.min(end.next);
        Ok(loaded)
    }

    /// Returns the values of a corrupt file. If neither half is valid, they come from the intact
    /// frames, and some may be old or missing. The records of the log are then applied again.
    pub(super) fn salvage(bytes: &[u8]) -> Self {
        if let Ok(loaded) = Self::load(bytes, ENDLESS) {
            return loaded.content;
        }
        let (low, high) = bytes.split_at(bytes.len() / 2);
        let mut halves = [low, high];
        halves.sort_by_key(|half| read_i64(half, 8));
        let mut content = Self::default();
        for frame in halves.into_iter().flat_map(frames).flatten() {
            for change in &mut decode_changes(frame.changes).unwrap_or_default() {
                content.apply(change);
            }
        }
        content.set_all_unlogged();
        content
    }

    pub fn values(&self) -> &Values {
        &self.values
    }

    pub(super) fn into_values(self) -> Values {
        self.values
    }

    /// Returns the length of all entries in a frame.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Applies a change that the log has. It gets the old value, so applying it again undoes it.
    pub(super) fn apply(&mut self, (key, value): &mut Change) {
        if key == EVERYTHING {
            self.values.clear();
            self.bytes = 0;
            return;
        }
        if let Some(new) = value {
            self.bytes += change_bytes(key, new);
        }
        *value = match value.take() {
            Some(new) => match self.values.get_mut(key) {
                Some(old) => Some(mem::replace(old, new)),
                None => self.values.insert(key.clone(), new),
            },
            None => self.values.remove(key),
        };
        if let Some(old) = value {
            self.bytes -= change_bytes(key, old);
        }
    }

    /// Like [`Content::apply`], for a change that the log lacks.
    pub(super) fn apply_unlogged(&mut self, change: &mut Change) {
        // Otherwise a store without appends would remember every key that it ever had.
        let is_too_long = self.unlogged.len() > 2 * self.values.len() + MIN_REMEMBERED_KEYS;
        if is_too_long || change.0 == EVERYTHING {
            self.set_all_unlogged();
        }
        if !self.unlogged.contains(&change.0) && !self.is_all_unlogged() {
            self.spare_key.clone_from(&change.0);
            self.unlogged.insert(mem::take(&mut self.spare_key));
        }
        self.apply(change);
    }

    pub(super) fn has_unlogged(&self) -> bool {
        !self.unlogged.is_empty()
    }

    fn is_all_unlogged(&self) -> bool {
        self.unlogged.first().is_some_and(|key| key == EVERYTHING)
    }

    /// Records that the log needs the whole map.
    pub(super) fn set_all_unlogged(&mut self) {
        self.unlogged = BTreeSet::from([EVERYTHING.to_owned()]);
    }

    /// Records that the records before the offset `next` contain all changes.
    pub(super) fn set_logged(&mut self, next: u64) {
        while let Some(key) = self.unlogged.pop_first() {
            self.spare_key = key;
        }
        self.moment.next = next;
    }

    /// Appends the changes that the log lacks.
    pub(super) fn put_unlogged(&self, out: &mut Vec<u8>) {
        for key in &self.unlogged {
            put_change(out, key, self.values.get(key).map(Vec::as_slice));
        }
        if self.is_all_unlogged() {
            for (key, value) in &self.values {
                put_change(out, key, Some(value));
            }
        }
    }

    /// Returns the start of the half with this number: its header, and the whole map.
    pub(super) fn image(&self, number: i64) -> Vec<u8> {
        let header = header(number);
        let mut out = Vec::with_capacity(self.bytes + 1024);
        out.extend(header);
        put_frame(&mut out, crc(&header), self.moment, |out| {
            let mut logged = 0;
            for (key, value) in &self.values {
                if !self.is_all_unlogged() && !self.unlogged.contains(key) {
                    put_change(out, key, Some(value));
                    logged += 1;
                }
            }
            self.put_unlogged(out);
            logged
        });
        out
    }
}

impl Loaded {
    /// Applies the frames of a half up to the position `limit`. The log has the records of changes
    /// before the offset `next`. Returns `None` if the first frame cannot be decoded.
    pub fn of(half: &Half<'_>, limit: Position, next: u64) -> Option<Self> {
        let Half { start, number, first, bytes } = *half;
        let content = Content::default();
        let end = start + (HEADER_BYTES + first.len()) as u64;
        let mut loaded = Self { content, start, first: first.moment, number, end, is_ahead: false };
        loaded.apply_frame(first, decode_changes(first.changes)?, next);
        for frame in frames(bytes).skip(1).map_while(|frame| frame) {
            if limit < frame.moment.position {
                loaded.is_ahead = true;
                break;
            }
            let Some(changes) = decode_changes(frame.changes) else { break };
            loaded.apply_frame(frame, changes, next);
            loaded.end += frame.len() as u64;
        }
        Some(loaded)
    }

    fn apply_frame(&mut self, frame: Frame<'_>, mut changes: Vec<Change>, next: u64) {
        let content = &mut self.content;
        if content.moment.next < frame.moment.next && frame.moment.next <= next {
            content.set_logged(frame.moment.next);
        }
        content.moment = frame.moment;
        for (number, change) in changes.iter_mut().enumerate() {
            if number < frame.logged {
                content.apply(change);
            } else {
                content.apply_unlogged(change);
            }
        }
    }
}
