"""Reads the files of a stopped server with spanlog and with RocketMQ's own store."""

import json
import subprocess
from collections import Counter
from hashlib import sha256

import jvm
from server import spanlog

SEGMENT, QUEUE_FILE = "65536", "2000"
# Options of a server whose store `read_back` can read. Small files make tests cross their ends.
SMALL_FILES = (
    *("--segment-size", f"{SEGMENT}B", "--queue-file-size", f"{QUEUE_FILE}B"),
    *("--index-slots", "500", "--index-entries", "2000"),
)


def read_back(server, topic="orders"):
    """Stops the server, verifies the store and returns how often each body occurs in `topic`."""
    server.stop()
    spanlog("verify", "--root", server.root)
    records = map(json.loads, spanlog("read", "--json", "--root", server.root).splitlines())
    bodies = [record["body"] for record in records if record["topic"] == topic]
    queues = [queue for queue in read_with_rocketmq(server.root) if queue["topic"] == topic]
    digests = [message["bodySha256"] for queue in queues for message in queue["messages"]]
    assert Counter(digests) == Counter(sha256(body.encode()).hexdigest() for body in bodies)
    return Counter(bodies)


def read_with_rocketmq(root):
    command = [
        *jvm.java(jvm.INTEROP / "target/v55", root.parent),
        *jvm.SHORT_RUN,
        *("org.spanlog.interop.Oracle", "read", root, root / "commitlog", SEGMENT, QUEUE_FILE),
        *("maxHashSlotNum=500", "maxIndexNum=2000"),
    ]
    return json.loads(subprocess.check_output(command))["queues"]
