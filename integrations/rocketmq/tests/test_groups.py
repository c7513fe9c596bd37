"""Groups of brokers on etcd: failover, routes over several groups, and the name server."""

import itertools
import json
import re
import runpy
import signal
import socket
import struct
import sys
import time
from collections import Counter
from contextlib import ExitStack, closing, suppress

import grpc
import pytest
from classic import CLASSIC_LANGUAGES, ClassicDriver
from clients import ClientError, Driver
from jvm import REPOSITORY, reserve_broker_port
from protocol import Stub, bodies, pb
from remoting import (
    COMMIT,
    CONSUMER_IDS,
    DELETE_TOPIC,
    HEARTBEAT,
    NO_PERMISSION,
    NO_TOPIC,
    NOT_FOUND,
    OK,
    QUERY_OFFSET,
    ROUTE,
    UNREGISTER,
    UPDATE_TOPIC,
    Remote,
    queue,
)
from remoting import bodies as classic_bodies
from server import HANG_TIMEOUT, Server, spanlog, wait_until
from stored import SMALL_FILES
from test_kills import LEASE, Traffic, repeating

# Last on the path, because its rocketmq.py must not hide the official client.
CLUSTER_TESTS = REPOSITORY / "tests/cluster"
sys.path.append(str(CLUSTER_TESTS))
from etcd import Etcd  # noqa: E402

# With this, a leader changes only when the test says so, however busy the machine is.
LONG_LEASE = "--lease=5m"


class Node(Server):
    def report(self):
        return json.loads(spanlog("replication", "--root", self.root, "--json"))

    def stored(self, topic="orders"):
        records = map(json.loads, spanlog("read", "--json", "--root", self.root).splitlines())
        return Counter(record["body"] for record in records if record["topic"] == topic)


class Cluster:
    def __init__(self, home, stack):
        self.home, self.stack, self.nodes = home, stack, []
        self.etcd = stack.enter_context(closing(Etcd(home / "etcd"))).start()

    def add_group(self, name, size, *options):
        """Returns the nodes of a new group, leader first, when all of them are in sync."""
        nodes = [self._start(name, options) for _ in range(size)]
        leader = wait_for_leader(nodes)
        return [leader, *(node for node in nodes if node is not leader)]

    def _start(self, group, options):
        home = self.home / f"node-{len(self.nodes)}"
        home.mkdir()
        node = self.stack.enter_context(closing(Node(home)))
        self.nodes.append(node)
        node.group, node.peer_port = group, reserve_broker_port(self.stack) + 1
        peers = f"--peer-listen=127.0.0.1:{node.peer_port}", "--peer-allow-plain=127.0.0.1"
        files = () if any("--segment-size" in option for option in options) else SMALL_FILES
        options = *peers, "--replication-timeout=2m", *files, *options
        return node.start(*self.etcd.options, f"--group={group}", *options)

    def driver(self, language, *nodes):
        kind = ClassicDriver if language in CLASSIC_LANGUAGES else Driver
        driver = kind(language, ";".join(node.address for node in nodes), self.home)
        self.stack.callback(driver.kill)
        return driver

    def remove(self, node):
        """Kills a node, and ends its lease."""
        node.kill()
        self.end_lease(node)

    def end_lease(self, node):
        key = f"/spanlog/{node.group}/nodes/127.0.0.1:{node.peer_port}"
        lease = json.loads(self.etcd.ctl("get", "--write-out=json", key))["kvs"][0]["lease"]
        self.etcd.ctl("lease", "revoke", f"{lease:x}")


@pytest.fixture
def cluster(tmp_path):
    with ExitStack() as stack:
        cluster = Cluster(tmp_path, stack)
        yield cluster
    logs = "\n".join(f"{node.address}:\n{node.stderr}" for node in cluster.nodes)
    print(logs)
    assert "panicked" not in logs


def wait_for_leader(nodes):
    """Returns the node with which all others are in sync."""

    def leads(node):
        report = node.report()
        followers = [row for row in report["followers"] if row["is_connected"]]
        count = sum(row["is_in_sync"] and row["is_complete"] for row in followers)
        return report["state"] == "leading" and count == len(nodes) - 1

    found = wait_until(lambda: [*filter(leads, nodes)], lambda: [one.report() for one in nodes])
    return found[0]


