"""Requests of the classic protocol that clients never make, limits, and reloading."""

import json
import random
import signal
import ssl
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor

import remoting as r
from protocol import Stub
from remoting import Remote, bodies, frame, pulling, queue, records
from server import wait_until
from stored import SMALL_FILES
from test_access import ACL
from test_limits import MIB, heap_bytes

SHOP = ("shop-key", "shop-secret")


def heartbeat(client, group="g", **interest):
    consumer = {"groupName": group, "subscriptionDataSet": [{"topic": "t", **interest}]}
    return {"clientID": client, "consumerDataSet": [consumer]}


def position(receipt):
    return int(receipt.msgId[-16:], 16)


def start_with_acl(server, tmp_path, *arguments, text=ACL):
    (tmp_path / "acl.yml").write_text(text)
    return server.start("--acl", tmp_path / "acl.yml", *arguments)


def test_a_malformed_frame_closes_only_its_connection(server):
    bystander = Remote(server.start())
    assert bystander.send(b"before").code == r.OK
    for malformed in [
        bytes(8),
        struct.pack(">II", 17 * MIB, 0),
        struct.pack(">II", 12, 100) + bytes(8),
        struct.pack(">II", 2 * MIB, MIB),
        struct.pack(">II", 6, 7 << 24 | 2) + b"{}",
        struct.pack(">II", 7, 1 << 24 | 3) + b"abc",
        frame(b"{not json"),
        frame(b"[" * 100_000),
    ]:
        remote = Remote(server)
        remote.socket.sendall(malformed)
        assert remote.is_closed(), malformed[:20]
    assert bodies(bystander.pull()) == [b"before"]


def test_any_values_in_a_request_get_a_response(server):
    remote, chooser = Remote(server.start()), random.Random(7)
    remote.send(b"tea")
    numbers = "queueId queueOffset maxMsgNums sysFlag commitOffset offset delayLevel timestamp"
    numbers += " maxReconsumeTimes reconsumeTimes maxNum beginTimestamp endTimestamp perm"
    numbers += " readQueueNums writeQueueNums commitOrRollback defaultTopicQueueNums"
    names = "topic consumerGroup group groupName key msgId producerGroup clientId statsKey"
    values = [0, 0, 0, 1, 1, -1, 8, 2**31 - 1, -(2**31), 2**63 - 1, -(2**63), "", "x"]
    topics = ["t", "t", "%RETRY%t", "", "../x"]
    for code in [*range(10, 47), 105, *range(200, 225), *range(300, 321), 351, 352] * 30:
        fields = {name: chooser.choice(values) for name in numbers.split()}
        fields |= {name: chooser.choice(topics) for name in names.split()}
        fields |= {"batch": chooser.choice(["true", "false"]), "isForce": "true"}
        body = chooser.choice([b"", b"{}", chooser.randbytes(40), bytes(22)])
        remote.call(code, body, suspendTimeoutMillis=1, **fields)
    assert remote.call(9999).code == r.NOT_SUPPORTED
    assert remote.send(b"tea", topic="other").code == r.OK


def test_headers_of_the_cpp_client_and_binary_ones_are_understood(server):
    remote = Remote(server.start())
    header = {"code": r.SEND, "language": "CPP", "version": 63, "opaque": 1, "flag": 0}
    fields = {"topic": "t", "queueId": 0, "unitMode": False, "properties": None}
    remote.socket.sendall(frame(json.dumps(header | {"extFields": fields}).encode(), b"tea"))
    assert remote.read().code == r.OK
    assert bodies(remote.pull()) == [b"tea"]
    fields = struct.pack(">h5si1s", 5, b"topic", 1, b"t")
    header = struct.pack(">hbhiiii", r.ROUTE, 0, 413, 7, 0, 0, len(fields)) + fields
    remote.socket.sendall(struct.pack(">II", 4 + len(header), 1 << 24 | len(header)) + header)
    size, encoding, code, number = struct.unpack(">IB3xh3xi", remote.input.read(17))
    assert (encoding, code, number) == (1, r.OK, 7)
    assert b"queueDatas" in remote.input.read(size - 13)


