"""Record queues: push, pop, acknowledge, readers, asyncio."""

from __future__ import annotations

import asyncio
import gc
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

import spanlog
from conftest import HANG_TIMEOUT_S, wait_until


def test_unacknowledged_records_are_popped_again(root: Path) -> None:
    with spanlog.Queue(root) as queue:
        ends = [queue.push(b"tea"), queue.push_many([b"milk", bytearray(b"sugar")])]
        reader = queue.reader()
        first = reader.pop(timeout=0)
        assert first is not None and (first.body, first.number, first.end) == (b"tea", 0, ends[0])
        reader.ack_up_to(first)
        assert [bytes(record) for record in reader.pop_many(timeout=0)] == [b"milk", b"sugar"]
        assert reader.pop(timeout=0) is None and not reader.pop(timeout=0.05)
        stat = queue.stat()
        assert (stat.pushed, stat.records, stat.readers[0].name) == (3, 2, "default")
        assert queue.recovery() == spanlog.QueueRecovery(False, False, 0, [], [])
    with spanlog.Queue(root) as queue:
        assert queue.recovery().was_clean
        reader = queue.reader()
        peeked = reader.peek()
        assert peeked is not None and peeked.body == b"milk" and reader.stat().unread_records == 2
        assert len(reader.pop_many(max_records=1)) == 1
        reader.rewind()
        assert len(reader.pop_many(timeout=0)) == 2
        reader.ack_up_to(ends[1])
        assert queue.stat().records == 0
        with pytest.raises(spanlog.InvalidError):
            reader.ack_up_to(ends[1] + 1)


def test_readers_have_separate_positions(root: Path) -> None:
    with spanlog.Queue(root) as queue:
        one, two = queue.reader("one"), queue.reader("two")
        queue.push(b"x")
        assert (one.name, one.pop(timeout=0) is not None, two.pop(timeout=0) is not None) == (
            "one",
            True,
            True,
        )
        queue.remove_reader("two")
        with pytest.raises(spanlog.ClosedError):
            two.pop(timeout=0)
        for name in ("", "a b", "x" * 25):
            with pytest.raises(spanlog.InvalidError):
                queue.reader(name)


@pytest.mark.parametrize(
    "options",
    [
        {"on_full": "wait"},
        {"on_full": "block=1"},
        {"durability": "interval"},
        {"capacity": 1},
    ],
)
def test_invalid_options_are_rejected(root: Path, options: dict[str, object]) -> None:
    with pytest.raises(ValueError, match=r"on_full|durability|capacity"):
        spanlog.Queue(root, **options)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="unexpected"):
        spanlog.Queue(root, colour=1)  # type: ignore[call-arg]


def test_corrupt_record_is_reported_and_skipped(root: Path) -> None:
    with spanlog.Queue(root) as queue:
        queue.push_many([b"the first", b"the second", b"the third"])
        found = queue.verify()
        assert (found.is_sound, found.records, found.findings) == (True, 3, [])
    (file,) = (path for path in (root / "segments").iterdir() if b"the second" in path.read_bytes())
    file.write_bytes(file.read_bytes().replace(b"the second", b"THE second"))
    with spanlog.Queue(root) as queue:
        found = queue.verify()
        (damaged,) = found.findings
        assert (found.is_sound, found.records, damaged.path) == (False, 2, str(file))
        reader = queue.reader()
        assert reader.skip_damaged() is None
        assert [record.body for record in reader.pop_many(timeout=0)] == [b"the first"]
        with pytest.raises(spanlog.CorruptError):
            reader.pop(timeout=0)
        assert reader.skip_damaged() == damaged.range
        assert [record.body for record in reader.pop_many(timeout=0)] == [b"the third"]


def test_view_outlives_record_and_queue(root: Path) -> None:
    queue = spanlog.Queue(root)
    queue.push(b"stays" * 100)
    record = queue.reader().pop(timeout=0)
    assert record is not None
    view = memoryview(record)
    queue.close()
    del queue, record
    gc.collect()
    assert bytes(view) == b"stays" * 100 and view.readonly