def route(node, language="JAVA"):
    """Returns the addresses of each group, according to `node`."""
    stub = Stub(node, metadata=[("x-mq-language", language)])
    endpoints = {"addresses": [{"host": "127.0.0.1", "port": node.port}]}
    # A follower closes its connections when the leader fails.
    with stub.channel, suppress(grpc.RpcError):
        queues = stub.call("QueryRoute", topic={"name": "t"}, endpoints=endpoints).message_queues
        brokers = [one.broker for one in queues]
        return {one.name: [at.port for at in one.endpoints.addresses] for one in brokers}


def expect_route(nodes, **leaders):
    def first_ports(node):
        return {group: ports[0] for group, ports in (route(node) or {}).items()}

    expected = {group: leader.port for group, leader in leaders.items()}
    for node in nodes:
        wait_until(lambda node=node: first_ports(node) == expected, lambda node=node: route(node))


def test_clients_continue_after_the_loss_of_the_leader(cluster, language):
    options = "--lease=10s", "--consumer-group=billing,max-attempts=100"
    leader, *followers = cluster.add_group("east", 3, *options)
    expect_route(cluster.nodes, east=leader)
    # The Python client takes only one address.
    endpoints = [leader, *followers] if language == "java" else followers[:1]
    traffic = Traffic([cluster.driver(language, *endpoints) for _ in range(3)])
    with repeating(traffic.receive), repeating(traffic.listen):
        with repeating(traffic.send):
            traffic.advance()
            leader.kill()
            traffic.advance()
        wait_until(lambda: not traffic.missing(), traffic.missing)
        time.sleep(LEASE + 1)
    leader.restart()
    copies = wait_for_leader([leader, *followers]).stored()
    assert traffic.sent <= copies.keys()
    assert [body for body, acks in traffic.received.items() if acks >= copies[body]] == []


def test_classic_clients_use_all_groups_and_continue_after_a_failover(cluster):
    east, *followers = cluster.add_group("east", 3, LONG_LEASE)
    west, _ = cluster.add_group("west", 2, LONG_LEASE)
    expect_route(cluster.nodes, east=east, west=west)
    clients = cluster.driver("classic-5", followers[0])
    producer, consumer, received = clients.producer(), clients.push(), set()

    def send(body):
        with suppress(ClientError):
            return producer.send(body)

    def exchange(numbers):
        sent = {str(number) for number in numbers if wait_until(lambda n=number: send(str(n)))}
        while not sent <= received:
            received.add(consumer.consume(1)[0].body)

    # A producer takes the 16 queues in turn.
    exchange(range(16))
    assert (len(east.stored()), len(west.stored())) == (8, 8)
    cluster.remove(east)
    leader = wait_for_leader(followers)
    batches = (range(start, start + 16) for start in itertools.count(16, 16))
    while len(leader.stored()) == 8:
        exchange(next(batches))


def test_a_planned_stop_fails_no_send_of_a_connection_without_retries(cluster):
    leader, *followers = cluster.add_group("east", 3, LONG_LEASE, "--topic=t,queues=1")
    expect_route(cluster.nodes, east=leader)
    remotes, offsets = [Remote(node) for node in (leader, *followers)], []

    def send(count):
        for remote in remotes:
            remote.socket.sendall(remote.encode_send(b"tea") * count)
        for remote in remotes * count:
            response = remote.read()
            assert response.code == OK
            offsets.append(int(response.queueOffset))

    send(1)
    consumer = Remote(leader)
    groups = [{"groupName": name} for name in ("g", "left")]
    assert consumer.call(HEARTBEAT, {"clientID": "worker", "consumerDataSet": groups}).code == OK
    assert consumer.call(UNREGISTER, consumerGroup="left").code == OK
    late = consumer.encode_send(b"late")
    consumer.socket.sendall(late[:30])
    leader.process.terminate()
    # Several requests are under way at the moment at which the connections move.
    wait_until(lambda: send(8) or any(node.report()["state"] == "leading" for node in followers))
    send(8)
    assert sorted(offsets) == list(range(len(offsets)))
    consumer.socket.sendall(late[30:])
    assert consumer.read().code == OK
    assert b"worker" in consumer.call(CONSUMER_IDS, consumerGroup="g").body
    assert consumer.call(CONSUMER_IDS, consumerGroup="left").code != OK
    assert Remote(leader).send(b"new connection").code == OK
    successor = wait_for_leader(followers)
    assert classic_bodies(Remote(successor).pull(len(offsets))) == [b"late", b"new connection"]
    leader.stop()
    assert consumer.is_closed()


