"""A channel of kombu: the methods of AMQP, on the cursors and the table of a store."""

# mypy: disable-error-code="import-untyped,no-untyped-call"

from __future__ import annotations

import itertools
import math
import time
import uuid
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from typing import Any

from amqp.exceptions import (
    AMQPNotImplementedError,
    NotFound,
    PreconditionFailed,
    RecoverableConnectionError,
)
from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import OperationalError
from kombu.message import Message
from kombu.transport.base import StdChannel, to_rabbitmq_queue_arguments
from kombu.utils import json

from .. import _spanlog
from ..errors import FullError
from .catalog import GRACE_SECONDS, Binding, Queue, Route
from .connection import Connection
from .dispatcher import Consumer, Source
from .stores import MAX_DELAY_SECONDS, logger

EXCHANGE_TYPES = frozenset(["direct", "topic", "fanout"])

# Workers keep a task in memory until it is due, and the store keeps all later messages for as long.
# So a task is a delayed message of the store until this many seconds before its time.
ETA_LEAD_SECONDS = 3600.0

_EXPIRING_HEADER = "spanlog_expiring_task"
_MAX_PRIORITY = 255
_IN_FLIGHT = 8

_numbers = itertools.count(1)


def _seconds(milliseconds: float | str | None) -> float | None:
    return None if milliseconds is None else max(float(milliseconds), 1.0) / 1000


def _delay(headers: dict[str, Any]) -> float:
    """Returns the time for which the store delays a message. Only tasks of Celery have one."""
    try:
        due = datetime.fromisoformat(headers["eta"]) if "task" in headers else None
    except (KeyError, TypeError, ValueError):
        return 0.0
    # Without a time zone, only the worker knows what is meant.
    if due is None or due.tzinfo is None:
        return 0.0
    return min(max(due.timestamp() - time.time() - ETA_LEAD_SECONDS, 0.0), MAX_DELAY_SECONDS)


def mark_expiring_task(body: Any, headers: dict[str, Any], **_: Any) -> None:
    """Receives the signal before_task_publish.

    Protocol 1 has the expiry in the body, which a channel gets only after it was serialized, and
    perhaps compressed or encrypted.
    """
    if isinstance(body, dict) and body.get("expires"):
        headers[_EXPIRING_HEADER] = True


def _is_expiring_task(headers: dict[str, Any]) -> bool:
    """Returns whether a message is a task of Celery that has a time at which it expires."""
    return _EXPIRING_HEADER in headers or ("task" in headers and bool(headers.get("expires")))


