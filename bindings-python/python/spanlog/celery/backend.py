"""The result backend: results and groups are messages, and running chords are in the table."""

# mypy: disable-error-code="import-untyped,misc,no-untyped-call"

from __future__ import annotations

import contextlib
import copy
import itertools
import json
import math
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from typing import Any

from celery import states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import BackendStoreError, ChordError
from celery.exceptions import TimeoutError as ResultTimeoutError
from celery.result import GroupResult, result_from_tuple
from kombu.utils.encoding import ensure_bytes

from .. import errors
from .._spanlog import Store
from .results import Results, Stage, open_reserve
from .stores import SharedStore, logger, open_store

# A caller that begins to wait also gets the unfinished states of this time.
_PROGRESS_SECONDS = 10.0

# The table is in memory, so a longer result of a chord's part is a held value.
_MAX_SHORT_BYTES = 256
# The entry of a part begins with one of these, which is followed by its result or by the key.
_SHORT = b"="
_HELD = b">"
# The length of the journal, at most, while the table is half full. The chords that were accepted
# and the broker need the other half.
_MAX_JOURNAL_BYTES = 3 * (128 << 20)
# The limit is lower in a small store, whose capacity they need. An empty journal is below this.
_MIN_JOURNAL_BYTES = 3 << 19

_state_being_set: ContextVar[str | None] = ContextVar("state_being_set", default=None)

_OnMessage = Callable[[Any], object]


