"""spanlog follows a real master."""

import pytest
from jvm import write_conf
from node import assert_equal_logs
from server import spanlog, wait_until

# Without the last two, RocketMQ 5 waits for no slave.
SYNC_MASTER = {"brokerRole": "SYNC_MASTER", "totalReplicas": 2, "inSyncReplicas": 2}


def bodies(messages):
    return [message["body"] for message in messages]


def test_follower_survives_kills_and_replaces_its_master(create_broker, create_node, client):
    master = create_broker().start()
    names, options = master.name_server, ("--master", master.ha_address, "--segment-size=1MiB")
    # A frame has at most 32 KiB.
    sent = client.send(names, "orders", range(25), size=100_000)
    follower = create_node("follower").serve(*options)
    sent += client.send(names, "orders", range(25, 50))
    follower.wait_for_bodies(bodies(sent))

    follower.kill()
    sent += client.send(names, "orders", range(50, 65), size=70_000)
    follower.serve(*options)
    follower.wait_for_bodies(bodies(sent))

    master.kill()
    follower.wait_for("waiting")
    write_conf(master.conf, master.settings | SYNC_MASTER)
    master.start()
    follower.wait_for("following")
    sent += client.send(names, "orders", range(65, 90), size=50_000)
    master.kill()
    assert {message["status"] for message in sent} == {"SEND_OK"}
    assert_equal_logs(follower, master, segments=5)
    assert follower.run("replication promote", "--force", "--apply")[0]["state"] == "leading"
    assert follower.bodies() == bodies(sent)

    ends = {message["queue"]: message["offset"] + 1 for message in sent}
    acknowledgements = follower.append("abcd", "--shared")
    assert {row["queue"]: row["offset"] for row in acknowledgements} == ends
    follower.stop()
    follower.run("verify")


@pytest.mark.parametrize("version", ["4.9.7"])
def test_follower_compares_its_log_with_the_masters(create_broker, create_node):
    original, empty, behind, diverged, longer = nodes = [
        create_node(name) for name in ("original", "empty", "behind", "diverged", "longer")
    ]

    def copy_and_append(copy):
        spanlog("copy", "--root", original.root, copy.root)
        end = copy.report()["flushed"]
        copy.append(["only in the copy", "this too"])
        return end

    original.append(["first"], "--segment-size=64KiB")
    copy_and_append(behind)
    original.append(["." * 20_000] * 12)
    positions = {diverged: copy_and_append(diverged)}
    original.append(["." * 20_000] * 4)
    positions[longer] = copy_and_append(longer)
    assert original.run("clean", "--before=131072", "--apply")[0]["start"] == 131072
    kept = original.bodies()
    lines = spanlog("rocketmq", "hand-over", "--root", original.root).splitlines()
    master = create_broker(dict(line.split("=", 1) for line in lines if line[0] != "#")).start()
    options = ("--master", master.ha_address, "--segment-size=64KiB")
    for node in nodes[1:]:
        node.serve(*options)

    for node, position in positions.items():
        assert node.wait_for("diverged")["diverged_at"] == position
        node.stop()
        # The first append to a copy also writes its journal to the log.
        assert node.run("replication truncate", f"--at={position}", "--apply")[0]["records"] == 3
        node.serve(*options).wait_for("following")
        wait_until(lambda node=node: node.bodies()[-len(kept) :] == kept)
    wait_until(lambda: "begins at 131072" in (behind.report()["problem"] or ""))
    empty.wait_for_bodies(kept)
    assert_equal_logs(empty, master, segments=4)