def test_a_follower_closes_its_connections_to_a_leader_that_hangs(cluster):
    leader, follower, _ = cluster.add_group("east", 3, LONG_LEASE)
    expect_route([follower], east=leader)
    remote = Remote(follower)
    assert remote.send(b"tea").code == OK
    leader.process.send_signal(signal.SIGSTOP)
    cluster.end_lease(leader)
    assert remote.is_closed()


def test_a_follower_ends_its_detour_over_a_former_leader(cluster):
    former, heir, follower = cluster.add_group("east", 3, LONG_LEASE)
    expect_route([follower], east=former)
    remote = Remote(follower)
    assert remote.send(b"tea").code == OK
    spanlog("replication", "promote", "--root", heir.root)
    expect_route([follower], east=heir)
    former.process.send_signal(signal.SIGSTOP)
    assert remote.is_closed()


@pytest.mark.parametrize("client", [*CLASSIC_LANGUAGES, "java"])
def test_a_rolling_restart_fails_no_send_and_strands_no_message(cluster, client):
    nodes = cluster.add_group("east", 3, LONG_LEASE, "--topic=orders,queues=2")
    expect_route(nodes, east=nodes[0])
    producer = cluster.driver(client, *nodes).producer()
    consumer = cluster.driver(client, *nodes).push()
    sent, received = [], set()

    def send():
        producer.send(str(len(sent)))
        sent.append(str(len(sent)))
        time.sleep(0.02)

    def listen():
        for message in consumer.receive():
            received.add(message.body)
            consumer.ack(message)

    with repeating(listen):
        send()
        wait_until(lambda: received)
        for node in reversed(nodes):
            node.process.terminate()
            wait_until(lambda node=node: send() or node.process.poll() is not None)
            assert node.process.returncode == 0
            node.restart()
            leader = wait_for_leader(nodes)
            send()
        wait_until(lambda: received == set(sent), lambda: set(sent) - received)
    assert leader is not nodes[0]
    assert leader.stored() == Counter(sent)


def test_a_follower_and_the_last_broker_of_a_group_stop_without_forwarding(cluster):
    nodes = cluster.add_group("east", 2, LONG_LEASE, "--topic=t")
    expect_route(nodes, east=nodes[0])
    assert Remote(nodes[0]).send(b"tea").code == OK
    nodes[1].stop()
    wait_until(lambda: route(nodes[0]) == {"east": [nodes[0].port]})
    nodes[0].stop()
    assert [node for node in nodes if "forwarding until" in node.stderr] == []


def test_deliveries_and_transactions_move_with_the_leadership(cluster):
    first, *others = cluster.add_group("east", 3, LONG_LEASE, "--topic=t,queues=1")
    stub = Stub(first)
    for body in b"finished", b"running":
        stub.send(body)
    prepared = stub.send(b"prepared", message_type=pb.TRANSACTION)
    finished, running = (stub.receive(count=1)[0].system_properties.receipt_handle for _ in "ab")
    assert stub.ack(finished) == pb.OK
    cluster.remove(first)

    second = wait_for_leader(others)
    expect_route(others, east=second)
    (follower,) = (node for node in others if node is not second)
    wait_until(lambda: route(follower) == {"east": [second.port, follower.port]})
    stub = connect_to_leader(follower)
    assert stub.set_invisible(finished, 0) == pb.INVALID_RECEIPT_HANDLE
    assert stub.ack(running) == pb.OK
    assert stub.decide(prepared, pb.COMMIT) == pb.OK
    assert bodies(stub.receive(invisible=0.1)) == [b"prepared"]

    # `second` leads twice, and must not remember its deliveries.
    first.restart()
    for node in first, second:
        wait_for_leader([first, *others])
        spanlog("replication", "promote", "--root", node.root)
        expect_route([first, *others], east=node)
        stub = connect_to_leader(node)
        if node is first:
            (again,) = stub.receive()
            assert stub.ack(again.system_properties.receipt_handle) == pb.OK
    stub.send(b"last")
    assert bodies(stub.receive()) == [b"last"]


