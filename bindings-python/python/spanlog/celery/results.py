"""The values of the result backend: messages of one topic, which the key index finds.

The newest message with a key has its value, and one that has expired removes it. The parts of a
long value are messages of their own, which precede the one that names them.

A *provisional* value may be written after the final one that was meant to follow it, by another
process. Readers pass over it then.

A *held* value, the result of a part of a chord, consists of delayed messages that are due when it
expires. The store keeps and moves those like unfinished jobs, until they are canceled.

Values can only be deleted after older tasks were finished or moved. So `Reserve` refuses a backlog
that the store would not move. A value that is refused nevertheless, for example because of other
jobs, waits in the table, and moves to the log before a new one.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import math
import struct
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from typing import NamedTuple, Self
from urllib.parse import quote

from .._spanlog import Message, Store
from ..errors import (
    CorruptError,
    FullError,
    OfflineError,
    SpanlogError,
    StorageError,
    TooLargeError,
)
from ..reports import Inspection
from .stores import MAX_DELAY_SECONDS, logger

# No escaped name of a queue contains this character.
TOPIC = "celery|results"
# Held values are only appended to this topic if they expire. Until then they are in the next one.
_HELD_TOPIC = "celery|chords"
_DELAYED_TOPIC = "rmq_sys_wheel_timer"

# The keys in the table: a prefix for the waiting values, and their total length if there are any.
_WAITING = "celery/waiting/"
_WAITING_BYTES = "celery/waiting-bytes"

# Half of the table. The broker needs the rest.
_MAX_WAITING_BYTES = 128 << 20
# The longest entry that the table accepts.
_MAX_ENTRY_BYTES = 8 << 20
# What the table needs for an entry in addition to its key and value.
_ENTRY_BYTES = 32
_MAX_PAGE_ENTRIES = 256

# As in Redis.
_MAX_VALUE_BYTES = 512 << 20
_MAX_PART_BYTES = 128 << 10

# How many provisional values a reader passes over. Each late one needs a stalled writer of its own.
_MAX_LATE_VALUES = 32

# The growth of the log after which a writer checks whether results are deleted early.
_CHECK_BYTES = 1 << 20
_WARNING_SECONDS = 600.0

# The store moves jobs while they take at most half of the log. The difference is for the indexes of
# results, and for the tasks that publishers add between two checks.
_MAX_BACKLOG_SHARE = 0.4
# By how much the copy of a moved job is longer, at most.
_COPY_BYTES = 192

_is_reserve_open = ContextVar("is_reserve_open", default=False)

_HEADER = struct.Struct(">16sdB")
_UNITS = {"KiB": 2**10, "MiB": 2**20, "GiB": 2**30, "TiB": 2**40}
_UNITS |= {"kB": 10**3, "MB": 10**6, "GB": 10**9, "TB": 10**12, "B": 1}


class Stage(enum.IntEnum):
    """Decides whether a value hides the earlier one of its key."""

    ORDINARY = 0
    # It hides all but a final one.
    PROVISIONAL = 1
    FINAL = 2


class _Value(NamedTuple):
    body: bytes
    # In seconds since 1970.
    expires: float
    stage: Stage = Stage.ORDINARY

    def encode(self) -> bytes:
        """Returns an entry of the table. It begins with the id of the message that replaces it."""
        return _HEADER.pack(uuid.uuid4().bytes, self.expires, self.stage) + self.body

    @classmethod
    def decode(cls, entry: bytes) -> tuple[str, Self]:
        id_, expires, stage = _HEADER.unpack_from(entry)
        return id_.hex(), cls(entry[_HEADER.size :], expires, Stage(stage))


def _size(option: str) -> int:
    """Converts a size that `Store.options` returns to bytes."""
    unit = option.lstrip("0123456789")
    return int(option.removesuffix(unit)) * _UNITS[unit]


def _space(key: str, entry: bytes | None) -> int:
    return 0 if entry is None else len(key) + len(entry) + _ENTRY_BYTES


def _body(message: Message, find: Callable[[str], Message | None]) -> bytes | None:
    """Returns the value of a message, unless retention has deleted one of its parts."""
    properties = message.properties
    parts = []
    for number in range(int(properties.get("parts", 0))):
        part = find(f"{properties['parts-id']}:{number}")
        if part is None:
            return None
        parts.append(part.body)
    return b"".join([*parts, message.body])


def _stage(message: Message) -> Stage:
    return Stage(int(message.properties.get("stage", Stage.ORDINARY)))


def _has_expired(message: Message) -> bool:
    return float(message.properties["expires"]) <= time.time()


def _holder(key: str) -> str | None:
    """Returns the holder of a held value. No quoted key has a colon."""
    holder, colon, _ = key.partition(":")
    return holder if colon else None


def _has_waiting(store: Store) -> bool:
    return store.state(_WAITING_BYTES) is not None


def _bytes_below_force(store: Store, report: Inspection) -> float:
    """Returns by how much the store can grow until it deletes messages early. May be negative."""
    if report.capacity_bytes:
        force = store.options()["thresholds"].partition("force:")[2].partition(",")[0]
        if force.endswith("B"):
            return report.capacity_bytes - _size(force) - report.store_bytes
        return float(force) * report.capacity_bytes - report.store_bytes
    disks = {}
    for one in report.directories:
        if one.used_bytes is not None and one.available_bytes is not None:
            limit = one.thresholds.force * (one.used_bytes + one.available_bytes)
            disks[one.device] = max(limit - one.used_bytes, 0)
    return sum(disks.values()) if disks else math.inf


def _unfinished_bytes(store: Store) -> tuple[int, int]:
    """Returns the space that copies would take: of jobs and delayed tasks, and of held values."""
    by_topic: dict[str, int] = {}
    for cursor in store.cursors():
        # The others release their segments by themselves.
        if cursor.hold_age is None and cursor.hold_bytes is None:
            size = cursor.lag.bytes + cursor.lag.messages * _COPY_BYTES
            by_topic[cursor.topic] = max(size, by_topic.get(cursor.topic, 0))
    parked = {usage.topic: usage.parked_bytes for usage in store.topic_usage()}
    held = parked.pop(_HELD_TOPIC, 0)
    return sum(by_topic.values()) + sum(parked.values()), held


def _is_backlogged(store: Store, segment_bytes: int) -> bool:
    """Returns True if unfinished work takes all the space that results can spare."""
    tasks, held = _unfinished_bytes(store)
    # Held values alone refuse nothing: their chords may need further tasks, or be abandoned.
    if tasks <= segment_bytes:
        return False
    unfinished = tasks + held
    report = store.inspect()
    room = report.files.log_bytes + _bytes_below_force(store, report)
    if store.bounds(TOPIC) is None:
        # No publisher has expected a result from this store so far.
        return unfinished > room - segment_bytes
    return unfinished > _MAX_BACKLOG_SHARE * room


@contextlib.contextmanager
def open_reserve() -> Iterator[None]:
    """Lets the tasks that the caller sends pass the `Reserve`, because they end other work."""
    token = _is_reserve_open.set(True)
    try:
        yield
    finally:
        _is_reserve_open.reset(token)


class Reserve:
    """Keeps a backlog of tasks so small that the store can move it past their results.

    The log is deleted from its start. Behind a larger backlog, no result could make room for
    another one, however many there are.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        options = store.options()
        # The log fills only a part of each segment if the capacity was lowered.
        filled_bytes = _size(options["capacity"]) // 8 or math.inf
        self._segment_bytes = int(min(_size(options["segment_size"]), filled_bytes))
        self._end = 0
        self._next_check = 0

    def check(self) -> None:
        """Raises FullError if there is no room for a task. Most calls do not ask the store."""
        if self._end < self._next_check or _is_reserve_open.get():
            return
        if _is_backlogged(self._store, self._segment_bytes):
            raise FullError("the store is full of unfinished jobs; the rest is for results")
        self._next_check = self._end + self._segment_bytes // 16

    def note_append(self, end: int) -> None:
        self._end = end


