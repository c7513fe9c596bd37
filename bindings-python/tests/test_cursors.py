"""Cursors: job queues, delivery, acknowledgement, redelivery, iteration, asyncio."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

import spanlog
from conftest import HANG_TIMEOUT_S, INTERRUPTIBLE, SMALL, interrupt, wait_until


def fill(store: spanlog.Store, count: int) -> None:
    for number in range(count):
        store.append("orders", b"%d" % number, queue=number % 3)


def test_cursor_is_a_job_queue(store: spanlog.Store) -> None:
    jobs = store.cursor("jobs", "workers")
    assert jobs.get(timeout=0) is None and jobs.get(timeout=0.15) is None
    receipt = jobs.put(b"a", queue=1, tags="t", keys=["k"], properties={"x": "y"}, durable=True)
    jobs.put(spanlog.NewMessage(b"b", tags="u"))
    assert (receipt.queue_offset, jobs.qsize()) == (0, 2), "jobs count as soon as they are appended"
    first, second = sorted((next(jobs), next(jobs)), key=bytes)
    assert (first.body, first.queue, first.tags, first.keys) == (b"a", 1, "t", ["k"])
    assert (first.properties["x"], second.body, second.tags) == ("y", b"b", "u")
    assert jobs.get(timeout=0) is None and jobs.qsize() == 2
    jobs.ack(first)
    jobs.ack(second)
    assert jobs.qsize() == 0
    for timeout in (-1, float("nan")):
        with pytest.raises(ValueError, match=r"timeout is .*: it must be 0 or more"):
            jobs.get(timeout=timeout)


def test_jobs_are_counted_listed_purged_and_sent_back(store: spanlog.Store) -> None:
    jobs = store.cursor("jobs", "workers", visibility=HANG_TIMEOUT_S)
    for body in (b"dies", b"runs", b"waits"):
        jobs.put(body)
    jobs.dead_letter(next(jobs))
    running = next(jobs)
    assert jobs.counts() == spanlog.JobCounts(ready=1, running=1, delayed=0, dead=1)
    assert [job.text for job in jobs.jobs() + jobs.jobs("dead")] == ["waits", "dies"]
    with pytest.raises(spanlog.InvalidError):
        jobs.purge("running")
    assert (jobs.purge(), jobs.redrive(max_messages=0), jobs.redrive()) == (1, 0, 1)
    jobs.ack(running)
    assert next(jobs).body == b"dies"


def test_returned_jobs_are_delivered_again(store: spanlog.Store) -> None:
    jobs = store.cursor("jobs", "workers", visibility=HANG_TIMEOUT_S)
    jobs.put(b"a")
    for attempt in range(1, 4):
        job = jobs.get(timeout=HANG_TIMEOUT_S)
        assert job is not None and job.attempt == attempt
        jobs.nack(job, delay=0.05 * attempt)
    job = next(jobs)
    jobs.extend(job, 0.05)
    job = next(jobs)
    assert job.attempt == 5
    for call, name in ((jobs.nack, "delay"), (jobs.extend, "time")):
        with pytest.raises(ValueError, match=f"{name} is -1: it must be 0 or more"):
            call(job, **{name: -1})
    jobs.nack(job, delay=3600)
    assert jobs.get(timeout=0) is None and jobs.qsize() == 1
    with pytest.raises(spanlog.LeaseLostError):
        jobs.extend(job, 0)


def test_lease_stands_for_its_job_and_can_be_endless(store: spanlog.Store) -> None:
    jobs = store.cursor("jobs", "workers", visibility=float("inf"))
    jobs.put(b"")
    job = jobs.get(timeout=HANG_TIMEOUT_S)
    assert job and job.lease, "a job without a body is true too"
    jobs.extend(job.lease, float("inf"))
    assert jobs.next_due_time is None and store.read("jobs")[0].lease is None
    with pytest.raises(spanlog.InvalidError):
        jobs.ack("not a lease")
    store.cursor("jobs", "workers").ack(job.lease)
    assert jobs.qsize() == 0


def test_cursor_skips_messages_that_its_filter_excludes(store: spanlog.Store) -> None:
    jobs = store.cursor("jobs", "workers", tags="a || b", where="price > 10")
    for number in range(30):
        jobs.put(b"%d" % number, tags="abc"[number % 3], properties={"price": str(number)})
    assert [int(job.body) for job in jobs.poll(timeout=0)] == [
        n for n in range(11, 30) if n % 3 != 2
    ]
    assert jobs.get(timeout=0) is None
    with pytest.raises(spanlog.InvalidError) as caught:
        store.cursor("jobs", "other", where="price >")
    assert caught.value.offset == 7


def test_threads_and_handles_share_jobs(store: spanlog.Store) -> None:
    first, second = (store.cursor("jobs", "workers") for _ in range(2))
    runs: list[int] = []

    def work(jobs: spanlog.Cursor) -> None:
        for job in jobs:
            runs.append(int(job.body))
            jobs.ack(job)

    threads = [threading.Thread(target=work, args=(jobs,)) for jobs in (first, second) * 2]
    for thread in threads:
        thread.start()
    for number in range(500):
        first.put(b"%d" % number, queue=number % 2)
    wait_until(lambda: first.qsize() == 0)
    first.close()
    second.close()
    for thread in threads:
        thread.join(HANG_TIMEOUT_S)
    assert sorted(runs) == list(range(500))


def test_only_unacknowledged_jobs_are_delivered_again_after_a_kill(
    root: Path, python: Callable[..., subprocess.Popen[str]]
) -> None:
    """All jobs since the last flush used to be delivered again."""
    program = """
