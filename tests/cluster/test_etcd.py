"""The agent against a real etcd. test_chaos.py has the faults of networks and disks."""

import fcntl
import json
import os
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
from etcd import Etcd
from hosts import find_obstacle
from server import HANG_TIMEOUT, wait_until

# No lease ends during a test, so what happens does not wait for one, nor depend on the load.
LONG_LEASE = "--lease=1h"
SMALL_SEGMENTS = "--segment-size=64KiB"


@pytest.fixture
def create_etcd(tmp_path):
    with ExitStack() as stack:

        def create(*member_options, **options):
            etcd = Etcd(tmp_path / "etcd", **options)
            stack.callback(etcd.close)
            for member in etcd.members:
                member.options += member_options
            return etcd.start()

        yield create


def flags(node, etcd):
    listen = (f"--peer-listen={node.address}", "--peer-allow-plain=127.0.0.1")
    return [*etcd.options, "--group=orders", *listen]


def start_group(create_node, etcd, *options):
    nodes = [create_node(name) for name in "abc"]
    for node in nodes:
        node.serve(*flags(node, etcd), SMALL_SEGMENTS, *options)
    wait_for_members(etcd, nodes)
    return nodes


def state(etcd):
    return json.loads(etcd.ctl("get", "--print-value-only", "/spanlog/orders/state") or "{}")


def wait_for_members(etcd, nodes):
    def members():
        return {node.address: node.report()["incarnation"] for node in nodes}

    def describe():
        return "\n".join([str(state(etcd)), *(node.describe() for node in nodes)])

    wait_until(lambda: state(etcd).get("in_sync") == members(), describe)


def find_leader(nodes):
    return wait_until(lambda: next((n for n in nodes if n.report()["state"] == "leading"), None))


def run(node, *arguments):
    command = [os.environ["SPANLOG"], *arguments, "--root", node.root]
    return subprocess.run(command, check=False, capture_output=True, timeout=HANG_TIMEOUT)


def append(nodes, body):
    """Appends at the leader, which can change on a busy machine, and waits for all readers."""
    arguments = ("append", "--topic=orders", f"--id={body[:20]}", body)
    wait_until(lambda: run(find_leader(nodes), *arguments).returncode == 0)
    wait_until(lambda: all(body in node.bodies() for node in nodes))


@contextmanager
def hang_flushes(*target):
    """Lets no flush of the threads end that these options of strace select."""
    options = ("--trace=fsync,fdatasync", "--inject=fsync,fdatasync:delay_enter=3600s", *target)
    with subprocess.Popen(["strace", "-o/dev/null", *options], stderr=subprocess.PIPE) as strace:
        try:
            assert b"attached" in strace.stderr.readline()
            yield
        finally:
            strace.kill()


def find_thread(node, name):
    for thread in Path(f"/proc/{node.process.pid}/task").iterdir():
        # Other threads may end meanwhile.
        with suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "comm").read_text() == f"{name}\n":
                return thread.name
    pytest.fail(f"no thread is called {name}")


def test_failover_works_with_tls_and_after_tokens_have_expired(create_etcd, create_node, tmp_path):
    etcd = create_etcd("--auth-token-ttl=2", "--bcrypt-cost=4", "--logger=zap", has_tls=True)
    etcd.ctl("role", "add", "orders")
    etcd.ctl("role", "grant-permission", "orders", "--prefix", "readwrite", "/spanlog/orders/")
    for user in ("root", "orders"):
        etcd.ctl("user", "add", f"{user}:secret")
        etcd.ctl("user", "grant-role", user, user)
    etcd.ctl("auth", "enable")

    def serve(name, password):
        file = tmp_path / f"{name}.password"
        file.write_text(f"{password}\n")
        node = create_node(name)
        user = ("--etcd-user=orders", f"--etcd-password-file={file}")
        return node.serve(*flags(node, etcd), SMALL_SEGMENTS, *user)

    stranger = serve("stranger", "guess")
    wait_until(lambda: "authentication failed" in stranger.output)
    assert stranger.report()["state"] == "waiting"
    stranger.stop()

    nodes = [serve(name, "secret") for name in "abc"]
    append(nodes, "first")
    wait_until(lambda: etcd.output.count("deleted a simple token") >= len(nodes))
    leader = find_leader(nodes)
    leader.kill()
    nodes.remove(leader)
    append(nodes, "second")
    assert nodes[0].bodies() == ["first", "second"]


