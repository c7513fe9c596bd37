"""Full disks, corrupt records, several disks, and the options."""

import os
import re
import shutil
import signal
import subprocess

import pytest
from broker import fill, wait_for
from client import NEVER, V3, V5, Client, create_session, drain, retained


def publish_until_refused(broker, version, size, at_each=lambda _count: None):
    """Returns the payloads that were acknowledged."""
    publisher = Client(broker, version=version)
    sent = []
    while publisher.publish("jobs", payload := f"{len(sent):{size}}".encode()):
        sent.append(payload)
        at_each(len(sent))
    # MQTT 5 reports the refusal, and MQTT 3 cannot.
    assert publisher.is_connected == (version == V5)
    return sent


def receive(broker, count):
    """Works while publishers are refused."""
    client = Client(broker, "worker", expiry=NEVER)
    payloads = [message.payload for message in client.receive(count)]
    client.unsubscribe("nothing")
    client.disconnect()
    return payloads


def wait_until_accepted(broker):
    publisher = Client(broker)
    wait_for(lambda: publisher.publish("probe", "saved", retain=True))
    assert publisher.publish("probe", "", retain=True)


@pytest.mark.parametrize("version", [V3, V5], ids=["3.1.1", "5"])
@pytest.mark.parametrize("limit", ["disk", "capacity"])
def test_a_full_store_refuses_publishers_until_a_subscriber_has_drained_it(
    broker, mount, version, limit
):
    setting = "plugin_opt_capacity 48MiB"
    if limit == "disk":
        broker.root = mount("disk", "48m") / "spanlog"
        setting = f"plugin_opt_root {broker.root}"
    broker.start(setting, "plugin_opt_segment_size 1MiB")
    # It has to be copied before any space becomes free.
    assert Client(broker).publish("lamp", "on", retain=True)
    create_session(broker, "worker", "jobs")
    for restarts in [False, True]:
        sent = publish_until_refused(broker, version, 30_000)
        assert len(sent) > 500
        if restarts:
            broker.crash_and_restart()
        assert receive(broker, len(sent)) == sent
        wait_for(lambda: len(broker.segments()) < 8)
        wait_until_accepted(broker)
    broker.crash_and_restart()
    assert drain(broker, "worker") == []
    assert retained(broker) == {"lamp": b"on"}


# The last segment would leave nothing of the first disk, and less than `refuse` of the second.
@pytest.mark.parametrize(("sizes", "least"), [(("32m", "296m"), 300), (("1g", "68m"), 40)])
def test_a_disk_keeps_room_for_copies(broker, mount, sizes, least):
    root, disk = mount("root", sizes[0]), mount("disk", sizes[1])
    broker.start(f"plugin_opt_root {root}/spanlog", f"plugin_opt_directory {disk}/segments")
    create_session(broker, "worker", "jobs")
    publisher = Client(broker)
    # More than the table takes of the first segment.
    lamps = {f"lamp/{number}": bytes(500_000) for number in range(14)}
    for topic, payload in lamps.items():
        assert publisher.publish(topic, payload, retain=True)
    sent = publish_until_refused(broker, V5, 500_000)
    assert len(sent) > least
    assert receive(broker, len(sent)) == sent
    wait_until_accepted(broker)
    broker.crash_and_restart()
    assert retained(broker) == lamps


# A plugin that measured only after several segments could meet one of these thresholds by chance.
@pytest.mark.parametrize("force", [60, 62])
def test_a_publisher_stops_at_a_custom_threshold_although_the_thread_is_busy(broker, mount, force):
    disk = mount("disk", "100m")
    broker.settings += [f"plugin_opt_directory {disk}/segments", "plugin_opt_segment_size 1MiB"]
    broker.start(f"plugin_opt_thresholds clean:{force + 1}MiB,force:{force}MiB,refuse:20MiB")
    with broker.without_plugin_thread():
        create_session(broker, "worker", "jobs")
        sent = publish_until_refused(broker, V5, 100_000)
        assert shutil.disk_usage(disk).free >= (force - 2) << 20
    assert len(sent) > 250
    assert receive(broker, len(sent)) == sent


def test_a_message_that_no_segment_can_hold_does_not_keep_a_disk_full(broker, mount):
    disk = mount("disk", "48m")
    settings = ["plugin_opt_segment_size 1MiB", "queue_qos0_messages true"]
    broker.start(f"plugin_opt_directory {disk}/segments", "max_packet_size 10000000", *settings)
    create_session(broker, "worker", "jobs")
    create_session(broker, "absent", "large")
    publisher = Client(broker)
    large = bytes(5_000_000)
    publisher.publish("large", large, 0)
    # It has to move to the table before any space becomes free.
    assert publisher.publish("lamp", "on", retain=True)
    sent = publish_until_refused(broker, V5, 100_000, lambda count: count == 200 and fill(disk))
    assert receive(broker, len(sent)) == sent
    wait_until_accepted(broker)
    # The store may then copy the table to its log, which fills the disk until the next deletion.
    broker.crash_and_restart()
    wait_until_accepted(broker)
    # That copy may also come later, and `drain` needs a broker that accepts its last message.
    broker.kill()
    os.remove(disk / "ballast")
    broker.start()
    assert drain(broker, "absent") == [large]


