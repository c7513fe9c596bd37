"""A real slave follows spanlog, and the official client consumes from the slave."""

import json
import re
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from node import assert_equal_logs
from rocketmq import SLAVE
from server import HANG_TIMEOUT, wait_until

PLAIN = "--peer-allow-plain=127.0.0.1"
REGISTER_BROKER = 103
GET_ROUTEINFO_BY_TOPIC = 105


def numbered(numbers, size):
    return [f"{number:03}".ljust(size, ".") for number in numbers]


def assert_consumed(client, slave, group, written):
    received = set()

    def has_all():
        rows = client.consume(slave.name_server, "orders", group)
        received.update(row["body"] for row in rows)
        return len(received) >= len(written)

    wait_until(has_all, lambda: f"received {len(received)} of {len(written)} messages")
    assert sorted(received) == written


def brokers_with_queues(name_server):
    host, port = name_server.split(":")
    with socket.create_connection((host, port)) as connection:
        request = {"code": GET_ROUTEINFO_BY_TOPIC, "extFields": {"topic": "orders"}}
        connection.sendall(frame(request))
        # The body is not JSON: it has numbers as keys.
        return set(re.findall(r'"brokerName":"([^"]+)"', receive(connection)[1].decode()))


def test_slave_follows_one_leader_after_another(create_broker, create_node, client, group_options):
    slave, first, second = create_broker(SLAVE), create_node("first"), create_node("second")
    options = ["--segment-size=1MiB", "--min-followers=1", PLAIN]
    options += ["--name-server", slave.name_server, "--broker-name=broker-a"]
    first.serve(*options, "--peer-listen", first.address)
    # The longer records exceed a frame.
    written = numbered(range(8), 300_000) + numbered(range(8, 40), 100)
    with ThreadPoolExecutor() as pool:
        try:
            appending = pool.submit(first.append, written, "--shared")
            # Nothing is written before the slave is there, so it gets the whole log.
            slave.start()
            appending.result(HANG_TIMEOUT)
        finally:
            first.kill()
    assert_equal_logs(first, slave, segments=3)

    options += group_options
    for node in (first, second):
        node.serve(*options, "--peer-listen", node.address)
    first.wait_for("leading")
    written += numbered(range(40, 50), 60_000)
    first.append(written[40:], "--shared")
    assert_consumed(client, slave, "before", written)

    first.kill()
    if slave.version == "5.5.0":
        # The name server takes the topics of a slave whose master is gone.
        # Otherwise it would depend on timing whether the slave registers without a leader.
        wait_until(lambda: "broker-a" in brokers_with_queues(slave.name_server))
    first.serve(*options, "--peer-listen", first.address)
    second.wait_for("leading")
    wait_until(lambda: brokers_with_queues(slave.name_server) == {"broker-a-read"})
    written += numbered(range(50, 60), 60_000)
    second.append(written[50:], "--shared")
    assert_consumed(client, slave, "after", written)
    assert_equal_logs(second, slave, segments=4)
    assert brokers_with_queues(slave.name_server) == {"broker-a-read"}
    # RocketMQ 5 copies the topics only once a minute.
    if slave.version == "4.9.7":
        second.run("append", "--shared", "--topic=invoices", "tea")
        assert client.consume(slave.name_server, "invoices", "after", 1)[0]["body"] == "tea"
    followers = second.report()["followers"]
    assert {(row["is_rocketmq"], row["is_in_sync"]) for row in followers} == {
        (True, False),
        (False, True),
    }


@pytest.mark.parametrize("version", ["5.5.0"])
def test_leader_removes_only_the_routes_of_its_own_name(name_server, create_node):
    def register(name, broker_id):
        host, port = name_server.split(":")
        connection = socket.create_connection((host, port))
        fields = {"clusterName": "DefaultCluster", "brokerName": name, "brokerId": str(broker_id)}
        fields |= {"brokerAddr": f"{name}:1", "haServerAddr": "", "enableActingMaster": "false"}
        table = {topic: {"topicName": topic} for topic in ("orders", "invoices")}
        body = {"topicConfigSerializeWrapper": {"topicConfigTable": table}}
        request = {"code": REGISTER_BROKER, "extFields": fields, "version": 500}
        connection.sendall(frame(request, json.dumps(body).encode()))
        assert receive(connection)[0]["code"] == 0
        return connection

    with register("broker-a", 1), register("broker-b", 0):
        assert brokers_with_queues(name_server) == {"broker-a", "broker-b"}
        leader = create_node("leader")
        options = ["--name-server", name_server, "--broker-name=broker-a", PLAIN]
        leader.serve(*options, "--segment-size=1MiB", "--peer-listen", leader.address)
        leader.wait_for("leading")
        leader.append(["tea"], "--shared")
        wait_until(lambda: brokers_with_queues(name_server) == {"broker-a-read", "broker-b"})


def frame(header, body=b""):
    header = json.dumps(header).encode()
    return struct.pack(">ii", 4 + len(header) + len(body), len(header)) + header + body


def receive(connection):
    """Returns the header and the body of a frame, or None if the connection has ended."""
    connection.settimeout(HANG_TIMEOUT)
    with suppress(ConnectionResetError), connection.makefile("rb") as stream:
        if lengths := stream.read(8):
            frame_len, header_len = struct.unpack(">ii", lengths)
            return json.loads(stream.read(header_len)), stream.read(frame_len - 4 - header_len)
    return None


def ask_topics_port(node, request, source="127.0.0.1"):
    with suppress(ConnectionError):
        address = ("127.0.0.1", node.port - 3)
        with socket.create_connection(address, source_address=(source, 0)) as connection:
            connection.sendall(request)
            return receive(connection)


def test_leader_is_registered_until_it_steps_down(create_node, group_options):
    leader, follower, unused = (create_node(name) for name in ("leader", "follower", "unused"))
    member = [*group_options, "--min-followers=0", "--segment-size=64KiB", PLAIN]
    leader.serve(*member, "--peer-listen", leader.address).wait_for("leading")
    # A second process, as beside a leader that is written in another language.
    observer = create_node("observer")
    observer.root = leader.root
    with socket.create_server(("127.0.0.1", unused.port)) as name_server:
        name_server.settimeout(HANG_TIMEOUT)
        options = ["--name-server", unused.address, "--broker-name=a", PLAIN]
        observer.serve("--read-only", *options)
        registration = name_server.accept()[0]
        assert receive(registration)[0]["extFields"]["haServerAddr"] == leader.address
        registration.sendall(frame({"code": 0}))

    leader.append(["tea"], "--shared", "--durable")
    request = frame({"code": 21, "opaque": 7})
    wait_until(lambda: (response := ask_topics_port(leader, request)) and b"orders" in response[1])
    assert ask_topics_port(leader, frame({"code": 43, "opaque": 8}))[0]["code"] == 3
    assert ask_topics_port(leader, request, source="127.0.0.2") is None
    assert ask_topics_port(leader, struct.pack(">ii", 1 << 30, 2)) is None

    follower.serve(*member, "--peer-listen", follower.address).wait_for("following")
    follower.run("replication promote")
    with registration:
        assert receive(registration) is None
    wait_until(lambda: ask_topics_port(leader, request) is None)
