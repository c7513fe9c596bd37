"""Finding messages by tag, property, key, id and time; verification."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

import spanlog
from conftest import SMALL


def test_read_filters_by_tags(store: spanlog.Store) -> None:
    for number in range(300):
        store.append("orders", b"%d" % number, tags="abc"[number % 3])
    batch = store.read("orders", tags="a || b", max_messages=4)
    assert [message.tags for message in batch] == ["a", "b", "a", "b"]
    assert batch.next == 5
    bodies = [int(message.body) for message in store.messages("orders", tags="c")]
    assert bodies == list(range(2, 300, 3))
    assert store.read("orders", tags="none").status == "no_match"
    assert list(store.messages("orders", tags="none")) == []
    assert len(list(store.messages("orders", tags="*"))) == 300


def test_read_filters_by_properties(store: spanlog.Store) -> None:
    for number in range(300):
        region = "eu" if number % 3 else "us"
        store.append("orders", b"%d" % number, properties={"price": str(number), "region": region})
    expensive = "price >= 290 AND region = 'eu'"
    batch = store.read("orders", where=expensive)
    assert [int(message.body) for message in batch] == [290, 292, 293, 295, 296, 298, 299]
    assert [int(message.body) for message in store.messages("orders", where="price < 2")] == [0, 1]
    assert store.read("orders", where=expensive, tags="none").status == "no_match"
    for wrong, offset in (("price >", 7), ("", 0)):
        with pytest.raises(spanlog.InvalidError, match="condition") as caught:
            store.read("orders", where=wrong)
        assert caught.value.offset == offset


def test_messages_are_found_by_key_id_and_time(store: spanlog.Store) -> None:
    for number in range(10):
        store.append("orders", b"%d" % number, keys=[f"k{number % 2}", "all"], tags="t", queue=1)
    before = store.read("orders", 1)[0].store_time
    odd = [b"9", b"7", b"5", b"3", b"1"]
    assert [message.body for message in store.query("orders", "k1")] == odd
    assert len(store.query("orders", "all", max_messages=3)) == 3
    assert len(store.query("orders", "all", from_time=before)) == 10
    assert store.query("orders", "all", to_time=before - 1).status == "no_match"
    assert len(store.query("orders", "t", kind="tag")) == 10
    last = store.read("orders", 1, 9)[0]
    assert last.unique_id is not None
    (found,) = store.find_by_id("orders", last.unique_id)
    assert (found.body, found.queue_offset) == (b"9", 9)
    assert store.offset_at("orders", 1, time=before) == 0
    assert store.offset_at("orders", 1, time=last.store_time, boundary="upper") == 9
    for wrong in ({"kind": "body"}, {"max_messages": 0}):
        with pytest.raises(ValueError, match=r"kind|max_messages"):
            store.query("orders", "k", **wrong)
    with pytest.raises(ValueError, match="boundary"):
        store.offset_at("orders", time=0, boundary="middle")  # type: ignore[arg-type]


def test_verify_reports_progress_and_a_sound_store(root: Path) -> None:
    steps: list[tuple[int, int]] = []
    with spanlog.Store(root, **SMALL) as store:
        for _ in range(50):
            store.append("orders", b"x" * 5000)
        report = store.verify(progress=lambda *step: steps.append(step))
        assert (report.is_sound, report.records, report.findings) == (True, 50, [])
        assert not report.was_closed
    assert all(0 <= done <= total for done, total in steps)
    assert steps[-1][0] == steps[-1][1] > 0
    report = spanlog.verify(root)
    assert (report.is_sound, report.records, report.was_closed) == (True, 50, True)


def test_verify_locates_a_corrupt_record(root: Path) -> None:
    with spanlog.Store(root, **SMALL) as store:
        store.append_many("orders", [b"first", b"second", b"third"])
    segment = root / "commitlog" / "00000000000000000000"
    segment.write_bytes(segment.read_bytes().replace(b"second", b"sec0nd"))
    report = spanlog.verify(root)
    assert not report.is_sound
    (finding,) = [finding for finding in report.findings if finding.kind == "record"]
    assert finding.is_damage and finding.path == str(segment)
    assert finding.range is not None and len(finding.range) == finding.len_bytes > 0
    with pytest.raises(spanlog.InvalidError):
        spanlog.verify(root / "nowhere")


def test_exception_in_progress_stops_a_verification(store: spanlog.Store) -> None:
    store.append("orders", b"x")

    def stop(done: int, total: int) -> None:
        raise RuntimeError(f"stopped at {done} of {total}")

    with pytest.raises(RuntimeError, match="stopped at"):
        store.verify(progress=stop)
    with pytest.raises(KeyboardInterrupt):
        store.verify(progress=lambda *_: signal.raise_signal(signal.SIGINT))
    assert store.verify().is_sound
