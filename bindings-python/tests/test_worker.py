"""Workers. Tests marked `both` cover the one for threads and the one for asyncio."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import multiprocessing
import os
import pickle
import queue
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import BrokenExecutor, ProcessPoolExecutor
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import spanlog
from conftest import HANG_TIMEOUT_S, SMALL, wait_until

DAY = 86400
Start = Callable[..., subprocess.Popen[str]]


@pytest.fixture
def store(root: Path) -> Iterator[spanlog.Store]:
    with spanlog.Store(root, **SMALL, test_clock=True) as opened:
        yield opened


@pytest.fixture
def jobs(store: spanlog.Store) -> spanlog.Cursor:
    return store.cursor("jobs", "workers", visibility=DAY)


def run_in_threads(jobs: spanlog.Cursor, handler: Any, **options: Any) -> None:
    spanlog.Worker(jobs, handler, **options).run(until_idle=True)


def run_in_loop(jobs: spanlog.Cursor, handler: Any, **options: Any) -> None:
    async def handle(job: spanlog.Message) -> object:
        await asyncio.sleep(0)
        return handler(job)

    asyncio.run(spanlog.aio.Worker(jobs, handle, **options).run(until_idle=True))


both = pytest.mark.parametrize("work", [run_in_threads, run_in_loop])


def reasons(store: spanlog.Store) -> list[str]:
    return [dead.properties["DLQ_REASON"] for dead in store.messages("%DLQ%workers")]


def fail(_job: spanlog.Message) -> None:
    raise ValueError("no")


@both
def test_each_job_runs_once_and_signal_handlers_are_restored(
    jobs: spanlog.Cursor, work: Any
) -> None:
    handlers = [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)]
    for number in range(100):
        jobs.put([number])
    done: list[int] = []
    work(jobs, lambda job: done.extend(job.json()), concurrency=4)
    assert sorted(done) == list(range(100)) and jobs.qsize() == 0
    assert handlers == [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)]


@both
def test_delays_double_up_to_the_cap_and_attempts_are_limited_by_default(
    store: spanlog.Store, jobs: spanlog.Cursor, work: Any
) -> None:
    jobs.put("fails")
    for days in [2, 4, 8, 16, *[20] * 15]:
        work(jobs, fail, backoff=2 * DAY, max_backoff=20 * DAY)
        store.advance_clock(days / 2 * DAY - 3600)
        assert jobs.get(timeout=0) is None
        store.advance_clock(days / 2 * DAY + 3600)
    assert reasons(store) == []
    work(jobs, fail)
    assert reasons(store) == ["ValueError: no"] and jobs.qsize() == 0


class UnprintableError(Exception):
    def __str__(self) -> str:
        raise RuntimeError


@both
def test_any_exception_becomes_the_reason(store: spanlog.Store, work: Any) -> None:
    errors = [
        SystemExit(3),
        KeyboardInterrupt(),
        asyncio.CancelledError(),
        UnprintableError(),
        ValueError("\ud800\x01\x02" + "x" * 100_000),
        spanlog.ClosedError("another store"),
    ]
    jobs = store.cursor("jobs", "workers", max_attempts=2)
    for number in range(len(errors)):
        jobs.put(str(number))

    def handler(job: spanlog.Message) -> None:
        raise errors[int(job.text())]

    work(jobs, handler, backoff=0)
    for error, reason in zip(errors, reasons(store), strict=True):
        assert type(error).__name__ in reason


@both
def test_handler_can_fail_permanently_or_choose_the_delay(
    store: spanlog.Store, jobs: spanlog.Cursor, work: Any
) -> None:
    def handler(job: spanlog.Message) -> None:
        if job.text() == "bad":
            raise spanlog.PermanentError("no such user")
        jobs.nack(job, delay=DAY)

    jobs.put("bad")
    jobs.put("later")
    work(jobs, handler)
    assert reasons(store) == ["spanlog.errors.PermanentError: no such user"]
    assert jobs.qsize() == 1 and jobs.get(timeout=0) is None


def test_job_that_crashed_its_workers_too_often_is_not_run(
    store: spanlog.Store, jobs: spanlog.Cursor
) -> None:
    jobs.put("poison")
    for _ in range(20):
        jobs.nack(next(jobs))
    started: list[spanlog.Message] = []
    run_in_threads(jobs, started.append)
    assert started == [] and "did not finish" in reasons(store)[0]


def test_work_that_was_not_done_is_not_acknowledged(store: spanlog.Store) -> None:
    async def coroutine(_job: spanlog.Message) -> None:
        pass

    def generator(_job: spanlog.Message) -> Iterator[None]:
        yield

    jobs = store.cursor("jobs", "workers", max_attempts=1)
    with pytest.raises(TypeError, match=r"spanlog\.aio\.Worker"):
        spanlog.Worker(jobs, functools.partial(coroutine))
    for work, handler in [
        (run_in_threads, lambda job: coroutine(job)),  # noqa: PLW0108
        (run_in_threads, generator),
        (run_in_loop, generator),
    ]:
        jobs.put("")
        work(jobs, handler)
    assert [reason.partition(":")[0] for reason in reasons(store)] == ["TypeError"] * 3


@pytest.mark.parametrize(
    "options", [{"concurrency": 0}, {"backoff": -1}, {"max_backoff": float("nan")}, {"timeout": 0}]
)
def test_invalid_options_are_refused(jobs: spanlog.Cursor, options: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(options))):
        spanlog.Worker(jobs, print, **options)


def test_times_are_seconds_or_timedeltas(jobs: spanlog.Cursor) -> None:
    jobs.put(b"")
    day = timedelta(days=1)
    worker = spanlog.Worker(jobs, lambda _: 1 / 0, backoff=day, max_backoff=day, timeout=day)
    before = time.time()
    worker.run(until_idle=True)
    (waiting,) = jobs.jobs("delayed")
    assert waiting.due_time is not None and waiting.due_time > before + DAY / 3
    with pytest.raises(TypeError, match="number of seconds"):
        spanlog.Worker(jobs, print, backoff="1d")  # type: ignore[arg-type]


def test_worker_takes_only_what_it_can_start_and_stops_gracefully(jobs: spanlog.Cursor) -> None:
    started = threading.Barrier(3, timeout=HANG_TIMEOUT_S)
    may_end = threading.Event()

    def handler(_job: spanlog.Message) -> None:
        started.wait()
        may_end.wait()

    with spanlog.Worker(jobs, handler, concurrency=2) as worker:
        with pytest.raises(RuntimeError):
            worker.start()
        for body in "abc":
            jobs.put(body)
        started.wait()
        third = jobs.get(timeout=0)
        may_end.set()
    assert third is not None and (third.text(), third.attempt) == ("c", 1)
    assert jobs.qsize() == 1


def test_handler_can_stop_its_worker(jobs: spanlog.Cursor) -> None:
    jobs.put("first")
    jobs.put("second")
    worker = spanlog.Worker(jobs, lambda _: worker.stop())
    worker.run()
    assert jobs.qsize() == 1


def test_idle_worker_wakes_for_a_retry_after_the_clock_was_advanced(
    store: spanlog.Store, jobs: spanlog.Cursor
) -> None:
    attempts: queue.Queue[int] = queue.Queue()

    def handler(job: spanlog.Message) -> None:
        if job.attempt < 3:
            jobs.nack(job, delay=DAY if job.attempt == 1 else 0.02)
        attempts.put(job.attempt)

    with spanlog.Worker(jobs, handler):
        jobs.put("")
        assert attempts.get(timeout=HANG_TIMEOUT_S) == 1
        store.advance_clock(DAY)
        assert [attempts.get(timeout=HANG_TIMEOUT_S) for _ in range(2)] == [2, 3]


@both
def test_lease_is_renewed_while_the_handler_blocks(store: spanlog.Store, work: Any) -> None:
    jobs = store.cursor("jobs", "workers", visibility=0.15)
    jobs.put("")

    def handler(_job: spanlog.Message) -> None:
        first_due = jobs.next_due_time
        wait_until(lambda: jobs.next_due_time > first_due + 0.2)

    work(jobs, handler)
    assert jobs.qsize() == 0


def test_handlers_learn_of_a_lost_lease(store: spanlog.Store) -> None:
    jobs = store.cursor("jobs", "workers", visibility=0.15)
    thief = store.cursor("jobs", "workers")
    noticed = []

    def steal() -> None:
        while (job := thief.get(timeout=0)) is None:
            store.advance_clock(DAY)
        thief.ack(job)

    def in_thread(job: spanlog.Message) -> None:
        assert worker.holds(job)
        steal()
        wait_until(lambda: not worker.holds(job))
        noticed.append("thread")

    async def in_loop(_job: spanlog.Message) -> None:
        steal()
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        noticed.append("task")

    jobs.put("")
    worker = spanlog.Worker(jobs, in_thread)
    worker.run(until_idle=True)
    jobs.put("")
    asyncio.run(spanlog.aio.Worker(jobs, in_loop).run(until_idle=True))
    assert noticed == ["thread", "task"] and jobs.qsize() == 0


@pytest.mark.parametrize("call", ["ack", "nack", "release", "dead_letter"])
def test_handler_that_settles_its_job_continues_and_its_exception_is_logged(
    store: spanlog.Store, caplog: pytest.LogCaptureFixture, call: str
) -> None:
    jobs = store.cursor("jobs", "workers", visibility=0.03)
    error = ValueError("afterwards")

    async def handler(job: spanlog.Message) -> None:
        getattr(jobs, call)(job)
        dispatcher: Any = worker._dispatcher
        # Waits for whole rounds of renewals.
        for _ in range(3):
            renew_at = dispatcher._renew_at
            while dispatcher._renew_at == renew_at:
                await asyncio.sleep(0.005)
        await worker.stop()
        raise error

    jobs.put("")
    worker = spanlog.aio.Worker(jobs, handler)
    asyncio.run(worker.run())
    records = [record for record in caplog.records if record.name == "spanlog.worker"]
    warnings = [record for record in records if record.levelno >= logging.WARNING]
    assert [record.exc_info and record.exc_info[1] for record in warnings] == [error]


@pytest.mark.parametrize("call", ["nack", "release"])
def test_handler_that_gave_its_job_back_continues_while_it_is_delivered_again(
    store: spanlog.Store, call: str
) -> None:
    jobs = store.cursor("jobs", "workers", visibility=0.03)
    finished = []

    async def handler(job: spanlog.Message) -> None:
        dispatcher: Any = worker._dispatcher
        try:
            getattr(jobs, call)(job)
            jobs.ack(jobs.get(timeout=60))
            # Three rounds of renewals take as long as the lease.
            for _ in range(6):
                renew_at = dispatcher._renew_at
                while dispatcher._renew_at == renew_at:
                    await asyncio.sleep(0.005)
            finished.append(job.body)
        finally:
            await worker.stop()

    jobs.put("one")
    worker = spanlog.aio.Worker(jobs, handler, concurrency=1)
    asyncio.run(worker.run())
    assert finished == [b"one"]


def test_handlers_that_hang_time_out_and_do_not_block_the_worker(store: spanlog.Store) -> None:
    jobs = store.cursor("jobs", "workers", max_attempts=2)
    may_end = threading.Event()
    jobs.put("")
    run_in_threads(jobs, lambda _: may_end.wait(), timeout=0.02, backoff=0)
    may_end.set()
    jobs.put("")
    run_in_loop(jobs, lambda _: asyncio.Event().wait(), timeout=0.02, backoff=0)
    assert reasons(store) == ["TimeoutError: not finished in 0.02 seconds"] * 2


def test_canceled_worker_cancels_its_handlers_and_keeps_their_jobs(jobs: spanlog.Cursor) -> None:
    async def main() -> None:
        started: asyncio.Future[Any] = asyncio.Future()

        async def handler(_job: spanlog.Message) -> None:
            started.set_result(asyncio.current_task())
            await asyncio.Event().wait()

        running = asyncio.create_task(spanlog.aio.Worker(jobs, handler, backoff=0).run())
        task = await started
        running.cancel()
        await asyncio.wait([running, task])
        assert running.cancelled()

    jobs.put("")
    asyncio.run(main())
    assert next(jobs).attempt == 2


def test_worker_outlasts_a_corrupt_job_and_ends_when_the_store_is_closed(root: Path) -> None:
    with spanlog.Store(root, **SMALL) as store:
        store.append_many("jobs", ["first", "second", "third"])
    segment = root / "commitlog" / "00000000000000000000"
    segment.write_bytes(segment.read_bytes().replace(b"second", b"sec0nd"))
    done = []

    def handler(job: spanlog.Message) -> None:
        done.append(job.text())
        if job.text() == "third":
            store.close()

    with spanlog.Store(root) as store:
        spanlog.Worker(store.cursor("jobs", "workers"), handler).run()
    assert done == ["first", "third"]


def describe(job: spanlog.Message) -> None:
    raise spanlog.PermanentError(f"{job.text()} in attempt {job.attempt}")


def test_jobs_can_be_pickled_for_a_process_pool(store: spanlog.Store, jobs: spanlog.Cursor) -> None:
    jobs.put("copied", tags="red")
    copy = pickle.loads(pickle.dumps(next(jobs)))
    assert (copy.text(), copy.tags, copy.attempt) == ("copied", "red", 1)
    jobs.ack(copy)
    restore, arguments = copy.__reduce__()
    with pytest.raises(ValueError, match="invalid record"):
        restore(arguments[0][:-1], *arguments[1:])
    jobs.put("sent")
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        run_in_threads(jobs, functools.partial(pool.submit, describe))
    assert reasons(store)[0].endswith("sent in attempt 1") and jobs.qsize() == 0


def crash(_job: spanlog.Message) -> None:
    os._exit(1)


@both
def test_broken_pool_ends_the_worker_and_costs_only_the_attempt_of_its_job(
    jobs: spanlog.Cursor, work: Any
) -> None:
    jobs.put("crashes")
    jobs.put("refused")
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), os.setsid) as pool:
        for _ in range(2):
            with pytest.raises(BrokenExecutor):
                work(jobs, functools.partial(pool.submit, crash), backoff=DAY, max_backoff=DAY)
    assert [(job.text(), job.attempt) for job in jobs.poll(timeout=0).messages] == [("refused", 1)]
    assert jobs.counts().delayed == 1


# A worker whose handlers wait until the state "go" is set.
PROGRAM = """
import asyncio, signal, sys, time, spanlog
store = spanlog.Store(sys.argv[1], shared=True)
jobs = store.cursor("jobs", "workers", visibility=86400)
def handler(job):
    print("started", job.text(), flush=True)
    while not store.state("go"):
        time.sleep(0.01)
