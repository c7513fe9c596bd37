//! The log as raw bytes, for programs that replicate it themselves.

use std::path::Path;
use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::{Clock, Disk, OsDisk};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::recovery::Rewind;

use crate::ipc::MAX_RESULT_BYTES;
use crate::options::Options;
use crate::store::{LocalStore, Store};

impl Store {
    /// Appends bytes that [`Store::read_log`] returned for `position` in another store with the
    /// same segment length. Returns the new end of the log.
    ///
    /// `position` must be the end of the log. A record that is cut waits in memory, and the next
    /// call may then continue after it. A new store also accepts the start of any segment, where
    /// its log then begins. Nothing else may append at the same time, so open the store with the
    /// option `deliver` off.
    ///
    /// ```
    /// use spanlog::{Message, Options, Position, Store};
    /// let dir = tempfile::tempdir().unwrap();
    /// let original = Store::open(dir.path().join("a"), Options::new())?;
    /// let receipt = original.append(&Message::new("orders", 0, b"tea"))?;
    ///
    /// let copy = Store::open(dir.path().join("b"), Options::new().deliver(false))?;
    /// let bytes = original.read_log(Position::ZERO, 1 << 20)?;
    /// assert_eq!(copy.append_log(Position::ZERO, &bytes[..10])?, Position::ZERO);
    /// assert_eq!(copy.append_log(Position::new(10), &bytes[10..])?, receipt.end);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    ///
    /// # Errors
    /// - `Invalid`: the bytes do not continue the log, whose end is the error's limit; the segment
    ///   lengths differ; or the store is read-only, shared, or a node of a replication group.
    /// - `Corrupt`: a record is invalid, or was written for another position.
    /// - `Full`, `Offline`, `Io`, `Poisoned`, `Closed`: as [`Store::append`].
    ///
    /// The whole records before the failure were appended. Continue at the end of the log.
    pub fn append_log(&self, position: Position, bytes: &[u8]) -> Result<Position> {
        if self.options().shared {
            let text = "cannot append raw bytes to a shared store";
            return Err(Error::new(ErrorKind::Invalid, text).at(self.root()));
        }
        self.local()?.node.append_log(position, bytes)
    }

    /// Truncates the log of the closed store at `root`, so that it ends at `position`. A record
    /// must begin there. The removed records are saved in `.spanlog/saved` first.
    ///
    /// Their positions and queue offsets will be assigned again, and cursors move back. Requires:
    /// no batch holds one of these records, and no process reads the store. The indexes are
    /// rebuilt, which reads the whole log. After an interruption, call this again.
    ///
    /// # Errors
    /// `Invalid` if no record begins at `position`; otherwise as [`Store::open`].
    pub fn truncate_to(
        root: impl AsRef<Path>,
        options: &Options,
        position: Position,
    ) -> Result<()> {
        Self::truncate_on(Arc::new(OsDisk::new()), root, options, position)
    }

    /// Like [`Store::truncate_to`], with the given disk in place of the operating system's.
    ///
    /// # Errors
    /// As [`Store::truncate_to`].
    pub fn truncate_on(
        disk: Arc<dyn Disk>,
        root: impl AsRef<Path>,
        options: &Options,
        position: Position,
    ) -> Result<()> {
        let options = options.clone().create(false).read_only(false).deliver(false);
        // Without them, the role of the store stays as it is.
        let options = options.peer_listen(None).peers(Vec::new()).master(None).min_followers(0);
        let (clock, rewind) = (Arc::new(Clock::system()), Some(Rewind::Truncate(position)));
        LocalStore::recover(&disk, &clock, root.as_ref(), &options, rewind)?.close()
    }
}

impl LocalStore {
    pub(crate) fn read_log(&self, position: Position, max_bytes: usize) -> Result<Vec<u8>> {
        self.engine.check_open()?;
        let end = position.get().saturating_add((max_bytes as u64).min(MAX_RESULT_BYTES));
        self.with_refresh(|| self.engine.log.read_raw(position..Position::new(end)))
    }
}
