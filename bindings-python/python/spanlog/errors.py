"""The exceptions: one class for each kind of error, so that callers can react to it."""

from __future__ import annotations

from typing import ClassVar

_FIELDS = ("path", "offset", "limit", "range", "topic", "errno")


class SpanlogError(Exception):
    """Base class of all errors of spanlog.

    Handle errors by their class: the text is for people and may change.

    Attributes:
        kind: Name of the error kind, the same in every language.
        message: What failed, without path, offset, limit and range.
        path: Path of the affected file or directory, or None.
        offset: Byte offset in the file, or position in the log, or None.
        limit: The limit that was exceeded, or None.
        range: Range of the log that is offline, corrupt or deleted, or None.
        topic: The topic whose quota has refused an append, or None.
        errno: The operating system's error number if a call to it failed, or None.
    """

    kind: ClassVar[str] = ""

    message: str
    path: str | None
    offset: int | None
    limit: int | None
    range: range | None
    topic: str | None
    errno: int | None

    def __init__(self, text: str = "", **details: object) -> None:
        super().__init__(text)
        self.text = text
        for name in _FIELDS:
            setattr(self, name, details.get(name))
        self.message = str(details.get("message", text))

    def __str__(self) -> str:
        return self.text

    def __reduce__(self) -> tuple[object, ...]:
        details = {name: getattr(self, name) for name in ("message", *_FIELDS)}
        return _create, (type(self), self.text, details)


class InvalidError(SpanlogError, ValueError):
    """An argument or option is invalid. Nothing was changed."""

    kind = "invalid"


class TooLargeError(SpanlogError, ValueError):
    """The message exceeds a size limit; nothing was written.

    Split the message or raise the limit.
    """

    kind = "too_large"


class FullError(SpanlogError, OSError):
    """No space is left on the disks or in the queue, or a resource limit was reached.

    Free or add space, then retry. If `topic` is set, only that topic has reached its quota.
    """

    kind = "full"


class GoneError(SpanlogError, LookupError):
    """The data was deleted by retention, or dropped because a queue was full.

    Continue reading at `start`.
    """

    kind = "gone"

    @property
    def start(self) -> int | None:
        """The position or queue offset at which reading can continue."""
        return self.limit


class OfflineError(SpanlogError):
    """The data is in a directory that is offline, for example on a disk that is not mounted.

    `range` is the range of the log.
    """

    kind = "offline"


class ForeignError(SpanlogError):
    """The directory belongs to another store."""

    kind = "foreign"


class LockedError(SpanlogError):
    """The store is already open, in another process or by another handle in this one."""

    kind = "locked"


class VersionError(SpanlogError):
    """The files were written by a newer version of spanlog."""

    kind = "version"


class CorruptError(SpanlogError):
    """Stored data is corrupt. `path` and `offset` are the location."""

    kind = "corrupt"


class StorageError(SpanlogError, OSError):
    """An operating system call failed and changed nothing. `errno` is its error number."""

    kind = "io"


class PoisonedError(SpanlogError):
    """An earlier flush failed, so durability can no longer be guaranteed.

    Close and reopen the store.
    """

    kind = "poisoned"


class ClosedError(SpanlogError, ValueError):
    """The store, queue or cursor is closed."""

    kind = "closed"


class ForkedError(ClosedError):
    """The store or queue was opened before this process was forked; only the parent can use it.

    Open it after the fork, or use a store with `shared=True`.
    """


class NotLeaderError(SpanlogError):
    """The store is not the leader of its group; nothing was written. Append at the leader."""

    kind = "not_leader"


class UnreplicatedError(SpanlogError):
    """Too few followers acknowledged an append in time.

    Its records are in the local log, and may or may not survive a change of the leader.
    """

    kind = "unreplicated"


class UnresponsiveError(SpanlogError):
    """The owner of a shared store did not answer in time; it may be suspended.

    The call may or may not take effect. The handle remains usable.
    """

    kind = "unresponsive"


class LeaseLostError(SpanlogError):
    """The delivery of a job has ended, and another worker may have the job now.

    Nothing was changed. Stop processing the job.
    """

    kind = "lease_lost"


class PermanentError(Exception):
    """Raised by the handler of a worker: the job becomes a dead letter without further attempts."""


CLASSES: dict[str, type[SpanlogError]] = {
    cls.kind: cls
    for cls in (
        InvalidError,
        TooLargeError,
        FullError,
        GoneError,
        OfflineError,
        ForeignError,
        LockedError,
        VersionError,
        CorruptError,
        StorageError,
        PoisonedError,
        ClosedError,
        NotLeaderError,
        UnreplicatedError,
        UnresponsiveError,
        LeaseLostError,
    )
}


def _create(cls: type[SpanlogError], text: str, details: dict[str, object]) -> SpanlogError:
    error = cls(text, **details)
    if isinstance(error, OSError):
        error.filename = error.path
    return error


def exception(kind: str, text: str, details: dict[str, object]) -> SpanlogError:
    """Creates the exception for an error of the Rust core, given its kind, text and fields."""
    return _create(CLASSES.get(kind, SpanlogError), text, details)
