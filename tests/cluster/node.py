"""Runs `spanlog serve`, and compares its log with that of a broker."""

import json
import os
import subprocess
from contextlib import ExitStack

from jvm import reserve_broker_port
from server import HANG_TIMEOUT, spanlog, wait_until

# The files of the log in a root. A second disk is mounted at `commitlog-2`.
SEGMENTS = "commitlog*/" + "[0-9]" * 20


class Node:
    """A store and its server. `address` is reserved for --peer-listen."""

    timeouts = ("--peer-timeout=60s", "--replication-timeout=10m")
    # The start of the command line of the server.
    launcher = ()

    def __init__(self, root):
        self.root, self.process, self._ports = root, None, ExitStack()
        self.port = reserve_broker_port(self._ports) + 1
        self.address = f"127.0.0.1:{self.port}"
        self._log = root.with_suffix(".log")
        self._log.touch()
        self._run_start = 0

    @property
    def output(self):
        """The reports and warnings of all runs."""
        return self._log.read_text()

    def describe(self):
        """Returns the last reports and warnings."""
        return "\n".join(f"{self.root.name}: {line}" for line in self.output.splitlines()[-4:])

    def serve(self, *options):
        """Starts the server, and waits until it has opened the store."""
        return self.launch(*options).wait_until_open()

    def launch(self, *options):
        """Starts the server without waiting for it."""
        self._run_start = len(self.output)
        command = [*self.launcher, os.environ["SPANLOG"], "serve", "--json", *self.timeouts]
        command += ["--root", self.root]
        with self._log.open("a") as log:
            self.process = subprocess.Popen([*command, *options], stdout=log, stderr=log)
        return self

    def wait_until_open(self):
        return self.wait_for_output('"state"')

    def wait_for_output(self, text, count=1):
        """Waits until this run has printed `text` so often. The server must keep running."""
        wait_until(
            lambda: self.output.count(text, self._run_start) >= count or self.process.poll(),
            self.describe,
        )
        assert self.process.poll() is None, self.output
        return self

    def run(self, command, *options):
        """Runs a command on the store, and returns the objects that it prints."""
        lines = spanlog(*command.split(), "--json", "--root", self.root, *options).splitlines()
        return [json.loads(line) for line in lines]

    def append(self, bodies, *options):
        """Appends to 4 queues of the topic orders. Returns the acknowledgements."""
        lines = self.root.with_suffix(".lines")
        lines.write_text("".join(f"{body}\n" for body in bodies))
        return self.run("append", "--topic=orders", "--queues=4", "--lines", lines, *options)

    def bodies(self):
        return [message["body"] for message in self.run("read")]

    def wait_for_bodies(self, bodies):
        wait_until(
            lambda: self.bodies() == bodies,
            lambda: f"{[body[:10] for body in self.bodies()]}\n{self.describe()}",
        )

    def report(self):
        return self.run("replication")[0]

    def wait_for(self, state):
        """Waits for a state, and returns the report."""
        return wait_until(lambda: (report := self.report())["state"] == state and report)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(HANG_TIMEOUT) == 0

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def close(self):
        self.kill()
        self._ports.close()


def read_log(root, end):
    """Returns the bytes of each segment before the position `end`, by its position."""
    paths = {int(path.name): path for path in root.glob(SEGMENTS)}
    return {base: path.read_bytes()[: end - base] for base, path in paths.items() if base < end}


def assert_equal_logs(node, broker, segments):
    """Checks that a broker has every byte of a node's log, which has at least `segments`."""
    end = node.run("inspect")[0]["watermarks"]["appended"]
    ours, other = read_log(node.root, end), read_log(broker.root, end)
    assert len(ours) >= segments and ours.keys() == other.keys()
    assert [base for base in ours if ours[base] != other[base]] == []
