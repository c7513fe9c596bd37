"""Shared stores in servers that fork, and clients of an owner that is suspended."""

from __future__ import annotations

import asyncio
import functools
import os
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import spanlog
from conftest import HANG_TIMEOUT_S, INTERRUPTIBLE, SMALL, interrupt, wait_until

APPLICATION = """
import os, spanlog
store = spanlog.Store("store", shared=os.environ["SHARED"] == "True", segment_size="1MiB")
jobs = store.cursor("jobs", "workers")

def application(environ, start_response):
    try:
        jobs.put(environ["PATH_INFO"].encode())
    except spanlog.ForkedError:
        start_response("503 Forked", [])
    else:
        start_response("200 OK", [])
    return []
"""

# Both load the program once and then fork. uWSGI does so without Python's fork hooks.
SERVERS = {
    "uwsgi": "uwsgi_python3 --master --processes 4 --http-socket socket --module site_of_test",
    "gunicorn": "gunicorn --preload --workers 4 --bind unix:socket site_of_test",
}


def request(address: Path, number: int) -> bytes:
    """Returns the status code of a request."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(HANG_TIMEOUT_S)
        connection.connect(str(address))
        connection.sendall(b"GET /%d HTTP/1.0\r\n\r\n" % number)
        return connection.makefile("rb").readline().split()[1]


def is_listening(address: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as connection:
        return connection.connect_ex(str(address)) == 0


def kill_workers(master: subprocess.Popen[bytes]) -> None:
    """The master then forks new ones, this time while the threads of its store are running."""
    children = Path(f"/proc/{master.pid}/task/{master.pid}/children")
    wait_until(lambda: len(children.read_text().split()) == 4)
    workers = children.read_text().split()
    for worker in workers:
        os.kill(int(worker), signal.SIGKILL)
    wait_until(lambda: set(workers).isdisjoint(children.read_text().split()))


@pytest.mark.parametrize("shared", [True, False])
@pytest.mark.parametrize("server", SERVERS)
def test_a_preloading_server_stores_what_it_confirms(
    tmp_path: Path, server: str, shared: bool
) -> None:
    command = SERVERS[server].split()
    if not shutil.which(command[0]):
        pytest.skip(f"{command[0]} is not installed")
    (tmp_path / "site_of_test.py").write_text(APPLICATION)
    packages = str(Path(spanlog.__file__).parent.parent)
    environment = os.environ | {"SHARED": str(shared), "PYTHONPATH": packages}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, start_new_session=True) as master:
        try:
            wait_until(lambda: is_listening(tmp_path / "socket") or master.poll() is not None)
            send = functools.partial(request, tmp_path / "socket")
            with ThreadPoolExecutor(8) as pool:
                codes = set(pool.map(send, range(200)))
                if shared:
                    # The master logs a warning, which must not affect the workers that it forks.
                    (tmp_path / "store/.spanlog/socket").unlink()
                    wait_until((tmp_path / "store/.spanlog/socket").exists)
                kill_workers(master)
                codes |= set(pool.map(send, range(200, 400)))
        finally:
            os.killpg(master.pid, signal.SIGKILL)
    with spanlog.Store(tmp_path / "store", read_only=True) as store:
        stored = sorted(message.body for message in store.messages("jobs"))
    assert codes == {b"200" if shared else b"503"}
    assert stored == sorted(b"/%d" % number for number in range(400) if shared)


@pytest.fixture
def owner(root: Path, python: Callable[..., Any]) -> Iterator[subprocess.Popen[str]]:
    """A process that is the owner of the store at `root`."""
    program = """
import signal, sys, spanlog
store = spanlog.Store(sys.argv[1], shared=True, segment_size="1MiB")
print(flush=True)
signal.pause()
"""
    process = python(program, root)
    process.stdout.readline()
    yield process
    process.kill()


def suspend(process: subprocess.Popen[str]) -> None:
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)


@pytest.mark.parametrize(
    "call", ["jobs.put(b'a')", "jobs.get()", "store.queues()", "store.close()", "connect()"]
)
def test_ctrl_c_ends_a_call_of_a_suspended_owner(
    root: Path, owner: subprocess.Popen[str], python: Callable[..., Any], call: str
) -> None:
    program = f"""
import os, pathlib, sys, spanlog
connect = lambda: spanlog.Store(sys.argv[1], shared=True, owner_timeout=86400)
store = connect()
jobs = store.cursor("jobs", "workers")
os.kill({owner.pid}, signal.SIGSTOP)
threads = pathlib.Path("/proc/{owner.pid}/task")
while not all(") T " in stat.read_text() for stat in threads.glob("*/stat")):
    pass
try:
    print(flush=True)
    {call}
except KeyboardInterrupt:
    print("interrupted", flush=True)
    os._exit(0)
"""
    client = python(INTERRUPTIBLE + program, root)
    client.stdout.readline()
    assert interrupt(client)[0] == "interrupted\n"


def test_other_threads_run_while_a_call_waits_for_the_owner(
    root: Path, owner: subprocess.Popen[str]
) -> None:
    with spanlog.Store(root, shared=True, owner_timeout=HANG_TIMEOUT_S) as store:
        jobs = store.cursor("jobs", "workers")
        jobs.put(b"a")
        job = jobs.get()
        calls: list[Callable[[], object]] = [
            lambda: jobs.put(b"b"),
            lambda: jobs.ack(job),
            lambda: store.bounds("jobs"),
            store.watch,
        ]
        for call in calls:
            suspend(owner)
            # If the call held the interpreter lock, this thread could not resume the owner.
            resume = threading.Timer(0.05, owner.send_signal, [signal.SIGCONT])
            resume.start()
            call()
            resume.join()


def test_a_signal_ends_a_blocked_push(root: Path, python: Callable[..., Any]) -> None:
    program = """
import sys, spanlog
queue = spanlog.Queue(sys.argv[1], segment_size=4096, capacity=16384, on_full="block=1d")
queue.push(bytes(10_000))
try:
    print(flush=True)
    queue.push(bytes(10_000))
except KeyboardInterrupt:
    print("interrupted")
"""
    child = python(INTERRUPTIBLE + program, root)
    child.stdout.readline()
    assert interrupt(child)[0] == "interrupted\n"


@pytest.mark.parametrize("kind", ["messages", "jobs", "deliveries", "records"])
def test_a_backlog_does_not_starve_other_tasks(root: Path, kind: str) -> None:
    count = 1000

    async def consume(items: AsyncIterator[object]) -> int:
        other = asyncio.create_task(asyncio.sleep(0))
        taken = 0
        while not other.done() and taken < count:
            await anext(items)
            taken += 1
            time.sleep(0.001)  # work that does not yield
        return taken

    with spanlog.Store(root, **SMALL) as store, spanlog.Queue(f"{root}-queue") as queue:
        for _ in range(count):
            store.append("jobs", b"a")
            queue.push(b"a")
        cursor = store.cursor("jobs", "workers")
        iterators: dict[str, AsyncIterator[object]] = {
            "messages": spanlog.aio.messages(store, "jobs"),
            "jobs": spanlog.aio.jobs(cursor),
            "deliveries": spanlog.aio.deliveries(cursor, max_messages=1),
            "records": spanlog.aio.records(queue.reader()),
        }
        assert asyncio.run(consume(iterators[kind])) < 10
