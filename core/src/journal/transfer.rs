//! Brings the map of a follower up to that of its leader, outside the log (decision 135).
//!
//! The leader cuts a copy of its map into parts, and names each by its last key and a hash. The
//! follower fetches only those that differ from its own entries. It then applies the records of
//! changes that follow the copy, as recovery does with the file.

use std::hash::{DefaultHasher, Hasher};
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::journal::content::Content;
use crate::journal::format::{Moment, decode_changes, put_change};
use crate::journal::map::Journal;

/// A part ends with the entry that reaches this length.
const PART_BYTES: usize = 256 << 10;

/// The place of a copy of the map in the log.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Place {
    /// The offset of the first record of changes that the copy may lack.
    next: u64,
    /// The log has all changes in the copy before this position.
    end: Position,
}

/// Describes the entries after the previous part, up to and including a key.
#[derive(Debug, Serialize, Deserialize)]
pub struct Part {
    last_key: String,
    hash: u64,
}

/// The leader's side of a transfer.
#[derive(Debug)]
pub struct Sender {
    content: Content,
    /// The key after which the next part begins.
    after: Bound<String>,
    /// The entries of the last part.
    bytes: Vec<u8>,
}

/// The follower's side of a transfer.
#[derive(Debug)]
pub struct Receiver {
    place: Place,
    /// The map of the follower when the transfer began.
    old: Content,
    new: Content,
    /// The key after which the next part begins.
    after: Bound<String>,
}

impl Sender {
    /// Continues with the next part. Returns `None` after the last one.
    pub fn next_part(&mut self) -> Option<Part> {
        let mut last_key = None;
        self.bytes.clear();
        let after = self.after.as_ref().map(String::as_str);
        for (key, value) in self.content.values().entries_from(after) {
            put_change(&mut self.bytes, key, Some(value));
            last_key = Some(key);
            if self.bytes.len() >= PART_BYTES {
                break;
            }
        }
        let last_key = last_key?.to_owned();
        self.after = Bound::Excluded(last_key.clone());
        Some(Part { last_key, hash: hash(&self.bytes) })
    }

    /// Returns the entries of the last part.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Receiver {
    /// Returns the entries of the next `part`, if the follower has them already.
    pub fn find(&self, part: &Part) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let after = self.after.as_ref().map(String::as_str);
        for (key, value) in self.old.values().entries_from(after) {
            if key > part.last_key.as_str() {
                break;
            }
            put_change(&mut bytes, key, Some(value));
        }
        (hash(&bytes) == part.hash).then_some(bytes)
    }

    /// Adds the next `part`, whose entries are `bytes`.
    pub fn add(&mut self, part: Part, bytes: &[u8]) -> Result<()> {
        let Some(changes) = decode_changes(bytes) else {
            let text = "the leader has sent invalid cursors or state";
            return Err(Error::new(ErrorKind::Corrupt, text));
        };
        for mut change in changes {
            self.new.apply(&mut change);
        }
        self.after = Bound::Excluded(part.last_key);
        Ok(())
    }

    /// Returns the position up to which the log has to be indexed for [`Journal::install`].
    pub fn end(&self) -> Position {
        self.place.end
    }
}

impl Journal {
    /// Begins a transfer of the map of a leader. Fails if the log cannot take its last changes.
    pub fn send(&self) -> Result<(Sender, Place)> {
        let content = self.with(|state| Ok(state.content.clone()))?;
        let place = Place { next: content.moment.next, end: self.publish()? };
        Ok((Sender { content, after: Bound::Unbounded, bytes: Vec::new() }, place))
    }

    /// Begins to receive the leader's map at this `place`.
    pub fn receive(&self, place: Place) -> Result<Receiver> {
        let old = self.with(|state| Ok(state.content.clone()))?;
        Ok(Receiver { place, old, new: Content::default(), after: Bound::Unbounded })
    }

    /// Replaces the map with one that was received completely. [`Journal::follow`] makes that
    /// durable.
    pub fn install(&self, receiver: Receiver) -> Result<()> {
        let Receiver { place, new, .. } = receiver;
        assert!(place.end <= self.engine.indexed(), "the map is never ahead of the log");
        self.with(|state| {
            state.content = new;
            state.restart(Moment { position: self.engine.log().visible().end(), next: place.next });
            state.content.set_logged(place.next);
            state.has_new_deletions = true;
            state.catch_up(&self.engine)
        })
    }
}

/// Another release of Rust may calculate other hashes. Then all parts are fetched.
fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}
