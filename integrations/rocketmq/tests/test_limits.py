"""Limits, slow clients, a full disk, and shutdown."""

import gzip
import itertools
import os
import re
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest
from protocol import Http2, Stub, bodies, message, pb, receiving
from remoting import COMMIT, OK, UNAVAILABLE, Remote, queue, records
from server import HANG_TIMEOUT, wait_until

MIB = 1 << 20


def heap_bytes(server):
    status = Path(f"/proc/{server.pid}/status").read_text()
    return int(re.search(r"RssAnon:\s*(\d+)", status)[1]) << 10


def drain(stub):
    """Returns all messages that can be delivered now."""
    batches = iter(lambda: stub.try_receive(), (pb.MESSAGE_NOT_FOUND, []))
    messages = []
    for code, batch in batches:
        assert code == pb.OK
        messages += batch
    return messages


def is_served(stub):
    try:
        return stub.try_send(b"x").status.code == pb.OK
    except grpc.RpcError:
        return False


def test_client_that_never_reads_holds_little_and_blocks_nobody(server):
    stub = Stub(server.start())
    stub.send(bytes(MIB))
    slow, before = Http2(server), heap_bytes(server)
    for group in range(300):
        slow.write(*slow.begin("ReceiveMessage", **receiving(f"g{group}")))
    while len(slow.headers) < 300:
        slow.exchange()
    assert heap_bytes(server) - before < 100 * MIB
    assert bodies(stub.receive()) == [bytes(MIB)]
    # The refused requests did not use up a delivery.
    again = [stub.try_receive(group=f"g{group}")[1] for group in range(0, 300, 10)]
    attempts = [batch[0].system_properties.delivery_attempt for batch in again if batch]
    assert len(attempts) > 10 and set(attempts) == {1}


def test_client_that_never_finishes_its_requests_is_refused(server):
    slow = Http2(server.start())
    for _ in range(30):
        stream, body = slow.begin("SendMessage", messages=[message(bytes(4 * MIB))])
        slow.write(stream, body[:-1], end=False)
    refused = [headers[b"grpc-status"] for headers in slow.headers.values()]
    assert len(refused) > 10 and set(refused) == {b"8"}
    Stub(server).send(bytes(4 * MIB))


def test_size_of_a_message_is_limited(server):
    stub = Stub(server.start("--max-body", "1MiB"))
    stub.send(bytes(MIB))
    assert stub.try_send(bytes(MIB + 1)).status.code == pb.PAYLOAD_TOO_LARGE
    bomb = stub.try_send(gzip.compress(bytes(20 * MIB)), body_encoding=pb.GZIP)
    assert bomb.status.code == pb.PAYLOAD_TOO_LARGE
    with pytest.raises(grpc.RpcError):
        stub.try_send(bytes(2 * MIB))
    assert bodies(drain(stub)) == [bytes(MIB)]


def test_only_bodies_may_be_large(server):
    stub = Stub(server.start())
    for call, fields in [
        ("SendMessage", {"messages": [{}] * 100_000}),
        ("SendMessage", {"messages": [message(b"x", keys=[""] * 100_000)]}),
        ("AckMessage", {"entries": [{}] * 100_000}),
        ("QueryRoute", {"endpoints": {"addresses": [{}] * 2000}}),
    ]:
        with pytest.raises(grpc.RpcError):
            stub.call(call, **fields)
    assert stub.call("SendMessage", messages=[message(bytes(MIB))] * 4).status.code == pb.OK


def test_compressed_sends_wait_for_a_buffer(server):
    stub, body = Stub(server.start("--durability", "group")), gzip.compress(bytes(100_000))
    with ThreadPoolExecutor(64) as pool:
        responses = pool.map(lambda _: stub.try_send(body, body_encoding=pb.GZIP), range(128))
        assert {response.status.code for response in responses} == {pb.OK}


def test_number_of_connections_is_limited(server):
    first = Stub(server.start("--max-connections", "1"))
    assert is_served(first)
    assert not is_served(Stub(server))
    assert is_served(first)
    first.channel.close()
    wait_until(lambda: is_served(Stub(server)))


