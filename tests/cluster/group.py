"""A replication group on etcd, with the programs of workload.py beside each node."""

import itertools
import json
import os
import shutil
import signal
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path

import history
from etcd import Etcd
from hosts import Network, certify, mount, run
from node import SEGMENTS, Node, read_log
from server import HANG_TIMEOUT, wait_until

# The default of `spanlog serve`, in seconds.
LEASE = 3
SEGMENT_SIZE = 64 << 10
WORKLOAD = Path(__file__).with_name("workload.py")
ROLES = ("serve", "worker", "reader")
SAVED_OPTIONS = (
    f"--segment-size={SEGMENT_SIZE}",
    "--queue-file-size=20kB",
    "--retention=unlimited",
    "--probe-interval=200ms",
)


def forward(stream, receive):
    """Passes each line to a function, in a new thread."""

    def loop():
        with stream:
            for line in stream:
                # A kill can interrupt the last line.
                if line.endswith("\n"):
                    receive(line)

    threading.Thread(target=loop, daemon=True).start()


class Machine(Node):
    """A node with its worker and its reader. Their events and logs are added to `events`."""

    def __init__(self, root, host, options, events):
        super().__init__(root)
        self.name, self.host, self.processes, self._events = root.name, host, {}, events
        self._numbers, self.snapshot = itertools.count(), root.with_suffix(".snapshot")
        self.disks = [root]
        if host:
            self.launcher, self.address = host.launcher, f"{host.address}:7000"
        files = certify(root.parent, self.address.split(":")[0])
        self.options = [*options, f"--peer-listen={self.address}", "--replication-timeout=2s"]
        self.options += [f"--peer-{name}={path}" for name, path in files.items()]

    def start(self):
        """Starts the processes that are not running. Does not wait for them."""
        if not (self.root / ".spanlog").exists():
            directories = [self.root / "commitlog", *self.disks[1:]]
            self.run("init", *SAVED_OPTIONS, *(f"--directory={path}" for path in directories))
        for role in ROLES:
            if role not in self.processes:
                self.processes[role] = self._spawn(role)

    def _spawn(self, role):
        def add(event):
            self._events.append(event | {"node": self.name})

        def log(line):
            add({"kind": "log", "time": time.monotonic(), "text": f"{role}: {line.rstrip()}"})

        def receive(line):
            if role == "serve":
                is_open.set()
                log(line)
            else:
                add(json.loads(line))

        if role == "serve":
            is_open = self.is_open = threading.Event()
            command = [os.environ["SPANLOG"], "serve", "-v", "--root", self.root, *self.options]
        else:
            command = [os.environ["SPANLOG_PYTHON"], WORKLOAD, role, self.root]
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = subprocess.Popen([*self.launcher, *command], text=True, **streams)
        forward(process.stdout, receive)
        forward(process.stderr, log)
        return process

    def ask(self, role, *command):
        """Sends a command to a program. Returns a function that tells whether it has answered."""
        number, known = f"{self.name}-{next(self._numbers)}", len(self._events)
        line = json.dumps([number, *command]) + "\n"
        os.write(self.processes[role].stdin.fileno(), line.encode())
        return lambda: any(event.get("number") == number for event in self._events[known:])

    def send_signal(self, number):
        for process in self.processes.values():
            process.send_signal(number)

    def kill(self, roles=ROLES):
        killed = [self.processes.pop(role) for role in roles if role in self.processes]
        # Otherwise the worker could take the store over before it is killed too.
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for process in killed:
                process.send_signal(number)
        for process in killed:
            process.wait()
            process.stdin.close()

    def stop(self):
        """Shuts the machine down, beginning with `spanlog serve`."""
        self.processes["serve"].terminate()
        assert self.processes["serve"].wait(HANG_TIMEOUT) == 0
        self.kill()

    def close(self):
        super().close()
        # The disk is unmounted next, and would be missing after a failed test.
        self.take_snapshot()

    def find_start(self):
        """Returns the position of the first segment."""
        return min(int(path.name) for path in self.root.glob(SEGMENTS))

    def erase(self):
        for disk in self.disks:
            run("find", disk, "-xdev", "-mindepth", "1", "!", "-path", self.disks[-1], "-delete")
        for disk in self.disks[1:]:
            for name in os.listxattr(disk):
                os.removexattr(disk, name)

    def take_snapshot(self):
        """Copies the disk as a kill would leave it."""
        shutil.rmtree(self.snapshot, ignore_errors=True)
        self.send_signal(signal.SIGSTOP)
        for process in self.processes.values():
            os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        run("cp", "-a", self.root, self.snapshot)
        self.send_signal(signal.SIGCONT)


