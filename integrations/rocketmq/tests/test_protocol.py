"""Calls and arguments that the tests with the official clients do not cover."""

import gzip
import time

import pytest
from protocol import Stub, bodies, message, parts, pb, queue, seconds
from server import HANG_TIMEOUT, spanlog

GROUP = {"group": {"name": "g"}, "message_queue": queue()}


@pytest.fixture
def stub(server):
    return Stub(server.start("--topic", "t,queues=1"))


def route(stub, topic):
    endpoints = {"addresses": [{"host": "localhost", "port": 1}]}
    return stub.call("QueryRoute", topic={"name": topic}, endpoints=endpoints)


def handle(message):
    return message.system_properties.receipt_handle


def test_group_is_rewound_to_a_time(server, stub):
    stub.send(b"early")
    time.sleep(1)
    stub.send(b"late")
    early, late = stub.receive()
    between = late.system_properties.store_timestamp
    offsets = [
        stub.call("QueryOffset", message_queue=queue(), query_offset_policy=how, timestamp=between)
        for how in (pb.BEGINNING, pb.TIMESTAMP, pb.END)
    ]
    assert [response.offset for response in offsets] == [0, 1, 2]
    assert [stub.ack(handle(one)) for one in (early, late)] == [pb.OK] * 2
    assert stub.call("GetOffset", **GROUP).offset == 2
    assert stub.call("UpdateOffset", offset=3, **GROUP).status.code == pb.ILLEGAL_OFFSET
    assert stub.call("UpdateOffset", offset=1, **GROUP).status.code == pb.OK
    server.restart()
    assert bodies(Stub(server).receive()) == [b"late"]


def test_pull_waits_and_filters(stub):
    fields = {"offset": 0, "batch_size": 9, "long_polling_timeout": seconds(20), **GROUP}
    waiting = stub.call("PullMessage", **fields)
    stub.send(b"tea", tag="drink")
    assert bodies(parts(waiting, "message")) == [b"tea"]
    stub.send(b"cake", tag="food")
    assert stub.call("QueryOffset", message_queue=queue(), query_offset_policy=pb.END).offset == 2
    food = list(stub.call("PullMessage", filter_expression={"expression": "food"}, **fields))
    assert (bodies(parts(food, "message")), parts(food, "next_offset")) == ([b"cake"], [2])


def test_message_keeps_its_fields(stub):
    times = {"born_timestamp": seconds(1000), "delivery_timestamp": seconds(int(time.time()) + 2)}
    fields = {"tag": "x", "keys": ["a", "b"], "message_type": pb.DELAY, **times}
    sent = stub.send(gzip.compress(b"tea"), "a%b", {"p": "1"}, body_encoding=pb.GZIP, **fields)
    [got] = stub.receive(topic="a%b")
    system = got.system_properties
    assert (got.topic.name, got.body, dict(got.user_properties)) == ("a%b", b"tea", {"p": "1"})
    assert (system.message_id, system.tag, system.keys) == (sent.message_id, "x", ["a", "b"])
    assert system.born_timestamp.seconds == 1000
    assert system.delivery_timestamp.seconds == times["delivery_timestamp"]["seconds"]


def test_message_groups_are_in_the_same_queues_as_with_rocketmq(server):
    # From Guava's Hashing.consistentHash(group.hashCode(), 100).
    queues = {"a": 29, "order-123456789": 44, "Z\u00fcrich": 0, "polygenelubricants": 58}
    stub = Stub(server.start("--topic", "t,queues=100"))
    for group, number in queues.items():
        stub.send(b"x", message_group=group)
        assert stub.receive()[0].system_properties.queue_id == number


def test_delivery_time_in_the_past_means_now(stub):
    stub.send(b"late", message_type=pb.DELAY, delivery_timestamp=seconds(1000))
    assert bodies(stub.receive()) == [b"late"]


