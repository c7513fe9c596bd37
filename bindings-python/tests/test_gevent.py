"""What the README says about gevent. Each program runs in a process of its own, with patches."""

import sys
from pathlib import Path

import pytest

from conftest import run

PRELUDE = """
from gevent import monkey
monkey.patch_all()
import sys, gevent, gevent.socket, spanlog
store = spanlog.Store(sys.argv[1] + "/store", segment_size=1 << 16)
jobs = store.cursor("jobs", "workers")
"""

PROGRAMS = {
    "a wait blocks all greenlets": """
producer = gevent.spawn(jobs.put, b"tea")
assert jobs.get(timeout=0.1) is None
producer.join()
print(jobs.get().text())
""",
    "the thread pool": """
gevent.spawn_later(0.01, jobs.put, b"tea")
print(gevent.get_hub().threadpool.apply(jobs.get).text())
""",
    "the descriptor of a reader": """
queue = spanlog.Queue(sys.argv[1] + "/queue")
reader = queue.reader()
gevent.spawn_later(0.01, queue.push, b"tea")
while (record := reader.pop(timeout=0)) is None:
    reader.clear_event()
    gevent.socket.wait_read(reader.fileno())
print(record.text())
""",
    "a worker": """
def handle(job):
    gevent.sleep(0.01)
    print(job.text())
    worker.stop()
worker = spanlog.Worker(jobs, handle)
gevent.spawn_later(0.01, jobs.put, b"tea")
worker.run()
""",
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_greenlet_gets_its_message(name: str, tmp_path: Path) -> None:
    assert run(sys.executable, "-c", PRELUDE + PROGRAMS[name], tmp_path) == "tea\n"