def test_invalid_messages_are_refused_and_the_connection_stays(server):
    remote = Remote(server.start("--max-body", "1MiB", "--topic", "t,queues=2"))
    assert remote.send(bytes(MIB + 1)).code == r.ILLEGAL
    assert remote.send(b"x", properties={"long": "x" * 40_000}).code == r.ILLEGAL
    assert remote.send(b"x", properties={"TIMER_DELAY_SEC": 2**62}).code == r.ILLEGAL
    assert remote.send(bytes(21), batch="true").code == r.ILLEGAL
    assert remote.send(b"x", queueId=2).code == r.ERROR
    assert remote.send(b"x", topic="rmq_sys_wheel_timer").code == r.ERROR
    # The flag of a rollback would hide the message.
    assert remote.send(b"kept", sysFlag=12, properties={"__CRC32#": "1"}).code == r.OK
    assert bodies(remote.pull()) == [b"kept"]


def test_one_way_requests_are_completed_after_a_disconnect(server):
    remote = Remote(server.start("--durability", "group"))
    one_way = remote.encode(r.SEND, b"x", flag=r.ONE_WAY, topic="t", queueId=0)
    remote.socket.sendall(one_way * 50)
    remote.close()
    other = Remote(server)
    wait_until(lambda: getattr(other.pull(), "maxOffset", None) == "50")


def test_a_pull_waits_for_a_message_that_matches(server):
    consumer, producer = Remote(server.start("--topic", "t")), Remote(server)
    sql = {"expressionType": "SQL92", "subVersion": 2}
    assert consumer.pull(**sql).code == r.FILTER_UNKNOWN
    assert consumer.call(r.HEARTBEAT, heartbeat("a", subString="n = 2", **sql)).code == r.OK
    consumer.socket.sendall(consumer.encode(r.PULL, **pulling(wait_ms=20_000, **sql)))
    for number in (1, 2):
        producer.send(b"%d" % number, properties={"n": number})
    response = consumer.read()
    assert (bodies(response), response.nextBeginOffset) == ([b"2"], "2")
    assert consumer.pull(2, wait_ms=10).code == r.NO_MESSAGE
    moved = consumer.pull(9)
    assert (moved.code, moved.nextBeginOffset) == (r.MOVED, "2")


def test_only_a_new_group_may_skip_to_the_end(server):
    """A consumer that is told of no offset starts at the end, by default."""
    remote = Remote(server.start("--topic", "t"))
    assert remote.offset(group="old") == 0
    remote.send(b"deleted")
    remote.send(b"first", topic="young")
    assert remote.offset(group="new", topic="young") == 0
    assert remote.offset(group="new", topic="young", setZeroIfNotFound="false") is None
    server.restart()
    remote = Remote(server)
    assert remote.offset(group="old", setZeroIfNotFound="false") == 0
    assert remote.call(r.DELETE_TOPIC, topic="t").code == r.OK
    remote.send(b"kept")
    assert remote.offset(group="late") == 1
    assert remote.offset(group="late", setZeroIfNotFound="false") is None
    assert remote.call(r.COMMIT, **queue("late", commitOffset=1)).code == r.OK
    assert remote.call(r.COMMIT, **queue("late", commitOffset=99)).code == r.OK
    assert remote.offset(group="late", setZeroIfNotFound="false") == 1


def test_a_waiting_consumer_does_not_bring_back_a_deleted_topic(server):
    admin = Remote(server.start())

    def consume(topic):
        remote = Remote(server)
        while remote.pull(1, topic=topic, wait_ms=20_000).code != r.NO_TOPIC:
            pass

    for topic in "abcdefgh":
        admin.send(b"tea", topic=topic)
        admin.pull(topic=topic)
        with ThreadPoolExecutor() as pool:
            consumers = [pool.submit(consume, topic) for _ in range(3)]
            admin.send(b"tea", topic="other")
            deleted = admin.call(r.DELETE_TOPIC, topic=topic).code
            route = admin.call(r.ROUTE, topic=topic).code
            if route == r.OK:
                server.kill()
            assert (deleted, route) == (r.OK, r.NO_TOPIC)
        assert [consumer.result() for consumer in consumers] == [None] * 3


def test_shutdown_answers_every_stored_message_of_a_client_that_still_writes(server):
    remote, observer = Remote(server.start("--topic", "t")), Remote(server)
    remote.socket.sendall(remote.encode_send(b"tea") * 2000)
    wait_until(lambda: observer.call(r.MAX_OFFSET, **queue()).offset == "2000")
    server.process.terminate()
    assert observer.is_closed()
    remote.socket.sendall(remote.encode_send(b"late"))
    assert [remote.read().code for _ in range(2000)] == [r.OK] * 2000


