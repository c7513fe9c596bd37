"""Stores: appending, reading, retention, reports."""

from __future__ import annotations

import math
from pathlib import Path

import pytest

import spanlog
from conftest import SMALL


def bodies(store: spanlog.Store, topic: str, queue: int = 0) -> list[bytes]:
    return [message.body for message in store.messages(topic, queue)]


def test_message_keeps_all_its_fields(store: spanlog.Store) -> None:
    receipt = store.append(
        "orders",
        b"tea",
        queue=3,
        tags="drink",
        keys=["k1", "k2"],
        properties={"region": "n\u00f6rd"},
    )
    (message,) = store.read("orders", 3)
    assert (message.body, message.topic, message.queue) == (b"tea", "orders", 3)
    assert (message.tags, message.keys) == ("drink", ["k1", "k2"])
    assert message.properties["region"] == "n\u00f6rd"
    assert (
        (message.queue_offset, message.position)
        == (0, 0)
        == (receipt.queue_offset, receipt.position)
    )
    assert (message.store_time, message.size) == (receipt.store_time, receipt.end)
    assert message.unique_id == message.properties["UNIQ_KEY"]
    assert store.get(receipt.position).record == message.record


def test_new_message_sets_all_fields(store: spanlog.Store) -> None:
    new = spanlog.NewMessage(
        bytearray(b"old"),
        tags="t",
        keys=("a",),
        properties={"x": "y"},
        flag=-7,
        sys_flag=2,
        born_time=1_700_000_000.123,
        born_host="[::1]:80",
        reconsume_times=2,
        prepared_position=5,
    )
    store.append("orders", new)
    store.append_many("orders", [b"plain", new], tags="all")
    first, plain, last = store.read("orders")
    for message in (first, last):
        assert (message.body, message.flag, message.tags, message.keys) == (b"old", -7, "t", ["a"])
        assert (message.born_time, message.born_host) == (1_700_000_000.123, "[::1]:80")
        assert (message.reconsume_times, message.prepared_position) == (2, 5)
        assert message.sys_flag & 2 and message.properties["x"] == "y"
    assert (plain.body, plain.tags, plain.flag) == (b"plain", "all", 0)


@pytest.mark.parametrize("body", [b"", b"x", bytearray(b"ab"), memoryview(b"abc"), b"y" * 200_000])
def test_body_can_be_any_buffer(root: Path, body: bytes) -> None:
    with spanlog.Store(root, segment_size=1 << 20) as store:
        store.append("orders", body)
        store.append_many("orders", iter([body, body]))
        assert bodies(store, "orders") == [bytes(body)] * 3


def test_append_many_appends_all_or_none(store: spanlog.Store) -> None:
    receipt = store.append_many("orders", [b"%d" % number for number in range(100)], queue=1)
    assert receipt.queue_offset == 0
    after = store.append("orders", b"after", queue=1)
    assert (after.queue_offset, after.position) == (100, receipt.end)
    with pytest.raises(spanlog.TooLargeError):
        store.append_many("orders", [b"fits", b"x" * (1 << 17)], queue=1)
    with pytest.raises(TypeError):
        store.append_many("orders", [b"fits", 5], queue=1)  # type: ignore[list-item]
    assert len(bodies(store, "orders", 1)) == 101


def test_durable_appends_return_after_the_flush(root: Path) -> None:
    with spanlog.Store(root, **SMALL, durability="async=1d,1GiB") as store:
        one = store.append("orders", b"a", durable=True)
        assert store.watermarks().flushed >= one.end
        many = store.append_many("orders", [b"b", b"c"], durable=True)
        assert store.watermarks().flushed >= many.end
    with spanlog.Store(root, durability="group") as store:
        grouped = store.append("orders", b"d")
        assert store.watermarks().flushed >= grouped.end


def test_reading_continues_at_the_next_offset_of_a_batch(store: spanlog.Store) -> None:
    assert store.read("orders").status == "no_queue"
    store.append_many("orders", [b"%d" % number for number in range(10)])
    first = store.read("orders", max_messages=4)
    assert (first.status, len(first), first.next, first.bounds) == (
        "found",
        4,
        4,
        spanlog.Bounds(0, 10),
    )
    rest = store.read("orders", 0, first.next)
    assert first.bodies() + rest.bodies() == [b"%d" % number for number in range(10)]
    assert store.read("orders", 0, 10).status == "at_end"
    assert (store.read("orders", 0, 99).status, store.read("orders", 0, 99).next) == (
        "too_large",
        10,
    )
    assert len(store.read("orders", max_bytes=1)) == 1, "expected the first message"
    assert (first[0].body, first[-1].body) == (b"0", b"3")
    for index in (4, -5, 2**62):
        with pytest.raises(IndexError):
            first[index]


