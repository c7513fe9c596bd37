"""Runs spanlog-rocketmq and spanlog, whose paths are in SPANLOG_ROCKETMQ and SPANLOG."""

import os
import socket
import subprocess
import time

# Time after which a wait fails, in seconds. It is not a limit on the speed of the server.
HANG_TIMEOUT = float(os.environ.get("HANG_TIMEOUT", "180"))


def wait_until(condition, describe=lambda: "timed out"):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + HANG_TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < deadline, describe()
        time.sleep(0.05)
    return result


def reserve_port(port=0):
    """Returns a bound socket. While it is open, the kernel assigns its port to no other socket,
    but a server that sets SO_REUSEADDR can listen on it."""
    reservation = socket.socket()
    # Set only after binding, so that a port cannot be reserved twice.
    reservation.bind(("127.0.0.1", port))
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return reservation


def spanlog(*arguments):
    """Runs the spanlog command, which must succeed, and returns its output."""
    done = subprocess.run([os.environ["SPANLOG"], *arguments], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


class Server:
    """A server that keeps its store and its port across restarts."""

    def __init__(self, directory):
        self.root = directory / "store"
        self.process = None
        self._log = directory / "server.log"
        self._log.touch()
        self._reservation = reserve_port()
        self.port = self._reservation.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"

    @property
    def pid(self):
        return self.process.pid

    @property
    def stderr(self):
        """The log of all runs."""
        return self._log.read_text(errors="replace")

    def start(self, *arguments, **popen):
        """Starts the server and waits until it listens. Without --conf, it serves `root`."""
        self._arguments = arguments
        store = [] if "--conf" in arguments else ["--root", self.root]
        command = [os.environ["SPANLOG_ROCKETMQ"], *store, "--listen", self.address, *arguments]
        with self._log.open("a") as log:
            self.process = subprocess.Popen(
                map(str, command), stdout=subprocess.PIPE, stderr=log, text=True, **popen
            )
        assert self.process.stdout.readline() == f"listening on {self.address}\n", self.stderr
        return self

    def kill(self):
        """Sends signal 9, if the server is running."""
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process.stdout.close()

    def stop(self):
        """Sends SIGTERM and expects exit status 0."""
        self.process.terminate()
        assert self.process.wait(HANG_TIMEOUT) == 0, self.stderr

    def restart(self):
        """Kills the server, if it is running, and starts it with the same arguments."""
        self.kill()
        self.start(*self._arguments)

    def close(self):
        self.kill()
        self._reservation.close()