def test_a_refusal_is_a_warning_once_a_minute_for_each_kind(server):
    remote = Remote(server.start())
    for _ in range(3):
        assert remote.call(r.HEARTBEAT, b"{").code == r.ERROR
        assert remote.call(r.ROUTE, topic="new").code == r.NO_TOPIC
    assert Remote(server).call(r.HEARTBEAT, b"{").code == r.ERROR
    assert server.stderr.count("refused request 34") == server.stderr.count("refused request") == 1


def test_a_header_that_cannot_be_decoded_is_a_warning(server):
    server.start()
    for _ in range(2):
        remote = Remote(server)
        remote.socket.sendall(r.frame(b"{"))
        assert remote.is_closed()
    assert server.stderr.count("refused a frame") == 1


def test_a_consumer_whose_offset_is_refused_does_not_get_the_end_instead(server):
    """Java 4 and C++ would take their group for a new one, and skip its lag."""
    remote = Remote(server.start("--no-auto-create", "--topic=t,queues=2", "--consumer-group=g"))
    refused = r.queue(group="unknown")
    assert remote.call(r.QUERY_OFFSET, **refused).code not in (r.OK, r.NOT_FOUND)
    # All groups of a process share one connection.
    assert remote.offset() == 0
    assert remote.call(r.MAX_OFFSET, **r.queue(queueId=1)).code == r.OK
    assert remote.call(r.MAX_OFFSET, **r.queue()).code != r.OK
    assert remote.call(r.MAX_OFFSET, **r.queue()).code == r.OK

    # One that begins at the first message asks for no end, and must not hold up a new group.
    assert remote.call(r.QUERY_OFFSET, **refused).code not in (r.OK, r.NOT_FOUND)
    assert remote.call(r.QUERY_OFFSET, **r.queue(setZeroIfNotFound="false")).code == r.NOT_FOUND
    assert remote.call(r.MAX_OFFSET, **r.queue()).code == r.OK


def test_a_go_consumer_does_not_skip_a_message_whose_retry_is_refused(server):
    """It takes any response for a success."""
    remote = Remote(server.start())
    refused = {"offset": 1, "group": "g", "delayLevel": 0}
    assert remote.call(r.SEND_BACK, **refused).code == r.ERROR
    remote.socket.sendall(remote.encode(r.SEND_BACK, language="GO", **refused))
    wait_until(lambda: server.stderr.count("refused request 36") == 2)
    assert remote.send(b"tea").code == r.OK


def test_the_last_retry_of_an_ordered_consumer_of_4_9_is_dead(server):
    remote = Remote(server.start())
    for count in (1, 2):
        remote.send(b"%d" % count, topic="%RETRY%g", reconsumeTimes=count, maxReconsumeTimes=2)
    assert bodies(remote.pull(topic="%DLQ%g")) == [b"2"]


def test_a_transaction_with_the_id_of_another_is_not_dropped(server):
    remote = Remote(server.start())
    for body in (b"first", b"second"):
        sent = remote.send(body, sysFlag=4, properties={"TRAN_MSG": "true", "UNIQ_KEY": "same"})
        remote.call(r.END_TRANSACTION, transactionId=sent.transactionId, commitOrRollback=8)
    assert bodies(remote.pull()) == [b"first", b"second"]


def test_a_delayed_message_reaches_a_queue_that_its_topic_has_lost(server):
    remote = Remote(server.start("--topic", "t,queues=8"))
    remote.send(b"late", queueId=7, properties={"TIMER_DELAY_MS": 500})
    remote.call(r.UPDATE_TOPIC, topic="t", readQueueNums=2, writeQueueNums=2, perm=6)
    wait_until(lambda: bodies(remote.pull(queueId=7)) == [b"late"])
    assert b'"readQueueNums":8' in remote.call(r.ROUTE, topic="t").body
    assert b'"readQueueNums":8' in remote.call(r.ALL_TOPICS).body


