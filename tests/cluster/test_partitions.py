"""Three nodes in network namespaces, with mutual TLS: partitions, kills, full disks, intruders.

Timeouts are short, so any append or promotion can fail on a busy machine. Such an append is not
acknowledged, and such a promotion is repeated.
"""

import errno
import itertools
import json
import os
import random
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
from hosts import Network, certify, find_obstacle, run
from node import Node, read_log
from server import HANG_TIMEOUT, wait_until

MEMBERS, GUEST, OUTSIDER = (1, 2, 3), 4, 9
APPEND = ("append", "--shared", "--topic=orders", "--lines")
OPTIONS = (
    "--peers=" + ",".join(f"10.0.0.{number}:7000" for number in MEMBERS),
    "--peer-allow=10.0.0.0/29",
    "--min-followers=1",
)
SAVED_OPTIONS = (
    "--segment-size=64KiB",
    "--queue-file-size=20kB",
    "--forced-clean=false",
    "--probe-interval=200ms",
)


class Host(Node):
    """A node in a network namespace."""

    timeouts = ("--peer-timeout=2s", "--replication-timeout=2s")

    def __init__(self, directory, network, number):
        super().__init__(directory / f"node-{number}")
        self.number, self.ip = number, f"10.0.0.{number}"
        self.launcher, self.tls = network.hosts[number].launcher, certify(directory, self.ip)

    def serve(self, *options):
        if not (self.root / ".spanlog" / "policy").exists():
            self.run("init", *SAVED_OPTIONS)
        return super().serve(*options)

    def start(self):
        return self.serve(*OPTIONS, *self.tls, f"--peer-listen={self.ip}:7000")


def attempt(node, *arguments, lines=""):
    """Runs a command. Returns the objects that it prints, and the kind of its error or None."""
    command = [*node.launcher, os.environ["SPANLOG"], *arguments, "--json", "--root", node.root]
    done = subprocess.run(
        command, check=False, input=lines, capture_output=True, text=True, timeout=HANG_TIMEOUT
    )
    error = None
    if done.returncode:
        print(f"{node.root.name}: {arguments[0]}: {done.stderr}", end="")
        objects = map(json.loads, done.stderr.splitlines())
        (error,) = (row["error"]["kind"] for row in objects if "error" in row)
    return [json.loads(line) for line in done.stdout.splitlines()], error


class Group:
    """The nodes, and the body of each acknowledged message by its position."""

    def __init__(self, stack, directory):
        self._stack, self._directory, self._numbers = stack, directory, itertools.count()
        self.network = Network(stack, (*MEMBERS, GUEST, OUTSIDER))
        self.nodes = [self.create(number) for number in MEMBERS]
        self.leader, self.acknowledged = None, {}

    def create(self, number):
        node = Host(self._directory, self.network, number)
        self._stack.callback(lambda: print(f"== {node.root.name}\n{node.output}"))
        self._stack.callback(node.close)
        return node

    def mount(self, node):
        """Gives a node a small disk."""
        node.root.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=16m", "spanlog-test", node.root)
        self._stack.callback(run, "umount", "--lazy", node.root)

    def start(self):
        for node in self.nodes:
            node.start()
        self.promote(self.nodes[0])
        self.wait_until_equal()
        return self.nodes

    def promote(self, *nodes):
        """Tries the nodes in turn, because one that has diverged cannot be promoted."""
        candidates = itertools.cycle(nodes)
        self.leader = wait_until(
            lambda: attempt(node := next(candidates), "promote")[1] is None and node
        )

    def append(self, node, label="message"):
        """Appends 8 messages of up to 8 kB. Returns the kind of the error, or None."""
        numbers = itertools.islice(self._numbers, 8)
        bodies = [f"{label}-{number}".ljust(number * 997 % 8000, ".") for number in numbers]
        lines = "".join(f"{body}\n" for body in bodies)
        acks, error = attempt(node, *APPEND, lines=lines)
        assert error or len(acks) == len(bodies)
        for ack, body in zip(acks, bodies, strict=False):
            assert self.acknowledged.setdefault(ack["position"], body) == body
        return error

    def append_until(self, error):
        """Appends to the leader until the kind of the error is `error`, which may be None."""
        wait_until(lambda: self.append(self.leader) == error)

    @contextmanager
    def writing(self):
        """Keeps appending to the leader. Yields a function that waits for an acknowledgement."""
        stop = threading.Event()

        def write():
            while not stop.is_set():
                self.append(self.leader)

        def wait_for_progress():
            before = len(self.acknowledged)
            wait_until(lambda: len(self.acknowledged) > before or writer.done())

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write)
            try:
                wait_for_progress()
                yield wait_for_progress
            finally:
                stop.set()
                writer.result()

    def wait_until_equal(self):
        """Waits until all other nodes follow the leader and have its log. Returns the end."""

        def is_equal(node):
            state = "leading" if node is self.leader else "following"
            found = node.report()
            return (found["state"], found["epoch"], found["flushed"]) == (state, epoch, end)

        self.append_until(None)
        report = self.leader.report()
        epoch, end = report["epoch"], report["flushed"]
        wait_until(lambda: all(map(is_equal, self.nodes)))
        return end

    def stop_and_compare(self):
        end = self.wait_until_equal()
        for node in self.nodes:
            node.stop()
        expected = read_log(self.leader.root, end)
        assert sum(map(len, expected.values())) == end
        for node in self.nodes:
            log = read_log(node.root, end)
            assert [base for base in expected | log if expected.get(base) != log.get(base)] == []
            found = {row["position"]: row["body"] for row in node.run("read", "--topic=orders")}
            assert [at for at, body in self.acknowledged.items() if found.get(at) != body] == []
            assert node.run("verify")[0]["is_sound"]


