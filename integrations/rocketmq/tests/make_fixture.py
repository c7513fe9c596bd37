"""Writes fixture/: the store of a JVM broker whose consumers stopped in the middle of their work.

The body of each message names its state. Run this on an idle machine, in the repository's root:

    cargo xtask bench rocketmq --profile dev -- --help    # builds the Java programs
    python3 integrations/rocketmq/tests/make_fixture.py
"""

import json
import subprocess
import tempfile
import time
from pathlib import Path

import jvm
from clients import Driver

# A lease or delay, in seconds, that ends after the broker stops. Tests pass once it has ended.
LONG = 180
TOPICS = {"orders": 2, "steps": 1, "later": 1, "transfers": 1, "legacy": 2, "%RETRY%classic": 1}
GROUPS = {"billing": False, "ordered": True, "classic": False}
SIZES = {
    "mappedFileSizeCommitLog": 65536,
    "mappedFileSizeConsumeQueue": 400,
    "maxHashSlotNum": 50,
    "maxIndexNum": 200,
}
SETTINGS = SIZES | {"mappedFileSizeTimerLog": 1 << 20, "recallMessageEnable": "true"}


def leave_orders(producer, consumer):
    def send(*states):
        count = len([producer.send(f"{state}-{n}") for state in states for n in range(2)])
        # Lets the broker index the messages, so that they share a POP checkpoint.
        time.sleep(1)
        return count

    def receive(count, lease):
        for message in consumer.each(count, lease=lease):
            if "retry" in message.body and message.attempt == 1:
                continue
            if "renewed" in message.body:
                consumer.renew(message, LONG + 10)
            if "acked" in message.body:
                consumer.ack(message)

    receive(send("early-acked", "retry-leased", "retry-acked", "retry-renewed"), 10)
    receive(6, LONG)
    receive(send("leased", "acked", "renewed", "renewed-acked"), LONG)
    receive(send("retry-unreceived"), 10)
    send("unreceived")


def leave_steps(producer, consumer):
    for body in ("acked-0", "acked-1", "leased-2", "leased-3", "unreceived-4", "unreceived-5"):
        producer.send(body, group="customer")
    for message in list(consumer.each(4, lease=LONG))[:2]:
        consumer.ack(message)


def leave_parked(later, transfers):
    now = int(time.time())
    later.send("delivered", due=now + 3)
    later.send("pending", due=now + LONG)
    later.recall(later.send("recalled", due=now + LONG))
    transfers.commit(transfers.prepare("committed"))
    transfers.rollback(transfers.prepare("rolled-back"))
    transfers.prepare("open")


def fill(home):
    jvm.write_tables(home / "store/config", TOPICS, GROUPS)
    with jvm.broker(home, SETTINGS, jvm.SHORT_RUN) as broker:
        driver = Driver("java", broker.address, home)
        leave_orders(driver.producer(), driver.simple())
        leave_steps(driver.producer("steps"), driver.simple("steps", "ordered"))
        leave_parked(driver.producer("later"), driver.producer("transfers"))
        driver.kill()
        java = jvm.java(jvm.HERE / "java/target/broker", home)
        subprocess.run([*java, *jvm.SHORT_RUN, "Classic", broker.name_server], check=True)
        # Lets the broker move the messages with short leases and delays to the retry topics.
        time.sleep(20)


def main():
    fixture = jvm.HERE / "fixture"
    fixture.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as home:
        fill(Path(home))
        tar = ["tar", "--sparse", "--numeric-owner", "--exclude=rocksdbstore", "-czf"]
        subprocess.run([*tar, fixture / "store.tar.gz", "-C", home, "store"], check=True)
    config = {"rocketmq": "5.5.0", "paths": ["commitlog"], "set": SIZES}
    (fixture / "config.json").write_text(json.dumps(config, indent=1) + "\n")


if __name__ == "__main__":
    main()