class Results:
    """Reads and writes the values in a store. Any number of threads and processes may do so."""

    def __init__(self, store: Store) -> None:
        self.store = store
        options = store.options()
        self._part_bytes = min(
            _MAX_PART_BYTES, _size(options["max_body"]), _size(options["segment_size"]) // 2
        )
        self._checked_position = 0
        self._next_warning = -math.inf

    def announce(self) -> None:
        """Creates the topic, from which every `Reserve` learns that results need room."""
        if self.store.bounds(TOPIC) is None:
            self.store.append(TOPIC, b"")

    def get(self, keys: Iterable[str]) -> list[bytes | None]:
        return self.get_held(map(quote, keys))

    def get_held(self, keys: Iterable[str]) -> list[bytes | None]:
        """Takes the keys as they are stored, which is how `hold` returns them."""
        # The table first: a value leaves it only when it is in the log.
        has_waiting = _has_waiting(self.store)
        return [self._get(key, has_waiting) for key in keys]

    def _get(self, key: str, has_waiting: bool) -> bytes | None:
        if has_waiting and (entry := self.store.state(_WAITING + key)) is not None:
            _, value = _Value.decode(entry)
            return value.body if value.expires > time.time() else None
        find = self._find_held if _holder(key) else self._find
        message = find(key)
        if message is None or _has_expired(message):
            return None
        if _stage(message) is Stage.PROVISIONAL and (final := self._find_final(key)):
            return final
        return _body(message, find)

    def _find_final(self, key: str) -> bytes | None:
        """Returns the newest value that is not provisional, if it is final."""
        # An old value that cannot be read must not hide the newer ones.
        with contextlib.suppress(CorruptError, OfflineError, StorageError):
            for count in (2, _MAX_LATE_VALUES + 1):
                found = self.store.query(TOPIC, key, max_messages=count)
                for message in found:
                    if _stage(message) is Stage.ORDINARY or _has_expired(message):
                        return None
                    if _stage(message) is Stage.FINAL:
                        return _body(message, self._find)
                if len(found) < count:
                    break
        return None

    def _find(self, key: str) -> Message | None:
        found = self.store.query(TOPIC, key, max_messages=1)
        return found[0] if found else None

    def _find_held(self, key: str) -> Message | None:
        start = None
        while not (found := self.store.query(_DELAYED_TOPIC, key, max_messages=1)):
            # The message may have been moved, and its segment deleted, during the lookup.
            before, start = start, self.store.watermarks().start
            if start == before:
                return None
        # Otherwise it is the record that has canceled the message.
        return found[0] if "expires" in found[0].properties else None

    def history(self, key: str, offset: int, since: float) -> list[tuple[int, bytes]]:
        """Returns the values of a key from a queue offset and a time on, with their offsets."""
        count = 1
        while True:
            recent = []
            for message in self.store.query(TOPIC, quote(key), max_messages=count):
                is_old = message.queue_offset < offset or message.store_time < since
                if is_old or _has_expired(message):
                    break
                recent.append(message)
            if len(recent) < count:
                break
            count *= 4
        values = [(one.queue_offset, _body(one, self._find)) for one in reversed(recent)]
        return [(offset, body) for offset, body in values if body is not None]

    def delete(self, key: str) -> None:
        if self.get([key]) != [None]:
            self._write(quote(key), _Value(b"", 0.0))

    def set(self, key: str, body: bytes, ttl: float, stage: Stage = Stage.ORDINARY) -> None:
        """Raises TooLargeError, or FullError if neither the log nor the table has room."""
        self._set(quote(key), body, ttl, stage)

    def hold(self, holder: str, body: bytes, ttl: float) -> str:
        """Like `set`, for a value that no lack of space deletes. Returns its key."""
        key = f"{holder}:{uuid.uuid4().hex}"
        self._set(key, body, ttl, Stage.ORDINARY)
        return key

    def release(self, holder: str) -> None:
        """Removes all values of a holder."""
        for key, entry in self.store.scan_state(f"{_WAITING}{holder}:").items():
            self._replace_waiting(key, entry, None, math.inf)
        self.store.cancel(_HELD_TOPIC, holder)

    def _set(self, key: str, body: bytes, ttl: float, stage: Stage) -> None:
        if len(body) > self._part_bytes:
            # A value that is nearly as large as the store would displace its own parts.
            limit = self.share_of_capacity(8, _MAX_VALUE_BYTES)
            if len(body) > limit:
                raise TooLargeError(f"the value has {len(body)} bytes, expected at most {limit}")
        end = self._write(key, _Value(body, time.time() + ttl, stage))
        if end is not None and end >= self._checked_position + _CHECK_BYTES:
            self._checked_position = end
            # The value is stored, and retention may delete the record that this reads.
            with contextlib.suppress(SpanlogError):
                self._warn_if_deleted_early(ttl)

    def _write(self, key: str, value: _Value) -> int | None:
        """Returns the end of the message in the log, or None if the value waits in the table."""
        has_waiting = _has_waiting(self.store)
        # A refusal takes a round of cleaning, which would slow down the workers that free space.
        if has_waiting and not self.store.wait_space(timeout=0) and self._add_waiting(key, value):
            return None
        try:
            if has_waiting:
                # A waiting value would hide a newer one in the log.
                self._move_waiting()
            return self._append(key, value)
        except FullError as error:
            # Workers cannot free space within a quota of the results.
            if error.topic or not self._add_waiting(key, value):
                raise
            return None

    def _append(self, key: str, value: _Value, id_: str | None = None) -> int:
        properties = {"expires": f"{value.expires:.3f}"}
        if value.stage is not Stage.ORDINARY:
            properties["stage"] = str(value.stage.value)
        topic = TOPIC
        holders = []
        delay = None
        if holder := _holder(key):
            topic = _HELD_TOPIC
            holders = [holder]
            delay = min(max(value.expires - time.time(), 0.0), MAX_DELAY_SECONDS)
        append = functools.partial(self.store.append, topic, delay=delay)
        size = self._part_bytes
        parts = max(len(value.body) - 1, 0) // size
        if parts:
            parts_id = id_ or uuid.uuid4().hex
            for number in range(parts):
                part = value.body[number * size : (number + 1) * size]
                # No quoted key has a colon.
                part_key = f"{parts_id}:{number}"
                # Several processes may move the same value, and each may need several attempts.
                part_id = part_key if id_ else None
                append(part, keys=[part_key, *holders], properties=properties, id=part_id)
            properties |= {"parts": str(parts), "parts-id": parts_id}
        rest = value.body[parts * size :]
        return append(rest, keys=[key, *holders], properties=properties, id=id_).end

    def _move_waiting(self) -> None:
        # Usually the store is still full, and refuses the first one.
        count = 1
        while entries := self.store.scan_state(_WAITING, max_entries=count):
            for key, entry in entries.items():
                id_, value = _Value.decode(entry)
                if value.expires <= time.time():
                    # It still has to hide the older values of its key.
                    value = value._replace(body=b"")
                # With the id, a slower process cannot append it again after a newer value.
                self._append(key.removeprefix(_WAITING), value, id_)
                self._replace_waiting(key, entry, None, math.inf)
            count = min(2 * count, _MAX_PAGE_ENTRIES)

    def _add_waiting(self, key: str, value: _Value) -> bool:
        """Returns False if the value is too long, or too many values wait."""
        if value.stage is Stage.PROVISIONAL:
            # It is dropped, because the table has only one value for a key.
            return True
        key = _WAITING + key
        entry = value.encode()
        if len(entry) > _MAX_ENTRY_BYTES:
            return False
        # The journal takes up to three times its content, which has to fit above `refuse`.
        limit = self.share_of_capacity(32, _MAX_WAITING_BYTES)
        while True:
            old = self.store.state(key)
            if self._replace_waiting(key, old, entry, limit):
                return True
            if self.store.state(key) == old:
                return False

    def _replace_waiting(
        self, key: str, old: bytes | None, new: bytes | None, limit: float
    ) -> bool:
        """Returns False if the entry is not `old`, or if the total would exceed `limit`."""
        while True:
            before = self.store.state(_WAITING_BYTES)
            total = int(before or 0) - _space(key, old) + _space(key, new)
            if total > limit:
                return False
            changes = {key: new, _WAITING_BYTES: str(total).encode() if total > 0 else None}
            if self.store.update_state(changes, expected={key: old, _WAITING_BYTES: before}):
                return True
            if self.store.state(key) != old:
                return False

    def share_of_capacity(self, divisor: int, most: int) -> int:
        """Returns that part of the store's capacity in bytes, or `most` if that is less."""
        capacity = _size(self.store.options()["capacity"])
        return min(capacity // divisor, most) if capacity else most

    def warn_if_retention_is_shorter(self, ttl: float) -> None:
        retention = self.store.options()["retention"]
        if retention < ttl:
            logger.warning(
                "the retention of %.0f s deletes results before they expire: "
                "raise it, or lower result_expires",
                retention,
            )

    def _warn_if_deleted_early(self, ttl: float) -> None:
        bounds = self.store.bounds(TOPIC)
        if time.monotonic() < self._next_warning or bounds is None or bounds.min == 0:
            return
        age = time.time() - self.store.get(self.store.watermarks().start).store_time
        if age < ttl and any(segment.is_forced for segment in self.store.deleted_segments()[-1:]):
            self._next_warning = time.monotonic() + _WARNING_SECONDS
            logger.warning(
                "the store lacks space, and deletes results after %.0f s, before they expire: "
                "raise its capacity, or lower result_expires",
                age,
            )