if sys.argv[2] == "threads":
    spanlog.Worker(jobs, handler).run()
else:
    asyncio.run(spanlog.aio.Worker(jobs, lambda job: asyncio.to_thread(handler, job)).run())
"""


@pytest.mark.parametrize("kind", ["threads", "asyncio"])
def test_signals_stop_a_worker_and_lose_no_job(root: Path, python: Start, kind: str) -> None:
    def start() -> subprocess.Popen[str]:
        child = python(PROGRAM, root, kind)
        assert child.stdout is not None and child.stdout.readline() == "started first\n"
        return child

    with spanlog.Store(root, **SMALL, shared=True) as store:
        store.append("jobs", "first")
        start().kill()
        child = start()
        while child.poll() is None:
            child.send_signal(signal.SIGINT)
            time.sleep(0.05)
        assert child.returncode == 128 + signal.SIGINT
        child = start()
        child.terminate()
        store.set_state("go", b"1")
        assert child.communicate() == ("", "") and child.returncode == 0
        assert store.cursor("jobs", "workers").qsize() == 0


FORK = """
import os, sys, threading, time, warnings, spanlog
warnings.simplefilter("ignore", DeprecationWarning)
jobs = spanlog.Store(sys.argv[1], shared=True).cursor("jobs", "workers")
started = threading.Event()
def handler(job):
    started.set()
    time.sleep(0.05)
    print(job.text(), flush=True)
worker = spanlog.Worker(jobs, handler).start()
if os.fork() == 0:
    sys.exit()
assert os.wait()[1] == 0
jobs.put("finished at exit")
started.wait()
"""


def test_background_worker_survives_a_fork_and_finishes_at_exit(root: Path, python: Start) -> None:
    assert python(FORK, root).communicate() == ("finished at exit\n", "")
    with spanlog.Store(root) as store:
        assert store.cursor("jobs", "workers").qsize() == 0
