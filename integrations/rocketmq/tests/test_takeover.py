"""Serves stores that JVM brokers left behind. All their leases and delays have ended by now."""

import json
import subprocess
import time

import jvm
import pytest
from clients import reconnecting
from remoting import DELETE_TOPIC, NO_TOPIC, OK, ROUTE, Remote
from server import spanlog

STATES = ("unreceived", "leased", "renewed", "retry-unreceived", "retry-leased", "retry-renewed")
UNACKNOWLEDGED = sorted(f"{state}-{number}" for state in STATES for number in range(2))

pytestmark = pytest.mark.skipif(time.time() < 1798201200, reason="the fixtures are in the future")


@pytest.fixture
def take_over(server, tmp_path, start_driver):
    """A function that serves a fixture, by default that of make_fixture.py, and returns clients."""
    conf = tmp_path / "broker.conf"

    def start(fixture=jvm.HERE / "fixture", language="python"):
        subprocess.run(["tar", "-xzf", fixture / "store.tar.gz", "-C", tmp_path], check=True)
        config = json.loads((fixture / "config.json").read_text())
        settings = {
            "storePathRootDir": server.root,
            "storePathCommitLog": ",".join(str(server.root / path) for path in config["paths"]),
            # In hours. The fixtures must not expire.
            "fileReservedTime": 500_000,
        }
        jvm.write_conf(conf, settings | config["set"])
        server.start("--conf", conf, "--transaction-check", "1s")
        return start_driver(language)

    yield start
    server.stop()
    spanlog("verify", "--conf", conf)


def test_a_group_gets_exactly_its_unacknowledged_messages(server, take_over, language):
    consumer = take_over(language=language).simple()
    consumer.expect(*UNACKNOWLEDGED)
    server.restart()
    reconnecting(consumer.expect_nothing, 2)


def test_kills_neither_repeat_nor_undo_the_takeover(server, take_over):
    clients = take_over()
    server.restart()
    consumer = clients.simple()
    consumed = {message.body for message in consumer.consume(5)}
    server.restart()
    reconnecting(consumer.expect, *(set(UNACKNOWLEDGED) - consumed))


def test_a_new_group_does_not_get_the_retries_of_another(take_over):
    states = ("early-acked", "retry-acked", "acked", "renewed-acked")
    acknowledged = [f"{state}-{number}" for state in states for number in range(2)]
    take_over().push(group="audit").expect(*UNACKNOWLEDGED, *acknowledged)


def test_a_fifo_group_resumes_in_order(take_over):
    consumer = take_over().simple("steps", "ordered")
    for body in ("leased-2", "leased-3", "unreceived-4", "unreceived-5"):
        message = consumer.one()
        assert message.body == body
        consumer.expect_nothing()
        consumer.ack(message)


def test_a_classic_group_gets_its_retries_and_compressed_messages(take_over):
    consumer = take_over(language="classic-4").push("legacy", "classic")
    consumer.expect("unreceived", "retry-unreceived", "retry-scheduled", "compressed" * 1000)


def test_a_deleted_topic_does_not_return_from_the_files_of_the_broker(server, take_over):
    take_over()
    assert Remote(server).call(DELETE_TOPIC, topic="legacy").code == OK
    server.restart()
    assert Remote(server).call(ROUTE, topic="legacy").code == NO_TOPIC


def test_delayed_messages_and_open_transactions_are_completed(take_over):
    clients = take_over()
    clients.simple("later").expect("delivered", "pending")
    consumer, producer = clients.simple("transfers"), clients.producer("transfers")
    consumer.expect("committed")
    check = producer.one()
    assert check.body == "open"
    producer.answer(check, "COMMIT")
    consumer.expect("open")


@pytest.mark.parametrize(
    ("version", "parked"), [("v49", ["later-2h"]), ("v5", ["later-2h", "timer-3"])]
)
def test_stores_of_classic_clients_are_served(take_over, version, parked):
    clients = take_over(jvm.REPOSITORY / "tests/brokers" / version)

    def keys(topic, group, count):
        consumer = clients.simple(topic, group)
        messages = consumer.consume(count)
        consumer.expect_nothing()
        assert len({message.id for message in messages}) == count
        return sorted(key for message in messages for key in message.keys)

    # Of the 36 orders, billing had consumed 20 and audit all.
    keys("Orders", "billing", 16)
    keys("Orders", "audit", 0)
    keys("Bulk", "new", 120)
    keys("Batches", "new", 8)
    assert keys("Later", "audit", len(parked)) == parked
    assert keys("Transfers", "new", 3) == ["tx-0", "tx-2", "tx-3"]
    assert keys("Photos", "new", 5) == [f"photo-{number}" for number in range(5)]