def test_invalid_requests_get_specific_codes(stub):
    for code, fields in [
        (pb.ILLEGAL_TOPIC, {"topic": "../t"}),
        (pb.ILLEGAL_TOPIC, {"topic": "rmq_sys_wheel_timer"}),
        (pb.BAD_REQUEST, {"properties": {"a\x02REAL_TOPIC": "other"}}),
        (pb.MESSAGE_PROPERTY_CONFLICT_WITH_TYPE, {"properties": {"REAL_TOPIC": "other"}}),
        (pb.PAYLOAD_TOO_LARGE, {"properties": {"a": "x" * 40000}}),
        (pb.BAD_REQUEST, {"message_type": pb.DELAY, "delivery_timestamp": seconds(2**62)}),
        (pb.MESSAGE_CORRUPTED, {"body_encoding": pb.GZIP}),
        (pb.UNSUPPORTED, {"message_type": pb.LITE, "lite_topic": "a"}),
    ]:
        assert stub.try_send(b"x", **fields).status.code == code, fields
    nested = {"type": pb.SQL, "expression": "a" + "+1" * 2000}
    for code, fields in [
        (pb.ILLEGAL_CONSUMER_GROUP, {"group": "a/b"}),
        (pb.ILLEGAL_TOPIC, {"topic": "RMQ_SYS_TRANS_HALF_TOPIC"}),
        (pb.ILLEGAL_FILTER_EXPRESSION, {"filter_expression": nested}),
        (pb.ILLEGAL_INVISIBLE_TIME, {"invisible": 2**62}),
        (pb.MESSAGE_NOT_FOUND, {}),
    ]:
        assert stub.try_receive(**fields) == (code, [])
    assert stub.try_send(b"tea", topic="%RETRY%g").status.code == pb.ILLEGAL_TOPIC


def test_no_message_of_a_request_overtakes_a_refused_one(stub):
    messages = [message(b"1"), message(b"2", properties={"a": "x" * 40000}), message(b"3")]
    entries = stub.call("SendMessage", messages=messages).entries
    assert [entry.status.code for entry in entries] == [pb.OK] + [pb.PAYLOAD_TOO_LARGE] * 2
    assert bodies(stub.receive()) == [b"1"]


def test_handle_of_a_message_lost_in_a_power_failure_acknowledges_no_other(stub):
    stub.send(b"new")
    [got] = stub.receive()
    cursor, delivery, _, _ = handle(got).split(":")
    others = ["1:0:0", f"{delivery}:0:1", f"{delivery}:7:0", "0", f"{delivery}:0:{2**64 - 1}"]
    for other in [f"1:{delivery}:0:0", *(f"{cursor}:{rest}" for rest in others)]:
        assert stub.ack(other) == pb.INVALID_RECEIPT_HANDLE
    assert stub.call("GetOffset", **GROUP).offset == 0
    assert [stub.ack(handle(got)), stub.ack(handle(got))] == [pb.OK] * 2


def test_leases_survive_changing_invisible_times(stub):
    for number in range(20):
        stub.send(b"%d" % number)
        assert bodies(stub.receive(invisible=3600 + number)) == [b"%d" % number]


def test_lease_of_a_push_consumer_ends_with_its_connection(server, stub):
    stub.send(b"job")
    [first] = stub.receive(auto_renew=True)
    stub.channel.close()
    other = Stub(server, "other")
    [again] = other.receive(auto_renew=True)
    assert (again.body, again.system_properties.delivery_attempt) == (b"job", 2)
    assert Stub(server).set_invisible(handle(first), 0) == pb.INVALID_RECEIPT_HANDLE


def test_lease_of_a_push_consumer_ends_if_it_repeats_its_request(stub):
    stub.send(b"job")
    for _ in range(2):
        assert bodies(stub.receive(auto_renew=True, attempt_id="same")) == [b"job"]