class Group:
    """`size` machines and three members of etcd, which exist until `stack` is closed.

    If it `is_isolated`, each has a network namespace, and each machine a file system of its own.
    That needs root, as does a second disk in each machine.
    """

    def __init__(self, stack, directory, size, is_isolated=True, has_second_disks=False):
        self.directory, self.events, self.minority = directory, [], size // 2
        self.network = Network(stack, range(1, size + 4)) if is_isolated else None
        hosts = list(self.network.hosts.values()) if is_isolated else [None] * size
        self.etcd_hosts = hosts[size:]
        self.etcd = Etcd(directory / "etcd", size=3, hosts=self.etcd_hosts)
        stack.callback(self.etcd.close)
        stack.callback(self._save_history)
        options = [*self.etcd.options, "--group=orders", f"--min-followers={self.minority}"]
        self.machines = []
        for name, host in zip("abcde"[:size], hosts, strict=False):
            root = directory / name
            root.mkdir()
            machine = Machine(root, host, options, self.events)
            if has_second_disks:
                machine.disks.append(root / "commitlog-2")
            for disk in machine.disks if is_isolated else []:
                disk.mkdir(exist_ok=True)
                stack.enter_context(mount(disk))
            self.machines.append(machine)
            stack.callback(machine.close)

    def _list_log(self):
        events = history.select(self.events, "log", "error")
        return [f"{event['time']:.2f} {event['node']} {event['text']}" for event in events]

    def _save_history(self):
        (self.directory / "nodes.log").write_text("\n".join(self._list_log()))
        with (self.directory / "history.jsonl").open("w") as file:
            file.writelines(f"{json.dumps(event)}\n" for event in self.events)

    def start(self):
        self.etcd.start()
        for machine in self.machines:
            machine.start()
        self.wait_until_healthy()

    def fill_state(self):
        """Gives the state so many entries that the nodes cannot afford to send them all."""

        def is_filled():
            self.call(self.leader, "worker", "fill_state")
            return self.find_last("filled")

        self.wait_until(is_filled, "a large state")

    def _has_equal_states(self):
        digests = set()
        for machine in self.machines:
            self.call(machine, "worker", "digest_state")
            digests.add(self.find_last("digest")["text"])
        return len(digests) == 1

    def note(self, kind, **fields):
        self.events.append({"kind": kind, "time": time.monotonic(), **fields})

    def find_last(self, kind):
        return next((event for event in reversed(self.events) if event["kind"] == kind), None)

    @property
    def leader(self):
        """The machine that has acknowledged the last append."""
        name = self.find_last("appended")["node"]
        return next(machine for machine in self.machines if machine.name == name)

    @property
    def followers(self):
        leader = self.leader
        return [machine for machine in self.machines if machine is not leader]

    def wait_until(self, condition, goal):
        """Fails at once if a process has ended by itself, because it would need an operator."""

        def describe(problem):
            return "\n".join([problem, *self._list_log()[-60:]])

        def is_reached():
            for machine in self.machines:
                for role, process in machine.processes.items():
                    assert process.poll() is None, describe(f"{role} of {machine.name} has ended")
            return condition()

        return wait_until(is_reached, lambda: describe(f"timed out waiting for {goal}"))

    def wait_for_append(self, kind="appended"):
        """Waits for the acknowledgement of an append that has not begun yet. Returns its event."""
        now = time.monotonic()
        return self.wait_until(
            lambda: (event := self.find_last(kind)) and event["began"] > now and event,
            "an append",
        )

    def wait_until_healthy(self):
        """Waits until etcd and appends work, all followers are in sync, and all logs are equal."""

        def is_in_sync():
            followers = self.leader.report()["followers"]
            flags = ("is_connected", "is_in_sync", "is_complete")
            return sum(all(map(row.get, flags)) for row in followers) == len(self.machines) - 1

        self.etcd.start()
        for machine in self.machines:
            self.wait_until(machine.is_open.is_set, f"{machine.name} to open its store")
        self.wait_for_append()
        self.wait_until(is_in_sync, "all followers to be in sync")
        end = self.wait_for_append()["position"]
        self.wait_until(lambda: self._has_equal_logs(end), f"equal logs before position {end}")

    def _has_deleted(self):
        """A follower may have less than a leader that took over while it was still deleting."""
        start = self.leader.find_start()
        return all(machine.find_start() >= start for machine in self.machines)

    def _has_equal_logs(self, end):
        """Followers take a while to delete what their leader has deleted, which is ignored."""
        with suppress(FileNotFoundError):
            logs = [read_log(machine.root, end) for machine in self.machines]
            shortest = min(logs, key=len)
            return shortest and all(log.items() >= shortest.items() for log in logs)
        return False

    def call(self, machine, role, *command):
        self.wait_until(machine.ask(role, *command), f"{command} at the {role} of {machine.name}")

    def promote(self, machine, force=False):
        """On a busy machine, a promotion can time out. It is then repeated."""

        def has_succeeded():
            self.call(machine, "worker", "promote", force)
            return machine.report()["state"] == "leading"

        self.wait_until(has_succeeded, f"the promotion of {machine.name}")

    def finish(self):
        """Reads all that each node has, and stops the group. Returns the broken rules."""
        self.note("ended")
        self.wait_until_healthy()
        self.wait_until(self._has_deleted, "the followers to delete what the leader has deleted")
        # All delays are equal, so this one ends last.
        delayed = [self.wait_for_append("delayed")]
        self.wait_until(lambda: not history.find_undelivered(self.events, delayed), "a delivery")
        ((last, _),) = self.wait_for_append()["messages"]
        for machine in self.machines:
            for role in ROLES[1:]:
                self.call(machine, role, "dump", last)
        self.wait_until(lambda: not history.find_skipped_jobs(self.events), "the last jobs")
        for machine in self.machines:
            self.call(machine, "worker", "settle_state")
        self.wait_until(self._has_equal_states, "all nodes to have the same state")
        for machine in self.machines:
            machine.stop()
        for machine in self.machines:
            assert machine.run("verify")[0]["is_sound"]
        return history.check(self.events)
