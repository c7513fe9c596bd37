"""Runs examples through an outage of their receiver, a kill and a restart."""

import atexit
import ctypes
import http.server
import queue
import subprocess
import threading
from ctypes import c_char_p, c_int, c_int64, c_size_t, c_void_p

import pytest
from programs import build_example

HANG_TIMEOUT_S = 300


def start(command, lines):
    pipe = subprocess.PIPE
    child = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT)
    atexit.register(child.kill)
    child.stdin.writelines(line + b"\n" for line in lines)
    child.stdin.flush()
    return child


def end_input(child, lines=()):
    """Writes the last lines, and waits until the program has stored them."""
    with child.stdin:
        child.stdin.writelines(line + b"\n" for line in lines)
    output = b""
    for line in child.stdout:
        output += line
        if b"all input is" in line:
            return
    raise AssertionError(output)


def kill(child):
    child.kill()
    assert child.wait() == -9, child.stdout.read()


class KafkaMessage(ctypes.Structure):
    _fields_ = [
        ("err", c_int),
        ("topic", c_void_p),
        ("partition", c_int),
        ("payload", c_void_p),
        ("len", c_size_t),
    ]


class Kafka:
    """The mock cluster of librdkafka, which implements Kafka's protocol over TCP."""

    def __init__(self):
        self.library = ctypes.CDLL("librdkafka.so.1")
        self.cluster = self.create("mock_cluster_new", self.create("new", 0, None, None, None), 1)
        self.brokers = self.call("mock_cluster_bootstraps", self.cluster, result=c_char_p)
        self.control("topic_create", b"events", 1, 1)

    def call(self, name, *arguments, result=c_int):
        function = self.library[f"rd_kafka_{name}"]
        function.restype = result
        return function(*arguments)

    def create(self, name, *arguments):
        return c_void_p(self.call(name, *arguments, result=c_void_p))

    def control(self, name, *arguments):
        assert self.call(f"mock_{name}", self.cluster, *arguments) == 0

    def read_until(self, last):
        """Returns the messages from the first one up to `last`."""
        consumer = self.create("new", 1, None, None, None)
        self.call("brokers_add", consumer, self.brokers)
        topic = self.create("topic_new", consumer, b"events", None)
        assert self.call("consume_start", topic, 0, c_int64(0)) == 0
        bodies = []
        while bodies[-1:] != [last]:
            pointer = ctypes.POINTER(KafkaMessage)
            message = self.call("consume", topic, 0, HANG_TIMEOUT_S * 1000, result=pointer)[0]
            assert message.err == 0, message.err
            bodies.append(ctypes.string_at(message.payload, message.len))
        self.call("consume_stop", topic, 0)
        return bodies


@pytest.mark.system
def test_kafka_spool(tmp_path, data):
    program = build_example(tmp_path, "cpp/kafka_spool.cpp", "-lrdkafka++")
    kafka = Kafka()
    command = [program, data, kafka.brokers, "events"]
    lines = [b"event %d" % number for number in range(3000)]
    child = start(command, lines[:10])
    end_input(child)
    assert child.wait(HANG_TIMEOUT_S) == 0, child.stdout.read()

    kafka.control("broker_set_down", 1)
    child = start(command, lines[10:2500])
    end_input(child)
    kill(child)

    child = start(command, lines[2500:])
    end_input(child)
    kafka.control("broker_set_up", 1)
    assert child.wait(HANG_TIMEOUT_S) == 0, child.stdout.read()
    # Delivery is at least once.
    assert list(dict.fromkeys(kafka.read_until(lines[-1]))) == lines

    # Everything is acknowledged, so another run needs no broker.
    subprocess.run([program, data, "", "events"], input=b"", timeout=HANG_TIMEOUT_S, check=True)


class Collector(http.server.BaseHTTPRequestHandler):
    """Passes each upload to the test, which chooses the status of the response."""

    uploads = queue.Queue()

    def do_POST(self):
        status = queue.Queue()
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.uploads.put((body.splitlines(), status.put))
        self.send_response(status.get())
        self.end_headers()


def next_upload():
    return Collector.uploads.get(timeout=HANG_TIMEOUT_S)


def test_telemetry(tmp_path, data):
    program = build_example(tmp_path, "c/telemetry.c")
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Collector)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    upload = f"curl -sf --noproxy '*' -H Expect: --data-binary @- 127.0.0.1:{server.server_port}"
    lines = [b"%0999d" % number for number in range(40_000)]
    child = start([program, data, upload], lines[:1])
    _, respond = next_upload()
    respond(503)
    retried, respond = next_upload()
    assert retried == lines[:1]

    # The buffer overflows while an upload hangs.
    end_input(child, lines[1:])
    respond(204)
    assert child.stdout.readline() == b"dropped old samples\n"
    unconfirmed, _ = next_upload()
    kill(child)
    assert sum(file.stat().st_size for file in data.rglob("*")) < 20 << 20

    child = start([program, data, upload], [])
    end_input(child)
    received = []
    while received[-1:] != lines[-1:]:
        batch, respond = next_upload()
        received += batch
        respond(204)
    assert child.wait(HANG_TIMEOUT_S) == 0, child.stdout.read()
    assert 10_000 < len(received) < 17_000, len(received)
    assert received == lines[int(unconfirmed[0]) :]
