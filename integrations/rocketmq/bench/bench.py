"""Measures spanlog-rocketmq and RocketMQ's JVM broker with Load.java."""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median, quantiles
from types import SimpleNamespace

import jvm
from remoting import OK, ROUTE, Remote
from server import Server, wait_until

CONDITIONS = """
Medians of {rounds} rounds after {warm_up} rounds of warm-up, with {seconds} s per phase.
Client and server share {cores} cores. Official Java clients, plain text, 1 KiB bodies, 8 queues,
{flush}. Throughput: 32 concurrent sends; then 4 concurrent receives of 32 messages; then
both, the sends and a push consumer. Latency: 200 messages/s to a push consumer. RocketMQ 5.5.0 runs
its name server, its broker and for gRPC its proxy in one JVM with G1, whose heap grows on demand
from 64m to at most {heap}. Total RSS includes mapped files, so it grows with the messages."""

# The subclass of Load.java and the Maven profile of each protocol.
PROTOCOLS = {"classic": ("ClassicLoad", "classic-5"), "gRPC": ("GrpcLoad", "client")}
TOPICS = {"throughput": 8, "latency": 8}


@contextmanager
def spanlog_server(home, protocol, options):
    durability = "group" if options.flush == "SYNC_FLUSH" else "async"
    topics = [f"--topic={name},queues={queues}" for name, queues in TOPICS.items()]
    with closing(Server(home)) as server:
        yield server.start("--durability", durability, "--segment-size", "1GiB", *topics)


@contextmanager
def jvm_server(home, protocol, options):
    jvm.write_tables(home / "store/config", TOPICS, {"simple": False, "push": False})
    heap = ["-XX:+UseG1GC", "-Xms64m", f"-Xmx{options.heap}"]
    # By default, it refuses sends that have waited for 200 ms.
    settings = {"flushDiskType": options.flush, "waitTimeMillsInSendQueue": 30_000}
    with jvm.broker(home, settings, heap, has_proxy=protocol == "gRPC") as server:
        # It listens before it has registered its topics.
        port = int(server.name_server.split(":")[1])
        with closing(Remote(SimpleNamespace(port=port))) as names:
            wait_until(lambda: names.call(ROUTE, topic="latency").code == OK)
        yield server


def cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def mebibytes(pid, field):
    words = Path(f"/proc/{pid}/status").read_text().split()
    return int(words[words.index(f"{field}:") + 1]) / 1024


def run_phase(client, phase, seconds):
    print(phase, seconds * 1000, file=client.stdin, flush=True)
    return json.loads(client.stdout.readline())


def run_round(client, pid, seconds, is_warm_up):
    figures = {}
    for phase in ("send", "consume", "both"):
        start, cpu = time.monotonic(), cpu_seconds(pid)
        [count] = run_phase(client, phase, seconds)
        figures[f"{phase}, messages/s"] = count / (time.monotonic() - start)
        cpu = cpu_seconds(pid) - cpu
        figures[f"{phase}, server CPU per message, us"] = cpu * 1e6 / max(count, 1)
    # The warm-up spends most of its time under full load, which the JIT compilers need.
    latencies = run_phase(client, "latency", 1 if is_warm_up else seconds)
    for name, times in zip(("send", "end-to-end"), latencies, strict=True):
        for percentile in (50, 99):
            figures[f"{name} latency p{percentile}, ms"] = quantiles(times, n=100)[percentile - 1]
    figures["anonymous RSS, MiB"] = mebibytes(pid, "RssAnon")
    figures["total RSS, MiB"] = mebibytes(pid, "VmRSS")
    return figures


@contextmanager
def loaded(start, protocol, options):
    """Starts a server and a client. Yields the client and the server's pid."""
    with tempfile.TemporaryDirectory() as home, start(Path(home), protocol, options) as server:
        load, profile = PROTOCOLS[protocol]
        *java, classpath = jvm.java(jvm.HERE / "java/target" / profile, home)
        sources = [Path(__file__).with_name(f"{name}.java") for name in ("Load", load)]
        subprocess.run(["javac", "-proc:none", "-d", home, "-cp", classpath, *sources], check=True)
        command = [*java, f"{home}:{classpath}", "Load", load, server.address]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(command, **pipes) as client:
            assert client.stdout.readline() == "ready\n"
            yield client, server.pid


def measure(protocol, options):
    """Returns the medians of both brokers. They take turns, so that a busy host slows both. Logs
    every round, which shows whether the warm-up was long enough."""
    rounds = {spanlog_server: [], jvm_server: []}
    with ExitStack() as stack:
        running = {start: stack.enter_context(loaded(start, protocol, options)) for start in rounds}
        for is_warm_up in [True] * options.warm_up + [False] * options.rounds:
            for start, rows in rounds.items():
                rows.append(run_round(*running[start], options.seconds, is_warm_up))
                print(start.__name__, *map(number, rows[-1].values()), file=sys.stderr)
    counted = [rows[options.warm_up :] for rows in rounds.values()]
    return [{name: median(row[name] for row in rows) for name in rows[0]} for rows in counted]


def number(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--warm-up", type=int, default=16, help="rounds that are not counted")
    parser.add_argument("--rounds", type=int, default=5, help="rounds that are counted")
    parser.add_argument("--seconds", type=int, default=3, help="length of each of the 4 phases")
    parser.add_argument("--heap", default="1g", help="maximum heap of the JVM broker")
    parser.add_argument("--flush", choices=["ASYNC_FLUSH", "SYNC_FLUSH"], default="ASYNC_FLUSH")
    parser.add_argument("--protocol", choices=PROTOCOLS, help="the only one to measure")
    options = parser.parse_args()
    for protocol in [options.protocol] if options.protocol else PROTOCOLS:
        ours, theirs = measure(protocol, options)
        print(f"| {protocol} | spanlog-rocketmq | RocketMQ | ratio |\n|---|--:|--:|--:|")
        for name in ours:
            cells = map(number, (ours[name], theirs[name], ours[name] / theirs[name]))
            print(f"| {name} | {' | '.join(cells)} |")
        print()
    print(CONDITIONS.format(cores=len(os.sched_getaffinity(0)), **vars(options)))


if __name__ == "__main__":
    main()
