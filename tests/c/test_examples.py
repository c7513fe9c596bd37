"""The programs in `examples/c`, `examples/cpp` and the documents run and print what they claim."""

import re
import socket
import subprocess
import time

import pytest
from programs import EXAMPLES, REPOSITORY, attempt, build, build_example, run

# A part of the output of the examples that need no input.
OUTPUTS = {
    "c/quickstart.c": r"^2: cocoa \[drink\]$",
    "c/durable.c": r"messages up to 101 are durable",
    "c/many_disks.c": (
        r'"used_ratio":0.75,.*"pressure":"refuse","offline":null,"takes_segments":false'
    ),
    "c/epoll.c": r"^record 99$",
    "cpp/quickstart.cpp": r"^1: coffee$",
}


def test_examples_are_short():
    for path in [*EXAMPLES.glob("c/*.c"), *EXAMPLES.glob("cpp/*.cpp")]:
        assert len(path.read_text().splitlines()) <= 60, path


@pytest.mark.parametrize("name", OUTPUTS)
def test_example(name, tmp_path, data):
    output = run(build_example(tmp_path, name), data / "store")
    assert re.search(OUTPUTS[name], output, re.MULTILINE), output


def output_of(source, language, directory):
    path = directory / f"program.{language}"
    path.write_text(source)
    return run(build(directory, [path]), cwd=directory)


def test_example_in_the_header(tmp_path):
    header = (REPOSITORY / "include/spanlog.h").read_text()
    comment = re.search(r"^ \* {5}#include.*?^ \* {5}}\n", header, re.DOTALL | re.MULTILINE)[0]
    source = re.sub(r"^ \* {0,5}", "", comment, flags=re.MULTILINE)
    assert output_of(source, "c", tmp_path) == "tea\n"


def test_tail_prints_what_was_appended(tmp_path, data):
    tail = build_example(tmp_path, "c/tail.c")
    assert run(tail, data, "lines", "2", input="one\ntwo\n") == "one\ntwo\n"


def test_work_queue_continues_after_the_previous_process(tmp_path, data):
    program = build_example(tmp_path, "cpp/work_queue.cpp")
    assert run(program, data / "queue", input="one\ntwo\n") == "done 0: one\ndone 1: two\n"
    assert run(program, data / "queue", input="three\n") == "done 3: three\n"


def test_jobs_continue_with_the_job_that_killed_the_process(tmp_path, data):
    program = build_example(tmp_path, "c/jobs.c")
    kill_once = "[ -e killed ] || { touch killed; kill -9 $PPID; }"
    first = attempt(program, "store", "echo one", kill_once, "echo two; false", cwd=data)
    assert first.stdout + run(program, "store", cwd=data) == "one\ntwo\ntwo\ntwo\n"


def send(address, *parts):
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(address)
        for part in parts:
            client.sendall(part)
        client.shutdown(socket.SHUT_WR)
        assert client.recv(1) == b""


def test_line_collector_keeps_a_line_without_a_newline(tmp_path, data, monkeypatch):
    # The path of a socket must be short.
    monkeypatch.chdir(tmp_path)
    program = build_example(tmp_path, "c/line_collector.c")
    with subprocess.Popen([program, data, "socket"]) as collector:
        try:
            while not is_listening("socket"):
                assert collector.poll() is None
                time.sleep(0.01)
            send("socket", b"<11>disk full\n<14>all is ", b"well\n")
            send("socket", b"last words")
        finally:
            collector.terminate()
    assert collector.returncode == 0
    tail = build_example(tmp_path, "c/tail.c")
    assert run(tail, data, "syslog", "3") == "<11>disk full\n<14>all is well\nlast words\n"


def is_listening(address):
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(address) == 0
