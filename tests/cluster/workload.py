"""The programs beside each node of a group: `workload.py worker|reader ROOT`.

A worker shares the store with `spanlog serve`. It appends, consumes jobs and counts in the state,
also while its node does not lead. A reader has the store open read-only. Both print what they
observe as events for history.py, execute the commands on their standard input, and end with it.
"""

import functools
import hashlib
import json
import logging
import os
import random
import sys
import threading
import time
import traceback
import uuid

import spanlog

TOPIC = "orders"
# These errors promise that nothing was written.
REFUSALS = (spanlog.NotLeaderError, spanlog.OfflineError, spanlog.FullError)
# The entries of a large state, which has 4 MB.
BALLAST = [f"ballast/{number:04}" for number in range(4000)]
PRINTING = threading.Lock()


def note(kind, **fields):
    with PRINTING:
        print(json.dumps({"kind": kind, "time": time.monotonic(), **fields}), flush=True)


def describe(body):
    """Returns a short text that differs for different bodies."""
    return f"{body.rstrip(b'.').decode('latin-1')}/{len(body)}"


def list_messages(messages):
    return [(message.queue_offset, describe(message.body)) for message in messages]


def persist(action):
    """Returns the result of the first call that succeeds."""
    while True:
        try:
            return action()
        except spanlog.SpanlogError as error:
            if not isinstance(error, spanlog.NotLeaderError):
                note("error", text=f"{action.__name__}: {error!r}")
            time.sleep(0.1)


def repeat(action, interval):
    def loop():
        while True:
            persist(action)
            time.sleep(interval)

    threading.Thread(target=loop, daemon=True).start()


class Reader:
    def __init__(self, store):
        self.store, self._next = store, {}

    def start(self):
        repeat(lambda: self.read("new"), 0.1)

    def read_at(self, offset):
        self.store.refresh()
        return self.store.read(TOPIC, offset=offset)

    def read(self, scan):
        """Continues a scan of the queue. Returns true if it has reached the end."""
        offset = self._next.get(scan, 0)
        batch = self.read_at(offset)
        # Past the end, `next` would lead back.
        self._next[scan] = max(offset, batch.next)
        if len(batch):
            note("read", messages=list_messages(batch))
        return batch.next >= batch.bounds.max

    def dump(self, last):
        """Reports all that the store has, as soon as it has the offset `last`."""
        while not persist(lambda: len(self.read_at(last))):
            time.sleep(0.05)
        first = persist(lambda: self.store.bounds(TOPIC).min)
        messages = persist(lambda: list_messages(self.store.messages(TOPIC, offset=first)))
        note("final", first=first, messages=messages, count=persist(self.get_count)[0])

    def get_count(self):
        value = self.store.state("count")
        return int(value.split()[0]) if value else 0, value


class Worker(Reader):
    is_settled = False

    def start(self):
        # A new store would accept appends on its own until `spanlog serve` has made it a member.
        while not persist(self.store.replication).group:
            time.sleep(0.05)
        for action in (self.append, self.append, self.consume, self.count, self.change_state):
            repeat(action, 0.04)
        repeat(self.reread, 0.5)

    def append(self):
        body = uuid.uuid4().hex[:12].encode().ljust(random.choice((0, 100, 500, 4000)), b".")
        began, delay = time.monotonic(), 1 if random.random() < 0.15 else None
        try:
            receipt = self.store.append(TOPIC, body, delay=delay)
        except REFUSALS:
            note("refused", body=describe(body))
            raise
        if delay:
            note("delayed", began=began, body=describe(body))
        else:
            messages = [(receipt.queue_offset, describe(body))]
            note("appended", began=began, messages=messages, position=receipt.position)

    @functools.cached_property
    def cursor(self):
        return self.store.cursor(TOPIC, "billing", visibility=2)

    def consume(self):
        began, epoch = time.monotonic(), self.store.replication().epoch
        if jobs := list(self.cursor.poll(max_messages=16, timeout=0)):
            note("delivered", began=began, epoch=epoch, messages=list_messages(jobs))
            for job in jobs:
                self.cursor.ack(job)
            self.cursor.flush()
            note("flushed", epoch=self.store.replication().epoch, messages=list_messages(jobs))

    def count(self):
        count, value = self.get_count()
        changed = f"{count + 1} {uuid.uuid4().hex}"
        if self.store.compare_and_set_state("count", value, changed, durable=True):
            note("counted", count=count + 1)

    def fill_state(self):
        for at in range(0, len(BALLAST), 100):
            self.store.update_state(dict.fromkeys(BALLAST[at : at + 100], bytes(1000)))
        self.store.set_state("is-filled", b"", durable=True)
        note("filled")

    def change_state(self):
        """A leader that fails often has such a change that no other node has got."""
        if not self.is_settled:
            self.store.set_state(random.choice(BALLAST), uuid.uuid4().bytes)

    def settle_state(self):
        self.is_settled = True

    def digest_state(self):
        entries = persist(lambda: self.store.scan_state("ballast/"))
        note("digest", text=hashlib.sha256(repr(entries).encode()).hexdigest())

    def reread(self):
        """Reads the queue again and again, so that the owner finds corrupt records."""
        if self.read("old"):
            del self._next["old"]

    def promote(self, force):
        self.store.promote(force=force)

    def trim(self, position):
        self.store.trim(position)


def exit_on_failure(failure):
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main(role, root):
    threading.excepthook = exit_on_failure
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    store = persist(lambda: spanlog.Store(root, read_only=role == "reader", create=False))
    program = Reader(store) if role == "reader" else Worker(store)
    program.start()
    for line in sys.stdin:
        number, command, *arguments = json.loads(line)
        try:
            getattr(program, command)(*arguments)
        except spanlog.SpanlogError as error:
            note("error", text=f"{command}: {error!r}")
        note("answered", number=number)
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
