"""Compares the plugin with Mosquitto's SQLite plugin, each on a new file system. Needs root.

`cargo xtask bench mosquitto` runs it. BENCH_DIR is a directory on the disk to measure, and
BENCH_QUICK=1 selects tiny sizes.
"""

import contextlib
import os
import socket
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from broker import HOME, PLUGIN, Broker

IS_QUICK = os.environ.get("BENCH_QUICK") == "1"
SCALE = 100 if IS_QUICK else 1
RUNS = 1 if IS_QUICK else 3
PAYLOAD = bytes(100)

[SQLITE] = HOME.glob("files/usr/lib/*/mosquitto/mosquitto_persist_sqlite.so")
PERSISTENCES = {
    "spanlog": [f"plugin {PLUGIN}"],
    # It commits in each iteration of the event loop, which is the closest to spanlog.
    "SQLite": [f"plugin {SQLITE}", "plugin_opt_flush_period 0"],
    "none": [],
}


def text(data):
    return len(data).to_bytes(2) + data


def packet(kind, body=b""):
    assert len(body) < 128, "the length has one byte"
    return bytes([kind, len(body)]) + body


class Connection:
    """A client of MQTT 3.1.1 that is fast enough to keep the broker busy."""

    def __init__(self, broker, name, is_clean):
        self.socket = socket.create_connection((broker.host, broker.port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        header = text(b"MQTT") + bytes([4, 2 * is_clean, 0, 0])
        self.socket.sendall(packet(0x10, header + text(name)))
        self.expect(0x20)

    def expect(self, kind):
        found, length = self.input.read(2)
        assert found == kind
        return self.input.read(length)

    def publish(self, count, retain=False):
        bodies = [text(b"t") + (1 + number).to_bytes(2) + PAYLOAD for number in range(count)]
        self.socket.sendall(b"".join(packet(0x32 | retain, body) for body in bodies))
        for _ in bodies:
            self.expect(0x40)

    def consume(self, count):
        ids = [self.expect(0x32)[3:5] for _ in range(count)]
        self.socket.sendall(b"".join(packet(0x40, packet_id) for packet_id in ids))


def subscriber(broker):
    connection = Connection(broker, b"subscriber", False)
    connection.socket.sendall(packet(0x82, b"\0\1" + text(b"t") + b"\1"))
    connection.expect(0x90)
    return connection


@contextlib.contextmanager
def running(persistence):
    with tempfile.TemporaryDirectory(dir=os.environ.get("BENCH_DIR")) as top:
        image = Path(top, "image")
        disk = Path(top, "disk")
        disk.mkdir()
        mkfs = ["mkfs.ext4", "-qE", "lazy_itable_init=0,lazy_journal_init=0", image, "4g"]
        subprocess.run(mkfs, check=True, stdout=subprocess.DEVNULL)
        subprocess.run(["mount", "-o", "loop", image, disk], check=True)
        broker = Broker(Path(top))
        broker.disk = disk
        broker.persistence = [f"persistence_location {disk}", *PERSISTENCES[persistence]]
        try:
            broker.start("max_inflight_messages 100")
            yield broker
        finally:
            broker.kill()
            subprocess.run(["umount", disk], check=True)


def usage(broker):
    """Returns the microseconds of processor time, and the bytes written to the device."""
    subprocess.run(["sync", "--file-system", broker.disk], check=True)
    device = broker.disk.stat().st_dev
    sectors = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
    times = Path(f"/proc/{broker.process.pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
    return sum(map(int, times)) * 1e6 / os.sysconf("SC_CLK_TCK"), int(sectors.split()[6]) * 512


def cost(broker, count, work):
    before = usage(broker)
    work()
    return [(end - start) / count for start, end in zip(before, usage(broker), strict=True)]


def deliver(broker, count, window):
    consumer = subscriber(broker)
    publisher = Connection(broker, b"", True)

    def work():
        for _ in range(count // window):
            publisher.publish(window)
            consumer.consume(window)

    return cost(broker, count, work)


def single(broker):
    return deliver(broker, 30_000 // SCALE, 1)


def pipelined(broker):
    return deliver(broker, 100_000 // SCALE, 100)


def slow(broker):
    publisher = Connection(broker, b"", True)
    count = 1 if IS_QUICK else 20

    def work():
        for _ in range(count):
            publisher.publish(1, retain=True)
            time.sleep(1)

    return cost(broker, count, work)[1:]


def backlog(broker):
    subscriber(broker).socket.sendall(packet(0xE0))
    publisher = Connection(broker, b"", True)
    count = 1_000_000 // SCALE
    costs = cost(broker, count, lambda: [publisher.publish(1000) for _ in range(count // 1000)])
    broker.kill()
    start = time.monotonic()
    broker.start()
    return [*costs, (time.monotonic() - start) * 1000]


COSTS = ["processor time, us", "device bytes"]
WORKLOADS = {
    single: ("delivered one at a time", COSTS),
    pipelined: ("delivered 100 at a time", COSTS),
    slow: ("retained, one a second", COSTS[1:]),
    backlog: ("a million queued", [*COSTS, "start after a kill, ms"]),
}


def main():
    print("| messages | measure |", " | ".join(PERSISTENCES), "| spanlog / SQLite |")
    print("|---|---|" + "--:|" * (len(PERSISTENCES) + 1))
    for workload, (title, measures) in WORKLOADS.items():
        results = {name: [] for name in PERSISTENCES}
        for _ in range(RUNS):
            for name, runs in results.items():
                with running(name) as broker:
                    runs.append(workload(broker))
        for index, measure in enumerate(measures):
            medians = [statistics.median(run[index] for run in runs) for runs in results.values()]
            cells = [f"{median:,.0f}" for median in medians]
            ratio = medians[0] / max(medians[1], 1)
            print("|", " | ".join([title, measure, *cells, f"{ratio:.2f}"]), "|", flush=True)


if __name__ == "__main__":
    main()
