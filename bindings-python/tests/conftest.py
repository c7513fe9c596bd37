"""Fixtures and functions for several test files."""

from __future__ import annotations

import functools
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import spanlog

PROJECT = Path(__file__).resolve().parent.parent.parent

# The signatures of the methods in the table of operations, by name.
OPERATIONS = json.loads((PROJECT / "tests/scenarios/table/operations.json").read_text("utf-8"))
SMALL = {"segment_size": 1 << 16, "queue_file_size": 2000}

# Time in seconds after which a test that is waiting counts as hung.
HANG_TIMEOUT_S = 300


def rounds(count: int) -> int:
    """Returns `count` times the variable SPANLOG_ROUNDS, which `make stress` sets."""
    factor = int(os.environ.get("SPANLOG_ROUNDS", "1"))
    assert factor >= 1, "SPANLOG_ROUNDS must be a whole number from 1"
    return count * factor


def run(*command: object, folder: Path | None = None) -> str:
    """Runs a program, which must succeed, and returns its output."""
    done = subprocess.run(
        [str(part).encode() for part in command],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        cwd=folder,
        timeout=HANG_TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def wait_until(condition: Callable[[], bool]) -> None:
    """Waits until a condition is true."""
    deadline = time.monotonic() + HANG_TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(0.001)


def wait_until_idle(pid: int, thread: int) -> None:
    """Waits until a thread is blocked in a system call, or has ended.

    It may be a call other than the expected one, so a test must pass in that case, too.
    """

    def is_idle() -> bool:
        time.sleep(0.001)
        stat = Path(f"/proc/{pid}/task/{thread}/stat").read_bytes()
        return stat.rpartition(b") ")[2][:1] in b"SZX"

    # A thread that only waits for the interpreter lock is not idle in several checks in a row.
    wait_until(lambda: all(is_idle() for _ in range(3)))


def once_idle(work: Callable[[], object]) -> threading.Thread:
    """Calls `work` in a new thread, once the calling thread is blocked."""
    caller = threading.get_native_id()

    def run() -> None:
        wait_until_idle(os.getpid(), caller)
        work()

    thread = threading.Thread(target=run)
    thread.start()
    return thread


# First lines of a program for `interrupt`: only the first SIGINT raises KeyboardInterrupt.
INTERRUPTIBLE = """
import signal
def raise_once(*_):
    if signal.SIGINT not in signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT}):
        raise KeyboardInterrupt
signal.signal(signal.SIGINT, raise_once)
"""


def interrupt(child: subprocess.Popen[str]) -> tuple[str, str]:
    """Interrupts a program that waits, and returns the rest of its output.

    The signal is repeated, because the first one may come before the wait.
    """
    wait_until_idle(child.pid, child.pid)
    deadline = time.monotonic() + HANG_TIMEOUT_S
    while True:
        child.send_signal(signal.SIGINT)
        try:
            return child.communicate(timeout=1)
        except subprocess.TimeoutExpired:
            assert time.monotonic() < deadline, "the program ignores SIGINT"


@pytest.fixture
def root(tmp_path: Path) -> Path:
    return tmp_path / "store"


@pytest.fixture
def store(root: Path) -> Iterator[spanlog.Store]:
    """An empty store with small segments."""
    with spanlog.Store(root, **SMALL) as opened:
        yield opened


@pytest.fixture
def python() -> Iterator[Callable[..., subprocess.Popen[str]]]:
    """Starts Python programs, and kills those that are still running after the test."""
    children: list[subprocess.Popen[str]] = []

    def start(program: str, *args: object) -> subprocess.Popen[str]:
        command = [sys.executable, "-W", "error", "-c", program, *map(str, args)]
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
        )
        children.append(child)
        return child

    yield start
    for child in children:
        with child:
            child.kill()


@pytest.fixture
def command() -> Callable[..., str]:
    """Runs the command `spanlog` and returns its output."""
    path = os.environ.get("SPANLOG_COMMAND")
    if not path:
        pytest.skip("SPANLOG_COMMAND is not set")

    return functools.partial(run, path)
