"""A message log and queue on one disk or many, inside your program.

Most programs need only a queue. It keeps its records when the program ends or crashes::

    import spanlog

    with spanlog.Queue("outbox", capacity="256MiB") as queue:
        queue.push(b'{"to": "https://example.org/hook"}')
        reader = queue.reader()
        for record in reader:  # waits for the next record
            deliver(record.body)
            reader.ack_up_to(record)  # crash before this line, and you get the record again

For jobs that several threads share, with retries, use a cursor of a store::

    import spanlog

    with spanlog.Store("store") as store:
        jobs = store.cursor("jobs", "workers")
        jobs.put("resize 17.png")  # or bytes, or a dict for JSON
        # Retries a job if the handler raises an exception or the process crashes.
        spanlog.Worker(jobs, lambda job: deliver(job.body), concurrency=4).run()

A store also keeps messages after they were processed. Read them again by offset, time or key::

    import spanlog

    with spanlog.Store("store") as store:
        store.append("orders", b"two teapots", tags="kitchen", keys=["order-7"])
        store.append("orders", b"survives a power failure", durable=True)
        for message in store.messages("orders"):
            print(message.queue_offset, message.body.decode())

See also:

- Cursor: a job queue, and how it differs from a Queue.
- Worker: runs jobs, with retries and a graceful shutdown.
- aio: a worker and iterators for asyncio.
- celery: a broker and a result backend for Celery; import spanlog.celery.
- errors: the exceptions, which are derived from SpanlogError.
- verify: checks the files of a store.
- logging.getLogger("spanlog"): receives warnings and other log messages.

Durations are seconds or a datetime.timedelta, and math.inf means no limit. Points in time are
seconds since 1970, as from time.time(), or a datetime with a time zone. Results are always seconds.
A store keeps times to the millisecond.

Calls that take the next record or message wait until there is one, unless they have a timeout.
Closing a store, queue or cursor ends the loops over it.

Objects may be used from any thread. Calls that wait or process many messages release the global
interpreter lock. After a fork, the child can use a store that was open only if it is shared, and
no record queue.

Arguments of the wrong type raise TypeError; numbers that are out of range raise ValueError or
OverflowError.
"""

from . import aio, errors
from ._spanlog import (
    Batch,
    Cursor,
    Message,
    Messages,
    NewMessage,
    Queue,
    QueueReader,
    QueueRecord,
    Receipt,
    Store,
    Watch,
    __version__,
    destroy,
    escape_topic,
    unescape_topic,
    verify,
)
from .errors import (
    ClosedError,
    CorruptError,
    ForeignError,
    ForkedError,
    FullError,
    GoneError,
    InvalidError,
    LeaseLostError,
    LockedError,
    NotLeaderError,
    OfflineError,
    PermanentError,
    PoisonedError,
    SpanlogError,
    StorageError,
    TooLargeError,
    UnreplicatedError,
    UnresponsiveError,
    VersionError,
)
from .reports import (
    BackupReport,
    Bounds,
    CleanPlan,
    CursorQueue,
    CursorReport,
    Damaged,
    DeletedSegment,
    Delivery,
    Directory,
    DirectoryReport,
    FileSpace,
    Finding,
    FollowerReport,
    Inspection,
    JobCounts,
    JobReport,
    Lag,
    Loss,
    LostMessages,
    Metrics,
    MissedRange,
    Move,
    MoveReport,
    OptionChange,
    ParkedMessage,
    QueueFailure,
    QueueRecovery,
    QueueReport,
    QueueStat,
    ReaderStat,
    Recovery,
    RedundancyReport,
    Replication,
    Restoration,
    ScrubReport,
    SegmentDecision,
    SegmentReport,
    Thresholds,
    TopicReport,
    VerificationReport,
    Watermarks,
)
from .worker import Worker

# `cargo xtask gen` updates this list, and the imports of the reports.
__all__ = [
    "BackupReport",
    "Batch",
    "Bounds",
    "CleanPlan",
    "ClosedError",
    "CorruptError",
    "Cursor",
    "CursorQueue",
    "CursorReport",
    "Damaged",
    "DeletedSegment",
    "Delivery",
    "Directory",
    "DirectoryReport",
    "FileSpace",
    "Finding",
    "FollowerReport",
    "ForeignError",
    "ForkedError",
    "FullError",
    "GoneError",
    "Inspection",
    "InvalidError",
    "JobCounts",
    "JobReport",
    "Lag",
    "LeaseLostError",
    "LockedError",
    "Loss",
    "LostMessages",
    "Message",
    "Messages",
    "Metrics",
    "MissedRange",
    "Move",
    "MoveReport",
    "NewMessage",
    "NotLeaderError",
    "OfflineError",
    "OptionChange",
    "ParkedMessage",
    "PermanentError",
    "PoisonedError",
    "Queue",
    "QueueFailure",
    "QueueReader",
    "QueueRecord",
    "QueueRecovery",
    "QueueReport",
    "QueueStat",
    "ReaderStat",
    "Receipt",
    "Recovery",
    "RedundancyReport",
    "Replication",
    "Restoration",
    "ScrubReport",
    "SegmentDecision",
    "SegmentReport",
    "SpanlogError",
    "StorageError",
    "Store",
    "Thresholds",
    "TooLargeError",
    "TopicReport",
    "UnreplicatedError",
    "UnresponsiveError",
    "VerificationReport",
    "VersionError",
    "Watch",
    "Watermarks",
    "Worker",
    "__version__",
    "aio",
    "destroy",
    "errors",
    "escape_topic",
    "unescape_topic",
    "verify",
]
