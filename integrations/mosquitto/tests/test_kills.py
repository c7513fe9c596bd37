"""What clients find after `kill -9`."""

import copy
import os
import random
import signal
import socket
import threading

import pytest
from broker import wait_for
from client import NEVER, V3, V5, Client, create_session, drain, properties, retained
from paho.mqtt.packettypes import PacketTypes

VERSIONS = pytest.mark.parametrize("version", [V3, V5], ids=["3.1.1", "5"])
ROUNDS = int(os.environ.get("SPANLOG_ROUNDS", "1"))


def publish_until_killed(broker, publish):
    """Calls `publish` with 0, 1 and so on. Returns how many calls succeeded before a kill."""
    killer = threading.Timer(random.uniform(0, 0.2), broker.process.kill)
    count = 0
    while publish(count):
        count += 1
        if count == 20:
            killer.start()
    assert count >= 20
    broker.crash_and_restart()
    return count


@VERSIONS
@pytest.mark.parametrize("qos", [1, 2])
def test_each_session_gets_every_acknowledged_message_once_and_in_order(broker, version, qos):
    # The log is reclaimed all the time, and the first message is copied again and again.
    broker.start("plugin_opt_segment_size 64KiB")
    create_session(broker, "absent", "rare", version)
    assert Client(broker).publish("rare", "first")
    names = ["a", "b", "c"]
    for name in names:
        create_session(broker, name, "jobs/#", version)
    for _ in range(6 * ROUNDS):
        publisher = Client(broker, version=version)

        def send(number, publisher=publisher):
            return publisher.publish("jobs/1", f"{number:900}", qos)

        count = publish_until_killed(broker, send)
        for name in names:
            numbers = [int(payload) for payload in drain(broker, name, version)]
            assert numbers in (list(range(count)), list(range(count + 1)))
    assert drain(broker, "absent", version) == [b"first"]
    broker.stop()
    broker.spanlog("verify")


def test_a_retained_message_is_replaced_atomically(broker):
    broker.start("plugin_opt_segment_size 64KiB")
    for _ in range(10 * ROUNDS):
        publisher = Client(broker)

        def send(number, publisher=publisher):
            return publisher.publish(f"lamp/{number % 20}", f"{number:900}", retain=True)

        count = publish_until_killed(broker, send)
        numbers = sorted(int(payload) for payload in retained(broker).values())
        assert numbers in (list(range(count - 20, count)), list(range(count - 19, count + 1)))


def test_a_message_of_qos_2_is_queued_once_if_its_release_was_interrupted(broker):
    broker.start()
    create_session(broker, "worker", "jobs")
    publisher = Client(broker, "publisher", expiry=NEVER)
    publisher.paho.publish("jobs", "job", 2)
    publisher.paho.loop_write()

    def incoming():
        return [key for key in broker.table() if key.startswith("c\tpublisher\ti")]

    wait_for(incoming)
    broker.kill()
    # As if the broker had queued the message, and not yet removed it from its publisher.
    key = incoming()[0].replace("publisher\ti", "worker\to")
    broker.spanlog("state", "set", key, "\x01\x01\x01\x02\x01")

    broker.start()
    assert drain(broker, "worker") == []
    publisher.paho.reconnect()
    assert publisher.run_until(lambda: publisher.answers)
    assert drain(broker, "worker") == [b"job"]


@VERSIONS
def test_what_was_removed_stays_removed(broker, version):
    broker.start()
    session = Client(broker, "session", version, NEVER)
    session.subscribe("kept")
    session.subscribe("left")
    session.unsubscribe("left")
    session.disconnect()
    create_session(broker, "cleaned", "kept", version)
    publisher = Client(broker, version=version)
    for topic, payload in [("kept", "old"), ("lamp", "on"), ("lamp", "")]:
        assert publisher.publish(topic, payload, retain=topic == "lamp")
    assert drain(broker, "session", version) == [b"old"]
    Client(broker, "cleaned", version).disconnect()
    assert publisher.publish("kept", "new")

    broker.crash_and_restart()
    assert Client(broker).publish("left", "unwanted")
    assert drain(broker, "session", version) == [b"new"]
    assert not Client(broker, "cleaned", version, NEVER).had_session
    assert retained(broker) == {}


