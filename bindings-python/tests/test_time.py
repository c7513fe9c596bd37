"""Durations are seconds or timedeltas, and points in time are seconds or datetimes."""

from __future__ import annotations

import inspect
import math
import re
import time
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest

import spanlog
from conftest import SMALL


def test_no_name_has_a_unit_of_time() -> None:
    stubs = Path(spanlog.__file__).with_name("_spanlog.pyi").read_text("utf-8")
    classes = [thing for thing in vars(spanlog).values() if inspect.isclass(thing)]
    members = " ".join(name for kind in classes for name in dir(kind))
    assert "store_time" in members and re.findall(r"\w+_[mu]s\b", f"{stubs} {members}") == []


def test_points_in_time_survive_a_round_trip(store: spanlog.Store) -> None:
    # Multiplying many of them by 1000 gives slightly less or more than a whole number.
    times = [(start + ms) / 1000 for start in (1, 1_100_000_000_000) for ms in range(200)]
    zone = timezone(timedelta(hours=5, minutes=30))
    for given in (times, [datetime.fromtimestamp(seconds, zone) for seconds in times]):
        receipt = store.append_many(
            "t", [spanlog.NewMessage(b"", born_time=at) for at in given[::2]]
        )
        stored = store.messages("t", 0, receipt.queue_offset)
        assert [message.born_time for message in stored] == times[::2]


def test_time_between_milliseconds_is_rounded_down_like_the_store_time(
    store: spanlog.Store,
) -> None:
    stored = store.append("orders", b"", keys=["k"]).store_time
    assert abs(stored - time.time()) < 3600
    for at in (stored, stored + 0.0009, datetime.fromtimestamp(stored, UTC)):
        assert len(store.query("orders", "k", from_time=at, to_time=at)) == 1
    assert not store.query("orders", "k", to_time=stored - 0.0001)
    assert len(store.query("orders", "k", from_time=-math.inf, to_time=math.inf)) == 1


@pytest.mark.parametrize(
    ("wrong", "error"),
    [(datetime(2030, 1, 1), ValueError), (math.nan, ValueError), (timedelta(1), TypeError)],
)
def test_point_in_time_must_be_unambiguous(
    store: spanlog.Store, wrong: Any, error: type[Exception]
) -> None:
    with pytest.raises(error, match=r"deliver_at is .* with a time zone"):
        store.append("orders", b"", deliver_at=wrong)


@pytest.mark.parametrize(
    ("given", "expected"),
    [(timedelta(minutes=2), 120), (2.007, 2.007), (1e-9, 0.001), (math.inf, math.inf)],
)
def test_durations_are_returned_in_seconds(root: Path, given: Any, expected: float) -> None:
    with spanlog.Store(root, retention=given, **SMALL) as store:
        assert store.options()["retention"] == expected
        report = store.cursor("jobs", "workers", visibility=given, hold_age=given).report()
        assert report.visibility == expected
        assert report.hold_age == (None if expected == math.inf else expected)


def test_calls_accept_timedeltas(root: Path) -> None:
    hour = timedelta(hours=1)
    with spanlog.Store(root, test_clock=True, **SMALL) as store:
        jobs = store.cursor("jobs", "workers")
        stored = jobs.put(b"", delay=hour, ttl=math.inf).store_time
        assert store.delayed()[0].time == pytest.approx(stored + 3600, abs=600)
        store.set_state("short", b"", ttl=hour)
        store.set_state("long", b"", ttl=math.inf)
        assert jobs.get(timeout=timedelta(0)) is None
        store.advance_clock(2 * hour)
        assert list(store.scan_state()) == ["long"]
        jobs.nack(next(jobs), delay=hour)
        assert jobs.next_due_time == pytest.approx(time.time() + 3600, abs=600)


def test_options_in_force_can_be_given_again(tmp_path: Path) -> None:
    with spanlog.Store(tmp_path / "Store", owner_timeout="1500ms") as store:
        assert store.options()["owner_timeout"] == 1.5
    for kind in (spanlog.Store, spanlog.Queue):
        with kind(tmp_path / kind.__name__) as first:
            options = first.options()
        with kind(tmp_path / kind.__name__, **options) as second:
            assert second.options() == options


def test_delivery_time_is_rounded_up(store: spanlog.Store) -> None:
    due = int(time.time()) + 3600
    store.append("orders", b"", deliver_at=due + 0.0002)
    assert round(store.delayed()[0].time * 1000) == due * 1000 + 1


def test_message_for_the_next_millisecond_is_not_early(store: spanlog.Store) -> None:
    for _ in range(100):
        due = time.time() + 0.0005
        store.append("orders", repr(due), deliver_at=due)
    assert store.wait("orders", 0, 99)
    assert all(message.store_time >= message.json() for message in store.messages("orders"))


@pytest.mark.parametrize("scale", [10**3, 10**6, 10**9])
def test_time_in_another_unit_is_refused(store: spanlog.Store, scale: int) -> None:
    with pytest.raises(spanlog.InvalidError, match=r"from_time is .* looks like"):
        store.query("orders", "k", from_time=time.time() * scale)
