"""Reference counts and memory leaks."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import spanlog
from conftest import SMALL, rounds, wait_until

PAGE_KIB = 4


def resident_kib() -> int:
    """Returns the resident memory of this process, without pages of mapped files."""
    fields = Path("/proc/self/statm").read_bytes().split()
    return (int(fields[1]) - int(fields[2])) * PAGE_KIB


def growth_kib(work: Callable[[], None], count: int) -> int:
    """Returns how much memory `count` calls of `work` leak, after as many calls to warm up."""
    for _ in range(count):
        work()
    gc.collect()
    before = resident_kib()
    for _ in range(count):
        work()
    gc.collect()
    return resident_kib() - before


def test_arguments_keep_their_reference_counts(store: spanlog.Store) -> None:
    body, tags, key, value = b"body" * 30, "tags-of-mine", "key-of-mine", "value-of-mine"
    new = spanlog.NewMessage(body, tags=tags, keys=[key], properties={key: value})
    counted = (body, tags, key, value, new)
    before = [sys.getrefcount(thing) for thing in counted]
    for _ in range(rounds(200)):
        store.append("orders", body, tags=tags, keys=[key], properties={key: value})
        store.append("orders", new)
        store.append_many("orders", [body, new], tags=tags)
        with pytest.raises(spanlog.InvalidError):
            store.append("not a topic", body, tags=tags, keys=[key], properties={key: value})
        with pytest.raises(TypeError):
            store.append_many("orders", [body, new, 1], tags=tags)
    assert [sys.getrefcount(thing) for thing in counted] == before


def test_unused_messages_and_views_are_freed(store: spanlog.Store) -> None:
    store.append_many("orders", [b"x" * 50] * 256)

    def work() -> None:
        batch = store.read("orders")
        views = [memoryview(message) for message in batch]
        assert len(batch.bodies()) == len(views) == 256
        [(message.topic, message.tags, message.keys, message.properties) for message in batch]
        list(store.read("orders", copy=True))
        list(store.messages("orders"))

    assert growth_kib(work, rounds(100)) < 1024


def test_unused_errors_are_freed(store: spanlog.Store) -> None:
    def work() -> None:
        for call in (lambda: store.get(1), lambda: store.append("no topic", b"")):
            with pytest.raises(spanlog.SpanlogError):
                call()

    assert growth_kib(work, rounds(3000)) < 1024


def test_closed_stores_are_freed(root: Path) -> None:
    def work() -> None:
        with spanlog.Store(root, **SMALL) as store:
            store.append("orders", b"x")
            store.inspect()

    def held() -> tuple[int, int]:
        return len(os.listdir("/proc/self/fd")), len(os.listdir("/proc/self/task"))

    work()
    before = held()
    assert growth_kib(work, rounds(10)) < 2048
    # A joined thread can remain in the list for a short time.
    wait_until(lambda: all(now <= then for now, then in zip(held(), before, strict=True)))