class Channel(StdChannel):
    """A stored message is a line of JSON with its properties, followed by its body."""

    def __init__(self, connection: Connection) -> None:
        # kombu expects None after the channel was closed.
        self.connection: Connection | None = connection
        self.channel_id = next(_numbers)
        self.events: dict[str, set[Callable[..., None]]] = defaultdict(set)
        self.no_ack_consumers: Any = set()
        self._prefetch_count = 0
        self._consumers: dict[str, Consumer] = {}
        self._unacknowledged: dict[int, tuple[Source, _spanlog.Message]] = {}
        connection.channels.append(self)

    @property
    def _open(self) -> Connection:
        if self.connection is None:
            raise RecoverableConnectionError("the channel is closed")
        return self.connection

    def _queue(self, name: str) -> Queue:
        queue = self._open.find(name)
        if queue is None:
            raise NotFound(f"there is no queue {name!r}")
        return queue

    def _exchange_type(self, name: str) -> str:
        type_ = self._open.catalog.exchange_type(name)
        if type_ is None:
            raise NotFound(f"there is no exchange {name!r}")
        return type_

    # Declarations

    def exchange_declare(
        self, exchange: str, type: str = "direct", passive: bool = False, **_: Any
    ) -> None:
        if passive:
            self._exchange_type(exchange)
        elif type not in EXCHANGE_TYPES:
            raise AMQPNotImplementedError(f"exchanges of the type {type!r} are not supported")
        elif exchange:
            self._open.catalog.declare_exchange(exchange, type)

    def exchange_delete(self, exchange: str, if_unused: bool = False, **_: Any) -> None:
        catalog = self._open.catalog
        bindings = (binding for queue in catalog.queues() for binding in queue.bindings)
        if if_unused and any(binding.exchange == exchange for binding in bindings):
            raise PreconditionFailed(f"the exchange {exchange!r} is in use")
        catalog.delete_exchange(exchange)

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> Any:
        return to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(
        self,
        queue: str = "",
        *,
        passive: bool = False,
        exclusive: bool = False,
        auto_delete: bool = False,
        arguments: dict[str, Any] | None = None,
        **_: Any,
    ) -> Any:
        connection = self._open
        arguments = arguments or {}
        wanted = Queue(
            name=queue or f"amq.gen-{uuid.uuid4()}",
            owner=connection.id if exclusive else "",
            ttl=_seconds(arguments.get("x-message-ttl")),
            auto_delete=auto_delete,
            expires=GRACE_SECONDS if exclusive else _seconds(arguments.get("x-expires")),
        )
        declared = self._queue(queue) if passive else connection.catalog.declare(wanted)
        if declared.owner:
            connection.open(declared)
        return queue_declare_ok_t(declared.name, connection.catalog.size(declared), 0)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        if exchange:
            binding = Binding(exchange, self._exchange_type(exchange), routing_key or "")
            self._open.catalog.bind(self._queue(queue), binding)

    def queue_unbind(self, queue: str, exchange: str, routing_key: str = "", **_: Any) -> None:
        removed = (exchange, routing_key or "")
        self._open.catalog.unbind(self._queue(queue), lambda b: (b.exchange, b.key) == removed)

    def queue_purge(self, queue: str, **_: Any) -> int:
        return self._open.catalog.purge(self._queue(queue))

    def queue_delete(
        self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any
    ) -> int:
        connection = self._open
        found = connection.find(queue)
        if found is None:
            return 0
        size = connection.catalog.size(found)
        if if_empty and size > 0:
            raise PreconditionFailed(f"the queue {queue!r} is not empty")
        if if_unused:
            connection.release_unused(found)
            if connection.catalog.is_open(found):
                raise PreconditionFailed(f"the queue {queue!r} is in use")
        connection.release(found)
        connection.catalog.delete(found)
        return size

    # Publishing

    def prepare_message(  # noqa: PLR0917 (kombu passes them by position)
        self,
        body: bytes | str,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: dict[str, Any] | None = None,
        properties: dict[str, Any] | None = None,
    ) -> dict[str, Any]:
        return {
            "body": body.encode(content_encoding or "utf-8") if isinstance(body, str) else body,
            "content_type": content_type,
            "content_encoding": content_encoding,
            "headers": headers or {},
            "properties": properties or {},
            "priority": min(max(int(priority or 0), 0), _MAX_PRIORITY),
        }

    def basic_publish(
        self,
        message: dict[str, Any],
        exchange: str = "",
        routing_key: str = "",
        mandatory: bool = False,
        **_: Any,
    ) -> None:
        connection = self._open
        envelope = {**message, "exchange": exchange or "", "routing_key": routing_key or ""}
        body = envelope.pop("body")
        record = b"".join([json.dumps(envelope).encode(), b"\n", body or b""])
        connection.sweep()
        routes = connection.catalog.routes(envelope["exchange"], envelope["routing_key"])
        if mandatory and not routes:
            raise NotFound(f"the exchange {exchange!r} has no queue for {routing_key!r}")
        for route in routes:
            try:
                self._append(route, record, envelope)
            except FullError as error:
                # Workers send events and replies, and must keep running, or no space is freed.
                if not route.is_exclusive:
                    raise OperationalError(f"cannot publish the message: {error}") from error
                logger.warning("dropped a message for the exchange %r: %s", exchange, error)

    def _append(self, route: Route, record: bytes, envelope: dict[str, Any]) -> None:
        properties = envelope["properties"]
        headers = envelope["headers"]
        delay = _delay(headers)
        ttl = route.ttl
        expiration = _seconds(properties.get("expiration"))
        # A worker must receive an expired task to revoke it. Otherwise its result never ends.
        if expiration is not None and not _is_expiring_task(headers):
            # The store counts it from the end of the delay.
            ttl = min(max(expiration - delay, 0.001), ttl or math.inf)
        id_ = properties.get("deduplication_id")
        if id_ is not None:
            # Celery gives the options of a group to all its tasks.
            id_ = f"{route.tag}/{id_}/{properties.get('correlation_id')}"
        with self._open.shared.use() as store:
            self._open.reserve.check()
            appended = store.append(
                route.topic,
                record,
                queue=envelope["priority"],
                tags=route.tag,
                delay=delay or None,
                ttl=ttl,
                id=id_,
            )
        self._open.reserve.note_append(appended.end)

    # Consuming

    def basic_qos(
        self, prefetch_size: int = 0, prefetch_count: int = 0, *_: Any, **__: Any
    ) -> None:
        self._prefetch_count = prefetch_count
        self._open.dispatcher.wake()

    def _has_room(self) -> bool:
        return len(self._unacknowledged) < (self._prefetch_count or math.inf)

    def basic_consume(
        self,
        queue: str,
        *,
        callback: Callable[[Message], None],
        consumer_tag: str = "",
        no_ack: bool = False,
        **_: Any,
    ) -> str:
        connection = self._open
        source = connection.open(self._queue(queue))
        if source.queue.auto_delete:
            # From now on, it is also deleted if its consumers are killed.
            connection.catalog.change(
                source.queue, lambda old: replace(old, expires=old.expires or GRACE_SECONDS)
            )
        tag = consumer_tag or str(uuid.uuid4())
        consumer = Consumer(
            source,
            has_room=lambda: no_ack or self._has_room(),
            deliver=lambda job: callback(self._receive(source, job, no_ack, tag)),
        )
        if no_ack:
            self.no_ack_consumers.add(tag)
        self._consumers[tag] = consumer
        connection.dispatcher.consumers.append(consumer)
        connection.dispatcher.wake()
        return tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        try:
            self._deliver_in_flight(consumer_tag)
        finally:
            self._cancel(consumer_tag)

    def _deliver_in_flight(self, consumer_tag: str) -> None:
        """Without a prefetch limit, RabbitMQ has sent more messages, which arrive during a cancel.

        kombu's tests rely on that. A consumer that does not acknowledge could lose them.
        """
        consumer = self._consumers.get(consumer_tag)
        if consumer is None or not consumer.is_started or self._open.is_inherited:
            return
        if self._prefetch_count or consumer_tag in self.no_ack_consumers:
            return
        # The callback may cancel the consumer too.
        consumer.is_started = False
        for _ in range(_IN_FLIGHT):
            if consumer_tag not in self._consumers:
                return
            if (job := consumer.source.take()) is None:
                return
            consumer.deliver(job)

    def _cancel(self, consumer_tag: str) -> None:
        consumer = self._consumers.pop(consumer_tag, None)
        self.no_ack_consumers.discard(consumer_tag)
        if consumer is None or self._open.is_inherited:
            return
        connection = self._open
        connection.dispatcher.consumers.remove(consumer)
        queue = consumer.source.queue
        if not queue.auto_delete or not connection.release_unused(queue):
            return
        if queue.owner or not connection.catalog.is_open(queue):
            connection.catalog.delete(queue)

    def basic_get(self, queue: str, no_ack: bool = False) -> Message | None:
        source = self._open.open(self._queue(queue))
        job = source.take()
        return None if job is None else self._receive(source, job, no_ack, None)

    def _receive(
        self, source: Source, job: _spanlog.Message, no_ack: bool, consumer_tag: str | None
    ) -> Message:
        head, _, body = job.body.partition(b"\n")
        envelope = json.loads(head)
        delivery_tag = next(_numbers)
        if no_ack:
            self._open.settle(source.cursor, job)
        else:
            self._unacknowledged[delivery_tag] = (source, job)
        return Message(
            body,
            channel=self,
            delivery_tag=delivery_tag,
            content_type=envelope["content_type"],
            content_encoding=envelope["content_encoding"],
            headers=envelope["headers"],
            properties={**envelope["properties"], "priority": envelope["priority"]},
            delivery_info={
                "exchange": envelope["exchange"],
                "routing_key": envelope["routing_key"],
                "redelivered": job.attempt > 1,
                "consumer_tag": consumer_tag,
            },
        )

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        earlier = (
            [tag for tag in list(self._unacknowledged) if tag < delivery_tag] if multiple else []
        )
        for tag in [*earlier, delivery_tag]:
            self.basic_reject(tag, requeue=False)

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        connection = self._open
        # It is missing if its queue was deleted.
        if (delivery := self._unacknowledged.pop(delivery_tag, None)) is None:
            return
        source, job = delivery
        connection.settle(source.cursor, job, requeue=requeue)
        if self._prefetch_count:
            connection.dispatcher.wake()

    def basic_recover(self, requeue: bool = False) -> None:
        for tag in list(self._unacknowledged):
            self.basic_reject(tag, requeue=True)

    def forget(self, source: Source) -> None:
        """Drops the consumers and the deliveries of a cursor that is being closed."""
        for tag, consumer in list(self._consumers.items()):
            if consumer.source is source:
                self._open.dispatcher.consumers.remove(self._consumers.pop(tag))
        for number, (taken_from, _) in list(self._unacknowledged.items()):
            if taken_from is source:
                self._unacknowledged.pop(number, None)

    def close(self) -> None:
        """Returns the unacknowledged messages to their queues."""
        connection = self.connection
        if connection is None:
            return
        try:
            if not connection.is_inherited:
                # Closing the connection closes the cursors, which returns them all at once.
                if not connection.is_closed:
                    self.basic_recover()
                for tag in list(self._consumers):
                    self._cancel(tag)
        finally:
            connection.channels.remove(self)
            self.connection = None
