//! The Python class `Store`: opening, waiting, maintenance and closing.

use std::path::PathBuf;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use spanlog::embedding::{Next, Task};
use spanlog::{Options, Position, QueueOffset};

use crate::calls::call;
use crate::errors::into_exception;
use crate::handle::Handle;
use crate::options::{parse_directories, set_options};
use crate::verification::run_verification;
use crate::watch::{Watch, wait_interruptibly};
use crate::{arguments, reports};

/// A log of messages with topics, cursors and retention, on one or more disks.
///
/// Store(root) opens the store at `root`, or creates it. A store that was not closed cleanly is
/// recovered first. A with statement closes it at the end of the block. All methods may be called
/// from any thread at the same time.
///
/// Most options are saved with the store. One that is None stays as it is saved, or has its default
/// in a new store. One that is given is changed as by Store.configure.
///
/// Args:
///     root: Root directory of the store, a path.
///     directories: Directories for segment files, a list of paths or Directory objects. An
///         existing store uses its saved ones, and warns of others. Default: `commitlog` in the
///         root of a new store.
// Generated from Options::LIST (documentation):
///     placement: How the directory of each new segment is chosen: `rocketmq` (round-robin),
///         `free-space` (in proportion to free space) or `hash` (rendezvous hashing). Default: as
///         saved, or "rocketmq".
///     redundancy: How messages are protected against the loss of a disk: `none`, `mirror` (each
///         durable message is on two disks, which takes twice the space) or `parity` (which also
///         survives any one disk, for a tenth more space on twelve). Existing segments follow in
///         the background. Default: as saved, or "none".
///     segment_size: Length of the segment files of a new store; an existing store keeps its
///         length. 0 selects it by the size of the smallest disk: from 8 MiB to RocketMQ's 1 GiB,
///         which disks of 32 GiB and more get. It selects at most a sixteenth of the `capacity`.
///         Default: "0B"; range: "4KiB" to "2147483647".
///     key_index: Whether to maintain an index of message keys in RocketMQ's format; without it, a
///         search by key reads the whole log. Default: as saved, or True.
///     durability: When appended records are flushed to disk: `group` (before an append returns;
///         concurrent appends share a flush) or `async` (later: every 500 ms or 16 MiB, as in
///         RocketMQ, or with other limits as in `async=50ms,1MiB`). Default: as saved, or "async".
///     capacity: Maximum space for the files of the store; 0 selects no limit. With a capacity, the
///         thresholds apply to it instead of the disks: a disk then counts only when it is nearly
///         out of space, and causes unexpired messages to be deleted only if the indexes fill it.
///         It can be lowered at any time, down to 4 MiB. Default: as saved, or "0B".
///     thresholds: Usage thresholds of the capacity, or without one, of the disks of the root and
///         of directories without their own: expired segments are deleted above `clean`, other
///         segments above `force`, and appends are refused above `refuse`. Each is a used ratio, or
///         free space as in `refuse:2GiB`. Default: as saved, or "clean:75%,force:85%,refuse:90%".
///     clean_on: Whether `any` disk or `all` disks must be above `clean` for expired segments to be
///         deleted outside `delete_hours`. Default: as saved, or "any".
///     force_on: Whether `any` writable disk or `all` of them must be above `force` for segments to
///         be deleted before they expire. Default: as saved, or "all".
///     refuse_on: Whether `any` writable disk or `all` of them must be above `refuse` for appends
///         to be refused. Default: as saved, or "all".
///     refuse_reads: Whether reads fail with the error `full` too while appends are refused because
///         of `refuse`; only cursors with a hold continue, because cleaning waits for them.
///         Default: as saved, or False.
///     retention: Time for which a segment is kept after its last record was stored. With math.inf,
///         only `trim` and the retention of topics delete segments, and appends are refused once
///         the disks are full. In seconds. Default: as saved, or 259200.
///     delete_hours: Hours of the day, in local time, during which expired segments are deleted
///         even if no disk is above `clean`: from 0 to 23 and separated by semicolons, as in
///         `4;16`, or `never`. Default: as saved, or "4".
///     forced_clean: Whether segments may be deleted before they expire when disks are above
///         `force`; if not, appends are refused once the disks are full. Default: as saved, or
///         True.
///     id_window: Time for which the id of a message is remembered, so that an append with the same
///         topic and id stores nothing. In seconds. Default: as saved, or 600; range: 1 to
///         31536000.
///     cold_after: Age at which a segment moves to a directory with the role `cold`, if there is
///         one. In seconds. Default: as saved, or 86400.
///     move_rate: Maximum number of bytes per second that are copied to move segments between
///         directories, or to rebuild their redundancy; 0 selects no limit. Default: as saved, or
///         "100MiB".
///     scrub_interval: Time in which the store reads its whole log from the disks once, to find
///         damage and to repair the indexes; 0 or math.inf turns that off. In seconds. Default: as
///         saved, or 2592000.
///     record_checksum: Whether each record contains a checksum of the whole record, in addition to
///         that of the body. Default: as saved, or True.
///     compression: How the bodies of new messages are compressed: `none`, `lz4` (faster) or `zlib`
///         (smaller). Readers get the original body. Bodies of less than 256 bytes, and those that
///         shrink by less than an eighth, are stored as they are. Default: as saved, or "none".
///     max_body: Maximum length of a message body; a record must also fit into one segment.
///         Default: as saved, or "4MiB"; range: "1B" to "2147483647".
///     store_host: IP address and port stored in every record and message id as those of the
///         broker. Default: as saved, or "127.0.0.1:10911".
///     on_damage: How to handle corrupt records before the end of the log: `refuse` (fail), `skip`
///         (continue after them) or `truncate` (delete everything after them). Default: "refuse".
///     allow_offline: Whether the store opens whatever directories or segments are missing, even if
///         it cannot append then. Without it, a store opens if it can continue without the missing
///         directories. Reads of their messages fail with the error `offline`. Default: False.
///     adopt: Whether to take over the segment directories if the store's registry is missing or
///         corrupt, or if the store is a copy whose original still uses them. The given directories
///         are added, and get the given roles. A new root gets the options of the old one from
///         them. Default: False.
///     read_only: Whether to open the store read-only, even while another process writes to it;
///         nothing on disk changes, and `create` is ignored. Default: False.
///     create: Whether to create the store if it does not exist. Default: True.
///     background: Whether the store runs its background tasks in threads of its own; otherwise the
///         caller runs them by calling `run`. Default: True.
///     delay_levels: The delays of the levels with which a RocketMQ broker has stored messages,
///         starting with level 1: its `messageDelayLevel`. Default: as saved, or "1s 5s 10s 30s 1m
///         2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h".
///     shared: Whether several processes may have the store open for writing, so that the command
///         `spanlog` works beside a program. One of them serves the others, and another one takes
///         over when it ends. Default: as saved, or False.
///     owner_timeout: Time after which a call fails with the error `unresponsive` if the owner of a
///         shared store has not answered. In seconds. Default: 20; range: 0.1 to 86400.
///     deliver: Whether delayed messages are delivered when they are due; otherwise they stay
///         parked, and retention keeps the log from the first parked message on. Default: True.
///     test_clock: Whether `advance_clock` is allowed, with which tests skip delays. Default:
///         False.
///     group: Name of the replication group of which the store is a member. It refuses appends
///         until the group makes it the leader. `spanlog serve --etcd` connects it with the group.
///         Default: "none".
///     leader: Address of a leader without a group, which the store follows until it is promoted.
///         Default: "none".
///     master: Address of the HA port of a RocketMQ master, which the store follows until it is
///         promoted. Default: "none".
///     min_followers: Number of followers that must have a message before its append returns; more
///         than 0 implies group durability. Default: 0; range: 0 to 64.
///     replication_timeout: Time after which an append that waits for followers fails with the
///         error `unreplicated`. In seconds. Default: 10; range: 0 to 86400.
///     peer_listen: Address on which the store serves its log to followers: an IP address and a
///         port, or only a port on 127.0.0.1. Port 0 selects a free port. Default: "none".
///     peer_timeout: Time after which connecting to another node, the TLS handshake, a read or a
///         write fails. In seconds. Default: 5; range: 0.01 to 86400.
///     peer_cert: PEM file with the certificate chain of this node, valid for the host name or IP
///         address by which others reach it. With `peer_key` and `peer_ca`, it enables mutual TLS
///         between nodes. Default: "none".
///     peer_key: PEM file with the private key of `peer_cert`. Default: "none".
///     peer_ca: PEM file with the certificate authorities that sign the certificates of all nodes.
///         Default: "none".
///     peer_allow_plain: IP addresses and networks, separated by commas, that `peer_listen` serves
///         without TLS and without authentication: nodes and RocketMQ slaves. Every user there can
///         read the whole log. Default: "none".
///     queue_file_size: Length of the consume queue files of a new store, a multiple of 20 bytes
///         (the length of an index entry). A `capacity` below 12 GB reduces the default. An
///         existing store keeps its length, unless the expired entries in its files take a
///         sixteenth of its capacity. Default: "6MB"; range: "20B" to "2147483647".
///     index_slots: Number of hash slots in each key index file; changing it rebuilds the index.
///         `auto` selects that of the existing index, or 5,000,000 per GiB of segment length for a
///         new one. A small `capacity` lowers it. Default: as saved, or "auto"; range: 1 to
///         536870811.
///     index_entries: Number of entries in each key index file; changing it rebuilds the index.
///         `auto` selects that of the existing index, or 20,000,000 per GiB of segment length for a
///         new one. A small `capacity` lowers it. Default: as saved, or "auto"; range: 2 to
///         107374082.
///     zero_copy: Whether messages that are read refer to the mapped files instead of being copied.
///         Reads are faster, but a message keeps the space of its file, and the process ends with
///         `SIGBUS` if a disk fails under one. Default: False.
///     max_maps: Maximum number of files that are mapped or open at a time; Linux allows a process
///         65,530 mappings by default. Default: 1024; range: 4 to 60000.
///     prefault: Maximum number of bytes after the end of the log whose memory pages are
///         prefaulted, so that frequent appends do not wait for page faults. Default: "64MiB";
///         range: "0B" to "2147483647".
///     checkpoint_interval: Minimum time between two checkpoints; recovery after a crash starts at
///         the last one. In seconds. Default: 1; range: 0.01 to 86400.
///     checkpoint_bytes: Growth of the log that justifies the writes of a checkpoint; a quarter is
///         added for each queue with new messages. With 0, every change does; a new segment always
///         does. Default: "256KiB"; range: "0B" to "1GiB".
///     probe_interval: Time between two measurements of disk usage; near a threshold they are up to
///         ten times as frequent. In seconds. Default: as saved, or 10; range: 0.01 to 86400.
///     clean_interval: Time between the starts of two cleaning rounds while there is enough space.
///         In seconds. Default: as saved, or 10; range: 0.01 to 86400.
///     max_forced_per_round: Maximum number of segments deleted before they expire in one cleaning
///         round; if more space is needed, the next round starts at once. Default: as saved, or 10;
///         range: 1 to 4294967295.
// End of the generated lines.
///
/// Raises:
///     InvalidError: An option is out of range, a directory cannot be used, or there is no store
///         and `create` is False.
///     LockedError: Another process or another handle has the store open for writing.
///     OfflineError: A needed directory or segment is missing, and `allow_offline` is not set.
///     ForeignError: A directory belongs to another store.
///     VersionError: The store was written by a later release of spanlog.
///     CorruptError: The log is corrupt before its end, and `on_damage` is "refuse".
///     StorageError, FullError: An operation of the file system failed.
#[pyclass(frozen, module = "spanlog")]
pub struct Store {
    pub handle: Handle<spanlog::Store>,
}

