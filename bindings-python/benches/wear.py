"""Counts the bytes that a block device receives for each message, from spanlog and from SQLite.

SQLite runs in WAL mode with `synchronous=FULL`, in its cheapest state: its log has wrapped around,
so that a commit allocates no blocks, and its table has an index only if there are several queues.
Where spanlog delivers a message, SQLite updates a row in a second commit.

As root, each measurement gets a file system of its own on a loop device, with ext4 and with XFS.
Otherwise they use the device of the folder one by one, and other programs' writes count too.
A measurement lasts as long as Linux keeps dirty pages, and ends with `sync`.

Usage: wear.py FOLDER. The output is that of tools/benches/src/main.rs.
"""

from __future__ import annotations

import itertools
import multiprocessing
import os
import shutil
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import spanlog

QUICK = os.environ.get("BENCH_QUICK") == "1"
FOLDER = Path(sys.argv[1])
SECONDS = 1 if QUICK else 30
BURST_BYTES = 1 << 20 if QUICK else 32 << 20
RATES = [20] if QUICK else [1, 20, 200]
BODY = bytes(128)
SECTOR_BYTES = 512
MKFS = {
    "ext4": ["mkfs.ext4", "-q", "-J", "size=16", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
    "xfs": ["mkfs.xfs", "-q"],
}

Step = Callable[[int], object]
Workload = Callable[[Path, ExitStack], Step]


def appends(folder: Path, stack: ExitStack, durable: bool = False, **options: Any) -> Step:
    store = stack.enter_context(spanlog.Store(folder / "store", **options))
    return lambda _: store.append("orders", BODY, durable=durable)


def spread(folder: Path, stack: ExitStack, durable: bool = False) -> Step:
    """All directories are on the measured device, so that the figure is their sum."""
    return appends(folder, stack, durable, directories=[folder / name for name in "abc"])


def keyed(folder: Path, stack: ExitStack, queues: int = 1) -> Step:
    store = stack.enter_context(spanlog.Store(folder / "store"))

    def step(number: int) -> None:
        store.append("orders", BODY, queue=number % queues, keys=[str(number**3)])

    for number in range(queues):
        step(number)
    return step


def delayed(folder: Path, stack: ExitStack) -> Step:
    store = stack.enter_context(spanlog.Store(folder / "store"))
    return lambda _: store.append("orders", BODY, delay=0.5)


def after_burst(folder: Path, stack: ExitStack, reopen: bool = False) -> Step:
    store = stack.enter_context(spanlog.Store(folder / "store"))
    for _ in range(BURST_BYTES >> 20):
        store.append_many("orders", [bytes(1024)] * 1024)
    # The burst has its own writes, which continue while its keys are indexed.
    time.sleep(SECONDS / 3)
    if reopen:
        store.close()
        store = stack.enter_context(spanlog.Store(folder / "store"))
        store.read("orders", 0, 0, max_messages=BURST_BYTES >> 10, max_bytes=2 * BURST_BYTES)
    return lambda _: store.append("orders", BODY)


def state(folder: Path, stack: ExitStack) -> Step:
    store = stack.enter_context(spanlog.Store(folder / "store"))
    return lambda _: store.set_state("key", os.urandom(len(BODY)), durable=True)


def jobs(folder: Path, stack: ExitStack) -> Step:
    cursor = stack.enter_context(spanlog.Store(folder / "store")).cursor("orders", "workers")

    def step(_: int) -> None:
        cursor.put(BODY, durable=True)
        cursor.ack(next(cursor))
        cursor.flush()

    return step


def follower(folder: Path, stack: ExitStack) -> Step:
    """Only the follower is on the measured device."""
    home = stack.enter_context(TemporaryDirectory(dir="/dev/shm"))
    leader = spanlog.Store(home, peer_listen=0, peer_allow_plain="127.0.0.1", segment_size="64MiB")
    stack.enter_context(leader)
    address = str(leader.replication().address)
    stack.enter_context(spanlog.Store(folder / "store", leader=address, segment_size="64MiB"))
    return lambda _: leader.append("orders", BODY, durable=True)


def pushes(folder: Path, stack: ExitStack, **options: Any) -> Step:
    queue = stack.enter_context(spanlog.Queue(folder / "queue", **options))
    return lambda _: queue.push(BODY)


def pops(folder: Path, stack: ExitStack) -> Step:
    queue = stack.enter_context(spanlog.Queue(folder / "queue"))
    reader = queue.reader("reader")

    def step(_: int) -> None:
        queue.push(BODY)
        reader.ack_up_to(next(reader))

    return step


def sqlite(folder: Path, stack: ExitStack, consumes: bool = False, queues: int = 1) -> Step:
    database = stack.enter_context(closing(sqlite3.connect(folder / "db", isolation_level=None)))
    database.execute("PRAGMA journal_mode=WAL")
    database.execute("PRAGMA synchronous=OFF")
    database.execute("CREATE TABLE messages(queue, body)")
    if queues > 1:
        database.execute("CREATE INDEX by_queue ON messages(queue)")
    database.execute("CREATE TABLE progress AS SELECT 0 AS next")

    def step(number: int) -> None:
        database.execute("INSERT INTO messages VALUES(?, ?)", (number % queues, BODY))
        if consumes:
            database.execute("UPDATE progress SET next=?", (number,))

    for number in range(1100):
        step(number)
    database.execute("PRAGMA synchronous=FULL")
    return step


# Each row of SQLite is the peer of the rows before it.
WORKLOADS: dict[str, Workload] = {
    "append, default options": appends,
    "durable append": partial(appends, durable=True),
    "group durability": partial(appends, durability="group"),
    "append with three directories": spread,
    "durable append with three directories": partial(spread, durable=True),
    "append with a key": keyed,
    "append, ten seconds after a burst": after_burst,
    "the same after reopening and reading": partial(after_burst, reopen=True),
    "a follower": follower,
    "durable `set_state`": state,
    "push to a record queue": pushes,
    "the same with the durability `each`": partial(pushes, durability="each"),
    "*SQLite: insert*": sqlite,
    "append with a key to 8 queues": partial(keyed, queues=8),
    "append with a key to 100 queues": partial(keyed, queues=100),
    "*SQLite: insert with an index*": partial(sqlite, queues=8),
    "delayed append and its delivery": delayed,
    "durable put, acknowledgement and flush": jobs,
    "push, pop and acknowledge": pops,
    "*SQLite: insert, and a second commit*": partial(sqlite, consumes=True),
}


@dataclass(frozen=True)
class Case:
    workload: str
    rate: int
    file_system: str


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


@contextmanager
def folder_of(case: Case) -> Iterator[Path]:
    folder = FOLDER / str(os.getpid())
    image = folder.with_suffix(".image")
    with ExitStack() as stack:
        folder.mkdir(parents=True)
        stack.callback(shutil.rmtree, folder)
        if case.file_system in MKFS:
            run("truncate", "-s", "8G", image)
            stack.callback(image.unlink)
            run(*MKFS[case.file_system], image)
            run("mount", "-o", "loop", image, folder)
            stack.callback(run, "umount", "-l", folder)
        yield folder


def written(folder: Path) -> int:
    """Flushes the file system, and returns the bytes that its device has received."""
    run("sync", "-f", folder)
    device = folder.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(counters.read_text().split()[6]) * SECTOR_BYTES


def stream(step: Step, numbers: range, rate: int) -> None:
    start = time.monotonic()
    for done, number in enumerate(numbers, 1):
        step(number)
        time.sleep(max(0, start + done / rate - time.monotonic()))


def measure(case: Case) -> float:
    """Returns the bytes per message, without those that create the files."""
    with folder_of(case) as folder, ExitStack() as stack:
        step = WORKLOADS[case.workload](folder, stack)
        first = case.rate * max(1, SECONDS // 10)
        count = case.rate * SECONDS
        stream(step, range(first), case.rate)
        if case.file_system in MKFS:
            # Writes the metadata of the new files, which is only in the journal so far.
            run("fsfreeze", "--freeze", folder)
            run("fsfreeze", "--unfreeze", folder)
        before = written(folder)
        stream(step, range(first, first + count), case.rate)
        return (written(folder) - before) / count


def main() -> None:
    can_mount = os.geteuid() == 0 and Path("/dev/loop-control").exists()
    file_systems = list(MKFS) if can_mount else ["disk"]
    rows = itertools.product(WORKLOADS, file_systems, RATES)
    cases = [Case(workload, rate, file_system) for workload, file_system, rate in rows]
    with multiprocessing.Pool(len(WORKLOADS) * 2 if can_mount else 1) as pool:
        values = pool.map(measure, cases, chunksize=1)
    for case, value in zip(cases, values, strict=True):
        print(case.workload, f"{case.file_system}, {case.rate}/s", value / 1000, sep="\t")


if __name__ == "__main__":
    main()
