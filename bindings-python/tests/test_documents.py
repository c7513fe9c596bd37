"""The Python programs in documents and in `examples/python` run and print what is expected."""

from __future__ import annotations

import functools
import re
import socket
import subprocess
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path

import pytest

import spanlog
from conftest import INTERRUPTIBLE, PROJECT, interrupt, run

run_python = functools.partial(run, sys.executable, "-W", "error")

# The expected output of the Python programs in each document, in order.
DOCUMENTS = {
    "bindings-python/README.md": [
        '{"to": "https://example.org/hook"}\n',
        "resize 17.png\n",
        "0 two teapots\n1 survives a power failure\n",
    ],
}

# First lines of a program that waits for more records until it is interrupted.
PRELUDE = f"""{INTERRUPTIBLE}
import os, sys
os.chdir(sys.argv[1])
def deliver(body):
    print(body.decode(), flush=True)
"""


def programs(document: str, *, is_web: bool = False) -> list[str]:
    text = (PROJECT / document).read_text(encoding="utf-8")
    found = re.findall(r"```python\n(.*?)```", text, re.DOTALL)
    return [program for program in found if ("make_server" in program) == is_web]


@pytest.mark.parametrize("name", DOCUMENTS)
def test_programs_in_documents_print_the_expected_output(
    name: str, tmp_path: Path, python: Callable[..., subprocess.Popen[str]]
) -> None:
    for program, expected in zip(programs(name), DOCUMENTS[name], strict=True):
        assert len(program.splitlines()) <= 10
        if "deliver(" not in program:
            assert run_python("-c", program, folder=tmp_path) == expected
            continue
        child = python(PRELUDE + program, tmp_path)
        assert child.stdout is not None and child.stdout.readline() == expected
        assert interrupt(child)[0] == ""


# First lines of a program whose process ends in deliver(), before it acknowledges the record.
CRASH = """
import os
bodies = []
def deliver(body):
    bodies.append(body.decode())
    if len(bodies) == {calls}:
        print(bodies, flush=True)
        os._exit(0)
"""


def test_queue_program_gets_unacknowledged_record_again_after_crash(tmp_path: Path) -> None:
    body = '{"to": "https://example.org/hook"}'
    for calls in (1, 2):
        program = CRASH.format(calls=calls) + programs("bindings-python/README.md")[0]
        assert run_python("-c", program, folder=tmp_path) == f"{[body] * calls}\n"


def test_help_contains_the_programs_of_the_readme() -> None:
    for program in programs("bindings-python/README.md"):
        assert textwrap.indent(program, "    ") in (spanlog.__doc__ or "")


EXAMPLES = {
    "quickstart": (
        "0 kitchen teapot\n1 kitchen cup\n2 kitchen saucer\n3 furniture table\n"
        "4 furniture chair\norder-1 is cup and furniture is [b'table', b'chair']\n"
    ),
    "durable": (
        "payment durable: True\nall durable: True\nrejected batch: too_large limit 1048568\n"
        "payments kept: 200\n"
    ),
    "jobs": "squares: [1, 4, 16]\nfailed three times: three\n",
    "processes": "100 jobs done, 1 worker crashed\n",
    "replication": (
        "the follower has [b'two teapots']\nonly the leader accepts appends\n"
        "leading with [b'two teapots', b'a saucer']\n"
    ),
    "tail": "".join(f"{number} event {number}\n" for number in range(20)),
    "backpressure": "".join(f"{number}\n" for number in range(100)),
    "many_disks": (
        "new segments alternate between the disks:\n"
        "  small: 2 segments, pressure none\n"
        "  large: 2 segments, pressure none\n"
        "small is above its force threshold and receives no new segments:\n"
        "  small: 2 segments, pressure force\n"
        "  large: 6 segments, pressure none\n"
        "both disks are above force: cleaning would delete 1 of 8 segments\n"
        "  the first is deleted before it expired: disks are full\n"
        "the log starts at 65536\n"
    ),
}


@pytest.mark.parametrize("name", EXAMPLES)
def test_example_prints_the_expected_output(name: str, tmp_path: Path) -> None:
    path = PROJECT / "examples" / "python" / f"{name}.py"
    arguments = [str(tmp_path / "store"), *(["20"] if name == "tail" else [])]
    assert run_python(path, *arguments, folder=tmp_path) == EXAMPLES[name]


def test_web_application_has_15_lines_and_runs_its_jobs(
    tmp_path: Path, python: Callable[..., subprocess.Popen[str]]
) -> None:
    example = (PROJECT / "examples/python/web_app.py").read_text(encoding="utf-8")
    for name in DOCUMENTS:
        (program,) = programs(name, is_web=True)
        assert len(program.splitlines()) <= 15
        assert program.split() == example.partition("\n")[2].split()
    prelude = "import os, sys; os.chdir(sys.argv[1]); sys.stdout.reconfigure(line_buffering=True)\n"
    program = program.replace("8000, app)", "0, app); print(server.server_port)")
    child = python(prelude + program, tmp_path)
    assert child.stdout is not None
    port = int(child.stdout.readline())
    with socket.create_connection(("localhost", port)) as client, client.makefile("rb") as response:
        client.sendall(b"GET /?ann HTTP/1.0\r\n\r\n")
        assert response.read().startswith(b"HTTP/1.0 202 Accepted")
    assert child.stdout.readline() == "mail to ann\n"
    child.terminate()
    assert child.wait() == 0


def test_every_example_is_tested_short_and_formatted() -> None:
    paths = list((PROJECT / "examples" / "python").glob("*.py"))
    assert {path.stem for path in paths} == {*EXAMPLES, "web_app", "scraper"}  # see test_scraper.py
    for path in paths:
        assert len(path.read_text(encoding="utf-8").splitlines()) <= 60, path
        run_python("-m", "ruff", "format", "--check", "--no-cache", "--line-length", "100", path)


def unknown_methods(text: str) -> set[str]:
    """Returns the methods that the Python programs of a document call and Store does not have."""
    code = "".join(re.findall(r"```python\n(.*?)```", text, re.DOTALL))
    return set(re.findall(r"\bstore\.(\w+)\(", code)) - set(dir(spanlog.Store))


def test_guides_call_only_methods_that_a_store_has() -> None:
    """Most of their programs are fragments, which no test runs."""
    guides = list(PROJECT.glob("docs/guides/*.md"))
    assert guides and unknown_methods("```python\nstore.put(b'')\n```") == {"put"}
    for path in guides:
        assert unknown_methods(path.read_text(encoding="utf-8")) == set(), path
