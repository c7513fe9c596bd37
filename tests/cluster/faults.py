"""The faults of the chaos test. Each lasts as long as its context, and none needs an operator."""

import errno
import signal
import subprocess
import time
from contextlib import ExitStack, contextmanager

import history
from group import LEASE, ROLES, SEGMENT_SIZE
from hosts import mount, run
from node import SEGMENTS


@contextmanager
def kill(machines, roles=ROLES):
    for machine in machines:
        machine.kill(roles)
    yield
    for machine in machines:
        machine.start()


@contextmanager
def pause(processes):
    for process in processes:
        process.send_signal(signal.SIGSTOP)
    yield
    for process in processes:
        process.send_signal(signal.SIGCONT)


@contextmanager
def fill_disk(machine):
    for disk in machine.disks:
        with (disk / "ballast").open("wb", buffering=0) as file:
            try:
                while True:
                    file.write(bytes(1 << 20))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
    yield
    for disk in machine.disks:
        (disk / "ballast").unlink()


@contextmanager
def slow_down_disk(machine):
    """Makes each flush take a second, in whichever process owns the store."""
    calls = "fsync,fdatasync,msync"
    options = [f"--trace={calls}", f"--inject={calls}:delay_enter=1s"]
    options += [f"-p{machine.processes[role].pid}" for role in ("serve", "worker")]
    with subprocess.Popen(["strace", "-fqo/dev/null", *options]) as strace:
        try:
            yield
        finally:
            strace.kill()


def list_segments(machine):
    return sorted(machine.root.glob(SEGMENTS), key=lambda path: path.name)


def list_records(machine):
    """Returns the path, the offset and the bytes of each record in the log."""
    records = []
    for path in list_segments(machine):
        data, offset = path.read_bytes(), 0
        while data[offset + 4 : offset + 8] == bytes.fromhex("daa320a7"):
            end = offset + max(8, int.from_bytes(data[offset : offset + 4]))
            records.append((path, offset, data[offset:end]))
            offset = end
    return records


def flip_bit(path, offset):
    with path.open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 4]))