import os, signal, sys, spanlog
jobs = spanlog.Store(sys.argv[1], segment_size=1 << 16).cursor("jobs", "workers")
for number in range(100):
    jobs.put(b"%d" % number)
for job in jobs:
    if job.body == b"99":
        os.kill(os.getpid(), signal.SIGKILL)
    jobs.ack(job)
"""
    child = python(program, root)
    assert child.communicate(timeout=HANG_TIMEOUT_S) == ("", "")
    assert child.returncode == -signal.SIGKILL
    with spanlog.Store(root) as store:
        (again,) = store.cursor("jobs", "workers").poll(timeout=0)
        assert (again.body, again.attempt) == (b"99", 2)


def test_acknowledged_messages_are_not_delivered_again(root: Path) -> None:
    with spanlog.Store(root, **SMALL) as store:
        fill(store, 9)
        with store.cursor("orders", "billing") as cursor:
            assert (cursor.name, cursor.topic) == ("billing", "orders")
            delivery = cursor.poll(timeout=0)
            assert len(delivery) == 9 and {message.attempt for message in delivery} == {1}
            assert (delivery.missed, delivery.failures) == ([], [])
            for message in delivery:
                if message.queue == 0:
                    cursor.ack(message)
            cursor.ack_up_to(1, 2)
            cursor.ack(delivery.messages[7].lease or "")
            assert cursor.lag().messages == 3
    with spanlog.Store(root) as store:
        (report,) = store.cursors()
        assert (report.topic, report.name, report.is_open) == ("orders", "billing", False)
        assert [queue.acknowledged for queue in report.queues] == [3, 2, 0]
        with store.cursor("orders", "billing") as cursor:
            left = {(message.queue, message.queue_offset) for message in cursor.poll(timeout=0)}
            assert left == {(1, 2), (2, 0), (2, 2)}
            assert "billing" in repr(cursor)


def test_unacknowledged_messages_are_delivered_again(store: spanlog.Store) -> None:
    fill(store, 1)
    with store.cursor("orders", "billing", visibility=0.05) as cursor:
        (first,) = cursor.poll(timeout=0)
        assert cursor.next_due_time is not None and cursor.next_due_time >= first.store_time + 0.049
        (again,) = cursor.poll(timeout=HANG_TIMEOUT_S)
        assert (first.attempt, again.attempt, again.body) == (1, 2, first.body)
        cursor.ack(again)
        assert not cursor.poll(timeout=0.1)


def test_cursors_can_be_moved_and_deleted(store: spanlog.Store) -> None:
    fill(store, 9)
    cursor = store.cursor("orders", "a", from_end=True)
    assert not cursor.poll(timeout=0)
    cursor.seek("start")
    assert len(cursor.poll(timeout=0)) == 9
    cursor.seek(queue=1, offset=2)
    cursor.seek("end")
    cursor.seek(time=0)
    assert len(cursor.poll(max_messages=2, timeout=0)) == 2
    for wrong in ({}, {"queue": 1}, {"to": "middle"}, {"to": "start", "time": 1}):
        with pytest.raises(TypeError):
            cursor.seek(**wrong)
    with pytest.raises(spanlog.InvalidError):
        cursor.ack(store.read("orders")[0])
    with pytest.raises(spanlog.LockedError):
        store.delete_cursor("orders", "a")
    cursor.close()
    cursor.close()
    store.cursor("orders", "b").close()
    assert [report.name for report in store.cursors()] == ["a", "b"]
    store.delete_cursor("orders", "a")
    assert [report.name for report in store.cursors()] == ["b"]


CALLS: dict[str, Callable[[spanlog.Cursor], object]] = {
    "release": lambda cursor: cursor.release("0:0:0:0"),
    "ack_up_to": lambda cursor: cursor.ack_up_to(0, 0),
    "flush": lambda cursor: cursor.flush(),
    "counts": lambda cursor: cursor.counts(),
    "get": lambda cursor: cursor.get(),
    "jobs": lambda cursor: cursor.jobs("ready"),
    "purge": lambda cursor: cursor.purge(),
    "redrive": lambda cursor: cursor.redrive(),
    "lag": lambda cursor: cursor.lag(),
    "name": lambda cursor: cursor.name,
    "next_due_time": lambda cursor: cursor.next_due_time,
    "poll": lambda cursor: cursor.poll(timeout=0),
    "put": lambda cursor: cursor.put(b""),
    "qsize": lambda cursor: cursor.qsize(),
    "report": lambda cursor: cursor.report(),
    "seek": lambda cursor: cursor.seek("end"),
    "topic": lambda cursor: cursor.topic,
    "watch": lambda cursor: cursor.watch(),
}


def test_every_method_of_a_closed_cursor_raises_closed_error(store: spanlog.Store) -> None:
    public = {name for name in dir(spanlog.Cursor) if not name.startswith("_")}
    assert public - {"close", "ack", "nack", "extend", "dead_letter"} == set(CALLS)
    cursor = store.cursor("orders", "billing")
    fill(store, 1)
    (message,) = cursor.poll(timeout=0)
    cursor.close()
    other = store.cursor("orders", "other")
    store.close()
    with_message: list[Callable[[spanlog.Cursor], object]] = [
        lambda cursor: cursor.ack(message),
        lambda cursor: cursor.nack(message),
        lambda cursor: cursor.extend(message, 1),
        lambda cursor: cursor.dead_letter(message),
    ]
    for closed in (cursor, other):
        for call in (*CALLS.values(), *with_message):
            with pytest.raises(spanlog.ClosedError):
                call(closed)
        assert list(closed) == []
        closed.close()


@pytest.mark.parametrize("ending", ["store", "cursor"])
def test_iteration_waits_until_cursor_or_store_is_closed(store: spanlog.Store, ending: str) -> None:
    """Closing the cursor used to leave its workers waiting forever."""
    cursor = store.cursor("orders", "billing", visibility=HANG_TIMEOUT_S)
    seen: list[bytes] = []

    def work() -> None:
        for message in cursor:
            cursor.ack(message)
            seen.append(message.body)

    worker = threading.Thread(target=work)
    worker.start()
    for number in range(20):
        store.append("orders", b"%d" % number)
    wait_until(lambda: len(seen) == 20)
    (store if ending == "store" else cursor).close()
    worker.join(HANG_TIMEOUT_S)
    assert not worker.is_alive() and seen == [b"%d" % number for number in range(20)]


def test_iteration_ends_when_its_own_loop_closes_the_cursor(store: spanlog.Store) -> None:
    """It used to continue with messages that could not be acknowledged any more."""
    fill(store, 9)
    cursor = store.cursor("orders", "billing")
    for number, message in enumerate(cursor):
        assert number == 0
        cursor.ack(message)
        cursor.close()


def test_iteration_takes_one_message_at_a_time(store: spanlog.Store) -> None:
    """The first of several threads used to take 256 messages, while the others waited."""
    fill(store, 9)
    cursor = store.cursor("orders", "billing", visibility=HANG_TIMEOUT_S)
    next(cursor)
    assert len(cursor.poll(timeout=0)) == 8


def test_iteration_raises_gone_error_once_and_continues(root: Path) -> None:
    options = {**SMALL, "background": False, "retention": 0, "delete_hours": "never"}
    with spanlog.Store(root, **options) as store:
        cursor = store.cursor("orders", "slow", hold_bytes=0)
        for number in range(40):
            store.append("orders", b"%d" % number * 4000)
        assert store.clean()
        bounds = store.bounds("orders")
        assert bounds is not None and bounds.min > 0
        with pytest.raises(spanlog.GoneError) as caught:
            next(cursor)
        assert caught.value.range == range(bounds.min) and caught.value.start == bounds.min
        assert next(cursor).queue_offset == bounds.min
        cursor.close()


def test_ctrl_c_interrupts_an_iteration(
    root: Path, python: Callable[..., subprocess.Popen[str]]
) -> None:
    program = f"""{INTERRUPTIBLE}
