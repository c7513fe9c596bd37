"""A connection of kombu: its open cursors, its exclusive queues, and its event loop."""

# mypy: disable-error-code="import-untyped"

from __future__ import annotations

import contextlib
import functools
import math
import os
import time
import uuid
import weakref
from collections import deque
from typing import Any

from amqp.exceptions import ConsumerCancelled

from .._spanlog import Cursor, Message
from ..errors import ClosedError, LeaseLostError, SpanlogError, UnresponsiveError
from .catalog import GRACE_SECONDS, Catalog, Queue
from .dispatcher import Dispatcher, Source
from .results import Reserve
from .stores import SharedStore, logger


def _settle(cursor: Cursor, job: Message, requeue: bool) -> None:
    try:
        if requeue:
            cursor.nack(job)
        else:
            cursor.ack(job)
    except (LeaseLostError, ClosedError) as error:
        logger.warning("a message may be delivered again: %s", error)


class Connection:
    """Like every connection of kombu, it is used by one thread at a time."""

    def __init__(self, client: Any, shared: SharedStore) -> None:
        self.client = client
        self.shared = shared
        self.catalog = Catalog(shared.store)
        self.reserve = Reserve(shared.store)
        self.id = uuid.uuid4().hex
        self.channels: list[Any] = []
        # By the topic and the name of their cursors.
        self._sources: dict[tuple[str, str], Source] = {}
        self._unsettled: deque[tuple[Cursor, Message, bool]] = deque()
        self.is_closed = False
        self._pid = os.getpid()
        self._next_sweep = 0.0
        self._hub: Any = None
        self._timer: Any = None
        self._timer_due = math.inf
        self.sweep()

    @functools.cached_property
    def dispatcher(self) -> Dispatcher:
        """Created on first use, because a connection that only publishes needs no descriptors."""
        dispatcher = Dispatcher()
        self._close_dispatcher = weakref.finalize(self, dispatcher.close)
        return dispatcher

    @property
    def is_inherited(self) -> bool:
        """True in a forked child. The queues and the deliveries still belong to the parent."""
        return self._pid != os.getpid()

    def find(self, name: str) -> Queue | None:
        return self.catalog.find(name, self.id) or self.catalog.find(name, "")

    def open(self, queue: Queue) -> Source:
        """Returns the cursor of a queue. While it is open, the queue does not expire."""
        key = (queue.topic, queue.cursor)
        if key not in self._sources:
            self._sources[key] = Source(queue, self.catalog.open_cursor(queue))
        return self._sources[key]

    def release(self, queue: Queue) -> None:
        """Closes the cursor of a queue, and forgets its consumers and deliveries."""
        source = self._sources.pop((queue.topic, queue.cursor), None)
        if source is not None:
            for channel in self.channels:
                channel.forget(source)
            self.dispatcher.forget(source)
            source.cursor.close()

    def release_unused(self, queue: Queue) -> bool:
        """Closes the cursor of a queue and returns True, unless this connection consumes it."""
        consumed = (consumer.source.queue for consumer in self.dispatcher.consumers)
        if any((other.topic, other.cursor) == (queue.topic, queue.cursor) for other in consumed):
            return False
        self.release(queue)
        return True

    def sweep(self) -> bool:
        """Deletes expired queues, unless it did so recently. Returns True if it was time."""
        if time.monotonic() < self._next_sweep:
            return False
        self._next_sweep = time.monotonic() + GRACE_SECONDS
        try:
            self.catalog.sweep()
        except SpanlogError as error:
            logger.warning("cannot delete expired queues: %s", error)
        return True

    def settle(self, cursor: Cursor, job: Message, *, requeue: bool = False) -> None:
        """Acknowledges or requeues a message. If that fails, the event loop repeats it.

        Celery only logs a failed acknowledgement, and the lease would never end.
        """
        try:
            _settle(cursor, job, requeue)
        except SpanlogError as error:
            logger.warning("cannot acknowledge a message yet: %s", error)
            self._unsettled.append((cursor, job, requeue))
            self.dispatcher.wake()

    def _dispatch(self, timeout: float) -> bool:
        """Delivers at most one message. Returns True if there was one."""
        try:
            with self.shared.use():
                while self._unsettled:
                    _settle(*self._unsettled[0])
                    self._unsettled.popleft()
                if self.sweep():
                    self._cancel_consumers_of_deleted_queues()
                taken = self.dispatcher.take(timeout)
        except UnresponsiveError as error:
            # Reconnecting would give the running tasks to other workers.
            logger.warning("waiting for the store: %s", error)
            self.dispatcher.wake()
            return False
        if taken is None:
            return False
        consumer, job = taken
        consumer.deliver(job)
        return True

    def _cancel_consumers_of_deleted_queues(self) -> None:
        """As with RabbitMQ, the error makes a worker reconnect and declare its queues again."""
        for consumer in self.dispatcher.consumers:
            queue = consumer.source.queue
            current = self.catalog.find(queue.name, queue.owner)
            if current is None or current.cursor != queue.cursor:
                self.release(queue)
                raise ConsumerCancelled(f"the queue {queue.name!r} was deleted")

    def _next_due(self) -> float:
        return min(self._next_sweep, self.dispatcher.next_due())

    def drain_events(self, timeout: float | None = None) -> None:
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        wait = 0.0
        while not self._dispatch(wait):
            now = time.monotonic()
            if now >= deadline:
                raise TimeoutError("no message arrived in time")
            wait = max(min(deadline, self._next_due()) - now, 0.0)

    def register(self, hub: Any) -> None:
        """Delivers messages from kombu's event loop."""
        self._hub = hub
        hub.add_reader(self.dispatcher.fileno(), self._on_readable)
        self.dispatcher.wake()

    def _on_readable(self) -> None:
        has_more = True
        try:
            has_more = self._dispatch(0)
        finally:
            if has_more:
                self.dispatcher.wake()
        due = self._next_due()
        now = time.monotonic()
        if self._hub is not None and not now < self._timer_due <= due:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._hub.call_later(max(due - now, 0.0), self._on_timer)
            self._timer_due = due

    def _on_timer(self) -> None:
        self._timer_due = math.inf
        self.dispatcher.wake()

    def close(self) -> None:
        """Returns the unacknowledged messages, and deletes the exclusive queues."""
        self.is_closed = True
        # After an error, a sweep does the rest. The callbacks run in reverse order.
        with contextlib.ExitStack() as steps:
            if "dispatcher" in vars(self):
                steps.callback(self._close_dispatcher)
            if not self.is_inherited:
                if self._hub is not None:
                    self._hub.remove(self.dispatcher.fileno())
                for source in self._sources.values():
                    if source.queue.owner:
                        steps.callback(self.catalog.delete, source.queue)
                    steps.callback(source.cursor.close)
            self._hub = None
            for channel in self.channels:
                steps.callback(channel.close)