class Faults:
    """Creates faults in a group. `random` selects the victims."""

    def __init__(self, group, random):
        self.group, self.random = group, random
        self._etcd_backup = group.etcd.back_up()

    def _pick_follower(self):
        return self.random.choice(self.group.followers)

    def _pick_minority(self):
        """The leader is in most of them, because its disk can do the most harm."""
        machines = self.random.sample(self.group.followers, self.group.minority)
        if self.random.random() < 0.7:
            machines[0] = self.group.leader
        return machines

    def _cut(self, hosts, others, is_one_way=False):
        pairs = {(host, other) for host in hosts for other in others}
        return self.group.network.cut(pairs if is_one_way else pairs | {p[::-1] for p in pairs})

    def _list_follower_hosts(self):
        return [machine.host for machine in self.group.followers]

    # Processes.

    def kill_leader(self):
        return kill([self.group.leader])

    def kill_follower(self):
        return kill([self._pick_follower()])

    def kill_serve_of_leader(self):
        return kill([self.group.leader], ["serve"])

    @contextmanager
    def kill_worker_of_leader(self):
        # It is restarted at once, because no other program appends at this node.
        with kill([self.group.leader], ["worker"]):
            pass
        yield

    def kill_all(self):
        return kill(self.group.machines)

    def pause_leader(self):
        return pause([self.group.leader])

    def pause_follower(self):
        return pause([self._pick_follower()])

    @contextmanager
    def shut_down_leader(self):
        leader = self.group.leader
        leader.stop()
        yield
        leader.start()

    @contextmanager
    def switch_over(self):
        self.group.promote(self._pick_follower())
        yield

    @contextmanager
    def request_switchover(self):
        if "worker" in (follower := self._pick_follower()).processes:
            follower.ask("worker", "promote", False)
        yield

    # The network.

    def isolate_minority(self):
        hosts = {machine.host for machine in self._pick_minority()}
        return self._cut(hosts, set(self.group.network.hosts.values()) - hosts)

    def cut_leader_from_followers(self):
        return self._cut([self.group.leader.host], self._list_follower_hosts())

    def cut_one_way(self):
        sides = [[self.group.leader.host], self._list_follower_hosts()[: self.group.minority]]
        return self._cut(*self.random.sample(sides, 2), is_one_way=True)

    def cut_leader_from_etcd(self):
        return self._cut([self.group.leader.host], self.group.etcd_hosts)

    def cut_follower_from_etcd(self):
        return self._cut([self._pick_follower().host], self.group.etcd_hosts)

    @contextmanager
    def kill_leader_on_slow_network(self):
        """Sending the whole state to one follower would take 8 seconds."""
        with ExitStack() as stack:
            for machine in self.group.machines:
                stack.enter_context(machine.host.limit_rate("4mbit"))
            with self.kill_leader():
                self.group.wait_for_append()
            # The former leader gets what it lacks while appends continue.
            self.group.wait_until_healthy()
            yield

    # etcd.

    @contextmanager
    def _kill_etcd(self, members):
        for member in members:
            member.kill()
        yield
        for member in members:
            member.start()

    def kill_etcd_member(self):
        return self._kill_etcd([self.random.choice(self.group.etcd.members)])

    def kill_etcd(self):
        return self._kill_etcd(self.group.etcd.members)

    def pause_etcd_member(self):
        return pause([self.random.choice(self.group.etcd.members).process])

    @contextmanager
    def _restore_etcd(self, backup):
        self.group.etcd.restore(backup)
        self.group.etcd.start()
        yield

    def erase_etcd(self):
        return self._restore_etcd(None)

    def restore_old_etcd(self):
        return self._restore_etcd(self._etcd_backup)

    # Disks. The machine restarts at once, while its lease and its place in the set may still exist.

    def fill_disk_of_leader(self):
        return fill_disk(self.group.leader)

    def fill_disk_of_follower(self):
        return fill_disk(self._pick_follower())

    @contextmanager
    def _slow_down(self, machine):
        def is_avoided():
            leader = self.group.leader
            members = [row for row in leader.report()["followers"] if row["is_in_sync"]]
            addresses = [row["listen_address"] for row in members]
            is_out = leader is not machine and machine.address not in addresses
            return is_out and members and None not in addresses

        with slow_down_disk(machine):
            self.group.wait_until(is_avoided, f"the group to continue without {machine.name}")
            yield

    def slow_down_leader(self):
        return self._slow_down(self.group.leader)

    def slow_down_follower(self):
        return self._slow_down(self._pick_follower())

    @contextmanager
    def unmount_second_disk(self):
        (machine,) = victims = self._pick_minority()[:1]
        with ExitStack() as stack:
            with kill(victims):
                stack.enter_context(mount(machine.disks[1]))
            yield

    @contextmanager
    def _damage(self, change):
        machines = self._pick_minority()
        with kill(machines):
            for machine in machines:
                change(machine)
        yield

    def _flip_old_record(self, machine):
        records = [row for row in list_records(machine) if b"\x06orders" in row[2]]
        path, offset, record = self.random.choice(records)
        flip_bit(path, offset + self.random.randrange(len(record)))

    def _flip_last_record(self, machine):
        path, offset, record = list_records(machine)[-1]
        flip_bit(path, offset + self.random.randrange(len(record)))

    def _restore(self, machine, owner):
        machine.erase()
        run("cp", "-a", f"{owner.snapshot}/.", machine.root)

    def _copy_other_disk(self, machine):
        others = [other for other in self.group.machines if other is not machine]
        self._restore(machine, self.random.choice(others))

    def flip_bit_in_old_record(self):
        return self._damage(self._flip_old_record)

    def flip_bit_in_last_record(self):
        return self._damage(self._flip_last_record)

    def _lose_segment(self, machine):
        self.random.choice(list_segments(machine)).unlink()

    def lose_segment(self):
        return self._damage(self._lose_segment)

    def erase_disk(self):
        return self._damage(lambda machine: machine.erase())

    def restore_old_disk(self):
        return self._damage(lambda machine: self._restore(machine, machine))

    def insert_disk_of_other_node(self):
        return self._damage(self._copy_other_disk)

    @contextmanager
    def trim_past_follower(self):
        group, absent = self.group, self._pick_follower()
        with kill([absent]):
            end = group.wait_for_append()["position"] + 2 * SEGMENT_SIZE
            group.wait_until(lambda: group.wait_for_append()["position"] > end, "new segments")
            last = group.wait_for_append()
            group.note("trimmed", offset=last["messages"][0][0])

            def is_trimmed():
                group.call(group.leader, "worker", "trim", last["position"])
                return group.leader.find_start() > end - SEGMENT_SIZE

            group.wait_until(is_trimmed, "the deletion of segments")
            yield

    # Several at once.

    @contextmanager
    def kill_all_and_damage_disk(self):
        with self.kill_all(), self.random.choice(WRONG_DISKS)(self):
            yield

    @contextmanager
    def kill_all_and_restore_etcd(self):
        with self.kill_all(), self.random.choice(LOST_ETCD)(self):
            yield

    @contextmanager
    def shut_down_all_and_keep_one_off(self):
        machines = self.random.sample(self.group.machines, len(self.group.machines))
        for machine in machines:
            machine.stop()
        absent = self.random.choice(machines)
        for machine in machines:
            if machine is not absent:
                machine.start()
        self.group.wait_for_append()
        yield
        absent.start()

    @contextmanager
    def storm(self):
        """Overlapping faults, which begin while the group still reacts to the previous ones."""
        disk = self.random.choice(WRONG_DISKS + FULL_DISKS)
        others = [*TRANSIENT, Faults.kill_all, Faults.request_switchover]
        faults = [disk, *self.random.sample(others, 3)]
        self.random.shuffle(faults)
        with ExitStack() as stack:
            for fault in faults:
                print(f"  {time.monotonic():.1f} {fault.__name__}")
                stack.enter_context(fault(self))
                time.sleep(self.random.choice((0, 0.1, 1, LEASE)))
            yield

    def inject(self, fault):
        """Causes a fault, and waits for the group to heal. Returns the outage in seconds."""
        for machine in self.group.machines:
            if not machine.snapshot.exists() or self.random.random() < 0.2:
                machine.take_snapshot()
        start = time.monotonic()
        with fault(self):
            if fault in LINGERING + FULL_DISKS:
                time.sleep(LEASE + 1)
            if fault not in MULTIPLE:
                self.group.wait_for_append()
        self.group.wait_until_healthy()
        return history.measure_outage(self.group.events, start)


