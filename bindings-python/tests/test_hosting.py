"""Log messages, metrics, waiting for space, and what survives a kill."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families

import spanlog
from conftest import HANG_TIMEOUT_S, run, wait_until

# warn() makes the core log one warning while it holds locks.
PRELUDE = """
import logging, os, sys, threading, spanlog
logging.basicConfig(stream=sys.stdout, format="%(name)s %(levelname)s")
def warn(store):
    for used in (99, 1):
        store.set_usage(store.root + "/commitlog", used_bytes=used, available_bytes=100 - used)
def open_store(name=""):
    return spanlog.Store(sys.argv[1] + name, segment_size=4096, background=False)
store = open_store()
"""

# Blocks the delivery of the first warning until `released` is set.
BLOCKED = """
entered, released, texts = threading.Event(), threading.Event(), []
def block(record):
    texts.append(record.getMessage())
    entered.set()
    return released.wait()
logging.getLogger("spanlog").addFilter(block)
warn(store)
entered.wait()
"""


def output(program: str, root: Path) -> str:
    return run(sys.executable, "-c", PRELUDE + program, root)


def test_messages_of_background_threads_reach_logging(
    root: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "spanlog")
    with spanlog.Store(root, segment_size=4096, retention=0) as store:
        for _ in range(2):
            store.append("orders", bytes(3000))
        store.configure(clean_interval=0.01, delete_hours=";".join(map(str, range(24))))
        wait_until(lambda: f"deleted segment {root}" in caplog.text)


def test_last_messages_are_delivered_at_exit(root: Path) -> None:
    assert output("for _ in range(20): warn(store)", root) == "spanlog WARNING\n" * 20


def test_swapped_arguments_of_a_cursor_cause_a_warning(root: Path) -> None:
    program = """
logging.basicConfig(stream=sys.stdout, format="%(message).45s", force=True)
store.append("mails", "one")
store.cursor("mails", "mailer")
store.cursor("future", "planner")
store.cursor("sender", "mails")
store.cursor("planner", "future")
store.cursor("planner", "future")
"""
    assert output(program, root).splitlines() == [
        "creating the cursor mails of the empty topic ",
        "creating the cursor future of the empty topic",
    ]


def test_interpreter_exits_while_the_core_logs(root: Path) -> None:
    # The queue's thread logs every millisecond that it cannot create a file.
    program = """
logged = threading.Event()
logging.getLogger("spanlog").setLevel("DEBUG")
logging.getLogger("spanlog").addFilter(lambda record: record.levelno == 10 and logged.set())
import resource
resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
queue = spanlog.Queue(sys.argv[1] + "q", segment_size="2MiB")
for _ in range(3):
    logged.wait()
    logged.clear()
"""
    assert output(program, root) == ""


def test_blocked_handler_does_not_block_the_core(root: Path) -> None:
    program = """
for _ in range(1100): warn(store)
released.set()
import atexit
atexit._run_exitfuncs()
assert texts[-1].startswith("dropped "), texts[-1]
"""
    assert 1 < len(output(BLOCKED + program, root).splitlines()) < 1100


def test_forked_child_delivers_only_its_own_messages(root: Path) -> None:
    program = """
warn(store)
if os.fork() == 0:
    logging.getLogger("spanlog").removeFilter(block)
    warn(open_store("child"))
    sys.exit()
assert os.wait()[1] == 0
print("parent")
released.set()
"""
    assert output(BLOCKED + program, root) == "spanlog WARNING\nparent\n" + "spanlog WARNING\n" * 2


def samples(text: str) -> dict[str, float]:
    families = text_string_to_metric_families(text)
    return {sample.name: sample.value for family in families for sample in family.samples}


def test_parser_of_prometheus_accepts_the_metrics(tmp_path: Path) -> None:
    with spanlog.Store(tmp_path / 'a"b\\c', segment_size=4096) as store:
        assert samples(store.metrics_text())["spanlog_appended_messages_total"] == 0
        store.cursor("jobs", "workers").put(b"tea", durable=True)
        found = samples(store.metrics_text())
        assert found["spanlog_lag_messages"] == 1 and found["spanlog_flush_seconds_count"] >= 1
    with spanlog.Queue(tmp_path / "queue") as queue:
        queue.reader()
        queue.push(b"tea")
        assert samples(queue.metrics_text())["spanlog_queue_lag_records"] == 1


def test_several_tasks_wait_for_space(store: spanlog.Store) -> None:
    path = store.disks()[0].path
    store.set_usage(path, used_bytes=99, available_bytes=1)
    with pytest.raises(spanlog.FullError):
        store.append("orders", b"tea")

    async def main() -> None:
        waits = asyncio.gather(
            *(spanlog.aio.wait_space(store, timeout=HANG_TIMEOUT_S) for _ in range(3))
        )
        assert not await spanlog.aio.wait_space(store, timeout=0.01)
        store.set_usage(path)
        assert await waits == [True] * 3

    asyncio.run(main())
    store.append("orders", b"tea")


def test_acknowledged_changes_survive_a_kill(
    root: Path, python: Callable[..., subprocess.Popen[str]]
) -> None:
    program = """
import sys, spanlog
store = spanlog.Store(sys.argv[1], segment_size=4096)
while True:
    receipt = store.append("orders", bytes(3000))
    store.set_state("last", b"%d" % receipt.queue_offset)
    store.delete_topic("orders")
    print(receipt.queue_offset, store.trim(receipt.position), flush=True)
"""
    for lines in (1, 4, 9):
        child = python(program, root)
        assert child.stdout is not None
        offset, start = map(int, [child.stdout.readline() for _ in range(lines)][-1].split())
        child.kill()
        child.wait()
        with spanlog.Store(root) as store:
            assert int(store.state("last")) >= offset and store.watermarks().start >= start
            assert store.bounds("orders").min > offset
        assert spanlog.verify(root).is_sound


def test_compare_and_set_counts_once_while_owners_are_killed(
    root: Path, python: Callable[..., subprocess.Popen[str]]
) -> None:
    # With group durability, the owner spends most of a call between the change and the answer.
    program = """
import sys, time, spanlog
store = spanlog.Store(sys.argv[1], segment_size=65536, shared=True, durability="group")
print("ready", flush=True)
time.sleep(600)
"""

    def count(store: spanlog.Store) -> None:
        while not stop.is_set():
            old = b"%d" % len(answers) if answers else None
            answers.append(store.compare_and_set_state("count", old, b"%d" % (len(answers) + 1)))

    answers: list[bool] = []
    for _ in range(4):
        owner = python(program, root)
        assert owner.stdout is not None and owner.stdout.readline() == "ready\n"
        stop = threading.Event()
        with spanlog.Store(root, shared=True) as store, ThreadPoolExecutor() as pool:
            goal = len(answers) + 3
            counting = pool.submit(count, store)
            try:
                wait_until(lambda: len(answers) >= goal or counting.done())  # noqa: B023
                owner.kill()
                owner.wait()
            finally:
                stop.set()
            counting.result()
            assert all(answers) and store.state("count") == b"%d" % len(answers)