import sys, spanlog
with spanlog.Store(sys.argv[1], segment_size=1 << 16) as store:
    cursor = store.cursor("orders", "billing")
    try:
        print("waiting", flush=True)
        next(cursor)
    except KeyboardInterrupt:
        print("interrupted", flush=True)
"""
    child = python(program, root)
    assert child.stdout is not None and child.stdout.readline() == "waiting\n"
    assert interrupt(child) == ("interrupted\n", "")


def test_async_tasks_share_jobs(store: spanlog.Store) -> None:
    async def work(jobs: spanlog.Cursor, done: list[bytes]) -> None:
        async for job in spanlog.aio.jobs(jobs):
            if job.body == b"retry" and job.attempt < 3:
                jobs.nack(job, delay=0.01)
            else:
                done.append(job.body)
                jobs.ack(job)

    async def main() -> None:
        done: list[bytes] = []
        with store.cursor("jobs", "workers", visibility=HANG_TIMEOUT_S) as jobs:
            workers = asyncio.gather(*(work(jobs, done) for _ in range(3)))
            for body in (b"a", b"retry", b"b"):
                await asyncio.sleep(0)
                jobs.put(body)
            while jobs.qsize():
                await asyncio.sleep(0.001)
        await asyncio.wait_for(workers, HANG_TIMEOUT_S)
        assert sorted(done) == [b"a", b"b", b"retry"]

    asyncio.run(main())


def test_async_deliveries_include_redelivered_messages(store: spanlog.Store) -> None:
    async def consume() -> list[tuple[bytes, int]]:
        seen = []
        with store.cursor("orders", "billing", visibility=0.03) as cursor:
            async for delivery in spanlog.aio.deliveries(cursor):
                for message in delivery:
                    seen.append((message.body, message.attempt))
                    if message.body != b"retry" or message.attempt == 3:
                        cursor.ack(message)
                if len(seen) == 5:
                    return seen
        raise AssertionError

    async def main() -> None:
        consumer = asyncio.ensure_future(consume())
        for body in (b"a", b"retry", b"b"):
            await asyncio.sleep(0)
            store.append("orders", body)
        seen = await asyncio.wait_for(consumer, HANG_TIMEOUT_S)
        assert sorted(seen) == [(b"a", 1), (b"b", 1), *((b"retry", n) for n in (1, 2, 3))]

    asyncio.run(main())
