"""Compares appends and reads from Python with python-lmdb, and jobs with SQLite-based queues.

The method is that of the core's benchmarks: each sample is taken on warm memory and after a warm-up
run, samples of spanlog and lmdb alternate, and the result is the median of five rounds. The time of
an append benchmark includes `wait_indexed`, so all messages are readable at its end. lmdb is used
in its fastest mode: ascending keys, one transaction, no flushing.
"""

from __future__ import annotations

import json
import multiprocessing
import os
import shutil
import sqlite3
import statistics
import struct
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import lmdb
import persistqueue
from litequeue import LiteQueue

import spanlog

QUICK = os.environ.get("BENCH_QUICK") == "1"
FOLDER = Path(os.environ.get("BENCH_DIR", "target/bench")) / "python"
RESULTS = Path(os.environ.get("BENCH_JSON", "target/bench.json"))
ROUNDS = 1 if QUICK else 5
BYTES = 1 << 20 if QUICK else 100 << 20
BATCH = 1000
JOBS = 200 if QUICK else 20_000
TOPIC = "topic-of-sixteen"
QUEUES = 8
PROCESSES = 8

Benchmark = Callable[[Path], float]


def count(size: int) -> int:
    """Returns the number of messages of this size in a sample."""
    return BYTES // size // BATCH * BATCH


def store(folder: Path) -> spanlog.Store:
    return spanlog.open(folder / "store")


def append(size: int) -> Benchmark:
    def run(folder: Path) -> float:
        body, total = bytes(size), count(size)
        with store(folder) as opened:
            put = opened.append
            start = time.perf_counter()
            for number in range(total):
                put(TOPIC, body, queue=number % QUEUES, tags="TagA")
            opened.wait_indexed()
            return total / (time.perf_counter() - start)

    return run


