"""Exchanges, queues and bindings, which are entries in the table of the store.

| key, after `kombu/`               | value                                  |
|-----------------------------------|----------------------------------------|
| `exchange/NAME/`                  | its type                               |
| `queue/NAME/OWNER/`               | a `Queue`                              |
| `route/EXCHANGE/KEY/NAME/OWNER/`  | a `Route`: all that a publisher needs  |

The routes of a queue follow from its entry, and change in the same atomic batch.
"""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import json
import math
import time
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple
from urllib.parse import quote

from .._spanlog import Cursor, Store, escape_topic
from ..errors import InvalidError, LockedError

# The time for which a temporary queue outlives its users at least, in seconds. While a process
# takes over the store, the cursors of the others are briefly closed.
GRACE_SECONDS = 5.0

_CURSOR = "kombu"
_TEMPORARY_CURSOR = "kombu-"
# No escaped name contains this character.
_TEMPORARY_TOPIC = "kombu|"


class Binding(NamedTuple):
    exchange: str
    type: str
    key: str


class Route(NamedTuple):
    """A binding, and how a message is appended for its queue."""

    type: str
    key: str
    topic: str
    tag: str
    ttl: float | None
    is_exclusive: bool


@dataclass(frozen=True)
class Queue:
    """A queue of kombu: a cursor, and the messages of its topic that are tagged with its name."""

    name: str
    # The connection of an exclusive queue. Others do not see it, and may use the same name.
    owner: str = ""
    topic: str = ""
    cursor: str = ""
    # The time to live of its messages, in seconds.
    ttl: float | None = None
    auto_delete: bool = False
    # The time after which it is deleted if no process has its cursor open, in seconds.
    expires: float | None = None
    unused_since: float | None = None
    bindings: tuple[Binding, ...] = ()

    @property
    def key(self) -> str:
        return _key("queue", self.name, self.owner)

    def encode(self) -> bytes:
        return json.dumps(dataclasses.asdict(self)).encode()

    @classmethod
    def decode(cls, value: bytes) -> Queue:
        fields = json.loads(value)
        bindings = tuple(Binding(*binding) for binding in fields.pop("bindings"))
        return cls(**fields, bindings=bindings)

    def entries(self) -> dict[str, bytes]:
        """Returns its entries in the table. The default exchange routes by the queue's name."""
        entries = {self.key: self.encode()}
        for exchange, type_, key in [Binding("", "direct", self.name), *self.bindings]:
            route = Route(type_, key, self.topic, self.cursor, self.ttl, bool(self.owner))
            entries[_key("route", exchange, key, self.name, self.owner)] = json.dumps(
                route
            ).encode()
        return entries


def _key(*parts: str) -> str:
    return "kombu/" + "".join(quote(part, safe="") + "/" for part in parts)


def _matches(pattern: Sequence[str], words: Sequence[str]) -> bool:
    """Matches as a topic exchange does: `*` is one word, and `#` any number of words."""
    ends = {0}
    for part in pattern:
        if part == "#":
            ends = set(range(min(ends), len(words) + 1))
        else:
            ends = {end + 1 for end in ends if end < len(words) and part in ("*", words[end])}
        if not ends:
            return False
    return len(words) in ends


