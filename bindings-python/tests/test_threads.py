"""Threads, the interpreter lock and killed processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import spanlog
from conftest import HANG_TIMEOUT_S, wait_until_idle


def test_threads_share_a_store(store: spanlog.Store) -> None:
    def work(queue: int) -> None:
        for number in range(300):
            store.append("orders", b"%d" % number, queue=queue)
            if number % 50 == 0:
                store.read("orders", queue)

    threads = [threading.Thread(target=work, args=(queue,)) for queue in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for queue in range(4):
        assert [int(message.body) for message in store.messages("orders", queue)] == list(
            range(300)
        )


def test_threads_share_an_iterator(store: spanlog.Store) -> None:
    store.append_many("orders", [b"%d" % number for number in range(400)])
    messages, seen = store.messages("orders"), []
    threads = [threading.Thread(target=lambda: seen.extend(messages)) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    offsets = {message.queue_offset for message in seen}
    assert offsets == set(range(400)), "a message is missing"


@pytest.fixture
def no_switches() -> Iterator[None]:
    """The interpreter does not switch threads, unless a call releases the interpreter lock."""
    interval = sys.getswitchinterval()
    sys.setswitchinterval(3600)
    yield
    sys.setswitchinterval(interval)


@pytest.mark.usefixtures("no_switches")
@pytest.mark.parametrize("call", ["append_many", "read", "append"])
def test_long_calls_release_the_interpreter_lock(root: Path, call: str) -> None:
    """Long calls must release the interpreter lock, or they block the whole program."""
    with spanlog.Store(root, segment_size=1 << 28, max_body=1 << 27) as store:
        bodies = [b"x" * 16] * 50_000
        store.append_many("orders", bodies)
        calls: dict[str, Callable[[], object]] = {
            "append_many": lambda: store.append_many("orders", bodies),
            "read": lambda: store.read("orders", max_messages=50_000, max_bytes=1 << 30),
            "append": lambda: store.append("orders", bytes(1 << 23)),
        }
        gate, ran = threading.Lock(), threading.Event()
        gate.acquire()
        other = threading.Thread(target=lambda: gate.acquire() and ran.set())
        other.start()
        assert other.native_id is not None
        wait_until_idle(os.getpid(), other.native_id)
        # From here on the other thread can only run during the calls. On a busy machine it may
        # take several calls until it gets a processor.
        gate.release()
        count = 0
        while not ran.is_set() and count < 500:
            calls[call]()
            count += 1
        was_run = ran.is_set()
        other.join()
    assert was_run


def test_messages_of_a_killed_process_are_kept(
    root: Path, python: Callable[..., subprocess.Popen[str]]
) -> None:
    program = """
import sys, spanlog
store = spanlog.Store(sys.argv[1], segment_size=1 << 16, queue_file_size=2000)
for number in range(1_000_000):
    store.append("orders", b"%d" % number)
    if number % 100 == 0:
        print(number, flush=True)
"""
    child = python(program, root)
    assert child.stdout is not None
    acknowledged = [int(child.stdout.readline()) for _ in range(5)][-1]
    os.kill(child.pid, signal.SIGKILL)
    child.communicate(timeout=HANG_TIMEOUT_S)
    assert child.returncode == -signal.SIGKILL
    with spanlog.Store(root) as store:
        assert not store.recovery().was_clean
        numbers = [int(message.body) for message in store.messages("orders")]
    assert numbers == list(range(len(numbers))) and len(numbers) > acknowledged