def connect_to_leader(node):
    """Returns a connection to `node` on which the leader answers."""

    def connect():
        stub = Stub(node)
        with suppress(grpc.RpcError):
            return stub.try_send(b"probe", topic="other").status.code == pb.OK and stub

    return wait_until(connect)


def test_broker_without_a_leader_answers_routes_and_refuses_the_rest(cluster):
    leader, follower = cluster.add_group("east", 2, LONG_LEASE)
    west, _ = cluster.add_group("west", 2, LONG_LEASE)
    cluster.remove(leader)
    expect_route([follower, west], east=follower, west=west)
    assert Stub(follower).try_send(b"tea").status.code == pb.HA_NOT_AVAILABLE
    update_topic(west, 2)
    expect_queues([west], east=(2, 2, 6), west=(2, 2, 6))
    cluster.remove(follower)
    expect_route([west], west=west)
    expect_queues([west], east=(2, 2, 4), west=(2, 2, 6))


def acknowledged_in(node):
    lines = spanlog("cursors", "list", "--json", "--root", node.root).splitlines()
    return [row["acknowledged"] for line in lines for row in json.loads(line)["queues"]]


def test_a_broker_without_a_leader_answers_with_its_copy_of_an_offset(cluster):
    """Java 4 and C++ would take a refusal to mean that their group is new."""
    leader, follower = cluster.add_group("east", 2, LONG_LEASE)
    remote = Remote(leader)
    for body in b"first", b"second":
        assert remote.send(body).code == OK
    assert remote.call(COMMIT, **queue(commitOffset=1)).code == OK
    assert remote.offset() == 1
    wait_until(lambda: acknowledged_in(follower) == [1])
    cluster.remove(leader)
    expect_route([follower], east=follower)
    remote = Remote(follower)
    assert remote.offset() == 1
    assert remote.call(QUERY_OFFSET, **queue(group="unknown")).code not in (OK, NOT_FOUND)


def test_client_without_lists_keeps_its_address_while_there_is_one_group(cluster):
    east, follower = cluster.add_group("east", 2, LONG_LEASE)
    expect_route([follower], east=east)
    assert route(follower, "PYTHON") == {"east": [follower.port]}
    # A load balancer might now lead to either group.
    west, _ = cluster.add_group("west", 2, LONG_LEASE)
    expect_route([follower], east=east, west=west)
    assert route(follower, "PYTHON") == {"east": [east.port], "west": [west.port]}


def test_topic_spans_two_groups(cluster, language):
    options = LONG_LEASE, "--consumer-group=billing,fifo"
    east, follower = cluster.add_group("east", 2, *options)
    expect_route([follower], east=east)
    clients = cluster.driver(language, follower)
    clients.producer().send("before")
    west, _ = cluster.add_group("west", 2, *options, "--topic=orders,queues=3")
    expect_route(cluster.nodes, east=east, west=west)

    # These producers get routes with different numbers of queues.
    producers = clients.producer(), cluster.driver(language, west).producer()
    keys = [f"key{number}" for number in range(8)]
    for step, producer in enumerate(producers):
        for key in keys:
            producer.send(f"{key} {step}", group=key)
    transactions = [f"transaction{number}" for number in range(4)]
    for body in transactions:
        producers[0].commit(producers[0].prepare(body))
    expected = sorted(["before", *transactions, *(f"{key} {n}" for key in keys for n in (0, 1))])
    for consumer in clients.push(), clients.simple(group="audit"):
        assert sorted(message.body for message in consumer.consume(len(expected))) == expected
    wait_until(lambda: sorted((east.stored() + west.stored()).elements()) == expected)
    for part in east.stored(), west.stored():
        assert {True, False} == {f"{key} 0" in part for key in keys}
        assert all((f"{key} 0" in part) == (f"{key} 1" in part) for key in keys)


