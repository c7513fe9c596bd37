"""Runs the scenarios of `tests/scenarios`, which every language must pass.

Their format is described in the README there.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import asdict, fields, is_dataclass
from pathlib import Path
from typing import Any

import pytest

import spanlog
from conftest import OPERATIONS, PROJECT

FOLDER = PROJECT / "tests" / "scenarios"
NAMES = sorted(path.stem for path in FOLDER.glob("*.json"))

Step = dict[str, Any]


def integer(value: int | str) -> int:
    return int(value)


def body(value: Any) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes):
        return value
    return (
        bytes.fromhex(value["hex"]) if "hex" in value else value["fill"].encode() * value["bytes"]
    )


def optional_body(step: Step, name: str = "body") -> bytes | None:
    return body(step[name]) if name in step else None


# The names in Python of the fields that scenarios have in milliseconds.
TIMES = {
    "born_ms": "born_time",
    "delay_ms": "delay",
    "deliver_at_ms": "deliver_at",
    "retention_ms": "retention",
    "store_ms": "store_time",
    "time_ms": "time",
    "timeout_ms": "timeout",
    "ttl_ms": "ttl",
    "visibility_ms": "visibility",
}


def keywords(step: Step, *names: str) -> Step:
    """Returns those of the named fields that a step has, with times in seconds."""
    return {
        TIMES.get(name, name): integer(step[name]) / 1000 if name in TIMES else step[name]
        for name in names
        if name in step
    }


def attributes(thing: object, *names: str) -> Step:
    """Returns the named fields of a result, with times in milliseconds."""
    found = {name: getattr(thing, TIMES.get(name, name)) for name in names}
    times = (name for name in found.keys() & TIMES if found[name] is not None)
    return found | {name: round(found[name] * 1000) for name in times}


def new_message(given: Step) -> spanlog.NewMessage:
    names = ("tags", "keys", "properties", "flag", "sys_flag", "id", *TIMES)
    return spanlog.NewMessage(body(given["body"]), **keywords(given, *names))


def mismatch(expected: Any, found: Any, at: str) -> str | None:
    """Returns a description of the first difference, or None."""
    if at.endswith("body") and expected is not None:
        same = found is not None and body(expected) == body(found)
    elif isinstance(expected, dict) and isinstance(found, dict):
        rows = ((name, value, found.get(name)) for name, value in expected.items())
        return next(filter(None, (mismatch(a, b, f"{at}.{name}") for name, a, b in rows)), None)
    elif isinstance(expected, list) and isinstance(found, list) and len(expected) == len(found):
        pairs = enumerate(zip(expected, found, strict=True))
        return next(filter(None, (mismatch(a, b, f"{at}[{row}]") for row, (a, b) in pairs)), None)
    elif isinstance(found, int) and not isinstance(found, bool) and isinstance(expected, str):
        same = integer(expected) == found
    else:
        same = type(expected) is type(found) and expected == found
    return None if same else f"{at}: expected {expected!r}, found {found!r}"


class World:
    """The state of a scenario: its folder and open handles. Each method `op_*` is an operation."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder.resolve()
        self.stores: dict[str, spanlog.Store] = {}
        self.cursors: dict[str, spanlog.Cursor] = {}
        self.delivered: list[spanlog.Message] = []
        self.queues: dict[str, spanlog.Queue] = {}

    def step(self, step: Step) -> None:
        name = step["op"]
        operation: Callable[[Step], Any] = (
            self.operation_of_table if name in OPERATIONS else getattr(self, f"op_{name}")
        )
        if "error" not in step:
            found = operation(step)
            assert mismatch(step.get("expect", {}), found or {}, "expect") is None, mismatch(
                step["expect"], found or {}, "expect"
            )
            return
        with pytest.raises(spanlog.SpanlogError) as caught:
            operation(step)
        error = caught.value
        place = {"offset": error.offset, "limit": error.limit, "path": self.relative(error.path)}
        place["topic"] = error.topic
        assert mismatch(step["error"], {"code": error.kind, **place}, "error") is None

    def relative(self, path: str | None) -> str | None:
        return path and path.removeprefix(f"{self.folder}/")

    def report(self, report: Any) -> Any:
        """Converts a report to dictionaries. Its paths become relative to the folder."""
        if isinstance(report, list):
            return [self.report(row) for row in report]
        if not is_dataclass(report):
            return report
        values = {field.name: self.report(getattr(report, field.name)) for field in fields(report)}
        values |= attributes(report, *(name for name in TIMES if TIMES[name] in values))
        return values | ({"path": self.relative(values["path"])} if "path" in values else {})

    def store(self, step: Step) -> spanlog.Store:
        return self.stores[step.get("store", "main")]

    def directory(self, given: Any) -> Any:
        if isinstance(given, str):
            return self.folder / given
        return spanlog.Directory(self.folder / given["path"], given.get("role"))

    def options(self, given: Step) -> dict[str, Any]:
        options: dict[str, Any] = {"background": False, **given}
        if "directories" in options:
            options["directories"] = [self.directory(path) for path in options.pop("directories")]
        return options

    # Operations on files.

    def op_write_file(self, step: Step) -> None:
        path = self.folder / step["path"]
        path.parent.mkdir(parents=True, exist_ok=True)
        content = bytearray(integer(step.get("bytes", 0)))
        for part in step.get("parts", []):
            at, some = integer(part["at"]), bytes.fromhex(part["hex"])
            content[at : at + len(some)] = some
        path.write_bytes(content)

    def op_patch_file(self, step: Step) -> None:
        with (self.folder / step["path"]).open("r+b") as file:
            file.seek(integer(step["at"]))
            file.write(bytes.fromhex(step["hex"]))

    def op_remove_file(self, step: Step) -> None:
        (self.folder / step["path"]).unlink()

    # Operations on stores.

    def argument(self, kind: str, value: Any) -> Any:
        if kind == "&Path":
            return self.folder / value
        if kind in ("Duration", "Option<Duration>"):
            return integer(value) / 1000
        return integer(value) if kind in {"u64", "Position", "QueueOffset"} else value

    def operation_of_table(self, step: Step) -> Any:
        signature = OPERATIONS[step["op"]]
        given = [row for row in signature["arguments"] if row["field"] in step]
        arguments = {row["name"]: self.argument(row["type"], step[row["field"]]) for row in given}
        found = self.report(getattr(self.store(step), step["op"])(**arguments))
        return {signature["result"]: found} if signature["result"] else found

    def op_open(self, step: Step) -> None:
        options = self.options(step.get("options", {}))
        self.stores[step.get("store", "main")] = spanlog.Store(
            self.folder / step["root"], **options
        )

    def op_destroy(self, step: Step) -> None:
        directories = self.options(step.get("options", {})).get("directories")
        spanlog.destroy(self.folder / step["root"], directories=directories)

    def op_verify(self, step: Step) -> Any:
        directories = self.options(step.get("options", {})).get("directories")
        return self.report(spanlog.verify(self.folder / step["root"], directories=directories))

    def op_refresh(self, step: Step) -> Step:
        return {"changed": self.store(step).refresh()}

    def op_close(self, step: Step) -> None:
        self.store(step).close()

    def append(self, step: Step, durable: bool) -> Step:
        given = step.get("messages", [step["message"]] if "message" in step else [])
        queues = {(message["topic"], message["queue"]) for message in given}
        if len(queues) > 1:
            # Python cannot express this mistake, because a call takes only one queue.
            assert step["error"] == {"code": "invalid"}
            raise spanlog.InvalidError("several queues")
        topic, queue = queues.pop() if queues else ("orders", 0)
        messages = [new_message(message) for message in given]
        store = self.store(step)
        if "message" in step:
            receipt = store.append(topic, messages[0], queue=integer(queue), durable=durable)
        else:
            receipt = store.append_many(topic, messages, queue=integer(queue), durable=durable)
        return attributes(receipt, "position", "queue_offset", "end", "store_ms", "is_duplicate")

    def op_append(self, step: Step) -> Step:
        return self.append(step, durable=False)

    def op_append_durable(self, step: Step) -> Step:
        return self.append(step, durable=True)

    op_append_many = op_append
    op_append_many_durable = op_append_durable

    def op_prepare(self, step: Step) -> Step:
        store, given = self.store(step), step["message"]
        return {"id": store.prepare(given["topic"], new_message(given), queue=given["queue"])}

    def op_commit(self, step: Step) -> None:
        self.store(step).commit(step["id"])

    def op_rollback(self, step: Step) -> None:
        self.store(step).rollback(step["id"])

    def op_run(self, step: Step) -> None:
        for _ in range(step.get("times", 1)):
            self.store(step).run(step["task"])

    def message(self, message: spanlog.Message) -> Step:
        names = (
            "topic",
            "queue",
            "queue_offset",
            "position",
            "stored_body",
            "tags",
            "keys",
            "properties",
            "unique_id",
            "flag",
            "sys_flag",
            "born_ms",
            "born_host",
            "store_ms",
            "reconsume_times",
        )
        found = attributes(message, *names)
        try:
            return {"body": message.body, **found}
        except spanlog.CorruptError:
            return {"body": None, **found}

    def batch(self, batch: spanlog.Batch) -> Step:
        messages = [self.message(message) for message in batch]
        bounds = asdict(batch.bounds)
        return {"status": batch.status, "next": batch.next, "messages": messages, **bounds}

    def op_read(self, step: Step) -> Step:
        names = ("max_messages", "max_bytes", "tags", "where")
        place = (step["topic"], step["queue"], integer(step["from"]))
        return self.batch(self.store(step).read(*place, **keywords(step, *names)))

    op_read_filtered = op_read
    op_read_where = op_read

    def op_query(self, step: Step) -> Step:
        limits = {"max_messages": step.get("max_messages", 32)}
        return self.batch(self.store(step).query(step["topic"], step["key"], **limits))

    def op_find_by_id(self, step: Step) -> Step:
        return self.batch(self.store(step).find_by_id(step["topic"], step["id"]))

    def op_offset_at(self, step: Step) -> Step:
        place = keywords(step, "time_ms", "boundary")
        return {"offset": self.store(step).offset_at(step["topic"], step["queue"], **place)}

    def op_wait(self, step: Step) -> Step:
        place = (step["topic"], step["queue"], integer(step["from"]))
        return {"ready": self.store(step).wait(*place, timeout=step["timeout_ms"] / 1000)}

    def op_get(self, step: Step) -> Step:
        return self.message(self.store(step).get(integer(step["position"])))

    def op_bounds(self, step: Step) -> Step:
        bounds = self.store(step).bounds(step["topic"], step["queue"])
        return asdict(bounds) if bounds else {"none": True}

    def op_recovery(self, step: Step) -> Any:
        return self.report(self.store(step).recovery())

    def op_set_usage(self, step: Step) -> None:
        figures = {name: step.get(name) for name in ("used_bytes", "available_bytes")}
        self.store(step).set_usage(self.folder / step["path"], **figures)

    def op_add_directory(self, step: Step) -> None:
        self.store(step).add_directory(self.directory(step["directory"]))

    # Operations on cursors.

    def cursor(self, step: Step) -> spanlog.Cursor:
        return self.cursors[step.get("cursor", "main")]

    def op_open_cursor(self, step: Step) -> None:
        options = step.get("options", {})
        opened = self.store(step).cursor(step["topic"], step["name"], **keywords(options, *options))
        self.cursors[step.get("cursor", "main")] = opened

    def op_poll(self, step: Step) -> Step:
        limits = {name: step[name] for name in ("max_messages", "max_bytes") if name in step}
        found = self.cursor(step).poll(timeout=step.get("timeout_ms", 0) / 1000, **limits)
        assert found.failures == []
        self.delivered += found.messages
        rows = [{**self.message(row), "attempt": row.attempt} for row in found.messages]
        missed = [
            {"queue": row.queue, "from": row.offsets.start, "to": row.offsets.stop}
            for row in found.missed
        ]
        return {"messages": rows, "missed": missed}

    def delivery(self, step: Step) -> spanlog.Message:
        """Returns the last delivered message with the step's queue, offset and attempt."""
        return next(
            one
            for one in reversed(self.delivered)
            if (one.queue, one.queue_offset) == (step["queue"], step["offset"])
            and one.attempt == step.get("attempt", one.attempt)
        )

    def op_ack(self, step: Step) -> None:
        self.cursor(step).ack(self.delivery(step))

    def op_ack_up_to(self, step: Step) -> None:
        self.cursor(step).ack_up_to(step["queue"], step["end"])

    def op_dead_letter(self, step: Step) -> None:
        self.cursor(step).dead_letter(self.delivery(step), reason=step.get("reason"))

    def op_nack(self, step: Step) -> None:
        self.cursor(step).nack(self.delivery(step), **keywords(step, "delay_ms", "reason"))

    def op_release(self, step: Step) -> None:
        self.cursor(step).release(self.delivery(step))

    def op_extend(self, step: Step) -> None:
        self.cursor(step).extend(self.delivery(step), step["time_ms"] / 1000)

    def op_flush_cursor(self, step: Step) -> None:
        self.cursor(step).flush()

    def op_seek(self, step: Step) -> None:
        self.cursor(step).seek(**keywords(step, "to", "queue", "offset", "time_ms"))

    def op_lag(self, step: Step) -> Any:
        return self.report(self.cursor(step).lag())

    def op_report(self, step: Step) -> Any:
        return self.report(self.cursor(step).report())

    def op_close_cursor(self, step: Step) -> None:
        self.cursor(step).close()

    # Operations on queues.

    def queue(self, step: Step) -> spanlog.Queue:
        return self.queues[step.get("handle", "main")]

    def reader(self, step: Step) -> spanlog.QueueReader:
        return self.queue(step).reader(step.get("reader", "default"))

    def op_queue_open(self, step: Step) -> None:
        options = {"background": False, **step.get("options", {})}
        opened = spanlog.Queue(self.folder / step["root"], **options)
        self.queues[step.get("handle", "main")] = opened

    def op_queue_close(self, step: Step) -> None:
        self.queue(step).close()

    def op_queue_flush(self, step: Step) -> None:
        self.queue(step).flush()

    def op_queue_push(self, step: Step) -> Step:
        return {"end": self.queue(step).push(body(step["body"]))}

    def op_queue_push_many(self, step: Step) -> Step:
        return {"end": self.queue(step).push_many([body(given) for given in step["bodies"]])}

    def records(self, records: list[spanlog.QueueRecord]) -> Step:
        return {
            "records": [
                {
                    "body": bytes(record),
                    "number": record.number,
                    "position": record.position,
                    "end": record.end,
                }
                for record in records
            ]
        }

    def op_queue_pop(self, step: Step) -> Step:
        limits = {"max_records": step.get("max_messages", 256)}
        timeout = step.get("timeout_ms", 0) / 1000
        return self.records(self.reader(step).pop_many(timeout=timeout, **limits))

    def op_queue_peek(self, step: Step) -> Step:
        found = self.reader(step).peek()
        return self.records([] if found is None else [found])

    def op_queue_ack_up_to(self, step: Step) -> None:
        self.reader(step).ack_up_to(step["end"])

    def op_queue_rewind(self, step: Step) -> None:
        self.reader(step).rewind()

    def op_queue_wait(self, step: Step) -> Step:
        # Python waits by popping a record, so the reader is rewound afterwards.
        reader = self.reader(step)
        before = reader.stat().unread_records
        is_ready = before > 0 or reader.pop(timeout=step["timeout_ms"] / 1000) is not None
        if is_ready and before == 0:
            reader.rewind()
        return {"ready": is_ready}

    def op_queue_remove_reader(self, step: Step) -> None:
        self.queue(step).remove_reader(step["reader"])

    def op_queue_stat(self, step: Step) -> Any:
        return self.report(self.queue(step).stat())

    def op_queue_run(self, step: Step) -> None:
        self.queue(step).run()

    def op_queue_wait_space(self, step: Step) -> Step:
        return {"ready": self.queue(step).wait_space(timeout=0)}

    # Operations on state, topics, metrics and space.

    def op_set_state(self, step: Step) -> None:
        self.store(step).set_state(step["key"], optional_body(step))

    def op_compare_and_set_state(self, step: Step) -> Step:
        values = optional_body(step, "expected"), optional_body(step)
        return {"applied": self.store(step).compare_and_set_state(step["key"], *values)}

    def op_update_state(self, step: Step) -> Step:
        changes, expected = (
            {entry["key"]: optional_body(entry) for entry in step.get(name, [])}
            for name in ("changes", "expected")
        )
        options = keywords(step, "ttl_ms", "durable")
        return {"applied": self.store(step).update_state(changes, expected=expected, **options)}

    def op_scan_state(self, step: Step) -> Step:
        arguments = {name: step[name] for name in ("after", "max_entries") if name in step}
        found = self.store(step).scan_state(step["prefix"], **arguments)
        return {"entries": [{"key": key, "body": value} for key, value in found.items()]}

    def op_state(self, step: Step) -> Step:
        return {"body": self.store(step).state(step["key"])}

    def op_escape_topic(self, step: Step) -> Step:
        return {"topic": spanlog.escape_topic(step["name"])}

    def op_unescape_topic(self, step: Step) -> Step:
        return {"name": spanlog.unescape_topic(step["topic"])}

    def op_wait_space(self, step: Step) -> Step:
        return {"ready": self.store(step).wait_space(timeout=0)}


def play(steps: list[Step], folder: Path) -> None:
    world = World(folder)
    try:
        for number, step in enumerate(steps):
            try:
                world.step(step)
            except BaseException as error:
                error.add_note(f"step {number}: {json.dumps(step)[:500]}")
                raise
    finally:
        for queue in world.queues.values():
            queue.close()
        for store in world.stores.values():
            store.close()


@pytest.mark.parametrize("name", NAMES)
def test_scenario(name: str, tmp_path: Path) -> None:
    play(json.loads((FOLDER / f"{name}.json").read_text(encoding="utf-8"))["steps"], tmp_path)


def test_scenarios_are_found() -> None:
    assert len(NAMES) >= 15


@pytest.mark.parametrize(
    "wrong",
    [{"expect": {"queue_offset": 1}}, {"expect": {"offset": 0}}, {"error": {"code": "invalid"}}],
)
def test_wrong_expectation_fails(wrong: Step, tmp_path: Path) -> None:
    message = {"topic": "t", "queue": 0, "body": "b"}
    steps = [{"op": "open", "root": "s"}, {"op": "append", "message": message}]
    play(steps, tmp_path / "right")
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        play([steps[0], steps[1] | wrong], tmp_path / "wrong")
