"""Demonstrates replication. `make demo-replication` builds what it needs and runs it."""

import json
import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path

from node import Node, assert_equal_logs, read_log
from rocketmq import SLAVE, VERSIONS, Broker, Client
from server import HANG_TIMEOUT, spanlog, wait_until

HAS_COLOR = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
BOLD, GOOD, BAD, OFF = ("\033[1m", "\033[32m", "\033[31m", "\033[0m") if HAS_COLOR else ("",) * 4
STEPS = count(1)
APPEND = ("--shared", "--topic", "orders", "--queues", "4", "--lines")


def say(text):
    print(f"\n{BOLD}{next(STEPS)}. {text}{OFF}")


def check(condition, text):
    if not condition:
        sys.exit(f"   {BAD}FAILED{OFF} expected: {text}")
    print(f"   {GOOD}ok{OFF} {text}")


def echo(command, node, *options):
    print("   $ spanlog", command, "--root", node.root.name, *options)


def show(command, node, *options):
    echo(command, node, *options)
    for line in spanlog(command, "--root", node.root.name, *options).splitlines():
        print(f"     {line}".rstrip())


def serve(node, options):
    echo("serve", node, "--peer-listen", node.address, "$GROUP &")
    node.serve("--peer-listen", node.address, *options)


def write_orders(path, numbers):
    orders = [f"order-{number} ".ljust(2000, ".") for number in numbers]
    path.write_text("".join(f"{order}\n" for order in orders))
    return orders


def wait_for_followers(leader):
    """Waits until two nodes and the slave have the whole log."""
    wait_until(lambda: [row["lag_bytes"] for row in leader.report()["followers"]] == [0, 0, 0])


def kill_while_appending(leader):
    """Returns the acknowledged messages."""
    orders, acks = write_orders(Path("orders"), range(10_000)), Path("acks")
    echo("append", leader, *APPEND, "--json <orders >acks &")
    command = [os.environ["SPANLOG"], "append", "--root", leader.root, *APPEND, "--json"]
    with ExitStack() as stack:
        streams = {"stdin": stack.enter_context(open("orders")), "stderr": subprocess.PIPE}
        writer = subprocess.Popen(command, stdout=stack.enter_context(acks.open("w")), **streams)
        stack.callback(writer.kill)
        wait_until(lambda: acks.read_text().count("\n") >= 600 or writer.poll() is not None)
        print(f"   $ kill -9 {leader.process.pid}")
        leader.kill()
        for line in writer.communicate(timeout=HANG_TIMEOUT)[1].splitlines():
            if error := json.loads(line).get("error"):
                print(f"     the writer ends: {error['message']}")
    acknowledged = orders[: acks.read_text().count("\n")]
    check(len(acknowledged) >= 600, f"{len(acknowledged)} messages were acknowledged")
    return acknowledged


def start_group(nodes, slave):
    """Returns the options that all nodes have in common."""
    peers = ",".join(node.address for node in nodes)
    options = ["--peers", peers, "--min-followers", "1", "--segment-size", "1MiB"]
    options += ["--name-server", slave.name_server, "--broker-name", "broker-a"]
    print(f"   $ GROUP='{' '.join(options)}'")
    for node in nodes:
        serve(node, options)
    show("promote", nodes[0])
    print("   starting RocketMQ's name server, and a broker with brokerRole=SLAVE")
    slave.start()
    # A new slave begins at the leader's last segment, so it must connect before the first is full.
    wait_for_followers(nodes[0])
    show("replication", nodes[0])
    return options


def demonstrate(nodes, slave, client):
    old, new, _ = nodes
    say(f"Replication: three spanlog processes and a slave of RocketMQ {slave.version}")
    options = start_group(nodes, slave)

    say("Kill the leader while messages are appended")
    acknowledged = kill_while_appending(old)

    say("Promote a follower and continue")
    show("promote", new)
    check(new.bodies()[: len(acknowledged)] == acknowledged, "it has all of them, in order")
    acknowledged += write_orders(Path("more"), range(10_000, 10_200))
    show("append", new, *APPEND, "more")

    say("The old leader returns as a follower, and the slave finds the new leader")
    serve(old, options)
    wait_for_followers(new)
    show("replication", new)
    for copy in (*nodes, slave):
        assert_equal_logs(new, copy, segments=2)
    size = sum(map(len, read_log(slave.root, new.report()["flushed"]).values()))
    check(size > 0, f"the logs of a, b, c and the slave are identical: {size} bytes")
    show("verify", old)

    say("RocketMQ's Java client consumes from the slave")
    stored = new.bodies()
    received = client.consume(slave.name_server, "orders", "demo", len(stored))
    bodies = {message["body"] for message in received}
    check(bodies == set(stored), f"it received all {len(stored)} messages of the log")
    check(bodies >= set(acknowledged), f"none of the {len(acknowledged)} acknowledged is lost")


def main():
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="spanlog-demo.")))
        os.chdir(work)
        nodes = [stack.enter_context(closing(Node(work / name))) for name in "abc"]
        slave = stack.enter_context(closing(Broker(VERSIONS[-1], work / "slave", SLAVE)))
        client = stack.enter_context(closing(Client(VERSIONS[-1], work / "client")))
        demonstrate(nodes, slave, client)


if __name__ == "__main__":
    main()
