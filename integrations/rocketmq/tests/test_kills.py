"""Kills the server several times while official clients send, receive and acknowledge."""

import itertools
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from clients import ClientError
from server import wait_until
from stored import SMALL_FILES, read_back

KILLS = 3
# Short, so that a lost acknowledgement causes another delivery during the test.
LEASE = 3


@contextmanager
def repeating(step):
    """Repeats `step` in a thread. Calls fail while the server is down."""
    done = threading.Event()

    def repeat():
        while not done.is_set():
            with suppress(ClientError):
                step()
                continue
            time.sleep(0.1)

    with ThreadPoolExecutor() as pool:
        future = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
            future.result()


class Traffic:
    """A producer and two consumer groups, each in its own process."""

    def __init__(self, drivers):
        self.producer = drivers[0].producer()
        self.simple, self.push = drivers[1].simple(), drivers[2].push(group="audit")
        self.numbers = itertools.count()
        self.sent, self.pushed = set(), set()
        self.acks = Counter()
        # For each body, the number of confirmed acknowledgements before its latest delivery.
        self.received = {}

    def send(self):
        # Keeps the backlog small while the consumers reconnect.
        if len(self.sent) > min(self.progress()) + 100:
            time.sleep(0.05)
        body = str(next(self.numbers))
        self.producer.send(body, key=body)
        self.sent.add(body)

    def receive(self):
        messages = self.simple.receive(8, LEASE)
        self.received |= {message.body: self.acks[message.body] for message in messages}
        for message in reversed(messages):
            self.simple.ack(message)
            self.acks[message.body] += 1

    def listen(self):
        for message in self.push.receive():
            self.pushed.add(message.body)
            self.push.ack(message)

    def progress(self):
        return len(self.sent), len(self.acks), len(self.pushed)

    def advance(self):
        """Waits until every client has handled messages that were sent after this call."""
        goal = len(self.sent) + 50
        wait_until(lambda: min(self.progress()) >= goal, self.progress)

    def missing(self):
        return (self.sent - set(self.received)) | (self.sent - self.pushed)


def test_kills_lose_no_message_and_no_acknowledgement(server, start_driver, language):
    server.start(*SMALL_FILES, "--consumer-group", "billing,max-attempts=100")
    traffic = Traffic([start_driver(language) for _ in range(3)])
    with repeating(traffic.receive), repeating(traffic.listen):
        with repeating(traffic.send):
            for _ in range(KILLS):
                traffic.advance()
                server.restart()
            traffic.advance()
        wait_until(lambda: not traffic.missing(), traffic.missing)
        time.sleep(LEASE + 1)
    copies = read_back(server)
    assert traffic.sent <= copies.keys()
    # A producer resends the message whose response was lost in a kill.
    assert copies.total() <= len(copies) + KILLS
    assert [body for body, acks in traffic.received.items() if acks >= copies[body]] == []