CALLS: dict[str, Callable[[spanlog.Queue], object]] = {
    "flush": lambda queue: queue.flush(),
    "push": lambda queue: queue.push(b""),
    "push_many": lambda queue: queue.push_many([b""]),
    "reader": lambda queue: queue.reader(),
    "recovery": lambda queue: queue.recovery(),
    "remove_reader": lambda queue: queue.remove_reader("default"),
    "run": lambda queue: queue.run(),
    "stat": lambda queue: queue.stat(),
    "configure": lambda queue: queue.configure(),
    "options": lambda queue: queue.options(),
    "metrics_text": lambda queue: queue.metrics_text(),
    "wait_space": lambda queue: queue.wait_space(),
    "space_fd": lambda queue: queue.space_fd(),
    "verify": lambda queue: queue.verify(),
}
READER_CALLS: dict[str, Callable[[spanlog.QueueReader], object]] = {
    "stat": lambda reader: reader.stat(),
    "clear_event": lambda reader: reader.clear_event(),
    "ack_up_to": lambda reader: reader.ack_up_to(0),
    "fileno": lambda reader: reader.fileno(),
    "peek": lambda reader: reader.peek(),
    "pop": lambda reader: reader.pop(timeout=0),
    "pop_many": lambda reader: reader.pop_many(timeout=0),
    "rewind": lambda reader: reader.rewind(),
    "skip_damaged": lambda reader: reader.skip_damaged(),
}


def test_every_method_of_a_closed_queue_raises_closed_error(root: Path) -> None:
    public = {name for name in dir(spanlog.Queue) if not name.startswith("_")}
    assert public - {"close", "closed", "root"} == set(CALLS)
    public = {name for name in dir(spanlog.QueueReader) if not name.startswith("_")}
    assert public - {"name"} == set(READER_CALLS)
    queue = spanlog.Queue(root)
    queue.push(b"x")
    reader = queue.reader()
    record = reader.peek()
    assert record is not None
    queue.close()
    queue.close()
    for call in CALLS.values():
        with pytest.raises(spanlog.ClosedError):
            call(queue)
    for read in (*READER_CALLS.values(), lambda reader: reader.ack_up_to(record)):
        with pytest.raises(spanlog.ClosedError):
            read(reader)
    assert queue.closed and "closed" in repr(queue) and queue.root == str(root)


def test_caller_runs_the_work_without_background_threads(root: Path) -> None:
    with spanlog.Queue(root, segment_size=4096, background=False) as queue:
        queue.push(b"x" * 3000)
        while queue.run():
            pass
        assert queue.stat().segments == 5  # one in use, four preallocated
    with spanlog.Queue(root) as queue, pytest.raises(spanlog.InvalidError):
        queue.run()


def test_iteration_waits_until_the_queue_is_closed(root: Path) -> None:
    seen: list[bytes] = []
    with spanlog.Queue(root) as queue:
        reader = queue.reader()
        worker = threading.Thread(target=lambda: seen.extend(record.body for record in reader))
        worker.start()
        for number in range(50):
            queue.push(b"%d" % number)
        wait_until(lambda: len(seen) == 50)
    worker.join(HANG_TIMEOUT_S)
    assert not worker.is_alive() and seen == [b"%d" % number for number in range(50)]


def test_async_for_pops_records(root: Path) -> None:
    async def main() -> None:
        with spanlog.Queue(root) as queue:

            async def consume() -> list[bytes]:
                seen = []
                async for record in spanlog.aio.records(queue.reader()):
                    seen.append(record.body)
                    if len(seen) == 100:
                        break
                return seen

            consumer = asyncio.ensure_future(consume())
            for number in range(100):
                queue.push(b"%d" % number)
                if number % 10 == 0:
                    await asyncio.sleep(0)
            seen = await asyncio.wait_for(consumer, HANG_TIMEOUT_S)
            assert seen == [b"%d" % number for number in range(100)]
            waiting = asyncio.ensure_future(anext(spanlog.aio.records(queue.reader())))
            await asyncio.sleep(0)
        with pytest.raises(StopAsyncIteration):
            await asyncio.wait_for(waiting, HANG_TIMEOUT_S)

    asyncio.run(main())
