"""A Worker for asyncio, and async iterators over stores, cursors and queues::

    async for message in spanlog.aio.messages(store, "orders"):
        ...
    async for job in spanlog.aio.jobs(cursor):
        ...
    async for delivery in spanlog.aio.deliveries(cursor):
        ...
    async for record in spanlog.aio.records(queue.reader()):
        ...

An iterator ends when its store, cursor or queue is closed, or its reader is removed.

The iterators need no thread: the event loop polls a file descriptor. Reads run in the thread of the
event loop, one batch at a time. While there is a backlog, other tasks get a turn every millisecond.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import time
from collections.abc import AsyncIterator, Iterator
from datetime import timedelta

from ._async_worker import Worker
from ._dispatcher import seconds
from ._spanlog import Cursor, Message, Queue, QueueReader, QueueRecord, Store, Watch
from .errors import ClosedError, ForkedError
from .reports import Delivery

__all__ = ["Worker", "deliveries", "jobs", "messages", "records", "wait_readable", "wait_space"]

_TURN_SECONDS = 0.001


class _Turn:
    """The time for which an iterator may keep the event loop from running other tasks.

    An iterator checks it before it takes an item, so that a cancellation does not lose the item.
    """

    def __init__(self) -> None:
        self._end = time.monotonic() + _TURN_SECONDS

    def is_over(self) -> bool:
        return time.monotonic() >= self._end

    async def wait_for_next(self) -> None:
        await asyncio.sleep(0)
        self._end = time.monotonic() + _TURN_SECONDS


@contextlib.contextmanager
def _until_closed() -> Iterator[None]:
    try:
        yield
    except ForkedError:
        # The workers of a child must not end as if there was nothing to do.
        raise
    except ClosedError:
        pass


async def wait_readable(
    watch: Watch | QueueReader, *, timeout: float | timedelta | None = None
) -> None:
    """Waits until there is something to read, the store or queue is closed, or `timeout` elapses.

    Args:
        watch: A Watch or a QueueReader.
        timeout: Maximum time to wait, in seconds. Default: None (no limit).

    Raises:
        StorageError: The operating system cannot create the descriptor.
        ClosedError: The queue is closed.
    """
    await _wait_descriptor(watch.fileno(), timeout)


async def wait_space(target: Store | Queue, *, timeout: float | timedelta | None = None) -> bool:
    """Waits until there is space again after FullError. Several tasks can wait at the same time.

    Args:
        target: A Store or a Queue.
        timeout: Maximum time to wait, in seconds. Default: None (no limit).

    Returns:
        True if there is space, False if the timeout elapsed.

    Raises:
        ClosedError: The store or queue was closed, or is closed during the wait.
    """
    is_woken = await _wait_descriptor(target.space_fd(), timeout)
    return target.wait_space(timeout=0) or is_woken


async def _wait_descriptor(descriptor: int, timeout: float | timedelta | None) -> bool:
    limit = seconds("timeout", timeout)
    loop = asyncio.get_running_loop()
    woken = loop.create_future()

    def wake() -> None:
        if not woken.done():
            woken.set_result(None)

    # An event loop accepts only one callback per descriptor, so each waiter needs a copy.
    duplicate = os.dup(descriptor)
    try:
        loop.add_reader(duplicate, wake)
        await asyncio.wait([woken], timeout=None if limit == math.inf else limit)
    finally:
        loop.remove_reader(duplicate)
        os.close(duplicate)
    return woken.done()


async def messages(
    store: Store,
    topic: str,
    queue: int = 0,
    offset: int = 0,
    *,
    tags: str | None = None,
    where: str | None = None,
    verify: bool = True,
) -> AsyncIterator[Message]:
    """Iterates over the messages of a queue and waits for new ones. Skips deleted messages.

    Args:
        store: The store.
        topic: The topic.
        queue: Number of the queue within the topic. Default: 0.
        offset: Queue offset of the first message. Default: 0.
        tags: As in Store.read. Default: None (all).
        where: As in Store.read. Default: None (all).
        verify: Whether to verify the checksums of the messages. Default: True.

    Returns:
        An async iterator of Message.

    Raises:
        SpanlogError: Any error of Store.read, except ClosedError.
    """
    with _until_closed():
        watch = store.watch(topic, queue)
        unread = store.messages(topic, queue, offset, tags=tags, where=where, verify=verify)
        turn = _Turn()
        while True:
            watch.clear_event()
            for message in unread:
                yield message
                if turn.is_over():
                    await turn.wait_for_next()
            await wait_readable(watch)


async def _wait_due(cursor: Cursor, watch: Watch) -> None:
    due = cursor.next_due_time
    await wait_readable(watch, timeout=None if due is None else max(0.001, due - time.time()))


async def jobs(cursor: Cursor) -> AsyncIterator[Message]:
    """Takes one message at a time from a cursor. Several tasks can share the cursor.

    Args:
        cursor: The cursor.

    Returns:
        An async iterator of Message.

    Raises:
        SpanlogError: Any error of Cursor.get, except ClosedError.
    """
    with _until_closed():
        watch = cursor.watch()
        turn = _Turn()
        while True:
            watch.clear_event()
            while (job := cursor.get(timeout=0)) is not None:
                yield job
                if turn.is_over():
                    await turn.wait_for_next()
            await _wait_due(cursor, watch)


async def deliveries(
    cursor: Cursor, *, max_messages: int = 256, max_bytes: int = 1 << 20
) -> AsyncIterator[Delivery]:
    """Polls a cursor repeatedly: for new messages and for those that are due again.

    Args:
        cursor: The cursor.
        max_messages: Maximum number of messages per delivery, at least 1. Default: 256.
        max_bytes: Maximum total length of the records per delivery, in bytes. Default: 1 MiB.

    Returns:
        An async iterator of Delivery.

    Raises:
        SpanlogError: Any error of Cursor.poll, except ClosedError.
    """
    with _until_closed():
        watch = cursor.watch()
        turn = _Turn()
        while True:
            watch.clear_event()
            delivery = cursor.poll(max_messages=max_messages, max_bytes=max_bytes, timeout=0)
            if delivery or delivery.missed:
                yield delivery
                if turn.is_over():
                    await turn.wait_for_next()
            else:
                await _wait_due(cursor, watch)


async def records(reader: QueueReader) -> AsyncIterator[QueueRecord]:
    """Pops the records of a queue and waits for new ones.

    Args:
        reader: The reader.

    Returns:
        An async iterator of QueueRecord.

    Raises:
        SpanlogError: Any error of QueueReader.pop, except ClosedError.
    """
    with _until_closed():
        turn = _Turn()
        while True:
            while (record := reader.pop(timeout=0)) is not None:
                yield record
                if turn.is_over():
                    await turn.wait_for_next()
            reader.clear_event()
            await wait_readable(reader)
