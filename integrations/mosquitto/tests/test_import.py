"""The import of the file of Mosquitto's own persistence."""

import re
import socket
import struct
import time
from pathlib import Path

import pytest
from broker import wait_for
from client import NEVER, V3, Client, create_session, drain, properties, retained
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.subscribeoptions import SubscribeOptions

# What Mosquitto 2.0.11 of Debian 12 has written on x86-64 after `populate`.
VERSION_2_0 = bytes.fromhex(Path(__file__).with_name("mosquitto-2.0.hex").read_text())

DECADES = 2_000_000_000

PROPERTIES = properties(
    PayloadFormatIndicator=1,
    ContentType="text/plain",
    ResponseTopic="answers",
    CorrelationData=b"\0\1",
    UserProperty=[("a", "1"), ("a", ""), ("", "")],
    MessageExpiryInterval=DECADES,
)


def connect(broker, name):
    """Returns a connection of MQTT 3.1.1 to a persistent session, which acknowledges nothing."""
    connection = socket.create_connection((broker.host, broker.port))
    connection.sendall(b"\x10\x0d\0\4MQTT\4\0\0\0\0\1" + name)
    assert connection.recv(4, socket.MSG_WAITALL)[::3] == b"\x20\0"
    return connection


def populate(broker):
    """Creates each kind of state."""
    create_session(broker, "old", "jobs/#", V3)
    create_session(broker, "w", "jobs/1", V3)
    session = Client(broker, "new", expiry=DECADES)
    session.subscribe(
        "jobs/+",
        0,
        options=SubscribeOptions(qos=1, noLocal=True, retainAsPublished=True),
        properties=properties(PacketTypes.SUBSCRIBE, SubscriptionIdentifier=300),
    )
    session.disconnect()
    Client(broker, "brief", expiry=2).disconnect()
    publisher = Client(broker)
    with connect(broker, b"w") as slow:
        assert publisher.publish("jobs/1", "in flight", properties=PROPERTIES)
        assert slow.recv(1) == b"\x32"
    assert publisher.publish("jobs/2", "", 2)
    assert publisher.publish("jobs/3", b"\0\xff", retain=True)
    assert publisher.publish("lamp", "on", retain=True, properties=PROPERTIES)
    brief = properties(MessageExpiryInterval=2)
    assert publisher.publish("jobs/4", "expired", retain=True, properties=brief)
    with connect(broker, b"p") as unreleased:
        unreleased.sendall(b"\x34\x0e\0\6jobs/5\0\7late")
        assert unreleased.recv(4, socket.MSG_WAITALL) == b"\x50\2\0\7"


def write_file(broker, action, *settings):
    """Runs Mosquitto with its own persistence instead of the plugin."""
    with_plugin = broker.persistence
    broker.persistence = [with_plugin[0], "persistence true", *settings]
    broker.start()
    action(broker)
    broker.stop()
    broker.persistence = with_plugin


def assert_properties(message, **more):
    found = message.properties.json()
    assert 0 < found["MessageExpiryInterval"] < DECADES
    assert found | {"MessageExpiryInterval": DECADES} == PROPERTIES.json() | more


@pytest.fixture
def file(broker):
    return broker.directory / "mosquitto.db"


@pytest.mark.parametrize("version", ["2.0", "2.1"])
def test_the_first_start_imports_everything_and_keeps_the_file(broker, file, version):
    if version == "2.0":
        file.write_bytes(VERSION_2_0)
    else:
        write_file(broker, populate)
        # Mosquitto counts whole seconds.
        expired = time.time() + 3
        wait_for(lambda: time.time() > expired)
    before = (file.read_bytes(), file.stat().st_mtime_ns)
    broker.start()
    broker.crash_and_restart()

    assert not Client(broker, "brief", expiry=NEVER).had_session
    assert retained(broker) == {"jobs/3": b"\0\xff", "lamp": b"on"}
    reader = Client(broker)
    reader.subscribe("lamp")
    assert_properties(reader.receive(1)[0])
    assert drain(broker, "w", V3) == [b"in flight"]
    with connect(broker, b"p") as unreleased:
        unreleased.sendall(b"\x62\2\0\7")
        assert unreleased.recv(4, socket.MSG_WAITALL) == b"\x70\2\0\7"

    session = Client(broker, "new", expiry=DECADES)
    assert session.publish("jobs/6", "its own")
    assert Client(broker).publish("jobs/7", "next", 2, retain=True)
    messages = session.receive_all()
    assert [(message.payload, message.qos, message.retain) for message in messages] == [
        (b"in flight", 1, False),
        (b"", 1, False),
        (b"\0\xff", 1, True),
        (b"late", 1, False),
        (b"next", 1, True),
    ]
    assert_properties(messages[0], SubscriptionIdentifier=[300])
    assert messages[-1].properties.SubscriptionIdentifier == [300]
    # Paho passes on a message of QoS 2 later than those of QoS 1.
    expected = [b"in flight", b"", b"\0\xff", b"late", b"its own", b"next"]
    assert sorted(drain(broker, "old", V3)) == sorted(expected)
    broker.stop()
    assert (file.read_bytes(), file.stat().st_mtime_ns) == before


def test_a_store_that_has_become_empty_imports_nothing(broker, file):
    write_file(broker, lambda broker: create_session(broker, "worker", "jobs"))
    broker.start()
    assert "restored 1 sessions" in broker.log()
    Client(broker, "worker").disconnect()
    broker.crash_and_restart()
    assert f"ignoring {file}" in broker.log()
    assert not Client(broker, "worker", expiry=NEVER).had_session


