//! The host's state as keys of the journal. Uses no disk, clock or lock.
//!
//! | key, after [`TABLE`] | value |
//! |---|---|
//! | `v/KEY` | i64 time of expiry, or `i64::MAX`; then the host's value |
//! | `c/CALLER` | i64 time of expiry; u64 number of the caller's last update: see [`Call`] |
//! | `x/TIME/v/KEY`, `x/TIME/c/CALLER` | empty: an index of the two others by time of expiry |
//!
//! The index is saved with the entries, so nothing is rebuilt after a restart or a promotion.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included};

use serde::{Deserialize, Serialize};
use spanlog_engine::base::bytes::read_i64;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::host::update::StateUpdate;
use crate::journal::{Change, TABLE, Values};

/// The time of expiry of an entry that has none.
const NEVER: i64 = i64::MAX;

/// Length of the time before each value, in bytes.
const TIME_BYTES: usize = 8;

/// Limits of the work that a scan does while it holds the lock of the journal.
const PAGE_ENTRIES: usize = 10_000;
const PAGE_BYTES: usize = 16 << 20;

/// Maximum number of expired entries that one step removes.
const STEP_ENTRIES: usize = 1000;

/// Minimum time for which the number of a [`Call`] is kept, in milliseconds.
const CALL_LIFETIME_MS: i64 = 10 * 60 * 1000;

/// An entry of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateEntry {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Vec<u8>,
    /// When the entry expires, in milliseconds since 1970.
    pub expires_ms: Option<i64>,
}

/// A part of a scan.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Page {
    pub entries: Vec<StateEntry>,
    /// The key after which the scan continues, if it has not reached the end.
    pub after: Option<String>,
}

/// Identifies an update from a client of a shared store. Its number is saved atomically with the
/// changes, so that the next owner knows whether they were made.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Call {
    /// A random number. A caller makes one call at a time, so only its last one is kept.
    pub caller: u64,
    pub number: u64,
    pub sent_ms: i64,
    /// An earlier owner may have executed the call.
    pub is_repeated: bool,
}

impl Call {
    fn name(self) -> String {
        format!("c/{:016x}", self.caller)
    }

    /// Returns true if an earlier owner has made the changes.
    fn was_applied(self, values: &Values, now_ms: i64) -> Result<bool> {
        if !self.is_repeated {
            return Ok(false);
        }
        if find(values, &self.name()).is_some_and(|(_, last)| last == self.number.to_be_bytes()) {
            return Ok(true);
        }
        if now_ms.saturating_sub(self.sent_ms) >= CALL_LIFETIME_MS {
            let text = "the owner ended during an update of the state, which may have been made";
            return Err(Error::new(ErrorKind::Unresponsive, text));
        }
        Ok(false)
    }
}

/// Returns the value of a key, unless it has expired.
pub fn get<'a>(values: &'a Values, key: &str, now_ms: i64) -> Option<&'a [u8]> {
    let (expires_ms, value) = find(values, &format!("v/{key}"))?;
    (expires_ms > now_ms).then_some(value)
}

/// Returns the first entries after the key `after` whose keys start with `prefix`.
pub fn scan(
    values: &Values,
    prefix: &str,
    after: Option<&str>,
    max_entries: usize,
    now_ms: i64,
) -> Page {
    let first = match after {
        Some(after) if after >= prefix => Excluded(after),
        _ => Included(prefix),
    };
    let mut page = Page::default();
    let mut bytes = 0;
    let matches = section(values, "v/", first).take_while(|(key, _)| key.starts_with(prefix));
    for (visited, (key, stored)) in (1..).zip(matches) {
        if page.entries.len() == max_entries {
            break;
        }
        if let Some((time, value)) = decode(stored).filter(|(time, _)| *time > now_ms) {
            let expires_ms = (time != NEVER).then_some(time);
            page.entries.push(StateEntry { key: key.to_owned(), value: value.into(), expires_ms });
            bytes += key.len() + value.len();
        }
        if visited == PAGE_ENTRIES || bytes >= PAGE_BYTES {
            page.after = Some(key.to_owned());
            break;
        }
    }
    page
}