def queues(node, topic="t"):
    """Returns the read queues, write queues and permission of each group in a classic route."""
    response = Remote(node).call(ROUTE, topic=topic)
    rows = json.loads(response.body)["queueDatas"] if response.code == OK else []
    fields = "readQueueNums", "writeQueueNums", "perm"
    return {row["brokerName"]: tuple(row[name] for name in fields) for row in rows}


def expect_queues(nodes, topic="t", **expected):
    for node in nodes:
        wait_until(lambda n=node: queues(n, topic) == expected, lambda n=node: queues(n, topic))


def update_topic(node, count, topic="t", permission=6):
    fields = {"readQueueNums": count, "writeQueueNums": count, "perm": permission}
    assert Remote(node).call(UPDATE_TOPIC, topic=topic, **fields).code == OK


def test_all_brokers_give_the_queues_that_each_group_has(cluster):
    east, _ = cluster.add_group("east", 2, LONG_LEASE)
    assert Remote(east).send(b"tea", defaultTopicQueueNums=4).code == OK
    west, _ = cluster.add_group("west", 2, LONG_LEASE)
    expect_queues(cluster.nodes, east=(4, 4, 6), west=(4, 4, 6))
    # The new group takes what the route has promised, whatever the producer asks for.
    assert Remote(west).send(b"cake", queueId=3, defaultTopicQueueNums=1).code == OK
    update_topic(east, 6)
    update_topic(west, 2)
    expect_queues(cluster.nodes, east=(6, 6, 6), west=(4, 2, 6))

    cluster.etcd.ctl("del", "--prefix", "/spanlog/west/topics/")
    wait_until(lambda: cluster.etcd.ctl("get", "/spanlog/west/topics/t"))
    # A consumer in between does not bring the topic back.
    assert Remote(east).call(DELETE_TOPIC, topic="t").code == OK
    assert classic_bodies(Remote(east).pull()) == []
    assert Remote(west).call(DELETE_TOPIC, topic="t").code == OK
    expect_queues(cluster.nodes)


def test_an_added_group_keeps_no_permission_of_another(cluster):
    east, west = (cluster.add_group(name, 2, LONG_LEASE)[0] for name in ("east", "west"))
    update_topic(east, 2, permission=4)
    expect_queues([west], east=(2, 2, 4), west=(2, 2, 4))
    assert Remote(west).send(b"refused").code == NO_PERMISSION
    update_topic(east, 2, permission=2)
    expect_queues([west], east=(2, 2, 2), west=(2, 2, 2))
    assert Remote(west).send(b"tea").code == OK
    assert classic_bodies(Remote(west).pull()) == [b"tea"]


def wait_for_consumer(cluster, group, key):
    wait_until(lambda: cluster.etcd.ctl("get", f"/spanlog/{group}/used_by/{key}"))


def test_a_consumer_that_comes_late_to_an_added_group_skips_nothing(cluster):
    options = LONG_LEASE, "--min-followers=0", "--segment-size=64MiB", "--topic=t,queues=1"
    east, west = (cluster.add_group(name, 1, *options)[0] for name in ("east", "west"))
    remote = Remote(west)
    assert remote.send(b"before").code == OK
    settings = dict.fromkeys(["last", "pull", "new"], "LAST_OFFSET") | {"first": "FIRST_OFFSET"}
    # Store times have milliseconds.
    time.sleep(0.01)
    for group in "last", "pull", "first", "silent":
        assert Remote(east).offset(group=group) == 0
        wait_for_consumer(cluster, "east", f"t@{group}")
    assert remote.send(b"after").code == OK
    # A queue counts as old after this much.
    for _ in range(257):
        assert remote.send(bytes(4 << 20), topic="bulk").code == OK
    groups = [
        {
            "groupName": name,
            "consumeType": "CONSUME_ACTIVELY" if name == "pull" else "CONSUME_PASSIVELY",
            "consumeFromWhere": f"CONSUME_FROM_{setting}",
        }
        for name, setting in settings.items()
    ]
    assert remote.call(HEARTBEAT, {"clientID": "worker", "consumerDataSet": groups}).code == OK
    offsets = {group: remote.offset(group=group) for group in [*settings, "silent"]}
    # Without an offset, a consumer follows its own setting.
    assert offsets == {"last": 1, "first": None, "new": None, "pull": 0, "silent": 0}