class Catalog:
    """Reads and changes the declarations of all processes. It caches nothing."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def exchange_type(self, name: str) -> str | None:
        value = self._store.state(_key("exchange", name))
        return None if value is None else value.decode()

    def declare_exchange(self, name: str, type_: str) -> None:
        if self.exchange_type(name) != type_:
            self._store.set_state(_key("exchange", name), type_.encode())

    def delete_exchange(self, name: str) -> None:
        for queue in self.queues():
            self.unbind(queue, lambda binding: binding.exchange == name)
        self._store.set_state(_key("exchange", name), None)

    def routes(self, exchange: str, key: str) -> list[Route]:
        """Returns one route for each queue that receives a message with a routing key."""
        prefix = _key("route", exchange) if exchange else _key("route", "", key)
        routes = {}
        for value in self._store.scan_state(prefix).values():
            route = Route(*json.loads(value))
            is_match = route.type == "topic" and _matches(route.key.split("."), key.split("."))
            if is_match or route.type == "fanout" or route.key == key:
                routes[route.topic, route.tag] = route
        return list(routes.values())

    def queues(self) -> list[Queue]:
        return [Queue.decode(value) for value in self._store.scan_state(_key("queue")).values()]

    def find(self, name: str, owner: str) -> Queue | None:
        value = self._store.state(_key("queue", name, owner))
        return None if value is None else Queue.decode(value)

    def declare(self, wanted: Queue) -> Queue:
        """Creates a queue, or changes the time limits of the existing one."""

        def renew(queue: Queue) -> Queue:
            expires = wanted.expires or (queue.expires if wanted.auto_delete else None)
            return replace(queue, ttl=wanted.ttl, expires=expires, unused_since=None)

        while True:
            if (queue := self.change(wanted, renew)) is not None:
                return queue
            queue = self._place(wanted)
            # The cursor holds the messages before a publisher can find the queue.
            with self.open_cursor(queue, from_end=queue.cursor != _CURSOR):
                if self._replace(None, queue):
                    return queue

    def _place(self, queue: Queue) -> Queue:
        """Selects the topic and the cursor of a new queue."""
        if not queue.auto_delete and queue.expires is None:
            # A topic can have dots, except at its start.
            escaped = escape_topic(queue.name)
            topic = escaped[0] + escaped[1:].replace("%2E", ".")
            return replace(queue, topic=topic, cursor=_CURSOR)
        # Each new topic takes files of its own, so temporary queues reuse a few. Their tags
        # separate the messages of queues that have had the same one.
        used = {other.topic for other in self.queues()}
        topics = (f"{_TEMPORARY_TOPIC}{number}" for number in itertools.count())
        topic = next(topic for topic in topics if topic not in used)
        return replace(queue, topic=topic, cursor=_TEMPORARY_CURSOR + uuid.uuid4().hex)

    def open_cursor(self, queue: Queue, *, from_end: bool = False) -> Cursor:
        return self._store.cursor(
            queue.topic,
            queue.cursor,
            tags=queue.cursor,
            from_end=from_end,
            by_priority=True,
            visibility=math.inf,
            # Consumers have their own limits.
            max_pending=2**32 - 1,
            # A suspended monitor must not fill the store. Other queues keep what they have not
            # acknowledged, even beyond its time to live.
            hold_age=queue.ttl if queue.owner else None,
        )

    def size(self, queue: Queue) -> int:
        try:
            return self._store.job_counts(queue.topic, queue.cursor).ready
        except InvalidError:
            # An operator has deleted the cursor, or a deletion of the queue was interrupted.
            with self.open_cursor(queue) as cursor:
                return cursor.counts().ready

    def purge(self, queue: Queue) -> int:
        delayed = self._store.purge(queue.topic, queue.cursor, "delayed")
        return delayed + self._store.purge(queue.topic, queue.cursor, "ready")

    def is_open(self, queue: Queue) -> bool:
        cursors = self._store.cursors()
        return any(c.is_open and (c.topic, c.name) == (queue.topic, queue.cursor) for c in cursors)

    def bind(self, queue: Queue, binding: Binding) -> None:
        def add(queue: Queue) -> Queue:
            bindings = {(old.exchange, old.key): old for old in (*queue.bindings, binding)}
            return replace(queue, bindings=tuple(bindings.values()))

        self.change(queue, add)

    def unbind(self, queue: Queue, is_removed: Callable[[Binding], bool]) -> None:
        def remove(queue: Queue) -> Queue:
            return replace(queue, bindings=tuple(itertools.filterfalse(is_removed, queue.bindings)))

        self.change(queue, remove)

    def delete(self, queue: Queue) -> None:
        if queue.cursor == _CURSOR:
            self._store.delete_topic(queue.topic, force=True)
        self.change(queue, lambda current: None if current.cursor == queue.cursor else current)
        if queue.cursor != _CURSOR:
            self._delete_cursor(queue.topic, queue.cursor)

    def _delete_cursor(self, topic: str, name: str) -> None:
        # Another process has it open, and a later sweep deletes it; or it was deleted already.
        with contextlib.suppress(LockedError, InvalidError):
            self._store.delete_cursor(topic, name)

    def sweep(self) -> None:
        """Deletes the queues that have expired, such as those of processes that were killed."""
        # The cursors first: a new one is open until its queue is in the table.
        cursors = [c for c in self._store.cursors() if c.name.startswith(_TEMPORARY_CURSOR)]
        in_use = {cursor.name for cursor in cursors if cursor.is_open}
        kept = set(in_use)
        now = time.time()
        for queue in self.queues():
            if queue.expires is None or queue.cursor == _CURSOR:
                kept.add(queue.cursor)
                continue
            since = None if queue.cursor in in_use else min(queue.unused_since or now, now)
            has_expired = since is not None and now - since >= max(queue.expires, GRACE_SECONDS)
            new = None if has_expired else replace(queue, unused_since=since)
            if not self._replace(queue, new) or not has_expired:
                kept.add(queue.cursor)
        for cursor in cursors:
            if cursor.topic.startswith(_TEMPORARY_TOPIC) and cursor.name not in kept:
                self._delete_cursor(cursor.topic, cursor.name)

    def change(self, queue: Queue, apply: Callable[[Queue], Queue | None]) -> Queue | None:
        """Changes the current entry of a queue atomically, if it exists. Returns the new one."""
        while (old := self.find(queue.name, queue.owner)) is not None:
            new = apply(old)
            if self._replace(old, new):
                return new
        return None

    def _replace(self, old: Queue | None, new: Queue | None) -> bool:
        """Returns False, and changes nothing, if another process has changed the queue."""
        if old == new:
            return True
        before = old.entries() if old else {}
        after = new.entries() if new else {}
        keys = before.keys() | after.keys()
        changes = {key: after.get(key) for key in keys if before.get(key) != after.get(key)}
        queue = old or new
        assert queue is not None
        return self._store.update_state(changes, expected={queue.key: before.get(queue.key)})
