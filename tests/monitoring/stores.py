"""Stores on small file systems, and the processes around them."""

import json
import os
import struct
import subprocess
import time
import urllib.error
import urllib.request
import zlib

import pytest

SPANLOG = os.environ["SPANLOG"]

# Seconds after which a test that waits is considered to hang.
HANG_TIMEOUT = 180


def wait_until(condition, explain=lambda: "the condition stayed false"):
    deadline = time.monotonic() + HANG_TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, explain()
        time.sleep(0.1)


def write_segments(directories, count):
    """Writes a log of 4096-byte segments with one record each, much faster than appends would."""
    for directory in directories:
        directory.mkdir()
    body = b"tea"
    now_ms = int(time.time() * 1000)
    host = bytes([127, 0, 0, 1, 0, 0, 0, 0])
    for number in range(count):
        position = 4096 * number
        # See FORMAT.md: magic, checksum, queue, flag, offset, position, system flag, and so on.
        fields = struct.pack(
            ">IIIIQQI", 0xDAA320A7, zlib.crc32(body) & 0x7FFFFFFF, 0, 0, number, position, 0
        )
        fields += struct.pack(">Q8sQ8sIQI", now_ms, host, now_ms, host, 0, 0, len(body))
        fields += body + b"\x06orders\0\0"
        data = struct.pack(">I", 4 + len(fields)) + fields
        if number < count - 1:
            data += struct.pack(">II", 4096 - len(data), 0xCBD43194)
        path = directories[number % len(directories)] / f"{position:020}"
        path.write_bytes(data.ljust(4096, b"\0"))


class Machine:
    """A store with its disks. `close` ends the processes and unmounts the disks."""

    def __init__(self, top):
        self.top = top
        self.root = top / "store"
        self.mounts = []
        self.processes = []

    def close(self):
        for process in self.processes:
            process.kill()
            process.wait()
        for path in self.mounts:
            subprocess.run(["umount", "--lazy", path], capture_output=True, check=False)

    def mount(self, name, size, can_freeze=False):
        path = self.top / name
        path.mkdir()
        command = ["mount", "-t", "tmpfs", "-o", f"size={size}", "none", path]
        if can_freeze:
            image = path.with_suffix(".image")
            subprocess.run(["mkfs.ext4", "-q", image, size], check=True)
            command = ["mount", "-o", "loop", image, path]
        if subprocess.run(command, check=False).returncode != 0:
            pytest.skip("no permission to mount a file system")
        self.mounts.append(path)
        return path

    def create(self, disks, size, *options, segments=0):
        """Creates the store on new disks, and returns its directories."""
        self.mount("store", "200m")
        paths = [self.mount(f"disk{number:02}", size) / "log" for number in range(1, disks + 1)]
        write_segments(paths, segments)
        self.run("init", *[f"--directory={path}" for path in paths], *options)
        return paths

    def run(self, *arguments, text=None):
        command = [SPANLOG, *arguments, "--root", self.root]
        return subprocess.run(command, input=text, text=True, stdout=subprocess.PIPE, check=True)

    def append(self, count, size, topic="orders"):
        lines = ("x" * size + "\n") * count
        self.run("append", "--topic", topic, "--lines", "--summary", "--queues=2", text=lines)

    def serve(self, *options, root=None, wrapper=()):
        """Starts `spanlog serve`. Returns the process and the object of its first line."""
        command = [*wrapper, SPANLOG, "serve", "--json", "--root", root or self.root, *options]
        process = subprocess.Popen(command, stdout=subprocess.PIPE)
        self.processes.append(process)
        return process, json.loads(process.stdout.readline())

    def watch(self, *options, wrapper=()):
        """Starts `spanlog serve --http`, and returns its URL."""
        return "http://{http}/".format(**self.serve("--http=0", *options, wrapper=wrapper)[1])


def get(url):
    """Returns the text of a response, whatever its status."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        return direct.open(url).read().decode()
    except urllib.error.HTTPError as error:
        return error.read().decode()
