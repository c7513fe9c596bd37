"""One interface to the official Java and Python clients, so that each test runs with both.

The clients run in a child process, the driver. It reads one request per line, as JSON with `call`
and its arguments, and prints `result`, or `error` and the exception's `types`. Requests refer to
the driver's objects by number. A callback (a push consumer's listener or a transaction checker)
puts its message into an inbox and blocks until the test answers. Times are in seconds.
"""

import json
import os
import subprocess
import sys
import time
from types import SimpleNamespace

from jvm import HERE, SHORT_RUN, java
from server import HANG_TIMEOUT, wait_until

LANGUAGES = ("java", "python")
# A lease or delay that does not end during a test.
HOUR = 3600
# The lease that the server gives to push consumers.
PUSH_LEASE = 15


class ClientError(Exception):
    def __init__(self, types, error):
        super().__init__(types, error)
        self.types = types


class Driver:
    """A process with clients of the server at `address`. They write their logs to `home`."""

    def __init__(self, language, address, home):
        self.language, self.address = language, address
        command = self.command(language, home)
        environment = os.environ | {"HOME": str(home), "no_grpc_proxy": "127.0.0.1"}
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, encoding="utf8"
        )

    def command(self, language, home):
        if language == "java":
            return [*java(HERE / "java/target/client", home), *SHORT_RUN, "Driver"]
        return [sys.executable, HERE / "driver.py"]

    def call(self, call, **arguments):
        print(json.dumps({"call": call, **arguments}), file=self.process.stdin, flush=True)
        reply = json.loads(self.process.stdout.readline())
        if "error" in reply:
            raise ClientError(**reply)
        return reply["result"]

    def producer(self, topic="orders", **options):
        return Producer(self, "producer", topic=topic, inbox=self.call("inbox"), **options)

    def simple(self, topic="orders", group="billing", **options):
        return Simple(self, "simple", topic=topic, group=group, **options)

    def push(self, topic="orders", group="billing", **options):
        return Push(self, "push", topic=topic, group=group, inbox=self.call("inbox"), **options)

    def kill(self):
        self.process.kill()
        self.process.wait()


class Client:
    def __init__(self, driver, kind, **options):
        self.call = driver.call
        self.topic, self.inbox = options["topic"], options.get("inbox")
        self.handle = self.call(kind, address=driver.address, **options)

    def receive(self, count=1):
        """Returns the message of a blocked callback, or an empty list after a short wait."""
        return [SimpleNamespace(**fields) for fields in self.call("poll", target=self.inbox)]

    def answer(self, message, answer):
        self.call("answer", target=message.handle, answer=answer)

    def each(self, count, **options):
        """Yields the next `count` messages."""
        seen, deadline = [], time.monotonic() + HANG_TIMEOUT
        while len(seen) < count:
            assert time.monotonic() < deadline, f"expected {count} messages, got {seen}"
            for message in self.receive(min(count - len(seen), 32), **options):
                seen.append(message.body[:40])
                yield message

    def one(self, **options):
        return next(self.each(1, **options))

    def expect_nothing(self, seconds=1):
        end = time.monotonic() + seconds
        assert self.receive() == []
        while time.monotonic() < end:
            assert self.receive() == []


class Producer(Client):
    def send(self, body, **fields):
        receipt = self.call("send", target=self.handle, topic=self.topic, body=body, **fields)
        return SimpleNamespace(**receipt)

    def recall(self, receipt):
        self.call("recall", target=self.handle, topic=self.topic, recall=receipt.recall)

    def prepare(self, body, **fields):
        """Sends a message in a new transaction, and returns the transaction."""
        transaction = self.call("begin", target=self.handle)
        self.send(body, transaction=transaction, **fields)
        return transaction

    def commit(self, transaction):
        self.call("commit", target=transaction)

    def rollback(self, transaction):
        self.call("rollback", target=transaction)


class Consumer(Client):
    def consume(self, count):
        """Acknowledges and returns the next `count` messages."""
        messages = []
        for message in self.each(count):
            self.ack(message)
            messages.append(message)
        return messages

    def expect(self, *bodies):
        """Consumes messages with these bodies, in any order, and checks that no other follows."""
        assert sorted(message.body for message in self.consume(len(bodies))) == sorted(bodies)
        self.expect_nothing()


class Push(Consumer):
    def ack(self, message):
        self.answer(message, "SUCCESS")

    def fail(self, message):
        self.answer(message, "FAILURE")


class Simple(Consumer):
    def receive(self, count=32, lease=HOUR):
        messages = self.call("receive", target=self.handle, count=count, lease=lease)
        return [SimpleNamespace(**fields) for fields in messages]

    def ack(self, message):
        self.call("ack", target=self.handle, message=message.handle)

    def renew(self, message, lease):
        self.call("renew", target=self.handle, message=message.handle, lease=lease)

    def fail(self, message):
        self.renew(message, 1)


def reconnecting(call, *arguments, **options):
    """Repeats a call while it fails with a transport error, and returns its result."""

    def attempt():
        try:
            return [call(*arguments, **options)]
        except ClientError as error:
            if not {"StatusRuntimeException", "AioRpcError"} & set(error.types):
                raise

    return wait_until(attempt)[0]