impl Store {
    /// Returns the store of the core. Fails if it was closed or belongs to the parent process.
    pub fn inner(&self) -> PyResult<&spanlog::Store> {
        self.handle.get()
    }

    /// Calls the core without the interpreter lock.
    pub fn detached<T: Send>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&spanlog::Store) -> spanlog::Result<T> + Send,
    ) -> PyResult<T> {
        let store = self.inner()?;
        call(py, || work(store))
    }
}

#[pymethods]
impl Store {
    #[new]
    #[pyo3(
        signature = (root, *, directories=None, **options),
        // Generated from Options::LIST (signature):
        text_signature = "(root, *, directories=None, placement=None, redundancy=None, \
            segment_size=None, key_index=None, durability=None, capacity=None, thresholds=None, \
            clean_on=None, force_on=None, refuse_on=None, refuse_reads=None, retention=None, \
            delete_hours=None, forced_clean=None, id_window=None, cold_after=None, move_rate=None, \
            scrub_interval=None, record_checksum=None, compression=None, max_body=None, \
            store_host=None, on_damage=None, allow_offline=None, adopt=None, read_only=None, \
            create=None, background=None, delay_levels=None, shared=None, owner_timeout=None, \
            deliver=None, test_clock=None, group=None, leader=None, master=None, \
            min_followers=None, replication_timeout=None, peer_listen=None, peer_timeout=None, \
            peer_cert=None, peer_key=None, peer_ca=None, peer_allow_plain=None, \
            queue_file_size=None, index_slots=None, index_entries=None, zero_copy=None, \
            max_maps=None, prefault=None, checkpoint_interval=None, checkpoint_bytes=None, \
            probe_interval=None, clean_interval=None, max_forced_per_round=None)"
        // End of the generated lines.
    )]
    fn new(
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::root)] root: PathBuf,
        directories: Option<&Bound<'_, PyAny>>,
        options: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        crate::logging::update_level(py)?;
        let mut given = Options::new();
        set_options("Store", Options::LIST, options, |name, value| given.set(name, value))?;
        given.directories = parse_directories(directories)?;
        let store = call(py, || spanlog::Store::open(root, given))?;
        let is_shared = store.options().shared;
        crate::logging::wait_for_delivery(py);
        Ok(Self { handle: Handle::new("store", store, is_shared) })
    }

    /// Reads and compares all files of the store, while it is in use.
    ///
    /// Args:
    ///     progress: Called as progress(done, total) after each step. If it raises an
    ///         exception, the verification stops. Default: None.
    ///
    /// Returns:
    ///     A VerificationReport. Damage is reported in its findings, not as an exception.
    ///
    /// Raises:
    ///     StorageError: A directory cannot be read.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (*, progress=None))]
    fn verify<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = arguments::progress)] progress: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let store = self.inner()?;
        let verification = call(py, || spanlog::repair::Verification::of(store))?;
        run_verification(py, verification, progress)
    }

    /// Returns what opening the store found and repaired.
    ///
    /// Returns:
    ///     A Recovery.
    ///
    /// Raises:
    ///     ClosedError: The store was closed.
    fn recovery<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        reports::report(py, self.inner()?.recovery())
    }

    /// Picks up new messages and deleted segments in a store that was opened read-only while
    /// another process writes to it.
    ///
    /// Methods that wait do this by themselves.
    ///
    /// Returns:
    ///     True if there were any.
    ///
    /// Raises:
    ///     StorageError, OfflineError, CorruptError: The store's files cannot be read.
    ///     ClosedError: The store was closed.
    fn refresh(&self, py: Python<'_>) -> PyResult<bool> {
        let store = self.inner()?;
        call(py, || store.refresh())
    }

    /// Waits until a queue has a readable message at or after an offset. The queue need not exist
    /// yet.
    ///
    /// Signals are handled during the wait.
    ///
    /// Args:
    ///     topic: The topic.
    ///     queue: Number of the queue within the topic. Default: 0.
    ///     offset: The queue offset. Default: 0.
    ///     timeout: Maximum time to wait, in seconds; 0 checks without waiting. Default: None (no
    ///         limit).
    ///
    /// Returns:
    ///     True if there is a message, False if the timeout elapsed.
    ///
    /// Raises:
    ///     ValueError: The timeout is negative.
    ///     ClosedError: The store was closed, or is closed during the wait.
    #[pyo3(signature = (topic, queue=0, offset=0, *, timeout=None))]
    fn wait(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
        #[pyo3(from_py_with = arguments::offset)] offset: u64,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<bool> {
        let store = self.inner()?;
        wait_interruptibly(py, timeout, |slice| {
            store.wait(topic, queue, QueueOffset::new(offset), slice)
        })
    }

    /// Waits until the readable part of the log extends past a position. Otherwise like wait.
    ///
    /// Args:
    ///     position: Position in bytes, such as Receipt.end.
    ///     timeout: Maximum time to wait, in seconds; 0 checks without waiting. Default: None (no
    ///         limit).
    ///
    /// Returns:
    ///     True if it does, False if the timeout elapsed.
    ///
    /// Raises:
    ///     ValueError: The timeout is negative.
    ///     ClosedError: The store was closed, or is closed during the wait.
    #[pyo3(signature = (position, *, timeout=None))]
    fn wait_appended(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::position)] position: u64,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<bool> {
        let store = self.inner()?;
        wait_interruptibly(py, timeout, |slice| store.wait_appended(Position::new(position), slice))
    }

    /// Creates a watch for a queue, a topic or the end of the log.
    ///
    /// Args:
    ///     topic: The topic. Default: None (the end of the log).
    ///     queue: Number of the queue within the topic. Default: None (all queues of the topic).
    ///
    /// Returns:
    ///     A Watch.
    ///
    /// Raises:
    ///     ValueError: A queue was passed without a topic.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (topic=None, queue=None))]
    fn watch(
        &self,
        #[pyo3(from_py_with = arguments::topic)] topic: Option<&str>,
        #[pyo3(from_py_with = arguments::queue)] queue: Option<u32>,
    ) -> PyResult<Watch> {
        if topic.is_none() && queue.is_some() {
            return Err(PyValueError::new_err("queue requires a topic"));
        }
        let watch = self.handle.call_briefly(|store| match topic {
            Some(topic) => store.watch(topic, queue),
            None => store.watch_appended(),
        })?;
        Ok(Watch::new(watch))
    }

    /// Runs one step of background work, in a store opened with background=False.
    ///
    /// Args:
    ///     task: "flush", "index", "checkpoint", "probe" (measure disk usage), "clean", "deliver"
    ///         (delayed messages), "prepare" (preallocate the next segment), "move" (segments
    ///         between directories) or "scrub" (find damage).
    ///
    /// Returns:
    ///     True if there is more to do.
    ///
    /// Raises:
    ///     ValueError: The task is unknown.
    ///     InvalidError: The store has background threads or was opened read-only.
    ///     SpanlogError: Any error of the step, which may be run again.
    ///     ClosedError: The store was closed.
    fn run(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::task)] task: &str,
    ) -> PyResult<bool> {
        let store = self.inner()?;
        let task: Task = task.parse().map_err(into_exception)?;
        let next = call(py, || store.run(task))?;
        Ok(matches!(next, Next::Again | Next::Soon))
    }

    /// Closes the store after making everything durable. Messages and their buffers stay valid.
    ///
    /// Waiting threads get ClosedError. Closing a closed store does nothing.
    ///
    /// Raises:
    ///     StorageError, FullError, PoisonedError, CorruptError: The store was not closed cleanly.
    ///         It is closed nevertheless, and the next open recovers it.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        self.handle.close(py, spanlog::Store::close)
    }

    /// True if the store was closed.
    #[getter]
    fn closed(&self) -> bool {
        self.handle.is_closed()
    }

    /// Root directory of the store.
    #[getter]
    fn root(&self) -> &std::ffi::OsStr {
        self.handle.inner().root().as_os_str()
    }

    fn __enter__(slf: PyRef<'_, Self>) -> PyResult<PyRef<'_, Self>> {
        slf.inner()?;
        Ok(slf)
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, py: Python<'_>, _exception: &Bound<'_, PyAny>) -> PyResult<()> {
        self.close(py)
    }

    fn __repr__(&self) -> String {
        let state = if self.closed() { "closed" } else { "open" };
        format!("<spanlog.Store {} {state}>", self.handle.inner().root().display())
    }
}

/// Deletes the store at `root`: its segments, queues, indexes and metadata, in all its directories.
///
/// Other files are kept, and so are the directories that contain them. If the deletion is
/// interrupted, call this again to finish it.
///
/// Args:
///     root: Root directory of the store, a path.
///     directories: Directories of the store, a list of paths or Directory objects. Default: None
///         (the registered directories).
///
/// Raises:
///     InvalidError: There is no store at `root`.
///     LockedError: The store is open.
///     OfflineError: A directory is offline, so its segments cannot be deleted.
///     ForeignError: `root` is a copy of a store, and a directory belongs to the original.
///     StorageError: A file cannot be deleted.
#[pyfunction]
#[pyo3(signature = (root, *, directories=None))]
pub fn destroy(
    py: Python<'_>,
    #[pyo3(from_py_with = arguments::root)] root: PathBuf,
    directories: Option<&Bound<'_, PyAny>>,
) -> PyResult<()> {
    let mut options = Options::new();
    options.directories = parse_directories(directories)?;
    call(py, || spanlog::Store::destroy(root, &options))
}
