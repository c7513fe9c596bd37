//! The error type of the crate.

use std::ffi::OsString;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::offsets::Position;

/// The kind of an error, which determines how the caller should react. Later versions may add
/// kinds, but never change the meaning of an existing one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument or option is invalid. Nothing was changed.
    Invalid,
    /// The message exceeds a size limit; nothing was written. Split the message or raise the limit.
    TooLarge,
    /// No space is left on the disks, in the queue or in the quota of [`Error::topic`], or a
    /// resource limit was reached. Free or add space, then retry.
    Full,
    /// The data was deleted by retention, or dropped because a queue was full. Continue reading at
    /// [`Error::start`].
    Gone,
    /// The data is in a directory that is offline, for example on a disk that is not mounted.
    /// [`Error::range`] returns the range of the log.
    Offline,
    /// The directory belongs to another store.
    Foreign,
    /// The store is already open, in another process or by another handle in this one.
    Locked,
    /// The files were written by a newer version of spanlog.
    Version,
    /// Stored data is corrupt. [`Error::path`] and [`Error::offset`] return the location.
    Corrupt,
    /// An operating system call failed and changed nothing. [`Error::raw_os_error`] returns its
    /// error number.
    Io,
    /// An earlier flush failed, so durability can no longer be guaranteed. Close and reopen the
    /// store.
    Poisoned,
    /// The handle is closed, or was inherited through a fork and lacks the option `shared`.
    Closed,
    /// The store is not the leader of its group; nothing was written. Append at the leader.
    NotLeader,
    /// Too few followers acknowledged an append in time. Its records are in the local log, and may
    /// or may not survive a change of the leader.
    Unreplicated,
    /// The owner of a shared store did not answer in time, for example because it is
    /// suspended. The call may or may not take effect. The handle remains usable.
    Unresponsive,
    /// The delivery of a message has ended, and another consumer may have the message now. Nothing
    /// was changed. Stop processing it.
    LeaseLost,
}

impl ErrorKind {
    /// Returns the kind's name, as the command prints it in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Invalid => "invalid",
            Self::TooLarge => "too_large",
            Self::Full => "full",
            Self::Gone => "gone",
            Self::Offline => "offline",
            Self::Foreign => "foreign",
            Self::Locked => "locked",
            Self::Version => "version",
            Self::Corrupt => "corrupt",
            Self::Io => "io",
            Self::Poisoned => "poisoned",
            Self::Closed => "closed",
            Self::NotLeader => "not_leader",
            Self::Unreplicated => "unreplicated",
            Self::Unresponsive => "unresponsive",
            Self::LeaseLost => "lease_lost",
        }
    }
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The reason why an operation failed: a kind, a message, and where it applies the path, offset,
/// limit or range.
///
/// ```
/// use spanlog::{Error, ErrorKind};
/// let error = Error::new(ErrorKind::TooLarge, "the body is too large");
/// let error = error.with_offset(5).with_limit(4);
/// assert_eq!(error.kind(), ErrorKind::TooLarge);
/// assert_eq!(error.to_string(), "too_large: the body is too large (offset 5, limit 4)");
/// assert_eq!(format!("{error:?}"), error.to_string());
/// ```
pub struct Error(Box<Inner>);

struct Inner {
    kind: ErrorKind,
    message: String,
    path: Option<PathBuf>,
    offset: Option<u64>,
    limit: Option<u64>,
    range: Option<Range<u64>>,
    topic: Option<String>,
    source: Option<io::Error>,
}