def test_properties_and_the_order_survive_several_restarts(broker):
    broker.start()
    session = Client(broker, "session", expiry=NEVER)
    session.subscribe(
        "jobs", properties=properties(PacketTypes.SUBSCRIBE, SubscriptionIdentifier=7)
    )
    session.disconnect()
    sent = properties(
        PayloadFormatIndicator=1,
        ContentType="text/plain",
        ResponseTopic="answers",
        CorrelationData=b"\0\1",
        UserProperty=[("a", "1"), ("a", ""), ("", "")],
        MessageExpiryInterval=100_000,
    )
    for payload in ["1", "", "3"]:
        assert Client(broker).publish("jobs", payload, properties=sent)
        broker.crash_and_restart()

    messages = Client(broker, "session", expiry=NEVER).receive_all()
    assert [message.payload for message in messages] == [b"1", b"", b"3"]
    for message in messages:
        found = message.properties.json()
        assert 0 < found["MessageExpiryInterval"] <= 100_000
        expected = {"SubscriptionIdentifier": [7], "MessageExpiryInterval": 100_000}
        assert found | {"MessageExpiryInterval": 100_000} == sent.json() | expected


def test_long_names_that_differ_only_at_the_end_stay_apart(broker):
    broker.start()
    names = ["é" * 30_000 + end for end in "ab"]
    for name in names:
        create_session(broker, name, name)
        assert Client(broker).publish(name, name[-1], retain=True)
    broker.crash_and_restart()
    assert [drain(broker, name) for name in names] == [[b"a"], [b"b"]]
    assert retained(broker) == {name: name[-1].encode() for name in names}


@VERSIONS
@pytest.mark.parametrize("expiry", [0, NEVER])
@pytest.mark.parametrize("end", ["kill", "stop"])
def test_the_will_of_a_connected_client_is_published_once(broker, version, expiry, end):
    broker.start()
    create_session(broker, "watcher", "wills")
    will = {"topic": "wills", "qos": 1}
    Client(broker, "polite", version, expiry, will | {"payload": "polite"}).disconnect()
    Client(broker, "rude", version, expiry, will | {"payload": "rude"}).paho.socket().close()
    wait_for(lambda: "Client rude" in broker.log())
    assert drain(broker, "watcher") == [b"rude"]
    connected = Client(broker, "sensor", version, expiry, will | {"payload": "gone"})
    # Mosquitto announces a will after it has accepted the client.
    connected.subscribe("commands")
    getattr(broker, end)()
    broker.start()
    assert drain(broker, "watcher") == [b"gone"]
    broker.crash_and_restart()
    assert drain(broker, "watcher") == []


@pytest.mark.parametrize("earlier", ["offline", "connected", "restored"])
def test_the_will_of_a_resumed_session_is_published(broker, earlier):
    broker.start()
    create_session(broker, "watcher", "wills")
    will = {"topic": "wills", "qos": 1}
    first = Client(broker, "sensor", expiry=100_000)
    first.subscribe("commands")
    if earlier != "connected":
        first.disconnect()
    if earlier == "restored":
        broker.crash_and_restart()
    for payload in ["old", "new"]:
        sensor = Client(broker, "sensor", V3, NEVER, will | {"payload": payload})
        assert sensor.had_session
        sensor.unsubscribe("nothing")
    broker.crash_and_restart()
    assert drain(broker, "watcher") == [b"new"]
    assert Client(broker).publish("commands", "wake")
    assert drain(broker, "sensor", V3) == [b"wake"]


@pytest.mark.parametrize("after", [b"", b"\xe0\0"], ids=["takeover", "disconnect"])
def test_a_session_without_a_will_survives_simultaneous_connections(broker, after):
    broker.start()
    create_session(broker, "v", "jobs", V3)
    assert Client(broker).publish("jobs", "job")
    connections = [socket.create_connection((broker.host, broker.port)) for _ in range(5)]
    Client(broker).disconnect()
    # So that one iteration of the event loop gets them all.
    broker.process.send_signal(signal.SIGSTOP)
    for connection in connections:
        connection.sendall(b"\x10\x0d\0\4MQTT\4\0\0\0\0\1v" + after)
    broker.process.send_signal(signal.SIGCONT)
    for connection in connections:
        assert connection.recv(4, socket.MSG_WAITALL) == b"\x20\2\1\0"
    broker.crash_and_restart()
    assert drain(broker, "v", V3) == [b"job"]


@pytest.mark.parametrize("has_passwords", [False, True])
def test_the_plugin_admits_no_client(broker, tmp_path, has_passwords):
    (tmp_path / "passwords").touch()
    passwords = [f"password_file {tmp_path}/passwords"] * has_passwords
    broker.start("allow_anonymous false", *passwords)
    for login in [b"\x0d\0\4MQTT\4\2\0\0\0\1v", b"\x13\0\4MQTT\4\xc2\0\0\0\1v\0\1u\0\1p"]:
        with socket.create_connection((broker.host, broker.port)) as stranger:
            stranger.sendall(b"\x10" + login)
            assert stranger.makefile("rb").read() == b"\x20\2\0\5"