/// Returns the changes of the journal for an update, or `None` if an expectation does not hold.
pub fn apply(
    values: &Values,
    update: &StateUpdate<'_>,
    call: Option<Call>,
    now_ms: i64,
) -> Result<Option<Vec<Change>>> {
    if call.map_or(Ok(false), |call| call.was_applied(values, now_ms))? {
        return Ok(Some(Vec::new()));
    }
    let mut expected = update.expected.iter();
    if expected.any(|(key, value)| get(values, key, now_ms) != value.map(|value| value.0)) {
        return Ok(None);
    }
    let expires_ms = update.ttl.map_or(NEVER, |ttl| {
        let ttl_ms = i64::try_from(ttl.as_nanos().div_ceil(1_000_000));
        ttl_ms.map_or(NEVER, |ttl_ms| now_ms.saturating_add(ttl_ms))
    });
    let last_values: BTreeMap<_, _> = update.changes.iter().copied().collect();
    let mut changes = Vec::new();
    for (key, value) in last_values {
        let new = value.map(|value| (expires_ms, value.0));
        replace(values, &format!("v/{key}"), new, &mut changes);
    }
    if let Some(call) = call {
        // Rounded, so that most calls do not change the index.
        let expires_ms = (now_ms / CALL_LIFETIME_MS + 2).saturating_mul(CALL_LIFETIME_MS);
        replace(values, &call.name(), Some((expires_ms, &call.number.to_be_bytes())), &mut changes);
    }
    Ok(Some(changes))
}

/// Returns the changes that remove some of the expired entries, or none if there are none.
pub fn remove_expired(values: &Values, now_ms: i64) -> Vec<Change> {
    let end = format!("{:016x}", now_ms.saturating_add(1).max(0));
    let due = section(values, "x/", Included("")).take_while(|(key, _)| **key < *end);
    let mut changes = Vec::new();
    for (key, _) in due.take(STEP_ENTRIES) {
        changes.push((format!("{TABLE}x/{key}"), None));
        // The file is untrusted, so the index alone removes no entry.
        if let Some((_, name)) = key.split_once('/')
            && find(values, name).is_some_and(|(time, _)| time <= now_ms)
        {
            changes.push((format!("{TABLE}{name}"), None));
        }
    }
    changes
}

/// Adds the changes that give an entry a new time of expiry and a new value, or remove it.
fn replace(values: &Values, name: &str, new: Option<(i64, &[u8])>, changes: &mut Vec<Change>) {
    let old = find(values, name);
    let old_ms = old.map_or(NEVER, |(time, _)| time);
    let new_ms = new.map_or(NEVER, |(time, _)| time);
    let index_key = |time: i64| format!("{TABLE}x/{:016x}/{name}", time.max(0));
    if old_ms != new_ms && old_ms != NEVER {
        changes.push((index_key(old_ms), None));
    }
    if old_ms != new_ms && new_ms != NEVER {
        changes.push((index_key(new_ms), Some(Vec::new())));
    }
    if old != new {
        let stored = new.map(|(time, value)| [&time.to_be_bytes(), value].concat());
        changes.push((format!("{TABLE}{name}"), stored));
    }
}

/// Returns the time of expiry and the value of an entry.
fn find<'a>(values: &'a Values, name: &str) -> Option<(i64, &'a [u8])> {
    decode(values.get(&format!("{TABLE}{name}"))?)
}

fn decode(stored: &[u8]) -> Option<(i64, &[u8])> {
    Some((read_i64(stored, 0)?, &stored[TIME_BYTES..]))
}

/// Returns the entries whose names start with `kind`, from `first` on. Their keys lack the prefix.
fn section<'a>(
    values: &'a Values,
    kind: &str,
    first: Bound<&str>,
) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
    let prefix = format!("{TABLE}{kind}");
    let first = first.map(|key| format!("{prefix}{key}"));
    let rest = values.entries_from(first.as_ref().map(String::as_str));
    rest.map_while(move |(key, value)| Some((key.strip_prefix(&prefix)?, value)))
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
