"""Measures Celery's result backend while it fills up to ten million results.

Memory is that of the heap, without the page cache. Each row is measured after a reopening.

Usage: results.py [COUNT]. BENCH_DIR is a directory on the disk to measure, which needs 6 GB.
"""

from __future__ import annotations

import os
import random
import sys
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from celery import Celery

import spanlog.celery  # noqa: F401

LOOKUPS = 10_000


def task_id(number: int) -> str:
    return str(uuid.UUID(int=number * 0x9E3779B97F4A7C15F39CC0605CEDC835 % 2**128))


def heap_mib() -> float:
    status = Path("/proc/self/status").read_text()
    return int(status.split("RssAnon:")[1].split()[0]) / 1024


def microseconds(call: Callable[[int], None], numbers: range | list[int]) -> float:
    start = time.perf_counter()
    for number in numbers:
        call(number)
    return (time.perf_counter() - start) / len(numbers) * 1e6


def measure(root: str, counts: list[int]) -> None:
    app = Celery("results", backend=f"spanlog://{root}?capacity=10GiB")
    backend: Any = app.backend
    backend.mark_as_done("model", 42)
    value = backend.get(backend.get_key_for_task("model"))

    def store(number: int) -> None:
        backend.set(backend.get_key_for_task(task_id(number)), value)

    def find(number: int) -> None:
        assert backend.get(backend.get_key_for_task(task_id(number))) == value

    def miss(number: int) -> None:
        assert backend.get(backend.get_key_for_task(task_id(-1 - number))) is None

    print("| results | store, us | find, us | miss, us | open, ms | memory, MiB | disk, MiB |")
    print("|--:|--:|--:|--:|--:|--:|--:|")
    for stored, count in zip([0, *counts], counts, strict=False):
        row = [microseconds(store, range(stored, count))]
        memory = heap_mib()
        with backend._use() as opened:
            opened.close()
        opening = microseconds(find, [0]) / 1000
        numbers = random.choices(range(count), k=LOOKUPS)
        row += [microseconds(find, numbers), microseconds(miss, numbers), opening]
        disk = sum(path.stat().st_blocks for path in Path(root).rglob("*")) / 2048
        row += [max(memory, heap_mib()), disk]
        print(f"| {count:,} | " + " | ".join(f"{cell:.0f}" for cell in row) + " |", flush=True)
    with backend._use() as opened:
        opened.close()


def main() -> None:
    default = 10_000 if os.environ.get("BENCH_QUICK") == "1" else 10_000_000
    total = int(sys.argv[1]) if len(sys.argv) > 1 else default
    with TemporaryDirectory(dir=os.environ.get("BENCH_DIR")) as folder:
        measure(f"{Path(folder).resolve()}/store", [total // 100, total // 10, total])


if __name__ == "__main__":
    main()
