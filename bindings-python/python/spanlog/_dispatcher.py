"""The part that the workers for threads and for asyncio have in common.

One thread makes all calls to the cursor and runs no handler. So leases are renewed while a handler
blocks, and a slow store does not block an event loop.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
import math
import os
import random
import select
import threading
import time
import traceback
import weakref
from concurrent.futures import BrokenExecutor, Future
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import timedelta
from typing import Protocol

from ._spanlog import Cursor, Message, Watch
from .errors import ClosedError, ForkedError, LeaseLostError, PermanentError, SpanlogError

# The limit for cursors without max_attempts. With the default backoff, it lasts about 6 hours.
DEFAULT_MAX_ATTEMPTS = 20

# Even a long lease is renewed this often, in seconds, so that its loss is noticed.
MAX_RENEWAL_INTERVAL = 10.0

# The pause after an error of the store doubles from the first to the second value, in seconds.
MIN_PAUSE = 0.01
MAX_PAUSE = 1.0

# The longest sleep in seconds. The system does not accept every timeout.
MAX_SLEEP = 86400.0

# The dispatcher whose handler is running in this thread or task.
current: ContextVar[Dispatcher | None] = ContextVar("spanlog_dispatcher", default=None)

log = logging.getLogger("spanlog.worker")


def seconds(name: str, duration: float | timedelta | None) -> float:
    """Converts the argument `name`. None means no limit."""
    if duration is None:
        return math.inf
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    if not isinstance(duration, int | float):
        raise TypeError(f"{name} is {duration!r}: it must be a number of seconds or a timedelta")
    if not duration >= 0:
        raise ValueError(f"{name} is {duration!r}: it must be 0 or more")
    return duration


class Settings:
    """The arguments of a worker."""

    def __init__(
        self,
        cursor: Cursor,
        concurrency: int,
        backoff: float | timedelta,
        max_backoff: float | timedelta,
        timeout: float | timedelta | None,
    ) -> None:
        self.cursor = cursor
        self.concurrency = concurrency
        self.backoff = seconds("backoff", backoff)
        self.max_backoff = seconds("max_backoff", max_backoff)
        self.timeout = seconds("timeout", timeout)
        if not isinstance(self.cursor, Cursor):
            raise TypeError(f"cursor is {self.cursor!r}: it must be a spanlog.Cursor")
        if not isinstance(self.concurrency, int) or self.concurrency < 1:
            raise ValueError(f"concurrency is {self.concurrency!r}: it must be an int from 1")
        if math.inf in (self.backoff, self.max_backoff):
            raise ValueError("backoff and max_backoff must be finite")
        if self.timeout == 0:
            raise ValueError(f"timeout is {self.timeout!r}: it must be more than 0 seconds")

    def delay(self, attempt: int) -> float:
        """Returns the time until the next attempt. Jitter spreads jobs that failed together."""
        longest = min(self.backoff * 2.0 ** min(attempt - 1, 64), self.max_backoff)
        # The module's generator is left alone, because the application may have seeded it.
        return random.SystemRandom().uniform(longest / 2, longest)


@dataclass(eq=False)
class Attempt:
    """One call of the handler."""

    job: Message
    deadline: float
    # The time before which the lease cannot run out.
    leased_until: float
    has_lease: bool = True
    # Whether the handler is known to have ended the lease itself.
    is_settled: bool = False
    is_done: bool = False
    error: BaseException | None = None


class Runner(Protocol):
    """Calls the handler. Its methods are called by the dispatcher's thread and do not wait."""

    def launch(self, dispatcher: Dispatcher, attempt: Attempt) -> None:
        """Starts the handler, and arranges for a call of Dispatcher.finish."""

    def cancel(self, attempt: Attempt) -> None:
        """Interrupts the handler, if that is possible."""

    def close(self) -> None:
        """Frees the resources after the last attempt."""


def check_finished(result: object) -> None:
    """Fails if a handler has returned its work instead of doing it."""
    if inspect.iscoroutine(result):
        result.close()
    if inspect.isawaitable(result):
        raise TypeError("the handler returned an awaitable: use spanlog.aio.Worker")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the handler is a generator: it must do its work when it is called")


def was_not_submitted(error: BaseException) -> bool:
    """Tells a job that a broken pool has refused from one that may have broken it."""
    calls = [frame.f_code.co_name for frame, _ in traceback.walk_tb(error.__traceback__)]
    return isinstance(error, BrokenExecutor) and calls[-1:] == ["submit"]


def name_of(job: Message) -> str:
    return f"job {job.topic}/{job.queue}/{job.queue_offset}"


def reason_of(error: BaseException) -> str:
    """Describes an exception, even if its __str__ fails or its text is not valid Unicode."""
    text = "".join(traceback.format_exception_only(error)).strip()
    return text.encode(errors="backslashreplace").decode()