def test_a_repeated_commit_writes_nothing(server):
    remote = Remote(server.start())
    remote.send(b"tea")
    journal = server.root / ".spanlog/journal"
    remote.call(r.COMMIT, **queue(commitOffset=1))
    before = journal.read_bytes()
    assert remote.call(r.COMMIT, **queue(commitOffset=1)).code == r.OK
    after = journal.read_bytes()
    # A flush may have added a seal, which begins with 0x7F and has 37 bytes.
    changed = [at for at, byte in enumerate(after) if byte != before[at]]
    assert not changed or (after[changed[0]] == 0x7F and changed[-1] < changed[0] + 37)
    server.restart()
    assert Remote(server).offset() == 1


def test_consumers_are_told_twice_that_their_topic_was_created(server):
    consumer = Remote(server.start())
    consumer.call(r.HEARTBEAT, heartbeat("a"))
    assert consumer.call(r.ROUTE, topic="t").code == r.NO_TOPIC
    Stub(server).send(b"tea")
    assert [consumer.read_frame()[0]["code"] for _ in range(2)] == [r.MEMBERS_CHANGED] * 2


def test_a_queue_has_one_owner_even_after_it_disconnects(server):
    first, second = Remote(server.start("--topic", "t,queues=1")), Remote(server)

    def lock(remote, client, code=r.LOCK):
        queues = [{"topic": "t", "brokerName": "spanlog", "queueId": id} for id in (0, 1)]
        response = remote.call(code, {"consumerGroup": "g", "clientId": client, "mqSet": queues})
        return [queue["queueId"] for queue in json.loads(response.body)["lockOKMQSet"]]

    def members():
        return json.loads(second.call(r.CONSUMER_IDS, consumerGroup="g").body)["consumerIdList"]

    first.call(r.HEARTBEAT, heartbeat("a"))
    second.call(r.HEARTBEAT, heartbeat("b"))
    assert (members(), lock(first, "a")) == (["a", "b"], [0])
    first.close()
    wait_until(lambda: members() == ["b"])
    lock(second, "b", r.UNLOCK)
    assert lock(second, "b") == []
    lock(second, "a", r.UNLOCK)
    assert lock(second, "b") == [0]


def test_a_dead_letter_names_the_queue_of_its_first_attempt(server):
    remote = Remote(server.start("--topic", "t,queues=2"))
    sent = remote.send(b"job", queueId=1)
    assert remote.call(r.SEND_BACK, group="g", offset=position(sent), delayLevel=1).code == r.OK
    [retry] = records(remote.pull(topic="%RETRY%g", wait_ms=300_000).body)
    assert remote.call(r.SEND_BACK, group="g", offset=retry.position, delayLevel=-1).code == r.OK
    [letter] = records(remote.pull(topic="%DLQ%g", wait_ms=300_000).body)
    assert letter.properties["DLQ_SOURCE"] == "t/1"


def test_a_corrupt_message_becomes_a_dead_letter(server):
    remote = Remote(server.start(*SMALL_FILES))
    for body in (b"first", b"damaged", b"last"):
        remote.send(body)
    remote.close()
    server.stop()
    segment = min(server.root.glob("commitlog/0*"))
    segment.write_bytes(segment.read_bytes().replace(b"damaged", b"dAmaged"))
    server.restart()
    remote = Remote(server)
    assert bodies(remote.pull()) == [b"first", b"last"]
    [letter] = records(remote.pull(group="other", topic="%DLQ%g").body)
    assert (letter.body, letter.properties["DLQ_CORRUPT"]) == (b"dAmaged", "true")


def test_a_client_that_never_reads_holds_little_and_blocks_nobody(server):
    remote, slow = Remote(server.start()), Remote(server)
    large = position(remote.send(bytes(MIB)))
    before = heap_bytes(server)
    slow.socket.sendall(slow.encode(r.PULL, **pulling()) * 500)
    slow.socket.sendall(slow.encode(r.VIEW, offset=large) * 500)
    slow.socket.sendall(slow.encode_send(b"last", topic="end"))
    wait_until(lambda: bodies(remote.pull(topic="end")))
    assert bodies(remote.pull()) == [bytes(MIB)]
    assert heap_bytes(server) - before < 100 * MIB


