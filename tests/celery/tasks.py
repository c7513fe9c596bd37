"""The application that the workers of the tests run."""

import os
import signal
import time
from pathlib import Path

import spanlog.celery  # noqa: F401

from celery import Celery, Task, shared_task, signals


def create_app(url):
    app = Celery("tasks", broker=url, backend=url)
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
    return app


if "BROKER" in os.environ:
    app = create_app(os.environ["BROKER"])


def note(name, text):
    with open(name, "a") as file:
        file.write(f"{text}\n")


@signals.worker_ready.connect
def note_ready(**_):
    note("ready", os.getpid())


@shared_task
def echo(value, gate=None):
    note("started", value)
    while gate and not Path(gate).exists():
        time.sleep(0.02)
    return value


@shared_task
def collect(values):
    note("collected", values)
    return values


@shared_task
def now():
    return time.time()


@shared_task
def text(length):
    return "x" * length


@shared_task
def length(value):
    return len(value)


@shared_task
def fail():
    raise KeyError("expected")


@shared_task(bind=True)
def succeed_at(self, attempt):
    if self.request.retries < attempt:
        raise self.retry(countdown=0.1)
    return self.request.retries


@shared_task(bind=True)
def extend_chord(self, value):
    self.add_to_chord(echo.s(value))
    return "extended"


class KilledOnce(Task):
    def after_return(self, status, value, *_):
        """Kills the worker after the task was counted for its chord, before it is acknowledged."""
        marker = Path(f"killed-{value}")
        if not marker.exists():
            marker.touch()
            os.killpg(0, signal.SIGKILL)
        note("returned", value)


@shared_task(base=KilledOnce)
def echo_twice(value):
    note("started", value)
    return value