class Dispatcher:
    """One run of a worker. Any thread may call the public methods."""

    def __init__(self, settings: Settings, runner: Runner, until_idle: bool) -> None:
        self.ended: Future[None] = Future()
        self.ended.set_running_or_notify_cancel()
        self._settings = settings
        self._cursor = settings.cursor
        self._runner = runner
        self._until_idle = until_idle
        self._process = os.getpid()
        self._attempts: list[Attempt] = []
        self._watch: Watch | None = None
        self._has_waited = False
        self._lease = math.inf
        self._max_attempts = DEFAULT_MAX_ATTEMPTS
        self._renew_at = math.inf
        self._is_stopping = False
        self._broken_pool: BrokenExecutor | None = None
        self._abandon_at = math.inf
        self._pause = 0.0
        self._last_warning = ("", 0.0)
        self._wake_reader, self._wake_writer = os.pipe()
        for descriptor in (self._wake_reader, self._wake_writer):
            os.set_blocking(descriptor, False)
            # An abandoned handler may write to the pipe long after the run has ended.
            weakref.finalize(self, os.close, descriptor).atexit = False

    def start(self) -> None:
        threading.Thread(target=self._run, name="spanlog-dispatcher", daemon=True).start()

    def is_active(self) -> bool:
        """Returns false once the run has ended, and in a forked child, which lacks the thread."""
        return self._process == os.getpid() and not self.ended.done()

    def check_ended(self) -> None:
        if self.is_active():
            raise RuntimeError("the worker is already running")

    def holds(self, job: Message) -> bool:
        return any(attempt.job is job and attempt.has_lease for attempt in self._attempts.copy())

    def finish(self, attempt: Attempt, error: BaseException | None) -> None:
        """Records the outcome of an attempt. That of an abandoned handler is only logged."""
        if isinstance(error, BrokenExecutor):
            # A pool does not recover, so every further job would fail.
            self._broken_pool = self._broken_pool or error
            self._is_stopping = True
        if not attempt.is_done:
            attempt.error = error
            attempt.is_done = True
        elif isinstance(error, Exception):
            log.warning("%s failed after its timeout", name_of(attempt.job), exc_info=error)
        self._wake()

    def stop(self, timeout: float | timedelta | None = None) -> None:
        """Begins to stop. Takes no lock, so a signal handler may call it."""
        self._abandon_at = min(self._abandon_at, time.monotonic() + seconds("timeout", timeout))
        self._is_stopping = True
        self._wake()

    def _wake(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.write(self._wake_writer, b"\0")

    def _run(self) -> None:
        try:
            with contextlib.closing(self._runner):
                while not self._is_stopping or self._attempts:
                    self._step()
            if self._broken_pool is not None:
                raise self._broken_pool
        except BaseException as error:
            log.exception("the worker has ended")
            self.ended.set_exception(error)
        else:
            self.ended.set_result(None)

    def _step(self) -> None:
        """Does what is due, and sleeps until something else may be."""
        poller = select.poll()
        poller.register(self._wake_reader, select.POLLIN)
        wake_at = math.inf
        self._renew()
        is_healthy = self._settle_all()
        try:
            if self._take():
                assert self._watch is not None
                poller.register(self._watch.fileno(), select.POLLIN)
                if (due := self._cursor.next_due_time) is not None:
                    wake_at = time.monotonic() + due - time.time()
        except ForkedError:
            raise
        except ClosedError:
            self._is_stopping = True
            self._renew_at = 0
        except SpanlogError as error:
            self._warn(f"cannot take a job: {error}")
            is_healthy = False
        self._pause = 0 if is_healthy else min(max(2 * self._pause, MIN_PAUSE), MAX_PAUSE)
        if not is_healthy:
            wake_at = min(wake_at, time.monotonic() + self._pause)
        if self._attempts:
            deadlines = [attempt.deadline for attempt in self._attempts if not attempt.is_done]
            wake_at = min(wake_at, self._renew_at, self._abandon_at, *deadlines)
        elif self._is_stopping:
            return
        poller.poll(1000 * min(max(wake_at - time.monotonic(), 0.001), MAX_SLEEP))
        with contextlib.suppress(BlockingIOError):
            os.read(self._wake_reader, 4096)

    def _take(self) -> bool:
        """Starts as many jobs as there is room for. Returns true if there are too few."""
        if not self._has_room():
            return False
        if self._watch is None:
            report = self._cursor.report()
            self._lease = report.visibility
            self._max_attempts = report.max_attempts or DEFAULT_MAX_ATTEMPTS
            self._renew_at = 0
            self._watch = self._cursor.watch()
        # In a shared store, this is a call to the owner. A busy worker can do without it.
        if self._has_waited:
            self._watch.clear_event()
            self._has_waited = False
        while self._has_room():
            delivery = self._cursor.poll(max_messages=1, timeout=0)
            for failure in delivery.failures:
                self._warn(f"cannot read queue {failure.queue}: {failure.error}")
            for missed in delivery.missed:
                self._warn(f"jobs were deleted or lost, or are unreadable for now: {missed}")
            for job in delivery.messages:
                self._launch(job)
            if not delivery.messages and not delivery.missed:
                if self._until_idle and not self._attempts:
                    self._is_stopping = True
                self._has_waited = True
                return True
        return False

    def _has_room(self) -> bool:
        return not self._is_stopping and len(self._attempts) < self._settings.concurrency

    def _launch(self, job: Message) -> None:
        if self._is_stopping:
            self._cursor.release(job)
            return
        now = time.monotonic()
        attempt = Attempt(job, now + self._settings.timeout, now + self._lease)
        self._attempts.append(attempt)
        if job.attempt > self._max_attempts:
            self.finish(attempt, PermanentError("the last attempt did not finish"))
            return
        try:
            self._runner.launch(self, attempt)
        except RuntimeError:
            # No thread can be started, or the event loop is closed.
            self._cursor.release(job)
            raise

    def _renew(self) -> None:
        if time.monotonic() < self._renew_at:
            return
        self._renew_at = time.monotonic() + min(self._lease / 3, MAX_RENEWAL_INTERVAL)
        for attempt in self._attempts:
            try:
                if attempt.has_lease and not attempt.is_settled:
                    self._extend(attempt)
            except (LeaseLostError, ClosedError) as error:
                log.warning("%s has lost its lease: %s", name_of(attempt.job), error)
                attempt.has_lease = False
                self._runner.cancel(attempt)
            except SpanlogError as error:
                self._warn(f"cannot renew a lease: {error}")

    def _extend(self, attempt: Attempt) -> None:
        """Renews a lease. Raises LeaseLostError only if it has run out."""
        now = time.monotonic()
        try:
            self._cursor.extend(attempt.job, self._lease)
        except LeaseLostError:
            attempt.is_settled = attempt.job._is_given_back() or self._was_settled(attempt.job)
            # A nack with only the lease is forgotten when the job is delivered again.
            if not attempt.is_settled and time.monotonic() >= attempt.leased_until:
                raise
        else:
            attempt.leased_until = now + self._lease

    def _was_settled(self, job: Message) -> bool:
        """Requires a lease that has ended: only the call that ended it succeeds, without effect."""
        # After dead_letter, the job counts as acknowledged.
        for repeat in (self._cursor.ack, self._cursor.nack, self._cursor.release):
            with contextlib.suppress(LeaseLostError):
                repeat(job)
                return True
        return False

    def _settle_all(self) -> bool:
        """Saves the outcomes of the attempts that have ended. Returns false after an error."""
        is_healthy = True
        for attempt in self._attempts.copy():
            if not attempt.is_done:
                self._abandon_if_late(attempt)
            if not attempt.is_done:
                continue
            try:
                self._settle(attempt.job, attempt.error)
            except (LeaseLostError, ClosedError) as error:
                log.info("%s no longer belongs to this worker: %s", name_of(attempt.job), error)
            except SpanlogError as error:
                self._warn(f"cannot save the outcome of a job: {error}")
                is_healthy = False
                # The job keeps its slot and its lease, so that it does not run again meanwhile.
                if not self._is_stopping:
                    continue
            if attempt.error is not None:
                job = attempt.job
                level = logging.ERROR if self._is_final(job, attempt.error) else logging.WARNING
                text = "%s failed in attempt %d"
                log.log(level, text, name_of(job), job.attempt, exc_info=attempt.error)
            self._attempts.remove(attempt)
        return is_healthy

    def _abandon_if_late(self, attempt: Attempt) -> None:
        now = time.monotonic()
        if now >= attempt.deadline:
            self.finish(attempt, TimeoutError(f"not finished in {self._settings.timeout} seconds"))
        elif now >= self._abandon_at:
            self.finish(attempt, TimeoutError("not finished when the worker stopped"))
        else:
            return
        attempt.has_lease = False
        self._runner.cancel(attempt)

    def _is_final(self, job: Message, error: BaseException) -> bool:
        return isinstance(error, PermanentError) or job.attempt >= self._max_attempts

    def _settle(self, job: Message, error: BaseException | None) -> None:
        if error is None:
            self._cursor.ack(job)
            return
        if was_not_submitted(error):
            self._cursor.release(job)
            return
        reason = reason_of(error)
        if self._is_final(job, error):
            try:
                self._cursor.dead_letter(job, reason=reason)
            except (LeaseLostError, ClosedError):
                raise
            except SpanlogError as failure:
                # The job waits in the store, because the others may be what frees the disk.
                self._warn(f"cannot store a dead letter: {failure}")
            else:
                log.warning("%s is a dead letter", name_of(job))
                return
        self._cursor.nack(job, delay=self._settings.delay(job.attempt), reason=reason)

    def _warn(self, text: str) -> None:
        """Logs an error of the store, but one that persists only once a minute."""
        warning = (text, time.monotonic() // 60)
        if warning != self._last_warning:
            self._last_warning = warning
            log.warning("%s", text)
