"""Waits for the queues of a connection, and selects the consumer of each message."""

from __future__ import annotations

import contextlib
import math
import selectors
import socket
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from .._spanlog import Cursor, Message
from ..errors import GoneError
from .catalog import Queue
from .stores import logger


class Source:
    """The open cursor of a queue."""

    def __init__(self, queue: Queue, cursor: Cursor) -> None:
        self.queue = queue
        self.cursor = cursor
        self.watch = cursor.watch()

    def take(self) -> Message | None:
        """Returns the next job, if there is one. Those that are missing must not end the worker."""
        while True:
            try:
                return self.cursor.get(timeout=0)
            except GoneError as error:
                logger.warning("queue %s: %s", self.queue.name, error)


@dataclass(eq=False)
class Consumer:
    source: Source
    has_room: Callable[[], bool]
    deliver: Callable[[Message], None]
    # True once it has received a message.
    is_started: bool = False


class Dispatcher:
    """Only `wake` may be called by other threads.

    A source is polled until it is empty, and is then idle until its watch fires or a message is
    due. So a consumer that has no room causes no calls, however many messages arrive.
    """

    def __init__(self) -> None:
        self.consumers: deque[Consumer] = deque()
        # The time at which each idle source has a message again, even if its watch does not fire.
        self._idle: dict[Source, float] = {}
        self._woken, self._waker = socket.socketpair()
        self._woken.setblocking(False)
        self._waker.setblocking(False)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._woken, selectors.EVENT_READ)

    def fileno(self) -> int:
        """Returns a descriptor that is readable when `take` has something to do."""
        return self._selector.fileno()

    def next_due(self) -> float:
        """Returns the monotonic time at which `take` has something to do in any case."""
        return min(self._idle.values(), default=math.inf)

    def wake(self) -> None:
        # The socket is full of earlier calls, or another thread has closed the connection.
        with contextlib.suppress(OSError):
            self._waker.send(b"\0")

    def take(self, timeout: float) -> tuple[Consumer, Message] | None:
        """Waits for an event. Then returns a message, if there is one, and its consumer."""
        self._wait(timeout)
        for _ in range(len(self.consumers)):
            consumer = self.consumers[0]
            self.consumers.rotate(-1)
            source = consumer.source
            if source in self._idle or not consumer.has_room():
                continue
            if (job := source.take()) is not None:
                consumer.is_started = True
                return consumer, job
            due = source.cursor.next_due_time
            delay = math.inf if due is None else max(due - time.time(), 0.001)
            self._selector.register(source.watch, selectors.EVENT_READ, source)
            self._idle[source] = time.monotonic() + delay
        return None

    def _wait(self, timeout: float) -> None:
        fired = {key.data for key, _ in self._selector.select(timeout)}
        if None in fired:
            with contextlib.suppress(BlockingIOError):
                self._woken.recv(4096)
        now = time.monotonic()
        for source, due in list(self._idle.items()):
            if source in fired or due <= now:
                self.forget(source)
                source.watch.clear_event()

    def forget(self, source: Source) -> None:
        """Stops waiting for a source."""
        if self._idle.pop(source, None) is not None:
            self._selector.unregister(source.watch)

    def close(self) -> None:
        """Closes the descriptors. In a forked child, this does not affect the parent."""
        self.consumers.clear()
        self._idle.clear()
        self._selector.close()
        self._woken.close()
        self._waker.close()
