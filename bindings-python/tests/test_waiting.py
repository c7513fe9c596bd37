"""Waiting for messages: timeouts, Ctrl-C, file descriptors, asyncio."""

from __future__ import annotations

import asyncio
import select
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

import spanlog
from conftest import HANG_TIMEOUT_S, INTERRUPTIBLE, SMALL, interrupt, once_idle


def test_wait_returns_on_a_message_or_timeout(store: spanlog.Store) -> None:
    assert not store.wait("orders", timeout=0)
    assert not store.wait("orders", timeout=0.15)
    appender = once_idle(lambda: store.append("orders", b"x", queue=2))
    assert store.wait("orders", 2, timeout=HANG_TIMEOUT_S)
    assert store.wait("orders", 2) and not store.wait("orders", 2, 1, timeout=0)
    appender.join()
    appended = store.watermarks().appended
    appender = once_idle(lambda: store.append("other", b"y"))
    assert store.wait_appended(appended, timeout=HANG_TIMEOUT_S)
    appender.join()
    for timeout in (-1, float("nan")):
        with pytest.raises(ValueError, match="0 or more"):
            store.wait("orders", timeout=timeout)


@pytest.mark.parametrize("timeout", [None, 1e300, float("inf")])
def test_close_ends_every_wait(root: Path, timeout: float | None) -> None:
    store = spanlog.Store(root, **SMALL)
    watch = store.watch()
    closer = once_idle(store.close)
    with pytest.raises(spanlog.ClosedError):
        store.wait("orders", timeout=timeout)
    with pytest.raises(spanlog.ClosedError):
        watch.wait(timeout=timeout)
    closer.join()


def test_wait_releases_the_interpreter_lock(store: spanlog.Store) -> None:
    """A wait that holds the interpreter lock blocks the append that it waits for."""
    outcomes: list[bool] = []

    def wait() -> None:
        outcomes.append(store.wait("orders", timeout=HANG_TIMEOUT_S))

    waiters = [threading.Thread(target=wait) for _ in range(4)]
    for waiter in waiters:
        waiter.start()
    store.append("orders", b"x")
    for waiter in waiters:
        waiter.join()
    assert outcomes == [True] * 4


def test_watch_is_readable_until_cleared(store: spanlog.Store) -> None:
    def readable(watch: spanlog.Watch, timeout_s: float = 0) -> bool:
        poll = select.poll()  # select() does not support descriptors above 1023
        poll.register(watch, select.POLLIN)
        return bool(poll.poll(1000 * timeout_s))

    queue, topic, tail = store.watch("orders", 1), store.watch("orders"), store.watch()
    assert not any(map(readable, (queue, topic, tail)))
    store.append("orders", b"x", queue=7)
    # The indexing thread notifies watches shortly after the message becomes readable.
    assert readable(topic, HANG_TIMEOUT_S) and readable(tail, HANG_TIMEOUT_S)
    assert topic.wait(timeout=0) and not queue.wait(timeout=0) and not readable(queue)
    topic.clear_event()
    assert not readable(topic) and not topic.wait(timeout=0.01)
    with pytest.raises(ValueError, match="topic"):
        store.watch(None, 1)  # type: ignore[call-overload]


WAITS = {
    "wait": 'store.wait("orders")',
    "wait_appended": "store.wait_appended(0)",
    "watch": 'store.watch("orders").wait()',
    "poll": 'store.cursor("orders", "billing").poll()',
    "pop": 'spanlog.Queue(sys.argv[1] + "-queue").reader().pop()',
    "pop_many": 'spanlog.Queue(sys.argv[1] + "-queue").reader().pop_many()',
    "long timeout": 'store.wait("orders", timeout=3600)',
}


@pytest.mark.parametrize("name", WAITS)
def test_ctrl_c_interrupts_a_wait(
    root: Path, python: Callable[..., subprocess.Popen[str]], name: str
) -> None:
    program = f"""{INTERRUPTIBLE}
import sys, spanlog
with spanlog.Store(sys.argv[1], segment_size=1 << 16) as store:
    try:
        print("waiting", flush=True)
        {WAITS[name]}
    except KeyboardInterrupt:
        print("interrupted", store.append("orders", b"still open").queue_offset, flush=True)
"""
    child = python(program, root)
    assert child.stdout is not None and child.stdout.readline() == "waiting\n"
    out, err = interrupt(child)
    assert (out, err, child.returncode) == ("interrupted 0\n", "", 0)
    with spanlog.Store(root) as store:
        assert store.recovery().was_clean


def test_async_for_follows_a_queue(store: spanlog.Store) -> None:
    async def consume(count: int) -> list[bytes]:
        bodies = []
        async for message in spanlog.aio.messages(store, "orders", 3):
            bodies.append(message.body)
            if len(bodies) == count:
                break
        return bodies

    async def produce(count: int) -> None:
        for number in range(count):
            store.append("orders", b"%d" % number, queue=3)
            if number % 10 == 0:
                await asyncio.sleep(0)

    async def main() -> None:
        tasks = [consume(200), consume(200), produce(200)]
        first, second, _ = await asyncio.wait_for(asyncio.gather(*tasks), HANG_TIMEOUT_S)
        assert first == second == [b"%d" % number for number in range(200)]

    asyncio.run(main())


def test_async_waits_can_be_cancelled_and_end_with_the_store(root: Path) -> None:
    async def main() -> None:
        with spanlog.Store(root, **SMALL) as store:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(spanlog.aio.messages(store, "orders")), 0.05)
            waiting = asyncio.ensure_future(anext(spanlog.aio.messages(store, "orders")))
            await asyncio.sleep(0)
        with pytest.raises(StopAsyncIteration):
            await asyncio.wait_for(waiting, HANG_TIMEOUT_S)

    asyncio.run(main())


def test_async_deliveries_end_with_their_cursor(store: spanlog.Store) -> None:
    async def main() -> None:
        with store.cursor("orders", "billing") as cursor:
            waiting = asyncio.ensure_future(anext(spanlog.aio.deliveries(cursor), None))
            await asyncio.sleep(0)
        assert await asyncio.wait_for(waiting, HANG_TIMEOUT_S) is None

    asyncio.run(main())


def test_async_messages_are_filtered(store: spanlog.Store) -> None:
    for tags, price in (("cup", "9"), ("tea", "1"), ("tea", "9")):
        store.append("orders", b"", tags=tags, properties={"price": price})

    async def first() -> spanlog.Message:
        return await anext(spanlog.aio.messages(store, "orders", tags="tea", where="price > 5"))

    assert asyncio.run(first()).queue_offset == 2