@pytest.mark.parametrize("history", ["added", "running", "down", "without etcd's data"])
def test_a_consumer_that_began_at_the_end_gets_all_later_messages_of_a_group(cluster, history):
    """`history` is what happens to that group before the consumer reaches it."""
    options = LONG_LEASE, "--min-followers=0", "--consumer-group=g,from-end"
    options += ("--consumer-group=new,from-end",)
    (east,) = cluster.add_group("east", 1, *options, "--topic=t,queues=1")
    if history in ("running", "down"):
        (west,) = cluster.add_group("west", 1, *options, "--topic=t,queues=1")
        connect_to_leader(west).send(b"before")
    if history == "down":
        cluster.remove(west)
    time.sleep(0.01)
    assert Stub(east).try_receive() == (pb.MESSAGE_NOT_FOUND, [])
    wait_for_consumer(cluster, "east", "t@g")
    if history == "down":
        west.restart()
        wait_for_leader([west])
    elif history != "running":
        (west,) = cluster.add_group("west", 1, *options)
    stub = connect_to_leader(west)
    stub.send(b"after")
    if history == "without etcd's data":
        # This closes the subscription, so the leader forgets when it began.
        update_topic(east, 1)
        cluster.etcd.ctl("del", "--prefix", "/spanlog/east/used_by/")
        wait_for_consumer(cluster, "east", "t@g")
    # A broker learns of the keys in the order in which they were written.
    update_topic(east, 3, "later")
    expect_queues([west], "later", east=(3, 3, 6), west=(3, 3, 6))
    assert stub.try_receive(group="new") == (pb.MESSAGE_NOT_FOUND, [])
    assert bodies(stub.try_receive()[1]) == [b"after"]


def test_a_deleted_cursor_is_no_longer_published(cluster):
    (east,) = cluster.add_group("east", 1, LONG_LEASE, "--min-followers=0", "--topic=t")
    assert Remote(east).offset() == 0
    wait_for_consumer(cluster, "east", "t@g")
    assert Remote(east).call(DELETE_TOPIC, topic="t").code == OK
    wait_until(lambda: not cluster.etcd.ctl("get", "--prefix", "/spanlog/east/used_by/"))


def test_a_topic_with_the_name_of_a_group_gets_the_queues_of_its_route(cluster):
    east, _ = cluster.add_group("east", 2, LONG_LEASE)
    expect_queues([east], "east", east=(8, 8, 6))
    assert Remote(east).send(b"tea", topic="east", queueId=7, defaultTopicQueueNums=4).code == OK


def test_without_auto_creation_a_route_has_only_the_groups_of_its_topic(cluster):
    east, _ = cluster.add_group("east", 2, LONG_LEASE, "--no-auto-create", "--topic=t,queues=3")
    west, _ = cluster.add_group("west", 2, LONG_LEASE, "--no-auto-create")
    expect_queues(cluster.nodes, east=(3, 3, 6))
    wait_until(lambda: list(route(west)) == ["east"])
    assert Remote(west).send(b"tea").code == NO_TOPIC
    assert "east" in queues(west, "%RETRY%billing")