@pytest.mark.parametrize("lamps", [{}, {"lamp": b"on"}], ids=["obsolete", "live"])
def test_records_after_the_last_message_do_not_keep_a_disk_full(broker, mount, lamps):
    disk = mount("disk", "48m")
    broker.start(f"plugin_opt_directory {disk}/segments", "plugin_opt_segment_size 1MiB")
    publisher = Client(broker)
    assert publisher.publish("lamp", "off", retain=True)
    assert publisher.publish("lamp", lamps.get("lamp", ""), retain=True)
    broker.stop()
    # They stand for the store's copies of a large table.
    lines = broker.directory / "lines"
    lines.write_text(f"{0:100000}\n" * 200)
    broker.spanlog("append", "--topic", "copies", "--lines", lines)
    fill(disk)
    broker.start()
    wait_until_accepted(broker)
    broker.crash_and_restart()
    assert retained(broker) == lamps


def test_the_smallest_capacity_takes_messages(broker):
    broker.start("plugin_opt_capacity 4MiB", "plugin_opt_segment_size 512KiB")
    create_session(broker, "worker", "jobs")
    sent = publish_until_refused(broker, V5, 10_000)
    assert len(sent) > 20
    assert receive(broker, len(sent)) == sent
    wait_until_accepted(broker)


def last_segment_number(broker):
    return int(broker.segments()[-1].name) >> 20


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_a_full_store_does_not_copy_messages_for_the_padding_between_them(broker, restarts):
    broker.start("plugin_opt_capacity 48MiB", "plugin_opt_segment_size 1MiB")
    create_session(broker, "worker", "jobs")
    # Two of them leave nearly a third of each segment empty.
    sent = publish_until_refused(broker, V5, 360_000)
    if restarts:
        broker.crash_and_restart()
    assert receive(broker, 4) == sent[:4]
    # The plugin has decided about the following messages before it deletes these.
    wait_for(lambda: int(broker.segments()[0].name) >> 20 >= 2)
    broker.stop()
    assert last_segment_number(broker) <= len(sent) // 2


@pytest.mark.parametrize(("capacity", "mixed", "total"), [(48, 30, 56), (16, 9, 16)])
def test_a_full_store_gains_the_padding_that_obsolete_messages_have_caused(
    broker, capacity, mixed, total
):
    broker.start(f"plugin_opt_capacity {capacity}MiB", "plugin_opt_segment_size 1MiB")
    create_session(broker, "worker", "jobs")
    publisher = Client(broker)
    # Each job keeps the next lamp out of its segment.
    for number in range(mixed):
        assert publisher.publish(f"lamp/{number}", bytes(480_000), retain=True)
        assert publisher.publish("jobs", bytes(100_000))
    assert len(receive(broker, mixed)) == mixed
    # They fit only once the lamps share their segments.
    for number in range(mixed, total):
        wait_for(lambda n=number: publisher.publish(f"lamp/{n}", bytes(500_000), retain=True))
    broker.crash_and_restart()
    assert len(retained(broker)) == total


@pytest.mark.parametrize("size", [100, 16_000, 400_000])
def test_nothing_acknowledged_is_lost_if_another_program_fills_the_disk(broker, mount, size):
    disk = mount("disk", "100m")
    broker.start(f"plugin_opt_root {disk}/spanlog", "plugin_opt_segment_size 1MiB")
    names = ["worker", *map(str, range(20))]
    for name in names:
        create_session(broker, name, "jobs")
    sent = publish_until_refused(broker, V5, size, lambda count: count == 10 and fill(disk))
    broker.crash_and_restart()
    assert receive(broker, len(sent)) == sent
    os.remove(disk / "ballast")
    wait_until_accepted(broker)
    assert drain(broker, names[-1]) == sent


def test_a_message_for_thousands_of_subscriptions_survives_a_full_disk(broker, mount):
    disk = mount("disk", "200m")
    broker.start(f"plugin_opt_root {disk}/spanlog", "plugin_opt_probe_interval 1d")
    # The deliveries of one message double the table, whose file has no room for that.
    name = "n" * 390
    count = 4000
    client = Client(broker, name, expiry=NEVER)
    for number in range(count):
        client.subscribe(f"$share/{number}/jobs", 1)
    client.disconnect()
    publisher = Client(broker)
    fill(disk)
    assert publisher.publish("jobs", "job")
    broker.kill()
    os.remove(disk / "ballast")
    broker.start()
    assert f"{count} queued" in broker.log()


