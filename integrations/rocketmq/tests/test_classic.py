"""The classic clients for Java and Go."""

import itertools
import time
from collections import Counter

import pytest
from classic import CLASSIC_LANGUAGES, rows
from clients import ClientError
from server import wait_until
from stored import SMALL_FILES, read_back
from test_access import ACL
from test_kills import repeating

KILLS = 2
ORDERS = ("--topic", "orders,queues=4")


def drain(consumer):
    """Acknowledges the messages that have arrived, and returns their queues."""
    queues = set()
    while messages := consumer.receive():
        consumer.ack(messages[0])
        queues.add(messages[0].queue)
    return queues


def test_all_kinds_of_sends_reach_a_consumer(server, classic):
    server.start()
    producer = classic.producer()
    receipt = producer.send("tea", tag="drink", key="order-7", properties={"region": "north"})
    consumer = classic.push()
    [message] = consumer.consume(1)
    assert (message.id, message.body, message.tag) == (receipt.id, "tea", "drink")
    assert (message.key, message.properties["region"]) == ("order-7", "north")
    producer.send("one way", oneWay=True)
    batch = producer.send(None, bodies=["first", "second", "third"])
    assert len(set(batch.offsetId.split(","))) == 3
    # The clients compress bodies of more than 4 KiB.
    producer.send("large" * 10_000)
    consumer.expect("one way", "first", "second", "third", "large" * 10_000)


def test_filters_and_broadcasts_select_messages(server, classic):
    server.start(*ORDERS)
    drinks = classic.push(group="drinks", tags="tea || coffee")
    costly = classic.push(group="costly", sql="price > 10 AND TAGS <> 'coffee'")
    screens = [classic.push(group="screens", broadcast=True) for _ in range(2)]
    producer = classic.producer()

    def have_begun():
        for _ in range(4):
            producer.send("probe", tag="probe")
        return [sorted(drain(screen)) for screen in screens] == [[0, 1, 2, 3]] * 2

    # A broadcast begins at the end of a queue. The clients ask for the ends one at a time, so a
    # message from one queue says nothing about the others.
    wait_until(have_begun)
    for tag, price in [("tea", 5), ("coffee", 20), ("cake", 30)]:
        producer.send(tag, tag=tag, properties={"price": str(price)})
    drinks.expect("tea", "coffee")
    costly.expect("cake")
    for screen in screens:
        missing = {"tea", "coffee", "cake"}
        while missing:
            missing.discard(screen.consume(1)[0].body)


def test_a_group_divides_the_queues_and_continues_at_its_offsets(server, classic, start_driver):
    server.start(*ORDERS)
    first, second, producer = classic.push(), classic.push(), classic.producer()
    admin = start_driver("classic-5")

    def has_divided():
        for _ in range(4):
            producer.send("probe")
        return sorted([sorted(drain(first)), sorted(drain(second))]) == [[0, 1], [2, 3]]

    def has_committed():
        drain(first)
        drain(second)
        return "Diff Total: 0\n" in admin.mqadmin("consumerProgress -g billing")

    wait_until(has_divided)
    wait_until(has_committed)
    first.shutdown()
    second.shutdown()
    server.restart()
    classic.producer().send("later")
    classic.push().expect("later")


def test_an_ordered_consumer_holds_back_the_successors_of_a_failure(server, classic):
    server.start(*ORDERS)
    producer = classic.producer()
    for body in "abc":
        producer.send(body, shard="order-7")
    consumer = classic.push(ordered=True)
    consumer.fail(consumer.one())
    assert [message.body for message in consumer.consume(3)] == ["a", "b", "c"]


def test_a_failed_message_is_retried_and_then_dead(server, classic):
    server.start(*ORDERS, "--consumer-group", "billing,max-attempts=3,retry-delay=200ms")
    consumer = classic.push()
    sent = classic.producer().send("poison" * 1000, tag="drink", key="order-7")
    for attempt in (1, 2, 3):
        message = consumer.one()
        assert (message.topic, message.id, message.attempt) == ("orders", sent.id, attempt)
        consumer.fail(message)
    [letter] = classic.push("%DLQ%billing", "undertaker").consume(1)
    assert (letter.body, letter.tag, letter.key) == ("poison" * 1000, "drink", "order-7")
    consumer.expect_nothing()