def test_decision_can_be_repeated_but_not_reversed(stub):
    for first, reverse in [(pb.ROLLBACK, pb.COMMIT), (pb.COMMIT, pb.ROLLBACK)]:
        sent = stub.send(b"%d" % first, message_type=pb.TRANSACTION)
        steps = [pb.TRANSACTION_RESOLUTION_UNSPECIFIED, first, first, reverse]
        codes = [stub.decide(sent, resolution) for resolution in steps]
        assert codes == [pb.OK] * 3 + [pb.INVALID_TRANSACTION_ID]
    assert bodies(stub.receive()) == [b"%d" % pb.COMMIT]


def test_expired_handle_cannot_change_the_lease_of_the_next_consumer(stub):
    stub.send(b"job")
    [expired], [current] = stub.receive(invisible=0.001), stub.receive()
    assert stub.set_invisible(handle(expired), 0) == pb.INVALID_RECEIPT_HANDLE
    assert stub.ack(handle(expired)) == pb.INVALID_RECEIPT_HANDLE
    assert stub.try_receive() == (pb.MESSAGE_NOT_FOUND, [])
    assert stub.set_invisible(handle(current), 0) == pb.OK
    assert bodies(stub.receive()) == [b"job"]


def start_with_a_corrupt_message(server, group, sent):
    stub = Stub(server.start("--topic", "t,queues=1", "--consumer-group", group))
    for body in sent:
        stub.send(body)
    with open(server.root / "commitlog" / ("0" * 20), "r+b") as segment:
        segment.seek(segment.read(4096).index(b"pay 100"))
        segment.write(b"pay 900")
    return stub


def test_fifo_group_waits_for_a_corrupt_message(server):
    sent = [b"first", b"pay 100", b"third"]
    stub = start_with_a_corrupt_message(server, "g,fifo,max-attempts=2", sent)
    [first] = stub.receive()
    assert stub.ack(handle(first)) == pb.OK
    for _ in range(3):
        code, messages = stub.try_receive()
        assert code not in (pb.OK, pb.MESSAGE_NOT_FOUND)
        assert messages == []


def test_dead_letter_of_a_corrupt_message_is_marked(server):
    stub = start_with_a_corrupt_message(server, "g,max-attempts=2", [b"pay 100"])
    deadline = time.monotonic() + HANG_TIMEOUT
    while not (letters := stub.try_receive(topic="%DLQ%g", group="operator")[1]):
        assert stub.try_receive(invisible=0.1) == (pb.MESSAGE_NOT_FOUND, [])
        assert time.monotonic() < deadline
    [dead] = letters
    assert dead.user_properties["DLQ_CORRUPT"] == "true"


def test_store_remembers_topics_and_groups(server):
    server.start("--topic", "t,queues=3", "--consumer-group", "g,from-end")
    Stub(server).send(b"x", "automatic")
    server.kill()
    stub = Stub(server.start("--no-auto-create"))
    counts = [len(route(stub, topic).message_queues) for topic in ("t", "automatic", "%DLQ%g")]
    assert counts == [3, 8, 1]
    assert stub.try_receive(topic="automatic") == (pb.MESSAGE_NOT_FOUND, [])
    assert route(stub, "unknown").status.code == pb.TOPIC_NOT_FOUND
    assert stub.try_send(b"x", "unknown").status.code == pb.TOPIC_NOT_FOUND
    assert stub.try_receive(group="unknown") == (pb.CONSUMER_GROUP_NOT_FOUND, [])


def test_backup_of_a_running_server_has_messages_settings_and_progress(server, stub, tmp_path):
    stub.send(b"done")
    assert stub.ack(handle(stub.receive()[0])) == pb.OK
    stub.send(b"open")
    spanlog("copy", "--root", server.root, tmp_path / "backup")
    server.kill()
    server.root = tmp_path / "backup"
    assert bodies(Stub(server.start("--no-auto-create")).receive()) == [b"open"]
