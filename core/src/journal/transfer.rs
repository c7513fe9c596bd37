//! Brings the map of a node up to that of another one, usually its leader, outside the log.
//!
//! The leader splits a copy of its map into parts, and names each by its last key and a hash. The
//! follower fetches only those that differ from its own entries. It then applies the records of
//! changes that follow the copy, as recovery does with the file.

use std::hash::{DefaultHasher, Hasher};
use std::mem;
use std::ops::{Bound, RangeBounds};

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::engine::changes::JOURNAL_TOPIC;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::journal::content::Content;
use crate::journal::format::{Moment, decode_changes, put_change};
use crate::journal::map::Journal;
use crate::journal::state::State;

/// A part ends with the entry that reaches this length.
const PART_BYTES: usize = 256 << 10;

/// Which records of changes a copy of the map reflects.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct MapVersion {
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
    version: MapVersion,
    /// The map of the follower when the transfer began.
    old: Content,
    new: Content,
    /// The key after which the next part begins.
    after: Bound<String>,
}

impl MapVersion {
    pub fn end(self) -> Position {
        self.end
    }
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
        let after = self.after.as_ref();
        let is_next = (after, Bound::Unbounded).contains(&part.last_key);
        let Some(changes) = decode_changes(bytes).filter(|_| is_next) else {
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
        self.version.end
    }
}

impl Journal {
    /// Begins a transfer of the map. Fails if the log cannot take its last changes.
    pub fn send(&self) -> Result<(Sender, MapVersion)> {
        let content = self.with(|state| Ok(state.content.clone()))?;
        // A map that was loaded may already reflect records that are not visible again yet.
        let end =
            if content.has_unlogged() { self.publish()? } else { self.engine.log().appended() };
        let version = MapVersion { next: content.moment.next, end };
        Ok((Sender { content, after: Bound::Unbounded, bytes: Vec::new() }, version))
    }

    /// Begins to receive this `version` of a map. Returns `None` if it is so old that the records
    /// of the next changes are deleted.
    pub fn receive(&self, version: MapVersion) -> Result<Option<Receiver>> {
        let queue = self.engine.queues().find(JOURNAL_TOPIC, 0);
        if queue.is_some_and(|queue| version.next < queue.bounds().min.get()) {
            return Ok(None);
        }
        let old = self.with(|state| Ok(state.content.clone()))?;
        Ok(Some(Receiver { version, old, new: Content::default(), after: Bound::Unbounded }))
    }

    /// Replaces the map with one that was received completely, if the log has all later changes.
    /// [`Journal::follow`] makes that durable.
    pub fn install(&self, receiver: Receiver) -> Result<()> {
        let Receiver { version, mut new, .. } = receiver;
        assert!(version.end <= self.engine.indexed(), "the map is never ahead of the log");
        new.moment = Moment { position: self.engine.log().visible().end(), next: version.next };
        self.with(|state| {
            let old = replace_map(state, new);
            let outcome = state.catch_up(&self.engine);
            if outcome.is_err() || state.is_incomplete() {
                // It may be the only one that has some changes.
                replace_map(state, old);
            }
            outcome
        })
    }
}

/// Continues with a map that has no changes for the log, and returns the previous one.
fn replace_map(state: &mut State, content: Content) -> Content {
    let moment = content.moment;
    let previous = mem::replace(&mut state.content, content);
    state.restart(moment);
    state.content.set_logged(moment.next);
    state.has_new_deletions = true;
    previous
}

/// Another release of Rust may calculate other hashes. Then all parts are fetched.
fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}
