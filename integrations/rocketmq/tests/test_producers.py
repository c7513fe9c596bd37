"""Delayed messages and transactions, with the official clients."""

import time

from clients import HOUR, reconnecting
from server import spanlog
from stored import SMALL_FILES, read_back


def test_delays_and_recalls_survive_a_kill(server, clients):
    server.start(*SMALL_FILES)
    producer, consumer = clients.producer(), clients.simple()
    now = int(time.time())
    receipts = [producer.send(f"far-{n}", key=f"far-{n}", due=now + HOUR) for n in range(3)]
    producer.recall(receipts[0])
    due = int(time.time()) + 6
    soon = producer.send("soon", tag="reminder", due=due)
    server.restart()
    reconnecting(producer.recall, receipts[1])
    message = reconnecting(consumer.one)
    assert time.time() >= due
    assert (message.id, message.body, message.tag) == (soon.id, "soon", "reminder")
    consumer.expect_nothing()
    server.stop()
    parked = spanlog("parked", "delayed", "--root", server.root, "--json").splitlines()
    assert len(parked) == 1 and "far-2" in parked[0]
    assert read_back(server) == {"soon": 1}


def test_transactions_end_before_and_after_a_kill(server, clients):
    server.start(*SMALL_FILES, "--transaction-check", "1h")
    producer, consumer = clients.producer(), clients.simple()
    transactions = [producer.prepare(str(number)) for number in range(5)]
    consumer.expect_nothing()
    producer.commit(transactions[0])
    producer.rollback(transactions[1])
    server.restart()
    reconnecting(producer.commit, transactions[2])
    producer.rollback(transactions[3])
    reconnecting(consumer.expect, "0", "2")
    assert read_back(server) == {"0": 1, "2": 1}


def test_the_checker_is_asked_until_it_decides(server, clients):
    server.start("--transaction-check", "1s")
    producer = clients.producer()
    answers = {"yes": ["COMMIT"], "no": ["ROLLBACK"], "later": ["UNKNOWN", "COMMIT"]}
    for body in answers:
        producer.prepare(body, properties={"order": body})
    while any(answers.values()):
        check = producer.one()
        assert (check.topic, check.properties["order"]) == ("orders", check.body)
        # A check may be repeated before the server has the answer.
        producer.answer(check, (answers[check.body] or ["UNKNOWN"]).pop(0))
    clients.simple().expect("yes", "later")


def test_another_producer_decides_after_both_sides_were_killed(server, clients, start_driver):
    server.start("--transaction-check", "1s")
    original = start_driver("python")
    original.producer().prepare("orphan")
    original.kill()
    server.restart()
    unrelated, successor = clients.producer("invoices"), clients.producer()
    successor.answer(successor.one(), "COMMIT")
    clients.simple().expect("orphan")
    unrelated.expect_nothing()


def test_a_java_producer_that_outlived_a_kill_is_asked(server, start_driver):
    """The Python client takes minutes to reopen the stream that carries checks."""
    server.start("--transaction-check", "1h")
    clients = start_driver("java")
    producer = clients.producer()
    producer.prepare("open")
    server.kill()
    server.start("--transaction-check", "1s")
    producer.answer(producer.one(), "COMMIT")
    clients.simple().expect("open")