def test_the_reserve_follows_the_subscriptions(broker):
    def reserve():
        return sum(key.startswith("reserve") for key in broker.table())

    broker.start()
    client = Client(broker, "n" * 400, expiry=NEVER)
    for number in [*range(200), *range(200)]:
        client.subscribe(str(number))
    assert client.publish("0", "")
    assert reserve() == 4
    broker.crash_and_restart()
    assert reserve() == 4
    Client(broker, "n" * 400).disconnect()
    assert Client(broker).publish("lamp", bytes(600_000), retain=True)
    wait_for(lambda: reserve() == 1)


def test_a_message_that_no_segment_can_hold_is_refused(broker):
    broker.start("plugin_opt_segment_size 1MiB")
    create_session(broker, "worker", "jobs")
    publisher = Client(broker)
    assert not publisher.publish("jobs", bytes(1_100_000))
    assert publisher.publish("jobs", bytes(500_000))
    broker.crash_and_restart()
    assert drain(broker, "worker") == [bytes(500_000)]


@pytest.mark.parametrize("remedy", ["none", "repair"])
@pytest.mark.parametrize("end", ["kill", "stop"])
def test_a_corrupt_record_costs_only_its_message(broker, end, remedy):
    broker.start()
    create_session(broker, "worker", "jobs")
    publisher = Client(broker)
    sent = [b"payload-%02d" % number for number in range(20)]
    for payload in sent:
        assert publisher.publish("jobs", payload)
    assert publisher.publish("lamp", "on", retain=True)
    getattr(broker, end)()
    with open(broker.segments()[0], "r+b") as segment:
        segment.seek(segment.read().index(b"payload-10"))
        segment.write(b"P")
    if remedy == "repair":
        broker.spanlog("repair", "--apply")

    broker.start()
    assert "1 messages are corrupt or missing" in broker.log()
    assert drain(broker, "worker") == sent[:10] + sent[11:]
    assert retained(broker) == {"lamp": b"on"}


def test_the_broker_does_not_start_without_a_disk_that_has_messages(broker, tmp_path):
    disks = [tmp_path / name for name in ["one", "two"]]
    settings = [f"plugin_opt_directory {disk}" for disk in disks]
    broker.start(*settings, "plugin_opt_segment_size 64KiB")
    create_session(broker, "worker", "jobs")
    publisher = Client(broker)
    sent = [b"%10000d" % number for number in range(40)]
    for payload in sent:
        assert publisher.publish("jobs", payload)
    broker.kill()
    assert all(len(list(disk.glob("0*"))) >= 3 for disk in disks)

    disks[1].rename(tmp_path / "unmounted")
    assert str(disks[1]) in broker.fail_to_start()
    (tmp_path / "unmounted").rename(disks[1])
    broker.start()
    assert drain(broker, "worker") == sent


def test_an_abandoned_session_does_not_keep_the_log(broker):
    broker.start("plugin_opt_segment_size 64KiB")
    create_session(broker, "abandoned", "rare")
    publisher = Client(broker)
    assert publisher.publish("rare", "first")
    for number in range(1000):
        assert publisher.publish("lamp", f"{number:5000}", retain=True)
    wait_for(lambda: len(broker.segments()) < 16)
    broker.crash_and_restart()
    assert drain(broker, "abandoned") == [b"first"]


@pytest.mark.parametrize(
    ("setting", "text"),
    [
        ("plugin_opt_retention 1h", "remove plugin_opt_retention"),
        ("plugin_opt_segment_size 1", "segment_size"),
        ("plugin_opt_capacity 32MiB", "8 segments"),
        ("plugin_opt_thresholds force:full", "thresholds"),
        ("plugin_opt_colour red", "unknown option colour"),
    ],
)
def test_a_bad_option_is_named(broker, setting, text):
    broker.settings.append(setting)
    assert re.search(f"spanlog: .*{text}", broker.fail_to_start())


def test_only_a_new_store_needs_a_disk_of_eight_segments(broker, mount):
    disk = mount("disk", "56m")
    broker.settings.append(f"plugin_opt_directory {disk}/segments")
    assert "a disk must hold 8 segments" in broker.fail_to_start()
    shutil.rmtree(broker.root)
    shutil.rmtree(disk / "segments")
    broker.start("plugin_opt_segment_size 4MiB")
    assert Client(broker).publish("lamp", "on", retain=True)
    broker.kill()
    subprocess.run(["mount", "-o", "remount,size=28m", disk], check=True)
    broker.start()
    assert "no disk holds 8 segments" in broker.log()
    assert retained(broker) == {"lamp": b"on"}


def test_a_store_of_another_format_is_refused(broker):
    broker.spanlog("init")
    broker.spanlog("state", "set", "format", "mosquitto 2")
    assert 'the store has the format "mosquitto 2"' in broker.fail_to_start()


def test_a_reload_keeps_the_store(broker):
    broker.start("plugin_opt_durability group")
    create_session(broker, "worker", "jobs")
    broker.process.send_signal(signal.SIGHUP)
    wait_for(lambda: "Reloading config" in broker.log())
    assert Client(broker).publish("jobs", "job")
    broker.crash_and_restart()
    assert drain(broker, "worker") == [b"job"]
