"""Message bodies as buffers, and their lifetime."""

from __future__ import annotations

import gc
import shutil
import zlib
from pathlib import Path

import pytest

import spanlog
from conftest import SMALL


def append_and_read(store: spanlog.Store, body: bytes, copy: bool = False) -> spanlog.Message:
    offset = store.append("orders", body).queue_offset
    return store.read("orders", 0, offset, copy=copy)[0]


@pytest.mark.parametrize("zero_copy", [False, True])
def test_view_outlives_message_store_and_files(root: Path, zero_copy: bool) -> None:
    """Views used to read unmapped memory after the store was closed."""
    store = spanlog.Store(root, **SMALL, zero_copy=zero_copy)
    view = memoryview(append_and_read(store, b"stays" * 100))
    store.close()
    del store
    gc.collect()
    shutil.rmtree(root)
    assert bytes(view) == b"stays" * 100
    assert bytes(view[5:10]) == b"stays"


@pytest.mark.parametrize("copy", [False, True])
def test_view_is_read_only_and_contains_the_body(store: spanlog.Store, copy: bool) -> None:
    message = append_and_read(store, b"body", copy)
    view = memoryview(message)
    assert (view.readonly, view.nbytes, view.format, view.ndim) == (True, 4, "B", 1)
    assert view.obj is message and bytes(message) == b"body" and len(message) == 4
    with pytest.raises(TypeError):
        view[0] = 1
    assert append_and_read(store, b"").body == b"" == bytes(memoryview(append_and_read(store, b"")))


def test_copied_message_releases_its_segment(root: Path) -> None:
    # Without background threads, because they also use segments.
    with spanlog.Store(root, **SMALL, background=False, zero_copy=True) as store:
        for _ in range(20):
            store.append("orders", b"x" * 10_000)
        copied = store.read("orders", copy=True)[0]
        assert not store.segments()[0].held
        lent = store.read("orders")[0]
        assert store.segments()[0].held and copied.body == lent.body
        del lent
        assert not store.segments()[0].held


def test_view_outlives_the_page_of_its_message(store: spanlog.Store) -> None:
    """The page of a truncated file is missing like that of a dead disk."""
    view = memoryview(append_and_read(store, b"stays"))
    store.flush()
    path = store.segments()[0].path
    store.close()
    Path(path).write_bytes(b"")
    assert bytes(view) == b"stays"


def test_messages_outlive_their_batch(store: spanlog.Store) -> None:
    store.append_many("orders", [b"%d" % number for number in range(300)])
    kept = [
        message
        for message in store.read("orders", max_messages=300)
        if message.queue_offset % 100 == 0
    ]
    gc.collect()
    assert [bytes(message) for message in kept] == [b"0", b"100", b"200"]


def test_message_supports_many_views(store: spanlog.Store) -> None:
    message = append_and_read(store, b"body")
    views = [memoryview(message) for _ in range(100)]
    again = store.read("orders")[0]
    assert {bytes(view) for view in views} == {b"body"} == {bytes(memoryview(again))}


def test_caller_may_change_a_buffer_after_the_append(store: spanlog.Store) -> None:
    body = bytearray(b"before")
    store.append("orders", body)
    body[:] = b"after!"
    store.append_many("orders", [body])
    body[:] = b"never!"
    body.append(0)
    assert store.read("orders").bodies() == [b"before", b"after!"]


def test_compressed_body_is_decompressed(store: spanlog.Store) -> None:
    body = b"two teapots " * 1000
    stored = zlib.compress(body)
    store.append("orders", spanlog.NewMessage(stored, sys_flag=0x301))
    store.append("orders", spanlog.NewMessage(stored[:-5], sys_flag=0x301))
    store.append("orders", b"tea")
    batch = store.read("orders")
    message, damaged, last = batch
    assert message.body == body == bytes(message) and len(message) == len(body)
    assert message.stored_body == stored
    view = memoryview(message)
    del message
    gc.collect()
    assert view == body
    assert damaged.stored_body == stored[:-5] and last.body == b"tea" and repr(damaged)
    for look in (lambda: damaged.body, lambda: memoryview(damaged), lambda: len(damaged)):
        with pytest.raises(spanlog.CorruptError) as raised:
            look()
        assert raised.value.offset == damaged.position
    with pytest.raises(spanlog.CorruptError):
        batch.bodies()


def test_text_and_json_are_bodies(store: spanlog.Store, root: Path) -> None:
    order = {"item": "th\u00e9", "sizes": [1, 2.5, None]}
    store.append_many("orders", ["th\u00e9", order, spanlog.NewMessage([1, 2])])
    text, mapping, sequence = store.read("orders")
    assert (text.body, text.text()) == (b"th\xc3\xa9", "th\u00e9")
    assert (mapping.json(), sequence.body) == (order, b"[1,2]")
    with pytest.raises(ValueError, match="Expecting value"):
        text.json()
    with pytest.raises(UnicodeDecodeError):
        append_and_read(store, b"\xff").text()
    with pytest.raises(ValueError, match="not JSON compliant"):
        store.append("orders", [float("nan")])
    with spanlog.Queue(root.with_name("queue")) as queue:
        for one_body in ("tea", order):
            with pytest.raises(TypeError):
                queue.push_many(one_body)
        queue.push(order)
        assert [record.json() for record in queue.reader().pop_many()] == [order]