def test_positions_and_ids_reveal_no_other_topic(server, tmp_path):
    admin = "  - {accessKey: operator, secretKey: operator-secret, admin: true}\n"
    start_with_acl(server, tmp_path, text=ACL + admin)
    operator, shop = Remote(server, ("operator", "operator-secret")), Remote(server, SHOP)
    for properties in ({}, {"DELAY": 18}):
        secret = position(operator.send(b"secret", properties=properties))
        assert shop.call(r.VIEW, offset=secret).code == r.NO_PERMISSION
        back = shop.call(r.SEND_BACK, offset=secret, group="billing", delayLevel=1)
        assert back.code == r.NO_PERMISSION
    id = operator.send(b"secret", properties={"TRAN_MSG": "true"}).transactionId
    assert shop.call(r.END_TRANSACTION, msgId=id, commitOrRollback=8).code == r.NO_PERMISSION
    assert shop.send(b"forged", topic="%RETRY%audit").code == r.NO_PERMISSION
    assert shop.call(r.HEARTBEAT, heartbeat("spy", "audit")).code == r.NO_PERMISSION
    tampered = shop.encode_send(b"5 euros", topic="orders").replace(b"5 euros", b"9 euros")
    shop.socket.sendall(tampered)
    assert shop.read().code == r.NO_PERMISSION


def test_a_body_that_imitates_a_record_cannot_be_read_as_one(server):
    """Such a record could enclose the messages of other topics."""
    remote = Remote(server.start())
    start = position(remote.send(b"tea"))
    real = remote.call(r.VIEW, offset=start).body
    inside = start + len(real) + 88
    assert position(remote.send(real[:28] + struct.pack(">q", inside) + real[36:])) == inside - 88
    assert remote.call(r.VIEW, offset=inside).code == r.ERROR


def test_silent_connections_lock_out_nobody(server, tmp_path):
    start_with_acl(server, tmp_path, "--max-connections", "4")
    known = Remote(server, SHOP)
    assert known.send(b"x", topic="orders").code == r.OK
    strangers = [Remote(server) for _ in range(20)]
    strangers[-1].socket.sendall(b"PRI * HTTP")
    assert strangers[-2].send(b"x", topic="orders").code == r.NO_PERMISSION
    for remote in [known, *(Remote(server, SHOP) for _ in range(3))]:
        assert remote.send(b"x", topic="orders").code == r.OK
    assert strangers[0].is_closed()


def test_unfinished_frames_of_strangers_delay_no_large_request(server, tmp_path):
    start_with_acl(server, tmp_path, "-v")
    strangers = [Remote(server) for _ in range(20)]
    for stranger in strangers:
        stranger.socket.sendall(stranger.encode_send(bytes(MIB))[:1000])
    assert Remote(server, SHOP).send(bytes(MIB), topic="orders").code == r.OK
    assert all(stranger.is_closed() for stranger in strangers)
    assert "deadline has elapsed" not in server.stderr


def test_sighup_reloads_accounts_and_the_certificate(server, tmp_path):
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"

    def renew():
        request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=broker -addext"
        files = ["subjectAltName=IP:127.0.0.1", "-out", certificate, "-keyout", key]
        subprocess.run([*request.split(), *files], check=True)
        return ssl.create_default_context(cafile=certificate)

    def reload():
        count = server.stderr.count("finished reloading")
        server.process.send_signal(signal.SIGHUP)
        wait_until(lambda: server.stderr.count("finished reloading") > count)

    context = renew()
    start_with_acl(server, tmp_path, "-v", "--tls-cert", certificate, "--tls-key", key)
    old = Remote(server, SHOP, context)
    assert old.send(b"x", topic="orders").code == r.OK
    (tmp_path / "acl.yml").write_text("accounts: [")
    key.write_text("")
    reload()
    assert server.stderr.count("keeping the previous version") == 2
    assert Remote(server, SHOP, context).send(b"x", topic="orders").code == r.OK
    context = renew()
    (tmp_path / "acl.yml").write_text(ACL.replace("shop-secret", "new-secret"))
    reload()
    assert old.send(b"x", topic="orders").code == r.NO_PERMISSION
    assert old.is_closed()
    new = Remote(server, ("shop-key", "new-secret"), context)
    assert new.send(b"x", topic="orders").code == r.OK


def test_each_address_serves_both_protocols(server):
    server.start("--listen", "127.0.0.1:0", "--public-address", "broker.example:9876")
    server.address = server.process.stdout.readline().split()[-1]
    server.port = int(server.address.split(":")[1])
    Stub(server).send(b"grpc")
    assert b"broker.example:9876" in Remote(server).call(r.ROUTE, topic="t").body
