//! The state of the host: values by key, in a journal that retention does not touch.

use std::path::PathBuf;
use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::layout::{STATE, private_dir, with_remedy};

use crate::journal::{Journal, Values};

/// Maximum length of a key, in bytes.
const MAX_KEY_BYTES: usize = 1024;

/// Maximum total length of the entries. The file can be eight times as long, and is read into
/// memory as a whole.
const MAX_STATE_BYTES: usize = 8 << 20;

/// The state of a store that is open for writing.
#[derive(Debug, Default)]
pub struct HostState {
    /// Opened on first use.
    journal: Option<Arc<Journal>>,
    /// Total length of the entries.
    bytes: usize,
    is_changed: bool,
}

impl HostState {
    fn journal(&mut self, engine: &Engine) -> Result<Arc<Journal>> {
        if let Some(journal) = &self.journal {
            return Ok(Arc::clone(journal));
        }
        let journal =
            Journal::open(Arc::clone(&engine.disk), &path(engine)).map_err(with_remedy)?;
        self.bytes = journal.with_values(|values| {
            values.iter().map(|(key, value)| entry_bytes(key, Some(value))).sum()
        });
        Ok(Arc::clone(self.journal.insert(Arc::new(journal))))
    }

    /// Calls `visit` with the current values.
    pub fn read<T>(&mut self, engine: &Engine, visit: impl FnOnce(&Values) -> T) -> Result<T> {
        engine.check_open()?;
        if engine.options.read_only {
            let values = Journal::read(engine.disk.as_ref(), &path(engine));
            Ok(visit(&values.map_err(with_remedy)?))
        } else {
            Ok(self.journal(engine)?.with_values(visit))
        }
    }

    /// Sets or removes a value. Returns the journal, which the caller flushes without the lock of
    /// the state, so that concurrent callers share a flush.
    pub fn set(&mut self, engine: &Engine, key: &str, new: Option<&[u8]>) -> Result<Arc<Journal>> {
        engine.check_writable()?;
        check_key(key)?;
        let journal = self.journal(engine)?;
        let old = journal.with_values(|all| entry_bytes(key, all.get(key).map(Vec::as_slice)));
        assert!(old <= self.bytes, "the total includes every entry");
        let bytes = self.bytes - old + entry_bytes(key, new);
        if bytes > MAX_STATE_BYTES.max(self.bytes) {
            let error = Error::new(ErrorKind::TooLarge, "the state would be too large");
            let error = error.at(&path(engine)).with_offset(bytes as u64);
            return Err(error.with_limit(MAX_STATE_BYTES as u64));
        }
        if !self.is_changed {
            // The process that created the file may have been killed before its name was durable.
            engine.disk.sync_dir(&private_dir(&engine.root))?;
        }
        journal.write(vec![(key.to_owned(), new.map(<[u8]>::to_vec))])?;
        self.bytes = bytes;
        self.is_changed = true;
        Ok(journal)
    }

    /// Replaces all values, atomically and durably.
    pub fn replace(&mut self, engine: &Engine, values: Values) -> Result<()> {
        engine.check_writable()?;
        if self.read(engine, |old| *old == values)? {
            return Ok(());
        }
        self.close(engine)?;
        Journal::replace(engine.disk.as_ref(), &path(engine), values)
    }

    /// Closes the journal. Both of its halves then contain the last values, even if only an earlier
    /// process, which crashed, has used it.
    pub fn close(&mut self, engine: &Engine) -> Result<()> {
        let journal = self.journal(engine)?;
        // A change that starts a half is not in the other one. A further frame has it copied there.
        let is_changed = std::mem::take(self).is_changed;
        let written = if is_changed { journal.write(Vec::new()) } else { Ok(()) };
        written.and(journal.close())
    }
}

fn path(engine: &Engine) -> PathBuf {
    private_dir(&engine.root).join(STATE)
}

/// Returns the length of an entry in the journal, or 0 if there is no value.
fn entry_bytes(key: &str, value: Option<&[u8]>) -> usize {
    value.map_or(0, |value| 6 + key.len() + value.len())
}

fn check_key(key: &str) -> Result<()> {
    if (1..=MAX_KEY_BYTES).contains(&key.len()) && !key.contains('\0') {
        return Ok(());
    }
    let len = key.len();
    let text = format!("invalid key of {len} bytes, expected 1 to {MAX_KEY_BYTES} without NUL");
    Err(Error::new(ErrorKind::Invalid, text).with_limit(MAX_KEY_BYTES as u64))
}
