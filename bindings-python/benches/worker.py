"""The worker for the Python package, lmdb and litequeue.

tools/benches/src/protocol.rs has the commands.

lmdb runs in its fastest mode: ascending keys that exist already, and no flushing.
"""

from __future__ import annotations

import itertools
import os
import sqlite3
import sys
import time
from collections.abc import Callable
from typing import Any

import lmdb
from litequeue import LiteQueue

import spanlog

STEP = 1000
JOBS_PER_STEP = 16
TOPIC = "orders-of-europe"
BURST: dict[str, Any] = {"durability": "async=1h,1GiB", "key_index": False}


class Peer:
    """An open store. `write` and `read` return the number of messages."""

    def write(self, body: bytes) -> int:
        raise NotImplementedError

    def wait_indexed(self) -> None:
        pass

    def read(self) -> int:
        raise NotImplementedError


class Append(Peer):
    """Appends single messages, and reads Message objects without copying their bodies."""

    def __init__(self, folder: str, queues: int) -> None:
        self.store = spanlog.Store(folder, **BURST)
        self.queues = [number % queues for number in range(STEP)]

    def write(self, body: bytes) -> int:
        append = self.store.append
        for queue in self.queues:
            append(TOPIC, body, queue=queue, tags="paid")
        return STEP

    def wait_indexed(self) -> None:
        self.store.wait_indexed()

    def read(self) -> int:
        offset = 0
        while batch := self.store.read(TOPIC, 0, offset, max_messages=STEP, max_bytes=1 << 30):
            self.visit(batch)
            offset = batch.next
        return offset

    def visit(self, batch: spanlog.Batch) -> None:
        for message in batch:
            len(memoryview(message))


class AppendMany(Append):
    """Appends batches, and reads copies of the bodies."""

    def __init__(self, folder: str, queues: int) -> None:
        super().__init__(folder, queues)
        self.turns = itertools.cycle(range(queues))

    def write(self, body: bytes) -> int:
        self.store.append_many(TOPIC, [body] * STEP, queue=next(self.turns), tags="paid")
        return STEP

    def visit(self, batch: spanlog.Batch) -> None:
        for body in batch.bodies():
            len(body)


class Lmdb(Peer):
    def __init__(self, folder: str, limit: int) -> None:
        settings = {"sync": False, "metasync": False, "writemap": True, "map_async": True}
        self.environment = lmdb.open(folder, map_size=1 << 34, **settings)
        steps = (range(first, first + STEP) for first in range(0, limit, STEP))
        self.keys = iter([[number.to_bytes(8) for number in step] for step in steps])

    def write(self, body: bytes) -> int:
        with self.environment.begin(write=True) as transaction:
            put = transaction.put
            for key in next(self.keys):
                put(key, body, append=True)
        return STEP

    def read(self) -> int:
        with self.environment.begin(buffers=True) as transaction:
            for _, value in transaction.cursor():
                len(value)
        return int(self.environment.stat()["entries"])


class LmdbMany(Lmdb):
    def write(self, body: bytes) -> int:
        with self.environment.begin(write=True) as transaction:
            transaction.cursor().putmulti(zip(next(self.keys), itertools.repeat(body)), append=True)
        return STEP


class Jobs(Peer):
    def __init__(self, folder: str) -> None:
        self.store = spanlog.Store(folder, shared=True, **BURST)
        self.cursor = self.store.cursor(TOPIC, "workers")

    def write(self, body: bytes) -> int:
        cursor = self.cursor
        for _ in range(JOBS_PER_STEP):
            cursor.put(body)
            cursor.ack(next(cursor))
        return JOBS_PER_STEP


class LiteQueueJobs(Peer):
    def __init__(self, folder: str) -> None:
        os.makedirs(folder, exist_ok=True)
        self.queue = retried(LiteQueue, f"{folder}/jobs.db")

    def write(self, body: bytes) -> int:
        text = "x" * len(body)
        for _ in range(JOBS_PER_STEP):
            retried(self.queue.put, text)
            retried(self.queue.done, retried(self.queue.pop).message_id)
        return JOBS_PER_STEP


def retried(call: Callable[..., Any], *arguments: Any) -> Any:
    """Repeats a call while another process has locked the database."""
    while True:
        try:
            return call(*arguments)
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY:
                raise


def open_peer(name: str, queues: int, limit: int, folder: str) -> Peer:
    peers: dict[str, Callable[[], Peer]] = {
        "append": lambda: Append(folder, queues),
        "append-many": lambda: AppendMany(folder, queues),
        "lmdb": lambda: Lmdb(folder, limit),
        "lmdb-many": lambda: LmdbMany(folder, limit),
        "jobs-shared": lambda: Jobs(folder),
        "litequeue": lambda: LiteQueueJobs(folder),
    }
    return peers[name]()


def repeat(milliseconds: str, limit: int, step: Callable[[], int]) -> int:
    deadline = time.perf_counter() + int(milliseconds) / 1000
    count = step()
    while count < limit and time.perf_counter() < deadline:
        count += step()
    return count


def main() -> None:
    _, name, length, queues, limit, folder = input().split(" ", 5)
    peer = open_peer(name, int(queues), int(limit), folder)
    body = os.urandom(int(length))
    print(0, flush=True)
    for line in sys.stdin:
        command, milliseconds = line.split()
        if command == "write":
            count = repeat(milliseconds, int(limit), lambda: peer.write(body))
            peer.wait_indexed()
        else:
            count = repeat(milliseconds, sys.maxsize, peer.read)
        print(count, flush=True)


if __name__ == "__main__":
    main()