def test_nodes_avoid_a_member_of_etcd_that_is_paused(create_etcd, create_node):
    etcd = create_etcd(size=3)
    nodes = start_group(create_node, etcd)
    for number, member in enumerate(etcd.members):
        leader = find_leader(nodes)
        member.process.send_signal(signal.SIGSTOP)
        leader.kill()
        append([node for node in nodes if node is not leader], f"without-{number}")
        member.process.send_signal(signal.SIGCONT)
        leader.serve(*flags(leader, etcd))
        etcd.start()
        wait_for_members(etcd, nodes)


def test_promote_and_a_signal_hand_over_without_waiting_for_a_lease(create_etcd, create_node):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd, LONG_LEASE)
    append(nodes, "first")
    follower = next(node for node in nodes if node.address != state(etcd)["leader"])
    assert follower.run("replication promote")[0]["state"] == "leading"
    other = next(node for node in nodes if node is not follower)
    wait_until(lambda: follower.address.encode() in run(other, "append", "--topic=t", "x").stderr)

    wait_for_members(etcd, nodes)
    follower.stop()
    nodes.remove(follower)
    assert state(etcd)["leader"] != follower.address
    assert etcd.ctl("get", f"/spanlog/orders/nodes/{follower.address}") == ""
    append(nodes, "second")


def test_a_deposed_leader_follows_although_its_disk_hangs(create_etcd, create_node):
    """Otherwise its clients would stay with it, and wait for followers that have left."""
    # Attaching to a process needs root too.
    if obstacle := find_obstacle():
        pytest.skip(obstacle)
    etcd = create_etcd()
    nodes = start_group(create_node, etcd, LONG_LEASE)
    leader = find_leader(nodes)

    def saved_state():
        key = etcd.ctl("get", "--print-value-only", f"/spanlog/orders/nodes/{leader.address}")
        group = state(etcd)
        is_final = group["floor"]["log_epoch"] == group["epoch"]
        is_final = is_final and group["voters"] == group["stores"]
        return is_final and json.loads(key)["version"] == group["version"] and group

    group = wait_until(saved_state)
    successor = next(node for node in nodes if node is not leader)
    group.update(leader=successor.address, epoch=group["epoch"] + 1, version=group["version"] + 1)
    with hang_flushes("-p", find_thread(leader, "spanlog-agent")):
        etcd.ctl("put", "/spanlog/orders/state", json.dumps(group))
        wait_until(lambda: leader.report()["leader"] == successor.address, leader.describe)
    append(nodes, "first")


def test_new_stores_get_the_segment_size_of_their_group(create_etcd, create_node):
    etcd = create_etcd()
    first, second = (create_node(name) for name in "ab")
    first.serve(*flags(first, etcd), LONG_LEASE, SMALL_SEGMENTS)
    wait_until(lambda: etcd.ctl("get", "/spanlog/orders/segment_size"))
    second.serve(*flags(second, etcd), LONG_LEASE)
    append([first, second], "first")

    # Without a size, the first store selects one.
    third = create_node("c")
    third.serve(*flags(third, etcd), LONG_LEASE, "--etcd-prefix=/other")
    get = ("get", "--print-value-only", "/other/orders/segment_size")
    wait_until(lambda: int(etcd.ctl(*get)) >= 8 << 20)


def test_a_node_stays_in_its_group_when_a_program_owns_its_store(create_etcd, create_node):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd)
    node = find_leader(nodes)
    refused = run(node, "serve", *flags(node, etcd))
    assert b"another process connects the store to etcd" in refused.stderr

    # The program knows nothing of the group.
    program = create_node("program")
    program.root = node.root
    program.serve()
    node.stop()
    wait_until(lambda: '"group":null' in program.output)
    node.serve(*flags(node, etcd))
    wait_for_members(etcd, nodes)
    wait_until(lambda: run(node, "replication", "promote").returncode == 0)
    append(nodes, "first")

    # The agent still runs, but must not keep a store that hangs in the lead.
    program.process.send_signal(signal.SIGSTOP)
    append([other for other in nodes if other is not node], "second")
    program.kill()
    wait_for_members(etcd, nodes)
    append(nodes, "third")


