//! Promotion, the report on replication, and the log as raw bytes.

use pyo3::prelude::*;
use spanlog::Position;

use crate::new_message::Body;
use crate::store::Store;
use crate::{arguments, reports};

#[pymethods]
impl Store {
    /// Makes the store the leader of its group, and returns when it accepts appends.
    ///
    /// It first copies what its peers have more. Each unreachable peer takes `peer_timeout`. After
    /// an error the group may have no leader until a promotion succeeds.
    ///
    /// Args:
    ///     force: Whether to succeed although too many peers are unreachable. Acknowledged messages
    ///         can then be lost, and an old leader can continue. Default: False.
    ///
    /// Raises:
    ///     OfflineError: More than `min_followers` nodes are unreachable or have an incomplete log.
    ///         The first promotion of a group needs all nodes.
    ///     NotLeaderError: Another node is being promoted.
    ///     InvalidError: The log has diverged from the most advanced one, or is read-only.
    ///     GoneError: The log ends before the most advanced one begins.
    ///     StorageError, FullError, PoisonedError: As for append, or a connection failed.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (*, force=false))]
    fn promote(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::force)] force: bool,
    ) -> PyResult<()> {
        self.detached(py, |store| store.promote(force))
    }

    /// Returns the role of the store and the progress of replication.
    ///
    /// Returns:
    ///     Replication. A store without replication is a leader without followers.
    ///
    /// Raises:
    ///     ClosedError: The store was closed.
    fn replication<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        reports::report(py, &self.detached(py, spanlog::Store::replication)?)
    }

    /// Returns a part of the log as it is in its files, without verifying checksums.
    ///
    /// Args:
    ///     position: Position of the first byte.
    ///     max_bytes: Maximum number of bytes. Default: 1 MiB.
    ///
    /// Returns:
    ///     bytes, which are cut anywhere and end with their segment at the latest. They are empty
    ///     at the end of the log.
    ///
    /// Raises:
    ///     GoneError: The position is below the start of the log.
    ///     InvalidError: The position is past the end of the log.
    ///     OfflineError, StorageError: The segment cannot be read.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (position, *, max_bytes=1048576))]
    fn read_log(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::position)] position: u64,
        #[pyo3(from_py_with = arguments::max_bytes)] max_bytes: usize,
    ) -> PyResult<Vec<u8>> {
        self.detached(py, |store| store.read_log(Position::new(position), max_bytes))
    }

    /// Appends bytes that read_log returned in another store with the same segment length.
    ///
    /// A record that is cut waits in memory, and the next call may then continue after it. Nothing
    /// else may append at the same time, so open the store with deliver=False. After an error, the
    /// whole records before the failure are in the log.
    ///
    /// Args:
    ///     position: The end of the log, or in a new store the start of any segment.
    ///     data: The bytes at this position.
    ///
    /// Returns:
    ///     The new end of the log.
    ///
    /// Raises:
    ///     InvalidError: The bytes do not continue the log, whose end is the error's limit; the
    ///         segment lengths differ; or the store is read-only, shared or in a replication group.
    ///     CorruptError: A record is invalid, or was written for another position.
    ///     SpanlogError: Any error of append.
    fn append_log(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::position)] position: u64,
        data: &Bound<'_, PyAny>,
    ) -> PyResult<u64> {
        let (position, data) = (Position::new(position), Body::new("data", data)?);
        self.detached(py, |store| store.append_log(position, &data)).map(Position::get)
    }
}
