"""Groups on etcd in network namespaces, with mutual TLS and with the faults of faults.py.

SPANLOG_SEED selects the order of the faults and their victims. `make stress` sets SPANLOG_ROUNDS.
"""

import os
import random
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import history
import jvm
import pytest
from faults import MULTIPLE, SECOND_DISKS, SINGLE, Faults, kill
from group import LEASE, Group
from hosts import find_obstacle

IS_STRESS = "SPANLOG_ROUNDS" in os.environ
ROUNDS = int(os.environ.get("SPANLOG_ROUNDS", "1"))
# Other tests keep the machine busy, except in `make stress`.
MAX_OUTAGE = LEASE + 2 if IS_STRESS else 60


@pytest.fixture
def start_group(tmp_path):
    if obstacle := find_obstacle():
        pytest.skip(obstacle)

    def start(size, **options):
        print(f"the logs and the history are in {tmp_path}")
        group = Group(stack, tmp_path, size, **options)
        group.start()
        return group

    with ExitStack() as stack:
        yield start


@pytest.mark.parametrize("repetition", range(ROUNDS))
@pytest.mark.parametrize("size", [3, 5])
def test_group_keeps_its_guarantees_through_all_faults(start_group, size, repetition):
    seed = int(os.environ.get("SPANLOG_SEED", random.getrandbits(32) if repetition else size))
    print(f"SPANLOG_SEED={seed}")
    has_second_disks = size == 3
    group, chance = start_group(size, has_second_disks=has_second_disks), random.Random(seed)
    group.fill_state()
    faults, too_long = Faults(group, chance), {}
    plan = SINGLE + SECOND_DISKS * has_second_disks + MULTIPLE * (4 if IS_STRESS else 1)
    for fault in chance.sample(plan, len(plan)):
        print(f"{time.monotonic():.1f} {fault.__name__}, while {group.leader.name} leads")
        outage = faults.inject(fault)
        print(f"  appends paused for {outage:.2f} s")
        if fault not in MULTIPLE and outage > MAX_OUTAGE:
            too_long[fault.__name__] = outage
    assert group.finish() == {}
    print(history.summarize(group.events))
    assert too_long == {}


def test_checker_notices_the_forced_promotion_of_a_stale_node(start_group):
    group = start_group(3)
    stale = group.followers[0]
    others = [machine for machine in group.machines if machine is not stale]
    with kill([stale]):
        missed = tuple(group.wait_for_append()["messages"][0])
        known = len(group.events)

        def has_progress():
            events = group.events[known:]
            is_read = missed in history.collect_messages(history.select(group.events, "read"))
            # The first of these updates may have begun before the kill.
            return is_read and len(history.select(events, "counted")) > 1

        group.wait_until(has_progress, "a read and an update of the state")
        with kill(others):
            for machine in others:
                machine.erase()
    group.promote(stale, force=True)
    assert group.finish().keys() >= {
        "an acknowledged message is lost",
        "a message that was read is removed",
        "an offset has two messages",
        "an update of the state is lost",
    }


def test_demo():
    environment = os.environ | {"PYTHONPATH": str(jvm.HERE)}
    command = [sys.executable, Path(__file__).with_name("demo.py")]
    done = subprocess.run(command, check=False, capture_output=True, text=True, env=environment)
    assert done.returncode == 0, done.stdout + done.stderr