def queue(count, size):
    """Returns an action for `write_file`, and the payloads that it queues for "worker"."""
    sent = [b"%*d" % (size, number) for number in range(count)]

    def action(broker):
        create_session(broker, "worker", "jobs")
        publisher = Client(broker)
        for payload in sent:
            assert publisher.publish("jobs", payload)

    return action, sent


def test_an_interrupted_import_is_repeated_without_duplicates(broker):
    action, sent = queue(2000, 1000)
    write_file(broker, action)
    # Each change waits for the disk, so that the import takes a while.
    broker.settings = ["plugin_opt_segment_size 64KiB", "plugin_opt_durability group"]
    for _ in range(3):
        last = broker.segments()[-1:]
        broker.launch()
        wait_for(lambda last=last: broker.segments()[-3:-2] > last)
        broker.kill()
        assert "incomplete" in broker.spanlog("state", "get", "format")
    broker.start("plugin_opt_durability async")
    assert drain(broker, "worker") == sent


def test_an_import_that_does_not_fit_stops_the_start(broker, file):
    action, sent = queue(40, 400_000)
    write_file(broker, action)
    broker.settings = ["plugin_opt_segment_size 1MiB", "plugin_opt_capacity 12MiB"]
    for _ in range(3):
        assert f"cannot import {file} at offset" in broker.fail_to_start()
    # This has no room for the records of the earlier attempts.
    broker.start("plugin_opt_capacity 26MiB")
    # The store is full, so it would refuse the message with which `drain` ends.
    received = Client(broker, "worker", expiry=NEVER).receive(len(sent))
    assert [message.payload for message in received] == sent
    assert f"{len(sent)} queued" in broker.log()


def test_a_message_that_no_segment_can_hold_stops_the_start(broker):
    write_file(broker, queue(1, 600_000)[0])
    broker.settings = ["plugin_opt_segment_size 1MiB"]
    assert "raise plugin_opt_segment_size" in broker.fail_to_start()


def chunks(data):
    """Returns the type and the offset of each chunk."""
    found = []
    offset = 23
    while offset < len(data):
        kind, length = struct.unpack_from(">II", data, offset)
        found.append((kind, offset))
        offset += 8 + length
    return found


def test_a_corrupt_file_stops_the_start_until_it_is_replaced(broker, file):
    def changed(at, value):
        return VERSION_2_0[:at] + value + VERSION_2_0[at + len(value) :]

    last = dict(chunks(VERSION_2_0))
    cases = [(b"", 0), (changed(3, b"M"), 0), (changed(22, b"\7"), 0), (VERSION_2_0[:23], 23)]
    cases.append((VERSION_2_0 + bytes(8), len(VERSION_2_0)))
    for offset in last.values():
        cases.append((VERSION_2_0[: offset + 3], offset))
        cases.append((VERSION_2_0[: offset + 12], offset))
    # The size of ids, a payload's length, a message's id twice, the lengths of two names, and
    # the flags of a subscription, which would give it QoS 3.
    for kind, field in [(1, 9), (2, 16), (3, 0), (4, 0), (5, 6), (6, 14), (5, 9)]:
        cases.append((changed(last[kind] + 8 + field, b"\xff"), last[kind]))
    for data, offset in cases:
        file.write_bytes(data)
        assert f"spanlog: cannot import {file} at offset {offset}: " in broker.fail_to_start()
        assert file.read_bytes() == data

    # Nothing of the failed attempts remains.
    file.unlink()
    write_file(broker, queue(1, 1)[0])
    broker.start()
    assert "restored 1 sessions, 1 queued and 0 retained" in broker.log()
    assert drain(broker, "worker") == [b"0"]


def test_a_file_with_another_name_is_imported(broker):
    write_file(broker, queue(1, 1)[0], "persistence_file other.db")
    broker.settings = ["plugin_opt_persistence_file typo.db"]
    assert re.search("cannot import .*/typo.db.*No such file", broker.fail_to_start())
    broker.start("plugin_opt_persistence_file other.db")
    assert drain(broker, "worker") == [b"0"]


def test_the_import_needs_mosquittos_own_persistence_off(broker):
    write_file(broker, queue(1, 1)[0])
    broker.settings = ["persistence true"]
    assert 'remove "persistence true"' in broker.fail_to_start()
    broker.settings = []
    broker.start()
    assert drain(broker, "worker") == [b"0"]


def test_an_imported_session_keeps_the_permissions_of_its_user(broker, tmp_path):
    def subscribe(broker):
        with socket.create_connection((broker.host, broker.port)) as connection:
            # CONNECT of the client v with the user u, and SUBSCRIBE to #.
            connection.sendall(b"\x10\x10\0\4MQTT\4\x80\0\0\0\1v\0\1u\x82\6\0\1\0\1#\1")
            assert connection.recv(9, socket.MSG_WAITALL) == b"\x20\2\0\0\x90\3\0\1\1"

    write_file(broker, subscribe)
    (tmp_path / "acl").write_text("topic write #\nuser u\ntopic read open\n")
    broker.start(f"acl_file {tmp_path}/acl")
    for topic in ["open", "locked"]:
        assert Client(broker).publish(topic, "")
    assert sum(key.startswith("c\tv\to") for key in broker.table()) == 1