def append_many(size: int) -> Benchmark:
    def run(folder: Path) -> float:
        bodies, total = [bytes(size)] * BATCH, count(size)
        with store(folder) as opened:
            start = time.perf_counter()
            for number in range(total // BATCH):
                opened.append_many(TOPIC, bodies, queue=number % QUEUES, tags="TagA")
            opened.wait_indexed()
            return total / (time.perf_counter() - start)

    return run


def read(size: int, count_bytes: Callable[[spanlog.Batch], int]) -> Benchmark:
    """Reads batches of 1000 messages, with checksums, and counts the bytes with `count_bytes`."""

    def run(folder: Path) -> float:
        bodies, total = [bytes(size)] * BATCH, count(size)
        with store(folder) as opened:
            for _ in range(total // BATCH):
                opened.append_many(TOPIC, bodies, tags="TagA")
            opened.wait_indexed()
            offset, seen = 0, 0
            start = time.perf_counter()
            while batch := opened.read(TOPIC, 0, offset, max_messages=BATCH, max_bytes=1 << 30):
                seen += count_bytes(batch)
                offset = batch.next
            elapsed = time.perf_counter() - start
            assert seen == total * size
            return total / elapsed

    return run


def as_messages(batch: spanlog.Batch) -> int:
    """Counts the bytes of the bodies, as one Message object each, without copying."""
    seen = 0
    for message in batch:
        seen += len(memoryview(message))
    return seen


def as_bodies(batch: spanlog.Batch) -> int:
    """Counts the bytes of the bodies, copied as bytes objects."""
    seen = 0
    for body in batch.bodies():
        seen += len(body)
    return seen


def environment(folder: Path) -> lmdb.Environment:
    settings = {"sync": False, "metasync": False, "writemap": True, "map_async": True}
    return lmdb.open(str(folder / "lmdb"), map_size=1 << 34, **settings)


def pairs(size: int) -> Iterator[tuple[bytes, bytes]]:
    body = bytes(size)
    return ((struct.pack(">Q", number), body) for number in range(count(size)))


def lmdb_put(size: int) -> Benchmark:
    def run(folder: Path) -> float:
        keys, body = [key for key, _ in pairs(size)], bytes(size)
        with environment(folder) as opened:
            start = time.perf_counter()
            with opened.begin(write=True) as transaction:
                put = transaction.put
                for key in keys:
                    put(key, body, append=True)
            return len(keys) / (time.perf_counter() - start)

    return run


def lmdb_put_many(size: int) -> Benchmark:
    def run(folder: Path) -> float:
        rows = list(pairs(size))
        with environment(folder) as opened:
            start = time.perf_counter()
            with opened.begin(write=True) as transaction:
                transaction.cursor().putmulti(rows, append=True)
            return len(rows) / (time.perf_counter() - start)

    return run


def lmdb_read(size: int) -> Benchmark:
    def run(folder: Path) -> float:
        with environment(folder) as opened:
            with opened.begin(write=True) as transaction:
                transaction.cursor().putmulti(pairs(size), append=True)
            seen = 0
            start = time.perf_counter()
            with opened.begin(buffers=True) as transaction:
                for _, value in transaction.cursor():
                    seen += len(value)
            elapsed = time.perf_counter() - start
            assert seen == count(size) * size
            return count(size) / elapsed

    return run


def jobs(folder: Path) -> float:
    """Puts jobs of 128 bytes, takes each of them and acknowledges it."""
    with store(folder) as opened:
        queue = opened.cursor("workers", TOPIC)
        start = time.perf_counter()
        for _ in range(JOBS):
            queue.put(bytes(128))
        for _ in range(JOBS):
            job = queue.get(timeout=0)
            assert job is not None
            queue.ack(job)
        return JOBS / (time.perf_counter() - start)


def litequeue_jobs(folder: Path) -> float:
    queue, body = LiteQueue(str(folder / "jobs.db")), "x" * 128
    start = time.perf_counter()
    for _ in range(JOBS):
        queue.put(body)
    for _ in range(JOBS):
        queue.done(queue.pop().message_id)
    elapsed = time.perf_counter() - start
    queue.close()
    return JOBS / elapsed


def in_processes(work: Callable[[Path, int], None], each: int) -> Benchmark:
    """Runs eight processes that put, take and acknowledge `each` jobs. Opening is included."""

    def run(folder: Path) -> float:
        work(folder, 0)
        with multiprocessing.Pool(PROCESSES) as pool:
            start = time.perf_counter()
            pool.starmap(work, [(folder, each)] * PROCESSES, chunksize=1)
            return PROCESSES * each / (time.perf_counter() - start)

    return run


def shared_work(folder: Path, total: int) -> None:
    with spanlog.open(folder / "store", shared=True) as opened:
        queue = opened.cursor("workers", TOPIC)
        for _ in range(total):
            queue.put(bytes(128))
            queue.ack(next(queue))


def retried(call: Callable[..., Any], *arguments: Any) -> Any:
    """Repeats a call while another process has locked the database."""
    while True:
        try:
            return call(*arguments)
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY:
                raise


def litequeue_work(folder: Path, total: int) -> None:
    queue = retried(LiteQueue, str(folder / "jobs.db"))
    for _ in range(total):
        retried(queue.put, "x" * 128)
        retried(queue.done, retried(queue.pop).message_id)
    queue.close()


def persist_queue_work(folder: Path, total: int) -> None:
    """Unlike the others, persist-queue flushes every change."""
    queue = retried(persistqueue.SQLiteAckQueue, str(folder / "jobs"))
    for _ in range(total):
        retried(queue.put, bytes(128))
        retried(queue.ack, retried(queue.get))
    queue.close()


SHARED = in_processes(shared_work, 2 * JOBS)


@dataclass
class Row:
    name: str
    spanlog_run: Benchmark
    peer_run: Benchmark
    target: float
    ratio: float


ROWS = [
    Row("python_append_1k", append(1024), lmdb_put(1024), 1e6, 2.5),
    Row("python_append_many_128", append_many(128), lmdb_put_many(128), 3e6, 0),
    Row("python_append_many_1k", append_many(1024), lmdb_put_many(1024), 3e6, 0),
    Row("python_read_batches", read(1024, as_messages), lmdb_read(1024), 2e6, 0),
    Row("python_read_bodies", read(1024, as_bodies), lmdb_read(1024), 2e6, 0),
    Row("python_jobs", jobs, litequeue_jobs, 5e4, 0),
    Row("python_shared_litequeue", SHARED, in_processes(litequeue_work, JOBS // 20), 5e4, 0),
    Row("python_shared_persist", SHARED, in_processes(persist_queue_work, JOBS // 100), 5e4, 0),
]


def sample(benchmark: Benchmark) -> float:
    """Takes one sample, on warm memory and after a warm-up run."""
    folder = FOLDER / "run"
    FOLDER.mkdir(parents=True, exist_ok=True)
    chunk = bytes(1 << 20)
    with (FOLDER / "warm").open("wb") as file:
        for _ in range(2 * BYTES // len(chunk)):
            file.write(chunk)
    (FOLDER / "warm").unlink()
    for _ in range(2):
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        value = benchmark(folder)
    shutil.rmtree(folder)
    return value


def measure(row: Row) -> dict[str, str | float]:
    samples: dict[str, list[float]] = {"spanlog_run": [], "peer_run": []}
    for number in range(ROUNDS):
        benchmarks = [("spanlog_run", row.spanlog_run), ("peer_run", row.peer_run)]
        for name, benchmark in benchmarks if number % 2 == 0 else reversed(benchmarks):
            samples[name].append(sample(benchmark))
        latest = " | ".join(f"{samples[name][-1]:,.0f}" for name in samples)
        print(f"  round {number + 1}: {latest}", file=sys.stderr)
    value, baseline = (statistics.median(samples[name]) for name in ("spanlog_run", "peer_run"))
    ratio = value / baseline
    met = "met" if value >= row.target and ratio >= row.ratio else "MISSED"
    target = f">= {row.target / 1e6:g} M" + (f", {row.ratio} x" if row.ratio else "")
    results = f"{value:,.0f} msgs/s, baseline {baseline:,.0f}, ratio {ratio:.2f}"
    print(f"{row.name:<28} {results}; target {target} {met}")
    return {
        "name": row.name,
        "unit": "msgs/s",
        "value": value,
        "baseline": baseline,
        "ratio": ratio,
    }


def main() -> None:
    names = sys.argv[1:] or [row.name for row in ROWS]
    unknown = set(names) - {row.name for row in ROWS}
    if unknown:
        sys.exit(f"bench: unknown benchmark: {', '.join(sorted(unknown))}")
    results = []
    for row in ROWS:
        if row.name in names:
            print(f"measuring {row.name}", file=sys.stderr)
            results.append(measure(row))
    shutil.rmtree(FOLDER)
    earlier = json.loads(RESULTS.read_text()) if RESULTS.exists() else []
    earlier = [result for result in earlier if result["name"] not in names]
    RESULTS.parent.mkdir(parents=True, exist_ok=True)
    RESULTS.write_text(json.dumps(earlier + results, indent=2) + "\n")
    print(f"results added to {RESULTS}")


if __name__ == "__main__":
    main()
