"""Compares Celery on spanlog with Celery on Redis and on kombu's filesystem broker.

Each is both the broker and the result backend, with its default durability. The worker has the
prefork pool with two processes. Samples alternate, and the result is the median of the rounds.
"""

from __future__ import annotations

import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from celery import Celery, shared_task

import spanlog.celery  # noqa: F401

QUICK = os.environ.get("BENCH_QUICK") == "1"
ROUNDS = 1 if QUICK else 3
TASKS = 20 if QUICK else 2000
CALLS = 2 if QUICK else 15
BROKERS = ["spanlog", "Redis", "filesystem"]


def create_app(broker: str, folder: str) -> Celery:
    urls = {
        "spanlog": [f"spanlog://{folder}/store"] * 2,
        "Redis": [f"redis+socket://{folder}/socket"] * 2,
        "filesystem": ["filesystem://", f"file://{folder}"],
    }[broker]
    app = Celery("brokers", broker=urls[0], backend=urls[1])
    app.conf.task_acks_late = True
    if broker == "filesystem":
        names = ["data_folder_in", "data_folder_out", "control_folder"]
        app.conf.broker_transport_options = dict.fromkeys(names, f"{folder}/messages")
        # Otherwise the worker waits two seconds whenever it has reached its prefetch limit.
        app.conf.worker_prefetch_multiplier = 0
        os.makedirs(f"{folder}/messages", exist_ok=True)
    return app


@shared_task(name="echo")
def echo(value: int) -> int:
    return value


@contextlib.contextmanager
def running(command: list[str], **options: str) -> Iterator[None]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, **options) as process:
        try:
            yield
        finally:
            process.terminate()


def sample(broker: str, folder: str) -> tuple[float, float, float]:
    """Returns the tasks sent and run per second, and the milliseconds of one call."""
    with contextlib.ExitStack() as stack:
        if broker == "Redis":
            # The same program, from Debian's package that starts no service.
            redis = ["redis-server", "--port", "0", "--unixsocket", f"{folder}/socket"]
            stack.enter_context(running(redis, executable="redis-check-rdb", cwd=folder))
            while not Path(folder, "socket").exists():
                time.sleep(0.01)
        app = stack.enter_context(create_app(broker, folder))
        app.send_task("echo", [0])
        start = time.perf_counter()
        results = [app.send_task("echo", [number]) for number in range(TASKS)]
        sent = TASKS / (time.perf_counter() - start)

        stack.enter_context(running([sys.executable, __file__, broker, folder]))
        for result in reversed(results):
            result.get()
        # From the worker's clock, so that the time in which results are fetched does not count.
        done = sorted(result.date_done for result in results)
        run = (TASKS - 1) / (done[-1] - done[0]).total_seconds()

        calls = []
        for number in range(CALLS):
            time.sleep(0.1)
            start = time.perf_counter()
            app.send_task("echo", [number]).get()
            calls.append((time.perf_counter() - start) * 1000)
        return sent, run, statistics.median(calls)


def main() -> None:
    samples: dict[str, list[tuple[float, float, float]]] = {broker: [] for broker in BROKERS}
    for _ in range(ROUNDS):
        for broker in BROKERS:
            with tempfile.TemporaryDirectory(dir=os.environ.get("BENCH_DIR")) as folder:
                samples[broker].append(sample(broker, os.path.abspath(folder)))
    print("| broker and backend | tasks sent per second | run per second | `delay().get()`, ms |")
    print("|---|--:|--:|--:|")
    for broker, rows in samples.items():
        sent, run, call = map(statistics.median, zip(*rows, strict=True))
        print(f"| {broker} | {sent:,.0f} | {run:,.0f} | {call:,.1f} |")


if __name__ == "__main__":
    if len(sys.argv) == 1:
        main()
    else:
        os.environ["C_FORCE_ROOT"] = "1"
        create_app(*sys.argv[1:]).worker_main(["worker", "--concurrency=2", "--without-mingle"])
