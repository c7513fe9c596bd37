"""Stops workers on SIGINT and SIGTERM."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from types import FrameType

# A terminal and a wrapper such as `timeout` may both pass on the same signal. Another one within
# this many seconds is not a second request.
ECHO_SECONDS = 0.1


class Handlers:
    """The signal handlers, while they are installed. Only the main thread uses them."""

    installed: Handlers | None = None

    def __init__(self) -> None:
        self.stops: list[Callable[[], None]] = []
        self._first_time: float | None = None
        numbers = (signal.SIGINT, signal.SIGTERM)
        self._previous = {number: signal.signal(number, self._handle) for number in numbers}

    def restore(self) -> None:
        Handlers.installed = None
        for number, previous in self._previous.items():
            signal.signal(number, signal.SIG_DFL if previous is None else previous)

    def _handle(self, number: int, _frame: FrameType | None) -> None:
        if self._first_time is None:
            self._first_time = time.monotonic()
            for stop in self.stops:
                stop()
        elif time.monotonic() - self._first_time > ECHO_SECONDS:
            # An exception could be caught by a handler, and a normal exit would wait for pools.
            os._exit(128 + number)


@contextlib.contextmanager
def stopping_on_signals(stop: Callable[[], None]) -> Iterator[None]:
    """Calls `stop` on the first signal, and ends the process on the second.

    Does nothing outside the main thread. The workers of one event loop may end in any order.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    handlers = Handlers.installed = Handlers.installed or Handlers()
    handlers.stops.append(stop)
    try:
        yield
    finally:
        handlers.stops.remove(stop)
        if not handlers.stops:
            handlers.restore()


def restore_in_child() -> None:
    """A process that a handler forks has no worker, and must not ignore Process.terminate."""
    if Handlers.installed is not None:
        Handlers.installed.restore()


os.register_at_fork(after_in_child=restore_in_child)
