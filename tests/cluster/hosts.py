"""Network namespaces that are connected by a bridge, and certificates for their addresses.

The namespaces have no names. Each is held by a process that ends with its standard input, so they
cannot collide with those of another test, and disappear even if the test is killed.
"""

import shutil
import subprocess
from contextlib import contextmanager


def run(*command, **options):
    done = subprocess.run(command, check=False, capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{command}: {done.stderr}"


@contextmanager
def mount(path):
    """Puts an empty file system at `path`, which hides what was there."""
    run("mount", "-t", "tmpfs", "-o", "size=128m", "spanlog-test", path)
    try:
        yield
    finally:
        run("umount", "--lazy", path)


def find_obstacle():
    """Returns the reason why this machine cannot run hosts, or None."""
    if missing := [
        tool for tool in ("ip", "tc", "nsenter", "unshare", "openssl") if not shutil.which(tool)
    ]:
        return f"needs {', '.join(missing)}"
    links = "link add bridge0 type bridge\nlink add one type veth peer name other\n"
    command = ["unshare", "--net", "--mount", "ip", "-batch", "-"]
    done = subprocess.run(command, check=False, input=links, capture_output=True, text=True)
    return f"needs root and network namespaces: {done.stderr}" if done.returncode else None


class Namespace:
    """A network namespace. A command runs in it if it begins with `launcher`."""

    def __init__(self, stack, address=None):
        self.address = address
        command = ["unshare", "--net", "sh", "-c", "echo && exec cat"]
        holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert stack.enter_context(holder).stdout.readline()
        self.pid, self.launcher = holder.pid, ("nsenter", f"--net=/proc/{holder.pid}/ns/net")

    def ip(self, *commands):
        run(*self.launcher, "ip", "-batch", "-", input="\n".join(commands))

    @contextmanager
    def limit_rate(self, rate):
        """Limits what this host sends, to a `rate` such as 10mbit."""
        queue = ("dev", "eth0", "root", "tbf", "rate", rate, "burst", "32kb", "latency", "50ms")
        run(*self.launcher, "tc", "qdisc", "add", *queue)
        yield
        run(*self.launcher, "tc", "qdisc", "del", "dev", "eth0", "root")


class Network:
    """A bridge with a host at 10.0.0.N for each of `numbers`. It exists until `stack` is closed."""

    def __init__(self, stack, numbers):
        switch, self._cuts = Namespace(stack), []
        self.hosts = {number: Namespace(stack, f"10.0.0.{number}") for number in numbers}
        switch.ip("link add bridge0 up type bridge")
        for number, host in self.hosts.items():
            peer = f"peer name eth0 address 02:00:00:00:00:{number:02x} netns {host.pid}"
            switch.ip(f"link add port{number} up master bridge0 type veth {peer}")
            host.ip("link set lo up", "link set eth0 up", f"address add {host.address}/24 dev eth0")
        self._route(self.hosts.values())

    def _route(self, senders):
        """Across a cut, packets go to a hardware address that no host has."""
        for sender in senders:
            commands = []
            for number, host in self.hosts.items():
                is_cut = any((sender, host) in cut for cut in self._cuts)
                hardware = f"02:00:00:00:{is_cut:02x}:{number:02x}"
                commands.append(f"neighbor replace {host.address} lladdr {hardware} dev eth0")
            sender.ip(*commands)

    @contextmanager
    def cut(self, pairs):
        """Silently drops the packets from the first host of each pair to the second."""
        senders = {sender for sender, _ in pairs}
        self._cuts.append(pairs)
        self._route(senders)
        yield
        self._cuts.remove(pairs)
        self._route(senders)


def create_certificate(directory, name, extension, *signer):
    request = "openssl req -x509 -config /dev/null -nodes -newkey ec"
    files = f"-subj /CN={name} -keyout {name}.key -out {name}.pem -addext {extension}"
    key = ("-pkeyopt", "ec_paramgen_curve:P-256")
    run(*request.split(), *key, *files.split(), *signer, cwd=directory)


def certify(directory, ip):
    """Returns the paths of cert, key and ca. All hosts of a directory have the same authority."""
    if not (directory / "ca.pem").exists():
        create_certificate(directory, "ca", "basicConstraints=critical,CA:true")
    create_certificate(directory, ip, f"subjectAltName=IP:{ip}", "-CA=ca.pem", "-CAkey=ca.key")
    files = {"cert": f"{ip}.pem", "key": f"{ip}.key", "ca": "ca.pem"}
    return {option: directory / name for option, name in files.items()}