@pytest.mark.parametrize(
    "fault",
    [
        "fsync,fdatasync,msync:error=EIO",
        "fsync,fdatasync,msync:delay_enter=600s",
        "pwrite64,pwritev,getxattr,lgetxattr,fgetxattr:error=EIO",
    ],
)
def test_a_leader_with_a_sick_disk_is_replaced_and_returns(create_etcd, create_node, fault):
    # Attaching to a process needs root too.
    if obstacle := find_obstacle():
        pytest.skip(obstacle)
    etcd = create_etcd()
    nodes = [create_node(name) for name in "abc"]
    for node in nodes:
        node.timeouts = ("--peer-timeout=5s", "--replication-timeout=2s")
        node.serve(*flags(node, etcd), SMALL_SEGMENTS, LONG_LEASE)
    wait_for_members(etcd, nodes)
    append(nodes, "first")
    leader = find_leader(nodes)
    writer = [os.environ["SPANLOG"], "append", "--root", leader.root, "--topic=other", "x"]
    writers = []

    def has_failed_over():
        if not writers or writers[-1].poll() is not None:
            writers.append(subprocess.Popen(writer))
        return state(etcd)["leader"] != leader.address

    options = (f"--trace={fault.split(':')[0]}", f"--inject={fault}", f"-p{leader.process.pid}")
    with subprocess.Popen(["strace", "-fqo/dev/null", *options]) as strace:
        try:
            wait_until(has_failed_over)
        finally:
            strace.kill()
    writers[-1].wait(HANG_TIMEOUT)
    append(nodes, "second")
    wait_for_members(etcd, nodes)


def test_a_node_that_has_lost_a_disk_continues_once_another_has_the_log(
    create_etcd, create_node, tmp_path
):
    etcd = create_etcd()
    nodes = [create_node(name) for name in "abc"]

    def launch(node):
        disks = [f"--directory={tmp_path}/{node.root.name}-{disk}" for disk in (1, 2)]
        return node.launch(*flags(node, etcd), SMALL_SEGMENTS, "--lease=2s", *disks)

    wait_for_members(etcd, [launch(node).wait_until_open() for node in nodes])
    bodies = [letter * 40_000 for letter in "abcdef"]
    for body in bodies:
        append(nodes, body)
    # The set keeps two nodes, so the next election needs the vote of the damaged one.
    nodes[2].stop()
    wait_for_members(etcd, nodes[:2])
    for node in nodes[:2]:
        node.kill()
    lost = next(tmp_path.glob(f"a-?/{5 << 16:020}")).parent
    shutil.rmtree(lost)
    segments = [path for path in tmp_path.glob("a-?/0*") if int(path.name) < 5 << 16]

    # As far as it can know, the other nodes have lost even more.
    launch(nodes[0]).wait_for_output("waiting for another node", count=2)
    assert segments and all(path.exists() for path in segments)
    for node in nodes[1:]:
        launch(node).wait_until_open()
    nodes[0].wait_until_open()
    wait_for_members(etcd, nodes)
    nodes[0].wait_for_bodies(bodies)
    assert not lost.exists() and "discarding" not in nodes[0].output

    # Only etcd still knows that these segments belong to the group, so the node waits for it.
    nodes[1].stop()
    shutil.rmtree(nodes[1].root)
    etcd.kill()
    launch(nodes[1]).wait_for_output("waiting for another node", count=2)
    etcd.start()
    nodes[1].wait_until_open()
    nodes[1].wait_for_bodies(bodies)


def test_a_damaged_node_does_not_trust_keys_that_etcd_cannot_expire(create_etcd, create_node):
    # Attaching to a process needs root too.
    if obstacle := find_obstacle():
        pytest.skip(obstacle)
    etcd = create_etcd()
    nodes = start_group(create_node, etcd, "--lease=2s")
    for letter in "abcd":
        append(nodes, letter * 40_000)
    node = nodes[0]
    node.stop()
    wait_for_members(etcd, nodes[1:])
    (node.root / f"commitlog/{1 << 16:020}").write_bytes(b"not a segment")
    leases = set(etcd.ctl("lease", "list").splitlines()[1:])
    # Its grace period of five leases outlasts the next steps, even on a busy machine.
    node.launch(*flags(node, etcd), "--lease=6s").wait_for_output("waiting for another node")
    wait_until(lambda: set(etcd.ctl("lease", "list").splitlines()[1:]) - leases)

    # With a disk that hangs, etcd still renews leases, but deletes no keys.
    with hang_flushes("-f", f"-p{etcd.members[0].process.pid}"):
        put = ["etcdctl", f"--endpoints={etcd.urls}", "--command-timeout=1s", "put", "a", "b"]
        wait_until(lambda: subprocess.run(put, check=False).returncode != 0)
        for other in nodes[1:]:
            other.kill()
        wait_until(
            lambda: "discarding" in node.output or node.output.count("waiting for another") > 1
        )
    assert "discarding" not in node.output


