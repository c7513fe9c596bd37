//! [`StateUpdate`], an atomic change of the host's state, and its limits.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::encoding::Bytes;

/// Maximum length of a key, in bytes.
const MAX_KEY_BYTES: usize = 1024;

/// Maximum length of a value, in bytes.
const MAX_VALUE_BYTES: usize = 8 << 20;

/// Maximum length of the keys and values of an update, including the expected ones.
const MAX_UPDATE_BYTES: usize = 32 << 20;

/// What each key adds to the length of an update. This limits their number.
const KEY_OVERHEAD_BYTES: usize = 32;

/// Keys, each with a value or without one.
type Entries<'a> = Vec<(&'a str, Option<Bytes<'a>>)>;

/// Changes of the state that are made together, if all expectations hold. See
/// [`Store::update_state`](crate::Store::update_state).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[must_use]
pub struct StateUpdate<'a> {
    #[serde(borrow)]
    pub(super) expected: Entries<'a>,
    #[serde(borrow)]
    pub(super) changes: Entries<'a>,
    pub(super) ttl: Option<Duration>,
    pub(crate) is_durable: bool,
}

impl<'a> StateUpdate<'a> {
    /// Returns an update that expects nothing and changes nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a value, or removes it with `None`. Of several changes of a key, the last one counts.
    pub fn set(mut self, key: &'a str, value: Option<&'a [u8]>) -> Self {
        self.changes.push((key, value.map(Bytes)));
        self
    }

    /// Requires that a key has this value, or with `None` that it does not exist.
    pub fn expect(mut self, key: &'a str, value: Option<&'a [u8]>) -> Self {
        self.expected.push((key, value.map(Bytes)));
        self
    }

    /// Lets all values that this update sets expire after a time, which must not be zero. By
    /// default they never expire, even if the values that they replace would have.
    pub fn ttl(self, ttl: impl Into<Option<Duration>>) -> Self {
        Self { ttl: ttl.into(), ..self }
    }

    /// Whether the call waits until the changes and all earlier appends survive a power failure.
    /// By default, it waits only if an append would.
    pub fn durable(self, is_durable: bool) -> Self {
        Self { is_durable, ..self }
    }

    pub(crate) fn only_removes(&self) -> bool {
        self.changes.iter().all(|(_, value)| value.is_none())
    }

    /// Checks the keys, the values and the time to live.
    pub(crate) fn validate(&self) -> Result<()> {
        if self.ttl.is_some_and(|ttl| ttl.is_zero()) {
            let text = "the time to live is 0, expected a positive time or none";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let mut total_bytes = 0;
        for (key, value) in self.expected.iter().chain(&self.changes) {
            let value_bytes = value.map_or(0, |value| value.0.len());
            check_key(key)?;
            check_length("value", value_bytes, MAX_VALUE_BYTES)?;
            total_bytes += KEY_OVERHEAD_BYTES + key.len() + value_bytes;
        }
        check_length("update", total_bytes, MAX_UPDATE_BYTES)
    }
}

fn check_key(key: &str) -> Result<()> {
    if (1..=MAX_KEY_BYTES).contains(&key.len()) && !key.contains('\0') {
        return Ok(());
    }
    let len = key.len();
    let text = format!("invalid key of {len} bytes, expected 1 to {MAX_KEY_BYTES} without NUL");
    Err(Error::new(ErrorKind::Invalid, text).with_limit(MAX_KEY_BYTES as u64))
}

fn check_length(noun: &str, bytes: usize, limit: usize) -> Result<()> {
    if bytes <= limit {
        return Ok(());
    }
    let text = format!("the {noun} has {bytes} bytes, expected at most {limit}");
    Err(Error::new(ErrorKind::TooLarge, text).with_limit(limit as u64))
}