def test_silent_connections_are_closed(server):
    server.start()
    sockets = []
    for start in [b"", b"\x16\x03", b"PRI * HTTP"]:
        sockets.append(socket.create_connection(("127.0.0.1", server.port), HANG_TIMEOUT))
        sockets[-1].sendall(start)
    for silent in sockets:
        assert len(silent.makefile("rb").read()) < 100


@pytest.mark.parametrize("durability", ["async", "group"])
def test_shutdown_answers_every_stored_message(server, durability):
    stub, answered = Stub(server.start("--durability", durability)), []

    def produce(thread):
        with pytest.raises(grpc.RpcError):
            for body in (b"%d.%d" % (thread, number) for number in itertools.count()):
                stub.send(body)
                answered.append(body)

    with ThreadPoolExecutor(9) as pool:
        waiting = stub.call("ReceiveMessage", **receiving(topic="idle", wait=20))
        producers = [pool.submit(produce, thread) for thread in range(8)]
        wait_until(lambda: len(answered) > 200)
        server.stop()
        assert [producer.result() for producer in producers] == [None] * 8
    assert list(waiting)[-1].status.code == pb.MESSAGE_NOT_FOUND
    assert sorted(bodies(drain(Stub(server.start())))) == sorted(answered)


@pytest.fixture
def small_disk(server):
    server.root.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "none", server.root]).returncode:
        pytest.skip("cannot mount a file system")
    yield server.root
    subprocess.run(["umount", "--lazy", server.root], check=True)


def test_full_disk_refuses_producers_and_serves_consumers(server, small_disk):
    stub = Stub(server.start("--forced-clean=false", "--topic", "t,queues=1"))
    (small_disk / "ballast").write_bytes(bytes(32 * MIB))
    assert drain(stub) == []
    sent = 0
    while (code := stub.try_send(bytes(MIB)).status.code) == pb.OK:
        sent += 1
    assert code == pb.TOO_MANY_REQUESTS and sent > 0
    codes = [stub.ack(one.system_properties.receipt_handle) for one in drain(stub)]
    assert codes == [pb.OK] * sent
    (small_disk / "ballast").unlink()
    wait_until(lambda: stub.try_send(bytes(MIB)).status.code == pb.OK)


def test_full_disk_refuses_classic_producers_and_serves_consumers(server, small_disk):
    remote = Remote(server.start("--forced-clean=false", "--topic", "t,queues=1"))
    (small_disk / "ballast").write_bytes(bytes(32 * MIB))
    sent = 0
    while (code := remote.send(bytes(MIB)).code) == OK:
        sent += 1
    assert code == UNAVAILABLE and sent > 0
    assert sum(len(records(remote.pull(offset).body)) for offset in range(sent)) == sent
    assert remote.call(COMMIT, **queue(commitOffset=sent)).code == OK
    assert remote.offset() == sent
    (small_disk / "ballast").unlink()
    wait_until(lambda: remote.send(bytes(MIB)).code == OK)


@pytest.mark.parametrize(
    "arguments, text",
    [
        (["--topic", "t,queues=0"], "expected a number from 1 to 1024"),
        (["--consumer-group", "g,ordered"], "ordered: expected fifo"),
        (["--group", "g"], "--consumer-group"),
        (["--acl", "missing.yml"], "missing.yml"),
        (["--tls-cert", "missing.pem", "--tls-key", "key.pem"], "missing.pem"),
        (["--read-only"], "cannot serve a read-only store"),
    ],
)
def test_invalid_option_is_reported_before_the_store_is_created(server, arguments, text):
    command = [os.environ["SPANLOG_ROCKETMQ"], "--root", server.root, "--listen", server.address]
    done = subprocess.run([*command, *arguments], capture_output=True, timeout=HANG_TIMEOUT)
    assert done.returncode in (1, 2) and text in done.stderr.decode()
    assert not server.root.exists()
