"""Delivery, filters, order, retries and leases, with the official clients."""

import os
import subprocess
import time

from clients import HOUR, LANGUAGES, PUSH_LEASE, reconnecting
from jvm import HERE
from server import wait_until


def test_messages_arrive_unchanged_in_every_language(server, start_driver):
    server.start()
    drivers = {language: start_driver(language) for language in LANGUAGES}
    properties = {"city": "Z\u00fcrich", "price": "12"}
    sent = {}
    for driver in drivers.values():
        producer = driver.producer()
        for body in ("tea \u8336", "large" * 200_000):
            sent[producer.send(body, tag="paid", key="order-1", properties=properties).id] = body
    for name, driver in drivers.items():
        for consumer in driver.simple(group=f"{name}-1"), driver.push(group=f"{name}-2"):
            for message in (messages := consumer.consume(len(sent))):
                assert (message.topic, message.tag, message.keys) == ("orders", "paid", ["order-1"])
                assert (message.properties, message.attempt) == (properties, 1)
            assert {message.id: message.body for message in messages} == sent


def test_the_node_client_sends_and_receives(server, tmp_path):
    server.start()
    command = ["node", HERE / "round_trip.mjs", server.address, "one", "two", "three"]
    environment = os.environ | {"HOME": str(tmp_path), "no_grpc_proxy": "127.0.0.1"}
    received = subprocess.check_output(command, env=environment, text=True)
    assert sorted(received.split()) == ["one", "three", "two"]


def test_tags_and_sql_select_messages(server, clients):
    server.start()
    producer = clients.producer()
    producer.send("untagged")
    # "Aa" and "BB" have the same hash code.
    for price, tag in enumerate(["Aa", "BB", "paid", "shipped"]):
        producer.send(tag, tag=tag, properties={"price": str(price)})
    condition = "price > 0 AND TAGS <> 'paid'"
    for number, subscribe in enumerate([clients.simple, clients.push]):
        subscribe(group=f"tags-{number}", tags="Aa || paid").expect("Aa", "paid")
        subscribe(group=f"sql-{number}", sql=condition).expect("BB", "shipped")


def test_two_fifo_consumers_keep_the_order_despite_failures(server, clients, subscribe):
    server.start("--topic", "orders,queues=2", "--consumer-group", "billing,fifo,retry-delay=100ms")
    consumers = [subscribe(), subscribe()]
    producer = clients.producer()
    remaining = {group: [f"{group}{number}" for number in range(4)] for group in "abc"}
    for bodies in zip(*remaining.values(), strict=True):
        for body in bodies:
            producer.send(body, group=body[0])
    failures = ["a0", "b2", "b2", "c1"]
    while any(remaining.values()):
        consumers.reverse()
        held = [(consumer, message) for consumer in consumers for message in consumer.receive(1)]
        assert len({message.group for _, message in held}) == len(held)
        for consumer, message in held:
            assert message.body == remaining[message.group][0]
            if message.body in failures:
                failures.remove(message.body)
                consumer.fail(message)
            else:
                remaining[message.group].pop(0)
                consumer.ack(message)


def test_a_fifo_message_blocks_its_successor_across_a_kill(server, clients):
    server.start("--consumer-group", "billing,fifo")
    producer, first = clients.producer(), clients.simple()
    producer.send("placed", group="customer")
    held = first.one()
    producer.send("paid", group="customer")
    server.restart()
    reconnecting(producer.send, "shipped", group="customer")
    second = clients.simple()
    second.expect_nothing(2)
    reconnecting(first.ack, held)
    assert [message.body for message in second.consume(2)] == ["paid", "shipped"]


def test_failed_messages_are_retried_and_then_become_dead_letters(server, clients, subscribe):
    server.start("--consumer-group", "billing,max-attempts=3,retry-delay=1s")
    producer, consumer = clients.producer(), subscribe()
    receipt = producer.send("poison", tag="paid", key="order-1")
    producer.send("transient")
    attempts, due = {"poison": [], "transient": []}, {}
    for message in consumer.each(6):
        assert time.time() >= due.get(message.body, 0)
        due[message.body] = time.time() + 0.99
        attempts[message.body].append(message.attempt)
        succeeds = (message.body, message.attempt) == ("transient", 3)
        (consumer.ack if succeeds else consumer.fail)(message)
    assert attempts == {"poison": [1, 2, 3], "transient": [1, 2, 3]}
    operator = clients.simple("%DLQ%billing", "operator")
    # A poll of the group moves the message.
    [dead] = wait_until(lambda: consumer.expect_nothing() or operator.receive())
    assert (dead.id, dead.body, dead.tag, dead.keys) == (receipt.id, "poison", "paid", ["order-1"])
    operator.expect_nothing()


def test_a_fifo_dead_letter_unblocks_its_successor(server, clients):
    server.start("--consumer-group", "billing,fifo,max-attempts=2,retry-delay=100ms")
    producer, consumer = clients.producer(), clients.push()
    producer.send("poison", group="customer")
    for message in consumer.each(2):
        assert message.body == "poison"
        consumer.fail(message)
    producer.send("next", group="customer")
    consumer.expect("next")
    clients.simple("%DLQ%billing", "operator").expect("poison")


def test_leases_and_renewals_survive_a_kill(server, clients):
    server.start()
    producer, consumer = clients.producer(), clients.simple()
    for body in ("acked", "renewed", "expires"):
        producer.send(body)
    held = {message.body: message for message in consumer.each(3)}
    consumer.renew(held["acked"], 30)
    consumer.ack(held["acked"])
    consumer.renew(held["renewed"], 30)
    consumer.renew(held["renewed"], HOUR)
    consumer.renew(held["expires"], 30)
    server.restart()
    expired = reconnecting(consumer.one)
    assert (expired.body, expired.attempt) == ("expires", 2)
    consumer.expect_nothing(2)
    consumer.renew(held["renewed"], 1)
    consumer.expect("renewed")


def test_a_push_lease_lasts_as_long_as_its_listener(server, clients, start_driver):
    server.start()
    clients.producer().send("slow")
    consumer = clients.push()
    consumer.one()
    rival = start_driver("python").simple()
    rival.expect_nothing(PUSH_LEASE + 5)
    consumer.expect_nothing()
    clients.kill()
    assert rival.one().attempt == 2


def test_push_leases_are_renewed_for_a_consumer_that_outlived_a_kill(server, clients):
    server.start()
    producer, consumer = clients.producer(), clients.push()
    consumer.expect_nothing(3)
    server.restart()
    reconnecting(producer.send, "slow")
    consumer.one()
    consumer.expect_nothing(PUSH_LEASE + 5)