def test_a_node_keeps_running_if_its_store_is_locked_just_before_it_discards_the_log(
    create_etcd, create_node, tmp_path
):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd, "--lease=2s")
    bodies = [letter * 40_000 for letter in "abcd"]
    for body in bodies:
        append(nodes, body)
    node = nodes[0]
    node.wait_for_bodies(bodies)
    node.stop()
    wait_for_members(etcd, nodes[1:])
    (node.root / f"commitlog/{1 << 16:020}").write_bytes(b"not a segment")

    # The server stops whenever it opens its lock file, which is before it takes the lock.
    lock_path = node.root / "lock"
    trace = tmp_path / "trace"
    trace.touch()
    node.launcher = ("strace", "-D", "-o", trace, "-P", lock_path, "--inject=%file:signal=STOP")
    resumed = 0

    def has_reached(condition):
        """Resumes the server if it has stopped before the condition holds."""
        nonlocal resumed
        is_stopped = trace.read_text().count("stopped by SIGSTOP") > resumed
        if condition() or started.done():
            return True
        if is_stopped:
            resumed += 1
            node.process.send_signal(signal.SIGCONT)
        return False

    with ThreadPoolExecutor() as pool:
        started = pool.submit(node.serve, *flags(node, etcd), "--lease=2s")
        wait_until(lambda: has_reached(lambda: "discarding the log" in node.output))
        with lock_path.open("r+") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX)
            wait_until(lambda: has_reached(lambda: "cannot discard the log yet" in node.output))
        wait_until(lambda: has_reached(started.done))
        started.result()
    assert "cannot discard the log yet" in node.output
    node.wait_for_bodies(bodies)


def test_a_leader_that_loses_a_segment_while_it_runs_fetches_it(create_etcd, create_node):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd, "--lease=2s", "--max-maps=4")
    bodies = [letter * 40_000 for letter in "abcdefgh"]
    for body in bodies:
        append(nodes, body)
    node = find_leader(nodes)
    (node.root / f"commitlog/{1 << 16:020}").unlink()
    # The leader notices the loss when a new node asks for the segment.
    new = create_node("d")
    nodes.append(new.serve(*flags(new, etcd), "--lease=2s"))
    wait_for_members(etcd, nodes)
    wait_until(lambda: node.bodies() == new.bodies() == bodies)
    assert "discarding" not in node.output


def test_mistakes_of_an_operator_do_not_harm_a_working_group(create_etcd, create_node):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd, LONG_LEASE)
    append(nodes, "first")
    stray = next(node for node in nodes if node.address != state(etcd)["leader"])
    stray.stop()
    mistyped = [flag.replace("orders", "ordres") for flag in flags(stray, etcd)]
    assert b"belongs to the group orders" in run(stray, "serve", *mistyped).stderr

    # Force at a node with a log of its own would make all others diverge.
    stray = create_node("stray")
    stray.run("init", SMALL_SEGMENTS)
    stray.append(["alone"])
    stray.timeouts = ("--replication-timeout=1s",)
    stray.serve(*flags(stray, etcd), LONG_LEASE).wait_for("diverged")
    epoch = state(etcd)["epoch"]
    refusal = run(stray, "replication", "promote", "--force", "--apply")
    assert b"stop the other nodes" in refusal.stderr
    assert state(etcd)["epoch"] == epoch


def test_health_shows_that_etcd_is_down_and_that_appends_wait(create_etcd, create_node):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd, LONG_LEASE)
    leader = find_leader(nodes)
    follower = next(node for node in nodes if node is not leader)
    wait_until(lambda: b"failover" not in run(leader, "disks").stdout)
    # The leader of a new group waits until etcd shows that the others remember it.
    append(nodes, "first")
    etcd.members[0].kill()
    for node in leader, follower:
        wait_until(lambda node=node: b"no failover is possible" in run(node, "disks").stdout)
    assert run(leader, "disks").returncode == 0
    follower.kill()
    wait_until(lambda: run(leader, "disks").returncode == 5)
    etcd.start()
    wait_until(lambda: run(leader, "disks").returncode == 0)
    assert not leader.report()["lacks_coordinator"]


