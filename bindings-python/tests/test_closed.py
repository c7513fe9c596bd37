"""Calls on closed stores, and on stores that a parent process opened."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import spanlog
from conftest import HANG_TIMEOUT_S, OPERATIONS, SMALL

# A valid argument for each type in the table of operations that is not a number.
SAMPLES = {
    "&str": "orders",
    "Option<&str>": None,
    "&Path": "d",
    "JobState": "ready",
    "Role": "draining",
    "bool": False,
}


def call_with_samples(name: str) -> Callable[[Any], Any]:
    required = [row for row in OPERATIONS[name]["arguments"] if not row["default"]]
    return lambda store: getattr(store, name)(*(SAMPLES.get(row["type"], 0) for row in required))


# A call of each method. The next test fails if one is missing.
CALLS: dict[str, Callable[[Any], Any]] = {
    **{name: call_with_samples(name) for name in OPERATIONS},
    "add_directory": lambda store: store.add_directory("d"),
    "append": lambda store: store.append("orders", b""),
    "append_many": lambda store: store.append_many("orders", [b""]),
    "bounds": lambda store: store.bounds("orders"),
    "configure": lambda store: store.configure(),
    "options": lambda store: store.options(),
    "commit": lambda store: store.commit("id"),
    "prepare": lambda store: store.prepare("orders", b""),
    "rollback": lambda store: store.rollback("id"),
    "cursor": lambda store: store.cursor("orders", "a"),
    "find_by_id": lambda store: store.find_by_id("orders", "id"),
    "get": lambda store: store.get(0),
    "metrics_text": lambda store: store.metrics_text(),
    "set_state": lambda store: store.set_state("key", b""),
    "compare_and_set_state": lambda store: store.compare_and_set_state("key", None, b""),
    "update_state": lambda store: store.update_state({}),
    "scan_state": lambda store: store.scan_state(),
    "state": lambda store: store.state("key"),
    "wait_space": lambda store: store.wait_space(),
    "space_fd": lambda store: store.space_fd(),
    "messages": lambda store: list(store.messages("orders")),
    "offset_at": lambda store: store.offset_at("orders", time=0),
    "query": lambda store: store.query("orders", "key"),
    "read": lambda store: store.read("orders"),
    "recovery": lambda store: store.recovery(),
    "refresh": lambda store: store.refresh(),
    "run": lambda store: store.run("clean"),
    "set_usage": lambda store: store.set_usage("d", used_bytes=1, available_bytes=1),
    "verify": lambda store: store.verify(),
    "wait": lambda store: store.wait("orders", timeout=0),
    "wait_appended": lambda store: store.wait_appended(0, timeout=0),
    "watch": lambda store: store.watch("orders"),
    "__enter__": lambda store: store.__enter__(),
}
# Members that work on a closed store.
ALWAYS = {"close", "closed", "root"}


def test_every_method_is_in_the_list() -> None:
    public = {name for name in dir(spanlog.Store) if not name.startswith("_")}
    assert public - ALWAYS == set(CALLS) - {"__enter__"}


@pytest.mark.parametrize("name", CALLS)
def test_every_method_of_a_closed_store_raises_closed_error(root: Path, name: str) -> None:
    store = spanlog.Store(root, **SMALL)
    messages = store.messages("orders")
    store.close()
    store.close()
    with pytest.raises(spanlog.ClosedError) as caught:
        CALLS[name](store)
    assert caught.value.kind == "closed"
    with pytest.raises(spanlog.ClosedError):
        next(messages)
    assert store.closed and store.root == str(root) and "closed" in repr(store)


def test_with_statement_closes_after_an_exception(root: Path) -> None:
    with pytest.raises(KeyError), spanlog.Store(root, **SMALL) as store:
        store.append("orders", b"kept")
        raise KeyError
    assert store.closed
    with spanlog.Store(root) as again:
        assert again.recovery().was_clean and again.read("orders").bodies() == [b"kept"]


def test_unclosed_store_closes_when_it_is_deleted(root: Path) -> None:
    spanlog.Store(root, **SMALL).append("orders", b"kept")
    with spanlog.Store(root) as again:
        assert again.recovery().was_clean


def in_a_child(work: Callable[[], None]) -> int:
    """Calls `work` in a forked child and returns the exit code of the child."""
    pid = os.fork()
    if pid == 0:
        signal.alarm(HANG_TIMEOUT_S)  # kills a child that hangs
        code = 70
        try:
            work()
            code = 0
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


@pytest.mark.filterwarnings("ignore:This process.*is multi-threaded:DeprecationWarning")
@pytest.mark.parametrize("name", CALLS)
def test_forked_child_cannot_use_the_parents_store(root: Path, name: str) -> None:
    """A child must not write to the files of its parent, or wait for threads of its parent."""
    with spanlog.Store(root, **SMALL) as store:
        store.append("orders", b"parent's")

        def child() -> None:
            with pytest.raises(spanlog.ForkedError, match=r"parent process.*shared=True"):
                CALLS[name](store)
            store.close()

        assert in_a_child(child) == 0
        store.append("orders", b"still")
        assert store.read("orders").bodies() == [b"parent's", b"still"]
    with spanlog.Store(root) as again:
        assert again.recovery().was_clean and len(again.read("orders")) == 2


@pytest.mark.filterwarnings("ignore:This process.*is multi-threaded:DeprecationWarning")
def test_workers_of_a_forked_child_raise_an_error(store: spanlog.Store) -> None:
    """They used to end as if there were no more jobs."""
    cursor = store.cursor("jobs", "workers")
    cursor.put(b"a")

    def child() -> None:
        with pytest.raises(spanlog.ForkedError):
            next(cursor)
        with pytest.raises(spanlog.ForkedError):
            asyncio.run(anext(spanlog.aio.jobs(cursor)))

    assert in_a_child(child) == 0
    assert next(cursor).body == b"a"


def test_forked_child_exits_without_touching_the_parents_store(
    root: Path, python: Callable[..., Any]
) -> None:
    program = """
import os, sys, warnings, spanlog
warnings.simplefilter("ignore", DeprecationWarning)
store = spanlog.Store(sys.argv[1], segment_size=1 << 16)
store.append("orders", b"parent's")
pid = os.fork()
if pid == 0:
    with spanlog.Store(sys.argv[1] + "-child", segment_size=1 << 16) as second:
        second.append("orders", b"child's")
    del store
    sys.exit(0)
assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
assert os.path.exists(sys.argv[1] + "/abort"), "the child deleted the parent's abort file"
store.append("orders", b"again")
store.close()
"""
    child = python(program, root)
    _, err = child.communicate(timeout=HANG_TIMEOUT_S)
    assert (child.returncode, err) == (0, "")
    with spanlog.Store(root) as store:
        assert store.recovery().was_clean and len(store.read("orders")) == 2
    with spanlog.Store(f"{root}-child") as second:
        assert second.recovery().was_clean and len(second.read("orders")) == 1