def test_a_new_broker_reads_more_topics_than_one_request_of_etcd_has(cluster):
    names = [f"topic-{number:04}" for number in range(1100)]
    options = [f"--topic={name},queues=3" for name in names]
    cluster.add_group("east", 1, LONG_LEASE, "--min-followers=0", *options)
    wait_until(lambda: cluster.etcd.ctl("get", f"/spanlog/east/topics/{names[-1]}"))
    west = cluster.add_group("west", 1, LONG_LEASE, "--min-followers=0")
    expect_queues(west, names[-1], east=(3, 3, 6), west=(3, 3, 6))


@pytest.mark.parametrize("client", ["classic-5", "java"])
def test_a_group_is_added_emptied_and_removed_while_clients_run(cluster, client):
    """Each change takes 30 seconds, until the clients have new routes."""
    east, follower = cluster.add_group("east", 2, LONG_LEASE, "--topic=orders,queues=2")
    expect_route([follower], east=east)
    producer, consumer = (
        cluster.driver(client, east).producer(),
        cluster.driver(client, east).push(),
    )
    sent, received = [], set()

    def exchange():
        """Sends a message to each queue, and returns true if the new group has got one."""
        bodies = [str(len(sent) + number) for number in range(4)]
        for body in bodies:
            producer.send(body)
        sent.extend(bodies)
        while messages := consumer.receive():
            consumer.ack(messages[0])
            received.add(messages[0].body)
        return not west.stored().keys().isdisjoint(bodies)

    west, other = cluster.add_group("west", 2, LONG_LEASE)
    wait_until(exchange)
    cluster.etcd.ctl("put", "/spanlog/west/draining", "true")
    expect_queues(cluster.nodes, "orders", east=(2, 2, 6), west=(2, 2, 4))
    wait_until(lambda: not exchange())
    wait_until(lambda: not exchange() and west.stored().keys() <= received)
    for node in other, west:
        node.process.terminate()
        node.stop()
    cluster.etcd.ctl("del", "--prefix", "/spanlog/west/")
    expect_queues([east, follower], "orders", east=(2, 2, 6))
    assert not exchange()
    while not received >= set(sent):
        received.add(consumer.consume(1)[0].body)


def test_recall_at_another_group_is_refused(cluster):
    east, west = (Stub(cluster.add_group(name, 2, LONG_LEASE)[0]) for name in ("east", "west"))
    due = {"seconds": int(time.time()) + 3600}
    sent = east.send(b"tea", message_type=pb.DELAY, delivery_timestamp=due)
    request = {"topic": {"name": "t"}, "recall_handle": sent.recall_handle}
    assert "east" in west.call("RecallMessage", **request).status.message
    assert east.call("RecallMessage", **request).message_id == sent.message_id


def masters(name_server):
    """Returns the port of the master of each broker name."""
    header = json.dumps({"code": 106, "version": 401}).encode()
    host, port = name_server.split(":")
    with socket.create_connection((host, port), HANG_TIMEOUT) as connection:
        connection.sendall(struct.pack(">ii", 4 + len(header), len(header)) + header)
        stream = connection.makefile("rb")
        frame_len, header_len = struct.unpack(">ii", stream.read(8))
        body = stream.read(frame_len - 4)[header_len:].decode()
    # RocketMQ does not quote keys that are numbers.
    table = json.loads(re.sub(r"([{,])(\d+):", r'\1"\2":', body))["brokerAddrTable"]
    return {name: int(row["brokerAddrs"]["0"].split(":")[1]) for name, row in table.items()}


def test_name_server_knows_the_leader_of_each_group(cluster, tmp_path):
    create = runpy.run_path(CLUSTER_TESTS / "rocketmq.py")["NameServer"]
    names = cluster.stack.enter_context(closing(create("5.5.0", tmp_path / "names"))).start()
    options = LONG_LEASE, f"--name-server={names.address}"
    east, *others = cluster.add_group("east", 3, *options)
    west, _ = cluster.add_group("west", 2, *options)

    def expect(**leaders):
        expected = {name: leader.peer_port - 1 for name, leader in leaders.items()}
        wait_until(lambda: masters(names.address) == expected, lambda: masters(names.address))

    expect(east=east, west=west)
    cluster.remove(east)
    expect(east=wait_for_leader(others), west=west)