@pytest.fixture
def group(tmp_path):
    if obstacle := find_obstacle():
        pytest.skip(obstacle)
    with ExitStack() as stack:
        yield Group(stack, tmp_path)


@contextmanager
def full_disk(node):
    ballast = node.root / "ballast"
    with ballast.open("wb", buffering=0) as file:
        with pytest.raises(OSError, check=lambda error: error.errno == errno.ENOSPC):
            while True:
                file.write(bytes(1 << 20))
    yield
    ballast.unlink()


def test_isolated_leader_is_fenced_and_follows_after_the_partition(group):
    old, new, _ = group.start()
    with group.writing() as wait_for_progress:
        group.network.isolate(old.number)
        group.promote(new)
        wait_for_progress()

    before = len(group.acknowledged)
    assert group.append(old, "isolated") == "unreplicated"
    assert len(group.acknowledged) == before
    assert old.report()["state"] == "leading"

    with group.writing():
        group.network.heal(old.number)
        old.wait_for("following")
    assert group.append(old, "fenced") == "not_leader"
    group.stop_and_compare()
    saved = [path for path in (old.root / ".spanlog/saved").rglob("*") if path.is_file()]
    assert any(b"isolated-" in path.read_bytes() for path in saved)
    assert [body for body in old.bodies() if not body.startswith("message-")] == []


def test_minority_cannot_promote(group):
    leader, _, isolated = group.start()
    epoch = leader.report()["epoch"]
    with group.writing() as wait_for_progress:
        group.network.isolate(isolated.number)
        assert attempt(isolated, "promote")[1] == "offline"
        assert group.append(isolated) == "not_leader"
        wait_for_progress()
        group.network.heal(isolated.number)
    group.stop_and_compare()
    assert leader.report()["epoch"] == epoch


def test_killed_nodes_lose_no_acknowledged_message(group):
    nodes = group.start()
    with group.writing() as wait_for_progress:
        for fault in ("replace", "follower", "restart", "replace", "all", "replace"):
            others = random.sample([node for node in nodes if node is not group.leader], 2)
            victims = {"follower": others[:1], "all": nodes}.get(fault, [group.leader])
            print(f"{fault}: killing {[node.root.name for node in victims]}")
            time.sleep(random.uniform(0, 0.3))
            for node in victims:
                node.kill()
            if fault == "replace":
                group.promote(*others)
            if fault in ("replace", "follower"):
                wait_for_progress()
            for node in victims:
                node.start()
            wait_for_progress()
    group.stop_and_compare()


def test_writer_that_takes_over_from_a_killed_leader_acknowledges_nothing(create_node):
    leader = create_node("leader")
    leader.serve("--min-followers=1", "--segment-size=64KiB", "--peer-listen", leader.address)
    with ThreadPoolExecutor() as pool:
        try:
            appending = pool.submit(attempt, leader, *APPEND, lines="tea\n")
            wait_until(lambda: leader.report()["flushed"] > 0)
        finally:
            leader.kill()
    acks, error = appending.result()
    assert acks == [] and error in ("unreplicated", "not_leader")


def test_follower_and_leader_continue_after_their_disk_was_full(group):
    group.mount(group.nodes[1])
    leader, small, other = group.start()
    with full_disk(small):
        # More than the follower can have preallocated.
        end = leader.report()["flushed"] + (512 << 10)
        wait_until(lambda: group.append(leader) is None and max(group.acknowledged) > end)
        other.kill()
        assert group.append(leader) == "unreplicated"
        assert small.report()["flushed"] < end
    group.append_until(None)
    other.start()

    group.promote(small)
    group.wait_until_equal()
    with full_disk(small):
        group.append_until("full")
    group.stop_and_compare()


def test_nodes_without_permission_or_certificate_are_refused(group):
    leader = group.start()[0]
    epoch = leader.report()["epoch"]
    outsider, guest = group.create(OUTSIDER).start(), group.create(GUEST)
    guest.serve(*OPTIONS, f"--peer-listen={guest.ip}:7000")
    wait_until(lambda: f"refused a connection from {outsider.ip}" in leader.output)
    for node in (outsider, guest):
        assert attempt(node, "promote")[1] == "offline"
        report = node.report()
        assert (report["state"], report["epoch"], report["flushed"]) == ("waiting", 0, 0)

    guest.stop()
    group.nodes.append(guest.start())
    group.stop_and_compare()
    assert leader.report()["epoch"] == epoch
