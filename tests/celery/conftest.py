"""Stores, and workers of Celery in processes of their own."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import kombu
import pytest
import spanlog
import tasks
from spanlog.celery import stores

from celery import Celery

# Ends a wait that would never end, in seconds. It is not a limit on speed.
PATIENCE = 120


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.05)


@pytest.fixture(autouse=True)
def close_stores(tmp_path: Path) -> Iterator[None]:
    """Celery keeps its connections and backends, and pytest deletes the directory."""
    yield
    for shared in list(stores._open.values()):
        shared.store.close()


@pytest.fixture
def url(tmp_path: Path) -> str:
    # With a capacity, the usage of the disk does not matter.
    return f"spanlog://{tmp_path}/store?capacity=256MiB"


@pytest.fixture
def store(tmp_path: Path) -> Iterator[spanlog.Store]:
    """The store of `url`. A test that uses it is its owner."""
    with spanlog.Store(tmp_path / "store", shared=True, capacity="256MiB") as store:
        yield store


@pytest.fixture
def connection(url: str) -> Iterator[kombu.Connection]:
    with kombu.Connection(url) as connection:
        yield connection


@pytest.fixture
def app(url: str) -> Iterator[Celery]:
    with tasks.create_app(url) as app:
        yield app


class Site:
    """The directory in which workers run. Their tasks leave notes in it, and wait for gates."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.workers: list[subprocess.Popen[bytes]] = []

    def start(self, url: str, *options: str) -> subprocess.Popen[bytes]:
        """Starts a worker, and returns when it consumes."""
        command = [sys.executable, "-m", "celery", "--app=tasks", "worker", "--loglevel=info"]
        environment = {"BROKER": url, "C_FORCE_ROOT": "1", "PYTHONSAFEPATH": "1"}
        paths = [str(Path(__file__).parent), *filter(None, [os.environ.get("PYTHONPATH")])]
        worker = subprocess.Popen(
            [*command, "--pool=prefork", "--concurrency=2", *options],
            cwd=self.path,
            env={**os.environ, **environment, "PYTHONPATH": os.pathsep.join(paths)},
            start_new_session=True,
        )
        self.workers.append(worker)
        wait_until(lambda: str(worker.pid) in self.notes("ready") or worker.poll() is not None)
        assert worker.poll() is None
        return worker

    def kill(self, worker: subprocess.Popen[bytes]) -> None:
        """Kills a worker together with its pool."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()
        self.workers.remove(worker)

    def notes(self, name: str) -> list[str]:
        path = self.path / name
        return path.read_text().splitlines() if path.exists() else []

    def open_gate(self, name: str) -> None:
        (self.path / name).touch()


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path)
    yield site
    for worker in list(site.workers):
        site.kill(worker)
