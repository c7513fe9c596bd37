"""A store moves from spanlog to a real broker, back, and to the broker again."""

import json

from server import spanlog, wait_until

MESSAGES = 600


def append(directory, topic, queues, numbers, *store):
    """Appends messages with the keys key-N, and returns their bodies."""
    bodies = [f"key-{number} {'.' * 200}" for number in numbers]
    (directory / "lines").write_text("".join(f"{body}\n" for body in bodies))
    options = ["--topic", topic, "--queues", str(queues), "--key-column", "1"]
    spanlog("append", *options, "--lines", directory / "lines", *store)
    return bodies


def bodies(messages):
    return sorted(message["body"] for message in messages)


def lags(broker):
    report = json.loads(spanlog("rocketmq", "groups", "--conf", broker.conf, "--json"))
    return {(row["group"], row["topic"]): row["lag"] for row in report["groups"]}


def create_store(directory):
    """Returns the bodies. The cursor billing has acknowledged 10 messages of each queue."""
    root = ["--root", directory / "store"]
    disks = [f"--directory={directory / name}" for name in ("a", "b \N{SNOWMAN}")]
    sizes = ["--segment-size=64KiB", "--queue-file-size=2000"]
    written = append(directory, "orders", 3, range(MESSAGES), *root, *disks, *sizes)
    offsets = {"offsetTable": {"orders@billing": dict.fromkeys(range(3), 10)}}
    (directory / "offsets").write_text(json.dumps(offsets))
    spanlog("cursors", "import", "--apply", *root, directory / "offsets")
    return written


def test_broker_and_spanlog_take_turns(create_broker, client, tmp_path):
    written = create_store(tmp_path)
    lines = spanlog("rocketmq", "hand-over", "--root", tmp_path / "store").splitlines()
    settings = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
    broker = create_broker(settings | {"flushConsumerOffsetInterval": 500}).start()
    names, conf = broker.name_server, ["--conf", broker.conf]

    assert bodies(client.consume(names, "orders", "audit", MESSAGES)) == sorted(written)
    billed = client.consume(names, "orders", "billing", MESSAGES - 30)
    assert (len(billed), min(message["offset"] for message in billed)) == (MESSAGES - 30, 10)
    for number in (0, MESSAGES - 1):
        assert bodies(client.query(names, "orders", f"key-{number}")) == [written[number]]

    sent = client.send(names, "orders", range(1000, 1007))
    assert bodies(client.consume(names, "orders", "audit", 7)) == bodies(sent)
    expected = {("audit", "orders"): 0, ("billing", "orders"): 7}
    wait_until(lambda: lags(broker) == expected, lambda: lags(broker))
    broker.stop()
    assert lags(broker) == expected

    # The cursor billing is now behind the group. Queues 3 and 4 and a topic are new to the broker.
    more = append(tmp_path, "orders", 5, range(2000, 2050), *conf)
    invoices = append(tmp_path, "invoices", 2, range(10), *conf)
    assert json.loads(spanlog("query", *conf, "--json", "--topic=orders", "key-1003"))["body"] == (
        "message-1003"
    )
    assert json.loads(spanlog("rocketmq", "hand-over", *conf, "--json"))["changed_topics"] == 2
    broker.start()

    unbilled = sorted(bodies(sent) + more)
    assert bodies(client.consume(names, "orders", "billing", len(unbilled))) == unbilled
    assert bodies(client.consume(names, "invoices", "billing", 10)) == sorted(invoices)
    for key, body in (("key-0", written[0]), ("key-1003", "message-1003"), ("key-2049", more[-1])):
        assert bodies(client.query(names, "orders", key)) == [body]