def test_delays_and_transactions_survive_a_kill(server, classic):
    server.start(*ORDERS, "--delay-levels", "1s 4s 1h", "--transaction-check", "1s")
    producer, start = classic.producer(), time.time()
    producer.send("soon", level=2)
    producer.send("never", level=18)
    for decision in ("COMMIT", "ROLLBACK", "UNKNOWN"):
        producer.send(decision, decision=decision)
    consumer = classic.push()
    assert sorted(message.body for message in consumer.consume(2)) == ["COMMIT", "soon"]
    assert time.time() - start >= 4
    consumer.shutdown()
    server.restart()
    # The first producer still has checks from before the kill.
    successor = classic.producer()
    successor.send("again", decision="COMMIT")
    # On a busy machine, a check can overtake a decision.
    while (check := successor.one()).body != "UNKNOWN":
        successor.answer(check, "ROLLBACK" if check.body == "ROLLBACK" else "COMMIT")
    assert check.topic == "orders"
    successor.answer(check, "COMMIT")
    classic.push(group="audit").expect("COMMIT", "soon", "again", "UNKNOWN")


def test_a_pull_consumer_commits_and_a_wrong_filter_fails_at_once(server, classic_java):
    server.start(*ORDERS)
    classic_java.producer().send(None, bodies=["a", "b"])
    classic_java.pull().expect("a", "b")
    wait_until(lambda: "Diff Total: 0\n" in classic_java.mqadmin("consumerProgress -g billing"))
    with pytest.raises(ClientError, match="23"):
        classic_java.push(group="audit", sql="price >")


def test_both_protocols_share_messages_and_the_progress_of_a_group(server, start_driver):
    server.start("--topic", "orders,queues=1")
    old, new = start_driver("classic-4"), start_driver("python")
    old.producer().send("classic" * 1000, tag="old", key="k")
    message = (consumer := new.simple()).consume(1)[0]
    assert (message.body, message.tag, message.keys) == ("classic" * 1000, "old", ["k"])
    new.producer().send("grpc", tag="new")
    member = old.push()
    member.expect("grpc")
    member.shutdown()
    consumer.expect_nothing(2)


def test_access_keys_allow_only_what_the_acl_lists(server, classic, tmp_path):
    (tmp_path / "plain_acl.yml").write_text(ACL)
    group = ("--consumer-group", "billing,retry-delay=100ms")
    server.start("--acl", tmp_path / "plain_acl.yml", *ORDERS, "--topic", "prices", *group)
    keys = ["shop-key", "shop-secret"]
    for options in ({}, {"credentials": ["shop-key", "wrong-secret"]}):
        with pytest.raises(ClientError):
            classic.producer(**options).send("forged")
    with pytest.raises(ClientError):
        classic.producer("prices", credentials=keys).send("forbidden")
    classic.producer(credentials=keys).send("allowed", decision="COMMIT")
    consumer = classic.push(credentials=keys)
    consumer.fail(consumer.one())
    consumer.expect("allowed")


def test_java_connects_with_tls(server, classic_java):
    server.start()
    classic_java.producer(tls=True).send("encrypted")
    classic_java.push(tls=True).expect("encrypted")


@pytest.mark.parametrize("client", CLASSIC_LANGUAGES)
def test_kills_lose_no_message_and_no_change_of_mqadmin(server, start_driver, client):
    server.start(*SMALL_FILES)
    admin = start_driver("classic-5")
    admin.mqadmin("updateTopic -c DefaultCluster -t orders -r 3 -w 3")
    producer, consumer = start_driver(client).producer(), start_driver(client).push()
    numbers, sent, received = itertools.count(), set(), Counter()

    def send():
        body = str(next(numbers))
        producer.send(body, key=body)
        sent.add(body)
        time.sleep(0.01)

    def listen():
        for message in consumer.receive():
            received[message.body] += 1
            consumer.ack(message)

    def advance():
        goal = len(sent) + 50
        wait_until(lambda: len(received) >= goal, lambda: (len(sent), len(received)))

    with repeating(listen):
        with repeating(send):
            for _ in range(KILLS):
                advance()
                server.restart()
            advance()
        wait_until(lambda: sent <= received.keys(), lambda: sent - received.keys())
        wait_until(lambda: "Diff Total: 0\n" in admin.mqadmin("consumerProgress -g billing"))
    queues = rows(admin.mqadmin("topicStatus -t orders"), "spanlog")
    copies = read_back(server)
    assert (len(queues), sum(int(queue[3]) for queue in queues)) == (3, copies.total())
    assert sent <= copies.keys()