def test_a_delayed_will_is_published_unless_its_client_returns(broker):
    broker.start()
    create_session(broker, "watcher", "wills")
    clients = []
    for name, seconds in [("returns", 100_000), ("stays away", 1)]:
        delay = properties(PacketTypes.WILLMESSAGE, WillDelayInterval=seconds)
        will = {"topic": "wills", "qos": 1, "payload": name, "properties": delay}
        clients.append(Client(broker, name, expiry=NEVER, will=will))
        clients[-1].subscribe("commands")
    broker.crash_and_restart()
    watcher = Client(broker, "watcher", expiry=NEVER)
    assert watcher.receive(1)[0].payload == b"stays away"

    Client(broker, "returns", expiry=NEVER).subscribe("commands")
    assert "w\treturns" not in broker.table()


def test_a_resumed_session_does_not_expire_by_its_earlier_disconnection(broker):
    broker.start()
    sensor = Client(broker, "sensor", expiry=100_000)
    sensor.subscribe("commands")
    connected = broker.table()["c\tsensor"]
    sensor.disconnect()
    wait_for(lambda: broker.table()["c\tsensor"] != connected)
    sensor = Client(broker, "sensor", expiry=100_000)
    sensor.subscribe("commands")
    assert broker.table()["c\tsensor"] == connected


@pytest.mark.parametrize("expiry", [0, NEVER])
def test_a_restored_will_needs_the_permission_to_publish(broker, tmp_path, expiry):
    (tmp_path / "acl").write_text("topic read #\ntopic $end/#\ntopic open/#\n")
    broker.start(f"acl_file {tmp_path}/acl")
    clients = []
    for topic in ["open/door", "locked/door"]:
        will = {"topic": topic, "qos": 1, "payload": "gone", "retain": True}
        clients.append(Client(broker, topic, expiry=expiry, will=will))
        clients[-1].subscribe("commands")
    broker.crash_and_restart()
    assert retained(broker) == {"open/door": b"gone"}


def test_a_failed_login_does_not_delete_the_will_of_another_client(broker, tmp_path):
    (tmp_path / "passwords").touch()
    broker.start(f"password_file {tmp_path}/passwords")
    create_session(broker, "watcher", "wills")
    victim = Client(broker, "v", will={"topic": "wills", "qos": 1, "payload": "gone"})
    victim.subscribe("commands")
    with socket.create_connection((broker.host, broker.port)) as stranger:
        # CONNECT of the client v, with the user u and the password p.
        stranger.sendall(b"\x10\x13\0\4MQTT\4\xc2\0\0\0\1v\0\1u\0\1p")
        assert stranger.makefile("rb").read() == b"\x20\2\0\5"
    victim.subscribe("more")
    broker.crash_and_restart()
    assert drain(broker, "watcher") == [b"gone"]


def test_a_session_that_was_resumed_without_an_expiry_does_not_keep_the_old_one(broker):
    broker.start()
    create_session(broker, "sensor", "commands")
    endless = broker.table()["c\tsensor"]
    Client(broker, "sensor").disconnect()
    Client(broker, "sensor", expiry=100_000).disconnect()
    create_session(broker, "sensor", "commands")
    wait_for(lambda: broker.table()["c\tsensor"] == endless)


def test_a_message_that_matches_two_subscriptions_is_restored_twice(broker):
    broker.start()
    for topic in ["jobs", "$share/workers/jobs"]:
        create_session(broker, "worker", topic)
    assert Client(broker).publish("jobs", "job")
    broker.crash_and_restart()
    assert drain(broker, "worker") == [b"job", b"job"]


def test_a_resumed_session_keeps_the_settings_of_its_listener(broker):
    guests = copy.copy(broker)
    guests.host = f"127.{int(broker.host.split('.')[1]) - 64}.{broker.host.split('.', 2)[2]}"
    broker.first_settings.append("per_listener_settings true")
    listener = f"listener {broker.port} {guests.host}"
    broker.start(listener, "allow_anonymous true", "mount_point guests/")
    Client(guests, "guest", version=V3, expiry=NEVER).disconnect()
    assert Client(guests, "guest", version=V3, expiry=NEVER).publish("lamp", "on", retain=True)
    assert retained(broker) == {"guests/lamp": b"on"}