/// The result of a fallible operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates an error with a human-readable message.
    #[cold]
    #[inline(never)]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            kind,
            message: message.into(),
            path: None,
            offset: None,
            limit: None,
            range: None,
            topic: None,
            source: None,
        }))
    }

    /// Creates the error for an operating system call that failed on `path`. The kind is
    /// [`ErrorKind::Full`] if the disk is full or a quota or file size limit was reached, else
    /// [`ErrorKind::Io`].
    pub fn io(operation: &str, path: &Path, source: io::Error) -> Self {
        let kind = match source.kind() {
            io::ErrorKind::StorageFull
            | io::ErrorKind::QuotaExceeded
            | io::ErrorKind::FileTooLarge => ErrorKind::Full,
            _ => ErrorKind::Io,
        };
        let mut error = Self::new(kind, format!("cannot {operation}")).at(path);
        error.0.source = Some(source);
        error
    }

    /// Sets the error of the operating system.
    #[doc(hidden)]
    pub fn with_source(mut self, source: io::Error) -> Self {
        self.0.source = Some(source);
        self
    }

    /// Adds what to do about the error to its message.
    pub fn with_advice(mut self, advice: &str) -> Self {
        self.0.message = format!("{} ({advice})", self.0.message);
        self
    }

    /// Creates the error for messages that the backfill has yet to index.
    #[cold]
    pub(crate) fn not_backfilled(path: &Path) -> Self {
        Self::new(ErrorKind::Offline, "the store has not indexed the older messages yet")
            .with_advice("it does so while it is open for writing, or in `spanlog recover --apply`")
            .with_source(io::Error::new(io::ErrorKind::WouldBlock, "try again later"))
            .at(path)
    }

    /// Returns true for that error.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_backfill(&self) -> bool {
        self.kind() == ErrorKind::Offline
            && self.io_error().is_some_and(|source| source.kind() == io::ErrorKind::WouldBlock)
    }

    /// Returns a copy, for an error that is reported more than once.
    #[doc(hidden)]
    pub fn duplicate(&self) -> Self {
        let Inner { kind, message, path, offset, limit, range, topic, source } = &*self.0;
        let copy = |source: &io::Error| match source.raw_os_error() {
            Some(code) => io::Error::from_raw_os_error(code),
            None => io::Error::new(source.kind(), source.to_string()),
        };
        Self(Box::new(Inner {
            kind: *kind,
            message: message.clone(),
            path: path.clone(),
            offset: *offset,
            limit: *limit,
            range: range.clone(),
            topic: topic.clone(),
            source: source.as_ref().map(copy),
        }))
    }

    /// Returns the error of the operating system, if a call to it failed.
    #[doc(hidden)]
    pub fn io_error(&self) -> Option<&io::Error> {
        self.0.source.as_ref()
    }

    /// Sets the path of the file or directory.
    #[must_use]
    pub fn at(mut self, path: &Path) -> Self {
        self.0.path = Some(path.to_owned());
        self
    }

    /// Sets the offset: a byte offset in the file, or a position in the log.
    #[must_use]
    pub fn with_offset(mut self, offset: u64) -> Self {
        self.0.offset = Some(offset);
        self
    }

    /// Sets the limit that was exceeded.
    #[must_use]
    pub fn with_limit(mut self, limit: u64) -> Self {
        self.0.limit = Some(limit);
        self
    }

    /// Sets the affected range of the log.
    #[must_use]
    pub fn with_range(mut self, range: Range<u64>) -> Self {
        self.0.range = Some(range);
        self
    }

    /// Sets the topic whose quota is the cause.
    #[doc(hidden)]
    #[must_use]
    pub fn with_topic(mut self, topic: &str) -> Self {
        self.0.topic = Some(topic.to_owned());
        self
    }

    /// Returns the kind.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Returns the human-readable message, without path, offset, limit and range.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Returns the path of the affected file or directory.
    #[must_use]
    pub fn path(&self) -> Option<&Path> {
        self.0.path.as_deref()
    }

    /// Returns the byte offset in the file, or the position in the log.
    #[must_use]
    pub fn offset(&self) -> Option<u64> {
        self.0.offset
    }

    /// Returns the limit that was exceeded.
    #[must_use]
    pub fn limit(&self) -> Option<u64> {
        self.0.limit
    }

    /// Returns the range of the log that is offline, corrupt or deleted.
    #[must_use]
    pub fn range(&self) -> Option<Range<u64>> {
        self.0.range.clone()
    }

    /// Returns the topic whose quota has refused an append. Only errors of kind [`ErrorKind::Full`]
    /// have one. The store has space then, and [`Error::limit`] is the quota.
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        self.0.topic.as_deref()
    }

    /// Returns the position at which reading can continue. Only errors of kind [`ErrorKind::Gone`]
    /// have one.
    #[must_use]
    pub fn start(&self) -> Option<Position> {
        if self.kind() == ErrorKind::Gone { self.0.limit.map(Position::new) } else { None }
    }

    /// Returns the operating system's error number (`errno`), if a call to it failed.
    #[must_use]
    pub fn raw_os_error(&self) -> Option<i32> {
        self.0.source.as_ref().and_then(io::Error::raw_os_error)
    }
}

/// Formats like [`Display`](fmt::Display), because Rust prints the `Debug` text of an error that
/// `main` returns.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = &self.0;
        write!(f, "{}: {}", inner.kind, inner.message)?;
        if let Some(path) = &inner.path {
            write!(f, ": {}", path.display())?;
        }
        match (inner.offset, inner.limit) {
            (Some(offset), Some(limit)) => write!(f, " (offset {offset}, limit {limit})")?,
            (Some(offset), None) => write!(f, " (offset {offset})")?,
            (None, Some(limit)) => write!(f, " (limit {limit})")?,
            (None, None) => {}
        }
        if let Some(range) = &inner.range {
            write!(f, " (range {}..{})", range.start, range.end)?;
        }
        match &inner.source {
            Some(source) => write!(f, ": {source}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source.as_ref().map(|source| source as _)
    }
}

/// Passes an error to another process.
#[doc(hidden)]
impl Serialize for Error {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Inner { kind, message, path, offset, limit, range, topic, source } = &*self.0;
        let path = path.as_deref().map(Path::as_os_str);
        let source = source.as_ref().map(|source| (source.raw_os_error(), source.to_string()));
        (kind, message, path, offset, limit, range, topic, source).serialize(serializer)
    }
}

#[doc(hidden)]
impl<'de> Deserialize<'de> for Error {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (kind, message, path, offset, limit, range, topic, source) =
            Deserialize::deserialize(from)?;
        let path = Option::<OsString>::map(path, PathBuf::from);
        let source = Option::map(source, |(code, text): (Option<i32>, String)| {
            code.map_or_else(|| io::Error::other(text), io::Error::from_raw_os_error)
        });
        Ok(Self(Box::new(Inner { kind, message, path, offset, limit, range, topic, source })))
    }
}