def test_the_nodes_restore_the_keys_that_etcd_has_lost(create_etcd, create_node):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd, LONG_LEASE)
    append(nodes, "first")
    epoch = state(etcd)["epoch"]
    etcd.ctl("del", "--prefix", "/spanlog/")
    wait_for_members(etcd, nodes)
    append(nodes, "second")
    assert state(etcd)["epoch"] == epoch

    # Only their stores know the group now, one of them with a corrupt file.
    for node in nodes:
        node.kill()
    etcd.restore()
    etcd.start()
    (nodes[0].root / ".spanlog/agent").write_bytes(b"garbage")
    assert b".spanlog/agent" in run(nodes[0], "verify").stdout
    for node in nodes:
        node.serve(*flags(node, etcd), LONG_LEASE)
    append(nodes, "third")
    assert [node.bodies() for node in nodes] == [["first", "second", "third"]] * 3
    assert state(etcd)["forced_epoch"] == 0
    nodes[0].run("verify")


def test_a_member_of_a_restored_state_waits_for_a_node_that_knows_more(create_etcd, create_node):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd)
    backup = etcd.back_up()
    leader = find_leader(nodes)
    stale, other = (node for node in nodes if node is not leader)
    stale.process.send_signal(signal.SIGSTOP)
    append([leader, other], "first")
    etcd.restore(backup)
    for node in leader, other:
        node.kill()
    shutil.rmtree(leader.root)
    etcd.start()
    stale.process.send_signal(signal.SIGCONT)
    leader.serve(*flags(leader, etcd))
    wait_until(lambda: "must confirm" in (stale.report()["problem"] or ""), stale.describe)
    other.serve(*flags(other, etcd))
    append(nodes, "second")
    assert [node.bodies() for node in nodes] == [["first", "second"]] * 3


def test_two_of_five_nodes_continue_only_by_force(create_etcd, create_node):
    """Otherwise the other three could not tell that a restored etcd is outdated."""
    etcd = create_etcd()
    nodes = [create_node(name) for name in "abcde"]
    for node in nodes:
        node.timeouts = ("--replication-timeout=5s",)
        node.serve(*flags(node, etcd), SMALL_SEGMENTS)
    wait_for_members(etcd, nodes)
    wait_until(lambda: len(state(etcd)["voters"]) == len(nodes))
    append(nodes, "first")
    leader = find_leader(nodes)
    follower, *lost = (node for node in nodes if node is not leader)
    for node in lost:
        node.process.send_signal(signal.SIGSTOP)
    for node in lost:
        node.kill()
    keys = ("get", "--prefix", "--keys-only", "/spanlog/orders/nodes/")
    wait_until(lambda: len(etcd.ctl(*keys).split()) == 2)
    nodes = [leader, follower]
    assert all(run(node, "append", "--topic=other", "x").returncode != 0 for node in nodes)

    follower = wait_until(lambda: next((n for n in nodes if n.report()["leader"]), None))
    follower.run("replication promote", "--force", "--apply")
    append(nodes, "second")
    # A message that was not acknowledged may survive.
    for node in nodes:
        assert [body for body in node.bodies() if body != "x"] == ["first", "second"]


def test_a_second_deployment_with_the_same_names_has_to_wait(create_etcd, create_node):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd, LONG_LEASE)
    before = state(etcd)
    for node in nodes:
        twin = create_node(f"twin-{node.root.name}")
        twin.serve(*flags(twin, etcd), LONG_LEASE, f"--advertise={node.address}")
        twin.wait_for_output("another node has the address")
    append(nodes, "first")
    assert (state(etcd)["epoch"], state(etcd)["in_sync"]) == (before["epoch"], before["in_sync"])


def test_stores_are_recognized_at_other_addresses(create_etcd, create_node):
    etcd = create_etcd()
    nodes = start_group(create_node, etcd)
    append(nodes, "first")
    moved = [create_node(f"moved-{node.root.name}") for node in nodes]
    for old, new in zip(nodes, moved, strict=True):
        old.kill()
        new.root = old.root
    for node in moved:
        node.serve(*flags(node, etcd))
    append(moved, "second")
    wait_for_members(etcd, moved)