def test_iterator_continues_with_new_messages(store: spanlog.Store) -> None:
    messages = store.messages("orders", offset=1)
    assert list(messages) == []
    store.append_many("orders", [b"a", b"b", b"c"])
    assert [message.body for message in messages] == [b"b", b"c"]
    store.append("orders", b"d")
    assert [message.queue_offset for message in messages] == [3]


def test_iterator_skips_messages_that_retention_deleted(root: Path) -> None:
    options = {**SMALL, "background": False, "retention": 0, "delete_hours": "never"}
    with spanlog.Store(root, **options) as store:
        for number in range(40):
            store.append("orders", b"%d" % number * 4000)
        assert store.clean(retention="1h") == store.clean(retention="unlimited") == []
        assert store.clean()
        bounds = store.bounds("orders")
        assert bounds is not None and 0 < bounds.min < 40
        assert [m.queue_offset for m in store.messages("orders")] == list(range(bounds.min, 40))
        assert [m.queue_offset for m in store.read("orders")] == list(range(bounds.min, 40))
        assert store.read("orders", offset=0).status == "too_small"
        deleted = store.deleted_segments()
        assert deleted[0].base == 0 and "expired" in deleted[0].reason
        with pytest.raises(spanlog.GoneError) as caught:
            store.get(0)
        assert caught.value.start == store.watermarks().start


def test_reports_describe_directories_segments_and_queues(tmp_path: Path, root: Path) -> None:
    custom = spanlog.Thresholds(refuse=0.88, force=0.8)
    directories = [tmp_path / "a", spanlog.Directory(tmp_path / "b", thresholds=custom)]
    for path in ("a", "b", "c"):
        (tmp_path / path).mkdir()
    with spanlog.Store(root, directories=directories, **SMALL, placement="hash") as store:
        store.append("orders", b"x", queue=2)
        store.wait_indexed()  # reports do not include messages that are not indexed yet
        store.flush()  # otherwise the background flush could change the watermarks meanwhile
        report = store.inspect()
        assert report.segment_size == 1 << 16 and report.refused is None
        assert (
            report.queues
            == store.queues()
            == [spanlog.QueueReport("orders", 2, spanlog.Bounds(0, 1), None)]
        )
        assert report.watermarks == store.watermarks()
        first, second = store.disks()
        assert (first.path, second.path) == (str(tmp_path / "a"), str(tmp_path / "b"))
        assert (first.thresholds, second.thresholds) == (spanlog.Thresholds(), custom)
        assert first.used_ratio is not None and 0.0 <= first.used_ratio <= 1.0
        assert not math.isnan(first.used_ratio) and first.available_bytes
        (segment,) = store.segments()
        assert (segment.base, segment.len_bytes, segment.deleted) == (0, 1 << 16, False)
        plan = store.plan_clean()
        assert (plan.delete_count, plan.start, plan.decisions[0].reason) == (0, None, "kept_last")
        store.add_directory(spanlog.Directory(tmp_path / "c", role="draining"))
        assert [disk.role for disk in store.disks()] == ["read-write", "read-write", "draining"]
        store.set_role(tmp_path / "c", "read-write")
        store.remove_directory(tmp_path / "c")
        assert len(store.disks()) == 2
    with spanlog.Store(root) as store:
        assert store.recovery().was_clean and store.recovery().torn_tail is None
    spanlog.destroy(root)
    assert not (tmp_path / "a").exists() and not root.exists()


def test_offsets_are_unsigned_64_bit_integers(store: spanlog.Store) -> None:
    assert store.read("orders", 0, 2**63 + 1).status == "no_queue"
    for offset in (-1, 2**64):
        with pytest.raises(OverflowError):
            store.read("orders", 0, offset)


def test_objects_have_a_readable_repr(store: spanlog.Store, root: Path) -> None:
    assert (store.root, store.closed) == (str(root), False)
    assert repr(store) == f"<spanlog.Store {root} open>"
    receipt = store.append("orders", b"abc")
    batch = store.read("orders")
    assert repr(batch) == "<spanlog.Batch found messages=1 next=1>"
    assert "orders/0 queue_offset=0" in repr(batch[0]) and "queue_offset=0" in repr(receipt)
    assert receipt != store.append("orders", b"abc") and len({receipt, receipt}) == 1
    assert repr(spanlog.NewMessage(b"ab")) == "<spanlog.NewMessage body=2 bytes>"