# Appends may continue at first, so these faults have to outlast the lease.
LINGERING = [
    Faults.kill_serve_of_leader,
    Faults.cut_leader_from_etcd,
    Faults.cut_follower_from_etcd,
    Faults.kill_etcd_member,
    Faults.pause_etcd_member,
    Faults.kill_etcd,
]
# These can overlap with any others.
TRANSIENT = [
    *LINGERING,
    Faults.kill_leader,
    Faults.kill_follower,
    Faults.kill_worker_of_leader,
    Faults.pause_leader,
    Faults.pause_follower,
    Faults.isolate_minority,
    Faults.cut_leader_from_followers,
    Faults.cut_one_way,
]
FULL_DISKS = [Faults.fill_disk_of_leader, Faults.fill_disk_of_follower]
WRONG_DISKS = [
    Faults.flip_bit_in_old_record,
    Faults.flip_bit_in_last_record,
    Faults.erase_disk,
    Faults.restore_old_disk,
    Faults.insert_disk_of_other_node,
]
# A copy of the disk of such a node would lack the segment too.
LOST_FILES = [Faults.lose_segment]
LOST_ETCD = [Faults.erase_etcd, Faults.restore_old_etcd]
SLOW = [Faults.slow_down_leader, Faults.slow_down_follower, Faults.kill_leader_on_slow_network]
PLANNED = [Faults.switch_over, Faults.shut_down_leader, Faults.trim_past_follower]
# Appends have to resume while one of these lasts.
SINGLE = TRANSIENT + FULL_DISKS + WRONG_DISKS + LOST_FILES + LOST_ETCD + SLOW + PLANNED
# So they have to in a group whose machines have two disks.
SECOND_DISKS = [Faults.unmount_second_disk]
MULTIPLE = [
    Faults.kill_all,
    Faults.kill_all_and_damage_disk,
    Faults.kill_all_and_restore_etcd,
    Faults.shut_down_all_and_keep_one_off,
    Faults.storm,
]
