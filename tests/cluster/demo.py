"""Demonstrates a group on etcd. `make demo-replication` builds what it needs and runs it."""

import os
import sys
import tempfile
import time
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import history
from faults import flip_bit, kill, list_records
from group import LEASE, Group
from server import spanlog

HAS_COLOR = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
BOLD, GOOD, BAD, OFF = ("\033[1m", "\033[32m", "\033[31m", "\033[0m") if HAS_COLOR else ("",) * 4
STEPS = count(1)


def say(text):
    """Begins a step. Returns the time."""
    print(f"\n{BOLD}{next(STEPS)}. {text}{OFF}")
    return time.monotonic()


def confirm(text):
    print(f"   {GOOD}ok{OFF} {text}")


def show_leader(group):
    print(f"   $ spanlog replication --root {group.leader.name}")
    for line in spanlog("replication", "--root", group.leader.root).splitlines():
        print(f"     {line}".rstrip())


def confirm_appends(group, start):
    group.wait_for_append()
    outage = history.measure_outage(group.events, start)
    confirm(f"{group.leader.name} leads; appends paused for {outage:.2f} s")


def confirm_healing(group, text):
    start = time.monotonic()
    group.wait_until_healthy()
    confirm(f"{text} after {time.monotonic() - start:.2f} s; the three logs are identical")


def demonstrate(group):
    say("Start three members of etcd and three nodes")
    print(f"   $ ETCD={group.etcd.urls}")
    for machine in group.machines:
        options = f"--etcd $ETCD --group orders --peer-listen {machine.address} $TLS"
        print(f"   $ spanlog serve --root {machine.name} {options} &")
    print("   Beside each node, a Python program appends, consumes jobs and updates the state,")
    print("   and another one reads. They record all that they see.")
    group.start()
    show_leader(group)

    old = group.leader
    start = say(f"Kill the leader {old.name} and its programs; its lease lasts {LEASE} s")
    with kill([old]):
        confirm_appends(group, start)
    confirm_healing(group, f"{old.name} is restarted, and follows")

    old = group.leader
    start = say(f"Kill the leader {old.name}, erase its disk, and restart it at once")
    with kill([old]):
        old.erase()
    confirm_appends(group, start)
    confirm_healing(group, f"{old.name} has copied the log")

    follower = group.followers[0]
    say(f"Flip a bit in the oldest message of {follower.name}")
    path, offset, record = next(row for row in list_records(follower) if b"\x06orders" in row[2])
    flip_bit(path, offset + record.index(b"\x06orders") - 1)
    confirm_healing(group, f"{follower.name} has fetched the record from a peer")

    start = say(f"Switch over to {follower.name}, as `spanlog replication promote` does")
    group.promote(follower)
    confirm_appends(group, start)
    group.wait_until_healthy()
    show_leader(group)

    start = say("Kill all members of etcd, and wait for longer than the lease")
    group.etcd.kill()
    time.sleep(LEASE + 1)
    confirm_appends(group, start)

    say("Compare what the programs have seen with what each node has")
    if broken := group.finish():
        sys.exit(f"   {BAD}FAILED{OFF} {broken}")
    print(f"   {history.summarize(group.events)}")
    confirm("nothing acknowledged is lost, nothing read is removed, no flushed job has returned")


def main():
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="spanlog-demo.")))
        demonstrate(Group(stack, work, size=3, is_isolated=False))


if __name__ == "__main__":
    main()
