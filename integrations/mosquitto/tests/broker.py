"""Runs the Mosquitto of MOSQUITTO_HOME with the plugin MOSQUITTO_PLUGIN."""

import contextlib
import ctypes
import getpass
import itertools
import json
import os
import subprocess
import time
from pathlib import Path

HOME = Path(os.environ["MOSQUITTO_HOME"])
PLUGIN = os.environ["MOSQUITTO_PLUGIN"]

# Only ends a test that hangs.
HANG_SECONDS = 300

# From <sys/ptrace.h> and <sys/wait.h>.
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
WAIT_FOR_THREADS = 0x40000000

NUMBERS = itertools.count()


def wait_for(condition):
    deadline = time.monotonic() + HANG_SECONDS
    while not condition():
        assert time.monotonic() < deadline, "the condition was never met"
        time.sleep(0.01)


def fill(disk):
    with open(disk / "ballast", "wb", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(bytes(4096))


def ptrace(request, thread):
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.ptrace(request, thread, None, None) != 0:
        raise OSError(ctypes.get_errno(), "ptrace")


class Broker:
    def __init__(self, directory):
        self.directory = directory
        self.root = directory / "spanlog"
        # No other process uses this address, so the port stays free during a restart.
        pid = os.getpid()
        self.host = f"127.{128 + (pid >> 16)}.{pid >> 8 & 255}.{pid & 255}"
        self.port = 7100 + next(NUMBERS)
        self.persistence = [f"persistence_location {directory}", f"global_plugin {PLUGIN}"]
        # Further lines of the configuration.
        self.first_settings = []
        self.settings = []
        self.process = None

    def launch(self):
        lines = [
            *self.first_settings,
            f"user {getpass.getuser()}",
            f"listener {self.port} {self.host}",
            "allow_anonymous true",
            "max_queued_messages 0",
            "set_tcp_nodelay true",
            *self.persistence,
            *self.settings,
        ]
        path = self.directory / "mosquitto.conf"
        path.write_text("\n".join(lines) + "\n")
        with open(self.directory / "log", "w") as log:
            command = [HOME / "bin/mosquitto", "-c", path]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=log)

    def start(self, *settings):
        self.settings += settings
        self.launch()
        wait_for(lambda: " running\n" in self.log() or self.process.poll() is not None)
        assert self.process.poll() is None, self.log()

    def fail_to_start(self):
        """Returns the log."""
        self.launch()
        assert self.process.wait(HANG_SECONDS) > 0
        return self.log()

    def log(self):
        return (self.directory / "log").read_text(errors="replace")

    def stop(self):
        self.process.terminate()
        assert self.process.wait(HANG_SECONDS) == 0, self.log()

    def kill(self):
        self.process.kill()
        assert self.process.wait() == -9, self.log()

    def crash_and_restart(self):
        self.kill()
        self.start()

    def unnamed_threads(self):
        """Returns those with the name of the main thread. The store names its own threads."""
        pid = self.process.pid
        name = Path(f"/proc/{pid}/comm").read_text()
        threads = []
        for task in Path(f"/proc/{pid}/task").iterdir():
            # It may have ended.
            with contextlib.suppress(OSError):
                if int(task.name) != pid and (task / "comm").read_text() == name:
                    threads.append(int(task.name))
        return threads

    @contextlib.contextmanager
    def without_plugin_thread(self):
        """Stops the thread of an idle plugin."""
        wait_for(lambda: len(self.unnamed_threads()) == 1)
        # The store may have started another one since.
        thread = min(self.unnamed_threads())
        # It holds no lock while it waits for work.
        wait_for(lambda: "futex" in Path(f"/proc/{thread}/wchan").read_text())
        ptrace(PTRACE_SEIZE, thread)
        ptrace(PTRACE_INTERRUPT, thread)
        os.waitpid(thread, WAIT_FOR_THREADS)
        try:
            yield
        finally:
            ptrace(PTRACE_DETACH, thread)

    def segments(self):
        return sorted((self.root / "commitlog").glob("0*"))

    def spanlog(self, *arguments):
        command = [os.environ["SPANLOG"], *arguments, "--root", self.root]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    def table(self):
        """Returns the entries of the state, as the command describes them."""
        entries = map(json.loads, self.spanlog("state", "list", "--json").splitlines())
        return {entry["key"]: entry for entry in entries}