class Backend(KeyValueStoreBackend):
    """Keeps results until they expire. Threads and forked children can share an instance."""

    key_t = str
    supports_autoexpire = True
    supports_native_join = True
    supports_result_compression = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(app, url=url, **options)
        self._opened: tuple[SharedStore, Results] | None = None
        self._checked_ttl = 0.0
        self._is_announced = False
        self._next_table_check = -math.inf

    def __reduce__(self, args: Any = (), kwargs: Any = None) -> Any:
        return super().__reduce__(
            args, {**(kwargs or {}), "url": self.url, "expires": self.expires}
        )

    def _open(self) -> tuple[SharedStore, Results]:
        if self._opened is None or self._opened[0].store.closed:
            options = self.app.conf.result_backend_transport_options or {}
            shared = open_store(self.url or "", options)
            if not shared.store.options()["key_index"]:
                logger.warning("the store has no key index: each lookup of a result reads its log")
            self._opened = (shared, Results(shared.store))
            self._checked_ttl = 0.0
        return self._opened

    def _use(self) -> contextlib.AbstractContextManager[Store]:
        return self._open()[0].use()

    @contextlib.contextmanager
    def _use_results(self) -> Iterator[Results]:
        shared, results = self._open()
        with shared.use():
            yield results

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        """For the setting result_backend_always_retry."""
        return isinstance(exc, errors.UnresponsiveError | errors.PoisonedError)

    # Results

    def on_task_call(self, producer: Any, task_id: str) -> Any:
        """Has the broker keep room for results before the first one is stored."""
        if not self._is_announced and producer.connection.transport.driver_type == "spanlog":
            # It is for the broker to refuse the task.
            with contextlib.suppress(errors.SpanlogError), self._use_results() as results:
                results.announce()
                self._is_announced = True
        return super().on_task_call(producer, task_id)

    def get(self, key: str) -> bytes | None:
        return self.mget([key])[0]

    def mget(self, keys: Iterable[str]) -> list[bytes | None]:
        with self._use_results() as results:
            return results.get(keys)

    def _set_with_state(self, key: str, value: bytes | str, state: str) -> None:
        """Calls `set`, which a subclass may override, but which Celery does not give the state."""
        token = _state_being_set.set(state)
        try:
            self.set(key, value)
        finally:
            _state_being_set.reset(token)

    def set(self, key: str, value: bytes | str) -> None:
        ttl = self.expires or math.inf
        with _storing(), self._use_results() as results:
            if ttl > self._checked_ttl:
                results.warn_if_retention_is_shorter(ttl)
                self._checked_ttl = ttl
            results.set(key, ensure_bytes(value), ttl, _stage_being_set())

    def delete(self, key: str) -> None:
        with _storing(), self._use_results() as results:
            results.delete(key)

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = None,
        max_iterations: int | None = None,
        on_message: _OnMessage | None = None,
        **options: Any,
    ) -> Iterator[tuple[str, Any]]:
        """Polls often at first, so that the result of a short task is not `interval` late."""
        missing = set(task_ids)
        reported: dict[str, int] = {}
        since = time.time() - _PROGRESS_SECONDS
        start = time.monotonic()
        for iteration in itertools.count(1):
            elapsed = time.monotonic() - start
            for task_id, meta in super().get_many(
                set(missing), interval=0, max_iterations=1, **options
            ):
                missing.remove(task_id)
                if on_message is not None:
                    self._report_progress([task_id], reported, since, on_message)
                    on_message(meta)
                yield task_id, meta
            if on_message is not None:
                self._report_progress(missing, reported, since, on_message)
            if not missing or iteration == max_iterations:
                return
            if timeout is not None and elapsed >= timeout:
                raise ResultTimeoutError("The operation timed out.")
            time.sleep(min(max(elapsed / 10, 0.001), interval or 0.5))

    def _report_progress(
        self,
        task_ids: Iterable[str],
        reported: dict[str, int],
        since: float,
        on_message: _OnMessage,
    ) -> None:
        """Passes on the new unfinished states. `reported` has the next offset of each task."""
        for task_id in task_ids:
            key = self.get_key_for_task(task_id)
            with self._use_results() as results:
                history = results.history(key, reported.get(task_id, 0), since)
            for offset, value in history:
                reported[task_id] = offset + 1
                meta = self.decode_result(value)
                if meta["status"] not in states.READY_STATES:
                    on_message(meta)

    def wait_for_pending(
        self, result: Any, *, callback: Any = None, propagate: bool = True, **options: Any
    ) -> Any:
        """Unlike the inherited method, this accepts `on_message`."""
        result._maybe_set_cache(self.wait_for(result.id, **options))
        return result.maybe_throw(propagate=propagate, callback=callback)

    def wait_for(self, task_id: str, **options: Any) -> Any:
        self._ensure_not_eager()
        _, meta = next(self.get_many([str(task_id)], **options))
        # It raises the error of a failed parent. Which error `get` raises must not depend on time.
        if on_interval := options.get("on_interval"):
            on_interval()
        return meta

    # Chords. A chord has an entry with its size and the number of its finished parts, and one for
    # the result of each of them. A part that runs again finds its entry, and is not counted twice.
    # Once the entries are deleted, a result tells such a part that its chord has ended.

    def _entry(self, key: str) -> bytes | None:
        with self._use() as store:
            return store.state(key)

    def _write_entries(self, changes: dict[str, bytes | None], **expected: bytes | None) -> bool:
        with _storing(), self._use() as store:
            return store.update_state(changes, expected=expected, ttl=self._chord_ttl or None)

    @property
    def _chord_ttl(self) -> Any:
        return self.prepare_expires(self.app.conf.get("result_chord_expires") or self.expires)

    def apply_chord(self, header_result_args: Any, body: Any, **_: Any) -> None:
        self._check_table()
        group_id, results = header_result_args
        # If it is applied again, its first parts may finish before its size is set.
        self.delete(self.get_key_for_chord(group_id))
        # The results of nested groups are nested too. A generator must not be exhausted here.
        if type(results) in (list, tuple) and any(isinstance(r, GroupResult) for r in results):
            value = self.encode(self.app.GroupResult(group_id, results).as_tuple())
            self._write_entries({self._header_key(group_id): ensure_bytes(value)})

    def _check_table(self) -> None:
        """Refuses a new chord if the table is too large. Asks the store about once a second."""
        if time.monotonic() < self._next_table_check:
            return
        with self._use_results() as results:
            limit = max(results.share_of_capacity(4, _MAX_JOURNAL_BYTES), _MIN_JOURNAL_BYTES)
            if results.store.metrics().files.journal_bytes > limit:
                raise BackendStoreError("cannot start a chord: the table of the store is too large")
        self._next_table_check = time.monotonic() + 1.0

    def _header_key(self, group_id: str) -> str:
        return f"{self.get_key_for_chord(group_id)}/header"

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._update_chord(group_id, size=chord_size)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        self._update_chord(chord_id, added=1)

    def _update_chord(
        self,
        group_id: str,
        *,
        size: int | None = None,
        added: int = 0,
        part: tuple[str, bytes] | None = None,
    ) -> Any:
        """Changes the entry of a chord atomically. Returns it, or None if the chord has ended."""
        key = self.get_key_for_chord(group_id)
        while True:
            expected = {key: self._entry(key)}
            if expected[key] is None and size is None and self.get(key) is not None:
                return None
            new = {"id": uuid.uuid4().hex, "size": None, "added": 0, "finished": 0, "ended": False}
            chord = json.loads(expected[key] or json.dumps(new))
            chord["size"] = chord["size"] if size is None else size
            chord["added"] += added
            changes: dict[str, bytes | None] = {}
            if part is not None:
                # With the id, a chord that is applied again does not find the parts of its past.
                part_key = f"{key}/{chord['id']}/{part[0]}"
                chord["finished"] += self._entry(part_key) is None
                changes[part_key] = part[1]
            changes[key] = json.dumps(chord).encode()
            if changes == expected or self._write_entries(changes, **expected):
                return chord

    def _count_part(self, group_id: str, task_id: str, value: bytes) -> Any:
        """Stores the result of a part. Returns the entry of its chord, unless that has ended."""
        if len(value) <= _MAX_SHORT_BYTES:
            return self._update_chord(group_id, part=(task_id, _SHORT + value))
        before = self._update_chord(group_id)
        if before is None:
            return None
        with _storing(), self._use_results() as results:
            key = results.hold(before["id"], value, self._chord_ttl or math.inf)
        chord = self._update_chord(group_id, part=(task_id, _HELD + key.encode()))
        if chord is None:
            # Another run of a part has released the others already.
            self._release_parts(group_id, before["id"])
        return chord

    def mark_as_done(
        self,
        task_id: str,
        result: Any,
        request: Any = None,
        store_result: bool = True,
        state: str = states.SUCCESS,
    ) -> None:
        """Counts a part first: Celery does not repeat a killed task whose success is stored."""
        if request and request.chord:
            self.on_chord_part_return(request, state, result)
            request = copy.copy(request)
            request.chord = None
        super().mark_as_done(task_id, result, request, store_result, state)

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        group_id = request.group
        if not group_id or not request.id:
            return
        part = [request.group_index, request.id, state, self.encode_result(result, state)]
        value = ensure_bytes(self.encode(part))
        chord = self._count_part(group_id, request.id, value)
        if chord is None:
            self._delete_remains(group_id)
            return
        # Celery sets the size before it sends the last part.
        if chord["size"] is None or chord["finished"] < chord["size"] + chord["added"]:
            return
        key = self.get_key_for_chord(group_id)
        # An error of these reads is not a failure of the chord, which keeps its entries.
        with self._use_results() as results:
            parts = results.store.scan_state(f"{key}/{chord['id']}/")
            held = [one[1:].decode() for one in parts.values() if one.startswith(_HELD)]
            values = [value for value in results.get_held(held) if value is not None]
        values += [one[1:] for one in parts.values() if one.startswith(_SHORT)]
        header = self._entry(self._header_key(group_id))
        current = json.loads(self._entry(key) or "null")
        if current is None or current["id"] != chord["id"]:
            # Another run of a part has completed the chord meanwhile.
            self._delete_remains(group_id)
            if len(value) > _MAX_SHORT_BYTES:
                self._release_parts(group_id, chord["id"])
            return
        if not current["ended"]:
            # Before the callback, which may apply the chord again. If this fails, a late part only
            # leaves entries that expire.
            with contextlib.suppress(errors.SpanlogError), self._use_results() as results:
                results.set(key, chord["id"].encode(), self._chord_ttl or math.inf)
            self._send_callback(request, chord, header, values)
        if held:
            self._release_parts(group_id, chord["id"])
        self._delete_entries([key, self._header_key(group_id), *parts])

    def _send_callback(
        self, request: Any, chord: Any, header: bytes | None, values: list[bytes]
    ) -> None:
        callback = maybe_signature(request.chord, app=self.app)
        try:
            results = self._join(header, values, chord["finished"])
            # If this process is killed before the deletion, the part runs again and repeats this.
            with open_reserve():
                callback.apply_async((results,), deduplication_id=chord["id"], add_to_parent=False)
        except Exception as error:
            logger.exception("chord %s failed", request.group)
            failure = error if isinstance(error, ChordError) else ChordError(repr(error))
            failure.__cause__ = error.__cause__ if failure is error else error
            self.chord_error_from_stack(callback, failure)

    def _release_parts(self, group_id: str, holder: str) -> None:
        try:
            # A part that runs again must continue this, and not miss the results.
            self._mark_as_ended(group_id, holder)
            with self._use_results() as results:
                results.release(holder)
        except (errors.SpanlogError, BackendStoreError) as error:
            logger.warning("the parts of chord %s stay until they expire: %s", group_id, error)

    def _mark_as_ended(self, group_id: str, chord_id: str) -> None:
        """Changes nothing if another run of a part has deleted the chord."""
        key = self.get_key_for_chord(group_id)
        while (entry := self._entry(key)) is not None:
            chord = json.loads(entry)
            if chord["id"] != chord_id:
                return
            ended = json.dumps({**chord, "ended": True}).encode()
            if self._write_entries({key: ended}, **{key: entry}):
                return

    def _delete_remains(self, group_id: str) -> None:
        """Deletes the entries that a worker has left, if it was killed at the end of the chord."""
        key = self.get_key_for_chord(group_id)
        if (chord_id := self.get(key)) is not None:
            with self._use() as store:
                parts = store.scan_state(f"{key}/{chord_id.decode()}/")
            if parts:
                self._delete_entries([self._header_key(group_id), *parts])

    def _delete_entries(self, keys: Iterable[str]) -> None:
        for key in keys:
            self._write_entries({key: None})

    def _join(self, header: bytes | None, values: list[bytes], count: int) -> Any:
        """Returns the argument of the callback of a chord whose parts have all finished."""
        if len(values) < count:
            raise ChordError(f"{count - len(values)} results have expired; see result_expires")
        parts = sorted(map(self.decode, values), key=lambda part: (part[0] is None, part[0]))
        for _, task_id, state, result in parts:
            if state in states.PROPAGATE_STATES:
                error = self.exception_to_python(result)
                raise ChordError(f"Dependency {task_id} raised {error!r}") from error
        if header is None:
            return [result for *_, result in parts]
        nested = result_from_tuple(self.decode(header), self.app)
        return _nest(nested, {task_id: result for _, task_id, _, result in parts})


def _stage_being_set() -> Stage:
    state = _state_being_set.get()
    # Celery stores this state after it has sent the next attempt, which may end first.
    if state == states.RETRY:
        return Stage.PROVISIONAL
    return Stage.FINAL if state in states.READY_STATES else Stage.ORDINARY


@contextlib.contextmanager
def _storing() -> Iterator[None]:
    try:
        yield
    except (errors.TooLargeError, errors.FullError) as error:
        raise BackendStoreError(f"cannot store the result: {error}") from error


def _nest(header: Any, results: dict[str, Any]) -> Any:
    """Arranges the results of tasks like the groups of a chord's header."""
    if isinstance(header, GroupResult):
        return [_nest(member, results) for member in header.results]
    return results[header.id]
