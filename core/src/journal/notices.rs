//! The journal's part in forgetting the deleted topics of a replicated store
//! (`docs/design/replication.md`).
//!
//! A *notice* is a record with the entries of deleted queues that the leader is about to forget.
//!
//! **The log has the removal of such an entry before the name begins again.** A leader logs it
//! when it forgets the queue, or takes over without it. A node that removes one by itself logs that
//! too if it leads next, and fetches a map if it follows.

use std::collections::BTreeSet;

use spanlog_engine::base::offsets::{NextOffsets, Position};
use spanlog_engine::engine::append::write_notice;
use spanlog_engine::engine::deletions::reset_queues;
use spanlog_engine::error::Result;

use crate::journal::deletions::{
    Deletions, FORGOTTEN_BEFORE, changes_between, decode_deletions, forgetting_time,
    forgotten_before,
};
#[cfg(feature = "replication")]
use crate::journal::deletions::{SLAVE_END, decode_deletion, save_deletions, slave_end};
#[cfg(feature = "replication")]
use crate::journal::format::decode_changes;
use crate::journal::format::{Change, change_bytes, put_change};
use crate::journal::map::Journal;
use crate::journal::records::max_part_bytes;

/// How far [`slave_end`] is set ahead, so that it rarely changes.
#[cfg(feature = "replication")]
const SLAVE_SEGMENTS: u64 = 64;

fn position_change(key: &str, position: Position) -> Change {
    (key.to_owned(), Some(position.get().to_be_bytes().to_vec()))
}

/// Returns the valid entries in the body of a notice.
#[cfg(feature = "replication")]
pub fn decode_notice(body: &[u8]) -> Deletions {
    let changes = decode_changes(body).unwrap_or_default();
    changes.iter().filter_map(|(key, value)| decode_deletion(key, value.as_ref()?)).collect()
}

impl Journal {
    /// Has the followers forget deleted topics without records, and waits for them like an append.
    pub fn announce_forgetting(&self, topics: &BTreeSet<String>) -> Result<()> {
        let engine = &self.engine;
        let mut ends = engine.queues().deletions();
        ends.retain(|(topic, _), _| topics.contains(topic));
        let before = self.read(forgotten_before)?.max(engine.log().start());
        self.write(&mut [position_change(FORGOTTEN_BEFORE, before)])?;
        // A follower obeys a notice at once, so no failover may undo the end of their ids.
        self.replicate()?;
        let max_bytes = max_part_bytes(engine);
        let mut body = Vec::new();
        for (key, value) in changes_between(&Deletions::new(), &ends) {
            let value = value.expect("no entry is removed");
            if body.len() + change_bytes(&key, &value) > max_bytes {
                write_notice(engine, &body)?;
                body.clear();
            }
            put_change(&mut body, &key, Some(&value));
        }
        write_notice(engine, &body)?;
        self.replicate()
    }

    /// Like [`Journal::make_durable`], and also sends the log to followers that it does not wait
    /// for.
    fn replicate(&self) -> Result<()> {
        self.publish()?;
        self.make_durable()
    }

    /// Like [`reset_queues`], and lowers their deletions in the map to offset 0. The entries stay,
    /// because other nodes may have them: if this one leads, it has to log their removal.
    pub fn reset_queues(&self, offsets: &NextOffsets) -> Result<()> {
        let engine = &self.engine;
        if !self.is_usable() {
            return reset_queues(engine, offsets);
        }
        self.with(|state| {
            let mut listed = decode_deletions(state.content.values());
            listed.retain(|name, _| offsets.contains_key(name));
            let emptied = listed.keys().map(|name| (name.clone(), 0)).collect();
            let mut changes = changes_between(&listed, &emptied);
            changes.push(forgetting_time(engine));
            state.write(engine, &mut changes, true)
        })?;
        self.flush()?;
        // With the lock, because other threads apply deletions.
        self.with(|_| reset_queues(engine, offsets))
    }

    /// Removes all deletions if the log has skipped changes, in which their names may have begun
    /// again. A transfer of the leader's map follows. Requires: the log is empty.
    #[cfg(feature = "replication")]
    pub fn drop_outdated_deletions(&self) -> Result<()> {
        let engine = &self.engine;
        if !self.is_usable() {
            return Ok(());
        }
        self.follow()?;
        if !self.with(|state| Ok(state.is_incomplete()))? {
            return Ok(());
        }
        self.with(|state| {
            let listed = decode_deletions(state.content.values());
            state.write(engine, &mut changes_between(&listed, &Deletions::new()), true)?;
            save_deletions(engine, Deletions::new())
        })?;
        self.flush()
    }

    /// Raises [`slave_end`] above `end`, and returns it.
    #[cfg(feature = "replication")]
    pub fn raise_slave_end(&self, end: Position) -> Result<Position> {
        let engine = &self.engine;
        self.with(|state| {
            if slave_end(state.content.values()) <= end {
                self.check_leading()?;
                let ahead = end + SLAVE_SEGMENTS * engine.options().segment_size;
                state.write(engine, &mut [position_change(SLAVE_END, ahead)], true)?;
            }
            Ok(slave_end(state.content.values()))
        })
    }
}
